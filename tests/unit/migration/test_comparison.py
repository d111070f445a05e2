"""`--verify` finds each kind of difference, and no other."""

import io
from contextlib import closing
from pathlib import Path
from typing import Final

import pytest

from respraft.migration.comparison import Comparison
from respraft.migration.export import export
from respraft.rdb.file_reader import RdbReader
from tests.unit.commands.keyspace import NOON_MS, Keyspace

_MANY: Final = " ".join(f"{number} m{number}" for number in range(1100))
_STREAM: Final = "XADD k 1-1 f v | XADD k 2-1 f v | XGROUP CREATE k g 0 | XREADGROUP GROUP g c STREAMS k >"
_GROUPS: Final = "stream with other groups or pending entries"
_VALUE: Final = "key with another value"


def rdb_of(lines: str) -> RdbReader:
    keyspace, file = Keyspace(), io.BytesIO()
    keyspace.machine.use_level(3)
    for line in lines.split("|"):
        assert not isinstance(keyspace(line), Exception), line
    keyspace.restart()
    export(keyspace._store, file)
    file.seek(0)
    return RdbReader(file)


def kinds(directory: Path, source: str, copy: str, *, relative: bool = False) -> list[str]:
    with closing(Comparison(directory, NOON_MS + 100, has_relative_ttls=relative)) as comparison:
        comparison.add(rdb_of(source).items(), is_source=True)
        comparison.add(rdb_of(copy).items(), is_source=False)
        comparison.compare()
        return sorted(comparison.differences().counts.elements())


@pytest.mark.parametrize(
    ("both", "change", "expected"),
    [
        ("SET k v", "SET k w", [_VALUE]),
        ("SET k v", "MOVE k 15", ["key that only the cluster has", "key that only the source has"]),
        ("SADD k v", "SORT k ALPHA STORE k", ["key with another type"]),
        ("SET k v PX 5000", "PEXPIRE k 5001", ["key with another TTL"]),
        ("SET k v PX 5000", "PERSIST k", ["key with another TTL"]),
        ("RPUSH k a b", "LMOVE k k LEFT RIGHT", [_VALUE]),
        ("SADD k a b", "SREM k b | SADD k c", [_VALUE]),
        ("HSET k a 1 b 2", "HSET k a 2 b 1", [_VALUE]),
        ("HSET k a 1 b 2", "HEXPIRE k 9 FIELDS 1 a", ["hash with other TTLs of fields"]),
        pytest.param(f"ZADD k {_MANY}", "ZINCRBY k 1e-9 m1099", [_VALUE], id="large"),
        ("PFADD k a", "PFADD k b", [_VALUE]),
        ("SET k HYLLAND-00000001", "SET k HYLLAND-00000002", [_VALUE]),
        (_STREAM, "XDEL k 2-1", [_VALUE]),
        (_STREAM, "XSETID k 3-1", [_VALUE]),
        (_STREAM, "XACK k g 1-1", [_GROUPS]),
        (_STREAM, "XCLAIM k g other 0 1-1 JUSTID", [_GROUPS]),
        (_STREAM, "XCLAIM k g c 0 1-1", [_GROUPS]),
        (_STREAM, "XGROUP SETID k g 0", [_GROUPS]),
        (
            "FUNCTION LOAD \"#!lua name=a\nredis.register_function('f', function() end)\"",
            "FUNCTION FLUSH",
            ["function library that only the source has"],
        ),
    ],
)
def test_a_change_is_a_difference(tmp_path: Path, both: str, change: str, expected: list[str]) -> None:
    assert kinds(tmp_path, both, f"{both} | {change}") == expected


@pytest.mark.parametrize(
    ("source", "copy"),
    [
        ("HSET k a 1 b 2", f"HSET k b 2 a {'x' * 100} | HSET k a 1"),
        pytest.param("SADD k 1 2", f"SADD k {_MANY} | SREM k {_MANY} | SADD k x 2 1 | SREM k x", id="set"),
        ("PFADD k a | PFCOUNT k", "PFADD k a"),
        ("SET k v | SET short v PX 100", "SET k v | HSETEX other PX 50 FIELDS 1 f v"),
        ("HSET k a 1 | HSETEX k PX 100 FIELDS 1 b 2", "HSET k a 1"),
    ],
)
def test_encodings_and_what_has_expired_are_no_difference(tmp_path: Path, source: str, copy: str) -> None:
    assert kinds(tmp_path, source, copy) == []


@pytest.mark.parametrize(
    ("copy", "expected"),
    [("SET k v PX 5900", []), ("SET k v PX 6100", ["key with another TTL"]), ("SET k w PX 5001", [_VALUE])],
)
def test_relative_ttls_may_differ_by_a_second(tmp_path: Path, copy: str, expected: list[str]) -> None:
    assert kinds(tmp_path, "SET k v PX 5000", copy, relative=True) == expected


@pytest.mark.parametrize("buckets", [1, 7, 1 << 16])
def test_differences_among_many_equal_keys_do_not_cancel_out(tmp_path, monkeypatch, buckets):
    monkeypatch.setattr("respraft.migration.comparison.BUCKETS", buckets)
    same = "MSET " + " ".join(f"key:{number} {number}" for number in range(4000))
    found = kinds(tmp_path, f"{same} a 1 b 2 c 3", f"{same} a 2 b 1 c 3 | MOVE c 1")
    assert found == ["key that only the cluster has", "key that only the source has", _VALUE, _VALUE]
