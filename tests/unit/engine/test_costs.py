"""Operations that take long count for much, so a script cannot repeat them often.

`make costly` measures whether the charges are right.
"""

import pytest

from respraft.compat import CURRENT
from respraft.costs import PENDING_ELEMENTS
from respraft.engine.budget import READ_WORK_MAX, TRANSACTION_WORK_MAX
from respraft.engine.catalog.definition import Args, defined
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from tests.costly.search import Search, Steps
from tests.support.long_commands import REFUSE_LONG_COMMANDS, entry_left
from tests.unit.commands.keyspace import Keyspace
from tests.unit.engine.test_context import Session as ContextSession
from tests.unit.engine.test_multi import NOON, Session


@pytest.mark.slow
@pytest.mark.parametrize(
    ("call", "times_max"),
    [
        ("'keys', '*' .. string.rep('?', 16000)", 15),
        ("'hscan', 'hash', 0, 'match', string.rep('x', 16000)", 15),
        ("'hrandfield', 'hash', -100", 100),
        ("'srandmember', 'set', -100", 100),
        ("'zrandmember', 'sorted_set', -100", 100),
        ("'restore', 'copy', 0, redis.call('dump', 'hash'), 'replace'", 50),
        ("'geosearch', 'places', 'fromlonlat', 13, 38, 'byradius', 1, 'km'", 5000),
        ("'incrbyfloat', 'number', 0.1", 5000),
        ("'hincrbyfloat', 'hash', 'number', 0.1", 5000),
    ],
)
def test_a_script_cannot_repeat_this_often(call: str, times_max: int) -> None:
    session = Session()
    numbers = [str(number) for number in range(2000)]
    session.run("HSET", "hash", *numbers)
    session.run("SADD", "set", "member", *numbers)
    session.run("ZADD", "sorted_set", *numbers)
    called: list[Args] = []
    session.machine.show_scripts(lambda _database, args: called.append(args))
    reply = session.run("EVAL", f"while true do redis.call({call}) end", 0)
    assert isinstance(reply, ReplyError)
    assert "too much work" in reply.text
    assert len(called) <= times_max + 1


def test_a_transaction_counts_the_work_of_its_commands_from_a_feature_level_on() -> None:
    session = Session()
    lines = ["SET k 1"] + ["GEODIST none a b"] * 20_000
    assert session.transaction(*lines) == [OK, *[None] * 20_000]
    session.machine.use_level(2)
    reply = session.transaction("SET k 2", *lines)
    assert isinstance(reply, ReplyError) and "too much work" in reply.text
    assert session.run("GET", "k") == b"1"


@pytest.mark.slow
def test_a_single_command_may_do_work_that_only_counts_in_transactions_and_scripts() -> None:
    session = Session()
    session.machine.use_level(2)
    number = TRANSACTION_WORK_MAX // PENDING_ELEMENTS + 1
    session.run("XGROUP", "CREATE", "stream", "group", "$", "MKSTREAM")
    for first in range(1, number, 500):
        lines = [f"XADD stream {each}-1 a b" for each in range(first, first + 500)]
        assert isinstance(session.transaction(*lines), list)
    read = "XREADGROUP GROUP group consumer STREAMS stream"
    assert not isinstance(session.run(*read.split(), ">"), ReplyError)
    assert not isinstance(session.run(*read.split(), 0), ReplyError)
    assert isinstance(session.transaction(f"{read} 0"), ReplyError)


def test_a_single_read_may_do_such_work_too() -> None:
    budget = ContextSession().context.budget
    budget.compat = CURRENT
    budget.shared.begin_turn()
    budget.begin_read(is_script=False)
    budget.spend(READ_WORK_MAX + 1, as_weight=True)
    budget.spend(10)
    budget.end_read()
    assert not budget.shared.turn_allows_read()
    budget.begin_read(is_script=False)
    budget.begin_nested(0)
    with pytest.raises(ReplyError, match="too much work"):
        budget.spend(READ_WORK_MAX + 1, as_weight=True)


@pytest.mark.parametrize(
    "script",
    [
        "%s",
        "local work = coroutine.wrap(function() %s end) work()",
        # It runs again, in a new Lua state.
        "local t = {} for i = 1, 9 do t[i] = redis.call('GETRANGE', 'text', i, -1) end %s",
    ],
)
def test_a_script_and_its_commands_share_a_limit(script: str) -> None:
    session = Session()
    session.run("SET", "text", "x" * 2_000_000)
    session.run("SADD", "set", *range(2000))
    work = """
        for i = 1, tonumber(ARGV[1]) do redis.pcall('SINTERCARD', 2, 'set', 'set') end
        for i = 1, tonumber(ARGV[2]) do end"""
    session.machine.use_level(2)
    assert session.run("EVAL", script % work, 0, 22, 200_000) is None
    assert session.run("EVAL", script % work, 0, 10, 700_000) is None
    reply = session.run("EVAL", script % work, 0, 22, 700_000)
    assert isinstance(reply, ReplyError) and "too much work" in reply.text


