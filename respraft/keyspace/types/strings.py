"""Strings that are too long for their record.

SET stores such a string whole, in one row of its own. The first change of a part (APPEND, SETRANGE, SETBIT)
cuts it into pieces of `PIECE_BYTES`, each in a row. Then a change costs as much as the pieces that it
touches, however long the string is. A piece that has only zero bytes needs no row, so a bitmap with one bit
at a high offset is small.

The record holds the length of the string, and the reference to its row or pieces.
"""

from collections.abc import Iterator
from typing import Final

from respraft.byte_strings import uint64_at
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.record import ELEMENTS, INLINE_BYTES_MAX, Record, encode_length, refer
from respraft.storage.interface import StorageFailed

PIECE_BYTES: Final = 4 << 10
"""Length of a piece. The last one may be shorter. RocksDB reads as much at once."""


def length_of(record: Record) -> int:
    """Return the length of a string."""
    return uint64_at(record.value, 0) if record.reference else len(record.value)


def read(database: Database, record: Record, start: int = 0, end: int | None = None) -> bytes:
    """Return the bytes from `start` to `end` of a string; all of it by default."""
    if not record.reference:
        return record.value[start:end]
    length = length_of(record)
    end = length if end is None else min(end, length)
    if start >= end:
        return b""
    if record.reference.startswith(ELEMENTS):
        return _read_pieces(_pieces(database, record.reference), start, end)
    value = database.value_of(record.reference)
    if value is None:
        raise StorageFailed("state database: the value of a large string is missing")
    return value if end - start == length else value[start:end]


def parts(database: Database, record: Record, start: int, end: int) -> Iterator[tuple[int, bytes]]:
    """Yield the bytes from `start` to `end` of a string in parts, each with its offset.

    Parts come in order. There is none where the string has a whole piece of zero bytes.
    """
    end = min(end, length_of(record))
    if start >= end:
        return
    if not record.reference.startswith(ELEMENTS):
        yield start, read(database, record, start, end)
        return
    low, high = _piece_key(start // PIECE_BYTES), _piece_key((end - 1) // PIECE_BYTES + 1)
    for key, piece in _pieces(database, record.reference).items(low, high, held=False):
        base = int.from_bytes(key, "big") * PIECE_BYTES
        first = max(start - base, 0)
        part = piece[first : end - base]
        if part:
            yield base + first, part


def write(database: Database, record: Record, offset: int, data: bytes) -> tuple[bytes, bytes]:
    """Overwrite a part of a string. A gap after the old end is filled with zero bytes.

    Args:
        database: The string's.
        record: The string's; its value is b"" for a new one.
        offset: Where the part begins.
        data: At least one byte.

    Returns:
        Reference and value for the new record. The caller puts them there.
    """
    length = length_of(record)
    end = offset + len(data)
    if not record.reference and max(length, end) <= INLINE_BYTES_MAX:
        return b"", _overwritten(record.value, offset, data)
    reference = record.reference
    if not reference.startswith(ELEMENTS):
        reference = refer(ELEMENTS, database.create())
        if length:
            _write_pieces(_pieces(database, reference), 0, read(database, record))
    _write_pieces(_pieces(database, reference), offset, data)
    return reference, encode_length(max(length, end))


def _read_pieces(rows: Rows, start: int, end: int) -> bytes:
    first, last = start // PIECE_BYTES, (end - 1) // PIECE_BYTES
    base = first * PIECE_BYTES
    if first == last:
        rows.budget.step(1)  # A read pays for its first and its last piece.
        whole = rows.get(_piece_key(first)) or b""
    elif first + 1 == last:
        whole = _padded(rows.get(_piece_key(first)) or b"", PIECE_BYTES) + (rows.get(_piece_key(last)) or b"")
    else:
        found = dict(rows.items(_piece_key(first), _piece_key(last + 1)))
        whole = b"".join(
            [_padded(found.get(_piece_key(number), b""), PIECE_BYTES) for number in range(first, last + 1)]
        )
    return _padded(whole[start - base : end - base], end - start)


def _write_pieces(rows: Rows, offset: int, data: bytes) -> None:
    end = offset + len(data)
    for number in range(offset // PIECE_BYTES, (end - 1) // PIECE_BYTES + 1):
        base = number * PIECE_BYTES
        start, stop = max(offset, base), min(end, base + PIECE_BYTES)
        piece = data[start - offset : stop - offset]
        key = _piece_key(number)
        if stop - start < PIECE_BYTES:
            piece = _overwritten(rows.get(key) or b"", start - base, piece)
        if piece.endswith(b"\0"):
            piece = piece.rstrip(b"\0")
        if piece:
            rows.put(key, piece)
        else:
            rows.delete(key)


def _overwritten(old: bytes, offset: int, data: bytes) -> bytes:
    return b"%b%b%b" % (_padded(old[:offset], offset), data, old[offset + len(data) :])


def _padded(part: bytes, length: int) -> bytes:
    return part if len(part) >= length else part.ljust(length, b"\0")


def _pieces(database: Database, reference: bytes) -> Rows:
    return database.rows(uint64_at(reference, 1))


def _piece_key(number: int) -> bytes:
    return number.to_bytes(4, "big")
