"""The two routes from the code of a recipe to a cluster: a proxy, or Sentinel mode."""

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final

import redis

from respraft.proxy.wire import Cause
from tests.compat.applications.trial import MASTER
from tests.integration.cluster import Cluster
from tests.integration.manual import blocks_of, replaced
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of

ROUTES: Final = ("proxy", "sentinel")

_OPTIONS: Final = {"password": "PASSWORD", "socket_timeout": 60}


@dataclass(frozen=True)
class Route:
    cluster: Cluster
    proxy: ProxyProcess | None
    has_longer_timeouts: bool = False

    def recipe(self, heading: str, language: str) -> str:
        """Return the code of a recipe, with the addresses of this route."""
        [code] = blocks_of("clients.md", language, heading)
        if self.proxy is not None:
            assert '@localhost"' in code
            assert not re.search("timeout|interval|duration|retries", code, re.IGNORECASE), (
                "only a URL is set"
            )
            if self.has_longer_timeouts:
                code = _with_variant(code, _variant("@localhost", heading, language))
            return code.replace("@localhost", f"@{LOOPBACK}:{self.proxy.port}")
        sentinel = _variant("10.0.0.", heading, language)
        port = f"{list(self._nodes_by_port())}[n - 1]"
        addresses = {
            "10.0.0.{n}:7001": f"{LOOPBACK}:{{{port}}}",
            'f"10.0.0.{n}", 7001': f'"{LOOPBACK}", {port}',
            "`10.0.0.${n}`, port: 7001": f'"{LOOPBACK}", port: {port}',
            '"10.0.0.#{n}", port: 7001': f'"{LOOPBACK}", port: {port}',
        }
        sentinel = replaced(sentinel, addresses)
        assert "10.0.0." not in sentinel
        return _with_variant(code, sentinel)

    def client(self) -> redis.Redis:
        if self.proxy is not None:
            return self.proxy.client(**_OPTIONS)
        nodes = [(LOOPBACK, port) for port in self._nodes_by_port()]
        return redis.Sentinel(nodes, sentinel_kwargs=_OPTIONS).master_for(MASTER, **_OPTIONS)

    def node_in_use(self) -> tuple[int, str]:
        """Return its id and its role."""
        with self.client() as client:
            info = client.info("server", "raft")
        return self._nodes_by_port()[info["tcp_port"]], info["raft_role"]

    def closed_connections(self) -> dict[str, float]:
        """Count by cause what the proxy or a node has closed. Drivers hide most of that."""
        metrics = self.proxy.metrics() if self.proxy is not None else {}
        closed = {name.split('"')[1]: count for name, count in metrics.items() if "closed_total" in name}
        return {cause: count for cause, count in closed.items() if count and cause != Cause.CLIENT}

    def _nodes_by_port(self) -> dict[int, int]:
        return {node.client_port: node_id for node_id, node in self.cluster.nodes.items()}


def _variant(address: str, heading: str, language: str) -> str:
    blocks = [each for each in blocks_of("clients.md", language) if address in each]
    [variant] = [each for each in blocks if re.match(rf"(#|//) .*{heading}", each)]
    return variant


def _with_variant(code: str, variant: str) -> str:
    return "\n\n".join(variant if "localhost" in each else each for each in code.split("\n\n"))


@contextmanager
def route_to(cluster: Cluster, name: str, *, has_longer_timeouts: bool = False) -> Iterator[Route]:
    """Give the cluster the password of the recipes, and open one of ROUTES."""
    with cluster.wait_for_features().client(1) as client:
        client.config_set("requirepass", _OPTIONS["password"])
    if name == "sentinel":
        yield Route(cluster, None)
        return
    with ProxyProcess(addresses_of(cluster)) as proxy:
        yield Route(cluster, proxy, has_longer_timeouts)
