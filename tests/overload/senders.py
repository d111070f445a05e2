"""What all floods need: their description, and clients that send much."""

import resource
import selectors
import socket
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from tests.integration.ports import LOOPBACK

KIB: Final = 1 << 10
MIB: Final = 1 << 20

FLOOD_S: Final = 15.0
"""A flood that the server has not taken by then is given up."""
HOLD_S: Final = 2.0
"""How long clients that read nothing stay connected after they have sent everything."""
RECEIVE_BYTES: Final = 64 * KIB
"""Replies that nobody reads are to fill the memory of the server, and not the kernel's, which all share."""
_CONNECT_TIMEOUT_S: Final = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Flood:
    """One way to overload a node."""

    name: str
    text: str
    """What one side does."""
    run: Callable[[int], None]
    """Flood the server at this port."""
    prepare: Callable[[int], None] | None = None
    """Runs before, while nobody measures."""
    pause_s_max: float
    """The longest that another client may wait for a reply."""
    p99_ms_max: float = 0.0
    """The 99th percentile of what other clients wait; 0: no limit."""
    memory_mib_max: int = 0
    """Memory of one node; 0: no limit."""


def command(*words: bytes) -> bytes:
    """Return a command as a client library writes it."""
    return b"*%d\r\n%b" % (len(words), b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words))


def connect(port: int, count: int = 1) -> list[socket.socket]:
    """Return connections to a server."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 8192)), hard))
    return [_connect(port) for _ in range(count)]


def _connect(port: int) -> socket.socket:
    connection = socket.socket()
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
    connection.settimeout(_CONNECT_TIMEOUT_S)
    connection.connect((LOOPBACK, port))
    return connection


def send_deaf(port: int, clients: int, data: bytes, *, hold_s: float = HOLD_S) -> None:
    """Have many clients send `data` at the same time, and read nothing."""
    connections = connect(port, clients)
    selector = selectors.DefaultSelector()
    left = {connection: memoryview(data) for connection in connections}
    for connection in connections:
        connection.setblocking(False)
        selector.register(connection, selectors.EVENT_WRITE)
    ending_s = time.monotonic() + FLOOD_S
    while left and time.monotonic() < ending_s:
        for key, _ in selector.select(0.1):
            connection = key.fileobj  # type: ignore[assignment]
            try:
                left[connection] = left[connection][connection.send(left[connection]) :]
            except BlockingIOError:
                continue
            except OSError:  # The server has closed it, as it may.
                left[connection] = memoryview(b"")
            if not left[connection]:
                selector.unregister(connection)
                del left[connection]
    time.sleep(hold_s)
    for connection in connections:
        connection.close()


def send_and_read(port: int, data: bytes, *, until: bytes = b"", seconds: float = FLOOD_S) -> bool:
    """Have one client send `data` and read all replies; tell whether one came that ends in `until`."""
    (connection,) = connect(port)
    connection.setblocking(False)
    left = memoryview(data)
    last = b""
    selector = selectors.DefaultSelector()
    selector.register(connection, selectors.EVENT_READ | selectors.EVENT_WRITE)
    ending_s = time.monotonic() + seconds
    while time.monotonic() < ending_s and not (until and last.endswith(until)):
        for _, events in selector.select(0.1):
            try:
                if events & selectors.EVENT_READ:
                    received = connection.recv(MIB)
                    if not received:
                        return False
                    last = (last + received)[-len(until) :] if until else b""
                elif left:
                    left = left[connection.send(left) :]
                    if not left:
                        selector.modify(connection, selectors.EVENT_READ)
            except BlockingIOError:
                continue
            except OSError:
                return False
    connection.close()
    return last.endswith(until)


END: Final = command(b"ECHO", b"the last one")
ENDED: Final = b"the last one\r\n"
