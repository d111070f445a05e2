"""What a command function sees through its Context: records of any type, order, SCAN, RANDOMKEY, undo."""

import random
from collections import Counter
from zlib import crc32

import pytest

from respraft.engine.budget import READ_WORK_MAX
from respraft.engine.context import Context
from respraft.engine.effects import ALL_EFFECTS, GENERIC_EVENT, STRING_EVENT
from respraft.engine.key_scan import all_keys, random_key, scan_keys
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.ordered_map import undo
from respraft.keyspace.rows.record import (
    ELEMENTS,
    INLINE_BYTES_MAX,
    NO_EXPIRE_TIME,
    PLACES,
    STRING,
    VALUES,
    Record,
    decode_record,
    encode_record,
    expiry_of,
    number_of,
    refer,
    revision_in,
)
from respraft.resp.errors import ReplyError
from respraft.storage.state_memory import MemoryStateStore

NOON = 1_700_000_000_000
HASH = 9  # Some type that is not a string's.

# Two words with the same CRC-32, and so one place in the keyspace's order.
TWINS = (b"buckeroo", b"plumless")


class Session:
    """A context over a store, and what the machine does around it."""

    def __init__(self) -> None:
        self.store = MemoryStateStore()
        self.keyspace = Keyspace(self.store)
        self.context = Context(self.keyspace, random.Random(0))
        self.context.now_ms = self.context.log_time_ms = NOON
        self.context.revision = 1 << 20
        self.context.is_write = True

    def commit(self) -> None:
        self.keyspace.journal.clear()
        self.keyspace.flusher.commit({})
        self.keyspace.flusher.begin_flush()()


@pytest.fixture
def session() -> Session:
    return Session()


@pytest.fixture
def context(session: Session) -> Context:
    return session.context


def parts_of(record: Record | None) -> tuple[int, int, int, bytes, bytes]:
    assert record is not None
    return record.type, record.expire_at, record.revision, record.reference, record.value


def put_hash(context: Context, key: bytes, expire_at: int = 0) -> None:
    old = context.data.get(key)
    context.data.put(key, encode_record(HASH, expire_at, 7, b"meta"), old)


@pytest.mark.parametrize("expire_at", [0, 1, NOON, (1 << 63) - 1])
@pytest.mark.parametrize("value", [b"", b"x", bytes(range(256))])
def test_records_survive_their_encoding(expire_at: int, value: bytes) -> None:
    revision = (1 << 63) | 5
    stored = encode_record(HASH, expire_at, revision, value)
    assert parts_of(decode_record(stored)) == (HASH, expire_at, revision, b"", value)
    assert (expiry_of(stored), revision_in(stored), number_of(stored)) == (expire_at, revision, 0)
    assert number_of(encode_record(HASH, expire_at, 1, value, refer(ELEMENTS, revision))) == revision


def test_a_record_shows_type_ttl_revision_and_value(context: Context) -> None:
    context.set_string(b"a", b"1", expire_at=NOON + 5)
    context.revision = (1 << 20) | 1
    context.set_string(b"b", b"2")
    assert parts_of(context.find(b"a")) == (STRING, NOON + 5, 1 << 20, b"", b"1")
    assert parts_of(context.find(b"b")) == (STRING, 0, (1 << 20) | 1, b"", b"2")
    assert context.find(b"c") is None


@pytest.mark.parametrize("expire_at", [0, NOON + 1])
def test_a_string_is_asked_of_another_type(context: Context, expire_at: int) -> None:
    put_hash(context, b"h", expire_at)
    with pytest.raises(
        ReplyError, match="^WRONGTYPE Operation against a key holding the wrong kind of value$"
    ):
        context.get_string(b"h")
    context.now_ms = context.log_time_ms = NOON + 1
    if expire_at:
        assert context.get_string(b"h") is None


