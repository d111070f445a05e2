"""What a node takes over from the worker of a long write: effects, statistics and a checksum."""

import logging
from itertools import count
from typing import Final

import pytest

from respraft.commands.registry import lookup
from respraft.engine import calls
from respraft.engine.budget import FIRST_TRY_WORK_MAX
from respraft.engine.catalog.definition import Args
from respraft.engine.effect_types import KeyEffect, Message
from respraft.engine.effects import KEY_READS, LIST_EVENT, MESSAGE, SHARD_MESSAGE, STRING_EVENT
from respraft.engine.long.commands import SHOWN_CALLS_MAX, Code, code_in, error_of
from respraft.engine.long.packed_effects import PACK_EFFECTS
from respraft.engine.multi import encode_transaction
from respraft.engine.outcomes import Observed
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.cache import STALE_BYTES_MAX
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.row_cache import EVICTED_AT_ONCE
from respraft.replica.state_machine import CommittedBatch, Kept, LongWrite, TooLong, Verdict
from respraft.resp.replies import OK, RESP2, encode
from respraft.storage.state_memory import MemoryStateStore
from tests.support.tally import check_tally, recount_changes

NOON_MS: Final = 1_700_000_000_000


def script(text: str) -> Args:
    return [b"EVAL", text.encode(), b"0"]


def transaction(*commands: Args) -> Args:
    return encode_transaction(commands, [0] * len(commands))


def write_of(command: Args) -> LongWrite:
    return LongWrite(9, NOON_MS, command, 0, 0, lambda _fingerprint: {})


def keep(machine: KeyspaceMachine, command: Args) -> Kept:
    return machine.begin_long(write_of(command)).keep()


def new_machine(store: MemoryStateStore | None = None) -> KeyspaceMachine:
    machine = KeyspaceMachine(store or MemoryStateStore(), lookup=lookup)
    machine.use_level(3)
    return machine


def calls_of(machine: KeyspaceMachine) -> dict[str, tuple[int, int]]:
    return {name: (each.calls + each.untimed, each.failed) for name, each in machine.meter.usage().items()}


@pytest.fixture
def machine() -> KeyspaceMachine:
    return new_machine()


def test_the_effects_are_those_that_are_wanted_at_the_end(machine: KeyspaceMachine) -> None:
    text = "redis.call('SET', 'k', 1) redis.call('LPUSH', 'l', 1) redis.call('PUBLISH', 'c', 'hi')"
    run = machine.begin_long(write_of(script(text)))
    machine.want_effects(LIST_EVENT | MESSAGE)
    assert run.keep().effects == [
        KeyEffect(LIST_EVENT, "lpush", b"l", 0, 9 << 20),
        Message(MESSAGE, b"c", b"hi", 9 << 20),
    ]


def test_many_effects_stay_packed_and_unwanted_ones_are_dropped(machine: KeyspaceMachine) -> None:
    command = script(f"for i = 1, {3 * PACK_EFFECTS} do redis.call('SET', i, 1) end")
    assert keep(machine, command).effects == []
    machine.want_effects(STRING_EVENT)
    packs = keep(machine, command).effects
    assert len(packs) == 3
    assert [each.key for pack in packs for each in pack.unpack()] == [
        b"%d" % number for number in range(1, 3 * PACK_EFFECTS + 1)
    ]


def test_publish_in_a_transaction_counts_the_subscribers_that_the_node_knows(
    machine: KeyspaceMachine,
) -> None:
    machine.count_receivers(
        lambda kind, channel: {(MESSAGE, b"c"): 2, (SHARD_MESSAGE, b"c"): 5}[kind, channel]
    )
    lines = (b"PUBLISH c a", b"INCR k", b"spublish c b", b"PUBLISH c c")
    assert keep(machine, transaction(*[line.split() for line in lines])).reply == [2, 1, 5, 2]


def test_publish_is_counted_in_a_reply_that_the_worker_encodes(machine: KeyspaceMachine) -> None:
    machine.count_receivers(lambda _kind, _channel: 7)
    many = script("local t = {} for i = 1, 100000 do t[i] = i end return t")
    publish = [b"PUBLISH", b"c", b"a"]
    data = encode(keep(machine, transaction(publish, many, publish)).reply, RESP2)
    assert data.startswith(b"*3\r\n:7\r\n*100000\r\n")
    assert data.endswith(b":100000\r\n:7\r\n")


