"""Lets local commands show the present users and replicated settings, also on a node that is behind."""

from collections.abc import Callable
from functools import wraps

from respraft.engine.catalog.definition import Args
from respraft.raft.message import NOBODY
from respraft.server.commands.views import Ask, ClientView, Local, LocalReply, ServerView
from respraft.status.node_status import NodeState


def when_current(server: ServerView, show: Callable[[], LocalReply]) -> LocalReply:
    """Call `show` when the node has all changes that were acknowledged before.

    Operators need a node without a leader, so that one shows what it knows. After a start, it first waits for
    a leader as a read does, because it may have missed any number of changes.
    """
    if server.accounts.has_caught_up() and not _has_leader(server):
        return show()
    shown = Ask(lambda _replies: show())
    return Ask(shown.then, refused=lambda error: error if _has_leader(server) else shown.answered(()))


def with_current_state(function: Local) -> Local:
    """Run the function of a command by `when_current`."""

    @wraps(function)
    def ask(server: ServerView, client: ClientView, args: Args) -> LocalReply:
        return when_current(server, lambda: function(server, client, args))

    return ask


def _has_leader(server: ServerView) -> bool:
    status = server.stats.raft_status()
    return status.state is NodeState.UP and status.leader_id != NOBODY
