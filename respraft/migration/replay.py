"""Imports files into a state of this process: for a first start, or to turn an AOF into an RDB file.

The commands run as those of an importer, so nothing expires.
"""

import random
from contextlib import closing
from pathlib import Path
from typing import BinaryIO, Final

from respraft.backup.restore import open_state
from respraft.commands.registry import lookup
from respraft.compat import CURRENT
from respraft.engine.command_stats import Meter
from respraft.engine.executor import Executor
from respraft.keyspace.keyspace import Keyspace
from respraft.migration.commands import Command
from respraft.migration.export import export
from respraft.migration.import_files import Advance, Checked, has_commands, import_files
from respraft.migration.importer import Importer
from respraft.migration.omissions import Omissions
from respraft.migration.target import BATCH_BYTES
from respraft.replica.applier import META_APPLIED, META_LEVEL, encode_applied, with_fingerprint
from respraft.resp.errors import ReplyError
from respraft.storage.state import RocksStateStore
from respraft.storage.state_interface import StateStore

BUFFER_BYTES: Final = 8 << 20
"""For each cache and buffer. A load then fits into the memory of the smallest node."""

BATCH_ARGUMENTS: Final = 2000
"""Of the commands that run together, like those of a log entry."""


class _State:
    """A `Destination` in this process."""

    def __init__(self, store: StateStore, time_ms: int) -> None:
        self.omissions = Omissions()
        self.keyspace = Keyspace(store, read_bytes_max=BUFFER_BYTES, changed_bytes_max=BUFFER_BYTES)
        self._meter = Meter()
        self._executor = Executor(self.keyspace, lookup, random.Random(0), self._meter)
        self._executor.use_compat(CURRENT)
        self._executor.budget.in_worker = True
        self.keyspace.imports.is_writing = True
        self._time_ms = time_ms
        self._index = 0
        self._commands: list[list[bytes]] = []
        self._database = self._size = self._arguments = 0

    def send(
        self, database: int, command: Command, *, ordered: bool, held: bool = False, counts_as: str = ""
    ) -> None:
        if database != self._database or self._size >= BATCH_BYTES or self._arguments >= BATCH_ARGUMENTS:
            self._run()
        args = [arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]
        self._commands.append(args)
        self._database = database
        self._size += sum(map(len, args))
        self._arguments += len(args)

    def finish(self) -> None:
        self._run()
        self._index += 1
        self.keyspace.revisions.for_writes(self._index, self._time_ms, 0)
        meta = {
            META_APPLIED: encode_applied(self._index, 0, self._time_ms),
            META_LEVEL: b"%d" % CURRENT.level,
        }
        self.keyspace.flusher.commit(with_fingerprint(meta, self._index, 0))
        self.keyspace.flusher.begin_flush()()

    def _run(self) -> None:
        commands, flusher = self._commands, self.keyspace.flusher
        self._commands, self._size, self._arguments = [], 0, 0
        while commands:  # An entry stops at its work budget.
            self._index += 1
            flusher.begin()
            replies = self._executor.apply(
                self._index, self._time_ms, commands, [self._database] * len(commands), []
            )
            flusher.commit({})
            self._meter.heavy.clear()  # They are kept for a slow log.
            for args, reply in zip(commands, replies, strict=False):
                if isinstance(reply, ReplyError):
                    self.omissions.add_refused(self._database, [*args], str(reply))
            commands = commands[len(replies) :]
            while not flusher.takes_more() or flusher.has_background_work():
                continue  # Each call does a part of that work.


def build_state(
    files: list[Checked], path: Path, advance: Advance, *, time_ms: int = 0
) -> tuple[int, Omissions]:
    """Make a state with the data of files, at the newest feature level.

    Args:
        files: In their order.
        path: A new directory for the state. Large streams wait beside it.
        advance: Gets the number of bytes that were read since its last call.
        time_ms: The Unix time at which the commands run.

    Returns:
        The number of keys, and what is left out.

    Raises:
        StorageFailed, OSError: The disk is full or fails.
    """
    with closing(
        RocksStateStore(path, write_buffer_bytes=BUFFER_BYTES, block_cache_bytes=BUFFER_BYTES)
    ) as store:
        state = _State(store, time_ms)
        import_files(files, Importer(state, path.parent, keeps_expired=has_commands(files)), advance)
        return sum([database.count for database in state.keyspace.databases]), state.omissions


def replay(files: list[Checked], result: BinaryIO, scratch: Path, advance: Advance) -> Omissions:
    """Write the data of files as one RDB file, and return what is left out. Raises StorageFailed."""
    _, omissions = build_state(files, scratch / "replayed", advance)
    with closing(open_state(scratch / "replayed")) as store:
        export(store, result)
    return omissions
