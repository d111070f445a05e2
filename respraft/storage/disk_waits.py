"""Counts what the event loop reads from the disk. The limits of a command count only its processor time.

rocksdict cannot tell whether a row is in the page cache. But the kernel counts the blocks that each thread
has fetched from a device. That count decides when work is done, and never what its result is.
"""

import resource
from collections.abc import Callable
from threading import get_ident
from time import perf_counter
from typing import Final

LOOKUPS_PER_CHECK: Final = 32
"""A check costs about as much as one lookup in the block cache."""

SLICE_PAGES: Final = 192
"""After so many pages from the disk, the loop turns to its other work. A lookup reads about two."""

WARM_PER_COLD: Final = 2
"""An interrupted read repeats its work. So it goes on until it has spent half as long on rows from the disk
as on cached ones. All its tries then take at most three times as long as a single pass. A slow disk has
taken that long when the slice is spent."""

SECTORS_PER_PAGE: Final = 8

_THIS_THREAD: Final[int] = getattr(resource, "RUSAGE_THREAD", resource.RUSAGE_SELF)


class SliceEnded(Exception):
    """A read has waited for the disk long enough for one turn. Command functions let it pass."""


def pages_of_thread() -> int:
    """Return how many pages of 4 KiB this thread has not found in the page cache."""
    return resource.getrusage(_THIS_THREAD).ru_inblock // SECTORS_PER_PAGE


class DiskWaits:
    """A *slice* is a run of entries, or a turn of reads."""

    def __init__(
        self,
        keep_alive: Callable[[], None] | None = None,
        pages_total: Callable[[], int] = pages_of_thread,
        clock_s: Callable[[], float] = perf_counter,
    ) -> None:
        """`keep_alive` is called every few lookups, on the thread that calls `begin`."""
        self.pages_total: Final = pages_total
        self.pages = 0
        """Of the present slice, without its first lookups."""
        self.is_spent = False
        self.interrupts = False
        """Whether a lookup raises SliceEnded when the slice is spent. See `WARM_PER_COLD`."""
        self._keep_alive: Final = keep_alive
        self._clock_s: Final = clock_s
        self._checked_s = 0.0
        self._credit_s = 0.0  # How much longer the slice may read from the disk, by `WARM_PER_COLD`.
        self._owner = 0
        self._unchecked = 0
        self._pages_before = -1  # Unknown until the first check of a slice. Most slices have none.

    def begin(self) -> None:
        """Begin a slice."""
        self.pages, self._pages_before = 0, -1
        self.is_spent = self.interrupts = False
        self._owner = get_ident()

    def keep_alive(self) -> None:
        """Call `keep_alive` during long work that needs no lookups."""
        if self._keep_alive is not None and get_ident() == self._owner:
            self._keep_alive()

    def note(self, lookups: int) -> None:
        """Count lookups that are about to be made. Any thread may call this."""
        self._unchecked += lookups
        if self._unchecked < LOOKUPS_PER_CHECK or get_ident() != self._owner:
            return
        self._unchecked = 0
        if self._keep_alive is not None:
            self._keep_alive()
        total, now_s = self.pages_total(), self._clock_s()
        if self._pages_before < 0:
            self._pages_before, self._checked_s, self._credit_s = total, now_s, 0.0
        pages, took_s = total - self._pages_before, now_s - self._checked_s
        self._credit_s += took_s / WARM_PER_COLD if pages == self.pages else -took_s
        self.pages, self._checked_s = pages, now_s
        self.is_spent = pages >= SLICE_PAGES
        if self.is_spent and self.interrupts and self._credit_s <= 0:
            self.interrupts = False
            raise SliceEnded
