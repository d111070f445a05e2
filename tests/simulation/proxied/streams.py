"""Simulated TCP connections, with asyncio's transports at their ends.

Bytes arrive in order, but late, and in other pieces than they were written. A reset or a crash loses any
tail of them. The rest still arrives, even if its sender has given the connection up long ago.
"""

import asyncio
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final, TypeAlias

from tests.simulation.clock import Schedule

RETRANSMIT_US: Final = 200_000
PASS_US: Final = 50

Process: TypeAlias = Callable[[Callable[[], None]], object]
"""Runs a callback in a process: now, after its pause, or never if it has died."""


class Signal(Enum):
    END = "FIN"
    RESET = "RST"


@dataclass(slots=True)
class Route:
    """The network between two hosts."""

    schedule: Schedule
    rng: random.Random
    delay_us: int
    splits: float
    """Share of the writes that arrive in two pieces. Each of these may be split again."""
    window_bytes: int
    """With more unread bytes, the writer is told to pause."""
    stalled_until_us: int = 0

    def some_delay_us(self) -> int:
        return int(self.delay_us * (0.5 + self.rng.random()))


class Watcher:
    """Is told what the owner of an end does."""

    def reads(self, data: bytes) -> None:
        """Its protocol gets these bytes next."""

    def has_read(self) -> None:
        """Its protocol has handled them."""

    def expects(self, item: bytes | Signal, due_us: int) -> None:
        """This reaches its host at that time, or behind what is on the way."""

    def writes(self, data: bytes) -> None:
        """It sends these bytes."""

    def ends(self, *, by_peer: bool) -> None:
        """It learns of a close or a reset, or closes this end itself."""


