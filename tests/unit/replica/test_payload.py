"""Payloads are read as they were written, and damaged ones are refused."""

import os
from collections.abc import Sequence

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.replica.columns import COLUMNS_MAX, UNIFORM_MIN, Columns
from respraft.replica.payload import (
    FORM_COLUMNS,
    FORM_PACKED,
    FORM_ROWS,
    KIND_BATCH,
    KIND_OPEN,
    PACKED_BYTES_MAX,
    Body,
    UnknownPayload,
    open_payload,
    parse_commands,
    parse_header,
    size_of,
)
from tests.unit.replica.cluster import Cluster

FEW = settings(derandomize=True, max_examples=100, deadline=None)
NEVER = PACKED_BYTES_MAX + 1

WORDS = st.lists(st.binary(max_size=40), min_size=1, max_size=4)


def parsed(payload: bytes) -> tuple[list[list[bytes]], list[int]]:
    commands, databases = parse_commands(payload)
    return list(commands), databases


def form_of(payload: bytes) -> int:
    return payload[17]


@FEW
@given(st.lists(WORDS, max_size=30), st.booleans())
def test_commands_are_read_as_they_were_written(commands: list[list[bytes]], packed: bool) -> None:
    databases = [number % 16 for number in range(len(commands))] if packed else []
    payload = Body(commands, databases, 0 if packed else NEVER).payload(7, 9)
    assert parse_header(payload) == (KIND_BATCH, 7, 9)
    assert parsed(payload) == (commands, databases)


def test_a_batch_is_compressed_if_that_saves_an_eighth() -> None:
    alike = [[b"SET", b"key", b"x" * 2000]] * UNIFORM_MIN
    random = [[b"SET", b"key", os.urandom(2000)] for _ in range(UNIFORM_MIN)]
    plain = Body(alike, [], NEVER).payload(1, 2)
    packed = Body(alike, [], 0).payload(1, 2)
    assert (form_of(plain), form_of(packed)) == (FORM_COLUMNS, FORM_COLUMNS + FORM_PACKED)
    assert len(packed) < 200
    assert form_of(Body(random, [], 0).payload(1, 2)) == FORM_COLUMNS
    assert Body(alike, [], 8000).payload(1, 2) == packed
    assert Body(alike, [], 9000).payload(1, 2) == plain


def test_commands_of_one_name_are_written_as_columns() -> None:
    def form(*lines: str, databases: Sequence[int] = ()) -> int:
        commands = [line.encode().split() for line in lines]
        payload = Body(commands, databases, NEVER).payload(1, 2)
        assert parsed(payload) == (commands, list(databases))
        return form_of(payload)

    some = [f"SET a {number}" for number in range(UNIFORM_MIN - 1)]
    assert form(*some, "SET b 2") == FORM_COLUMNS
    assert form(*some) == FORM_ROWS
    assert form(*some, "set b 2") == FORM_ROWS
    assert form(*some, "SET b 2 XX") == FORM_ROWS
    assert form(*some, "SET b 2", databases=[1] * UNIFORM_MIN) == FORM_ROWS
    assert form(*["FLUSHALL"] * UNIFORM_MIN) == FORM_ROWS
    assert form() == FORM_ROWS
    assert form(*["DEL" + " a" * COLUMNS_MAX] * UNIFORM_MIN) == FORM_COLUMNS
    assert form(*["DEL" + " a" * (COLUMNS_MAX + 1)] * UNIFORM_MIN) == FORM_ROWS


@FEW
@given(st.integers(1, 5), st.integers(1, 20), st.data())
def test_columns_can_be_used_like_a_list_of_commands(width: int, count: int, data: st.DataObject) -> None:
    word = st.binary(max_size=5)
    rows = [[b"NAME", *[data.draw(word) for _ in range(width)]] for _ in range(count)]
    columns = Columns(b"NAME", [[row[place] for row in rows] for place in range(1, width + 1)])
    assert (len(columns), list(columns)) == (count, rows)
    start, end = data.draw(st.integers(-25, 25)), data.draw(st.integers(-25, 25))
    assert columns[start:end] == rows[start:end]
    place = data.draw(st.integers(-count, count - 1))
    assert columns[place] == rows[place]
    with pytest.raises(IndexError):
        columns[count]


