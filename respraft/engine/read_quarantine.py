"""The quarantine of reads in which a node has died (`replica/deaths.py`).

Only one node runs a read, and a worker gives the same reply as the event loop. So this quarantine is no part
of the state. Each node builds its own, from its deaths and those of its peers, by the rules of
`quarantine.py`.

    the node has                             similar reads
    crashed or hung in the read              are in quarantine
    been killed in the read                  are *on trial*: the next one runs in a worker. If that fails,
                                             they are in quarantine
    been killed again, and so has a worker   are barred from workers
"""

from collections.abc import Callable, Sequence
from itertools import islice
from typing import Final, NamedTuple

from respraft.engine.budget import Budget
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.quarantine import UNKNOWN, Quarantine, barred, blame_of, name_of
from respraft.keyspace.settings import Settings
from respraft.replica.ruling import Blame, Death
from respraft.watchdog.underway import LONG_READS, Underway

TRIALS_FACTOR: Final = 10
"""Sound reads may use up the trials. So each further kill in a row brings this many times more of them."""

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
            count = len({each.unix_ms for each in recent[: place + 1] if each.kind == death.kind})
            time_ms, self.is_active = now_ms - abs(unix_ms - death.unix_ms), True
            if death.is_crash:
                self._proven.add(death.kind, UNKNOWN, time_ms, [death.key])
            elif not death.in_worker:
                self._on_trial.add(death.kind, UNKNOWN, time_ms, [death.key])
                self._trials[death.kind] = max(self._trials.get(death.kind, 0), TRIALS_FACTOR ** (count - 1))
            elif count > 1:
                self._proven.add(barred(death.kind), UNKNOWN, time_ms, [death.key])

    def kinds(self) -> list[str]:
        """Return the kinds that are in quarantine. A trial is no news."""
        return self._proven.kinds(self._now_ms())

    # -- On the event loop ---------------------------------------------------------------------------

    def begin_turn(self) -> None:
        """Forget what has ended."""
        now_ms, self._stopped = self._now_ms(), None
        self._trials = {kind: left for kind, left in self._trials.items() if self._on_trial.has(kind, now_ms)}
        self.is_active = bool(self._trials or self.kinds())

    def has_command(self, definition: Definition, args: Args, *, may_be_long: bool) -> bool:
        """Tell whether a read must stay off the event loop. No read is refused because of one kill."""
        now_ms = self._now_ms()
        if self._proven.has_command(definition, args, now_ms):
            return True
        if not self._on_trial.has_command(definition, args, now_ms):
            return False
        return self._trials.get(blame_of(definition, args).kind, 0) > (0 if may_be_long else 1)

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

    def end_long(self, run: object) -> None:
        self._long_reads.pop(run, None)
        self._show_long_reads()

    def fail(self, blame: Blame) -> None:
        """Note that the worker of a stopped read has died or hung."""
        self._proven.add(blame.kind, blame.digest, self._now_ms(), blame.keys)
        self.is_active = True

    def _show_long_reads(self) -> None:
        self._underway.set_long_reads(list(islice(self._long_reads.values(), LONG_READS)))

    def _use_trial(self, kind: str) -> bool:
        left = self._trials.pop(kind, 0)
        if left > 1:
            self._trials[kind] = left - 1
        return left > 0

    def _now_ms(self) -> int:
        return _EPOCH_MS + int(1000 * self._clock_s())
