"""Blocked clients: BLPOP, BZPOPMIN, XREAD BLOCK and the like.

A blocked client costs nothing. When something happens to one of its keys, its command is *tried*: it goes
through the log, or through a read barrier if it only reads. If a try finds nothing, its client keeps waiting.

    command ──> look ──(nothing)──> look behind a barrier ──> blocked ──(effect on a key)──> try ──> reply
                  └──(something)──> try                          └──(timeout)──> look behind a barrier ──> nil

* **A look only reads** (`engine/ready_keys.py`). This node may be behind, so a look without a barrier decides
  nothing but whom to try. A client counts as blocked when a try or a look behind a barrier has found nothing.
  Until then, a key of another type is an error for it.
* **A try has all keys of its command**, so the log decides which key comes first. As in Redis, a key of
  another type does not wake a client, and if the commands of one entry fill several of its keys, the first
  command serves it. Redis 7.4 then runs the whole command again, with its errors. Redis 7.0 leaves out keys
  of another type, and prefers the key that a transaction has filled first.
* **A consumer of a group** is created by a try, even if there is nothing to read. Further tries keep its
  seen-time up to date, within `SEEN_LAG_MS`.
* **How many tries?** As many as the key has elements for, for those who have waited longest. One try for each
  change of a key would not be enough: another client may take the element first, and bring one back.
* **A push by a client of this node** brings a try with it, in the same log entry. So a blocked client gets
  the element as soon as the push is answered, and other nodes do not try their clients for it.
* **An element goes to at most one client**, because a try is a log entry that is executed once. If its client
  has gone meanwhile, the element is lost with the reply, as with LPOP.
* **XREADGROUP CLAIM** also waits for the time at which a pending entry has been idle for long enough. A timer
  brings a try then. This node only estimates the log's time: the try decides.
* **A change of leader** does not end the wait. A try that was not executed is repeated. If a wait ends with a
  refusal, the client's connection is closed (`waiting.py`).
* **A long write** holds up tries. A client whose keys are empty gets nil at its timeout. A client for whom a
  key has an element waits until the long write has ended, because nil would be wrong.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice, takewhile
from typing import Final, Protocol, TypeAlias

from respraft.engine.access import admit, admits_everything
from respraft.engine.acl.users import all_attributed, attributed, original
from respraft.engine.blocking import PLAIN_TIMEOUT_MS_MAX
from respraft.engine.catalog.definition import Args, Definition, Kind, keys_of
from respraft.engine.command_stats import Meter
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import (
    DATABASE_CHANGED,
    GENERIC_EVENT,
    LIST_EVENT,
    PENDING_CHANGED,
    PLACE_BITS,
    SORTED_SET_EVENT,
    STREAM_EVENT,
)
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import Watched, decode_transaction, encode_transaction, is_slow_to_decode
from respraft.engine.ready_keys import ReadyKeys
from respraft.keyspace.record import LIST, STREAM
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import NULL_ARRAY, Later, Reply, is_nil
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue

Name: TypeAlias = tuple[int, bytes]
"""A database and a key."""

QueueName: TypeAlias = tuple[int, bytes | None]
"""The type that clients wait for, and their consumer group if they have one. Only clients of one queue
compete for the elements of a key."""

KEY_BYTES: Final = 500
"""Memory for each key that a client waits for, without the key's name."""

ARGUMENT_BYTES: Final = 50
"""Memory for each argument of its command, without the argument's text."""


KINDS: Final = (
    GENERIC_EVENT | LIST_EVENT | SORTED_SET_EVENT | STREAM_EVENT | DATABASE_CHANGED | PENDING_CHANGED
)
"""Effects after which a blocking command may find something."""

KEYS_MAX: Final = 10_000
"""Keys that one client can wait for."""

OPTIONS_MAX: Final = 100
"""Maximum number of arguments of a blocking command, besides two for each key. Each try copies them."""

KEYS_BYTES_MAX: Final = 256 << 20
"""Memory for the commands of all blocked clients of a node."""

SERVE_S_MAX: Final = 0.01
"""Time for serving queues at once. The other queues follow in the next pass of the event loop."""

TRIES_MAX: Final = 256
"""Clients of one queue that are tried at once: 5 ms of work. The other clients follow later."""

PORTION_MAX: Final = 5_000
"""Elements that these clients take together, plus the keys that they name: about 10 ms of work."""

