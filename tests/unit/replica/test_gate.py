"""Long writes: the gate, the verdict, and what other clients notice. The tests decide when workers end."""

import msgspec
import pytest

from respraft.backup.new_cluster import Founder, refound
from respraft.compat import FEATURE_LEVEL
from respraft.config import ClientConfig, RaftConfig
from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, Entry, HardState
from respraft.replica import gate
from respraft.replica.answer import Refusal
from respraft.replica.gate import FOLLOWERS_MS_MIN
from respraft.replica.membership.conf_change import AddMember
from respraft.replica.message import ForwardRequest, WorkerReport
from respraft.replica.payload import verdict_payload
from respraft.replica.state_machine import Verdict
from respraft.replica.supervisor import ATTEMPTS_MAX, RETRY_MS, RETRY_MS_MAX
from respraft.resp.replies import OK, RESP2, encode_all
from respraft.storage.state_interface import END
from respraft.storage.state_memory import MemoryStateStore
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import WALL_MS, Cluster, Supervised
from tests.unit.replica.membership.test_membership import member

LONG = [b"EVAL", b"redis.call('INCR', 'n') for i = 1, 1200000 do end return redis.call('INCR', 'n')", b"0"]
PATIENCE_MS = ClientConfig(listen="127.0.0.1:1").request_timeout_ms


@pytest.fixture
def cluster():
    cluster = Cluster(level=FEATURE_LEVEL, raft=RaftConfig(keep_entries=0, keep_bytes=0))
    cluster.until(lambda: all(node.replica.status().level == FEATURE_LEVEL for node in cluster.live()))
    return cluster


def begin(cluster, node, commands=(LONG,)):
    """Send a long write as the client "long", and let all workers run."""
    cluster.submit(node.id, "long", commands)
    cluster.until(lambda: all(each.workers.tasks for each in cluster.live()))
    become(cluster, TaskState.RUNNING)


def become(cluster, state, *nodes):
    for node in nodes or cluster.live():
        node.workers.tasks[-1].state = state
    cluster.advance(30)


def values(cluster):
    return [cluster.ask(node.id, "GET n")[0] for node in cluster.live()]


def test_reads_see_the_old_state_until_the_write_is_kept(cluster):
    follower = cluster.followers()[0]
    begin(cluster, follower, ["SET n 10", "GET n", LONG, "GET n", "INCR n"])
    assert values(cluster) == [b"10"] * 3
    become(cluster, TaskState.DONE)
    assert follower.replies("long") == [OK, b"10", 12, b"12", 13]
    assert values(cluster) == [b"13"] * 3
    assert len({node.machine.digest() for node in cluster.live()}) == 1
    assert not any(node.workers.tasks for node in cluster.live())


def test_other_writes_wait_and_are_refused_as_not_executed(cluster):
    follower = cluster.followers()[0]
    begin(cluster, follower)
    for node in cluster.live():
        cluster.submit(node.id, "early", ["INCR n"])
    cluster.advance(PATIENCE_MS - 100)
    assert not any(node.replies("early") for node in cluster.live())
    cluster.submit(follower.id, "late", ["INCR n"])
    cluster.advance(200)
    assert [node.replies("early") for node in cluster.live()] == [[Refusal.LONG_WRITE]] * 3
    become(cluster, TaskState.DONE)
    assert (follower.replies("long"), follower.replies("late")) == ([2], [3])


@pytest.mark.parametrize(("ms", "reply", "value"), [(2000, 3, b"3"), (PATIENCE_MS, Refusal.LONG_WRITE, b"2")])
def test_a_write_that_is_in_the_log_behind_the_long_one_waits_like_any_other(cluster, ms, reply, value):
    leader, follower = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)
    cluster.submit(follower.id, "behind", ["INCR n"])
    begin(cluster, leader)
    cluster.lose = lambda _sent: False
    cluster.advance(ms)
    assert leader.core.commit_index > leader.replica.status().long_write.index
    become(cluster, TaskState.DONE)
    assert (leader.replies("long"), follower.replies("behind")) == ([2], [reply])
    assert values(cluster) == [value] * 3


