"""What a cluster has written, and what its files must be able to restore.

It works with dictionaries and sets of indexes, and shares no code with the catalog or the planner.
"""

import io
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from respraft.backup.archive import opened
from respraft.raft.message import Entry, Index
from tests.simulation.restores.store import Store

_SEGMENT: Final = re.compile(r"/archive/(\w+)/node-(\d+)/[\d-]+/\d+-(\d+)_\d+-(\d+)_(\d+)_")


class State(NamedTuple):
    """After an entry."""

    time_ms: int
    offset_ms: int
    values: Mapping[bytes, bytes]
    applied_ms: int
    """The latest time that any node had seen when the first one applied it. It counts as acknowledged."""
    is_write: bool


class Log:
    def __init__(self, values: Mapping[bytes, bytes] | None = None) -> None:
        self.entries: dict[Index, Entry] = {}
        self.states: dict[Index, State] = {}
        self.values = values or {}
        self._seen_ms = 0

    def copy(self) -> Log:
        other = Log(self.values)
        other.entries, other.states = dict(self.entries), dict(self.states)
        return other

    def saw(self, time_ms: int) -> None:
        self._seen_ms = max(self._seen_ms, time_ms)

    def applied(self, index: Index, time_ms: int, offset_ms: int, commands: Sequence[list[bytes]]) -> None:
        if index in self.states:
            return
        values = dict(self.values)
        for name, *words in commands:
            if name == b"FLUSHALL":
                values.clear()
            elif name == b"APPEND":
                values[words[0]] = values.get(words[0], b"") + words[1]
            elif name == b"SET":
                values[words[0]] = words[1]
        self.saw(time_ms + 1)
        self.states[index] = State(time_ms, offset_ms, values, self._seen_ms, values != self.values)
        self.values = values

    def missed(self, index: Index, unix_ms: int) -> Index | None:
        """Return a write after an entry that was acknowledged before the clock showed or passed a time."""
        later = {at: state for at, state in self.states.items() if at > index}
        time_ms = unix_ms - self.states[index].offset_ms
        for state in later.values():
            if state.time_ms >= time_ms:
                break
            shown_ms = max(state.time_ms, unix_ms - state.offset_ms)
            time_ms = shown_ms if state.applied_ms < time_ms else min(time_ms, shown_ms)
        return next(
            (at for at, state in later.items() if state.is_write and state.applied_ms < time_ms), None
        )


class File(NamedTuple):
    """A backup, or a segment with the entries from `after` to `last`."""

    last: Index
    until_ms: int
    path: str
    after: Index
    history: str
    node_id: int
    is_backup: bool = False
    is_regular: bool = False


def file_of(path: str, content: bytes) -> File | None:
    """Describe a file that was just written. None: it is a note."""
    if path.endswith(".backup"):
        with opened(io.BytesIO(content)) as backup:
            point, node_id = backup.manifest.point, backup.manifest.node_id
        last = point.last.entry
        return File(last, point.until_ms, path, last, point.history, node_id, True, not point.is_extra)
    if found := _SEGMENT.search(path):
        node_id, after, last, until_ms = map(int, found.groups()[1:])
        return File(last, until_ms, path, after, found[1], node_id)
    return None


def archived(files: Iterable[File]) -> set[Index]:
    return {index for each in files for index in range(each.after + 1, each.last + 1)}


def reachable(files: Sequence[File]) -> set[Index]:
    """Return the entries whose states these files have."""
    found = {each.last for each in files if each.is_backup}
    for index in sorted(archived(files)):
        if index - 1 in found:
            found.add(index)
    return found


def check_deletion(file: File, written: Iterable[File], store: Store, keep: int) -> None:
    """A node may delete nothing that a point since its `keep` newest regular backups needs, cold or not."""
    own = [each for each in written if (each.history, each.node_id) == (file.history, file.node_id)]
    newest = sorted({each for each in own if each.is_regular})[-keep:]
    kept = [each for each in newest if each.path in store.files and each.path not in store.damaged]
    assert file not in kept, f"pruning loses a point: the backup {file.path}"
    if kept and not file.is_backup and file.last >= kept[0].last:
        others = [each for each in own if each != file and each.path in store.files]
        assert any(
            each.after <= file.after and each.last >= file.last and each.until_ms >= file.until_ms
            for each in others
        ), f"pruning loses a point: {file.path} is after {kept[0].path}"
