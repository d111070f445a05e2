"""Values have the encodings of Redis, and a listpack or an intset has its order."""

import random
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path

import hiredis
import pytest

from respraft.keyspace.rows.ordered_map import end_of
from respraft.keyspace.rows.record import ELEMENTS
from respraft.keyspace.settings import DEFAULTS
from respraft.keyspace.types.member_rows import LISTPACK_MAX
from respraft.migration.commands import commands_of
from respraft.rdb.file_reader import RdbReader
from respraft.resp.replies import RESP2, encode
from tests.support.small_limits import rows_soon
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.redis_server import FROZEN, REFERENCE, RedisServer, reference

SEEDS = range(4)
LATER = 4_000_000_000
SETTINGS = [name for name in DEFAULTS if "listpack" in name or "intset" in name]
READS = {
    b"hash": ["HGETALL {}", "HSCAN {} 0 COUNT 1", "HRANDFIELD {} 9999"],
    b"set": ["SMEMBERS {}", "SSCAN {} 0 COUNT 1", "SRANDMEMBER {} 9999"],
    b"zset": ["ZSCAN {} 0 COUNT 1", "ZRANDMEMBER {} 9999"],
    b"list": ["LRANGE {} 0 -1"],
}
"""What shows the order of each type."""


def parsed(reply: bytes):
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def words_of(line: str) -> list[bytes]:
    return line.encode().split()


def shown(keyspace: Keyspace, line: str):
    return parsed(encode(keyspace(line), RESP2))


