"""What the turns of a replica return, count and measure."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from respraft.raft.message import NodeId
from respraft.raft.ready import LogWrite
from respraft.replica.answer import Answer
from respraft.replica.state_machine import Effect
from respraft.replica.status import Outgoing


class Output:
    """The first result of a turn. It does not depend on what is applied, and other nodes wait for it."""

    def __init__(self, messages: list[Outgoing], write: LogWrite | None) -> None:
        self.messages = messages
        """Send these now."""
        self.write = write
        """Start this now. No other write is in flight."""


class Applied:
    """The second result of a turn, after committed entries have been applied."""

    def __init__(
        self,
        answers: list[Answer],
        applied: int,
        effects: Sequence[Effect],
        effects_missed: bool,
        again: bool,
        hold_ms: float,
        flush: Callable[[], None] | None,
        snapshots: list[NodeId],
        peers: dict[NodeId, str] | None,
    ) -> None:
        self.answers = answers
        self.applied = applied
        """Number of applied entries."""
        self.effects = effects
        """Of these entries. Deliver them after `answers`."""
        self.effects_missed = effects_missed
        """A snapshot has replaced the state, so effects of some entries are unknown."""
        self.again = again
        """Take another turn soon, even without new input."""
        self.hold_ms = hold_ms
        """Commands wait (`window.py`, `lookahead.py`). Take a turn after this time. 0: none wait."""
        self.flush = flush
        """Call this on another thread, then `Snapshots.flushed`."""
        self.snapshots = snapshots
        """Send each of them a snapshot, then call `Snapshots.ended`."""
        self.peers = peers
        """Connect to exactly these nodes from now on; None: no change."""


@dataclass
class ReplicaCounters:
    """Totals since the start, for metrics."""

    commands_applied: int = 0
    own_batches: int = 0
    own_commands: int = 0  # Writes of this node's clients that were applied.
    batches_skipped: int = 0
    forwards_sent: int = 0
    forwards_refused: int = 0
    barriers_asked: int = 0
    reads_answered: int = 0
    reads_stale: int = 0  # Included in `reads_answered`.
    reads_at_entry: int = 0  # Reads that needed a log entry because a key had expired.
    flushes: int = 0  # Completed flushes of the state.
    snapshots_installed: int = 0
    replies_lost: int = 0  # Bundles of this node's clients that a snapshot contained.


@dataclass
class Samples:
    """Measurements for histograms since the last `take`."""

    batch_ms: list[float]  # From the oldest command of each own batch to its answer.
    batch_commands: list[int]  # Writes in each of them.
    barrier_ms: list[float]  # From asking for each read barrier to its confirmation.

    def take(self) -> Samples:
        """Return the measurements and begin new ones."""
        taken = Samples(self.batch_ms, self.batch_commands, self.barrier_ms)
        self.batch_ms, self.batch_commands, self.barrier_ms = [], [], []
        return taken
