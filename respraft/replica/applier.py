"""Apply committed entries to the state machine, and make answers for this node's clients.

The entries that are applied in one turn are a *run*. If nodes compare their states after one of the entries,
or it raises the feature level, the run ends there. The state machine stores the changes of a run in one
piece, together with values of the replica: index, term and log time of the last entry, the sessions, the
fingerprint, and the newest committed configuration."""

import struct
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from respraft.compat import FEATURE_LEVEL, FIRST_RELEASE, at_level, is_first_release_configuration
from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, Entry, Index, NodeId, Term
from respraft.replica.abandonment import OPEN_END, Abandonment
from respraft.replica.answer import Answer
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.bundle import Bundle
from respraft.replica.feature_level import UnsupportedLevel, check_level, decode_level
from respraft.replica.fingerprints import INCOMPARABLE, Fingerprints, encode_fingerprint
from respraft.replica.membership.rollback_check import has_start_counter
from respraft.replica.payload import (
    ABANDON_PAYLOAD,
    CODE_PREFIX,
    COMPARE_PAYLOAD,
    CONTINUE_PREFIX,
    KIND_BATCH,
    KIND_CODE,
    KIND_LEVEL,
    KIND_OFFSET,
    KIND_OPEN,
    KIND_RULING,
    KIND_VERDICT,
    UnknownPayload,
    has_commands,
    is_comparison,
    is_skipped,
    newest_offset,
    parse_commands,
    parse_counts,
    parse_header,
    parse_ruling,
    parse_spans,
    size_of,
)
from respraft.replica.proposer import Proposer
from respraft.replica.sample import Sample
from respraft.replica.session import SessionTable
from respraft.replica.state_machine import (
    AttachedRead,
    Command,
    CommittedBatch,
    Effect,
    EntryRun,
    InWorker,
    LongRun,
    LongWrite,
    Machine,
    Reply,
    RunLater,
    TooLong,
    Verdict,
)
from respraft.replica.turn import ReplicaCounters, Samples
from respraft.storage.interface import StorageFailed
from respraft.version import VERSION

DECODED_MAX: Final = 64
"""Decoded batches that a leader keeps until they are applied. Usually there is one of each other node."""

META_APPLIED: Final = b"applied"
META_SESSIONS: Final = b"sessions"
META_CONFIGURATION: Final = b"configuration"
META_LEVEL: Final = b"level"
META_FINGERPRINT: Final = b"fingerprint"
META_UNEXECUTED: Final = b"unexecuted"
META_LONG: Final = b"long"
META_DROPPED: Final = b"dropped"

_Decoded: TypeAlias = tuple[bytes, tuple[Sequence[Command], list[int]]]
"""A payload and the result of `parse_commands`."""

_LEVEL: Final = bytes([KIND_LEVEL])

_PLACEHOLDERS: Final[frozenset[type]] = frozenset([InWorker, RunLater])

_APPLIED: Final = struct.Struct("<QQQ")  # Index, term, log time in ms.


