"""An exception in the middle of background work leaves nothing half done."""

import msgspec
import pytest
import redis

from respraft.cli.shard.groups import describe
from respraft.keyspace.shard_map import Phase, Plan, SlotRange
from respraft.net.client import Server
from tests.integration import defects
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.test_services import finding


def plant(directory, monkeypatch, owner, name, *, lasts=False):
    """Return a file that lets a function raise an exception. Unless the defect `lasts`, that removes it."""
    flag = directory / "failing"
    source = f"""
import os, pkgutil
owner = pkgutil.resolve_name("respraft.{owner}")
def struck(*arguments, sound=owner.{name}, **options):
    if os.path.exists({str(flag)!r}):
        {lasts} or os.unlink({str(flag)!r})
        raise KeyError("planted")
    return sound(*arguments, **options)
owner.{name} = struck
"""
    defects.plant(directory, monkeypatch, source)
    return flag


def test_a_defect_in_a_disk_probe_is_no_hanging_disk(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "node.disk_probe", "_probe", lasts=True)
    with Cluster(tmp_path, nodes=1) as cluster, cluster.start().client(1) as client:
        flag.touch()
        eventually(lambda: "starts again in 4 s" in cluster.log_text(1))
        assert client.set("k", "v")
        assert "[job_failed]" in cluster.log_text(1) and "hangs" not in cluster.log_text(1)


def test_a_defect_in_one_chore_leaves_the_others_alone(tmp_path, monkeypatch):
    plant(tmp_path, monkeypatch, "node.node:ConsensusNode", "read_credentials", lasts=True).touch()
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        eventually(lambda: all(each in cluster.log_text(1) for each in ("[job_failed]", " in term ")))


def test_a_node_dials_again_after_a_defect(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "peer.dialer", "connect_to_any")
    flag.touch()
    with Cluster(tmp_path, nodes=2) as cluster:
        cluster.launch(1)
        eventually(lambda: "KeyError: 'planted'" in cluster.log_text(1))
        cluster.start(2)


def test_a_snapshot_is_sent_again_after_a_defect(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "peer.network:PeerNetwork", "send_snapshot")
    with Cluster(tmp_path, nodes=1) as cluster, cluster.start().client(1) as client:
        client.set("k", "v")
        client.execute_command("RAFT.SNAPSHOT", "NOW")
        flag.touch()
        cluster.newcomer(2)
        with cluster.client(2) as new:
            new.execute_command("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{cluster.nodes[1].client_port}")
            assert new.get("k") == b"v"
        assert "KeyError: 'planted'" in cluster.log_text(1)


def test_a_failed_move_is_cancelled_before_the_pause_and_done_later(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "sharding.mover", "checksum_with", lasts=True)
    flag.touch()
    with Sharded(tmp_path, nodes=1) as groups:
        groups.start().create("0-16383", "none")
        with groups[1].client(1) as source, groups[2].client(1) as target:
            source.set("foo", 1)
            source.execute_command(
                "RAFT.SHARD", "PLAN", msgspec.json.encode(Plan((SlotRange(12182, 12182, 2),)))
            )
            eventually(lambda: '"sharding" has failed, and starts again in 4 s' in groups[1].log_text(1))
            move = describe(Server(host="127.0.0.1", port=groups.port(1))).map.move
            assert move is None or move.phase is not Phase.FROZEN
            flag.unlink()
            eventually(lambda: describe(Server(host="127.0.0.1", port=groups.port(2))).map.count_slots(2))
            assert target.get("foo") == b"1"


def test_a_defect_in_reclaiming_disk_space_is_a_finding(tmp_path, monkeypatch):
    plant(tmp_path, monkeypatch, "storage.reclaimer:Reclaimer", "reclaim").touch()
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        eventually(
            lambda: all(each in cluster.log_text(1) for each in ("[job_failed]", "KeyError: 'planted'"))
        )


def test_a_defect_in_status_fields_is_a_finding(tmp_path, monkeypatch):
    flag = plant(tmp_path, monkeypatch, "services.groups:Groups", "in_status", lasts=True)
    with Cluster(tmp_path, nodes=1) as cluster:
        cluster.start()
        flag.touch()
        assert "node 1: sharding. " in finding(cluster.nodes[1].client_port, "job_failed", "node 1")
        assert 'job_failed",severity="problem"} 1' in cluster.http(1, "/metrics")[1]
        assert cluster.status(1)["lone_founder"], "a joining node chooses its cluster by this field"


@pytest.mark.parametrize(
    "owner", ["migration.dump_file:DumpFile.plan", "services.saving.dumps:Dumps._export"]
)
def test_a_defect_in_a_save_is_a_failed_save(tmp_path, monkeypatch, owner):
    flag = plant(tmp_path, monkeypatch, *owner.rsplit(".", 1))
    settings = {"storage": {"dbfilename": "dump.rdb"}}
    with Cluster(tmp_path, nodes=1, settings=settings) as cluster, cluster.start().client(1) as client:
        flag.touch()
        with pytest.raises(redis.ResponseError, match="a defect of respraft"):
            client.save()
        assert client.info("persistence")["rdb_last_bgsave_status"] == "err"
        assert client.save() and "KeyError: 'planted'" in cluster.log_text(1)
