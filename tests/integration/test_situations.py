"""For each fault, `respraft status` and the status page name the cause, and Prometheus raises an alert.

The tests share their nodes and a real Prometheus (`watched.py`). An alert of an earlier test may still fire,
so each test expects an alert, or labels, of its own.
"""

import pytest

from tests.integration.clocks import clock_ahead
from tests.integration.eventually import eventually
from tests.integration.watched import Watched

pytestmark = pytest.mark.requires_tool("prometheus")


def test_a_wrong_secret(watched: Watched) -> None:
    watched.restart(3, cluster={"secret": "another secret than that of the others"})
    finding = "The cluster secrets of node 3 and nodes 1 and 2 differ"
    watched.expect(finding, "RespraftPeerMisconfigured", cause="secret")
    watched.expect(finding, through=3)


@pytest.mark.requires_tool("faketime")
def test_a_wrong_clock(watched: Watched) -> None:
    watched.restart(3, clock_ahead(86_400))
    assert watched.expect("s ahead of the others. Absolute times are wrong if", "RespraftClockSkew").works


def test_a_pause_of_the_clients(watched: Watched) -> None:
    with watched.cluster.client(2) as client:
        client.client_pause(600_000, all=False)
        try:
            finding = "CLIENT PAUSE holds the writes of the clients of node 2"
            assert not watched.expect(finding, "RespraftWritesBlocked", cause="client_pause").works
        finally:
            client.client_unpause()


def test_a_full_disk(watched: Watched) -> None:
    watched.restart(3, storage={"free_bytes_min": 1 << 40, "free_bytes_warn": 1 << 40})
    verdict = watched.expect("the disk of node 3 is nearly full", "RespraftWritesBlocked", cause="disk_full")
    assert not verdict.works
    watched.heal()
    eventually(lambda: not watched.monitor.firing("RespraftWritesBlocked", cause="disk_full"))
