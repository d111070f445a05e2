"""The Redis keyspace as the state machine of a replica. `replica/state_machine.py` has the contract.

`executor.py` runs the commands, and `keyspace/` has their changes. This module joins both, removes expired
keys, and opens a new keyspace when a snapshot replaces the state.
"""

import logging
import random
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, TypeAlias

from respraft.compat import NEW_CLUSTER, at_level
from respraft.costs import STEPS_PER_ELEMENT
from respraft.engine.acl.users import Users
from respraft.engine.budget import SHORT_ENTRY_WORK_MAX
from respraft.engine.calls import by_columns, with_first_subcommand
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.command_stats import Meter
from respraft.engine.disk_full import full_node, has_expired, without_reports
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import HISTORY_ABANDONED, Effects, no_kinds, no_receivers
from respraft.engine.executor import Executor
from respraft.engine.foresight import Foresight, RowFetch
from respraft.engine.ledger import record_failure
from respraft.engine.long.commands import WRITE, Stopwatch, count_dropped, error_of
from respraft.engine.long.reads import LongReadStarter
from respraft.engine.long.suspect_entries import EntryResult, SuspectRun, Tracer
from respraft.engine.long.upkeep import NAME as UPKEEP
from respraft.engine.long.writes import ALL_KINDS, NO_LIMIT, LongWriteRun
from respraft.engine.once import record_dropped
from respraft.engine.outcomes import Outcome, replies_of
from respraft.engine.read_quarantine import ReadQuarantine
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.scripts.publishers import Publishers
from respraft.engine.scripts.scripting import ScriptUsage
from respraft.engine.served_machine import ServedMachine
from respraft.engine.write_quarantine import WriteQuarantine
from respraft.keyspace.cache import CACHE_BYTES_MAX
from respraft.keyspace.connection_records import ConnectionRecords
from respraft.keyspace.first_release import prepare
from respraft.keyspace.flusher import CHANGED_BYTES_MAX
from respraft.keyspace.indexes import Indexes, indexes_of
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.revision_clock import RevisionClock
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES
from respraft.keyspace.rows.record import META
from respraft.keyspace.slots import Slots
from respraft.replica.bad_entries.ruling import Blame, Trace
from respraft.replica.state_machine import (
    CommittedBatch,
    ContinueLater,
    DatabaseCommand,
    EntryRun,
    Fetch,
    InWorker,
    LongRun,
    LongWrite,
    Machine,
    RunLater,
    TooLong,
    Verdict,
)
from respraft.resp.replies import Reply, checksum
from respraft.storage.interface import StorageFailed
from respraft.storage.state_interface import KEY_OF_CONVERSION, StateStore
from respraft.watchdog.activity import Activity
from respraft.worker.inline import InlineWorkers
from respraft.worker.interface import Workers

EXPIRED_KEYS_MAX: Final = 200
"""Expired keys that an entry without commands removes at most: about 1 ms of work."""

EXPIRED_KEYS_BESIDES: Final = 20
"""Expired keys that an entry with commands removes at most, plus two for each command. So expired keys
become fewer under every load, and the store keeps up."""

Replay: TypeAlias = Callable[[Keyspace, int, int, Sequence[Args], Sequence[int]], None]
"""Applies a log entry of the first release (`commands/first_release.py`)."""

_log: Final = logging.getLogger("respraft.commands")


