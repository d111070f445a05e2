"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

The commands of a transaction gather on the connection (`server/clients/multi.py`). EXEC sends them through
the log as one command. If none of them writes, they are one read. Local commands run afterwards, on this
node. Other clients may have turns between them. `subscribing.py` gives SUBSCRIBE its place in the log.
"""

from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from respraft.config.memory import is_small
from respraft.engine.acl.users import all_attributed
from respraft.engine.catalog.definition import (
    ALL,
    ALLOW_BUSY,
    FAST,
    LOADING,
    NAMES_MAX,
    NO_SCRIPT,
    SKIP_SLOWLOG,
    STALE,
    Args,
    command,
)
from respraft.engine.multi import WITH_TIME, encode_transaction
from respraft.resp.errors import ReplyError, not_authenticated, wrong_arity
from respraft.resp.replies import NULL_ARRAY, OK, Reply, encode
from respraft.runtime.deferred import Deferred
from respraft.runtime.scheduler import LOCAL_S_MAX, STEPS_A_SECOND
from respraft.server.clients.multi import BYTES_MAX, WATCHED_BYTES_MAX, WATCHED_MAX, Transaction
from respraft.server.commands.dispatch import execute
from respraft.server.commands.subscribing import TransactionChanges, changes_subscriptions
from respraft.server.commands.views import Ask, ClientView, LocalReply, NoReply, ServerView, after

LOCAL_REPLY_BYTES_MAX: Final = 2 << 20
"""Limit for all local replies of a transaction. Above it, further local commands are refused. The replies
are encoded in one turn, which takes up to 0.2 s."""

_FLAGS = NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY
_TRACKING: Final = (b"CLIENT TRACKING", b"CLIENT CACHING")
_TOO_LONG: Final = ReplyError("ERR", "not executed: earlier replies are too long. Split the transaction")


@command("MULTI", arity=1, flags=_FLAGS)
def multi(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Begin a transaction."""
    if client.transaction is not None:
        raise ReplyError("ERR", "MULTI calls can not be nested")
    config = server.config
    client.transaction = Transaction(
        client.database,
        bytes_max=config.client.query_buffer_bytes_max if is_small(config.node.memory_bytes) else BYTES_MAX,
    )
    return OK


