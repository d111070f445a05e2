"""Commands that create and delete large collections all the time, and reads that only one node runs.

A database here has at most two keys, which change their types. So it often has no large value at all, or only
one. Many commands fail after they have changed something. Nobody knows the right replies, but all nodes must
give the same ones (`reference.py`).
"""

import random
from collections.abc import Callable
from typing import Final

from respraft.engine.multi import encode_transaction
from respraft.keyspace.settings import DEFAULTS, OF_LISTPACKS
from respraft.replica.columns import UNIFORM_MIN
from tests.simulation import all_types

Command = tuple[bytes, ...]

DATABASES: Final = (6, 7, 9)
LONELY: Final = DATABASES[-1]
"""Clients only fill one key there, and replace it by SETs. So a node often starts with nothing else in it."""
KEYS: Final = (b"k1", b"k2")

THRESHOLDS: Final = [
    name.encode() for name in DEFAULTS if "-max-" in name and "watch" not in name and name not in OF_LISTPACKS
]
"""The settings that decide the encoding of a value at every feature level."""

_RUN: Final = b"""local at, replies = 1, {}
while at <= #ARGV do
    local last = at + ARGV[at]
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
    at = last + 1
end
"""
"""Runs the commands in ARGV. Each has the number of its arguments in front."""

_TOO_MUCH: Final = ((b"SADD", b"set", b"1"), (b"SRANDMEMBER", b"set", b"-500"))
"""These commands reach a low limit for work at once. So their transaction or script is undone."""

_ENDINGS: Final = (
    b"return replies",
    b"return replies",
    b"error('failed halfway')",
    b"return redis.call('NOSUCHCOMMAND')",
    b"local t = {} t[{}] = 1 return replies",  # It is undone, and runs again with stand-ins for such keys.
    *[b" ".join(b"redis.call('%b')" % b"', '".join(command) for command in _TOO_MUCH)] * 2,
)

_NEEDS_MEMORY: Final = b"return #string.rep('x', 20 * 2^20)"
"""A used Lua state has too little memory for this. So the script is undone, and runs again in a new one."""

_VALUES: Final = (
    b"return math.random(1000000)",
    b"local t = {} for name in ('abcdefghij'):gmatch('.') do t[name] = 1 end return cjson.encode(t)",
    *(
        b"""local t, marks, names = {}, {}, ''
        for i = 1, 6 do marks[i] = %b t[marks[i]] = true end
        for name in ('abcdefghij'):gmatch('.') do t[name] = 1 end
        for i = 1, 6 do t[marks[i]] = nil end
        for name in pairs(t) do names = names .. name end
        return names"""
        % mark
        for mark in (b"{}", b"function() end")
    ),
    b"return tostring({})",
    b"local ok, text = pcall(function() leak = 1 end) return text",
    b"return select(2, pcall(string.rep))",
)
"""Lua code whose value must depend neither on addresses nor on earlier scripts."""

_DEEP: Final = b"local function sum(n) if n == 0 then return 0 end return n + sum(n - 1) end return sum(%d)"
_ENDLESS: Final = b"local function f() return 1 + f() end return f()"

_LOCAL_SCRIPTS: Final = (
    b"return redis.call('TYPE', KEYS[1])",
    b"return redis.call('LRANGE', KEYS[1], 0, -1)",
    b"return redis.pcall('HGETALL', KEYS[1])",
    b"return redis.call('RPUSH', KEYS[1], 'local')",
    b"redis.pcall('DEL', KEYS[1]) return 1",
    b"math.randomseed(7) return math.random(100)",
    b"redis.setresp(3) error({})",
    b"local t = {} for i = 1, 300 do t[{}] = 'x' .. i end return #t",
    b"string.rep = nil",
    b"return (",
)
"""Most of them fail, or want to write."""

_READS: Final = """
TYPE %b / DUMP %b / PTTL %b / OBJECT ENCODING %b / RAFT.REVISION %b / MEMORY USAGE %b / DBSIZE / SCAN 0
GET %b / GETRANGE %b 200 300 / HGETALL %b / HMGET %b m1 m2 m17 / HSCAN %b 0 / LRANGE %b 0 -1 / LINDEX %b 7
SMEMBERS %b / SMISMEMBER %b 1 m2 / ZRANGE %b 0 -1 WITHSCORES / ZRANK %b m7 / ZRANGE %b 9 11 / XRANGE %b - +
XINFO STREAM %b FULL / XPENDING %b g / DUMP %b / DUMP %b / DUMP %b
"""
READS: Final = [tuple(read.encode().split()) for read in _READS.replace("\n", "/").split("/") if read]


