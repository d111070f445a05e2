"""The simulated network. Links are set up by a handshake, carry messages, lose some of them, and end.

As in `respraft/peer/`, each ordered pair of nodes has its own link, and the sender opens it. The parts of the
contract that safety needs always hold: a message comes from the incarnation that the handshake named, and
goes to the one that answered it. Both nodes check each other. The sender is told when its link comes up or
ends. Apart from that, a seed may lose, repeat, reorder and delay messages while their link is up, and deliver
them after it has ended. A link may also stall, and then deliver what it held in order, as TCP does.

It also matters which side ended a link. If a process ends but its host still runs, that side ends both
links and refuses new ones (`peer_gone`). If the power fails, the links end only when the other nodes run into
a timeout. A firewall can make a live node look like one whose process has ended.

In some runs there is another cluster with the same name. Its nodes answer some connection attempts, and
connect to nodes of this cluster. It does nothing else. It has removed its own node 3.
"""

from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from respraft.raft.message import NOBODY, NodeId
from respraft.replica.membership.bootstrap import Objection, PeerIdentity
from respraft.replica.membership.conf_change import RemoveMember
from respraft.replica.message import AdminRequest, ForwardRequest
from respraft.replica.payload import FORM_AT, KIND_OPEN, has_commands
from respraft.replica.status import ReplicaMessage
from tests.simulation.node import SimulatedNode, World
from tests.simulation.trace import describe
from tests.simulation.unknown_peers import UnknownPeer
from tests.unit.replica.cluster import Cluster

FOREIGN_INCARNATIONS: Final = 900_000
"""First incarnation of the other cluster's nodes."""

REDIAL_US: Final = 50_000
"""Longest pause between two attempts to connect to a peer."""

LATE_US: Final = 2_000_000
"""Longest delay of a repeated request. By then, its receiver may lead another term."""


@dataclass(slots=True)
class Link:
    """The connection from one node to another."""

    sender: NodeId
    receiver: NodeId
    up: bool = False
    broken: bool = False  # The receiver has died, but the sender has not noticed.
    number: int = 0  # Changes whenever the link comes up or ends.
    ups: int = 0  # Number of times that it came up.
    cuts: int = 0  # Number of faults that lose everything sent on this link.
    lost: bool = False  # A message was lost since the link came up.
    slow_us: int = 0  # Additional delay.
    is_held: bool = False  # It stalls.
    held: list[tuple[int, int, ReplicaMessage]] = field(default_factory=list)  # Arguments of `_deliver`.
    ended_by_peer: bool = False  # For the sender: the receiver's side ended the link.
    accepted: bool = False  # For the receiver: the link is up.
    accepted_ended_by_peer: bool = False  # For the receiver: the sender's side ended the link.
    last_us: int = 0  # Arrival time of the last message.
    incarnation: int = 0  # Of the receiver.
    said: PeerIdentity | None = None  # What the sender said about itself in the handshake.


def is_request(message: ReplicaMessage) -> bool:
    """Whether a node sends this request to the leader once: for a change of the members or a session."""
    if isinstance(message, ForwardRequest):
        return any(payload[0] == KIND_OPEN for payload in message.payloads)
    return isinstance(message, AdminRequest)


def in_newer_form(request: ForwardRequest) -> ForwardRequest:
    """Return the request as a newer release might write it: its batches have an unknown form."""
    payloads = [
        payload[:FORM_AT] + b"\xff" + payload[FORM_AT + 1 :] if has_commands(payload[0]) else payload
        for payload in request.payloads
    ]
    return replace(request, payloads=payloads)


