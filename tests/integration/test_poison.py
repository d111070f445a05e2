"""A command that hangs or crashes every node ends in a clear log line, and `respraft skip` gets past it."""

import json
import re
import signal
import socket
import subprocess
from contextlib import closing

import pytest
import redis

from respraft.exit_codes import EXIT_FAILED, EXIT_INTERNAL_ERROR, EXIT_STUCK, EXIT_WRONG
from respraft.net.client import packed
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica.payload import level_payload
from respraft.storage.log import open_log
from tests.integration.commands import respraft, typing
from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.monitoring.verdicts import wait_for_name
from tests.support.processes import children_of, has_ended


@pytest.fixture
def start(make_cluster, tmp_path, monkeypatch):
    """Return a function that starts nodes with defects."""
    plant(tmp_path, monkeypatch)

    def start(nodes, watchdog_s=2, **settings):
        return make_cluster(nodes=nodes, settings={"node": {"watchdog_s": watchdog_s}, **settings}).start()

    return start


def skip(cluster, node_id, *arguments, typed="\n", **options):
    config = cluster.nodes[node_id].directory / "respraft.toml"
    return typing(typed, "skip", "--config", config, *arguments, **options)


def last_line(cluster, node_id):
    return cluster.log_text(node_id).splitlines()[-1]


def advised(line):
    """Return the arguments of `respraft skip` for the entry that a log line names."""
    index, term = re.search(r"log entry (\d+) of term (\d+)", line).groups()
    return ["--index", index, "--term", term]


def send(cluster, node_id, *commands, transaction=False, db=0):
    """Send commands that end the node."""
    with cluster.client(node_id, db=db) as client, client.pipeline(transaction=transaction) as pipeline:
        for command in commands:
            pipeline.execute_command(*command)
        with pytest.raises(redis.ConnectionError):
            pipeline.execute()


@pytest.mark.parametrize("through", ["leader", "follower"])
def test_a_hang_on_all_nodes_is_named_and_can_be_skipped(start, through):
    cluster = start(3)
    leader = cluster.leader()
    with cluster.client(leader) as client:
        client.rpush("jobs", "a", "b")
        client.incr("counter")
    origin = leader if through == "leader" else cluster.others(leader)[0]
    send(cluster, origin, ("INCR", "counter"), ("APPEND", "deadlock", "x"))
    eventually(lambda: len(cluster.living()) <= 1)  # One node may not know of the commit.
    stopped = cluster.others(*cluster.living())
    assert {cluster.wait(node_id) for node_id in stopped} == {EXIT_STUCK}
    lines = [last_line(cluster, node_id) for node_id in stopped]
    cluster.close()
    for line in lines:
        assert re.search(r"CRITICAL .* log entry \d+ of term \d+, in the command APPEND", line)
    [arguments] = {tuple(advised(line)) for line in lines}

    for node_id in cluster.nodes:
        done = skip(cluster, node_id, *arguments, "--yes")
        if node_id not in stopped and "this node needs nothing" in done.stderr:
            continue
        assert done.returncode == 0, done.stderr
        assert '    "INCR" "counter"\n    "APPEND" "deadlock" "x"\n' in done.stdout
        assert "may have been acknowledged" in done.stdout
    cluster.start()
    for count, node_id in enumerate(cluster.nodes, 2):
        with cluster.client(node_id) as client:
            assert client.lrange("jobs", 0, -1) == [b"a", b"b"]
            assert client.incr("counter") == count
        assert "differs" not in cluster.log_text(node_id)


def status(*arguments):
    return respraft("status", *arguments)


def get_stuck(cluster, node_id, *command):
    """Send a command, and return the line in which the node's log names it."""
    with socket.create_connection(("127.0.0.1", cluster.nodes[node_id].client_port)) as connection:
        connection.sendall(packed(command))
        return eventually(lambda: re.search(r"WARNING .* is stuck .*", cluster.log_text(node_id)))[0]


@pytest.mark.quick
def test_log_and_status_name_the_entry_in_which_the_only_node_holds_the_gil(start, tmp_path_factory):
    path = tmp_path_factory.mktemp("unix") / "s"
    cluster = start(1, watchdog_s=0, client={"unixsocket": str(path)})
    line = get_stuck(cluster, 1, "APPEND", "deadlock", "secret")
    place = re.search(r"log entry \d+ of term \d+, in the command APPEND", line)[0]
    for address in (["-p", cluster.nodes[1].client_port], ["-s", path]):
        done = status(*address)
        said = " ".join(done.stderr.split())
        assert (done.returncode, place in said, advised(said)) == (EXIT_FAILED, True, advised(line))
        assert "secret" not in said + line
    cluster.kill(1)


def test_status_names_the_read_in_which_another_member_is_stuck(start):
    cluster = start(3, watchdog_s=300)
    leader = cluster.leader()
    stuck = cluster.others(leader)[0]
    get_stuck(cluster, stuck, "STRLEN", "spin")
    addresses = [f"127.0.0.1:{cluster.nodes[each].client_port}" for each in (stuck, leader)]
    document = json.loads(status("--json", ",".join(addresses)).stdout)
    cluster.kill(stuck)
    assert re.match(
        rf"Node {stuck} is stuck for \d+ s in a read, in the command STRLEN", document["findings"][0]
    )
    assert "skip" not in document["findings"][0]
    assert [member["id"] for member in document["members"] if member["state"] == "stuck"] == [stuck]


