"""Logs when the Raft log is not kept for a member, and warns of settings that will lead to that."""

import logging
from typing import Final

from respraft.config import RaftConfig
from respraft.config.values import GIB, MIB
from respraft.raft.message import NOBODY
from respraft.replica.retention import CHEAPER, SMALL_STATE_BYTES, Disk, Loss

_SHORT_ABSENCE: Final = "a member that misses more than that needs a copy of all data"

_OLD_DEFAULTS: Final = {
    "keep_bytes": (8 * MIB, SMALL_STATE_BYTES, _SHORT_ABSENCE),
    "keep_entries": (10_000, SMALL_STATE_BYTES, _SHORT_ABSENCE),
    "keep_bytes_max": (GIB, GIB, "a snapshot fails if more than that is written during its transfer"),
}
"""What `--example-config` has written up to 0.5.0, the size of the state from which it does harm, and how."""

_log: Final = logging.getLogger("respraft.raft")


class RetentionLog:
    def __init__(self, config: RaftConfig) -> None:
        self._unwarned = {key: old for key, old in _OLD_DEFAULTS.items() if getattr(config, key) == old[0]}

    def check_settings(self, disk: Disk) -> None:
        """Warn once of each old default, when the data has outgrown it."""
        for key, (value, state_bytes, harm) in list(self._unwarned.items()):
            if disk.state_bytes > state_bytes:
                del self._unwarned[key]
                _log.warning(
                    "raft.%s is %d, as in the example configuration of earlier releases. The data has %d "
                    "MiB, and %s. Remove the setting, so that the limit follows the data and the disk",
                    key,
                    value,
                    disk.state_bytes // MIB,
                    harm,
                )

    def lost(self, loss: Loss) -> None:
        """Say why a member will need a snapshot, or the archive has a gap."""
        _log.log(
            logging.INFO if loss.reason == CHEAPER else logging.WARNING,
            "this node no longer keeps the log entries that %s lacks, because %s",
            "the archive" if loss.member == NOBODY else f"node {loss.member}",
            loss.reason,
        )
