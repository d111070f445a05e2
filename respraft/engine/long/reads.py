"""Runs long reads in a worker, on a copy of this node's state. `replica/reads/long_reads.py` waits for it."""

import random
import time
from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from respraft.compat import at_level
from respraft.engine.acl.rules import User, load_user
from respraft.engine.budget import ENTRY_BYTES_MAX
from respraft.engine.calls import Calls
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.command_stats import Meter
from respraft.engine.context import ExpiryAhead
from respraft.engine.effects import DENIALS, KEY_READS
from respraft.engine.executor import READS_TOO_LONG, Executor
from respraft.engine.long.commands import (
    READ,
    Counted,
    Stopwatch,
    WorkerMeter,
    blame_of_long,
    count_completed,
    count_dropped,
    error_of,
)
from respraft.engine.long.entry_reads import EntryReads, StateCopy
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.outcomes import NeedsLog, Observed, Outcome, replies_of
from respraft.engine.quarantine import WRITE_MS_MAX, Quarantine
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.state_machine import FAILURES, InWorker, RunLater, Verdict
from respraft.resp.errors import Shelved
from respraft.resp.large_replies import encode_ahead, is_large
from respraft.resp.replies import size_of
from respraft.storage.state_interface import StateStore
from respraft.worker.interface import Refused, Task, TaskState, Workers

_SEED_BITS: Final = 64


class _Call(NamedTuple):
    """A command that the node has resolved. Its user may have had other rules than in the copy."""

    args: Args
    database: int
    user: tuple[bytes, bytes] | None
    """Name and rules."""
    revision: int
    """Of a write. 0: it is a read."""


@dataclass(frozen=True, slots=True)
class _Job:
    calls: list[_Call]
    lookup: Callable[[bytes], Definition | None]
    level: int
    log_time_ms: int
    now_ms: int
    seed: int
    wanted_effects: int
    is_disk_full: bool
    is_disk_critical: bool
    written_bytes: int
    counting: WorkerMeter
    quarantine: bytes | None


@dataclass(frozen=True, slots=True)
class _Result:
    outcomes: list[Outcome]
    slowest: int
    """The read that has taken the longest."""
    counted: Counted


class LongReadStarter:
    """Gives the reads that an executor has left to workers. Call it before the keyspace commits."""

    def __init__(
        self,
        executor: Executor,
        *,
        workers: Workers,
        store: StateStore,
        lookup: Callable[[bytes], Definition | None],
        rng: random.Random,
        meter: Meter,
    ) -> None:
        self._executor = executor
        self._workers = workers
        self._store = store
        self._lookup = lookup
        self._rng = rng
        self._meter = meter

    def start_read(self, database: int, args: Args) -> InWorker:
        """Start the read that has ended a turn, and return its placeholder."""
        calls = self._executor.resolver.resolve([args], [database])
        copy = StateCopy(self._executor.context.keyspace, 0)
        return InWorker(self._start([_call_of(calls, 0, 0, {})], copy), 0)

    def start_entry(self, left: EntryReads, commands: Sequence[Args], outcomes: list[Outcome]) -> None:
        """Start the reads that an entry has left, and put placeholders among its outcomes.

        `commands` are all its reads, as the replica has given them.
        """
        for place in left.postponed:
            outcomes[left.positions[place] + place] = RunLater(commands[place])
        first = self._executor.context.keyspace.revisions.first
        for places in (left.of_long_client, left.of_others):
            if places:
                assert left.copy is not None, "the first read for a worker makes the copy"
                run = self._start(_replay_of(left, places, first, left.copy.writes_done, outcomes), left.copy)
                for number, place in enumerate(places):
                    outcomes[left.positions[place] + place] = InWorker(run, number)

    def _start(self, calls: list[_Call], copy: StateCopy) -> LongReadRun:
        executor = self._executor
        context = executor.context
        job = _Job(
            calls,
            self._lookup,
            context.compat.level,
            context.log_time_ms,
            context.now_ms,
            self._rng.getrandbits(_SEED_BITS),
            context.effects.wanted & (KEY_READS | DENIALS),
            executor.resolver.is_disk_full,
            executor.resolver.is_disk_critical,
            copy.written_bytes,
            WorkerMeter(self._meter),
            None if executor.quarantine is None else executor.quarantine.encode(),
        )
        start = partial(self._workers.start_read, self._store, partial(_run, job), copy.buffered)
        return LongReadRun(start, [call for call in calls if not call.revision], executor, self._meter)


