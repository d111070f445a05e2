"""Reads under a lease: after a majority has echoed a round, reads need no further round for a while.

    leader   ──sends round k──────────── lease, from the sending ───────────|
    voter          ──echoes: promises to elect nobody for longer than that ─────────|

The leader's time starts when it *sends* a round, before any voter's time can start. The lease is also a
little shorter than the voters' promises, because clocks run at slightly different speeds. So nobody else can
be elected during a lease, and the leader's commit index includes everything that was ever confirmed to a
client. Reads may run at once.

A lease is short (`raft.lease_ms`), so that a failover hardly waits for it. A read that finds no lease starts
a round as if there were no leases, and that round begins the next lease.

**The assumption.** No node's monotonic clock runs faster than another's by more than `CLOCK_DRIFT_MAX`, and
no clock stops while others run. This is why leases are optional (`raft.read_mode = "lease"`), and reads use
rounds by default. Clocks of real hosts differ by less than a thousandth. But the clock of a virtual machine
may stop while the machine is suspended or moved to another host. Its node could then return stale data. A
process that is only stopped or slow causes no error: the driver reads the clock after all reads of a turn
have arrived, and again for each heartbeat.

**Promises:**

* A heartbeat says how long the promise lasts (`promise_ms`; 0 if the leader uses no lease). So the leader's
  configuration counts, not the voter's.
* A voter that has made a promise elects nobody, even if it knows that the leader's links or process have
  ended. The only exception is an election that the leader itself asked for (`transfer.py`).
* A promise stays valid when the voter's process ends. The voter writes its length to disk before it promises
  (`HardState.promise_ms`). A process that starts elects nobody for this time, whatever its own configuration
  says. So `read_mode` and `lease_ms` can be changed one node at a time.

A lease ends when a leadership transfer begins, for the rest of the term (`transfer.py`).

Raft dissertation: section 6.4.1.
"""

from collections import deque
from typing import Final

from respraft.config import RaftConfig

CLOCK_DRIFT_MAX: Final = 0.15
"""How much faster one node's monotonic clock may run than another's. Real clocks differ by less than a
thousandth. The large reserve costs little: a lease is renewed that much more often."""


class Lease:
    """A leader's lease, computed from the rounds that it has sent. Without lease reads, it never holds."""

    def __init__(self, config: RaftConfig) -> None:
        """Start without a lease."""
        wanted_ms = config.lease_ms if config.read_mode == "lease" else 0
        self.promise_ms = min(wanted_ms, config.election_timeout_ms)
        """How long the voters must promise when this node leads. 0: no leases."""
        self._length_ms = self.promise_ms * (1 - CLOCK_DRIFT_MAX)
        # Number and time of each round without a majority of echoes.
        self._sent: deque[tuple[int, float]] = deque()
        self._until_ms = 0.0

    def round_sent(self, number: int, now_ms: float) -> None:
        """Note that a round is about to be sent. Call this before sending, never after."""
        if self.promise_ms:
            self._sent.append((number, now_ms))

    def echoed(self, number: int) -> None:
        """Note that a majority has echoed round `number` or a later one."""
        while self._sent and self._sent[0][0] <= number:
            self._until_ms = self._sent.popleft()[1] + self._length_ms

    def holds(self, now_ms: float) -> bool:
        """Whether reads may run at this node's commit index at time `now_ms`."""
        return now_ms < self._until_ms

    def end(self) -> None:
        """End the lease. Echoes of earlier rounds no longer count."""
        self._sent.clear()
        self._until_ms = 0.0
