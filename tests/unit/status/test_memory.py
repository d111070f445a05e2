"""Freed memory is used again, or returns to the kernel. By default, glibc would keep it."""

import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from respraft.status.memory import COLLECTED_OBJECTS_MAX, MMAP_BYTES

INHERITED: Final = {
    name: value for name, value in os.environ.items() if not name.startswith(("MALLOC_", "GLIBC_"))
}

PIECES: Final = 64

THREADS: Final = 7
"""glibc allows eight arenas for each core."""

CHILD: Final = """
import resource, threading
from respraft.status.memory import limit_allocator

def resident():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * resource.getpagesize()

assert not {limit} or limit_allocator()
"""

LARGE_BLOCKS: Final = f"""
size = {2 * MMAP_BYTES}
for place in range({PIECES}):
    bytes(size)  # This makes glibc raise its limit for large blocks.
before = resident()
large, small = [], []
for place in range({PIECES}):
    large.append(b"x" * size)
    small.append(b"y" * 100_000)  # Small blocks that stay allocated, between the large ones.
del large
print(resident() - before)
"""

ONE_THREAD_AFTER_ANOTHER: Final = f"""
def work():
    blocks = [b"x" * {MMAP_BYTES // 2} for _ in range(8)]
    del blocks
    done.release()
    threading.Event().wait()

done, before = threading.Semaphore(0), resident()
for _ in range({THREADS}):
    threading.Thread(target=work, daemon=True).start()
    done.acquire()
print(resident() - before)
"""


def kept(work: str, *, limit: bool, **environment: str) -> int:
    """Return the memory of a process after it has freed its blocks."""
    done = subprocess.run(
        [sys.executable, "-c", CHILD.format(limit=limit) + work],
        env={**INHERITED, **environment},
        capture_output=True,
        text=True,
        check=True,
    )
    return int(done.stdout)


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
def test_large_blocks_are_returned_to_the_kernel() -> None:
    total = PIECES * 2 * MMAP_BYTES
    assert kept(LARGE_BLOCKS, limit=False) > total // 2, (
        "the allocator gives it back by itself: this module is not needed"
    )
    assert kept(LARGE_BLOCKS, limit=True) < total // 10


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
def test_threads_share_their_freed_memory_unless_the_operator_wants_more_arenas() -> None:
    total = THREADS * 4 * MMAP_BYTES
    assert kept(ONE_THREAD_AFTER_ANOTHER, limit=True) < total // 2
    assert kept(ONE_THREAD_AFTER_ANOTHER, limit=True, MALLOC_ARENA_MAX="8") > total * 3 // 4
    assert kept(ONE_THREAD_AFTER_ANOTHER, limit=True, MALLOC_ARENA_MAX="") < total // 2
    tunables = "glibc.malloc.arena_max=8"
    assert kept(ONE_THREAD_AFTER_ANOTHER, limit=True, GLIBC_TUNABLES=tunables) > total * 3 // 4


GARBAGE: Final = """
import asyncio, gc, weakref
from respraft.status import memory

class Connection:
    pass

async def main():
    memory.RELEASE_S = memory.RELEASE_REST = 0
    memory.quiet_garbage_collector()
    kept, closed = [object() for _ in range({objects})], Connection()
    closed.cycle, alive = closed, weakref.ref(closed)
    del closed
    releasing = asyncio.create_task(memory.keep_releasing(lambda: 0))
    for _ in range(3):
        await asyncio.sleep(0)
    print(int(alive() is not None))

asyncio.run(main())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
def test_a_few_cycles_are_collected_unless_so_many_objects_live_that_clients_would_wait() -> None:
    assert kept(GARBAGE.format(objects=0), limit=True) == 0
    assert kept(GARBAGE.format(objects=COLLECTED_OBJECTS_MAX), limit=True) == 1


ONE_RELEASE: Final = """
import gc
from respraft.status.memory import release_free_memory

