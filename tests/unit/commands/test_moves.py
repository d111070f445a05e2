"""A move brings every value whole, shifts its times, and keeps tokens and the records of RAFT.ONCE."""

import pytest
from msgspec import msgpack

from respraft.commands.moves import Offer, Piece, checksum_with
from respraft.keyspace import pieces
from respraft.keyspace.rows.record import RECORDS, SLOT_INDEX, VALUES
from respraft.keyspace.shard_map import Move, Plan, SlotRange
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.replies import RESP2, encode
from tests.fixtures.record import collections, strings
from tests.unit.commands.test_shards import Group

RANGE = (0, 8191)


def ask(group, *words):
    return group.all([[word if isinstance(word, bytes) else str(word).encode() for word in words]])[0]


def shard(group, *words):
    reply = ask(group, "SHARD", *words)
    assert not isinstance(reply, ReplyError), reply
    return reply


def stage(source, target, number, slots=RANGE):
    """Freeze the range and copy it. Return the arguments of GIVE."""
    shard(source, "PLAN", msgpack.encode(Plan((SlotRange(*slots, number),))))
    frozen = shard(source, "FREEZE", *slots, number)
    libraries = msgpack.decode(shard(source, "OFFER"), type=Offer).libraries
    move, position, checksum, cursor = msgpack.decode(frozen, type=Move), 0, 0, b""
    while cursor or not position:
        piece = msgpack.decode(shard(source, "READ", move.number, cursor), type=Piece)
        for _repeated in range(2):
            assert shard(target, "STAGE", frozen, libraries, position, piece.data) == position + 1
        position, checksum, cursor = position + 1, checksum_with(checksum, piece.data), piece.following
    return move.number, position, checksum


def finish(source, target, verdict):
    shard(source, "GIVE", *verdict)
    given = msgpack.encode(source.machine.slots.map.move)
    assert [shard(target, "TAKE", given), shard(target, "TAKE", given)] == [1, 0]
    shard(source, "END", verdict[0])
    for group in (source, target):
        while shard(group, "STEP"):
            pass


def move(source, target, number=2, slots=RANGE):
    finish(source, target, stage(source, target, number, slots))


