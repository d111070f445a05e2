"""KEYS, SCAN and RANDOMKEY in large databases, and among many expired keys."""

import pytest

from respraft.commands.keys import SCAN_MATCHES_PER_COUNT
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.test_trimming import at_level, work_of

MANY = 5000


def filled(*options: bytes, level: int = 3) -> Keyspace:
    keyspace = at_level(level)
    keyspace.apply_all([[b"SET", b"key:%d" % number, b"1", *options] for number in range(MANY)])
    return keyspace


def pages_of(keyspace: Keyspace, options: str) -> list[list[bytes]]:
    pages, cursor = [], b"0"
    while not pages or cursor != b"0":
        cursor, page = keyspace(f"SCAN {cursor.decode()} {options}")
        pages.append(page)
    return pages


@pytest.mark.parametrize(("pattern", "matches"), [("key:12*", 111), ("*:?", 10), ("key:*", MANY), ("x*", 0)])
def test_a_scan_with_match_returns_each_key_once_in_few_calls(pattern: str, matches: int) -> None:
    keyspace = filled()
    pages = pages_of(keyspace, f"MATCH {pattern} COUNT 2")
    found = [key for page in pages for key in page]
    script = f"EVAL \"return redis.call('KEYS', '{pattern}')\" 0"
    assert found == filled(level=2)(script) == keyspace(script)
    assert len(found) == matches
    assert len(pages) <= MANY // (2 * SCAN_MATCHES_PER_COUNT) + 1
    assert max(map(len, pages)) < 4 * SCAN_MATCHES_PER_COUNT


def test_count_is_taken_as_it_is_without_match_and_in_a_script() -> None:
    keyspace = filled()
    assert len(keyspace("SCAN 0 COUNT 7")[1]) == 7
    assert len(keyspace("EVAL \"return redis.call('SCAN', 0, 'MATCH', 'k*', 'COUNT', 7)\" 0")[1]) == 7


@pytest.mark.parametrize("expired", [3, MANY - 3])
def test_keys_and_scan_leave_out_expired_keys(expired: int) -> None:
    keyspace = filled()
    keyspace.apply_all([[b"PEXPIRE", b"key:%d" % number, b"5"] for number in range(expired)])
    keyspace.now_ms += 5
    live = {b"key:%d" % number for number in range(expired, MANY)}
    assert set(keyspace("KEYS k*")) == live
    assert {key for page in pages_of(keyspace, "MATCH k*") for key in page} == live


def test_only_the_empty_pattern_and_a_single_star_match_the_empty_key() -> None:
    keyspace = at_level(3)
    keyspace("SET '' 1")
    assert [keyspace(f"KEYS '{pattern}'") for pattern in ("", "*", "**")] == [[b""], [b""], []]


@pytest.mark.parametrize("line", ["RANDOMKEY", "EVAL \"return redis.call('RANDOMKEY')\" 0"])
def test_randomkey_does_not_look_at_each_expired_key(line: str) -> None:
    keyspace = filled(b"PX", b"5")
    keyspace.now_ms += 5
    assert keyspace(line) is None
    assert work_of(keyspace, line) < 100
    keyspace("MSET a 1 b 1 c 1")
    assert {keyspace(line) for _ in range(3)} <= {b"a", b"b", b"c"}
    keyspace.apply_all([[b"EXPIRE", key, b"100"] for key in (b"a", b"b", b"c")])
    assert {keyspace(line) for _ in range(50)} == {b"a", b"b", b"c"}
    assert work_of(keyspace, line) < 100


def test_randomkey_skips_a_hash_whose_fields_have_all_expired() -> None:
    keyspace = filled(b"PX", b"5")
    for key in ("lasting", "expiring"):
        keyspace(f"HSET {key} field 1")
        keyspace(f"HPEXPIRE {key} 5 FIELDS 1 field")
    keyspace("EXPIRE expiring 100")
    keyspace.now_ms += 5
    assert keyspace("RANDOMKEY") is None


def test_randomkey_waits_for_the_log_before_it_says_that_the_last_key_has_expired() -> None:
    keyspace = filled(b"PX", b"5")
    keyspace("SET last 1 PX 9")
    assert keyspace.machine.read([(0, [b"RANDOMKEY"])], keyspace.now_ms + 5, keyspace.now_ms + 9) is None
