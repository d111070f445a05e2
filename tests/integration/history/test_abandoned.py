"""What gives up acknowledged writes raises the revisions, and ends all positions of RAFT.WATCH."""

import time

import pytest

from respraft.keyspace.revision_clock import LEAD_US_MAX
from tests.integration.belonging.test_running_cluster import config
from tests.integration.commands import address, done
from tests.integration.eventually import eventually
from tests.integration.history.feed import ask, is_compacted, written
from tests.integration.releases import COMMITS, code_of


def assert_ended(cluster, node_id, positions):
    assert all(is_compacted(cluster, node_id, each) for each in positions)
    token = written(cluster, node_id, "lock")
    assert token > max(positions) and not is_compacted(cluster, node_id, token)
    assert all(is_compacted(cluster, node_id, each) for each in positions)


@pytest.mark.parametrize(
    "release", [None, *[pytest.param(each, marks=pytest.mark.release) for each in ("0.4.0", "0.5.0")]]
)
def test_recover_ends_the_positions_that_the_survivor_has_and_lacks(make_cluster, tmp_path, release):
    cluster = make_cluster()
    present = cluster.nodes[1].code
    for node in cluster.nodes.values() if release else ():
        node.code = code_of(COMMITS[release], tmp_path)
    ask(cluster.start(), 1, "RAFT.WATCH *")
    positions = [written(cluster, 1, "lock")]
    cluster.stop(1)
    positions += [written(cluster, 2, "lock") for _ in range(20)]
    positions.append(positions[-1] + LEAD_US_MAX)  # The lost nodes may have been so far ahead.
    cluster.kill(2, 3)
    done("recover", "--yes", *config(cluster, 1))
    cluster.nodes[1].code = present
    assert_ended(cluster.start(1), 1, positions)
    if release is None:
        cluster.kill(1)
        assert_ended(cluster.start(1), 1, positions)
        cluster.newcomer(4)
        assert ask(cluster, 4, f"RAFT.CLUSTER JOIN {address(cluster, 1)}") == b"OK"
        assert_ended(cluster, 4, positions)


def test_skip_ends_the_positions_of_its_entry_and_of_later_ones(make_cluster):
    cluster = make_cluster(nodes=1).start()
    positions = [ask(cluster, 1, "RAFT.WATCH *")[2]]
    cluster.stop(1)
    positions.append(written(cluster.start(), 1, "skipped"))
    status = cluster.status(1)
    eventually(
        lambda: time.time() * 1e6 > positions[-1] + 10_000
    )  # Or the skip would shift the next revision.
    token = written(cluster, 1, "lock")
    ask(cluster, 1, f"RAFT.IF lock {token} SET later x")
    positions.append(token + LEAD_US_MAX)
    cluster.kill(1)
    done("skip", "--yes", "--index", status["last_index"], "--term", status["term"], *config(cluster, 1))
    assert ask(cluster.start(), 1, "MGET skipped later") == [None, b"x"]
    assert_ended(cluster, 1, positions)


@pytest.mark.release
def test_a_backup_from_before_an_upgrade_ends_the_positions_from_after_it(make_cluster, tmp_path):
    cluster = make_cluster(nodes=1)
    node = cluster.nodes[1]
    present, node.code = node.code, code_of(COMMITS["0.4.0"], tmp_path)
    ask(cluster.start(), 1, "RAFT.WATCH *")
    done("backup", address(cluster, 1), tmp_path / "backup")
    cluster.stop(1)
    node.code = present
    position = written(cluster.start().wait_for_features(), 1, "lock")
    cluster.kill(1)
    cluster.wipe(1)
    done("restore", tmp_path / "backup", *config(cluster, 1))
    assert_ended(cluster.start(), 1, [position])
