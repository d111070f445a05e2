"""Bootstrap: the nodes in `cluster.members` form one cluster, exactly once. Also which peers a node accepts.

The listed member with the lowest id waits until it has links with *all* other members, and all of them say
that their logs are empty. Then it writes the first configuration to its own log, as entry 1, and starts an
election. The configuration contains the incarnation of each member's data directory. The entry is committed
when a majority has it, like any other entry.

All members must be empty, because a node that lost its disk looks like a new one. If a majority of empty
nodes could form a cluster, two nodes without their disks could start a second log while the third node still
has the first. Members that were added later may have it as well. So with `cluster.join`, the node also waits
until none of them answers there (`bootstrap/decision.py`). And a node that one of them dials forms nothing.
A server waits until that would have happened (`cluster.init_wait`).

All members must list the same ids. Otherwise two nodes could each have the lowest id of their own lists, and
each write its own entry 1. Handshakes compare the lists until the cluster has formed. If only the addresses
differ, those of the node that forms the cluster are used.

If a member comes back with another data directory, its incarnation differs from the configuration. Every
node that knows the configuration refuses it (`check_peer`), so it does not vote.
"""

from collections.abc import Container, Mapping
from typing import Final

import msgspec

from respraft.config import MemberConfig
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import Index, NodeId
from respraft.raft.quorum import ConfigurationHistory
from respraft.replica.membership.rollback_check import is_older_copy


class PeerIdentity(msgspec.Struct, frozen=True):
    """What a peer says about itself in the handshake."""

    node_id: NodeId
    incarnation: int
    empty: bool  # Its log is empty.
    origin: int = 0  # Identifies its cluster (`Configuration.origin`); 0: it belongs to none.
    address: str = ""  # Its peer address in the newest configuration of its log.
    configured_at: Index = 0  # Index of that configuration.
    founders: tuple[NodeId, ...] = ()  # The members with which it waits to form a cluster.
    life: int = 0  # The nonce of its session: see `rollback_check.py`.
    level: int = 1  # The feature level that it supports: see `replica/feature_level.py`.
    held_level: int = 0  # Its `cluster.feature_level_max`.
    committed_address: str = ""  # Its peer address in its committed configuration, if that is another one.


class Objection(msgspec.Struct, frozen=True):
    """Why a peer must be refused."""

    text: str  # For its operator.
    older_copy: bool = False  # It runs on an older copy of its data directory.
    removed: bool = False  # It was a member and was removed.


class Bootstrap:
    """Waits for all listed members, if this node has the lowest id."""

    def __init__(self, node_id: NodeId, incarnation: int, members: tuple[MemberConfig, ...]) -> None:
        """Begin without links.

        Args:
            node_id: This node.
            incarnation: The incarnation of this node's data directory.
            members: `cluster.members`. If it is empty, this node never forms a cluster by itself.
        """
        self._members = {member.id: member for member in members}
        self._node_id = node_id
        self._seen = {node_id: PeerIdentity(node_id, incarnation, True)}

    def link_up(self, peer: PeerIdentity) -> None:
        """Note that a peer is connected."""
        self._seen[peer.node_id] = peer

    def link_down(self, peer: NodeId) -> None:
        """Forget a peer. It may come back with another data directory."""
        self._seen.pop(peer, None)

    def configuration(self) -> Configuration | None:
        """Return the first configuration if this node has to write it now."""
        if not self._members or min(self._members) != self._node_id:
            return None
        peers = [self._seen.get(node_id) for node_id in sorted(self._members)]
        if not all(peer is not None and peer.empty for peer in peers):
            return None
        return Configuration(
            members=tuple(
                Member(
                    id=member.id,
                    peer=member.peer,
                    client=member.client,
                    incarnation=self._seen[member.id].incarnation,
                    voter=True,
                )
                for _, member in sorted(self._members.items())
            ),
            origin=self._seen[self._node_id].incarnation,
        )


