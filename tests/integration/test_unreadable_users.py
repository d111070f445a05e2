"""Users whose rules release 0.2.0 has stored in a form that nobody can load lock nobody out."""

import socket
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

import pytest

from respraft.compat import FEATURE_LEVEL
from tests.integration.cluster import REPOSITORY, Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.releases import COMMITS, code_of
from tests.integration.wire import Connection

pytestmark = pytest.mark.release

ALARM: Final = "the stored ACL rules of user '%s' cannot be loaded"


def ask(cluster: Cluster, node_id: int, text: str) -> list[Any]:
    """Return the replies to a pipeline on a new connection."""
    stream = socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port))
    with closing(Connection(stream)) as connection:
        connection.send(text)
        return [connection.read() for _ in text.split(" | ")]


def codes(replies: list[Any]) -> list[Any]:
    return [reply.split()[1] if isinstance(reply, str) else reply for reply in replies]


def damaged(cluster: Cluster, directory: Path, rules: str) -> Cluster:
    """Let 0.2.0 damage `alice` and `default`. A connection that is open goes on writing."""
    for node in cluster.nodes.values():
        node.code = code_of(COMMITS["0.2.0"], directory)
    cluster.start()
    eventually(lambda: cluster.status(1)["feature_level"] == 2)
    alice = 'ACL SETUSER alice on >hers ~* +get +set "+select|0 x +flushall"'
    assert ask(cluster, 1, f"ACL SETUSER default >secret | {alice}") == [b"OK", b"OK"]
    with ExitStack() as stack:
        options = {"password": "secret", "single_connection_client": True}
        others = [stack.enter_context(cluster.client(each, **options)) for each in cluster.nodes]
        stream = socket.create_connection((LOOPBACK, cluster.nodes[1].client_port))
        stack.enter_context(closing(Connection(stream))).send(f"AUTH secret | ACL SETUSER default {rules}")
        eventually(lambda: all("Syntax error" in cluster.log_text(each) for each in cluster.nodes))
        assert others[0].incr("acknowledged") == 1
    return cluster


def upgrade(cluster: Cluster, node_id: int) -> None:
    cluster.nodes[node_id].code = REPOSITORY
    cluster.start(node_id)


@pytest.mark.parametrize("end", [Cluster.kill, Cluster.stop], ids=["in the log", "in the state"])
def test_clients_log_in_and_repair_the_users(make_cluster: ClusterFactory, tmp_path: Path, end: Any) -> None:
    cluster = damaged(make_cluster(nodes=1), tmp_path, '-incrby -select "+select|0 1" -flushall')
    end(cluster, 1)
    upgrade(cluster, 1)
    eventually(lambda: b"feature_level:%d" % FEATURE_LEVEL in ask(cluster, 1, "AUTH secret | INFO raft")[1])
    assert codes(ask(cluster, 1, "GET a | AUTH wrong")) == ["NOAUTH", "WRONGPASS"]
    replies = ask(cluster, 1, "AUTH secret | GET acknowledged | SET a 1 | SELECT 0 | SELECT 1 | FLUSHALL")
    assert codes(replies) == [b"OK", b"1", b"OK", "NOPERM", "NOPERM", "NOPERM"]
    replies = ask(cluster, 1, "AUTH alice hers | SET a 2 | SELECT 0 | FLUSHALL | ACL SETUSER alice +@all")
    assert codes(replies) == [b"OK", b"OK", "NOPERM", "NOPERM", "NOPERM"]
    eventually(lambda: ALARM % "default" in cluster.log_text(1) and ALARM % "alice" in cluster.log_text(1))
    assert b"raft_unloadable_items:2" in ask(cluster, 1, "AUTH secret | INFO raft")[1]
    assert "respraft_unloadable_items 2.0" in cluster.http(1, "/metrics")[1]

    replies = ask(cluster, 1, "AUTH secret | ACL SETUSER default +select|1 | ACL DELUSER alice | SELECT 1")
    assert replies == [b"OK", b"OK", 1, b"OK"]
    [_, [line]] = ask(cluster, 1, "AUTH secret | ACL LIST")
    assert line.endswith(b" ~* &* +@all -incrby -select -flushall +select|1")
    assert cluster.log_text(1).count(ALARM % "default") == 1
    assert b"raft_unloadable_items:0" in ask(cluster, 1, "AUTH secret | INFO raft")[1]


def test_the_last_administrator_keeps_the_right_to_repair(
    make_cluster: ClusterFactory, tmp_path: Path
) -> None:
    cluster = damaged(make_cluster(nodes=1), tmp_path, '-@all "+select|0 1" +@admin +get')
    cluster.kill(1)
    upgrade(cluster, 1)
    eventually(lambda: ALARM % "default" in cluster.log_text(1))
    replies = ask(
        cluster, 1, "AUTH secret | GET a | ACL SETUSER root on >his ~* +@all | ACL SETUSER default +get"
    )
    assert codes(replies) == [b"OK", "NOPERM", b"OK", "NOPERM"], "only while nobody else has it"
    assert ask(cluster, 1, "AUTH root his | ACL SETUSER default +get") == [b"OK", b"OK"]
    assert ask(cluster, 1, "AUTH secret | GET acknowledged") == [b"OK", b"1"]
