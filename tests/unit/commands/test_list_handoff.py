"""A push and the pop behind it have the same result, whether the element is stored in between or not.

This matters for consensus: what is stored depends on the reads of each node's clients.
"""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.commands.registry import lookup
from respraft.engine.definition import Args
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, LIST_EVENT
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.lists import CHUNK_BYTES_MAX
from respraft.replica.columns import UNIFORM_MIN
from respraft.resp.replies import Reply
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.commands.keyspace import NOON_MS

LONGEST = CHUNK_BYTES_MAX - 5
"""Length of the longest element that fits into the record of its list."""

PAIR = [[b"LPUSH", b"jobs", b"x"], [b"BRPOP", b"jobs", b"0"]]

key = st.sampled_from([b"a", b"b"])
element = st.sampled_from([b"", b"x", b"y" * LONGEST, b"z" * (LONGEST + 1)])
command = st.one_of(
    st.tuples(st.sampled_from([b"LPUSH", b"rpush"]), key, element),
    st.tuples(st.sampled_from([b"BLPOP", b"brpop"]), key, st.sampled_from([b"0", b"0", b"1.5", b"x"])),
    st.tuples(st.just(b"SET"), key, element),
    st.tuples(st.just(b"DEL"), key),
).map(list)


def run(
    entries: list[list[Args]],
    database: int = 0,
    level: int = 1,
    *,
    wanted: int = LIST_EVENT,
    one_by_one: bool,
) -> tuple[list[list[Reply]], list[KeyEffect], bytes]:
    """Return the replies to each entry, the effects of the wanted kinds, and the state."""
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
    machine.use_level(level)
    machine.want_effects(wanted)
    replies: list[list[Reply]] = []
    effects: list[KeyEffect] = []
    for index, commands in enumerate(entries, 1):
        # If a fourth of the commands are reads, the writes run one by one.
        reads = [(0, 0, [b"PING"])] * (len(commands) // UNIFORM_MIN + 1) if one_by_one else []
        answers = machine.apply(index, NOON_MS, commands, [database] * len(commands), reads)
        replies.append(answers[len(reads) :])
        effects += machine.commit({})
    return replies, effects, machine.digest()


entries = st.lists(st.lists(command, min_size=1, max_size=8), max_size=3)


@given(entries, st.sampled_from([0, 3]), st.sampled_from([1, 2, 3]))
def test_replies_and_state_do_not_depend_on_it(entries: list[list[Args]], database: int, level: int) -> None:
    replies, _, digest = run(entries, database, level, one_by_one=False)
    others, _, other_digest = run(entries, database, level, one_by_one=True)
    assert (replies, digest) == (others, other_digest)


@given(entries)
def test_who_wants_all_effects_gets_them(entries: list[list[Args]]) -> None:
    outcome = run(entries, wanted=ALL_EFFECTS, one_by_one=False)
    assert outcome == run(entries, wanted=ALL_EFFECTS, one_by_one=True)


@pytest.mark.parametrize("level", [1, 2])
def test_the_entry_ends_behind_the_same_command(level: int) -> None:
    pairs = PAIR * 26_000
    [replies], _, _ = run([pairs], level=level, one_by_one=False)
    [others], _, _ = run([pairs], level=level, one_by_one=True)
    assert len(replies) == len(others) < len(pairs)


def test_nothing_is_stored() -> None:
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup, rng=random.Random(0))
    assert machine.apply(1, NOON_MS, PAIR, [], []) == [1, [b"jobs", b"x"]]
    assert machine._keyspace.changed_bytes == 0
