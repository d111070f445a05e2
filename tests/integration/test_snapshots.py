"""Log compaction and snapshot transfer between real processes lose no acknowledged write."""

import contextlib
import random
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest

from tests.integration.clients import THINK_S, Incrementer, assert_counted_once, assert_no_errors, progress
from tests.integration.cluster import Cluster, ClusterFactory, Settings, merged
from tests.integration.eventually import eventually

CUT_OFTEN: Final[Settings] = {
    "raft": {"compact_entries": 200, "keep_entries": 20, "compact_bytes": 1 << 20, "keep_bytes": 1 << 16}
}
SLOW_TRANSFER: Final[Settings] = {**CUT_OFTEN, "peer": {"snapshot_bytes_per_second": 1 << 20}}
"""A few MiB take some seconds, in which processes can be killed."""


def fill(cluster: Cluster, node_id: int, name: str, count: int, size: int = 1000) -> dict[str, bytes]:
    """Write so many keys; return what was written."""
    values = {f"{name}:{number}": random.Random(number).randbytes(size) for number in range(count)}
    with cluster.client(node_id) as client, client.pipeline(transaction=False) as pipe:
        for place, (key, value) in enumerate(values.items(), 1):
            pipe.set(key, value)
            if place % 20 == 0:
                pipe.execute()
        pipe.execute()
    return values


def assert_serves(cluster: Cluster, node_id: int, values: dict[str, bytes]) -> None:
    with cluster.client(node_id) as client:
        assert dict(zip(values, client.mget(list(values)), strict=True)) == values


def left_behind(cluster: Cluster, follower: int) -> dict[str, bytes]:
    """Kill a follower, and write until the others' logs begin behind all that it has."""
    cluster.kill(follower)
    leader = cluster.leader()
    has = cluster.status(leader)["last_index"]
    values = fill(cluster, leader, "missed", 1000, 4000)
    write_until_cut(cluster, leader, has + 1)
    return values


def write_until_cut(cluster: Cluster, leader: int, index: int) -> None:
    """Go on writing until every log begins behind `index`.

    For a while after a follower has gone the log is kept for it, and what was written in that time is cut
    with later writes only.
    """

    def is_cut() -> bool:
        fill(cluster, leader, "more", 200)
        return all(cluster.status(each)["first_index"] > index for each in cluster.living())

    eventually(is_cut, what="the log cut off")


def transfers_begun(cluster: Cluster, node_id: int) -> int:
    """Number of snapshots that this node has begun to receive, in all its processes."""
    return cluster.log_text(node_id).count("receiving a snapshot")


def arriving_bytes(cluster: Cluster, node_id: int) -> int:
    """How much of another state than the first one this node has on disk."""
    return bytes_in((cluster.nodes[node_id].data / "state").glob("[2-9]/*"))


def bytes_in(files: Iterable[Path]) -> int:
    """The size of all these together, save those that are removed meanwhile."""
    size = 0
    for path in files:
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size
    return size


def pictures(cluster: Cluster) -> list[Path]:
    """What nodes keep of their states to send it."""
    return [path for node in cluster.nodes.values() for path in (node.data / "checkpoint").glob("*")]


def state_numbers(cluster: Cluster, node_id: int) -> list[str]:
    return sorted(path.name for path in (cluster.nodes[node_id].data / "state").iterdir())


def caught_up(cluster: Cluster, node_id: int) -> bool:
    leader, follower = cluster.status(cluster.leader()), cluster.status(node_id)
    return bool(follower["applied_index"] >= leader["commit_index"] - 100)


@pytest.mark.quick
def test_a_follower_that_lacks_compacted_entries_catches_up_under_load(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=CUT_OFTEN).start()
    follower = cluster.followers()[0]
    values = left_behind(cluster, follower)
    clients = [Incrementer(cluster, "counter", home, THINK_S) for home in cluster.living()]
    progress(clients, 50)
    cluster.start(follower)
    eventually(lambda: caught_up(cluster, follower), what="the follower caught up")
    assert "installed a snapshot" in cluster.log_text(follower)
    clients.append(Incrementer(cluster, "counter", follower, THINK_S))
    progress(clients, 50)
    assert_serves(cluster, follower, values)
    for client in clients:
        client.stop()
    assert_no_errors(clients)
    with cluster.client(follower) as reader:
        assert_counted_once(clients, int(reader.get("counter") or 0))
    # On a busy machine the log may be compacted again before it has caught up, and another snapshot comes.
    eventually(lambda: len(state_numbers(cluster, follower)) == 1, what="the state before is gone")
    assert state_numbers(cluster, follower) != ["1"]
    eventually(lambda: not pictures(cluster), what="nothing is kept to be sent")


