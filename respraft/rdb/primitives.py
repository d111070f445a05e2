"""Lengths and strings in Redis's format.

length   00 and 6 bits | 01 and 14 bits | 0x80 and 4 bytes | 0x81 and 8 bytes
string   a length and the bytes | 0xc0, 0xc1, 0xc2 and an integer of 1, 2, 4 bytes | 0xc3 and LZF data
"""

from collections.abc import Callable
from typing import Final, TypeAlias

import lzf

from respraft.byte_strings import BYTE

COMPRESSED_BYTES_MIN: Final = 21
"""Redis compresses strings from this length on, if that makes them shorter."""

INTEGER_DIGITS_MAX: Final = 11
"""A string with more characters is never stored as an integer."""

VALUE_BYTES_MAX: Final = 512 << 20
"""No string may be longer when it is decompressed: Redis's limit for strings."""

DECOMPRESSED_BYTES: Final = 8 << 10
"""Decompressing this many bytes takes about as long as reading one element."""

_EXPANSION_MAX: Final = 88
"""LZF makes at most 264 bytes of 3."""

Spend: TypeAlias = Callable[[int], None]
"""Called with a number of elements before they are read. It may raise, so that a small payload that is
decompressed to a huge value costs little."""

_SHORT_BYTES: Final = 1 << 6
"""A lower length takes one byte."""

_NINE: Final = 0x39
"""No integer begins with a higher byte."""

# Compiled code would look these up by name at each call.
from_bytes: Final = int.from_bytes
_compress: Final = lzf.compress
_decompress: Final = lzf.decompress


class BadValue(Exception):
    """The bytes are not a value in Redis's format."""


class BadFile(BadValue):
    """A file cannot be read beyond an offset."""

    def __init__(self, offset: int, reason: str) -> None:
        super().__init__(f"at offset {offset}: {reason}")


class EmptyValue(BadValue):
    """A collection has no element. RESTORE refuses it, but Redis skips it in a file."""


class ForeignValue(BadValue):
    """The value has a type that respraft lacks. The text names the type."""


