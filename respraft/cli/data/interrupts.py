"""Ctrl-C and SIGTERM for tools that run compiled modules.

Python runs signal handlers inside the multiplication of large integers. If one raises there, mypyc aborts the
process with "fatal: out of memory". So the interrupt waits for the next call of an interpreted function.
"""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from respraft.signals import STOP_SIGNALS, end_tool

BLOCKED_S: Final = 0.25
"""A thread that calls none for so long is taken for blocked, and is interrupted where it is."""


@contextmanager
def interrupts_at_calls() -> Iterator[None]:
    is_main = threading.current_thread() is threading.main_thread()
    defaults = (signal.default_int_handler, signal.SIG_DFL, end_tool)
    taken = [number for number in STOP_SIGNALS if is_main and signal.getsignal(number) in defaults]
    before = {number: signal.signal(number, interrupt_at_call) for number in taken}
    try:
        yield
    finally:
        for number, usual in before.items():
            signal.signal(number, usual)


def interrupt_at_call(*_: object) -> None:
    """The signal handler."""
    signal.signal(signal.SIGALRM, lambda *_: None)  # Its call is one.
    signal.setitimer(signal.ITIMER_REAL, BLOCKED_S)
    sys.setprofile(_interrupt)


def _interrupt(_frame: object, event: str, _argument: object) -> None:
    if event == "call":
        signal.setitimer(signal.ITIMER_REAL, 0)
        raise KeyboardInterrupt  # Python removes a profile function that raises.
