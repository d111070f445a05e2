"""Turns an AOF into an RDB file, so that it can be compared: its commands run on a keyspace of their own.

They run as those of an importer, so nothing expires.
"""

import random
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from respraft.backup.restore import MEMORY_BYTES
from respraft.commands.registry import lookup
from respraft.compat import CURRENT
from respraft.engine.command_stats import Meter
from respraft.engine.executor import Executor
from respraft.keyspace.keyspace import Keyspace
from respraft.migration.commands import Command
from respraft.migration.export import export
from respraft.migration.import_files import Advance, Checked, import_files
from respraft.migration.importer import Importer
from respraft.migration.omissions import Omissions
from respraft.resp.errors import ReplyError
from respraft.storage.state import RocksStateStore
from respraft.storage.state_interface import StateStore


class _Scratch:
    """A `Destination` in this process."""

    def __init__(self, store: StateStore) -> None:
        self.omissions = Omissions()
        self._keyspace = Keyspace(store, changed_bytes_max=MEMORY_BYTES)
        self._executor = Executor(self._keyspace, lookup, random.Random(0), Meter())
        self._executor.use_compat(CURRENT)
        self._executor.budget.in_worker = True
        self._keyspace.imports.is_writing = True
        self._index = 0

    def send(
        self, database: int, command: Command, *, ordered: bool, held: bool = False, counts_as: str = ""
    ) -> None:
        args = [arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]
        self._index += 1
        self._keyspace.flusher.begin()
        [reply] = self._executor.apply(self._index, 0, [args], [database], [])
        self._keyspace.flusher.commit({})
        if isinstance(reply, ReplyError):
            self.omissions.add_refused(database, command, str(reply))
        if not self._keyspace.flusher.takes_more():
            self.finish()

    def finish(self) -> None:
        self._keyspace.flusher.begin_flush()()


def replay(files: list[Checked], result: BinaryIO, scratch: Path, advance: Advance) -> Omissions:
    """Write the data of files as one RDB file, and return what is left out. Raises StorageFailed."""
    path = scratch / "replayed"
    with closing(
        RocksStateStore(path, write_buffer_bytes=MEMORY_BYTES, block_cache_bytes=MEMORY_BYTES)
    ) as store:
        destination = _Scratch(store)
        import_files(files, Importer(destination, scratch, keeps_expired=True), advance)
        export(store, result)
    return destination.omissions
