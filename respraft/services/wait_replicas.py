"""How many other nodes have the writes that a client has sent. WAIT and WAITAOF ask this, and changes of the
ACL wait for all nodes.

A majority has every acknowledged write on disk, so for that many nodes the answer comes at once. For more,
this node asks the others which log entry they have applied. It repeats the question until enough of them have
the writes, or until the client's time is over.
"""

import asyncio
import struct
from collections.abc import Callable, Iterable
from typing import Final, Protocol

from respraft.node.interface import BusReceiver
from respraft.raft.message import COUNT_MAX, Index, NodeId
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.runtime.bus import Send
from respraft.runtime.deferred import Deferred

ASK_MIN_S: Final = 0.002
"""Pause between the first two questions. It doubles each time."""

ASK_MAX_S: Final = 1.0
"""The longest pause. A client may wait forever, for example for a node that is down."""

ALL_MS: Final = 1000
"""How long to wait for all nodes. One may stall, though its link is up."""

_INDEX: Final = struct.Struct("<Q")


class Loop(Protocol):
    """The part of an event loop that is used here."""

    def call_later(self, delay: float, callback: Callable[..., None], *args: object) -> asyncio.Handle: ...


class _Wait:
    """A client that is blocked in WAIT or WAITAOF."""

    def __init__(self, index: Index, count: int | None, make_reply: Callable[[int], Reply]) -> None:
        self.index = index
        self.count = count  # None: all connected nodes, and they must have applied the writes.
        self.make_reply = make_reply
        self.reply = Deferred()
        self.timer: asyncio.Handle | None = None


class ReplicaWaits(BusReceiver):
    topic = b"p"

    def __init__(
        self,
        loop: Loop,
        *,
        send: Send,
        applied_index: Callable[[], Index],
        guaranteed: Callable[[], int],
        report_commit: Callable[[NodeId], None] = lambda _follower: None,
        is_awaited: Callable[[NodeId], bool] = lambda _peer: True,
    ) -> None:
        """Begin without blocked clients.

        Args:
            loop: For timeouts, and for repeated questions.
            send: Sends a bus message.
            applied_index: Returns the last entry that this node has applied.
            guaranteed: Returns how many other nodes have each acknowledged write.
            report_commit: If this node leads, it tells a follower of all commits, without waiting for a tick.
            is_awaited: Whether `wait_for_all` waits for a node.
        """
        self._loop = loop
        self._send_to = send
        self._applied_index = applied_index
        self._guaranteed = guaranteed
        self._report_commit = report_commit
        self._is_awaited = is_awaited
        self._positions: dict[NodeId, Index] = {}  # What the connected nodes have applied at least.
        self._waits: dict[object, _Wait] = {}  # By client.
        self._question: asyncio.Handle | None = None  # The next one.
        self._pause_s = ASK_MIN_S  # Before the next question.

    def __len__(self) -> int:
        return len(self._waits)

    def __contains__(self, client: object) -> bool:
        return client in self._waits

    def wait(
        self, client: object, count: int, timeout_ms: int, make_reply: Callable[[int], Reply]
    ) -> Reply | Deferred:
        """Wait until `count` other nodes have everything that this node has applied.

        Args:
            client: The connection that waits.
            count: Of nodes.
            timeout_ms: 0: forever.
            make_reply: Gets the number of nodes that have the writes, and returns the reply.
        """
        return self._begin(client, _Wait(self._applied_index(), count, make_reply), timeout_ms)

    def wait_for_all(self, reply: Reply) -> Reply | Deferred:
        """Return a reply when all connected nodes have applied everything that this node has applied, or
        after `ALL_MS`."""
        wait = _Wait(self._applied_index(), None, lambda _count: reply)
        return self._begin(object(), wait, ALL_MS)  # Nothing can unblock it.

    def unblock(self, client: object, error: ReplyError | None) -> bool:
        """End the wait of a client. Return whether it waits. None: as after a timeout."""
        waits = client in self._waits
        if waits:
            self._finish(client, error)
        return waits

    def close(self) -> None:
        """End all waits, because this node stops."""
        for client in list(self._waits):
            self._finish(client)

    # -- BusReceiver ---------------------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        self._positions[peer] = 0

    def link_down(self, peer: NodeId) -> None:
        self._positions.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Answer the question of another node, or take its answer."""
        if not data:
            self._send_to(sender, _INDEX.pack(self._applied_index()))
            return
        if len(data) != _INDEX.size:
            raise ValueError("it has no log index")
        [index] = _INDEX.unpack(data)
        if index > COUNT_MAX:
            raise ValueError(f"it has log index {index}")
        if sender in self._positions:
            self._positions[sender] = index
        guaranteed = self._guaranteed()
        for client in [client for client, wait in self._waits.items() if self._is_over(wait, guaranteed)]:
            self._finish(client)

    # -- Private -------------------------------------------------------------------------------------

    def _begin(self, client: object, wait: _Wait, timeout_ms: int) -> Reply | Deferred:
        if self._is_over(wait, self._guaranteed()):
            return wait.make_reply(self._count(wait))
        self._waits[client] = wait
        if timeout_ms:
            wait.timer = self._loop.call_later(timeout_ms / 1000, self._finish, client)
        if self._question is None or self._pause_s > ASK_MIN_S:  # Otherwise the next question comes soon.
            if self._question is not None:
                self._question.cancel()
            self._ask(ASK_MIN_S)
        return wait.reply

    def _is_over(self, wait: _Wait, guaranteed: int) -> bool:
        if wait.count is None:
            return all(at >= wait.index or not self._is_awaited(peer) for peer, at in self._positions.items())
        if wait.count <= guaranteed:
            return True
        return wait.count <= len(self._positions) and self._have(wait) >= wait.count

    def _have(self, wait: _Wait) -> int:
        return sum([position >= wait.index for position in self._positions.values()])

    def _count(self, wait: _Wait) -> int:
        """Return how many other nodes have what a client waits for."""
        return max(self._have(wait), self._guaranteed())

    def _ask(self, pause_s: float) -> None:
        self._question = None
        if self._waits:
            for peer in self._positions:
                self._report_commit(peer)
                self._send_to(peer, b"")
            self._pause_s = pause_s
            self._question = self._loop.call_later(pause_s, self._ask, min(2 * pause_s, ASK_MAX_S))

    def _finish(self, client: object, error: ReplyError | None = None) -> None:
        wait = self._waits.pop(client)
        if wait.timer is not None:
            wait.timer.cancel()
        wait.reply.resolve(wait.make_reply(self._count(wait)) if error is None else error)


def guaranteed_replicas(voters: Iterable[NodeId], node_id: NodeId) -> int:
    """Return how many other nodes have each acknowledged write: a majority of the voters, with or without
    this node."""
    voters = list(voters)
    return len(voters) // 2 + (node_id not in voters) if voters else 0