BATCH_BYTES_MAX: Final = 16 << 20
"""Memory of the clients whose tries may be one transaction."""

BARRIER_PAUSE_S: Final = 0.01
"""Average time between two barriers for new clients. The consumers of a busy queue get an element before, so
they need none."""

BARRIERS_AT_ONCE: Final = 100
"""So many barriers need no pause after a quiet time. Until its barrier, INFO does not count a client."""

RETRY_S: Final = 0.1
"""Pause after a try that was refused and not executed, for instance because there is no leader."""

CLAIM_PAUSE_S: Final = 0.01
"""Pause after a try for an idle entry has found nothing, because this node's clock is ahead of the log's."""

CHECK_S: Final = 1.0
"""How often to check whether another type has replaced a stream that a consumer of a group waits for. The
effects of all types would say it at once, but they would cost something for each SET."""

SEEN_LAG_MS: Final = 5_000
"""An XREADGROUP BLOCK that finds nothing needs no log entry if its consumer was seen within this time."""

_NO_STREAM: Final = ReplyError("UNBLOCKED", "the stream key no longer exists")
_NO_GROUP: Final = ReplyError("NOGROUP", "the consumer group this client was blocked on no longer exists")
_FAILED: Final = ReplyError("ERR", "internal error while this client was blocked. The node's log has details")

_NOT_EXECUTED: Final = (Refusal.NO_LEADER, Refusal.BUSY, Refusal.LONG_WRITE, Refusal.READ_UNCONFIRMED)


