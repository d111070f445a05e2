"""The simulator runs each command that writes."""

import random
from typing import Final

from respraft.commands.registry import KEYSPACE
from respraft.engine.definition import INTERNAL, Kind
from respraft.resp.errors import ReplyError
from tests.simulation import all_types
from tests.unit.commands.keyspace import NOON_MS, Keyspace

_SCRIPTS: Final = "tests/support/accounts.py has the scripts of the simulator."
_FUNCTIONS: Final = "tests/unit/lua/test_histories.py compares nodes that have run functions."
_SEEDS: Final = "A new line moves the seeds of the mutations."
LEFT_OUT: Final = {
    "pfdebug": "Only tests use it.",
    "flushall": "It would delete the keys of the other databases, whose values the simulator knows.",
    **dict.fromkeys(("delex", "delifeq", "increx", "msetex"), _SEEDS),
    **dict.fromkeys(("xackdel", "xcfgset", "xdelex", "xidmprecord", "xnack"), _SEEDS),
    **dict.fromkeys([f"raft.import|{name}" for name in ("begin", "renew", "run", "end")], _SEEDS),
    **dict.fromkeys(("eval", "evalsha", "script|load", "script|flush"), _SCRIPTS),
    **dict.fromkeys(
        ("fcall", "function|load", "function|delete", "function|flush", "function|restore"), _FUNCTIONS
    ),
}
LINES: Final = [line for line in all_types.LINES.split("\n") if line]
ROUNDS: Final = 40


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
    machine, rng = Keyspace().machine, random.Random(0)
    failures: dict[str, object] = dict.fromkeys(LINES)
    for index in range(1, ROUNDS + 1):
        commands = [list(all_types.draw_command(rng, parts)) for parts in all_types.COMMANDS]
        databases = [all_types.DATABASES[0]] * len(commands)
        replies = machine.apply(index, NOON_MS + index, commands, databases, [])
        machine.commit({})
        for line, reply in zip(LINES, replies, strict=True):
            if not isinstance(reply, ReplyError):
                failures.pop(line, None)
            elif line in failures:
                failures[line] = reply
        if not failures:
            return
    assert failures == {}
