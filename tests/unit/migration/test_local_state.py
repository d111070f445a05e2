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
