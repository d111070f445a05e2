"""One run of the simulator: the cluster of a seed, its faults and clients, and all checks.

    faults ......... calm: a leader within bounded time, every client answered, every node serves
    |<-- ticks -->|

All random numbers come from generators that are seeded with the seed. Nothing iterates over a set, unless it
contains only integers, and nothing reads the real time. So the trace of a run depends only on the seed, the
ticks and the code.
"""

import gc
import random
import traceback
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, Protocol
from unittest.mock import patch

from respraft.config import (
    TICK_MS,
    ClientConfig,
    ClusterConfig,
    Config,
    HttpConfig,
    MemberConfig,
    NodeConfig,
    PeerConfig,
)
from respraft.engine.effect_types import KeyEffect
from respraft.engine.long import reads as long_reads
from respraft.keyspace import flusher
from respraft.node.replies import give
from respraft.node.snapshots import RETRY_S, UNSURE_S
from respraft.raft.clock import PATIENCE_MS
from respraft.raft.configuration import Configuration
from respraft.raft.message import (
    KIND_CONFIGURATION,
    NOBODY,
    Entry,
    HardState,
    Index,
    NodeId,
    Term,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.ready import LogWrite, Ready, Role
from respraft.replica.answer import Answer
from respraft.replica.health import RECOVERY_MS
from respraft.replica.message import ForwardRequest
from respraft.replica.payload import has_commands
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.replica.status import ReplicaMessage
from respraft.server.clients.blocked_client import Request
from respraft.server.clients.wait_queues import CHECK_S
from tests.simulation import all_types, checkers, churn, faults, queues, sizes, slow_disks, stalls, ttls
from tests.simulation.chaos import Chaos, calm
from tests.simulation.checkers import Unserved
from tests.simulation.client import (
    ACCOUNTS_DATABASE,
    ELEMENTS_DATABASE,
    KEYS,
    STRINGS_DATABASES,
    Client,
    Command,
    Outcome,
    SentBundle,
)
from tests.simulation.clock import NodeClock, Schedule
from tests.simulation.faults import Faults
from tests.simulation.long_commands import LongCommands, Step
from tests.simulation.machine import DROPPED, Batch, as_sent
from tests.simulation.network import Network
from tests.simulation.node import SimulatedNode, WatchedCore
from tests.simulation.operator import Operator
from tests.simulation.reference import Reference
from tests.simulation.trace import LINES_KEPT, Trace
from tests.simulation.transfer import CHUNKS_MAX
from tests.simulation.turns import Turns
from tests.simulation.version import fixed_version
from tests.simulation.workers import Worker, feed
from tests.support.accounts import Accounts
from tests.support.elements import Elements

UPKEEP_MS: Final = 20_000
"""How long workers may go on after the last command."""

TICKS: Final = 500
"""How long the faults last by default: 5 s, which is enough for dozens of elections."""

ELECTION_TIMEOUTS: Final = 30
"""After the faults, the cluster must have a leader within this many election timeouts. Unfinished work must
also be complete by then."""

RESIGNS_MS: Final = 3000
"""A leader whose disk hangs must give up leadership within this time."""

LOOK_MS: Final = 20
"""How often the simulator checks whether an expected condition holds."""

RECOUNTS: Final = 0.05
"""Share of turns after which the byte counts of the caches are checked."""


@dataclass(slots=True)
class Result:
    """The result of a run."""

    seed: int
    options: str = ""  # What the command line needs to repeat the run, besides seed and ticks.
    failure: str = ""  # Why the run failed. Empty if it did not.
    undecided: list[bytes] = field(default_factory=list)  # Keys whose histories were too complex to check.
    trace_digest: str = ""
    last_events: list[str] = field(default_factory=list)
    commands: int = 0  # Answered commands.
    entries: int = 0  # Applied entries.
    terms: int = 0  # Terms with a leader.
    lives: int = 0
    installs: int = 0  # Installed snapshots.
    resumes: Counter[str] = field(default_factory=Counter)  # Of snapshots, and what became of kept files.
    changes: int = 0  # Committed configurations.
    verdicts: list[Verdict] = field(default_factory=list)  # Of the long writes.
    long_faults: set[tuple[Step, str]] = field(default_factory=set)  # The faults during them.
    suspects: Counter[str] = field(default_factory=Counter)  # Their rulings, and "in workers".
    moves: Counter[str] = field(default_factory=Counter)  # Of slots: "given" and "cancelled".
    move_crashes: Counter[Any] = field(default_factory=Counter)  # By `move_faults.Crash`.
    procedures: Counter[str] = field(default_factory=Counter)  # Of `respraft shard`, and disasters.
    proxied: Counter[str] = field(default_factory=Counter)  # Replies, resumes, and closes by their cause.
    restores: Counter[str] = field(default_factory=Counter)  # Restores, refusals and deletions.
    full_disks: Counter[str] = field(default_factory=Counter)  # Operations during a shortage, by their end.
    library: Counter[str] = field(default_factory=Counter)  # Upgrades, stops, mistakes, heals and undos.
    belonging: Counter[str] = field(default_factory=Counter)  # Accidents with disks, and what nodes did.
    roles: Counter[str] = field(default_factory=Counter)  # Promotions, demotions and replacements.
    quorums: Counter[str] = field(default_factory=Counter)  # Those that served alone, and cut changes.
    stopped: Counter[str] = field(default_factory=Counter)  # What an old release has left, and who was late.

    @property
    def passed(self) -> bool:
        """Whether everything was checked and correct."""
        return not self.failure and not self.undecided


class Run(Protocol):
    """A `Simulation`, or the several ones of `sharded.py`."""

    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
    ) -> None: ...

    def run(self) -> Result: ...

    def settings(self) -> str: ...


