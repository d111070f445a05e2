"""Blocked clients: BLPOP, BZPOPMIN, XREAD BLOCK and the like.

A blocked client costs nothing. When something happens to one of its keys, its command is *tried*: it goes
through the log, or through a read barrier if it only reads. If a try finds nothing, its client keeps waiting.
This file takes a client through its states (`blocked_client.py`). `wait_queues.py` decides whom to try.

    command ──> look ──(nothing)──> look behind a barrier ──> blocked ──(effect on a key)──> try ──> reply
                  └──(something)──> try                          └──(timeout)──> look behind a barrier ──> nil

* **A look only reads** (`engine/ready_keys.py`). This node may be behind, so a look without a barrier decides
  nothing but whom to try. A client counts as blocked when a try or a look behind a barrier has found nothing.
  Until then, a key of another type is an error for it.
* **A new client does not overtake.** If its keys hold only what older clients get, it is not tried. It looks
  again until they are empty, or have something for it.
* **A try has all keys of its command**, so the log decides which key comes first. As in Redis, a key of
  another type does not wake a client, and if the commands of one entry fill several of its keys, the first
  command serves it. The whole command then runs again, with its errors.
* **A consumer of a group** is created by a try, even if there is nothing to read. Further tries keep its
  seen-time up to date, within `SEEN_LAG_MS`.
* **An element goes to at most one client**, because a try is a log entry that is executed once. If its client
  has gone meanwhile, the element is lost with the reply, as with LPOP.
* **A change of leader** does not end the wait. A try that was not executed is repeated. If a wait ends with a
  refusal, the client's connection is closed (`waiting.py`).
* **A long write** holds up tries. A client whose keys are empty gets nil at its timeout. A client for whom a
  key has an element waits until the long write has ended, because nil would be wrong.
"""

import asyncio
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from respraft.engine.access import admit, admits_everything
from respraft.engine.acl.users import attributed
from respraft.engine.blocking import PLAIN_TIMEOUT_MS_MAX
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.command_stats import Meter
from respraft.engine.effects import (
    DATABASE_CHANGED,
    GENERIC_EVENT,
    LIST_EVENT,
    PENDING_CHANGED,
    SORTED_SET_EVENT,
    STREAM_EVENT,
)
from respraft.engine.ledger import is_fenced
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.ready_keys import ReadyKeys
from respraft.engine.slot_check import MOVED
from respraft.keyspace.rows.record import LIST
from respraft.node.replies import give
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle, Client, writes_and_reads
from respraft.replica.stamp import TRY
from respraft.resp.errors import ReplyError, Shelved, syntax_error
from respraft.resp.replies import NULL_ARRAY, Later, Reply, is_nil
from respraft.runtime.bus import Send
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.blocked_client import BlockedClient, Name, Owner, Proxied, Request, WaitState
from respraft.server.clients.wait_queues import WaitQueues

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

BARRIER_PAUSE_S: Final = 0.01
"""Average time between two barriers for new clients. The consumers of a busy queue get an element before, so
they need none."""

BARRIERS_AT_ONCE: Final = 100
"""So many barriers need no pause after a quiet time. Until its barrier, INFO does not count a client."""

RETRY_S: Final = 0.1
"""Pause after a try that was refused and not executed, for instance because there is no leader."""

SHELVED_S: Final = 0.02
"""Pause after a try whose slot is being moved."""

SEEN_LAG_MS: Final = 5_000
"""An XREADGROUP BLOCK that finds nothing needs no log entry if its consumer was seen within this time."""

_FAILED: Final = ReplyError("ERR", "internal error while this client was blocked. The node's log has details")

_NOT_EXECUTED: Final = (Refusal.NO_LEADER, Refusal.BUSY, Refusal.LONG_WRITE, Refusal.READ_UNCONFIRMED)