def test_ttls_are_kept_where_only_the_value_changes(context: Context) -> None:
    put_hash(context, b"h", NOON + 10)
    context.set_string(b"h", b"1", expire_at=NOON + 10)
    context.replace_string(b"h", b"other")
    assert parts_of(context.find(b"h")) == (STRING, NOON + 10, 1 << 20, b"", b"other")
    context.replace_string(b"new", b"1")
    assert parts_of(context.find(b"new")) == (STRING, 0, 1 << 20, b"", b"1")
    context.set_string(b"h", b"s")
    assert parts_of(context.find(b"h")) == (STRING, 0, 1 << 20, b"", b"s")


def test_ttls_come_and_go_and_one_in_the_past_removes_the_key(context: Context) -> None:
    put_hash(context, b"h")
    context.set_expiry(b"h", NOON + 1)
    assert parts_of(context.find(b"h")) == (HASH, NOON + 1, 1 << 20, b"", b"meta")
    context.set_expiry(b"h", 0)
    assert parts_of(context.find(b"h")) == (HASH, 0, 1 << 20, b"", b"meta")
    context.set_expiry(b"h", NOON)
    assert not context.exists(b"h")
    context.set_string(b"a", b"1")
    context.set_string(b"a", b"1", expire_at=NOON)
    assert not context.exists(b"a")
    assert context.count() == 0
    with pytest.raises(ReplyError, match="no such key"):
        context.set_expiry(b"a", NOON + 1)


def test_rename_and_copy_take_type_and_ttl_along(session: Session, context: Context) -> None:
    put_hash(context, b"h", NOON + 10)
    context.set_string(b"target", b"overwritten")
    context.rename(b"h", b"target")
    assert parts_of(context.find(b"target")) == (HASH, NOON + 10, 1 << 20, b"", b"meta")
    assert not context.exists(b"h")
    context.copy(b"target", b"h", target_database=4)
    assert context.exists_in(4, b"h") and not context.exists(b"h")
    assert [data.count for data in session.keyspace.databases[:5]] == [1, 0, 0, 0, 1]
    context.rename(b"target", b"target")
    assert context.exists(b"target")
    for refused in (context.rename, context.copy):
        with pytest.raises(ReplyError, match="no such key"):
            refused(b"missing", b"target")


def test_keys_are_in_the_order_of_their_hash_whether_committed_or_not(
    session: Session, context: Context
) -> None:
    names = [b"key:%d" % number for number in range(200)] + list(TWINS)
    for name in names[::2]:
        context.set_string(name, b"old")
    context.delete(names[0])
    session.commit()
    for name in names[1::2]:
        context.set_string(name, b"new")
    context.delete(names[2])
    context.set_string(names[4], b"again")
    context.delete(names[1])
    gone = {names[0], names[1], names[2]}
    expected = sorted((name for name in names if name not in gone), key=lambda name: (crc32(name), name))
    assert list(all_keys(context)) == expected
    context.set_string(names[0], b"back")
    assert set(all_keys(context)) == {*expected, names[0]}
    context.clear(0)
    context.set_string(b"only", b"1")
    assert list(all_keys(context)) == [b"only"]
    undo(session.keyspace.journal)
    assert len(list(all_keys(context))) == len(names) // 2 - 1


def test_keys_are_bounded_work(context: Context) -> None:
    for number in range(10):
        context.set_string(b"%d" % number, b"1")
    context.budget.begin_read(is_script=False)
    context.budget.spend(READ_WORK_MAX - 19)
    assert len(list(all_keys(context))) == 10
    with pytest.raises(ReplyError, match="too much work"):
        list(all_keys(context))


def scan_all(context: Context, count: int) -> list[list[bytes]]:
    pages: list[list[bytes]] = []
    cursor = 0
    while True:
        cursor, found = scan_keys(context, cursor, count)
        pages.append(found)
        if not cursor:
            return pages
        assert 0 < cursor < PLACES


@pytest.mark.parametrize("count", [1, 7, 1000])
def test_a_scan_returns_every_key_once(context: Context, count: int) -> None:
    names = {b"key:%d" % number for number in range(300)} | set(TWINS)
    for name in names:
        context.set_string(name, b"1")
    pages = scan_all(context, count)
    found = [key for page in pages for key in page]
    assert len(found) == len(set(found)) and set(found) == names
    assert all(len(page) <= count + 1 for page in pages)


