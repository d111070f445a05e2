"""All links between one node and its peers.

Each node dials every other node and sends its messages on that link. On links that it has accepted, it only
receives. So two links connect each pair of nodes, and each node knows whether it can reach the other one.

    PeerNetwork --- one Dialer per peer --- SendingLink      (dialer.py, link.py)
         |
         +--- one ReceivingLink per peer that dialled us     (link.py)
         |
         +--- SnapshotNetwork: snapshots, each on a separate connection (snapshot_network.py)

Guarantees:

* A message arrives complete, once, and from the node that it names as its sender, or it does not arrive. It
  can be lost when a link ends. Messages of one class arrive in order while the link is up (`fragments.py`).
* Nothing blocks, and all queues are limited. A message is dropped if there is no link or if the queue is
  full. Then `send` returns False, and the message is counted.
* Invalid bytes close the connection on which they arrive, and have no other effect.

The owner decides which nodes are accepted (`Gatekeeper`), sends lost messages again, and detects peers that
do not respond. All methods are called on the thread of the event loop.
"""

import asyncio
import contextlib
import logging
import random
import secrets
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from respraft.config import OFF, OPTIONAL, REQUIRED, PeerConfig
from respraft.config.open_files import shares
from respraft.net.certificates import Certificates
from respraft.net.limited_log import LimitedLog
from respraft.net.listener import Listener
from respraft.net.tls import Incoming, Outgoing
from respraft.peer.codec import Codec
from respraft.peer.dialer import Backoff, Dialer
from respraft.peer.failure import Cause, cause_of_refusal
from respraft.peer.group_link import GroupLink, dial
from respraft.peer.handshake import (
    ANONYMOUS,
    FOR_GROUP,
    FOR_IDENTIFICATION,
    FOR_INQUIRY,
    FOR_MESSAGES,
    FOR_SNAPSHOT,
    NONCE_BYTES,
    Accepting,
    Dialing,
    Guard,
    objection_of,
)
from respraft.peer.identify import NodeNotFound, identify
from respraft.peer.interface import (
    Caller,
    Gatekeeper,
    Identity,
    Introduction,
    PeerMessage,
    PeerStatus,
    Receiver,
)
from respraft.peer.link import UNKNOWN_HOST, ReceivingLink, SendingLink, Traffic
from respraft.peer.snapshot_network import SnapshotFailed, SnapshotNetwork, SnapshotOwner
from respraft.peer.snapshot_transfer import Offer
from respraft.raft.message import NOBODY, NodeId

_CLOSE_S: Final = 1.0
"""How long `close` waits until written data was sent."""

_LOG: Final = logging.getLogger("respraft.peer")


class _Peer[M: PeerMessage]:
    """One peer, with its links in both directions."""

    def __init__(self) -> None:
        self.address = ""  # The address that this node dials; "" if only the peer dials this node.
        self.dialer: Dialer[M] | None = None
        self.receiving: ReceivingLink[M] | None = None
        self.receiving_ended_by_peer = False
        self.refused_for: Cause | None = None  # Why this node has last refused a link from the peer.
        self.traffic = Traffic()


def refuse_group(link: GroupLink) -> None:
    """End a link that another group has dialled."""
    link.end("this node serves no other groups")


