"""The memory of this process: how much there is, and settings for Python's garbage collector and the C
allocator in a process that is only a server."""

import asyncio
import ctypes
import gc
import mmap
import os
import resource
import sys
import time
from collections.abc import Callable, Iterator
from typing import Final

from respraft.config.memory import resident_bytes

GC_THRESHOLDS: Final = (50_000, 20, 50)
"""Batches create many objects that live for a short time and have no reference cycles. Python's default
starts a collection for every 700 of them, which finds nothing."""

MMAP_BYTES: Final = 1 << 20
"""Larger allocations, such as RocksDB's memtables, come directly from the kernel and return to it when they
are freed. By default, glibc raises this limit up to 32 MiB whenever a larger block is freed, and then keeps
such blocks. On a node with a million keys, it keeps 60 MB."""

TRIM_BYTES: Final = 8 << 20
"""Free memory at the end of the heap returns to the kernel when it is larger than this. When `MMAP_BYTES` is
set, the default is 128 KiB, and large batches would get and return the same pages again and again."""

ARENAS: Final = 2
"""Each arena keeps up to `TRIM_BYTES` that its threads have freed, and glibc allows eight for each core. Each
backup runs on a new thread, so a node would grow until all arenas have had one. Few threads allocate at a
time, because most need the GIL."""

RELEASE_S: Final = 10.0
"""How often a node returns free memory to the kernel. By itself, glibc returns only the end of the heap. So a
process would stay as large as at its busiest moment, and would grow with each busier one."""

RELEASE_BYTES_MAX: Final = 512 << 20
"""A larger process does that only after a peak, and in steps. No thread can allocate during `malloc_trim`,
which on a large heap outlasts an election timeout (docs/performance.md#returning-memory). To ask how much is
free would take nearly as long."""

PEAK_SHARE: Final = 4
PEAK_BYTES_MIN: Final = 64 << 20
"""A peak has passed when what no cache and no client uses has grown by this part of the process, and by so
many bytes. A small process then releases in steps too, because its next full release may be minutes away."""

STEP_S: Final = 0.001
"""How long clients wait for a step."""

COLLECTED_OBJECTS_MAX: Final = 1_000_000
"""With at most this many objects, a garbage collection comes before each release. Closed connections have
reference cycles, and a quiet node would otherwise gather them for hours, until `GC_THRESHOLDS` is reached."""

RELEASE_REST: Final = 10_000
"""The pause after a release is at least this multiple of its processor time."""

_LIBC: Final = ctypes.CDLL(None)
_LIBC.malloc.restype = _LIBC.sbrk.restype = ctypes.c_size_t
_M_TRIM_THRESHOLD: Final = -1  # malloc.h
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8


def limit_allocator() -> bool:
    """Set the limits above. Call this before anything else allocates much memory.

    Returns:
        False if the C library has no such settings, for example musl.
    """
    mallopt = getattr(_LIBC, "mallopt", None)
    if mallopt is None:
        return False
    done: int = mallopt(_M_MMAP_THRESHOLD, MMAP_BYTES) & mallopt(_M_TRIM_THRESHOLD, TRIM_BYTES)
    return limit_arenas() and done == 1


def limit_arenas() -> bool:
    """Set only `ARENAS`, unless the operator has chosen a number. Call this before threads start."""
    if os.environ.get("MALLOC_ARENA_MAX") or "arena_max=" in os.environ.get("GLIBC_TUNABLES", ""):
        return True
    mallopt = getattr(_LIBC, "mallopt", None)
    return mallopt is not None and bool(mallopt(_M_ARENA_MAX, ARENAS))


def release_free_memory() -> None:
    """Return free memory of the C allocator to the kernel."""
    trim = getattr(_LIBC, "malloc_trim", None)
    if trim is not None:
        trim(0)


def _discard_free_pages() -> Iterator[None]:
    """Allocate the free blocks of the main heap, the largest first, discard their pages, and free them."""
    word, page, blocks = ctypes.c_size_t, mmap.PAGESIZE, []
    size, end = MMAP_BYTES // 2, _LIBC.sbrk(word(0))
    left = peak_bytes()  # A preloaded allocator may have any number of blocks below `end`.
    while size > page and left > 0 and (block := _LIBC.malloc(size)):
        blocks.append(block)
        left -= size
        if block + size > end:  # The heap has grown, so no free block is so large.
            size = size * 7 // 8
        elif length := (size - -block % page) // page * page:
            _LIBC.madvise(word(block + -block % page), word(length), mmap.MADV_DONTNEED)
        yield
    for block in blocks:
        _LIBC.free(word(block))
        yield


async def release_in_steps() -> None:
    """Return most of what `release_free_memory` would, while the event loop goes on."""
    until_s = 0.0
    for _ in _discard_free_pages() if hasattr(_LIBC, "malloc_trim") else ():
        if time.monotonic() >= until_s:
            await asyncio.sleep(0)
            until_s = time.monotonic() + STEP_S


def _release_at_once() -> float:
    """Collect garbage and return free memory. Return the time before which this must not be repeated."""
    began_s = time.thread_time()
    if sys.getallocatedblocks() <= COLLECTED_OBJECTS_MAX:
        gc.collect()
    release_free_memory()
    return time.monotonic() + RELEASE_REST * (time.thread_time() - began_s)


class _Peaks:
    """Watches the *spare* memory, which no cache and no client uses, for the end of a peak.

    Some of it, such as open transactions, may still be in use at a release. So that is repeated after pauses
    that double, until the process is nearly as small as before.
    """

    def __init__(self, used_bytes: Callable[[], int]) -> None:
        self._used_bytes = used_bytes
        self._least_since_release = self._least_ever = resident_bytes() - used_bytes()
        self._looks = 0  # Since the last peak.

    def needs_release(self, resident: int) -> bool:
        """Take a look at a process of this size."""
        spare, peak = resident - self._used_bytes(), max(resident // PEAK_SHARE, PEAK_BYTES_MIN)
        self._least_since_release = min(self._least_since_release, spare)
        self._least_ever = min(self._least_ever, self._least_since_release)
        self._looks = 1 if spare - self._least_since_release > peak else self._looks + 1
        return spare - self._least_ever > peak and self._looks.bit_count() == 1

    def note_release(self) -> None:
        self._least_since_release = resident_bytes() - self._used_bytes()


async def keep_releasing(used_bytes: Callable[[], int]) -> None:
    """Return free memory until the task is cancelled. `used_bytes` tells what caches and clients use.

    Each process releases in steps after a peak. A small one also releases at once, whenever it has rested.
    """
    peaks, rested_s = _Peaks(used_bytes), 0.0
    while True:
        await asyncio.sleep(RELEASE_S)
        if peaks.needs_release(resident := resident_bytes()):
            await release_in_steps()
            peaks.note_release()
            if resident > RELEASE_BYTES_MAX:  # If it has become small, the remainder follows now.
                rested_s = 0.0
        if resident_bytes() <= RELEASE_BYTES_MAX and time.monotonic() >= rested_s:
            rested_s = _release_at_once()
            peaks.note_release()


def peak_bytes() -> int:
    """Return the most memory that this process has had."""
    return max(resident_bytes(), resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024)


def collect_rarely() -> None:
    """Call this before the server's modules are imported, which it speeds up too."""
    gc.set_threshold(*GC_THRESHOLDS)


def quiet_garbage_collector() -> None:
    """Exclude the existing objects from garbage collection, and collect rarely. Call this after the start."""
    gc.collect()
    gc.freeze()
    collect_rarely()
