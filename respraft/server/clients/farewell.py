"""A node that is about to be removed closes its direct clients between two commands, while it still serves.

A command that meets the removal cannot run, and some drivers never resend one, such as redis-py in Sentinel
mode. But all reconnect if they find a connection closed.

    the node with RAFT.NODE REMOVE:  LEAVE ─┐                                            ┌─> removes it
    the node to remove:                     └─> transfers leadership, closes clients ─> LEFT

The wait has a limit, so a lost message or a node of an older release costs only this protection.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, Protocol

from respraft.node.interface import BusReceiver
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, NodeId
from respraft.server.runtime.bus import Send

LEAVE: Final = b"?"
LEFT: Final = b"!"

NEXT_REPLY_S: Final = 0.3
"""A client is closed with its next reply, or if it is idle for so long. Only then can a command cross."""

WAIT_S: Final = 2.5
"""Limit for the wait for LEFT. It covers a switchover (`switchover.py`)."""


class Leaver(Protocol):
    is_leaving: bool
    """The connection closes with the next reply after which nothing is under way."""

    def leave_if_idle(self) -> None: ...


class Farewell(BusReceiver):
    def __init__(
        self,
        node: ConsensusNode[Any],
        send: Send,
        *,
        clients: Callable[[], Sequence[Leaver]],
        switchover: Callable[[], Awaitable[None]],
    ) -> None:
        """`clients` returns those to close. `switchover` ends when all nodes name the new leader."""
        self._node = node
        self._send = send
        self._clients = clients
        self._switchover = switchover
        self._awaited: dict[NodeId, asyncio.Event] = {}
        self._leaving: dict[NodeId, asyncio.Task[None]] = {}  # By the node that has asked.

    async def prepare(self, node_id: NodeId) -> None:
        """Let a member close its clients, unless it is down, or its removal will be refused."""
        if not self._is_removable(node_id):
            return
        left = self._awaited.setdefault(node_id, asyncio.Event())
        self._tell(node_id, LEAVE)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await left.wait()

    def link_up(self, peer: NodeId) -> None:
        """Do nothing: the wait has a limit."""

    def link_down(self, peer: NodeId) -> None:
        """Wait no longer for that node."""
        self.on_bus_message(peer, LEFT)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        if data == LEFT and sender in self._awaited:
            self._awaited.pop(sender).set()
        elif data == LEAVE and sender not in self._leaving:
            self._leaving[sender] = asyncio.get_running_loop().create_task(self._leave(sender))

    def _is_removable(self, node_id: NodeId) -> bool:
        replica = self._node.replica
        members, running = replica.membership.newest, {self._node.node_id, *replica.membership.linked}
        if members is None or not members.settled or replica.leader == NOBODY:
            return False
        voters = set(members.voters()) - {node_id}
        return node_id in running & members.ids() and 2 * len(voters & running) > len(voters)

    async def _leave(self, asker: NodeId) -> None:
        try:
            if self._clients():
                await self._node.hand_over()  # Otherwise the sentinels would send them back.
                await self._switchover()
                clients = self._clients()
                for client in clients:
                    client.is_leaving = True
                await asyncio.sleep(NEXT_REPLY_S)
                for client in clients:
                    client.leave_if_idle()
            self._tell(asker, LEFT)
        finally:
            del self._leaving[asker]

    def _tell(self, node_id: NodeId, data: bytes) -> None:
        if node_id == self._node.node_id:
            self.on_bus_message(node_id, data)
        else:
            self._send(node_id, data)
