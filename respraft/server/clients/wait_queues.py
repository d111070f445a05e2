"""The blocked clients of each key, and whom to try when the key changes. See `blocking.py`.

* **How many tries?** As many as the key has elements for, for those who have waited longest. One try for each
  change of a key would not be enough: another client may take the element first, and bring one back.
* **Other nodes' clients** that have waited longer come first (`remote_waiters.py`). A client is tried only if
  the key has enough for them, too.
* **A try with several keys** must not take an element from an older client of another key. It would always
  win, because it is under way before the push. So it watches such keys, or leaves out such streams.
* **A push by a client of this node** brings a try with it, in the same log entry. So a blocked client gets
  the element as soon as the push is answered, and other nodes do not try their clients for it.
* **A script may push** to each key that it names, so it brings a try too: a *guess*. So does a push inside
  RAFT.ONCE or RAFT.IF. A guess may find nothing. So until it is answered, later pushes bring no tries for the
  clients behind it, which would overtake it. A client gets only a few guesses, and then relies on effects.
  So do clients that move elements, or share only some of their keys, if a script names several awaited keys.
* **XREADGROUP CLAIM** also waits for the time at which a pending entry has been idle for long enough. A timer
  brings a try then. This node only estimates the log's time: the try decides.
"""

import asyncio
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Final

from respraft.engine.acl.users import all_attributed, original
from respraft.engine.catalog.definition import (
    CALLS,
    WRAPPER_ARGUMENTS,
    WRAPS,
    Args,
    Definition,
    Kind,
    keys_of,
)
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import DATABASE_CHANGED
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import Watched, decode_transaction, encode_transaction, is_slow_to_decode
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.slot_check import DEPTH_MAX
from respraft.keyspace.rows.record import STREAM
from respraft.replica.bundle import Bundle, Client
from respraft.runtime.bus import Send
from respraft.server.clients.blocked_client import (
    BlockedClient,
    Line,
    Name,
    Owner,
    QueueName,
    Request,
    WaitState,
)
from respraft.server.clients.remote_waiters import RemoteWaiters, Waiter

SERVE_S_MAX: Final = 0.01
"""Time for serving queues at once. The other queues follow in the next pass of the event loop."""

TRIES_MAX: Final = 256
"""Clients of one queue that are tried at once: 5 ms of work. The other clients follow later."""

PORTION_MAX: Final = 5_000
"""Elements that these clients take together, plus the keys that they name: about 10 ms of work."""

BATCH_BYTES_MAX: Final = 16 << 20
"""Memory of the clients whose tries may be one transaction."""

GUESSES_MAX: Final = 16
"""Guesses during one blocking command. All but the last one have found nothing."""

SCRIPT_GUESSES_MAX: Final = 2
"""Those for the same script, so that one which never pushes leaves guesses for the others."""

GUESS_BYTES_MAX: Final = 64 << 10
"""A client with more memory, or about 100 keys, gets no guesses."""

CLAIM_PAUSE_S: Final = 0.01
"""Pause after a try for an idle entry has found nothing, because this node's clock is ahead of the log's."""

WAITERS_MAX: Final = 32
"""Clients of a queue that are announced one by one. Those behind them count as one."""

YIELD_S: Final = 0.005
"""Pause while a client waits for an older one to take the element of another of its keys."""

CHECK_S: Final = 1.0
"""How often to check whether another type has replaced a stream that a consumer of a group waits for. The
effects of all types would say it at once, but they would cost something for each SET."""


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


class Pushed:
    """The keys to which the writes of a bundle push."""

    __slots__ = ("perhaps", "surely")

    def __init__(self) -> None:
        self.surely: list[tuple[Name, int]] = []
        """Each with its type. Such a push may still fail."""
        self.perhaps: list[tuple[Name, int]] = []
        """Each with a hash of its script. Only keys that clients wait for."""


