"""Moves clients in Sentinel mode to the next leader after a transfer, so that no write runs twice.

A driver that hears of another master closes its connections, and sends the unanswered commands again. But the
old leader is healthy, and would complete the first copies. So no node names the new master before the old one
has answered what it has begun:

    old leader:  transfer ──> embargoes new writes, answers the begun ones ──> a little longer ──> goes on
                    │ WAIT                                        │ GO    ^ TOLD
    each node:      └──> SENTINEL and +switch-master wait         └──> announces

The embargoed writes of a client that closes after GO are dropped. Those of the other clients then run. A
pipeline that has begun is not cut, because drivers resend it whole. Clients of a proxy are exempt.

Redisson polls for the master, and so leaves too late for an embargo. It gets an error upon which it retries.

All this happens only if the cluster has clients in Sentinel mode: they ask for the master, or subscribe as
such drivers do (`server/commands/pubsub.py`). Each wait has a limit, so a lost message costs only this
protection.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from math import inf
from typing import Final, Protocol

from respraft.node.interface import BusReceiver
from respraft.raft.message import NodeId
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.runtime.bus import Send
from respraft.runtime.deferred import Deferred
from respraft.server.clients.drivers import Driver
from respraft.server.clients.pause import Pausable, Pause

LOOK_S: Final = 0.01

USED_S: Final = 60
"""After a question for the master, a cluster counts as having clients in Sentinel mode for so long."""

POLLED_S: Final = 5
"""The same for Redisson, which asks every second."""

READING_S: Final = 0.05
"""Clients get so long to read their last replies, and to send the rest of a pipeline."""

FINISH_MS: Final = 1500
"""Limit for answering what has begun. With `EMBARGO_MS`, it is below the default timeouts of drivers."""

SILENT_MS: Final = 500
"""Nobody waits for a client that has been in WAIT, or in the middle of a request, for so long."""

EMBARGO_MS: Final = 250
"""How long a driver has to close its connections, from when all nodes have announced the new master."""

TOLD_S: Final = 0.2
"""Limit for the wait until they have."""

WAIT_S: Final = 1.0
"""A WAIT ends unless it is repeated within this time."""

REFUSE_S: Final = 3
"""Redisson asks again and opens its pool within this time. Its retries last longer."""

_USED: Final = b"u"
_POLLED: Final = b"p"
_WAIT: Final = b"w"
_GO: Final = b"g"
_TOLD: Final = b"t"

_DEMOTED: Final = ReplyError("TRYAGAIN", "leadership has moved, and nothing was executed")
"""Not READONLY, as from Redis: on that, Redisson fails a lock's caller and still resends."""


class Client(Pausable, Protocol):
    id: int
    driver: Driver

    @property
    def is_at_rest(self) -> bool:
        """Whether all that it has sent is answered."""
        ...

    @property
    def has_whole_requests(self) -> bool:
        """Whether its input so far ends with a request, and is parsed."""
        ...

    @property
    def may_write(self) -> bool:
        """Whether a write is under way or will follow without more input, and the client waits for it."""
        ...

    @property
    def wants_no_reply(self) -> bool:
        """Whether it has turned replies off, or has sent QUIT."""
        ...

    def drop_if_closed(self) -> None: ...


