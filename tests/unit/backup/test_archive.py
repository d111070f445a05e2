"""The file of a backup: what goes in comes out, and each damage is found."""

import hashlib
import io
import random
import shutil
import subprocess
from compression import zstd
from pathlib import Path
from typing import Final

import msgspec
import pytest

from respraft.backup.archive import CHUNK_BYTES, FORMAT, BadBackup, Manifest, opened, pack

CONTENTS: Final = {
    "000012.sst": random.Random(1).randbytes(2 * CHUNK_BYTES + 1),
    "000013.sst": bytes(CHUNK_BYTES),
    "CURRENT": b"MANIFEST-000005\n",
    "empty.log": b"",
}
MANIFEST: Final = Manifest(
    format=FORMAT,
    version="0.1.0",
    cluster_id="demo",
    node_id=2,
    taken="2026-05-01T03:00:00+00:00",
    files=[(name, len(content)) for name, content in CONTENTS.items()],
)


class Unpacked:
    """Keeps the files of a backup in memory."""

    def __init__(self) -> None:
        self.files: dict[str, list[bytes]] = {name: [] for name in CONTENTS}
        self.complete: list[str] = []

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        assert offset == sum(map(len, self.files[name]))
        self.files[name].append(data)
        if last:
            self.complete.append(name)


def packed(manifest: Manifest = MANIFEST) -> bytes:
    file = io.BytesIO()
    pack(file, manifest, lambda name, offset, size: CONTENTS[name][offset : offset + size])
    return file.getvalue()


def unpacked(backup: bytes) -> dict[str, bytes]:
    target = Unpacked()
    with opened(io.BytesIO(backup)) as content:
        assert content.manifest == MANIFEST
        content.unpack(target)
    assert target.complete == [name for name, content in CONTENTS.items() if content]
    return {name: b"".join(parts) for name, parts in target.files.items()}


def test_a_backup_has_the_files_of_the_state() -> None:
    assert unpacked(packed()) == CONTENTS


def test_the_progress_counts_each_byte_once() -> None:
    read: list[int] = []
    pack(io.BytesIO(), MANIFEST, lambda name, at, size: CONTENTS[name][at : at + size], read.append)
    written: list[int] = []
    with opened(io.BytesIO(packed())) as content:
        content.unpack(Unpacked(), written.append)
    assert sum(read) == sum(written) == MANIFEST.size


def test_a_backup_that_was_cut_off_is_refused() -> None:
    backup = packed()
    for size in (0, 1, 100, len(backup) // 2, len(backup) - 20_000, len(backup) - 200):
        with pytest.raises(BadBackup):
            unpacked(backup[:size])


def test_the_manifest_of_a_backup_that_was_cut_off_can_be_read() -> None:
    with opened(io.BytesIO(packed()[: CHUNK_BYTES // 2])) as backup:
        assert backup.manifest == MANIFEST


def test_padding_behind_a_backup_is_ignored() -> None:
    assert unpacked(packed() + bytes(512)) == CONTENTS


def test_a_flipped_bit_is_found() -> None:
    backup = packed()
    for place in range(10, len(backup), len(backup) // 20):
        damaged = bytearray(backup)
        damaged[place] ^= 1
        with pytest.raises(BadBackup):
            unpacked(bytes(damaged))


def test_wrong_data_with_a_right_archive_is_found() -> None:
    """As after damage in the memory of the machine that has compressed it."""
    plain = zstd.decompress(packed())
    wrong = plain.replace(b"MANIFEST-000005", b"MANIFEST-000006")
    with pytest.raises(BadBackup, match="checksums do not match"):
        unpacked(zstd.compress(wrong))


@pytest.mark.parametrize("content", [b"", b"hello", b"REDIS0010", zstd.compress(b"x" * 5000)])
def test_another_file_is_refused(content: bytes) -> None:
    with pytest.raises(BadBackup, match="not a backup of respraft"):
        unpacked(content)


def test_a_newer_format_names_the_version_that_reads_it() -> None:
    newer = msgspec.structs.replace(MANIFEST, format=FORMAT + 1, version="9.1.0")
    with pytest.raises(BadBackup, match=r"respraft 9\.1\.0 has written it in format 2, .* up to 1"):
        unpacked(packed(newer))


@pytest.mark.parametrize("name", ["../000012.sst", "/etc/passwd", "a/b", ""])
def test_a_file_cannot_get_into_another_directory(name: str) -> None:
    manifest = msgspec.structs.replace(MANIFEST, files=[(name, 0)])
    file = io.BytesIO()
    pack(file, manifest, lambda _name, _offset, size: bytes(size))
    with pytest.raises(BadBackup, match="invalid or repeated file name"):
        unpacked(file.getvalue())


@pytest.mark.requires_tool("tar", "zstd")
def test_other_programs_can_unpack_and_check_it(tmp_path: Path) -> None:
    (tmp_path / "backup").write_bytes(packed())
    subprocess.run([shutil.which("tar") or "tar", "--zstd", "-xf", "backup"], cwd=tmp_path, check=True)
    for line in (tmp_path / "SHA256SUMS").read_text().splitlines():
        digest, name = line.split("  ")
        assert hashlib.sha256((tmp_path / name).read_bytes()).hexdigest() == digest


@pytest.mark.slow
def test_a_backup_may_have_more_than_10_000_files() -> None:
    files = [(f"{number:06}.blob", 1) for number in range(10_001)]
    file, target = io.BytesIO(), Unpacked()
    target.files = {name: [] for name, _ in files}
    pack(file, msgspec.structs.replace(MANIFEST, files=files), lambda *_: b"x")
    with opened(io.BytesIO(file.getvalue())) as backup:
        backup.unpack(target)
    assert target.complete == [name for name, _ in files]
