"""Backups and transfers keep the files that they pin, unless the disk is short."""

import os
import re
import socket

import pytest
import redis

from respraft.config import parse_address
from tests.integration.commands import address
from tests.integration.eventually import eventually

MIB = 1 << 20
SHORT = {"storage": {"free_bytes_min": 1 << 40}, "peer": {"snapshot_bytes_per_second": MIB // 4}}


def metric(cluster, name):
    return float(re.search(rf"^respraft_{name} (.+)", cluster.http(1, "/metrics")[1], re.MULTILINE)[1])


def fill(cluster):
    with cluster.client(1) as client:
        client.mset({str(number): os.urandom(20_000) for number in range(800)})


def test_a_stalled_download_shows_in_the_metric_and_stays_while_there_is_room(make_cluster):
    cluster = make_cluster(nodes=1, settings={"storage": {"free_bytes_min": 0}}).start()
    fill(cluster)
    with cluster.client(1) as client:
        client.execute_command("RAFT.BACKUP", "BEGIN")
        client.execute_command("RAFT.BACKUP", "FILES")
        assert metric(cluster, "disk_pinned_bytes") == 0
        client.flushall()
        client.save()
        eventually(lambda: metric(cluster, "disk_pinned_bytes") > 15 * MIB)
        assert client.execute_command("RAFT.BACKUP", "READ", "CURRENT", 0, 1)[1] == b"M"
    eventually(lambda: metric(cluster, "disk_pinned_bytes") == 0)


def test_a_short_disk_ends_the_backups_and_transfers_that_pin_space(make_cluster, tmp_path):
    cluster = make_cluster(nodes=1).start()
    fill(cluster)
    assert cluster.stop(1) == 0
    (backups := tmp_path / "backups").mkdir()
    cluster.configure(1, **SHORT, backup={"directory": str(backups)})
    cluster.start(1)
    cluster.newcomer(2)
    with cluster.client(1) as client, socket.create_connection(parse_address(address(cluster, 2))) as joining:
        client.execute_command("RAFT.SNAPSHOT", "NOW")
        joining.sendall(f"RAFT.CLUSTER JOIN {address(cluster, 1)} LEARNER\r\n".encode())
        client.execute_command("RAFT.BACKUP", "BEGIN")
        eventually(lambda: len([*cluster.nodes[1].data.glob("checkpoint/?")]) == 3)
        assert metric(cluster, 'backups_total{outcome="failed"}') == 0
        client.flushall()
        client.save()
        eventually(lambda: metric(cluster, 'backups_total{outcome="failed"}') == 2)
        eventually(lambda: metric(cluster, "disk_pinned_bytes") == 0)
        assert metric(cluster, 'snapshots_total{outcome="failed"}') == 1
        with pytest.raises(redis.ResponseError, match="the disk is short of space"):
            client.execute_command("RAFT.BACKUP", "READ", "CURRENT", 0, 1)
    assert cluster.log_text(1).count("Enlarge the disk") >= 3
