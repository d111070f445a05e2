"""Blocked clients: BLPOP, BZPOPMIN, XREAD BLOCK and the like.

A blocked client costs nothing. When something happens to one of its keys, its command is *tried*: it goes
through the log, or through a read barrier if it only reads. If a try finds nothing, its client keeps waiting.

    command ──> look ──(nothing)──> look behind a barrier ──> blocked ──(effect on a key)──> try ──> reply
                  └──(something)──> try                          └──(timeout)──> look behind a barrier ──> nil

* **A look only reads** (`engine/ready_keys.py`). This node may be behind, so a look without a barrier decides
  nothing but whom to try. A client counts as blocked when a try or a look behind a barrier has found nothing.
  Until then, a key of another type is an error for it.
* **A try has all keys of its command**, so the log decides which key comes first. As in Redis, a blocked
  client ignores keys of another type, and if one entry fills several of its keys, the first one serves it.
* **How many tries?** As many as the key has elements for, for those who have waited longest. One try for each
  change of a key would not be enough: another client may take the element first, and bring one back.
* **A push by a client of this node** brings a try with it, in the same log entry. So a client that waits gets
  the element as soon as the push is answered, and other nodes do not try their clients for it.
* **An element goes to at most one client**, because a try is a log entry that is executed once. If its client
  has gone meanwhile, the element is lost with the reply, as with LPOP.
* **A change of leader** does not end the wait. A try that was not executed is repeated.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Final, Protocol, TypeAlias

from respraft.engine.acl_users import all_attributed, attributed, original, refuse
from respraft.engine.command_stats import Meter
from respraft.engine.definition import Args, Definition, Kind, keys_of
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import (
    DATABASE_CHANGED,
    GENERIC_EVENT,
    LIST_EVENT,
    PLACE_BITS,
    SORTED_SET_EVENT,
    STREAM_EVENT,
)
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import Watched, decode_transaction, encode_transaction
from respraft.engine.ready_keys import ReadyKeys
from respraft.keyspace.record import LIST, STREAM
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import NULL_ARRAY, Later, Reply, is_nil
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue

# What a node knows of one client that waits for a key. `blocking.py` decides when the client is tried.


Name: TypeAlias = tuple[int, bytes]
"""A database and a key."""

QueueName: TypeAlias = tuple[int, bytes | None]
"""The type that clients wait for, and their consumer group if they have one. Only clients of one queue
compete for the elements of a key."""

KEY_BYTES: Final = 500
"""Memory for each key that a client waits for, without the key's name."""

WORD_BYTES: Final = 50
"""Memory for each word of its command, without the word's text."""


class BlockedClient:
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
        waiters: list[BlockedClient],
        answered: Callable[[list[BlockedClient], Answer], None],
        failed: Callable[[list[BlockedClient]], None],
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


KINDS: Final = GENERIC_EVENT | LIST_EVENT | SORTED_SET_EVENT | STREAM_EVENT | DATABASE_CHANGED
"""Effects after which a waiting command may find something."""

KEYS_MAX: Final = 10_000
"""Keys that one client can wait for."""

OPTIONS_MAX: Final = 100
"""Maximum number of words in a waiting command, besides two for each key. Each try copies these words."""

KEYS_BYTES_MAX: Final = 256 << 20
"""Memory for the commands of all waiting clients of a node."""

SERVE_S_MAX: Final = 0.01
"""Time for serving queues at once. The other queues follow in the next pass of the event loop."""

TRIES_MAX: Final = 256
"""Clients of one queue that are tried at once: 5 ms of work. The other clients follow later."""

PORTION_MAX: Final = 5_000
"""Elements that these clients take together, plus the keys that they name: about 10 ms of work."""

BATCH_BYTES_MAX: Final = 16 << 20
"""Memory of the clients whose tries may be one transaction."""

BARRIER_PAUSE_S: Final = 0.01
"""Average time between two barriers for new clients. The workers of a busy queue get an element before, so
they need none."""

BARRIERS_AT_ONCE: Final = 100
"""So many barriers need no pause after a quiet time. Until its barrier, INFO does not count a client."""

RETRY_S: Final = 0.1
"""Pause after a try that was refused and not executed, for instance because there is no leader."""

CHECK_S: Final = 1.0
"""How often to check whether another type has replaced a stream that a consumer of a group waits for. The
effects of all types would say it at once, but they would cost something for each SET."""

