"""What nodes ask of their backup directory, with production's times."""

import asyncio
import errno
from collections import Counter
from itertools import count

import pytest

from respraft.backup import log_archive
from respraft.backup.coverage import Coverage
from respraft.backup.log_archive import IDLE_MS, QUIET_MS, Segment
from respraft.backup.reader import Reader
from respraft.config import RaftConfig
from respraft.config.schema import BackupConfig
from tests.simulation.clock import WALL_MS, Schedule
from tests.simulation.restores.cluster import Cluster
from tests.simulation.restores.host import SimulatedHost
from tests.simulation.restores.store import ROOT, Store


class World:
    def __init__(self):
        self.schedule, self.store, self.cluster = Schedule(), Store(), None
        self.refused, self.requests = set(), []
        self.store.before = self._before

    def _before(self, kind, path):
        self.requests.append((kind, path))
        if kind in self.refused and (kind != "HEAD" or path in self.store.files):
            raise OSError(errno.EACCES, "AccessDenied")

    def start(self, nodes=1, **settings):
        """Begin on empty disks."""
        if self.cluster:
            self.cluster.end()
        backup = BackupConfig(**{"directory": ROOT, "archive": True, **settings})
        seed, raft = self.schedule.now_us, RaftConfig(heartbeat_ms=200, election_timeout_ms=1000)
        self.cluster = Cluster(seed, self.schedule, self.store, "a", backup, nodes=nodes, raft=raft)
        self.cluster.boot()
        self.wait(10)

    def wait(self, seconds):
        """Return the requests for the archive in that time."""
        self.requests = []
        self.schedule.run_until(self.schedule.now_us + int(seconds * 1e6))
        return Counter(kind for kind, path in self.requests if "/archive" in path)

    def stop(self):
        """Stop the first node. It starts again by itself."""
        (host := self.cluster.hosts[1]).stop()
        while self.cluster.hosts.get(1) is host:
            self.wait(0.001)

    def write(self, *options):
        self.cluster.write([b"SET", b"key", b"%d" % self.schedule.now_us, *options])

    def status(self):
        return self.cluster.hosts[1].backups.status()

    def backups(self):
        return [path for path in self.store.files if path.endswith(".backup")]

    def end(self):
        return max(filter(None, (Segment.named(path.rpartition("/")[2]) for path in self.store.files)))


@pytest.fixture
def world():
    world = World()
    yield world
    world.cluster.end()


@pytest.mark.parametrize(
    ("nodes", "options"), [(3, ()), (1, (b"EX", b"86400"))], ids=["three nodes", "a TTL"]
)
def test_a_quiet_node_writes_once_a_minute_and_is_never_late(world, nodes, options):
    world.start(nodes, directory=f"s3://{ROOT}")
    world.write(*options)
    assert world.wait(25)["PUT"] >= 10 * nodes
    assert not world.wait(50)
    requests = Counter()
    for _ in range(80):
        requests += world.wait(1)
        assert world.status().age_ms < IDLE_MS + 3000 < world.status().age_ms_max
        assert world.end().until_ms - world.end().last.time_ms >= QUIET_MS
    assert (requests["PUT"], requests["LIST"]) == (2 * nodes, 0)


@pytest.mark.parametrize("interval_ms", [500, 2000, 60_000])
def test_writes_arrive_each_interval_and_the_first_after_a_quiet_time_within_two_seconds(world, interval_ms):
    world.start(archive_interval_ms=interval_ms)
    world.wait(70)
    world.write()
    world.wait(min(interval_ms / 1000, 2) + 0.05)
    assert world.end().last.entry == max(world.cluster.log.states)
    requests = Counter()
    for _ in range(20):
        world.write()
        requests += world.wait(interval_ms / 10_000)
        assert world.status().age_ms < world.status().age_ms_max
    assert requests["PUT"] == 2


def test_a_quiet_node_soon_writes_a_lost_end_again_in_a_directory(world):
    world.start()
    earlier = dict(world.store.files)
    world.write()
    world.wait(30)
    world.store.files = earlier
    world.wait(5)
    assert world.end().last.entry == max(world.cluster.log.states)


def test_free_memory_is_released_after_each_backup_and_not_in_between(world):
    world.start(interval_s=20)
    world.wait(30)
    assert world.cluster.hosts[1].releases == len(world.backups()) == 2


def test_a_quiet_node_that_stops_writes_a_last_proof_also_without_a_quorum(world):
    world.start(3)
    world.wait(40)
    for node_id in (2, 3):
        world.cluster.nodes[node_id].pause()
    world.cluster.hosts[1].stop()
    world.wait(1)
    assert world.end().until_ms + world.end().offset_ms > WALL_MS + 47_000


def test_a_quiet_node_reports_a_broken_bucket_until_it_works(world):
    world.start()
    world.wait(30)
    world.refused = {"PUT"}
    for seconds in (60, 1, 1, 1, 60):
        world.wait(seconds)
        assert world.status().failure == "AccessDenied"
    assert world.status().age_ms > world.status().age_ms_max
    world.refused = set()
    world.wait(3)
    assert not world.status().failure


