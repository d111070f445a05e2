"""A removed node closes its clients, so that they look for another one. Its operator can still ask it."""

import pytest
import redis

from tests.integration.belonging.counting import counting, counting_everywhere
from tests.integration.belonging.grown import PASSWORD, Grown
from tests.integration.commands import address, done, in_process
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK


def assert_serves_only_its_operator(cluster, node_id):
    for command in (
        "GET lock",
        "INCR n",
        "BLPOP jobs 0",
        "WATCH n",
        "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster",
    ):
        with pytest.raises(redis.ConnectionError):
            cluster.ask(node_id, *command.split())
    with cluster.client(node_id) as client:
        with pytest.raises(redis.ConnectionError):
            client.pipeline().incr("n").execute()
        assert not client.execute_command("SENTINEL", "MASTERS")
        assert client.info("everything")["role"] == "slave"
    assert cluster.status(node_id)["leader_addr"] is None
    assert cluster.http(node_id, "/metrics")[0] == cluster.http(node_id, "/")[0] == 200
    status = in_process("status", f"redis://:{PASSWORD}@{address(cluster, node_id)}")
    assert "was removed from its cluster" in status.stdout and "Ready voters" in status.stdout, status


def test_drivers_and_proxies_leave_a_removed_leader_without_an_error(make_cluster):
    cluster = make_cluster().start()
    leader = cluster.leader()
    with counting_everywhere(cluster, leader) as proxy, proxy.client() as proxied:
        blocked = proxied.connection_pool.get_connection()
        blocked.send_command("BLPOP", "jobs", 0)
        done("member", "remove", address(cluster, leader), leader)
        proxied.rpush("jobs", "one")
        assert blocked.read_response() == [b"jobs", b"one"]


def test_a_removal_that_needs_a_hung_voter_is_refused_and_closes_nobody(make_cluster):
    cluster = make_cluster(settings={"raft": {"election_timeout_ms": 1500}}).start()
    leader = cluster.leader()
    follower, hung = cluster.others(leader)
    cluster.pause(hung)
    with cluster.client(leader) as client:
        assert client.blpop("nothing", 3) is None  # The leader has not heard it for two election timeouts.
    for node_id in (leader, follower):
        with cluster.client(node_id) as client, cluster.client(follower) as operator:
            client_id = client.client_id()
            with pytest.raises(redis.ResponseError, match=f"Unreachable voters: {hung}"):
                operator.execute_command("RAFT.NODE", "REMOVE", node_id)
            assert client.incr("n") and client.client_id() == client_id


def test_a_node_that_removes_itself_says_so_and_closes_idle_and_waiting_clients(tmp_path):
    with Grown(tmp_path, password=PASSWORD) as cluster, cluster.grow().client(3, protocol=2) as client:
        idle, blocked, subscribed = [client.connection_pool.get_connection() for _ in range(3)]
        blocked.send_command("BLPOP", "jobs", 0)
        subscribed.send_command("SUBSCRIBE", "+switch-master")
        subscribed.read_response()
        assert cluster.ask(3, "RAFT.NODE", "REMOVE", 3) == b"OK"
        for each in (idle, blocked, subscribed):
            with pytest.raises(redis.ConnectionError):
                each.read_response()
        assert_serves_only_its_operator(cluster, 3)
        assert cluster.stop(3) == 0
        cluster.launch(3)
        cluster.wait_listening(3)
        eventually(lambda: "was removed" in cluster.http(3, "/readyz")[1])
        assert_serves_only_its_operator(cluster, 3)


def test_a_node_that_learns_of_its_removal_in_a_handshake_closes_its_clients(tmp_path):
    with Grown(tmp_path, password=PASSWORD) as cluster:
        cluster.grow().kill(3)
        cluster.ask(1, "RAFT.NODE", "REMOVE", 3)
        cluster.kill(1, 2)
        cluster.launch(3)
        cluster.wait_listening(3)
        with cluster.client(3) as client:
            idle = client.connection_pool.get_connection()
            cluster.start(1, 2)
            with pytest.raises(redis.ConnectionError):
                idle.read_response()
        assert_serves_only_its_operator(cluster, 3)


def test_a_driver_in_cluster_mode_leaves_the_removed_leader_of_a_group(tmp_path):
    with Sharded(tmp_path, nodes=2) as groups:
        leader = groups.start().create()[2].leader()
        with counting(redis.RedisCluster(LOOPBACK, groups.port(2, leader)), groups.key_of(2)):
            done("member", "remove", address(groups[2], leader), leader)
        with groups[2].client(leader) as client:
            assert "errorstat_MOVED" in client.info("errorstats")
