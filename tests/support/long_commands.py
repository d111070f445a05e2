"""Long commands on a `KeyspaceMachine` without a replica."""

from collections.abc import Sequence
from typing import Final

from respraft.engine.budget import Budget
from respraft.engine.catalog.definition import Args
from respraft.engine.effect_types import Effect
from respraft.engine.state_machine import KeyspaceMachine
from respraft.replica.state_machine import CommittedBatch, Kept, LongWrite, TooLong
from respraft.resp.replies import Reply

REFUSE_LONG_COMMANDS: Final = [b"CONFIG", b"SET", b"long-command-timeout", b"0"]
"""After this write, a command that reaches a limit for work gets an error."""


def apply_long(machine: KeyspaceMachine, index: int, time_ms: int, command: Args, database: int = 0) -> Kept:
    """Apply a long entry with the verdict "keep"."""
    run = machine.begin_long(LongWrite(index, time_ms, command, database, 0, lambda _fingerprint: {}))
    try:
        return run.keep()
    finally:
        run.close()


def apply_entry(
    machine: KeyspaceMachine, index: int, time_ms: int, commands: Sequence[Args], database: int = 0
) -> tuple[list[Reply], list[Effect]]:
    """Apply and commit writes. If the entry ends in front of one, run that in a worker, as a replica does."""
    replies = machine.apply(CommittedBatch(index, time_ms, commands, [database] * len(commands)))
    effects = machine.commit({})
    if replies and isinstance(replies[-1], TooLong):
        kept = apply_long(machine, index, time_ms, commands[len(replies) - 1], database)
        replies[-1] = kept.reply
        effects += kept.effects
    return replies, effects


def entry_left(budget: Budget) -> tuple[int, int]:
    """Return the work and the bytes that the writes of the last entry have left."""
    return budget.shared.work, budget.shared.bytes
