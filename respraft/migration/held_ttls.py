"""Keeps keys and hash fields from expiring while an AOF is replayed.

An AOF has expire times that are long past, and later commands that renew them or change the value. Redis
expires nothing while it loads. An import gets the same result by adding `DELAY_MS` to each expire time. At
the end it scans the cluster for such times, and subtracts the delay again. The cluster thus keeps track of
renamed keys and removed TTLs, and a repeated import repairs what an interrupted one has left.
"""

from collections.abc import Iterator
from typing import Final

from respraft.keyspace.record import DATABASES
from respraft.migration.commands import Command
from respraft.migration.target import Target
from respraft.rdb.primitives import as_integer

DELAY_MS: Final = 5 << 60
"""No program chooses times near this one, in 180 million years."""

SPAN_MS: Final = 1 << 48
"""Later expire times need no delay."""

SCAN_COUNT: Final = 1000

_IN_MS: Final = {
    b"EXPIREAT": b"PEXPIREAT",
    b"HEXPIREAT": b"HPEXPIREAT",
    b"EXAT": b"PXAT",
}
_TIME_IS_SECOND: Final = frozenset({b"PEXPIREAT", b"EXPIREAT", b"HPEXPIREAT", b"HEXPIREAT", b"RESTORE"})
_OPTIONS_AT: Final = {b"SET": 3, b"GETEX": 2, b"HSETEX": 2, b"HGETEX": 2}


class HeldTtls:
    def __init__(self) -> None:
        self._has_keys = False
        self._has_fields = False

    def postponed(self, command: Command) -> Command:
        """Return a command with a later expire time, if it has one. RESTORE must have ABSTTL."""
        name = _word(command[0])
        found = _find_time(name, command)
        if found is None:
            return command
        unit_at, at = found
        unit, given = _word(command[unit_at]), command[at]
        number = given if isinstance(given, int) else as_integer(given)
        if not number or not 0 < (time_ms := number * (1000 if unit in _IN_MS else 1)) < SPAN_MS:
            return command
        self._has_fields |= name.startswith(b"H")
        self._has_keys |= not name.startswith(b"H")
        later = list(command)
        later[unit_at], later[at] = _IN_MS.get(unit, unit), time_ms + DELAY_MS
        return later

    def release(self, target: Target) -> None:
        """Give keys and fields their own expire times. Those whose time has passed are deleted by that."""
        for database in range(DATABASES):
            if self._has_fields:
                for keys in _scan(target, database, [b"SCAN"], [b"TYPE", b"hash"]):
                    _release_hashes(target, database, keys)
            if self._has_keys:
                for keys in _scan(target, database, [b"SCAN"], []):
                    times = target.read(database, [[b"PEXPIRETIME", key] for key in keys])
                    for key, time_ms in _delayed(keys, times):
                        target.send(database, [b"PEXPIREAT", key, time_ms], ordered=False)
        target.finish()


def _find_time(name: bytes, command: Command) -> tuple[int, int] | None:
    """Return the places of the word that says the unit of an absolute expire time, and of the time."""
    if name in _TIME_IS_SECOND:
        return (0, 2) if len(command) > 2 else None
    start = _OPTIONS_AT.get(name, len(command))
    if name == b"MSETEX" and len(command) > 1:
        start = 2 + 2 * max(0, as_integer(_word(command[1])) or 0)
    at = start
    while at + 1 < len(command) and (word := _word(command[at])) != b"FIELDS":
        if word in (b"PXAT", b"EXAT"):
            return at, at + 1
        at += 2 if word.startswith(b"IF") else 1  # The operand of IFEQ may be any word.
    return None


def _release_hashes(target: Target, database: int, keys: list[bytes]) -> None:
    """Release the fields of some hashes. Small ones are read together."""
    lengths = target.read(database, [[b"HLEN", key] for key in keys])
    small: list[bytes] = []
    size = 0
    for key, length in zip(keys, lengths, strict=True):
        if length > SCAN_COUNT:
            for flat in _scan(target, database, [b"HSCAN", key], []):
                _release_fields(target, database, {key: flat[::2]})
        else:
            small.append(key)
            size += length
        if small and (size > SCAN_COUNT or key == keys[-1]):
            fields = target.read(database, [[b"HKEYS", each] for each in small])
            _release_fields(target, database, dict(zip(small, fields, strict=True)))
            small, size = [], 0


def _release_fields(target: Target, database: int, hashes: dict[bytes, list[bytes]]) -> None:
    filled = [(key, fields) for key, fields in hashes.items() if fields]
    asked: list[Command] = [[b"HPEXPIRETIME", key, b"FIELDS", len(fields), *fields] for key, fields in filled]
    for (key, fields), times in zip(filled, target.read(database, asked), strict=True):
        for field, time_ms in _delayed(fields, times):
            target.send(database, [b"HPEXPIREAT", key, time_ms, b"FIELDS", 1, field], ordered=True)


def _scan(target: Target, database: int, scan: Command, options: Command) -> Iterator[list[bytes]]:
    cursor = b"0"
    while True:
        [(cursor, found)] = target.read(database, [[*scan, cursor, b"COUNT", SCAN_COUNT, *options]])
        if found:
            yield found
        if cursor == b"0":
            return


def _delayed(names: list[bytes], times: list[int]) -> list[tuple[bytes, int]]:
    """Return the names whose time has the delay, with their own time."""
    pairs = zip(names, times, strict=True)
    return [(name, time_ms - DELAY_MS) for name, time_ms in pairs if 0 < time_ms - DELAY_MS < SPAN_MS]


def _word(arg: bytes | int) -> bytes:
    return arg[:20].upper() if isinstance(arg, bytes) else b""
