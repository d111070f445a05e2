"""Subscriptions begin and end at a place in the log, although they are known only to the client's node.

    hold the client's messages ──> find the place ──> send those before it ──> change ──> send the others

The place of a single command is a cut (`server/pubsub/cuts.py`). A transaction takes a PLACE command along
for each change, which returns the revision, and marks its place among the transaction's own messages. A proxy
finds that reply in its record, so the next node can make the change at the same place.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import islice, takewhile
from typing import Final

from respraft.engine.catalog.definition import Args
from respraft.engine.effects import MESSAGE, SHARD_MESSAGE
from respraft.proxy.wire import Name
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Encoded, Reply, Several
from respraft.runtime.deferred import Deferred
from respraft.server.clients.multi import Transaction
from respraft.server.clients.tracking import CHANNEL as INVALIDATIONS
from respraft.server.commands.views import ClientView, LocalReply, NoReply, ServerView, after
from respraft.server.pubsub.cuts import Cut
from respraft.server.pubsub.held_messages import Place
from respraft.server.pubsub.remote_subscribers import CHANNEL, PATTERN, SHARD_CHANNEL
from respraft.server.pubsub.subscriptions import NAMES_AT_ONCE, STEPS_TO_END, SWITCH_MASTER

_KINDS: Final = {b"SUBSCRIBE": CHANNEL, b"PSUBSCRIBE": PATTERN, b"SSUBSCRIBE": SHARD_CHANNEL}

CHANGES: Final = frozenset([*_KINDS, b"UNSUBSCRIBE", b"PUNSUBSCRIBE", b"SUNSUBSCRIBE"])

_PUBLISHES: Final = {b"PUBLISH": MESSAGE, b"SPUBLISH": SHARD_MESSAGE}
_PLACE: Final = [b"PLACE"]


class SubscriptionChanges:
    """The next commands of a connection, as far as they change subscriptions. Each has a cut."""

    def __init__(self, server: ServerView, client: ClientView) -> None:
        self._server = server
        self._client = client
        self._cuts: dict[int, tuple[Args, Cut]] = {}  # By the identity of the command.

    @property
    def is_done(self) -> bool:
        return not self._cuts

    def expect(self, commands: Iterable[Args]) -> None:
        """Note the commands that run next. Those that have arrived together share a cut."""
        server, client = self._server, self._client
        new = [args for args in takewhile(_needs_cut, commands) if id(args) not in self._cuts]
        if new and server.pubsub.cuts is not None:
            server.subscriptions.hold(client)
            server.subscriptions.expect(client, islice(_names_in(server, client, new), NAMES_AT_ONCE))
            cut = Cut(server.pubsub.cuts)
            self._cuts.update({id(args): (args, cut) for args in new})

    def wait(self, args: Args, commands: Sequence[Args]) -> Deferred | None:
        """Return what a command must wait for, if anything. `commands` has it, and the later ones."""
        subscriptions, client = self._server.subscriptions, self._client
        if id(args) not in self._cuts and (args[0].upper() in _KINDS or subscriptions.has(client)):
            start = next(place for place, each in enumerate(commands) if each is args)
            self.expect(islice(commands, start, None))
        if id(args) not in self._cuts:
            return None
        held, cut, done = subscriptions.hold(client), self._cuts[id(args)][1], Deferred()
        if cut.is_known and held.passed >= cut.revision:
            return None

        def delivered(_reply: Reply) -> None:
            held.passed = max(held.passed, cut.revision)
            if data := subscriptions.take(client, (cut.revision, 0)):
                client.push(data)
            done.resolve(OK)

        cut.when_known(lambda: subscriptions.when_delivered().when_resolved(delivered))
        return done

    def finish(self, args: Args, reply: LocalReply) -> LocalReply:
        """Return the reply of a command that has run or was refused. The last one releases the messages."""

        def end(last: Reply) -> Reply:
            del self._cuts[id(args)]
            if self.is_done:
                self._client.hold_messages()
                self._server.subscriptions.release(self._client)
            return last

        return after(reply, end) if id(args) in self._cuts and not isinstance(reply, NoReply) else reply


def _needs_cut(args: Args) -> bool:
    """The messages of two channels come from the node itself, and are needed most without a leader."""
    return args[0].upper() in CHANGES and SWITCH_MASTER not in args and INVALIDATIONS not in args


def _names_in(server: ServerView, client: ClientView, commands: Iterable[Args]) -> Iterator[Name]:
    """Yield what some commands subscribe to, if the client may run them."""
    check = server.accounts.check_for(client)
    for args in commands:
        kind = _KINDS.get(args[0].upper())
        if kind is not None and not isinstance(check(args), ReplyError):
            yield from ((kind, name) for name in islice(args, 1, None))


def changes_subscriptions(server: ServerView, transaction: Transaction) -> bool:
    """Tell whether a transaction needs `TransactionChanges`."""
    if server.pubsub.cuts is None:
        return False
    return any(args[0].upper() in CHANGES for _, args in transaction.local)


class TransactionChanges:
    """The changes of subscriptions in one transaction."""

    def __init__(self, server: ServerView, client: ClientView, transaction: Transaction) -> None:
        self.commands: list[Args] = []
        """Those of the transaction, with PLACE."""
        self.databases: list[int] = []
        self._server = server
        self._client = client
        self._changes = [args for _, args in transaction.local if args[0].upper() in CHANGES]
        self._marks: dict[int, int] = {}  # How many PLACE commands precede each change, by its position.
        self._publishes: deque[tuple[int, Args]] = deque()
        self._revision = 0
        self._writes = False
        self._ahead = b""
        local, others = dict(transaction.local), zip(transaction.commands, transaction.databases, strict=True)
        count = 0
        for position in range(transaction.count):
            if position not in local:
                args, database = next(others)
                self.commands.append(args)
                self.databases.append(database)
                if args[0].upper() in _PUBLISHES:
                    self._publishes.append((position, args))
            elif local[position][0].upper() in CHANGES:
                if not self.commands or self.commands[-1] is not _PLACE:
                    self.commands.append(_PLACE)
                    self.databases.append(client.database)
                    count += 1
                self._marks[position] = count

    def prepare(self, then: Callable[[], LocalReply]) -> LocalReply:
        """Hold all messages that the client may get, and continue with `then`."""
        server, client, subscriptions = self._server, self._client, self._server.subscriptions
        wanted = list(_names_in(server, client, self._changes))

        def work(done: Deferred) -> Iterator[int]:
            for start in range(0, len(wanted), NAMES_AT_ONCE):
                subscriptions.expect(client, wanted[start : start + NAMES_AT_ONCE])
                yield STEPS_TO_END * NAMES_AT_ONCE
            done.resolve(OK)

        def hold(has_lease: Reply) -> LocalReply:
            if not has_lease:  # The proxy tries the next node.
                client.hand_over()
                client.abort()
                return Several([])
            subscriptions.hold(client)
            if len(wanted) <= NAMES_AT_ONCE:
                subscriptions.expect(client, wanted)
                return then()
            done = Deferred()
            server.long_work.add(work(done))
            return after(done, lambda _reply: then())

        lease = None
        if subscriptions.needs_events_for(client, wanted):
            lease = server.pubsub.event_lease.acquire(is_keeping=subscriptions.notifications.is_keeping)
        return after(OK if lease is None else lease, hold)

    def at_cut(self, then: Callable[[], LocalReply]) -> LocalReply:
        """Find the place of a transaction that has only local commands, and continue with `then`."""
        assert self._server.pubsub.cuts is not None, "`changes_subscriptions` has checked this"
        cut, known = Cut(self._server.pubsub.cuts), Deferred()
        cut.when_known(lambda: known.resolve(OK))
        return after(known, lambda _reply: self._reach(cut.revision, then))

    def answered(
        self,
        result: Reply,
        then: Callable[[list[Reply]], LocalReply],
        *,
        writes: bool,
        lost: Callable[[], None] | None = None,
    ) -> LocalReply:
        """Take the reply to `commands`, and continue with `then` if they have run.

        Args:
            result: That reply, or a refusal.
            then: Gets the replies without those of PLACE.
            writes: The transaction went through the log.
            lost: For a reply from the record of a proxy: called if this node lacks the later messages.
        """
        server, client, subscriptions = self._server, self._client, self._server.subscriptions
        if not isinstance(result, list):
            subscriptions.release(client)
            return result
        at = {position for position, args in enumerate(self.commands) if args is _PLACE}
        replies = [each for number, each in enumerate(result) if number not in at]
        place: Reply = result[min(at)]
        revision = int(place.resp2[1:]) if isinstance(place, Encoded) else place
        if not isinstance(revision, int):
            subscriptions.release(client)
            return revision
        index, position = client.answered_at
        if (
            index and not writes and server.pubsub.cuts is not None
        ):  # An expired key has moved it into an entry.
            revision = server.pubsub.cuts.first_revision(index) + position
        self._writes, first = writes, revision

        def proceed() -> LocalReply:
            if lost is not None:
                subscriptions.expect(client, _names_in(server, client, self._changes))
                if not subscriptions.recall(client, first):
                    lost()
                    return Several([])
            return then(replies)

        subscriptions.hold(client)
        return self._reach(first, proceed)

    def _reach(self, revision: int, then: Callable[[], LocalReply]) -> LocalReply:
        def delivered(_reply: Reply) -> LocalReply:
            self._revision = revision
            self._ahead = self._server.subscriptions.take(self._client, (revision, 0))
            return then()

        return after(self._server.subscriptions.when_delivered(), delivered)

    def before(self, position: int, replies: list[Reply]) -> None:
        """Send what the transaction has published before a local command, if that is a change."""
        if position in self._marks:
            self._count_receivers(position, replies)
            place: Place = self._revision, self._marks[position] if self._writes else 0
            self._client.push(self._server.subscriptions.take(self._client, place))

    def end(self, replies: list[Reply]) -> None:
        """Send the messages in front of the transaction before its reply, and the others after it."""
        self._count_receivers(len(replies), replies)
        if self._ahead:
            self._client.push_ahead(self._ahead)
        self._server.subscriptions.release(self._client)

    def _count_receivers(self, end: int, replies: list[Reply]) -> None:
        """Let each PUBLISH before a position count the client with the subscriptions that it has there."""
        subscriptions = self._server.subscriptions
        while self._publishes and self._publishes[0][0] < end:
            position, args = self._publishes.popleft()
            if isinstance(replies[position], int):
                kind = _PUBLISHES[args[0].upper()]
                expected = subscriptions.expected_receivers(self._client, kind, args[1])
                replies[position] = max(0, subscriptions.receivers(kind, args[1]) - expected)