def test_kills_during_the_transfer_cost_nothing_but_time(make_cluster: ClusterFactory) -> None:
    """The receiver is killed, then the sender, each at another point of the transfer, several times."""
    cluster = make_cluster(settings=SLOW_TRANSFER).start()
    follower = cluster.followers()[0]
    values = left_behind(cluster, follower)
    for part in (0, 300_000, 1_500_000):
        begun = transfers_begun(cluster, follower)
        cluster.launch(follower)
        eventually(lambda begun=begun: transfers_begun(cluster, follower) > begun)  # type: ignore[misc]
        eventually(lambda part=part: arriving_bytes(cluster, follower) >= part)  # type: ignore[misc]
        cluster.kill(follower)
        assert len(state_numbers(cluster, follower)) <= 2
    begun = transfers_begun(cluster, follower)
    cluster.launch(follower)
    eventually(lambda: transfers_begun(cluster, follower) > begun)
    for _ in range(2):
        eventually(lambda: arriving_bytes(cluster, follower) >= 300_000, what="some of it is there")
        sender = cluster.leader(among=cluster.others(follower))
        cluster.kill(sender)
        cluster.start(sender)
    cluster.wait_ready(follower)
    eventually(lambda: caught_up(cluster, follower), what="the follower caught up")
    assert_serves(cluster, follower, values)
    eventually(lambda: len(state_numbers(cluster, follower)) == 1, what="the state before is gone")
    cluster.kill(*cluster.living())
    cluster.start()
    for node_id in cluster.nodes:
        assert_serves(cluster, node_id, values)


def test_the_log_stays_bounded_under_an_endless_load(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=CUT_OFTEN).start()
    leader = cluster.leader()

    def is_short(node_id: int) -> bool:
        """A flush and the space of what is cut take their time, and are made good by later writes."""
        fill(cluster, leader, "same", 200)
        status = cluster.status(node_id)
        size = bytes_in((cluster.nodes[node_id].data / "raft").iterdir())
        return bool(status["last_index"] - status["first_index"] < 500 and size < 48 << 20)

    for _ in range(8):
        fill(cluster, leader, "same", 2000)
        for node_id in cluster.nodes:
            eventually(lambda node_id=node_id: is_short(node_id), what=f"a short log on node {node_id}")  # type: ignore[misc]
    assert cluster.status(leader)["last_index"] > 800, "none of it was cut"


def test_a_node_restarts_from_a_compacted_log(make_cluster: ClusterFactory) -> None:
    cluster = make_cluster(settings=CUT_OFTEN).start()
    values = fill(cluster, cluster.leader(), "key", 750, 4000)
    write_until_cut(cluster, cluster.leader(), 1)
    # Nobody is behind then, so that none of them needs another one's state.
    eventually(lambda: len({cluster.status(each)["applied_index"] for each in cluster.nodes}) == 1)
    cluster.kill(*cluster.nodes)
    for node in cluster.nodes.values():  # What a crash may have left.
        (node.data / "state" / "7").mkdir()
        (node.data / "checkpoint" / "3").mkdir(parents=True)
    cluster.start()
    for node_id in cluster.nodes:
        assert_serves(cluster, node_id, values)
        assert state_numbers(cluster, node_id) == ["1"]
        assert not list((cluster.nodes[node_id].data / "checkpoint").iterdir())


