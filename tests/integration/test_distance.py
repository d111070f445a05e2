"""Real nodes that are apart overlap their requests, and keep the order of each connection."""

import random
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import hiredis
import pytest

from tests.chaos.proxy import Proxy
from tests.integration.cluster import PATIENT, Cluster
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK

DELAY_S = 0.025


@pytest.fixture(scope="module")
def apart(tmp_path_factory):
    proxy = Proxy(1, DELAY_S)
    home = tmp_path_factory.mktemp("apart")
    with Cluster(home, settings=PATIENT, between=lambda node: proxy.open(node.peer_port)) as cluster:
        yield cluster.start()
    proxy.close()


def trickle(cluster, node_id, commands, sending=lambda _place: None):
    """Send commands over one connection, each in its own packet, without waiting. Return the replies."""
    reader, replies = hiredis.Reader(), []
    with socket.create_connection((LOOPBACK, cluster.nodes[node_id].client_port), 60) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for place, command in enumerate(commands):
            sending(place)
            connection.sendall(hiredis.pack_command(command))
            time.sleep(DELAY_S / 4)  # This is the load, and no wait.
        while len(replies) < len(commands):
            reader.feed(connection.recv(1 << 16))
            replies += iter(reader.gets, False)
    return replies


@pytest.mark.quick
def test_each_read_of_a_connection_sees_its_earlier_writes_and_no_later_one(apart):
    def run(node_id):
        rng, key, count = random.Random(node_id), f"own:{node_id}", 0
        commands, expected = [], []
        for _ in range(200):
            is_write = rng.random() < 0.1 or not count
            count += is_write
            commands.append(("INCR" if is_write else "GET", key))
            expected.append(count if is_write else b"%d" % count)
        assert trickle(apart, node_id, commands) == expected

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(run, apart.nodes))


def test_reads_behind_reads_see_each_write_that_was_acknowledged_before(apart):
    writer, acknowledged, done = apart.followers()[0], [0], []

    def write():
        with apart.client(writer) as client:
            while not done:
                acknowledged[0] = client.incr("shared")

    def read(node_id):
        least = []
        replies = trickle(apart, node_id, [("GET", "shared")] * 200, lambda _: least.append(acknowledged[0]))
        assert all(int(reply or 0) >= known for reply, known in zip(replies, least, strict=True))
        assert least[-1] > least[0]

    with ThreadPoolExecutor(3) as pool:
        writing = pool.submit(write)
        try:
            list(pool.map(read, apart.others(writer)))
        finally:
            done.append(True)
        writing.result()


def test_one_connection_has_several_barriers_in_a_round_trip(apart):
    follower = apart.followers()[0]

    def barriers():
        return float(
            re.findall(r"\nrespraft_read_barrier_seconds_count (.+)", apart.http(follower, "/metrics")[1])[0]
        )

    def overlaps():
        before, began_s = barriers(), time.monotonic()
        trickle(apart, follower, [("GET", "any")] * 50)
        return barriers() - before > 1.5 * (time.monotonic() - began_s) / (2 * DELAY_S)

    eventually(overlaps)
