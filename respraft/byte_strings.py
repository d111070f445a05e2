"""Small operations on bytes, in the form that is fastest once compiled.

`bytes((number,))`, `struct` and `sum(map(len, ...))` stay calls of Python objects there. Indexing and loops
become C, and `b"%b%b%b" % (...)` joins its parts with one allocation. An `int` is checked for
overflow at each step. An `i64` is not, so it suits offsets and other numbers that are sure to be small.
`map`, and `zip` with `strict`, call Python for each item too. `enumerate` without a start does not.
"""

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

BYTE: Final = [bytes((number,)) for number in range(256)]
"""Each number below 256 as one byte."""


def uint32_at(row: bytes, at: i64) -> int:
    """Return the big-endian integer of 4 bytes at an offset."""
    first: i64 = row[at]
    return ((first << 8 | row[at + 1]) << 8 | row[at + 2]) << 8 | row[at + 3]


def uint64_at(row: bytes, at: i64) -> int:
    """Return the big-endian integer of 8 bytes at an offset."""
    return uint32_at(row, at) << 32 | uint32_at(row, at + 4)


def up_to_zero(text: bytes) -> bytes:
    """Return what Redis takes for a text in C, where it ends at the first NUL byte."""
    return text.partition(b"\0")[0]


def longest_length(strings: list[bytes]) -> int:
    """Return the bytes of the longest string; 0 if there is none."""
    longest = 0
    for string in strings:
        longest = max(longest, len(string))
    return longest


def total_length(strings: list[bytes]) -> int:
    """Return the bytes of all strings."""
    size: i64 = 0
    for string in strings:
        size += len(string)
    return size
