"""What a feature level changes between running nodes, and not in the result of a log entry.

A node runs only beside the release before its own (`LIVE_LEVEL_MIN`). So these switches expire: when that
release has one, it goes, together with the code for its absence. `tests/project/test_switches.py` enforces
that. The permanent switches are in `compat.py`.
"""

from typing import Final


class PeerCompat:
    """The switches for a peer that supports `level`, or for a cluster that uses it."""

    def __init__(self, level: int) -> None:
        self.guards_peers: Final = level >= 9
        """A peer port follows the TLS of the client port, and a handshake tells of a password
        (`node/trust.py`)."""
