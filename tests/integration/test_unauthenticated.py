"""The peer port of a real node: an unknown peer gets no link, and no message stops the node."""

import socket
from collections.abc import Iterator
from contextlib import contextmanager

import msgspec
import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.peer.codec import MESSAGE, encode_frame
from respraft.peer.handshake import NONCE_BYTES, Dialing
from respraft.peer.interface import Introduction
from respraft.raft.message import HeartbeatRequest, VoteRequest
from tests.integration.cluster import SECRET, STEADY, Cluster, ClusterFactory
from tests.integration.eventually import eventually

NOBODY_KNOWS_IT = "a secret that nobody has"


def introduction(cluster: Cluster, node_id: int) -> Introduction:
    """Say what node `node_id` says of itself, as far as a client can find out."""
    return Introduction("test", node_id, incarnation=1, start_counter=1, empty=False, level=FEATURE_LEVEL)


@contextmanager
def dialled(
    cluster: Cluster, to: int, own: Introduction, secret: str
) -> Iterator[tuple[socket.socket, Dialing, bytes]]:
    """Go through the handshake as far as the node lets us; also yield all that it said."""
    handshake = Dialing(
        own=own, to=to, check=lambda _: None, nonce=bytes(NONCE_BYTES), secret=secret.encode() or None
    )
    said = b""
    with socket.create_connection(("127.0.0.1", cluster.nodes[to].peer_port), timeout=30) as connection:
        connection.sendall(handshake.start())
        while handshake.peer is None and handshake.refusal is None:
            data = connection.recv(4096)
            assert data, "closed without a word"
            said += data
            connection.sendall(handshake.feed(data))
        yield connection, handshake, said


@pytest.mark.parametrize("secret", ["", NOBODY_KNOWS_IT])
def test_an_unknown_peer_gets_no_link_and_learns_nothing(make_cluster: ClusterFactory, secret: str) -> None:
    cluster = make_cluster(nodes=1).start()
    for own in (introduction(cluster, 9), msgspec.structs.replace(introduction(cluster, 1), cluster_id="x")):
        with dialled(cluster, 1, own, secret) as (_, handshake, said):
            assert handshake.peer is None
            assert b"test" not in said and b"node" not in said and b"127.0.0.1" not in said
    eventually(lambda: "refused a node at 127.0.0.1" in cluster.nodes[1].output.read_text())


def test_what_no_honest_peer_sends_ends_its_link_and_no_node(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(nodes=3, settings=STEADY).start()
    leader, (sender, follower) = cluster.leader(), cluster.followers()
    client = cluster.client(follower)
    assert client.set("k", "v")
    own = msgspec.structs.replace(introduction(cluster, sender), incarnation=incarnations_of(cluster)[sender])
    cluster.kill(sender)  # It would dial again, and its new link would replace the test's.
    hostile = [
        HeartbeatRequest(sender, 1 << 40, 1 << 50, 1, 0),
        HeartbeatRequest(sender, cluster.status(leader)["term"], 1 << 50, 1, 0),
        VoteRequest(sender, (1 << 62), 1 << 50, 1, True),
    ]
    bodies = [msgspec.msgpack.encode(message) for message in hostile]
    bodies.append(msgspec.msgpack.encode([3, sender, (1 << 64) - 1, 1 << 50, 1, True]))
    for body in bodies:
        for to in (leader, follower):
            with dialled(cluster, to, own, SECRET) as (connection, handshake, _):
                assert handshake.peer is not None, handshake.refusal
                connection.sendall(encode_frame(MESSAGE, body))
                assert connection.recv(1) == b"", "the link stays"
    assert set(cluster.living()) == {leader, follower}
    assert client.get("k") == b"v"
    cluster.kill(leader, follower)
    for node_id in cluster.nodes:
        cluster.configure(node_id, raft={"election_timeout_ms": 1000})
    cluster.start()
    assert cluster.client(follower).get("k") == b"v"


def incarnations_of(cluster: Cluster) -> dict[int, int]:
    """Ask a node of the cluster for them, as only one with the secret can: by its refusal."""
    found = {}
    for node_id in cluster.nodes:
        to = node_id % len(cluster.nodes) + 1
        with dialled(cluster, to, introduction(cluster, node_id), SECRET) as (_, handshake, _):
            assert handshake.refusal is not None
            found[node_id] = int(handshake.refusal.text.split("expected ")[1].split(")")[0], 16)
    return found
