"""Strings that are too long for their record.

SET stores such a string whole, in one row of its own. The first change of a part (APPEND, SETRANGE, SETBIT)
cuts it into pieces of `PIECE_BYTES`, each in a row. Then a change costs as much as the pieces that it
touches, however long the string is. A piece that has only zero bytes needs no row, so a bitmap with one bit
at a high offset is small.

The record holds the length of the string, and the reference to its row or pieces.
"""

import struct
from collections.abc import Iterator
from typing import Final

from respraft.keyspace.database import Database
from respraft.keyspace.rows.record import ELEMENTS, INLINE_BYTES_MAX, Record, encode_length, refer
from respraft.storage.interface import StorageFailed

PIECE_BYTES: Final = 4 << 10
"""Length of a piece. The last one may be shorter. RocksDB reads as much at once."""

_piece_key: Final = struct.Struct(">I").pack


def length_of(record: Record) -> int:
    """Return the length of a string."""
    return int.from_bytes(record.value, "big") if record.reference else len(record.value)


def read(database: Database, record: Record, start: int = 0, end: int | None = None) -> bytes:
    """Return the bytes from `start` to `end` of a string; all of it by default."""
    if not record.reference:
        return record.value[start:end]
    length = length_of(record)
    end = length if end is None else min(end, length)
    if start >= end:
        return b""
    if record.reference[:1] == ELEMENTS:
        return _read_pieces(database, record, start, end)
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
    if record.reference[:1] != ELEMENTS:
        yield start, read(database, record, start, end)
        return
    low, high = _piece_key(start // PIECE_BYTES), _piece_key((end - 1) // PIECE_BYTES + 1)
    for key, piece in database.rows(_number(record)).items(low, high, held=False):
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
        old = record.value
        return b"", b"".join((old[:offset].ljust(offset, b"\0"), data, old[end:]))
    reference = record.reference
    if reference[:1] != ELEMENTS:
        reference = refer(ELEMENTS, database.create())
        whole = Record(record.type, 0, 0, reference, encode_length(length))
        if length:
            _write_pieces(database, whole, 0, read(database, record))
    _write_pieces(database, Record(record.type, 0, 0, reference, encode_length(length)), offset, data)
    return reference, encode_length(max(length, end))


def _read_pieces(database: Database, record: Record, start: int, end: int) -> bytes:
    rows = database.rows(_number(record))
    first, last = start // PIECE_BYTES, (end - 1) // PIECE_BYTES
    length = length_of(record)
    found = (
        dict(rows.items(_piece_key(first), _piece_key(last + 1)))
        if last - first > 1
        else {key: rows.get(key) for key in (_piece_key(first), _piece_key(last))}
    )
    pieces = []
    for number in range(first, last + 1):
        size = min(PIECE_BYTES, length - number * PIECE_BYTES)
        pieces.append((found.get(_piece_key(number)) or b"").ljust(size, b"\0"))
    base = first * PIECE_BYTES
    whole = pieces[0] if len(pieces) == 1 else b"".join(pieces)
    return whole[start - base : end - base]


def _write_pieces(database: Database, record: Record, offset: int, data: bytes) -> None:
    rows = database.rows(_number(record))
    end = offset + len(data)
    for number in range(offset // PIECE_BYTES, (end - 1) // PIECE_BYTES + 1):
        base = number * PIECE_BYTES
        start, stop = max(offset, base), min(end, base + PIECE_BYTES)
        piece = data[start - offset : stop - offset]
        key = _piece_key(number)
        if stop - start < PIECE_BYTES:
            old = rows.get(key) or b""
            before = start - base
            piece = b"".join((old[:before].ljust(before, b"\0"), piece, old[stop - base :]))
        piece = piece.rstrip(b"\0")
        if piece:
            rows.put(key, piece)
        else:
            rows.delete(key)


def _number(record: Record) -> int:
    return int.from_bytes(record.reference[1:], "big")
