"""Changes on their way to the store: whole runs in their order, readable all the time, never too many."""

import dataclasses
import random
import threading
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.commands.registry import lookup
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.flusher import (
    AWAITED_READ_BYTES_MAX,
    BUFFERED_WHILE_BUSY,
    CHANGED_BYTES_MAX,
    SORTED_ROWS_MIN,
)
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import RANGE_ROWS_MIN, ROW_OVERHEAD_BYTES, Rows
from respraft.keyspace.rows.record import (
    DATABASES,
    ELEMENTS,
    EXPIRY,
    ORDERS,
    RECORDS,
    index_expiry,
    index_placed,
    placed,
    prefix_of,
)
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.replies import RESP2, Reply, encode
from respraft.storage.interface import StorageFailed
from respraft.storage.pacing import QUIET_RESTS, end_rests_until, hurry_until
from respraft.storage.state import MEMTABLE_OVERHEAD_BYTES, RocksStateStore
from respraft.storage.state_batches import Step
from respraft.storage.state_interface import StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.unit.storage.by_hand import ByHand

NOON = 1_700_000_000_000
PLENTY = 1 << 20
RECORD_BYTES = ROW_OVERHEAD_BYTES + 10
"""About what the record of a short key and value takes."""


class Failing(MemoryStateStore):
    """Its disk gives out with the next write."""

    def write_down(self, step: Step) -> None:
        raise StorageFailed("no space")


class Layered:
    """A machine over a store whose thread works by hand."""

    def __init__(self, records_max: int = PLENTY, below: MemoryStateStore | None = None) -> None:
        self.below, self.thread = below or MemoryStateStore(), ByHand()
        self.machine = machine_on(ThreadedStateStore(self.below, self.thread), records_max)
        self.index = 0

    def run(self, *lines: str) -> None:
        self.index += 1
        self.machine.apply(CommittedBatch(self.index, NOON, [line.encode().split() for line in lines]))
        self.machine.commit({b"applied": b"%d" % self.index})

    def read(self, line: str) -> Any:
        return read(self.machine, line)

    def expiries(self) -> list[tuple[int, bytes]]:
        """By the expiry index, counted from now."""
        database = self.machine._keyspace.databases[0]
        return [(expire_at - NOON, key) for expire_at, key in database.ends_to(NOON + 10_000)]

    def after_a_crash(self) -> KeyspaceMachine:
        """What the disk holds."""
        self.below.crash()
        return machine_on(self.below, PLENTY)


def read(machine: KeyspaceMachine, line: str) -> Any:
    replies = machine.read([(0, line.encode().split())], NOON, NOON)
    assert replies is not None
    return replies[0]


def keys_of(machine: KeyspaceMachine) -> list[bytes]:
    reader = hiredis.Reader()
    reader.feed(encode(read(machine, "KEYS *"), RESP2))
    return sorted(reader.gets())


def machine_on(store: StateStore, records_max: int) -> KeyspaceMachine:
    return KeyspaceMachine(store, lookup=lookup, changed_bytes_max=2 * records_max * RECORD_BYTES)


def test_what_is_on_its_way_can_be_read_and_what_came_later_waits_for_its_turn() -> None:
    layered = Layered()
    layered.run("MSET a 1 b 1 c 1")
    layered.machine.begin_flush()
    layered.run("SET b 2", "DEL c", "SET d 2")
    assert len(layered.thread.tasks) == 1, "it has not been written"
    for _ in range(2):
        assert layered.read("MGET a b c d") == [b"1", b"2", None, b"2"]
        assert sorted(layered.read("KEYS *")) == [b"a", b"b", b"d"]
        assert layered.read("DBSIZE") == 3
        if layered.thread.tasks:
            layered.thread.step()
    found = layered.after_a_crash()
    assert read(found, "MGET a b c d") == [b"1", b"1", b"1", None]
    assert found.meta(b"applied") == b"1"


