"""The state machine of a simulated node, which reports what it does."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final, NamedTuple
from unittest.mock import patch

import hiredis

from respraft.compat import at_level
from respraft.engine import state_machine
from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import Kind
from respraft.engine.outcomes import NeedsLog, replies_of
from respraft.engine.state_machine import KeyspaceMachine
from respraft.raft.message import Index
from respraft.replica.stamp import Span
from respraft.replica.state_machine import (
    CommittedBatch,
    InWorker,
    Kept,
    LongRun,
    LongWrite,
    RunLater,
    TooLong,
    Verdict,
)
from respraft.resp.errors import ReplyError
from respraft.resp.local_count import LocalCount
from respraft.resp.replies import RESP2, RESP3, Encoded, Reply, encode
from respraft.storage.state_interface import StateStore
from tests.support.long_commands import entry_left
from tests.support.tally import check_tally

INTERNAL_ERROR: Final = b"internal error"

DROPPED: Final = ReplyError("DROPPED", "the long command was not executed")
"""Takes the place of the product's errors, so that clients recognise them."""


class Batch(NamedTuple):
    """The writes of a log entry."""

    commands: Sequence[list[bytes]]
    databases: Sequence[int]
    replies: list[bytes]
    """Encoded. There are fewer replies than commands if the entry has ended early."""
    values: list[Reply]
    """The same replies, as the commands have returned them."""
    charges: tuple[int, int]
    """The work and the bytes that the entry had left at its end."""
    spans: Sequence[Span] = ()
    counts: bytes = b""


class WatchedMachine(KeyspaceMachine):
    """An internal error in a command is a failure, also in a local read."""

    watch_entry: Callable[[Index, int, Batch | None], None] = staticmethod(lambda *_: None)
    """Gets index, log time and writes of each applied entry."""
    watch_long: Callable[[LongWrite, Verdict], bytes]
    """Gets each long entry before it is applied. Returns the right reply to it."""
    watch_too_long: Callable[[], None] = staticmethod(lambda: None)
    cut: Callable[[Index, int], int | None] = staticmethod(lambda *_: None)
    """Takes index and number of writes. Returns the position of a write that counts as too long."""
    timeout_ms: Callable[[], int] = staticmethod(lambda: 30_000)
    is_long_read: Callable[[], bool] = staticmethod(lambda: False)
    """Tells whether the next read counts as too long."""
    avoided: Sequence[tuple[Any, ...]] = ()
    """The calls of `avoid` that the reference has not seen."""
    abandoned: tuple[int, bool] | None = None
    """The same for `abandon_history`."""
    level = 1
    wanted = 0
    _batch: Batch | None = None
    _is_probed = False  # The simulator itself reads.

    def _open(self, store: StateStore) -> None:
        super()._open(store)
        budget = self._executor.budget
        begin_read = budget.begin_read

        def begin_any_read(**options: Any) -> None:
            begin_read(**options)
            if budget.may_be_long and not self._is_probed and self.is_long_read():
                budget.spend(1 << 40)

        budget.begin_read = begin_any_read

    def use_level(self, level: int) -> None:
        super().use_level(level)
        self.level = level

    def want_effects(self, kinds: int) -> None:
        super().want_effects(kinds)
        self.wanted = kinds

    def apply(self, batch: CommittedBatch) -> list[Reply]:
        commands, databases, reads = batch.commands, batch.databases, batch.reads
        cut = self.cut(batch.index, len(commands)) if at_level(self.level).long_commands else None
        if cut is None or (batch.spans and not self._is_write(commands[cut])):
            outcomes = super().apply(batch)
        else:
            reads = [read for read in reads if read[0] <= cut]
            batch.commands, batch.databases, batch.reads = list(commands)[:cut], databases[:cut], reads
            outcomes = super().apply(batch)
            if len(outcomes) == cut + len(reads) and not _ends_too_long(outcomes):
                outcomes.append(TooLong())
        if _ends_too_long(outcomes):
            self.watch_too_long()
        ran = outcomes[:-1] if _ends_too_long(outcomes) else outcomes
        replies = replies_of([None if isinstance(each, InWorker | RunLater) else each for each in ran])
        of_reads = {writes_before + place for place, (writes_before, _, _) in enumerate(reads)}
        places = [place for place in range(len(replies)) if place not in of_reads]
        texts = encoded(replies)
        self._batch = Batch(
            commands,
            databases,
            [texts[place] for place in places],
            [replies[place] for place in places],
            entry_left(self._executor.budget),
            batch.spans,
            batch.counts,
        )
        return outcomes

    def _is_write(self, command: list[bytes]) -> bool:
        """Proxied connections also bring reads into the log, which never become long writes."""
        return self._executor.resolver.definition(original(command)).kind is Kind.WRITE

    def begin_long(self, write: LongWrite) -> LongRun:
        return _WatchedRun(self, write, super().begin_long(write))

    def drop_long(self, write: LongWrite, verdict: Verdict) -> Reply:
        right = self.watch_long(write, verdict)
        reply = self.drop_alone(write, verdict)
        assert encoded([reply]) == [right], f"the dropped {write.command} gets {reply}, not {right!r}"
        return reply

    def drop_alone(self, write: LongWrite, verdict: Verdict) -> Reply:
        """Drop a long write for the reference."""
        with patch.object(state_machine, "error_of", lambda *_: DROPPED):
            return super().drop_long(write, verdict)

    def run_alone(self, write: LongWrite) -> tuple[Reply, list[Any]]:
        """Execute a long write for the reference: without a worker, if it is within the limits."""
        number = self._keyspace.number
        batch = CommittedBatch(
            write.index,
            write.time_ms,
            [write.command],
            [write.database],
            spans=write.spans,
            counts=write.counts,
        )
        [outcome] = super().apply(batch)
        self._commands = 0  # No expiry follows a long entry, so its command must not count for the next one.
        effects = list(self.commit({}))
        if isinstance(outcome, TooLong):
            self._keyspace.number = number  # The nodes have not made this try.
            self.revisions.last = self.revisions.first - 1 if self.revisions.last else 0
            kept = super().begin_long(replace(write, meta=lambda _: {})).keep()
            outcome, effects = kept.reply, list(kept.effects)
        return replies_of([outcome])[0], effects

    def abandon_history(self, time_ms: int, raises_revisions: bool) -> None:
        super().abandon_history(time_ms, raises_revisions)
        self.abandoned = time_ms, raises_revisions

    def expire(self, index: int, time_ms: int) -> int:
        count = super().expire(index, time_ms)
        self._check_errors()
        batch, self._batch = self._batch, None
        self.watch_entry(index, time_ms, batch)
        return count

    def read(
        self, commands: Sequence[tuple[int, list[bytes]]], log_time_ms: int, now_ms: int
    ) -> list[Reply] | None:
        replies = super().read(commands, log_time_ms, now_ms)
        self._check_errors()
        return replies

    def read_encoded(self, commands: Sequence[tuple[int, list[bytes]]], time_ms: int) -> list[bytes]:
        """Run reads at the log's time."""
        self._is_probed = True
        replies = self.read(commands, time_ms, time_ms)
        self._is_probed = False
        assert replies is not None, "at the log's time, reads need no log entry"
        if replies and isinstance(replies[-1], InWorker):  # It has reached a low limit.
            replies.pop().run.close()
        return encoded(replies)

    def once_records(self) -> list[tuple[bytes, bytes]]:
        """Return the records of RAFT.ONCE of all slots."""
        return list(self._keyspace.executed.exported(b"", b"\xff"))

    def check_tally(self) -> None:
        """Check the byte counts of the caches against a recount."""
        check_tally(self._keyspace)

    def _check_errors(self) -> None:
        """A script may catch an internal error, so that no reply shows it."""
        assert not self.meter.internal_errors, "a command had an internal error. `--seed` logs its traceback"


