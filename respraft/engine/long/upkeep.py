"""UPKEEP, the long write for upkeep that is too much for the event loop (`keyspace/upkeep.py`).

Its argument is the name of an index, or empty for active expiry. The leader proposes it as long as the state
says that it is needed (`replica/long_upkeep.py`). So each end of it, kept or dropped, must change that state.
Only one whose worker has starved comes again.
"""

from typing import Final

from respraft.engine.catalog.definition import Args
from respraft.engine.long.commands import DROPPED
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.settings import DEFAULTS, LONG_TIMEOUT
from respraft.replica.state_machine import LongWrite, Verdict

NAME: Final = b"UPKEEP"


def is_upkeep(command: Args) -> bool:
    """Tell whether the write of a long entry is UPKEEP."""
    return len(command) == 2 and command[0] == NAME


def timeout_of(keyspace: Keyspace, command: Args) -> int:
    """Return the milliseconds of a long write. A setting that restrains clients must not fail an index."""
    return max(keyspace.settings.long_command_timeout, DEFAULTS[LONG_TIMEOUT] if is_upkeep(command) else 0)


def drop_upkeep(keyspace: Keyspace, write: LongWrite, verdict: Verdict) -> None:
    """Record that a long write was dropped, if it is UPKEEP."""
    if is_upkeep(write.command):
        keyspace.drop_long_upkeep(write.database, write.command[1], DROPPED[verdict], write.time_ms)
