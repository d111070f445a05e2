"""The order in which the driver writes, sends, applies and answers. Time, disk and network are simulated."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NoReturn

import msgspec
import pytest

from respraft.config import TICK_MS, RaftConfig
from respraft.engine.effects import ALL_EFFECTS
from respraft.node.driver import DRAIN_MS_MAX, REST_TICKS_MAX, TICKS_PER_CALL_MAX, Driver
from respraft.node.interface import Clocks, EventLoop, Links, LogWriter, States, StatesOwner
from respraft.raft.message import (
    KIND_NORMAL,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    InstallSnapshot,
    NodeId,
    PreVoteRequest,
    SnapshotPoint,
)
from respraft.raft.ready import LogWrite, Role
from respraft.raft.violations import Violation
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.replica.group_commit import HOLD_MS
from respraft.replica.state_machine import Effect
from respraft.replica.status import ReplicaMessage
from tests.unit.replica.cluster import WALL_MS, Cluster


def set_by(client: object) -> Bundle:
    return Bundle(client, 0, [[b"SET", b"k", b"v"]], [], 10)


def get_by(client: object) -> Bundle:
    return Bundle(client, 0, [], [(0, [b"GET", b"k"])], 10)


class Machine(EventLoop, LogWriter, Links, Clocks):
    """Event loop, disk, network and clocks of a driver. The test decides when time passes and writes end."""

    def __init__(self, now_ms: float) -> None:
        self.now_ms = now_ms
        self.events: list[str] = []  # Writes that began and messages that were sent, in order.
        self.written: Callable[[int, float], None]
        self.write: LogWrite | None = None
        self.answers: list[Answer] = []
        self.deliveries = 0
        self.effects: list[Effect] = []
        self.effects_missed = False
        self.on_begin: Callable[[], None] = lambda: None
        self.on_send: Callable[[], None] = lambda: None
        self.on_report: Callable[[], None] = lambda: None
        self.at_once = False  # Writes are durable when `begin` returns.
        self._soon: list[Callable[[], None]] = []
        self._later: list[tuple[float, Callable[[], None]]] = []

    def call_soon(self, callback: Callable[[], None], /) -> None:
        self._soon.append(callback)

    def call_later(self, delay: float, callback: Callable[[], None], /) -> None:
        self._later.append((self.now_ms + delay * 1000, callback))

    def start(self, written: Callable[[int, float], None]) -> None:
        self.written = written

    def begin(self, write: LogWrite) -> float | None:
        assert self.write is None, "one write at a time"
        self.events.append("write")
        self.on_begin()
        if self.at_once:
            return 0.001
        self.write = write
        return None

    def stop(self) -> None:
        self.events.append("stopped")

    def send(self, to: NodeId, message: ReplicaMessage) -> None:
        self.events.append(type(message).__name__)
        self.on_send()

    def flush(self) -> None:
        return

    def set_peers(self, peers: Mapping[NodeId, str]) -> None:
        self.events.append(f"peers {sorted(peers)}")

    def monotonic_s(self) -> float:
        return self.now_ms / 1000

    def wall_ns(self) -> int:
        return (WALL_MS + int(self.now_ms)) * 1_000_000

    def deliver(self, answers: Iterable[Answer]) -> None:
        self.answers += answers
        self.deliveries += 1

    def report(self, effects: Sequence[Effect], missed: bool) -> None:
        self.effects_missed |= missed
        self.effects += effects
        self.on_report()

    def one_pass(self, passed_ms: float = 0.0) -> None:
        """Let time pass, then run one pass of the loop: due timers first, then `call_soon` callbacks."""
        self.now_ms += passed_ms
        due = [each for each in self._later if each[0] <= self.now_ms + 1e-6]
        self._later = [each for each in self._later if each not in due]
        for _, callback in due:
            callback()
        soon, self._soon = self._soon, []
        for callback in soon:
            callback()

    def complete(self) -> None:
        """Make the write in progress durable."""
        assert self.write is not None
        number, self.write = self.write.number, None
        self.written(number, 0.001)


class NoStates(States):
    """For tests without flushes and snapshots."""

    def start(self, owner: StatesOwner) -> None:
        return

    def flush(self, flush: Callable[[], None]) -> None:
        raise AssertionError("unexpected flush")

    def send(self, peer: NodeId) -> None:
        raise AssertionError("unexpected transfer of a snapshot")

    def installed(self, install: InstallSnapshot) -> None:
        raise AssertionError("unexpected snapshot")

    def stop(self) -> None:
        return


def die() -> NoReturn:
    raise  # noqa: PLE0704 (called while an exception is handled)


def drive(cluster: Cluster, node_id: NodeId, rest_ticks_max: int = REST_TICKS_MAX) -> tuple[Driver, Machine]:
    """Run one node of a formed cluster with a real driver."""
    machine = Machine(cluster.now_ms)
    driver = Driver(
        loop=machine,
        clocks=machine,
        replica=cluster.nodes[node_id].replica,
        log_writer=machine,
        links=machine,
        states=NoStates(),
        deliver=machine.deliver,
        report=machine.report,
        die=die,
        rest_ticks_max=rest_ticks_max,
    )
    driver.start()
    machine.one_pass()
    machine.events.clear()
    return driver, machine


def heartbeat(cluster: Cluster, term: int) -> HeartbeatRequest:
    return HeartbeatRequest(cluster.leader_id(), term, 0, 1000, WALL_MS)


def test_an_acknowledgement_is_sent_only_when_its_write_is_durable() -> None:
    cluster = Cluster(3)
    leader = cluster.nodes[cluster.leader_id()]
    cluster.submit(leader.id, "client", ["SET k v"])
    cluster.turn(leader)
    append = next(sent for sent in cluster.wire if type(sent.message).__name__ == "AppendRequest")
    driver, machine = drive(cluster, append.to)
    driver.received(append.sender, append.incarnation, append.message)
    assert machine.events == [], "messages are handled in the turn"
    machine.one_pass()
    assert machine.events == ["write"]
    machine.complete()
    assert machine.events == ["write", AppendResponse.__name__]


def test_entries_that_arrive_during_a_write_go_into_the_next_one() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id = leader_id % 3 + 1
    driver, machine = drive(cluster, node_id)
    log, term = cluster.nodes[node_id].core.log, cluster.nodes[node_id].core.term
    for _ in range(3):
        entry = Entry(log.last_index + 1, term, WALL_MS, KIND_NORMAL, b"")
        append = AppendRequest(leader_id, term, log.last_index, log.last_term, 0, [entry])
        driver.received(leader_id, cluster.nodes[leader_id].incarnation, append)
        machine.one_pass()
    assert machine.events == ["write"]
    machine.complete()
    assert machine.events == ["write", AppendResponse.__name__, "write"], "the next write begins at once"
    assert machine.write is not None
    assert len(machine.write.entries) == 2


def test_effects_come_behind_the_answers_of_their_turn() -> None:
    cluster = Cluster(1)
    cluster.ask(1, "SET k v")
    cluster.nodes[1].machine.want_effects(ALL_EFFECTS)
    driver, machine = drive(cluster, 1)
    machine.at_once = True
    answered_first: list[bool] = []
    machine.on_report = lambda: answered_first.append(bool(machine.answers))
    driver.submit(Bundle("client", 0, [[b"DEL", b"k"]], [], 10))
    machine.one_pass()
    machine.one_pass()
    assert [effect.event for effect in machine.effects] == ["del"]
    assert answered_first == [True]


def test_an_installed_snapshot_is_delivered_like_applied_entries(monkeypatch: pytest.MonkeyPatch) -> None:
    """The server then wakes the comparison of fingerprints."""
    monkeypatch.setattr(NoStates, "installed", lambda *_: None)
    cluster = Cluster(3)
    cluster.advance(100)
    node = cluster.followers()[0]
    node.replica.give_up_state()
    assert cluster.install(node, cluster.take_snapshot(cluster.leader(), node.id))
    _, machine = drive(cluster, node.id)
    assert machine.deliveries == 0
    machine.complete()
    assert machine.effects_missed and machine.deliveries == 1


def applied_when(cluster: Cluster, node_id: NodeId, *, at_once: bool) -> tuple[Machine, list[int]]:
    """Send a follower two entries; the second message commits the first entry.

    Returns the machine and, for each write that began, the applied index minus the index of the first entry.
    With `at_once`, there is one number for each message that was sent instead.
    """
    leader = cluster.nodes[cluster.leader_id()]
    driver, machine = drive(cluster, node_id)
    machine.at_once = at_once
    replica, core = cluster.nodes[node_id].replica, cluster.nodes[node_id].core
    first = core.log.last_index + 1
    applied: list[int] = []

    def look() -> None:
        applied.append(replica.status().applied_index - first)

    if at_once:
        machine.on_send = look
    else:
        machine.on_begin = look
    for index in (first, first + 1):
        entry = Entry(index, core.term, WALL_MS, KIND_NORMAL, b"")
        append = AppendRequest(leader.id, core.term, index - 1, core.log.last_term, index - 1, [entry])
        driver.received(leader.id, leader.incarnation, append)
        machine.one_pass()
        if machine.write is not None and index == first:
            machine.complete()
    assert replica.status().applied_index == first
    return machine, applied


def test_a_write_begins_before_committed_entries_are_applied() -> None:
    cluster = Cluster(3)
    _, applied = applied_when(cluster, cluster.leader_id() % 3 + 1, at_once=False)
    assert applied == [-1, -1], "the first entry is applied while the second one is written"


def test_a_write_on_the_loop_is_acknowledged_before_committed_entries_are_applied() -> None:
    cluster = Cluster(3)
    machine, applied = applied_when(cluster, cluster.leader_id() % 3 + 1, at_once=True)
    assert machine.events == ["write", AppendResponse.__name__] * 2
    assert applied == [-1, -1]


def test_an_entry_that_is_committed_by_a_write_on_the_loop_is_applied_without_a_tick() -> None:
    cluster = Cluster(1)
    driver, machine = drive(cluster, cluster.leader_id())
    machine.at_once = True
    driver.submit(set_by("a"))
    machine.one_pass()
    machine.one_pass()
    assert [answer.client for answer in machine.answers] == ["a"]
    driver.take_timings()
    machine.one_pass()
    machine.one_pass()
    assert driver.take_timings().turn_s == [], "no work is left"


def test_commands_that_wait_for_a_batch_cause_no_turn() -> None:
    cluster = Cluster(3)
    driver, machine = drive(cluster, cluster.leader_id())
    driver.take_timings()
    for client in ("a", "b", "c"):
        assert driver.submit(set_by(client)) is None
        machine.one_pass()
    origin = cluster.leader().replica.status()
    assert origin.outstanding == 1, "the first command is in progress, the others wait for its end"
    assert machine.events.count("write") == 1
    turns = len(driver.take_timings().turn_s)
    assert turns == 2, "one turn for the first command, one when the next batch began"


def test_a_batch_leaves_after_the_hold_time_if_no_more_clients_come() -> None:
    """The clients of the previous batch send nothing more, and there is no tick."""
    cluster = Cluster(1)
    driver, machine = drive(cluster, cluster.leader_id())
    for client in ("a", "b"):
        driver.submit(set_by(client))
        machine.one_pass()
    machine.complete()
    assert [answer.client for answer in machine.answers] == ["a"]
    machine.one_pass(HOLD_MS + 0.1)
    machine.one_pass()
    machine.complete()
    assert [answer.client for answer in machine.answers] == ["a", "b"]


def test_a_heartbeat_is_answered_in_a_short_turn() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id = leader_id % 3 + 1
    driver, machine = drive(cluster, node_id)
    driver.take_timings()
    beat = heartbeat(cluster, cluster.nodes[node_id].core.term)
    driver.received(leader_id, cluster.nodes[leader_id].incarnation, beat)
    assert machine.events == [HeartbeatResponse.__name__]
    machine.one_pass()
    assert driver.take_timings().turn_s == []


def test_the_echo_that_tells_of_a_rollback_waits_so_that_the_node_can_note_it() -> None:
    cluster = Cluster(3)
    leader = cluster.leader()
    node = cluster.nodes[leader.id % 3 + 1]
    driver, machine = drive(cluster, node.id)
    lost = HeartbeatRequest(leader.id, node.core.term, node.core.last_index + 5, 1000, WALL_MS)
    driver.received(leader.id, leader.incarnation, lost)
    assert node.core.rollback is not None and machine.events == []
    machine.one_pass()
    assert HeartbeatResponse.__name__ in machine.events


def test_an_entry_that_is_committed_by_a_heartbeat_is_applied_without_a_tick() -> None:
    cluster = Cluster(3)
    leader = cluster.leader()
    node = cluster.nodes[leader.id % 3 + 1]
    driver, machine = drive(cluster, node.id)
    last_index, last_term, term = node.core.last_index, node.core.log.last_term, node.core.term
    entry = Entry(last_index + 1, term, WALL_MS, KIND_NORMAL, b"")
    append = AppendRequest(leader.id, term, last_index, last_term, last_index, [entry])
    driver.received(leader.id, leader.incarnation, append)
    machine.one_pass()
    machine.complete()
    commit = HeartbeatRequest(leader.id, term, entry.index, 1000, WALL_MS)
    driver.received(leader.id, leader.incarnation, commit)
    machine.one_pass()
    assert node.replica.status().applied_index == entry.index


def test_only_the_heartbeat_response_that_confirms_a_read_causes_a_whole_turn() -> None:
    cluster = Cluster(3)
    leader, followers = cluster.leader(), cluster.followers()
    driver, machine = drive(cluster, leader.id)
    driver.wake()
    leader.replica.submit(get_by("client"))
    machine.one_pass()
    driver.take_timings()
    for follower, turns in zip(followers, (1, 0), strict=True):
        echo = HeartbeatResponse(follower.id, leader.core.term, leader.core.reads.round, WALL_MS)
        driver.received(follower.id, follower.incarnation, echo)
        machine.one_pass()
        assert [answer.client for answer in machine.answers] == ["client"]
        assert len(driver.take_timings().turn_s) == turns


def test_only_the_acknowledgement_that_commits_an_entry_causes_a_whole_turn() -> None:
    cluster = Cluster(3)
    leader, followers = cluster.leader(), cluster.followers()
    driver, machine = drive(cluster, leader.id)
    machine.at_once = True
    driver.submit(set_by("client"))
    machine.one_pass()
    machine.one_pass()
    driver.take_timings()
    for follower, turns in zip(followers, (1, 0), strict=True):
        confirmed = AppendResponse(follower.id, leader.core.term, leader.core.last_index, 0, 0, 0)
        driver.received(follower.id, follower.incarnation, confirmed)
        machine.one_pass()
        assert [answer.client for answer in machine.answers] == ["client"]
        assert len(driver.take_timings().turn_s) == turns


def test_after_a_pause_input_from_peers_is_handled_before_the_next_tick() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id = leader_id % 3 + 1
    driver, machine = drive(cluster, node_id)
    core = cluster.nodes[node_id].core
    term, ticks = core.term, core.ticks
    machine.one_pass(5_000)
    assert core.ticks == ticks, "the first pass after a pause does not tick"
    driver.received(leader_id, cluster.nodes[leader_id].incarnation, heartbeat(cluster, term))
    heard = core.clock.heard()
    machine.one_pass(1)
    machine.one_pass(1)
    assert core.ticks == ticks + 5, "no more input: the core gets the most ticks that it may get at once"
    assert core.role is Role.FOLLOWER
    assert core.clock.heard().said_ms == heard.said_ms, "an old heartbeat does not move the log's time"
    for _ in range(100):
        machine.one_pass(TICK_MS)
    assert PreVoteRequest.__name__ in machine.events, "without more heartbeats the node starts an election"


def test_a_leader_sends_a_heartbeat_after_each_long_turn() -> None:
    """A few ticks stand for each long turn. So its heartbeats would be too rare, and it would be deposed."""
    cluster = Cluster(3)
    _, machine = drive(cluster, cluster.leader_id())
    for _ in range(3):
        machine.events.clear()
        machine.one_pass(300)
        assert HeartbeatRequest.__name__ in machine.events


def test_a_late_tick_counts_once_as_a_delay_of_the_event_loop() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    driver, machine = drive(cluster, leader_id % 3 + 1)
    driver.take_timings()
    machine.one_pass(TICK_MS + 5_000)
    for _ in range(5):  # Each piece of input from peers delays the tick once more.
        driver.received(leader_id, cluster.nodes[leader_id].incarnation, heartbeat(cluster, 1))
        machine.one_pass(1)
    machine.one_pass(1)
    machine.one_pass(TICK_MS)
    assert [round(delay_s, 1) for delay_s in driver.take_timings().lag_s] == [5.0, 0.0]


def test_input_from_peers_delays_a_late_tick_for_a_limited_time() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id = leader_id % 3 + 1
    driver, machine = drive(cluster, node_id)
    core = cluster.nodes[node_id].core
    ticks = core.ticks
    machine.one_pass(5_000)
    for _ in range(int(DRAIN_MS_MAX)):
        driver.received(leader_id, cluster.nodes[leader_id].incarnation, heartbeat(cluster, core.term))
        machine.one_pass(1)
    assert core.ticks > ticks


def test_a_pass_of_the_loop_has_one_turn_after_several_writes() -> None:
    """The end of a write causes a turn at once, even if a turn is already scheduled for the next pass."""
    cluster = Cluster(1)
    driver, machine = drive(cluster, 1)
    for client in range(5):
        assert driver.submit(set_by(client)) is None
        machine.one_pass()
        driver.wake()
        machine.complete()
        driver.wake()
    driver.take_timings()
    machine.one_pass()
    assert len(driver.take_timings().turn_s) == 1


def test_a_busy_leader_sends_heartbeats() -> None:
    """Each pass of its loop takes long and brings input from peers."""
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    driver, machine = drive(cluster, leader_id)
    core = cluster.nodes[leader_id].core
    ticks = core.ticks
    for _ in range(20):
        peer_id = leader_id % 3 + 1
        driver.received(
            peer_id, cluster.nodes[peer_id].incarnation, HeartbeatResponse(peer_id, core.term, 0, WALL_MS)
        )
        machine.one_pass(2 * DRAIN_MS_MAX)
    assert core.ticks - ticks >= 20 // 2 * TICKS_PER_CALL_MAX


def test_ticks_that_were_missed_during_a_short_delay_are_made_up() -> None:
    cluster = Cluster(3)
    node_id = cluster.leader_id() % 3 + 1
    _, machine = drive(cluster, node_id)
    ticks = cluster.nodes[node_id].core.ticks
    machine.one_pass(3.5 * TICK_MS)
    assert cluster.nodes[node_id].core.ticks == ticks + 3


def test_trap_10_a_lease_is_checked_after_all_reads_of_the_turn_have_arrived() -> None:
    """The process pauses between the beginning of a pass and the arrival of a read."""
    cluster = Cluster(3, raft=RaftConfig(read_mode="lease", lease_ms=500))
    cluster.advance(1_000)
    driver, machine = drive(cluster, cluster.leader_id())
    replica = cluster.leader().replica
    driver.wake()
    machine.now_ms += 400
    replica.submit(get_by("client"))
    machine.one_pass()
    assert len(machine.answers) == 1, "the lease holds"
    driver.wake()
    machine.now_ms += 100
    replica.submit(get_by("other"))
    machine.one_pass()
    assert len(machine.answers) == 1, "the lease held when the pass began, but not when the read arrived"


def test_trap_10_a_promise_to_the_leader_counts_from_the_arrival_of_the_heartbeat() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id = leader_id % 3 + 1
    driver, machine = drive(cluster, node_id)
    core = cluster.nodes[node_id].core
    driver.wake()
    machine.now_ms += 5_000
    promise = HeartbeatRequest(leader_id, core.term, 0, 1000, WALL_MS, 500)
    driver.received(leader_id, cluster.nodes[leader_id].incarnation, promise)
    assert core.bound_until_ms == machine.now_ms + 500


def idle_cluster(*lines: str) -> Cluster:
    cluster = Cluster(3)
    for line in lines:
        cluster.ask(cluster.leader_id(), line)
    cluster.advance(1_000)
    return cluster


def times_of(kind: type, machine: Machine, duration_ms: int) -> list[int]:
    """Let time pass in steps of 1 ms. Return when messages of this kind were sent."""
    times = []
    for passed_ms in range(1, duration_ms + 1):
        machine.events.clear()
        machine.one_pass(1)
        if kind.__name__ in machine.events:
            times.append(passed_ms)
    return times


def test_an_idle_leader_sends_its_heartbeats_in_time_with_a_tenth_of_the_turns() -> None:
    heartbeats, turns = [], []
    for rest_ticks_max in (0, REST_TICKS_MAX):
        cluster = idle_cluster()
        driver, machine = drive(cluster, cluster.leader_id(), rest_ticks_max)
        heartbeats.append(times_of(HeartbeatRequest, machine, 400))
        turns.append(driver.turns)
    assert heartbeats[0] == heartbeats[1] and len(heartbeats[0]) == 4
    assert turns[0] > 40 and turns[1] < 8


@pytest.mark.parametrize("heard_ms", [35, 98, 121, 204])
@pytest.mark.parametrize("leader_ends", [False, True])
def test_an_idle_follower_campaigns_as_early_as_one_that_takes_all_ticks(heard_ms, leader_ends) -> None:
    campaigns = []
    for rest_ticks_max in (0, REST_TICKS_MAX):
        cluster = idle_cluster()
        leader, follower = cluster.leader(), cluster.followers()[0]
        driver, machine = drive(cluster, follower.id, rest_ticks_max)
        times_of(PreVoteRequest, machine, heard_ms)
        driver.received(leader.id, leader.incarnation, heartbeat(cluster, leader.core.term))
        times_of(PreVoteRequest, machine, 27)
        if leader_ends:
            driver.wake()
            follower.replica.peer_gone(leader.id)
        campaigns.append(times_of(PreVoteRequest, machine, 1_000)[0])
    assert campaigns[0] == campaigns[1]


def test_an_idle_leader_lets_a_key_expire_in_time() -> None:
    entries = []
    for rest_ticks_max in (0, REST_TICKS_MAX):
        cluster = idle_cluster("SET k v PX 1255")
        _, machine = drive(cluster, cluster.leader_id(), rest_ticks_max)
        entries.append(times_of(AppendRequest, machine, 400)[0])
    assert entries[0] == entries[1] > 150


def test_a_write_ends_the_rest_so_that_all_followers_get_it_within_a_tick() -> None:
    cluster = idle_cluster()
    leader = cluster.leader()
    driver, machine = drive(cluster, leader.id)
    times_of(AppendRequest, machine, 135)
    driver.submit(set_by("client"))
    times_of(AppendRequest, machine, TICK_MS)
    assert {peer.next_index for peer in leader.core.peers.values()} == {leader.core.last_index + 1}


def test_the_time_of_a_resting_node_is_the_present() -> None:
    cluster = idle_cluster()
    driver, machine = drive(cluster, cluster.followers()[0].id)
    for _ in range(20):
        times_of(AppendRequest, machine, 13)
        assert machine.now_ms - TICK_MS <= driver.now_ms <= machine.now_ms + 1e-6


def test_an_exception_of_the_replica_ends_the_process() -> None:
    driver, _ = drive(Cluster(3), 1)
    broken = InstallSnapshot(9, SnapshotPoint(1000, 9, WALL_MS), b"no configuration", 1, None)
    with pytest.raises(msgspec.DecodeError):  # `die` of this test raises it again.
        driver.install_snapshot(broken)


def test_a_message_that_breaks_the_rules_of_raft_is_reported_and_changes_nothing() -> None:
    cluster = Cluster(3)
    leader_id = cluster.leader_id()
    node_id, other_id = leader_id % 3 + 1, (leader_id + 1) % 3 + 1
    driver, _ = drive(cluster, node_id)
    core = cluster.nodes[node_id].core
    second = HeartbeatRequest(other_id, core.term, 0, 1, WALL_MS)
    with pytest.raises(Violation, match=f"but node {leader_id} leads it"):
        driver.received(other_id, cluster.nodes[other_id].incarnation, second)
    assert core.leader == leader_id


def test_a_stopped_driver_does_nothing_more() -> None:
    cluster = Cluster(1)
    driver, machine = drive(cluster, 1)
    driver.wake()
    cluster.nodes[1].replica.submit(set_by("client"))
    driver.stop()
    for _ in range(3):
        machine.one_pass(TICK_MS)
    assert machine.events == ["stopped"]
