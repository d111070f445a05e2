"""Keeps a worker process running for a log entry that is too slow or risky for the event loop.

The gate (`gate.py`) and the suspects (`bad_entries/`) both use this. They decide what a failure means.
"""

from collections.abc import Callable
from typing import Final

from respraft.raft.message import Entry
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.state_machine import FAILURES, Run, Verdict
from respraft.worker.interface import TaskState

ATTEMPTS_MAX: Final = 3
"""Workers that a node starts for one entry without a pause. If all fail and the entry is kept, the node asks
for a snapshot."""

RETRY_MS: Final = 1000.0
RETRY_MS_MAX: Final = 60_000.0
"""It goes on trying, because no other node may have a snapshot with the entry. The pause doubles each
time."""

DOUBLINGS_MAX: Final = 6
"""If workers end their node, the pause begins with `RETRY_MS_MAX`, and doubles so often."""

PAUSE_MS: Final = 1000.0
"""If two turns are further apart, the host was paused. The rest of that time does not count for a worker."""

STARVED_SHARE: Final = 2 / 3
STARVED_MS_MAX: Final = 10_000.0
"""A worker has starved if it was busy for less than this share of its time, and less than this. Without the
second limit, upkeep that hangs would come again for ever on a crowded host."""


class WorkerClock:
    """Measures for how long a worker runs. The time for copying the state does not count."""

    def __init__(self) -> None:
        self.elapsed_ms = 0.0
        self.busy_ms = 0.0
        """The part of it in which the worker did not wait for its host. Only this can show a defect."""
        self._looked_ms: float | None = None

    def look(self, run: Run, now_ms: float) -> TaskState:
        """Return the state of the worker. Call this once per turn."""
        state = run.state
        if self._looked_ms is not None:
            self.elapsed_ms += min(now_ms - self._looked_ms, PAUSE_MS)
            self.busy_ms = min(self.elapsed_ms, run.busy_ms)
        self._looked_ms = now_ms if state is TaskState.RUNNING else None
        return state

    def verdict(self, timeout_ms: int) -> Verdict | None:
        """Return why a running worker must stop, if its time is over."""
        if self._looked_ms is None or self.elapsed_ms < timeout_ms:
            return None
        has_starved = self.busy_ms < min(STARVED_SHARE * timeout_ms, STARVED_MS_MAX)
        return Verdict.STARVED if has_starved else Verdict.TIMED_OUT


class Supervisor[R: Run]:
    """The workers of one entry, one after the other."""

    def __init__(self, entry: Entry, begin: Callable[[], R], deaths: Deaths) -> None:
        """Begin without a worker. `begin` starts one."""
        self.run: R | None = None
        """The present worker. None: there has been none, or the last one has failed."""
        self.state = TaskState.PREPARING
        """Of the last worker, at the last `look`."""
        self.clock = WorkerClock()
        self.failures = 0
        self.is_overdue = False
        """A worker has taken too long. It goes on."""
        self._has_seen_failure = False  # In this process.
        self._entry = entry
        self._begin = begin
        self._deaths = deaths
        self._retry_ms = 0.0
        self._has_given_up = False

    def hold_back(self, now_ms: float) -> None:
        """Count the workers that have died together with this node as failures, if there are too many.

        The next one may end the node again. So it waits long enough for a verdict, a ruling or a snapshot.
        """
        deaths = self._deaths.in_entry(self._entry)
        if deaths >= ATTEMPTS_MAX:
            self.state, self.failures = TaskState.DIED, deaths
            self._retry_ms = now_ms + RETRY_MS_MAX * (1 << min(deaths - ATTEMPTS_MAX, DOUBLINGS_MAX))

    def start(self, now_ms: float) -> bool:
        """Start a worker, unless there is one, or the pause after a failure lasts. Tell whether it did."""
        if self.run is not None or (self.failures and now_ms < self._retry_ms):
            return False
        self._deaths.underway.set_entry(self._entry.index, self._entry.term)
        self.run, self.clock = self._begin(), WorkerClock()
        self.state = TaskState.PREPARING
        return True

    def look(self, now_ms: float) -> bool:
        """Update `state` and `clock`. Return True, once for each worker, if it has failed."""
        if self.run is None:
            return False
        self.state = self.clock.look(self.run, now_ms)
        if self.state is TaskState.DONE:
            self._deaths.underway.set_entry(0, 0)
        if self.state not in FAILURES:
            return False
        self.close()
        self.failures, self._has_seen_failure = self.failures + 1, True
        excess = self.failures - ATTEMPTS_MAX
        self._retry_ms = now_ms + (0 if excess < 0 else min(RETRY_MS * (1 << min(excess, 16)), RETRY_MS_MAX))
        return True

    @property
    def finished(self) -> R | None:
        """The worker, if it has a result."""
        return self.run if self.state is TaskState.DONE else None

    def give_up(self, *, has_peers: bool) -> bool:
        """Return True, once, if the node should ask for a snapshot in place of the workers' result.

        The only voter first tries a worker. Otherwise it would stop at each start, even without the fault.
        """
        if self._has_given_up or self.finished is not None:
            return False
        self._has_given_up = has_peers or self._has_seen_failure or self.is_overdue
        return self._has_given_up

    def close(self) -> None:
        """End the present worker."""
        run, self.run = self.run, None
        if run is not None:
            run.close()
            self._deaths.underway.set_entry(0, 0)
