"""Scores, and small sorted sets that are packed into the record of their key.

A score is stored in 8 bytes that sort as the numbers do. An *entry* is a score followed by its member, so
entries sort as the members of a sorted set do: by score, then by member.

Packed, a sorted set is the number of its members (1), and then in order for each: score (8) | length (2) |
member. All functions work on these bytes. Building Python objects costs far more than finding one member.
"""

import struct
from collections.abc import Iterable
from typing import Final

from respraft.byte_strings import BYTE
from respraft.keyspace.types.packed_pairs import encode_length

SCORE_BYTES: Final = 8

ENTRY_BYTES: Final = 10
"""What a packed member takes besides its own bytes."""

ABSENT: Final = -1
"""What `find` returns for a member that is not there."""

_HEAD_BYTES: Final = 1
_MEMBER_BYTES_MAX: Final = 0xFFFF

_double: Final = struct.Struct(">d")
_pack_double: Final = _double.pack
_INVERTED: Final = bytes(range(255, -1, -1))


def encode_score(score: float) -> bytes:
    """Return 8 bytes that sort as scores do. -0 becomes 0, and NaN is not allowed."""
    assert score == score, "NaN is no score"
    if score >= 0:
        return _pack_double(-(score + 0.0))  # Only the sign differs.
    return _pack_double(score).translate(_INVERTED)


def decode_score(entry: bytes) -> float:
    """Return the score that 8 bytes, or an entry, begin with."""
    if entry[0] & 0x80:  # Only the sign differs.
        positive: float = -_double.unpack_from(entry)[0]
        return positive
    negative: float = _double.unpack(entry[:SCORE_BYTES].translate(_INVERTED))[0]
    return negative


def pack(entries: list[bytes]) -> bytes:
    """Pack entries, which are in order."""
    parts = [BYTE[len(entries)]]
    for entry in entries:
        member = entry[SCORE_BYTES:]
        parts.append(b"%b%b%b" % (entry[:SCORE_BYTES], encode_length(member), member))
    return b"".join(parts)


def unpack(packed: bytes) -> list[bytes]:
    """Return all entries in order."""
    entries = []
    at = _HEAD_BYTES
    end = len(packed)
    while at < end:
        start = at + ENTRY_BYTES
        following = start + (packed[at + 8] << 8 | packed[at + 9])
        entries.append(packed[at : at + SCORE_BYTES] + packed[start:following])
        at = following
    return entries


def members(packed: bytes) -> list[bytes]:
    """Return all members in order."""
    found = []
    at = _HEAD_BYTES
    end = len(packed)
    while at < end:
        start = at + ENTRY_BYTES
        at = start + (packed[at + 8] << 8 | packed[at + 9])
        found.append(packed[start:at])
    return found


def members_of(entries: Iterable[bytes]) -> list[bytes]:
    """Return the members of entries."""
    return [entry[SCORE_BYTES:] for entry in entries]


def pairs_of(entries: Iterable[bytes]) -> list[tuple[bytes, float]]:
    """Return the members of entries with their scores."""
    return [(entry[SCORE_BYTES:], decode_score(entry)) for entry in entries]


def find(packed: bytes, member: bytes) -> int:
    """Return the offset of a member's score, or ABSENT."""
    if len(member) > _MEMBER_BYTES_MAX or not packed[0]:
        return ABSENT
    sought = encode_length(member) + member
    candidate = packed.find(sought, _HEAD_BYTES + SCORE_BYTES)
    at = _HEAD_BYTES
    while candidate >= 0:
        # The same bytes may also lie inside another member. Walk to the candidate to see whether an entry
        # begins there.
        while at + SCORE_BYTES < candidate:
            at += ENTRY_BYTES + (packed[at + 8] << 8 | packed[at + 9])
        if at + SCORE_BYTES == candidate:
            return at
        candidate = packed.find(sought, candidate + 1)
    return ABSENT


def insert(packed: bytes, score: bytes, member: bytes) -> bytes:
    """Add a member that is not there."""
    at = _HEAD_BYTES
    end = len(packed)
    while at < end:
        other = packed[at : at + SCORE_BYTES]
        start = at + ENTRY_BYTES
        following = start + (packed[at + 8] << 8 | packed[at + 9])
        if other > score or (other == score and packed[start:following] > member):
            break
        at = following
    before, length = packed[_HEAD_BYTES:at], encode_length(member)
    return b"%b%b%b%b%b%b" % (BYTE[packed[0] + 1], before, score, length, member, packed[at:])


def remove(packed: bytes, at: int) -> bytes:
    """Remove the member whose score lies at an offset."""
    following = at + ENTRY_BYTES + (packed[at + 8] << 8 | packed[at + 9])
    return b"%b%b%b" % (BYTE[packed[0] - 1], packed[_HEAD_BYTES:at], packed[following:])


def position(packed: bytes, at: int) -> int:
    """Return how many members lie before the one whose score lies at an offset."""
    members = 0
    passed = _HEAD_BYTES
    while passed < at:
        passed += ENTRY_BYTES + (packed[passed + 8] << 8 | packed[passed + 9])
        members += 1
    return members
