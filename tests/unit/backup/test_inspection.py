"""What `verify` takes for missing in a backup directory, and what not."""

import pytest

from respraft.backup.inspection import Inspection
from respraft.backup.reader import Reader
from respraft.cli.data.sources import Terminal
from tests.unit.backup.saving import Cold, Node, mark, share


def problems(directory, since_ms=None, meanwhile=int):
    inspection = Inspection(Reader(Cold(directory)), Terminal(), since_ms)
    meanwhile()
    inspection.check()
    return [each.kind for each in inspection.problems]


@pytest.fixture
def node(tmp_path):
    return Node(tmp_path, names_history=True)


@pytest.mark.parametrize(("last", "since_ms", "found"), [(9, None, []), (9, 7000, ["missing"])])
@pytest.mark.parametrize("late", [1, 2])
def test_a_group_whose_archive_has_stopped_is_missing(tmp_path, late, last, since_ms, found):
    for group in (1, 2):
        node = Node(tmp_path, group, names_history=True)
        node.save(1, share=share(group)), node.log(1, 5 if group == late else last)
    assert problems(tmp_path, since_ms) == found


def test_a_time_needs_the_backup_before_it_and_no_older_one(node, tmp_path):
    year = 366 * 86_400
    mark(node.save(1, 1970), ".cold"), node.save(2 * year, 1971)
    node.log(year, year + 9), node.log(2 * year, 2 * year + 9)
    assert problems(tmp_path, 1000 * (year + 5)) == ["unreadable"]
    assert problems(tmp_path, 1000 * (2 * year + 5)) == []


def test_a_gap_counts_after_a_backup_from_before_the_archive_was_turned_on(node, tmp_path):
    Node(tmp_path).save(1), node.log(1, 3), node.save(9), node.log(9, 10)
    assert problems(tmp_path) == ["missing"]


@pytest.mark.parametrize(("last_slot", "found"), [(5, []), (20, ["missing"])])
def test_only_a_backup_of_slots_that_have_left_may_stand_alone(tmp_path, last_slot, found):
    node = Node(tmp_path / "group-1", names_history=True)
    node.save(1, share=share(1, (0, 9, 0))), node.save(9, share=share(1, (0, last_slot, 0))), node.log(9, 10)
    assert problems(tmp_path / "group-1") == found


def test_the_files_of_a_removed_node_leave_no_gap(node, tmp_path):
    other = Node(tmp_path, node_id=2, names_history=True)
    node.save(1), node.log(1, 3), other.save(9), other.log(9, 10)
    assert problems(tmp_path) == []


@pytest.mark.parametrize(("last", "found"), [(5, []), (500, ["missing"] * 2)])
def test_backups_may_be_a_little_ahead_of_the_archive(node, tmp_path, last, found):
    node.save(1), node.log(1, 3), node.save(4), node.save(last)
    assert problems(tmp_path) == found


def test_a_node_may_prune_meanwhile(node, tmp_path):
    node.save(1), node.log(1, 3), node.log(3, 9), node.save(5)
    assert problems(tmp_path, meanwhile=lambda: node.left(1)) == []
