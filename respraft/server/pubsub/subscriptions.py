"""Subscriptions of this node's clients: SUBSCRIBE, PSUBSCRIBE and SSUBSCRIBE.

A message goes through the log like a write. So subscribers of all nodes get the same messages in the same
order, and a message comes after the writes before it. Each node gives the messages to its own subscribers.

A client gets all messages of a portion in one write, unless they are very long.

A message is compared with the patterns of this node. If there are so many patterns that this takes long, the
messages for patterns come later than those for channels, and other clients are served in between.

Subscriptions change at a place in the log (`server/commands/subscribing.py`). Until the messages have reached
it, those of the client are held.

A client of the Sentinel port gets only `announce`, and nobody counts its subscriptions.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby, islice
from operator import itemgetter
from typing import Any, Final, TypeAlias

from respraft.engine.acl.rules import User
from respraft.engine.effect_types import Effect, Message
from respraft.engine.effects import MESSAGE, PLACE, SHARD_MESSAGE
from respraft.engine.patterns import Patterns
from respraft.node.interface import EffectReceiver
from respraft.proxy.wire import NUMBER_MAX, Cursor, Name
from respraft.resp.errors import ReplyError
from respraft.resp.replies import RESP2, RESP3, Push, encode_all, push_header
from respraft.runtime.bus import Send
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.output_limits import OutputLimits, Subscriber
from respraft.server.pubsub.held_messages import END, START, HeldMessages, Place, placed
from respraft.server.pubsub.keyspace_notifications import (
    KeyspaceNotifications,
    is_event_cursor,
    may_get_notifications,
)
from respraft.server.pubsub.recent_messages import MESSAGE_BYTES, RecentMessages
from respraft.server.pubsub.remote_subscribers import CHANNEL, PATTERN, SHARD_CHANNEL, RemoteSubscribers

SWITCH_MASTER: Final = b"+switch-master"
"""The channel of Sentinel's only event."""

NAMES_BYTES_MAX: Final = 64 << 20
"""Memory for the names that one client subscribes to. It is enough for 100,000 channels with short names."""

ALL_NAMES_BYTES_MAX: Final = 512 << 20
"""Memory for the names that all clients of a node subscribe to."""

NAME_BYTES: Final = 500
"""Memory for a subscription, besides its name."""

NAMES_AT_ONCE: Final = 1000
"""Names that are listed, or subscriptions that end, in one portion. This takes 1 to 5 ms."""

STEPS_TO_END: Final = 4
"""Steps of `runtime/scheduler.py` that it takes to end a subscription."""

COMPARED_AT_ONCE: Final = 10_000
"""Steps for comparing messages with patterns in one pass of the event loop: as many to count who gets the
messages, and as many to deliver them. This takes 10 ms at worst. The last message may take longer."""

LATE_BYTES_MAX: Final = 32 << 20
"""Memory for messages that wait until they are compared with patterns. Above it, all subscribers to patterns
are disconnected."""

SUBSCRIBERS_A_STEP: Final = 16
"""Subscribers to a pattern that get a message in the time of one step."""

JOINED_BYTES_MAX: Final = 1 << 20
"""Messages are copied into writes of up to this size. Longer ones are not copied, so that clients and
patterns share them."""


def names_the_switch(name: bytes) -> bool:
    """Tell whether a channel or pattern that gets `SWITCH_MASTER` is meant for it."""
    return b"switch" in name


