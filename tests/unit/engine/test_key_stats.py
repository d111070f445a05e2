"""Which keys count as found and as missing, for INFO."""

import pytest

from tests.unit.commands.keyspace import Keyspace


def counts(keyspace: Keyspace) -> tuple[int, int]:
    lookups = keyspace.machine.meter.lookups
    return lookups.hits, lookups.misses


@pytest.mark.parametrize(
    ("line", "hits", "misses"),
    [
        ("GET string", 1, 0),
        ("GET nothing", 0, 1),
        ("GET old", 0, 1),
        ("MGET string nothing fresh", 2, 1),
        ("EXISTS string list nothing", 2, 1),
        ("HGET hash other", 1, 0),
        ("HGET nothing field", 0, 1),
        ("LRANGE list 0 -1", 1, 0),
        ("STRLEN nothing", 0, 1),
        ("SMEMBERS old", 0, 1),
        ("DBSIZE", 0, 0),
    ],
)
def test_each_key_of_a_read_counts(line: str, hits: int, misses: int) -> None:
    keyspace = Keyspace()
    for write in ("SET string 1", "RPUSH list 1", "HSET hash field 1", "SET fresh 1 EX 9", "SET old 1 EX 1"):
        keyspace(write)
    keyspace.now_ms += 2000
    for calls in (1, 2):  # Behind a write, and alone.
        keyspace(line)
        assert counts(keyspace) == (calls * hits, calls * misses)


def test_writes_count_nothing() -> None:
    keyspace = Keyspace()
    keyspace("RPUSH list 1")
    keyspace("LPOP list")
    keyspace("LPOP list")
    assert keyspace.machine.ready_keys(keyspace.now_ms).revision_of(0, b"list") == 0
    assert counts(keyspace) == (0, 0)


def test_many_reads_at_once_count_as_often() -> None:
    keyspace = Keyspace()
    keyspace("SET a 1")
    keyspace("SET b 1 EX 9")
    commands = [(0, [b"GET", key]) for key in (b"a", b"b", b"c") * 20]
    keyspace.machine.read(commands, keyspace.now_ms, keyspace.now_ms)
    assert counts(keyspace) == (40, 20)
