"""Made-up calls of the Lua libraries, as the Lua source of their arguments and results."""

import json
from typing import Any, Final

import msgspec
from hypothesis import strategies as st


def quoted(text: bytes) -> str:
    """Return the source of a Lua string."""
    return '"' + "".join(f"\\{byte:03d}" for byte in text) + '"'


def _number(number: float) -> str:
    if number != number or number in (float("inf"), float("-inf")):
        return "0/0" if number != number else f"{'-' if number < 0 else ''}1/0"
    return repr(number)


_EDGES: Final = [
    sign * (2**bits + offset)
    for sign in (1, -1)
    for bits in (0, 5, 7, 8, 15, 16, 31, 32, 51, 52, 53, 62)
    for offset in (-1, 0, 1)
]
_NUMBERS: Final = st.one_of(
    st.integers(-20, 20),
    st.sampled_from(_EDGES),
    st.sampled_from([0.5, 0.1, -1.5, 1e14, 1e15, 1e16, 1e100, 2.0**63, -(2.0**63), 2.0**64, -0.0]),
    st.floats(),
)
NUMBER: Final = _NUMBERS.map(_number)
_CHARACTERS: Final = st.sampled_from(
    [b"a", b"key", b"/", b'"', b"\\", b"\0", b"\n", b"\x7f", b"\xc3\xa9", b"\xff", b"1"]
)
_SHORT: Final = st.lists(_CHARACTERS, max_size=4).map(b"".join)
_BYTES: Final = st.one_of(
    _SHORT,
    st.sampled_from([b"x" * size for size in (31, 32, 255, 256, 1001)]),
)
STRING: Final = _BYTES.map(quoted)
# Redis has changed Lua's hash function for strings of 32 bytes and more, and so their order in a table.
_KEY: Final = _SHORT.map(quoted)


def _table(fields: list[tuple[str, str]]) -> str:
    return "{" + ",".join(f"[{key}]={value}" for key, value in fields) + "}"


VALUE: Final = st.recursive(
    st.one_of(NUMBER, STRING, st.sampled_from(["true", "false", "nil", "cjson.null", "show"])),
    lambda values: st.one_of(
        st.lists(values, max_size=5).map(lambda elements: "{" + ",".join(elements) + "}"),
        st.lists(st.tuples(_KEY, values), max_size=6).map(_table),
        st.lists(st.tuples(st.integers(-1, 12).map(str), values), max_size=5).map(_table),
        st.lists(st.tuples(st.one_of(st.integers(1, 99).map(str), _KEY), values), max_size=5).map(_table),
    ),
    max_leaves=8,
)
"""Tables have string keys, number keys, or both, in every order."""

_PLAIN: Final[st.SearchStrategy[Any]] = st.recursive(
    st.one_of(
        _NUMBERS, st.sampled_from(["", "a", 'é/\\"\n', "\U0001f600", "x" * 40]), st.booleans(), st.none()
    ),
    lambda values: st.one_of(st.lists(values), st.dictionaries(st.sampled_from("abcdefghijk"), values)),
    max_leaves=10,
)


@st.composite
def _damaged(draw: st.DrawFn, texts: st.SearchStrategy[bytes], pieces: list[bytes]) -> bytes:
    """Draw a text in which up to two places have another piece."""
    text = draw(texts)
    for _ in range(draw(st.integers(0, 2))):
        start = draw(st.integers(0, len(text)))
        text = text[:start] + draw(st.sampled_from(pieces)) + text[start + draw(st.integers(0, 2)) :]
    return text


