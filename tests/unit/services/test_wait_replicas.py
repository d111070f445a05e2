"""WAIT: how many other nodes have a client's writes."""

import pytest

from respraft.raft.message import NodeId
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.runtime.deferred import Deferred
from respraft.services.wait_replicas import (
    ALL_MS,
    ASK_MAX_S,
    ASK_MIN_S,
    ReplicaWaits,
    guaranteed_replicas,
)
from tests.unit.server.commands.fakes import FakeTimers


class Nodes:
    """Node 1 of three, whose notices reach the others at once."""

    def __init__(self) -> None:
        self.timers = FakeTimers()
        self.applied = {1: 10, 2: 10, 3: 0}
        self.questions = 0
        self.told_of_commit: list[NodeId] = []
        self.waits = self._make(1)
        self.others = {number: self._make(number) for number in (2, 3)}
        for number in self.others:
            self.waits.link_up(number)

    def _make(self, node_id: NodeId) -> ReplicaWaits:
        def tell(to: NodeId, data: bytes) -> None:
            self.questions += to == 3
            (self.waits if to == 1 else self.others[to]).on_bus_message(node_id, data)

        return ReplicaWaits(
            self.timers,
            send=tell,
            applied_index=lambda: self.applied[node_id],
            guaranteed=lambda: 1,
            report_commit=self.told_of_commit.append,
        )

    def wait(self, count: int, timeout_ms: int = 0) -> Reply | Deferred:
        return self.waits.wait("client", count, timeout_ms, lambda copies: copies)


def reply_of(reply: Reply | Deferred) -> Reply:
    assert isinstance(reply, Deferred) and reply.resolved
    return reply.reply


def test_a_majority_needs_no_question() -> None:
    nodes = Nodes()
    assert nodes.wait(1) == 1
    assert nodes.questions == 0


def test_followers_learn_of_the_commit_without_a_tick() -> None:
    nodes = Nodes()
    nodes.wait(2)
    assert nodes.told_of_commit == [2, 3]


def test_a_client_waits_until_another_node_has_its_writes() -> None:
    nodes = Nodes()
    reply = nodes.wait(2)
    assert isinstance(reply, Deferred) and not reply.resolved
    assert "client" in nodes.waits
    nodes.applied[3] = 10
    nodes.timers.sleep(ASK_MIN_S)
    assert reply_of(reply) == 2
    assert len(nodes.waits) == 0


def test_when_the_time_is_over_the_reply_says_how_many_have_them() -> None:
    nodes = Nodes()
    reply = nodes.wait(2, timeout_ms=50)
    nodes.timers.sleep(0.05)
    assert reply_of(reply) == 1


def test_questions_become_rare() -> None:
    nodes = Nodes()
    nodes.wait(5)
    for _ in range(100):
        nodes.timers.sleep(ASK_MAX_S)
    assert nodes.questions <= 101


def test_clients_that_begin_to_wait_together_share_one_question() -> None:
    nodes = Nodes()
    replies = [nodes.waits.wait(client, 2, 0, lambda copies: copies) for client in range(100)]
    assert nodes.questions == 1
    nodes.applied[3] = 10
    nodes.timers.sleep(ASK_MIN_S)
    assert list(map(reply_of, replies)) == [2] * 100


@pytest.mark.parametrize("error", [None, ReplyError("UNBLOCKED", "text")])
def test_a_client_can_be_unblocked(error: ReplyError | None) -> None:
    nodes = Nodes()
    reply = nodes.wait(2)
    assert nodes.waits.unblock("client", error)
    assert reply_of(reply) == (1 if error is None else error)
    assert not nodes.waits.unblock("client", error)


@pytest.mark.parametrize("recovers", [True, False])
def test_a_change_of_the_rules_waits_until_all_connected_nodes_have_applied_it(recovers: bool) -> None:
    nodes = Nodes()
    reply = nodes.waits.wait_for_all(b"OK")
    assert isinstance(reply, Deferred) and not reply.resolved
    if recovers:
        nodes.applied[3] = 10
        nodes.timers.sleep(ASK_MIN_S)
    else:
        nodes.timers.sleep(ALL_MS / 1000)
    assert reply_of(reply) == b"OK"
    nodes.waits.link_down(3)
    assert nodes.waits.wait_for_all(b"OK") == b"OK"


def test_a_node_whose_link_has_ended_does_not_count() -> None:
    nodes = Nodes()
    nodes.applied[3] = 10
    nodes.waits.link_down(3)
    reply = nodes.wait(2, timeout_ms=50)
    nodes.timers.sleep(0.05)
    assert reply_of(reply) == 1


@pytest.mark.parametrize("data", [b"x", b"123456789", b"\xff" * 8])
def test_a_bus_message_that_makes_no_sense_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match="it has .*log index"):
        Nodes().waits.on_bus_message(2, data)


@pytest.mark.parametrize(
    ("voters", "node_id", "copies"),
    [([1], 1, 0), ([1, 2, 3], 1, 1), ([1, 2, 3], 4, 2), ([1, 2, 3, 4, 5], 1, 2), ([], 1, 0)],
)
def test_a_majority_has_each_acknowledged_write(voters: list[int], node_id: int, copies: int) -> None:
    assert guaranteed_replicas(voters, node_id) == copies