@command("DISCARD", arity=1, flags=_FLAGS)
def discard(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Forget the commands of the transaction, and the watched keys."""
    if client.transaction is None:
        raise ReplyError("ERR", "DISCARD without MULTI")
    client.transaction = None
    server.watches.forget(client)
    return OK


@command("EXEC", arity=1, flags=NO_SCRIPT | LOADING | STALE | SKIP_SLOWLOG, checks_arity=True)
def exec_(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Run the commands of the transaction as one step. Return nil if a watched key has changed."""
    transaction, client.transaction = client.transaction, None
    if len(args) > 1:
        server.watches.forget(client)
        reason = wrong_arity("exec").text
        raise ReplyError("EXECABORT", f"Transaction discarded because of: {reason}")
    if transaction is None:
        raise ReplyError("ERR", "EXEC without MULTI")
    # Effects show that an absent key came and went. A node that may be behind catches up first.
    if server.watches.needs_barrier(client):
        first: LocalReply = Ask(partial(_settle, server, client))
    elif (first := server.watches.settle(client)) is None:
        return _run(server, client, transaction, OK)
    return after(first, partial(_run, server, client, transaction))


def _settle(server: ServerView, client: ClientView, _replies: Sequence[Reply]) -> LocalReply:
    return server.watches.settle(client)


def _run(server: ServerView, client: ClientView, transaction: Transaction, caught_up: Reply) -> LocalReply:
    """Submit a transaction, unless `caught_up` is an error."""
    watch = client.watch
    server.watches.forget(client)
    if isinstance(caught_up, ReplyError):
        return caught_up
    if transaction.failed:
        raise ReplyError("EXECABORT", "Transaction discarded because of previous errors.")
    if watch.changed or watch.is_lost:
        server.stats.meter.watch_fallbacks += not watch.changed
        return NULL_ARRAY
    has_time = any(_is_time(args) for _, args in transaction.local)
    asks_time = has_time and server.machine.tells_time()
    changes = None
    if transaction.local and changes_subscriptions(server, transaction):
        changes = TransactionChanges(server, client, transaction)
    finish = partial(with_local_replies, server, client, transaction, changes=changes)
    if not (transaction.commands or watch.revisions or asks_time):
        if changes is None:
            return finish([[]])
        return changes.prepare(partial(changes.at_cut, partial(finish, [[]])))
    if not client.user.may_do_all:
        _check_selections(server, client, transaction)
        server.accounts.note_denials(client, transaction.commands)
    sent = changes or transaction
    commands = all_attributed(client.user, sent.commands)
    databases = sent.databases if server.slots is None else [client.database] * len(commands)
    command = encode_transaction(commands, databases, watch.watched())
    if asks_time:  # Only the log has an order for the transactions of all nodes.
        command = [*command, WITH_TIME]
    writes = transaction.writes or asks_time
    ask = Ask(finish, writes=[command]) if writes else Ask(finish, reads=[command])
    if changes is None:
        return ask
    answered = partial(with_changes, server, client, transaction, changes, writes=writes)
    unfinished = Ask(lambda replies: replies[0], writes=ask.writes, reads=ask.reads)
    return changes.prepare(lambda: after(unfinished, answered))


def _is_time(args: Args) -> bool:
    return args[0].upper() == b"TIME"


def _check_selections(server: ServerView, client: ClientView, transaction: Transaction) -> None:
    """Refuse a transaction with a SELECT that the rules forbid by now. Its later commands would run there."""
    check = server.accounts.check_for(client, at_exec=True)
    for _, args in transaction.local:
        refusal = check(args) if args[0].upper() == b"SELECT" else None
        if isinstance(refusal, ReplyError):
            raise ReplyError("EXECABORT", f"Transaction discarded because of: {refusal}")


@command("WATCH", arity=-2, flags=_FLAGS, keys=ALL, elements_max=NAMES_MAX)
def watch(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Let the next EXEC run nothing if one of these keys has changed by then."""
    if client.transaction is not None:
        raise ReplyError("ERR", "WATCH inside MULTI is not allowed")
    watched = client.watch.revisions
    keys = [key for key in dict.fromkeys(args[1:]) if (client.database, key) not in watched]
    if len(watched) + len(keys) > WATCHED_MAX:
        raise ReplyError("ERR", f"too many watched keys: at most {WATCHED_MAX}. Send UNWATCH, or EXEC")
    if sum([len(key) for _, key in watched]) + sum(map(len, keys)) > WATCHED_BYTES_MAX:
        text = f"the names of the watched keys are too long: at most {WATCHED_BYTES_MAX} bytes"
        raise ReplyError("ERR", f"{text}. Send UNWATCH, or EXEC")

    def note(revisions: Sequence[Reply]) -> Reply:
        for reply in revisions:
            if isinstance(reply, ReplyError):  # The executor has not admitted the read.
                return reply
        for key, revision in zip(keys, revisions, strict=True):
            assert isinstance(revision, int), "RAFT.REVISION returns a number"
            server.watches.add(client, key, revision)
        return OK

    return Ask(note, reads=[[b"RAFT.REVISION", key] for key in keys])


@command("UNWATCH", arity=1, flags=_FLAGS)
def unwatch(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Forget the watched keys."""
    server.watches.forget(client)
    return OK


def with_changes(
    server: ServerView,
    client: ClientView,
    transaction: Transaction,
    changes: TransactionChanges,
    result: Reply,
    *,
    writes: bool,
    lost: Callable[[], None] | None = None,
) -> LocalReply:
    """Finish a transaction that changes subscriptions. See `TransactionChanges.answered`."""
    finish = partial(with_local_replies, server, client, transaction, changes=changes)
    return changes.answered(result, lambda replies: finish([replies]), writes=writes, lost=lost)


def with_local_replies(
    server: ServerView,
    client: ClientView,
    transaction: Transaction,
    replies: Sequence[Reply],
    changes: TransactionChanges | None = None,
) -> LocalReply:
    """Run the local commands of a transaction, and put their replies among the others."""
    [result] = replies
    if not isinstance(result, list) or not transaction.local:
        return result  # All replies, or a refusal, or NULL_ARRAY.
    return _LocalCommands(server, client, transaction, _merged(transaction, result, None), changes).run()


def without_local_replies(transaction: Transaction, result: Reply) -> Reply:
    """Do the same for a client that has lost its login. Its local commands get an error."""
    return _merged(transaction, result, not_authenticated()) if isinstance(result, list) else result


def _merged(transaction: Transaction, result: list[Reply], local_reply: Reply) -> list[Reply]:
    others = iter(result)
    local = dict(transaction.local)
    merged = [
        local_reply if position in local else next(others, None) for position in range(transaction.count)
    ]
    transaction.time = next(others, None)
    return merged


class _LocalCommands:
    """Runs the local commands of a transaction in order, and puts each reply at its position."""

    def __init__(
        self,
        server: ServerView,
        client: ClientView,
        transaction: Transaction,
        replies: list[Reply],
        changes: TransactionChanges | None,
    ) -> None:
        self._server = server
        self._client = client
        self._transaction = transaction
        self._replies = replies
        self._changes = changes
        self._left = deque(transaction.local)
        self._reply_bytes = 0
        client.hold_messages()

    def run(self) -> LocalReply:
        """Return all replies, or what the next command waits for."""
        server = self._server
        clock_s = server.stats.meter.clock_s
        start_s = clock_s()
        while self._left:
            position, args = self._left.popleft()
            if self._changes is not None:
                self._changes.before(position, self._replies)
            is_full = self._reply_bytes > LOCAL_REPLY_BYTES_MAX
            reply = _TOO_LONG if is_full else _run_local(server, self._client, args)
            assert not isinstance(reply, NoReply), "such commands are refused inside MULTI"
            if isinstance(reply, Ask | Deferred):
                return after(reply, partial(self._resume, position))
            if _is_time(args) and not isinstance(reply, ReplyError):
                reply = self._transaction.time or reply
            self._put(position, reply)
            took_s = clock_s() - start_s
            if took_s >= LOCAL_S_MAX and self._left:
                turn = Deferred()
                server.long_work.add(_after_steps(int(took_s * STEPS_A_SECOND), turn))
                return after(turn, lambda _reply: self.run())
        if any(b" ".join(args[:2]).upper() in _TRACKING for _, args in self._transaction.local):
            server.tracking.changed_in_transaction(self._client, self._transaction.commands)
        if self._changes is not None:
            self._changes.end(self._replies)
        return self._replies

    def _resume(self, position: int, reply: Reply) -> LocalReply:
        self._put(position, reply)
        return self.run()

    def _put(self, position: int, reply: Reply) -> None:
        self._replies[position] = reply
        self._reply_bytes += len(encode(reply, self._client.protocol))


def _after_steps(steps: int, turn: Deferred) -> Iterator[int]:
    """Count work that is done, and resolve `turn` when the other clients have had their turns."""
    yield steps
    turn.resolve(OK)


def _run_local(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    definition = server.accounts.check_for(client, at_exec=True)(args)  # The rules may have changed.
    if isinstance(definition, ReplyError):
        return definition
    if definition.name == b"MONITOR":
        return ReplyError("ERR", "MONITOR isn't allowed for DENY BLOCKING client")
    if definition.name == b"CLIENT|REPLY" and args[2].lower() != b"on":
        return ReplyError("ERR", "a transaction cannot turn replies off. Send CLIENT REPLY before MULTI")
    reply = execute(server, client, args, definition)
    if isinstance(reply, Deferred):
        server.remote.replica_waits.unblock(client, None)  # WAIT does not wait inside of a transaction.
        return reply.reply if reply.resolved else reply
    return reply
