"""What a connection remembers of a transaction: the commands since MULTI, and the keys that it watches.

WATCH reads the revisions of its keys. The transaction takes these along into the log, where every node
compares them. Revision 0 means that a key was absent. A key that comes and goes again has revision 0 again.
So the server tells a connection when something happens to an absent key that it watches (`watch.py`).
Effects cover the log up to the arrival of EXEC. The transaction has the rest checked in the log
(`keyspace/removals.py`), or all since WATCH if its node has missed effects, or is another one.
"""

from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from typing import Final

from respraft.engine.catalog.definition import NO_MULTI, Args, Definition, Kind
from respraft.engine.multi import Watched
from respraft.engine.parsing.arguments import parse_database
from respraft.resp.errors import ReplyError
from respraft.resp.replies import QUEUED, Reply, SimpleString

PAUSED: Final = b"(held)"
"""Name of a command that waits because of CLIENT PAUSE."""

OF_TRANSACTIONS: Final = frozenset([b"EXEC", b"DISCARD", b"MULTI", b"WATCH", b"UNWATCH"])

AT_ONCE: Final = frozenset([b"EXEC", b"DISCARD", b"MULTI", b"WATCH", b"QUIT", b"RESET", PAUSED])
"""Commands that are executed inside a transaction, and not queued."""

BYTES_MAX: Final = 128 << 20
"""Longer transactions are refused. One log entry has all of it."""

LONG_ARGUMENTS_MAX: Final = 8_000_000
"""Arguments of all commands. Each one takes about 70 bytes more of the node's memory until EXEC."""

WATCHED_MAX: Final = 10_000
"""Keys that a connection may watch. Each node compares all of them when it applies the transaction."""

WATCHED_BYTES_MAX: Final = 1 << 20
"""Length of the names of these keys. The log entry of the transaction has all of them."""


class Transaction:
    """The commands that a client has sent since MULTI."""

    __slots__ = (
        "arguments",
        "bytes",
        "bytes_max",
        "commands",
        "databases",
        "failed",
        "local",
        "selected",
        "time",
        "writes",
    )

    def __init__(self, database: int, *, bytes_max: int = BYTES_MAX) -> None:
        """Begin without commands.

        Args:
            database: The connection's.
            bytes_max: Less than `BYTES_MAX` on a node with little memory.
        """
        self.bytes_max = min(bytes_max, BYTES_MAX)
        self.commands: list[Args] = []
        """Those that run on the keyspace, in order."""
        self.databases: list[int] = []
        """The database of each of them."""
        self.writes = False
        """Whether one of them writes."""
        self.local: list[tuple[int, Args]] = []
        """The local commands. Each has its position among all commands."""
        self.time: Reply = None
        """The log's reply to TIME, if one of them is that command."""
        self.selected = database
        """The database of the next command."""
        self.failed = False
        """A command was refused, so EXEC runs nothing."""
        self.bytes = 0
        self.arguments = 0

    @property
    def count(self) -> int:
        """Return how many commands there are."""
        return len(self.commands) + len(self.local)

    def add(self, definition: Definition, args: Args) -> SimpleString | ReplyError:
        """Append a command, and return the reply to it. It has been checked."""
        if definition.flags & NO_MULTI:
            return ReplyError("ERR", "Command not allowed inside a transaction")
        if self.failed:
            return QUEUED
        self.bytes += sum(map(len, args))
        self.arguments += len(args)
        if self.bytes > self.bytes_max or self.arguments > LONG_ARGUMENTS_MAX:
            most = self._passed_limit()
            text = f"the transaction is too large: at most {most}. Nothing will be executed. Split it"
            return ReplyError("ERR", text)
        if definition.kind is not Kind.LOCAL:
            self.commands.append(args)
            self.databases.append(self.selected)
            self.writes = self.writes or definition.kind is Kind.WRITE
            return QUEUED
        self.local.append((self.count, args))
        if definition.name == b"SELECT":
            with suppress(ReplyError):  # Otherwise EXEC returns this error.
                self.selected = parse_database(args[1])
        return QUEUED

    def _passed_limit(self) -> str:
        if self.bytes_max < min(self.bytes, BYTES_MAX):
            return f"{self.bytes_max} bytes with this node.memory_bytes (client.query_buffer_bytes_max)"
        return f"{LONG_ARGUMENTS_MAX} words and {BYTES_MAX} bytes"

    def fail(self) -> None:
        """Drop all commands. Only the refusal by EXEC is left to do."""
        self.failed = True
        self.commands, self.databases, self.local, self.bytes = [], [], [], 0


class Watch:
    """The keys that a connection watches."""

    __slots__ = (
        "absent_since",
        "changed",
        "has_gap",
        "is_lost",
        "packed",
        "parts",
        "revisions",
        "unseen",
        "unseen_ms",
    )

    def __init__(self) -> None:
        self.revisions: dict[tuple[int, bytes], int] = {}
        """The revision that each key had at WATCH, by database and key. Negative: it was absent on another
        node, so only the log can check it."""
        self.absent_since: dict[tuple[int, bytes], tuple[int, int]] = {}
        """For each absent key: the first revision after its WATCH, and `Watched.time_ms`."""
        self.changed = False
        """Something has happened to a key that was absent."""
        self.has_gap = False
        """`changed` may have missed something, so the log must check all since WATCH."""
        self.is_lost = False
        """The keys did not come along from another node."""
        self.unseen = self.unseen_ms = 0
        """The first revision that `changed` does not cover, and its `Watched.time_ms`. EXEC sets them."""
        self.parts: list[bytes] | None = []
        self.packed = 0
        """What a proxy carries, and of how many keys (`connections/carried_watch.py`)."""

    def watched(self) -> list[Watched]:
        """Return the keys in the form that a transaction takes along."""
        if self.has_gap:
            return self.since_watch()
        return [
            self._since_watch(name) if revision else Watched(*name, -self.unseen, self.unseen_ms)
            for name, revision in self.revisions.items()
        ]

    def since_watch(self, start: int = 0) -> list[Watched]:
        """Return the keys from position `start` on, in the form in which the log alone decides."""
        return [self._since_watch(name) for name in islice(self.revisions, start, None)]

    def take_over(self, watched: Iterable[Watched]) -> None:
        """Continue with what `since_watch` has returned on another node."""
        for database, key, revision, time_ms in watched:
            self.revisions[database, key] = revision
            if revision < 0:
                self.absent_since[database, key] = -revision, time_ms

    def _since_watch(self, name: tuple[int, bytes]) -> Watched:
        if name not in self.absent_since:
            return Watched(*name, self.revisions[name])
        first, time_ms = self.absent_since[name]
        return Watched(*name, -first, time_ms)