def run_seed(
    seed: int,
    *,
    ticks: int = TICKS,
    overrides: Mapping[str, Any] | None = None,
    kind: type[Run] | None = None,
) -> Result:
    """Run one of many seeds. Garbage is collected only at the end, which saves a tenth of the time."""
    gc.disable()
    try:
        return (kind or Simulation)(seed, ticks=ticks, overrides=overrides).run()
    finally:
        gc.collect(0)  # All objects of the run are in the youngest generation.
        gc.enable()


def failure_of(run: Callable[[], None], of_run: sizes.Sizes) -> str:
    """Call `run` with the sizes of a run. Return why it has failed, or ""."""
    try:
        # There are no other threads to give way to.
        with (
            sizes.of_a_run(of_run),
            fixed_version(),
            patch.object(flusher, "give_way", lambda: None),
            patch.object(long_reads, "error_of", lambda *_: DROPPED),
        ):
            run()
    except Exception as error:
        where = traceback.extract_tb(error.__traceback__)[-1]
        return f"{type(error).__name__} in {Path(where.filename).name}:{where.lineno} {where.name}: {error}"
    return ""


def _drawn_sizes(seed: int, faults: Faults) -> sizes.Sizes:
    table = {**sizes.BY_SEED, **({} if faults.accounts else sizes.WITHOUT_ACCOUNTS), **sizes.OF_PIECES}
    table |= sizes.OF_INDEXES | sizes.OF_DELETIONS
    return sizes.Sizes(table, random.Random(f"sizes {seed}") if faults.own_sizes else None)


