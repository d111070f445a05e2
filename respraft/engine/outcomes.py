"""What the executor returns for a client's command: its reply, or one of the other outcomes."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias, cast

from respraft.engine.scripts.observations import Observations
from respraft.replica.state_machine import Command, ContinueLater, InWorker, RunLater, TooLong
from respraft.resp.replies import Reply


@dataclass(frozen=True, slots=True)
class NeedsLog:
    """A script that ran as a read wants to write. It has changed nothing, and must run from the log."""

    command: Command


@dataclass(frozen=True, slots=True)
class Observed:
    """The reply of a command with observations. It has this form only while such observations are wanted."""

    reply: Reply
    observations: Observations


Outcome: TypeAlias = Reply | NeedsLog | Observed | ContinueLater | TooLong | InWorker | RunLater


def replies_of(outcomes: Sequence[Outcome]) -> Sequence[Reply]:
    """Return the replies of commands that have run to their end."""
    for outcome in outcomes:
        if type(outcome) is Observed:
            return [cast(Reply, each.reply if isinstance(each, Observed) else each) for each in outcomes]
    return cast(Sequence[Reply], outcomes)
