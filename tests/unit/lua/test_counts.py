"""Scripts cost what they cost in the release of their feature level. That decides where they end."""

from pathlib import Path

import pytest

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, Interpreter
from tests.unit.lua.host import FakeHost, run

LINES = Path(__file__).with_name("counts.txt").read_text(encoding="utf-8").splitlines()
COUNTS = [line.split(" --> ") for line in LINES if not line.startswith("#")]

INTERPRETER = Interpreter()


@pytest.mark.parametrize("row", COUNTS, ids=[row[0] for row in COUNTS])
@pytest.mark.parametrize("level", [2, 3])
def test_a_loop_costs_the_units_of_its_release(level: int, row: list[str]) -> None:
    INTERPRETER.compat = compat.at_level(level)
    body, counts = row[0], row[level - 1]
    for more, count in enumerate(counts.split()):
        padding = "local _ = 1 " * more
        script = f"local t, name, list = {{}}, 'name', {{1, 2, 3}} for i = 1, 250 do {padding} {body} end"
        assert run(INTERPRETER, script, host=FakeHost(LIST=[b"a", 1])) is None
        assert COMMAND_WORK_MAX - INTERPRETER.work_left == int(count)
