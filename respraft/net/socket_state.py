"""What the kernel knows about a connection, although unread input lies in front of it."""

import select
import socket
import struct
from typing import Final

_LAST_DATA_RECV: Final = struct.Struct("52xI")
"""That field of Linux's `tcp_info`, in milliseconds."""


def has_peer_closed(connection: socket.socket) -> bool:
    """Tell whether the other side has closed or reset the connection, or has shut down its sending side."""
    if connection.fileno() < 0:
        return True
    poll = select.poll()
    poll.register(connection.fileno(), getattr(select, "POLLRDHUP", select.POLLHUP))
    return bool(poll.poll(0))


def input_age_s(connection: socket.socket) -> float | None:
    """Return how long ago the last data has arrived. None: the kernel does not say, as for a Unix socket."""
    try:
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _LAST_DATA_RECV.size)
    except (OSError, ValueError, AttributeError):  # It is closed, or this is not Linux.
        return None
    return int(_LAST_DATA_RECV.unpack(info)[0]) / 1000
