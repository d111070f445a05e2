"""Flushes of the state, and snapshots that are sent to peers."""

import asyncio
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import pytest

from respraft.config import RaftConfig
from respraft.node.snapshots import StateThread
from respraft.node.transfers import KEPT_S, Interrupted
from respraft.peer.snapshot_transfer import Offer
from respraft.raft.message import Index, NodeId
from respraft.replica.retention import Retention
from respraft.storage import pacing
from respraft.storage.interface import StorageFailed
from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import StateDirectories


class Surroundings:
    """Replica, machine, driver and network of a `StateThread`."""

    def __init__(self, store: RocksStateStore) -> None:
        self.applied_index, self.first_index = 100, 1
        self.opening: list[NodeId] = []  # Peers that have received the snapshot and not installed it yet.
        self.links = 1
        self.looks = 0  # Calls of `status`.
        self.begun: list[tuple[NodeId, Index]] = []
        self.ended: list[NodeId] = []
        self.offers: dict[NodeId, Offer] = {}
        self.arrived: dict[NodeId, asyncio.Event] = {}
        self.events: list[str] = []
        retention = Retention(RaftConfig(), 0)
        self.learners: list[int] = []
        self.membership = SimpleNamespace(learners=lambda: self.learners)
        self.snapshots = SimpleNamespace(retention=retention, obstacle=retention.obstacle)
        self._store = store
        self._changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()

    def status(self) -> Any:
        self.looks += 1
        self._changed.set()
        peers = [
            SimpleNamespace(id=peer, snapshot=True, match_index=0, hint_index=0) for peer in self.opening
        ]
        raft = SimpleNamespace(term=4, first_index=self.first_index, peers=peers)
        return SimpleNamespace(applied_index=self.applied_index, raft=raft, state_is_wrong=False)

    def links_to(self, peer: NodeId) -> int:
        return self.links

    def begin_flush(self) -> Callable[[], None]:
        return self._store.flush

    def snapshot_begun(self, peer: NodeId, index: Index) -> None:
        self.begun.append((peer, index))

    def snapshot_ended(self, peer: NodeId) -> None:
        self.ended.append(peer)
        self._changed.set()

    def flushed(self) -> None:
        self.events.append("flushed")
        self._changed.set()

    def die(self) -> None:
        """Record the failure. Called on the thread."""
        self.events.append("died")
        self._loop.call_soon_threadsafe(self._changed.set)

    async def send_snapshot(
        self, to: NodeId, offer: Offer, read: Callable[[str, int, int], bytes], progress
    ) -> None:
        assert [len(read(name, 0, size)) for name, size in offer.files] == [size for _, size in offer.files]
        self.offers[to] = offer
        self.arrived[to] = asyncio.Event()
        self._changed.set()
        await self.arrived[to].wait()

    async def until(self, condition: Callable[[], bool]) -> None:
        async with asyncio.timeout(20):
            while not condition():
                self._changed.clear()
                await self._changed.wait()


def checkpoints(path: Path) -> list[Path]:
    return list(path.glob("checkpoint/*"))


async def with_states(path: Path, test: Callable[[StateThread, Surroundings], Any]) -> None:
    directories = StateDirectories(path)
    store = RocksStateStore(directories.path(1), write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)
    store.write({b"a": b"1"})
    surroundings = Surroundings(store)
    states = StateThread(
        node_id=1,
        replica=cast(Any, surroundings),
        machine=cast(Any, surroundings),
        store=store,
        number=1,
        directories=directories,
        network=lambda: cast(Any, surroundings),
        open_store=lambda number: store,
        replaced=lambda _: None,
        die=surroundings.die,
    )
    states.start(cast(Any, surroundings))
    await test(states, surroundings)
    states.stop()
    await states.close()
    store.close()
    assert checkpoints(path) == []


def test_a_voter_does_not_get_the_old_snapshot_that_a_learner_is_copying(tmp_path: Path) -> None:
    async def test(states: StateThread, surroundings: Surroundings) -> None:
        surroundings.learners.append(2)
        states.send(2)
        await surroundings.until(lambda: 2 in surroundings.offers)
        surroundings.applied_index = 150
        states.send(3)
        await surroundings.until(lambda: 3 in surroundings.offers)
        assert surroundings.begun == [(2, 100), (3, 150)]

    asyncio.run(with_states(tmp_path, test))


