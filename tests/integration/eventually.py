"""Waiting for a condition: the only place of these tests where time passes for its own sake."""

import time
from collections.abc import Callable
from typing import Final

_POLL_S: Final = 0.02
_POLL_S_MAX: Final = 0.12
_POLL_SHARE: Final = 0.2
"""Between these bounds, a pause is this share of the wait so far. Each try costs the servers time too."""

_REST: Final = 3
"""A costly condition rests for this multiple of its processor time, which the servers need meanwhile."""


def eventually[T](condition: Callable[[], T | None], timeout_s: float = 60.0, *, what: str = "") -> T:
    """Return the first true result of `condition`. Only a test that fails waits for long.

    Raises:
        AssertionError: It stayed false for `timeout_s`. The text says `what` was waited for and what the
            last result was.
    """
    first_s = time.monotonic()
    while True:
        began_s = time.thread_time()
        result = condition()
        if result:
            return result
        if (waited_s := time.monotonic() - first_s) > timeout_s:
            raise AssertionError(f"not within {timeout_s} s: {what or condition}; last result: {result!r}")
        pause_s = min(_POLL_SHARE * waited_s, _POLL_S_MAX)
        time.sleep(max(_POLL_S, pause_s, _REST * (time.thread_time() - began_s)))
