"""Membership: whether this node belongs to a cluster, which peers it connects to, and which ones it accepts.

A node is in one of these states:

    waiting ──INIT─────────────────────────────────────────────> member ──> removed
        └────JOIN──> joining ──(its log says that it was added)─────^
    listed ──(all listed members are connected: bootstrap.py)───────^

* **Waiting**: the log has no configuration, and `cluster.members` is empty. The node serves no clients.
* **Joining**: the node has an id, and has asked a member to add it. It connects to the members that it was
  told about, and accepts every node of that cluster, because it does not know which one leads.
* **Removed**: the node's own log says so, or a member said so in a handshake. The node starts no elections,
  connects to nobody, and tells its clients.

The node connects to the members of the newest configuration in its log, and of the committed one while the
newest may still be replaced. It also connects to nodes that its log may lack, and after a start it tries the
addresses of `cluster.members` (`addresses.py`).

Changes of the membership are in `reconfiguration.py`. This module sends and receives their messages.
"""

import logging
from collections.abc import Callable, Mapping
from typing import Final

from respraft.config import Config
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import (
    COUNT_MAX,
    NOBODY,
    AppendRequest,
    HeartbeatRequest,
    Index,
    NodeId,
    PreVoteRequest,
    ReadIndexResponse,
    Rollback,
    TimeoutNow,
    VoteRequest,
)
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Client
from respraft.replica.membership.addresses import PeerAddresses
from respraft.replica.membership.bootstrap import (
    CLAIMED,
    WAS_REMOVED,
    Bootstrap,
    Objection,
    PeerIdentity,
    check_peer,
)
from respraft.replica.membership.conf_change import Action, RemoveMember, outcome_of
from respraft.replica.membership.reconfiguration import Asker, Reconfigurator
from respraft.replica.message import AdminRequest, AdminResponse, ForwardRefusal
from respraft.replica.status import Identity, ReplicaMessage

_log: Final = logging.getLogger("respraft.replica")

MESSAGES_OF_LEADERS: Final = frozenset(
    {
        AppendRequest,
        HeartbeatRequest,
        PreVoteRequest,
        VoteRequest,
        TimeoutNow,
        ReadIndexResponse,
        ForwardRefusal,
        AdminResponse,
    }
)
"""Messages that only leaders and candidates send."""

_PROOFS_OF_A_VOTE: Final = frozenset({AppendRequest, HeartbeatRequest, PreVoteRequest, VoteRequest})
"""The sender of these is a voter in its own log. Others may be refusals of a node that is taken for one."""

Send = Callable[[NodeId, AdminRequest | AdminResponse], None]


