"""Entries in which nodes have ended: marks, promises and rulings. The tests decide what workers do."""

from dataclasses import replace

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.config import RaftConfig
from respraft.raft.configuration import Member
from respraft.replica.bad_entries.judge import SILENT_MS
from respraft.replica.bad_entries.ruling import Death, Ruling
from respraft.replica.membership.conf_change import AddMember, RemoveMember
from respraft.replica.message import SuspectReport
from respraft.replica.payload import parse_ruling
from respraft.replica.supervisor import ATTEMPTS_MAX
from respraft.watchdog.activity import RunningStep
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import Supervised

TIMEOUT_MS = 1000


class Struck(Supervised):
    """Its log has `INCR n`, the suspect, and then `SET later 1`. Restarted nodes have forgotten both."""

    def __init__(self, level=FEATURE_LEVEL, away=0):
        self.left, self.level = {}, level
        super().__init__(level=level, raft=RaftConfig(append_bytes_max=1, inflight_appends_max=1))
        self.until(lambda: all(node.replica.status().level == level for node in self.live()))
        if away:
            self.advance(200)
            self.nodes[away].machine.flush()
            self.crash(away)
        self.ask(1, "INCR n")
        self.index = self.nodes[1].replica.applied_index
        self.step = RunningStep(1, self.index, self.nodes[1].core.term, "INCR", "")
        self.ask(1, "SET later 1")
        self.advance(200)

    def config(self, node_id):
        config = super().config(node_id)
        return replace(config, node=replace(config.node, watchdog_s=1))

    def boot(self, node):
        node.level = self.level
        super().boot(node)
        step, shown, has_hung = self.left.pop(node.id, (None, None, False))
        node.replica.suspects.resume(self.stores[node.id], step, shown, has_hung=has_hung)

    def end_in_entry(self, *node_ids, **left):
        for node_id in node_ids:
            self.crash(node_id)
            self.left[node_id] = left.get(f"n{node_id}", (self.step, self.index - 1, False))
        for node_id in node_ids:
            self.restart(node_id)
        self.until(lambda: self.leader_id() and all(self.nodes[each].workers.tasks for each in node_ids))

    def become(self, state, *node_ids, in_entry=True):
        for node_id in node_ids:
            store = self.stores[node_id]
            store.write(store.steps[0] if in_entry else None)
            self.nodes[node_id].workers.tasks[-1].state = state
        self.advance(30)

    def hang(self, *node_ids):
        self.become(TaskState.RUNNING, *node_ids)
        self.advance(TIMEOUT_MS + 200)

    def suspect(self, node_id):
        return self.nodes[node_id].replica.status().suspect

    def assert_all_have(self, value):
        self.until(lambda: all(node.replica.has_session for node in self.live()))
        self.advance(200)
        for node in self.live():
            assert self.ask(node.id, "GET n", "GET later") == [value, b"1"]
            assert not node.workers.tasks and not self.stores[node.id].marks
        assert len({node.machine.digest() for node in self.live()}) == 1


@pytest.fixture
def cluster():
    return Struck()


def test_a_false_alarm_costs_one_worker_and_reads_wait_for_it(cluster):
    cluster.end_in_entry(2)
    cluster.submit(2, "reader", ["GET n"])
    cluster.advance(200)
    assert not cluster.nodes[2].replies("reader")
    cluster.become(TaskState.DONE, 2)
    assert cluster.nodes[2].replies("reader") == [b"1"]
    assert cluster.nodes[2].effects == cluster.nodes[1].effects
    assert [node.workers.started for node in cluster.live()] == [0, 1, 0]
    cluster.assert_all_have(b"1")


def test_a_node_whose_workers_cannot_start_runs_the_entry_itself(cluster):
    cluster.end_in_entry(2)
    for _ in range(ATTEMPTS_MAX):
        cluster.become(TaskState.DIED, 2, in_entry=False)
    cluster.assert_all_have(b"1")


def test_only_the_last_promise_drops_an_entry_and_no_replay_runs_it(cluster):
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 2)
    assert all(cluster.suspect(each).is_waiting for each in cluster.nodes)
    for _ in range(ATTEMPTS_MAX):
        cluster.become(TaskState.OUT_OF_MEMORY, 3)
    assert (cluster.suspect(2).is_waiting, cluster.suspect(2).ruling) == (False, "DROP")
    cluster.crash(2)
    cluster.restart(2)
    cluster.assert_all_have(None)
    assert (cluster.nodes[2].workers.started, cluster.suspect(2)) == (0, None)


