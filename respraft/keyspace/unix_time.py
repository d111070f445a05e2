"""Convert between Unix time, which clients send and see, and the log's time, which the keyspace stores.

They differ by a replicated offset (`replica/wall_offset.py`). It is 0 until the wall clocks are set.
"""

from typing import Final

META_WALL_OFFSET: Final = b"keyspace/wall-offset"

_LATEST: Final = (1 << 63) - 1


class UnixTime:
    def __init__(self, stored: bytes | None = None) -> None:
        """Take the offset that `encode` has returned."""
        self.offset_ms = int(stored or 0)
        self._is_stored = stored is not None

    def set_offset(self, offset_ms: int) -> None:
        self.offset_ms, self._is_stored = offset_ms, True

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: the offset has never changed."""
        return b"%d" % self.offset_ms if self._is_stored else None

    def to_log(self, unix_ms: int) -> int:
        """Return the log's time at a Unix time."""
        return shifted(unix_ms, -self.offset_ms)

    def from_log(self, time_ms: int) -> int:
        """Return the Unix time at a time of the log."""
        return shifted(time_ms, self.offset_ms)


class Moment:
    """When a command runs."""

    def __init__(self, now_ms: int, unix_time: UnixTime) -> None:
        self.now_ms = now_ms
        """The time for this command, in the log's time."""
        self.unix_time: Final = unix_time
        """Converts each absolute time that a client sends or gets."""


def shifted(time_ms: int, by_ms: int) -> int:
    """Add to a time. It stays positive and within 63 bits. Other numbers stay: they may mean "no time"."""
    return min(max(time_ms + by_ms, 1), _LATEST) if by_ms and 0 < time_ms < _LATEST else time_ms
