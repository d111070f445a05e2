"""Redis 7.4 and this server restore the streams that the other one dumps. DUMP has the bytes of Redis 7.0.
Damaged payloads are refused and change nothing."""

import random
from collections.abc import Iterator
from typing import Any, Final

import hiredis
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.rdb.dump import seal, unseal, version_of
from respraft.rdb.listpack import encode_listpack
from respraft.rdb.primitives import encode_string, spend_nothing
from respraft.rdb.streams import FORM, FORM_BEFORE_7, encode_stream
from respraft.rdb.values import decode_value, version_for
from respraft.rdb.versions import REDIS_7_0
from respraft.resp.replies import RESP2, encode
from tests.unit.commands.keyspace import Keyspace
from tests.unit.commands.lines.streams import STREAMS, large_stream
from tests.unit.commands.redis_server import FROZEN, REFERENCE, RedisServer, reference

requires_redis: Final = pytest.mark.requires_tool(REFERENCE)

KEY: Final = b"a"
LOOKS: Final = ([b"XINFO", b"STREAM", KEY, b"FULL", b"COUNT", b"0"], [b"XINFO", b"GROUPS", KEY])

START: Final = [
    [b"XADD", KEY, b"1-1", b"name", b"value"],
    [b"XADD", KEY, b"1-2", b"name", b"-5", b"other", b"12"],
    [b"XADD", KEY, b"2-0", b"name", b"x" * 100],
    [b"XADD", KEY, b"3-300", b"", b""],
    [b"XGROUP", b"CREATE", KEY, b"g", b"0"],
    [b"XGROUP", b"CREATE", KEY, b"7", b"2-0", b"ENTRIESREAD", b"3"],
    [b"XGROUP", b"CREATECONSUMER", KEY, b"g", b"idle"],
    [b"XREADGROUP", b"GROUP", b"g", b"me", b"COUNT", b"2", b"STREAMS", KEY, b">"],
    [b"XREADGROUP", b"GROUP", b"g", b"you", b"STREAMS", KEY, b">"],
    [b"XACK", KEY, b"g", b"1-1"],
]
"""Commands that make a stream of each kind of entry, with groups."""


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with reference(REFERENCE) as server:
        yield server


class Ours(Keyspace):
    """Answers with the bytes that a client gets."""

    def __init__(self, level: int = FEATURE_LEVEL) -> None:
        super().__init__()
        self.machine.use_level(level)

    def answer(self, args: list[bytes]) -> bytes:
        return encode(self.run(args), RESP2)


def decoded(reply: bytes) -> Any:
    reader = hiredis.Reader()
    reader.feed(reply)
    return reader.gets()


def looks(run: Any) -> list[Any]:
    """Return all that there is to know about the stream, without the size of the tree that only Redis has."""
    shown = [decoded(run(command)) for command in LOOKS]
    if isinstance(shown[0], list):
        shown[0][5] = None
    return shown


def with_seen_as_active(shown: Any) -> Any:
    """Return what `looks` shows after RESTORE of a format without active-times."""
    if not isinstance(shown, list):
        return shown
    if shown[2:5:2] == [b"seen-time", b"active-time"]:
        return [*shown[:5], shown[3], *shown[6:]]
    return list(map(with_seen_as_active, shown))


def exchange(
    redis: RedisServer, commands: list[list[bytes]], level: int = FEATURE_LEVEL
) -> tuple[bytes | None, bytes | None]:
    """Run commands on both sides and swap what they dump; return both dumps."""
    redis.run([b"FLUSHALL"])
    ours = Ours(level)
    for command in commands:
        redis.run(command)
        ours.run(command)
    theirs_before, ours_before = looks(redis.run), looks(ours.answer)
    dumps: tuple[bytes | None, bytes | None] = (
        decoded(redis.run([b"DUMP", KEY])),
        decoded(ours.answer([b"DUMP", KEY])),
    )
    if dumps[0] is not None and dumps[1] is not None:
        assert ours.answer([b"RESTORE", KEY, b"0", dumps[0], b"REPLACE"]) == b"+OK\r\n"
        assert redis.run([b"RESTORE", KEY, b"0", dumps[1], b"REPLACE"]) == b"+OK\r\n"
        assert looks(ours.answer) == theirs_before
        assert looks(redis.run) == with_seen_as_active(ours_before)
    return dumps


