"""The simulator runs each command that writes."""

import random
from functools import partial
from typing import Final

import pytest

from respraft.commands.registry import KEYSPACE
from respraft.compat import FEATURE_LEVEL
from respraft.engine.catalog.definition import INTERNAL, Kind
from respraft.resp.errors import ReplyError
from tests.simulation import all_types
from tests.simulation.faults import BASIC
from tests.simulation.simulation import Simulation
from tests.unit.commands.keyspace import Keyspace

_SCRIPTS: Final = "tests/support/accounts.py has the scripts of the simulator."
_FUNCTIONS: Final = "tests/unit/lua/test_histories.py compares nodes that have run functions."
LEFT_OUT: Final = {
    "pfdebug": "Only tests use it.",
    "flushall": "It would delete the keys of the other databases, whose values the simulator knows.",
    **dict.fromkeys(("eval", "evalsha", "script|load", "script|flush"), _SCRIPTS),
    **dict.fromkeys(
        ("fcall", "function|load", "function|delete", "function|flush", "function|restore"), _FUNCTIONS
    ),
}
LINES: Final = [line for line in all_types.LINES.split("\n") if line]
ROUNDS: Final = 100
NEW_LINE: Final = "STRLEN {string}\n"


def test_each_command_that_writes_has_a_line() -> None:
    rng = random.Random(0)
    present = [KEYSPACE.check(list(all_types.draw_command(rng, parts))) for parts in all_types.COMMANDS]
    missing = {
        definition.full_name
        for command in KEYSPACE.commands
        for definition in (command, *command.subcommands.values())
        if definition.kind is Kind.WRITE
        and not (definition.subcommands or definition.flags & INTERNAL)
        and definition not in present
    }
    assert missing == {*LEFT_OUT}


def test_each_line_can_succeed() -> None:
    keyspace, rng, import_id = Keyspace(), random.Random(0), 0
    keyspace.machine.use_level(FEATURE_LEVEL)
    failures: dict[str, object] = dict.fromkeys(LINES)
    for _ in range(ROUNDS):
        for line, parts in zip(LINES, all_types.COMMANDS, strict=True):
            command = all_types.draw_command(rng, parts, import_id)
            keyspace.now_ms += 1
            reply = keyspace.apply(list(command), all_types.DATABASES[0])
            if command == all_types.BEGIN_IMPORT:
                import_id = reply
            if not isinstance(reply, ReplyError):
                failures.pop(line, None)
            elif line in failures:
                failures[line] = reply
        if not failures:
            return
    assert failures == {}


def test_a_new_line_leaves_the_other_commands_as_they_are() -> None:
    old, new = all_types.Workload("seed"), all_types.Workload("seed", all_types.LINES + NEW_LINE)
    pairs = [(old.draw(), new.draw()) for _ in range(2000)]
    assert {after[0] for before, after in pairs if before != after} == {b"STRLEN"}


def test_a_new_line_does_not_move_the_faults_of_a_seed(monkeypatch: pytest.MonkeyPatch) -> None:
    overrides = {"nodes": 1, "all_types": 0.9, "think_ms": 20, "jumps": 20.0}

    def run() -> tuple[str, list[tuple[int, str]]]:
        simulation = Simulation(0, ticks=50, overrides=BASIC | overrides)
        return simulation.run().trace_digest, simulation.chaos.struck

    trace, faults = run()
    monkeypatch.setattr(
        all_types, "Workload", partial(all_types.Workload, lines=all_types.LINES + NEW_LINE * 50)
    )
    other_trace, other_faults = run()
    assert trace != other_trace and faults == other_faults != []
