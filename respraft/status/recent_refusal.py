"""Remembers that a node has just refused its clients. So the status sees refusals whatever their cause."""

from collections.abc import Callable
from typing import Final

from respraft.replica.answer import Refusal

LASTS_S: Final = 10.0
"""How long a refusal counts. A client that waits for each TIMEOUT gets the next one sooner."""

BUSY_LASTS_S: Final = 2.0
"""The same for BUSY, which comes at once, and while other writes succeed."""

_OF_WRITES: Final = (Refusal.BUSY, Refusal.LONG_WRITE, Refusal.NO_LEADER, Refusal.OUTCOME_UNKNOWN)
"""Refusals that do not follow from the state of the node."""


class RecentRefusal:
    def __init__(self, monotonic_s: Callable[[], float], progress: Callable[[], object]) -> None:
        """Begin without a refusal.

        Args:
            monotonic_s: The clock.
            progress: Returns a value that changes when a write of this node succeeds, or the leader changes.
        """
        self._monotonic_s = monotonic_s
        self._progress = progress
        self._last: tuple[Refusal, float, object] | None = None

    def note(self, refusal: Refusal) -> None:
        """Note that a client gets this refusal."""
        if refusal in _OF_WRITES:
            self._last = refusal, self._monotonic_s(), self._progress()

    @property
    def name(self) -> str:
        """The name of the refusal that the next client must expect, or ""."""
        if self._last is None:
            return ""
        refusal, at_s, progress = self._last
        age_s = self._monotonic_s() - at_s
        if refusal is Refusal.BUSY:
            return refusal.name if age_s < BUSY_LASTS_S else ""
        return refusal.name if age_s < LASTS_S and progress == self._progress() else ""
