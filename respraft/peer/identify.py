"""Checks which node answers at a peer address: it does a full handshake and then disconnects.

Used for an address that an operator has given, before anything is changed. Existing links are not affected.
"""

from typing import Self

from respraft.config import PeerConfig
from respraft.net.tls import Outgoing
from respraft.peer.codec import PeerProtocolError
from respraft.peer.dialer import connect_to_any
from respraft.peer.handshake import Handshake
from respraft.peer.link import Link


class NodeNotFound(Exception):
    """The expected node does not answer at the address. The text says what happened instead."""


async def identify(
    address: tuple[str, int], *, handshake: Handshake, config: PeerConfig, tls: Outgoing
) -> None:
    """Return if the node that `handshake` expects is at `address`, and both sides accept each other.

    Raises:
        NodeNotFound: It is not there, or one side refuses the other.
    """
    link = _IdentifyingLink(handshake=handshake, config=config)
    try:
        await connect_to_any(lambda: link, address, tls, config.handshake_timeout_ms)
    except OSError as error:  # Also TimeoutError.
        raise NodeNotFound(f"no connection: {str(error) or 'no answer'}") from error
    await link.lost  # At the latest when the time limit of the handshake has passed.
    if link.peer is None:
        raise NodeNotFound(link.reason)


class _IdentifyingLink(Link):
    """A link that closes after the handshake."""

    def __init__(self, *, handshake: Handshake, config: PeerConfig) -> None:
        super().__init__(handshake=handshake, owner=self, config=config)

    def link_up(self, _link: Self) -> None:
        self.finish("the node is identified")

    def link_lost(self, _link: Self) -> None:
        """`identify` waits for `lost`."""

    def _on_data(self, data: bytes) -> None:
        raise PeerProtocolError("data after the handshake on a connection that only identifies the node")
