"""The bytes of a client that a proxy may have to send again."""

from collections import deque
from typing import Final

from respraft.proxy import wire

PIECE_OVERHEAD_BYTES: Final = 150
"""Memory of a piece besides its bytes."""


class KeptBytes:
    """They lie between two offsets, in pieces that each have their time of arrival."""

    __slots__ = ("_sent", "_unsent", "end", "sent", "start")

    def __init__(self) -> None:
        self.start = 0
        self.sent = 0
        """The present link has the bytes up to here."""
        self.end = 0
        self._sent: deque[tuple[bytes, float]] = deque()
        self._unsent: deque[tuple[bytes, float]] = deque()

    @property
    def memory_bytes(self) -> int:
        return self.end - self.start + PIECE_OVERHEAD_BYTES * (len(self._sent) + len(self._unsent))

    def arrivals_s(self) -> tuple[float, float]:
        """Return when the first and the last piece have arrived. There is one."""
        return (self._sent or self._unsent)[0][1], (self._unsent or self._sent)[-1][1]

    def unsent(self) -> bytes:
        return b"".join([data for data, _ in self._unsent])

    def add(self, data: bytes, now_s: float) -> None:
        self.end += len(data)
        self._unsent.append((data, now_s))

    def take(self, granted: int) -> tuple[bytes, float]:
        """Return the next piece to send. There is one, and it begins below `granted`."""
        piece = self._unsent.popleft()
        most = min(granted - self.sent, wire.DATA_BYTES_MAX)
        if len(piece[0]) > most:
            self._unsent.appendleft((piece[0][most:], piece[1]))
            piece = piece[0][:most], piece[1]
        self._sent.append(piece)
        self.sent += len(piece[0])
        return piece

    def drop(self, offset: int) -> None:
        """Forget the bytes in front of an offset. They were sent."""
        while self.start < offset:
            data, arrived_s = self._sent.popleft()
            count = min(len(data), offset - self.start)
            if count < len(data):
                self._sent.appendleft((data[count:], arrived_s))
            self.start += count

    def clear(self) -> None:
        self._sent.clear()
        self._unsent.clear()
        self.start = self.sent = self.end

    def rewind(self) -> None:
        """Let all bytes be sent again."""
        self._unsent.extendleft(reversed(self._sent))
        self._sent.clear()
        self.sent = self.start
