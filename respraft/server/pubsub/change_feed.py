"""RAFT.WATCH: changes of keys in the order of the log, without a gap after a disconnect.

Every node remembers the last changes. A client that watches has a position among them, and gets what is
behind it. So a slow client holds up nobody else. A client that comes back names the last revision that it has
got. A node that restarts gets the changes back from its peers (`history_fetch.py`).

All changes of one command or transaction have one revision, and come in one message. A client gets only the
changes of keys that its user may read. After many changes that do not concern a client, it gets a message
without events. So the client always has a recent revision to continue from.

Remembering costs a little for each write. So a cluster begins with it at its first RAFT.WATCH, which changes
the replicated setting `watch-history-max-revisions`.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from respraft.costs import GLOB_STEPS_PER_ELEMENT
from respraft.engine.acl.rules import User
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, HISTORY_ABANDONED, SETTINGS_CHANGED, SLOTS_GIVEN, SLOTS_TAKEN
from respraft.engine.long.packed_effects import PackedEffects
from respraft.engine.parsing.glob import PatternMatcher
from respraft.node.interface import EffectReceiver
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Push, Reply, encode, encode_all
from respraft.runtime.effect_queue import EffectQueue

SETTING: Final = "watch-history-max-revisions"

REVISIONS: Final = 100_000
"""What the first RAFT.WATCH sets: about 30 MB."""

REVISION_BYTES: Final = 1000
"""Average memory that a change may take. If changes are larger, a node remembers fewer of them. The history
may always use `REVISIONS * REVISION_BYTES` bytes."""

EVENT_BYTES: Final = 150
"""Memory for an event, besides its key."""

SKIPPED_MAX: Final = REVISIONS // 10
"""After so many changes that do not concern a client, it gets a message without events. If a node keeps
fewer than `REVISIONS`, this shrinks in proportion."""

PIECE_BYTES: Final = 512 << 10
"""Memory of the changes that another node gets at a time. They take about 3 ms to decode."""

PORTION: Final = 500
"""Steps for one client in one pass. A change is never split, so a portion may take more steps."""

CHANGE_STEPS_MAX: Final = 1 << 16
"""Steps for comparing the keys of one change with a pattern: 0.2 s at worst. Above it, the watch ends."""

UNREAD_BYTES_MAX: Final = 1 << 20
"""A client gets nothing more while it has more unread bytes than this."""

STEPS_AT_ONCE: Final = 5000
"""Work in one pass of the event loop, about 5 ms. An event with a short key is one step. The remaining
clients get their changes in the next pass."""

WHOLE_DATABASE: Final = ("flushdb", "swapdb", SLOTS_GIVEN, SLOTS_TAKEN)
"""Events that concern all keys of a database. They have an empty key, and go to all clients."""

STEPS_TO_SEND: Final = 20
"""What it counts to send changes to a client."""

RETRY_S: Final = 0.1
"""Pause before the next look at a client that does not read."""

_TOO_SLOW: Final = ReplyError(
    "ERR", "a change has too many long keys for this pattern. Use a shorter pattern, or watch without FROM"
)


class Change(NamedTuple):
    """What one command or transaction has changed."""

    revision: int
    events: list[KeyEffect]
    key_bytes: int
    packs: Sequence[PackedEffects] = ()
    """In place of `events`, if a long write has many. Then `key_bytes` is their size."""

    @property
    def memory_bytes(self) -> int:
        """Memory for the events."""
        return self.key_bytes + EVENT_BYTES * len(self.events)


def change_of(revision: int, events: list[Any]) -> Change:
    """Return the change for the effects of a command, or for their packs."""
    if type(events[0]) is PackedEffects:
        return Change(revision, [], sum([len(each.data) for each in events]), events)
    return Change(revision, events, sum([len(each.key) for each in events]))


class Piece(NamedTuple):
    """All changes in a range of revisions, for another node."""

    known_from: int
    before: int
    changes: list[Change]


class _Portion(NamedTuple):
    """What a client gets for some changes."""

    data: bytes
    changes: int
    steps: int
    told: int = 1
    """If there is data: the changes up to that of its last message."""


_Demand: TypeAlias = tuple[bytes, int, int, User | None]
"""Pattern, position, protocol and user. Clients with the same ones get the same bytes."""


class _LargeMessage:
    """The message for a change that is in packs. It is encoded over many passes."""

    def __init__(self, demand: _Demand, matcher: PatternMatcher, change: Change) -> None:
        self.demand = demand
        self._matcher = matcher
        self.revision = change.revision
        self._packs = deque(change.packs)
        self._parts: list[bytes] = []
        self._count = 0

    def advance(self) -> _Portion | None:
        """Encode one pack. Return the portion after the last one."""
        _, _, protocol, user = self.demand
        events = [each for each in self._packs.popleft().unpack() if isinstance(each, KeyEffect)]
        if _compare_steps(self._matcher, sum([len(each.key) for each in events])) > CHANGE_STEPS_MAX:
            return _Portion(b"", 0, 0)
        matching = _matching([each for each in events if each.kind & ALL_EFFECTS], self._matcher, user)
        self._parts.append(encode_all(matching, protocol))
        self._count += len(matching)
        if self._packs:
            return None
        start = _message(self.revision, [], protocol).removesuffix(b"*0\r\n")
        return _Portion(
            b"".join([start, b"*%d\r\n" % self._count, *self._parts]) if self._count else b"", 1, 0
        )


class Client(Protocol):
    """A connection that watches."""

    protocol: int
    user: User

    @property
    def output_bytes(self) -> int: ...

    def push(self, data: bytes) -> None: ...

    def stop(self) -> None: ...

    def abort(self) -> None: ...


class _Watch:
    """What a client watches, and how far it is."""

    __slots__ = ("known", "matcher", "pattern", "position", "skipped")

    def __init__(self, pattern: bytes, position: int, known: int) -> None:
        self.known = known
        """The client knew all changes up to this revision when it began."""
        self.pattern = pattern
        self.matcher = PatternMatcher(pattern)
        self.position = position
        self.skipped = 0
        """Changes since the client's last message."""


