"""Watches the disk of the data directory: its free space, and how long it takes for writes.

Below `storage.free_bytes_warn`, the log has a warning. Below `storage.free_bytes_min`, the node tells all
nodes that they must execute no more commands that add data (`engine/disk_full.py`). Below half of that, it
reports that the shortage is critical. If the disk becomes slow or fast again, the log has a line. Backups and
transfers give up the space that they pin first (`status/pins.py`).

The leader ends the report of a node that has been gone for `GONE_S`. If that node returns with a full disk,
it finds its report missing, and repeats it. So it does if the report has expired early.

A learner reports nothing, and only has a finding. It goes on until a write to its disk fails. So a report
ends with a demotion, and begins with a promotion.
"""

import logging
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Final

from respraft.config import StorageConfig
from respraft.engine.disk_full import LASTS_MS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.net.limited_log import Grace
from respraft.node.node import ConsensusNode
from respraft.replica.answer import Answer, Refusal
from respraft.replica.bundle import Bundle
from respraft.replica.health import LOG, SILENT
from respraft.replica.replica import Replica
from respraft.runtime.jobs import Jobs, Tasks, until
from respraft.runtime.services import Service
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import SLOW_FSYNC_MS
from respraft.status.pins import Pin, free_bytes_of, make_room

CHECK_S: Final = 1.0

ROLE_S: Final = 0.02
"""How often a node whose report stands looks whether it still votes."""

RENEW_S: Final = LASTS_MS / 3000
"""How often a node repeats that it has little room."""

GONE_S: Final = 2.0
"""A report outlasts a broken link and a quick restart."""

ENOUGH: Final = 1.25
"""A node has room again if its free space is `storage.free_bytes_min` times this. A critical shortage ends at
half of that."""

_log: Final = logging.getLogger("respraft.storage")


