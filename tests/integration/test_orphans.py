"""The first process of a container inherits the children of health checks that were killed."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.integration.cluster import REPOSITORY
from tests.integration.eventually import eventually
from tests.integration.ports import free_base
from tests.support.containers import first_process
from tests.support.processes import children_of


@pytest.mark.requires_tool("unshare")
@pytest.mark.requires_tool("nsenter")
@pytest.mark.parametrize("command", ["server --port {port}", "proxy --port {port} 127.0.0.1:1"])
def test_orphans_leave_no_zombies(tmp_path: Path, command: str) -> None:
    words = [sys.executable, "-m", "respraft", *command.format(port=free_base([100, 200])).split()]
    variables = os.environ | {"PYTHONPATH": str(REPOSITORY)}
    with first_process(words, cwd=tmp_path, env=variables) as (engine, pid):
        enter = ["nsenter", f"--target={pid}", "--user", "--preserve-credentials", "--pid"]
        subprocess.run([*enter, "sh", "-c", "for n in 1 2 3; do sleep 600 & done"], check=True)

        def orphans() -> list[int]:
            return [each for each in children_of(pid) if Path(f"/proc/{each}/comm").read_text() == "sleep\n"]

        eventually(lambda: len(orphans()) == 3)
        for each in (ended := orphans()):
            os.kill(each, signal.SIGKILL)
        eventually(lambda: not any(Path(f"/proc/{each}").exists() for each in ended), 30, what="no zombies")
        os.kill(pid, signal.SIGTERM)
        assert "Traceback" not in engine.communicate(timeout=30)[1]
    assert engine.returncode == 0
