"""Fences the stamped writes of one log entry, and stores their replies (`proxy/__init__.py`).

A record has the replies to the first commands of one bundle, without a gap. So when a reply is not stored, or
the record is full, the rest of the bundle does not run. Its node submits that rest as a new bundle, when the
proxy has the replies so far.

Each node forms its own series, so no reply that a series can have ends a bundle. Nor does the length of an
error, which another release may word differently.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from respraft.engine.outcomes import Observed
from respraft.keyspace.connection_records import (
    Stored,
    encode_record,
    epoch_of,
    position_of,
    replies_in,
    weight_of,
)
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.stamp import RESUME, WRITES, Span, Stamp
from respraft.replica.state_machine import LongWrite
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.local_count import LocalCount
from respraft.resp.replies import OK, Reply, encode_short, is_nil

REPLY_BYTES_MAX: Final = 8 << 20
"""A longer reply is not stored. If it is lost with its node, the connection is closed."""

RECORD_BYTES: Final = 1 << 20
"""A bundle ends behind a large reply if its replies have so many bytes together."""

SMALL_REPLY_BYTES: Final = 64
"""Each longer reply is large. This is also the weight of an error."""

ERROR_BYTES_MAX: Final = 4 << 10
"""A longer error has the text of a script, and weighs its length."""

FENCED: Final = Shelved(True, "the connection has moved to another node, or its record has expired")
UNRUN: Final = Shelved(True, "the earlier replies must reach the proxy first")
"""Replies to commands that have not run. No client gets them."""

_OK: Final = b"+OK\r\n"


def is_fenced(reply: object) -> bool:
    """A worker returns a copy of FENCED."""
    return isinstance(reply, Shelved) and reply.text == FENCED.text


class _Account:
    """One span."""

    def __init__(self, start: int, end: int, stamps: list[Stamp]) -> None:
        self.start = start
        self.end = end
        self.stamps = stamps
        self.kind: int = stamps[0].kind
        self.protocol: int = stamps[0].protocol
        self.refusal: Shelved | None = None
        """For its remaining commands."""
        self.replies: list[Stored] = []
        self.weight = 0


class Ledger:
    def __init__(self, keyspace: Keyspace, spans: Sequence[Span], commands: int, time_ms: int) -> None:
        """Decide which spans run. An entry with so many commands is about to begin."""
        self._keyspace: Final = keyspace
        self._records: Final = keyspace.connections
        self._time_ms: Final = time_ms
        self._accounts: Final[list[_Account]] = []
        self._by_position: Final[list[_Account | None]] = [None] * commands
        self._refused: Final[list[int]] = []  # Where refused spans begin, the last one first.
        self._resumes: Final[list[Stamp]] = []
        for start, count, done, stamps in spans:
            account = _Account(start, min(start + count, commands), stamps)
            if account.kind == RESUME:
                self._resumes.extend(stamps)
                continue
            for stamp in stamps:
                account.refusal = account.refusal or self._admit(account, stamp, done)
            if account.refusal is None:
                self._accounts.append(account)
            else:
                self._refused.append(start)
            for position in range(start, account.end):
                self._by_position[position] = account
        self._refused.reverse()

    def _admit(self, account: _Account, stamp: Stamp, done: int) -> Shelved | None:
        record = self._records.get(stamp.connection)
        if self._is_outdated(stamp, record):
            return FENCED
        if record is None or position_of(record) < stamp.position:
            return UNRUN if done else None
        replies = replies_in(record)
        if position_of(record) > stamp.position or len(replies) > done:
            return FENCED
        account.replies, account.weight = replies, weight_of(record)
        is_full = account.weight >= RECORD_BYTES or None in replies
        return UNRUN if len(replies) < done or is_full else None

    def _is_outdated(self, stamp: Stamp, record: bytes | None) -> bool:
        return stamp.seen < self._records.horizon if record is None else stamp.epoch < epoch_of(record)

    def covers(self, position: int) -> bool:
        return self._by_position[position] is not None

    def refusal_at(self, position: int) -> Shelved | None:
        """Return the reply to a command that must not run."""
        account = self._by_position[position]
        return None if account is None else account.refusal

    def series_end(self, position: int, end: int) -> int:
        """Return how far a series from an admitted command on may go."""
        refused = self._refused
        while refused and refused[-1] <= position:
            refused.pop()
        return min(end, refused[-1]) if refused else end

    def note(self, position: int, outcome: Any, *, is_transaction: bool, is_read: bool = False) -> None:
        """Take the outcome of an admitted command."""
        account = self._by_position[position]
        if account is None:
            return
        if outcome is OK:
            account.replies.append(_OK)
            account.weight += len(_OK)
            return
        reply = outcome.reply if type(outcome) is Observed else outcome
        if type(reply) is Shelved:
            account.refusal = UNRUN
        elif account.kind == WRITES:
            _add(account, reply, is_transaction, is_read)
        else:
            self._note_tries(account.stamps, reply)

    def _note_tries(self, stamps: list[Stamp], reply: Any) -> None:
        for stamp in stamps:
            own = reply
            if stamp.kind >= 0:
                own = reply[stamp.kind] if type(reply) is list and stamp.kind < len(reply) else None
            if not is_nil(own) and not isinstance(own, ReplyError):
                account = _Account(0, 0, [stamp])
                _add(account, own, False, False)
                self._accounts.append(account)

    def close(self) -> None:
        """Write the records. A resume comes last, so that it covers what this entry has admitted."""
        keyspace, records = self._keyspace, self._records
        keyspace.allow_writes(allowed=True)
        for account in self._accounts:
            if account.replies:
                stamp = account.stamps[0]
                record = encode_record(stamp.epoch, stamp.position, account.weight, account.replies)
                records.put(stamp.connection, record, self._time_ms)
        for stamp in self._resumes:
            self._resume(stamp)
        keyspace.allow_writes(allowed=False)
        keyspace.journal.clear()

    def _resume(self, stamp: Stamp) -> None:
        record = self._records.get(stamp.connection)
        if self._is_outdated(stamp, record):
            return
        if record is None or position_of(record) < stamp.position:
            record = encode_record(stamp.epoch, stamp.position, 0, [])
        else:
            record = encode_record(stamp.epoch, position_of(record), weight_of(record), replies_in(record))
        self._records.put(stamp.connection, record, self._time_ms)


def record_failure(keyspace: Keyspace, write: LongWrite, fail: Callable[[], Reply]) -> Reply:
    """Store and return what `fail` returns for a long write that has changed nothing, unless it is fenced."""
    if not write.spans:
        return fail()
    ledger = Ledger(keyspace, write.spans, 1, write.time_ms)
    reply: Reply = ledger.refusal_at(0)
    if reply is None:
        reply = fail()
        keyspace.flusher.begin()
        ledger.note(0, reply, is_transaction=False)
        ledger.close()
    return reply


def _add(account: _Account, reply: Any, is_transaction: bool, is_read: bool) -> None:
    """Add a reply to a record. A read that is too large is left out, because it can run again."""
    has_parts = is_transaction and type(reply) is list
    parts: list[bytes] = []
    weight = 0
    for each in reply if has_parts else [reply]:
        part = _encoded(each, account.protocol)
        if part is not None:
            is_error = part.startswith(b"-") and len(part) <= ERROR_BYTES_MAX
            weight += SMALL_REPLY_BYTES if is_error else len(part)
            parts.append(part)
        if part is None or weight > REPLY_BYTES_MAX:
            account.refusal = UNRUN
            if not is_read:
                account.replies.append(None)
            return
    account.replies.append(parts if has_parts else parts[0])
    account.weight += weight
    if weight > SMALL_REPLY_BYTES and account.weight >= RECORD_BYTES:
        account.refusal = UNRUN


def _encoded(reply: Any, protocol: int) -> bytes | None:
    if type(reply) is int:
        return b":%d\r\n" % reply
    if type(reply) is LocalCount:
        return b""
    try:
        return encode_short(reply, protocol, max(REPLY_BYTES_MAX, ERROR_BYTES_MAX))
    except KeyError, TypeError, ValueError, AssertionError:  # Such a defect must not stop every node.
        return None
