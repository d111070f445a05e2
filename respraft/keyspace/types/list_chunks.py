"""Chunks: elements of a list, packed in sequence as length (4) | bytes.

A chunk does not say how many elements it has; its owner knows that. These functions work on the bytes,
because Python objects for all elements cost far more than one push or pop.
"""

from typing import TYPE_CHECKING, Final

from respraft.byte_strings import uint32_at
from respraft.keyspace.types import intset

if TYPE_CHECKING:
    from mypy_extensions import i64

LENGTH_BYTES: Final = 4
"""What an element takes besides its own bytes."""

_SHORT_MAX: Final = 0xFFFF
"""Lengths up to this are in the last two bytes of four."""

_NINE: Final = ord("9")


def pack(elements: list[bytes]) -> bytes:
    """Return a chunk with these elements."""
    if len(elements) == 1:
        return _length(len(elements[0])) + elements[0]
    parts: list[bytes] = []
    for element in elements:
        parts.append(_length(len(element)))
        parts.append(element)
    return b"".join(parts)


def unpack(chunk: bytes, start: int = 0) -> list[bytes]:
    """Return the elements from the offset `start` on."""
    elements = []
    end = len(chunk)
    has_short = end <= _SHORT_MAX
    while start < end:
        start += LENGTH_BYTES
        if has_short:  # The fast path for most chunks.
            following = start + (chunk[start - 2] << 8 | chunk[start - 1])
        else:
            following = start + uint32_at(chunk, start - LENGTH_BYTES)
        elements.append(chunk[start:following])
        start = following
    return elements


def element_at(chunk: bytes, index: int, start: int = 0) -> bytes:
    """Return one of the elements that begin at the offset `start`."""
    at = offset(chunk, index, start) + LENGTH_BYTES
    return chunk[at : at + uint32_at(chunk, at - LENGTH_BYTES)]


def between(chunk: bytes, count: int, first: int, stop: int) -> list[bytes]:
    """Return `unpack(chunk)[first:stop]` of a chunk with `count` elements."""
    at = offset(chunk, first)
    return unpack(chunk, at) if stop >= count else unpack(chunk[at : offset(chunk, stop - first, at)])


def offset(chunk: bytes, index: i64, start: int = 0) -> int:
    """Return where an element begins, its length included; past the last element: where the chunk ends.

    `index` counts from the element at the offset `start`.
    """
    at: i64 = start
    if len(chunk) <= _SHORT_MAX:
        for _passed in range(index):  # Compiled code would make an object for each `_`.
            high: i64 = chunk[at + 2]
            at += LENGTH_BYTES + (high << 8 | chunk[at + 3])
        return at
    for _ in range(index):
        at += LENGTH_BYTES + uint32_at(chunk, at)
    return at


def count_of(chunk: bytes) -> int:
    """Return the number of elements."""
    at: i64 = 0
    count = 0
    while at < len(chunk):
        at += LENGTH_BYTES + uint32_at(chunk, at)
        count += 1
    return count


def find(chunk: bytes, element: bytes) -> list[int]:
    """Return the indexes of all elements that equal `element`."""
    sought = _length(len(element)) + element
    candidate: i64 = chunk.find(sought)
    found = []
    at: i64 = 0
    index = 0
    while candidate >= 0:
        # The same bytes may also lie inside another element. Walk to the candidate to see whether one begins
        # there.
        while at < candidate:
            at += LENGTH_BYTES + uint32_at(chunk, at)
            index += 1
        if at == candidate:
            found.append(index)
        candidate = chunk.find(sought, candidate + 1)
    return found


def without(chunk: bytes, indexes: list[int]) -> bytes:
    """Return a chunk without the elements at some indexes."""
    kept = b""
    passed = 0
    for index in sorted(indexes):
        start = offset(chunk, index - passed)
        kept += chunk[:start]
        chunk, passed = chunk[start + LENGTH_BYTES + uint32_at(chunk, start) :], index + 1
    return kept + chunk


def listpack_bytes(elements: list[bytes]) -> int:
    """Return the bytes that elements take in a listpack of Redis, without its head and end."""
    total = 0
    for element in elements:
        length = len(element)
        number = intset.integer_of(element) if length and element[0] <= _NINE else None
        if number is not None:
            total += _integer_bytes(number)
        elif length < 64:
            total += length + 2
        else:
            length += 2 if length < 4096 else 5
            total += length + (1 if length < 128 else 2 if length < 16383 else 3)
    return total


def _integer_bytes(number: int) -> int:
    if 0 <= number < 128:
        return 2
    bits = (~number if number < 0 else number).bit_length()
    return 3 if bits < 13 else 4 if bits < 16 else 5 if bits < 24 else 6 if bits < 32 else 10


def _length(length: int) -> bytes:
    return length.to_bytes(LENGTH_BYTES, "big")
