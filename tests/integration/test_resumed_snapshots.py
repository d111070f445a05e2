"""A snapshot between real processes resumes with the files that an interrupted transfer has left."""

import os
import random
from pathlib import Path
from typing import Final

import pytest

from tests.integration.certificates import Files
from tests.integration.cluster import Cluster, ClusterFactory, merged
from tests.integration.eventually import eventually
from tests.integration.test_snapshots import (
    CUT_OFTEN,
    arriving_bytes,
    assert_serves,
    left_behind,
    state_numbers,
)

SLOW: Final = merged(CUT_OFTEN, {"peer": {"snapshot_bytes_per_second": 1 << 20, "fragment_bytes": 1 << 16}})
PART_BYTES: Final = 2_000_000
"""About half of the data."""

COMPARED: Final = "bytes of an interrupted transfer are compared"


def interrupt(cluster: Cluster, follower: int) -> list[Path]:
    """Start a node that needs a snapshot, and kill it half way. Return the files that have content."""
    cluster.launch(follower)
    eventually(lambda: arriving_bytes(cluster, follower) >= PART_BYTES, what="a part of the snapshot")
    cluster.kill(follower)
    assert state_numbers(cluster, follower) == ["1", "2"]
    return [path for path in (cluster.nodes[follower].data / "state/2").iterdir() if path.stat().st_size]


def finish(cluster: Cluster, follower: int, values: dict[str, bytes]) -> None:
    cluster.start(follower)
    assert_serves(cluster, follower, values)
    eventually(lambda: len(state_numbers(cluster, follower)) == 1, what="only the new state")
    assert state_numbers(cluster, follower) != ["1"]


def test_a_restarted_node_gets_only_what_it_lacks_from_a_new_checkpoint(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1, settings={"peer": SLOW["peer"]}).start().wait_for_features()
    values = {f"key:{number}": random.Random(number).randbytes(400_000) for number in range(10)}
    with cluster.client(1) as client:
        client.mset(values)
        client.execute_command("RAFT.SNAPSHOT NOW")
        cluster.newcomer(2, cluster={"join": [f"127.0.0.1:{cluster.nodes[1].client_port}"]})  # type: ignore[dict-item]
        eventually(lambda: arriving_bytes(cluster, 2) >= PART_BYTES, what="a part of the snapshot")
        cluster.kill(2)
        kept = arriving_bytes(cluster, 2)
        client.set("later", "write")
    assert cluster.stop(1) == 0
    cluster.start(1)
    finish(cluster, 2, {**values, "later": b"write"})
    for node_id, name in ((1, "sent"), (2, "received")):
        metrics = cluster.http(node_id, "/metrics")[1]
        moved = float(metrics.partition(f"\nrespraft_snapshot_{name}_bytes_total ")[2].split()[0])
        assert 4_000_000 <= kept + moved < 4_200_000


@pytest.mark.parametrize("source", ["the same", "another"])
def test_damaged_files_do_no_harm(make_cluster: ClusterFactory, source: str, tmp_path: Path) -> None:
    tls = merged(Files(tmp_path).settings("required"), {"client": {"tls": "optional"}})
    cluster = make_cluster(settings=merged(SLOW, tls)).start()
    leader, follower = cluster.leader(), cluster.followers()[0]
    values = left_behind(cluster, follower)
    files = interrupt(cluster, follower)
    for path in files:
        with path.open("r+b") as file:
            file.seek(path.stat().st_size // 2)
            file.write(b"damage")
    os.truncate(files[0], files[0].stat().st_size - 1)
    (files[0].parent / "999999.log").write_bytes(b"no file of the snapshot")
    if source == "another":
        cluster.kill(leader)
    finish(cluster, follower, values)
    assert "rejected the snapshot" not in cluster.log_text(follower)
    assert not list(cluster.nodes[follower].data.glob("state/*/999999.log"))


def test_a_node_that_needs_no_snapshot_removes_the_files(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=1).start()
    cluster.stop(1)
    (left := cluster.nodes[1].data / "state/2").mkdir()
    (left / "000009.sst").write_bytes(b"the beginning of a table")
    cluster.start(1)
    eventually(lambda: not left.exists(), what="the files are gone")
    assert "interrupted snapshot: this node has caught up without them" in cluster.log_text(1)


def test_a_removed_node_removes_the_files(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=SLOW).start()
    follower = cluster.followers()[0]
    left_behind(cluster, follower)
    interrupt(cluster, follower)
    with cluster.client(cluster.leader()) as client:
        client.execute_command("RAFT.NODE", "REMOVE", follower)
    cluster.launch(follower)
    eventually(lambda: not list(cluster.nodes[follower].data.glob("**/state/2")), what="the files are gone")
