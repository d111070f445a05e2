"""Findings about the settings of the nodes."""

from collections.abc import Iterator, Sequence
from typing import Final

from respraft.logs import plural
from respraft.monitoring.link_findings import named
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import OVERRIDES, NodeView
from respraft.status.risks import (
    BACKUPS_STOPPED,
    KEEPS_ONE,
    LACKS_PASSWORD,
    NO_BACKUPS,
    PLAIN_PEERS,
    SHARED_CA,
)

ROTATION_MS: Final = 3_600_000
"""A change of the password that takes longer counts as forgotten."""


def setting_findings(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for check in (
        _overrides,
        _backups,
        _shared_ca,
        _raft_users,
        _plain_peers,
        _no_password,
        _old_password,
        _old_logins,
    ):
        yield from check(nodes)


def _overrides(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    for key, why in OVERRIDES.items():
        if ids := [node.id for node in nodes if key in node.overridden]:
            yield Finding(
                Kind.SETTING_OVERRIDDEN, f"The setting {key} of {named(ids)} does not count: {why}.", key
            )


def _backups(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    """One node with good settings is enough, and it may be one that does not answer."""
    if not all(node.answers for node in nodes):
        return
    risks = {each for node in nodes for each in node.risks}
    if NO_BACKUPS in risks and BACKUPS_STOPPED not in risks and not any(node.backups for node in nodes):
        yield Finding(
            Kind.NO_BACKUPS,
            "No backups are scheduled. To survive a FLUSHALL or the loss of all disks, set backup.directory.",
        )
    archiving = [node for node in nodes if node.backups and node.backups.archives]
    if archiving and all(KEEPS_ONE in node.risks for node in archiving):
        yield Finding(
            Kind.ARCHIVE_NOT_KEPT,
            "With backup.keep = 1, each backup deletes the archive before it, so an accident just before a "
            "backup cannot be undone. Set backup.keep to 2 or more.",
        )


def _shared_ca(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if ids := [node.id for node in nodes if SHARED_CA in node.risks]:
        yield Finding(
            Kind.CLIENTS_AS_PEERS,
            f"The peer port of {named(ids)} accepts the certificates of clients, so a client can act as a "
            "node and bypass all ACLs. Require a cluster.secret: see docs/security.md.",
        )


def _raft_users(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if names := sorted({name for node in nodes for name in node.raft_users}):
        yield Finding(
            Kind.RAFT_COMMANDS_ALLOWED,
            "Some ACL users are denied SHUTDOWN or REPLICAOF, but can change the "
            f"cluster with RAFT commands: {', '.join(names)}. Add -@admin to their rules, and then allow "
            "by name what they need.",
        )


def _plain_peers(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if ids := [node.id for node in nodes if PLAIN_PEERS in node.risks]:
        yield Finding(
            Kind.PEERS_WITHOUT_TLS,
            f"The links of {named(ids)} to other nodes can carry data in clear text, although client.tls or "
            "tls-replication asks for TLS. Give the nodes certificates, and leave peer.tls unset: see "
            "docs/security.md.",
        )


def _no_password(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if ids := [node.id for node in nodes if LACKS_PASSWORD in node.risks]:
        yield Finding(
            Kind.PASSWORD_MISSING,
            f"The configuration of {named(ids)} lacks client.requirepass, so clients there need the password "
            "of another member. Set it on all nodes, or on none.",
        )


def _old_password(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if ages_ms := {node.id: node.old_password_ms for node in nodes if node.old_password_ms}:
        yield Finding(
            Kind.PASSWORD_OUTDATED if max(ages_ms.values()) > ROTATION_MS else Kind.PASSWORD_CHANGED,
            f"The password in client.requirepass_file has changed on {named(ages_ms)}, but the old one stays "
            "in use until a SIGHUP or a restart. Send SIGHUP when the clients have the new one.",
        )


def _old_logins(nodes: Sequence[NodeView]) -> Iterator[Finding]:
    if counts := {node.id: node.outdated_logins for node in nodes if node.outdated_logins}:
        yield Finding(
            Kind.LOGINS_OUTDATED,
            f"The password of {plural(sum(counts.values()), 'connection')} through a proxy to "
            f"{named(counts)} is outdated. The next failover closes such connections. Let their "
            "applications connect again, or send AUTH with the new password.",
        )
