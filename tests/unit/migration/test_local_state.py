"""A load creates small values without commands. The result is that of their commands."""

import io
from contextlib import closing
from itertools import islice

import pytest

from respraft.backup.restore import open_state
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import revision_in
from respraft.migration.export import export
from respraft.migration.import_files import check
from respraft.migration.importer import Importer
from respraft.migration.large_keys import LargeKeys
from respraft.migration.local_state import BUFFER_BYTES, LocalState
from respraft.migration.replay import build_state
from respraft.net.client import packed
from respraft.rdb.file_reader import RdbReader
from respraft.rdb.primitives import BadValue
from respraft.rdb.values import encode_list, encode_set, encode_text
from tests.fuzz.builds import as_file, damaged_inputs
from tests.unit.commands.keyspace import NOON_MS
from tests.unit.rdb.test_file import unchecked

LATER_MS = 1 << 45


def entry(key, value, expire_at=0):
    expiry = b"\xfc" + expire_at.to_bytes(8, "little") if expire_at else b""
    return expiry + value[:1] + encode_text(key)[1:] + value[1:]


def contents(store, omissions):
    export(store, file := io.BytesIO())
    return Keyspace(store).sizes(), omissions.lines(), file.getvalue()


def loaded(directory, file):
    (directory / "file").write_bytes(file)
    _, omissions = build_state([check(directory / "file", int)], directory / "state", int, time_ms=NOON_MS)
    with closing(open_state(directory / "state")) as store:
        return contents(store, omissions)


def by_commands(directory, file):
    with closing(open_state(directory / "other")) as store:
        Importer(state := LocalState(store, NOON_MS)).load(RdbReader(io.BytesIO(file)))
        return contents(store, state.omissions)


def test_small_values_do_not_pass_through_the_row_cache(tmp_path):
    entries = [entry(b"%d" % (number % 3000), encode_text(bytes(4000))) for number in range(4000)]
    with closing(open_state(tmp_path / "state")) as store:
        state = LocalState(store, NOON_MS)
        items = RdbReader(io.BytesIO(unchecked(b"".join(entries)))).items()
        assert not list(state.take_small(items, 0))
        assert state.keyspace.cache.read_bytes == state.keyspace.cache.evicted_bytes == 0
        assert state.keyspace.databases[0].count == 3000