def test_the_reply_says_that_keys_were_read_only_while_clients_track(machine: KeyspaceMachine) -> None:
    command = script("return redis.call('EXISTS', 'k')")
    assert keep(machine, command).reply == 0
    machine.want_effects(KEY_READS)
    outcome = keep(machine, command).reply
    assert isinstance(outcome, Observed)
    assert (outcome.reply, outcome.observations.keys) == (0, {b"k": (0, 0)})


def test_the_first_try_leaves_no_trace(machine: KeyspaceMachine, caplog: pytest.LogCaptureFixture) -> None:
    shown: list[Args] = []
    machine.show_scripts(lambda _database, args: shown.append(args))
    runaway = script("redis.call('SET', 'k', 1) redis.pcall('LPOP', 'k') redis.log(3, 'hi') while 1 do end")
    commands = [[b"DEL", b"k"], transaction([b"INCRBY", b"k", b"x"], runaway), [b"UNLINK", b"k"]]
    assert isinstance(machine.apply(CommittedBatch(1, NOON_MS, commands))[-1], TooLong)
    assert (calls_of(machine), shown, caplog.messages) == ({"del": (1, 0)}, [], [])


def test_the_calls_of_the_worker_are_counted_and_shown(machine: KeyspaceMachine) -> None:
    shown: list[Args] = []
    slow: list[Args] = []
    machine.show_scripts(lambda _database, args: shown.append(args))
    machine.meter.slow_us, machine.meter.on_slow = 0, lambda args, _took_us: slow.append(args)
    text = f"redis.pcall('LPOP', 'k') for i = 1, {SHOWN_CALLS_MAX} do redis.call('INCR', 'k') end"
    command = transaction([b"SET", b"k", b"0"], script(text))
    assert keep(machine, command).reply == [OK, None]
    assert calls_of(machine) == {
        "eval": (1, 0),
        "exec": (1, 0),
        "incr": (SHOWN_CALLS_MAX, 0),
        "lpop": (1, 1),
        "set": (1, 0),
    }
    assert shown == [[b"LPOP", b"k"], *[[b"INCR", b"k"]] * (SHOWN_CALLS_MAX - 1)]
    assert slow == [command]
    assert machine.meter.long_commands == {("write", "completed"): 1}


