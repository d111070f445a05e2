"""What `verify` takes for missing in a backup directory, and what not."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.backup.coverage import Coverage
from respraft.backup.inspection import Inspection
from respraft.backup.points import Promise, Share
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


def test_a_node_that_was_lost_right_after_a_backup_leaves_no_gap(node, tmp_path):
    other = Node(tmp_path, node_id=2, names_history=True)
    node.save(1), node.log(1, 3), node.save(4), other.save(900), other.log(900, 910)
    assert problems(tmp_path) == []


@pytest.mark.parametrize(("last", "found"), [(5, []), (500, ["missing"] * 2)])
def test_backups_may_be_a_little_ahead_of_the_archive(node, tmp_path, last, found):
    node.save(1), node.log(1, 3), node.save(4), node.save(last)
    assert problems(tmp_path) == found


def test_a_node_may_prune_meanwhile(node, tmp_path):
    node.save(1), node.log(1, 3), node.log(3, 9), node.save(5)
    assert problems(tmp_path, meanwhile=lambda: node.left(1)) == []


# -- What `keep` promises ------------------------------------------------------------------------------

with_and_without_archive = pytest.mark.parametrize("archive", [True, False])


def lose_entries(node, first, last):
    for segment, file in list(node.archive.segments()):
        if first <= segment.after.entry < last:
            file.delete()


@with_and_without_archive
@pytest.mark.parametrize("count", [1, 2, 3])
def test_deleted_oldest_backups_are_missing_until_they_would_have_been_pruned(tmp_path, archive, count):
    node = Node(tmp_path, names_history=archive)
    for file in node.run(100, 200, 300, keep=4, archive=archive)[:count]:
        file.delete()
    for index in range(400, 400 + 100 * count, 100):
        node.run(index, keep=4, archive=archive)
        assert problems(tmp_path) == problems(tmp_path, 50_000) == ["missing"]
        assert problems(tmp_path, 400_001) == []
    node.run(400 + 100 * count, keep=4, archive=archive)
    assert problems(tmp_path) == []


@pytest.mark.parametrize(("accepted", "later"), [(0, 1), (1, 0), (1, 2), (2, 1), (3, 2), (3, 4), (0, 4)])
def test_the_answer_accepts_the_backups_that_are_lost_and_no_others(tmp_path, accepted, later):
    node = Node(tmp_path)
    files = node.run(100, 200, 300, 400, keep=9, archive=False)
    files[accepted].delete()
    node.own.accept_losses(int)
    files += node.run(500, 600, keep=9, archive=False)
    assert problems(tmp_path) == []
    files[later].delete()
    assert problems(tmp_path) == ["missing"]
    node.own.accept_losses(int)
    assert problems(tmp_path) == []


def test_the_answer_accepts_the_lost_beginning_of_an_archive(node, tmp_path):
    for file in node.run(100, 200, 300)[:2]:
        file.delete()
        assert problems(tmp_path) == ["missing"]
        node.own.accept_losses(int)
        assert problems(tmp_path) == []


def test_the_answer_accepts_the_losses_of_a_node_that_is_down(tmp_path):
    nodes = [Node(tmp_path, node_id=each) for each in (1, 2)]
    for node in nodes:
        node.run(100, 200, 300, archive=False)[1].delete()
    assert problems(tmp_path) == ["missing"]
    nodes[0].own.accept_losses(int)
    assert problems(tmp_path) == []


def test_an_answer_without_a_loss_writes_nothing(tmp_path):
    node = Node(tmp_path)
    files = node.run(100, 200, 300, keep=2, archive=False)
    node.own.accept_losses(int)
    assert set(tmp_path.iterdir()) == {each.path for each in files[1:]}


def test_a_restarted_node_remembers_deleted_backups_from_its_list(node, tmp_path):
    node.run(100)[0].delete()
    Node(tmp_path, names_history=True).run(200)
    assert problems(tmp_path) == problems(tmp_path, 150_000) == ["missing"]


@with_and_without_archive
def test_only_an_archive_replaces_a_backup_in_the_middle(tmp_path, archive):
    Node(tmp_path, names_history=archive).run(100, 200, 300, archive=archive)[1].delete()
    assert problems(tmp_path) == ([] if archive else ["missing"])


@with_and_without_archive
def test_the_backup_of_another_node_replaces_a_deleted_one(tmp_path, archive):
    first, second = (
        Node(tmp_path, node_id=n, names_history=archive).run(100 + n, 200 + n, archive=archive)
        for n in (1, 2)
    )
    first[0].delete()
    assert problems(tmp_path) == []
    second[0].delete()
    assert problems(tmp_path) == ["missing"]


@settings(max_examples=15, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from([20, 100, 900]), st.integers(1, 4), st.booleans()), max_size=8),
    st.booleans(),
    st.floats(0, 1),
)
def test_no_pause_and_no_change_of_keep_or_of_the_node_is_a_loss(tmp_path_factory, steps, archive, part):
    directory, index = tmp_path_factory.mktemp("saved"), 100
    node = Node(directory, names_history=archive)
    node.run(index, archive=archive)
    for seconds, keep, is_replaced in steps:
        if is_replaced:
            node = Node(directory, node_id=node.archive.node_id + 1, names_history=archive)
        index += 10 if is_replaced else seconds
        node.run(index, keep=keep, archive=archive, is_extra=seconds < 100 and not is_replaced)
        assert problems(directory) == problems(directory, int(part * 1000 * index)) == []


@with_and_without_archive
@pytest.mark.parametrize("origin", [1, 2], ids=["switched off", "ended"])
def test_a_lifecycle_rule_may_expire_what_no_node_has_pruned(tmp_path, archive, origin):
    oldest, _ = Node(tmp_path, names_history=archive).run(100, 200, archive=archive)
    Node(tmp_path, origin, names_history=archive).run(550, archive=archive)
    oldest.delete()
    assert problems(tmp_path) == problems(tmp_path, 150_000) == []


def test_an_archive_promises_the_times_from_its_first_backup_on(node, tmp_path):
    Node(tmp_path).run(100, archive=False)
    [first], _ = node.run(150, is_extra=True), node.run(200)
    assert problems(tmp_path, 170_000) == problems(tmp_path, 120_000) == problems(tmp_path) == []
    first.delete()
    assert problems(tmp_path, 170_000) == problems(tmp_path) == ["missing"]


@with_and_without_archive
def test_a_promised_backup_in_cold_storage_is_not_missing(tmp_path, archive):
    mark(Node(tmp_path, names_history=archive).run(100, 200, archive=archive)[0], ".cold")
    assert problems(tmp_path) == ["unreadable"]


def test_the_list_of_0_6_tells_a_deleted_backup_from_a_pruned_one(node, tmp_path):
    files = [node.save(index) for index in (1, 5, 9)]
    for after in range(1, 10):
        node.log(after, after + 1)
    node.left(2)
    assert problems(tmp_path, 4500) == problems(tmp_path) == []
    files[1].delete()
    assert problems(tmp_path, 7000) == ["missing"]


def test_a_list_shows_that_the_end_is_lost(node, tmp_path):
    node.run(100, 200, 300, 400)[-1].delete()
    assert problems(tmp_path) == []
    lose_entries(node, 310, 999)
    assert problems(tmp_path) == problems(tmp_path, 350_000) == ["missing"]


def test_an_empty_folder_shows_that_the_end_is_lost(node, tmp_path):
    node.run(100), node.log(110, 120), node.archive.resume(), node.log(120, 130)
    lose_entries(node, 110, 999)
    assert problems(tmp_path) == ["missing"]


def test_a_gap_between_a_node_and_its_successor_is_missing(node, tmp_path):
    node.run(100), Node(tmp_path, node_id=2, names_history=True).run(200)
    assert problems(tmp_path) == ["missing"]


def test_a_gap_behind_moved_slots_is_missing_within_keep(tmp_path):
    node = Node(tmp_path / "group-1", names_history=True)
    node.run(100, share=share(1, (0, 9, 0))), node.run(200, 300, share=share(1, (0, 5, 0)))
    lose_entries(node, 100, 200)
    assert problems(tmp_path / "group-1") == ["missing"]
    for index, keep in ((400, 3), (500, 9)):
        node.run(index, keep=keep, share=share(1, (0, 5, 0)))
        assert problems(tmp_path / "group-1") == []


@with_and_without_archive
def test_a_node_may_save_and_prune_meanwhile(tmp_path, archive):
    node = Node(tmp_path, names_history=archive)
    node.run(100, 200, 300, archive=archive)
    assert problems(tmp_path, meanwhile=lambda: node.run(400, 500, 600, 700, archive=archive)) == []


# -- All groups ----------------------------------------------------------------------------------------


@with_and_without_archive
def test_a_stalled_group_is_missing_until_a_new_cluster_follows(tmp_path, archive):
    Node(tmp_path, 2, names_history=archive).run(100, archive=archive, share=share(2))
    Node(tmp_path, 1, names_history=archive).run(100, 200, 300, 400, archive=archive, share=share(1))
    assert problems(tmp_path) == ["missing"]
    Node(tmp_path, 3, names_history=archive).run(500, archive=archive)
    assert problems(tmp_path) == []


@pytest.mark.parametrize("offset_ms", [-500_000, 500_000])
def test_a_step_of_the_clocks_in_one_archive_is_no_stall(tmp_path, offset_ms):
    for group in (1, 2):
        (node := Node(tmp_path, group, names_history=True)).run(1000, share=share(group))
    node.log(1010, 1011, offset_ms)
    assert problems(tmp_path) == []


def test_groups_with_archives_need_a_common_point(tmp_path):
    for group in (1, 2):
        Node(tmp_path, group, names_history=True).run(20 * group, share=share(group))
    assert problems(tmp_path) == ["unrestorable"]


def test_a_time_needs_the_groups_that_have_left_since(tmp_path):
    for group in (1, 2):
        node = Node(tmp_path, group, names_history=True)
        node.run(100, 200, share=Share("sharded", group, (), {1: 1, 2: 2, 3: 3}))
        node.run(300, share=share(group))
    assert problems(tmp_path, 150_000) == ["unrestorable"]
    assert problems(tmp_path, 305_000) == []


def test_a_running_copy_does_not_hide_a_stalled_group_of_its_original(tmp_path):
    Node(tmp_path, 1, names_history=True).run(100, 200, 300, share=share(1))
    Node(tmp_path, 2, names_history=True).run(100, share=share(2))
    for group in (1, 2):
        copy = Share("sharded", group, (), {1: 11, 2: 12})
        Node(tmp_path, 10 + group, names_history=True).run(201, 301, share=copy)
    assert problems(tmp_path) == ["missing"]


@pytest.mark.parametrize(("now_s", "lacks"), [(25, 1), (35, 0)])
def test_an_ended_history_may_lose_its_last_backup_to_a_lifecycle_rule(tmp_path, now_s, lacks):
    Node(tmp_path, 1).log(5, 10)
    Node(tmp_path, 2).save(now_s, promise=Promise(2, 10_000, 0, 0, 0, None))
    coverage = Coverage(Reader(Cold(tmp_path)), None, "")
    assert sum(len(coverage.of_history(each)) for each in coverage.checked) == lacks
