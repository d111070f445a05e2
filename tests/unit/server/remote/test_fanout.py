"""CLIENT LIST, KILL and UNBLOCK on several nodes."""

import pytest

from respraft.engine.acl.rules import User
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply, Verbatim
from respraft.runtime.deferred import Deferred
from respraft.server.commands import client
from respraft.server.commands.client import run_for_peer
from respraft.server.remote.fanout import WAIT_S, FanOut, client_id
from tests.unit.server.commands.fakes import FakeClient, FakeServer, FakeTimers


class Node(FakeServer):
    """A node with three clients."""

    def __init__(self, nodes: dict[int, Node], number: int, timers: FakeTimers) -> None:
        super().__init__(
            clients=[
                FakeClient(id=client_id(each, number), address=f"10.0.0.{number}:{each}")
                for each in (1, 2, 3)
            ]
        )
        self.hangs = False
        self.remote.fanout = FanOut(
            timers,
            send=lambda to, data: (
                None if nodes[to].hangs else nodes[to].remote.fanout.on_bus_message(number, data)
            ),
            answer=lambda args, after: run_for_peer(self, args, after),
        )
        nodes[number] = self


class Cluster:
    """Three nodes."""

    def __init__(self) -> None:
        self.timers = FakeTimers()
        self.nodes: dict[int, Node] = {}
        for number in (1, 2, 3):
            Node(self.nodes, number, self.timers)
        for number, node in self.nodes.items():
            for other in self.nodes.keys() - {number}:
                node.remote.fanout.link_up(other)

    def run(self, line: bytes) -> Reply:
        """Run a command on node 1. The other nodes answer at once."""
        reply = self.nodes[1].run(line)
        if isinstance(reply, Deferred):
            assert reply.resolved
            return reply.reply
        assert reply is None or isinstance(reply, int | bytes | ReplyError | Verbatim) or reply is OK
        return reply

    def ids(self, line: bytes) -> list[int]:
        reply = self.run(line)
        assert isinstance(reply, Verbatim)
        return [int(each.split()[0].removeprefix(b"id=")) for each in reply.text.splitlines()]


def test_clients_of_different_nodes_have_different_ids() -> None:
    assert client_id(7, 2) == 7002
    nodes = (1, 2, 999, 1000, 1001, 2001)
    assert len({client_id(client, node) for client in range(1, 100) for node in nodes}) == 99 * len(nodes)


def test_the_name_of_a_user_may_have_any_bytes() -> None:
    cluster = Cluster()
    cluster.nodes[2].caller.user = User(b"\xff")
    assert len(cluster.ids(b"CLIENT LIST")) == 9


def test_list_shows_the_clients_of_all_nodes() -> None:
    cluster = Cluster()
    assert sorted(cluster.ids(b"CLIENT LIST")) == [1001, 1002, 1003, 2001, 2002, 2003, 3001, 3002, 3003]
    assert len(cluster.ids(b"CLIENT LIST TYPE normal")) == 9
    assert cluster.ids(b"CLIENT LIST ID 3003 1001 9009 2002 1001") == [3003, 1001, 2002, 1001]


def test_a_long_list_comes_in_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "PART_BYTES", 1)
    assert len(set(Cluster().ids(b"CLIENT LIST"))) == 9


def test_kill_closes_the_clients_of_all_nodes() -> None:
    cluster = Cluster()
    assert cluster.run(b"CLIENT KILL ID 2002") == 1
    assert cluster.run(b"CLIENT KILL 10.0.0.3:1") is OK
    assert str(cluster.run(b"CLIENT KILL 10.0.0.9:1")) == "ERR No such client"
    assert [node.killed for node in cluster.nodes.values()] == [[], [2002], [1003]]
    assert cluster.run(b"CLIENT KILL USER default") == 8
    assert [node.killed for node in cluster.nodes.values()] == [
        [2001, 3001],
        [1002, 2002, 3002],
        [1003, 2003, 3003],
    ]


def test_unblock_ends_the_wait_of_a_client_of_another_node() -> None:
    cluster = Cluster()
    node = cluster.nodes[3]
    reply = node.remote.replica_waits.wait(node.clients[1], 2, 0, int)
    assert cluster.run(b"CLIENT UNBLOCK 2002") == 0
    assert cluster.run(b"CLIENT UNBLOCK 2003 ERROR") == 1
    assert str(reply.reply) == "UNBLOCKED client unblocked via CLIENT UNBLOCK"


@pytest.mark.parametrize("end", ["time", "link"])
def test_a_node_that_stalls_is_left_out(end: str) -> None:
    cluster = Cluster()
    cluster.nodes[3].hangs = True
    node = cluster.nodes[1]
    reply = node.run(b"CLIENT LIST")
    assert isinstance(reply, Deferred)
    if end == "time":
        cluster.timers.sleep(WAIT_S)
    else:
        node.remote.fanout.link_down(3)
    assert reply.resolved
    assert isinstance(reply.reply, Verbatim)
    assert len(reply.reply.text.splitlines()) == 6


def test_a_bus_message_without_sense_is_refused() -> None:
    with pytest.raises(ValueError, match="Expected"):
        Cluster().nodes[1].remote.fanout.on_bus_message(2, b"\x01")
