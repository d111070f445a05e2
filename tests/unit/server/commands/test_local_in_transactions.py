"""The local commands of a transaction take bounded time in a turn, and bounded memory."""

from itertools import count

from respraft.engine.command_stats import Meter
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.server.clients.multi import Transaction
from respraft.server.commands.multi import LOCAL_REPLY_BYTES_MAX
from respraft.server.commands.views import Ask, LocalReply
from tests.unit.server.commands.fakes import FakeServer


def run_transaction(server: FakeServer, *lines: bytes) -> LocalReply:
    server.caller.transaction = transaction = Transaction(0)
    for line in lines:
        definition = server.table.check(line.split())
        assert not isinstance(definition, ReplyError)
        transaction.add(definition, line.split())
    return server.run(b"EXEC")


def test_a_refused_command_leaves_the_other_replies() -> None:
    changes = (b"timeout 5", b"set-max-intset-entries 5", b"timeout 6")
    asked = run_transaction(FakeServer(), *[b"CONFIG SET " + change for change in changes])
    assert isinstance(asked, Ask)
    refusal = ReplyError("CLUSTERDOWN", "No raft leader")
    assert asked.refused(refusal) == [OK, refusal, OK]


def test_other_clients_have_turns_between_slow_commands() -> None:
    server = FakeServer()
    server.stats.meter = Meter(count(0.0).__next__)  # Each command takes seconds.
    asked = run_transaction(server, b"SELECT 1", b"SELECT 2")
    assert isinstance(asked, Ask) and asked.awaited is not None
    assert (server.caller.database, asked.awaited.resolved) == (1, False)
    server.run_turns()
    assert asked.awaited.resolved
    assert asked.answered([asked.awaited.reply]) == [OK, OK]


def test_commands_behind_very_long_replies_are_refused() -> None:
    server = FakeServer()
    server.caller.name = b"x" * LOCAL_REPLY_BYTES_MAX
    replies = run_transaction(server, b"CLIENT GETNAME", b"SELECT 1")
    assert isinstance(replies, list) and isinstance(replies[1], ReplyError)
    assert server.caller.database == 0
