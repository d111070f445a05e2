"""Distance on one host: a TCP relay on loopback that delays all bytes by the same time.

It waits with `select`, whose timeout has microseconds. The timers of an event loop would add a millisecond.
"""

import select
import socket
import subprocess
import sys
import time
from collections import deque
from contextlib import suppress

from tests.integration.ports import LOOPBACK, free_ports


class Relays:
    """One process in front of each port."""

    def __init__(self, round_trip_ms: float) -> None:
        self._delay_s = round_trip_ms / 2000
        self._processes: list[subprocess.Popen[bytes]] = []

    def open(self, target: int) -> int:
        """Return a port that leads to `target`."""
        [port] = free_ports(1)
        words = [sys.executable, "-m", "benchmarks.relay", *map(str, (port, target, self._delay_s))]
        self._processes.append(subprocess.Popen(words))
        return port

    def close(self) -> None:
        """End all relays."""
        for process in self._processes:
            process.kill()
            process.wait()


def relay(port: int, target: int, delay_s: float) -> None:
    """Serve until the process is ended."""
    listener = socket.create_server((LOOPBACK, port))
    other_end: dict[socket.socket, socket.socket] = {}
    under_way: deque[tuple[float, socket.socket, bytes]] = deque()  # No bytes: the end of the connection.
    while True:
        wait_s = max(0.0, under_way[0][0] - time.monotonic()) if under_way else None
        for ready in select.select([listener, *other_end], [], [], wait_s)[0]:
            if ready is listener:
                other_end |= _connect(listener.accept()[0], target)
                continue
            data = b""
            with suppress(OSError):
                data = ready.recv(1 << 16)
            under_way.append(
                (time.monotonic() + delay_s, other_end[ready] if data else other_end.pop(ready), data)
            )
        while under_way and under_way[0][0] <= time.monotonic():
            _, receiver, data = under_way.popleft()
            with suppress(OSError):
                if data:
                    receiver.sendall(data)
                else:
                    receiver.shutdown(socket.SHUT_RDWR)


def _connect(near: socket.socket, target: int) -> dict[socket.socket, socket.socket]:
    try:
        far = socket.create_connection((LOOPBACK, target))
    except OSError:
        near.close()
        return {}
    for end in (near, far):
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return {near: far, far: near}


if __name__ == "__main__":
    relay(int(sys.argv[1]), int(sys.argv[2]), float(sys.argv[3]))
