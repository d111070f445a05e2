"""A member keeps its role when it loses its disk. Only `member promote` and `member demote` change it."""

import re

import pytest
import redis

from tests.integration.belonging.counting import counting, counting_everywhere
from tests.integration.belonging.grown import Grown
from tests.integration.commands import address, done, respraft
from tests.integration.eventually import eventually
from tests.integration.forked import INIT_WAIT


def roles(cluster, asked=1):
    """Return by id whether each member is a voter, or None during a change."""
    status = cluster.status(asked)
    votes = {each["id"]: each["voter"] for each in status["members"]}
    return votes if status["membership"] == "settled" else None


def failure(*words):
    ended = respraft(*words)
    assert ended.returncode in (1, 2), ended
    return ended.stdout + ended.stderr


def with_learner(directory, **options):
    """Nodes 1 and 2 are voters, and node 3 is a learner."""
    cluster = Grown(directory, **options)
    cluster.configure(3, cluster={"learner": True, "join": [address(cluster, 1)]})
    return cluster


def test_the_role_of_the_replaced_member_wins_over_the_setting(tmp_path):
    with with_learner(tmp_path) as cluster:
        first = address(cluster.grow(), 1)
        eventually(lambda: roles(cluster) == {1: True, 2: True, 3: False})
        done("member", "promote", first, 3)
        cluster.lose_disk(3)
        cluster.start(3)
        eventually(lambda: roles(cluster) == {1: True, 2: True, 4: True})
        assert done("member", "demote", first, 2) == "Node 2 is a learner.\n"
        cluster.lose_disk(2)
        cluster.start(2)
        assert roles(cluster) == {1: True, 4: True, 5: False}
        cluster.lose_disk(2)
        done("repair", "--rejoin", *cluster.config(2))
        cluster.start(2)
        assert roles(cluster) == {1: True, 4: True, 6: False}


@pytest.mark.parametrize("repairs", [False, True])
def test_a_demoted_node_that_was_removed_comes_back_as_a_learner(tmp_path, repairs):
    with Grown(tmp_path) as cluster:
        cluster.configure(3, cluster={"rejoin_after_removal": not repairs, "join": [address(cluster, 1)]})
        cluster.grow()
        eventually(lambda: roles(cluster) == {1: True, 2: True, 3: True})
        done("member", "demote", address(cluster, 3), 3)
        done("member", "remove", address(cluster, 3), 3)
        cluster.stop(3)
        if repairs:
            done("repair", "--rejoin", "--even-if-whole", "--yes", *cluster.config(3))
        cluster.launch(3)
        eventually(lambda: roles(cluster) == {1: True, 2: True, 4: False})


def test_a_learner_founds_no_cluster_and_is_added_as_one(make_cluster):
    cluster = make_cluster(nodes=1).start()
    cluster.newcomer(2, cluster={"learner": True, "init": True})
    assert done("member", "add", address(cluster, 1), address(cluster, 2)).endswith("a learner.\n")


def test_a_listed_learner_founds_no_cluster_and_replaces_its_member(make_cluster):
    cluster = make_cluster().start()
    done("member", "demote", address(cluster, 2), 1)
    cluster.configure(1, cluster={"learner": True})
    cluster.stop(1)
    cluster.start(1)
    cluster.kill(1)
    cluster.wipe(1)
    path = cluster.nodes[1].directory / "respraft.toml"
    assert "remove cluster.learner" in failure("server", "--config", path)
    cluster.configure(1, cluster={"learner": True, "join": [address(cluster, 2)]})
    cluster.start(1)
    assert roles(cluster) == {2: True, 3: True, 4: False}


def test_a_recovered_learner_leads_in_spite_of_its_setting(tmp_path):
    with with_learner(tmp_path) as cluster:
        assert cluster.grow().ask(3, "GET", "lock") == b"first"
        cluster.kill(1, 2, 3)
        done("recover", "--yes", *cluster.config(3))
        assert cluster.start(3).ask(3, "APPEND", "lock", "!") == 6
        assert roles(cluster, 3) == {3: True}
        assert not (cluster.nodes[3].data / "learner.json").exists()


