"""The frames in which nodes exchange messages.

    length u32 | crc32 u32 | kind u8 | group u32 | body          (little-endian)

`length` counts the bytes of kind, group and body. `crc32` (as in zlib) covers the same bytes. `group` is the
Raft group, which is always 0. If `length` is over the limit, the connection is closed before the body is
read.

    kind
    1 HANDSHAKE   a message of `handshake.py`
    2 MESSAGE     one message as a MessagePack array: the tag of its class, then its fields in order
    3 FRAGMENT    number u32 | last u8 | a part of such an array (`fragments.py`)
    4 SNAPSHOT    a message of `snapshot_transfer.py`, on a connection for one snapshot
    5 BETWEEN_GROUPS  a request or a reply of `group_link.py`

New fields may be added at the end of a message class: a receiver ignores fields that it does not know.

This module does no I/O. Invalid bytes from the network raise `PeerProtocolError` and nothing else. A message
that cannot be encoded is a bug in this node and fails an assertion. The receiver of a message checks whether
its values make sense.
"""

import struct
import types
import typing
from typing import Any, Final, TypeAlias, cast

import msgspec

from respraft.checksum import crc32

HANDSHAKE: Final = 1
MESSAGE: Final = 2
FRAGMENT: Final = 3
SNAPSHOT: Final = 4
BETWEEN_GROUPS: Final = 5

GROUP: Final = 0
"""A node is in one Raft group. Those of a sharded cluster have processes of their own."""

HEADER_BYTES: Final = 13

_LENGTH_MIN: Final = 5  # Kind, group, and an empty body.
_COPIED_BYTES_MAX: Final = 4096  # A copy of so many bytes is cheaper than a view.
_LENGTH_AND_CRC: Final = struct.Struct("<II")
_KIND_AND_GROUP: Final = struct.Struct("<BI")
_HEADER: Final = struct.Struct("<IIBI")
_UNCOUNTED_BYTES: Final = _LENGTH_AND_CRC.size
_CRC_OF_KIND: Final = [crc32(_KIND_AND_GROUP.pack(kind, GROUP)) for kind in range(256)]
_pack_header: Final = _HEADER.pack
_unpack_header: Final = _HEADER.unpack_from

Buffer: TypeAlias = bytes | bytearray | memoryview
Frame: TypeAlias = tuple[int, int, Buffer]
"""Kind, group, body. A long body is a view of the bytes given to `FrameReader.feed`: copy what you keep."""


class PeerProtocolError(Exception):
    """The peer has broken the protocol. Close the connection; the node continues."""


class Codec[T]:
    """Encodes messages to frame bodies and decodes them, for one union of message classes.

    The union is a parameter, because higher layers add message classes:
    `codec: Codec[Message | ForwardRequest] = Codec(Message | ForwardRequest)`.
    """

    def __init__(self, message_types: Any) -> None:
        """Take a union of struct classes that are array-like and have different tags."""
        is_union = isinstance(message_types, types.UnionType)
        self._types = frozenset(typing.get_args(message_types) if is_union else (message_types,))
        self._encode = msgspec.msgpack.Encoder().encode
        self._decode = msgspec.msgpack.Decoder(message_types).decode

    def encode(self, message: T) -> bytes:
        """Return the body of the frame for `message`."""
        assert type(message) in self._types, f"{type(message).__name__} is not in the union of this codec"
        return self._encode(message)

    def decode(self, body: Buffer) -> T:
        """Decode the body of a frame.

        Raises:
            PeerProtocolError: `body` is not one of the known messages, or a field has the wrong type.
        """
        try:
            return cast(T, self._decode(body))
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise PeerProtocolError(f"invalid message: {error}") from error


def encode_frame(kind: int, body: bytes) -> bytes:
    """Return the whole frame. The caller makes sure that it is not longer than the receiver accepts."""
    return _pack_header(len(body) + _LENGTH_MIN, crc32(body, _CRC_OF_KIND[kind]), kind, GROUP) + body


def encode_frame_head(kind: int, prefix: bytes, rest: Buffer) -> bytes:
    """Return a frame with the body `prefix + rest`, up to `rest`. The caller sends `rest` without a copy."""
    head = _KIND_AND_GROUP.pack(kind, GROUP) + prefix
    return _LENGTH_AND_CRC.pack(len(head) + len(rest), crc32(rest, crc32(head))) + head


class FrameReader:
    """Splits a stream of bytes into frames. Of long ones, it copies only those that arrive in pieces."""

    def __init__(self, frame_bytes_max: int) -> None:
        """Begin at the start of a frame.

        Args:
            frame_bytes_max: Longest frame that is accepted, with its header. No memory is reserved for bytes
                that have not arrived.
        """
        self._length_max = frame_bytes_max - _UNCOUNTED_BYTES
        self._split = bytearray()  # The first part of an incomplete frame.

    def feed(self, data: bytes) -> list[Frame]:
        """Take the next bytes and return the frames that are complete now.

        Raises:
            PeerProtocolError: A frame is too long, too short, for another group, or its CRC is wrong. The
                frames before it are lost as well, and the reader cannot be used any more.
        """
        frames: list[Frame] = []
        position = self._complete_split(memoryview(data), frames) if self._split else 0
        end = len(data)
        while end - position >= HEADER_BYTES:
            header: tuple[int, int, int, int] = _unpack_header(data, position)
            length, crc, kind, group = header
            start, stop = position + HEADER_BYTES, position + _UNCOUNTED_BYTES + self._checked(length)
            if stop > end:
                break
            body = data[start:stop] if length <= _COPIED_BYTES_MAX else memoryview(data)[start:stop]
            frames.append(_frame(crc, kind, group, body))
            position = stop
        if position < end:
            self._split += memoryview(data)[position:]
        return frames

    def _checked(self, length: int) -> int:
        if not _LENGTH_MIN <= length <= self._length_max:
            allowed = f"{_LENGTH_MIN} to {self._length_max}"
            raise PeerProtocolError(f"invalid frame length {length}; allowed is {allowed}")
        return length

    def _complete_split(self, view: memoryview, frames: list[Frame]) -> int:
        """Move the bytes of `view` that belong to the incomplete frame; return their number."""
        split = self._split
        used = 0
        if len(split) < HEADER_BYTES:
            used = HEADER_BYTES - len(split)
            split += view[:used]
            if len(split) < HEADER_BYTES:
                return len(view)
        length, crc, kind, group = _unpack_header(split)
        missing = _UNCOUNTED_BYTES + self._checked(length) - len(split)
        split += view[used : used + missing]
        if len(view) - used < missing:
            return len(view)
        frames.append(_frame(crc, kind, group, memoryview(split)[HEADER_BYTES:]))
        # The frame is a view of the old array, and an array with views cannot grow. So begin a new one.
        self._split = bytearray()
        return used + missing


def _frame(crc: int, kind: int, group: int, body: Buffer) -> Frame:
    of_head = _CRC_OF_KIND[kind] if group == GROUP else crc32(_KIND_AND_GROUP.pack(kind, group))
    if crc32(body, of_head) != crc:
        raise PeerProtocolError("wrong CRC in a frame")
    if group != GROUP:
        raise PeerProtocolError(f"frame for unknown group {group}")
    return kind, group, body
