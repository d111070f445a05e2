"""Which history, backups and ends a restore takes."""

import pytest

from respraft.backup.archive import BadBackup
from respraft.backup.log_archive import QUIET_MS, Segment
from respraft.backup.ownership import Mark
from respraft.backup.planner import PRESUMED_MS, Planner, Target
from respraft.backup.points import Share, Stamp, history_of, time_text
from respraft.backup.reader import Reader
from tests.unit.backup.saving import Cold, Node, mark, share


def plan(directory, **target):
    reader = Reader(Cold(directory))
    return reader.plan(Planner(reader.catalog, Target(**target)))


def chosen(directory, **target):
    return [int(step.history.name, 16) for step in plan(directory, **target).steps]


def history(directory, origin, cluster_id, first, last, quiet_ms=0, **point):
    node = Node(directory, origin, cluster_id, names_history=True)
    node.log(first, last, quiet_ms=quiet_ms)
    return node.save(first, **point)


def test_only_the_histories_of_the_configured_cluster_count(tmp_path):
    history(tmp_path, 1, "orders", 1, 5), history(tmp_path, 2, "staging", 1, 9)
    assert chosen(tmp_path, cluster_id="orders") == [1]
    with pytest.raises(BadBackup, match=f"not covered.*--until {time_text(5000)}"):
        plan(tmp_path, cluster_id="orders", unix_ms=8000)
    assert chosen(tmp_path, cluster_id="orders", history=history_of(2)) == [2]


@pytest.mark.parametrize("cluster_id", ["", "new"])
def test_several_other_clusters_need_a_choice_also_if_only_one_has_the_time(tmp_path, cluster_id):
    history(tmp_path, 2, "staging", 1, 9)
    assert chosen(tmp_path, cluster_id=cluster_id, unix_ms=8000) == [2]
    history(tmp_path, 1, "orders", 1, 5)
    with pytest.raises(BadBackup, match=r"'orders', 'staging'\. Choose one with --history"):
        plan(tmp_path, cluster_id=cluster_id, unix_ms=8000)


@pytest.mark.parametrize("archives", [False, True])
@pytest.mark.parametrize("other", ["orders", "staging"])
def test_nothing_takes_the_place_of_a_cold_backup(tmp_path, archives, other):
    mark(Node(tmp_path, names_history=archives).save(20), ".cold")
    history(tmp_path, 2, other, 1, 9)
    for cluster_id in ("", "orders"):
        with pytest.raises(BadBackup, match=r"cannot be read now|several"):
            plan(tmp_path, cluster_id=cluster_id)


@pytest.mark.parametrize(
    ("quiet_ms", "busy_s", "newest_ms"),
    [(QUIET_MS, 60, 60_000), (QUIET_MS, 900, 2000 + QUIET_MS + PRESUMED_MS), (3000, 60, 5000)],
    ids=["quiet", "quiet and then silent", "stalled"],
)
@pytest.mark.parametrize("quiet", [1, 2])
def test_only_a_quiet_group_does_not_hold_back_the_newest_point(tmp_path, quiet, quiet_ms, busy_s, newest_ms):
    history(tmp_path, quiet, "orders", 1, 2, quiet_ms, share=share(quiet))
    history(tmp_path, 3 - quiet, "orders", 1, busy_s, share=share(3 - quiet))
    steps, warnings = plan(tmp_path)
    assert [step.unix_ms for step in steps] == [newest_ms] * 2
    assert ("presumed" in str(warnings)) == (quiet_ms == QUIET_MS)
    assert chosen(tmp_path, unix_ms=newest_ms, group=quiet) == [quiet]
    assert Planner(Reader(Cold(tmp_path)).whole_catalog(), Target()).periods() == [(1001, newest_ms)]
    with pytest.raises(BadBackup, match=f"works is --until {time_text(newest_ms)}"):
        plan(tmp_path, unix_ms=newest_ms + 1)


def test_an_earlier_use_of_an_index_does_not_stand_in_for_a_cold_one(tmp_path):
    history(tmp_path, 1, "orders", 1, 9)
    node = Node(tmp_path, names_history=True)
    node.archive.append(Segment(Stamp(20_000, 3), Stamp(30_000, 7), 30_000, 0), [], 0)
    mark(node.save(3), ".cold")
    with pytest.raises(BadBackup, match="cannot be read now"):
        plan(tmp_path, entry=6)


def test_the_settings_of_a_pod_choose_its_group(tmp_path):
    for group in (1, 2):
        history(tmp_path, group, f"pods-{group}", 1, 9, share=share(group))
        history(tmp_path, 10 + group, f"pods-{group}", 20, 21)  # It has started empty since.
    for group in (1, 2):
        pod = {"cluster_id": f"pods-{group}", "is_sharded": True}
        assert chosen(tmp_path, **pod, unix_ms=5000) == [group]
        assert chosen(tmp_path, **pod, history=history_of(1)) == [group]
    assert chosen(tmp_path, unix_ms=5000) == [1, 2]


def test_settings_that_all_groups_share_choose_all(tmp_path):
    for group, cluster_id in ((1, "orders"), (2, "orders-2")):
        history(tmp_path / f"group-{group}", group, cluster_id, 1, 9, share=share(group))
    assert chosen(tmp_path, cluster_id="orders", is_sharded=True) == [1, 2]


