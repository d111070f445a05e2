"""Large commands are divided without changing their effect, and fit the level of the cluster."""

import pytest

from respraft.migration.commands import (
    TEXT_BYTES_MAX,
    Command,
    commands_of,
    divided,
    with_expire_time,
)
from respraft.rdb.file_reader import PART_ELEMENTS, Entry, StreamParts
from respraft.rdb.streams import GroupValue, StreamNode, StreamValue
from respraft.resp.errors import ReplyError
from tests.unit.commands.keyspace import NOON_MS, Keyspace

NUMBERS = [b"%d" % number for number in range(PART_ELEMENTS + 2)]
LONG = bytes(range(251)) * (TEXT_BYTES_MAX // 251 + 1)


def as_bytes(command: Command) -> list[bytes]:
    return [arg if isinstance(arg, bytes) else b"%d" % arg for arg in command]


@pytest.mark.parametrize(
    ("args", "look"),
    [
        ([b"lpush", b"k", *NUMBERS], "LRANGE k 0 -1"),
        ([b"HSET", b"k", *NUMBERS], "HGETALL k"),
        ([b"ZADD", b"k", b"gt", b"CH", *NUMBERS], "ZRANGE k 0 -1 WITHSCORES"),
        ([b"MSET", *NUMBERS], "MGET 0 1000"),
        ([b"SET", b"k", LONG, b"NX", b"PXAT", b"4000000000000"], "GET k"),
        ([b"SETRANGE", b"k", b"3", LONG], "GET k"),
    ],
    ids=["list", "hash", "sorted set", "strings", "long string", "range"],
)
def test_the_parts_of_a_command_do_the_same(args: list[bytes], look: str) -> None:
    whole, in_parts = Keyspace(), Keyspace()
    whole.run(args)
    parts = list(map(as_bytes, divided(args)))
    assert len(parts) > 1 and max(len(arg) for part in parts for arg in part) <= TEXT_BYTES_MAX
    assert not any(isinstance(in_parts.run(part), ReplyError) for part in parts)
    assert (in_parts(look), in_parts("PEXPIRETIME k")) == (whole(look), whole("PEXPIRETIME k"))


@pytest.mark.parametrize("idempotent", ["IDMP p i", "idmpauto p"])
@pytest.mark.parametrize(("options", "length"), [("", 1), ("KEEPREF", 1), ("DELREF MAXLEN = 0", 0)])
def test_an_entry_keeps_its_id_and_its_idempotent_id(idempotent: str, options: str, length: int) -> None:
    keyspace = Keyspace()
    keyspace.machine.use_level(3)
    for part in divided(f"xadd k {idempotent} {options} {NOON_MS}-7 f v".encode().split()):
        assert not isinstance(keyspace.run(as_bytes(part)), ReplyError)
    assert (keyspace(f"XADD k {idempotent} * f v"), keyspace("XLEN k")) == (b"%d-7" % NOON_MS, length)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("HPEXPIREAT h 7 FIELDS 1 a NX", "HPEXPIREAT h 7 NX FIELDS 1 a"),
        ("hsetex fields FXX fields 1 FIELDS 1 PXAT 7", "hsetex fields FXX PXAT 7 fields 1 FIELDS 1"),
        ("HSETEX h PXAT 7 FIELDS 1 PXAT 1", "HSETEX h PXAT 7 FIELDS 1 PXAT 1"),
        ("HSETEX h FIELDS x", "HSETEX h FIELDS x"),
    ],
)
def test_options_come_before_the_fields(line: str, expected: str) -> None:
    assert list(divided(line.encode().split())) == [expected.encode().split()]


@pytest.mark.parametrize(("added", "shown"), [(1, 1), (7, 7), (2**63, -(2**63))])
def test_a_large_stream_keeps_its_count_of_added_entries(added: int, shown: int) -> None:
    entry_id = (5).to_bytes(16, "big")
    node = StreamNode(entry_id, [b"f"], [(entry_id, [b"f", b"v"])])
    parts = StreamParts(iter([node]), lambda: StreamValue([], 1, entry_id, entry_id, bytes(16), added, []))
    keyspace = Keyspace()
    keyspace.machine.use_level(3)
    for command in commands_of(Entry(database=0, key=b"k", expire_at=0, value=parts)):
        assert not isinstance(keyspace.run(as_bytes(command)), ReplyError)
    assert keyspace("XINFO STREAM k")[b"entries-added"] == shown


@pytest.mark.parametrize("option", [b"IDMP producer 1", b"MAXLEN 5 IDMPAUTO producer"])
def test_an_xadd_that_was_a_duplicate_in_the_source_adds_nothing(option):
    """A copy that lags has forgotten the idempotent id. Its own new id would be above the next ones."""
    assert list(divided((b"XADD stream %b * field value" % option).split())) == []


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("expire k 2", "PEXPIREAT k 9000"),
        ("PEXPIRE k 2", "PEXPIREAT k 7002"),
        ("SETEX k 2 v", "SET k v PXAT 9000"),
        ("PSETEX k 2 v", "SET k v PXAT 7002"),
        ("SET k EX nx ex 2", "SET k EX nx PXAT 9000"),
        ("SET k v PX 2 XX", "SET k v PXAT 7002 XX"),
        ("RESTORE k 2 absttl REPLACE", "RESTORE k 7002 absttl REPLACE ABSTTL"),
        ("RESTORE k 2 payload absttl", None),
        ("RESTORE k 0 payload", None),
        ("SET k PX KEEPTTL", None),
        ("RPUSH k v EX 2", None),
    ],
)
def test_a_relative_ttl_begins_when_the_source_has_set_it(line: str, expected: str | None) -> None:
    assert with_expire_time(line.encode().split(), 7000) == (expected or line).encode().split()


@pytest.mark.parametrize(("last", "read"), [(0, 0), (1, 1), (2, None), (3, 3), (4, None)])
def test_a_group_of_redis_6_gets_the_entries_read_that_can_be_known(last: int, read: int | None) -> None:
    ids = [number.to_bytes(16, "big") for number in range(5)]
    node = StreamNode(ids[1], [b"f"], [(each, [b"f", b"v"]) for each in ids[1:4]])
    rest = StreamValue([], 3, ids[3], ids[0], ids[0], 3, [GroupValue(b"g", ids[last], None, [], {})])
    for value in (rest._replace(nodes=[node], first_id=ids[1]), StreamParts(iter([node]), lambda: rest)):
        keyspace = Keyspace()
        for command in commands_of(Entry(0, b"k", 0, value)):
            keyspace.run(as_bytes(command))
        assert f"b'entries-read': {read}," in str(keyspace("XINFO GROUPS k"))
