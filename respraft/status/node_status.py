"""The status of a node, as RAFT.STATUS, INFO and the health checks show it.

The functions read the status of the replica, the network and the storage when they are called, and change
nothing.
"""

import contextlib
import os
import time
from collections.abc import Mapping
from dataclasses import dataclass, fields, replace
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

from respraft.compat import FEATURE_LEVEL
from respraft.config.memory import shortage
from respraft.engine.long.commands import READ, WRITE, name_of
from respraft.net.resolver import RESOLVER
from respraft.node.node import ConsensusNode
from respraft.peer.failure import OF_STRANGERS, Cause
from respraft.peer.interface import PeerStatus
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import NOBODY, Index, NodeId, Term
from respraft.raft.ready import Role
from respraft.raft.status import RaftStatus
from respraft.replica.health import UNREADY
from respraft.replica.membership.conf_change import next_id, outcome_of
from respraft.replica.replica import Replica
from respraft.replica.status import ReplicaStatus
from respraft.status.node_view import DNS, HARD_LINKS, MEMORY, LinkFailure, LongCommand, NodeView
from respraft.status.pins import free_bytes_of
from respraft.version import VERSION

LONG_COMMANDS_SHOWN: Final = 8

DETAIL_CHARACTERS_MAX: Final = 500


class NodeState(StrEnum):
    """How a node takes part in the cluster."""

    UNINITIALIZED = "uninitialized"  # Waits for RAFT.CLUSTER INIT or JOIN.
    JOINING = "joining"
    LOADING = "loading"  # Applies old log entries.
    DIVERGED = "diverged"  # Its data differs from that of the majority. It waits for the leader's data.
    UP = "up"
    REFUSED = "refused"  # The cluster does not accept it, for example because it lost its data.


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberStatus:
    """One member of the cluster, as this node sees it."""

    id: NodeId
    peer: str
    """host:port for the other nodes."""
    client: str
    """host:port for clients."""
    voter: bool
    """Whether it has a vote now."""
    becoming: str
    """Its role after the present change: "voter", "learner" or "removed". "" if it stays as it is."""
    match_index: Index | None
    """Last log entry that it has in common with the leader. None on other nodes: only the leader knows."""
    connected: bool
    """Whether this node is connected to it. True for this node itself."""
    conn_oks: int
    """How many connections to it were made."""
    conn_errors: int
    """How many attempts failed."""
    last_conn_secs: int | None
    """Seconds since the last connection was made; None if there was none."""
    problem: str = ""
    """Why clients should not use it, although it is connected: see `replica/health.py`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """The state of this node, and of the cluster as this node sees it. For RAFT.STATUS and INFO."""

    node_id: NodeId
    """NOBODY before it belongs to a cluster."""
    cluster_id: str
    """Empty before it belongs to a cluster."""
    state: NodeState
    membership: str
    """Phase of the present change: "settled", "planned" or "joint". "none" without a configuration."""
    replaces: NodeId
    """After a repair: the id of the node that this node replaces. 0 otherwise."""
    next_node_id: NodeId
    """The next id that was never used in this cluster."""
    role: Role
    term: Term
    leader_id: NodeId
    """NOBODY if the leader is not known."""
    leader_addr: str | None
    """Client address of the leader."""
    voted_for: NodeId
    first_index: Index
    last_index: Index
    last_term: Term
    commit_index: Index
    applied_index: Index
    feature_level: int
    """The highest level of commands and formats that all members support."""
    members: tuple[MemberStatus, ...]
    """From the newest configuration in the log, sorted by id."""
    fsync_count: int
    """Writes to the log since the start."""
    fsync_max_us: int
    fsync_avg_us: int
    fsync_recent_us: int
    """Median of the last writes, or the age of the present write if that is higher. 0: no recent write."""
    log_file_bytes: int
    disk_free_bytes: int
    disk_full: bool
    """Whether the cluster refuses commands that add data, because this node has little room."""
    clock_ms: int
    """Unix time by the clock of this node."""
    clock_step_ms: int
    """How far the cluster's time has followed a step of the clocks in the last ten minutes; 0: none."""
    data_differs: bool = False
    """The nodes have different data, and no majority has the same (`services/integrity/consistency_check.py`,
    `services/integrity/fingerprint_check.py`)."""
    unloadable_items: int = 0
    """Stored users, settings and function libraries that this node cannot load."""
    snapshot_index: Index
    """Last log entry that the state on disk contains; 0 if it contains none."""
    snapshot_term: Term
    snapshots_created: int
    """How often the state was written to disk since the start."""
    snapshots_received: int
    """How many snapshots of other nodes were installed since the start."""
    proxy_reqs: int
    """Batches that were sent to a leader on another node since the start."""
    proxy_outstanding_reqs: int
    """Batches that were sent to a leader and are not applied yet."""
    stall: str = ""
    """What this node cannot write, because its disk hangs: "log" or "state"."""
    long_commands: tuple[LongCommand, ...] = ()
    """The long write, and the oldest long reads of this node."""
    host_problems: tuple[str, ...] = ()
    link_failures: tuple[LinkFailure, ...] = ()
    """Also before the cluster has formed, when there are no members."""
    peer_tls: str = ""
    origin: int = 0
    ancestors: tuple[int, ...] = ()
    life: int = 0
    members_committed: bool = True
    imports: int = 0
    """Running imports, whose keys only their sources expire."""
    unready: str = ""
    """Why clients should not use this node; "" if it is ready."""
    standing: str = "serving"
    """Whether its group may serve keys: the name of a `Standing`, in lower case."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SnapshotStatus:
    """A state on this node's disk, for RAFT.SNAPSHOT LIST."""

    number: int
    """Its name in the data directory."""
    index: Index
    """Last log entry that it contains on disk."""
    term: Term
    time_ms: int
    """Time of that entry, Unix ms."""
    size_bytes: int
    sent_to: tuple[NodeId, ...]
    """Nodes that receive a snapshot of it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseSize:
    """One database that is not empty."""

    keys: int
    expires: int
    """Keys that have a TTL."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """Counters since the start of the process, or since CONFIG RESETSTAT."""

    commands: int = 0
    connections: int = 0
    """Accepted connections, closed ones included."""
    rejected: int = 0
    """Connections refused because of `max_clients`."""
    input_bytes: int = 0
    output_bytes: int = 0
    peer_input_bytes: int = 0
    """Received from other nodes."""
    peer_output_bytes: int = 0
    """Sent to other nodes."""
    evicted_bytes: int = 0
    """What the row cache has dropped. The keys are still on disk."""
    expired_keys: int = 0
    """Keys that this node has deleted, or taken fields from, because they expired."""
    expired_fields: int = 0
    """Fields of hashes that this node has deleted because they expired."""
    turns: int = 0
    turns_us: int = 0
    query_limit_closes: int = 0
    """Connections closed because of a request that was too long."""
    output_limit_closes: int = 0
    """Connections closed because of unread replies or messages."""
    hits: int = 0
    """Keys that reads of this node's clients have found."""
    misses: int = 0
    """Keys that these reads have not found."""

    def since(self, before: Counters) -> Counters:
        """Return how much has been counted since an earlier moment."""
        return Counters(
            **{field.name: getattr(self, field.name) - getattr(before, field.name) for field in fields(self)}
        )


