"""Waits for a change of the state, or for leadership."""

import asyncio
from typing import Any, Final

from respraft.library.adapter import UserMachine
from respraft.library.call import typed_error
from respraft.library.canonical import digest_of
from respraft.library.methods import Method
from respraft.node.node import ConsensusNode
from respraft.raft.message import Index, Term
from respraft.resp.errors import ReplyError
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service

REPEAT_S: Final = 1.0
"""Waiters also look so often without a change: a result may depend on the time."""

FRESHNESS_S_MIN: Final = 0.05

LEAD_LOOK_S: Final = 0.05
"""How soon a block ends after its node has lost the leadership."""


class Changes(Service):
    """Wakes those who wait for the next applied entry, and keeps the state fresh for stale reads."""

    name = "freshness"

    def __init__(self, node: ConsensusNode[UserMachine]) -> None:
        self._node = node
        self._event: asyncio.Event | None = None
        self.count = 0

    def start(self, jobs: Jobs) -> None:
        jobs.every(REPEAT_S, self.notify)
        # The first stale read may come when the quorum has just gone.
        if stale_s := self._node.config.client.max_stale_ms / 1000:
            period_s = min(REPEAT_S, max(FRESHNESS_S_MIN, stale_s / 4))
            jobs.every(period_s, self._node.driver.reserve_barrier, at_once=True)

    async def stop(self) -> None:
        self.notify()

    def notify(self) -> None:
        self.count += 1
        if self._event is not None:
            self._event.set()
            self._event = None

    async def after(self, count: int) -> None:
        """Return when `count` is no longer the present one."""
        if count == self.count:
            self._event = self._event or asyncio.Event()
            await self._event.wait()


class Watch:
    """The last result of a read that is repeated."""

    def __init__(self, method: Method, command: list[bytes]) -> None:
        if method.is_write:
            raise TypeError(f"{method.name} is a write, but watch takes a method with @respraft.read")
        self.method: Final = method
        self.command: Final = command
        self.node: ConsensusNode[UserMachine] | None = None
        """The run of the node in which it has begun."""
        self.count = -1
        """`Changes.count` at the last read."""
        self._index: Index = 0
        self._reply = b""

    def begin(self, node: ConsensusNode[UserMachine]) -> None:
        """Note that a linearizable read has just ended."""
        self.node, self._index = node, node.replica.applied_index

    def look(self) -> list[Any]:
        """Return the result in a list if it has changed, or else an empty list."""
        assert self.node is not None, "`begin` comes first"
        replica = self.node.replica
        if replica.snapshots.state_is_wrong or replica.applied_index < self._index:
            return []
        self.node.driver.catch_up()
        [reply] = self.node.machine.read([(0, self.command)], replica.log_time_ms, replica.next_log_time_ms)
        if isinstance(reply, ReplyError):
            raise typed_error(reply)
        assert isinstance(reply, bytes), "a typed method replies with bytes"
        before, self._reply, self._index = self._reply, reply, replica.applied_index
        if reply == before:
            return []
        result = self.method.outcome(reply)
        if len(before) == len(reply):  # A set may have another order after a snapshot.
            kind = self.node.machine.kind
            if (
                len({digest_of(each, kind, has_order=True) for each in (result, self.method.outcome(before))})
                == 1
            ):
                return []
        return [result]


class Lead:
    """The leadership of a node in one term. `leading` gives it to its block."""

    def __init__(self, node: ConsensusNode[UserMachine]) -> None:
        self._node = node
        self._is_over = False
        self.token: Final[Term] = node.replica.term
        """The fencing token, which is the term. A later leader has a higher one. The blocks of two nodes can
        overlap, so whoever receives their work must refuse a token below the highest one that it has seen."""

    @property
    def active(self) -> bool:
        """Whether the block has not ended, and the node still leads as far as it knows."""
        return not self._is_over and leads(self._node) and self._node.replica.term == self.token


def leads(node: ConsensusNode[UserMachine]) -> bool:
    """Tell whether a node leads, and has applied all that earlier leaders have committed."""
    replica = node.replica
    is_sound = node.failure is None and not replica.snapshots.state_is_wrong
    return is_sound and replica.leader == node.node_id and replica.applied_term == replica.term


def end(lead: Lead) -> None:
    lead._is_over = True


class Interruption:
    """Cancels the block of a task when its `Lead` is no longer active."""

    def __init__(self, lead: Lead, limit: asyncio.Timeout) -> None:
        self._lead = lead
        self._limit = limit
        self.task: Final = asyncio.current_task()
        self._timer = asyncio.get_running_loop().call_later(LEAD_LOOK_S, self.look)

    def look(self) -> None:
        self._timer.cancel()
        if self._lead.active:
            self._timer = asyncio.get_running_loop().call_later(LEAD_LOOK_S, self.look)
        elif not self._limit.expired():
            self._limit.reschedule(0)

    def close(self) -> None:
        self._timer.cancel()
