"""What the log of a stopped node has about the slots of a sharded cluster, for `skip` and `recover`.

Some node may have applied an entry of a move, and told another group. So that entry must have the same effect
when it is applied again. To drop an earlier entry can change it too: FREEZE fails if the end of an import is
dropped, and STAGE if a FUNCTION LOAD is. Both groups could then serve the slots. After `recover` this does no
harm, because the group serves nothing until `shard repair` has compared all owners.
"""

from typing import NamedTuple

from respraft.config import Config
from respraft.keyspace.slots import META_SLOTS
from respraft.raft.configuration import Configuration
from respraft.raft.log_reader import walk
from respraft.raft.message import KIND_CONFIGURATION
from respraft.replica.applier import META_APPLIED, META_CONFIGURATION, decode_applied
from respraft.replica.state_machine import META_PREFIX
from respraft.services.integrity.skipping import concerns_slots
from respraft.storage.interface import LogStore
from respraft.storage.state_files import read_stopped


class LoggedMoves(NamedTuple):
    is_sharded: bool
    last_index: int
    """Of the last entry about slots or groups that the state lacks. 0: none, or `recover` has followed it."""


def logged_moves(config: Config, log: LogStore) -> LoggedMoves:
    """Read the entries that the state lacks. Raises StartRefused and StorageFailed."""
    applied, members, slots = (
        read_stopped(config.node.data_dir, log.state_number(), META_PREFIX + name)
        for name in (META_APPLIED, META_CONFIGURATION, META_SLOTS)
    )
    applied_index, origin = decode_applied(applied)[0], Configuration.decode(members).origin if members else 0
    is_sharded, last_index = slots is not None, 0
    for entry in walk(log, after=applied_index):
        if entry.kind == KIND_CONFIGURATION:
            before, origin = origin, Configuration.decode(entry.payload).origin
            last_index = last_index if origin == before else 0
        elif concerns_slots(entry):
            is_sharded, last_index = True, entry.index
    return LoggedMoves(is_sharded, last_index)
