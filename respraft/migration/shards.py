"""Imports one shard of a Redis Cluster into a keyspace that also has the keys of the other shards."""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from respraft.migration.commands import keys_named
from respraft.migration.importer import COMMANDS, Importer
from respraft.migration.omissions import Omissions
from respraft.migration.router import Router
from respraft.migration.source import Shard, slot_moves
from respraft.migration.target import Target
from respraft.net.client import ServerError
from respraft.rdb.file_reader import Entry, Item

SCAN_KEYS: Final = 1000

_OF_RESHARDING: Final = frozenset({b"CLUSTER", b"TRIMSLOTS", b"SFLUSH"})
"""An atomic slot migration passes these on. They remove keys without naming them."""


class ShardImporter(Importer):
    """Changes only the keys in the slots of its shard."""

    def __init__(self, shard: Shard, target: Target | Router, scratch: Path) -> None:
        super().__init__(target, scratch, keeps_expired=True)
        self._shard = shard
        self._target = target

    def execute(self, args: list[bytes]) -> None:
        name = args[0].upper()
        if name in _OF_RESHARDING:
            raise slot_moves(self._shard.source)
        if name in (b"FLUSHALL", b"FLUSHDB"):
            for database in self._target.databases:
                if name == b"FLUSHALL" or database == self.database:
                    for part in self._target.parts:
                        self._flush(part, database)
            self._target.done[COMMANDS] += 1
        elif name == b"FUNCTION" and len(args) > 2:
            self._change_library(args)
        elif all(self._shard.has(key) for _, key in keys_named(self.database, args)):
            super().execute(args)

    def _wanted(self, items: Iterable[Item]) -> Iterable[Item]:
        return served(self._shard, items, self.target.omissions)

    def _flush(self, target: Target, database: int) -> None:
        cursor = b"0"
        while True:
            [(cursor, keys)] = target.read(
                database, [[*target.wrapper, b"SCAN", cursor, b"COUNT", SCAN_KEYS]]
            )
            if own := [key for key in keys if self._shard.has(key)]:
                self._target.send(database, [b"DEL", *own], ordered=True, reprieved=True)
            if cursor == b"0":
                return

    def _change_library(self, args: list[bytes]) -> None:
        """Each master has its own libraries, so the same change comes from all of them."""
        match args[1].upper():
            case b"LOAD":
                super().execute([*args[:2], b"REPLACE", args[-1]])
            case b"RESTORE" if args[-1].upper() != b"FLUSH":
                super().execute([*args[:3], b"REPLACE"])
            case b"DELETE":
                reply = self._target.ask([*args])
                if isinstance(reply, ServerError) and "not found" not in str(reply):
                    self.target.omissions.add_refused(0, [*args], str(reply))
            case _:
                super().execute(args)


def served(shard: Shard, items: Iterable[Item], omissions: Omissions) -> Iterator[Item]:
    """Yield the items of a snapshot without the keys of other shards, which a broken resharding leaves."""
    for item in items:
        if isinstance(item, Entry) and not shard.has(item.key):
            omissions.add("key on a master that does not serve its slot", item.database, item.key)
        else:
            yield item
