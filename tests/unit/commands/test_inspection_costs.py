"""What key browsers and exporters send reads no more of a large key than of a small one, as in Redis."""

import random

import pytest

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch, TooLong
from respraft.resp.errors import ReplyError
from tests.support.row_store import RowByRowStore
from tests.unit.commands.keyspace import NOON_MS, Keyspace

KEYS = ["string", "bitmap", "list", "hash", "set", "zset", "stream", "json"]
OF_EACH_KEY = ["TYPE", "TTL", "EXISTS", "OBJECT ENCODING", "MEMORY USAGE"]
KEY_GROUPS = "for _, k in ipairs(redis.call('SCAN', 0)[2]) do redis.call('MEMORY', 'USAGE', k) end"

SENT = [
    # redis-cli --bigkeys, --memkeys and --keystats.
    *["DBSIZE", "SCAN 0", "STRLEN string", "STRLEN bitmap", "LLEN list", "HLEN hash", "SCARD set"],
    *["ZCARD zset", "XLEN stream", "MEMORY USAGE stream SAMPLES 20"],
    *[f"{name} {key}" for name in OF_EACH_KEY for key in KEYS],
    # redis_exporter.
    *["SCAN 0 MATCH k* COUNT 100", "PFCOUNT hll", "XINFO STREAM stream", "XINFO STREAM stream FULL COUNT 1"],
    *["XINFO GROUPS stream", "XINFO CONSUMERS stream group", "KEY_GROUPS"],
    # RedisInsight.
    *[f"MEMORY USAGE {key} SAMPLES 0" for key in KEYS if key != "stream"],
    *[
        "SCAN 0 MATCH * COUNT 100 TYPE hash",
        "GETRANGE bitmap 0 10000",
        "LRANGE list 0 499",
        "LINDEX list 900",
    ],
    *["HSCAN hash 0 COUNT 100", "HTTL hash FIELDS 1 k1", "SSCAN set 0 COUNT 100", "ZSCAN zset 0 COUNT 100"],
    *["ZRANGE zset 0 499 WITHSCORES", "ZREVRANGE zset 0 499 WITHSCORES", "XRANGE stream - + COUNT 500"],
    *["XREVRANGE stream + - COUNT 500", "XPENDING stream group", "XPENDING stream group - + 500 consumer"],
]
"""Not here: the JSON commands, and GETRANGE and PFCOUNT of a plain string. They read the whole value."""


class Counting(RowByRowStore):
    """Counts the bytes that are read."""

    read = 0

    def get(self, key):
        value = super().get(key)
        self.read += len(key) + len(value or b"")
        return value


def opened(store):
    machine = KeyspaceMachine(store, lookup=lookup, rng=random.Random(1))
    machine.use_level(FEATURE_LEVEL)
    return machine


