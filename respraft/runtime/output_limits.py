"""Disconnects subscribers and monitors that read their messages too slowly.

The limits are those of Redis's `client-output-buffer-limit` for the class `pubsub`. The limit for all clients
together is in `server/connections/socket.py`.
"""

from collections.abc import Callable
from typing import Protocol

from respraft.config import ClientConfig


class Subscriber(Protocol):
    """A connection that gets messages."""

    protocol: int

    @property
    def output_bytes(self) -> int: ...

    def push(self, data: bytes) -> None:
        """Send messages."""
        ...

    def abort(self) -> None: ...


class OutputLimits:
    def __init__(
        self, config: Callable[[], ClientConfig], *, time_s: Callable[[], float], warn: Callable[[str], None]
    ) -> None:
        """Begin without slow clients.

        Args:
            config: Returns the present limits.
            time_s: Returns the monotonic time.
            warn: Logs a sentence.
        """
        self._config = config
        self._time_s = time_s
        self._warn = warn
        self.closed = 0
        """How many connections were closed because of unread replies or messages."""
        self._since_s: dict[Subscriber, float] = {}  # When each client went above the soft limit.

    def send(self, client: Subscriber, data: bytes) -> bool:
        """Send messages. If the client has too many unread ones then, disconnect it and return False."""
        config = self._config()
        if client in self._since_s and client.output_bytes <= config.subscriber_soft_bytes_max:
            self.forget(client)
        client.push(data)
        unread = client.output_bytes
        if unread > config.subscriber_bytes_max > 0:
            self._close(client, "client.subscriber_bytes_max")
            return False
        if unread > config.subscriber_soft_bytes_max > 0:
            now_s = self._time_s()
            if now_s - self._since_s.setdefault(client, now_s) > config.subscriber_soft_s:
                self._close(client, "client.subscriber_soft_bytes_max")
                return False
        return True

    def forget(self, client: Subscriber) -> None:
        """Forget that a client was slow."""
        self._since_s.pop(client, None)

    def _close(self, client: Subscriber, limit: str) -> None:
        self._warn(
            f"closed a subscriber or monitor: its unread messages exceed {limit}. Let it read faster, or "
            "raise the limit"
        )
        self.closed += 1
        client.abort()
