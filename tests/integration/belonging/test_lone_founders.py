"""A node that has founded a cluster alone grants no lock that another cluster may hold."""

import time

import pytest
import redis

from tests.integration.belonging.grown import PASSWORD, Grown
from tests.integration.commands import address, in_process
from tests.integration.eventually import eventually
from tests.integration.proxy.harness import ProxyProcess, addresses_of

ALONE = {"init": True}
SNAPSHOT = "RAFT.SNAPSHOT NOW"
WAITS_LONG = {"reconnect_ms_max": 60_000}


def run_alone(cluster, node_id, *commands):
    cluster.configure(node_id, cluster=ALONE)
    cluster.start(node_id)
    for command in commands:
        cluster.ask(node_id, *command.split())
    assert cluster.stop(node_id) == 0


def launch_to_join(cluster, node_id, *named, **settings):
    cluster.configure(node_id, cluster={"join": [address(cluster, each) for each in named]}, **settings)
    cluster.launch(node_id)


@pytest.mark.parametrize("password", ["", PASSWORD], ids=["open", "with a password"])
def test_an_emptied_first_node_does_not_grant_a_held_lock_even_after_a_kill(tmp_path, password):
    with Grown(tmp_path, secret="", password=password) as cluster:
        cluster.grow().kill(2, 3)
        cluster.lose_disk(1)
        cluster.configure(1, cluster=ALONE, peer=WAITS_LONG)
        cluster.launch_waiting(1)
        eventually(lambda: cluster.status(1)["applied_index"])
        cluster.kill(1)
        cluster.launch_waiting(1)
        eventually(lambda: cluster.status(1)["role"] == "leader")
        assert "former peers" in cluster.http(1, "/readyz")[1]
        with cluster.client(1) as client:
            thief = client.connection_pool.get_connection()
            thief.send_command("SET", "lock", "second", "NX")
            cluster.start(2, 3)
            with pytest.raises(redis.ConnectionError):
                thief.read_response()
        cluster.wait_for_log(1, "joined the cluster again")
        assert cluster.ask(1, "GET", "lock") == b"first"


def test_an_emptied_first_node_that_lacks_the_password_of_its_callers_serves_nobody(tmp_path):
    with Grown(tmp_path, secret="") as cluster:
        cluster.grow().ask(1, "CONFIG", "SET", "requirepass", PASSWORD)
        cluster.lose_disk(1)
        cluster.configure(1, cluster=ALONE, peer={"reconnect_ms_max": 4000}, client={"park_ms": 100})
        cluster.launch_waiting(1)
        cluster.wait_for_log(1, "Give this node the password")
        with pytest.raises(redis.ResponseError, match=r"NOCLUSTER .* seeks its node 1"):
            cluster.ask(1, "SET", "lock", "second", "NX")


def test_an_emptied_node_grants_no_held_lock_after_raft_cluster_init(tmp_path):
    with Grown(tmp_path) as cluster:
        cluster.grow().lose_disk(1)
        cluster.configure(1, cluster={"init": False})
        cluster.launch_waiting(1)
        with cluster.client(1) as client:
            thief = client.connection_pool.get_connection()
            thief.send_command("RAFT.CLUSTER", "INIT")
            assert thief.read_response().startswith(b"OK")
            thief.send_command("SET", "lock", "second", "NX")
            with pytest.raises(redis.ConnectionError):
                thief.read_response()
        cluster.wait_for_log(1, "joined the cluster again")
        assert cluster.ask(1, "GET", "lock") == b"first"


def test_raft_cluster_init_replies_when_the_node_takes_writes_and_members(tmp_path):
    with Grown(tmp_path) as cluster:
        cluster.configure(1, cluster={"init": False})
        cluster.launch_waiting(1)
        assert cluster.ask(1, "RAFT.CLUSTER", "INIT").startswith(b"OK")
        assert "former peers" not in cluster.http(1, "/readyz")[1]
        assert cluster.ask(1, "INCR", "n") == 1 and cluster.start(2).ask(2, "INCR", "n") == 2


