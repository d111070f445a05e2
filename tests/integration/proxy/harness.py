"""A real `respraft proxy` process on loopback."""

import http.client
import sys
from collections.abc import Iterable, Mapping
from contextlib import closing
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any, Final, Self

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.integration import forked
from tests.integration.cluster import STOP_TIMEOUT_S, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

_CLIENT_TIMEOUT_S: Final = 60.0
_OUTPUT_SHOWN: Final = 4000


def addresses_of(cluster: Cluster, *node_ids: int) -> list[str]:
    """Return the client addresses of these nodes, or of all."""
    return [f"{LOOPBACK}:{cluster.nodes[each].client_port}" for each in node_ids or cluster.nodes]


class ProxyProcess:
    """A proxy that listens, with or without a cluster. Use it as a context manager, or call `close`."""

    def __init__(
        self,
        addresses: Iterable[str],
        *options: object,
        environment: Mapping[str, str] | None = None,
        code: Path = forked.REPOSITORY,
    ) -> None:
        self.port, self.http_port = free_ports(2)
        self._output = NamedTemporaryFile("ab", prefix="respraft-proxy-")  # noqa: SIM115
        words = "proxy", "--port", self.port, "--http-listen", self.http_port, *options, *addresses
        self.process = forked.start(words, environment or {}, self._output, self._output, code=code)
        try:
            eventually(lambda: self.process.poll() is not None or " listens on " in self.log())
            assert " listens on " in self.log(), self.log()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        log = self.log()
        self.close()
        if kind is not None:
            sys.stderr.write(f"The log of the proxy ends with:\n{log[-_OUTPUT_SHOWN:]}")
        else:
            assert "Traceback" not in log, log

    def close(self) -> None:
        """Kill the process, and remove its log."""
        self.process.kill()
        self.process.wait(STOP_TIMEOUT_S)
        self._output.close()

    def log(self) -> str:
        """Return what it has printed."""
        return Path(self._output.name).read_text(encoding="utf-8", errors="replace")

    def client(self, **options: Any) -> redis.Redis:
        """Return a redis-py client that sends each command once and repeats nothing."""
        defaults = {"socket_timeout": _CLIENT_TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
        return redis.Redis(**{"host": LOOPBACK, "port": self.port, **defaults, **options})

    def http(self, path: str) -> tuple[int, str]:
        """GET a page: status and body."""
        with closing(http.client.HTTPConnection(LOOPBACK, self.http_port, timeout=_CLIENT_TIMEOUT_S)) as link:
            link.request("GET", path)
            response = link.getresponse()
            return response.status, response.read().decode()

    def metrics(self) -> dict[str, float]:
        """Return the samples by name and labels, without `respraft_proxy_`. They may be a second old."""
        lines = [line for line in self.http("/metrics")[1].splitlines() if not line.startswith("#")]
        samples = [line.removeprefix("respraft_proxy_").rpartition(" ") for line in lines]
        return {name: float(value) for name, _, value in samples}

    def wait_usable(self, nodes: int) -> Self:
        """Wait until the proxy could use so many nodes."""

        def usable() -> float:
            return sum(value for name, value in self.metrics().items() if name.startswith("node_is_usable"))

        eventually(lambda: usable() == nodes, what=f"{nodes} usable nodes")
        return self

    def node_in_use(self, cluster: Cluster, **options: Any) -> int:
        """Return the node that serves a new connection."""
        with self.client(**options) as client:
            port = client.info("server")["tcp_port"]
        return next(node_id for node_id, node in cluster.nodes.items() if node.client_port == port)
