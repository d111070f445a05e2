"""What `RaftNode.status` returns."""

from dataclasses import dataclass

from respraft.raft.configuration import Configuration
from respraft.raft.message import Index, NodeId, SnapshotPoint, Term
from respraft.raft.ready import Role


@dataclass(slots=True)
class PeerStatus:
    """What a leader knows about one peer."""

    id: NodeId
    match_index: Index
    next_index: Index
    probing: bool
    """The leader looks for the last entry that both logs share. It streams entries after it has found it."""
    snapshot: bool
    """The peer needs entries that the log no longer has, so it gets a snapshot."""
    hint_index: Index
    """For a peer that gets a snapshot: the end of its log in its last answer."""
    in_flight: int
    """Number of unanswered appends."""
    heard_ticks_ago: int
    round_trip_ms: float
    """From the last answered heartbeat to its answer. Infinite: no answer yet."""


@dataclass(slots=True)
class RaftStatus:
    """A copy of one node's state for people, metrics and tests."""

    id: NodeId
    role: Role
    term: Term
    vote: NodeId
    leader: NodeId
    base: SnapshotPoint
    """The last entry that was removed from the log. All zero: none was removed yet."""
    first_index: Index
    last_index: Index
    last_term: Term
    stable_index: Index
    """The last index on disk. 0 while a received snapshot replaces the log."""
    commit_index: Index
    applied_index: Index
    configuration: Configuration | None
    peers: tuple[PeerStatus, ...]
    """Sorted by id. Empty unless this node leads."""
    reads_waiting: int
    transfer_to: NodeId
    """The node that this leader is transferring leadership to, or NOBODY."""
    clock_skew_ms: int
    """Largest distance of a voter's wall clock from the median. 0 unless this node leads."""
