"""Packed lists of elements: listpacks, and the forms that older versions of Redis wrote.

    listpack = bytes in all (4) | elements (2) | elements, each followed by its length | 0xff

An element is an integer or a string; the first bits say which, and how long it is. Integers are
little-endian.

Servers disagree about the *back-length* behind an element if it is 2^14-1, 2^21-1 or 2^28-1. Redis 7 writes
it *wide*, with a zero byte in front. Redis 8.8 and Valkey 9.1 write it *narrow*. Each crashes on the
other's form, and such a *disputed* element has no second encoding. `wide_max` is the highest back-length that
is written wide.
"""

from collections.abc import Iterable
from typing import Final

from respraft.byte_strings import BYTE
from respraft.rdb.primitives import BadValue, Reader, Spend, as_integer, from_bytes, signed_of

OVERHEAD_BYTES: Final = 7
"""What a listpack has besides its elements."""

ELEMENTS_UNKNOWN: Final = 0xFFFF
"""Stands for a number of elements that does not fit."""

NARROW: Final = 0
WIDE: Final = (1 << 28) - 1
BEFORE_LEVEL_7: Final = (1 << 14) - 1
"""Values of `wide_max`. RESTORE takes the last one at every feature level."""

_LONG_HEAD_BYTES: Final = 5

_SMALL: Final = 1 << 7
"""A lower integer takes one byte, and so does a lower length behind an element."""

_SMALL_INTEGERS: Final = [BYTE[number] + b"\1" for number in range(_SMALL)]
_DIGITS: Final = [b"%d" % number for number in range(_SMALL)]

_CHARGED_AT_ONCE: Final = 256
"""Elements of a listpack that are read before they are charged."""

_INT_BYTES: Final = [2, 3, 4, 8]
"""Of the forms 0xf1 to 0xf4."""

_ZIPLIST_INT_BYTES: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}


def has_disputed(elements: list[bytes]) -> bool:
    """Tell whether some servers cannot read a listpack of these elements."""
    return any(_is_disputed(_LONG_HEAD_BYTES + len(element)) for element in elements)


def encode_listpack(elements: Iterable[bytes | int], wide_max: int = BEFORE_LEVEL_7) -> bytes:
    """Return a listpack. Strings that spell integers are stored as integers, as in Redis."""
    return join_elements([encode_element(element, wide_max) for element in elements])


def encode_element(element: bytes | int, wide_max: int = BEFORE_LEVEL_7) -> bytes:
    """Return one element as it lies in a listpack."""
    if isinstance(element, int):
        return _encode_integer(element)
    number = as_integer(element)
    if number is not None:
        return _encode_integer(number)
    length = len(element)
    if length < 1 << 6:
        head = BYTE[0x80 | length]
    elif length < 1 << 12:
        head = (0xE000 | length).to_bytes(2, "big")
    else:
        head = b"\xf0" + length.to_bytes(4, "little")
    return b"%b%b%b" % (head, element, _length_behind(len(head) + length, wide_max))


def join_elements(parts: list[bytes]) -> bytes:
    """Return the listpack of encoded elements."""
    count = min(len(parts), ELEMENTS_UNKNOWN)
    body = b"".join(parts)
    size = (OVERHEAD_BYTES + len(body)).to_bytes(4, "little")
    return b"%b%b%b%b" % (size, count.to_bytes(2, "little"), body, BYTE[0xFF])


def decode_listpack(data: bytes, spend: Spend, *, takes_both: bool = True) -> list[bytes]:
    """Return the elements of a listpack. Without `takes_both`, back-lengths are as `BEFORE_LEVEL_7`."""
    if len(data) >= 4 and data[0] | data[1] << 8 | data[2] << 16 | data[3] << 24 != len(data):
        raise BadValue("a listpack has another length than it says")
    if len(data) < 6:
        raise BadValue("it ends too early")
    count = data[4] | data[5] << 8
    elements: list[bytes] = []
    at, end, unpaid = 6, len(data), 0
    try:
        while at < end and (first := data[at]) != 0xFF:
            if unpaid == _CHARGED_AT_ONCE:
                unpaid = 0
                spend(_CHARGED_AT_ONCE)
            unpaid += 1
            if first < 0x80:
                elements.append(_DIGITS[first])
                at += 2
            elif first < 0xC0:
                elements.append(data[at + 1 : at + 1 + (first & 63)])
                at += 2 + (first & 63)
            else:
                element, length = _decode_long_element(data, at)
                elements.append(element)
                at += length
                wide_max = BEFORE_LEVEL_7
                if takes_both and _is_disputed(length):
                    wide_max = WIDE if at < end and data[at] == 0 else NARROW
                at += len(_length_behind(length, wide_max))
    finally:
        spend(unpaid)
    if at >= end:
        raise BadValue("it ends too early")
    if at + 1 < end or count not in (len(elements), ELEMENTS_UNKNOWN):
        raise BadValue("a listpack has another number of elements than it says")
    return elements


