"""Lets a node take part in Raft, and does its housekeeping: flushes, log compaction and samples."""

import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from respraft.node.node import ConsensusNode
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.status.pins import Pin

LOOK_S: Final = 0.2
IDLE_LOOK_S: Final = 1.0
"""How often that is done, and how often on a node that has been idle for so long."""


class Consensus(Service):
    name = "housekeeping"

    def __init__(self, node: ConsensusNode[Any], collect: Callable[[], None] | None = None) -> None:
        """`collect` takes the samples of replica and driver. None drops them."""
        self._node = node
        self._done_s = dict.fromkeys([collect or self._drop_samples, *node.chores()], 0.0)

    def start(self, jobs: Jobs) -> None:
        self._node.start()
        for work in self._done_s:
            jobs.every(LOOK_S, partial(self._unless_idle, work))

    def pins(self) -> list[Pin]:
        states = self._node.states
        return [Pin(path, states.abort_sending) for path in states.sent_checkpoints()]

    def _unless_idle(self, work: Callable[[], None]) -> None:
        now_s = time.monotonic()
        if not now_s - self._done_s[work] < IDLE_LOOK_S <= self._node.driver.idle_ms / 1000:
            self._done_s[work] = now_s
            work()

    def _drop_samples(self) -> None:
        self._node.replica.take_samples()
        self._node.driver.take_timings()
