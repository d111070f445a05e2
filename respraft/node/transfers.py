"""The progress and the failures of the snapshots that a node sends, as `respraft status` shows them.

And how long a node keeps the files of a snapshot that it has received in part.
"""

from dataclasses import dataclass
from typing import Final

from respraft.raft.message import Index, NodeId
from respraft.replica.status import ReplicaStatus

KEPT_S: Final = 3600.0
"""How long a running node keeps the files of an interrupted transfer if no other one begins."""

SPEED_S: Final = 15.0
"""The time that is left follows from the speed in the last one or two such periods."""

IN_A_ROW_S: Final = 10.0
"""If a peer has needed no snapshot for so long, its earlier failures are forgotten."""

FAILURE_CHARACTERS_MAX: Final = 500


@dataclass(frozen=True, slots=True)
class Interrupted:
    """A transfer to this node whose files wait for the next one."""

    number: int
    """Of the state in which they are."""
    index: Index
    """The last entry of its snapshot. After a restart: the first one that the log lacks."""
    since_s: float

    def why_over(self, status: ReplicaStatus, now_s: float, *, is_disk_short: bool) -> str:
        """Return why the files must go, or "". A node that has become the leader has caught up."""
        if status.applied_index >= self.index and not status.state_is_wrong:
            return "this node has caught up without them"
        if status.removed:
            return "this node was removed"
        if is_disk_short:
            return "less than storage.free_bytes_min is free"
        return f"no node has sent a snapshot for {KEPT_S:.0f} s" if now_s - self.since_s >= KEPT_S else ""


@dataclass(frozen=True, slots=True)
class TransferStatus:
    """A part of `NodeView`."""

    peer: int
    sent_bytes: int = 0
    """With those that the peer had kept, as far as they are compared."""
    size_bytes: int = 0
    """0: nothing is being sent at present."""
    left_ms: int | None = None
    """None: there is no speed to tell it by."""
    failure: str = ""
    """Why the last attempt has failed."""


class Transfer:
    """The attempts to send one peer a snapshot. Times are monotonic."""

    def __init__(self, peer: NodeId) -> None:
        self.peer = peer
        self.failures = 0
        """In a row."""
        self.obstacle = ""
        """Why the present attempt must stop."""
        self._failure = ""
        self._size = self._position = 0
        self._ended_s = 0.0
        self._older = self._newer = (0.0, 0)  # Times with their positions.

    def prepare(self, now_s: float) -> None:
        """Note that an attempt is due."""
        self.obstacle = ""
        if now_s - self._ended_s > IN_A_ROW_S:
            self.failures, self._failure = 0, ""

    def begin(self, size: int, now_s: float) -> None:
        """Note that a snapshot is offered."""
        self._size, self._position = size, 0
        self._older = self._newer = now_s, 0

    def advance(self, position: int, now_s: float) -> None:
        """Note how many bytes have arrived."""
        if position < self._position:  # The peer has restarted.
            self.begin(self._size, now_s)
        self._position = position
        if now_s - self._newer[0] >= SPEED_S:
            self._older, self._newer = self._newer, (now_s, position)

    def failed(self, reason: str, now_s: float) -> None:
        """Note that the attempt was in vain."""
        self.failures += 1
        self._failure = reason[:FAILURE_CHARACTERS_MAX]
        self.end(now_s)

    def end(self, now_s: float) -> None:
        """Note that the attempt is over."""
        self._size, self._position, self._ended_s = 0, 0, now_s

    def status(self, now_s: float) -> TransferStatus:
        """Return the progress."""
        since_s, before = self._older
        moved, left = self._position - before, self._size - self._position
        left_ms = round(1000 * (now_s - since_s) * left / moved) if moved > 0 else None
        return TransferStatus(self.peer, self._position, self._size, left_ms, self._failure)
