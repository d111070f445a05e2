"""Rows on the disk are fetched by threads, or read in slices. Neither changes a reply."""

import random

import pytest

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.foresight import PATIENCE_MS
from respraft.engine.multi import Watched, encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.sample import Sample
from respraft.replica.state_machine import CommittedBatch, ContinueLater
from respraft.resp.replies import checksum
from respraft.storage.disk_waits import DiskWaits
from respraft.storage.read_ahead import ReadAhead
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.support.row_store import RowByRowStore
from tests.unit.storage.by_hand import ByHand


def names(prefix, count=600):
    return [b"%b%d" % (prefix, number) for number in range(count)]


KEYS, LONG_KEYS, STRINGS, DOCUMENTS = names(b"k"), names(b"x" * 300), names(b"long"), names(b"doc")
SCRIPT = b"local n = 0 for _, key in ipairs(%b) do n = n + #redis.pcall('GET', key) end return n"
FAST, SLOW = 1, 100
"""The latency of a disk, as a multiple of the time for a cached row."""


class Disk(RowByRowStore):
    """The first read of a row comes from the disk."""

    def __init__(self):
        super().__init__()
        self.cached, self.reads, self.forgets = set(), 0, False
        self.rows, self.latency = 0, SLOW

    def clock(self):
        """The unit is the time for a cached row."""
        return float(self.rows + self.latency * self.reads)

    def _touch(self, key):
        self.rows += 1
        self.reads += self.forgets or key not in self.cached
        self.cached.add(key)

    def get(self, key):
        if (value := super().get(key)) is not None:
            self._touch(key)
        return value


def opened(store):
    machine = KeyspaceMachine(store, lookup=lookup, rng=random.Random(1), read_bytes_max=0)
    machine.use_level(FEATURE_LEVEL)
    return machine


@pytest.fixture(scope="module")
def disk():
    writes = [
        b"FT.CREATE index PREFIX 1 doc SCHEMA n NUMERIC".split(),
        *[[b"SET", key, b"1"] for key in KEYS + LONG_KEYS],
        *[[b"SET", key, bytes(5000)] for key in STRINGS],
        *[[b"HSET", key, b"n", b"1"] for key in DOCUMENTS],
        [b"HSET", b"hash", *[word for key in KEYS for word in (key, b"1")]],
        [b"ZADD", b"zset", *[word for key in KEYS for word in (b"1", key)]],
        [b"SADD", b"set", *names(b"k", 10_500)],
        [b"RPUSH", b"list", *KEYS],
    ]
    return disk_with(writes)


def disk_with(writes):
    disk = Disk()
    machine = opened(disk)
    for index, write in enumerate(writes, 1):
        machine.apply(CommittedBatch(index, 1, [write]))
        machine.expire(index, 1)
    machine.commit({})
    machine.flush()
    return disk


class Node:
    def __init__(self, disk, latency=SLOW):
        self.disk, self.threads = disk, ByHand()
        ahead = ReadAhead(disk.cached.update, self.threads)
        waits = DiskWaits(None, lambda: disk.reads, disk.clock)
        self.machine = opened(ThreadedStateStore(disk, ByHand(), ahead, waits))
        disk.cached.clear()
        disk.reads, disk.rows, disk.forgets, disk.latency = 0, 0, False, latency
        waits.begin()

    def is_cold(self, commands):
        sample = Sample()
        sample.add_batch(commands, [])
        return self.machine.is_cold(sample.commands)

    def read(self, command):
        """Return the reply, and the reads from the disk in each turn."""
        turns = []
        while True:
            before = self.disk.reads
            [reply] = self.machine.read([(0, command)], 1, 1)
            turns.append(self.disk.reads - before)
            if not isinstance(reply, ContinueLater):
                return reply, turns
            command = reply.command


@pytest.fixture
def node(disk):
    return Node(disk)


FORESEEN = {
    "keys": [[b"DEL", *KEYS]],
    "long keys": [[b"MGET", *LONG_KEYS]],
    "long strings": [[b"MGET", *STRINGS]],
    "pipeline": [[b"INCR", key] for key in KEYS],
    "transaction": [encode_transaction([[b"AS", b"default", b"INCR", key] for key in KEYS], [0] * len(KEYS))],
    "watched": [encode_transaction([], [], [Watched(0, key, 1) for key in KEYS])],
    "wrapped": [[b"RAFT.ONCE", b"client", b"1", b"DEL", *KEYS]],
    "declared": [[b"EVAL", SCRIPT % b"KEYS", b"%d" % len(KEYS), *KEYS]],
    "fields": [[b"HMGET", b"hash", *KEYS]],
    "members": [[b"SADD", b"set", *KEYS]],
    "scores": [[b"ZADD", b"zset", b"1", key] for key in KEYS],
    "documents": [[b"HSET", key, b"n", b"2"] for key in DOCUMENTS],
}


@pytest.mark.parametrize("commands", FORESEEN.values(), ids=FORESEEN)
def test_threads_read_the_rows_that_commands_name(node, commands):
    node.read([b"EXISTS", b"hash", b"set", b"zset"])
    assert node.is_cold(commands)
    fetch = node.machine.fetch([(0, command) for command in commands])
    while not fetch.advance(0):
        node.threads.shutdown()
    assert not node.is_cold(commands)
    assert len(node.machine.apply(CommittedBatch(10_000, 1, commands))) == len(commands)
    assert node.disk.reads < 20 and len(node.disk.cached) >= len(KEYS)


