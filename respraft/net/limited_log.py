"""Logs warnings that may repeat, with a limit.

A peer that is down is dialled every second, and any host can connect to an open port. Each text is logged at
once, and then at most once a minute. The number of lines per minute is limited as well, in case the texts
differ.

The nodes and proxies of a cluster start some seconds apart. So what a late neighbour may cause is no warning
at first (`Grace`).
"""

import logging
from collections import defaultdict
from collections.abc import Callable
from typing import Final

from respraft.logs import printable, repeatable

REPEAT_S: Final = 60.0
LINES_PER_MINUTE_MAX: Final = 60

GRACE_S: Final = 30.0
"""For so long after its own start, a process expects that others are still starting."""

_LOG: Final = logging.getLogger("respraft.peer")


class Grace:
    """The time after a start in which a missing neighbour is no fault."""

    def __init__(self, clock: Callable[[], float]) -> None:
        """Begin now. `clock` is monotonic, in seconds."""
        self._clock = clock
        self._end_s = clock() + GRACE_S

    @property
    def is_over(self) -> bool:
        return self._clock() >= self._end_s

    def end(self) -> None:
        """Note that the start is complete."""
        self._end_s = self._clock()

    def level(self, *, is_fault: bool = False) -> int:
        """Return the log level of a problem. `is_fault`: no late neighbour explains it."""
        return logging.WARNING if is_fault or self.is_over else logging.INFO


class LimitedLog:
    """Logs each text at most once a minute. Each level has its own limits, so no note hides a warning."""

    def __init__(self, clock: Callable[[], float], log: logging.Logger = _LOG) -> None:
        """Log to `log`. `clock` is monotonic, in seconds."""
        self._clock = clock
        self._log = log
        self._logged_at: defaultdict[int, dict[str, float]] = defaultdict(dict)  # By level, oldest first.

    def warn(self, text: str, kind: str = "") -> None:
        """Log a warning. Those of one `kind` are one event on the status page."""
        self.log(logging.WARNING, text, kind)

    def log(self, level: int, text: str, kind: str = "") -> None:
        """Log `text`, unless it was logged within the last minute or the limit is reached."""
        now, logged_at = self._clock(), self._logged_at[level]
        while logged_at and now - next(iter(logged_at.values())) >= REPEAT_S:
            del logged_at[next(iter(logged_at))]
        if text in logged_at or len(logged_at) >= LINES_PER_MINUTE_MAX:
            return
        logged_at[text] = now
        # A program with the library has its own formatter.
        self._log.log(level, "%s", printable(text), extra=repeatable(kind) if kind else None)