class Reader:
    """Reads a value from its beginning. Every method raises BadValue where the bytes end too early."""

    __slots__ = ("_at", "_data", "_spend_bytes", "spend", "takes_both_lengths", "takes_wrapped")

    def __init__(self, data: bytes, spend: Spend, spend_bytes: Spend | None = None) -> None:
        """Begin to read. `spend_bytes` gets the length of each string before it is decompressed."""
        self._spend_bytes = spend_bytes
        self._data = data
        self._at = 0
        self.spend = spend
        self.takes_both_lengths = True
        """Whether the back-lengths of a listpack may be wide or narrow."""
        self.takes_wrapped = True
        """Whether the counters of a stream may have passed 2^63-1."""

    @property
    def left(self) -> int:
        """Return how many bytes are left."""
        return len(self._data) - self._at

    def take(self, count: int) -> bytes:
        """Return the next bytes."""
        start = self._at
        self._at += count
        if count < 0 or self._at > len(self._data):
            raise BadValue("it ends too early")
        return self._data[start : self._at]

    def byte(self) -> int:
        """Return the next byte."""
        at = self._at
        if at >= len(self._data):
            return self.take(1)[0]
        self._at = at + 1
        return self._data[at]

    def length(self) -> int:
        """Return a length."""
        first = self.byte()
        return first if first < _SHORT_BYTES else self._length(first)

    def _length(self, first: int) -> int:
        if first >> 6 == 0:
            return first
        if first >> 6 == 1:
            return (first & 63) << 8 | self.byte()
        if first in (0x80, 0x81):
            return from_bytes(self.take(4 if first == 0x80 else 8), "big")
        raise BadValue(f"{first:#x} is no length")

    def count(self, bytes_each: int = 1) -> int:
        """Return the number of elements that follow, which need at least this many bytes each."""
        count = self.length()
        if count * bytes_each > self.left:
            raise BadValue("it ends too early")
        self.spend(count)
        return count

    def strings(self, count: int, *, fixed_bytes: int = 0) -> list[bytes]:
        """Return many strings. With `fixed_bytes`, so many bytes follow each one, and are returned too."""
        found: list[bytes] = []
        data, at = self._data, self._at
        safe = len(data) - _SHORT_BYTES - fixed_bytes
        for _ in range(count):
            if at < safe and (length := data[at]) < _SHORT_BYTES:
                at += 1 + length
                found.append(data[at - length : at])
            else:
                self._at = at
                found.append(self.string())
                at = self._at
            if fixed_bytes:
                at += fixed_bytes
                if at > len(data):
                    raise BadValue("it ends too early")
                found.append(data[at - fixed_bytes : at])
        self._at = at
        return found

    def string(self) -> bytes:
        """Return a string."""
        first = self.byte()
        if first < _SHORT_BYTES:
            return self.take(first)
        if 0xC0 <= first <= 0xC2:
            return b"%d" % signed_of(self.take(1 << first - 0xC0))
        if first != 0xC3:
            return self.take(self._length(first))
        compressed, length = self.length(), self.length()
        if length > VALUE_BYTES_MAX:
            raise BadValue("a string is too long")
        self.spend(length // DECOMPRESSED_BYTES)
        if self._spend_bytes is not None:
            self._spend_bytes(length)
        if length > _EXPANSION_MAX * compressed:
            raise BadValue("a compressed string is damaged")
        try:
            value: bytes | None = _decompress(self.take(compressed), length)
        except ValueError:
            value = None
        if value is None or len(value) != length:
            raise BadValue("a compressed string is damaged")
        return value

    def skip_string(self) -> int:
        """Take a string without decoding it. Return its length."""
        first = self.byte()
        if 0xC0 <= first <= 0xC2:
            return len(self.take(1 << first - 0xC0))
        if first == 0xC3:
            compressed, length = self.length(), self.length()
            self.take(compressed)
            return length
        return len(self.take(self._length(first)))


def spend_nothing(_elements: int) -> None:
    """The `Spend` of work without a budget."""


def signed_of(data: bytes) -> int:
    """Return a little-endian integer with a sign."""
    number = from_bytes(data, "little")
    return number - (1 << 8 * len(data)) if len(data) and data[-1] >= 0x80 else number


def encode_length(length: int) -> bytes:
    """Return a length in the fewest bytes."""
    if length < _SHORT_BYTES:
        return BYTE[length]
    if length < 1 << 14:
        return BYTE[0x40 | length >> 8] + BYTE[length & 0xFF]
    return b"\x80" + length.to_bytes(4, "big") if length < 1 << 32 else b"\x81" + length.to_bytes(8, "big")


def encode_string(value: bytes) -> bytes:
    """Return a string as Redis writes it: as an integer or compressed, where that is shorter."""
    length = len(value)
    if length <= INTEGER_DIGITS_MAX:
        number = as_integer(value)
        if number is not None and -(1 << 31) <= number < 1 << 31:
            width = 1 if -(1 << 7) <= number < 1 << 7 else 2 if -(1 << 15) <= number < 1 << 15 else 4
            return BYTE[0xC0 + width // 2] + number.to_bytes(width, "little", signed=True)
    elif length >= COMPRESSED_BYTES_MIN:
        compressed: bytes | None = _compress(value, length - 4)
        if compressed is not None and 0 < len(compressed) < length - 4:
            return b"%b%b%b%b" % (
                BYTE[0xC3],
                encode_length(len(compressed)),
                encode_length(length),
                compressed,
            )
    return encode_length(length) + value


def as_integer(value: bytes) -> int | None:
    """Return the integer of 64 bits that a string spells in the usual way, or None."""
    if not 0 < len(value) <= 20 or value[0] > _NINE:
        return None
    if len(value) < 19 and (value[0] != ord("0") or len(value) == 1) and value.isdigit():
        return int(value)
    digits = value[1:] if value[:1] == b"-" else value
    if not digits.isdigit() or len(digits) > 19 or (digits[:1] == b"0" and value != b"0"):
        return None
    number = int(value)
    return number if -(1 << 63) <= number < 1 << 63 else None
