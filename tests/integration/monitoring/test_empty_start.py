"""A cluster that starts empty beside its older backups says so."""

from contextlib import ExitStack
from functools import partial

import pytest

from respraft.backup.paths import backup_path
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.commands import address, done
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import status, wait_for_findings, wait_for_name
from tests.integration.object_store import BUCKET, running_store
from tests.integration.test_backup import config

EMPTY = "has started empty"


def saving(home, place, *, nodes=1, archive=False, **others):
    backup = {"directory": str(place), "archive": archive}
    return Cluster(home, nodes=nodes, settings=merged(PATIENT, {"backup": backup, **others}))


def is_reported(cluster):
    """Ask when the cluster has a backup of its own."""
    eventually(lambda: status(cluster, 1)["restorable_age_ms"] is not None)
    return any(EMPTY in each for each in status(cluster, 1)["findings"])


def lose_disks(cluster):
    cluster.kill(*cluster.living())
    for node_id in cluster.nodes:
        cluster.wipe(node_id)


@pytest.mark.parametrize("in_bucket", [False, pytest.param(True, marks=pytest.mark.requires_tool("rclone"))])
def test_the_finding_outlasts_a_backup_and_a_restart_until_its_note_is_deleted(tmp_path, in_bucket):
    with ExitStack() as stack:
        if in_bucket:
            stack.enter_context(running_store(tmp_path / "store"))
        place = backup_path(f"{BUCKET}/saved" if in_bucket else tmp_path / "saved")
        cluster = stack.enter_context(saving(tmp_path, place, nodes=1 if in_bucket else 3, archive=in_bucket))
        assert not is_reported(cluster.start())
        lose_disks(cluster)
        assert is_reported(cluster.start())
        cluster.kill(*cluster.living())
        assert is_reported(cluster.start())
        [note] = [name for name in place.files() if name.startswith("started-empty-")]
        wait_for_findings(cluster, note, 1)
        wait_for_name(cluster, "started_empty")
        (place / note).delete()
        wait_for_findings(cluster, EMPTY, 0)
        wait_for_name(cluster, "started_empty", present=False)
        cluster.kill(*cluster.living())
        assert not is_reported(cluster.start())


def test_a_backup_made_by_hand_counts_and_its_restore_ends_the_finding(tmp_path):
    saved = tmp_path / "saved"
    with saving(tmp_path, saved) as cluster:
        assert not is_reported(cluster.start())
        [scheduled] = saved.glob("*.backup")
        done("backup", address(cluster, 1), saved / "by-hand.backup")
        lose_disks(cluster)
        scheduled.unlink()
        assert is_reported(cluster.start())
        lose_disks(cluster)
        done("restore", saved / "by-hand.backup", "--config", config(cluster, 1))
        assert not is_reported(cluster.start())


def test_a_recovered_cluster_has_not_started_empty(tmp_path):
    with saving(tmp_path, tmp_path / "saved", nodes=2) as cluster:
        assert not is_reported(cluster.start())
        cluster.kill(1, 2)
        done("recover", "--config", config(cluster, 1), "--yes")
        assert not is_reported(cluster.start(1))


def test_a_cluster_with_a_random_name_knows_its_backups_by_its_address(tmp_path):
    unnamed = partial(saving, place=tmp_path / "saved", nodes=0, cluster={"init": True})
    with unnamed(tmp_path / "one") as cluster, unnamed(tmp_path / "other") as other:
        for each in (cluster, other):
            each.newcomer(1)
            each.wait_ready()
            assert not is_reported(each)
        lose_disks(cluster)
        assert is_reported(cluster.start())


def test_the_backups_of_other_clusters_do_not_count(tmp_path):
    with saving(tmp_path / "one", tmp_path / "saved", archive=True) as cluster:
        assert not is_reported(cluster.start())
        with saving(tmp_path / "other", tmp_path / "saved", cluster={"id": "other"}) as other:
            assert not is_reported(other.start())
        with saving(tmp_path / "namesake", tmp_path / "saved", archive=True) as namesake:
            namesake.start()
            eventually(lambda: not is_reported(namesake))
