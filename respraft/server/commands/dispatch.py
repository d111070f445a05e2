"""The one entry of local commands. They run on one node, on a connection or on the server, outside the log.

A connection calls `execute` when all its earlier commands are answered. So local commands keep their place in
the order of the client's commands. For example, SELECT applies to later commands only.

A local command is a function `fn(server, client, args) -> LocalReply` with the views of `views.py`.
"""

from collections.abc import Callable
from functools import partial

from respraft.engine.access import admit
from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import Args, Definition, Kind
from respraft.engine.multi import NAME as TRANSACTION
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.runtime.deferred import Deferred
from respraft.server.clients.multi import PAUSED
from respraft.server.commands.views import Ask, ClientView, LocalReply, Postponed, ServerView, after


def execute(server: ServerView, client: ClientView, args: Args, definition: Definition) -> LocalReply:
    """Run a local or a blocking command. Return its reply, or the object that the reply will come from.

    Errors are returned, not raised. Encode the reply with the value that `client.protocol` has after this
    call, because HELLO may change it.
    """
    stats = server.stats
    stats.local_commands += 1
    slots = server.slots
    if slots is not None and (rejection := admit(None, definition, args, False, slots, server.table.check)):
        stats.meter.of(definition.name).rejected += 1
        return rejection.error
    if definition.waits is not None:
        try:
            return server.blocked.wait(client, client.database, definition, args)
        except ReplyError as error:
            return error.caught()
    function = definition.function
    assert function is not None, "a command that only has subcommands is refused by its number of arguments"
    start_s = stats.meter.clock_s()
    try:
        reply: LocalReply | Postponed = (
            function(None, args) if definition.kind is Kind.ANYWHERE else function(server, client, args)
        )
    except ReplyError as error:
        reply = error.caught()
    if client.driver.is_opening:
        server.drivers.note(client, definition.name, server.now_ms)
        if slots is None and not (client.at_sentinel or server.is_standalone(client)):
            server.drivers.advise(client, server.config.client)
    if isinstance(reply, Postponed):
        return after(reply.wait, partial(_begin, server, client, args, definition, client.user, reply.begin))
    return _record(server, client, args, definition, reply, start_s)


def _begin(
    server: ServerView,
    client: ClientView,
    args: Args,
    definition: Definition,
    user: User,
    begin: Callable[[], LocalReply],
    waited: Reply,
) -> LocalReply:
    """Continue a postponed command, which the rules of `user` have allowed."""
    if client.user is not user and (denial := server.accounts.refusal(client, args)) is not None:
        server.stats.meter.of(definition.name).rejected += 1
        return denial
    start_s = server.stats.meter.clock_s()
    try:
        reply: LocalReply = waited if isinstance(waited, ReplyError) else begin()
    except ReplyError as error:
        reply = error.caught()
    return _record(server, client, args, definition, reply, start_s)


def _record(
    server: ServerView,
    client: ClientView,
    args: Args,
    definition: Definition,
    reply: LocalReply,
    start_s: float,
) -> LocalReply:
    """Count a command that has begun, and let the audit trail follow it."""
    stats = server.stats
    if not _runs_later(definition, reply):
        stats.slow_log.count_local(client, definition, args, start_s)
        stats.meter.count_failure(definition, reply)
    if not server.accounts.audit.begin(client, definition, args):
        return reply
    end = partial(_end_audit, server, client)  # Compiled, a closure that another one calls is a cycle.
    if isinstance(reply, Deferred):
        logged = Deferred()
        reply.when_resolved(lambda last: logged.resolve(end(last)))
        return logged
    return after(reply, end) if isinstance(reply, Ask) else end(reply)


def _end_audit[R: LocalReply](server: ServerView, client: ClientView, last: R) -> R:
    server.accounts.audit.end(client, last)
    return last


def _runs_later(definition: Definition, reply: LocalReply) -> bool:
    """Tell whether a command is counted later: after a pause, or when the keyspace runs it."""
    if not isinstance(reply, Ask):
        return definition.name == PAUSED
    return definition.name in (TRANSACTION, b"ACL|LOAD") or any(
        b"|".join(args[:2]) == definition.name for args in reply.writes
    )
