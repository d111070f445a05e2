"""What TIME returns in a script or a transaction.

A log entry has one time, in milliseconds, for all its commands. Rate limiters and id generators use TIME as a
unique name. So each write that asks gets a later microsecond than the one before it. The last one is a part
of the replicated state. Only writes that ask use one up, and each takes longer than a microsecond, so the
result stays close to the log's time.

Arguments and results are in the log's time. Unix time is that plus the offset of `unix_time.py`.
"""

from typing import Final

from respraft.keyspace.rows.ordered_map import Journal
from respraft.keyspace.unix_time import UnixTime

META_COMMAND_CLOCK: Final = b"keyspace/command-clock"

_SPREAD_US: Final = 499
"""A millisecond begins at one of so many microseconds, because scripts also use them as a random number."""


class _Asked:
    """The clock before a write has asked."""

    __slots__ = ("_clock", "_revision", "_written_us")

    def __init__(self, clock: CommandClock) -> None:
        self._clock = clock
        self._written_us, self._revision = clock.written_us, clock.revision

    def undo(self) -> None:
        self._clock.written_us, self._clock.revision = self._written_us, self._revision


class CommandClock:
    def __init__(self, stored: bytes | None, unix_time: UnixTime, journal: Journal) -> None:
        """Continue from what `encode` has returned."""
        self.written_us = int(stored or 0)
        """What the last write has got."""
        self.revision = 0
        """Of that write, while it may ask again."""
        self._read_us = 0  # What the last read of this node has got.
        self._unix_time = unix_time
        self._journal = journal

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: no write has asked."""
        return b"%d" % self.written_us if self.written_us else None

    @property
    def latest_us(self) -> int:
        """The latest time that a write, or a read of this node, has got."""
        return max(self.written_us, self._read_us)

    def for_write(self, now_ms: int, revision: int) -> int:
        """Return the time of the write with this revision. It is the same on every node."""
        if revision != self.revision:
            self._journal.append(_Asked(self))
            self.written_us, self.revision = max(self._first_us(now_ms), self.written_us + 1), revision
        return self.written_us

    def for_read(self, now_ms: int) -> int:
        """Return a time that this node has not given out yet."""
        self._read_us = max(self._first_us(now_ms), self.latest_us + 1)
        return self._read_us

    def _first_us(self, now_ms: int) -> int:
        return now_ms * 1000 + self._unix_time.from_log(now_ms) % _SPREAD_US
