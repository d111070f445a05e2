"""A refusal that Redis does not have never leaves a part of a transaction or script behind."""

import shlex
from dataclasses import replace

import pytest

from respraft.commands.registry import lookup
from respraft.commands.search.indexes import OVERLAPPING_MAX
from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.executor import JOURNAL_MAX
from respraft.engine.multi import encode_transaction
from respraft.engine.parsing.glob import PATTERN_BYTES_MAX
from respraft.engine.state_machine import KeyspaceMachine
from respraft.json.path import PATH_BYTES_MAX
from respraft.lua.interpreter import CODE_BYTES_MAX
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, encode
from respraft.search.query import NESTING_MAX
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace

TAKE = [b"LPOP", b"jobs"]


def words(line):
    return [word.encode() for word in shlex.split(line)]


def transaction(*commands):
    return encode_transaction(commands, [0] * len(commands))


def script(text, *arguments):
    return [b"EVAL", text.encode(), b"0", *arguments]


def with_a_job(level=FEATURE_LEVEL):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace("RPUSH jobs job")
    return keyspace


UNITS = {
    "transaction": lambda args: transaction(TAKE, args),
    "RAFT.ONCE in a transaction": lambda args: transaction(TAKE, [b"RAFT.ONCE", b"me", b"1", *args]),
    "script": lambda args: script("redis.call('LPOP', 'jobs') return redis.call(unpack(ARGV))", *args),
    "pcall": lambda args: script("redis.call('LPOP', 'jobs') return redis.pcall(unpack(ARGV))", *args),
    "script in a transaction": lambda args: transaction(
        TAKE, script("return redis.call(unpack(ARGV))", *args)
    ),
}

REFUSED = {
    "pattern is longer": ([], [b"KEYS", b"?" * (PATTERN_BYTES_MAX + 1)]),
    "a JSON path may have": ([], [b"JSON.SET", b"j", b"$." + b"a" * PATH_BYTES_MAX, b"1"]),
    "indexes at most": (
        [f"FT.CREATE i{number} SCHEMA f TAG" for number in range(OVERLAPPING_MAX)],
        words("FT.CREATE more SCHEMA f TAG"),
    ),
    "a query may be nested": (
        ["FT.CREATE i SCHEMA f TEXT"],
        [b"FT.SEARCH", b"i", b"(" * 2 * NESTING_MAX + b"fox" + b")" * 2 * NESTING_MAX],
    ),
    "is being built": (
        ["EVAL \"for i = 1, 2500 do redis.call('HSET', i, 'f', i) end\" 0", "FT.CREATE i SCHEMA f TAG"],
        words("FT.SEARCH i *"),
    ),
}


@pytest.mark.parametrize("unit", UNITS)
@pytest.mark.parametrize("text", REFUSED)
@pytest.mark.parametrize("allows_long", [True, False])
def test_a_limit_of_a_later_command_undoes_the_earlier_ones(text, unit, allows_long):
    keyspace, (lines, args) = with_a_job(), REFUSED[text]
    for line in lines:
        assert not isinstance(keyspace(line), ReplyError)
    if not allows_long:
        keyspace.apply(REFUSE_LONG_COMMANDS)
    keyspace.effects.clear()
    assert text in keyspace.apply(UNITS[unit](args)).text
    assert keyspace("LLEN jobs") == 1
    assert keyspace.effects == []


@pytest.mark.parametrize("unit", UNITS)
def test_below_level_7_the_earlier_commands_stay(unit):
    keyspace = with_a_job(6)
    reply = keyspace.apply(UNITS[unit](REFUSED["pattern is longer"][1]))
    assert b"pattern is longer" in encode(reply, RESP2)
    assert keyspace("LLEN jobs") == 0


TOO_MUCH = {
    "too much work. It was stopped": script("while true do end"),
    "too much memory": script("local s = 'x' for i = 1, 30 do s = s .. s end"),
    "too many arguments": [b"DEL", *[b"k"] * (WRITE_WORK_MAX + 1)],
    "the code is too long": script(" " * (CODE_BYTES_MAX + 1)),
}


@pytest.mark.parametrize("text", TOO_MUCH)
@pytest.mark.parametrize(("level", "jobs"), [(6, 0), (7, 1)])
def test_a_command_that_may_not_be_long_fails_its_transaction_from_level_7(text, level, jobs):
    keyspace = with_a_job(level)
    keyspace.apply(REFUSE_LONG_COMMANDS)
    assert text.encode() in encode(keyspace.apply(transaction(TAKE, TOO_MUCH[text])), RESP2)
    assert keyspace("LLEN jobs") == jobs


