"""What the groups of a sharded cluster tell each other: their cards, users and settings, and PUBLISH.

The leader of each group keeps its card up to date in its own log. It asks each other group what that knows,
and sends what is missing: all cards and owners, so that news goes around a broken link; users and settings
from group 1; and its own messages. The receiver logs all of it (`commands/shards.py`). Nothing here decides
who serves a slot, so a late or lost message costs only a redirection.

This module does no I/O, and its coroutines await only a `Host`. `groups.py` is that of a real node.
"""

import logging
from collections import deque
from collections.abc import Sequence
from typing import Any, Final, Protocol

from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.shards import Relayed, Versions
from respraft.config import KIB, MIB
from respraft.engine.catalog.definition import Args
from respraft.engine.effect_types import Message
from respraft.keyspace.shard_map import FIRST_GROUP, Card, ShardMap, SlotRange
from respraft.resp.errors import ReplyError

CARD_S: Final = 0.1
"""How often a node looks whether it leads, and whether its card is right."""

ASK_S: Final = 1.0
ASKS_A_SECOND: Final = 8
"""How often a leader asks each other group. With many groups, it asks less often."""

RETRY_S: Final = 0.2

SILENT_S: Final = 3.0
"""A group that has not answered for so long counts as silent. Messages that wait so long are dropped."""

QUEUED_BYTES_MAX: Final = 32 * MIB
"""Messages that wait for one group. Further ones are dropped."""

MESSAGE_BYTES: Final = 200
"""Memory of such a message, besides its channel and text."""

SENT_BYTES_MAX: Final = 512 * KIB
"""Messages in one request, unless a single one is larger."""

MOVER: Final = 0
"""In place of a group, for `Host.pause`: the task of `mover.py`."""

VERSIONS: Final = [b"SHARD", b"VERSIONS"]
SHARED: Final = [b"SHARD", b"SHARED"]

_log: Final = logging.getLogger("respraft.shard")


class Host(Protocol):
    """The node on which a directory runs."""

    def shard_map(self) -> ShardMap: ...

    def own_card(self) -> Card | None:
        """Return the card that the group should have. None: this node does not lead."""
        ...

    def is_leader(self) -> bool: ...

    def leads(self) -> bool:
        """Tell whether this node leads, and its group is the one that the map names."""
        ...

    def now_s(self) -> float: ...

    async def call(self, group: int, command: Args) -> Any:
        """Run a command in a group, at most once. Raise its error, or that there is no reply: ReplyError."""
        ...

    async def pause(self, group: int, seconds: float) -> None:
        """Wait for so long, or until `wake` is called for the group. It may have been called before."""
        ...

    def wake(self, group: int) -> None: ...


class _Other:
    """What a leader has for another group."""

    def __init__(self) -> None:
        self.messages: deque[Relayed] = deque()
        self.bytes = 0
        self.ask_s = 0.0  # When to ask it next.
        self.has_answered = False  # Since this node leads.
        self.unanswered_s: float | None = None  # When it got the first question without an answer.
        self.undelivered_s: float | None = None  # The same for the first of `messages`.
        self.reason = "no reply"

    def drop(self, count: int) -> None:
        for _ in range(count):
            self.bytes -= _size(self.messages.popleft())
        self.undelivered_s = None


