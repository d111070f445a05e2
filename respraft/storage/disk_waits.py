"""Counts what the event loop reads from the disk. The limits of a command count only its processor time.

rocksdict cannot tell whether a row is in the page cache. But the kernel counts the blocks that each thread
has fetched from a device. That count decides when work is done, and never what its result is.
"""

import resource
from collections.abc import Callable
from threading import get_ident
from typing import Final

LOOKUPS_PER_CHECK: Final = 32
"""A check costs about as much as one lookup in the block cache."""

SLICE_PAGES: Final = 192
"""After so many pages from the disk, the loop turns to its other work. A lookup reads about two."""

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
        self, keep_alive: Callable[[], None] | None = None, pages_total: Callable[[], int] = pages_of_thread
    ) -> None:
        """`keep_alive` is called every few lookups, on the thread that calls `begin`."""
        self.pages_total: Final = pages_total
        self.pages = 0
        """Of the present slice, without its first lookups."""
        self.is_spent = False
        self.interrupts = False
        """Whether a lookup raises SliceEnded when the slice is spent."""
        self._keep_alive: Final = keep_alive
        self._owner = 0
        self._unchecked = 0
        self._pages_before = -1  # Unknown until the first check of a slice. Most slices have none.

    def begin(self) -> None:
        """Begin a slice."""
        self.pages, self._pages_before = 0, -1
        self.is_spent = self.interrupts = False
        self._owner = get_ident()

    def note(self, lookups: int) -> None:
        """Count lookups that are about to be made. Any thread may call this."""
        self._unchecked += lookups
        if self._unchecked < LOOKUPS_PER_CHECK or get_ident() != self._owner:
            return
        self._unchecked = 0
        if self._keep_alive is not None:
            self._keep_alive()
        total = self.pages_total()
        if self._pages_before < 0:
            self._pages_before = total
        self.pages = total - self._pages_before
        self.is_spent = self.pages >= SLICE_PAGES
        if self.is_spent and self.interrupts:
            self.interrupts = False
            raise SliceEnded