class ChangeFeed(EffectReceiver):
    """The last changes on this node, and the clients that watch them."""

    def __init__(
        self,
        effects: EffectQueue,
        *,
        newest_revision: Callable[[], int],
        revisions_max: Callable[[], int],
        call_later: Callable[[float, Callable[[], None]], Any],
    ) -> None:
        """Remember nothing, unless the setting says so.

        Args:
            effects: Where changes come from. It calls `record`.
            newest_revision: See `RevisionClock.newest`.
            revisions_max: Returns the present value of the setting.
            call_later: Runs a function after some seconds.
        """
        self._effects = effects
        self._newest_revision = newest_revision
        self._revisions_max = revisions_max
        self._call_later = call_later
        self._changes: list[Change] = []
        self._memory_bytes = 0
        self._base = 0  # Position of the first one.
        self._known_from = 0  # All changes from this revision on are here.
        self._watches: dict[Client, _Watch] = {}  # The first one has its turn next.
        self._large: _LargeMessage | None = None  # One at a time, because it takes much memory.
        self._scheduled = False
        self._skipped_max = SKIPPED_MAX
        self._remembers = False
        self._when_emptied: Callable[[], None] = lambda: None
        self._follow_setting()

    def attach(self, when_emptied: Callable[[], None]) -> None:
        """Take what to call after all changes were forgotten."""
        self._when_emptied = when_emptied

    def watch(self, client: Client, pattern: bytes, after: int | None) -> int:
        """Send a client the changes of keys that match a pattern.

        Args:
            client: Its earlier watch ends.
            pattern: As in KEYS.
            after: The revision up to which the client knows all changes. None: it wants only new ones.

        Returns:
            The revision up to which the client knows everything now, before it gets the first change.

        Raises:
            ReplyError: Changes that the client does not know are forgotten, or it knows another history.
        """
        self._follow_setting()  # The first RAFT.WATCH has just changed it.
        newest = self.newest
        if after is not None and after > newest:
            raise ReplyError(
                "COMPACTED",
                f"this node knows all changes after revision {self._known_from - 1}, but this cluster has "
                f"not reached {after}: it is of another history. Read the keys, then watch from there",
            )
        if after is not None:
            if not self.reaches(after):
                raise ReplyError(
                    "COMPACTED",
                    f"this node knows all changes after revision {self._known_from - 1}, and none before. "
                    "Read the keys, then watch from there",
                )
            newest = after
        self._watches[client] = _Watch(pattern, self._position_after(newest), newest)
        self._listen()
        self._schedule(0.0)
        return newest

    @property
    def newest(self) -> int:
        """The revision up to which this node has all changes."""
        return self._newest_revision()

    def reaches(self, after: int) -> bool:
        """Tell whether this node has all changes after a revision."""
        return after + 1 >= self._known_from

    @property
    def wanted_before(self) -> int | None:
        """The revision in front of which this node lacks changes. None: it has no use for them."""
        has_room = len(self._changes) < self._revisions_max() and self._memory_bytes < self._bytes_max()
        return self._known_from if self._remembers and has_room else None

    def piece(self, before: int, bytes_max: int) -> Piece | None:
        """Return the last changes in front of a revision. None: some of them are not applied yet."""
        if self.newest + 1 < before:
            return None
        if not self._remembers or before <= self._known_from:
            return Piece(before, before, [])
        changes, size = self._changes, 0
        start = end = self._position_after(before - 1) - self._base
        while start and size < PIECE_BYTES and (size := size + changes[start - 1].memory_bytes) <= bytes_max:
            start -= 1
        return Piece(
            changes[start - 1].revision + 1 if start else self._known_from, before, changes[start:end]
        )

    def prepend(self, piece: Piece) -> None:
        """Take earlier changes from another node."""
        assert piece.known_from < piece.before == self._known_from, "the history has no gap"
        self._changes[:0] = piece.changes
        self._base -= len(piece.changes)
        self._memory_bytes += sum([each.memory_bytes for each in piece.changes])
        self._known_from = piece.known_from

    def tell_positions(self) -> None:
        """Send the newest revision to each client that has all changes, because this node stops."""
        self._deliver()
        for client, watch in list(self._watches.items()):
            if watch.position == self._base + len(self._changes):
                client.push(_message(self.newest, [], client.protocol))

    def __contains__(self, client: Client) -> bool:
        return client in self._watches

    def forget(self, client: Client) -> None:
        """End the watch of a client, if it has one."""
        if self._watches.pop(client, None) is not None:
            self._listen()

    def record(self, effects: Sequence[Any]) -> None:
        """Remember the changes of a run. They come whole, so that no revision is split."""
        if not self._remembers:
            return
        if HISTORY_ABANDONED in map(attrgetter("kind"), effects):
            self._begin_anew()
        for revision, group in groupby(effects, attrgetter("revision")):
            events = [each for each in group if each.kind & ALL_EFFECTS]
            if events and revision >= self._known_from:
                change = change_of(revision, events)
                self._changes.append(change)
                self._memory_bytes += change.memory_bytes
        self._forget_oldest()
        if self._watches:
            self._schedule(0.0)

    def on_effects(self, effects: Sequence[Any]) -> None:
        """Follow the setting. `record` has the changes already."""
        if any(effect.kind == SETTINGS_CHANGED for effect in effects):
            self._follow_setting()

    def on_effects_missed(self) -> None:
        """Follow the setting. What the queue has dropped, `record` has got."""
        self._follow_setting()

    def record_gap(self) -> None:
        """Forget all changes, and disconnect the clients, as they have missed some. The setting may be
        another one, too."""
        self._follow_setting()
        self._begin_anew()

    def _position_after(self, revision: int) -> int:
        return self._base + bisect_right(self._changes, revision, key=attrgetter("revision"))

    def _follow_setting(self) -> None:
        remembers = self._revisions_max() > 0
        if remembers != self._remembers:
            self._remembers = remembers
            self._begin_anew()
        self._listen()

    def _listen(self) -> None:
        kinds = SETTINGS_CHANGED | (ALL_EFFECTS | HISTORY_ABANDONED if self._remembers else 0)
        self._effects.listen(self, kinds, for_clients=bool(self._watches))

    def _begin_anew(self) -> None:
        self._base += len(self._changes)
        self._changes = []
        self._memory_bytes = 0
        self._known_from = self.newest + 1
        for client in list(self._watches):
            self.forget(client)
            client.abort()
        self._when_emptied()

    def _bytes_max(self) -> int:
        return max(self._revisions_max(), REVISIONS) * REVISION_BYTES

    def _capacity(self) -> int:
        """Return how many changes of the present size a node keeps at least."""
        most, used = self._revisions_max(), self._memory_bytes
        return min(most, len(self._changes) * (self._bytes_max() // 2) // used) if used else most

    def _forget_oldest(self) -> None:
        """Forget many changes at a time, because it is slow to shorten a list. Keep the newest change."""
        changes, most = self._changes, self._revisions_max()
        bytes_max = self._bytes_max()
        if len(changes) <= 2 * most and self._memory_bytes <= bytes_max:
            return
        dropped = 0
        while len(changes) - dropped > (most if self._memory_bytes <= bytes_max // 2 else 1):
            self._memory_bytes -= changes[dropped].memory_bytes
            self._known_from = changes[dropped].revision + 1
            dropped += 1
        del changes[:dropped]
        self._base += dropped

    def _schedule(self, delay_s: float) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._call_later(delay_s, self._deliver)

    def _deliver(self) -> None:
        """Send each client a portion of what it has not got yet. Those who wait for the same get the same
        bytes."""
        self._scheduled = False
        self._skipped_max = min(self._capacity(), REVISIONS) * SKIPPED_MAX // REVISIONS
        end = self._base + len(self._changes)
        portions: dict[_Demand, _Portion] = {}
        waits = behind = False
        steps = 0
        for client, watch in list(self._watches.items()):
            if steps >= STEPS_AT_ONCE:
                behind = True
                break
            if watch.position < self._base:
                client.abort()  # It was too slow. It can continue from its last revision, or gets COMPACTED.
            elif watch.position == end:
                continue
            elif client.output_bytes > UNREAD_BYTES_MAX:
                waits = True
            elif self._changes[watch.position - self._base].revision <= watch.known:
                # The effects of a turn come after its replies, so `watch` has not seen these changes.
                watch.position = self._position_after(watch.known)
                behind = True
            elif (change := self._changes[watch.position - self._base]).packs:
                self._large = self._large or _LargeMessage(_demand(client, watch), watch.matcher, change)
            else:
                name = _demand(client, watch)
                portion = portions.get(name)
                if portion is None:
                    portion = portions[name] = self._portion(watch, client.protocol, name[3])
                    steps += portion.steps
                steps += self._send(client, watch, portion)
                behind = behind or watch.position < end
        if self._large is not None:
            self._continue_large(self._large)
            behind = True
        if behind or waits:
            self._schedule(0.0 if behind else RETRY_S)

    def _continue_large(self, large: _LargeMessage) -> None:
        """Encode more of the message. If it is complete, send it to all clients that wait for it."""
        portion = large.advance()
        if portion is not None:
            self._large = None
            for client, watch in list(self._watches.items()):
                is_known = watch.known >= large.revision
                if watch.position >= self._base and not is_known and _demand(client, watch) == large.demand:
                    self._send(client, watch, portion)

    def _portion(self, watch: _Watch, protocol: int, user: User | None) -> _Portion:
        """Encode the next changes. `user`: None if nothing is forbidden. The portion has no changes if the
        first one takes too long."""
        matcher = watch.matcher
        start = watch.position - self._base
        messages: list[bytes] = []
        count = steps = told = 0
        for revision, events, key_bytes, packs in self._changes[start : start + PORTION]:
            compare_steps = _compare_steps(matcher, key_bytes)
            if packs or steps >= PORTION or compare_steps > CHANGE_STEPS_MAX:
                break
            steps += len(events) + compare_steps
            count += 1
            matching = _matching(events, matcher, user)
            if matching:
                messages.append(_message(revision, matching, protocol))
                told = count
        return _Portion(b"".join(messages), count, steps, told)

    def _send(self, client: Client, watch: _Watch, portion: _Portion) -> int:
        """Give a client a portion, and put it behind the other clients. Return the steps."""
        if not portion.changes:
            self.forget(client)
            client.push(encode(_TOO_SLOW, client.protocol))
            client.stop()
            return STEPS_TO_SEND
        self._watches[client] = self._watches.pop(client)
        watch.position += portion.changes
        data = portion.data
        watch.skipped = portion.changes - portion.told if data else watch.skipped + portion.changes
        if watch.skipped >= max(self._skipped_max, 1):
            watch.skipped = 0
            data += _message(self._changes[watch.position - self._base - 1].revision, [], client.protocol)
        if not data:
            return 0
        client.push(data)
        return STEPS_TO_SEND


def _demand(client: Client, watch: _Watch) -> _Demand:
    return watch.pattern, watch.position, client.protocol, None if client.user.may_do_all else client.user


def _compare_steps(matcher: PatternMatcher, key_bytes: int) -> int:
    return key_bytes * matcher.steps_per_byte // GLOB_STEPS_PER_ELEMENT


def _matching(events: list[KeyEffect], matcher: PatternMatcher, user: User | None) -> list[Reply]:
    return [
        [each.event.encode(), each.database, each.key]
        for each in events
        if each.event in WHOLE_DATABASE
        or (matcher.matches(each.key) and (user is None or user.may_read(each.key)))
    ]


def _message(revision: int, events: list[Reply], protocol: int) -> bytes:
    return encode(Push([b"change", revision, events]), protocol)
