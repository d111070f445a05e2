"""What the plugin of all tests does about missing tools, and about the examples of Hypothesis."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.cluster import REPOSITORY

TESTS = """
import pytest

@pytest.mark.requires_tool("no-such-server-7.4")
def test_a_name_with_a_dot(): pass

@pytest.mark.requires_tool("tomllib")
def test_the_name_of_a_module(): pass

@pytest.mark.skip
def test_another_reason(): pass

@pytest.mark.requires_tool("sh")
def test_a_program_that_exists(): pass
"""

COUNTING = """
import pytest
from hypothesis import given, settings, stateful, strategies

@pytest.mark.parametrize("case", "ab")
@given(strategies.integers())
@settings(max_examples=100)
def test_with_parameters(case, number): print(f"<{case}>")

class Machine(stateful.RuleBasedStateMachine):
    @stateful.rule(number=strategies.integers())
    def step(self, number): pass

    def teardown(self): print(f"<{TestMachine.settings.max_examples} runs>")

TestMachine = Machine.TestCase
TestMachine.settings = settings(max_examples=24, stateful_step_count=1)
"""


def run_tests(tmp_path: Path, code: str, *options: str, **variables: str) -> subprocess.CompletedProcess[str]:
    path = tmp_path / "test_made_up.py"
    path.write_text(code)
    command = [sys.executable, "-m", "pytest", "-c", "pyproject.toml", "-p", "no:cacheprovider", str(path)]
    environment = os.environ | variables
    return subprocess.run(
        [*command, *options], cwd=REPOSITORY, env=environment, capture_output=True, text=True
    )


@pytest.mark.parametrize(
    ("required", "status", "last_line"),
    [
        ("0", 0, "Skipped tests: 3, of which 2 need a program that this host lacks. `make tools` installs"),
        ("1", 1, "1 passed, 1 skipped, 2 errors"),
    ],
)
def test_a_missing_tool_skips_its_tests_unless_tools_are_required(
    tmp_path: Path, required: str, status: int, last_line: str
) -> None:
    done = run_tests(tmp_path, TESTS, RESPRAFT_REQUIRE_TOOLS=required)
    assert done.returncode == status, done.stdout
    assert last_line in done.stdout.splitlines()[-1]


@pytest.mark.slow
@pytest.mark.parametrize(("options", "examples", "runs"), [((), 25, 20), (("--all-examples",), 100, 24)])
def test_hypothesis_draws_a_share_of_the_examples_unless_all_are_asked_for(
    tmp_path: Path, options: tuple[str, ...], examples: int, runs: int
) -> None:
    output = run_tests(tmp_path, COUNTING, "-s", *options).stdout
    assert output.count("<a>") == output.count("<b>") == examples, output
    assert f"<{runs} runs>" in output
