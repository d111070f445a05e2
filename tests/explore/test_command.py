"""`make explore` reports each search, and stops at its limits."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow


def explore(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "tests.explore", *arguments]
    return subprocess.run(command, capture_output=True, text=True, cwd=Path(__file__).parents[2])


@pytest.mark.parametrize(("option", "limit"), [("--minutes", "time"), ("--gb", "memory")])
def test_each_scene_is_visited_however_low_a_limit_is(option: str, limit: str) -> None:
    done = explore("--only", "3-add,three,five", option, "0.00001")
    assert done.returncode == 0, done.stderr
    assert re.findall(rf"(?m)^(\S+) .* states, cut off by {limit}", done.stdout) == ["3-add", "three", "five"]


def test_an_unknown_scene_is_an_error() -> None:
    done = explore("--only", "three,nine")
    assert done.returncode == 2 and "no scene matches 'nine'" in done.stderr
