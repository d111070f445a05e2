"""Nodes compare their fingerprints, and a node that differs from the majority gives up its state."""

import asyncio
from collections import deque
from functools import partial

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.engine.multi import encode_transaction
from respraft.lua.interpreter import Limits
from respraft.replica import applier
from respraft.replica.fingerprints import ENTRIES_KEPT, Fingerprints
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.replies import RESP3, encode
from respraft.runtime.jobs import Jobs, Runner
from respraft.services.integrity import fingerprint_check
from respraft.services.integrity.fingerprint_check import PATIENCE_S, FingerprintCheck
from tests.unit.replica.cluster import Cluster
from tests.unit.services.integrity.test_replaced_state import Standin


def cluster_of(size=3, level=FEATURE_LEVEL):
    cluster = Cluster(size, form=False)
    for node in cluster.nodes.values():
        node.level = level
        cluster.crash(node.id)
        cluster.boot(node)
    cluster.form()
    cluster.until(lambda: all(node.replica.allows(level) for node in cluster.live()))
    return cluster


def ask(cluster, node_id, *lines):
    """Run commands, and let all nodes apply them."""
    replies = cluster.ask(node_id, *lines)
    cluster.advance(100)
    return replies


def newest(cluster):
    return [node.replica.fingerprints.at(node.replica.applied_index) for node in cluster.live()]


def falsify(node, *args):
    """Change the state of one node without a log entry."""
    node.machine.apply(CommittedBatch(node.replica.applied_index, node.replica.log_time_ms, [list(args)]))
    node.machine.commit({})


