"""Lists behave as Python's lists, packed and in chunks."""

import random

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import rank_index
from respraft.keyspace.types import list_chunks, lists
from respraft.keyspace.types.lists import List
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.keyspace.collection import CollectionMachine

ELEMENTS = st.sampled_from([b"", b"a", b"b", b"\0\0\0\1a", b"x" * 30])
"""One holds the bytes with which another one is stored, and one is longer than a chunk."""

INDEXES = st.integers(0, 1 << 16)


class ListMachine(CollectionMachine[List, list[bytes]]):
    """Random changes, undone commands and writes to the store, with chunks so small that all of them
    divide."""

    def __init__(self) -> None:
        limits = [
            (lists, "CHUNK_ELEMENTS_MAX", 4),
            (lists, "CHUNK_ELEMENTS_MIN", 2),
            (lists, "CHUNK_BYTES_MAX", 25),
            (lists, "PACKED_AGAIN_MAX", 2),
            (lists, "RANGE_ROWS_MIN", 2),
            (lists, "WEIGHED_ELEMENTS_MAX", 3),
            (lists, "WEIGHED_BYTES_MAX", 40),
            (rank_index, "PAGE_PARTS", 3),
            (rank_index, "PAGE_PARTS_MAX", 4),
            (rank_index, "PAGE_PARTS_MIN", 2),
        ]
        super().__init__(List, [], limits)

    @rule(elements=st.lists(ELEMENTS, min_size=1, max_size=12), front=st.booleans())
    def push(self, elements: list[bytes], front: bool) -> None:
        self.ours.push(elements, front=front)
        self.model = elements[::-1] + self.model if front else self.model + elements

    @rule(count=st.integers(0, 8), front=st.booleans())
    def pop(self, count: int, front: bool) -> None:
        expected = self.model[:count] if front else self.model[::-1][:count]
        assert self.ours.pop(count, front=front) == expected
        self.model = self.model[count:] if front else self.model[: max(0, len(self.model) - count)]

    @rule(index=INDEXES, element=ELEMENTS)
    def set(self, index: int, element: bytes) -> None:
        if self.model:
            self.ours.set(index % len(self.model), element)
            self.model[index % len(self.model)] = element

    @rule(index=INDEXES, element=ELEMENTS)
    def insert(self, index: int, element: bytes) -> None:
        if self.model:
            self.ours.insert(index % (len(self.model) + 1), element)
            self.model.insert(index % (len(self.model) + 1), element)

    @rule(element=ELEMENTS, count=st.integers(1, 5), reverse=st.booleans())
    def remove(self, element: bytes, count: int, reverse: bool) -> None:
        found = [index for index, other in enumerate(self.model) if other == element]
        found = found[-count:] if reverse else found[:count]
        assert self.ours.remove(element, count, reverse=reverse) == len(found)
        self.model = [other for index, other in enumerate(self.model) if index not in found]

    @rule(start=INDEXES, length=st.integers(0, 30))
    def trim(self, start: int, length: int) -> None:
        start %= len(self.model) + 1
        self.ours.trim(start, start + length)
        self.model = self.model[start : start + length]

    @rule(start=INDEXES, length=st.integers(0, 30))
    def cut(self, start: int, length: int) -> None:
        start %= len(self.model) + 1
        self.ours.cut(start, start + length, lambda _work: None)
        self.model = self.model[start : start + length]

    @rule(element=ELEMENTS, reverse=st.booleans(), most=st.none() | st.integers(0, 10))
    def find(self, element: bytes, reverse: bool, most: int | None) -> None:
        numbered = list(enumerate(self.model))
        searched = (numbered[::-1] if reverse else numbered)[:most]
        expected = [index for index, other in searched if other == element]
        assert list(self.ours.find(element, reverse=reverse, most=most)) == expected

    @rule(start=INDEXES, length=st.integers(0, 10))
    def look(self, start: int, length: int) -> None:
        start %= len(self.model) + 1
        assert list(self.ours.elements(start, start + length)) == self.model[start : start + length]
        if start < len(self.model):
            assert self.ours.get(start) == self.model[start]

    @invariant()
    def it_has_the_same_elements(self) -> None:
        assert len(self.ours) == len(self.model)
        assert list(self.ours.elements()) == self.model

    @invariant()
    def no_row_is_left_behind(self) -> None:
        if self.ours.collection:
            chunks = self.keyspace.databases[0].rows(self.ours.collection).items()
            assert sum(len(list_chunks.unpack(chunk)) for _, chunk in chunks) == len(self.model)


TestList = ListMachine.TestCase
TestList.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


def test_a_long_list_behaves_like_a_python_list() -> None:
    rng = random.Random(1)
    ours = List(Keyspace(MemoryStateStore()).databases[0], 0, b"")
    model: list[bytes] = []
    for number in range(20_000):
        index = rng.randrange(len(model) + 1)
        if number < 1000:
            ours.push([b"%d" % number])
            model.append(b"%d" % number)
        else:
            ours.insert(index, b"%d" % number)
            model.insert(index, b"%d" % number)
    assert list(ours.elements()) == model
    ours.trim(9000, 9500)
    assert list(ours.elements()) == model[9000:9500]


def test_a_queue_keeps_few_rows() -> None:
    keyspace = Keyspace(MemoryStateStore())
    ours = List(keyspace.databases[0], 0, b"")
    ours.push([b"%d" % number for number in range(1000)])
    for number in range(1000, 20_000):
        ours.push([b"%d" % number])
        assert ours.pop(1, front=True) == [b"%d" % (number - 1000)]
    assert len(list(keyspace.databases[0].rows(ours.collection).keys())) <= 10


def test_inserted_elements_stay_in_order_when_chunks_and_pages_divide(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(lists, "CHUNK_BYTES_MAX", 100)
    monkeypatch.setattr(rank_index, "PAGE_PARTS_MAX", 4)
    rng = random.Random(1)
    ours = List(Keyspace(MemoryStateStore()).databases[0], 0, b"")
    model: list[bytes] = []
    for number in range(500):
        element = b"%d" % number * rng.choice([1, 1, 1, 30])
        index = rng.randrange(len(model) + 1)
        ours.insert(index, element)
        model.insert(index, element)
        assert list(ours.elements()) == model


def test_the_record_says_how_many_elements_are_left_after_a_removal() -> None:
    database = Keyspace(MemoryStateStore()).databases[0]
    ours = List(database, 0, b"")
    ours.push([b"a", b"b", b"c"] * 100)
    assert ours.remove(b"b", 70) == 70
    assert len(List(database, ours.collection, ours.value)) == 230
