"""A limit for work leads to a worker and does not exist there. Limits for bytes hold everywhere."""

import random
import tracemalloc

import pytest

from respraft.commands.registry import KEYSPACE, lookup
from respraft.engine import budget as limits
from respraft.engine import executor
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.long.packed_effects import PackedEffects
from respraft.engine.multi import decode_transaction, encode_transaction, first_arguments, is_larger
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP3, encode
from respraft.storage.disk_waits import DiskWaits
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS, apply_entry, apply_long
from tests.support.small_limits import rows_soon
from tests.unit.engine.test_twins import draw_entry

NOON = 1_700_000_000_000
LOWERS_LIMITS = pytest.mark.interpreted("this test lowers limits, which mypyc compiles in as constants")
COUNT = "for i = 1, 2e6 do end "
"""Too much work for a first try, and for a script that may not be long."""
LIBRARY = f"#!lua name=l\n{COUNT} redis.register_function('f', function() end)"
MANY_WRITES = (
    "for i = 1, 60 do local t = {} "
    "for j = 1, 200 do t[j] = i * 200 + j end redis.call('MSET', unpack(t)) end "
)
"""More changes than the journal of a worker keeps."""


def words(*args):
    return [arg if isinstance(arg, bytes) else str(arg).encode() for arg in args]


def script(text, *args):
    return words("EVAL", text, 0, *args)


def transaction(*commands):
    return encode_transaction(commands, [0] * len(commands))


class Node:
    def __init__(self, level=3, store=None):
        self.store = store or MemoryStateStore()
        self.machine = KeyspaceMachine(self.store, lookup=lookup, rng=random.Random(0))
        self.machine.use_level(level)
        self.machine.want_effects(ALL_EFFECTS)
        self.index = 0

    def first_try(self, command):
        self.index += 1
        [reply] = self.machine.apply(CommittedBatch(self.index, NOON, [command]))
        self.effects = self.machine.commit({})
        return reply

    def run(self, command):
        self.index += 1
        return apply_entry(self.machine, self.index, NOON, [command])[0][0]

    def run_long(self, command):
        assert isinstance(self.first_try(command), TooLong)
        return apply_long(self.machine, self.index, NOON, command).reply


@pytest.fixture
def node():
    return Node()


TOO_MUCH = {
    "elements": (words("SADD", "set", *range(40_000)), 40_000),
    "arguments": (words("DEL", *["k"] * 100_001), 0),
    "arguments of a script": (script("return #ARGV", *["k"] * 100_001), 100_001),
    "instructions": (script(COUNT + "return 1"), 1),
    "calls": (script("for i = 1, 3001 do redis.pcall('TIME') end return 1"), 1),
    "instructions in pcall": (script(f"pcall(function() {COUNT} end) return 1"), 1),
    "a command in pcall": (script("pcall(redis.pcall, 'SRANDMEMBER', 'one', -150000) return 1"), 1),
    "instructions of all scripts": (transaction(*[script("for i = 1, 6e5 do end return 1")] * 11), [1] * 11),
    "memory": (script("local s = ('x'):rep(2^20) for i = 1, 80 do local t = s .. i end return 1"), 1),
    "slow keys": (script("local t = {} for i = 1, 50 do t[2^(i + 20)] = 1 end return 1"), 1),
    "a library": (words("FUNCTION", "LOAD", LIBRARY), b"l"),
    "glob steps": (transaction(words("SSCAN", "one", 0, "MATCH", "z*" + "?" * 16_000 + "y*z")), [[b"0", []]]),
    "LCS": (transaction(words("LCS", "text", "text", "LEN")), [20_000]),
    "RAFT.ONCE": (words("RAFT.ONCE", "client", 1, *script(COUNT + "return 1")), 1),
    "RAFT.IF": (words("RAFT.IF", "absent", 0, *script(COUNT + "return 1")), 1),
}  # fmt: skip


def prepared(level=3):
    node = Node(level)
    node.run(words("SADD", "one", "x" * 40_000))
    node.run(words("SET", "text", "ab" * 10_000))
    return node