@pytest.mark.parametrize("command", [[], [b"SET"], [b"AS"], [b"EXEC"], [b"EXEC", b"x"], [b"RAFT.ONCE"] * 99])
def test_a_malformed_command_does_not_wait(node, command):
    assert node.machine.fetch([(0, command)]).advance(0)


def test_a_fetch_leaves_a_disk_that_hangs_to_the_event_loop(node):
    fetch = node.machine.fetch([(0, [b"MGET", *KEYS])])
    assert not fetch.advance(0)
    node.threads.step()
    assert not fetch.advance(PATIENCE_MS), "the disk is only slow"
    assert fetch.advance(2 * PATIENCE_MS)


def test_a_fetch_ends_when_a_snapshot_replaces_the_state(node):
    fetch = node.machine.fetch([(0, [b"MGET", *KEYS])])
    node.machine.restore(MemoryStateStore())
    assert fetch.advance(0) and not node.threads.tasks


@pytest.mark.parametrize(
    "command",
    [
        [b"EVAL_RO", SCRIPT % b"ARGV", b"0", *KEYS],
        b"SORT_RO list BY nosort GET *".split(),
        b"SCAN 0 COUNT 1000".split(),
        b"KEYS k*".split(),
        b"SMEMBERS set".split(),
        b"FT.SEARCH index * LIMIT 0 600".split(),
        encode_transaction([[b"GET", b"k1"], [b"HGETALL", b"hash"]], [0, 0]),
    ],
    ids=lambda command: command[0].decode(),
)
def test_other_reads_wait_for_the_disk_in_slices(node, command):
    cold, turns = node.read(command)
    assert max(turns) < 300 < sum(turns)
    assert checksum([cold], 0) == checksum([node.read(command)[0]], 0)


MANY = names(b"k", 4000)
LARGE_READS = [
    *map(bytes.split, [b"XRANGE stream - +", b"XREVRANGE stream + -", b"XREAD STREAMS stream 0"]),
    *map(bytes.split, [b"LRANGE list 0 -1", b"HGETALL hash", b"SMEMBERS set", b"ZRANGE zset 0 -1"]),
    *map(bytes.split, [b"SCAN 0 COUNT 4000", b"HSCAN hash 0 COUNT 4000", b"KEYS *", b"DUMP hash"]),
    *map(bytes.split, [b"SORT_RO set BY nosort GET *", b"FT.SEARCH index * LIMIT 0 4000"]),
    [b"MGET", *MANY],
    [b"EVAL_RO", b"return #redis.call('XRANGE', 'stream', '-', '+')", b"0"],
    encode_transaction([[b"HGETALL", b"hash"], [b"SMEMBERS", b"set"]], [0, 0]),
]


@pytest.fixture(scope="module")
def large_disk():
    writes = [
        b"FT.CREATE index PREFIX 1 doc SCHEMA n NUMERIC".split(),
        [b"MSET", *[word for key in MANY for word in (key, b"1")]],
        [b"HSET", b"hash", *[word for key in MANY for word in (key, b"1")]],
        [b"ZADD", b"zset", *[word for key in MANY for word in (b"1", key)]],
        [b"SADD", b"set", *MANY],
        [b"RPUSH", b"list", *[bytes(4000)] * len(MANY)],
        *[[b"XADD", b"stream", b"*", b"field", bytes(4000)]] * len(MANY),
        *[[b"HSET", b"doc" + key, b"n", b"1"] for key in MANY],
    ]
    return disk_with(writes)


@pytest.mark.parametrize("latency", [FAST, SLOW])
@pytest.mark.parametrize("command", LARGE_READS, ids=lambda command: command[0].decode())
def test_all_tries_of_a_cold_read_cost_in_proportion_to_its_rows(large_disk, command, latency):
    node = Node(large_disk, latency)
    cold, turns = node.read(command)
    all_tries, large_disk.rows = large_disk.clock(), 0
    assert checksum([cold], 0) == checksum([node.read(command)[0]], 0)
    assert all_tries < 3.5 * large_disk.clock() and sum(turns) >= len(MANY) - 1
    assert latency == FAST or max(turns) < 300, "others wait for a slow disk no longer than for one slice"


@pytest.mark.parametrize("rules", [b"~* &* +@all", b"~k* +get +eval_ro"])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_an_interrupted_read_goes_on_with_the_rights_of_its_user(node, rules, in_transaction):
    users = [[b"ACL", b"SETUSER", b"user", b"on", *rules.split()], b"ACL SETUSER default off -@all".split()]
    node.machine.apply(CommittedBatch(10_000, 1, users))
    node.machine.commit({})
    command = [b"AS", b"user", b"EVAL_RO", SCRIPT % b"ARGV", b"0", *KEYS]
    reply, turns = node.read(encode_transaction([command], [0]) if in_transaction else command)
    assert len(turns) > 1 and reply == ([len(KEYS)] if in_transaction else len(KEYS))


def test_a_random_read_needs_the_same_rows_in_each_slice(node):
    assert sum(node.read(b"SRANDMEMBER set 20".split())[1]) < 2500


def test_a_read_ends_although_the_page_cache_keeps_nothing(node):
    node.disk.forgets = True
    assert node.read([b"EVAL_RO", SCRIPT % b"ARGV", b"0", *KEYS])[0] == len(KEYS)


def test_a_run_of_entries_ends_after_many_reads_from_the_disk(node):
    node.machine.apply(CommittedBatch(10_000, 1, [[b"DEL", *KEYS]]))
    assert node.machine.run_is_full()
    node.machine.commit({})
    assert not node.machine.run_is_full()
