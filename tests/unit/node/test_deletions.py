"""A start or a tool never deletes data that the node cannot replace."""

import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from respraft.backup.new_cluster import Founder, refound
from respraft.cli.node import recover, repair
from respraft.commands.registry import lookup
from respraft.config import Config, NodeConfig
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.node import ConsensusNode
from respraft.storage.interface import LogStore, StartRefused
from respraft.storage.log import open_log
from respraft.storage.log_memory import MemoryLog
from tests.unit.node.test_startup import CONFIG
from tests.unit.storage.test_damage import snapshot, truncate
from tests.unit.storage.test_state_copy import opened


@pytest.fixture
def config(tmp_path: Path) -> Config:
    """Of a node whose only state is `state/2`, as after a restore or a snapshot."""
    data = tmp_path / "data"
    with closing(open_log(data, 1, "test")) as log, opened(data / "state" / "2") as store:
        refound(log, store, 2, Founder(1, CONFIG.peer.listen, CONFIG.client.listen))
    return replace(CONFIG, node=NodeConfig(id=1, data_dir=data))


def start(config: Config, log: LogStore | None = None) -> None:
    ConsensusNode(config, lambda store: KeyspaceMachine(store, lookup=lookup), log_store=log).close()


def lose_log(data: Path) -> None:
    shutil.rmtree(data / "raft")
    (data / "log.mark").unlink()


def tables(data: Path) -> set[bytes]:
    return {path.read_bytes() for path in data.rglob("*.sst") if path.parent.name != "raft"}


def check_refused(config: Config, words: str) -> None:
    """Check that no start deletes a table file, and that the repair which they name sets all aside."""
    data = config.node.data_dir
    before = tables(data)
    for _ in range(2):
        with pytest.raises(StartRefused, match=f"(?s){words}.*repair --rejoin"):
            start(config)
    repair.rejoin(config, contacts=["127.0.0.1:7002"])
    assert tables(next(data.glob("set-aside-*"))) == before != set()


@pytest.mark.parametrize("place", ["state/1", "state/2", "checkpoint/1", "worker/1/state"])
def test_a_state_without_a_log_is_refused(config: Config, place: str) -> None:
    data = config.node.data_dir
    lose_log(data)
    (data / place).parent.mkdir(parents=True, exist_ok=True)
    (data / "state" / "2").rename(data / place)
    before = snapshot(data)
    for opening in (start, recover.look):
        with pytest.raises(StartRefused, match=f"{place}.* no Raft log"):
            opening(config)
    assert snapshot(data) == before
    check_refused(config, "no Raft log")


def test_a_log_from_before_the_state_is_refused(config: Config, tmp_path: Path) -> None:
    data = config.node.data_dir
    lose_log(data)
    open_log(tmp_path / "older", 1, "test").close()
    shutil.copytree(tmp_path / "older", data, dirs_exist_ok=True)
    check_refused(config, "state/1.*state/2")


def test_an_empty_log_of_the_library_is_refused(config: Config) -> None:
    lose_log(config.node.data_dir)
    with pytest.raises(StartRefused, match="state/2"):
        start(config, MemoryLog())
    assert tables(config.node.data_dir)


def test_a_state_that_has_lost_its_file_current_is_refused(config: Config) -> None:
    """RocksDB would create a new database, and delete the files that it does not know."""
    (config.node.data_dir / "state" / "2" / "CURRENT").unlink()
    check_refused(config, "CURRENT is missing")


def test_a_state_whose_manifest_ends_early_is_refused(config: Config) -> None:
    """RocksDB would go back to an earlier state, and delete the later files."""
    manifest = next(config.node.data_dir.glob("state/2/MANIFEST-*"))
    truncate(manifest, manifest.stat().st_size - manifest.read_bytes().index(b"mapplied"))
    check_refused(config, "do not belong together")


def test_a_start_removes_other_states_but_the_last_one_that_has_begun_to_arrive(config: Config) -> None:
    states = config.node.data_dir / "state"
    for number in ("1", "3", "4"):
        shutil.copytree(states / "2", states / number)
    start(config)
    assert sorted(path.name for path in states.iterdir()) == ["2", "4"]
