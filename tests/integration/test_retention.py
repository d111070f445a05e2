"""A member that was away gets the log, and a snapshot either ends or says why it cannot."""

import re

from tests.integration.cluster import LOOPBACK, merged
from tests.integration.eventually import eventually
from tests.integration.test_disk_accidents import said
from tests.integration.test_snapshots import SLOW_TRANSFER, assert_serves, fill, left_behind, transfers_begun


def status(cluster, node_id):
    return said("status", f"{LOOPBACK}:{cluster.nodes[node_id].client_port}")


def test_a_member_gets_the_log_from_a_new_leader_that_has_saved_and_restarted(make_cluster):
    cluster = make_cluster(settings={"raft": {"compact_bytes": 2 << 20}}).start().wait_for_features()
    leader, (away, heir) = cluster.leader(), cluster.followers()
    fill(cluster, away, "old", 2000, 20_000)
    cluster.kill(away)
    has = cluster.status(leader)["last_index"]
    missed = fill(cluster, heir, "missed", 800, 20_000)
    with cluster.client(heir) as client:
        assert client.save()
    cluster.stop(heir)
    cluster.start(heir)
    cluster.kill(leader)
    cluster.start(away)
    assert_serves(cluster, away, missed)
    assert transfers_begun(cluster, away) == 0
    cluster.start(leader)
    fill(cluster, heir, "later", 200, 20_000)
    eventually(lambda: cluster.status(heir)["first_index"] > has, what="the log released")


def test_a_snapshot_shows_its_progress_and_stops_when_its_log_cannot_be_kept(make_cluster):
    slow = {"raft": {"keep_bytes_max": 1 << 20}, "peer": {"snapshot_bytes_per_second": 1 << 16}}
    cluster = make_cluster(settings=merged(SLOW_TRANSFER, slow)).start()
    away = cluster.followers()[0]
    left_behind(cluster, away)
    leader = cluster.leader()
    cluster.launch(away)
    progress = rf"sends node {away} a snapshot: \d+ of \d+ MiB \(\d+%\), about .* left"
    eventually(lambda: re.search(progress, status(cluster, leader)), what="progress")
    fill(cluster, leader, "too much", 150, 20_000)
    eventually(lambda: "reached raft.keep_bytes_max" in status(cluster, leader), what="the cause")

    def count(outcome):
        found = re.search(
            rf'snapshots_total{{outcome="{outcome}"}} (\S+)', cluster.http(leader, "/metrics")[1]
        )
        return float(found[1]) if found else 0

    eventually(lambda: count("failed"), what="a counted failure")
    assert count("sent") == 0


def test_a_snapshot_outlasts_a_change_of_the_leader(make_cluster):
    cluster = make_cluster(settings=SLOW_TRANSFER).start().wait_for_features()
    away, heir = cluster.followers()
    values = left_behind(cluster, away)
    cluster.launch(away)
    eventually(lambda: re.search(r"snapshot: [1-9]", status(cluster, heir)), what="a part of the snapshot")
    with cluster.client(heir) as client:
        client.execute_command("RAFT.TRANSFER_LEADER", heir)
    values |= fill(cluster, heir, "meanwhile", 150, 20_000)
    cluster.wait_ready(away)
    assert_serves(cluster, away, values)
    assert transfers_begun(cluster, away) == 1
