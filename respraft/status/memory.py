"""The memory of this process: how much there is, and settings for Python's garbage collector and the C
allocator in a process that is only a server."""

import asyncio
import ctypes
import gc
import os
import resource
import sys
import time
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
"""A larger process does not do that by the clock. No thread can allocate meanwhile, and a fragmented heap of
2 GB takes 150 ms."""

COLLECTED_OBJECTS_MAX: Final = 1_000_000
"""With at most this many objects, a garbage collection comes before each release. Closed connections have
reference cycles, and a quiet node would otherwise gather them for hours, until `GC_THRESHOLDS` is reached."""

RELEASE_REST: Final = 10_000
"""The pause after a release is at least this multiple of its processor time."""

_LIBC: Final = ctypes.CDLL(None)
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


async def keep_releasing() -> None:
    """Return free memory regularly, until the task is cancelled."""
    took_s = 0.0
    while True:
        await asyncio.sleep(max(RELEASE_S, RELEASE_REST * took_s))
        began_s = time.thread_time()
        if resident_bytes() <= RELEASE_BYTES_MAX:
            if sys.getallocatedblocks() <= COLLECTED_OBJECTS_MAX:
                gc.collect()
            release_free_memory()
        took_s = time.thread_time() - began_s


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
