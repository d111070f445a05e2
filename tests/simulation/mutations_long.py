"""Deliberate errors in the protocol of long writes. See `mutations.py`."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from respraft.engine import state_machine
from respraft.engine.catalog.definition import Args
from respraft.engine.executor import Executor
from respraft.raft.message import Entry, Index
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applier import META_SESSIONS, Applier
from respraft.replica.batch import Batch
from respraft.replica.bundle import Bundle
from respraft.replica.gate import Gate
from respraft.replica.proposer import Proposer
from respraft.replica.reads import reads
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from tests.simulation.mutations import Mutation, Replacement

LONG: Final = {
    "nodes": 3,
    "long_writes": 0.3,
    "long_faults": 0.1,
    "long_timeout_ms": 30_000,
    "worker_us": 50_000,
    "worker_failures": 0.1,
    "clients": 5,
    "think_ms": 20,
    "loss": 0.0,
    "cuts": 0.0,
    "partitions": 0.0,
    "fences": 0.0,
    "pauses": 0.0,
    "crashes": 0.0,
    "storage_crashes": 0.0,
    "changes": 0.0,
    "wipes": 0.0,
    "down_ms": 20,
    "delay_us": 1000,
}
"""Many long writes, and few faults except those at their steps."""


def _no_wait_for_the_verdict() -> Sequence[Replacement]:
    def scan(self: Gate, wait: Any) -> None:
        original(self, wait)
        if wait.verdict is None and wait.decided_term and not wait.is_killed and wait.done_ms is not None:
            wait.verdict = Verdict.KEEP

    original = Gate._scan
    return [(Gate, "_scan", scan)]


def _deferred_batches_run() -> Sequence[Replacement]:
    def end_long(self: Applier, *arguments: Any) -> list[Answer]:
        answers = original(self, *arguments)
        self.long_index = 0
        return answers

    original = Applier._end_long
    return [(Applier, "_end_long", end_long)]


def _reads_pass_the_verdict() -> Sequence[Replacement]:
    def readable_index(self: Gate) -> Index:
        return self._core.commit_index if self.is_closed else self._applier.index

    return [(Gate, "readable_index", property(readable_index))]


def _old_sessions_are_stored() -> Sequence[Replacement]:
    def long_write(self: Applier, entry: Entry) -> LongWrite:
        write, sessions = original(self, entry), self.sessions.encode()
        return replace(write, meta=lambda value: {**write.meta(value), META_SESSIONS: sessions})

    original = Applier.long_write
    return [(Applier, "long_write", long_write)]


def _numbered_batches_get_busy() -> Sequence[Replacement]:
    def give_up(self: Proposer, now_ms: float) -> Iterator[Answer]:
        if self.gate_is_closed:
            yield from self.refuse_outstanding(Refusal.LONG_WRITE)
        yield from original(self, now_ms)

    original = Proposer._give_up_outstanding
    return [(Proposer, "_give_up_outstanding", give_up)]


def _a_lost_reply_means_executed() -> Sequence[Replacement]:
    original = Batch.lose_replies
    return [(Batch, "lose_replies", lambda self, **_: original(self, has_begun=True))]


def _reads_forget_earlier_replies() -> Sequence[Replacement]:
    def answer_of(bundle: Bundle, replies: Sequence[Reply]) -> Answer:
        bundle.replies = ()
        return original(bundle, replies)

    original = reads.answer_of
    return [(reads, "answer_of", answer_of)]


def _dropped_requests_are_not_recorded() -> Sequence[Replacement]:
    return [(state_machine, "record_dropped", lambda _executor, _index, _command, error: error)]


def _dropped_copies_ignore_the_stored_reply() -> Sequence[Replacement]:
    def record_dropped(executor: Executor, index: int, command: Args, error: ReplyError) -> Reply:
        original(executor, index, command, error)
        return error

    original = state_machine.record_dropped
    return [(state_machine, "record_dropped", record_dropped)]


_REPEATED: Final = {**LONG, "accounts": 0.9, "impatient": 0.5, "worker_failures": 0.4}
"""Requests with RAFT.ONCE have several copies, and many of them are dropped."""

REPLY_MUTATIONS: Final = (
    Mutation(
        "the reads behind a long write lose its reply in a snapshot",
        100,
        _reads_forget_earlier_replies,
        LONG,
        shows="a bundle of",
    ),
    Mutation(
        "a dropped RAFT.ONCE is not recorded",
        20,
        _dropped_requests_are_not_recorded,
        _REPEATED,
        shows="GAP|told otherwise",
    ),
    Mutation(
        "a dropped copy of an executed RAFT.ONCE says that nothing was changed",
        100,
        _dropped_copies_ignore_the_stored_reply,
        _REPEATED,
        shows="told otherwise",
    ),
)

LONG_MUTATIONS: Final = (
    Mutation(
        "a leader applies a verdict that is not committed", 20, _no_wait_for_the_verdict, LONG, shows="not as"
    ),
    Mutation(
        "batches between a long entry and its verdict run",
        20,
        _deferred_batches_run,
        LONG,
        shows="must be skipped|only some",
    ),
    Mutation(
        "reads behind the verdict see the old state",
        100,
        _reads_pass_the_verdict,
        LONG,
        shows="no order",
    ),
    Mutation(
        "a long write stores the sessions from before it",
        40,
        _old_sessions_are_stored,
        LONG,
        shows="only some|twice|different states",
    ),
    Mutation(
        "a batch that has a sequence gets BUSY behind a long write",
        20,
        _numbered_batches_get_busy,
        LONG,
        shows="was refused",
    ),
    Mutation(
        "a snapshot says that a write was executed which was too long",
        200,
        _a_lost_reply_means_executed,
        {**LONG, "clients": 2, "bundle_max": 1, "long_faults": 0.3},
        shows="was confirmed, but not applied",
    ),
    *REPLY_MUTATIONS,
)
