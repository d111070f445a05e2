"""A command obeys the same rules on each route to `Executor.call`."""

from dataclasses import replace

import pytest

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.acl.rules import User
from respraft.engine.budget import TRANSACTION_WORK_MAX
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.columns import UNIFORM_MIN
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS

NOON = 1_700_000_000_000
AS_ALICE = [b"AS", b"alice"]
SCRIPT = b"return redis.pcall(unpack(ARGV))"

ROUTES = {
    "entry": lambda args: [[*AS_ALICE, *args]],
    "batch": lambda args: [[*AS_ALICE, *args]] * UNIFORM_MIN,
    "transaction": lambda args: [encode_transaction([[*AS_ALICE, *args]], [0])],
    "batch in a transaction": lambda args: [
        encode_transaction([[*AS_ALICE, *args]] * UNIFORM_MIN, [0] * UNIFORM_MIN)
    ],
    "script": lambda args: [[*AS_ALICE, b"EVAL", SCRIPT, b"0", *args]],
    "RAFT.IF": lambda args: [[*AS_ALICE, b"RAFT.IF", b"absent", b"0", *args]],
    "RAFT.ONCE": lambda args: [[*AS_ALICE, b"RAFT.ONCE", b"client", b"1", *args]],
}


def write_then_fail(ctx, args):
    ctx.set_string(args[1], b"half")
    ctx.budget.spend(int(args[2]))
    raise ReplyError("ERR", "failed late")


@pytest.fixture
def machine():
    """APPEND writes its key, spends the work that its value names, and fails. Alice may use keys `a*`."""
    faulty = replace(lookup(b"APPEND"), function=write_then_fail)
    machine = KeyspaceMachine(
        MemoryStateStore(), lookup=lambda name: faulty if name == b"APPEND" else lookup(name)
    )
    machine.use_level(FEATURE_LEVEL)
    rules = [b"ACL", b"SETUSER", b"alice", User(b"").text(), b"on", b"~a*", b"+@all"]
    assert machine.apply(CommittedBatch(1, NOON, [rules, REFUSE_LONG_COMMANDS])) == [OK, OK]
    return machine


@pytest.fixture(params=ROUTES)
def run(request, machine):
    """Run a command on a route. Return the last reply, and the value of the command's key."""

    def run(line):
        args = line.encode().split()
        reply = machine.apply(CommittedBatch(2, NOON, ROUTES[request.param](args)))[-1]
        machine.commit({})
        [value] = machine.read([(0, [b"GET", args[1]])], NOON, NOON)
        return reply[-1] if isinstance(reply, list) else reply, value

    return run


def test_an_allowed_command_runs(run):
    assert run("SET a 1") == (OK, b"1")


def test_a_forbidden_command_changes_nothing(run):
    reply, value = run("SET b 1")
    assert "key" in reply.text and value is None


def test_a_command_that_fails_is_undone(run):
    reply, value = run("APPEND a 1")
    assert "failed late" in reply.text and value is None


def test_a_command_past_the_limit_is_undone(run):
    reply, value = run(f"APPEND a {TRANSACTION_WORK_MAX + 1}")
    assert "too much work" in reply.text and value is None


@pytest.mark.parametrize(("level", "text"), [(2, "internal error (AssertionError)"), (3, "unknown command")])
def test_a_wrapper_cannot_name_another_user(machine, level, text):
    machine.use_level(level)
    [reply] = machine.apply(CommittedBatch(2, NOON, [b"RAFT.IF absent 0 AS alice SET a 1".split()]))
    assert reply.text.startswith(text)