class BlockedClients:
    """The blocked clients of a node."""

    def __init__(
        self,
        owner: Owner,
        effects: EffectQueue,
        loop: asyncio.AbstractEventLoop,
        meter: Meter,
        lookup: Callable[[bytes], Definition | None],
        *,
        send: Send = lambda _node, _data: None,
        keys_max: int = KEYS_MAX,
        keys_bytes_max: int = KEYS_BYTES_MAX,
        clock_s: Callable[[], float] = time.perf_counter,
    ) -> None:
        """Begin without clients. Effects are only collected while there are some."""
        self._owner = owner
        self._effects = effects
        self._loop = loop
        self._meter = meter
        self._by_client: dict[Client, BlockedClient] = {}
        self.proxied: dict[Client, Proxied] = {}
        """Such connections add themselves."""
        self.embargoes_direct = False
        """While this is set, only proxied clients take elements (`switchover.py`)."""
        self.queues = WaitQueues(
            owner,
            self._by_client,
            loop,
            lookup,
            clock_s,
            send,
            self._try,
            self._try_together,
            self._is_admitted,
        )
        self._since_ms = 0  # Of the last new client. This node's estimate of the log's time may go back.
        self._keys_bytes = 0
        self._keys_max = keys_max
        self.keys_bytes_max = keys_bytes_max
        """Memory for the keys of all clients. A change concerns only new clients."""
        self._new: dict[BlockedClient, None] = {}  # They need a barrier.
        self._barriers_left = BARRIERS_AT_ONCE  # If it is lower, `_allow_barrier` is going to run.

    def __len__(self) -> int:
        return sum([self._counts(blocked) for blocked in self._by_client.values()])

    def __contains__(self, client: object) -> bool:
        blocked = self._by_client.get(client)
        return blocked is not None and self._counts(blocked)

    def _counts(self, blocked: BlockedClient) -> bool:
        """Whoever sees an XREAD blocked may rely on its `$`, so its proxy must have the ids."""
        proxied = self.proxied.get(blocked.client)
        return blocked.confirmed and (proxied is None or proxied.is_acknowledged())

    def has_command(self, client: Client, *, forever: bool) -> bool:
        """Tell whether a blocking command of a client is under way. `forever`: it has no timeout."""
        blocked = self._by_client.get(client)
        return blocked is not None and not (forever and (blocked.timer is not None or blocked.late))

    def is_idle(self, client: Client) -> bool:
        """Tell whether a client waits, and has no try under way."""
        blocked = self._by_client.get(client)
        return blocked is not None and blocked.is_idle

    def is_tried(self, client: Client) -> bool:
        """Tell whether a client may be taking an element."""
        blocked = self._by_client.get(client)
        return blocked is not None and blocked.tried is not None and not blocked.reads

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
        if self._keys_bytes + blocked.memory_bytes > self.keys_bytes_max:
            raise ReplyError("ERR", "clients of this node wait for too many keys. Connect to another node")
        self._keys_bytes += blocked.memory_bytes
        if not self._by_client:
            self._effects.listen(self.queues, KINDS, for_clients=True)
            self._since_ms = 0
        waited_ms = self.proxied[client].waited_ms() if client in self.proxied else 0
        self._since_ms = max(self._since_ms, self._owner.next_log_time_ms())
        blocked.since_ms = self._since_ms - waited_ms
        self._by_client[client] = blocked
        self.queues.add(blocked, has_waited=waited_ms > 0)
        try:
            if timeout_ms > 0:
                left_ms = max(0, timeout_ms - waited_ms)
                blocked.timer = self._loop.call_later(left_ms / 1000, self._end, blocked)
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
            if blocked.state is WaitState.TRIED and not blocked.reads and self._withdraw(blocked):
                self._finish(blocked, blocked.ending)
        elif blocked.state is WaitState.BLOCKED or reply is not None:
            self._finish(blocked, blocked.ending)
        else:
            self._end(blocked)  # Nothing shows yet that its keys are empty.
        return True

    def redirect(self, further: Callable[[Definition, Args], ReplyError | None] | None = None) -> None:
        """End the waits for keys that this group does not serve, and those for which `further` has an error.

        A try under way gets its own reply."""
        for blocked in list(self._by_client.values()):
            if not blocked.is_idle:
                continue
            if blocked.database:  # It has waited since before `shard enable`. The try gets the error.
                self._try(blocked)
            elif ((error := self._misplaced(blocked)) is not None and not isinstance(error, Shelved)) or (
                further is not None and (error := further(blocked.definition, blocked.args)) is not None
            ):
                self._finish(blocked, error)

    def _misplaced(self, blocked: BlockedClient) -> ReplyError | None:
        slots, definition = self._owner.slots, blocked.definition
        rejection = admit(None, definition, blocked.args, False, slots, lambda _args: definition)
        return None if rejection is None else rejection.error

    def _is_admitted(self, blocked: BlockedClient) -> bool:
        """Tell whether the ACL rules and the slots of this group allow a try."""
        return _rejection(blocked) is None and (self._owner.slots is None or self._misplaced(blocked) is None)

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
        if not (self._needs_try(blocked) and self._try_new(blocked)):
            self.queues.announce(blocked)
            self._new[blocked] = None
            if self._barriers_left:
                self._ask_for_new()

    def _try_new(self, blocked: BlockedClient) -> bool:
        """Try a new client, but first those in front of it. Their effect may still be queued.

        Returns:
            False if it is not tried, because older clients get all elements.
        """
        if self.queues.has_others(blocked):
            self.queues.serve_with(blocked)
            if blocked.is_idle and self._would_overtake(blocked):
                return False
        if blocked.is_idle:
            self._try(blocked)
        return True

    def _would_overtake(self, blocked: BlockedClient) -> bool:
        """Tell whether a client that `serve_with` has passed over would get an element, and no error."""
        ready = self._owner.ready_keys()
        if blocked.reads or ready.has_no_room_for(blocked.definition) or not self._is_admitted(blocked):
            return False
        finds = False
        for name in blocked.keys:
            available = blocked.available(ready, name, 1)
            if available is None or not (
                available or finds or blocked.confirmed or ready.type_of(*name) in (0, blocked.waits.type)
            ):
                return False
            finds = finds or available > 0
        return finds

    def _look_later(self, blocked: BlockedClient) -> None:
        """Give older clients the time to take their elements."""
        pause_s = RETRY_S if self._owner.holds_writes() else BARRIER_PAUSE_S
        self._loop.call_later(pause_s, self._look_again, blocked, blocked.late)

    def _look_again(self, blocked: BlockedClient, was_late: bool) -> None:
        if was_late and blocked.is_idle:
            self._end(blocked)
        elif blocked.state is WaitState.NEW and not blocked.late:
            self._begin(blocked)

    def _needs_try(self, blocked: BlockedClient) -> bool:
        """Tell whether a new client would have a reply or an effect now. Only a try tells what `$` means."""
        ready = self._owner.ready_keys()
        if blocked.reads or not blocked.takes or ready.has_no_room_for(blocked.definition):
            return True
        if blocked.group is None:  # A list or a sorted set is never empty.
            return any(ready.type_of(*name) for name in blocked.keys)
        return blocked.finds(self._owner, ready) or self._is_unseen(ready, blocked, blocked.group)

    def _is_unseen(self, ready: ReadyKeys, blocked: BlockedClient, group: bytes) -> bool:
        """Tell whether a stream lacks the consumer of a client, or has an old seen-time for it.

        That is not worth waiting for a long write.
        """
        if self._owner.holds_writes():
            return False
        oldest_ms = self._owner.next_log_time_ms() - SEEN_LAG_MS
        times = [ready.seen_ms(name[0], name[1], group, blocked.consumer) for name in blocked.keys]
        return any(seen_ms is None or seen_ms < oldest_ms for seen_ms in times)

    def _ask_for_new(self) -> None:
        """Request one barrier for all new clients, unless they are tried or served already."""
        clients = [blocked for blocked in self._new if blocked.state is WaitState.NEW]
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
            blocked.set_try(None)
        if blocked.tried is None:
            self._submit(Request([blocked], partial(self._look, late=True), self._fail), [], [])

    def _look(self, clients: list[BlockedClient], answer: Answer, *, late: bool) -> None:
        """Look at the keys of clients behind a barrier. `late`: it was requested after their timeout."""
        for blocked in clients:
            if not blocked.is_idle or (not late and (blocked.state is WaitState.BLOCKED or blocked.late)):
                continue  # A try or another barrier decides.
            if answer.refusal is not None:
                self._refused(blocked, answer.refusal)
            elif self._owner.slots is not None and (error := self._misplaced(blocked)) is not None:
                self._finish(blocked, error)
            elif blocked.state is WaitState.NEW and (
                self._needs_try(blocked) or _rejection(blocked) is not None
            ):
                if not self._try_new(blocked):
                    self._look_later(blocked)
            elif late:
                self._look_last(blocked)
            else:
                self._keep(blocked)
                if blocked.idle_ms is not None:
                    self.queues.serve_with(blocked)  # This sets the timer.

    def _look_last(self, blocked: BlockedClient) -> None:
        """Give a client nil if its keys have nothing, not even for those who have waited longer."""
        self.queues.serve_with(blocked)
        if blocked.is_idle:
            ready = self._owner.ready_keys()
            if self._would_overtake(blocked):
                self._look_later(blocked)
            elif blocked.finds(self._owner, ready):
                self._try(blocked)
            else:
                self._finish(blocked, NULL_ARRAY)

    def _keep(self, blocked: BlockedClient) -> None:
        """Let a client wait that has found nothing."""
        if blocked.state is WaitState.NEW and blocked.client in self.proxied:
            self.proxied[blocked.client].has_blocked()
        blocked.state = WaitState.BLOCKED
        self.queues.announce(blocked)
        if blocked.group is not None:
            self.queues.check_streams()

    # -- Tries ---------------------------------------------------------------------------------------

    def _try(self, blocked: BlockedClient, name: Name | None = None, names: list[Name] | None = None) -> None:
        """Submit the command of a client.

        Args:
            blocked: Its client.
            name: The key that is expected to have something.
            names: The keys of the try. None: all.
        """
        args = blocked.command_for(names)
        answered = partial(self._answered, is_last=blocked.late and names is None)
        request = self._request([blocked], name, answered)
        if blocked.reads:
            self._submit(request, [], [(0, args)])
        else:
            self._submit(request, [attributed(blocked.client.user, blocked.definition, args)], [])

    def _try_together(self, clients: list[BlockedClient], name: Name, transaction: Args) -> None:
        """Submit a transaction with a try for each client."""
        self._submit(self._request(clients, name, self._answered_transaction), [transaction], [])

    def _request(
        self,
        clients: list[BlockedClient],
        name: Name | None,
        answered: Callable[[list[BlockedClient], Answer], None],
    ) -> Request:
        """Return the request for a try, and mark its clients as tried."""
        request = Request(clients, answered, self._fail, None if name is None else name[1])
        for blocked in clients:
            blocked.set_try(request)
        return request

    def _submit(self, request: Request, writes: list[Args], reads: list[tuple[int, Args]]) -> None:
        size = sum([len(arg) for args in writes_and_reads(writes, reads) for arg in args])
        bundle = Bundle(request, request.clients[0].database, writes, reads, size)
        if writes and self.proxied:
            bundle.stamps = [
                self.proxied[blocked.client].stamp(place if writes[0][0] == TRANSACTION else TRY)
                for place, blocked in enumerate(request.clients)
                if blocked.client in self.proxied
            ]
        is_embargoed = self.embargoes_direct and any(
            each.client not in self.proxied for each in request.clients
        )
        # An embargoed try is repeated as after a long write, which also outlasts a timeout.
        refusal = Refusal.LONG_WRITE if is_embargoed and writes else self._owner.submit(bundle)
        if refusal is not None:
            self._loop.call_soon(partial(give, [Answer(request, 1, (), refusal)]))

    def _withdraw(self, blocked: BlockedClient) -> bool:
        """Drop the try of a client if that is still possible. Tell whether a try that writes was dropped."""
        request = blocked.tried
        return request is not None and len(request.clients) == 1 and self._owner.withdraw(request)

    # -- Replies -------------------------------------------------------------------------------------

    def _answered_transaction(self, clients: list[BlockedClient], answer: Answer) -> None:
        """Take the reply to the transaction of `_try_together`."""
        result = None if answer.refusal is not None else answer.replies[0]
        if isinstance(result, ReplyError):
            clients[0].may_watch = False
        if result is not None and not isinstance(result, list) and clients[0].state is WaitState.FIRST_TRY:
            self._begin_again(clients[0])  # It is alone, and has not looked at its keys.
            return
        if is_fenced(result):  # Single tries show whom that concerns.
            result = NULL_ARRAY
        is_misplaced = isinstance(result, Shelved) or (
            isinstance(result, ReplyError) and result.code == MOVED
        )
        replies = (
            result if isinstance(result, list) else [result if is_misplaced else NULL_ARRAY] * len(clients)
        )
        for blocked, reply in zip(clients, replies, strict=True):
            each = Answer(answer.client, 1, [reply], answer.refusal)
            self._answered([blocked], each, counted=isinstance(result, list))

    def _begin_again(self, blocked: BlockedClient) -> None:
        blocked.set_try(None)
        if blocked.ending is not None and blocked.ending is not NULL_ARRAY:
            self._finish(blocked, blocked.ending)
        elif blocked.late:
            self._end(blocked)
        else:
            self._begin(blocked)

    def _answered(
        self, clients: list[BlockedClient], answer: Answer, *, is_last: bool = False, counted: bool = True
    ) -> None:
        """Take the reply to a try. `is_last`: it began after the timeout, and has all keys."""
        [blocked] = clients
        blocked.set_try(None)
        if blocked.state is WaitState.DONE:
            return
        if answer.refusal is not None:
            self._refused(blocked, answer.refusal)
            return
        reply = answer.replies[0]
        if isinstance(reply, Shelved) and not is_fenced(reply):
            self._shelve(blocked)
            return
        if blocked.state is WaitState.NEW and isinstance(reply, Later):
            if blocked.client in self.proxied and reply.args != blocked.args:
                self.proxied[blocked.client].waits_with(reply.args)
            blocked.args = reply.args
        elif blocked.state is WaitState.BLOCKED and isinstance(reply, ReplyError):
            reply = _late_error(self._owner, blocked, reply, is_guess=answer.client.is_guess)
            if counted and is_nil(reply):
                self._meter.of(blocked.definition.name).failed -= 1
            is_last = False
        if not is_nil(reply):
            self._finish(blocked, (_rejection(blocked) if blocked.reads else None) or reply, counted=counted)
        elif blocked.ending is not None:
            self._finish(blocked, blocked.ending, counted=counted)
        elif is_last:
            self._finish(blocked, NULL_ARRAY, counted=counted)
        else:
            if counted:
                self._meter.take_back(blocked.definition)
            if self._owner.slots is not None and (error := self._misplaced(blocked)) is not None:
                self._finish(blocked, error)  # Its slot has left while it was tried.
                return
            self._keep(blocked)
            self.queues.serve_with(blocked)
            if blocked.late and not blocked.reply.resolved:
                self._end(blocked)

    def _shelve(self, blocked: BlockedClient) -> None:
        """Try again soon, because a slot is being moved."""
        if blocked.ending is not None:
            self._finish(blocked, blocked.ending)
        else:
            self._loop.call_later(SHELVED_S, self._retry_shelved, blocked)

    def _retry_shelved(self, blocked: BlockedClient) -> None:
        if blocked.is_idle:
            self._try(blocked)

    def _refused(self, blocked: BlockedClient, refusal: Refusal) -> None:
        """Continue after a try or a barrier that was refused."""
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
        if blocked.state is WaitState.BLOCKED:
            self.queues.serve_with(blocked)
        elif blocked.state is WaitState.NEW:
            self._begin(blocked)

    def _fail(self, clients: list[BlockedClient]) -> None:
        """End the wait of clients after an exception. Nothing else may be going to serve them."""
        for blocked in clients:
            if blocked.state is not WaitState.DONE:
                self._withdraw(blocked)
                self._finish(blocked, _FAILED)

    def _finish(self, blocked: BlockedClient, reply: Reply, *, counted: bool = False) -> None:
        """Remove a client, and give it its reply. `counted`: the statistics have its last try as a call."""
        blocked.state = WaitState.DONE
        if blocked.timer is not None:
            blocked.timer.cancel()
        self.queues.remove(blocked)
        self._keys_bytes -= blocked.memory_bytes
        del self._by_client[blocked.client]
        self._new.pop(blocked, None)
        if not self._by_client:
            self._effects.listen(self.queues, 0)
        if not counted and blocked.tried is None:
            self._meter.count_untimed(blocked.definition, reply)
        blocked.reply.resolve(reply)


def _rejection(blocked: BlockedClient) -> ReplyError | None:
    """Return an error if this node does not admit the command any more. The log checks writes itself."""
    user = blocked.client.user
    rejection = None if admits_everything(user) else admit(user, blocked.definition, blocked.args)
    return None if rejection is None else rejection.error


def _late_error(owner: Owner, blocked: BlockedClient, error: ReplyError, *, is_guess: bool) -> Reply:
    """Return the reply to a blocked client, as Redis has it if a key is not what it was."""
    if error.code not in ("NOGROUP", "WRONGTYPE"):
        return error
    if blocked.group is not None:
        return error
    if is_guess:  # Perhaps nothing has woken it. Otherwise another try follows.
        return NULL_ARRAY
    ready = owner.ready_keys()
    if blocked.finds(owner, ready):
        return error
    if blocked.waits.for_keys is None:
        source, destination = [ready.type_of(blocked.database, key) for key in blocked.args[1:3]]
        if source == LIST and destination not in (0, LIST):
            return error
    return NULL_ARRAY  # The client waits until its key has the right type again.
