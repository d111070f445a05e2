"""Sentences for links between nodes that fail for another cause than the network (`peer/failure.py`)."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from respraft.config import OFF, REQUIRED
from respraft.peer.failure import Cause
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import DNS, SILENT, STOPPED, NodeView

Pair: TypeAlias = tuple[int, int]
"""The ids of two nodes, the lower one first."""

_TLS_MODES: Final = "tls_modes"
"""A cause that only the reports of both nodes show."""

_OF_BOTH: Final[dict[str, str]] = {
    Cause.SECRET: "The cluster secrets of {nodes} differ, so they refuse each other. Give all nodes the same "
    "cluster.secret or cluster.secret_file. To add or remove it, use cluster.secret_optional.",
    Cause.USER: "The processes of {nodes} belong to different users and have a password, so they refuse each "
    "other. Give all nodes the same cluster.secret, or run them as one user.",
    Cause.CLUSTER_ID: "The cluster ids of {nodes} differ, so they refuse each other. Check cluster.id, and "
    "that no peer address leads to another cluster.",
    Cause.VERSION: "The versions of {nodes} are incompatible, so they refuse each other. RAFT.EVENTS says "
    "which node is older. Upgrade it: see docs/upgrade.md.",
    Cause.TLS: "The TLS handshake between {nodes} fails. Check peer.tls and the section [tls] on each. "
    "RAFT.EVENTS has the error.",
    _TLS_MODES: 'The TLS settings of {nodes} do not match: peer.tls is "required" on one side and "off" on '
    'the other. Use the same value, or "optional" during a change.',
    Cause.CLOSED: "Connections between {nodes} are accepted and closed at once. That happens if only one "
    "side uses TLS: compare peer.tls. Otherwise, a proxy has no running node behind it.",
    Cause.CERTIFICATE_REFUSED: "A TLS certificate is refused between {nodes}: it has expired, or tls.ca_file "
    "lacks its CA. The log of the refusing node says which.",
    Cause.REFUSED: "Connections between {nodes} are refused in the handshake. Their logs say why, and what "
    "to do.",
}
"""Causes for which either node may be at fault."""

_OF_THE_PEER: Final[dict[str, str]] = {
    Cause.DNS: "DNS has no address of node {peer} for {nodes}. Check its name in cluster.members, and the "
    "name servers. In Kubernetes and Docker, a name exists only while its container runs.",
    Cause.OPEN_FILES: "No file descriptor for a link to node {peer} is free on {nodes}. Raise the limit on "
    "open files there.",
    Cause.CERTIFICATE_EXPIRED: "The TLS certificate of node {peer} has expired or is not valid yet, by the "
    "clock of {nodes}. Replace its tls.certificate_file. It needs no restart.",
    Cause.CERTIFICATE_UNTRUSTED: "The TLS certificate of node {peer} is not trusted by {nodes}. Check its "
    "tls.certificate_file, and tls.ca_file on the other nodes.",
    Cause.NODE_ID: "At the peer address of node {peer}, a node with a wrong id answers {nodes}. Check "
    "node.id and the addresses in cluster.members.",
    Cause.NOT_A_NODE: "At the peer address of node {peer}, a program that is no respraft node answers "
    "{nodes}. Check peer.listen and the addresses in cluster.members.",
}
"""Causes that concern the node that is dialled. `nodes` are those that dial it."""

_VAGUE: Final = (Cause.CLOSED, Cause.CERTIFICATE_REFUSED, Cause.REFUSED)
"""These count only if the other node knows no better."""


class LinkFindings:
    """The failures of links that the nodes report, without those that the network causes."""

    def __init__(self, nodes: Sequence[NodeView]) -> None:
        modes = {node.id: node.peer_tls for node in nodes}
        self.heirs: Final = {
            old.id: new.id
            for old in nodes
            for new in nodes
            if new.id > old.id
            and new.address == old.address
            and new.answers
            and not new.voter
            and not old.answers
            if any(each.peer == old.id and each.cause == Cause.NODE_ID for each in new.link_failures)
        }
        """For a member that is being replaced: the new one at its addresses."""
        stopped = {node.id for node in nodes if node.state == STOPPED or node.id in self.heirs}
        self.unresolved: Final = unresolved(nodes)
        blind = without_dns(nodes)
        failures = [
            (node.id, each.peer, each.cause, each.detail)
            if {node.peer_tls, modes.get(each.peer)} != {OFF, REQUIRED}
            else (node.id, each.peer, _TLS_MODES, "")
            for node in nodes
            for each in node.link_failures
            if (each.cause in _OF_BOTH or each.cause in _OF_THE_PEER) and each.peer not in stopped
            if each.cause != Cause.DNS or each.peer not in self.unresolved or node.id in blind
        ]
        clear = {pair_of(node, peer) for node, peer, cause, _ in failures if cause not in _VAGUE}
        self._failures = [
            each for each in failures if each[2] not in _VAGUE or pair_of(each[0], each[1]) not in clear
        ]
        self.pairs: Final = {pair_of(node, peer) for node, peer, _, _ in failures}
        """The nodes between which the cause is known."""
        self.nodes: Final = {node for pair in self.pairs for node in pair}
        """The nodes of `pairs`."""
        self.misconfigured: Final = {node for pair in clear for node in pair}
        """Those of `nodes` for which the sentences name one cause."""

    def __iter__(self) -> Iterator[Finding]:
        """Name each cause once, with its remedy."""
        pairs: dict[str, set[Pair]] = defaultdict(set)
        dialers: dict[tuple[str, int], set[int]] = defaultdict(set)
        details: dict[str, str] = {}
        for node, peer, cause, detail in self._failures:
            if cause in _OF_BOTH:
                pairs[cause].add(pair_of(node, peer))
                details[cause] = max(details.get(cause, ""), detail, key=len)
            else:
                dialers[cause, peer].add(node)
        for (cause, peer), nodes in dialers.items():
            text = _OF_THE_PEER[cause].format(peer=peer, nodes=named(nodes))
            yield Finding(Kind.LINK_FAILING, text, f"{cause} of node {peer}")
        for cause, between in pairs.items():
            detail = f" One of them says: {details[cause]}." if details[cause] else ""
            yield Finding(Kind.LINK_FAILING, _OF_BOTH[cause].format(nodes=_sides(between)) + detail, cause)


def unresolved(nodes: Sequence[NodeView]) -> set[int]:
    """Return the absent members whose names do not resolve. That is usual for a stopped container."""
    failures = [each for node in nodes for each in node.link_failures]
    nameless = {each.peer for each in failures if each.unresolved or each.cause == Cause.DNS}
    return {node.id for node in nodes if node.state in (SILENT, STOPPED) and node.id in nameless}


def without_dns(nodes: Sequence[NodeView]) -> set[int]:
    """Return the nodes whose lookups fail also for hosts that run."""
    return {node.id for node in nodes if DNS in node.host_problems}


def pair_of(node: int, peer: int) -> Pair:
    return min(node, peer), max(node, peer)


def named(nodes: Iterable[int]) -> str:
    """Return "node 1", or "nodes 1, 2 and 3"."""
    *first, last = [str(node) for node in sorted(nodes)] or ["?"]
    return f"nodes {', '.join(first)} and {last}" if first else f"node {last}"


def _sides(pairs: Collection[Pair]) -> str:
    """Name pairs. A node that is in all of them comes first: it is probably the one at fault."""
    nodes = {node for pair in pairs for node in pair}
    common = [node for node in nodes if all(node in pair for pair in pairs)]
    return f"node {common[0]} and {named(nodes - set(common))}" if len(common) == 1 else named(nodes)
