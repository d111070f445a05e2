"""A node returns memory that it has freed, without a backup and without MEMORY PURGE."""

import socket
from contextlib import ExitStack

from tests.integration.cluster import Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

CLIENTS = 200
BYTES = 200_000


def test_free_memory_between_blocks_that_are_in_use_returns_to_the_kernel(tmp_path):
    unfinished = b"*2\r\n$4\r\nECHO\r\n$%d\r\n" % (BYTES + 1) + b"x" * BYTES
    with Cluster(tmp_path, nodes=1) as cluster, ExitStack() as stack:
        address = LOOPBACK, cluster.start().nodes[1].client_port
        empty = cluster.anonymous_bytes(1)
        clients = [stack.enter_context(socket.create_connection(address)) for _ in range(CLIENTS)]
        with cluster.client(1) as other:
            for client in clients:
                client.sendall(unfinished)
                other.ping()  # So the node allocates the buffers in this order.
            eventually(lambda: sum(int(each["qbuf"]) for each in other.client_list()) >= CLIENTS * BYTES)
        assert cluster.anonymous_bytes(1) > empty + CLIENTS * BYTES * 0.8

        for place, client in enumerate(reversed(clients)):
            if place % 10:
                client.close()
        eventually(lambda: cluster.anonymous_bytes(1) < empty + CLIENTS * BYTES * 0.4, 30)
