"""Payload files: the large payloads of log entries, beside the log's database.

    DIR/raft/N.payloads        payloads, one after the other, and nothing else

RocksDB would write a payload two or three times: to its write-ahead log, to a table file, and in a
compaction. Here it is written once. The entry's record has its location and checksum (`log_record.py`).

The records decide what the log contains, and these rules keep the files in step with them:

* A payload and the name of its file are synced before its record is written.
* A file is only appended to, and only by the process that has created it.
* A file is deleted after the synced write that removes its last entry.

So a crash leaves at most bytes and files that no record names. The next start deletes such files.
"""

import contextlib
import os
from collections import deque
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from respraft.checksum import crc32
from respraft.presence import matching
from respraft.raft.message import Entry, Index
from respraft.storage.directory import sync_directory
from respraft.storage.log_record import PayloadLocation

PAYLOAD_BYTES_MIN: Final = 64 << 10
"""Smaller payloads stay in their records. They are not worth a second sync."""

FILE_BYTES: Final = 4 << 20
"""The next write begins a new file when the present one has this size."""

_SUFFIX: Final = ".payloads"

_BUFFERS_MAX: Final = os.sysconf("SC_IOV_MAX")


class PayloadDamaged(Exception):
    """A payload is missing, or is not what was written."""

    def __init__(self, text: str, *, file: Path) -> None:
        super().__init__(text)
        self.file = file


def read_payload(directory: Path, index: Index, place: PayloadLocation) -> bytes:
    """Return the payload of entry `index`. Any thread may call it. Raises PayloadDamaged or OSError."""
    path = _path_of(directory, place.file)
    try:
        with path.open("rb") as file:
            file.seek(place.offset)
            payload = file.read(place.size)
    except FileNotFoundError as error:
        raise PayloadDamaged(
            f"{path.name} with the payload of entry {index} is missing", file=path
        ) from error
    if len(payload) < place.size:
        raise PayloadDamaged(f"{path.name} ends before the payload of entry {index} does", file=path)
    if crc32(payload) != place.crc:
        raise PayloadDamaged(f"the payload of entry {index} in {path.name} has a wrong checksum", file=path)
    return payload


def earlier_places(
    directory: Path, index: Index, places: Sequence[tuple[Index, PayloadLocation]]
) -> list[tuple[Index, PayloadLocation]]:
    """Return a place of entry `index` in each file that it, or an earlier entry, may use. Raises OSError.

    `places` are those of all later entries. The numbers of the files never decrease along the log.
    """
    numbers = [number for number in sorted(_sizes_in(directory)) if not places or number <= places[0][1].file]
    return [(index, PayloadLocation(number, 0, 0, 0)) for number in numbers]


def file_with_unused_end(directory: Path, places: Sequence[tuple[Index, PayloadLocation]]) -> Path | None:
    """Return the newest file, if it has bytes behind the last of these places. Raises OSError."""
    sizes = _sizes_in(directory)
    number = max(sizes, default=0)
    used = max((place.offset + place.size for _, place in places if place.file == number), default=0)
    return _path_of(directory, number) if sizes.get(number, 0) > used else None


class _Use(NamedTuple):
    """The entries between which all payloads of a file lie."""

    first: Index
    last: Index
    file: int


