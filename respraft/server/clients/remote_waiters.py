"""Nodes tell each other of their blocked clients, so that the one that has waited longest is served first.

For each *line*, which is a key and a queue, a node announces its first waiters on the bus: since when each
one waits, in the log's time, and how many elements it takes. All nodes compare the same numbers, so they
agree on the order. A node leaves enough elements for the older waiters of other nodes (`wait_queues.py`).
This only delays tries, so a lost or late message cannot make a reply wrong.

* **When to announce.** If several nodes have waiters in a line, a node says at once that one has left, and
  that it has its first one. Otherwise new lines are gathered for `GATHER_S`, and other changes until the next
  tick. Such an announcement is too old, so it holds back the first waiter of another node. The announcement
  of that waiter gets the present one as an answer.
* **A node that does not take its element** is hung, behind or cut off. After `PATIENCE_S` the others ignore
  all its waiters, until it reports that it has caught up.
* **Messages are numbered.** After a gap, a node forgets the waiters of the sender, and asks for all of them.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from itertools import islice
from typing import Final, TypeAlias

import msgspec

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.runtime.bus import Send, decoded
from respraft.server.clients.blocked_client import Line, Owner

LINES_MAX: Final = 10_000
"""Lines that a node announces, and knows of each other node. Beyond that, the line that has not changed for
longest is withdrawn. The next change of its key announces it again."""

NAME_BYTES_MAX: Final = 1024
"""A line whose key and group are longer together is not announced."""

MESSAGE_BYTES: Final = 32 << 10
"""A message ends after about so many bytes, which are 1 ms of work."""

PATIENCE_S: Final = 0.5
"""For so long an element is left for a waiter of another node."""

GATHER_S: Final = 0.01
"""Pause between two messages that are not urgent."""

TICK_S: Final = 1.0

Waiter: TypeAlias = tuple[int, int]
"""Since when it waits, and how many elements it removes at most."""


class Announcement(msgspec.Struct, array_like=True):
    number: int
    """1: the receiver forgets all lines of the sender."""
    applied_index: int
    wants_all: bool
    """The sender has missed a message of the receiver."""
    lines: list[tuple[Line, list[Waiter]]]
    """The first waiter has waited longest. Without waiters, the line is withdrawn."""
    watched: list[Line] = []
    """The sender has no waiters in these lines, but wants their changes at once."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Announcement).decode


class Peer:
    """What this node knows of another one."""

    __slots__ = ("applied_index", "has_gap", "lines", "must_reach", "number")

    def __init__(self) -> None:
        self.lines: dict[Line, None] = {}
        self.number = 0
        """Of its last message."""
        self.has_gap = False
        self.applied_index = 0
        self.must_reach = 0
        """Its waiters are ignored until it reports this applied index. 0: they count."""


