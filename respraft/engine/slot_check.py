"""Whether the keys of a command belong to this group of a sharded cluster. `access.py` asks here.

The errors are those of Redis Cluster. They come from the replicated state, so all nodes give the same ones.
"""

from collections.abc import Callable
from typing import Final, TypeAlias

from respraft.engine.catalog.definition import FIRST, WRAPPER_ARGUMENTS, WRAPS, Args, Definition, keys_of
from respraft.engine.disk_full import NO_ROOM
from respraft.engine.parsing.arguments import parse_database
from respraft.engine.parsing.numbers import parse_int32
from respraft.keyspace.slots import Slots, slot_of
from respraft.resp.errors import ReplyError

Find: TypeAlias = Callable[[Args], Definition | ReplyError]
"""Returns the definition of a call. If its number of arguments is wrong, that has no keys."""

DEPTH_MAX: Final = 8
"""So many commands may call one another: RAFT.ONCE calls RAFT.IF, which calls a script."""

MOVED: Final = "MOVED"
CROSSSLOT: Final = "CROSSSLOT"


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


def misplaced(slots: Slots, definition: Definition, args: Args, find: Find) -> ReplyError | None:
    """Return MOVED or CROSSSLOT if a command may not run in this group."""
    if definition.keys is FIRST and definition.more_keys is None and not definition.flags & WRAPS:
        return _moved(slots, slot_of(args[1]))
    return misplaced_keys(slots, all_keys(definition, args, find))


def misplaced_keys(slots: Slots, keys: list[bytes]) -> ReplyError | None:
    """Return MOVED or CROSSSLOT unless all keys are in one slot of this group."""
    if not keys:
        return None
    slot = slot_of(keys[0])
    for place in range(1, len(keys)):
        if slot_of(keys[place]) != slot:
            return ReplyError(CROSSSLOT, "Keys in request don't hash to the same slot")
    return _moved(slots, slot)


def not_in_cluster(command: str) -> ReplyError:
    """Return the error for a command that needs a second database."""
    return ReplyError("ERR", f"{command} is not allowed in cluster mode")


def selected_database(arg: bytes, slots: Slots | None) -> int:
    """Return the database of SELECT."""
    if slots is not None and parse_int32(arg):
        raise not_in_cluster("SELECT")
    return parse_database(arg)


def _moved(slots: Slots, slot: int) -> ReplyError | None:
    if slots.owners[slot] == slots.group:
        return None
    host, _, port = slots.address_of(slot).rpartition(":")
    return ReplyError(MOVED, f"{slot} {host.strip('[]')}:{port}")
