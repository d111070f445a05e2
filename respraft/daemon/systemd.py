"""Tell systemd that the node has started (`Type=notify`, sd_notify(3))."""

import logging
import os
import socket
from typing import Final

SEND_S: Final = 5.0
"""How long a node waits while the queue of systemd is full."""

_log: Final = logging.getLogger("respraft.server")


def notify_started() -> None:
    """Call this when the node listens and handles signals.

    It must not wait for a quorum, or `systemctl start` would never return on the first host of a cluster.
    """
    name = os.environ.get("NOTIFY_SOCKET")
    if not name:
        return
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.settimeout(SEND_S)
            sender.connect("\0" + name[1:] if name.startswith("@") else name)
            sender.send(b"READY=1")
    except OSError as error:
        _log.warning(
            "cannot tell systemd at %s that the node has started: %s. If systemd does not run this node, "
            "unset NOTIFY_SOCKET",
            name,
            error,
        )
