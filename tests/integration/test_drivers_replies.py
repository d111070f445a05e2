"""What drivers learn about a cluster, in the order and the form in which they ask."""

import re
import socket
from contextlib import ExitStack

import pytest

from tests.integration import wire
from tests.integration.ports import LOOPBACK


@pytest.fixture
def connect():
    with ExitStack() as stack:
        yield lambda port: wire.Connection(stack.enter_context(socket.create_connection((LOOPBACK, port))))


def ask(connection, pipeline):
    connection.send(pipeline)
    return [connection.read() for _ in pipeline.split(" | ")]


def test_the_slow_write_of_a_client_of_another_node_has_a_host_and_a_port(shared_cluster, connect):
    one, other = [connect(shared_cluster.nodes[each].client_port) for each in (1, 2)]
    ask(other, "CONFIG SET slowlog-log-slower-than 0")
    ask(one, "SET k v")
    _, entries, _ = ask(other, "GET k | SLOWLOG GET 100 | CONFIG SET slowlog-log-slower-than 10000")
    assert [entry[4] for entry in entries if entry[3][0] == b"SET"] == [b"?:0"]
    assert all(re.fullmatch(rb".+:\d+", entry[4]) for entry in entries)
