"""Hashes behave as a dictionary whose entries may expire, packed and in rows."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import invariant, rule

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import ranks
from respraft.keyspace.rows.record import NEVER
from respraft.keyspace.types import hashes, member_rows
from respraft.keyspace.types.hashes import Hash
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.keyspace.collection import CollectionMachine

WORDS = st.binary(max_size=1) | st.sampled_from([b"a", b"b", b"c", b"long" * 20])


class HashMachine(CollectionMachine[Hash, dict[bytes, tuple[bytes, int]]]):
    """Random changes, time that passes, undone commands and writes to the store."""

    now_ms = 1000

    def __init__(self) -> None:
        limits = [
            (hashes, "PACKED_FIELDS_MAX", 6),
            (hashes, "PACKED_AGAIN_MAX", 2),
            (member_rows, "MANY", 3),
            (ranks, "DISCARDED_MIN", 2),
        ]
        super().__init__(Hash, {}, limits)

    def begin_command(self) -> None:
        super().begin_command()
        self.ours.hide(self.now_ms)

    @rule(field=WORDS, value=WORDS, keep_ttl=st.booleans())
    def put(self, field: bytes, value: bytes, keep_ttl: bool) -> None:
        _, expire_at = self.model.get(field, (b"", 0))
        assert self.ours.put(field, value, keep_ttl=keep_ttl) == (field not in self.model)
        self.model[field] = (value, expire_at if keep_ttl else 0)

    @rule(pairs=st.lists(st.tuples(WORDS, WORDS), max_size=12))
    def put_all(self, pairs: list[tuple[bytes, bytes]]) -> None:
        new = dict(pairs)
        assert self.ours.put_all([word for pair in pairs for word in pair]) == len(new.keys() - self.model)
        self.model.update({field: (value, 0) for field, value in new.items()})

    @rule(field=WORDS)
    def remove(self, field: bytes) -> None:
        assert self.ours.remove(field) == (self.model.pop(field, None) is not None)

    @rule(step=st.integers(1, 4), others=st.lists(WORDS, max_size=3))
    def remove_many(self, step: int, others: list[bytes]) -> None:
        fields = sorted(self.model)[::step] + others
        assert self.ours.remove_many(fields) == len(self.model.keys() & fields)
        for field in fields:
            self.model.pop(field, None)

    @rule(field=WORDS, milliseconds=st.integers(0, 4))
    def set_expiry(self, field: bytes, milliseconds: int) -> None:
        if field in self.model:
            expire_at = milliseconds and self.now_ms + milliseconds
            self.ours.set_expiry(field, expire_at)
            self.model[field] = (self.model[field][0], expire_at)

    @rule(fields=st.lists(WORDS, max_size=3))
    def look(self, fields: list[bytes]) -> None:
        expected = [self.model[field][0] if field in self.model else None for field in fields]
        assert self.ours.get_many(fields) == expected
        assert [self.ours.get(field) for field in fields] == expected
        for field in set(fields) & set(self.model):
            assert self.ours.expire_at(field) == self.model[field][1]

    @rule(count=st.integers(1, 5))
    def scan(self, count: int) -> None:
        cursor, found = self.ours.scan(0, count)
        while cursor:
            cursor, more = self.ours.scan(cursor, count)
            found += more
        assert len(found) == len(self.model)
        assert dict(found) == {field: value for field, (value, _) in self.model.items()}

    @rule(most=st.integers(1, 3))
    def pass_time(self, most: int) -> None:
        """Let a millisecond pass, and delete a part of what has expired then."""
        self.end_command()
        self.now_ms += 1
        self.model = {field: item for field, item in self.model.items() if not 0 < item[1] <= self.now_ms}
        self.begin_command()
        places = self.ours.places
        removed = self.ours.remove_expired(self.now_ms, most)
        assert self.ours.places == places - removed
        self.end_command()

    @invariant()
    def content_is_right(self) -> None:
        assert len(self.ours) == len(self.model)
        assert self.ours.empty == (not self.model)
        assert dict(self.ours.items()) == {field: value for field, (value, _) in self.model.items()}
        assert sorted(self.ours.flat()) == sorted(
            word for field, (value, _) in self.model.items() for word in (field, value)
        )
        assert len(self.ours.items_at(list(range(self.ours.places)))) == len(self.model)
        next_expiry = min((expire_at for _, expire_at in self.model.values() if expire_at), default=NEVER)
        if self.ours.first_expiry > self.now_ms:
            assert self.ours.first_expiry == next_expiry


TestHash = HashMachine.TestCase
TestHash.settings = settings(max_examples=100, stateful_step_count=40, deadline=None)


def _new() -> Hash:
    return Hash(Keyspace(MemoryStateStore()).databases[0], 0, b"")


def test_the_value_does_not_depend_on_earlier_expire_times() -> None:
    """Nodes compare their rows, and other releases change expire times in another way."""
    values = []
    for earlier_expiries in ((), (5,), (20,), (20, 5)):
        fields = _new()
        for name in (b"a", b"b", b"c"):
            fields.put(name, b"value")
        fields.set_expiry(b"b", 10)
        for expire_at in (*earlier_expiries, 15):
            fields.set_expiry(b"a", expire_at)
        values.append(fields.value)
    assert values == values[:1] * len(values)


def test_a_large_hash_has_rows() -> None:
    fields = _new()
    for number in range(1000):
        fields.put(b"%d" % number, b"value")
    assert len(fields.value) < 20
    assert len(fields) == 1000


def test_a_small_hash_keeps_the_order_of_its_fields() -> None:
    fields = _new()
    for field in (b"c", b"a", b"b", b"c"):
        fields.put(field, field)
    assert fields.flat() == [b"c", b"c", b"a", b"a", b"b", b"b"]


def test_a_field_that_looks_like_a_part_of_another_one_is_not_confused_with_it() -> None:
    fields = _new()
    fields.put(b"field", b"\0\1x\0\1y")
    assert fields.get(b"x") is None
    assert fields.put(b"x", b"z")
    assert fields.flat() == [b"field", b"\0\1x\0\1y", b"x", b"z"]


@pytest.mark.parametrize(
    ("items", "encoding"),
    [
        ([(b"%d" % number, b"") for number in range(512)], b"listpack"),
        ([(b"%064d" % number, b"%064d" % number) for number in range(128)], b"listpack"),
        ([(b"%d" % number, b"") for number in range(513)], b"hashtable"),
        ([(b"x" * 65, b"")], b"hashtable"),
        ([(b"", b"x" * 65)], b"hashtable"),
    ],
)
def test_the_encoding_is_what_redis_would_have(items: list[tuple[bytes, bytes]], encoding: bytes) -> None:
    fields = _new()
    for field, value in items:
        fields.put(field, value)
    assert fields.encoding == encoding
    fields.put(items[0][0], b"")
    fields.remove(items[0][0])
    assert fields.encoding == encoding
