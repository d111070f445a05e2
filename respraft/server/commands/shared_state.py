"""Keeps local commands from using outdated users and replicated settings, on a node that is behind.

The log checks the rights of a user only for writes to keys. A command that is `Postponed` is checked again
by the node, when that has caught up.
"""

from collections.abc import Callable
from functools import partial, wraps

from respraft.engine.catalog.definition import Args
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.server.commands.views import Ask, ClientView, Local, LocalReply, Postponed, ServerView
from respraft.status.node_status import NodeState

type _Postponing = Callable[[ServerView, ClientView, Args], LocalReply | Postponed]


def wait_to_show(server: ServerView) -> Ask | None:
    """Return what gives OK when the node has all acknowledged changes, or None if it need not wait.

    Operators need a node that has no leader or whose disk hangs, so that one shows what it knows. After a
    start, it first waits for a leader as a read does, because it may have missed any number of changes.
    """
    if server.accounts.has_caught_up() and not _can_catch_up(server):
        return None
    return Ask(lambda _replies: OK, refused=lambda error: error if _can_catch_up(server) else OK)


def shows_shared(function: Local) -> _Postponing:
    """Run the function of a command after `wait_to_show`."""

    @wraps(function)
    def postpone(server: ServerView, client: ClientView, args: Args) -> LocalReply | Postponed:
        wait, begin = wait_to_show(server), partial(function, server, client, args)
        return begin() if wait is None else Postponed(wait, begin)

    return postpone


def when_current(server: ServerView, begin: Callable[[], LocalReply]) -> Postponed:
    """Begin when the node has all acknowledged changes. Fail if it cannot get them."""
    if server.slots is None:
        return Postponed(Ask(lambda _replies: OK), begin)
    return Postponed(server.groups.later(server.groups.catch_up()), begin)


def after_start(server: ServerView, begin: Callable[[], LocalReply]) -> LocalReply | Postponed:
    """Begin to manage nodes or groups when the node has the changes from before its start.

    A node that refuses all reads for good, as one of an old site, may need such a command to serve again.
    """

    def refused(error: ReplyError) -> Reply:
        return OK if error.code == "NOCLUSTER" else error

    if server.accounts.has_caught_up():
        return begin()
    return Postponed(Ask(lambda _replies: OK, refused=refused), begin)


def _can_catch_up(server: ServerView) -> bool:
    status = server.stats.raft_status()
    return status.state is NodeState.UP and status.leader_id != NOBODY and not status.stall
