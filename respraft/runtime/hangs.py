"""After a node has hung, decides whether the commands of clients that have closed meanwhile still run.

Such a client may have timed out, and gone on with another node. Its old commands would then run after its
newer ones. Or it has closed on purpose, like `echo cmd | nc`. So its commands wait for a read barrier. They
are dropped if the cluster has gone on without this node, or if the barrier is refused.

Clients that are still connected do not wait, unless they have sent so much that their close may be stuck
behind it. Commands that the replica has got already still run.
"""

import math
from collections.abc import Callable
from typing import Final

from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle

BEAT_S: Final = 0.1

HANG_S: Final = 0.5
"""So long without a beat is a hang. No driver's default timeout is shorter."""

BUSY_SHARE: Final = 0.1
BUSY_S_MAX: Final = 5.0
"""Up to this time, it is no hang if the event loop has had that share of a core, as for a script."""

BACKLOG_S: Final = 10.0
"""For so long after a hang, a new connection may be one that the kernel has accepted during it."""

BULKY_BYTES: Final = 32 << 10
WAKING_S: Final = 1.0
"""If so much input is found so soon after a hang, it may have filled the socket's buffer."""

DRY_S: Final = 0.2
LOOKS_MAX: Final = 5
"""Such a socket is read until nothing has come for this time, at most so many times."""

SLACK_S: Final = 0.01
"""The kernel's times are only so exact."""


class Hangs:
    """Implements `NodeClient`."""

    def __init__(
        self,
        *,
        clock_s: Callable[[], float],
        cpu_s: Callable[[], float],
        applied_index: Callable[[], int],
        leads: Callable[[], bool],
        submit: Callable[[Bundle], Refusal | None],
    ) -> None:
        """`clock_s` is the monotonic time, and `cpu_s` the processor time of the event loop."""
        self._clock_s = clock_s
        self._cpu_s = cpu_s
        self._applied_index = applied_index
        self._leads = leads
        self._submit = submit
        self._beat_s = math.inf  # A slow start is no hang.
        self._beat_cpu_s = cpu_s()
        self._count = 0
        self._woke_s = 0.0
        self._index_before = 0
        self._has_led = False
        self._runs: bool | None = None  # The decision for the last hang.
        self._waiting: list[Callable[[bool], None]] = []  # At most one for each connection.
        self._asked_count = 0  # When the present barrier was requested.

    def beat(self) -> None:
        """Call this every `BEAT_S`."""
        now_s, cpu_s = self._clock_s(), self._cpu_s()
        gap_s, worked_s = now_s - self._beat_s, cpu_s - self._beat_cpu_s
        self._beat_s, self._beat_cpu_s = now_s, cpu_s
        was_busy = worked_s >= BEAT_S + BUSY_SHARE * gap_s and gap_s <= BUSY_S_MAX
        if gap_s >= HANG_S and not was_busy:
            self._count += 1
            self._woke_s, self._runs = now_s, None
            if not self._waiting:
                self._index_before, self._has_led = self._applied_index(), self._leads()

    def count(self) -> int:
        """Return the number of hangs so far. After one, sockets may be read before the next beat."""
        if self._clock_s() - self._beat_s >= HANG_S:
            self.beat()
        return self._count

    def count_before_accept(self) -> int:
        """Return the number of hangs that cannot concern a new connection."""
        count = self.count()
        return count - 1 if count and self._beat_s - self._woke_s < BACKLOG_S else count

    def precedes_waking(self, age_s: float) -> bool:
        """Tell whether input of this age has arrived before the end of the last hang."""
        return self._clock_s() - age_s <= self._woke_s + SLACK_S

    def may_hide_close(self, waiting_bytes: int) -> bool:
        """Tell whether more input, and then a close, may have waited on the client's host."""
        return waiting_bytes >= BULKY_BYTES and self.precedes_waking(WAKING_S)

    def decide(self, then: Callable[[bool], None]) -> None:
        """Tell `then` whether the commands of a departed client run. This may happen at once."""
        if self._runs is not None:
            then(self._runs)
            return
        self._waiting.append(then)
        if len(self._waiting) == 1:
            self._ask()

    def _ask(self) -> None:
        self._asked_count = self._count
        if self._submit(Bundle(self, 0, [], [], 0)) is not None:
            self.abort()

    def answer(self, answer: Answer) -> None:
        if answer.refusal is not None:
            self.abort()
        elif self.count() != self._asked_count:
            self._ask()
        else:
            self._tell((self._has_led and self._leads()) or self._applied_index() == self._index_before)

    def abort(self) -> None:
        self._tell(False)

    def _tell(self, runs: bool) -> None:
        waiting, self._waiting = self._waiting, []
        self._runs = runs
        for then in waiting:
            then(runs)