def node_status(node: ConsensusNode[Any], host_bytes: int) -> NodeStatus:
    """Return the status of a node and of the cluster, as this node knows it."""
    replica = node.replica
    state = replica.status()
    raft = state.raft
    log = node.log_store.status()
    peers = node.network.status()
    members = _members(raft, peers, replica)
    leader_id = NOBODY if state.removed else raft.leader  # It would never hear of the next one.
    leader = next((member.client for member in members if member.id == leader_id), None)
    is_ready, reason = replica.readiness.check()
    problems = (
        (DNS, node.names.problems()),
        (MEMORY, shortage(node.config, host_bytes)),
        (HARD_LINKS, node.lacks_hard_links),
    )
    return NodeStatus(
        node_id=node.node_id,
        replaces=node.log_store.identity().replaces,
        cluster_id=node.cluster_id,
        state=_node_state(node, state),
        membership=_membership(raft.configuration),
        next_node_id=next_id(raft.configuration, state.invited) if raft.configuration is not None else 1,
        role=raft.role,
        term=raft.term,
        leader_id=leader_id,
        leader_addr=leader,
        voted_for=raft.vote,
        first_index=raft.first_index,
        last_index=raft.last_index,
        last_term=raft.last_term,
        commit_index=raft.commit_index,
        applied_index=state.applied_index,
        feature_level=state.level,
        members=members,
        fsync_count=log.fsync_count,
        fsync_max_us=log.fsync_us_max,
        fsync_avg_us=log.fsync_us_total // max(1, log.fsync_count),
        fsync_recent_us=log.fsync_us_recent,
        log_file_bytes=log.size_bytes,
        disk_free_bytes=free_bytes_of(node.config.node.data_dir),
        disk_full=node.machine.is_disk_full(node.node_id),
        clock_ms=time.time_ns() // 1_000_000,
        clock_step_ms=node.replica.wall_offset.recent_step_ms(),
        snapshot_index=state.durable.index,
        snapshot_term=state.durable.term,
        snapshots_created=replica.counters.flushes,
        snapshots_received=replica.counters.snapshots_installed,
        proxy_reqs=replica.counters.forwards_sent,
        proxy_outstanding_reqs=0 if raft.role is Role.LEADER else state.outstanding,
        stall=state.stall,
        long_commands=tuple(long_commands_of(state)[:LONG_COMMANDS_SHOWN]),
        link_failures=tuple(_link_failure(peer) for peer in peers.values() if peer.cause),
        host_problems=tuple(name for name, found in problems if found),
        peer_tls=node.config.peer_tls,
        origin=raft.configuration.origin if raft.configuration is not None else 0,
        ancestors=raft.configuration.ancestors if raft.configuration is not None else (),
        life=replica.identity.nonce,
        members_committed=raft.configuration == state.applied_configuration,
        unready="" if is_ready else reason,
    )


