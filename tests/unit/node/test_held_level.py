"""A node does not start where a hold keeps the cluster below the live level, and changes nothing there."""

from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest

from respraft.compat import LIVE_LEVEL_MIN
from respraft.config import Config
from respraft.node.held_level import check_hold
from respraft.raft.message import KIND_NORMAL, Entry, HardState
from respraft.replica.payload import level_payload
from respraft.storage.interface import StartRefused
from respraft.storage.log import open_log
from respraft.storage.rejoin import REJOIN_NOTE, Rejoin
from tests.unit.replica.cluster import Cluster


def holding(level: int, directory: Path) -> Config:
    config = Cluster(1, form=False).config(1)
    node, cluster = replace(config.node, data_dir=directory), replace(config.cluster, feature_level_max=level)
    return replace(config, node=node, cluster=cluster)


def log_a_raise(level: int, directory: Path) -> None:
    with closing(open_log(directory, 1, "test")) as log:
        entry = Entry(index=1, term=1, time_ms=1, kind=KIND_NORMAL, payload=level_payload(level))
        log.append(HardState(1, 1, 1), [entry])


def files(directory: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_cluster_that_is_held_below_the_live_level_is_refused_unchanged(tmp_path):
    log_a_raise(LIVE_LEVEL_MIN - 1, tmp_path)
    before = files(tmp_path)
    with pytest.raises(StartRefused, match=f"has feature level {LIVE_LEVEL_MIN - 1}, .* Confirm first"):
        check_hold(holding(LIVE_LEVEL_MIN - 1, tmp_path))
    assert files(tmp_path) == before


@pytest.mark.parametrize("held", [0, LIVE_LEVEL_MIN])
def test_old_data_without_such_a_hold_starts(held, tmp_path):
    log_a_raise(2, tmp_path)
    check_hold(holding(held, tmp_path))


def test_a_hold_is_harmless_if_only_the_log_has_the_raise(tmp_path):
    log_a_raise(LIVE_LEVEL_MIN, tmp_path)
    check_hold(holding(LIVE_LEVEL_MIN - 1, tmp_path))


def test_a_new_cluster_cannot_be_held_below_the_live_level(tmp_path):
    with pytest.raises(StartRefused, match="Remove the setting, or raise it"):
        check_hold(holding(LIVE_LEVEL_MIN - 1, tmp_path))


@pytest.mark.parametrize("is_repaired", [False, True])
def test_an_empty_node_joins_with_a_hold_that_is_left_over(is_repaired, tmp_path):
    config, contact = holding(LIVE_LEVEL_MIN - 1, tmp_path), "127.0.0.1:7002"
    if is_repaired:
        open_log(tmp_path, 0, "test", replaces=1).close()
        REJOIN_NOTE.write(tmp_path, Rejoin(1, "127.0.0.1:7101", "127.0.0.1:7001", [contact], ""))
    else:
        config = replace(config, cluster=replace(config.cluster, join=(contact,)))
    check_hold(config)


def test_a_log_outside_the_data_directory_tells_the_level(tmp_path):
    config = holding(LIVE_LEVEL_MIN - 1, tmp_path / "data")
    for level in (LIVE_LEVEL_MIN - 1, LIVE_LEVEL_MIN):
        log_a_raise(level, tmp_path / str(level))
        refusal = (
            pytest.raises(StartRefused, match="Confirm first") if level < LIVE_LEVEL_MIN else nullcontext()
        )
        with closing(open_log(tmp_path / str(level), 1, "test")) as log, refusal:
            check_hold(config, log)