def test_writes_of_all_nodes_run_between_two_long_writes(cluster):
    leader, (fast, slow) = cluster.leader(), cluster.followers()
    cluster.submit(leader.id, "second", [LONG])
    begin(cluster, leader)
    cluster.advance(30)
    for node in cluster.live():
        cluster.submit(node.id, "short", ["INCR m"])
    become(cluster, TaskState.DONE, leader, fast)
    cluster.advance(FOLLOWERS_MS_MIN + 200)
    assert leader.workers.started == 2
    assert cluster.ask(leader.id, "GET m") == [b"3"]
    become(cluster, TaskState.DONE, slow)
    assert sorted(node.replies("short")[0] for node in cluster.live()) == [1, 2, 3]


def test_the_leader_waits_for_the_workers_of_followers_but_not_for_ever(cluster):
    leader, (fast, slow) = cluster.leader(), cluster.followers()
    begin(cluster, leader)
    become(cluster, TaskState.DONE, leader, fast)
    assert not leader.replies("long") and values(cluster) == [None] * 3
    cluster.advance(FOLLOWERS_MS_MIN)
    assert leader.replies("long") == [2]
    cluster.submit(slow.id, "reader", ["GET n"])
    cluster.advance(100)
    assert not slow.replies("reader")
    become(cluster, TaskState.DONE, slow)
    assert slow.replies("reader") == [b"2"]


def test_the_leader_does_not_wait_for_the_worker_of_a_learner(cluster):
    voters, learner = cluster.live(), cluster.newcomer(4)
    learner.level = FEATURE_LEVEL
    cluster.crash(4)
    cluster.restart(4)
    cluster.change(1, AddMember(member(4, voter=False)))
    cluster.until(lambda: learner.replica.has_session)
    leader = cluster.leader()
    begin(cluster, leader)
    become(cluster, TaskState.DONE, *voters)
    assert leader.replies("long") == [2]
    cluster.submit(learner.id, "reader", ["GET n"])
    cluster.advance(100)
    assert not learner.replies("reader")
    become(cluster, TaskState.DONE, learner)
    assert learner.replies("reader") == [b"2"]


def test_the_time_limit_begins_when_the_worker_runs(cluster):
    leader = cluster.leader()
    assert cluster.ask(leader.id, "CONFIG SET long-command-timeout 300") == [OK]
    cluster.submit(leader.id, "long", [LONG])
    cluster.advance(1000)
    become(cluster, TaskState.RUNNING)
    cluster.advance(200)
    assert not leader.replies("long")
    cluster.advance(200)
    assert "long-command-timeout" in leader.replies("long")[0].text
    assert values(cluster) == [None] * 3


def test_a_kill_through_a_follower_is_repeated_and_survives_a_change_of_leader(cluster):
    leader, (follower, killer) = cluster.leader(), cluster.followers()
    begin(cluster, follower)
    cluster.lose = lambda sent: isinstance(sent.message, WorkerReport)
    assert killer.replica.kill_long_write("killer")
    cluster.advance(200)
    cluster.lose = lambda _sent: False
    cluster.crash(leader.id)
    cluster.until(lambda: killer.replies("killer") and follower.replies("long"))
    assert killer.replies("killer") == [Verdict.KILLED]
    assert "killed" in follower.replies("long")[0].text
    assert values(cluster) == [None] * 2
    assert not killer.replica.kill_long_write("too late")


