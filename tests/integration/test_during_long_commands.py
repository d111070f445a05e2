"""What clients and operators see of long commands, and how they end them. All tests share one cluster."""

import json
import socket
from collections.abc import Callable, Iterator
from typing import Any, Final, TypeAlias

import pytest

from respraft.cli.survey import survey
from respraft.monitoring.diagnosis import judge
from tests.integration.cluster import PATIENT, STEADY, Cluster, merged
from tests.integration.commands import address
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK
from tests.integration.wire import Connection
from tests.support.addresses import parse_server

IMPATIENT: Final = 3
"""This node soon refuses writes that wait. Tests send it no commands that could time out otherwise."""

RUNAWAY: Final = "\"redis.call('SET', 'hidden', 1) while true do end\" 0"
SPIN: Final = "for i = 1, 1e7 do end"
KILLED: Final = "error: ERR Script killed by user with SCRIPT KILL"


class Client(Connection):
    def __call__(self, text: str) -> Any:
        self.send(text)
        return self.read()

    def info(self, section: str) -> dict[str, str]:
        lines = self(f"INFO {section}").decode().splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def killed_writes(self) -> int:
        return int(self.info("raft")["raft_long_writes"].partition("killed=")[2].partition(",")[0])

    def sees(self, kind: str, name: str) -> None:
        """Wait until the node shows a long command."""
        eventually(lambda: f"kind={kind},name={name}," in self("INFO raft").decode(), what=f"a long {name}")


Connect: TypeAlias = Callable[[int], Client]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("long"), settings=merged(PATIENT, STEADY)) as cluster:
        path = cluster.nodes[IMPATIENT].directory / "respraft.toml"
        path.write_text(path.read_text().replace("= 20000", "= 300").replace("= 25000", "= 300"))
        yield cluster.start().wait_for_features()


@pytest.fixture
def connect(nodes: Cluster) -> Iterator[Connect]:
    clients: list[Client] = []

    def to(node_id: int) -> Client:
        clients.append(Client(socket.create_connection((LOOPBACK, nodes.nodes[node_id].client_port))))
        return clients[-1]

    assert to(1)("CONFIG SET long-command-timeout 600000") == b"OK"
    assert to(1)("CONFIG RESETSTAT") == to(2)("CONFIG RESETSTAT") == b"OK"
    yield to
    for client in clients:
        client.close()


def test_a_runaway_holds_up_only_writes_is_shown_and_is_killed(nodes: Cluster, connect: Connect) -> None:
    runner, other, blocked, impatient = connect(1), connect(2), connect(2), connect(IMPATIENT)
    assert other("CONFIG SET slowlog-log-slower-than 0") == other("SET before 1") == b"OK"
    killed_before = other.killed_writes()
    blocked.send("BLPOP queue 0")
    runner.send(f"EVAL {RUNAWAY}")
    for client in (connect(1), other, impatient):
        client.sees("write", "EVAL")

    assert impatient("SET refused 1").startswith("error: BUSY")
    new = connect(2)
    for line in ("SELECT 0", "CLIENT SETINFO lib-name x", "AUTH default any", "WATCH before", "UNWATCH"):
        assert new(line) == b"OK", line
    assert (new("PING"), new("MGET before hidden"), new("WAIT 2 0")) == (b"PONG", [b"1", None], 2)
    assert new("BLPOP empty 0.01") is None
    assert new("CONFIG GET long-command-timeout")[1] == b"600000"
    assert new("RAFT.BACKUP BEGIN") == b"OK"
    assert new("RAFT.BACKUP FILES")[0] == b"index"
    for line in ("HELLO 2", "CLUSTER SLOTS", "SENTINEL MASTERS", "RAFT.STATUS"):
        assert isinstance(new(line), list), line
    assert all(nodes.http(node_id, "/readyz")[0] == 200 for node_id in nodes.nodes)

    verdict = judge(survey(parse_server(address(nodes, 2))))
    assert "A long command, EVAL" in str(verdict)
    eventually(lambda: "A long command, EVAL" in nodes.http(2, "/status.json")[1])
    figures, metrics = json.loads(nodes.http(2, "/status.json")[1]), nodes.http(2, "/metrics")[1]
    assert 'respraft_long_command_age_seconds{command="eval",kind="write"}' in metrics
    assert "hidden" not in f"{figures} {metrics}"

    pusher = connect(1)
    pusher.send("RPUSH queue job")
    assert other("FUNCTION KILL").startswith("error: BUSY Redis is busy running a script")
    assert other("SCRIPT KILL") == b"OK"
    assert runner.read().startswith(KILLED)
    assert (pusher.read(), blocked.read()) == (1, [b"queue", b"job"])
    assert other("EXISTS hidden refused") == 0
    assert other("SCRIPT KILL").startswith("error: NOTBUSY")
    assert any("hidden" in str(entry) for entry in other("SLOWLOG GET 100"))
    assert b"long write EVAL was stopped" in other("RAFT.EVENTS")
    assert other.killed_writes() == killed_before + 1
    assert "respraft_long_command_age_seconds{" not in nodes.http(2, "/metrics")[1]


def test_scripts_are_killed_inside_other_commands_and_as_reads(connect: Connect) -> None:
    runner, killer, watcher = connect(1), connect(2), connect(1)
    library = "#!lua name=l\\nredis.register_function('f', function() while true do end end)"
    assert runner(f'FUNCTION LOAD "{library}"') == b"l"
    runner.send("MULTI | SET hidden 1 | RAFT.ONCE me 1 FCALL f 0 | EXEC")
    watcher.sees("write", "EXEC")
    assert killer("FUNCTION KILL") == b"OK"
    assert [runner.read() for _ in range(4)][-1].startswith(KILLED)
    assert runner("RAFT.ONCE me 1 EXISTS hidden").startswith(KILLED)
    assert runner("RAFT.ONCE me 2 EXISTS hidden") == 0

    for kill in ("SCRIPT KILL", "RAFT.KILL"):
        runner.send("EVAL_RO 'while true do end' 0")
        watcher.sees("read", "EVAL_RO")
        assert killer("FUNCTION KILL").startswith("error: BUSY")
        assert killer(kill) == b"OK"
        assert runner.read().startswith(KILLED)
    assert "killed=2" in watcher.info("raft")["raft_long_reads"]


