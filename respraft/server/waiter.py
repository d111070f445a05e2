"""What a node knows of one client that waits for a key. `waiting.py` decides when the client is tried."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeAlias

from respraft.commands.definition import Args, Definition, Kind, keys_of
from respraft.replica.answer import Answer
from respraft.replica.command_group import Client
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
    """A client that waits. It gets the answers to its tries."""

    __slots__ = (
        "_answered",
        "args",
        "client",
        "counted",
        "database",
        "definition",
        "ending",
        "key_count",
        "keys",
        "late",
        "looks",
        "memory_bytes",
        "queue",
        "reads",
        "reply",
        "timer",
        "tried",
        "tried_key",
        "tried_late",
        "waited",
        "waits",
    )

    def __init__(
        self,
        answered: "Callable[[Waiter, Answer], None]",
        client: Client,
        database: int,
        definition: Definition,
        args: Args,
    ) -> None:
        self._answered = answered
        self.client = client
        self.database = database
        self.definition = definition
        self.args = args
        waits = definition.waits
        assert waits is not None, "the caller has checked this"
        self.waits = waits
        self.reads = definition.kind is Kind.READ
        """It takes no element away from other clients."""
        keys = args[1:2] if waits.only is None else keys_of(definition, args)
        self.key_count = len(keys)
        """A key may count twice, because a command may name it twice."""
        self.keys: dict[Name, int] = {}
        """Each key, with its position among the keys of the command."""
        for place, key in enumerate(keys):
            self.keys.setdefault((database, key), place)
        self.memory_bytes = sum(map(len, args)) + WORD_BYTES * len(args) + KEY_BYTES * len(keys)
        self.queue: QueueName = waits.type, None if waits.queue is None else waits.queue(args)
        self.reply = Deferred()
        self.waited = False
        """It has found nothing so far."""
        self.tried = False
        """A try, or the last look, is under way."""
        self.tried_key: bytes | None = None
        """The key of this try. None: all keys."""
        self.counted = False
        """It has had a try. The statistics count each try as a call."""
        self.late = False
        """The time is over."""
        self.tried_late = False
        """The current try or last look began after the timeout."""
        self.looks = False
        """It is the last look: a barrier that brings the own state up to date."""
        self.ending: Reply | None = None
        """From CLIENT UNBLOCK: the reply if the try that is under way finds nothing."""
        self.timer: asyncio.TimerHandle | None = None

    def command_for(self, name: Name) -> Args:
        """Return the command that finds what is in one of the keys."""
        only = self.waits.only
        return self.args if only is None else only(self.args, self.keys[name], self.key_count)

    def probe_for(self, name: Name) -> Args:
        """Return a cheap command that tells whether a key has something for a client that only reads."""
        probe = self.waits.probe
        return self.command_for(name) if probe is None else probe(self.args, self.keys[name], self.key_count)

    def answer(self, answer: Answer) -> None:
        """Take the reply to a try."""
        self._answered(self, answer)

    def abort(self) -> None:
        """Do nothing: `answer` has raised, because the connection of the client is broken."""
