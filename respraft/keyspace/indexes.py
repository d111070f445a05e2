"""The search indexes of a database. `Database.put` updates them together with each key.

Collection 0 of a database is its *catalog*: the `Definition` of each index, by its name. An index is a
collection of its own, so that it is dropped in one step:

    h                             the `Head`
    d | key                       the cells of a document (`search/entries.py`)
    f | key                       why a document could not be indexed
    s | key                       a stale document
    t | field (2) | term | 0 | key      a tag or a word, up to `TERM_BYTES_MAX` of it
    t | field (2) | number (8) | key
    t | field (2) | key           the vectors of a document

A `RankedIndex` also has stems among its terms. The row of a term says how often the field has it, unless
once.

    l                             the sum of the lengths of all documents
    w | field (2) | key           the terms of a long field

An index is *built* over the keys from before FT.CREATE, in the order of their places, a part after each log
entry. Writes update it meanwhile. The work is counted in steps, so each node does the same part.

Expiry must not wait for a large document, and every user must be able to delete one. So if its rows are too
much for a first try (`upkeep.py`), they stay, and the document is *stale*. A search judges it by its key's
value, until upkeep has caught up. The second map of the catalog has the *backlog*: the names of the indexes
that have stale documents or wait for a worker.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from copy import copy
from functools import cached_property, partial
from itertools import filterfalse, islice
from typing import Any, Final

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.costs import (
    ENTRY_BYTES_PER_STEP,
    POSTING_BYTES_PER_STEP,
    POSTING_STEPS,
    SEEK_STEPS,
    STEM_ELEMENTS,
    STEPS_PER_ELEMENT,
)
from respraft.json.path import Path, parse_path
from respraft.json.text import load
from respraft.keyspace.database import Database
from respraft.keyspace.rows.budget import SMALL_ROW_BYTES
from respraft.keyspace.rows.ordered_map import Rows, end_of
from respraft.keyspace.rows.record import (
    ELEMENTS,
    HASH,
    JSON,
    ORDERS,
    PARTS_EXPIRE,
    decode_record,
    is_document,
    number_of,
    parts_expiry_of,
    prefix_of,
    refer,
    reference_of,
    type_of,
    value_start,
    without_place,
)
from respraft.keyspace.types import strings
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.packed_scores import SCORE_BYTES, encode_score
from respraft.keyspace.upkeep import FirstTry, within
from respraft.resp.errors import ReplyError
from respraft.search.arguments import shown
from respraft.search.entries import (
    POSTINGS_MAX,
    Cell,
    Decode,
    Entry,
    Summary,
    counted,
    entry_of_hash,
    entry_of_json,
    length_of,
    terms_of,
    too_many_terms,
    with_stems,
)
from respraft.search.schema import NO_INDEX, NUMERIC, TAG, TEXT, VECTOR, Schema
from respraft.storage.state_interface import StateStore

TERM_BYTES_MAX: Final = 200
"""Longer terms share the rows of their beginning, and the cells tell them apart."""

POSTING_BYTES_MAX: Final = 32 << 20
"""The bytes of the rows for the terms and numbers of a document. They expire in one step."""

BUILD_STEPS: Final = 40
EXPIRY_STEPS: Final = 200
"""After a log entry, for each key that may expire there."""

BUILD_KEYS_MAX: Final = 200
EXPIRY_KEYS_MAX: Final = 1000
"""More such keys add no steps. So building takes about 5 ms after an entry."""

WORKER_STEPS: Final = 500_000
"""A worker takes further documents up to this, because its start takes as long. Writes wait meanwhile."""

PASSED_ROWS_MIN: Final = 2
PASSED_ROWS_MAX: Final = 16
"""A `TermCursor` reads so many rows before it seeks. A seek takes as long as the larger number."""

BLOCK_ROWS: Final = 512
"""A query reads so many rows at once."""

SCANNED_PER_WANTED: Final = 3
"""To pass so many rows takes as long as to get one from the store."""

# The values of the backlog.
_HAS_STALE: Final = b"s"
_NEEDS_WORKER: Final = b"w"
_NEEDS_LAST_WORKER: Final = b"l"  # One was stopped. This one takes a single document, or the index fails.

_CATALOG: Final = 0
_HEAD: Final = b"h"
_DOCUMENT: Final = b"d"
_FAILURE: Final = b"f"
_STALE: Final = b"s"
_LENGTH: Final = b"l"

_Postings = dict[bytes, bytes]
"""Rows of terms and numbers."""


class Definition(msgspec.Struct, frozen=True):
    collection: int
    schema: Schema
    is_complete: bool
    aliases: tuple[bytes, ...] = ()
    failure: bytes | msgspec.UnsetType = msgspec.UNSET
    """Why its upkeep has failed. Such an index never changes again, and answers no search."""


class Head(msgspec.Struct, array_like=True):
    documents: int = 0
    failures: int = 0
    built_to: bytes = b""
    """The keys before this placed key are indexed."""


_decode_cells: Final = msgpack.Decoder(list[Cell]).decode
_decode_head: Final = msgpack.Decoder(Head).decode


class TermCursor:
    """Moves forwards over the terms of a field. It steps while terms lie close together, and else seeks."""

    def __init__(self, rows: Rows, field: int, prefix: bytes) -> None:
        self._rows: Final = rows
        self._start: Final = _of_field(field)
        self._high: Final = end_of(self._start + prefix)
        self._ahead: Iterator[bytes] = iter(())
        self._patience = PASSED_ROWS_MAX

    def first_from(self, term: bytes) -> bytes | None:
        """Return the first term that is not below this one, which must be above the last result."""
        low = self._start + term
        if low >= self._high:
            return None
        for row in islice(self._ahead, self._patience):
            if row >= low:
                self._patience = PASSED_ROWS_MAX
                return row[3 : row.index(0, 3)]
        self._patience = max(PASSED_ROWS_MIN, self._patience // 2)
        self._rows.budget.step(2 * SEEK_STEPS)  # Also for what the caller does with the term.
        self._ahead = self._rows.keys(low, self._high, held=False)
        row = next(self._ahead, b"")
        return row[3 : row.index(0, 3)] if row else None


class Index:
    def __init__(self, data: Database, name: bytes, definition: Definition) -> None:
        self._data: Final = data
        self.name: Final = name
        self.definition: Final = definition
        self.schema: Final = definition.schema
        self.failure: Final = None if definition.failure is msgspec.UNSET else definition.failure
        self.type: Final = JSON if self.schema.is_json else HASH

    @cached_property
    def paths(self) -> list[Path]:
        """Those of the fields of an index on JSON. `define` has paid for parsing them."""
        return [parse_path(field.source, lambda _elements: None) for field in self.schema.fields]

    @property
    def _rows(self) -> Rows:
        return self._data.rows(self.definition.collection)

    # Reading.

    def head(self) -> Head:
        stored = self._rows.get(_HEAD)
        return Head() if stored is None else _decode_head(stored)

    def only_stored(self, key: bytes) -> list[bytes]:
        """Return `Rows.only_stored` for the row that a change of a document reads."""
        return self._data.only_stored(self.definition.collection, _DOCUMENT + key)

    def cells(self, key: bytes) -> list[Cell] | None:
        """Return the cells of a key. None: it is no document of this index."""
        stored = self._stored_cells(key)
        self._data.budget.hold(len(stored or b""))
        return None if stored is None else _decode_cells(stored)

    def has(self, key: bytes) -> bool:
        """Tell whether a key has cells. From feature level 5 on, they are not read."""
        if not self._data.upkeep.is_bounded:
            return self.cells(key) is not None
        return any(self._rows.keys(_DOCUMENT + key, _DOCUMENT + key + b"\0", held=False))

    def entry_of(self, key: bytes, fields: Hash | None) -> Entry | None:
        """Return the entry that a key would have, or None. `fields`: those that a hash has left."""
        self._data.budget.enter_index()
        if fields is None:
            return self._analyse(key, self._data.get(key))[0]
        with suppress(ReplyError):
            entry = self._entry_of_hash(fields)
            self._new_postings(key, entry, ())
            return entry
        return None

    def stale(self) -> Iterator[bytes]:
        """Yield the keys whose rows may be wrong."""
        if self.name in _indexes(self._data).backlog:
            for row in self._rows.keys(_STALE, end_of(_STALE)):
                yield row[1:]

    def documents(self) -> Iterator[bytes]:
        """Yield the keys of all documents, in the order of their bytes."""
        for row in self._rows.keys(_DOCUMENT, end_of(_DOCUMENT)):
            yield row[1:]

    def first_failure(self) -> tuple[bytes, bytes] | None:
        """Return a key that could not be indexed, and the reason."""
        found = next(self._rows.items(_FAILURE, end_of(_FAILURE)), None)
        return None if found is None else (found[0][1:], found[1])

    def with_term(self, field: int, term: bytes, *, is_prefix: bool = False) -> Iterator[bytes]:
        """Yield the keys that have a term, or one that begins so. For a long term, also some others."""
        low = _of_field(field) + term[:TERM_BYTES_MAX] + b"\0" * (not is_prefix)
        for row in self._rows.keys(low, end_of(low)):
            yield row[row.index(0, 3) + 1 :]

    def vocabulary(self, field: int, prefix: bytes) -> Iterator[bytes]:
        """Yield the different terms of a field that begin so, each up to `TERM_BYTES_MAX`."""
        low = _of_field(field) + prefix[:TERM_BYTES_MAX]
        high = end_of(low)
        while (row := next(self._rows.keys(low, high, held=False), None)) is not None:
            term = row[3 : row.index(0, 3)]
            yield term
            low = _of_field(field) + term + b"\1"

    def cursor(self, field: int, prefix: bytes) -> TermCursor:
        """Return a cursor over the terms of `vocabulary`. The prefix has at most `TERM_BYTES_MAX`."""
        return TermCursor(self._rows, field, prefix)

    def initials(self, field: int) -> list[bytes]:
        """Return prefixes that divide the terms of a field: one byte, or two unless it is ASCII."""
        cursor, low, found = self.cursor(field, b""), b"", []
        while (term := cursor.first_from(low)) is not None:
            self._spend(1)
            found.append((term + b"\0")[: 2 if b"\x80" <= term < b"\xff" else 1])
            if term >= b"\xff":
                break
            low = end_of(found[-1])
        return found

    def with_number(self, field: int, low: float, high: float) -> Iterator[bytes]:
        """Yield the keys that have a number in a range, once for each such number."""
        start = _of_field(field)
        if low <= high:
            for row in self._rows.keys(start + encode_score(low), end_of(start + encode_score(high))):
                yield row[len(start) + SCORE_BYTES :]

    def vectors(
        self, field: int, keys: list[bytes] | None, first: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys that have vectors in a field, each with those. None: all keys from `first` on."""
        start, rows = _of_field(field), self._rows
        if keys is None:
            for row, joined in rows.items(start + first, end_of(start), held=False):
                yield row[len(start) :], joined
        for key in keys or ():
            if (found := rows.get(start + key)) is not None:
                yield key, found

    # Writing.

    def update(
        self, key: bytes, record: bytes | None, for_new: FirstTry | None, for_old: FirstTry | None
    ) -> bool:
        """Make the rows of a key those of a record. Return False if a limit has prevented that.

        The limits are for finding the new rows, and the old ones. Writing them takes about as many steps.
        """
        self._data.budget.enter_index()
        analysed = within(for_new, lambda: self._analyse(key, record, self._reusable(key, record)))
        if analysed is None:
            return False
        entry, postings, failure = analysed
        rows, head = self._rows, self.head()
        counts = head.documents, head.failures
        if failure is not None or head.failures:
            has_failed = rows.get(_FAILURE + key) is not None
            if has_failed or failure is not None:
                rows.put(_FAILURE + key, failure)
                head.failures += (failure is not None) - has_failed
        new = None if entry is None else msgpack.encode(entry.cells)
        found = within(for_old, lambda: self._present(key, new, entry))
        if found is not None and found[0] != new:
            old, cells, before = found
            self._replace(key, cells, before, entry, postings)
            rows.put(_DOCUMENT + key, new, new=old is None)
            head.documents += (new is not None) - (old is not None)
        if counts != (head.documents, head.failures):
            rows.put(_HEAD, msgpack.encode(head))
        return found is not None

    def leave(self, key: bytes) -> None:
        """Mark a document as stale."""
        self._data.budget.step(len(key) // ENTRY_BYTES_PER_STEP)
        self._rows.put(_STALE + key, b"")
        if self.name not in _indexes(self._data).backlog:
            _set_backlog(self._data, self.name, _HAS_STALE)

    def weight(self, key: bytes) -> int:
        """Return about the steps that it takes to remove a document."""
        size = len(self._rows.get(_DOCUMENT + key) or b"")
        return 2 * STEPS_PER_ELEMENT * len(self.schema.fields) + size * (1 + self._key_steps(key))

    def catch_up(self, steps: int, *, tries: bool) -> None:
        """Update stale documents, and then build, for about so many steps and at least one document.

        `tries`: each one has the limit of a first try. Beyond that, the index waits for a worker.
        """
        data, rows = self._data, self._rows
        end = data.budget.steps + steps
        row = next(rows.keys(_STALE, end_of(_STALE)), None) if self.name in _indexes(data).backlog else None
        has_time = True
        while row is not None and has_time:
            data.upkeep.show(self.name, row[1:])
            if not self._take(row[1:], data.get(row[1:]), tries=tries):
                return
            rows.delete(row)
            row, has_time = next(rows.keys(row, end_of(_STALE)), None), data.budget.steps < end
        _set_backlog(data, self.name, None if row is None else _HAS_STALE)
        if has_time and not self.definition.is_complete:
            self._build(end - data.budget.steps, tries=tries)

    def _take(self, key: bytes, record: bytes | None, *, tries: bool) -> bool:
        limit = FirstTry(self._data.budget) if tries else None
        is_done = not (tries and self._data.upkeep.avoids(key)) and self.update(key, record, limit, limit)
        if not is_done:
            _set_backlog(self._data, self.name, _NEEDS_WORKER)
        return is_done

    def _build(self, steps: int, *, tries: bool) -> None:
        data, prefixes = self._data, tuple(self.schema.prefixes)
        end, start = data.budget.steps + steps, self.head().built_to
        following = None
        # An iteration may go on, because no record changes.
        for placed_key in data.records.keys(start, held=False):
            if data.budget.steps >= end and placed_key != start:
                following = placed_key
                break
            data.budget.step(1 + len(prefixes) // 16)
            if (key := without_place(placed_key)).startswith(prefixes):
                data.budget.step(STEPS_PER_ELEMENT)
                data.upkeep.show(self.name, key)
                record = data.get(key)
                has_type = record is not None and type_of(record) == self.type
                if has_type and not self._take(key, record, tries=tries):
                    following = placed_key
                    break
        self._rows.put(_HEAD, msgpack.encode(replace(self.head(), built_to=following or b"")))
        if following is None:
            define(data, self.name, replace(self.definition, is_complete=True))

    def _analyse(
        self, key: bytes, record: bytes | None, before: Sequence[Cell] = ()
    ) -> tuple[Entry | None, _Postings, bytes | None]:
        """Return the entry of a record and its postings, or why it cannot be indexed."""
        if record is None or type_of(record) != self.type:
            return None, {}, None
        try:
            entry = self._entry_of(record, before)
            return entry, self._new_postings(key, entry, before), None
        except ReplyError as error:
            return None, {}, error.text.encode("utf-8", "surrogateescape")

    def _present(
        self, key: bytes, new: bytes | None, entry: Entry | None
    ) -> tuple[bytes | None, list[Cell], _Postings]:
        """Return the row of a document. Unless that is `new`, also return its cells and postings."""
        old = self._stored_cells(key)
        cells = [] if old is None or old == new else _decode_cells(old)
        return old, cells, self._old_postings(key, cells, entry)

    def _reusable(self, _key: bytes, _record: bytes | None) -> Sequence[Cell]:
        """Return the present cells of a document, if they save work on its new record."""
        return ()

    def _new_postings(self, key: bytes, entry: Entry, _before: Sequence[Cell]) -> _Postings:
        return self._postings(key, entry.cells)

    def _old_postings(self, key: bytes, cells: list[Cell], _entry: Entry | None) -> _Postings:
        return self._postings(key, cells)

    def _stored_cells(self, key: bytes) -> bytes | None:
        stored = self._rows.get(_DOCUMENT + key)
        if stored is not None:
            self._data.budget.step(len(self.schema.fields) + len(stored) // ENTRY_BYTES_PER_STEP)
        return stored

    def _key_steps(self, key: bytes) -> int:
        is_long = len(key) > SMALL_ROW_BYTES and self._data.upkeep.is_bounded
        return len(key) // (POSTING_BYTES_PER_STEP if is_long else ENTRY_BYTES_PER_STEP)

    def _spend(self, elements: int) -> None:
        self._data.budget.step(STEPS_PER_ELEMENT * elements)

    def _entry_of(self, record: bytes, before: Sequence[Cell]) -> Entry:
        data = self._data
        if self.type == HASH:
            return self._entry_of_hash(Hash(data, number_of(record), record[value_start(record) :]), before)
        root = load(strings.read(data, decode_record(record)), self._spend, data.upkeep.compat)
        return entry_of_json(self.schema, self.paths, root, self._spend, before)

    def _entry_of_hash(self, fields: Hash, before: Sequence[Cell] = ()) -> Entry:
        is_charged = fields.collection and self._data.upkeep.is_bounded
        return entry_of_hash(
            self.schema, partial(self._read, fields) if is_charged else fields.get, self._spend, before
        )

    def _read(self, fields: Hash, name: bytes) -> bytes | None:
        """A value that is too large or has the wrong type is charged nowhere else."""
        value = fields.get(name)
        self._data.budget.step((len(name) + len(value or b"")) // ENTRY_BYTES_PER_STEP)
        return value

    def _postings(self, key: bytes, cells: list[Cell]) -> _Postings:
        """Return the rows of the terms and numbers of a document. Raises ReplyError beyond the limits."""
        rows: _Postings = {}
        for position, (field, cell) in enumerate(zip(self.schema.fields, cells, strict=False)):
            if cell is None or field.kind == VECTOR or NO_INDEX in field.flags:
                continue
            is_numeric = field.kind == NUMERIC
            self._data.budget.step(len(cell[0]) // (1 if is_numeric else 8))
            terms: dict[Any, None] = {}
            for piece in [cell[0]] if is_numeric else terms_of(cell[0]):
                terms.update(dict.fromkeys(piece))
                count = len(rows) + len(terms)
                if count > POSTINGS_MAX or count * len(key) > POSTING_BYTES_MAX:
                    raise too_many_terms()
            start = _of_field(position)
            self._data.budget.step(len(terms) * (POSTING_STEPS + self._key_steps(key)))
            for term in terms:
                rows[start + (encode_score(term) if is_numeric else term[:TERM_BYTES_MAX] + b"\0") + key] = (
                    b""
                )
        return rows

    def _replace(
        self,
        key: bytes,
        old: list[Cell],
        before: _Postings,
        entry: Entry | None,
        postings: _Postings,
    ) -> None:
        rows = self._rows
        if gone := [row for row in before if row not in postings]:
            rows.delete_all(gone)
        added = [row for row in postings if row not in before]
        rows.put_new(added, [postings[row] for row in added])
        for position, field in enumerate(self.schema.fields):
            if field.kind == VECTOR:
                had, has = old[position] if old else None, entry.cells[position] if entry else None
                if had != has:
                    vectors = entry.vectors.get(position) if entry else None
                    rows.put(_of_field(position) + key, vectors, new=had is None)
                    self._data.matrices.note(self.definition.collection, position, key)


class RankedIndex(Index):
    """An index of feature level 5. A write does no work on the fields that it leaves as they are."""

    def total_length(self) -> int:
        """Return the sum of the lengths of all documents."""
        return int(self._rows.get(_LENGTH) or 0)

    def frequencies(self, field: int, term: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield the keys that have a term in a field, and how often."""
        low = _of_field(field) + term[:TERM_BYTES_MAX] + b"\0"
        for row, count in self._rows.items(low, end_of(low)):
            yield row[len(low) :], int(count or 1)

    def frequency_blocks(self, field: int, term: bytes) -> Iterator[dict[bytes, int]]:
        """Yield the same in blocks."""
        low = _of_field(field) + term[:TERM_BYTES_MAX] + b"\0"
        rows, start = self._rows.items(low, end_of(low)), len(low)
        while block := {row[start:]: int(count) if count else 1 for row, count in islice(rows, BLOCK_ROWS)}:
            yield block

    def cells_from(self, first: bytes, decode: Decode) -> tuple[list[bytes], list[Sequence[Cell]]]:
        """Return the keys and the cells of a block of documents."""
        found = dict(islice(self._rows.items(_DOCUMENT + first, end_of(_DOCUMENT)), BLOCK_ROWS))
        return [row[1:] for row in found], self._decoded(list(found.values()), decode)

    def cells_of(self, keys: list[bytes], decode: Decode | None) -> list[Sequence[Cell]]:
        """Return the cells of a block of keys that lie close together. Without a row, all are None."""
        rows, wanted = self._rows, [_DOCUMENT + key for key in keys]
        between = rows.items(min(wanted), max(wanted) + b"\0")
        found = dict(islice(between, (SCANNED_PER_WANTED + 1) * len(keys)))
        for row in filterfalse(found.__contains__, wanted):
            found[row] = rows.get(row) or msgpack.encode([None] * len(self.schema.fields))
            rows.budget.hold(len(found[row]))
        return self._decoded(list(map(found.__getitem__, wanted)), decode or _decode_cells)

    def _decoded(self, stored: list[bytes], decode: Decode) -> list[Sequence[Cell]]:
        size = sum(map(len, stored))
        self._data.budget.step(len(stored) * len(self.schema.fields) + size // ENTRY_BYTES_PER_STEP)
        return list(map(decode, stored))

    def has_term(self, field: int, term: bytes, key: bytes) -> bool:
        """Tell whether a document has a term that is shorter than `TERM_BYTES_MAX`."""
        return self._rows.get(_of_field(field) + term + b"\0" + key) is not None

    def terms(self, key: bytes, field: int, summary: Summary) -> bytes:
        """Return the terms of a field of a document."""
        if summary.terms is not None:
            return summary.terms
        self._data.budget.step(summary.size // ENTRY_BYTES_PER_STEP)
        return self._rows.get(_of_terms(field, key)) or b""

    def weight(self, key: bytes) -> int:
        each = 2 * (2 * POSTING_STEPS + self._key_steps(key)) + STEPS_PER_ELEMENT * STEM_ELEMENTS
        cells = _decode_cells(self._rows.get(_DOCUMENT + key) or b"\x90")
        sizes = [Summary(*cell[0]).size for at, cell in enumerate(cells) if cell and self._is_text(at)]
        return (
            2 * STEPS_PER_ELEMENT * len(self.schema.fields) + each * self._different(cells) + sum(sizes) // 8
        )

    def _is_text(self, position: int) -> bool:
        return self.schema.fields[position].kind in (TAG, TEXT)

    def _indexed(self, cells: Sequence[Cell]) -> Iterator[tuple[int, Any]]:
        """Yield the position and the content of each cell that has postings."""
        for position, (field, cell) in enumerate(zip(self.schema.fields, cells, strict=False)):
            if cell is not None and field.kind != VECTOR and NO_INDEX not in field.flags:
                yield position, cell[0]

    def _different(self, cells: Sequence[Cell]) -> int:
        return sum(
            [
                Summary(*each).different if self._is_text(at) else len(set(each))
                for at, each in self._indexed(cells)
            ]
        )

    def _reusable(self, key: bytes, record: bytes | None) -> Sequence[Cell]:
        stored = None if record is None else self._stored_cells(key)
        return () if stored is None else _decode_cells(stored)

    def _new_postings(self, key: bytes, entry: Entry, before: Sequence[Cell]) -> _Postings:
        if entry.cells == before:
            return {}
        count = self._different(entry.cells)
        if count > POSTINGS_MAX or count * len(key) > POSTING_BYTES_MAX:
            raise too_many_terms()
        rows: _Postings = {}
        for position, content in self._indexed(entry.cells):
            if not before or before[position] != entry.cells[position]:
                rows |= self._of_cell(key, position, entry.counts.get(position, content))
        return rows

    def _old_postings(self, key: bytes, cells: list[Cell], entry: Entry | None) -> _Postings:
        rows: _Postings = {}
        for position, content in self._indexed(cells):
            if entry is not None and entry.cells[position] == cells[position]:
                continue
            if self._is_text(position):
                counts = counted(self.terms(key, position, Summary(*content)), self._spend)
                rows |= self._of_cell(
                    key, position, with_stems(self.schema, self.schema.fields[position], counts, self._spend)
                )
            else:
                rows |= self._of_cell(key, position, content)
        return rows

    def _of_cell(self, key: bytes, position: int, content: dict[bytes, int] | list[float]) -> _Postings:
        """Return the rows for the counted terms of a field, or for its numbers."""
        self._data.budget.step(len(content) * (POSTING_STEPS + self._key_steps(key)))
        start = _of_field(position)
        if isinstance(content, list):
            return {start + encode_score(number) + key: b"" for number in content}
        return {
            start + term[:TERM_BYTES_MAX] + b"\0" + key: b"%d" % count if count > 1 else b""
            for term, count in content.items()
        }

    def _replace(
        self, key: bytes, old: list[Cell], before: _Postings, entry: Entry | None, postings: _Postings
    ) -> None:
        super()._replace(key, old, before, entry, postings)
        rows, cells = self._rows, [] if entry is None else entry.cells
        for row, count in postings.items():
            if before.get(row, count) != count:
                rows.put(row, count)
        for position in filter(self._is_text, range(len(self.schema.fields))):
            had, has = old[position] if old else None, cells[position] if cells else None
            had_row, has_row = (cell is not None and Summary(*cell[0]).terms is None for cell in (had, has))
            if had != has and (had_row or has_row):
                terms = entry.terms[position] if entry is not None and has_row else None
                rows.put(_of_terms(position, key), terms, new=not had_row)
        if growth := length_of(self.schema, cells) - length_of(self.schema, old):
            rows.put(_LENGTH, b"%d" % (self.total_length() + growth))


class Indexes:
    """All indexes of a database, at least one. A change makes a new object, so that it can be undone."""

    def __init__(self, data: Database, by_name: dict[bytes, Index], backlog: dict[bytes, bytes]) -> None:
        self._data: Final = data
        self.by_name: Final = dict(sorted(by_name.items()))
        self.by_alias: Final = {name: each for each in by_name.values() for name in each.definition.aliases}
        self.by_prefix: Final[dict[bytes, list[Index]]] = {}
        self.failed: Final = [name for name, each in self.by_name.items() if each.failure is not None]
        working = [each for each in self.by_name.values() if each.failure is None]
        for index in working:
            for prefix in index.schema.prefixes:
                self.by_prefix.setdefault(prefix, []).append(index)
        self._lengths: Final = sorted(set(map(len, self.by_prefix)))
        self._incomplete: Final = [each for each in working if not each.definition.is_complete]
        self._prefix_bytes: Final = sum(self._lengths)
        self._plan(backlog)

    def _plan(self, backlog: dict[bytes, bytes]) -> None:
        self.backlog = dict(sorted(backlog.items()))
        self.waiting = [name for name, state in self.backlog.items() if state != _HAS_STALE]
        """For a worker."""
        self._behind = [self.by_name[name] for name, state in self.backlog.items() if state == _HAS_STALE]
        self._behind += [each for each in self._incomplete if each.name not in backlog]
        self.is_building = bool(self._behind)

    def with_backlog(self, backlog: dict[bytes, bytes]) -> Indexes:
        """Return the same indexes with another backlog."""
        changed = copy(self)
        changed._plan(backlog)
        return changed

    def covering(self, key: bytes) -> list[Index]:
        """Return the indexes that have a prefix of a key."""
        found: dict[Index, None] = {}
        for length in self._lengths:
            if length <= len(key) and (indexes := self.by_prefix.get(key[:length])):
                found.update(dict.fromkeys(indexes))
        return list(found)

    def update(self, key: bytes, old: bytes | None, record: bytes | None) -> None:
        """Follow the change of a record that is or was a hash or JSON."""
        self._data.budget.step(self.covering_steps(key))
        indexes = self.covering(key)
        if indexes and not _has_same_value(old, record):
            kinds = [type_of(each) for each in (old, record) if each is not None]
            self._update([index for index in indexes if index.type in kinds], key, record)

    def _update(self, indexes: list[Index], key: bytes, record: bytes | None) -> None:
        """A command that may not be long is refused for what it adds, and never for what was there."""
        upkeep, budget = self._data.upkeep, self._data.budget
        for_new = for_old = None
        if upkeep.is_running and upkeep.is_bounded:
            for_new = for_old = FirstTry(budget)
        elif budget.index_steps_max:
            for_old = FirstTry(budget)
            if record is not None and record[0] & PARTS_EXPIRE and parts_expiry_of(record) <= upkeep.now_ms:
                for_new = for_old  # The large field may be one that has expired.
        for index in self._shown(indexes, key):
            if (upkeep.is_running and upkeep.avoids(key)) or not index.update(key, record, for_new, for_old):
                index.leave(key)

    def covering_steps(self, key: bytes) -> int:
        """Return the steps that `covering` takes."""
        hashed = min(self._prefix_bytes, len(self._lengths) * len(key)) if self._data.upkeep.is_bounded else 0
        return len(self._lengths) // 4 + hashed // ENTRY_BYTES_PER_STEP

    def has_documents(self, keys: list[bytes]) -> bool:
        """Tell whether a write to one of some keys may change an index, or be charged for one."""
        return any(map(is_document, self._data.records.get_many(keys)))

    def may_expire(self, keys: list[bytes], keys_max: int) -> int:
        """Return how many of some keys may expire after one log entry: at least one."""
        left = expiry_steps(keys_max)
        for count, key in enumerate(keys, 1):
            if self._data.upkeep.is_bounded:
                left -= self.covering_steps(key)
            for index in self._shown(self.covering(key), key):
                left -= index.weight(key) if left > 0 else 0
            if left <= 0:
                return count
        return len(keys)

    def forget(self, keys: list[bytes]) -> None:
        """Remove keys that have expired."""
        for key in keys:
            if indexes := self.covering(key):
                self._update(indexes, key, None)

    def build(self, keys_max: int) -> None:
        """Go on with one of the indexes that are stale or not complete."""
        for index in self._shown(self._behind[:1], b""):
            index.catch_up(BUILD_STEPS * min(keys_max, BUILD_KEYS_MAX), tries=self._data.upkeep.is_bounded)

    def _shown(self, indexes: list[Index], key: bytes) -> Iterator[Index]:
        """Yield indexes, each of which is blamed if upkeep fails before the next one."""
        for index in indexes:
            self._data.upkeep.show(index.name, key)
            yield index
            self._data.upkeep.show()


def expiry_steps(keys_max: int) -> int:
    """Return the steps of a round of expiry."""
    return EXPIRY_STEPS * min(keys_max, EXPIRY_KEYS_MAX)


def indexes_of(data: Database) -> Indexes | None:
    """Return the indexes of a database."""
    indexes = data.indexes
    assert indexes is None or isinstance(indexes, Indexes), "only this module sets them"
    return indexes


def open_indexes(data: Database, store: StateStore) -> None:
    """Load the catalog of a database that has just been opened."""
    prefix = prefix_of(ELEMENTS, data.number, _CATALOG)
    by_name = {
        (name := row[len(prefix) :]): _index(data, name, msgpack.decode(stored, type=Definition))
        for row, stored in store.iterate(prefix, end_of(prefix))
    }
    if by_name:
        prefix = prefix_of(ORDERS, data.number, _CATALOG)
        backlog = {row[len(prefix) :]: state for row, state in store.iterate(prefix, end_of(prefix))}
        data.indexes = Indexes(data, by_name, backlog)


def define(data: Database, name: bytes, definition: Definition | None) -> None:
    """Add an index to the catalog, change its definition, or drop it with its rows."""
    if definition is None or definition.failure is not msgspec.UNSET:
        _set_backlog(data, name, None)
    present = indexes_of(data)
    by_name = {} if present is None else dict(present.by_name)
    data.budget.step(
        sum([4 + len(each.schema.prefixes) + len(each.definition.aliases) for each in by_name.values()])
    )
    data.rows(_CATALOG).put(name, None if definition is None else msgpack.encode(definition))
    if definition is None:
        data.matrices.forget(by_name[name].definition.collection)
        data.drop(refer(ELEMENTS, by_name.pop(name).definition.collection))
    else:
        data.budget.step(sum([STEPS_PER_ELEMENT * len(each.source) for each in definition.schema.fields]))
        by_name[name] = _index(data, name, definition)
    data.set_indexes(Indexes(data, by_name, {} if present is None else present.backlog) if by_name else None)


def fail_index(data: Database, name: bytes, reason: str) -> None:
    """Mark an index as failed, if it exists. The first reason stays."""
    indexes = indexes_of(data)
    index = None if indexes is None else indexes.by_name.get(name)
    if index is not None and index.failure is None:
        define(data, name, replace(index.definition, failure=reason.encode("utf-8", "backslashreplace")))


def catch_up_in_worker(data: Database, name: bytes) -> None:
    """Go on with an index that waits for a worker."""
    indexes = _indexes(data)
    indexes.by_name[name].catch_up(WORKER_STEPS if indexes.backlog[name] == _NEEDS_WORKER else 0, tries=False)


def drop_worker(data: Database, name: bytes, reason: str) -> None:
    """Record that the worker of such an index was stopped. The second time, the index fails."""
    indexes = _indexes(data)
    if indexes.backlog[name] == _NEEDS_WORKER:
        _set_backlog(data, name, _NEEDS_LAST_WORKER)
        return
    index = indexes.by_name[name]
    key = next(index.stale(), without_place(index.head().built_to))
    fail_index(data, name, f"indexing the key {shown(key)} was stopped, because {reason}")


def _index(data: Database, name: bytes, definition: Definition) -> Index:
    return (RankedIndex if definition.schema.is_ranked else Index)(data, name, definition)


def _indexes(data: Database) -> Indexes:
    indexes = indexes_of(data)
    assert indexes is not None, "the caller knows of an index"
    return indexes


def _set_backlog(data: Database, name: bytes, state: bytes | None) -> None:
    indexes = _indexes(data)
    if indexes.backlog.get(name) != state:
        data.budget.step(len(indexes.by_name) // 2)
        data.orders(_CATALOG).put(name, state)
        backlog = {each: value for each, value in {**indexes.backlog, name: state}.items() if value}
        data.set_indexes(indexes.with_backlog(backlog))


def _of_field(position: int) -> bytes:
    return b"t" + position.to_bytes(2, "big")


def _of_terms(position: int, key: bytes) -> bytes:
    return b"w" + position.to_bytes(2, "big") + key


def _has_same_value(old: bytes | None, record: bytes | None) -> bool:
    """Tell whether at most the TTL has changed. The rows of a large hash can change without its record."""
    if old is None or record is None or type_of(old) != type_of(record):
        return False
    reference = reference_of(old)
    is_same = reference == reference_of(record) and old[value_start(old) :] == record[value_start(record) :]
    return is_same and reference[:1] != ELEMENTS
