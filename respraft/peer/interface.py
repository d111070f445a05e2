"""The interface between the peer network and its owner, the node.

The owner implements `Gatekeeper` and `Receiver`, and calls `PeerNetwork` (`network.py`). All callbacks run on
the thread of the event loop and must not block. If a callback raises an exception, its link is closed, and
the exception goes to the exception handler of the loop.
"""

from dataclasses import dataclass
from typing import Protocol, TypeVar

import msgspec

from respraft.raft.message import Bits64, Count, Index, NodeId


class PeerMessage(Protocol):
    """What all messages between nodes have in common: each names the node that has created it."""

    @property
    def sender(self) -> NodeId: ...


M = TypeVar("M", bound=PeerMessage)
M_contra = TypeVar("M_contra", bound=PeerMessage, contravariant=True)


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Who this node is. It does not change while the process runs, except for a node that joins a cluster."""

    cluster_id: str
    node_id: NodeId
    incarnation: int
    """64 random bits that name its data directory. They are on disk before the first connection."""
    start_counter: int
    """How many times a node has started on this data directory, including this start."""
    life: int = 0
    """Names this process, so that peers recognise an older copy of its data directory. 0: they cannot."""
    level: int = 1
    """The feature level that this process supports."""
    arithmetic: int = 0
    """Shows whether floating point functions give the same results on two nodes. 0: not known."""
    held_level: int = 0
    """`cluster.feature_level_max`."""
    client: str = ""
    """The client address that it announces."""
    has_password: bool = False
    """Its configuration has `client.requirepass`."""


class Introduction(msgspec.Struct, array_like=True, frozen=True):
    """What a node tells about itself in the handshake."""

    cluster_id: str
    node_id: NodeId
    incarnation: Bits64
    start_counter: Count
    empty: bool  # Its log has no entry, so it may take part in forming a cluster.
    origin: Bits64 = 0  # `Configuration.origin` of its cluster; 0: its log does not name a cluster yet.
    address: str = ""  # Its peer address as its log has it; "": its log has no address.
    configured_at: Index = 0  # The log entry with that address.
    founders: tuple[NodeId, ...] = ()  # The nodes with which it waits to form a cluster.
    life: Bits64 = 0  # `Identity.life`.
    level: Count = 1  # `Identity.level`.
    arithmetic: Bits64 = 0  # `Identity.arithmetic`.
    held_level: Count = 0  # `Identity.held_level`.
    client: str = ""  # `Identity.client`.
    committed_address: str = ""  # Its address before a move to `address` that may not be committed.
    has_password: bool = False  # `Identity.has_password`.
    is_ready_for_tls: bool = False  # Its files serve peers, and its cluster cannot go back to 0.8.0.


@dataclass(frozen=True, slots=True)
class Caller:
    """A member of a cluster that has sought another member at this node's address."""

    node_id: NodeId
    cluster_id: str
    origin: int
    peer: str
    client: str
    sought: NodeId
    is_trusted: bool
    """It has proved the secret, or this node has nothing that the caller would have to prove."""


@dataclass(frozen=True, slots=True)
class Objection:
    """Why a node is refused."""

    text: str
    """Tells the operator of the refused node what to do."""
    removed: bool = False
    """The cluster has removed the node from its members. This is final."""
    older_copy: bool = False
    """Its data directory is an older copy, for example from a backup, and must not be used again."""


class Gatekeeper(Protocol):
    """Decides which nodes are accepted. Both sides of every handshake ask their gatekeeper."""

    def check(self, peer: Introduction) -> Objection | None:
        """Return None to accept `peer`, or why it is refused.

        Protocol version, secret, cluster id and node id are right already. Both nodes log the reason.
        """
        ...

    def origin(self) -> int:
        """Return the current `Introduction.origin` of this node."""
        ...

    def founders(self) -> tuple[NodeId, ...]:
        """Return the current `Introduction.founders` of this node."""
        ...

    def log_is_empty(self) -> bool:
        """Return the current `Introduction.empty` of this node."""
        ...

    def own_address(self) -> tuple[str, int]:
        """Return the current `Introduction.address` and `configured_at` of this node."""
        ...

    def committed_address(self) -> str:
        """Return the current `Introduction.committed_address` of this node."""
        ...


class Receiver(Protocol[M_contra]):
    """Gets messages and events from the network.

    Two links connect each pair of nodes. This node has dialled the *sending* link and sends its messages
    there. The peer has dialled the *receiving* link. `on_link_up` and `on_link_down` are about the sending
    link only.
    """

    def on_message(self, sender: NodeId, incarnation: int, message: M_contra) -> None:
        """Take one message.

        Args:
            sender: The peer. The network has checked that `message.sender` is the same.
            incarnation: The peer's incarnation, from the handshake.
            message: The message.

        Raises:
            PeerProtocolError: The message breaks the protocol. The network then closes the link.
        """
        ...

    def on_link_up(self, peer: Introduction) -> None:
        """The link to `peer` is up. Messages that were sent before may be lost: send them again."""
        ...

    def on_link_down(self, peer: NodeId, *, by_peer: bool) -> None:
        """The link to `peer` is down.

        The network is dialling again already. If the peer's host refuses the connection, `on_dial_refused`
        follows within one round trip.

        Args:
            peer: The peer.
            by_peer: The peer has closed the connection or reset it.
        """
        ...

    def on_refused(self, peer: NodeId, objection: Objection) -> None:
        """`peer` refuses this node. Called for each attempt."""
        ...

    def on_dial_refused(self, peer: NodeId) -> None:
        """No process listens at the address of `peer` (ECONNREFUSED). Called for each attempt.

        If `PeerNetwork.ended_by_peer(peer)` is true as well, the process of the peer has ended.
        """
        ...


@dataclass(slots=True, kw_only=True)
class PeerStatus:
    """The network's view of one peer. The counters are totals since the peer became known."""

    peer: NodeId
    address: str
    """The address that this node dials; "" if only the peer dials this node."""
    connected: bool
    """The sending link is up."""
    accepted: bool
    """The receiving link is up."""
    incarnation: int
    """The peer's incarnation; 0 if no link is up."""
    dial_attempts: int
    dial_errors: int
    dial_oks: int
    port_closed: bool
    """At the last attempt, the host of the peer answered that nothing listens at the address."""
    last_connect_age_s: float
    """Seconds since the sending link last came up; -1.0: never."""
    refusal: str
    """Why one node has refused the other at the last attempt; "" if there was no refusal."""
    messages_sent: int
    messages_received: int
    messages_dropped: int
    """Messages that were not sent, because no link was up or its queue was full."""
    bytes_sent: int
    bytes_received: int
    queue_bytes: int
    """Encoded messages that were not passed to the socket yet."""
    cause: str = ""
    """Why the last attempt has failed (`failure.Cause`); "" if it has succeeded."""
    level: int = 0
    """The feature level that the peer supports; 0 if no link is up."""
