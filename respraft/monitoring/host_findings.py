"""Findings about the hosts of the nodes: disks, clocks, memory, DNS and certificates."""

from collections.abc import Iterator, Sequence
from typing import Final

from respraft.config.values import MIB
from respraft.monitoring.link_findings import without_dns
from respraft.net.certificates import expiry_text
from respraft.raft.clock import TOLERANCE_MS
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import HARD_LINKS, MEMORY, SLOW_FSYNC_MS, UNKNOWN_MS, UP, NodeView

CLOCK_DIFFERENCE_MS: Final = TOLERANCE_MS
"""Clocks that differ by more than this are wrong."""

OWN_CLOCK_DIFFERENCE_MS: Final = 10_000
"""A larger difference between all nodes and the program that asks is worth a note."""

LITTLE_ROOM_BYTES: Final = 1024 * MIB


def host_findings(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for check in (_hosts, _wrong_clocks, _all_clocks):
        yield from check(nodes)
    for node in nodes:
        if node.state == UP:
            yield from _disk(node)


def _hosts(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    blind = without_dns(nodes)
    for node in nodes:
        if node.id in blind:
            yield Finding(
                Kind.DNS_FAILING,
                f"DNS lookups of node {node.id} fail or are slow, so it may not find a node that moves or "
                "restarts. RAFT.EVENTS has the names. Check them, and the name servers of its host.",
                node.name,
            )
        if MEMORY in node.host_problems:
            yield Finding(
                Kind.MEMORY_SHORT,
                f"Node {node.id} may use more memory than its container or host has, so it can be killed "
                "under load. Raise the limit, or lower node.memory_bytes. A node needs at least 256 MiB.",
                node.name,
            )
        for key, left_s in node.expiring:
            yield Finding(
                Kind.CERTIFICATE_EXPIRES,
                f"The certificate in tls.{key} of node {node.id} {expiry_text(left_s)}. With an expired one, "
                "open connections stay, but new ones are refused. Replace the file before you restart "
                "a node.",
                f"tls.{key} of {node.name}",
            )
        if node.certificate_refusal:
            yield Finding(
                Kind.CERTIFICATE_REFUSED,
                f"New links between nodes refuse the certificate of node {node.id}: "
                f"{node.certificate_refusal}. It must be signed by a CA in tls.ca_file, and be valid for "
                "serverAuth and clientAuth. Replace it before you restart a node.",
                node.name,
            )
        if HARD_LINKS in node.host_problems:
            yield Finding(
                Kind.NO_HARD_LINKS,
                f"The file system of node {node.id} has no hard links, so backups, snapshots and long "
                "commands can fail. Stop the node, and move its data directory to ext4 or XFS.",
                node.name,
            )


def _disk(node: NodeView) -> Iterator[Finding]:
    is_full = node.disk_full or Kind.LEARNER_DISK_FULL.label in dict(node.findings)
    if node.disk_free_bytes < LITTLE_ROOM_BYTES and not is_full:
        result = "the cluster refuses commands that add data" if node.voter else "this learner stops"
        yield Finding(
            Kind.DISK_LOW,
            f"Only {node.disk_free_bytes // MIB} MiB are free on the disk of node {node.id}. If it gets "
            f"full, {result}. Make room on this disk, or delete keys.",
            node.name,
        )
    if node.fsync_ms > SLOW_FSYNC_MS and not node.stall:
        result = (
            "Clients wait for it if another disk is slow or another node fails"
            if node.voter
            else "It is a learner, so only its own clients wait for it"
        )
        yield Finding(
            Kind.DISK_SLOW,
            f"The disk of node {node.id} is slow: a write takes {node.fsync_ms:.0f} ms. {result}. Look for "
            "programs that use this disk (`iotop`). If there are none, the disk may be failing.",
            node.name,
        )


def _error_ms(node: NodeView) -> float:
    return node.reply_ms + node.clock_error_ms


def _wrong_clocks(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """Name clocks that differ from most others. A difference that delay can explain does not count."""
    known = [node for node in nodes if node.state == UP and node.clock_error_ms < UNKNOWN_MS]
    answering = sorted(known, key=lambda node: node.clock_ms)
    remedy = "Absolute times are wrong if most clocks are. Start a time service (NTP) on"
    if len(answering) == 2:
        first, second = answering
        if second.clock_ms - first.clock_ms > CLOCK_DIFFERENCE_MS + _error_ms(first) + _error_ms(second):
            yield Finding(
                Kind.CLOCK_SKEW,
                f"The clocks of nodes {first.id} and {second.id} differ by "
                f"{(second.clock_ms - first.clock_ms) / 1000:.0f} s. {remedy} both hosts.",
            )
        return
    voters = [node for node in answering if node.voter]
    deciding = voters if len(voters) > 2 else answering
    for node in answering:
        median = deciding[len(deciding) // 2]
        difference_ms = node.clock_ms - median.clock_ms
        if abs(difference_ms) > CLOCK_DIFFERENCE_MS + _error_ms(node) + _error_ms(median):
            yield Finding(
                Kind.CLOCK_SKEW,
                f"The clock of node {node.id} is {abs(difference_ms) / 1000:.0f} s "
                f"{'ahead of' if difference_ms > 0 else 'behind'} the others. {remedy} its host.",
                node.name,
            )


def _all_clocks(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """Say that the clocks of the cluster were set, or differ from that of this program."""
    up = [node for node in nodes if node.state == UP]
    if step_ms := max((node.clock_step_ms for node in up), key=abs, default=0):
        yield Finding(
            Kind.CLOCKS_STEPPED,
            f"The clocks of most nodes were set {'forward' if step_ms > 0 else 'back'} by "
            f"{abs(step_ms) / 1000:.0f} s within the last ten minutes. Absolute times and TIME have followed "
            "them. Keys have kept their TTLs.",
        )
    nearest = min(up, key=lambda node: abs(node.clock_ms), default=None)
    if nearest is not None and abs(nearest.clock_ms) > OWN_CLOCK_DIFFERENCE_MS + _error_ms(nearest):
        yield Finding(
            Kind.OWN_CLOCK_SKEW,
            f"The clocks of the nodes are {abs(nearest.clock_ms) / 1000:.0f} s "
            f"{'ahead of' if nearest.clock_ms > 0 else 'behind'} the clock of this host. Absolute times, as "
            "in EXPIREAT, count by the clocks of the nodes. Check the time service (NTP) on both sides.",
        )
