"""Finds the rows that commands will read, from their arguments, and lets the store's threads fetch them.

There are two steps. First come the records of the keys. These tell the other rows: a long string, the
elements of a large collection that the arguments may name, and a document's row in its search indexes.

It is a guess. No command runs here, nothing is charged, and no result depends on it.
"""

from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Future
from itertools import islice
from typing import Final, TypeAlias

from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import FIRST, WRAPPER_ARGUMENTS, WRAPS, Args, keys_of
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction, is_slow_to_decode
from respraft.engine.resolver import CommandResolver
from respraft.engine.slot_check import DEPTH_MAX
from respraft.keyspace.database import Database
from respraft.keyspace.indexes import indexes_of
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import (
    HAS_REFERENCE,
    HASH,
    INLINE_BYTES_MAX,
    SET,
    SORTED_SET,
    VALUES,
    decode_record,
    is_document,
    number_of,
    placed,
)
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.keyspace.types.strings import length_of
from respraft.replica.sample import STRIDE, Sample
from respraft.replica.state_machine import DatabaseCommand
from respraft.storage.state_interface import StateStore

STEP_ROWS: Final = 512
STEP_BYTES: Final = 4 << 20
"""What the threads get at once from one fetch. A larger row is left to its command."""

FETCH_ROWS_MAX: Final = 200_000
FETCH_BYTES_MAX: Final = 256 << 20
"""A fetch ends when it has looked at so many rows, or has read so many bytes. A first try needs no more."""

PATIENCE_MS: Final = 1000
"""It also ends when no thread has finished a read for so long. If the disk hangs, the event loop then hangs,
too, and the other nodes notice."""

FIRST_TRIED: Final = 4
"""A sample has all of the first keys and arguments of a command, because they differ in kind."""


_WITH_MEMBERS: Final[dict[int, type[Value]]] = {HASH: Hash, SET: Set, SORTED_SET: SortedSet}

_READ_STRINGS: Final = (
    *(b"GET", b"MGET", b"APPEND", b"SETRANGE", b"SETBIT", b"BIT", b"PF"),
    *(b"JSON.", b"COPY", b"DUMP", b"EVAL", b"FCALL"),
)
"""How the names of the commands begin that need the value of a long string. DEL or SET need only its record.
"""

_Use: TypeAlias = tuple[Database, bytes, bytes, Args]
"""A database, a key, the name of the command, and the arguments that may be elements."""

_Row: TypeAlias = tuple[list[bytes], int]
"""The store key of a row unless it is in memory, and about the size of its value."""


