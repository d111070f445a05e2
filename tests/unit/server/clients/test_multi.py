"""A client can neither fill the memory of a node with a transaction, nor keep all nodes busy with it."""

from unittest.mock import patch

import pytest

from respraft.commands.registry import lookup
from respraft.engine.acl.rules import User
from respraft.resp.errors import ReplyError
from respraft.resp.replies import QUEUED
from respraft.server.clients import multi as module
from respraft.server.clients.multi import WATCHED_BYTES_MAX, Transaction
from respraft.server.commands import multi
from tests.unit.server.commands.fakes import FakeServer

LOWERS_LIMITS = pytest.mark.interpreted("this test lowers limits, which mypyc compiles in as constants")


@LOWERS_LIMITS
def test_a_transaction_with_too_many_arguments_is_refused() -> None:
    transaction = Transaction(0)
    definition = lookup(b"DEL")
    assert definition is not None
    with patch.object(module, "LONG_ARGUMENTS_MAX", 10):
        replies = [transaction.add(definition, [b"DEL", b"a", b"b", b"c"]) for _ in range(3)]
    assert replies[:2] == [QUEUED, QUEUED]
    assert "at most 10 words" in str(replies[2])


@LOWERS_LIMITS
def test_a_connection_cannot_watch_any_number_of_keys() -> None:
    server = FakeServer()
    with patch.object(multi, "WATCHED_MAX", 2):
        assert str(server.run(b"WATCH a b c")) == (
            "ERR too many watched keys: at most 2. Send UNWATCH, or EXEC"
        )


def test_a_connection_cannot_watch_very_long_keys() -> None:
    """EXEC takes their names along into the log."""
    server = FakeServer()
    server.caller.watch.revisions[0, b"a" * WATCHED_BYTES_MAX] = 1
    assert str(server.run(b"WATCH b")).startswith("ERR the names of the watched keys are too long")


def test_exec_runs_no_local_command_that_the_rules_forbid_by_now() -> None:
    server = FakeServer()
    server.caller.transaction = transaction = Transaction(0)
    definition = server.table.named(b"config|set")
    assert definition is not None
    transaction.add(definition, b"CONFIG SET timeout 7".split())
    server.caller.user = User(b"alice")  # Without any permissions.
    [refused] = server.run(b"EXEC")  # type: ignore[misc]
    assert isinstance(refused, ReplyError) and refused.code == "NOPERM"
    assert server.config.client.idle_timeout_s != 7


def test_watch_returns_the_error_of_a_read_that_is_not_admitted_and_watches_no_key() -> None:
    server, error = FakeServer(), ReplyError("NOPERM", "No permissions to access a key")
    assert server.run(b"WATCH a b").answered([7, error]) is error
    assert not server.caller.watch.revisions
