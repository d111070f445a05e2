"""Without a reprieve, an import names the keys that the cluster has expired too early."""

import pytest

from respraft.migration.late_writes import LateWrites, expire_time_in


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("set k PXAT pxat 7000", 7000),
        ("SET k v IFEQ pxat EXAT 7", 7000),
        ("SET k v KEEPTTL", 0),
        ("expireat k 7 GT", 7000),
        ("MSETEX 1 pxat 5 PXAT 7000", 7000),
        ("HSETEX k FNX PXAT 7000 FIELDS 1 f v", 7000),
        ("HSETEX k FIELDS 1 PXAT 5", 0),
        ("RESTORE k 0 payload ABSTTL", 0),
        ("RPUSH k a PXAT 5", 0),
    ],
)
def test_the_expire_time_of_a_command_is_found(line: str, expected: int) -> None:
    assert expire_time_in(line.encode().split()) == expected


@pytest.mark.parametrize(
    ("early", "late", "in_doubt"),
    [
        ("SET k 1 PXAT 50", "PEXPIREAT k 500", "k"),
        ("SET k 1 PXAT 50", "SET k 2 KEEPTTL", "k"),
        ("SET k 1 PXAT 50", "INCR k | DEL k", ""),
        ("SET k 1 PXAT 50", "INCR k | FLUSHDB", ""),
        ("SET k 1 PXAT 50", "SET k 2 | INCR k", ""),
        ("SET k 1 PXAT 50 | PEXPIREAT k 500", "INCR k", ""),
        ("SET k 1 PXAT 50 | PERSIST k", "INCR k", ""),
        ("SET k 1 PXAT 50 | RENAME k new", "INCR k | INCR new", "new"),
        ("SET k 1 PXAT 50 | SWAPDB 0 1", "INCR k", ""),
        ("HSETEX k PXAT 50 FIELDS 1 f 1", "HPERSIST k FIELDS 1 f", "k"),
        ("HSETEX k PXAT 50 FIELDS 1 f 1", "HINCRBY k other 1 | HDEL k f | HINCRBY k f 1", ""),
    ],
)
def test_a_key_is_in_doubt_after_a_write_that_comes_too_late(early: str, late: str, in_doubt: str) -> None:
    writes = LateWrites()
    for lines, now_ms in ((early, 10), (late, 100)):
        for line in lines.split("|"):
            writes.note(0, [*line.encode().split()], now_ms)
    assert [key.decode() for _, key in writes.in_doubt] == in_doubt.split()
