"""Runs a long write in a worker, and takes over its result. `replica/gate.py` decides whether it counts."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Final

from respraft.compat import at_level
from respraft.engine.command_stats import Meter
from respraft.engine.definition import Definition
from respraft.engine.effect_types import Effect
from respraft.engine.executor import Executor
from respraft.engine.outcomes import Outcome, replies_of
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.state_machine import Kept, LongWrite, Verdict
from respraft.resp.errors import ReplyError
from respraft.resp.replies import checksum
from respraft.storage.state_interface import StateStore
from respraft.worker.interface import Task, TaskState, Workers

_ALL_KINDS: Final = -1
"""A client may subscribe or block while the worker runs, so the worker collects all effects."""

_NO_LIMIT: Final = 1 << 60


@dataclass(frozen=True, slots=True)
class _Result:
    outcome: Outcome
    fingerprint: int
    effects: list[Effect]


class LongWriteRun:
    """See `LongRun`."""

    def __init__(
        self,
        write: LongWrite,
        *,
        workers: Workers,
        store: StateStore,
        lookup: Callable[[bytes], Definition | None],
        level: int,
        timeout_ms: int,
        installed: Callable[[], int],
    ) -> None:
        """Start the worker. All changes of the keyspace are on their way to `store`.

        `installed` is called when the store has the worker's changes. It returns the effects that are wanted.
        """
        self.timeout_ms: Final = timeout_ms
        self._installed = installed
        self._task: Task[_Result] = workers.start_write(store, partial(_run, write, lookup, level))

    @property
    def state(self) -> TaskState:
        return self._task.state

    def keep(self) -> Kept:
        result = self._task.result()
        self._task.install()
        wanted = self._installed()
        effects = [effect for effect in result.effects if effect.kind & wanted]
        return Kept(result.outcome, result.fingerprint, effects)

    def close(self) -> None:
        self._task.close()


def error_of(verdict: Verdict, timeout_ms: int) -> ReplyError:
    """Return the reply to a long write that was dropped."""
    if verdict is Verdict.KILLED:
        return ReplyError("ERR", "Script killed by user with SCRIPT KILL. Nothing was changed")
    if verdict is Verdict.TIMED_OUT:
        return ReplyError(
            "ERR",
            f"the command ran longer than long-command-timeout ({timeout_ms} ms). It was stopped, and "
            "nothing was changed",
        )
    if verdict is Verdict.OUT_OF_MEMORY:
        return ReplyError("OOM", "the command needs too much memory. It was stopped, and nothing was changed")
    return ReplyError("ERR", "the worker process of the command has died. Nothing was changed. Try again")


def _run(
    write: LongWrite, lookup: Callable[[bytes], Definition | None], level: int, store: StateStore
) -> _Result:
    """Runs in the worker."""
    keyspace = Keyspace(store, changed_bytes_max=_NO_LIMIT)
    executor = Executor(keyspace, lookup, random.Random(0), Meter())
    executor.use_compat(at_level(level))
    executor.budget.in_worker = True
    executor.context.want_effects(_ALL_KINDS)
    keyspace.begin()
    outcomes = executor.apply(write.index, write.time_ms, [write.command], [write.database], ())
    fingerprint = checksum(list(replies_of(outcomes)), write.fingerprint ^ executor.scripting.writes_checksum)
    keyspace.commit(write.meta(fingerprint))
    keyspace.begin_flush()()
    return _Result(outcomes[0], fingerprint, executor.context.effects.take())
