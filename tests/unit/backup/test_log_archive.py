"""A file of the archive: each damage is found, and no file takes more memory than its header says."""

import tracemalloc
from compression import zstd
from pathlib import Path

import pytest

from respraft.backup.archive import BadBackup
from respraft.backup.log_archive import CONTENT_BYTES_MAX, NodeArchive, Segment, unpack_entries
from respraft.backup.paths import BackupPath, LocalPath
from respraft.raft.message import Entry
from tests.unit.backup.saving import stamp

HISTORY = "h"
ENTRIES = [Entry(1, 1, 1000, 0, b"payload" * 100_000)]
BOMB_BYTES = 64 << 20


@pytest.fixture
def file(tmp_path: Path) -> BackupPath:
    archive = NodeArchive(LocalPath(tmp_path), HISTORY, 1)
    archive.append(Segment(stamp(0), stamp(1), 1000, 0), ENTRIES, 0)
    [(_, place)] = archive.segments()
    return place


def announcing(size: int | None, content: bytes) -> bytes:
    """Return a frame whose header has any size. The header is that of RFC 8878, section 3.1.1.1."""
    compressor = zstd.ZstdCompressor()
    frame = compressor.compress(content) + compressor.flush()
    if size is None:
        return frame
    return frame[:4] + bytes([frame[4] | 0xC0, frame[5]]) + size.to_bytes(8, "little") + frame[6:]


def test_a_file_has_its_size_and_a_checksum(file: BackupPath) -> None:
    packed = file.read_bytes()
    assert unpack_entries(packed, file, HISTORY) == (ENTRIES, 0)
    assert zstd.get_frame_info(packed).decompressed_size == len(zstd.decompress(packed))
    with pytest.raises(BadBackup, match="is damaged.*checksum"):
        unpack_entries(packed[:-1] + bytes([packed[-1] ^ 1]), file, HISTORY)


def test_a_file_that_was_cut_off_anywhere_is_refused(file: BackupPath) -> None:
    packed = file.read_bytes()
    for size in range(len(packed)):
        with pytest.raises(BadBackup, match="is damaged: it (is cut off|does not begin like)"):
            unpack_entries(packed[:size], file, HISTORY)


@pytest.mark.parametrize("size", [None, 0, 200_000, CONTENT_BYTES_MAX, CONTENT_BYTES_MAX + 1])
def test_a_file_with_a_wrong_size_is_refused(file: BackupPath, size: int | None) -> None:
    content = zstd.decompress(file.read_bytes())
    assert unpack_entries(announcing(len(content), content), file, HISTORY) == (ENTRIES, 0)
    with pytest.raises(BadBackup, match="is damaged"):
        unpack_entries(announcing(size, content), file, HISTORY)


def test_nothing_beyond_the_size_in_the_header_is_decompressed(file: BackupPath) -> None:
    understated = announcing(1 << 20, bytes(BOMB_BYTES))
    with_second_frame = file.read_bytes() + zstd.compress(bytes(BOMB_BYTES))
    tracemalloc.start()
    try:
        with pytest.raises(BadBackup, match="is damaged"):
            unpack_entries(understated, file, HISTORY)
        assert unpack_entries(with_second_frame, file, HISTORY) == (ENTRIES, 0)
        assert tracemalloc.get_traced_memory()[1] < BOMB_BYTES // 4
    finally:
        tracemalloc.stop()
