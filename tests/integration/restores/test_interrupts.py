"""Ctrl-C does not raise inside native code, where a compiled module would abort."""

import subprocess
import sys

import pytest

PROGRAM = """
import signal
from respraft.cli.data.interrupts import interrupts_at_calls

signal.signal(signal.SIGINT, signal.default_int_handler)
steps = []
with interrupts_at_calls():
    try:
        signal.raise_signal(signal.%s)
        steps.append("native")
        (lambda: steps.append("interpreted"))()
    except KeyboardInterrupt:
        print(*steps)
"""


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM"])
def test_an_interrupt_waits_for_the_next_interpreted_call(name):
    assert subprocess.check_output([sys.executable, "-c", PROGRAM % name], text=True) == "native\n"
