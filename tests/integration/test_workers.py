"""Workers start and end with their node, have its version, and stay within its memory."""

import os
import shutil
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

from respraft.config import MIB
from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.support.processes import children_of, has_ended

LONG = "redis.call('SET', 'key', 'written') for i = 1, 3e7 do end "
RUNAWAY = LONG + "while true do end"


def fork_server_of(cluster):
    [pid] = eventually(lambda: children_of(cluster.pid(1), "fork server"))
    return pid


def worker_of(cluster):
    [pid] = eventually(lambda: children_of(fork_server_of(cluster), "worker of"))
    return pid


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_workers_end_with_their_node_and_leave_no_files(make_cluster, number):
    cluster = make_cluster(nodes=1).start().wait_for_features()
    with cluster.client(1) as client:
        connection = client.connection_pool.get_connection()
        connection.send_command("EVAL_RO", "while true do end", 0)
        worker, fork_server = worker_of(cluster), fork_server_of(cluster)
        if number == signal.SIGTERM:  # systemd sends it to all processes of a service by default.
            for pid in (fork_server, worker):
                os.kill(pid, number)
        assert cluster.stop(1, number) == (0 if number == signal.SIGTERM else -number)
    eventually(lambda: has_ended(worker) and has_ended(fork_server))
    if number == signal.SIGKILL:
        assert list(cluster.nodes[1].data.glob("worker/*"))
        cluster.start()
    assert not list(cluster.nodes[1].data.glob("worker/*"))


def test_a_command_that_loses_its_worker_or_needs_too_much_memory_changes_nothing(make_cluster):
    cluster = (
        make_cluster(nodes=1, settings={"node": {"memory_bytes": 256 * MIB}}).start().wait_for_features()
    )
    with cluster.client(1, socket_timeout=120) as client, ThreadPoolExecutor(1) as thread:
        assert client.info("memory")["memory_bytes"] == 256 * MIB
        runaway = thread.submit(client.eval, RUNAWAY, 0)
        worker_of(cluster)
        os.kill(fork_server_of(cluster), signal.SIGKILL)
        with pytest.raises(redis.ResponseError, match="worker process of the command has died"):
            runaway.result()
        greedy = LONG + "local t = {} for i = 1, 1e9 do pcall(function() t[i] = {1, 2, 3, 4, 5, 6} end) end"
        with pytest.raises(redis.OutOfMemoryError, match=r"node\.memory_bytes"):
            client.eval(greedy, 0)
        assert client.get("key") is None
        assert client.eval(LONG + "return 1", 0) == 1
        assert client.get("key") == b"written"


def test_a_worker_needs_no_file_of_the_program(make_cluster, tmp_path):
    cluster = make_cluster(nodes=1)
    cluster.nodes[1].code = code = tmp_path / "code"
    shutil.copytree(REPOSITORY / "respraft", code / "respraft")
    cluster.start().wait_for_features()
    script = LONG + "return {cjson.encode({1}), redis.acl_check_cmd('GET', 'a'), redis.pcall('GET').err}"
    with cluster.client(1, socket_timeout=120) as client:
        reply = client.eval(script, 0)  # Then the node has loaded what it needs itself.
        shutil.rmtree(code / "respraft")
        assert client.eval(script, 0) == reply
        os.kill(fork_server_of(cluster), signal.SIGKILL)
        eventually(lambda: "have changed since the node's start. Restart the node" in cluster.log_text(1))
        with pytest.raises(redis.ResponseError, match="worker process of the command has died"):
            client.eval(script, 0)
        assert client.set("key", "short")