class LongReadRun:
    """See `ReadRun`."""

    def __init__(
        self, start: Callable[[], Task[_Result | None]], reads: list[_Call], executor: Executor, meter: Meter
    ) -> None:
        self.commands: Final = [read.args for read in reads]
        self.database: Final = reads[0].database
        quarantine, blame = executor.read_quarantine, blame_of_long(executor, reads[0].args)
        self._is_barred = quarantine.bars(blame)
        self._task: Task[_Result | None] = Refused() if self._is_barred else start()
        self._stopped = None if isinstance(self._task, Refused) else quarantine.begin_long(self, blame)
        timeout_ms = executor.context.keyspace.settings.long_command_timeout
        # Few reads have a worker at a time, so the others would wait for one that hangs.
        self._is_hurried = (
            self._stopped is not None and not self._stopped.is_trial and timeout_ms > WRITE_MS_MAX
        )
        self.timeout_ms: Final = WRITE_MS_MAX if self._is_hurried else timeout_ms
        self._stopwatch = Stopwatch(meter.clock_s)
        self._executor = executor
        self._meter = meter

    @property
    def state(self) -> TaskState:
        return self._stopwatch.look(self._task.state)

    @property
    def busy_ms(self) -> float:
        return self._task.busy_ms

    def finish(self) -> list[Outcome] | None:
        result = self._task.result()
        if result is None:
            return None
        self._executor.read_quarantine.finish_long(self)
        for outcome in result.outcomes:
            if isinstance(outcome, NeedsLog):
                self._executor.scripting.needs_log(outcome.command)
        if not isinstance(result.outcomes[-1], NeedsLog):  # Such a script counts when it runs from the log.
            slowest = self.commands[result.slowest]
            count_completed(self._meter, READ, slowest, self._stopwatch.took_us, result.counted)
        return result.outcomes

    def drop(self, reason: Verdict) -> list[Outcome]:
        if self._is_barred:
            reason = Verdict.ENDED_NODE
        if self._stopped is not None and (reason is Verdict.TIMED_OUT or self._task.state in FAILURES):
            self._executor.read_quarantine.fail(self._stopped.blame)
        elif self._stopped is not None:
            self._executor.read_quarantine.interrupt(self._stopped)
        count_dropped(self._meter, READ, self.commands[0], self._stopwatch.took_us, reason)
        return [error_of(self.commands[0], reason, self.timeout_ms, self._is_hurried)] * len(self.commands)

    def close(self) -> None:
        self._task.close()
        self._executor.read_quarantine.end_long(self)


def _replay_of(
    left: EntryReads, places: list[int], revision: int, position: int, outcomes: list[Outcome]
) -> list[_Call]:
    """Return some reads of an entry in order, with the writes from `position` on that precede them."""
    calls: list[_Call] = []
    users: dict[User, tuple[bytes, bytes]] = {}
    for place in places:
        for write in range(position, left.positions[place]):
            is_shelved = isinstance(outcomes[write + bisect_right(left.positions, write)], Shelved)
            if left.writes.definitions[write].name and not is_shelved:  # The others have not run.
                calls.append(_call_of(left.writes, write, revision + write, users))
        position = left.positions[place]
        calls.append(_call_of(left.reads, place, 0, users))
    return calls


def _call_of(calls: Calls, position: int, revision: int, users: dict[User, tuple[bytes, bytes]]) -> _Call:
    user = calls.users[position] if calls.users else None
    if user is not None and user not in users:
        users[user] = user.name, user.text()
    database = calls.databases[position] if calls.databases else 0
    args = list(calls.rows()[position])  # Without the progress of a sliced read.
    return _Call(args, database, None if user is None else users[user], revision)


def _run(job: _Job, store: StateStore) -> _Result | None:
    """Runs in the worker. None: a read needs a log entry."""
    keyspace = Keyspace(store)
    keyspace.written_bytes = job.written_bytes
    # The writes keep the limits that they had on the node, so they have the same results.
    meter = Meter()
    writer, reader = _executor(job, keyspace, Meter()), _executor(job, keyspace, meter)
    writer.use_quarantine(Quarantine(keyspace.settings, job.quarantine))
    job.counting.attach(reader, meter)
    reader.budget.in_worker = True
    reader.context.want_effects(job.wanted_effects)
    rules = {call.user for call in job.calls if call.user is not None}
    users = {each: load_user(*each, compat=at_level(job.level)) for each in rules}
    outcomes: list[Outcome] = []
    took_s: list[float] = []
    reply_bytes = 0
    for call in job.calls:
        user = None if call.user is None else users[call.user]
        if call.revision:
            writer.repeat(call.args, call.database, user, call.revision)
            continue
        start_s = time.perf_counter()
        outcome: Outcome = READS_TOO_LONG
        try:
            if reply_bytes <= ENTRY_BYTES_MAX:
                outcome = reader.repeat(call.args, call.database, user, 0)
        except ExpiryAhead:
            return None
        took_s.append(time.perf_counter() - start_s)
        reply_bytes += size_of(replies_of([outcome])[0])
        outcomes.append(outcome)
    reads = [call.args for call in job.calls if not call.revision]
    if is_large(replies_of(outcomes)):
        outcomes = list(map(_encoded, reads, outcomes, strict=False))
    meter.count(reads[:-1], meter.clock_s())
    return _Result(outcomes, took_s.index(max(took_s)), job.counting.counted(meter, reads[-1]))


def _encoded(args: Args, outcome: Outcome) -> Outcome:
    reply = encode_ahead(replies_of([outcome])[0], is_transaction=args[0] == TRANSACTION)
    return Observed(reply, outcome.observations) if isinstance(outcome, Observed) else reply


def _executor(job: _Job, keyspace: Keyspace, meter: Meter) -> Executor:
    executor = Executor(keyspace, job.lookup, random.Random(job.seed), meter)
    executor.use_compat(at_level(job.level))
    executor.context.now_ms, executor.context.log_time_ms = job.now_ms, job.log_time_ms
    executor.resolver.is_disk_full = job.is_disk_full
    executor.resolver.is_disk_critical = job.is_disk_critical
    return executor
