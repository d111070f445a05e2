"""A node starts from the log and the state in its data directory, if they belong together."""

import random
from pathlib import Path

import pytest

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.config import ClientConfig, ClusterConfig, Config, HttpConfig, NodeConfig, PeerConfig
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.startup import STATE_FORMAT, check_format, start_replica
from respraft.raft.message import KIND_NORMAL, Entry, HardState
from respraft.replica.applier import META_LEVEL, Applier
from respraft.replica.proposer import Proposer
from respraft.replica.turn import ReplicaCounters, Samples
from respraft.storage.interface import StartRefused
from respraft.storage.state_memory import MemoryStateStore
from tests.simulation.log_disk import LogDisk, open_disk_log

CONFIG = Config(
    node=NodeConfig(id=1, data_dir=Path("data/node-1")),
    client=ClientConfig(listen="127.0.0.1:7001"),
    peer=PeerConfig(listen="127.0.0.1:7101"),
    http=HttpConfig(listen="127.0.0.1:7201"),
    cluster=ClusterConfig(id="test"),
)


def machine_at(index: int) -> KeyspaceMachine:
    """A machine that has applied `index` empty entries."""
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
    proposer = Proposer(1, 1, client=CONFIG.client, raft=CONFIG.raft, deliver=lambda session, payloads: None)
    applier = Applier(node_id=1, machine=machine, proposer=proposer, counters=ReplicaCounters())
    if index:
        entries = [Entry(i, 1, i, KIND_NORMAL, b"") for i in range(1, index + 1)]
        applier.apply(entries, 0.0, Samples([], [], []))
    return machine


@pytest.mark.parametrize("applied", [0, 1, 3])
def test_entries_after_the_last_flush_are_replayed(applied: int) -> None:
    log = open_disk_log(LogDisk(), 1, "test", incarnation=7)
    log.append(HardState(1, 0, 3), [Entry(i, 1, i, KIND_NORMAL, b"") for i in range(1, 4)])
    replica = start_replica(CONFIG, log, machine_at(applied))
    replica.observe(1.0, 1)
    replica.take_output()
    assert replica.finish_turn().applied == 3 - applied
    assert replica.status().applied_index == 3


def test_a_new_state_gets_the_current_format() -> None:
    store = MemoryStateStore()
    for _ in range(2):
        check_format(store, Path("state/1"))
    assert store.get(b"mformat") == b"%d" % STATE_FORMAT


def test_a_state_of_a_newer_version_is_refused() -> None:
    store = MemoryStateStore()
    store.write({b"mformat": b"%d" % (STATE_FORMAT + 1)})
    versions = f"has format {STATE_FORMAT + 1}, .* up to {STATE_FORMAT}"
    with pytest.raises(StartRefused, match=rf"state/1: it {versions}.*Start this node with that version"):
        check_format(store, Path("state/1"))


def test_a_state_that_is_newer_than_the_log_is_refused() -> None:
    log = open_disk_log(LogDisk(), 1, "test", incarnation=7)
    with pytest.raises(StartRefused, match=r"ends at entry 3, .* holds entries 1 to 0.*repair --rejoin"):
        start_replica(CONFIG, log, machine_at(3))


def test_a_state_with_a_higher_feature_level_is_refused() -> None:
    log = open_disk_log(LogDisk(), 1, "test", incarnation=7)
    machine = machine_at(0)
    machine.commit({META_LEVEL: b"%d" % (FEATURE_LEVEL + 1)})
    with pytest.raises(StartRefused, match=rf"uses feature level {FEATURE_LEVEL + 1}, .* newer release"):
        start_replica(CONFIG, log, machine)
