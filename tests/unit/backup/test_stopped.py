"""When the backups in a directory have stopped. They have an interval of 100 s."""

import pytest

from respraft.backup.coverage import Coverage
from respraft.backup.points import Share, history_of
from respraft.backup.reader import Reader
from respraft.cli.main import main
from respraft.config.schema import BackupConfig
from tests.unit.backup.saving import Cold, Node, share


def stopped(directory, now_s, since_ms=None):
    coverage = Coverage(Reader(Cold(directory)), since_ms, "")
    return [int(history.name, 16) for history, _ in coverage.stopped(1000 * now_s)]


@pytest.mark.parametrize("since_ms", [None, 1, 900_000])
@pytest.mark.parametrize(("archive", "end_s"), [(False, 200), (True, 210)])
def test_backups_stop_after_two_intervals(tmp_path, archive, end_s, since_ms):
    Node(tmp_path, names_history=archive).run(100, 200, archive=archive)
    assert stopped(tmp_path, end_s + 204, since_ms) == []
    assert stopped(tmp_path, end_s + 206, since_ms) == [1]


def test_a_backup_without_an_interval_promises_no_other(tmp_path):
    Node(tmp_path).save(100)
    assert stopped(tmp_path, 1_000_000) == []


def test_the_node_with_the_longest_interval_counts(tmp_path):
    Node(tmp_path, node_id=2).save(50, config=BackupConfig(interval_s=1000))
    Node(tmp_path).run(100, archive=False)
    assert (stopped(tmp_path, 2000), stopped(tmp_path, 2100)) == ([], [1])


@pytest.mark.parametrize(("cluster_id", "found"), [("orders", []), ("other", [1])])
def test_only_a_later_history_of_the_same_cluster_continues_one(tmp_path, cluster_id, found):
    Node(tmp_path).run(100, archive=False)
    Node(tmp_path, origin=2, cluster_id=cluster_id).run(1000, archive=False)
    assert stopped(tmp_path, 1001) == found


@pytest.mark.parametrize(("later", "found"), [(share(1), [2]), (Share("sharded", 1, (), {1: 1}), [])])
def test_a_group_has_stopped_unless_it_was_removed(tmp_path, later, found):
    first, second = (Node(tmp_path / f"group-{group}", origin=group) for group in (1, 2))
    first.run(100, archive=False, share=share(1))
    second.run(100, archive=False, share=share(2))
    first.run(1000, archive=False, share=later)
    assert stopped(tmp_path, 1001) == found


def test_an_accepted_stop_does_not_cover_the_next_one(tmp_path, capsys):
    (node := Node(tmp_path)).run(100, archive=False)
    main(["verify", str(tmp_path), "--accept-stopped"])
    assert f"Accepted that history {history_of(1)} ends" in capsys.readouterr().out
    assert stopped(tmp_path, 1000) == []
    node.run(1000, archive=False)
    assert stopped(tmp_path, 2000) == [1]
