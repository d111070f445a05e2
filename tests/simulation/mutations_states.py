"""Deliberate errors in compaction and snapshots. See `mutations.py`."""

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final
from zlib import crc32

from msgspec.structs import replace

from respraft.config import RaftConfig
from respraft.engine.context import Context
from respraft.keyspace.database import Database
from respraft.keyspace.flusher import Flusher
from respraft.keyspace.rows.record import VALUES
from respraft.node.snapshots import InstallWait
from respraft.peer.snapshot_transfer import (
    Chunk,
    Offer,
    SnapshotMessage,
    SnapshotReceiver,
    SnapshotSender,
    Vouch,
    Write,
)
from respraft.raft.log import RaftLog
from respraft.raft.message import Index, InstallSnapshot, NodeId, SnapshotPoint
from respraft.raft.progress import Progress
from respraft.raft.status import RaftStatus
from respraft.replica.answer import Answer
from respraft.replica.proposer import Proposer
from respraft.replica.resignation import Resignation
from respraft.replica.retention import Retention
from respraft.replica.session import Session, SessionTable
from respraft.replica.snapshots import Snapshots
from respraft.replica.state_machine import META_PREFIX
from respraft.storage import state_batches
from respraft.storage.state_batches import HALF_WAY, Piece, Step
from tests.simulation import state_disk
from tests.simulation.faults import LARGE_STATE
from tests.simulation.mutations import Mutation, Replacement
from tests.simulation.state_disk import StateDisk

# Logs are kept short, and nodes are away long enough to need a snapshot.
_CUTS: Final = {
    "nodes": 3,
    "raft": RaftConfig(
        heartbeat_ms=20,
        election_timeout_ms=160,
        compact_entries=3,
        keep_entries=0,
        keep_bytes=0,
        keep_bytes_max=1024,
    ),
    "crashes": 2.0,
    "partitions": 2.0,
    "down_ms": 300,
    "loss": 0.0,
    "wipes": 0.0,
}


# Like `_CUTS`, and the log is kept as for much data.
_KEPT: Final = {
    **_CUTS,
    "state_bytes": LARGE_STATE,
    "own_sizes": True,
    "flushes": 0.0,
}

# Like `_CUTS`, and only a flush makes changes durable.
_LATE: Final = {**_CUTS, "gathered": 1000}

# Like `_CUTS`, and messages are lost.
_LOSSES: Final = {**_CUTS, "loss": 0.1, "resets": 4.0, "kills": 0.0}

# Like `_CUTS`, and nodes die while they open a received snapshot.
_CRASHES: Final = {**_CUTS, "crashes": 0.5, "opening_crashes": 0.5, "transfers": 0.0, "changes": 0.0}

# Changes gather in memory and are written in pieces. Many crashes happen between two pieces.
_GATHERED: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=20, election_timeout_ms=160, compact_entries=20, keep_entries=10),
    "gathered": 30,
    "piece_puts": 1,
    "half_steps": 1.0,
    "storage_crashes": 0.01,
    "flushes": 5.0,
    "looks": 0.1,
    "partitions": 0.4,
    "down_ms": 20,
    "changes": 0.0,
    "wipes": 0.0,
    "rejoins": 0.0,
    "loss": 0.0,
    "clients": 10,
    "think_ms": 20,
}

# Like `_CUTS`, and snapshots take long and travel in pieces over connections that break.
_TRANSFERS: Final = {
    **_CUTS,
    "raft": RaftConfig(
        heartbeat_ms=20, election_timeout_ms=160, compact_entries=3, keep_entries=0, keep_bytes=0
    ),
    "transfer_us": 200_000,
    "broken_transfers": 0.2,
    "garbled": 0.1,
    "clients": 10,
    "think_ms": 20,
}

# Like `_CUTS`, with values of all types.
_ALL_TYPES: Final = {**_CUTS, "all_types": 0.9, "looks": 1.0}

# Like `_TRANSFERS`, with few writes, so that two snapshots often have the same size.
_ALIKE: Final = {**_TRANSFERS, "clients": 3, "think_ms": 100, "bundle_max": 1}

RESUMES: Final = {**_TRANSFERS, "storage_crashes": 0.01}
"""Like `_TRANSFERS`, and nodes die between two chunks."""


