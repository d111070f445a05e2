"""When clients switch between Redis and a cluster, nothing is lost without a word."""

import os
import signal
import subprocess
import sys
from itertools import islice
from pathlib import Path

import pytest
import redis

from respraft.migration.omissions import LISTED_MAX
from tests.integration.cluster import REPOSITORY, Cluster
from tests.integration.commands import address, respraft
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.redis import redis_server
from tests.integration.test_exact_import import AT_ONCE, importing, url

pytestmark = pytest.mark.requires_tool("redis-server")


def test_replicaof_no_one_is_refused_everywhere_until_the_import_has_ended(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    place = address(shared_cluster, 1)
    with redis_server(tmp_path, *AT_ONCE) as source, ProxyProcess([place]) as proxy:
        with importing(url(source), place) as process:
            try:
                assert any("Up to date" in line for line in process.stdout)
                for client in (proxy.client(), *map(shared_cluster.client, shared_cluster.nodes)):
                    with client:
                        with pytest.raises(redis.ResponseError, match="an import is running"):
                            client.replicaof("NO", "ONE")
                        with pytest.raises(redis.ResponseError, match="an import is running"):
                            client.pipeline().slaveof().execute()
            finally:
                process.send_signal(signal.SIGINT)
                process.communicate()
        with shared_cluster.client(2) as client:
            assert process.returncode == 0 and client.slaveof()


def test_a_repeated_import_of_a_file_warns_of_the_keys_that_stay(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    with redis_server(tmp_path) as source, shared_cluster.client(1) as client:
        client.flushall()
        source.set("job", 1)
        source.save()
    words = "import", tmp_path / "dump.rdb", address(shared_cluster, 1)
    assert "already has" not in respraft(*words).stderr
    assert "already has 1 key." in respraft(*words, "--yes").stderr


def test_a_running_import_names_each_write_that_it_leaves_out(
    shared_cluster: Cluster, tmp_path: Path
) -> None:
    keys = [f"far:{number}" for number in range(LISTED_MAX + 1)]
    with (
        redis_server(tmp_path, *AT_ONCE, "--databases", "20") as source,
        importing(url(source), address(shared_cluster, 1)) as process,
    ):
        try:
            assert any("Up to date" in line for line in process.stdout)
            for key in keys:
                source.pipeline().set(key, 1).move(key, 17).execute()
            for key, line in zip(keys, islice(process.stdout, len(keys)), strict=True):
                assert line.startswith(f"Left out: MOVE, which the cluster has refused: '{key}'")
        finally:
            process.terminate()
            process.communicate()


def test_an_export_reports_the_writes_that_another_node_takes_after_its_snapshot(
    shared_cluster: Cluster,
) -> None:
    words = [sys.executable, "-m", "respraft", "export", address(shared_cluster, 1), "-"]
    with shared_cluster.client(2) as client:
        client.set("more than a pipe holds", os.urandom(2 << 20))
        with subprocess.Popen(
            words, cwd=REPOSITORY, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as export:
            assert export.stdout.read(5) == b"REDIS"
            client.pipeline().set("late", 1).set("late", 2).get("late").publish("news", 1).execute()
            client.eval("return redis.call('incr', 'late')", 0)
            assert b"3 writes during the export (2 SET, 1 INCR)" in export.communicate()[1]
    assert export.returncode == 0


def test_an_export_names_the_stored_users(shared_cluster: Cluster, tmp_path: Path) -> None:
    place = address(shared_cluster, 1)
    assert respraft("export", place, tmp_path / "first.rdb").stderr == ""
    with shared_cluster.client(2) as client:
        client.execute_command("ACL", "SETUSER", "saver", "on", ">secret", "+raft.status", "+raft.backup")
    ended = respraft("export", f"redis://saver:secret@{place}", tmp_path / "second.rdb")
    assert ended.returncode == 0 and "has stored these: saver." in ended.stderr
    assert "cannot tell whether writes came" in ended.stderr
