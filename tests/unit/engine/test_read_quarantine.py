"""What follows for reads when a node has died in one."""

import pytest

from respraft.commands.registry import KEYSPACE, lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.bad_entries.deaths import Deaths
from respraft.replica.state_machine import FAILURES, CommittedBatch, InWorker, Verdict
from respraft.storage.state_memory import MemoryStateStore
from respraft.watchdog.underway import LONG_READS, Underway
from respraft.worker.processes import READS_MAX
from tests.support.marks import MemoryMarks
from tests.unit.engine.test_quarantine import command


class Node:
    def __init__(self):
        self.store, self.now_s = MemoryMarks(), 0.0
        self.start(Underway())

    def start(self, left, is_crash=False):
        self.now_s += 1
        self.machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, clock_s=lambda: self.now_s)
        self.machine.use_level(FEATURE_LEVEL)
        deaths, unix_ms = Deaths(self.machine.activity.underway), int(1000 * self.now_s)
        deaths.resume(self.store, left, unix_ms, is_crash=is_crash)
        self.machine.read_quarantine.learn(1, deaths.in_reads(), unix_ms)

    def die_in(self, *lines, is_crash=True):
        class Frozen(bytearray):
            def __setitem__(self, *_):
                """The read never ends."""

        underway = self.machine.activity.underway
        underway.record = Frozen(underway.record)
        self.read(*lines)
        self.start(underway, is_crash)

    def read(self, *lines):
        return self.machine.read([(0, command(line)) for line in lines], 1, 1)[-1]

    def in_worker(self, *lines):
        if is_long := isinstance(outcome := self.read(*lines), InWorker):
            outcome.run.close()
        return is_long

    def write(self, line):
        [reply] = self.machine.apply(CommittedBatch(1, 1, [command(line)]))
        self.machine.commit({})
        return reply


@pytest.fixture
def node():
    return Node()


@pytest.mark.parametrize(
    "line",
    [
        "ZCOUNT {} 0 1",
        "XINFO STREAM {}",
        "XREAD COUNT 1 STREAMS {} 0",
        "FT.SEARCH {} *",
        "KEYS {}",
        "GET k; STRLEN {}",
        "EVAL_RO \"return redis.call('GET', 'k')\" 1 {}",
        "FCALL_RO größe 1 {}",
    ],
)
def test_a_crash_quarantines_its_key_and_a_second_one_all_keys(node, line):
    node.die_in(line.format("bad"))
    node.start(Underway())
    assert node.in_worker(line.format("bad")) and not node.in_worker(line.format("sound"))
    node.die_in(line.format("second"))
    assert node.in_worker(line.format("sound")) and not node.in_worker("GET k")
    node.now_s += 600
    assert not node.in_worker(line.format("bad")) and not node.machine.quarantined(1)


def test_a_crash_in_a_series_leads_to_the_key(node):
    lines = [*["GET sound"] * 20, "GET bad"]
    node.die_in(*lines)
    node.die_in(*lines)
    assert node.in_worker(*lines) and not node.in_worker(*lines[:-1])


def test_a_kill_costs_one_worker_and_only_kills_in_a_row_cost_more(node):
    for is_in_a_row, trials in ((False, 1), (True, 10), (False, 1)):
        if not is_in_a_row:
            node.start(Underway())
        node.die_in("GET k", is_crash=False)
        assert not node.machine.quarantined(1)
        assert sum(node.in_worker("GET k") for _ in range(12)) == trials


@pytest.mark.parametrize("reason", [Verdict.TIMED_OUT, Verdict.STARVED, Verdict.KILLED])
def test_only_a_failed_trial_is_a_proof(node, reason):
    node.die_in("GET k", is_crash=False)
    node.read("GET k").run.drop(reason)
    assert node.in_worker("GET k") == (reason is not Verdict.TIMED_OUT)
    assert ("is refused" in str(node.read("GET k"))) == (reason is Verdict.TIMED_OUT)


@pytest.mark.parametrize("is_crash", [False, True])
def test_without_long_commands_one_kill_refuses_nothing(node, is_crash):
    node.die_in("GET k", is_crash=is_crash)
    node.write("CONFIG SET long-command-timeout 0")
    assert ("only in a worker" in str(node.read("GET k"))) == is_crash
    node.write("CONFIG SET quarantine-time 0")
    assert node.read("GET k") is None


def test_no_write_depends_on_the_deaths_of_one_node(node):
    node.die_in("STRLEN k")
    assert node.write("APPEND k v; STRLEN k") == [1, 1]


def test_the_record_fits_each_read():
    assert LONG_READS == READS_MAX
    for definition in KEYSPACE.by_name.values():
        for each in (definition, *definition.subcommands.values()):
            assert each.keys.first != 1 or b"|" not in each.name, each.name


LONG = "EVAL_RO 'for i = 1, 1200000 do end' 1 {}"


@pytest.mark.parametrize(
    ("keys", "has_passed", "barred"),
    [("a", False, ""), ("aa", False, "a"), ("ab", False, ""), ("abc", False, "az"), ("aaa", True, "")],
)
def test_which_kills_of_a_node_with_its_worker_bar_a_read(node, keys, has_passed, barred):
    for key in keys:
        if has_passed:
            node.read(LONG.format(key)).run.finish()
        node.read(LONG.format(key))
        node.start(node.machine.activity.underway)
    assert "".join(key for key in "az" if node.read(LONG.format(key)).run.state in FAILURES) == barred


@pytest.mark.parametrize(("keys", "refused"), [("abcde", ""), ("aa", ""), ("baaa", "a")])
def test_without_long_commands_only_a_key_with_three_kills_is_refused(node, keys, refused):
    for key in keys:
        node.write("CONFIG SET long-command-timeout 0")
        node.die_in(f"GET {key}", is_crash=False)
    node.write("CONFIG SET long-command-timeout 0")
    assert "".join(key for key in "abcde" if node.read(f"GET {key}") is not None) == refused