class Membership:
    def __init__(self, *, identity: Identity, config: Config, core: RaftNode, send: Send) -> None:
        """Begin in the state that the log and the configuration file describe.

        Args:
            identity: This node's identity. The id is NOBODY before the node belongs to a cluster.
            config: Has `cluster.members` and timeouts.
            core: Has the configurations of the log, and carries changes out.
            send: Queues a message to another node.
        """
        self.refused: str | None = None
        """Why the cluster refuses this node; None: it does not."""
        self.removed = False
        """This node was removed from its cluster. `refused` has the text."""
        self.needs_names: Callable[[], bool] = lambda: False
        """See `bootstrap.check_peer`."""
        self.is_claimed: Callable[[], bool] = lambda: False
        """Tells whether a running cluster of the same name has lately sought this node."""
        self.awaits_dials: Callable[[], bool] = lambda: False
        """Tells whether such a cluster may not have had the time for that."""
        self.on_role: Callable[[bool], None] = lambda _voter: None
        """Called for each applied configuration that keeps this node. A future voter counts as a voter."""
        self._applied: Configuration | None = None
        self.has_yielded = False
        """Another cluster has this node's place, or a later state of its own. It takes part in nothing."""
        self.is_superseded = False
        """A member was recovered into another cluster. `refused` has the text, until that one is removed."""
        self._has_joined = self._has_left = False  # See `lets_apply`.
        self._node_id = identity.node_id
        self._incarnation = core.incarnation = identity.incarnation
        self._core = core
        self._send = send
        listed = {member.id: member.peer for member in config.cluster.members}
        # False for a node that replaces a listed one: it has a new id, and joins.
        self._listed = identity.node_id in listed
        self._contacts = listed if self._listed else {}
        own = listed.get(identity.node_id)
        has_moved = own == config.announced[0] and own != self.own_address[0]
        self._looks_first = bool(config.cluster.join)  # For a cluster that exists, before it forms one.
        self._asker = Asker(
            identity.start_counter, park_ms=config.client.park_ms, resend_ms=config.raft.election_timeout_ms
        )
        self._reconfigurator = Reconfigurator(core, self._respond)
        self.linked: dict[NodeId, PeerIdentity] = {}
        """The peers to which this node is connected."""
        self._peer_addresses = PeerAddresses(core, listed, has_moved=has_moved)
        self._dialled: tuple[object, ...] = ()  # What `_addresses` was computed from.
        self._addresses: dict[NodeId, str] = {}  # The nodes to connect to.
        self._answers: list[Answer] = []
        self._bootstrap = (
            Bootstrap(identity.node_id, identity.incarnation, config.cluster.members)
            if core.configuration is None and self._listed
            else None
        )

    # -- The state of this node ----------------------------------------------------------------------

    @property
    def closed(self) -> bool:
        """Return whether this node cannot serve clients: it has no cluster, or its cluster refuses it."""
        if self.refused is not None:
            return True
        return self._core.configuration is None and not self._listed

    @property
    def waiting(self) -> bool:
        """Return whether this node belongs to no cluster and does not know one."""
        return self._core.configuration is None and not self._contacts

    @property
    def joining(self) -> bool:
        """Return whether this node has an id and waits to be added to a cluster."""
        return self._core.configuration is None and not self._listed and self._node_id != NOBODY

    def lets_apply(self) -> bool:
        """Tell whether this node may apply entries: a committed one on its disk has added it, and no applied
        one has removed it. Any other node is not asked before an entry is dropped (`bad_entries/`)."""
        if not self._has_joined:
            history, node_id = self._core.configurations, self._node_id
            known = history.committed
            if known is None:
                return True
            if history.committed_index <= self._core.log.stable_index:
                self._has_joined = known.member(node_id) is not None or node_id in known.removed_ids
        return self._has_joined and not self._has_left

    @property
    def newest(self) -> Configuration | None:
        """Return the newest configuration in the log, which need not be committed."""
        return self._core.configuration

    @property
    def origin(self) -> int:
        """Return the number that identifies this node's cluster (`Configuration.origin`); 0: none.

        The configuration need not be committed, because a cluster is founded only once. That of
        `respraft recover` counts from the start, before the node has elected itself.
        """
        newest = self._core.configuration
        return 0 if newest is None else newest.origin

    @property
    def founders(self) -> tuple[NodeId, ...]:
        """Return the members with which this node waits to form a cluster; () if it does not."""
        return tuple(sorted(self._contacts)) if self._listed and not self._core.configurations.known() else ()

    @property
    def own_address(self) -> tuple[str, Index]:
        """Return this node's newest peer address, and the index of the newest configuration.

        ("", 0): no configuration that may still count has this node.
        """
        configurations = self._core.configurations
        member = configurations.member(self._node_id)
        return (member.peer, configurations.index) if member is not None else ("", 0)

    @property
    def committed_address(self) -> str:
        """Return this node's peer address before a move that may not be committed; "": there is none."""
        known = self._core.configurations.known()
        member = known[0].member(self._node_id) if known else None
        return member.peer if member is not None and member.peer != self.own_address[0] else ""

    @property
    def invited(self) -> tuple[NodeId, ...]:
        """Return the nodes that this leader tries to reach in order to add them."""
        return tuple(sorted(self._reconfigurator.invited))

    @property
    def rollback(self) -> Rollback | None:
        """The proof that this node has lost entries, until it has regained them (`raft/rollback.py`)."""
        return self._core.rollback

    @rollback.setter
    def rollback(self, rollback: Rollback) -> None:
        self._core.rollback, self._core.regained_index = rollback, 0

    def give_up_vote(self) -> None:
        """Never vote or lead again: a peer has refused this node as an older copy (`rollback_check.py`).

        Peers whose logs are behind may still accept it.
        """
        self.rollback = Rollback(NOBODY, COUNT_MAX, COUNT_MAX)
        if self._core.role is not Role.FOLLOWER:
            self._core.become_follower(self._core.term, NOBODY)

    def adopt(self, node_id: NodeId) -> None:
        """Take an id, which may replace an earlier one while this node is not a member."""
        assert self._core.configuration is None, "a member keeps its id"
        if self._listed and node_id != self._node_id:  # The cluster exists, and has refused the listed id.
            self._listed, self._bootstrap, self.refused = False, None, None
        self._node_id = node_id
        self._dialled = ()

    def contact(self, members: Mapping[NodeId, str]) -> None:
        """Connect to these members of the cluster that this node joins, until the log has a configuration."""
        if not self._listed:  # Otherwise they name the founders, and the leader tells its own address.
            self._contacts = dict(members)
            self._dialled = ()

    @property
    def can_form(self) -> bool:
        """Return whether this node forms the cluster, and all listed members are connected and empty."""
        return self._bootstrap is not None and self._bootstrap.configuration() is not None

    def form(self, *, none_answers: bool = False) -> None:
        """Form the cluster if this node has to do it and all listed members are connected.

        With `cluster.join`, the caller must also have found that no cluster answers there.
        """
        if self._bootstrap is None:
            return
        core = self._core
        if core.configuration is not None:
            self._bootstrap = None  # The cluster has formed.
            self.refused = None
            return
        configuration = self._bootstrap.configuration()
        has_looked = none_answers or not self._looks_first
        if configuration is not None and has_looked and not (self.awaits_dials() or self.is_claimed()):
            _log.info("all %d members are connected: forming the cluster", len(configuration.members))
            core.bootstrap(configuration)
            core.campaign()

    def found(self, peer: str, client: str) -> None:
        """Found a cluster of this node alone, with these addresses.

        Raises:
            AlreadyStarted: This node has a log, or has been in an election.
        """
        member = Member(self._node_id, peer, client, self._incarnation, voter=True)
        self._core.bootstrap(Configuration(members=(member,), origin=self._incarnation))
        self._core.campaign()

    def expel(self, text: str) -> None:
        """Stop taking part: this node was removed from its cluster."""
        self.refused = text
        self.removed = True
        self._core.retire()
        self._answers += self._asker.refuse_all(Refusal.NO_CLUSTER)

    # -- Peers ---------------------------------------------------------------------------------------

    def check_peer(self, peer: PeerIdentity, newest_life: int) -> Objection | None:
        """Return why `peer` must be refused, or None; see `bootstrap.check_peer`."""
        objection = self._objection(peer, newest_life)
        if objection is None and self._peer_addresses.is_namesake(peer):  # It would take the member's link.
            return Objection(f"another data directory has a vote as node id {peer.node_id}")
        if objection is None:
            self._peer_addresses.introduced(peer)
        return objection

    def _objection(self, peer: PeerIdentity, newest_life: int) -> Objection | None:
        if self.has_yielded:
            return Objection(f"node {self._node_id} serves nobody: {self.refused}")
        if self.founders and peer.founders and self.is_claimed():
            return Objection(CLAIMED.format(self._node_id))
        if self.joining or (peer.node_id == self._removed_leader and self._is_linked(peer)):
            return None
        invited = {member.id: member.incarnation for member in self._reconfigurator.invited.values()}
        return check_peer(
            self._core.configurations,
            self._contacts,
            self.founders,
            invited,
            peer,
            newest_life,
            self.needs_names(),
        )

    def heeds(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> bool:
        """Return whether this node accepts `message` from a peer. The handshake has checked the peer before.

        A member may send every message. Another node may be a member of a configuration that has not arrived
        here yet, and may already lead. So it may send the messages of leaders and candidates, and no others.
        That includes a node whose id an uncommitted entry gives to another data directory.
        """
        if self._core.quorum.incarnations.get(sender) == incarnation:
            return True
        known = self._core.configurations.known()
        if known:
            member = known[0].member(sender)
            if member is not None and member.incarnation != incarnation:
                return False
            if sender in known[0].removed_ids and sender != self._removed_leader:
                return False
        is_of_leader = type(message) in MESSAGES_OF_LEADERS and not self.has_yielded
        if is_of_leader and type(message) in _PROOFS_OF_A_VOTE:
            self._peer_addresses.awaits_answers(sender, incarnation)
        return is_of_leader or not known

    def link_up(self, peer: PeerIdentity) -> None:
        """Note that this node is connected to `peer`."""
        if self._bootstrap is not None:
            self._bootstrap.link_up(peer)
        self.linked[peer.node_id] = peer
        if peer.node_id in self._addresses:
            self._peer_addresses.answered(peer, self._addresses[peer.node_id])
        self._reconfigurator.linked(self.linked)

    def link_down(self, peer: NodeId) -> None:
        """Note that the connection to `peer` has ended."""
        if self._bootstrap is not None:
            self._bootstrap.link_down(peer)
        self.linked.pop(peer, None)

    def link_refused(self, peer: NodeId, text: str, *, removed: bool) -> bool:
        """Note that a peer refuses this node. Return whether this node must stop serving clients.

        It must stop if it was removed, or if it has no log yet. Otherwise the peer's own log may be behind.
        """
        self._reconfigurator.link_refused(peer, text)
        if removed:
            self.expel(text)
            return True
        if self._core.configuration is not None or self.joining or self.refused == text:
            return False
        self.refused = text
        return True

    def changed_targets(self) -> dict[NodeId, str] | None:
        """Return the nodes to connect to and their addresses, if that has changed since the last call."""
        configurations = self._core.configurations
        made_from = (
            configurations.current,
            configurations.committed,
            self.invited,
            self._removed_leader,
            self.removed and self._core.role is not Role.LEADER,
            self._peer_addresses.chosen(),
        )
        before = self._dialled
        if before and all(now is was or now == was for now, was in zip(made_from, before, strict=True)):
            return None
        self._dialled = made_from
        self._addresses = self._targets()
        return self._addresses

    @property
    def _removed_leader(self) -> NodeId:
        """Return the leader if it was removed and is still transferring leadership; else NOBODY.

        It needs this node's answers until the leadership transfer is complete.
        """
        leader, configuration = self._core.leader, self._core.configuration
        if leader == NOBODY or configuration is None or configuration.member(leader) is not None:
            return NOBODY
        return leader

    def _is_linked(self, peer: PeerIdentity) -> bool:
        linked = self.linked.get(peer.node_id)
        return linked is not None and linked.incarnation == peer.incarnation

    def _targets(self) -> dict[NodeId, str]:
        if self.removed and self._core.role is not Role.LEADER:
            return {}
        targets = dict(self._contacts) if self._core.configuration is None else {}
        if self._removed_leader in self._addresses:
            targets[self._removed_leader] = self._addresses[self._removed_leader]
        targets.update(self._peer_addresses.chosen())
        targets.update({member.id: member.peer for member in self._reconfigurator.invited.values()})
        targets.pop(self._node_id, None)
        return dict(sorted(targets.items()))

    # -- Changes -------------------------------------------------------------------------------------

    def ask(self, client: Client, action: Action, now_ms: float, timeout_ms: float) -> Refusal | None:
        """Have the leader carry out a change.

        Args:
            client: Gets one `Answer` with a `ChangeDone` or a refusal.
            action: See `conf_change.py`.
            now_ms: Monotonic.
            timeout_ms: After this time, the client is told that the outcome is unknown.

        Returns:
            None, or a refusal: nothing was or will be changed.
        """
        if self.closed and not (self.is_superseded and isinstance(action, RemoveMember)):
            return Refusal.NO_CLUSTER
        return self._asker.ask(client, action, now_ms, timeout_ms)

    def learners(self) -> list[NodeId]:
        """Return the members without a vote."""
        quorum = self._core.quorum
        return [each for each in quorum.incarnations if each not in quorum.voters]

    def would_remove(self, node_id: NodeId) -> bool:
        """See `Reconfigurator.would_remove`."""
        return self._reconfigurator.would_remove(node_id)

    def on_request(self, request: AdminRequest, now_ms: float) -> None:
        """Carry out a change that a node asks for, if this node leads."""
        self._reconfigurator.execute(request, self.linked, now_ms)

    def on_response(self, response: AdminResponse) -> None:
        """Take the leader's answer to a change that this node has asked for."""
        self._answers += self._asker.answered(response.sender, response)

    def tick(self, now_ms: float) -> None:
        """Check all timeouts."""
        self._reconfigurator.tick(now_ms)
        has_leader = self._core.leader == self._node_id or self._core.leader in self.linked
        self._peer_addresses.tick(now_ms, self.linked, has_leader=has_leader)
        if self._asker.asked:
            self._answers += self._asker.tick(now_ms)

    def flush(self, now_ms: float) -> None:
        """Send the leader the changes that clients wait for. Call this once per turn."""
        if not self._asker.asked:
            return
        core = self._core
        for token, action in self._asker.due(core.leader, core.term, now_ms):
            request = AdminRequest(self._node_id, core.term, token, action)
            if core.role is Role.LEADER:
                self.on_request(request, now_ms)
            else:
                self._send(core.leader, request)

    def applied(self, index: Index, configuration: Configuration | None) -> bool:
        """Answer the clients whose changes are complete. Call this once per turn.

        Args:
            index: The last applied entry.
            configuration: The configuration of the applied state.

        Returns:
            Whether this configuration has removed this node.
        """
        if self._asker.asked:
            self._answers += self._asker.applied(self._node_id, index, configuration)
        if configuration is not self._applied and configuration is not None:
            self._applied = configuration
            for member in outcome_of(configuration):
                if member.id == self._node_id:
                    self.on_role(member.voter)
        self._has_left = configuration is not None and self._node_id in configuration.removed_ids
        if self._has_left and not self.removed:
            self.expel(f"node id {self._node_id} {WAS_REMOVED}")
            return True
        return False

    def take_answers(self) -> list[Answer]:
        """Return the answers for clients of this node since the last call."""
        answers, self._answers = self._answers, []
        return answers

    def _respond(self, to: NodeId, response: AdminResponse) -> None:
        if to == self._node_id:
            self.on_response(response)
        else:
            self._send(to, response)
