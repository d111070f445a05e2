"""Large reads run in slices or in a worker, so that other clients do not wait for them."""

import re
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest

from respraft.engine.long.sliced_reads import SLICE_ELEMENTS
from respraft.resp.large_replies import LARGE_ELEMENTS
from respraft.server.connections.connection import GIVEN_UP_MS
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection

ELEMENTS = 300_000
SPIN = "for i = 1, 2e6 do end "
"""More instructions than a script may run on the event loop."""


def test_a_client_reads_a_large_list_while_another_one_gets_quick_answers(shared_cluster: Cluster) -> None:
    elements = [b"%d" % number for number in range(ELEMENTS)]
    read: list[object] = []
    answers = 0
    with shared_cluster.client(1) as reader, shared_cluster.client(1) as other:
        for start in range(0, ELEMENTS, 10_000):
            reader.rpush("long list", *elements[start : start + 10_000])
        thread = threading.Thread(target=lambda: read.append(reader.lrange("long list", 0, -1)))
        thread.start()
        while thread.is_alive():
            assert other.llen("long list") == ELEMENTS
            answers += 1
        thread.join()
    assert read == [elements]
    assert answers > ELEMENTS / SLICE_ELEMENTS / 4


@pytest.fixture
def connect(shared_cluster: Cluster) -> Iterator[Callable[[], Connection]]:
    """Opens connections to a node that allows long commands."""
    shared_cluster.wait_for_features()
    address = LOOPBACK, shared_cluster.nodes[1].client_port
    with ExitStack() as stack:
        yield lambda: stack.enter_context(closing(Connection(socket.create_connection(address))))


def ask(connection: Connection, *commands: str) -> list[Any]:
    connection.send(" | ".join(commands))
    return [connection.read() for _ in commands]


def ages_ms(connection: Connection) -> list[int]:
    """Return for how long the long reads of a node have been running."""
    return [
        int(age) for age in re.findall(rb"kind=read,name=\w+,age_ms=(\d+)", ask(connection, "INFO raft")[0])
    ]


def test_a_long_read_in_a_pipeline_sees_only_the_writes_before_it(connect) -> None:
    read = f"EVAL_RO \"{SPIN} return redis.call('GET', 'n')\" 0"
    replies = ask(connect(), "SET n 1", read, "INCR n", "GET n", "INCR n", "GET n")
    assert replies == [b"OK", b"1", 2, b"2", 3, b"3"]


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_large_reply_of_a_worker_has_the_protocol_of_its_client(shared_cluster, connect, protocol) -> None:
    script = f"{SPIN} local t = {{}} for i = 1, {LARGE_ELEMENTS} do t[i] = {{double = 0.5}} end return t"
    with shared_cluster.client(1, protocol=protocol) as client:
        replies = client.pipeline().eval_ro(script, 0).client_id().execute()
    assert replies[0] == [b"0.5" if protocol == 2 else 0.5] * LARGE_ELEMENTS
    assert isinstance(replies[1], int)


def test_a_disconnect_ends_a_long_read(connect) -> None:
    reader, other = connect(), connect()
    assert ask(other, "CONFIG SET long-command-timeout 600000") == [b"OK"]
    reader.send('EVAL_RO "while true do end" 0')
    [first_ms] = eventually(lambda: [age for age in ages_ms(other) if age > 0])
    eventually(lambda: ages_ms(other)[0] > first_ms + 2 * GIVEN_UP_MS)
    reader.close()
    eventually(lambda: not ages_ms(other))


def test_a_key_that_changes_behind_a_long_read_is_invalidated_after_the_reply(connect) -> None:
    reader = connect()
    ask(reader, "HELLO 3", "SET cached old", "CLIENT TRACKING ON")
    read = f"EVAL_RO \"{SPIN} return redis.call('GET', KEYS[1])\" 1 cached"
    assert ask(reader, read, "SET cached new") == [b"old", b"OK"]
    assert reader.read() == [b"invalidate", [b"cached"]]
