"""Intset: a small set of integers, packed into the record of its key.

Each integer takes 8 bytes, which sort as the numbers do. The integers are in ascending order, as in Redis's
intset.
"""

import struct
from typing import Final

INTEGER_BYTES: Final = 8

ABSENT: Final = -1
"""What `find` returns for an integer that is not there."""

_LOWEST: Final = -(1 << 63)
_DIGITS_MAX: Final = 19
_ZERO: Final = ord("0")


def encode(member: bytes) -> bytes:
    """Return the bytes of an integer; b"" if the member is not one of 64 bits as Redis writes it."""
    digits = member[1:] if member[:1] == b"-" else member
    if not digits.isdigit() or len(digits) > _DIGITS_MAX or (digits[0] == _ZERO and len(member) > 1):
        return b""
    integer = int(member) - _LOWEST
    return integer.to_bytes(INTEGER_BYTES, "big") if 0 <= integer < 1 << 64 else b""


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
