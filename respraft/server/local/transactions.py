"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

The commands of a transaction gather on the connection (`transaction.py`). EXEC sends them through the log as
one command. If none of them writes, they are one read. Local commands run afterwards, on this
node.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from respraft.commands.definition import (
    ALL,
    ALLOW_BUSY,
    FAST,
    LOADING,
    NO_SCRIPT,
    SKIP_SLOWLOG,
    STALE,
    Args,
    command,
)
from respraft.commands.transactions import encode_transaction
from respraft.commands.users import all_attributed
from respraft.resp.errors import ReplyError, wrong_arity
from respraft.resp.replies import NULL_ARRAY, OK, Reply
from respraft.server.deferred import Deferred
from respraft.server.local.view import Ask, ClientView, LocalReply, NoReply, ServerView
from respraft.server.transaction import WATCHED_BYTES_MAX, WATCHED_MAX, Transaction

_FLAGS = NO_SCRIPT | LOADING | STALE | FAST | ALLOW_BUSY


@command("MULTI", arity=1, flags=_FLAGS)
def multi(_server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Begin a transaction."""
    if client.transaction is not None:
        raise ReplyError("ERR", "MULTI calls can not be nested")
    client.transaction = Transaction(client.database)
    return OK


@command("DISCARD", arity=1, flags=_FLAGS)
def discard(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Forget the commands of the transaction, and the watched keys."""
    if client.transaction is None:
        raise ReplyError("ERR", "DISCARD without MULTI")
    client.transaction = None
    server.unwatch(client)
    return OK


@command("EXEC", arity=1, flags=NO_SCRIPT | LOADING | STALE | SKIP_SLOWLOG, counts_words=True)
def exec_(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Run the commands of the transaction as one step. Return nil if a watched key has changed."""
    transaction, client.transaction = client.transaction, None
    if len(args) > 1:
        server.unwatch(client)
        reason = wrong_arity("exec").text
        raise ReplyError("EXECABORT", f"Transaction discarded because of: {reason}")
    if transaction is None:
        raise ReplyError("ERR", "EXEC without MULTI")
    run = partial(_run, server, client, transaction)
    if 0 not in client.watch.revisions.values():
        return run(OK)
    # Only effects show that an absent key came and went. This node may be behind, so it catches up first.
    return _after(Ask(lambda _replies: server.effects.when_delivered()), run)


def _run(server: ServerView, client: ClientView, transaction: Transaction, caught_up: Reply) -> LocalReply:
    """Submit a transaction, unless `caught_up` is an error."""
    watch = client.watch
    server.unwatch(client)
    if isinstance(caught_up, ReplyError):
        return caught_up
    if transaction.failed:
        raise ReplyError("EXECABORT", "Transaction discarded because of previous errors.")
    if watch.changed:
        return NULL_ARRAY
    finish = partial(_finish, server, client, transaction)
    if not transaction.commands and not watch.revisions:
        return finish([[]])
    if not client.user.may_do_all:
        server.accounts.note_denials(client, transaction.commands)
    commands = all_attributed(client.user, transaction.commands)
    command = encode_transaction(commands, transaction.databases, watch.watched())
    return Ask(finish, writes=[command]) if transaction.writes else Ask(finish, reads=[command])


@command("WATCH", arity=-2, flags=_FLAGS, keys=ALL)
def watch(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Let the next EXEC run nothing if one of these keys has changed by then."""
    if client.transaction is not None:
        raise ReplyError("ERR", "WATCH inside MULTI is not allowed")
    if len(client.watch.revisions) + len(args) - 1 > WATCHED_MAX:
        raise ReplyError("ERR", f"too many watched keys: at most {WATCHED_MAX}. Send UNWATCH, or EXEC")
    if sum([len(key) for _, key in client.watch.revisions]) + sum(map(len, args[1:])) > WATCHED_BYTES_MAX:
        text = f"the names of the watched keys are too long: at most {WATCHED_BYTES_MAX} bytes"
        raise ReplyError("ERR", f"{text}. Send UNWATCH, or EXEC")
    return server.watch(client, args[1:])


@command("UNWATCH", arity=1, flags=_FLAGS)
def unwatch(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Forget the watched keys."""
    server.unwatch(client)
    return OK


def _finish(
    server: ServerView, client: ClientView, transaction: Transaction, replies: Sequence[Reply]
) -> LocalReply:
    """Run the local commands of a transaction, and put their replies among the others."""
    [result] = replies
    if not isinstance(result, list) or not transaction.local:
        return result  # All replies, or a refusal, or NULL_ARRAY.
    others = iter(result)
    local = dict(transaction.local)
    merged = [None if position in local else next(others) for position in range(transaction.count)]
    return _fill(server, client, merged, iter(transaction.local))


def _fill(
    server: ServerView, client: ClientView, replies: list[Reply], local: Iterator[tuple[int, Args]]
) -> LocalReply:
    """Run local commands one after the other, and put each reply at its position."""

    def resume(position: int, reply: Reply) -> LocalReply:
        replies[position] = reply
        server.tracking.replies_late(client)
        return _fill(server, client, replies, local)

    for position, args in local:
        reply = _run_local(server, client, args)
        assert not isinstance(reply, NoReply), "such commands are refused inside MULTI"
        if isinstance(reply, Ask | Deferred):
            return _after(reply, partial(resume, position))
        replies[position] = reply
    return replies


def _run_local(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    definition = server.accounts.check_for(client, at_exec=True)(args)  # The rules may have changed.
    if isinstance(definition, ReplyError):
        return definition
    reply = server.execute_local(client, args, definition)
    if isinstance(reply, Deferred):
        server.unblock(client, None)  # WAIT does not wait inside of a transaction.
        return reply.reply if reply.resolved else reply
    return reply


def _after(first: LocalReply, then: Callable[[Reply], LocalReply]) -> LocalReply:
    """Wait for the final reply of `first`, which may be a refusal. Continue with `then`."""
    assert not isinstance(first, NoReply), "a command that waits has a reply"
    if isinstance(first, Deferred):
        return Ask(lambda replies: then(replies[0]), awaited=first)
    if not isinstance(first, Ask):
        return then(first)
    return Ask(
        lambda replies: _after(first.answered(replies), then),
        writes=first.writes,
        reads=first.reads,
        awaited=first.awaited,
        refused=lambda error: _after(first.refused(error), then),
    )
