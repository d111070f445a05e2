"""Seeded random documents for cjson and cmsgpack: as text, and as the source of Lua values."""

import json
from random import Random
from typing import Any, Final

import msgspec

from tests.unit.lua.library_lines import quoted

_EDGES: Final = [
    *(
        sign * (2**bits + offset)
        for sign in (1, -1)
        for bits in (5, 7, 8, 15, 16, 31, 32, 53)
        for offset in (-1, 0)
    ),
    *(sign * (10**digits + offset) for sign in (1, -1) for digits in range(17) for offset in (-1, 0, 1)),
    *(
        -0.0,
        0.5,
        0.1,
        -1.5,
        0.01,
        0.001,
        0.0001,
        0.00001,
        1e100,
        123456789.012345,
        0.12345678901234,
        5e-324,
        2.0**-126,
        2.0**-140,
        2.0**63,
        2.0**64,
    ),
]
_CHARACTERS: Final = [
    "a",
    "key",
    " ",
    "/",
    '"',
    "\\",
    "\\u",
    "\n",
    "\0",
    "\x1f",
    "é",
    "\U0001f600",
    "x1",
    "%",
    ",",
]
_JSON_DAMAGE: Final = [
    *rb'{ } [ ] , : " \ \" \\ \u \ud83d \udc00 \u0031 \u007f \n \x 0 - + . e 0x1 nan inf tru null'.split(),
    *(b"", b" ", b"\t\r\n", b"\0", b"\x0b", b"\x7f", b"\xff"),
]
_MSGPACK_DAMAGE: Final = [b"", b"\0", *(bytes([code]) for code in (0x81, 0x91, 0xA5, *range(0xC0, 0xE1)))]


def _number(random: Random) -> float:
    match random.randrange(5):
        case 0:
            return random.choice(_EDGES)
        case 1:
            return random.uniform(-1, 1) * 10.0 ** random.randint(-8, 18)
        case 2:
            return round(random.uniform(-1, 1) * 10 ** random.randint(0, 13), random.randint(1, 4))
    return random.randint(-(10 ** random.randint(0, 4)), 10 ** random.randint(0, 15))


def _string(random: Random, characters: list[str]) -> str:
    text = "".join(random.choices(characters, k=random.randrange(5)))
    return "long" + text * random.choice((20, 100, 1000)) if random.random() < 0.03 else text


def _value(random: Random, characters: list[str], size: int) -> Any:
    if size <= 1:
        other = random.choice((True, False, None, [], {}))
        return random.choice((_number(random), _string(random, characters), other))
    count = random.randint(1, min(size, random.choice((4, 40))))
    values = [_value(random, characters, random.randint(0, 2 * size // count - 1)) for _ in range(count)]
    if random.random() < 0.4:
        return values
    # Redis has another hash function for strings of 32 bytes and more, and so another order of such keys.
    return {"".join(random.choices(characters, k=random.randrange(4))): value for value in values}


def plain_value(random: Random) -> Any:
    """Return a list with up to some hundred values in it. Half of them need no escapes in JSON."""
    characters = random.choice((_CHARACTERS, ["a", "b", "key", " ", "x1", ":"]))
    return [_value(random, characters, random.choice((2, 10, 40, 100))) for _ in range(2)]


def json_text(random: Random) -> bytes:
    """Return well-formed JSON in one of the usual layouts. Some objects have a key twice."""
    separators, indent = random.choice((((",", ":"), None), (None, None), (None, 2), ((" , ", " :  "), "\t")))
    text = json.dumps(
        plain_value(random), ensure_ascii=random.random() < 0.5, separators=separators, indent=indent
    )
    return text.encode().replace(b'"b"', b'"a"')


def msgpack_text(random: Random) -> bytes:
    """Return one or two well-formed values of MessagePack."""
    numbers = {_number(random) % 50: random.choice((None, 1)) for _ in range(random.randrange(20))}
    return b"".join(
        msgspec.msgpack.encode([plain_value(random), numbers]) for _ in range(random.randint(1, 2))
    )


def damaged_json(random: Random) -> bytes:
    """Return JSON that is cut, or changed in one place."""
    return _damaged(random, json_text(random), _JSON_DAMAGE)


def damaged_msgpack(random: Random) -> bytes:
    """Return MessagePack that is cut, or changed in one place."""
    return _damaged(random, msgpack_text(random), _MSGPACK_DAMAGE)


def _damaged(random: Random, text: bytes, pieces: list[bytes]) -> bytes:
    start = random.randrange(len(text) + 1)
    if random.random() < 0.1:
        return text[:start]
    piece = random.choice(pieces)
    return text[:start] + piece + text[start + random.randrange(3) :]


_ODD_VALUES: Final = [
    *("1/0", "-1/0", "0/0", "nil", "type", r"'\255'", r"('\254\255/'):rep(999)", r"{['\255'] = '\127'}"),
    *(
        "{[2] = 1}",
        "{[20] = 1}",
        "{[1.5] = 1, [-1] = 2}",
        "{1, 2, a = 3}",
        "{[true] = 1, [false] = 2}",
        "{[0] = 1}",
    ),
    *("{[3] = 3, [2] = 2, [1] = 1}", "{[1/0] = 1}", "{" * 17 + "1" + "}" * 17),
    "setmetatable({1, nil, 3}, {__index = function() return 7 end})",
]


def lua_source(random: Random, value: Any) -> str:
    """Return a value as an expression of Lua. A few of its parts become what JSON does not have."""
    if isinstance(value, list):
        return "{" + ",".join(lua_source(random, element) for element in value) + "}"
    if isinstance(value, dict):
        return (
            "{" + ",".join(f"[{quoted(k.encode())}]={lua_source(random, v)}" for k, v in value.items()) + "}"
        )
    if random.random() < 0.02:
        return random.choice(_ODD_VALUES)
    if isinstance(value, str):
        return quoted(value.encode())
    return "cjson.null" if value is None else repr(value).lower()
