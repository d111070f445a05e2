"""Local commands: they run on one node, on a connection or on the server, and never enter the log.

The server calls `execute` when all earlier commands of the connection are answered. So local commands keep
their place in the order of the client's commands. For example, SELECT applies to later commands only.

A local command is a function `fn(server, client, args) -> Reply` with the views of `views.py`.
"""

from typing import Final

from respraft.commands import connection as anywhere
from respraft.commands.registry import KEYSPACE_COMMANDS
from respraft.engine.definition import Args, Definition, Kind, defined_in
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.table import CommandTable
from respraft.resp.errors import ReplyError
from respraft.server.clients.multi import HELD
from respraft.server.commands import (
    acl,
    cluster,
    command,
    config,
    connection,
    debug,
    info,
    memory,
    multi,
    persistence,
    pubsub,
    raft,
    raft_backup,
    raft_events,
    raft_watch,
    replication,
    sentinel,
    slowlog,
)
from respraft.server.commands import client as client_commands
from respraft.server.commands.unsupported import REFUSED
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView

_LOCAL: Final = defined_in(connection, multi, pubsub, client_commands, command, config, info, raft)

EVERY_SERVER: Final = (*defined_in(anywhere), *_LOCAL)
"""The commands that do not need the keyspace. Servers with another state machine (`library/`) have them,
too."""

_REDIS: Final = defined_in(
    acl,
    cluster,
    debug,
    memory,
    persistence,
    raft_backup,
    raft_events,
    raft_watch,
    replication,
    sentinel,
    slowlog,
)
"""What only the Redis server has, so that other machines can have own commands with these names."""

COMMANDS: Final = CommandTable((*KEYSPACE_COMMANDS, *_LOCAL, *_REDIS), refused=REFUSED)
"""All commands of the Redis server."""


def execute(
    server: ServerView, client: ClientView, args: Args, definition: Definition | None = None
) -> LocalReply:
    """Run a local command. Return its reply, or the object that the reply will come from.

    Refusals are returned, not raised. Encode the reply with the value that `client.protocol` has after this
    call, because HELLO may change it.

    Args:
        server: The node.
        client: The connection.
        args: The command.
        definition: Of the command. None: not looked up yet.
    """
    if definition is None:
        found = server.table.check(args)
        if isinstance(found, ReplyError):
            return found
        definition = found
    function = definition.function
    assert function is not None, "a command that only has subcommands is refused by its number of words"
    slow_log = server.slow_log
    start_s = slow_log.meter.clock_s()
    try:
        reply: LocalReply = (
            function(None, args) if definition.kind is Kind.ANYWHERE else function(server, client, args)
        )
    except ReplyError as error:
        reply = error.caught()
    if not _runs_later(definition, reply):
        slow_log.count_local(client, definition, args, start_s)
        slow_log.meter.count_failure(definition, reply)
    return reply


def _runs_later(definition: Definition, reply: LocalReply) -> bool:
    """Tell whether a command is counted later: after a pause, or when the keyspace runs it."""
    if not isinstance(reply, Ask):
        return definition.name == HELD
    return definition.name == TRANSACTION or any(
        b"|".join(args[:2]) == definition.name for args in reply.writes
    )
