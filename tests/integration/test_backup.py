"""Backups of a cluster that serves clients, and new clusters from them, with an operator's commands."""

import re
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Final

import pytest
import redis

from tests.integration.clients import THINK_S
from tests.integration.cluster import REPOSITORY, Cluster, ClusterFactory, Settings
from tests.integration.commands import address, done, in_process, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.test_membership import settled

WRITERS: Final = 6
PASSWORD: Final = "the password of the tests"


def config(cluster: Cluster, node_id: int) -> Path:
    return cluster.nodes[node_id].directory / "respraft.toml"


class Writer(threading.Thread):
    """Writes one key after the other, and notes when each write was sent and acknowledged."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        super().__init__()
        self.name = f"writer:{number}"
        self.written: dict[str, tuple[float, float]] = {}
        self._client = cluster.client(number % len(cluster.nodes) + 1)
        self._ending = threading.Event()

    def run(self) -> None:
        while not self._ending.wait(THINK_S):
            key = f"{self.name}:{len(self.written)}"
            sent_s = time.monotonic()
            self._client.set(key, key)
            self.written[key] = sent_s, time.monotonic()

    def stop(self) -> None:
        self._ending.set()
        self.join()
        self._client.close()


def all_keys(client: Any) -> dict[str, str]:
    keys = list(client.scan_iter(count=1000))
    return {key.decode(): value.decode() for key, value in zip(keys, client.mget(keys), strict=True)}


def test_a_backup_under_load_has_what_was_acknowledged(cluster: Cluster, tmp_path: Path) -> None:
    writers = [Writer(cluster, number) for number in range(WRITERS)]
    for writer in writers:
        writer.start()
    eventually(lambda: all(len(writer.written) > 100 for writer in writers), what="some writes")
    begin_s = time.monotonic()
    done("backup", address(cluster, 2), tmp_path / "backup")
    counts = [len(writer.written) for writer in writers]
    eventually(
        lambda: all(len(writer.written) > count for writer, count in zip(writers, counts, strict=True)),
        what="writes after the backup",
    )
    for writer in writers:
        writer.stop()
    assert "can be restored" in done("verify", tmp_path / "backup")

    new = restored(cluster, tmp_path / "backup")
    with new.client(1) as client:
        found = all_keys(client)
    assert all(key == value for key, value in found.items())
    written = {key: times for writer in writers for key, times in writer.written.items()}
    assert found.keys() <= written.keys()
    missing = written.keys() - found.keys()
    assert missing, "the writers went on after the backup"
    first_missing_s = min(written[key][1] for key in missing)
    assert first_missing_s > begin_s, "a write that was acknowledged before the backup is missing"
    # The backup is one moment: it has no write that began after a missing one was acknowledged.
    assert max(written[key][0] for key in found) < first_missing_s


def restored(cluster: Cluster, backup: Path) -> Cluster:
    """Lose all nodes, and make a new cluster from a backup with the same configurations."""
    cluster.kill(*cluster.living())
    for node_id in cluster.nodes:
        cluster.wipe(node_id)
    assert "founds a new cluster" in done("restore", backup, "--config", config(cluster, 1))
    return cluster.start(1)


def test_a_new_cluster_has_the_data_and_none_of_the_old_members(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client(1) as client:
        fill(client)
        before = described(client)
        token = client.execute_command("RAFT.REVISION", "string")
    old = tmp_path / "old"
    done("backup", address(cluster, 3), tmp_path / "backup")
    assert cluster.stop(2) == 0
    cluster.nodes[2].data.rename(old)
    cluster.nodes[2].data.mkdir()
    restored(cluster, tmp_path / "backup")
    assert [member["id"] for member in cluster.status(1)["members"]] == [1]
    with cluster.client(1) as client:
        assert described(client) == before
        client.set("after", 1)
        assert client.execute_command("RAFT.REVISION", "after") > token
        client.delete("after")

    # A node with data of the old cluster stays outside.
    old.rename(cluster.nodes[2].data)
    cluster.launch(2)
    eventually(lambda: "belongs to another cluster" in cluster.log_text(2), what="node 2 is refused")
    cluster.kill(2)
    cluster.wipe(2)

    # The others are added when they are empty, with their configuration as it is.
    cluster.start(2, 3)
    # Until the change has ended, the majority of the old voters needs node 1.
    eventually(lambda: all(settled(cluster, number, {1, 2, 3}) for number in (1, 2, 3)), what="three voters")
    cluster.kill(1)
    with cluster.client(3) as client:
        assert described(client) == before
    cluster.start(1)
    assert not (cluster.nodes[1].data / "new-cluster.json").exists()


def test_both_sides_report_the_split_brain_of_a_restored_member(cluster: Cluster, tmp_path: Path) -> None:
    def status(node_id):
        ended = in_process("status", address(cluster, node_id))
        return ended.returncode, "split brain" in " ".join(ended.stdout.split())

    done("backup", address(cluster, 1), tmp_path / "backup")
    assert not status(1)[1]
    cluster.kill(2)
    cluster.wipe(2)
    assert "Restore no other node" in done(
        "restore", tmp_path / "backup", "--config", config(cluster, 2), "--even-if-running"
    )
    cluster.start(2)
    eventually(lambda: status(1) == status(2) == (1, True))
    cluster.client(1).set("of the side that stays", 1)
    cluster.kill(2)
    done("repair", "--rejoin", "--even-if-whole", "--yes", "--config", config(cluster, 2))
    assert cluster.start(2).client(2).exists("of the side that stays")


def test_files_in_the_style_of_redis_name_their_command(tmp_path: Path) -> None:
    for name in ("dump.rdb", "old.backup"):
        (tmp_path / name).write_bytes(b"REDIS0012\xff" + bytes(8))
    assert "`respraft import`" in refused("restore", tmp_path / "dump.rdb", "--dir", tmp_path / "new")
    ended = respraft("server", "--check", "--dir", tmp_path)
    said = " ".join((ended.stdout + ended.stderr).split())
    assert f"the first start will load {tmp_path}/dump.rdb" in said
    assert "old.backup. To get its data, use `respraft restore`" in said


def fill(client: Any) -> None:
    """Have one of everything that a backup must keep."""
    client.set("string", "x" * 10_000)
    client.set("short-lived", 1, ex=100_000)
    client.sadd("set", *range(1000))
    client.hset("hash", mapping={str(number): number for number in range(1000)})
    client.xadd("stream", {"a": 1})
    client.xgroup_create("stream", "group", "0")
    client.function_load("#!lua name=mylib\nredis.register_function('one', function() return 1 end)")
    client.config_set("hash-max-listpack-entries", 77)
    client.acl_setuser("bob", enabled=True, passwords=["+secret"], categories=["+@read"], keys=["*"])
    client.script_load("return 2")


def described(client: Any) -> Mapping[str, Any]:
    keys = sorted(client.keys())
    return {
        "values": [client.dump(key) for key in keys],
        "deadlines": [client.pexpiretime(key) for key in keys],
        "functions": client.fcall("one", 0),
        "scripts": client.evalsha("7f923f79fe76194c868d7e1d0820de36700eb649", 0),
        "settings": client.config_get("hash-max-listpack-entries"),
        "users": client.acl_list(),
    }


@pytest.mark.quick
def test_a_backup_goes_to_standard_output_and_restore_reads_it(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client(1) as client:
        client.set("key", "value")
    program = (sys.executable, "-m", "respraft")
    backup = subprocess.run(
        [*program, "backup", address(cluster, 1), "-"], cwd=REPOSITORY, capture_output=True
    )
    ended = subprocess.run(
        [*program, "verify", "-"], cwd=REPOSITORY, input=backup.stdout, capture_output=True
    )
    assert ended.returncode == 0, ended.stderr
    assert b"1 key of cluster" in ended.stdout


def test_a_backup_without_a_majority_must_be_asked_for(make_cluster: ClusterFactory, tmp_path: Path) -> None:
    cluster = make_cluster(settings={"client": {"park_ms": 0}}).start()
    with cluster.client(1) as client:
        client.set("key", "value")
    cluster.kill(2, 3)
    lost = datetime.now(UTC)
    eventually(lambda: datetime.now(UTC) > lost + timedelta(seconds=4))
    assert "CLUSTERDOWN" in refused("backup", address(cluster, 1), tmp_path / "backup")
    assert not list(tmp_path.glob("backup*"))
    done("backup", "--stale", address(cluster, 1), tmp_path / "backup")
    for words in (["verify"], ["restore", "--dir", tmp_path / "new"]):
        as_of = datetime.fromisoformat(re.search(r"as of (\S+:\d\d)", done(*words, tmp_path / "backup"))[1])
        assert lost - timedelta(minutes=5) < as_of < lost + timedelta(seconds=2), "it is as old as its data"


def test_wrong_files_and_passwords_are_refused_with_one_line(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = make_cluster(nodes=1, settings={"client": {"requirepass": PASSWORD}}).start()
    place, backup = address(cluster, 1), tmp_path / "backup"
    with cluster.client(1, password=PASSWORD) as client:
        client.acl_setuser("reader", enabled=True, passwords=["+secret"], categories=["+@read"], keys=["*"])
        client.execute_command("ACL SETUSER shop on >secret ~shop:* +@all")

    assert "needs a password: name its file with --password-file" in refused("backup", place, backup)
    assert "refuses the password" in refused("backup", place, backup, REDISCLI_AUTH="wrong")
    line = refused("backup", "--user", "reader", place, backup, REDISCLI_AUTH="secret")
    assert "needs a user with +raft.status +raft.backup" in line
    line = refused("export", "--user", "shop", place, backup, REDISCLI_AUTH="secret")
    assert "needs a user with +raft.status +raft.backup" in line
    assert not backup.exists()
    done("backup", place, backup, REDISCLI_AUTH=PASSWORD)
    assert backup.stat().st_mode & 0o777 == 0o600
    assert "exists already" in refused("backup", place, backup, REDISCLI_AUTH=PASSWORD)

    assert "which is not empty" in refused("restore", backup, "--config", config(cluster, 1))
    assert "cannot be read" in refused("verify", tmp_path / "nothing")
    cluster.kill(1)
    cluster.wipe(1)
    backup.write_bytes(backup.read_bytes()[:-5000])
    for words in (("verify", backup), ("restore", backup, "--config", config(cluster, 1))):
        ended = respraft(*words)
        assert ended.returncode == 2
        assert "it is damaged" in ended.stderr.splitlines()[-1]
    assert not cluster.nodes[1].data.exists()


def test_the_snapshot_ends_with_its_connection(cluster: Cluster) -> None:
    checkpoints = cluster.nodes[1].data / "checkpoint"
    with cluster.client(1, single_connection_client=True) as client:
        with pytest.raises(redis.ResponseError, match="Send RAFT.BACKUP BEGIN first"):
            client.execute_command("RAFT.BACKUP", "FILES")
        assert client.execute_command("RAFT.BACKUP", "BEGIN") == b"OK"
        client.execute_command("RAFT.BACKUP", "FILES")
        assert len(list(checkpoints.iterdir())) == 1
        with pytest.raises(redis.ResponseError, match="no such file"):
            client.execute_command("RAFT.BACKUP", "READ", "../../log.mark", 0, 10)
    eventually(lambda: not list(checkpoints.iterdir()), what="the snapshot is removed")


def test_a_node_makes_backups_by_itself_and_deletes_old_ones(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    directory = tmp_path / "backups"
    settings: Settings = {"backup": {"directory": str(directory), "interval_s": 1, "keep": 2}}
    cluster = make_cluster(nodes=1, settings=settings)
    directory.mkdir()
    (directory / "test-node-2-2020-01-01T00-00-00Z.backup").write_text("of another node")
    cluster.start()
    with cluster.client(1) as client:
        client.set("key", "value")

    def own() -> list[Path]:
        return sorted(directory.glob("test-node-1-*.backup"))

    first = eventually(own, what="the first backup")[0]
    eventually(lambda: len(own()) == 2 and first not in own(), what="the first one is deleted")
    assert cluster.stop(1) == 0
    assert "1 key of cluster 'test'" in done("verify", own()[-1])
    assert len(list(directory.iterdir())) == 3, "nothing incomplete is left, and other files stay"
