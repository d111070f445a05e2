"""All clients of a run: when they begin and end, and what must hold for them together."""

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Final

from tests.chaos import listeners, workers
from tests.chaos.check import Run, asking
from tests.chaos.clients import Client, Record
from tests.chaos.collectors import Collector, Scribbler
from tests.chaos.customers import AccountClient
from tests.chaos.job_queue import ColdReader, JobQueue, QueueProducer, QueueWorker
from tests.chaos.ledger import Clerk, Ledger, LongClerk
from tests.chaos.listeners import News, Publisher, Subscriber
from tests.chaos.workers import Consumer, Jobs, Producer
from tests.chaos.world import BALLAST_KEY, World
from tests.support.accounts import Accounts
from tests.support.elements import Elements

CUSTOMERS: Final = 4
COLLECTORS: Final = 3
SCRIBBLERS: Final = 2
PRODUCERS: Final = 2
CONSUMERS: Final = 9
QUEUE_PRODUCERS: Final = 2
QUEUE_WORKERS: Final = 8
SUBSCRIBERS: Final = 5
END_S: Final = 30.0
TAKEN_S: Final = 2.0
"""Consumers that wait take the last jobs within this time. It is much less than `workers.WAIT_S`."""


class Crowd:
    def __init__(self, world: World, seed: int) -> None:
        """The clients begin with `start`."""
        self._world = world
        self._accounts, self._elements, self._jobs, self._news = Accounts(), Elements(), Jobs(), News()
        self._queue = JobQueue()
        self.ledger: Final = Ledger()
        numbers, record, think_s = count(), world.record, world.think_s

        def common() -> tuple[int, World, Record, int]:
            number = next(numbers)
            return number, world, record, 1000 * seed + number

        self._writers: list[Client] = [Client(*common(), think_s) for _ in range(world.clients)]
        self._writers += [AccountClient(*common(), think_s, self._accounts) for _ in range(CUSTOMERS)]
        self._writers += [Collector(*common(), think_s, self._elements) for _ in range(COLLECTORS)]
        self._writers += [Scribbler(*common(), think_s) for _ in range(SCRIBBLERS)]
        self._writers += [Producer(*common(), think_s, self._jobs) for _ in range(PRODUCERS)]
        self._writers.append(Publisher(*common(), think_s, self._news))
        self._writers += [QueueProducer(*common(), think_s, self._queue) for _ in range(QUEUE_PRODUCERS)]
        self._writers += [QueueWorker(*common(), self._queue) for _ in range(QUEUE_WORKERS)]
        self._writers.append(ColdReader(*common(), [BALLAST_KEY % each for each in range(world.ballast)]))
        self._consumers = [Consumer(*common(), self._jobs) for _ in range(CONSUMERS)]
        self._subscribers = [Subscriber(*common(), self._news) for _ in range(SUBSCRIBERS)]
        self._writers += [kind(*common(), self.ledger) for kind in (Clerk, Clerk, LongClerk, LongClerk)]

    @property
    def jobs_delivered(self) -> int:
        """How many jobs the workers of the queue got."""
        return len(self._queue.delivered)

    def start(self) -> None:
        """Let all clients begin."""
        with asking(self._world.serving()[0]) as run:
            run(b"XGROUP", b"CREATE", workers.STREAM, workers.GROUP, b"0", b"MKSTREAM")
        for client in (*self._subscribers, *self._consumers, *self._writers):
            client.start()

    def finish(self) -> None:
        """Let all clients end. Nothing hurts the cluster any more."""
        for client in self._writers:
            client.stop()
        self._join(self._writers)
        with asking(self._world.serving()[0]) as run:
            self._world.eventually(
                lambda: workers.all_taken(run), TAKEN_S, "consumers that wait have taken all jobs"
            )
            for consumer in self._consumers:
                run(*workers.production(consumer.queue, workers.LAST))
            self._join(self._consumers)
            self._world.eventually(lambda: self._end_of_news(run), END_S, "subscribers get the last message")

    def _end_of_news(self, run: Run) -> bool:
        """Send the last message. A subscriber misses it while it connects."""
        run(b"PUBLISH", listeners.CHANNEL, b"%d" % listeners.LAST)
        return not any(subscriber.is_alive() for subscriber in self._subscribers)

    def judge(self, run: Run) -> Iterator[tuple[str, int, list[str]]]:
        """Compare what the clients know with what is there.

        Yields:
            The name of a check, how many things it compared, and what is wrong.
        """
        wrong = []
        try:
            self._accounts.check(lambda account: run(b"LRANGE", account, b"0", b"-1"))
        except AssertionError as error:
            wrong.append(f"accounts: {error}")
        yield (
            "One order explains all transactions and scripts (strict serializability)",
            len(self._accounts.operations),
            wrong,
        )
        wrong = []
        try:
            self._elements.check(lambda command: run(*command))
        except AssertionError as error:
            wrong.append(f"elements: {error}")
        yield (
            "No element of a collection is lost or there twice, for all data types",
            self._elements.count,
            wrong,
        )
        taken = sum(map(len, self._jobs.taken.values()))
        yield "Each job of a list or stream goes to one waiting consumer", taken, self._jobs.check(run)
        yield (
            "No job of the queue with BLMOVE and LREM is lost or delivered twice",
            self.jobs_delivered,
            self._queue.check(run),
        )
        yield (
            "Each long write counts once and as a whole, or not at all, and each read sees that",
            len(self.ledger.sent) + len(self.ledger.audits),
            self.ledger.check(run),
        )
        received = sum(map(len, self._news.pieces))
        yield "All subscribers get the same messages in one order", received, self._news.check()

    def _join(self, clients: Sequence[Client]) -> None:
        for client in clients:
            what = f"{type(client).__name__} {client.name} gets its reply"
            self._world.eventually(lambda: not client.is_alive(), END_S, what)  # noqa: B023
