"""The cluster's Unix time: the log's time plus a replicated offset that follows the wall clocks.

The log's time is steady (`raft/clock.py`), so a TTL lasts its real duration whatever the wall clocks do. If
the wall clocks of a majority differ from the cluster's Unix time by more than `TOLERANCE_MS`, the leader
appends an entry with a new offset. So does a new leader whose time lags by more than `LAG_MS_MAX`. Commands
convert an absolute time once, when they are applied.
"""

import logging
from collections.abc import Iterable
from typing import Final

from respraft.compat import at_level
from respraft.raft.clock import TOLERANCE_MS
from respraft.raft.message import Entry
from respraft.raft.node import RaftNode
from respraft.replica.applier import Applier
from respraft.replica.payload import (
    TIME_PAYLOAD,
    newest_offset,
    offset_payload,
    raised_level,
)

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
        core.clock.attach(self._in_log, self._record_lag)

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

    def unix_us(self, since_turn_ms: float) -> int | None:
        """Return the same in microseconds, some time after the turn has begun. It may go back a little.

        It lags by a millisecond, because the times of entries are rounded down. Otherwise a script could get
        an earlier TIME than its client has seen before.
        """
        clock, applier = self._core.clock, self._applier
        if not clock.is_steady or not clock.knows_time:
            return None
        now_us = max(applier.log_time_ms * 1000, int((clock.exact_ms() + since_turn_ms - 1) * 1000))
        return now_us + (applier.machine.wall_offset_ms or 0) * 1000

    def recent_step_ms(self) -> int:
        """Return how far the offset has moved the cluster's Unix time, if that was recent and not small."""
        step_ms, at_ms = self._applier.clock_step
        is_recent = self._core.clock.now_ms() - at_ms <= STEP_SHOWN_MS
        return step_ms if is_recent and abs(step_ms) > TOLERANCE_MS else 0

    def _record_lag(self, lag_ms: int) -> bytes:
        applier, clock = self._applier, self._core.clock
        # After a start, the entry that has raised the level may not be applied yet.
        level = max([applier.level, *map(raised_level, self._unapplied())])
        if applier.machine.wall_offset_ms is None or not at_level(level).wall_offset:
            return b""
        clock.offset_ms += lag_ms
        _log.info(
            "the time of the cluster is %.1f s behind the clocks of most nodes, and now follows them. "
            "Messages were late before this election, or the clocks were set",
            lag_ms / 1000,
        )
        return offset_payload(clock.offset_ms)

    def _in_log(self) -> int:
        applied_ms = self._applier.machine.wall_offset_ms
        return 0 if applied_ms is None else newest_offset(self._unapplied(), applied_ms)

    def _unapplied(self) -> Iterable[Entry]:
        log = self._core.log
        return log.iterate(max(self._applier.index + 1, log.first_index))
