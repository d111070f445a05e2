"""Large payloads are written once, to files of their own, and the log keeps all its promises with them."""

import fcntl
import os
import random
import shutil
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from respraft.raft.message import Entry, HardState, SnapshotPoint
from respraft.storage.directory import DataDirectory
from respraft.storage.interface import LogDamaged, LogStore, StorageFailed
from respraft.storage.log import RocksLog, open_log
from respraft.storage.log_check import check_log
from respraft.storage.log_payloads import FILE_BYTES, PAYLOAD_BYTES_MIN
from respraft.testing import content, entry, random_writes_have_the_same_result_as_in_a_list
from tests.unit.storage.log_samples import CLUSTER, NODE, DirectoryHome, copy_of_one_moment
from tests.unit.storage.test_damage import flip, opens_whole, refusal, truncate

SIZE: Final = PAYLOAD_BYTES_MIN


def large(low: int, high: int, term: int = 1, size: int = SIZE) -> list[Entry]:
    indexes = range(low, high + 1)
    return [entry(index, term, random.Random(f"{index} {term}").randbytes(size)) for index in indexes]


def opened(path: Path) -> closing[RocksLog]:
    log = open_log(path, NODE, CLUSTER)
    log.allow_payload_files()
    return closing(log)


def files_in(path: Path) -> list[Path]:
    return sorted(path.glob("raft/*.payloads"))


def size_of(path: Path, pattern: str = "*.payloads") -> int:
    return sum(file.stat().st_size for file in (path / "raft").glob(pattern))


class FilesHome(DirectoryHome):
    """Even small payloads go to files."""

    def open(self) -> LogStore:
        log = super().open()
        assert isinstance(log, RocksLog)
        log.allow_payload_files(bytes_min=4)
        return log


@pytest.mark.parametrize("seed", range(4))
def test_random_writes_crashes_and_restarts(tmp_path: Path, seed: int) -> None:
    with closing(FilesHome(tmp_path)) as home:
        random_writes_have_the_same_result_as_in_a_list(home, random.Random(seed))


def test_a_large_payload_is_written_once(tmp_path: Path) -> None:
    written = [*large(1, 3), entry(4), *large(5, 6)]
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 0), written[:2])
        log.append(HardState(1, 0, 0), written[2:])
        assert content(log) == written and log.term(2) == 1
        assert log.entries(1, 7, 2 * SIZE) == written[:2]
        assert 5 * SIZE < log.status().written_bytes < 6 * SIZE
        assert 5 * SIZE < log.status().size_bytes < 6 * SIZE
        assert size_of(tmp_path, "*.log") < 2000
    assert size_of(tmp_path) == 5 * SIZE and size_of(tmp_path, "*.sst") < 5000
    assert opens_whole(tmp_path, written)


def test_a_log_keeps_the_older_format_until_it_has_a_payload_file(tmp_path: Path) -> None:
    def has_newer_format() -> bool:
        with closing(DataDirectory(tmp_path)) as directory:
            return check_log(directory)[0].has_files

    with closing(open_log(tmp_path, NODE, CLUSTER)) as log:
        log.append(HardState(1, 0, 0), large(1, 1))
        log.allow_payload_files()
        log.append(HardState(1, 0, 0), large(2, 2, size=SIZE - 1))
    assert not has_newer_format() and not files_in(tmp_path)
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 0), large(3, 3))
    assert has_newer_format()
    open_log(tmp_path, NODE, CLUSTER).close()
    assert has_newer_format()


