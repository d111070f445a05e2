"""Keys and fields of hashes vanish at their expire times, in bounded steps, and the expiry index stays
exact."""

from collections.abc import Iterator

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, rule

from respraft.keyspace.database import Database
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import (
    ELEMENTS,
    HASH,
    NEVER,
    NO_EXPIRE_TIME,
    STRING,
    decode_record,
    encode_record,
    expiry_of,
    index_expiry,
    index_placed,
    placed,
    refer,
)
from respraft.keyspace.types.hashes import Hash
from respraft.storage.state_memory import MemoryStateStore

KEYS = st.sampled_from([b"a", b"b", b"c"])
FIELDS = st.sampled_from([b"f", b"g", b"h"])
MILLISECONDS = st.integers(0, 5)
REVISION = 7


def put_fields(
    database: Database, key: bytes, fields: dict[bytes, int], expire_at: int = NO_EXPIRE_TIME
) -> None:
    """Let a key hold a small hash whose fields have a TTL."""
    new = Hash(database, 0, b"")
    for field, field_expire_at in fields.items():
        new.put(field, b"")
        new.set_expiry(field, field_expire_at)
    database.put(key, encode_record(HASH, expire_at, REVISION, new.value), database.get(key))


class ExpiryMachine(RuleBasedStateMachine):
    """A database with strings and hashes, and a clock."""

    def __init__(self) -> None:
        super().__init__()
        self.keyspace = Keyspace(MemoryStateStore())
        self.keyspace.flusher.begin()
        self.database = self.keyspace.databases[0]
        self.now_ms = 1000
        self.model: dict[bytes, tuple[int, dict[bytes, int]]] = {}
        """Expire time of each key, and of the fields that it has; NEVER for none."""

    def expire_at(self, milliseconds: int) -> int:
        return self.now_ms + milliseconds if milliseconds else NO_EXPIRE_TIME

    @rule(key=KEYS, milliseconds=MILLISECONDS, fields=st.dictionaries(FIELDS, MILLISECONDS))
    def put(self, key: bytes, milliseconds: int, fields: dict[bytes, int]) -> None:
        expire_at = self.expire_at(milliseconds)
        expiries = {field: self.expire_at(more) for field, more in fields.items()}
        if fields:
            put_fields(self.database, key, expiries, expire_at)
        else:
            record = encode_record(STRING, expire_at, REVISION, b"")
            self.database.put(key, record, self.database.get(key))
        self.model[key] = (expire_at or NEVER, {field: at or NEVER for field, at in expiries.items()})

    @rule(keys=st.lists(KEYS, min_size=1))
    def overwrite(self, keys: list[bytes]) -> None:
        self.database.set_strings(keys, [b""] * len(keys), None, [REVISION] * len(keys))
        self.model |= {key: (NEVER, {}) for key in keys}

    @rule(key=KEYS)
    def delete(self, key: bytes) -> None:
        self.database.put(key, None, self.database.get(key))
        self.model.pop(key, None)

    @rule(milliseconds=MILLISECONDS)
    def pass_time(self, milliseconds: int) -> None:
        self.now_ms += milliseconds
        for key, (expire_at, fields) in list(self.model.items()):
            left = {field: at for field, at in fields.items() if at > self.now_ms}
            self.model[key] = (expire_at, left)
            if expire_at <= self.now_ms or (fields and not left):
                del self.model[key]
        assert {key for _, key in self.database.ends_to(self.now_ms)} == set(self.records()) - set(self.model)
        while any(part.keys or part.hashes for part in self.keyspace.expire(self.now_ms, REVISION, 1)):
            pass

    def records(self) -> dict[bytes, bytes]:
        return {key[4:]: record for key, record in self.database.records.items()}

    def expected_index(self) -> Iterator[tuple[int, bytes]]:
        for key, (expire_at, fields) in self.model.items():
            field_expire_at = min(fields.values(), default=NEVER)
            if expire_at != NEVER:
                yield expire_at, placed(key)
            if field_expire_at < expire_at:
                yield field_expire_at, placed(key)

    @invariant()
    def content_is_right(self) -> None:
        found = {}
        for key, stored in self.records().items():
            fields = Hash(self.database, 0, decode_record(stored).value) if stored[0] & 0x1F == HASH else None
            names = [] if fields is None else fields.flat()[::2]
            assert fields is None or names, "an empty hash stays"
            expiries = {field: fields.expire_at(field) or NEVER for field in names} if fields else {}
            found[key] = (expiry_of(stored) or NEVER, expiries)
        assert found == self.model

    @invariant()
    def index_and_counts_are_right(self) -> None:
        entries = list(self.database.expiries.keys(self.database.first_entry))
        index = [(index_expiry(entry), index_placed(entry)) for entry in entries]
        assert index == sorted(self.expected_index())
        assert self.database.first_expiry <= min((expire_at for expire_at, _ in index), default=NEVER)
        assert self.database.count == len(self.model)
        assert self.database.expiring == sum(expire_at != NEVER for expire_at, _ in self.model.values())


TestExpiry = ExpiryMachine.TestCase
TestExpiry.settings = settings(max_examples=150, stateful_step_count=30, deadline=None)


def test_many_fields_are_removed_in_steps() -> None:
    keyspace = Keyspace(MemoryStateStore())
    keyspace.flusher.begin()
    database = keyspace.databases[0]
    fields = Hash(database, 0, b"")
    for number in range(1000):
        fields.put(b"%d" % number, b"")
        fields.set_expiry(b"%d" % number, 2000 if number else 3000)
    reference = refer(ELEMENTS, fields.collection)
    database.put(b"key", encode_record(HASH, NO_EXPIRE_TIME, 1, fields.value, reference), None)
    assert fields.places == 1000
    steps = 0
    while keyspace.expire(2000, REVISION, 100)[0].hashes:
        steps += 1
    assert steps == 10
    stored = database.get(b"key")
    assert stored is not None
    left = Hash(database, 0, decode_record(stored).value)
    assert left.flat() == [b"0", b""]
    assert keyspace.expire(3000, REVISION, 100)[0].hashes == [b"key"]
    assert database.get(b"key") is None
