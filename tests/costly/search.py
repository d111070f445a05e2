"""Measures calls of every command on every shape of data, and compares their cost with their charge.

A call is repeated in a transaction that is then undone, so the data stays as it is. The charge is the share
of a first try's limits that the calls use, in *units*: a transaction has as many as it may touch elements.
So cost for a unit, times that limit, is how long such calls can hold the event loop.

What is paid once, such as the first pass over deleted rows, is left out: each call runs once before it is
measured. `Result.first` has the processor time of that run. Its steps are not counted, which is slow.
"""

import math
import operator
import random
import statistics
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, cycle, islice
from pathlib import Path
from typing import Final, Protocol

from respraft.commands.registry import lookup
from respraft.compat import FEATURE_LEVEL
from respraft.costs import CHECKED_BYTES_PER_STEP, STEPS_PER_ELEMENT
from respraft.engine.budget import FIRST_TRY_BYTES_MAX, FIRST_TRY_TRANSACTION_WORK_MAX, FIRST_TRY_UNITS_MAX
from respraft.engine.catalog.definition import Args, Definition, Kind
from respraft.engine.context import Context
from respraft.engine.multi import encode_transaction, work_of
from respraft.engine.state_machine import KeyspaceMachine
from respraft.keyspace.rows.budget import TOUCHED_PER_HELD
from respraft.replica.state_machine import CommittedBatch
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.storage.state import RocksStateStore
from tests.costly import data
from tests.costly.calls import Caller, commands
from tests.support.long_commands import REFUSE_LONG_COMMANDS

TIMES_MEDIAN_MAX: Final = 10
UNITS_MAX: Final = FIRST_TRY_TRANSACTION_WORK_MAX

NOW_MS: Final = 1_700_000_000_000
NEED_AN_IMPORT: Final = ("raft.import|renew", "raft.import|run", "raft.import|end")
"""They take the id of a running import, so only their errors are measured."""

DRAWS_MAX: Final = 500
"""So often a call with an option is drawn, until one succeeds."""

REDRAWS_MAX: Final = 10
"""The same for each call on neighbours and indexes, which a call that fails does not reach."""

ROUNDS: Final = 5
TRIES: Final = 4
"""A call that costs much is measured again, because other programs may have disturbed it. The lowest cost
counts. Each round has several tries, because the processor's caches are cold after a pause."""


class Gauge(Protocol):
    """A cost that only grows while the gauge is on."""

    repeats: int
    """So many calls make the cost of measuring small."""
    pause_s: float
    """Between the rounds. Other programs can slow a core down for seconds."""

    def switch(self, *, on: bool) -> None: ...

    def read(self) -> float: ...


class ProcessorTime:
    """In microseconds."""

    repeats = 3
    pause_s = 2.0

    def switch(self, *, on: bool) -> None:
        pass

    def read(self) -> float:
        return time.thread_time() * 1e6


class Steps:
    """Calls of functions, and rows that iterations yield. Compiled modules would hide theirs."""

    repeats = 1
    pause_s = 0.0
    count = 0

    def switch(self, *, on: bool) -> None:
        sys.setprofile(self._count if on else None)

    def read(self) -> float:
        return self.count / 2

    def _count(self, _frame: object, _event: str, _argument: object) -> None:
        self.count += 1


@dataclass
class Result:
    name: str
    shape: str
    args: Args
    cost: float
    """For a unit."""
    first: float
    has_failed: bool

    def __str__(self) -> str:
        return data.brief(self.args)


