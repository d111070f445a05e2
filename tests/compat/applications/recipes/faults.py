"""What can happen to the node of an application."""

import itertools
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final

from tests.chaos.firewall import ALL, Firewall
from tests.integration.cluster import Cluster

FAULT_S: Final = 8.0
"""This outlasts the default timeout of most drivers."""


class Faults:
    """Each lasts as long as its context."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster

    @contextmanager
    def kill(self, *node_ids: int) -> Iterator[None]:
        self._cluster.kill(*node_ids)
        yield
        self._cluster.start()

    def outage(self, _node_id: int) -> AbstractContextManager[None]:
        return self.kill(*self._cluster.nodes)

    @contextmanager
    def pause(self, node_id: int) -> Iterator[None]:
        self._cluster.pause(node_id)
        yield
        self._cluster.resume(node_id)


class NetworkFaults(Faults):
    """Adds the faults that need root."""

    def __init__(self, cluster: Cluster, firewall: Firewall) -> None:
        super().__init__(cluster)
        self._firewall = firewall

    def cut_from_peers(self, node_id: int) -> AbstractContextManager[None]:
        nodes = self._cluster.nodes
        pairs = [(nodes[a], nodes[b]) for a, b in itertools.permutations(nodes, 2) if node_id in (a, b)]
        return self._firewall.dropping(pairs, ALL)

    @contextmanager
    def cut_from_all(self, node_id: int) -> Iterator[None]:
        """The clients are cut first, so that writes commit whose replies do not arrive."""
        with self._firewall.dropping_clients(self._cluster.nodes[node_id]), self.cut_from_peers(node_id):
            yield
