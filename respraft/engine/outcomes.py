"""What the executor returns for a client's command: its reply, or one of the other outcomes."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias, cast

from respraft.replica.state_machine import Command, ContinueLater, InWorker, RunLater, TooLong
from respraft.resp.replies import Reply


@dataclass(frozen=True, slots=True)
class NeedsLog:
    """A script that ran as a read wants to write. It has changed nothing, and must run from the log."""

    command: Command


@dataclass(frozen=True, slots=True)
class KeysRead:
    """The reply of a script that has read keys. It has this form only while `KEY_READS` is wanted."""

    reply: Reply


Outcome: TypeAlias = Reply | NeedsLog | KeysRead | ContinueLater | TooLong | InWorker | RunLater


def replies_of(outcomes: Sequence[Outcome]) -> Sequence[Reply]:
    """Return the replies of commands that have run to their end."""
    for outcome in outcomes:
        if type(outcome) is KeysRead:
            return [cast(Reply, each.reply if isinstance(each, KeysRead) else each) for each in outcomes]
    return cast(Sequence[Reply], outcomes)
