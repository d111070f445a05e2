"""Decides where the reads of a log entry run, once they are too much work for the event loop.

Such a read must see the earlier writes of its pipeline, and none of the later ones. But all nodes execute
these writes in the same entry, so the entry cannot wait. A read that does not fit

* runs in a later turn, if no write of its own client follows it,
* or else in a worker, together with the further reads of its client. The state is copied once, at the first
  such read. The worker repeats the writes from there on, with the reads between them (`long/reads.py`).

The first read that reaches a limit for work may be a runaway, so its client has a worker of its own. All
other clients share one.
"""

from collections.abc import Callable, Sequence
from typing import Final

from respraft.engine.calls import Calls
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.state_machine import AttachedRead, Pipeline
from respraft.storage.state_batches import Step


class StateCopy:
    """The state in front of a command: what the store has, and the changes in memory."""

    def __init__(self, keyspace: Keyspace, writes_done: int) -> None:
        self.buffered: Final[Callable[[], Step]] = keyspace.flusher.copy_changes()
        self.writes_done: Final = writes_done
        """It has so many writes of the entry."""
        self.written_bytes: Final = keyspace.written_bytes


class EntryReads:
    """The reads of one entry. A *place* is the index of a read among them."""

    def __init__(
        self,
        keyspace: Keyspace,
        writes: Calls,
        reads: Calls,
        attached: Sequence[AttachedRead],
        pipelines: Sequence[Pipeline],
    ) -> None:
        """Without pipelines, all reads count as those of one client that writes after them."""
        self.writes: Final = writes
        self.reads: Final = reads
        self.positions: Final = [read[0] for read in attached]
        """For each read, the number of writes before it."""
        self.copy: StateCopy | None = None
        self.of_long_client: Final[list[int]] = []
        """The places of the reads for one worker."""
        self.of_others: Final[list[int]] = []
        """Those for the other worker."""
        self.postponed: Final[list[int]] = []
        self._keyspace: Final = keyspace
        self._clients: Final = _clients_of(pipelines, len(attached))
        self._client = -1  # Its index in `_clients`.
        self._end = self._start = self._writes = self._writes_end = 0  # Of the present client.
        self._worker: list[int] | None = None  # Has reads of the present client.
        self.is_postponed = False
        """An earlier read of the present client runs in a later turn."""

    def go_to(self, place: int) -> None:
        """Make the client of a read the present one."""
        while place >= self._end:
            self._client += 1
            self._writes, reads = self._clients[self._client]
            self._start, self._end = self._end, self._end + reads
            self._writes_end += self._writes
            self._worker, self.is_postponed = None, False

    def has_left_some_before(self, place: int) -> bool:
        """Tell whether an earlier read of the same client has not run. Then no later one runs here."""
        self.go_to(place)
        return self._worker is not None or self.is_postponed

    def postpone(self, place: int) -> bool:
        """Let a read run in a later turn, if that is possible. A client gets at least one reply."""
        if self.positions[place] < self._writes_end or not (self._writes or place > self._start):
            return False
        self.is_postponed = True
        self.postponed.append(place)
        return True

    def give_to_worker(self, place: int, *, is_long: bool) -> None:
        """Let a read run in a worker. `is_long`: it is the first that has reached a limit for work."""
        if self.copy is None:
            self.copy = StateCopy(self._keyspace, self.positions[place])
        if self._worker is None:
            self._worker = self.of_long_client if is_long else self.of_others
        self._worker.append(place)


def _clients_of(pipelines: Sequence[Pipeline], reads: int) -> list[tuple[int, int]]:
    """Return how many writes and reads each client has."""
    return [(len(each.writes), len(each.reads)) for each in pipelines] or [(1 << 30, reads)]
