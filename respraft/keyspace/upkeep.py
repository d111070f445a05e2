"""Upkeep is the work after each log entry, outside any command: active expiry, and the work on indexes.

It has two limits, both in steps, so each node does the same part:

    a round       what follows one entry. At its limit, it ends after the present key
    a first try   for one document, or the expired fields of one hash. At its limit, the work is left

The state records what is left. The leader then proposes UPKEEP, a long write that does it in a worker
(`engine/long/upkeep.py`).
"""

from collections.abc import Callable
from typing import Final

from respraft.compat import NEW_CLUSTER
from respraft.costs import EXPIRED_BYTES_PER_STEP
from respraft.keyspace.rows.budget import NO_STEPS_MAX, OverBudget, RowBudget

META_EXPIRY_PAUSE: Final = b"keyspace/expiry-pause"

EXPIRY_PAUSE_MS: Final = 600_000
"""Active expiry pauses so long when it has failed, by the log's time."""

FIRST_TRY_STEPS: Final = 120_000
"""As many as the first try of a write has."""


class Upkeep:
    """All databases of a keyspace share this object."""

    def __init__(self, stored: bytes | None, budget: RowBudget) -> None:
        """Take what `encode` has returned."""
        self._budget: Final = budget
        self.paused_until_ms = int(stored or 0)
        """Of active expiry. 0: it runs. NEVER: its next round needs a worker."""
        self._is_stored = stored is not None
        self.compat = NEW_CLUSTER
        self.is_running = False
        self.now_ms = 0
        """The time of the running write or round."""
        self.watcher: Callable[[bytes, bytes], None] | None = None
        """`Keyspace.show_upkeep` for the database whose upkeep is running."""
        self.is_in_quarantine: Callable[[bytes, int], bool] | None = None
        """Takes the key of a document and `now_ms` (`engine/quarantine.py`)."""
        self._end = NO_STEPS_MAX

    @property
    def is_bounded(self) -> bool:
        """Whether the feature level has these limits."""
        return self.compat.bounds_upkeep

    def pause_until(self, time_ms: int) -> None:
        """Set `paused_until_ms`. This cannot be undone."""
        self.paused_until_ms, self._is_stored = time_ms, True

    def encode(self) -> bytes | None:
        """Return what a state must keep. None: expiry has never paused."""
        return b"%d" % self.paused_until_ms if self._is_stored else None

    def show(self, name: bytes = b"", key: bytes = b"") -> None:
        """Tell which index and document come next. Without a name, the work on an index has ended."""
        if self.watcher is not None:
            self.watcher(name, key)

    def avoids(self, key: bytes) -> bool:
        """Tell whether a document gets no first try."""
        return self.is_in_quarantine is not None and self.is_in_quarantine(key, self.now_ms)

    def allow(self, steps: int) -> None:
        """Let the round of expiry go on for so many steps."""
        self._end = self._budget.steps + steps if self.is_bounded else NO_STEPS_MAX

    def left(self, size: int = 0) -> int:
        """Charge that round for so many bytes that have expired. Return the steps that it has left."""
        self._end -= size // EXPIRED_BYTES_PER_STEP
        return self._end - self._budget.steps


class FirstTry:
    """A limit for some pieces of work together, within that of the running command."""

    def __init__(self, budget: RowBudget, more_steps: int = 0) -> None:
        self._budget: Final = budget
        self._left = FIRST_TRY_STEPS + more_steps

    def run[R](self, work: Callable[[], R]) -> R | None:
        """Return the result of some work, or None at the limit. Nothing is undone."""
        if self._left <= 0:
            return None
        budget = self._budget
        end, outer = budget.steps + self._left, budget.steps_max
        budget.steps_max = min(end, outer)
        try:
            return work()
        except OverBudget:
            if budget.steps <= end or outer < end:  # It is a limit of the command.
                raise
            budget.steps = end  # The last charge was for work that is not done.
            return None
        finally:
            budget.steps_max, self._left = outer, end - budget.steps


def within[R](limit: FirstTry | None, work: Callable[[], R]) -> R | None:
    """Return the result of some work. None: there is a limit, and it was reached."""
    return work() if limit is None else limit.run(work)
