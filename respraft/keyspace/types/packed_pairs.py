"""Packed pairs: a small hash, or a small set of strings, packed into the record of its key.

    number of pairs (1), and then for each pair: length (2) | name | length (2) | value

All functions work on these bytes. Building a dictionary costs far more than finding one name. Pairs keep the
order in which they were added. The members of a set are names without values.
"""

from typing import TYPE_CHECKING, Final

from respraft.byte_strings import BYTE

if TYPE_CHECKING:
    from mypy_extensions import i64

EMPTY: Final = b"\0"
"""No pairs."""

PAIR_BYTES: Final = 4
"""What a pair takes besides its name and value."""

ABSENT: Final = -1
"""What `find` returns for a name that is not there."""

_LENGTH_MAX: Final = 0xFFFF

_WALKED_PAIRS_MAX: Final = 12
"""Looking at each of so many names takes less time than a search in the bytes."""

_SHORT: Final = [length.to_bytes(2, "big") for length in range(256)]
"""Encoded lengths. Encoding one would double the cost of a search."""


def encode_length(part: bytes) -> bytes:
    """Return the length of a name, value or member in two bytes."""
    length = len(part)
    return _SHORT[length] if length < len(_SHORT) else length.to_bytes(2, "big")


def find(packed: bytes, name: bytes) -> int:
    """Return the offset of a name's pair, or ABSENT."""
    if len(name) > _LENGTH_MAX:
        return ABSENT
    at: i64 = 1
    if packed[0] <= _WALKED_PAIRS_MAX:
        length: i64 = len(name)
        last = name[-1] if length else 0  # Most other names of this length differ here, and need no copy.
        while at < len(packed):
            high: i64 = packed[at]
            end = at + 2 + (high << 8 | packed[at + 1])
            if end - at - 2 == length and packed[end - 1] == last and packed[at + 2 : end] == name:
                return at
            high = packed[end]
            at = end + 2 + (high << 8 | packed[end + 1])
        return ABSENT
    sought = encode_length(name) + name
    candidate = packed.find(sought, 1)
    while candidate >= 0:
        # The same bytes may also lie inside another pair. Walk to the candidate to see whether a pair begins
        # there.
        while at < candidate:
            at += 2 + (packed[at] << 8 | packed[at + 1])
            at += 2 + (packed[at] << 8 | packed[at + 1])
        if at == candidate:
            return at
        candidate = packed.find(sought, at)
    return ABSENT


def value_at(packed: bytes, at: int) -> bytes:
    """Return the value of the pair at an offset."""
    at += 2 + (packed[at] << 8 | packed[at + 1])
    return packed[at + 2 : at + 2 + (packed[at] << 8 | packed[at + 1])]


def append(packed: bytes, name: bytes, value: bytes) -> bytes:
    """Add a pair whose name is not there."""
    count = BYTE[packed[0] + 1]
    return b"%b%b%b%b%b%b" % (count, packed[1:], encode_length(name), name, encode_length(value), value)


def replace(packed: bytes, at: int, value: bytes) -> bytes:
    """Give the pair at an offset another value."""
    at += 2 + (packed[at] << 8 | packed[at + 1])
    end = at + 2 + (packed[at] << 8 | packed[at + 1])
    return b"%b%b%b%b" % (packed[:at], encode_length(value), value, packed[end:])


def replace_start(packed: bytes, at: int, start: bytes) -> bytes:
    """Replace the first bytes of the value of the pair at an offset. The value has at least as many."""
    at += 4 + (packed[at] << 8 | packed[at + 1])
    return b"".join((packed[:at], start, packed[at + len(start) :]))


def remove(packed: bytes, at: int) -> bytes:
    """Remove the pair at an offset."""
    end = at + 2 + (packed[at] << 8 | packed[at + 1])
    end += 2 + (packed[end] << 8 | packed[end + 1])
    return b"%b%b%b" % (BYTE[packed[0] - 1], packed[1:at], packed[end:])


def move(packed: bytes, at: int, *, front: bool) -> bytes:
    """Move the pair at an offset to the front, or to the end."""
    end = at + 2 + (packed[at] << 8 | packed[at + 1])
    end += 2 + (packed[end] << 8 | packed[end + 1])
    if front:
        return b"".join((packed[:1], packed[at:end], packed[1:at], packed[end:]))
    return b"".join((packed[:at], packed[end:], packed[at:end]))


def pack(pairs: list[tuple[bytes, bytes]]) -> bytes:
    """Pack pairs. Each name comes once."""
    parts = [BYTE[len(pairs)]]
    for name, value in pairs:
        parts.append(b"%b%b%b%b" % (encode_length(name), name, encode_length(value), value))
    return b"".join(parts)


def names(packed: bytes) -> list[bytes]:
    """Return all names."""
    found: list[bytes] = []
    at = 1
    end = len(packed)
    while at < end:
        start = at + 2
        at = start + (packed[at] << 8 | packed[at + 1])
        found.append(packed[start:at])
        at += 2 + (packed[at] << 8 | packed[at + 1])
    return found


def flat(packed: bytes) -> list[bytes]:
    """Return name and value of the first pair, of the second pair, and so on."""
    found: list[bytes] = []
    at = 1
    end = len(packed)
    while at < end:
        start = at + 2
        at = start + (packed[at] << 8 | packed[at + 1])
        found.append(packed[start:at])
    return found
