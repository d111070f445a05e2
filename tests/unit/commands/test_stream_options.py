"""What streams have got since Redis 7.0: XDELEX, XACKDEL, XNACK, policies for trimming, CLAIM and IDMP.

`differential/redis-server-8.8/streams.txt` has the options and errors.
"""

import time
from random import Random
from typing import Final

import hiredis
import pytest

from respraft.commands.streams import iid_of
from respraft.keyspace.types import stream_spans, streams
from respraft.keyspace.types.streams import Stream
from respraft.resp.replies import NULL_ARRAY, OK, RESP2, encode
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.test_differential import key_events

AHEAD: Final = 99_999_999_999_999
"""Milliseconds of an id that is ahead of the clock. The next ids do not depend on the time."""


def at_level(level, *lines):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    for line in lines:
        keyspace.apply(line.encode().split())
    return keyspace


def with_pending(count, level=3):
    """Return a keyspace whose stream `s` has so many entries, all pending for `c` of the group `g`."""
    adds = [f"XADD s {number} a b" for number in range(1, count + 1)]
    return at_level(level, *adds, "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")


def claimed(keyspace, options):
    """Return id, idle time and deliveries of the entries that XREADGROUP gives."""
    reply = decoded(encode(keyspace(f"XREADGROUP GROUP g other {options} STREAMS s >"), RESP2))
    return [(entry[0].decode(), *entry[2:]) for entry in reply[0][1]] if reply else []


def side_rows(keyspace):
    """Return the rows of the stream `s` that are no nodes."""
    ready = keyspace.machine.ready_keys(keyspace.now_ms)
    return dict(ready._reading(0).open(Stream, b"s")._group_rows().items())


def decoded(reply):
    reader = hiredis.Reader(replyError=str)
    reader.feed(reply)
    return reader.gets()


# Random sequences.


def draw_ids(rng, added):
    ids = [f"{AHEAD}-{rng.randint(max(0, added - 25), added + 1)}" for _ in range(rng.randint(1, 5))]
    return f"{len(ids)} {' '.join(ids)}"


def draw_lines(rng, added):
    """Return commands whose replies do not depend on the clock, except for idle times."""
    group, consumer = rng.choice("ggh"), rng.choice("cd")
    policy = rng.choice(("", "KEEPREF", "DELREF", "ACKED", "ACKED", "ACKED"))
    ids = draw_ids(rng, added)
    plain, one = ids.partition(" ")[2], ids.split()[1]
    threshold = rng.choice((f"MAXLEN {{}} {rng.randint(0, 30)}", f"MINID {{}} {one}"))
    trim = threshold.format("~") + rng.choice(("", " LIMIT 0", " LIMIT 5", " LIMIT 9"))
    trim = rng.choice((trim, threshold.format("=")))
    read = f"XREADGROUP GROUP {group} {consumer} COUNT {rng.randint(0, 6)}"
    idle = rng.choice((0, 0, 5_000_000))
    once = rng.choice((f"IDMP {consumer} {rng.randint(1, 6)}", f"IDMPAUTO {consumer}"))
    nack = f"{rng.choice(('SILENT', 'FAIL', 'FATAL'))} IDS {ids} {rng.choice(('', 'FORCE', 'RETRYCOUNT 2'))}"
    claim = rng.choice(("", "JUSTID", "FORCE", "IDLE 10000000", "TIME 0", "TIME 5"))
    return rng.choice(
        [
            *[["XADD s * a b"] * 3] * 3,
            *[[f"XADD s {once} * a {rng.randint(1, 3)} b {rng.randint(1, 2)}"]] * 3,
            [f"XADD s {policy} {trim} * a b"],
            [f"XTRIM s {trim} {policy}"],
            [f"XDEL s {one}"],
            [f"XDELEX s {policy} IDS {ids}"],
            *[[f"XACKDEL s {group} {policy} IDS {ids}"]] * 2,
            *[[f"XACK s {group} {plain}"]] * 3,
            *[[f"XNACK s {group} {nack}"]] * 2,
            *[[f"{read} {rng.choice(('', '', 'NOACK'))} STREAMS s >"]] * 2,
            *[[f"{read} CLAIM {idle} {rng.choice(('', '', 'NOACK'))} STREAMS s >"]] * 3,
            [f"{read} STREAMS s 0"],
            [f"XCLAIM s {group} {consumer} {idle} {plain} {claim}"],
            [f"XAUTOCLAIM s {group} {consumer} {idle} {one} COUNT 3"],
            [f"XPENDING s {group}", f"XPENDING s {group} - + 1000", "XRANGE s - +", "XINFO STREAM s"],
            rng.choice(
                [
                    [f"XGROUP SETID s {group} {one}"],
                    [f"XGROUP {verb}CONSUMER s {group} {consumer}" for verb in ("DEL", "CREATE")],
                    [f"XCFGSET s IDMP-MAXSIZE {rng.randint(1, 4)}"],
                    ["COPY s t", "DEL s", "RENAME t s"],
                ]
            ),
        ]
    )


