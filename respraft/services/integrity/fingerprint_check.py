"""Compares *fingerprints*, the checksums of recent writes, between nodes, and gives up a state that differs.

    each node   sends its newest fingerprint to all peers, ten times a second while it applies entries
    a receiver  compares it with its own fingerprint after the same entry
                if they differ, sends its own one for that entry to all peers, once

So nodes that disagree soon have the fingerprints of all nodes for one entry, and the majority decides, as in
`consistency_check.py`. A fingerprint for an entry that the receiver has not applied is dropped. The sender
then gets the receiver's fingerprint later, and compares. Raft's acknowledgements cannot carry it: they
precede applying, and reach only the leader.
"""

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from respraft.bootstrap.members import voters_of
from respraft.node.node import ConsensusNode
from respraft.raft.message import Count, Index, NodeId
from respraft.runtime.bus import Send, decoded
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.services.integrity.consistency_check import MANUAL, VERSION_CHARACTERS_MAX, judge
from respraft.status import metrics
from respraft.status.node_status import NodeStatus

REPORT_S: Final = 0.1
"""How often a node sends its fingerprint."""

PATIENCE_S: Final = 3.0
"""If a voter differs from this node for so long and no majority decides, this node raises an alarm."""

DISPUTES_MAX: Final = 64
"""Entries for which the fingerprints of peers are kept, because one of them differs."""

GIVEN_UP: Final = b""
"""A bus message that the sender has given up its state. All other bus messages have a fingerprint."""

_log: Final = logging.getLogger("respraft.server")


class Report(msgspec.Struct, array_like=True, frozen=True):
    """A node's fingerprint after one entry."""

    version: Annotated[str, Meta(max_length=VERSION_CHARACTERS_MAX)]
    since: Index
    """The entry that began its series."""
    index: Index
    value: Count


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Report).decode


class FingerprintCheck(Service):
    """Reports the fingerprints of this node, and judges those of its peers."""

    name = "fingerprint check"
    topic = b"f"

    def __init__(
        self,
        node: ConsensusNode[Any],
        *,
        send: Send,
        give_up: Callable[[], None],
        clock_s: Callable[[], float] = time.monotonic,
        manual: str = MANUAL,
    ) -> None:
        """Begin without peers.

        Args:
            node: This node.
            send: Sends a bus message.
            give_up: Stops serving clients until a snapshot has replaced the state.
            clock_s: Monotonic.
            manual: Where the operator reads on.
        """
        self._node = node
        self._own = node.replica.fingerprints
        self._send_to = send
        self._give_up = give_up
        self._clock_s = clock_s
        self._manual = manual
        self._connected: set[NodeId] = set()
        self._reported: Index = 0
        self._disputes: dict[Index, dict[NodeId, int]] = {}
        self._differing: dict[NodeId, float] = {}  # Peers that no majority has judged, and since when.
        self._wrong: set[NodeId] = set()  # Peers that a majority has found wrong.
        self._has_news = asyncio.Event()
        self.undecided = False
        """Voters have different fingerprints, and no majority has the same one."""

    def start(self, jobs: Jobs) -> None:
        jobs.repeat(REPORT_S, self._report_and_rest)

    def in_status(self, status: NodeStatus) -> NodeStatus:
        return replace(status, data_differs=True) if self.undecided else status

    async def _report_and_rest(self) -> None:
        has_applied = self._node.replica.applied_index != self._reported
        self.tick()
        if not (has_applied or self._differing):
            self._has_news.clear()
            self._node.driver.after_apply = self._has_news.set
            await self._has_news.wait()
            self._node.driver.after_apply = None

    def tick(self) -> None:
        """Send the newest fingerprint, and raise the alarm if it is due."""
        index = self._node.replica.applied_index
        if index != self._reported:
            if self._reported < self._own.closed[1]:  # Or the last writes of a series would go unchecked.
                self._report(self._own.closed[1])
            self._reported = index
            self._report(index)
        limit_s = self._clock_s() - PATIENCE_S
        overdue = sorted(peer for peer, since_s in self._differing.items() if since_s <= limit_s)
        if overdue and not self.undecided:
            metrics.FINGERPRINT_MISMATCHES.inc()
            _log.critical(
                "this node's fingerprint differs from that of node %d, and no majority has the same: writes "
                "had different results. No node can know which data is right. Start the nodes that are down, "
                "or see %s",
                overdue[0],
                self._manual,
            )
        self.undecided = bool(overdue)

    def link_up(self, peer: NodeId) -> None:
        """The peer has missed what was sent so far."""
        self._connected.add(peer)
        self._reported = 0
        self._disputes.clear()
        self._has_news.set()

    def link_down(self, peer: NodeId) -> None:
        self._connected.discard(peer)
        self._differing.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the fingerprint of another node. Raises ValueError if it makes no sense."""
        if data == GIVEN_UP:  # This node may not have all the fingerprints that have decided.
            self._found_wrong(sender)
            return
        report = decoded(_decode, data)
        own = self._own_at(report.index)
        if own is None or (report.version, report.since) != (
            self._own.version,
            self._own.series_at(report.index),
        ):
            return
        if report.value == own:
            self._differing.pop(sender, None)
            self._wrong.discard(sender)
        else:
            if sender not in self._wrong and sender in voters_of(self._node):
                self._differing.setdefault(sender, self._clock_s())
                self._has_news.set()
            self._dispute(report.index)
        if report.index in self._disputes:
            self._disputes[report.index][sender] = report.value
            self._judge(report.index, own)

    def _own_at(self, index: Index) -> int | None:
        """Return this node's fingerprint, unless it has given up its state."""
        return None if self._node.replica.snapshots.state_is_wrong else self._own.at(index)

    def _report(self, index: Index) -> None:
        value = self._own_at(index)
        if value is not None:
            self._broadcast(_encode(Report(self._own.version, self._own.series_at(index), index, value)))

    def _broadcast(self, data: bytes) -> None:
        for peer in sorted(self._connected):
            self._send_to(peer, data)

    def _dispute(self, index: Index) -> None:
        if index not in self._disputes:
            if len(self._disputes) == DISPUTES_MAX:
                del self._disputes[next(iter(self._disputes))]
            self._disputes[index] = {}
            self._report(index)

    def _judge(self, index: Index, own: int) -> None:
        node_id = self._node.node_id
        values = {peer: b"%d" % value for peer, value in {**self._disputes[index], node_id: own}.items()}
        wrong = judge(values, voters_of(self._node)).wrong
        if node_id in wrong:
            metrics.FINGERPRINT_MISMATCHES.inc()
            _log.critical(
                "this node's fingerprint differs from that of the majority after entry %d: a write had "
                "another result here. This node serves no clients until it has copied the data of the leader",
                index,
            )
            self._differing.clear()
            self._disputes.clear()
            self._give_up()
            self._broadcast(GIVEN_UP)
            return
        for peer in wrong:
            self._found_wrong(peer)

    def _found_wrong(self, peer: NodeId) -> None:
        self._differing.pop(peer, None)
        if peer not in self._wrong:
            self._wrong.add(peer)
            metrics.FINGERPRINT_MISMATCHES.inc()
            _log.error(
                "node %d's fingerprint differs from that of the majority: a write had another result there. "
                "It copies the data of the leader by itself",
                peer,
            )
