"""The socket of one client: when it is read, how replies leave, and how much memory the client may use.

The socket is not read while requests of its client wait, or while too many writes of all clients wait for
their commit.

`client.output_buffer_bytes_max` limits the memory that all clients together use on this node: replies that
they have not read, waiting requests, and incomplete requests. Some client libraries send a whole pipeline
before they read the first reply, so a client may have unread replies. But its next commands wait until it has
read them

* if its unread replies take half of the limit, or
* if it has unread replies, and all clients together use three quarters of the limit.

A client that has to read, but has read nothing for a second, is *deaf*. It is probably still sending its
pipeline. So the node takes its requests as long as the limit has room: it executes them if their replies have
been the shorter ones, and otherwise keeps them. Without room, both sides would wait for ever, so the client
is closed after `DEAF_S_MAX`.

Above the limit, the server closes the clients that use the most memory.
"""

import asyncio
from collections import deque
from typing import Final, cast

from respraft.net.socket_state import has_input, sending_state
from respraft.net.unix_socket import UNKNOWN_ADDRESS, client_address
from respraft.resp.replies import RESP2, encode
from respraft.resp.requests import RequestParser
from respraft.server.clients.login_check import address_text, host_of
from respraft.server.commands.views import ReplyMode
from respraft.server.connections.ending import Ending, Event
from respraft.server.connections.interface import Owner, Registry
from respraft.server.connections.pipeline import RequestQueue

LINGER_S: Final = 0.2
"""A stopping node ignores a client's input for so long. A reset could make a driver that keeps sending drop
its last replies, and send those commands again."""

DEAF_S_MAX: Final = 15
"""A client is closed if it reads nothing for so long, while it sends requests that the node cannot take."""

SPARE_BYTES_MIN: Final = 512 << 10
"""Deaf clients leave a sixteenth of the limit to others, and at least this. One read takes half of it."""

_TOO_MANY: Final = b"-ERR max number of clients reached\r\n"
_SAVING: Final = b"-LOADING this node saves its data, and then stops. Nothing was executed\r\n"


class UnreadReplies:
    """The replies that a client has not read. They are counted while its socket does not accept all of them.

    A reply takes all of its memory until its last byte was sent. If a client has read half of a reply of 10
    MB, the server still needs 10 MB for it.
    """

    __slots__ = ("_sizes", "_total")

    def __init__(self) -> None:
        self._sizes: deque[int] = deque()
        self._total = 0

    def add(self, size: int) -> None:
        """Add a reply of `size` bytes."""
        self._sizes.append(size)
        self._total += size

    def clear(self) -> None:
        """Remove all replies, because the client has read them."""
        self._sizes.clear()
        self._total = 0

    def memory_bytes(self, unsent_bytes: int) -> int:
        """Return the memory of the replies if `unsent_bytes` of them have not been sent."""
        sizes = self._sizes
        while sizes and self._total - sizes[0] >= unsent_bytes:
            self._total -= sizes.popleft()
        return max(self._total, unsent_bytes)


