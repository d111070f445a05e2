"""One node of a Raft cluster, without I/O. This is the interface for drivers.

The driver calls the methods of `RaftNode` when something happens: a message arrives, a tick passes, a client
proposes or reads, a write is durable, a link ends. At the end of each turn it calls `take_ready()`, which
returns everything that is to be done. `ready.py` describes this contract.

Nothing here blocks, reads a clock, or creates random numbers other than with the generator that it was given.
So the same calls always give the same results.

This class is not thread-safe. A failed assertion means a bug in this package or a driver that breaks the
contract. The process must then stop, because its state cannot be trusted.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from respraft.raft import election, follower, leader, membership, rollback, transfer, violations, vouching
from respraft.raft.configuration import ChangeId, Configuration, Member
from respraft.raft.message import (
    KIND_CONFIGURATION,
    NOBODY,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
    PreVoteRequest,
    PreVoteResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.ready import AlreadyStarted, NotLeader, Ready, Role
from respraft.raft.state import RaftState
from respraft.raft.status import PeerStatus, RaftStatus

COMMITTED_BYTES_MAX: Final = 256 << 10
"""Limit for the payload bytes in one `Ready.committed`. A larger entry is handed out alone."""


class RaftNode(RaftState):
    """The interface for drivers.

    Drivers may also read role, term, leader, configuration, commit_index and last_index.

    To restart a node, build it from the durable log and hard state. The `RaftLog` must know which index the
    state machine has applied. `configuration` is the one *as of this applied index*, or None if there was
    none. The node finds newer configurations in the log.
    """

    # Inputs

    def tick(self) -> None:
        """Note that one tick has passed. Pass in messages that have already arrived before this call."""
        self.ticks += 1
        self.clock.tick()
        if self.role is Role.LEADER:
            leader.tick(self)
        else:
            election.tick(self)

    def idle_ticks(self) -> int:
        """Return how many of the next ticks would only count the time, if no input arrives.

        The driver may leave them out, and call `pass_ticks` before the next input or tick.
        """
        log = self.log
        if self.write_in_flight is not None or log.applied_index != log.last_index or self.leader == NOBODY:
            return 0
        if self.role is Role.LEADER:
            return leader.idle_ticks(self)
        # Ticks that were left out also count if the whole host was paused meanwhile. That must not be enough
        # for an election.
        return max(
            0, min(self.election_tick - self.ticks - 1, (self.silence.ticks or self.election_ticks) // 2)
        )

    def pass_ticks(self, count: int) -> None:
        """Note that ticks have passed which `idle_ticks` has allowed to leave out."""
        self.ticks += count

    def step(self, message: Message) -> None:
        """Take one message of a peer. The driver has checked that the link belongs to `message.sender`.

        Raises:
            Violation: No correct peer sends this now. Nothing has changed. End the link.
        """
        violations.check(self, message)
        if message.sender == self.silence.lost_leader:
            self.silence.hear_lost_leader(self.clock.monotonic_ms)
        if type(message) is HeartbeatRequest:
            rollback.look_for_proof(self, message)
        if message.term != self.term and not _is_hypothetical(message):
            if message.term < self.term:
                self._answer_older_term(message)
                return
            if not self._adopt_term(message):
                return
        _STEPS[type(message)](self, message)

    def propose(self, payload: bytes) -> Index:
        """Append an entry on the leader. Return its index.

        The entry counts when it comes back in `Ready.committed`. If this node loses leadership before that,
        another entry may be committed at this index.

        Raises:
            NotLeader: Nothing was appended. Also raised while leadership is being transferred.
        """
        if not self.takes_proposals:
            raise NotLeader
        return leader.append(self, payload)

    @property
    def takes_proposals(self) -> bool:
        """Whether this node leads and is not transferring leadership."""
        return self.role is Role.LEADER and self.transfer is None

    @property
    def may_apply(self) -> bool:
        """Whether the current term is on disk.

        Otherwise a crash could erase the term after this node applied an entry, and the node would then
        follow an older leader that lacks the entry.
        """
        return self.durable_term == self.term

    def read_index(self, token: object) -> None:
        """Ask for the index that must be applied before a new read may run. A later `Ready` has the answer.

        Raises:
            NotLeader: Ask the leader with a `ReadIndexRequest`.
        """
        if self.role is not Role.LEADER:
            raise NotLeader
        self.reads.add(NOBODY, token)

    def persisted(self, number: int) -> None:
        """Note that write `number` is durable. Then send its messages, except those of an older term."""
        self.end_write(number)
        if self.role is Role.LEADER:
            leader.advance_commit(self)
            leader.vouch(self)
        elif self.role is Role.CANDIDATE:
            election.own_vote_durable(self)
        else:
            vouching.commit(self)

    def applied(self, index: Index) -> None:
        """Note that the state machine has applied everything up to `index`."""
        self.log.applied_to(index)

    def expect_commit(self, peer: NodeId, index: Index) -> None:
        """Tell this leader that clients of `peer` wait for `index`, so that it reports this commit at once.

        A driver that always calls this may set `reports_commits_at_once` to False. Then the leader tells
        other peers about a commit with the next entries, or after a tick at the latest.
        """
        leader.expect_commit(self, peer, index)

    def heartbeat_now(self) -> None:
        """Let a leader whose tick is late send a heartbeat now, so that no follower starts an election."""
        self.heartbeat_tick = self.ticks

    def keepalives(self) -> list[tuple[NodeId, Message]]:
        """Return messages that prevent an election while the driver takes no input. This changes nothing.

        They are heartbeats, or an echo, of round 0. So they confirm no read and extend no lease.
        """
        if self.role is Role.LEADER:
            return leader.keepalives(self)
        if self.leader == NOBODY:
            return []
        return [(self.leader, HeartbeatResponse(self.node_id, self.term, 0, self.clock.wall_ms))]

    def peer_unreachable(self, peer: NodeId) -> None:
        """Note that the link to a peer has ended. Messages that were sent on it may be lost."""
        leader.peer_unreachable(self, peer)

    def install_snapshot(self, install: InstallSnapshot, *, state_is_wrong: bool = False) -> None:
        """Install a received snapshot, unless this node's own log makes it unnecessary.

        `state_is_wrong`: the state machine needs the snapshot whatever the log has. It takes no entries until
        it has the snapshot.
        """
        follower.install_snapshot(self, install, state_is_wrong=state_is_wrong)

    def snapshot_ended(self, peer: NodeId) -> None:
        """Note that the transfer that `Ready.snapshots` asked for has ended, successfully or not.

        The leader then asks the peer what it has. If the peer still lacks entries, `Ready.snapshots` names it
        again. So after an immediate failure, wait before you call this.
        """
        leader.snapshot_ended(self, peer)

    def peer_gone(self, peer: NodeId) -> None:
        """Note that the process of `peer` has ended: it closed both links, and a new connection was refused.

        If `peer` was this node's leader, this node campaigns within 50 ms instead of waiting for its election
        timeout. If the leader is alive after all, for example behind a faulty firewall, the nodes that still
        hear it refuse their votes.
        """
        election.peer_gone(self, peer)

    def needed_by_peers(self) -> dict[NodeId, Index]:
        """On the leader: for each peer that answers, the index up to which it has the log.

        The peers need the entries after these indexes. Peers that get a snapshot are not included, because
        the entries that they need are gone.
        """
        return leader.needed_by_peers(self)

    def campaign(self, *, transfer: bool = False) -> None:
        """Try to become leader now. Does nothing on a leader and on a node that may not campaign.

        `transfer` means that the present leader has asked for it. Then voters do not protect that leader.
        """
        election.campaign(self, transfer=transfer)

    def transfer_leadership(self, to: NodeId = NOBODY) -> None:
        """Transfer leadership to voter `to`, or to the best voter (NOBODY).

        Does nothing if `to` is this node. The leadership transfer ends when another node leads a newer term.
        After an election timeout this node gives up and goes on leading. Until then it takes no proposals.
        `transfer` is set while a leadership transfer is in progress.

        Raises:
            NotLeader: Ask the leader.
            TransferRefused: This leadership transfer is not possible. Nothing has changed.
        """
        if self.role is not Role.LEADER:
            raise NotLeader
        if to != self.node_id:
            transfer.begin(self, to)

    def check_transfer(self, to: NodeId) -> None:
        """Check whether the leader could transfer leadership to `to`, as far as this node knows.

        Raises:
            NotLeader: This node knows no leader, or no configuration yet.
            TransferRefused: This leadership transfer is not possible.
        """
        if self.leader == NOBODY or self.configuration is None:
            raise NotLeader
        transfer.check(self, to)

    def bootstrap(self, configuration: Configuration) -> None:
        """Found a cluster: write its first configuration as entry 1 in term 1 of this node's empty log.

        The caller must make sure that only one node ever founds the cluster. The time of this entry is 0,
        because there is no log time yet. Call `campaign()` next, or wait for the election timeout.

        Raises:
            AlreadyStarted: The log is not empty, or this node has taken part in an election.
        """
        if self.last_index or self.term:
            raise AlreadyStarted(f"term {self.term}, last index {self.last_index}")
        self.enter_term(1, NOBODY)
        self.append(Entry(1, 1, 0, KIND_CONFIGURATION, configuration.encode()))

    def change_membership(self, wanted: Iterable[Member], change_id: ChangeId | None = None) -> Index | None:
        """Begin to change the members to exactly `wanted`. Only the leader can do this. See `membership.py`.

        Returns:
            An index. The change is complete when a settled configuration at or after this index is committed.
            None: the members are already as wanted.

        Raises:
            NotLeader: Nothing was changed.
            ChangeRefused: Nothing was changed. The class and the text say why.
        """
        if self.role is not Role.LEADER:
            raise NotLeader
        return membership.change(self, wanted, change_id)

    def check_change(self, wanted: Iterable[Member], change_id: ChangeId | None = None) -> None:
        """Raise the error that `change_membership` would raise, without changing anything."""
        if self.role is not Role.LEADER:
            raise NotLeader
        membership.check(self, wanted, change_id)

    @property
    def knows_commits(self) -> bool:
        """Whether this leader has committed an entry of its own term, and so knows what is committed."""
        return self.log.term(self.commit_index) == self.term

    def has_caught_up(self, member: NodeId) -> bool:
        """On the leader: whether that member keeps up with the log and may get a vote."""
        return membership.has_caught_up(self, member)

    def adopt(self, node_id: NodeId) -> None:
        """Give this node its id, before it has taken part in anything."""
        assert not self.last_index and not self.term, "a node with a log or a term already has an id"
        self.node_id = node_id

    def retire(self) -> None:
        """Note that the other members have removed this node. It never campaigns again.

        The driver must be sure of this. A removed id never becomes a member again.
        """
        self.retired = True
        if self.role in (Role.CANDIDATE, Role.PRE_CANDIDATE):
            self.become_follower(self.term, NOBODY)

    def abstain(self, abstains: bool) -> None:
        """Keep this node from campaigning, or let it campaign again. It votes and follows as always."""
        self.abstains = abstains
        if abstains and self.role in (Role.CANDIDATE, Role.PRE_CANDIDATE):
            self.become_follower(self.term, NOBODY)

    def step_down(self) -> None:
        """Stop leading, as a leader does that hears no majority. The others notice by their timeouts."""
        if self.role is Role.LEADER:
            self.become_follower(self.term, NOBODY)

    # Outputs

    def take_ready(self, *, write_allowed: bool, apply_allowed: bool = True) -> Ready:
        """Return everything that is to be done now. Call this at the end of each turn. See `ready.py`.

        Args:
            write_allowed: False if another node of this process uses the disk. `Ready.write` is then None.
                This node's own write in flight needs no mention.
            apply_allowed: False if the state machine cannot take more entries now. `Ready.committed` is then
                empty.
        """
        more = self.role is Role.LEADER and leader.prepare_output(self)
        write = self.begin_write() if write_allowed and self.write_in_flight is None else None
        self.release_durable()
        applies = apply_allowed and self.may_apply
        committed = self.log.take_committed(COMMITTED_BYTES_MAX) if applies else []
        ready = Ready(
            self.messages,
            write,
            committed,
            self.reads_confirmed,
            self.reads_refused,
            self.snapshots,
            more or (applies and self.log.has_committed()),
        )
        self.reported_term = self.term
        self.reported_leader = self.leader
        self.reported_commit = self.log.commit_index
        self.messages = []
        self.reads_confirmed = []
        self.reads_refused = []
        self.snapshots = []
        return ready

    def take_messages(self) -> list[tuple[NodeId, Message]] | None:
        """Return the messages to send if there is nothing else to do, or None: then call `take_ready()`.

        This is a fast path for turns that only received messages. Most heartbeats, their answers and
        confirmed appends need at most an answer. Work that may wait for the next tick is left for it.
        """
        return None if self._has_output() else self.take_queued()

    def take_queued(self) -> list[tuple[NodeId, Message]]:
        """Return the messages that are queued, so that they leave before the next `Ready`."""
        messages, self.messages = self.messages, []
        return messages

    def _has_output(self) -> bool:
        """Whether `take_ready()` would return more than the messages that are already queued."""
        log = self.log
        return bool(
            self.term != self.reported_term
            or self.leader != self.reported_leader
            or log.commit_index != self.reported_commit
            or self.accepted is not None
            or self.durable_messages
            or self.reads_confirmed
            or self.reads_refused
            or self.snapshots
            or self.installing is not None
            or log.has_committed()
            or (log.stable_index != log.last_index and self.write_in_flight is None)
            or (self.role is Role.LEADER and leader.has_output(self))
        )

    @property
    def due(self) -> bool:
        """After a write has ended: whether `take_ready()` has something to return."""
        log = self.log
        return bool(
            self.messages
            or self.durable_messages
            or self.accepted
            or log.stable_index != log.last_index
            or log.has_committed()
        )

    def status(self) -> RaftStatus:
        """Return a copy of this node's state for people, metrics and tests."""
        log = self.log
        peers = tuple(
            PeerStatus(
                peer_id,
                peer.match_index,
                peer.next_index,
                peer.probing,
                peer.snapshot,
                peer.hint_index,
                len(peer.inflight),
                self.ticks - peer.heard_tick,
                peer.echoes.last_ms,
            )
            for peer_id, peer in self.peers.items()
        )
        return RaftStatus(
            id=self.node_id,
            role=self.role,
            term=self.term,
            vote=self.vote,
            leader=self.leader,
            base=log.base,
            first_index=log.first_index,
            last_index=log.last_index,
            last_term=log.last_term,
            stable_index=log.stable_index,
            commit_index=log.commit_index,
            applied_index=log.applied_index,
            configuration=self.configuration,
            peers=peers,
            reads_waiting=len(self.reads),
            transfer_to=self.transfer.target if self.transfer is not None else NOBODY,
            clock_skew_ms=self.clock.skew_ms,
        )

    # Other terms

    def _adopt_term(self, message: Message) -> bool:
        """Enter the message's newer term. Return False if the message must be ignored instead."""
        if (
            isinstance(message, VoteRequest)
            and not message.transfer
            and (self.has_live_leader() or self.is_bound())
        ):
            return False
        leads = isinstance(message, AppendRequest | HeartbeatRequest)
        self.become_follower(message.term, message.sender if leads else NOBODY)
        return True

    def _answer_older_term(self, message: Message) -> None:
        """Answer a request of an older term with the current term. Ignore answers of an older term."""
        if isinstance(message, AppendRequest):
            follower.refuse_older_append(self, message)
        elif isinstance(message, HeartbeatRequest):
            follower.refuse_older_heartbeat(self, message)
        elif isinstance(message, VoteRequest):
            election.refuse_older_vote(self, message)
        elif isinstance(message, ReadIndexRequest):
            self.answer_read(message.sender, message.token, 0)


def _is_hypothetical(message: Message) -> bool:
    """Whether the message's term is one that a pre-candidate would enter, and has not entered yet."""
    if isinstance(message, PreVoteRequest):
        return True
    return isinstance(message, PreVoteResponse) and message.granted


def _on_read_index_response(state: RaftState, response: ReadIndexResponse) -> None:
    """Do nothing. The driver takes the answer; the core only needs its term."""


_STEPS: Final[dict[type, Callable[[RaftState, Any], None]]] = {
    PreVoteRequest: election.on_pre_vote_request,
    PreVoteResponse: election.on_pre_vote_response,
    VoteRequest: election.on_vote_request,
    VoteResponse: election.on_vote_response,
    AppendRequest: follower.on_append,
    AppendResponse: leader.on_append_response,
    HeartbeatRequest: follower.on_heartbeat,
    HeartbeatResponse: leader.on_heartbeat_response,
    ReadIndexRequest: leader.on_read_index_request,
    ReadIndexResponse: _on_read_index_response,
    TimeoutNow: election.on_timeout_now,
}