class Switchover(BusReceiver):
    topic = b"o"

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        pause: Pause,
        *,
        send: Send,
        direct_clients: Callable[[], Iterable[Client]],
        is_transferring: Callable[[], bool],
        leads: Callable[[], bool],
        embargo_blocked: Callable[[bool], None],
        announce: Callable[[], None],
    ) -> None:
        """Begin without a transfer.

        Args:
            loop: For timers.
            pause: Keeps the embargoed writes waiting.
            send: Sends a bus message.
            direct_clients: Returns those that do not come through a proxy.
            is_transferring: Tells whether the outcome of this node's transfer is still open.
            leads: Tells whether this node is the leader.
            embargo_blocked: Keeps blocked clients from taking elements, or ends that.
            announce: Publishes +switch-master if the leader has changed.
        """
        self.watches_input = False
        """Whether connections must call `before_input` and `before_end`."""
        self._loop = loop
        self._pause = pause
        self._send_to = send
        self._direct_clients = direct_clients
        self._is_transferring = is_transferring
        self._leads = leads
        self._embargo_blocked = embargo_blocked
        self._announce = announce
        self._linked: set[NodeId] = set()
        self._heard_s = {_USED: -inf, _POLLED: -inf}  # When any node last had such a client.
        self._fresh: set[bytes] = set()  # What the peers were told since the last tick.

        self._waits: dict[NodeId, float] = {}  # Until when each WAIT lasts.
        self._owed: set[NodeId] = set()  # They get TOLD.
        self._questions: list[Deferred] = []
        self._is_looking = False

        self._steps: Iterator[None] | None = None
        self._is_due = False  # This node has begun a transfer, for which it has not said GO.
        self._untold: set[NodeId] = set()
        self._embargo_since_s = inf
        self._last_id = inf  # Later clients have connected after GO, so they want this very node.
        self._embargoed: dict[Client, None] = {}
        self._refuses_until_s = -inf
        self._refused: dict[Client, None] = {}

    # -- Each node -----------------------------------------------------------------------------------

    @property
    def must_wait(self) -> bool:
        """Whether this node must not name the master now."""
        return self._is_due or bool(self._waits)

    def ask(self, driver: Driver) -> Deferred | None:
        """Note that a client asks for the master. Return what it must wait for."""
        self._note(_USED)
        if driver.is_redisson:
            self._note(_POLLED)
        return self.when_announced()

    def when_announced(self) -> Deferred | None:
        """Return a reply that comes when this node may name the master. None: it may."""
        if not self.must_wait:
            return None
        self._questions.append(Deferred())
        return self._questions[-1]

    def tick(self, *, has_subscribers: bool) -> None:
        """Call this once a second."""
        self._fresh.clear()
        if has_subscribers:
            self._note(_USED)

    def link_up(self, peer: NodeId) -> None:
        self._linked.add(peer)
        for kind in self._fresh:
            self._send_to(peer, kind)

    def link_down(self, peer: NodeId) -> None:
        self._linked.discard(peer)
        self._waits.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        if data in self._heard_s:
            self._heard_s[data] = self._loop.time()
        elif data == _WAIT:
            self._waits[sender] = self._loop.time() + WAIT_S
            self._keep_looking()
        elif data == _GO:
            self._waits.pop(sender, None)
            self._owed.add(sender)
            self._answer()
        elif data == _TOLD:
            self._untold.discard(sender)

    def _note(self, kind: bytes) -> None:
        self._heard_s[kind] = self._loop.time()
        if kind not in self._fresh:
            self._fresh.add(kind)
            self._tell(kind)

    def _tell(self, kind: bytes) -> None:
        for peer in list(self._linked):
            self._send_to(peer, kind)

    def _answer(self) -> None:
        """Name the master, if that is allowed."""
        if self.must_wait:
            return
        self._announce()
        questions, self._questions = self._questions, []
        for each in questions:
            each.resolve(OK)
        while self._owed:
            self._send_to(self._owed.pop(), _TOLD)

    def _keep_looking(self) -> None:
        if not self._is_looking:
            self._is_looking = True
            self._loop.call_later(LOOK_S, self._look)

    def _look(self) -> None:
        self._is_looking = False
        now_s = self._loop.time()
        self._waits = {peer: end_s for peer, end_s in self._waits.items() if end_s > now_s}
        if self._steps is not None and next(self._steps, True):
            self._steps = None
        if self._leads() and not self.must_wait:
            self._refuses_until_s = min(self._refuses_until_s, now_s + EMBARGO_MS / 1000)
        if now_s >= self._refuses_until_s:
            for client in [each for each in self._refused if _is_between_batches(each)]:
                del self._refused[client]
                self._pause.release(client)
        if self._is_due:
            self._tell(_WAIT)
        self._answer()
        self.watches_input = self.is_under_way or bool(self._refused)
        if self.watches_input or self._waits:
            self._keep_looking()

    # -- The old leader ------------------------------------------------------------------------------

    @property
    def is_under_way(self) -> bool:
        """Whether clients are still to leave this node, which must not stop before."""
        return self._steps is not None or self._loop.time() < self._refuses_until_s

    def begin(self) -> None:
        """Note that this node begins a transfer."""
        if self._loop.time() < self._heard_s[_USED] + USED_S:
            self._is_due = self.watches_input = True
            self._steps = self._steps or self._run()
            self._tell(_WAIT)
            self._keep_looking()

    def before_input(self, client: Client) -> None:
        """Embargo or refuse the next writes of a client, unless its new input continues a pipeline."""
        now_s = self._loop.time()
        if client in self._embargoed or client in self._refused:
            return
        if client.driver.is_redisson and now_s < self._refuses_until_s:
            if _is_between_batches(client):
                self._refused[client] = None
                self._pause.single_out(client, _DEMOTED)
        elif now_s >= self._embargo_since_s and client.id <= self._last_id:
            # A connection that many callers share never rests. Its driver resends single commands.
            is_shared = now_s >= self._embargo_since_s + READING_S and client.has_whole_requests
            if client.is_at_rest or is_shared:
                self._embargoed[client] = None
                self._pause.single_out(client, None)

    def before_end(self, client: Client) -> None:
        """Run the writes of a client that closes and will not send them again, such as `nc` before GO."""
        if client in self._embargoed and (self._last_id == inf or client.wants_no_reply):
            del self._embargoed[client]
            self._pause.release(client)

    def forget(self, client: Client) -> None:
        """Note that a connection has ended."""
        self._embargoed.pop(client, None)
        self._refused.pop(client, None)

    def _run(self) -> Iterator[None]:
        """Yield until the next look."""
        while self._is_due:
            while self._is_transferring():
                yield
            if not self._leads():
                yield from self._finish_writes()
            self._is_due = self._is_transferring()  # Leadership may have come back, and be leaving again.
            self._untold = set(self._linked)
            self._tell(_GO)
            if self._embargo_since_s < inf:
                yield from self._let_clients_leave()

    def _finish_writes(self) -> Iterator[None]:
        time_s = self._loop.time
        busy_s = self._embargo_since_s = time_s()
        self._embargo_blocked(True)
        if busy_s < self._heard_s[_POLLED] + POLLED_S:
            self._refuses_until_s = busy_s + REFUSE_S
        was_busy = True
        while was_busy or time_s() < busy_s + READING_S:
            if time_s() >= self._embargo_since_s + FINISH_MS / 1000:
                return
            yield
            busy_s = time_s() if was_busy else busy_s
            was_busy = any(each.may_write for each in self._direct_clients())

    def _let_clients_leave(self) -> Iterator[None]:
        time_s = self._loop.time
        self._last_id = max([each.id for each in self._direct_clients()], default=0)
        end_s = time_s() + TOLD_S
        while self._untold and time_s() < end_s:
            yield
        while self._waits and time_s() < self._embargo_since_s + FINISH_MS / 1000:
            yield  # The next transfer may have delayed the announcement.
        end_s = time_s() + EMBARGO_MS / 1000
        while time_s() < end_s:
            yield
        embargoed, self._embargoed = self._embargoed, {}
        self._embargo_since_s = self._last_id = inf
        self._embargo_blocked(False)
        for client in embargoed:
            if not client.wants_no_reply:
                client.drop_if_closed()
            self._pause.release(client)


def _is_between_batches(client: Client) -> bool:
    """Redisson repeats a whole batch or transaction, so all of its writes are refused, or none."""
    return client.is_at_rest and client.transaction is None
