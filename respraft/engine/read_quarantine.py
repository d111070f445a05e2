"""The quarantine of reads in which a node has died (`replica/bad_entries/deaths.py`).

Only one node runs a read, and a worker gives the same reply as the event loop. So this quarantine is no part
of the state. Each node builds its own, from its deaths and those of its peers, by the rules of
`quarantine.py`.

    the node has                             similar reads
    crashed or hung in the read              are in quarantine
    been killed in the read                  are *on trial*: the next one runs in a worker. If that fails,
                                             they are in quarantine
    been killed again, and so has a worker   are barred from workers

Kills of a busy node often meet the same sound command. So only those on one key add up quickly, and a kill
does not count if a worker of that process has finished the command on that key.
"""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final, NamedTuple

from respraft.engine.budget import Budget
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.quarantine import UNKNOWN, Quarantine, barred, blame_of, name_of
from respraft.keyspace.settings import Settings
from respraft.replica.bad_entries.ruling import Blame, Death
from respraft.replica.supervisor import ATTEMPTS_MAX
from respraft.watchdog.underway import LONG_READS, Underway

TRIALS_FACTOR: Final = 10
TRIALS_MAX: Final = 1000
"""Sound reads may use up the trials. So each further kill on the same key brings more of them."""

PASSED_MAX: Final = 1024
"""Kinds with keys of which a process remembers that a worker has finished them."""

IN_SERIES: Final = b" in a pipeline"
"""Ends the kind of a series. In quarantine, its calls run one by one, so that the next death names a key."""

_EPOCH_MS: Final = 1 << 40
"""Keeps the times from before the start of the clock positive."""


class Stopped(NamedTuple):
    """A read that goes to a worker because of this quarantine."""

    blame: Blame
    is_trial: bool


