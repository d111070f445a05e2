"""Runs the scripts under `raft/`. `pytest tests/raft_scenarios --rewrite` replaces their output."""

from pathlib import Path

import pytest

from tests.raft_scenarios.runner import run_script
from tests.raft_scenarios.scenario import RaftScript

SCRIPTS = sorted((Path(__file__).parent / "scenarios").glob("*.txt"))


@pytest.mark.parametrize("path", SCRIPTS, ids=lambda path: path.stem)
def test_script(path: Path, rewrite: bool) -> None:
    run_script(path, RaftScript().execute, rewrite=rewrite)
