"""Raft cores behind the real `Membership`, which decides who dials, accepts and heeds whom.

The links follow `respraft/peer/network.py`. A node sends only on a link that it has dialled. That needs the
peer's true address, and the consent of both sides. What they say in the handshake holds until the link ends.
"""

from collections import deque
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from respraft.config import (
    TICK_MS,
    ClientConfig,
    ClusterConfig,
    Config,
    HttpConfig,
    MemberConfig,
    NodeConfig,
    PeerConfig,
    RaftConfig,
)
from respraft.raft.configuration import Member
from respraft.raft.message import (
    AppendResponse,
    HeartbeatResponse,
    Message,
    NodeId,
    PreVoteResponse,
    VoteResponse,
)
from respraft.raft.ready import Ready
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.membership import Membership
from respraft.replica.status import Identity
from tests.explore.quorum_scenes import Members
from tests.unit.raft.cluster import Disk, Host

FAST: Final = RaftConfig(heartbeat_ms=10, election_timeout_ms=50)
ROUNDS_MAX: Final = 1000
"""Of messages and syncs in one tick."""
ANSWERS: Final = (PreVoteResponse, VoteResponse, AppendResponse, HeartbeatResponse)
"""The messages that count towards a quorum."""


class Link(NamedTuple):
    """A connection, and what its ends have said in the handshake."""

    receiver: Server
    sender_said: PeerIdentity
    receiver_said: PeerIdentity


class Server:
    """A running node. Towards its `Host`, it takes the place of the cluster."""

    def __init__(self, member: Member, disk: Disk, seed: object, listed: Members = ()) -> None:
        """`member` has its true address and incarnation. `listed` is its `cluster.members`."""
        self.member = member
        self.config, self.seed, self.time_ms = FAST, f"{seed}/{member.incarnation}", 0
        self.host = Host(self, member.id, disk)
        self.core = self.host.node
        self.membership = Membership(
            identity=Identity(member.id, member.incarnation, start_counter=1, nonce=1),
            config=_config_of(member, listed),
            core=self.core,
            send=lambda to, message: None,
        )
        self.targets: dict[NodeId, str] = {}
        self.links: dict[NodeId, Link] = {}  # Those that it has dialled.
        self.outbox: deque[tuple[NodeId, Message]] = deque()
        self.objections: dict[NodeId, str] = {}  # The last one against each peer.

    def identity(self) -> PeerIdentity:
        """Return what this node says about itself in a handshake now."""
        membership = self.membership
        return PeerIdentity(
            self.member.id,
            self.member.incarnation,
            self.core.last_index == 0,
            membership.origin,
            *membership.own_address,
            membership.founders,
            committed_address=membership.committed_address,
        )

    def accepts(self, peer: Server, said: PeerIdentity) -> bool:
        """Check a peer, and tell it of an objection."""
        objection = self.membership.check_peer(said, 0)
        if objection is not None:
            self.objections[said.node_id] = objection.text
            peer.membership.link_refused(self.member.id, objection.text, removed=objection.removed)
        return objection is None

    def hang_up(self, peer: NodeId) -> None:
        del self.links[peer]
        self.membership.link_down(peer)
        self.core.peer_unreachable(peer)

    def receive(self, sender: Member, message: Message) -> None:
        """Take a message. No answer may count for another data directory than the one that gives it."""
        if not self.membership.heeds(sender.id, sender.incarnation, message):
            return
        if isinstance(message, ANSWERS) and sender.id in self.core.quorum.voters:
            assert self.core.configuration.member(sender.id).incarnation == sender.incarnation, (
                f"n{self.member.id} counts a {type(message).__name__} from another directory of n{sender.id}"
            )
        self.host.receive(message)

    def send(self, sender: NodeId, to: NodeId, message: Message) -> None:
        self.outbox.append((to, message))

    def on_ready(self, host: Host, ready: Ready) -> None:
        if ready.committed:
            index = ready.committed[-1].index
            self.membership.applied(index, host.disk.configuration_at(index))


class Network:
    """The running nodes. Messages and syncs take no time, and a link loses nothing."""

    def __init__(self, servers: list[Server]) -> None:
        self.servers = servers
        self._at = {(server.member.id, server.member.peer): server for server in servers}

    def tick(self) -> None:
        """Let one tick pass, with all that follows from it."""
        for server in self.servers:
            server.time_ms += TICK_MS
            server.membership.tick(server.time_ms)
            server.host.tick()
            if (targets := server.membership.changed_targets()) is not None:
                self._set_targets(server, targets)
            for node_id, address in server.targets.items():
                if node_id not in server.links and (node_id, address) in self._at:
                    self._dial(server, self._at[node_id, address])
        self._settle()

    def _set_targets(self, server: Server, targets: dict[NodeId, str]) -> None:
        """Do what `PeerNetwork.set_peers` does."""
        server.targets = targets
        address = server.identity().address
        for node_id, (receiver, told, heard) in list(server.links.items()):
            is_outdated = not told.founders and address not in ("", told.address)
            if (
                targets.get(node_id) != receiver.member.peer
                or is_outdated
                or not server.accepts(receiver, heard)
            ):
                server.hang_up(node_id)
        for sender in self.servers:
            link = sender.links.get(server.member.id)
            if link and link.receiver is server and not server.accepts(sender, link.sender_said):
                sender.hang_up(server.member.id)

    def _dial(self, sender: Server, receiver: Server) -> None:
        link = Link(receiver, sender.identity(), receiver.identity())
        if receiver.accepts(sender, link.sender_said) and sender.accepts(receiver, link.receiver_said):
            sender.links[receiver.member.id] = link
            sender.membership.link_up(link.receiver_said)

    def _settle(self) -> None:
        for _ in range(ROUNDS_MAX):
            busy = [server for server in self.servers if server.outbox or server.host.write]
            if not busy:
                return
            for server in busy:
                if server.host.write:
                    server.host.persist()
                while server.outbox:
                    to, message = server.outbox.popleft()
                    if to in server.links:
                        server.links[to].receiver.receive(server.member, message)
        raise AssertionError("the nodes keep sending messages or writing")


@cache
def _config_of(member: Member, listed: Members) -> Config:
    """No socket is opened at any of these addresses."""
    members = tuple(MemberConfig(id=each.id, peer=each.peer, client=each.client) for each in listed)
    return Config(
        node=NodeConfig(id=member.id, data_dir=Path("unused")),
        client=ClientConfig(listen=member.client),
        peer=PeerConfig(listen=member.peer),
        http=HttpConfig(listen="127.0.0.1:7200"),
        cluster=ClusterConfig(id="test", members=members),
        raft=FAST,
    )