class KeyspaceMachine(ServedMachine):
    """All databases of the keyspace, in one store."""

    def __init__(
        self,
        store: StateStore,
        *,
        lookup: Callable[[bytes], Definition | None],
        replay: Replay | None = None,
        rng: random.Random | None = None,
        clock_s: Callable[[], float] = lambda: 0.0,
        workers: Workers | None = None,
        read_bytes_max: int = CACHE_BYTES_MAX,
        changed_bytes_max: int = CHANGED_BYTES_MAX,
        vector_bytes: int = 0,
    ) -> None:
        """Start from what the store holds.

        Args:
            store: Belongs to the state machine from now on. The caller closes it.
            lookup: The command table. Names come as clients spelled them.
            replay: Needed if the log can have entries of the first release.
            rng: Randomness for reads (RANDOMKEY). Writes draw from the log.
            clock_s: Measures how long commands take. See `Meter`.
            workers: Run long commands. None: they run at once, in this process.
            read_bytes_max: Memory for rows that were read.
            changed_bytes_max: Memory for changes, until they are in the store.
            vector_bytes: Memory for cached vectors. Beyond it, they take from that for rows.
        """
        super().__init__(Meter(clock_s, lookup))
        self._lookup = lookup
        self._replay = replay
        self._workers = workers or InlineWorkers()
        self._rng = random.Random() if rng is None else rng
        self._read_bytes_max = read_bytes_max
        self._changed_bytes_max = changed_bytes_max
        self._vector_bytes = vector_bytes
        self._commands = 0  # Of the entry that is being applied.
        self._run_load = 0.0  # The sum of `Budget.entry_load` since the last commit.
        self._wanted_effects = 0
        self._compat = NEW_CLUSTER
        self._receivers: Callable[[int, bytes], int] = no_receivers
        self._kept_kinds: Callable[[int], int] = no_kinds
        self._long_write: tuple[int, Stopwatch] | None = None  # Of the last one that has begun, by its index.
        self._retired: deque[Iterator[bool]] = deque()  # Each step frees some memory of an earlier keyspace.
        self._evicted_bytes = 0  # Of earlier states.
        self._tracer: Tracer | None = None  # In the worker of a suspect entry.
        self._read_quarantine: ReadQuarantine | None = None  # It outlasts each state.
        self._open(store)

    def _open(self, store: StateStore) -> None:
        self._store = store
        self._waits = store.disk_waits()
        self._waits.begin()
        self._has_old_rows = prepare(store)
        self._keyspace = Keyspace(
            store,
            read_bytes_max=self._read_bytes_max,
            changed_bytes_max=self._changed_bytes_max,
            vector_bytes=self._vector_bytes,
        )
        for name in self._keyspace.settings.unreadable:
            _log.error("the stored setting %r cannot be loaded, so it has its default. Use CONFIG SET", name)
        self._executor = Executor(self._keyspace, self._lookup, self._rng, self.meter, self._read_quarantine)
        self._read_quarantine = self._executor.read_quarantine
        self._quarantine = WriteQuarantine(self._keyspace, self._executor, self._compat)
        self._long_reads = LongReadStarter(
            self._executor,
            workers=self._workers,
            store=store,
            lookup=self._lookup,
            rng=self._rng,
            meter=self.meter,
        )
        self._foresight = Foresight(self._keyspace, store, self._executor.resolver)
        self._publishers = Publishers(self._keyspace)
        self._ready_keys = ReadyKeys(self._keyspace, self._rng)
        self.keep_events(self._kept_kinds)
        self._executor.use_compat(self._compat)
        self._executor.context.effects.receivers = self._receivers
        self._executor.scripting.show = None if self.meter.show is None else self.meter.show_later

    @property
    def databases(self) -> int:
        """Return how many databases there are."""
        return len(self._keyspace.databases)

    @property
    def activity(self) -> Activity:
        """Return the record of what is running."""
        return self.meter.activity

    @property
    def read_quarantine(self) -> ReadQuarantine:
        return self._executor.read_quarantine

    @property
    def changed_rows(self) -> int:
        """Roughly the rows that have changed since the state was opened. A large one counts as several."""
        return self._keyspace.flusher.all_changed_bytes // ROW_OVERHEAD_BYTES

    @property
    def cached_bytes(self) -> int:
        """Return about how much memory the row cache takes."""
        return self._keyspace.cache.read_bytes

    @property
    def evicted_bytes(self) -> int:
        """Return how much the row cache has dropped to stay within its limit."""
        return self._evicted_bytes + self._keyspace.cache.evicted_bytes

    def use_level(self, level: int) -> None:
        """Use the switches of this feature level from the next entry on."""
        self._compat = self._quarantine.compat = at_level(level)
        self._executor.use_compat(self._compat)

    @property
    def wall_offset_ms(self) -> int | None:
        """Return Unix time less the log's time."""
        return self._keyspace.unix_time.offset_ms

    def set_wall_offset(self, offset_ms: int) -> None:
        """Use this offset from the next entry on."""
        self._keyspace.flusher.begin()
        self._keyspace.unix_time.set_offset(offset_ms)

    def abandon_history(self, time_ms: int, raises_revisions: bool) -> None:
        """End all positions of RAFT.WATCH, and perhaps raise the revisions (`Machine.abandon_history`)."""
        if raises_revisions:
            self._keyspace.flusher.begin()
            self.revisions.abandon(time_ms)
        if self._wanted_effects & HISTORY_ABANDONED:
            self._executor.context.effects.add(KeyEffect(HISTORY_ABANDONED, "", b"", 0, self.revisions.last))

    def apply(self, batch: CommittedBatch) -> list[Outcome]:
        """Run one committed batch and the reads inside it; return their outcomes in that order."""
        commands, reads = batch.commands, batch.reads
        self._keyspace.flusher.begin()
        if self._compat.replays_first_release and not self._has_old_rows:
            assert self._replay is not None, "a node's state machine can replay the first release"
            self._keyspace.allow_writes(allowed=True)
            try:
                self._replay(self._keyspace, batch.index, batch.time_ms, commands, batch.databases)
            finally:
                self._keyspace.allow_writes(allowed=False)
            return []
        self._commands = len(commands)
        if self._tracer is not None:
            self._tracer.commands = commands
        start_s = self.meter.clock_s()
        if not self._compat.batches_keep_subcommands:
            commands = with_first_subcommand(commands, self._lookup)
        outcomes = self._executor.apply(
            batch.index,
            batch.time_ms,
            commands,
            batch.databases,
            reads,
            batch.pipelines,
            batch.spans,
            batch.counts,
        )
        left, self._executor.left_reads = self._executor.left_reads, None
        if left is not None:
            self._long_reads.start_entry(left, [args for _, _, args in reads], outcomes)
        if outcomes and isinstance(outcomes[-1], TooLong):  # Its try is not counted, nor is the time.
            self.meter.count(_that_ran(commands, reads, outcomes[:-1]), self.meter.clock_s())
        elif left is not None:
            self.meter.count(_that_ran(commands, reads, outcomes), self.meter.clock_s())
        elif len(outcomes) < len(commands) + len(reads):
            self.meter.count(_that_ran(commands, reads, outcomes), start_s)
        else:
            self.meter.count([*commands, *[args for _, _, args in reads]] if reads else commands, start_s)
        self.activity.command(b"")
        self._run_load += self._executor.budget.shared.entry_load()
        return outcomes

    def channels_in(self, commands: Sequence[Args]) -> list[bytes] | None:
        """Return the likely channels of the scripts in a new batch. None: it gets no subscriber counts."""
        return self._publishers.channels_in(commands)

    def wants_read_ahead(self) -> bool:
        """Tell whether the store waits for the disk, so that `read_ahead` pays."""
        return self._store.wants_read_ahead()

    def read_ahead(self, commands: Sequence[list[bytes]], databases: Sequence[int]) -> None:
        """Let the store read ahead the records of the keys that these commands name."""
        calls = self._executor.resolver.resolve(commands, databases)
        for database, keys in calls.keys_by_database().items():
            self._keyspace.read_ahead(database, keys)

    def is_cold(self, sample: Sequence[DatabaseCommand]) -> bool:
        """Tell whether commands would wait for the disk (`Machine.is_cold`)."""
        return self._foresight.is_cold(sample)

    def fetch(self, commands: Sequence[DatabaseCommand]) -> Fetch:
        """Return a fetch of the rows that commands will need (`Machine.fetch`)."""
        return RowFetch(self._foresight, commands)

    def begin_long(self, write: LongWrite) -> LongRun:
        """Begin the write of a long entry in a worker (`Machine.begin_long`)."""
        self._keyspace.flusher.begin_flush()
        run = LongWriteRun(
            write,
            workers=self._workers,
            store=self._store,
            lookup=self._lookup,
            meter=self.meter,
            level=self._compat.level,
            timeout_ms=self._quarantine.timeout_ms(write),
            installed=self._reopen,
        )
        self._long_write = write.index, run.stopwatch
        return run

    def _reopen(self, changed: dict[int, list[bytes]]) -> Effects:
        """Forget the cached rows that a worker may have changed in the store."""
        keyspace, scripting = self._keyspace, self._executor.scripting
        self._replace_keyspace(self._store, changed)
        self._executor.scripting.take_over(scripting)
        self._retired.append(keyspace.cache.release())
        return self._executor.context.effects

    def drop_long(self, write: LongWrite, verdict: Verdict) -> Reply:
        """Count a long write that is dropped, and return its reply (`Machine.drop_long`)."""
        begun = self._long_write
        took_us = begun[1].took_us if begun is not None and begun[0] == write.index else 0.0
        count_dropped(self.meter, WRITE, write.command, took_us, verdict)
        was_shortened = self._quarantine.shortens(write)
        self._quarantine.note_dropped(write, verdict)
        timeout_ms = self._keyspace.settings.long_command_timeout
        error = error_of(write.command, verdict, timeout_ms, was_shortened)
        if not self._compat.records_dropped_once:
            return error
        revision = self.revisions.for_writes(write.index, write.time_ms, 1)
        fail = partial(record_dropped, self._executor, revision, write.command, error)
        return record_failure(self._keyspace, write, fail)

    def bars(self, write: LongWrite) -> bool:
        """Tell whether a long write gets no worker (`Machine.bars`)."""
        return self._quarantine.bars(write)

    def avoid(self, blame: Blame, index: int, time_ms: int) -> None:
        """Put a command into quarantine, or end the upkeep that has failed (`Machine.avoid`)."""
        self._quarantine.avoid(blame, index, time_ms)

    def quarantined(self, log_time_ms: int) -> list[str]:
        """Return the kinds of commands that are in quarantine."""
        return list(dict.fromkeys(self._quarantine.kinds(log_time_ms) + self.read_quarantine.kinds()))

    def begin_entry(self, apply: Callable[[Machine], Sequence[Any]], trace: Trace) -> EntryRun:
        """Begin a suspect entry in a worker (`Machine.begin_entry`)."""
        self._keyspace.flusher.begin_flush()
        task = self._workers.start_write(self._store, partial(_run_entry, self._copier(), apply, trace))
        return SuspectRun(task, self._reopen)

    def _copier(self) -> Callable[[StateStore], KeyspaceMachine]:
        """Return what opens a worker's copy of the state. It can be pickled."""
        return partial(KeyspaceMachine, lookup=self._lookup, changed_bytes_max=NO_LIMIT)

    def run_traced(self, apply: Callable[[Machine], Sequence[Any]], trace: Trace) -> EntryResult:
        """Apply a suspect entry to this copy, and write the changes to its store."""
        tracer = self._tracer = Tracer(trace, self.revisions)
        self._executor.tracer, self._keyspace.show_upkeep = tracer, tracer.upkeep
        self.want_effects(ALL_KINDS)
        tracer.other_work()
        effects = apply(self)
        changed = self._keyspace.cache.changed_records()
        self.flush()
        trace.write(None)
        return effects, changed

    def redirects(self) -> bool:
        """Tell whether a write of an entry may get MOVED or `Shelved` (`Machine.redirects`)."""
        return self._keyspace.slots is not None

    def checksum(self, replies: list[Outcome], value: int) -> int:
        """Continue a checksum with the replies of writes, and with the writes that scripts have called."""
        try:
            return checksum(list(replies_of(replies)), value ^ self._executor.scripting.writes_checksum)
        except Exception as error:  # A reply that cannot be encoded must not stop every node.
            self.meter.count_internal_error("the encoding of a reply", error)
            return value

    def expire(self, index: int, time_ms: int) -> int:
        """Remove some of the keys whose expire time the log's time has reached."""
        if self._tracer is not None:
            self._tracer.upkeep(0, b"", b"")
        commands, self._commands = self._commands, 0
        most = EXPIRED_KEYS_BESIDES + 2 * commands if commands else EXPIRED_KEYS_MAX
        steps = self._keyspace.budget.steps
        count = self._executor.expire(index, time_ms, most)
        if self._keyspace.budget.steps != steps:
            self._run_load += (self._keyspace.budget.steps - steps) / (
                STEPS_PER_ELEMENT * SHORT_ENTRY_WORK_MAX
            )
        self.expired_keys += count
        return count

    def long_upkeep(self) -> tuple[int, Args] | None:
        """Return the database and the write for upkeep that needs a worker (`Machine.long_upkeep`)."""
        due = self._keyspace.long_upkeep()
        return (due[0][0], [UPKEEP, due[0][1]]) if due else None

    def failed_indexes(self) -> list[tuple[int, bytes]]:
        """Return the database and the name of each search index whose upkeep has failed."""
        return self._keyspace.failed_indexes()

    def run_is_full(self) -> bool:
        """Tell whether the run has changed more than may gather, or done the work of a full entry.

        A node that is behind gets thousands of entries at once, and each of them may copy a large value, or
        read cold rows.
        """
        return self._run_load >= 1 or self._waits.is_spent or self._keyspace.flusher.is_overfull()

    def want_effects(self, kinds: int) -> None:
        """Collect effects of these kinds (`effects.py`) from now on, and no others."""
        self._wanted_effects = kinds
        self._executor.context.want_effects(kinds)

    def keep_events(self, kinds: Callable[[int], int]) -> None:
        """Use a function as `Effects.kept_kinds`."""
        self._kept_kinds = self._executor.context.effects.kept_kinds = kinds
        self._executor.context.want_effects(self._wanted_effects)

    def commit(self, meta: Mapping[bytes, bytes]) -> list[Any]:
        """End a run, and return its effects."""
        self._run_load = 0.0
        self._waits.begin()
        if self._tracer is not None:
            self._tracer.other_work()
        if self._quarantine.has_changed:
            meta = {**meta, **self._quarantine.take_meta()}
        if self._has_old_rows and self._compat.converts_old_rows:
            effects = self._executor.context.effects.take()
            self._keyspace.flusher.commit({**meta, KEY_OF_CONVERSION.removeprefix(META): b""})
            self.flush()
            self.restore(self._store)
            return effects
        self._keyspace.flusher.commit(meta)
        return self._executor.context.effects.take()

    def takes_more(self) -> bool:
        """Tell whether entries may be applied now. False: the store is behind.

        This is called in each turn, so it also frees a part of an earlier keyspace.
        """
        if self._retired and not next(self._retired[0], False):
            self._retired.popleft()
        return self._keyspace.flusher.takes_more()

    def has_background_work(self) -> bool:
        """Tell whether the next calls of `takes_more` have something to do."""
        return bool(self._retired) or self._keyspace.flusher.has_background_work()

    def age_cache(self) -> None:
        """Let the row cache forget keys that came and went (`Cache.age`). Call this every few seconds."""
        self._keyspace.cache.age()

    def meta(self, key: bytes) -> bytes | None:
        """Return what the last `commit` that named `key` stored under it."""
        return self._keyspace.flusher.meta(key)

    def read(
        self, commands: Sequence[tuple[int, list[bytes]]], log_time_ms: int, now_ms: int
    ) -> list[Outcome] | None:
        """Run one turn of reads on the committed state (`Machine.read`)."""
        start_s = self.meter.clock_s()
        self.meter.lookups.begin()
        databases = [database for database, _ in commands]
        rows = [args for _, args in commands]
        # Only a batch gains from columns. A sliced read needs its own arguments, which carry its progress.
        first = self._lookup(rows[0][0]) if rows else None
        calls = rows if first is None or first.series is None else by_columns(rows)
        self.activity.begin(0, 0)
        self._waits.begin()
        try:
            outcomes = self._executor.read(calls, databases if any(databases) else [], log_time_ms, now_ms)
        except StorageFailed:  # The read is not at fault. After other exceptions, the next start suspects it.
            self.activity.underway.end_read()
            raise
        finally:
            self._waits.begin()
            self.activity.end()
            self._keyspace.cache.trim()
        self.activity.underway.end_read()
        if outcomes is None:
            self.meter.inside = []  # The same transactions run again.
            return None
        done = len(outcomes)
        if done and isinstance(outcomes[-1], (ContinueLater, TooLong)):
            done -= 1
            if isinstance(outcomes[-1], TooLong):
                outcomes[-1] = self._long_reads.start_read(*commands[done])
                start_s = self.meter.clock_s()  # The other reads must not share the time of its try.
        self.meter.lookups.end()
        self.meter.count(calls if done == len(rows) else rows[:done], start_s)
        return outcomes

    def count_receivers(self, count: Callable[[int, bytes], int]) -> None:
        """Use a function that returns how many subscribers get a message, for the replies to PUBLISH."""
        self._receivers = self._executor.context.effects.receivers = count

    def tells_time(self) -> bool:
        """Tell whether it answers TIME in a transaction."""
        return True

    def only_reads(self, args: list[bytes]) -> bool:
        """Tell whether the script or the function of a command says that it only reads."""
        return self._executor.scripting.only_reads(args)

    def script_usage(self) -> ScriptUsage:
        """Return how many scripts and functions there are, and what they need."""
        return self._executor.scripting.usage()

    def worker_cpu_s(self) -> tuple[float, float]:
        """Return the user and the system time of the workers that have ended."""
        return self._workers.cpu_s()

    def show_scripts(self, show: Callable[[int, list[bytes]], None] | None) -> None:
        """Let a function have database and arguments of each command that a script calls. None: show
        nobody."""
        self.meter.show = show
        self._executor.scripting.show = None if show is None else self.meter.show_later

    def may_only_read(self, args: list[bytes]) -> bool:
        """Tell whether a script should run without a log entry (`Scripting.may_only_read`)."""
        return self._executor.scripting.may_only_read(args)

    def ready_keys(self, log_time_ms: int) -> ReadyKeys:
        """Return what tells, by reading, whether blocked clients would find something."""
        self._ready_keys.begin(log_time_ms, self._compat)
        return self._ready_keys

    @property
    def users(self) -> Users:
        """Return the users of the state, with their ACL rules."""
        return self._executor.resolver.users

    def stores_users(self) -> bool:
        return True

    @property
    def revisions(self) -> RevisionClock:
        """Return what knows the revisions of entries. A snapshot or a long write replaces it."""
        return self._keyspace.revisions

    def first_revision(self, index: int) -> int:
        return self.revisions.first_of(index)

    def newest_revision(self, applied_index: int) -> int:
        return self.revisions.newest(applied_index)

    def last_revision(self) -> int:
        return self.revisions.last

    def revisions_for_repair(self, log_time_ms: int) -> tuple[int, int] | None:
        return self.revisions.for_repair(log_time_ms)

    @property
    def latest_time_us(self) -> int:
        """Return the Unix time that TIME has last returned to a script or a transaction."""
        return self._keyspace.clock.latest_us + self._keyspace.unix_time.offset_ms * 1000

    @property
    def connections(self) -> ConnectionRecords:
        return self._keyspace.connections

    def proxy_obstacle(self) -> str:
        return ""

    def connection_record(self, connection: bytes) -> bytes | None:
        return self.connections.get(connection)

    def count_connection_records(self) -> int:
        return len(self.connections)

    @property
    def slots(self) -> Slots | None:
        """Return the slots of this group. None: the cluster is not sharded."""
        return self._keyspace.slots

    def has_indexes(self) -> bool:
        """Tell whether a database has a search index."""
        return self._keyspace.has_indexes()

    def indexes_of(self, database: int) -> Indexes | None:
        """Return the search indexes of a database."""
        return indexes_of(self._keyspace.databases[database])

    def is_disk_full(self, node_id: int) -> bool:
        """Return whether a node has reported that its disk is nearly full (`disk_full.py`)."""
        return b"%d" % node_id in self._keyspace.shortages

    def has_live_report(self, node_id: int, log_time_ms: int) -> bool:
        """Return whether `is_disk_full` holds for a node, and its report still counts at this time."""
        stored = self._keyspace.shortages.get(b"%d" % node_id)
        return stored is not None and not has_expired(stored, log_time_ms)

    def full_disks(self, log_time_ms: int) -> tuple[int, ...]:
        """Return the node for whose disk an entry of this time refuses commands that add data, if any."""
        node = full_node(self._keyspace.shortages, log_time_ms)
        return () if node is None else (int(node),)

    def imports(self) -> int:
        """Return how many imports reprieve their keys."""
        return len(self._keyspace.imports.leases)

    def from_learner(self, commands: Sequence[Args]) -> Sequence[Args]:
        return without_reports(commands)

    def reported_disks(self) -> list[int]:
        """Return the nodes for which `is_disk_full` holds, also if their reports have expired."""
        return [int(name) for name in self._keyspace.shortages.names() if name.isdigit()]

    def next_upkeep(self) -> int | None:
        """Return when expiry or an index has work. It may be too early, and is never too late."""
        keys_ms, records_ms = self._keyspace.next_upkeep(), self._keyspace.connections.due_ms
        return records_ms if records_ms and (keys_ms is None or records_ms < keys_ms) else keys_ms

    def sizes(self) -> dict[int, tuple[int, int]]:
        """Return, for each database that is not empty, how many keys it has and how many have a TTL."""
        return self._keyspace.sizes()

    def unloadable_items(self) -> int:
        """Return how many stored users, settings and function libraries this node cannot load."""
        libraries = self._executor.scripting.unloadable()
        return len(self.users.unreadable) + len(self._keyspace.settings.unreadable) + len(libraries)

    def settings(self) -> dict[str, int]:
        """Return the replicated settings."""
        return self._keyspace.settings.values()

    def disabled_commands(self) -> dict[int, frozenset[bytes]]:
        """Return the commands that each node has turned off."""
        return self._keyspace.settings.disabled_by

    def flush(self) -> None:
        """Make everything that is committed survive a crash."""
        self.begin_flush()()

    def begin_flush(self) -> Callable[[], None]:
        """Send all ended runs to the store; the function that is returned waits until they are durable."""
        return self._keyspace.flusher.begin_flush()

    def wants_flush(self) -> bool:
        """See `Flusher.wants_flush`."""
        return self._keyspace.flusher.wants_flush()

    def begin_scan(self, low: bytes = b"") -> Future[Iterator[tuple[bytes, bytes]]]:
        """Begin to read the committed rows from `low` on, on any thread."""
        return self._keyspace.flusher.begin_scan(low)

    def restore(self, state: StateStore) -> None:
        """Go over to another store. Changes that are not written yet are dropped."""
        self._replace_keyspace(state, None)

    def _replace_keyspace(self, state: StateStore, changed: dict[int, list[bytes]] | None) -> None:
        self._evicted_bytes, earlier = self.evicted_bytes, self._keyspace
        self._foresight.is_retired = True
        self._open(state)
        self._keyspace.revisions.succeed(earlier.revisions)
        self._keyspace.cache.succeed(earlier.cache, changed)

    def digest(self) -> bytes:
        """Return a hash over everything that is committed."""
        return self._keyspace.flusher.digest()


def _run_entry(
    open_copy: Callable[[StateStore], KeyspaceMachine],
    apply: Callable[[Machine], Sequence[Any]],
    trace: Trace,
    store: StateStore,
) -> EntryResult:
    """Runs in the worker."""
    return open_copy(store).run_traced(apply, trace)


def _that_ran(
    commands: Sequence[Args], reads: Sequence[tuple[int, int, Args]], outcomes: list[Outcome]
) -> list[Args]:
    """Return the writes and reads of an entry that have their replies among these outcomes."""
    reached = [
        (read[0] + place, read[2]) for place, read in enumerate(reads) if read[0] + place < len(outcomes)
    ]
    ran = [args for at, args in reached if not isinstance(outcomes[at], (InWorker, RunLater))]
    return list(commands)[: len(outcomes) - len(reached)] + ran
