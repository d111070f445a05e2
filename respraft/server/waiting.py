"""Clients that wait for a key: BLPOP, BZPOPMIN, XREAD BLOCK and the like.

A waiting client costs nothing. When something happens to one of its keys, its command is *tried*: it goes
through the log, or through a read barrier if it only reads. If a try finds nothing, its client keeps waiting.

    command ──> rehearse it here ──(nothing there)──> wait ──(effect on a key)──> try ──> reply
                                                       └──(time is over)──> look behind a barrier ──> nil

* **How many tries?** As many as would find something if they ran now, for those who have waited longest
  (`Execution.rehearse`). One try for each change of a key would not be enough: another client may take the
  element first, and bring one back.
* **A push by a client of this node** brings a try with it, in the same log entry. So a client that waits gets
  the element as soon as the push is answered, and other nodes do not try their clients for it.
* **An element goes to at most one client**, because a try is a log entry that is executed once. If its client
  has gone meanwhile, the element is lost with the reply, as with LPOP.
* **A change of leader** does not end the wait. A try that was not executed is repeated.
"""

import asyncio
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Protocol

from respraft.commands.definition import ALL_BUT_LAST, Args, Definition
from respraft.commands.effect import KeyEffect
from respraft.commands.effects import (
    DATABASE_CHANGED,
    GENERIC_EVENT,
    LIST_EVENT,
    SORTED_SET_EVENT,
    STREAM_EVENT,
)
from respraft.commands.meter import Meter
from respraft.commands.users import attributed, refuse
from respraft.keyspace.record import LIST, STREAM
from respraft.node.answering import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.command_group import Client, CommandGroup
from respraft.resp.errors import ReplyError, syntax_error, wrong_type
from respraft.resp.replies import NULL_ARRAY, Later, Reply, is_nil
from respraft.server.deferred import Deferred
from respraft.server.effects import EffectQueue
from respraft.server.pushes import add_push, pushes_of
from respraft.server.waiter import Name, QueueName, Waiter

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

RETRY_S: Final = 0.1
"""Pause after a try that was refused and not executed, for instance because there is no leader."""

CHECK_S: Final = 1.0
"""How often to check whether another type has replaced a stream that a consumer of a group waits for. The
effects of all types would say it at once, but they would cost something for each SET."""

_NO_STREAM: Final = ReplyError("UNBLOCKED", "the stream key no longer exists")
_NO_GROUP: Final = ReplyError("NOGROUP", "the consumer group this client was blocked on no longer exists")

_NOT_EXECUTED: Final = (Refusal.NO_LEADER, Refusal.BUSY, Refusal.READ_UNCONFIRMED)


class Owner(Protocol):
    """What this module needs from the server."""

    def submit(self, group: CommandGroup) -> Refusal | None: ...

    def withdraw(self, client: Client) -> None:
        """Drop the group of a client, unless it may have been executed."""
        ...

    def refusal_error(self, refusal: Refusal) -> ReplyError: ...

    def rehearse(self, commands: Iterable[tuple[int, Args]]) -> list[Reply]: ...

    def type_of(self, database: int, key: bytes) -> int: ...


