"""Calls on a path whose file system may hang."""

import asyncio
import threading
from functools import partial

import pytest

from respraft.config.outside import Hangs, OutsidePath


def test_calls_run_in_order_on_another_thread_and_pass_their_errors(tmp_path):
    async def main():
        path, order = OutsidePath("a file", deadline_s=300), []
        await asyncio.gather(*[path.call(partial(order.append, number)) for number in range(20)])
        assert order == list(range(20))
        assert await path.call(threading.get_ident) != threading.get_ident()
        with pytest.raises(FileNotFoundError):
            await path.call((tmp_path / "missing").stat)

    asyncio.run(main())


def test_a_path_that_hangs_takes_one_thread_and_one_warning_until_it_answers(caplog):
    path, mount, later = OutsidePath("the mount", deadline_s=0), threading.Event(), []

    async def main():
        for work in (mount.wait, partial(later.append, 1), partial(later.append, 2)):
            with pytest.raises(Hangs, match="does not answer"):
                await path.call(work)

    asyncio.run(main())  # The end of the loop does not wait for the thread.
    assert not path.begin(partial(later.append, 3))
    assert caplog.text.count("the mount does not answer") == 1
    mount.set()
    path.join(300)
    assert path.begin(partial(later.append, 4))
    path.join(300)
    assert later == [4]


def test_work_that_makes_progress_may_take_longer_than_the_deadline(caplog):
    now_s, mount = [0.0], threading.Event()
    path = OutsidePath("the mount", clock=lambda: now_s[0])
    path.begin(mount.wait)
    now_s[0] = 100
    path.note_progress()
    assert not path.begin(list) and not caplog.text
    now_s[0] = 200
    assert not path.begin(list) and "the mount does not answer" in caplog.text
    mount.set()
