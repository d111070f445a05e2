"""The state of one node, and the small changes that all parts of the protocol share.

`election.py`, `follower.py` and `leader.py` implement the protocol. Their functions take this state and a
message, change the state, and queue the answers. This module holds what they share: role and term, timers in
ticks, the queues of messages, and the write in flight. Drivers use `RaftNode` (`node.py`).

There are two queues, because a node must not send a promise before the promise is on disk (Raft paper, figure
2: "updated on stable storage before responding to RPCs"):

* `send()` is for messages that a crash of this node cannot make wrong: refusals, heartbeats and their
  answers, pre-votes, and the appends of a leader. A leader may send entries before it has written them,
  because its own copy counts only when it is durable (Raft dissertation, section 10.2.1).
* `send_durable()` is for votes and for requests for votes. A request for votes names the end of this node's
  log. If the node lost the unwritten end of its log in a crash, it would collect votes for a log that it no
  longer has. An answer to a heartbeat also belongs here if it promises a leader more time than the disk knows
  (`lease.py`).

Accepted appends use neither queue. `accept()` notes the highest one, and it is answered when the log is
durable up to there.
"""

import random
from dataclasses import dataclass
from math import ceil, inf
from typing import Final

from respraft.config import TICK_MS, RaftConfig
from respraft.raft.backoff import Backoff
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration
from respraft.raft.lease import Lease
from respraft.raft.log import RaftLog
from respraft.raft.message import (
    KIND_CONFIGURATION,
    NOBODY,
    AppendResponse,
    Entry,
    HardState,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
    ReadIndexResponse,
    Rollback,
    Term,
)
from respraft.raft.progress import Progress
from respraft.raft.quorum import ConfigurationHistory, Quorum
from respraft.raft.read_index import ReadIndex
from respraft.raft.ready import LogWrite, Role
from respraft.raft.silence import LARGE_BYTES, Silence

SHORT_TIMEOUT_TICKS: Final = 5
"""50 ms. When the leader's process has ended, a follower waits at most this long before it campaigns, and at
least this long before it tries again. One attempt takes two round trips and two log writes. The limit must be
much longer than that."""

DISTANCE_MS_MIN: Final = 1.0
"""A shorter round trip counts as no distance: the timers of an event loop cannot divide it."""


@dataclass(slots=True)
class Transfer:
    """A leadership transfer that this leader has begun (`transfer.py`)."""

    target: NodeId
    end_tick: int  # The leader gives up then.
    ask_tick: int = 0  # The target is told to campaign from then on, or told again.


