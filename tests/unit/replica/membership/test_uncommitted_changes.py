"""A quorum serves although one of its nodes has a change of the members that was never committed."""

import pytest
from msgspec.structs import replace

from respraft.config import TICK_MS
from respraft.raft.membership import ChangeInProgress, IdUsed
from respraft.raft.message import (
    AppendResponse,
    HeartbeatResponse,
    PreVoteRequest,
    PreVoteResponse,
    ReadIndexResponse,
    VoteResponse,
)
from respraft.raft.ready import Role
from respraft.replica.membership.addresses import TRY_MS
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.conf_change import AddMember, MoveMember, RemoveMember
from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster
from tests.unit.replica.membership.test_membership import change, member

ELSEWHERE = "127.0.0.1:9000"
FIRST_DIRECTORY, SECOND_DIRECTORY = 104, 204
"""Two incarnations that get the id 4."""


class Dialling(Cluster):
    """A message needs a link: its sender dials the right address, and both nodes accept each other."""

    def __init__(self):
        self.addresses = {}  # Of the nodes that are not at their usual one.
        self.objections = []
        super().__init__(form=False)
        self.lose = lambda sent: sent.to not in self.nodes[sent.sender].links
        self.serves(1, 2, 3)
        assert self.leader_id() == 1
        self.newcomers |= {1, 2, 3}  # From their next start on, only their logs have addresses.

    def turn(self, node):
        before, moved = node.targets, super().turn(node)
        for peer in [each for each in node.links if before[each] != node.targets[each]]:
            node.links.discard(peer)
            node.replica.link_down(peer)
        return moved

    def link(self):
        for node in self.live():
            for peer in self.nodes.values():
                address = self.addresses.get(peer.id, member(peer.id).peer)
                is_up = peer.up and (node.targets or {}).get(peer.id) == address and self._accept(node, peer)
                if is_up and peer.id not in node.links:
                    node.links.add(peer.id)
                    node.replica.link_up(self.identity(peer))
                elif not is_up and peer.id in node.replica.membership.linked:
                    node.links.discard(peer.id)
                    node.replica.link_down(peer.id)
        self.settle()

    def _accept(self, node, peer):
        both = [peer.replica.check_peer(self.identity(node)), node.replica.check_peer(self.identity(peer))]
        self.objections += filter(None, both)
        return not any(both)

    def advance(self, ms):
        for _ in range(int(ms / TICK_MS)):
            super().advance(TICK_MS)
            self.link()

    def run_only(self, *ids):
        for node in self.nodes.values():
            if node.up and node.id not in ids:
                self.crash(node.id)
                for other in self.nodes.values():
                    other.links.discard(node.id)
            elif not node.up and node.id in ids:
                node.targets, node.links = None, set()
                self.boot(node)

    def serves(self, *ids):
        self.run_only(*ids)
        self.advance(2 * self.raft.election_timeout_ms)
        self.until(lambda: self.leader_id() and all(each.replica.has_session for each in self.live()))
        assert [self.ask(each, "SET k v") for each in ids] == [[OK]] * len(ids)

    def new_directory(self, incarnation, address):
        """Start an empty node 4, and return the request that adds it."""
        self._incarnations, self.addresses[4] = incarnation - 4, address
        self.newcomer(4).replica.membership.contact({each: member(each).peer for each in (1, 2, 3)})
        return AddMember(replace(member(4, incarnation=incarnation), peer=address))

    def leave_uncommitted(self, action, *, after_entries=0):
        """Let the leader begin a change that no other voter hears of."""
        (leader,) = [node for node in self.live() if node.core.role is Role.LEADER]
        voters, lose = leader.core.quorum.voters, self.lose
        self.lose = lambda sent: lose(sent) or (sent.sender == leader.id and sent.to in voters)
        for _ in range(after_entries):
            leader.core.propose(b"")
        self.change(leader.id, action)
        self.advance(15 * TICK_MS)
        assert leader.core.configurations.index > leader.core.commit_index
        self.lose = lose

    def replace_node_3(self, address=None):
        """Without node 1, make the voters 1, 2 and 4."""
        self.serves(2, 3)
        change(self, 2, self.new_directory(SECOND_DIRECTORY, address or member(4).peer))
        self.until(lambda: self.nodes[4].core.quorum.voters == (1, 2, 3, 4))
        assert not change(self, 2, RemoveMember(3)).code
        self.serves(2, 4)


def with_uncommitted_join(**options):
    cluster = Dialling()
    cluster.leave_uncommitted(cluster.new_directory(FIRST_DIRECTORY, member(4).peer), **options)
    return cluster


@pytest.mark.parametrize("entries", [0, 50])
@pytest.mark.parametrize("address", [None, ELSEWHERE])
def test_an_id_that_was_never_committed_may_belong_to_another_directory(address, entries):
    cluster = with_uncommitted_join(after_entries=entries)
    cluster.replace_node_3(address)
    cluster.objections.clear()
    cluster.serves(1, 4)
    assert not cluster.objections


def test_the_session_of_a_replaced_entry_makes_no_member_an_older_copy():
    cluster = Dialling()
    action = cluster.new_directory(FIRST_DIRECTORY, member(4).peer)
    cluster.crash(4)
    cluster.run_only(1, 2, 3, 4)  # Its start counter is higher than that of its successor.
    cluster.leave_uncommitted(action)
    cluster.run_only()
    cluster.run_only(1)
    assert cluster.nodes[1].replica.newest_life(4) == cluster.nodes[4].replica.identity.nonce
    cluster.replace_node_3()
    cluster.objections.clear()
    cluster.serves(1, 4)
    assert not cluster.objections