def node_view(node: ConsensusNode[Any], status: NodeStatus) -> NodeView:
    """Return what a node reports about itself. Without a client port, it does not test its readiness."""
    return replace(
        view_of(status if node.replica.readiness.active else replace(status, unready="")),
        bad_entry=node.replica.status().suspect,
        held_level=node.config.cluster.feature_level_max,
        certificate_refusal=node.certificates.refusal if node.certificates else "",
        transfers=node.states.transfers(),
        expiring=node.certificates.expiring() if node.certificates else (),
    )


def view_of(status: NodeStatus) -> NodeView:
    """Return the part of a node's report that its status has."""
    return NodeView(
        id=status.node_id,
        address="",
        state=status.state.value,
        role=status.role.value,
        leader=status.leader_id,
        last_index=status.last_index,
        applied_index=status.applied_index,
        fsync_ms=status.fsync_recent_us / 1000,
        clock_ms=status.clock_ms,
        clock_step_ms=status.clock_step_ms,
        disk_free_bytes=status.disk_free_bytes,
        disk_full=status.disk_full,
        stall=status.stall,
        version=VERSION,
        data_differs=status.data_differs,
        unloadable_items=status.unloadable_items,
        imports=status.imports,
        standing=status.standing,
        unready=status.unready[: 2 * DETAIL_CHARACTERS_MAX],
        peers_down=tuple(member.id for member in status.members if not member.connected),
        long_commands=status.long_commands,
        link_failures=status.link_failures,
        host_problems=status.host_problems,
        peer_tls=status.peer_tls,
        origin=status.origin,
        level=status.feature_level,
        level_max=FEATURE_LEVEL,
    )


