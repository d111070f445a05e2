"""RDB files: what is written is read, also in parts, and damage is found."""

import io
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from typing import Final

import pytest

from respraft.migration.commands import Command, commands_of
from respraft.rdb.dump import crc64
from respraft.rdb.file_reader import (
    WHOLE_BYTES_MAX,
    Entry,
    Item,
    Library,
    RdbReader,
    Script,
    Text,
    Unknown,
    Whole,
)
from respraft.rdb.file_writer import RdbWriter
from respraft.rdb.primitives import BadValue, encode_length, encode_string
from respraft.rdb.values import (
    Value,
    decode_value,
    encode_fields,
    encode_list,
    encode_set,
    encode_sorted_set,
    encode_text,
)

FIXTURES: Final = Path(__file__).parents[2] / "fixtures/rdb"


class Slowly(io.BytesIO):
    """A file that returns few bytes at a time, as a pipe may."""

    def read(self, size: int | None = -1) -> bytes:
        return super().read(min(size or 0, 7))


def commands(file: bytes) -> list[Command]:
    """Return the commands for all keys in a file."""
    items = RdbReader(io.BytesIO(file)).items()
    return [command for item in items if isinstance(item, Entry) for command in commands_of(item)]


def written(*entries: tuple[bytes, int, bytes]) -> bytes:
    file = io.BytesIO()
    writer = RdbWriter(file)
    writer.field(b"redis-ver", b"7.0.0")
    writer.library(b"#!lua name=mylib")
    writer.database(3, len(entries), 1)
    for key, expire_at, value in entries:
        writer.entry(key, expire_at, [value[:1], value[1:]])
    writer.end()
    return file.getvalue()


def read(data: bytes) -> list[Item]:
    """Read a file without large collections twice: at once, and in small pieces."""

    whole = list(RdbReader(io.BytesIO(data)).items())
    assert list(RdbReader(Slowly(data)).items()) == whole
    return whole


def test_what_is_written_is_read() -> None:
    small = encode_fields([b"a", b"1"], packed=True)
    assert read(written((b"text", 0, encode_text(b"x" * 100)), (b"hash", 1234, small))) == [
        Library(b"#!lua name=mylib"),
        Entry(3, b"text", 0, Text(b"x" * 100)),
        Entry(3, b"hash", 1234, Whole(small)),
    ]


@pytest.mark.parametrize(
    ("encoded", "command"),
    [
        (lambda: encode_list([b"%d" % number for number in range(100_000)]), b"RPUSH"),
        (lambda: encode_list([b"same"] * 100_000), b"RPUSH"),
        (lambda: encode_set([b"member %d" % number for number in range(5000)], integers=False), b"SADD"),
        (lambda: encode_set([b"%d" % number for number in range(100_000)], integers=True), b"SADD"),
        (
            lambda: encode_fields(
                [each for number in range(5000) for each in (b"%d" % number, b"x")], packed=False
            ),
            b"HSET",
        ),
        (
            lambda: encode_fields(
                [each for number in range(5000) for each in (b"%d" % number, b"x" * 100)], packed=True
            ),
            b"HSET",
        ),
        (
            lambda: encode_sorted_set([(b"%d" % number, number / 3) for number in range(5000)], packed=False),
            b"ZADD",
        ),
        (lambda: encode_list([b"x" * WHOLE_BYTES_MAX] * 3), b"RPUSH"),
    ],
    ids=["list", "compressible list", "set", "intset", "hash", "listpack", "sorted set", "long elements"],
)
def test_a_large_collection_comes_in_parts(encoded: Callable[[], bytes], command: bytes) -> None:
    value = encoded()
    [first, *parts, last] = commands(written((b"key", 99, value)))
    assert (first, last) == ([b"DEL", b"key"], [b"PEXPIREAT", b"key", 99])
    assert {words[0] for words in parts} == {command} and len(parts) > 1
    whole = decode_value(value, lambda _elements: None)
    assert isinstance(whole, Value)
    words = [word for part in parts for word in part[2:]]
    assert (words[1::2] if command == b"ZADD" else words) == list(whole.elements)


