"""A cluster forms once, and refuses a node that lost its disk."""

from respraft.raft.message import PreVoteRequest, VoteRequest
from respraft.replica.answer import Refusal
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.conf_change import RemoveMember
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Sent


def test_a_cluster_forms_when_all_listed_members_are_connected_and_empty() -> None:
    cluster = Cluster(form=False)
    first = cluster.nodes[1]
    for peer in (2, 3):
        assert first.core.configuration is None
        first.replica.link_up(PeerIdentity(peer, cluster.nodes[peer].incarnation, True))
        cluster.turn(first)
    configuration = first.core.configuration
    assert configuration is not None
    assert [(m.id, m.incarnation) for m in configuration.members] == [(1, 101), (2, 102), (3, 103)]


def test_no_cluster_forms_if_a_member_is_not_empty() -> None:
    cluster = Cluster(form=False)
    first = cluster.nodes[1]
    first.replica.link_up(PeerIdentity(2, 102, True))
    first.replica.link_up(PeerIdentity(3, 103, False))
    cluster.advance(3000)
    assert first.core.configuration is None


def test_a_member_that_has_disconnected_does_not_count() -> None:
    cluster = Cluster(form=False)
    first = cluster.nodes[1]
    first.replica.link_up(PeerIdentity(2, 102, True))
    first.replica.link_down(2)
    first.replica.link_up(PeerIdentity(3, 103, True))
    cluster.turn(first)
    assert first.core.configuration is None


def test_only_the_node_with_the_lowest_id_forms_the_cluster() -> None:
    cluster = Cluster(form=False)
    second = cluster.nodes[2]
    second.replica.link_up(PeerIdentity(1, 101, True))
    second.replica.link_up(PeerIdentity(3, 103, True))
    cluster.advance(3000)
    assert second.core.configuration is None


def test_a_single_node_forms_and_serves_alone() -> None:
    cluster = Cluster(1)
    assert cluster.ask(1, "SET k v", "GET k") == [OK, b"v"]
    assert cluster.ask(1, "GET k") == [b"v"]


def test_a_node_that_lost_its_disk_is_refused_by_members() -> None:
    cluster = Cluster()
    wiped = PeerIdentity(2, 999, True)
    objection = cluster.nodes[1].replica.check_peer(wiped)
    assert objection is not None
    assert "node id 2" in objection.text and "under an id that has not been used" in objection.text
    assert not objection.removed
    assert cluster.nodes[1].replica.check_peer(PeerIdentity(2, 102, False)) is None


def test_unknown_peers_are_refused_before_and_after_the_cluster_has_formed() -> None:
    for cluster in (Cluster(form=False), Cluster()):
        assert cluster.nodes[1].replica.check_peer(PeerIdentity(9, 109, True)) is not None


def test_nodes_that_list_other_members_do_not_form_a_cluster_together() -> None:
    cluster = Cluster(form=False)
    check = cluster.nodes[3].replica.check_peer
    own = cluster.nodes[3].replica.membership.founders
    assert own == (1, 2, 3)
    # Node 1 would form a cluster of {1, 3} and node 2 one of {2, 3}. Node 3 would get two different entries
    # 1.
    for node_id, theirs in ((1, (1, 3)), (2, (2, 3)), (1, (1, 2, 3, 4))):
        objection = check(PeerIdentity(node_id, 100 + node_id, True, founders=theirs))
        assert objection is not None and not objection.removed
        assert f"node id {node_id} has nodes {', '.join(map(str, theirs))} in its" in objection.text
        assert "its peer has nodes 1, 2, 3. No cluster" in objection.text
    assert check(PeerIdentity(1, 101, True, founders=own)) is None


def test_a_list_counts_until_the_cluster_has_formed() -> None:
    cluster = Cluster()
    node = cluster.nodes[1].replica
    assert node.membership.founders == ()
    assert node.check_peer(PeerIdentity(2, 102, True, founders=(2, 3))) is None


def test_messages_of_another_incarnation_do_not_reach_the_core() -> None:
    cluster = Cluster()
    node = cluster.followers()[0]
    term = node.core.term
    request = VoteRequest(3 if node.id != 3 else 2, term + 50, 10_000, term + 49, True)
    cluster.deliver(Sent(node.id, request.sender, 999, request))
    cluster.settle()
    assert node.core.term == term


