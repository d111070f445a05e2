"""How fast the work of a flush proceeds, so that clients feel little of it.

The store's thread writes the changed rows, and later the event loop returns them to the row cache. Each of
the two keeps ahead of the clients, who fill the next write buffer meanwhile.
"""

from typing import Final

from respraft.keyspace.rows import ROW_OVERHEAD_BYTES, Tally

FULL_AT_START: Final = 0.2
FULL_AT_END: Final = 0.8
"""A write may rest while the next buffer is less full than this, in proportion to the written rows."""

QUIET_RESTS: Final = 32
"""A write rests no more when no client has written during so many rests: about 0.2 s."""

BUSY_CALLS: Final = 16
"""Written rows return at full speed after so many calls of `rows_to_return` without a change."""


class FlushPace:
    def __init__(self, tally: Tally, buffer_bytes: int) -> None:
        """`buffer_bytes` is the size of a full write buffer."""
        self._tally = tally
        self._buffer_bytes = buffer_bytes
        self._seen_bytes = 0  # The size of the buffer at the last call of `rows_to_return`.
        self._quiet_calls = 0
        self._is_late = False
        self._rested_bytes = 0  # Its size at the last call of `has_time`.
        self._quiet_rests = 0

    def begin(self, *, is_late: bool) -> None:
        """Note a hand-over. `is_late`: some rows of the write before have not returned yet."""
        self._seen_bytes = 0
        self._is_late = is_late

    def rows_to_return(self, full_speed: int) -> int:
        """Return how many written rows go to the row cache now: more than changed since the last call."""
        grown = max(0, self._tally.changed_bytes - self._seen_bytes)
        self._seen_bytes = self._tally.changed_bytes
        self._quiet_calls = 0 if grown else self._quiet_calls + 1
        more = full_speed if self._is_late or self._quiet_calls > BUSY_CALLS else 1
        return more + grown // ROW_OVERHEAD_BYTES

    def has_time(self, written: float) -> bool:
        """Tell the store's thread whether it may rest, after it has written this share of its rows."""
        size = self._tally.changed_bytes
        self._quiet_rests = self._quiet_rests + 1 if size == self._rested_bytes else 0
        self._rested_bytes = size
        share = FULL_AT_START + (FULL_AT_END - FULL_AT_START) * written
        return self._quiet_rests < QUIET_RESTS and 0 < size < share * self._buffer_bytes
