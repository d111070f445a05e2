"""Checks that only one client at a time has a lock."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from typing import Any

from tests.compat.applications.trial import Trial
from tests.integration.eventually import eventually

CLIENTS = 6
TURNS = 20


def take_turns(trial: Trial, lock: Callable[[int], AbstractContextManager[Any]]) -> None:
    """Let clients take a lock in turn, and kill the leader after a while.

    Args:
        trial: Where the lock is.
        lock: Makes the lock of a client, whose number it gets.
    """
    inside = threading.Lock()
    turns: list[int] = []

    def work(client: int) -> None:
        for _ in range(TURNS):
            with lock(client):
                assert inside.acquire(blocking=False), "two clients have the lock"
                turns.append(client)
                inside.release()

    with ThreadPoolExecutor(CLIENTS) as clients:
        ends = [clients.submit(work, client) for client in range(CLIENTS)]
        eventually(lambda: len(turns) >= CLIENTS, what="some turns")
        trial.kill_leader()
        for end in ends:
            end.result()
    assert len(turns) == CLIENTS * TURNS
