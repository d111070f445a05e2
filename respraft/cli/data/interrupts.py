"""Ctrl-C for tools that run compiled modules.

Python runs signal handlers inside the multiplication of large integers. If one raises there, mypyc aborts the
process with "fatal: out of memory". So the interrupt waits for the next call of an interpreted function.
"""

import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

BLOCKED_S: Final = 0.25
"""A thread that calls none for so long is taken for blocked, and is interrupted where it is."""


@contextmanager
def interrupts_at_calls() -> Iterator[None]:
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield
        return
    signal.signal(signal.SIGINT, interrupt_at_call)
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def interrupt_at_call(*_: object) -> None:
    """The signal handler."""
    signal.signal(signal.SIGALRM, lambda *_: None)  # Its call is one.
    signal.setitimer(signal.ITIMER_REAL, BLOCKED_S)
    sys.setprofile(_interrupt)


def _interrupt(_frame: object, event: str, _argument: object) -> None:
    if event == "call":
        signal.setitimer(signal.ITIMER_REAL, 0)
        raise KeyboardInterrupt  # Python removes a profile function that raises.
