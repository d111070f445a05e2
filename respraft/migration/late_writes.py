"""Finds the keys that an import without a reprieve (`reprieve.py`) may have lost.

The cluster then expires keys and fields by itself. A command of the source that comes after such an expiry
does not do what it has done in the source. The key is in doubt until the source deletes or replaces it.
"""

from typing import Final, TypeAlias

from respraft.migration.commands import Command, keys_named
from respraft.rdb.primitives import as_integer

_Place: TypeAlias = tuple[int | None, bytes]
"""A database and a key."""

_IN_SECONDS: Final = frozenset({b"EXPIREAT", b"HEXPIREAT", b"EXAT"})
_TIME_IS_SECOND: Final = frozenset({b"PEXPIREAT", b"EXPIREAT", b"HPEXPIREAT", b"HEXPIREAT", b"RESTORE"})
_OPTIONS_AT: Final = {b"SET": 3, b"GETEX": 2, b"HSETEX": 2, b"HGETEX": 2}
_REPLACING: Final = frozenset({b"DEL", b"UNLINK", b"SET", b"MSET", b"MSETEX", b"RESTORE"})
_COPYING: Final = frozenset({b"RENAME", b"RENAMENX", b"COPY", b"MOVE"})


class LateWrites:
    """It needs memory for each key and field that has a TTL."""

    def __init__(self) -> None:
        self.in_doubt: dict[_Place, None] = {}
        self._times: dict[_Place, dict[bytes | None, int]] = {}  # Of the key (None), and of its fields.

    def note(self, database: int, command: Command, now_ms: int) -> None:
        """Note a command that the cluster has executed, at this Unix time or before."""
        args = [arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]
        name, places = args[0].upper(), keys_named(database, args)
        if name in (b"FLUSHALL", b"FLUSHDB", b"SWAPDB"):
            self._renumber(name, database, args)
        time_ms = expire_time_in(args)
        for place in places:
            if name in _REPLACING and b"KEEPTTL" not in map(_word, args[3:]):
                self._times.pop(place, None)
                self.in_doubt.pop(place, None)
            times = self._times.get(place, {})
            if name in (b"HDEL", b"HSET"):
                for field in args[2 :: 1 if name == b"HDEL" else 2]:
                    times.pop(field, None)
            if times and any(times.get(part, now_ms + 1) <= now_ms for part in (None, *args[2:])):
                self.in_doubt[place] = None
            if time_ms or name in (b"PERSIST", b"HPERSIST"):
                for part in _fields(args) if name.startswith(b"H") else [None]:
                    times[part] = time_ms or 1 << 63
                self._times[place] = times
        if name in _COPYING and len(places) == 2:
            self._times[places[1]] = dict(self._times.get(places[0], {}))
            if name != b"COPY":
                self._times.pop(places[0], None)

    def _renumber(self, name: bytes, database: int, args: list[bytes]) -> None:
        """Follow a command that deletes or swaps databases."""
        numbers: dict[int | None, int | None] = {database: None}
        if name == b"SWAPDB":
            first, second = map(as_integer, args[1:3])
            numbers = {first: second, second: first}
        moved = {} if name == b"FLUSHALL" else {each: numbers.get(each[0], each[0]) for each in self._times}
        new = {place: (number, place[1]) for place, number in moved.items() if number is not None}
        self.in_doubt = {new[place]: None for place in self.in_doubt if place in new}
        self._times = {new[place]: self._times[place] for place in new}


def expire_time_in(args: list[bytes]) -> int:
    """Return the absolute expire time in a command, in Unix ms; 0 if it has none. RESTORE has ABSTTL."""
    name = _word(args[0])
    if name in _TIME_IS_SECOND:
        return _time_ms(name, args[2]) if len(args) > 2 else 0
    at = _OPTIONS_AT.get(name, len(args))
    if name == b"MSETEX" and len(args) > 1:
        at = 2 + 2 * max(0, as_integer(args[1]) or 0)
    while at + 1 < len(args) and (word := _word(args[at])) != b"FIELDS":
        if word in (b"PXAT", b"EXAT"):
            return _time_ms(word, args[at + 1])
        at += 2 if word.startswith(b"IF") else 1  # The operand of IFEQ may be any word.
    return 0


def _time_ms(unit: bytes, given: bytes) -> int:
    return (as_integer(given) or 0) * (1000 if unit in _IN_SECONDS else 1)


def _fields(args: list[bytes]) -> list[bytes | None]:
    at = next((at for at in range(2, len(args)) if _word(args[at]) == b"FIELDS"), len(args))
    return [*args[at + 2 :: 2 if _word(args[0]) == b"HSETEX" else 1]]


def _word(arg: bytes) -> bytes:
    return arg[:20].upper()
