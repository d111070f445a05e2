"""A connection between two groups of a sharded cluster: the dialer sends requests, the acceptor replies.

Groups use the peer ports, so they have the secret and the TLS of peers. The messages are opaque here
(`server/cluster/groups.py`).
"""

from typing import Final

from respraft.config import MIB, PeerConfig
from respraft.peer.codec import BETWEEN_GROUPS
from respraft.peer.handshake import Handshake
from respraft.peer.task_link import TaskLink

FRAME_BYTES_MAX: Final = 160 * MIB
"""Room for the largest PUBLISH."""


class GroupLink(TaskLink[bytes]):
    """Either side of the connection."""

    def __init__(self, *, handshake: Handshake, config: PeerConfig) -> None:
        """Create a link without a connection. Dial with it, or give it a connection (`Link.hand_over`)."""
        super().__init__(handshake, config, BETWEEN_GROUPS, FRAME_BYTES_MAX)

    def _encode(self, message: bytes) -> bytes:
        return message

    def _decode(self, body: memoryview) -> bytes:
        return bytes(body)
