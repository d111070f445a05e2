"""Clients leave a healthy cluster in several ways, each time beside a bystander that writes."""

from typing import TYPE_CHECKING, Final

from respraft.keyspace import connection_records
from respraft.proxy import order, wire
from respraft.proxy.proxy import QUICK_TICK_S
from respraft.server.connections import pipeline
from tests.simulation.proxied.applications import Application, Connection

if TYPE_CHECKING:
    from tests.simulation.proxied.run import ProxiedSimulation

PATIENCE_MS: Final = 60_000

COMMITS: Final = 6
"""A bystander may wait for so many of its longest undisturbed writes: its own, the step under way, and the
round trips of a new link, of the detention and of the release."""

LONG: Final = 60
"""Steps of a long pipeline."""


class GoodDay:
    def __init__(self, world: ProxiedSimulation) -> None:
        self._world = world
        self._bystander = Application(world, ())
        self._commit_s, self._mishaps = 0.0, 0

    def run(self) -> None:
        self._write()
        self._commit_s = max(0.002, *[self._write() for _ in range(4)])
        ways = [self._dead_pipeline, self._dead_reader, self._half_closed, self._closers]
        for way in self._world.rng.sample(ways, 2):
            self._mishaps = self._count_mishaps()
            way()
            self._world.counts["departures on a good day"] += self._is_good
        self._bystander.connected().leave()

    @property
    def _is_good(self) -> bool:
        """With tiny limits, a node ends links: it installs a snapshot, times out, or lets records expire."""
        return self._count_mishaps() == self._mishaps and connection_records.GENERATION_MS > PATIENCE_MS

    def _count_mishaps(self) -> int:
        proposers = [node.replica._proposer for node in self._world.nodes.values() if node.up]
        return self._world.installs + sum(each.refused_total + each.lost_total for each in proposers)

    def _dead_pipeline(self) -> None:
        client = self._sent("step", LONG)
        client.leave(resets=self._world.rng.random() < 0.5)
        self._expect_wait(order.GRACE_S + 2 * QUICK_TICK_S, client)

    def _dead_reader(self) -> None:
        client = self._sent("read_step", LONG)
        client.leave()
        self._expect_wait(self._unless_small(), client)

    def _half_closed(self) -> None:
        client = self._sent("step", LONG // 3)
        client.half_close()
        self._expect_wait(order.GRACE_S + 2 * QUICK_TICK_S, client)
        assert not (client.waiting and self._is_good), (
            f"c{client.number} still reads, and lacks {len(client.waiting)} replies"
        )

    def _closers(self) -> None:
        clients, rng = [], self._world.rng
        for _ in range(rng.choice((1, 12))):
            clients.append(self._sent("append", 2))
            rng.choice((clients[-1].leave, clients[-1].half_close))()
            self._world.schedule.run_until(self._world.schedule.now_us + 200)
        small_s = self._unless_small()
        self._expect_wait(small_s and small_s + len(clients) * self._commit_s, *clients)
        history = self._world.history
        lost = (
            {token for each in clients for token in each.tap.tokens} - {*history.order.ran} - history.dropped
        )
        is_hasty = small_s and len(clients) * self._commit_s > order.GRACE_S  # Steps that outlast the grace.
        assert is_hasty or not lost or not self._is_good, (
            f"the writes of {sorted(lost)} are lost, whose clients have closed at once"
        )
        ran = [history.order.ran.get(token) for each in clients for token in each.tap.tokens]
        if all(ran) and self._is_good and not is_hasty:
            last = max(history.order.ran.values())
            assert last not in ran, "a closer's write has run after the newer one of the bystander"

    def _unless_small(self) -> float:
        """Return how long those without a step may detain. With small sizes, the node sees too little."""
        is_small = wire.WINDOW_BYTES < 1 << 20 or pipeline.BUNDLE_COMMANDS_START < 32
        raft = self._world.faults.raft
        is_small |= raft.batch_commands_max < 100 or raft.batch_bytes_max < 10_000
        return (order.QUEUE_S + order.GRACE_S + 4 * QUICK_TICK_S) * is_small

    def _sent(self, kind: str, count: int) -> Connection:
        client = Application(self._world, ()).connected()
        for _ in range(count):
            client.unsent += client.commands.draw(kind)
        client.send()
        return client

    def _expect_wait(self, most_s: float, *departed: Connection) -> None:
        world = self._world
        world.schedule.run_until(world.schedule.now_us + 200)
        waited_s = self._write()
        assert waited_s <= most_s + COMMITS * self._commit_s or not self._is_good, (
            f"a bystander waits for {waited_s:.3f} s, and usually for {self._commit_s:.3f} s"
        )

        def have_ended() -> None:
            assert all(each.is_closed and each.in_proxy.cause for each in departed), "a departure goes on"

        world.wait(PATIENCE_MS, have_ended)

    def _write(self) -> float:
        """Return how long the bystander has waited."""
        bystander, began_us = self._bystander.connected(), self._world.schedule.now_us
        bystander.ask("append")

        def is_answered() -> None:
            assert bystander.is_closed or not bystander.waiting, "the proxy detains a new write"

        self._world.wait(PATIENCE_MS, is_answered)
        return (bystander.served_us - began_us) / 1e6
