"""Tells whether a transfer of leadership embargoes writes for clients in Sentinel mode."""

import socket
import time
from contextlib import closing
from typing import NamedTuple

from respraft.runtime.jobs import TICK_S
from respraft.server.clients.switchover import EMBARGO_MS
from tests.integration import wire
from tests.integration.cluster import Cluster
from tests.integration.ports import LOOPBACK


class Transfer(NamedTuple):
    was_long: bool
    """Whether a write waited as long as an embargo takes. On a busy host, that happens without one too."""
    key: str
    """A client has incremented it just after the announcement, and closed. An embargo drops that write."""


def connect_to(port: int) -> wire.Connection:
    return wire.Connection(socket.create_connection((LOOPBACK, port), wire.TIMEOUT_S))


def transfer(cluster: Cluster) -> Transfer:
    """Let the nodes look at their subscribers, and then transfer leadership."""
    time.sleep(2 * TICK_S)
    port = cluster.nodes[cluster.leader()].client_port
    with closing(connect_to(port)) as operator, closing(connect_to(port)) as leaving:
        leaving.send("PING")
        assert leaving.read() == b"PONG"
        began_s = time.monotonic()
        operator.send("RAFT.TRANSFER_LEADER")
        assert operator.read() == b"OK"
        leaving.send("INCR left")
        leaving.close()
        operator.send("INCR stayed")
        assert isinstance(operator.read(), int)
        return Transfer(time.monotonic() - began_s >= EMBARGO_MS / 1000, "left")