def test_an_emptied_database_hides_what_is_on_its_way_and_below() -> None:
    layered = Layered()
    layered.run("MSET a 1 b 1 c 1")
    layered.machine.flush()
    layered.run("MSET b 2 d 2")
    layered.machine.begin_flush()
    layered.run("FLUSHDB", "SET e 3")
    for steps in range(3):
        assert layered.read("MGET a b c d e") == [None, None, None, None, b"3"], steps
        assert layered.read("KEYS *") == [b"e"]
        layered.machine.begin_flush()
        layered.run("SET f 4", "DEL f")
        layered.thread.step()
    layered.machine.flush()
    assert layered.read("KEYS *") == [b"e"]
    assert read(layered.after_a_crash(), "KEYS *") == [b"e"]


def test_a_large_deleted_collection_is_deleted_as_one_range() -> None:
    class Counting(MemoryStateStore):
        ranges = 0

        def write_down(self, step: Step) -> None:
            self.ranges += len(step.cleared)
            super().write_down(step)

    below = Counting()
    layered = Layered(below=below)
    pieces = "x" * 4096 * (RANGE_ROWS_MIN + 1)
    layered.run(f"SET large {pieces}", "APPEND large x", "SET small x")
    layered.machine.flush()
    layered.run("DEL large small")
    layered.machine.flush()
    assert below.ranges == 1 and not list(below.keys(b"e", b"f"))


