"""Checks the packages that decide what a node stores or replies, before it applies an entry.

Each node has its own installation, and pip keeps any allowed version that is there. NumPy takes long to
import, so `search/vectors.py` checks it at the first search. `lua/arithmetic.py` covers the C library.
"""

import sys
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple
from zlib import crc32

import lz4.block
import lzf
import msgspec
import xxhash
from lupa import lua51

from respraft import checksum
from respraft.rdb.dump import crc64
from respraft.search import stems
from respraft.shell import shell_words
from respraft.storage.interface import StartRefused
from respraft.version import of_package

_DATA: Final = bytes(range(256)) * 20

_JSON: Final = {
    b"[19999999999999999999, -19815431743095533898]": b"[19999999999999999999,-19815431743095533898]",
    b"[18446744073709551615, -9223372036854775809]": b"[18446744073709551615,-9223372036854775809]",
    b"[-0, -0.0, 1E15, 1e16, 1e-5, 1e-7, 1e-400]": b"[0,-0.0,1000000000000000.0,1e16,0.00001,1e-7,0.0]",
    b"[9007199254740993.0, 4.9e-324, 1e23]": b"[9007199254740992.0,5e-324,1e23]",
    b'{"b": 1, "a": null, "b": true}': b'{"b":true,"a":null}',
    rb'"\/\u000a\u001F\u007f\u00e9\ud83d\ude00"': '"/\\n\\u001f\x7f\xe9\U0001f600"'.encode(),
    **dict.fromkeys([b"1e400", b"NaN", b"01", b"1.", b"[1,]", rb'"\ud800"', b'"\xff"', b'"\n"'], b""),
}
"""Texts, and how they are written again. Empty: the text is refused."""

_LUA: Final = b"""
local names = {}
for name in pairs({one = 1, two = 2, three = 3, four = 4, five = 5}) do names[#names + 1] = name end
return table.concat({_VERSION, 1 / 3, 2 ^ 53, -7 % 3, unpack(names)}, " ")
"""


class Answer(NamedTuple):
    """What a package must compute."""

    package: str
    subject: str
    compute: Callable[[], object]
    expected: object


def _rewritten(text: bytes) -> bytes:
    try:
        return msgspec.json.encode(msgspec.json.decode(text))
    except msgspec.DecodeError, UnicodeDecodeError:
        return b""


def _digests() -> list[int]:
    texts = [_DATA[:size] for size in (0, 3, 8, 16, 100, 200, len(_DATA))]  # Each has its own code in XXH3.
    functions = xxhash.xxh64_digest, xxhash.xxh3_64_digest, xxhash.xxh3_128_digest
    return [crc32(b"".join(map(function, texts))) for function in functions]


ANSWERS: Final = (
    Answer("msgspec", "JSON", lambda: {text: _rewritten(text) for text in _JSON}, _JSON),
    Answer(
        "msgspec",
        "MessagePack",
        lambda: msgspec.msgpack.encode([128, -33, 1 << 32, 0.5, b"a", {"b": None, "a": True}]),
        bytes.fromhex("96 cc80 d0df cf0000000100000000 cb3fe0000000000000 c40161 82 a162c0 a161c3"),
    ),
    Answer(
        "lupa",
        "Lua scripts",
        lambda: lua51.LuaRuntime(encoding=None).execute(_LUA),
        b"Lua 5.1 0.33333333333333 9.007199254741e+15 2 two one four five three",
    ),
    Answer(
        "snowballstemmer",
        "stems",
        lambda: b" ".join(
            map(stems.stem_of, b"added internal universities generously skies running".split())
        ),
        b"ad intern univers generous sky run",
    ),
    Answer("xxhash", "digests", _digests, [0xFC74B3B5, 0x12210604, 0xC594C243]),
    Answer("anycrc", "CRC-32", lambda: checksum.crc32(_DATA, 1), crc32(_DATA, 1)),
    Answer("anycrc", "the checksum of DUMP", lambda: crc64(_DATA), 0x9B4B7AC9C8ECA17A),
    Answer(
        "python-neo-lzf",
        "strings in DUMP",
        lambda: lzf.compress(b"to be or not to be, " * 4, 76),
        b"\rto be or not t@\x0c\x00,\x80\x06\xe0,\x13\x01, ",
    ),
    Answer("lz4", "log entries", lambda: lz4.block.decompress(b"/ab\x02\x00\x0ePbabab", 40), b"ab" * 20),
)


def check_packages(answers: Iterable[Answer] = ANSWERS) -> None:
    """Raise StartRefused if a package gives a wrong answer, or fails."""
    for package, subject, compute, expected in answers:
        try:
            if compute() == expected:
                continue
            problem = "gives wrong results"
        except Exception as error:
            problem = f"raises {error!r}"
        raise StartRefused(
            f"refusing to start: the package {package} {of_package(package)} {problem} for {subject}, so "
            "this node would differ from other nodes. Install the tested version: in the source directory "
            f"of respraft, run `{shell_words(sys.executable)} -m pip install --force-reinstall "
            f"-c constraints.txt {shell_words(package)}`. Nothing was changed"
        )
