"""The events of all nodes on each status page."""

import logging

import msgspec
import pytest

from respraft.monitoring.cluster_events import BUS_MESSAGE_BYTES_MAX, SENT_MAX, ClusterEvents
from respraft.status.events import EVENTS_MAX, EventLog

NODES = (1, 2, 3)


class World:
    """Three connected nodes."""

    def __init__(self) -> None:
        self.sent = 0
        self.logs = {number: EventLog() for number in NODES}
        self.nodes = {number: self._events(number) for number in NODES}
        for number, events in self.nodes.items():
            for other in {*NODES} - {number}:
                events.link_up(other)

    def _events(self, number: int) -> ClusterEvents:
        def tell(to: int, data: bytes) -> None:
            self.sent += 1
            self.nodes[to].on_bus_message(number, data)

        return ClusterEvents(self.logs[number], tell)

    def log(self, number: int, at_s: float, text: str) -> None:
        record = logging.LogRecord("respraft.raft", logging.INFO, "", 0, text, (), None)
        record.created = at_s
        self.logs[number].handle(record)

    def send(self) -> None:
        for events in self.nodes.values():
            events.send()

    def seen_by(self, number: int) -> list[tuple[tuple[int, ...], str]]:
        return [(event.nodes, event.text) for event in self.nodes[number].last(number, NODES)]


def test_each_node_shows_the_events_of_all_in_their_order() -> None:
    world = World()
    world.log(2, 20, "second")
    world.log(1, 10, "first")
    world.log(3, 30, "third")
    world.send()
    for number in NODES:
        assert world.seen_by(number) == [((1,), "first"), ((2,), "second"), ((3,), "third")]


def test_what_several_nodes_log_at_once_is_one_event() -> None:
    world = World()
    for number, at_s in ((1, 10), (3, 11), (2, 12), (1, 60)):
        world.log(number, at_s, f"node 3 leads in term {at_s // 50}")
    world.send()
    assert world.seen_by(2) == [((1, 2, 3), "node 3 leads in term 0"), ((1,), "node 3 leads in term 1")]


def test_only_news_are_sent() -> None:
    world = World()
    world.send()
    world.send()
    assert world.sent == 6
    world.log(1, 10, "new")
    world.send()
    assert world.sent == 8
    world.nodes[1].link_up(2)
    world.send()
    assert world.sent == 9


def test_the_events_of_a_removed_node_are_forgotten() -> None:
    world = World()
    world.log(3, 10, "text")
    world.send()
    assert world.nodes[1].last(1, NODES)
    assert not world.nodes[1].last(1, (1, 2))
    assert not world.nodes[1].last(1, NODES)


def test_many_long_events_fit_into_a_bus_message() -> None:
    world = World()
    for number in range(EVENTS_MAX):
        world.log(1, number, f"{number} " + "\U0001f600" * 2000)
    world.send()
    assert len(world.seen_by(1)) == EVENTS_MAX
    assert len(world.seen_by(2)) == SENT_MAX


@pytest.mark.parametrize(
    "changes", [{"time_ms": 1 << 60}, {"time_ms": -1}, {"count": -1}, {"text": "x" * 2000}, {"level": 5}]
)
def test_events_that_no_node_sends_are_refused(changes: dict[str, object]) -> None:
    event = {"time_ms": 1, "level": "INFO", "source": "raft", "text": "", "count": 1, "since_ms": 1}
    events = World().nodes[1]
    events.on_bus_message(2, msgspec.msgpack.encode([event]))
    for data in ([{**event, **changes}], [event] * (SENT_MAX + 1), ["x" * BUS_MESSAGE_BYTES_MAX]):
        with pytest.raises(ValueError, match="it has"):
            events.on_bus_message(2, msgspec.msgpack.encode(data))
