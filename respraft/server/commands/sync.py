"""SYNC and REPLCONF, as far as `redis-cli --rdb` needs them (`services/saving/sync.py`)."""

from typing import Final

from respraft.engine.catalog.definition import (
    ADMIN,
    ALLOW_BUSY,
    LOADING,
    NO_ASYNC_LOADING,
    NO_MULTI,
    NO_SCRIPT,
    STALE,
    Args,
    command,
)
from respraft.resp.errors import ReplyError, quoted, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.server.commands.persistence import BARRIER, NOTHING
from respraft.server.commands.unsupported import NO_REPLICAS
from respraft.server.commands.views import Ask, ClientView, LocalReply, Postponed, ServerView, after

_BACKUP: Final = [b"RAFT.BACKUP", b"BEGIN"]


@command("SYNC", arity=1, flags=ADMIN | NO_SCRIPT | NO_ASYNC_LOADING | NO_MULTI, differs=True)
def sync(server: ServerView, client: ClientView, _args: Args) -> LocalReply | Postponed:
    """Send a current RDB file, and close the connection. Needs RAFT.BACKUP, too. Replicas are refused."""
    if (denial := server.accounts.refusal(client, _BACKUP)) is not None:
        return denial
    dumps = server.admin.persistence.dumps
    if client in server.admin.syncs.replicas or dumps is None:
        raise ReplyError("ERR", f"SYNC is refused: {NO_REPLICAS}")
    if client in server.proxies:
        raise ReplyError("ERR", "SYNC does not pass through `respraft proxy`. Connect to any node instead")
    listens = (
        server.subscriptions.has(client) or client in server.monitors or client in server.pubsub.change_feed
    )
    if listens or client.tracking is not None:
        raise ReplyError("ERR", "this connection gets messages. Send SYNC on a new one")
    bytes_max = server.config.client.output_buffer_bytes_max

    def send() -> LocalReply:
        if (denial := server.accounts.refusal(client, _BACKUP)) is not None:
            return denial
        sending = server.admin.syncs.begin(client, dumps, bytes_max)
        return after(sending, lambda error: NOTHING if error is None else error)

    return Postponed(Ask(lambda _replies: OK, reads=BARRIER), send)


@command("REPLCONF", arity=-1, flags=ADMIN | NO_SCRIPT | LOADING | STALE | ALLOW_BUSY, differs=True)
def replconf(server: ServerView, client: ClientView, args: Args) -> Reply:
    """Accept the options of `redis-cli --rdb` and `--functions-rdb`. Those of a replica are refused."""
    if len(args) % 2 == 0:
        raise syntax_error()
    for option, value in zip(args[1::2], args[2::2], strict=True):
        match option.lower(), value.lower():
            case (b"capa" | b"rdb-only" | b"version", _):
                pass
            case b"rdb-filter-only", b"functions":
                server.admin.syncs.only_libraries.add(client)
            case (b"listening-port" | b"ip-address" | b"ack", _) | (b"rdb-filter-only", b""):
                server.admin.syncs.replicas.add(client)
                raise ReplyError("ERR", f"REPLCONF is refused: {NO_REPLICAS}")
            case b"rdb-filter-only", _:
                raise ReplyError("ERR", f"Unsupported rdb-filter-only option: {quoted(value)}")
            case _:
                raise ReplyError("ERR", f"Unrecognized REPLCONF option: {quoted(option)}")
    return OK