_JSON_PIECES: Final = [
    *rb'{ } [ ] , : " \ \u \ud83d \u00e9 \n \x a 0 1 -1 - + . 1. .5 1e 1e5 1E-3 0x 0x1F 012'.split(),
    *b"true tru false null nul nan NaN inf -Infinity".split(),
    *(b"", b" ", b"\t\r\n", b"\0", b"\x01", b"\xff"),
]
JSON: Final = _damaged(
    st.one_of(
        _PLAIN.map(lambda value: json.dumps(value).encode()),
        _PLAIN.map(lambda value: json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode()),
        st.lists(st.sampled_from(_JSON_PIECES), max_size=8).map(b"".join),
    ),
    _JSON_PIECES,
).map(quoted)

_MSGPACK_PIECES: Final = [
    b"",
    b"a",
    b"\0\0\0\x01",
    b"\x7f\xf8\0\0",
    *(bytes([code]) for code in range(0x80, 0x100)),
]
MSGPACK: Final = _damaged(
    st.one_of(
        _PLAIN.filter(lambda value: "-0.0" not in repr(value)).map(msgspec.msgpack.encode),
        st.lists(st.sampled_from(_MSGPACK_PIECES), max_size=8).map(b"".join),
    ),
    _MSGPACK_PIECES,
).map(quoted)

# Integers of 9 to 15 bytes have results that C leaves open.
_FIELDS: Final = [
    *("b", "B", "h", "H", "l", "L", "T", "i", "I", "f", "d", "x", "c", "c0", "c3", "s"),
    *("i1", "i2", "i3", "i5", "I7", "I8", "i16", "I32", "i33"),
]
_OPTIONS: Final = ["<", ">", "!", "!1", "!2", "!4", "!16", "!3", " ", "y", "5", "\0"]
FORMAT: Final = st.lists(
    st.one_of(st.sampled_from(_FIELDS), st.sampled_from(_FIELDS), st.sampled_from(_OPTIONS)), max_size=8
).map(lambda options: quoted("".join(options).encode()))


def _call(function: str, *arguments: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    return st.tuples(*arguments).map(lambda values: f"{function}({','.join(values)})")


def _with_many(
    function: str, first: st.SearchStrategy[str], rest: st.SearchStrategy[str]
) -> st.SearchStrategy[str]:
    return st.tuples(first, st.lists(rest, max_size=6)).map(
        lambda drawn: f"{function}({','.join([drawn[0], *drawn[1]])})"
    )


_OFFSET: Final = st.integers(-1, 12).map(str)
_BIT_ARGUMENT: Final = st.one_of(NUMBER, NUMBER, NUMBER, STRING, st.just("nil"))

CALLS: Final[dict[str, st.SearchStrategy[str]]] = {
    "cjson.encode": _call("cjson.encode", VALUE),
    "cjson.decode": _call("cjson.decode", JSON),
    "cjson.decode and encode": JSON.map(lambda text: f"cjson.encode(cjson.decode({text}))"),
    "cmsgpack.pack": st.one_of(_call("cmsgpack.pack", VALUE), _call("cmsgpack.pack", NUMBER, VALUE)),
    "cmsgpack.unpack": st.one_of(
        _call("cmsgpack.unpack", MSGPACK),
        _call("cmsgpack.unpack_one", MSGPACK, _OFFSET),
        _call("cmsgpack.unpack_limit", MSGPACK, _OFFSET, _OFFSET),
    ),
    "struct.pack": _with_many("struct.pack", FORMAT, st.one_of(NUMBER, NUMBER, STRING)),
    "struct.unpack": st.one_of(_call("struct.unpack", FORMAT, STRING, _OFFSET), _call("struct.size", FORMAT)),
    "bit": st.one_of(
        *[_with_many(f"bit.{name}", _BIT_ARGUMENT, _BIT_ARGUMENT) for name in ("band", "bor", "bxor")],
        *[
            _call(f"bit.{name}", _BIT_ARGUMENT, _BIT_ARGUMENT)
            for name in ("lshift", "rshift", "arshift", "rol", "ror", "tohex")
        ],
        *[_call(f"bit.{name}", _BIT_ARGUMENT) for name in ("tobit", "bnot", "bswap", "tohex")],
    ),
}