def without_idle_times(line, reply):
    """Reduce idle times to what does not depend on the clock."""
    if line.startswith("XINFO"):
        fields = dict(zip(reply[::2], reply[1::2], strict=True))
        return {name: value for name, value in fields.items() if not name.startswith(b"radix")}
    if line.startswith("XPENDING") and "+" in line:
        return [[*entry[:2], entry[2] < 0, entry[2] > 5_000_000, entry[3]] for entry in reply]
    if " CLAIM " in line and reply:
        return [[*entry[:2], entry[2] > 5_000_000, entry[3]] for entry in reply[0][1]]
    return reply


def compare_random_sequence(redis, seed, steps):
    rng = Random(seed)
    keyspace = at_level(3)
    keyspace.now_ms = int(time.time() * 1000)
    redis.run([b"FLUSHALL"])
    redis.key_events()

    def run(line):
        args = line.encode().split()
        ours = keyspace.apply(args) if args[0] == b"CONFIG" else keyspace.run(args)
        replies = decoded(encode(ours, RESP2)), decoded(redis.run(args))
        assert without_idle_times(line, replies[0]) == without_idle_times(line, replies[1]), (seed, line)
        return replies[0]

    run(f"CONFIG SET stream-node-max-entries {rng.choice((2, 4, 100))}")
    run(f"XADD s {AHEAD}-0 a b")
    run("XCFGSET s IDMP-DURATION 86400 IDMP-MAXSIZE 3")
    for group in "gh":
        run(f"XGROUP CREATE s {group} 0")
        for consumer in "cd":  # Redis 8.8 would create a consumer that reads nothing.
            run(f"XGROUP CREATECONSUMER s {group} {consumer}")
        run(f"XREADGROUP GROUP {group} c CLAIM 0 STREAMS s >")
    added = 0
    for _ in range(steps):
        for line in draw_lines(rng, added):
            reply = run(line)
            if line.startswith("XADD"):
                added = max(added, int(reply.partition(b"-")[2]))
        if rng.random() < 0.02:
            keyspace.restart()
            keyspace.machine.use_level(3)
    assert key_events(keyspace) == redis.key_events()


@pytest.mark.requires_tool("redis-server-8.8")
@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 12)]])
def test_random_sequences_get_the_replies_of_redis(newer, seed):
    compare_random_sequence(newer("redis-server-8.8"), seed, 600)


# Feature levels.


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("XTRIM s MAXLEN 0 DELREF", "ERR syntax error"),
        ("XADD s ACKED * a b", "ERR Invalid stream ID"),
        ("XADD s IDMPAUTO p * a b", "ERR Invalid stream ID"),
        ("XREADGROUP GROUP g c CLAIM 0 STREAMS s >", "ERR syntax error"),
        ("XREAD CLAIM 0 STREAMS s 0", "ERR syntax error"),
        ("XNACK s g FAIL IDS 1 1", "ERR unknown command"),
        ("XDELEX s IDS 1 1", "ERR unknown command"),
        ("XACKDEL s g IDS 1 1", "ERR unknown command"),
        ("XCFGSET s IDMP-MAXSIZE 1", "ERR unknown command"),
        ("XIDMPRECORD s p i 1", "ERR unknown command"),
        (
            "EVAL \"redis.call('XREADGROUP','GROUP','g','c','CLAIM',0,'BLOCK',0,'STREAMS','s','>')\" 0",
            "ERR syntax error",
        ),
    ],
)
def test_level_2_gives_the_errors_of_its_release(line, error):
    with_pending(1)(line)  # Options are cached.
    assert with_pending(1, level=2).refusal(line).startswith(error)


