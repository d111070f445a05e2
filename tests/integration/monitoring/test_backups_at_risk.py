"""Backups that have stopped, or are on the disk of the data, are a problem until they are accepted."""

import os
import re
import tempfile
import time
from pathlib import Path

import pytest
from msgspec.structs import replace

from respraft.backup.coverage import Coverage
from respraft.backup.paths import backup_path
from respraft.backup.reader import Reader
from respraft.services.backups.ownership_check import OWNERSHIP_NOTE
from tests.integration.cluster import Cluster
from tests.integration.commands import in_process
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import accept_data_disk, names, status

MEMORY = Path("/dev/shm")


def found(cluster):
    return names(status(cluster, 1))


def restart(cluster, **settings):
    cluster.stop(1)
    cluster.configure(1, **settings)
    return cluster.start()


def follow_advice(cluster, name):
    [text] = eventually(lambda: [e["text"] for e in status(cluster, 1)["details"] if e["name"] == name])
    assert not status(cluster, 1)["healthy"]
    assert in_process(*re.search("`respraft (.*?)`", text)[1].split()).returncode == 0
    assert name not in found(cluster)


def has_stopped(place, after_s):
    now_ms = int(1000 * (time.time() + after_s))
    return any(Coverage(Reader(backup_path(place)), None, "").stopped(now_ms))


def test_the_disk_of_the_data_is_a_problem_until_it_is_accepted_for_that_directory(tmp_path):
    (tmp_path / "mount point").mkdir()
    backup = {"directory": str(tmp_path / "mount point/databases/orders")}
    with Cluster(tmp_path, nodes=1, settings={"backup": backup}).start() as cluster:
        follow_advice(cluster, "backups_on_data_disk")
        restart(cluster, backup=backup)
        eventually(lambda: "restorable" in found(cluster))
        assert "backups_on_data_disk" not in found(cluster)
        restart(cluster, backup={"directory": str(tmp_path / "other")})
        eventually(lambda: "backups_on_data_disk" in found(cluster))


def test_a_mount_that_goes_is_noticed_behind_a_link(tmp_path):
    if not os.access(MEMORY, os.W_OK) or MEMORY.stat().st_dev == tmp_path.stat().st_dev:
        pytest.skip("it needs a second file system")
    link, below = tmp_path / "link", tmp_path / "below"
    below.mkdir()
    with tempfile.TemporaryDirectory(dir=MEMORY) as other:
        link.symlink_to(other)
        with Cluster(tmp_path, nodes=1, settings={"backup": {"directory": str(link)}}).start() as cluster:
            eventually(lambda: "restorable" in found(cluster))
            assert "backups_on_data_disk" not in found(cluster)
            (new := tmp_path / "new").symlink_to(below)
            new.rename(link)
            eventually(lambda: "backups_on_data_disk" in found(cluster))


def test_one_answer_accepts_stopped_backups_until_they_resume(tmp_path):
    place = accept_data_disk(tmp_path / "saved")
    backup = {"directory": str(place), "interval_s": 1}
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.configure(1, backup=backup)
        cluster.start()
        eventually(lambda: "restorable" in found(cluster))
        restart(cluster)
        eventually(lambda: "\nstopped: " in in_process("verify", place).stdout)
        assert in_process("verify", place, "--since", "1 hour ago").returncode == 2
        assert in_process("restore", place, "--dir", tmp_path / "new").returncode == 0
        follow_advice(cluster, "backups_stopped")
        assert "backups_stopped" not in found(restart(cluster))
        assert in_process("verify", place).returncode == 0

        restart(cluster, backup=backup | {"interval_s": 1000})
        eventually(lambda: has_stopped(place, 3000), what="the backups resume")
        assert not has_stopped(place, 1000), "the new backup records the longer interval"
        assert "backups_stopped" in found(restart(cluster))


def test_the_answer_covers_a_last_backup_that_the_node_has_not_remembered(tmp_path):
    place = accept_data_disk(tmp_path / "saved")
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.configure(1, backup={"directory": str(place), "interval_s": 1})
        cluster.start()
        eventually(lambda: "restorable" in found(cluster))
        cluster.stop(1)
        data = cluster.nodes[1].data
        OWNERSHIP_NOTE.write(data, replace(OWNERSHIP_NOTE.read(data), backup=""))
        cluster.configure(1)
        assert has_stopped(place, 10)
        follow_advice(cluster.start(), "backups_stopped")
        assert not has_stopped(place, 10)