def test_the_size_of_a_payload_is_its_size_before_compression() -> None:
    commands = [[b"SET", b"key", b"x" * 2000]]
    plain = Body(commands, [], NEVER).payload(1, 2)
    packed = Body(commands, [], 0).payload(1, 2)
    assert size_of(plain) == len(plain)
    assert size_of(packed) == len(plain) - 18  # The header of an uncompressed batch.
    assert size_of(b"") == 0
    assert size_of(open_payload(1, 2)) == 17


def test_a_body_can_be_used_for_several_payloads() -> None:
    body = Body([[b"SET", b"key", b"x" * 2000]], [], 0)
    first, again = body.payload(1, 2), body.payload(3, 4)
    assert parse_header(again) == (KIND_BATCH, 3, 4)
    assert parsed(first) == parsed(again)


@pytest.mark.parametrize("payload", [b"", b"\x01short", b"\x0a" + bytes(16), b"\x00" + bytes(16)])
def test_an_unknown_payload_is_an_error(payload: bytes) -> None:
    with pytest.raises(UnknownPayload):
        parse_header(payload)


def packed_payload() -> bytearray:
    return bytearray(Body([[b"SET", b"key", b"x" * 2000]], [], 0).payload(1, 2))


def test_a_batch_that_cannot_be_decoded_is_an_error() -> None:
    uneven = msgspec.msgpack.encode((b"SET", [[b"a", b"b"], [b"1"]]))
    none = msgspec.msgpack.encode((b"SET", []))
    of_no_form = b"\x04\x92\x90\x90"
    for body in (b"", b"\0", b"\0\xc1", b"\1\xc1", b"\1" + uneven, b"\1" + none, of_no_form, b"\xff"):
        with pytest.raises(UnknownPayload):
            parse_commands(b"\x01" + bytes(16) + body)
    assert parse_header(open_payload(1, 2))[0] == KIND_OPEN


@pytest.mark.parametrize("form", [16, 17, 0x92, 0xFF])
def test_an_unknown_form_is_named_before_the_body_is_decompressed(form: int) -> None:
    payload = packed_payload()
    payload[17] = form
    with pytest.raises(UnknownPayload, match=f"the form {form} of a batch is not known"):
        parse_commands(bytes(payload))


def test_a_batch_that_cannot_be_decompressed_is_an_error() -> None:
    whole = packed_payload()
    for cut in (17, 18, 21, 22, len(whole) - 1):
        with pytest.raises(UnknownPayload):
            parse_commands(bytes(whole[:cut]))
    smaller, larger, huge = packed_payload(), packed_payload(), packed_payload()
    smaller[18:22] = (10).to_bytes(4, "little")
    larger[18:22] = (10_000).to_bytes(4, "little")
    huge[18:22] = (PACKED_BYTES_MAX + 1).to_bytes(4, "little")
    for wrong in (smaller, larger, huge):
        with pytest.raises(UnknownPayload):
            parse_commands(bytes(wrong))


def test_a_large_batch_is_sent_compressed_and_applied() -> None:
    cluster = Cluster()
    proposer = cluster.followers()[0]
    value = "x" * 5000
    cluster.submit(proposer.id, "c", [f"SET key {value}", "GET key"])
    cluster.settle()
    assert proposer.replies("c")[-1] == value.encode()
    entry = proposer.core.log.entries(proposer.core.last_index, proposer.core.last_index + 1, 0)[0]
    assert form_of(entry.payload) == FORM_ROWS + FORM_PACKED
    assert len(entry.payload) < 500
