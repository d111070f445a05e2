"""The replica: it connects the Raft core, the state machine and the clients of one node.

The driver calls it in *turns*. First it gives the replica any inputs: `receive`, `submit`, `persisted`,
`tick` and link events. Then it calls `take_output`, which

1. sends batches of this node's clients to the leader, and requests a read barrier if reads wait,
2. returns the messages to send, and the entries to write to the log.

Then it calls `finish_turn`, which

3. applies entries that are committed, and durable on this node,
4. returns the answers for clients.

Between the two calls, the driver sends the messages and starts the write. So the disk and the peers work
while this node applies entries. When the write is durable, the driver calls `persisted`, and sends the
messages that this returns.

The replica guarantees:

* A write is answered only after its entry is committed, durable on this node, and applied.
* No batch is applied twice, even if it was sent several times (`session.py`).
* A read is answered from a state that contains every write that was acknowledged before the read arrived.
  Only stale reads may be answered from an older state.
"""

import logging
from collections.abc import Callable, Sequence
from typing import Final, cast, get_args

import msgspec

from respraft.compat import TOO_OLD, Compat, at_level
from respraft.config import TICK_MS, Config
from respraft.peer_compat import PeerCompat
from respraft.raft import vouching
from respraft.raft.message import (
    KIND_NORMAL,
    NOBODY,
    AppendRequest,
    Entry,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
    ReadIndexResponse,
)
from respraft.raft.node import RaftNode
from respraft.raft.ready import Ready, Role
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applied_log import AppliedLog
from respraft.replica.applier import Applier
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.bad_entries.suspects import Suspects
from respraft.replica.bundle import Bundle, Client
from respraft.replica.feature_level import LevelRaiser, LevelWait, live_level
from respraft.replica.forwarding import Forwarding
from respraft.replica.gate import Gate
from respraft.replica.health import LOOK_TICKS, Health
from respraft.replica.lag import Lag
from respraft.replica.leader import Leader
from respraft.replica.long_upkeep import LongUpkeep
from respraft.replica.lookahead import POLL_MS, ColdEntries, Lookahead
from respraft.replica.membership.bootstrap import OLDER_RELEASE, Objection, PeerIdentity
from respraft.replica.membership.membership import Membership
from respraft.replica.membership.rollback_check import lives_in
from respraft.replica.message import (
    AdminRequest,
    AdminResponse,
    ForwardRefusal,
    ForwardRequest,
    HealthReport,
    SuspectReport,
    TransferRequest,
    WorkerReport,
)
from respraft.replica.payload import CODE_PREFIX, KIND_LONG, CountsFor, has_commands
from respraft.replica.proposer import Proposer
from respraft.replica.readiness import Readiness
from respraft.replica.reads.long_reads import LongReads
from respraft.replica.reads.read_barrier import ReadBarrier
from respraft.replica.reads.reads import Reads
from respraft.replica.resignation import Resignation
from respraft.replica.snapshots import Snapshots
from respraft.replica.state_machine import Command, Effect, Machine
from respraft.replica.status import Identity, Outgoing, ReplicaMessage, ReplicaStatus
from respraft.replica.turn import Applied, Output, ReplicaCounters, Samples
from respraft.replica.wall_offset import WallOffset

LOADING_ENTRIES: Final = 5_000
"""After a start, clients get the error LOADING while more committed entries than this are not applied."""

KEEPALIVE_MS_MAX: Final = 30_000
"""A node that has taken no input for so long no longer prevents an election."""

_OF_CORE: Final = frozenset(get_args(Message))
"""An `isinstance` that fails is slow for structs, because they have a metaclass."""

_log: Final = logging.getLogger("respraft.replica")


