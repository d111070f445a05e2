"""Runs a long write in a worker, and takes over its result. `replica/gate.py` decides whether it counts."""

import gc
import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, cast

from respraft.compat import at_level
from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.command_stats import Meter
from respraft.engine.context import CannotUndo
from respraft.engine.effects import DENIALS, KEY_READS, MESSAGE, SHARD_MESSAGE, Effects
from respraft.engine.executor import Executor
from respraft.engine.ledger import record_failure
from respraft.engine.long.commands import WRITE, Counted, Stopwatch, WorkerMeter, count_completed
from respraft.engine.long.packed_effects import PackedEffects, of_kinds, pack
from respraft.engine.long.upkeep import is_upkeep
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction
from respraft.engine.outcomes import Observed, Outcome, replies_of
from respraft.engine.scripts.observations import Observations
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.state_machine import Kept, LongWrite
from respraft.resp.errors import ReplyError
from respraft.resp.large_replies import encode_ahead, is_large
from respraft.resp.local_count import LocalCount
from respraft.resp.replies import Reply, checksum
from respraft.storage.state_interface import StateStore
from respraft.worker.interface import Task, TaskState, Workers

ALL_KINDS: Final = -1
"""A client may subscribe or block while the worker runs, so the worker collects all effects."""

NO_LIMIT: Final = 1 << 60


@dataclass(frozen=True, slots=True)
class _Result:
    reply: Reply
    observations: Observations | None
    published: dict[tuple[int, bytes], list[int]]
    """For each kind of message and channel, the places in a transaction's reply that count its receivers."""
    fingerprint: int
    effects: list[PackedEffects]
    counted: Counted
    changed: dict[int, list[bytes]]
    """See `Cache.changed_records`."""


class LongWriteRun:
    """See `LongRun`."""

    def __init__(
        self,
        write: LongWrite,
        *,
        workers: Workers,
        store: StateStore,
        lookup: Callable[[bytes], Definition | None],
        meter: Meter,
        level: int,
        timeout_ms: int,
        installed: Callable[[dict[int, list[bytes]]], Effects],
    ) -> None:
        """Start the worker. All changes of the keyspace are on their way to `store`.

        `installed` gets the changed records when the store has them. It returns the node's `Effects`.
        """
        self.timeout_ms: Final = timeout_ms
        self.stopwatch: Final = Stopwatch(meter.clock_s)
        self._command = write.command
        self._meter = meter
        self._installed = installed
        job = partial(_run, write, lookup, level, WorkerMeter(meter))
        self._task: Task[_Result] = workers.start_write(store, job)

    @property
    def state(self) -> TaskState:
        return self.stopwatch.look(self._task.state)

    @property
    def busy_ms(self) -> float:
        return self._task.busy_ms

    def keep(self) -> Kept:
        result = self._task.result()
        self._task.install()
        effects = self._installed(result.changed)
        for (kind, channel), places in result.published.items():
            receivers = LocalCount(effects.receivers(kind, channel))
            for place in places:
                cast(list[Reply], result.reply)[place] = receivers
        count_completed(self._meter, WRITE, self._command, self.stopwatch.took_us, result.counted)
        outcome: Outcome = result.reply
        if result.observations is not None and effects.wanted & (KEY_READS | DENIALS):
            outcome = Observed(result.reply, result.observations)
        return Kept(outcome, result.fingerprint, list(of_kinds(result.effects, effects.wanted)))

    def close(self) -> None:
        self._task.close()


def _run(
    write: LongWrite,
    lookup: Callable[[bytes], Definition | None],
    level: int,
    counting: WorkerMeter,
    store: StateStore,
) -> _Result:
    """Runs in the worker."""
    begin = partial(_begin, lookup, level, counting, store)
    entry = write.index, write.time_ms, [write.command], [write.database], (), (), write.spans, write.counts
    executor, meter = begin()
    effects: list[PackedEffects] = []  # They take less memory when they are packed.
    executor.on_forget = lambda: effects.extend(pack(executor.context.effects.take()))
    outcomes: list[Outcome] = []
    refusal = None
    try:
        outcomes = executor.apply(*entry)
    except CannotUndo as failure:
        refusal = failure.args[0]
    if not outcomes:  # The store has none of the changes, so a new keyspace undoes them all.
        executor, meter = begin()
        effects.clear()
        gc.collect()
        if refusal is None:
            outcomes = executor.apply(*entry)
        else:
            outcomes = [record_failure(executor.context.keyspace, write, lambda: refusal)]
            executor.context.keyspace.revisions.for_writes(write.index, write.time_ms, 1)
        meter.count_failure(executor.resolver.definition(original(write.command)), refusal)
    keyspace = executor.context.keyspace
    [reply] = replies_of(outcomes)
    if isinstance(reply, ReplyError) and is_upkeep(write.command):  # If it were kept, it would come again.
        raise RuntimeError(f"upkeep has failed: {reply}")
    effects += pack(executor.context.effects.take())
    written = executor.scripting.writes_checksum ^ keyspace.flusher.checksum_of_changes()
    fingerprint = checksum([reply], write.fingerprint ^ written)
    changed = keyspace.cache.changed_records()
    keyspace.flusher.commit(write.meta(fingerprint))
    keyspace.flusher.begin_flush()()
    return _Result(
        encode_ahead(reply, is_transaction=write.command[0] == TRANSACTION) if is_large([reply]) else reply,
        outcomes[0].observations if isinstance(outcomes[0], Observed) else None,
        _published(write.command, reply),
        fingerprint,
        effects,
        counting.counted(meter, write.command),
        changed,
    )


def _begin(
    lookup: Callable[[bytes], Definition | None], level: int, counting: WorkerMeter, store: StateStore
) -> tuple[Executor, Meter]:
    """Open the keyspace of a worker."""
    keyspace = Keyspace(store, changed_bytes_max=NO_LIMIT)
    meter = Meter()
    executor = Executor(keyspace, lookup, random.Random(0), meter)
    executor.use_compat(at_level(level))
    executor.budget.in_worker = True
    executor.context.want_effects(ALL_KINDS)
    counting.attach(executor, meter)
    keyspace.flusher.begin()
    return executor, meter


def _published(command: Args, reply: Reply) -> dict[tuple[int, bytes], list[int]]:
    """Find the replies to PUBLISH in that of a transaction. A worker knows no subscribers."""
    places: dict[tuple[int, bytes], list[int]] = {}
    if command[0] == TRANSACTION and isinstance(reply, list) and LocalCount in map(type, reply):
        for place, args in enumerate(map(original, decode_transaction(command).commands)):
            if isinstance(reply[place], LocalCount):
                kind = SHARD_MESSAGE if args[0].upper() == b"SPUBLISH" else MESSAGE
                places.setdefault((kind, args[1]), []).append(place)
    return places
