"""A node gets the earlier changes from its peers, without a gap."""

from hypothesis import given
from hypothesis import strategies as st

from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import HISTORY_ABANDONED
from respraft.engine.long.packed_effects import PACK_EFFECTS, pack
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.resp.replies import Push, encode
from respraft.server.pubsub.history_fetch import PATIENCE_TICKS, HistoryFetch
from tests.unit.server.pubsub.test_change_feed import Watcher, new_history, sets


class Node:
    def __init__(self, number, wire, index=0, most=1000, message_bytes_max=1000):
        self.index = index
        self.feed, self.effects, self._passes = new_history(lambda: most, lambda: self.index)
        self.fetch = HistoryFetch(
            self.feed,
            send=lambda to, data: wire.append((number, to, data)),
            is_ready=bool,
            message_bytes_max=message_bytes_max,
        )

    def apply(self, effects=None):
        self.index += 1
        self.effects.on_effects(effects or sets(self.index, b"k"))

    def push(self):
        while self._passes:
            self._passes.pop(0)()

    def since(self, index):
        self.feed.watch(client := Watcher(1), b"*", position(index))
        self.push()
        return client.pushed


def position(index):
    return (index + 1 << PLACE_BITS) - 1


def deliver(nodes, wire, count=1000):
    while wire and (count := count - 1) >= 0:
        sender, to, data = wire.pop(0)
        nodes[to].fetch.on_bus_message(sender, data)


STEPS = st.sampled_from(["apply", "deliver"] * 3 + ["lose", "reorder", "snapshot", "tick"])


@given(st.lists(st.tuples(STEPS, st.integers(0, 2)), max_size=60))
def test_all_nodes_end_with_the_changes_of_the_one_that_has_missed_none(steps):
    wire = []
    nodes = [Node(number, wire, 7 * number) for number in range(3)]
    for _ in range(10):
        nodes[0].apply()
    for number, node in enumerate(nodes):
        for peer in {0, 1, 2} - {number}:
            node.fetch.link_up(peer)
    for step, number in steps:
        node = nodes[number]
        if step == "apply":
            node.apply()
        elif step == "deliver":
            deliver(nodes, wire, number + 1)
        elif step == "lose":
            del wire[:1]
        elif step == "reorder":
            wire.reverse()
        elif step == "snapshot" and number:
            node.index += 2
            node.effects.on_effects_missed()
        else:
            node.fetch.tick()
    for node in nodes:
        while node.index < max(each.index for each in nodes):
            node.apply()
    for node in nodes * 2:
        node.fetch.tick()
        deliver(nodes, wire)
    assert len({node.since(0) for node in nodes}) == 1
    assert not any(node.fetch.unready for node in nodes)


def test_a_long_write_is_fetched_but_nothing_abandoned_or_in_front_of_too_large_a_change():
    for obstacle in ([KeyEffect(HISTORY_ABANDONED, "", b"", 0, 0)], sets(2, bytes(1 << 20))):
        wire = []
        nodes = old, new = Node(0, wire, message_bytes_max=1 << 20), Node(1, wire, 3)
        for effects in (None, obstacle, pack(sets(3, *[b"k"] * 2 * PACK_EFFECTS))):
            old.apply(effects)
        new.fetch.link_up(0)
        deliver(nodes, wire)
        assert new.since(2) == old.since(2) != b""
        assert not new.feed.reaches(position(1)) and not new.fetch.is_running


def test_nothing_waits_long_for_a_silent_peer():
    fetch = Node(0, []).fetch
    fetch.link_up(1)
    done = fetch.when_done()
    for _ in range(PATIENCE_TICKS):
        assert fetch.unready and not done.resolved
        fetch.tick()
    assert done.resolved and not fetch.unready


def test_a_client_gets_nothing_from_behind_a_snapshot():
    node, client = Node(0, []), Watcher(1)
    node.feed.watch(client, b"*", None)
    node.index += 5
    node.effects.on_effects_missed()
    node.apply()
    node.push()
    assert client.aborted and not client.pushed


def test_a_quiet_client_keeps_up_with_a_small_history():
    node, client = Node(0, [], most=20), Watcher(1)
    node.feed.watch(client, b"quiet", None)
    node.apply(sets(1, b"quiet"))
    for _ in range(30):
        node.apply()
    node.push()
    assert client.pushed.endswith(encode(Push([b"change", node.index << PLACE_BITS, []]), 2))


def test_a_history_near_the_limit_for_bytes_is_fetched_whole():
    wire, key = [], bytes(1_000_000)
    nodes = old, new = Node(0, wire, message_bytes_max=16 << 20), Node(1, wire, 70)
    for index in range(1, 71):
        old.apply(sets(index, key))
    new.fetch.link_up(0)
    deliver(nodes, wire)
    assert new.feed.reaches(position(0))
