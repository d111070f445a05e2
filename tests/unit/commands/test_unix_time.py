"""No reply shows how far the log's time is from Unix time."""

import pytest

from respraft.compat import FEATURE_LEVEL
from tests.unit.commands.keyspace import NOON_MS, Keyspace

SOON_MS = NOON_MS + 50_000
SOON_S = SOON_MS // 1000
LATEST = 2**63 - 1

_OF_KEY = ["PEXPIRETIME k", "EXPIRETIME k", "PTTL k", "TTL k"]
_OF_FIELD = [f"{name} h FIELDS 2 f g" for name in ("HPEXPIRETIME", "HEXPIRETIME", "HPTTL", "HTTL")]
_OF_STREAM = ["XINFO STREAM s FULL", "XINFO CONSUMERS s g", "XPENDING s g - + 9", "DUMP s"]
_TIMES = [(SOON_MS, SOON_S), (NOON_MS, NOON_MS // 1000), (1, 1), (0, 0), (-1, -1), (LATEST // 2, LATEST)]


def lines():
    for ms, s in _TIMES:
        for option in (f"PXAT {ms}", f"EXAT {s}", "PX 5000"):
            yield from (f"SET k v {option}", *_OF_KEY, "SET k v", f"GETEX k {option}", *_OF_KEY)
            yield from (f"HSETEX h {option} FIELDS 1 f v", *_OF_FIELD)
            yield from ("HSET h f v", f"HGETEX h {option} FIELDS 1 f", *_OF_FIELD)
        for condition in ("", "GT", "LT"):
            for name, amount in (("PEXPIREAT", ms), ("EXPIREAT", s)):
                yield from ("SET k v PX 9000", f"{name} k {amount} {condition}", *_OF_KEY)
                yield "HSETEX h PX 9000 FIELDS 1 f v"
                yield from (f"H{name} h {amount} {condition} FIELDS 1 f", *_OF_FIELD)
    yield from ("XADD s * f v", "XADD s * f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >")
    yield from _OF_STREAM
    for option in (f"TIME {NOON_MS - 700}", f"TIME {SOON_MS}", "IDLE 300"):
        yield from (f"XCLAIM s g d 0 {NOON_MS}-0 {option}", *_OF_STREAM)
    yield "EVAL \"return redis.call('TIME')\" 0"


def with_offset(offset_ms):
    keyspace = Keyspace(NOON_MS - offset_ms)
    keyspace.machine.use_level(FEATURE_LEVEL)
    keyspace.machine.set_wall_offset(offset_ms)
    keyspace.machine.commit({})
    keyspace.restart()
    return keyspace


def replies(offset_ms):
    keyspace = with_offset(offset_ms)
    found = [(line, repr(keyspace(line))) for line in lines()]
    dumped = keyspace("DUMP s")
    for ttl in ([b"%d" % SOON_MS, dumped, b"ABSTTL"], [b"5000", dumped]):
        keyspace.run([b"RESTORE", b"s", *ttl, b"REPLACE"])
        found += [(line, repr(keyspace(line))) for line in ("PEXPIRETIME s", *_OF_STREAM)]
    return found


@pytest.mark.parametrize("offset_ms", [1, 3_600_000, -3_600_000, NOON_MS - 100_000, -NOON_MS])
def test_replies_depend_on_unix_time_only(offset_ms):
    assert replies(offset_ms) == replies(0)


@pytest.mark.parametrize("offset_ms", [3_600_000, -3_600_000])
@pytest.mark.parametrize("at_ms", [LATEST, LATEST - 1])
def test_the_latest_times_are_accepted(offset_ms, at_ms):
    keyspace = with_offset(offset_ms)
    keyspace(f"SET k v PXAT {at_ms}")
    assert keyspace("PEXPIRETIME k") in (at_ms, LATEST)
