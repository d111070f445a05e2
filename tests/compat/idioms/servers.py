"""What the idioms run on."""

from contextlib import ExitStack
from typing import Any, Final

import redis

from tests.compat.idioms.crowd import PATIENCE_S, Connect
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of


def spread_over(*ports: int, **options: Any) -> Connect:
    """Return a way to connect that takes the ports in turn.

    The clients have redis-py's defaults, except `options` and the timeout: after 5 s on a busy host, they
    would send a write again.
    """
    return lambda number: redis.Redis(
        LOOPBACK, ports[number % len(ports)], socket_timeout=PATIENCE_S, **options
    )


class Entrances:
    """The nodes of a cluster, and two proxies. Call `close` at the end."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster: Final = cluster
        self._first, self._second = ExitStack(), ExitStack()
        self._proxies = [self._proxy(self._first), self._proxy(self._second)]

    def connect(self) -> Connect:
        """Return a way to connect to all of them. The proxies use different nodes."""
        eventually(self._part_proxies, what="proxies on different nodes")
        nodes = [node.client_port for node in self.cluster.nodes.values()]
        return spread_over(*nodes, *[proxy.port for proxy in self._proxies])

    def close(self) -> None:
        with self._first:
            self._second.close()

    def _proxy(self, stack: ExitStack) -> ProxyProcess:
        return stack.enter_context(ProxyProcess(addresses_of(self.cluster), code=self.cluster.nodes[1].code))

    def _part_proxies(self) -> bool:
        """A new proxy prefers the leader, and a running one stays where it is."""
        first, second = [proxy.node_in_use(self.cluster) for proxy in self._proxies]
        if first != second:
            return True
        if self.cluster.leader() == first:
            with self.cluster.client(first) as client:
                client.execute_command("RAFT.TRANSFER_LEADER", self.cluster.others(first)[0])
        self._second.close()
        self._proxies[1] = self._proxy(self._second)
        return False
