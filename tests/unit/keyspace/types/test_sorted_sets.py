"""Sorted sets behave as a sorted list of scores and members, packed and in rows."""

from bisect import bisect_left
from itertools import islice

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import ranks
from respraft.keyspace.types import member_rows, sorted_sets
from respraft.keyspace.types.packed_scores import SCORE_BYTES, encode_score
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.keyspace.collection import CollectionMachine

SCORES = st.sampled_from([-1.0, 0.0, 1.0]) | st.floats(allow_nan=False)
MEMBERS = st.binary(max_size=1) | st.just(b"long" * 20)
KEYS = st.builds(lambda score, member: encode_score(score) + member, SCORES, MEMBERS)


class SortedSetMachine(CollectionMachine[SortedSet, dict[bytes, float]]):
    """Random changes, undone commands and writes to the store."""

    def __init__(self) -> None:
        limits = [
            (sorted_sets, "PACKED_MEMBERS_MAX", 6),
            (sorted_sets, "PACKED_AGAIN_MAX", 2),
            (sorted_sets, "MANY", 3),
            (sorted_sets, "RANGE_MEMBERS_MIN", 3),
            (member_rows, "_SCANNED_KEYS_MIN", 4),
            (ranks, "DISCARDED_MIN", 2),
        ]
        super().__init__(SortedSet, {}, limits)

    def entries(self) -> list[bytes]:
        return sorted(encode_score(score) + member for member, score in self.model.items())

    @rule(member=MEMBERS, score=SCORES)
    def put(self, member: bytes, score: float) -> None:
        assert self.ours.put(member, score) == self.model.get(member)
        self.model[member] = score

    @rule(members=st.dictionaries(MEMBERS, SCORES, max_size=12))
    def put_all(self, members: dict[bytes, float]) -> None:
        changed = sum(score != self.model.get(member, score) for member, score in members.items())
        assert self.ours.put_all(list(members), list(members.values())) == changed
        self.model.update(members)

    @rule(member=MEMBERS)
    def remove(self, member: bytes) -> None:
        assert self.ours.remove(member) == (self.model.pop(member, None) is not None)

    @rule(step=st.integers(1, 4), others=st.lists(MEMBERS, max_size=3))
    def remove_many(self, step: int, others: list[bytes]) -> None:
        members = list(self.model)[::step] + others
        found = self.model.keys() & members
        assert self.ours.remove_many(members) == len(found)
        self.model = {member: score for member, score in self.model.items() if member not in found}

    @rule(start=st.integers(0, 300), count=st.integers(1, 12))
    def cut(self, start: int, count: int) -> None:
        if count < len(self.model):
            start %= len(self.model) - count + 1
            self.ours.cut(start, start + count, lambda _work: None)
            for entry in self.entries()[start : start + count]:
                del self.model[entry[SCORE_BYTES:]]

    @rule(count=st.integers(1, 5), lowest=st.booleans())
    def pop(self, count: int, lowest: bool) -> None:
        expected = self.entries()[:: 1 if lowest else -1][:count]
        assert self.ours.pop(count, lowest=lowest, bulk=True) == expected
        for entry in expected:
            del self.model[entry[SCORE_BYTES:]]

    @rule(members=st.dictionaries(MEMBERS, SCORES))
    def replace(self, members: dict[bytes, float]) -> None:
        self.ours.clear()
        assert self.ours.empty
        self.ours.fill([encode_score(score) + member for member, score in members.items()])
        self.model = dict(members)

    @rule(member=MEMBERS)
    def look(self, member: bytes) -> None:
        score = self.model.get(member)
        assert self.ours.score(member) == score
        rank = None if score is None else self.entries().index(encode_score(score) + member)
        assert self.ours.rank(member) == rank

    @rule(low=KEYS, high=KEYS | st.none(), reverse=st.booleans())
    def look_between(self, low: bytes, high: bytes | None, reverse: bool) -> None:
        expected = [entry for entry in self.entries() if low <= entry and (high is None or entry < high)]
        found = list(self.ours.entries(low, high, reverse=reverse))
        assert found == (expected[::-1] if reverse else expected)
        assert self.ours.position(low) == bisect_left(self.entries(), low)

    @rule(position=st.integers(0, 300), reverse=st.booleans())
    def look_from(self, position: int, reverse: bool) -> None:
        entries = self.entries()
        if position < len(entries):
            expected = entries[position::-1] if reverse else entries[position:]
            assert list(self.ours.entries_from(position, reverse=reverse)) == expected

    @rule(count=st.integers(1, 5))
    def scan(self, count: int) -> None:
        cursor, found = self.ours.scan(0, count)
        while cursor:
            cursor, more = self.ours.scan(cursor, count)
            found += more
        assert sorted(found) == self.entries()

    @invariant()
    def sizes_are_right(self) -> None:
        assert len(self.ours) == len(self.model)


TestSortedSet = SortedSetMachine.TestCase
TestSortedSet.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


def _new() -> SortedSet:
    return SortedSet(Keyspace(MemoryStateStore()).databases[0], 0, b"")


def test_a_large_sorted_set_has_rows() -> None:
    sorted_set = _new()
    for number in range(1000):
        sorted_set.put(b"%d" % number, number)
    assert len(sorted_set.value) < 20
    assert next(sorted_set.entries_from(700))[SCORE_BYTES:] == b"700"
    assert [entry[SCORE_BYTES:] for entry in islice(sorted_set.entries(reverse=True), 2)] == [b"999", b"998"]


@pytest.mark.parametrize(
    ("members", "encoding"),
    [
        ([b"%d" % number for number in range(128)], b"listpack"),
        ([b"%064d" % number for number in range(128)], b"listpack"),
        ([b"%d" % number for number in range(129)], b"skiplist"),
        ([b"x" * 65], b"skiplist"),
    ],
)
def test_the_encoding_is_what_redis_would_have(members: list[bytes], encoding: bytes) -> None:
    one_by_one, at_once = _new(), _new()
    for member in members:
        one_by_one.put(member, 1)
    at_once.fill([encode_score(1) + member for member in members])
    assert one_by_one.encoding == at_once.encoding == encoding
    one_by_one.remove(members[0])
    assert one_by_one.encoding == encoding