class Foresight:
    """One for each keyspace. Use it between two runs of entries."""

    def __init__(self, keyspace: Keyspace, store: StateStore, resolver: CommandResolver) -> None:
        self.store: Final = store
        self.is_retired = False
        """Another keyspace has replaced this one, and the store may be closed."""
        self._keyspace: Final = keyspace
        self._resolver: Final = resolver

    def is_cold(self, commands: Sequence[DatabaseCommand]) -> bool:
        """Read one in `STRIDE` rows of each command, until one comes from the disk."""
        for keys in self.steps(commands, STRIDE):  # noqa: SIM110 - mypyc would take all steps at once
            if keys and self.store.is_cold(keys):
                return True
        return False

    def steps(self, commands: Sequence[DatabaseCommand], stride: int) -> Iterator[list[bytes]]:
        """Yield store keys. Read them before the next step, which may need their rows."""
        keys: list[bytes] = []
        step_bytes = total_bytes = 0
        try:
            for row in islice(self._rows(self._uses(commands, stride), stride), FETCH_ROWS_MAX):
                if row is None or len(keys) >= STEP_ROWS or step_bytes >= STEP_BYTES:
                    yield keys
                    total_bytes += step_bytes
                    keys, step_bytes = [], 0
                    if total_bytes > FETCH_BYTES_MAX:
                        return
                if row is not None and row[0] and row[1] <= STEP_BYTES:
                    keys += row[0]
                    step_bytes += len(row[0][0]) + row[1]
        except Exception:  # A malformed command, or damage. The executor meets it if it matters.
            return

    def _rows(self, uses: Iterator[_Use], stride: int) -> Iterator[_Row | None]:
        """None ends a step."""
        while some := list(islice(uses, STEP_ROWS)):
            for data, key, _, _ in some:
                yield data.records.only_stored([key]), INLINE_BYTES_MAX
            yield None
            for data, key, name, words in some:
                stored = data.records.peek(key)
                if stored is not None and stored[0] & HAS_REFERENCE:
                    yield from _referred(data, stored, name, _thinned(words, stride))
                if data.indexes is not None and is_document(stored):
                    yield from _indexed(data, key)
            yield None

    def _uses(self, commands: Iterable[DatabaseCommand], stride: int) -> Iterator[_Use]:
        databases = self._keyspace.databases
        for database, command in commands:
            if command[0] != TRANSACTION:
                yield from self._uses_of(databases[database], command, stride)
            elif not is_slow_to_decode(command):
                inside, numbers, watched = decode_transaction(command)
                for each in _thinned(watched, stride):
                    yield databases[each.database], each.key, b"", []
                sample = Sample(stride)
                sample.add_batch(inside[FIRST_TRIED:], numbers[FIRST_TRIED:])
                for number, args in [*zip(numbers, inside[:FIRST_TRIED], strict=False), *sample.commands]:
                    yield from self._uses_of(databases[number], args, stride)

    def _uses_of(self, data: Database, command: Args, stride: int) -> Iterator[_Use]:
        args = original(command)
        for _ in range(DEPTH_MAX):
            definition = self._resolver.definition(args)
            if not definition.flags & WRAPS:
                keys = keys_of(definition, args)
                words = args[2:] if len(keys) <= 2 else []
                for key in _thinned(keys, stride):
                    yield data, key, definition.name, words
                return
            if definition.keys is FIRST:
                yield data, args[1], b"", []
            args = args[WRAPPER_ARGUMENTS:]


def _thinned[I](items: list[I], stride: int) -> list[I]:
    return items if len(items) <= FIRST_TRIED else items[:FIRST_TRIED] + items[FIRST_TRIED::stride]


def _referred(data: Database, stored: bytes, name: bytes, words: Args) -> Iterator[_Row]:
    """Yield the rows behind the reference of a record that a command may read."""
    record = decode_record(stored)
    kind = _WITH_MEMBERS.get(record.type)
    if record.reference[:1] == VALUES:
        if name.startswith(_READ_STRINGS):
            yield data.values.only_stored([record.reference[1:]]), length_of(record)
    elif kind is not None and words:
        number = number_of(stored)
        count, size = kind(data, number, record.value).extent
        for word in words:
            yield data.only_stored(number, placed(word)) if len(word) < STEP_BYTES else [], size // count


def _indexed(data: Database, key: bytes) -> Iterator[_Row]:
    indexes = indexes_of(data)
    for index in [] if indexes is None else indexes.covering(key):
        yield index.only_stored(key), INLINE_BYTES_MAX


class RowFetch:
    """See `Fetch`."""

    def __init__(self, foresight: Foresight, commands: Sequence[DatabaseCommand]) -> None:
        self._foresight: Final = foresight
        self._steps: Final = foresight.steps(commands, 1)
        self._pieces: list[Future[None]] = []
        self._fetched = -1  # `StateStore.fetched` at the last progress, and its time.
        self._progress_ms = 0.0

    def advance(self, now_ms: float) -> bool:
        if self._foresight.is_retired:
            return True
        store = self._foresight.store
        while self._pieces and self._pieces[-1].done():
            self._pieces.pop()
        if store.fetched() != self._fetched or not self._pieces:
            self._fetched, self._progress_ms = store.fetched(), now_ms
        if self._pieces:
            return now_ms - self._progress_ms >= PATIENCE_MS
        for keys in self._steps:
            if keys:
                self._pieces = store.fetch(keys)
                return False
        return True
