"""Measures the lag of the learners (`replica/lag.py`), and keeps it for a restart and for `respraft recover`.

The note has times of this host's wall clock, and only this host reads it. So the clock may be wrong. It may
also be set while the node is down, unless the host boots anew. A note that was not renewed makes the data
look older than it is.
"""

import asyncio
import contextlib
import math
import time
from functools import partial
from pathlib import Path
from typing import Any, Final
from zlib import crc32

from respraft.backup.retries import on_thread
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, NodeId
from respraft.runtime.jobs import TICK_S, Jobs, repeat
from respraft.runtime.services import Service
from respraft.services.supervision import BOOT_ID
from respraft.status.node_view import NodeView
from respraft.storage.files import File
from respraft.storage.notes import ANY_FAILURE, Note

ASK_S: Final = 0.2
NOTE_S: Final = 2.0

LAG_NOTE: Final = Note(File.LAG, dict[int, int], ignores=ANY_FAILURE)
"""By node: it has all writes that were acknowledged before this Unix time, in ms. And by the negative
checksum of the id of the host's boot: the Unix time of that boot, which moves when the clock is set."""


def noted_ms(directory: Path) -> dict[NodeId, int]:
    """Return the times of the note, on the clock as it is set now."""
    noted = LAG_NOTE.read(directory) or {}
    step_ms = sum([now_ms - noted.get(boot, now_ms) for boot, now_ms in _boot_ms().items()])
    return {each: at_ms + step_ms for each, at_ms in noted.items() if each > 0}


def _boot_ms() -> dict[int, int]:
    with contextlib.suppress(OSError):
        return {
            -crc32(BOOT_ID.read_bytes()): int((time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)) * 1000)
        }
    return {}


def age_ms(unix_ms: int | None) -> float:
    """Return how long ago a time was. Infinite: that is unknown, or the clock was set back."""
    passed_ms = math.inf if unix_ms is None else time.time() * 1000 - unix_ms
    return passed_ms if passed_ms >= 0 else math.inf


class LagWatch(Service):
    name = "lag"

    def __init__(self, node: ConsensusNode[Any]) -> None:
        self._node = node
        self._lag = node.replica.lag
        self._learners = node.replica.membership.learners
        self._noted_ms: dict[NodeId, float] = {}  # By an earlier process, on the monotonic clock.
        self._has_note = self._is_measuring = False
        self._writing = asyncio.Lock()

    def start(self, jobs: Jobs) -> None:
        noted = noted_ms(self._node.config.node.data_dir)
        self._noted_ms = {each: _now_ms() - age_ms(at_ms) for each, at_ms in noted.items()}
        self._has_note = bool(noted)
        jobs.every(TICK_S, partial(self._look, jobs), at_once=True)

    async def stop(self) -> None:
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._write(), TICK_S)

    def in_view(self, view: NodeView) -> NodeView:
        lags, replica = self._lags(), self._node.replica
        if view.id not in lags and replica.leader == NOBODY and replica.log_time_ms:
            lags[view.id] = age_ms(replica.log_time_ms + (self._node.machine.wall_offset_ms or 0))
        return view.amended(lags_ms=tuple((each, round(ms)) for each, ms in lags.items() if ms < math.inf))

    def _lags(self) -> dict[NodeId, float]:
        """Return the known lags of the learners, and that of this node."""
        own, lags = self._node.node_id, {}
        for each in (own, *self._learners()):
            complete_ms = self._lag.complete_ms(each)
            if each == own:
                complete_ms = max(complete_ms, self._node.replica.fresh_ms)
            if complete_ms == -math.inf:
                complete_ms = self._noted_ms.get(each, -math.inf)
            if complete_ms > -math.inf:
                lags[each] = max(0.0, _now_ms() - complete_ms)
        return lags

    def _look(self, jobs: Jobs) -> None:
        """A cluster without learners has no timers for this."""
        if not self._is_measuring and (self._has_note or self._learners()):
            self._is_measuring = True
            jobs.run(partial(jobs.during, self._ask, partial(repeat, NOTE_S, self._write)))

    async def _ask(self) -> None:
        while self._learners():
            self._node.driver.wake()
            self._lag.ask()
            await asyncio.sleep(ASK_S)
        await self._write()
        self._is_measuring = False

    async def _write(self) -> None:
        directory, now_ms = self._node.config.node.data_dir, time.time() * 1000
        noted = {each: int(now_ms - ms) for each, ms in self._lags().items() if self._learners()}
        noted |= _boot_ms() if noted else {}
        if noted or self._has_note:
            self._has_note = bool(noted)
            with contextlib.suppress(OSError):  # The disk watch reports a full disk.
                async with self._writing:
                    await asyncio.wrap_future(
                        on_thread(
                            lambda: LAG_NOTE.write(directory, noted) if noted else LAG_NOTE.remove(directory)
                        )
                    )


def _now_ms() -> float:
    return time.monotonic() * 1000
