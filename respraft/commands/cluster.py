"""Hash slots of Redis Cluster: CLUSTER KEYSLOT, COUNTKEYSINSLOT and GETKEYSINSLOT."""

from collections.abc import Iterator
from functools import partial
from itertools import islice

from respraft.engine.catalog.definition import STALE, Args, Kind, command
from respraft.engine.context import Context
from respraft.engine.long.sliced_reads import read_keys
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.shard_map import SLOTS
from respraft.keyspace.slots import slot_of, slot_prefix, without_slot
from respraft.resp.errors import ReplyError


@command("CLUSTER|KEYSLOT", arity=3, flags=STALE, kind=Kind.READ)
def keyslot(_ctx: Context, args: Args) -> int:
    """Return the slot of a key."""
    return slot_of(args[2])


@command("CLUSTER|COUNTKEYSINSLOT", arity=3, flags=STALE, kind=Kind.READ, differs=True)
def countkeysinslot(ctx: Context, args: Args) -> int:
    """Count the keys of a slot. Without sharding, this scans all keys, and may miss new ones."""
    slot = _parse_slot(args[2])
    if _is_indexed(ctx):
        return sum(1 for _ in _indexed(ctx, slot, held=False))
    return sum(read_keys(ctx, args, lambda keys: [len(_in_slot(slot, keys))]))


@command("CLUSTER|GETKEYSINSLOT", arity=4, flags=STALE, kind=Kind.READ, differs=True)
def getkeysinslot(ctx: Context, args: Args) -> list[bytes]:
    """Find keys of a slot. Without sharding, this scans all keys, and may miss new ones."""
    slot, most = _parse_slot(args[2]), parse_from(args[3], 0, "Invalid slot or number of keys")
    if _is_indexed(ctx):
        return list(islice(_indexed(ctx, slot, held=True), most))
    return read_keys(ctx, args, partial(_in_slot, slot), most)


def _is_indexed(ctx: Context) -> bool:
    return ctx.keyspace.slots is not None and ctx.keyspace.slots.map.unindexed is None


def _indexed(ctx: Context, slot: int, *, held: bool) -> Iterator[bytes]:
    index = ctx.data.slot_index
    assert index is not None, "a sharded cluster has one"
    for row in index.keys(slot_prefix(slot), slot_prefix(slot + 1), held=held):
        ctx.budget.spend(1)
        yield without_slot(row)


def _parse_slot(text: bytes) -> int:
    slot = parse_int64(text)
    if not 0 <= slot < SLOTS:
        raise ReplyError("ERR", "Invalid slot")
    return slot


def _in_slot(slot: int, keys: list[bytes]) -> list[bytes]:
    return [key for key in keys if slot_of(key) == slot]
