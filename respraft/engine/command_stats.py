"""Measures commands: how often they run, how long they take, and which ones are slow.

The clock is read twice for each call of the state machine, and not for each command. The commands of one call
share its time, and so do the commands of a transaction. If a call was slow, the command that did the most
work in it counts as the slow one (`heavy`). So a command that runs alone, as on a node with little load, is
measured exactly.

The time of a command is the time that it keeps this node busy, without waiting for other nodes. A write runs
on every node, so every node counts it. The commands of a script are counted, and their time belongs to the
script.

A command may be undone and run again, in a worker. So what its nested commands count, show and log is
*tentative* until it ends.
"""

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from itertools import accumulate
from typing import Final

from respraft.engine.acl.users import AS, original
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.key_stats import LargeCollections, Lookups
from respraft.engine.multi import NAME as TRANSACTION
from respraft.replica.columns import Columns
from respraft.resp.replies import is_error
from respraft.watchdog.activity import Activity

BUCKETS: Final = 32
"""Of a histogram. Bucket n has the calls that took less than 2 ** n microseconds."""

NAMES_MAX: Final = 2000
"""Names that are counted. Only a faulty node sends so many."""

SLOW_MAX: Final = 1000
"""Commands of one call that are reported as slow: the last ones. With a limit of 0 us, all are slow."""

HELD_BYTES_MAX: Final = 16 << 20
"""Memory for tentative output. Above it, the output is given at once, and so perhaps twice."""

_HELD_ITEM_BYTES: Final = 200
_HELD_ARGUMENT_BYTES: Final = 50

_SCRIPTS: Final = (b"EVAL", b"EVALSHA", b"FCALL", b"EVAL_RO", b"EVALSHA_RO", b"FCALL_RO")

_log: Final = logging.getLogger("respraft.commands")


class Usage:
    """How one command was used."""

    __slots__ = ("calls", "failed", "histogram", "rejected", "tentative", "took_us", "untimed")

    def __init__(self) -> None:
        self.calls = 0
        """Calls whose time was measured."""
        self.untimed = 0
        """Other calls, such as those of scripts, less the tries after which a client stayed blocked."""
        self.tentative = 0
        """Calls of scripts that become `untimed` when the client's command ends."""
        self.failed = 0
        """Calls of both kinds that replied with an error."""
        self.rejected = 0
        """Requests that were refused before they ran. They are not calls."""
        self.took_us = 0.0
        self.histogram = [0] * BUCKETS

    def count(self, calls: int, each_us: float) -> None:
        """Add calls that took equally long."""
        self.calls += calls
        self.took_us += calls * each_us
        self.histogram[min(int(each_us).bit_length(), BUCKETS - 1)] += calls

    def add(self, other: Usage) -> None:
        """Add the calls of another command."""
        self.calls += other.calls
        self.untimed += other.untimed
        self.failed += other.failed
        self.rejected += other.rejected
        self.took_us += other.took_us
        self.histogram = [one + two for one, two in zip(self.histogram, other.histogram, strict=True)]

    def percentile_us(self, percent: float) -> int:
        """Return a time in which so many of the calls have ended. It is up to twice too high."""
        ended = accumulate(self.histogram)
        return next(1 << place for place, total in enumerate(ended) if 100 * total >= percent * self.calls)


