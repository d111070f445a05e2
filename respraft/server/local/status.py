"""Copies of the state of a node at one moment, for local commands."""

from dataclasses import dataclass, fields
from enum import StrEnum

from respraft.raft.message import Index, NodeId, Term
from respraft.raft.ready import Role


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
    """Median of the last writes, or the age of the present write if that is higher. 0: no write lately."""
    log_file_bytes: int
    disk_free_bytes: int
    disk_full: bool
    """Whether the cluster refuses commands that add data, because this node has little room."""
    clock_ms: int
    """Unix time by the clock of this node."""
    data_differs: bool
    """The nodes have different data, and no majority has the same (`comparing.py`, `divergence.py`)."""
    unloadable_items: int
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
    """Keys that have a deadline."""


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
    """Keys that this node has deleted, or taken fields from, because of their deadlines."""
    hits: int = 0
    """Keys that reads of this node's clients have found."""
    misses: int = 0
    """Keys that these reads have not found."""

    def since(self, before: "Counters") -> "Counters":
        """Return how much has been counted since an earlier moment."""
        return Counters(
            **{field.name: getattr(self, field.name) - getattr(before, field.name) for field in fields(self)}
        )
