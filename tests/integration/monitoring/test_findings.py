"""Real nodes show each finding in the status, on the page, in the metrics and in the log."""

import json
import os
import signal

import pytest

from tests.integration.certificates import Files
from tests.integration.cluster import PATIENT, Cluster, merged
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.monitoring.verdicts import accept_data_disk, names, status, wait_for_name


def saving(home, **others):
    return merged(PATIENT, {"backup": {"directory": str(home / "saved"), **others}})


def test_a_start_a_rolling_restart_and_a_stop_log_no_problem(tmp_path):
    accept_data_disk(tmp_path / "saved")
    with Cluster(tmp_path, settings=saving(tmp_path, archive=True)).start() as cluster:
        for node_id in (cluster.leader(), *cluster.followers()):
            cluster.stop(node_id)
            cluster.start(node_id)
        for node_id in cluster.nodes:
            cluster.stop(node_id)
            lines = cluster.log_text(node_id).splitlines()
            assert not [
                each for each in lines if "WARNING respraft.findings" in each and "[disk_" not in each
            ]


def test_shard_status_fails_while_a_group_cannot_write_its_backups(tmp_path):
    with Sharded(tmp_path, nodes=1) as sharded:
        (tmp_path / "saved").touch()
        sharded[2].configure(1, **saving(tmp_path))
        sharded.start().create()
        wait_for_name(sharded[2], "backups_failing")
        ended = in_process("shard", "status", address(sharded[1], 1), "--json")
        first, second = json.loads(ended.stdout)["groups"]
        assert ended.returncode == 1
        assert "backups_failing" in names(second) - names(first)
        assert "[backups_failing]" in in_process("shard", "status", address(sharded[1], 1)).stdout


@pytest.mark.parametrize("is_guarded", [False, True])
def test_an_emptied_group_reports_no_restorable_point(tmp_path, is_guarded):
    with Sharded(tmp_path, nodes=1) as sharded:
        lost = sharded[2]
        lost.configure(1, **saving(tmp_path), node={"sharded": is_guarded})
        sharded.start().create()
        eventually(lambda: status(lost, 1)["restorable_age_ms"] is not None)
        lost.kill(1)
        lost.wipe(1)
        lost.start()
        eventually(lambda: 'backups_total{outcome="completed"} 1' in lost.http(1, "/metrics")[1])
        eventually(lambda: names(status(lost, 1)) & {"no_slots", "awaits_slots"})
        assert status(lost, 1)["restorable_age_ms"] is None
        assert 'backup_age_seconds{kind="backups"} +Inf' in lost.http(1, "/metrics")[1]


def test_risky_settings_are_noted_until_they_are_changed(tmp_path):
    mutual = merged(Files(tmp_path).settings("optional"), {"tls": {"verify_clients": True}})
    steps = {
        "no_backups": {},
        "archive_not_kept": saving(tmp_path, archive=True, keep=1),
        "clients_as_peers": saving(tmp_path, archive=True) | {"cluster": {"secret": ""}},
    }
    with Cluster(tmp_path, nodes=1, settings=mutual) as cluster:
        for name, settings in steps.items():
            cluster.configure(1, **settings)
            wait_for_name(cluster.start(), name)
            assert names(status(cluster, 1)) & steps.keys() == {name}
            cluster.stop(1)


def test_a_changed_password_file_is_reported_until_it_is_loaded(tmp_path, monkeypatch):
    file = tmp_path / "password"
    file.write_text("old")
    with Cluster(tmp_path, nodes=1, settings={"client": {"requirepass_file": str(file)}}).start() as cluster:
        monkeypatch.setenv("REDISCLI_AUTH", "old")
        file.write_text("new")
        wait_for_name(cluster, "password_changed")
        os.kill(cluster.pid(1), signal.SIGHUP)
        eventually(lambda: "no longer reported: [password_changed]" in cluster.log_text(1))
        monkeypatch.setenv("REDISCLI_AUTH", "new")
        wait_for_name(cluster, "password_changed", present=False)
