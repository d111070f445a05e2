"""Commands about the connection itself: AUTH, HELLO, SELECT, RESET, MONITOR and the like."""

from collections.abc import Iterator
from typing import Final

from respraft.engine.acl.users import DEFAULT
from respraft.engine.catalog.definition import (
    ADMIN,
    ALLOW_BUSY,
    FAST,
    LOADING,
    NO_AUTH,
    NO_SCRIPT,
    STALE,
    Args,
    command,
)
from respraft.engine.parsing.numbers import parse_int32, parse_int64
from respraft.engine.scripts.commands import time_reply
from respraft.engine.slot_check import selected_database
from respraft.keyspace.rows.record import DATABASES
from respraft.resp.errors import ReplyError, database_out_of_range, quoted, syntax_error
from respraft.resp.replies import OK, RESP2, RESP3, Reply, SimpleString
from respraft.runtime.deferred import Deferred
from respraft.server.commands.client import check_printable
from respraft.server.commands.replication import is_replica
from respraft.server.commands.views import ClientView, ServerView
from respraft.server.pubsub.subscriptions import NAMES_AT_ONCE, STEPS_TO_END

_RESET: Final = SimpleString("RESET")


@command("AUTH", arity=-2, flags=NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY)
def auth(server: ServerView, client: ClientView, args: list[bytes]) -> Reply:
    """Check the password. Then the connection may run all commands."""
    if len(args) > 3:
        raise syntax_error()
    if len(args) == 2 and server.accounts.default.without_password:
        raise ReplyError(
            "ERR",
            "AUTH <password> called without any password configured for the default user. "
            "Are you sure your configuration is correct?",
        )
    name = args[1] if len(args) == 3 else DEFAULT
    user = server.accounts.log_in(client, name, args[-1], command=args[0])
    server.subscriptions.note_login(client, user)
    client.user = user
    client.authenticated = True
    return OK


@command("HELLO", arity=-1, flags=NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY, differs=True)
def hello(server: ServerView, client: ClientView, args: list[bytes]) -> Reply:
    """Choose the protocol, log in and set the name. The mode is as in INFO, and the role as in ROLE."""
    protocol = _hello_protocol(args[1]) if len(args) > 1 else client.protocol
    name = client.name
    user = client.user
    login: Args | None = None  # Only the last one counts.
    at = 2
    while at < len(args):
        option = args[at].lower()
        if option == b"auth" and at + 2 < len(args):
            login = args[at + 1 : at + 3]
            at += 3
            continue
        if option != b"setname" or at + 1 == len(args):
            raise ReplyError("ERR", f"Syntax error in HELLO option '{quoted(args[at])}'")
        name = check_printable(args[at + 1], "Client names")
        at += 2
    if login is not None:
        user = server.accounts.log_in(client, login[0], login[1], command=args[0])
    elif not client.authenticated:
        raise ReplyError(
            "NOAUTH",
            "HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH "
            "<user> <pass> option can be used to authenticate the client and select the RESP protocol "
            "version at the same time",
        )
    server.subscriptions.note_login(client, user)
    client.user = user
    client.authenticated = True
    client.protocol = protocol
    client.name = name
    return {
        b"server": b"redis",
        b"version": server.compat.redis_version.encode("ascii"),
        b"proto": protocol,
        b"id": client.id,
        **_mode_and_role(server, client),
        b"modules": [],
    }


@command("SELECT", arity=2, flags=LOADING | STALE | FAST)
def select(server: ServerView, client: ClientView, args: list[bytes]) -> Reply:
    """Choose the database for the commands that follow."""
    if server.config.redis.has_more_databases and parse_int32(args[1]) >= DATABASES:
        why = f"respraft has {DATABASES} databases, whatever redis.conf says. Select one below that"
        raise ReplyError("ERR", f"{database_out_of_range().text}: {why}")
    client.database = selected_database(args[1], server.slots)
    return OK


@command("QUIT", arity=-1, flags=NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY)
def quit_(_server: ServerView, client: ClientView, _args: list[bytes]) -> Reply:
    """Close the connection after the reply."""
    client.close_after_reply()
    return OK


@command("READONLY", arity=1, flags=LOADING | STALE | FAST, differs=True)
def readonly(_server: ServerView, client: ClientView, _args: list[bytes]) -> Reply:
    """Allow stale reads on this connection, up to `client.max_stale_ms` old.

    It has no effect on a leader, nor on a connection that was open while its node led.
    """
    client.stale_reads = True
    return OK


@command("READWRITE", arity=1, flags=LOADING | STALE | FAST, differs=True)
def readwrite(_server: ServerView, client: ClientView, _args: list[bytes]) -> Reply:
    """Make the reads of this connection linearizable, which is the default."""
    client.stale_reads = False
    return OK


@command("ASKING", arity=1, flags=FAST, differs=True)
def asking(_server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Do nothing, because no node answers with ASK."""
    return OK


@command("RESET", arity=1, flags=NO_SCRIPT | LOADING | STALE | FAST | NO_AUTH | ALLOW_BUSY)
def reset(server: ServerView, client: ClientView, _args: list[bytes]) -> Reply | Deferred:
    """Reset the connection to its first state. Only the library's name and version stay (CLIENT SETINFO)."""
    client.user = server.accounts.default
    client.authenticated = server.accounts.is_open
    client.protocol = RESP2
    client.database = 0
    client.name = b""
    client.transaction = None
    server.watches.forget(client)
    server.monitors.remove(client)
    server.tracking.end(client)
    server.pubsub.change_feed.forget(client)
    client.stale_reads = False
    client.no_evict = False
    client.no_touch = False
    if client.reply_mode == "off":  # "skip" concerns the reply to RESET itself.
        client.reply_mode = "on"
    if not server.subscriptions.forget(client):
        return _RESET
    reply = Deferred()
    server.long_work.add(_forget_subscriptions(server, client, reply))
    return reply


def _forget_subscriptions(server: ServerView, client: ClientView, reply: Deferred) -> Iterator[int]:
    """End very many subscriptions, and reply to RESET. Yield the steps of each portion."""
    while client.connected and server.subscriptions.forget(client):
        yield STEPS_TO_END * NAMES_AT_ONCE
    client.renew_check()
    reply.resolve(_RESET)


@command("TIME", arity=1, flags=LOADING | STALE | FAST)
def time(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Return the time: seconds and microseconds."""
    return time_reply(server.stats.next_time_us())


@command("MONITOR", arity=1, flags=ADMIN | NO_SCRIPT | LOADING | STALE, differs=True)
def monitor(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Stream the commands of this node's clients. Those that a script calls follow its pipeline."""
    server.monitors.add(client)
    return OK


def _mode_and_role(server: ServerView, client: ClientView) -> dict[bytes, Reply]:
    if client.at_sentinel:
        return {b"mode": b"sentinel"}
    mode = b"standalone" if server.slots is None else b"cluster"
    return {b"mode": mode, b"role": b"replica" if is_replica(server, client) else b"master"}


def _hello_protocol(text: bytes) -> int:
    try:
        protocol = parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", "Protocol version is not an integer or out of range") from None
    if protocol not in (RESP2, RESP3):
        raise ReplyError("NOPROTO", "unsupported protocol version")
    return protocol
