"""After the faults, blocked clients on all nodes share one token. Each must get it in its turn.

The clients block one after another, with pauses of many round trips. The one that gets the token gives it
back, and blocks again as soon as that is answered.
"""

import random
from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction
from respraft.server.clients.blocking import KEYS_BYTES_MAX
from respraft.server.clients.remote_waiters import PATIENCE_S, TICK_S
from tests.simulation import queues
from tests.simulation.client import Client, Outcome, SentBundle
from tests.simulation.machine import as_sent
from tests.simulation.node import SimulatedNode
from tests.simulation.queues import Call, Command
from tests.simulation.workers import USER

if TYPE_CHECKING:
    from tests.simulation.simulation import Simulation

KEY: Final = b"token"
CLIENTS: Final = 4
TURNS: Final = 6

_LISTS: Final = (
    (b"BLPOP", KEY, b"0"),
    (b"BLPOP", b"unused", KEY, b"0"),
    (b"BLMPOP", b"0", b"1", KEY, b"LEFT", b"COUNT", b"2"),
    (b"BLMOVE", KEY, b"used", b"LEFT", b"RIGHT", b"0"),
)


class _Waiter:
    user: Final = USER

    def __init__(self, node: SimulatedNode, call: Call) -> None:
        self.node = node
        self.call = call
        self.replies: list[tuple[Any, int]] = []


class Turns:
    def __init__(self, world: Simulation, most_ms: int) -> None:
        self._world = world
        self._most_ms = most_ms
        self._rng = random.Random(f"turns {world.seed}")
        self._is_sorted = self._rng.random() < 0.2
        self._waiters: deque[_Waiter] = deque()
        self._round_us = 10 * world.faults.delay_us + 5 * world.faults.write_us

    def check(self) -> None:
        """Do nothing if messages overtake each other, or if a healthy node may seem to hang."""
        world = self._world
        if not world.faults.in_order or self._round_us > PATIENCE_S * 1e6 / 2:
            return
        self._pass_us(3 * TICK_S * 1e6)  # Lost announcements are repeated, and ignored nodes count again.
        for _ in range(CLIENTS):
            self._block(self._rng.choice(world.members()))
        node = self._rng.choice(world.members())
        for turn in range(TURNS + CLIENTS):
            oldest = self._waiters[0]
            if not self._push(node):
                break
            if 0 < turn <= TURNS:
                self._block(node)
            world.wait(self._most_ms, self._one_is_served)
            assert oldest.replies, (
                f"a blocked client has overtaken {oldest.call.command} on n{oldest.node.id}"
            )
            [(reply, end)] = self._waiters.popleft().replies
            reply = queues.as_modelled(as_sent(reply))
            if isinstance(reply, queues.Error):
                world.queues.unknown(oldest.call)
                break
            world.queues.answered(oldest.call, reply, end)
            node = oldest.node
        for waiter in self._waiters:
            world.queues.unknown(waiter.call)
            waiter.node.give(partial(waiter.node.room.waiting.leave, waiter))
        self._pass_us(self._round_us)

    def _pass_us(self, us: float) -> None:
        self._world.schedule.run_until(self._world.schedule.now_us + int(us))

    def _block(self, node: SimulatedNode) -> None:
        model = self._world.queues
        command = (b"BZPOPMIN", KEY, b"0") if self._is_sorted else self._rng.choice(_LISTS)
        waiter = _Waiter(node, Call(command, model.newest))

        def wait() -> None:
            node.room.waiting.keys_bytes_max = KEYS_BYTES_MAX  # Some runs have no room for all clients.
            node.room.effects.deliver_early()
            reply = node.room.waiting.wait(waiter, queues.DATABASE, lookup(command[0]), list(command))
            reply.when_resolved(lambda reply: waiter.replies.append((reply, model.newest)))

        self._world.say(f"a client of n{node.id} waits for its turn with {command}")
        self._waiters.append(waiter)
        node.give(wait)
        self._pass_us(30_000 + self._round_us)

    def _push(self, node: SimulatedNode) -> bool:
        """Push the token, and return when that is answered. Tell whether it is known to be pushed."""
        world, rng = self._world, self._rng
        token = b"j%d" % next(world.jobs)
        command: Command = (b"ZADD", KEY, b"1", token) if self._is_sorted else (b"RPUSH", KEY, token)
        if rng.random() < 0.3:
            command = queues.in_script(command, [KEY])
        if rng.random() < 0.3:
            command = tuple(encode_transaction([list(command)], [queues.DATABASE]))
        client = Client(0, world, world.nodes, world, 0)
        client.stop()
        before = world.queues.states[-1]
        bundle: SentBundle = client.ask(node, queues.DATABASE, [command])
        while bundle.outcome is Outcome.WAITING:
            self._pass_us(100 + world.faults.delay_us / 4)
        return bundle.outcome is Outcome.ANSWERED and world.queues.states[-1] is not before

    def _one_is_served(self) -> None:
        assert any(waiter.replies for waiter in self._waiters), "no blocked client gets the token"
