"""Two voters of three serve, although one of them has a change of the members that was never committed."""

import pytest

from tests.integration.cluster import PATIENT, REPOSITORY, STEADY
from tests.integration.eventually import eventually
from tests.integration.releases import COMMITS, code_of
from tests.integration.test_membership import address, members, run, settled, voters


@pytest.fixture
def release(tmp_path):
    return code_of(COMMITS["0.7.0"], tmp_path)


def leave_uncommitted(cluster, number):
    """Let node 1 append the join of a newcomer as node 4, which no other voter hears of. Then kill them."""
    for each in (1, 2, 3):
        cluster.configure(each, **STEADY)
    cluster.start()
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


@pytest.mark.parametrize(("others", "first_joiner"), [("new", "runs"), ("0.7.0", "is gone")])
def test_an_old_leader_follows_the_member_that_has_got_the_id_of_its_joiner(
    make_cluster, request, others, first_joiner
):
    cluster = make_cluster(settings=PATIENT)
    code = REPOSITORY if others == "new" else request.getfixturevalue("release")
    cluster.nodes[2].code = cluster.nodes[3].code = code
    leave_uncommitted(cluster, 9)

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


@pytest.mark.parametrize("leader", [1, 2], ids=["new leader", "leader of 0.7.0"])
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
