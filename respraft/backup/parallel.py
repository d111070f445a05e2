"""Makes blocking requests ahead of their use, because each one waits for a bucket much longer than it works.

The threads are daemons, unlike those of `ThreadPoolExecutor`: Ctrl-C must not wait for minutes of retries.
"""

import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from functools import partial
from queue import SimpleQueue
from typing import Any, Final, TypeAlias

AHEAD_BYTES: Final = 32 << 20
"""Of all results that wait for their use. A larger one is fetched alone."""

OWN_BYTES: Final = 8 << 20
"""Each reading may have so much in any case, because another one may rest with all of AHEAD_BYTES."""

FIRST_REQUESTS: Final = 8
"""One more runs ahead for each result that is used, so a short read wastes little."""

_Jobs: TypeAlias = SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None]


class Requests:
    def __init__(self, at_once: int) -> None:
        """With 1, there are no threads, and nothing is requested ahead."""
        self._at_once = at_once
        self._threads = 0
        self._bytes = 0
        self._jobs: _Jobs = SimpleQueue()
        weakref.finalize(self, self._jobs.put, None)

    def ahead[Item, Result](
        self,
        request: Callable[[Item], Result],
        items: Iterable[Item],
        size_of: Callable[[Item], int] = lambda _item: 0,
    ) -> Iterator[tuple[Item, Callable[[], Result]]]:
        """Yield each item in order, with a function that returns the result of its request, or raises."""
        if self._at_once == 1:
            yield from ((item, partial(request, item)) for item in items)
            return
        waiting: deque[tuple[Item, Future[Result]]] = deque()
        most, own_bytes = FIRST_REQUESTS, 0

        def has_room(size: int) -> bool:
            return len(waiting) < most and (
                self._bytes + size <= AHEAD_BYTES or own_bytes + size <= OWN_BYTES
            )

        def count(size: int) -> None:
            nonlocal own_bytes
            own_bytes += size
            self._bytes += size

        def oldest() -> tuple[Item, Callable[[], Result]]:
            item, future = waiting.popleft()
            count(-size_of(item))
            return item, future.result

        try:
            for item in items:
                while waiting and not has_room(size_of(item)):
                    yield oldest()
                    most = min(most + 1, 2 * self._at_once)
                count(size_of(item))
                waiting.append((item, self._submit(partial(request, item), len(waiting) + 1)))
            while waiting:
                yield oldest()
        finally:
            for item, future in waiting:
                future.cancel()
                count(-size_of(item))

    def _submit[Result](self, call: Callable[[], Result], threads: int) -> Future[Result]:
        if self._threads < min(threads, self._at_once):
            self._threads += 1
            threading.Thread(target=_work, args=[self._jobs], name="respraft-reader", daemon=True).start()
        future = Future[Result]()
        self._jobs.put((future, call))
        return future


def _work(jobs: _Jobs) -> None:
    while job := jobs.get():
        _run(*job)
        del job  # A thread that waits keeps no result in memory.
    jobs.put(None)


def _run(future: Future[Any], call: Callable[[], Any]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)
