"""RAFT.WATCH and RAFT.UNWATCH: follow the changes of keys (`server/pubsub/change_feed.py`)."""

from collections.abc import Callable, Sequence

from respraft.engine.catalog.definition import LOADING, NO_MULTI, NO_SCRIPT, PUBSUB, STALE, Args
from respraft.engine.catalog.documentation import argument, own_command
from respraft.engine.parsing.arguments import parse_from
from respraft.resp.errors import syntax_error
from respraft.resp.replies import OK, Push, Reply
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView
from respraft.server.pubsub.change_feed import REVISIONS, SETTING

_FLAGS = PUBSUB | NO_SCRIPT | NO_MULTI | LOADING | STALE


@own_command(
    "RAFT.WATCH",
    complexity="O(N) where N is the number of remembered changes",
    arguments=[argument("pattern", "pattern"), argument("revision", "integer", token="FROM", optional=True)],
    arity=-2,
    flags=_FLAGS,
)
def watch(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Get the changes of keys that match a pattern, in order, without a gap after a disconnect."""
    if len(args) not in (2, 4) or (len(args) == 4 and args[2].upper() != b"FROM"):
        raise syntax_error()
    after = parse_from(args[3], 0, "revision must be a number from 0 on") if len(args) == 4 else None

    feed = server.pubsub.change_feed

    def begin() -> Reply:
        return Push([b"raft.watch", args[1], feed.watch(client, args[1], after)])

    def begin_with_history(_replies: Sequence[Reply] = ()) -> LocalReply:
        if not server.machine.settings()[SETTING]:
            return _turn_on(server, begin)
        if after is not None and not feed.reaches(after) and server.pubsub.history_fetch.is_running:
            return Ask(begin_with_history, awaited=server.pubsub.history_fetch.when_done())
        return begin()

    is_on = server.machine.settings()[SETTING]
    if is_on and (after is None or (after <= feed.newest and server.check_serving()[0])):
        return begin_with_history()
    # This node may lack the setting, be behind the client, or be in front of the entry that abandons the
    # client's history.
    return Ask(lambda _replies: Ask(begin_with_history, awaited=server.effects.when_delivered()))


def _turn_on(server: ServerView, begin: Callable[[], Reply]) -> Ask:
    """Let all nodes remember changes, because nobody has watched before."""

    def begin_if_set(replies: Sequence[Reply]) -> Reply:
        return begin() if replies[0] == OK else replies[0]

    writes = [[b"CONFIG", b"SET", SETTING.encode(), b"%d" % REVISIONS]]
    if server.slots is None:
        return Ask(begin_if_set, writes=writes)
    return Ask(begin_if_set, awaited=server.groups.later(server.groups.change_shared(writes)))


@own_command("RAFT.UNWATCH", complexity="O(1)", arity=1, flags=_FLAGS)
def unwatch(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """End RAFT.WATCH on this connection."""
    server.pubsub.change_feed.forget(client)
    return OK