class DiskWatch(Service):
    name = "disk watch"

    def __init__(
        self,
        path: Path,
        config: StorageConfig,
        *,
        node_id: Callable[[], int],
        reported: Callable[[], Sequence[int]],
        has_live_report: Callable[[], bool],
        is_gone: Callable[[int], bool],
        is_learner: Callable[[], bool],
        submit: Callable[[Bundle], Refusal | None],
        write_ms: Callable[[], float],
        make_room: Callable[[int], None] = lambda _room: None,
        free_bytes: Callable[[Path], int] | None = None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """Begin with enough room.

        Args:
            path: The data directory.
            config: The limits.
            node_id: Returns the id of this node.
            reported: Returns the nodes of which the state says that their disks are nearly full.
            has_live_report: Returns whether the state has a report of this node that has not expired.
            is_gone: Returns whether this node leads, and a node takes no part in the quorum.
            is_learner: Returns whether this node has no vote.
            submit: Brings a command into the log.
            write_ms: Returns how long most of the last writes to the log have taken.
            make_room: Gets the free space above `storage.free_bytes_min`.
            free_bytes: Returns the free space of the disk with a path.
            clock: Monotonic, in seconds.
        """
        self.awaits_answer = False
        """A command is under way. `check` sends no other one meanwhile."""
        self._path = path
        self._config = config
        self._node_id = node_id
        self._reported = reported
        self._has_live_report = has_live_report
        self._is_gone = is_gone
        self._is_learner = is_learner
        self._gone_s: dict[int, float] = {}  # Reported nodes that are gone, and since when.
        self._submit = submit
        self._write_ms = write_ms
        self._free_bytes = free_bytes or free_bytes_of
        self._make_room = make_room
        self._slow_level = logging.NOTSET  # At which the slow disk was logged.
        self._grace = Grace(clock)  # Neighbours that start on the same host keep the disk busy.
        self._was_refused = False
        self._warned = False
        self._told_s = 0.0  # When this node last reported that its disk is full; 0: it has room.
        self._told_critical = False
        self._tasks = Tasks()

    def start(self, jobs: Jobs) -> None:
        jobs.every(CHECK_S, self._tick, at_once=True)

    async def stop(self) -> None:
        self._tasks.cancel()

    def check(self, now_s: float) -> None:
        """Compare the free space and the time for writes with the limits."""
        self._check_speed()
        free, least = self._free_bytes(self._path), self._config.free_bytes_min
        self._make_room(free - least)
        if free < self._config.free_bytes_warn and not self._warned:
            self._warned = True
            _log.warning(
                "only %d MiB are free on the disk of %s. If a voter has less than %d MiB, the cluster "
                "refuses commands that add data",
                free >> 20,
                self._path,
                least >> 20,
            )
        elif free >= ENOUGH * self._config.free_bytes_warn:
            self._warned = False
        own, reported = self._node_id(), self._reported()
        self._gone_s = {each: self._gone_s.get(each, now_s) for each in reported if self._is_gone(each)}
        gone = [each for each, since_s in self._gone_s.items() if now_s - since_s >= GONE_S]
        if self.awaits_answer:
            return
        is_critical = self._is_critical(free)
        has_changed = is_critical != self._told_critical
        is_short = free < least or (self._told_critical and free < ENOUGH * least)
        if gone:
            _log.info("the full disk of node %d no longer counts, because the node is gone", gone[0])
            self._tell(b"END", gone[0])
        elif self._is_learner():
            self._told_s, self._told_critical = 0.0, False
            if own in reported:
                self._tell(b"END", own)
        elif is_short and (
            has_changed or self._was_refused or not self._has_live_report() or now_s - self._told_s >= RENEW_S
        ):
            if not self._told_s:
                _log.error(
                    "the disk of %s is nearly full: the cluster refuses commands that add data until %d MiB "
                    "are free",
                    self._path,
                    int(ENOUGH * least) >> 20,
                )
            if is_critical and has_changed:
                _log.error(
                    "only %d MiB are free on the disk of %s: the cluster also refuses scripts that delete "
                    "and then add data. Delete data, or give the disk more room",
                    free >> 20,
                    self._path,
                )
            self._told_s, self._told_critical = now_s, is_critical
            self._tell(b"CRITICAL" if is_critical else b"BEGIN", own)
        elif free >= ENOUGH * least and own in reported:
            _log.info("the disk of %s has room again", self._path)
            self._told_s, self._told_critical = 0.0, False
            self._tell(b"END", own)

    def findings(self) -> Iterator[Finding]:
        if self._is_learner() and (free := self._free_bytes(self._path)) < self._config.free_bytes_min:
            yield Finding(
                Kind.LEARNER_DISK_FULL,
                f"The disk of node {self._node_id()}, a learner, is nearly full ({free >> 20} MiB are free). "
                "The voters go on, so the learner stops when its disk is full. Make room on it.",
            )

    def answer(self, answer: Answer) -> None:
        """Take the reply. If the command was not executed, `check` soon repeats it."""
        self.awaits_answer, self._was_refused = False, answer.refusal is not None

    def abort(self) -> None:
        """Do nothing: `answer` cannot fail."""

    def _tick(self) -> None:
        self._tasks.cancel()
        self.check(time.monotonic())
        if self._told_s:
            self._tasks.spawn(self._end_at_demotion())

    async def _end_at_demotion(self) -> None:
        await until(self._is_learner, ROLE_S)
        self.check(time.monotonic())

    def _is_critical(self, free: int) -> bool:
        least = self._config.free_bytes_min * (ENOUGH if self._told_critical else 1)
        return 2 * free < least

    def _check_speed(self) -> None:
        took_ms = self._write_ms()
        if took_ms > SLOW_FSYNC_MS and self._slow_level < self._grace.level():
            self._slow_level = self._grace.level()
            _log.log(
                self._slow_level,
                "the disk of %s is slow: a write to the log takes %.0f ms. Look for programs that use the "
                "disk",
                self._path,
                took_ms,
            )
        elif 0 < took_ms < SLOW_FSYNC_MS / 2 and self._slow_level:
            self._slow_level = logging.NOTSET
            _log.info("the disk of %s is fast again: a write to the log takes %.0f ms", self._path, took_ms)

    def _tell(self, subcommand: bytes, node_id: int) -> None:
        command = [b"SHORTAGE", subcommand, b"%d" % node_id]
        self.awaits_answer = self._submit(Bundle(self, 0, [command], [], 0)) is None


def disk_watch_of(node: ConsensusNode[KeyspaceMachine], pins: Callable[[], Sequence[Pin]]) -> DiskWatch:
    return DiskWatch(
        node.config.node.data_dir,
        node.config.storage,
        node_id=lambda: node.node_id,
        submit=node.submit,
        reported=node.machine.reported_disks,
        has_live_report=lambda: node.machine.has_live_report(node.node_id, node.replica.log_time_ms),
        is_gone=partial(is_gone, node.replica),
        is_learner=lambda: node.node_id in node.replica.membership.learners(),
        write_ms=lambda: node.log_store.status().fsync_us_recent / 1000,
        make_room=lambda room: make_room(pins(), node.states.path, room),
    )


def is_gone(replica: Replica, node_id: int) -> bool:
    """Tell whether this node leads, and another one has no vote, is down, or is unable to write."""
    if not replica.leading.active or node_id == replica.identity.node_id:
        return False
    configuration = replica.status().raft.configuration
    is_voter = configuration is not None and configuration.is_voter(node_id)
    is_linked = node_id in replica.membership.linked
    return not (is_voter and is_linked) or replica.health.problem_of(node_id) in (LOG, SILENT)
