"""The commands in log entries, as an operator looks for them (`respraft find`, `respraft skip`)."""

import heapq
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from operator import itemgetter
from typing import Final, NamedTuple

from respraft.backup.archive import BadBackup
from respraft.backup.catalog import History
from respraft.backup.log_archive import END
from respraft.backup.log_reader import Piece
from respraft.backup.points import Stamp, time_text
from respraft.backup.reader import Reader
from respraft.commands.registry import KEYSPACE
from respraft.engine.acl.users import AS, DEFAULT, original
from respraft.engine.catalog.definition import INTERNAL, Definition, Kind
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction
from respraft.engine.parsing.glob import compile_glob
from respraft.engine.slot_check import all_keys, with_wrapped
from respraft.raft.message import KIND_NORMAL, Entry, Index
from respraft.replica.payload import UnknownPayload, has_commands, parse_commands, read_header
from respraft.replica.state_machine import Command

_ON_ALL_KEYS: Final = frozenset([b"FLUSHALL", b"FLUSHDB", b"SWAPDB"])


class Found(NamedTuple):
    unix_ms: int
    history: str
    group: int
    entry: Index
    position: int
    """Among the commands of the entry. Those of a transaction share one."""
    database: int
    user: bytes
    """Empty: a node has logged it, for itself or for a user whom it has checked."""
    args: Command


class Query:
    """A command matches if it has one of the values of each condition that is given."""

    def __init__(
        self, unix_ms: range, commands: Sequence[bytes], keys: Sequence[bytes], users: Sequence[bytes]
    ) -> None:
        """`keys` may be glob patterns. `commands` may name subcommands, as `ACL|SETUSER`."""
        self.unix_ms: Final = unix_ms
        self._commands = {name.upper().replace(b" ", b"|") for name in commands}
        self._keys = keys
        self._patterns = [compile_glob(pattern, has_limit=False) for pattern in keys]
        self._users = users

    def unknown_commands(self) -> list[bytes]:
        """Return the names that cannot match."""
        return sorted(name for name in self._commands if KEYSPACE.named(name) is None)

    def user_of(self, logged: Command) -> bytes | None:
        """Return the user of a command if it matches, and else None."""
        args = original(logged)
        definition = KEYSPACE.check(args)
        if not isinstance(definition, Definition):
            return None
        user = logged[1] if logged[0] == AS else b"" if definition.flags & INTERNAL else DEFAULT
        names = {each.name for each, _ in with_wrapped(definition, args, KEYSPACE.check)}
        if self._commands and self._commands.isdisjoint(names | {n.partition(b"|")[0] for n in names}):
            return None
        if self._keys and names.isdisjoint(_ON_ALL_KEYS):
            keys = all_keys(definition, args, KEYSPACE.check)
            if not any(key in self._keys or matches(key) for key in keys for matches in self._patterns):
                return None
        return user if not self._users or user in self._users else None


def find(
    reader: Reader,
    histories: Sequence[History],
    query: Query,
    damaged: Callable[[str], object],
    *,
    backwards: bool = False,
) -> Iterator[Found]:
    """Yield the archived commands that match, in order. `damaged` is told of all that is left out."""
    searches = [_search(reader, each, query, damaged, backwards=backwards) for each in histories]
    return (found for _, found in heapq.merge(*searches, key=itemgetter(0), reverse=backwards) if found)


def _search(
    reader: Reader, history: History, query: Query, damaged: Callable[[str], object], *, backwards: bool
) -> Iterator[tuple[int, Found | None]]:
    """Yield the matches with their times, and how far the search is, so that no other history waits."""
    offsets_ms = reader.offsets_ms(history) or [0]
    since, until = (
        Stamp(query.unix_ms.start - max(offsets_ms), 0),
        Stamp(query.unix_ms.stop - min(offsets_ms), 0),
    )
    offset_ms = offsets_ms[-1]
    for part in reader.logs[history.name].parts(since, min(until, END), backwards=backwards):
        if isinstance(part, BadBackup):
            damaged(str(part))
        elif isinstance(part, Piece):
            first, last = (time_text(end.time_ms + offset_ms) for end in (part.after, part.last))
            where = f" after entry {part.after.entry}," if part.after.entry else ""
            damaged(f"history {history.name} has a gap{where} from {first} to {last}")
        elif part.entries:
            offset_ms = part.offset_ms
            yield part.entries[0].time_ms + offset_ms, None
            for entry in part.entries:
                if (unix_ms := entry.time_ms + offset_ms) in query.unix_ms:
                    matches = list(_matches(entry, query))
                    for match in reversed(matches) if backwards else matches:
                        yield unix_ms, Found(unix_ms, history.name, history.group, entry.index, *match)


def _matches(entry: Entry, query: Query) -> Iterator[tuple[int, int, bytes, Command]]:
    commands, databases = commands_of(entry)
    for position, command in enumerate(commands):
        definition = KEYSPACE.find(original(command))
        if definition is not None and definition.kind in (Kind.READ, Kind.ANYWHERE):
            continue  # A proxied connection has logged it.
        for database, args in as_sent([command], [databases[position] if databases else 0]):
            if (user := query.user_of(args)) is not None:
                yield position, database, user, original(args)


def commands_of(entry: Entry) -> tuple[Sequence[Command], list[int]]:
    """Return the commands of any entry, and their databases (empty: all are 0)."""
    with suppress(UnknownPayload):
        if entry.kind == KIND_NORMAL and has_commands(read_header(entry.payload)[0]):
            return parse_commands(entry.payload)
    return (), []


def as_sent(commands: Sequence[Command], databases: Sequence[int]) -> Iterator[tuple[int, Command]]:
    """Yield commands in the order of their clients, each with its database. They still name their users."""
    for database, args in zip(databases, commands, strict=True):
        if args[0] == TRANSACTION:
            transaction = decode_transaction(args)
            databases_inside = transaction.databases or [database]
            yield databases_inside[0], [b"MULTI"]
            yield from as_sent(transaction.commands, transaction.databases)
            yield databases_inside[-1], [b"EXEC"]
        else:
            yield database, args