class Applier:
    """This object has the sessions and the configuration of the applied state."""

    def __init__(
        self,
        *,
        node_id: NodeId,
        machine: Machine,
        proposer: Proposer,
        counters: ReplicaCounters,
        level_max: int = FEATURE_LEVEL,
        note_long_reads: Callable[[Bundle, Sequence[Reply], float], None] | None = None,
    ) -> None:
        """Continue from the stored state.

        Args:
            node_id: This node.
            machine: Only this object changes it.
            proposer: Is told when this node's sessions are opened and its batches are applied.
            counters: Increased here.
            level_max: The feature level that this node supports.
            note_long_reads: Gets each bundle of an entry that has left reads, with its replies.
        """
        self.machine = machine
        self._level_max = level_max
        self.decoded: dict[Index, _Decoded] = {}
        """Batches by index that were decoded early: by the leader before it appended them, or by `sample`."""
        self.compare: Callable[[Index, bytes], None] | None = None
        """Called with the index of each entry after which all nodes compare their states, and the key at
        which they begin. The state machine has applied the entries up to it, and no more."""
        self._note_long_reads = note_long_reads
        self.fingerprints: Final = Fingerprints(VERSION)
        self.clock_step = 0, 0
        """How far the last change of the offset has moved the cluster's Unix time, and its log time."""
        self._dropping: Index = 0  # The last suspect that `drop_suspect` has got.
        self.load()
        self._node_id = node_id
        self._proposer = proposer
        self._counters = counters

    def keep_decoded(self, index: Index, payload: bytes, batch: tuple[Sequence[Command], list[int]]) -> None:
        """Remember a decoded batch, so that `apply` need not decode it again."""
        if len(self.decoded) < DECODED_MAX:
            self.decoded[index] = payload, batch

    def sample(self, entries: list[Entry], sample: Sample) -> None:
        """Show a sample the writes of the next entries, and this node's reads between them."""
        has_reads = self._proposer.has_reads()
        if len(entries) == 1 and not has_reads and sample.passes_over(size_of(entries[0].payload)):
            return
        for entry in entries:
            payload = entry.payload
            if entry.kind == KIND_CONFIGURATION or not payload or payload[0] != KIND_BATCH:
                continue
            decoded = self.decoded.get(entry.index)
            try:
                if decoded is None or decoded[0] is not payload:
                    decoded = self.decoded[entry.index] = payload, parse_commands(payload)
                sample.add_batch(decoded[1][0], decoded[1][1])
            except UnknownPayload, IndexError:  # `apply` deals with a malformed entry.
                return
            if has_reads:
                _, session, sequence = parse_header(payload)
                sample.add_reads(self._proposer.bundles_of(session, sequence))

    def adopt(self, node_id: NodeId) -> None:
        """Take the id that the cluster has given to this node."""
        self._node_id = node_id

    def load(self) -> None:
        """Continue from the stored state, at the start or after a snapshot was installed."""
        machine = self.machine
        self.decoded.clear()
        self.index, self.term, self.log_time_ms = load_applied(machine)
        sessions = machine.meta(META_SESSIONS)
        self.sessions = SessionTable.decode(sessions) if sessions else SessionTable()
        self.level = decode_level(machine.meta(META_LEVEL), self._level_max)
        machine.use_level(self.level)
        self.abandonment = Abandonment(machine, self.level)
        self.fingerprints.load(machine.meta(META_FINGERPRINT), self.index)
        self.unexecuted_index: Index = int(machine.meta(META_UNEXECUTED) or 0)
        """The last batch whose first write has not run, because of a long write; 0: none."""
        self.long_index: Index = int(machine.meta(META_LONG) or 0)
        """The long entry that is applied, but whose verdict is not; 0: none."""
        self.dropped = [int(word) for word in (machine.meta(META_DROPPED) or b"").split()]
        """The dropped suspects whose rulings are not applied yet."""
        self._stored_dropped = self.dropped
        configuration = machine.meta(META_CONFIGURATION)
        self.configuration = Configuration.decode(configuration) if configuration else None
        self._old_configuration = is_first_release_configuration(configuration)
        if self.configuration is not None:
            self.sessions.retain(self.configuration.ids())

    def apply(
        self, entries: Sequence[Entry], now_ms: float, samples: Samples
    ) -> tuple[list[Answer], Sequence[Effect]]:
        """Apply the entries of a turn, or the first ones if the run is full. `index` shows how many.

        Args:
            entries: The next entries after `index`. They are committed, and durable on this node.
            now_ms: The driver's clock, for `samples`.
            samples: Get figures about this node's batches.

        Returns:
            The answers for this node's clients, and the effects of all entries.
        """
        if self.level == self._level_max and not any(is_comparison(entry.payload) for entry in entries):
            return self._apply_run(entries, now_ms, samples)
        answers: list[Answer] = []
        effects: list[Effect] = []
        start = 0
        for end, entry in enumerate(entries, 1):
            compares = is_comparison(entry.payload)
            if compares or entry.payload.startswith(_LEVEL) or end == len(entries):
                more_answers, more_effects = self._apply_run(entries[start:end], now_ms, samples)
                answers += more_answers
                effects += more_effects
                start = end
                if self.index < entry.index:
                    break
            if compares and self.compare is not None:
                self.compare(entry.index, entry.payload[len(CONTINUE_PREFIX) :])
        return answers, effects

    def _apply_run(
        self, entries: Sequence[Entry], now_ms: float, samples: Samples
    ) -> tuple[list[Answer], Sequence[Effect]]:
        assert entries[0].index == self.index + 1, "entries are applied without a gap"
        answers: list[Answer] = []
        meta: dict[bytes, bytes] = {}
        level, unexecuted, long_index = self.level, self.unexecuted_index, self.long_index
        activity = self.machine.activity
        try:
            for entry in entries:
                index, is_configuration = entry.index, entry.kind == KIND_CONFIGURATION
                activity.begin(index, entry.term)
                if is_configuration:
                    meta[META_CONFIGURATION] = entry.payload
                    self._configure(entry.payload)
                elif entry.payload:
                    answers += self._apply_payload(entry, now_ms, samples)
                if self.abandonment.until:
                    meta.update(self.abandonment.step(entry))
                if index != self._dropping:
                    self.machine.expire(index, entry.time_ms)
                self.fingerprints.entry_applied()
                activity.show(index)
                last = entry
                if self.machine.run_is_full() or (is_configuration and self._is_removed()):
                    break
        except StorageFailed, UnknownPayload, UnsupportedLevel:  # The entry is not at fault.
            activity.end()
            raise
        except Exception as error:  # The record stays, so that the next start suspects the entry.
            step = activity.step
            if step is not None and step.command:
                error.add_note(f"This happened in {step.place()}. {step.remedy()}")
            raise
        term, time_ms = last.term, last.time_ms
        meta[META_APPLIED] = encode_applied(index, term, time_ms)
        meta[META_SESSIONS] = self.sessions.encode()
        if self.level > level:
            activity.end()  # The commit may convert all rows.
            meta[META_LEVEL] = b"%d" % self.level
        if self.unexecuted_index > unexecuted:
            meta[META_UNEXECUTED] = b"%d" % self.unexecuted_index
        if self.long_index != long_index:
            meta[META_LONG] = b"%d" % self.long_index
        if self.dropped is not self._stored_dropped:
            self._stored_dropped = self.dropped
            meta[META_DROPPED] = b" ".join([b"%d" % index for index in self.dropped])
        if at_level(self.level).fingerprints:
            meta[META_FINGERPRINT] = self.fingerprints.encode()
        effects = self.machine.commit(meta)
        activity.end()
        self.index, self.term, self.log_time_ms = index, term, time_ms
        return answers, effects

    def _is_removed(self) -> bool:
        return self.configuration is not None and self._node_id in self.configuration.removed_ids

    def _configure(self, payload: bytes) -> None:
        before, configuration = self.configuration, Configuration.decode(payload)
        self.configuration = configuration
        self._old_configuration = is_first_release_configuration(payload)
        self.sessions.retain(configuration.ids())
        if before is not None and before.origin != configuration.origin:
            self.long_index = 0  # `respraft recover` has founded a cluster, whose log may lack the verdict.

    def _apply_payload(self, entry: Entry, now_ms: float, samples: Samples) -> list[Answer]:
        kind, first, second = parse_header(entry.payload)
        if has_commands(kind):
            return self._apply_batch(entry, first, second, now_ms, samples)
        if kind == KIND_VERDICT and first == self.long_index:
            self.long_index = 0
        if kind == KIND_RULING:
            self.dropped = [index for index in self.dropped if index != first]
            if (blame := parse_ruling(entry)[2]) is not None:
                self.machine.avoid(blame, first, entry.time_ms)
            if second == Ruling.SKIP:
                self.abandonment.extend(entry, entry.index)
        if entry.payload == ABANDON_PAYLOAD:
            self.abandonment.end(entry)
        if kind == KIND_OFFSET:
            offset_ms = newest_offset([entry], 0)
            self.clock_step = offset_ms - (self.machine.wall_offset_ms or 0), entry.time_ms
            self.machine.set_wall_offset(offset_ms)
        if kind == KIND_CODE:
            self.machine.use_code(entry.index, entry.time_ms, entry.payload[len(CODE_PREFIX) :])
            self._add_to_fingerprint([], ())
        if kind == KIND_LEVEL:
            check_level(first, self._level_max)
            if at_level(first).fingerprints and not at_level(self.level).fingerprints:
                self.fingerprints.begin(entry.index)
            self.level = max(self.level, first)
            self.machine.use_level(self.level)
            self.abandonment.use_level(self.level)
        if entry.payload == COMPARE_PAYLOAD and at_level(self.level).fingerprints:
            self.fingerprints.begin(entry.index)
        opened = kind == KIND_OPEN and self.sessions.open(first, second, entry.index)
        if opened and first == self._node_id:
            self._proposer.opened(entry.index, second)
        return []

    def _apply_batch(
        self, entry: Entry, session: Index, sequence: int, now_ms: float, samples: Samples
    ) -> list[Answer]:
        own = session == self._proposer.session
        counters = self._counters
        decoded = self.decoded.pop(entry.index, None) if self.decoded else None
        if not self.sessions.advance(session, sequence):
            counters.batches_skipped += 1
            if own:
                self._proposer.skipped()
            return []
        # It lies between a long entry and its verdict (`gate.py`), or it is a dropped suspect.
        if self.long_index or entry.index == self._dropping:
            self.unexecuted_index = entry.index
            if own:
                self._proposer.take_back(sequence)
                self._proposer.applied(sequence, now_ms)
            return []
        if decoded is not None and decoded[0] is entry.payload:
            commands, databases = decoded[1]
        else:  # It was not decoded, or another leader has replaced the entry.
            commands, databases = parse_commands(entry.payload)
        counters.commands_applied += len(commands)
        if not commands and is_skipped(entry.payload):
            self.abandonment.extend(entry, OPEN_END)
        if self._old_configuration and not has_start_counter(self.sessions.nonce(session)):
            self.machine.use_level(FIRST_RELEASE.level)
            self.machine.apply(CommittedBatch(entry.index, entry.time_ms, commands, databases))
            self.machine.use_level(self.level)
            return []
        if not own:
            self._run(entry, commands, databases, (), ())
            return []
        batch = self._proposer.applied(sequence, now_ms)
        counters.own_batches += 1
        counters.own_commands += len(commands)
        samples.batch_ms.append(now_ms - batch.created_ms)
        samples.batch_commands.append(len(commands))
        reads = batch.attached_reads()
        replies, is_too_long = self._run(entry, commands, databases, reads, batch.bundles)
        if reads and self._note_long_reads is not None and not _PLACEHOLDERS.isdisjoint(map(type, replies)):
            start = 0
            for bundle in batch.bundles:
                self._note_long_reads(bundle, replies[start : start + bundle.count], now_ms)
                start += bundle.count
        if len(replies) < len(commands) + len(reads):
            rest, begun = batch.take_rest(replies)
            if is_too_long and (begun or rest):
                begun = begun or [rest.pop(0)]
                begun[0].is_long = True
            return self._proposer.submit_rest(rest, begun, now_ms) + batch.answers(replies, entry.index)
        return batch.answers(replies, entry.index)

    def _run(
        self,
        entry: Entry,
        commands: Sequence[Command],
        databases: list[int],
        reads: Sequence[AttachedRead],
        bundles: Sequence[Bundle],
    ) -> tuple[list[Reply], bool]:
        """Run the commands of a batch, and add what its writes have produced to the fingerprint.

        Returns:
            The replies, and whether the entry has ended in front of a write that is too long.
        """
        payload = entry.payload
        spans, counts = parse_spans(payload), parse_counts(payload)
        replies = self.machine.apply(
            CommittedBatch(entry.index, entry.time_ms, commands, databases, reads, bundles, spans, counts)
        )
        is_too_long = bool(replies) and isinstance(replies[-1], TooLong)
        if is_too_long:
            replies.pop()
            if not _of_writes(replies, reads):
                self.unexecuted_index = entry.index
        self._add_to_fingerprint(replies, reads)
        return replies, is_too_long

    def _add_to_fingerprint(self, replies: list[Reply], reads: Sequence[AttachedRead]) -> None:
        fingerprints = self.fingerprints
        if fingerprints.since:
            fingerprints.value = self.machine.checksum(_of_writes(replies, reads), fingerprints.value)
            if fingerprints.value == INCOMPARABLE:
                fingerprints.end()

    # A suspect entry. `Suspects` calls these methods in place of `apply`.

    def keep_suspect(self, entry: Entry, run: EntryRun) -> Sequence[Effect]:
        """Apply an entry by taking over what its worker has produced. That has no replies."""
        self.machine.activity.show(entry.index)
        effects = run.keep()
        self.load()
        assert self.index == entry.index, "the worker has applied this entry"
        return effects

    def drop_suspect(self, entry: Entry, ruled: Entry, now_ms: float, samples: Samples) -> Sequence[Effect]:
        """Apply an entry without its commands and its upkeep. `ruled` has its ruling."""
        _, ruling, blame = parse_ruling(ruled)
        # Commands in front of a SKIP may have been acknowledged, so a quarantine must not stop them.
        if blame is not None and (ruling is Ruling.DROP or blame.is_upkeep):
            self.machine.avoid(blame, entry.index, ruled.time_ms)
        if ruling is Ruling.SKIP:
            self.abandonment.extend(entry, ruled.index)
        self._dropping, self.dropped = entry.index, [*self.dropped, entry.index]
        return self.apply([entry], now_ms, samples)[1]

    # A long entry. `Gate` calls these methods in place of `apply`.

    def runs(self, entry: Entry) -> bool:
        """Tell whether the commands of the next entry run. Otherwise `apply` skips them."""
        _, session, sequence = parse_header(entry.payload)
        return not self.long_index and self.sessions.is_next(session, sequence)

    def long_write(self, entry: Entry) -> LongWrite:
        """Return the write of a long entry, which is the next one to apply."""
        decoded = self.decoded.pop(entry.index, None)
        is_decoded = decoded is not None and decoded[0] is entry.payload
        commands, databases = decoded[1] if decoded and is_decoded else parse_commands(entry.payload)
        _, session, sequence = parse_header(entry.payload)
        sessions = self.sessions.copy()
        sessions.advance(session, sequence)
        meta = {
            META_APPLIED: encode_applied(entry.index, entry.term, entry.time_ms),
            META_SESSIONS: sessions.encode(),
            META_LONG: b"%d" % entry.index,
        }
        if is_skipped(entry.payload):
            meta.update(self.abandonment.stored(OPEN_END))
        return LongWrite(
            entry.index,
            entry.time_ms,
            commands[0],
            databases[0] if databases else 0,
            self.fingerprints.value,
            partial(with_fingerprint, meta, self.fingerprints.since),
            parse_spans(entry.payload),
            parse_counts(entry.payload),
        )

    def keep_long(self, entry: Entry, run: LongRun, now_ms: float) -> tuple[list[Answer], list[Effect]]:
        """Apply a long entry by taking over what its worker has produced. Return answers and effects."""
        kept = run.keep()
        if self.fingerprints.since:
            self.fingerprints.value = kept.fingerprint
        return self._end_long(entry, kept.reply, now_ms), kept.effects

    def drop_long(self, entry: Entry, write: LongWrite, verdict: Verdict, now_ms: float) -> list[Answer]:
        """Apply a long entry without its write."""
        reply = self.machine.drop_long(write, verdict)
        self.unexecuted_index = entry.index
        self.machine.commit({**write.meta(write.fingerprint), META_UNEXECUTED: b"%d" % entry.index})
        return self._end_long(entry, reply, now_ms)

    def _end_long(self, entry: Entry, reply: Reply, now_ms: float) -> list[Answer]:
        _, session, sequence = parse_header(entry.payload)
        self.sessions.advance(session, sequence)
        self.long_index = entry.index
        self.abandonment = Abandonment(self.machine, self.level)  # `long_write` may have stored one.
        self.fingerprints.entry_applied()
        self.index, self.term, self.log_time_ms = entry.index, entry.term, entry.time_ms
        self._counters.commands_applied += 1
        if session != self._proposer.session:
            return []
        batch = self._proposer.applied(sequence, now_ms)
        self._counters.own_batches += 1
        self._counters.own_commands += 1
        replies = [reply]
        if batch.bundles:  # Otherwise its client has been refused.
            batch.bundles[0].is_long = False
            if batch.bundles[0].count > 1:
                return self._proposer.submit_rest(*batch.take_rest(replies), now_ms)
        return batch.answers(replies, entry.index)


