"""SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE and SHUTDOWN.

A write is on the disks of a majority before its reply, so nobody needs these commands to keep data. Backup
scripts send them, and wait for LASTSAVE or INFO to change. Here a save writes the node's state to disk and
deletes the log entries that the state contains.
"""

from respraft.engine.catalog.definition import (
    ADMIN,
    ALLOW_BUSY,
    FAST,
    LOADING,
    NO_ASYNC_LOADING,
    NO_MULTI,
    NO_SCRIPT,
    STALE,
    Args,
    command,
)
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import Reply, SimpleString
from respraft.server.commands.views import NO_REPLY, ClientView, NoReply, ServerView
from respraft.server.runtime.deferred import Deferred


@command("SAVE", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI, differs=True)
def save(server: ServerView, _client: ClientView, _args: Args) -> Deferred:
    """Flush this node's state to disk and compact its log. For an RDB file, use `respraft export`."""
    return server.persistence.save()


@command("BGSAVE", arity=-1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgsave(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Start SAVE, and reply at once."""
    if len(args) > 1 and (len(args) > 2 or args[1].lower() != b"schedule"):
        raise syntax_error()
    server.persistence.save()
    return SimpleString("Background saving started")


@command("BGREWRITEAOF", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgrewriteaof(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Start SAVE, and reply at once. The Raft log takes the place of the append-only file."""
    server.persistence.save()
    return SimpleString("Background append only file rewriting started")


@command("LASTSAVE", arity=1, flags=LOADING | STALE | FAST, differs=True)
def lastsave(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return when this node last flushed its state to disk, or started."""
    return server.persistence.last_save_s


@command(
    "SHUTDOWN", arity=-1, flags=ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY, differs=True
)
def shutdown(server: ServerView, _client: ClientView, args: Args) -> Reply | NoReply:
    """Stop this node as SIGTERM does. ABORT fails, and the other options are ignored."""
    options = {arg.lower() for arg in args[1:]}
    if not options <= {b"save", b"nosave", b"now", b"force", b"abort"} or {b"save", b"nosave"} <= options:
        raise syntax_error()
    if b"abort" in options:
        if len(options) > 1:
            raise syntax_error()
        raise ReplyError("ERR", "No shutdown in progress.")
    if server.stop is None:
        raise ReplyError("ERR", "this node is a part of another program. Stop that program instead")
    server.stop()
    return NO_REPLY
