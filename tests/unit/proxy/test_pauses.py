"""How soon a proxy acts on silence, and how much it asks. The clock is simulated."""

from collections import Counter
from unittest.mock import Mock

import pytest

from respraft.proxy import wire
from respraft.proxy.nodes import IDLE_S, RETURN_S
from respraft.proxy.probe import SILENCE_S
from respraft.proxy.proxy import IDLE_MOVES_MAX
from respraft.proxy.wire import Cause
from tests.unit.proxy.test_choice import Network, Transport

CURRENT = {"term": 1, "is_quick": True, "starts": 1}


class Cluster(Network):
    """Its nodes answer PING, too."""

    refuses_after_s = None

    def __init__(self, round_trip_s=0.0001, **fields):
        self.ends, self.sent, self.unreachable = [], [], set()
        super().__init__(*[round_trip_s] * 3, given=("1", "2", "3"))
        self.fields = {each: {**CURRENT, **fields, "node": each} for each in (1, 2, 3)}
        assert self.used_after(2) == 1

    def connect(self, address, protocol):
        if int(address) not in self.unreachable:
            self.ends.append(end := End(self, int(address), protocol))
            self.call_later(0, lambda: protocol.connection_made(end))

    def client(self, data=b""):
        connection = self.proxy.accept()
        connection.connection_made(Mock(get_write_buffer_size=int))
        self.used_after(0.001)
        if data:
            connection.data_received(data)
        return connection

    def kinds(self):
        return Counter(each[0] for each in self.sent)


class End(Transport):
    is_dropped = False

    def write(self, data):
        cluster = self._network
        cluster.sent.append(data.removeprefix(wire.GREETING))
        if cluster.refuses_after_s and cluster.sent[-1][0] == wire.HELLO:
            cluster.call_later(cluster.refuses_after_s, self.refuse)
        elif not self.is_dropped:
            super().write(data)
            if data[0] == wire.PING:
                self._answer(wire.TO_PROXY.pack(wire.FRAME | wire.PONG, *[0] * 7))

    def refuse(self):
        self.tell(wire.News(cause=Cause.NODE.value))

    def tell(self, news):
        body = wire.encode(news)
        self._answer(wire.TO_PROXY.pack(wire.FRAME, len(body), len(body), *[0] * 5) + body)


@pytest.mark.parametrize(("is_quick", "node"), [(True, "2"), (False, "1")])
def test_a_silent_node_is_left_within_0_4_s_unless_its_timers_are_set(is_quick, node):
    cluster = Cluster(is_quick=is_quick)
    client = cluster.client(b"INCR n\r\n")
    cluster.round_trips_s[1] = 1000
    cluster.used_after(0.4)
    assert client.node.address == node
    assert (cluster.used_after(1), client.node.address) == (2, "2")


@pytest.mark.parametrize("fields", [{"leader": 0}, {"waits_for_disk": True}, {"term": 0}])
def test_an_ailing_node_is_left_although_it_answers(fields):
    cluster = Cluster()
    client = cluster.client(b"INCR n\r\n")
    cluster.fields[1] |= fields
    assert (cluster.used_after(0.2), client.node.address) == (2, "2")


@pytest.mark.parametrize(("term", "node"), [(1, "1"), (2, "2")])
def test_it_returns_to_a_leader_that_was_only_busy(term, node):
    cluster = Cluster()
    client = cluster.client()
    cluster.fields[1]["waits_for_disk"] = True
    assert (cluster.used_after(8), client.node.address) == (2, "2")
    for each in cluster.fields.values():
        each.update(waits_for_disk=False, term=term)
    assert cluster.used_after(RETURN_S) == 2
    assert (str(cluster.used_after(RETURN_S)), client.node.address) == (node, node)
    assert not cluster.proxy.nodes.far