def test_a_dropped_write_is_a_failed_call(machine: KeyspaceMachine, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        machine.drop_long(write_of([b"AS", b"u", *script("secret()")]), Verdict.TIMED_OUT)
    assert calls_of(machine) == {"eval": (1, 1)}
    assert machine.meter.long_commands == {("write", "timed_out"): 1}
    assert "long write EVAL was stopped" in caplog.text
    assert "secret" not in caplog.text


def test_the_fingerprint_shows_other_rows_behind_the_same_reply() -> None:
    fingerprints = []
    for element in (b"a", b"a", b"b"):
        machine = new_machine()
        machine.apply(CommittedBatch(1, NOON_MS, [[b"RPUSH", b"l", element]]))
        machine.commit({})
        kept = keep(machine, [b"COPY", b"l", b"copy"])
        assert kept.reply == 1
        fingerprints.append(kept.fingerprint)
    assert fingerprints[0] == fingerprints[1] != fingerprints[2]


def test_the_node_keeps_its_lua_state_and_what_it_knows_of_scripts(machine: KeyspaceMachine) -> None:
    reader = script("return 1")
    machine.apply(CommittedBatch(1, NOON_MS, [reader] * 10))
    machine.commit({})
    keep(machine, [b"SET", b"k", b"v"])
    assert machine.may_only_read(reader)
    assert machine.script_usage().memory_bytes > 0


def test_an_earlier_keyspace_is_freed_in_steps() -> None:
    keyspace = Keyspace(MemoryStateStore())
    records = keyspace.databases[0].records
    records.replace_many({b"%d" % number: b"" for number in range(5 * EVICTED_AT_ONCE)})
    assert len(list(keyspace.cache.release())) >= 5
    assert recount_changes(records) == 0


@pytest.mark.parametrize(
    ("command", "code"),
    [
        ([b"SORT", b"EVAL"], set()),
        ([b"AS", b"u", b"evalsha", b"x", b"0"], {Code.SCRIPT}),
        (b"RAFT.ONCE c 1 raft.if k 0 FCALL f 0".split(), {Code.FUNCTION}),
        (transaction(script("1"), b"AS u RAFT.IF k 0 FCALL_RO f 0".split()), set(Code)),
    ],
)
def test_scripts_are_found_inside_other_commands(command: Args, code: set[Code]) -> None:
    assert code_in(command) == code
    assert ("Script killed by user" in error_of(command, Verdict.KILLED, 0).text) == bool(code)


class Asked(MemoryStateStore):
    """Counts the rows that are looked up."""

    lookups = 0

    def get_many(self, keys: list[bytes]) -> list[bytes | None]:
        self.lookups += len(keys)
        return super().get_many(keys)


@pytest.mark.parametrize(
    ("lines", "values", "lookups"),
    [
        (["SET a new", "DEL b", "SET absent new"], [b"new", None, b"c", b"new"], 3),
        (["SET absent new", "DEL absent", "RENAME a b"], [None, b"a", b"c", None], 2),
        (["FLUSHDB", "SET a new"], [b"new", None, None, None], 4),
        (["SWAPDB 0 1", "SET a new", "SWAPDB 0 1"], [b"a", b"b", b"c", None], 0),
        (["SWAPDB 0 1"], [None] * 4, 4),
        (["SET a new", f"SET {'k' * STALE_BYTES_MAX} 1"], [b"new", b"b", b"c", None], 4),
    ],
    ids=["changed", "renamed", "flushed", "other database", "swapped", "too many"],
)
def test_the_records_that_it_has_not_changed_stay_cached(
    lines: list[str], values: list[bytes | None], lookups: int
) -> None:
    store = Asked()
    machine = new_machine(store)
    machine.apply(CommittedBatch(1, NOON_MS, [b"MSET a a b b c c".split()]))
    machine.commit({})
    machine.flush()
    machine.restore(store)
    reads = [(0, [b"GET", key]) for key in (b"a", b"b", b"c", b"absent")]
    assert machine.read(reads, NOON_MS, NOON_MS) == [b"a", b"b", b"c", None]
    keep(machine, transaction(*[line.encode().split() for line in lines]))
    check_tally(machine._keyspace)
    store.lookups = 0
    assert machine.read(reads, NOON_MS, NOON_MS) == values
    assert store.lookups == lookups


@pytest.mark.parametrize("name", [b"SADD", b"HSET", b"ZADD"])
def test_a_copy_gives_up_without_reading_a_row_only_if_reading_would_end_the_same(name) -> None:
    """Nodes of 0.3.0 read the rows, and must agree on where the entry ends."""
    machine, index = new_machine(), count(1)

    def add(numbers: range) -> None:
        words = [b"%d" % number for number in numbers for _ in range(2)]
        machine.apply(CommittedBatch(next(index), NOON_MS, [[name, b"large", *words]]))

    def steps_of_a_copy() -> int:
        [outcome] = machine.apply(CommittedBatch(next(index), NOON_MS, [[b"COPY", b"large", b"copy"]]))
        assert isinstance(outcome, TooLong)
        return machine._keyspace.budget.steps

    for start in range(0, FIRST_TRY_WORK_MAX, 2000):
        add(range(start, start + 2000))
    assert steps_of_a_copy() > 0
    add(range(-1, 0))
    assert steps_of_a_copy() == 0


def test_a_long_transaction_fetches_all_its_records_in_batches(monkeypatch) -> None:
    machine, keys = new_machine(), [b"%d" % number for number in range(100)]
    machine.apply(CommittedBatch(1, NOON_MS, [[b"SET", key, b"1"] for key in keys]))
    machine.commit({})
    single, get = [], MemoryStateStore.get
    monkeypatch.setattr(calls, "PREFETCH_KEYS_MAX", 30)
    monkeypatch.setattr(MemoryStateStore, "get", lambda store, key: single.append(key) or get(store, key))
    monkeypatch.setattr(MemoryStateStore, "get_many", lambda store, keys: [get(store, key) for key in keys])
    assert keep(machine, transaction(*[[b"DEL", key] for key in keys])).reply == [1] * 100
    assert [key for key in single if key.startswith(b"r\0")] == []