def test_a_low_busy_reply_threshold_makes_its_node_answer_as_redis(connect: Connect) -> None:
    runner, client, queuer, elsewhere = connect(1), connect(2), connect(2), connect(1)
    library = "#!lua name=busy\\nredis.register_function('spin', function() while true do end end)"
    assert runner(f'FUNCTION LOAD "{library}"') == b"busy"
    assert client("CONFIG SET lua-time-limit 1") == b"OK"
    try:
        assert (queuer("MULTI"), queuer("SET queued 1")) == (b"OK", b"QUEUED")
        runner.send("FCALL spin 0")
        eventually(lambda: client("PING") != b"PONG")
        assert client("GET k").startswith("error: BUSY Redis is busy running a script")
        assert queuer("EXEC").startswith("error: EXECABORT Transaction discarded because of: BUSY")
        assert client("FUNCTION STATS")[1][:4] == [b"name", b"spin", b"command", [b"FCALL", b"spin", b"0"]]
        assert elsewhere("PING") == b"PONG"
    finally:
        killed = client("FUNCTION KILL")
        eventually(lambda: client("CONFIG SET busy-reply-threshold 5000") == b"OK")
    assert killed == b"OK"
    assert runner.read().startswith(KILLED)
    assert queuer("EXISTS queued") == 0


def test_the_timeout_and_the_acl_rule_refuse_without_an_effect(connect: Connect) -> None:
    admin, user = connect(1), connect(2)
    assert admin("ACL SETUSER short on nopass ~* +@all -@long") == b"OK"
    assert b"+@all -@long" in admin("ACL GETUSER short")
    eventually(lambda: user("AUTH short any") == b"OK")
    for line in (f"EVAL {RUNAWAY}", "EVAL_RO 'while true do end' 0"):
        assert "too much work" in user(line)
    assert admin("CONFIG SET long-command-timeout 1") == b"OK"
    assert "long-command-timeout (1 ms)" in admin(f"EVAL {RUNAWAY}")
    assert admin("EXISTS hidden") == 0


def test_listeners_and_statistics_see_a_long_write_like_any_other(nodes: Cluster, connect: Connect) -> None:
    count = 1200
    runner, subscriber, feed, tracker, blocked, monitor = connect(1), *[connect(2) for _ in range(5)]
    assert runner("CONFIG SET notify-keyspace-events E$") == runner("CONFIG RESETSTAT") == b"OK"
    feed("RAFT.WATCH seen:*")
    subscriber("SUBSCRIBE __keyevent@0__:set")
    eventually(lambda: runner("PUBSUB NUMSUB __keyevent@0__:set")[1] == 1)
    tracker("HELLO 3")
    assert (tracker("CLIENT TRACKING ON"), tracker(f"GET seen:{count}")) == (b"OK", None)
    blocked.send("BLPOP done 0")
    assert monitor("MONITOR") == b"OK"
    script = f"for i = 1, {count} do redis.call('SET', 'seen:' .. i, i) end {SPIN}"
    runner.send(f'MULTI | EVAL "{script}" 0 | RPUSH done 1 | PUBLISH __keyevent@0__:set end | EXEC')
    assert [runner.read() for _ in range(5)][-1] == [None, 1, 1]

    keys = [b"seen:%d" % number for number in range(1, count + 1)]
    messages = [subscriber.read()[2] for _ in range(count + 1)]
    messages.remove(b"end")
    assert messages == keys
    assert feed.read()[2] == [[b"set", 0, key] for key in keys]
    assert list(tracker.read()) == [b"invalidate", keys[-1:]]
    assert blocked.read() == [b"done", b"1"]
    assert tracker("ECHO last") == b"last"
    lines = list(iter(lambda: monitor.read().partition(b"] ")[2], b'"ECHO" "last"'))
    assert [line.split(b'"')[3] for line in lines if line.startswith(b'"SET"')] == keys
    stats = runner.info("commandstats")
    assert (stats["cmdstat_set"].split(",")[0], stats["cmdstat_eval"].split(",")[0]) == (
        f"calls={count}",
        "calls=1",
    )
    assert runner.info("raft")["raft_long_writes"].startswith("completed=1,")
    assert [b"EXEC", b"EVAL " + script.encode()] in [entry[3][:2] for entry in runner("SLOWLOG GET 100")]
    eventually(lambda: float(runner.info("cpu")["used_cpu_user_children"]) > 0)
    assert all(
        "respraft_fingerprint_mismatches_total 0.0" in nodes.http(each, "/metrics")[1] for each in nodes.nodes
    )


def test_a_node_restarts_during_a_long_write_serves_reads_and_kills_it(
    nodes: Cluster, connect: Connect
) -> None:
    runner = connect(1)
    assert runner("SET kept 1") == b"OK"
    runner.send(f"EVAL {RUNAWAY}")
    connect(2).sees("write", "EVAL")
    assert nodes.stop(2) == 0
    nodes.start(2)
    restarted = connect(2)
    assert restarted("MGET kept hidden") == [b"1", None]
    assert restarted("RAFT.KILL") == b"OK"
    assert runner.read().startswith(KILLED)
    assert restarted("INCR kept") == 2
