"""The maps in memory: each has one owner and one exit, and their bytes agree with a recount."""

import random

import pytest

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.rows.ordered_map import end_of
from respraft.keyspace.rows.record import ELEMENTS, ORDERS, VALUES
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.support.tally import check_tally

NOON = 1_700_000_000_000
LARGE = "x" * 5000
TOO_MUCH_WORK = "SRANDMEMBER set -1000000"


def words(line):
    return line.encode().split()


class Node:
    """A machine whose tally is recounted behind each entry."""

    def __init__(self, **sizes):
        self.store = MemoryStateStore()
        self.machine = KeyspaceMachine(self.store, lookup=lookup, **sizes)
        self.machine.use_level(3)
        self.index = 0
        self.apply([REFUSE_LONG_COMMANDS])

    @property
    def keyspace(self):
        return self.machine._keyspace

    def apply(self, commands):
        self.index += 1
        replies = self.machine.apply(CommittedBatch(self.index, NOON, commands))
        self.machine.commit({})
        check_tally(self.keyspace)
        return replies

    def run(self, *lines):
        return self.apply([words(line) for line in lines])

    def run_and_undo(self, *lines):
        """Run commands in a transaction that fails as a whole at its end."""
        commands = [words(line) for line in (*lines, "SADD set a", TOO_MUCH_WORK)]
        (reply,) = self.apply([encode_transaction(commands, [0] * len(commands))])
        assert isinstance(reply, ReplyError)

    def restart(self):
        self.machine.flush()
        self.machine.restore(self.store)

    def rows_of_large_values(self):
        self.machine.flush()
        return [key for kind in (ELEMENTS, ORDERS, VALUES) for key in self.store.keys(kind, end_of(kind))]


def test_deleted_collections_give_their_memory_back():
    node = Node()
    node.run(f"RPUSH list {LARGE}", "LPOP list")
    before = node.keyspace.cache.read_bytes
    for _ in range(50):
        node.run(f"RPUSH list {LARGE}", "LPOP list")
    assert node.keyspace.cache.read_bytes == before


def test_flushall_gives_the_memory_of_the_read_cache_back():
    node = Node()
    node.run(f"RPUSH list {LARGE}", "SET string 1")
    node.restart()
    node.run("LINDEX list 0", "GET string")
    assert node.keyspace.cache.read_bytes > len(LARGE)
    node.run("FLUSHALL")
    assert node.keyspace.cache.read_bytes < 1000


def test_an_undone_creation_leaves_no_map():
    node = Node()
    node.run_and_undo(f"RPUSH list {LARGE}")
    assert not node.keyspace.databases[0].collections


def test_a_stale_map_does_not_evict_the_open_one_of_its_prefix():
    node = Node()
    node.run(f"RPUSH list {LARGE}")
    node.machine.flush()
    database = node.keyspace.databases[0]
    stale = database.rows(1)
    database.evict(stale)
    node.run("RPUSH list second")
    assert stale.get(b"missing") is None
    database.evict(stale)
    check_tally(node.keyspace)
    assert node.run("LRANGE list 0 -1") == [[LARGE.encode(), b"second"]]


def test_a_deleted_collection_is_not_kept_for_its_last_write():
    node = Node()
    node.run(f"RPUSH list {LARGE}")
    node.machine.flush()
    node.run("RPUSH list more", "DEL list")
    for _ in range(3):
        node.run("SET string 1")
        node.machine.flush()
    assert list(node.keyspace.cache._written) == [node.keyspace.databases[0].records]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (["XGROUP CREATE key group $ MKSTREAM"], []),
        (["XADD key 1 field value", "XGROUP CREATE key group 0"], []),
        (["SETBIT key 100000 0"], ["SETBIT key 1 1"]),
        ([f"SET key {LARGE}"], []),
        ([f"RPUSH key {LARGE}"], []),
    ],
    ids=["empty stream", "stream", "bitmap without rows", "string", "list"],
)
def test_a_batch_of_sets_after_a_restart_deletes_the_rows_of_what_it_replaces(before, after):
    node = Node()
    node.run(*before)
    node.restart()
    node.run(*after, "GET other")
    assert node.rows_of_large_values()
    node.run(*[f"SET other{number} 1" for number in range(20)], "SET key 1")
    assert node.rows_of_large_values() == []


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_evictions_flushes_and_undone_transactions_change_no_reply_and_no_row(seed):
    rng = random.Random(seed)
    plain, tiny = Node(), Node(read_bytes_max=rng.choice([0, 3000, 20_000]), changed_bytes_max=50_000)
    lines = [
        f"RPUSH @ {LARGE}",
        "RPUSH @ small",
        "LPOP @",
        "LMOVE @ @ LEFT RIGHT",
        "LTRIM @ 0 0",
        "LRANGE @ 0 -1",
        "DEL @",
        "RENAME @ @",
        "COPY @ @ REPLACE",
        "FLUSHDB",
    ]

    def some():
        chosen = rng.choices(lines, [8, *[2] * 8, 1], k=rng.randrange(1, 6))
        return [
            " ".join(rng.choice("abc") if word == "@" else word for word in line.split()) for line in chosen
        ]

    for _ in range(150):
        entry = some()
        if rng.random() < 0.3:
            plain.run_and_undo(*entry)
            tiny.run_and_undo(*entry)
        else:
            assert repr(tiny.run(*entry)) == repr(plain.run(*entry))
        if rng.random() < 0.2:
            rng.choice([tiny.restart, tiny.machine.flush])()
    assert tiny.machine.digest() == plain.machine.digest()
