"""A connection that comes through `respraft proxy`. `proxy/__init__.py` has the rules.

Its commands take the route of all others, one step at a time, with a checkpoint between two steps. Writes and
blocking commands wait until the proxy has acknowledged that checkpoint. A client that awaits each reply loses
no time by this, because its next command brings the acknowledgement. A refusal of consensus is no reply: it
ends the link, and the proxy resumes.
"""

import asyncio
from typing import Final

import msgspec

from respraft.engine.catalog.definition import Definition
from respraft.engine.ledger import is_fenced
from respraft.proxy import wire
from respraft.proxy.frames import FrameReader
from respraft.proxy.wire import Cause
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.stamp import WRITES, Stamp
from respraft.replica.state_machine import Command
from respraft.resp.errors import Held, ReplyError
from respraft.resp.replies import OK
from respraft.resp.requests import RequestLimits
from respraft.server.commands.views import Ask
from respraft.server.connections import carried_state
from respraft.server.connections.carried_state import State, capture, decode_state, is_administrative
from respraft.server.connections.connection import GIVEN_UP_MS, LOCAL_COMMANDS_MAX, ClientConnection
from respraft.server.connections.interface import Owner, Registry
from respraft.server.connections.link import Link
from respraft.server.connections.pending import HeldBack, Submitted
from respraft.server.connections.resumption import Resumption
from respraft.server.pubsub.subscriptions import NAMES_BYTES_MAX
from respraft.server.runtime.deferred import Deferred

FRAME_BYTES_MAX: Final = 65 << 10
"""Of all frames but NAMES, which needs a login."""

LINGER_S: Final = 2
"""After the last frame the proxy closes the link. If the node did so at once, a reset could overtake it."""

_NO_HELLO: Final = wire.Hello(b"", b"", 0, 0, False, True, False, 0, 0, 0, b"", None)