def test_a_link_stays_on_a_far_node_while_the_near_one_takes_none():
    cluster = Cluster(0.01)
    cluster.round_trips_s[1] = 0.0001
    cluster.used_after(RETURN_S)
    cluster.proxy.nodes.current.unopened_s = cluster.now_s()
    assert cluster.client().node.address == "2"
    assert (cluster.used_after(5), cluster.kinds()[wire.HELLO]) == (1, 1)


@pytest.mark.parametrize("dropped", [slice(-1, None), slice(None)], ids=["the link", "the probes too"])
def test_what_a_firewall_forgets_is_replaced_within_0_6_s(dropped):
    cluster = Cluster()
    client = cluster.client()
    for end in cluster.ends[dropped]:
        end.is_dropped = True
    client.data_received(b"INCR n\r\n")
    cluster.used_after(0.6)
    assert cluster.kinds()[wire.DATA] == 2


def test_a_dead_link_is_replaced_by_one_to_another_node_although_it_has_worked():
    cluster = Cluster()
    client = cluster.client()
    client.on_frames([((wire.FRAME, 0, 0, 0, 0, 0, wire.WINDOW_BYTES, 0), b"")])
    cluster.ends[-1].is_dropped = True
    client.data_received(b"INCR n\r\n")
    assert (cluster.used_after(0.6), client.node.address) == (1, "2")


@pytest.mark.parametrize("round_trip_s", [0.0001, 0.15, 0.4])
def test_a_slow_command_keeps_its_link_at_any_distance(round_trip_s):
    cluster = Cluster(round_trip_s)
    cluster.client(b"INCR n\r\n")
    assert (cluster.used_after(20), cluster.kinds()[wire.HELLO]) == (1, 1)
    assert cluster.kinds()[wire.PING] < 40


@pytest.mark.parametrize(
    ("fields", "resumes"),
    [({}, 5), ({"is_ready": False}, 5), ({"leader": 0}, 17)],
    ids=["overload", "overload that leaves no node ready", "outage"],
)
def test_resumes_that_time_out_back_off_only_in_a_cluster_with_a_leader(fields, resumes):
    cluster = Cluster()
    cluster.client(b"INCR n\r\n")
    for each in cluster.fields.values():
        each.update(fields)
    cluster.used_after(0.2)
    cluster.sent.clear()
    cluster.refuses_after_s = 1
    cluster.ends[-1].refuse()
    cluster.used_after(17)
    assert cluster.kinds()[wire.HELLO] == resumes


def test_refusals_behind_a_load_balancer_do_not_back_off():
    """The probe and the link may reach different nodes."""
    cluster = Cluster()
    for node in cluster.proxy.nodes:
        node.is_balancer = True
    cluster.used_after(2 * IDLE_S)
    client = cluster.client(b"INCR n\r\n")
    cluster.refuses_after_s = 1
    cluster.ends[-1].refuse()
    cluster.used_after(17)
    assert client._epoch - 1 == 17


def test_in_an_overload_departures_back_off_until_the_first_one_gets_through():
    cluster = Cluster()
    clients = [cluster.client(b"INCR n\r\n") for _ in range(10)]
    cluster.refuses_after_s = 1
    for client, link in zip(clients, cluster.ends[-10:], strict=True):
        client.peer_closed(is_gone=False)
        client.eof_received()
        link.refuse()
    cluster.used_after(17)
    assert [each._epoch - 1 for each in clients] == [17, *[5] * 9]

    cluster.refuses_after_s = None
    cluster.used_after(1)
    assert [each._epoch - 1 for each in clients[1:]] == [5] * 9
    clients[0]._link.stream.transport.tell(wire.News(node=clients[0].node.status.node))
    cluster.used_after(0.2)
    assert [each._epoch - 1 for each in clients[1:]] == [6] * 9


def test_new_links_avoid_a_node_that_takes_none():
    cluster = Cluster()
    cluster.unreachable.add(1)
    first = cluster.client(b"INCR n\r\n")
    cluster.used_after(0.4)
    assert first.node.address == cluster.client().node.address == "2"