def _state_without_sessions() -> Sequence[Replacement]:
    def switch_state(self: Snapshots, install: InstallSnapshot) -> None:
        original(self, install)
        self._applier.sessions = SessionTable()

    original = Snapshots.switch_state
    return [(Snapshots, "switch_state", switch_state)]


def _flushed_up_to_its_end() -> Sequence[Replacement]:
    def flushed(self: Snapshots) -> None:
        if self._flushing is not None:
            self._flushing = self._applied_point()
        original(self)

    original = Snapshots.flushed
    return [(Snapshots, "flushed", flushed)]


def _cut_without_a_flush() -> Sequence[Replacement]:
    def flush_due(self: Snapshots) -> Any:
        if self._compaction.due:
            self._compaction.flush_begun()
            self._compact_log(self._applier.index)

    return [(Snapshots, "flush_due", flush_due)]


def _sent_again_after_the_session_was_lost() -> Sequence[Replacement]:
    def installed(
        self: Proposer, session: Session | None, now_ms: float, **_: bool
    ) -> tuple[list[Answer], list[object]]:
        for batch in self._outstanding:
            batch.sequence = 0
        self._waiting.extendleft(reversed(self._outstanding))
        self._outstanding.clear()
        if session is None or session.nonce != self._nonce:
            self._session = self._applied = self._sent = 0
        else:
            self._session, self._applied = session.number, session.sequence
            self._sent = self._applied
        return [], []

    return [(Proposer, "installed", installed)]


def _base_has_no_term() -> Sequence[Replacement]:
    def compact_to(self: RaftLog, index: int) -> None:
        original(self, index)
        self.base = SnapshotPoint(self.base.index, 0, self.base.time_ms)

    original = RaftLog.compact_to
    return [(RaftLog, "compact_to", compact_to)]


def _cut_past_a_transfer() -> Sequence[Replacement]:
    def transfer_begun(self: Retention, peer: NodeId, index: Index) -> None:
        return

    return [(Retention, "transfer_begun", transfer_begun)]


def _damaged_chunks_are_taken() -> Sequence[Replacement]:
    def on_message(self: SnapshotReceiver, message: SnapshotMessage) -> Write:
        if isinstance(message, Chunk):
            message = replace(message, crc=crc32(message.data, self._progress.crc))
        return original(self, message)

    original = SnapshotReceiver.on_message
    return [(SnapshotReceiver, "on_message", on_message)]


def _another_state_is_carried_on() -> Sequence[Replacement]:
    def continues(self: SnapshotReceiver, offer: Offer) -> bool:
        return self.offer.files == offer.files

    return [(SnapshotReceiver, "continues", continues)]


def _kept_files_are_trusted() -> Sequence[Replacement]:
    def compared(self: SnapshotSender, digest: bytes) -> Vouch | None:
        return original(self, self._haves[0].digest)

    original = SnapshotSender.compared
    return [(SnapshotSender, "compared", compared)]


def _state_is_not_asked_for() -> Sequence[Replacement]:
    def answered_heartbeat(self: Progress, tick: int, timeout_ticks: int) -> None:
        if not self.snapshot:
            original(self, tick, timeout_ticks)

    original = Progress.answered_heartbeat
    return [(Progress, "answered_heartbeat", answered_heartbeat)]


def _dead_receivers_are_waited_for() -> Sequence[Replacement]:
    def is_over(self: InstallWait, raft: RaftStatus, links: int, now_s: float) -> bool:
        self._course = (raft.term, links)
        return original(self, raft, links, now_s)

    original = InstallWait.is_over
    return [(InstallWait, "is_over", is_over)]


def _steps_have_no_mark() -> Sequence[Replacement]:
    def in_pieces(step: Step, at_once: int) -> Iterator[Piece]:
        for keys, values, ranges in original(step, at_once):
            yield (keys, values, ranges) if HALF_WAY not in keys else ((), (), ranges)

    original = state_batches.in_pieces
    return [(state_disk, "in_pieces", in_pieces)]


def _mark_goes_first() -> Sequence[Replacement]:
    def in_pieces(step: Step, at_once: int) -> Iterator[Piece]:
        first, *records, last = original(step, at_once)
        yield from (first, last, *records)

    original = state_batches.in_pieces
    return [(state_disk, "in_pieces", in_pieces)]


