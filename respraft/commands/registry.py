"""The table of all replicated commands."""

from typing import Final

from respraft.commands import (
    bitmaps,
    bits,
    cluster,
    connection,
    expiry,
    functions,
    geo,
    hash_expiry,
    hashes,
    hyperloglog,
    imports,
    increx,
    internal,
    keys,
    lists,
    moves,
    objects,
    pubsub,
    raft,
    sets,
    shards,
    sort,
    sorted_set_algebra,
    sorted_set_ranges,
    sorted_sets,
    stream_deletes,
    stream_groups,
    stream_info,
    stream_producers,
    stream_reads,
    streams,
    string_conditions,
    strings,
)
from respraft.commands import eval as eval_commands
from respraft.commands.json import documents as json_documents
from respraft.commands.json import values as json_values
from respraft.commands.search import aggregate, hybrid, indexes, search
from respraft.engine.catalog.definition import defined_in
from respraft.engine.catalog.table import CommandTable

KEYSPACE_COMMANDS: Final = defined_in(
    strings,
    string_conditions,
    increx,
    hashes,
    hash_expiry,
    lists,
    sets,
    sorted_sets,
    sorted_set_ranges,
    sorted_set_algebra,
    bits,
    bitmaps,
    hyperloglog,
    streams,
    stream_deletes,
    stream_producers,
    stream_reads,
    stream_groups,
    stream_info,
    keys,
    eval_commands,
    functions,
    expiry,
    geo,
    objects,
    sort,
    cluster,
    raft,
    imports,
    pubsub,
    connection,
    json_documents,
    json_values,
    indexes,
    search,
    aggregate,
    hybrid,
)
"""The commands that work on the keyspace. A new module of commands is added here."""

KEYSPACE: Final = CommandTable(
    (*KEYSPACE_COMMANDS, *defined_in(internal, shards, moves)), home=f"{__name__}:KEYSPACE"
)
"""All commands that the keyspace runs. `server/commands/` has the table of what clients may send."""

lookup: Final = KEYSPACE.lookup