class ReadQuarantine:
    def __init__(self, underway: Underway, clock_s: Callable[[], float], settings: Settings) -> None:
        """Begin empty. `clock_s` is monotonic."""
        self.is_active = False
        """Whether any read is concerned."""
        self._underway = underway
        self._clock_s = clock_s
        self._proven, self._on_trial = Quarantine(settings), Quarantine(settings)
        self._trials: dict[str, int] = {}  # How many are left, by kind.
        self._repeated: set[tuple[str, int]] = set()  # On trial after `ATTEMPTS_MAX` kills.
        self._passed: deque[tuple[str, int]] = deque(maxlen=PASSED_MAX)
        self._learned: dict[int, Sequence[Death]] = {}  # By node.
        self._stopped: Stopped | None = None
        self._long_reads: dict[object, tuple[str, int]] = {}  # The first ones have a worker.

    def use_settings(self, settings: Settings) -> None:
        self._proven.settings = self._on_trial.settings = settings

    def learn(self, node_id: int, deaths: Sequence[Death], unix_ms: int) -> None:
        """Take the deaths of a node in reads. `unix_ms` is the present time by its clock."""
        known, self._learned[node_id] = self._learned.get(node_id, ()), deaths
        lasts_ms, now_ms = self._proven.settings.quarantine_time, self._now_ms()
        recent = [each for each in deaths if abs(unix_ms - each.unix_ms) < lasts_ms]
        for place, death in enumerate(recent):
            if death in known:
                continue
            time_ms, self.is_active = now_ms - abs(unix_ms - death.unix_ms), True
            if death.is_crash:
                self._proven.add(death.kind, UNKNOWN, time_ms, [death.key])
            else:
                self._count_kill([each for each in recent[: place + 1] if each.kind == death.kind], time_ms)

    def _count_kill(self, row: list[Death], time_ms: int) -> None:
        """Take the last one of a node's deaths in one kind."""
        kind, key = row[-1].kind, row[-1].key
        on_key = len({each.unix_ms for each in row if each.key == key})
        in_workers = [each.key for each in row if each.in_worker]
        if not row[-1].in_worker:
            trials = TRIALS_FACTOR ** max(on_key - 1, int(len(row) > 1))
            self._on_trial.add(kind, UNKNOWN, time_ms, [key])
            self._trials[kind] = max(self._trials.get(kind, 0), min(trials, TRIALS_MAX))
            if on_key >= ATTEMPTS_MAX:
                self._repeated.add((kind, key))
        elif len(in_workers) >= ATTEMPTS_MAX:
            for each in in_workers:
                self._proven.add(barred(kind), UNKNOWN, time_ms, [each])
        elif on_key > 1:
            self._proven.add(barred(kind), UNKNOWN, time_ms, [key])

    def kinds(self) -> list[str]:
        """Return the kinds that are in quarantine. A trial is no news."""
        return self._proven.kinds(self._now_ms())

    # -- On the event loop ---------------------------------------------------------------------------

    def begin_turn(self) -> None:
        """Forget what has ended."""
        now_ms, self._stopped = self._now_ms(), None
        self._trials = {kind: left for kind, left in self._trials.items() if self._on_trial.has(kind, now_ms)}
        self._repeated = {each for each in self._repeated if each[0] in self._trials}
        self.is_active = bool(self._trials or self.kinds())

    def has_command(self, definition: Definition, args: Args, *, may_be_long: bool) -> bool:
        """Tell whether a read must stay off the event loop. Without a worker, that is a refusal."""
        now_ms = self._now_ms()
        if self._proven.has_command(definition, args, now_ms):
            return True
        if not self._on_trial.has_command(definition, args, now_ms):
            return False
        blame = blame_of(definition, args)
        return blame.kind in self._trials and (may_be_long or (blame.kind, blame.keys[0]) in self._repeated)

    def allows_series(self, definition: Definition) -> bool:
        name, now_ms = name_of(definition), self._now_ms()
        kind = name + IN_SERIES.decode()
        is_proven = self._proven.has(name, now_ms) or self._proven.has(kind, now_ms)
        return not (self._use_trial(kind) or is_proven or name in self._trials)

    def stop(self, definition: Definition, args: Args, budget: Budget) -> Exception:
        """See `Quarantine.stop`."""
        now_ms, blame = self._now_ms(), blame_of(definition, args)
        error = self._proven.stop(definition, args, now_ms, budget, "Report this defect of respraft")
        if budget.needs_worker:
            self._stopped = Stopped(blame, not self._proven.has_command(definition, args, now_ms))
        else:
            self._use_trial(blame.kind)
        return error

    # -- In workers ----------------------------------------------------------------------------------

    def bars(self, blame: Blame) -> bool:
        """Tell whether no worker may run a long read."""
        return self._proven.has_call(barred(blame.kind), blame.keys, self._now_ms())

    def begin_long(self, run: object, blame: Blame) -> Stopped | None:
        """Note that a read goes to a worker. Return its part that `stop` has got, if any."""
        self._long_reads[run] = blame.kind, blame.keys[0]
        self._show_long_reads()
        stopped, self._stopped = self._stopped, None
        if stopped is not None and stopped.is_trial:
            self._use_trial(stopped.blame.kind)
        return stopped

    def finish_long(self, run: object) -> None:
        """Note that a worker has finished its read."""
        if run in self._long_reads:
            self._passed.append(self._long_reads[run])

    def end_long(self, run: object) -> None:
        self._long_reads.pop(run, None)
        self._show_long_reads()

    def fail(self, blame: Blame) -> None:
        """Note that the worker of a stopped read has died or hung."""
        self._proven.add(blame.kind, blame.digest, self._now_ms(), blame.keys)
        self.is_active = True

    def interrupt(self, stopped: Stopped) -> None:
        """Note that the worker of a stopped read was ended before it could show anything."""
        kind, self.is_active = stopped.blame.kind, True
        if stopped.is_trial:
            self._trials[kind] = self._trials.get(kind, 0) + 1
        else:
            self._proven.add(kind, UNKNOWN, self._now_ms(), stopped.blame.keys)

    def _show_long_reads(self) -> None:
        running = islice(self._long_reads.values(), LONG_READS)
        self._underway.set_long_reads([each for each in running if each not in self._passed])

    def _use_trial(self, kind: str) -> bool:
        left = self._trials.pop(kind, 0)
        if left > 1:
            self._trials[kind] = left - 1
        return left > 0

    def _now_ms(self) -> int:
        return _EPOCH_MS + int(1000 * self._clock_s())
