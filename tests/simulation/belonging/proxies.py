"""A proxy's real choice of cluster and node, over probes in bytes. An application writes through it."""

import asyncio
from collections.abc import Callable
from typing import Any, Final

from respraft.bootstrap.own import founded_alone
from respraft.compat import FEATURE_LEVEL
from respraft.proxy import wire
from respraft.proxy.nodes import Nodes
from tests.simulation.belonging.hosts import Process

LAG_S: Final = 2.5
"""A proxy knows what has been so for this long."""


class Probe:
    """The transport of a probe."""

    def __init__(self, proxy: SimulatedProxy, node: Process, protocol: asyncio.Protocol) -> None:
        self._proxy, self._node, self._protocol = proxy, node, protocol

    def write(self, _question: bytes) -> None:
        self._proxy.call_later(self._proxy.world.rng.uniform(0.001, 0.03), self._answer)

    def _answer(self) -> None:
        node, newest = self._node, self._node.newest
        if node.host.is_cut:
            return
        if not node.listens:
            self._protocol.connection_lost(None)
            return
        status = wire.Status(
            node=node.node_id,
            history=node.disk.origin,
            revision=0,
            leader=node.leader if node.serves else 0,
            is_ready=node.serves,
            is_open=True,
            refusal="",
            members=[each.client for each in newest.members] if newest else [],
            ancestors=newest.ancestors if newest else (),
            is_lone_founder=founded_alone(node),
            version=wire.VERSION,
            level=FEATURE_LEVEL,
        )
        body = wire.encode(status)
        self._protocol.data_received(
            wire.TO_PROXY.pack(wire.FRAME | wire.SERVED, len(body), 0, 0, 0, 0, 0, 0) + body
        )
        self._proxy.was_told(node, status)

    def abort(self) -> None:
        """The node does not care."""


class SimulatedProxy:
    def __init__(self, world: Any, name: str, given: list[str]) -> None:
        self.world, self.name, self.given = world, name, given
        self.is_running = True
        self.used = 0
        """The origin of the cluster that has got its last write."""
        self._wrote_to_others = False  # Than the founder of that cluster.
        self._members: list[str] = []  # Of that cluster.
        self._reached: set[str] = set(given)
        self._seen_s: dict[
            tuple[str, int], list[float]
        ] = {}  # Since and until when a cluster was at an address.
        self._probed: dict[str, Process] = {}  # The end of a process also ends its probe, and its use.
        self._led_s: dict[int, float] = {}  # When it was last told of a leader.
        self.nodes = Nodes(given, self, bytes(16), lambda: None)

    # -- ProxyEnvironment ------------------------------------------------------------------------------

    def now_s(self) -> float:
        return self.world.loop.time()

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        self.world.loop.call_later(delay_s, lambda: self.is_running and callback())

    def connect(self, address: str, protocol: asyncio.Protocol) -> None:
        def arrive() -> None:
            host = self.world.host_at(address)
            if (node := self.world.reach(None, address)) is not None:
                protocol.connection_made(Probe(self, node, protocol))
            elif not host.is_cut:
                protocol.connection_lost(ConnectionRefusedError())

        self.call_later(0.001, arrive)

    def log(self, _level: int, _text: str) -> None:
        """The trace has what counts."""

    # -- The application, and the checks ---------------------------------------------------------------

    def was_told(self, node: Process, status: wire.Status) -> None:
        address = node.host.client
        self._probed[address] = node
        self._judge()
        is_outgrown = status.is_lone_founder and status.history == self.used and len(self._members) > 1
        if status.leader and not is_outgrown:
            self._led_s[status.history] = self.now_s()
        if status.history == self.used != 0:
            self._reached.add(address)
            if status.leader and not (status.is_lone_founder and self._members):  # That may be an old copy.
                self._members = status.members

    def tick(self, *, writes: bool) -> None:
        now_s = self.now_s()
        for host in self.world.hosts:
            if (node := self.world.reach(None, host.client)) is not None:
                times = self._seen_s.setdefault((host.client, node.disk.origin), [now_s, now_s])
                times[:] = times[0] if now_s - times[1] < 0.15 else now_s, now_s
        self.nodes.tick()
        self._judge()
        node = self.nodes.current and self.world.reach(None, self.nodes.current.address)
        if (
            writes
            and node
            and self._probed[node.host.client] is node
            and node.serves
            and node.disk.origin == self.used
        ):
            is_old_copy = node.disk.is_lone_founder and self._wrote_to_others
            assert not is_old_copy, f"{self.name} writes to an old copy of the first node"
            self._wrote_to_others |= node.node_id != 1
            node.write()
            self.world.counts["proxied writes"] += 1

    def _judge(self) -> None:
        """Check the cluster that would get the next write."""
        new, old = self.nodes.history, self.used
        if self.nodes.current is None or new == old:
            return
        self.world.say(f"{self.name} goes from cluster {old} to {new}")
        if not old:
            there = sum(self._was_there(address, new) for address in self.given)
            is_lone = (
                self.nodes.current.status.is_lone_founder and len(self.nodes.current.status.members) == 1
            )
            assert not is_lone or 2 * there > len(self.given), (
                f"{self.name} starts with a lone founder, to which only {there} of {len(self.given)} "
                "addresses lead"
            )
        else:
            assert self.world.descends(new, old), f"{self.name} writes to two unrelated clusters"
            self.world.counts["successors followed"] += 1
            is_led = self.now_s() - self._led_s[old] < 1 and any(
                self._is_there(each, old) for each in self.known()
            )
            assert not is_led, f"{self.name} leaves cluster {old}, which has a leader, for its successor"
        self.used, self._members, self._reached = new, [], set(self.given)
        self._wrote_to_others = False

    def known(self) -> list[str]:
        return list(dict.fromkeys([*self.given, *self._members]))

    def _was_there(self, address: str, origin: int) -> bool:
        return self.now_s() - self._seen_s.get((address, origin), [0, -LAG_S])[1] < LAG_S or (
            (node := self.world.reach(None, address)) is not None and node.disk.origin == origin
        )

    def _is_there(self, address: str, origin: int) -> bool:
        """After a cut, a probe may take RECONNECT_S to notice that the node is back."""
        since_s, until_s = self._seen_s.get((address, origin), [0, 0])
        node = self.world.reach(None, address)
        is_there = node is not None and node.disk.origin == origin and self.now_s() - until_s < 0.15
        return is_there and until_s - since_s >= 3 * LAG_S

    def overlooked(self) -> str:
        """Return the cluster that this proxy should use, if it uses another one or none."""
        found = {address: self.world.reach(None, address) for address in self.known()}
        origins = {node.disk.origin if node else 0 for node in found.values()}
        serving = [
            node for address, node in found.items() if node and node.serves and address in self._reached
        ]
        has_leader = any(node and node.serves and node.disk.origin == self.used for node in found.values())
        for node in serving if self.nodes.current is None else ():
            origin = node.disk.origin
            if node.disk.is_lone_founder and origin == self.used and origin in self.world.grown:
                continue  # An old copy.
            if (
                (origins == {origin} and not self.used)
                or origin == self.used
                or (self.world.descends(origin, self.used) and not has_leader)
            ):
                return f"cluster {origin}"
        return ""