class BlockedClient:
    """A client with a blocking command. `BlockedClients` decides when the command is tried."""

    __slots__ = (
        "args",
        "client",
        "confirmed",
        "consumer",
        "counted",
        "database",
        "definition",
        "ending",
        "group",
        "idle_ms",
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
        self.keys: dict[Name, list[int]] = {}
        """Each key that it waits for, with its positions among the keys of the command."""
        for place, key in enumerate(keys if self.takes else ()):
            self.keys.setdefault((database, key), []).append(place)
        self.queue: QueueName = waits.type, self.group
        self.reply = Deferred()
        self.confirmed = False
        """It counts as blocked: a try or a look behind a barrier has found nothing."""
        self.tried: Request | None = None
        """The try that is under way."""
        self.tried_key: bytes | None = None
        """The key whose elements this try is expected to take. None: any key."""
        self.counted = False
        """The statistics have its command as a call: it has a try under way, or its reply from one."""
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


class Claimers:
    """The clients of one queue that also take idle entries. The first one has waited longest."""

    __slots__ = ("idle_ms", "last_since_ms", "last_tried", "pauses", "timer")

    def __init__(self) -> None:
        self.idle_ms: dict[BlockedClient, int] = {}
        self.timer: asyncio.TimerHandle | None = None
        """Serves the queue when an entry is idle for long enough."""
        self.last_tried: BlockedClient | None = None
        self.last_since_ms = 0
        """Since when the entry was idle for which that client was tried."""
        self.pauses = False
        """See `CLAIM_PAUSE_S`."""

    def stop_timer(self) -> None:
        if self.timer is not None:
            self.timer.cancel()
            self.timer = None


class Request:
    """A try or a read barrier for some clients. For the replica it is a client of its own."""

    __slots__ = ("_answered", "_failed", "clients")

    def __init__(
        self,
        clients: list[BlockedClient],
        answered: Callable[[list[BlockedClient], Answer], None],
        failed: Callable[[list[BlockedClient]], None],
    ) -> None:
        self.clients = clients
        self._answered = answered
        self._failed = failed

    def answer(self, answer: Answer) -> None:
        """Take the answer of the replica."""
        self._answered(self.clients, answer)

    def abort(self) -> None:
        """End the wait of the clients, because `answer` has raised."""
        self._failed(self.clients)


class Owner(Protocol):
    """What this module needs from the server."""

    def submit(self, group: CommandGroup) -> Refusal | None: ...

    def withdraw(self, client: Client) -> bool:
        """Drop the group of a client, unless it may have been executed. Tell whether writes were dropped."""
        ...

    def holds_writes(self) -> bool:
        """Tell whether new writes wait for a long write."""
        ...

    def refusal_error(self, refusal: Refusal) -> ReplyError: ...

    def ready_keys(self) -> ReadyKeys: ...

    def next_log_time_ms(self) -> int:
        """Return about the time that a log entry would get now."""
        ...


class BlockedClients:
    """The blocked clients of a node. Implements `EffectReceiver`."""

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
        """Begin without clients. Effects are only collected while there are some."""
        self._owner = owner
        self._effects = effects
        self._loop = loop
        self._meter = meter
        self._lookup = lookup
        self._clock_s = clock_s
        # For each key and queue those who wait; the first one has waited longest.
        self._queues: dict[Name, dict[QueueName, dict[BlockedClient, None]]] = {}
        self._claimers: dict[tuple[Name, QueueName], Claimers] = {}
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
        return sum([blocked.confirmed for blocked in self._by_client.values()])

    def __contains__(self, client: object) -> bool:
        blocked = self._by_client.get(client)
        return blocked is not None and blocked.confirmed

    def count_keys(self) -> tuple[int, int]:
        """Return for how many keys clients wait, and for how many of them consumers of a group do."""
        return len(self._queues), len(self._keys_of_consumers())

    def count_timeouts(self) -> int:
        """Return how many blocked clients have a timeout."""
        return sum([blocked.confirmed and blocked.timer is not None for blocked in self._by_client.values()])

    def wait(self, client: Client, database: int, definition: Definition, args: Args) -> Deferred:
        """Run a blocking command of a connection, and return its reply, which may come late.

        Raises:
            ReplyError: The timeout makes no sense, or there are too many keys.
        """
        assert definition.waits is not None, "the caller has checked this"
        timeout_ms = definition.waits.timeout(args) or 0
        if not 0 <= timeout_ms <= PLAIN_TIMEOUT_MS_MAX:
            self._owner.ready_keys().check_timeout(timeout_ms)
        blocked = BlockedClient(client, database, definition, args)
        if blocked.key_count > self._keys_max:
            raise ReplyError("ERR", f"too many keys: a client can wait for at most {self._keys_max}")
        if len(args) > 2 * blocked.key_count + OPTIONS_MAX:
            raise syntax_error()
        if self._keys_bytes + blocked.memory_bytes > self._keys_bytes_max:
            raise ReplyError("ERR", "clients of this node wait for too many keys. Connect to another node")
        self._keys_bytes += blocked.memory_bytes
        if not self._by_client:
            self._effects.listen(self, KINDS, for_clients=True)
        self._by_client[client] = blocked
        for name in blocked.keys:
            self._queues.setdefault(name, {}).setdefault(blocked.queue, {})[blocked] = None
            if blocked.idle_ms is not None:
                self._claimers.setdefault((name, blocked.queue), Claimers()).idle_ms[blocked] = (
                    blocked.idle_ms
                )
        try:
            if timeout_ms > 0:
                blocked.timer = self._loop.call_later(timeout_ms / 1000, self._end, blocked)
            self._begin(blocked)
        except BaseException:
            self.leave(client)  # Nobody has its reply, so it must not take an element.
            raise
        return blocked.reply

    def leave(self, client: Client) -> None:
        """Forget a client that has disconnected."""
        blocked = self._by_client.get(client)
        if blocked is not None:
            self._withdraw(blocked)
            self._finish(blocked, None)

    def unblock_all(self, error: ReplyError) -> None:
        """End all waits with an error. A client whose try may be executed gets its element, if any."""
        for blocked in list(self._by_client.values()):
            blocked.ending = error
            if blocked.tried is None or self._withdraw(blocked) or blocked.reads:
                self._finish(blocked, error)

    def unblock(self, client: Client, reply: Reply | None) -> bool:
        """End the wait of a client with a reply; None: as after a timeout. Return whether it waits."""
        blocked = self._by_client.get(client)
        if blocked is None:
            return False
        blocked.ending = NULL_ARRAY if reply is None else reply
        if blocked.tried is not None:
            if blocked.confirmed and not blocked.reads and self._withdraw(blocked):
                self._finish(blocked, blocked.ending)
        elif blocked.confirmed or reply is not None:
            self._finish(blocked, blocked.ending)
        else:
            self._end(blocked)  # Nothing shows yet that its keys are empty.
        return True

    def submitted(self, group: CommandGroup) -> None:
        """Try one client for each push of a group that was just submitted. More clients may be tried when the
        push has been executed."""
        if not self._queues or not group.writes or isinstance(group.client, Request):
            return
        if self._owner.holds_writes():  # The push may be refused. Otherwise its effect brings the try.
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
                blocked = _next_taker(queue, kind)
                if blocked is None:
                    continue
                keys += blocked.key_count
                # A client with several keys may get what is left in the first key of the group. And its try
                # would prefer a key in front of that one, although it is filled later.
                if len(blocked.keys) == 1 or (
                    name == first and pushed.isdisjoint(_keys_in_front(blocked, name))
                ):
                    self._try(blocked, name)
                    if blocked.waits.for_keys is None:
                        self._add_push(pushes, blocked.database, blocked.args)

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

    def _begin(self, blocked: BlockedClient) -> None:
        """Try a new client, or let it wait for a barrier."""
        if self._needs_try(blocked):
            self._try_new(blocked)
        else:
            self._new[blocked] = None
            if self._barriers_left:
                self._ask_for_new()

    def _try_new(self, blocked: BlockedClient) -> None:
        """Try a new client, but first those in front of it. Their effect may still be queued."""
        if any(len(self._queues[name][blocked.queue]) > 1 for name in blocked.keys):
            self._serve_with(blocked)
        if _is_idle(blocked):
            self._try(blocked)

    def _needs_try(self, blocked: BlockedClient) -> bool:
        """Tell whether a new client would have a reply or an effect now. Only a try tells what `$` means."""
        ready = self._owner.ready_keys()
        if blocked.reads or not blocked.takes or ready.has_no_room_for(blocked.definition):
            return True
        if blocked.group is None:  # A list or a sorted set is never empty.
            return any(ready.type_of(*name) for name in blocked.keys)
        return self._finds(ready, blocked) or self._is_unseen(ready, blocked, blocked.group)

    def _is_unseen(self, ready: ReadyKeys, blocked: BlockedClient, group: bytes) -> bool:
        """Tell whether a stream lacks the consumer of a client, or has an old seen-time for it.

        That is not worth waiting for a long write.
        """
        if not ready.compat.redis_7_4 or self._owner.holds_writes():
            return False
        oldest_ms = self._owner.next_log_time_ms() - SEEN_LAG_MS
        times = [ready.seen_ms(name[0], name[1], group, blocked.consumer) for name in blocked.keys]
        return any(seen_ms is None or seen_ms < oldest_ms for seen_ms in times)

    def _finds(self, ready: ReadyKeys, blocked: BlockedClient) -> bool:
        """Tell whether a key has something for a client, or lacks its consumer group."""
        if any(_available(ready, blocked, name, 1) != 0 for name in blocked.keys):
            return True
        idle_ms = blocked.idle_ms
        if idle_ms is None:
            return False
        latest_ms = self._owner.next_log_time_ms() - idle_ms
        times = [_idle_since(ready, name, blocked.group) for name in blocked.keys]
        return any(since_ms is not None and since_ms <= latest_ms for since_ms in times)

    def _ask_for_new(self) -> None:
        """Request one barrier for all new clients, unless they are tried or served already."""
        clients = [blocked for blocked in self._new if blocked.tried is None and not blocked.confirmed]
        self._new = {}
        if clients:
            if self._barriers_left == BARRIERS_AT_ONCE:
                self._loop.call_later(BARRIER_PAUSE_S, self._allow_barrier)
            self._barriers_left -= 1
            self._submit(Request(clients, partial(self._look, late=False), self._fail), [], [])

    def _allow_barrier(self) -> None:
        self._barriers_left += 1
        if self._barriers_left < BARRIERS_AT_ONCE:
            self._loop.call_later(BARRIER_PAUSE_S, self._allow_barrier)
        self._ask_for_new()

    def _end(self, blocked: BlockedClient) -> None:
        """The time of a client is over. Look for the last time, behind a barrier."""
        blocked.late = True
        if not blocked.reads and self._owner.holds_writes() and self._withdraw(blocked):
            blocked.tried = None
        if blocked.tried is None:
            self._submit(Request([blocked], partial(self._look, late=True), self._fail), [], [])

    def _look(self, clients: list[BlockedClient], answer: Answer, *, late: bool) -> None:
        """Look at the keys of clients behind a barrier. `late`: it was requested after their timeout."""
        for blocked in clients:
            if not _is_idle(blocked) or (not late and (blocked.confirmed or blocked.late)):
                continue  # A try or another barrier decides.
            if answer.refusal is not None:
                self._refused(blocked, answer.refusal)
            elif not blocked.confirmed and (self._needs_try(blocked) or _denial(blocked) is not None):
                self._try_new(blocked)
            elif late:
                self._look_last(blocked)
            else:
                self._keep(blocked)
                if blocked.idle_ms is not None:
                    self._serve_with(blocked)  # This sets the timer.

    def _look_last(self, blocked: BlockedClient) -> None:
        """Give a client nil if its keys have nothing, not even for those who have waited longer."""
        self._serve_with(blocked)
        if _is_idle(blocked):
            ready = self._owner.ready_keys()
            if self._finds(ready, blocked):
                self._try(blocked, names=_keys_to_try(ready, blocked))
            else:
                self._finish(blocked, NULL_ARRAY)

    def _keep(self, blocked: BlockedClient) -> None:
        """Let a client wait that has found nothing."""
        blocked.confirmed = True
        if blocked.group is not None and not self._checks:
            self._checks = True
            self._loop.call_later(CHECK_S, self._check)

    def _check(self) -> None:
        """End the wait of consumers whose stream has expired, or was replaced by another type."""
        names = self._keys_of_consumers()
        self._checks = bool(names)
        if names:
            self._loop.call_later(CHECK_S, self._check)
            ready = self._owner.ready_keys()
            self._serve({name: 0 for name in names if ready.type_of(*name) != STREAM})

    def _keys_of_consumers(self) -> dict[Name, int]:
        return {name: 0 for each in self._by_client.values() if each.group is not None for name in each.keys}

    # -- Whom to try ---------------------------------------------------------------------------------

    def _pushes_of(self, group: CommandGroup) -> list[tuple[Name, int]]:
        """Return key and type of each push in a group, also inside transactions. A push may still fail."""
        pushes: list[tuple[Name, int]] = []
        for args in group.writes:
            if args[0] == TRANSACTION:
                if is_slow_to_decode(args):  # Its effects bring the tries.
                    continue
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
        """Try as many of the clients blocked on these keys as would find something.

        Each key comes with the log index of its first effect, or 0.
        """
        for name, index in names.items():
            for queue_name in self._queues.get(name, ()):
                self._changed.setdefault((name, queue_name), index)
        self._serve_changed()

    def _serve_with(self, blocked: BlockedClient) -> None:
        """Do what `_serve` does, but only for one client and for those that compete with it."""
        for name in blocked.keys:
            if not blocked.reply.resolved:
                self._serve_queue(
                    name, {blocked: None} if blocked.reads else self._queues[name][blocked.queue]
                )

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
        for blocked in due:
            self._try(blocked, name, _keys_to_try(ready, blocked))
        if self._claimers:
            self._serve_claimers(ready, name, first.queue)

    def _serve_claimers(self, ready: ReadyKeys, name: Name, queue_name: QueueName) -> None:
        """Try the first client for which a pending entry is idle for long enough, or set the timer.

        One try at a time is enough, because its end serves the queue again.
        """
        claimers = self._claimers.get((name, queue_name))
        if claimers is None or claimers.pauses:
            return
        claimers.stop_timer()
        since_ms = _idle_since(ready, name, queue_name[1])
        if since_ms is None:
            return
        idle_time = self._owner.next_log_time_ms() - since_ms
        due = [blocked for blocked, idle_ms in claimers.idle_ms.items() if idle_ms <= idle_time]
        if not due:
            # The log's time may run differently from this node's clock, so no timer is long.
            delay_s = min((min(claimers.idle_ms.values()) - idle_time) / 1000, CHECK_S)
            claimers.timer = self._loop.call_later(delay_s, self._serve_soon, name, queue_name)
        elif any(blocked.tried is not None for blocked in due):
            return
        elif claimers.last_tried is due[0] and claimers.last_since_ms == since_ms:
            claimers.pauses = True
            claimers.timer = self._loop.call_later(CLAIM_PAUSE_S, self._end_pause, claimers, name, queue_name)
        else:
            claimers.last_tried, claimers.last_since_ms = due[0], since_ms
            self._try(due[0], name)

    def _end_pause(self, claimers: Claimers, name: Name, queue_name: QueueName) -> None:
        claimers.pauses, claimers.last_tried = False, None
        self._serve_soon(name, queue_name)

    def _due(self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]) -> list[BlockedClient]:
        """Return the clients of a queue for whom the key has elements, without those that are tried.

        If there are many, the others follow when these have their replies.
        """
        first = next(iter(queue))
        if first.group is not None and _available(ready, first, name, 0) is None:
            return self._end_consumers(ready, name, queue)
        places: dict[BlockedClient, int] = {}  # How many elements go to the clients in front of each one.
        taken = keys = 0
        for number, blocked in enumerate(queue):
            if len(places) == TRIES_MAX or taken + keys >= PORTION_MAX or number >= PORTION_MAX:
                break
            # Clients that are tried for another key leave this one to the others.
            if blocked.tried is None:
                places[blocked] = taken
                keys += blocked.key_count
            if blocked.tried is None or blocked.tried_key in (None, name[1]):
                taken += blocked.takes
        if not places:
            return []
        available = _available(ready, first, name, max(places.values()) + 1) or 0
        return [blocked for blocked, place in places.items() if place < available]

    def _end_consumers(
        self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]
    ) -> list[BlockedClient]:
        """End the wait for a consumer group that is gone. Return the clients whose error the log gives.

        Redis 7.0 has errors of its own for those that are blocked already. The state is newer than the one in
        which they were blocked, so they need no further barrier.
        """
        if ready.compat.redis_7_4:
            return [blocked for blocked in islice(queue, TRIES_MAX) if blocked.tried is None]
        error = _NO_GROUP if ready.type_of(*name) == STREAM else _NO_STREAM
        for blocked in [blocked for blocked in queue if blocked.confirmed and blocked.tried is None]:
            self._finish(blocked, error)
        return [blocked for blocked in queue if blocked.tried is None]

    def _due_readers(
        self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]
    ) -> list[BlockedClient]:
        """Return readers that would find something. If there are many, the others follow in the next pass."""
        finds: dict[bytes, bool] = {}  # By id. Most readers have the same one.
        due: list[BlockedClient] = []
        keys = 0
        for blocked in queue:
            if len(due) == TRIES_MAX or keys >= PORTION_MAX:
                self._serve_soon(name, blocked.queue)
                break
            if blocked.confirmed and blocked.tried is None:
                after = min(blocked.ids_for(name))
                if after not in finds:
                    finds[after] = ready.entries_after(*name, after, 1) > 0
                if finds[after]:
                    due.append(blocked)
                    keys += blocked.key_count
        return due

    # -- Tries ---------------------------------------------------------------------------------------

    def _try(self, blocked: BlockedClient, name: Name | None = None, names: list[Name] | None = None) -> None:
        """Submit the command of a client.

        Args:
            blocked: Its client.
            name: The key that is expected to have something.
            names: The keys of the try. None: all.
        """
        args = blocked.command_for(names)
        request = self._request([blocked], name, self._answered)
        blocked.nil_is_final = blocked.late and names is None
        if blocked.reads:
            self._submit(request, [], [(0, args)])
        else:
            self._submit(request, [attributed(blocked.client.user, blocked.definition, args)], [])

    def _try_first_filled(self, ready: ReadyKeys, name: Name, due: list[BlockedClient], index: int) -> bool:
        """Let a key serve blocked clients before the keys that the same entry has filled later, as in Redis.

        The tries are one transaction that watches these keys. If one of them changes meanwhile, the clients
        get ordinary tries.

        Returns:
            Whether the clients were tried: one of them has such a key in front of this one.
        """
        in_front = {blocked: _keys_in_front(blocked, name) for blocked in due}
        filled = [
            other
            for blocked, others in in_front.items()
            for other in others
            if ready.type_of(*other) == blocked.waits.type
        ]
        if not filled or not all(blocked.confirmed for blocked in due):
            return False
        changes = {ready.revision_of(*each) for each in (name, *filled)}
        if any(each >> PLACE_BITS != index for each in changes):
            return False
        if len(changes) == 1 and ready.compat.redis_7_4:  # One transaction or script has filled them all.
            return False
        if sum([blocked.memory_bytes for blocked in due]) > BATCH_BYTES_MAX:
            return False
        commands: list[Args] = []
        watched = {name: None}
        for blocked in due:
            watched |= dict.fromkeys(in_front[blocked])
            others = [other for other in _keys_to_try(ready, blocked) or blocked.keys if other != name]
            commands += all_attributed(blocked.client.user, [blocked.command_for([name, *others])])
        revisions = [Watched(*each, ready.revision_of(*each)) for each in watched]
        transaction = encode_transaction(commands, [name[0]] * len(commands), revisions)
        self._submit(self._request(due, name, self._answered_transaction), [transaction], [])
        return True

    def _request(
        self,
        clients: list[BlockedClient],
        name: Name | None,
        answered: Callable[[list[BlockedClient], Answer], None],
    ) -> Request:
        """Return the request for a try, and mark its clients as tried."""
        request = Request(clients, answered, self._fail)
        for blocked in clients:
            blocked.tried, blocked.tried_key = request, None if name is None else name[1]
            blocked.counted, blocked.nil_is_final = True, False
        return request

    def _submit(self, request: Request, writes: list[Args], reads: list[tuple[int, Args]]) -> None:
        size = sum([len(arg) for args in (*writes, *[args for _, args in reads]) for arg in args])
        refusal = self._owner.submit(CommandGroup(request, request.clients[0].database, writes, reads, size))
        if refusal is not None:
            self._loop.call_soon(partial(give, [Answer(request, 1, (), refusal)]))

    def _withdraw(self, blocked: BlockedClient) -> bool:
        """Drop the try of a client if that is still possible. Tell whether a try that writes was dropped."""
        request = blocked.tried
        return request is not None and len(request.clients) == 1 and self._owner.withdraw(request)

    # -- Replies -------------------------------------------------------------------------------------

    def _answered_transaction(self, clients: list[BlockedClient], answer: Answer) -> None:
        """Take the reply to the transaction of `_try_first_filled`."""
        result = None if answer.refusal is not None else answer.replies[0]
        replies = result if isinstance(result, list) else [NULL_ARRAY] * len(clients)
        for blocked, reply in zip(clients, replies, strict=True):
            blocked.counted = isinstance(result, list)
            self._answered([blocked], Answer(answer.client, 1, [reply], answer.refusal))

    def _answered(self, clients: list[BlockedClient], answer: Answer) -> None:
        """Take the reply to a try."""
        [blocked] = clients
        blocked.tried = None
        if blocked.reply.resolved:
            return
        if answer.refusal is not None:
            self._refused(blocked, answer.refusal)
        else:
            self._take(blocked, answer.replies[0])

    def _refused(self, blocked: BlockedClient, refusal: Refusal) -> None:
        """Continue after a try or a barrier that was refused."""
        blocked.counted = False
        if refusal not in _NOT_EXECUTED:
            self._finish(blocked, self._owner.refusal_error(refusal))
        elif blocked.ending is not None and (blocked.confirmed or blocked.ending is not NULL_ARRAY):
            self._finish(blocked, blocked.ending)
        elif refusal is Refusal.LONG_WRITE and blocked.late and blocked.ending is None:
            self._end(blocked)
        elif blocked.late or blocked.ending is not None:  # This node cannot know that there is no element.
            self._finish(blocked, self._owner.refusal_error(refusal))
        else:
            self._loop.call_later(RETRY_S, self._retry, blocked)

    def _retry(self, blocked: BlockedClient) -> None:
        """Continue after a try that was not executed."""
        if not _is_idle(blocked):
            return
        if blocked.confirmed:
            self._serve_with(blocked)
        else:
            self._begin(blocked)

    def _take(self, blocked: BlockedClient, reply: Reply) -> None:
        if not blocked.confirmed and isinstance(reply, Later):
            blocked.args = reply.args
        elif blocked.confirmed and isinstance(reply, ReplyError):
            reply = self._late_error(blocked, reply)
            blocked.nil_is_final = False
        if not is_nil(reply):
            self._finish(blocked, (_denial(blocked) if blocked.reads else None) or reply)
        elif blocked.ending is not None:
            self._finish(blocked, blocked.ending)
        elif blocked.nil_is_final:
            self._finish(blocked, NULL_ARRAY)
        else:
            if blocked.counted:
                blocked.counted = False
                self._meter.of(blocked.definition.name).untimed -= 1
            self._keep(blocked)
            self._serve_with(blocked)
            if blocked.late and not blocked.reply.resolved:
                self._end(blocked)

    def _late_error(self, blocked: BlockedClient, error: ReplyError) -> Reply:
        """Return the reply to a blocked client, as Redis has it if a key is not what it was."""
        if error.code not in ("NOGROUP", "WRONGTYPE"):
            return error
        ready = self._owner.ready_keys()
        if ready.compat.redis_7_4 and (blocked.group is not None or self._finds(ready, blocked)):
            return error
        if blocked.group is not None:
            has_streams = all(ready.type_of(*name) == STREAM for name in blocked.keys)
            return _NO_GROUP if has_streams and error.code == "NOGROUP" else _NO_STREAM
        if blocked.waits.for_keys is None:
            source, destination = [ready.type_of(blocked.database, key) for key in blocked.args[1:3]]
            if source == LIST and destination not in (0, LIST):
                return error
        return NULL_ARRAY  # The client waits until its key has the right type again.

    def _fail(self, clients: list[BlockedClient]) -> None:
        """End the wait of clients after an exception. Nothing else may be going to serve them."""
        for blocked in clients:
            if not blocked.reply.resolved:
                self._withdraw(blocked)
                self._finish(blocked, _FAILED)

    def _finish(self, blocked: BlockedClient, reply: Reply) -> None:
        """Remove a client, and give it its reply."""
        if blocked.timer is not None:
            blocked.timer.cancel()
        for name in blocked.keys:
            queues = self._queues[name]
            queue = queues[blocked.queue]
            del queue[blocked]
            if not queue:
                del queues[blocked.queue]
            elif not blocked.reads:
                self._serve_soon(name, blocked.queue)  # The client may not have taken its element.
            if not queues:
                del self._queues[name]
            if blocked.idle_ms is not None:
                claimers = self._claimers[name, blocked.queue]
                del claimers.idle_ms[blocked]
                if not claimers.idle_ms:
                    self._claimers.pop((name, blocked.queue)).stop_timer()
        self._keys_bytes -= blocked.memory_bytes
        del self._by_client[blocked.client]
        self._new.pop(blocked, None)
        if not self._by_client:
            self._effects.listen(self, 0)
        if not blocked.counted:
            self._meter.count_untimed(blocked.definition, reply)
        blocked.reply.resolve(reply)


