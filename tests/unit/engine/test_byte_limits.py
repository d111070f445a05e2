"""Every byte is charged before it is allocated: no command needs much more memory than its limit.

The limits are small here. Each case would take at least ten times the limit without its charge.
"""

import random
import tracemalloc

import pytest

from respraft.commands.registry import lookup
from respraft.engine import budget as limits
from respraft.engine.catalog.definition import Kind
from respraft.engine.effects import KEY_READS
from respraft.engine.long import sliced_reads
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace import keyspace
from respraft.keyspace.rows import budget
from respraft.keyspace.types import member_rows
from respraft.lua.interpreter import Limits
from respraft.rdb.dump import seal
from respraft.rdb.primitives import encode_string
from respraft.rdb.values import encode_list, encode_text
from respraft.replica.state_machine import CommittedBatch, ContinueLater
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, RESP2, encode_all
from respraft.storage import state_walk
from respraft.storage.state import RocksStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.support.tally import check_tally

pytestmark = pytest.mark.interpreted("these tests lower the limits, which mypyc compiles in as constants")

NOON = 1_700_000_000_000
LIMIT = 1 << 20
PEAK_MAX = 7 * LIMIT
"""What is read, cached, written, replied and encoded has the limit each."""

BIG = 70_000
MANY = 200
ALL = " ".join(f"f{number}" for number in range(MANY))
IDS = " ".join(f"{number + 1}-0" for number in range(MANY))


def big(number):
    return random.Random(number).randbytes(BIG)


def words(line, number=0):
    """Split a command. `#` stands for a number, and a word of SPECIAL for its bytes."""
    return [SPECIAL.get(word) or word.replace("#", str(number)).encode() for word in line.split()]


