"""The campaign timeout: how long a candidate waits for its votes where disks or the network are slow.

The *election timeout* says when a node without a leader campaigns, and is fixed. If elections had to end
within it, a cluster whose syncs take longer would never have a leader. So a candidate also waits for the
voters that have granted its pre-vote, because they are alive. It waits at most for the longer of these times:

* A multiple of the time that its own vote took to reach the disk. So if all disks are equally slow, the first
  election succeeds.
* The backoff. It begins with the third term in a row that has no leader, doubles with each further one, and
  ends when a leader is known.

A long campaign timeout costs nothing once the fault is over, because the wait ends with the last answer.
Voters keep their election timeout, so a candidate that dies is replaced when that ends.

Safety depends on none of these times.
"""

from collections.abc import Iterable
from typing import Final

from respraft.config import TICK_MS
from respraft.raft.message import NodeId

CAMPAIGN_MS_MAX: Final = 10_000
"""The bound of all times here."""

ORDINARY_TERMS: Final = 2
"""So many terms in a row may lack a leader without a backoff. A split vote is no sign of a slow cluster."""

WRITES_PER_VOTE: Final = 3
"""A voter may have to finish one write before it can write its vote. The third one is a reserve."""


class Backoff:
    """The times of one node's elections, in ticks."""

    def __init__(self, election_ticks: int) -> None:
        self.ticks = 0
        """The present backoff."""
        self._election_ticks = election_ticks
        self._terms = 0  # Entered since a leader was known.
        self._awaited: list[NodeId] = []  # The voters from which this candidate expects an answer.
        self._began_tick = 0  # When it entered its term.
        self._asked_tick = 0  # When its requests left.
        self._end_tick = 0  # When it stops waiting.

    def count_term(self) -> None:
        """Note that a new term begins."""
        self._terms += 1
        if self._terms > ORDINARY_TERMS:
            self.ticks = _bounded(2 * max(self.ticks, self._election_ticks))

    def reset(self) -> None:
        """Note that a leader is known."""
        self._terms = self.ticks = 0

    def begin(self, tick: int, awaited: Iterable[NodeId]) -> None:
        """Note that this node becomes a candidate, and who will answer it."""
        self._began_tick = self._asked_tick = self._end_tick = tick
        self._awaited = list(awaited)

    def asked(self, tick: int) -> None:
        """Note that the candidate's own vote is on disk, so that its requests leave."""
        self._asked_tick = tick
        self._end_tick = tick + _bounded(max(self.ticks, WRITES_PER_VOTE * (tick - self._began_tick)))

    def answered(self, voter: NodeId) -> bool:
        """Note an answer to the candidate. Return whether it was the last one that it expected."""
        if voter not in self._awaited:
            return False
        self._awaited.remove(voter)
        return not self._awaited

    def awaits_votes(self, tick: int) -> bool:
        """Whether the candidate goes on waiting, whatever its election timeout says."""
        return tick < self._end_tick and bool(self._awaited)

    def twice_the_answers(self, tick: int) -> int:
        """Return twice the time since the candidate's requests left."""
        return _bounded(2 * (tick - self._asked_tick))


def _bounded(ticks: int) -> int:
    return min(ticks, CAMPAIGN_MS_MAX // TICK_MS)