class ProxiedConnection(ClientConnection):
    """A link, or a probe. The first frame tells which."""

    def __init__(self, server: Owner, registry: Registry, client_id: int, limits: RequestLimits) -> None:
        super().__init__(server, registry, client_id, limits)
        self._head, self._is_stepwise, self._queue.is_proxied = None, True, True
        self._proxies = server.proxies
        self._reader = FrameReader(wire.TO_NODE)
        self._link = Link(_NO_HELLO)
        self._first_position = 0
        self._resumption: Resumption | None = None
        self._awaits_names = False
        self._is_on_trial = False  # For all the proxy knows, its kept bytes have ended the last node.
        self._is_open = False  # Frames flow.
        self._has_ended_link = False
        self._is_final = True  # If the node closes the link, the proxy must not resume.
        self._depth = 0  # Calls under way that send a frame when they end.
        self._flush_is_due = False
        self._is_feeding = False  # Some received bytes are neither in the queue nor in the parser.
        self._quiet_s = 0

        self._state = State()
        self._may_have_changed = False
        self._is_too_large = False
        self._is_bound = False  # It gets messages that only this node has.
        self._revision_before = 0  # Of the last local command.
        self._names: list[tuple[wire.Name, bool]] = []  # Changes since the last checkpoint.
        self._subscribes = False
        self._cursor: wire.Cursor | None = None
        self._has_missed = False  # A message came while it was closing.

        self._administers = False  # The present command must not run again.
        self._parked: Bundle | Deferred | None = None  # Waits for the acknowledgement.
        self._writes: list[Command] = []  # Of the bundle in flight.
        self._age_ms = 0
        self._has_gone = False

    # -- Frames from the proxy -----------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        self._depth += 1
        try:
            for fields, body in self._reader.feed(data):
                if not self._has_ended_link:
                    self._take_frame(fields[0], fields[2], fields[3], fields[4], body)
        except msgspec.DecodeError:
            self._refuse_frame()
        finally:
            self._depth -= 1
        needed = self._reader.needed
        if needed > FRAME_BYTES_MAX and not (self._awaits_names and needed <= 3 * NAMES_BYTES_MAX):
            self._refuse_frame()
        self._flush()

    def _take_frame(self, kind: int, frames: int, seen: int, age_ms: int, body: bytes) -> None:
        link = self._link
        if link.hello is _NO_HELLO and kind == wire.PROBE:
            self.name, self.last_active_ms = b"respraft-proxy", self._server.now_ms
            self._proxies.add(self, body[:16], is_probe=True)
            self._send_status(wire.SERVED)
        elif link.hello is _NO_HELLO and kind == wire.HELLO:
            self._begin(wire.decode_hello(body), seen)
        elif not self._is_open or (kind != wire.NAMES and link.received + len(body) > link.granted):
            self._refuse_frame()
        elif kind == wire.NAMES and self._awaits_names and self._resumption is not None:
            self._awaits_names = False
            self._resumption.subscribe(wire.decode_names(body))
            self._names.clear()
            self._subscribes = True
            self._catch_up()
        else:
            link.acknowledge(frames, seen)
            if self._parked is not None and link.is_acknowledged:
                self._unpark()
            if kind == wire.END:
                if not ClientConnection.eof_received(self):
                    self._end_link(Cause.CLIENT, True)
            elif kind == wire.DRAIN:
                self.finish()
            elif body:
                link.received += len(body)
                self._age_ms, self._has_gone = age_ms, kind == wire.LAST_DATA and age_ms >= GIVEN_UP_MS
                ClientConnection.data_received(self, body)

    def _refuse_frame(self) -> None:
        self._warn("closed: it has greeted as a proxy, but sends something else")
        self.abort()

    def _read_unauthenticated(self, data: bytes) -> bytes:
        self._is_feeding = True
        rest = super()._read_unauthenticated(data)
        self._is_feeding = False
        return rest

    def _set_reading(self, transport: asyncio.Transport, reads: bool) -> None:
        """The socket is always read, for the acknowledgements. `_flush` withholds the grant instead."""
        self._flush_soon()

    def eof_received(self) -> bool:
        """The proxy has left this link."""
        self._is_open, self._has_ended_link = False, True
        super().abort()
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        server = self._server
        self._is_open, self._has_ended_link = False, True
        self._proxies.remove(self)
        server.accounts.passwords.pop(self, None)
        server.subscriptions.journals.pop(self, None)
        super().connection_lost(exc)
        server.blocked.proxied.pop(self, None)

    def tell_members(self) -> None:
        self._send_status(0)

    def _send_status(self, flags: int) -> None:
        proxies, is_open = self._proxies, self._registry.is_open_to(self)
        body = wire.encode(
            proxies.status(proxies.probes[self], is_open=is_open, at_sentinel=self.at_sentinel)
        )
        if proxies.trusts(proxies.probes[self]):  # So a full node keeps it.
            self._registry.authenticated(self)
        if self._behind:
            self.abort()
        elif self._transport is not None and not self._closing:
            self._transport.write(wire.TO_PROXY.pack(wire.FRAME | flags, len(body), 0, 0, 0, 0, 0, 0) + body)

    # -- The beginning and the end of a link ---------------------------------------------------------

    def _begin(self, hello: wire.Hello, seen: int) -> None:
        server, proxies = self._server, self._proxies
        self._link, self._first_position = Link(hello), hello.kept_position
        self._link.acknowledge(0, seen)
        self._state = decode_state(hello.state) if hello.state else State(is_logged_in=hello.is_open)
        proxies.add(self, hello.proxy, is_probe=False)
        self.renew_check()
        server.accounts.passwords[self] = b""
        server.subscriptions.journals[self] = self._names
        server.blocked.proxied[self] = self
        if proxies.has_closed(hello):
            self._end_link(Cause.NODE, True)
        elif hello.history != proxies.history or not proxies.takes_links or self.at_sentinel:
            self._end_link(Cause.REFUSED, False)
        elif hello.resumes:
            self._resumption = Resumption(
                server, self, hello, self._state, stamp=self.stamp, ready=self._open, end=self._end_link
            )
            self._is_on_trial = True
            self._resumption.begin()
        else:
            self._open()

    def _open(self) -> None:
        """Let the proxy send."""
        if self._has_ended_link:
            return
        link, state = self._link, self._state
        self._is_open = self._may_have_changed = True
        self._awaits_names = link.hello.cursor is not None and self.authenticated
        link.news().node = self._proxies.node_id()
        if state.is_logged_in != self.authenticated:
            self._carry(msgspec.structs.replace(state, is_logged_in=self.authenticated))
            link.checkpoint(link.answered)
        if self.authenticated:
            self._proxies.trust(link.hello.proxy)
        self._catch_up()
        self._flush()

    def _catch_up(self) -> None:
        """Give the resumption the commands that an earlier node has run."""
        resumption = self._resumption
        if resumption is None or self._awaits_names:
            return
        count = resumption.take(self._queue.commands)
        self._queue.skip(count)
        self.commands_total += count
        if resumption.is_done:
            self._resumption = None
            if self._first_position + self.commands_total > self._link.answered:
                self._link.add(self._conclude(resumption.reply) or b"")
                self.renew_check()

    def hand_over(self) -> None:
        if not self._closing:
            self._is_final = False

    def abort(self) -> None:
        transport = self._transport
        if self._link.hello is _NO_HELLO or self._has_ended_link or transport is None:
            self._has_ended_link = True
            super().abort()
            return
        is_behind = self.output_bytes > FRAME_BYTES_MAX
        # A full node evicts clients without a login, and so also one that is about to repeat its own.
        self._end_link(Cause.NODE, self._is_final and self._is_open, tells=not is_behind)
        self._queue.clear()
        self._count_held(0)
        if is_behind or self._never_logged_in:
            transport.abort()
        else:
            self._server.blocked.leave(self)
            transport.close()

    def _close(self, transport: asyncio.Transport) -> None:
        if self._link.hello is _NO_HELLO:
            self._closing = True
            transport.close()
        else:
            self._checkpoint()
            self._end_link(Cause.NODE, self._is_final or self._parser.error is not None)

    def close_after_reply(self) -> None:
        self._is_final = True
        super().close_after_reply()

    def _wait_for_move(self) -> Deferred | None:
        if not self._is_final:  # The next node can wait for the index.
            self._end_link(Cause.NODE, False)
        return super()._wait_for_move()

    def _hang_up(self) -> bytes:
        self._end_link(Cause.NODE, self._is_final and (self._closing or self._ended or self._has_gone))
        return b""

    def _end_link(self, cause: Cause, is_final: bool, tells: bool = True) -> None:
        """Send the last frame, with the last checkpoint. Later replies are dropped."""
        if self._has_ended_link:
            return
        self._is_open, self._has_ended_link, self._closing, self._quiet_s = False, True, True, 0
        # If its own bytes have ended it, they do so again after a resume, which brings the lost replies.
        is_own = self._ended or self.last_local == b"QUIT" or self._parser.error is not None
        if is_final and cause is Cause.NODE and not is_own:
            self._proxies.note_closed(self._link.hello)
        news = self._link.news()
        news.cause, news.is_final = cause.value, is_final
        if tells and self._transport is not None:
            self._transport.write(self._frame())

    # -- Frames to the proxy -------------------------------------------------------------------------

    @property
    def output_bytes(self) -> int:
        transport = self._transport
        return 0 if transport is None else transport.get_write_buffer_size() + self._link.output_bytes

    def push(self, data: bytes) -> None:
        self._has_missed |= self._closing
        super().push(data)

    def _send(self, transport: asyncio.Transport, data: bytes) -> None:
        if self._is_open:
            self._link.add(data)
            self._flush_soon()

    def _flush_soon(self) -> None:
        """Not at once: in the middle of a portion of messages, the cursor is ahead of the output."""
        if not self._depth and not self._flush_is_due:
            self._flush_is_due = True
            self._proxies.call_soon(self._flush)

    def _flush(self) -> None:
        if self._depth or not self._is_open or self._transport is None:
            return
        self._flush_is_due = False
        self._checkpoint()
        if self._is_on_trial and self._is_at_rest():
            self._is_on_trial = False
            self._link.flags |= wire.SERVED
        if self._reading:
            self._link.grant()
        if self._link.flags:
            self._quiet_s = 0
            ClientConnection._send(self, self._transport, self._frame())

    def _is_at_rest(self) -> bool:
        """Tell whether the kept bytes have done what they can, and the client waits for its own reasons."""
        server, link = self._server, self._link
        if self._pending is not None:
            return self in server.blocked or self in server.replica_waits or self in server.pause
        return self._resumption is None and link.received >= link.hello.sent and self._queue.empty

    def _frame(self) -> bytes:
        link = self._link
        if self._administers or self._is_bound or self._is_too_large or self._names:
            link.flags |= wire.FRAGILE
        elif self._subscribes:
            is_exact = not (self._has_missed or self._messages)
            cursor = self._server.subscriptions.cursor_of(self) if is_exact else None
            if cursor is None:
                link.flags |= wire.FRAGILE
            elif cursor != self._cursor:
                link.news().cursor = cursor
            self._cursor = cursor
        return link.take_frame()

    def _checkpoint(self) -> None:
        """Note what is answered, unless a command is under way."""
        pending, link, queue = self._pending, self._link, self._queue
        is_between = pending is None or (isinstance(pending, HeldBack) and not pending.commands)
        if not is_between or not self._is_open or self._resumption is not None:
            return
        needed = position = self._first_position + self.commands_total
        if position > link.answered:
            link.checkpoint(position)
            link.seen, self._administers = self._proxies.newest_revision(), False
            if self._may_have_changed:
                self._capture(position)
        if queue.transaction is not None:
            needed = self._state.multi or 0
        if not (self._is_feeding or self._closing) and self._parser.error is None:
            link.release(
                queue.input_bytes + self._parser.pending_bytes, position + len(queue.commands), needed
            )

    def _capture(self, position: int) -> None:
        server = self._server
        state = capture(self, self._state, server.accounts.passwords[self], position, self._revision_before)
        if state != self._state:
            self._carry(state)
            if self.authenticated:
                self._proxies.trust(self._link.hello.proxy)
        self._may_have_changed = self.transaction is not None or self.reply_mode == "skip"
        self._is_bound = self.tracking is not None or self in server.monitors or self in server.change_feed
        if self._names:
            self._link.news().names += self._names
            self._names.clear()
            self._subscribes = server.subscriptions.has(self)

    def _carry(self, state: State) -> None:
        self._state, encoded = state, wire.encode(state)
        self._is_too_large = len(encoded) > carried_state.STATE_BYTES_MAX
        if not self._is_too_large:
            self._link.news().state = encoded

    def tick(self) -> None:
        """Send what keeps a waiting connection resumable: a recent revision, and a recent cursor."""
        server, link = self._server, self._link
        self._quiet_s += 1
        if self._has_ended_link and self._quiet_s == LINGER_S and self._transport is not None:
            self._transport.close()
        elif self._proxies.is_sharded and self._is_open:
            self._registry.dismiss(self)
        if not self._is_open or self._resumption is not None:
            return
        if self._subscribes and server.subscriptions.cursor_of(self) != self._cursor:
            link.flags |= wire.FRAME
        is_awaited = link.has_unanswered or self._subscribes or self._is_bound or self._is_too_large
        if is_awaited and (link.flags or self._quiet_s >= wire.HEARTBEAT_S):
            is_long = server.holds_writes() or self._registry.long_read_ms(self) > 0
            link.flags |= wire.SERVED if is_long or not isinstance(self._pending, Submitted) else wire.FRAME
            has_no_write = self._pending is None or self in server.pause or server.blocked.is_idle(self)
            if link.has_unanswered and has_no_write:
                link.seen = self._proxies.newest_revision()
                link.flags |= wire.WANTS_ACK
        self._flush()

    # -- Commands ------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        queue = self._queue
        self._depth += 1
        try:
            self._catch_up()
            if self._awaits_names:
                self._refuse_frame()
            for _ in range(LOCAL_COMMANDS_MAX):
                if not queue.commands or self._pending is not None or self._closing:
                    break
                self._checkpoint()
                if self._may_have_changed and self._state.instead:
                    queue.commands[0] = self._state.instead
                super()._proceed()
                if self._scheduler.exhausted:
                    break
            self._checkpoint()
        finally:
            self._depth -= 1
        self._flush()

    def stamp(self, kind: int) -> Stamp:
        link = self._link
        connection = link.hello.connection + self.user.name
        return Stamp(connection, link.hello.epoch, link.answered, link.proxy_has_seen, self.protocol, kind)

    def _submit(
        self, bundle: Bundle, count: int, sent: list[Command] | None, ask: Ask | None
    ) -> ReplyError | None:
        refusal = super()._submit(bundle, count, sent, ask)
        if self._parked is bundle or self._has_ended_link:  # A proxy that hangs must not hold up others.
            self._count_in_flight(0)
        return refusal

    def _count_in_flight(self, commands: int) -> None:
        pending = self._pending
        if isinstance(pending, Submitted):
            self._scheduler.answered(pending.commands)
            pending.commands = commands
            self._scheduler.submitted(commands)

    def _propose(self, bundle: Bundle) -> Refusal | None:
        self._writes = bundle.writes
        if self._administers:
            return self._server.submit(bundle)
        if bundle.writes and not self._link.is_acknowledged:
            self._park(bundle)
            return None
        if bundle.writes:
            bundle.stamps = [self.stamp(WRITES)]
        if self._server.submit(bundle) is not None:
            self._end_link(Cause.NODE, False)
        return None

    def _park(self, parked: Bundle | Deferred) -> None:
        self._parked = parked
        self._link.flags |= wire.WANTS_ACK

    def _unpark(self) -> None:
        parked, self._parked = self._parked, None
        if isinstance(parked, Bundle):
            self._propose(parked)
            self._count_in_flight(0 if self._has_ended_link else parked.count)
        elif parked is not None:
            parked.resolve(OK)

    def _run_local(self, definition: Definition | ReplyError, args: Command) -> bytes | None:
        if isinstance(definition, ReplyError):
            return super()._run_local(definition, args)
        link, blocks = self._link, definition.waits is not None
        if not blocks:
            self._may_have_changed, self._revision_before = True, self._proxies.newest_revision()
            self._is_bound |= definition.name == b"RAFT.WATCH"
            if not self._administers and is_administrative(self._server, self, definition):
                self._administers = True
                link.checkpoint(link.answered)
        elif self._has_gone:  # An element would be lost.
            return self._hang_up()
        if (blocks or self._administers) and not link.is_acknowledged:
            acknowledged = Deferred()
            self._park(acknowledged)
            self._await(acknowledged, HeldBack([args]))
            return None
        return super()._run_local(definition, args)

    def waited_ms(self) -> int:
        return self._age_ms if self._link.answered == self._link.hello.answered else 0

    def has_blocked(self) -> None:
        if self._is_on_trial:
            self._flush_soon()

    def waits_with(self, args: Command) -> None:
        self._may_have_changed = True
        self._carry(msgspec.structs.replace(self._state, instead=args))
        self._link.checkpoint(self._link.answered)
        self._link.flags |= wire.WANTS_ACK
        self._flush_soon()

    def is_acknowledged(self) -> bool:
        return self._link.is_acknowledged

    # -- Answers -------------------------------------------------------------------------------------

    def answer(self, answer: Answer) -> None:
        self._depth += 1
        try:
            super().answer(answer)
        finally:
            self._depth -= 1
        self._flush()

    def _bundle_answered(self, pending: Submitted, answer: Answer) -> None:
        if self._administers:
            super()._bundle_answered(pending, answer)
            return
        if answer.refusal is not None:
            error = self._server.refusal_error(answer.refusal)
            self._server.accounts.audit.note_unanswered(self, pending.bundle.writes, error)
            self._end_link(Cause.NODE, False)
            return
        writes, replies = self._writes, answer.replies
        self._writes, ran = [], len(writes)
        while ran and isinstance(reply := replies[ran - 1], Held) and reply.is_behind:
            ran -= 1
        self._queue.logs_reads = ran == len(writes)  # Perhaps a read was too long for the log.
        if ran < len(writes) and is_fenced(replies[ran]):
            self._fenced(has_run=ran > 0)
            return
        if ran < len(writes) and pending.ask is None:
            unrun = [*writes[ran:], *[args for _, args in pending.reads]]
            answer = msgspec.structs.replace(answer, count=ran, replies=replies[:ran], unrun=unrun)
        super()._bundle_answered(pending, answer)

    def _wait_ended(self, ask: Ask | None, answer: Answer) -> None:
        if is_fenced(answer.replies[0]):
            self._fenced(has_run=False)
        else:
            super()._wait_ended(ask, answer)

    def _fenced(self, *, has_run: bool) -> None:
        """If the proxy still listens, its revision was too old. With a new one it can resume."""
        if not has_run:
            self._link.seen = self._proxies.newest_revision()
        self._end_link(Cause.NODE, False)
