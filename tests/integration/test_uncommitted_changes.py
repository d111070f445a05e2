"""Two voters of three serve, although one of them has a change of the members that was never committed."""

from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path

import pytest

import respraft
from examples.counter import Counter
from tests.integration.cluster import PATIENT, REPOSITORY, STEADY
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK, free_ports
from tests.integration.releases import previous_code
from tests.integration.test_library import STEADY_MS, Nodes
from tests.integration.test_membership import address, members, run, settled, voters


@pytest.fixture
def release(tmp_path):
    return previous_code(tmp_path)


def leave_uncommitted(cluster, number, start):
    """Let node 1 append the join of a newcomer as node 4, which no other voter hears of. Then kill them."""
    for each in (1, 2, 3):
        cluster.configure(each, **STEADY)
    start()
    assert cluster.leader() == 1
    cluster.newcomer(number)
    for each in (2, 3):
        cluster.pause(each)
        cluster.wait_paused(each)
    with cluster.client(number) as client:
        connection = client.connection_pool.get_connection()
        connection.send_command("RAFT.CLUSTER", "JOIN", address(cluster, 1))
        eventually(lambda: 4 in [each["id"] for each in cluster.status(number)["members"]])
        eventually(lambda: (status := cluster.status(1))["members"][0]["match_index"] == status["last_index"])
        cluster.kill(1, 2, 3, number)
    for each in (1, 2, 3):
        cluster.configure(each)


@pytest.mark.parametrize(("others", "first_joiner"), [("new", "runs"), ("previous", "is gone")])
def test_an_old_leader_follows_the_member_that_has_got_the_id_of_its_joiner(
    make_cluster, request, others, first_joiner
):
    cluster = make_cluster(settings=PATIENT)
    code = REPOSITORY if others == "new" else request.getfixturevalue("release")
    cluster.nodes[2].code = cluster.nodes[3].code = code
    leave_uncommitted(cluster, 9, cluster.start)

    cluster.start(2, 3)
    if first_joiner == "runs":
        cluster.launch(9)
        cluster.wait_listening(9)
    cluster.newcomer(4, code)
    assert run(cluster, 4, "RAFT.CLUSTER", "JOIN", address(cluster, 2)) == "OK"
    assert run(cluster, 2, "RAFT.NODE", "REMOVE", 3) == "OK"
    assert run(cluster, 4, "SET", "last", "yes")
    cluster.kill(2, 3)

    cluster.start(1)
    assert run(cluster, 1, "GET", "last") == "yes"
    assert run(cluster, 4, "INCR", "again") == 1
    assert voters(cluster, 1) == {1, 2, 4}
    assert "--rejoin" not in cluster.log_text(4)


def test_a_node_of_a_group_follows_the_second_node_with_an_id(tmp_path):
    with Sharded(tmp_path) as sharded:
        group = sharded[2]
        leave_uncommitted(group, 4, lambda: sharded.start().create())
        group.wipe(4)
        group.start(2, 3)
        key = sharded.key_of(2)
        group.newcomer(4)  # At other addresses than the first one.
        assert run(group, 4, "RAFT.CLUSTER", "JOIN", address(group, 2)) == "OK"
        assert run(group, 2, "RAFT.NODE", "REMOVE", 3) == "OK"
        assert run(group, 4, "INCR", key) == 1
        group.kill(2, 3)

        group.start(1)
        assert [run(group, each, "INCR", key) for each in (1, 4)] == [2, 3]
        sharded.wait_until_known(2, by=1)


def test_a_node_of_the_library_follows_the_second_node_with_an_id(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, raft=respraft.RaftConfig(election_timeout_ms=STEADY_MS))
    first, second = [respraft.Member(4, f"{LOOPBACK}:{port}") for port in free_ports(2)]

    with ExitStack() as stack:
        stack.callback(nodes.stop)
        nodes.start()
        leader = nodes.all[0]
        assert nodes.leader() is leader
        assert [node.write(b"1") for node in nodes.all] == [1, 2, 3]
        for follower in nodes.followers():
            follower.stop()
        stack.enter_context(joiner(nodes, first, tmp_path / "first"))
        with pytest.raises(respraft.OutcomeUnknown):
            leader.set_members([*nodes.members, replace(first, voter=False)], timeout=0.2)
        eventually(lambda: len(leader.status().members) == 4, what="node 1 appends the join")

    nodes.raft = respraft.RaftConfig()
    with nodes.new_node(1) as old:
        assert old.status().members[-1].peer == first.peer
    wanted = (*nodes.members[:2], second)
    with joiner(nodes, second, tmp_path / "second") as new:
        with nodes.new_node(2) as two, nodes.new_node(3):
            two.set_members(wanted)
            assert new.write(b"1") == 4
        with nodes.new_node(1) as old:
            assert [old.write(b"1"), new.write(b"1")] == [5, 6]
            assert old.status().members == wanted


def joiner(nodes: Nodes, member: respraft.Member, directory: Path) -> respraft.Node:
    listed = nodes.configuration(member.id)
    return respraft.Node(
        Counter(),
        replace(listed, directory=directory, members=(), join=nodes.members, peer_listen=member.peer),
    )


@pytest.mark.parametrize("leader", [1, 2], ids=["new leader", "previous leader"])
def test_nodes_of_two_releases_join_move_and_leave(make_cluster, release, leader):
    cluster = make_cluster(settings={**PATIENT, **STEADY})
    cluster.nodes[2].code = release
    cluster.start()
    assert run(cluster, 1, "RAFT.TRANSFER_LEADER", leader) == "OK"
    for number, code in ((4, release), (5, REPOSITORY)):
        cluster.newcomer(number, code)
        assert run(cluster, number, "RAFT.CLUSTER", "JOIN", address(cluster, 3)) == "OK"
        assert run(cluster, number, "INCR", "n")
        cluster.stop(number)
        cluster.move(number)
        cluster.start(number)
        assert run(cluster, number, "INCR", "n")
    for gone in (3, leader):
        assert run(cluster, 5, "RAFT.NODE", "REMOVE", gone) == "OK"
    eventually(lambda: settled(cluster, 4, {3 - leader, 4, 5}))
    assert [run(cluster, each, "INCR", "n") for each in members(cluster, 4)] == [5, 6, 7]