@pytest.mark.parametrize("other", ["orders", "staging"])
def test_a_history_that_has_lost_its_backups_still_counts(tmp_path, other):
    history(tmp_path, 2, other, 1, 9)
    backup = history(tmp_path, 1, "orders", 20, 29)
    Node(tmp_path, names_history=True).left(1)
    backup.delete()
    with pytest.raises(BadBackup, match=r"no backup can be used|several histories"):
        plan(tmp_path, cluster_id="orders")
    min(tmp_path.glob("*.json")).unlink()
    assert history_of(1) in plan(tmp_path).warnings[0]


def test_settings_of_one_group_may_have_an_id_that_those_of_the_others_begin_with(tmp_path):
    for group, cluster_id in ((1, "orders"), (2, "orders-2")):
        history(tmp_path, group, cluster_id, 1, 9, share=share(group))
    assert chosen(tmp_path, cluster_id="orders", is_sharded=True) == [1]


def test_the_history_of_a_restored_group_does_not_choose_the_old_cluster(tmp_path):
    for group in (1, 2):
        history(tmp_path, group, "orders", 1, 9, share=share(group))
        history(tmp_path, 10 + group, "orders", 20, 21, share=share(group))
        history(tmp_path, 10 + group, "orders", 21, 29, share=Share("sharded", group, (), {1: 11, 2: 12}))
    assert chosen(tmp_path, group=2, history=history_of(11)) == [12]
    with pytest.raises(BadBackup, match="not covered"):
        plan(tmp_path, group=2, history=history_of(11), unix_ms=5000)


def test_a_time_that_only_a_clone_has_saved_needs_a_choice(tmp_path):
    history(tmp_path, 1, "orders", 1, 6), history(tmp_path, 2, "orders", 4, 9, trunk=history_of(1))
    for target in ({}, {"unix_ms": 5000}, {"unix_ms": 8000}, {"entry": 9}):
        with pytest.raises(BadBackup, match="cloned or rolled back"):
            plan(tmp_path, **target)
        assert chosen(tmp_path, history=history_of(2), **target) == [2]
    assert chosen(tmp_path, unix_ms=3000) == [1]


def test_a_history_is_named_by_the_clone_that_has_continued_it(tmp_path):
    trunk = history_of(1)
    history(tmp_path, 1, "orders", 1, 6, peer="live:1")
    history(tmp_path, 2, "orders", 7, 9, peer="live:1", trunk=trunk)
    (tmp_path / Mark(1, trunk, trunk, 1, Stamp(5000, 5), trunk).name).write_text("clone:1\n")
    with pytest.raises(BadBackup, match=r"01 \([^)]*by clone:1\).*02 \([^)]*by live:1\)"):
        plan(tmp_path)


def test_a_copy_does_not_stand_in_for_its_quiet_original_and_is_never_advised(tmp_path):
    history(tmp_path, 1, "orders", 1, 2, QUIET_MS, peer="live:1")
    history(tmp_path, 2, "orders", 30, 200, peer="copy:1")
    with pytest.raises(BadBackup, match="several histories"):
        plan(tmp_path, unix_ms=40_000)
    assert "side by side" in plan(tmp_path, unix_ms=150_000).warnings[0]
    with pytest.raises(BadBackup, match="may be of a copy") as refused:
        plan(tmp_path, unix_ms=900_000)
    assert "nearest" not in str(refused.value)


def test_all_groups_are_listed_until_one_is_rolled_back(tmp_path):
    first = Node(tmp_path, 1, "g1", names_history=True)
    first.log(1, 30), first.save(1, share=share(1))
    first.save(21, share=Share("sharded", 1, (), {1: 1, 2: 2}, {2: history_of(3)}))
    history(tmp_path, 2, "g2", 1, 10, share=share(2))
    history(tmp_path, 3, "g2", 20, 30, share=share(2), trunk=history_of(2))
    catalog = Reader(Cold(tmp_path)).whole_catalog()
    assert Planner(catalog, Target(history=history_of(1))).periods() == [(1001, 10_000), (21_001, 30_000)]
    assert "group 2 were cloned or rolled back" in plan(tmp_path).warnings[0]


def test_a_cloned_group_that_has_entered_the_map_of_its_original_is_not_joined_with_it(tmp_path):
    history(tmp_path, 1, "g1", 5, 30, share=Share("sharded", 1, (), {1: 1, 2: 2}, {2: history_of(3)}))
    history(tmp_path, 2, "g2", 1, 30, share=share(2), peer="live:1")
    misled = Share("sharded", 2, (), {1: 1, 2: 2}, {1: history_of(4)})
    Node(tmp_path, 2, "g2", names_history=True).save(6, share=misled, peer="live:1")
    history(tmp_path, 3, "g2", 4, 30, share=share(2), peer="clone:1", trunk=history_of(2))
    with pytest.raises(BadBackup, match="group 2 ran twice"):
        plan(tmp_path, history=history_of(1))
    assert chosen(tmp_path, history=history_of(2), group=2) == [2]
