"""The signals of the `respraft` command, until a subcommand sets its own handlers.

The kernel drops a signal for the first process of a container unless that has a handler, or blocks it. A
blocked signal stays pending, also through `exec`. The library calls nothing of this module.
"""

import os
import signal
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from respraft.exit_codes import EXIT_OK

STOP_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)

_HELD: Final = (*STOP_SIGNALS, signal.SIGHUP)


def hold() -> None:
    """Block the signals until `released`, in this program or in the one that it executes."""
    signal.pthread_sigmask(signal.SIG_BLOCK, _HELD)


@contextmanager
def released(actions: Mapping[signal.Signals, Any]) -> Iterator[None]:
    """Set these handlers, and let the signals arrive. Afterwards, undo those that nobody has replaced."""
    before = {number: signal.signal(number, action) for number, action in actions.items()}
    try:
        signal.pthread_sigmask(signal.SIG_UNBLOCK, _HELD)
        yield
    finally:
        for number, action in before.items():
            if callable(actions[number]) and signal.getsignal(number) is actions[number]:
                signal.signal(number, action)


def end_start(*_signal: object) -> None:
    """The handler of a program that does not serve yet. Each step of a start survives a kill."""
    exit_at_once(EXIT_OK)


def end_tool(number: int, _frame: object) -> None:
    """The handler that stands in for the default action. The exit code is what a shell reports for that."""
    exit_at_once(128 + number)


def exit_at_once(status: int) -> None:
    """End the process when its last lines are written."""
    from respraft import output_buffer

    output_buffer.drain()
    os._exit(status)