class WaitingRoom:
    """The waiting clients of a node. Implements `EffectReceiver`."""

    def __init__(
        self,
        owner: Owner,
        effects: EffectQueue,
        loop: asyncio.AbstractEventLoop,
        meter: Meter,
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
        self._clock_s = clock_s
        # For each key and queue those who wait; the first one has waited longest.
        self._queues: dict[Name, dict[QueueName, dict[Waiter, None]]] = {}
        self._changed: OrderedDict[tuple[Name, QueueName], None] = OrderedDict()  # For `_serve_changed`.
        self._serves = False  # `_serve_changed` is going to run.
        self._by_client: dict[Client, Waiter] = {}
        self._keys_bytes = 0
        self._keys_max = keys_max
        self._keys_bytes_max = keys_bytes_max
        self._checks = False  # `_check` is going to run.

    def __len__(self) -> int:
        # A client whose first try is under way does not wait yet. XREAD does not know yet what `$` means.
        return sum([waiter.waited for waiter in self._by_client.values()])

    def __contains__(self, client: object) -> bool:
        return client in self._by_client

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
        waiter = Waiter(self.answered, client, database, definition, args)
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
        if timeout_ms:
            waiter.timer = self._loop.call_later(timeout_ms / 1000, self._end, waiter)
        self._begin(waiter)
        return waiter.reply

    def _begin(self, waiter: Waiter) -> None:
        """Try a new client, or let it wait. The first try of a read also tells what `$` means."""
        if waiter.reads or self._may_end(waiter):
            self._try(waiter, waiter.args)
        else:
            self._keep(waiter)

    def _may_end(self, waiter: Waiter) -> bool:
        """Tell whether the command of a client would find something now, or fail."""
        # BLPOP and the like have only keys, so nothing can be wrong with them if there is no key.
        simple = waiter.definition.keys is ALL_BUT_LAST
        if simple and all(self._owner.type_of(*name) == 0 for name in waiter.keys):
            return False
        return not is_nil(self._owner.rehearse([(waiter.database, waiter.args)])[0])

    def leave(self, client: Client) -> None:
        """Forget a client that has disconnected."""
        waiter = self._by_client.get(client)
        if waiter is not None:
            self._owner.withdraw(waiter)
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
        if not waiter.tried:
            self._finish(waiter, waiter.ending)
        return True

    def submitted(self, group: CommandGroup) -> None:
        """Try one client for each push of a group that was just submitted. More clients may be tried when the
        push has been executed."""
        if not self._queues or isinstance(group.client, Waiter):
            return
        pushes = pushes_of(group)
        first: Name | None = None
        steps = 0
        for name, kind in pushes:  # The list grows, because a try of BLMOVE is a push, too.
            queues = self._queues.get(name)
            if queues is None or self._owner.type_of(*name) not in (0, kind):
                continue
            first = first or name
            for queue in queues.values():
                steps += 1
                if steps > TRIES_MAX:
                    return
                waiter = _next_taker(queue, kind)
                # A client with several keys may get what is left in the first key of the group.
                if waiter is not None and (name == first or len(waiter.keys) == 1):
                    self._try_for(waiter, name)
                    if waiter.waits.only is None:
                        add_push(pushes, waiter.database, waiter.args)

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Try clients for whose keys something has happened."""
        names = dict.fromkeys([(effect.database, effect.key) for effect in effects])
        for effect in effects:
            if effect.kind == DATABASE_CHANGED:
                names |= dict.fromkeys([name for name in self._queues if name[0] == effect.database])
        self._serve(names)

    def on_effects_missed(self) -> None:
        """Try clients of all keys."""
        self._serve(list(self._queues))

    def take_answers(self, answers: Iterable[Answer]) -> Iterable[Answer]:
        """Take those answers of a turn that belong to tries, and return the others."""
        if not self._by_client:
            return answers
        own: list[Answer] = []
        others: list[Answer] = []
        for answer in answers:
            (own if isinstance(answer.client, Waiter) else others).append(answer)
        give(own)
        return others

    def answered(self, waiter: Waiter, answer: Answer) -> None:
        """Take the reply to a try, or to the last look."""
        waiter.tried = False
        if waiter.reply.resolved:
            return
        if answer.refusal in _NOT_EXECUTED:
            if waiter.ending is not None:
                self._finish(waiter, waiter.ending)
            elif waiter.late:  # Without the last look, this node cannot know that there is no element.
                self._finish(waiter, self._owner.refusal_error(answer.refusal))
            else:
                self._loop.call_later(RETRY_S, self._retry, waiter)
            return
        if answer.refusal is not None:
            self._finish(waiter, self._owner.refusal_error(answer.refusal))
        elif waiter.looks:
            waiter.looks = False
            self._serve_with(waiter)
            if not (waiter.tried or waiter.reply.resolved):
                self._finish(waiter, NULL_ARRAY)
        else:
            self._take(waiter, answer.replies[0])

    def _retry(self, waiter: Waiter) -> None:
        """Continue after a try that was not executed."""
        if waiter.tried or waiter.reply.resolved:
            return
        if waiter.waited:
            self._serve_with(waiter)
        else:
            self._begin(waiter)

    def _take(self, waiter: Waiter, reply: Reply) -> None:
        if waiter.waited:
            reply = self._late_reply(waiter, reply)
        elif isinstance(reply, Later):
            waiter.args = reply.args
        if not is_nil(reply):
            self._finish(waiter, _refusal(waiter) or reply)
        elif waiter.ending is not None:
            self._finish(waiter, waiter.ending)
        elif not waiter.late:
            self._keep(waiter)
            self._serve_with(waiter)
        elif waiter.tried_late:
            self._finish(waiter, NULL_ARRAY)
        else:
            self._look(waiter)

    def _late_reply(self, waiter: Waiter, reply: Reply) -> Reply:
        """Return the reply to a client that has waited, as Redis has it if a key is not what it was."""
        if not isinstance(reply, ReplyError):
            return reply
        if waiter.waits.in_group and reply.code in ("NOGROUP", "WRONGTYPE"):
            return (
                _NO_GROUP if all(self._owner.type_of(*name) == STREAM for name in waiter.keys) else _NO_STREAM
            )
        if waiter.waits.only is None and self._owner.type_of(waiter.database, waiter.args[2]) not in (
            0,
            LIST,
        ):
            return reply  # The destination of BLMOVE has the wrong type.
        # The client waits until its key has the right type again.
        return NULL_ARRAY if reply == wrong_type() else reply

    def _keep(self, waiter: Waiter) -> None:
        """Let a client wait that has found nothing."""
        waiter.waited = True
        if waiter.waits.in_group and not self._checks:
            self._checks = True
            self._loop.call_later(CHECK_S, self._check)

    def _check(self) -> None:
        """End the wait of consumers whose stream was replaced by another type."""
        names = {
            name: None for waiter in self._by_client.values() if waiter.waits.in_group for name in waiter.keys
        }
        self._checks = bool(names)
        if names:
            self._loop.call_later(CHECK_S, self._check)
        self._serve([name for name in names if self._owner.type_of(*name) != STREAM])

    def _serve(self, names: Iterable[Name]) -> None:
        """Try as many of the clients that wait for these keys as would find something."""
        for name in names:
            for queue_name in self._queues.get(name, ()):
                self._changed[name, queue_name] = None
        self._serve_changed()

    def _serve_with(self, waiter: Waiter) -> None:
        """Do what `_serve` does, but only for one client and for those that compete with it."""
        for name in waiter.keys:
            if not waiter.reply.resolved:
                self._serve_queue(name, {waiter: None} if waiter.reads else self._queues[name][waiter.queue])

    def _serve_soon(self, name: Name, queue_name: QueueName) -> None:
        """Serve a queue in the next pass of the event loop."""
        self._changed[name, queue_name] = None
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
        for _ in range(len(self._changed)):  # Queues that are added meanwhile wait for the next pass.
            (name, queue_name), _ = self._changed.popitem(last=False)
            queue = self._queues.get(name, {}).get(queue_name)
            if queue is not None:
                self._serve_queue(name, queue)
            if self._clock_s() > until_s:
                break
        self._schedule()

    def _serve_queue(self, name: Name, queue: dict[Waiter, None]) -> None:
        for waiter in self._due(name, queue):
            if not waiter.tried:
                self._try_for(waiter, name)

    def _due(self, name: Name, queue: dict[Waiter, None]) -> list[Waiter]:
        """Return the clients of a queue that would find something if they ran now, one after the other."""
        first = next(iter(queue))
        if not first.waits.in_group and self._owner.type_of(*name) != first.waits.type:
            return []
        if first.reads:
            return self._due_readers(name, queue)
        waiters: list[Waiter] = []
        for waiter in queue:
            # Clients that are tried for another key leave this one to the others.
            if not waiter.tried or waiter.tried_key in (None, name[1]):
                waiters.append(waiter)
                if len(waiters) == TRIES_MAX:
                    break
        if not waiters:
            return []
        replies = self._owner.rehearse((name[0], waiter.command_for(name)) for waiter in waiters)
        if first.waits.in_group and isinstance(replies[0], ReplyError):
            for waiter in [waiter for waiter in queue if not waiter.tried]:
                self._finish(waiter, self._late_reply(waiter, replies[0]))
            return []
        return [waiter for waiter, reply in zip(waiters, replies, strict=False) if not is_nil(reply)]

    def _due_readers(self, name: Name, queue: dict[Waiter, None]) -> list[Waiter]:
        """Return readers that would find something. If there are many, the others follow in the next pass."""
        finds: dict[tuple[bytes, ...], bool] = {}  # Equal commands are rehearsed once.
        due: list[Waiter] = []
        for waiter in queue:
            if len(due) == TRIES_MAX:
                self._serve_soon(name, waiter.queue)
                break
            if waiter.waited and not waiter.tried:
                words = tuple(waiter.probe_for(name))
                if words not in finds:
                    finds[words] = not is_nil(self._owner.rehearse([(name[0], list(words))])[0])
                if finds[words]:
                    due.append(waiter)
        return due

    def _try_for(self, waiter: Waiter, name: Name) -> None:
        """Submit the command of a client for one of its keys."""
        self._try(waiter, waiter.command_for(name))
        waiter.tried_key = name[1]

    def _try(self, waiter: Waiter, args: Args) -> None:
        """Submit the command of a client."""
        waiter.counted = True
        if waiter.reads:
            self._submit(waiter, [], [(0, args)])
        else:
            self._submit(waiter, [attributed(waiter.client.user, waiter.definition, args)], [])

    def _submit(self, waiter: Waiter, writes: list[Args], reads: list[tuple[int, Args]]) -> None:
        waiter.tried, waiter.tried_key, waiter.tried_late = True, None, waiter.late
        group = CommandGroup(waiter, waiter.database, writes, reads, sum(map(len, waiter.args)))
        refusal = self._owner.submit(group)
        if refusal is not None:
            self._loop.call_soon(self.answered, waiter, Answer(waiter, 1, (), refusal))

    def _end(self, waiter: Waiter) -> None:
        """The time of a client is over."""
        waiter.late = True
        if not waiter.tried:
            self._look(waiter)

    def _look(self, waiter: Waiter) -> None:
        """Look for the last time, behind a barrier, because this node may be behind."""
        if waiter.reads:
            self._try(waiter, waiter.args)
        else:
            waiter.looks = True
            self._submit(waiter, [], [])

    def _finish(self, waiter: Waiter, reply: Reply) -> None:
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
        if not self._by_client:
            self._effects.listen(self, 0)
        if not waiter.counted:
            self._meter.count_untimed(waiter.definition, reply)
        waiter.reply.resolve(reply)


def _next_taker(queue: dict[Waiter, None], kind: int) -> Waiter | None:
    """Return the first client of a queue that is not tried yet, if it takes elements of this type."""
    for place, waiter in enumerate(queue):
        if waiter.reads or waiter.waits.type != kind or place == TRIES_MAX:
            break
        if not waiter.tried:
            return waiter
    return None


def _refusal(waiter: Waiter) -> ReplyError | None:
    """Return an error if the client may not read its keys any more. Writes are checked in the log."""
    definition = waiter.definition
    denial = waiter.client.user.denial(definition, waiter.args) if waiter.reads else None
    return None if denial is None else refuse(definition, denial)
