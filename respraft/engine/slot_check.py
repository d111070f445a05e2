"""Whether the keys of a command belong to this group of a sharded cluster. `access.py` asks here.

The errors are those of Redis Cluster. They come from the replicated state, so all nodes give the same ones.

While a slot moves, its commands are *shelved*: they get `Shelved` as their reply, and their connection sends
them again. All later writes of that log entry get it too, so that a client's commands keep their order.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from respraft.engine.catalog.definition import FIRST, WRAPPER_ARGUMENTS, WRAPS, Args, Definition, keys_of
from respraft.engine.disk_full import NO_ROOM
from respraft.engine.parsing.arguments import parse_database
from respraft.engine.parsing.numbers import parse_int32
from respraft.keyspace.slots import Slots, slot_of
from respraft.resp.errors import ReplyError, Shelved

Find: TypeAlias = Callable[[Args], Definition | ReplyError]
"""Returns the definition of a call. If its number of arguments is wrong, that has no keys."""

DEPTH_MAX: Final = 8
"""So many commands may call one another: RAFT.ONCE calls RAFT.IF, which calls a script."""

MOVED: Final = "MOVED"
CROSSSLOT: Final = "CROSSSLOT"

_READS_ALL: Final = frozenset([b"DBSIZE", b"KEYS", b"RANDOMKEY", b"SCAN"])
_DELETES_ALL: Final = frozenset([b"FLUSHALL", b"FLUSHDB"])

SHELVED: Final = Shelved(is_behind=False)
BEHIND_SHELVED: Final = Shelved(is_behind=True)


class NestedShelved(Exception):
    """A nested command is shelved. Its callers cannot catch this, and the client's command is undone."""


def with_wrapped(definition: Definition, args: Args, find: Find) -> list[tuple[Definition, Args]]:
    """Return a call, and those that it wraps."""
    calls = [(definition, args)]
    while definition.flags & WRAPS and len(calls) <= DEPTH_MAX + 1:
        args = args[WRAPPER_ARGUMENTS:]
        wrapped = find(args)
        if isinstance(wrapped, ReplyError):
            break
        definition = wrapped
        calls.append((definition, args))
    return calls


def all_keys(definition: Definition, args: Args, find: Find) -> list[bytes]:
    """Return the keys of a command, and of the commands that it wraps."""
    if definition is NO_ROOM:
        refused = find(args)
        return keys_of(refused, args) if isinstance(refused, Definition) else []
    if not definition.flags & WRAPS:
        return keys_of(definition, args)
    return [key for each, call in with_wrapped(definition, args, find) for key in keys_of(each, call)]


def misplaced(
    slots: Slots, definition: Definition, args: Args, find: Find, writes: bool
) -> ReplyError | None:
    """Return MOVED, CROSSSLOT or SHELVED if a command may not run in this group now."""
    if definition.keys is FIRST and definition.more_keys is None and not definition.flags & WRAPS:
        return _moved(slots, slot_of(args[1]), writes)
    if slots.has_strays or slots.is_frozen:
        name = definition.name
        if name in _DELETES_ALL or (slots.has_strays and not slots.hides_strays and name in _READS_ALL):
            return SHELVED
    return misplaced_keys(slots, all_keys(definition, args, find), writes)


def misplaced_keys(slots: Slots, keys: list[bytes], writes: bool) -> ReplyError | None:
    """Do the same for some keys, which must share a slot."""
    if not keys:
        return None
    slot = slot_of(keys[0])
    for place in range(1, len(keys)):
        if slot_of(keys[place]) != slot:
            return ReplyError(CROSSSLOT, "Keys in request don't hash to the same slot")
    return _moved(slots, slot, writes)


def not_in_cluster(command: str) -> ReplyError:
    """Return the error for a command that needs a second database."""
    return ReplyError("ERR", f"{command} is not allowed in cluster mode")


def selected_database(arg: bytes, slots: Slots | None) -> int:
    """Return the database of SELECT."""
    if slots is not None and parse_int32(arg):
        raise not_in_cluster("SELECT")
    return parse_database(arg)


def _moved(slots: Slots, slot: int, writes: bool) -> ReplyError | None:
    if slots.first_shelved <= slot <= slots.last_shelved and (writes or slots.shelves_reads):
        return SHELVED
    if slots.owners[slot] == slots.group:
        return None
    return moved_to(slot, slots.address_of(slot))


def moved_to(slot: int, address: str) -> ReplyError:
    """Return the redirection to a client address."""
    host, _, port = address.rpartition(":")
    return ReplyError(MOVED, f"{slot} {host.strip('[]')}:{port}")
