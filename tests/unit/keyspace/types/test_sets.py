"""Sets behave as Python's sets, packed and in rows."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import ranks
from respraft.keyspace.types import member_rows, sets
from respraft.keyspace.types.sets import Set
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.keyspace.collection import CollectionMachine

INTEGERS = st.integers(-(1 << 63), (1 << 63) - 1) | st.integers(-3, 3)
MEMBERS = INTEGERS.map(lambda integer: b"%d" % integer)
WORDS = MEMBERS | st.binary(max_size=1) | st.sampled_from([b"01", b"-0", b"9" * 19, b"long" * 20])


class SetMachine(CollectionMachine[Set, set[bytes]]):
    """Random changes, undone commands and writes to the store."""

    def __init__(self) -> None:
        limits = [
            (sets, "PACKED_MEMBERS_MAX", 6),
            (sets, "PACKED_AGAIN_MAX", 2),
            (sets, "PACKED_INTEGERS_MAX", 8),
            (member_rows, "MANY", 3),
            (member_rows, "_SCANNED_KEYS_MIN", 4),
            (ranks, "DISCARDED_MIN", 2),
        ]
        super().__init__(Set, set(), limits)

    @rule(member=MEMBERS)
    def add_integer(self, member: bytes) -> None:
        self.add(member)

    @rule(member=WORDS)
    def add(self, member: bytes) -> None:
        assert self.ours.add(member) == (member not in self.model)
        self.model.add(member)

    @rule(members=st.lists(WORDS, max_size=12))
    def add_all(self, members: list[bytes]) -> None:
        assert self.ours.add_all(members) == len(set(members) - self.model)
        self.model.update(members)

    @rule(member=WORDS)
    def remove(self, member: bytes) -> None:
        assert self.ours.remove(member) == (member in self.model)
        self.model.discard(member)

    @rule(step=st.integers(1, 4), others=st.lists(WORDS, max_size=3))
    def remove_many(self, step: int, others: list[bytes]) -> None:
        members = sorted(self.model)[::step] + others
        assert self.ours.remove_many(members) == len(self.model.intersection(members))
        self.model.difference_update(members)

    @rule(members=st.lists(WORDS, max_size=3))
    def look(self, members: list[bytes]) -> None:
        expected = [member in self.model for member in members]
        assert self.ours.contains_each(members) == expected
        assert [member in self.ours for member in members] == expected

    @rule(count=st.integers(1, 5))
    def scan(self, count: int) -> None:
        cursor, found = self.ours.scan(0, count)
        while cursor:
            cursor, more = self.ours.scan(cursor, count)
            found += more
        assert sorted(found) == sorted(self.model)

    @rule(most=st.sampled_from([0, 4, 12, 512]))
    def change_setting(self, most: int) -> None:
        self.end_command()
        self.keyspace.settings.store("set-max-intset-entries", most)

    @invariant()
    def content_is_right(self) -> None:
        assert len(self.ours) == len(self.model)
        members = list(self.ours.members())
        assert sorted(members) == sorted(self.model)
        positions = [position for position in range(len(members)) for _ in range(position % 3)]
        assert self.ours.members_at(positions) == [members[position] for position in positions]


TestSet = SetMachine.TestCase
TestSet.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


def _new(members: list[bytes]) -> Set:
    new = Set(Keyspace(MemoryStateStore()).databases[0], 0, b"")
    for member in members:
        new.add(member)
    return new


def test_integers_are_in_order() -> None:
    assert list(_new([b"10", b"9", b"-1"]).members()) == [b"-1", b"9", b"10"]


def test_positions_of_a_large_set_may_be_far_apart() -> None:
    large = _new([b"member %d" % number for number in range(1000)])
    members = list(large.members())
    positions = [0, 0, 1, 127, 128, 129, 700, 999]
    assert large.members_at(positions) == [members[position] for position in positions]


@pytest.mark.parametrize(
    ("members", "encoding"),
    [
        ([b"%d" % number for number in range(512)], b"intset"),
        ([b"%d" % number for number in range(513)], b"hashtable"),
        ([b"1", b"01"], b"hashtable"),
        ([b"%d" % (1 << 63)], b"hashtable"),
    ],
)
def test_the_encoding_is_what_redis_would_have(members: list[bytes], encoding: bytes) -> None:
    new = _new(members)
    assert new.encoding == encoding
    new.remove(members[-1])
    assert new.encoding == encoding


def test_an_intset_may_be_too_large_for_its_record() -> None:
    new = _new([])
    database = new._database
    database.settings.store("set-max-intset-entries", 2000)
    members = [b"%d" % number for number in range(2000)]
    for member in members:
        new.add(member)
    assert new.collection != 0
    assert new.encoding == b"intset"
    for member in members[10:]:
        new.remove(member)
    assert new.collection == 0
    assert new.encoding == b"intset"
    new.fill(members)
    assert new.encoding == b"intset"
    new.add(b"2000")
    assert new.encoding == b"hashtable"