def test_keys_that_stay_are_returned_whatever_else_comes_and_goes(session: Session, context: Context) -> None:
    staying = {b"stay:%d" % number for number in range(200)}
    for name in staying:
        context.set_string(name, b"1")
    rng = random.Random(3)
    seen: Counter[bytes] = Counter()
    cursor = 0
    while True:
        cursor, found = scan_keys(context, cursor, 10)
        seen.update(found)
        if not cursor:
            break
        for _ in range(20):
            context.set_string(b"pass:%d" % rng.randrange(100), b"1")
            context.delete(b"pass:%d" % rng.randrange(100))
        context.set_string(rng.choice(sorted(staying)), b"2")
        if rng.random() < 0.3:
            session.commit()
    assert {name for name in seen if name in staying} == staying
    assert all(seen[name] == 1 for name in staying)


def test_keys_of_one_place_are_returned_together(context: Context) -> None:
    assert crc32(TWINS[0]) == crc32(TWINS[1])
    for name in TWINS:
        context.set_string(name, b"1")
    assert scan_keys(context, 0, 1) == (0, list(TWINS))


@pytest.mark.parametrize("cursor", [-1, PLACES, (1 << 64) - 1])
def test_a_cursor_past_the_last_place_is_the_end(context: Context, cursor: int) -> None:
    context.set_string(b"a", b"1")
    assert scan_keys(context, cursor, 10) == (0, [])
    assert scan_keys(context, PLACES - 1, 10) == (0, [])


def test_expired_keys_are_not_in_keys_scan_or_random_key(context: Context) -> None:
    for number in range(50):
        context.set_string(b"%d" % number, b"1", expire_at=NOON + 1 + number % 2)
    context.now_ms = context.log_time_ms = NOON + 1
    odd = {b"%d" % number for number in range(1, 50, 2)}
    assert set(all_keys(context)) == odd
    assert {key for page in scan_all(context, 5) for key in page} == odd
    assert {random_key(context) for _ in range(50)} <= odd
    context.now_ms = context.log_time_ms = NOON + 2
    assert random_key(context) is None
    assert context.count() == 50


def test_a_random_key_is_found_behind_many_expired_ones(context: Context) -> None:
    for number in range(200):
        context.set_string(b"%d" % number, b"1", expire_at=NOON + 1)
    context.set_string(b"alive", b"1")
    context.now_ms = context.log_time_ms = NOON + 1
    context.revision = 0  # A read: the draws differ.
    assert {random_key(context) for _ in range(20)} == {b"alive"}


@pytest.mark.parametrize("number", [1, 2, 10, 100])
def test_random_keys_are_spread_over_the_keyspace(context: Context, number: int) -> None:
    for at in range(number):
        context.set_string(b"key:%d" % at, b"1")
    context.is_write = False
    drawn = Counter(random_key(context) for _ in range(100 * number))
    assert len(drawn) == number
    assert max(drawn.values()) < 400


def test_an_empty_keyspace_has_no_random_key(context: Context) -> None:
    assert random_key(context) is None


def test_undo_takes_back_the_clearing_of_databases(session: Session, context: Context) -> None:
    for database in (0, 3):
        context.use(database)
        context.set_string(b"committed", b"1", expire_at=NOON + 50)
    session.commit()
    context.set_string(b"pending", b"2")
    session.keyspace.journal.clear()
    context.clear()
    context.set_string(b"committed", b"new")
    assert context.count() == 1
    undo(session.keyspace.journal)
    assert parts_of(context.find(b"committed")) == (STRING, NOON + 50, 1 << 20, b"", b"1")
    assert context.get_string(b"pending") == b"2"
    assert context.exists_in(0, b"committed")
    assert [data.count for data in session.keyspace.databases[:4]] == [1, 0, 0, 2]
    before = dict(session.store.iterate(b"", b"\xff"))
    session.commit()
    after = dict(session.store.iterate(b"", b"\xff"))
    assert len(after) == len(before) + 1