@pytest.mark.parametrize("is_taken", [True, False])
def test_caches_are_dropped_only_when_another_node_takes_a_link(is_taken):
    cluster = Cluster()
    tracking = cluster.client()
    cluster.ends[-1]._answer(wire.TO_PROXY.pack(wire.FRAME | wire.CACHES, 5, *[0] * 6) + b"+OK\r\n")
    cluster.used_after(0.01)
    cluster.proxy.nodes.current.unopened_s = cluster.now_s()
    cluster.unreachable = set() if is_taken else {2}
    assert cluster.client().node.address == "2"
    assert (tracking._client.write.call_args.args == (wire.DROP_CACHE,)) == is_taken


def test_an_idle_proxy_asks_each_node_every_five_seconds():
    cluster = Cluster()
    cluster.client()
    cluster.sent.clear()
    cluster.used_after(60)
    assert set(cluster.kinds()) == {wire.PROBE}
    assert 3 * 11 <= len(cluster.sent) <= 3 * 12


def test_idle_connections_move_after_the_waiting_one_or_with_their_next_command():
    cluster = Cluster()
    idle = [cluster.client() for _ in range(10 * IDLE_MOVES_MAX)]
    waiting = cluster.client(b"INCR n\r\n")
    cluster.round_trips_s[1] = 1000
    cluster.used_after(0.5)
    idle[-1].data_received(b"INCR n\r\n")
    assert [each.node.address for each in (waiting, idle[-1], idle[-2])] == ["2", "2", "1"]
    cluster.used_after(3)
    assert {each.node.address for each in idle} == {"2"}


def test_an_idle_connection_gets_the_last_revision_of_its_silent_node():
    cluster = Cluster()
    client = cluster.client()
    cluster.fields[1]["revision"] = 77
    cluster.used_after(6)
    cluster.round_trips_s = dict.fromkeys((1, 2, 3), 1000)
    assert cluster.used_after(10) is None
    client.data_received(b"INCR n\r\n")
    assert wire.TO_NODE.unpack_from(cluster.sent[-1])[::3] == (wire.DATA, 77)


def test_a_detention_without_a_fence_outlasts_the_timeout():
    cluster = Cluster()
    gone, later = cluster.client(b"SET k old\r\n"), cluster.client()
    cluster.unreachable |= {1, 2, 3}
    gone.close(Cause.LOGIN)
    cluster.used_after(cluster.proxy.limits.timeout_s - 1)
    later.data_received(b"SET k new\r\n")
    cluster.used_after(2)
    assert [cluster.kinds()[kind] for kind in (wire.DETAIN, wire.RELEASE)] == [1, 0]


def test_clients_that_give_up_behind_a_fence_need_none():
    cluster = Cluster()
    clients = [cluster.client() for _ in range(10)]
    for each in clients:
        each.data_received(b"INCR n\r\n")
        each.close(Cause.TIMEOUT)
    assert len(cluster.proxy.order.due) == 1


@pytest.mark.parametrize("is_seen", [True, False])
def test_the_lag_of_the_proxy_is_not_the_wait_of_a_client(is_seen):
    cluster = Cluster()
    client = cluster.proxy.accept()
    client.connection_made(Mock())
    client.data_received(b"INCR n\r\n")
    if is_seen:
        client.peer_closed(is_gone=False)
    cluster._now_s += 0.5
    client.eof_received()
    cluster.used_after(0.1)
    assert (client.cause, cluster.kinds()[wire.LAST_DATA]) == (None, 1)


def test_a_subscriber_waits_until_the_probes_of_the_other_nodes_have_dialled_again():
    cluster = Cluster(is_quick=False)
    failover, lacking = cluster.client()._failover, cluster.proxy.nodes.current
    for end in cluster.ends:
        end.is_dropped = end._node != 1
    cluster.used_after(IDLE_S + SILENCE_S)
    while not all(node.is_usable for node in cluster.proxy.nodes):
        assert not failover.lacks_messages(lacking, cluster.now_s())
        cluster.used_after(0.1)