def draw_bundle(rng: random.Random, database: int) -> list[Command]:
    """Return commands that a client sends together."""
    kind = rng.random()
    if database == LONELY:
        fill, _ = rng.choice(_TYPES)(rng, *KEYS)
        return [(b"DEL", KEYS[0]), *fill] if kind < 0.5 else [(b"SET", KEYS[0], b"1")] * UNIFORM_MIN
    if kind < 0.55:
        return _steps(rng)
    if kind < 0.7:
        commands = [list(each) for _ in range(rng.randint(1, 3)) for each in _steps(rng)]
        commands += map(list, _TOO_MUCH if rng.random() < 0.4 else ())
        return [tuple(encode_transaction(commands, [database] * len(commands)))]
    if kind < 0.85:
        ending = _NEEDS_MEMORY if rng.random() < 0.01 else rng.choice(_ENDINGS)
        words = [word for each in _steps(rng) for word in (b"%d" % len(each), *each)]
        return [(b"EVAL", _RUN + ending, b"1", rng.choice(KEYS), *words)]
    if kind < 0.95:
        code = _DEEP % rng.choice((150, 18_000, 18_000)) if rng.random() < 0.15 else rng.choice(_VALUES)
        text = b"local value = (function() %b end)() redis.call('SET', KEYS[1], value) return value" % code
        return [(b"EVAL", text, b"1", rng.choice(KEYS))]
    return [_seldom(rng)]


def draw_read(rng: random.Random) -> tuple[int, list[bytes]]:
    """Return a database and a read whose reply depends only on the state."""
    database = rng.choice((*DATABASES, *DATABASES, *all_types.DATABASES))
    key = rng.choice(KEYS) if database in DATABASES else rng.choice(all_types.WORDS["any"]).encode()
    return database, [key if word == b"%b" else word for word in rng.choice(READS)]


def draw_local_script(rng: random.Random) -> tuple[int, list[bytes]]:
    """Return a database and a script without a log entry: EVAL_RO, or an EVAL that is guessed to read."""
    text = _ENDLESS if rng.random() < 0.03 else rng.choice(_LOCAL_SCRIPTS + _VALUES)
    return rng.choice(DATABASES), [rng.choice((b"EVAL_RO", b"EVAL")), text, b"1", rng.choice(KEYS)]


def _steps(rng: random.Random) -> list[Command]:
    key, other = rng.sample(KEYS, 2)
    kind = rng.random()
    if kind < 0.3:
        return _remove(rng, key, other)
    fill, shrink = rng.choice(_TYPES)(rng, key, other)
    commands = [(b"DEL", key), *fill] if rng.random() < 0.7 else fill
    if kind < 0.7:
        commands += rng.sample(shrink, rng.randint(1, 2))
    return commands + _remove(rng, key, other) if kind > 0.9 else commands


def _remove(rng: random.Random, key: bytes, other: bytes) -> list[Command]:
    if rng.random() < 0.5:  # Enough commands of one kind to run together.
        options = rng.choice(((), (), (b"PX", b"50")))
        keys, values = rng.choice(((key,), KEYS)), rng.choice(((b"1",), (b"1",), (b"1", _text(rng))))
        return [(b"SET", rng.choice(keys), rng.choice(values), *options) for _ in range(rng.randint(4, 6))]
    database = b"%d" % rng.choice(DATABASES[:2])
    choices = (
        (b"DEL", key),
        (b"UNLINK", key, other),
        (b"PEXPIRE", key, b"%d" % rng.choice((0, 1, 30))),
        (b"RENAME", other, key),
        (b"COPY", other, key, b"REPLACE"),
        (b"COPY", other, key, b"DB", database, b"REPLACE"),
        (b"MOVE", key, database),
        (b"MSET", key, b"1", other, _text(rng)),
        (b"SWAPDB", *(b"%d" % each for each in DATABASES[:2])),
        (b"FLUSHDB",),
    )
    return [rng.choice(choices)]


