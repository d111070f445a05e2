"""A log entry that ends early: the commands behind run in later entries, and clients notice nothing."""

import pytest

from respraft.resp.replies import OK
from tests.unit.replica.cluster import Cluster, Node

COPIES = 250  # One entry has room for about a hundred of them.


def filled() -> tuple[Cluster, Node]:
    """Return a cluster with a set of a thousand elements, and a follower."""
    cluster = Cluster()
    follower = cluster.followers()[0]
    assert cluster.ask(follower.id, f"SADD s {' '.join(map(str, range(1000)))}") == [1000]
    return cluster, follower


def copies(name: str) -> list[str]:
    return [f"SUNIONSTORE {name}{number} s" for number in range(COPIES)]


@pytest.mark.slow
def test_a_long_pipeline_gets_all_replies_in_order() -> None:
    cluster, follower = filled()
    commands = ["SET n 0"]
    for command in copies("copy"):
        commands += [command, "INCR n", "GET n"]
    replies = cluster.ask(follower.id, *commands)
    expected: list[object] = [OK]
    for number in range(1, COPIES + 1):
        expected += [1000, number, b"%d" % number]
    assert replies == expected
    cluster.advance(100)
    assert len({node.machine.digest() for node in cluster.live()}) == 1


@pytest.mark.slow
def test_others_need_not_wait_for_a_client_with_much_work() -> None:
    cluster, follower = filled()
    cluster.submit(follower.id, "greedy", copies("a"))
    cluster.submit(follower.id, "next", copies("b"))
    cluster.submit(follower.id, "small", ["INCR n", "GET n"])
    cluster.until(lambda: follower.replies("greedy") != [] and follower.replies("next") != [])
    assert follower.replies("greedy") == follower.replies("next") == [1000] * COPIES
    assert follower.replies("small") == [1, b"1"]
    assert list(follower.answers)[-3:] == ["small", "greedy", "next"]
    assert follower.replica.status().in_flight_bytes == 0


@pytest.mark.slow
def test_the_rest_is_executed_once_although_the_leader_dies() -> None:
    cluster, follower = filled()
    cluster.submit(follower.id, "client", [line for copy in copies("c") for line in (copy, "INCR n")])
    cluster.until(lambda: cluster.ask(follower.id, "EXISTS c1") == [1])
    cluster.crash(cluster.leader_id())
    cluster.until(lambda: follower.replies("client") != [])
    assert follower.replies("client")[1::2] == list(range(1, COPIES + 1))


def keep_place(node: Node, client: str, for_ms: float) -> None:
    [bundle] = [each for each in node.replica._proposer._open.bundles if each.client == client]
    node.replica.keep_place(bundle, for_ms)


@pytest.mark.slow
def test_no_later_write_passes_a_bundle_that_keeps_its_place() -> None:
    cluster, follower = filled()
    cluster.submit(follower.id, "greedy", copies("a"))
    cluster.submit(follower.id, "placed", [*copies("b"), "SET k old"])
    keep_place(follower, "placed", 60_000)
    assert cluster.ask(follower.id, "SET k new GET") == [b"old"]
    assert follower.replica.status().in_flight_bytes == 0


@pytest.mark.slow
def test_a_bundle_loses_its_rest_when_it_has_kept_its_place_for_too_long() -> None:
    cluster, follower = filled()
    cluster.submit(follower.id, "placed", [*copies("a"), *copies("b"), "SET k old"])
    keep_place(follower, "placed", -1)
    assert cluster.ask(follower.id, "SET k new GET") == [None]
    cluster.advance(1000)
    assert 0 < len(follower.replies("placed")) < 2 * COPIES
    assert cluster.ask(follower.id, "GET k") == [b"new"]
    assert follower.replica.status().in_flight_bytes == 0
