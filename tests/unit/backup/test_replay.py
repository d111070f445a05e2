"""A replay notices a ruling that the folder of decisions lacks."""

import pytest

from respraft.backup.archive import BadBackup
from respraft.backup.replay import Replay
from respraft.commands.registry import lookup
from respraft.engine.state_machine import KeyspaceMachine
from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica.bad_entries.ruling import Ruling
from respraft.replica.payload import offset_payload, ruling_payload
from respraft.storage.state_memory import MemoryStateStore


def test_a_dropped_entry_is_not_restored_in_silence():
    payloads = [offset_payload(1), ruling_payload(1, Ruling.DROP, None)]
    segments = [[Entry(index, 1, index, KIND_NORMAL, each)] for index, each in enumerate(payloads, 1)]
    replay = Replay(KeyspaceMachine(MemoryStateStore(), lookup=lookup), lambda _after: iter(segments), [])
    assert replay.step(lambda _entry: True) == 1
    with pytest.raises(BadBackup, match="entry 1 was dropped"):
        replay.step(lambda _entry: True)
