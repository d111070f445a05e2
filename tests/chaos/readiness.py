"""Checks that no node stays ready while the commands of its clients fail.

Each node has a client that stays with it, and a load balancer that asks /readyz.
"""

import contextlib
import itertools
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Final, NamedTuple

import hiredis

from tests.chaos.clients import ELECTION_S, Command, Connection
from tests.chaos.world import World

READY_S_MAX: Final = 5.0
"""With the default election timeout."""
PAUSE_S: Final = 0.2
GAP_S_MAX: Final = 1.0
"""Nobody knows whether a node was ready between two answers that are further apart."""
VALUE: Final = b"x" * 4000
EXCUSED: Final = ("BUSY", "OOM")
"""RAFT.KILL and DEL must reach a node that says this."""


class Attempt(NamedTuple):
    """A command. Times are those of `time.monotonic`."""

    sent_s: float
    ended_s: float
    failure: str


class Look(NamedTuple):
    """A request for /readyz."""

    at_s: float
    ready: bool


class Watchers:
    def __init__(self, world: World) -> None:
        """Watch the nodes that `cover` finds."""
        self._world = world
        self._attempts: dict[int, list[Attempt]] = defaultdict(list)
        self._looks: dict[int, list[Look]] = defaultdict(list)
        self._threads: dict[int, list[threading.Thread]] = {}

    def cover(self) -> None:
        """Begin to watch new members. Nodes of an older version are watched after their upgrade."""
        for number in self._world.members - self._threads.keys():
            if "PYTHONPATH" not in self._world.cluster.nodes[number].environment:
                self._threads[number] = [self._repeat(step, number) for step in (self._attempt, self._look)]

    def judge(self) -> tuple[str, int, list[str]]:
        """Return the name of the check, the failed commands, and what is wrong. The faults are over."""
        limit_s = READY_S_MAX + 2 * max(0.0, self._world.plan.election_s - ELECTION_S)
        wrong = []
        for number, threads in self._threads.items():
            for thread in threads:
                thread.join()
            for outage in outages(self._attempts[number]):
                if (ready_s := longest_ready_s(self._looks[number], outage)) > limit_s:
                    began = time.strftime(
                        "%T", time.localtime(time.time() - time.monotonic() + outage.sent_s)
                    )
                    wrong.append(
                        f"node {number} was ready for {ready_s:.1f} s while its commands failed, "
                        f"from {began} on: {outage.failure}"
                    )
        failed = sum(bool(each.failure) for attempts in self._attempts.values() for each in attempts)
        return f"No node is ready for over {limit_s:.0f} s while its commands fail", failed, wrong

    def _repeat(self, step: Callable[[int], None], number: int) -> threading.Thread:
        """Make no pause after a slow step. A node may work for just that moment between two elections."""

        def run() -> None:
            began_s = time.monotonic()
            while not self._world.over.wait(began_s + PAUSE_S - time.monotonic()):
                if number not in self._world.members:
                    return
                began_s = time.monotonic()
                step(number)

        thread = threading.Thread(target=run, name=f"watcher-{number}", daemon=True)
        thread.start()
        return thread

    def _attempt(self, number: int) -> None:
        """Write, and read if that works. A write and a read that fail in turn are one outage."""
        key = b"ready:%d" % number
        for command in ((b"SET", key, VALUE), (b"GET", key)):
            sent_s = time.monotonic()
            if failure := self._failure(number, command):
                break
        self._attempts[number].append(Attempt(sent_s, time.monotonic(), failure))

    def _failure(self, number: int, command: Command) -> str:
        try:
            with contextlib.closing(Connection(self._world.cluster.nodes[number].client_port)) as connection:
                connection.send([command])
                reply = connection.receive()
        except OSError as error:
            return repr(error)
        has_failed = isinstance(reply, hiredis.ReplyError) and not str(reply).startswith(EXCUSED)
        return str(reply) if has_failed else ""

    def _look(self, number: int) -> None:
        try:
            ready = self._world.cluster.http(number, "/readyz", GAP_S_MAX)[0] == 200
        except OSError:
            ready = False
        self._looks[number].append(Look(time.monotonic(), ready))


def outages(attempts: Sequence[Attempt]) -> Iterator[Attempt]:
    """Join each run of failed commands into one."""
    for has_failed, run in itertools.groupby(attempts, lambda each: bool(each.failure)):
        if has_failed:
            failed = list(run)
            yield failed[0]._replace(ended_s=failed[-1].ended_s)


def longest_ready_s(looks: Sequence[Look], outage: Attempt) -> float:
    """Return the longest time within an outage for which the node was ready without a break."""
    longest_s = run_s = 0.0
    within = [look for look in looks if outage.sent_s <= look.at_s <= outage.ended_s]
    for before, look in itertools.pairwise(within):
        gap_s = look.at_s - before.at_s
        run_s = run_s + gap_s if before.ready and look.ready and gap_s <= GAP_S_MAX else 0.0
        longest_s = max(longest_s, run_s)
    return longest_s