def test_whole_and_damaged_values_are_taken_or_left_out_as_their_commands_are(tmp_path):
    entries = []
    for number, data in enumerate(islice(damaged_inputs(0), 3000)):
        try:
            items = list((reader := RdbReader(io.BytesIO(as_file(data)))).items())
        except BadValue:
            continue
        if len(items) == 1 and data[0] < 30 and reader.position == len(as_file(data)):
            entries.append(entry(b"k%d" % (number % 700), data, (0, 0, 1, LATER_MS)[number // 7 % 4]))
    sizes, omissions, _ = found = loaded(tmp_path, file := unchecked(b"".join(entries)))
    assert found == by_commands(tmp_path, file)
    assert sizes[0][1] > 50 and len(omissions) > 50


SMALL, LARGE = encode_list([b"a"]), encode_set([b"m%d" % each for each in range(1500)], integers=False)
FLUSHING = b"".join(entry(b"%d" % each, encode_text(bytes(BUFFER_BYTES // 4))) for each in range(16))
"""After these keys, earlier ones are only in the store."""


@pytest.mark.parametrize("between", [b"", FLUSHING], ids=["buffered", "stored"])
@pytest.mark.parametrize("values", [(SMALL, LARGE), (LARGE, SMALL), (SMALL, encode_text(b"x"))], ids=range(3))
def test_the_last_value_of_a_key_that_comes_twice_counts(tmp_path, values, between):
    last = between + entry(b"k", values[1])
    file = unchecked(entry(b"k", values[0], LATER_MS) + last)
    assert loaded(tmp_path, file) == by_commands(tmp_path, unchecked(last))


def test_the_commands_of_an_aof_find_the_keys_of_its_preamble(tmp_path):
    aof = unchecked(entry(b"k", SMALL, 1) + FLUSHING) + packed(["RPUSH", "k", "b"]) + packed(["PERSIST", "k"])
    same = unchecked(entry(b"k", encode_list([b"a", b"b"])) + FLUSHING)
    assert loaded(tmp_path, aof) == by_commands(tmp_path, same)


def test_each_key_has_its_own_revision_below_all_later_ones(tmp_path):
    loaded(tmp_path, unchecked(b"".join(entry(b"%d" % n, SMALL if n % 900 else LARGE) for n in range(2500))))
    with closing(open_state(tmp_path / "state")) as store:
        keyspace = Keyspace(store)
        revisions = {revision_in(record) for _, record in keyspace.databases[0].records.items()}
        assert len(revisions) == 2500
        assert 1000 * NOON_MS <= min(revisions) < max(revisions) <= keyspace.revisions.last


@pytest.mark.parametrize(
    ("parts", "is_empty"),
    [(b"", True), (b"\2\0", True), (b"\2\0\1\0", True), (b"\2\1", False), (b"\2\0\5\1x", False)],
)
def test_a_module_that_only_counts_zero_things_has_no_data(tmp_path, parts, is_empty):
    section = b"\xf7\x81%b\2\1%b\0" % (bytes(range(8)), parts)
    assert (loaded(tmp_path, unchecked(section + entry(b"k", SMALL)))[1] == []) == is_empty


def omissions_of(directory, file):
    (directory / "file").write_bytes(file)
    return build_state([check(directory / "file", int)], directory / "state", int)


def test_empty_collections_are_skipped_in_every_encoding(tmp_path):
    listpack, ziplist = b"\7\7\0\0\0\0\0\xff", b"\x0b\x0b\0\0\0\x0a\0\0\0\0\0\xff"
    empty = [
        *[b"%c\0" % form for form in (1, 2, 3, 4, 5, 14, 18, 22)],
        *[b"%c%b" % (form, ziplist) for form in (10, 12, 13)],
        *[b"%c%b" % (form, listpack) for form in (16, 17, 20, 23)],
        *(b"\x09\2\0\xff", b"\x0b\x08\2" + bytes(7), b"\x18" + bytes(9), b"\x19" + bytes(8) + listpack),
        *(b"\x0e\2" + ziplist * 2, b"\x12\2" + (b"\2" + listpack) * 2),
    ]
    plain_node = b"\x12\1\1" + listpack
    file = b"".join(entry(b"%d" % at, value) for at, value in enumerate([*empty, plain_node]))
    keys, omissions = omissions_of(tmp_path, unchecked(file))
    assert (keys, omissions.lines(), len(omissions.remarks())) == (1, [], 1 + len(empty))
    assert omissions.remarks()[1] == "  '0' in database 0"


def test_a_member_ttl_of_keydb_is_named_with_its_key(tmp_path):
    ttl = b"\xfa\x13keydb-subexpire-key\1a\xfa\x14keydb-subexpire-when\x011"
    keys, omissions = omissions_of(tmp_path, unchecked(entry(b"k", SMALL) + ttl))
    assert keys == 1 and "KeyDB" in omissions.lines()[0] and "'k'" in omissions.lines()[1]


def test_a_string_that_exceeds_a_reply_is_loaded_and_named(tmp_path):
    lines = [("SETBIT", key, (1 << 32) - 1, 1) for key in ("bits", "gone")]
    lines += [("DEL", "gone"), ("SETRANGE", "fits", 255 << 20, "x")]
    keys, omissions = omissions_of(tmp_path, b"".join(map(packed, lines)))
    assert (keys, omissions.lines(), omissions.remarks()[1:]) == (2, [], ["  'bits' in database 0: 512 MiB"])


def test_a_key_that_grows_among_many_others_is_found_unless_it_shrinks_or_is_overwritten():
    large, value = LargeKeys(), bytes(100_000)
    for number in range(3000):
        large.see(0, [b"HSET", b"loaded", b"%d" % number, value], creates=True)
        for line in (b"rpush list", b"RPUSH queue", b"LPOP queue", b"HSET hash f", b"SET %d" % number):
            large.see(0, [*line.split(), value], creates=False)
    assert large.found.keys() == {(0, b"loaded"), (0, b"list")}


@pytest.mark.parametrize(
    ("lines", "is_whole"),
    [
        ("FLUSHDB", True),
        ("SET a 1,SELECT 0,FLUSHALL", True),
        ("MSET a 1 b 2,UNLINK a b,DEL k,SELECT 21", True),
        ("MSET a 1 b 2,DEL a k", False),
        ("SELECT 21,FLUSHDB", False),
        ("MOVE k 0,FLUSHDB", False),
        ("SWAPDB 0 20,FLUSHDB", False),
    ],
)
def test_a_database_above_15_is_no_loss_once_it_is_emptied(tmp_path, lines, is_whole):
    commands = b"".join(packed(line.split()) for line in ["SELECT 20", *lines.split(",")])
    _, omissions = omissions_of(tmp_path, unchecked(b"\xfe\x14" + entry(b"k", SMALL)) + commands)
    assert (not omissions.counts) == is_whole