@pytest.mark.parametrize("action", [RemoveMember(2), RemoveMember(1), MoveMember(2, ELSEWHERE, "")], ids=str)
def test_a_change_at_a_higher_index_does_not_hide_a_new_member(action):
    cluster = Dialling()
    cluster.leave_uncommitted(action, after_entries=50)
    cluster.replace_node_3()
    cluster.serves(1, 4)


def test_a_change_at_a_higher_index_does_not_hide_a_moved_member():
    cluster = with_uncommitted_join(after_entries=50)
    cluster.serves(2, 3)
    moved = cluster.followers()[0].id
    cluster.change(cluster.leader_id(), MoveMember(moved, ELSEWHERE, ""))
    cluster.addresses[moved] = ELSEWHERE
    cluster.serves(1, moved)


@pytest.mark.parametrize("is_replaced", [True, False])
@pytest.mark.parametrize("moved", [1, 2])
def test_a_move_that_was_given_up_does_not_hide_the_committed_address(moved, is_replaced):
    cluster = Dialling()
    cluster.leave_uncommitted(MoveMember(moved, ELSEWHERE, ""), after_entries=50)
    cluster.run_only()
    if is_replaced:
        cluster.serves(2, 3)
    cluster.run_only(1, 2)
    cluster.advance(4 * TRY_MS)
    cluster.serves(1, 2)


def test_a_node_tells_its_committed_address_to_a_peer_that_has_never_heard_of_it():
    cluster = Dialling()
    cluster.replace_node_3()
    cluster.leader().core.transfer_leadership(4)
    cluster.until(lambda: cluster.leader_id() == 4)
    cluster.leave_uncommitted(MoveMember(4, ELSEWHERE, ""))
    cluster.run_only()
    cluster.serves(1, 4)


def test_a_committed_move_ends_the_use_of_the_old_address():
    cluster = Dialling()
    cluster.addresses[3] = ELSEWHERE
    change(cluster, 1, MoveMember(3, ELSEWHERE, ""))
    cluster.advance(200)
    cluster.serves(1, 2)
    for _ in range(3):
        cluster.advance(TRY_MS)
        assert [each.targets[3] for each in cluster.live()] == [ELSEWHERE] * 2


def test_a_node_of_a_replaced_entry_does_not_divert_the_leader_from_the_one_that_joins():
    cluster = with_uncommitted_join(after_entries=50)
    left_over = cluster.identity(cluster.nodes[4])
    cluster.serves(2, 3)
    assert [each.replica.check_peer(left_over) for each in cluster.live()] == [None, None]
    cluster.replace_node_3(ELSEWHERE)
    advice = cluster.nodes[2].replica.check_peer(left_over).text
    assert "was never committed" in advice and "repair" not in advice, "a repair would replace the member"


def test_of_two_nodes_with_one_id_the_one_that_campaigns_keeps_the_link():
    cluster = with_uncommitted_join()
    replica, first = cluster.nodes[1].replica, cluster.identity(cluster.nodes[4])
    both = first, replace(first, incarnation=SECOND_DIRECTORY, address=ELSEWHERE)
    replica.membership.heeds(4, SECOND_DIRECTORY, ReadIndexResponse(4, 9, (1, 1), 0))
    assert [replica.check_peer(each) is None for each in both] == [True, True]
    replica.membership.heeds(4, SECOND_DIRECTORY, PreVoteRequest(4, 9, 99, 8))
    assert [replica.check_peer(each) is None for each in both] == [False, True]


def test_no_answer_of_another_directory_counts():
    membership = with_uncommitted_join().nodes[1].replica.membership
    answers = PreVoteResponse(4, 9, True), VoteResponse(4, 9, True, 0), HeartbeatResponse(4, 9, 1, 0)
    for answer in (*answers, AppendResponse(4, 9, 1, 0, 0, 0)):
        assert membership.heeds(4, FIRST_DIRECTORY, answer)
        assert not membership.heeds(4, SECOND_DIRECTORY, answer)


def test_an_empty_directory_is_refused_without_advice_while_the_change_is_in_doubt():
    objection = with_uncommitted_join().nodes[1].replica.check_peer(PeerIdentity(4, SECOND_DIRECTORY, True))
    assert objection.text.endswith("Wait until a leader has decided it")
    assert not objection.removed and not objection.older_copy


def test_a_node_does_not_campaign_with_the_vote_of_another_directory():
    cluster = Dialling()
    cluster.run_only()
    cluster.nodes[2].incarnation = SECOND_DIRECTORY
    cluster.run_only(1, 2)
    for node in cluster.live():
        node.core.campaign()
    assert [node.core.role for node in cluster.live()] == [Role.PRE_CANDIDATE, Role.FOLLOWER]


def test_an_id_counts_as_used_only_when_that_is_committed():
    cluster = with_uncommitted_join()
    core = cluster.nodes[1].core
    wanted = [*core.configuration.members[:3], member(4, incarnation=SECOND_DIRECTORY)]
    with pytest.raises(ChangeInProgress):
        core.check_change(wanted)
    cluster.advance(2000)
    with pytest.raises(IdUsed):
        core.check_change(wanted)
