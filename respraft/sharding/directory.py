"""Exchanges members, users, settings and published messages between the groups of a sharded cluster.

The leader of each group keeps its card up to date in its own log. It asks each other group what that knows,
and sends what is missing: all cards and owners, so that news goes around a broken link; users and settings
from group 1; and its own messages. The receiver logs all of it (`commands/shards.py`). A late or lost message
costs only a redirection. Each answer is first searched for a proof that one of the two groups must not serve
(`ownership.py`). After its start, each node asks for that purpose.

This module does no I/O, and its coroutines await only a `GroupAccess`. `groups.py` is that of a real node.
"""

import logging
import math
from collections import deque
from collections.abc import Sequence
from enum import Enum, auto
from itertools import count
from typing import Any, Final, Protocol

from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.shards import Relayed, Versions
from respraft.config import KIB, MIB
from respraft.engine.catalog.definition import Args
from respraft.engine.effect_types import Message
from respraft.keyspace.shard_map import FIRST_GROUP, Card, Phase, ShardMap, SlotRange
from respraft.resp.errors import ReplyError
from respraft.sharding.ownership import (
    Ownership,
    is_displaced,
    lacks_repair,
    may_take,
    set_back_card,
    verdict,
)
from respraft.sharding.standing import Standing

CARD_S: Final = 0.1
"""How often a node looks whether it leads, and whether its card is right."""

ASK_S: Final = 1.0
ASKS_A_SECOND: Final = 8
"""How often a leader asks each other group. With many groups, it asks less often, except for group 1: an old
disk of that one may know no other group, and then waits only for `ownership.LISTEN_S`."""

RETRY_S: Final = 0.2

SILENT_S: Final = 3.0
"""A group that has not answered for so long counts as silent. Messages that wait so long are dropped."""

QUEUED_BYTES_MAX: Final = 32 * MIB
"""Messages that wait for one group. Further ones are dropped."""

MESSAGE_BYTES: Final = 200
"""Memory of such a message, besides its channel and text."""

SENT_BYTES_MAX: Final = 512 * KIB
"""Messages in one request, unless a single one is larger."""

AWAITS_REPAIR: Final = "AWAITSREPAIR"
"""Code of the error with which a group says that it serves no slots until then. Clients never see it."""

VERSIONS: Final = [b"SHARD", b"VERSIONS"]
SHARED: Final = [b"SHARD", b"SHARED"]

_log: Final = logging.getLogger("respraft.shard")


class Task(Enum):
    """The tasks that pause on a `GroupAccess`, besides the one for each other group."""

    CARD = auto()
    CLAIM = auto()
    CONFIRMATION = auto()
    MOVER = auto()


MOVER: Final = Task.MOVER


