"""The thread of a state store makes changes in their order, and none after a failed one."""

import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from respraft.storage.interface import StorageFailed
from respraft.storage.state_batches import Block, Step
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.unit.storage.by_hand import ByHand
from tests.unit.storage.steps import step_of


class Failing(MemoryStateStore):
    """Its first write fails."""

    writes = 0

    def write_down(self, step: Step) -> None:
        self.writes += 1
        if self.writes == 1:
            raise StorageFailed("no space")
        super().write_down(step)


class Slow(MemoryStateStore):
    """Its writes wait for `go_on`."""

    def __init__(self) -> None:
        super().__init__()
        self.begun, self.go_on = threading.Event(), threading.Event()

    def write_down(self, step: Step) -> None:
        self.begun.set()
        assert self.go_on.wait(60)
        super().write_down(step)


def everything(store: MemoryStateStore) -> dict[bytes, bytes]:
    return dict(store.iterate(b"", b"\xff"))


def test_changes_are_built_and_written_in_their_order() -> None:
    below, thread, built = MemoryStateStore(), ByHand(), []
    store = ThreadedStateStore(below, thread)

    def build(number: int) -> Step:
        built.append(number)
        return step_of({b"a": b"%d" % number})

    futures = [store.begin_write_down(partial(build, number)) for number in range(3)]
    assert not built
    thread.step()
    assert (built, everything(below)) == ([0], {b"a": b"0"})
    futures[2].result()
    assert (built, everything(below)) == ([0, 1, 2], {b"a": b"2"})


def test_a_finished_change_is_durable() -> None:
    below = MemoryStateStore()
    store = ThreadedStateStore(below, ByHand())
    store.begin_write_down(lambda: step_of({b"a": b"1"})).result()
    store.begin_write_down(lambda: step_of({b"a": b"2"}))
    below.crash()
    assert everything(below) == {b"a": b"1"}


@pytest.mark.parametrize("act", ["flush", "close"])
def test_flush_and_close_wait_for_earlier_changes(act: str) -> None:
    below = MemoryStateStore()
    store = ThreadedStateStore(below, ByHand())
    store.begin_write_down(lambda: step_of({b"a": b"1"}))
    getattr(store, act)()
    assert everything(below) == {b"a": b"1"}


def test_a_checkpoint_contains_earlier_changes() -> None:
    below = MemoryStateStore()
    store = ThreadedStateStore(below, ByHand())
    store.begin_write_down(lambda: step_of({b"a": b"1"}))
    store.checkpoint(Path("copy"))
    assert everything(MemoryStateStore.loaded(below.checkpoints[Path("copy")])) == {b"a": b"1"}


def test_reads_do_not_wait_for_a_change() -> None:
    below = Slow()
    below.write({b"a": b"1"})
    store = ThreadedStateStore(below)
    step = store.begin_write_down(lambda: step_of({b"a": b"2"}))
    assert below.begun.wait(60)
    assert store.get(b"a") == b"1"
    assert store.get_many([b"a", b"b"]) == [b"1", None]
    assert list(store.keys(b"", b"z")) == [b"a"]
    below.go_on.set()
    step.result()
    assert store.get(b"a") == b"2"
    store.close()


def test_nothing_is_written_after_a_failed_change() -> None:
    below = Failing()
    store = ThreadedStateStore(below, ByHand())
    first = store.begin_write_down(lambda: step_of({b"a": b"1"}))
    second = store.begin_write_down(lambda: step_of({b"b": b"2"}))
    for future in (first, second):
        with pytest.raises(StorageFailed, match="no space"):
            future.result()
    with pytest.raises(StorageFailed, match="no space"):
        store.flush()
    with pytest.raises(StorageFailed, match="no space"):
        store.checkpoint(Path("copy"))
    with pytest.raises(StorageFailed, match="no space"):
        store.close()
    assert everything(below) == {}, "it would be newer than the missing change"


@pytest.mark.parametrize("error", [MemoryError(), OSError("select"), KeyError(b"a bug")])
@pytest.mark.parametrize("built", [False, True])
def test_any_exception_makes_a_change_fail(error: Exception, built: bool) -> None:
    def rows() -> Iterator[Block]:
        yield [b"a"], [b"1"]
        raise error

    def build() -> Step:
        if not built:
            raise error
        return Step(rows(), (), count=2, size=4)

    below = MemoryStateStore()
    store = ThreadedStateStore(below, ByHand())
    first = store.begin_write_down(build)
    second = store.begin_write_down(lambda: step_of({b"b": b"2"}))
    for future in (first, second):
        with pytest.raises(StorageFailed):
            future.result()
    with pytest.raises(StorageFailed):
        store.flush()
    assert everything(below) == {}, "it would be newer than the missing change"


def test_a_failed_checkpoint_does_no_harm() -> None:
    store = ThreadedStateStore(MemoryStateStore(), ByHand())
    store.checkpoint(Path("copy"))
    with pytest.raises(OSError, match="exists"):
        store.checkpoint(Path("copy"))
    store.flush()