class Network:
    """All links of the cluster."""

    def __init__(self, world: World, nodes: dict[NodeId, SimulatedNode]) -> None:
        self._world = world
        self._nodes = nodes
        # Pairs of nodes that a firewall separates. NOBODY: all other nodes.
        self._fences: list[tuple[NodeId, NodeId]] = []
        self.links = {(a, b): Link(a, b) for a in nodes for b in nodes if a != b}
        self._targets: dict[NodeId, frozenset[NodeId]] = dict.fromkeys(nodes, frozenset())
        self._foreign = _other_cluster() if world.faults.foreigners else None
        self._unknown_peer = UnknownPeer(world.seed, world.faults.unknown_peers)

    def add(self, node_id: NodeId) -> None:
        """Add the links of a new node."""
        for other in [each for each in self._nodes if each != node_id]:
            for ends in ((node_id, other), (other, node_id)):
                self.links[ends] = Link(*ends)
        self._targets[node_id] = frozenset()

    # -- Messages ------------------------------------------------------------------------------------

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        """Send a message. It may get lost."""
        world, faults, rng = self._world, self._world.faults, self._world.rng
        link = self.links.get((node.id, to))
        assert link is not None, f"n{node.id} sends to n{to}"
        if not link.up:
            return
        if link.cuts or link.broken or rng.random() < faults.loss:
            link.lost = True
            return
        if faults.late_requests and is_request(message) and rng.random() < faults.late_requests:
            self._repeat_late(link, node.incarnation, message)
        if (
            faults.newer_batches
            and isinstance(message, ForwardRequest)
            and rng.random() < faults.newer_batches
        ):
            message = in_newer_form(message)
        number, incarnation = link.number, node.said_incarnation
        for _ in range(2 if rng.random() < faults.repeat else 1):
            slowness = rng.randint(1, 50) if rng.random() < faults.delay_tail else 1
            delay_us = link.slow_us + int(faults.delay_us * slowness * (0.5 + rng.random()))
            delay_us += int(faults.delay_us * faults.uneven * ((world.seed + 2 * link.sender + to) % 5) / 4)
            arrival_us = world.schedule.now_us + delay_us
            if faults.in_order:
                arrival_us = link.last_us = max(link.last_us, arrival_us)
            world.schedule.after(
                arrival_us - world.schedule.now_us,
                lambda: self._deliver(link, number, incarnation, message),
            )

    def _repeat_late(self, link: Link, incarnation: int, message: ReplicaMessage) -> None:
        """Deliver a copy later, even if the link has ended by then."""
        delay_us = self._world.rng.randint(1, LATE_US)
        self._world.schedule.after(delay_us, lambda: self._deliver(link, link.number, incarnation, message))

    def _deliver(self, link: Link, number: int, incarnation: int, message: ReplicaMessage) -> None:
        if link.is_held:
            link.held.append((number, incarnation, message))
            return
        receiver = self._nodes[link.receiver]
        stray = number != link.number
        if not receiver.up or (stray and not self._world.faults.strays):
            return
        if link.cuts or receiver.incarnation != link.incarnation:
            link.lost = True
            return
        self._world.say(f"n{link.sender} -> n{link.receiver} {describe(message)}")
        receiver.receive(link.sender, incarnation, message)

    # -- Links ---------------------------------------------------------------------------------------

    def booted(self, node: SimulatedNode) -> None:
        """A node has started. It has no accepted links, and will say to whom it connects."""
        self._targets[node.id] = frozenset()
        for link in self.links.values():
            if link.sender == node.id:
                link.ended_by_peer = False
            elif link.receiver == node.id:
                link.accepted = link.accepted_ended_by_peer = False

    def set_peers(self, node: SimulatedNode, peers: Collection[NodeId]) -> None:
        """Set the peers to which a node connects.

        Links to other nodes end, and the remaining peers check each other again.
        """
        known, targets = self._targets[node.id], frozenset(peers)
        self._targets[node.id] = targets
        for link in self.links.values():
            if link.sender == node.id and link.receiver in targets - known:
                self._dial_later(link, 1000)
            elif link.sender == node.id and link.receiver not in targets and link.up:
                self.end(link)
            elif link.sender == node.id and link.up and self._outdated(link):
                self.end(link)  # It is opened again with the new address, as in production.
            elif link.up and node.id in (link.sender, link.receiver):
                self._check_again(node, link)

    def _check_again(self, node: SimulatedNode, link: Link) -> None:
        other = self._nodes[link.receiver if link.sender == node.id else link.sender]
        objection = node.replica.check_peer(other.identity()) if other.up else None
        if objection is not None:
            self.end(link)
            other.give(lambda: self._tell_refused(other, node.id, objection))

    def died(self, node: SimulatedNode) -> None:
        """A node has died. If only its process ended, the other nodes notice it soon."""
        notice_us = 5_000 if node.killed else 500_000
        for link in self.links.values():
            if link.sender == node.id:
                link.up = False
                link.number += 1
                self._accepted_ends_later(link, notice_us, by_peer=node.killed)
            elif link.receiver == node.id and link.up:
                link.number += 1
                link.broken = True
                self._end_later(link, notice_us, by_peer=node.killed)

    def end(self, link: Link, *, by_peer: bool = False) -> None:
        """End a link. Its sender connects again."""
        if not link.up:
            return
        link.up = False
        link.number += 1
        link.ended_by_peer = by_peer
        link.accepted, link.accepted_ended_by_peer = False, by_peer
        sender = self._nodes[link.sender]
        self._world.say(f"n{link.sender} loses its link to n{link.receiver}{' by its side' * by_peer}")
        sender.give(lambda: self._link_down(sender, link.receiver))
        self._dial_later(link, REDIAL_US)

    def fence(self, node_id: NodeId, other: NodeId) -> None:
        """Let a firewall end links of a node in the name of the other side, and refuse new ones.

        `other` is the other end of these links. NOBODY: all links of the node.
        """
        self._fences.append((node_id, other))
        for link in self.links.values():
            if self._fenced(link):
                self.end(link, by_peer=True)

    def unfence(self, node_id: NodeId, other: NodeId) -> None:
        """Remove this firewall."""
        if (node_id, other) in self._fences:
            self._fences.remove((node_id, other))

    def _fenced(self, link: Link) -> bool:
        ends = (link.sender, link.receiver)
        return any(node_id in ends and other in (NOBODY, *ends) for node_id, other in self._fences)

    def cut(self, link: Link) -> None:
        """Lose everything that is sent on this link. The link may end after a while."""
        link.cuts += 1
        if self._world.rng.random() < 0.5:
            self._end_later(link, 500_000)

    def heal(self, link: Link) -> None:
        """Remove one cut.

        If messages were lost and the run has no other losses, the link ends, as the contract demands.
        """
        if not link.cuts:
            return  # All cuts were removed together.
        link.cuts -= 1
        if link.lost and not self._world.faults.loss:
            self.end(link)

    def release(self, link: Link) -> None:
        """End the stall of a link. All that it has held arrives at once."""
        link.is_held = False
        held, link.held = link.held, []
        for each in held:
            self._deliver(link, *each)

    def heal_all(self) -> None:
        """Remove all cuts, firewalls, stalls and delays."""
        self._fences.clear()
        for link in self.links.values():
            link.cuts = link.slow_us = 0
            self.release(link)
            if link.lost:
                self.end(link)

    def _end_later(self, link: Link, most_us: int, *, by_peer: bool = False) -> None:
        number = link.number

        def end() -> None:
            if link.number == number:
                self.end(link, by_peer=by_peer)

        self._world.schedule.after(self._world.rng.randint(0, most_us), end)

    def _accepted_ends_later(self, link: Link, most_us: int, *, by_peer: bool) -> None:
        number = link.number

        def end() -> None:
            if link.number == number and link.accepted:
                link.accepted, link.accepted_ended_by_peer = False, by_peer

        self._world.schedule.after(self._world.rng.randint(0, most_us), end)

    def _dial_later(self, link: Link, most_us: int) -> None:
        life = self._nodes[link.sender].lives
        self._world.schedule.after(self._world.rng.randint(1, most_us), lambda: self._dial(link, life))

    def _dial(self, link: Link, life: int) -> None:
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if not sender.up or sender.lives != life or link.up or link.receiver not in self._targets[sender.id]:
            return
        back = self.links[link.receiver, link.sender]
        reachable = not (link.cuts or back.cuts or sender.paused)
        if reachable and (self._fenced(link) or (not receiver.up and receiver.killed)):
            # Nobody listens there. If that side has also ended both links, its process is taken for ended.
            if link.ended_by_peer and not back.accepted and back.accepted_ended_by_peer:
                sender.give(lambda: self._peer_gone(sender, link.receiver))
            self._dial_later(link, REDIAL_US)
            return
        if reachable and receiver.up and self._unknown_peer.comes():
            self._unknown_peer.attack(sender, receiver.identity())
        foreigners = self._world.faults.foreigners
        if foreigners and reachable and self._world.rng.random() < foreigners:
            self._meet_foreigner(sender, link.receiver)
            self._dial_later(link, REDIAL_US)
            return
        if not reachable or not receiver.up or receiver.paused or self._refused(sender, receiver):
            self._dial_later(link, REDIAL_US)
            return
        lives = (sender.lives, receiver.lives)
        link.said = sender.identity()
        self._world.schedule.after(
            self._world.rng.randint(1, 2 * self._world.faults.delay_us),
            lambda: self._establish(link, lives),
        )

    def _meet_foreigner(self, node: SimulatedNode, to: NodeId) -> None:
        """The other cluster's node with id `to` answers `node`, and also connects to `node`."""
        foreigner = self._foreign.nodes.get(to) if self._foreign is not None else None
        if self._foreign is None or foreigner is None or foreigner.replica.status().removed:
            return
        self._world.say(f"n{node.id} meets n{to} of another cluster")
        by_foreigner = foreigner.replica.check_peer(node.identity())
        by_node = node.replica.check_peer(self._foreign.identity(foreigner))
        assert by_foreigner or by_node, f"n{node.id} and n{to} of another cluster welcome each other"
        if by_foreigner is not None:
            node.give(lambda: self._tell_refused(node, to, by_foreigner))

    def _refused(self, sender: SimulatedNode, receiver: SimulatedNode) -> bool:
        by_receiver = receiver.replica.check_peer(sender.identity())
        by_sender = sender.replica.check_peer(receiver.identity())
        if by_receiver is not None:
            sender.give(lambda: self._tell_refused(sender, receiver.id, by_receiver))
        if by_sender is not None:
            receiver.give(lambda: self._tell_refused(receiver, sender.id, by_sender))
        return by_receiver is not None or by_sender is not None

    def _outdated(self, link: Link) -> bool:
        """Whether the sender's address has changed since the handshake."""
        said, now = link.said, self._nodes[link.sender].identity()
        return said is not None and not said.founders and now.address not in ("", said.address)

    def _establish(self, link: Link, lives: tuple[int, int]) -> None:
        sender, receiver = self._nodes[link.sender], self._nodes[link.receiver]
        if not sender.up or sender.lives != lives[0] or link.up:
            return
        if not receiver.up or receiver.lives != lives[1] or link.cuts:
            self._dial_later(link, REDIAL_US)
            return
        link.up, link.broken, link.lost = True, False, False
        link.ended_by_peer, link.accepted, link.accepted_ended_by_peer = False, True, False
        link.number += 1
        link.ups += 1
        link.incarnation = receiver.incarnation
        self._world.say(f"n{link.sender} has a link to n{link.receiver}")
        met = receiver.identity()
        sender.give(lambda: self._link_up(sender, met))
        if self._outdated(link):
            self.end(link)

    @staticmethod
    def _link_up(node: SimulatedNode, peer: PeerIdentity) -> None:
        node.wake()
        node.replica.link_up(peer)
        if node.world.faults.workers:
            node.room.waiting.queues.remote.link_up(peer.node_id)

    @staticmethod
    def _link_down(node: SimulatedNode, peer: NodeId) -> None:
        node.wake()
        node.replica.link_down(peer)
        if node.world.faults.workers:
            node.room.waiting.queues.remote.link_down(peer)

    def _peer_gone(self, node: SimulatedNode, peer: NodeId) -> None:
        self._world.say(f"n{node.id} believes that the process of n{peer} has ended")
        node.wake()
        node.replica.peer_gone(peer)

    @staticmethod
    def _tell_refused(node: SimulatedNode, peer: NodeId, objection: Objection) -> None:
        node.wake()
        node.replica.refused(peer, objection.text, removed=objection.removed)


def _other_cluster() -> Cluster:
    """Return a cluster with the same name and ids, which has removed one of its nodes."""
    cluster = Cluster(incarnations=FOREIGN_INCARNATIONS)
    cluster.change(cluster.leader_id(), RemoveMember(3))
    cluster.advance(500)
    assert cluster.nodes[3].replica.status().removed
    return cluster
