"""Waits for a change of the state, or for leadership."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Final

from respraft.library.adapter import UserMachine
from respraft.library.call import typed_error
from respraft.library.canonical import digest_of
from respraft.library.errors import Busy, Loading, NodeFailed, NoLeader, ReadTimeout, Stopped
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


class Freshness(Service):
    """Wakes the waiters also without a change, and keeps the state fresh for stale reads."""

    name = "freshness"

    def __init__(self, node: ConsensusNode[UserMachine], notify: Callable[[], None]) -> None:
        self._node = node
        self._notify = notify

    def start(self, jobs: Jobs) -> None:
        jobs.every(REPEAT_S, self._notify)
        # The first stale read may come when the quorum has just gone.
        if stale_s := self._node.config.client.max_stale_ms / 1000:
            period_s = min(REPEAT_S, max(FRESHNESS_S_MIN, stale_s / 4))
            jobs.every(period_s, self._node.driver.reserve_barrier, at_once=True)

    async def stop(self) -> None:
        self._notify()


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
        """How often `Waits` was notified before the last read."""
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
            earlier = digest_of(self.method.outcome(before), kind, is_strict=True)
            if earlier == digest_of(result, kind, is_strict=True):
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


class Waits:
    """The waits of `watch` and `leading` on one `AsyncNode`, over all its runs."""

    def __init__(
        self,
        serving: Callable[[ConsensusNode[UserMachine] | None], ConsensusNode[UserMachine]],
        call: Callable[..., Awaitable[object]],
    ) -> None:
        """Begin without waiters.

        Args:
            serving: Returns the running node. Raises if it does not serve, or is not the given one.
            call: Executes a typed method.
        """
        self._serving = serving
        self._call = call
        self._count = 0  # Of the calls of `notify`.
        self._event: asyncio.Event | None = None
        self._leads: dict[Lead, Interruption | None] = {}

    def notify(self) -> None:
        """Let all waiters look again."""
        self._count += 1
        if self._event is not None:
            self._event.set()
            self._event = None

    async def next_result(
        self, watch: Watch, timeout_s: float | None, *, stale: bool, lead: Lead | None = None
    ) -> list[Any]:
        """Wait for the next result of a watch, and return it in a list. That is empty if `lead` has ended."""
        while lead is None or lead.active:
            node = self._serving(watch.node)
            if watch.node is None:
                try:
                    await self._call(watch.method, watch.command, timeout_s, stale=stale)
                    watch.begin(node)
                except NoLeader, ReadTimeout, Loading, Busy:
                    if timeout_s is not None:
                        raise
                    await self._notified()
            elif watch.count == self._count:
                await self._notified()
            else:
                watch.count = self._count
                if results := watch.look():
                    return results
        return []

    async def next_lead(self) -> Lead:
        """Wait until the node leads. Call `end_lead` afterwards."""
        node = self._serving(None)
        await asyncio.sleep(0)  # A loop around an empty block must not hold the event loop.
        while not leads(self._serving(node)):
            await self._notified()
        self._leads[lead := Lead(node)] = None
        return lead

    @contextlib.asynccontextmanager
    async def leading(self) -> AsyncIterator[Lead]:
        """Run a block while the node leads, and cancel it afterwards."""
        lead, limit = await self.next_lead(), asyncio.timeout(None)
        try:
            async with limit:
                interruption = self._leads[lead] = Interruption(lead, limit)
                with contextlib.closing(interruption):
                    yield lead
        except TimeoutError as error:
            if not limit.expired() or type(error) is not TimeoutError:
                raise
        except Stopped, NodeFailed:  # A call in the block may learn of it before the block is cancelled.
            if lead.active:
                raise
        finally:
            self.end_lead(lead)

    def end_lead(self, lead: Lead) -> None:
        end(lead)
        self._leads.pop(lead, None)

    def end_leads(self) -> None:
        """End all blocks of `leading`, because the node stops or has failed."""
        for lead, interruption in list(self._leads.items()):
            self.end_lead(lead)
            if interruption is not None and interruption.task is asyncio.current_task():
                interruption.close()  # The block itself stops the node.
            elif interruption is not None:
                interruption.look()

    async def _notified(self) -> None:
        self._event = self._event or asyncio.Event()
        await self._event.wait()
