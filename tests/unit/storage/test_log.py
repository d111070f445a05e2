"""All Raft logs pass the public tests of `respraft.testing`. The log in a data directory does more than
that."""

import os
import random
import re
import struct
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from rocksdict import Rdict

from respraft.raft.message import HardState, SnapshotPoint
from respraft.storage import log_options, log_record
from respraft.storage.interface import DirectoryInUse, WrongDirectory
from respraft.storage.log import RECENT_NS, open_log, usual_ns
from respraft.storage.log_head import adopt_log
from respraft.testing import (
    LOG_STORE_TESTS,
    LogHome,
    content,
    entries,
    entry,
    random_writes_have_the_same_result_as_in_a_list,
)
from tests.integration.eventually import eventually
from tests.unit.storage.log_samples import CLUSTER, NODE, DirectoryHome, DiskHome, MemoryHome


@pytest.fixture(params=["directory", "simulated disk", "memory"])
def home(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[LogHome]:
    if request.param == "memory":
        yield MemoryHome()
    elif request.param == "simulated disk":
        yield DiskHome()
    else:
        directory = DirectoryHome(tmp_path)
        yield directory
        directory.close()


@pytest.mark.parametrize("check", LOG_STORE_TESTS, ids=lambda check: check.__name__)
def test_the_log_passes_the_public_log_store_tests(check: Callable[[LogHome], None], home: LogHome) -> None:
    check(home)


@settings(max_examples=100)
@given(st.randoms(use_true_random=False))
def test_random_writes_to_a_simulated_disk(rng: random.Random) -> None:
    random_writes_have_the_same_result_as_in_a_list(DiskHome(), rng)


@settings(max_examples=15)
@given(rng=st.randoms(use_true_random=False))
def test_random_writes_to_a_directory(tmp_path_factory: pytest.TempPathFactory, rng: random.Random) -> None:
    home = DirectoryHome(tmp_path_factory.mktemp("log"))
    random_writes_have_the_same_result_as_in_a_list(home, rng)
    home.close()


# A log in a data directory


def test_each_start_is_counted(tmp_path: Path) -> None:
    incarnations = set()
    for start in range(1, 5):
        log = open_log(tmp_path, NODE, CLUSTER)
        identity = log.identity()
        assert (identity.node_id, identity.cluster_id, identity.start_counter) == (NODE, CLUSTER, start)
        incarnations.add(identity.incarnation)
        log.close()
    assert len(incarnations) == 1
    assert 0 < incarnations.pop() < 1 << 63


def test_the_directory_of_another_node_is_refused(tmp_path: Path) -> None:
    open_log(tmp_path, NODE, CLUSTER).close()
    with pytest.raises(
        WrongDirectory, match=rf"{tmp_path} belongs to node 3 of .*'demo', but .* says node 4"
    ):
        open_log(tmp_path, 4, CLUSTER)
    log = open_log(tmp_path, NODE, CLUSTER)
    assert log.identity().start_counter == 2, "a refused start does not count"
    log.close()


def test_a_node_that_joins_a_cluster_gets_its_id_there(tmp_path: Path) -> None:
    log = open_log(tmp_path, 0, "")
    incarnation = log.identity().incarnation
    adopt_log(log, 5, CLUSTER)  # From a member that then did not add the node,
    adopt_log(log, 7, CLUSTER)  # and from another member.
    log.close()
    log = open_log(tmp_path, 0, "")
    assert (log.identity().node_id, log.identity().cluster_id) == (7, CLUSTER)
    assert log.identity().incarnation == incarnation
    log.append(HardState(1, 0, 0), entries(1, 1))
    with pytest.raises(AssertionError, match="keeps its id"):
        adopt_log(log, 8, CLUSTER)
    log.close()


def test_one_process_at_a_time_uses_a_directory(tmp_path: Path) -> None:
    log = open_log(tmp_path, NODE, CLUSTER)
    with pytest.raises(DirectoryInUse):
        open_log(tmp_path, NODE, CLUSTER)
    log.close()
    log.close()
    open_log(tmp_path, NODE, CLUSTER).close()


def test_status_counts_writes(tmp_path: Path) -> None:
    log = open_log(tmp_path, NODE, CLUSTER)
    before = log.status()
    log.append(HardState(1, 0, 0), entries(1, 7))
    after = log.status()
    assert after.fsync_count == before.fsync_count + 1
    assert after.written_bytes > before.written_bytes == 0
    assert after.fsync_us_total >= after.fsync_us_max >= after.fsync_us_recent > 0
    assert after.size_bytes > 0
    log.close()


def test_the_usual_duration_of_a_write_is_that_of_most_recent_writes() -> None:
    fast, slow = 1_000_000, 300_000_000
    assert usual_ns((fast, fast, slow), present_ns=0, idle_ns=0) == fast
    assert usual_ns((fast, slow, slow), present_ns=0, idle_ns=0) == slow
    assert usual_ns((fast, fast, fast), present_ns=slow, idle_ns=0) == slow
    assert usual_ns((slow, slow, slow), present_ns=0, idle_ns=RECENT_NS) == 0


def test_options_are_those_of_this_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """rocksdict would otherwise use those of the first start."""
    for write_buffer_bytes in (8 << 20, 4 << 20):
        monkeypatch.setattr(log_options, "WRITE_BUFFER_BYTES", write_buffer_bytes)
        open_log(tmp_path, NODE, CLUSTER).close()
        written = next(tmp_path.rglob("LOG")).read_text()
        assert set(re.findall(r"Options.write_buffer_size: (\d+)", written)) == {str(write_buffer_bytes)}


def test_a_directory_of_format_1_can_be_opened(tmp_path: Path) -> None:
    log = open_log(tmp_path, NODE, CLUSTER)
    log.append(HardState(2, 1, 2), entries(1, 3, term=2))
    incarnation = log.identity().incarnation
    log.close()
    database = Rdict(str(tmp_path / "raft"), log_options.log_options())
    database[log_record.KEY_HEAD] = sealed(struct.pack(">6Q", 1, 3, 2, 2, 1, 2))
    database[log_record.KEY_IDENTITY] = sealed(msgspec.msgpack.encode((1, NODE, CLUSTER, incarnation, 1)))
    database.close()

    log = open_log(tmp_path, NODE, CLUSTER)
    assert (content(log), log.hard_state()) == (entries(1, 3, term=2), HardState(2, 1, 2))
    assert (log.base(), log.state_number()) == (SnapshotPoint(), 1)
    assert log.identity().incarnation == incarnation
    log.close()


def test_a_directory_of_format_2_can_be_opened(tmp_path: Path) -> None:
    log = open_log(tmp_path, NODE, CLUSTER)
    log.append(HardState(2, 1, 2, promise_ms=500), entries(1, 3, term=2))
    log.close()
    database = Rdict(str(tmp_path / "raft"), log_options.log_options())
    database[log_record.KEY_HEAD] = sealed(struct.pack(">9Q", 1, 3, 2, 2, 1, 2, 0, 0, 1))
    database.close()
    log = open_log(tmp_path, NODE, CLUSTER)
    assert (content(log), log.hard_state()) == (entries(1, 3, term=2), HardState(2, 1, 2))
    log.close()


@pytest.mark.parametrize("restart", ["never", "before", "after"])
@pytest.mark.parametrize("large", [3, 36])
def test_the_space_of_removed_entries_becomes_free(tmp_path: Path, large: int, restart: str) -> None:
    """A few large entries go, from the write-ahead log or also from tables. Many small ones remain."""
    log = open_log(tmp_path, NODE, CLUSTER)
    payload, last = os.urandom(1 << 20), large + 1000
    for index in range(1, large + 1):
        log.append(HardState(1, 0, index - 1), [entry(index, 1, payload)])
    log.append(HardState(1, 0, large), [entry(index) for index in range(large + 1, last + 1)])
    assert size_of(tmp_path) > large << 20
    if restart == "before":
        log.close()
        log = open_log(tmp_path, NODE, CLUSTER)
    log.append(HardState(1, 0, last), [], first_index=large + 1)
    if restart == "after":
        log.close()
        log = open_log(tmp_path, NODE, CLUSTER)
    eventually(lambda: size_of(tmp_path) < 1 << 20, 120)
    log.close()
    log = open_log(tmp_path, NODE, CLUSTER)
    assert (log.first_index(), log.last_index()) == (large + 1, last)
    log.close()


def sealed(body: bytes) -> bytes:
    """Append the checksum, as in all records except entries."""
    return body + zlib.crc32(body).to_bytes(4, "big")


def size_of(path: Path) -> int:
    """Return the size of all files in a directory."""
    size = 0
    for file in path.rglob("*"):
        try:
            size += file.stat().st_size
        except FileNotFoundError:
            continue
    return size
