"""The cluster's Unix time: the log's time plus a replicated offset that follows the wall clocks.

The log's time is steady (`raft/clock.py`), so a TTL lasts its real duration whatever the wall clocks do. If
the wall clocks of a majority differ from the cluster's Unix time by more than `TOLERANCE_MS`, the leader
appends an entry with a new offset. Commands convert an absolute time once, when they are applied.
"""

import logging
from typing import Final

from respraft.compat import at_level
from respraft.raft.clock import TOLERANCE_MS
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier
from respraft.replica.payload import TIME_PAYLOAD, newest_offset, offset_payload

CONFIRMING_TICKS: Final = 20
"""An error counts if it lasts so long. A clock may look wrong for a moment after a pause of this process."""

STAMP_MS: Final = 5000
"""While a key has a TTL, an idle leader appends an entry this often. If all nodes stop and their clocks are
set back, the log's time continues from the last entry. So keys live at most this much longer."""

STEP_SHOWN_MS: Final = 600_000
"""How long the status shows that the clocks were set."""

_log: Final = logging.getLogger("respraft.replica")


class WallOffset:
    def __init__(self, core: RaftNode, applier: Applier) -> None:
        """Give the core's clock the offset of the state, and of the entries that are not applied yet."""
        self._core = core
        self._applier = applier
        self._wrong_ticks = 0
        self._told_ms = 0  # The latest log time that `unix_ms` has used.
        core.clock.attach(self._in_log)

    @property
    def is_in_doubt(self) -> bool:
        """Whether the offset looks wrong, and the next ticks decide."""
        return self._wrong_ticks > 0

    def tick(self) -> None:
        """Append an entry if this node leads, and the offset is wrong or the last stamp is old."""
        core, applier = self._core, self._applier
        clock, applied_ms = core.clock, applier.machine.wall_offset_ms
        clock.is_steady = applied_ms is not None and at_level(applier.level).wall_offset
        if not clock.leading:
            clock.offset_ms = applied_ms or 0
        if not clock.is_steady or not core.takes_proposals:
            self._wrong_ticks = 0
            return
        error_ms = clock.error_ms
        self._wrong_ticks = self._wrong_ticks + 1 if abs(error_ms) > TOLERANCE_MS else 0
        if self._wrong_ticks >= CONFIRMING_TICKS:
            self._wrong_ticks = 0
            clock.offset_ms += error_ms
            core.propose(offset_payload(clock.offset_ms))
            _log.warning(
                "the clocks of most nodes are %.1f s %s the time of the cluster, which now follows them. "
                "Keys keep their TTLs",
                abs(error_ms) / 1000,
                "ahead of" if error_ms > 0 else "behind",
            )
        elif clock.now_ms() - core.log.last_time_ms >= STAMP_MS and applier.machine.next_upkeep() is not None:
            core.propose(TIME_PAYLOAD)

    def unix_ms(self) -> int | None:
        """Return the cluster's Unix time. None: this node does not know it, or the cluster has no offset.

        A late heartbeat sets a follower's estimate back a little. The result does not show that.
        """
        clock, applier = self._core.clock, self._applier
        if not clock.is_steady or not clock.knows_time:
            return None
        now_ms = max(applier.log_time_ms, clock.now_ms())
        if not 0 < self._told_ms - now_ms <= TOLERANCE_MS:
            self._told_ms = now_ms
        return self._told_ms + (applier.machine.wall_offset_ms or 0)

    def recent_step_ms(self) -> int:
        """Return how far the offset has moved the cluster's Unix time at its last change, if it is recent."""
        step_ms, at_ms = self._applier.clock_step
        return step_ms if self._core.clock.now_ms() - at_ms <= STEP_SHOWN_MS else 0

    def _in_log(self) -> int:
        applier = self._applier
        applied_ms, log = applier.machine.wall_offset_ms, self._core.log
        if applied_ms is None:
            return 0
        return newest_offset(log.iterate(max(applier.index + 1, log.first_index)), applied_ms)
