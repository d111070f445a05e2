"""Limits the speed at which a state is read, so that clients notice little."""

import time
from collections.abc import Callable


class Throttle:
    """Spreads reads over time. It may sleep, so use it on a thread of its own."""

    def __init__(self, bytes_per_second: int, sleep: Callable[[float], object] = time.sleep) -> None:
        """Begin. 0: no limit."""
        self._seconds_per_byte = 1 / bytes_per_second if bytes_per_second else 0.0
        self._sleep = sleep
        self._next_s = 0.0  # The speed allows the next read at this time.

    def wait(self, size: int) -> None:
        """Wait until `size` bytes may be read."""
        now_s = time.monotonic()
        if now_s < self._next_s:
            self._sleep(self._next_s - now_s)
        self._next_s = max(self._next_s, now_s) + size * self._seconds_per_byte
