"""Clients send commands to a node that hangs, and close."""

import itertools
import socket
import ssl
import struct
import time
from contextlib import suppress

import pytest

from respraft.runtime.hangs import HANG_S
from tests.integration.certificates import Files
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

WAYS = [*itertools.product(["early", "late", "tls"], ["close", "reset"]), ("tls", "notify")]


def connect(cluster, node_id):
    return socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port), 60)


def hang_and_leave(cluster, node_id, files):
    """Pause a node. Send it a pipeline in each way of connecting and leaving."""
    context = ssl.create_default_context(cafile=files.authorities)
    early = {way: connect(cluster, node_id) for way in WAYS if way[0] != "late"}
    for way in list(early):
        if way[0] == "tls":
            early[way] = context.wrap_socket(early[way], server_hostname=LOOPBACK)
        early[way].sendall(b"PING\r\n")
        assert early[way].recv(100) == b"+PONG\r\n"
    cluster.pause(node_id)
    cluster.wait_paused(node_id)
    for way in WAYS:
        with early.get(way) or connect(cluster, node_id) as tcp:
            tcp.sendall(f"SADD ran {'-'.join(way)}\r\nINCR n\r\n".encode())
            if way[1] == "reset":
                tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            elif way[1] == "notify":
                tcp.setblocking(False)
                with suppress(ssl.SSLWantReadError):
                    tcp.unwrap()
    time.sleep(HANG_S)  # The least length of the fault.


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_node_that_was_left_behind_runs_only_the_commands_of_other_clients(make_cluster, tmp_path, role):
    files = Files(tmp_path)
    cluster = make_cluster(settings=files.settings("optional")).start()
    node_id = cluster.leader() if role == "leader" else cluster.followers()[0]
    hang_and_leave(cluster, node_id, files)
    with (
        connect(cluster, node_id) as patient,
        cluster.client(cluster.leader(among=cluster.others(node_id))) as other,
    ):
        patient.sendall(b"SADD ran patient\r\n")
        other.set("n", 0)
        cluster.resume(node_id)
        assert patient.recv(100) == b":1\r\n"
    with cluster.client(node_id) as client:
        eventually(lambda: client.info("clients")["connected_clients"] == 1)
        assert (client.incr("n"), client.smembers("ran")) == (1, {b"patient"})


def test_a_close_is_found_behind_more_input_than_the_socket_takes(cluster):
    node_id, other_id = cluster.followers()
    with connect(cluster, node_id) as gone, connect(cluster, node_id) as patient:
        cluster.pause(node_id)
        cluster.wait_paused(node_id)
        for tcp, key in ((gone, b"a"), (patient, b"b")):
            tcp.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\n%b\r\n$300000\r\n%b\r\n" % (key, bytes(300_000)))
        time.sleep(HANG_S)
        gone.close()
        with cluster.client(other_id) as other:
            other.set("a", "new")
        cluster.resume(node_id)
        assert patient.recv(100) == b"+OK\r\n"
    with cluster.client(node_id) as client:
        eventually(lambda: client.info("clients")["connected_clients"] == 1)
        assert client.append("a", "!") == len("new!")


def test_a_lone_node_runs_all_commands(make_cluster, tmp_path):
    files = Files(tmp_path)
    cluster = make_cluster(nodes=1, settings=files.settings("optional")).start()
    hang_and_leave(cluster, 1, files)
    cluster.resume(1)
    with cluster.client(1) as client:
        # A connection that is reset before it is accepted has no address, so protected mode refuses it.
        expected = {"-".join(way).encode() for way in WAYS} - {b"late-reset"}
        eventually(lambda: client.smembers("ran") >= expected)
