"""Which node a proxy uses, with a simulated clock and nodes that answer probes, but no commands."""

import heapq
from itertools import count
from unittest.mock import Mock

import pytest

from respraft.compat import LIVE_LEVEL_MIN, TOO_OLD
from respraft.proxy import wire
from respraft.proxy.environment import Limits
from respraft.proxy.failover import BUSY_S, HEAVY_BYTES
from respraft.proxy.histories import LEADERLESS_S
from respraft.proxy.nodes import RETURN_S
from respraft.proxy.proxy import Proxy


class Network:
    """The environment of a proxy that is given node 1, which leads. An address is the id of its node."""

    def __init__(self, *round_trips_s, given=("1",)):
        self.round_trips_s = dict(enumerate(round_trips_s, 1))
        self.fields = {each: {} for each in self.round_trips_s}
        self._now_s, self._timers, self._order = 0.0, [], count()
        self._transports = []
        self.proxy = Proxy(given, self, Limits())
        self.proxy.start()

    def used_after(self, seconds):
        for each in self._transports:
            each.tell_change()
        end_s = self._now_s + seconds
        while self._timers[0][0] <= end_s:
            self._now_s, _, callback = heapq.heappop(self._timers)
            callback()
        return self.proxy.nodes.current and int(self.proxy.nodes.current.address)

    def now_s(self):
        return self._now_s

    def call_later(self, delay_s, callback):
        heapq.heappush(self._timers, (self._now_s + delay_s, next(self._order), callback))

    def connect(self, address, protocol):
        self._transports.append(transport := Transport(self, int(address), protocol))
        self.call_later(0, lambda: protocol.connection_made(transport))

    def random_id(self):
        return bytes(16)

    def log(self, _level, _text):
        pass


class Transport:
    def __init__(self, network, node, protocol):
        self._network, self._node, self._protocol = network, node, protocol
        self._told = None

    def write(self, data):
        kind = data.removeprefix(wire.GREETING)[0]
        if kind == wire.HELLO:
            self._answer(wire.TO_PROXY.pack(wire.FRAME, 0, 0, 0, 0, 0, wire.NUMBER_MAX, 0))
        if kind == wire.PROBE:
            self._tell(wire.SERVED)

    def tell_change(self):
        """A node tells its probes of a new status unasked."""
        if self._told not in (None, self._status()):
            self._tell(0)

    def _tell(self, flags):
        body = self._told = self._status()
        self._answer(wire.TO_PROXY.pack(wire.FRAME | flags, len(body), 0, 0, 0, 0, 0, 0) + body)

    def _status(self):
        network = self._network
        fields = {
            "revision": 0,
            "node": self._node,
            "history": 7,
            "leader": 1,
            "is_ready": True,
            "version": wire.VERSION,
            "level": LIVE_LEVEL_MIN,
        }
        fields |= {"members": list(map(str, network.fields)), **network.fields[self._node]}
        return wire.encode(wire.Status(is_open=True, refusal="", **fields))

    def _answer(self, frame):
        network = self._network
        network.call_later(network.round_trips_s[self._node], lambda: self._protocol.data_received(frame))

    def abort(self):
        pass


def test_it_takes_the_leader_of_equally_near_nodes():
    assert Network(0.0005, 0.0001, 0.0001).used_after(1) == 1


def test_it_takes_the_near_member_while_that_is_ready():
    network = Network(0.02, 0.01, 0.0001)
    assert network.used_after(1) == 3
    network.fields[3] = {"is_ready": False}
    assert network.used_after(2) == 2
    network.fields[3] = {}
    assert [network.used_after(2), network.used_after(RETURN_S)] == [2, 3]


@pytest.mark.parametrize(("is_ready_at_first", "address"), [(True, 1), (False, 2)])
def test_of_two_addresses_of_a_node_it_keeps_the_one_that_was_ready_first(is_ready_at_first, address):
    network = Network(0.0001, 0.0001)
    network.fields = {1: {"is_ready": is_ready_at_first}, 2: {"node": 1}}
    assert network.used_after(0.1) == address
    network.fields[1] = {}
    assert network.used_after(2 * RETURN_S) == address


def test_it_stays_during_an_election_but_leaves_a_node_that_is_cut_off():
    network = Network(0.0001, 0.0001)
    assert network.used_after(1) == 1
    network.fields = {1: {"leader": 0}, 2: {"leader": 0}}
    assert network.used_after(2) == 1
    network.fields[2] = {"leader": 2}
    assert network.used_after(1) == 2


def test_it_never_uses_another_cluster_at_an_announced_address():
    network = Network(0.01, 0.0001)
    network.fields[2] = {"history": 8}
    assert network.used_after(1) == 1
    network.round_trips_s[1] = 1000
    assert network.used_after(20) is None


def test_a_node_that_was_only_busy_has_not_died():
    network = Network(0.0001)
    network.used_after(1)
    [node] = network.proxy.nodes
    network.round_trips_s[1] = 3
    while not node.is_overdue:  # An idle proxy asks seldom.
        network.used_after(0.1)
    assert (network.used_after(2.5), node.failures) == (None, 1)
    network.round_trips_s[1] = 0.0001
    assert (network.used_after(2), node.failures) == (1, 0)


@pytest.mark.parametrize(("size", "node"), [(HEAVY_BYTES - 1, "2"), (HEAVY_BYTES, "1")])
def test_a_heavy_command_stays_longer_on_a_silent_node(size, node):
    network = Network(0.0001, 0.0001)
    connection = network.proxy.accept()
    connection.connection_made(Mock())
    assert network.used_after(1) == 1
    connection.data_received(bytes(size))
    network.round_trips_s[1] = 1000
    assert (network.used_after(2), connection.node.address) == (2, node)
    assert (network.used_after(BUSY_S), connection.node.address) == (2, "2")


