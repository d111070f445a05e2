"""No pipeline makes one log entry, or one turn of reads, so long that the watchdog ends a healthy node."""

import pytest

from respraft.commands.registry import lookup
from respraft.engine.multi import encode_transaction
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.replies import OK
from respraft.storage.state_memory import MemoryStateStore
from tests.support.long_commands import REFUSE_LONG_COMMANDS

NOON = 1_700_000_000_000
ENDLESS = b"while true do end"
COUNTING = b"local sum = 0 for i = 1, 2000 do sum = sum + i end return sum"
LIBRARY = b"#!lua name=library\n"
FUNCTION = b"redis.register_function('f%d', function() return 1 end)\n"


def machine_at(level, *commands):
    machine = KeyspaceMachine(MemoryStateStore(), lookup=lookup)
    machine.use_level(level)
    machine.apply(CommittedBatch(1, NOON, [REFUSE_LONG_COMMANDS, *commands]))
    machine.commit({})
    return machine


def transaction(machine, commands):
    [reply] = machine.apply(CommittedBatch(2, NOON, [encode_transaction(commands, [0] * len(commands), [])]))
    return reply


@pytest.mark.parametrize(("level", "count"), [(2, 5), (3, 1)])
def test_loading_a_library_counts_as_work_of_the_entry(level, count):
    replies = machine_at(level).apply(
        CommittedBatch(2, NOON, [[b"FUNCTION", b"LOAD", LIBRARY + ENDLESS]] * 5)
    )
    assert ["FUNCTION LOAD timeout" in str(reply) for reply in replies] == [True] * count


def test_a_script_that_computes_much_ends_the_turn_of_reads():
    reads = [(0, [b"EVAL_RO", script, b"0"]) for script in (COUNTING, ENDLESS, COUNTING)]
    first, second = machine_at(3).read(reads, NOON, NOON)
    assert first == 2_001_000
    assert "too much work" in str(second)


def test_scripts_that_read_between_the_writes_of_an_entry_share_a_limit():
    reads = [(0, 0, [b"EVAL_RO", ENDLESS, b"0"])] * 25
    first, *_, last, written = machine_at(3).apply(
        CommittedBatch(2, NOON, [[b"SET", b"key", b"1"]], [], reads)
    )
    assert "too much work" in str(first)
    assert str(last).startswith("BUSY the reads in this pipeline are too long together")
    assert written is OK


def test_a_full_batch_of_ordinary_scripts_stays_within_that_limit():
    reads = [(0, 0, [b"EVAL_RO", COUNTING, b"0"])] * 4096
    assert machine_at(3).apply(CommittedBatch(2, NOON, [], [], reads)) == [2_001_000] * 4096


@pytest.mark.slow
@pytest.mark.parametrize("subcommand", [b"LIST", b"STATS", b"DUMP"])
def test_each_look_at_all_functions_counts_as_work(subcommand):
    code = LIBRARY + b"".join([FUNCTION % number for number in range(3000)])
    machine = machine_at(3, [b"FUNCTION", b"LOAD", code])
    assert "too much work" in str(transaction(machine, [[b"FUNCTION", subcommand]] * 101))[:100]


@pytest.mark.parametrize("command", [[b"FCALL", b"f0", b"0"], [b"FUNCTION", b"STATS"]])
def test_the_code_of_a_library_is_charged_each_time_it_is_decoded(command):
    machine = machine_at(3, [b"FUNCTION", b"LOAD", LIBRARY + FUNCTION % 0 + b"--" + b"x" * 1_000_000])
    assert len(transaction(machine, [command] * 100)) == 100
    assert str(transaction(machine, [command] * 2200)).startswith("ERR")


def test_the_steps_of_reads_end_the_turn():
    machine = machine_at(4, [b"XGROUP", b"CREATE", b"s", b"g", b"0", b"MKSTREAM"])
    machine.apply(
        CommittedBatch(
            2, NOON, [[b"XGROUP", b"CREATE", b"s", b"%d" % number, b"0"] for number in range(4000)]
        )
    )
    machine.commit({})
    assert len(machine.read([(0, [b"XINFO", b"STREAM", b"s"]) for _ in range(30)], NOON, NOON)) < 20