class WaitQueues:
    """Implements `EffectReceiver`."""

    def __init__(
        self,
        owner: Owner,
        clients: Mapping[Client, BlockedClient],
        loop: asyncio.AbstractEventLoop,
        lookup: Callable[[bytes], Definition | None],
        clock_s: Callable[[], float],
        send: Send,
        try_one: Callable[[BlockedClient, Name, list[Name] | None], None],
        try_together: Callable[[list[BlockedClient], Name, Args], None],
        is_admitted: Callable[[BlockedClient], bool],
    ) -> None:
        """Begin empty. `BlockedClients` keeps `clients` up to date, and gives the last three functions."""
        self._owner = owner
        self._clients = clients
        self._loop = loop
        self._try = try_one
        self._try_together = try_together
        self._is_admitted = is_admitted
        self._lookup = lookup
        self._clock_s = clock_s
        # For each key and queue those who wait; the first one has waited longest.
        self._queues: dict[Name, dict[QueueName, dict[BlockedClient, None]]] = {}
        self._claimers: dict[tuple[Name, QueueName], Claimers] = {}
        # For `_serve_changed`. Each queue has the revision of the effect that has changed it, or 0.
        self._changed: OrderedDict[tuple[Name, QueueName], int] = OrderedDict()
        self._serves = False  # `_serve_changed` is going to run.
        self._checks = False  # `_check` is going to run.
        self._unsorted: set[Line] = set()  # A client that a proxy has moved here stands too far behind.
        self._yielding: dict[Line, None] = {}  # `_end_yield` is going to serve them.
        self.remote = RemoteWaiters(owner, loop, send, self._waiters, self._remote_changed)

    def add(self, blocked: BlockedClient, *, has_waited: bool) -> None:
        """Add a client. `has_waited`: it may be older than others."""
        for name in blocked.keys:
            queue = self._queues.setdefault(name, {}).setdefault(blocked.queue, {})
            if has_waited and queue and next(reversed(queue.keys())).since_ms > blocked.since_ms:
                self._unsorted.add((name, blocked.queue))
            queue[blocked] = None
            if blocked.idle_ms is not None:
                self._claimers.setdefault((name, blocked.queue), Claimers()).idle_ms[blocked] = (
                    blocked.idle_ms
                )

    def remove(self, blocked: BlockedClient) -> None:
        for name in blocked.keys:
            queues = self._queues[name]
            queue = queues[blocked.queue]
            del queue[blocked]
            if not queue:
                del queues[blocked.queue]
                if self._unsorted:
                    self._unsorted.discard((name, blocked.queue))
            elif not blocked.reads:
                self._serve_soon(name, blocked.queue)  # The client may not have taken its element.
            if blocked.is_announced:
                self.remote.left((name, blocked.queue), is_last=not queue)
            if not queues:
                del self._queues[name]
            if blocked.idle_ms is not None:
                claimers = self._claimers[name, blocked.queue]
                del claimers.idle_ms[blocked]
                if not claimers.idle_ms:
                    self._claimers.pop((name, blocked.queue)).stop_timer()

    def has_others(self, blocked: BlockedClient) -> bool:
        """Tell whether other clients compete with this one for a key."""
        for name in blocked.keys:
            if len(self._queues[name][blocked.queue]) > 1 or (name, blocked.queue) in self.remote.lines:
                return True
        return False

    def announce(self, blocked: BlockedClient) -> None:
        """Tell the other nodes of a client that has to wait."""
        if not blocked.is_announced and not blocked.reads:
            blocked.is_announced = True
            for name in blocked.keys:
                self.remote.joined((name, blocked.queue))

    def _waiters(self, line: Line) -> list[Waiter]:
        """Return what the other nodes are told of a queue."""
        self._sort()
        queue = self._queues.get(line[0], {}).get(line[1], {})
        waiters: list[Waiter] = []
        for place, blocked in enumerate(queue):
            if place == WAITERS_MAX:
                waiters.append((blocked.since_ms, min(blocked.removes, PORTION_MAX) * (len(queue) - place)))
                break
            if blocked.is_announced:
                waiters.append((blocked.since_ms, min(blocked.removes, PORTION_MAX)))
        return waiters

    def _remote_changed(self, line: Line) -> None:
        if line[1] in self._queues.get(line[0], ()):
            self._serve_soon(line[0], line[1])

    def _sort(self) -> None:
        """Give moved clients their places. In a very long queue they stay where they are."""
        while self._unsorted:
            name, queue_name = self._unsorted.pop()
            queue = self._queues[name][queue_name]
            if len(queue) <= PORTION_MAX:
                clients = sorted(queue, key=_since_ms)
                queue.clear()
                for blocked in clients:
                    queue[blocked] = None

    def count_keys(self) -> tuple[int, int]:
        """Return for how many keys clients wait, and for how many of them consumers of a group do."""
        return len(self._queues), len(self._keys_of_consumers())

    def submitted(self, bundle: Bundle) -> None:
        """Try one client for each push of a bundle that was just submitted. More clients may be tried when
        the push has been executed."""
        if not self._queues or not bundle.writes or isinstance(bundle.client, Request):
            return
        if self._owner.holds_writes():  # The push may be refused. Otherwise its effect brings the try.
            return
        self._sort()
        pushed = self._pushes_of(bundle)
        if pushed.surely:
            self._try_behind(pushed)
        if pushed.perhaps and not self._order_matters(pushed):
            self._guess(pushed.perhaps, is_atomic=len(bundle.writes) == 1)

    def _try_behind(self, pushed: Pushed) -> None:
        names = {name for name, _ in pushed.surely}
        first: Name | None = None
        steps = keys = 0
        for name, kind in pushed.surely:  # The list grows, because a try of BLMOVE is a push, too.
            queues = self._queues.get(name)
            if queues is None or self._owner.ready_keys().type_of(*name) not in (0, kind):
                continue
            first = first or name
            for queue in queues.values():
                steps += 1
                if steps > TRIES_MAX or keys > PORTION_MAX:
                    return
                blocked = _next_taker(queue, kind)
                if blocked is None or self.remote.has_older((name, blocked.queue), blocked.since_ms):
                    continue
                keys += blocked.key_count
                # A client with several keys may get what is left in the first key of the bundle. And its try
                # would prefer a key in front of that one, although it is filled later.
                if len(blocked.keys) == 1 or (
                    name == first
                    and names.isdisjoint(blocked.keys_in_front(name))
                    and not self._must_yield(
                        self._owner.ready_keys(), blocked, self._contested(blocked, name)
                    )
                ):
                    self._try(blocked, name, None)
                    if blocked.waits.for_keys is None:
                        self._add_push(pushed, blocked.database, blocked.args)

    def _order_matters(self, pushed: Pushed) -> bool:
        """Tell whether the replies may depend on which key is filled first. Only the effects show that."""
        names = {name for name, _ in pushed.surely + pushed.perhaps if name in self._queues}
        if len(names) == 1:
            return False
        keys = 0
        for name in names:
            for queue in self._queues[name].values():
                first = next(iter(queue))
                for blocked in () if first.reads else islice(queue, TRIES_MAX):
                    keys += blocked.key_count
                    moves = blocked.definition.pushes is not None
                    if keys > PORTION_MAX or moves or blocked.keys.keys() != first.keys.keys():
                        return True
        return False

    def _guess(self, pushes: list[tuple[Name, int]], *, is_atomic: bool) -> None:
        """Try one client for each push that may happen. `is_atomic`: one command has all of them."""
        requests: list[Request] = []
        steps = keys = 0
        for name, script in pushes:  # This list grows, too.
            for queue_name, queue in self._queues.get(name, {}).items():
                steps += 1
                if steps > TRIES_MAX or keys > PORTION_MAX:
                    break
                blocked = _next_taker(queue, queue_name[0])
                if blocked is None or not _has_guess_left(blocked, script):
                    continue
                keys += blocked.key_count
                if self._may_guess(blocked, is_atomic=is_atomic):
                    blocked.guesses.append(script)
                    self._try(blocked, name, None)
                    assert blocked.tried is not None, "its answer comes in a later pass"
                    requests.append(blocked.tried)
                    moves = blocked.definition.pushes
                    if moves is not None:
                        pushes.append(((blocked.database, blocked.args[moves[0]]), script))
        for request in requests:  # Only now: no push lies between these tries, so they keep their order.
            request.is_guess = True

    def _may_guess(self, blocked: BlockedClient, *, is_atomic: bool) -> bool:
        """Tell whether a try is right for a client, whichever of its keys get elements, if any."""
        ready, kind = self._owner.ready_keys(), blocked.waits.type
        if len(blocked.keys) > 1 and not is_atomic:
            return False  # The key that is filled first must serve it.
        for name in blocked.keys:
            is_next = _next_taker(self._queues[name][blocked.queue], kind) is blocked
            if not is_next or ready.type_of(*name) not in (0, kind):
                return False
            if self.remote.has_older((name, blocked.queue), blocked.since_ms):
                return False
        return not ready.has_no_room_for(blocked.definition) and self._is_admitted(blocked)

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Try clients for whose keys something has happened."""
        names: dict[Name, int] = {}
        for effect in effects:
            names.setdefault((effect.database, effect.key), effect.revision)
        for database in dict.fromkeys([each.database for each in effects if each.kind == DATABASE_CHANGED]):
            names |= dict.fromkeys([name for name in self._queues if name[0] == database], 0)
        self._serve(names)

    def on_effects_missed(self) -> None:
        """Try clients of all keys."""
        self._serve(dict.fromkeys(self._queues, 0))

    def check_streams(self) -> None:
        """Call `_check` from now on, while consumers wait."""
        if not self._checks:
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
        return {name: 0 for each in self._clients.values() if each.group is not None for name in each.keys}

    def _pushes_of(self, bundle: Bundle) -> Pushed:
        """Return the pushes of a bundle, also those inside transactions."""
        pushed = Pushed()
        for args in bundle.writes:
            if args[0] == TRANSACTION:
                if is_slow_to_decode(args):  # Its effects bring the tries.
                    continue
                transaction = decode_transaction(args)
                for database, inner in zip(transaction.databases, transaction.commands, strict=True):
                    self._add_push(pushed, database, inner)
            else:
                self._add_push(pushed, bundle.database, args)
        return pushed

    def _add_push(self, pushed: Pushed, database: int, args: Args) -> None:
        args = original(args)
        definition = self._lookup(args[0])
        if definition is not None and definition.pushes is not None:
            position, kind = definition.pushes
            pushed.surely.append(((database, args[position]), kind))
        elif definition is not None and definition.flags & CALLS:
            self._add_calls(pushed, database, definition, args)

    def _add_calls(self, pushed: Pushed, database: int, definition: Definition, args: Args) -> None:
        """Add what a script or a wrapper may push. Nothing has checked a wrapped command yet."""
        for _ in range(DEPTH_MAX):
            if not definition.flags & WRAPS:
                break
            args = args[WRAPPER_ARGUMENTS:]
            wrapped = self._lookup(args[0])
            if wrapped is None or len(args) < wrapped.args_min:
                return
            definition = wrapped
        if definition.pushes is not None:
            keys = [args[definition.pushes[0]]]
        elif definition.flags & CALLS and definition.kind is Kind.WRITE:
            keys = keys_of(definition, args)[:PORTION_MAX]
        else:
            return
        awaited = [key for key in keys if (database, key) in self._queues]
        if awaited:
            pushed.perhaps += [((database, key), hash(args[1])) for key in dict.fromkeys(awaited)]

    def _serve(self, names: Mapping[Name, int]) -> None:
        """Try as many of the clients blocked on these keys as would find something.

        Each key comes with the revision of its first effect, or 0.
        """
        for name, revision in names.items():
            for queue_name in self._queues.get(name, ()):
                self._changed.setdefault((name, queue_name), revision)
                if revision:
                    self.remote.key_changed((name, queue_name))
        self._serve_changed()

    def serve_with(self, blocked: BlockedClient) -> None:
        """Do what `_serve` does, but only for one client and for those that compete with it."""
        for name in blocked.keys:
            if blocked.state is not WaitState.DONE:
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
                (name, queue_name), revision = self._changed.popitem(last=False)
                queue = self._queues.get(name, {}).get(queue_name)
                if queue is not None:
                    self._serve_queue(name, queue, revision)
                if self._clock_s() > until_s:
                    break
        finally:
            self._schedule()

    def _serve_queue(self, name: Name, queue: dict[BlockedClient, None], revision: int = 0) -> None:
        """Try the clients of a queue that would find something. `revision`: of its change."""
        self._sort()
        ready = self._owner.ready_keys()
        first = next(iter(queue))
        if first.group is None and ready.type_of(*name) != first.waits.type:
            self.remote.end_hold((name, first.queue))
            return
        due = self._due_readers(ready, name, queue) if first.reads else self._due(ready, name, queue)
        if revision and first.waits.type != STREAM and self._try_first_filled(ready, name, due, revision):
            return
        for blocked in due:
            contested = self._contested(blocked, name)
            if contested:
                self._try_around(ready, blocked, name, contested)
            else:
                self._try(blocked, name, None)
        if self._claimers:
            self._serve_claimers(ready, name, first.queue)

    def _contested(self, blocked: BlockedClient, name: Name) -> list[Name]:
        """Return the other keys that a try for this one would take from, if they have older clients."""
        if len(blocked.keys) == 1 or blocked.reads:
            return []
        others = blocked.keys_in_front(name) if blocked.group is None else list(blocked.keys)
        if not others:
            return []
        since_ms = self._first_since_ms(name, blocked.queue)
        return [other for other in others if self._first_since_ms(other, blocked.queue) < since_ms]

    def _first_since_ms(self, name: Name, queue_name: QueueName) -> int:
        own_ms = next(iter(self._queues[name][queue_name])).since_ms
        first = self.remote.first((name, queue_name))
        return own_ms if first is None else min(own_ms, first[0])

    def _must_yield(self, ready: ReadyKeys, blocked: BlockedClient, contested: list[Name]) -> bool:
        return any(blocked.available(ready, other, 1) for other in contested)

    def _try_around(
        self, ready: ReadyKeys, blocked: BlockedClient, name: Name, contested: list[Name]
    ) -> None:
        """Try a client for a key so that it takes nothing from the contested ones."""
        if blocked.group is not None:
            left_out = {other for other in contested if blocked.available(ready, other, 0) is not None}
            self._try(blocked, name, [each for each in blocked.keys if each not in left_out])
        elif self._must_yield(ready, blocked, contested):
            if not self._yielding:
                self._loop.call_later(YIELD_S, self._end_yield)
            self._yielding[name, blocked.queue] = None
        elif (
            blocked.may_watch
            and self._is_admitted(blocked)
            and not any(ready.type_of(*each) for each in contested)
        ):
            commands = all_attributed(blocked.client.user, [blocked.command_for()])
            absent = [Watched(each[0], each[1], 0) for each in contested]
            self._try_together([blocked], name, encode_transaction(commands, [name[0]], absent))
        else:
            self._try(blocked, name, None)

    def _end_yield(self) -> None:
        lines, self._yielding = self._yielding, {}
        for name, queue_name in lines:
            self._serve_soon(name, queue_name)

    def _serve_claimers(self, ready: ReadyKeys, name: Name, queue_name: QueueName) -> None:
        """Try the first client for which a pending entry is idle for long enough, or set the timer.

        One try at a time is enough, because its end serves the queue again.
        """
        claimers = self._claimers.get((name, queue_name))
        if claimers is None or claimers.pauses:
            return
        claimers.stop_timer()
        since_ms = ready.idle_since(name[0], name[1], queue_name[1] or b"")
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
            self._try(due[0], name, None)

    def _end_pause(self, claimers: Claimers, name: Name, queue_name: QueueName) -> None:
        claimers.pauses, claimers.last_tried = False, None
        self._serve_soon(name, queue_name)

    def _due(self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]) -> list[BlockedClient]:
        """Return the clients of a queue for whom the key has elements, without those that are tried.

        If there are many, the others follow when these have their replies.
        """
        first = next(iter(queue))
        if first.group is not None and first.available(ready, name, 0) is None:
            # The consumer group is gone. The log gives the error.
            return [blocked for blocked in islice(queue, TRIES_MAX) if blocked.tried is None]
        line = name, first.queue
        remote = self.remote.waiters(line)
        # For each client: how many elements go to the local clients in front of it, and how many more must be
        # there for the remote ones. Their tries may come later, so enough must be left whatever it takes.
        places: dict[BlockedClient, tuple[int, int]] = {}
        taken = keys = older = reserved = most = 0
        for number, blocked in enumerate(queue):
            if len(places) == TRIES_MAX or taken + keys >= PORTION_MAX or number >= PORTION_MAX:
                break
            # Clients that are tried for another key leave this one to the others.
            if blocked.tried is None:
                while older < len(remote) and remote[older][0] < blocked.since_ms:
                    reserved += remote[older][1]
                    older += 1
                others = reserved + blocked.takes - 1 if reserved else 0
                if older and blocked.removes:  # Even clients that remove nothing need one element.
                    others = max(others, blocked.takes)
                places[blocked] = taken, others
                most = min(max(most, taken + others), 2 * PORTION_MAX)
                keys += blocked.key_count
            if blocked.tried is None or blocked.tried.key in (None, name[1]):
                taken += blocked.removes
        available = (first.available(ready, name, most + 1) or 0) if places else 0
        due: list[BlockedClient] = []
        for blocked, (local, others) in places.items():
            if local >= available:
                break
            if local + others >= available:
                self.remote.hold(line)
                return due
            due.append(blocked)
        self.remote.end_hold(line)
        return due

    def _due_readers(
        self, ready: ReadyKeys, name: Name, queue: dict[BlockedClient, None]
    ) -> list[BlockedClient]:
        """Return readers that would find something. If there are many, the others follow in the next pass."""
        has_more: dict[bytes, bool] = {}  # By id. Most readers have the same one.
        due: list[BlockedClient] = []
        keys = 0
        for blocked in queue:
            if len(due) == TRIES_MAX or keys >= PORTION_MAX:
                self._serve_soon(name, blocked.queue)
                break
            if blocked.state is WaitState.BLOCKED:
                after = min(blocked.ids_for(name))
                if after not in has_more:
                    has_more[after] = ready.entries_after(*name, after, 1) > 0
                if has_more[after]:
                    due.append(blocked)
                    keys += blocked.key_count
        return due

    def _try_first_filled(
        self, ready: ReadyKeys, name: Name, due: list[BlockedClient], revision: int
    ) -> bool:
        """Let a key serve blocked clients before the keys that the same entry has filled later, as in Redis.

        The tries are one transaction that watches these keys. If one of them changes meanwhile, the clients
        get ordinary tries.

        Returns:
            Whether the clients were tried: one of them has such a key in front of this one.
        """
        in_front = {blocked: blocked.keys_in_front(name) for blocked in due}
        filled = [
            other
            for blocked, others in in_front.items()
            for other in others
            if ready.type_of(*other) == blocked.waits.type
        ]
        if not filled or not all(blocked.confirmed for blocked in due):
            return False
        changes = {ready.revision_of(*each) for each in (name, *filled)}
        if not all(ready.share_entry(each, revision) for each in changes):
            return False
        if len(changes) == 1:  # One transaction or script has filled them all.
            return False
        if sum([blocked.memory_bytes for blocked in due]) > BATCH_BYTES_MAX:
            return False
        commands: list[Args] = []
        watched = {name: None}
        for blocked in due:
            watched |= dict.fromkeys(in_front[blocked])
            others = [other for other in blocked.keys if other != name]
            commands += all_attributed(blocked.client.user, [blocked.command_for([name, *others])])
        revisions = [Watched(*each, ready.revision_of(*each)) for each in watched]
        transaction = encode_transaction(commands, [name[0]] * len(commands), revisions)
        self._try_together(due, name, transaction)
        return True


def _since_ms(blocked: BlockedClient) -> int:
    return blocked.since_ms


def _has_guess_left(blocked: BlockedClient, script: int) -> bool:
    if blocked.late or blocked.memory_bytes > GUESS_BYTES_MAX:
        return False
    return len(blocked.guesses) < GUESSES_MAX and blocked.guesses.count(script) < SCRIPT_GUESSES_MAX


def _next_taker(queue: dict[BlockedClient, None], kind: int) -> BlockedClient | None:
    """Return the first client of a queue that is not tried yet, if it takes elements of this type, and no
    client in front of it has a guess under way."""
    for place, blocked in enumerate(queue):
        if blocked.reads or blocked.waits.type != kind or place == TRIES_MAX:
            break
        if blocked.tried is None:
            return blocked
        if blocked.tried.is_guess:
            break
    return None