gc.collect()
release_free_memory()
print(gc.collect())
"""


def test_a_release_leaves_no_garbage() -> None:
    assert kept(ONE_RELEASE, limit=False) == 0


MIB: Final = 1 << 20

AFTER_A_PEAK: Final = """
import asyncio
from respraft.status import memory

async def release(in_steps=memory.release_in_steps):
    await in_steps()
    releases.append(resident())

async def turns(count):
    for _ in range(count):
        last = resident()
        await asyncio.sleep(0)
        assert last - resident() < 1 << 20, "a step is short"

async def main():
    memory.RELEASE_S = memory.STEP_S = memory.RELEASE_BYTES_MAX = 0
    memory.release_in_steps = release
    rows = dict.fromkeys(range(50_000))
    before = resident()
    rows = {{number: b"%4000d" % number for number in rows}}
    releasing = asyncio.create_task(memory.keep_releasing(lambda: 4000 * len(rows)))
    await turns(100)
    assert not releases, "nothing is free"
    rows = {{number: row for number, row in rows.items() if {stays}}}
    while not releases:
        await turns(1)
    await turns(100)
    assert len(releases) == 1, "one for each peak"
    assert all(row == b"%4000d" % number for number, row in rows.items())
    print(releases[0] - before - 4000 * len(rows))

releases = []
asyncio.run(asyncio.wait_for(main(), 60))
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
@pytest.mark.parametrize("stays", ["number % 5000 == 4999", "number % 100 >= 50"])
def test_a_large_process_returns_the_memory_of_a_peak_once_and_in_small_steps(stays: str) -> None:
    assert kept(AFTER_A_PEAK.format(stays=stays), limit=True) < 25 * MIB


AFTER_A_LONG_PEAK: Final = """
import asyncio
from respraft.status import memory

async def release(in_steps=memory.release_in_steps):
    await in_steps()
    releases.append(resident())

async def turns(count):
    for _ in range(count):
        await asyncio.sleep(0)

async def main():
    memory.RELEASE_S, memory.RELEASE_BYTES_MAX, memory.RELEASE_REST = 0, {large_bytes}, 10**9
    memory.STEP_S, memory.release_in_steps = 60, release
    before = resident()
    releasing = asyncio.create_task(memory.keep_releasing(lambda: 0))
    await turns(1)
    queued = [b"%4000d" % number for number in range(50_000)]
    await turns(1000)
    assert 0 < len(releases) < 15, "memory that stays in use is tried ever more rarely"
    del queued[:-1]
    await turns(2000)
    print(resident() - before)

releases = []
asyncio.run(main())
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
@pytest.mark.parametrize("large_bytes", [0, 512 * MIB])
def test_a_process_of_any_size_returns_memory_that_was_still_in_use_at_its_first_try(large_bytes) -> None:
    assert kept(AFTER_A_LONG_PEAK.format(large_bytes=large_bytes), limit=True) < 25 * MIB


IN_ANOTHER_HEAP: Final = """
import itertools
from respraft.status import memory

def work():
    print(sum(1 for _ in itertools.islice(memory._discard_free_pages(), {steps_max})))

threading.Thread(target=work).start()
"""


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
@pytest.mark.requires_tool("setarch")
def test_a_release_ends_if_blocks_come_from_below_the_main_heap() -> None:
    """So do those of a preloaded jemalloc under `ulimit -s unlimited`. Here they are those of a thread."""
    steps_max = 20_000
    loader = re.findall(r"/\S+/ld-linux\S+", Path("/proc/self/maps").read_text())[0]  # Its heap lies high.
    program = CHILD.format(limit=True) + IN_ANOTHER_HEAP.format(steps_max=steps_max)
    words = ["setarch", "--addr-compat-layout", loader, sys.executable, "-c", program]
    assert int(subprocess.check_output(words, env=INHERITED)) < steps_max
