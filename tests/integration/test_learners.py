"""A learner never holds up the voters, and each node can tell how old its data is."""

import json
import os
import re
import time
from functools import partial

import pytest
import redis

from tests.chaos.proxy import Proxy, Rule
from tests.integration.clocks import clock_ahead
from tests.integration.cluster import PATIENT
from tests.integration.commands import address, respraft
from tests.integration.eventually import eventually

FULL = {"free_bytes_min": 1 << 40, "free_bytes_warn": 1 << 40}


def with_learner(cluster):
    """Start the voters, and add a learner with the next id."""
    learner = len(cluster.nodes) + 1
    cluster.newcomer(learner)
    with cluster.start(*range(1, learner)).client(1) as client:
        client.execute_command("RAFT.NODE", "ADD", learner, address(cluster, learner), "LEARNER")
    cluster.wait_ready(learner)
    return cluster


def status(cluster, node_id):
    return json.loads(respraft("status", address(cluster, node_id), "--json").stdout)


def findings(document):
    return {each["name"]: each["text"] for each in document["details"] if each["severity"] == "problem"}


def page(cluster, node_id):
    return json.loads(cluster.http(node_id, "/status.json")[1])


def lag(cluster, node_id):
    [value] = re.findall(
        r"^respraft_learner_lag_seconds{.*} (.*)", cluster.http(node_id, "/metrics")[1], re.M
    )
    return float(value)


def is_refused(client):
    try:
        return not client.set("new", "x")
    except redis.exceptions.OutOfMemoryError:
        return True


def test_the_full_disk_of_a_learner_is_a_finding_and_refuses_no_write(make_cluster):
    cluster = with_learner(make_cluster(nodes=1, settings=PATIENT))
    cluster.stop(2)
    cluster.configure(2, storage=FULL)
    cluster.start(2)
    eventually(lambda: "learner_disk_full" in findings(page(cluster, 1)))
    with cluster.client(1) as client:
        assert not is_refused(client)
    document = status(cluster, 1)
    assert document["works"] and list(findings(document)) == ["learner_disk_full"]
    note = cluster.nodes[1].data / "lag.json"
    eventually(note.exists)
    with cluster.client(1) as client:
        client.execute_command("RAFT.NODE", "REMOVE", 2)
    eventually(lambda: not note.exists())
    assert "respraft_learner_lag_seconds{" not in cluster.http(1, "/metrics")[1]


def test_commands_for_all_nodes_do_not_wait_for_a_frozen_learner(make_cluster):
    cluster = with_learner(make_cluster(nodes=1))
    cluster.pause(2)
    eventually(lambda: lag(cluster, 1) > 3)
    with cluster.client(1) as client:
        begin_s = time.monotonic()
        for _ in range(3):
            client.client_list()
            client.execute_command("ACL", "SETUSER", "ann", "on")
        assert time.monotonic() - begin_s < 3  # Each one would take a second.
    cluster.resume(2)
    eventually(lambda: lag(cluster, 1) < 1 and lag(cluster, 2) < 1)


@pytest.mark.parametrize("ahead_s", [3600, -3600])
def test_the_lag_outlasts_the_loss_of_either_site_and_restarts_with_a_wrong_clock(make_cluster, ahead_s):
    cluster = with_learner(make_cluster(nodes=1))
    cluster.stop(2)
    cluster.nodes[2].environment = {**clock_ahead(1), "FAKETIME": f"{ahead_s:+}s"}
    cluster.start(2)
    eventually(lambda: "clock_skew" in findings(page(cluster, 1)))

    def is_lost(lost, asked):
        begin_s = time.monotonic()
        eventually(lambda: lag(cluster, asked) < 1)
        cluster.kill(lost)
        lost_s = time.monotonic()
        cluster.stop(asked)
        cluster.launch(asked)
        cluster.wait_listening(asked)
        least_s = time.monotonic() - lost_s
        shown = lag(cluster, asked), status(cluster, asked)["members"][1]["lag_seconds"]
        assert all(least_s - 0.1 <= each <= time.monotonic() - begin_s + 1.1 for each in shown)
        return begin_s

    is_lost(2, 1)
    cluster.start(2)
    begin_s = is_lost(1, 2)
    assert re.search(r"data of node 2 is at most \d+ s old", findings(status(cluster, 2))["no_quorum"])
    cluster.stop(2)
    config = cluster.nodes[2].directory / "respraft.toml"
    said = respraft("recover", "--config", config, "--yes", **cluster.nodes[2].environment).stdout
    assert int(re.findall(r"data is at most (\d+) s old", said)[0]) <= time.monotonic() - begin_s + 2.1


@pytest.mark.requires_tool("faketime")
def test_a_clock_that_is_set_while_a_node_is_down_does_not_change_the_age_of_its_data(make_cluster):
    cluster = with_learner(make_cluster(nodes=1))
    begin_s = time.monotonic()
    eventually((cluster.nodes[2].data / "lag.json").exists)
    eventually(lambda: lag(cluster, 2) < 1)
    cluster.kill(1)
    lost_s = time.monotonic()
    eventually(lambda: lag(cluster, 2) > 3)
    cluster.stop(2)
    set_back = cluster.nodes[2].environment = {**clock_ahead(1), "FAKETIME": "-3s"}
    cluster.launch(2)
    cluster.wait_listening(2)
    least_s = time.monotonic() - lost_s - 0.1
    assert least_s <= lag(cluster, 2) <= time.monotonic() - begin_s + 1.1
    cluster.stop(2)
    config = cluster.nodes[2].directory / "respraft.toml"
    said = respraft("recover", "--config", config, "--yes", **set_back).stdout
    assert int(re.findall(r"data is at most (\d+) s old", said)[0]) >= least_s - 0.5


def test_delay_on_a_link_is_lag_and_no_wrong_clock(make_cluster):
    proxy = Proxy(1)
    try:
        cluster = with_learner(make_cluster(nodes=1, between=lambda node: proxy.open(node.peer_port)))
        eventually(lambda: lag(cluster, 1) < 1 and lag(cluster, 2) < 1)
        proxy.set([(1, 2), (2, 1)], Rule(delay_s=2))
        end_s = time.monotonic() + 9  # Until only late reports are left.
        with cluster.client(1) as client:
            while time.monotonic() < end_s:
                client.incr("n")
                assert not any("clock_skew" in findings(page(cluster, each)) for each in (1, 2))
                time.sleep(0.1)
        assert 2 <= lag(cluster, 1) < 7 and 2 <= lag(cluster, 2) < 7
    finally:
        proxy.close()


def test_a_voter_does_not_get_the_old_snapshot_that_a_learner_still_copies(make_cluster):
    slow = {**PATIENT, "peer": {"snapshot_bytes_per_second": 1 << 18}}
    cluster = with_learner(make_cluster(settings=slow))
    leader = cluster.leader()
    [voter, _] = cluster.others(leader, 4)
    cluster.kill(voter, 4)
    with cluster.client(leader) as client:
        client.mset({str(number): os.urandom(20_000) for number in range(200)})
        written = cluster.status(leader)["last_index"]
        compact = partial(client.execute_command, "RAFT.SNAPSHOT", "NOW")
        eventually(lambda: compact() and cluster.status(leader)["first_index"] > written)
        for count, node_id in enumerate((4, voter), 1):
            cluster.launch(node_id)
            eventually(lambda to=node_id: f"sending node {to} a snapshot" in cluster.log_text(leader))
            assert len([*cluster.nodes[leader].data.glob("checkpoint/?")]) == count
