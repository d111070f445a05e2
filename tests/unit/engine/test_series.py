"""Batched calls have the same replies and leave the same state as single calls.

Replicas depend on this, because each node forms its own batches.
"""

import random
from itertools import groupby

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.engine.budget import TURN_BYTES_MAX
from respraft.engine.catalog.definition import Args, Definition, Kind
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, GENERIC_EVENT, STRING_EVENT
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.rows.record import INLINE_BYTES_MAX
from respraft.replica.columns import UNIFORM_MIN
from respraft.replica.payload import Body, parse_commands
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import wrong_type
from respraft.resp.replies import RESP3, Reply, encode
from respraft.server.commands.table import COMMANDS
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import entry_left
from tests.unit.commands.keyspace import NOON_MS, Keyspace
from tests.unit.commands.lines.families import FAMILIES

key = st.sampled_from([b"a", b"b", b"c"])
value = st.sampled_from(
    [b"", b"7", b"9223372036854775807", b"x" * INLINE_BYTES_MAX, b"y" * 3 * INLINE_BYTES_MAX]
)
lock = st.integers(0, 200).map(b"%d".__mod__)
amount = st.sampled_from([b"1", b"2", b"100", b"0", b"-1", b"x"])


def calls(*words: bytes | st.SearchStrategy[bytes]) -> st.SearchStrategy[list[Args]]:
    """Neighbours that call the same command."""
    parts = [st.just(word) if isinstance(word, bytes) else word for word in words]
    return st.lists(st.tuples(*parts).map(list), min_size=1, max_size=3 * UNIFORM_MIN)


neighbours = st.one_of(
    calls(b"SET", key, value),
    calls(b"set", key, value, st.sampled_from([b"EX", b"px", b"PXAT", b"NX"]), amount),
    calls(b"SET", lock, value, st.sampled_from([b"NX", b"nx"])),
    calls(b"SET", lock, value, b"NX", b"PX", amount),
    calls(b"SET", lock, value, b"EX", b"1", st.sampled_from([b"NX", b"XX"])),
    calls(b"SETEX", key, amount, value),
    calls(b"PSETEX", key, amount, value),
    calls(b"INCR", key),
    calls(b"APPEND", key, value),
    calls(b"DEL", key),
)
entry = st.lists(neighbours, min_size=1, max_size=4).map(
    lambda parts: [args for each in parts for args in each]
)


def run(
    entries: list[list[Args]], database: int, *, effects: int, with_reads: bool
) -> tuple[list[Reply], bytes]:
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
    machine.want_effects(effects)
    replies: list[Reply] = []
    for index, commands in enumerate(entries, 1):
        databases = [database] * len(commands) if database else []
        decoded, databases = parse_commands(Body(commands, databases, 1 << 20).payload(1, 1))
        reads = [(1, database, [b"PING"])] if with_reads else []
        answers = machine.apply(CommittedBatch(index, NOON_MS + 5 * index, decoded, databases, reads))
        replies += answers[:1] + answers[2:] if with_reads else answers
        machine.commit({})
    return replies, machine.digest()


@given(st.lists(entry, min_size=1, max_size=3), st.sampled_from([0, 3]))
def test_replies_and_state_do_not_depend_on_who_runs_a_call(entries: list[list[Args]], database: int) -> None:
    together = run(entries, database, effects=0, with_reads=False)
    assert run(entries, database, effects=ALL_EFFECTS, with_reads=False) == together
    assert run(entries, database, effects=0, with_reads=True) == together


@given(
    st.lists(neighbours, min_size=1, max_size=3), st.sampled_from([0, 3]), st.sampled_from([0, ALL_EFFECTS])
)
def test_a_transaction_does_not_depend_on_whether_its_commands_are_batched(
    transactions: list[list[Args]], database: int, effects: int
) -> None:
    outcomes = []
    for others in ([], [[b"GET", b"none"]]):  # With another command, they run one by one.
        machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
        machine.want_effects(effects)
        replies: list[Reply] = []
        happened: list[KeyEffect] = []
        for index, commands in enumerate(transactions, 1):
            whole = encode_transaction([*commands, *others], [database] * (len(commands) + len(others)))
            [answers] = machine.apply(
                CommittedBatch(index, NOON_MS + 5 * index, [whole, [b"INCR", b"last"]])
            )[:1]
            assert isinstance(answers, list)
            replies += answers[: len(commands)]
            happened += machine.commit({})
        outcomes.append((replies, happened, machine.digest()))
    assert outcomes[0] == outcomes[1]


