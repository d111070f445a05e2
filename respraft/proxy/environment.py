"""A proxy's limits, and its interface to clocks, sockets and logging, which the simulator replaces."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol


@dataclass(frozen=True, slots=True)
class Limits:
    timeout_s: float = 30.0
    """How long a command or a subscriber waits for a working node. Then its connection is closed."""
    clients_max: int = 10_000
    buffer_bytes_max: int = 1 << 30
    """For unanswered commands and unread replies of all clients. Above it, the largest user is closed."""


class Closable(Protocol):
    def peer_closed(self, *, is_gone: bool) -> None:
        """The client has closed its side. `is_gone`: its socket takes no replies either."""
        ...


class ClientSockets:
    """What the kernel knows about clients before the event loop reads it. This class knows nothing."""

    is_look_due = False
    """Bytes were read, and no `look` has followed."""

    def add(self, client: asyncio.Transport, connection: Closable) -> None:
        pass

    def remove(self, connection: Closable) -> None:
        pass

    def look(self) -> None:
        """Call `peer_closed` for each new close or reset, in their order."""

    def provoke_reset(self, client: asyncio.Transport) -> None:
        """Let `look` find a reset if the client has closed fully. One that still reads notices nothing."""

    def state(self, client: asyncio.Transport) -> tuple[object, bool]:
        """Return something that changes when a client reads, and whether it has unread input."""
        return None, False


class ProxyEnvironment(Protocol):
    def now_s(self) -> float:
        """Return the monotonic time."""
        ...

    def call_later(self, delay_s: float, callback: Callable[[], None], /) -> object: ...

    def connect(self, address: str, protocol: asyncio.Protocol, /) -> None:
        """Begin to connect. Later, call `connection_made`, or only `connection_lost` after a failure."""
        ...

    def random_id(self) -> bytes:
        """Return 16 bytes that nobody can guess."""
        ...

    def log(self, level: int, text: str, /) -> None:
        """Log a sentence, unless it comes too often."""
        ...
