"""A read that is too much work for the event loop runs in a worker, on a copy of its node's state."""

from collections.abc import Iterator

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.engine import budget
from respraft.engine.catalog.definition import Kind
from respraft.engine.multi import encode_transaction
from respraft.engine.outcomes import NeedsLog
from respraft.keyspace.flusher import COPIED_BYTES_MAX
from respraft.keyspace.types import sorted_sets
from respraft.raft.message import ReadIndexResponse
from respraft.replica.bundle import Bundle
from respraft.replica.gate import FOLLOWERS_MS_MIN
from respraft.resp.replies import OK, RESP3, encode_all
from respraft.server.commands.table import COMMANDS
from respraft.storage.state_interface import END
from respraft.worker.interface import TaskState
from tests.unit.replica.cluster import Cluster

MEMBERS = [b"%03d" % number for number in range(200)]
LONG = "SINTERCARD 2 big big"
LONG_SCRIPT = [b"EVAL_RO", b"return redis.call('SINTERCARD', 2, 'big', 'big')", b"0"]


class OneNode:
    """A cluster of one node, with a set that is too large for its event loop."""

    def __init__(self) -> None:
        self.cluster = Cluster(1, form=False)
        self.node = self.cluster.nodes[1]
        self.node.level = FEATURE_LEVEL
        self.cluster.crash(1)
        self.cluster.boot(self.node)
        self.tasks = self.node.workers.tasks
        self.cluster.form()
        self.cluster.until(lambda: self.node.replica.allows(FEATURE_LEVEL))
        self.long_reads = self.node.replica.long_reads
        self.send("setup", [b"SADD", b"big", *MEMBERS])

    def send(
        self, client: str, *commands: str | list[bytes], stale: bool = False, settle: bool = True
    ) -> None:
        writes, reads = [], []
        for command in commands:
            args = command.encode().split() if isinstance(command, str) else command
            if args[0] == b"EXEC" or COMMANDS.check(args).kind is Kind.READ:
                reads.append((len(writes), args))
            else:
                writes.append(args)
        self.node.answers.pop(client, None)
        assert self.node.replica.submit(Bundle(client, 0, writes, reads, 100, stale=stale)) is None
        if settle:
            self.cluster.settle()

    def end_workers(self, state: TaskState = TaskState.DONE) -> None:
        for task in self.tasks:
            task.state = state
        self.cluster.settle()

    def replies(self, client: str) -> list[object]:
        return self.node.replies(client)


@pytest.fixture
def one() -> Iterator[OneNode]:
    with pytest.MonkeyPatch.context() as patch:
        one = OneNode()
        patch.setattr(budget, "READ_WORK_MAX", 100)
        patch.setattr(budget, "WRITE_WORK_MAX", 100)
        patch.setattr(budget, "ENTRY_READ_BYTES_MAX", 100 * budget.READ_ELEMENT_BYTES)
        yield one
        assert not one.tasks


@pytest.mark.parametrize("stale", [False, True])
@pytest.mark.parametrize(
    ("command", "reply"),
    [(LONG, 200), (LONG_SCRIPT, 200), (encode_transaction([LONG.encode().split()], [0]), [200])],
)
def test_a_long_read_sees_the_state_at_its_start_while_the_node_goes_on(one, command, reply, stale):
    one.send("reader", "SCARD big", command, stale=stale)
    one.send("other", "DEL big", "SCARD big")
    assert (one.replies("reader"), one.replies("other")) == ([], [1, 0])
    one.end_workers()
    assert one.replies("reader") == [200, reply]


def test_the_copy_has_flushed_and_buffered_changes(one):
    one.send("setup", "SET flushed 1", "SET deleted 1")
    one.node.machine.flush()
    one.send("setup", "DEL deleted", "SREM big 007", "SET buffered 1", "SWAPDB 0 1", "SWAPDB 1 0")
    reads = [LONG.encode().split(), [b"EXISTS", b"flushed", b"deleted", b"buffered"], [b"DBSIZE"]]
    one.send("reader", encode_transaction(reads, [0] * 3))
    one.end_workers()
    assert one.replies("reader") == [[199, 2, 3]]


def test_the_copy_lacks_a_range_whose_deletion_is_buffered(one, monkeypatch):
    monkeypatch.setattr(sorted_sets, "RANGE_MEMBERS_MIN", 2)
    monkeypatch.setattr(budget, "WRITE_WORK_MAX", 1000)
    one.send("setup", *[[b"ZADD", b"z", b"0", member] for member in MEMBERS])
    one.node.machine.flush()
    one.send("setup", "ZREMRANGEBYRANK z 1 70")
    assert one.replies("setup") == [70]
    reads = [LONG.encode().split(), [b"ZRANGE", b"z", b"0", b"1"]]
    one.send("reader", encode_transaction(reads, [0] * 2))
    one.end_workers()
    assert one.replies("reader") == [[200, [b"000", b"071"]]]


def test_keys_of_a_large_database_looks_at_no_key_on_the_event_loop(one):
    one.send("setup", *[[b"SET", key, b"1"] for key in MEMBERS])
    one.send("reader", "KEYS 199")
    assert one.node.machine._executor.budget.work_used == 0
    one.send("other", "DEL 199")
    one.end_workers()
    assert one.replies("reader") == [[b"199"]]


