"""What a node knows of one client that waits for a key. `waiting.py` decides when the client is tried."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final, TypeAlias

from respraft.commands.definition import Args, Definition, Kind, keys_of
from respraft.replica.answer import Answer
from respraft.replica.command_group import Client
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.server.deferred import Deferred

Name: TypeAlias = tuple[int, bytes]
"""A database and a key."""

QueueName: TypeAlias = tuple[int, bytes | None]
"""The type that clients wait for, and their consumer group if they have one. Only clients of one queue
compete for the elements of a key."""

KEY_BYTES: Final = 500
"""Memory for each key that a client waits for, without the key's name."""

WORD_BYTES: Final = 50
"""Memory for each word of its command, without the word's text."""


class Waiter:
    """A client that waits."""

    __slots__ = (
        "args",
        "client",
        "counted",
        "database",
        "definition",
        "ending",
        "group",
        "key_count",
        "keys",
        "late",
        "memory_bytes",
        "nil_is_final",
        "queue",
        "reads",
        "reply",
        "takes",
        "timer",
        "tried",
        "tried_key",
        "waited",
        "waits",
    )

    def __init__(self, client: Client, database: int, definition: Definition, args: Args) -> None:
        self.client = client
        self.database = database
        self.definition = definition
        self.args = args
        waits = definition.waits
        assert waits is not None, "the caller has checked this"
        self.waits = waits
        self.reads = definition.kind is Kind.READ
        """It takes no element away from other clients."""
        keys = args[1:2] if waits.for_keys is None else keys_of(definition, args)
        self.key_count = len(keys)
        """A key may count twice, because a command may name it twice."""
        self.memory_bytes = sum(map(len, args)) + WORD_BYTES * len(args) + KEY_BYTES * len(keys)
        self.takes = 0
        """See `Waits.takes`. 0 also for invalid arguments: its first try returns the error."""
        self.group: bytes | None = None
        with suppress(ReplyError):
            self.takes = waits.takes(args)
            self.group = None if waits.group is None else waits.group(args)
        self.keys: dict[Name, list[int]] = {}
        """Each key that it waits for, with its positions among the keys of the command."""
        for place, key in enumerate(keys if self.takes else ()):
            self.keys.setdefault((database, key), []).append(place)
        self.queue: QueueName = waits.type, self.group
        self.reply = Deferred()
        self.waited = False
        """It is blocked: a try or a look behind a barrier has found nothing."""
        self.tried: Request | None = None
        """The try that is under way."""
        self.tried_key: bytes | None = None
        """The key whose elements this try is expected to take. None: any key."""
        self.counted = False
        """It has had a try. The statistics count each try as a call."""
        self.late = False
        """The time is over."""
        self.nil_is_final = False
        """The try began after the timeout, and has all keys."""
        self.ending: Reply | None = None
        """From CLIENT UNBLOCK: the reply if the try or the barrier that is under way finds nothing."""
        self.timer: asyncio.TimerHandle | None = None

    def command_for(self, names: Iterable[Name] | None = None) -> Args:
        """Return the command of a try for these keys, in this order. None: all keys in the client's order."""
        for_keys = self.waits.for_keys
        if for_keys is None or not self.takes:
            return self.args
        if names is None:
            return for_keys(self.args, range(self.key_count), self.key_count)
        return for_keys(self.args, [place for name in names for place in self.keys[name]], self.key_count)

    def ids_for(self, name: Name) -> list[bytes]:
        """Return the ids after which a blocked XREAD wants the entries of a stream."""
        after = self.waits.after
        assert after is not None, "the caller has checked that the client only reads"
        return [after(self.args, place, self.key_count) for place in self.keys[name]]


class Request:
    """A try or a read barrier for some clients. For the replica it is a client of its own."""

    __slots__ = ("_answered", "_failed", "waiters")

    def __init__(
        self,
        waiters: list[Waiter],
        answered: Callable[[list[Waiter], Answer], None],
        failed: Callable[[list[Waiter]], None],
    ) -> None:
        self.waiters = waiters
        self._answered = answered
        self._failed = failed

    def answer(self, answer: Answer) -> None:
        """Take the answer of the replica."""
        self._answered(self.waiters, answer)

    def abort(self) -> None:
        """End the wait of the clients, because `answer` has raised."""
        self._failed(self.waiters)
