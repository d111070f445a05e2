"""A search pays for long names, keys and values. `make costly ARGS="--part lengths"` measures their time."""

import pytest

from respraft.engine.multi import encode_transaction
from respraft.resp.errors import ReplyError
from tests.costly import lengths
from tests.support.long_commands import REFUSE_LONG_COMMANDS
from tests.unit.commands.keyspace import Keyspace


def prepared(case, size, level):
    keyspace = Keyspace()
    keyspace.machine.use_level(level)
    keyspace.apply(REFUSE_LONG_COMMANDS)
    *preparation, call = lengths.commands_of(case, size, documents_max=4)
    for args in preparation:
        assert not isinstance(keyspace.apply(args), ReplyError)
    return keyspace, call


@pytest.mark.parametrize(
    ("case", "size"),
    [
        *[(f"name in {step}", 450_000) for step in ("SORTBY", "GROUPBY", "REDUCE", "LOAD", "RETURN")],
        *[(f"list in {step}", 0) for step in ("APPLY", "FIRST_VALUE", "RANDOM_SAMPLE")],
        *[(f"value in {function}", 2400) for function in ("upper", "lower", "contains")],
        ("name in the schema", 29_000),
        ("name of a distance", 450_000),
        ("name of a score", 450_000),
        ("keys that are scored", 29_000),
        ("keys that are filtered", 29_000),
        ("parameter for no field", 2400),
        ("parameter as a number", 390),
        ("value as a number", 390),
        ("value in SUM", 390),
        ("word with an infix", 2400),
        ("stop word", 29_000),
        ("many stop words", 0),
        ("many options", 0),
        ("prefixes", 2400),
    ],
)
def test_length_costs_more_from_level_6_and_changes_no_reply(case, size):
    replies, charges = [], []
    for level in (5, 6):
        keyspace, call = prepared(case, size, level)
        replies.append(repr(keyspace.apply(encode_transaction([call], [0]))))
        charges.append(keyspace.machine._executor.budget.work_used)
    assert replies[0] == replies[1]
    assert charges[1] > 2 * charges[0]


@pytest.mark.parametrize(
    "run",
    [
        Keyspace.read,
        lambda keyspace, call: keyspace.apply(encode_transaction([call] * 3, [0] * 3)),
        lambda keyspace, call: keyspace.apply([b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *call]),
    ],
)
def test_a_long_name_reaches_the_limit_for_work_on_each_route(run):
    keyspace, call = prepared("name in SORTBY", 1 << 20, 6)
    for number in range(200):
        keyspace(f"HSET d{number} n 1")
    assert "too much work" in str(run(keyspace, call))