def test_a_stream_that_uses_nothing_new_has_the_rows_of_level_2():
    keyspaces = [with_pending(5, level) for level in (2, 3)]
    for keyspace in keyspaces:
        keyspace("XCLAIM s g d 0 2")
        keyspace("XACK s g 3")
    assert side_rows(keyspaces[0]) == side_rows(keyspaces[1])


@pytest.mark.parametrize("added_later", [False, True])
def test_a_first_node_without_live_entries_is_passed_over_from_level_3(added_later):
    adds = [f"XADD s {number} a b" for number in range(1, 5)]
    lines = ["CONFIG SET stream-node-max-entries 2", *adds[:2], "XDEL s 2"]
    lines += ["XTRIM s MINID 2", *adds[2:]] if added_later else [*adds[2:], "XDEL s 3"]
    last = "XDEL s 3" if added_later else "XTRIM s MINID 2"
    assert "internal error" in at_level(2, *lines).refusal(last)
    keyspace = at_level(3, *lines)
    assert keyspace(last) == 1
    assert keyspace("XINFO STREAM s")[b"recorded-first-entry-id"] == b"4-0"
    assert keyspace.run([b"RESTORE", b"copy", b"0", keyspace("DUMP s")]) == OK
    assert keyspace("XRANGE copy - +") == [[b"4-0", [b"a", b"b"]]]


# Trimming.


@pytest.mark.interpreted("It lowers the size of spans.")
def test_spans_count_what_acked_has_removed(monkeypatch):
    for module in (streams, stream_spans):
        monkeypatch.setattr(module, "SPAN_NODES_MIN", 2)
    adds = [f"XADD s {number} a b" for number in range(1, 201)]
    keyspace = at_level(3, "CONFIG SET stream-node-max-entries 4", *adds, "XGROUP CREATE s g 0")
    keyspace("XREADGROUP GROUP g c STREAMS s >")
    keyspace("XACK s g " + " ".join(str(number) for number in range(1, 201) if number % 5))
    assert any(key.startswith(b"s") for key in side_rows(keyspace))
    assert keyspace("XTRIM s MAXLEN 0 ACKED") == 160
    assert keyspace("XTRIM s MAXLEN 3") == 37
    assert [entry[0] for entry in keyspace("XRANGE s - +")] == [b"190-0", b"195-0", b"200-0"]


# CLAIM and XNACK.


def test_an_entry_is_claimed_when_it_has_been_idle_for_the_given_time():
    keyspace = with_pending(2)
    keyspace.now_ms += 10
    keyspace("XCLAIM s g c 0 1")
    keyspace.now_ms += 89
    assert claimed(keyspace, "CLAIM 100") == []
    keyspace.now_ms += 1
    keyspace("XADD s 3 a b")
    assert claimed(keyspace, "CLAIM 100") == [("2-0", 100, 1), ("3-0", 0, 0)]
    assert claimed(keyspace, "CLAIM 0") == [("1-0", 90, 2), ("2-0", 0, 2), ("3-0", 0, 1)]


def test_a_group_of_level_2_can_be_claimed_from():
    keyspace = with_pending(3, level=2)
    keyspace("XCLAIM s g c 0 3 IDLE 5")
    keyspace.machine.use_level(3)
    assert claimed(keyspace, "CLAIM 0 COUNT 2") == [("3-0", 5, 2), ("1-0", 0, 1)]


def test_a_deleted_entry_stays_pending_and_is_looked_at_once():
    keyspace = with_pending(2)
    keyspace("XNACK s g FAIL IDS 1 1")
    keyspace("XDEL s 1 2")
    assert keyspace("XREADGROUP GROUP g c CLAIM 0 STREAMS s >") is NULL_ARRAY
    assert keyspace("XPENDING s g")[0] == 2
    assert keyspace.machine.ready_keys(keyspace.now_ms).idle_since(0, b"s", b"g") is None
    assert keyspace("XACK s g 1 2") == 2


