"""Tells whether this processor can run the installed NumPy, without importing it.

From 2.4 on, NumPy's wheels need x86-64-v2, which QEMU's default model lacks. There the import raises no
exception: it ends the process with SIGILL.
"""

import ctypes
import os
import re
from pathlib import Path
from typing import Final

from respraft.version import of_package

_V2: Final = {b"ssse3": 9, b"sse4_1": 19, b"sse4_2": 20, b"popcnt": 23}
"""Names in /proc/cpuinfo, and bits in ECX of CPUID's leaf 1."""

_ACTIVE_ECX: Final = 6
"""glibc has the four registers of a leaf twice: what the processor has, and what may be used."""


def numpy_obstacle() -> str:
    """Return why NumPy must not be imported, or ""."""
    if os.uname().machine != "x86_64" or _has_v2():
        return ""
    version = of_package("numpy")
    is_older = re.match(r"1\.|2\.[0-3]\.", version)
    return "" if is_older else "needs a processor with x86-64-v2"


def _has_v2() -> bool:
    try:  # It is also right under an emulator, where /proc describes the host.
        leaf = ctypes.CDLL(None)["__x86_get_cpuid_feature_leaf"]
    except AttributeError:  # musl, or glibc before 2.33.
        try:
            return _V2.keys() <= set(Path("/proc/cpuinfo").read_bytes().split())
        except OSError:
            return False
    leaf.restype = ctypes.POINTER(ctypes.c_uint32)
    return all(leaf(0)[_ACTIVE_ECX] >> bit & 1 for bit in _V2.values())
