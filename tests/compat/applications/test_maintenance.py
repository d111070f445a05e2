"""A maintenance day: a rolling restart, a node that is cut off, a lost quorum and a slow snapshot."""

import random
import re
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from tests.chaos.proxy import Proxy, Rule
from tests.compat.applications.maintenance import Workload, start_haproxy
from tests.compat.applications.trial import PYTHON, Trial
from tests.integration.cluster import REPOSITORY, Cluster, Settings, merged
from tests.integration.ports import LOOPBACK

SHORT_LOG: Final[Settings] = {"raft": {"compact_entries": 500, "keep_entries": 200}}
"""A node that is away soon needs a snapshot."""

SLOW_SNAPSHOT: Final[Settings] = {"peer": {"snapshot_bytes_per_second": 1 << 20}}

ROLLING: Final = merged(SHORT_LOG, {"node": {"drain_ms": 3000}})
OUTAGES: Final = merged(
    SHORT_LOG, SLOW_SNAPSHOT, {"client": {"park_ms": 60_000, "request_timeout_ms": 60_000}}
)

OUTAGE_S: Final = 15.0

REFUSALS: Final = "BUSY|CLUSTERDOWN|LOADING|NOCLUSTER|TIMEOUT|UNBLOCKED"

pytestmark = pytest.mark.parametrize(
    "way", ["directly", pytest.param("haproxy", marks=pytest.mark.requires_tool("haproxy"))]
)


@pytest.fixture
def network() -> Iterator[Proxy]:
    with closing(Proxy(seed=0)) as proxy:
        yield proxy


@pytest.fixture
def trial(tmp_path: Path, network: Proxy, settings: Settings) -> Iterator[Trial]:
    """Three nodes with the test's settings, and the default timeouts."""
    nodes = Cluster(tmp_path / "nodes", settings=settings, between=lambda node: network.open(node.peer_port))
    with nodes, closing(Trial(nodes.start(), tmp_path)) as trial:
        yield trial


@pytest.fixture
def workload(trial: Trial, way: str, node_path: str) -> Workload:
    return Workload(trial, start_haproxy(trial) if way == "haproxy" else trial.url, node_path)


def can_stop(cluster: Cluster, node_id: int) -> bool:
    address = f"{LOOPBACK}:{cluster.nodes[node_id].client_port}"
    command = [*PYTHON, "respraft", "member", "can-stop", address, str(node_id)]
    return subprocess.run(command, cwd=REPOSITORY, capture_output=True).returncode == 0


def refusals(cluster: Cluster, node_id: int) -> list[str]:
    """Return the refusals that a node has sent since its start. Drivers hide some of them."""
    with cluster.client(node_id) as client:
        return [name for name in client.info("errorstats") if re.search(REFUSALS, name)]


def has_subscriber(cluster: Cluster, node_id: int) -> bool:
    """Tell whether the subscriber of the workload is connected to this node."""
    with cluster.client(node_id) as client:
        subscribers = [each for each in client.client_list() if each["sub"] != "0"]
    port = f":{cluster.nodes[node_id].client_port}"
    return any(each["name"] == "subscriber" and each["laddr"].endswith(port) for each in subscribers)


def snapshots_received(cluster: Cluster, node_id: int) -> int:
    with cluster.client(node_id) as client:
        return int(client.info("raft")["raft_snapshots_received"])


def compact_the_log(cluster: Cluster) -> None:
    """Write until no living node has the entries that a stopped node needs."""
    with cluster.client(cluster.leader()) as client:
        needed = cluster.status(cluster.leader())["last_index"]
        while any(cluster.status(each)["first_index"] <= needed for each in cluster.living()):
            for _ in range(200):
                client.incr("filler")


@pytest.mark.parametrize("settings", [ROLLING], ids=["drain"])
def test_a_rolling_restart_ends_no_worker_loses_no_job_and_gives_no_error(workload: Workload) -> None:
    trial = workload.trial
    cluster = trial.cluster
    with workload.producing():
        for node_id in (*cluster.followers(), cluster.leader()):
            workload.wait_for_progress()
            workload.wait_until(lambda: can_stop(cluster, node_id), "the node can stop")  # noqa: B023
            assert not refusals(cluster, node_id)
            assert cluster.stop(node_id) == 0
            if node_id == trial.node:
                compact_the_log(cluster)
            cluster.start(node_id)
        workload.wait_for_progress()
    assert snapshots_received(cluster, trial.node)
    assert not any(refusals(cluster, node_id) for node_id in cluster.nodes)
    assert not re.search(rf"\b({REFUSALS})\b|ResponseError|ReplyError|BusyLoadingError", trial.output())


@pytest.mark.parametrize("settings", [OUTAGES], ids=["park"])
def test_waiting_workers_outlast_a_partition_a_lost_quorum_and_a_slow_snapshot(
    workload: Workload, network: Proxy, way: str
) -> None:
    cluster = workload.trial.cluster

    with workload.producing():
        workload.wait_for_progress()
    [alone] = [each for each in cluster.nodes if has_subscriber(cluster, each)]
    others = cluster.others(alone)
    network.set([pair for each in others for pair in ((alone, each), (each, alone))], Rule(held=True))
    workload.endure(OUTAGE_S)
    assert not has_subscriber(cluster, alone)
    if way == "haproxy":
        workload.wait_until(lambda: any(has_subscriber(cluster, each) for each in others), "it has moved")
    network.heal(reset=True)
    cluster.wait_ready()
    with workload.producing():
        workload.wait_for_progress()

    cluster.kill(*others)
    workload.endure(OUTAGE_S)
    cluster.start()
    cluster.wait_ready()
    with workload.producing():
        workload.wait_for_progress()

    assert cluster.stop(alone) == 0
    with cluster.client(cluster.leader()) as client:
        client.set("ballast", random.randbytes(10 << 20))  # Ten seconds of the snapshot.
    compact_the_log(cluster)
    cluster.start(alone)
    assert snapshots_received(cluster, alone)
    with workload.producing():
        workload.wait_for_progress()