def test_a_string_that_is_too_large_for_a_worker_fails_the_transaction():
    keyspace = with_a_job()
    reply = keyspace.apply(transaction(TAKE, script("return #string.rep('x', 200 * 2^20)")))
    assert "too much memory for one string" in reply.text
    assert keyspace("LLEN jobs") == 1


@pytest.mark.parametrize("unit", ["transaction", "RAFT.ONCE in a transaction", "script in a transaction"])
def test_a_worker_that_has_forgotten_its_journal_still_refuses_all(unit):
    keyspace = with_a_job()
    many = script(f"redis.call('LPOP', 'jobs') for i = 1, {JOURNAL_MAX} do redis.call('SET', i, i) end")
    refused = REFUSED["pattern is longer"][1]
    last = {"transaction": refused, "RAFT.ONCE in a transaction": [b"RAFT.ONCE", b"me", b"1", *refused]}
    reply = keyspace.apply(transaction(many, last.get(unit, script("redis.pcall(unpack(ARGV))", *refused))))
    assert "pattern is longer" in reply.text
    assert keyspace("KEYS *") == [b"jobs"]


@pytest.mark.parametrize(("level", "jobs"), [(6, 0), (7, 1)])
def test_raft_once_does_not_hide_a_used_up_budget_from_its_transaction(level, jobs):
    keyspace = with_a_job(level)
    keyspace("SADD set a")
    keyspace.apply(REFUSE_LONG_COMMANDS)
    reply = keyspace.apply(transaction(TAKE, words("RAFT.ONCE me 1 SRANDMEMBER set -1000000")))
    assert b"too much work" in encode(reply, RESP2)
    assert keyspace("LLEN jobs") == jobs


def test_a_refused_transaction_does_not_use_up_the_number_of_its_request():
    keyspace = with_a_job()
    keyspace.apply(transaction(words("RAFT.ONCE me 1 LPOP jobs"), REFUSED["pattern is longer"][1]))
    assert keyspace("LLEN jobs") == 1
    assert keyspace("RAFT.ONCE me 1 SET k v") == OK


def test_raft_once_stores_the_refusal_of_its_script():
    keyspace = with_a_job()
    request = [b"RAFT.ONCE", b"me", b"1", *UNITS["pcall"](REFUSED["pattern is longer"][1])]
    first = keyspace.apply(request)
    assert "pattern is longer" in first.text
    assert encode(keyspace("RAFT.ONCE me 1 LPOP jobs"), RESP2) == encode(first, RESP2)
    assert keyspace("LLEN jobs") == 1


def test_raft_once_runs_when_it_is_sent_again_after_tryagain():
    keyspace, (lines, args) = with_a_job(), REFUSED["is being built"]
    for line in lines:
        keyspace(line)
    request = [b"RAFT.ONCE", b"me", b"1", *UNITS["script"](args)]
    assert keyspace.apply(request).code == "TRYAGAIN"
    keyspace.finish_upkeep()
    assert keyspace.apply(request)[0] == 2500


@pytest.mark.parametrize("unit", UNITS)
def test_a_defect_of_a_later_command_undoes_the_earlier_ones(unit):
    faulty = replace(lookup(b"STRLEN"), function=lambda _ctx, _args: 1 // 0)
    keyspace = Keyspace()
    keyspace.machine = KeyspaceMachine(
        MemoryStateStore(), lookup=lambda name: faulty if name == b"STRLEN" else lookup(name)
    )
    keyspace.machine.use_level(FEATURE_LEVEL)
    keyspace("RPUSH jobs job")
    reply = keyspace.apply(UNITS[unit](words("STRLEN k")))
    assert reply.text == "internal error (ZeroDivisionError); nothing was changed"
    assert (keyspace("LLEN jobs"), keyspace.machine.meter.internal_errors) == (1, 1)


@pytest.mark.parametrize("line", ["INFO memory", "SLOWLOG LEN", "COMMAND COUNT"])
def test_a_script_that_fails_for_a_command_about_the_node_is_undone_but_can_catch_the_error(line):
    keyspace = with_a_job()
    for unit in ("script", "pcall", "script in a transaction"):
        assert isinstance(keyspace.apply(UNITS[unit](words(line))), ReplyError)
    assert (
        keyspace.apply(script("redis.pcall(unpack(ARGV)) return redis.call('LPOP', 'jobs')", *words(line)))
        == b"job"
    )


@pytest.mark.parametrize("unit", UNITS)
@pytest.mark.parametrize("line", ["INCRBY k x", "SAVE", "NOSUCH"])
def test_an_error_that_redis_has_too_leaves_the_earlier_commands(unit, line):
    keyspace = with_a_job()
    assert b"-ERR" in encode(keyspace.apply(UNITS[unit](words(line))), RESP2)
    assert keyspace("LLEN jobs") == 0