def test_a_refused_node_tells_its_clients_at_once_and_executes_nothing() -> None:
    cluster = Cluster(form=False)
    node = cluster.nodes[2]
    cluster.submit(2, "early", ["SET k v"])
    cluster.submit(2, "reader", ["GET k"])
    node.replica.refused(1, "the data directory of node id 2 is not the one it knows", removed=False)
    cluster.turn(node)
    assert node.replies("early") == node.replies("reader") == [Refusal.NO_CLUSTER]
    assert cluster.ask(2, "SET k v") == [Refusal.NO_CLUSTER]
    assert cluster.ask(2, "GET k") == [Refusal.NO_CLUSTER]
    assert node.replica.status().refused


def test_two_nodes_without_disks_form_no_second_cluster() -> None:
    cluster = Cluster()
    remembers = cluster.nodes[3]
    cluster.ask(3, "SET k v")
    empty = Cluster(form=False)  # The same ids, with nothing on disk.
    first = empty.nodes[1]
    first.replica.link_up(PeerIdentity(2, 102, True))
    first.replica.link_up(PeerIdentity(3, remembers.incarnation, remembers.core.last_index == 0))
    empty.advance(5000)
    assert first.core.configuration is None
    assert empty.ask(1, "SET k other") in ([], [Refusal.NO_LEADER])


def test_a_founder_without_a_log_follows_a_leader_that_has_replaced_a_listed_node() -> None:
    cluster = Cluster(form=False)
    founder = cluster.nodes[3]
    newer = PeerIdentity(4, 104, False, origin=101, address="127.0.0.1:7104", configured_at=7)
    assert founder.replica.check_peer(newer) is None
    assert founder.replica.check_peer(PeerIdentity(4, 104, True)) is not None, "it belongs to no cluster"
    cluster.turn(founder)
    assert founder.targets is not None and 4 not in founder.targets, "it may be of another cluster"
    cluster.deliver(Sent(3, 4, 104, PreVoteRequest(4, 9, 8, 8)))
    founder.replica.tick()
    cluster.turn(founder)
    assert founder.targets[4] == "127.0.0.1:7104"


def test_a_founder_connects_only_to_its_list_before_the_cluster_has_formed() -> None:
    cluster = Cluster(form=False)
    founder = cluster.nodes[3]
    cluster.turn(founder)
    foreign = PeerIdentity(2, 902, False, origin=901, address="127.0.0.1:9102", configured_at=1_000)
    assert founder.replica.check_peer(foreign) is None, "it refuses this node by itself"
    cluster.turn(founder)
    assert founder.targets is not None and founder.targets[2] == "127.0.0.1:7102"


def test_two_formed_clusters_of_one_name_refuse_each_others_nodes_and_remove_none() -> None:
    ours, theirs = Cluster(), Cluster(incarnations=900)
    theirs.change(theirs.leader_id(), RemoveMember(3))
    theirs.advance(500)
    assert theirs.nodes[1].replica.status().removed is False
    for node_id in (2, 3):  # The other cluster has a node 2, and has removed its node 3.
        visitor = ours.nodes[node_id]
        objection = theirs.nodes[1].replica.check_peer(ours.identity(visitor))
        assert objection is not None and "another cluster" in objection.text
        visitor.replica.refused(1, objection.text, removed=objection.removed)
        assert ours.ask(node_id, "SET k v") == [OK]


def test_a_founder_is_not_removed_by_another_cluster_that_has_removed_its_id() -> None:
    ours, theirs = Cluster(form=False), Cluster(incarnations=900)
    theirs.change(theirs.leader_id(), RemoveMember(3))
    theirs.advance(500)
    founder = ours.nodes[3]
    objection = theirs.nodes[1].replica.check_peer(ours.identity(founder))
    assert objection is not None and not objection.removed
    founder.replica.refused(1, objection.text, removed=objection.removed)
    ours.form()
    assert ours.ask(3, "SET k v") == [OK]


def test_a_node_that_joins_is_not_removed_by_another_cluster_that_has_removed_its_id() -> None:
    ours, theirs = Cluster(2), Cluster(incarnations=900)
    theirs.change(theirs.leader_id(), RemoveMember(3))
    theirs.advance(500)
    objection = theirs.nodes[1].replica.check_peer(ours.identity(ours.newcomer(3)))
    assert objection is not None and not objection.removed
