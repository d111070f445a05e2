"""Sends objects between a node and its worker, as pickles on a socket.

A command or a reply can have a million items, or hundreds of megabytes. Pickle works in frames of 64 KiB, and
other threads get the GIL between them. Large strings go to the socket and come from it without a copy.
"""

import dataclasses
import io
import pickle
import socket
import time
from typing import Any, Final

from respraft.storage.pacing import pause

_BUFFER_BYTES: Final = 64 << 10

_TURN_S: Final = 0.002
"""Processor time between two pauses."""


class Channel:
    """One end of a connection. Its methods block. They raise OSError or EOFError if the other end is gone."""

    def __init__(self, connection: socket.socket, *, shares_gil: bool) -> None:
        """Use `connection`, which the caller closes. `shares_gil`: an event loop runs in this process."""
        self._shares_gil = shares_gil
        self._stream = _Stream(connection, shares_gil)
        self._reader = io.BufferedReader(self._stream, _BUFFER_BYTES)

    def send(self, message: object) -> None:
        pickler = _Pickler(self._stream, pickle.HIGHEST_PROTOCOL)
        # No table of the objects sent: it grows in steps that hold the GIL. Jobs have no reference cycles.
        pickler.fast = self._shares_gil
        pickler.dump(message)

    def receive(self) -> Any:
        return pickle.load(self._reader)


class _Stream(io.RawIOBase):
    def __init__(self, connection: socket.socket, shares_gil: bool) -> None:
        self._connection = connection
        self._shares_gil = shares_gil
        self._paused_s = time.thread_time()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any, /) -> int:
        count = self._connection.recv_into(buffer)
        if not count:
            raise EOFError("the other process has closed the connection")
        self._pause()
        return count

    def write(self, data: Any, /) -> int:
        self._connection.sendall(data)
        self._pause()
        return len(data)

    def _pause(self) -> None:
        """A system call that does not block is too short for another thread to wake up and take the GIL."""
        if self._shares_gil and time.thread_time() - self._paused_s >= _TURN_S:
            pause()
            self._paused_s = time.thread_time()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Pickle a dataclass as a call of its constructor. If mypyc has compiled it, nothing else works."""
        if isinstance(value, type) or not dataclasses.is_dataclass(value):
            return NotImplemented
        fields = {each.name: getattr(value, each.name) for each in dataclasses.fields(value)}
        return _construct, (type(value), fields)


def _construct(kind: type, fields: dict[str, Any]) -> object:
    return kind(**fields)
