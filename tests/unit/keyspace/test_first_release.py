"""The conversion of the first release's rows: when it happens, and that no crash changes its result."""

from contextlib import closing
from typing import Any

import pytest

from respraft.commands.registry import KEYSPACE
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace import first_release
from respraft.keyspace.first_release import prepare
from respraft.keyspace.rows.record import EXPIRY, RECORDS, VALUES, index_rows, reference_of
from respraft.replica.state_machine import CommittedBatch
from respraft.storage.state import RocksStateStore
from respraft.storage.state_interface import END, KEY_OF_CONVERSION
from respraft.storage.state_memory import MemoryStateStore
from tests.fixtures.record import text, unpacked

Rows = dict[bytes, bytes]


@pytest.fixture(scope="module", params=["e3e9476", "e3e9476-0cee515", "e3e9476-7a59877"])
def old(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Rows:
    """The rows of a state that the first release wrote."""
    path = unpacked(request.param, tmp_path_factory.mktemp("old")) / "data" / "state" / "1"
    with closing(RocksStateStore(path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)) as store:
        return dict(store.iterate(b"", END))


class Watched(MemoryStateStore):
    """Keeps what a crash after each write could leave."""

    def __init__(self, rows: Rows) -> None:
        super().__init__()
        super().write(rows)
        self.after_writes: list[Rows] = []

    def write(self, puts: Any, cleared: Any = ()) -> None:
        super().write(puts, cleared)
        self.after_writes.append(self.rows())

    def rows(self) -> Rows:
        return dict(self.iterate(b"", END))


def run(machine: KeyspaceMachine, *lines: bytes) -> list[Any]:
    replies = machine.apply(CommittedBatch(1 << 20, 1, [line.split() for line in lines]))
    machine.commit({})
    return replies


def test_the_next_start_completes_a_conversion_from_each_write(
    old: Rows, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(first_release, "WRITE_BYTES", 200_000)
    whole = Watched(old | {KEY_OF_CONVERSION: b""})
    assert not prepare(whole)
    assert len(whole.after_writes) > 5
    for rows in whole.after_writes:
        resumed = Watched(rows)
        assert not prepare(resumed)
        assert resumed.rows() == whole.rows()


def test_converted_values_and_index_entries_are_those_that_the_records_name(old: Rows) -> None:
    store = Watched(old | {KEY_OF_CONVERSION: b""})
    prepare(store)
    rows = store.rows()
    values, index = set(), {}
    for key, record in rows.items():
        if key.startswith(RECORDS):
            database, reference = key[1:2], reference_of(record)
            if reference.startswith(VALUES):
                values.add(VALUES + database + reference[1:])
            index |= {EXPIRY + database + entry: each for entry, each in index_rows(key[2:], record).items()}
    assert {key for key in rows if key.startswith(VALUES)} == values
    assert {key: value for key, value in rows.items() if key.startswith(EXPIRY)} == index


def test_without_the_mark_old_rows_wait_for_the_feature_level(old: Rows) -> None:
    store = Watched(old)
    machine = KeyspaceMachine(store, lookup=KEYSPACE.lookup)
    machine.use_level(2)
    assert run(machine, b"GETEX flushed:ttl:4096") == [b""]
    assert store.rows() == old
    machine.use_level(3)
    machine.commit({b"level": b"%d" % 3})
    assert run(machine, b"GETEX flushed:ttl:4096") == [text(-4096, 4096)]
    # The level is never durable without the mark, unless the conversion is complete.
    crashed = Watched(store.after_writes[0])
    assert not prepare(crashed)
    assert crashed.rows() == store.rows()


def test_deleting_a_string_that_waits_for_its_conversion_keeps_the_collections(old: Rows) -> None:
    store = Watched(old)
    machine = KeyspaceMachine(store, lookup=KEYSPACE.lookup)
    run(machine, b"SETRANGE pieces 9000 end")
    machine.flush()
    assert run(machine, b"DEL flushed:ttl:4096") == [1]
    machine.flush()
    assert run(KeyspaceMachine(store, lookup=KEYSPACE.lookup), b"GETEX pieces") == [bytes(9000) + b"end"]