class GroupAccess(Protocol):
    """The node on which a directory runs."""

    ownership: Ownership

    def shard_map(self) -> ShardMap: ...

    def standing(self) -> Standing: ...

    def obstacle(self) -> str: ...

    def peers(self) -> list[str]:
        """Return the addresses of the other nodes of this group that seem to run."""
        ...

    async def serves(self, peer: str) -> bool:
        """Tell whether one of `peers` says that it serves clients."""
        ...

    def own_card(self) -> Card | None:
        """Return the card that the group should have. None: this node does not lead."""
        ...

    def is_leader(self) -> bool: ...

    def speaks_for_group(self) -> bool:
        """Tell whether this node leads, and its group is the one that the map names."""
        ...

    def now_s(self) -> float: ...

    async def call(self, group: int, command: Args) -> Any:
        """Run a command in a group, at most once. Raise its error, or that there is no reply: ReplyError."""
        ...

    async def pause(self, task: Task | int, seconds: float) -> None:
        """Wait for so long, or until `wake` is called for the task. It may have been called before."""
        ...

    def wake(self, task: Task | int) -> None: ...

    def count_move(self, verdict: Phase) -> None: ...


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
    def __init__(self, node: GroupAccess) -> None:
        """Begin without other groups. Run `confirm`, `keep_card`, and `inform` for each group that
        `map_changed` returns."""
        self._node = node
        self.group: Final = node.shard_map().group
        self.others: Final[dict[int, _Other]] = {}
        self.dropped = 0
        """Messages of PUBLISH that a group has not got, once for each such group."""
        self._place = (0, 0)
        self._news: object = None

    def map_changed(self) -> list[int]:
        """Compare with all groups soon if there is news. Return the groups that are new."""
        present = self._node.shard_map()
        new = [group for group in present.groups() if group != self.group and group not in self.others]
        self.others.update({group: _Other() for group in new})
        news = present.cards, present.shared_version
        if news != self._news:
            self._news = news
            self._ask_all()
        return new

    def relay(self, messages: Sequence[Message]) -> None:
        """Take the messages that were published in this group, in order. Only its leader sends them."""
        if not self._node.speaks_for_group():
            return
        others = [self.others[group] for group in self._node.shard_map().groups() if group in self.others]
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
            self._node.wake(group)

    async def confirm(self) -> None:
        """Find out whether this node may trust the map with which it has started. `inform` asks the other
        groups meanwhile."""
        node, ownership = self._node, self._node.ownership
        while not ownership.is_confirmed and ownership.asked_s is None:
            try:
                await node.call(self.group, VERSIONS)
                ownership.asked_s = node.now_s()
                self._ask_all()
            except ReplyError:
                await node.pause(Task.CONFIRMATION, CARD_S)
        logged, logs_s = "", node.now_s() + SILENT_S
        for turn in count():
            peers = node.peers()
            # Only a repair lets a stopped group serve again, and that asks all groups.
            if node.standing() is not Standing.ASKING or (
                peers and await node.serves(peers[turn % len(peers)])
            ):
                ownership.confirm()
                node.wake(MOVER)
                if logged and node.standing() is Standing.SERVING:
                    _log.info("this group serves its slots again")
                return
            ownership.decide(node.shard_map(), node.now_s())
            if node.now_s() >= logs_s and node.obstacle() not in ("", logged):
                logged = node.obstacle()
                _log.warning("%s", logged)
            await node.pause(Task.CONFIRMATION, RETRY_S)

    async def keep_card(self) -> None:
        """Log the card of this group whenever it is wrong. This never returns."""
        node, led = self._node, False
        while True:
            card = node.own_card() if node.speaks_for_group() else None
            if card is not None:
                if not led:
                    for other in self.others.values():
                        other.unanswered_s, other.has_answered = None, False
                    self._ask_all()
                    node.wake(MOVER)
                present, silent = node.shard_map(), self._silent()
                old = present.cards[self.group]
                if (
                    replace(card, version=old.version, is_removed=old.is_removed) != old
                    or silent != present.silent
                ):
                    await self._log_card(card, silent, present.silent)
            led = card is not None
            await node.pause(Task.CARD, CARD_S)

    async def inform(self, group: int) -> None:
        """Give another group what it lacks, while this node leads. This never returns."""
        node, other = self._node, self.others[group]
        while True:
            period_s = ASK_S if group == FIRST_GROUP else max(ASK_S, len(self.others) / ASKS_A_SECOND)
            if self._asks() and node.now_s() >= other.ask_s:
                other.ask_s = node.now_s() + period_s
                if group in node.shard_map().groups():
                    await self._compare(group, other)
            if other.messages:  # Also those of a former leader: the next one does not have them.
                await self._deliver(group, other)
            else:
                left_s = other.ask_s - node.now_s() if self._asks() else math.inf
                await node.pause(group, min(left_s, 10 * period_s))

    def _asks(self) -> bool:
        return self._node.speaks_for_group() or self._doubts()

    def _doubts(self) -> bool:
        return self._node.standing() is Standing.ASKING and self._node.ownership.asked_s is not None

    def _ask_all(self) -> None:
        for group, other in self.others.items():
            other.ask_s = 0.0
            if self._asks():
                self._node.wake(group)

    def _silent(self) -> tuple[int, ...]:
        """Return the silent groups. A new leader believes its predecessor until a group answers."""
        present = self._node.shard_map()
        latest_s, known, groups = self._node.now_s() - SILENT_S, present.silent, present.groups()
        return tuple(
            group
            for group, other in self.others.items()
            if group in groups
            if (other.unanswered_s is not None and other.unanswered_s <= latest_s)
            or (group in known and not other.has_answered)
        )

    async def _log_card(self, card: Card, silent: tuple[int, ...], before: tuple[int, ...]) -> None:
        try:
            await self._node.call(self.group, card_command(card, silent))
        except ReplyError:
            return
        for group in silent:
            if group not in before:
                _log.warning("group %d does not answer: %s", group, self.others[group].reason)
        for group in before:
            if group not in silent:
                _log.info("group %d answers again", group)

    async def _compare(self, group: int, other: _Other) -> None:
        node = self._node
        if other.unanswered_s is None:
            other.unanswered_s = node.now_s()
        try:
            known = await self._examine(group)
            other.unanswered_s, other.has_answered = None, True
            present = node.shard_map()
            if self._doubts() and (may_take(present, known) or lacks_repair(Versions.of(present), known)):
                other.ask_s = node.now_s() + RETRY_S  # The end of that move or repair decides.
            else:
                self._answered(group, [n for n in known.cards if n not in known.removed])
            if self.group in known.removed and self.group not in present.groups():
                other.ask_s = math.inf  # It has nothing more to tell.
                return
            if not node.speaks_for_group():
                return
            cards = [
                card for card in present.cards.values() if card.version > known.cards.get(card.group, -1)
            ]
            if any(card.group != group for card in cards):
                await node.call(group, learn_command(cards, present.ranges))
            if self.group == FIRST_GROUP and known.shared < present.shared_version:
                await node.call(group, [b"SHARD", b"SHARE", await node.call(self.group, SHARED)])
            elif self.group == FIRST_GROUP and known.shared > present.shared_version:  # It was restored.
                await node.call(self.group, [b"SHARD", b"SHARE", await node.call(group, SHARED)])
        except ReplyError as error:
            other.reason = error.text
            if error.code == AWAITS_REPAIR:
                self._answered(group, [])
            pause_s = RETRY_S
            if group in self._silent() and not self._doubts():
                # Each try goes to its next node. An emptied one must be reached before it founds a cluster.
                pause_s = ASK_S / max(1, len(node.shard_map().cards[group].nodes))
            other.ask_s = min(other.ask_s, node.now_s() + pause_s)

    async def _examine(self, group: int) -> Versions:
        """Return what another group knows. If one of the two must not serve, stop it and raise ReplyError."""
        before = self._node.shard_map()
        own, known = Versions.of(before), await self._versions(group)
        if not is_displaced(group, known, own):
            await self._judge_own(before.cards[self.group], known)
        await self._stop(verdict(before.cards[group], known, own))
        return known

    async def _judge_own(self, card: Card, theirs: Versions) -> None:
        """Stop this group if the other has a proof. This node may only be behind, so it looks twice."""
        if self._node.standing() is Standing.ASKING or verdict(
            card, Versions.of(self._node.shard_map()), theirs
        ):
            await self._stop(verdict(card, await self._own_versions(), theirs))
        if lacks_repair(Versions.of(self._node.shard_map()), theirs) and await self._all_work(theirs):
            own = await self._own_versions()
            await self._stop(set_back_card(card, own) if lacks_repair(own, theirs) else None)

    async def _own_versions(self) -> Versions:
        """Raise ReplyError if another group has stopped this one. Its map may describe its successor."""
        own, standing = await self._versions(self.group), self._node.standing()
        if standing.awaits_repair or standing is Standing.DISPLACED:
            raise ReplyError("ERR", standing.value)
        return own

    async def _all_work(self, theirs: Versions) -> bool:
        """Tell whether their last repair has ended. Until then, one of its groups does not work."""
        for group, origin in theirs.origins.items():
            if group not in (self.group, *theirs.removed):
                try:
                    if group not in self.others or (await self._versions(group)).origins[group] != origin:
                        return False
                except ReplyError:
                    return False
        return True

    async def _stop(self, card: Card | None) -> None:
        if card is not None:
            await self._node.call(card.group, learn_command([card], ()))
            raise ReplyError("ERR", f"group {card.group} was rolled back, replaced or removed")

    async def _versions(self, group: int) -> Versions:
        return msgpack.decode(await self._node.call(group, VERSIONS), type=Versions)

    def _answered(self, group: int, named: list[int]) -> None:
        node = self._node
        node.ownership.answered(group, named)
        node.ownership.decide(node.shard_map(), node.now_s())

    async def _deliver(self, group: int, other: _Other) -> None:
        node = self._node
        sent: list[Relayed] = []
        size = 0
        for message in other.messages:
            size += _size(message)
            if sent and size > SENT_BYTES_MAX:
                break
            sent.append(message)
        began_s = node.now_s() if other.undelivered_s is None else other.undelivered_s
        if group not in node.shard_map().silent and node.now_s() - began_s < SILENT_S:
            try:
                await node.call(group, [b"SHARD", b"PUBLISH", b"%d" % self.group, msgpack.encode(sent)])
                other.drop(len(sent))
            except ReplyError:
                other.undelivered_s = began_s
                await node.pause(group, RETRY_S)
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
