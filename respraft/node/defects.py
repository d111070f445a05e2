"""Hands an unexpected exception of a thread over to a job on the event loop, which reports it."""

from collections import deque


class Defects:
    def __init__(self) -> None:
        self._last: deque[Exception] = deque(maxlen=1)

    def report(self, error: Exception) -> None:
        """Call it on any thread."""
        self._last.append(error)

    def raise_last(self) -> None:
        """Raise the last one that was reported, once."""
        if self._last:
            raise self._last.pop()
