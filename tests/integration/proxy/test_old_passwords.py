"""A connection whose password has changed gets its stored replies at its next move, and nothing else."""

import os
import re
import signal
from contextlib import ExitStack, closing

import pytest

from respraft.proxy import wire
from respraft.server.connections.carried_state import State
from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import wait_for_name
from tests.integration.proxy.harness import ProxyProcess
from tests.integration.proxy.stage import CLOSED, Setup, ask
from tests.integration.proxy.switchboard import BEFORE, Switchboard

LOGIN = "AUTH app secret"


def pose(at, connection, *commands, epoch=1, answered=1, password=b"secret", **state):
    """Resume a connection as a proxy would, and return all output with the cause of the end."""
    stream = at.socket(at.cluster.nodes[1].client_port)
    stream.sendall(wire.GREETING + wire.probe_of(bytes(16)))
    status = wire.decode_status(_frame(stream.makefile("rb"))[0])
    state = wire.encode(State(user=b"app", password=password, **state))
    hello = wire.Hello(
        os.urandom(16),
        connection,
        epoch,
        status.history,
        False,
        True,
        True,
        answered,
        0,
        answered,
        state,
        None,
        version=wire.VERSION,
    )
    stream = at.socket(at.cluster.nodes[1].client_port)
    stream.sendall(wire.GREETING + _to_node(wire.HELLO, wire.encode(hello), status.revision))
    file, output = stream.makefile("rb"), b""
    while True:
        replies, news = _frame(file)
        output += replies
        if news.cause:
            return output, news.cause
        if news.node:
            stream.sendall(_to_node(wire.DATA, "".join(f"{each}\r\n" for each in commands).encode(), 0))


def _to_node(kind, body, seen):
    return wire.TO_NODE.pack(kind, len(body), 1, seen, 0) + body


def _frame(file):
    _, size, news_size, *_ = wire.TO_PROXY.unpack(file.read(wire.TO_PROXY.size))
    return file.read(size - news_size), wire.decode_news(file.read(news_size)) if news_size else wire.News()


@pytest.fixture
def locked(at):
    """Nobody gets in without a password."""
    at.direct.config_set("requirepass", "admin")
    at.direct.connection_pool.connection_kwargs["password"] = "admin"
    yield at
    at.direct.config_set("requirepass", "")


def rotate(at, *rules):
    at.direct.execute_command("ACL", "SETUSER", "app", *(rules or ("resetpass", ">other")))
    for node in at.cluster.nodes.values():
        assert ask(at.connect("AUTH admin", port=node.client_port), "EXISTS none") == [0]


@pytest.mark.parametrize("rules", [(), ("off",)])
@pytest.mark.parametrize(
    ("before", "line", "replies"),
    [
        ((), "INCR app:n", [1]),
        ((), "GET app:n | INCR app:n", [None, 1]),
        (
            (),
            "MULTI | INCR app:n | MSET" + " app:k v" * 20 + " | EXEC",
            [b"OK", *[b"QUEUED"] * 2, [1, b"OK"]],
        ),
        (("WATCH app:n", "MULTI", "INCR app:n"), "EXEC", [[1]]),
        (("HELLO 3", "SUBSCRIBE a"), "INCR app:n", [1]),
    ],
)
def test_it_stays_logged_in_and_gets_the_reply_that_its_node_has_lost(locked, rules, before, line, replies):
    client = locked.connect(LOGIN, *before)
    rotate(locked, *rules)
    locked.board.cuts = BEFORE
    assert ask(client, line) == replies
    assert client.read() == CLOSED
    assert locked.direct.get("app:n") == b"1"


def test_the_local_commands_of_its_transaction_do_not_run(locked):
    client = locked.connect(LOGIN, "MULTI", "CLIENT LIST", "INCR app:n")
    rotate(locked)
    locked.board.cuts = BEFORE
    [[listed, count]] = ask(client, "EXEC")
    assert ("NOAUTH" in str(listed), count) == (True, 1)


@pytest.mark.parametrize("lines", [["SELECT 1"], ["MULTI", "INCR app:n"]])
def test_a_rule_that_forbids_its_state_loses_no_reply_either(locked, lines):
    client = locked.connect(LOGIN, *lines)
    rotate(locked, "-select", "-multi")
    locked.board.cuts = BEFORE
    assert ask(client, "EXEC" if "MULTI" in lines else "INCR app:n") in ([1], [[1]])
    assert client.read() == CLOSED


