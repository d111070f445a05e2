"""Keys of every type in several shapes. Each shape has a database, and the same names of keys.

Elements are named m0, m1 and so on, in every type. Stream ids are 1-1, 2-1 and so on. A stream has the group
m0 with the consumer m0.
"""

import json
import random
from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from respraft.engine.catalog.definition import Args

KEYS: Final = {
    "string": ("string", "number", "huge number", "tiny number"),
    "bitmap": ("string", "sparse bitmap"),
    "hash": ("hash", "hash with ttls"),
    "list": ("list",),
    "set": ("set", "intset"),
    "sorted-set": ("sorted set", "equal scores"),
    "geo": ("places", "one place"),
    "hyperloglog": ("hyperloglog",),
    "stream": ("stream", "groups", "consumers", "producers"),
    "json": ("json array", "json object", "json tree"),
}
"""By the group of COMMAND DOCS whose commands take them."""

SHAPES: Final = ("small", "large", "wide", "shrunk", "churned", "expired")
"""By the number of their database.

small      as many elements as the record can have
large      many elements
wide       few elements, each long
shrunk     large, and then deleted but for a few. The deletions are in the write buffer
churned    large, and then mostly deleted and written again. The deletions are in RocksDB
expired    the keys and fields with a TTL have expired, and are still there
"""

ALL_SHAPES: Final = (*SHAPES, "neighbours", "indexed")
"""With those that only a clock can judge, or that take too long for a test.

neighbours    very few long elements. In RocksDB, each collection lies between two values in blob files
indexed       the keys m0, m1 and so on are articles. They and all other documents are in several indexes
"""

NEIGHBOUR_BYTES: Final = 16 << 20
SMALL: Final = 120
KEPT: Final = 40
WIDE_BYTES: Final = 5000
TTL_MS: Final = 1000
"""Of the keys and fields of the shape `expired`."""

LIBRARY: Final = "#!lua name=m{0}\nredis.register_function{{function_name='m{0}', flags={{'no-writes'}}, callback=function() return 1 end}}"  # noqa: E501
SCRIPT: Final = b"return 1"

_AT_ONCE: Final = 1000