def long_commands_of(state: ReplicaStatus) -> list[LongCommand]:
    """Return the long write, and then the long reads, the oldest first."""
    write = state.long_write
    return [
        *([] if write is None else [LongCommand(WRITE, name_of(write.command), round(write.age_ms))]),
        *[LongCommand(READ, name_of(read.command), round(read.age_ms)) for read in state.long_reads],
    ]


def _members(
    raft: RaftStatus, peers: Mapping[NodeId, PeerStatus], replica: Replica
) -> tuple[MemberStatus, ...]:
    if raft.configuration is None:
        return ()
    progress = {peer.id: peer.match_index for peer in raft.peers}
    progress[raft.id] = raft.stable_index
    members = []
    for member in raft.configuration.members:
        peer = peers.get(member.id)
        age_s = peer.last_connect_age_s if peer is not None else -1.0
        members.append(
            MemberStatus(
                id=member.id,
                peer=member.peer,
                client=member.client,
                voter=raft.configuration.is_voter(member.id),
                becoming=_becoming(raft.configuration, member),
                match_index=progress.get(member.id),
                connected=member.id == raft.id or (peer is not None and peer.connected),
                conn_oks=peer.dial_oks if peer is not None else 0,
                conn_errors=peer.dial_errors if peer is not None else 0,
                last_conn_secs=int(age_s) if age_s >= 0 else None,
                problem=_problem_of(member.id, replica),
            )
        )
    return tuple(members)


def _problem_of(node_id: NodeId, replica: Replica) -> str:
    is_own = node_id == replica.identity.node_id
    is_ready = replica.readiness.is_ready if is_own else replica.health.is_ready(node_id)
    return replica.health.problem_of(node_id) or ("" if is_ready else UNREADY)


def cause_of(peer: PeerStatus) -> str:
    """Return why a link fails. A stopped container loses its name, and another may get its last address."""
    return Cause.DNS.value if peer.cause in OF_STRANGERS and RESOLVER.fails(peer.address) else peer.cause


def _link_failure(peer: PeerStatus) -> LinkFailure:
    cause = cause_of(peer)
    detail = peer.refusal[:DETAIL_CHARACTERS_MAX] if cause == Cause.REFUSED else ""
    return LinkFailure(peer.peer, cause, detail, unresolved=RESOLVER.fails(peer.address))


def _node_state(node: ConsensusNode[Any], state: ReplicaStatus) -> NodeState:
    if state.refused:
        return NodeState.REFUSED
    if state.state_is_wrong:
        return NodeState.DIVERGED
    if state.loading and node.replica.suspects.entry is None:
        return NodeState.LOADING
    if state.raft.configuration is not None:
        return NodeState.UP
    return NodeState.UNINITIALIZED if state.waiting else NodeState.JOINING


def _membership(configuration: Configuration | None) -> str:
    if configuration is None:
        return "none"
    if configuration.old_voters:
        return "joint"
    return "settled" if configuration.settled else "planned"


def _becoming(configuration: Configuration, member: Member) -> str:
    if configuration.settled:
        return ""
    target = {each.id: each for each in outcome_of(configuration)}
    if member.id not in target:
        return "removed"
    votes = configuration.is_voter(member.id)
    wanted = target[member.id].voter
    return "" if votes == wanted else "voter" if wanted else "learner"


def size_of(directory: Path) -> int:
    """Return the size of all files below `directory`. RocksDB may delete some of them meanwhile."""
    total = 0
    with contextlib.suppress(OSError), os.scandir(directory) as files:
        for file in files:
            with contextlib.suppress(OSError):
                total += size_of(Path(file)) if file.is_dir(follow_symlinks=False) else file.stat().st_size
    return total