def test_clients_wait_without_errors_and_only_at_the_first_start(tmp_path):
    with Grown(tmp_path) as cluster, ProxyProcess(addresses_of(cluster, 1)) as proxy:
        cluster.configure(1, cluster=ALONE, client={"park_ms": 100})
        began_s = time.monotonic()
        cluster.launch_waiting(1)
        with cluster.client(1) as direct, proxy.client() as proxied:
            reader = direct.connection_pool.get_connection()
            reader.send_command("DBSIZE")
            assert proxied.get("lock") is None and time.monotonic() - began_s >= 1.5
            assert reader.read_response() == 0
        cluster.kill(1)
        cluster.configure(1, cluster=ALONE, peer=WAITS_LONG)
        cluster.launch_waiting(1)
        cluster.wait_ready(1, timeout_s=30)


def test_a_node_without_a_write_serves_nobody_until_it_can_join(tmp_path):
    with Grown(tmp_path, password=PASSWORD) as cluster:
        run_alone(cluster, 1, "SET lock first")
        run_alone(cluster, 2, "GET lock", "SAVE", f"CONFIG SET requirepass {PASSWORD}")
        launch_to_join(cluster, 2, 1, client={"park_ms": 100})
        cluster.wait_for_log(2, "cannot join the cluster yet")
        with pytest.raises(redis.ResponseError, match="NOCLUSTER cannot join the cluster yet"):
            cluster.ask(2, "SET", "lock", "second", "NX")
        cluster.start(1).wait_ready(2)
        assert cluster.ask(2, "GET", "lock") == b"first"


def test_a_node_without_a_write_joins_after_compactions_in_several_lives(tmp_path):
    with Grown(tmp_path) as cluster:
        run_alone(cluster, 1, "SET lock first")
        run_alone(cluster, 2, SNAPSHOT, "PUBLISH channel message", SNAPSHOT)
        run_alone(cluster, 2, SNAPSHOT)
        launch_to_join(cluster.start(1), 2, 1)
        cluster.wait_ready(2)
        assert cluster.ask(2, "GET", "lock") == b"first"


@pytest.mark.parametrize("compaction", ["PING", SNAPSHOT])
def test_a_node_with_writes_goes_on_and_its_status_is_red(tmp_path, compaction):
    with Grown(tmp_path) as cluster:
        run_alone(cluster, 2, compaction, "SET own write", "DEL own", compaction, "PUBLISH c m", compaction)
        launch_to_join(cluster.start(1), 2, 1)
        cluster.wait_ready(2)
        status = in_process("status", address(cluster, 2))
        assert status.returncode == 1
        assert f"does not join the cluster at {address(cluster, 1)}" in " ".join(status.stdout.split())
        assert cluster.ask(2, "INCR", "own") == 1 and len(cluster.status(1)["members"]) == 1


def test_a_node_with_writes_warns_if_it_cannot_ask_the_cluster_that_it_names(tmp_path):
    with Grown(tmp_path, secret="") as cluster:
        run_alone(cluster, 2, "SET own write")
        cluster.start(1).ask(1, "CONFIG", "SET", "requirepass", PASSWORD)
        launch_to_join(cluster, 2, 1)
        cluster.wait_for_log(2, "cannot tell whether cluster.join has another cluster")
        assert cluster.ask(2, "GET", "own") == b"write"
        status = in_process("status", address(cluster, 2))
        assert status.returncode == 1 and "[link_failing]" in status.stdout


def test_a_node_that_names_itself_serves_and_two_that_name_each_other_become_one_cluster(tmp_path):
    with Grown(tmp_path) as cluster:
        run_alone(cluster, 1)
        run_alone(cluster, 2)
        launch_to_join(cluster, 1, 1)
        cluster.wait_ready(1)
        cluster.kill(1)
        launch_to_join(cluster, 1, 2)
        launch_to_join(cluster, 2, 1)
        cluster.wait_ready(1, 2)
        assert [cluster.ask(each, "INCR", "n") for each in (1, 2)] == [1, 2]
