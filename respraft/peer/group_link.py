"""A connection between two groups of a sharded cluster: the dialer sends requests, the acceptor replies.

Groups use the peer ports, so they have the secret and the TLS of peers. The messages are opaque here
(`services/groups.py`). A node that asks another one for its place uses such a connection, too.
"""

from typing import Final

from respraft.config import MIB, ConfigError, PeerConfig, parse_address
from respraft.net.tls import Outgoing
from respraft.peer.codec import BETWEEN_GROUPS
from respraft.peer.dialer import connect_to_any
from respraft.peer.handshake import Handshake
from respraft.peer.task_link import LinkLost, TaskLink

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


async def dial(address: str, handshake: Handshake, config: PeerConfig, tls: Outgoing) -> GroupLink:
    """Return a link after its handshake. Raises LinkLost."""
    link = GroupLink(handshake=handshake, config=config)
    timeout_ms = config.handshake_timeout_ms
    try:
        await connect_to_any(lambda: link, parse_address(address), tls, timeout_ms)
        while link.peer is None and not link.ended:
            await link.wait(timeout_ms / 1000)
    except (OSError, ConfigError) as error:
        raise LinkLost(str(error) or "no answer") from None
    finally:
        if link.peer is None:
            link.end("the connection has failed")
    if link.ended:
        raise LinkLost(f"{link.reason}. Check that peer.tls and [tls] agree" if link.dropped else link.reason)
    return link
