"""While the disk of a node is nearly full, all nodes refuse the same commands."""

import pytest

from respraft.commands.registry import lookup
from respraft.engine.disk_full import LASTS_MS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.commands.keyspace import Keyspace


@pytest.fixture
def keyspace() -> Keyspace:
    """Return a keyspace with one key, while node 2 has little room."""
    keyspace = Keyspace()
    keyspace("SET old x")
    assert keyspace.apply([b"SHORTAGE", b"BEGIN", b"2"]) == OK
    return keyspace


@pytest.mark.parametrize(
    "line",
    ["SET new x", "LPUSH l a", "RAFT.ONCE me 1 SET new x", "EVAL \"return redis.call('set','a',1)\" 0"],
)
def test_commands_that_add_data_are_refused(keyspace: Keyspace, line: str) -> None:
    reply = keyspace(line)
    assert isinstance(reply, ReplyError)
    assert "the disk of node 2 is nearly full" in reply.text
    assert keyspace("DBSIZE") == 1


def test_a_refusal_counts_as_a_failed_call_of_its_command(keyspace: Keyspace) -> None:
    for line in ("SET new x", "XGROUP CREATE s g 0", "EVAL \"return redis.pcall('lpush','l',1)\" 0"):
        keyspace(line)
    failed = {name: each.failed for name, each in keyspace.machine.meter.usage().items() if each.failed}
    assert failed == {"set": 1, "xgroup|create": 1, "lpush": 1, "eval": 1}


def test_reads_and_deletions_go_on(keyspace: Keyspace) -> None:
    assert keyspace("GET old") == b"x"
    assert keyspace("EXPIRE old 100") == 1
    assert keyspace("RAFT.ONCE me 1 DEL old") == 1


def test_disk_full_ends_when_the_node_says_so(keyspace: Keyspace) -> None:
    keyspace.apply([b"SHORTAGE", b"BEGIN", b"3"])
    keyspace.apply([b"SHORTAGE", b"END", b"2"])
    assert isinstance(keyspace("SET new x"), ReplyError)
    keyspace.apply([b"SHORTAGE", b"END", b"3"])
    assert keyspace("SET new x") == OK


def test_disk_full_outlasts_a_restart(keyspace: Keyspace) -> None:
    keyspace.restart()
    assert "the disk of node 2 is nearly full" in keyspace.refusal("SET new x")


def test_an_entry_does_not_search_the_store_for_reports_if_there_are_none() -> None:
    searched = []

    class Store(MemoryStateStore):
        def keys(self, low, *args, **options):
            searched.append(low)
            return super().keys(low, *args, **options)

    machine = KeyspaceMachine(Store(), lookup=lookup)
    assert searched
    searched.clear()
    assert machine.apply(1, 1, [[b"SET", b"new", b"x"]], [], []) == [OK]
    assert searched == []


def test_disk_full_of_a_node_that_is_gone_ends_by_itself(keyspace: Keyspace) -> None:
    keyspace.now_ms += LASTS_MS - 1
    assert isinstance(keyspace("SET new x"), ReplyError)
    keyspace.now_ms += 1
    assert keyspace("SET new x") == OK
