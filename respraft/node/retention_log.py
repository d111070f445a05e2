"""Logs when the Raft log is not kept for a member."""

import logging
from typing import Final

from respraft.raft.message import NOBODY
from respraft.replica.retention import CHEAPER, Loss

_log: Final = logging.getLogger("respraft.raft")


def log_loss(loss: Loss) -> None:
    """Say why a member will need a snapshot, or the archive has a gap."""
    _log.log(
        logging.INFO if loss.reason == CHEAPER else logging.WARNING,
        "this node no longer keeps the log entries that %s lacks, because %s",
        "the archive" if loss.member == NOBODY else f"node {loss.member}",
        loss.reason,
    )