_NO_STREAM: Final = ReplyError("UNBLOCKED", "the stream key no longer exists")
_NO_GROUP: Final = ReplyError("NOGROUP", "the consumer group this client was blocked on no longer exists")
_FAILED: Final = ReplyError("ERR", "internal error while this client was blocked. The node's log has details")

_NOT_EXECUTED: Final = (Refusal.NO_LEADER, Refusal.BUSY, Refusal.READ_UNCONFIRMED)


class Owner(Protocol):
    """What this module needs from the server."""

    def submit(self, group: CommandGroup) -> Refusal | None: ...

    def withdraw(self, client: Client) -> bool:
        """Drop the group of a client, unless it may have been executed. Tell whether writes were dropped."""
        ...

    def refusal_error(self, refusal: Refusal) -> ReplyError: ...

    def ready_keys(self) -> ReadyKeys: ...


class BlockedClients:
    """The waiting clients of a node. Implements `EffectReceiver`."""

    def __init__(
        self,
        owner: Owner,
        effects: EffectQueue,
        loop: asyncio.AbstractEventLoop,
        meter: Meter,
        lookup: Callable[[bytes], Definition | None],
        *,
        keys_max: int = KEYS_MAX,
        keys_bytes_max: int = KEYS_BYTES_MAX,
        clock_s: Callable[[], float] = time.perf_counter,
    ) -> None:
        """Begin without clients. Effects are only collected while somebody waits."""
        self._owner = owner
        self._effects = effects
        self._loop = loop
        self._meter = meter
        self._lookup = lookup
        self._clock_s = clock_s
        # For each key and queue those who wait; the first one has waited longest.
        self._queues: dict[Name, dict[QueueName, dict[BlockedClient, None]]] = {}
        # For `_serve_changed`. Each queue has the log index of the effect that has changed it, or 0.
        self._changed: OrderedDict[tuple[Name, QueueName], int] = OrderedDict()
        self._serves = False  # `_serve_changed` is going to run.
        self._by_client: dict[Client, BlockedClient] = {}
        self._keys_bytes = 0
        self._keys_max = keys_max
        self._keys_bytes_max = keys_bytes_max
        self._checks = False  # `_check` is going to run.
        self._new: dict[BlockedClient, None] = {}  # They need a barrier.
        self._barriers_left = BARRIERS_AT_ONCE  # If it is lower, `_allow_barrier` is going to run.

    def __len__(self) -> int:
        return sum([waiter.waited for waiter in self._by_client.values()])

    def __contains__(self, client: object) -> bool:
        waiter = self._by_client.get(client)
        return waiter is not None and waiter.waited

    def wait(self, client: Client, database: int, definition: Definition, args: Args) -> Deferred:
        """Run a command that may have to wait; return its reply, which may come late.

        Args:
            client: Its connection, for `leave` and `unblock`.
            database: Of its keys.
            definition: Of the command.
            args: The command.

        Raises:
            ReplyError: The timeout makes no sense, or there are too many keys.
        """
        assert definition.waits is not None, "the caller has checked this"
        timeout_ms = definition.waits.timeout(args)
        waiter = BlockedClient(client, database, definition, args)
        if waiter.key_count > self._keys_max:
            raise ReplyError("ERR", f"too many keys: a client can wait for at most {self._keys_max}")
        if len(args) > 2 * waiter.key_count + OPTIONS_MAX:
            raise syntax_error()
        if self._keys_bytes + waiter.memory_bytes > self._keys_bytes_max:
            raise ReplyError("ERR", "clients of this node wait for too many keys. Connect to another node")
        self._keys_bytes += waiter.memory_bytes
        if not self._by_client:
            self._effects.listen(self, KINDS, for_clients=True)
        self._by_client[client] = waiter
        for name in waiter.keys:
            self._queues.setdefault(name, {}).setdefault(waiter.queue, {})[waiter] = None
        try:
            if timeout_ms:
                waiter.timer = self._loop.call_later(timeout_ms / 1000, self._end, waiter)
            self._begin(waiter)
        except BaseException:
            self.leave(client)  # Nobody has its reply, so it must not take an element.
            raise
        return waiter.reply

    def leave(self, client: Client) -> None:
        """Forget a client that has disconnected."""
        waiter = self._by_client.get(client)
        if waiter is not None:
            self._withdraw(waiter)
            self._finish(waiter, None)

    def close(self) -> None:
        """End all waits, because this node stops."""
        text = "this node stops. Connect to another one, and send the command again"
        for client in list(self._by_client):
            self.unblock(client, ReplyError("UNBLOCKED", text))

    def unblock(self, client: Client, reply: Reply | None) -> bool:
        """End the wait of a client.

        Args:
            client: Its connection.
            reply: For the client. None: as if the time were over.

        Returns:
            Whether it waits.
        """
        waiter = self._by_client.get(client)
        if waiter is None:
            return False
        waiter.ending = NULL_ARRAY if reply is None else reply
        if waiter.tried is not None:
            if waiter.waited and not waiter.reads and self._withdraw(waiter):
                self._finish(waiter, waiter.ending)
        elif waiter.waited or reply is not None:
            self._finish(waiter, waiter.ending)
        else:
            self._end(waiter)  # Nothing shows yet that its keys are empty.
        return True

    def submitted(self, group: CommandGroup) -> None:
        """Try one client for each push of a group that was just submitted. More clients may be tried when the
        push has been executed."""
        if not self._queues or not group.writes or isinstance(group.client, Request):
            return
        pushes = self._pushes_of(group)
        pushed = {name for name, _ in pushes}
        first: Name | None = None
        steps = keys = 0
        for name, kind in pushes:  # The list grows, because a try of BLMOVE is a push, too.
            queues = self._queues.get(name)
            if queues is None or self._owner.ready_keys().type_of(*name) not in (0, kind):
                continue
            first = first or name
            for queue in queues.values():
                steps += 1
                if steps > TRIES_MAX or keys > PORTION_MAX:
                    return
                waiter = _next_taker(queue, kind)
                if waiter is None:
                    continue
                keys += waiter.key_count
                # A client with several keys may get what is left in the first key of the group. And its try
                # would prefer a key in front of that one, although it is filled later.
                if len(waiter.keys) == 1 or (
                    name == first and pushed.isdisjoint(_keys_in_front(waiter, name))
                ):
                    self._try(waiter, name)
                    if waiter.waits.for_keys is None:
                        self._add_push(pushes, waiter.database, waiter.args)

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Try clients for whose keys something has happened."""
        names: dict[Name, int] = {}
        for effect in effects:
            names.setdefault((effect.database, effect.key), effect.revision >> PLACE_BITS)
        for database in dict.fromkeys([each.database for each in effects if each.kind == DATABASE_CHANGED]):
            names |= dict.fromkeys([name for name in self._queues if name[0] == database], 0)
        self._serve(names)

    def on_effects_missed(self) -> None:
        """Try clients of all keys."""
        self._serve(dict.fromkeys(self._queues, 0))

    def take_answers(self, answers: Iterable[Answer]) -> Iterable[Answer]:
        """Take those answers of a turn that belong to tries and barriers, and return the others."""
        if not self._by_client:
            return answers
        own: list[Answer] = []
        others: list[Answer] = []
        for answer in answers:
            (own if isinstance(answer.client, Request) else others).append(answer)
        give(own)
        return others

    # -- New clients, and timeouts -------------------------------------------------------------------

    def _begin(self, waiter: BlockedClient) -> None:
        """Try a new client, or let it wait for a barrier."""
        if self._needs_try(waiter):
            self._try_new(waiter)
        else:
            self._new[waiter] = None
            if self._barriers_left:
                self._ask_for_new()

    def _try_new(self, waiter: BlockedClient) -> None:
        """Try a new client, but first those in front of it. Their effect may still be queued."""
        if any(len(self._queues[name][waiter.queue]) > 1 for name in waiter.keys):
            self._serve_with(waiter)
        if _is_idle(waiter):
            self._try(waiter)

    def _needs_try(self, waiter: BlockedClient) -> bool:
        """Tell whether a new client would have a reply now. Only a try tells XREAD what `$` means."""
        ready = self._owner.ready_keys()
        if waiter.reads or not waiter.takes or ready.has_no_room_for(waiter.definition):
            return True
        if waiter.group is None:  # A list or a sorted set is never empty.
            return any(ready.type_of(*name) for name in waiter.keys)
        return any(_available(ready, waiter, name, 1) != 0 for name in waiter.keys)

    def _ask_for_new(self) -> None:
        """Request one barrier for all new clients, unless they are tried or served already."""
        waiters = [waiter for waiter in self._new if waiter.tried is None and not waiter.waited]
        self._new = {}
        if waiters:
            if self._barriers_left == BARRIERS_AT_ONCE:
                self._loop.call_later(BARRIER_PAUSE_S, self._allow_barrier)
            self._barriers_left -= 1
            self._submit(Request(waiters, partial(self._look, late=False), self._fail), [], [])

    def _allow_barrier(self) -> None:
        self._barriers_left += 1
        if self._barriers_left < BARRIERS_AT_ONCE:
            self._loop.call_later(BARRIER_PAUSE_S, self._allow_barrier)
        self._ask_for_new()

    def _end(self, waiter: BlockedClient) -> None:
        """The time of a client is over. Look for the last time, behind a barrier."""
        waiter.late = True
        if waiter.tried is None:
            self._submit(Request([waiter], partial(self._look, late=True), self._fail), [], [])

    def _look(self, waiters: list[BlockedClient], answer: Answer, *, late: bool) -> None:
        """Look at the keys of clients behind a barrier. `late`: it was requested after their timeout."""
        for waiter in waiters:
            if not _is_idle(waiter) or (not late and (waiter.waited or waiter.late)):
                continue  # A try or another barrier decides.
            if answer.refusal is not None:
                self._refused(waiter, answer.refusal)
            elif not waiter.waited and (self._needs_try(waiter) or _denial(waiter) is not None):
                self._try_new(waiter)
            elif late:
                self._look_last(waiter)
            else:
                self._keep(waiter)

    def _look_last(self, waiter: BlockedClient) -> None:
        """Give a client nil if its keys have nothing, not even for those who have waited longer."""
        self._serve_with(waiter)
        if _is_idle(waiter):
            ready = self._owner.ready_keys()
            if any(_available(ready, waiter, name, 1) != 0 for name in waiter.keys):
                self._try(waiter, names=_keys_to_try(ready, waiter))
            else:
                self._finish(waiter, NULL_ARRAY)

    def _keep(self, waiter: BlockedClient) -> None:
        """Let a client wait that has found nothing."""
        waiter.waited = True
        if waiter.group is not None and not self._checks:
            self._checks = True
            self._loop.call_later(CHECK_S, self._check)

    def _check(self) -> None:
        """End the wait of consumers whose stream has expired, or was replaced by another type."""
        names = {name: 0 for each in self._by_client.values() if each.group is not None for name in each.keys}
        self._checks = bool(names)
        if names:
            self._loop.call_later(CHECK_S, self._check)
            ready = self._owner.ready_keys()
            self._serve({name: 0 for name in names if ready.type_of(*name) != STREAM})

    # -- Whom to try ---------------------------------------------------------------------------------

    def _pushes_of(self, group: CommandGroup) -> list[tuple[Name, int]]:
        """Return key and type of each push in a group, also inside transactions. A push may still fail."""
        pushes: list[tuple[Name, int]] = []
        for args in group.writes:
            if args[0] == TRANSACTION:
                transaction = decode_transaction(args)
                for database, inner in zip(transaction.databases, transaction.commands, strict=True):
                    self._add_push(pushes, database, inner)
            else:
                self._add_push(pushes, group.database, args)
        return pushes

    def _add_push(self, pushes: list[tuple[Name, int]], database: int, args: Args) -> None:
        args = original(args)
        definition = self._lookup(args[0])
        if definition is not None and definition.pushes is not None:
            position, kind = definition.pushes
            pushes.append(((database, args[position]), kind))

    def _serve(self, names: Mapping[Name, int]) -> None:
        """Try as many of the clients that wait for these keys as would find something.

        Each key comes with the log index of its first effect, or 0.
        """
        for name, index in names.items():
            for queue_name in self._queues.get(name, ()):
                self._changed.setdefault((name, queue_name), index)
        self._serve_changed()

    def _serve_with(self, waiter: BlockedClient) -> None:
        """Do what `_serve` does, but only for one client and for those that compete with it."""
        for name in waiter.keys:
            if not waiter.reply.resolved:
                self._serve_queue(name, {waiter: None} if waiter.reads else self._queues[name][waiter.queue])

    def _serve_soon(self, name: Name, queue_name: QueueName) -> None:
        """Serve a queue in the next pass of the event loop."""
        self._changed.setdefault((name, queue_name), 0)
        self._schedule()

    def _schedule(self) -> None:
        if self._changed and not self._serves:
            self._serves = True
            self._loop.call_soon(self._next_pass)

    def _next_pass(self) -> None:
        self._serves = False
        self._serve_changed()

    def _serve_changed(self) -> None:
        until_s = self._clock_s() + SERVE_S_MAX
        try:
            for _ in range(len(self._changed)):  # Queues that are added meanwhile wait for the next pass.
                (name, queue_name), index = self._changed.popitem(last=False)
                queue = self._queues.get(name, {}).get(queue_name)
                if queue is not None:
                    self._serve_queue(name, queue, index)
                if self._clock_s() > until_s:
                    break
        finally:
            self._schedule()

    def _serve_queue(self, name: Name, queue: dict[BlockedClient, None], index: int = 0) -> None:
        """Try the clients of a queue that would find something. `index`: of the entry that has changed it."""
        ready = self._owner.ready_keys()
        first = next(iter(queue))
        if first.group is None and ready.type_of(*name) != first.waits.type:
            return
        due = self._due_readers(ready, name, queue) if first.reads else self._due(ready, name, queue)
        if index and first.waits.type != STREAM and self._try_first_filled(ready, name, due, index):
            return
        for waiter in due:
            self._try(waiter, name, _keys_to_try(ready, waiter))

    def _due(self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]) -> list[BlockedClient]:
        """Return the clients of a queue for whom the key has elements, without those that are tried.

        If there are many, the others follow when these have their replies.
        """
        first = next(iter(queue))
        if first.group is not None and _available(ready, first, name, 0) is None:
            return self._end_consumers(ready, name, queue)
        places: dict[BlockedClient, int] = {}  # How many elements go to the clients in front of each one.
        taken = keys = 0
        for number, waiter in enumerate(queue):
            if len(places) == TRIES_MAX or taken + keys >= PORTION_MAX or number >= PORTION_MAX:
                break
            # Clients that are tried for another key leave this one to the others.
            if waiter.tried is None:
                places[waiter] = taken
                keys += waiter.key_count
            if waiter.tried is None or waiter.tried_key in (None, name[1]):
                taken += waiter.takes
        if not places:
            return []
        available = _available(ready, first, name, max(places.values()) + 1) or 0
        return [waiter for waiter, place in places.items() if place < available]

    def _end_consumers(
        self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]
    ) -> list[BlockedClient]:
        """End the wait for a consumer group that is gone. Return the new clients, whose error the log gives.

        The state is newer than the one in which the others were blocked. So they need no further barrier.
        """
        error = _NO_GROUP if ready.type_of(*name) == STREAM else _NO_STREAM
        for waiter in [waiter for waiter in queue if waiter.waited and waiter.tried is None]:
            self._finish(waiter, error)
        return [waiter for waiter in queue if waiter.tried is None]

    def _due_readers(
        self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]
    ) -> list[BlockedClient]:
        """Return readers that would find something. If there are many, the others follow in the next pass."""
        finds: dict[bytes, bool] = {}  # By id. Most readers have the same one.
        due: list[BlockedClient] = []
        keys = 0
        for waiter in queue:
            if len(due) == TRIES_MAX or keys >= PORTION_MAX:
                self._serve_soon(name, waiter.queue)
                break
            if waiter.waited and waiter.tried is None:
                after = min(waiter.ids_for(name))
                if after not in finds:
                    finds[after] = ready.entries_after(*name, after, 1) > 0
                if finds[after]:
                    due.append(waiter)
                    keys += waiter.key_count
        return due

    # -- Tries ---------------------------------------------------------------------------------------

    def _try(self, waiter: BlockedClient, name: Name | None = None, names: list[Name] | None = None) -> None:
        """Submit the command of a client.

        Args:
            waiter: The client.
            name: The key that is expected to have something.
            names: The keys of the try. None: all.
        """
        args = waiter.command_for(names)
        request = self._request([waiter], name, self._answered)
        waiter.nil_is_final = waiter.late and names is None
        if waiter.reads:
            self._submit(request, [], [(0, args)])
        else:
            self._submit(request, [attributed(waiter.client.user, waiter.definition, args)], [])

    def _try_first_filled(self, ready: ReadyKeys, name: Name, due: list[BlockedClient], index: int) -> bool:
        """Let a key serve blocked clients before the keys that the same entry has filled later, as in Redis.

        The tries are one transaction that watches these keys. If one of them changes meanwhile, the clients
        get ordinary tries.

        Returns:
            Whether the clients were tried: one of them has such a key in front of this one.
        """
        in_front = {waiter: _keys_in_front(waiter, name) for waiter in due}
        filled = [
            other
            for waiter, others in in_front.items()
            for other in others
            if ready.type_of(*other) == waiter.waits.type
        ]
        if not filled or not all(waiter.waited for waiter in due):
            return False
        if any(ready.revision_of(*each) >> PLACE_BITS != index for each in (name, *filled)):
            return False
        if sum([waiter.memory_bytes for waiter in due]) > BATCH_BYTES_MAX:
            return False
        commands: list[Args] = []
        watched = {name: None}
        for waiter in due:
            watched |= dict.fromkeys(in_front[waiter])
            others = [other for other in _keys_to_try(ready, waiter) or waiter.keys if other != name]
            commands += all_attributed(waiter.client.user, [waiter.command_for([name, *others])])
        revisions = [Watched(*each, ready.revision_of(*each)) for each in watched]
        transaction = encode_transaction(commands, [name[0]] * len(commands), revisions)
        self._submit(self._request(due, name, self._answered_together), [transaction], [])
        return True

    def _request(
        self,
        waiters: list[BlockedClient],
        name: Name | None,
        answered: Callable[[list[BlockedClient], Answer], None],
    ) -> Request:
        """Return the request for a try, and mark its clients as tried."""
        request = Request(waiters, answered, self._fail)
        for waiter in waiters:
            waiter.tried, waiter.tried_key = request, None if name is None else name[1]
            waiter.counted, waiter.nil_is_final = True, False
        return request

    def _submit(self, request: Request, writes: list[Args], reads: list[tuple[int, Args]]) -> None:
        size = sum([len(word) for args in (*writes, *[args for _, args in reads]) for word in args])
        refusal = self._owner.submit(CommandGroup(request, request.waiters[0].database, writes, reads, size))
        if refusal is not None:
            self._loop.call_soon(partial(give, [Answer(request, 1, (), refusal)]))

    def _withdraw(self, waiter: BlockedClient) -> bool:
        """Drop the try of a client if that is still possible. Tell whether a try that writes was dropped."""
        request = waiter.tried
        return request is not None and len(request.waiters) == 1 and self._owner.withdraw(request)

    # -- Replies -------------------------------------------------------------------------------------

    def _answered_together(self, waiters: list[BlockedClient], answer: Answer) -> None:
        """Take the reply to the transaction of `_try_first_filled`."""
        result = None if answer.refusal is not None else answer.replies[0]
        replies = result if isinstance(result, list) else [NULL_ARRAY] * len(waiters)
        for waiter, reply in zip(waiters, replies, strict=True):
            self._answered([waiter], Answer(answer.client, 1, [reply], answer.refusal))

    def _answered(self, waiters: list[BlockedClient], answer: Answer) -> None:
        """Take the reply to a try."""
        [waiter] = waiters
        waiter.tried = None
        if waiter.reply.resolved:
            return
        if answer.refusal is not None:
            self._refused(waiter, answer.refusal)
        else:
            self._take(waiter, answer.replies[0])

    def _refused(self, waiter: BlockedClient, refusal: Refusal) -> None:
        """Continue after a try or a barrier that was refused."""
        if refusal not in _NOT_EXECUTED:
            self._finish(waiter, self._owner.refusal_error(refusal))
        elif waiter.ending is not None and (waiter.waited or waiter.ending is not NULL_ARRAY):
            self._finish(waiter, waiter.ending)
        elif waiter.late or waiter.ending is not None:  # This node cannot know that there is no element.
            self._finish(waiter, self._owner.refusal_error(refusal))
        else:
            self._loop.call_later(RETRY_S, self._retry, waiter)

    def _retry(self, waiter: BlockedClient) -> None:
        """Continue after a try that was not executed."""
        if not _is_idle(waiter):
            return
        if waiter.waited:
            self._serve_with(waiter)
        else:
            self._begin(waiter)

    def _take(self, waiter: BlockedClient, reply: Reply) -> None:
        if not waiter.waited and isinstance(reply, Later):
            waiter.args = reply.args
        elif waiter.waited and isinstance(reply, ReplyError):
            reply = self._late_error(waiter, reply)
            waiter.nil_is_final = False
        if not is_nil(reply):
            self._finish(waiter, (_denial(waiter) if waiter.reads else None) or reply)
        elif waiter.ending is not None:
            self._finish(waiter, waiter.ending)
        elif waiter.nil_is_final:
            self._finish(waiter, NULL_ARRAY)
        else:
            self._keep(waiter)
            self._serve_with(waiter)
            if waiter.late and not waiter.reply.resolved:
                self._end(waiter)

    def _late_error(self, waiter: BlockedClient, error: ReplyError) -> Reply:
        """Return the reply to a blocked client, as Redis has it if a key is not what it was."""
        if error.code not in ("NOGROUP", "WRONGTYPE"):
            return error
        ready = self._owner.ready_keys()
        if waiter.group is not None:
            has_streams = all(ready.type_of(*name) == STREAM for name in waiter.keys)
            return _NO_GROUP if has_streams and error.code == "NOGROUP" else _NO_STREAM
        if waiter.waits.for_keys is None:
            source, destination = [ready.type_of(waiter.database, key) for key in waiter.args[1:3]]
            if source == LIST and destination not in (0, LIST):
                return error
        return NULL_ARRAY  # The client waits until its key has the right type again.

    def _fail(self, waiters: list[BlockedClient]) -> None:
        """End the wait of clients after an exception. Nothing else may be going to serve them."""
        for waiter in waiters:
            if not waiter.reply.resolved:
                self._withdraw(waiter)
                self._finish(waiter, _FAILED)

    def _finish(self, waiter: BlockedClient, reply: Reply) -> None:
        """Remove a client, and give it its reply."""
        if waiter.timer is not None:
            waiter.timer.cancel()
        for name in waiter.keys:
            queues = self._queues[name]
            queue = queues[waiter.queue]
            del queue[waiter]
            if not queue:
                del queues[waiter.queue]
            elif not waiter.reads:
                self._serve_soon(name, waiter.queue)  # The client may not have taken its element.
            if not queues:
                del self._queues[name]
        self._keys_bytes -= waiter.memory_bytes
        del self._by_client[waiter.client]
        self._new.pop(waiter, None)
        if not self._by_client:
            self._effects.listen(self, 0)
        if not waiter.counted:
            self._meter.count_untimed(waiter.definition, reply)
        waiter.reply.resolve(reply)


def _is_idle(waiter: BlockedClient) -> bool:
    """Tell whether a client has neither its reply nor a try under way."""
    return waiter.tried is None and not waiter.reply.resolved


def _available(ready: ReadyKeys, waiter: BlockedClient, name: Name, most: int) -> int | None:
    """Return how many elements a key has for a client. Entries of a stream are counted up to `most`.

    Returns:
        None if the stream or the consumer group of the client is missing.
    """
    if ready.type_of(*name) != waiter.waits.type:
        return 0 if waiter.group is None else None
    if waiter.waits.type != STREAM:
        return ready.length_of(*name)
    after = min(waiter.ids_for(name)) if waiter.group is None else ready.last_delivered(*name, waiter.group)
    return None if after is None else ready.entries_after(*name, after, most)


def _keys_to_try(ready: ReadyKeys, waiter: BlockedClient) -> list[Name] | None:
    """Return the keys of a blocked client without those of another type. None: all of its keys."""
    if len(waiter.keys) == 1 or not waiter.waited or waiter.group is not None:
        return None
    names = [name for name in waiter.keys if ready.type_of(*name) in (0, waiter.waits.type)]
    return None if len(names) == len(waiter.keys) else names


def _keys_in_front(waiter: BlockedClient, name: Name) -> list[Name]:
    """Return the keys that the command of a client names before this one."""
    return list(takewhile(name.__ne__, waiter.keys))


def _next_taker(queue: dict[BlockedClient, None], kind: int) -> BlockedClient | None:
    """Return the first client of a queue that is not tried yet, if it takes elements of this type."""
    for place, waiter in enumerate(queue):
        if waiter.reads or waiter.waits.type != kind or place == TRIES_MAX:
            break
        if waiter.tried is None:
            return waiter
    return None


def _denial(waiter: BlockedClient) -> ReplyError | None:
    """Return an error if the ACL that this node knows forbids the command. The log checks writes itself."""
    user = waiter.client.user
    denial = None if user.may_do_all else user.denial(waiter.definition, waiter.args)
    return None if denial is None else refuse(waiter.definition, denial)
