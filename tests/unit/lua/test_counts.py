"""Scripts cost what they cost in release 0.2.0. That decides where a script or an entry ends."""

from pathlib import Path

import pytest

from respraft import compat
from respraft.lua.interpreter import COMMAND_WORK_MAX, Interpreter
from tests.unit.lua.host import FakeHost, run

LINES = Path(__file__).with_name("counts.txt").read_text(encoding="utf-8").splitlines()
COUNTS = [line.split(" --> ") for line in LINES if not line.startswith("#")]

INTERPRETER = Interpreter()
INTERPRETER.compat = compat.at_level(2)


@pytest.mark.parametrize(("body", "counts"), COUNTS, ids=[body for body, _ in COUNTS])
def test_a_loop_costs_the_units_of_release_0_2_0(body: str, counts: str) -> None:
    for more, count in enumerate(counts.split()):
        padding = "local _ = 1 " * more
        script = f"local t, name, list = {{}}, 'name', {{1, 2, 3}} for i = 1, 250 do {padding} {body} end"
        assert run(INTERPRETER, script, host=FakeHost(LIST=[b"a", 1])) is None
        assert COMMAND_WORK_MAX - INTERPRETER.work_left == int(count)
