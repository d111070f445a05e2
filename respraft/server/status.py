"""The status of a node, as RAFT.STATUS, INFO and the health checks show it.

The functions read the status of the replica, the network and the storage when they are called, and change
nothing.
"""

import contextlib
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from respraft.node.node import ConsensusNode
from respraft.peer.interface import PeerStatus
from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import RaftStatus, Role
from respraft.replica.changes import next_id, outcome_of
from respraft.replica.replica import Replica
from respraft.replica.status import ReplicaStatus
from respraft.server.disk import free_bytes_of
from respraft.server.local.status import MemberStatus, NodeState, NodeStatus, SnapshotStatus

READY_ENTRIES_MAX: Final = 1000
"""A node with more committed entries that are not applied is not ready, because its reads would wait."""


def node_status(
    node: ConsensusNode[Any], *, data_differs: bool = False, unloadable_items: int = 0
) -> NodeStatus:
    """Return the status of a node and of the cluster, as this node knows it."""
    replica = node.replica
    state = replica.status()
    raft = state.raft
    log = node.log_store.status()
    members = _members(raft, node.network.status(), node.node_id)
    leader = next((member.client for member in members if member.id == raft.leader), None)
    return NodeStatus(
        node_id=node.node_id,
        replaces=node.log_store.identity().replaces,
        cluster_id=node.cluster_id,
        state=_node_state(node, state),
        membership=_membership(raft.configuration),
        next_node_id=next_id(raft.configuration, state.invited) if raft.configuration is not None else 1,
        role=raft.role,
        term=raft.term,
        leader_id=raft.leader,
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
        disk_full=node.machine.is_short(node.node_id),
        clock_ms=time.time_ns() // 1_000_000,
        data_differs=data_differs,
        unloadable_items=unloadable_items,
        snapshot_index=state.durable.index,
        snapshot_term=state.durable.term,
        snapshots_created=replica.counters.flushes,
        snapshots_received=replica.counters.snapshots_installed,
        proxy_reqs=replica.counters.forwards_sent,
        proxy_outstanding_reqs=0 if raft.role is Role.LEADER else state.outstanding,
    )


def snapshots(node: ConsensusNode[Any]) -> list[SnapshotStatus]:
    """Return the snapshots that a node keeps."""
    durable = node.replica.status().durable
    return [
        SnapshotStatus(
            number=node.states.number,
            index=durable.index,
            term=durable.term,
            time_ms=durable.time_ms,
            size_bytes=size_of(node.states.path),
            sent_to=node.states.sending,
        )
    ]


def readiness(replica: Replica) -> tuple[bool, str]:
    """Return whether clients should use this node, and the reason in one line."""
    state = replica.status()
    raft = state.raft
    if state.refused:
        return False, f"refused by the cluster: {state.refused}"
    if state.state_is_wrong:
        return False, "its data differs from that of the majority; waits for the data of the leader"
    if state.loading:
        return False, f"replaying the log: {state.applied_index} of {raft.commit_index} entries applied"
    if raft.configuration is None:
        if state.waiting:
            return False, "belongs to no cluster; waits for RAFT.CLUSTER INIT or RAFT.CLUSTER JOIN"
        return False, "the cluster has not formed yet; its first start needs all members"
    if raft.leader == NOBODY:
        return False, "no leader is known"
    if raft.commit_term < raft.term:
        return False, f"does not know yet which entries are committed in term {raft.term}"
    if raft.commit_index - state.applied_index > READY_ENTRIES_MAX:
        return False, f"behind: {state.applied_index} of {raft.commit_index} entries applied"
    return True, f"ready: node {raft.id} is {raft.role} in term {raft.term}"


def _members(
    raft: RaftStatus, peers: Mapping[NodeId, PeerStatus], node_id: NodeId
) -> tuple[MemberStatus, ...]:
    if raft.configuration is None:
        return ()
    progress = {peer.id: peer.match_index for peer in raft.peers}
    progress[node_id] = raft.stable_index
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
                connected=member.id == node_id or (peer is not None and peer.connected),
                conn_oks=peer.dial_oks if peer is not None else 0,
                conn_errors=peer.dial_errors if peer is not None else 0,
                last_conn_secs=int(age_s) if age_s >= 0 else None,
            )
        )
    return tuple(members)


def _node_state(node: ConsensusNode[Any], state: ReplicaStatus) -> NodeState:
    if state.refused:
        return NodeState.REFUSED
    if state.state_is_wrong:
        return NodeState.DIVERGED
    if state.loading:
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
    for path in directory.rglob("*"):
        with contextlib.suppress(OSError):
            total += path.stat().st_size
    return total