class Names:
    """The channels or patterns of one kind that clients have subscribed to."""

    __slots__ = ("by_client", "by_name", "bytes", "bytes_of", "kind")

    def __init__(self, kind: int) -> None:
        self.kind: Final = kind
        """CHANNEL, PATTERN or SHARD_CHANNEL of `remote_subscribers.py`."""
        self.by_name: dict[bytes, dict[Subscriber, None]] = {}
        self.by_client: dict[Subscriber, dict[bytes, bytes | None]] = {}
        """Each name with the user who has subscribed to it. None: the present user of the client."""
        self.bytes_of: dict[Subscriber, int] = {}
        """The memory for the names of each client."""
        self.bytes = 0
        """The memory for the names of all clients."""

    def add(self, client: Subscriber, name: bytes, *, is_listed: bool = True) -> None:
        """Note a subscription. Only a listed one is in `by_name`.

        Raises:
            ReplyError: The client has too many.
        """
        if name in self.by_client.get(client, ()):
            return
        size = self.bytes_of.get(client, 0) + len(name) + NAME_BYTES
        if size > NAMES_BYTES_MAX:
            raise ReplyError("ERR", "this connection has too many subscriptions. Subscribe to patterns")
        if self.bytes > ALL_NAMES_BYTES_MAX:
            raise ReplyError("ERR", "this node has too many subscriptions. Connect to another node")
        self.bytes += len(name) + NAME_BYTES
        self.bytes_of[client] = size
        if is_listed:
            self.by_name.setdefault(name, {})[client] = None
        self.by_client.setdefault(client, {})[name] = None

    def remove(self, client: Subscriber, name: bytes) -> None:
        """Forget a subscription, if there is one."""
        names = self.by_client.get(client)
        if names is None or name not in names:
            return
        del names[name]
        self.bytes -= len(name) + NAME_BYTES
        self.bytes_of[client] -= len(name) + NAME_BYTES
        if not names:
            del self.by_client[client], self.bytes_of[client]
        clients = self.by_name.get(name, {})
        clients.pop(client, None)
        if not clients:
            self.by_name.pop(name, None)

    def count(self, client: Subscriber) -> int:
        """Return how many names a client has subscribed to."""
        return len(self.by_client.get(client, ()))

    def of(self, client: Subscriber) -> list[bytes]:
        """Return the names that a client has subscribed to."""
        return list(self.by_client.get(client, ()))


