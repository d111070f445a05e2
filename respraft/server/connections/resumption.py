"""How a node continues a connection that a proxy brings from another node.

    read barrier ──> login and state ──> fence, if commands are in doubt ──> subscriptions ──> kept commands

The barrier comes first, so that the node knows the user and all messages that the client has got. Of the kept
commands, the answered ones are skipped or refill an open MULTI, and those in the record get their stored
replies. These leave in one frame, so a checkpoint never lies within a record.

If the node refuses the login or the state, the client still gets its stored replies, or its driver would send
those writes again. Then the connection ends, and no command has run. This fence has the highest epoch, so it
is written once. It needs proof that no stranger asks for it: the connection's record (`record_lease.py`), or
another link of the same proxy that is logged in.
"""

from collections.abc import Callable
from functools import partial
from itertools import zip_longest
from typing import Final

from msgspec.structs import replace

from respraft.engine.catalog.definition import Args
from respraft.engine.effects import MESSAGE, SHARD_MESSAGE
from respraft.keyspace.connection_records import Stored, epoch_of, position_of, replies_in
from respraft.proxy.wire import NUMBER_MAX, Cause, Hello, Name
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.stamp import RESUME, Stamp
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, QUEUED, Encoded, Reply, Several
from respraft.server.clients.multi import AT_ONCE, Transaction
from respraft.server.commands.multi import with_changes, with_local_replies, without_local_replies
from respraft.server.commands.subscribing import TransactionChanges, changes_subscriptions
from respraft.server.commands.views import ClientView, LocalReply
from respraft.server.connections.carried_state import State, repeat, restore
from respraft.server.connections.fences import submit_stamps
from respraft.server.connections.interface import Owner
from respraft.server.pubsub.keyspace_notifications import (
    is_event_cursor,
    may_get_notifications,
    present_setting,
)
from respraft.server.pubsub.remote_subscribers import PATTERN

_SUBSCRIBE: Final = (b"SUBSCRIBE", b"PSUBSCRIBE", b"SSUBSCRIBE")
"""By the kind of a subscription."""


