"""The send queue of a link: large messages are split into fragments, so small ones can overtake.

A value of 10 MB must not delay heartbeats. So a message is either *small* or *bulk*:

* Small messages (body up to `SMALL_BYTES_MAX`) leave first, all that are waiting.
* Bulk messages leave one after the other, at most `fragment_bytes` at a time. Small messages that arrive
  meanwhile are sent between two fragments.

**Order.** Small messages overtake bulk messages, except bulk messages of the same class: while an
`AppendRequest` waits as bulk, later `AppendRequest`s wait behind it, even small ones. So messages of one
class arrive in the order in which they were sent. There is no order between classes. Raft accepts any order,
but an append that arrives too early is refused and must be sent again.

**Fragments.** The fragments of one message are sent in order. Whole messages can be between them, but no
fragments of another message. All fragments carry the number of their message, which counts from 1 on each
link. The last fragment has the flag `last`.

This module does no I/O. The link takes data from the queue when its socket accepts more.
"""

import struct
from collections import deque
from typing import Final

from respraft.peer.codec import FRAGMENT, MESSAGE, Buffer, PeerProtocolError, encode_frame, encode_frame_head

SMALL_BYTES_MAX: Final = 16 << 10
"""Longest body of a small message. Only batches and appends with entries are longer. If `fragment_bytes` is
lower, it is the limit instead.
"""

_FRAGMENT_PREFIX: Final = struct.Struct("<IB")
_NUMBER_MODULUS: Final = 1 << 32


class SendQueue:
    """Encoded messages that wait for one link. Its size is limited."""

    def __init__(self, *, fragment_bytes: int, bytes_max: int) -> None:
        """Create an empty queue.

        Args:
            fragment_bytes: Most bytes of bulk messages that `take` returns at a time.
            bytes_max: Limit of `bytes`. One message that is larger is still accepted, if it is the only bulk
                message.
        """
        self.bytes = 0
        """Size of the waiting messages, without frame headers."""
        self._fragment_bytes = fragment_bytes
        self._small_bytes_max = min(SMALL_BYTES_MAX, fragment_bytes)
        self._bytes_max = bytes_max
        self._small: list[bytes] = []
        self._small_bytes = 0
        self._bulk: deque[tuple[type, bytes]] = deque()
        self._bulk_classes: dict[type, int] = {}  # Number of messages of each class in `_bulk`.
        self._bulk_sent = 0  # Bytes of the first bulk message that `take` has returned.
        self._bulk_number = 0  # Number of the last message that was split into fragments.

    def put(self, message_class: type, body: bytes) -> bool:
        """Add an encoded message. Return False if the queue is full; then nothing has changed."""
        size = len(body)
        # One bulk message is always accepted: a message over the limit could not be sent otherwise.
        if self.bytes + size > self._bytes_max and (self._bulk or size <= self._small_bytes_max):
            return False
        self.bytes += size
        if size > self._small_bytes_max or message_class in self._bulk_classes:
            self._bulk.append((message_class, body))
            self._bulk_classes[message_class] = self._bulk_classes.get(message_class, 0) + 1
        else:
            self._small.append(encode_frame(MESSAGE, body))
            self._small_bytes += size
        return True

    def take(self) -> list[Buffer]:
        """Remove and return the data for one write: small messages, then up to `fragment_bytes` of bulk."""
        parts: list[Buffer] = []
        if self._small:
            parts.append(self._small[0] if len(self._small) == 1 else b"".join(self._small))
            self._small.clear()
            self.bytes -= self._small_bytes
            self._small_bytes = 0
        room = self._fragment_bytes
        while self._bulk and (room == self._fragment_bytes or self._first_bulk_fits(room)):
            room -= self._take_bulk(parts)
        return parts

    def _first_bulk_fits(self, room: int) -> bool:
        return len(self._bulk[0][1]) <= room

    def _take_bulk(self, parts: list[Buffer]) -> int:
        """Append the first bulk message, or its next fragment, to `parts`. Return the size."""
        message_class, body = self._bulk[0]
        if len(body) <= self._fragment_bytes:
            piece: Buffer = body
            parts.append(encode_frame_head(MESSAGE, b"", piece))
        else:
            if self._bulk_sent == 0:
                self._bulk_number = (self._bulk_number + 1) % _NUMBER_MODULUS
            piece = memoryview(body)[self._bulk_sent : self._bulk_sent + self._fragment_bytes]
            last = self._bulk_sent + len(piece) == len(body)
            parts.append(encode_frame_head(FRAGMENT, _FRAGMENT_PREFIX.pack(self._bulk_number, last), piece))
        parts.append(piece)
        self.bytes -= len(piece)
        self._bulk_sent += len(piece)
        if self._bulk_sent == len(body):
            self._drop_first_bulk(message_class)
        return len(piece)

    def _drop_first_bulk(self, message_class: type) -> None:
        self._bulk.popleft()
        self._bulk_sent = 0
        left = self._bulk_classes[message_class] - 1
        if left:
            self._bulk_classes[message_class] = left
        else:
            del self._bulk_classes[message_class]


class Reassembly:
    """Joins the fragments that arrive on one link, one message at a time."""

    def __init__(self, message_bytes_max: int) -> None:
        """Accept messages of up to `message_bytes_max`. Memory grows only as fragments arrive."""
        self._message_bytes_max = message_bytes_max
        self._number = 0  # Number of the incomplete message, or of the last one if `_pieces` is empty.
        self._pieces = bytearray()

    def add(self, body: Buffer) -> bytearray | None:
        """Take the body of a FRAGMENT frame. Return the body of the whole message after its last fragment.

        Raises:
            PeerProtocolError: The fragment is not the next one, or the message is too long.
        """
        if len(body) <= _FRAGMENT_PREFIX.size:
            raise PeerProtocolError("empty fragment")
        number, last = _FRAGMENT_PREFIX.unpack_from(body)
        expected = self._number if self._pieces else (self._number + 1) % _NUMBER_MODULUS
        if number != expected:
            raise PeerProtocolError(f"fragment of message {number}; message {expected} is next")
        if len(self._pieces) + len(body) - _FRAGMENT_PREFIX.size > self._message_bytes_max:
            raise PeerProtocolError(f"the fragments of a message exceed {self._message_bytes_max} bytes")
        self._number = number
        self._pieces += body[_FRAGMENT_PREFIX.size :]
        if not last:
            return None
        whole, self._pieces = self._pieces, bytearray()
        return whole