def test_many_changes_are_copied_for_one_long_read_only(one):
    one.send("setup", [b"SET", b"large", bytes(COPIED_BYTES_MAX)])
    stored = len(list(one.node.state.keys(b"", END)))
    one.send("reader", LONG)
    one.end_workers()
    assert one.replies("reader") == [200]
    assert len(list(one.node.state.keys(b"", END))) > stored + len(MEMBERS)


def test_many_short_scripts_between_writes_move_to_a_worker(one, monkeypatch):
    monkeypatch.setattr(budget, "ENTRY_READ_WORK_MAX", 40_000)
    script = [b"EVAL_RO", b"for i = 1, 20000 do end return 1", b"0"]
    one.send("pipeline", *[script] * 10, "SET a 1")
    one.end_workers()
    assert (one.replies("pipeline"), one.node.workers.started) == ([*[1] * 10, OK], 1)


def test_reads_behind_a_long_one_are_submitted_again(one):
    one.send("reader", LONG, "SCARD big")
    one.end_workers()
    [answer] = one.node.answers["reader"]
    assert (answer.replies, answer.unrun) == ([200], [[b"SCARD", b"big"]])


def test_reads_in_a_pipeline_see_the_writes_before_them_and_no_later_ones(one):
    one.send("pipeline", "SREM big 000", LONG, "SREM big 001", "SCARD big", LONG, "DEL big", "SCARD big")
    assert one.replies("pipeline") == []
    one.end_workers()
    [answer] = one.node.answers["pipeline"]
    assert (answer.replies, answer.unrun) == ([1, 199, 1, 198, 198, 1], [[b"SCARD", b"big"]])
    assert one.node.workers.started == 1


def test_a_worker_repeats_writes_with_their_revisions_and_random_numbers(one):
    draw = [b"EVAL", b"local n = math.random(1e9) redis.call('SET', 'n', n) return n", b"0"]
    one.send("pipeline", LONG, draw, "GET n", "RAFT.REVISION n", "SET other 1")
    one.end_workers()
    one.send("later", "GET n", "RAFT.REVISION n")
    assert one.replies("pipeline")[2:4] == one.replies("later")


def test_the_cheap_reads_of_other_clients_in_the_entry_wait_for_no_worker(one, monkeypatch):
    monkeypatch.setattr(budget, "ENTRY_READ_BYTES_MAX", 400 * budget.READ_ELEMENT_BYTES)
    one.send("long", "SET a 1", LONG, "SET a 2", settle=False)
    one.send("cheap", "SET b 1", "GET b", "SET b 2", settle=False)
    one.send("costly", "SREM big 000", LONG, "DEL big")
    assert [one.replies(name) for name in ("long", "cheap", "costly")] == [[], [OK, b"1", OK], []]
    one.tasks[1].state = TaskState.DONE
    one.cluster.settle()
    assert (one.replies("long"), one.replies("costly")) == ([], [1, 199, 1])
    one.end_workers()
    assert one.replies("long") == [OK, 200, OK]


def test_many_short_reads_between_writes_share_one_worker(one):
    commands = [each for _ in range(30) for each in ("INCR n", "MGET" + " n" * 30)]
    one.send("pipeline", *commands, "DEL n")
    one.end_workers()
    expected = [each for n in range(1, 31) for each in (n, [b"%d" % n] * 30)]
    assert encode_all(one.replies("pipeline"), RESP3) == encode_all([*expected, 1], RESP3)
    assert one.node.workers.started == 1


def test_a_long_read_behind_the_last_write_of_its_client_runs_later(one):
    one.send("pipeline", "SET a 1", LONG, "GET a")
    [answer] = one.node.answers["pipeline"]
    assert (answer.replies, len(answer.unrun), one.tasks) == ([OK], 2, [])


def test_a_pipeline_may_have_a_long_read_and_a_long_write(one):
    one.send("pipeline", "SET a 1", LONG, "SUNIONSTORE copy big", "SCARD copy", "DEL copy")
    one.end_workers()
    assert one.replies("pipeline") == [OK, 200, 200, 200, 1]


def test_a_long_read_that_meets_an_expiring_key_runs_again_behind_a_log_entry(one):
    one.send("setup", "SET short 1 PX 5")
    one.cluster.now_ms += 10
    one.cluster.observe(one.node)
    one.send("reader", "SCARD big", encode_transaction([LONG.encode().split(), [b"GET", b"short"]], [0, 0]))
    one.end_workers()
    assert one.replies("reader") == []
    one.end_workers()
    assert one.replies("reader") == [200, [200, None]]


def test_a_speculative_script_may_need_the_log_after_much_work(one):
    script = [b"EVAL", b"redis.call('SINTERCARD', 2, 'big', 'big') redis.call('DEL', 'big')", b"0"]
    one.node.replica.submit(Bundle("reader", 0, [], [(0, script)], 100))
    one.cluster.settle()
    one.end_workers()
    assert one.replies("reader") == [NeedsLog(script)]


