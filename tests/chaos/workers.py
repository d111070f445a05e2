"""Producers, and consumers that wait for what these produce: BLPOP, BLMOVE and XREADGROUP.

Each job is a number that is produced once. BLMOVE moves jobs into a list of the consumer, and a group of a
stream remembers who got which entry. So it is known exactly who got each job, also if the connection ended
before the reply. BLPOP leaves no trace. There, each reply that did not come may have taken one job.
"""

import itertools
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from tests.chaos.clients import Client, Command, Connection, Places, Record

POPPED: Final = b"jobs:popped"
MOVED: Final = b"jobs:moved"
STREAM: Final = b"jobs:stream"
GROUP: Final = b"workers"
TAKEN: Final = b"jobs:taken:%d"
"""Where a consumer moves its jobs."""
LAST: Final = 0
"""Not a job: a consumer that gets it ends."""
WAIT_S: Final = 20
"""Much longer than a producer's job may lie there while somebody waits for it."""


class Jobs:
    """What producers and consumers know. Appending to a list is atomic."""

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self.made: dict[bytes, list[int]] = {POPPED: [], MOVED: [], STREAM: []}
        """Jobs whose production was acknowledged, by queue."""
        self.taken: dict[bytes, list[int]] = {POPPED: [], MOVED: [], STREAM: []}
        """Jobs that consumers got in a reply."""
        self.lost_replies: list[None] = []
        """One for each BLPOP without a reply."""
        self.refused: list[int] = []

    def check(self, run: Callable[..., Any]) -> list[str]:
        """Return what is wrong. `run` runs a command. All jobs must be taken."""
        moved = [
            int(job)
            for key in run(b"KEYS", TAKEN.replace(b"%d", b"*"))
            for job in run(b"LRANGE", key, b"0", b"-1")
        ]
        jobs = {entry: int(fields[1]) for entry, fields in run(b"XRANGE", STREAM, b"-", b"+")}
        pending = run(b"XPENDING", STREAM, GROUP, b"-", b"+", b"%d" % (len(jobs) + 1))
        repeated = [entry for entry, _, _, deliveries in pending if deliveries != 1]
        delivered = {
            POPPED: self.taken[POPPED],
            MOVED: moved,
            STREAM: [jobs[entry] for entry, *_ in pending],
        }
        wrong = [f"delivered again: {repeated}"] if repeated else []
        for queue, numbers in delivered.items():
            often = {
                job
                for jobs_once in (numbers, self.taken[queue])
                for job, times in Counter(jobs_once).items()
                if times > 1 and job != LAST
            }
            missing = set(self.made[queue]) - set(numbers)
            unknown = set(self.taken[queue]) - set(numbers)
            refused = set(self.refused) & set(numbers)
            if often or unknown or refused or len(missing) > (queue == POPPED) * len(self.lost_replies):
                wrong.append(
                    f"{queue!r}: taken twice {often}, lost {missing}, taken but not there {unknown}, "
                    f"refused but there {refused}; {len(self.lost_replies)} replies of BLPOP did not come"
                )
        return wrong


def production(queue: bytes, job: int) -> Command:
    """Return the command that adds a job."""
    return (b"XADD", queue, b"*", b"job", b"%d" % job) if queue == STREAM else (b"RPUSH", queue, b"%d" % job)


def all_taken(run: Callable[..., Any]) -> bool:
    """Tell whether no job waits for a consumer. `run` runs a command."""
    [group] = run(b"XINFO", b"GROUPS", STREAM)
    lag = dict(zip(group[::2], group[1::2], strict=True))[b"lag"]
    return not (lag or run(b"EXISTS", POPPED, MOVED))


class Producer(Client):
    """Adds jobs to all queues."""

    def __init__(
        self, number: int, places: Places, record: Record, seed: int, think_s: float, jobs: Jobs
    ) -> None:
        super().__init__(number, places, record, seed, think_s)
        self._jobs = jobs

    def _bundle(self, connection: Connection) -> None:
        queues = [self._rng.choice(list(self._jobs.made)) for _ in range(self._rng.choice((1, 1, 4)))]
        jobs = [next(self._jobs.numbers) for _ in queues]
        commands = [production(queue, job) for queue, job in zip(queues, jobs, strict=True)]
        replies = self._exchange(connection, commands)
        for reply, command, queue, job in zip(replies, commands, queues, jobs, strict=False):
            executed = self._executed(command, reply)
            if executed:
                self._jobs.made[queue].append(job)
            elif executed is False:
                self._jobs.refused.append(job)


class Consumer(Client):
    """Waits for the jobs of one queue, and takes one after the other."""

    reply_s = 2.0 * WAIT_S

    def __init__(self, number: int, places: Places, record: Record, seed: int, jobs: Jobs) -> None:
        super().__init__(number, places, record, seed, think_s=0.0)
        self._jobs = jobs
        self.queue: Final = (POPPED, MOVED, STREAM)[number % 3]

    def _bundle(self, connection: Connection) -> None:
        command = self._take()
        replies = list(self._exchange(connection, [command], waits=True))
        reply: Any = replies[0] if replies else None
        executed = self._executed(command, reply) if replies else None
        if executed is None and self.queue == POPPED:
            self._jobs.lost_replies.append(None)
        if executed and reply is not None:
            [*_, last] = reply if isinstance(reply, list) else [reply]
            job = int(last[1][0][1][1] if self.queue == STREAM else last)
            self._jobs.taken[self.queue].append(job)
            if job == LAST:
                self.stop()

    def _take(self) -> Command:
        if self.queue == POPPED:
            return (b"BLPOP", POPPED, b"%d" % WAIT_S)
        if self.queue == MOVED:
            return (b"BLMOVE", MOVED, TAKEN % self._number, b"LEFT", b"RIGHT", b"%d" % WAIT_S)
        options = (b"COUNT", b"1", b"BLOCK", b"%d" % (1000 * WAIT_S), b"STREAMS", STREAM, b">")
        return (b"XREADGROUP", b"GROUP", GROUP, b"%d" % self._number, *options)
