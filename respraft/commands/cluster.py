"""Hash slots of Redis Cluster: CLUSTER KEYSLOT, COUNTKEYSINSLOT and GETKEYSINSLOT."""

from binascii import crc_hqx
from functools import partial
from typing import Final

from respraft.engine.catalog.definition import STALE, Args, Kind, command
from respraft.engine.context import Context
from respraft.engine.long.sliced_reads import read_keys
from respraft.engine.parsing.arguments import parse_from
from respraft.engine.parsing.numbers import parse_int64
from respraft.resp.errors import ReplyError

SLOTS: Final = 16_384


def slot_of(key: bytes) -> int:
    """Return the slot of a key. If it has a hash tag, only the tag counts."""
    _, brace, rest = key.partition(b"{")
    tag, closing, _ = rest.partition(b"}")
    return crc_hqx(tag if brace and closing and tag else key, 0) % SLOTS


@command("CLUSTER|KEYSLOT", arity=3, flags=STALE, kind=Kind.READ)
def keyslot(_ctx: Context, args: Args) -> int:
    """Return the slot of a key."""
    return slot_of(args[2])


@command("CLUSTER|COUNTKEYSINSLOT", arity=3, flags=STALE, kind=Kind.READ, differs=True)
def countkeysinslot(ctx: Context, args: Args) -> int:
    """Count the keys of a slot by a scan of all keys, which may miss keys created meanwhile."""
    slot = _parse_slot(args[2])
    return sum(read_keys(ctx, args, lambda keys: [len(_in_slot(slot, keys))]))


@command("CLUSTER|GETKEYSINSLOT", arity=4, flags=STALE, kind=Kind.READ, differs=True)
def getkeysinslot(ctx: Context, args: Args) -> list[bytes]:
    """Find keys of a slot by a scan of all keys, which may miss keys created meanwhile."""
    slot, most = _parse_slot(args[2]), parse_from(args[3], 0, "Invalid slot or number of keys")
    return read_keys(ctx, args, partial(_in_slot, slot), most)


def _parse_slot(text: bytes) -> int:
    slot = parse_int64(text)
    if not 0 <= slot < SLOTS:
        raise ReplyError("ERR", "Invalid slot")
    return slot


def _in_slot(slot: int, keys: list[bytes]) -> list[bytes]:
    return [key for key in keys if slot_of(key) == slot]
