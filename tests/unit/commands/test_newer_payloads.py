"""DUMP and RESTORE with the payloads of Redis 7.4 and 8.8 and of Valkey 9."""

import shlex
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import hiredis
import pytest

from respraft.rdb.dump import seal, version_of
from respraft.rdb.listpack import encode_listpack
from respraft.rdb.primitives import encode_length, encode_string
from respraft.resp.replies import OK, RESP2, encode
from tests.unit.commands.keyspace import NOON_MS, Keyspace
from tests.unit.commands.redis_server import RedisServer

LATER: Final = 4_000_000_000_000
TTLS: Final = [f"HPEXPIREAT k {LATER + 5} FIELDS 1 a", f"HPEXPIREAT k {LATER} FIELDS 1 c"]
HASH_LOOKS: Final = ["HMGET k a b c", "HLEN k", "HPEXPIRETIME k FIELDS 3 a b c"]
STREAM: Final = [
    *[f"XADD k {number}-1 f v" for number in range(1, 5)],
    "XGROUP CREATE k g 0",
    "XREADGROUP GROUP g me COUNT 3 STREAMS k >",
    "XGROUP CREATECONSUMER k g idle",
    "XDEL k 2-1",
]
STREAM_LOOKS: Final = ["XRANGE k - +", "XPENDING k g", "XINFO GROUPS k"]
WRONG_FOOTER: Final = "ERR DUMP payload version or checksum are wrong"

VALUES: Final = {
    "set": (["SADD k a 1 b"], ["SORT k ALPHA"], 10),
    "stream": (STREAM, STREAM_LOOKS[:2], 10),
    "small hash": (["HSET k a 1 b x c y", *TTLS], HASH_LOOKS, 12),
    "large hash": (
        ["HSET k a 1 b x c y " + " ".join(f"f{n} {n}" for n in range(600)), *TTLS],
        HASH_LOOKS,
        12,
    ),
    "hash whose TTLs were removed": (["HSET k a 1 c 2", *TTLS, "HPERSIST k FIELDS 2 a c"], HASH_LOOKS, 10),
}
"""The commands that make a value, those that show it, and the oldest version that holds it."""


def program(name: str) -> Any:
    return pytest.param(name, marks=pytest.mark.requires_tool(name))


only_redis_8: Final = pytest.mark.parametrize("server", [program("redis-server-8.8")], indirect=True)


@pytest.fixture(scope="module")
def server(request: pytest.FixtureRequest) -> Iterator[RedisServer]:
    with tempfile.TemporaryDirectory() as directory, RedisServer(Path(directory), request.param) as running:
        yield running


def ask(server: RedisServer | Keyspace, line: str, *more: bytes) -> Any:
    reply = server.run([*map(str.encode, shlex.split(line)), *more])
    reader = hiredis.Reader()
    reader.feed(
        reply if isinstance(server, RedisServer) and isinstance(reply, bytes) else encode(reply, RESP2)
    )
    return reader.gets()


def at_level(level: int) -> Keyspace:
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    return keyspace


def made(server: RedisServer, lines: list[str]) -> bytes:
    for line in ["FLUSHALL", *lines]:
        assert not isinstance(ask(server, line), hiredis.ReplyError), line
    payload: bytes = ask(server, "DUMP k")
    return payload


@pytest.mark.parametrize("name", VALUES)
@pytest.mark.parametrize(
    "server", list(map(program, ["redis-server-7.4", "redis-server-8.8", "valkey-server"])), indirect=True
)
def test_a_value_is_restored_and_dumped_in_the_oldest_version(server: RedisServer, name: str) -> None:
    lines, looks, version = VALUES[name]
    payload = made(server, lines)
    expected = [ask(server, look) for look in looks]
    assert str(ask(at_level(2), "RESTORE k 0", payload)) == WRONG_FOOTER
    ours = at_level(3)
    assert ask(ours, "RESTORE k 0", payload) == b"OK"
    assert [ask(ours, look) for look in looks] == expected
    dumped = ask(ours, "DUMP k")
    assert version_of(dumped) == version
    for other in (at_level(3),) if version > 10 and version_of(payload) == 80 else (at_level(3), server):
        assert ask(other, "RESTORE k 0", dumped, b"REPLACE") == b"OK"
        assert [ask(other, look) for look in looks] == expected


@only_redis_8
@pytest.mark.parametrize(("line", "name"), [("ARSET k 0 a", "array"), ("VADD k VALUES 1 1 e", "vector set")])
def test_a_type_that_respraft_lacks_is_named(server: RedisServer, line: str, name: str) -> None:
    error = ask(at_level(3), "RESTORE k 0", made(server, [line]))
    assert str(error) == f"ERR Bad data format: respraft cannot store this {name}"


