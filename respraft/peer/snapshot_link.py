"""A connection for the transfer of one snapshot. Both sides send messages of `snapshot_transfer.py`."""

from respraft.config import PeerConfig
from respraft.peer.codec import SNAPSHOT, PeerProtocolError
from respraft.peer.handshake import Handshake
from respraft.peer.snapshot_transfer import CODEC, OFFER_BYTES_MAX, SnapshotMessage
from respraft.peer.task_link import TaskLink


class SnapshotLink(TaskLink[SnapshotMessage]):
    """Either side of the connection."""

    def __init__(self, *, handshake: Handshake, config: PeerConfig) -> None:
        """Create a link without a connection. Dial with it, or give it a connection (`Link.hand_over`)."""
        super().__init__(handshake, config, SNAPSHOT, max(config.frame_bytes_max, OFFER_BYTES_MAX))

    def _encode(self, message: SnapshotMessage) -> bytes:
        return CODEC.encode(message)

    def _decode(self, body: memoryview) -> SnapshotMessage:
        assert self.peer is not None
        message = CODEC.decode(body)
        if message.sender != self.peer.node_id:
            raise PeerProtocolError(
                f"message from node {message.sender} on a connection of node {self.peer.node_id}"
            )
        return message
