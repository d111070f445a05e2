"""A connection that is reset before it is accepted has no address. It is no stranger, and not trusted."""

import socket
import ssl
import struct
from contextlib import suppress

import pytest

from tests.integration.certificates import Files
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK, free_ports

WRONG_LOGIN = b"GET /status.json HTTP/1.1\r\nHost: localhost\r\nAuthorization: Basic YTpi\r\n\r\n"
LONG_WRITE = b"*21\r\n$4\r\nMSET\r\n" + 20 * b"$1\r\nk\r\n"
"""It has more arguments than a client may send before its login."""


def client_hello():
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), sent, server_hostname=LOOPBACK).do_handshake()
    return sent.read()


def reset_while_paused(cluster, ports, requests):
    cluster.pause(1)
    cluster.wait_paused(1)
    for port in ports:
        for request in requests:
            with socket.create_connection((LOOPBACK, port), 60) as tcp:
                tcp.sendall(request)
                tcp.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    cluster.resume(1)
    for port in ports:  # A port accepts in order.
        with socket.create_connection((LOOPBACK, port), 60) as tcp:
            tcp.shutdown(socket.SHUT_WR)
            while tcp.recv(1000):
                pass


@pytest.mark.parametrize("has_tls", [False, True])
def test_no_port_logs_a_reset_connection_or_runs_its_commands(make_cluster, tmp_path, has_tls):
    cluster = make_cluster(nodes=1, settings=Files(tmp_path).settings("optional") if has_tls else {})
    node, [sentinel] = cluster.nodes[1], free_ports(1)
    cluster.configure(1, client={"sentinel_listen": f"{LOOPBACK}:{sentinel}"})
    cluster.start()
    earlier = len(cluster.log_text(1))
    ports = node.client_port, sentinel, node.peer_port, node.http_port
    reset_while_paused(cluster, ports, (b"", b"SET k v\r\n", LONG_WRITE, WRONG_LOGIN, client_hello()))
    with cluster.client(1) as client:
        assert client.set("later", 1) and not client.exists("k")
        assert client.info("stats")["rejected_connections"] == 0
    lines = cluster.log_text(1)[earlier:].splitlines()
    own = f"from {LOOPBACK} to the peer port"  # The connection that was not reset.
    assert not [line for line in lines if ("WARN" in line or "ERROR" in line) and own not in line]


def test_with_a_password_a_reset_client_has_the_address_that_redis_shows(make_cluster):
    cluster = make_cluster(nodes=1).start()
    node = cluster.nodes[1]
    with cluster.client(1) as client:
        client.execute_command("ACL SETUSER default resetpass >right")
        reset_while_paused(cluster, [node.client_port, node.http_port], (b"AUTH wrong\r\n", WRONG_LOGIN))
        [entry] = eventually(client.acl_log)
    assert entry["client-info"]["addr"] == "?:0"
    assert "U" not in entry["client-info"]["flags"]
    assert "visitor" not in cluster.log_text(1)
