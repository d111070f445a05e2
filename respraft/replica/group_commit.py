"""Group commit: hold a batch back for a few milliseconds, so that it gets the commands of more clients.

When a batch is answered, its clients send their next commands, but not all at the same moment. If the first
commands left at once, the clients would split into two sets with a batch each. That is twice the entries,
fsyncs and messages for the same commands. So the next batch waits for the clients that were just answered:

* It waits until about as many clients have sent a command as were answered or were waiting already, but not
  longer than `HOLD_MS`, or a little more for many clients. A single client never waits.
* A hold is wasted if too few clients come. After one such hold, the next batch is not held. After two in a
  row, the next three batches are not held, and so on up to `SKIP_MAX`.

Under load, a batch therefore has commands of almost all clients. Without load, nothing is held.
"""

from typing import Final

HOLD_MS: Final = 3.0
"""How long a batch is held at most for few clients. Fifty clients in one busy process need about this time to
read their replies and send the next commands, so most shorter holds are wasted.
"""

HOLD_PER_CLIENT_MS: Final = 0.04
"""For many clients, a batch is held this long for each of them. With `HOLD_MS` alone, it would miss many."""

HOLD_MAX_MS: Final = 20.0
"""The limit for any number of clients. A wasted hold only adds latency."""

SKIP_MAX: Final = 63
"""How many batches are not held after many wasted holds. The next attempt then costs 2 % at most."""


class GroupCommit:
    """Decides when the next batch of one queue may leave."""

    def __init__(self) -> None:
        """Hold nothing at first."""
        self._expected = 0
        self._until_ms = 0.0  # 0: nothing is held.
        self._skips = 0  # How many batches are not held after the next wasted hold.
        self._skip = 0  # How many of these batches are left.

    def answered(self, count: int, gathered: int, now_ms: float) -> None:
        """Begin a hold: `count` clients were answered, and `gathered` other clients wait already."""
        self._expected = count + gathered
        if self._skip:
            self._skip -= 1
            self._until_ms = 0.0
        else:
            hold_ms = min(max(HOLD_MS, HOLD_PER_CLIENT_MS * self._expected), HOLD_MAX_MS)
            self._until_ms = now_ms + hold_ms

    def lacks(self, gathered: int) -> bool:
        """Return whether a batch is held and more clients are expected. The time is not checked."""
        # An eighth of the clients may come later.
        return self._until_ms > 0 and gathered < self._expected - self._expected // 8

    def holds(self, gathered: int, now_ms: float) -> bool:
        """Return whether a batch of `gathered` clients that could leave must wait."""
        if not self._until_ms:
            return False
        if not self.lacks(gathered):
            self._skips = 0
        elif now_ms < self._until_ms:
            return True
        else:
            self._skips = min(2 * self._skips + 1, SKIP_MAX)
            self._skip = self._skips
        self._until_ms = 0.0
        return False