@pytest.mark.parametrize("name", TOO_MUCH)
def test_a_command_with_too_much_work_completes_in_a_worker(name):
    command, expected = TOO_MUCH[name]
    node = prepared()
    if name == "a command in pcall":
        node.run(words("SADD", "one", "y")), node.run(words("SREM", "one", "x" * 40_000))
    assert encode(node.run_long(command), RESP3) == encode(expected, RESP3)


@pytest.mark.parametrize("name", ["arguments", "instructions", "memory", "a library", "LCS", "RAFT.ONCE"])
def test_the_refusal_names_the_remedy_if_long_commands_are_off(name):
    node = prepared()
    node.run(REFUSE_LONG_COMMANDS)
    assert "set long-command-timeout above 0" in node.first_try(TOO_MUCH[name][0]).text


BATCHES = {
    "due jobs": "c('XADD', 'ready', '*', unpack(c('HGETALL', key))) c('DEL', key) "
    "c('HSET', 'run' .. i, 'state', 1) c('PUBLISH', key, i)",
    "expiry": "c('TYPE', key) c('HMGET', key, 'a', 'b') c('TTL', key) c('EXPIRE', key, 9) c('PERSIST', key)",
    "ranking": "c('ZSCORE', 'due', i) c('ZREM', 'due', i) c('ZADD', 'done', i, i) c('ZINCRBY', 'done', 1, i) "
    "c('ZCARD', 'due')",
}


@pytest.mark.parametrize("level", [7, 8])
@pytest.mark.parametrize("name", BATCHES)
def test_from_level_8_a_script_with_1000_items_and_five_calls_each_needs_no_worker(name, level):
    node, loop = Node(level), "local c = redis.call for i = 1, 1010 do local key = 'job' .. i %s end return 1"
    node.run(script(loop % "c('HSET', key, 'a', 1, 'b', 2) c('ZADD', 'due', i, i)"))
    reply = node.first_try(script(loop % BATCHES[name]))
    assert reply == 1 if level == 8 else isinstance(reply, TooLong)


@pytest.mark.parametrize(
    ("calls", "members", "is_long"), [(6000, 1, False), (6001, 1, True), (5000, 7, True)]
)
def test_a_first_try_ends_at_its_calls_or_at_their_work(calls, members, is_long):
    text = f"for i = 1, {calls} do redis.call('SMISMEMBER', 's', unpack(ARGV)) end return 1"
    node = Node(8)
    node.run(words("SADD", "s", *range(1000)))
    assert isinstance(node.first_try(script(text, *range(members))), TooLong) == is_long


@pytest.mark.parametrize(
    ("command", "keepalives"),
    [
        (script("for i = 1, 6000 do redis.call('INCR', 'n') end"), 30),
        (transaction(*[script("for i = 1, 2e5 do end")] * 5), 5),
        (script("return redis.call('INCR', 'n')"), 0),
    ],
)
def test_scripts_on_the_event_loop_let_the_node_send_keepalives(command, keepalives):
    class Store(MemoryStateStore):
        def disk_waits(self):
            return waits

    asked = []
    waits = DiskWaits(lambda: asked.append(1))
    assert not isinstance(Node(8, Store()).first_try(command), TooLong | ReplyError)
    assert keepalives <= len(asked) <= 2 * keepalives


def test_a_worker_refuses_a_command_if_long_commands_were_turned_off_after_its_first_try(node):
    node.run(REFUSE_LONG_COMMANDS)
    assert "too much work" in apply_long(node.machine, 2, NOON, script("while true do end")).reply.text


def test_a_script_that_was_refused_at_level_2_replays_with_that_refusal():
    node = Node(level=2)
    refusal = ReplyError("ERR", "the script does too much work. It was stopped, and nothing was changed")
    assert node.first_try(script("redis.call('SET', 'k', 1) " + COUNT)) == refusal
    assert node.first_try(script("for i = 1, 9e5 do end return 1")) == 1
    node.machine.use_level(3)
    assert node.run(words("EXISTS", "k")) == 0


def test_very_many_arguments_enter_the_log_but_fail_in_entries_from_before_long_commands():
    command = TOO_MUCH["arguments"][0]
    assert KEYSPACE.check(command) is lookup(b"DEL")
    assert "wrong number of arguments" in Node(level=2).first_try(command).text


def test_ordinary_heavy_traffic_needs_no_worker(node):
    assert node.first_try(transaction(*[words("HSET", "h", "f", 1)] * 10_000)) == [1, *[0] * 9999]
    assert node.first_try(words("MSET", *range(10_000))) == OK


