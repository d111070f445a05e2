"""A job queue: RPUSH adds a job, BLMOVE takes it into a list of the worker, and LREM acknowledges it.

Jobs come in bursts and have up to 5 kB. So the lists grow past the 4 KiB that a record holds, get rows of
their own, and are emptied again all the time. With small caches, nodes evict these rows at different moments.

A job leaves the lists only by an LREM of the worker that got it. So the fate of each job is known exactly.
"""

import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from tests.chaos.clients import Client, Connection, Places, Record

WAITING: Final = b"queue:waiting"
WORKING: Final = b"queue:working:%d:%d"
"""The list of a worker, by its number and the number of its lists before."""
JOB_BYTES: Final = (20, 300, 1500, 5000)
BACKLOG_MAX: Final = 200
"""Producers pause while more jobs wait."""
WAIT_S: Final = b"1"
COLD_KEYS: Final = 30

_EARLIER: Final = (
    b"for i = 1, ARGV[2] do redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('LPOP', KEYS[1]) end"
)
_EARLIER_AT_ONCE: Final = 200


def text_of(job: int) -> bytes:
    """Return the element of a job."""
    return (b"%d " % job).ljust(JOB_BYTES[job % len(JOB_BYTES)], b"x")


def run_earlier_jobs(run: Callable[..., Any], count: int) -> None:
    """Let a list grow past 4 KiB and be emptied so many times, as in a queue that has run for a while."""
    for _ in range(count // _EARLIER_AT_ONCE):
        run(b"EVAL", _EARLIER, b"1", b"earlier", bytes(max(JOB_BYTES)), b"%d" % _EARLIER_AT_ONCE)


class JobQueue:
    """What producers and workers know. Appending to a list is atomic."""

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self.made: list[int] = []
        """Jobs whose RPUSH was acknowledged."""
        self.refused: list[int] = []
        self.delivered: list[int] = []
        """Jobs that workers got in a reply."""
        self.done: list[int] = []
        """Jobs whose LREM was executed."""
        self.perhaps_done: list[int] = []
        """Jobs with an LREM whose outcome is unknown."""
        self.vanished: list[int] = []
        """Jobs that were not in the list to which BLMOVE had moved them."""
        self.length = 0
        """Of the list of waiting jobs, about."""

    def check(self, run: Callable[..., Any]) -> list[str]:
        """Return what is wrong. `run` runs a command on one node."""
        left = [text for key in run(b"KEYS", b"queue:*") for text in run(b"LRANGE", key, b"0", b"-1")]
        there = Counter(int(text.split()[0]) for text in left)
        mistakes = {
            "delivered twice": {job for job, times in Counter(self.delivered).items() if times > 1},
            "lost": {*self.made, *self.delivered} - {*there, *self.done, *self.perhaps_done},
            "not in the list of their worker": {*self.vanished},
            "there after their LREM": {*self.done} & {*there},
            "there twice": {job for job, times in there.items() if times > 1},
            "refused but there": {*self.refused} & {*there, *self.delivered},
            "changed": {job for job in there if text_of(job) not in left},
        }
        return [f"{len(jobs)} jobs {what}: {sorted(jobs)[:10]}" for what, jobs in mistakes.items() if jobs]


class QueueProducer(Client):
    """Adds bursts of jobs."""

    def __init__(
        self, number: int, places: Places, record: Record, seed: int, think_s: float, queue: JobQueue
    ) -> None:
        super().__init__(number, places, record, seed, think_s)
        self._queue = queue

    def _bundle(self, connection: Connection) -> None:
        queue = self._queue
        burst = self._rng.choice((1, 1, 1, 3, 3, 10, 10, 40, 150)) if queue.length < BACKLOG_MAX else 0
        jobs = [next(queue.numbers) for _ in range(burst)]
        command = (b"RPUSH", WAITING, *map(text_of, jobs)) if jobs else (b"LLEN", WAITING)
        for reply in self._exchange(connection, [command]):
            executed = self._executed(command[:2], reply)
            if executed:
                assert isinstance(reply, int)
                queue.made += jobs
                queue.length = reply
            elif executed is False:
                queue.refused += jobs
        if self._rng.random() < 0.2:  # The workers empty the list, and wait.
            self._stopping.wait(self._rng.random())


class QueueWorker(Client):
    """Takes some jobs, and then acknowledges them."""

    def __init__(self, number: int, places: Places, record: Record, seed: int, queue: JobQueue) -> None:
        super().__init__(number, places, record, seed, think_s=0.005)
        self._queue = queue
        self._lists = 0
        self._held: dict[int, bytes] = {}  # Jobs, with the list that has them.
        self._unknown_outcome: set[int] = set()

    def _bundle(self, connection: Connection) -> None:
        if self._held and self._rng.random() < 0.6:
            self._acknowledge(connection)
        else:
            self._take(connection)

    def _take(self, connection: Connection) -> None:
        key = WORKING % (self._number, self._lists)
        command = (b"BLMOVE", WAITING, key, b"LEFT", b"RIGHT", WAIT_S)
        replies = list(self._exchange(connection, [command], waits=True))
        executed = self._executed(command, replies[0]) if replies else None
        if executed is None:
            self._lists += 1  # A job may stay in this list for ever, so the list is never empty again.
        elif executed and isinstance(text := replies[0], bytes):
            job = int(text.split()[0])
            assert text == text_of(job), f"job {job} has changed"
            self._queue.delivered.append(job)
            self._held[job] = key

    def _acknowledge(self, connection: Connection) -> None:
        commands = {job: (b"LREM", key, b"1", text_of(job)) for job, key in self._held.items()}
        replies = dict(zip(commands, list(self._exchange(connection, list(commands.values()))), strict=False))
        for job, command in commands.items():
            executed = self._executed(command[:3], replies[job]) if job in replies else None
            if executed is None:
                self._unknown_outcome.add(job)
                self._queue.perhaps_done.append(job)
            elif executed:
                was_there = replies[job] == 1 or job in self._unknown_outcome
                (self._queue.done if was_there else self._queue.vanished).append(job)
                del self._held[job]


class ColdReader(Client):
    """Reads keys that nobody else uses, so that its node evicts the rows of the lists."""

    def __init__(self, number: int, places: Places, record: Record, seed: int, keys: list[bytes]) -> None:
        super().__init__(number, places, record, seed, think_s=0.05)
        self._keys = keys

    def _bundle(self, connection: Connection) -> None:
        command = (b"MGET", *self._rng.sample(self._keys, COLD_KEYS))
        for reply in self._exchange(connection, [command]):
            if self._executed(command, reply):
                assert isinstance(reply, list) and None not in reply, f"{command}: a key is missing"
        if self._rng.random() < 0.3:
            self._close()  # It is the turn of another node.
