"""Runs the files under `scenarios/`. `pytest tests/raft_scenarios --rewrite` replaces their output."""

from pathlib import Path

import pytest

from tests.raft_scenarios.runner import run_script
from tests.raft_scenarios.scenario import RaftScript

SCRIPTS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_the_raft_core_behaves_as_the_scenario_says(path: Path, rewrite: bool) -> None:
    run_script(path, RaftScript().execute, rewrite=rewrite)
