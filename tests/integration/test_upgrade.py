"""Nodes are upgraded one at a time from the release before, and back, while clients go on."""

import random
from pathlib import Path

from respraft.compat import FEATURE_LEVEL
from respraft.version import VERSION
from tests.fixtures.make import FIXTURES
from tests.integration.clients import THINK_S, Incrementer, assert_counted_once, progress
from tests.integration.cluster import REPOSITORY, Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.releases import COMMITS, COMPARING, assert_same_rows, previous_code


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


def run_long(cluster: Cluster, node_id: int) -> object:
    """Return the reply to a script that is too much work for the event loop."""
    script = "local n = redis.call('INCR', 'long') for i = 1, 1e7 do end return n"
    with cluster.client(node_id) as client:
        return client.eval(script, 0)


def test_each_release_has_a_commit() -> None:
    assert {path.name for path in FIXTURES.iterdir() if path.name[0].isdigit()} == {*COMMITS, VERSION}


def test_clients_notice_neither_an_upgrade_nor_the_way_back(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    old = previous_code(tmp_path)
    cluster = make_cluster(settings=COMPARING)
    for node in cluster.nodes.values():
        node.code = old
    cluster.start()
    clients = [Incrementer(cluster, "counter", home, THINK_S) for home in (1, 2)]
    # The way back is open until the last node has the new release, because the feature level rises then.
    kept = cluster.leader()
    replace_code(cluster, REPOSITORY, clients, kept=kept)
    assert run_long(cluster, cluster.others(kept)[0]) == 1
    with cluster.client(kept) as client:
        client.set("large", random.Random(0).randbytes(100_000))
    replace_code(cluster, old, clients, kept=kept)
    replace_code(cluster, REPOSITORY, clients)
    eventually(lambda: cluster.status(1)["feature_level"] == FEATURE_LEVEL)
    assert run_long(cluster, 1) == 2
    for client in clients:
        client.stop()
    with cluster.client(1) as client:
        assert_counted_once(clients, int(client.get("counter") or 0))
    assert_same_rows(cluster)
