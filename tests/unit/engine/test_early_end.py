"""An entry ends early when its commands have done much work. Those behind it have not run."""

import pytest

from respraft.engine.budget import ENTRY_BYTES_MAX
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.storage.state_memory import MemoryStateStore
from tests.unit.engine.test_state_machine import LARGE, NOON, Node

LOOP = "for i = 1, 100000 do local x = i end return redis.call('incr', KEYS[1])"


@pytest.fixture
def node() -> Node:
    return Node(MemoryStateStore())


def test_an_entry_ends_early_when_its_commands_have_built_much(node: Node) -> None:
    node.machine.apply(CommittedBatch(1, NOON, [[b"SET", b"k", bytes(ENTRY_BYTES_MAX // 4)]]))
    replies = node.run(*[f"COPY k k{number}" for number in range(6)], "SET k0 v")
    assert replies == [1] * 4
    assert node.read("EXISTS k3", "EXISTS k4", "STRLEN k0") == [1, 0, ENTRY_BYTES_MAX // 4]


def test_an_entry_ends_early_when_its_commands_have_looked_at_much(node: Node) -> None:
    node.run(f"SETRANGE k {LARGE - 1} x")
    not_a_float = ReplyError("ERR", "value is not a valid float")
    assert node.run(*["INCRBYFLOAT k 1"] * 6, "SET small v") == [not_a_float] * 4
    assert node.run("APPEND small w") == [1]


def test_an_entry_ends_early_when_its_commands_have_touched_many_elements(node: Node) -> None:
    node.run(f"SADD s {' '.join(map(str, range(1000)))}")
    replies = node.run(*[f"SUNIONSTORE copy{number} s" for number in range(1000)])
    assert set(replies) == {1000}
    assert len(replies) < 1000
    assert node.read(f"EXISTS copy{len(replies) - 1}", f"EXISTS copy{len(replies)}") == [1, 0]


def test_an_entry_ends_early_when_its_scripts_have_worked_much(node: Node) -> None:
    commands = [[b"EVAL", LOOP.encode(), b"1", b"n"] for _ in range(20)]
    replies = node.machine.apply(CommittedBatch(1, NOON, commands))
    assert replies == list(range(1, len(replies) + 1))
    assert 4 < len(replies) < 20


def test_reads_do_not_decide_where_an_entry_ends() -> None:
    """They run on one node only."""
    nodes = [Node(MemoryStateStore()) for _ in range(2)]
    commands = [[b"EVAL", LOOP.encode(), b"1", b"n"] for _ in range(20)]
    reads = [(position, 0, [b"EVAL_RO", b"return redis.call('get', 'n')", b"0"]) for position in range(21)]
    alone = nodes[0].machine.apply(CommittedBatch(1, NOON, commands))
    mixed = nodes[1].machine.apply(CommittedBatch(1, NOON, commands, (), reads))
    assert mixed[1::2] == alone
    assert mixed[::2] == [None, *(str(reply).encode() for reply in alone)]


def test_the_first_command_of_an_entry_runs_whatever_it_needs(node: Node) -> None:
    node.run(f"SETRANGE k {LARGE - 1} x")
    [reply] = node.run("BITOP AND all k k k k k", "SET a 1")
    assert isinstance(reply, ReplyError)


@pytest.mark.parametrize(("level", "copies"), [(2, 6), (3, 4)])
def test_a_bit_beyond_the_end_of_a_string_adds_nothing_to_the_budget_from_level_3(node, level, copies):
    node.machine.use_level(level)
    node.machine.apply(
        CommittedBatch(1, NOON, [[b"SET", b"k", bytes(ENTRY_BYTES_MAX // 4 + 1)], [b"SET", b"bits", b"x"]])
    )
    replies = node.run("SETBIT bits 4294967295 1", *["INCRBYFLOAT k 1"] * 6)
    assert len(replies) == 1 + copies
