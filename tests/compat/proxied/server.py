"""Three nodes and a proxy, with the interface of the Redis that they are compared with."""

import re
import socket
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from random import Random
from typing import Final

import hiredis

from tests.compat.proxied.exceptions import UNTIL_ANSWERED, UNTIL_CLOSED
from tests.compat.proxied.relays import Moment, Relays
from tests.compat.redis_cluster import Remote
from tests.integration import wire
from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.ports import LOOPBACK
from tests.integration.proxy.harness import ProxyProcess, addresses_of
from tests.unit.commands.redis_server import KeyEvent

SHARE: Final = 0.2
"""Of the commands of `run`, so many meet a change of node. On other connections, all do."""


class Proxied(Remote):
    def __init__(self, proxy: ProxyProcess, relays: Relays | None) -> None:
        """With `relays`, the proxy changes nodes again and again."""
        self.proxy: Final = proxy
        self.relays: Final = relays
        self.rng: Final = Random(0)
        self.bound: Final[set[socket.socket]] = set()
        """The connections for whose sake the node stays."""
        super().__init__(proxy.port)
        if relays is not None:
            self._socket.share = SHARE

    def connect(self) -> socket.socket:
        plain = super().connect()
        return plain if self.relays is None else _Changing(plain, self)

    def key_events(self) -> list[KeyEvent] | None:
        """Return None if the node changes, because `UNTIL_CLOSED` would keep it for a subscriber."""
        return super().key_events() if self.relays is None else None


class _Changing(socket.socket):
    """A connection whose commands meet changes of node."""

    def __init__(self, plain: socket.socket, server: Proxied) -> None:
        super().__init__(fileno=plain.detach())
        self.settimeout(wire.TIMEOUT_S)
        self.share = 1.0
        self._server = server
        self._queued: list[str] = []  # From MULTI on.

    def sendall(self, data: bytes) -> None:
        server, rng = self._server, self._server.rng
        lines = _lines(data)
        if not self._may_change(lines) or rng.random() >= self.share:
            super().sendall(data)
            return
        server.relays.change(rng.choice(list(Moment)), spared=rng.randrange(min(len(lines), 4)))
        super().sendall(data)
        server.relays.changed.wait()

    def close(self) -> None:
        self._server.bound.discard(self)
        super().close()

    def _may_change(self, lines: list[str]) -> bool:
        if lines == ["INFO clients"]:  # It waits for clients to block, which each change would put off.
            return False
        unanswered = self._queued + lines
        is_queuing = _has(["MULTI"], unanswered) and not _has(["EXEC", "DISCARD"], lines[-1:])
        self._queued = unanswered if is_queuing else []
        if _has(UNTIL_CLOSED, lines):
            self._server.bound.add(self)
        return not self._server.bound and not _has(UNTIL_ANSWERED, unanswered)


def _lines(data: bytes) -> list[str]:
    reader = hiredis.Reader(encoding="latin-1")
    reader.feed(data)
    return [" ".join(words) for words in iter(reader.gets, False)]


def _has(patterns: Iterable[str], lines: list[str]) -> bool:
    return any(re.match(f"(?i)({'|'.join(patterns)})( |$)", line) for line in lines)


@contextmanager
def behind_proxy(directory: Path, *, changing: bool) -> Iterator[tuple[ProxyProcess, Relays | None]]:
    """Start the processes, and give the arguments of `Proxied`."""
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(directory, settings=merged(PATIENT, STEADY)))
        relays, addresses = None, addresses_of(cluster)
        if changing:
            ports = [node.client_port for node in cluster.nodes.values()]
            relays = stack.enter_context(closing(Relays(ports)))
            addresses = [f"{LOOPBACK}:{port}" for port in relays.ports]
            for node_id, address in zip(cluster.nodes, addresses, strict=True):
                cluster.configure(node_id, client={"announce": address})  # No way leads around the relays.
        cluster.start().wait_for_features()
        yield stack.enter_context(ProxyProcess(addresses)).wait_usable(3), relays
        for node_id in cluster.nodes:
            assert "Traceback" not in cluster.log_text(node_id)