class Resumption:
    def __init__(
        self,
        server: Owner,
        client: ClientView,
        hello: Hello,
        state: State,
        *,
        stamp: Callable[[int], Stamp],
        ready: Callable[[], None],
        end: Callable[[Cause, bool], None],
    ) -> None:
        """`ready` lets the proxy send. `end` ends the link, and with True also the connection."""
        self.reply: LocalReply = Several([])
        """For the commands of the record, when `is_done`."""
        self.is_last = False
        """The connection ends with these replies."""
        self._server = server
        self._client = client
        self._hello = hello
        self._state = state
        self._stamp = stamp
        self._ready = ready
        self._end = end
        self._then: Callable[[], None] = self._log_in
        self._position: int = hello.kept_position
        self._stored: list[Stored] = []  # The next one is last.
        self._replies: list[Reply] = []
        self._queued: list[Args] | None = None  # Of a whole transaction in the record.

    @property
    def is_done(self) -> bool:
        """Whether the next command has not run."""
        return self._position >= self._hello.answered and not self._stored

    def begin(self) -> None:
        if self._server.upstream.submit(Bundle(self, 0, [], [], 0)) is not None:
            self.abort()

    def answer(self, answer: Answer) -> None:
        if answer.refusal is not None:
            self.abort()
        elif self._client.connected:
            self._then()

    def abort(self) -> None:
        """Let the proxy try again."""
        self._end(Cause.NODE, False)

    def _log_in(self) -> None:
        stamp = self._stamp(RESUME)
        is_in_doubt = self._hello.in_doubt and self._state.is_logged_in
        if stamp.seen > self._server.proxies.newest_revision():
            self._end(Cause.HISTORY, True)
        elif not restore(self._server, self._client, self._state):
            self._fence_for_good(stamp, is_in_doubt=is_in_doubt)
        elif is_in_doubt:
            self._fence(self._stamp(RESUME))
        else:
            self._await_messages()

    def _fence_for_good(self, stamp: Stamp, *, is_in_doubt: bool) -> None:
        """Decide the writes in doubt of a connection that cannot go on."""
        server, hello, state = self._server, self._hello, self._state
        stamp = replace(stamp, connection=hello.connection + state.user, epoch=NUMBER_MAX)
        record = server.proxies.record_of(stamp.connection)
        epoch = None if record is None else epoch_of(record)
        self._client.protocol, self._client.reply_mode = state.protocol, state.reply_mode
        if not is_in_doubt or server.accounts[state.user] is None:
            self._end(Cause.LOGIN, True)
        elif epoch == NUMBER_MAX:
            self._read_record(stamp)
        elif server.proxies.has_login(hello.proxy) if epoch is None else epoch <= hello.epoch:
            self._fence(stamp)
        else:
            self._end(Cause.LOGIN, True)

    def _fence(self, stamp: Stamp) -> None:
        self._then = partial(self._read_record, stamp)
        submit_stamps(self._server, self, [stamp])

    def _read_record(self, stamp: Stamp) -> None:
        record = self._server.proxies.record_of(stamp.connection)
        if record is None or epoch_of(record) not in (stamp.epoch, NUMBER_MAX):
            self._end(Cause.EXPIRED, True)
            return
        self.is_last = epoch_of(record) == NUMBER_MAX
        self._stored = replies_in(record)[::-1] if position_of(record) == stamp.position else []
        if position_of(record) > stamp.position:
            self._end(Cause.EXPIRED, True)
        elif None in self._stored:
            self._end(Cause.REPLY, True)
        else:
            self._await_messages()

    def _await_messages(self) -> None:
        if self._hello.cursor is None or self.is_last:
            self._ready()
        elif self._server.proxies.has_caught_up:  # Before that, it withholds the messages of its own log.
            self._server.effects.when_delivered().when_resolved(lambda _reply: self._ready())
        else:
            self.abort()

    def subscribe(self, names: list[Name]) -> None:
        """Renew the subscriptions, and send the messages that the client has missed."""
        server, client, cursor = self._server, self._client, self._hello.cursor
        check = server.accounts.check_for(client)
        is_refused = any(isinstance(check([_SUBSCRIBE[kind], name]), ReplyError) for kind, name in names)
        is_at_exec = bool(self._stored) and self._state.multi is not None  # It may have changed them.
        if self.is_last or is_refused or not client.authenticated:
            self.is_last = True
        elif self._gets_unkept_messages(names):
            self._end(Cause.FRAGILE, True)
        elif cursor is None or not server.subscriptions.resume(client, names, cursor, holds=is_at_exec):
            self._end(Cause.MESSAGES, False)
        client.renew_check()

    def _gets_unkept_messages(self, names: list[Name]) -> bool:
        """Tell whether the client may have missed invalidations, or notifications outside an event lease."""
        if any(name.startswith(b"__redis__:") for _, name in names):
            return True
        if self._hello.cursor is not None and is_event_cursor(self._hello.cursor):
            return False
        setting = present_setting(self._server.machine.settings(), self._server.config.client)
        return any(may_get_notifications(name, setting, is_pattern=kind == PATTERN) for kind, name in names)

    def take(self, commands: list[Args]) -> int:
        """Take kept commands until `is_done`, and return their number."""
        start, multi = self._position, self._state.multi
        for args in commands:
            if self.is_done:
                break
            if self._position >= self._hello.answered:
                self._recall(args)
            elif multi is not None and self._position >= multi and not self._queue_again(args):
                self._end(Cause.LOGIN, True)
                break
            self._position += 1
        return self._position - start

    def _queue_again(self, args: Args) -> bool:
        """Add a command to the open transaction. Tell whether it has the reply that the client has got."""
        server, client = self._server, self._client
        if client.transaction is None and (self.is_last or not repeat(server, client, [b"MULTI"])):
            self.is_last, client.transaction = True, Transaction(client.database)
        assert client.transaction is not None, "MULTI has succeeded"
        if self._state.has_multi_failed:
            client.transaction.fail()
            return True
        definition = server.accounts.check_for(client)(args)
        if isinstance(definition, ReplyError):
            self.is_last, definition = True, server.table.check(args)
        if isinstance(definition, ReplyError):
            return False
        return definition.name in AT_ONCE or client.transaction.add(definition, args) is QUEUED

    def _recall(self, args: Args) -> None:
        """Find the reply to a command that has run."""
        client, name = self._client, args[0].upper()
        if (transaction := client.transaction) is not None:  # So this is its EXEC.
            client.transaction = None
            self._server.watches.forget(client)
            self.reply = self._recall_transaction(transaction)
            return
        if self._queued is not None and name != b"EXEC":
            self._queued.append(args)
            self._replies.append(QUEUED)
        elif name == b"MULTI":
            self._queued = []
            self._replies.append(OK)
        elif name == b"CLIENT":  # CACHING is the only one that joins a bundle.
            self._replies.append(OK)
        else:
            self._replies.append(self._next(self._queued or [args]))
            self._queued = None
        if client.reply_mode == "on":
            self.reply = Several(self._replies)

    def _recall_transaction(self, transaction: Transaction) -> LocalReply:
        server, client, stored = self._server, self._client, self._stored[-1]
        if self.is_last:
            return without_local_replies(transaction, self._next(transaction.commands))
        has_places = isinstance(stored, list) and len(stored) > len(transaction.commands)
        if not (has_places and changes_subscriptions(server, transaction)):
            server.subscriptions.release(client)
            return with_local_replies(server, client, transaction, [self._next(transaction.commands)])
        changes, lost = (
            TransactionChanges(server, client, transaction),
            partial(self._end, Cause.MESSAGES, False),
        )
        result = self._next(changes.commands)
        return with_changes(server, client, transaction, changes, result, writes=True, lost=lost)

    def _next(self, commands: list[Args]) -> Reply:
        stored = self._stored.pop()
        assert stored is not None, "such a connection is closed"
        if isinstance(stored, bytes):
            return self._filled(stored, commands[0] if commands else [])
        # A further reply is that of TIME, which has no command here.
        pairs = zip_longest(stored, commands[: len(stored)])
        return [self._filled(each, args or []) for each, args in pairs]

    def _filled(self, stored: bytes, args: Args) -> Reply:
        if stored:
            return Encoded(stored, stored)
        if self.is_last or len(args) < 2:  # Only the link says which channel it was.
            return 0
        kind = SHARD_MESSAGE if args[0].upper() == b"SPUBLISH" else MESSAGE
        return self._server.subscriptions.receivers(kind, args[1])
