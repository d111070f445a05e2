"""What nodes tell each other, with the links between them as the test wants."""

from dataclasses import replace
from functools import partial

import msgspec
import pytest

from respraft.monitoring.diagnosis import lag_ms
from respraft.monitoring.host_findings import host_findings
from respraft.peer.interface import PeerStatus
from respraft.services.node_reports import NODES_MAX, REPORTS_BYTES_MAX, Report, Reports
from respraft.status.findings import Kind
from respraft.status.node_status import view_of
from respraft.status.node_view import FRESH_S, SILENT, STOPPED, UP, NodeView
from tests.unit.server.commands.fakes import STATUS, member

MEMBERS = [member(1), member(2), member(3)]


def peer_status(node_id: int, *, port_closed: bool) -> PeerStatus:
    return PeerStatus(
        peer=node_id,
        address="",
        connected=False,
        accepted=False,
        incarnation=0,
        dial_attempts=1,
        dial_errors=1,
        dial_oks=0,
        port_closed=port_closed,
        last_connect_age_s=-1.0,
        refusal="",
        messages_sent=0,
        messages_received=0,
        messages_dropped=0,
        bytes_sent=0,
        bytes_received=0,
        queue_bytes=0,
    )


class World:
    """Three nodes. Each has a clock of its own."""

    def __init__(self) -> None:
        self.now_s = 100.0
        self.index = 1000  # Of the last entry of the cluster.
        self.behind = 0  # How many entries node 2 lacks.
        self.ahead_ms = {1: 0, 2: 0, 3: 0}
        self.cut: set[frozenset[int]] = set()
        self.nodes = {number: self._reports(number) for number in (1, 2, 3)}
        for number, reports in self.nodes.items():
            for other in {1, 2, 3} - {number}:
                reports.link_up(other)

    def _reports(self, number: int) -> Reports:
        def tell(to: int, data: bytes) -> None:
            if frozenset((number, to)) not in self.cut:
                self.nodes[to].on_bus_message(number, data)

        return Reports(
            tell,
            applied_index=lambda: self.index,
            monotonic_s=lambda: self.now_s,
            wall_ms=lambda: self._wall_ms(number),
        )

    def _wall_ms(self, number: int) -> int:
        return int(self.now_s * 1000) + self.ahead_ms[number]

    def own(self, number: int) -> Report:
        down = tuple(other for other in (1, 2, 3) if frozenset((number, other)) in self.cut)
        clock_ms = self._wall_ms(number)
        applied = self.index - (self.behind if number == 2 else 0)
        return Report(
            NodeView(
                number,
                "",
                state=UP,
                leader=1,
                last_index=self.index,
                applied_index=applied,
                clock_ms=clock_ms,
                peers_down=down,
            )
        )

    def send(self, *numbers: int) -> None:
        """Let a second pass. These nodes send their reports."""
        self.now_s += 1
        for number in numbers or (1, 2, 3):
            self.nodes[number].send(self.own(number))

    def seen_by(self, number: int) -> list[NodeView]:
        peers = {3: peer_status(3, port_closed=True)}
        return [report.node for report in self.nodes[number].nodes(self.own(number), MEMBERS, peers)]


def test_each_node_knows_all_others() -> None:
    world = World()
    world.send()
    for number in (1, 2, 3):
        seen = world.seen_by(number)
        assert [node.state for node in seen] == [UP] * 3
        assert [node.address for node in seen] == [each.client for each in MEMBERS]


def test_a_node_without_a_report_does_not_answer() -> None:
    world = World()
    assert [node.state for node in world.seen_by(1)] == [UP, SILENT, STOPPED]


def test_a_node_that_has_become_silent_does_not_answer() -> None:
    world = World()
    world.send()
    for _ in range(int(FRESH_S) + 1):
        world.send(1, 3)
    assert [node.state for node in world.seen_by(1)] == [UP, SILENT, UP]


def test_a_node_behind_a_broken_link_is_known_through_another_one() -> None:
    world = World()
    world.cut.add(frozenset((1, 3)))
    world.ahead_ms[3] = 60_000
    world.send()
    world.send()
    seen = world.seen_by(1)
    assert [node.state for node in seen] == [UP] * 3
    assert seen[0].peers_down == (3,)
    assert seen[2].clock_ms == 60_000


def test_a_late_report_does_not_make_a_clock_wrong() -> None:
    world = World()
    world.ahead_ms[2] = 5000
    world.send()
    late = msgspec.msgpack.encode([world.own(2)])
    world.now_s += 3
    world.nodes[1].on_bus_message(2, late)
    assert [node.clock_ms for node in world.seen_by(1)] == [0, 5000, 0]


