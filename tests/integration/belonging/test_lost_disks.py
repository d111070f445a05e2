"""The first node of a cluster loses its disk, and never stays a second cluster."""

import shutil
import subprocess

import pytest
import redis

from tests.integration.belonging.grown import PASSWORD, Grown
from tests.integration.commands import address, done, in_process, refused, respraft
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess, addresses_of


def assert_rejoins(cluster):
    cluster.wait_for_log(1, "joined the cluster again as node 4")
    cluster.wait_ready(1)
    assert cluster.ask(1, "GET", "lock") == b"first"
    assert [each["id"] for each in cluster.status(2)["members"]] == [2, 3, 4]


def says_split_brain(cluster, node_id):
    return "split brain" in " ".join(in_process("status", address(cluster, node_id)).stdout.split())


def write_to_the_emptied_node(cluster):
    """The others come back later, as after a power cut."""
    cluster.kill(2, 3)
    cluster.lose_disk(1)
    cluster.start(1).ask(1, "SET", "own", "write")
    cluster.start(2, 3).wait_for_log(1, "This node has taken writes")


@pytest.mark.parametrize("password", ["", PASSWORD], ids=["open", "with a password"])
def test_without_a_secret_it_rejoins_by_itself(tmp_path, password):
    with Grown(tmp_path, secret="", password=password) as cluster:
        cluster.grow().lose_disk(1)
        cluster.launch(1)
        assert_rejoins(cluster)


def test_with_a_secret_nodes_join_and_rejoin_while_the_user_default_is_off(tmp_path):
    with Grown(tmp_path, password=PASSWORD) as cluster:
        cluster.start(1).ask(1, *["ACL", "SETUSER", "admin", "on", ">other", "~*", "&*", "+@all"])
        cluster.login = {"username": "admin", "password": "other"}
        cluster.ask(1, "ACL", "SETUSER", "default", "off")
        cluster.ask(1, "SET", "lock", "first")
        cluster.start(2).start(3).lose_disk(1)
        cluster.launch(1)
        assert_rejoins(cluster)
        assert cluster.ask(2, "ACL", "LOG") == []


def test_with_a_write_it_keeps_its_data_and_serves_nobody_until_it_is_repaired(tmp_path):
    with Grown(tmp_path) as cluster:
        write_to_the_emptied_node(cluster.grow())
        cluster.kill(1, 2, 3)
        cluster.launch(1)
        cluster.wait_listening(1)
        eventually(lambda: "repair --rejoin" in cluster.http(1, "/readyz")[1])
        with pytest.raises(redis.ResponseError, match=r"NOCLUSTER .* `respraft recover`"):
            cluster.ask(1, "SET", "lock", "second", "NX")
        done("backup", "--stale", address(cluster, 1), tmp_path / "saved")
        assert " 1 key " in " ".join(done("verify", tmp_path / "saved").split())
        assert cluster.stop(1) == 0
        done("repair", "--rejoin", "--yes", *cluster.config(1))
        cluster.start(2, 3).launch(1)
        assert_rejoins(cluster)


def test_with_a_write_it_goes_on_alone_as_it_says(tmp_path):
    with Grown(tmp_path) as cluster:
        write_to_the_emptied_node(cluster.grow())
        status = in_process("status", address(cluster, 1))
        assert status.returncode == 1 and "has its node 1 at this address" in " ".join(status.stdout.split())
        cluster.stop(1)
        assert "SECOND cluster" in done("recover", "--yes", *cluster.config(1))
        assert cluster.start(1).ask(1, "GET", "own") == b"write"
        eventually(lambda: says_split_brain(cluster, 1) and says_split_brain(cluster, 2))
        done("member", "remove", address(cluster, 2), 1)
        eventually(lambda: not says_split_brain(cluster, 2))


def test_a_snapshot_from_before_the_cluster_grew_serves_no_proxy_and_yields(tmp_path):
    with Grown(tmp_path) as cluster:
        cluster.start(1).ask(1, "SET", "early", "write")
        cluster.pause(1)
        cluster.wait_paused(1)
        shutil.copytree(cluster.nodes[1].data, tmp_path / "snapshot")
        cluster.resume(1)
        cluster.start(2).start(3).ask(1, "SET", "lock", "first")
        with ProxyProcess(addresses_of(cluster)) as proxy:
            proxy.wait_usable(3)
            cluster.kill(2, 3)
            cluster.lose_disk(1)
            shutil.copytree(tmp_path / "snapshot", cluster.nodes[1].data)
            cluster.start(1)
            eventually(lambda: "old copy" in proxy.http("/readyz")[1])
            cluster.start(2, 3).wait_for_log(1, "This node has taken writes")
            with proxy.client() as client:
                assert client.get("lock") == b"first"
        cluster.stop(1)
        done("repair", "--rejoin", "--yes", *cluster.config(1))
        cluster.launch(1)
        assert_rejoins(cluster)


def test_after_a_crash_a_repair_knows_the_members_that_have_joined_later(tmp_path):
    with Grown(tmp_path) as cluster:
        cluster.start(1).start(2).ask(2, "SET", "before", "node 3")
        before = cluster.status(2)["applied_index"]
        with cluster.start(3).client(2) as client:
            eventually(lambda: client.info("raft")["raft_snapshot_last_idx"] > before)
        cluster.kill(2)
        assert address(cluster, 3) in done(
            "repair", "--rejoin", "--even-if-whole", "--yes", *cluster.config(2)
        )


