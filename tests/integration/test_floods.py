"""Overload: other clients are served, and the node keeps its limits. `make overload` measures how well."""

from typing import Final

import pytest

from respraft.engine.budget import WRITE_WORK_MAX
from tests.integration.cluster import Cluster, ClusterFactory
from tests.integration.eventually import eventually
from tests.overload.senders import END, ENDED, command, connect, send_and_read

MIB: Final = 1 << 20


def test_everybody_is_served_while_many_clients_send_much_and_read_nothing(shared_cluster: Cluster) -> None:
    leader = shared_cluster.leader()
    deaf = connect(shared_cluster.nodes[leader].client_port, 100)
    requests = command(b"GET", b"flood:key") * 5_000
    for connection in deaf:
        connection.setblocking(False)
        connection.send(requests)
    for node_id in shared_cluster.nodes:
        with shared_cluster.client(node_id) as client:
            assert client.ping()
            assert client.set(f"flood:{node_id}", "served")
            assert client.get(f"flood:{node_id}") == b"served"
    for connection in deaf:
        connection.close()
    assert shared_cluster.leader() == leader


def test_clients_that_hold_the_most_memory_are_closed(make_cluster: ClusterFactory) -> None:
    settings = {"client": {"output_buffer_bytes_max": 16 * MIB}}
    cluster = make_cluster(nodes=1, settings=settings).start()
    with cluster.client(1) as client:
        client.set("large", b"x" * MIB)
        deaf = connect(cluster.nodes[1].client_port, 20)
        for connection in deaf:
            connection.sendall(command(b"GET", b"large") * 10)
        eventually(lambda: "this one uses the most" in cluster.log_text(1), what="one of them is closed")
        assert client.get("large") == b"x" * MIB, "who reads is served"
        for connection in deaf:
            connection.close()


@pytest.mark.parametrize("piece", [b"*0\r\n", b"\r\n", b" \n", b"*1\r\n$0\r\n\r\n", command(b"PING")])
def test_a_client_that_sends_a_megabyte_of_next_to_nothing_gets_its_last_reply(
    shared_cluster: Cluster, piece: bytes
) -> None:
    port = shared_cluster.nodes[1].client_port
    assert send_and_read(port, piece * (MIB // len(piece) // 4) + END, until=ENDED, seconds=60.0)


def test_a_command_with_very_many_keys_completes(shared_cluster: Cluster) -> None:
    shared_cluster.wait_for_features()
    with shared_cluster.client(shared_cluster.leader()) as client:
        client.set("many:first", 1)
        assert client.delete("many:first", *[f"many:{number}" for number in range(WRITE_WORK_MAX)]) == 1