@pytest.mark.parametrize(
    ("remove", "left"),
    [
        (lambda log: log.append(HardState(1, 0, 6), [], first_index=4), 4),
        (lambda log: log.append(HardState(1, 0, 6), [], first_index=7), 0),
        (lambda log: log.append(HardState(2, 0, 0), [entry(2, 2)]), 2),
        (lambda log: log.append(HardState(2, 0, 0), [entry(1, 2)]), 0),
        (lambda log: log.install(HardState(2, 0, 9), SnapshotPoint(9, 2, 0), 2), 0),
    ],
    ids=["some compacted", "all compacted", "some replaced", "all replaced", "snapshot"],
)
def test_a_file_goes_with_its_last_entry(
    tmp_path: Path, remove: Callable[[RocksLog], None], left: int
) -> None:
    with opened(tmp_path) as log:
        for index in range(1, 7):
            log.append(HardState(1, 0, 0), [entry(index, 1, bytes([index]) * (FILE_BYTES // 2))])
        remove(log)
        remaining = content(log)
    assert size_of(tmp_path) == left * FILE_BYTES // 2
    with opened(tmp_path) as log:
        assert content(log) == remaining


def test_new_entries_do_not_keep_removed_ones_on_the_disk(tmp_path: Path) -> None:
    with opened(tmp_path) as log:
        for index in range(1, 11):
            log.append(HardState(1, 0, index - 1), large(index, index), first_index=index - 1)
    assert size_of(tmp_path) <= 4 * SIZE


def test_a_replaced_payload_leaves_the_later_ones(tmp_path: Path) -> None:
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 3), large(1, 3))
    with closing(open_log(tmp_path, NODE, CLUSTER)) as log:
        log.replace_payload(1, b"empty")
    assert size_of(tmp_path) == 2 * SIZE
    assert opens_whole(tmp_path, [entry(1, 1, b"empty"), *large(2, 3)])


def test_a_crash_at_any_point_of_a_payload_leaves_the_log_as_it_was(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The write replaces entries whose file must stay until then. The disk takes a part in each call."""
    path, crashes, writev = tmp_path / "data", list[Path](), os.writev

    def write_a_part(descriptor: int, buffers: Sequence[memoryview]) -> int:
        assert fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DSYNC
        written = writev(descriptor, [b"".join(buffers)[: SIZE * 3 // 4]])
        crashes.append(copy_of_one_moment(path, tmp_path / f"crash-{len(crashes)}"))
        return written

    with opened(path) as log:
        log.append(HardState(1, 0, 0), large(1, 2))
        monkeypatch.setattr(os, "writev", write_a_part)
        log.append(HardState(2, 0, 0), large(1, 2, term=2))
    assert len(crashes) == 3 and opens_whole(path, large(1, 2, term=2))
    for crash in crashes:
        assert opens_whole(crash, large(1, 2)) and size_of(crash) == 2 * SIZE


def test_a_start_deletes_what_a_crash_has_left(tmp_path: Path) -> None:
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 0), large(1, 1))
        [removed] = files_in(tmp_path)
        shutil.copy(removed, tmp_path / "saved")
        log.append(HardState(1, 0, 1), [], first_index=2)
        log.append(HardState(1, 0, 1), large(2, 2))
    (tmp_path / "saved").rename(removed)
    with files_in(tmp_path)[1].open("ab") as file:
        file.write(b"a torn payload")
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 1), large(3, 3))
    assert not removed.exists() and opens_whole(tmp_path, large(2, 3))


def test_after_a_failed_write_of_a_payload_the_log_stops(tmp_path: Path) -> None:
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 0), [entry(1)])
        (tmp_path / "raft" / "000001.payloads").touch()  # So the log cannot create it.
        with pytest.raises(StorageFailed, match=r"000001\.payloads"):
            log.append(HardState(1, 0, 0), large(2, 2))
        with pytest.raises(StorageFailed):
            log.append(HardState(1, 0, 0), [entry(2)])
    assert opens_whole(tmp_path, [entry(1)])


@pytest.mark.parametrize(
    ("damage", "problem"),
    [
        (lambda file: flip(file, SIZE + 7, 3), "the payload of entry 2 in 000001.payloads has a wrong"),
        (lambda file: file.write_bytes(file.read_bytes()[SIZE:] * 2), "entry 1 in 000001.payloads has a"),
        (lambda file: truncate(file, 1), "ends before the payload of entry 2"),
        (Path.unlink, "the payload of entry 1 is missing"),
    ],
    ids=["flipped bit", "another payload", "truncated", "missing"],
)
def test_a_damaged_file_is_never_used(tmp_path: Path, damage: Callable[[Path], object], problem: str) -> None:
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 0), large(1, 2))
        [file] = files_in(tmp_path)
        damage(file)
        with pytest.raises(StorageFailed, match=problem):
            content(log)
    words = refusal(tmp_path)
    assert f"file:    {file}" in words and problem in words and "respraft repair --rejoin" in words


@pytest.mark.parametrize("large_up_to", [20, 99, 100])
def test_a_start_that_reads_only_the_end_of_a_long_log_keeps_all_its_files(tmp_path, large_up_to):
    written = [*large(1, large_up_to, size=4 * SIZE), *map(entry, range(large_up_to + 1, 101))]
    with opened(tmp_path) as log:
        for each in written:
            log.append(HardState(1, 0, each.index - 1), [each])
    with closing(open_log(tmp_path, NODE, CLUSTER, checked_bytes_max=1)) as log:
        written[-1] = entry(100, 2)
        log.append(HardState(2, 0, 100), written[-1:], first_index=3)
    assert opens_whole(tmp_path, written[2:])
    with closing(open_log(tmp_path, NODE, CLUSTER, checked_bytes_max=1)) as log:
        log.append(HardState(2, 0, 100), [], first_index=101)
    assert files_in(tmp_path) == []


def test_damage_that_a_start_has_passed_over_fails_its_read_and_the_next_start(tmp_path):
    with opened(tmp_path) as log:
        log.append(HardState(1, 0, 20), large(1, 20))
    flip(files_in(tmp_path)[0], 10, 0)
    with (
        closing(open_log(tmp_path, NODE, CLUSTER, checked_bytes_max=4 * SIZE)) as log,
        pytest.raises(StorageFailed),
    ):
        content(log)
    with pytest.raises(LogDamaged, match="payload of entry 1 "):
        open_log(tmp_path, NODE, CLUSTER, checked_bytes_max=4 * SIZE)