EMPTIED = {"history": 8, "is_lone_founder": True, "members": ["1"]}
LEADERLESS = {"leader": 0, "is_ready": False}


def three(given=("1", "2", "3")):
    return Network(0.0001, 0.0001, 0.0001, given=given)


@pytest.mark.parametrize("given", [("1",), ("1", "2", "3")])
def test_it_waits_for_its_cluster_beside_an_emptied_node_and_says_why(given):
    network = three(given)
    assert network.used_after(1) == 1
    network.fields = {1: EMPTIED, 2: LEADERLESS, 3: LEADERLESS}
    assert network.used_after(60) is None
    network.round_trips_s |= {2: 1000, 3: 1000}
    assert network.used_after(60) is None
    assert "The cluster at 1 was not restored or recovered" in network.proxy.check()[1]


@pytest.mark.parametrize("ancestors", [(), (5,), (6,)], ids=["emptied", "of another backup", "a sibling"])
def test_it_never_takes_an_unrelated_cluster_and_returns_to_its_own(ancestors):
    network = three()
    network.fields = own = {each: {"ancestors": (6,)} for each in (1, 2, 3)}
    network.used_after(1)
    network.fields = {each: {"history": 8, "ancestors": ancestors} for each in (1, 2, 3)}
    assert network.used_after(600) is None
    assert "restart the proxy" in network.proxy.check()[1]
    network.fields = own
    assert network.used_after(2) and network.proxy.nodes.history == 7


def test_it_takes_a_successor_at_all_of_its_addresses_at_once():
    network = three()
    network.used_after(1)
    network.fields = {each: {"history": 9, "ancestors": (8, 7)} for each in (1, 2, 3)}
    assert network.used_after(2) and network.proxy.nodes.history == 9


def test_answers_from_before_two_hosts_have_traded_addresses_do_not_take_it_from_its_cluster():
    network = Network(0.0001, 0.0001, given=("1", "2"))
    assert network.used_after(1) == 1
    network.fields[2] = successor = {"history": 8, "ancestors": (7,)}
    network.used_after(3.2)
    network.fields = {1: successor, 2: {}}
    histories = {(network.used_after(0.2), network.proxy.nodes.history)[1] for _ in range(30)}
    assert histories == {7}


def test_an_announced_address_that_it_has_never_reached_does_not_keep_it_from_a_successor():
    network = Network(0.0001, 1000)
    assert network.used_after(2) == 1
    network.fields[1] = {"history": 8, "ancestors": (7,)}
    assert (network.used_after(LEADERLESS_S + 2), network.proxy.nodes.history) == (1, 8)


def test_it_follows_a_successor_only_without_a_leader_and_never_goes_back():
    network = three()
    network.used_after(1)
    network.fields = {
        1: {"history": 9, "ancestors": (8, 7), "members": ["1"]},
        2: {"leader": 2},
        3: {"leader": 2},
    }
    assert network.used_after(60) == 2
    network.fields |= {2: LEADERLESS, 3: LEADERLESS}
    assert [network.used_after(LEADERLESS_S - 1), network.used_after(3)] == [None, 1]
    network.fields = {1: {**network.fields[1], **LEADERLESS}, 2: {"leader": 2}, 3: {"leader": 2}}
    assert network.used_after(60) is None


@pytest.mark.parametrize(("given", "used"), [(("1",), 1), (("1", "2"), None), (("1", "2", "3"), None)])
def test_it_starts_with_a_lone_founder_only_at_most_of_its_given_addresses(given, used):
    network = three(given)
    network.fields[1] = EMPTIED
    network.round_trips_s |= {2: 1000, 3: 1000}
    assert network.used_after(60) == used
    assert used or "has founded a cluster alone" in network.proxy.check()[1]


@pytest.mark.parametrize(("leftovers", "used"), [(LEADERLESS, 1), ({"leader": 2}, None)])
def test_it_starts_with_neither_side_of_a_split_brain(leftovers, used):
    network = three()
    network.fields = {1: {"history": 8, "ancestors": (7,)}, 2: leftovers, 3: leftovers}
    assert network.used_after(60) == used


@pytest.mark.parametrize(("members", "used"), [(["3", "4"], 1), (["1", "2", "3"], None), ([], None)])
def test_most_addresses_decide_at_its_start_only_if_the_other_cluster_does_not_list_them(members, used):
    network = three()
    network.round_trips_s[3] = 0.00001
    network.fields = {1: {"history": 8}, 2: {"history": 8}, 3: {**LEADERLESS, "members": members}}
    assert network.used_after(60) == used


@pytest.mark.parametrize(
    ("fields", "remedy"),
    [
        ({"version": 0, "level": 0}, TOO_OLD),
        ({"version": 1, "level": 7}, TOO_OLD),
        ({"level": 7}, "confirm-upgrade"),
    ],
    ids=["0.6.0", "0.7.0", "0.8.0 at level 7"],
)
def test_it_refuses_an_old_node_with_the_remedy_until_that_is_upgraded(fields, remedy):
    network = Network(0.0001)
    network.fields[1] = fields
    assert network.used_after(10) is None
    assert remedy in network.proxy.nodes.refusal
    network.fields[1] = {}
    assert (network.used_after(10), network.proxy.nodes.refusal) == (1, "")


def test_it_waits_for_a_node_that_has_not_raised_its_level_yet():
    network = Network(0.0001)
    network.fields[1] = {"level": 1, **LEADERLESS}
    assert (network.used_after(10), network.proxy.nodes.refusal) == (None, "")
    network.fields[1] = {}
    assert network.used_after(10) == 1
