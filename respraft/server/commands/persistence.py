"""SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE and SHUTDOWN.

A write is on the disks of a majority before its reply, so nobody needs these commands to keep data. Backup
scripts send them, and wait for LASTSAVE or INFO to change. Here a save writes the node's state to disk and
deletes the log entries that the state contains. If a script would find a dump, it writes that too
(`server/cluster/dumps.py`).
"""

import os
from typing import Final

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
from respraft.resp.replies import Encoded, Reply, SimpleString
from respraft.server.cluster.dumps import Dumps, error_of
from respraft.server.commands.views import NO_REPLY, Ask, ClientView, LocalReply, ServerView
from respraft.server.runtime.deferred import Deferred

BARRIER: Final = ([b"DBSIZE"],)
"""Any read is one."""

NOTHING: Final = Encoded(b"", b"")
"""What NO_REPLY is for a command that has waited."""

_STARTED: Final = SimpleString("Background saving started")


@command("SAVE", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI, differs=True)
def save(server: ServerView, _client: ClientView, _args: Args) -> LocalReply:
    """Flush this node's state, and write its [dump](backup.md#backup-scripts-of-redis) if it keeps one."""
    dumps = server.persistence.dumping()
    return server.persistence.save() if dumps is None else _dump(server, dumps, in_background=False)


def _dump(server: ServerView, dumps: Dumps, *, in_background: bool) -> LocalReply:
    def begin(_replies: object) -> LocalReply:
        if dumps.is_saving:
            raise ReplyError("ERR", "Background save already in progress")
        server.persistence.save()
        try:
            dumps.check_room()
        except OSError as error:
            return dumps.fail(error_of(error))
        saved = dumps.save(is_polled=in_background)
        return _STARTED if in_background else saved

    return Ask(begin, reads=BARRIER, refused=dumps.fail)


@command("BGSAVE", arity=-1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgsave(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Start SAVE, and reply at once."""
    if len(args) > 1 and (len(args) > 2 or args[1].lower() != b"schedule"):
        raise syntax_error()
    if dumps := server.persistence.dumping():
        return _dump(server, dumps, in_background=True)
    server.persistence.save()
    return _STARTED


@command("BGREWRITEAOF", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgrewriteaof(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Begin to compact the Raft log, which serves as the AOF. Fails beside an old AOF of Redis."""
    directory, storage = server.config.node.data_dir, server.config.storage
    paths = directory / storage.appenddirname, directory / storage.appendfilename
    stale = next(filter(os.path.lexists, paths), None)
    server.persistence.rewrite_has_failed = stale is not None
    if stale is not None:
        raise ReplyError(
            "ERR",
            f"a node writes no AOF, so {stale.name} in its directory has old data. Move that away, and make "
            "backups with `redis-cli --rdb` or `respraft backup`",
        )
    server.persistence.save()
    return SimpleString("Background append only file rewriting started")


@command("LASTSAVE", arity=1, flags=LOADING | STALE | FAST, differs=True)
def lastsave(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the time of this node's dump. If it keeps none: when it last flushed its state, or started."""
    return server.persistence.last_save_s


@command(
    "SHUTDOWN", arity=-1, flags=ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY, differs=True
)
def shutdown(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Stop this node as SIGTERM does. SAVE first writes its dump; FORCE ignores a failure. ABORT fails."""
    options = {arg.lower() for arg in args[1:]}
    if not options <= {b"save", b"nosave", b"now", b"force", b"abort"} or {b"save", b"nosave"} <= options:
        raise syntax_error()
    if b"abort" in options:
        if len(options) > 1:
            raise syntax_error()
        raise ReplyError("ERR", "No shutdown in progress.")
    if server.stop is None:
        raise ReplyError("ERR", "this node is a part of another program. Stop that program instead")
    stop = server.stop

    def end(saved: Reply) -> Reply:
        if isinstance(saved, ReplyError) and b"force" not in options:
            return ReplyError("ERR", "Errors trying to SHUTDOWN. Check logs.")
        stop()
        return NOTHING

    if b"save" not in options or (dumps := server.persistence.dumping()) is None:
        end(None)
        return NO_REPLY

    def begin(_replies: object) -> Deferred:
        ended = Deferred()
        dumps.save().when_resolved(lambda saved: ended.resolve(end(saved)))  # Even if the client has gone.
        return ended

    return Ask(begin, reads=BARRIER, refused=lambda error: end(dumps.fail(error)))