class ClientSocket(asyncio.Protocol):
    """Reads, writes and closes the socket of one client. `ClientConnection` adds the commands."""

    def __init__(self, server: Owner, registry: Registry, parser: RequestParser, queue: RequestQueue) -> None:
        """Wait for the transport.

        Args:
            server: Its parts, and the way to the replica.
            registry: All connections.
            parser: Of the queue. After an invalid request, the connection is closed.
            queue: The requests of this client. It decides whether the socket is read.
        """
        self.address = ""
        self.local_address = ""
        self.protocol = RESP2
        self.reply_mode: ReplyMode = "on"
        self.input_bytes = 0
        self.output_bytes_total = 0
        self.held_bytes = 0
        """Memory that this client uses, including requests. Updated when it changes much."""
        self.ending: Final = Ending()
        self._server = server
        self._upstream = server.upstream
        self._registry = registry
        self._parser = parser
        self._queue = queue
        self._transport: asyncio.Transport | None = None
        self._reading = True
        self._writable = True  # False: the client must read replies before its next commands are executed.
        self._behind = False  # True: the socket has not accepted all replies.
        self._unread = UnreadReplies()
        self._deaf_s = 0
        self._stuck_s = 0  # Blocked, and not read.
        self._sending: tuple[int, int] | None = None  # `sending_state` at the last look.
        self._unsent = 0  # `output_bytes` at the last look.
        self._messages: bytearray | None = None  # Held until the reply is sent. None: send at once.
        self._withheld = b""  # Replies that leave in front of the next write.

    @property
    def connected(self) -> bool:
        """Whether the connection is open."""
        return self._transport is not None

    @property
    def output_bytes(self) -> int:
        """Size of the replies that the socket has not accepted."""
        transport = self._transport
        return transport.get_write_buffer_size() if transport is not None else 0

    def advance(self) -> None:
        """Continue with the commands of this client."""
        raise NotImplementedError

    def hand_over(self) -> None:
        """Let a proxy continue this connection elsewhere if it is closed next, because the node is unfit."""

    def abort(self) -> None:
        """Close the connection at once. Commands in flight are executed, and their replies are dropped."""
        self.ending.take(Event.CLOSE)
        self._queue.clear()
        self._count_held(0)
        if self._transport is not None:
            self._transport.abort()

    # -- asyncio.Protocol ----------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept the connection, or refuse it with an error."""
        self._transport = cast(asyncio.Transport, transport)
        own: object = transport.get_extra_info("sockname")
        if isinstance(own, str):
            self.address = self.local_address = client_address(own)
        else:
            self.address = address_text(transport.get_extra_info("peername")) or UNKNOWN_ADDRESS
            self.local_address = address_text(own)
        if not self._registry.connected(self):
            if self.address != UNKNOWN_ADDRESS:
                self._transport.write(_SAVING if self._registry.is_shut else _TOO_MANY)
            self._transport.close()
            self.ending.take(Event.CLOSE)

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop all waiting requests. Commands in flight are executed, and their replies are dropped."""
        self._transport = None
        self.ending.take(Event.CLOSE)
        self._queue.clear()
        self._count_held(0)
        self._registry.disconnected(self)

    def pause_writing(self) -> None:
        """Note that the client reads its replies more slowly than they are written."""
        self._behind = True
        self._weigh()

    def resume_writing(self) -> None:
        """Continue, because the client has read its replies."""
        self._behind = False
        self._unread.clear()
        self._deaf_s, self._sending = 0, None
        self._writable = True
        self._weigh()
        self.advance()
        self.resume_reading()

    # -- Reading and writing -------------------------------------------------------------------------

    def push(self, data: bytes) -> None:
        """Send messages that are no replies."""
        if self._transport is None or self.ending.is_closing:
            return
        if self._messages is None:
            self.output_bytes_total += len(data)
            self.send(self._transport, data)
        else:
            self._messages.extend(data)
            self._weigh()

    def push_ahead(self, data: bytes) -> None:
        """Send messages at once, even after `hold_messages`."""
        held, self._messages = self._messages, None
        self.push(data)
        self._messages = held

    def hold_messages(self) -> None:
        """Send messages only after the reply to the current command."""
        if self._messages is None:
            self._messages = bytearray()

    def _release_messages(self) -> bytes:
        messages, self._messages = self._messages, None
        return b"" if messages is None else bytes(messages)

    def resume_reading(self) -> None:
        """Read the socket again, unless there is still a reason to wait."""
        if (
            not self._reading
            and ((self._writable and not self._queue.full) or self._reads_ahead)
            and not self.ending.is_closing
            and self._transport is not None
            and not self._throttle()
        ):
            self._reading = True
            self.set_reading(self._transport, True)

    def watch_output(self) -> None:
        """Look whether a client that has to read does so. Call this once a second."""
        transport = self._transport
        if transport is None or (self._writable and not (self._deaf_s or self.ending.is_closing)):
            return
        connection, unsent = transport.get_extra_info("socket"), self.output_bytes
        sending = (0, 0) if connection is None else sending_state(connection)
        has_read = sending != self._sending or unsent < self._unsent or not unsent
        self._sending, self._unsent = sending, unsent
        self._deaf_s = 0 if has_read else self._deaf_s + 1
        if self._deaf_s and not self.ending.is_closing:
            self._writable = True
            self._weigh()
            self.advance()
            self.resume_reading()
        if self._deaf_s < DEAF_S_MAX or ((self._writable or self._has_room) and not self.ending.is_closing):
            return
        if connection is None or has_input(connection):
            self._warn(
                f"closed: it has read no reply for {DEAF_S_MAX} s, and sends more requests than the node can "
                "keep. Split its pipeline, or raise client.output_buffer_bytes_max"
            )
            self._server.output_limits.closed += 1
            self.abort()

    @property
    def _has_room(self) -> bool:
        """Whether this client is deaf, and may use more memory."""
        if not self._deaf_s:
            return False
        most = self._server.config.client.output_buffer_bytes_max
        return self._registry.held_bytes < most - max(most // 16, SPARE_BYTES_MIN)

    @property
    def _reads_ahead(self) -> bool:
        if not self._writable:
            return self._has_room
        return (
            self._queue.waits
            and self._is_blocked()
            and self._registry.held_bytes < self._server.config.client.output_buffer_bytes_max // 2
        )

    def _is_blocked(self, *, forever: bool = False) -> bool:
        """Tell whether a blocking command waits for a key, perhaps without a timeout."""
        raise NotImplementedError

    def watch_input(self) -> None:
        """Close a client that cannot send its requests behind a blocking command. Call this once a second.

        Its program may be the one that would push. And if it left unseen, it would still take an element.
        """
        if self._queue.waits:
            self.resume_reading()
        is_stuck = not self._reading and self._queue.full and self._is_blocked(forever=True)
        self._stuck_s = self._stuck_s + 1 if is_stuck else 0
        if self._stuck_s >= DEAF_S_MAX:
            self._warn(
                f"closed: it was blocked for {DEAF_S_MAX} s with more requests waiting than the node can "
                "keep. Block on a connection of its own, or raise client.output_buffer_bytes_max"
            )
            self._server.output_limits.closed += 1
            self.abort()

    def _throttle(self) -> bool:
        """Tell whether too many writes wait. If so, the registry calls `resume_reading` later."""
        if not self._upstream.is_congested:
            return False
        self._registry.throttle(self)
        return True

    def _pause_reading(self) -> None:
        if self._reading and not self.ending.is_closing and self._transport is not None:
            self._reading = False
            self.set_reading(self._transport, False)

    def set_reading(self, transport: asyncio.Transport, reads: bool) -> None:
        if reads:
            transport.resume_reading()
        else:
            transport.pause_reading()

    def send(self, transport: asyncio.Transport, data: bytes) -> None:
        self._write_socket(transport, data)

    def _write_socket(self, transport: asyncio.Transport, data: bytes) -> None:
        if self._withheld:
            data, self._withheld = self._withheld + data, b""
        transport.write(data)
        if self._behind:
            self._unread.add(len(data))
            self._weigh()

    def _weigh(self) -> None:
        """Update the memory that this client uses, and enforce the limits."""
        registry = self._registry
        most = self._server.config.client.output_buffer_bytes_max
        unread = self._unread.memory_bytes(self.output_bytes) if self._behind else 0
        messages = 0 if self._messages is None else len(self._messages)
        self._count_held(unread + messages + self._queue.memory_bytes)
        if unread > most // 2:
            self._warn(
                "has too many unread replies. Its next commands wait until it has read some of them. See "
                "client.output_buffer_bytes_max"
            )
        if unread > most // 2 or (unread and registry.held_bytes > most // 4 * 3 and not self._gains_room()):
            self._writable = False
        if not self._writable and not self._has_room:
            self._pause_reading()
        if registry.held_bytes > most:
            registry.relieve()

    def _gains_room(self) -> bool:
        """Tell whether the replies of a deaf client would take less memory than its requests."""
        return self._has_room and self.output_bytes_total < self.input_bytes - self._queue.input_bytes

    def _count_held(self, held: int) -> None:
        self._registry.held_bytes += held - self.held_bytes
        self.held_bytes = held

    def _warn(self, text: str) -> None:
        """Log a problem with this client. The port is left out, so that `LimitedLog` recognises
        repetitions."""
        self._server.limited_log.warn(f"client at {host_of(self.address)} {text}")

    # -- Closing -------------------------------------------------------------------------------------

    def _when_idle(self) -> None:
        """Close the connection if the client, the server or an error has asked for that. No bundle is in
        flight."""
        if self._transport is None:
            return
        if self._parser.error is not None and not self._queue.commands and not self.ending.is_closing:
            self._close_after_violation()
        elif self.ending.is_closing or (not self.ending.expects_input and self._queue.empty):
            self.close_socket(self._transport)

    def close_socket(self, transport: asyncio.Transport) -> None:
        if self.ending.lingers and transport.can_write_eof() and not transport.is_closing():
            self.ending.take(Event.CLOSE)
            transport.write_eof()
            asyncio.get_running_loop().call_later(LINGER_S, transport.close)
        else:
            transport.close()

    def _close_after_violation(self) -> None:
        """Close the connection because of an invalid request. All commands before it have been answered."""
        violation = self._parser.error
        assert violation is not None, "the caller has checked this"
        if self.ending.is_closing or self._transport is None:
            return
        self.ending.take(Event.CLOSE)
        hint = ""
        if "invalid bulk length" in violation.text:
            hint = (
                f". A value may be longer than client.bulk_bytes_max ({self._parser.limits.bulk_bytes_max})"
            )
        self._warn(f"closed: {violation.text!r}{hint}")
        if violation.reply is not None and self.reply_mode == "on":
            self.send(self._transport, encode(violation.reply, self.protocol))
        self.close_socket(self._transport)