class PayloadFiles:
    """Writes and deletes the payload files. The thread that writes the log calls it.

    A write of the log calls `drop_from` if it replaces entries, `add` for each large entry, and `sync`. When
    its records are durable, it calls `drop_before` if it has removed entries, and `delete_unused`.
    """

    def __init__(self, directory: Path, places: Iterable[tuple[Index, PayloadLocation]]) -> None:
        """Begin with the places of all entries in the log, in order. Raises OSError."""
        self._directory = directory
        self._used: deque[_Use] = deque()
        for index, place in places:
            self._use(index, place.file)
        self._sizes = _sizes_in(directory)
        self.size_bytes = sum(self._sizes.values())
        """Of all files. Any thread may read it."""
        self._number = max(self._sizes, default=0)  # Of the newest file.
        self._descriptor: int | None = None  # Of that file, while it takes more payloads.
        self._waiting: list[bytes] = []
        self._has_dropped = True
        self._deleter = ThreadPoolExecutor(1, thread_name_prefix="respraft-log-deletion")

    def add(self, entry: Entry) -> PayloadLocation:
        """Return the place to which the next `sync` writes the payload of an entry."""
        if not self._waiting and (self._descriptor is None or self._sizes[self._number] >= FILE_BYTES):
            self._end_file()
            self._number += 1
            self._sizes[self._number] = 0
        size = len(entry.payload)
        place = PayloadLocation(self._number, self._sizes[self._number], size, crc32(entry.payload))
        self._waiting.append(entry.payload)
        self._use(entry.index, self._number)
        self._sizes[self._number] += size
        self.size_bytes += size
        return place

    def sync(self) -> None:
        """Write the added payloads, and make them durable. Raises OSError; then only `close` may follow."""
        if not self._waiting:
            return
        is_new = self._descriptor is None
        if self._descriptor is None:
            path = _path_of(self._directory, self._number)
            self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_DSYNC, 0o600)
        _write_all(self._descriptor, self._waiting)
        self._waiting.clear()
        if is_new:
            sync_directory(self._directory)

    def drop_from(self, index: Index) -> None:
        """Note that the entries from `index` on leave the log."""
        while self._used and self._used[-1].last >= index:
            use = self._used.pop()
            self._dropped_in(use.file)
            if use.first < index:
                self._used.append(use._replace(last=index - 1))

    def drop_before(self, index: Index) -> None:
        """Note that the entries below `index` have left the log."""
        while self._used and self._used[0].first < index:
            use = self._used.popleft()
            self._dropped_in(use.file)
            if use.last >= index:
                self._used.appendleft(use._replace(first=index))

    def delete_unused(self) -> None:
        """Delete the files without an entry, on a thread. The write that has removed them must be durable."""
        if not self._has_dropped:
            return
        self._has_dropped = False
        for number in self._sizes.keys() - {use.file for use in self._used}:
            self.size_bytes -= self._sizes.pop(number)
            self._deleter.submit(_delete, _path_of(self._directory, number))

    def close(self) -> None:
        """Close the newest file, and wait for the deletions."""
        self._end_file()
        self._deleter.shutdown()
        self.size_bytes = 0

    def _use(self, index: Index, number: int) -> None:
        is_same = self._used and self._used[-1].file == number
        self._used.append(_Use(self._used.pop().first if is_same else index, index, number))

    def _dropped_in(self, number: int) -> None:
        self._has_dropped = True
        if number == self._number:
            self._end_file()  # Otherwise new entries would keep the removed ones on the disk.

    def _end_file(self) -> None:
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            with contextlib.suppress(OSError):  # What counts was synced.
                os.close(descriptor)


def _sizes_in(directory: Path) -> dict[int, int]:
    paths = matching(directory, f"*{_SUFFIX}")
    return {int(path.stem): path.stat().st_size for path in paths if path.stem.isdigit()}


def _path_of(directory: Path, number: int) -> Path:
    return directory / f"{number:06}{_SUFFIX}"


def _write_all(descriptor: int, payloads: list[bytes]) -> None:
    """Write with as few calls as possible. Each of them syncs, and then waits for the GIL."""
    rest = deque([memoryview(payload) for payload in payloads])
    while rest:
        written = os.writev(descriptor, list(islice(rest, _BUFFERS_MAX)))
        while rest and written >= len(rest[0]):
            written -= len(rest.popleft())
        if written:
            rest[0] = rest[0][written:]


def _delete(path: Path) -> None:
    with contextlib.suppress(OSError):  # The next start tries again.
        path.unlink()