def stream_state(server: RedisServer | Keyspace) -> list[Any]:
    """Return what XADD IDMP and XNACK have stored. This claims the released entries."""
    info = ask(server, "XINFO STREAM k")
    facts = [
        pair
        for pair in zip(info[::2], info[1::2], strict=True)
        if pair[0].startswith((b"id", b"iid", b"pid"))
    ]
    owners = [(entry_id, owner, count) for entry_id, owner, _, count in ask(server, "XPENDING k g - + 9")]
    claimed = ask(server, "XREADGROUP GROUP g you CLAIM 1000000000 STREAMS k >")
    return [facts, owners, [entry[0] for entry in claimed[0][1]], ask(server, "XADD k IDMP p one * f v")]


@only_redis_8
@pytest.mark.parametrize(("lines", "version"), [([], 13), (["XNACK k g FAIL IDS 2 3-1 1-1"], 14)])
def test_idempotent_ids_and_released_entries_are_kept(
    server: RedisServer, lines: list[str], version: int
) -> None:
    adds = [f"XADD k IDMP {pair} * f v" for pair in ("p one", "q one", "p two", "p one")]
    payload = made(server, [*STREAM, "XCFGSET k IDMP-DURATION 5000 IDMP-MAXSIZE 7", *adds, *lines])
    ours = at_level(3)
    ours.now_ms = int(ask(server, "TIME")[0]) * 1000 + 1000
    assert ask(ours, "RESTORE k 0", payload) == b"OK"
    dumped, expected = ask(ours, "DUMP k"), stream_state(server)
    assert version_of(dumped) == version and len(expected[0]) == 6
    assert ask(server, "RESTORE k 0", dumped, b"REPLACE") == b"OK"
    assert stream_state(ours) == stream_state(server) == expected


@only_redis_8
def test_functions_of_a_newer_server_are_restored_from_level_3(server: RedisServer) -> None:
    ask(
        server,
        "FUNCTION LOAD REPLACE",
        b"#!lua name=l\nredis.register_function('f', function() return 7 end)",
    )
    payload, ours = ask(server, "FUNCTION DUMP"), at_level(3)
    assert str(ask(at_level(2), "FUNCTION RESTORE", payload)) == WRONG_FOOTER
    assert (ask(ours, "FUNCTION RESTORE", payload), ours("FCALL f 0")) == (b"OK", 7)


def test_dump_has_no_ttls_of_fields_below_level_3() -> None:
    ours, plain = at_level(2), at_level(2)
    for line in ("HSET k a 1 c 2", *TTLS):
        ours(line)
    assert ours.run([b"RESTORE", b"copy", b"0", ask(ours, "DUMP k")]) == OK
    assert version_of(ask(ours, "DUMP k")) == 10 and ours("HTTL copy FIELDS 1 a") == [-1]
    assert str(ask(plain, "RESTORE k 0", seal(b"\x14" + encode_string(encode_listpack([b"a"]))))) == (
        "ERR Bad data format"
    )


def early_hash(*times: int) -> bytes:
    """Return a hash as the release candidates of Redis 7.4 write it. Its fields are a, b and so on."""
    fields = [encode_length(time) + b"\x01%c\x01v" % (97 + at) for at, time in enumerate(times)]
    return seal(b"\x16" + encode_length(len(times)) + b"".join(fields), 12)


def test_expired_fields_are_not_restored() -> None:
    ours = at_level(3)
    ask(ours, "RESTORE k 0", early_hash(NOON_MS, NOON_MS + 1, 0))
    assert ours("HPTTL k FIELDS 3 a b c") == [-2, 1, -1]
    ours.now_ms += 1
    assert ours("HKEYS k") == [b"c"]
    assert ask(ours, "RESTORE k 5000", early_hash(1, NOON_MS), b"REPLACE") == b"OK"
    assert ours("DBSIZE") == 0


def test_the_early_listpack_with_ttls_is_restored() -> None:
    ours = at_level(3)
    ask(ours, "RESTORE k 0", seal(b"\x17" + encode_string(encode_listpack([b"a", 1, LATER, b"b", 2, 0])), 12))
    assert ours("HPEXPIRETIME k FIELDS 2 a b") == [LATER, -1]


@pytest.mark.parametrize("version", [15, 81])
def test_a_newer_version_fails_only_at_an_unknown_type(version: int) -> None:
    ours = at_level(3)
    assert (ask(ours, "RESTORE k 0", seal(b"\x00\x01v", version)), ours("GET k")) == (b"OK", b"v")
    assert str(ask(ours, "RESTORE other 0", seal(b"\x63\x01v", version))) == WRONG_FOOTER