def test_xinfo_shows_released_entries():
    keyspace = with_pending(2)
    assert b"nacked-count" not in keyspace("XINFO STREAM s FULL")[b"groups"][0]
    keyspace("XNACK s g SILENT IDS 1 2")
    [group] = keyspace("XINFO STREAM s FULL")[b"groups"]
    assert (group[b"nacked-count"], group[b"pending"][1]) == (1, [b"2-0", b"", 0, 0])
    assert group[b"consumers"][0][b"pel-count"] == 1


@pytest.mark.parametrize(
    ("line", "kinds"),
    [("XACK s g 1 2 3", b"cgn"), ("XTRIM s MAXLEN 0 DELREF", b"cgn"), ("XGROUP DESTROY s g", b"")],
)
def test_the_time_index_leaves_no_rows_behind(line, kinds):
    keyspace = with_pending(3)
    keyspace("XNACK s g FAIL IDS 1 2")
    keyspace(line)
    assert bytes(key[0] for key in side_rows(keyspace)) == kinds


# IDMP.


def test_an_iid_expires_by_the_time_of_the_log_whatever_the_id_of_its_entry():
    keyspace = at_level(3, f"XADD s {AHEAD} a b", "XCFGSET s IDMP-DURATION 2")
    first = keyspace("XADD s IDMP p i * a b")
    keyspace("XADD s IDMP q i * a b")
    keyspace.now_ms += 1999
    keyspace("XADD s IDMP p j * a b")
    keyspace.restart()
    keyspace.machine.use_level(3)
    assert keyspace("XADD s IDMP p i * a b") == first
    keyspace.now_ms += 1
    info = keyspace("XINFO STREAM s")
    assert (info[b"pids-tracked"], info[b"iids-tracked"], info[b"iids-duplicates"]) == (1, 1, 1)
    assert keyspace("XADD s IDMP p i * a b") > first


def test_producers_that_come_and_go_leave_no_rows_behind():
    keyspace = at_level(3, "XADD s 1 a b", "XCFGSET s IDMP-DURATION 1")
    for number in range(30):
        keyspace(f"XADD s IDMP burst{number} i * a b")
    for number in range(15):
        keyspace.now_ms += 1000
        keyspace(f"XADD s IDMP later{number} i * a b")
    assert sorted(key[:2] for key in side_rows(keyspace)) == [b"dh", b"di", b"do", b"dp", b"dt"]


def test_a_duplicate_and_a_setting_do_not_change_the_key():
    keyspace = at_level(3, "XADD s IDMP p i * a b")
    revision, effects = keyspace("RAFT.REVISION s"), len(keyspace.effects)
    keyspace("XADD s IDMP p i * a b")
    keyspace("XCFGSET s IDMP-MAXSIZE 5")
    assert (keyspace("RAFT.REVISION s"), len(keyspace.effects)) == (revision, effects)


def test_an_xadd_that_fails_does_not_use_up_its_iid():
    keyspace = with_pending(1)
    keyspace("XADD s IDMP p other * a b")
    rows = side_rows(keyspace)
    script = "redis.call('XADD','s','IDMP','p','i','*','a','b') return string.rep('x', 2^31)"
    keyspace.refusal(f'EVAL "{script}" 0')
    assert side_rows(keyspace) == rows


@pytest.mark.requires_tool("redis-server-8.8")
def test_idmpauto_makes_the_iids_of_redis(newer):
    redis, rng = newer("redis-server-8.8"), Random(0)
    for pairs in range(1, 9):
        fields = [rng.randbytes(rng.choice((0, 1, 9, 300))) for _ in range(2 * pairs)]
        entry_id = redis.run([b"XADD", b"auto", b"IDMPAUTO", b"p", b"*", *fields])
        assert redis.run([b"XADD", b"auto", b"IDMP", b"p", iid_of(fields), b"*", b"x", b"y"]) == entry_id