def test_a_flush_reads_little_of_deleted_collections_while_a_long_write_waits() -> None:
    class Counting(MemoryStateStore):
        read_bytes = 0

        def iterate(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[tuple[bytes, bytes]]:
            for row in super().iterate(low, high, reverse=reverse):
                self.read_bytes += len(row[1])
                yield row

    below, checkpoint = Counting(), Future[None]()
    layered = Layered(below=below)
    layered.run(*[f"HSET {key} {field} {'x' * 16_000}" for key in "ab" for field in range(100)])
    layered.machine.flush()
    layered.run("DEL a b")
    hurry_until(checkpoint)
    end_rests_until(checkpoint)
    try:
        layered.machine.flush()
    finally:
        checkpoint.set_result(None)
    assert 0 < below.read_bytes < 4 * AWAITED_READ_BYTES_MAX
    assert not list(below.keys(b"e", b"f"))


def test_many_records_reach_the_store_in_its_order() -> None:
    class Noting(MemoryStateStore):
        def write_down(self, step: Step) -> None:
            for keys, values in step.rows:
                written.extend(row for row in zip(keys, values, strict=True) if row[0].startswith(prefix))

    written: list[tuple[bytes, bytes | None]] = []
    prefix, names = prefix_of(RECORDS, 0), [b"%d" % number for number in range(SORTED_ROWS_MIN)]
    keyspace = Keyspace(Noting())
    records = keyspace.databases[0].records
    records.replace_many({name: name for name in names})
    records.delete(b"deleted")
    keyspace.flusher.begin_flush()()
    expected = {b"deleted": None, **{name: name for name in names}}
    assert written == sorted((prefix + placed(key), value) for key, value in expected.items())


@pytest.mark.parametrize("sampled", [range(0, 30_000, 300), range(100, 0, -1)], ids=["even", "uneven"])
def test_many_rows_of_another_map_reach_the_store_in_sorted_runs(sampled) -> None:
    class Noting(MemoryStateStore):
        def write_down(self, step: Step) -> None:
            next(step.rows)  # The counts, and the values of the replica.
            for keys, values in step.rows:
                assert len(keys) <= SORTED_ROWS_MIN and list(keys) == sorted(keys)
                written.extend(zip(keys, values, strict=True))

    written: list[tuple[bytes, bytes | None]] = []
    keyspace = Keyspace(Noting())
    rows = Rows(MemoryStateStore(), prefix := prefix_of(EXPIRY, 0), keyspace._tally, keyspace.journal)
    numbers = dict.fromkeys([*sampled, *random.Random(1).sample(range(30_000), 30_000)])
    expected = {b"%05d" % number: b"%d" % number if number % 3 else None for number in numbers}
    for key, value in expected.items():
        rows.put(key, value)
    keyspace.flusher.begin_flush()()
    assert sorted(written) == sorted((prefix + key, value) for key, value in expected.items())


def test_keys_that_come_and_go_do_not_fill_the_read_cache() -> None:
    layered, sizes = Layered(), []
    for number in range(100):
        layered.read("EXISTS " + " ".join(f"{number}:{each}" for each in range(200)))
        layered.machine.age_cache()
        layered.machine.takes_more()
        sizes.append(layered.machine._keyspace.cache.read_bytes)
    assert max(sizes) < 20 * 200 * RECORD_BYTES and layered.machine.evicted_bytes == 0


def test_a_new_collection_is_read_from_memory_until_the_second_flush() -> None:
    class Counting(MemoryStateStore):
        iterations = 0

        def keys(self, low: bytes, high: bytes, *, reverse: bool = False) -> Iterator[bytes]:
            self.iterations += 1
            return super().keys(low, high, reverse=reverse)

    below, counts = Counting(), []
    layered = Layered(below=below)
    layered.run(*[f"ZADD z {number} m{number}" for number in range(300)])
    for _ in range(2):
        layered.machine.flush()
        below.iterations = 0
        assert layered.read("ZRANK z m200") == 200
        counts.append(below.iterations)
    assert counts[0] == 0 < counts[1]


def test_a_crash_finds_whole_runs_in_their_order() -> None:
    layered = Layered()
    for number in range(5):
        layered.run(f"SET a {number}", f"SET b {number}")
    layered.machine.begin_flush()
    for number in range(5, 10):
        layered.run(f"SET a {number}")
    layered.machine.begin_flush()
    layered.thread.step()
    first = layered.after_a_crash()
    assert read(first, "MGET a b") == [b"4", b"4"]
    assert first.meta(b"applied") == b"5"
    layered.thread.step()
    second = layered.after_a_crash()
    assert read(second, "MGET a b") == [b"9", b"4"]
    assert second.meta(b"applied") == b"10"


def test_a_flush_counts_what_was_committed_when_it_began() -> None:
    layered = Layered()
    layered.run("SET a 1")
    flush = layered.machine.begin_flush()
    layered.run("SET b 2")
    flush()
    found = layered.after_a_crash()
    assert read(found, "MGET a b") == [b"1", None]


def test_a_flush_without_changes_stores_the_values_of_the_replica() -> None:
    layered = Layered()
    layered.run("SET a 1")
    layered.machine.flush()
    layered.run("GET a")
    layered.machine.flush()
    assert layered.after_a_crash().meta(b"applied") == b"2"


def test_it_goes_down_by_itself_when_there_are_too_many_records() -> None:
    layered = Layered(records_max=10)
    for number in range(9):
        layered.run(f"SET a{number} 1", "SET a0 2")
    assert not layered.thread.tasks
    layered.run("DEL a1", "SET b 1")
    assert len(layered.thread.tasks) == 1


def test_it_asks_for_a_flush_shortly_before_and_not_for_overwritten_values() -> None:
    layered = Layered(records_max=100)
    for _ in range(2000):
        layered.run("SET hot " + "v" * 20)
        assert not layered.machine.wants_flush()
    count = 0
    while not layered.machine.wants_flush():
        layered.run(f"SET {(count := count + 1)} 1")
    assert count >= 70 and not layered.thread.tasks
    layered.machine.begin_flush()
    layered.run(*[f"SET {key} 2" for key in range(100)])
    assert not layered.machine.wants_flush(), "the store is busy"


def test_a_series_of_locks_that_expire_between_two_writes_leaves_nothing_to_write() -> None:
    layered = Layered()
    layered.run("SET old 1")
    layered.machine.flush()
    layered.run(*[f"SET {key} 1 PX 10" for key in ["old", *range(30)]])
    assert layered.machine.expire(layered.index, NOON + 10) == 31
    assert layered.machine._keyspace.databases[0].records.recent_keys(PLENTY) == [b"old"]


def test_a_write_has_time_while_clients_fill_the_buffer_more_slowly_than_it_proceeds() -> None:
    layered = Layered(records_max=100)
    has_time = layered.machine._keyspace.flusher._pace.has_time
    assert not has_time(0.5), "nobody writes"
    layered.run(*[f"SET {key} 1" for key in range(30)])
    assert (has_time(0.1), has_time(0.5)) == (False, True)
    assert not all(has_time(0.5) for _ in range(QUIET_RESTS)), "they have stopped"
    layered.run("SET more 1")
    assert has_time(0.5)


@pytest.mark.parametrize("then", ["a pause", "another flush"])
def test_written_rows_return_slowly_while_clients_write_until(then: str) -> None:
    layered = Layered()
    layered.run(*[f"SET {key} 1" for key in range(3000)])
    machine = layered.machine
    machine.flush()
    machine.flush()
    for number in range(40):
        layered.run(f"SET new{number} 1")
    assert machine.has_background_work()
    if then == "another flush":
        machine.flush()
    for number in range(40):
        machine.takes_more() if then == "a pause" else layered.run(f"SET newer{number} 1")
    assert not machine.has_background_work()


def test_a_full_write_buffer_is_written_in_pieces() -> None:
    gathered = BUFFERED_WHILE_BUSY * CHANGED_BYTES_MAX / 2
    buffer_bytes = 2 * CHANGED_BYTES_MAX  # As the node opens its store.
    rows = gathered / ROW_OVERHEAD_BYTES
    assert MEMTABLE_OVERHEAD_BYTES * rows + gathered <= buffer_bytes / 2, "RocksStateStore.write_down"


@pytest.mark.parametrize("iterated", [False, True])
def test_ttls_set_and_removed_between_two_writes_leave_nothing_to_write(
    monkeypatch: pytest.MonkeyPatch, iterated: bool
) -> None:
    layered = Layered()
    entries: list[tuple[bytes, bytes | None]] = []
    write_down = MemoryStateStore.write_down

    def spy(store: MemoryStateStore, step: Step) -> None:
        rows = list(step.rows)
        assert step.count >= sum(len(keys) for keys, _ in rows)
        entries.extend((key, row) for keys, values in rows for key, row in zip(keys, values, strict=True))
        write_down(store, dataclasses.replace(step, rows=iter(rows)))

    monkeypatch.setattr(MemoryStateStore, "write_down", spy)
    layered.run("PSETEX kept 10 1", "PSETEX again 20 1", "PSETEX gone 30 1", "PSETEX later 40 1")
    layered.machine.flush()
    entries.clear()
    if iterated:
        assert layered.expiries() == [(10, b"kept"), (20, b"again"), (30, b"gone"), (40, b"later")]
    for number in range(100):
        layered.run(
            f"PSETEX a {number + 1000} 1", f"PSETEX again {number + 20} 1", f"PSETEX new {number + 50} 1"
        )
        layered.run("DEL new later", "APPEND kept more", f"PSETEX later {number + 41} 1")
    layered.run("PSETEX again 20 1", "SET gone 1")
    expected = [(10, b"kept"), (20, b"again"), (140, b"later"), (1099, b"a")]
    if iterated:
        assert layered.expiries() == expected
    layered.machine.flush()
    changed = {
        (index_expiry(key[2:]), index_placed(key[2:])[4:]): row
        for key, row in entries
        if key.startswith(EXPIRY)
    }
    assert changed == {
        (NOON + 20, b"again"): b"",  # As it was.
        (NOON + 30, b"gone"): None,
        (NOON + 40, b"later"): None,
        (NOON + 140, b"later"): b"",
        (NOON + 1099, b"a"): b"",
    }
    assert layered.expiries() == expected


def test_the_expiry_index_follows_a_ttl_that_is_removed_and_set_again() -> None:
    layered = Layered()
    layered.run("PSETEX below 10 1")
    layered.machine.flush()
    assert layered.expiries() == [(10, b"below")]
    layered.run("PSETEX here 20 1")
    assert layered.expiries() == [(10, b"below"), (20, b"here")]
    for name, milliseconds in (("below", 10), ("here", 20)):
        for _ in range(2):
            layered.run(f"SET {name} 1")
            assert (milliseconds, name.encode()) not in layered.expiries()
            layered.run(f"PSETEX {name} {milliseconds} 1")
            assert layered.expiries() == [(10, b"below"), (20, b"here")]


def test_it_goes_down_by_itself_when_it_is_too_large_with_what_was_written_over_not_counted() -> None:
    layered = Layered(records_max=100)
    value = "x" * 1000
    for _ in range(200):
        layered.run(f"SET a {value}", f"SET b {value}")
    assert not layered.thread.tasks
    for number in range(25):
        layered.run(f"SET c{number} {value}")
    assert layered.thread.tasks


def test_what_has_arrived_stays_until_something_else_goes_whatever_database_that_is_of() -> None:
    layered = Layered()
    kept = []
    for number in range(DATABASES):
        layered.index += 1
        layered.machine.apply(CommittedBatch(layered.index, NOON, [[b"SET", b"a", b"1"]], [number]))
        layered.machine.commit({})
        layered.machine.flush()
        databases = layered.machine._keyspace.databases
        kept.append(sum([len(database.records._below) for database in databases]))
    assert max(kept) == 1, "or each database would keep as much memory as all may have"
    assert layered.read("GET a") == b"1"


def test_at_most_one_write_is_in_flight_and_one_is_buffered() -> None:
    layered = Layered(records_max=2)
    for number in range(20):
        layered.run(f"SET a {number}", f"SET b {number}")
        assert len(layered.thread.tasks) <= 1, "who fills one waits for the one before"


def test_changes_are_not_weighed_again_while_they_wait_for_the_store() -> None:
    layered = Layered(records_max=100)
    layered.run("SET a 1")
    layered.machine.begin_flush()
    layered.run(*[f"SET {number} 1" for number in range(105)])
    keyspace = layered.machine._keyspace
    weighed = keyspace.flusher.changed_bytes
    layered.run("SET 0 2")
    assert keyspace.flusher.changed_bytes > weighed, "the overwritten value still counts"


def test_a_write_that_fails_is_told_to_the_next_run_and_to_a_flush_and_nothing_older_is_shown() -> None:
    layered = Layered(records_max=1, below=Failing())
    layered.run("SET a 1")
    layered.thread.step()
    assert layered.read("GET a") == b"1"
    with pytest.raises(StorageFailed, match="no space"):
        layered.run("GET a")
    with pytest.raises(StorageFailed, match="no space"):
        layered.machine.flush()
    assert layered.read("GET a") == b"1"


@pytest.mark.slow
@pytest.mark.parametrize("rocks", [False, True])
def test_reads_are_right_while_threads_write_and_flush(rocks: bool, tmp_path: Path) -> None:
    below: StateStore = MemoryStateStore()
    if rocks:
        below = RocksStateStore(tmp_path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    store = ThreadedStateStore(below)
    machine = machine_on(store, records_max=700)
    plain: dict[bytes, bytes] = {}
    rng = random.Random(0)
    flushes: list[threading.Thread] = []
    for index in range(1, 1500):
        commands = [[b"SET", b"%04d" % rng.randrange(1000), b"%d" % index] for _ in range(20)]
        if rng.random() < 0.5:
            commands += [[b"DEL", b"%04d" % rng.randrange(1000)] for _ in range(10)]
        if index % 50 == 7:
            commands.insert(rng.randrange(20), [b"FLUSHDB"])
        for name, *arguments in commands:
            if name == b"FLUSHDB":
                plain.clear()
            elif name == b"DEL":
                plain.pop(arguments[0], None)
            else:
                plain[arguments[0]] = arguments[1]
        machine.apply(CommittedBatch(index, NOON, commands))
        machine.commit({b"applied": b"%d" % index})
        if index % 20 == 0:
            flushes.append(threading.Thread(target=machine.begin_flush()))
            flushes[-1].start()
        keys = [b"%04d" % rng.randrange(1000) for _ in range(20)]
        group = [(0, [b"MGET", *keys]), (0, [b"GET", keys[0]]), (0, [b"DBSIZE"])]
        expected: list[Reply] = [[plain.get(key) for key in keys], plain.get(keys[0]), len(plain)]
        assert machine.read(group, NOON, NOON) == expected
        if index % 10 == 0:
            assert keys_of(machine) == sorted(plain)
    for flush in flushes:
        flush.join()
    machine.flush()
    assert keys_of(machine_on(store, PLENTY)) == sorted(plain)
    store.close()


@given(st.lists(st.tuples(st.sampled_from([ELEMENTS, ORDERS]), st.sampled_from([0, 1, 2, 1 << 63]))))
def test_a_collection_gets_its_own_maps_whichever_was_used_before(uses):
    database = Keyspace(MemoryStateStore()).databases[3]
    for kind, number in uses:
        rows = database.rows(number) if kind == ELEMENTS else database.orders(number)
        assert rows.prefix == prefix_of(kind, 3, number)