@pytest.mark.parametrize(
    ("state", "text"), [(TaskState.DIED, "has died"), (TaskState.OUT_OF_MEMORY, "memory")]
)
def test_a_failed_worker_gives_an_error_to_its_reads_only(one, state, text):
    one.send("pipeline", "SET a 1", LONG, "SET a 2")
    one.end_workers(state)
    first, error, last = one.replies("pipeline")
    assert (first, last) == (OK, OK)
    assert text in error.text


def test_the_timeout_begins_when_the_copy_is_ready(one):
    one.send("setup", "CONFIG SET long-command-timeout 100")
    one.send("reader", LONG)
    one.cluster.advance(200)
    assert one.replies("reader") == []
    one.end_workers(TaskState.RUNNING)
    one.cluster.advance(110)
    assert "long-command-timeout" in one.replies("reader")[0].text


def test_a_timeout_of_0_refuses_a_long_read(one):
    one.send("setup", "CONFIG SET long-command-timeout 0")
    one.send("reader", LONG)
    assert one.replies("reader")[0].text.startswith("command needs too much work")


def test_a_disconnect_ends_the_worker(one):
    one.send("reader", LONG)
    assert one.tasks
    one.node.replica.client_gone("reader")
    assert not one.tasks


def test_the_wait_of_a_client_does_not_include_its_first_try(one):
    one.send("reader", LONG)
    one.cluster.now_ms += 1000
    one.cluster.advance(30)
    assert one.long_reads.clients() == ["reader"]
    assert (one.long_reads.waited_ms("reader"), one.long_reads.waited_ms("other")) == (20, 0)
    one.end_workers()
    assert not one.long_reads.clients()


def test_scripts_are_listed_and_killed(one):
    one.send("plain", LONG)
    one.send("script", LONG_SCRIPT)
    one.cluster.advance(50)
    listed = one.node.replica.status().long_reads
    assert [(read.command[0], read.age_ms) for read in listed] == [(b"SINTERCARD", 50), (b"EVAL_RO", 50)]
    assert one.long_reads.kill(lambda args: args[0] == b"EVAL_RO") == 1
    one.end_workers()
    assert one.replies("plain") == [200]
    assert "killed" in one.replies("script")[0].text


def test_a_long_read_counts_once(one):
    one.send("reader", LONG)
    one.send("pipeline", LONG, "SET a 1", "GET a", "SET a 2")
    one.end_workers()
    usage = one.node.machine.meter.usage()
    assert [usage[name].calls for name in ("sintercard", "get", "set")] == [2, 1, 2]
    assert one.node.machine.meter.lookups.hits == 5


@pytest.mark.interpreted("mypyc compiles the lowered limit into the code")
@pytest.mark.parametrize(
    ("read", "reply", "workers"),
    [
        ([b"SCARD", b"copy"], 200, 0),
        (LONG.encode().split(), 200, 1),
        (encode_transaction([LONG.encode().split(), [b"GET", b"short"]], [0, 0]), [200, None], 2),
    ],
    ids=["short", "long", "long, and needs a log entry"],
)
def test_a_snapshot_between_a_long_write_and_the_reads_behind_it_drops_no_reply(
    monkeypatch, read, reply, workers
):
    cluster = Cluster(level=FEATURE_LEVEL)
    cluster.until(lambda: all(node.replica.allows(FEATURE_LEVEL) for node in cluster.live()))
    leader, (other, late) = cluster.leader(), cluster.followers()
    cluster.ask(leader.id, [b"SADD", b"big", *MEMBERS], "SET a A")
    monkeypatch.setattr(budget, "FIRST_TRY_WORK_MAX", 100)
    monkeypatch.setattr(budget, "FIRST_TRY_READ_WORK_MAX", 100)

    def end_workers(*nodes):
        for task in [task for node in nodes for task in node.workers.tasks]:
            task.state = TaskState.DONE
        cluster.settle()

    writes = [[b"SET", b"b", b"B"], [b"SADD", b"copy", *MEMBERS]]
    reads = [(1, [b"GET", b"b"]), (2, [b"GET", b"a"]), (2, read)]
    late.replica.submit(Bundle("client", 0, writes, reads, 100))
    cluster.until(lambda: all(node.workers.tasks for node in cluster.live()))
    end_workers(leader, other)
    cluster.advance(FOLLOWERS_MS_MIN + 100)
    cluster.lose = lambda sent: sent.to == late.id
    end_workers(late)
    cluster.ask(leader.id, "SET short 1 PX 50")
    cluster.lose = lambda sent: sent.to == late.id and not isinstance(sent.message, ReadIndexResponse)
    assert cluster.install(late, cluster.take_snapshot(leader, late.id))
    cluster.turn(late)
    cluster.now_ms += 100  # The key expires, and no entry says so.
    cluster.settle()
    cluster.lose = lambda _sent: False
    for _ in range(workers):
        cluster.until(lambda: late.workers.tasks)
        end_workers(late)
    [answer] = late.answers["client"]
    answer.check(5)
    assert encode_all(answer.replies, RESP3) == encode_all([OK, b"B", 200, b"A", reply], RESP3)
