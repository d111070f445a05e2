"""One blocked client: its command, its state, and what its keys hold for it. See `blocking.py`."""

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from enum import Enum
from itertools import takewhile
from typing import Final, Protocol, TypeAlias

from respraft.engine.catalog.definition import Args, Definition, Kind, keys_of
from respraft.engine.ready_keys import ReadyKeys
from respraft.keyspace.rows.record import STREAM
from respraft.keyspace.slots import Slots
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle, Client
from respraft.replica.stamp import Stamp
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.runtime.deferred import Deferred

Name: TypeAlias = tuple[int, bytes]
"""A database and a key."""

QueueName: TypeAlias = tuple[int, bytes | None]
"""The type that clients wait for, and their consumer group if they have one. Only clients of one queue
compete for the elements of a key."""

Line: TypeAlias = tuple[Name, QueueName]
"""The clients that compete for a key, on all nodes."""

KEY_BYTES: Final = 500
"""Memory for each key that a client waits for, without the key's name."""

ARGUMENT_BYTES: Final = 50
"""Memory for each argument of its command, without the argument's text."""


class WaitState(Enum):
    """A client is NEW until a try or a look behind a barrier has found nothing."""

    NEW = 0  # It waits for a barrier, or for the pause after a refusal.
    FIRST_TRY = 1  # NEW, with a try under way.
    BLOCKED = 2
    TRIED = 3  # BLOCKED, with a try under way.
    DONE = 4  # It has its reply, or has gone.


class BlockedClient:
    """A client with a blocking command."""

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
        self.memory_bytes = sum(map(len, args)) + ARGUMENT_BYTES * len(args) + KEY_BYTES * len(keys)
        self.takes = 0
        """See `Waits.takes`. 0 also for invalid arguments: its first try returns the error."""
        self.group: bytes | None = None
        self.consumer = b""
        self.idle_ms: int | None = None
        """See `Waits.idle_ms`."""
        with suppress(ReplyError):
            self.takes = waits.takes(args)
            if waits.group is not None:
                self.group, self.consumer = waits.group(args)
            self.idle_ms = None if waits.idle_ms is None else waits.idle_ms(args)
        self.removes = 0 if waits.for_keys is None and args[1] == args[2] else self.takes
        """How many elements fewer its key then has. A move to the same key wakes a whole queue in a chain."""
        self.keys: dict[Name, list[int]] = {}
        """Each key that it waits for, with its positions among the keys of the command."""
        for place, key in enumerate(keys if self.takes else ()):
            self.keys.setdefault((database, key), []).append(place)
        self.queue: QueueName = waits.type, self.group
        self.since_ms = 0
        """The log's time when it began to wait, perhaps on another node."""
        self.is_announced = False
        """Other nodes hear of it (`remote_waiters.py`). They need not if its first try serves it."""
        self.may_watch = True
        """Its try may be a transaction that watches keys. False: such a one has failed with an error."""
        self.reply = Deferred()
        self.state = WaitState.NEW
        self.tried: Request | None = None
        """The try that is under way, in the states FIRST_TRY and TRIED."""
        self.guesses: list[int] = []
        """A hash of the script of each guess so far (`wait_queues.py`)."""
        self.late = False
        """The time is over."""
        self.ending: Reply | None = None
        """From CLIENT UNBLOCK: the reply if the try or the barrier that is under way finds nothing."""
        self.timer: asyncio.TimerHandle | None = None

    @property
    def confirmed(self) -> bool:
        """Whether it counts as blocked."""
        return self.state is WaitState.BLOCKED or self.state is WaitState.TRIED

    @property
    def is_idle(self) -> bool:
        """Whether it has neither its reply nor a try under way."""
        return self.state is WaitState.NEW or self.state is WaitState.BLOCKED

    def set_try(self, request: Request | None) -> None:
        """Begin a try, or end it with None."""
        self.tried = request
        if self.confirmed:
            self.state = WaitState.BLOCKED if request is None else WaitState.TRIED
        elif self.state is not WaitState.DONE:
            self.state = WaitState.NEW if request is None else WaitState.FIRST_TRY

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

    def finds(self, owner: Owner, ready: ReadyKeys) -> bool:
        """Tell whether a key has something for it, or lacks its consumer group."""
        if any(self.available(ready, name, 1) != 0 for name in self.keys):
            return True
        idle_ms, group = self.idle_ms, self.group
        if idle_ms is None or group is None:
            return False
        latest_ms = owner.next_log_time_ms() - idle_ms
        times = [ready.idle_since(name[0], name[1], group) for name in self.keys]
        return any(since_ms is not None and since_ms <= latest_ms for since_ms in times)

    def available(self, ready: ReadyKeys, name: Name, most: int) -> int | None:
        """Return how many elements a key has for it. Entries of a stream are counted up to `most`.

        Returns:
            None if the stream or its consumer group is missing.
        """
        if ready.type_of(*name) != self.waits.type:
            return 0 if self.group is None else None
        if self.waits.type != STREAM:
            return ready.length_of(*name)
        after = min(self.ids_for(name)) if self.group is None else ready.last_delivered(*name, self.group)
        return None if after is None else ready.entries_after(*name, after, most)

    def keys_in_front(self, name: Name) -> list[Name]:
        """Return the keys that its command names before this one."""
        return list(takewhile(name.__ne__, self.keys))


class Request:
    """A try or a read barrier for some clients. For the replica it is a client of its own."""

    __slots__ = ("_answered", "_failed", "clients", "is_guess", "key")

    def __init__(
        self,
        clients: list[BlockedClient],
        answered: Callable[[list[BlockedClient], Answer], None],
        failed: Callable[[list[BlockedClient]], None],
        key: bytes | None = None,
    ) -> None:
        self.clients = clients
        self.key = key
        """The key whose elements a try is expected to take. None: any key."""
        self.is_guess = False
        """The try follows a command that may push nothing."""
        self._answered = answered
        self._failed = failed

    def answer(self, answer: Answer) -> None:
        """Take the answer of the replica."""
        self._answered(self.clients, answer)

    def abort(self) -> None:
        """End the wait of the clients, because `answer` has raised."""
        self._failed(self.clients)


class Proxied(Protocol):
    """A connection whose wait may continue on another node."""

    def stamp(self, kind: int) -> Stamp: ...

    def waited_ms(self) -> int:
        """Return for how long its command has waited before it came to this node."""
        ...

    def has_blocked(self) -> None:
        """Note that its command has run without harm, and has found nothing."""
        ...

    def waits_with(self, args: Args) -> None:
        """Take the command that stands for its own from now on."""
        ...

    def is_acknowledged(self) -> bool:
        """Tell whether the proxy has that command."""
        ...


class Owner(Protocol):
    """What blocked clients need from the server."""

    @property
    def slots(self) -> Slots | None: ...

    @property
    def applied_index(self) -> int: ...

    def submit(self, commands: Bundle, /) -> Refusal | None: ...

    def withdraw(self, client: Client) -> bool:
        """Drop the bundle of a client, unless it may have been executed. Tell whether writes were dropped."""
        ...

    def holds_writes(self) -> bool:
        """Tell whether new writes wait for a long write."""
        ...

    def refusal_error(self, refusal: Refusal) -> ReplyError: ...

    def ready_keys(self) -> ReadyKeys: ...

    def next_log_time_ms(self) -> int:
        """Return about the time that a log entry would get now."""
        ...
