"""What the kernel knows about a connection, although unread input lies in front of it."""

import contextlib
import fcntl
import select
import socket
import struct
import sys
import termios
from typing import Final

_LAST_DATA_RECV: Final = struct.Struct("52xI")
"""That field of Linux's `tcp_info`, in milliseconds."""

_BYTES_ACKED: Final = struct.Struct("120xQ")


def has_peer_closed(connection: socket.socket) -> bool:
    """Tell whether the other side has closed or reset the connection, or has shut down its sending side."""
    if connection.fileno() < 0:
        return True
    poll = select.poll()
    poll.register(connection.fileno(), getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poll.poll(0))


def cork(connection: socket.socket) -> None:
    """Let the last bytes leave in one packet with the close, if this is TCP on Linux."""
    with contextlib.suppress(OSError, ValueError, AttributeError):
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)


def input_age_s(connection: socket.socket) -> float | None:
    """Return how long ago the last data has arrived. None: the kernel does not say, as for a Unix socket."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA_RECV.size)
    except OSError, ValueError, AttributeError:  # It is closed, or this is not Linux.
        return None
    return int(_LAST_DATA_RECV.unpack(info)[0]) / 1000


def sending_state(connection: socket.socket) -> tuple[int, int]:
    """Return numbers that change when the other side reads, long before the socket accepts more."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.size)
        acknowledged = int(_BYTES_ACKED.unpack(info)[0])
    except OSError, ValueError, AttributeError, struct.error:  # As for a Unix socket.
        acknowledged = 0
    return acknowledged, _queued_bytes(connection, termios.TIOCOUTQ)


def has_input(connection: socket.socket) -> bool:
    """Tell whether the kernel has bytes of the other side that were not read."""
    return _queued_bytes(connection, termios.FIONREAD) > 0


def _queued_bytes(connection: socket.socket, request: int) -> int:
    try:
        return int.from_bytes(fcntl.ioctl(connection.fileno(), request, bytes(4)), sys.byteorder)
    except OSError, ValueError:  # It is closed.
        return 0