def test_older_and_rarer_content_is_read() -> None:
    zipmap = b"\x01\x01a\x01\x00b\xff"
    module = b"\x81" + bytes(8) + b"\x01\x02" + b"\x05\x03abc" + b"\x04" + bytes(8) + b"\x00"
    body = b"".join(
        (
            b"REDIS0006",
            b"\xfa\x03lua\x08return 1",
            b"\xfe\x00",
            b"\xfd\x10\x00\x00\x00\x09\x04hash" + encode_string(zipmap),
            b"\xf9\x07\x03\x06scores\x01\x01a\x031.5",
            b"\xf8\x05\x07\x06module" + module,
            b"\xf7" + module,
        )
    )
    file = body + b"\xff"
    assert read(file + crc64(file).to_bytes(8, "little")) == [
        Script(b"return 1"),
        Entry(0, b"hash", 16_000, Whole(b"\x09" + encode_string(zipmap))),
        Entry(0, b"scores", 0, Whole(b"\x03\x01\x01a\x031.5")),
        Entry(0, b"module", 0, Unknown("value of the module type AAAAAAAAA")),
        Unknown("data of the module type AAAAAAAAA"),
    ]


def unchecked(body: bytes, head: bytes = b"REDIS0014") -> bytes:
    return head + body + b"\xff" + bytes(8)


def test_slots_and_key_metadata_are_read_as_each_server_means_them() -> None:
    key = b"\x00\x01k\x01v"
    metadata = b"\xf3\x01" + (0b000001_000010_000011_000100 << 8).to_bytes(4, "little") + b"\x02\x05\x00"
    assert read(unchecked(b"\xf4\x01\x02\x00" + metadata + key + key)) == [
        Entry(0, b"k", 0, Text(b"v"), Unknown("key metadata of a module (BCDE)")),
        Entry(0, b"k", 0, Text(b"v")),
    ]
    assert read(unchecked(b"\xf3\x03job\x01\x05\x09" + key, b"VALKEY080")) == [
        Unknown("the rest of the slots that the source is still importing"),
        Entry(0, b"k", 0, Text(b"v")),
    ]


def test_a_short_list_of_many_numbers_comes_in_parts() -> None:
    value = encode_list([b"%d" % (number % 100) for number in range(40_000)])
    assert [command[0] for command in commands(written((b"key", 0, value)))] == [b"DEL"] + [b"RPUSH"] * 40


@pytest.mark.parametrize(
    "value",
    [
        b"\x00\x01k" + encode_length(1 << 62),
        b"\x00\x01k" + encode_length(500 << 20),
        b"\x00\x01k\xc3\x01" + encode_length(500 << 20) + b"x",
        b"\x02\x01k" + encode_length(1 << 62) + b"\xfe",
        b"\x18\x01k" + bytes(8) + encode_length(1 << 62) + b"\xfe",
        b"\x1b\x01k" + encode_length(1 << 62),
    ],
    ids=["huge", "long", "compressed", "set", "hash", "stream"],
)
@pytest.mark.parametrize("has_size", [False, True])
def test_a_damaged_length_takes_no_memory(value: bytes, has_size: bool, tmp_path: Path) -> None:
    size = (tmp_path / "file").write_bytes(unchecked(value))
    tracemalloc.start()
    try:
        with (tmp_path / "file").open("rb") as file, pytest.raises(BadValue, match=r"^at offset \d+: [^:]*$"):
            list(RdbReader(file, size if has_size else None).items())
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()


def test_damage_is_found() -> None:
    file = (FIXTURES / "redis-7.2.rdb").read_bytes()
    assert len(commands(file)) > 16
    for size in (0, 8, 9, 100, len(file) // 2, len(file) - 1):
        with pytest.raises(BadValue, match=r"not an RDB file|^at offset \d+: it ends too early$"):
            commands(file[:size])
    damaged = bytearray(file)
    damaged[damaged.index(b"hello")] ^= 1
    with pytest.raises(BadValue, match="its checksum is wrong"):
        commands(bytes(damaged))
