"""Conversations of several clients have the same replies as with Redis 7.4, also with --proxy."""

import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from typing import Any, TypeAlias

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.compat.proxied.exceptions import without_subscribers
from tests.integration import wire
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.unit.commands.lines.families import FAMILIES
from tests.unit.commands.lines.words import KEY
from tests.unit.commands.redis_server import REFERENCE, RedisServer, reference
from tests.unit.commands.test_differential import TIMED_MS, UNORDERED

Connect: TypeAlias = Callable[[], socket.socket]


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


@pytest.fixture(scope="module")
def port(shared_cluster: Cluster) -> int:
    return shared_cluster.wait_for_features().nodes[1].client_port


@pytest.fixture
def connect(request: pytest.FixtureRequest, proxied) -> Connect:
    """Connects to a node, or to the proxy of --proxy."""
    if proxied:
        return proxied.connect
    return partial(socket.create_connection, (LOOPBACK, request.getfixturevalue("port")))


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("lines", wire.blocks())
def test_replies_are_those_of_redis(connect: Connect, redis: RedisServer, proxied, lines: list[str]) -> None:
    compare_conversation(redis, connect, lines, proxied)


def compare_conversation(redis: RedisServer, connect: Connect, lines: list[str], proxied) -> None:
    for one in (redis.connect, connect):
        assert [reply for _, reply in wire.replies(["X FLUSHALL"], one)] == [b"OK"]
    for (line, theirs), (_, ours) in zip(
        wire.replies(lines, redis.connect), wire.replies(lines, connect), strict=True
    ):
        if proxied and proxied.relays:
            assert without_subscribers(lines, line, ours) == without_subscribers(lines, line, theirs), line
        else:
            assert ours == theirs, line


@pytest.mark.requires_tool(REFERENCE)
def test_json_and_search_are_added_to_the_categories_and_modules_of_redis(
    connect: Connect, redis: RedisServer
) -> None:
    [(_, theirs)] = wire.replies(["A ACL CAT"], redis.connect)
    (_, categories), (_, modules) = wire.replies(["A ACL CAT", "A MODULE LIST"], connect)
    assert categories == [*theirs, b"json", b"search"]
    assert [module[:4] for module in modules] == [
        [b"name", b"ReJSON", b"ver", 20800],
        [b"name", b"search", b"ver", 21000],
    ]


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("family", FAMILIES)
@given(data=st.data())
@settings(max_examples=20, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_random_pipelines_get_the_replies_of_redis(
    connect: Connect, redis: RedisServer, family: str, data: st.DataObject
) -> None:
    """A node runs the commands of a pipeline together if they are alike. So they are sorted here."""
    lines = list(filter(_is_comparable, data.draw(st.lists(FAMILIES[family], min_size=4, max_size=60))))
    lines.sort(key=lambda args: (args[0], len(args)))
    pipeline = [[b"FLUSHALL"]]
    while lines:
        count = data.draw(st.integers(1, 20))
        part, lines = lines[:count], lines[count:]
        kind = data.draw(st.sampled_from(["plain", "transaction", "watching", "empty"]))
        if kind in ("watching", "empty"):
            pipeline.append([b"WATCH", data.draw(KEY)])
        inside = part if kind in ("transaction", "watching") else []
        pipeline += part if kind == "plain" else [[b"MULTI"], *inside, [b"EXEC"]]
    with connect() as here, redis.connect() as there:
        ours, theirs = wire.Connection(here), wire.Connection(there)
        ours.send_all(pipeline)
        theirs.send_all(pipeline)
        for args in pipeline:
            assert _comparable(args, ours.read()) == _comparable(args, theirs.read()), args


def _is_comparable(args: list[bytes]) -> bool:
    """Tell whether the reply to a command has the same bytes in Redis, and the connection stays the same."""
    timed = (*TIMED_MS, b"HTTL", b"HPTTL", b"XINFO", b"XPENDING")
    is_paged = args[0].upper().endswith(b"SCAN") and b"1" in args[3:]  # Redis has pages of its own.
    return not is_paged and args[0].upper() not in (*timed, b"DUMP", b"PFCOUNT", b"CLIENT", b"SELECT")


def _comparable(args: list[bytes], reply: Any) -> str | list[str]:
    text = repr(reply).replace("b'-0'", "b'0'")  # As in `test_differential`.
    # Some elements come in any order. Then only their letters are compared.
    return sorted(text) if args[0].upper() in (*UNORDERED, b"EXEC") else text


@pytest.mark.quick
def test_publish_counts_the_subscribers_of_all_nodes(shared_cluster: Cluster) -> None:
    with (
        shared_cluster.client(1) as one,
        shared_cluster.client(2) as two,
        one.pubsub() as first,
        two.pubsub() as second,
    ):
        first.subscribe("news")
        second.subscribe("news")
        second.psubscribe("n*")
        eventually(lambda: one.publish("news", "hello") == 3)
        assert two.pubsub_numsub("news") == [(b"news", 2)]
        assert one.pubsub_numpat() == 1
        second.close()
        eventually(lambda: one.publish("news", "hello") == 1)


@pytest.mark.quick
def test_a_watch_continues_on_another_node_without_a_gap(shared_cluster: Cluster) -> None:
    with shared_cluster.client(1) as client, ExitStack() as stack:

        def connect(node_id: int) -> wire.Connection:
            address = (LOOPBACK, shared_cluster.nodes[node_id].client_port)
            return wire.Connection(stack.enter_context(socket.create_connection(address)))

        first = connect(1)
        first.send("RAFT.WATCH job:*")
        assert first.read()[:2] == [b"raft.watch", b"job:*"]
        # The first watch lets all nodes remember changes. Wait for each.
        for node_id in shared_cluster.nodes:
            with shared_cluster.client(node_id) as one:
                one.config_get("watch-history-max-revisions")
        client.set("job:1", "a", ex=100)
        client.set("other", "a")
        word, revision, events = first.read()
        assert (word, events) == (b"change", [[b"set", 0, b"job:1"], [b"expire", 0, b"job:1"]])
        client.pipeline().lpush("job:2", "x").delete("job:1").execute()
        client.rpush("job:2", "y")
        second = connect(2)
        second.send(f"RAFT.WATCH job:* FROM {revision}")
        assert second.read() == [b"raft.watch", b"job:*", revision]
        assert second.read()[2] == [[b"lpush", 0, b"job:2"], [b"del", 0, b"job:1"]]
        assert second.read()[2] == [[b"rpush", 0, b"job:2"]]
        third = connect(3)
        third.send("RAFT.WATCH * FROM 1")
        assert third.read().startswith("error: COMPACTED this node knows all changes after revision")