@pytest.mark.parametrize(
    "options", [b"NX", b"nx PX 7", b"EX 1 NX", b"NX PX 0", b"PX NX NX", b"NX GET KEEPTTL"]
)
@pytest.mark.parametrize("keys", [b"e f g h", b"e f g e", b"e f g taken", b"e f g expired"])
@pytest.mark.parametrize("level", [2, 3])
def test_locks_in_a_batch_have_the_replies_charges_and_rows_of_single_calls(
    options: bytes, keys: bytes, level: int
) -> None:
    commands = [[b"SET", name, b"v", *options.split()] for name in keys.split()]
    outcomes = []
    for reads in ([], [(1, 0, [b"PING"])]):  # With a read, they run one by one.
        machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
        machine.use_level(level)
        machine.want_effects(STRING_EVENT | GENERIC_EVENT)
        machine.apply(CommittedBatch(1, NOON_MS, [[b"SET", b"taken", b"v"]]))
        if b"expired" in keys:
            machine.apply(CommittedBatch(2, NOON_MS, [[b"SET", b"expired", b"v", b"PX", b"1"]]))
        replies = machine.apply(CommittedBatch(3, NOON_MS + 5, commands, [], reads))
        del replies[1 : 1 + len(reads)]
        outcomes.append((replies, entry_left(machine._executor.budget), machine.commit({}), machine.digest()))
    assert outcomes[0] == outcomes[1]


@pytest.mark.slow
@pytest.mark.parametrize("family", FAMILIES)
@given(data=st.data())
@settings(max_examples=50)
def test_pipelines_of_one_command_do_what_each_command_does(family: str, data: st.DataObject) -> None:
    made_up = data.draw(st.lists(FAMILIES[family], min_size=4, max_size=60))
    lines = sorted(filter(is_for_keys, made_up), key=lambda args: (args[0], len(args)))
    pipelines = [list(alike) for _, alike in groupby(lines, key=lambda args: (args[0], len(args)))]
    outcomes = []
    for columns in (True, False):
        machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
        machine.use_level(FEATURE_LEVEL)
        replies: list[Reply] = []
        for index, commands in enumerate(pipelines, 1):
            writes = [args for args in commands if kind_of(args) is Kind.WRITE]
            batch = parse_commands(Body(writes, (), 1 << 20).payload(1, 1))[0] if columns else writes
            replies += machine.apply(CommittedBatch(index, NOON_MS, batch))
            machine.commit({})
            reads = [(0, args) for args in commands if kind_of(args) is Kind.READ]
            for some in [reads] if columns else [[read] for read in reads]:
                replies += machine.read(some, NOON_MS, NOON_MS) or []
        outcomes.append(([encode(reply, RESP3) for reply in replies], machine.digest()))
    assert outcomes[0] == outcomes[1]


def kind_of(args: Args) -> Kind:
    definition = COMMANDS.check(args)
    assert isinstance(definition, Definition)
    return definition.kind


def is_for_keys(args: Args) -> bool:
    """Tell whether a server would give this command to the machine."""
    definition = COMMANDS.check(args)
    return isinstance(definition, Definition) and definition.kind in (Kind.WRITE, Kind.READ)


@pytest.mark.parametrize("count", [UNIFORM_MIN - 1, 100])
def test_many_gets_return_what_each_returns(count: int) -> None:
    keyspace = Keyspace(other_type=b"other")
    keyspace("SET plain 1")
    keyspace("SET expiring 2 PX 100")
    keyspace("SET expired 3 PX 10")
    keyspace.run([b"SET", b"large", b"4" * 2 * INLINE_BYTES_MAX])
    keyspace.now_ms += 10
    values = {b"plain": b"1", b"expiring": b"2", b"expired": None, b"none": None}
    values |= {b"large": b"4" * 2 * INLINE_BYTES_MAX, b"other": wrong_type()}  # type: ignore[dict-item]
    names = random.Random(0).choices(list(values), k=count)
    replies = keyspace.machine.read([(0, [b"GET", name]) for name in names], keyspace.now_ms, keyspace.now_ms)
    assert replies == [values[name] for name in names]


def test_many_gets_end_when_they_have_looked_at_enough() -> None:
    keyspace = Keyspace()
    size = INLINE_BYTES_MAX - 100
    keyspace.run([b"SET", b"k", b"x" * size])
    replies = keyspace.machine.read([(0, [b"GET", b"k"])] * 5000, keyspace.now_ms, keyspace.now_ms)
    assert replies is not None
    assert TURN_BYTES_MAX // (2 * size) < len(replies) <= TURN_BYTES_MAX // size + 1