def read_listpack(reader: Reader) -> list[bytes]:
    """Return the elements of the listpack in the next string."""
    return decode_listpack(reader.string(), reader.spend, takes_both=reader.takes_both_lengths)


def decode_ziplist(data: bytes, spend: Spend) -> list[bytes]:
    """Return the elements of a ziplist, which Redis wrote before 7.0."""
    reader = Reader(data, spend)
    if from_bytes(reader.take(10)[:4], "little") != len(data):
        raise BadValue("a ziplist has another length than it says")
    elements: list[bytes] = []
    while (before := reader.byte()) != 0xFF:
        spend(1)
        if before == 0xFE:
            reader.take(4)  # The length of the element in front.
        elements.append(_decode_ziplist_element(reader, reader.byte()))
    return elements


def decode_zipmap(data: bytes, spend: Spend) -> list[bytes]:
    """Return the fields and values of a zipmap, which Redis wrote before 2.6."""
    reader = Reader(data, spend)
    reader.byte()  # The number of pairs, if it is small.
    elements: list[bytes] = []
    while (first := reader.byte()) != 0xFF:
        spend(1)
        length = from_bytes(reader.take(4), "little") if first == 0xFE else first
        free = reader.byte() if len(elements) % 2 else 0
        elements.append(reader.take(length))
        reader.take(free)
    return elements


def encode_intset(members: Iterable[int]) -> bytes:
    """Return a sorted array of integers."""
    ordered = sorted(members)
    widest = max(abs(ordered[0] * 2 + 1), abs(ordered[-1] * 2 + 1))
    width = 2 if widest < 1 << 16 else 4 if widest < 1 << 32 else 8
    numbers = b"".join([number.to_bytes(width, "little", signed=True) for number in ordered])
    return width.to_bytes(4, "little") + len(ordered).to_bytes(4, "little") + numbers


def decode_intset(data: bytes, spend: Spend) -> list[bytes]:
    """Return the members of a sorted array of integers."""
    reader = Reader(data, spend)
    width, count = from_bytes(reader.take(4), "little"), from_bytes(reader.take(4), "little")
    if width not in (2, 4, 8) or reader.left != width * count:
        raise BadValue("a set of integers has another length than it says")
    spend(count)
    return [b"%d" % signed_of(reader.take(width)) for _ in range(count)]


def _encode_integer(number: int) -> bytes:
    if 0 <= number < _SMALL:
        return _SMALL_INTEGERS[number]
    magnitude = number if number >= 0 else -1 - number
    if magnitude < 1 << 12:
        return (0xC000 | number & 0x1FFF).to_bytes(2, "big") + b"\2"
    for place, width in enumerate(_INT_BYTES):
        if magnitude.bit_length() < 8 * width:
            return b"%b%b%b" % (
                BYTE[0xF1 + place],
                number.to_bytes(width, "little", signed=True),
                BYTE[1 + width],
            )
    raise AssertionError(f"{number} needs more than 64 bits")


def _is_disputed(length: int) -> bool:
    return length >= BEFORE_LEVEL_7 and length in (BEFORE_LEVEL_7, (1 << 21) - 1, WIDE)


def _length_behind(length: int, wide_max: int) -> bytes:
    """Return the length that follows an element. It is read backwards, 7 bits a byte."""
    if length < _SMALL:
        return BYTE[length]
    if length <= wide_max and _is_disputed(length):
        return b"\0" + b"\xff" * (length.bit_length() // 7)
    lower = b""
    while length >= _SMALL:
        lower, length = BYTE[length & 127 | 128] + lower, length >> 7
    return BYTE[length] + lower


def _decode_long_element(data: bytes, at: int) -> tuple[bytes, int]:
    """Return an element whose form takes more than one byte, and its length. It may end behind the data."""
    first = data[at]
    if 0xF1 <= first <= 0xF4:
        length = 1 + _INT_BYTES[first - 0xF1]
        return b"%d" % signed_of(data[at + 1 : at + length]), length
    if first < 0xE0:
        number = from_bytes(data[at : at + 2], "big") & 0x1FFF
        return b"%d" % (number - (1 << 13) if number >> 12 else number), 2
    if first < 0xF0:
        length = 2 + (from_bytes(data[at : at + 2], "big") & 0xFFF)
        return data[at + 2 : at + length], length
    if first == 0xF0:
        length = 5 + from_bytes(data[at + 1 : at + 5], "little")
        return data[at + 5 : at + length], length
    raise BadValue(f"a listpack has an element of the unknown form {first:#x}")


def _decode_ziplist_element(reader: Reader, first: int) -> bytes:
    if first < 0x40:
        return reader.take(first)
    if first < 0x80:
        return reader.take((first & 63) << 8 | reader.byte())
    if first < 0xC0:
        return reader.take(from_bytes(reader.take(4), "big"))
    if first in _ZIPLIST_INT_BYTES:
        return b"%d" % signed_of(reader.take(_ZIPLIST_INT_BYTES[first]))
    if 0xF1 <= first <= 0xFD:
        return b"%d" % (first - 0xF1)
    raise BadValue(f"a ziplist has an element of the unknown form {first:#x}")
