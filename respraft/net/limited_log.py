"""Logs warnings that may repeat, with a limit.

A peer that is down is dialled every second, and any host can connect to an open port. Each text is logged at
once, and then at most once a minute. The number of lines per minute is limited as well, in case the texts
differ.
"""

import logging
from collections.abc import Callable
from typing import Final

from respraft.logs import printable, repeatable

REPEAT_S: Final = 60.0
LINES_PER_MINUTE_MAX: Final = 60

_LOG: Final = logging.getLogger("respraft.peer")


class LimitedLog:
    """Logs each text at most once a minute."""

    def __init__(self, clock: Callable[[], float], log: logging.Logger = _LOG) -> None:
        """Log to `log`. `clock` is monotonic, in seconds."""
        self._clock = clock
        self._log = log
        self._logged_at: dict[str, float] = {}  # Oldest first; at most LINES_PER_MINUTE_MAX.

    def warn(self, text: str, kind: str = "") -> None:
        """Log a warning. Those of one `kind` are one event on the status page."""
        self.log(logging.WARNING, text, kind)

    def log(self, level: int, text: str, kind: str = "") -> None:
        """Log `text`, unless it was logged within the last minute or the limit is reached."""
        now = self._clock()
        while self._logged_at and now - next(iter(self._logged_at.values())) >= REPEAT_S:
            del self._logged_at[next(iter(self._logged_at))]
        if text in self._logged_at or len(self._logged_at) >= LINES_PER_MINUTE_MAX:
            return
        self._logged_at[text] = now
        # A program with the library has its own formatter.
        self._log.log(level, "%s", printable(text), extra=repeatable(kind) if kind else None)