def _is_idle(blocked: BlockedClient) -> bool:
    """Tell whether a client has neither its reply nor a try under way."""
    return blocked.tried is None and not blocked.reply.resolved


def _available(ready: ReadyKeys, blocked: BlockedClient, name: Name, most: int) -> int | None:
    """Return how many elements a key has for a client. Entries of a stream are counted up to `most`.

    Returns:
        None if the stream or the consumer group of the client is missing.
    """
    if ready.type_of(*name) != blocked.waits.type:
        return 0 if blocked.group is None else None
    if blocked.waits.type != STREAM:
        return ready.length_of(*name)
    after = (
        min(blocked.ids_for(name)) if blocked.group is None else ready.last_delivered(*name, blocked.group)
    )
    return None if after is None else ready.entries_after(*name, after, most)


def _idle_since(ready: ReadyKeys, name: Name, group: bytes | None) -> int | None:
    """Return since when the first pending entry of a group is idle; None if there is none."""
    return None if group is None else ready.idle_since(name[0], name[1], group)


def _keys_to_try(ready: ReadyKeys, blocked: BlockedClient) -> list[Name] | None:
    """Return the keys of a blocked client that Redis 7.0 does not ignore. None: all of its keys."""
    if len(blocked.keys) == 1 or not blocked.confirmed or blocked.group is not None or ready.compat.redis_7_4:
        return None
    names = [name for name in blocked.keys if ready.type_of(*name) in (0, blocked.waits.type)]
    return None if len(names) == len(blocked.keys) else names


def _keys_in_front(blocked: BlockedClient, name: Name) -> list[Name]:
    """Return the keys that the command of a client names before this one."""
    return list(takewhile(name.__ne__, blocked.keys))


def _next_taker(queue: dict[BlockedClient, None], kind: int) -> BlockedClient | None:
    """Return the first client of a queue that is not tried yet, if it takes elements of this type."""
    for place, blocked in enumerate(queue):
        if blocked.reads or blocked.waits.type != kind or place == TRIES_MAX:
            break
        if blocked.tried is None:
            return blocked
    return None


def _denial(blocked: BlockedClient) -> ReplyError | None:
    """Return an error if the ACL that this node knows forbids the command. The log checks writes itself."""
    user = blocked.client.user
    rejection = None if admits_everything(user) else admit(user, blocked.definition, blocked.args)
    return None if rejection is None else rejection.error
