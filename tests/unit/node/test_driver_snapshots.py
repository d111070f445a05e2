"""The order in which the driver flushes the state, cuts the log, and installs and sends snapshots."""

from collections.abc import Callable

from respraft.node.driver import Driver
from respraft.node.interface import States, StatesOwner
from respraft.raft.message import AppendResponse, InstallSnapshot, NodeId, SnapshotPoint
from respraft.replica.applier import META_CONFIGURATION, load_applied
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.node.test_driver import Machine, die
from tests.unit.replica.cluster import Cluster


class RecordedStates(States):
    """Records the calls. The test carries out the flushes."""

    def __init__(self, events: list[str]) -> None:
        self.flushes: list[Callable[[], None]] = []
        self._events = events

    def start(self, owner: StatesOwner) -> None:
        return

    def flush(self, flush: Callable[[], None]) -> None:
        self.flushes.append(flush)

    def send(self, peer: NodeId) -> None:
        self._events.append(f"send to {peer}")

    def installed(self, install: InstallSnapshot) -> None:
        self._events.append("installed")

    def stop(self) -> None:
        return


def drive(cluster: Cluster, node_id: NodeId) -> tuple[Driver, Machine, RecordedStates]:
    machine = Machine(cluster.now_ms)
    states = RecordedStates(machine.events)
    driver = Driver(
        loop=machine,
        clocks=machine,
        replica=cluster.nodes[node_id].replica,
        log_writer=machine,
        links=machine,
        states=states,
        deliver=machine.deliver,
        report=machine.report,
        die=die,
    )
    driver.start()
    machine.one_pass()
    machine.events.clear()
    return driver, machine, states


def test_the_log_is_compacted_only_after_the_flush() -> None:
    cluster = Cluster(1)
    cluster.ask(1, "SET k v", "SET k w")
    driver, machine, states = drive(cluster, 1)
    cluster.nodes[1].replica.snapshots.want_flush()
    driver.wake()
    machine.one_pass()
    (flush,) = states.flushes
    for _ in range(3):
        machine.one_pass(10)
    assert "write" not in machine.events and cluster.nodes[1].core.log.base.index == 0
    flush()
    driver.flushed()
    machine.one_pass()
    assert machine.write is not None
    assert machine.write.first_index == cluster.nodes[1].core.log.first_index > 1
    assert len(states.flushes) == 1


def test_a_snapshot_is_installed_when_its_log_write_is_durable_and_acknowledged_after_that() -> None:
    cluster = Cluster(3)
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: sent.to == follower.id
    cluster.ask(leader.id, "SET k v")
    snapshot = MemoryStateStore.loaded(cluster.take_snapshot(leader, follower.id))
    configuration = leader.machine.meta(META_CONFIGURATION)
    assert configuration is not None
    point = SnapshotPoint(*load_applied(leader.machine))
    driver, machine, _ = drive(cluster, follower.id)
    assert driver.install_snapshot(InstallSnapshot(leader.core.term, point, configuration, 2, snapshot))
    machine.one_pass()
    assert machine.events == ["write"] and follower.replica.status().applied_index < point.index
    machine.complete()
    assert machine.events[:3] == ["write", "installed", AppendResponse.__name__]
    assert follower.replica.status().applied_index == point.index
    assert machine.effects_missed, "the effects up to that index are not known here"
    assert not driver.install_snapshot(InstallSnapshot(leader.core.term, point, configuration, 3, snapshot))


def test_a_peer_that_needs_removed_entries_gets_one_snapshot_at_a_time() -> None:
    cluster = Cluster(3)
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.crash(follower.id)
    cluster.ask(leader.id, "SET k v")
    cluster.advance(1000)
    cluster.compact(leader)
    driver, machine, _ = drive(cluster, leader.id)
    refusal = AppendResponse(follower.id, leader.core.term, 0, leader.core.log.base.index, 1, 1)
    for _ in range(2):
        driver.wake()
        leader.core.peers[follower.id].paused = False  # A response to a heartbeat has this effect.
        machine.one_pass()
        driver.received(follower.id, follower.incarnation, refusal)
        machine.one_pass()
    assert machine.events.count(f"send to {follower.id}") == 1
    driver.snapshot_ended(follower.id)
    leader.core.peers[follower.id].paused = False
    machine.one_pass()
    driver.received(follower.id, follower.incarnation, refusal)
    machine.one_pass()
    assert machine.events.count(f"send to {follower.id}") == 2
