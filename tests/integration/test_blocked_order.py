"""Blocked clients of real nodes are served in the order in which they have come."""

import socket
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.eventually import eventually
from tests.integration.groups import Sharded
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.integration.wire import Connection

SETTLING_WRITES = 5
"""So many round trips make one wait clearly longer than the next."""


class Workers:
    def __init__(self, cluster: Cluster, stack: ExitStack, counter: str = "writes") -> None:
        self.cluster = cluster
        self._counter = counter
        self._stack = stack

    def connect(self, port: int) -> Connection:
        return Connection(self._stack.enter_context(socket.create_connection((LOOPBACK, port))))

    def of_node(self, node: int) -> Connection:
        return self.connect(self.cluster.nodes[node].client_port)

    def settle(self, count: int) -> None:
        """Wait until so many clients are blocked, and all nodes have heard of each other since."""
        with ExitStack() as stack:
            nodes = [stack.enter_context(self.cluster.client(each)) for each in self.cluster.living()]
            eventually(lambda: sum(node.info("clients")["blocked_clients"] for node in nodes) == count)
            for node in nodes * SETTLING_WRITES:
                node.incr(self._counter)

    def block(self, connections: list[Connection], command: str) -> deque[Connection]:
        for count, connection in enumerate(connections, 1):
            connection.send(command)
            self.settle(count)
        return deque(connections)

    def take_turns(self, key: str, nodes: tuple[int, ...]) -> None:
        """Pass a token around. Each holder returns it and blocks again in one pipeline."""
        waiting = self.block([self.of_node(node) for node in nodes], f"BLPOP {key} 0")
        holder = self.of_node(2)
        for turn in range(10):
            holder.send(f"RPUSH {key} {turn} | BLPOP {key} 0")
            assert holder.read() == 1
            waiting.append(holder)
            holder = waiting.popleft()
            assert holder.read() == [key.encode(), b"%d" % turn]
            self.settle(len(waiting))


@pytest.fixture
def workers(steady_cluster: Cluster) -> Iterator[Workers]:
    with ExitStack() as stack:
        yield Workers(steady_cluster, stack)


def test_a_worker_that_returns_the_token_and_blocks_in_one_pipeline_comes_last(workers: Workers) -> None:
    workers.take_turns("token", (1, 2, 3, 2))


def test_a_client_of_a_learner_gets_its_turn(workers: Workers) -> None:
    cluster = workers.cluster
    learner = cluster.newcomer(4)
    with cluster.client(1) as client:
        client.execute_command("RAFT.NODE", "ADD", 0, f"{LOOPBACK}:{learner.client_port}", "LEARNER")
    cluster.wait_ready(4)
    workers.take_turns("token", (4, 1, 2, 4))


def test_clients_of_a_sharded_cluster_take_turns(tmp_path: Path) -> None:
    with Sharded(tmp_path, nodes=2, settings=merged(PATIENT, STEADY)) as groups, ExitStack() as stack:
        key = groups.start().create().key_of(2)
        Workers(groups[2], stack, f"{{{key}}}writes").take_turns(key, (1, 2, 1))


def test_a_hung_node_keeps_no_element_from_the_others(workers: Workers) -> None:
    hung, other = workers.cluster.followers()
    _, newer = workers.block([workers.of_node(hung), workers.of_node(other)], "BLPOP token 0")
    workers.cluster.pause(hung)
    workers.of_node(other).send("RPUSH token x")
    assert newer.read() == [b"token", b"x"]
    workers.cluster.resume(hung)


def test_a_client_keeps_its_place_when_its_proxy_changes_the_node(workers: Workers) -> None:
    cluster = workers.cluster.wait_for_features()
    with ProxyProcess(addresses_of(cluster)) as proxy:
        node = proxy.wait_usable(3).node_in_use(cluster)
        others = [workers.of_node(each) for each in cluster.others(node)]
        older, *_ = workers.block([workers.connect(proxy.port), *others], "BLPOP token 0")
        cluster.kill(node)
        cluster.leader()
        workers.settle(3)
        workers.of_node(cluster.living()[0]).send("RPUSH token x")
        assert older.read() == [b"token", b"x"]
