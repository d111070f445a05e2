"""Long strings behave as a bytearray, whole or in pieces."""

from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import INLINE_BYTES_MAX, STRING, Record, encode_length
from respraft.keyspace.types import strings
from respraft.keyspace.types.strings import PIECE_BYTES
from respraft.storage.state_memory import MemoryStateStore

offsets = st.sampled_from([0, 1, 100, INLINE_BYTES_MAX, PIECE_BYTES * 3 - 1, PIECE_BYTES * 3]) | st.integers(
    0, 5 * PIECE_BYTES
)
parts = st.binary(min_size=1, max_size=3) | st.builds(
    bytes.__mul__, st.sampled_from([b"\0", b"x"]), st.integers(1, 3 * PIECE_BYTES)
)


def string(reference: bytes, value: bytes) -> Record:
    return Record(STRING, 0, 0, reference, value)


def new() -> tuple[Database, Record]:
    return Keyspace(MemoryStateStore()).databases[0], string(b"", b"")


@settings(max_examples=200, deadline=None)
@given(st.integers(0, 3 * PIECE_BYTES), st.lists(st.tuples(offsets, parts), max_size=6), offsets, offsets)
def test_parts_are_written_and_read(
    length: int, writes: list[tuple[int, bytes]], start: int, end: int
) -> None:
    database, record = new()
    model = bytearray(b"v" * length)
    if length > INLINE_BYTES_MAX:
        record = string(database.create_value(bytes(model)), encode_length(length))
    else:
        record = string(b"", bytes(model))
    for offset, part in writes:
        reference, value = strings.write(database, record, offset, part)
        record = string(reference, value)
        model.extend(bytes(max(0, offset - len(model))))
        model[offset : offset + len(part)] = part
    assert strings.length_of(record) == len(model)
    assert strings.read(database, record) == model
    assert strings.read(database, record, start, end) == model[start:end]


def test_a_bit_far_behind_needs_one_row() -> None:
    database, record = new()
    reference, value = strings.write(database, record, 500_000_000, b"x")
    record = string(reference, value)
    assert len(list(database.rows(int.from_bytes(reference[1:], "big")).keys())) == 1
    assert strings.length_of(record) == 500_000_001
    assert strings.read(database, record, 499_999_998, 500_000_001) == b"\0\0x"