def test_all_peers_that_need_a_snapshot_get_the_same_one(tmp_path: Path) -> None:
    async def test(states: StateThread, surroundings: Surroundings) -> None:
        states.send(2)
        await surroundings.until(lambda: 2 in surroundings.offers)
        surroundings.applied_index = 150
        states.send(3)
        await surroundings.until(lambda: 3 in surroundings.offers)
        assert surroundings.offers[2] == surroundings.offers[3]
        assert surroundings.begun == [(2, 100), (3, 100)], "the log is kept from the end of the snapshot on"
        surroundings.arrived[2].set()
        await surroundings.until(lambda: surroundings.ended == [2])
        states.send(4)  # The transfer to node 3 is still in progress.
        await surroundings.until(lambda: 4 in surroundings.offers)
        assert surroundings.offers[4] == surroundings.offers[2]
        for peer in (3, 4):
            surroundings.arrived[peer].set()
        await surroundings.until(lambda: len(surroundings.ended) == 3)
        states.send(2)
        await surroundings.until(lambda: len(surroundings.begun) == 4)
        assert surroundings.begun[-1] == (2, 150), "the old snapshot was removed after its last transfer"
        await surroundings.until(lambda: surroundings.offers[2] != surroundings.offers[3])
        surroundings.arrived[2].set()
        await surroundings.until(lambda: len(surroundings.ended) == 4)

    asyncio.run(with_states(tmp_path, test))


def test_a_new_snapshot_is_taken_if_the_log_does_not_reach_back_to_the_last_one(tmp_path: Path) -> None:
    async def test(states: StateThread, surroundings: Surroundings) -> None:
        states.send(2)
        await surroundings.until(lambda: 2 in surroundings.offers)
        surroundings.applied_index, surroundings.first_index = 150, 102
        states.send(3)
        await surroundings.until(lambda: 3 in surroundings.offers)
        assert surroundings.offers[2].snapshot != surroundings.offers[3].snapshot
        assert surroundings.begun == [(2, 100), (3, 150)]
        for peer in (3, 2):
            surroundings.arrived[peer].set()
        await surroundings.until(lambda: len(surroundings.ended) == 2)

    asyncio.run(with_states(tmp_path, test))


def test_a_failed_flush_is_not_reported(tmp_path: Path) -> None:
    async def test(states: StateThread, surroundings: Surroundings) -> None:
        def fail() -> None:
            raise StorageFailed("no space")

        states.flush(fail)
        states.flush(lambda: None)
        await surroundings.until(lambda: len(surroundings.events) == 2)
        assert surroundings.events == ["died", "flushed"]

    asyncio.run(with_states(tmp_path, test))


def test_a_transfer_ends_when_the_peer_has_installed_the_snapshot(tmp_path: Path) -> None:
    async def test(states: StateThread, surroundings: Surroundings) -> None:
        surroundings.opening.append(2)
        states.send(2)
        await surroundings.until(lambda: 2 in surroundings.offers)
        surroundings.arrived[2].set()
        looks = surroundings.looks  # The first look at the status begins the wait, the others may end it.
        await surroundings.until(lambda: surroundings.looks >= looks + 3 or surroundings.ended != [])
        assert surroundings.ended == [], "the peer has not installed the snapshot yet"
        surroundings.opening.clear()
        await surroundings.until(lambda: surroundings.ended == [2])

    asyncio.run(with_states(tmp_path, test))


@pytest.mark.parametrize("waiter", ["stop", "received snapshot"])
def test_a_flush_does_not_rest_while_something_waits_behind_it(tmp_path, monkeypatch, waiter) -> None:
    monkeypatch.setattr(pacing, "_expected", set())
    hurried: list[bool] = []

    def resting_flush() -> None:
        end_s = time.monotonic() + 5
        while not pacing._expected and time.monotonic() < end_s:
            time.sleep(0.001)
        hurried.append(bool(pacing._expected))

    async def test(states: StateThread, surroundings: Surroundings) -> None:
        states.flush(resting_flush)
        if waiter == "received snapshot":
            await states._on_thread(lambda: None)
            assert hurried == [True]

    asyncio.run(with_states(tmp_path, test))
    assert hurried == [True] and not pacing._expected


@pytest.mark.parametrize(
    ("facts", "reason"),
    [
        ({}, ""),
        ({"applied_index": 100}, "caught up"),
        ({"applied_index": 100, "state_is_wrong": True}, ""),
        ({"removed": True}, "removed"),
        ({"is_disk_short": True}, "free_bytes_min"),
        ({"now_s": KEPT_S}, "no node has sent"),
    ],
)
def test_the_files_of_an_interrupted_transfer_stay_only_while_they_can_help(
    facts: dict[str, Any], reason: str
) -> None:
    usual = {"applied_index": 99, "state_is_wrong": False, "removed": False, "is_disk_short": False}
    node: Any = SimpleNamespace(**{**usual, "now_s": KEPT_S - 1, **facts})
    found = Interrupted(2, 100, 0.0).why_over(node, node.now_s, is_disk_short=node.is_disk_short)
    assert reason in found and bool(reason) == bool(found)