def at_level(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


class Both:
    """Runs commands here and on Redis."""

    def __init__(self, redis: RedisServer, level: int = 3) -> None:
        self.redis, self.ours, self.lines = redis, at_level(level), []
        redis.run([b"FLUSHALL"])
        for name in SETTINGS:
            redis.run(words_of(f"CONFIG SET {name} {DEFAULTS[name]}"))

    def __call__(self, line: str):
        """Run a command that must get the same reply; return this."""
        self.lines.append(line[:200])
        words = words_of(line)
        ours = self.ours.apply(words) if words[0] == b"CONFIG" else self.ours.run(words)
        expected = self.redis.run(words)
        assert encode(ours, RESP2) == expected, "\n".join(self.lines)
        return parsed(expected)

    def check(self, key: str) -> bytes | None:
        """Compare the encoding of a key, and its order if that is determined. Return the encoding."""
        encoding = self(f"OBJECT ENCODING {key}")
        if encoding not in (None, b"hashtable", b"skiplist"):
            compared = len(self.lines)
            for line in READS[self(f"TYPE {key}")]:
                self(line.format(key))
            del self.lines[compared:]
        return encoding


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


def names(count: int, length: int = 64) -> list[str]:
    shuffled = random.Random(count).sample(range(count), count)
    return [f"m{number}".ljust(length, ".") for number in shuffled]


def filling(kind: str, key: str, members: list[str]) -> str:
    each = {"HSET": "{0} {0}", "SADD": "{0}", "ZADD": "{1}.1 {0}"}[kind]
    return f"{kind} {key} " + " ".join(each.format(member, at % 7) for at, member in enumerate(members))


def random_line(rng: random.Random, kind: str) -> str:
    pool = ["7", "-3", "100000", "1", "12", "5", "a", "b", "c", "longer"][: rng.choice((6, 10, 10))]
    some = rng.choices(pool, k=rng.choice((1, 1, 2, 3, 7)))
    key, other, one, many = rng.choice("abc"), rng.choice("abc"), some[0], " ".join(some)
    fields = f"FIELDS {len(some)} {many}"
    lines = {
        "hash": [
            *[filling("HSET", key, some)] * 3,
            f"HDEL {key} {many}",
            f"HINCRBY {key} 7 1",
            f"HSETNX {key} {one} 1",
        ],
        "set": [
            *[f"SADD {key} {many}"] * 4,
            f"SREM {key} {many}",
            f"SMOVE {key} {other} {one}",
            f"SUNIONSTORE result {key} {other}",
            f"SINTERSTORE result {key} {other}",
            f"SDIFFSTORE result {key} {other}",
            f"SDIFFSTORE result {key} tiny tiny tiny",
            "SADD tiny a",
        ],
        "zset": [
            *[filling("ZADD", key, list(dict.fromkeys(some)))] * 3,
            f"ZREM {key} {many}",
            f"ZUNIONSTORE result 2 {key} {other}",
            f"ZRANGESTORE result {key} 0 2",
        ],
        "ttls": [
            *[filling("HSET", key, some)] * 2,
            *[f"HSET {key} {one} 1\nHEXPIREAT {key} {LATER + rng.randrange(3)} {fields}"] * 2,
            f"HPERSIST {key} {fields}",
            f"HINCRBY {key} 7 1",
            f"HDEL {key} {one}",
        ],
    }
    return rng.choice([*lines[kind], f"DEL {key}", f"COPY {key} result REPLACE"])


@pytest.mark.slow
@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize(
    "in_rows", [False, pytest.param(True, marks=pytest.mark.interpreted("patches the limits of records"))]
)
@pytest.mark.parametrize("kind", ["hash", "ttls", "set", "zset"])
def test_random_writes_give_the_encodings_and_the_order_of_redis(redis, kind, in_rows):
    for seed in SEEDS:
        rng, both = random.Random(seed), Both(redis)
        if seed % 3:
            for name in SETTINGS:
                both(f"CONFIG SET {name} {rng.choice((5, 6) if 'value' in name else (0, 3, 6, 8))}")
        with rows_soon() if in_rows else nullcontext():
            for _ in range(40):
                lines = random_line(rng, kind).split("\n")
                for line in lines:
                    both(line)
                words = lines[-1].split()
                # What is made of a hash table has no determined order, nor always a determined encoding.
                encodings = [both.check(key) for key in "abc" if key in words]
                if "result" in words and (kind != "set" or b"hashtable" not in encodings):
                    both.check("result")


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize(
    ("kind", "removal", "most"), [("HSET", "HDEL", 512), ("SADD", "SREM", 128), ("ZADD", "ZREM", 128)]
)
def test_the_largest_listpack_keeps_its_order_through_changes_copy_and_restore(redis, kind, removal, most):
    both, members = Both(redis), names(most)
    both(filling(kind, "k", members[:-20]))
    for member in members[-20:]:
        both(filling(kind, "k", [member]))
    both(f"{removal} k {' '.join(members[5:75])}")
    both(f"{removal} k {members[0]}")
    both(filling(kind, "k", members[:80]))
    both.ours.restart()
    both("COPY k copy")
    ours, theirs = both.ours("DUMP k"), parsed(redis.run([b"DUMP", b"k"]))
    for key, here, there in ((b"own", ours, theirs), (b"other", theirs, ours)):
        both.ours.run([b"RESTORE", key, b"0", here])
        redis.run([b"RESTORE", key, b"0", there])
    assert [both.check(key) for key in ("k", "copy", "own", "other")] == [b"listpack"] * 4
    both(f"{removal} copy {' '.join(members[3:])}")
    assert both.check("copy") == b"listpack"
    both(filling(kind, "k", ["more"]))
    assert both.check("k") in (b"hashtable", b"skiplist")


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize("count", [6, 200])
def test_fields_with_ttls_keep_their_order_through_dump_and_restore(redis, count):
    both, fields = Both(redis), names(count)
    both(filling("HSET", "k", fields))
    both(f"HEXPIREAT k {LATER + 1} FIELDS 2 {fields[1]} {fields[4]}")
    both(f"HEXPIREAT k {LATER} FIELDS 2 {fields[3]} {fields[2]}")
    both.ours.run([b"RESTORE", b"restored", b"0", parsed(redis.run([b"DUMP", b"k"]))])
    redis.run([b"RESTORE", b"restored", b"0", both.ours("DUMP k")])
    assert both.check("restored") == b"listpackex"
    assert both("HKEYS restored") == both("HKEYS k")
    both(f"HPEXPIRETIME restored FIELDS 6 {' '.join(fields[:6])}")


@pytest.mark.requires_tool(REFERENCE)
def test_an_import_keeps_encodings_and_order(redis):
    both, fields = Both(redis), " ".join(names(400)[:9])
    lines = [filling("HSET", "hash", names(512)), filling("HSET", "ttls", names(400))]
    lines += [f"HEXPIREAT ttls {LATER} FIELDS 9 {fields}", "SADD set b 9 1", "SREM set b", "SADD set a"]
    lines += [filling("ZADD", "zset", names(128)), f"RPUSH list {fields}", "SAVE"]
    for line in lines:
        redis.run(words_of(line))
    directory = parsed(redis.run(words_of("CONFIG GET dir")))[1].decode()
    with Path(directory, "dump.rdb").open("rb") as file:
        for entry in RdbReader(file).items():
            for command in commands_of(entry):
                both.ours.run([word if isinstance(word, bytes) else b"%d" % word for word in command])
    assert [both.check(key) for key in ("hash", "set", "zset", "list")] == [b"listpack"] * 4
    assert both.check("ttls") == b"listpackex"


@pytest.mark.requires_tool(REFERENCE)
def test_set_algebra_has_the_order_of_redis(redis):
    both = Both(redis)
    for line in ("SADD a 9 4 x 1 y", "SADD b 8 2 4 9", "SADD c z 9 y 4 x 0", "SADD d 5 3", "SADD e x"):
        both(line)
    for keys in ("a b", "b a", "b d", "c a", "d c", "c e", "c e e e"):
        for command in ("SUNION", "SINTER", "SDIFF"):
            both(f"{command} {keys}")
    both("SREM c z")
    both("SPOP c 9")


@pytest.mark.requires_tool(REFERENCE)
def test_spop_of_most_members_makes_a_listpack_of_a_hash_table(redis):
    both = Both(redis)
    for popped, encoding in ((166, b"hashtable"), (167, b"listpack")):
        key = f"k{popped}"
        both(filling("SADD", key, names(200)))
        both.ours(f"SPOP {key} {popped}")
        redis.run(words_of(f"SPOP {key} {popped}"))
        assert both(f"OBJECT ENCODING {key}") == encoding


@pytest.mark.requires_tool(REFERENCE)
@pytest.mark.parametrize(
    ("size", "element"),
    [
        *[(-2, "x" * length) for length in (20, 63, 64, 126, 1000, 4096)],
        *[(-1, number) for number in ("-4096", "4096", "32768", "8388608", "2147483648", "007")],
        *[(size, "x") for size in (0, 1, 5, 300)],
        (128, "x" * 100),
    ],
    ids=lambda value: str(value)[:10],
)
def test_a_list_changes_its_encoding_where_that_of_redis_does(redis, size, element):
    both = Both(redis)
    both(f"CONFIG SET list-max-listpack-size {size}")
    step = 1 if len(element) > 100 or size >= 0 else 16
    push = "RPUSH k " + f"{element} " * step
    while both(push) and both("OBJECT ENCODING k") == b"listpack":
        pass
    both.ours.restart()
    both("COPY k copy")
    both("SORT k BY nosort STORE sorted")
    while both(f"RPOP k {step}") and both("OBJECT ENCODING k") == b"quicklist":
        pass
    both("LTRIM copy 0 0")
    both.check("copy")


@pytest.mark.requires_tool(REFERENCE)
def test_each_change_of_a_list_counts_for_its_encoding(redis):
    both = Both(redis)
    both("RPUSH k " + " ".join(map(str, range(1500))))
    for line in (
        "LTRIM k 300 -200",
        f"LSET k 5 {'x' * 900}",
        "LINSERT k BEFORE 700 y",
        "LREM k 0 800",
        "LPOP k 9",
    ):
        both(line)
        assert both.check("k") == b"listpack"
    both.ours.run([b"RESTORE", b"restored", b"0", both.ours("DUMP k")])
    assert both.ours("OBJECT ENCODING restored") == b"listpack"
    both("RPUSH k " + "x" * 4200)
    assert both("OBJECT ENCODING k") == b"listpack"
    while both("RPUSH k 1") and both("OBJECT ENCODING k") == b"listpack":
        pass


@pytest.mark.requires_tool(FROZEN)
def test_redis_7_0_loads_the_dump_of_each_encoding():
    keyspace = at_level(3)
    for line in ("RPUSH list a b", "SADD set b a", "HSET hash b 1 a 2", "HEXPIRE hash 9 FIELDS 1 a"):
        keyspace(line)
    keyspace("HPERSIST hash FIELDS 1 a")
    with reference(FROZEN) as redis:
        for key, encoding in (("list", b"listpack"), ("set", b"listpack"), ("hash", b"listpackex")):
            assert keyspace(f"OBJECT ENCODING {key}") == encoding
            assert redis.run([b"RESTORE", key.encode(), b"0", keyspace(f"DUMP {key}")]) == b"+OK\r\n"


@pytest.mark.requires_tool(FROZEN)
def test_level_2_has_the_encodings_of_redis_7_0():
    with reference(FROZEN) as redis:
        both = Both(redis, level=2)
        for line in (
            "RPUSH list a",
            "SADD set 1 a",
            "SUNIONSTORE union set",
            filling("HSET", "hash", names(99)),
        ):
            both(line)
            both(f"OBJECT ENCODING {line.split()[1]}")
        assert "no such" in str(both.ours.apply(words_of("CONFIG SET set-max-listpack-entries 5")))


def test_values_of_level_2_report_a_listpack_only_if_they_have_its_order():
    keyspace, members = at_level(2), names(100)
    keyspace(filling("HSET", "rows", members))
    keyspace(filling("HSET", "packed", members[:9]))
    keyspace(filling("HSET", "shrunk", members))
    keyspace(f"HDEL shrunk {' '.join(members[6:])}")
    keyspace(filling("ZADD", "zset", members))
    keyspace("SADD set b a")
    keyspace("RPUSH short a b")
    keyspace(f"RPUSH long {' '.join(names(200))}")
    keyspace.machine.use_level(3)
    expected = {"rows": b"hashtable", "shrunk": b"hashtable", "set": b"hashtable", "long": b"quicklist"}
    for key in ("rows", "shrunk", "packed", "zset", "set", "short", "long"):
        assert keyspace(f"OBJECT ENCODING {key}") == expected.get(key, b"listpack")
    assert len(keyspace("ZSCAN zset 0")[1]) == 200
    keyspace(filling("HSET", "packed", members))
    assert shown(keyspace, "HKEYS packed") == [member.encode() for member in members]
    keyspace(f"HDEL rows {' '.join(members[3:])}")
    assert keyspace("OBJECT ENCODING rows") == b"hashtable"
    assert sorted(shown(keyspace, "HKEYS rows")) == sorted(member.encode() for member in members[:3])
    in_order_of_places = [field.decode() for field in shown(keyspace, "HKEYS shrunk")]
    for key, encoding in (("shrunk", b"hashtable"), ("new", b"listpack")):
        keyspace(filling("HSET", key, in_order_of_places))
        assert keyspace(f"OBJECT ENCODING {key}") == encoding
    keyspace("LPOP long 150")
    assert keyspace("OBJECT ENCODING long") == b"listpack"


def test_a_set_that_gets_rows_twice_in_one_command_leaves_none_behind():
    keyspace = at_level(3)
    keyspace.apply(words_of("CONFIG SET set-max-intset-entries 900 set-max-listpack-entries 900"))
    keyspace(filling("SADD", "k", [*map(str, range(600, 0, -1)), "a"]))
    assert shown(keyspace, "SMEMBERS k") == [*[b"%d" % number for number in range(1, 601)], b"a"]
    keyspace("DEL k")
    keyspace.machine.flush()
    assert list(keyspace._store.keys(ELEMENTS, end_of(ELEMENTS))) == []


def test_fields_of_one_place_keep_their_order_also_when_some_expire():
    keyspace = at_level(3)
    fields = [b"plumless", *[name.encode() for name in names(100)], b"buckeroo"]
    keyspace(filling("HSET", "k", [field.decode() for field in fields]))
    keyspace(f"HPEXPIRE k 5 FIELDS 1 {fields.pop(7).decode()}")
    keyspace.now_ms += 5
    assert shown(keyspace, "HKEYS k") == fields
    keyspace("HDEL k plumless")
    assert shown(keyspace, "HKEYS k") == fields[1:]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "prefix"), [("HSET", "hash"), ("SADD", "set"), ("ZADD", "zset")])
def test_no_setting_allows_a_listpack_that_is_too_long_to_read_whole(kind, prefix):
    keyspace = at_level(3)
    keyspace.apply(words_of(f"CONFIG SET {prefix}-max-listpack-entries 1000000"))
    keyspace.run(words_of(filling(kind, "k", names(LISTPACK_MAX, 1))))
    assert keyspace("OBJECT ENCODING k") == b"listpack"
    keyspace(filling(kind, "k", ["more"]))
    assert keyspace("OBJECT ENCODING k") in (b"hashtable", b"skiplist")
