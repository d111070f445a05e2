"""Append-only files and their manifests."""

import io
import os
from typing import Final

import pytest

from respraft.net.client import packed
from respraft.rdb.aof import files_of_manifest, read_commands
from respraft.rdb.primitives import BadValue

FIRST: Final = packed(["SET", "k", "a\r\nb"])


def read(data: bytes) -> list[list[bytes]]:
    return list(read_commands(io.BytesIO(data), len(data)))


def test_commands_are_read_without_comments() -> None:
    assert read(b"#TS:1\r\n" + FIRST + b"#TS:2\r\n" + packed(["DEL", ""])) == [
        [b"SET", b"k", b"a\r\nb"],
        [b"DEL", b""],
    ]


def test_a_cut_command_is_refused_with_its_offset() -> None:
    for size in range(1, len(FIRST)):
        with pytest.raises(BadValue, match=f"at offset {len(FIRST)}: it ends too early"):
            read(FIRST + FIRST[:size])


@pytest.mark.parametrize(
    ("rest", "reason"),
    [
        (packed(["MULTI"]) + FIRST, "it ends in a transaction"),
        (b"*0\r\n", "it has bytes that are no command"),
        (bytes(5000), "it has bytes that are no command"),
        (b"*1\r\n$1\r\nab\r\n", "an argument has another length"),
        (b"*1\r\n$99999999999999999999\r\n", "an argument is too long"),
        (b"*99999999999999999999\r\n$500000000\r\n", "it ends too early"),
    ],
    ids=range(6),
)
def test_damage_is_refused_with_its_offset(rest: bytes, reason: str) -> None:
    with pytest.raises(BadValue, match=f"at offset {len(FIRST)}: {reason}"):
        read(FIRST + rest)


def test_a_manifest_gives_the_base_and_then_the_incremental_files() -> None:
    lines = b'file old seq 1 type h\nfile "a b" seq 2 type i startoffset 0\n# x\nfile base seq 2 type b\n'
    assert files_of_manifest(lines + b"file c seq 3 type i\n") == ["base", "a b", "c"]


@pytest.mark.parametrize(
    ("written", "name"),
    [
        (rb'"donn\xc3\xa9es"', "données".encode()),
        (rb'"\xff\x85"', b"\xff\x85"),
        (rb'"a\t\n\r\a\b\"\\"', b'a\t\n\r\a\b"\\'),
        (b"a#b", b"a#b"),
    ],
)
def test_a_name_in_a_manifest_has_the_escapes_of_redis(written: bytes, name: bytes) -> None:
    assert files_of_manifest(b"file %b seq 1 type i\r\n" % written) == [os.fsdecode(name)]


@pytest.mark.parametrize("name", [rb'"..\x2fa"', rb'"a\x00"'])
def test_an_escape_does_not_lead_out_of_the_directory(name: bytes) -> None:
    with pytest.raises(BadValue, match="no file of its directory"):
        files_of_manifest(b"file %b seq 1 type i" % name)


@pytest.mark.parametrize(
    "text",
    [b"", b"file a seq 1", b"file a type x", b"file ../a type i", b"file a type b\nfile b type b", b'"'],
)
def test_a_damaged_manifest_is_refused(text: bytes) -> None:
    with pytest.raises(BadValue, match="manifest"):
        files_of_manifest(text)
