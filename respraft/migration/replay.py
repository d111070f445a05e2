"""Imports files into a state of this process: for a first start, or to turn an AOF into an RDB file.

The commands run as those of an importer, so nothing expires.
"""

from collections import defaultdict
from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import BinaryIO, Final

from respraft.backup.restore import open_to_scan
from respraft.migration.commands import keys_named
from respraft.migration.export import export
from respraft.migration.import_files import Advance, Checked, has_commands, import_files
from respraft.migration.importer import Importer
from respraft.migration.local_state import BUFFER_BYTES, LocalState
from respraft.migration.omissions import Omissions
from respraft.rdb.file_reader import Item, fields_of, is_narrow
from respraft.storage.state_load import LoadStateStore

BEYOND_BYTES_MAX: Final = 16 << 20
"""Memory for the names of keys in databases that a node lacks. Further ones are omissions at once."""

_NAME_OVERHEAD_BYTES: Final = 100


class _Loader(Importer):
    """A key in a database that a node lacks is an omission only if no later command deletes it."""

    def __init__(self, state: LocalState, scratch: Path, *, keeps_expired: bool) -> None:
        super().__init__(state, scratch, keeps_expired=keeps_expired)
        self._state = state
        self._beyond: defaultdict[int, set[bytes]] = defaultdict(set)
        self._beyond_bytes = 0

    def finish(self) -> None:
        for database, keys in self._beyond.items():
            for key in sorted(keys):
                super()._leave_out_key(database, key)

    def _leave_out_key(self, database: int, key: bytes) -> None:
        if self._beyond_bytes > BEYOND_BYTES_MAX:
            super()._leave_out_key(database, key)
        elif key not in self._beyond[database]:
            self._beyond[database].add(key)
            self._beyond_bytes += len(key) + _NAME_OVERHEAD_BYTES

    def _leave_out_command(self, args: list[bytes]) -> None:
        name, named = args[0].upper(), keys_named(self.database, args)
        if name == b"FLUSHDB":
            self._beyond.pop(self.database, None)
        elif name in (b"DEL", b"UNLINK"):
            self._beyond[self.database].difference_update(args[1:])
        elif {database for database, _ in named} == {self.database}:
            for _, key in named:
                self._leave_out_key(self.database, key)
        else:
            super()._leave_out_command(args)

    def _forget_left_out(self) -> None:
        self._beyond.clear()

    def _wanted(self, items: Iterable[Item]) -> Iterable[Item]:
        return self._state.take_small(items, self._expired_ms())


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
    with closing(LoadStateStore(path, buffer_bytes=BUFFER_BYTES)) as store:
        state = LocalState(store, time_ms, is_narrow=is_narrow(fields_of(files[0].path)))
        loader = _Loader(state, path.parent, keeps_expired=has_commands(files))
        import_files(files, loader, advance)
        loader.finish()
        store.settle()
        return sum([database.count for database in state.keyspace.databases]), state.omissions


def replay(files: list[Checked], result: BinaryIO, scratch: Path, advance: Advance) -> Omissions:
    """Write the data of files as one RDB file, and return what is left out. Raises StorageFailed."""
    _, omissions = build_state(files, scratch / "replayed", advance)
    with closing(open_to_scan(scratch / "replayed")) as store:
        export(store, result)
    return omissions
