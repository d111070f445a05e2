"""Names the version of a compiler that a test needs."""

import os
import re
import subprocess
from collections.abc import Sequence

import pytest


def require_version(command: Sequence[str], lowest: str) -> None:
    """Treat a tool as `requires_tool` treats a missing one, if the command prints a lower version."""
    printed = subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)
    version = re.search(r"\d+(\.\d+)*", printed)
    assert version, f"{command[0]} printed no version: {printed}"
    if _numbers(version[0]) < _numbers(lowest):
        reason = f"needs {command[0]} {lowest} or newer, but this host has {version[0]}"
        if os.environ.get("RESPRAFT_REQUIRE_TOOLS") == "1":
            pytest.fail(reason, pytrace=False)
        pytest.skip(reason)


def _numbers(version: str) -> list[int]:
    return [int(each) for each in version.split(".")]
