"""A node that is about to be removed closes its direct clients between two commands, while it still serves.

A command that meets the removal cannot run, and some drivers never resend one, such as redis-py in Sentinel
mode. But all reconnect if they find a connection closed.

    the node with RAFT.NODE REMOVE:  CHECK ─┐           ┌─> LEAVE ─┐                  ┌─> removes it
    the leader:                             └─> ALLOWED ┘          │                  │
    the node to remove:                                            └─> closes ─> LEFT ┘

A leader transfers leadership before it closes. So the check comes first: its successor would not know yet
which voters are down. The wait has a limit, so a lost message costs only this protection.
"""

import asyncio
import contextlib
from collections.abc import Callable, Sequence
from typing import Any, Final, Protocol

from respraft.node.node import ConsensusNode
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send
from respraft.runtime.jobs import Tasks
from respraft.runtime.services import Service

# The id of the node to remove follows each of these.
CHECK: Final = b"c"
ALLOWED: Final = b"+"
REFUSED: Final = b"-"
LEAVE: Final = b"?"
LEFT: Final = b"!"

NEXT_REPLY_S: Final = 0.3
"""A client is closed with its next reply, or if it is idle for so long. Only then can a command cross."""

WAIT_S: Final = 2.5
"""Limit for the wait for LEFT. It covers a switchover (`switchover.py`), or `GROUPS_S`."""

GROUPS_S: Final = 1.5
"""Limit for the wait until the other groups of a sharded cluster know the new leader."""


class Leaver(Protocol):
    def leave_with_next_reply(self) -> None:
        """Close with the next reply after which nothing is under way."""

    def leave_if_idle(self) -> None: ...


class Ports(Protocol):
    """`server/ports.py` implements it."""

    def leavers(self) -> Sequence[Leaver]: ...

    async def await_agreement(self, seconds: float) -> None: ...

    def redirect_clients(self, is_on: bool) -> None: ...


class Farewell(Service):
    name = "farewell"
    topic = b"x"

    def __init__(self, node: ConsensusNode[Any], send: Send, ports: Callable[[], Ports]) -> None:
        self._node = node
        self._send = send
        self._ports = ports
        self._awaited: dict[NodeId, asyncio.Event] = {}
        self._askers: set[NodeId] = set()
        self._tasks = Tasks()

    async def stop(self) -> None:
        self._tasks.cancel()

    async def prepare(self, node_id: NodeId) -> None:
        """Let a member close its clients, unless it is down, or its removal will be refused."""
        leader = self._node.replica.leader
        if not (self._is_reachable(leader) and self._is_reachable(node_id)):
            return
        ended = self._awaited.setdefault(node_id, asyncio.Event())
        self._tell(leader, CHECK, node_id)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await ended.wait()
        self._end(node_id)

    def link_down(self, peer: NodeId) -> None:
        """Wait no longer for that node."""
        self._end(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        kind, node_id = data[:1], int(data[1:])
        if kind == CHECK:
            is_allowed = self._node.replica.membership.would_remove(node_id)
            self._tell(sender, ALLOWED if is_allowed else REFUSED, node_id)
        elif kind == ALLOWED and node_id in self._awaited:
            self._tell(node_id, LEAVE, node_id)
        elif kind == LEAVE and sender not in self._askers:
            self._askers.add(sender)
            self._tasks.spawn(self._leave(sender))
        elif kind in (REFUSED, LEFT):
            self._end(node_id)

    def _end(self, node_id: NodeId) -> None:
        if node_id in self._awaited:
            self._awaited.pop(node_id).set()

    def _is_reachable(self, node_id: NodeId) -> bool:
        return node_id == self._node.node_id or node_id in self._node.replica.membership.linked

    async def _leave(self, asker: NodeId) -> None:
        ports = self._ports()
        try:
            if ports.leavers():
                await self._node.hand_over()  # Otherwise the sentinels would send them back.
                await ports.await_agreement(GROUPS_S)
                self._tasks.spawn(self._redirect_meanwhile(ports))
                clients = ports.leavers()
                for client in clients:
                    client.leave_with_next_reply()
                await asyncio.sleep(NEXT_REPLY_S)
                for client in clients:
                    client.leave_if_idle()
            self._tell(asker, LEFT, self._node.node_id)
        finally:
            self._askers.remove(asker)

    async def _redirect_meanwhile(self, ports: Ports) -> None:
        """Answer with MOVED (`draining.py`), because a Cluster driver would connect here again."""
        ports.redirect_clients(True)
        await asyncio.sleep(WAIT_S)
        ports.redirect_clients(self._node.replica.readiness.draining)  # The removal may have been refused.

    def _tell(self, to: NodeId, kind: bytes, removed: NodeId) -> None:
        deliver = self.on_bus_message if to == self._node.node_id else self._send
        deliver(to, b"%b%d" % (kind, removed))
