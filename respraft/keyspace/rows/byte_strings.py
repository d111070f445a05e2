"""Small operations on bytes, in the form that is fastest once compiled.

`bytes((number,))`, `struct` and `sum(map(len, ...))` stay calls of Python objects there. Indexing and loops
become C, and `b"%b%b%b" % (...)` joins its parts with one allocation.
"""

from typing import Final

BYTE: Final = [bytes((number,)) for number in range(256)]
"""Each number below 256 as one byte."""


def uint32_at(row: bytes, at: int) -> int:
    """Return the big-endian integer of 4 bytes at an offset."""
    return row[at] << 24 | row[at + 1] << 16 | row[at + 2] << 8 | row[at + 3]


def uint64_at(row: bytes, at: int) -> int:
    """Return the big-endian integer of 8 bytes at an offset."""
    return uint32_at(row, at) << 32 | uint32_at(row, at + 4)


def total_length(strings: list[bytes]) -> int:
    """Return the bytes of all strings."""
    size = 0
    for string in strings:
        size += len(string)
    return size