class RaftState:
    """The state of one node. All of `raft/` may use it; drivers use `RaftNode`."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        config: RaftConfig,
        log: RaftLog,
        hard_state: HardState,
        configuration: Configuration | None,
        clock: LogClock,
        rng: random.Random,
    ) -> None:
        assert node_id != NOBODY or not (log.last_index or hard_state.term), (
            "a node with a log or a term must have an id"
        )
        assert hard_state.term >= log.last_term, "the log holds entries of a newer term than the hard state"
        self.node_id = node_id
        self.incarnation = 0  # Of the data directory, if the driver sets it.
        self.config = config
        self.log = log
        self.clock = clock
        self.rng = rng
        self.lease = Lease(config)  # Used while this node leads.
        self.configurations = ConfigurationHistory(log.applied_index, configuration)
        for entry in log.iterate(log.applied_index + 1):
            self._note_configuration(entry)
        self.configurations.commit_to(log.commit_index)
        self.retired = False  # The other members have said that this node was removed.

        self.role = Role.FOLLOWER
        self.term: Term = hard_state.term
        self.vote: NodeId = hard_state.vote
        clock.enter_term(self.term)
        self.leader: NodeId = NOBODY

        # Time, in ticks since the start.
        self.ticks = 0
        self.leader_heard_tick = 0  # Valid while `leader` is set.
        self.timeout_ticks = 0  # The election timeout that was drawn last.
        self.election_tick = 0  # When the election timeout ends.
        self.bound_until_ms = 0.0  # Monotonic clock. Until then this node elects nobody (`lease.py`).
        self.promise_ms = hard_state.promise_ms  # Length of the promise that ends last.
        # An earlier process may have made a promise. It counts from when this process first knows the time.
        self.bound_by_earlier_process = hard_state.promise_ms > 0
        self.short_timeouts_until_tick = 0  # Set when the leader's process has ended, or is silent.
        self.heartbeat_tick = 0  # When a leader sends its next heartbeat.
        self.election_ticks = config.election_ticks
        self.heartbeat_ticks = config.heartbeat_ticks
        self.silence = Silence(config)
        self.reset_election_timer()

        self.votes_received: dict[NodeId, bool] = {}  # In the current election, including its own.
        self.backoff = Backoff(config.election_ticks)
        self.first_echoes_tick = 0  # Until then a new leader waits for the first echoes of a majority.
        self.ask_tick = 0  # When a candidate asks the voters again that have not answered.
        self.campaigns_for_transfer = False  # The previous leader asked this candidate to campaign.
        self.peers: dict[NodeId, Progress] = {}  # Sorted by id. Empty unless this node leads.
        self.reads = ReadIndex()
        self.echo_due_ms = inf  # When a tick asks all voters, because the fast ones have not answered.
        self.transfer: Transfer | None = None  # The leadership transfer in progress.
        self.resigning = False  # This leader was removed and has begun a leadership transfer.
        self.lease_void_term: Term = 0  # A transfer began in this term, so leases are not valid in it.
        self.reports_commits_at_once = True  # False: the driver calls `expect_commit` where clients wait.

        # Advice of the driver. It only narrows who tries to lead, so safety does not depend on it.
        self.abstains = False  # This node does not campaign at present.
        self.stalled: frozenset[NodeId] = frozenset()  # No transfer to these nodes begins.
        self.avoided: frozenset[NodeId] = frozenset()  # They are the last choice for a transfer.

        # A disk that was set back (`rollback.py`).
        self.rollback: Rollback | None = None  # This node has lost entries that it had confirmed.
        self.regained_index: Index = 0  # The loss ends when this entry is on disk. 0: not known yet.
        self.agreed_index: Index = 0  # This process has seen the log agree with this term's leader so far.

        # When a leader lets entries gather for a peer (`leader.py`).
        self.large_index: Index = 0  # The last large entry that this node appended as a leader.
        self.ticked_index: Index = 0  # The end of the log at the leader's last tick.
        self.flowing_ticks = 0  # Ticks in a row with new entries, and with all earlier ones committed.

        # Commits by followers (`vouching.py`). The indexes are of this term.
        self.vouches = False  # The driver turns it on.
        self.withholds_first_entry = False  # From learners, so that new members begin with a snapshot.
        self.vouched_index: Index = 0  # The highest one that this node has vouched for.
        self.leaders_index: Index = 0  # The highest one that the leader has vouched for to this node.

        self.distance_ms = 0.0
        """The least time that a read or a write of this node spends on the network. 0: hardly any."""
        self.distance_ms_min = DISTANCE_MS_MIN

        # Output for the next `Ready`.
        self.messages: list[tuple[NodeId, Message]] = []
        self.durable_messages: list[tuple[NodeId, Message]] = []
        self.accepted: tuple[NodeId, Index] | None = None  # The leader, and the index to confirm to it.
        self.reads_confirmed: list[tuple[object, Index]] = []
        self.reads_refused: list[object] = []
        self.snapshots: list[NodeId] = []  # Peers that need a snapshot and were not reported yet.
        self.installing: InstallSnapshot | None = None  # Is not written yet. It may have replaced the log.

        # What the driver learned from the last `take_ready()`.
        self.reported_term: Term = 0
        self.reported_leader: NodeId = NOBODY
        self.reported_commit: Index = 0

        # What is on disk, and what is being written.
        self.durable_term = self.term
        self.durable_vote = self.vote
        self.durable_promise_ms = self.promise_ms  # On disk, whether or not the write in flight completes.
        self.write_in_flight: LogWrite | None = None
        self.write_number = 0

    # Reading

    @property
    def configuration(self) -> Configuration | None:
        """The newest *appended* configuration, or None if there is none yet."""
        return self.configurations.current

    @property
    def quorum(self) -> Quorum:
        """The quorum of the newest appended configuration."""
        return self.configurations.quorum

    @property
    def commit_index(self) -> Index:
        """The highest index that this node knows to be committed."""
        return self.log.commit_index

    @property
    def last_index(self) -> Index:
        """The end of the log, durable or not."""
        return self.log.last_index

    @property
    def round_ticks(self) -> int:
        """The time from one heartbeat of a leader to the next."""
        return self.silence.heartbeat_ticks if self.silence.is_on and self.peers else self.heartbeat_ticks

    def may_campaign(self) -> bool:
        """Whether this node may start an election.

        It may if it is a voter in the newest configuration, or in an older one that may come back because no
        newer one is committed. Such a node may have the longest log among the voters that an election needs.
        If it did not campaign, there might never be a leader (Raft dissertation, section 4.2.2 and figure
        4.6). Its own vote counts only if the newest configuration gives it one.

        It may not if its log gives its id to another data directory: it would cast that member's vote.
        """
        if self.retired or self.abstains or self.rollback is not None:
            return False
        own = self.configurations.member(self.node_id)
        if own is not None and self.incarnation not in (0, own.incarnation):
            return False
        return any(known.is_voter(self.node_id) for known in self.configurations.known())

    def has_live_leader(self) -> bool:
        """Whether this node leads, or has heard its leader within the minimum election timeout.

        Such a node does not vote for another candidate, so that a node that was cut off or removed does not
        disrupt the cluster (Raft dissertation, section 4.2.3). A leader that loses its majority steps down by
        itself (`leader.tick`).
        """
        if self.leader == NOBODY:
            return False
        return self.role is Role.LEADER or self.ticks - self.leader_heard_tick < self.election_ticks

    def is_writing_vote(self) -> bool:
        """Whether the present term or vote is not on disk yet."""
        return self.durable_term != self.term or self.durable_vote != self.vote

    def is_bound(self) -> bool:
        """Whether this node has promised its leader to elect nobody at present (`lease.py`)."""
        return self.bound_by_earlier_process or self.clock.monotonic_ms < self.bound_until_ms

    def bind(self, promise_ms: int) -> None:
        """Promise to elect nobody for `promise_ms` from now on. An older promise may last longer."""
        now_ms = self.clock.monotonic_ms
        if self.bound_by_earlier_process:
            self.bound_by_earlier_process = False
            self.bound_until_ms = now_ms + self.promise_ms
        if now_ms + promise_ms >= self.bound_until_ms:
            self.bound_until_ms = now_ms + promise_ms
            self.promise_ms = promise_ms

    # Role and term

    def become_follower(self, term: Term, leader: NodeId) -> None:
        """Follow `leader` in `term`. NOBODY: wait until a leader appears."""
        assert term >= self.term, "terms never go back"
        was = self.role
        if term > self.term:
            self.enter_term(term, NOBODY)
        if leader != NOBODY:
            self.backoff.reset()
        if was is not Role.FOLLOWER or leader != NOBODY:
            self.reset_election_timer()
        self.role = Role.FOLLOWER
        self.leader = leader
        self.votes_received.clear()
        if was is Role.LEADER:
            self.peers.clear()
            self.transfer = None
            self.lease.end()
            self.resigning = False
            self.clock.step_down()
            for asker, token in self.reads.give_up():
                self.answer_read(asker, token, 0)

    def enter_term(self, term: Term, vote: NodeId) -> None:
        """Enter a newer term. Messages that wait for the disk belong to the old term and are dropped."""
        assert term > self.term, "a node enters each term once"
        self.term = term
        self.vote = vote
        self.clock.enter_term(term)
        self.durable_messages.clear()
        self.accepted = None
        self.agreed_index = self.vouched_index = self.leaders_index = 0
        self.silence.ticks = 0
        if self.ticks >= self.short_timeouts_until_tick:  # A short attempt may fail in any cluster.
            self.backoff.count_term()

    def reset_election_timer(self) -> None:
        """Draw a random election timeout from [n, 2n), so that two nodes seldom campaign together.

        While the last leader's process is known to have ended, the timeout is short.
        """
        self.timeout_ticks = self.election_ticks + self.rng.randrange(self.election_ticks)
        self.election_tick = self.ticks + self.timeout_ticks
        if self.ticks < self.short_timeouts_until_tick:
            self.election_tick = self.ticks + SHORT_TIMEOUT_TICKS + self.rng.randrange(SHORT_TIMEOUT_TICKS)

    def draw_short_timeout(self) -> None:
        """Draw a short random timeout, so that two followers of an ended leader seldom campaign together.

        It starts when this node's promise to the leader ends. All followers promised at the same heartbeat.
        """
        bound_ms = max(0.0, self.bound_until_ms - self.clock.monotonic_ms)
        self.election_tick = (
            self.ticks + ceil(bound_ms / TICK_MS) + self.rng.randrange(SHORT_TIMEOUT_TICKS + 1)
        )

    # The log

    def append(self, entry: Entry) -> None:
        """Append an entry that this node has created, as a leader or to found a cluster."""
        self.log.append(entry)
        self._note_size(entry)
        self._note_configuration(entry)

    def append_own(self, kind: int, payload: bytes) -> Index:
        """Append an entry as the leader, with the log's time. Return its index."""
        log = self.log
        time_ms = max(log.last_time_ms, self.clock.now_ms())
        index = log.last_index + 1
        self.append(Entry(index, self.term, time_ms, kind, payload))
        return index

    def splice(self, entries: list[Entry]) -> None:
        """Take a leader's entries. Conflicting entries are removed, and their configurations with them."""
        cut, known = self.log.splice(entries)
        if cut:
            self.configurations.truncate(cut)
        for entry in entries[known:] if known else entries:
            self._note_size(entry)
            self._note_configuration(entry)

    def restore(self, install: InstallSnapshot) -> None:
        """Replace the log, the configurations and the log's time by those of a received snapshot.

        A candidate becomes a follower. It campaigned with a log that is gone, and a node must not lead before
        its state machine has switched to the snapshot. A later election cannot be won earlier than that: it
        needs a write, and the write of the snapshot comes first.
        """
        point = install.point
        self.log.restore(point)
        self.configurations = ConfigurationHistory(point.index, Configuration.decode(install.configuration))
        self.clock.follow_entry(point.time_ms)
        self.installing = install
        self.accepted = None  # The snapshot contains these entries, or they were not the leader's.
        if self.role is not Role.FOLLOWER:
            self.become_follower(self.term, NOBODY)

    def replace_state(self, install: InstallSnapshot) -> None:
        """Replace only the state, because it is wrong. The log has the snapshot's last entry, and stays."""
        self.installing = install

    def compact_to(self, index: Index) -> None:
        """Remove the log's entries up to `index`. The state on disk contains them."""
        self.log.compact_to(index)

    def commit_to(self, index: Index) -> bool:
        """Note that everything up to `index` is committed. Return whether this was unknown."""
        if not self.log.commit_to(index):
            return False
        self.configurations.commit_to(index)
        return True

    def _note_size(self, entry: Entry) -> None:
        if self.silence.is_on and (size := self.log.size_of(entry.payload)) >= LARGE_BYTES:
            self.silence.note_large_entry(size, self.clock.monotonic_ms)

    def _note_configuration(self, entry: Entry) -> None:
        if entry.kind == KIND_CONFIGURATION:
            self.configurations.append(entry.index, Configuration.decode(entry.payload))
            self.lease.end()  # The new voters have promised nothing yet.

    # Messages

    def send(self, to: NodeId, message: Message) -> None:
        """Queue a message that does not depend on unwritten state."""
        self.messages.append((to, message))

    def send_durable(self, to: NodeId, message: Message) -> None:
        """Queue a message that must wait until the present term, vote and log are on disk."""
        self.durable_messages.append((to, message))

    def accept(self, match_index: Index) -> None:
        """Confirm to the leader that the logs agree up to `match_index`, when all of it is on disk.

        This replaces a confirmation that still waits: the higher index includes the lower one.
        """
        assert self.leader != NOBODY, "an append was accepted without a leader"
        if self.accepted is not None:
            match_index = max(match_index, self.accepted[1])
        self.accepted = (self.leader, match_index)
        self.agreed_index = max(self.agreed_index, match_index)

    def answer_read(self, asker: NodeId, token: object, index: Index) -> None:
        """Answer a reader. Index 0 refuses the read."""
        if asker != NOBODY:
            assert isinstance(token, tuple), (
                "the token of another node's read must be the tuple from its message"
            )
            self.send(asker, ReadIndexResponse(self.node_id, self.term, token, index))
        elif index:
            self.reads_confirmed.append((token, index))
        else:
            self.reads_refused.append(token)

    # Persisting

    def begin_write(self) -> LogWrite | None:
        """Return the next write, or None if there is nothing to write. No write may be in flight.

        A new commit index alone causes no write: a restarted node learns it again from the leader.
        """
        assert self.write_in_flight is None, "one write at a time"
        log, replacing = self.log, self.installing
        if replacing is not None and log.restoring:
            return self._begin_install(replacing)
        hard_state_changed = (
            self.term != self.durable_term
            or self.vote != self.durable_vote
            or self.promise_ms > self.durable_promise_ms
        )
        cut = log.first_index != log.durable_first_index
        if log.stable_index == log.last_index and not hard_state_changed and not cut and replacing is None:
            return None
        self.installing = None
        self.write_number += 1
        self.write_in_flight = LogWrite(
            self.write_number,
            self._hard_state(log.commit_index),
            log.take_unstable(),
            self.durable_messages,
            log.first_index if cut else 0,
            replacing,
            keeps_log=replacing is not None,
        )
        self.durable_messages = []
        if self.accepted is not None:
            self._answer_append(self.write_in_flight.messages)
        return self.write_in_flight

    def _begin_install(self, install: InstallSnapshot) -> LogWrite:
        """Return the write that names a received snapshot.

        Entries after the snapshot's point go into the next write. So a confirmation goes along only if it
        does not reach beyond the point.
        """
        self.installing = None
        base = self.log.take_base()
        self.write_number += 1
        hard_state = self._hard_state(base.index)
        self.write_in_flight = LogWrite(self.write_number, hard_state, [], [], snapshot=install)
        if self.accepted is not None and self.accepted[1] <= base.index:
            self._answer_append(self.write_in_flight.messages)
        return self.write_in_flight

    def _hard_state(self, commit_index: Index) -> HardState:
        """Return the hard state for a write that begins now. It may shorten the promise on disk."""
        self.durable_promise_ms = min(self.durable_promise_ms, self.promise_ms)
        return HardState(self.term, self.vote, commit_index, self.promise_ms)

    def end_write(self, number: int) -> None:
        """Note that write `number` is durable."""
        write = self.write_in_flight
        assert write is not None and write.number == number, f"write {number} is not in flight"
        self.write_in_flight = None
        self.durable_term = write.hard_state.term
        self.durable_vote = write.hard_state.vote
        self.durable_promise_ms = write.hard_state.promise_ms
        self.log.write_done()
        if write.snapshot is not None and write.keeps_log and not self.log.restoring:
            self.log.switch_state(write.snapshot.point.index)

    def release_durable(self) -> None:
        """Send queued messages if all that they promise is on disk. Call this after `begin_write()`."""
        log = self.log
        if self.durable_term != self.term:
            # The current term is not on disk yet. Even a confirmation of entries on disk must wait: if a
            # crash erased the term, the leader of an older term could replace those entries here.
            return
        if self.accepted is not None and self.accepted[1] <= log.stable_index:
            self._answer_append(self.messages)
        if (
            self.durable_messages
            and self.durable_vote == self.vote
            and self.durable_promise_ms >= self.promise_ms
            and log.stable_index == log.last_index
        ):
            self.messages += self.durable_messages
            self.durable_messages = []

    def _answer_append(self, outbox: list[tuple[NodeId, Message]]) -> None:
        assert self.accepted is not None, "nothing was accepted"
        leader, match_index = self.accepted
        self.accepted = None
        outbox.append((leader, AppendResponse(self.node_id, self.term, match_index, 0, 0, 0)))
