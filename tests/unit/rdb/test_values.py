"""What redis-server dumps is read, and written again byte for byte where Redis's form does not depend on
chance."""

import random
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import hiredis
import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.rdb.dump import seal, unseal
from respraft.rdb.listpack import decode_listpack, encode_listpack
from respraft.rdb.primitives import BadValue
from respraft.rdb.values import (
    Kind,
    Value,
    decode_value,
    encode_fields,
    encode_list,
    encode_set,
    encode_sorted_set,
    encode_text,
)
from tests.unit.commands.redis_server import RedisServer

STRINGS: Final = [
    b"",
    b"0",
    b"-1",
    b"127",
    b"128",
    b"-32769",
    b"2147483648",
    b"9223372036854775807",
    b"01",
    b"+1",
    b"text",
    b"x" * 63,
    b"x" * 64,
    b"abc" * 3000,
    bytes(range(256)) * 5,
    random.Random(0).randbytes(5000),
]
ELEMENTS: Final = [
    *STRINGS,
    b"4095",
    b"4096",
    b"-4096",
    b"-4097",
    b"8388607",
    b"8388608",
    b"y" * 4095,
    b"y" * 4096,
]


def free(_elements: int) -> None:
    """Allow any work."""


def read(data: bytes) -> Value:
    """Return the value that `data` holds."""
    value = decode_value(data, free)
    assert isinstance(value, Value)
    return value


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisServer]:
    with tempfile.TemporaryDirectory() as directory, RedisServer(Path(directory)) as server:
        yield server


def dumped(redis: RedisServer, *commands: list[bytes]) -> bytes:
    """What DUMP says of the key `k` behind some commands."""
    redis.run([b"FLUSHALL"])
    for command in commands:
        redis.run(command)
    reader = hiredis.Reader()
    reader.feed(redis.run([b"DUMP", b"k"]))
    payload = reader.gets()
    assert isinstance(payload, bytes)
    assert seal(unseal(payload)) == payload
    return unseal(payload)


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize("value", STRINGS, ids=range(len(STRINGS)))
def test_strings_are_read_and_written_as_by_redis(redis: RedisServer, value: bytes) -> None:
    data = dumped(redis, [b"SET", b"k", value])
    assert read(data) == Value(Kind.STRING, [value])
    assert encode_text(value) == data


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize(
    "elements", [ELEMENTS[:10], ELEMENTS[:13], ELEMENTS, [b"z" * 9000, b"1", b"z" * 9000]]
)
def test_lists_are_read_and_written_as_by_redis(redis: RedisServer, elements: list[bytes]) -> None:
    data = dumped(redis, [b"RPUSH", b"k", *elements])
    assert read(data) == Value(Kind.LIST, elements)
    assert encode_list(elements) == data


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize("count", [3, 600])
def test_hashes_are_read_and_written_as_by_redis(redis: RedisServer, count: int) -> None:
    pairs = [(b"field %d" % number, b"%d" % (number * 1000)) for number in range(count)]
    elements = [element for pair in pairs for element in pair]
    data = dumped(redis, [b"HSET", b"k", *elements])
    value = read(data)
    assert (value.kind, dict(zip(value.elements[::2], value.elements[1::2], strict=True))) == (
        Kind.HASH,
        dict(pairs),
    )
    if count < 100:
        assert encode_fields(elements, packed=True) == data
    assert read(encode_fields(elements, packed=False)).elements == elements


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize(
    "members", [[b"3", b"-70000", b"12"], [b"9223372036854775807", b"0"], [b"a", b"b", b"1"]]
)
def test_sets_are_read_and_written_as_by_redis(redis: RedisServer, members: list[bytes]) -> None:
    data = dumped(redis, [b"SADD", b"k", *members])
    value = read(data)
    assert (value.kind, set(value.elements)) == (Kind.SET, set(members))
    assert encode_set(value.elements, integers=members[-1] != b"1") == data


@pytest.mark.requires_tool("redis-server")
@pytest.mark.parametrize("count", [6, 300])
def test_sorted_sets_are_read_and_written_as_by_redis(redis: RedisServer, count: int) -> None:
    scores = [
        -float("inf"),
        -1.5,
        0.0,
        0.1,
        3.0,
        1e300,
        *map(float, range(10**18, 10**18 + 300 * 1000, 1000)),
    ][:count]
    members = sorted((score, b"%04d" % place) for place, score in enumerate(scores))
    words = [word for score, member in members for word in (b"%.17g" % score, member)]
    data = dumped(redis, [b"ZADD", b"k", *words])
    value = read(data)
    assert value.kind == Kind.SORTED_SET
    assert sorted(zip(value.scores, value.elements, strict=True)) == members
    assert encode_sorted_set([(name, score) for score, name in members], packed=count < 100) == data


@given(st.lists(st.binary(max_size=70) | st.integers(-(1 << 63), (1 << 63) - 1).map(b"%d".__mod__)))
def test_listpacks_survive_their_encoding(elements: list[bytes]) -> None:
    assert decode_listpack(encode_listpack(elements), free) == elements


@given(st.data())
def test_damaged_values_are_refused_or_read_but_never_crash(data: st.DataObject) -> None:
    value = encode_fields([b"a", b"1", b"b" * 30, b"-70000"], packed=data.draw(st.booleans()))
    place = data.draw(st.integers(0, len(value) - 1))
    damaged = value[:place] + data.draw(st.binary(max_size=3)) + value[place + 1 :]
    with suppress(BadValue):
        decode_value(damaged, free)


def test_a_payload_with_a_wrong_checksum_or_of_a_later_version_is_refused() -> None:
    payload = seal(encode_text(b"value"))
    assert unseal(payload) == encode_text(b"value")
    for wrong in (
        payload[:-1] + b"x",
        payload[:5] + b"x" + payload[6:],
        payload[:-10] + b"\xff\xff" + payload[-8:],
        b"",
    ):
        with pytest.raises(BadValue):
            unseal(wrong)