def test_a_promise_survives_a_power_failure_and_holds_back_a_late_result(cluster):
    cluster.end_in_entry(1, 2, 3)
    late = cluster.followers()[0].id
    cluster.hang(late)
    cluster.lose = lambda sent: isinstance(sent.message, SuspectReport) and sent.sender == late
    cluster.end_in_entry(late, **{f"n{late}": (None, None, False)})
    cluster.become(TaskState.DONE, late)
    assert cluster.suspect(late).is_waiting
    cluster.hang(*set(cluster.nodes) - {late})
    cluster.assert_all_have(None)


def test_a_late_result_is_kept_and_the_other_nodes_copy_it(cluster):
    cluster.end_in_entry(1, 2, 3)
    leader, (first, second) = cluster.leader(), cluster.followers()
    cluster.hang(leader.id, first.id)
    cluster.become(TaskState.DONE, leader.id)
    cluster.become(TaskState.DONE, second.id)
    assert [node.replica.status().state_is_wrong for node in (leader, first, second)] == [False, True, False]
    cluster.install(first, cluster.take_snapshot(leader, first.id))
    cluster.assert_all_have(b"1")


def test_a_node_that_hears_of_a_hang_does_not_try_the_entry_itself():
    cluster = Struck(away=2)
    cluster.end_in_entry(1, 3, n3=(cluster.step, 0, True))
    cluster.restart(2)
    cluster.until(lambda: cluster.nodes[2].workers.tasks)
    cluster.hang(1, 2, 3)
    cluster.assert_all_have(None)


@pytest.mark.parametrize("has_booted", [False, True])
def test_a_member_that_may_have_shown_the_result_is_named_and_kill_drops_nothing(cluster, has_booted):
    cluster.end_in_entry(1, 2, 3, n2=(cluster.step, None if has_booted else cluster.index, False))
    cluster.hang(1, 2, 3)
    cluster.nodes[1].replica.suspects.ask("killer", Ruling.DROP, cluster.now_ms)
    cluster.advance(SILENT_MS)
    assert [(cluster.suspect(each).silent, cluster.suspect(each).unsure) for each in (1, 3)] == [
        ((), (2,))
    ] * 2


def test_kill_ends_the_wait_for_the_workers(cluster):
    cluster.end_in_entry(1, 2, 3)
    cluster.become(TaskState.RUNNING, 1, 2, 3)
    follower = cluster.followers()[0]
    follower.replica.suspects.ask("killer", Ruling.DROP, cluster.now_ms)
    cluster.advance(50)
    assert follower.replies("killer") == [Ruling.DROP]


def test_a_silent_member_that_has_executed_a_skipped_entry_gives_up_its_state(cluster):
    cluster.nodes[3].machine.flush()
    cluster.crash(3)
    cluster.end_in_entry(1, 2)
    cluster.hang(1, 2)
    cluster.advance(SILENT_MS)
    assert cluster.suspect(1).silent == (3,)
    cluster.followers()[0].replica.suspects.ask("operator", Ruling.SKIP, cluster.now_ms)
    cluster.assert_all_have(None)
    cluster.restart(3)
    cluster.until(lambda: cluster.nodes[3].replica.status().state_is_wrong)
    cluster.install(cluster.nodes[3], cluster.take_snapshot(cluster.leader(), 3))
    cluster.assert_all_have(None)


def test_a_second_ruling_is_not_announced_after_the_first_was_compacted(cluster, caplog):
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 2, 3)
    cluster.assert_all_have(None)
    cluster.ask(1, "SET later 1")
    cluster.advance(200)
    first = cluster.leader().replica.suspects.rulings.first_for(cluster.index)
    caplog.clear()
    for node in (*cluster.followers(), cluster.leader()):  # The leader still has the reports, and rules anew.
        cluster.compact(node)
    cluster.assert_all_have(None)
    for node in cluster.live():
        second = node.replica.suspects.rulings.first_for(cluster.index)
        assert second.index > first.index and parse_ruling(second)[1] == Ruling.KEEP
        assert cluster.suspect(node.id).ruling == "DROP"
    assert not caplog.text


