"""The size of RocksDB's first level follows the size of the flushes. No I/O.

A flushed file spans nearly all keys, so each compaction of flushed files rewrites the whole first level. With
few writes, that is hundreds of MB for a few. With a lower limit, RocksDB puts a new, small level on top. Rows
that live for a short time, as in a queue, die there.
"""

from collections import deque
from typing import Final

LEVEL_BYTES_MIN: Final = 16 << 20

STEPS: Final = 24
"""The level has room for half of so many recent steps: the files of one compaction."""

SHRINK_MIN: Final = 4
"""It shrinks only by at least this factor, because each change moves data between levels."""

SHRINK_EVERY_STEPS: Final = 10 * STEPS
"""It shrinks at most once in so many steps. Otherwise bursts would cause one change after the other, and each
one holds the GIL (`state_options.py`)."""

BURST_STEPS: Final = 4
"""It grows at once, to have room for so many steps like the last one."""


class FirstLevel:
    """Decides about `max_bytes_for_level_base`."""

    def __init__(self, bytes_max: int) -> None:
        self.size = self._bytes_max = bytes_max
        self._steps: deque[int] = deque(maxlen=STEPS)
        self._steps_to_shrink = STEPS

    def wanted_after(self, step_bytes: int) -> int:
        """Count a step, and return the size that the level should have. The caller calls `resized`."""
        self._steps.append(step_bytes)
        self._steps_to_shrink -= 1
        needed = max(sum(self._steps) // 2, BURST_STEPS * step_bytes, LEVEL_BYTES_MIN)
        wanted = min(1 << (needed - 1).bit_length(), self._bytes_max)
        may_shrink = self._steps_to_shrink <= 0 and wanted * SHRINK_MIN <= self.size
        return wanted if wanted > self.size or may_shrink else self.size

    def resized(self, size: int) -> None:
        """Note that the level has this size now."""
        if size < self.size:
            self._steps_to_shrink = SHRINK_EVERY_STEPS
        self.size = size
