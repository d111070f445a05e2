"""A client of RAFT.WATCH."""

import socket
from contextlib import closing, contextmanager

from tests.integration import wire
from tests.integration.ports import LOOPBACK


@contextmanager
def sent(cluster, node_id, command):
    """Yield a new connection, on which a command was sent."""
    stream = socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port))
    with closing(wire.Connection(stream)) as connection:
        connection.send(command)
        yield connection


def ask(cluster, node_id, command):
    with sent(cluster, node_id, command) as connection:
        return connection.read()


def written(cluster, node_id, key):
    """Write a key, and return its revision."""
    assert ask(cluster, node_id, f"SET {key} x") == b"OK"
    return ask(cluster, node_id, f"RAFT.REVISION {key}")


def is_compacted(cluster, node_id, position):
    reply = ask(cluster, node_id, f"RAFT.WATCH * FROM {position}")
    assert reply == [b"raft.watch", b"*", position] or "COMPACTED" in reply, reply
    return isinstance(reply, str)
