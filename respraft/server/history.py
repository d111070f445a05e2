"""RAFT.WATCH: changes of keys in the order of the log, without a gap after a disconnect.

Every node remembers the last changes. A client that watches has a position among them, and gets what is
behind it. So a slow client holds up nobody else. A client that comes back names the last revision that it has
got.

All changes of one command or transaction have one revision, and come in one message. A client gets only the
changes of keys that its user may read.

Remembering costs a little for each write. So a cluster begins with it at its first RAFT.WATCH, which changes
the replicated setting `watch-history-max-revisions`.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import Any, Final, NamedTuple, Protocol

from respraft.commands.access_rules import User
from respraft.commands.effects import ALL_EFFECTS, PLACE_BITS, SETTINGS_CHANGED
from respraft.commands.glob import PatternMatcher
from respraft.node.interface import EffectReceiver
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Push, encode
from respraft.server.effects import EffectQueue

SETTING: Final = "watch-history-max-revisions"

REVISIONS: Final = 100_000
"""What the first RAFT.WATCH sets: about 30 MB."""

PORTION: Final = 500
"""Revisions that a client gets at once."""

UNREAD_BYTES_MAX: Final = 1 << 20
"""A client gets nothing more while it has more unread bytes than this."""


STEPS_AT_ONCE: Final = 5000
"""Work in one pass of the event loop, about 5 ms. A change that is compared with a pattern is one step. The
remaining clients get their changes in the next pass."""

WHOLE_DATABASE: Final = (b"flushdb", b"swapdb")
"""Events that concern all keys of a database. They have an empty key, and go to all clients."""

STEPS_TO_SEND: Final = 20
"""What it counts to send changes to a client."""

RETRY_S: Final = 0.1
"""Pause before the next look at a client that does not read."""


class Change(NamedTuple):
    """What one command or transaction has changed."""

    revision: int
    events: list[tuple[bytes, int, bytes]]
    """Event, database and key, in order."""


class Client(Protocol):
    """A connection that watches."""

    protocol: int
    user: User

    @property
    def output_bytes(self) -> int: ...

    def push(self, data: bytes) -> None: ...

    def abort(self) -> None: ...


class _Watch:
    """What a client watches, and how far it is."""

    __slots__ = ("known", "matcher", "pattern", "position")

    def __init__(self, pattern: bytes, position: int, known: int) -> None:
        self.known = known
        """The client knew all changes up to this revision when it began."""
        self.pattern = pattern
        self.matcher = PatternMatcher(pattern)
        self.position = position


class History(EffectReceiver):
    """The last changes on this node, and the clients that watch them."""

    def __init__(
        self,
        effects: EffectQueue,
        *,
        applied_index: Callable[[], int],
        revisions_max: Callable[[], int],
        call_later: Callable[[float, Callable[[], None]], Any],
    ) -> None:
        """Remember nothing, unless the setting says so.

        Args:
            effects: Where changes come from.
            applied_index: Returns the last log entry that this node has applied.
            revisions_max: Returns the present value of the setting.
            call_later: Runs a function after some seconds.
        """
        self._effects = effects
        self._applied_index = applied_index
        self._revisions_max = revisions_max
        self._call_later = call_later
        self._changes: list[Change] = []
        self._base = 0  # Position of the first one.
        self._known_from = 0  # All changes from this revision on are here.
        self._watches: dict[Client, _Watch] = {}  # The first one has its turn next.
        self._scheduled = False
        self._remembers = False
        effects.record = self._record
        self._follow_setting()

    def watch(self, client: Client, pattern: bytes, after: int | None) -> int:
        """Send a client the changes of keys that match a pattern.

        Args:
            client: Its earlier watch ends.
            pattern: As in KEYS.
            after: The revision up to which the client knows all changes. None: it wants only new ones.

        Returns:
            The revision up to which the client knows everything now, before it gets the first change.

        Raises:
            ReplyError: Changes that the client does not know are forgotten.
        """
        self._follow_setting()  # The first RAFT.WATCH has just changed it.
        newest = self.newest
        if after is not None and after < newest:
            if after + 1 < self._known_from:
                raise ReplyError(
                    "COMPACTED",
                    f"this node knows all changes after revision {self._known_from - 1}, and none before. "
                    "Read the keys, then watch from there",
                )
            newest = after
        self._watches[client] = _Watch(pattern, self._position_after(newest), newest)
        self._schedule(0.0)
        return newest

    @property
    def newest(self) -> int:
        """The revision up to which this node has all changes."""
        return (self._applied_index() + 1 << PLACE_BITS) - 1

    def __contains__(self, client: Client) -> bool:
        return client in self._watches

    def forget(self, client: Client) -> None:
        """End the watch of a client, if it has one."""
        self._watches.pop(client, None)

    def on_effects(self, effects: Sequence[Any]) -> None:
        """Follow the setting. `_record` has the changes already."""
        if any(effect.kind == SETTINGS_CHANGED for effect in effects):
            self._follow_setting()

    def on_effects_missed(self) -> None:
        """Forget all changes, and disconnect the clients, as they have missed some. The setting may be
        another one, too."""
        self._follow_setting()
        self._begin_anew()

    def _position_after(self, revision: int) -> int:
        return self._base + bisect_right(self._changes, revision, key=attrgetter("revision"))

    def _follow_setting(self) -> None:
        remembers = self._revisions_max() > 0
        self._effects.listen(self, SETTINGS_CHANGED | (ALL_EFFECTS if remembers else 0))
        if remembers != self._remembers:
            self._remembers = remembers
            self._begin_anew()

    def _begin_anew(self) -> None:
        self._base += len(self._changes)
        self._changes = []
        self._known_from = self._applied_index() + 1 << PLACE_BITS
        for client in list(self._watches):
            client.abort()

    def _record(self, effects: Sequence[Any]) -> None:
        """Remember the changes of a run. They come whole, so that no revision is split."""
        if not self._remembers:
            return
        for revision, group in groupby(effects, attrgetter("revision")):
            events = [
                (each.event.encode(), each.database, each.key) for each in group if each.kind & ALL_EFFECTS
            ]
            if events:
                self._changes.append(Change(revision, events))
        most = self._revisions_max()
        if len(self._changes) > 2 * most:
            dropped = len(self._changes) - most
            self._known_from = self._changes[dropped - 1].revision + 1
            del self._changes[:dropped]
            self._base += dropped
        if self._watches:
            self._schedule(0.0)

    def _schedule(self, delay_s: float) -> None:
        if not self._scheduled:
            self._scheduled = True
            self._call_later(delay_s, self._deliver)

    def _deliver(self) -> None:
        """Send each client a portion of what it has not got yet. Those who wait for the same get the same
        bytes."""
        self._scheduled = False
        end = self._base + len(self._changes)
        encoded: dict[tuple[bytes, int, int, User | None], bytes] = {}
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
            else:
                user = None if client.user.may_do_all else client.user
                name = watch.pattern, watch.position, client.protocol, user
                data = encoded.get(name)
                if data is None:
                    start = watch.position - self._base
                    changes = self._changes[start : start + PORTION]
                    data = encoded[name] = b"".join(_messages(changes, watch.matcher, client.protocol, user))
                    steps += len(changes)
                watch.position = min(end, watch.position + PORTION)
                behind = behind or watch.position < end
                del self._watches[client]
                self._watches[client] = watch
                if data:
                    client.push(data)
                    steps += STEPS_TO_SEND
        if behind or waits:
            self._schedule(0.0 if behind else RETRY_S)


def _messages(
    changes: Sequence[Change], matcher: PatternMatcher, protocol: int, user: User | None
) -> Iterator[bytes]:
    """Yield the changes that a client gets. `user`: None if nothing is forbidden."""
    for revision, events in changes:
        matching = [
            [event, database, key]
            for event, database, key in events
            if event in WHOLE_DATABASE or (matcher.matches(key) and (user is None or user.may_read(key)))
        ]
        if matching:
            yield encode(Push([b"change", revision, matching]), protocol)