def _replaced_values_stay() -> Sequence[Replacement]:
    def drop(self: Database, reference: bytes) -> None:
        pass

    return [(Database, "drop", drop)]


def _index_goes_down_first() -> Sequence[Replacement]:
    def write_down(self: StateDisk, step: Step) -> None:
        rows = [row for keys, values in step.rows for row in zip(keys, values, strict=True)]
        own = [row for row in rows if row[0].startswith(META_PREFIX)]
        for cleared, some in ((), own), (step.cleared, [row for row in rows if row not in own]):
            keys, values = [key for key, _ in some], [value for _, value in some]
            original(self, Step(iter([(keys, values)]), cleared, len(some), step.size))

    original = StateDisk.write_down
    return [(StateDisk, "write_down", write_down)]


def _a_flush_waits_for_nothing() -> Sequence[Replacement]:
    def begin_flush(self: Flusher) -> Callable[[], None]:
        self._hand_over()
        return lambda: None

    return [(Flusher, "begin_flush", begin_flush)]


def _random_choices_are_the_nodes_own() -> Sequence[Replacement]:
    return [(Context, "random", property(lambda self: self.own_draws))]


def _deleted_collections_stay() -> Sequence[Replacement]:
    def drop(self: Database, reference: bytes) -> None:
        if reference[:1] == VALUES:
            original(self, reference)

    original = Database.drop
    return [(Database, "drop", drop)]


STATE_MUTATIONS: Final = (
    Mutation("random choices are the node's own", 30, _random_choices_are_the_nodes_own, _ALL_TYPES),
    Mutation("rows of deleted collections stay", 30, _deleted_collections_stay, _ALL_TYPES),
    Mutation("a snapshot arrives without its sessions", 30, _state_without_sessions, _CUTS),
    Mutation("a flush counts entries that were applied during it", 60, _flushed_up_to_its_end, _LATE),
    Mutation("the log is compacted without a flush", 30, _cut_without_a_flush, _LATE),
    Mutation(
        "batches that a snapshot contains are sent again",
        60,
        _sent_again_after_the_session_was_lost,
        _CUTS,
    ),
    Mutation("the base of the log has no term", 30, _base_has_no_term, _CUTS),
    Mutation("the log is compacted although a transfer needs it", 60, _cut_past_a_transfer, _TRANSFERS),
    Mutation(
        "the log is not kept for a member that is away",
        30,
        lambda: [(Retention, "_refusal_for_absent", lambda *_: "never")],
        {**_KEPT, "full_disks": 0.0},
        shows="has missed",
    ),
    Mutation(
        "the log is kept on a full disk",
        30,
        lambda: [(Retention, "_refusal", lambda *_: "")],
        {**_KEPT, "full_disks": 0.5},
        shows="on a full disk",
    ),
    Mutation(
        "a leader does not ask whether a snapshot has arrived",
        60,
        _state_is_not_asked_for,
        _LOSSES,
    ),
    Mutation(
        "a leader waits for a receiver that has died",
        300,
        _dead_receivers_are_waited_for,
        _CRASHES,
    ),
    Mutation("an incomplete state has no mark", 60, _steps_have_no_mark, _GATHERED),
    Mutation("the mark of an incomplete state is removed too early", 60, _mark_goes_first, _GATHERED),
    Mutation("the applied index is written before its records", 60, _index_goes_down_first, _GATHERED),
    Mutation("a flush does not wait for changes in memory", 60, _a_flush_waits_for_nothing, _GATHERED),
    Mutation("damaged chunks of a snapshot are accepted", 60, _damaged_chunks_are_taken, _TRANSFERS),
    Mutation(
        "a snapshot is completed with parts of another one",
        150,
        _another_state_is_carried_on,
        _ALIKE,
    ),
    Mutation(
        "a sender vouches for kept files by name and size",
        30,
        _kept_files_are_trusted,
        RESUMES,
        shows="other files than were sent",
    ),
    Mutation("replaced values stay", 30, _replaced_values_stay),
    Mutation(
        "a leader whose disk hangs goes on leading",
        30,
        lambda: [(Resignation, "look", lambda _self, _now_ms: None)],
        {"stalls": 0.4},
        shows="its disk hangs",
    ),
)
