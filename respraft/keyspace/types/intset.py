"""Intset: a small set of integers, packed into the record of its key.

Each integer takes 8 bytes, which sort as the numbers do. The integers are in ascending order, as in Redis's
intset.
"""

import struct
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mypy_extensions import i64

INTEGER_BYTES: Final = 8

ABSENT: Final = -1
"""What `find` returns for an integer that is not there."""

_LOWEST: Final = -(1 << 63)
_DIGITS_MAX: Final = 19
_ZERO: Final = 0x30
_NINE: Final = 0x39
_MINUS: Final = 0x2D


def integer_of(text: bytes) -> int | None:
    """Return the integer of 64 bits that a text spells as Redis does: no plus, leading zero or space."""
    start = 1 if len(text) and text[0] == _MINUS else 0
    if not 0 < len(text) - start <= _DIGITS_MAX or (text[start] == _ZERO and len(text) > 1):
        return None
    if len(text) - start == _DIGITS_MAX:
        return int(text) if text[start:].isdigit() and is_int64(int(text)) else None
    number: i64 = 0
    for at in range(start, len(text)):  # Once compiled, this is five times as fast as `int`.
        digit: i64 = text[at]
        if not _ZERO <= digit <= _NINE:
            return None
        number = 10 * number + digit - _ZERO
    return -number if start else number


def is_int64(number: int) -> bool:
    """Tell whether a number fits into 64 bits with a sign. Comparing with the limits is slower."""
    return number.bit_length() < 64 or number == _LOWEST


def encode(member: bytes) -> bytes:
    """Return the bytes of an integer; b"" if the member is none (`integer_of`)."""
    number = integer_of(member)
    return b"" if number is None else (number - _LOWEST).to_bytes(INTEGER_BYTES, "big")


def decode(integers: bytes) -> list[bytes]:
    """Return all integers as members."""
    encoded = struct.unpack(f">{len(integers) // INTEGER_BYTES}Q", integers)
    return [b"%d" % (integer + _LOWEST) for integer in encoded]


def find(integers: bytes, integer: bytes) -> int:
    """Return the offset of an integer, or ABSENT."""
    at = _first_from(integers, integer)
    return at if integers[at : at + INTEGER_BYTES] == integer else ABSENT


def insert(integers: bytes, integer: bytes) -> bytes:
    """Add an integer that is not there."""
    at = _first_from(integers, integer)
    return integers[:at] + integer + integers[at:]


def remove(integers: bytes, at: int) -> bytes:
    """Remove the integer at an offset."""
    return integers[:at] + integers[at + INTEGER_BYTES :]


def _first_from(integers: bytes, integer: bytes) -> int:
    """Return the offset of the first integer that is not smaller than the given one."""
    low = 0
    high = len(integers) // INTEGER_BYTES
    while low < high:
        middle = (low + high) >> 1
        at = middle * INTEGER_BYTES
        if integers[at : at + INTEGER_BYTES] < integer:
            low = middle + 1
        else:
            high = middle
    return low * INTEGER_BYTES
