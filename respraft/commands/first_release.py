"""Replays the log entries of the first release (commit e3e9476) with the results that its clients got.

Its writes work on strings only, and differ from those of later releases at their limits:

* An entry never ends early. Past `_ENTRY_BYTES_MAX`, its remaining commands are refused.
* APPEND and SETRANGE build at most `_STRING_BYTES_MAX`.

They also store each string as the conversion of a state does (`keyspace/first_release.py`). So a node that
replays an entry gets the same rows as a node whose converted state contains it.

The processes that sent these entries have ended, so no replies are built. This module must never change what
a command does.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from fractions import Fraction
from functools import partial
from typing import Final, NamedTuple

from respraft.commands.expiry import TIME_UNITS, expiry_of_option, holds, parse_conditions, parse_options
from respraft.engine.catalog.definition import Args
from respraft.engine.parsing.arguments import parse_database
from respraft.engine.parsing.numbers import (
    INT64_MAX,
    INT64_MIN,
    add_long_doubles,
    format_long_double,
    parse_int64,
    parse_long_double,
)
from respraft.keyspace.first_release import string_record
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.keyspace.rows.ordered_map import undo
from respraft.keyspace.rows.record import (
    DATABASES,
    NO_EXPIRE_TIME,
    STRING,
    decode_record,
    encode_record,
    reference_of,
)
from respraft.keyspace.types import strings
from respraft.keyspace.unix_time import Moment
from respraft.resp.errors import ReplyError

_ENTRY_BYTES_MAX: Final = 256 << 20
"""Bytes of records that the commands of an entry may look at, and may write to one database."""

_STRING_BYTES_MAX: Final = 64 << 20
_KEYS_MAX: Final = 100_000


class _String(NamedTuple):
    value: bytes
    expire_at: int = NO_EXPIRE_TIME

    @property
    def size(self) -> int:
        """Return the length of its record in the first release."""
        return len(encode_record(STRING, self.expire_at, 0, b"")) + len(self.value)


class _Entry:
    """The keyspace as the commands of one entry see it."""

    def __init__(self, keyspace: Keyspace, now_ms: int) -> None:
        self.databases = keyspace.databases
        self.now_ms = now_ms
        self.moment = Moment(now_ms, keyspace.unix_time)
        self.database = 0
        self.revision = 0
        self.written = [0] * DATABASES
        self._bytes_left = _ENTRY_BYTES_MAX

    def find(self, key: bytes, database: int | None = None) -> _String | None:
        """Return the string of a key. Each call counts its bytes."""
        data = self.databases[self.database if database is None else database]
        stored = data.get(key)
        if stored is None:
            return None
        _require(self._bytes_left >= 0)
        record = decode_record(stored)
        found = _String(strings.read(data, record), record.expire_at)
        self._bytes_left -= found.size
        _require(self._bytes_left >= 0)
        return None if NO_EXPIRE_TIME < found.expire_at <= self.now_ms else found

    def put(self, key: bytes, string: _String | None, database: int | None = None) -> None:
        """Store a string. None, or an expire time in the past, deletes the key."""
        database = self.database if database is None else database
        data = self.databases[database]
        record = None
        if string is not None and not NO_EXPIRE_TIME < string.expire_at <= self.now_ms:
            self.written[database] += string.size
            record = string_record(key, string.expire_at, self.revision, string.value)
            if reference := reference_of(record):
                data.values.put(reference[1:], string.value)
        data.put(key, record, data.get(key))

    def value(self, key: bytes) -> bytes:
        found = self.find(key)
        return b"" if found is None else found.value

    def replace(self, key: bytes, value: bytes) -> None:
        found = self.find(key)
        self.put(key, _String(value, NO_EXPIRE_TIME if found is None else found.expire_at))

    def set_expiry(self, key: bytes, expire_at: int) -> None:
        self.put(key, _String(self.value(key), expire_at))

    def delete(self, key: bytes) -> None:
        if self.find(key):
            self.put(key, None)


def replay(
    keyspace: Keyspace, index: int, time_ms: int, commands: Sequence[Args], databases: Sequence[int]
) -> None:
    """Run the writes of one entry. The arguments are those of `KeyspaceMachine.apply`."""
    entry = _Entry(keyspace, time_ms)
    for position, args in enumerate(commands):
        entry.database = databases[position] if databases else 0
        entry.revision = (index << PLACE_BITS) + position
        name = args[0].upper()
        if entry.written[entry.database] > _ENTRY_BYTES_MAX and (databases or not _only_sets(name, args)):
            continue
        with suppress(ReplyError):
            if name in _WRITES:
                _WRITES[name](entry, args)
            keyspace.journal.clear()
        undo(keyspace.journal)
        keyspace.cache.unpin()


def _require(condition: object) -> None:
    if not condition:
        raise ReplyError("ERR", "refused")


def _only_sets(name: bytes, args: Args) -> bool:
    """Tell whether a command is exempt from the limit for written bytes, in an entry for database 0."""
    if name == b"SET":
        return len(args) == 3 or (len(args) == 5 and args[3].upper() in (b"EX", b"PX"))
    return name in (b"SETEX", b"PSETEX")


def _set(entry: _Entry, args: Args) -> None:
    key = args[1]
    options = parse_options(args, 3, (b"NX", b"XX", b"GET", b"KEEPTTL"))
    expire_at = NO_EXPIRE_TIME if options.unit is None else options.expire_at(entry.moment, "set")
    if b"GET" in options.flags:
        entry.find(key)
    if (b"NX" in options.flags and entry.find(key)) or (b"XX" in options.flags and not entry.find(key)):
        return
    if b"KEEPTTL" in options.flags:
        entry.replace(key, args[2])
    else:
        entry.put(key, _String(args[2], expire_at))


def _setex(unit: bytes, entry: _Entry, args: Args) -> None:
    entry.put(args[1], _String(args[3], expiry_of_option(entry.moment, args[2], TIME_UNITS[unit], "set")))


def _getset(entry: _Entry, args: Args) -> None:
    entry.find(args[1])
    entry.put(args[1], _String(args[2]))


def _getdel(entry: _Entry, args: Args) -> None:
    _require(entry.find(args[1]))
    entry.delete(args[1])


def _getex(entry: _Entry, args: Args) -> None:
    options = parse_options(args, 2, (b"PERSIST",))
    _require(entry.find(args[1]))
    if options.unit is not None:
        entry.set_expiry(args[1], options.expire_at(entry.moment, "getex"))
    elif options.flags:
        entry.set_expiry(args[1], NO_EXPIRE_TIME)


def _mset(entry: _Entry, args: Args, *, only_new: bool = False) -> None:
    _require(len(args) % 2 and len(args) // 2 <= _KEYS_MAX)
    _require(not (only_new and any(map(entry.find, args[1::2]))))
    for key, value in zip(args[1::2], args[2::2], strict=True):
        entry.put(key, _String(value))


def _append(entry: _Entry, args: Args) -> None:
    old = entry.value(args[1])
    _require(len(old) + len(args[2]) <= _STRING_BYTES_MAX)
    entry.replace(args[1], old + args[2])


def _setrange(entry: _Entry, args: Args) -> None:
    offset, part = parse_int64(args[2]), args[3]
    _require(offset >= 0)
    old, end = entry.value(args[1]), offset + len(part)
    _require(part and end <= _STRING_BYTES_MAX)
    entry.replace(args[1], b"".join((old[:offset].ljust(offset, b"\0"), part, old[end:])))


def _increment(sign: int, entry: _Entry, args: Args) -> None:
    amount = sign * (parse_int64(args[2]) if len(args) > 2 else 1)
    _require(amount <= INT64_MAX)
    found = entry.find(args[1]) or _String(b"0")
    total = parse_int64(found.value) + amount
    _require(INT64_MIN <= total <= INT64_MAX)
    entry.put(args[1], _String(b"%d" % total, found.expire_at))


def _incrbyfloat(entry: _Entry, args: Args) -> None:
    found = entry.find(args[1])
    value = Fraction(0) if found is None else parse_long_double(found.value)
    total = add_long_doubles(value, parse_long_double(args[2]))
    if total is not None:
        entry.replace(args[1], format_long_double(total))


def _delete(entry: _Entry, args: Args) -> None:
    _require(len(args) - 1 <= _KEYS_MAX)
    for key in args[1:]:
        entry.delete(key)


def _expire(option: bytes, entry: _Entry, args: Args) -> None:
    unit, conditions = TIME_UNITS[option], parse_conditions(args[3:])
    given = parse_int64(args[2]) * unit.scale
    expire_at = given + entry.now_ms if unit.relative else given
    _require(given >= INT64_MIN and expire_at <= INT64_MAX)
    found = entry.find(args[1])
    _require(found and holds(conditions, found.expire_at, expire_at))
    if expire_at <= entry.now_ms:
        entry.delete(args[1])
    else:
        entry.set_expiry(args[1], expire_at)


def _persist(entry: _Entry, args: Args) -> None:
    found = entry.find(args[1])
    _require(found and found.expire_at)
    entry.set_expiry(args[1], NO_EXPIRE_TIME)


def _rename(entry: _Entry, args: Args, *, only_new: bool = False) -> None:
    source, target = args[1], args[2]
    _require(entry.find(source) and not (only_new and entry.find(target)) and source != target)
    entry.put(target, entry.find(source))
    entry.put(source, None)


def _copy(entry: _Entry, args: Args) -> None:
    source, target, database, replaces = args[1], args[2], entry.database, False
    options = iter(args[3:])
    for option in map(bytes.upper, options):
        if option == b"REPLACE":
            replaces = True
        else:
            _require(option == b"DB")
            database = parse_database(next(options, b""))
    _require((source, entry.database) != (target, database))
    _require(entry.find(source) and (replaces or not entry.find(target, database)))
    entry.put(target, entry.find(source), database)


def _flush(entry: _Entry, args: Args, *, everything: bool = False) -> None:
    _require([arg.upper() for arg in args[1:]] in ([], [b"ASYNC"], [b"SYNC"]))
    for data in entry.databases if everything else [entry.databases[entry.database]]:
        if data.count:
            data.clear()


_WRITES: Final[dict[bytes, Callable[[_Entry, Args], None]]] = {
    b"SET": _set,
    b"SETNX": partial(_mset, only_new=True),
    b"SETEX": partial(_setex, b"EX"),
    b"PSETEX": partial(_setex, b"PX"),
    b"GETSET": _getset,
    b"GETDEL": _getdel,
    b"GETEX": _getex,
    b"MSET": _mset,
    b"MSETNX": partial(_mset, only_new=True),
    b"APPEND": _append,
    b"SETRANGE": _setrange,
    b"INCR": partial(_increment, 1),
    b"INCRBY": partial(_increment, 1),
    b"DECR": partial(_increment, -1),
    b"DECRBY": partial(_increment, -1),
    b"INCRBYFLOAT": _incrbyfloat,
    b"DEL": _delete,
    b"UNLINK": _delete,
    b"EXPIRE": partial(_expire, b"EX"),
    b"PEXPIRE": partial(_expire, b"PX"),
    b"EXPIREAT": partial(_expire, b"EXAT"),
    b"PEXPIREAT": partial(_expire, b"PXAT"),
    b"PERSIST": _persist,
    b"RENAME": _rename,
    b"RENAMENX": partial(_rename, only_new=True),
    b"COPY": _copy,
    b"FLUSHDB": _flush,
    b"FLUSHALL": partial(_flush, everything=True),
}
"""All writes of the first release. The node that received a command has checked its arity."""
