"""Hostile scripts (`attacks.txt`) end with an error, leave nothing behind, and do the same on every node."""

from pathlib import Path

import pytest

from respraft.lua.interpreter import Limits
from respraft.resp.errors import ReplyError
from tests.unit.engine.test_multi import Session

WORK_MAX = 100_000
"""A tenth of the real limit, so that the tests take a tenth of the time."""

MEMORY_BYTES_MAX = 16 << 20

FIRST_TRY_BYTES_MAX = (MEMORY_BYTES_MAX, 2 << 20)
"""For each node. The second node begins a script again that needs more than a little memory."""

LIMITS = {
    "work": "the script does too much work. It was stopped, and nothing was changed",
    "memory": "the script needs too much memory. It was stopped, and nothing was changed",
}

LINES = Path(__file__).with_name("attacks.txt").read_text(encoding="utf-8").splitlines()
ATTACKS = [line.split(" --> ") for line in LINES if line and not line.startswith("#")]


@pytest.fixture(scope="module")
def nodes() -> list[Session]:
    return [Session(Limits(WORK_MAX, MEMORY_BYTES_MAX, first_try)) for first_try in FIRST_TRY_BYTES_MAX]


@pytest.mark.parametrize(("script", "expected"), ATTACKS, ids=[script for script, _ in ATTACKS])
def test_a_hostile_script_ends_the_same_on_every_node(
    nodes: list[Session], script: str, expected: str
) -> None:
    replies = [node.run("EVAL", script, 0) for node in nodes]
    assert replies[0] == replies[1]
    text = replies[0].text if isinstance(replies[0], ReplyError) else str(replies[0])
    assert LIMITS.get(expected, expected) in text
    assert nodes[0].machine.digest() == nodes[1].machine.digest()
