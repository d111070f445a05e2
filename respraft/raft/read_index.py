"""Reads without a log entry. The leader proves that it still leads, once for all waiting reads.

A leader may have been replaced without knowing it. So it notes its commit index and sends a *round* of
heartbeats. When a majority has echoed this round or a later one, no other leader can have committed anything
beyond this index before the round was sent (Raft dissertation, section 6.4). The reads may run on a node that
has applied this index.

* A read joins only a round that is sent after the read arrived. `take_ready()` sends the rounds, so all reads
  of one turn share a round.
* Without distance, one round for reads is in progress at a time. Reads that arrive meanwhile wait for the
  next one. Periodic heartbeats are rounds, too, so a lost round is repeated.
* With distance, a round leaves at once. The nodes pace their requests (`replica/window.py`).
* A round for reads goes only to the fast majority (`leader.py`). If an answer takes too long, the next tick
  sends a round to everybody.
* Reads wait until the leader has committed an entry of its own term. Before that, its commit index may lack
  entries that earlier leaders have confirmed to clients.

**Reads on other nodes.** A node asks the leader with a `ReadIndexRequest`. This request also counts as an
echo: its sender was still in the leader's term after the reads had arrived. If the leader and this sender are
a majority, as in a cluster of three, no round is needed. Nobody else can have been elected before the request
was made, so the leader's commit index includes everything that clients were told by then. In larger clusters
these reads wait in the same queue.

This module keeps the queue. `leader.py` sends the rounds and counts the echoes.
"""

from collections import deque
from typing import Final, TypeAlias

from respraft.raft.message import Index, NodeId

Reader: TypeAlias = tuple[NodeId, object]
"""The node that asked (NOBODY: this node itself), and the token that the answer carries."""

ROUNDS_MAX: Final = 64
"""Rounds for reads that are in progress at a time, if the voters are apart."""


class ReadIndex:
    """The waiting reads of a leader. Empty on every other node."""

    def __init__(self) -> None:
        self.round = 0
        """Number of the last round. It grows as long as the process runs, so an old echo never counts for a
        new round."""
        self._waiting: list[Reader] = []
        self._under_way: deque[tuple[int, Index, list[Reader]]] = deque()

    def __len__(self) -> int:
        return len(self._waiting) + sum(len(readers) for _, _, readers in self._under_way)

    @property
    def waiting(self) -> bool:
        """Whether reads wait for a round that is not sent yet."""
        return bool(self._waiting)

    def wants_round(self, *, overlaps: bool) -> bool:
        """Whether reads wait for a new round, and need not wait for the earlier ones."""
        return bool(self._waiting) and len(self._under_way) < (ROUNDS_MAX if overlaps else 1)

    @property
    def under_way(self) -> bool:
        """Whether reads wait for echoes."""
        return bool(self._under_way)

    def add(self, asker: NodeId, token: object) -> None:
        """Add a read. It waits for a round that is not sent yet."""
        self._waiting.append((asker, token))

    def take_waiting(self) -> list[Reader]:
        """Remove and return the reads that wait for a new round. The caller answers them."""
        readers, self._waiting = self._waiting, []
        return readers

    def begin_round(self, commit_index: Index | None) -> int:
        """Begin a round and return its number.

        All waiting reads join it and may run at `commit_index`. None: no entry of this term is committed yet,
        so the round is only a heartbeat.
        """
        self.round += 1
        if self._waiting and commit_index is not None:
            self._under_way.append((self.round, commit_index, self._waiting))
            self._waiting = []
        return self.round

    def confirm(self, acked_round: int) -> list[tuple[Reader, Index]]:
        """Return the reads whose round a majority has echoed, each with its index."""
        confirmed: list[tuple[Reader, Index]] = []
        while self._under_way and self._under_way[0][0] <= acked_round:
            _, index, readers = self._under_way.popleft()
            confirmed += [(reader, index) for reader in readers]
        return confirmed

    def give_up(self) -> list[Reader]:
        """Remove and return all reads in the order of their arrival, because this node leads no longer."""
        readers = [reader for _, _, group in self._under_way for reader in group] + self._waiting
        self._under_way.clear()
        self._waiting = []
        return readers