def test_a_learner_with_a_full_disk_or_that_is_down_is_not_promoted(tmp_path):
    with with_learner(tmp_path) as cluster:
        cluster.grow().stop(3)
        assert "node 3 gives no report" in failure("member", "promote", address(cluster, 1), 3)
        cluster.configure(3, storage={"free_bytes_min": 1 << 40, "free_bytes_warn": 1 << 40})
        cluster.start(3)
        for asked in (3, 1):
            assert "the disk of node 3 is nearly full" in failure(
                "member", "promote", address(cluster, asked), 3
            )
        cluster.kill(1, 2)
        cluster.launch(1)
        cluster.wait_listening(1)
        with cluster.client(1) as client, client.client() as waiting:
            waiting.connection.send_command("RAFT.NODE", "PROMOTE", 3)  # It knows no leader yet.
            cluster.launch(2)
            with pytest.raises(redis.ResponseError, match=r"nearly full|No raft leader"):
                waiting.connection.read_response()


def test_clients_notice_nothing_of_demotions_and_promotions(make_cluster):
    cluster = make_cluster().start()
    leader = cluster.leader()
    with (
        counting_everywhere(cluster, leader),
        counting(cluster.client(leader), "directly"),
        cluster.client(leader) as operator,
    ):
        demoted = []
        for _ in range(2):
            demoted.append(cluster.status(leader)["leader_id"])
            assert operator.execute_command("RAFT.NODE", "DEMOTE", demoted[-1]) == b"OK"
        assert cluster.status(leader)["leader_id"] not in demoted
        for each in demoted:
            assert operator.execute_command("RAFT.NODE", "PROMOTE", each) == b"OK"


def with_emptied_founders(cluster):
    cluster.start().newcomer(3)
    done("member", "add", address(cluster, 1), address(cluster, 3))
    for founder in (1, 2):
        done("member", "demote", address(cluster, 3), founder)
    cluster.kill(1, 2)
    cluster.wipe(1), cluster.wipe(2)
    return cluster


def test_listed_nodes_form_their_cluster_only_when_former_peers_would_have_dialled(make_cluster):
    cluster = with_emptied_founders(make_cluster(nodes=2))
    cluster.pause(3)
    cluster.nodes[1].environment = {INIT_WAIT: "", "RESPRAFT_PEER_RECONNECT_MS_MAX": "60000"}
    cluster.launch(2), cluster.launch(1)
    cluster.wait_listening(1, 2)
    eventually(lambda: 'respraft_peer_connected{peer="2"} 1' in cluster.http(1, "/metrics")[1])
    cluster.resume(3)
    eventually(lambda: "is not the one that the cluster knows" in cluster.log_text(1))
    assert not cluster.status(1)["last_index"]


def test_listed_nodes_that_nobody_dials_form_their_cluster(make_cluster):
    cluster = make_cluster(nodes=2)
    for node in cluster.nodes.values():
        node.environment = {INIT_WAIT: ""}
    with cluster.start().client(2) as client:
        assert client.incr("n") == 1


def test_demoted_founders_that_have_lost_their_disks_form_no_second_cluster(make_cluster):
    cluster = with_emptied_founders(make_cluster(nodes=2))
    cluster.launch(1)
    eventually(lambda: "is not the one that the cluster knows" in cluster.log_text(1))
    cluster.launch(2)
    eventually(
        lambda: re.search(
            "forming the cluster|a running cluster has",
            cluster.log_text(1).rpartition("serves clients on")[2],
        )
    )
    for founder in (1, 2):
        assert not cluster.status(founder)["last_index"]
        cluster.stop(founder)
        done(
            "repair",
            "--rejoin",
            "--contact",
            address(cluster, 3),
            "--config",
            cluster.nodes[founder].directory / "respraft.toml",
        )
        cluster.start(founder)
    assert roles(cluster, 3) == {3: True, 4: False, 5: False}
