"""SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE and SHUTDOWN.

A write is on the disks of a majority before its reply, so nobody needs these commands to keep data. Backup
scripts send them, and wait for LASTSAVE or INFO to change. Here a save writes the node's state to disk and
deletes the log entries that the state contains. If a script would find a dump, it writes that too
(`services/saving/dumps.py`).
"""

import logging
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
from respraft.runtime.deferred import Deferred
from respraft.server.commands.views import NO_REPLY, Ask, ClientView, LocalReply, ServerView
from respraft.services.saving.dumps import Dumps, error_of

BARRIER: Final = ([b"DBSIZE"],)
"""Any read is one."""

NOTHING: Final = Encoded(b"", b"")
"""What NO_REPLY is for a command that has waited."""

_STARTED: Final = SimpleString("Background saving started")
_REWRITING: Final = SimpleString("Background append only file rewriting started")

_log: Final = logging.getLogger("respraft.server")


@command("SAVE", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI, differs=True)
def save(server: ServerView, client: ClientView, _args: Args) -> LocalReply:
    """Flush this node's state, and write its [dump](redis-conf.md#save-and-bgsave) if it keeps one."""
    dumps = _dumping(server, client)
    return server.admin.persistence.save() if dumps is None else _dump(server, dumps)


def _dumping(server: ServerView, client: ClientView) -> Dumps | None:
    """Return what writes the dump that a client asks for. Raises ReplyError."""
    _refuse_unknown_node(server, client)
    persistence = server.admin.persistence
    if (dumps := persistence.dumping()) is None and persistence.dumps and not persistence.has_saved_nothing:
        persistence.has_saved_nothing = True
        _log.warning("SAVE and BGSAVE write no dump.rdb, because storage.dbfilename is not set")
    return dumps


def _refuse_unknown_node(server: ServerView, client: ClientView) -> None:
    """The client of a proxy would copy the file of another node. One that does not answer may have one."""
    nodes = server.stats.reports() if client in server.proxies else ()
    if len(nodes) > 1 and any(not each.answers or (each.files and each.files.keeps_dump) for each in nodes):
        raise ReplyError(
            "ERR",
            "through `respraft proxy`, any of the nodes might save. Send this command to the node whose file "
            "you copy, or use `respraft export`",
        )


def _dump(server: ServerView, dumps: Dumps, started: SimpleString | None = None) -> LocalReply:
    """Save. With `started`, reply with that at once."""

    def begin(_replies: object) -> LocalReply:
        if dumps.asked_saves > (started is _REWRITING):  # As in Redis, a rewrite may wait for a save.
            raise ReplyError("ERR", "Background save already in progress")
        server.admin.persistence.save()
        try:
            dumps.check_room()
        except OSError as error:
            return dumps.fail(error_of(error))
        saved = dumps.save(is_polled=started is _STARTED)
        return saved if started is None else started

    return Ask(begin, reads=BARRIER, refused=dumps.fail)


@command("BGSAVE", arity=-1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgsave(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Start SAVE, and reply at once."""
    if len(args) > 1 and (len(args) > 2 or args[1].lower() != b"schedule"):
        raise syntax_error()
    if dumps := _dumping(server, client):
        return _dump(server, dumps, _STARTED)
    server.admin.persistence.save()
    return _STARTED


@command("BGREWRITEAOF", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING, differs=True)
def bgrewriteaof(server: ServerView, client: ClientView, _args: Args) -> LocalReply:
    """With `appendonly yes`, start SAVE. Otherwise begin to compact the Raft log, or fail beside an AOF."""
    _refuse_unknown_node(server, client)
    if (dumps := server.admin.persistence.dumping()) and dumps.file.renews_aof:
        return _dump(server, dumps, _REWRITING)
    directory, storage = server.config.node.data_dir, server.config.storage
    paths = directory / storage.appenddirname, directory / storage.appendfilename
    stale = next(filter(os.path.lexists, paths), None)
    server.admin.persistence.rewrite_has_failed = stale is not None
    if stale is not None:
        raise ReplyError(
            "ERR",
            f"this node writes no AOF, so {stale.name} in its directory has old data. Move that away, and "
            "make backups with `redis-cli --rdb` or `respraft backup`",
        )
    server.admin.persistence.save()
    return _REWRITING


@command("LASTSAVE", arity=1, flags=LOADING | STALE | FAST, differs=True)
def lastsave(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the time of this node's dump. If it keeps none: when it last flushed its state, or started."""
    return server.admin.persistence.last_save_s


@command(
    "SHUTDOWN", arity=-1, flags=ADMIN | NO_SCRIPT | LOADING | STALE | NO_MULTI | ALLOW_BUSY, differs=True
)
def shutdown(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Stop this node. A single one [saves](redis-conf.md) as Redis does, others with SAVE. ABORT fails."""
    options = {arg.lower() for arg in args[1:]}
    if not options <= {b"save", b"nosave", b"now", b"force", b"abort"} or {b"save", b"nosave"} <= options:
        raise syntax_error()
    if b"abort" in options:
        if len(options) > 1:
            raise syntax_error()
        raise ReplyError("ERR", "No shutdown in progress.")
    if server.admin.stop is None:
        raise ReplyError("ERR", "this node is a part of another program. Stop that program instead")
    saves = True if b"save" in options else False if b"nosave" in options else None
    stop, dumps, last = (
        server.admin.stop,
        server.admin.persistence.dumping(),
        server.admin.persistence.last_save,
    )
    if saves:
        _refuse_unknown_node(server, client)
    if dumps is None or last is None or not (saves or last.is_due(saves=saves)):
        stop()
        return NO_REPLY
    may_fail = b"force" in options or saves is False

    def end(is_saved: bool) -> Reply:
        if not (is_saved or may_fail):
            return ReplyError("ERR", "Errors trying to SHUTDOWN. Check logs.")
        client.stop()  # The files would lack the rest of its pipeline.
        stop()
        return NOTHING

    def fail(error: ReplyError) -> Reply:
        dumps.fail(error)
        return end(False)

    def begin(_replies: object) -> LocalReply:
        if last.has_begun:
            return NOTHING
        ended, saving = Deferred(), last.begin(saves=saves, may_fail=may_fail, spared=client.id)
        saving.add_done_callback(
            lambda _: ended.resolve(end(saving.result()))
        )  # Even if the client has gone.
        return ended

    return begin(()) if last.is_due(saves=saves) else Ask(begin, reads=BARRIER, refused=fail)