def test_a_script_that_only_reads_has_the_limit_of_other_scripts() -> None:
    session = Session()
    session.run("SADD", "set", *range(1000))
    script = "for i = 1, tonumber(ARGV[1]) do redis.call('SINTERCARD', 2, 'set', 'set') end return 'done'"
    replies = []
    for times in (40, 60):
        args = [b"EVAL_RO", script.encode(), b"0", b"%d" % times]
        replies += session.machine.read([(0, args)], NOON, NOON) or []
    assert replies[0] == b"done"
    assert isinstance(replies[1], ReplyError) and "too much work" in replies[1].text


def test_commands_with_a_batch_function_have_no_weight() -> None:
    """Each node forms its own batches, and a batch charges nothing."""
    assert [each.name for each in defined() if each.series is not None and each.work] == []


SOME = {"get", "set", "hset", "hgetall", "lpush", "lrange", "sadd", "smembers", "zadd", "zrange", "xadd"}


@pytest.mark.slow
@pytest.mark.interpreted("compiled modules hide their calls")
@pytest.mark.parametrize(
    "wanted",
    [
        pytest.param(lambda name: name in SOME, id="some"),
        pytest.param(lambda _name: True, id="all", marks=pytest.mark.release),
    ],
)
def test_no_command_makes_ten_times_the_usual_calls_for_its_charge(tmp_path, wanted) -> None:
    search = Search(tmp_path, Steps(), large=1200)
    costly = search.too_costly(list(search.results(seed=0, share=0.1, wanted=wanted)))
    search.close()
    assert [f"{each.shape}: {each}" for each in costly] == []
    assert search.untried == []


@pytest.mark.slow
def test_a_large_value_can_be_restored() -> None:
    session = Session()
    session.run("SADD", "set", *range(50_000))
    dump = session.run("DUMP", "set")
    assert isinstance(dump, bytes)
    assert session.run("RESTORE", "copy", 0, dump) == OK
    assert session.run("SCARD", "copy") == 50_000


def without_long_commands(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace.apply(REFUSE_LONG_COMMANDS)
    return keyspace


@pytest.mark.parametrize("level", [4, 5])
@pytest.mark.parametrize("line", ["HEXPIRE h 9 FIELDS 300 {names}", "HDEL h {names}", "PFADD p {long}"])
@pytest.mark.interpreted("mypyc compiles the limits into the code")
def test_the_steps_of_a_single_command_that_may_not_be_long_have_a_limit(line, level, monkeypatch) -> None:
    keyspace, names = without_long_commands(level), [f"m{number}" for number in range(300)]
    keyspace(f"HSETEX h EX 99 FIELDS 300 {' 1 '.join(names)} 1")
    monkeypatch.setattr("respraft.engine.budget.SINGLE_STEPS_MAX", 1200)
    reply = keyspace(line.format(names=" ".join(names), long="x" * 20_000))
    assert ("too much work" in str(reply)) == (level == 5)


@pytest.mark.parametrize(
    "line", ["JSON.SET k $ {}", "JSON.MERGE new $ {}", "JSON.ARRPOP k", "FT.CREATE i ON JSON SCHEMA $.a TAG"]
)
@pytest.mark.parametrize(
    ("value", "is_slow"),
    [("1e300", True), ("-1.5E+0300 ", True), ("1" * 300 + ".0", True), ("1e-7", False), ('"1e300"', False)],
)
def test_json_numbers_that_are_slow_to_decode_are_charged(line, value, is_slow) -> None:
    text, left = f"'[{','.join([value] * 20)}]'", []
    for level in (4, 5):
        keyspace = without_long_commands(level)
        keyspace(f"JSON.SET k $ {text}")
        assert not isinstance(keyspace(line.format(text)), ReplyError)
        left.append(entry_left(keyspace.machine._executor.budget)[0])
    assert left[0] - left[1] >= 80 if is_slow else left[0] == left[1]


@pytest.mark.parametrize("line", ["XAUTOCLAIM s g other 0 0", "XCLAIM s g other 0 1 2 3 4 5"])
def test_the_name_of_a_consumer_is_not_copied_for_each_claimed_entry(line) -> None:
    copies = []

    class Name(bytes):
        def __radd__(self, front):
            copies.append(front)
            return front + bytes(self)

    keyspace = without_long_commands(5)
    keyspace.apply_all([[b"XADD", b"s", b"%d" % number, b"a", b"1"] for number in range(1, 6)])
    for each in ("XGROUP CREATE s g 0", "XREADGROUP GROUP g other STREAMS s >"):
        keyspace(each)
    reply = keyspace.run([Name(word) if word == b"other" else word for word in line.encode().split()])
    assert isinstance(reply, list) and len(copies) < 3
