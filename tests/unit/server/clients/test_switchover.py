"""After a transfer, the old leader and another node move clients in Sentinel mode, in virtual time."""

from functools import partial

import pytest

from respraft.resp.replies import OK
from respraft.server.clients.drivers import Driver
from respraft.server.clients.switchover import (
    EMBARGO_MS,
    FINISH_MS,
    LOOK_S,
    REFUSE_S,
    SILENT_MS,
    USED_S,
    WAIT_S,
    Switchover,
)
from respraft.server.connections.pipeline import BUNDLE_COMMANDS_START
from tests.unit.server.commands.fakes import ignore
from tests.unit.server.connections.test_connection import FakeOwner, Peer

SOON_S = 0.1


class Nodes:
    """Node 1 leads and has the clients. Node 2 is their sentinel."""

    def __init__(self):
        self.owner = FakeOwner()
        self.peers = []
        self.leads, self.is_transferring, self.loses_messages = True, False, False
        self.old, self.sentinel = self._make(1), self._make(2)
        self.owner.switchover = self.old
        self.sentinel.ask(Driver())

    def _make(self, node_id):
        node = Switchover(
            self.owner.timers,
            self.owner.pause,
            send=partial(self._send, node_id),
            direct_clients=lambda: [each.connection for each in self.peers],
            is_transferring=lambda: self.is_transferring,
            leads=lambda: self.leads,
            embargo_blocked=ignore,
            announce=ignore,
        )
        node.link_up(3 - node_id)
        return node

    def _send(self, sender, to, data):
        if not self.loses_messages:
            (self.old if to == 1 else self.sentinel).on_bus_message(sender, data)

    def connect(self):
        self.peers.append(Peer(owner=self.owner))
        self.peers[-1].connection.id = len(self.peers)
        return self.peers[-1]

    def transfer(self, *, succeeds=True):
        self.is_transferring = True
        self.old.begin()
        self.sleep(SOON_S)
        self.is_transferring, self.leads = False, not succeeds
        self.sleep(LOOK_S)

    def sleep(self, seconds):
        for _ in range(round(seconds / LOOK_S)):
            self.owner.timers.sleep(LOOK_S)
            self.owner.next_pass()

    def keys(self):
        """Return those of the submitted writes."""
        return [write[1].decode() for writes, _ in self.owner.bundles for write in writes]


@pytest.fixture
def nodes():
    return Nodes()


def test_no_node_names_the_master_until_the_begun_writes_are_answered(nodes):
    peer = nodes.connect()
    peer.send("INCR begun")
    nodes.transfer()
    questions = [each.ask(Driver()) for each in (nodes.old, nodes.sentinel)]
    nodes.sleep(WAIT_S + SOON_S)
    peer.answer(1)
    nodes.sleep(2 * LOOK_S)
    assert not any(each.resolved for each in questions), "the client must read its reply first"
    nodes.sleep(SOON_S)
    assert all(each.resolved for each in questions)


def test_an_embargoed_write_runs_only_if_its_client_stays(nodes):
    leaving, staying = nodes.connect(), nodes.connect()
    nodes.transfer()
    leaving.send("INCR resent")
    staying.send("INCR kept")
    nodes.sleep(SOON_S)
    assert not nodes.sentinel.must_wait and not nodes.keys()
    leaving.connection.eof_received()
    nodes.sleep(EMBARGO_MS / 1000)
    assert nodes.keys() == ["kept"]
    assert leaving.transport.closed and not leaving.take()
    assert not nodes.old.watches_input


def test_a_pipeline_that_has_begun_runs_whole(nodes):
    peer = nodes.connect()
    peer.send(*["INCR k"] * (BUNDLE_COMMANDS_START + 1))
    peer.connection.data_received(b"INCR la")
    nodes.transfer()
    for count in (BUNDLE_COMMANDS_START, 1):
        peer.answer(*[1] * count)
        nodes.sleep(SOON_S)
    peer.send("st")
    assert nodes.sentinel.must_wait and nodes.keys()[-1] == "last"


