"""The commands of one client: from received bytes to bundles of commands, and from replies back to bytes.

    bytes ──> parser ──> queue ──> bundle ──> replica ──> replies ──> one write
                                     └─ Local commands are executed here, when no bundle is in flight

**Order.** A client has at most one bundle in flight. Its later commands wait in the queue. So replies leave
in the order of the commands. A bundle ends before a local command, because that may change the connection
(SELECT, HELLO) or return facts about it. PING, ECHO and CLIENT CACHING are part of bundles. An answer without
exactly one reply for each command closes the connection. `pending.py` lists what a connection can wait for.

**Distance.** If the nodes are apart, reads in the queue reserve their barrier when they arrive
(`replica/reads/reservations.py`). So they do not wait for the round trip of the bundle in front of them.

**Speed.** All steps work on bundles and not on single commands: one submission, one encoding, one write.

**Fairness.** If a client sends few commands, or no other client waits, its commands are parsed and executed
at once. Otherwise it waits for its turn (`runtime/scheduler.py`). The number of bytes and commands in
one turn is limited.

`socket.py` decides when the socket is read, and limits the memory that a client uses. `ending.py` has the
stages in which a connection ends. `carrier.py` lists the methods that a link from a proxy replaces.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from respraft.engine.catalog.definition import Definition, Kind
from respraft.engine.outcomes import NeedsLog, replies_of
from respraft.net.socket_state import cork, has_peer_closed, input_age_s
from respraft.proxy.wire import GREETING
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.state_machine import Command
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.replies import RESP2, Reply, Several, encode_all
from respraft.resp.requests import RequestLimits, RequestParser
from respraft.runtime.deferred import Deferred
from respraft.runtime.hangs import DRY_S, LOOKS_MAX
from respraft.runtime.refusals import is_refusal
from respraft.runtime.scheduler import LOCAL_S_MAX, STEPS_A_SECOND
from respraft.server.clients.auth import still_allowed
from respraft.server.clients.drivers import Driver
from respraft.server.clients.login_check import INPUT_BYTES_MAX, LIMITS, OUTPUT_BYTES_MAX
from respraft.server.clients.multi import OF_TRANSACTIONS, Transaction, Watch
from respraft.server.clients.shelved import Shelf, first_shelved
from respraft.server.clients.switchover import SILENT_MS
from respraft.server.clients.tracking import Tracking
from respraft.server.clients.waiting import may_wait
from respraft.server.commands import pubsub, sentinel
from respraft.server.commands.client import unblock_client
from respraft.server.commands.dispatch import execute
from respraft.server.commands.subscribing import CHANGES, SubscriptionChanges
from respraft.server.commands.views import Ask, LocalReply, NoReply
from respraft.server.connections.ending import Event
from respraft.server.connections.interface import Owner, Registry
from respraft.server.connections.pending import Awaited, Invalidations, Pending, PutBack, Submitted
from respraft.server.connections.pipeline import RequestQueue, encode_with
from respraft.server.connections.socket import ClientSocket

LIGHT_COMMANDS: Final = 64
"""A client with at most this many commands does not wait for others."""

LOCAL_COMMANDS_MAX: Final = 64
"""Maximum number of local and refused commands of one client in a turn."""

NAME_BYTES_MAX: Final = 256
"""A connection keeps so much of the name of its last command. Only unknown commands have longer names."""

WITHHELD_BYTES_MAX: Final = 4096
"""So many bytes of replies to MULTI and the queued commands wait for that to EXEC, and share its write."""

GIVEN_UP_MS: Final = 50.0
"""A client that stops sending after it has waited so long for a long read has gone. One that only closes its
side of the connection, as `nc` does, does so at once."""

_ALL_HANGS: Final = 1 << 60
"""No later hang concerns a client that has closed."""

_ABANDONED: Final = ReplyError("UNBLOCKED", "not sent: without a reply, drivers send the command again")
"""Ends the wait of a client that has gone, whose user was deleted, or whose node stops."""


class ClientConnection(ClientSocket):
    """One client. Local commands see it as a `ClientView` (`server/commands/views.py`)."""

    def __init__(
        self,
        server: Owner,
        registry: Registry,
        client_id: int,
        limits: RequestLimits,
        *,
        is_proxied: bool = False,
    ) -> None:
        """Wait for the transport.

        Args:
            server: Its parts, and the way to the replica.
            registry: All connections.
            client_id: A number that no other client of this process has had.
            limits: Limits for requests.
            is_proxied: Commands run one step at a time. The proxy, not this node, fences them after a hang.
        """
        parser, upstream = RequestParser(limits), server.upstream
        most = server.config.client.group_commands_max
        queue = RequestQueue(
            server.table,
            parser,
            most,
            server.stats.meter,
            server.machine.may_only_read,
            lambda: upstream.slots,
        )
        queue.is_proxied = is_proxied
        super().__init__(server, registry, parser, queue)
        self.id = client_id
        self.name = b""
        self.database = 0
        self.lib_name = b""
        self.lib_version = b""
        self.driver = Driver()
        self.created_ms = self.last_active_ms = upstream.now_ms
        self.last_command = b""
        self.last_local = b""
        self.show: Callable[[ClientConnection, list[Command]], None] | None = None
        """Gets the commands of this client while somebody monitors them."""
        self.at_sentinel = False
        self.stale_reads = False
        self.no_evict = False
        self.no_touch = False
        self.commands_total = 0
        self.answered_at = (0, 0)
        self.watch = Watch()
        self.user = server.accounts.default
        self.tracking: Tracking | None = None
        self._pending: Pending | None = None
        self._may_wait = False  # The last local command blocks or subscribes (`clients/waiting.py`).
        self._keeps_check = False  # The last local command cannot change what the client may send.
        self._shelf = Shelf()
        self._changes: SubscriptionChanges | None = None  # While commands wait for their place in the log.
        self._requeued = 0  # So many commands in front of the queue were taken before. MONITOR has them.
        self._limits = limits
        self._authenticated = True
        self._never_logged_in = False  # True: the client has the low limits of `login_check.py`.
        self._scheduler = server.scheduler
        self._effects = server.effects
        self._errors = server.stats.errors
        self._slow_log = server.stats.slow_log
        self._query_bytes_max = server.config.client.query_buffer_bytes_max
        self._waits = False  # True: the client waits for its turn.
        self._head = None if is_proxied else b""  # The first bytes, while they may be a proxy's greeting.
        self._is_feeding = False  # True: some received bytes are neither in the queue nor in the parser.
        self._switchover = server.switchover
        self._hangs = server.hangs
        self._hangs_seen = server.hangs.count_before_accept()

    def __repr__(self) -> str:
        return f"client {self.id} at {self.address}"

    @property
    def in_flight(self) -> bool:
        """Whether a bundle or a local command of this client waits for its replies."""
        return self._pending is not None

    @property
    def query_bytes(self) -> int:
        """Size of the requests that have not been submitted."""
        return self._queue.bytes + self._queue.input_bytes + self._parser.pending_bytes

    @property
    def transaction(self) -> Transaction | None:
        """The commands since MULTI."""
        return self._queue.transaction

    @transaction.setter
    def transaction(self, value: Transaction | None) -> None:
        self._queue.transaction = value

    @property
    def authenticated(self) -> bool:
        """Whether the client may run all commands. AUTH, HELLO and RESET set this."""
        return self._authenticated

    @authenticated.setter
    def authenticated(self, value: bool) -> None:
        self._authenticated = value
        self.renew_check()
        if value and self._never_logged_in:
            self.lift_limits()
            self._registry.authenticated(self)

    def lift_limits(self) -> None:
        """End the low limits for the requests of a client without a login."""
        self._never_logged_in = False
        self._parser.limits = self._limits

    def renew_check(self) -> None:
        """Decide again which commands the client may send."""
        self._queue.check = self._check()
        self._queue.checks_each = self._server.pause.concerns(self) or self._server.draining.active
        self._server.tracking.follow_user(self)
        if not self.user.may_do_all:
            self._queue.on_refused = partial(self._server.accounts.note_refused, self)

    def _check(self) -> Callable[[Command], Definition | ReplyError]:
        """Return what decides which commands the client may send now."""
        server = self._server
        check = server.accounts.check_for(self)
        if not self._authenticated:
            check = server.login_check.check
        elif self.protocol == RESP2 and (server.subscriptions.has(self) or self in server.pubsub.change_feed):
            check = partial(pubsub.check_subscriber, check)
        if self.at_sentinel:  # A sentinel is never paused with its master.
            return partial(sentinel.check_at_sentinel, check)
        if server.draining.active:
            check = partial(server.draining.check, check)
        if server.busy.is_wanted:
            check = server.busy.check(check)
        return server.pause.check(self, check) if server.pause.concerns(self) else check

    def require_login(self) -> None:
        """Allow only what `LoginCheck` allows, until the client has logged in."""
        self._never_logged_in = True
        self._parser.limits = LIMITS
        self.authenticated = False

    def close_after_reply(self) -> None:
        """Execute no more commands, and close when the present replies are written."""
        self.ending.take(Event.CLOSE)

    def finish(self) -> None:
        """Answer the commands that have arrived, up to one that would block, and close."""
        self.ending.take(Event.FINISH)
        self.end_wait()
        if not self.in_flight:
            self._when_idle()

    def send_away(self) -> None:
        """Finish, because this node stops. A proxy resumes its connection elsewhere."""
        self.hand_over()
        self.ending.take(Event.SEND_AWAY)
        self.finish()

    def stop(self) -> None:
        """Execute no more commands, answer those in flight, and close."""
        self.ending.take(Event.CLOSE)
        self._queue.clear()
        if not self.in_flight:
            self._when_idle()

    # -- asyncio.Protocol ----------------------------------------------------------------------------

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop all waiting requests. Commands in flight are executed, and their replies are dropped."""
        if self.ending.is_interrupted:
            self._transport = None
            return
        pending = self._pending
        if isinstance(pending, Submitted):
            self._scheduler.answered(pending.commands)
            pending.commands = 0
        super().connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        """Parse and execute requests, as far as this is fair to other clients."""
        self._effects.deliver_early()
        if self.ending.is_closing or (self._head is not None and self._greets(self._head + data)):
            return
        self.last_active_ms = self._upstream.now_ms
        self.input_bytes += len(data)
        if self._switchover.watches_input and not self._queue.is_proxied:
            self._switchover.before_input(self)
        if self._never_logged_in:
            self._is_feeding = True
            data = self._read_unauthenticated(data)
            self._is_feeding = False
            if not data:
                return
        queue = self._queue
        if self._shelf.since_ms is not None and self._pending is None and queue.empty:
            self._shelf.since_ms = None
        self._scheduler.spend(queue.receive(data))
        if self._pending is None:
            self.advance()
        elif self._changes is not None and not self._changes.is_done:
            self._changes.expect(queue.commands)
        elif self._registry.overlaps_reads:
            self._reserve_barrier()
        if self._reading and ((queue.full and not self._reads_ahead) or self._throttle()):
            self._pause_reading()
        elif self._scheduler.exhausted and not self._waits:
            # Otherwise the event loop could read up to 8 MB from this socket before it does anything else.
            self._pause_reading()
            self._wait_for_turn()
        pending = self._parser.pending_bytes
        if pending > self._query_bytes_max:
            self._warn("closed: a request is longer than client.query_buffer_bytes_max")
            self._registry.too_long_requests += 1
            self.abort()
        elif pending or self.held_bytes or not queue.empty:
            self._weigh()

    def _is_blocked(self, *, forever: bool = False) -> bool:
        return self._server.blocked.has_command(self, forever=forever)

    def _greets(self, head: bytes) -> bool:
        """Tell whether the first bytes are those of a proxy. If so, another object takes the socket."""
        self._head = head if GREETING.startswith(head) else None
        if not head.startswith(GREETING) or self._transport is None:
            return False
        transport, self._transport = self._transport, None
        self._count_held(0)
        self._registry.adopt(self, transport).data_received(head[len(GREETING) :])
        return True

    def _reserve_barrier(self) -> None:
        """Reserve a barrier for new reads behind a bundle. Behind a blocking command it would grow old."""
        pending, queue = self._pending, self._queue
        is_behind_bundle = isinstance(pending, Submitted) and pending.ask is None
        if is_behind_bundle and not self.stale_reads and queue.has_new_reads():
            queue.reserve(self._upstream.reserve_barrier())

    def eof_received(self) -> bool:
        """Note that no more data comes. Return True to keep the connection until all is answered."""
        if not self._queue.empty:
            self._notice_hang()
        if self._switchover.watches_input:
            self._switchover.before_end(self)
        self.ending.take(Event.FINISH)
        self._hangs_seen = _ALL_HANGS
        if self.in_flight and self._registry.long_read_ms(self) >= GIVEN_UP_MS:
            return False
        self.end_wait()
        return self.in_flight or not self._queue.empty

    def _read_unauthenticated(self, data: bytes) -> bytes:
        """Execute commands until the client has logged in. Return the data after the password.

        The commands are parsed one by one, because other limits apply to the data after the password.
        """
        login_check = self._server.login_check
        while self.commands_total < login_check.commands_max:
            command, rest = self._parser.feed_one(data[:INPUT_BYTES_MAX])
            data = rest + data[INPUT_BYTES_MAX:]
            if command is None:
                break
            self._queue.add([command], 0)
            self.run_commands()
            if self.authenticated:
                return data
            if self.ending.is_closing:
                return b""
        else:
            self._warn("closed: it has sent too many commands without the password")
            self.stop()
            return b""
        if self._parser.error is not None:
            self._close_after_violation()
        elif self.input_bytes > INPUT_BYTES_MAX or self.output_bytes > OUTPUT_BYTES_MAX:
            self._warn("closed: it has sent too much data without the password, or reads no replies")
            self.abort()
        return b""

    # -- Turns ---------------------------------------------------------------------------------------

    def advance(self) -> None:
        """Parse and execute requests: at once if this is fair, or else when it is this client's turn."""
        scheduler, queue = self._scheduler, self._queue
        while self._may_run:
            if queue.empty:
                if not self.ending.expects_input or self._parser.error is not None:
                    self._when_idle()
                return
            if not scheduler.free and (scheduler.exhausted or not self._has_little):
                self._wait_for_turn()
                return
            self._work()

    def take_turn(self) -> None:
        """Do the work of one turn."""
        self._waits = False
        if self._may_run:
            self._work()
            self.advance()
        if not self._reading:
            self.resume_reading()

    @property
    def _may_run(self) -> bool:
        return self._writable and self._pending is None and not self._waits and self.ending.runs_commands

    @property
    def _has_little(self) -> bool:
        return not self._queue.input_bytes and len(self._queue.commands) <= LIGHT_COMMANDS

    def _wait_for_turn(self) -> None:
        self._waits = True
        self._scheduler.add(self, first=self._has_little)

    def _work(self) -> None:
        """Parse and execute as much as one turn allows."""
        if self._notice_hang():
            return
        if self._queue.input_bytes:
            self._scheduler.spend(self._queue.fill())
        if self._queue.commands:
            self.run_commands()

    # -- After a hang of the node (`runtime/hangs.py`) -----------------------------------------

    def _notice_hang(self) -> bool:
        """Interrupt the connection if the client has closed during a new hang. Tell whether it has."""
        count = 0 if self._queue.is_proxied else self._hangs.count()
        if count <= self._hangs_seen:
            return False
        self._hangs_seen = count
        if self._transport is None:
            return False
        connection = self._transport.get_extra_info("socket")
        if connection is not None and self._pending is None and self._hangs.may_hide_close(self.query_bytes):
            self.ending.interrupt()
            self._queue.waits = True
            self._hangs.decide(partial(self._look_for_close, -1, LOOKS_MAX))
            return True
        if connection is None or not has_peer_closed(connection):
            return False
        age_s = input_age_s(connection)
        if age_s is None:
            age_s = (self._upstream.now_ms - self.created_ms) / 1000
        if not self._hangs.precedes_waking(age_s):
            return False
        self.ending.interrupt()
        self._hangs_seen = _ALL_HANGS
        self._hangs.decide(self._decided)
        return True

    def _look_for_close(self, input_before: int, looks_left: int, runs: bool) -> None:
        has_closed = not self.ending.expects_input or self._transport is None
        if runs or has_closed or self.input_bytes == input_before or not looks_left:
            self._queue.waits = False
            self._decided(runs or not has_closed)
        else:
            self.resume_reading()
            again = partial(self._look_for_close, self.input_bytes, looks_left - 1, runs)
            asyncio.get_running_loop().call_later(DRY_S, again)

    def _decided(self, runs: bool) -> None:
        self.ending.go_on()
        if not runs:
            self._warn("has closed while this node hung. Its waiting commands were dropped")
            self.abort()
        if self._transport is not None:
            self.advance()
            return
        if self._may_run:  # After a reset, or with TLS, as much runs as without the wait.
            self._work()
        self.connection_lost(None)

    # -- During a transfer of leadership (`server/clients/switchover.py`) -----------------------------

    @property
    def is_at_rest(self) -> bool:
        return self._pending is None and not self._queue.commands and self.has_whole_requests

    @property
    def has_whole_requests(self) -> bool:
        return not (self._queue.input_bytes or self._parser.pending_bytes)

    @property
    def may_write(self) -> bool:
        pending, server = self._pending, self._server
        is_silent = self._upstream.now_ms - self.last_active_ms >= SILENT_MS
        if not self.ending.expects_input or (is_silent and pending is None and self._queue.empty):
            return False
        if isinstance(pending, Awaited):
            return (self in server.remote.replica_waits and not is_silent) or server.blocked.is_tried(self)
        if isinstance(pending, Submitted) and pending.replies_due > len(pending.reads):
            return True
        return not (self.is_at_rest or server.pause.concerns(self))

    @property
    def wants_no_reply(self) -> bool:
        commands = self._queue.commands
        return self.reply_mode != "on" or (bool(commands) and commands[-1][0].upper() == b"QUIT")

    def drop_if_closed(self) -> None:
        """Execute nothing more if the client has closed, although the event loop may not have seen that."""
        connection = None if self._transport is None else self._transport.get_extra_info("socket")
        if connection is not None and has_peer_closed(connection):
            self.stop()

    # -- Before the removal of this node (`server/clients/farewell.py`) -------------------------------

    def leave_with_next_reply(self) -> None:
        """Close with the next reply after which nothing is under way."""
        self.ending.take(Event.ASK_TO_LEAVE)

    def leave_if_idle(self) -> None:
        if self._begins_to_leave():
            self._when_idle()

    def _begins_to_leave(self) -> bool:
        """Execute no more commands, unless a pipeline or a transaction is under way."""
        if self._transport is None or self.ending.is_closing or not self.is_at_rest:
            return False
        if self.transaction is not None or self.watch.revisions:
            return False
        self.ending.take(Event.LEAVE)
        if (connection := self._transport.get_extra_info("socket")) is not None:
            cork(connection)  # A driver that has its reply must also see the close.
        return True

    # -- Bundles --------------------------------------------------------------------------------------

    def run_commands(self) -> None:
        self._proceed()

    def _proceed(self) -> None:
        """Execute local commands, or submit the next bundle. There must be no bundle in flight."""
        queue = self._queue
        commands = queue.commands
        total = len(commands)
        taken = 0
        out: list[bytes] = []
        local_commands = 0
        local_begin_s = 0.0
        clock_s = self._scheduler.clock_s
        while taken < total and not self.ending.is_closing and not (taken and queue.is_proxied):
            if queue.transaction is not None:
                queued = queue.collect(taken)
                if queued:
                    taken += len(queued)
                    out.append(self._encode(queued))
                    continue
            # CLIENT REPLY SKIP concerns only the next command.
            alone = self.reply_mode == "skip"
            if queue.has_reservations:
                following, count = queue.next_reserved(
                    self, taken, self._registry.passed_barrier, alone=alone
                )
            else:
                following, count = queue.next_bundle(self, taken, alone=alone)
            taken += count
            if isinstance(following, Bundle):
                self.driver.is_opening = False
                may_be_shelved = bool(following.reads) or self._upstream.slots is not None
                sent = commands[taken - count : taken] if may_be_shelved else None
                refusal = self._submit(following, count, sent, None)
                if refusal is None:
                    break
                if self._server.waiting.closes_for(refusal):
                    self.hang_up()
                else:
                    out.append(self._encode([refusal] * following.count, ran=0))
            else:
                if not local_commands:
                    local_begin_s = clock_s()
                local_commands += 1
                if isinstance(following, Definition) and not self.admits(following, commands[taken - 1]):
                    break
                data = self._run_local(following, commands[taken - 1])
                if data is None:
                    break
                out.append(data)
                if local_commands >= LOCAL_COMMANDS_MAX or clock_s() - local_begin_s >= LOCAL_S_MAX:
                    break
        if local_commands:
            self._scheduler.spend(local_commands + int((clock_s() - local_begin_s) * STEPS_A_SECOND))
            self._server.subscriptions.remote.tell_changes()  # Before SUBSCRIBE has its reply.
        if out and self._transport is not None:
            data = b"".join(out)
            if self._keeps_check and len(data) <= WITHHELD_BYTES_MAX and self._awaits_exec:
                self._withheld += data
            else:
                self.send(self._transport, data)
        self.commands_total += taken
        if taken:
            self.last_command = commands[taken - 1][0][:NAME_BYTES_MAX]
            if self.show is not None:
                self.show(self, commands[self._requeued : taken])
            self._requeued = max(0, self._requeued - taken)
        queue.drop(taken)
        if self.ending.is_closing and not self.in_flight:
            self._when_idle()

    @property
    def _awaits_exec(self) -> bool:
        """Whether the transaction of a direct connection is in flight."""
        pending = self._pending
        is_asking = isinstance(pending, Submitted) and pending.ask is not None
        return is_asking and self.last_local == b"EXEC" and not self._queue.is_proxied

    def _submit(
        self, bundle: Bundle, count: int, sent: list[Command] | None, ask: Ask | None
    ) -> ReplyError | None:
        """Submit a bundle that was made of `count` commands of the client. Return None, or a refusal."""
        pending = Submitted(bundle, count, self.user, sent, ask)
        refusal = self.propose(bundle)
        if refusal is not None:
            if self.tracking is not None:
                self.tracking.caching = False
            return self._upstream.refusal_error(refusal)
        self._pending = pending
        if self.tracking is not None and (ask is None or self.last_local != b"WATCH"):
            chosen = [each.position for each in self._queue.announced if each.is_chosen]
            self._server.tracking.submitted(self, bundle, chosen)
        if not self.is_under_way(bundle):
            pending.commands = 0
        self._scheduler.submitted(pending.commands)
        return None

    def propose(self, bundle: Bundle) -> Refusal | None:
        return self._upstream.submit(bundle)

    def is_under_way(self, bundle: Bundle) -> bool:
        return True

    def admits(self, definition: Definition, args: Command) -> bool:
        return True

    def before_shelving(self) -> None:
        pass

    def screen(self, pending: Submitted | Awaited, answer: Answer) -> Answer | None:
        return answer

    def _encode(self, replies: Sequence[Reply], ran: int | None = None) -> bytes:
        """Return the bytes for replies, as CLIENT REPLY and MULTI have it.

        Args:
            replies: In order.
            ran: So many are from commands that have run. None: all.
        """
        announced, self._queue.announced = self._queue.announced, []
        mode = self.reply_mode
        if mode == "skip":
            self.reply_mode = "on"
        if mode != "on":  # Confirmations of subscriptions are messages, and no replies.
            return encode_all([reply for reply in replies if isinstance(reply, Several)], self.protocol)
        if announced:
            data = encode_with(announced, replies, len(replies) if ran is None else ran, self.protocol)
        else:
            data = encode_all(replies, self.protocol)
        self._errors.count(replies, data)
        return data

    def _run_local(self, definition: Definition | ReplyError, args: Command) -> bytes | None:
        """Execute a local command, and return the bytes of its reply. None: the reply comes later."""
        if self.tracking is not None:
            self._server.tracking.runs_local(self, definition, args)
        if isinstance(definition, Shelved):
            self._may_wait = False
            moved = self._wait_for_move()
            if moved is None:
                return self._conclude(definition)
            self._await(moved, PutBack([args]))
            return None
        self._shelf.since_ms = None
        if isinstance(definition, ReplyError):
            self._may_wait = self._keeps_check = False
            if args[0].upper() == b"PSYNC":  # A Redis tries SYNC next.
                self._server.admin.syncs.replicas.add(self)
            reply: LocalReply = definition
        else:
            self.last_local = definition.name
            self._may_wait = may_wait(definition)
            if self._may_wait and not self._server.waiting.takes(definition):
                return self.hang_up()
            if definition.name in CHANGES and not self.at_sentinel and self._waits_for_place(args):
                return None
            self._keeps_check = self._leaves_connection_alone(definition)
            reply = execute(self._server, self, args, definition)
            if not self._keeps_check:
                self.renew_check()
        if self._changes is not None:
            reply = self._changes.finish(args, reply)
            self._changes = None if self._changes.is_done else self._changes
        return self._conclude(reply)

    def _leaves_connection_alone(self, definition: Definition) -> bool:
        """Tell whether a local command changes nothing on which `renew_check` depends, which is slow."""
        if definition.waits is not None:
            return True
        transaction = self._queue.transaction
        if self.driver.is_opening or (transaction is not None and transaction.local):
            return False
        return definition.kind is Kind.ANYWHERE or definition.name in OF_TRANSACTIONS

    def _waits_for_place(self, args: Command) -> bool:
        """Let a change of subscriptions wait for the earlier messages. Tell whether it does."""
        self._changes = self._changes or SubscriptionChanges(self._server, self)
        reached = self._changes.wait(args, self._queue.commands)
        if reached is not None:
            self._may_wait = False
            self._await(reached, PutBack([args]))
        return reached is not None

    def _wait_for_move(self) -> Deferred | None:
        """Return what a shelved command waits for. None: it must fail."""
        server = self._server
        self.before_shelving()
        park_ms = server.config.client.park_ms if self.ending.expects_input else 0
        return self._shelf.wait(server.shelved, server.now_ms, park_ms)

    def hang_up(self) -> bytes:
        """Close the connection in place of a reply, and execute no later command. Return no bytes."""
        self.ending.take(Event.CLOSE)
        return b""

    def _conclude(self, reply: LocalReply) -> bytes | None:
        """Return the bytes of the reply to a local command. None: the command waits for something first."""
        while isinstance(reply, Ask):
            if reply.awaited is not None:
                self._await(reply.awaited, Awaited(reply))
                return None
            reads = [(len(reply.writes), read) for read in reply.reads]
            size = sum([len(arg) for args in (*reply.writes, *reply.reads) for arg in args])
            bundle = Bundle(self, self.database, list(reply.writes), reads, size)
            refusal = self._submit(bundle, 1, None, reply)
            if refusal is None:
                return None
            reply = reply.refused(refusal)
        if isinstance(reply, Deferred):
            self._await(reply, Awaited(None))
            return None
        if self._may_wait and is_refusal(reply):
            return self.hang_up()
        if self._server.waiting.closes_for(reply) and not self.last_local.startswith(b"RAFT"):
            return self.hang_up()  # An operator's tool shows the error instead.
        if self.tracking is not None and self.last_local == b"EXEC":  # It may have ended without a bundle.
            self.tracking.caching = False
        return b"" if isinstance(reply, NoReply) else self._encode([reply]) + self._release_messages()

    def _await(self, reply: Deferred, pending: Awaited | PutBack) -> None:
        """Continue when a reply is there."""
        self._pending = pending
        self._queue.waits = True
        self.resume_reading()
        # `_proceed` must end before the reply is handled, even if the reply is already there.
        reply.when_resolved(lambda reply: self._registry.answer_soon(Answer(self, 1, (reply,))))
        if not self.ending.expects_input:
            self.end_wait()

    # -- Answers -------------------------------------------------------------------------------------

    def answer(self, answer: Answer) -> None:
        """End the wait of this client: write its replies, and continue with its next commands.

        Raises:
            AssertionError: The answer does not fit what is in flight. The caller closes the connection.
        """
        pending = self._pending
        answer.check(pending.replies_due if isinstance(pending, Submitted) else int(pending is not None))
        self._pending, self._queue.waits = None, False
        if isinstance(pending, Submitted):
            self._scheduler.answered(pending.commands)
        if self._transport is None:
            self._server.accounts.audit.note_outcomes(self, answer.replies)
        elif isinstance(pending, Submitted):
            if (screened := self.screen(pending, answer)) is not None:
                self._bundle_answered(pending, screened)
        elif isinstance(pending, Awaited):
            if (screened := self.screen(pending, answer)) is not None:
                self._wait_ended(pending.ask, screened)
        else:
            assert isinstance(pending, PutBack), "invalidations bring no answer"
            self._run_again(pending.commands)

    def _bundle_answered(self, pending: Submitted, answer: Answer) -> None:
        server, upstream, bundle = self._server, self._upstream, pending.bundle
        if self.tracking is not None:
            server.tracking.answered(self, answer)
        if self._slow_log.without_client:
            self._slow_log.answered(self, bundle)
        if len(answer.replies) == 1 and isinstance(answer.replies[0], NeedsLog):
            self.run_again(answer.replies[0].command)
            return
        replies = self._replies_of(answer)
        error = None if answer.refusal is None else self._upstream.refusal_error(answer.refusal)
        if error is not None:
            server.accounts.audit.note_unanswered(self, bundle.writes, error)
        may_be_shelved = upstream.slots is not None or (pending.sent is not None and upstream.has_indexes())
        if error is None and may_be_shelved and self._shelves(pending, replies):
            return
        if pending.ask is not None:
            data = self._ask_answered(pending.ask, answer, replies, error)
        else:
            if answer.unrun:  # These reads did not fit into the turn. Submit them again.
                self._requeue(self._queue.as_sent(answer.unrun, len(replies)))
            if error is not None and not replies and server.waiting.closes_for(error):
                data = self.hang_up()
            elif error is not None:  # After a close, a driver would repeat the part that has run.
                data = self._encode([*replies, *[error] * (answer.count - len(replies))], len(replies))
            elif self.user is not pending.user:
                data = self._encode(still_allowed(bundle, replies, self._queue.check, self._queue.on_refused))
            else:
                data = self._encode(replies)
        self._write(data, answer.count, is_last=False)

    def _wait_ended(self, ask: Ask | None, answer: Answer) -> None:
        is_last = False
        if self.tracking is not None:
            is_last = self._server.tracking.tells_before_reply(self)
            self._server.tracking.answered(self, answer)
        replies = self._replies_of(answer)
        if ask is not None:
            data = self._ask_answered(ask, answer, replies, None)
        elif replies[0] is _ABANDONED or (self._may_wait and is_refusal(replies[0])):
            data = self.hang_up()
        else:
            data = self._encode(replies)
        self._write(data, 1, is_last=is_last)

    def _replies_of(self, answer: Answer) -> Sequence[Reply]:
        """Return the replies of an answer, and note what else its outcomes tell."""
        replies = replies_of(answer.replies)
        if replies is not answer.replies:
            self._server.accounts.note_nested(self, answer.replies)
            self._server.accounts.audit.note_outcomes(self, answer.replies)
        return replies

    def _ask_answered(
        self, ask: Ask, answer: Answer, replies: Sequence[Reply], error: ReplyError | None
    ) -> bytes | None:
        self._server.accounts.audit.note_index(self, answer.index)
        self.answered_at = answer.index, answer.position
        data = self._conclude(ask.answered(replies, answer.unrun) if error is None else ask.refused(error))
        if not self._keeps_check:
            self.renew_check()
        return data

    def _shelves(self, pending: Submitted, replies: Sequence[Reply]) -> bool:
        """Answer the commands before one that was shelved, and let the others wait. Tell whether one does."""
        ask = pending.ask
        first = first_shelved(replies, pending.reads) if ask is None else len(replies) - 1
        error = replies[first] if first >= 0 else None
        if first != 0 or not isinstance(error, Shelved):
            self._shelf.since_ms = None
        if not isinstance(error, Shelved):
            return False
        moved = None if error.is_behind else self._wait_for_move()
        has_failed = moved is None and not error.is_behind
        if ask is not None:
            again = ask if moved is None else _after(moved, ask)
            data = self._conclude(error if has_failed else again)
            if data is not None:
                self._reply(data)
            return True
        if has_failed or self.user is not pending.user:
            self._queue.count_rejected(self._queue.sent_from(pending.sent or [], first)[0])
            return False
        self._requeue(self._queue.sent_from(pending.sent or [], first))
        answered = self._encode(replies[:first]) if first else b""
        if moved is not None:
            self._await(moved, PutBack([]))
        self._reply(answered)
        return True

    def _write(self, data: bytes | None, count: int, *, is_last: bool) -> None:
        """Write so many replies. None: the command waits again. `is_last`: they follow the invalidations."""
        if data is None:
            return
        self._queue.adapt(len(data), count)
        if self.tracking is None or self.tracking.redirect:
            self._reply(data)
        else:  # The client gets the invalidations of this turn with the reply, before it looks at its cache.
            self._pending = Invalidations()
            self.hold_messages()
            self._effects.when_delivered().when_resolved(partial(self._reply_with_messages, data, is_last))

    def _reply_with_messages(self, data: bytes, is_last: bool, _delivered: Reply) -> None:
        self._pending = None
        messages = self._release_messages()
        self._reply(messages + data if is_last else data + messages)

    def _reply(self, data: bytes) -> None:
        """Write replies, and continue with the next commands."""
        if self._transport is None:
            return
        if self.ending.is_leaving:
            self._begins_to_leave()
        self.output_bytes_total += len(data)
        if data or self._withheld:
            self.send(self._transport, data)
        if not self._queue.empty and not self.ending.is_closing:
            self.advance()
        else:
            self._when_idle()
        if self.held_bytes:
            self._weigh()
        if not self._reading:
            self.resume_reading()

    def run_again(self, args: Command) -> None:
        """Run a command again, and continue: CLIENT PAUSE has held it, or it is a script that writes."""
        self._run_again([args])

    def _run_again(self, commands: list[Command]) -> None:
        self._pending, self._queue.waits = None, False
        self._requeue(commands)
        if self.ending.is_closing:
            self._when_idle()
        else:
            self.advance()
        self.resume_reading()

    def _requeue(self, commands: list[Command]) -> None:
        """Put commands that have not run in front of the queue."""
        self.commands_total -= len(commands)
        self._requeued += len(commands)
        self._queue.commands[:0] = commands

    def end_wait(self) -> None:
        """Let a client wait no longer for a key, for other nodes or for the end of a pause. It has probably
        gone, or its user was deleted. Unless it gets an element at this moment, its commands are dropped."""
        if self in self._server.pause:
            self._server.pause.leave(self)
            self._registry.answer_soon(Answer(self, 1, (_ABANDONED,)))
        else:
            unblock_client(self._server, self, _ABANDONED)


def _after(awaited: Deferred, ask: Ask) -> Ask:
    """Return a request that waits, and then submits the commands of `ask` again."""
    return Ask(lambda _replies: ask, awaited=awaited)
