"""The torn tail of the Raft log: what a power failure leaves of a write that was not synced.

Any subset of that write's pages may have reached the disk. RocksDB tolerates only a file that ends early.

A write begins when the previous one is synced. So only the last write can be torn, and damage in front of any
trace of a later write is real. The mark cannot say where to cut: it is not synced, and may be many writes
behind. `log_check.py` accepts a cut only if no later write has left a trace, and the rest of the log is
intact and reaches the mark. Damage to the very last write, after its sync, can look the same.
"""

import logging
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from respraft.presence import matching
from respraft.storage import log_record
from respraft.storage.directory import DataDirectory, dated_directory, new_file
from respraft.storage.files import File
from respraft.storage.log_payloads import file_with_unused_end
from respraft.storage.log_record import Found, RecordDamaged
from respraft.storage.rocksdb import end_of_intact_writes, without_block_headers

_COUNTER: Final = re.compile(b"\x01\x01" + log_record.KEY_COUNTER + b"\x0c(?=(.{12}))", re.DOTALL)
"""The end of each write. In RocksDB's batch, a put is the byte 1, then key and value behind their lengths."""

_log: Final = logging.getLogger("respraft.storage")


class Tail(NamedTuple):
    """The bytes behind the last intact write of a write-ahead log."""

    file: Path
    offset: int
    data: bytes

    def has_later_write(self, counter: int) -> bool:
        """Return whether the tail has a trace of a write after the one with this counter.

        It looks for counters and not for records, because damage hides where the next record begins.
        """
        data = without_block_headers(self.data, self.offset).rstrip(b"\0") + bytes(12)
        for match in _COUNTER.finditer(data):
            try:
                found = log_record.decode_counter(match[1])
            except RecordDamaged:
                continue
            if found > counter or (found == counter and match.end(1) < len(data) - 12):
                return True
        return False


def find_tail(raft: Path) -> Tail | None:
    """Return the tail of the write-ahead log that was written last, unless it is zeros. Raises OSError."""
    for file in sorted(matching(raft, "*.log"), key=lambda path: path.name.zfill(32), reverse=True):
        content = file.read_bytes()
        offset = end_of_intact_writes(content)
        if content.count(0, offset) < len(content) - offset:
            return Tail(file, offset, content[offset:])
        if offset:
            break
    return None


@contextmanager
def logs_without(tail: Tail, directory: DataDirectory) -> Iterator[Path]:
    """Yield a directory with copies of the write-ahead logs, as the cut would leave them. Raises OSError."""
    copies = directory.path / File.LOG_COPIES
    shutil.rmtree(copies, ignore_errors=True)  # A crash may have left it.
    copies.mkdir(mode=0o700)
    try:
        for file in matching(directory.raft, "*.log"):
            shutil.copyfile(file, copies / file.name)
        os.truncate(copies / tail.file.name, tail.offset)
        yield copies
    finally:
        shutil.rmtree(copies)


def cut_tail(tail: Tail, directory: DataDirectory, found: Found) -> None:
    """Move a tail that `check_log` has accepted to a dated directory, with its payloads. Raises OSError."""
    kept = dated_directory(directory.path, File.TORN_WRITE)
    with new_file(kept / f"{tail.file.name}.from-{tail.offset}") as file:
        file.write(tail.data)
    if payloads := file_with_unused_end(directory.raft, found.places):
        with payloads.open("rb") as source, new_file(kept / payloads.name) as file:
            shutil.copyfileobj(source, file)
    with tail.file.open("r+b") as file:
        file.truncate(tail.offset)
        os.fsync(file.fileno())
    _log.warning(
        "the last write to the Raft log is incomplete, as after a power failure, and was cut off: %d bytes "
        "of %s. The log ends at entry %d. The bytes are kept in %s, which you may delete. If the host has "
        "not crashed, check its disk",
        len(tail.data),
        tail.file,
        found.head.last_index,
        kept,
    )
