"""The log writer on a real log: on the event loop while the disk is fast, otherwise on its thread."""

import asyncio
import threading
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import pytest

from respraft.node.log_writer import AT_ONCE_S, SKIP_MAX, SLOW_WRITE_S, AtOnce, StoreWriter
from respraft.raft.message import Entry, HardState, InstallSnapshot, SnapshotPoint
from respraft.raft.ready import LogWrite
from respraft.storage.interface import LogStore
from respraft.storage.log import open_log
from respraft.testing import content, entries

QUICK_S, SLOW_S = AT_ONCE_S / 2, AT_ONCE_S * 2


@pytest.fixture
def log(tmp_path: Path) -> Iterator[LogStore]:
    store = open_log(tmp_path, 3, "demo")
    yield store
    store.close()


def a_write(number: int, new: list[Entry] | None = None) -> LogWrite:
    return LogWrite(number, HardState(1, 3, 0), [] if new is None else new, [])


def decisions_on_a_slow_disk(decides: AtOnce, count: int) -> list[bool]:
    """For `count` writes: does the loop wait? The disk is slow each time."""
    decisions = []
    for number in range(count):
        at_once = decides.next(a_write(number))
        decisions.append(at_once)
        if at_once:
            decides.took(SLOW_S)
    return decisions


def test_the_loop_always_waits_for_a_fast_disk() -> None:
    decides = AtOnce()
    for number in range(100):
        assert decides.next(a_write(number))
        decides.took(QUICK_S)


def test_the_loop_waits_for_a_slow_disk_less_and_less_often() -> None:
    decisions = decisions_on_a_slow_disk(AtOnce(), 2000)
    waited = [place for place, at_once in enumerate(decisions) if at_once]
    gaps = [later - earlier - 1 for earlier, later in pairwise(waited)]
    assert gaps[:5] == [1, 3, 7, 15, 31]
    assert max(gaps) == SKIP_MAX


def test_the_loop_waits_again_when_the_disk_is_fast_again() -> None:
    decides = AtOnce()
    decisions_on_a_slow_disk(decides, 12)  # The last write sends the next seven to the thread.
    while not decides.next(a_write(1)):
        pass
    decides.took(QUICK_S)
    assert all(decides.next(a_write(number)) for number in range(10))


def test_the_loop_waits_only_once_for_a_disk_that_would_delay_heartbeats() -> None:
    decides = AtOnce()
    decides.took(2 * SLOW_WRITE_S)
    for number in range(2 * SKIP_MAX):
        assert not decides.next(a_write(number))
        decides.took_on_thread(2 * SLOW_WRITE_S)
    assert not decides.next(a_write(1))
    decides.took_on_thread(QUICK_S)
    assert decides.next(a_write(2))


def test_installing_a_snapshot_is_done_on_the_thread() -> None:
    """This write removes the whole log and its files, which takes long on any disk."""
    install = InstallSnapshot(1, SnapshotPoint(5, 1, 1), b"", 2, None)
    assert not AtOnce().next(LogWrite(1, HardState(1, 3, 0), [], [], snapshot=install))


def test_every_write_is_durable_when_it_is_reported(log: LogStore) -> None:
    """With `at_once_s=0.0` every disk is too slow, so some writes are on the loop and some on the thread."""

    async def scenario() -> list[bool]:
        reported: asyncio.Queue[int] = asyncio.Queue()
        loop, die = asyncio.get_running_loop(), threading.Event().set
        writer = StoreWriter(loop, log, die=die, at_once_s=0.0, slow_write_s=3600.0)
        writer.start(lambda number, took_s: reported.put_nowait(number))
        decisions = []
        for number in range(1, 9):
            took_s = writer.begin(a_write(number, entries(number, number)))
            decisions.append(took_s is not None)
            if took_s is None:
                assert await reported.get() == number
            assert content(log) == entries(1, number)
        writer.stop()
        assert reported.empty()
        return decisions

    assert asyncio.run(scenario()) == [True, False, True, False, False, False, True, False]


@pytest.mark.parametrize("at_once", [True, False])
def test_no_write_follows_a_failed_write(log: LogStore, at_once: bool) -> None:
    async def scenario() -> None:
        reported: list[int] = []
        died = asyncio.Event()
        loop = asyncio.get_running_loop()
        writer = StoreWriter(loop, log, die=lambda: loop.call_soon_threadsafe(died.set), at_once_s=0.0)
        writer.start(lambda number, took_s: reported.append(number))
        if not at_once:
            assert writer.begin(a_write(1, entries(1, 1))) is not None, "the next write is on the thread"
        assert writer.begin(a_write(2, entries(5, 5))) is None, "it fails: there is a gap before entry 5"
        await died.wait()
        writer.stop()
        assert reported == []

    asyncio.run(scenario())
    assert log.last_index() == (0 if at_once else 1)


def test_a_writer_can_be_stopped_without_a_start(log: LogStore) -> None:
    async def scenario() -> None:
        StoreWriter(asyncio.get_running_loop(), log, die=threading.Event().set).stop()

    asyncio.run(scenario())
