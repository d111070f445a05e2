"""Turns: clients that send many commands share the event loop, and do not delay the others.

A client with few commands is served at once. A client with more commands waits here for its turn, unless
nobody else waits. In one turn it does a limited amount of work (`server/connections/connection.py`), and then
goes to the end of the queue.

A *pass* is the time between two polls of the event loop. The work in one pass is limited as well, so that
messages of peers and new clients are handled soon. Work is counted in steps and not in time, so that tests
are repeatable. A *step* is the work for parsing a small command, 0.5 to 1 us.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Final, Protocol

STEPS_A_SECOND: Final = 1_000_000

PASS_STEPS_MAX: Final = 8192
"""Maximum number of steps in one pass, which take 4 to 8 ms. Clients with few commands may add the same
number."""

LOCAL_S_MAX: Final = 0.002
"""How long a client may execute local commands in a turn. The last one may end later: INFO takes 1 ms."""

TURN_STEPS_MIN: Final = 16
"""A turn counts as at least this many steps."""

IN_FLIGHT_COMMANDS_MAX: Final = 8192
"""If more commands of all clients are in flight, no client gets another turn. They are about 20 ms of work
for the replica, and fill two batches: one is replicated while the next one is filled."""


class Waiting(Protocol):
    """A client that waits for its turn."""

    def take_turn(self) -> None:
        """Do a limited amount of work, and call `Scheduler.add` if there is more."""
        ...


class Scheduler:
    """The clients of one server that wait for their turn."""

    def __init__(
        self, call_soon: Callable[[Callable[[], None]], object], clock_s: Callable[[], float] = time.monotonic
    ) -> None:
        """Create an empty queue.

        Args:
            call_soon: Runs a function in the next pass of the event loop.
            clock_s: A clock, for work that is not counted in steps.
        """
        self.clock_s = clock_s
        self._call_soon = call_soon
        self._waiting: deque[Waiting] = deque()
        self._scheduled = False
        self._spent = 0  # Steps in this pass.
        self._in_flight = 0
        self._is_limited = True

    @property
    def free(self) -> bool:
        """Whether a client with many commands may continue at once, because nobody waits and the pass has
        room."""
        return not self._waiting and self._spent < PASS_STEPS_MAX and self._has_room

    @property
    def _has_room(self) -> bool:
        return self._in_flight < IN_FLIGHT_COMMANDS_MAX or not self._is_limited

    @property
    def exhausted(self) -> bool:
        """Whether even clients with few commands must wait for the next pass."""
        return self._spent >= 2 * PASS_STEPS_MAX

    def spend(self, steps: int) -> None:
        """Count work in this pass.

        The count is only reset after a pass in which it reaches the limit. This saves a server with little
        work a callback in each pass.
        """
        self._spent += steps
        if self._spent >= PASS_STEPS_MAX and not self._scheduled:
            self._schedule()

    def add(self, client: Waiting, *, first: bool = False) -> None:
        """Add a client that is not waiting yet. Its turn comes in another pass.

        Args:
            client: The client.
            first: Put it before all others, because it has few commands.
        """
        if first:
            self._waiting.appendleft(client)
        else:
            self._waiting.append(client)
        if not self._scheduled:
            self._schedule()

    def submitted(self, commands: int) -> None:
        """Count commands that are in flight now."""
        self._in_flight += commands

    def answered(self, commands: int) -> None:
        """Count commands that were in flight and are answered now."""
        self._in_flight -= commands
        if self._waiting and not self._scheduled:
            self._schedule()

    def limit_in_flight(self, *, is_limited: bool) -> None:
        """Turn `IN_FLIGHT_COMMANDS_MAX` on or off. Writes that wait for a long write must not stop reads."""
        self._is_limited = is_limited
        if not is_limited and self._waiting and not self._scheduled:
            self._schedule()

    def _schedule(self) -> None:
        self._scheduled = True
        self._call_soon(self._run)

    def _run(self) -> None:
        """Begin a pass, and give turns until the limit is reached."""
        self._scheduled = False
        self._spent = 0
        waiting = self._waiting
        while waiting and self._spent < PASS_STEPS_MAX and self._has_room:
            self._spent += TURN_STEPS_MIN
            waiting.popleft().take_turn()
        if waiting and not self._scheduled and self._has_room:
            self._schedule()


class LongWork(Waiting):
    """Work that takes long, such as a list of all channels.

    It is done in portions, and clients have their turns in between. One work comes after the other, because
    each may need much memory.
    """

    def __init__(self, turns: Scheduler) -> None:
        self._turns = turns
        self._queue: deque[Iterator[int]] = deque()

    def add(self, work: Iterator[int]) -> None:
        """Do some work later. It yields the steps of each portion that it has done."""
        if not self._queue:
            self._turns.add(self)
        self._queue.append(work)

    def take_turn(self) -> None:
        """Do the next portion."""
        steps = next(self._queue[0], None)
        if steps is None:
            self._queue.popleft()
        else:
            self._turns.spend(steps)
        if self._queue:
            self._turns.add(self)
