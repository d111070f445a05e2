"""The host of a simulated proxy, its network to the nodes, and the faults that aim at its links."""

import asyncio
import random
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from respraft.proxy.environment import Limits
from respraft.proxy.probe import Health, Node
from respraft.proxy.proxy import Proxy
from respraft.raft.message import NodeId
from tests.simulation.chaos import LASTS_US, SECOND_US
from tests.simulation.proxied.history import tokens_in
from tests.simulation.proxied.kernel import Kernel
from tests.simulation.proxied.server import ServingNode
from tests.simulation.proxied.streams import End, Route, Watcher, pair

if TYPE_CHECKING:
    from tests.simulation.proxied.run import ProxiedSimulation

CLIENT_PORTS: Final = 7000
LATE_US: Final = 600_000
"""So long after the proxy has lost a link, its node may still read from it."""
CONNECT_TIMEOUT_US: Final = SECOND_US

FAILURES: Final = (
    *("dies", "dies", "stops", "hangs", "hangs", "loses the proxy", "loses its peers"),
    *("loses its links", "takes no connections"),
)


class _LinkWatcher(Watcher):
    def __init__(self, host: SimulatedHost, end: End) -> None:
        self._host, self._end = host, end

    def reads(self, data: bytes) -> None:
        self._host.reading = self._end

    def has_read(self) -> None:
        self._host.reading = None

    def writes(self, data: bytes) -> None:
        if b"<" in data:
            self._host.sent.update(tokens_in(data))


