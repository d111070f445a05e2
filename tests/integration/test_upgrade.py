"""Nodes are upgraded one at a time from each earlier release, and back, while clients go on.

From the first release, all nodes are upgraded at once.
"""

import random
import re
from pathlib import Path

import pytest
import redis

from respraft.compat import FEATURE_LEVEL
from respraft.version import VERSION
from tests.fixtures.make import FIXTURES
from tests.fixtures.record import FAR_MS, drawn, send, strings, text
from tests.integration.clients import THINK_S, Incrementer, assert_counted_once, progress
from tests.integration.cluster import PATIENT, REPOSITORY, Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.releases import (
    COMMITS,
    FIRST,
    code_of,
    contents,
    open_cluster,
    plain_client,
    upgrade_from,
)


def replace_code(cluster: Cluster, code: Path, clients: list[Incrementer], *, kept: int = 0) -> None:
    """Restart each node with other code, the leader last. Clients of a node first go to another one.

    The node `kept` keeps its code.
    """
    leader = cluster.leader()
    for node_id in [*cluster.others(leader), leader]:
        if node_id == kept:
            continue
        for client, home in zip(clients, cluster.others(node_id), strict=True):
            client.move(home)
        progress(clients, 10)
        assert cluster.stop(node_id) == 0
        cluster.nodes[node_id].code = code
        cluster.start(node_id)
        clients[0].move(node_id)
        progress(clients, 10)


def run_much(cluster: Cluster, key: str, *node_ids: int) -> None:
    """Run a transaction that feature level 2 refuses, on each of these nodes."""
    for node_id in node_ids:
        with cluster.client(node_id) as client, client.pipeline() as transaction:
            transaction.set(f"{key}:{node_id}", "done")
            for _ in range(20_000):
                transaction.execute_command("GEODIST", "none", "a", "b")
            transaction.execute()


def run_long(cluster: Cluster, node_id: int) -> object:
    """Return the reply to a script that is too much work for the event loop, or its error."""
    script = "local n = redis.call('INCR', 'long') for i = 1, 1e7 do end return n"
    with cluster.client(node_id) as client:
        try:
            return client.eval(script, 0)
        except redis.ResponseError as error:
            return error


def assert_long_commands_are_refused(cluster: Cluster, node_id: int) -> None:
    assert "too much work" in str(run_long(cluster, node_id))
    with cluster.client(node_id) as client:
        for line in ("CONFIG SET long-command-timeout 1", "ACL SETUSER u -@long"):
            with pytest.raises(redis.ResponseError, match="needs feature level 3"):
                client.execute_command(*line.split())
        with pytest.raises(redis.ResponseError, match="NOTBUSY"):
            client.script_kill()


def test_each_release_has_a_commit() -> None:
    assert {path.name for path in FIXTURES.iterdir() if path.name[0].isdigit()} == {*COMMITS, VERSION}


