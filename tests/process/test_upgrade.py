"""Nodes are upgraded one at a time from each earlier release, and back, while clients go on."""

import io
import subprocess
import zipfile
from pathlib import Path
from typing import Final

import pytest
import redis

from respraft.build import VERSION
from respraft.replica.features import FEATURE_LEVEL
from tests.fixtures.make import FIXTURES
from tests.process.clients import Incrementer, assert_counted_once, progress
from tests.process.cluster import PATIENT, REPOSITORY, Cluster, ClusterFactory
from tests.process.eventually import eventually

RELEASES: Final = sorted({path.name for path in FIXTURES.iterdir() if path.name[0].isdigit()} - {VERSION})


def git(*words: str) -> bytes:
    """Return what git prints, or skip the test."""
    try:
        return subprocess.run(["git", *words], cwd=REPOSITORY, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"the code of earlier releases is in the history of git, which cannot be read: {error}")


def code_of(release: str, directory: Path) -> Path:
    """Unpack the code that has written the fixtures of a release."""
    if git("rev-parse", "--is-shallow-repository").strip() != b"false":
        pytest.skip("this clone has no history, and so no code of earlier releases")
    commit = git("log", "-1", "--format=%H", "--", str(FIXTURES / release)).decode().strip()
    with zipfile.ZipFile(io.BytesIO(git("archive", "--format=zip", commit, "respraft"))) as archive:
        archive.extractall(directory)
    return directory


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


def run_much(cluster: Cluster, key: str) -> None:
    """Run a transaction that only release 0.1.0 allows, on each node."""
    for node_id in cluster.nodes:
        with cluster.client(node_id) as client, client.pipeline() as transaction:
            transaction.set(f"{key}:{node_id}", "done")
            for _ in range(20_000):
                transaction.execute_command("GEODIST", "none", "a", "b")
            transaction.execute()


@pytest.mark.parametrize("release", RELEASES)
def test_clients_notice_neither_an_upgrade_nor_the_way_back(
    release: str, make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    old = code_of(release, tmp_path / "code")
    cluster = make_cluster(settings=PATIENT)
    for node in cluster.nodes.values():
        node.code = old
    cluster.start()
    clients = [Incrementer(cluster, "counter", home) for home in (1, 2)]
    # The way back is open until the last node has the new release, because the feature level rises then.
    kept = cluster.leader()
    replace_code(cluster, REPOSITORY, clients, kept=kept)
    if release == "0.1.0":
        run_much(cluster, "mixed")
    replace_code(cluster, old, clients, kept=kept)
    replace_code(cluster, REPOSITORY, clients)
    eventually(lambda: cluster.status(1)["feature_level"] == FEATURE_LEVEL)
    with pytest.raises(redis.ResponseError, match="too much work"):
        run_much(cluster, "upgraded")
    for client in clients:
        client.stop()
    with cluster.client(1) as client:
        assert_counted_once(clients, int(client.get("counter") or 0))

    # Old and new code have written the same rows, so the nodes agree when they compare them.
    cluster.stop(1)
    cluster.configure(1, storage={"compare_interval_s": 1})
    cluster.start(1)
    with cluster.client(1) as client:
        client.execute_command("RAFT.TRANSFER_LEADER", 1)
    eventually(
        lambda: 'respraft_state_comparisons_total{outcome="same"} 1.0' in cluster.http(1, "/metrics")[1]
    )
