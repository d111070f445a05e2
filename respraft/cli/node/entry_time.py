"""When an entry in the log of a stopped node was written, for an operator to read."""

import time

from respraft.config import Config
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.raft.log_reader import walk
from respraft.replica.payload import newest_offset
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.interface import LogStore
from respraft.storage.state_files import read_stopped


def wall_offset_ms(config: Config, log: LogStore, index: int) -> int:
    """Return Unix time less the log's time, as of an entry."""
    stored = UnixTime(read_stopped(config.node.data_dir, log.state_number(), META_PREFIX + META_WALL_OFFSET))
    return newest_offset(walk(log, last=index), stored.offset_ms)


def written_at(config: Config, log: LogStore, index: int, time_ms: int) -> str:
    """Return the log time of an entry as a date in UTC."""
    unix_ms = time_ms + wall_offset_ms(config, log, index)
    return time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(unix_ms / 1000))