@pytest.mark.requires_tool("redis-cli")
def test_skipping_asks_first_checks_the_entry_and_saves_its_commands(start):
    cluster = start(1)
    with cluster.client(1) as client:
        client.set("kept", "1")
    assert "in use by another process" in skip(cluster, 1, "--index", 1, "--term", 1).stderr
    send(cluster, 1, ("SET", "text", b'a "b"\n\xff'), ("APPEND", "spin", "x"), transaction=True, db=3)
    assert cluster.wait(1) == EXIT_STUCK
    assert "in the command EXEC, which called APPEND last" in last_line(cluster, 1)
    _, index, _, term = arguments = advised(last_line(cluster, 1))

    for wrong, text in [
        ((int(index) + 1000, term), "it ends at entry"),
        ((index, int(term) + 1), f"has term {term}"),
        ((0, term), "has applied entry 0"),
    ]:
        done = skip(cluster, 1, "--index", wrong[0], "--term", wrong[1], "--yes")
        assert (done.returncode, text in done.stderr) == (EXIT_WRONG, True), done.stderr
    assert "Nothing was changed" in skip(cluster, 1, *arguments, typed="no\n").stderr
    assert "add --yes" in skip(cluster, 1, *arguments, typed=f"{index}\n", on_terminal=False).stderr

    assert skip(cluster, 1, *arguments, typed=f"{index}\n").returncode == 0
    assert "nothing left to skip" in skip(cluster, 1, *arguments).stdout
    cluster.start()
    assert 'sitecustomize.py", line' in cluster.log_text(1)  # The stack of the previous process.
    saved = (cluster.nodes[1].data / f"skipped-{index}.txt").read_text().replace("spin", "harmless")
    port = str(cluster.nodes[1].client_port)
    subprocess.run(["redis-cli", "-p", port], input=saved, text=True, capture_output=True, check=True)
    with cluster.client(1) as client, cluster.client(1, db=3) as other:
        assert client.get("kept") == b"1"
        assert other.mget("text", "harmless") == [b'a "b"\n\xff', b"x"]


def test_an_entry_without_commands_of_clients_is_not_skipped(start):
    """The test appends the entries. A node flushes its state by the clock, so its own may be applied."""
    cluster = start(1)
    assert cluster.stop(1) == 0
    with closing(open_log(cluster.nodes[1].data, 0, "")) as log:
        last = log.last_index()
        term = log.term(last)
        entries = [
            Entry(last + 1, term, 0, KIND_NORMAL, level_payload(1)),
            Entry(last + 2, term, 0, KIND_NORMAL, b""),
        ]
        log.append(log.hard_state(), entries)
    for entry, text in zip(entries, ["no commands of clients", "it is empty"], strict=True):
        done = skip(cluster, 1, "--index", entry.index, "--term", term, "--yes")
        assert (done.returncode, text in done.stderr) == (EXIT_WRONG, True), done.stderr


def test_a_fatal_exception_names_its_entry(start):
    cluster = start(1)
    send(cluster, 1, ("APPEND", "allocate", "x"))
    assert cluster.wait(1) == EXIT_INTERNAL_ERROR
    assert "in the command APPEND" in last_line(cluster, 1)
    assert skip(cluster, 1, *advised(last_line(cluster, 1)), "--yes").returncode == 0
    cluster.start()


def test_the_next_start_names_the_entry_in_which_a_node_was_killed(start):
    cluster = start(1)
    send(cluster, 1, ("APPEND", "abort", "x"))
    assert cluster.wait(1) == -signal.SIGABRT
    cluster.start()
    [line] = [line for line in cluster.log_text(1).splitlines() if "previous process" in line]
    assert re.search(r"log entry \d+ of term \d+, in the command APPEND", line)


def test_a_hang_in_a_read_needs_only_a_restart(start):
    cluster = start(1)
    send(cluster, 1, ("STRLEN", "spin"))
    assert cluster.wait(1) == EXIT_STUCK
    assert last_line(cluster, 1).endswith(
        "in a read, in the command STRLEN. The node stops. Start the node again"
    )
    cluster.start()


def test_an_entry_of_many_slow_commands_is_no_hang(start):
    cluster = start(1)
    with cluster.client(1) as client, client.pipeline() as transaction:
        for _ in range(7):
            transaction.append("slow", "x")
        assert transaction.execute() == [1, 2, 3, 4, 5, 6, 7]


def test_an_internal_error_is_a_metric_and_an_event(start):
    cluster = start(1)
    with cluster.client(1) as client:
        for _ in range(2):
            with pytest.raises(redis.ResponseError, match="internal error"):
                client.append("defect", "x")
        wait_for_name(cluster, "internal_error")
        events = [line for line in client.execute_command("RAFT.EVENTS").splitlines() if b"internal" in line]
    assert sum(b"in the command APPEND (KeyError)" in each for each in events) == 1
    assert len(events) == 2, "the error and its finding"
    assert "respraft_internal_errors_total 2.0" in cluster.http(1, "/metrics")[1]


@pytest.mark.parametrize("end", ["kill", "stop"])
def test_the_watchdog_ends_with_its_node(start, end):
    cluster = start(1)
    [watchdog] = children_of(cluster.pid(1), "respraft.watchdog")
    getattr(cluster, end)(1)
    eventually(lambda: has_ended(watchdog))