@pytest.fixture(params=[1000, 7])
def groups(request, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_ROWS", request.param)
    return Group(1), Group(2)


def test_each_type_arrives_equal_and_can_be_changed_and_come_back(groups):
    first, second = groups
    keys = set()
    for name, *words in (*strings("s"), *collections("c")):
        place = {"XGROUP": 1, "XREADGROUP": 6}.get(name, 0)
        key = words[place] = b"{b}" + (
            words[place] if isinstance(words[place], bytes) else words[place].encode()
        )
        assert not isinstance(ask(first, name, *words), ReplyError)
        keys.add(key)

    def shown(group):
        lines = [("DUMP",), ("OBJECT", "ENCODING"), ("RAFT.REVISION",), ("PEXPIRETIME",)]
        return {key: [encode(ask(group, *line, key), RESP2) for line in lines] for key in keys}

    second("HSET a f v"), second("SADD {a}s", *range(300))  # Its collections have the same numbers.
    before = shown(first)
    move(first, second)
    assert shown(second) == before
    assert [first.rows(kind) for kind in (RECORDS, SLOT_INDEX, VALUES)] == [[], [], []]
    assert second("ZRANK {b}zset:c:700 element-650") == 650
    assert second("RPUSH {b}list:c:700 more") == 701 and second("SCARD {a}s") == 300
    before = shown(second)
    move(second, first, 1)
    assert shown(first) == before and second("DBSIZE") == 2


@pytest.mark.parametrize("target_ms", [5, 9_000_000])
@pytest.mark.parametrize("count", [2, 600])
def test_all_times_go_on_although_the_target_has_another_clock(groups, count, target_ms):
    first, second = groups
    first.time_ms, second.time_ms = 100_000, target_ms + 1000
    first("SET b v PX 5000")
    ask(first, "HSET", "{b}h", *[word for number in range(count) for word in (number, "v")])
    first("HPEXPIRE {b}h 3000 FIELDS 1 0")
    first("HPEXPIRE {b}h 500 FIELDS 1 1")
    first("SET {b}gone v PX 500")
    for number in range(count):
        first(f"XADD {{b}}s {number + 1}-1 f v")
    first("XGROUP CREATE {b}s g 0")
    first("XREADGROUP GROUP g ann STREAMS {b}s >")
    first.time_ms += 1000

    def shown(group):
        lines = [
            *("PTTL b", "EXISTS {b}gone", "HPTTL {b}h FIELDS 2 0 1", "HLEN {b}h"),
            *("XPENDING {b}s g - + 1000", "XPENDING {b}s g IDLE 1001 - + 9", "XINFO CONSUMERS {b}s g"),
        ]
        return [encode(group(line), RESP2) for line in lines]

    before = shown(first)
    assert before[:3] == [b":4000\r\n", b":0\r\n", b"*2\r\n:2000\r\n:-2\r\n"]
    move(first, second)
    assert shown(second) == before
    second.time_ms += 4001
    assert (second("EXISTS b"), second("HEXISTS {b}h 0")) == (0, 0)


def test_tokens_rise_and_a_request_runs_once_across_a_move(groups):
    first, second = groups
    first.index = 1_000_000
    first("RAFT.ONCE client 7 INCR b")
    token = first("RAFT.REVISION b")
    move(first, second)
    assert first("RAFT.ONCE client 7 INCR b").code == "MOVED"
    assert encode(second("RAFT.ONCE client 7 INCR b"), RESP2) == b":1\r\n"
    assert second("RAFT.REVISION b") == token
    assert second(f"RAFT.IF b {token} INCR b") == 2
    assert second("RAFT.REVISION b") > token


def test_a_frozen_range_is_read_in_the_source_and_written_nowhere(groups):
    first, second = groups
    first("SET b 1")
    verdict = stage(first, second, 2)
    assert first.machine.read([(0, [b"GET", b"b"])], first.time_ms, first.time_ms) == [b"1"]
    for reply in (first("INCR b"), first("FLUSHALL"), second("GET b"), second("INCR b")):
        assert isinstance(reply, Shelved)
    assert isinstance(first("""EVAL "redis.pcall('INCR', 'b') return 1" 0"""), Shelved)
    finish(first, second, verdict)
    assert (first("GET b").code, second("INCR b")) == ("MOVED", 2)


def test_the_first_verdict_counts_and_late_pieces_are_refused(groups):
    first, second = groups
    first("SET b 1")
    verdict = stage(first, second, 2)
    frozen = msgpack.encode(first.machine.slots.map.move)
    shard(first, "CANCEL", verdict[0])
    assert ask(first, "SHARD", "GIVE", *verdict).code == "NOMOVE"
    shard(second, "DROP", frozen)
    assert ask(second, "SHARD", "STAGE", frozen, "", 0, "").code == "NOMOVE"
    assert (first("INCR b"), second("GET b").code) == (2, "MOVED")


def test_a_read_in_a_worker_sees_no_write_that_was_held():
    first, second = Group(1), Group(2)
    move(second, first, 1, (15495, 15495))
    stage(first, second, 2)
    writes = [[b"SET", b"b", b"frozen"], [b"SET", b"a", b"behind"], [b"SET", b"a", b"last"]]
    long_read = [b"EVAL_RO", b"for _ = 1, 7000 do redis.call('GET', 'a') end return 1", b"0"]
    for index, position in enumerate((0, 1), first.index + 1):
        reads = [(position, 0, long_read), (2, 0, [b"GET", b"a"])]
        outcomes = first.machine.apply(CommittedBatch(index, first.time_ms, writes, [], reads))
        first.machine.commit({})
        assert isinstance(outcomes[2], Shelved) and outcomes[3].run.finish() == [1, None]


@pytest.mark.parametrize("lead_ms", [-90_000, 9_000_000])
@pytest.mark.parametrize(("level", "left_ms"), [(4, 60_000), (5, 20_000)])
def test_a_ttl_goes_on_while_the_target_hangs_whatever_its_clock(level, left_ms, lead_ms):
    first, second = Group(1, level), Group(2, level)
    first.time_ms, second.time_ms = 100_000, 100_000 + lead_ms
    first("SET b token PX 60000")
    verdict = stage(first, second, 2)
    second.time_ms += 40_000
    finish(first, second, verdict)
    assert second("PTTL b") == left_ms


def test_from_level_5_the_source_answers_scans_without_the_range_that_it_has_given_away():
    old, new = Group(1, 4), Group(1, 5)
    for source in (old, new):
        ask(source, "MSET", *[word for number in range(100) for word in (f"{{b}}{number}", "given")])
        source("SET c stays")
        shard(source, "GIVE", *stage(source, Group(2), 2, (3300, 3300)))
    lines = ["DBSIZE", "KEYS *", "SCAN 0 COUNT 1000", *["RANDOMKEY"] * 5]
    assert (
        all(isinstance(old(line), Shelved) for line in lines) and b"hides" not in old.machine.slots.encode()
    )
    assert [new(line) for line in lines] == [1, [b"c"], [b"0", [b"c"]], *[b"c"] * 5]
    assert (new("DEL c"), new("RANDOMKEY")) == (1, None) and isinstance(new("FLUSHALL"), Shelved)


@pytest.mark.parametrize(("level", "code"), [(4, "EXECUTED"), (5, "OVERTAKEN")])
def test_a_request_that_a_later_one_has_overtaken_is_not_said_to_have_run(level, code):
    group = Group(1, level)
    group("RAFT.ONCE shop 2 INCR b")
    assert (group("RAFT.ONCE shop 1 INCRBY b 100").code, group("GET b")) == (code, b"1")


def test_a_large_slot_is_measured_in_small_steps_that_count_each_row_once(groups):
    group, steps, cursor = groups[0], [], b""
    for tag in "bc":
        ask(group, "MSET", *[word for number in range(600) for word in (f"{{{tag}}}{number}", "v")])
        for number in range(20):
            group(f"RAFT.ONCE client-{number} 1 INCR {tag}")
    while cursor or not steps:
        piece = msgpack.decode(shard(group, "MEASURE", *RANGE, cursor), type=Piece)
        steps.append(sum(msgpack.decode(piece.data).values()))
        cursor = piece.following
    assert sum(steps) == 2 * 621
    assert max(steps) <= pieces.WEIGHED_KEYS + 20