class RemoteWaiters(BusReceiver):
    """The blocked clients of the other nodes, and the announcements of this node's own."""

    topic = b"l"

    def __init__(
        self,
        owner: Owner,
        loop: asyncio.AbstractEventLoop,
        send: Send,
        own_waiters: Callable[[Line], list[Waiter]],
        on_change: Callable[[Line], None],
    ) -> None:
        """Begin without peers.

        Args:
            owner: The server.
            loop: For timers.
            send: Sends a bus message.
            own_waiters: Returns the announcement for a line.
            on_change: Gets each line whose remote waiters have changed. It must not announce anything.
        """
        self._owner = owner
        self._loop = loop
        self._send = send
        self._own_waiters = own_waiters
        self._on_change = on_change
        self.lines: dict[Line, dict[NodeId, list[Waiter]]] = {}
        """The waiters of other nodes, also those that are ignored."""
        self._peers: dict[NodeId, Peer] = {}
        self._linked: dict[NodeId, None] = {}
        self._holds: dict[Line, tuple[tuple[int, NodeId], asyncio.TimerHandle]] = {}
        self._told: dict[Line, list[Waiter]] = {}  # The line that has not changed for longest comes first.
        self._has_dropped = False  # A line may be missing there, because of `LINES_MAX`.
        # Lines that have changed. They are announced in this pass, after `GATHER_S`, or at the next tick.
        self._urgent: dict[Line, None] = {}
        self._gathered: dict[Line, None] = {}
        self._outdated: dict[Line, None] = {}
        # Lines in which another node has had waiters beside ours: since the last tick, and before it.
        self._shared: set[Line] = set()
        self._shared_before: set[Line] = set()
        self._number = 0  # Of the last message.
        self._must_repeat = False  # A peer wants all lines.
        self._has_news = False  # Lines were sent since the last tick. Only another message shows their loss.
        self._sends = self._gathers = self._ticks = False  # These callbacks are going to run.

    # -- The waiters of other nodes ------------------------------------------------------------------

    def waiters(self, line: Line) -> list[Waiter]:
        """Return the waiters that count. The first one has waited longest."""
        found: list[Waiter] = []
        for node, waiters in self.lines.get(line, {}).items():
            if not self._peers[node].must_reach:
                found = sorted(found + waiters) if found else waiters
        return found

    def first(self, line: Line) -> tuple[int, NodeId] | None:
        """Return since when the first waiter that counts has waited, and its node."""
        nodes = self.lines.get(line)
        if nodes is None:
            return None
        firsts = [(each[0][0], node) for node, each in nodes.items() if not self._peers[node].must_reach]
        return min(firsts, default=None)

    def has_older(self, line: Line, since_ms: int) -> bool:
        first = self.first(line)
        return first is not None and first[0] < since_ms

    def watch(self, line: Line) -> None:
        """Ask the other nodes to announce the changes of a line at once, until their second tick."""
        self._broadcast([], watched=[line])

    def hold(self, line: Line) -> None:
        """Note that a client of this node leaves an element for the first remote waiter."""
        first, hold = self.first(line), self._holds.get(line)
        if first is not None and (hold is None or hold[0] != first):
            self.end_hold(line)
            self._holds[line] = first, self._loop.call_later(PATIENCE_S, self._lose_patience, line)

    def end_hold(self, line: Line) -> None:
        if self._holds and (hold := self._holds.pop(line, None)) is not None:
            hold[1].cancel()

    def _lose_patience(self, line: Line) -> None:
        first = self._holds.pop(line)[0]
        if self.first(line) == first and not self._owner.holds_writes():  # No node can pass a long write.
            self.ignore(first[1])
        else:
            self._report([line])

    def ignore(self, node: NodeId) -> None:
        """Ignore the waiters of a node until it has caught up."""
        peer = self._peers[node]
        peer.applied_index, peer.must_reach = 0, max(1, self._owner.applied_index)
        self._start_ticks()
        self._report(peer.lines)

    def _report(self, lines: Iterable[Line]) -> None:
        for line in lines:
            self._on_change(line)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take an announcement."""
        message = decoded(_decode, data)
        peer = self._peers.get(sender) or self._peers.setdefault(sender, Peer())
        if message.number == 1 or message.number != peer.number + 1:
            self._forget(sender, peer)
            peer.has_gap = message.number != 1
        peer.number, peer.applied_index = message.number, message.applied_index
        self._must_repeat |= message.wants_all
        if peer.has_gap or message.wants_all:
            self._start_ticks()
        for line, waiters in message.lines:
            if not waiters:
                self._remove(sender, peer, line)
            elif line in peer.lines or len(peer.lines) < LINES_MAX:
                peer.lines[line] = None
                self.lines.setdefault(line, {})[sender] = waiters
                if line in self._outdated or line in self._gathered:
                    self._send_soon(line)
        for line in message.watched:
            self._share(line)
            if line in self._outdated:
                self._send_soon(line)
        self._report([line for line, _ in message.lines])

    def _remove(self, node: NodeId, peer: Peer, line: Line) -> None:
        if line in peer.lines:
            del peer.lines[line], self.lines[line][node]
            if not self.lines[line]:
                del self.lines[line]

    def _forget(self, node: NodeId, peer: Peer) -> None:
        lines = list(peer.lines)
        for line in lines:
            self._remove(node, peer, line)
        self._report(lines)

    def link_up(self, peer: NodeId) -> None:
        """Tell a node of all waiters, and ask for its own if they are unknown."""
        self._linked[peer] = None
        known = self._peers.setdefault(peer, Peer())
        known.has_gap |= not known.number
        self._repeat()

    def link_down(self, peer: NodeId) -> None:
        """Forget the waiters of a node that may be dead."""
        self._linked.pop(peer, None)
        if (known := self._peers.pop(peer, None)) is not None:
            self._forget(peer, known)

    # -- The waiters of this node --------------------------------------------------------------------

    def joined(self, line: Line) -> None:
        """Announce a new waiter."""
        if line not in self._told:
            if self._is_shared(line):
                self._send_soon(line)
            elif len(line[0][1]) + len(line[1][1] or b"") <= NAME_BYTES_MAX:
                self._gather(line)
        elif self._is_shared(line):
            self._gather(line)
        else:
            self._outdated[line] = None

    def left(self, line: Line, *, is_last: bool) -> None:
        """Announce that a waiter has gone."""
        if is_last:
            self.end_hold(line)
        if line not in self._told:
            if is_last:
                self._gathered.pop(line, None)
        elif self._is_shared(line):
            self._send_soon(line)
        else:
            self._outdated[line] = None

    def key_changed(self, line: Line) -> None:
        """Announce a line again if it was dropped."""
        if self._has_dropped and line not in self._told:
            self.joined(line)

    def _is_shared(self, line: Line) -> bool:
        if line in self.lines:
            self._share(line)
        return line in self._shared or line in self._shared_before or line in self.lines

    def _share(self, line: Line) -> None:
        if len(self._shared) < LINES_MAX:
            self._shared.add(line)

    def _send_soon(self, line: Line) -> None:
        self._urgent[line] = None
        if not self._sends:
            self._sends = True
            self._loop.call_soon(self._send_urgent)

    def _send_urgent(self) -> None:
        self._sends = False
        self._announce(self._urgent)
        if self._urgent:
            self._send_soon(next(iter(self._urgent)))

    def _gather(self, line: Line) -> None:
        self._gathered[line] = None
        if not self._gathers and self._linked:
            self._gathers = True
            self._loop.call_soon(self._send_gathered)

    def _send_gathered(self) -> None:
        self._gathers = bool(self._gathered and self._linked)
        if self._gathers:
            self._loop.call_later(GATHER_S, self._send_gathered)
            self._announce(self._gathered)

    def _announce(self, changed: dict[Line, None]) -> None:
        """Send one message with the first of these lines, and remove them."""
        lines: list[tuple[Line, list[Waiter]]] = []
        size = 0
        for line in list(islice(changed, MESSAGE_BYTES // 64 + 1)):
            for each in (self._urgent, self._gathered, self._outdated):
                each.pop(line, None)
            waiters, told = self._own_waiters(line), self._told.pop(line, [])
            if waiters:
                if len(self._told) >= LINES_MAX:
                    lines.append((self._drop_oldest(), []))
                    size += len(lines[-1][0][0][1])
                self._told[line] = waiters
            if waiters != told:
                lines.append((line, waiters))
                size += len(line[0][1]) + len(line[1][1] or b"") + 16 * len(waiters)
                if size > MESSAGE_BYTES:
                    break
        if lines:
            self._has_news = True
            self._broadcast(lines)
            self._start_ticks()

    def _drop_oldest(self) -> Line:
        line = next(iter(self._told))
        del self._told[line]
        self._outdated.pop(line, None)
        self._has_dropped = True
        return line

    def _broadcast(
        self, lines: list[tuple[Line, list[Waiter]]], *, asks: bool = False, watched: Sequence[Line] = ()
    ) -> None:
        self._number += 1
        message = Announcement(self._number, self._owner.applied_index, False, lines, list(watched))
        data = _encode(message)
        for node in list(self._linked):
            if asks and self._peers[node].has_gap:
                self._send(node, _encode(msgspec.structs.replace(message, wants_all=True)))
            else:
                self._send(node, data)

    def _repeat(self) -> None:
        """Let the others forget all lines, and announce them again."""
        lines = [*self._told, *self._gathered]
        self._told, self._outdated, self._number, self._must_repeat = {}, {}, 0, False
        self._broadcast([], asks=True)
        for line in lines:
            self._gather(line)

    def _start_ticks(self) -> None:
        if not self._ticks:
            self._ticks = True
            self._loop.call_later(TICK_S, self._tick)

    def _tick(self) -> None:
        self._ticks = False
        self._shared, self._shared_before = set(), self._shared
        for peer in self._peers.values():
            if peer.must_reach:
                counts = peer.applied_index >= peer.must_reach or not peer.lines
                peer.must_reach = 0 if counts else max(1, self._owner.applied_index)
        has_gap = any(self._peers[node].has_gap for node in self._linked)
        if self._must_repeat:
            self._repeat()
        elif self._told or self._has_news or has_gap:
            self._has_news = False
            self._broadcast([], asks=True)
        for line in self._outdated:
            self._gather(line)
        if self._told or self._shared_before or any(each.must_reach for each in self._peers.values()):
            self._start_ticks()
