"""A Raft log on a simulated disk, which can fail as a real disk does.

A `LogDisk` outlives the processes that use it. A `DiskLog` is one process's view of it. The disk holds a
sequence of bytes, with a length and a checksum for each write, so that a crash can tear a write:

    length u32 | crc32 u32 | MessagePack of a write          (big-endian)

The faults:

* `crash(keep)` ends the process. Of the unsynced bytes only the first `keep` survive: nothing of the last
  write, a torn write, or a whole write that nobody was told of.
* `lose(size)` removes synced bytes. The mark reveals that at the next start.
* `before_sync` is called before each sync. It may block, like a slow disk, or raise OSError, like a failed
  one.
* `begin_append` and `begin_install` write, and `finish` syncs. A simulator can let time pass in between, or
  crash.
"""

import struct
import zlib
from collections.abc import Callable
from typing import Final, NoReturn

import msgspec

from respraft.raft.message import Entry, HardState, Index, SnapshotPoint
from respraft.storage.interface import DirectoryInUse, LogDamaged, NodeIdentity, StorageFailed
from respraft.storage.log_head import after_append, after_cut, after_install, identity_at_start
from respraft.storage.log_memory import MemoryLog

_FRAME: Final = struct.Struct(">II")


class _Install(msgspec.Struct, array_like=True, frozen=True):
    point: SnapshotPoint
    state_number: int


class _Write(msgspec.Struct, array_like=True, frozen=True):
    """One synced write: the arguments of `append`, `install` or `set_identity`."""

    counter: int
    hard_state: HardState | None = None
    entries: list[Entry] = []
    first_index: Index = 0
    state_number: int = 0
    install: _Install | None = None
    identity: NodeIdentity | None = None


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Write).decode


class LogDisk:
    """What is left of a log when its process ends."""

    def __init__(self) -> None:
        self.before_sync: Callable[[], None] | None = None
        self.content = bytearray()
        self.synced_bytes = 0
        self.mark = 0  # Number of the last acknowledged write.
        self.user: DiskLog | None = None

    def crash(self, keep: int = 0) -> None:
        """End the process that uses the disk. Of the unsynced bytes the first `keep` survive."""
        del self.content[self.synced_bytes + keep :]
        self.synced_bytes = len(self.content)
        if self.user is not None:
            self.user.end("the process has crashed")
            self.user = None

    def unsynced_bytes(self) -> int:
        """Return how much a crash may remove."""
        return len(self.content) - self.synced_bytes

    def lose(self, size: int) -> None:
        """Lose the last `size` bytes, synced or not."""
        del self.content[max(0, len(self.content) - size) :]
        self.synced_bytes = len(self.content)

    def sync(self) -> None:
        """Make all written bytes durable. Raises what `before_sync` raises."""
        if self.before_sync is not None:
            self.before_sync()
        self.synced_bytes = len(self.content)


class DiskLog(MemoryLog):
    """The log of one process on a `LogDisk`. See `open_disk_log`."""

    def __init__(self, disk: LogDisk) -> None:
        """Read the disk. Raises LogDamaged if an acknowledged write is missing."""
        super().__init__()
        self._disk = disk
        self._counter = 0
        self._pending: _Write | None = None
        self._failure: str | None = None
        self._replay()
        disk.user = self

    def append(
        self,
        hard_state: HardState,
        entries: list[Entry],
        *,
        first_index: Index = 0,
        state_number: int = 0,
    ) -> None:
        self.begin_append(hard_state, entries, first_index=first_index, state_number=state_number)
        self.finish()

    def begin_append(
        self,
        hard_state: HardState,
        entries: list[Entry],
        *,
        first_index: Index = 0,
        state_number: int = 0,
    ) -> None:
        """Write without a sync."""
        after = after_append(self._head, hard_state, entries, state_number)
        if first_index > self._head.first_index:
            after_cut(after, SnapshotPoint(first_index - 1))  # Asserts that the entries may be removed.
        self._begin(_Write(self._counter + 1, hard_state, list(entries), first_index, state_number))

    def install(self, hard_state: HardState, point: SnapshotPoint, state_number: int) -> None:
        self.begin_install(hard_state, point, state_number)
        self.finish()

    def begin_install(self, hard_state: HardState, point: SnapshotPoint, state_number: int) -> None:
        """Write without a sync."""
        after_install(self._head, hard_state, point, state_number)
        self._begin(_Write(self._counter + 1, hard_state, install=_Install(point, state_number)))

    def set_identity(self, identity: NodeIdentity) -> None:
        self._begin(_Write(self._counter + 1, identity=identity))
        self.finish()

    def finish(self) -> None:
        """Sync what was written, and show it to readers."""
        self._check_usable()
        write = self._pending
        assert write is not None, "nothing was written"
        try:
            self._disk.sync()
        except OSError as error:
            self._fail(f"write {write.counter} to the Raft log failed: {error}", error)
        self._disk.mark = write.counter
        self._pending = None
        self._show(write)

    def end(self, reason: str) -> None:
        """Let every further write fail."""
        self._failure = reason

    def close(self) -> None:
        """Let another process use the disk."""
        if self._disk.user is self:
            self._disk.user = None

    def last_index(self) -> Index:
        self._check_usable()
        return super().last_index()

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        self._check_usable()
        return super().entries(low, high, bytes_max)

    def hard_state(self) -> HardState:
        self._check_usable()
        return super().hard_state()

    def _begin(self, write: _Write) -> None:
        self._check_usable()
        assert self._pending is None, "one write at a time"
        body = _encode(write)
        self._disk.content += _FRAME.pack(len(body), zlib.crc32(body)) + body
        self._pending = write

    def _show(self, write: _Write) -> None:
        """Change what readers see."""
        self._counter = write.counter
        if write.identity is not None:
            super().set_identity(write.identity)
        elif write.install is not None:
            assert write.hard_state is not None
            super().install(write.hard_state, write.install.point, write.install.state_number)
        else:
            assert write.hard_state is not None
            super().append(
                write.hard_state,
                write.entries,
                first_index=write.first_index,
                state_number=write.state_number,
            )

    def _replay(self) -> None:
        """Read all complete writes, and remove a torn one at the end."""
        content, position = self._disk.content, 0
        while position + _FRAME.size <= len(content):
            length, crc = _FRAME.unpack_from(content, position)
            body = content[position + _FRAME.size : position + _FRAME.size + length]
            if len(body) < length or zlib.crc32(body) != crc:
                break
            self._show(_decode(body))
            position += _FRAME.size + length
        if self._counter < self._disk.mark:
            raise LogDamaged(
                f"the log ends at write {self._counter}, but write {self._disk.mark} was acknowledged"
            )
        del content[position:]
        self._disk.synced_bytes = position

    def _check_usable(self) -> None:
        if self._failure is not None:
            raise StorageFailed(self._failure)

    def _fail(self, text: str, cause: Exception) -> NoReturn:
        self._failure = text
        raise StorageFailed(text) from cause


def open_disk_log(disk: LogDisk, node_id: int, cluster_id: str, *, incarnation: int = 0) -> DiskLog:
    """Start a process on a disk, as `open_log` does on a directory.

    Raises:
        StartRefused: DirectoryInUse, LogDamaged or WrongDirectory.
        StorageFailed: The first write failed.
    """
    if disk.user is not None:
        raise DirectoryInUse("another process uses this disk")
    log = DiskLog(disk)
    try:
        log.set_identity(identity_at_start(log.identity(), node_id, cluster_id, incarnation=incarnation))
    except BaseException:
        log.close()
        raise
    return log