def test_refused_deletions_cause_one_warning_and_no_listing(world, monkeypatch, caplog):
    monkeypatch.setattr(log_archive, "FOLDER_FILES", 10)
    world.refused = {"DELETE"}
    world.start()
    for _ in range(12):
        world.write()
        assert world.wait(8).keys() == {"HEAD", "PUT"}
        assert not world.status().failure
    assert caplog.text.count("cannot be deleted") == 1
    folders = Counter(path.rpartition("/")[0] for path in world.store.files if "/archive" in path)
    assert max(folders.values()) <= 14 and len(folders) <= 6


def test_a_node_that_may_not_list_does_not_upload_at_each_retry(world):
    world.refused = {"GET", "HEAD", "LIST"}
    world.start(interval_s=200)
    world.wait(40)
    assert len(world.backups()) <= 1
    assert "AccessDenied" in world.status().failure


def test_a_node_that_may_not_read_keeps_to_its_schedule(world):
    world.refused = {"GET", "HEAD"}
    world.start(interval_s=200)
    world.write()
    world.wait(180)
    assert world.end().last.entry == max(world.cluster.log.states)
    assert len(world.backups()) == 1
    assert "was written, but cannot be read: AccessDenied" in world.status().failure
    world.wait(80)
    world.refused = set()
    world.wait(70)
    assert len(world.backups()) == 2
    assert not world.status().failure and not world.status().empty_start


@pytest.mark.parametrize("archive", [False, True])
@pytest.mark.parametrize("cold_first", [False, True])
def test_an_empty_start_is_reported_while_an_older_backup_is_there_cold_or_not(world, archive, cold_first):
    world.start(archive=archive)
    [older] = world.backups()
    world.store.cold = {older} if cold_first else set()
    world.start(archive=archive)
    assert world.status().empty_start
    world.store.cold ^= {older}
    world.cluster.hosts[1].stop()
    world.wait(10)
    assert world.status().empty_start
    world.store.remove(older)
    world.wait(5)
    assert not world.status().empty_start


def test_an_empty_start_is_reported_when_the_mount_with_the_older_backups_comes_late(world):
    world.start()
    world.cluster.end()
    mounted, world.store.files = world.store.files, {}
    world.start()
    world.store.files, world.cluster.allowed = mounted, {"missing"}
    world.wait(10)
    assert world.status().empty_start


def test_a_mount_that_returns_owes_none_of_the_backups_below_it(world):
    world.start(archive=False, interval_s=8, keep=20)
    world.cluster.allowed = {"missing"}
    mounted, world.store.files = world.store.files, {}
    for files in (world.store.files, mounted):
        world.store.files = files
        world.wait(20)
        coverage = Coverage(Reader(world.store.copy().root, at_once=1), None, "")
        assert list(map(coverage.of_history, coverage.checked)) == [[]]
        assert bool(world.status().missing) == (files is not mounted)


@pytest.mark.parametrize("check", ["quick", "slow", "fails once"])
@pytest.mark.parametrize("has_segments", [True, False])
@pytest.mark.parametrize("calls", range(1, 20))
def test_a_mount_that_returns_during_a_start_gets_the_entries_that_it_has_missed(
    world, monkeypatch, calls, has_segments, check
):
    async def call(host, work):
        if next(counter) == calls:
            world.store.files = mounted
        if world.store.files is mounted and "Archiver._check" in repr(work):
            if check == "slow":
                await asyncio.sleep(3)
            elif check == "fails once" and not next(checks):
                raise OSError(errno.EIO, "Input/output error")
        return await usual(host, work)

    world.start()
    world.write()
    world.wait(3)
    world.stop()
    files, world.store.files, world.cluster.allowed = world.store.files, {}, {"missing"}
    mounted = {path: files[path] for path in files if has_segments or "/archive" not in path}
    world.wait(10)
    world.write()
    world.wait(3)
    world.stop()
    usual, counter, checks = SimulatedHost.call, count(1), count()
    monkeypatch.setattr(SimulatedHost, "call", call)
    world.wait(10)
    world.write()
    world.wait(15)
    assert world.store.files is mounted and len(world.backups()) == 1
    [history] = Reader(world.store.copy().root, at_once=1).whole_catalog().histories.values()
    assert [span.last.entry for span in history.spans] == [max(world.cluster.log.states)]


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_directory_that_becomes_empty_gets_one_backup_of_each_node(world, nodes):
    world.start(nodes)
    world.write()
    world.wait(3)
    world.store.files, world.cluster.allowed = {}, {"missing"}
    world.wait(20)
    assert len(world.backups()) == nodes


def test_a_node_that_cannot_compare_its_backups_is_not_green_for_long(world, monkeypatch):
    async def call(host, work):
        return await (host.loop.create_future() if "_look" in repr(work) else usual(host, work))

    usual = SimulatedHost.call
    monkeypatch.setattr(SimulatedHost, "call", call)
    world.start()
    world.wait(5)
    assert "does not answer" in world.status().failure
