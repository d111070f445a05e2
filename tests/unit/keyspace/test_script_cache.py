"""Scripts of SCRIPT LOAD stay, and those of EVAL are forgotten when there are many later ones."""

from collections.abc import Callable
from concurrent.futures import Future
from typing import Final

import pytest

from respraft.keyspace.generations import ROW_OVERHEAD_BYTES
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.script_cache import Scripts
from respraft.storage.state_batches import Step
from respraft.storage.state_memory import MemoryStateStore

GENERATION_BYTES_MAX: Final = 10 * ROW_OVERHEAD_BYTES
"""Ten short scripts."""


@pytest.fixture
def kept() -> Scripts:
    return Scripts(Keyspace(MemoryStateStore()).scripts._data, GENERATION_BYTES_MAX)


def test_scripts_of_eval_are_forgotten_and_others_stay(kept: Scripts) -> None:
    assert kept.load(b"loaded", b"text", 1)
    for number in range(100):
        kept.note(b"%d" % number, b"sent", number)
        kept.note(b"used", b"often", number)
    found = [number for number in range(100) if kept.get(b"%d" % number)]
    assert found == list(range(found[0], 100))
    assert 10 <= len(found) <= 20
    assert kept.get(b"used") == b"often"
    assert kept.get(b"loaded") == b"text"


def test_a_script_of_eval_stays_after_it_was_loaded(kept: Scripts) -> None:
    kept.note(b"name", b"text", 1)
    assert kept.load(b"name", b"text", 2)
    for number in range(100):
        kept.note(b"%d" % number, b"sent", number)
    assert kept.get(b"name") == b"text"


def test_loaded_scripts_have_a_limit() -> None:
    kept = Scripts(Keyspace(MemoryStateStore()).scripts._data, loaded_bytes_max=3 * ROW_OVERHEAD_BYTES)
    assert kept.load(b"a", b"text", 1)
    assert kept.load(b"b", b"text", 1)
    assert kept.load(b"b", b"text", 1)
    assert not kept.load(b"c", b"text", 1)
    kept.clear()
    assert kept.load(b"c", b"text", 1)
    assert kept.get(b"a") is None


class Slow(MemoryStateStore):
    """Writes later, if `held` is a list."""

    held: list[tuple[Callable[[], Step], Future[None]]] | None = None

    def begin_write_down(self, build: Callable[[], Step]) -> Future[None]:
        if self.held is None:
            return super().begin_write_down(build)
        done: Future[None] = Future()
        self.held.append((build, done))
        return done


def test_deleted_scripts_are_gone_while_the_store_still_has_them() -> None:
    store = Slow()
    keyspace = Keyspace(store)
    keyspace.scripts.load(b"loaded", b"text", 1)
    keyspace.scripts.note(b"sent", b"text", 2)
    keyspace.flusher.begin_flush()()
    store.held = []
    keyspace.scripts.clear()
    keyspace.flusher.begin_flush()
    assert keyspace.scripts.get(b"loaded") is None
    assert keyspace.scripts.get(b"sent") is None
    keyspace.scripts.note(b"sent", b"text", 3)
    keyspace.flusher.begin_flush()
    held, store.held = store.held, None
    for build, done in held:
        store.write_down(build())
        done.set_result(None)
    assert keyspace.scripts.get(b"loaded") is None
    assert Keyspace(store).scripts.get(b"sent") == b"text"
