"""What the watchdog tells `respraft status` about a node that is stuck, and so answers nobody.

Only during a stall, the watchdog listens for datagrams beside the node's client sockets: on the UDP port with
the same address and number, and on an abstract Unix socket. So the tool needs no further address, the
watchdog no TLS key, and no client is affected. Anybody may ask. A reply has names of commands but no
arguments, and is never longer than its request.
"""

import contextlib
import os
import select
import socket
import struct
from collections.abc import Sequence
from typing import Any, Final, NamedTuple, TypeAlias

from respraft.watchdog.activity import RECORD_BYTES, RunningStep, record_of, step_in

Place: TypeAlias = tuple[socket.AddressFamily, Any]
"""The family and the address of a datagram socket."""

_QUESTION: Final = b"respraft stall 1"
_TOKEN_BYTES: Final = 16
_REPLY: Final = struct.Struct(f"<{_TOKEN_BYTES}sII{RECORD_BYTES}s")
_REQUEST: Final = struct.Struct(f"<{_TOKEN_BYTES}s{_REPLY.size - _TOKEN_BYTES}s")


class Stall(NamedTuple):
    """A step that has kept the event loop for seconds."""

    step: RunningStep
    seconds: int
    limit_s: int
    """The setting `node.watchdog_s`."""

    def __str__(self) -> str:
        return f"stuck for {self.seconds} s in {self.step.place()}"

    def advice(self) -> str:
        """Return what the operator does."""
        ends = f", or its watchdog ends it (node.watchdog_s is {self.limit_s})" if self.limit_s else ""
        return (
            f"A stuck node answers nobody until the command ends{ends}. Stop the client that sends the "
            f"command. If you cannot wait, end the node with SIGKILL. {self.step.remedy()}."
        )


def places_of(host: str, port: int) -> list[Place]:
    """Return where a watchdog listens for a client port. Raises OSError."""
    return [(each[0], each[4]) for each in socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)]


def place_of_file(path: str) -> Place:
    """Return where a watchdog listens for the Unix socket of clients. Raises OSError."""
    file = os.stat(path)  # noqa: PTH116
    return socket.AF_UNIX, f"\0respraft.{file.st_dev}.{file.st_ino}"


def listen(places: Sequence[Place]) -> list[socket.socket]:
    """Return a socket for each place that is free."""
    sockets = []
    for family, address in places:
        with contextlib.suppress(OSError), _socket(family) as bound:
            if family == socket.AF_INET6:
                bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
            bound.bind(address)
            sockets.append(bound.dup())
    return sockets


def answer(listening: socket.socket, stall: Stall) -> None:
    """Answer the next datagram if it is a request."""
    with contextlib.suppress(OSError, struct.error):
        request, sender = listening.recvfrom(_REQUEST.size + 1)
        token, question = _REQUEST.unpack(request)
        if sender and question.rstrip(b"\0") == _QUESTION:
            listening.sendto(_REPLY.pack(token, stall.seconds, stall.limit_s, record_of(stall.step)), sender)


def ask(places: Sequence[Place], wait_s: float) -> Stall | None:
    """Return the stall of a node. None: it has none, or its watchdog cannot be reached in time."""
    token = os.urandom(_TOKEN_BYTES)  # A host with several addresses may reply from another one.
    with contextlib.ExitStack() as stack:
        sockets, poll = {}, select.poll()  # `select` takes no descriptor above 1023.
        for family, address in places:
            with contextlib.suppress(OSError):
                asking = stack.enter_context(_socket(family))
                if family == socket.AF_UNIX:
                    asking.bind("")  # The kernel chooses a name.
                asking.sendto(_REQUEST.pack(token, _QUESTION), address)
                sockets[asking.fileno()] = asking
                poll.register(asking, select.POLLIN)
        for descriptor, _ in poll.poll(1000 * wait_s):
            with contextlib.suppress(OSError, struct.error):
                echo, seconds, limit_s, record = _REPLY.unpack(sockets[descriptor].recv(_REPLY.size + 1))
                if echo == token and (step := step_in(record)) is not None:
                    return Stall(step, seconds, limit_s)
    return None


def _socket(family: socket.AddressFamily) -> socket.socket:
    return socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