@pytest.mark.parametrize("slow", [{1}, {2}, {1, 2}])
@pytest.mark.parametrize("ahead_ms", [0, 20_000, -20_000])
def test_steady_delay_is_not_blamed_on_a_clock_and_counts_as_lag(slow: set[int], ahead_ms: int) -> None:
    world, under_way = World(), []
    world.ahead_ms[2] = ahead_ms

    def tell(sender: int, to: int, data: bytes) -> None:
        under_way.append((world.now_s + (3 if sender in slow else 0), sender, to, data))

    for number in (1, 2):
        world.nodes[number] = Reports(
            partial(tell, number),
            applied_index=lambda: world.index,
            monotonic_s=lambda number=number: world.now_s + 1000 * number,
            wall_ms=partial(world._wall_ms, number),
        )
        world.nodes[number].link_up(3 - number)
    for second in range(20):
        world.now_s += 1
        for number in (1, 2):
            world.nodes[number].send(
                Report(replace(world.own(number).node, lags_ms=((9, 0),) * (number - 1)))
            )
        for _, sender, to, data in [each for each in under_way if each[0] == world.now_s]:
            world.nodes[to].on_bus_message(sender, data)
        for number in (1, 2):
            is_blamed = any(each.kind is Kind.CLOCK_SKEW for each in host_findings(world.seen_by(number)))
            assert is_blamed == bool(ahead_ms) or (second < 8 and not is_blamed)
    assert lag_ms(world.seen_by(1), 9) == 3000 * len(slow)


def test_a_node_is_not_behind_because_its_report_is_old() -> None:
    world = World()
    world.behind = 7
    world.send()
    world.index += 5000
    assert [world.index - node.applied_index for node in world.seen_by(1)] == [0, 7, 0]


def test_a_report_is_passed_on_once() -> None:
    sent: list[bytes] = []
    reports = Reports(lambda _to, data: sent.append(data), applied_index=lambda: 0)
    reports.link_up(2)
    for node in (NodeView(2, "", state=UP, peers_down=(3,) * 1000), NodeView(3, "", state=UP)):
        reports.on_bus_message(node.id, msgspec.msgpack.encode([Report(node)]))
    reports.send(Report(NodeView(1, "", state=UP)))
    assert [report["node"]["id"] for report in msgspec.msgpack.decode(sent[0])] == [1, 3]


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\x90",
        b"nonsense",
        msgspec.msgpack.encode([Report(NodeView(3, "", state=UP))]),
        msgspec.msgpack.encode([Report(NodeView(2, "", state=UP, last_index=2**64 - 1))]),
        msgspec.msgpack.encode([Report(NodeView(2, "", state=UP, applied_index=-1))]),
        msgspec.msgpack.encode(
            [Report(NodeView(2, "", state=UP)), Report(NodeView(3, "", clock_ms=2**64 - 1))]
        ),
        msgspec.msgpack.encode([Report(NodeView(2, "", state=UP, role="x" * REPORTS_BYTES_MAX))]),
    ],
)
def test_an_invalid_bus_message_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="it has"):
        World().nodes[1].on_bus_message(2, data)


def test_a_report_has_what_the_node_knows_about_itself() -> None:
    node = view_of(replace(STATUS, fsync_recent_us=1500, data_differs=True))
    assert (node.id, node.state, node.role, node.leader) == (1, UP, "leader", 1)
    assert (node.last_index, node.applied_index, node.fsync_ms) == (42, 40, 1.5)
    assert node.peers_down == (3,)
    assert node.data_differs


def test_a_node_cannot_fill_the_memory_of_others_with_reports() -> None:
    reports = Reports(lambda *_: None, applied_index=lambda: 0)
    for first in range(3, 10 * NODES_MAX, 50):
        others = [Report(NodeView(number, "")) for number in range(first, first + 50)]
        reports.on_bus_message(2, msgspec.msgpack.encode([Report(NodeView(2, "")), *others]))
    assert len(reports._known) == NODES_MAX


def test_a_report_ends_with_the_link_to_its_node() -> None:
    world = World()
    world.send()
    world.nodes[1].link_down(3)
    assert [node.state for node in world.seen_by(1)] == [UP, UP, STOPPED]


def test_a_report_does_not_become_younger_when_it_is_passed_on() -> None:
    world = World()
    world.cut.add(frozenset((1, 3)))
    world.send()
    world.send(1, 2)
    assert world.seen_by(1)[2].age_ms == 1000
    for _ in range(int(FRESH_S)):
        world.send(1, 2)
    assert not world.seen_by(1)[2].answers
