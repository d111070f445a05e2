"""Packed lists of elements: listpacks, and the forms that older versions of Redis wrote.

    listpack = bytes in all (4) | elements (2) | elements, each followed by its length | 0xff

An element is an integer or a string; the first bits say which, and how long it is. Integers are
little-endian.
"""

from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Final

from respraft.rdb.primitives import BadValue, Reader, Spend, as_integer

OVERHEAD_BYTES: Final = 7
"""What a listpack has besides its elements."""

ELEMENTS_UNKNOWN: Final = 0xFFFF
"""Stands for a number of elements that does not fit."""

_BYTES: Final = [bytes((number,)) for number in range(1 << 7)]

_SMALL_INTEGERS: Final = [byte + b"\1" for byte in _BYTES]
_DIGITS: Final = [b"%d" % number for number in range(len(_BYTES))]

_CHARGED_AT_ONCE: Final = 256
"""Elements of a listpack that are read before they are charged."""

_INT_BYTES: Final = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}
_INT_FORMS: Final = [(bytes((kind,)), width, 1 << 8 * width - 1) for kind, width in _INT_BYTES.items()]
_ZIPLIST_INT_BYTES: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}


def encode_listpack(elements: Iterable[bytes | int]) -> bytes:
    """Return a listpack. Strings that spell integers are stored as integers, as in Redis."""
    return join_elements(list(map(encode_element, elements)))


def encode_element(element: bytes | int) -> bytes:
    """Return one element as it lies in a listpack."""
    if isinstance(element, int):
        if 0 <= element < len(_BYTES):
            return _SMALL_INTEGERS[element]
    elif len(element) < 1 << 6 and element >= b":":  # It begins with no digit or sign.
        return b"%c%b%c" % (0x80 | len(element), element, len(element) + 1)
    encoded = _encode_form(element)
    length = len(encoded)
    return encoded + (_BYTES[length] if length < len(_BYTES) else _length_behind(length))


def join_elements(parts: list[bytes]) -> bytes:
    """Return the listpack of encoded elements."""
    count = min(len(parts), ELEMENTS_UNKNOWN)
    body = b"".join(parts)
    return (OVERHEAD_BYTES + len(body)).to_bytes(4, "little") + count.to_bytes(2, "little") + body + b"\xff"


def decode_listpack(data: bytes, spend: Spend) -> list[bytes]:
    """Return the elements of a listpack."""
    reader = Reader(data, spend)
    if int.from_bytes(reader.take(4), "little") != len(data):
        raise BadValue("a listpack has another length than it says")
    count = int.from_bytes(reader.take(2), "little")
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
                at += length + (1 if length < len(_BYTES) else len(_length_behind(length)))
    finally:
        spend(unpaid)
    if at >= end:
        raise BadValue("it ends too early")
    if at + 1 < end or count not in (len(elements), ELEMENTS_UNKNOWN):
        raise BadValue("a listpack has another number of elements than it says")
    return elements


def decode_ziplist(data: bytes, spend: Spend) -> list[bytes]:
    """Return the elements of a ziplist, which Redis wrote before 7.0."""
    reader = Reader(data, spend)
    if int.from_bytes(reader.take(10)[:4], "little") != len(data):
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
        length = int.from_bytes(reader.take(4), "little") if first == 0xFE else first
        free = reader.byte() if len(elements) % 2 else 0
        elements.append(reader.take(length))
        reader.take(free)
    return elements


def encode_intset(members: Iterable[int]) -> bytes:
    """Return a sorted array of integers."""
    ordered = sorted(members)
    widest = max(abs(ordered[0] * 2 + 1), abs(ordered[-1] * 2 + 1))
    width = next(width for width in (2, 4, 8) if widest < 1 << 8 * width)
    numbers = (number.to_bytes(width, "little", signed=True) for number in ordered)
    return b"".join(chain((width.to_bytes(4, "little"), len(ordered).to_bytes(4, "little")), numbers))


def decode_intset(data: bytes, spend: Spend) -> list[bytes]:
    """Return the members of a sorted array of integers."""
    reader = Reader(data, spend)
    width, count = (int.from_bytes(reader.take(4), "little") for _ in range(2))
    if width not in (2, 4, 8) or reader.left != width * count:
        raise BadValue("a set of integers has another length than it says")
    spend(count)
    return [b"%d" % int.from_bytes(reader.take(width), "little", signed=True) for _ in range(count)]


def pairs_of(elements: list[bytes]) -> Iterator[tuple[bytes, bytes]]:
    """Yield elements two by two."""
    if len(elements) % 2:
        raise BadValue("a list of pairs has an odd number of elements")
    return zip(elements[::2], elements[1::2], strict=True)


def _encode_form(element: bytes | int) -> bytes:
    number = as_integer(element) if isinstance(element, bytes) else element
    if number is not None:
        return _encode_integer(number)
    assert isinstance(element, bytes)
    length = len(element)
    if length < 1 << 6:
        return bytes((0x80 | length,)) + element
    if length < 1 << 12:
        return (0xE000 | length).to_bytes(2, "big") + element
    return b"\xf0" + length.to_bytes(4, "little") + element


def _encode_integer(number: int) -> bytes:
    if 0 <= number < len(_BYTES):
        return _BYTES[number]
    if -(1 << 12) <= number < 1 << 12:
        return (0xC000 | number & 0x1FFF).to_bytes(2, "big")
    for form, width, bound in _INT_FORMS:
        if -bound <= number < bound:
            return form + number.to_bytes(width, "little", signed=True)
    raise AssertionError(f"{number} needs more than 64 bits")


def _length_behind(length: int) -> bytes:
    """Return the length that follows an element. It is read backwards, 7 bits a byte."""
    groups = [length & 127]
    if length == (1 << 14) - 1:  # As in Redis, which takes three bytes for it.
        return b"\x00\xff\xff"
    while length := length >> 7:
        groups.append(length & 127)
    return bytes((groups[-1], *(group | 128 for group in reversed(groups[:-1]))))


def _decode_long_element(data: bytes, at: int) -> tuple[bytes, int]:
    """Return an element whose form takes more than one byte, and its length. It may end behind the data."""
    first = data[at]
    if first in _INT_BYTES:
        length = 1 + _INT_BYTES[first]
        return b"%d" % int.from_bytes(data[at + 1 : at + length], "little", signed=True), length
    if first < 0xE0:
        number = int.from_bytes(data[at : at + 2], "big") & 0x1FFF
        return b"%d" % (number - (1 << 13) if number >> 12 else number), 2
    if first < 0xF0:
        length = 2 + (int.from_bytes(data[at : at + 2], "big") & 0xFFF)
        return data[at + 2 : at + length], length
    if first == 0xF0:
        length = 5 + int.from_bytes(data[at + 1 : at + 5], "little")
        return data[at + 5 : at + length], length
    raise BadValue(f"a listpack has an element of the unknown form {first:#x}")


def _decode_ziplist_element(reader: Reader, first: int) -> bytes:
    if first < 0x40:
        return reader.take(first)
    if first < 0x80:
        return reader.take((first & 63) << 8 | reader.byte())
    if first < 0xC0:
        return reader.take(int.from_bytes(reader.take(4), "big"))
    if first in _ZIPLIST_INT_BYTES:
        return b"%d" % int.from_bytes(reader.take(_ZIPLIST_INT_BYTES[first]), "little", signed=True)
    if 0xF1 <= first <= 0xFD:
        return b"%d" % (first - 0xF1)
    raise BadValue(f"a ziplist has an element of the unknown form {first:#x}")
