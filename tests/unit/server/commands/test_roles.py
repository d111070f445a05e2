"""What a node calls itself and the others: in ROLE, INFO, HELLO and CLUSTER."""

from dataclasses import replace

import pytest

from respraft.config import ConfigError
from respraft.raft.message import NOBODY
from respraft.raft.ready import Role
from tests.unit.server.commands.fakes import CONFIG, STATUS, FakeServer, member

FOLLOWER = replace(
    STATUS,
    role=Role.FOLLOWER,
    leader_id=2,
    leader_addr="127.0.0.1:7002",
    members=tuple(replace(member(each), match_index=None) for each in (1, 2, 3)),
)


def node(status=STATUS, **settings):
    return FakeServer(config=replace(CONFIG, client=replace(CONFIG.client, **settings)), status=status)


def replication(server):
    return dict(line.split(":", 1) for line in server.wire(b"INFO replication").decode().split()[3:])


@pytest.mark.parametrize("status", [replace(STATUS, members=(member(1), member(2), member(3))), FOLLOWER])
def test_the_other_nodes_are_the_replicas_of_each_node(status):
    server = node(status)
    assert server.run(b"ROLE") == [
        b"master",
        40,
        [[b"127.0.0.1", b"7002", b"40"], [b"127.0.0.1", b"7003", b"40"]],
    ]
    info = replication(server)
    assert (info["role"], info["connected_slaves"]) == ("master", "2")
    assert info["slave1"] == "ip=127.0.0.1,port=7003,state=online,offset=40,lag=0"


@pytest.mark.parametrize("fault", [{"connected": False}, {"problem": "silent"}])
def test_a_node_that_wait_cannot_count_is_no_replica(fault):
    members = (member(1), replace(member(2), **fault), replace(member(3), match_index=7))
    server = node(replace(STATUS, members=members))
    assert server.run(b"ROLE") == [b"master", 40, [[b"127.0.0.1", b"7003", b"7"]]]
    assert replication(server)["connected_slaves"] == "1"


def test_an_unready_node_is_a_replica_because_wait_counts_it():
    server = node(replace(STATUS, members=(member(1), replace(member(2), problem="unready"))))
    assert server.run(b"ROLE") == [b"master", 40, [[b"127.0.0.1", b"7002", b"40"]]]
    assert replication(server)["connected_slaves"] == "1"


def test_a_follower_can_call_itself_a_replica():
    server = node(FOLLOWER, follower_role="replica")
    assert server.run(b"ROLE") == [b"slave", b"127.0.0.1", 7002, b"connected", 40]
    assert server.run(b"HELLO")[b"role"] == b"replica"
    info = replication(server)
    assert (info["role"], info["master_port"], info["master_link_status"]) == ("slave", "7002", "up")

    alone = node(replace(FOLLOWER, leader_id=NOBODY, leader_addr=None), follower_role="replica")
    assert alone.run(b"ROLE")[3] == b"connect"
    assert replication(alone)["master_link_status"] == "down"

    leader = node(follower_role="replica")
    assert leader.run(b"ROLE")[0] == leader.run(b"HELLO")[b"role"] == b"master"


def test_another_role_is_refused():
    with pytest.raises(ConfigError, match="client.follower_role is 'slave'; it must be"):
        node(follower_role="slave")


@pytest.mark.parametrize(
    "subcommand", b"SLOTS,SHARDS,NODES,INFO,MYID,MYSHARDID,LINKS,REPLICAS x,SLAVES x".split(b",")
)
def test_the_cluster_replies_can_be_turned_off(subcommand):
    reply = node(cluster_replies=False).wire(b"CLUSTER " + subcommand)
    assert reply == b"-ERR This instance has cluster support disabled\r\n"
