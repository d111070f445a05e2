"""All that differs between a direct connection and a link from a proxy.

`ClientConnection` calls these methods, and implements them for a socket of its own. `ProxiedConnection`
replaces them and nothing else. `FramedConnection` replaces only callbacks of `asyncio.Protocol`.
"""

import asyncio
from typing import Protocol

from respraft.engine.catalog.definition import Definition
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import Command
from respraft.server.connections.pending import Awaited, Submitted


class Carrier(Protocol):
    # -- The course of a command ---------------------------------------------------------------------

    def run_commands(self) -> None:
        """Run parsed commands until one waits, or the turn is over. None is under way."""

    def admits(self, definition: Definition, args: Command) -> bool:
        """Tell whether a local command runs now. If not, the connection now waits or closes."""

    def before_shelving(self) -> None:
        """Note that a command is about to wait for a move or an index."""

    def propose(self, bundle: Bundle) -> Refusal | None:
        """Give a bundle to the replica, now or later."""

    def is_under_way(self, bundle: Bundle) -> bool:
        """Tell whether the replica has a proposed bundle, so that it counts as in flight."""

    def answer(self, answer: Answer) -> None:
        """End the wait for a bundle or a local command."""

    def screen(self, pending: Submitted | Awaited, answer: Answer) -> Answer | None:
        """Return the part of an answer that is meant for the client. None: the connection has ended."""

    # -- The socket ----------------------------------------------------------------------------------

    @property
    def output_bytes(self) -> int:
        """Size of the replies that the socket has not accepted."""

    def send(self, transport: asyncio.Transport, data: bytes) -> None:
        """Send whole replies or messages."""

    def push(self, data: bytes) -> None:
        """Send messages, unless they are held or the connection closes."""

    def set_reading(self, transport: asyncio.Transport, reads: bool) -> None:
        """Let more requests come, or stop them."""

    def watch_output(self) -> None:
        """Look whether the client reads its replies."""

    # -- The end -------------------------------------------------------------------------------------

    def hand_over(self) -> None:
        """Let a proxy continue the connection elsewhere if it is closed next."""

    def close_after_reply(self) -> None:
        """Execute no more commands, and end the connection for good."""

    def hang_up(self) -> bytes:
        """Close in place of a reply, and return no bytes."""

    def close_socket(self, transport: asyncio.Transport) -> None:
        """Close after the replies so far. No command is under way."""

    def abort(self) -> None:
        """Close at once."""