class Simulation:
    """The run of one seed. Implements `node.World` and `client.History`."""

    core_type: type[WatchedCore] = WatchedCore
    node_type, network_type, operator_type = SimulatedNode, Network, Operator
    reference_type = Reference

    def __init__(
        self,
        seed: int,
        *,
        ticks: int = TICKS,
        keep_trace: int | None = LINES_KEPT,
        overrides: Mapping[str, Any] | None = None,
        schedule: Schedule | None = None,
    ) -> None:
        """Create the cluster. Nothing runs before `run()`.

        Args:
            seed: Decides everything.
            ticks: How long the faults last, in units of `TICK_MS`.
            keep_trace: How many of the last events to keep. None: all.
            overrides: Fields of `Faults` that replace the drawn ones.
            schedule: Given if several clusters run together.
        """
        self.seed = seed
        self.rng = random.Random(seed)
        self.faults = faults.of_run(seed, self.rng, overrides or {})
        self.schedule = schedule or Schedule()
        self.trace = Trace(keep=keep_trace)
        self._ticks = ticks
        self._stamp = 0
        self._led: dict[NodeId, tuple[int, Term]] = {}  # Life and term in which each node last led.
        # Which leader's time a node knew when it voted for a candidate in a term.
        self._time_known: dict[tuple[NodeId, NodeId, Term], Term] = {}
        self.installs = 0
        self.resumes: Counter[str] = Counter()
        self.changes = 0
        self._commands = 0
        self._asked = 0

        self.switch = sizes.Switch()
        self.sizes = _drawn_sizes(seed, self.faults)
        self._has_all_types = bool(self.faults.all_types or self.faults.churn)
        self.reference: Reference
        self.long_commands = LongCommands(self)

        self.election_safety = checkers.ElectionSafety()
        self.log_matching = checkers.LogMatching()
        self.state_machine_safety = checkers.StateMachineSafety()
        self.leader_completeness = checkers.LeaderCompleteness()
        self.same_state = checkers.SameState()
        self.same_fingerprints = checkers.SameFingerprints()
        self.durability = checkers.Durability(self.state_machine_safety.entries)
        self.transfers_can_be_followed = checkers.TransfersCanBeFollowed(
            self.state_machine_safety.entries, self.faults.raft.keep_bytes_max
        )
        self.configurations = checkers.Configurations(self.state_machine_safety.entries)
        self.revisions_are_unique = checkers.RevisionsAreUnique()
        self.references_are_exact = checkers.ReferencesAreExact()
        self.joint_consensus = checkers.JointConsensus()
        self.state_never_goes_back = checkers.StateNeverGoesBack()
        self.own_term = checkers.CommitByOwnTerm()
        self.promises_kept = checkers.PromisesKept()
        self.log_time = checkers.LogTime(self.faults.drift)
        self.ttls_last = ttls.TtlsLast(self.faults, self.schedule)
        self.lock_holder = ttls.LockHolder(self)
        self.exactly_once = checkers.ExactlyOnce()
        self.nothing_lost = checkers.NothingLost(self.exactly_once.applied)
        self.linearizability = checkers.Linearizability()
        self.stale_reads = checkers.StaleReads(self.faults.drift)
        self.live_level = checkers.LiveLevel()
        self.liveness = checkers.Liveness()
        self.elements = Elements()
        self.accounts = Accounts()
        self.workload = all_types.Workload(f"workload {seed}")
        self.queues = queues.Queues()
        self.jobs = count()

        self.configuration: Configuration | None = None
        self.nodes = self._make_nodes()
        self.network = self.network_type(self, self.nodes)
        self.operator = self.operator_type(self, self.nodes)
        self.chaos = Chaos(self, self.nodes, self.network, self.operator)
        self.clients = [
            Client(number, self, self.nodes, self, self.rng.getrandbits(64))
            for number in range(1, self.faults.clients + 1)
        ]
        self.workers = [
            Worker(number, self, self.nodes, self.queues) for number in range(self.faults.workers)
        ]

    def run(self) -> Result:
        """Do the whole run. Errors of the nodes are in the result and are not raised."""
        result = Result(self.seed, failure=failure_of(self._run, self.sizes))
        if result.failure:
            self.say(result.failure)
        result.undecided = self.linearizability.undecided
        result.trace_digest = self.trace.digest()
        result.last_events = list(self.trace.lines)
        result.commands = self._commands
        self.count_into(result)
        return result

    def count_into(self, result: Result) -> None:
        """Add what the nodes have done."""
        result.installs += self.installs
        result.resumes += self.resumes
        result.changes += self.changes
        result.roles += self.operator.roles_are_asked_for.counts
        result.verdicts += self.long_commands.verdicts.values()
        result.long_faults |= set(self.long_commands.struck)
        result.entries += len(self.state_machine_safety.entries)
        result.terms += len(self.election_safety.leader_by_term)
        result.lives += sum(node.lives for node in self.nodes.values())

    def settings(self) -> str:
        """Return what the seed has drawn."""
        return f"{self.faults} {self.sizes}"

    # -- The course of a run ---------------------------------------------------------------------------

    def _run(self) -> None:
        self.boot()
        if self.rng.random() < 0.7:
            self._pass_ms(300)
        self.start_faults()
        if self.faults.holds:
            self.lock_holder.run_until(self.schedule.now_us + self._ticks * TICK_MS * 1000)
        self._pass_ms(self._ticks * TICK_MS)
        self.settle(self.stop_faults())
        if self.faults.slow_syncs:
            slow_disks.replace_leader(self)
        self.wait(UPKEEP_MS, self._is_idle)
        self.check_states()
        if self.accounts.operations:
            node = self.members()[0]
            self.accounts.check(
                lambda account: read(node, ACCOUNTS_DATABASE, (b"LRANGE", account, b"0", b"-1"))
            )
        self.linearizability.finish(self.exactly_once.applied)
        self.queues.finish()

    def boot(self) -> None:
        """Start the nodes and the clients."""
        self.say(self.settings())
        cut = self.long_commands.cut
        self.reference = self.reference_type(self.seed, self.switch, cut, probes=self._has_all_types)
        for node in self.nodes.values():
            self.chaos.boot(node)
        for client in (*self.clients, *self.workers):
            client.start()

    def start_faults(self) -> None:
        """Start the faults that have a rate."""
        self.chaos.start()
        self.long_commands.strikes = True

    def stop_faults(self) -> Faults:
        """End all faults, and return their settings."""
        self.say("faults stop")
        before, self.faults = self.faults, calm(self.faults)
        self.chaos.stop()
        self.long_commands.strikes = False
        return before

    def settle(self, before: Faults) -> None:
        """Wait until the cluster has recovered from the faults `before`, and each member serves."""
        most_down_ms = before.down_ms + LOOK_MS
        slowest_us = max(150 * before.write_us, 75 * before.delay_us)  # For messages and writes in progress.
        settle_ms = ELECTION_TIMEOUTS * self.faults.raft.election_timeout_ms
        answer_ms = settle_ms + self.faults.park_ms + self.faults.request_timeout_ms
        self._pass_ms(slowest_us / 1000 + self.faults.raft.election_timeout_ms)
        self.wait(most_down_ms, lambda: self.liveness.up(list(self.nodes.values())))
        self.wait(settle_ms + 2 * int(PATIENCE_MS), lambda: self.liveness.leader(self.members()))
        for client in (*self.clients, *self.workers):
            client.stop()
        self.wait(answer_ms, lambda: self.liveness.answered(self._waiting()))
        self.wait(settle_ms + self._catch_up_ms(), lambda: self.liveness.rejoined(self.operator.rejoining()))
        # Nobody requests changes any more, so the members stay the same from now on.
        catch_up_ms = self._catch_up_ms()
        settled = self.liveness.settled
        self.wait(settle_ms + catch_up_ms, lambda: settled(self.configuration, self.members()))
        self._ask_all(answer_ms + catch_up_ms)
        if self.workers:
            self._end_workers(answer_ms + catch_up_ms + int(2000 * CHECK_S))
            Turns(self, answer_ms).check()
        configured = len(self.configuration.voters()) if self.configuration else len(self._voters())
        self.wait(settle_ms + 1000, lambda: self.log_time.follows(self._voters(), configured))
        if self.faults.stalls:
            self._hang_leader(answer_ms + catch_up_ms)
        self.wait(settle_ms + catch_up_ms, lambda: self.liveness.agreed(self.members()))

    def _is_idle(self) -> None:
        """Upkeep runs in workers, although no client asks for anything."""
        self.liveness.agreed(self.members())
        for node in self.members():
            assert not node.workers.open, f"n{node.id} has not ended a worker"

    def check_states(self) -> None:
        """Check the state of each member at the end, and that a replay of the log gives the same."""
        for node in self.members():
            with node.own_sizes():
                self._check_state(node)
        self.reference.compare_replays(self.state_machine_safety.entries)

    def _hang_leader(self, most_ms: int) -> None:
        """Let the leader's disk hang. The others must take over and serve, and the node must come back."""
        members = self.members()
        self.wait(most_ms + RECOVERY_MS, lambda: self.liveness.recovered(members))
        self.wait(most_ms, lambda: self.liveness.agreed(members))
        self.wait(most_ms, lambda: self.liveness.leader(members))
        stalled = self.nodes[members[0].core.leader]
        others = [node for node in members if node is not stalled]
        if not stalled.core.quorum.has_quorum([node.id for node in others]):
            return
        stalled.hangs.begin(self.rng.choice(stalls.PARTS))
        self.wait(
            RESIGNS_MS, lambda: stalled in self.members() and self.liveness.passed_over(stalled, others)
        )
        if stalled not in self.members():  # A request to remove it has waited until now.
            stalled.hangs.end()
            return
        self.wait(most_ms, partial(self._served, [self._ask(node, 0) for node in others]))
        stalled.hangs.end()
        self.wait(most_ms + RECOVERY_MS, lambda: self.liveness.recovered(members))
        self.wait(most_ms, partial(self._served, [self._ask(stalled, 0)]))

    def _end_workers(self, most_ms: int) -> None:
        """No worker may stay blocked while there is a job for it. Then push jobs until all have one."""
        self.wait(most_ms, self._no_job_waits)
        for worker in self.workers:
            feeding: list[SentBundle] = []
            self.wait(len(self.workers) * most_ms, partial(self._fed, worker, feeding))
        self._pass_ms(1)
        for node in self.members():
            assert not len(node.room.waiting), f"n{node.id} has blocked clients that have their replies"

    def _no_job_waits(self) -> None:
        members = self.members()
        for worker in self.workers:
            connection = worker.connection
            if connection is not None and connection.node not in members:
                worker.hang_up(connection)
            elif connection is not None:
                command = connection.call.command
                assert not connection.invalid and not connection.timeout_ms, f"no reply to {command}"
                reply = queues.run(self.queues.states[-1], command, blocked=True)[1]
                assert reply is None, (
                    f"n{connection.node.id} blocks {command}, which would get {reply!s:.200}"
                )

    def _fed(self, worker: Worker, feeding: list[SentBundle]) -> None:
        """Push a job for a worker that is blocked, unless the last push is under way."""
        connection = worker.connection
        if connection is not None and all(bundle.outcome is not Outcome.WAITING for bundle in feeding):
            client = Client(0, self, self.nodes, self, 0)
            client.stop()
            commands = feed(connection.call.command, b"j%d" % next(self.jobs))
            feeding[:] = [client.ask(self.rng.choice(self.members()), queues.DATABASE, commands)]
        assert connection is None, f"{connection.call.command} stays blocked, although jobs are pushed"

    def _pass_ms(self, ms: float) -> None:
        self.schedule.run_until(self.schedule.now_us + int(ms * 1000))

    def wait(self, most_ms: int, condition: Callable[[], None]) -> None:
        """Let time pass until `condition` raises no AssertionError. After `most_ms` the error is raised."""
        end_us = self.schedule.now_us + most_ms * 1000
        while True:
            try:
                condition()
                return
            except AssertionError:
                if self.schedule.now_us >= end_us:
                    raise
            self._pass_ms(LOOK_MS)

    def _catch_up_ms(self) -> int:
        """Return how long it may take to send a member everything: a snapshot, and then the log.

        In the worst case, each append waits for the answer to the previous one (`inflight_appends_max`,
        `inflight_bytes_max`). Two successive appends together carry more than `append_bytes_max`, or each has
        only one entry. The size of uncommitted entries is unknown, so each one counts as an append.
        """
        faults, known = self.faults, self.state_machine_safety.entries
        bytes_known = sum(len(entry.payload) for entry in known)
        appends = min(len(known), 2 * bytes_known // faults.raft.append_bytes_max + 1)
        appends += max(node.core.last_index for node in self.members()) - len(known)
        longest = 1.5  # `Network.send` and `process.py` draw 0.5 to 1.5 times the usual time.
        round_trip_us = longest * (2 * faults.delay_us + faults.write_us)
        # In the worst case, a transfer starts again with a newer snapshot.
        retries_us = max(RETRY_S, UNSURE_S) * 1e6
        # In the worst case a transfer starts again with a newer snapshot.
        transfers_us = 2 * (faults.transfer_us + 4 * CHUNKS_MAX * round_trip_us + retries_us)
        return int(transfers_us + appends * round_trip_us) // 1000

    def members(self) -> list[SimulatedNode]:
        """Return the members. A node whose disk was wiped after the cluster was formed is not included."""
        configuration = self.configuration
        if configuration is None:
            return [node for node in self.nodes.values() if node.listed]
        return [
            self.nodes[member.id]
            for member in configuration.members
            if self.nodes[member.id].incarnation == member.incarnation
        ]

    def _voters(self) -> list[SimulatedNode]:
        return [node for node in self.members() if node.id in node.core.quorum.voters]

    def _waiting(self) -> list[object]:
        bundles = [client.bundle for client in self.clients if client.bundle is not None]
        return [*bundles, *self.operator.waiting]

    def _ask(self, node: SimulatedNode, database: int) -> SentBundle:
        """Send a write, and reads of all keys."""
        client = Client(100 * node.id + database, self, self.nodes, self, 0)
        client.stop()
        self._asked += 1
        value = b"<last.%d>" % self._asked
        return client.ask(node, database, [(b"SET", KEYS[0], value), *((b"GET", key) for key in KEYS)])

    def _ask_all(self, most_ms: int) -> None:
        """Require an answer of each member in two databases.

        A follower that gets one entry in a round trip can fall behind the retries of so many clients. Then
        they pause until all members have caught up, and ask one after the other.
        """
        last = [self._ask(node, database) for node in self.members() for database in (0, 1)]
        try:
            self.wait(most_ms, partial(self._served, last))
        except Unserved:
            raft, ends = self.faults.raft, [node.core.last_index for node in self.members() if node.up]
            is_narrow = raft.append_bytes_max == 1 and 1 in (
                raft.inflight_appends_max,
                raft.inflight_bytes_max,
            )
            if not (is_narrow and max(ends) - min(ends) > len(last)):
                raise
            self.wait(most_ms + self._catch_up_ms(), lambda: self.liveness.agreed(self.members()))
            for each in last:
                self.wait(most_ms, partial(self._served, [each]))

    def _served(self, bundles: list[SentBundle]) -> None:
        """Repeat bundles without an answer. A late answer is no error if the next one arrives in time.

        The members are read again each time, because a removed node does not have to answer.
        """
        members = [node.id for node in self.members()]
        bundles[:] = [bundle for bundle in bundles if bundle.node_id in members]
        for place, bundle in enumerate(bundles):
            if bundle.outcome in (Outcome.REFUSED, Outcome.UNKNOWN):
                bundles[place] = self._ask(self.nodes[bundle.node_id], bundle.database)
        self.liveness.served(bundles)

    def _check_state(self, node: SimulatedNode) -> None:
        """Check a node's state at the end. Its counters must contain the number of applied increments."""
        assert not node.workers.open, f"n{node.id} has not ended a worker"
        node.machine.check_tally()
        self.compare(node)
        self.revisions_are_unique.observe(node)
        self.references_are_exact.observe(node)
        for counter, increments in sorted(self.exactly_once.counts.items()):
            key, _, database = counter.partition(b"@")
            reply = read(node, int(database), (b"GET", key))
            assert reply == b"%d" % increments, f"{counter!r} is {reply}, but {increments} INCR were applied"
        if self.elements.is_used:
            self.elements.check(partial(read, node, ELEMENTS_DATABASE))

    # -- client.History --------------------------------------------------------------------------------

    def stamp(self) -> int:
        """Return the next number in the order of all events."""
        self._stamp += 1
        return self._stamp

    def ended(self, bundle: SentBundle) -> None:
        """A client has the final result of its bundle."""
        if bundle.database in STRINGS_DATABASES:
            self.nothing_lost.ended(bundle)
            self.exactly_once.ended(bundle)
            self.linearizability.ended(bundle)
        elif bundle.database == ELEMENTS_DATABASE:
            self._elements_ended(bundle)
        elif bundle.database == ttls.DATABASE:
            self.lock_holder.ended(bundle)
        self._commands += sum(each.returned is not None for each in bundle.operations)

    def _elements_ended(self, bundle: SentBundle) -> None:
        for operation, command in zip(bundle.operations, bundle.commands, strict=True):
            if bundle.outcome is Outcome.ANSWERED:
                self.elements.acknowledged(command, operation.reply)
            elif bundle.outcome is Outcome.REFUSED:
                self.elements.refused(command)
            else:
                self.elements.unknown(command)

    # -- node.World -----------------------------------------------------------------------------

    def say(self, text: str) -> None:
        """Add to the trace."""
        self.trace.say(self.schedule.now_us, text)

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        """Check a message and send it."""
        disk = (node.id, node.incarnation)
        if isinstance(message, VoteRequest) or (isinstance(message, VoteResponse) and message.granted):
            candidate = node.id if isinstance(message, VoteRequest) else to
            # A voter that crashed and repeats its vote no longer knows the log's time.
            self._time_known[node.id, candidate, message.term] = node.core.clock.heard().term
        if isinstance(message, checkers.LEADERS_MESSAGES):
            self.election_safety.observe(node.id, message.term)
        elif isinstance(message, VoteResponse):
            self.promises_kept.voted(disk, to, message)
        else:
            self.promises_kept.sent(disk, message)
            if isinstance(message, VoteRequest):
                self.log_time.asked(message.term, self.schedule.now_us)
        if isinstance(message, ForwardRequest):
            if any(has_commands(payload[0]) for payload in message.payloads):
                self.live_level.serves(node)
            if self._has_replies(node):
                self.long_commands.continues(node)
        self.network.send(node, to, message)
        if self.faults.holds and isinstance(message, VoteResponse):
            self.chaos.hold_vote(self.nodes[to])
        cuts = self.faults.cut_handovers
        if cuts and isinstance(message, TimeoutNow) and self.rng.random() < cuts:
            self.chaos.cut_handover(node.id, to)

    def _has_replies(self, node: SimulatedNode) -> bool:
        """Tell whether a client waits for the last reads of a bundle whose writes have run on this node."""
        bundles = [client.bundle for client in self.clients if client.bundle is not None]
        submitted = [bundle.submitted for bundle in bundles if bundle.node_id == node.id]
        return any(each is not None and each.replies and not each.writes for each in submitted)

    def reach(self, node: SimulatedNode, to: NodeId) -> SimulatedNode | None:
        """Return the peer if `node` can connect to it now."""
        link, peer = self.network.links[node.id, to], self.nodes[to]
        return peer if link.up and not link.broken and not link.cuts and peer.up else None

    def links_to(self, node: SimulatedNode, to: NodeId) -> int:
        """Return how often a link from `node` to this peer has come up."""
        return self.network.links[node.id, to].ups

    def set_peers(self, node: SimulatedNode, peers: Mapping[NodeId, str]) -> None:
        """A node sets the peers to which it connects."""
        self.network.set_peers(node, peers)

    def answered(self, node: SimulatedNode, answer: Answer) -> None:
        """Check an answer and pass it to its client."""
        bundle = answer.client
        if isinstance(bundle, Request):  # A try whose blocked clients have left.
            give([answer])
            return
        if isinstance(bundle, SentBundle) and answer.refusal is None:
            self.live_level.serves(node)
            index = node.replica.status().applied_index
            if bundle.stale:
                self.stale_reads.answered(
                    self.schedule.now_us, bundle.asked_us, index, self.faults.max_stale_ms
                )
            elif node.workers.read_us < bundle.asked_us:  # A long read answers from an earlier state.
                self.stale_reads.told(self.schedule.now_us, index)
        bundle.answered(answer)

    def add_node(self, replaces: NodeId = NOBODY) -> SimulatedNode:
        """Add and start a node. Tell joining nodes about it, because it may soon be the leader."""
        node_id = max(self.nodes) + 1
        self.nodes[node_id] = node = self._make_node(node_id, ())
        node.replaces = replaces
        self.network.add(node_id)
        for other in self.nodes.values():
            other.give(other.hear_of_members)
        self.chaos.boot(node)
        return node

    def contacts(self) -> Mapping[NodeId, str]:
        """Return the addresses of all nodes."""
        return {node_id: f"127.0.0.1:{7100 + node_id}" for node_id in sorted(self.nodes)}

    def died(self, node: SimulatedNode) -> None:
        """A life has ended. Tell everybody who must know."""
        self.network.died(node)
        self.operator.node_died(node.id)
        for client in (*self.clients, *self.workers):
            client.node_died(node.id)
        self.chaos.died(node)

    def may_lose(self, node: SimulatedNode) -> bool:
        """Return whether the cluster can do without this node's disk, and the node may rejoin."""
        return self.chaos.may_lose(node)

    def ruined(self, node: SimulatedNode) -> None:
        """A node's disk cannot be used any more. The node rejoins with a new one."""
        self.chaos.lose(node)

    def wiped(self, node: SimulatedNode) -> None:
        """A node is about to lose its disk."""
        self.log_matching.lost((node.id, node.incarnation))

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        """A life has begun."""
        self.promises_kept.booted((node.id, node.incarnation), hard_state)
        if not node.core.last_index:  # It may have died before its first entry was on its disk.
            self.log_matching.lost((node.id, node.incarnation))
        self.durability.booted(node)
        self.state_never_goes_back.booted((node.id, node.incarnation), node.core.log.applied_index)
        self.network.booted(node)

    def ready(self, node: SimulatedNode, ready: Ready) -> None:
        """Check what the core asks for before it is done."""
        core = node.core
        if core.role is Role.LEADER and self._led.get(node.id) != (node.lives, core.term):
            self._led[node.id] = (node.lives, core.term)
            self.say(f"n{node.id} leads term {core.term}, last {core.last_index} commit {core.commit_index}")
            self.election_safety.observe(node.id, core.term)
            self.leader_completeness.leads(node)
        if ready.write is not None and ready.write.first_index:
            self.transfers_can_be_followed.cut(node, ready.write.first_index)
        if ready.write is not None and ready.write.entries:
            entries = ready.write.entries
            disk = (node.id, node.incarnation)
            self.log_matching.written(disk, entries, core.log.term(entries[0].index - 1))
        if ready.committed:
            self.durability.applied(node, ready.committed)
            known = self.state_machine_safety.entries
            before = known[-1] if known else None
            news = self.state_machine_safety.applied(node.id, ready.committed)
            self.leader_completeness.committed(news, core.term)
            for entry in news:
                self.live_level.committed(entry)
                self.ttls_last.committed(entry)
                self.log_time.committed(before, entry)
                self.exactly_once.committed(entry)
                if entry.kind == KIND_CONFIGURATION:
                    self.configuration = Configuration.decode(entry.payload)
                    self.changes += 1
                    self.joint_consensus.committed(self.configuration)
                    self.operator.changes_happen_once.committed(self.configuration)
                    self.operator.roles_are_asked_for.committed(self.configuration, core.leader)
                    self.exactly_once.configured(self.configuration)
                    self.say(f"entry {entry.index}: {self.configuration}")
                before = entry

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        """A leader has created an entry. It creates the first one of its term when it is elected."""
        core = node.core
        if core.log.term(entry.index - 1) != entry.term:
            voters = [node.id, *core.clock._readings]  # All nodes whose answers arrived.
            known = [self._time_known.get((voter, node.id, entry.term), 0) for voter in voters]
            self.log_time.leads(entry.term, max(known), self.schedule.now_us, core.clock.heard().ago_ms)
        self.log_time.appended(entry, node.observed_us, is_steady=core.clock.is_steady)
        self.ttls_last.appended(node, entry)
        self.live_level.appended(node, entry)
        self.configurations.appended(entry)
        self.long_commands.appended(node, entry)
        if entry.kind == KIND_CONFIGURATION:
            self.durability.promoted(Configuration.decode(entry.payload))

    def committed(self, node: SimulatedNode) -> None:
        """A node has a higher commit index. Check it with the configuration that counts now."""
        index = node.core.commit_index
        if index > self.durability.commit_index:
            self.own_term.committed(node, index)
            self.durability.committed(node, index, self.configurations.of(node))

    def durable(self, node: SimulatedNode, write: LogWrite) -> None:
        """A log write is durable."""
        self.say(f"n{node.id} wrote {write.number}: {write.hard_state} +{len(write.entries)}")
        self.promises_kept.written((node.id, node.incarnation), write.hard_state)
        self.durability.written(node, write)

    def flushed(self, node: SimulatedNode, index: Index) -> None:
        """The present state is on disk up to entry `index`."""
        self.state_never_goes_back.flushed((node.id, node.incarnation), index)

    def applied(self, node: SimulatedNode, index: Index, time_ms: int, batch: Batch | None) -> None:
        """A node's state machine has applied an entry."""
        is_new = index > self.reference.index
        self.reference.applied(node, index, time_ms, batch)
        if is_new:
            self._executed(index, batch)

    def applied_long(self, node: SimulatedNode, write: LongWrite, verdict: Verdict) -> bytes:
        """A node is about to apply a long entry. Return the right reply to it."""
        node.say(f"applies the long entry {write.index}: {verdict.name}")
        self.long_commands.applies(node, write.index, verdict)
        is_new = write.index > self.reference.index
        batch, reply = self.reference.applied_long(write, verdict)
        if is_new:
            self._executed(write.index, batch)
        return reply

    def _executed(self, index: Index, batch: Batch | None) -> None:
        """The first node has applied an entry."""
        self.exactly_once.executed(index, None if batch is None else len(batch.replies))
        if batch is not None and queues.DATABASE in batch.databases:
            for command, database, reply in zip(batch.commands, batch.databases, batch.values, strict=False):
                if database == queues.DATABASE:
                    self.queues.executed(index, tuple(command), as_sent(reply))

    def gave_up_state(self, node: SimulatedNode) -> None:
        """A node waits for another node's state from now on."""
        self.chaos.bring_state(node)

    def turned(self, node: SimulatedNode, applied: int, effects: Sequence[KeyEffect]) -> None:
        """A turn has ended. Compare the state only sometimes, because this writes all gathered changes."""
        if self.faults.holds:
            self.ttls_last.turned(node)
        if applied:
            index = node.replica.status().applied_index
            self.state_never_goes_back.applied((node.id, node.incarnation), index)
            self.same_fingerprints.applied(node, index)
            self.reference.reported(node, range(index - applied + 1, index + 1), effects)
            if self._has_all_types and node.rng.random() < node.habits.reads:
                self.reference.compare_reads(node, index)
                reads = [churn.draw_read(node.rng), churn.draw_local_script(node.rng)]
                node.machine.read_encoded(reads[: node.rng.choice((1, 1, 2))], node.replica.log_time_ms)
            if node.rng.random() < RECOUNTS:
                node.machine.check_tally()
            if self.rng.random() < node.habits.looks:
                self.compare(node)

    def compare(self, node: SimulatedNode) -> None:
        """Let a node write its state, and compare all of it."""
        index = node.replica.status().applied_index
        digest = node.machine.digest()
        self.reference.compare_rows(node, index)
        self.same_state.observe(node.id, index, digest)

    def installed(self, node: SimulatedNode) -> None:
        """A node has switched to another node's state."""
        index = node.replica.status().applied_index
        self.installs += 1
        self.state_never_goes_back.applied((node.id, node.incarnation), index)
        self.compare(node)

    # -- Private -----------------------------------------------------------------------------------

    def _make_nodes(self) -> dict[NodeId, SimulatedNode]:
        members = tuple(
            MemberConfig(id=each, peer=f"127.0.0.1:{7100 + each}", client=f"127.0.0.1:{7000 + each}")
            for each in range(1, self.faults.nodes + 1)
        )
        return {member.id: self._make_node(member.id, members) for member in members}

    def _make_node(self, node_id: NodeId, members: tuple[MemberConfig, ...]) -> SimulatedNode:
        rng, run = self.rng, self.faults
        config = Config(
            node=NodeConfig(id=node_id, data_dir=Path("unused")),
            client=ClientConfig(
                listen=f"127.0.0.1:{7000 + node_id}",
                park_ms=run.park_ms,
                request_timeout_ms=run.request_timeout_ms,
                max_stale_ms=run.max_stale_ms,
            ),
            peer=PeerConfig(listen=f"127.0.0.1:{7100 + node_id}"),
            http=HttpConfig(listen=f"127.0.0.1:{7200 + node_id}"),
            cluster=ClusterConfig(id="simulation", members=members),
            raft=replace(run.raft, pack_bytes_min=run.pack_bytes_min, lease_ms=run.lease_ms),
            automatic_timers=node_id <= run.automatic_timers,
        )
        clock = NodeClock(
            self.schedule,
            rate=1 + rng.uniform(-run.drift, run.drift),
            wall_offset_ms=rng.randint(-run.wall_spread_ms, run.wall_spread_ms),
        )
        return self.node_type(self, node_id, config, clock, incarnation=100 + node_id)


def read(node: SimulatedNode, database: int, command: Command) -> Any:
    """Run a read on a node's state, without a barrier."""
    time_ms = node.replica.log_time_ms
    replies = node.machine.read([(database, list(command))], time_ms, time_ms)
    assert replies is not None, "no key there has a TTL"
    return as_sent(replies[0])