SPECIAL = {
    "ELEMENT": b"#",
    "BIG": big(0),
    "PACKED_STRING": seal(encode_text(bytes(12 * LIMIT))),
    "PACKED_LIST": seal(encode_list([bytes(BIG)] * MANY)),
    "PACKED_PART": seal(encode_text(bytes(LIMIT // 2))),
    "PACKED_CODE": seal(b"\xf5" + encode_string(bytes(12 * LIMIT))),
    "PUBLISHER": b"for i = 1, 9 do redis.call('PUBLISH', 'c', redis.call('GET', 'string0') .. i) end",
}


def contents():
    """Keys named `one_...` have one large element. The others have many, more than the limit together."""
    for line in (
        "RPUSH one_list BIG",
        "SADD one_set BIG",
        "HSET one_hash f BIG",
        "HSET one_field BIG v",
        "ZADD one_zset 1 BIG",
        "XADD one_stream 1 f BIG",
        "XGROUP CREATE one_stream g 0",
        "XGROUP CREATE stream g 0 MKSTREAM",
        "XGROUP CREATE small_stream g 0 MKSTREAM",
        "XGROUP CREATE groups g 0 MKSTREAM",
        "SETBIT sparse 4000000000 1",
        "SETBIT wide 4000000 1",
    ):
        yield words(line)
    for number in range(MANY):
        for line in (
            "SET string# @",
            "SET @ v",
            "RPUSH list @",
            "RPUSH numbers #",
            "SADD set @",
            "HSET hash f# @",
            "HSET hash# f @",
            "ZADD zset 0 @",
            "GEOADD places 13 38 @",
            f"XADD stream {number + 1} f @",
            f"XADD small_stream {number + 1} f v",
            "XREADGROUP GROUP g c STREAMS stream >",
            "XREADGROUP GROUP g BIG STREAMS small_stream >",
            "XGROUP CREATECONSUMER groups g @",
            "XGROUP CREATE groups @ 0",
        ):
            yield [big(number) if word == b"@" else word for word in words(line, number)]
        yield [b"RPUSH", b"medium", *[big(number)[:3500]] * 20]


CASES = [
    # Repeated elements.
    "SRANDMEMBER one_set -200",
    "HRANDFIELD one_field -200",
    "HRANDFIELD one_hash -200 WITHVALUES",
    "ZRANDMEMBER one_zset -200",
    "ZRANDMEMBER one_zset -200 WITHSCORES",
    "MGET" + " string0" * MANY,
    "HMGET one_hash" + " f" * MANY,
    "HGETEX one_hash FIELDS 200" + " f" * MANY,
    "SORT one_list ALPHA" + " GET ELEMENT" * MANY,
    "SORT one_list ALPHA" + " GET ELEMENT" * MANY + " STORE new#",
    "SORT_RO numbers" + " GET ELEMENT" * 5000,
    "SORT numbers GET string*",
    "SORT numbers GET hash*->f",
    "SORT numbers BY hash*->f ALPHA",
    "XPENDING small_stream g - + 200",
    "XINFO STREAM small_stream FULL COUNT 0",
    "XREAD STREAMS" + " one_stream" * MANY + " 0" * MANY,
    "BITOP OR new# wide" + " none" * 30,
    # One large element, which a transaction, a script or a pipeline repeats.
    "HGET hash f#",
    "HSTRLEN hash f#",
    "HGETDEL hash FIELDS 1 f#",
    "LINDEX list #",
    "LPOP list",
    "LMOVE list list LEFT RIGHT",
    "SPOP set",
    "ZPOPMIN zset",
    "ZRANGE one_zset 0 -1",
    "GETRANGE string# 0 0",
    "GETDEL string#",
    "RANDOMKEY",
    "XINFO STREAM one_stream",
    "RPUSH one_list small; LTRIM one_list 0 0",
    "RPUSH one_list" + " small" * 40 + "; LTRIM one_list 0 0",
    "LINSERT one_list BEFORE BIG small",
    "COPY one_list new#",
    "COPY string0 new#",
    "MOVE string# 1",
    "APPEND string# x",
    "SUNIONSTORE new# one_set",
    "ZUNIONSTORE new# 1 one_zset",
    "ZRANGESTORE new# one_zset 0 -1",
    "SORT one_list ALPHA STORE new#",
    "SORT one_list",
    "RAFT.ONCE client# 1 LINDEX list #",
    "EVAL PUBLISHER 0",
    # Many large elements.
    f"HMGET hash {ALL}",
    f"HGETDEL hash FIELDS 200 {ALL}",
    f"HDEL hash {ALL}",
    f"HEXPIRE hash 100 FIELDS 200 {ALL}",
    "HSET hash " + ALL.replace(" ", " v ") + " v",
    "HGETALL hash",
    "HSCAN hash 0 COUNT 200",
    "HRANDFIELD hash 200",
    "LRANGE list 0 -1",
    "RPOP list 200",
    "LMPOP 1 list LEFT COUNT 200",
    "LPOS medium none",
    "LREM list 0 none",
    "LTRIM list 0 99",
    "LTRIM list 0 100",
    "SORT list BY none DESC LIMIT 0 1",
    "SMEMBERS set",
    "SSCAN set 0 COUNT 200",
    "SPOP set 200",
    "SINTER set set",
    "SINTERCARD 2 set set",
    "SDIFFSTORE new# set none",
    "ZRANGE zset 0 -1 WITHSCORES",
    "ZRANGEBYSCORE zset -inf +inf",
    "ZRANGEBYLEX zset - +",
    "ZSCAN zset 0 COUNT 200",
    "ZPOPMAX zset 200",
    "ZREMRANGEBYRANK zset 1 -1",
    "ZUNION 2 zset set",
    "ZINTERSTORE new# 2 zset set",
    "ZDIFF 2 zset none",
    "GEOSEARCH places FROMLONLAT 13 38 BYRADIUS 1 km",
    "GEOSEARCHSTORE new# places FROMLONLAT 13 38 BYRADIUS 1 km",
    "XRANGE stream - +",
    "XREADGROUP GROUP g c STREAMS stream 0",
    f"XCLAIM stream g d 0 {IDS}",
    f"XCLAIM stream g d 0 {IDS} JUSTID",
    "XAUTOCLAIM stream g d 0 0 COUNT 200",
    "XAUTOCLAIM stream g d 0 0 COUNT 200 JUSTID",
    f"XDEL stream {IDS}",
    "XTRIM stream MAXLEN 0",
    "XINFO GROUPS groups",
    "XINFO CONSUMERS groups g",
    "XGROUP DESTROY groups g",
    "KEYS *",
    "SCAN 0 COUNT 1000",
    "COPY list new#",
    "MEMORY USAGE list",
    *[f"DUMP {key}" for key in ("list", "set", "hash", "zset", "stream", "groups")],
    # Data that grows.
    "RESTORE new# 0 PACKED_STRING",
    "RESTORE new# 0 PACKED_LIST",
    "RESTORE new# 0 PACKED_PART",
    "FUNCTION RESTORE PACKED_CODE",
    "GET sparse",
    "BITOP NOT new# wide",
    "LCS sparse sparse",
    "LCS string0 string1",
    "BITFIELD new#" + "".join(f" SET u1 {32768 * piece + 32767} 1" for piece in range(3000)),
    "BITFIELD wide" + " INCRBY u8 32760 1" * 3000,
]

SCRIPT = b"""
local at = 1
while at < #ARGV do
    local last = at + tonumber(ARGV[at])
    redis.pcall(unpack(ARGV, at + 1, last))
    at = last + 1
end"""


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """A store that returns copies, as a store in memory would not. No test flushes into it."""
    store = RocksStateStore(
        tmp_path_factory.mktemp("state"), write_buffer_bytes=256 << 20, block_cache_bytes=32 << 20
    )
    node = Node(store)
    for command in contents():
        (reply,) = node.apply([command])
        assert not isinstance(reply, ReplyError)
    node.machine.flush()
    yield store
    store.close()


@pytest.fixture
def node(store, monkeypatch):
    for module, name, size in (
        (limits, "COMMAND_BYTES_MAX", LIMIT),
        (limits, "ENTRY_BYTES_MAX", LIMIT),
        (limits, "TURN_BYTES_MAX", LIMIT),
        (budget, "PINNED_BYTES_MAX", LIMIT // 2),
        (keyspace, "PINNED_BYTES_MAX", LIMIT // 2),
        (member_rows, "AT_ONCE_BYTES_MAX", LIMIT // 4),
        (state_walk, "STEPS_BYTES_MAX", LIMIT // 4),
    ):
        monkeypatch.setattr(module, name, size)
    # A store caches its slow steps. All count as slow, so that no peak depends on the host or another test.
    monkeypatch.setattr(store, "_walker", state_walk.Walker(store._database, slow_s=0))
    return Node(store)


class Node:
    def __init__(self, store):
        self.machine = KeyspaceMachine(store, lookup=lookup, read_bytes_max=LIMIT // 8, rng=random.Random(0))
        self.machine.use_level(3)
        self.machine.want_effects(~KEY_READS)
        self.index = 10_000
        self.apply([REFUSE_LONG_COMMANDS])

    def apply(self, commands, reads=()):
        self.index += 1
        replies = self.machine.apply(
            CommittedBatch(self.index, NOON, commands, (), [(0, 0, read) for read in reads])
        )
        self.machine.commit({})
        return replies

    def read(self, commands):
        return self.machine.read([(0, command) for command in commands], NOON, NOON)

    def run(self, line):
        return self.apply([words(line)])[0]

    def transaction(self, *lines):
        return self.apply([transaction_of([words(line) for line in lines])])[0]


def transaction_of(commands):
    return encode_transaction(commands, [0] * len(commands))


def peak_of(run, commands):
    """Return the most memory that running commands and encoding their replies takes, besides the input."""
    tracemalloc.start()
    try:
        encoded = encode_all(run(commands), RESP2)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert b"internal error" not in encoded and b"syntax error" not in encoded
    return peak - 3 * sum(len(word) for command in commands for word in command)


def repeated(case):
    """Return the commands of a case, as often as their input stays small."""
    lines = case.split(";")
    size = sum(len(word) + 50 for line in lines for word in words(line))
    return [words(line, number) for number in range(max(1, min(MANY, 600_000 // size))) for line in lines]


def is_read(case):
    name, *others = words(case)
    definition = lookup(name)
    if definition.subcommands:
        definition = definition.subcommands[others[0]]
    return definition.kind is Kind.READ


def name_of(case):
    return case[:50]


@pytest.mark.parametrize("case", CASES, ids=name_of)
@pytest.mark.slow
def test_a_pipeline_stays_within_the_limits(node, case):
    assert peak_of(node.read if is_read(case) else node.apply, repeated(case)) < PEAK_MAX


@pytest.mark.slow
@pytest.mark.parametrize("case", list(filter(is_read, CASES)), ids=name_of)
def test_reads_inside_an_entry_stay_within_the_limits(node, case):
    assert peak_of(lambda reads: node.apply([], reads), repeated(case)[:150]) < PEAK_MAX


@pytest.mark.slow
@pytest.mark.parametrize("case", CASES, ids=name_of)
def test_a_transaction_stays_within_the_limits(node, case):
    assert peak_of(node.apply, [transaction_of(repeated(case))]) < PEAK_MAX


@pytest.mark.slow
@pytest.mark.parametrize("case", [case for case in CASES if case.count(" ") < 1000], ids=name_of)
def test_a_script_stays_within_the_limits(node, case):
    arguments = [word for command in repeated(case) for word in (b"%d" % len(command), *command)]
    node.apply([[b"EVAL", SCRIPT, b"0"]])
    assert peak_of(node.apply, [[b"EVAL", SCRIPT, b"0", *arguments]]) < PEAK_MAX


def is_too_big(reply):
    return isinstance(reply, ReplyError) and "too much data" in reply.text


@pytest.mark.parametrize("line", ["RPOP list 200", "SRANDMEMBER one_set -200", "ZUNIONSTORE new 1 zset"])
def test_a_limit_for_bytes_undoes_the_whole_transaction(node, line):
    assert is_too_big(node.transaction("SET first 1", line))
    assert node.transaction("EXISTS first new", "LLEN list") == [0, MANY]
    check_tally(node.machine._keyspace)


def test_an_entry_of_an_earlier_level_replays_without_the_new_charges(node):
    node.machine.use_level(2)
    assert len(node.run("RPOP list 200")) == MANY
    assert len(node.apply([words("LMOVE one_list one_list LEFT RIGHT")] * MANY)) == MANY
    assert is_too_big(node.read([words("SRANDMEMBER one_set -200")])[0]), "a read needs no level"


@pytest.mark.parametrize(
    ("lines", "last"),
    [
        (["RPUSH one_list small", "LTRIM one_list 0 0"] * 1000, OK),
        (["GETBIT string0 7"] * 5000, big(0)[0] & 1),
        (["HEXISTS one_hash f"] * 5000, 1),
        (["RPUSH queue 12345678"] * 5000, 5000),
        ([f"SETBIT wide {32767 - number} 1" for number in range(5000)], 0),
        ([f"ZADD ranking {number} member{number}" for number in range(5000)], 1),
        (["HDEL hash " + " ".join(f"f{number}" for number in range(100))], 100),
        (["LTRIM list 0 100"], OK),
        (["XTRIM stream MAXLEN 150"], 50),
    ],
    ids=lambda value: value[0][:30] if isinstance(value, list) else "",
)
def test_what_needs_little_memory_is_not_refused(node, lines, last):
    assert node.transaction(*lines)[-1] == last


@pytest.mark.slow
def test_the_scripts_of_a_transaction_share_the_copies_of_a_row(node):
    script = [b"EVAL", b"for i = 1, 3 do redis.call('BITFIELD', 'wide', 'INCRBY', 'u16', 32752, 1) end", b"0"]
    node.apply([script])
    assert peak_of(node.apply, [transaction_of([script] * 1000)]) < 3 * LIMIT
    assert node.run("BITFIELD wide GET u16 32752") == [3003]


def test_a_row_that_changes_often_is_undone_to_each_command(node):
    node.run("SETRANGE text 5000 start")
    node.run("SETRANGE text 4090 0")
    rounds = ["BITFIELD text INCRBY u8 32720 1 INCRBY u8 32720 1 INCRBY u8 32720 1"] * 3
    script = b"for i = 1, 3 do redis.call('SETRANGE', 'text', 4090, i) end while true do end"
    commands = [*map(words, rounds), [b"EVAL", script, b"0"], words("GETRANGE text 4090 4090")]
    (replies,) = node.apply([transaction_of(commands)])
    assert isinstance(replies[-2], ReplyError) and replies[-1] == b"9"
    assert is_too_big(node.transaction(*rounds, "RPOP list 200"))
    assert node.run("GETRANGE text 4090 4090") == b"9"


def test_a_script_that_runs_again_on_one_node_is_charged_once(node, store):
    again = Node(store)
    again.machine._executor.scripting.limits = Limits(first_try_bytes=2 << 20)
    script = b"redis.call('COPY', 'one_list', 'new') redis.call('SETBIT', 'wide', 32767, 1)"
    script += b" return redis.call('HSTRLEN', 'hash', 'f1') + #string.rep('x', 3000000)"
    for each in (node, again):
        assert each.apply([[b"EVAL", script, b"0"]]) == [BIG + 3_000_000]
    assert node.machine._keyspace.budget.mark() == again.machine._keyspace.budget.mark()


def test_what_an_entry_has_written_does_not_refuse_later_reads(node):
    assert node.apply([[b"SET", b"new", bytes(3 * LIMIT)]]) == [OK]
    assert node.read([transaction_of([words("STRLEN new")])]) == [[3 * LIMIT]]


def test_the_slices_of_a_long_read_share_the_limit(node, monkeypatch):
    monkeypatch.setattr(sliced_reads, "SLICE_ELEMENTS", 5)

    def read_in_turns(commands):
        while isinstance((replies := node.read(commands))[0], ContinueLater):
            commands = [replies[0].command]
        assert is_too_big(replies[0])
        return replies

    assert peak_of(read_in_turns, [words("ZRANGE zset 0 -1")]) < PEAK_MAX


def test_the_error_names_the_limit_for_searched_bytes_if_that_is_reached(node):
    reply = node.transaction(*["LREM list 0 absent"] * budget.TOUCHED_PER_HELD)
    assert f"more than {budget.TOUCHED_PER_HELD * LIMIT >> 20} MiB" in reply.text
