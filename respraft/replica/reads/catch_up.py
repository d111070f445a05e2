"""Stale reads wait a moment until this node has applied the commits that it has heard of.

The leader tells a follower with such reads of each commit before it answers the writer
(`server/remote/commit_hints.py`). But a follower applies only what is on its own disk. With this wait, a
client that reads its own write from a follower nearly always finds it, as on a replica of Redis. It needs no
message, and promises nothing.
"""

from collections import deque
from typing import Final

from respraft.raft.message import Index
from respraft.replica.bundle import Bundle

WAIT_MS_MAX: Final = 100
"""Then a read runs on the state that there is."""

LAG_MS: Final = 1000
"""After a wait in vain, no read waits for so long: the disk is slow, or a long write runs."""


class _Wait:
    def __init__(self, bundles: list[Bundle], index: Index, barrier: int, end_ms: float) -> None:
        self.bundles = bundles
        self.index = index
        self.barrier = barrier
        self.end_ms = end_ms


class CatchUp:
    def __init__(self) -> None:
        self.waiting: deque[_Wait] = deque()
        self._barrier = 0  # It covers the commits of which the leader has not told at once.
        self._lags_until_ms = float("-inf")

    def exchange(
        self, bundles: list[Bundle], heard: Index, applied: Index, passed: int, now_ms: float
    ) -> list[Bundle]:
        """Take the stale reads of a turn, and return those that run now.

        Args:
            bundles: If one has reserved a barrier, it and the later ones wait for that, too.
            heard: The last entry that is committed, or will be when this node has written it.
            applied: The last entry whose writes a read sees.
            passed: The last barrier that has passed.
            now_ms: Monotonic.
        """
        waiting = self.waiting
        if bundles:
            self._barrier = max(self._barrier, *[bundle.barrier for bundle in bundles])
            waiting.append(_Wait(bundles, heard, self._barrier, now_ms + WAIT_MS_MAX))
        due: list[Bundle] = []
        while waiting and waiting[0].index <= applied and waiting[0].barrier <= passed:
            due += waiting.popleft().bundles
        if waiting and now_ms >= waiting[0].end_ms:
            self._lags_until_ms = now_ms + LAG_MS
        return due + self.take_all() if now_ms < self._lags_until_ms else due

    def take_all(self) -> list[Bundle]:
        """Remove and return all reads."""
        bundles = [bundle for each in self.waiting for bundle in each.bundles]
        self.waiting.clear()
        return bundles
