"""Large blocks of memory return to the kernel. By default, glibc would keep them."""

import subprocess
import sys
from typing import Final

import pytest

from respraft.server.stats.memory import MMAP_BYTES

PIECES: Final = 64

CHILD: Final = f"""
import resource
from respraft.server.stats.memory import limit_allocator

def resident():
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * resource.getpagesize()

assert {{limit}} and limit_allocator() or not {{limit}}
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


def kept(*, limit: bool) -> int:
    """Return the memory of a process after it has freed its large blocks."""
    done = subprocess.run(
        [sys.executable, "-c", CHILD.format(limit=limit)], capture_output=True, text=True, check=True
    )
    return int(done.stdout)


@pytest.mark.skipif(sys.platform != "linux", reason="it is glibc's")
def test_large_blocks_are_returned_to_the_kernel() -> None:
    total = PIECES * 2 * MMAP_BYTES
    assert kept(limit=False) > total // 2, "the allocator gives it back by itself: this module is not needed"
    assert kept(limit=True) < total // 10