def test_a_node_that_replays_a_dropped_write_does_not_begin_it(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    begin(cluster, leader)
    become(cluster, TaskState.DIED, leader)
    assert "worker" in leader.replies("long")[0].text
    cluster.ask(leader.id, "SET n 1")
    cluster.ask(leader.id, "SET n 2")  # The follower's log now knows that the verdict is committed.
    cluster.crash(follower.id)
    cluster.restart(follower.id)
    cluster.advance(100)
    assert values(cluster) == [b"2"] * 3 and follower.workers.started == 0


def test_a_follower_whose_workers_fail_gets_a_snapshot(cluster):
    leader, (other, poor) = cluster.leader(), cluster.followers()
    begin(cluster, poor)
    become(cluster, TaskState.OUT_OF_MEMORY, poor)
    become(cluster, TaskState.DONE, leader, other)
    for _ in range(ATTEMPTS_MAX - 1):
        assert not poor.replica.status().state_is_wrong
        become(cluster, TaskState.OUT_OF_MEMORY, poor)
    assert poor.replica.status().state_is_wrong
    assert cluster.install(poor, cluster.take_snapshot(leader, poor.id))
    cluster.advance(30)
    assert poor.replies("long") == [Refusal.REPLY_LOST]
    assert values(cluster) == [b"2"] * 3


@pytest.mark.parametrize("worker_ends", [False, True])
@pytest.mark.interpreted("mypyc compiles the lowered limit into the code")
def test_a_follower_whose_worker_hangs_asks_for_a_snapshot(cluster, monkeypatch, worker_ends):
    monkeypatch.setattr(gate, "OVERDUE_MS_MIN", 0)
    leader, (other, stuck) = cluster.leader(), cluster.followers()
    assert cluster.ask(leader.id, "CONFIG SET long-command-timeout 1000") == [OK]
    begin(cluster, leader)
    become(cluster, TaskState.DONE, leader, other)
    cluster.advance(1500)
    assert leader.replies("long") == [2] and not stuck.replica.status().state_is_wrong
    cluster.advance(1000)
    assert cluster.ask(stuck.id, "GET n") == [Refusal.LOADING]
    if worker_ends:
        become(cluster, TaskState.DONE, stuck)
    else:
        assert cluster.install(stuck, cluster.take_snapshot(leader, stuck.id))
    cluster.advance(30)
    assert values(cluster) == [b"2"] * 3 and not stuck.workers.tasks


def test_followers_whose_workers_fail_recover_without_the_only_node_that_has_the_write(cluster):
    leader, followers = cluster.leader(), cluster.followers()
    begin(cluster, leader)
    become(cluster, TaskState.OUT_OF_MEMORY, *followers)
    become(cluster, TaskState.DONE, leader)
    assert leader.replies("long") == [2]
    cluster.crash(leader.id)
    for _ in range(ATTEMPTS_MAX - 1):
        become(cluster, TaskState.DIED)
    assert values(cluster) == [Refusal.LOADING] * 2
    cluster.advance(RETRY_MS)
    become(cluster, TaskState.DONE)
    cluster.until(cluster.leader_id)
    assert values(cluster) == [b"2"] * 2


def test_a_snapshot_does_not_claim_that_a_dropped_write_was_executed(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    begin(cluster, follower)
    cluster.lose = lambda sent: sent.to == follower.id
    become(cluster, TaskState.OUT_OF_MEMORY, leader)
    assert cluster.install(follower, cluster.take_snapshot(leader, follower.id))
    cluster.lose = lambda _sent: False
    cluster.advance(200)
    assert follower.replies("long") == [Refusal.OUTCOME_UNKNOWN]
    assert values(cluster) == [None] * 3 and not follower.workers.tasks


def test_a_removed_node_ends_its_worker(cluster):
    leader, removed = cluster.leader(), cluster.followers()[0]
    begin(cluster, leader)
    removed.replica.refused(leader.id, "it was removed", removed=True)
    cluster.advance(100)
    assert not removed.workers.tasks
    assert removed.replica.status().long_write is None


def test_a_backup_from_between_a_long_entry_and_its_verdict_gives_a_cluster_that_writes(cluster):
    leader = cluster.leader()
    begin(cluster, leader)
    become(cluster, TaskState.DONE)
    assert leader.replies("long") == [2]
    backup = dict(leader.state.iterate(b"", END))  # The verdict is still in the write buffer.

    restored = Cluster(1, form=False, level=FEATURE_LEVEL)
    node, [member] = restored.nodes[1], restored.members
    node.states[2] = MemoryStateStore()
    node.states[2].write(backup)
    refound(node.log, node.states[2], 2, Founder(member.id, member.peer, member.client))
    restored.crash(node.id)
    restored.boot(node)
    restored.form()
    assert restored.ask(node.id, "INCR n") == [3]


def test_a_survivor_with_a_snapshot_from_before_the_verdict_writes_after_its_recovery(cluster):
    leader, (survivor, other) = cluster.leader(), cluster.followers()
    begin(cluster, leader)
    cluster.lose = lambda sent: sent.to == survivor.id
    become(cluster, TaskState.DONE)
    snapshot = msgspec.msgpack.encode(dict(leader.state.iterate(b"", END)))  # Without the verdict.
    for node in (leader, other):
        cluster.crash(node.id)
    survivor.replica.give_up_state()
    assert cluster.install(survivor, snapshot)
    cluster.settle()

    core = survivor.core
    alone = Configuration((core.configuration.member(survivor.id),), origin=7)
    entry = Entry(core.last_index + 1, core.term + 1, WALL_MS, KIND_CONFIGURATION, alone.encode())
    survivor.log.append(HardState(term=entry.term, commit=core.commit_index), [entry])
    cluster.crash(survivor.id)
    cluster.boot(survivor)
    cluster.form()
    assert cluster.ask(survivor.id, "INCR n") == [3]


def test_the_error_of_a_dropped_request_is_its_reply_on_every_node_and_after_a_restart(cluster):
    leader, follower = cluster.leader(), cluster.followers()[0]
    request = [b"RAFT.ONCE", b"me", b"1", *LONG]
    begin(cluster, leader, [request])
    become(cluster, TaskState.DIED, leader)
    cluster.crash(follower.id)
    cluster.restart(follower.id)
    cluster.advance(100)
    [error] = leader.replies("long")
    for node in cluster.live():
        assert encode_all(cluster.ask(node.id, request), RESP2) == encode_all([error], RESP2)
    assert values(cluster) == [None] * 3
    assert len({node.machine.digest() for node in cluster.live()}) == 1


def test_a_pause_of_the_host_does_not_count_for_the_timeout(cluster):
    begin(cluster, cluster.leader())
    cluster.now_ms += 60_000
    cluster.advance(100)
    become(cluster, TaskState.DONE)
    assert values(cluster) == [b"2"] * 3


def verdicts(cluster, index):
    return [
        each for entry in cluster.leader().core.log.iterate(index) if (each := gate.verdict_in(entry, index))
    ]


@pytest.mark.parametrize(
    ("level", "busy_ms", "verdict"),
    [(6, 10, Verdict.STARVED), (6, 250, Verdict.TIMED_OUT), (5, 10, Verdict.STARVED)],
)
def test_the_verdict_tells_whether_the_worker_could_use_its_time(level, busy_ms, verdict):
    cluster = Cluster(level=level)
    cluster.until(lambda: all(node.replica.status().level == level for node in cluster.live()))
    leader = cluster.leader()
    cluster.ask(leader.id, "CONFIG SET long-command-timeout 300")
    begin(cluster, leader)
    index, leader.workers.tasks[-1].busy_ms = leader.replica.status().long_write.index, busy_ms
    cluster.advance(400)
    assert verdicts(cluster, index) == [verdict]
    assert "ran longer than long-command-timeout" in str(leader.replies("long"))


def begin_supervised(level=FEATURE_LEVEL, size=3):
    cluster = Supervised(size=size, level=level)
    cluster.until(lambda: all(node.replica.status().level == level for node in cluster.live()))
    begin(cluster, cluster.leader())
    return cluster, cluster.leader().replica.status().long_write.index


def kill_with_workers(cluster, times, *nodes):
    for _ in range(times):
        cluster.until(lambda: all(node.workers.tasks for node in nodes))
        for step in (cluster.crash, cluster.restart):
            for node in nodes:
                step(node.id)
    cluster.advance(3000)


@pytest.mark.parametrize("level", [6, 5])
def test_a_write_whose_workers_take_their_nodes_along_is_dropped(level):
    cluster, index = begin_supervised(level)
    kill_with_workers(cluster, ATTEMPTS_MAX, *cluster.live())
    assert (verdicts(cluster, index), values(cluster)) == ([Verdict.ENDED_NODE], [None] * 3)
    if level == 6:
        assert "killed repeatedly" in str(cluster.ask(2, LONG))
    assert not any(node.workers.started for node in cluster.live())


def test_fewer_kills_drop_nothing():
    cluster, _ = begin_supervised()
    kill_with_workers(cluster, ATTEMPTS_MAX - 1, *cluster.live())
    become(cluster, TaskState.DONE)
    assert values(cluster) == [b"2"] * 3


def test_a_follower_that_dies_of_a_kept_write_copies_it():
    cluster, _ = begin_supervised()
    leader, (small, other) = cluster.leader(), cluster.followers()
    become(cluster, TaskState.DONE, leader, other)
    kill_with_workers(cluster, ATTEMPTS_MAX, small)
    assert small.replica.status().state_is_wrong and not small.workers.started
    cluster.install(small, cluster.take_snapshot(leader, small.id))
    assert values(cluster) == [b"2"] * 3


def test_the_only_voter_gives_up_its_state_only_after_a_worker_of_its_own_process():
    cluster, index = begin_supervised(size=1)
    node = cluster.leader()
    node.core.propose(verdict_payload(index, Verdict.KEEP))
    cluster.advance(50)
    kill_with_workers(cluster, ATTEMPTS_MAX, node)
    assert not node.replica.status().state_is_wrong and not node.workers.started
    cluster.advance(int(RETRY_MS_MAX))
    become(cluster, TaskState.DONE)
    assert values(cluster) == [b"2"]
