"""A power failure leaves any subset of the pages of the last write. The log opens, and keeps what it cuts."""

import random
import shutil
from collections.abc import Iterator
from contextlib import closing
from itertools import pairwise, product
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from respraft.raft.message import Entry, HardState
from respraft.storage.directory import DataDirectory
from respraft.storage.log import open_log
from respraft.storage.log_check import check_log
from respraft.storage.rocksdb import BLOCK_BYTES
from respraft.testing import content, entry
from tests.unit.storage.log_samples import CLUSTER, NODE, copy_of_one_moment
from tests.unit.storage.test_damage import flip, fresh_copy, opens_whole, snapshot, truncate, wal, write_mark

PAGE: Final = 4096


class Image(NamedTuple):
    """A data directory during the sync of its last write."""

    path: Path
    entries: list[Entry]
    starts: list[int]  # Where the write of each entry begins in the write-ahead log.


def image_of(tmp_path: Path, payloads: list[bytes], *, payload_files: bool = False) -> Image:
    work = tmp_path / "work"
    written = [entry(index, 1, payload) for index, payload in enumerate(payloads, 1)]
    starts = []
    with closing(open_log(work, NODE, CLUSTER)) as log:
        if payload_files:
            log.allow_payload_files()
        for one in written:
            starts.append(wal(work).stat().st_size)
            mark = (work / "log.mark").read_bytes()
            log.append(HardState(1, 1, 0), [one])
        path = copy_of_one_moment(work, tmp_path / "image")
    shutil.rmtree(work)
    (path / "log.mark").write_bytes(mark)
    return Image(path, written, starts)


def noise(size: int) -> bytes:
    return random.Random(size).randbytes(size)


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with path.open("r+b") as file:
        file.seek(offset)
        file.write(data)