class Subscriptions(EffectReceiver):
    def __init__(
        self,
        effects: EffectQueue,
        output_limits: OutputLimits,
        *,
        send: Send,
        call_soon: Callable[[Callable[[], None]], object],
        when_used: Callable[[bool], None],
        warn: Callable[[str], None],
        notifications: KeyspaceNotifications | None = None,
    ) -> None:
        """Begin without subscribers. Messages are only collected while there are some, or for proxies.

        Args:
            effects: Where messages come from.
            output_limits: Sends them.
            send: Sends a bus message.
            call_soon: Runs a function in the next pass of the event loop.
            when_used: Is told when there is a first subscriber, and when there is none any more.
            warn: Logs a sentence.
            notifications: Makes the keyspace notifications. None: there are none.
        """
        self.notifications: Final = notifications or KeyspaceNotifications()
        self.event_subscribers: Final[dict[Subscriber, set[Name]]] = {}
        """The proxied clients that may get keyspace notifications, with these subscriptions."""
        self.channels: Final = Names(CHANNEL)
        self.patterns: Final = Names(PATTERN)
        self.shard_channels: Final = Names(SHARD_CHANNEL)
        self.remote: Final = RemoteSubscribers(
            send=send, count=self._count_here, names=self._names_here, call_soon=call_soon
        )
        self._compared: Final = Patterns()  # The names in `patterns`.
        self._at_sentinel: dict[tuple[Subscriber, Names, bytes], None] = {}  # Those that get `announce`.
        self._of_drivers: set[tuple[Subscriber, Names, bytes]] = set()  # See `note_driver`.
        self._count_until: int | None = None  # Steps, until the next pass. None: this pass has taken none.
        self._deliveries = 0  # Work for sending messages for patterns so far. See `_steps`.
        self._late: deque[tuple[bytes, bytes, Place]] = deque()
        self._late_total = 0
        self._late_marks: deque[tuple[int, Deferred]] = deque()  # Each waits until so many are delivered.
        self._held: dict[Subscriber, HeldMessages] = {}  # By client, and by itself.
        self._place = START  # Of the last message, while some are held.
        self._late_bytes = 0
        self._effects = effects
        self._output_limits = output_limits
        self._call_soon = call_soon
        self._when_used = when_used
        self._warn = warn
        self.is_used = False
        """Whether this node has a subscriber."""
        self.journals: dict[Any, list[tuple[Name, bool]]] = {}
        """Each proxied connection adds a list here, which gets the subscriptions that begin or end."""
        self._recent: RecentMessages | None = None
        self._newest_revision: Callable[[], int] = int
        self._listens_to = 0
        self._listen()

    def count(self, client: Subscriber, names: Names) -> int:
        """Return how many subscriptions a client has, as SUBSCRIBE counts them."""
        if names is self.shard_channels:
            return names.count(client)
        return self.channels.count(client) + self.patterns.count(client)

    def has(self, client: Subscriber) -> bool:
        """Tell whether a client has any subscription."""
        return any(client in names.by_client for names in self._kinds())

    def note_login(self, client: Any, user: User) -> None:
        """Let subscriptions stay with the present user of a client that is about to become another one."""
        if user.name != client.user.name:
            for names in self._kinds():
                owners = names.by_client.get(client, {})
                owners.update({name: client.user.name for name, owner in owners.items() if owner is None})

    def all_allowed(self, client: Any, user_named: Callable[[bytes], User | None]) -> bool:
        """Tell whether the ACL allows each subscription of a client to the user who has made it."""
        for names in self._kinds():
            for name, owner in names.by_client.get(client, {}).items():
                user = client.user if owner is None else user_named(owner)
                if user is None or not user.allows_channel(name, is_pattern=names is self.patterns):
                    return False
        return True

    def subscribe(self, client: Subscriber, names: Names, name: bytes) -> None:
        """Give a client the messages of a channel, or of all channels that match a pattern.

        Raises:
            ReplyError: The pattern is too long, or there are too many subscriptions.
        """
        is_new = names is self.patterns and name not in self._compared
        if is_new:
            self._compared.add(name)
        try:
            names.add(client, name)
        except ReplyError:
            if is_new:
                self._compared.remove(name)
            raise
        self._update(client, names, name)
        held = self._held.get(client)
        if held is not None and held is not client and name in names.by_client.get(held, ()):
            self.unsubscribe(held, names, name)

    def subscribe_at_sentinel(self, client: Subscriber, names: Names, name: bytes) -> None:
        """Do the same for a client of the Sentinel port."""
        is_announced = self._gets_announcement(names, name)
        names.add(client, name, is_listed=False)
        if is_announced:
            self._at_sentinel[client, names, name] = None
        self._update(client, names, name)

    def _gets_announcement(self, names: Names, name: bytes) -> bool:
        if names is not self.patterns:
            return names is self.channels and name == SWITCH_MASTER
        patterns = Patterns()
        patterns.add(name)
        return bool(patterns.matching(SWITCH_MASTER))

    def note_driver(self, client: Subscriber, names: Names, name: bytes) -> None:
        """Take a subscription on the client port for that of a driver in Sentinel mode, if it gets
        `announce`."""
        if self._gets_announcement(names, name):
            self._of_drivers.add((client, names, name))

    @property
    def awaits_announcement(self) -> bool:
        """Whether a driver in Sentinel mode would get `announce` from this node."""
        return bool(self._at_sentinel or self._of_drivers)

    def announce(self, is_standalone: Callable[[Any], bool], texts: list[bytes]) -> None:
        """Publish `SWITCH_MASTER` to the subscribers on both ports of this node.

        One plain Redis has no such event, so its clients get it only if their subscription names it.
        """
        matching = [(self.patterns, pattern) for pattern in self._compared.matching(SWITCH_MASTER)]
        listed = [
            (client, names, name)
            for names, name in [(self.channels, SWITCH_MASTER), *matching]
            for client in names.by_name.get(name, ())
            if names_the_switch(name)
            or not is_standalone(client.client if isinstance(client, HeldMessages) else client)
        ]
        outgoing: _Outgoing = defaultdict(list)
        for client, names, name in [*listed, *self._at_sentinel]:
            start = [b"pmessage", name] if names is self.patterns else [b"message"]
            self._hold({client: None}, START, (names.kind, name), [*start, SWITCH_MASTER], texts)
            _add(outgoing, [client], [*start, SWITCH_MASTER], texts)
        self._send(outgoing)

    def unsubscribe(self, client: Subscriber, names: Names, name: bytes) -> None:
        """End a subscription, if there is one."""
        held = self._held.get(client)
        if held is not None and held is not client and (names.kind, name) in held.wanted:
            with suppress(ReplyError):
                self.subscribe(held, names, name)
        names.remove(client, name)
        self._at_sentinel.pop((client, names, name), None)
        self._of_drivers.discard((client, names, name))
        if names is self.patterns and name not in names.by_name:
            self._compared.remove(name)
        self._update(client, names, name)

    def forget(self, client: Subscriber) -> bool:
        """End subscriptions of all kinds, but not more than one portion of each. Return whether there are
        more."""
        for names in self._kinds():
            for name in list(islice(names.by_client.get(client, ()), NAMES_AT_ONCE)):
                self.unsubscribe(client, names, name)
        return self.has(client)

    def end_shard_channels(self, stays: Callable[[bytes], bool]) -> list[Any]:
        """End the subscriptions to shard channels of other groups. Tell their clients, and return them."""
        names = self.shard_channels
        ended = [(client, name) for name, all_ in names.by_name.items() if not stays(name) for client in all_]
        for client, name in ended:
            self.unsubscribe(client, names, name)
            message = Push([b"sunsubscribe", name, names.count(client)])
            self._output_limits.send(client, encode_all([message], client.protocol))
        return list({client: None for client, _ in ended})

    def disconnected(self, client: Subscriber) -> None:
        """End all subscriptions of a closed connection. If there are many, other clients get their turn in
        between."""
        self._end_hold(client)
        if self.forget(client):
            self._call_soon(partial(self.disconnected, client))

    def receivers(self, kind: int, channel: bytes) -> int:
        """Return how many subscriptions of all nodes get a message.

        If the patterns take too long in this pass of the event loop, subscribers to patterns are not counted.
        """
        if kind == SHARD_MESSAGE:
            return self.count_all(self.shard_channels, channel)
        if not self._compared and not self.remote.patterns_total:
            return self.count_all(self.channels, channel)
        steps = self._compared.steps + self.remote.steps
        if self._count_until is None:
            self._count_until = steps + COMPARED_AT_ONCE
            self._call_soon(self._begin_pass)
        if steps >= self._count_until:
            return self.count_all(self.channels, channel)
        here = self._count_here(CHANNEL, channel)
        here += sum([self._count_here(PATTERN, pattern) for pattern in self._compared.matching(channel)])
        return here + self.remote.receivers(channel)

    def _begin_pass(self) -> None:
        self._count_until = None

    def count_all(self, names: Names, name: bytes) -> int:
        """Return how many subscribers a channel or pattern has on all nodes."""
        return self._count_here(names.kind, name) + self.remote.count(names.kind, name)

    def names_of_all(self, names: Names) -> Iterator[bytes]:
        """Yield the channels or patterns that have subscribers on any node. They may change meanwhile."""
        seen = set(names.by_name)
        yield from list(seen)
        for name in self.remote.names(names.kind):
            if name not in seen:
                seen.add(name)
                yield name

    def has_many(self, names: Names) -> bool:
        """Tell whether `names_of_all` may take too long for one turn."""
        return len(names.by_name) + self.remote.names_total > NAMES_AT_ONCE

    def publish(self, messages: list[tuple[int, bytes, Place, bytes]]) -> None:
        """Send messages to the subscribers of this node. Each has a kind, a channel, a place and a text."""
        outgoing: _Outgoing = defaultdict(list)
        until = self._steps + COMPARED_AT_ONCE
        for (kind, channel, place), run in groupby(messages, itemgetter(0, 1, 2)):
            if kind & PLACE:
                continue
            texts = [each[3] for each in run]
            if kind == SHARD_MESSAGE:
                subscribers = self.shard_channels.by_name.get(channel)
                self._hold(subscribers, place, (SHARD_CHANNEL, channel), [b"smessage", channel], texts)
                _add(outgoing, subscribers, [b"smessage", channel], texts)
                continue
            subscribers = self.channels.by_name.get(channel)
            self._hold(subscribers, place, (CHANNEL, channel), [b"message", channel], texts)
            if not self._compared:
                _add(outgoing, subscribers, [b"message", channel], texts)
                continue
            for text in texts:  # A client may get a message for its channel, and again for a pattern.
                _add(outgoing, subscribers, [b"message", channel], [text])
                if self._late or self._steps >= until:
                    self._delay(channel, text, place)
                else:
                    self._add_matching(outgoing, channel, text, place)
        self._send(outgoing)

    @property
    def _steps(self) -> int:
        """The work for the patterns of this node so far."""
        return self._compared.steps + self._deliveries // SUBSCRIBERS_A_STEP

    def _add_matching(self, outgoing: _Outgoing, channel: bytes, text: bytes, place: Place) -> None:
        patterns = self._compared.matching(channel)
        end = encode_all([channel, text], RESP2) if patterns else b""  # It may be long, and all share it.
        for pattern in patterns:
            middle = encode_all([b"pmessage", pattern], RESP2)
            starts = {protocol: push_header(4, protocol) + middle for protocol in (RESP2, RESP3)}
            clients = self.patterns.by_name[pattern]
            self._deliveries += SUBSCRIBERS_A_STEP + len(clients)
            self._hold(clients, place, (PATTERN, pattern), [b"pmessage", pattern, channel], [text])
            for client in clients:
                outgoing[client] += starts[client.protocol], end

    def _delay(self, channel: bytes, text: bytes, place: Place) -> None:
        """Compare a message with patterns in a later pass."""
        if not self._late:
            self._call_soon(self._deliver_late)
        self._late.append((channel, text, place))
        self._late_total += 1
        self._late_bytes += len(channel) + len(text) + MESSAGE_BYTES
        if self._late_bytes > LATE_BYTES_MAX:
            self._warn("closed subscribers to patterns: there are too many patterns for so many messages")
            self._drop_late()
            for client in list(self.patterns.by_client):
                client.abort()

    def _deliver_late(self) -> None:
        outgoing: _Outgoing = defaultdict(list)
        until = self._steps + COMPARED_AT_ONCE
        while self._late and self._steps < until:
            channel, text, place = self._late.popleft()
            self._late_bytes -= len(channel) + len(text) + MESSAGE_BYTES
            self._add_matching(outgoing, channel, text, place)
        if self._late:
            self._call_soon(self._deliver_late)
        self._send(outgoing)
        while self._late_marks and self._late_marks[0][0] <= self._late_total - len(self._late):
            self._late_marks.popleft()[1].resolve(None)

    def _drop_late(self) -> None:
        self._late.clear()
        self._late_bytes = 0

    def _send(self, outgoing: _Outgoing) -> None:
        for client, pieces in outgoing.items():
            if client in self._held:
                self._output_limits.send(self._held[client], b"")  # The limits count what is held.
                continue
            for data in _writes(pieces):
                if not self._output_limits.send(client, data):
                    break

    def on_effects(self, effects: Sequence[Effect]) -> None:
        """Send the messages and keyspace notifications of a portion."""
        if self._recent is not None:
            self._recent.add([each for each in effects if isinstance(each, Message)])
        messages = self.notifications.messages_of(effects, has_subscribers=self.is_used)
        if self._wanted() != self._listens_to:
            self._listen()
        if not self.is_used:
            return
        first = self._effects.first_new_revision
        new = [each for each in messages if each.revision >= first]
        if not self._held:
            self.publish([(each.kind, each.channel, START, each.text) for each in new])
        elif new:
            pairs = list(placed(new, self._place))
            self._place = pairs[-1][0]
            self.publish([(each.kind, each.channel, place, each.text) for place, each in pairs])

    def on_effects_missed(self) -> None:
        """Disconnect all subscribers. So they know that they may have missed messages."""
        clients: dict[Any, None] = {client: None for names in self._kinds() for client in names.by_client}
        for client in {self._held[each].client if each in self._held else each: None for each in clients}:
            if client in self.journals:
                client.hand_over()
            client.abort()
        self._drop_late()
        if self._recent is not None:
            self._recent = RecentMessages(self._newest_revision())
        self.notifications.restart()
        self._listen()

    def follow_setting(self) -> None:
        """Publish the keyspace notifications that the present setting asks for."""
        self.notifications.follow_setting()
        self._listen()

    # -- While subscriptions change -------------------------------------------------------------------

    def hold(self, client: Subscriber, cursor: Cursor | None = None) -> HeldMessages:
        """Keep the messages of a client until `release`. `cursor` is its place, if it has missed some."""
        held = self._held.get(client)
        if held is None:
            held = HeldMessages(client, cursor or self.cursor_of(client))
            self._held[client] = self._held[held] = held
        return held

    def expect(self, client: Subscriber, wanted: Iterable[Name]) -> None:
        """Also keep the messages for names that a client is about to subscribe to, and count it for them."""
        held = self._held.get(client)
        if held is None:  # It has gone.
            return
        for kind, name in wanted:
            names = self._kinds()[kind]
            held.wanted.add((kind, name))
            if name not in names.by_client.get(client, ()):
                with suppress(ReplyError):  # The command will get it, too.
                    self.subscribe(held, names, name)

    def recall(self, client: Subscriber, revision: int) -> bool:
        """Add the past messages from a revision on for the expected names. Tell whether all are known."""
        held = self.hold(client)
        wanted = [(names.kind, name) for names in self._kinds() for name in names.of(held)]
        if self.needs_events_for(client, wanted):
            missed = self.notifications.after(self.notifications.cursor_before(revision))
        else:
            missed = None if self._recent is None else self._recent.after((revision - 1, NUMBER_MAX))
        if missed is None or (self._late and held in self.patterns.by_client):
            return not wanted
        for place, name, parts in _matches(wanted, missed):
            held.add(place, name, parts)
        return True

    def take(self, client: Subscriber, place: Place) -> bytes:
        """Return the held messages before a place that are for the client's present subscriptions."""
        held = self._held.get(client)
        if held is None:
            return b""
        return held.take(place, [names.by_client.get(client, ()) for names in self._kinds()])

    def release(self, client: Subscriber) -> None:
        """Send all such messages, and hold no more."""
        if data := self.take(client, END):
            self._output_limits.send(client, data)
        self._end_hold(client)

    def expected_receivers(self, client: Subscriber, kind: int, channel: bytes) -> int:
        """Return how many of `receivers` are subscriptions that a client does not have yet."""
        held = self.hold(client)
        if kind == SHARD_MESSAGE:
            return int(held in self.shard_channels.by_name.get(channel, ()))
        patterns = self._compared.matching(channel) if held in self.patterns.by_client else ()
        count = sum([held in self.patterns.by_name[pattern] for pattern in patterns])
        return count + (held in self.channels.by_name.get(channel, ()))

    def when_delivered(self) -> Deferred:
        """Return a reply that comes when the messages of all applied entries are sent or held."""
        done = Deferred()

        def delivered(_reply: object) -> None:
            if self._late:
                self._late_marks.append((self._late_total, done))
            else:
                done.resolve(None)

        self._effects.when_delivered().when_resolved(delivered)
        return done

    def _hold(
        self,
        clients: dict[Subscriber, None] | None,
        place: Place,
        name: Name,
        start: list[bytes],
        texts: list[bytes],
    ) -> None:
        if self._held and clients:
            for client in clients.keys() & self._held.keys():
                for text in texts:
                    self._held[client].add(place, name, [*start, text])

    def _end_hold(self, client: Subscriber) -> None:
        held = self._held.pop(client, None)
        if held is not None:
            del self._held[held]
            held.take(END, [(), (), ()])
            self._output_limits.forget(held)
            self.disconnected(held)

    # -- For proxies ---------------------------------------------------------------------------------

    def keep_recent(self, newest_revision: Callable[[], int] | None) -> None:
        """Keep the messages after the newest revision, or go on with that. None: keep no messages."""
        if (newest_revision is None) != (self._recent is None):
            self._recent = None if newest_revision is None else RecentMessages(newest_revision())
            self._newest_revision = newest_revision or int
            self._listen()

    def tick(self, then: Callable[[], None]) -> None:
        """Move the cursor over the entries without messages, and call `then`. Call this once a second."""
        revision = self._newest_revision()

        def delivered(_reply: object) -> None:
            if self._recent is not None:
                self._recent.tick(revision)
            self.notifications.tick(revision)
            then()

        self._effects.when_delivered().when_resolved(delivered)

    def needs_events(self, client: Subscriber, names: Names, wanted: Iterable[bytes]) -> bool:
        """Tell whether a client could resume these subscriptions only under an event lease."""
        if client not in self.journals or names is self.shard_channels:
            return False
        return any(may_get_notifications(name, is_pattern=names is self.patterns) for name in wanted)

    def needs_events_for(self, client: Subscriber, wanted: Iterable[Name]) -> bool:
        """Tell the same for names of all kinds."""
        return any(self.needs_events(client, self._kinds()[kind], [name]) for kind, name in wanted)

    def cursor_of(self, client: Subscriber) -> Cursor | None:
        """Return up to where a client has got all its messages, and no later ones. None: nowhere."""
        is_late = bool(self._late) and client in self.patterns.by_client
        if self._recent is None or is_late:
            return None
        has_events = client in self.event_subscribers and self.notifications.is_keeping
        held = self._held.get(client)
        if held is None:
            return self.notifications.cursor if has_events else self._recent.cursor
        if not held.passed:
            return held.cursor
        return self.notifications.cursor_before(held.passed) if has_events else (held.passed - 1, NUMBER_MAX)

    def resume(self, client: Subscriber, names: list[Name], cursor: Cursor, *, holds: bool = False) -> bool:
        """Subscribe a client, and send or hold the messages after a cursor. Tell whether that worked."""
        history = self.notifications if is_event_cursor(cursor) else self._recent
        missed = None if history is None else history.after(cursor)
        if missed is None or (self._late and any(kind == PATTERN for kind, _ in names)):
            return False
        try:
            for kind, name in names:
                self.subscribe(client, self._kinds()[kind], name)
        except ReplyError:
            return False
        self.remote.tell_changes()
        held = self.hold(client, cursor) if holds else None
        for place, subscription, parts in _matches(names, missed):
            if held is not None:
                held.add(place, subscription, parts)
            elif not self._output_limits.send(client, encode_all([Push(parts)], client.protocol)):
                break
        return True

    # -- The names -----------------------------------------------------------------------------------

    def _kinds(self) -> tuple[Names, ...]:
        return self.channels, self.patterns, self.shard_channels

    def _count_here(self, kind: int, name: bytes) -> int:
        return len(self._kinds()[kind].by_name.get(name, ()))

    def _names_here(self) -> Iterator[tuple[int, bytes]]:
        for names in self._kinds():
            for name in list(names.by_name):
                yield names.kind, name

    def _update(self, client: Subscriber, names: Names, name: bytes) -> None:
        """A subscription has begun or ended."""
        has_begun = name in names.by_client.get(client, ())
        if client in self.journals:
            self.journals[client].append(((names.kind, name), has_begun))
        if has_begun and self.needs_events(client, names, [name]):
            self.event_subscribers.setdefault(client, set()).add((names.kind, name))
        elif client in self.event_subscribers:
            self.event_subscribers[client].discard((names.kind, name))
            if not self.event_subscribers[client]:
                del self.event_subscribers[client]
        self.remote.changed(names.kind, name)
        used = any(each.by_client for each in self._kinds())
        if used != self.is_used:
            self.is_used = used
            self.follow_setting()
            self._when_used(used)

    def _wanted(self) -> int:
        for_proxies = 0 if self._recent is None else MESSAGE | SHARD_MESSAGE
        return for_proxies | self.notifications.wanted(has_subscribers=self.is_used)

    def _listen(self) -> None:
        self._listens_to = self._wanted()
        self._effects.listen(self, self._listens_to, for_clients=self.is_used, unfiltered=True)


