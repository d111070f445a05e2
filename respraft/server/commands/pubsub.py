"""SUBSCRIBE, PSUBSCRIBE, SSUBSCRIBE, their opposites, and PUBSUB."""

from collections.abc import Callable, Iterator
from typing import Final

from respraft.engine.catalog.definition import (
    ALL,
    LOADING,
    NAMES_MAX,
    NO_SCRIPT,
    PUBSUB,
    STALE,
    Args,
    Definition,
    Kind,
    command,
)
from respraft.engine.catalog.documentation import help_reply
from respraft.engine.parsing.arguments import channel_pattern
from respraft.engine.parsing.glob import compile_glob
from respraft.resp.errors import ReplyError, wrong_arity
from respraft.resp.replies import Encoded, Push, Reply, Several, encode_all
from respraft.runtime.deferred import Deferred
from respraft.server.clients.drivers import may_be_lettuce_at_sentinel
from respraft.server.clients.pause import Check
from respraft.server.commands.portions import array_in_portions, array_of
from respraft.server.commands.views import ClientView, LocalReply, ServerView, after
from respraft.server.pubsub.subscriptions import NAMES_AT_ONCE, STEPS_TO_END, Names, names_the_switch

_FLAGS = PUBSUB | NO_SCRIPT | LOADING | STALE

_HELP: Final = (
    "CHANNELS [<pattern>]",
    "    Return the currently active channels matching a <pattern> (default: '*').",
    "NUMPAT",
    "    Return number of subscriptions to patterns.",
    "NUMSUB [<channel> ...]",
    "    Return the number of subscribers for the specified channels, excluding",
    "    pattern subscriptions(default: no channels).",
    "SHARDCHANNELS [<pattern>]",
    "    Return the currently active shard level channels matching a <pattern> (default: '*').",
    "SHARDNUMSUB [<shardchannel> ...]",
    "    Return the number of subscribers for the specified shard level channel(s)",
)