def torn_copies(image: Image, tmp_path: Path, *, garbage: bool = False) -> Iterator[Path]:
    """Yield a copy for each subset of the last write's pages, except for the whole write."""
    start, end = image.starts[-1], wal(image.path).stat().st_size
    edges = [start, *range(start // PAGE * PAGE + PAGE, end, PAGE), end]
    pages = list(pairwise(edges))
    for lost in list(product((False, True), repeat=len(pages)))[1:]:
        copy = fresh_copy(image.path, tmp_path)
        for (low, high), is_lost in zip(pages, lost, strict=True):
            if is_lost:  # The garbage has the type of record at which RocksDB hangs.
                overwrite(wal(copy), low, (b"\5" if garbage else b"\0") * (high - low))
        yield copy


@pytest.mark.parametrize("garbage", [False, True])
@pytest.mark.parametrize("start", [1000, PAGE - 5, BLOCK_BYTES - 3000, BLOCK_BYTES - 7, BLOCK_BYTES - 3])
def test_a_log_opens_with_any_subset_of_the_pages_of_its_last_write(
    tmp_path: Path, start: int, garbage: bool
) -> None:
    """The write begins in a page, with a header on two pages, or at the end of a block of RocksDB."""
    overhead = image_of(tmp_path / "trial", [noise(start - 600), b""]).starts[-1] - (start - 600)
    image = image_of(tmp_path, [noise(start - overhead), noise(6000)])
    assert image.starts[-1] == start
    first = BLOCK_BYTES if BLOCK_BYTES - start < 7 else start  # Behind the padding, which nobody reads.
    for copy in torn_copies(image, tmp_path, garbage=garbage):
        is_whole = wal(copy).read_bytes()[first:] == wal(image.path).read_bytes()[first:]
        assert opens_whole(copy, image.entries if is_whole else image.entries[:-1])


def test_the_cut_bytes_are_kept_and_the_log_goes_on(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    image = image_of(tmp_path, [b"first", noise(100_000)])
    overwrite(wal(image.path), 10 * PAGE, bytes(PAGE))
    tail = wal(image.path).read_bytes()[image.starts[-1] :]
    before = snapshot(image.path)
    with closing(DataDirectory(image.path)) as directory:
        assert check_log(directory)[0].head.last_index == 1
    assert snapshot(image.path) == before, "a check changes nothing"

    with closing(open_log(image.path, NODE, CLUSTER)) as log:
        log.append(HardState(1, 1, 0), [entry(2, 1, b"again")])
    [kept] = image.path.glob("torn-write-*/*")
    assert kept.read_bytes() == tail
    assert str(kept.parent) in caplog.text
    with closing(open_log(image.path, NODE, CLUSTER)) as log:
        assert [each.payload for each in content(log)] == [b"first", b"again"]


@pytest.mark.parametrize("earlier", [10, 70_000])
def test_the_payload_of_a_cut_write_is_kept(tmp_path: Path, earlier: int) -> None:
    image = image_of(tmp_path, [noise(earlier), noise(80_000)], payload_files=True)
    overwrite(wal(image.path), image.starts[-1] + 20, bytes(30))
    assert opens_whole(image.path, image.entries[:-1])
    [kept] = image.path.glob("torn-write-*/*.payloads")
    assert kept.read_bytes().endswith(noise(80_000))


def test_a_torn_payload_is_no_damage_because_no_record_names_it(tmp_path: Path) -> None:
    image = image_of(tmp_path, [noise(70_000), noise(80_000)], payload_files=True)
    truncate(wal(image.path), wal(image.path).stat().st_size - image.starts[-1])
    overwrite(next(image.path.glob("raft/*.payloads")), 20 * PAGE, bytes(PAGE))
    assert opens_whole(image.path, image.entries[:-1])


def test_the_first_write_of_a_write_ahead_log_may_be_torn(tmp_path: Path) -> None:
    image = image_of(tmp_path, [b"first", b"second"])
    open_log(image.path, NODE, CLUSTER).close()
    wal(image.path).write_bytes(noise(5000))
    assert opens_whole(image.path, image.entries)


def test_a_torn_write_may_contain_a_copy_of_the_log(tmp_path: Path) -> None:
    earlier = wal(image_of(tmp_path / "earlier", [b"a", b"b"]).path).read_bytes()
    image = image_of(tmp_path, [b"a", b"b", earlier + noise(100)])
    overwrite(wal(image.path), image.starts[-1], bytes(20))
    assert opens_whole(image.path, image.entries[:-1])


def test_a_write_that_the_mark_names_is_never_cut(tmp_path: Path) -> None:
    image = image_of(tmp_path, [b"first", noise(6000)])
    write_mark(image.path, 3)
    for copy in torn_copies(image, tmp_path):
        assert not opens_whole(copy, image.entries)


@pytest.mark.parametrize("damage", [bytes(7), b"\xff" * 6, bytes(400)], ids=["header", "length", "writes"])
@pytest.mark.parametrize("last", [10, 3 * BLOCK_BYTES])
def test_damage_in_front_of_an_intact_write_is_refused_whatever_the_mark_says(
    tmp_path: Path, damage: bytes, last: int
) -> None:
    image = image_of(tmp_path, [*[b"small"] * 6, noise(last)])
    write_mark(image.path, 1)
    overwrite(wal(image.path), image.starts[1], damage)
    assert not opens_whole(image.path, image.entries)


def test_damage_in_front_of_a_torn_write_is_refused(tmp_path: Path) -> None:
    image = image_of(tmp_path, [b"first", b"second", noise(6000)])
    write_mark(image.path, 1)
    flip(wal(image.path), image.starts[1] + 30, 0)
    truncate(wal(image.path), 3000)
    assert not opens_whole(image.path, image.entries)


def test_nothing_is_cut_from_a_log_with_other_damage(tmp_path: Path) -> None:
    image = image_of(tmp_path, [noise(70_000), noise(6000)], payload_files=True)
    overwrite(wal(image.path), PAGE, bytes(100))
    flip(next(image.path.glob("raft/*.payloads")), 5, 0)
    assert not opens_whole(image.path, image.entries)
