"""Keeps the way back of a cluster that is held below `LIVE_LEVEL_MIN`: this release does not start there."""

from contextlib import closing

from respraft.compat import LIVE_LEVEL_MIN, OLDEST_LIVE_RELEASE
from respraft.config import Config
from respraft.raft.message import Entry
from respraft.replica.applier import META_LEVEL
from respraft.replica.payload import raised_level
from respraft.replica.state_machine import META_PREFIX
from respraft.storage.directory import DataDirectory
from respraft.storage.interface import StartRefused
from respraft.storage.log_check import check_log, is_new
from respraft.storage.state_files import read_stopped


def check_hold(config: Config) -> None:
    """Refuse a hold at a level at which this release serves nobody, unless the cluster is past it already.

    It changes no data, so call it before anything else does.

    Raises:
        StartRefused: The hold is too low, or the data directory cannot be used.
        StorageFailed, OSError: The data directory cannot be read.
    """
    held = config.cluster.feature_level_max
    if not 0 < held < LIVE_LEVEL_MIN:
        return
    with closing(DataDirectory(config.node.data_dir)) as directory:
        if is_new(directory):
            raise StartRefused(
                f"cluster.feature_level_max is {held}, but this release serves only from feature level "
                f"{LIVE_LEVEL_MIN} on. Remove the setting, or raise it. Nothing was changed"
            )
        level = _stored_level(directory)
    if level < LIVE_LEVEL_MIN:
        raise StartRefused(
            f"the data in {directory.path} has feature level {level}, and cluster.feature_level_max holds "
            f"the cluster at {held}. This release would raise it to {LIVE_LEVEL_MIN}, which closes the way "
            f"back. Confirm first: run {OLDEST_LIVE_RELEASE} on all nodes, and `respraft member "
            "confirm-upgrade`. Or remove the setting on all nodes, and give up the way back. Nothing was "
            "changed"
        )


def _stored_level(directory: DataDirectory) -> int:
    """Return the highest level in the state and in the log. After a crash, only the log may have a raise."""
    levels: set[int] = set()

    def see(entry: Entry) -> None:
        levels.add(raised_level(entry))

    head = check_log(directory, see=see)[0].head
    in_state = read_stopped(directory.path, head.state_number, META_PREFIX + META_LEVEL)
    return max([int(in_state or 1), *levels])