class Replica:
    """All methods are called on one thread."""

    def __init__(
        self,
        *,
        identity: Identity,
        config: Config,
        core: RaftNode,
        machine: Machine,
        wants_flush: Callable[[], bool] | None = None,
    ) -> None:
        """Connect a core and a state machine of the same data directory.

        Args:
            identity: The identity of this process.
            config: This node's configuration.
            core: Has the log. It returns the committed entries that the state machine does not have yet.
            machine: Has the state of its last flush.
            wants_flush: See `Snapshots`.
        """
        self.identity = identity
        self.counters = ReplicaCounters()
        self.samples = Samples([], [], [])
        self._config = config
        self._core = core
        # `Forwarding` tells the core which nodes need to know of a commit.
        core.reports_commits_at_once = False
        core.vouches = True
        core.silence.is_on = config.automatic_timers
        self._machine = machine
        self._now_ms = 0.0  # Monotonic.
        self._messages: list[Outgoing] = []
        self._answers: list[Answer] = []
        self._effects: Sequence[Effect] = ()  # The effects of the entries that the present turn has applied.
        self._effects_missed = False  # Since the last turn.
        self._again = False
        self._ticked = True  # There was a tick since the last turn. The first turn counts as well.
        self._look_tick = core.ticks - core.ticks % LOOK_TICKS + LOOK_TICKS  # For `_look_at_health`.
        self._ready: Ready | None = None  # Between `take_output` and `finish_turn`.
        self._write_in_flight = 0  # The number of the log write that is running; 0: none.
        self._durable_messages: list[tuple[NodeId, Message]] = []  # To be sent when this write is durable.
        self.membership = Membership(identity=identity, config=config, core=core, send=self._send)
        self._proposer = Proposer(
            identity.node_id,
            identity.nonce,
            client=config.client,
            raft=config.raft,
            deliver=self._deliver,
        )
        self.long_reads = LongReads(self._read_at_entry)
        self._applier = Applier(
            node_id=identity.node_id,
            machine=machine,
            proposer=self._proposer,
            counters=self.counters,
            level_max=identity.level,
            note_long_reads=self.long_reads.note,
        )
        self.fingerprints = self._applier.fingerprints
        held_level = config.cluster.feature_level_max
        self.level_raiser = LevelRaiser(core, identity.level, held_level)
        self.level_wait = LevelWait(core, self._applier.level, identity.level, held_level)
        self.awaits_code = False
        """While this is set, commands wait as in `level_wait` (`library/agreement.py`)."""
        self.wall_offset = WallOffset(core, self._applier)
        self._loading = core.commit_index - self._applier.index > LOADING_ENTRIES
        self.deaths = Deaths(machine.activity.underway)
        self.suspects = Suspects(
            deaths=self.deaths,
            core=core,
            applier=self._applier,
            config=config,
            linked=self.membership.linked,
            send=self._send,
        )
        # After a start, the state may be behind the log, and lack rulings and the newest processes of peers.
        unapplied = core.log.iterate(self._applier.index + 1)
        of_replicas = [entry for entry in unapplied if entry.payload and not has_commands(entry.payload[0])]
        # These entries may be replaced, and their ids given to other data directories.
        self._lives_in_log = {self._directory(node): life for node, life in lives_in(of_replicas).items()}
        self.suspects.note(of_replicas)
        self.leading = Leader(core=core, applier=self._applier, machine=machine, raft=config.raft)
        self._forwarding = Forwarding(
            core=core,
            proposer=self._proposer,
            leading=self.leading,
            send=self._send,
            counters=self.counters,
        )
        self.snapshots = Snapshots(
            config=config.raft,
            core=core,
            machine=machine,
            applier=self._applier,
            counters=self.counters,
            wants_flush=wants_flush,
        )
        self.applied_log = AppliedLog(core, self._applier)
        self.gate = Gate(
            deaths=self.deaths,
            core=core,
            applier=self._applier,
            proposer=self._proposer,
            client=config.client,
            send=self._send,
        )
        self._installing: InstallSnapshot | None = None  # The snapshot that the running write names.
        self._barrier = ReadBarrier(client=config.client, raft=config.raft)
        self.lag = Lag(core, identity.start_counter, self._send)
        self._reads = self._new_reads()
        self._long_upkeep = LongUpkeep(machine, self._proposer)
        self._lookahead = Lookahead(machine)
        self._cold_entries = ColdEntries(self._applier)
        self.health = Health(core=core, client=config.client, linked=self.membership.linked, send=self._send)
        self._resignation = Resignation(core=core, health=self.health, transfer=self.leading.transfer)
        self.readiness = self._new_readiness()

    def _new_readiness(self) -> Readiness:
        return Readiness(
            core=self._core,
            client=self._config.client,
            barrier=self._barrier,
            proposer=self._proposer,
            gate=self.gate,
            obstacle=self._obstacle,
            status=self.status,
            send=self._send,
        )

    def _new_reads(self) -> Reads:
        return Reads(
            start_counter=self.identity.start_counter,
            barrier=self._barrier,
            lag=self.lag,
            core=self._core,
            machine=self._machine,
            applier=self._applier,
            long_reads=self.long_reads,
            at_entry=self._read_at_entry,
            send=self._send,
            counters=self.counters,
            samples=self.samples,
        )

    # -- Inputs --------------------------------------------------------------------------------------

    def observe(self, monotonic_ms: float, wall_ms: int) -> None:
        """Set the time. The driver calls this at the start of each turn."""
        self._now_ms = monotonic_ms
        self._core.clock.observe(monotonic_ms, wall_ms)

    def resume(self) -> None:
        """Note that this process was paused. Inputs before the next tick may have waited since then."""
        self._core.clock.resume()

    def tick(self) -> None:
        """Check all timeouts: `TICK_MS` has passed.

        Messages that peers have sent before must be given to `receive` first.
        """
        self._ticked = True
        core = self._core
        core.tick()
        if core.ticks >= self._look_tick:
            self._look_tick = core.ticks + LOOK_TICKS
            self._look_at_health()
        self.leading.refresh()  # The tick may have ended this node's leadership.
        self._proposer.window.distance_ms = self._barrier.window.distance_ms = core.distance_ms
        self.leading.append_time(self._now_ms)
        if core.takes_proposals and not self.gate.is_closed and self._closed() is None:
            self._long_upkeep.tick(self._now_ms)
        self.wall_offset.tick()
        if self._applier.level < self.identity.level or self.level_wait.active:
            self.level_raiser.tick(self._applier.level, self.membership.linked)
            self.level_wait.tick(self._applier.level, self._applier.index, self.membership.linked)
        self._answers += self._proposer.tick(core.leader, core.term, self._now_ms)
        self._answers += self._barrier.tick(self._now_ms)
        self.membership.tick(self._now_ms)
        if self.readiness.active:
            self.readiness.tick(self._now_ms)
            self.health.set_ready(self.readiness.is_ready)

    def idle_ticks(self) -> int:
        """Return how many of the next ticks and their turns have no work, if no input arrives.

        Health reports and the timeouts of administrative commands are not considered. So the driver must not
        leave out ticks for long.
        """
        has_work = (
            self._proposer.in_flight_bytes
            or not self._proposer.session
            or self._barrier.is_waiting
            or self.readiness.is_trying
            or self.long_reads.is_waiting
            or self._reads.is_waiting
            or self.level_wait.active
            or self.suspects.is_active
            or self.health.waited_ms
            or self.wall_offset.is_in_doubt
            or self._machine.has_background_work()
            or (self.leading.active and self._machine.long_upkeep() is not None)
        )
        if has_work:
            return 0
        ticks = self._core.idle_ticks()
        upkeep_ms = self._machine.next_upkeep() if ticks and self.leading.active else None
        if upkeep_ms is None:
            return ticks
        return max(0, min(ticks, (upkeep_ms - self._core.clock.now_ms()) // TICK_MS - 1))

    def pass_ticks(self, count: int) -> None:
        """Note that ticks have passed which `idle_ticks` has allowed to leave out."""
        self._core.pass_ticks(count)

    def submit(self, bundle: Bundle) -> Refusal | None:
        """Accept a client's bundle. The client has nothing else in flight.

        Returns:
            None, or a refusal: the bundle was not and will not be executed.
        """
        refusal = self._closed()
        if refusal is not None:
            return refusal
        if self.health.refuses_writes and (bundle.writes or self.health.refuses_reads):
            return Refusal.STALLED
        bundle.arrived_ms = self._now_ms
        if self._lookahead.is_on:
            self._lookahead.note(bundle)
        if bundle.writes:
            return self._proposer.submit(bundle, self._now_ms)
        if bundle.stale:
            self._barrier.submit_stale(bundle)
        else:
            self._barrier.submit(bundle)
        return None

    def count_subscribers(self, counts_for: CountsFor) -> None:
        """Let a function add subscriber counts to each batch of this node."""
        self._proposer.counts_for = counts_for

    @property
    def overlaps_reads(self) -> bool:
        """Whether reads gain from `reserve_barrier`, because the nodes are apart."""
        return self._barrier.window.overlaps

    def hurry_barrier(self) -> None:
        """See `ReadBarrier.hurry`."""
        self._barrier.hurry()

    def reserve_barrier(self) -> int:
        """Request a read barrier for a later bundle. Return the value for `Bundle.barrier`."""
        return self._barrier.reserve()

    @property
    def passed_barrier(self) -> int:
        """Return the last read barrier for which no bundle has to wait."""
        return self._barrier.passed

    @property
    def fresh_ms(self) -> float:
        """The state has all writes that were acknowledged before this monotonic time."""
        return self._barrier.fresh_ms

    def leads_and_has_applied(self) -> bool:
        """Tell whether a read barrier would bring no entry, unless this leader has been replaced."""
        core = self._core
        if core.role is not Role.LEADER or self._effects_missed:
            return False
        return core.knows_commits and self._applier.index >= vouching.read_index(core)

    def follows_since(self, since_ms: float) -> bool:
        """Tell whether this node has not led since a monotonic time; see `Reads.follows_since`."""
        return self._reads.follows_since(since_ms)

    @property
    def compat(self) -> Compat:
        """The switches of the cluster's feature level, as far as this node has applied the log."""
        return at_level(self._applier.level)

    @property
    def peer_compat(self) -> PeerCompat:
        """The same for the switches between running nodes."""
        return PeerCompat(self._applier.level)

    def allows(self, level: int) -> bool:
        """Return whether commands and formats of this feature level may enter the log now."""
        return level <= self._applier.level

    @property
    def gathers(self) -> bool:
        """Return whether another command with writes needs no turn; see `Proposer.gathers`."""
        return self._proposer.gathers

    def withdraw(self, client: Client) -> bool:
        """Remove a client's bundle if that is still possible; see `Proposer.withdraw`."""
        return self._proposer.withdraw(client)

    def keep_place(self, bundle: Bundle, for_ms: float) -> None:
        """See `Proposer.keep_place`."""
        self._proposer.keep_place(bundle, self._now_ms + for_ms)

    def client_gone(self, client: Client) -> None:
        """Drop the reads of a client that has disconnected. Its writes are still executed."""
        self._reads.forget(client)
        self.long_reads.cancel(client)

    def receive(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> None:
        """Handle a message of a peer.

        Args:
            sender: The peer, as the handshake has identified it.
            incarnation: The incarnation of its data directory.
            message: What it has sent.

        Raises:
            Violation: The message breaks the protocol. Nothing has changed. End the link.
        """
        if not self.membership.heeds(sender, incarnation, message):
            return  # The sender is not a member. `check_peer` has told it why.
        if type(message) in _OF_CORE:
            self._step(cast(Message, message))
        elif isinstance(message, ForwardRequest):
            self._forwarding.on_request(message)
        elif isinstance(message, ForwardRefusal):
            if message.session:
                self._forwarding.on_refusal(message)
            else:
                self.readiness.on_answer(sender)
        elif isinstance(message, AdminRequest):
            self.membership.on_request(message, self._now_ms)
        elif isinstance(message, AdminResponse):
            self.membership.on_response(message)
        elif isinstance(message, TransferRequest):
            self.leading.transfer.on_request(self._core, message, self._now_ms)
        elif isinstance(message, WorkerReport):
            self.gate.on_report(message, self._now_ms)
        elif isinstance(message, HealthReport):
            self.health.on_report(message)
            self.snapshots.retention.on_report(message)
            self.lag.note(sender, message.log_index)
        elif isinstance(message, SuspectReport):
            self.suspects.on_report(message, self._now_ms)
        else:
            raise AssertionError("the node gives bus messages to the server")

    def persisted(self, number: int) -> list[Outgoing]:
        """Note that log write `number` is durable. Return the messages that can be sent now."""
        assert number == self._write_in_flight, "writes complete one at a time, in order"
        self._write_in_flight = 0
        if self._installing is not None:
            self._switch_state(self._installing)  # First, because the core returns later entries next.
        core = self._core
        core.persisted(number)
        messages: list[Outgoing] = [each for each in self._durable_messages if each[1].term == core.term]
        if core.vouches and core.role is Role.LEADER:  # A follower's clients wait for this.
            messages += core.take_queued()
        self._again = core.due  # For a write that completes within a turn.
        return messages

    def install_snapshot(self, install: InstallSnapshot) -> bool:
        """Install a snapshot that has arrived. Return False if it is not needed.

        It replaces the state when the log write that names it is durable.
        """
        is_wrong = self.snapshots.state_is_wrong and self._installing is None
        self._core.install_snapshot(install, state_is_wrong=is_wrong)
        if self._core.installing is not install:
            return False
        self.end_workers()
        return True

    def give_up_state(self) -> None:
        """Serve no clients until a snapshot has replaced the state of this node, which is wrong."""
        self.end_workers()
        self._wait_for_state()

    def end_workers(self) -> None:
        """End the worker of a long or suspect entry, because the state is replaced or the node stops."""
        self.gate.abandon()
        self.suspects.abandon()

    def _wait_for_state(self) -> None:
        self.snapshots.state_is_wrong = True
        self.long_reads.abandon()
        self._answers += self._proposer.refuse_waiting(Refusal.LOADING)
        self._answers += self._barrier.refuse_all(Refusal.LOADING)
        self._answers += self._reads.refuse_left(Refusal.LOADING)

    def link_up(self, peer: PeerIdentity) -> None:
        """Note that this node is connected to `peer`."""
        self.membership.link_up(peer)
        self.snapshots.retention.link_changed(peer.node_id, is_up=True)
        self.suspects.link_up()
        self._proposer.link_restored(peer.node_id)
        self._barrier.link_restored(peer.node_id)

    def link_down(self, peer: NodeId) -> None:
        """Note that the link to `peer` has ended. The last messages may be lost."""
        self.membership.link_down(peer)
        self.health.link_down(peer)
        self.snapshots.retention.link_changed(peer, is_up=False)
        self._core.peer_unreachable(peer)

    def peer_gone(self, peer: NodeId) -> None:
        """Note that the process of `peer` has ended."""
        self._core.peer_gone(peer)

    def transfer_leadership(self, to: NodeId, client: Client) -> None:
        """Transfer leadership to `to`, or to the best voter (NOBODY).

        When that has ended, `client` gets the id of the new leader, or `Refusal.NOT_HANDED_OVER`.

        Raises:
            NotLeader: This node does not lead.
            TransferRefused: `to` cannot become leader. Nothing has changed.
        """
        self.leading.transfer.begin(self._core, to, client, self._now_ms)

    def ask_for_transfer(self, to: NodeId, client: Client) -> None:
        """Do the same as `transfer_leadership`, but on any node: a follower asks the leader.

        Raises:
            NotLeader: No leader is known.
            TransferRefused: `to` cannot become leader. Nothing has changed.
        """
        self._messages += self.leading.transfer.ask(self._core, to, client, self._now_ms)

    def propose_code(self, code: bytes) -> bool:
        """Append an entry for `Machine.use_code`. Return False if this node does not lead."""
        if self._core.takes_proposals:
            self._core.propose(CODE_PREFIX + code)
        return self._core.takes_proposals

    def own_long_writes(self) -> list[Command]:
        """Return the long writes of this node's clients that are not applied."""
        return self._proposer.long_writes()

    def kill_long_write(self, client: Client) -> bool:
        """Ask the leader to drop the long write; see `Gate.kill`."""
        return self.gate.kill(client, self._now_ms)

    def refused(self, peer: NodeId, text: str, *, removed: bool) -> None:
        """Note that a peer refuses this node; see `Membership.link_refused`."""
        if self.membership.link_refused(peer, text, removed=removed):
            self._serve_nobody(Refusal.OUTCOME_UNKNOWN)

    def stop_serving(self, text: str) -> None:
        """Refuse all clients from now on, because they belong to another cluster."""
        self.membership.refused, self.membership.has_yielded = text, True
        self._serve_nobody(Refusal.OUTCOME_UNKNOWN)

    def check_peer(self, peer: PeerIdentity) -> Objection | None:
        """Return why `peer` must be refused, or None."""
        if peer.level < live_level(self.identity.level):
            return Objection(f"node {peer.node_id} runs {TOO_OLD}")
        level = self._applier.level
        objection = self.membership.check_peer(peer, self.newest_life(peer.node_id))
        if objection is None and peer.level < level:
            return Objection(OLDER_RELEASE.format(peer.node_id, peer.level, level))
        return objection

    def newest_life(self, node_id: NodeId) -> int:
        """Return the newest known nonce of a node; 0: unknown. See `membership/rollback_check.py`."""
        session = self._applier.sessions.of(node_id)
        in_log = self._lives_in_log.get(self._directory(node_id), 0)
        return max(session.nonce if session is not None else 0, in_log)

    def _directory(self, node_id: NodeId) -> tuple[NodeId, int]:
        """Return the id with the incarnation that the log gives it now; 0: none."""
        member = self._core.configurations.member(node_id)
        return node_id, member.incarnation if member is not None else 0

    def adopt(self, node_id: NodeId) -> None:
        """Take the id that a cluster has given to this node. The node has not taken part in anything yet."""
        self.identity = msgspec.structs.replace(self.identity, node_id=node_id)
        self._core.adopt(node_id)
        self._proposer.adopt(node_id)
        self._applier.adopt(node_id)
        self.membership.adopt(node_id)

    # -- Output --------------------------------------------------------------------------------------

    def take_messages(self) -> list[Outgoing] | None:
        """Return the messages to send if the turn has no other output. None: call `take_output` instead.

        `RaftNode.take_messages` says in which turns this may be called.
        """
        if self._messages or self._answers:
            return None
        return cast(list[Outgoing] | None, self._core.take_messages())

    def keepalives(self, monotonic_ms: float, wall_ms: int) -> Sequence[Outgoing]:
        """Return `RaftNode.keepalives` if they are due. This may be called in the middle of a command."""
        clock = self._core.clock
        is_due = monotonic_ms - clock.monotonic_ms >= self._core.round_ticks * TICK_MS
        if not is_due or monotonic_ms - self._now_ms > KEEPALIVE_MS_MAX:
            return ()
        clock.observe(monotonic_ms, wall_ms)
        return self._core.keepalives()

    def take_output(self) -> Output:
        """End the input of a turn. Return what the driver must send and write. `finish_turn` follows."""
        assert self._ready is None, "a turn is finished before the next one is taken"
        core = self._core
        self._again = False
        self.membership.form()
        self.leading.refresh()
        self._answers += self.leading.transfer.look(core, self._now_ms)
        self._forwarding.release()
        if not self.membership.removed:  # It gets no verdict, so nothing would end a runaway.
            self.gate.advance(self._now_ms)
        is_suspect = self.suspects.is_active and self._advance_suspects()
        is_gated = self._proposer.gate_is_closed = self.gate.is_closed
        self._proposer.awaits_verdict = self.gate.awaits_verdict
        leader = NOBODY if self.level_wait.active or self.awaits_code else core.leader
        if core.transfer is None:
            self._proposer.flush(leader, core.term, self._now_ms)
        self._reads.ask(leader, self._now_ms)
        self.membership.flush(self._now_ms)
        applies = self._machine.takes_more() and not self.snapshots.state_is_wrong and not is_gated
        applies = applies and not is_suspect and self.membership.lets_apply()
        applies = self._cold_entries.advance(self._now_ms) and applies
        for follower in self.leading.followers_with_readers:
            core.expect_commit(follower, core.last_index)
        ready = self._ready = core.take_ready(write_allowed=not self._write_in_flight, apply_allowed=applies)
        if core.transfer is not None:
            self.leading.transfer.notice(core, self._now_ms)
        self._lookahead.show(ready.write)
        if ready.write is not None:
            self.suspects.note(ready.write.entries)
            self._write_in_flight = ready.write.number
            self._durable_messages = ready.write.messages
            self._installing = ready.write.snapshot
        messages, self._messages = ready.messages + self._messages, []
        return Output(messages, ready.write)

    def finish_turn(self) -> Applied:
        """Apply committed entries, and return the answers. Call this after the messages were sent."""
        ready, self._ready = self._ready, None
        assert ready is not None, "a turn has been taken"
        for number, index in ready.reads:
            self._reads.confirmed(number, index, self._now_ms)
        for number in ready.reads_refused:
            self._reads.confirmed(number, 0, self._now_ms)
        applied_before = self._applier.index
        if ready.committed:
            self._apply(ready.committed)
        elif self.gate.is_closed:
            self._pass_gate()
        elif self.suspects.is_active:
            self._pass_suspect()
        if self.membership.applied(self._applier.index, self._applier.configuration):
            self._serve_nobody(Refusal.NO_CLUSTER)  # All batches that could be applied are applied.
        if not self.snapshots.state_is_wrong:
            self._answers += self._reads.answer(self.gate.readable_index, self._now_ms)
        self._answers += self.gate.take_answers()
        self._answers += self.membership.take_answers()
        if self._long_upkeep.is_waiting:
            self._answers = self._long_upkeep.take_answer(self._answers, self._now_ms)
        answers, self._answers = self.long_reads.exchange(self._answers, self._now_ms), []
        effects, self._effects = self._effects, ()
        effects_missed, self._effects_missed = self._effects_missed, False
        # This changes rarely and takes long, so it is checked once per tick.
        targets = self.membership.changed_targets() if self._ticked else None
        self._ticked = False
        of_writes, of_reads = self._proposer.window.hold_ms, self._barrier.window.hold_ms
        if self._cold_entries.fetch is not None or self._reads.is_fetching:
            of_reads = min(of_reads, POLL_MS) or POLL_MS
        return Applied(
            answers,
            self._applier.index - applied_before,
            effects,
            effects_missed,
            self._again or self._reads.again or ready.more or bool(self._messages),
            min(of_writes, of_reads) or max(of_writes, of_reads),
            self.snapshots.flush_due(),
            ready.snapshots,
            targets,
        )

    def take_samples(self) -> Samples:
        """Return the measurements since the last call."""
        return self.samples.take()

    @property
    def term(self) -> int:
        """The newest term that this node knows."""
        return self._core.term

    @property
    def leader(self) -> NodeId:
        """Return the leader that this node knows; NOBODY: none."""
        return self._core.leader

    @property
    def log_time_ms(self) -> int:
        """Return the time of the last applied entry; 0: there is none."""
        return self._applier.log_time_ms

    @property
    def next_log_time_ms(self) -> int:
        """Return about the time that an entry would get now."""
        return max(self._applier.log_time_ms, self._core.clock.now_ms())

    @property
    def inherited_index(self) -> Index:
        """Return the last entry that was in the log when this process started.

        An earlier process may have applied the entries up to there, and delivered their effects.
        """
        return self._core.log.inherited_index

    @property
    def applied_index(self) -> Index:
        """Return the last entry that was applied."""
        return self._applier.index

    @property
    def applied_term(self) -> int:
        """Return the term of that entry."""
        return self._applier.term

    @property
    def has_session(self) -> bool:
        """Return whether this process's session is open. Its entry follows all that preceded the start."""
        return self._proposer.session != 0

    @property
    def congested(self) -> bool:
        """Return whether so much is in flight that client sockets should not be read."""
        return self._proposer.congested

    def status(self) -> ReplicaStatus:
        """Return the present status."""
        return ReplicaStatus(
            raft=self._core.status(),
            applied_index=self._applier.index,
            durable=self.snapshots.durable,
            log_time_ms=self._applier.log_time_ms,
            session=self._proposer.session,
            outstanding=self._proposer.outstanding,
            refused_total=self._proposer.refused_total,
            lost_total=self._proposer.lost_total,
            in_flight_bytes=self._proposer.in_flight_bytes,
            transfers_begun=self.leading.transfer.begun_total,
            transfers_done=self.leading.transfer.done_total,
            skew_ms=self._core.clock.skew_ms,
            loading=self._loading or self.snapshots.state_is_wrong,
            state_is_wrong=self.snapshots.state_is_wrong,
            refused=self.membership.refused,
            removed=self.membership.removed,
            waiting=self.membership.waiting,
            applied_configuration=self._applier.configuration,
            level=self._applier.level,
            invited=self.membership.invited,
            long_write=None if self.membership.removed else self.gate.status(self._now_ms),
            long_reads=self.long_reads.running(self._now_ms),
            stall=self.health.stall,
            suspect=self.suspects.status(self._now_ms),
        )

    # -- Steps of a turn -----------------------------------------------------------------------------

    def _send(self, to: NodeId, message: ReplicaMessage) -> None:
        self._messages.append((to, message))

    def _deliver(self, session: Index, payloads: list[bytes]) -> None:
        # `Forwarding` needs the proposer, so it is created later.
        self._forwarding.deliver(session, payloads)

    def _step(self, message: Message) -> None:
        if not (self.snapshots.is_cramped and self._comes_too_early(message)):
            self._core.step(message)
            if type(message) is ReadIndexResponse:
                self._reads.on_response(message, self._now_ms)

    def _comes_too_early(self, message: Message) -> bool:
        """Tell whether to drop entries that would fill a short disk, because older ones are not applied yet.

        The leader sends them again. A node that waits for a later entry, such as a verdict, must take all.
        """
        waits = self.gate.is_closed or self.suspects.is_active or self.snapshots.state_is_wrong
        has_entries = isinstance(message, AppendRequest) and bool(message.entries)
        return has_entries and not waits and self._core.log.has_backlog() and self.membership.lets_apply()

    def _closed(self) -> Refusal | None:
        """Return why this node refuses all commands, or None."""
        if self._loading or self.snapshots.state_is_wrong:
            return Refusal.LOADING
        if self.membership.closed:
            return Refusal.NO_CLUSTER
        return None

    def _obstacle(self) -> str:
        """Return why this node serves no clients, whatever the leader does, or ""."""
        core, membership = self._core, self.membership
        if membership.refused:
            return "refused by the cluster: " * (not membership.is_superseded) + membership.refused
        if self.health.stall:
            return f"its disk hangs: the {self.health.stall} cannot be written"
        if (entry := self.suspects.entry) is not None:
            return f"is blocked at log entry {entry.index}, in which a node has hung or crashed"
        if self.snapshots.state_is_wrong:
            return "its data differs from that of the majority; waits for the data of the leader"
        if self._loading:
            return f"replaying the log: {self._applier.index} of {core.commit_index} entries applied"
        if self._applier.abandonment.needs_entry:
            return "waits for the log entry that ends an abandoned history"
        if membership.removed:
            return "was removed from the cluster"
        if membership.waiting:
            return "belongs to no cluster; waits for RAFT.CLUSTER INIT or RAFT.CLUSTER JOIN"
        if core.configuration is None and core.leader == NOBODY:
            return "the cluster has not formed yet; its first start needs all members"
        return self.level_wait.obstacle(membership.linked)

    def _look_at_health(self) -> None:
        """If the disk hangs, give up leadership, and refuse the clients that would wait for it in vain."""
        health = self.health
        applies = not health.stall or self._machine.takes_more()
        health.look(loading=self._loading, state_is_wrong=self.snapshots.state_is_wrong, applies=applies)
        self._resignation.look(self._now_ms)
        for peer in health.away():
            self.snapshots.retention.link_changed(peer, is_up=False)
        if health.refuses_writes:
            self._answers += self._proposer.refuse_waiting(Refusal.STALLED)
            if health.is_overdue:  # In front of a long entry, they have no timeout of their own.
                self._answers += self._proposer.refuse_outstanding(Refusal.OUTCOME_UNKNOWN)
        if health.refuses_reads:
            self._answers += self._barrier.refuse_all(Refusal.STALLED)
            self._answers += self._barrier.refuse_confirmed(Refusal.STALLED)

    def _serve_nobody(self, outstanding: Refusal) -> None:
        """Refuse all waiting clients, because this node has no place in the cluster."""
        self.end_workers()
        self._answers += self._proposer.refuse_waiting(Refusal.NO_CLUSTER)
        self._answers += self._proposer.refuse_outstanding(outstanding)
        self._answers += self._barrier.refuse_all(Refusal.NO_CLUSTER)

    def _switch_state(self, install: InstallSnapshot) -> None:
        """Replace the state by a snapshot that the log has named."""
        self._installing = None
        self._effects_missed = True
        applied_before = self._applier.index
        self.snapshots.switch_state(install)
        self.suspects.rulings.state_switched()
        self._applied_elsewhere(applied_before)

    def _applied_elsewhere(self, applied_before: Index) -> None:
        """Continue after another node or a worker has applied entries for this one.

        If they contain batches of this node's clients, their replies are lost, and the clients are told so.
        Reads that wait for an index need no special care."""
        applier = self._applier
        answers, bundles = self._proposer.installed(
            applier.sessions.of(self.identity.node_id),
            self._now_ms,
            all_begun=applier.unexecuted_index <= applied_before and not applier.machine.redirects(),
        )
        self.counters.replies_lost += len(answers)
        self._answers += answers
        for bundle in bundles:
            self._barrier.submit(bundle)
        self._loading = self._core.commit_index - self._applier.index > LOADING_ENTRIES

    def _apply(self, entries: list[Entry]) -> None:
        """Apply entries, up to a long or suspect one. The core hands out the others again in a later turn."""
        applier = self._applier
        session = self._proposer.session
        count = _before_long(entries)
        most = self.suspects.unsuspected(entries) if self.suspects.is_active else len(entries)
        if not count and applier.runs(entries[0]):
            self.gate.close(entries[0], self._now_ms)
        elif not most:
            self.suspects.stop_at(entries[0], self._now_ms)
        elif run := self._cold_entries.ready(entries[: min(count or 1, most)], self._now_ms):
            answers, self._effects = applier.apply(run, self._now_ms, self.samples)
            self._answers += answers
            self._core.applied(applier.index)
        if applier.index < entries[-1].index:
            del entries[applier.index + 1 - entries[0].index :]
            self._core.log.hand_back()
            self._again = True
        if entries:
            self.snapshots.applied(entries)
        if self._proposer.session != session or self._proposer.can_go:
            self._again = True  # Waiting batches can leave now.
        elif self.leading.continue_expiry(self._now_ms):
            self._again = True
        if self._loading and self._core.commit_index - applier.index <= LOADING_ENTRIES:
            self._loading = False

    def _pass_gate(self) -> None:
        """Apply the long entry if its verdict and this node's worker allow it."""
        opened = self.gate.open(self._now_ms)
        if opened is not None:
            entry, answers, self._effects = opened
            self._answers += answers
            self._passed(entry)
        elif self.gate.needs_snapshot():
            _log.error(
                "the workers of this node cannot execute the long command in log entry %d, which other nodes "
                "have executed. This node serves no clients until it has copied the data of the leader, or "
                "another worker succeeds. Give it as much memory as the others (node.memory_bytes)",
                self._applier.index + 1,
            )
            self._wait_for_state()

    def _passed(self, entry: Entry) -> None:
        """Note that the entry is applied in front of which this node has waited."""
        self._core.log.hand_out_again()
        self._core.applied(entry.index)
        self.snapshots.applied([entry])
        self.snapshots.keep_state()  # If it was given up, the state has lacked only this entry.
        self._again = True

    def _advance_suspects(self) -> bool:
        """Do the work for suspect entries. Return whether this node waits in front of one."""
        suspects = self.suspects
        if not self.membership.removed:
            suspects.advance(self._now_ms)
        self._answers += suspects.take_answers()
        if index := suspects.rulings.disobeyed():
            _log.critical(
                "this node has executed log entry %d, which an operator has dropped with RAFT.SKIP. It "
                "serves no clients until it has copied the data of the leader",
                index,
            )
            self.give_up_state()
        return suspects.entry is not None

    def _pass_suspect(self) -> None:
        """Apply the suspect entry, if there is one, and its ruling or this node's worker allows it."""
        entry = self.suspects.entry
        if entry is None:
            return
        opened = self.suspects.open(self._now_ms, self.samples)
        if opened is not None:
            in_worker, self._effects = opened
            self._passed(entry)
            if in_worker:
                self._applied_elsewhere(entry.index - 1)
        elif self.suspects.needs_snapshot():
            _log.error(
                "the workers of this node cannot execute log entry %d, which another node has executed. This "
                "node serves no clients until it has copied the data of the leader, or a worker succeeds",
                entry.index,
            )
            self._wait_for_state()

    def _read_at_entry(self, bundle: Bundle) -> Refusal | None:
        self._again = True
        self.counters.reads_at_entry += bundle.count
        return self._proposer.submit(bundle, self._now_ms)


def _before_long(entries: list[Entry]) -> int:
    """Return how many entries precede the first long one."""
    for place, entry in enumerate(entries):
        if entry.payload and entry.payload[0] == KIND_LONG and entry.kind == KIND_NORMAL:
            return place
    return len(entries)