_Outgoing: TypeAlias = defaultdict[Subscriber, list[bytes]]
"""What each client gets in one write."""


def _matches(names: list[Name], messages: list[Message]) -> Iterator[tuple[Place, Name, list[bytes]]]:
    """Yield what a subscriber to some names gets of past messages."""
    own, patterns = set(names), Patterns()
    for kind, name in names:
        if kind == PATTERN:
            patterns.add(name)
    for place, each in placed(messages):
        if each.kind & PLACE:
            continue
        is_shard = each.kind == SHARD_MESSAGE
        channel = SHARD_CHANNEL if is_shard else CHANNEL, each.channel
        if channel in own:
            yield place, channel, [b"smessage" if is_shard else b"message", each.channel, each.text]
        for name in patterns.matching(each.channel) if patterns and not is_shard else ():
            yield place, (PATTERN, name), [b"pmessage", name, each.channel, each.text]


def _writes(pieces: list[bytes]) -> Iterator[bytes]:
    """Join short pieces, because each write has its cost."""
    start = size = 0
    if sum(map(len, pieces)) > JOINED_BYTES_MAX:
        for place, piece in enumerate(pieces):
            if size and size + len(piece) > JOINED_BYTES_MAX:
                yield b"".join(pieces[start:place])
                start, size = place, 0
            size += len(piece)
    yield b"".join(pieces[start:])


def _add(
    outgoing: _Outgoing, clients: Iterable[Subscriber] | None, start: list[bytes], texts: list[bytes]
) -> None:
    """Add messages that only differ in their texts. They are encoded once for each protocol."""
    if not clients:
        return
    encoded: dict[int, bytes] = {}
    for client in clients:
        protocol = client.protocol
        if protocol not in encoded:
            encoded[protocol] = encode_all([Push([*start, text]) for text in texts], protocol)
        outgoing[client].append(encoded[protocol])
