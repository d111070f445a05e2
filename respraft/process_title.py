"""Changes the command line that `ps` shows for this process."""

import contextlib
import ctypes
from pathlib import Path


def set_title(title: bytes) -> None:
    """Overwrite the arguments. The title is cut to their length. Python has its own copy of them."""
    with contextlib.suppress(OSError, ValueError):
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        begin, end = map(int, fields[45:47])  # arg_start and arg_end of proc(5)
        if 0 < begin < end:
            ctypes.memmove(begin, title[: end - begin - 1].ljust(end - begin, b"\0"), end - begin)
