"""`respraft bigkeys`: the largest keys, and how many keys there are of each type.

It reads the keys in small steps, so that other clients notice little. The user can stop it at any time, and
then sees the result for the keys that it has read.
"""

import base64
import heapq
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from rich.console import Group
from rich.filesize import decimal
from rich.table import Table
from rich.text import Text

from respraft.logs import printable
from respraft.net.client import Connection, ServerError, ServerRefused, packed, text_of

KEYS_AT_ONCE: Final = 200
"""Keys of one step."""

LARGEST: Final = 3
"""How many keys of each type are shown, by elements and by bytes."""

NAME_MAX: Final = 60
"""Longer names are cut."""

LENGTHS: Final = {
    b"string": "STRLEN",
    b"hash": "HLEN",
    b"list": "LLEN",
    b"set": "SCARD",
    b"zset": "ZCARD",
    b"stream": "XLEN",
}
"""The command that returns the number of elements. A string has its bytes, and another type one."""

NO_EXPIRE_TIME: Final = -1


@dataclass(frozen=True, slots=True, order=True)
class Key:
    """A key that may be one of the largest."""

    size_bytes: int
    elements: int
    name: bytes
    database: int


@dataclass(slots=True)
class Type:
    """What is known of the keys of one type."""

    keys: int = 0
    size_bytes: int = 0
    without_ttl: int = 0
    by_bytes: list[tuple[int, Key]] = field(default_factory=list)
    by_elements: list[tuple[int, Key]] = field(default_factory=list)

    def add(self, key: Key, *, has_ttl: bool) -> None:
        """Count a key."""
        self.keys += 1
        self.size_bytes += key.size_bytes
        self.without_ttl += not has_ttl
        for heap, weight in ((self.by_bytes, key.size_bytes), (self.by_elements, key.elements)):
            if len(heap) < LARGEST:
                heapq.heappush(heap, (weight, key))
            else:
                heapq.heappushpop(heap, (weight, key))

    def largest(self) -> list[Key]:
        """Return the largest keys by bytes or elements, the largest first."""
        return sorted({key for _, key in [*self.by_bytes, *self.by_elements]}, reverse=True)


class Survey:
    """Reads all keys of a server, or those of the database that its address names."""

    def __init__(self, connection: Connection) -> None:
        """Find out which databases have keys. Raises ServerFailed."""
        self.types: defaultdict[str, Type] = defaultdict(Type)
        self.seen = 0
        self._connection = connection
        info = text_of(connection.demand("INFO", "keyspace"))
        lines = [line.partition(":keys=") for line in info.splitlines() if line.startswith("db")]
        self._databases = {int(name[2:]): int(rest.split(",")[0]) for name, _, rest in lines}
        if (only := connection.server.database) is not None:
            self._databases = {only: self._databases.get(only, 0)}
        self.total = sum(self._databases.values())
        """How many keys there were at the beginning."""

    def run(self, advance: Callable[[int], object]) -> None:
        """Read all keys. `advance` gets the number of keys of each step. Raises ServerFailed."""
        for database in self._databases:
            self._connection.demand("SELECT", database)
            for names in self._names():
                self._look_at(names, database)
                self.seen += len(names)
                advance(len(names))

    def _names(self) -> Iterator[list[bytes]]:
        cursor = b"0"
        while True:
            cursor, names = self._connection.demand("SCAN", cursor, "COUNT", KEYS_AT_ONCE)
            yield names
            if cursor == b"0":
                return

    def _look_at(self, names: list[bytes], database: int) -> None:
        """Count some keys. Those that have expired meanwhile are left out."""
        types = self._ask([("TYPE", name) for name in names])
        known = [
            (name, kind)
            for name, kind in zip(names, types, strict=True)
            if isinstance(kind, bytes) and kind != b"none"
        ]
        questions = [
            question
            for name, kind in known
            for question in ((LENGTHS.get(kind, "EXISTS"), name), ("MEMORY", "USAGE", name), ("PTTL", name))
        ]
        answers = iter(self._ask(questions))
        for name, kind in known:
            elements, size, left_ms = next(answers), next(answers), next(answers)
            key = Key(_number(size), _number(elements), name, database)
            self.types[kind.decode()].add(key, has_ttl=left_ms != NO_EXPIRE_TIME)

    def _ask(self, commands: Sequence[Sequence[str | bytes]]) -> list[Any]:
        """Send commands at once, and return the replies."""
        self._connection.send(packed(args) for args in commands)
        replies = [self._connection.reply() for _ in commands]
        for reply in replies:
            if isinstance(reply, ServerError) and str(reply).startswith("NOPERM"):
                raise ServerRefused(f"{self._connection.server.address} refuses a command: {reply}")
        return replies


def _number(reply: Any) -> int:
    """Return a size. It is 0 if the key is gone, or is so large that the server does not measure it."""
    return reply if isinstance(reply, int) else 0


def tables(survey: Survey) -> Group:
    """Return what the survey has found so far."""
    types = Table(box=None, pad_edge=False)
    types.add_column("type")
    for column in ("keys", "share", "size", "without TTL"):
        types.add_column(column, justify="right")
    largest = Table(box=None, pad_edge=False)
    for column in ("type", "largest keys"):
        largest.add_column(column)
    for column in ("elements", "size", "database"):
        largest.add_column(column, justify="right")
    for name, found in _by_size(survey):
        share = f"{found.keys / survey.seen:.1%}"
        types.add_row(name, f"{found.keys:,}", share, decimal(found.size_bytes), f"{found.without_ttl:,}")
        for key in found.largest():
            elements = "" if name == "string" else f"{key.elements:,}"
            largest.add_row(
                name, Text(name_text(key.name)), elements, decimal(key.size_bytes), str(key.database)
            )
    return Group(types, "", largest)


def document_of(survey: Survey, *, complete: bool) -> dict[str, object]:
    """Return the result of `--json`. docs/tools.md promises its fields."""
    types = [
        {
            "type": name,
            "keys": found.keys,
            "size_bytes": found.size_bytes,
            "without_ttl": found.without_ttl,
            "largest": [
                {
                    "key": text_of(key.name),
                    "key_base64": base64.b64encode(key.name).decode(),
                    "database": key.database,
                    "elements": key.elements,
                    "size_bytes": key.size_bytes,
                }
                for key in found.largest()
            ],
        }
        for name, found in _by_size(survey)
    ]
    return {"complete": complete, "keys": survey.seen, "keys_total": survey.total, "types": types}


def _by_size(survey: Survey) -> list[tuple[str, Type]]:
    return sorted(survey.types.items(), key=lambda each: -each[1].size_bytes)


def name_text(name: bytes) -> str:
    """Return the name of a key for a terminal: without control characters, and not too long."""
    text = printable(text_of(name[: 4 * NAME_MAX]))
    return text if len(text) <= NAME_MAX else f"{text[: NAME_MAX - 3]}..."