class PeerNetwork[M: PeerMessage]:
    """All links of one node."""

    def __init__(
        self,
        *,
        identity: Identity,
        codec: Codec[M],
        config: PeerConfig,
        gatekeeper: Gatekeeper,
        receiver: Receiver[M],
        rng: random.Random,
        snapshots: SnapshotOwner | None = None,
        serve_group: Callable[[GroupLink], None] = refuse_group,
        called: Callable[[Caller], None] = lambda _caller: None,
        secret: bytes | None = None,
        secret_optional: bool = False,
        certificates: Certificates | None = None,
        tls: Outgoing | None = None,
        guard: Guard | None = None,
        is_stopping: Callable[[], bool] = lambda: False,
    ) -> None:
        """Create a network without peers.

        Args:
            identity: Who this node is.
            codec: For all message classes that the nodes exchange.
            config: Limits and timeouts.
            gatekeeper: Asked in each handshake, and again for all links in `set_peers`.
            receiver: Gets messages and events.
            rng: For the pauses between attempts. Never used for secrets.
            snapshots: Gets snapshots from peers; None: this node accepts no snapshots.
            serve_group: Gets the links that other groups of a sharded cluster have dialled, and inquiries.
            called: Gets each member of any cluster that has dialled this node, also in vain.
            secret: The cluster secret; None if the cluster has none.
            secret_optional: Whether to accept peers that have no secret.
            certificates: Needed for TLS.
            tls: How to dial; None: as `config.tls` says.
            guard: Asked in each handshake.
            is_stopping: Tells whether this node was told to stop.
        """
        self._certificates = certificates
        self._tls = tls or Outgoing(config.tls or OFF, certificates)
        self._guard = guard
        self._identity = identity
        self._codec = codec
        self._config = config
        self._gatekeeper = gatekeeper
        self._receiver = receiver
        self._rng = rng
        self.secret = secret
        """For new connections."""
        self._is_stopping = is_stopping
        self._secret_optional = secret_optional
        self._limited_log = LimitedLog(lambda: asyncio.get_running_loop().time())
        self._snapshots = (
            SnapshotNetwork(
                own_id=identity.node_id,
                config=config,
                owner=snapshots,
                limited_log=self._limited_log,
                tls=self._tls,
            )
            if snapshots is not None
            else None
        )
        self._serve_group = serve_group
        self._called = called
        self._peers: dict[NodeId, _Peer[M]] = {}
        self._unknown_peers: dict[ReceivingLink[M], None] = {}  # Accepted links in their handshake.
        self._unknown_peers_max = shares().strangers
        self._server: Listener | None = None
        self._closed = False

    async def start(self, listen: str) -> None:
        """Accept links at `listen` (host:port). With port 0 the system chooses a port (`port`).

        Raises:
            OSError: The address is in use or not available.
        """
        tls = None
        if self._certificates is not None and self._tls.is_on:
            tls = Incoming(
                mode=self._config.tls or OPTIONAL,  # The guard decides.
                context=self._certificates.for_peers,
                warn=lambda text: self._limited_log.warn(text, "TLS"),
            )
        host, port = _split(listen)
        self._server = await Listener.open(self._new_receiving_link, host, port, tls=tls)

    @property
    def port(self) -> int:
        """The port on which the network listens."""
        assert self._server is not None, "not started"
        return self._server.port

    def adopt(self, identity: Identity) -> None:
        """Use another id and cluster for this node. Closes all links, because the peers know the old id."""
        self.set_peers({})
        for peer in self._peers.values():
            if peer.receiving is not None:
                peer.receiving.end("this node has a new id")
        self._identity = identity
        if self._snapshots is not None:
            self._snapshots.adopt(identity.node_id)

    def set_peers(self, peers: Mapping[NodeId, str]) -> None:
        """Dial exactly these nodes from now on.

        The members of the cluster may have changed. So the gatekeeper checks all existing links again. Links
        from peers stay up if the gatekeeper accepts them, also if the peer is not in `peers`. If this node
        has a new address, it replaces its sending links, to introduce itself with this address.

        Args:
            peers: Addresses (host:port) by node id. This node's id is ignored.
        """
        for node_id, peer in sorted(self._peers.items()):
            if peer.dialer is not None and peers.get(node_id) != peer.address:
                peer.dialer.stop("the node is no longer a peer at this address")
                peer.dialer, peer.address = None, ""
        address_now = self._gatekeeper.own_address()[0]
        for node_id, address in sorted(peers.items()):
            if node_id != self._identity.node_id:
                self._dial(node_id, address)
                if address_now:
                    self._tell_address(node_id, address_now)
        for node_id, peer in sorted(self._peers.items()):
            self._check_again(peer)
            self._forget_if_gone(node_id, peer)
        if self._snapshots is not None:
            self._snapshots.check_again(self._gatekeeper.check)

    def send(self, to: NodeId, message: M) -> bool:
        """Queue `message` for the next `flush`.

        Returns:
            False if the message was dropped, because no link is up or the queue is full.
        """
        peer = self._peers.get(to)
        if peer is None:
            return False
        if peer.dialer is None or (link := peer.dialer.up) is None:
            peer.traffic.messages_dropped += 1
            return False
        return link.send(message)

    async def send_snapshot(
        self,
        to: NodeId,
        offer: Offer,
        read: Callable[[str, int, int], bytes],
        progress: Callable[[int, int], None] = lambda _position, _sent: None,
    ) -> None:
        """Send a snapshot to a peer, and return when it is durable there. May be cancelled at any time.

        Args:
            to: The peer. This node must be dialling it.
            offer: The files of the snapshot. An interrupted transfer of the same offer is continued.
            read: Reads a part of a file: name, offset, size. Called on a thread. May raise OSError.
            progress: Is told again and again how many bytes the peer has, and how many were sent. May raise
                SnapshotFailed.

        Raises:
            SnapshotFailed: The transfer has failed. The text says why.
        """
        peer = self._peers.get(to)
        if peer is None or not peer.address or self._snapshots is None:
            raise SnapshotFailed(f"this node has no address of node {to}")
        handshake = partial(self._new_dialing, to, FOR_SNAPSHOT)
        await self._snapshots.send(_split(peer.address), offer, read, handshake, progress)

    async def identify(self, node_id: NodeId, address: str) -> None:
        """Check that node `node_id` answers at `address`. Existing links are not affected.

        Raises:
            NodeNotFound: It does not.
        """
        handshake = self._new_dialing(node_id, FOR_IDENTIFICATION)
        await identify(_split(address), handshake=handshake, config=self._config, tls=self._tls)

    async def probe_tls(self, address: str) -> Introduction | None:
        """Return what the node at `address` tells other groups, if a handshake with TLS succeeds."""
        handshake, tls = self._new_dialing(NOBODY, FOR_GROUP), Outgoing(REQUIRED, self._certificates)
        with contextlib.suppress(NodeNotFound):
            await identify(_split(address), handshake=handshake, config=self._config, tls=tls)
        return handshake.peer

    async def dial_group(self, address: str) -> GroupLink:
        """Return a link to a node of another group, after its handshake. Raises LinkLost."""
        return await dial(address, self._new_dialing(NOBODY, FOR_GROUP), self._config, self._tls)

    def flush(self) -> None:
        """Send queued messages, with one write per link. Call it once per turn."""
        for peer in self._peers.values():
            if peer.dialer is not None and (link := peer.dialer.up) is not None:
                link.flush()

    def ended_by_peer(self, peer: NodeId) -> bool:
        """Return whether there were links in both directions, and the peer has closed both.

        If its host then refuses a connection (`Receiver.on_dial_refused`), the peer's process has ended.
        """
        known = self._peers.get(peer)
        if known is None or known.receiving is not None or not known.receiving_ended_by_peer:
            return False
        return known.dialer is not None and known.dialer.up is None and known.dialer.ended_by_peer

    def links_to(self, peer: NodeId) -> int:
        """Return how many times this node has connected to `peer`."""
        known = self._peers.get(peer)
        return known.dialer.oks if known is not None and known.dialer is not None else 0

    def status(self) -> dict[NodeId, PeerStatus]:
        """Return the status of each peer, by id."""
        now = asyncio.get_running_loop().time()
        return {node_id: _status_of(node_id, peer, now) for node_id, peer in sorted(self._peers.items())}

    async def close(self) -> None:
        """Close all links. Sent data has one second to leave. The receiver gets no more events."""
        assert not self._closed, "closed twice"
        self._closed = True
        if self._snapshots is not None:
            await self._snapshots.close()
        if self._server is not None:
            self._server.close()
        links = list(self._unknown_peers)
        links += [peer.receiving for peer in self._peers.values() if peer.receiving is not None]
        for link in links:
            link.end("this node is stopping")
        dialers = [peer.dialer for peer in self._peers.values() if peer.dialer is not None]
        await asyncio.gather(*(dialer.close("this node is stopping", _CLOSE_S) for dialer in dialers))
        if links:
            await asyncio.wait([link.lost for link in links], timeout=_CLOSE_S)

    # --- LinkOwner, for receiving links

    def link_up(self, link: ReceivingLink[M]) -> None:
        """A peer has dialled this node. Its previous link, if there is one, is closed."""
        assert link.peer is not None
        node_id = link.peer.node_id
        del self._unknown_peers[link]
        if link.handshake.secret_waived:
            self._limited_log.warn(
                f"accepted node {node_id} at {link.remote} without the cluster secret, because "
                "cluster.secret_optional is true"
            )
        if link.purpose == FOR_SNAPSHOT:
            self._serve_snapshot(link)
            return
        if link.purpose in (FOR_GROUP, FOR_INQUIRY):
            self._hand_over_group(link)
            return
        if link.purpose == FOR_IDENTIFICATION:
            link.finish("the connection was only for identification")
            return
        if link.handshake.caller is not None:
            self._called(link.handshake.caller)
        peer = self._peers.setdefault(node_id, _Peer())
        if peer.receiving is not None:
            peer.receiving.end("replaced by a newer link")
        peer.receiving = link
        peer.refused_for = None
        peer.receiving_ended_by_peer = False
        link.traffic = peer.traffic
        _LOG.debug(f"the link from node {node_id} at {link.remote} is up")
        if peer.dialer is not None:
            peer.dialer.hasten()

    def link_lost(self, link: ReceivingLink[M]) -> None:
        """A link from a peer has ended, or an accepted connection has not completed its handshake."""
        self._unknown_peers.pop(link, None)
        if self._closed:
            return
        if link.peer is None:
            self._log_unknown_peer(link)
            if link.handshake.caller is not None:
                self._called(link.handshake.caller)
            claimed = self._peers.get(link.handshake.claimed_id)
            if claimed is not None and link.refusal is not None:
                claimed.refused_for = cause_of_refusal(link.refusal)
            return
        node_id = link.peer.node_id
        _LOG.debug(f"the link from node {node_id} at {link.remote} is down: {link.reason}")
        peer = self._peers.get(node_id)
        if peer is not None and peer.receiving is link:
            peer.receiving = None
            peer.receiving_ended_by_peer = link.ended_by_peer
            self._forget_if_gone(node_id, peer)
            if peer.dialer is not None and link.ended_by_peer:
                peer.dialer.hasten()
        if link.broken:
            self._limited_log.warn(
                f"closed the link from node {node_id} at {link.remote}: the node broke the protocol: "
                f"{link.reason}"
            )
        if link.refusal is not None and link.refusal.by_peer:
            self._limited_log.warn(f"node {node_id} at {link.remote} refuses this node: {link.reason}")
            self._receiver.on_refused(node_id, objection_of(link.refusal))

    # --- private

    def _dial(self, node_id: NodeId, address: str) -> None:
        peer = self._peers.setdefault(node_id, _Peer())
        if peer.dialer is not None:
            return
        peer.address = address
        peer.dialer = Dialer(
            peer=node_id,
            address=_split(address),
            new_link=lambda dialer: self._new_sending_link(node_id, dialer, peer.traffic),
            receiver=self._receiver,
            limited_log=self._limited_log,
            backoff=Backoff(rng=self._rng, pause_ms_max=self._config.reconnect_ms_max),
            connect_timeout_ms=self._config.handshake_timeout_ms,
            tls=self._tls,
            is_stopping=self._is_stopping,
        )
        peer.dialer.dial()

    def _tell_address(self, to: NodeId, address: str) -> None:
        """Replace the link to `to` if this node has introduced itself there with another address or none.

        If this node becomes the leader, a peer whose log is behind needs the address to answer. The address
        that this node has told can be wrong: it may have become a member since, it may have moved, or the log
        entry with its new address was replaced. The founders of the cluster have all addresses in their
        configuration.
        """
        dialer = self._peers[to].dialer
        told = dialer.introduced if dialer is not None else None
        if dialer is not None and told is not None and not told.founders and told.address != address:
            dialer.renew()

    def _new_sending_link(self, to: NodeId, owner: Dialer[M], traffic: Traffic) -> SendingLink[M]:
        return SendingLink(
            handshake=self._new_dialing(to, FOR_MESSAGES),
            owner=owner,
            config=self._config,
            codec=self._codec,
            traffic=traffic,
        )

    def _new_dialing(self, to: NodeId, purpose: int) -> Dialing:
        handshake = Dialing(
            own=ANONYMOUS if purpose == FOR_GROUP else self._introduction(),
            to=to,
            check=self._gatekeeper.check,
            nonce=secrets.token_bytes(NONCE_BYTES),
            secret=self.secret,
            secret_optional=self._secret_optional,
            purpose=purpose,
        )
        handshake.guard = self._guard
        return handshake

    def _serve_snapshot(self, link: ReceivingLink[M]) -> None:
        if self._snapshots is None or self._closed:
            link.end("this node accepts no snapshots")
        else:
            self._snapshots.serve(link)

    def _hand_over_group(self, link: ReceivingLink[M]) -> None:
        group_link = GroupLink(handshake=link.handshake, config=self._config)
        link.hand_over(group_link)
        if self._closed:
            refuse_group(group_link)
        else:
            self._serve_group(group_link)

    def _new_receiving_link(self) -> ReceivingLink[M]:
        handshake = Accepting(
            introduce=self._introduction,
            check=self._gatekeeper.check,
            nonce=secrets.token_bytes(NONCE_BYTES),
            secret=self.secret,
            secret_optional=self._secret_optional,
        )
        handshake.guard = self._guard
        link = ReceivingLink(
            handshake=handshake,
            owner=self,
            config=self._config,
            codec=self._codec,
            deliver=self._receiver.on_message,
        )
        self._unknown_peers[link] = None
        if len(self._unknown_peers) > self._unknown_peers_max:
            # Close the oldest one: the handshake of a peer takes milliseconds, so it is probably not a peer.
            oldest = next(iter(self._unknown_peers))
            del self._unknown_peers[oldest]
            oldest.end(f"more than {self._unknown_peers_max} connections are in their handshake")
            oldest.abort()  # It may have been refused, and wait for the end of TLS.
        return link

    def _introduction(self) -> Introduction:
        address, configured_at = self._gatekeeper.own_address()
        return Introduction(
            cluster_id=self._identity.cluster_id,
            node_id=self._identity.node_id,
            incarnation=self._identity.incarnation,
            start_counter=self._identity.start_counter,
            empty=self._gatekeeper.log_is_empty(),
            origin=self._gatekeeper.origin(),
            address=address,
            configured_at=configured_at,
            founders=self._gatekeeper.founders(),
            life=self._identity.life,
            level=self._identity.level,
            arithmetic=self._identity.arithmetic,
            held_level=self._identity.held_level,
            client=self._identity.client,
            committed_address=self._gatekeeper.committed_address(),
            has_password=self._identity.has_password,
            is_ready_for_tls=self._guard is not None and self._guard.is_ready_for_tls(),
        )

    def _log_unknown_peer(self, link: ReceivingLink[M]) -> None:
        if link.refusal is not None:
            self._limited_log.warn(f"refused a node at {link.remote}: {link.reason}")
        elif link.remote != UNKNOWN_HOST:  # That may be a member, which gave up while this node hung.
            # A node that asks all members hangs up on the others when one has answered.
            level = logging.INFO if link.ended_by_peer else logging.WARNING
            text = f"closed a connection from {link.remote} to the peer port: {link.reason}"
            self._limited_log.log(level, text, "stranger")

    def _check_again(self, peer: _Peer[M]) -> None:
        sending = peer.dialer.up if peer.dialer is not None else None
        for link in (sending, peer.receiving):
            if (
                link is not None
                and link.peer is not None
                and (objection := self._gatekeeper.check(link.peer))
            ):
                link.refuse(objection)

    def _forget_if_gone(self, node_id: NodeId, peer: _Peer[M]) -> None:
        if peer.dialer is None and peer.receiving is None:
            del self._peers[node_id]


