"""A leader gives up leadership because of its disk (`health.py`).

**Stalled.** It transfers leadership as soon as another node can lead. If that fails, and the others can hold
an election without it, it steps down.

**Slow.** The clients of a node wait for its disk, and clients in Sentinel or Cluster mode all use the leader.
So a leader whose disk stays far slower than those of a quorum transfers leadership to one of them. The
comparison cannot hold in both directions, so leadership does not come back. Besides, a node waits twice as
long each time, and it waits a minute if leadership was transferred to it when it was slow already.
"""

import contextlib
import logging
from typing import Final

from respraft.raft.message import NodeId, Term
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role, TransferRefused
from respraft.replica.health import Health
from respraft.replica.leader_transfer import LeaderTransfer

RETRY_MS: Final = 5000
"""Pause between the transfers of a stalled leader. Writes wait during each one."""

SLOW_MS: Final = 3000
"""For how long a leader must be slow before its first transfer, and at least two election timeouts."""

SLOW_MS_MAX: Final = 600_000
"""Limit for the doubling. After twice this time without a transfer, it begins anew."""

CHOSEN_MS: Final = 60_000
"""For how long a slow node leads if an operator has chosen it, for example to restart the others."""

_log: Final = logging.getLogger("respraft.raft")


class Resignation:
    def __init__(self, *, core: RaftNode, health: Health, transfer: LeaderTransfer) -> None:
        """Begin as a node that does not lead."""
        self._core = core
        self._health = health
        self._transfer = transfer
        self._term: Term = 0  # The last one in which this node has led.
        self._tried_ms: int | None = None  # The last transfer of the present stall in this term.
        self._slow_from_ms = 0  # The patience with a slow disk counts from here.
        self._least_patience_ms = max(SLOW_MS, 2 * core.config.election_timeout_ms)
        self._patience_ms = self._least_patience_ms
        self._resigned_ms = 0

    def look(self, now_ms: float) -> None:
        """Give up leadership if that is due. Call this after `Health.look`. `now_ms` is monotonic."""
        core, health = self._core, self._health
        if core.role is not Role.LEADER or core.transfer is not None:
            return
        if core.term != self._term:
            self._term, self._tried_ms = core.term, None
            is_chosen = core.campaigns_for_transfer and bool(health.faster_majority(health.least_us()))
            self._slow_from_ms = health.now_ms + (CHOSEN_MS if is_chosen else 0)
        if health.stall:
            self._stalled(now_ms)
        else:
            self._tried_ms = None
            self._look_at_speed(now_ms)

    def _stalled(self, now_ms: float) -> None:
        health = self._health
        if self._tried_ms is not None and health.is_dispensable():
            _log.warning("this node steps down, because its disk hangs and no other node has taken over")
            self._core.step_down()
        elif self._tried_ms is None or health.now_ms - self._tried_ms >= RETRY_MS:
            successors = health.successors()
            if successors:
                self._tried_ms = health.now_ms
                self._hand_over(successors, "hangs", now_ms)

    def _look_at_speed(self, now_ms: float) -> None:
        health = self._health
        if health.now_ms - self._resigned_ms >= 2 * SLOW_MS_MAX:
            self._patience_ms = self._least_patience_ms
        least_us = health.least_us()
        faster = health.faster_majority(least_us)
        if not faster:
            self._slow_from_ms = max(self._slow_from_ms, health.now_ms)
        elif health.now_ms - self._slow_from_ms >= self._patience_ms:
            self._slow_from_ms = self._resigned_ms = health.now_ms
            self._patience_ms = min(2 * self._patience_ms, SLOW_MS_MAX)
            why = f"is far slower than those of the majority: a write takes {least_us // 1000} ms"
            self._hand_over(faster, why, now_ms)

    def _hand_over(self, candidates: list[NodeId], why: str, now_ms: float) -> None:
        """Transfer leadership to the candidate with the longest log, if possible one with a fast disk."""
        core = self._core
        ranks = [
            (each in core.avoided, -peer.match_index, each)
            for each, peer in core.peers.items()
            if each in candidates
        ]
        if not ranks:
            return
        to = min(ranks)[2]
        with contextlib.suppress(TransferRefused):
            self._transfer.start(core, to, now_ms)
            _log.warning("this node transfers leadership to node %d, because its disk %s", to, why)
