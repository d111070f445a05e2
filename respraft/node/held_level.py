"""Keeps the way back of a cluster that is held below `LIVE_LEVEL_MIN`: this release does not start there."""

from contextlib import closing

from respraft.compat import LIVE_LEVEL_MIN, OLDEST_LIVE_RELEASE
from respraft.config import Config
from respraft.raft.log_reader import walk
from respraft.replica.applier import META_LEVEL
from respraft.replica.payload import raised_level
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.directory import DataDirectory
from respraft.storage.interface import LogStore, StartRefused
from respraft.storage.log_check import check_log, is_new
from respraft.storage.rejoin import REJOIN_NOTE
from respraft.storage.state_files import read_stopped


def check_hold(config: Config, log_store: LogStore | None = None) -> None:
    """Refuse a hold at a level at which this release serves nobody, unless the cluster is past it already.

    It changes no data, so call it before anything else does. `log_store` is a log outside the data directory.

    Raises:
        StartRefused: The hold is too low, or the data directory cannot be used.
        StorageFailed, OSError: The data directory cannot be read.
    """
    held = config.cluster.feature_level_max
    if not 0 < held < LIVE_LEVEL_MIN:
        return
    with closing(DataDirectory(config.node.data_dir)) as directory:
        level = _stored_level(directory, log_store)
    joins = bool(config.cluster.join) or REJOIN_NOTE.read(directory.path) is not None
    if not level and not joins:  # An empty node that joins has no way back to lose.
        raise StartRefused(
            f"cluster.feature_level_max is {held}, but this release serves only from feature level "
            f"{LIVE_LEVEL_MIN} on. Remove the setting, or raise it. Nothing was changed"
        )
    if 0 < level < LIVE_LEVEL_MIN:
        raise StartRefused(
            f"the data in {directory.path} has feature level {level}, and cluster.feature_level_max holds "
            f"the cluster at {held}. This release would raise it to {LIVE_LEVEL_MIN}, which closes the way "
            f"back. Confirm first: run {OLDEST_LIVE_RELEASE} on all nodes, and `respraft member "
            "confirm-upgrade`. Or remove the setting on all nodes, and give up the way back. Nothing was "
            "changed"
        )


def _stored_level(directory: DataDirectory, log: LogStore | None) -> int:
    """Return the highest level in the state and in the log, which alone may have it after a crash.

    0: the node has no data.
    """
    levels: set[int] = set()
    if log is not None:
        state_number, last_index = log.state_number(), log.last_index()
        levels.update(map(raised_level, walk(log)))
    elif is_new(directory):
        return 0
    else:
        head = check_log(directory, see=lambda entry: levels.add(raised_level(entry)))[0].head
        state_number, last_index = head.state_number, head.last_index
    in_state = read_stopped(directory.path, state_number, META_PREFIX + META_LEVEL)
    return max([int(in_state or 1), *levels]) if last_index else 0