@pytest.mark.slow
@requires_redis
@given(commands=st.lists(STREAMS, min_size=1, max_size=30))
@settings(max_examples=200, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_made_up_streams_can_be_exchanged(redis: RedisServer, commands: list[list[bytes]]) -> None:
    exchange(redis, [*START, *commands])


@requires_redis
@pytest.mark.parametrize("seed", range(3))
def test_large_streams_can_be_exchanged(redis: RedisServer, seed: int) -> None:
    exchange(redis, large_stream(seed, 1000))


@pytest.mark.requires_tool(FROZEN)
def test_a_stream_without_deleted_entries_has_the_bytes_of_redis_7_0() -> None:
    adds = [command for command in large_stream(2, 1000) if command[0] == b"XADD"]
    with reference(FROZEN) as redis:
        theirs, ours = exchange(redis, adds, level=2)
        assert theirs == ours
        theirs, ours = exchange(redis, START, level=2)
        assert len(theirs) == len(ours)


@requires_redis
def test_groups_can_be_exchanged(redis: RedisServer) -> None:
    _, ours = exchange(redis, START)
    assert version_of(ours) == REDIS_7_0


@requires_redis
def test_a_payload_of_a_newer_format_keeps_the_active_times(redis: RedisServer) -> None:
    theirs, _ = exchange(redis, START)
    redis.run([b"RESTORE", KEY, b"0", theirs, b"REPLACE"])
    before = looks(redis.run)
    stream = decode_value(unseal(theirs, any_version=True), spend_nothing, version=version_of(theirs))
    value = encode_stream(stream, keeps_active=True)
    assert redis.run([b"RESTORE", KEY, b"0", seal(value, version_for(value)), b"REPLACE"]) == b"+OK\r\n"
    assert looks(redis.run) == before != with_seen_as_active(before)


@requires_redis
def test_a_stream_of_an_older_version_is_read_as_redis_reads_it(redis: RedisServer) -> None:
    node: list[bytes | int] = [2, 0, 1, b"name", 0, 2, 0, 0, b"x", 4, 2, 0, 1, b"y", 4]
    first_id = (5).to_bytes(8, "big") * 2
    numbers = [2, 5, 6]  # Length and last id.
    group = encode_string(b"group") + b"\x05\x05" + b"\0\0"
    value = b"\x01" + encode_string(first_id) + encode_string(encode_listpack(node)) + bytes(numbers)
    payload = seal(bytes((FORM_BEFORE_7,)) + value + b"\x01" + group)
    ours = Ours()
    redis.run([b"FLUSHALL"])
    for run in (redis.run, ours.answer):
        assert run([b"RESTORE", KEY, b"0", payload]) == b"+OK\r\n"
    assert looks(redis.run) == looks(ours.answer)


def restored(payload: bytes, level: int = FEATURE_LEVEL) -> tuple[bytes, bytes]:
    """Restore a payload over a string; return the reply, and what the key is then."""
    ours = Ours(level)
    ours.run([b"SET", KEY, b"before"])
    reply = ours.answer([b"RESTORE", KEY, b"0", payload, b"REPLACE"])
    return reply, ours.answer([b"TYPE", KEY])


def small_dump() -> bytes:
    ours = Ours()
    for command in START:
        ours.run(command)
    dump = decoded(ours.answer([b"DUMP", KEY]))
    assert isinstance(dump, bytes)
    return unseal(dump)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_damaged_streams_are_refused_or_read_whole(seed: int) -> None:
    value = small_dump()
    draws = random.Random(seed)
    for _ in range(400):
        at = draws.randrange(1, len(value))
        damaged = value[:at] + draws.randbytes(draws.randrange(3)) + value[at + draws.randrange(3) :]
        reply, kind = restored(seal(damaged))
        assert (reply, kind) in (
            (b"+OK\r\n", b"+stream\r\n"),
            (b"-ERR Bad data format\r\n", b"+string\r\n"),
        )


def stream_of(*nodes: bytes, length: int = 0, last_id: int = 9) -> bytes:
    """Return the payload of a stream with up to 63 listpacks and no groups; `last_id` is a sequence."""
    ids = [(9).to_bytes(8, "big") + number.to_bytes(8, "big") for number in range(len(nodes))]
    parts = [encode_string(key) + encode_string(node) for key, node in zip(ids, nodes, strict=True)]
    numbers = bytes((length, 9, last_id, 0, 0, 0, 0, length, 0))
    return seal(bytes((FORM, len(nodes))) + b"".join(parts) + numbers)


ENTRY: Final = (2, 0, 5, b"value", 4)
"""An entry with the names of the first one."""


@pytest.mark.parametrize(
    "payload",
    [
        stream_of(encode_listpack([1, 0, 1, b"name", 0, *ENTRY]), length=2),
        stream_of(encode_listpack([2, 0, 1, b"name", 0, *ENTRY]), length=1),
        stream_of(encode_listpack([2, 0, 1, b"name", 0, *ENTRY, *ENTRY]), length=2),
        stream_of(encode_listpack([1, 0, 1, b"name", 0, *ENTRY]), length=1, last_id=4),
        stream_of(encode_listpack([1, 0, 1, b"name", 0, 2, 0, 5, b"value", 5]), length=1),
        stream_of(encode_listpack([1, 0, 0, 0, 0, 0, 5, 0, 4]), length=1),
        stream_of(encode_listpack([])),
        stream_of(b""),
    ],
    ids=["length", "live entries", "same id", "last id", "size", "no names", "no elements", "no listpack"],
)
def test_a_stream_that_contradicts_itself_is_refused(payload: bytes) -> None:
    assert restored(payload) == (b"-ERR Bad data format\r\n", b"+string\r\n")


def test_a_small_payload_that_grows_when_it_is_decompressed_is_refused_early() -> None:
    elements = 2 * WRITE_WORK_MAX
    node = (7 + 2 * elements).to_bytes(4, "little") + b"\xff\xff" + b"\x01\x01" * elements + b"\xff"
    payload = stream_of(*[node] * 50)
    assert len(payload) < 2 * len(node)
    reply, kind = restored(payload, level=2)  # Level 3 gives it to a worker.
    assert reply.startswith(b"-ERR command needs too much work")
    assert kind == b"+string\r\n"
