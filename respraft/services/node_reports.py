"""What the nodes tell each other about themselves, so that the status page of each node shows the cluster.

Each node sends a report to the other nodes once a second. If two nodes cannot reach each other, a node that
reaches both passes their reports on. So a broken network does not look like a dead node.

A report that arrives late makes its sender's clock look slow, and its lags look small. So a report echoes the
last one of its receiver, which learns the round trip time from that. The delay is at most as long.
"""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Final, TypeAlias

import msgspec

from respraft.peer.interface import PeerStatus
from respraft.raft.message import COUNT_MAX, Index, NodeId
from respraft.runtime.bus import Send
from respraft.runtime.services import Service
from respraft.status.node_status import MemberStatus
from respraft.status.node_view import CONNECTED, FRESH_S, SILENT, STOPPED, UNKNOWN_MS, BackupStatus, NodeView

CLOCK_SAMPLES: Final = 5
"""Only the fastest of the last few reports tells the clock of their sender."""

REPORTS_BYTES_MAX: Final = 64 << 10
"""Maximum size of a bus message. It has at most one report of about 500 bytes for each member."""

NODES_MAX: Final = 100
"""A node keeps the reports of so many others. A cluster has fewer members."""


Views: TypeAlias = Callable[[NodeView, Sequence[MemberStatus], Mapping[NodeId, PeerStatus]], list[NodeView]]
"""Returns what a node knows of all members, given its own report and its links."""