@pytest.mark.parametrize("release", [*map(upgrade_from, COMMITS)])
def test_clients_notice_neither_an_upgrade_nor_the_way_back(
    release: str, make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    old = code_of(COMMITS[release], tmp_path)
    cluster = make_cluster(settings=PATIENT)
    for node in cluster.nodes.values():
        node.code = old
    cluster.start()
    clients = [Incrementer(cluster, "counter", home, THINK_S) for home in (1, 2)]
    # The way back is open until the last node has the new release, because the feature level rises then.
    kept = cluster.leader()
    replace_code(cluster, REPOSITORY, clients, kept=kept)
    if release == "0.1.0":
        run_much(cluster, "mixed", *cluster.nodes)
    if release in ("0.1.0", "0.2.0"):
        assert_long_commands_are_refused(cluster, cluster.others(kept)[0])
    else:
        assert run_long(cluster, cluster.others(kept)[0]) == 1
        with cluster.client(kept) as client:
            client.delete("long")
    with cluster.client(kept) as client:
        client.set("large", random.Random(0).randbytes(100_000))
    replace_code(cluster, old, clients, kept=kept)
    blobs = [path for node in cluster.nodes.values() for path in node.data.glob("state/*/*.blob")]
    assert not blobs or release not in ("0.1.0", "0.2.0")
    replace_code(cluster, REPOSITORY, clients)
    eventually(lambda: cluster.status(1)["feature_level"] == FEATURE_LEVEL)
    run_much(cluster, "upgraded", kept)
    assert run_long(cluster, 1) == 1
    for client in clients:
        client.stop()
    with cluster.client(1) as client:
        assert_counted_once(clients, int(client.get("counter") or 0))
    assert_same_rows(cluster)


def assert_same_rows(cluster: Cluster) -> None:
    """Let the nodes compare their rows."""
    cluster.stop(1)
    with (cluster.nodes[1].directory / "respraft.toml").open("a") as file:
        file.write("[storage]\ncompare_interval_s = 1\n")
    cluster.start(1)
    with cluster.client(1) as client:
        client.execute_command("RAFT.TRANSFER_LEADER", 1)
    same = re.compile(r'respraft_state_comparisons_total{outcome="same"} [1-9]')
    eventually(lambda: same.search(cluster.http(1, "/metrics")[1]))
    others = re.compile(r'respraft_state_comparisons_total{outcome="(?!same)\w+"} [1-9]')
    assert not any(others.search(cluster.http(node_id, "/metrics")[1]) for node_id in cluster.nodes)


def restart(cluster: Cluster, code: Path, *node_ids: int) -> None:
    """Stop those of these nodes that run, and start all of them with other code."""
    for node_id in node_ids:
        if cluster.nodes[node_id].alive:
            assert cluster.stop(node_id) == 0
        cluster.nodes[node_id].code = code
    cluster.start(*node_ids)


def flush(cluster: Cluster, node_id: int) -> None:
    with plain_client(cluster, node_id) as client:
        client.get("any")  # The node has applied all writes.
        client.execute_command("RAFT.SNAPSHOT", "NOW")


@pytest.mark.release
def test_nodes_of_the_first_release_get_the_same_rows_wherever_their_states_end(tmp_path: Path) -> None:
    with open_cluster(tmp_path, code_of(FIRST, tmp_path), nodes=3) as cluster:
        cluster.start()
        for node_id in (1, 2):  # Node 3 has all its data in the log.
            send(cluster, [*strings(f"before-{node_id}"), *drawn(node_id, 600)], checked=False)
            flush(cluster, node_id)
        cluster.kill(2)  # It gets the last entries of the first release from a new leader.
        send(cluster, drawn(3, 600), checked=False)
        expected = contents(cluster)
        cluster.kill(1, 3)
        restart(cluster, REPOSITORY, 1, 3)
        assert contents(cluster, 3) == expected
        send(cluster, [("APPEND", "before-1:5000", "!"), ("RPUSH", "list", *range(3000))])
        restart(cluster, REPOSITORY, 2)
        assert contents(cluster, 2) == contents(cluster, 1)
        assert_same_rows(cluster)


@pytest.mark.release
def test_values_of_the_first_release_return_when_a_rolling_upgrade_is_complete(tmp_path: Path) -> None:
    later = code_of(COMMITS["0.2.0"], tmp_path)
    with open_cluster(tmp_path, code_of(FIRST, tmp_path), nodes=3) as cluster:
        send(cluster.start(), strings("old"))
        expected = contents(cluster)
        for node_id in cluster.nodes:
            flush(cluster, node_id)
        restart(cluster, later, 1, 2, 3)
        eventually(lambda: cluster.status(1)["feature_level"] == 2)
        cluster.kill(2)  # Its state has no format mark yet.
        restart(cluster, REPOSITORY, 2)
        restart(cluster, REPOSITORY, 1)
        writes = [("APPEND", "old:5000", "new"), ("SET", "old:4097", text("new", 4500))]
        send(cluster, [*writes, ("PEXPIREAT", "old:4088", FAR_MS)])
        mixed = contents(cluster, 3)
        assert contents(cluster, 1) == contents(cluster, 2) == mixed != expected
        restart(cluster, later, 1)  # The way back.
        assert contents(cluster, 1) == mixed
        restart(cluster, REPOSITORY, 1)
        restart(cluster, REPOSITORY, 3)
        eventually(lambda: cluster.status(1)["feature_level"] == FEATURE_LEVEL)
        expected |= {key: mixed[key] for key in ("0 b'old:5000'", "0 b'old:4097'")}
        expected["0 b'old:4088'"][1] = FAR_MS
        for node_id in cluster.nodes:
            assert contents(cluster, node_id) == expected
        assert_same_rows(cluster)


@pytest.mark.release
def test_a_node_of_the_first_release_is_refused_with_the_instruction_to_stop_all_nodes(
    tmp_path: Path,
) -> None:
    with open_cluster(tmp_path, code_of(FIRST, tmp_path), nodes=3) as cluster:
        send(cluster.start(), [("SET", "key", "value")])
        assert cluster.stop(3) == 0
        cluster.nodes[3].code = REPOSITORY
        cluster.launch(3)
        told = r"runs the first release .* All nodes have to be stopped for this upgrade"
        for node_id, line in (
            (3, rf"this node refuses node 1 at \S+ node 1 {told}"),
            (3, rf"refused a node at \S+ node [12] {told}"),
            (1, rf"node 1 {told}"),
        ):
            eventually(lambda: re.search(line, cluster.log_text(node_id)), what=line)  # noqa: B023
        send(cluster, [("APPEND", "key", "!")])
        restart(cluster, REPOSITORY, 1, 2)
        cluster.wait_ready()
        assert contents(cluster, 3) == {"0 b'key'": ["string", -1, "b'value!'"]}


def test_only_new_nodes_are_told_the_hash_of_a_long_channel(tmp_path: Path) -> None:
    with Cluster(tmp_path, settings=PATIENT) as cluster:
        cluster.nodes[2].code = code_of(COMMITS["0.7.0"], tmp_path)
        cluster.start()
        with cluster.client(1) as new, cluster.client(2) as old, new.pubsub() as subscriber:
            subscriber.subscribe(b"n" * 20_000, b"short")
            eventually(lambda: b"short" in old.pubsub_channels())
            assert old.pubsub_channels() == [b"short"]
            with cluster.client(3) as other:
                eventually(lambda: other.publish(b"n" * 20_000, "hello") == 1)
