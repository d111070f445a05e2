"""Nodes, proxies and `respraft cluster` work, and end, while nobody reads their output."""

import re
import signal
from contextlib import closing, suppress
from http.client import HTTPConnection

import pytest
import redis

from respraft.exit_codes import EXIT_STUCK, EXIT_WRONG
from respraft.output_buffer import BUFFER_BYTES_MAX
from tests.integration import forked
from tests.integration.cluster import PATIENT, STOP_TIMEOUT_S
from tests.integration.commands import done
from tests.integration.defects import plant
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_base, free_ports
from tests.integration.proxy.harness import addresses_of
from tests.support.pipes import Pipe
from tests.support.processes import children_of, has_ended, open_files_of


@pytest.fixture
def pipe():
    with Pipe() as pipe:
        yield pipe.fill()


@pytest.fixture
def run(pipe):
    """Return a function that starts a program of respraft, with its output in the pipe."""
    started = []

    def run(*words):
        started.append(forked.start(words, {}, pipe.writer, pipe.writer))
        return started[-1]

    yield run
    pipe.reader.close()
    for process in started:
        process.terminate()
        process.wait(STOP_TIMEOUT_S)


def launch(cluster, node_id, pipe):
    output = cluster.nodes[node_id].output
    output.symlink_to(pipe.path)
    cluster.launch(node_id)
    output.unlink()


def metric(port, name):
    with closing(HTTPConnection(LOOPBACK, port, timeout=60)) as connection:
        connection.request("GET", "/metrics")
        return float(re.search(rf"^{name} (.*)", connection.getresponse().read().decode(), re.MULTILINE)[1])


def increments(port):
    with suppress(redis.ConnectionError), redis.Redis(LOOPBACK, port, socket_timeout=60) as client:
        return client.incr("counter")
    return None


@pytest.mark.quick
def test_a_node_starts_serves_and_audits_and_its_last_words_arrive(make_cluster, pipe):
    cluster = make_cluster(nodes=1)
    launch(cluster, 1, pipe)
    cluster.wait_ready(1)
    with cluster.client(1) as client:
        assert client.flushall()
        cluster.nodes[1].process.send_signal(signal.SIGHUP)
        eventually(lambda: "SIGHUP" in str(client.execute_command("RAFT.EVENTS")))
    assert 'command="FLUSHALL"' in pipe.read_until("SIGHUP")
    [watchdog] = children_of(cluster.pid(1), "watchdog")
    pipe.fill()
    cluster.nodes[1].process.terminate()
    eventually(lambda: has_ended(watchdog))
    assert "dropped" not in pipe.read_until("stopped. All acknowledged writes are on disk\n")
    assert cluster.wait(1) == 0


def test_a_node_counts_what_it_drops_and_stops_though_nobody_reads(make_cluster, pipe):
    cluster = make_cluster(nodes=1)
    launch(cluster, 1, pipe)
    cluster.wait_ready(1)
    port, name = cluster.nodes[1].http_port, "respraft_stderr_dropped_lines_total"
    with cluster.client(1) as client:
        for number in range(2 * BUFFER_BYTES_MAX // 500):
            client.eval("redis.log(redis.LOG_WARNING, ARGV[1])", 0, f"{number:0500}")
        client.flushall()
    [count] = re.findall(r"WARNING respraft.output dropped (\d+) lines", pipe.read_until("FLUSHALL"))
    eventually(lambda: metric(port, name) == int(count))
    pipe.fill()
    assert cluster.stop(1) == 0


def test_the_lines_before_a_node_executes_itself_again_arrive(make_cluster, pipe):
    cluster = make_cluster(nodes=1, settings=PATIENT).start()
    node = cluster.newcomer(2, cluster={"join": addresses_of(cluster), "rejoin_after_removal": True})
    cluster.wait_ready(2)
    done("member", "remove", addresses_of(cluster)[0], 2)
    cluster.stop(2)
    node.output.unlink()
    launch(cluster, 2, pipe)
    eventually(lambda: children_of(cluster.pid(2)))
    eventually(lambda: not children_of(cluster.pid(2)))
    assert "starts again as a new member" in pipe.read_until("this node joins anew, and its data is in")


def test_a_failover_needs_the_output_of_neither_the_proxy_nor_the_nodes(make_cluster, pipe, run):
    cluster, (port, http_port) = make_cluster(settings=PATIENT), free_ports(2)
    for node_id in cluster.nodes:
        launch(cluster, node_id, pipe)
    cluster.wait_ready()
    run("proxy", "--port", port, "--http-listen", http_port, *addresses_of(cluster))
    eventually(lambda: increments(port))
    with redis.Redis(LOOPBACK, port, socket_timeout=60) as client:
        pid = client.info("server")["process_id"]
        cluster.kill(next(each for each in cluster.nodes if cluster.pid(each) == pid))
        assert client.incr("counter") == 2
    name = "respraft_proxy_stderr_dropped_lines_total"
    assert metric(http_port, name) == 0
    pipe.reader.close()
    eventually(lambda: metric(http_port, name) > 0)
    assert increments(port) == 3


@pytest.mark.parametrize("is_read", [True, False], ids=["read late", "never read"])
def test_the_watchdog_ends_a_stuck_node(make_cluster, pipe, tmp_path, monkeypatch, is_read):
    plant(tmp_path, monkeypatch)
    cluster = make_cluster(nodes=1, settings={"node": {"watchdog_s": 2}})
    launch(cluster, 1, pipe)
    cluster.wait_ready(1)
    [watchdog] = children_of(cluster.pid(1), "watchdog")
    with cluster.client(1, single_connection_client=True) as client:
        client.connection.send_command("STRLEN", "deadlock")
        if is_read:
            eventually(lambda: any("socket" in each for each in open_files_of(watchdog)))
            pipe.read_until("in the command STRLEN. The node stops")
        assert cluster.wait(1) == EXIT_STUCK
    cluster.start()  # The old watchdog may still wait, but not on the port.
    eventually(lambda: has_ended(watchdog))


@pytest.mark.parametrize("words", [("server", "--config", "/nowhere.toml"), ("proxy", "6379")], ids=str)
def test_a_program_that_cannot_start_exits_though_nobody_reads(run, words):
    assert run(*words).wait(STOP_TIMEOUT_S) == EXIT_WRONG


def test_the_launcher_starts_and_stops_its_nodes(pipe, run, tmp_path):
    port = free_base([0, 100, 200])
    launcher = run("cluster", "--nodes", 1, "--port", port, "--dir", tmp_path)
    eventually(lambda: increments(port))
    node = int((tmp_path / "node-1/respraft.pid").read_text())
    launcher.terminate()
    eventually(lambda: has_ended(node))
    pipe.read_until("all nodes have stopped\n")
    assert launcher.wait(STOP_TIMEOUT_S) == 0