def with_fingerprint(meta: dict[bytes, bytes], since: Index, value: int) -> dict[bytes, bytes]:
    """Return `meta` and a fingerprint of the series that began at `since`."""
    return {**meta, META_FINGERPRINT: encode_fingerprint(VERSION, since, value if since else 0)}


def _of_writes(replies: list[Reply], reads: Sequence[AttachedRead]) -> list[Reply]:
    """Return the replies of a batch without those of its reads, which only one node runs."""
    if not reads:
        return replies
    of_writes: list[Reply] = []
    start = 0
    for reads_before, (writes_before, _, _) in enumerate(reads):
        of_writes += replies[start : writes_before + reads_before]
        start = writes_before + reads_before + 1
    return of_writes + replies[start:]


def load_applied(machine: Machine) -> tuple[Index, Term, int]:
    """Return index, term and log time of the last applied entry; zeros if there is none."""
    return decode_applied(machine.meta(META_APPLIED))


def encode_applied(index: Index, term: Term, time_ms: int) -> bytes:
    """Return the stored value of index, term and log time of the last applied entry."""
    return _APPLIED.pack(index, term, time_ms)


def decode_applied(value: bytes | None) -> tuple[Index, Term, int]:
    """Return what `encode_applied` got; zeros if there is no value. Raises ValueError for a damaged one."""
    if not value:
        return 0, 0, 0
    if len(value) != _APPLIED.size:
        raise ValueError(f"the applied index has {len(value)} bytes instead of {_APPLIED.size}")
    return _APPLIED.unpack(value)
