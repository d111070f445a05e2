"""Long commands. Writes book numbers into a ledger, and reads check that it is balanced.

A booking is one script. It adds its number to a journal, to a first sum, to each cell of a hash, and to a
last sum. A loop in the middle makes it long. So half a booking leaves the sums unequal, and the journal shows
which bookings were executed, how often, and in which order. Short bookings change the same keys in between.
"""

import itertools
import re
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

import hiredis

from respraft.lua.interpreter import WORK_MAX
from tests.chaos.clients import Client, Command, Connection, Record, as_a_whole
from tests.chaos.world import World

JOURNAL: Final = b"ledger:journal"
KEYS: Final = (JOURNAL, b"ledger:first", b"ledger:cells", b"ledger:last")
CELLS: Final = 150
"""So many fields of a hash have rows of their own."""
LONG_LOOPS: Final = (2 * WORK_MAX, 3 * WORK_MAX, 12 * WORK_MAX)
TIME_LIMIT_MS: Final = 10_000
"""Ends a runaway that SCRIPT KILL has missed."""
PAUSE_S: Final = 10.0
PAUSE_PER_WAIT: Final = 10
"""A long write holds up all writers. Its client then pauses for about `PAUSE_S`, or so many times as long as
it has waited. So the others do enough work, also on a busy host."""

DROPPED: Final = re.compile(r"killed by user|longer than long-command-timeout|worker process .* has died")
"""The errors of a long command that was ended. It has changed nothing."""

_BOOK: Final = b"""
local place = redis.call('RPUSH', KEYS[1], ARGV[1])
redis.call('INCRBY', KEYS[2], ARGV[1])
for cell = 1, ARGV[3] do
    redis.call('HINCRBY', KEYS[3], cell, ARGV[1])
    if cell == 2 then for _ = 1, ARGV[2] do end end
end
redis.call('INCRBY', KEYS[4], ARGV[1])
return place"""
_AUDIT: Final = b"""
local found = {redis.call('LLEN', KEYS[1]), redis.call('GET', KEYS[2]) or 0}
for _ = 1, ARGV[1] do end
for _, cell in ipairs(redis.call('HVALS', KEYS[3])) do found[#found + 1] = cell end
found[#found + 1] = redis.call('GET', KEYS[4]) or 0
return found"""


def booking(number: int, loops: int) -> Command:
    """Return the command that books a number. It replies with its place in the journal, from 1."""
    return (b"EVAL", _BOOK, b"4", *KEYS, b"%d" % number, b"%d" % loops, b"%d" % CELLS)


def audit(loops: int) -> Command:
    """Return the read that replies with the length of the journal, and then with all sums."""
    return (b"EVAL_RO", _AUDIT, b"4", *KEYS, b"%d" % loops)


RUNAWAY: Final = booking(-1, 10**18)
"""Makes half a booking, and never ends."""


class Ledger:
    """What the clients know. Appending to a list is atomic."""

    def __init__(self) -> None:
        self.numbers = itertools.count(1)
        self.sent: list[tuple[int, ...]] = []
        """The numbers of each script or transaction."""
        self.places: dict[int, int] = {}
        """Acknowledged bookings, with their places in the journal."""
        self.refused: list[int] = []
        """Bookings with an error that promises that they had no effect."""
        self.audits: list[tuple[int, int, frozenset[int]]] = []
        """For each read: `length` before it was sent, the length that it saw, and the sums that it saw."""
        self.length = 0
        """A length of the journal that a reply has shown."""
        self.outcomes: Counter[str] = Counter()
        """Of long commands."""

    def booked(self, number: int, place: int) -> None:
        """Note the reply to a booking."""
        self.places[number] = place
        self.length = max(self.length, place)

    def audited(self, known: int, reply: list[Any]) -> None:
        """Note the reply to a read. `known` is `length` before it was sent."""
        length, *sums = reply
        complete = len(sums) == 2 + CELLS * bool(length)
        self.audits.append((known, length, frozenset(map(int, sums) if complete else ())))
        self.length = max(self.length, length)

    def check(self, run: Callable[..., Any]) -> list[str]:
        """Return what is wrong. `run` runs a command on one node."""
        self.audited(self.length, run(*audit(0)))
        journal = [int(number) for number in run(b"LRANGE", JOURNAL, b"0", b"-1")]
        there, sums = Counter(journal), [0, *itertools.accumulate(journal)]
        mistakes = {
            "bookings executed twice": {number for number, times in there.items() if times > 1},
            "bookings lost or moved": {
                number for number, place in self.places.items() if journal[place - 1 : place] != [number]
            },
            "bookings refused but there": {*self.refused} & {*there},
            "bookings of a runaway": {*there} - {*itertools.chain.from_iterable(self.sent)},
            "transactions in part": {
                each for each in self.sent if 0 < len({*each} & there.keys()) < len(each)
            },
            "reads of an old state": {length for known, length, _ in self.audits if length < known},
            "reads of half a booking": {
                length for _, length, seen in self.audits if length >= len(sums) or seen != {sums[length]}
            },
        }
        return [f"{len(found)} {what}: {sorted(found)[:10]}" for what, found in mistakes.items() if found]


