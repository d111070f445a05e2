"""One node reads the files of its state, and another node writes them."""

import os
import shutil
from collections import namedtuple
from pathlib import Path

import pytest

from respraft.storage.state import RocksStateStore
from respraft.storage.state_directory import StateDirectories
from respraft.storage.state_files import FREE_BYTES_MIN, ArrivingState, StateFiles, reusable_files


def opened(path: Path) -> RocksStateStore:
    return RocksStateStore(path, write_buffer_bytes=1 << 20, block_cache_bytes=1 << 20)


def test_a_copied_state_can_be_opened(tmp_path: Path) -> None:
    store = opened(tmp_path / "a" / "state" / "1")
    puts = {b"%05d" % number: os.urandom(100) for number in range(20_000)}
    store.write(puts)
    sender = StateDirectories(tmp_path / "a")
    store.checkpoint(path := sender.new_checkpoint())
    store.close()

    source = StateFiles(path)
    target = ArrivingState(StateDirectories(tmp_path / "b"), source.sizes())
    for name, size in source.sizes():
        for offset in range(0, size, 100_000):
            piece = source.read(name, offset, min(100_000, size - offset))
            target.write(name, offset, piece, offset + len(piece) == size)
    target.seal()

    arrived = opened(target.path)
    assert dict(arrived.iterate(b"", b"\xff")) == puts
    arrived.close()
    assert target.path == tmp_path / "b" / "state" / "1"


def test_a_checkpoint_contains_files_only(tmp_path: Path) -> None:
    store = opened(tmp_path / "state")
    store.write({b"a": b"1"})
    store.checkpoint(tmp_path / "copy")
    store.close()
    names = [name for name, _ in StateFiles(tmp_path / "copy").sizes()]
    assert sorted(names) == sorted(path.name for path in (tmp_path / "copy").iterdir())
    assert "CURRENT" in names
    assert any(name.endswith(".sst") for name in names)


def test_a_state_that_is_too_large_for_the_disk_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    usage = namedtuple("usage", "free")
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage(300 << 20))
    with pytest.raises(OSError, match="314572800 bytes are free"):
        ArrivingState(StateDirectories(tmp_path), [("a", 100 << 20)])
    assert list((tmp_path / "state").iterdir()) == []


def test_a_discarded_state_is_removed(tmp_path: Path) -> None:
    target = ArrivingState(StateDirectories(tmp_path), [("a", 3), ("empty", 0)])
    target.write("a", 0, b"xy", False)
    assert sorted(path.name for path in target.path.iterdir()) == ["a", "empty"]
    target.discard()
    target.discard()
    assert not target.path.exists()


def test_kept_files_count_as_space_and_all_others_go(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    states = StateDirectories(tmp_path)
    states.free_bytes()
    number, path = states.new_state()
    for name in ("1.sst", "2.blob", "3.sst", "CURRENT"):
        (path / name).write_bytes(b"x" * 1000)
    os.link(path / "3.sst", tmp_path / "copy")
    (path / "4.sst").symlink_to(path / "1.sst")
    kept = reusable_files(path)
    assert kept == {"1.sst": 1000, "2.blob": 1000}
    monkeypatch.setattr(shutil, "disk_usage", lambda _: namedtuple("usage", "free")(FREE_BYTES_MIN + 516))
    state = ArrivingState(states, [("1.sst", 1000), ("2.blob", 1500), ("CURRENT", 16)], number, kept)
    assert dict(StateFiles(state.path).sizes()) == {**kept, "CURRENT": 0}
    assert states.numbered() == [path]
