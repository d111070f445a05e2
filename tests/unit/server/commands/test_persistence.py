"""SAVE, BGSAVE, LASTSAVE, SHUTDOWN, ROLE and REPLICAOF: a node looks like a master that saves itself."""

import pytest

from respraft.resp.replies import OK, SimpleString
from respraft.runtime.deferred import Deferred
from respraft.server.commands.views import NO_REPLY
from tests.unit.server.commands.fakes import FakeServer


def test_save_answers_when_the_state_is_on_disk() -> None:
    server = FakeServer()
    reply = server.run(b"SAVE")
    assert isinstance(reply, Deferred)
    assert not reply.resolved and server.admin.persistence.saves_in_progress == 1
    server.flushes.pop()()
    assert reply.reply is OK and server.admin.persistence.saves_in_progress == 0


@pytest.mark.parametrize(
    ("line", "text"),
    [
        (b"BGSAVE", "Background saving started"),
        (b"BGSAVE schedule", "Background saving started"),
        (b"BGREWRITEAOF", "Background append only file rewriting started"),
    ],
)
def test_a_save_in_the_background_answers_at_once(line: bytes, text: str) -> None:
    server = FakeServer()
    assert server.run(line) == SimpleString(text)
    assert len(server.flushes) == 1


def test_lastsave_is_the_time_of_the_last_save() -> None:
    assert FakeServer().run(b"LASTSAVE") == 1_700_000_000


@pytest.mark.parametrize("options", [b"", b"NOSAVE", b"save now FORCE"])
def test_shutdown_stops_the_node_without_a_reply(options: bytes) -> None:
    server = FakeServer()
    assert server.run(b"SHUTDOWN " + options) is NO_REPLY
    assert server.stops


@pytest.mark.parametrize(
    ("line", "error"),
    [
        (b"SHUTDOWN foo", "ERR syntax error"),
        (b"SHUTDOWN SAVE NOSAVE", "ERR syntax error"),
        (b"SHUTDOWN ABORT NOW", "ERR syntax error"),
        (b"SHUTDOWN ABORT", "ERR No shutdown in progress."),
        (b"BGSAVE foo", "ERR syntax error"),
        (b"BGSAVE SCHEDULE foo", "ERR syntax error"),
    ],
)
def test_wrong_options_do_nothing(line: bytes, error: str) -> None:
    server = FakeServer()
    assert str(server.run(line)) == error
    assert not server.stops and not server.flushes


def test_a_server_inside_another_program_does_not_stop_that_program() -> None:
    server = FakeServer()
    server.admin.stop = None
    assert str(server.run(b"SHUTDOWN")).startswith("ERR this node is a part of another program")


def test_every_node_is_a_master_without_replicas() -> None:
    assert FakeServer().run(b"ROLE")[:2] == [b"master", 40]


def test_no_node_can_become_a_replica() -> None:
    server = FakeServer()
    assert server.wire(b"REPLICAOF no ONE") == b"+OK\r\n"
    assert str(server.run(b"SLAVEOF 127.0.0.1 6379")).startswith("ERR nodes are no replicas of each other")
    assert "`respraft import`" in str(server.run(b"REPLICAOF 127.0.0.1 6379"))
