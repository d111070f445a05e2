"""Compares two servers with the commands of an application. It shares no code with `--verify`."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from respraft.net.client import Connection, ServerError, packed

DATABASES: Final = 16

_READS: Final[dict[bytes, list[Any]]] = {
    b"none": ["EXISTS"],
    b"string": ["GET"],
    b"list": ["LRANGE", 0, -1],
    b"set": ["SMEMBERS"],
    b"hash": ["HGETALL"],
    b"zset": ["ZRANGE", 0, -1, "WITHSCORES"],
    b"stream": ["XINFO"],
}
_OF_STREAMS: Final = (b"length", b"last-generated-id", b"max-deleted-entry-id", b"entries-added", b"entries")


def ask_all(server: Connection, commands: Sequence[Sequence[Any]]) -> list[Any]:
    server.send(map(packed, commands))
    return [server.reply() for _ in commands]


def differences(first: Connection, second: Connection) -> Iterator[str]:
    """Yield a line for each key that is not the same in both servers."""
    for database in reversed(range(DATABASES)):
        for server in (first, second):
            server.demand("SELECT", database)
        for keys in _keys(first):
            for key, one, other in zip(keys, _values(first, keys), _values(second, keys), strict=True):
                if one != other:
                    yield f"{key!r} in database {database}:\n  {str(one)[:500]}\n  {str(other)[:500]}"
        for keys in _keys(second):
            for key, exists in zip(keys, ask_all(first, [["EXISTS", key] for key in keys]), strict=True):
                if not exists:
                    yield f"{key!r} in database {database} is only in {second.server.address}"
    if len({str(_libraries(server)) for server in (first, second)}) > 1:
        yield "the function libraries differ"


def contents(server: Connection) -> tuple[dict[tuple[int, bytes], Any], list[bytes]]:
    """Return the values by database and key, and the libraries."""
    values = {}
    for database in reversed(range(DATABASES)):
        server.demand("SELECT", database)
        for keys in _keys(server):
            values |= {(database, key): value for key, value in zip(keys, _values(server, keys), strict=True)}
    return values, _libraries(server)


def _libraries(server: Connection) -> list[bytes]:
    return sorted(_map(each)[b"library_code"] for each in server.demand("FUNCTION", "LIST", "WITHCODE"))


def _keys(server: Connection) -> Iterator[list[bytes]]:
    cursor = b"0"
    while True:
        cursor, keys = server.demand("SCAN", cursor, "COUNT", 500)
        yield keys
        if cursor == b"0":
            return


def _values(server: Connection, keys: list[bytes]) -> list[Any]:
    """Return the type, the expire time, the value and the expire times of the fields of each key."""
    types = ask_all(server, [["TYPE", key] for key in keys])
    times = ask_all(server, [["PEXPIRETIME", key] for key in keys])
    reads = [
        ["XINFO", "STREAM", key, "FULL", "COUNT", 0]
        if kind == b"stream"
        else [_READS[kind][0], key, *_READS[kind][1:]]
        for key, kind in zip(keys, types, strict=True)
    ]
    values = list(map(_normal, types, ask_all(server, reads), strict=False))
    for at, value in enumerate(values):
        if value == {}:  # All its fields have expired, and Redis has not removed it yet.
            types[at], times[at], values[at] = b"none", -2, 0
    hashes = [at for at, kind in enumerate(types) if kind == b"hash"]
    asked = [["HPEXPIRETIME", keys[at], "FIELDS", len(values[at]), *values[at]] for at in hashes]
    for at, field_times in zip(hashes, ask_all(server, asked), strict=True):
        is_too_old = isinstance(field_times, ServerError) and "unknown command" in str(field_times)
        values[at] = values[at], [-1] * len(values[at]) if is_too_old else field_times
    return list(zip(types, times, values, strict=True))


def _normal(kind: bytes, reply: Any) -> Any:
    """Return a value without what two servers may show differently."""
    assert not isinstance(reply, ServerError), reply
    match kind:
        case b"string" if reply.startswith(b"HYLL"):
            return reply[:8], reply[16:]  # Without the cached count.
        case b"set":
            return sorted(reply)
        case b"hash":
            return dict(sorted(_map(reply).items()))
        case b"zset":
            return list(zip(reply[::2], map(float, reply[1::2]), strict=True))
        case b"stream":
            stream = _map(reply)
            return [_group(_map(group)) for group in stream[b"groups"]], [
                stream[name] for name in _OF_STREAMS
            ]
    return reply


def _group(group: dict[bytes, Any]) -> Any:
    """Redis does not replicate each consumer that has no pending entry."""
    pending = [(entry_id, consumer, deliveries) for entry_id, consumer, _, deliveries in group[b"pending"]]
    return group[b"name"], group[b"last-delivered-id"], pending


def _map(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))