def test_a_first_try_that_ends_fills_the_run(node):
    """Otherwise the first tries of many entries would run in one turn of the event loop."""
    node.machine.apply(CommittedBatch(1, NOON, [TOO_MUCH["calls"][0]]))
    assert node.machine.run_is_full()


def test_a_first_try_leaves_no_trace(node):
    before = node.machine.digest()
    text = "redis.call('SET', 'k', ('x'):rep(9000)) redis.call('PUBLISH', 'c', 'm') " + COUNT
    command = transaction(words("RAFT.ONCE", "client", 1, "INCR", "n"), script(text))
    assert isinstance(node.first_try(command), TooLong)
    assert not node.effects
    assert node.machine.checksum([], 7) == Node().machine.checksum([], 7)
    assert node.machine.digest() == before


def test_a_large_transaction_is_not_decoded_before_it_moves_to_a_worker(node):
    many, wide = transaction(*[words("GET", "k")] * 100_001), transaction(words("DEL", *["key"] * 200_000))
    tracemalloc.start()
    try:
        assert all(isinstance(node.first_try(command), TooLong) for command in (many, wide))
        assert tracemalloc.get_traced_memory()[1] < 200_000
    finally:
        tracemalloc.stop()
    node.run(REFUSE_LONG_COMMANDS)
    assert "the transaction is too large" in node.first_try(many).text


@pytest.mark.parametrize("count", [0, 1, 16, 1 << 16])
@pytest.mark.parametrize("first", [["PING"], ["AS", "u" * 256, "DEL", *"k" * 16], ["SET", "k" * 70_000, ""]])
def test_an_encoded_transaction_is_measured_exactly(count, first):
    command = transaction(*[words(*first), *[[b""]] * count][:count])
    commands = decode_transaction(command).commands
    arguments = sum(map(len, commands))
    assert first_arguments(command) == (commands[0][:3] if commands else [])
    assert not is_larger(command, count, arguments)
    assert is_larger(command, count - 1, arguments) and is_larger(command, count, arguments - 1)


# The journal of a worker.


@pytest.mark.parametrize(
    "end",
    ["return ('x'):rep(2^30)", "redis.pcall('SRANDMEMBER', 'set', -1e9)"],
)
@pytest.mark.parametrize("wrapper", [[], pytest.param(["RAFT.ONCE", "client", 1], marks=pytest.mark.slow)])
def test_a_long_script_that_reaches_a_limit_for_bytes_changes_nothing(node, wrapper, end):
    node.run(words("SADD", "set", "member"))
    command = words(*wrapper, *script(MANY_WRITES + COUNT + end))
    reply = node.run_long(command)
    assert "too much" in reply.text
    assert node.run(words("DBSIZE")) == 1
    assert not wrapper or encode(node.first_try(command), RESP3) == encode(reply, RESP3)


@pytest.mark.slow
def test_a_transaction_goes_on_after_a_long_script_that_is_stopped(node):
    stopped = script(MANY_WRITES + COUNT + "return ('x'):rep(2^30)")
    first, second, size = node.run_long(transaction(words("SET", "k", 1), stopped, words("DBSIZE")))
    assert (first, size) == (OK, 1) and "too much memory" in second.text


@pytest.mark.slow
def test_a_long_script_that_begins_again_writes_once(node):
    text = (
        COUNT
        + "redis.call('INCR', 'n') "
        + MANY_WRITES
        + "local t = {[{}] = 1} return redis.call('GET', 'n')"
    )
    assert node.run_long(script(text)) == b"1"


def peak_of(node, command):
    tracemalloc.start()
    try:
        reply = apply_long(node.machine, node.index + 1, NOON, command).reply
        return reply, tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@LOWERS_LIMITS
def test_the_journal_of_a_worker_does_not_grow_with_a_script(node, monkeypatch):
    monkeypatch.setattr(executor, "JOURNAL_MAX", 50)
    text = "local s = ('x'):rep(20000) for i = 1, 1000 do redis.call('SET', 'k', s) end return 1"
    reply, peak = peak_of(node, script(text))
    assert reply == 1 and peak < 4_000_000


# Bytes.

