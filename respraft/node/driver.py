"""The driver: runs one replica. It carries out what the replica asks for, in a fixed order.

A *turn* handles all input of one pass (iteration) of the event loop (`_turn`):

    replica.take_output()
      ├─ messages ──> peers (one write per connection and turn)
      └─ write    ──> disk ──(durable)──> persisted() ──> messages that had to wait for it, and the next turn
    replica.finish_turn()      applies committed entries, while disk and peers are busy
      ├─ answers  ──> clients
      ├─ flush    ──> another thread ──(durable)──> flushed(), then the log is compacted
      └─ snapshots ─> transfers to peers ──(ended)──> snapshot_ended()

One log write is in progress at a time. Entries that arrive meanwhile go into the next write. If the disk is
fast, the loop waits for the write (`log_writer.py`). Then the messages that depend on the write leave before
anything is applied.

**Time.** Each turn reads the monotonic clock and the wall clock once. The core gets one tick for every
`TICK_MS` that has passed. After a pause of the process (SIGSTOP, a frozen virtual machine) the driver first
reads the input from peers that has piled up, and ticks afterwards. Otherwise the node would start an election
against a leader whose heartbeats it has received but not read. If the tick of a leader is late, the
leader sends a heartbeat at once, because the next turn may be long, too.

**Keepalives.** A command that reads cold rows can hold the loop for seconds. So the store calls `keep_alive`
between its reads, and so do scripts between their calls. If the disk or a command hangs, these calls end, and
the other nodes elect a leader.

**Short turns.** Half of all messages change nothing or need only an answer: heartbeats, their responses, and
acknowledgements of entries that are committed already. If a pass of the loop brings nothing else, the turn
ends as soon as the answers are sent (`_answer_peers`). Reads wait for the echo of a heartbeat, so that leaves
without waiting for the end of the pass.

**Rest.** An idle node would spend most of its processor time on ticks that do nothing. So it leaves them out
until its next heartbeat or timeout is due (`Replica.idle_ticks`), and counts them when input arrives. Any
input but heartbeats, their responses and health reports ends the rest.

Event loop, disk, network and clocks are passed to the constructor (`interface.py`), so the simulator runs
this class under virtual time. All methods are called from one thread.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from math import inf
from typing import Final, NoReturn

from respraft.config import TICK_MS
from respraft.node.interface import Clocks, EventLoop, Links, LogWriter, States
from respraft.raft.message import (
    AppendResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    Index,
    InstallSnapshot,
    NodeId,
)
from respraft.raft.ready import LogWrite
from respraft.raft.violations import Violation
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.health import REPORT_MS
from respraft.replica.message import HealthReport
from respraft.replica.replica import Replica
from respraft.replica.state_machine import Effect
from respraft.replica.status import Outgoing, ReplicaMessage
from respraft.replica.window import TIMER_MS

TICKS_PER_CALL_MAX: Final = 5
"""The core gets at most this many ticks at once, however late the timer is."""
LATE_TICKS: Final = 5
"""If the timer is later than this, the process was paused. Then input from peers is read before the tick."""
DRAIN_MS_MAX: Final = 50.0
"""Longest time that a late tick waits for piled-up input from peers. On a busy node every pass of the loop
brings such input. Without this limit, a busy leader would never tick and would send no heartbeats."""
REST_TICKS_MAX: Final = REPORT_MS // TICK_MS - 1
"""An idle node leaves out at most this many ticks in a row, so that it reports its health in time."""
DRAIN_PASS_S: Final = 0.001
"""Delay before a late tick checks for more input: long enough for the loop to read its sockets once."""


class Timings:
    """Durations in seconds for histograms, collected since the last `Driver.take_timings`."""

    def __init__(self) -> None:
        self.turn_s: list[float] = []
        self.apply_s: list[float] = []  # `finish_turn`, in turns that applied entries.
        self.fsync_s: list[float] = []
        self.lag_s: list[float] = []  # How late the timer was.


class Driver:
    """Runs one replica."""

    def __init__(
        self,
        *,
        loop: EventLoop,
        clocks: Clocks,
        replica: Replica,
        log_writer: LogWriter,
        links: Links,
        states: States,
        deliver: Callable[[Iterable[Answer]], None],
        report: Callable[[Sequence[Effect], bool], None],
        die: Callable[[], NoReturn],
        rest_ticks_max: int = REST_TICKS_MAX,
    ) -> None:
        """Connect the parts. Input is accepted from now on, and handled after `start`.

        Args:
            loop: Runs turns and ticks.
            clocks: Read once per turn and tick.
            replica: Used only by this driver from now on.
            log_writer: Started and stopped by this driver.
            links: Sends messages. Messages that arrive go to `received`.
            states: Started and stopped by this driver.
            deliver: Gives the answers of a turn to their clients. Also called if only the state has changed.
            report: Takes the effects of a turn, after its answers. True: earlier effects were missed.
            die: Ends the process. Called while an exception of the replica is handled. The replica may have
                done half of a step, so its memory must not be used any more. What is on disk is intact.
                That includes SystemExit, which a program's signal handler may raise at any moment.
            rest_ticks_max: See `REST_TICKS_MAX`.
        """
        self._now_ms = 0.0
        self._loop = loop
        self._schedule_pass = partial(loop.call_soon, self._next_pass)
        self._monotonic_s = clocks.monotonic_s
        self._wall_ns = clocks.wall_ns
        self._replica = replica
        self._log_writer = log_writer
        self._links = links
        self._states = states
        self._installing: InstallSnapshot | None = None  # Part of the log write in progress.
        self.deliver = deliver
        self.after_apply: Callable[[], None] | None = None
        """Is called after each turn that may have applied entries."""
        self.withholds_effects = False
        """Answers are being delivered, and the effects of their turn are not reported yet."""
        self._report = report
        self._die = die
        self.turns = 0
        self.turns_s = 0.0
        """How many turns there were since the start, and their time."""
        self._timings = Timings()
        self._awake = True  # A turn is due. Also True until `start`, so that no turn is scheduled.
        self._scheduled = False  # The loop will call `_next_pass`.
        self._whole_turn = True  # There is more input than heartbeats and acknowledgements.
        self._stopped = False
        self._hold_ms = inf  # When the next timer for `_end_hold` fires.
        self._next_tick_ms = 0.0
        self._heard_peer = False
        self._drain_begun_ms = 0.0  # 0: no tick is waiting for input from peers.
        self._rest_ticks_max = rest_ticks_max
        self._had_work = True  # Since the last tick, there was input that ends a rest.
        self._resting = False
        self._worked_ms = 0.0  # The last turn that has applied an entry or answered a client.
        self._rest_ticks = 0  # Ticks of the present rest that are not counted yet.
        self._rests = 0  # The timer of a rest that has ended early must do nothing.
        self._observe()

    @property
    def now_ms(self) -> float:
        """Monotonic time at the beginning of the current turn, or at most a tick ago."""
        self.catch_up()
        return self._now_ms

    @property
    def idle_ms(self) -> float:
        """For how long this node has had no work. The trials of `replica/readiness.py` are none."""
        return self.now_ms - self._worked_ms if self._resting else 0.0

    def catch_up(self) -> None:
        """During a rest, give the replica the present time, and the ticks that have passed."""
        if self._resting:
            self._observe()
            if self._now_ms >= self._next_tick_ms:
                passed = 1 + int((self._now_ms - self._next_tick_ms) / TICK_MS)
                self._pass_ticks(min(self._rest_ticks, passed))

    def unobserved_ms(self) -> float:
        """Return how long ago the replica has last got the time."""
        return self._monotonic_s() * 1000 - self._now_ms

    def take_timings(self) -> Timings:
        """Return the timings since the last call."""
        timings, self._timings = self._timings, Timings()
        return timings

    def start(self) -> None:
        """Start turns, ticks and log writes."""
        self._awake = False
        self._log_writer.start(self._written)
        self._states.start(self)
        self._observe()
        self._next_tick_ms = self._now_ms + TICK_MS
        self._loop.call_later(TICK_MS / 1000, self._tick)
        self.wake()

    def stop(self) -> None:
        """Start no further turn, and wait for the log write in progress. May be called without `start`."""
        self._stopped = True
        self._states.stop()
        self._log_writer.stop()

    def wake(self) -> None:
        """Schedule a turn for the end of this pass of the loop. Call it before each input to the replica."""
        self._whole_turn = self._had_work = True
        if self._resting:
            self._end_rest()
        self._wake()

    def _wake(self) -> None:
        if not self._awake:
            self._awake = True
            self._observe()
            if not self._scheduled:
                self._scheduled = True
                self._schedule_pass()

    def submit(self, bundle: Bundle) -> Refusal | None:
        """Give a client's bundle of commands to the replica.

        Schedules a turn, unless the replica is still collecting writes for a batch. Then a turn would do
        nothing: with fifty clients, each pass of the loop brings the commands of a few of them.
        """
        replica = self._replica
        if not bundle.writes or not replica.gathers:
            self.wake()  # Before `submit`, so that a new batch gets the current time.
        refusal = replica.submit(bundle)
        if not replica.gathers:
            self.wake()  # With this bundle the batch is complete or full.
        return refusal

    def reserve_barrier(self) -> int:
        """See `Replica.reserve_barrier`."""
        self.wake()
        return self._replica.reserve_barrier()

    def received(self, sender: NodeId, incarnation: int, message: ReplicaMessage) -> None:
        """Take a message from a peer.

        Raises:
            Violation: The message breaks the rules of Raft. It has changed nothing. Close the connection.
        """
        kind = type(message)
        self.catch_up()
        if kind is HeartbeatRequest:
            if not self._resting:  # The promise to the leader counts from now, not from the start of a pass.
                self._observe()
        elif kind is HeartbeatResponse or kind is AppendResponse:
            self._wake()
        elif kind is not HealthReport or not self._resting:
            self.wake()
        self._heard_peer = True
        try:
            self._replica.receive(sender, incarnation, message)
        except Violation:
            raise
        except BaseException:
            self._die()
        if kind is HeartbeatRequest and not self._awake:
            # The node must note a rollback on its disk before the echo tells of it.
            waits = self._whole_turn or self._stopped or self._replica.membership.rollback is not None
            if waits or not self._answer_peers():
                self._wake()

    def keep_alive(self) -> None:
        """Tell the peers that this node is alive, if it has held the loop for a heartbeat interval."""
        if not self._stopped:
            messages = self._replica.keepalives(self._monotonic_s() * 1000, self._wall_ns() // 1_000_000)
            if messages:
                self._send(messages)

    def flushed(self) -> None:
        """See `StatesOwner`."""
        self.wake()
        self._replica.snapshots.flushed()

    def snapshot_begun(self, peer: NodeId, index: Index) -> None:
        """See `StatesOwner`."""
        self._replica.snapshots.begun(peer, index)

    def snapshot_ended(self, peer: NodeId) -> None:
        """See `StatesOwner`."""
        self.wake()
        self._replica.snapshots.ended(peer)

    def install_snapshot(self, install: InstallSnapshot) -> bool:
        """See `StatesOwner`."""
        self.wake()
        try:
            return self._replica.install_snapshot(install)
        except BaseException:
            self._die()

    def _observe(self) -> None:
        self._now_ms = self._monotonic_s() * 1000
        self._replica.observe(self._now_ms, self._wall_ns() // 1_000_000)

    def _next_pass(self) -> None:
        self._scheduled = False
        if self._awake:  # False if the end of a log write has caused a turn meanwhile.
            self._turn()

    def _turn(self) -> None:
        self._awake = False
        if self._stopped or (not self._whole_turn and self._answer_peers()):
            return
        self._whole_turn = False
        # All input of this turn has arrived before this moment. So what holds now, for example a lease, holds
        # for all of it, even if the pass began long ago.
        self._observe()
        begin_s = self._now_ms / 1000
        try:
            output = self._replica.take_output()
        except BaseException:
            self._die()
        # Messages first: the peers can work on them while this node writes and applies.
        if output.messages:
            self._send(output.messages)
        if output.write is not None:
            self._write(output.write)
        apply_s = self._monotonic_s()
        try:
            outcome = self._replica.finish_turn()
        except BaseException:
            self._die()
        if outcome.applied:
            self._timings.apply_s.append(self._monotonic_s() - apply_s)
        if outcome.peers is not None:  # After the messages: a node that was removed is still told so.
            self._links.set_peers(outcome.peers)
        self.withholds_effects = bool(outcome.effects) or outcome.effects_missed
        if outcome.answers or outcome.applied or outcome.effects_missed or self._replica.gate.is_closed:
            self._worked_ms = self._now_ms
            self.deliver(outcome.answers)
            if self.after_apply is not None:
                self.after_apply()
        if self.withholds_effects:  # After the answers: an effect must not overtake them.
            self._report(outcome.effects, outcome.effects_missed)
            self.withholds_effects = False
        if outcome.flush is not None:
            self._states.flush(outcome.flush)
        for peer in outcome.snapshots:
            self._states.send(peer)
        took_s = self._monotonic_s() - begin_s
        self._timings.turn_s.append(took_s)
        self.turns += 1
        self.turns_s += took_s
        if outcome.again:
            self.wake()
        elif outcome.hold_ms and self._now_ms + outcome.hold_ms + TIMER_MS < self._hold_ms:
            self._hold_ms = self._now_ms + outcome.hold_ms
            self._loop.call_later(outcome.hold_ms / 1000, self._end_hold)

    def _answer_peers(self) -> bool:
        """Answer the peers' messages. Return False if this takes a whole turn."""
        try:
            messages = self._replica.take_messages()
        except BaseException:
            self._die()
        if messages:
            self._send(messages)
        elif messages is None and self._resting:
            self._end_rest()
        return messages is not None

    def _end_hold(self) -> None:
        self._hold_ms = inf
        self.wake()

    def _send(self, messages: Iterable[Outgoing]) -> None:
        links = self._links
        for to, message in messages:
            links.send(to, message)
        links.flush()

    def _write(self, write: LogWrite) -> None:
        self._installing = write.snapshot
        took_s = self._log_writer.begin(write)
        if took_s is not None:
            self._persisted(write.number, took_s)

    def _written(self, number: int, took_s: float) -> None:
        if self._stopped:
            return
        self._observe()
        self._persisted(number, took_s)
        self._whole_turn = True
        # Take the turn now, not at the end of the pass: until then the disk would be idle.
        self._turn()

    def _persisted(self, number: int, took_s: float) -> None:
        self._timings.fsync_s.append(took_s)
        try:
            messages = self._replica.persisted(number)
        except BaseException:
            self._die()
        if self._installing is not None:
            self._states.installed(self._installing)
            self._installing = None
        if messages:
            self._send(messages)

    def _tick(self) -> None:
        if self._stopped:
            return
        now_ms = self._monotonic_s() * 1000
        late_ms = now_ms - self._next_tick_ms
        if not self._drain_begun_ms:  # Otherwise the delay has been noted.
            self._timings.lag_s.append(max(0.0, late_ms / 1000))
        begun_ms = self._drain_begun_ms or now_ms
        late = late_ms > LATE_TICKS * TICK_MS
        if late and self._replica.leading.active:
            self.wake()
            self._replica.leading.heartbeat_now()
        paused = late and now_ms - begun_ms < DRAIN_MS_MAX
        if paused and (self._heard_peer or not self._drain_begun_ms):
            self._replica.resume()
            self._heard_peer = False
            self._drain_begun_ms = begun_ms
            self._loop.call_later(DRAIN_PASS_S, self._tick)
            return
        self._drain_begun_ms = 0.0
        is_quiet = not self._had_work
        self.wake()
        self._had_work = False
        try:
            for _ in range(min(TICKS_PER_CALL_MAX, 1 + int(max(late_ms, 0.0) / TICK_MS))):
                self._replica.tick()
            self._rest_ticks = min(self._rest_ticks_max, self._replica.idle_ticks()) if is_quiet else 0
        except BaseException:
            self._die()
        self._next_tick_ms = max(self._next_tick_ms + TICK_MS, now_ms)
        delay_ms = max(0.0, self._next_tick_ms - now_ms)
        if self._rest_ticks:
            self._resting = True
            self._rests += 1
            delay_ms += self._rest_ticks * TICK_MS
            self._loop.call_later(delay_ms / 1000, partial(self._tick_after_rest, self._rests))
        else:
            self._loop.call_later(delay_ms / 1000, self._tick)

    def _pass_ticks(self, count: int) -> None:
        self._rest_ticks -= count
        self._next_tick_ms += count * TICK_MS
        self._replica.pass_ticks(count)

    def _end_rest(self) -> None:
        """Tick again, because there is work."""
        self.catch_up()
        self._resting = False
        self._loop.call_later(max(0.0, self._next_tick_ms - self._now_ms) / 1000, self._tick)

    def _tick_after_rest(self, number: int) -> None:
        if self._resting and number == self._rests:
            self._pass_ticks(self._rest_ticks)
            self._resting = False
            self._tick()
