"""Blocking commands through a follower that is behind see every acknowledged write.

The follower is stopped while the leader acknowledges writes. When it goes on, the command of its client is
already in the socket.
"""

import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection

GROUPS = "XGROUP CREATE high g $ MKSTREAM | XGROUP CREATE low g $ MKSTREAM"
ENTRY = [[b"1-1", [b"a", b"b"]]]
POPS = [
    ("BLPOP high low 0", "RPUSH {} {}", [b"high", b"high"]),
    ("BRPOP high low 0", "RPUSH {} {}", [b"high", b"high"]),
    ("BLMPOP 0 2 high low LEFT", "RPUSH {} {}", [b"high", [b"high"]]),
    ("BZPOPMIN high low 0", "ZADD {} 1 {}", [b"high", b"high", b"1"]),
    ("BZPOPMAX high low 0", "ZADD {} 1 {}", [b"high", b"high", b"1"]),
    ("BZMPOP 0 2 high low MIN", "ZADD {} 1 {}", [b"high", [[b"high", b"1"]]]),
]
READS = ["XREAD BLOCK 0 STREAMS high low 0 0", "XREADGROUP GROUP g me BLOCK 0 STREAMS high low > >"]
MOVES = ["BLMOVE high to LEFT LEFT 0", "BRPOPLPUSH high to 0"]


class Clients:
    """A client of the leader, and two of a follower."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self._cluster = cluster
        self._follower = cluster.followers()[0]
        self._leader, self.worker, self.neighbour = [
            Connection(stack.enter_context(socket.create_connection((LOOPBACK, node.client_port))))
            for node in [cluster.nodes[each] for each in (cluster.leader(), self._follower, self._follower)]
        ]

    def write(self, text: str) -> None:
        """Let the leader acknowledge commands."""
        for command in text.split(" | "):
            self._leader.send(command)
            assert not isinstance(self._leader.read(), str), command

    def begin(self, text: str) -> None:
        """Delete all keys, run commands, and let the follower apply them."""
        self.write(f"FLUSHALL | {text}")
        self.neighbour.send("DBSIZE")
        self.neighbour.read()

    def send_behind(self, writes: str, connection: Connection, command: str) -> Any:
        """Send a command to the follower, which has not applied these writes. Return the worker's reply."""
        self._cluster.pause(self._follower)
        self.write(writes)
        connection.send(command)
        self._cluster.resume(self._follower)
        return self.worker.read()

    def block(self, command: str) -> None:
        """Send a command of the worker, and wait until it is blocked."""

        def is_blocked() -> bool:
            self.neighbour.send("INFO clients")
            return b"blocked_clients:1\r" in self.neighbour.read()

        self.worker.send(command)
        eventually(is_blocked)


@pytest.fixture
def clients(steady_cluster: Cluster) -> Iterator[Clients]:
    with ExitStack() as stack:
        yield Clients(steady_cluster, stack)


def test_a_new_client_sees_acknowledged_pushes_to_all_keys(clients: Clients) -> None:
    for command, push, wanted in POPS:
        clients.begin(push.format("low", "low"))
        assert clients.send_behind(push.format("high", "high"), clients.worker, command) == wanted
        clients.begin("PING")
        pushes = f"{push.format('low', 'low')} | {push.format('high', 'high')}"
        assert clients.send_behind(pushes, clients.worker, command) == wanted
    for command in READS:
        clients.begin(GROUPS)
        reply = clients.send_behind("XADD low 1-1 a b | XADD high 1-1 a b", clients.worker, command)
        assert reply == [[b"high", ENTRY], [b"low", ENTRY]]


@pytest.mark.quick
def test_a_push_on_the_follower_does_not_overtake_an_acknowledged_push(clients: Clients) -> None:
    for command, push, wanted in POPS:
        clients.begin("PING")
        clients.block(command)
        reply = clients.send_behind(push.format("high", "high"), clients.neighbour, push.format("low", "low"))
        assert (reply, clients.neighbour.read()) == (wanted, 1)


def test_errors_follow_the_acknowledged_writes(clients: Clients) -> None:
    for command in [*[command for command, _, _ in POPS], *READS, *MOVES]:
        clients.begin(GROUPS if command in READS else "PING")
        assert clients.send_behind("SET high x", clients.worker, command).startswith("error: WRONGTYPE")
    clients.begin(GROUPS)
    reply = clients.send_behind("XGROUP DESTROY low g", clients.worker, READS[1])
    assert reply.startswith("error: NOGROUP No such key")
    clients.begin("PING")
    reply = clients.send_behind(f"XADD high 1-1 a b | {GROUPS.replace('$', '0')}", clients.worker, READS[1])
    assert reply == [[b"high", ENTRY]]
    clients.begin("SET high x")
    assert clients.send_behind("DEL high | RPUSH high y", clients.worker, MOVES[0]) == b"y"


def test_a_short_timeout_gives_no_nil_after_an_acknowledged_push(clients: Clients) -> None:
    for command, push, wanted in POPS:
        clients.begin("PING")
        short = command.replace(" 0", " 0.001")
        assert clients.send_behind(push.format("high", "high"), clients.worker, short) == wanted


def test_a_consumer_on_a_follower_claims_entries_that_become_idle(
    clients: Clients, steady_cluster: Cluster
) -> None:
    steady_cluster.wait_for_features()
    clients.begin(f"{GROUPS} | XADD high 1-1 a b | XREADGROUP GROUP g other STREAMS high >")
    command = "XREADGROUP GROUP g me CLAIM 3600000 BLOCK 0 STREAMS low high > >"
    for deliveries, write in enumerate(
        ("XNACK high g FAIL IDS 1 1-1", "XCLAIM high g other 0 1-1 IDLE 3599900 JUSTID")
    ):
        clients.block(command)
        clients.write(write)
        [[key, [entry]]] = clients.worker.read()
        assert (key, entry[:2], entry[3]) == (b"high", ENTRY[0], deliveries + 1)
        assert entry[2] >= 3_600_000
