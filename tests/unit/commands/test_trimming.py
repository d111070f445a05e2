"""From feature level 3 on, trimming a long collection is little work, and has the results of level 2."""

import random

import pytest

from respraft.keyspace.types import stream_spans, streams
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from tests.unit.commands.keyspace import Keyspace

LONG = 400_000
RUNAWAY = "while true do redis.call('LRANGE', 'list', 0, 20000) end"


def at_level(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def work_of(keyspace: Keyspace, line: str) -> int:
    """Run a command that must succeed, and return its charge."""
    assert not isinstance(keyspace(line), ReplyError)
    return keyspace.machine._executor.budget.work_used


def with_long_list(level: int) -> Keyspace:
    keyspace = at_level(level)
    for start in range(0, LONG, 10_000):
        keyspace.run([b"RPUSH", b"list", *[b"%d" % number for number in range(start, start + 10_000)]])
    keyspace.restart()
    return keyspace


@pytest.mark.parametrize(
    ("start", "stop"), [(1, LONG), (LONG // 2, LONG), (LONG - 1000, LONG), (150_000, 155_000)]
)
def test_ltrim_of_a_long_list_is_little_work(start: int, stop: int) -> None:
    keyspace = with_long_list(3)
    assert work_of(keyspace, f"LTRIM list {start} {stop - 1}") < 1000
    for _ in range(2):
        assert keyspace("LLEN list") == stop - start
        assert [keyspace(f"LINDEX list {index}") for index in (0, -1)] == [b"%d" % start, b"%d" % (stop - 1)]
        assert keyspace("MEMORY USAGE list") < 13 * (stop - start) + 1000
        keyspace.restart()


def test_ltrim_to_half_is_refused_at_level_2() -> None:
    assert "too much work" in with_long_list(2).refusal(f"LTRIM list 0 {LONG // 2}")


def test_a_script_that_reaches_a_limit_undoes_its_ltrim() -> None:
    keyspace = with_long_list(3)
    assert keyspace.apply([b"CONFIG", b"SET", b"long-command-timeout", b"0"]) == OK
    before = keyspace.machine.digest()
    assert "too much" in keyspace.refusal(f"EVAL \"redis.call('LTRIM', 'list', 200000, -1) {RUNAWAY}\" 0")
    assert keyspace("LRANGE list 100000 100000") == [b"100000"]
    assert keyspace.machine.digest() == before


def test_few_large_elements_stay_in_rows_although_their_bytes_are_underestimated() -> None:
    keyspace, large = at_level(3), b"x" * 300_000
    keyspace.run([b"RPUSH", b"list", *[b""] * 5000])
    keyspace.run([b"RPUSH", b"list", *[large] * 4])
    assert keyspace("LTRIM list -4 -1") == OK
    assert keyspace("LPOP list") == large
    assert keyspace("LRANGE list 0 -1") == [large] * 3


@pytest.mark.slow
def test_xtrim_of_a_long_stream_is_little_work() -> None:
    keyspace = at_level(3)
    assert keyspace.apply([b"CONFIG", b"SET", b"stream-node-max-entries", b"1"]) == OK
    for start in range(1, 20_001, 1000):
        keyspace.apply_all([[b"XADD", b"s", b"%d" % n, b"f", b"v"] for n in range(start, start + 1000)])
    keyspace.restart()
    for line, first in (("XTRIM s MAXLEN 12000", 8001), ("XADD s MINID ~ 19001 LIMIT 0 20001 f v", 19_001)):
        assert work_of(keyspace, line) < 1500
        assert keyspace("XRANGE s - + COUNT 1") == [[b"%d-0" % first, [b"f", b"v"]]]
    assert keyspace("XLEN s") == 1001


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.slow
def test_trimming_by_spans_gives_the_replies_of_level_2(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (streams, stream_spans):
        monkeypatch.setattr(module, "SPAN_NODES_MIN", 2)
    monkeypatch.setattr(stream_spans, "SPAN_BYTES_MAX", 250)
    monkeypatch.setattr(streams, "RANGE_ROWS_MIN", 3)
    rng, both = random.Random(seed), [at_level(2), at_level(3)]
    for keyspace in both:
        assert keyspace.apply([b"CONFIG", b"SET", b"stream-node-max-entries", b"2"]) == OK
    last = 0
    for _ in range(40):
        added = rng.randrange(30)
        lines = [f"XADD s {last + number + 1} f v" for number in range(added)]
        last += added
        near = [max(1, last - rng.randrange(rng.choice([4, 60]))) for _ in range(8)]
        bound = rng.choice([f"MAXLEN ? {rng.randrange(80)}", f"MINID ? {near.pop()}"])
        trim = rng.choice([bound.replace("?", "="), bound.replace("?", "~") + f" LIMIT {rng.randrange(40)}"])
        lines += [f"XDEL s {' '.join(map(str, near))}", f"XTRIM s {trim}", "XINFO STREAM s FULL COUNT 0"]
        if rng.random() < 0.1:
            lines += ["XTRIM s MAXLEN 0", f"XSETID s {last + 1} MAXDELETEDID 0-1"]
            last //= 2
            lines.append(f"XSETID s {last}-1")
        for line in lines:
            expected = repr(both[0](line))
            if "StopIteration" not in expected:  # Level 2 fails without `Compat.passes_empty_nodes`.
                assert repr(both[1](line)) == expected, line
        if rng.random() < 0.3:
            both[1].restart()


def test_a_search_pays_for_the_part_of_the_list_that_it_reads() -> None:
    keyspace = at_level(3)
    keyspace.run([b"RPUSH", b"list", *[b"%d" % number for number in range(20_000)]])
    for line in ("LREM list 1 10", "LREM list -1 19990", "LPOS list 20", "LINSERT list BEFORE 30 new"):
        assert work_of(keyspace, line) < 50
    assert 150 < work_of(keyspace, "LREM list 0 absent") < 400


def test_zremrange_pays_for_the_few_members_that_stay() -> None:
    keyspace = at_level(3)
    keyspace.run([b"ZADD", b"z", *[b"%d" % (number // 2) for number in range(10_000)]])
    assert work_of(keyspace, "ZREMRANGEBYRANK z 100 -101") < 1500
    assert keyspace("ZRANK z 4900") == 100
    assert keyspace("ZSCORE z 100") is None
