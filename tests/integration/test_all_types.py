"""Collections of all types keep what clients were told, though every node is killed at once."""

import random
import threading
from functools import partial
from typing import Any, Final

import redis

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.support.elements import Elements

KILLS: Final = 2
CLIENTS: Final = 6
PIPELINE_COMMANDS: Final = 20
PIPELINES: Final = 20
"""Of each client before a kill. So each collection outgrows the record of its key."""
JOIN_TIMEOUT_S: Final = 60.0


class Writer:
    """A client that sends pipelines to one node until the node dies."""

    def __init__(self, cluster: Cluster, node_id: int, elements: Elements, seed: int) -> None:
        """Start to write."""
        self.pipelines = 0  # With all replies.
        self.errors: list[str] = []
        self._cluster = cluster
        self._node_id = node_id
        self._elements = elements
        self._rng = random.Random(seed)
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.thread.start()

    def _run(self) -> None:
        node = self._cluster.nodes[self._node_id]
        ends = node.ends
        try:
            with raw_client(self._cluster, self._node_id) as client:
                while True:
                    self._send(client)
        except (redis.RedisError, OSError) as error:
            if not (isinstance(error, redis.ConnectionError | OSError) and node.excuses(ends)):
                self.errors.append(f"node {self._node_id}: {type(error).__name__}: {error}")

    def _send(self, client: Any) -> None:
        commands = [self._elements.draw(self._rng) for _ in range(PIPELINE_COMMANDS)]
        pipeline = client.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        try:
            replies = pipeline.execute()
        except redis.ConnectionError:
            for command in commands:
                self._elements.unknown(command)
            raise
        for command, reply in zip(commands, replies, strict=True):
            self._elements.acknowledged(command, reply)
        self.pipelines += 1


def raw_client(cluster: Cluster, node_id: int) -> redis.Redis:
    """Return a client that does not change replies."""
    client = cluster.client(node_id, single_connection_client=True)
    client.response_callbacks.clear()
    return client


def test_collections_lose_and_repeat_nothing_when_all_nodes_are_killed(cluster: Cluster) -> None:
    elements = Elements()
    for kill in range(KILLS):
        writers = [
            Writer(cluster, 1 + number % 3, elements, seed=kill * CLIENTS + number)
            for number in range(CLIENTS)
        ]
        eventually(
            lambda writers=writers: all(each.errors or each.pipelines >= PIPELINES for each in writers),  # type: ignore[misc]
            what="every client has written",
        )
        cluster.kill(*cluster.nodes)
        for writer in writers:
            writer.thread.join(JOIN_TIMEOUT_S)
            assert not writer.thread.is_alive(), "a client of a dead node still waits"
            assert writer.errors == []
        cluster.start()
        for node_id in cluster.nodes:
            with raw_client(cluster, node_id) as client:
                elements.check(partial(_run, client))


def _run(client: Any, command: tuple[bytes, ...]) -> Any:
    return client.execute_command(*command)
