"""The faults of the simulated disk, and how a log reacts to them."""

import pytest

from respraft.raft.message import HardState, SnapshotPoint
from respraft.storage.interface import LogDamaged, StorageFailed
from respraft.testing import content, entries
from tests.simulation.log_disk import DiskLog, LogDisk, open_disk_log


def start(disk: LogDisk) -> DiskLog:
    return open_disk_log(disk, 3, "demo", incarnation=17)


def test_a_crash_removes_what_was_not_synced() -> None:
    disk = LogDisk()
    log = start(disk)
    log.append(HardState(1, 0, 0), entries(1, 2))
    log.begin_append(HardState(2, 2, 0), entries(3, 5, term=2))
    assert log.last_index() == 2, "visible before it is durable"
    disk.crash()
    log = start(disk)
    assert content(log) == entries(1, 2)
    assert log.hard_state() == HardState(1, 0, 0)


def test_a_torn_write_is_dropped_wherever_it_is_torn() -> None:
    disk = LogDisk()
    log = start(disk)
    log.append(HardState(1, 0, 0), entries(1, 2))
    log.begin_append(HardState(1, 0, 0), entries(3, 4))
    size = disk.unsynced_bytes()
    disk.crash()
    for keep in range(size):
        log = start(disk)
        log.begin_append(HardState(1, 0, 0), entries(3, 4))
        disk.crash(keep)
        assert content(start(disk)) == entries(1, 2)
        disk.crash()


def test_an_unacknowledged_write_may_survive() -> None:
    disk = LogDisk()
    log = start(disk)
    log.begin_append(HardState(1, 0, 0), entries(1, 3))
    disk.crash(keep=disk.unsynced_bytes())
    assert content(start(disk)) == entries(1, 3)


def test_a_crash_during_an_install_leaves_the_old_log_or_the_new_one() -> None:
    point = SnapshotPoint(20, 4, 1_777)
    disk = LogDisk()
    log = start(disk)
    log.append(HardState(1, 1, 3), entries(1, 9))
    log.begin_install(HardState(5, 2, 20), point, 2)
    assert (log.last_index(), log.state_number()) == (9, 1), "visible before it is durable"
    size = disk.unsynced_bytes()
    disk.crash()
    for keep in (0, 1, size // 2, size - 1):
        start(disk).begin_install(HardState(5, 2, 20), point, 2)
        disk.crash(keep)
        log = start(disk)
        assert (content(log), log.state_number()) == (entries(1, 9), 1)
        disk.crash()
    start(disk).begin_install(HardState(5, 2, 20), point, 2)
    disk.crash(size)
    log = start(disk)
    assert (content(log), log.base(), log.state_number()) == ([], point, 2)


def test_a_lost_acknowledged_write_is_damage() -> None:
    disk = LogDisk()
    log = start(disk)
    log.append(HardState(1, 0, 0), entries(1, 3))
    disk.crash()
    disk.lose(1)
    left = bytes(disk.content)
    with pytest.raises(LogDamaged, match="write 1, but write 2 was acknowledged"):
        start(disk)
    assert disk.content == left, "nothing was changed"


def test_after_a_failed_sync_every_call_fails() -> None:
    disk = LogDisk()
    log = start(disk)
    log.append(HardState(1, 0, 0), entries(1, 1))

    def fail() -> None:
        raise OSError(5, "Input/output error")

    disk.before_sync = fail
    with pytest.raises(StorageFailed, match="Input/output error"):
        log.append(HardState(1, 0, 0), entries(2, 2))
    disk.before_sync = None
    written = bytes(disk.content)
    with pytest.raises(StorageFailed):
        log.append(HardState(1, 0, 0), entries(2, 2))
    for read in (log.last_index, log.hard_state, lambda: log.entries(1, 2, 0)):
        with pytest.raises(StorageFailed):
            read()
    assert disk.content == written
    disk.crash()
    assert content(start(disk)) == entries(1, 1)


def test_a_write_is_invisible_until_the_disk_has_synced_it() -> None:
    disk = LogDisk()
    log = start(disk)
    visible: list[int] = []
    disk.before_sync = lambda: visible.append(log.last_index())
    log.append(HardState(1, 0, 0), entries(1, 4))
    assert (visible, log.last_index()) == ([0], 4)


def test_a_crashed_process_cannot_write() -> None:
    disk = LogDisk()
    log = start(disk)
    disk.crash()
    with pytest.raises(StorageFailed):
        log.append(HardState(1, 0, 0), entries(1, 1))
    assert content(start(disk)) == []