def check_peer(
    configurations: ConfigurationHistory,
    listed: Container[NodeId],
    founders: tuple[NodeId, ...],
    invited: Mapping[NodeId, int],
    peer: PeerIdentity,
    newest_life: int = 0,
    needs_names: bool = False,
) -> Objection | None:
    """Return why `peer` must be refused, or None.

    These nodes are accepted:

    * members of the newest committed configuration, and of the uncommitted ones after it, which may still be
      replaced;
    * nodes that are being added;
    * unknown nodes of the same cluster, because this node's log may be behind.

    Only a committed configuration proves that a node was removed, or has the wrong data directory. An id that
    was never committed is handed out again. So a node that contradicts an uncommitted entry counts as
    unknown: it may campaign and lead, but none of its answers counts (`Membership.heeds`). The first
    configuration of a cluster counts as committed, because no leader replaces it.

    Both sides of a link check each other, and one objection is enough. So a node without a log can be less
    strict than a member, which knows the incarnation of each data directory.

    Args:
        configurations: The configurations in this node's log; none before the cluster has formed.
        listed: The nodes to which this node talks before it has a configuration.
        founders: The members with which this node waits to form a cluster.
        invited: Incarnations of the nodes that are being added, by id; 0: any.
        peer: The node to check.
        newest_life: The newest known nonce of this node; 0: unknown.
        needs_names: Any local user can pose as a peer, and so bypass the clients' password. The only member
            of a cluster then accepts no unknown node: its log cannot be behind.
    """
    node_id = peer.node_id
    known = configurations.known()
    if not known:
        # A node that belongs to a cluster need not be in the list: it may have replaced a listed node, and
        # may be the leader. It refuses this node unless its configuration has the incarnation of this node.
        if node_id not in listed and not (founders and peer.origin):
            return Objection(_NOT_LISTED.format(node_id))
        if founders and peer.founders and founders != peer.founders:
            return Objection(_OTHER_FOUNDERS.format(node_id, _listing(peer.founders), _listing(founders)))
        return None
    committed = known[0]
    if peer.origin and committed.origin and peer.origin != committed.origin:
        return Objection(_OTHER_CLUSTER.format(node_id))  # First, because both clusters may use the same ids.
    if node_id in committed.removed_ids:
        # `removed` makes the peer stop serving for good. So only a node that certainly belongs to this
        # cluster is told so. A node without an origin may be about to join or to found another cluster.
        return Objection(_REMOVED.format(node_id), removed=bool(peer.origin))
    member = configurations.member(node_id)
    if member is not None and member.incarnation != peer.incarnation:
        if committed.member(node_id) is not None:
            if peer.origin and committed.origin:  # A node that has lost its disk never gets the log.
                return Objection(_NEVER_JOINED.format(node_id))
            return Objection(_OTHER_DIRECTORY.format(node_id, peer.incarnation, member.incarnation))
        return None if peer.origin and committed.origin else Objection(_IN_DOUBT.format(node_id))
    if member is not None:
        if is_older_copy(peer.life, newest_life):
            return Objection(_OLDER_COPY.format(node_id), older_copy=True)
        return None
    if node_id in invited and invited[node_id] in (0, peer.incarnation):
        return None
    is_closed = needs_names and node_id not in listed and all(len(each.members) == 1 for each in known)
    if peer.origin and committed.origin and not is_closed:
        return None  # It belongs to this cluster and may have been added after the end of this node's log.
    return Objection(_UNKNOWN_PEER.format(node_id))


def _listing(ids: tuple[NodeId, ...]) -> str:
    return ", ".join(map(str, ids))


_OTHER_FOUNDERS: Final = (
    "node id {} has nodes {} in its cluster.members, and its peer has nodes {}. No cluster has formed yet. "
    "Use the same cluster.members in the configuration of every node, and restart the nodes that you have "
    "changed"
)
_NOT_LISTED: Final = (
    "node id {} is not in cluster.members of its peer; "
    "use the same cluster.members in the configuration of every node"
)
_UNKNOWN_PEER: Final = (
    "node id {} is not a member of this cluster yet. If it is joining, or if a restored node lists it in "
    "cluster.members, wait: it will be added. Otherwise start it with an empty data directory and without "
    "cluster.members, and let it join with --join or RAFT.CLUSTER JOIN"
)
_NEVER_JOINED: Final = (
    "the join of this data directory as node id {} was never committed, and the cluster has given that id to "
    "another one. If the member ran here, put its directory back. Otherwise stop this node, and let it join "
    "with an empty data directory and an id that has not been used"
)
_IN_DOUBT: Final = (
    "a change of the members gives node id {} to another data directory, but the peer does not know yet "
    "whether that change is committed. Wait until a leader has decided it"
)
CLAIMED: Final = (
    "a running cluster has a node {} at this address, so cluster.members forms no second one. Run `respraft "
    "repair --rejoin --contact ADDRESS` on each node without data, or stop that cluster"
)
WAS_REMOVED: Final = "was removed from this cluster"
"""`respraft status` knows a removed node by these words."""
_REMOVED: Final = (
    f"node id {{}} {WAS_REMOVED}, and its id cannot be used again. Stop this node. To use its "
    "machine in the cluster again, delete the data directory and let the node join under a new id"
)
OF_OTHER_CLUSTER: Final = "belongs to another cluster with the same name"
"""A refused node knows this objection by these words, which never change."""
_OTHER_CLUSTER: Final = (
    f"node id {{}} {OF_OTHER_CLUSTER} (cluster.id), or to the one that this cluster "
    "was recovered from. Check its addresses, and which cluster has the data that you want. To become a "
    "member of this one, it has to join with an empty data directory"
)
OLDER_RELEASE: Final = (
    "node id {} supports feature level {}, but the cluster uses level {}. Start the node with a newer release"
)
_OTHER_DIRECTORY: Final = (
    "the data directory of node id {} is not the one that the cluster knows (incarnation {:016x}, expected "
    "{:016x}): the directory was deleted or replaced. If the original directory still exists, put it "
    "back. Otherwise `respraft repair --rejoin --config FILE` (or with the node's flags) brings the node "
    "back at the same addresses, under an id that has not been used. "
    "An empty node with cluster.join does that by itself"
)
_OLDER_COPY: Final = (
    "the data directory of node id {} is an older copy: it comes from a backup, or the virtual machine was "
    "rolled back to a snapshot. It lacks writes that the node has confirmed. If the newest directory still "
    "exists, put it back. Otherwise `respraft repair --rejoin --config FILE` (or with the node's flags) "
    "brings the node back at the same addresses, under an id that has not been used"
)