def test_removing_a_silent_member_is_no_proof(cluster):
    cluster.crash(3)
    cluster.end_in_entry(1, 2)
    cluster.change(1, RemoveMember(3))
    cluster.until(lambda: cluster.leader().core.configuration.ids() == {1, 2})
    cluster.hang(1, 2)
    assert cluster.suspect(1).silent == (3,)


def test_a_new_member_that_gets_the_log_entry_by_entry_does_not_run_a_dropped_one(cluster):
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 2, 3)
    new = cluster.newcomer(4)
    new.replica.membership.contact({each.id: each.peer for each in cluster.members})
    cluster.change(1, AddMember(Member(4, "127.0.0.1:7104", "127.0.0.1:7004", new.incarnation, voter=False)))
    cluster.assert_all_have(None)


def test_below_level_5_nodes_wait_for_their_workers():
    cluster = Struck(level=4)
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 2, 3)
    assert cluster.suspect(1).has_failed
    cluster.become(TaskState.DONE, 1, 2, 3)
    cluster.assert_all_have(b"1")


def test_below_level_5_a_failing_node_copies_the_state_of_one_that_has_finished():
    cluster = Struck(level=4)
    cluster.end_in_entry(2)
    cluster.hang(2)
    assert cluster.nodes[2].replica.status().state_is_wrong


def test_a_node_that_ends_together_with_its_workers_promises_too(cluster):
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 3)
    for _ in range(ATTEMPTS_MAX):
        cluster.until(lambda: cluster.nodes[2].workers.tasks)
        cluster.become(TaskState.RUNNING, 2)
        cluster.crash(2)
        cluster.restart(2)
    cluster.assert_all_have(None)
    assert not cluster.nodes[2].workers.started


def test_a_leader_that_dies_of_a_kept_entry_gives_up_its_state_without_another_death(cluster):
    cluster.end_in_entry(1, 2, 3)
    cluster.hang(1, 2)
    cluster.become(TaskState.DONE, 3)
    for node_id in (1, 2, 3):
        cluster.crash(node_id)
    for node_id in (1, 2):
        store = cluster.stores[node_id]
        store.save_deaths([Death(0, cluster.index, cluster.step.term)] * ATTEMPTS_MAX)
        cluster.restart(node_id)
    cluster.advance(3000)
    assert cluster.suspect(cluster.leader_id()).ruling == "KEEP"
    assert cluster.leader().replica.status().state_is_wrong and not cluster.leader().workers.started


@pytest.mark.parametrize("has_hung", [False, True])
def test_a_node_that_has_hung_counts_for_the_quarantine_without_a_promise(cluster, has_hung):
    cluster.end_in_entry(2, n2=(cluster.step, 0, has_hung))
    cluster.become(TaskState.DONE, 2)
    cluster.end_in_entry(3)
    cluster.hang(3)
    [entry] = cluster.leader().replica.suspects.rulings.entries
    assert (parse_ruling(entry)[2] is not None) == has_hung


@pytest.mark.parametrize("host", ["starves workers", "is paused", "computes slowly"])
def test_a_slow_or_paused_host_makes_no_defect(cluster, host):
    cluster.end_in_entry(1, 2, 3)
    cluster.become(TaskState.RUNNING, 1, 2, 3)
    for node in cluster.live() if host != "computes slowly" else ():
        node.workers.tasks[-1].busy_ms = 50
    for _ in range(4):
        cluster.now_ms += 60_000 if host == "is paused" else 0
        cluster.advance(TIMEOUT_MS - 100)
        if host == "computes slowly":  # The next command begins.
            cluster.become(TaskState.RUNNING, 1, 2, 3)
    assert not any(cluster.suspect(each).has_failed for each in cluster.nodes)
    cluster.become(TaskState.DONE, 1, 2, 3)
    cluster.assert_all_have(b"1")


def test_progress_does_not_excuse_an_entry_that_was_too_slow_for_a_watchdog(cluster):
    cluster.end_in_entry(1, 2, 3, n3=(cluster.step, 0, True))
    for _ in range(2):
        cluster.become(TaskState.RUNNING, 1, 2, 3)
        cluster.advance(TIMEOUT_MS // 2)
    assert cluster.suspect(1).ruling == "DROP"
