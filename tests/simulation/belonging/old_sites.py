"""After a recovery, an old cluster refuses its clients if it has stopped since, and only then."""

from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from respraft.raft.quorum import Quorum
from tests.simulation.belonging.hosts import Host, Process

ELECTION_S: Final = 1.5


class Recovered(NamedTuple):
    parent: int
    member: int
    at_s: float


def _is_listed(host: Host) -> bool:
    """The model does not move members, so one at another address is part of no quorum."""
    own = host.disk.configuration.member(host.disk.node_id)
    return own is not None and own.peer == host.peer


class OldSites:
    def __init__(self, world: Any) -> None:
        self._world = world
        self._recoveries: dict[int, Recovered] = {}  # By the new origin.
        self._stopped_s: dict[int, float] = {}  # When a cluster last had no quorum of processes.
        self._led_s: dict[int, float] = {}  # Since when it has had a leader, and a quorum of processes.
        self._leader_s: dict[int, float] = {}  # When it last had a leader.
        self._cut_s = 0.0  # When a host was last cut off.
        self._refusing: set[Process] = set()
        self._linked: set[Process] = set()  # They have had a leader, so they can carry on its run.

    def recovered(self, origin: int, parent: int, member: int) -> None:
        self._recoveries[origin] = Recovered(parent, member, self._world.loop.time())

    def process_ended(self, node: Process) -> None:
        self._note_stop(node.disk.origin)

    def check(self, nodes: list[Process]) -> None:
        """Check what must never happen."""
        world, now_s = self._world, self._world.loop.time()
        if any(host.is_cut for host in world.hosts):
            self._cut_s = now_s
        self._linked.update(node for node in nodes if node.leading is not None)
        self._leader_s |= {node.disk.origin: now_s for node in nodes if node.leading is node}
        led = [origin for origin, at_s in self._leader_s.items() if now_s - at_s < ELECTION_S]
        self._led_s = {origin: self._led_s.get(origin, now_s) for origin in led}
        for origin in {each.parent for each in self._recoveries.values()}:
            self._note_stop(origin)
        for node in nodes:
            name, origin = f"h{node.host.number}", node.disk.origin
            if node.is_superseded and node not in self._refusing:
                self._refusing.add(node)
                world.note("old sites refused", f"{name} refuses its clients")
                assert any(world.descends(each, origin) for each in self._recoveries), (
                    f"{name} refuses its clients, although no member was recovered"
                )
            for successor, recovery in self._successors(node) if node.serves else ():
                first_s = min(each.listens_s for each in nodes if each.disk.origin == origin)
                # A copy from before its cluster grew learns only later whom to ask.
                could_ask = max(successor.listens_s, self._cut_s) + 1 < first_s and not node.starts_alone
                assert not (could_ask and self._has_stopped(recovery)), f"{name} serves before it has asked"

    def wrong_states(self, nodes: list[Process]) -> Iterator[str]:
        """Yield what must not last."""
        for node in nodes:
            name, origin = f"h{node.host.number} in life {node.identity.nonce % 1000}", node.disk.origin
            for successor, recovery in self._successors(node) if node.serves else ():
                if self._has_stopped(recovery):
                    yield f"{name} serves beside its successor h{successor.host.number}"
                self._world.counts["served beside a recovered member"] += 1
            recoveries = [each for new, each in self._recoveries.items() if self._world.descends(new, origin)]
            has_run = all(self._led_s.get(origin, each.at_s) < each.at_s for each in recoveries)
            if node.leading is not None and (node.is_superseded or node.guard.succession.doubt) and has_run:
                yield f"{name} does not serve, although its cluster has kept running"

    def _has_stopped(self, recovery: Recovered) -> bool:
        return self._stopped_s.get(recovery.parent, 0.0) > recovery.at_s + 0.5

    def _note_stop(self, origin: int) -> None:
        hosts = [host for host in self._world.hosts if host.disk.origin == origin != 0]
        running = [host for host in hosts if host.process is not None and _is_listed(host)]

        def is_quorum(some: list[Host]) -> bool:
            node_ids = {host.disk.node_id for host in some}
            return any(Quorum(host.disk.configuration).has_quorum(node_ids) for host in hosts)

        if not is_quorum(running):
            self._stopped_s[origin] = self._world.loop.time()
        if not is_quorum([host for host in running if host.process in self._linked]):
            self._led_s.pop(origin, None)
            self._leader_s.pop(origin, None)

    def _successors(self, node: Process) -> Iterator[tuple[Process, Recovered]]:
        """Yield each member that runs at its own address, after it was recovered."""
        for member in node.newest.members:
            other = self._world.reach(node.host, member.peer)
            recovery = self._recoveries.get(other.disk.origin) if other is not None else None
            if recovery and recovery[:2] == (node.disk.origin, member.id) and not other.refused:
                yield other, recovery
