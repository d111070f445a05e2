"""Sends each command of an import to the group of a sharded cluster that owns its slot.

The commands of a slot keep their order. No slot may move meanwhile (`cli/data/paused_moves.py`).
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from respraft.keyspace.shard_map import SLOTS, SlotRange
from respraft.keyspace.slots import slot_of
from respraft.migration.commands import Command, keys_named
from respraft.migration.target import Target
from respraft.net.client import ServerError

_FOR_ALL: Final = frozenset({b"FLUSHALL", b"FLUSHDB", b"FUNCTION", b"SCRIPT"})

_ONE_KEY: Final = frozenset({b"SET", b"RESTORE"})
"""Most commands of an import are these."""

_DIVISIBLE: Final = {b"DEL": 1, b"UNLINK": 1, b"MSET": 2, b"MSETNX": 2, b"MSETEX": 2}
"""Commands that do the same slot by slot, each with the number of arguments for a key. The source passes a
conditional one on only if it has set all keys."""


class Router:
    """Has the methods of `Target`."""

    databases: Final = range(1)

    def __init__(self, groups: Mapping[int, Target], ranges: Sequence[SlotRange]) -> None:
        """Take a node of each group, and ranges that cover all slots."""
        self.parts: Final = list(groups.values())
        self.omissions = self.parts[0].omissions
        self.done = self.parts[0].done
        self._owners = [
            groups[each.group] for each in sorted(ranges) for _ in range(each.first, each.last + 1)
        ]
        assert len(self._owners) == SLOTS, "each slot has one owner"
        assert all(part.done is self.done for part in self.parts), "the targets share their tallies"

    def send(
        self, database: int, command: Command, *, ordered: bool, reprieved: bool = False, counts_as: str = ""
    ) -> None:
        """See `Destination.send`."""
        name = _text(command[0]).upper()
        if name in _FOR_ALL:
            for part in self.parts if not database or name != b"FLUSHDB" else ():
                part.finish()
                part.send(0, command, ordered=ordered, reprieved=reprieved, counts_as=counts_as)
                part.finish()
                counts_as = ""
        elif database:
            if counts_as:
                self.omissions.add_refused(database, command, "a sharded cluster has only database 0")
        elif divided := list(_by_slot(name, command)):
            for slot, own in divided:
                self._owners[slot].send(
                    0, own, ordered=ordered, reprieved=reprieved, counts_as=counts_as, slot=slot
                )
                counts_as = ""
        else:
            self.omissions.add_refused(0, command, "its keys are in different slots")

    def part_of(self, key: bytes) -> Target:
        """Return the group that has the slot of a key."""
        return self._owners[slot_of(key)]

    def finish(self) -> None:
        """Send everything, and wait for all replies."""
        for part in self.parts:
            part.flush()
        for part in self.parts:
            part.finish()

    def ask(self, command: Command) -> Any:
        """See `Target.ask`. Of the replies of several groups, return the first error."""
        self.finish()
        parts = self.parts if _text(command[0]).upper() in _FOR_ALL else self.parts[:1]
        replies = [part.ask(command) for part in parts]
        return next((reply for reply in replies if isinstance(reply, ServerError)), replies[0])

    def count_keys(self) -> int:
        """Return the number of keys in all groups."""
        return sum([part.count_keys() for part in self.parts])


def _by_slot(name: bytes, command: Command) -> Iterator[tuple[int, Command]]:
    """Yield commands of one slot each. Yield none if the command needs the keys of several together."""
    if name in _ONE_KEY and len(command) > 1:
        yield slot_of(_text(command[1])), command
        return
    keys = [key for _, key in keys_named(0, [_text(arg) for arg in command])]
    slots = [slot_of(key) for key in keys]
    if len(set(slots)) <= 1:
        yield max(slots, default=0), command
    elif step := _DIVISIBLE.get(name):
        start = 2 if name == b"MSETEX" else 1
        own: dict[int, Command] = {}
        for place, slot in enumerate(slots):
            own.setdefault(slot, []).extend(command[start + place * step : start + (place + 1) * step])
        for slot, args in own.items():
            numkeys = [len(args) // step] if name == b"MSETEX" else []
            yield slot, [name, *numkeys, *args, *command[start + len(keys) * step :]]


def _text(arg: bytes | int) -> bytes:
    return arg if isinstance(arg, bytes) else b"%d" % arg