class Report(msgspec.Struct, frozen=True):
    """A node, as it sees itself. Later releases may add fields that have a default."""

    node: NodeView
    """`clock_ms` is its Unix time when this was sent."""
    write_ms: float = 0.0
    """Average time for the writes of its clients in the last second. 0: there were none."""
    sent_ms: int | None = None
    """By the monotonic clock of the sender. None in a report that is passed on."""
    echo_ms: int | None = None
    """The last `sent_ms` of the receiver, plus the time since it has arrived."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(list[Report]).decode


class _Known:
    """The last report of a node."""

    def __init__(self) -> None:
        self.report: Report
        self.made_s = 0.0
        self.own_index: Index = 0  # What this node had applied at that time.
        self.direct = False
        self.clocks_ms: deque[tuple[int, int]] = deque(maxlen=CLOCK_SAMPLES)
        """The possible error, and by how much the clock of this node is ahead."""


class Reports(Service):
    """Sends the reports of one node, and keeps those of the others."""

    name = "reports"
    topic = b"r"

    def __init__(
        self,
        send: Send,
        *,
        applied_index: Callable[[], Index],
        monotonic_s: Callable[[], float] = time.monotonic,
        wall_ms: Callable[[], int] = lambda: time.time_ns() // 1_000_000,
    ) -> None:
        """Begin without reports.

        Args:
            send: Sends a bus message.
            applied_index: Returns the last entry that this node has applied.
            monotonic_s: The clock for the age of reports.
            wall_ms: Unix time.
        """
        self._send_to = send
        self._applied_index = applied_index
        self._monotonic_s = monotonic_s
        self._wall_ms = wall_ms
        self._linked: dict[NodeId, None] = {}
        self._known: dict[NodeId, _Known] = {}
        self._echoes_ms: dict[
            NodeId, int
        ] = {}  # The last `sent_ms` of each peer, less the time of its arrival.

    def send(self, own: Report) -> None:
        """Send the report of this node to the connected nodes, with the reports of nodes that they cannot
        reach."""
        self._forget_old()
        for peer in self._linked:
            lacks = set(self._known[peer].report.node.peers_down if peer in self._known else ())
            others = [self._renewed(self._known[each]) for each in lacks if self._is_direct(each)]
            now_ms = round(self._monotonic_s() * 1000)
            echo_ms = now_ms + self._echoes_ms[peer] if peer in self._echoes_ms else None
            self._send_to(peer, _encode([Report(own.node, own.write_ms, now_ms, echo_ms), *others]))

    def nodes(
        self, own: Report, members: Sequence[MemberStatus], peers: Mapping[NodeId, PeerStatus]
    ) -> list[Report]:
        """Return a report of each member. One that does not answer has only its id, address and state."""
        self._forget_old()
        found = []
        for member in members:
            peer = peers.get(member.id)
            if member.id == own.node.id:
                report = own
            elif member.id in self._known:
                report = self._renewed(self._known[member.id])
            else:
                state = _state_without_report(peer)
                report = Report(NodeView(member.id, member.client, state=state, clock_ms=own.node.clock_ms))
            clock_ms = report.node.clock_ms - own.node.clock_ms
            node = report.node.amended(address=member.client, voter=member.voter, clock_ms=clock_ms)
            if peer is not None and peer.level and not node.level_max:  # Only its handshake has told it.
                node = node.amended(level_max=peer.level)
            found.append(msgspec.structs.replace(report, node=node))
        return found

    def views(
        self, own: NodeView, members: Sequence[MemberStatus], peers: Mapping[NodeId, PeerStatus]
    ) -> list[NodeView]:
        """Return what is known of all members, and of this node even if it is none."""
        nodes = [report.node for report in self.nodes(Report(own), members, peers)]
        if all(node.id != own.id for node in nodes):
            nodes.append(own.amended(voter=not nodes, clock_ms=0))
        return nodes

    def backups(self) -> list[BackupStatus] | None:
        """Return what the other members have saved. None: a connected one has not reported yet."""
        if any(peer not in self._known for peer in self._linked):
            return None
        return [each.report.node.backups for each in self._known.values() if each.report.node.backups]

    def branch(self, own: BackupStatus | None) -> str:
        """Return the branch in which the members save their backups, or ""."""
        known = filter(None, [*(self.backups() or ()), own])
        return max([(each.branchings, each.history) for each in known if each.branchings], default=(0, ""))[1]

    # -- BusReceiver ---------------------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        self._linked[peer] = None

    def link_down(self, peer: NodeId) -> None:
        self._linked.pop(peer, None)
        self._echoes_ms.pop(peer, None)
        if self._is_direct(peer):
            del self._known[peer]  # The node may have ended.

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the reports that a node sends."""
        if len(data) > REPORTS_BYTES_MAX:
            raise ValueError(f"it has {len(data)} bytes of reports")
        try:
            own, *others = _decode(data)
        except (msgspec.DecodeError, ValueError) as error:
            raise ValueError(f"it has no valid report: {error}") from error
        if own.node.id != sender:
            raise ValueError(f"it has a report of node {own.node.id}")
        if not all(_is_possible(report) for report in [own, *others]):
            raise ValueError("it has a report with impossible numbers")
        now_ms, trip_ms = round(self._monotonic_s() * 1000), 0
        if own.sent_ms is not None:
            self._echoes_ms[sender] = own.sent_ms - now_ms
            # Rounding and the drift of the clocks can make a short time negative.
            trip_ms = 2 * UNKNOWN_MS if own.echo_ms is None else max(0, now_ms - own.echo_ms)
        self._take(own, trip_ms, direct=True)
        for report in others:
            known = report.node.id in self._known or len(self._known) < NODES_MAX
            if known and not self._is_direct(report.node.id):
                self._take(report, trip_ms, direct=False)

    # -- Private -------------------------------------------------------------------------------------

    def _take(self, report: Report, trip_ms: int, *, direct: bool) -> None:
        known = self._known.setdefault(report.node.id, _Known())
        error_ms = min(UNKNOWN_MS, report.node.clock_error_ms + trip_ms // 2)
        lags_ms = tuple((each, ms + trip_ms) for each, ms in report.node.lags_ms if ms + trip_ms < UNKNOWN_MS)
        known.report, known.direct = Report(report.node.amended(lags_ms=lags_ms), report.write_ms), direct
        known.made_s = self._monotonic_s() - report.node.age_ms / 1000
        known.own_index = self._applied_index()
        delay_ms = trip_ms // 2 if error_ms < UNKNOWN_MS else 0
        known.clocks_ms.append((error_ms, self._wall_ms() - report.node.clock_ms - delay_ms))

    def _is_direct(self, node_id: NodeId) -> bool:
        return node_id in self._known and self._known[node_id].direct

    def _renewed(self, known: _Known) -> Report:
        """Return a report as it would be now. Otherwise its sender would look as if it were behind."""
        node, since = known.report.node, self._applied_index() - known.own_index
        error_ms, behind_ms = min(known.clocks_ms)
        node = node.amended(
            clock_ms=self._wall_ms() - behind_ms,
            clock_error_ms=error_ms,
            last_index=node.last_index + since,
            applied_index=node.applied_index + since,
            age_ms=round((self._monotonic_s() - known.made_s) * 1000),
        )
        return msgspec.structs.replace(known.report, node=node)

    def _forget_old(self) -> None:
        oldest_s = self._monotonic_s() - FRESH_S
        self._known = {each: known for each, known in self._known.items() if known.made_s >= oldest_s}


def own_view(
    own: NodeView, _members: Sequence[MemberStatus], _peers: Mapping[NodeId, PeerStatus]
) -> list[NodeView]:
    """Like `Reports.views`, for a node that tells only of itself."""
    return [own]


def views_by_links(
    own: NodeView, members: Sequence[MemberStatus], peers: Mapping[NodeId, PeerStatus]
) -> list[NodeView]:
    """Like `Reports.views`, for nodes that send no reports, and may have no client port."""
    nodes = {own.id: own.amended(voter=not members, clock_ms=0)}
    for member in members:
        state = CONNECTED if member.connected else _state_without_report(peers.get(member.id))
        node = nodes.get(member.id) or NodeView(member.id, "", state=state)
        nodes[member.id] = node.amended(address=member.peer, voter=member.voter)
    return list(nodes.values())


def _state_without_report(peer: PeerStatus | None) -> str:
    if peer is not None and peer.connected and peer.last_connect_age_s < FRESH_S:
        return CONNECTED  # Its first report is not due yet.
    return STOPPED if peer is not None and peer.port_closed else SILENT


def _is_possible(report: Report) -> bool:
    """Return whether this node can calculate with the numbers of a report, and pass them on."""
    node = report.node
    numbers = [node.last_index, node.applied_index, node.clock_ms, node.disk_free_bytes, node.age_ms]
    numbers += [
        node.clock_error_ms,
        report.sent_ms or 0,
        report.echo_ms or 0,
        *[ms for _, ms in node.lags_ms],
    ]
    return all(0 <= number <= COUNT_MAX for number in numbers)
