"""Streams behave as a dictionary of entries, packed and in rows; consumer groups as dictionaries of pending
entries."""

from collections.abc import Callable

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import undo
from respraft.keyspace.types import stream_groups
from respraft.keyspace.types.stream_groups import NOBODY, Group
from respraft.keyspace.types.streams import HIGHEST_ID, LOWEST_ID, Stream
from respraft.storage.state_memory import MemoryStateStore

WORDS = st.lists(
    st.sampled_from([b"a", b"b", b"", b"7", b"-5000", b"x" * 70]) | st.binary(max_size=3),
    min_size=1,
    max_size=3,
).map(lambda words: words * 2)
LARGE = st.sampled_from([[b"a", b"x" * size] for size in (300, 3000, 5000)])
STEPS = st.sampled_from([1, 1, 1, 5, 70_000, 1 << 64, (1 << 64) + 5, 1 << 90])
NAMES = st.sampled_from([b"", b"a", b"b", b"name"])


def spend_nothing(_work: int) -> None:
    """Allow any work."""


class StreamMachine(RuleBasedStateMachine):
    """Random changes, undone commands and writes to the store."""

    def __init__(self) -> None:
        super().__init__()
        self.patch = pytest.MonkeyPatch()
        self.patch.setattr(stream_groups, "_ACKNOWLEDGED_MAX", 2)
        self.keyspace = Keyspace(MemoryStateStore())
        self.keyspace.settings.store("stream-node-max-entries", 4)
        self.stream = Stream(self.keyspace.databases[0], 0, b"")
        self.entries: dict[int, list[bytes]] = {}
        self.last = 0
        self.groups: dict[bytes, dict[int, tuple[bytes | None, int, int]]] = {}
        self.consumers: dict[bytes, set[bytes]] = {}

    def teardown(self) -> None:
        self.patch.undo()

    def reopen(self) -> None:
        stream = self.stream
        self.stream = Stream(self.keyspace.databases[0], stream.collection, stream.value)

    def ids(self, data: st.DataObject) -> int:
        """Draw an id near those of the entries."""
        near = [number + by for number in self.entries for by in (-1, 0, 0, 1)]
        return data.draw(st.sampled_from([0, 1, *near, (1 << 128) - 1]))

    @rule(words=WORDS | LARGE, step=STEPS)
    def append(self, words: list[bytes], step: int) -> None:
        if self.last + step < 1 << 128:
            self.last += step
            self.stream.append(self.last.to_bytes(16, "big"), words)
            self.entries[self.last] = words

    @rule(words=WORDS, count=st.integers(2, 9))
    def append_many(self, words: list[bytes], count: int) -> None:
        for _ in range(count):
            self.append(words, 1)

    @rule(data=st.data(), count=st.integers(1, 4))
    def delete(self, data: st.DataObject, count: int) -> None:
        ids = [self.ids(data) for _ in range(count)]
        found = set(ids) & set(self.entries)
        assert self.stream.delete([number.to_bytes(16, "big") for number in ids], passes_empty=True) == len(
            found
        )
        for number in found:
            del self.entries[number]

    @rule(length=st.integers(0, 20), approximate=st.booleans(), most=st.sampled_from([0, 0, 3, 8]))
    def trim_to_length(self, length: int, approximate: bool, most: int) -> None:
        surplus = max(0, len(self.entries) - length)
        self.trimmed(
            self.stream.trim(
                spend_nothing, length=length, approximate=approximate, most=most, passes_empty=True
            ),
            surplus,
            exact=not approximate and not most,
        )

    @rule(data=st.data(), approximate=st.booleans(), most=st.sampled_from([0, 0, 3, 8]))
    def trim_before(self, data: st.DataObject, approximate: bool, most: int) -> None:
        first = self.ids(data)
        surplus = sum(number < first for number in self.entries)
        self.trimmed(
            self.stream.trim(
                spend_nothing,
                first=first.to_bytes(16, "big"),
                approximate=approximate,
                most=most,
                passes_empty=True,
            ),
            surplus,
            exact=not approximate and not most,
        )

    @rule(data=st.data(), modulus=st.integers(1, 3))
    def trim_chosen(self, data: st.DataObject, modulus: int) -> None:
        high = self.ids(data)
        chosen = [number for number in self.entries if number <= high and number % modulus == 0]
        removed = self.stream.trim_chosen(
            spend_nothing,
            lambda entry_id: int.from_bytes(entry_id, "big") % modulus == 0,
            length=0,
            high=high.to_bytes(16, "big"),
            most=0,
        )
        assert removed == len(chosen)
        for number in chosen:
            del self.entries[number]

    def trimmed(self, removed: int, surplus: int, *, exact: bool) -> None:
        assert removed == surplus if exact else removed <= surplus
        for number in sorted(self.entries)[:removed]:
            del self.entries[number]

    @rule(data=st.data(), reverse=st.booleans())
    def look(self, data: st.DataObject, reverse: bool) -> None:
        low, high = self.ids(data), self.ids(data)
        found = self.stream.entries(low.to_bytes(16, "big"), high.to_bytes(16, "big"), reverse=reverse)
        numbers = sorted((number for number in self.entries if low <= number <= high), reverse=reverse)
        assert list(found) == [(number.to_bytes(16, "big"), self.entries[number]) for number in numbers]
        assert self.stream.get(low.to_bytes(16, "big")) == self.entries.get(low)

    @rule(name=NAMES)
    def create_group(self, name: bytes) -> None:
        created = self.stream.create_group(name, LOWEST_ID, -1)
        assert (created is None) == (name in self.groups)
        self.groups.setdefault(name, {})
        self.consumers.setdefault(name, set())

    def change(self, name: bytes, change: Callable[[Group], None]) -> None:
        group = self.stream.group(name)
        assert group is not None
        change(group)
        group.save()

    @precondition(lambda self: self.groups)
    @rule(data=st.data(), consumer=NAMES, deliveries=st.integers(0, 3))
    def assign(self, data: st.DataObject, consumer: bytes, deliveries: int) -> None:
        name = data.draw(st.sampled_from(sorted(self.groups)))
        number = self.ids(data)

        def change(group: Group) -> None:
            found = group.consumer(consumer) or group.create_consumer(consumer, 5)
            group.assign(number.to_bytes(16, "big"), found, 7, deliveries)

        self.change(name, change)
        self.consumers[name].add(consumer)
        self.groups[name][number] = (consumer, 7, deliveries)

    @precondition(lambda self: self.groups)
    @rule(data=st.data())
    def release(self, data: st.DataObject) -> None:
        name = data.draw(st.sampled_from(sorted(self.groups)))
        number = self.ids(data)
        self.change(name, lambda group: group.release(number.to_bytes(16, "big"), 2))
        self.groups[name].pop(number, None)
        self.groups[name][number] = (None, 0, 2)

    @precondition(lambda self: any(self.groups.values()))
    @rule(data=st.data(), count=st.integers(1, 4))
    def acknowledge(self, data: st.DataObject, count: int) -> None:
        name = data.draw(st.sampled_from(sorted(name for name, pending in self.groups.items() if pending)))
        pending = self.groups[name]
        for number in data.draw(st.lists(st.sampled_from(sorted(pending)), min_size=1, max_size=count)):
            group = self.stream.group(name)
            assert group is not None
            assert group.acknowledge(number.to_bytes(16, "big")) == (pending.pop(number, None) is not None)
            group.save()

    @precondition(lambda self: any(self.consumers.values()))
    @rule(data=st.data())
    def delete_consumer(self, data: st.DataObject) -> None:
        name = data.draw(st.sampled_from(sorted(name for name, found in self.consumers.items() if found)))
        consumer = data.draw(st.sampled_from(sorted(self.consumers[name])))

        def change(group: Group) -> None:
            found = group.consumer(consumer)
            assert found is not None
            group.delete_consumer(found)

        self.change(name, change)
        self.consumers[name].discard(consumer)
        self.groups[name] = {at: item for at, item in self.groups[name].items() if item[0] != consumer}

    @precondition(lambda self: self.groups)
    @rule(data=st.data())
    def delete_group(self, data: st.DataObject) -> None:
        name = data.draw(st.sampled_from(sorted(self.groups)))
        group = self.stream.group(name)
        assert group is not None
        group.delete()
        del self.groups[name], self.consumers[name]

    @rule()
    def write_to_store(self) -> None:
        self.keyspace.journal.clear()
        self.keyspace.flusher.begin_flush()()
        self.reopen()

    @rule(words=WORDS)
    def undo_a_command(self, words: list[bytes]) -> None:
        before = (self.stream.collection, self.stream.value)
        self.keyspace.journal.clear()
        entries, last = dict(self.entries), self.last
        self.append_many(words, 9)
        self.stream.trim(spend_nothing, length=2)
        undo(self.keyspace.journal)
        self.entries, self.last = entries, last
        self.stream = Stream(self.keyspace.databases[0], *before)

    @invariant()
    def equals_the_model(self) -> None:
        self.reopen()
        stream = self.stream
        assert stream.length == len(self.entries)
        assert int.from_bytes(stream.first_id, "big") == min(self.entries, default=0)
        assert int.from_bytes(stream.last_id, "big") == self.last
        assert [group.name for group in stream.groups()] == sorted(self.groups)
        for group in stream.groups():
            self.equals(group, self.groups[group.name], sorted(self.consumers[group.name]))

    @staticmethod
    def equals(
        group: Group, pending: dict[int, tuple[bytes | None, int, int]], consumers: list[bytes]
    ) -> None:
        found = {
            int.from_bytes(entry.id, "big"): (
                None if entry.consumer == NOBODY else group.owner_of(entry),
                entry.delivered_ms,
                entry.deliveries,
            )
            for entry in group.pending_entries()
        }
        assert list(found.items()) == sorted(pending.items())
        assert group.pending == len(pending)
        released = [number for number, entry in pending.items() if entry[0] is None]
        assert [int.from_bytes(entry.id, "big") for entry in group.released_entries()] == released
        assert group.released == len(released)
        if group.has_time_index:
            by_time = [int.from_bytes(entry.id, "big") for entry in group.by_time()]
            assert by_time[: len(released)] == released and sorted(by_time) == sorted(pending)
            assert group.first_delivered_ms() == min((entry[1] for entry in pending.values()), default=None)
        assert [consumer.name for consumer in group.all_consumers()] == consumers
        for consumer in group.all_consumers():
            own = [number for number, entry in sorted(pending.items()) if entry[0] == consumer.name]
            assert consumer.pending == len(own)
            ids = [int.from_bytes(entry.id, "big") for entry in group.pending_entries(consumer=consumer)]
            assert ids == own


TestStream = StreamMachine.TestCase
TestStream.settings = settings(max_examples=100, stateful_step_count=30, deadline=None)


def test_entries_of_a_small_stream_need_no_rows() -> None:
    stream = Stream(Keyspace(MemoryStateStore()).databases[0], 0, b"")
    for number in range(1, 101):
        stream.append(number.to_bytes(16, "big"), [b"name", b"value"])
    assert stream.collection == 0
    stream.append(HIGHEST_ID, [b"name", b"value"])
    assert stream.collection != 0
    assert stream.nodes == 2