def fill(shape: str, large: int) -> Iterator[Args]:
    """Yield the commands that make the keys of a shape, before anything is deleted."""
    count = {"small": SMALL, "wide": 3 * SMALL, "neighbours": 5, "indexed": 3 * SMALL}.get(shape, large)
    yield from _add(range(count), shape)
    yield _words("SET", "string", "\x7f" * (count * 40))
    yield _words("SET", "number", 1)
    yield _words("SET", "huge number", "1.1e4900")
    yield _words("SET", "tiny number", "1.1e-4900")
    yield _words("SETBIT", "sparse bitmap", count * 8000, 1)
    yield _words("PFADD", "hyperloglog", *range(count * 4))
    yield from _documents(count, shape)
    few = range(max(KEPT, count // 4))
    for stream in KEYS["stream"]:
        for number in range(count if stream == "stream" else len(few)):
            options = ("IDMP", f"m{number % 50}", f"m{number}", "*") if stream == "producers" else ()
            yield _words("XADD", stream, *(options or [f"{number + 1}-1"]), "m0", _name(number, shape))
        yield _words("XGROUP", "CREATE", stream, "m0", 0)
    for stream in ("stream", "producers"):
        yield _words("XREADGROUP", "GROUP", "m0", "m0", "COUNT", count * 9 // 10, "STREAMS", stream, ">")
    for number in few:
        yield _words(
            "XREADGROUP", "GROUP", "m0", _name(number, shape), "COUNT", 1, "STREAMS", "consumers", ">"
        )
        yield _words("XGROUP", "CREATE", "groups", _name(number + 1, shape), 0)


def thin(shape: str, large: int) -> Iterator[Args]:
    """Yield the commands that delete most elements of a shape, and for `churned` add others."""
    gone = [number for number in range(large) if number % (large // KEPT)]
    for at in range(0, len(gone), _AT_ONCE):
        numbers = gone[at : at + _AT_ONCE]
        names, ids = [f"m{number}" for number in numbers], [f"{number + 1}-1" for number in numbers]
        yield _words("DEL", *names)
        yield _words("SREM", "intset", *numbers)
        for name, keys in (
            ("HDEL", KEYS["hash"]),
            ("SREM", ["set"]),
            ("ZREM", KEYS["sorted-set"] + KEYS["geo"]),
        ):
            for key in keys:
                yield _words(name, key, *names)
        yield _words("XDEL", "stream", *ids)
        if shape == "shrunk":  # Otherwise they stay pending, although they are deleted.
            yield _words("XACK", "stream", "m0", *ids)
    yield _words("LTRIM", "list", -KEPT, -1)
    for number in gone[: large // 5]:
        yield _words("XGROUP", "DESTROY", "groups", f"m{number}")
        yield _words("XGROUP", "DELCONSUMER", "consumers", "m0", f"m{number}")
    if shape == "churned":
        yield from _add(range(large, large + 10 * KEPT), shape)


def indexed(count: int) -> Iterator[Args]:
    """Yield the commands that turn the keys of `fill` into the shape `indexed`, with so many articles."""
    for kind in ("TEXT", "TAG"):
        yield _words(*f"FT.CREATE {kind} SKIPINITIALSCAN SCHEMA m0 {kind} m1 {kind} m2 {kind}".split())
        yield _words(*f"FT.CREATE json{kind} ON JSON SKIPINITIALSCAN SCHEMA $..m1[0] {kind}".split())
    yield _words("DEL", *[f"m{number}" for number in range(count)])
    for key in [*KEYS["hash"], *[f"m{number}" for number in range(count)]]:
        yield _words("HSET", key, "m2", ",".join(f"ж{number}" for number in range(200)))


def brief(args: Args) -> str:
    """Return the beginning of a call."""
    words = [repr(word[:16])[2:-1] + "..." * (len(word) > 16) for word in args[:8]]
    return " ".join(words) + (f" ... ({len(args)} words)" if len(args) > 8 else "")


def libraries(large: int) -> Iterator[Args]:
    """Yield the commands that load scripts and functions, which belong to no database."""
    yield [b"SCRIPT", b"LOAD", SCRIPT]
    for number in range(large // 40):
        yield _words("FUNCTION", "LOAD", LIBRARY.format(number))


def _add(numbers: Sequence[int], shape: str) -> Iterator[Args]:
    draw = random.Random(1)
    ttl_ms = TTL_MS if shape == "expired" else 10**9
    for at in range(0, len(numbers), _AT_ONCE):
        part = numbers[at : at + _AT_ONCE]
        names = [_name(number, shape) for number in part]
        pairs = [word for name in names for word in (name, name)]
        yield _words("MSETEX", len(names), *pairs, "PX", ttl_ms)
        yield _words("HSET", "hash", *pairs)
        yield _words("HSETEX", "hash with ttls", "PX", ttl_ms, "FIELDS", len(names), *pairs)
        yield _words("HSET", "hash with ttls", f"m{part[0]}", 1)
        yield _words("RPUSH", "list", *names)
        yield _words("SADD", "set", *names)
        yield _words("SADD", "intset", *part)
        yield _words("ZADD", "sorted set", *[word for pair in zip(part, names, strict=True) for word in pair])
        yield _words("ZADD", "equal scores", *[word for name in names for word in (0, name)])
        places = [word for name in names for word in (draw.uniform(-9, 9), draw.uniform(-9, 9), name)]
        yield _words("GEOADD", "places", *places)
        yield _words("GEOADD", "one place", *[word for name in names for word in (1, 1, name)])


def _documents(count: int, shape: str) -> Iterator[Args]:
    """The index m0 is on JSON, and m1 on hashes."""
    names = [_name(number, shape) for number in range(count)]
    tree: object = [1, True, "m0"]
    for name in names[:100]:
        tree = {"m0": tree, "m1": [name, 0.5, False, {}]}
    values = [[number, name, [0.5], {"m0": True}][number % 4] for number, name in enumerate(names)]
    for key, value in zip(KEYS["json"], (values, dict(zip(names, values, strict=True)), tree), strict=True):
        yield _words("JSON.SET", key, "$", json.dumps(value))
    vector = "VECTOR FLAT 6 TYPE UINT8 DIM 64 DISTANCE_METRIC COSINE"
    schema = f"$.m0 AS m0 TAG $.m1 AS m1 NUMERIC $.m2 AS m2 TEXT $.m3 AS m3 {vector}"
    yield _words(*f"FT.CREATE m0 ON JSON PREFIX 2 doc json SKIPINITIALSCAN SCHEMA {schema}".split())
    yield _words(
        *f"FT.CREATE m1 PREFIX 2 doc h SKIPINITIALSCAN SCHEMA m0 TAG m1 NUMERIC m2 TEXT m3 {vector}".split()
    )
    yield _words("FT.ALIASADD", "alias", "m0")
    for number in range(count // 10):
        fields = {"m0": f"m{number % 2}", "m1": number, "m2": " ".join(names[number : number + 10])}
        yield _words("JSON.SET", f"doc{number}", "$", json.dumps(fields | {"m3": [1] * 64}))
        yield _words("HSET", f"doc{number}h", *chain(*fields.items()), "m3", "x" * 64)
        yield _words("PEXPIRE", f"doc{number}h", TTL_MS if shape == "expired" else 10**9)


def _name(number: int, shape: str) -> str:
    return f"m{number}" + ("x" * WIDE_BYTES if shape in ("wide", "neighbours") and number > 1 else "")


def _words(*words: object) -> Args:
    return [str(word).encode() for word in words]
