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


def is_integer(text: bytes) -> bool:
    """Tell whether a text is an integer of 64 bits as Redis writes it: no plus, leading zero or space."""
    if len(text) > _DIGITS_MAX + 1:
        return False
    digits = text[1:] if text.startswith(b"-") else text
    if not digits.isdigit() or (digits[0] == _ZERO and len(text) > 1):
        return False
    return len(digits) < _DIGITS_MAX or _LOWEST <= int(text) < -_LOWEST


def encode(member: bytes) -> bytes:
    """Return the bytes of an integer; b"" if the member is none (`is_integer`)."""
    return (int(member) - _LOWEST).to_bytes(INTEGER_BYTES, "big") if is_integer(member) else b""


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