class Meter:
    def __init__(
        self,
        clock_s: Callable[[], float] = lambda: 0.0,
        lookup: Callable[[bytes], Definition | None] = lambda _name: None,
    ) -> None:
        """Begin without calls.

        Args:
            clock_s: A clock for short times. By default nothing takes time, so runs can be repeated.
            lookup: Tells which commands have subcommands.
        """
        self.clock_s: Final = clock_s
        self.slow_us = 1 << 62
        """From how many microseconds on a command is slow."""
        self.on_slow: Callable[[Args, int], None] = lambda _args, _took_us: None
        """Gets a slow command, and its time in microseconds."""
        self.lookup: Final = lookup
        self.large: Final = LargeCollections()
        self.lookups: Final = Lookups()
        self.activity: Final = Activity()
        self.expired_fields = 0
        """Of hashes, since the start."""
        self.watch_fallbacks = 0
        """Transactions that got nil because a watched key may have changed."""
        self.internal_errors = 0
        """Commands that have failed because of a defect of respraft."""
        self._logged_errors: set[tuple[str, str]] = set()
        self.heavy: list[Args] = []
        """Commands of the present call that did much work, in order."""
        self.inside: list[Sequence[Args]] = []
        """Commands of each transaction in the present call."""
        self.show: Callable[[int, Args], None] | None = None
        """Gets database and arguments of each command of a script, while a client runs MONITOR."""
        self.renew_script: Callable[[bytes, bytes], None] = lambda _name, _text: None
        """Gets SHA-1 and text of a script that a read has used, if it is not cached or is evicted next."""
        self.running_function: Callable[[], tuple[Args, int] | None] = lambda: None
        """Returns a long FCALL on this node, and its age in milliseconds."""
        self.long_commands: Final[Counter[tuple[str, str]]] = Counter()
        """Since the start, by kind and outcome (`long/commands.py`)."""
        self.has_tentative = False
        """The client's command must end with `settle` or `retract`."""
        self._tentative_calls: list[Usage] = []
        self._tentative_failures: dict[bytes, int] = {}
        self._tentative_inside = 0  # So many of the last items of `inside`.
        self._held: list[Callable[[], None]] = []
        self._held_bytes = 0
        self._usage: dict[bytes, Usage] = {}

    def attach(
        self, *, on_slow: Callable[[Args, int], None], running_function: Callable[[], tuple[Args, int] | None]
    ) -> None:
        """Take the server that was built on this meter's state machine. See the attributes of these names."""
        self.on_slow = on_slow
        self.running_function = running_function

    def count(self, commands: Sequence[Args], start_s: float) -> None:
        """Count the commands of a call of the state machine that began at `start_s`."""
        number = len(commands)
        if not number:
            return
        took_us = (self.clock_s() - start_s) * 1_000_000
        for transaction in self.inside:
            number += len(transaction)
        each_us = took_us / number
        self._add(commands, each_us)
        for transaction in self.inside:
            self._add(transaction, each_us)
        if took_us >= self.slow_us:
            self._tell(commands, took_us, each_us)
        if self.inside:
            self.inside = []
        if self.heavy:
            self.heavy = []

    def _add(self, commands: Sequence[Args], each_us: float) -> None:
        if len(commands) == 1:
            self._of_call(original(commands[0])).count(1, each_us)
            return
        containers: set[bytes] = set()
        for name, calls in _names_of(commands).items():
            definition = self.lookup(name)
            if definition is not None and definition.subcommands:
                containers.add(name)
            else:
                self.of(name.upper()).count(calls, each_us)
        if containers:
            for args in map(original, commands):
                if args[0] in containers:
                    self._of_call(args).count(1, each_us)

    def _of_call(self, args: Args) -> Usage:
        definition = self.lookup(args[0])
        if definition is None:
            return self.of(args[0].upper())
        return self.of(b"|".join(args[:2]).upper() if definition.subcommands else definition.name)

    def of(self, name: bytes) -> Usage:
        """Return the counters of a command by its upper-case name, such as `GET` or `CLIENT|LIST`."""
        usage = self._usage.get(name)
        if usage is None:
            usage = Usage()
            if name and len(self._usage) < NAMES_MAX:
                self._usage[name] = usage
        return usage

    def count_failure(self, definition: Definition, reply: object) -> None:
        """Count a call as failed if its reply is an error."""
        if is_error(reply):
            self.of(definition.name).failed += 1

    def count_internal_error(self, place: str, error: Exception) -> None:
        """Count an exception that only a defect can raise. Log each kind of it once for each place."""
        self.internal_errors += 1
        kind = type(error).__name__
        if (place, kind) not in self._logged_errors:
            self._logged_errors.add((place, kind))
            _log.error(
                "internal error in %s (%s). This is a defect of respraft: report it with the traceback in "
                "this node's log",
                place,
                kind,
                exc_info=error,
            )

    def take_back(self, definition: Definition) -> None:
        """Do not count a call that was only a try. The command counts when it gets its reply."""
        self.of(definition.name).untimed -= 1

    def count_untimed(self, definition: Definition, reply: object) -> None:
        """Count a call whose time was not measured."""
        self.of(definition.name).untimed += 1
        self.count_failure(definition, reply)

    def begin_transaction(self, commands: Sequence[Args]) -> None:
        """Note the commands of a transaction, tentatively."""
        self.inside.append(commands)
        self._tentative_inside += 1
        self.has_tentative = True

    def count_script_call(self, definition: Definition, reply: object) -> None:
        """Count a call of a script, tentatively."""
        usage = self.of(definition.name)
        if not usage.tentative:
            self._tentative_calls.append(usage)
        usage.tentative += 1
        self.has_tentative = True
        if is_error(reply):
            self.count_nested_failure(definition, reply)

    def count_nested_failure(self, definition: Definition, reply: object) -> None:
        """Do what `count_failure` does, tentatively."""
        if is_error(reply):
            self._tentative_failures[definition.name] = self._tentative_failures.get(definition.name, 0) + 1
            self.has_tentative = True

    def show_later(self, database: int, args: Args) -> None:
        """Give a call of a script to `show`, tentatively."""
        if self.show is not None:
            size = sum([len(arg) + _HELD_ARGUMENT_BYTES for arg in args])
            self.hold(partial(self.show, database, args), size)

    def hold(self, output: Callable[[], None], size: int) -> None:
        """Call `output`, which keeps `size` bytes in memory, unless the command is retracted."""
        self._held.append(output)
        self._held_bytes += size + _HELD_ITEM_BYTES
        self.has_tentative = True
        if self._held_bytes > HELD_BYTES_MAX:
            self._release()

    def settle(self) -> None:
        """End a client's command. What was tentative counts."""
        for usage in self._tentative_calls:
            usage.untimed += usage.tentative
            usage.tentative = 0
        self._tentative_calls.clear()
        if self._tentative_failures:
            for name, failures in self._tentative_failures.items():
                self.of(name).failed += failures
            self._tentative_failures.clear()
        self._tentative_inside, self.has_tentative = 0, False
        if self._held:
            self._release()

    def retract(self) -> None:
        """End a client's command that will run again. Forget what was tentative."""
        del self.inside[len(self.inside) - self._tentative_inside :]
        for usage in self._tentative_calls:
            usage.tentative = 0
        self._tentative_calls, self._tentative_failures, self._tentative_inside = [], {}, 0
        self._held, self._held_bytes, self.has_tentative = [], 0, False

    def _release(self) -> None:
        held, self._held, self._held_bytes = self._held, [], 0
        for output in held:
            output()

    def reset(self) -> None:
        """Forget all calls."""
        self._usage = {}

    def usage(self) -> dict[str, Usage]:
        """Return how the commands were used, by name in lower case."""
        return {
            name.decode("latin-1").lower(): usage
            for name, usage in sorted(self._usage.items())
            if usage.calls or usage.untimed or usage.failed or usage.rejected
        }

    def _tell(self, commands: Sequence[Args], took_us: float, each_us: float) -> None:
        if each_us >= self.slow_us:
            ran = [args for part in (commands, *self.inside) for args in part if args[0] != TRANSACTION]
            for args in ran[-SLOW_MAX:]:
                self.on_slow(original(args), round(each_us))
            return
        suspects = commands if len(commands) == 1 else self.heavy
        if not suspects and any(name.upper() in _SCRIPTS for name in _names_of(commands)):
            suspects = [args for args in commands if original(args)[0].upper() in _SCRIPTS]
        for args in suspects[:1]:
            self.on_slow(original(args), round(took_us))


def _names_of(commands: Sequence[Args]) -> dict[bytes, int]:
    """Count the commands by name, as the clients have sent it."""
    if type(commands) is Columns:
        if commands.name != AS:
            return {commands.name: len(commands)}
        return dict(Counter(commands.arguments[1]))
    names = [args[0] for args in commands]
    # A transaction may have no commands.
    if names and names[0] != AS and names.count(names[0]) == len(names):  # Without a hash of each name.
        return {names[0]: len(names)}
    counts: dict[bytes, int] = {}
    for args in commands:
        name = original(args)[0]
        counts[name] = counts.get(name, 0) + 1
    return counts
