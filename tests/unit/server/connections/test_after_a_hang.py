"""Which commands of departed clients run after a hang. The test moves the clocks."""

import socket
from contextlib import ExitStack

import pytest

from respraft.replica.answer import Answer, Refusal
from respraft.resp.replies import OK
from respraft.runtime.hangs import BUSY_S_MAX, HANG_S, Hangs
from tests.unit.server.connections.test_connection import FakeOwner, Peer


class Node(FakeOwner):
    def __init__(self, stack):
        super().__init__()
        self.stack, self.cpu_s, self.index, self.leads, self.barriers = stack, 0.0, 1, True, []
        self.hangs = Hangs(
            clock_s=lambda: self.now_ms / 1000,
            cpu_s=lambda: self.cpu_s,
            applied_index=lambda: self.index,
            leads=lambda: self.leads,
            submit=lambda bundle: self.refusal or self.barriers.append(bundle),
        )
        self.hangs.beat()

    def connect(self, *, closes=True):
        peer = Peer(owner=self)
        own, peer.socket = map(self.stack.enter_context, socket.socketpair())
        peer.transport.get_extra_info = {"socket": own}.get
        if closes:
            peer.socket.close()
        return peer

    def stall(self, seconds=3.0, cpu_s=0.0):
        self.now_ms += seconds * 1000
        self.cpu_s += cpu_s

    def pass_barrier(self, *, leads=False, entries=1, refusal=None):
        self.leads, self.index = leads, self.index + entries
        self.barriers.pop()
        self.hangs.answer(Answer(self.hangs, 0, (), refusal))


@pytest.fixture
def node():
    with ExitStack() as stack:
        yield Node(stack)


@pytest.mark.parametrize("is_reset", [False, True])
@pytest.mark.parametrize(
    ("has_led", "after", "runs"),
    [
        (True, {"leads": True}, True),
        (True, {}, False),
        (True, {"leads": True, "refusal": Refusal.NO_LEADER}, False),
        (False, {"entries": 0}, True),
        (False, {}, False),
        (False, {"leads": True}, False),
    ],
)
def test_commands_run_unless_the_cluster_may_have_gone_on(node, has_led, after, runs, is_reset):
    node.leads = has_led
    early = node.connect()
    node.stall()
    for peer in (early, node.connect()):
        peer.send("SELECT 1", "SET k old")
        if is_reset:
            peer.connection.connection_lost(None)
        else:
            assert peer.connection.eof_received()
    assert not node.bundles
    node.pass_barrier(**after)
    assert len(node.bundles) == (2 if runs else 0)
    assert node.gone if is_reset else bool(early.transport.closed) != runs


def test_a_node_that_refuses_the_barrier_at_once_drops_the_commands(node):
    peer, node.refusal = node.connect(), Refusal.NO_LEADER
    node.stall()
    peer.send("SET k old")
    assert (peer.take(), peer.transport.closed) == (b"", "aborted")


def test_a_later_client_of_the_backlog_gets_the_same_decision(node):
    node.leads = False
    node.stall()
    node.connect().send("SET a 1")
    node.pass_barrier(entries=0)
    node.index += 1
    node.connect().send("SET b 1")
    assert len(node.bundles) == 2


@pytest.mark.parametrize("end_is_read", ["before the hang", "before the answer", "later"])
def test_the_rest_of_a_pipeline_runs_only_if_its_client_had_closed_before(node, end_is_read):
    peer = node.connect()
    peer.send("SET k begun", "SELECT 1", "SET k old")
    if end_is_read == "before the hang":
        peer.connection.eof_received()
    node.stall()
    if end_is_read == "before the answer":
        peer.connection.eof_received()
    peer.answer(OK)
    if node.barriers:
        node.pass_barrier()
    assert len(node.bundles) == (2 if end_is_read == "before the hang" else 1)


@pytest.mark.parametrize(
    ("seconds", "cpu_s", "runs"),
    [(HANG_S / 2, 0, True), (2, 0.5, True), (2 * BUSY_S_MAX, 2 * BUSY_S_MAX, False)],
)
def test_a_short_pause_or_a_script_is_no_hang(node, seconds, cpu_s, runs):
    peer = node.connect()
    node.stall(seconds, cpu_s)
    peer.send("SET k v")
    assert bool(node.bundles) == runs


def test_clients_that_have_stayed_or_come_later_do_not_wait(node):
    peer = node.connect(closes=False)
    node.stall()
    peer.send("SET k v")
    node.stall(HANG_S / 2)
    node.connect().send("SET k v")
    assert (len(node.bundles), node.barriers) == (2, [])


def test_a_barrier_from_before_a_second_hang_proves_nothing(node):
    node.stall()
    node.connect().send("SET k old")
    node.stall()
    node.pass_barrier(leads=True)
    node.pass_barrier()
    assert not node.bundles
