"""Whether a command may run: by the ACL rules of its user, and by the slots of its keys.

The connection asks when a command arrives, `Executor.call` when it runs, and a blocked client when it reads
its keys without the executor. A check that depends on the keys (`keys_of`) belongs in `admit`. The next two
functions are its fast paths, and must agree with it.

The connection asks about slots only for what it answers itself: QUEUED, local and blocking commands.
"""

from collections.abc import Sequence
from typing import NamedTuple

from respraft.engine.acl.rules import Denial, User
from respraft.engine.acl.users import original, refuse
from respraft.engine.catalog.definition import Args, Definition
from respraft.engine.slot_check import Find, all_keys, misplaced, misplaced_keys
from respraft.keyspace.slots import Slots
from respraft.resp.errors import ReplyError


class Rejection(NamedTuple):
    error: ReplyError
    denial: Denial | None
    """For ACL LOG, and for the errors of scripts. None: the slots are the reason."""


def admit(
    user: User | None,
    definition: Definition,
    args: Args,
    at_exec: bool = False,
    slots: Slots | None = None,
    find: Find | None = None,
    writes: bool = False,
    database: int = 0,
) -> Rejection | None:
    """Return why a command may not run, or None.

    Args:
        user: None: there are no ACL rules to check.
        definition: Of the command.
        args: The command.
        at_exec: It was allowed when it was queued.
        slots: None: there are no slots to check.
        find: With `slots`: finds the commands that this one wraps.
        writes: With `slots`: it runs as a write of a log entry.
        database: With `slots`: the selected one.
    """
    if database and slots is not None:
        text = "the cluster is sharded now, and has only database 0. Send SELECT 0"
        return Rejection(ReplyError("ERR", text, refuses_whole=True), None)
    if user is not None:
        denial = user.denial(definition, args)
        if denial is not None:
            return Rejection(refuse(user, denial, at_exec=at_exec), denial)
    if slots is None or find is None:
        return None
    error = misplaced(slots, definition, args, find, writes)
    return None if error is None else Rejection(error, None)


def admits_series(
    users: Sequence[User | None],
    definition: Definition,
    columns: list[list[bytes]],
    slots: Slots | None = None,
    database: int = 0,
) -> bool:
    """Tell whether `admit` accepts each call of a series. `users` has one for each; empty: all are None."""
    for place, user in enumerate(users):
        if admit(user, definition, [definition.name, *[column[place] for column in columns]]) is not None:
            return False
    return slots is None or (not database and slots.runs_all(columns[0]))


def admits_everything(user: User) -> bool:
    """Tell whether the ACL rules allow every command of a user, so that its connection need not ask."""
    return user.may_do_all


def misplaced_transaction(
    slots: Slots, commands: Sequence[Args], watched: list[bytes], find: Find, writes: bool
) -> ReplyError | None:
    """Return the reply to EXEC unless its commands share a slot, and this group has that and the watched."""
    keys: list[bytes] = []
    for command in commands:
        args = original(command)
        definition = find(args)
        if isinstance(definition, Definition):
            keys += all_keys(definition, args, find)
    error = misplaced_keys(slots, keys, writes)
    for key in watched:
        error = error or misplaced_keys(slots, [key], False)
    return error
