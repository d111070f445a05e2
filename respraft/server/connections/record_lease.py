"""Keeps the record of a link whose password is no longer valid.

The next node refuses that login, and a stranger must not write to the log. So only a record proves that the
connection may be fenced (`resumption.py`). Its writes wait until it has one and the proxy has acknowledged a
later frame. If the next node finds no record, no write can follow.
"""

from collections.abc import Callable
from math import inf

from respraft.keyspace import connection_records
from respraft.replica.answer import Answer
from respraft.replica.stamp import Stamp
from respraft.server.connections.fences import submit_stamps
from respraft.server.connections.interface import Owner


class RecordLease:
    """For the replica, it is a client of its own."""

    def __init__(self, server: Owner, done: Callable[[bool], None]) -> None:
        """`done` learns whether a renewal has succeeded."""
        self._server = server
        self._done = done
        self._stamp: Stamp | None = None  # Of the renewal under way.
        self._until_ms = -inf

    @property
    def is_due(self) -> bool:
        return self._server.now_ms >= self._until_ms

    def renew(self, stamp: Stamp) -> None:
        """Write the record again, or an empty one."""
        if self._stamp is None:
            self._stamp = stamp
            submit_stamps(self._server, self, [stamp])

    def answer(self, answer: Answer) -> None:
        stamp, self._stamp = self._stamp, None
        assert stamp is not None, "a renewal is under way"
        record = self._server.proxies.record_of(stamp.connection)
        self._until_ms = self._server.now_ms + connection_records.GENERATION_MS / 4
        is_own = record is not None and connection_records.epoch_of(record) == stamp.epoch
        self._done(is_own and answer.refusal is None)

    def abort(self) -> None:
        self._done(False)
