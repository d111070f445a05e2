"""What a node concludes from its memory and its backup directory."""

from pathlib import PurePath

import pytest

from respraft.backup.catalog import Saved
from respraft.backup.ownership import REMEMBERED_MAX, Act, BackupOwnership, Mark, Memory, OwnLog, Sight
from respraft.backup.points import Point, Stamp, history_of
from tests.unit.backup.saving import stamp

TRUNK, BRANCH = history_of(1), history_of(2)


class Process:
    """Its log has the entries 10 to 20."""

    def __init__(self, names, memory=None, home="host", directory="saved"):
        self.names, self.now_s, self.nonce = names, 0, history_of(len(names))
        self.ownership = BackupOwnership(memory or Memory(TRUNK, TRUNK), 1, directory, home, patience_s=5)

    def step(self, *ends, is_current=True, may_have_expired=False):
        points = [
            (name, Point(TRUNK, stamp(int(name)), 0, 0)) for name in sorted(self.names) if name.isdigit()
        ]
        backups = [Saved(PurePath(name), point) for name, point in points]
        sight = Sight(self.now_s, set(self.names), backups, ends, may_have_expired)
        log = OwnLog(stamp(10), stamp(20), lambda *e: e in map(stamp, range(10, 21)), is_current, False)
        if (act := self.ownership.decide(sight, log, has_guide=False)) in (Act.ASK, Act.MARK):
            mark = self.ownership.new_mark(sight, stamp(20), self.nonce, asks=act is Act.ASK)
            assert Mark.named(mark.name) == mark
            self.names.add(mark.name)
            self.ownership.wrote(mark, sight, self.now_s)
        return act

    def next(self, **options):
        return Process(self.names, self.ownership.memory, **options)


@pytest.fixture
def running():
    process = Process({"11", "12"})
    assert (process.step(), process.step()) == (Act.MARK, Act.WRITE)
    return process


@pytest.mark.parametrize(
    ("end", "act"),
    [
        (stamp(5), Act.WRITE),
        (stamp(20), Act.WRITE),
        (stamp(21), Act.BRANCH),
        (Stamp(15_001, 15), Act.BRANCH),
        (Stamp(15_000, 5), Act.BRANCH),
        (Stamp(3500, 5), Act.BRANCH),
    ],
    ids=["compacted", "applied", "lost", "replaced", "too late for its index", "lost before a start"],
)
def test_an_entry_of_another_log_begins_a_branch(running, end, act):
    running.ownership.remember([stamp(1), stamp(4)])
    assert running.step(end) is act


def test_the_progress_of_another_member_proves_nothing_without_a_barrier(running):
    assert running.step(stamp(21), is_current=False) is Act.WRITE
    assert running.next().step(stamp(21), is_current=False) is Act.WAIT


def test_restarts_need_no_wait_even_if_no_mark_can_be_deleted(running):
    for _ in range(2 * REMEMBERED_MAX):
        running = running.next()
        assert (running.step(), running.step()) == (Act.MARK, Act.WRITE)
    running.ownership.stop()
    assert running.next(home="other").step() is Act.MARK


def test_a_running_original_objects_to_its_copy(running):
    copy = running.next(home="other")
    assert (copy.step(), copy.step()) == (Act.ASK, Act.WAIT)
    assert (running.step(), running.step(), copy.step()) == (Act.MARK, Act.WRITE, Act.BRANCH)


def test_a_silent_original_loses_its_history_and_both_sides_report_that(running):
    copy = running.next(home="other")
    copy.step()
    copy.now_s = 5
    assert (copy.step(), running.step()) == (Act.MARK, Act.BRANCH)
    running.ownership.follow(1, BRANCH)
    assert (running.step(), copy.step()) == (Act.MARK, Act.WRITE)
    assert running.next().ownership.unanswered == copy.next().ownership.unanswered == [BRANCH]
    copy.ownership.accept()
    assert not copy.next().ownership.is_in_conflict


def test_a_backup_that_another_process_has_made_since_the_start_begins_a_branch(running):
    running.ownership.arrive({}, stamp(12))
    running.ownership.will_save(stamp(14))
    running.names.add("14")
    assert running.step() is Act.WRITE
    running.names.add("13")
    assert running.step() is Act.BRANCH


def test_expired_marks_and_older_backups_are_no_conflict(running):
    running.names &= {"12"}
    assert running.step() is Act.MARK and not running.ownership.is_in_conflict


@pytest.mark.parametrize("left", [set(), {"11"}])
def test_the_newest_backup_is_missed_until_it_returns(running, left):
    running.names &= left
    for name, missing in (("x", "12"), ("13", "12"), ("12", "")):
        running.names.add(name)
        running = running.next()
        running.step()
        assert running.ownership.memory.missing == missing


def test_no_backup_is_missed_in_another_directory_or_after_its_expiry(running):
    running.names.clear()
    moved, late = running.next(directory="other"), running.next()
    late.step(may_have_expired=True), moved.step()
    assert not moved.ownership.is_in_conflict and not late.ownership.is_in_conflict