@command("SUBSCRIBE", arity=-2, flags=_FLAGS, elements_max=NAMES_MAX)
def subscribe(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Get the messages of channels."""
    return _subscribe(server, client, args, server.subscriptions.channels)


@command("PSUBSCRIBE", arity=-2, flags=_FLAGS, elements_max=NAMES_MAX)
def psubscribe(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Get the messages of all channels that match patterns."""
    return _subscribe(server, client, args, server.subscriptions.patterns)


@command("SSUBSCRIBE", arity=-2, flags=_FLAGS, elements_max=NAMES_MAX, keys=ALL)
def ssubscribe(server: ServerView, client: ClientView, args: Args) -> LocalReply:
    """Get the messages of shard channels."""
    return _subscribe(server, client, args, server.subscriptions.shard_channels)


@command("UNSUBSCRIBE", arity=-1, flags=_FLAGS, elements_max=NAMES_MAX)
def unsubscribe(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """End subscriptions to channels, or to all channels."""
    return _unsubscribe(server, client, args, server.subscriptions.channels)


@command("PUNSUBSCRIBE", arity=-1, flags=_FLAGS, elements_max=NAMES_MAX)
def punsubscribe(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """End subscriptions to patterns, or to all patterns."""
    return _unsubscribe(server, client, args, server.subscriptions.patterns)


@command("SUNSUBSCRIBE", arity=-1, flags=_FLAGS, elements_max=NAMES_MAX, keys=ALL)
def sunsubscribe(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """End subscriptions to shard channels, or to all shard channels."""
    return _unsubscribe(server, client, args, server.subscriptions.shard_channels)


@command("PUBSUB|CHANNELS", arity=-2, flags=PUBSUB | LOADING | STALE, differs=True)
def channels(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """List the channels that have subscribers on any node."""
    return _matching(server, client, server.subscriptions.channels, args)


@command("PUBSUB|SHARDCHANNELS", arity=-2, flags=PUBSUB | LOADING | STALE, differs=True)
def shardchannels(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """List the shard channels that have subscribers on any node."""
    return _matching(server, client, server.subscriptions.shard_channels, args)


@command("PUBSUB|NUMSUB", arity=-2, flags=PUBSUB | LOADING | STALE, elements_max=NAMES_MAX, differs=True)
def numsub(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Count the subscribers of channels on all nodes."""
    return _counts(server, client, server.subscriptions.channels, args[2:])


@command("PUBSUB|SHARDNUMSUB", arity=-2, flags=PUBSUB | LOADING | STALE, elements_max=NAMES_MAX, differs=True)
def shardnumsub(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Count the subscribers of shard channels on all nodes."""
    return _counts(server, client, server.subscriptions.shard_channels, args[2:])


@command("PUBSUB|NUMPAT", arity=2, flags=PUBSUB | LOADING | STALE, differs=True)
def numpat(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Count the distinct patterns that have subscribers on any node."""
    return len(list(server.subscriptions.names_of_all(server.subscriptions.patterns)))


@command("PUBSUB|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Explain the subcommands."""
    return help_reply("PUBSUB", _HELP, server.compat)


def _ping(_server: ServerView, _client: ClientView, args: Args) -> Reply:
    if len(args) > 2:
        raise wrong_arity("ping")
    return [b"pong", args[1] if len(args) == 2 else b""]


PING = Definition(name=b"PING", arity=-1, kind=Kind.LOCAL, function=_ping)
"""PING of a subscriber that speaks RESP2. It looks like a message."""

ALLOWED = frozenset(
    b"SUBSCRIBE PSUBSCRIBE SSUBSCRIBE UNSUBSCRIBE PUNSUBSCRIBE SUNSUBSCRIBE QUIT RESET RAFT.WATCH "
    b"RAFT.UNWATCH".split()
)
"""Commands that a subscriber may send in RESP2, besides PING."""


def check_subscriber(check: Check, args: Args) -> Definition | ReplyError:
    """Check a command of a subscriber. In RESP2 messages look like replies, so few commands are allowed."""
    definition = check(args)
    if isinstance(definition, ReplyError) or definition.name in ALLOWED:
        return definition
    if definition.name == PING.name:
        return PING
    text = definition.full_name
    return ReplyError(
        "ERR",
        f"Can't execute '{text}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed "
        "in this context",
    )


def _subscribe(server: ServerView, client: ClientView, args: Args, names: Names) -> LocalReply:
    """A proxied client subscribes to keyspace notifications only when all nodes keep them."""
    subscriptions, lease = server.subscriptions, None
    if subscriptions.needs_events(client, names, args[1:]):
        lease = server.pubsub.event_lease.acquire(is_keeping=subscriptions.notifications.is_keeping)
    if lease is None:
        return _subscribe_now(server, client, args, names)

    def proceed(is_acquired: Reply) -> LocalReply:
        if not is_acquired:  # The proxy tries the next node.
            client.hand_over()
            client.abort()
            return Several([])
        checked = server.accounts.check_for(client)(args)  # The ACL may have changed.
        reply = checked if isinstance(checked, ReplyError) else _subscribe_now(server, client, args, names)
        subscriptions.remote.tell_changes()
        return reply

    return after(lease, proceed)


def _subscribe_now(server: ServerView, client: ClientView, args: Args, names: Names) -> Reply | Deferred:
    kind = args[0].lower()
    subscriptions = server.subscriptions
    add = subscriptions.subscribe_at_sentinel if client.at_sentinel else subscriptions.subscribe
    # An application's pattern must not turn on the hold of `server/clients/switchover.py`.
    may_be_driver = not (client.at_sentinel or client in server.proxies or server.is_standalone(client))
    may_be_lettuce = not subscriptions.has(client) and may_be_lettuce_at_sentinel(client, args)

    def begin(wanted: Args) -> list[Reply]:
        replies: list[Reply] = []
        for name in wanted:
            try:
                add(client, names, name)
            except ReplyError as error:
                return [*replies, error.caught()]
            if may_be_driver and (may_be_lettuce or names_the_switch(name)):
                subscriptions.note_driver(client, names, name)
            replies.append(Push([kind, name, server.subscriptions.count(client, names)]))
        return replies

    return _in_portions(server, client, args[1:], begin)


def _unsubscribe(server: ServerView, client: ClientView, args: Args, names: Names) -> Reply | Deferred:
    kind = args[0].lower()

    def end(wanted: Args) -> list[Reply]:
        replies: list[Reply] = []
        for name in wanted:
            server.subscriptions.unsubscribe(client, names, name)
            replies.append(Push([kind, name, server.subscriptions.count(client, names)]))
        return replies

    wanted = args[1:] or names.of(client)
    if not wanted:
        return Several([Push([kind, None, server.subscriptions.count(client, names)])])
    return _in_portions(server, client, wanted, end)


def _in_portions(
    server: ServerView, client: ClientView, wanted: Args, change: Callable[[Args], list[Reply]]
) -> Reply | Deferred:
    """Change subscriptions, and return the confirmations. Many names are divided, so that others can work."""
    if len(wanted) <= NAMES_AT_ONCE:
        return Several(change(wanted))
    reply = Deferred()
    parts: list[bytes] = []  # In a transaction, the confirmations must stay between the other replies.
    send = parts.append if client.last_local == b"EXEC" else client.push

    def work() -> Iterator[int]:
        for start in range(0, len(wanted), NAMES_AT_ONCE):
            if not client.connected:
                return
            replies = change(wanted[start : start + NAMES_AT_ONCE])
            send(encode_all(replies, client.protocol))
            if isinstance(replies[-1], ReplyError):
                break
            yield STEPS_TO_END * len(replies)
        client.renew_check()
        data = b"".join(parts)
        reply.resolve(Encoded(data, data) if data else Several([]))

    server.long_work.add(work())
    return reply


def _matching(server: ServerView, client: ClientView, names: Names, args: Args) -> Reply | Deferred:
    pattern = channel_pattern(args)
    matches = bool if pattern is None else compile_glob(pattern)
    found = server.subscriptions.names_of_all(names)
    if not server.subscriptions.has_many(names):
        return sorted(filter(matches, found))
    return array_in_portions(server, client, found, lambda name: [name] if matches(name) else [])


def _counts(server: ServerView, client: ClientView, names: Names, wanted: Args) -> Reply | Deferred:
    return array_of(server, client, wanted, lambda name: [name, server.subscriptions.count_all(names, name)])