def test_a_shared_connection_that_never_rests_is_embargoed_too(nodes):
    peer = nodes.connect()
    peer.send("INCR begun")
    nodes.transfer()
    nodes.sleep(SOON_S)
    peer.send("INCR held")
    peer.answer(1)
    nodes.sleep(SOON_S)
    assert not nodes.sentinel.must_wait and nodes.keys() == ["begun"]


def test_reads_go_on_and_delay_nothing(nodes):
    peer = nodes.connect()
    nodes.transfer()
    peer.send("GET k")
    nodes.sleep(SOON_S)
    assert nodes.owner.bundles and not nodes.sentinel.must_wait


@pytest.mark.parametrize("delay_s", [0, SOON_S])
def test_a_client_that_connects_writes_and_closes_loses_nothing(nodes, delay_s):
    nodes.transfer()
    nodes.sleep(delay_s)
    peer = nodes.connect()
    peer.send("INCR once")
    peer.connection.eof_received()
    assert nodes.keys() == ["once"]


@pytest.mark.parametrize("lines", [("CLIENT REPLY OFF", "INCR once"), ("INCR once", "QUIT")])
def test_a_client_that_wants_no_reply_loses_nothing_by_closing(nodes, lines):
    peer = nodes.connect()
    nodes.transfer()
    nodes.sleep(SOON_S)
    peer.send(*lines)
    peer.connection.eof_received()
    assert nodes.keys() == ["once"]


def test_a_silent_client_with_half_a_request_delays_nothing(nodes):
    nodes.connect().connection.data_received(b"INCR ha")
    nodes.owner.now_ms += SILENT_MS
    nodes.transfer()
    nodes.sleep(SOON_S)
    assert not nodes.sentinel.must_wait


@pytest.mark.parametrize(("quiet_s", "succeeds"), [(USED_S + 1, True), (0, False)])
def test_nothing_is_embargoed_without_sentinel_clients_or_a_new_leader(nodes, quiet_s, succeeds):
    peer = nodes.connect()
    nodes.sleep(quiet_s)
    nodes.transfer(succeeds=succeeds)
    peer.send("INCR k")
    assert nodes.keys() == ["k"] and not nodes.sentinel.must_wait


def test_every_wait_ends_if_messages_are_lost_and_a_write_hangs(nodes):
    hanging, held = nodes.connect(), nodes.connect()
    hanging.send("INCR hanging")
    nodes.transfer()
    held.send("INCR held")
    nodes.loses_messages = True
    question = nodes.sentinel.ask(Driver())
    nodes.sleep(FINISH_MS / 1000 + 0.5)
    assert question.resolved and nodes.keys() == ["hanging", "held"]


def test_a_second_transfer_during_the_embargo_gets_its_own(nodes):
    nodes.transfer()
    nodes.sleep(SOON_S)
    peer = nodes.connect()
    peer.send("INCR begun")
    nodes.transfer()
    nodes.sleep(EMBARGO_MS / 1000 + SOON_S)
    assert nodes.sentinel.must_wait
    peer.answer(1)
    peer.send("INCR held")
    nodes.sleep(SOON_S)
    assert not nodes.sentinel.must_wait and nodes.keys() == ["begun"]


def test_client_unpause_does_not_end_the_embargo(nodes):
    peer = nodes.connect()
    nodes.transfer()
    peer.send("INCR k")
    nodes.owner.pause.end()
    assert not nodes.keys()


@pytest.mark.parametrize("polls", [True, False])
def test_redisson_is_refused_until_it_has_polled_if_it_is_in_sentinel_mode(nodes, polls):
    peer = nodes.connect()
    peer.send("PING", "PING")
    if polls:
        nodes.sentinel.ask(peer.connection.driver)
    nodes.transfer()
    nodes.sleep(REFUSE_S - SOON_S)
    assert nodes.old.is_under_way == polls, "after a quick restart, the node would take its writes again"
    peer.take()
    peer.send("INCR k")
    assert peer.take().startswith(b"-TRYAGAIN") == polls
    if not polls:
        peer.answer(OK)
    nodes.sleep(2 * SOON_S)
    peer.send("INCR later")
    assert nodes.keys() == (["later"] if polls else ["k", "later"])
