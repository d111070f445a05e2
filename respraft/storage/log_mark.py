"""The mark: a small file with the number of the last acknowledged write to the Raft log.

    magic "rspM" | write counter u64 | crc32 u32 of both          (16 bytes, big-endian)

RocksDB drops what it cannot read at the end of its write-ahead log, because a crash may have torn the last
write. It also does so after some flipped bits in the middle, with everything behind them. The mark reveals
such a loss: a log that ends before the mark lacks acknowledged writes.

The mark is written after each sync of the log, and is not synced itself. So it is never ahead of the log.
After a crash of the process the mark is exact. After a power failure it may be some seconds old; a loss
within these seconds is not noticed. The 16 bytes lie in one disk sector, so a crash cannot tear them.

The mark is synced once at each start. If the mark on disk is 0, no start was ever completed.
"""

import os
import struct
import zlib
from pathlib import Path
from typing import Final

from respraft.presence import exists
from respraft.storage.files import File

_MAGIC: Final = b"rspM"
_FIELDS: Final = struct.Struct(">4sQ")
_CRC: Final = struct.Struct(">I")
MARK_BYTES: Final = _FIELDS.size + _CRC.size
_pack_fields: Final = _FIELDS.pack
_pack_crc: Final = _CRC.pack


class MarkUnreadable(Exception):
    """The content of the mark file is not a mark."""


def read_mark(path: Path) -> int | None:
    """Return the write counter in the mark file, or None if there is no such file.

    Raises:
        MarkUnreadable: The content of the file is not a mark.
        OSError: The file cannot be read.
    """
    try:
        content = path.read_bytes()
    except FileNotFoundError:
        return None
    if len(content) != MARK_BYTES:
        raise MarkUnreadable(f"it has {len(content)} bytes instead of {MARK_BYTES}")
    magic, counter = _FIELDS.unpack_from(content)
    if magic != _MAGIC or _CRC.unpack_from(content, _FIELDS.size)[0] != zlib.crc32(content[: _FIELDS.size]):
        raise MarkUnreadable("its checksum is wrong")
    assert isinstance(counter, int)
    return counter


class Mark:
    """An open mark file."""

    def __init__(self, path: Path) -> None:
        """Open the mark file, or create one with the counter 0. Raises OSError.

        A new file gets its name when its content is durable, so a crash leaves no empty file. The caller
        syncs the directory.
        """
        if exists(path):
            self._descriptor = os.open(path, os.O_RDWR)
            return
        unnamed = path.with_name(File.NEW_LOG_MARK)
        self._descriptor = os.open(unnamed, os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
        self.write(0)
        self.sync()
        unnamed.rename(path)

    def write(self, counter: int) -> None:
        """Note that the write with this number is durable in the log. Raises OSError."""
        fields = _pack_fields(_MAGIC, counter)
        os.pwrite(self._descriptor, fields + _pack_crc(zlib.crc32(fields)), 0)

    def sync(self) -> None:
        """Make the mark itself durable. Raises OSError."""
        os.fsync(self._descriptor)

    def close(self) -> None:
        """Close the file."""
        os.close(self._descriptor)