def _seldom(rng: random.Random) -> Command:
    number = b"%d" % rng.randrange(12)
    choices = (
        (b"CONFIG", b"SET", rng.choice(THRESHOLDS), number),
        (b"CONFIG", b"SET", rng.choice(THRESHOLDS), number + b"0"),
        (b"RAFT.ONCE", b"churn" + number, b"%d" % rng.randrange(3), b"APPEND", rng.choice(KEYS), _text(rng)),
        (b"SCRIPT", b"LOAD", b"return " + number + b" " * 100),
    )
    return rng.choice(choices)


def _text(rng: random.Random) -> bytes:
    return b"x" * rng.choice((1, 1, 10, 70, 400, 5000))


def _members(rng: random.Random, form: bytes = b"m%d") -> list[bytes]:
    """Return up to 40 elements, and seldom so many that the product's own thresholds are reached."""
    count = 140 if rng.random() < 0.03 else rng.choice((1, 5, 15, 40))
    start = rng.choice((0, 0, 10))
    members = [form % number for number in range(start, start + count)]
    return [*members, _text(rng)] if rng.random() < 0.3 else members


Life = tuple[list[Command], list[Command]]
"""Commands that fill a key, and commands that each remove much of it, or fail."""


def _list(rng: random.Random, key: bytes, other: bytes) -> Life:
    return [(b"RPUSH", key, *_members(rng))], [
        (b"LPOP", key, b"200"),
        (b"LTRIM", key, b"2", b"3"),
        (b"LMOVE", key, other, b"RIGHT", b"LEFT"),
        (b"LSET", key, b"3", _text(rng)),
        (b"SORT", key, b"ALPHA", b"STORE", other),
        (b"SORT", key, b"STORE", other),
    ]


def _hash(rng: random.Random, key: bytes, _other: bytes) -> Life:
    fields = _members(rng)
    return [(b"HSET", key, *(word for field in fields for word in (field, b"1")))], [
        (b"HDEL", key, *fields),
        (b"HDEL", key, b"none", *fields[1:]),
        (b"HPEXPIRE", key, b"%d" % rng.choice((1, 30)), b"FIELDS", b"%d" % len(fields), *fields),
        (b"HSET", key, b"m1", _text(rng)),
    ]


def _set(rng: random.Random, key: bytes, other: bytes) -> Life:
    members = _members(rng, rng.choice((b"m%d", b"%d")))
    return [(b"SADD", key, *members)], [
        (b"SPOP", key, b"14"),
        (b"SREM", key, *members),
        (b"SUNIONSTORE", other, key, key),
        (b"SDIFFSTORE", key, key, other),
        (b"SMOVE", key, other, members[-1]),
    ]


def _sorted_set(rng: random.Random, key: bytes, other: bytes) -> Life:
    scored = [word for member in _members(rng) for word in (b"%d" % rng.randrange(9), member)]
    return [(b"ZADD", key, *scored)], [
        (b"ZPOPMIN", key, b"200"),
        (b"ZREMRANGEBYRANK", key, b"1", b"-2"),
        (b"ZREMRANGEBYSCORE", key, b"2", b"6"),
        (b"ZUNIONSTORE", other, b"2", key, key),
        (b"ZRANGESTORE", key, key, b"0", b"9"),
    ]


def _stream(rng: random.Random, key: bytes, _other: bytes) -> Life:
    fill = [(b"XADD", key, b"5-*", b"f", _text(rng)[:400]) for _ in range(rng.choice((0, 1, 2, 6)))]
    fill.append((b"XGROUP", b"CREATE", key, b"g", b"0", b"MKSTREAM"))
    fill.append((b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", key, b">"))
    return fill, [
        (b"XACK", key, b"g", *(b"5-%d" % number for number in range(4))),
        (b"XTRIM", key, b"MAXLEN", b"1"),
        (b"XGROUP", b"DESTROY", key, b"g"),
        (b"XAUTOCLAIM", key, b"g", b"d", b"0", b"0"),
    ]


def _string(rng: random.Random, key: bytes, other: bytes) -> Life:
    return [(b"SET", key, _text(rng)), (b"SETRANGE", key, b"%d" % rng.choice((0, 240, 4090)), _text(rng))], [
        (b"APPEND", key, _text(rng)),
        (b"GETDEL", key),
        (b"BITOP", b"XOR", other, key, key),
    ]


_TYPES: Final[tuple[Callable[[random.Random, bytes, bytes], Life], ...]] = (
    _list,
    _hash,
    _set,
    _sorted_set,
    _stream,
    _stream,
    _string,
)
