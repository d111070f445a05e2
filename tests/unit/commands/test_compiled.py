"""Compiled and interpreted nodes can be in one cluster, so their commands must have the same results."""

import os
import runpy
import subprocess
import sys
from pathlib import Path

import pytest

from respraft import version
from respraft.commands.registry import KEYSPACE_COMMANDS
from tests.fuzz.builds import compare
from tests.unit.commands.workload import entries, transcript

PROJECT = Path(__file__).parents[3]


def test_the_workload_has_each_command_of_the_compiled_modules():
    compiled = runpy.run_path(str(PROJECT / "setup.py"))["MODULES"]
    names = {
        definition.name
        for definition in KEYSPACE_COMMANDS
        if definition.function.__module__.replace(".", "/") + ".py" in compiled
    }
    commands = [entry[0] for entry in entries(3)]
    assert b"SET" in names
    assert names <= {args[0] for args in commands} | {b"|".join(args[:2]) for args in commands}


@pytest.mark.skipif(version.kind() != "compiled", reason="it compares compiled modules with their sources")
def test_compiled_and_interpreted_commands_have_the_same_replies_charges_and_rows():
    sources = subprocess.run(
        [sys.executable, "-m", "tests.unit.commands.workload"],
        env={**os.environ, "PYTHONPATH": str(PROJECT)},
        cwd=PROJECT,
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    )
    kind, *interpreted = sources.stdout.splitlines()
    assert kind == "interpreted"
    for ours, theirs in zip([*transcript(2), *transcript(3)], interpreted, strict=True):
        assert ours == theirs
    assert interpreted[-1] == "0 internal errors"


@pytest.mark.skipif(version.kind() != "compiled", reason="it compares compiled modules with their sources")
def test_damaged_files_and_payloads_get_the_same_errors_from_both_builds():
    assert compare(0, lambda inputs: inputs == 5000) == 5000
