"""The clients of an idiom, and the neighbours that work beside them."""

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from typing import Any, Final
from uuid import uuid4

import redis
from redis.client import PubSub

Connect = Callable[[int], redis.Redis]
Work = Callable[[Any, int], Any]
"""What one client does. It gets its connection and its number."""

CLIENTS: Final = 15
"""Three for each of three nodes and two proxies."""

PATIENCE_S: Final = 60
"""Only an idiom that fails takes so long."""

LEASE_MS: Final = 600_000
"""A TTL that no idiom outlasts."""

POLL_S: Final = 0.1
"""The timeout of a blocking command in a loop."""

TAG: Final = "{idiom}"
"""All keys are in one slot, so that the idioms also run on a group of a sharded cluster."""

_TEMPORARY_KEYS: Final = 50
_NEIGHBOURS: Final = 2
_NEIGHBOUR_REST_S: Final = 0.03


class Crowd:
    """The clients of one run of an idiom. Its keys and channels have a prefix of their own."""

    def __init__(self, connect: Connect, stack: ExitStack) -> None:
        self._connect = connect
        self._stack = stack
        self._deadline_s = time.monotonic() + PATIENCE_S
        self._has_failed = False
        self.prefix: Final = f"{TAG}:{uuid4().hex[:12]}:"
        self.client: Final = self.connect(0)
        """For what precedes and follows the work of the clients."""

    def key(self, name: object) -> str:
        return f"{self.prefix}{name}"

    def connect(self, number: int) -> Any:
        """Return a new client, which is closed with the idiom."""
        return self._stack.enter_context(self._connect(number))

    def together(self, *roles: Work) -> list[list[Any]]:
        """Start `CLIENTS` clients at once, which take the roles in turn. Return the results for each role."""
        clients = [self.connect(number) for number in range(CLIENTS)]
        start = threading.Barrier(CLIENTS, timeout=PATIENCE_S)

        def play(number: int) -> Any:
            clients[number].ping()
            start.wait()
            return roles[number % len(roles)](clients[number], number)

        with ThreadPoolExecutor(CLIENTS) as pool:
            futures = [pool.submit(play, number) for number in range(CLIENTS)]
            ended = wait(futures, return_when=FIRST_EXCEPTION).done
            for error in filter(None, [future.exception() for future in ended]):
                self._has_failed = True
                start.abort()
                raise error
        return [[future.result() for future in futures[role :: len(roles)]] for role in range(len(roles))]

    def each(self, work: Work) -> list[Any]:
        """Run the same work on all clients at once, and return their results."""
        return self.together(work)[0]

    def repeat(self, times: int, work: Work) -> list[Any]:
        """Like `each`, but every client does it several times."""
        return flat(self.each(lambda client, number: [work(client, number) for _ in range(times)]))

    def until(self, condition: Callable[[], object], what: str, pause_s: float = 0) -> Iterator[None]:
        """Iterate while a condition is false. Fail if that lasts too long, or another client has failed."""
        while not condition():
            assert not self._has_failed, "another client has failed"
            assert time.monotonic() < self._deadline_s, f"not within {PATIENCE_S} s: {what}"
            yield
            time.sleep(pause_s)

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Poll until a condition is true."""
        for _ in self.until(condition, what, pause_s=0.01):
            pass

    def subscribe(self, client: Any, *channels: str) -> PubSub:
        """Return a subscription that the server has confirmed."""
        subscription: PubSub = self._stack.enter_context(client.pubsub())
        subscription.subscribe(*channels)
        for _ in channels:
            self.receive(subscription, "subscribe")
        return subscription

    def receive(self, subscription: PubSub, kind: str = "message") -> Any:
        """Return the data of the next message of a kind."""
        for _ in self.until(lambda: False, f"a {kind} on {list(subscription.channels)}"):
            message = subscription.get_message(timeout=POLL_S)
            if message and message["type"] == kind:
                return message["data"]
        raise AssertionError("the loop ends only with an error")


class Room:
    """Notes, outside the server, how many clients were in a critical section at once."""

    def __init__(self) -> None:
        self.most = 0
        self._inside: set[int] = set()

    @contextmanager
    def visit(self) -> Iterator[None]:
        self._inside.add(threading.get_ident())
        self.most = max(self.most, len(self._inside))
        yield
        self._inside.remove(threading.get_ident())


def flat(lists: Iterable[Iterable[Any]]) -> list[Any]:
    return [item for items in lists for item in items]


def assert_same(found: Iterable[object], expected: Iterable[object]) -> None:
    """Assert that the same items occur equally often, in any order."""
    have, want = Counter(found), Counter(expected)
    missing, surplus = list((want - have).elements()), list((have - want).elements())
    assert have == want, f"{len(missing)} missing: {missing[:5]}; {len(surplus)} surplus: {surplus[:5]}"


def run(idiom: Callable[[Crowd], None], connect: Connect) -> None:
    """Run an idiom, and delete its keys if it has passed."""
    with ExitStack() as stack:
        crowd = Crowd(connect, stack)
        idiom(crowd)
        if keys := list(crowd.client.scan_iter(f"{crowd.prefix}*", count=10_000)):
            crowd.client.unlink(*keys)


@contextmanager
def neighbours(connect: Connect) -> Iterator[None]:
    """Meanwhile, other clients create, expire and delete keys of their own."""
    is_over = threading.Event()

    def churn(number: int) -> None:
        with connect(number) as client:
            while not is_over.wait(_NEIGHBOUR_REST_S):
                name = f"{TAG}:neighbour:{uuid4().hex}"
                keys = {f"{name}:{serial}": 1 for serial in range(_TEMPORARY_KEYS)}
                client.pipeline(transaction=False).mset(keys).delete(*keys).set(name, 1, px=20).execute()

    with ThreadPoolExecutor(_NEIGHBOURS) as pool:
        futures = [pool.submit(churn, 3 * number) for number in range(_NEIGHBOURS)]
        try:
            yield
        finally:
            is_over.set()
    for future in futures:
        future.result()