class Search:
    """A keyspace with all shapes of data."""

    def __init__(self, path: Path, gauge: Gauge, large: int, shapes: tuple[str, ...] = data.SHAPES) -> None:
        """`large` is the number of elements of a large collection."""
        self._gauge = gauge
        self._shapes = shapes
        self._many = large // 30
        self._marks: list[tuple[float, float, float, float]] = []  # Cost, and three charges.
        self._has_failed = False
        self._is_warming_up = False
        probes = {
            name: Definition(name=name, arity=1, kind=Kind.WRITE, function=function)
            for name, function in ((b"MARK", self._mark), (b"UNDO", self._undo))
        }
        self._store = RocksStateStore(path, write_buffer_bytes=1 << 30, block_cache_bytes=256 << 20)
        self._store.allow_blob_files()
        self._machine = KeyspaceMachine(
            self._store,
            lookup=lambda name: probes.get(name) or lookup(name),
            rng=random.Random(0),
            read_bytes_max=1 << 30,
            changed_bytes_max=1 << 31,
        )
        self._machine.use_level(FEATURE_LEVEL)
        self._index, self._now_ms = 0, NOW_MS
        self._fill(large)
        self._now_ms += data.TTL_MS
        self.untried: Final[list[str]] = []
        """The options with which no call has succeeded."""

    def close(self) -> None:
        self._store.close()

    def results(self, seed: int, share: float, wanted: Callable[[str], bool]) -> Iterator[Result]:
        """Measure calls with each option, for this share of all shapes and keys of the command's type.

        A call without options is measured for each of them. Above 1, there are several calls for each.
        """
        for definition in commands():
            name = definition.full_name
            if not wanted(name):
                continue
            draw = random.Random(f"{seed} {name}")
            caller = Caller(definition, draw, self._payloads, self._many)
            places = [(shape, key) for shape in self._shapes for key in caller.keys]
            for option, word in caller.options().items():
                count = math.ceil(len(places) * (share if option else max(share, 1)))
                draw.shuffle(places)
                has_succeeded = False
                for number, (shape, key) in enumerate(islice(cycle(places), count + DRAWS_MAX)):
                    if has_succeeded and number >= count:
                        break
                    args = caller.call(option, key, alone=not option and number < len(places))
                    result = self.measure(name, shape, args)
                    for _ in range(0 if shape in data.SHAPES else REDRAWS_MAX):
                        if result.has_failed:
                            result = self.measure(name, shape, caller.call(option, key, alone=True))
                    has_succeeded |= not result.has_failed
                    yield result
                if not has_succeeded and name not in NEED_AN_IMPORT:
                    self.untried.append(f"{name} {word}".strip())

    def too_costly(self, results: list[Result], times: float = TIMES_MEDIAN_MAX) -> list[Result]:
        """Return the results that cost so many times the median, the highest first."""
        most = times * median(results)
        for _ in range(ROUNDS):
            if too_costly := [result for result in results if result.cost > most]:
                time.sleep(self._gauge.pause_s)
            for result in too_costly:
                for _ in range(TRIES):
                    if result.cost > most:
                        again = self.measure(result.name, result.shape, result.args)
                        result.cost = min(result.cost, again.cost)
        return sorted([result for result in results if result.cost > most], key=lambda result: -result.cost)

    def measure(self, name: str, shape: str, args: Args) -> Result:
        self._is_warming_up = True
        first, _ = self._measure(shape, [args])
        self._is_warming_up = False
        has_failed = self._has_failed
        cost, units = self._measure(shape, [args] * self._gauge.repeats)
        return Result(name, shape, args, cost / units, first, has_failed)

    def _measure(self, shape: str, calls: list[Args]) -> tuple[float, float]:
        """Return cost and units of some calls."""
        self._marks.clear()
        transaction = [[b"MARK"], *calls, [b"MARK"], [b"UNDO"]]
        self._has_failed = False
        self._run(encode_transaction(transaction, [self._shapes.index(shape)] * len(transaction)))
        ended = self._gauge.read(), UNITS_MAX, 0, 0  # If the calls have reached a limit.
        self._gauge.switch(on=False)
        before, after = [*self._marks, ended, ended][:2]
        cost, elements, steps, others = map(operator.sub, after, before, strict=False)
        steps += sum(map(len, chain(*calls))) / CHECKED_BYTES_PER_STEP / STEPS_PER_ELEMENT
        return cost, max(elements + work_of(calls), steps) + max(others, 0)

    def _mark(self, context: Context, _args: Args) -> Reply:
        cost = self._gauge.read()
        self._gauge.switch(on=False)
        budget, rows, meter = context.budget, context.keyspace.budget, self._machine.meter
        byte_counts = budget.bytes_used, rows.stored, rows.touched / TOUCHED_PER_HELD
        shares = (
            max(*byte_counts, context.keyspace.written_bytes) / FIRST_TRY_BYTES_MAX,
            1 - budget._units_left / FIRST_TRY_UNITS_MAX,
        )
        if self._marks:
            self._has_failed = bool(meter._tentative_failures)
        else:
            self._gauge.switch(on=not self._is_warming_up)
            cost = self._gauge.read()
        self._marks.append((cost, budget.work_used, budget.work_of_steps, sum(shares) * UNITS_MAX))
        return None

    def _undo(self, context: Context, _args: Args) -> Reply:
        raise context.budget.give_up()

    def _fill(self, large: int) -> None:
        self._run(REFUSE_LONG_COMMANDS)  # No command needs a worker then.
        no_functions = self._run([b"FUNCTION", b"DUMP"])
        self._prepare(0, data.libraries(large))
        for database, shape in enumerate(self._shapes):
            calls = data.fill(shape, large)
            self._prepare(database, self._with_neighbours(calls) if shape == "neighbours" else calls)
            if shape == "indexed":
                self._prepare(database, data.indexed(self._many))
        for shape in ("churned", "shrunk"):
            self._machine.flush()
            self._prepare(self._shapes.index(shape), data.thin(shape, large))
        keys = [key.encode() for keys in data.KEYS.values() for key in keys]
        dumps = [self._run([b"DUMP", key], database) for key in keys for database in range(3)]
        self._payloads = [*dumps, *[self._run([b"FUNCTION", b"DUMP"]), no_functions] * 5]
        self._run([*REFUSE_LONG_COMMANDS[:-1], b"30000"])

    def _with_neighbours(self, calls: Iterable[Args]) -> Iterator[Args]:
        """Collections are stored in the order of their creation. So each new one is followed by another."""
        keyspace, value, seen = self._machine._keyspace, random.Random(0).randbytes(data.NEIGHBOUR_BYTES), -1
        for args in calls:
            if keyspace.number != seen:
                yield [b"XADD", b"neighbour%d" % keyspace.number, b"*", b"value", value]
                seen = keyspace.number
            yield args

    def _prepare(self, database: int, calls: Iterable[Args]) -> None:
        for args in calls:
            reply = self._run(args, database)
            assert not isinstance(reply, ReplyError), (args[:3], reply)

    def _run(self, args: Args, database: int = 0) -> Reply:
        self._index += 1
        [reply] = self._machine.apply(CommittedBatch(self._index, self._now_ms, [args], [database]))
        self._machine.commit({})
        return reply


def median(results: list[Result]) -> float:
    """Return the median of the commands' medians, so that a command with many options counts once.

    JSON and search are left out. They pay for the worst text, and so would lower it.
    """
    costs: dict[str, list[float]] = {}
    for result in results:
        if not result.has_failed and not result.name.startswith(("json.", "ft.")):
            costs.setdefault(result.name, []).append(result.cost)
    return statistics.median(map(statistics.median, costs.values()))
