"""Whether a user may run a command on its keys. Only this module decides that.

The connection asks when a command arrives, `Executor.call` when it runs, and a blocked client when it reads
its keys without the executor. A check that depends on the keys (`keys_of`) belongs in `admit`. The other two
functions are its fast paths, and must agree with it.
"""

from collections.abc import Sequence
from typing import NamedTuple

from respraft.engine.acl.rules import Denial, User
from respraft.engine.acl.users import refuse
from respraft.engine.catalog.definition import Args, Definition
from respraft.resp.errors import ReplyError


class Rejection(NamedTuple):
    error: ReplyError
    denial: Denial
    """For ACL LOG, and for the errors of scripts."""


def admit(user: User | None, definition: Definition, args: Args, at_exec: bool = False) -> Rejection | None:
    """Return why a command may not run, or None. `user` is None if there are no ACL rules to check."""
    if user is None:
        return None
    denial = user.denial(definition, args)
    return None if denial is None else Rejection(refuse(user, denial, at_exec=at_exec), denial)


def admits_series(users: Sequence[User | None], definition: Definition, columns: list[list[bytes]]) -> bool:
    """Tell whether `admit` accepts each call of a series. `users` has one for each; empty: all are None."""
    for place, user in enumerate(users):
        if admit(user, definition, [definition.name, *[column[place] for column in columns]]) is not None:
            return False
    return True


def admits_everything(user: User) -> bool:
    """Tell whether `admit` accepts every command of a user, so that its connection need not ask."""
    return user.may_do_all
