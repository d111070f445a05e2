"""The promise of docs/settings.md, in real time: with right clocks, no TTL ends early.

Any committed entry may begin a TTL, and any later one may end it. So the stamps of all pairs are checked.
A client also holds real locks, and reads them on all nodes.
"""

import random
from math import inf
from typing import TYPE_CHECKING, Final

from respraft.compat import at_level
from respraft.raft.message import Entry, HeardTime, Index, NodeId, Term
from respraft.replica.payload import KIND_LEVEL, kind_of, parse_header
from tests.simulation.client import Client, Outcome, SentBundle
from tests.simulation.clock import Schedule
from tests.simulation.faults import Faults
from tests.simulation.node import SimulatedNode

if TYPE_CHECKING:
    from tests.simulation.simulation import Simulation

ALLOWANCE_MS: Final = 100
CORRECTION: Final = 0.0005
"""The figures of the manual. They are not imported, so that a change of the code cannot relax the check."""
ROUNDING_MS: Final = 3

FIRST_TERM: Final = 2
"""That of the first election. Its time comes from the wall clocks, so it needs no offset."""

DATABASE: Final = 10
TTLS_MS: Final = (600, 2000, 4000)
ASK_US: Final = 100_000


class TtlsLast:
    """The checker. Clocks are right if nobody sets them. How much they differ adds to the allowance."""

    def __init__(self, faults: Faults, schedule: Schedule) -> None:
        self.is_promised = False
        """For a TTL that begins now: the term of the last committed entry has had an offset for its lag."""
        self._faults = faults
        self._schedule = schedule
        self._drift = faults.drift + CORRECTION * (1 + faults.drift)
        self._has_offset = False
        self._born_ms: dict[tuple[Index, Term], float] = {}
        self._term: Term = 0  # Of the last committed entry.
        self._most_lag = -inf, 0  # With the index of its entry.
        self._estimates: dict[tuple[NodeId, int], HeardTime] = {}  # Of each life.

    def appended(self, node: SimulatedNode, entry: Entry) -> None:
        """A leader has stamped an entry."""
        if not self._faults.jumps and node.machine.wall_offset_ms is not None:
            self._born_ms[entry.index, entry.term] = node.observed_us / 1000

    def committed(self, entry: Entry) -> None:
        """The log's time must not have gained on real time since any earlier entry."""
        born_ms = self._born_ms.get((entry.index, entry.term))
        if born_ms is None:
            return
        if kind_of(entry) == KIND_LEVEL:
            self._has_offset |= at_level(parse_header(entry.payload)[1]).wall_offset
            self.is_promised |= self._has_offset and self._term == FIRST_TERM
        if entry.term != self._term:
            self._term = entry.term
            self.is_promised = self._has_offset
        if self.is_promised:
            lag_ms = born_ms * (1 + self._drift) - entry.time_ms
            self._most_lag = most_ms, index = max(self._most_lag, (lag_ms, entry.index))
            self._check(most_ms - lag_ms, f"a TTL from entry {index} to entry {entry.index}")

    def found_free(self, lock: str, asked_us: int, ttl_ms: int) -> None:
        """A client has found a lock gone, which was requested at `asked_us`."""
        self._check(ttl_ms - (self._schedule.now_us - asked_us) / 1000 * (1 + self._drift), lock)

    def turned(self, node: SimulatedNode) -> None:
        """A late message must not set a follower's time back by its delay. That would prolong all TTLs."""
        clock, life = node.core.clock, (node.id, node.lives)
        before = self._estimates.pop(life, None)
        if clock.leading or not clock.is_steady:
            return
        now = self._estimates[life] = clock.heard()
        if before is not None and before.term == now.term:
            newer_ms = now.said_ms - before.said_ms
            back_ms = before.ago_ms - now.ago_ms - newer_ms
            assert back_ms <= newer_ms + ROUNDING_MS, f"a late message sets n{node.id} back by {back_ms} ms"

    def _check(self, early_ms: float, what: str) -> None:
        apart_ms = 2 * (self._faults.wall_spread_ms + self._faults.drift * self._schedule.now_us / 1000)
        assert early_ms <= ALLOWANCE_MS + apart_ms + ROUNDING_MS, f"{what} ends {early_ms:.0f} ms early"


class LockHolder:
    """Takes locks, and reads them on any node until they are gone."""

    def __init__(self, world: Simulation) -> None:
        self._world = world
        self._rng = random.Random(f"locks {world.seed}")
        self._held: dict[bytes, tuple[int, int]] = {}  # When each was requested, and its TTL.

    def run_until(self, end_us: int) -> None:
        """Send a request now, and more of them until `end_us`."""
        world, rng = self._world, self._rng
        if world.schedule.now_us >= end_us:
            return
        world.schedule.after(ASK_US, lambda: self.run_until(end_us))
        live = [node for node in world.nodes.values() if node.up]
        if not live or not world.ttls_last.is_promised:
            return
        commands = [(b"GET", key) for key in self._held]
        if not commands or rng.random() < 0.3:
            commands = [(b"SET", b"lock%d" % world.stamp(), b"held", b"PX", b"%d" % rng.choice(TTLS_MS))]
        client = Client(0, world, world.nodes, world, 0)
        client.stop()
        client.ask(rng.choice(live), DATABASE, commands)

    def ended(self, bundle: SentBundle) -> None:
        """A request has its final result."""
        if bundle.outcome is not Outcome.ANSWERED:
            return
        for (name, key, *words), operation in zip(bundle.commands, bundle.operations, strict=True):
            if name == b"SET":
                self._held[key] = bundle.asked_us, int(words[-1])
            elif operation.reply is None and key in self._held:
                self._world.ttls_last.found_free(f"{key.decode()} on n{bundle.node_id}", *self._held.pop(key))
