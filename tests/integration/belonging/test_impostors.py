"""A local user without the password gets nothing from the peer port of a lone node that has no secret."""

import socket

import pytest

from respraft.compat import FEATURE_LEVEL
from respraft.peer.handshake import FOR_GROUP, FOR_INQUIRY, FOR_MESSAGES, FOR_SNAPSHOT, NONCE_BYTES, Dialing
from respraft.peer.interface import Introduction
from tests.integration.belonging.grown import PASSWORD, Grown
from tests.integration.eventually import eventually
from tests.integration.ports import LOOPBACK


def is_accepted(cluster, purpose=FOR_MESSAGES, **fields):
    """Dial as a further member. A probe tells anybody the origin, and a refusal then tells the name."""
    status = cluster.status(1)
    known = {"cluster_id": status["cluster_id"], "origin": int(status["origin"], 16), **fields}
    own = Introduction(node_id=2, incarnation=5, start_counter=1, empty=False, level=FEATURE_LEVEL, **known)
    dialing = Dialing(
        own=own, to=1, check=lambda _: None, nonce=bytes(NONCE_BYTES), secret=None, purpose=purpose
    )
    with socket.create_connection((LOOPBACK, cluster.nodes[1].peer_port), 30) as link:
        link.sendall(dialing.start())
        while dialing.peer is None and dialing.refusal is None and (data := link.recv(4096)):
            link.sendall(dialing.feed(data))
        return dialing.peer is not None and (purpose != FOR_GROUP or link.recv(1) != b"")


@pytest.mark.parametrize("rules", ["", ">stored", "off"])
def test_it_accepts_no_peer_that_nobody_has_named(tmp_path, rules):
    with Grown(tmp_path, secret="", password="" if rules else PASSWORD) as cluster:
        cluster.start(1).ask(1, *["ACL", "SETUSER", "admin", "on", ">other", "~*", "&*", "+@all"])
        cluster.login = {"username": "admin", "password": "other"}
        if rules:
            assert is_accepted(cluster)
            cluster.ask(1, "ACL", "SETUSER", "default", rules)
        for purpose in (FOR_MESSAGES, FOR_SNAPSHOT, FOR_GROUP, FOR_INQUIRY):
            assert not is_accepted(cluster, purpose)


def test_it_does_not_ask_a_cluster_that_only_dials_it(tmp_path):
    with (
        Grown(tmp_path, secret="", password=PASSWORD) as cluster,
        socket.create_server((LOOPBACK, 0)) as trap,
    ):
        there = f"{LOOPBACK}:{trap.getsockname()[1]}"
        assert not is_accepted(cluster.start(1), origin=77, address=there, client=there)
        eventually(lambda: "another cluster runs on node 2" in cluster.log_text(1), what="it has had a look")
        trap.setblocking(False)
        with pytest.raises(BlockingIOError):
            trap.accept()
        assert cluster.ask(1, "SET", "key", "value")
