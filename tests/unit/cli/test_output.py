"""How a tool ends."""

import argparse
import sys
from concurrent.futures import Future
from contextlib import suppress
from itertools import count
from threading import Condition, Event

import pytest

from respraft.cli.output import run_tool
from respraft.exit_codes import EXIT_FAILED


def wait_for_a_condition():
    condition = Condition()
    with condition:
        condition.wait(0)


@pytest.mark.parametrize("wait", [wait_for_a_condition, lambda: Event().wait(0), lambda: Future().result(0)])
def test_ctrl_c_at_any_moment_of_a_wait_for_a_thread_stops_a_tool_with_one_line(wait, capsys):
    def tool(arguments):
        def interrupt(*_):
            arguments.moment -= 1
            if arguments.moment < 0:
                raise KeyboardInterrupt

        with suppress(TimeoutError):
            sys.setprofile(interrupt)  # Python handles signals around calls.
            wait()
        sys.setprofile(None)
        return 0

    for moment in count():
        if (code := run_tool(tool, argparse.Namespace(moment=moment))) == 0:
            break
        assert (code, capsys.readouterr().err) == (EXIT_FAILED, "respraft: stopped\n")
    assert moment > 10


def test_a_defect_does_not_count_as_ctrl_c():
    with pytest.raises(RuntimeError):
        run_tool(lambda _: Condition().release(), argparse.Namespace())
