"""Work on a thread of its own."""

import threading

from respraft.backup.retries import on_thread


def test_work_ends_without_an_error_after_its_waiter_has_given_up():
    may_end = threading.Event()
    future = on_thread(may_end.wait)
    future.cancel()
    may_end.set()
    assert future.result(timeout=60) is True
