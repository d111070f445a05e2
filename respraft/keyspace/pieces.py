"""The rows of a range of slots, in *pieces* that another group can take over one by one.

A piece is a list of parts. The rows of a large value come before its record, so a key never has half a value.
Records keep their revisions. Collections get new numbers, and every stored time is shifted, because each
group has its own log time. The records of RAFT.ONCE come last.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import islice
from typing import Final, NamedTuple

import msgspec

from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.record import (
    ELEMENTS,
    HASH,
    ORDERS,
    RECORDS,
    STREAM,
    STRING,
    VALUES,
    decode_record,
    encode_record,
    number_of,
    refer,
    reference_of,
    type_of,
)
from respraft.keyspace.slots import slot_at, slot_prefix, without_slot
from respraft.keyspace.types import hashes, stream_groups, stream_producers
from respraft.keyspace.unix_time import shifted

PIECE_ROWS: Final = 1000
PIECE_BYTES: Final = 256 << 10
"""A piece ends when it has so much. So one row may make it larger."""

ROW_BYTES: Final = 1024
"""So many bytes take as long to move as a row."""

RECORDS_AT_ONCE: Final = 100
WEIGHED_KEYS: Final = 250

_ONCE: Final = b"1"


class Part(msgspec.Struct, array_like=True):
    kind: bytes
    """RECORDS, VALUES, ELEMENTS, ORDERS, or the records of RAFT.ONCE."""
    type: int
    """Of the value that the rows belong to."""
    keys: list[bytes] = []
    values: list[bytes] = []


class Cursor(NamedTuple):
    """Where the next piece begins."""

    entry: bytes
    """Of the slot index."""
    kind: bytes = ELEMENTS
    row: bytes = b""


def read_piece(
    keyspace: Keyspace, first: int, last: int, start: Cursor | None
) -> tuple[list[Part], Cursor | None]:
    """Return a piece of a range that does not change, and the start of the next one if there is more."""
    parts: list[Part] = []
    rows = size = 0
    for cursor, kind, key, value in _all_rows(keyspace, first, last, start or Cursor(slot_prefix(first))):
        if rows >= PIECE_ROWS or size >= PIECE_BYTES:
            return parts, cursor
        if not parts or (parts[-1].kind, parts[-1].type) != (cursor.kind, kind):
            parts.append(Part(cursor.kind, kind))
        parts[-1].keys.append(key)
        parts[-1].values.append(value)
        rows, size = rows + 1, size + len(key) + len(value)
    return parts, None


def weigh(keyspace: Keyspace, last: int, start: Cursor) -> tuple[dict[int, int], Cursor | None]:
    """Return the weight in rows that some further keys add to each slot, and where to go on if there is more.

    Each key may cost a read from the disk, and a slot may have thousands.
    """
    weights: dict[int, int] = {}
    total = keys = 0
    for cursor, _, key, value in _weighed(keyspace, last, start):
        if total >= PIECE_ROWS or keys >= WEIGHED_KEYS:
            return weights, cursor
        slot, weight = slot_at(cursor.entry), 1 + (len(key) + len(value)) // ROW_BYTES
        weights[slot] = weights.get(slot, 0) + weight
        total, keys = total + weight, keys + (cursor.kind == RECORDS)
    return weights, None


def unpack(keyspace: Keyspace, parts: list[Part], reference: bytes, shift_ms: int, revision: int) -> bytes:
    """Add the rows of a piece.

    Args:
        keyspace: It has no key of their slots, besides those of earlier pieces.
        parts: The piece.
        reference: What this has returned for the piece before.
        shift_ms: What to add to each time.
        revision: Of this command.

    Returns:
        The reference of a value whose record is in a later piece, or b"".
    """
    data = keyspace.databases[0]
    for part in parts:
        rows = list(zip(part.keys, part.values, strict=True))
        if part.kind == _ONCE:
            for name, exported in rows:
                keyspace.executed.take_over(name, exported, revision)
        elif part.kind == VALUES:
            reference = data.create_value(part.values[0])
        elif part.kind == RECORDS:
            for key, record in rows:
                if reference_of(record) and not reference:  # A collection may have no rows.
                    reference = refer(ELEMENTS, data.create())
                data.put_silently(key, _relocated(record, reference, shift_ms), None)
                reference = b""
        else:
            reference = reference or refer(ELEMENTS, data.create())
            if part.type == STREAM and part.kind == ORDERS:
                rows = [
                    stream_producers.shifted_row(*stream_groups.shifted_row(*row, shift_ms), shift_ms)
                    for row in rows
                ]
            target = _rows_of(data, part.kind, int.from_bytes(reference[1:], "big"))
            target.put_new([key for key, _ in rows], [value for _, value in rows])
    return reference


def purge(keyspace: Keyspace, first: int, last: int) -> bool:
    """Delete some keys and records of RAFT.ONCE of a range. Tell whether there were none left."""
    data = keyspace.databases[0]
    entries = islice(_index(data).keys(slot_prefix(first), slot_prefix(last + 1), held=False), PIECE_ROWS)
    keys = [without_slot(entry) for entry in entries]
    for key, record in zip(keys, data.records.get_many(keys), strict=True):
        data.put_silently(key, None, record)
    return len(keys) + keyspace.executed.forget(first, last, PIECE_ROWS - len(keys)) < PIECE_ROWS


def _weighed(keyspace: Keyspace, last: int, start: Cursor) -> Iterator[tuple[Cursor, int, bytes, bytes]]:
    """Yield what `_all_rows` does, in the order of the slots."""
    slot, is_once = slot_at(start.entry), start.kind == _ONCE
    keys = _key_rows(keyspace, last, Cursor(slot_prefix(slot + 1)) if is_once else start)
    once = _once_rows(keyspace, last, start.entry if is_once else slot_prefix(slot))
    return merge(keys, once, key=lambda row: slot_at(row[0].entry))


def _all_rows(
    keyspace: Keyspace, first: int, last: int, start: Cursor
) -> Iterator[tuple[Cursor, int, bytes, bytes]]:
    """Yield each row from a cursor on: its own cursor, the type of its value, its key and its value."""
    if start.kind != _ONCE:
        yield from _key_rows(keyspace, last, start)
    yield from _once_rows(keyspace, last, start.entry if start.kind == _ONCE else slot_prefix(first))


def _key_rows(keyspace: Keyspace, last: int, start: Cursor) -> Iterator[tuple[Cursor, int, bytes, bytes]]:
    data, swapped = keyspace.databases[0], keyspace.swap_revisions[0]
    index = _index(data).keys(start.entry, slot_prefix(last + 1), held=False)
    while entries := list(islice(index, RECORDS_AT_ONCE)):
        keys = [without_slot(entry) for entry in entries]
        for entry, key, record in zip(entries, keys, data.records.get_many(keys), strict=True):
            assert record is not None, "the slot index has only keys with a record"
            reference = reference_of(record)
            if reference:
                begun = start if entry == start.entry else Cursor(entry)
                yield from _value_rows(data, record, begun)
            yield Cursor(entry, RECORDS), 0, key, _with_revision(record, swapped) if swapped else record


def _value_rows(data: Database, record: bytes, start: Cursor) -> Iterator[tuple[Cursor, int, bytes, bytes]]:
    reference = reference_of(record)
    if start.kind == RECORDS:
        return
    if reference[:1] == VALUES:
        yield Cursor(start.entry, VALUES), 0, b"", data.value_of(reference) or b""
        return
    for kind in (ELEMENTS, ORDERS)[start.kind == ORDERS :]:
        low = start.row if kind == start.kind else b""
        for key, value in _rows_of(data, kind, number_of(record)).items(low, held=False):
            yield Cursor(start.entry, kind, key), type_of(record), key, value


def _once_rows(keyspace: Keyspace, last: int, low: bytes) -> Iterator[tuple[Cursor, int, bytes, bytes]]:
    for name, exported in keyspace.executed.exported(low, slot_prefix(last + 1)):
        yield Cursor(name, _ONCE), 0, name, exported


def _with_revision(record: bytes, least: int) -> bytes:
    """Return a record with the revision that clients see after a SWAPDB."""
    old = decode_record(record)
    return encode_record(old.type, old.expire_at, max(old.revision, least), old.value, old.reference)


def _relocated(record: bytes, reference: bytes, shift_ms: int) -> bytes:
    if record[0] == STRING:  # Neither a TTL nor a reference.
        return record
    old = decode_record(record)
    value = (
        hashes.shifted_value(old.value, shift_ms, is_large=bool(reference)) if old.type == HASH else old.value
    )
    return encode_record(old.type, shifted(old.expire_at, shift_ms), old.revision, value, reference)


def _rows_of(data: Database, kind: bytes, number: int) -> Rows:
    return data.rows(number) if kind == ELEMENTS else data.orders(number)


def _index(data: Database) -> Rows:
    assert data.slot_index is not None, "only a sharded cluster moves slots"
    return data.slot_index