class SimulatedHost:
    """Implements `proxy.environment.ProxyEnvironment`."""

    def __init__(self, world: ProxiedSimulation, limits: Limits) -> None:
        self.reading: End | None = None
        """The link or probe whose bytes the proxy handles at this moment."""
        self.sent: set[bytes] = set()
        """The tokens that the proxy has sent to any node."""
        self._addresses: dict[End, str] = {}
        self._in_use: Node | None = None
        self._left: list[End] = []  # They were open when the proxy left their node, because that had failed.
        self._silent: list[End] = []
        self._unreachable_until_us: dict[NodeId, int] = {}  # For new connections.
        self._world = world
        self._rng = rng = random.Random(f"host {world.seed}")
        self._routes: dict[NodeId, Route] = {}
        self._ends: list[End] = []
        self._strikes = False
        self._silences = rng.choice((0.0, 0.0, 0.3))  # Share of the broken links that get no reset.
        self._aimed = rng.choice((0.0, 0.2, 0.6))
        self.pause_rates: tuple[float, ...] = (0, 0, 1.5)
        # A node that asks for a password names the members only after a login.
        count = len(world.nodes) if world.needs_password else rng.randint(1, len(world.nodes))
        addresses = [f"127.0.0.1:{CLIENT_PORTS + each}" for each in rng.sample(list(world.nodes), count)]
        self.kernel = Kernel(world.schedule)
        self.proxy = Proxy(addresses, self, limits, self.kernel)

    def now_s(self) -> float:
        return self._world.schedule.now_us / SECOND_US

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self._world.schedule.after(
            delay_s * SECOND_US + self._rng.random() * 1000, partial(self.kernel.run, callback)
        )

    def random_id(self) -> bytes:
        return self._rng.randbytes(16)

    def log(self, _level: int, text: str) -> None:
        self._world.say(f"proxy: {text}")
        before, self._in_use = self._in_use, self.proxy.nodes.current  # It logs each change of node.
        if before is not None and before is not self._in_use and before.health != Health.GOOD:
            self._left += self._ends_to(before.address)
        if self._in_use is not None:
            self._left = [end for end in self._left if self._addresses[end] != self._in_use.address]

    def note_recovery(self, link: End) -> None:
        """A client with an empty cache may stay on a node that is well again."""
        if any(
            node.address == self._addresses[link] and node.health == Health.GOOD for node in self.proxy.nodes
        ):
            self._left = [end for end in self._left if end is not link]

    def has_left(self, old: End, new: End) -> bool:
        """Tell whether the proxy has given up a link or its node, and `new` leads to another node."""
        is_given_up = old.get_protocol().transport is None
        return (is_given_up or old in self._left) and self._addresses[old] != self._addresses[new]

    def connect(self, address: str, protocol: asyncio.Protocol) -> None:
        node, schedule = self.node_at(address), self._world.schedule
        route = self._route_to(node)

        def arrive() -> None:
            silent_until_us = max(route.stalled_until_us, self._unreachable_until_us.get(node.id, 0))
            if silent_until_us > schedule.now_us or not (node.up or node.killed):
                self.call_later(
                    CONNECT_TIMEOUT_US / SECOND_US, partial(protocol.connection_lost, TimeoutError())
                )
            elif not node.up:
                self.kernel.run(partial(protocol.connection_lost, ConnectionRefusedError()))
            else:
                near, far = pair(route, self.kernel.run, node.process(), CLIENT_PORTS + node.id)
                self._ends = [*self.open_ends(), near]
                near.watcher, self._addresses[near] = _LinkWatcher(self, near), address
                far.reset_lag_us = self._rng.choice((0, 100_000))
                node.accept(far)
                self.kernel.run(partial(near.open, protocol))

        schedule.after(2 * route.some_delay_us(), arrive)

    def node_at(self, address: str) -> ServingNode:
        """A port ends with the id of a node. One that has rejoined has the host of the one it replaces."""
        found = self._world.nodes[int(address[-2:])]
        for node in self._world.nodes.values():
            found = node if node.replaces == found.id else found
        return found

    def open_ends(self) -> list[End]:
        """Return the proxy's ends of its links and probes."""
        return [end for end in self._ends if not end.is_closing()]

    def _ends_to(self, address: str) -> list[End]:
        return [end for end in self.open_ends() if self._addresses[end] == address]

    def _route_to(self, node: ServingNode) -> Route:
        if node.id not in self._routes:
            rng = self._rng
            shape = rng.choice((100, 100, 2000, 8000)), rng.choice((0.0, 0.3)), rng.choice((2000, 1 << 16))
            self._routes[node.id] = Route(self._world.schedule, rng, *shape)
        return self._routes[node.id]

    # -- Faults --------------------------------------------------------------------------------------

    def start_faults(self, *, of_nodes: bool) -> None:
        self._strikes = True
        self._again(self._rng.choice((0, 5, 20)), self._break_link)
        self._again(self._rng.choice(self.pause_rates), self._pause)
        if of_nodes:
            self._again(self._rng.choice((0, 0.5, 1.5)), self.fail_node)
            self._again(self._rng.choice((0, 0, 1)), self._kill_all)
            self._again(self._rng.choice((0, 0, 0, 1)), lambda: self._silence(self.open_ends()))

    def _pause(self) -> None:
        lasts_us = self._rng.choice((20_000, 200_000, 600_000))
        self._world.say(f"the proxy pauses for {lasts_us} us")
        self._world.counts["pauses of the proxy"] += 1
        self.kernel.pause(lasts_us)

    def stop_faults(self) -> None:
        self._strikes = False

    def end_silence(self) -> None:
        """Let nodes learn which links the proxy has closed, as TCP keepalive does in the end."""
        for end in self._silent:
            if end.is_closing():
                end.peer.set_silent(False)

    def _again(self, rate: float, fault: Callable[[], None]) -> None:
        def strike() -> None:
            if self._strikes:
                fault()
                self._again(rate, fault)

        if rate:
            self._world.schedule.after(self._rng.expovariate(rate) * SECOND_US, strike)

    def sends(self, link: End | None) -> None:
        """A client sends commands. Sometimes its link breaks now, because most links are idle."""
        if self._strikes and link and not link.is_closing() and self._rng.random() < self._aimed:
            self._break_link([link])

    def _break_link(self, among: Sequence[End] = ()) -> None:
        """Stall one direction of a connection, and then reset the proxy's end.

        So either replies are lost, or the node gets commands after the proxy has resumed.
        """
        rng, schedule, ends = self._rng, self._world.schedule, among or self.open_ends()
        if ends and rng.random() < self._silences:
            self._silence([rng.choice(ends)])
        elif ends:
            near, reset_us = rng.choice(ends), rng.choice((0, 10_000, 40_000, 40_000, 200_000))
            self._world.say(f"a connection of the proxy stalls, and is reset in {reset_us} us")
            if rng.random() < 0.5:
                near.stalled_until_us = schedule.now_us + reset_us + 1
            else:
                near.peer.stalled_until_us = schedule.now_us + reset_us + int(rng.random() ** 2 * LATE_US)
            schedule.after(reset_us, near.reset)
            schedule.after(reset_us + rng.random() ** 2 * LATE_US, near.peer.reset)

    def _silence(self, ends: Sequence[End]) -> None:
        """The proxy never hears from these connections again. Its own bytes may still arrive, late."""
        self._world.say(f"{len(ends)} connections of the proxy fall silent")
        self._silent += ends
        for end in ends:
            end.set_silent(True)
            if self._rng.random() < 0.5:
                end.peer.set_silent(True)
            else:
                end.peer.stalled_until_us = self._world.schedule.now_us + self._rng.randint(0, LASTS_US)

    def cut_off(self, lasts_us: int) -> None:
        """Let no node serve the proxy for so long. Each one hangs or is out of reach."""
        world = self._world
        world.say(f"an outage of {lasts_us} us begins")
        for end in self.open_ends() if self._rng.random() < 0.7 else ():  # They deliver after newer links.
            end.peer.stalled_until_us = (
                world.schedule.now_us + lasts_us + self._rng.randint(LATE_US, LASTS_US)
            )
        for node in world.nodes.values():
            own_us = lasts_us + self._rng.randint(0, LATE_US)
            if node.up and not node.paused and self._rng.random() < 0.7:
                node.pause()
                world.schedule.after(own_us, lambda node=node: node.up and node.paused and node.resume())
            else:
                self._route_to(node).stalled_until_us = world.schedule.now_us + own_us

    def fail_node(self) -> None:
        """Let the node in use die, stop in order, hang, or lose the proxy or its peers."""
        world, rng, current = self._world, self._rng, self.proxy.nodes.current
        node = None if current is None else self.node_at(current.address)
        if node is None or not node.up or node.paused:
            return
        way = rng.choice(FAILURES)
        node.say(f"is in use, and {way}")
        if way == "dies":
            node.die("under the proxy", killed=rng.random() < 0.5)
        elif way == "stops":
            node.give(node.stop_in_order)
        elif way == "hangs":
            world.chaos.pause(node)
        elif way == "loses its peers":
            world.chaos.isolate(node)
        elif way == "loses its links":
            self._silence(self._ends_to(current.address))
        elif way == "takes no connections":
            self._unreachable_until_us[node.id] = world.schedule.now_us + rng.randint(0, 2 * LASTS_US)
        else:
            self._route_to(node).stalled_until_us = world.schedule.now_us + rng.randint(0, LASTS_US)

    def _kill_all(self) -> None:
        for node in self._world.nodes.values():
            if node.up:
                node.die("together with all others", killed=True)
