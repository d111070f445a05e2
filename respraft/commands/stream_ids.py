"""Ids of stream entries as clients write them: `1700000000000-0`, `5`, `-`, `+`, `(5-1`.

In the keyspace an id is 16 bytes (`keyspace/types/stream_nodes.py`).
"""

import re
import struct
from typing import Final

from respraft.byte_strings import uint64_at
from respraft.keyspace.types.streams import HIGHEST_ID, LOWEST_ID, next_id
from respraft.resp.errors import ReplyError

UINT64_MAX: Final = (1 << 64) - 1

MILLISECONDS_BYTES: Final = 8
"""The first part of an id."""

_TEXT_LENGTH_MAX: Final = 127
_INT64_DIGITS: Final = 18
"""This many digits always fit into 64 bits."""

_encode_id: Final = struct.Struct(">QQ").pack

_INTEGER: Final = re.compile(rb"[ \t-\r]*([+-]?)([0-9]+)")
"""What C's strtoull takes. Redis reads numbers with it that are not spelled as it would print them."""

_NEGATIVE: Final = re.compile(rb"-[1-9][0-9]*")


def make_id(milliseconds: int, sequence: int) -> bytes:
    """Return the id with these two parts."""
    return _encode_id(milliseconds, sequence)


def format_id(entry_id: bytes) -> bytes:
    """Return an id as clients see it."""
    return b"%d-%d" % (uint64_at(entry_id, 0), uint64_at(entry_id, MILLISECONDS_BYTES))


def previous_id(entry_id: bytes) -> bytes:
    """Return the previous id. `entry_id` must not be the lowest one."""
    return (int.from_bytes(entry_id, "big") - 1).to_bytes(16, "big")


def parse_id(text: bytes, missing_sequence: int = 0) -> bytes:
    """Return the id that a client has sent.

    Args:
        text: Milliseconds and sequence.
        missing_sequence: The sequence number for an id that has only milliseconds.

    Raises:
        ReplyError: The text is not an id.
    """
    milliseconds, separator, sequence = text.partition(b"-")
    if len(text) > _TEXT_LENGTH_MAX:
        raise invalid_id()
    return make_id(_parse_part(milliseconds), _parse_part(sequence) if separator else missing_sequence)


def parse_any_id(text: bytes, missing_sequence: int = 0) -> bytes:
    """Return an id, which may also be - (the lowest) or + (the highest)."""
    if text == b"-":
        return LOWEST_ID
    return HIGHEST_ID if text == b"+" else parse_id(text, missing_sequence)


def parse_start(text: bytes) -> bytes:
    """Return the first id of a range. `(` in front of an id excludes it."""
    if len(text) < 2 or text[:1] != b"(":
        return parse_any_id(text)
    start = next_id(parse_id(text[1:]))
    if start is None:
        raise ReplyError("ERR", "invalid start ID for the interval")
    return start


def parse_end(text: bytes) -> bytes:
    """Return the last id of a range. `(` in front of an id excludes it."""
    if len(text) < 2 or text[:1] != b"(":
        return parse_any_id(text, UINT64_MAX)
    end = parse_id(text[1:], UINT64_MAX)
    if end == LOWEST_ID:
        raise ReplyError("ERR", "invalid end ID for the interval")
    return previous_id(end)


def invalid_id() -> ReplyError:
    """Return the error for an invalid id."""
    return ReplyError("ERR", "Invalid stream ID specified as stream command argument")


def _parse_part(text: bytes) -> int:
    """Return an unsigned 64-bit number as Redis reads it."""
    if len(text) <= _INT64_DIGITS and text.isdigit():
        return int(text)
    match = _INTEGER.fullmatch(text)
    if match is None or _NEGATIVE.fullmatch(text) or int(match[2]) > UINT64_MAX:
        raise invalid_id()
    return -int(match[2]) & UINT64_MAX if match[1] == b"-" else int(match[2])
