"""Machines that apply the same entries agree on replies, charges and rows, whatever else each of them does.

Each twin has its own cache sizes, flushes, restarts, listeners and reads, and divides entries in its own way.
"""

import random

import pytest

from respraft.commands.registry import lookup
from respraft.engine import budget as limits
from respraft.engine.calls import by_columns
from respraft.engine.catalog.definition import Kind
from respraft.engine.effects import ALL_EFFECTS, LIST_EVENT, NEW_EVENT, STRING_EVENT
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace import keyspace
from respraft.keyspace.rows import budget
from respraft.keyspace.rows import ordered_map as rows
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.replies import RESP3, encode
from respraft.storage.state_memory import MemoryStateStore
from respraft.storage.state_thread import ThreadedStateStore
from tests.simulation.all_types import DATABASES, WORDS, draw_command
from tests.support.long_commands import REFUSE_LONG_COMMANDS, entry_left
from tests.support.small_limits import rows_soon
from tests.support.tally import check_tally
from tests.unit.commands.test_stream_options import AHEAD, draw_lines
from tests.unit.storage.by_hand import ByHand

NOON = 1_700_000_000_000
ENTRIES = 150
KEYS = [key.encode() for key in WORDS["any"]]

SCRIPT = b"""
local at, replies = 1, {}
while at < #ARGV do
    local last = at + tonumber(ARGV[at])
    replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, last))
    at = last + 1
end
return replies"""

READS = [
    "DUMP @",
    "GET @",
    "LRANGE @ 0 -1",
    "HGETALL @",
    "SMEMBERS @",
    "ZRANGE @ 0 -1",
    "XRANGE @ - +",
    "MEMORY USAGE @",
    "KEYS *",
    "SCAN 0",
    "RANDOMKEY",
]


def draw_read(rng):
    return [rng.choice(KEYS) if word == "@" else word.encode() for word in rng.choice(READS).split()]


def draw_one(rng):
    """Return any command. Some members and values become large."""
    if rng.random() < 0.15:
        return draw_read(rng)
    sizes = {b"m1": 150, b"m2": 2500, b"x": 5000}
    return [word * sizes.get(word, 1) for word in draw_command(rng)]


def draw_alike(rng):
    """Return calls that form a batch, or pushes with their pops."""
    if rng.random() < 0.3:
        key = rng.choice([b"queue", b"list1"])
        return [[b"RPUSH", key, b"x" * rng.choice([1, 3000])], [b"BLPOP", key, b"0"]] * rng.randint(1, 5)
    name, *options = rng.choice([[b"SET"], [b"SET", b"PX", b"30"], [b"INCR"]])
    values = [[]] if name == b"INCR" else [[b"1"], [b"1"], [b"x" * 5000]]
    return [[name, rng.choice(KEYS), *rng.choice(values), *options] for _ in range(rng.randint(8, 16))]


def draw_entry(rng, database):
    commands = []
    for _ in range(rng.randint(1, 4)):
        some = draw_alike(rng) if rng.random() < 0.1 else [draw_one(rng) for _ in range(rng.randint(1, 12))]
        route = rng.random()
        if route < 0.3:
            words = [word for command in some for word in (b"%d" % len(command), *command)]
            some = [[b"EVAL", SCRIPT, b"0", *words], *[draw_one(rng) for _ in range(rng.randint(0, 3))]]
        if 0.15 < route < 0.6:
            some += [[b"SRANDMEMBER", b"set1", b"-1000000"]] * (rng.random() < 0.3)  # Undoes all of it.
            some = [encode_transaction(some, [database] * len(some))]
        commands += [
            each for each in some if lookup(each[0]) is None or lookup(each[0]).kind is not Kind.READ
        ]
    return commands