class _WatchedRun:
    def __init__(self, machine: WatchedMachine, write: LongWrite, run: LongRun) -> None:
        self.timeout_ms = machine.timeout_ms()
        self.close, self.busy_ms = run.close, run.busy_ms
        self._machine = machine
        self._write = write
        self._run = run

    @property
    def state(self) -> Any:
        return self._run.state

    def keep(self) -> Kept:
        right = self._machine.watch_long(self._write, Verdict.KEEP)
        kept = self._run.keep()
        [own] = encoded(replies_of([kept.reply]))
        assert own == right, f"the worker replies {own!r:.300} to {self._write.command}, not {right!r:.300}"
        return kept


def is_dropped(reply: Any) -> bool:
    """Tell whether a reply is `DROPPED`, perhaps as RAFT.ONCE has stored it, alone or in a transaction."""
    if isinstance(reply, list) and len(reply) == 1:
        [reply] = reply
    return reply is DROPPED or (isinstance(reply, Encoded) and reply.resp2 == encode(DROPPED, RESP2))


def _ends_too_long(outcomes: Sequence[Any]) -> bool:
    return bool(outcomes) and isinstance(outcomes[-1], TooLong)


def as_sent(reply: Any) -> Any:
    """Return a reply as a RESP2 client sees it."""
    reader = hiredis.Reader()
    reader.feed(encode(reply, RESP2))
    return reader.gets()


def _shared(reply: Any) -> Any:
    """Return a reply without the counts of PUBLISH, which differ between nodes."""
    if type(reply) is list and LocalCount in map(type, reply):
        return [_shared(each) for each in reply]
    return 0 if type(reply) is LocalCount else reply


def encoded(replies: Sequence[Any]) -> list[bytes]:
    """Return replies as a RESP3 client gets them."""
    result = [
        b"no reply yet" if isinstance(each, (NeedsLog, InWorker, RunLater)) else encode(_shared(each), RESP3)
        for each in replies
    ]
    for reply in result:
        assert INTERNAL_ERROR not in reply, f"a command has failed: {reply[:300]!r}"
    return result