class Checks:
    """The `FingerprintCheck` of each node, with the notices between them."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.now_s = 0.0
        self.wire = deque()
        self.of = {
            node.id: FingerprintCheck(
                Standin(node, None),
                send=partial(self.send, node.id),
                give_up=node.replica.give_up_state,
                clock_s=lambda: self.now_s,
            )
            for node in cluster.live()
        }
        for node_id, check in self.of.items():
            for peer in self.of.keys() - {node_id}:
                check.link_up(peer)

    def send(self, sender, to, data):
        self.wire.append((sender, to, data))

    def exchange(self, *node_ids):
        """Let nodes report, and deliver all notices. Return the nodes that have given up their state."""
        for node_id in node_ids or self.of:
            self.of[node_id].tick()
        while self.wire:
            sender, to, data = self.wire.popleft()
            self.of[to].on_bus_message(sender, data)
        return [node.id for node in self.cluster.live() if node.replica.snapshots.state_is_wrong]

    def alarms(self):
        self.now_s += PATIENCE_S
        self.exchange()
        return [node_id for node_id, check in self.of.items() if check.undecided]


def test_reads_and_subscribers_of_one_node_do_not_change_its_fingerprint():
    cluster = cluster_of()
    cluster.nodes[1].machine.count_receivers(lambda _kind, _channel: 5)
    ask(cluster, 1, *[f"SET k{number} v" for number in range(8)], "GET k1", "GET k2", "INCR n", "GET n")
    assert ask(cluster, 1, "PUBLISH news text", "SPUBLISH news text") == [5, 5]
    assert len(set(newest(cluster))) == 1 and newest(cluster)[0]
    sums = set()
    for node in cluster.live():
        replies = node.machine.apply(
            CommittedBatch(99, 0, [encode_transaction([[b"PUBLISH", b"a", b"b"]], [0])])
        )
        sums.add(node.machine.checksum(replies, 0))
    assert len(sums) == 1


@pytest.mark.parametrize("size", [3, 5])
@pytest.mark.parametrize("reporter", [1, 2])
def test_one_report_finds_the_node_whose_write_had_another_result(size, reporter, caplog):
    cluster = cluster_of(size)
    checks = Checks(cluster)
    falsify(cluster.nodes[2], b"SET", b"n", b"41")
    ask(cluster, 1, "SET other 1")
    assert checks.exchange() == []
    ask(cluster, 1, "INCR n")
    ask(cluster, 1, "SET n 0")  # The difference stays in the fingerprint.
    assert checks.exchange(reporter) == [2]
    assert caplog.text.count("node 2's fingerprint differs") == size - 1
    assert checks.alarms() == []


def test_a_write_just_before_a_comparison_is_checked_although_that_begins_a_new_series():
    cluster = cluster_of()
    checks = Checks(cluster)
    falsify(cluster.nodes[2], b"SET", b"n", b"41")
    ask(cluster, 1, "INCR n")
    cluster.leader().replica.snapshots.propose_comparison()
    ask(cluster, 1, "SET other 1")
    assert len(set(newest(cluster))) == 1
    assert checks.exchange() == [2]


def test_an_idle_check_sleeps_until_it_has_something_to_report_or_to_wait_for(monkeypatch):
    monkeypatch.setattr(fingerprint_check, "REPORT_S", 0)
    cluster = cluster_of(2)
    checks = Checks(cluster)
    check = checks.of[1]

    async def reports():
        checks.wire.clear()
        for _ in range(10):
            await asyncio.sleep(0)
        return len(checks.wire)

    async def run():
        driver = check._node.driver
        check.start(jobs := Jobs(Runner(None), "check"))
        assert await reports() == 1 and driver.after_apply
        check.link_up(2)
        assert await reports() == 1 and driver.after_apply
        falsify(cluster.nodes[2], b"SET", b"n", b"41")
        ask(cluster, 1, "INCR n")
        driver.after_apply()
        assert await reports() == 1 and driver.after_apply
        checks.exchange(2)
        await reports()
        checks.now_s += PATIENCE_S
        await reports()
        assert check.undecided
        check.link_down(2)
        await reports()
        assert not check.undecided and driver.after_apply
        jobs.cancel()

    asyncio.run(run())


def test_a_snapshot_brings_the_right_fingerprint():
    cluster = cluster_of()
    checks = Checks(cluster)
    leader, node = cluster.leader(), cluster.followers()[0]
    falsify(node, b"SET", b"n", b"41")
    ask(cluster, leader.id, "INCR n")
    assert checks.exchange() == [node.id]
    assert cluster.install(node, cluster.take_snapshot(leader, node.id))
    cluster.settle()
    assert ask(cluster, node.id, "INCR n") == [2]
    assert checks.exchange() == []
    assert len(set(newest(cluster))) == 1 and newest(cluster)[0]


@pytest.mark.parametrize("wrong", [False, True])
def test_a_restart_continues_the_fingerprint(wrong):
    cluster = cluster_of()
    node = cluster.followers()[0]
    if wrong:
        falsify(node, b"SET", b"n", b"41")
    ask(cluster, 1, "INCR n")
    node.machine.flush()
    cluster.crash(node.id)
    cluster.restart(node.id)
    ask(cluster, 1, "SET n 0")
    assert None not in newest(cluster)
    assert Checks(cluster).exchange() == ([node.id] if wrong else [])


def test_without_an_agreeing_majority_all_nodes_raise_an_alarm_and_keep_serving(caplog):
    cluster = cluster_of()
    checks = Checks(cluster)
    for node in cluster.live():
        falsify(node, b"SET", b"n", b"%d" % node.id)
    for _ in range(3):
        ask(cluster, 1, "INCR n")
        assert checks.exchange() == []
        assert checks.alarms() == [1, 2, 3]
    assert caplog.text.count("no majority has the same") == 3

    cluster.leader().replica.snapshots.propose_comparison()  # From here on, the comparison of rows decides.
    ask(cluster, 1, "SET n 0")
    assert checks.exchange() == []
    assert checks.alarms() == []


def test_another_version_has_no_fingerprint_until_the_next_comparison(monkeypatch):
    cluster = cluster_of()
    ask(cluster, 1, "INCR n")
    node = cluster.followers()[0]
    node.machine.flush()
    monkeypatch.setattr(applier, "VERSION", "9.9.9")
    cluster.crash(node.id)
    cluster.restart(node.id)
    ask(cluster, 1, "INCR n")
    assert newest(cluster).count(None) == 1
    cluster.leader().replica.snapshots.propose_comparison()
    falsify(node, b"SET", b"n", b"41")
    ask(cluster, 1, "INCR n")
    assert None not in newest(cluster)
    assert Checks(cluster).exchange() == []  # Different versions do not compare.


def test_a_cluster_of_an_earlier_level_stores_and_sends_no_fingerprints():
    cluster = cluster_of(level=2)
    checks = Checks(cluster)
    ask(cluster, 1, "INCR n")
    checks.of[1].tick()
    assert not checks.wire
    assert cluster.nodes[1].machine.meta(applier.META_FINGERPRINT) is None


def test_only_the_last_entries_are_remembered():
    fingerprints = Fingerprints("1")
    fingerprints.begin(10)
    last = 10 + 3 * ENTRIES_KEPT
    for fingerprints.value in range(10, last + 1):
        fingerprints.entry_applied()
    known = [fingerprints.at(index) for index in (10, last - ENTRIES_KEPT, last, last + 1)]
    assert known == [None, last - ENTRIES_KEPT, last, None]


def test_a_bus_message_that_no_node_sends_is_refused():
    with pytest.raises(ValueError, match="Expected"):
        Checks(cluster_of()).of[1].on_bus_message(2, b"\x00")


@pytest.mark.parametrize(("letters", "sent"), [("\\255ab", b"\xffab"), ("", b"   ")])
def test_any_reply_of_a_script_has_a_checksum(letters, sent):
    cluster = cluster_of(1)
    script = f"return {{verbatim_string={{format='{letters}',string=''}}}}"
    [reply] = ask(cluster, 1, [b"EVAL", script.encode(), b"0"])
    assert encode(reply, RESP3) == b"=4\r\n%b:\r\n" % sent
    assert cluster.nodes[1].machine.meter.internal_errors == 0


def test_a_reply_that_cannot_be_encoded_is_an_internal_error_and_stops_no_node():
    machine = cluster_of(1).nodes[1].machine
    assert machine.checksum([object()], 7) == 7
    assert machine.meter.internal_errors == 1


def test_a_script_that_writes_something_else_differs_although_its_reply_is_the_same():
    cluster = cluster_of()
    checks = Checks(cluster)
    script = [b"EVAL", b"redis.call('SET', 'copy', redis.call('GET', 'n'))", b"0"]
    ask(cluster, 1, "SET n 1", script)
    falsify(cluster.nodes[2], b"SET", b"n", b"41")
    assert checks.exchange() == []
    assert ask(cluster, 1, script) == [None]
    assert checks.exchange() == [2]


def test_a_script_that_runs_again_on_one_node_has_the_same_fingerprint():
    cluster = cluster_of()
    cluster.nodes[2].machine._executor.scripting.limits = Limits(first_try_bytes=2 << 20)
    script = b"redis.call('INCR', 'n') return #string.rep('x', 3000000)"
    assert ask(cluster, 1, [b"EVAL", script, b"0"]) == [3_000_000]
    assert len(set(newest(cluster))) == 1
