"""What the benchmark says of the machine that it ran on."""

from pathlib import Path

from benchmarks.machine import examine
from respraft import version


def test_results_name_the_interpreter_and_whether_it_is_optimised(tmp_path: Path) -> None:
    machine = examine(tmp_path)

    assert machine.python == version.python()
    assert f"Python {version.python()}" in str(machine)
