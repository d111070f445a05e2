"""The identity of a replica, the kinds of its messages, and its status."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import msgspec

from respraft.compat import FEATURE_LEVEL
from respraft.raft.configuration import Configuration
from respraft.raft.message import Index, Message, NodeId, SnapshotPoint
from respraft.raft.status import RaftStatus
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.message import (
    AdminRequest,
    AdminResponse,
    BusMessage,
    ForwardRefusal,
    ForwardRequest,
    HealthReport,
    SuspectReport,
    TransferRequest,
    WorkerReport,
)
from respraft.replica.state_machine import Command

ReplicaMessage = (
    Message
    | ForwardRequest
    | ForwardRefusal
    | AdminRequest
    | AdminResponse
    | TransferRequest
    | WorkerReport
    | SuspectReport
    | HealthReport
    | BusMessage
)
Outgoing = tuple[NodeId, ReplicaMessage]


class Identity(msgspec.Struct, frozen=True):
    """Identifies a process of a node."""

    node_id: NodeId
    incarnation: int  # Of the data directory.
    start_counter: int  # Of the process in that directory.
    nonce: int  # Identifies this process's session (`membership/rollback_check.py`).
    level: int = FEATURE_LEVEL  # The feature level that this process supports.


class LongWriteStatus(msgspec.Struct, frozen=True):
    """The long entry in front of which a replica waits (`gate.py`)."""

    index: Index
    command: Command
    database: int
    age_ms: float


class LongReadStatus(msgspec.Struct, frozen=True):
    """A read that runs in a worker of this node, or waits for one (`reads/long_reads.py`)."""

    command: Command
    database: int
    age_ms: float


_OUTCOMES: Final = {
    Ruling.KEEP.name: "has stopped some nodes, but another one has executed it. They copy its data",
    Ruling.DROP.name: "has stopped all nodes, and was dropped. No client had got its result",
    Ruling.SKIP.name: "was dropped with RAFT.SKIP. Its writes may have been acknowledged",
}


@dataclass(frozen=True, slots=True)
class SuspectStatus:
    """An entry in which a node has hung or crashed (`bad_entries/`). It is a part of `NodeView`."""

    index: int
    term: int
    work: str
    """See `Blame.work`."""
    user: str
    ruling: str = ""
    is_waiting: bool = False
    """This node has not applied it."""
    has_failed: bool = False
    """It is no false alarm: workers have failed in it, too."""
    silent: tuple[int, ...] = ()
    """The members that prevent a ruling, because they say nothing."""
    unsure: tuple[int, ...] = ()
    """Those that prevent it, because they may have shown the result."""

    @property
    def outcome(self) -> str:
        """What its ruling means."""
        return _OUTCOMES.get(self.ruling, "has no ruling")

    def __str__(self) -> str:
        about = ", ".join(filter(None, [self.work, self.user and f"user {self.user}"]))
        return f"log entry {self.index}" + (f" ({about})" if about else "")


class ReplicaStatus(msgspec.Struct, frozen=True):
    """The state of a replica at one moment."""

    raft: RaftStatus
    applied_index: Index
    durable: SnapshotPoint  # Up to here, the state on disk survives a crash without the log.
    log_time_ms: int  # Time of the last applied entry.
    session: Index  # 0: no session is open.
    outstanding: int  # Batches of this node's clients that were sent to a leader and are not applied.
    refused_total: int  # Batches that were refused before they were sent to a leader.
    lost_total: int  # Batches whose clients were told that the outcome is unknown.
    in_flight_bytes: int
    transfers_begun: int  # Since the start.
    transfers_done: int  # How many of them ended with another leader.
    skew_ms: float  # Largest difference between a known clock and the median.
    loading: bool
    state_is_wrong: bool  # Included in `loading`. The node waits for a snapshot (`Snapshots.state_is_wrong`).
    refused: str | None  # Why the cluster refuses this node.
    removed: bool  # The node was removed from its cluster.
    waiting: bool  # The node belongs to no cluster and does not know one.
    applied_configuration: Configuration | None
    level: int  # The feature level of the cluster.
    invited: tuple[NodeId, ...]  # Nodes that this leader tries to reach in order to add them.
    long_write: LongWriteStatus | None = None
    long_reads: Sequence[LongReadStatus] = ()
    stall: str = ""  # What cannot be written: "log" or "state" (`health.py`).
    suspect: SuspectStatus | None = None