def store_with(count):
    names = [b"k%d" % number for number in range(count)]
    pairs = [word for name in names for word in (name, b"1")]
    writes = [
        [b"MSET", *pairs],
        [b"SET", b"string", b"x" * 20 * count],
        [b"APPEND", b"bitmap", b"x" * 20 * count],
        [b"APPEND", b"bitmap", b"x"],
        *[[b"PFADD", b"hll", *[b"%d%b" % (part, name) for name in names]] for part in range(4)],  # Dense.
        [b"RPUSH", b"list", *names],
        [b"HSET", b"hash", *pairs],
        [b"SADD", b"set", *names],
        [b"ZADD", b"zset", *pairs[::-1]],
        [b"JSON.SET", b"json", b"$", b'["%b"]' % b'","'.join(names)],
        *[[b"XADD", b"stream", b"*", b"field", b"x" * 100]] * count,
        b"XGROUP CREATE stream group 0".split(),
        *[b"XREADGROUP GROUP group consumer COUNT 1000 STREAMS stream >".split()] * (count // 1000),
    ]
    machine = opened(store := Counting())
    for index, write in enumerate(writes, 1):
        [reply] = machine.apply(CommittedBatch(index, NOON_MS, [write]))
        assert not isinstance(reply, (ReplyError, TooLong)), write[0]
    machine.commit({})
    machine.flush()
    return store


def bytes_read(store, line):
    script = [b"EVAL_RO", KEY_GROUPS.encode(), b"0"]
    machine = opened(store)
    store.read = 0
    [reply] = machine.read([(0, script if line == "KEY_GROUPS" else line.encode().split())], NOON_MS, NOON_MS)
    assert not isinstance(reply, ReplyError), line
    return store.read


def test_ten_times_the_elements_make_no_command_of_a_tool_read_much_more():
    small, large = store_with(1000), store_with(10_000)
    costs = {line: (bytes_read(small, line), bytes_read(large, line)) for line in SENT}
    assert {line: cost for line, cost in costs.items() if cost[1] > 2 * cost[0] + 5000} == {}


def at_level(level, lines):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    for line in lines:
        assert not isinstance(keyspace(line), ReplyError), line
    return keyspace


def added(sizes, first=1):
    return [f"XADD k {number}-0 field {'x' * size}" for number, size in enumerate(sizes, first)]


def deleted(numbers):
    return ["XDEL k " + " ".join(f"{number}-0" for number in numbers)]


EVEN = added([100] * 1000)
READ = ["XGROUP CREATE k group 0", "XREADGROUP GROUP group consumer STREAMS k >"]
SHAPES = {
    "even": EVEN,
    "growing": added([10] * 500 + [2000] * 500),
    "shrinking": added([2000] * 500 + [10] * 500),
    "gap in the ids": [*EVEN, *added([100] * 1000, 10**12), "XSETID k 18446744073709551615-0"],
    "thinned": [*EVEN, *deleted(number for number in range(1, 500) if number % 20)],
    "hollow": [*EVEN, *deleted(range(100, 800))],
    "trimmed": [*added([2000] * 200 + [100] * 800), "XTRIM k MAXLEN 790"],
    "emptied": [*EVEN, *READ, "XTRIM k MAXLEN 0"],
    "pending": [*EVEN, *READ],
    "released": [*EVEN, *READ, "XNACK k group FAIL IDS 2 1-0 2-0"],
    "consumers": [*EVEN[:1], *READ, *[f"XGROUP CREATECONSUMER k group {n:0200}" for n in range(100)]],
    "producers": [f"XADD k IDMP producer{number % 10} {number} * field 1" for number in range(500)],
    "short elements": ["RPUSH k" + " x" * 5000],
    "long elements": ["RPUSH k" + " x" * 500, *[f"RPUSH k {'x' * 10_000}"] * 50],
    "trimmed list": ["RPUSH k" + " element" * 10_000, "LTRIM k 3000 6000"],
}


@pytest.mark.parametrize("lines", SHAPES.values(), ids=SHAPES)
def test_memory_usage_is_near_the_sum_of_all_rows_which_level_7_returns(lines):
    keyspace = at_level(7, lines)
    exact = keyspace("MEMORY USAGE k SAMPLES 0")
    assert keyspace("MEMORY USAGE k SAMPLES 1") == exact
    keyspace.machine.use_level(8)
    assert keyspace("MEMORY USAGE k") == pytest.approx(exact, rel=0.4)
    assert keyspace("MEMORY USAGE k SAMPLES 0") == pytest.approx(exact, rel=0.1)
    assert keyspace(f"MEMORY USAGE k SAMPLES {2**63 - 1}") == keyspace("MEMORY USAGE k SAMPLES 0")


def test_samples_0_finds_a_single_large_entry():
    keyspace = at_level(8, added([100] * 50 + [200_000] + [100] * 1000))
    assert keyspace("MEMORY USAGE k") < 200_000 < keyspace("MEMORY USAGE k SAMPLES 0")


def test_samples_0_of_a_large_stream_leaves_the_event_loop_early():
    machine = opened(store := Counting())
    for index in range(1, 41):
        machine.apply(CommittedBatch(index, NOON_MS, [[b"XADD", b"k", b"*", b"field", bytes(1 << 20)]]))
    machine.commit({})
    machine.flush()
    machine, store.read = opened(store), 0
    script = [b"EVAL", b"return redis.call('MEMORY', 'USAGE', 'k', 'SAMPLES', 0)", b"0"]
    [reply] = machine.apply(CommittedBatch(41, NOON_MS, [script]))
    assert isinstance(reply, TooLong) and store.read < 16 << 20