@pytest.mark.parametrize("place", ["lately", "stored", "fetched"])
@pytest.mark.parametrize("way", ["alone", "among many", "deleted"])
def test_a_large_value_goes_with_its_record_wherever_that_was_found(
    session: Session, context: Context, place: str, way: str
) -> None:
    context.set_string(b"a", bytes(INLINE_BYTES_MAX + 1))
    session.commit()
    assert len(list(session.store.keys(VALUES, b"w"))) == 1
    if place != "lately":  # What is handed over next lets the record go from memory.
        context.set_string(b"b", b"")
        session.commit()
    if place == "fetched":
        context.get_string(b"a")
    if way == "alone":
        context.set_string(b"a", b"small")
    elif way == "among many":
        context.data.set_strings([b"a", b"b"], [b"small", b"small"], None, [1, 2])
    else:
        context.delete(b"a")
    session.commit()
    assert list(session.store.keys(VALUES, b"w")) == []
    assert context.get_string(b"a") == (None if way == "deleted" else b"small")


@pytest.mark.parametrize("others", ["none expires", "others expire", "it expires"])
def test_plain_sets_over_large_values_do_not_read_them(
    session: Session, context: Context, monkeypatch: pytest.MonkeyPatch, others: str
) -> None:
    data = context.data
    expire_at = NOON + 5 if others == "it expires" else NO_EXPIRE_TIME
    context.set_string(b"a", bytes(INLINE_BYTES_MAX + 1), expire_at=expire_at)
    session.commit()
    context.set_string(b"b", b"", expire_at=NOON + 9 if others == "others expire" else NO_EXPIRE_TIME)
    session.commit()
    data.records.drop_cache()
    read: list[bytes | None] = []
    get_many = MemoryStateStore.get_many

    def spy(store: MemoryStateStore, keys: list[bytes]) -> list[bytes | None]:
        read.extend(rows := get_many(store, keys))
        return rows

    monkeypatch.setattr(MemoryStateStore, "get_many", spy)
    data.set_strings([b"a", b"c"], [b"small", b"small"], None, [1, 2])
    assert any(read)
    assert max(len(row or b"") for row in read) < 40
    assert (data.count, data.expiring) == (3, int(others == "others expire"))
    session.commit()
    assert list(session.store.keys(VALUES, b"w")) == []


@pytest.mark.parametrize("expire_at", [NO_EXPIRE_TIME, NOON + 5])
def test_strings_count_the_same_whether_they_are_set_alone_or_in_a_batch(expire_at: int) -> None:
    """The sum decides whether a later command of the entry is refused. So all nodes need the same sum."""
    sessions = Session(), Session()
    alone, together = (session.context for session in sessions)
    keys, values = [b"a", b"b", b"a"], [b"small", bytes(INLINE_BYTES_MAX + 1), b""]
    for key, value in zip(keys, values, strict=True):
        alone.set_string(key, value, expire_at=expire_at)
    together.data.set_strings(keys, values, [expire_at] * 3 if expire_at else None, [1, 2, 3])
    assert sessions[0].keyspace.written_bytes == sessions[1].keyspace.written_bytes > 0


def test_undo_takes_back_the_effects_of_a_command(session: Session, context: Context) -> None:
    context.effects.wanted = ALL_EFFECTS
    context.set_string(b"k", b"v")
    context.notify(STRING_EVENT, "set", b"k")
    session.commit()
    context.delete(b"k")
    context.notify(GENERIC_EVENT, "del", b"k")
    undo(session.keyspace.journal)
    assert [effect.event for effect in context.effects.take()] == ["set"]


def test_reads_have_no_effects(context: Context) -> None:
    context.effects.wanted = ALL_EFFECTS
    context.is_write = False
    context.notify(GENERIC_EVENT, "touch", b"k")
    assert context.effects.take() == []
