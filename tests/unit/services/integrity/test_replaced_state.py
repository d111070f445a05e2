"""A node that compares its state while a snapshot replaces it."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import Future
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec

from respraft.config import StorageConfig
from respraft.replica.answer import Refusal
from respraft.replica.membership.conf_change import AddMember, RemoveMember
from respraft.resp.replies import OK
from respraft.runtime.jobs import Jobs, Runner, until
from respraft.services.integrity.consistency_check import ConsistencyCheck, Digest
from respraft.storage.state_directory import is_marked_wrong, mark_wrong
from respraft.storage.state_interface import StoreSize
from tests.unit.replica.cluster import Cluster, Node
from tests.unit.replica.membership.test_membership import member


class Standin:
    """The parts of a node that `ConsistencyCheck` uses, without network and files of its own."""

    def __init__(self, node: Node, data_dir: Path) -> None:
        self.node_id = node.id
        self.replica = node.replica
        self.driver = SimpleNamespace(wake=lambda: None)
        self.states = SimpleNamespace(installing=False, send=lambda _peer: None)
        self.config = SimpleNamespace(node=SimpleNamespace(data_dir=data_dir), storage=StorageConfig())
        self.state_size = StoreSize


def test_a_state_that_another_one_has_replaced_is_not_judged(tmp_path: Path) -> None:
    cluster = Cluster()
    cluster.ask(1, "SET key value")
    leader, node = cluster.leader(), cluster.followers()[0]
    told: list[Digest] = []
    scans: list[Future[Iterator[tuple[bytes, bytes]]]] = []

    def scan(_low: bytes) -> Future[Iterator[tuple[bytes, bytes]]]:
        scans.append(Future())
        return scans[-1]

    async def run() -> None:
        news = asyncio.Event()

        def tell(_peer: int, notice: bytes) -> None:
            told.append(msgspec.msgpack.decode(notice, type=Digest))
            news.set()

        comparing = ConsistencyCheck(cast(Any, Standin(node, tmp_path)), send=tell, scan=scan)
        leader.replica.snapshots.propose_comparison()
        cluster.settle()
        cluster.advance(50)
        scans[0].set_result(iter([(b"row", b"wrong")]))
        await news.wait()
        first = told[0]
        node.replica.give_up_state()
        assert cluster.install(node, cluster.take_snapshot(leader, node.id))
        cluster.settle()
        for other in {1, 2, 3} - {node.id}:
            comparing.on_bus_message(
                other, msgspec.msgpack.encode(Digest(first.version, first.index, b"right"))
            )
        assert not node.replica.status().state_is_wrong
        await comparing.stop()

    asyncio.run(run())


def test_a_defect_on_the_thread_fails_the_job_and_the_next_comparison_works(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr("respraft.services.integrity.consistency_check.CHECK_S", 0.001)
    cluster, told, broken, whole = Cluster(), [], Future(), Future()
    cluster.ask(1, "SET key value")
    broken.set_exception(KeyError("lost"))
    whole.set_result(iter([(b"row", b"right")]))
    leader, scans = cluster.leader(), [whole, broken]

    async def run() -> None:
        check = ConsistencyCheck(
            Standin(leader, tmp_path), send=lambda _peer, data: told.append(data), scan=lambda _: scans.pop()
        )
        check.start(Jobs(runner := Runner(None), check.name))
        for awaited in (runner.failed, lambda: told):
            assert not told
            leader.replica.snapshots.propose_comparison()
            cluster.settle()
            await asyncio.wait_for(until(awaited, 0.001), 60)
        await check.stop()

    asyncio.run(run())
    assert "KeyError: 'lost'" in caplog.text


def test_the_only_voter_keeps_its_state_because_no_other_node_can_lead(tmp_path: Path) -> None:
    cluster = Cluster(1)
    cluster.newcomer(2)
    cluster.change(1, AddMember(member(2, voter=False)))
    node = cluster.nodes[1]
    configuration = node.core.configuration
    assert configuration is not None
    assert configuration.ids() == {1, 2}
    mark_wrong(tmp_path)

    async def run() -> None:
        standin = cast(Any, Standin(node, tmp_path))
        ConsistencyCheck(standin, send=lambda _peer, _notice: None, scan=lambda _: Future())._remember()

    asyncio.run(run())
    assert not node.replica.status().state_is_wrong
    assert not is_marked_wrong(tmp_path)


def test_a_node_that_becomes_the_only_voter_keeps_its_wrong_state(tmp_path: Path) -> None:
    cluster = Cluster()
    cluster.ask(1, "SET key value")
    leader, (node, other) = cluster.leader(), cluster.followers()
    node.replica.give_up_state()
    cluster.change(leader.id, RemoveMember(other.id))
    cluster.change(leader.id, RemoveMember(leader.id))
    cluster.until(lambda: node.core.leader == node.id)
    assert cluster.ask(node.id, "GET key") == [Refusal.LOADING]

    async def run() -> None:
        comparing = ConsistencyCheck(
            cast(Any, Standin(node, tmp_path)), send=lambda _peer, _notice: None, scan=lambda _: Future()
        )
        comparing.start(jobs := Jobs(Runner(None), "check"))
        await asyncio.sleep(0)
        jobs.cancel()

    asyncio.run(run())
    cluster.settle()
    assert cluster.ask(node.id, "GET key", "SET key new", "GET key") == [b"value", OK, b"new"]