class Directory:
    def __init__(self, host: Host) -> None:
        """Begin without other groups. Run `keep_card`, and `inform` for each group that `map_changed`
        returns."""
        self._host = host
        self.group: Final = host.shard_map().group
        self.others: Final[dict[int, _Other]] = {}
        self.dropped = 0
        """Messages of PUBLISH that a group has not got, once for each such group."""
        self._place = (0, 0)
        self._news: object = None

    def map_changed(self) -> list[int]:
        """Compare with all groups soon if there is news. Return the groups that are new."""
        present = self._host.shard_map()
        new = [group for group in present.groups() if group != self.group and group not in self.others]
        self.others.update({group: _Other() for group in new})
        news = present.cards, present.shared_version
        if news != self._news:
            self._news = news
            self._ask_all()
        return new

    def relay(self, messages: Sequence[Message]) -> None:
        """Take the messages that were published in this group, in order. Only its leader sends them."""
        if not self._host.leads():
            return
        others = [self.others[group] for group in self._host.shard_map().groups() if group in self.others]
        for each in messages:
            self._place = each.revision, self._place[1] + 1 if each.revision == self._place[0] else 0
            message = Relayed(self._place, each.channel, each.text)
            for other in others:
                if other.bytes >= QUEUED_BYTES_MAX:
                    self.dropped += 1
                else:
                    other.messages.append(message)
                    other.bytes += _size(message)
        for group in self.others:
            self._host.wake(group)

    async def keep_card(self) -> None:
        """Log the card of this group whenever it is wrong. This never returns."""
        host, led = self._host, False
        while True:
            card = host.own_card() if host.leads() else None
            if card is not None:
                if not led:
                    for other in self.others.values():
                        other.unanswered_s, other.has_answered = None, False
                    self._ask_all()
                    host.wake(MOVER)
                present, silent = host.shard_map(), self._silent()
                old = present.cards[self.group]
                if (
                    replace(card, version=old.version, is_removed=old.is_removed) != old
                    or silent != present.silent
                ):
                    await self._log_card(card, silent, present.silent)
            led = card is not None
            await host.pause(self.group, CARD_S)

    async def inform(self, group: int) -> None:
        """Give another group what it lacks, while this node leads. This never returns."""
        host, other = self._host, self.others[group]
        while True:
            period_s = max(ASK_S, len(self.others) / ASKS_A_SECOND)
            if host.leads() and host.now_s() >= other.ask_s:
                other.ask_s = host.now_s() + period_s
                if group in host.shard_map().groups():
                    await self._compare(group, other)
            if other.messages:  # Also those of a former leader: the next one does not have them.
                await self._deliver(group, other)
            else:
                await host.pause(group, other.ask_s - host.now_s() if host.leads() else 10 * period_s)

    def _ask_all(self) -> None:
        for group, other in self.others.items():
            other.ask_s = 0.0
            if self._host.leads():
                self._host.wake(group)

    def _silent(self) -> tuple[int, ...]:
        """Return the silent groups. A new leader believes its predecessor until a group answers."""
        present = self._host.shard_map()
        latest_s, known, groups = self._host.now_s() - SILENT_S, present.silent, present.groups()
        return tuple(
            group
            for group, other in self.others.items()
            if group in groups
            if (other.unanswered_s is not None and other.unanswered_s <= latest_s)
            or (group in known and not other.has_answered)
        )

    async def _log_card(self, card: Card, silent: tuple[int, ...], before: tuple[int, ...]) -> None:
        try:
            await self._host.call(self.group, card_command(card, silent))
        except ReplyError:
            return
        for group in silent:
            if group not in before:
                _log.warning("group %d does not answer: %s", group, self.others[group].reason)
        for group in before:
            if group not in silent:
                _log.info("group %d answers again", group)

    async def _compare(self, group: int, other: _Other) -> None:
        host = self._host
        if other.unanswered_s is None:
            other.unanswered_s = host.now_s()
        try:
            known = msgpack.decode(await host.call(group, VERSIONS), type=Versions)
            other.unanswered_s, other.has_answered = None, True
            present = host.shard_map()
            own = present.cards[self.group]
            origin, version = known.origins.get(self.group, own.origin), known.cards.get(self.group, 0)
            if origin != own.origin and version > own.version:  # Another group has taken its place.
                await host.call(self.group, learn_command([replace(own, origin=origin, version=version)], ()))
                return
            cards = [
                card for card in present.cards.values() if card.version > known.cards.get(card.group, -1)
            ]
            if any(card.group != group for card in cards):
                await host.call(group, learn_command(cards, present.ranges))
            if self.group == FIRST_GROUP and known.shared < present.shared_version:
                await host.call(group, [b"SHARD", b"SHARE", await host.call(self.group, SHARED)])
            elif self.group == FIRST_GROUP and known.shared > present.shared_version:  # It was restored.
                await host.call(self.group, [b"SHARD", b"SHARE", await host.call(group, SHARED)])
        except ReplyError as error:
            other.reason = error.text
            other.ask_s = min(other.ask_s, host.now_s() + (ASK_S if group in self._silent() else RETRY_S))

    async def _deliver(self, group: int, other: _Other) -> None:
        host = self._host
        sent: list[Relayed] = []
        size = 0
        for message in other.messages:
            size += _size(message)
            if sent and size > SENT_BYTES_MAX:
                break
            sent.append(message)
        began_s = host.now_s() if other.undelivered_s is None else other.undelivered_s
        if group not in host.shard_map().silent and host.now_s() - began_s < SILENT_S:
            try:
                await host.call(group, [b"SHARD", b"PUBLISH", b"%d" % self.group, msgpack.encode(sent)])
                other.drop(len(sent))
            except ReplyError:
                other.undelivered_s = began_s
                await host.pause(group, RETRY_S)
        else:
            self.dropped += len(other.messages)
            other.drop(len(other.messages))


def card_command(card: Card, silent: tuple[int, ...]) -> Args:
    """Return the command that stores a group's own card."""
    return [b"SHARD", b"CARD", msgpack.encode(card), msgpack.encode(silent)]


def learn_command(cards: list[Card], ranges: Sequence[SlotRange]) -> Args:
    """Return the command that tells a group of cards, and of the owners that their sender knows."""
    return [b"SHARD", b"LEARN", msgpack.encode(cards), msgpack.encode(ranges)]


def _size(message: Relayed) -> int:
    return MESSAGE_BYTES + len(message.channel) + len(message.text)
