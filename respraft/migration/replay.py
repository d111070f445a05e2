"""Imports files into a state of this process: for a first start, or to turn an AOF into an RDB file.

The commands run as those of an importer, so nothing expires.
"""

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

from respraft.backup.restore import open_to_scan
from respraft.migration.export import export
from respraft.migration.import_files import Advance, Checked, has_commands, import_files
from respraft.migration.importer import Importer
from respraft.migration.local_state import BUFFER_BYTES, LocalState
from respraft.migration.omissions import Omissions
from respraft.rdb.file_reader import Item
from respraft.storage.state_load import LoadStateStore


class _Loader(Importer):
    def __init__(self, state: LocalState, scratch: Path, *, keeps_expired: bool) -> None:
        super().__init__(state, scratch, keeps_expired=keeps_expired)
        self._state = state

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
        state = LocalState(store, time_ms)
        import_files(files, _Loader(state, path.parent, keeps_expired=has_commands(files)), advance)
        store.settle()
        return sum([database.count for database in state.keyspace.databases]), state.omissions


def replay(files: list[Checked], result: BinaryIO, scratch: Path, advance: Advance) -> Omissions:
    """Write the data of files as one RDB file, and return what is left out. Raises StorageFailed."""
    _, omissions = build_state(files, scratch / "replayed", advance)
    with closing(open_to_scan(scratch / "replayed")) as store:
        export(store, result)
    return omissions