LIMIT = 1 << 20
BIG = b"x" * 70_000


@pytest.fixture
def full(node, monkeypatch):
    """Its collections have several times the limit for bytes."""
    members = [b"%d" % number + b"x" * 5000 for number in range(600)]
    node.run(words("RPUSH", "list", *members))
    node.run(words("ZADD", "zset", *[word for member in members for word in (1, member)]))
    node.run(
        words("HSET", "hash", *[word for number, member in enumerate(members) for word in (number, member)])
    )
    node.run(words("SADD", "one", BIG))
    node.run(words("SET", "string0", BIG))
    node.run(words("RPUSH", "zeros", *[0] * 600))
    monkeypatch.setattr(limits, "COMMAND_BYTES_MAX", LIMIT)
    return node


@LOWERS_LIMITS
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (words("ZREMRANGEBYRANK", "zset", 150, 449), 300),
        (words("COPY", "hash", "copy"), 1),
        (words("ZUNIONSTORE", "copy", 1, "zset"), 600),
        (words("SORT", "list", "ALPHA", "STORE", "copy"), 600),
        (transaction(*[words("LREM", "list", 0, "absent")] * 20), [0] * 20),
        (script("for i = 1, 100 do redis.call('SET', 'k', redis.call('GET', 'string0')) end return 1"), 1),
        (script("for i = 1, 600 do redis.call('RPUSH', 'new', redis.call('LPOP', 'list')) end return 1"), 1),
    ],
    ids=lambda value: value[0] if isinstance(value, list) and isinstance(value[0], bytes) else "",
)
def test_a_worker_may_go_through_any_amount_of_data(full, command, expected):
    assert full.run_long(command) == expected


@LOWERS_LIMITS
@pytest.mark.parametrize(
    "command",
    [
        words("SRANDMEMBER", "one", -(10**9)),
        words("SRANDMEMBER", "one", -1000),
        words("MGET", *["string0"] * 1000),
        words("HMGET", "hash", *[0] * 9000),
        words("LRANGE", "list", 0, -1),
        words("SORT", "zeros", "GET", "string*"),
        words("SORT", "zeros", "BY", "string*", "ALPHA"),
        words("SORT", "zeros", *["GET", "#"] * 5000),
        words("SORT", "one", "ALPHA", *["GET", "#"] * 600, "STORE", "copy"),
        words("LCS", "string0", "string0"),
        script("for i = 1, 1000 do redis.call('COPY', 'string0', i) end"),
        script("pcall(redis.pcall, 'LRANGE', 'list', 0, -1)"),
        transaction(*[words("GET", "string0")] * 1000),
    ],
    ids=lambda command: b" ".join(command)[:40],
)
def test_a_worker_refuses_to_multiply_bytes(full, command):
    reply, peak = peak_of(full, command)
    assert "too much data" in reply.text
    assert peak < 10 * LIMIT, "the copy of the store takes seven times the limit"


def test_a_reply_that_cannot_fit_is_refused_without_a_worker(node):
    node.run(words("SADD", "set", "member"))
    assert "too much data" in node.first_try(transaction(words("SRANDMEMBER", "set", -(10**9)))).text


# Twins.


def unpacked(effects):
    parts = [each.unpack() if isinstance(each, PackedEffects) else [each] for each in effects]
    return [effect for part in parts for effect in part if effect.kind & ALL_EFFECTS]


@LOWERS_LIMITS
@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1])
def test_a_worker_and_the_normal_path_agree_in_replies_and_rows(seed, monkeypatch):
    monkeypatch.setattr(executor, "JOURNAL_MAX", 3)
    rng = random.Random(seed)
    normal, long = Node(), Node()
    commands = [command for _ in range(25) for command in draw_entry(rng, 0)]
    with rows_soon():
        for index, command in enumerate(commands, 1):
            if b"-1000000" in command[-1]:
                continue
            time_ms = NOON + 10 * index
            [expected] = normal.machine.apply(CommittedBatch(index, time_ms, [command]))
            effects = normal.machine.commit({})
            kept = apply_long(long.machine, index, time_ms, command)
            assert encode(kept.reply, RESP3) == encode(expected, RESP3), command
            assert unpacked(kept.effects) == effects, command
    assert normal.machine.digest() == long.machine.digest()