def _status_of[M: PeerMessage](node_id: NodeId, peer: _Peer[M], now: float) -> PeerStatus:
    dialer = peer.dialer
    up = dialer.up if dialer is not None else None
    standing = up if up is not None else peer.receiving
    introduction = standing.peer if standing is not None else None
    traffic = peer.traffic
    cause = dialer.cause if dialer is not None else None
    if cause is Cause.REFUSED and peer.refused_for is not None:
        cause = peer.refused_for  # A peer that does not trust this node tells no reason.
    return PeerStatus(
        peer=node_id,
        address=peer.address,
        connected=up is not None,
        accepted=peer.receiving is not None,
        incarnation=introduction.incarnation if introduction is not None else 0,
        dial_attempts=dialer.attempts if dialer is not None else 0,
        dial_errors=dialer.errors if dialer is not None else 0,
        dial_oks=dialer.oks if dialer is not None else 0,
        port_closed=dialer is not None and dialer.port_closed,
        last_connect_age_s=now - dialer.up_at if dialer is not None and dialer.oks else -1.0,
        refusal=dialer.refusal if dialer is not None else "",
        messages_sent=traffic.messages_sent,
        messages_received=traffic.messages_received,
        messages_dropped=traffic.messages_dropped,
        bytes_sent=traffic.bytes_sent,
        bytes_received=traffic.bytes_received,
        queue_bytes=up.queue_bytes if up is not None else 0,
        cause=cause.value if cause is not None else "",
        level=introduction.level if introduction is not None else 0,
    )


def _split(address: str) -> tuple[str, int]:
    # Not `parse_address`, which refuses port 0. The configuration has checked the address already.
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)
