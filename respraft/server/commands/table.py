"""The command tables of the Redis server and of library nodes: replicated and local commands together."""

from typing import Final

from respraft.commands import connection as anywhere
from respraft.commands.registry import KEYSPACE_COMMANDS
from respraft.engine.catalog.definition import defined_in
from respraft.engine.catalog.table import CommandTable
from respraft.server.commands import (
    acl,
    cluster,
    command,
    config,
    connection,
    debug,
    info,
    kill,
    memory,
    multi,
    persistence,
    pubsub,
    raft,
    raft_backup,
    raft_events,
    raft_shard,
    raft_watch,
    replication,
    sentinel,
    slowlog,
    sync,
)
from respraft.server.commands import client as client_commands
from respraft.server.commands.unsupported import ABSENT, REFUSED

_LOCAL: Final = defined_in(connection, multi, pubsub, client_commands, command, config, info, raft)

EVERY_SERVER: Final = (*defined_in(anywhere), *_LOCAL)
"""The commands that do not need the keyspace. Servers with another state machine (`library/`) have them,
too."""

_REDIS: Final = defined_in(
    acl,
    cluster,
    debug,
    kill,
    memory,
    persistence,
    raft_backup,
    raft_events,
    raft_shard,
    raft_watch,
    replication,
    sentinel,
    slowlog,
    sync,
)
"""What only the Redis server has, so that other state machines can have own commands with these names."""

COMMANDS: Final = CommandTable((*KEYSPACE_COMMANDS, *_LOCAL, *_REDIS), refused=REFUSED, absent=ABSENT)
"""All commands of the Redis server."""
