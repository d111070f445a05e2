"""Values in payload files and blob files survive crashes, and travel in snapshots and backups."""

from pathlib import Path
from typing import Final

from tests.integration.cluster import PATIENT, Cluster, ClusterFactory, merged
from tests.integration.commands import address, done
from tests.integration.eventually import eventually
from tests.integration.test_backup import restored
from tests.integration.test_snapshots import CUT_OFTEN, assert_serves, fill, write_until_cut

SIZE: Final = 100_000


def has_both_kinds_of_files(cluster: Cluster, node_id: int) -> bool:
    data = cluster.nodes[node_id].data
    return any(data.glob("raft/*.payloads")) and any(data.glob("state/*/*.blob"))


def test_large_values_survive_a_crash_a_snapshot_and_a_restore(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster(settings=merged(PATIENT, CUT_OFTEN)).start().wait_for_features()
    cluster.kill(3)
    missed = cluster.status(cluster.leader())["last_index"] + 1
    values: dict[str, bytes] = {}

    def writes_files() -> bool:
        values.update(fill(cluster, 1, "missed", 7, SIZE))
        return has_both_kinds_of_files(cluster, 1) and has_both_kinds_of_files(cluster, 2)

    eventually(writes_files, what="payload files and blob files")
    write_until_cut(cluster, 1, missed)
    values |= fill(cluster, 1, "last", 3, SIZE + 1)
    cluster.kill(1, 2)
    cluster.start()
    for node_id in cluster.nodes:
        assert_serves(cluster, node_id, values)
    assert any(cluster.nodes[3].data.glob("state/[2-9]/*.blob"))
    done("backup", address(cluster, 3), tmp_path / "backup")
    assert "can be restored" in done("verify", tmp_path / "backup")
    assert_serves(restored(cluster, tmp_path / "backup"), 1, values)