class Clerk(Client):
    """Makes short bookings and short reads."""

    think_s = 0.3

    def __init__(self, number: int, world: World, record: Record, seed: int, ledger: Ledger) -> None:
        super().__init__(number, world, record, seed, think_s=self.think_s)
        self._world = world
        self._ledger = ledger

    def _bundle(self, connection: Connection) -> None:
        if self._rng.random() < 0.3:
            self._book(connection, [[0]])
        else:
            self._audit(connection, 0)

    def _book(self, connection: Connection, units: list[list[int]]) -> None:
        """Send bookings in one piece. Each unit has the loops of a script, or of those of a transaction."""
        ledger = self._ledger
        numbers = [tuple(next(ledger.numbers) for _ in unit) for unit in units]
        ledger.sent += numbers
        scripts = [list(map(booking, *each, strict=False)) for each in zip(numbers, units, strict=True)]
        sent = [each if len(each) == 1 else [(b"MULTI",), *each, (b"EXEC",)] for each in scripts]
        commands = list(itertools.chain.from_iterable(sent))
        replies: list[Any] = list(self._exchange(connection, commands, waits=any(map(any, units))))
        places = []
        for unit, booked, end in zip(units, numbers, itertools.accumulate(map(len, sent)), strict=True):
            last = [as_a_whole(each) for each in replies[end - 1 : end]]
            executed = self._outcome("writes", any(unit), commands[end - 1], last)
            if executed:
                reply = replies[end - 1]
                for number, place in zip(booked, reply if len(unit) > 1 else [reply], strict=True):
                    assert isinstance(place, int), f"a booking in a transaction replied {place!r}"
                    ledger.booked(number, place)
                    places.append(place)
            elif executed is False:
                ledger.refused += booked
        assert places == sorted(places), f"the bookings of a pipeline have the places {places}"

    def _audit(self, connection: Connection, loops: int) -> None:
        known, command = self._ledger.length, audit(loops)
        replies: list[Any] = list(self._exchange(connection, [command], waits=bool(loops)))
        if self._outcome("reads", bool(loops), command, replies):
            self._ledger.audited(known, replies[0])

    def _outcome(self, kind: str, long: bool, command: Command, replies: list[object]) -> bool | None:
        """Tell whether a command was executed. None: nobody knows. `replies` has its reply, if one came."""
        error = str(replies[0]) if replies and isinstance(replies[0], hiredis.ReplyError) else ""
        if long and DROPPED.search(error):
            executed: bool | None = False
        else:
            executed = self._executed(command[:1], replies[0]) if replies else None
        if long:
            outcome = {True: "done", False: "not executed", None: "unknown"}[executed]
            self._ledger.outcomes[f"{kind} {outcome}"] += 1
        return executed


class LongClerk(Clerk):
    """Sends long writes and long reads: from time to time, and when a fault is about to begin."""

    reply_s = 60.0
    think_s = 0.0

    def _bundle(self, connection: Connection) -> None:
        rng, began_s = self._rng, time.monotonic()
        loops = rng.choice(LONG_LOOPS)
        if rng.random() < 0.3:
            self._audit(connection, loops)
        else:
            long = [loops] if rng.random() < 0.6 else [0, loops, 0]
            with self._world.holding_up():
                self._book(connection, rng.choice(([long], [[0], long, [0]])))
        self._close()  # It is the turn of another node.
        pause_s = rng.uniform(0.5, 1.5) * max(PAUSE_S, PAUSE_PER_WAIT * (time.monotonic() - began_s))
        ending_s, wanted = time.monotonic() + pause_s, self._world.long_command_wanted
        while time.monotonic() < ending_s and not wanted.is_set() and not self._stopping.wait(0.02):
            pass
        wanted.clear()