class End(asyncio.Transport):
    """One end of a connection."""

    peer: End

    def __init__(self, route: Route, process: Process, port: int) -> None:
        super().__init__()
        self.route = route
        self.stalled_until_us = 0
        """Nothing arrives here until then."""
        self.reset_lag_us = 0
        """A reset comes so long after the last bytes, as when it is lost and a later one gets through."""
        self.unread_bytes = 0
        self.is_broken = False
        """Bytes for this end may have been lost."""
        self.watcher = Watcher()
        self.signals: list[tuple[int, Signal]] = []
        """With the times from which the kernel knows them."""
        self._is_silent = self._has_sent_end = False
        self._process = process
        self._port = port
        self._protocol: Any = None
        self._coming: deque[tuple[int, bytes | Signal]] = deque()  # With the time of arrival.
        self._is_closed = False
        self._is_reading = True
        self._is_writing = True
        self._is_awake = False
        self._is_back: Callable[[], bool] = lambda: True

    def open(self, protocol: asyncio.BaseProtocol) -> None:
        """Give this end to a protocol. Call it in its process."""
        self._protocol = protocol
        protocol.connection_made(self)
        self._wake()

    def call_soon(self, callback: Callable[..., None], *arguments: Any) -> None:
        """Run a callback in the next pass of its process. Such callbacks keep their order."""
        self.route.schedule.after(PASS_US, lambda: self._process(lambda: callback(*arguments)))

    # -- Faults --------------------------------------------------------------------------------------

    def reset(self) -> None:
        """Lose a tail of what is on the way to this end, and then report a reset to it."""
        self._lose_tail()
        stalled_us = max(self.stalled_until_us, self.route.stalled_until_us) - self.route.schedule.now_us
        self._expect(Signal.RESET, max(0, stalled_us) + self.reset_lag_us)

    def set_silent(self, is_silent: bool) -> None:
        """While it is silent nothing arrives here, not even a reset."""
        self._is_silent = is_silent
        self._wake()

    def kill(self) -> None:
        """The process has ended, and its kernel closes the socket."""
        self._is_closed = True
        self.peer._lose_tail()
        self.peer._expect(self.route.rng.choice(list(Signal)))

    def vanish(self, is_back: Callable[[], bool]) -> None:
        """The host has lost its power. The peer learns of it only if it sends, and the host is back."""
        self._is_closed, self._is_back = True, is_back
        self.peer._lose_tail()

    # -- asyncio.Transport ---------------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._is_closed or not data:
            return
        data, rng = bytes(data), self.route.rng
        self.watcher.writes(data)
        while len(data) > 1 and rng.random() < self.route.splits:
            size = rng.randrange(1, min(len(data), rng.choice((12, len(data)))))
            self.peer._expect(data[:size])
            data = data[size:]
        self.peer._expect(data)
        if self._is_writing and self.get_write_buffer_size():
            self._is_writing = False
            self._protocol.pause_writing()

    def can_write_eof(self) -> bool:
        """So that a node does not linger, which needs a real event loop."""
        return False

    def write_eof(self) -> None:
        if not (self._is_closed or self._has_sent_end):
            self._has_sent_end = True
            self.peer._expect(Signal.END)

    def close(self) -> None:
        if not self._is_closed:
            self.write_eof()
            self._end(None)

    def abort(self) -> None:
        if not self._is_closed:
            self.peer.reset()
            self._end(None)

    def is_closing(self) -> bool:
        return self._is_closed

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._wake()

    def get_write_buffer_size(self) -> int:
        return max(0, self.peer.unread_bytes - self.route.window_bytes)

    def get_protocol(self) -> Any:
        return self._protocol

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        end = {"sockname": self, "peername": self.peer}.get(name)
        return default if end is None else ("127.0.0.1", end._port)

    # -- Private -------------------------------------------------------------------------------------

    def _lose_tail(self) -> None:
        rng, coming = self.route.rng, self._coming
        if self.is_broken:
            return
        self.is_broken = True
        for _ in range(rng.choice((0, len(coming), rng.randint(0, len(coming))))):
            _, lost = coming.pop()
            self.unread_bytes -= len(lost) if isinstance(lost, bytes) else 0

    def _expect(self, item: bytes | Signal, lag_us: int = 0) -> None:
        if isinstance(item, bytes):
            self.unread_bytes += len(item)
        self._coming.append((self.route.schedule.now_us + lag_us + self.route.some_delay_us(), item))
        self.watcher.expects(item, self._coming[-1][0])
        if isinstance(item, Signal):
            self.signals.append((max(due_us for due_us, _ in self._coming), item))
        self._wake()

    def _wait_us(self) -> int:
        due_us = max(self._coming[0][0], self.stalled_until_us, self.route.stalled_until_us)
        return due_us - self.route.schedule.now_us

    def _wake(self) -> None:
        if self._coming and not (self._is_awake or self._is_silent):
            self._is_awake = True
            self.route.schedule.after(self._wait_us(), self._arrive)

    def _arrive(self) -> None:
        self._is_awake = False
        if not self._coming or self._is_silent or self._wait_us() > 0:
            self._wake()
        elif not self._is_closed:
            self._process(self._read)
        elif self.peer._is_closed:
            self._coming.clear()
        elif self._is_back():
            self._coming.clear()
            self.peer._expect(Signal.RESET)
        else:
            self.stalled_until_us = self.route.schedule.now_us + RETRANSMIT_US
            self._wake()

    def _read(self) -> None:
        if self._is_closed or self._protocol is None:
            return
        if not self._is_reading:
            if self.get_write_buffer_size() and any(item is Signal.RESET for _, item in self._coming):
                self._end(BrokenPipeError())
            return
        coming, pieces = self._coming, []
        while coming and self._wait_us() <= 0 and isinstance(coming[0][1], bytes):
            pieces.append(coming.popleft()[1])
        if data := b"".join(pieces):
            self.unread_bytes -= len(data)
            if not self.peer._is_writing:
                self.peer.call_soon(self.peer._resume_writing)
            self.watcher.reads(data)
            try:
                self._protocol.data_received(data)
            finally:
                self.watcher.has_read()
        elif coming and self._wait_us() <= 0:
            self.watcher.ends(by_peer=True)
            if coming.popleft()[1] is Signal.RESET:
                self._end(ConnectionResetError("reset by the peer"))
            elif not self._protocol.eof_received():
                self.close()
        self._wake()

    def _resume_writing(self) -> None:
        if not (self._is_writing or self._is_closed or self.get_write_buffer_size()):
            self._is_writing = True
            self._protocol.resume_writing()

    def _end(self, error: Exception | None) -> None:
        self._is_closed = True
        self.watcher.ends(by_peer=False)
        self.call_soon(lambda: self._protocol.connection_lost(error))


def at_once(callback: Callable[[], None]) -> None:
    """The `Process` of those who neither pause nor die."""
    callback()


def pair(route: Route, caller: Process, listener: Process, port: int) -> tuple[End, End]:
    """Return the ends of a new connection: that of the caller, and that of the listener."""
    near, far = End(route, caller, route.rng.randrange(32768, 61000)), End(route, listener, port)
    near.peer, far.peer = far, near
    return near, far