class Twin:
    """A machine. Without `rng`, it does nothing but apply entries."""

    def __init__(self, rng=None):
        self.rng = rng
        self.thread = ByHand()
        self.store = ThreadedStateStore(MemoryStateStore(), self.thread)
        sizes = {}
        if rng is not None:
            sizes = {name: rng.choice([0, 5000, 100_000]) for name in ("read_bytes_max", "changed_bytes_max")}
        self.machine = KeyspaceMachine(self.store, lookup=lookup, rng=random.Random(0), **sizes)
        self.machine.use_level(3)
        self.machine.apply(CommittedBatch(0, NOON, [REFUSE_LONG_COMMANDS]))
        self.machine.commit({})

    def apply(self, index, time_ms, commands, database):
        """Return the replies of the writes, and what the entry has been charged."""
        rng, machine = self.rng, self.machine
        reads = []
        if rng is not None:
            self.disturb(time_ms, database)
            places = sorted(rng.randint(0, len(commands)) for _ in range(rng.choice([0, 0, 1, 9])))
            reads = [(place, database, draw_read(rng)) for place in places]
            commands = by_columns(commands) if rng.random() < 0.5 else commands
        replies = machine.apply(CommittedBatch(index, time_ms, commands, [database] * len(commands), reads))
        of_reads = {place + before for before, (place, _, _) in enumerate(reads)}
        charges = entry_left(machine._executor.budget), machine._keyspace.written_bytes
        machine.expire(index, time_ms)
        machine.commit({})
        check_tally(machine._keyspace)
        return [encode(reply, RESP3) for at, reply in enumerate(replies) if at not in of_reads], charges

    def disturb(self, time_ms, database):
        rng, machine = self.rng, self.machine
        machine.want_effects(rng.choice([0, 0, LIST_EVENT, STRING_EVENT, ALL_EFFECTS | NEW_EVENT]))
        machine.read([(database, draw_read(rng)) for _ in range(rng.randint(1, 4))], time_ms, time_ms)
        if rng.random() < 0.2:
            machine.begin_flush()
            machine.age_cache()
        while self.thread.tasks and rng.random() < 0.5:
            self.thread.step()
        if rng.random() < 0.1:
            machine.flush()
            machine.restore(self.store)


def run_twins(seed, patch):
    rng = random.Random(seed)
    for module, name, value in (
        (limits, "COMMAND_BYTES_MAX", rng.choice([60_000, 1 << 20])),
        (limits, "ENTRY_BYTES_MAX", rng.choice([150_000, 1 << 20])),
        (limits, "ENTRY_WORK_MAX", rng.choice([300, 100_000])),
        (budget, "LARGE_ROW_BYTES", 3000),
        (rows, "LARGE_ROW_BYTES", 3000),
        (rows, "SMALL_ROW_BYTES", rng.choice([1, 256])),
        (budget, "PINNED_BYTES_MAX", 12_000),
        (keyspace, "PINNED_BYTES_MAX", 12_000),
    ):
        patch(module, name, value)
    plain, *others = Twin(), Twin(random.Random(seed + 1)), Twin(random.Random(seed + 2))
    time_ms = NOON
    for index in range(1, ENTRIES):
        time_ms += rng.choice([0, 1, 15, 100])
        database = rng.choice(DATABASES)
        entry = index, time_ms, draw_entry(rng, database), database
        expected = plain.apply(*entry)
        assert not any(b"internal error" in reply for reply in expected[0])
        for twin in others:
            assert twin.apply(*entry) == expected, index
    assert len({twin.machine.digest() for twin in (plain, *others)}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(0, 18, 3))
def test_twins_agree(seed, monkeypatch):
    with rows_soon():
        run_twins(seed, monkeypatch.setattr)


@pytest.mark.parametrize("walk", [[b"SCAN", b"0"], [b"RANDOMKEY"]])
def test_a_walk_over_keys_is_charged_the_same_after_a_restart(walk):
    """Only a restart shows a node that its first deadline is gone."""
    twins = Twin(), Twin()
    for twin in twins:
        twin.apply(1, NOON, [[b"SET", b"key", b"1", b"PX", b"10"], [b"PERSIST", b"key"]], 0)
    twins[1].machine.flush()
    twins[1].machine.restore(twins[1].store)
    first, second = (twin.apply(2, NOON + 20, [encode_transaction([walk], [0])], 0) for twin in twins)
    assert first == second


@pytest.mark.slow
def test_twins_agree_on_the_newer_options_of_streams():
    rng = random.Random(0)
    plain, *others = Twin(), Twin(random.Random(1)), Twin(random.Random(2))
    lines = ["CONFIG SET stream-node-max-entries 3", f"XADD s {AHEAD}-0 a b", "XCFGSET s IDMP-DURATION 1"]
    lines += ["XGROUP CREATE s g 0", "XGROUP CREATE s h 0"]
    added = 0
    for index in range(1, 400):
        commands = [line.encode().split() for line in lines]
        commands = [each for each in commands if lookup(each[0]).kind is not Kind.READ]
        if index > 1 and rng.random() < 0.1:  # All of it is undone.
            commands += [[b"SADD", b"set", b"x"], [b"SRANDMEMBER", b"set", b"-100000000"]]
            commands = [encode_transaction(commands, [0] * len(commands))]
        entry = index, NOON + 50 * index, commands, 0
        expected = plain.apply(*entry)
        assert not any(b"internal error" in reply for reply in expected[0])
        assert [twin.apply(*entry) for twin in others] == [expected] * 2, index
        added = max([added, *[int(reply.partition(b"-")[2]) for reply in expected[0] if reply[:1] == b"$"]])
        lines = [line for _ in range(4) for line in draw_lines(rng, added) if not line.startswith("XINFO")]
    assert added > 100 and len({twin.machine.digest() for twin in (plain, *others)}) == 1