@pytest.mark.parametrize("has_written", [True, False])
def test_a_write_that_is_stuck_when_it_is_closed_never_runs(locked, has_written):
    client = locked.connect(LOGIN, *["SET app:k v"] * has_written)
    rotate(locked)
    locked.board.swallow(b"INCR")
    assert ask(client, "INCR app:n") == [CLOSED]
    locked.board.deliver()
    assert locked.direct.get("app:n") is None


def test_an_old_password_runs_nothing_and_writes_to_the_log_only_once(locked):
    locked.connect(LOGIN, "SET app:k v")
    known = locked.board.hellos[-1].connection
    rotate(locked)

    def entries():
        return locked.direct.info("raft")["raft_commit_index"]

    before = entries()
    for password in (b"secret", b"wrong"):
        assert pose(locked, os.urandom(16), "SET app:k forged", password=password) == (b"", "login")
    assert entries() == before
    for epoch in range(2, 6):
        assert pose(locked, known, "SET app:k v", "GET app:k", epoch=epoch) == (b"+OK\r\n", "login")
        assert pose(locked, known, "DEL app:k", epoch=epoch, answered=epoch) == (b"", "login")
    assert (entries(), locked.direct.get("app:k")) == (before + 1, b"v")
    locked.direct.execute_command("ACL", "DELUSER", "app")
    assert pose(locked, known, "SET app:k v", epoch=9) == (b"", "login")


def test_status_notes_it_until_it_logs_in_again(at):
    client = at.connect(LOGIN)
    at.set_user("resetpass", ">other")
    wait_for_name(at.cluster, "logins_outdated")
    assert ask(client, "AUTH app other") == [b"OK"]
    wait_for_name(at.cluster, "logins_outdated", present=False)
    at.move()
    assert ask(client, "INCR app:n") == [1]


def test_a_password_that_only_the_other_nodes_have_changed_counts_too(tmp_path):
    file = tmp_path / "password"
    file.write_text("old")
    settings = {"client": {"requirepass_file": str(file)}}
    with Cluster(tmp_path, nodes=3, settings=settings).start() as cluster, ExitStack() as stack:
        board = stack.enter_context(
            closing(Switchboard([each.client_port for each in cluster.nodes.values()]))
        )
        proxy = stack.enter_context(ProxyProcess([board.address]))
        at = Setup(cluster, board, proxy, stack)
        client = at.connect("AUTH old")  # Its first link leads to node 2.
        file.write_text("new")
        for node_id in (1, 3):
            os.kill(cluster.pid(node_id), signal.SIGHUP)
        eventually(lambda: all("[logins_outdated]" in cluster.log_text(each) for each in cluster.nodes))
        board.swallow(b"INCR")
        assert ask(client, "INCR n") == [CLOSED]
        board.deliver()
        assert ask(at.connect("AUTH new", port=cluster.nodes[1].client_port), "GET n") == [None]


def test_a_default_user_without_rights_proves_no_login(at):
    at.set_user("allkeys")
    admin = at.connect(LOGIN, port=at.cluster.nodes[1].client_port)
    ask(admin, "ACL SETUSER default -@all")
    try:
        before = ask(admin, "INFO raft")[0]
        assert pose(at, os.urandom(16), "SET k forged", password=b"wrong") == (b"", "login")
        indexes = {
            re.search(rb"raft_commit_index:(\d+)", each)[1] for each in (before, *ask(admin, "INFO raft"))
        }
        assert len(indexes) == 1
    finally:
        ask(admin, "ACL SETUSER default +@all")


def test_a_refused_login_learns_nothing_from_other_commands_than_it_has_sent(locked):
    locked.connect(LOGIN, "PUBLISH own message")
    known = locked.board.hellos[-1].connection
    locked.connect("AUTH admin", "SUBSCRIBE private", port=locked.cluster.nodes[1].client_port)
    rotate(locked)
    for epoch, lines in enumerate([["PUBLISH private x"], ["PING"], ["MULTI", "PING", "PING", "EXEC"]], 2):
        output, cause = pose(locked, known, *lines, epoch=epoch)
        assert (output[-4:], cause) == (b":0\r\n", "login")