def test_each_command_counts_once_across_the_installation_of_a_snapshot(make_cluster: ClusterFactory) -> None:
    """A follower with clients is paused until it needs a snapshot; their commands are under way meanwhile."""
    # Little waits in the socket of a paused follower, so it needs a snapshot.
    few_appends = {"raft": {"inflight_appends_max": 4}, "client": {"request_timeout_ms": 50_000}}
    cluster = make_cluster(settings=merged(CUT_OFTEN, few_appends)).start()
    follower = cluster.followers()[0]
    clients = [Incrementer(cluster, "counter", follower) for _ in range(8)]
    ended: list[Incrementer] = []  # By a reply that was lost.
    for _ in range(3):
        progress(clients, 20)
        cluster.pause(follower)
        fill(cluster, cluster.leader(), "missed", 4000)
        write_until_cut(cluster, cluster.leader(), cluster.status(cluster.leader())["last_index"])
        replies = [len(client.replies) for client in clients]
        cluster.resume(follower)
        eventually(lambda: caught_up(cluster, follower), what="the follower caught up")
        for client, before in zip(clients, replies, strict=True):
            eventually(lambda client=client, before=before: client.errors or len(client.replies) > before)  # type: ignore[misc]
        for place, client in enumerate(clients):
            if client.errors:
                assert all(" TIMEOUT " in each for each in client.errors)
                client.unknown += 1
                ended.append(client)
                clients[place] = Incrementer(cluster, "counter", follower)
    for client in clients:
        client.stop()
    assert_no_errors(clients)
    with cluster.client(follower) as reader:
        final = int(reader.get("counter") or 0)
    assert_counted_once([*clients, *ended], final)
    # A reply that was lost is one of a command that was executed, so nothing is left open.
    acknowledged = sum(len(client.replies) for client in [*clients, *ended])
    assert final == acknowledged + len(ended)
    assert cluster.log_text(follower).count("installed a snapshot") >= 3


def test_the_flush_of_a_full_write_buffer_keeps_the_log_for_a_node_that_is_away(
    make_cluster: ClusterFactory,
) -> None:
    settings = {"storage": {"state_write_buffer_bytes": 2 << 20}, "raft": {"keep_entries": 5}}
    cluster = make_cluster(settings=settings).start()
    leader = cluster.leader()
    before = cluster.status(leader)["first_index"]
    cluster.kill(cluster.followers()[0])
    values = fill(cluster, leader, "key", 8000)
    with cluster.client(leader) as client:
        assert client.info("raft")["raft_snapshot_last_idx"] > 20
    assert cluster.status(leader)["first_index"] == before
    cluster.kill(leader)
    cluster.start(leader)
    assert_serves(cluster, leader, values)


def test_an_operator_compacts_the_log_and_sees_what_is_kept(cluster: Cluster) -> None:
    leader = cluster.leader()
    values = fill(cluster, leader, "key", 100)
    flushes = 0
    with cluster.client(leader, protocol=3, decode_responses=True) as client:
        before = client.info("raft")

        def is_cut() -> bool:
            """What a follower has not confirmed yet is kept for it."""
            nonlocal flushes
            assert client.execute_command("RAFT.SNAPSHOT NOW") == "OK"
            flushes += 1
            return bool(client.info("raft")["raft_log_entries"] <= 5)

        eventually(is_cut, what="the log is cut")
        after = client.info("raft")
        (state,) = client.execute_command("RAFT.SNAPSHOT LIST")
    assert before["raft_log_entries"] > 5
    assert after["raft_snapshots_created"] >= before["raft_snapshots_created"] + flushes
    assert state["index"] == after["raft_snapshot_last_idx"] >= before["raft_last_applied_index"]
    assert (state["id"], state["term"], state["sent_to"]) == (1, after["raft_snapshot_last_term"], [])
    assert state["size"] == after["raft_snapshot_size"] > 0
    counted = cluster.http(leader, "/metrics")[1].partition("\nrespraft_state_flush_seconds_count ")[2]
    assert float(counted.split()[0]) >= flushes, "the node also flushes by itself"
    follower = cluster.followers()[0]
    cluster.kill(follower)
    has = cluster.status(leader)["last_index"]

    def is_cut_without_it(node_id: int) -> bool:
        """For an election timeout the follower counts as connected, and what it needs is kept."""
        with cluster.client(node_id) as client:
            client.set("last", "one")
            client.execute_command("RAFT.SNAPSHOT NOW")
        return bool(cluster.status(node_id)["first_index"] > has + 1)

    for node_id in cluster.living():
        eventually(lambda node_id=node_id: is_cut_without_it(node_id))  # type: ignore[misc]
    cluster.start(follower)
    with cluster.client(follower) as client:
        assert client.get("last") == b"one"
        assert client.info("raft")["raft_snapshots_received"] == 1
    assert_serves(cluster, follower, values)