def test_a_second_emptied_node_does_not_join_the_first_before_that_has_yielded(tmp_path):
    with Grown(tmp_path) as cluster:
        cluster.grow().lose_disk(1)
        cluster.lose_disk(2)
        cluster.launch(2)
        cluster.wait_for_log(2, "cannot join the cluster yet")
        cluster.launch_waiting(1)
        cluster.wait_for_log(1, "knows no leader")
        assert cluster.status(2)["members"] == []


def test_restore_asks_the_members_of_the_backup_and_a_forced_one_never_yields(tmp_path):
    with Grown(tmp_path) as cluster:
        (backups := tmp_path / "backups").mkdir()
        done("backup", address(cluster.grow(), 1), backups / "night.backup")
        cluster.lose_disk(1)
        assert "the cluster is running" in refused("restore", backups / "night.backup", *cluster.config(1))
        assert not cluster.nodes[1].data.exists()
        done("restore", backups / "night.backup", *cluster.config(1), "--even-if-running")
        cluster.start(1).wait_for_log(1, "another cluster runs on node")
        assert says_split_brain(cluster, 1) and cluster.ask(1, "GET", "lock") == b"first"


def test_the_restore_of_a_point_before_the_growth_asks_the_nodes_of_later_backups(tmp_path):
    backups = tmp_path / "backups"
    with Grown(tmp_path, backup={"directory": str(backups), "archive": True}) as cluster:
        cluster.start(1)
        eventually(lambda: any(backups.glob("*-node-1-*.backup")))
        cluster.ask(1, "SET", "early", "write")
        index = cluster.status(1)["applied_index"]
        cluster.start(2).start(3)
        eventually(lambda: any(backups.glob("*-node-2-*.backup")))
        assert cluster.stop(1) == 0
        cluster.wipe(1)
        ended = respraft("restore", backups, "--before", index, *cluster.config(1))
        assert ended.returncode == 2 and "the cluster is running" in ended.stderr


@pytest.mark.requires_tool("redis-cli")
def test_a_node_that_has_loaded_a_dump_never_yields(tmp_path):
    with Grown(tmp_path) as cluster:
        port, dump = str(cluster.grow().nodes[1].client_port), tmp_path / "dump.rdb"
        subprocess.run(["redis-cli", "-p", port, "--rdb", dump], check=True, capture_output=True)
        cluster.lose_disk(1)
        cluster.nodes[1].data.mkdir()
        shutil.copy(dump, cluster.nodes[1].data)
        cluster.start(1)
        eventually(lambda: says_split_brain(cluster, 1) and says_split_brain(cluster, 2))
        assert cluster.ask(1, "GET", "lock") == b"first"


def test_a_proxy_stays_with_its_cluster_and_follows_its_recovery(tmp_path):
    with Grown(tmp_path) as cluster, ProxyProcess(addresses_of(cluster.grow(), 1), "--timeout", 1) as proxy:
        proxy.wait_usable(3)
        cluster.kill(2, 3)
        cluster.lose_disk(1)
        cluster.start(1)
        eventually(lambda: "was not restored or recovered" in proxy.log())
        with ProxyProcess(addresses_of(cluster)) as new:
            eventually(lambda: "has founded a cluster alone" in new.http("/readyz")[1])
        with proxy.client() as client, pytest.raises(redis.RedisError, match="no node is ready"):
            client.set("lock", "second", nx=True)
        assert "do not repair this one" in refused("recover", "--yes", *cluster.config(2))
        cluster.kill(1)
        done("recover", "--yes", *cluster.config(2))
        cluster.start(2)
        eventually(lambda: proxy.http("/readyz")[0] == 200)
        with proxy.client() as client:
            assert client.get("lock") == b"first"


def test_a_proxy_refuses_its_emptied_cluster_until_the_volume_is_back(make_cluster):
    cluster = make_cluster(nodes=1).start()
    data = cluster.nodes[1].data
    with ProxyProcess(addresses_of(cluster), "--timeout", 1) as proxy, proxy.client() as client:
        proxy.wait_usable(1)
        assert client.set("lock", "first", nx=True)
        cluster.kill(1)
        volume = data.rename(data.with_name("volume"))
        cluster.start(1)
        eventually(lambda: "restart the proxy" in proxy.http("/readyz")[1])
        with proxy.client() as other, pytest.raises(redis.RedisError, match="restart the proxy"):
            other.set("lock", "second", nx=True)
        cluster.kill(1)
        cluster.wipe(1)
        volume.rename(data)
        cluster.start(1)
        eventually(lambda: proxy.http("/readyz")[0] == 200)
        with proxy.client() as other:
            assert other.get("lock") == b"first"


def test_a_node_with_another_password_does_not_join_on_the_peer_port(tmp_path):
    with Grown(tmp_path, password=PASSWORD) as cluster:
        cluster.configure(2, cluster={"join": [address(cluster, 1)]}, client={"requirepass": ""})
        cluster.start(1).launch(2)
        cluster.wait_for_log(2, "client.requirepass differs")
        assert len(cluster.status(1)["members"]) == 1
