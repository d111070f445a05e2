"""Client-side caching: tell clients when keys that they have read change (CLIENT TRACKING).

In the default mode the server remembers which keys a client has read. It tells the client once when such a
key changes, and forgets the key. In broadcast mode a client hears of all changes of keys with its prefixes,
if its user may read them.

Effects arrive after the replies of their turn. So a read enters the table only when the effects in front of
it have passed. As in Redis, a client then hears nothing of a change that precedes its read.

An invalidation leaves behind the replies of the same turn, so it never overtakes the value that it concerns.
Without REDIRECT, a client gets the replies and the invalidations of a turn together. So it never uses an old
value after its own write. The reply comes first, unless a blocked client gets an element and tracks none of
its keys: as in Redis, it then knows what has changed before the push.

The reply to a long read comes later, and shows the keys as they were when it began. If they have changed
meanwhile, their invalidation follows the reply.
"""

from collections import Counter, OrderedDict, deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from heapq import heappop, heappush
from typing import Any, Final, Protocol, TypeAlias

from respraft.engine.acl.rules import User
from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import CALLS, READONLY, Args, Definition, keys_of
from respraft.engine.catalog.table import CommandTable
from respraft.engine.effect_types import KeyEffect
from respraft.engine.effects import ALL_EFFECTS, DATABASE_CHANGED, KEY_READS
from respraft.engine.outcomes import NeedsLog, Observed
from respraft.node.interface import EffectReceiver
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError, Shelved
from respraft.resp.replies import RESP3, Push, encode
from respraft.runtime.effect_queue import EffectQueue
from respraft.server.clients.multi import PAUSED

CHANNEL: Final = b"__redis__:invalidate"
"""In RESP2 another connection gets the invalidations, as messages of this channel."""

CACHING: Final = b"CLIENT|CACHING"

PREFIXES_MAX: Final = 4000
"""Prefixes that a client can have."""

PREFIX_BYTES_MAX: Final = 256
"""Length of a prefix. Each key that changes is looked up once for each length."""

ALL_PREFIXES_MAX: Final = 200_000
"""Prefixes that all clients of a node together can have: about 100 MB."""

TABLE_BYTES_MAX: Final = 128 << 20
"""Memory for the names and the readers of tracked keys. Above it, the oldest keys are forgotten."""

READER_BYTES: Final = 50
"""Memory for each reader of a key."""

FORGOTTEN_AT_ONCE: Final = 1000
"""Keys that are forgotten in one pass of the event loop, besides one for each key that was just read."""

OWN_BUNDLES: Final = 64
"""Bundles of a client whose effects may still be under way. See `Tracking.own`."""

MISSED_MAX: Final = 100_000
"""Changed keys that are noted for a client while it waits for a long read. Then it must drop its cache."""

_KEEP_CACHING: Final = (b"CLIENT|", b"MULTI", b"EXEC", PAUSED)
"""After commands whose names begin like this, CLIENT CACHING still concerns the next command."""

_Moment: TypeAlias = tuple[int, int]
"""A place among all effects on keys: a revision, and how many effects of that revision precede it."""


class Tracking:
    """What a connection has asked for with CLIENT TRACKING."""

    __slots__ = (
        "broadcast",
        "broken",
        "bundle",
        "caching",
        "chosen",
        "missed",
        "no_loop",
        "opt_in",
        "opt_out",
        "own",
        "prefixes",
        "redirect",
        "user",
    )

    def __init__(self) -> None:
        self.redirect = 0
        """The connection that gets the invalidations; 0: this one."""
        self.broadcast = False
        self.prefixes: dict[bytes, None] = {}
        """Of broadcast mode."""
        self.user: User | None = None
        """The user that the client had when the undelivered changes began."""
        self.opt_in = False
        """Only keys of commands behind CLIENT CACHING YES count."""
        self.opt_out = False
        """Keys of commands behind CLIENT CACHING NO do not count."""
        self.caching = False
        """CLIENT CACHING was called for the next command."""
        self.no_loop = False
        """The client does not want to hear of its own changes."""
        self.bundle: Bundle | None = None
        """The commands under way."""
        self.chosen: Sequence[int] = ()
        """The positions of those behind the first that follow CLIENT CACHING."""
        self.missed: set[int] | None = set()
        """Hashes of the keys that have changed during its long read. None: any key may have changed."""
        self.own: deque[range] = deque(maxlen=OWN_BUNDLES)
        """Revisions of the client's last bundles of writes, for `no_loop`."""
        self.broken = False
        """The connection of `redirect` has gone."""


class Client(Protocol):
    """A connection that tracks keys, or that gets the invalidations of another one."""

    protocol: int
    database: int
    tracking: Tracking | None
    user: User

    @property
    def id(self) -> int: ...

    def push(self, data: bytes) -> None: ...


class TrackingTable(EffectReceiver):
    """The keys and prefixes that clients of this node track."""

    def __init__(
        self,
        effects: EffectQueue,
        table: CommandTable,
        find_client: Callable[[int], Client | None],
        *,
        subscribes: Callable[[Any], bool],
        long_readers: Callable[[], Iterable[Client]] = tuple,
        first_revision: Callable[[int], int] = int,
    ) -> None:
        """Begin without clients. Effects are only collected while there are some.

        Args:
            effects: Where changes of keys come from.
            table: Knows which arguments are keys.
            find_client: Returns a connection by its id.
            subscribes: Tells whether a connection has subscriptions.
            long_readers: Returns the connections that wait for a long read.
            first_revision: See `RevisionClock.first_of`.
        """
        self._first_revision = first_revision
        self._effects = effects
        self._table = table
        self._find_client = find_client
        self._subscribes = subscribes
        self._long_readers = long_readers
        self._clients: dict[Client, None] = {}
        self._by_key: OrderedDict[bytes, dict[int, None]] = OrderedDict()  # The ids of its readers.
        self._ahead: dict[bytes, list[tuple[_Moment, int]]] = {}  # Heaps of the reads that enter it later.
        self._moment: _Moment = (0, 0)  # Of the last effect.
        self._keys_bytes = 0
        self._readers_total = 0
        self._to_forget = 0  # Limit for the next `_forget_oldest`. 0: no call is scheduled.
        self._by_prefix: dict[bytes, dict[Client, None]] = {}  # Of broadcast mode.
        self._lengths: Counter[int] = Counter()  # How many of these prefixes have each length.
        self._prefixes_total = 0  # Of all clients together.
        self._keys_max = 0

    def __len__(self) -> int:
        return len(self._clients)

    def counts(self) -> dict[str, int]:
        """Return what INFO says of the table."""
        ahead = {(key, each) for key, reads in self._ahead.items() for _, each in reads}
        return {
            "tracking_total_keys": len(self._by_key) + sum([key not in self._by_key for key in self._ahead]),
            "tracking_total_items": self._readers_total
            + sum([each not in self._by_key.get(key, ()) for key, each in ahead]),
            "tracking_total_prefixes": len(self._by_prefix),
        }

    def begin(self, client: Client, tracking: Tracking) -> None:
        """Track keys for a client from now on.

        Raises:
            ReplyError: There are too many prefixes.
        """
        if self._prefixes_total + len(tracking.prefixes) > ALL_PREFIXES_MAX:
            raise ReplyError("ERR", "clients of this node have too many prefixes. Connect to another node")
        self._forget_prefixes(client)
        client.tracking, tracking.user = tracking, client.user
        self._clients[client] = None
        for prefix in _prefixes_of(tracking):
            if prefix not in self._by_prefix:
                self._by_prefix[prefix] = {}
                self._lengths[len(prefix)] += 1
            self._by_prefix[prefix][client] = None
            self._prefixes_total += 1
        self._effects.listen(self, ALL_EFFECTS | KEY_READS, for_clients=True)

    def end(self, client: Client) -> None:
        """Track nothing more for a client."""
        if client.tracking is None:
            return
        self._forget_prefixes(client)
        client.tracking = None
        del self._clients[client]
        if not self._clients:
            self._forget_keys()
            self._ahead.clear()
            self._effects.listen(self, 0)

    def follow_user(self, client: Client) -> None:
        """Note that a client may have another user or other rules, behind the changes so far."""
        tracking, user = client.tracking, client.user
        if tracking is not None and tracking.broadcast and tracking.user is not user:
            self._effects.when_delivered().when_resolved(lambda _reply: setattr(tracking, "user", user))

    def _forget_prefixes(self, client: Client) -> None:
        for prefix in _prefixes_of(client.tracking):
            clients = self._by_prefix[prefix]
            del clients[client]
            self._prefixes_total -= 1
            if not clients:
                del self._by_prefix[prefix]
                self._lengths[len(prefix)] -= 1
                if not self._lengths[len(prefix)]:
                    del self._lengths[len(prefix)]

    def submitted(self, client: Client, bundle: Bundle, chosen: Sequence[int] = ()) -> None:
        """Note which commands of a client are under way. See `Tracking.chosen`."""
        tracking = client.tracking
        assert tracking is not None, "the caller has checked this"
        tracking.bundle, tracking.chosen = bundle if bundle.count else None, chosen

    def runs_local(self, client: Client, definition: Definition | ReplyError, args: Args) -> None:
        """Note that a client runs a local command, a refused one, or one that may wait for a key."""
        assert client.tracking is not None, "the caller has checked this"
        client.tracking.bundle = None  # A blocking command that was refused at once has left its own.
        if isinstance(definition, ReplyError):
            client.tracking.caching &= _is_still_chosen(client.tracking, definition)
        elif definition.waits is not None:
            self.submitted(client, Bundle(client, client.database, [], [(0, args)], 0))
        elif not definition.name.startswith(_KEEP_CACHING):
            client.tracking.caching = False

    def changed_in_transaction(self, client: Client, commands: Iterable[Args]) -> None:
        """Track all keys that a transaction has read. Its CLIENT TRACKING or CACHING ran after the reads."""
        tracking = client.tracking
        if tracking is not None and not tracking.broadcast:
            tracking.caching = False
            keys = [key for args in commands for key in self._keys_read(args, of_scripts=True)]
            moment = tracking.own[-1].stop if tracking.own else 0, 0
            self._remember(client.id, [(moment, key) for key in keys])

    def _replies_late(self, client: Client, keys: list[bytes] | None) -> None:
        """Tell a client to drop keys, or its whole cache. Send this message after the replies of this turn.

        Some of these replies show the state of an earlier turn, so their keys may have changed.
        """

        def tell(_reply: object) -> None:
            if client.tracking is not None:
                self._tell(client, keys)

        self._effects.when_delivered().when_resolved(tell)

    def tells_before_reply(self, client: Client) -> bool:
        """Tell whether a client waits in a blocking write that no invalidation for it can concern."""
        tracking = client.tracking
        if (
            tracking is None
            or tracking.broadcast
            or tracking.bundle is None
            or len(tracking.bundle.reads) != 1
        ):
            return False
        args = tracking.bundle.reads[0][1]  # See `runs_local`.
        definition = self._table.check(args)
        if isinstance(definition, ReplyError) or definition.waits is None or definition.flags & READONLY:
            return False
        return not any(client.id in self._by_key.get(key, ()) for key in keys_of(definition, args))

    def answered(self, client: Client, answer: Answer) -> None:
        """Note which keys a client has read, and which revisions are its own."""
        tracking = client.tracking
        assert tracking is not None, "the caller has checked this"
        bundle, tracking.bundle = tracking.bundle, None
        if bundle is None:
            return
        first = self._first_revision(answer.index or bundle.read_index + 1)
        revision = first + answer.position
        if first and bundle.writes and answer.index and tracking.no_loop:
            tracking.own.append(range(revision, revision + len(bundle.writes)))
        if bundle.replies or tracking.missed is None:
            self._replies_late(client, None)
        elif tracking.missed:
            read = [key for _, args in bundle.reads for key in self._keys_read(args)]
            for each in answer.replies:
                if isinstance(each, Observed):
                    read += each.observations.keys or ()
            if stale := [key for key in dict.fromkeys(read) if hash(key) in tracking.missed]:
                self._replies_late(client, stale)
        if tracking.missed is None or tracking.missed:
            tracking.missed = set()
        caching = tracking.caching
        tracking.caching = caching and bool(answer.replies) and _is_still_chosen(tracking, answer.replies[0])
        if tracking.broadcast:
            return
        if not answer.index and tracking.own:
            revision = max(revision, tracking.own[-1].stop)
        # The commands in the order of their replies, each with the number of writes before it.
        commands = [(args, place) for place, args in enumerate(bundle.writes)]
        for place, (before, args) in enumerate(bundle.reads):
            commands.insert(before + place, (args, before))
        reads: list[tuple[_Moment, bytes]] = []
        chosen = {0, *tracking.chosen} if caching else set(tracking.chosen)
        for place in range(len(bundle.replies), len(answer.replies)):
            if (place in chosen) != tracking.opt_in:
                continue
            (args, before), outcome = commands[place - len(bundle.replies)], answer.replies[place]
            reads += [((revision + before, 0), key) for key in self._keys_read(args)]
            nested = outcome.observations.keys if isinstance(outcome, Observed) else {}
            if nested is None:
                self._replies_late(client, None)
            else:
                reads += [((revision + before, at), key) for key, both in nested.items() for at in set(both)]
        self._remember(client.id, reads)

    def _remember(self, client_id: int, reads: list[tuple[_Moment, bytes]]) -> None:
        for moment, key in reads:
            heappush(self._ahead.setdefault(key, []), (moment, client_id))
        if reads:
            self._effects.when_delivered().when_resolved(partial(self._enter_all, reads))

    def _enter_all(self, reads: list[tuple[_Moment, bytes]], _delivered: object) -> None:
        for moment, key in reads:
            self._enter(key, moment)
        self._forget_later(len(reads))

    def _enter(self, key: bytes, moment: _Moment) -> None:
        """Put the reads of a key up to a moment into the table."""
        reads = self._ahead.get(key)
        while reads and reads[0][0] <= moment:
            readers, client_id = self._by_key.get(key), heappop(reads)[1]
            if readers is None:
                readers = self._by_key[key] = {}
                self._keys_bytes += len(key)
            self._readers_total += client_id not in readers
            readers[client_id] = None
        if not reads:
            self._ahead.pop(key, None)

    def _keys_read(self, args: Args, *, of_scripts: bool = False) -> list[bytes]:
        """Return the keys that a command reads itself. `of_scripts`: also all that are given to a script."""
        args = original(args)
        definition = self._table.check(args)
        if isinstance(definition, ReplyError):
            return []
        reads = of_scripts if definition.flags & CALLS else definition.flags & READONLY
        return keys_of(definition, args) if reads else []

    def limit(self, keys_max: int) -> None:
        """Remember so many keys at most; 0: any number."""
        self._keys_max = keys_max
        self._forget_later(0)

    @property
    def _is_too_large(self) -> bool:
        size = self._keys_bytes + READER_BYTES * self._readers_total
        return len(self._by_key) > self._keys_max > 0 or size > TABLE_BYTES_MAX

    def _forget_later(self, added: int) -> None:
        """If the table is too large, forget keys after this turn. An invalidation must follow the value."""
        if self._to_forget:
            self._to_forget += added
        elif self._is_too_large:
            self._to_forget = FORGOTTEN_AT_ONCE + added
            self._effects.when_delivered().when_resolved(lambda _reply: self._forget_oldest())

    def _forget_oldest(self) -> None:
        """Forget keys above the limits. Their clients are told, as if the keys had changed."""
        while self._to_forget and self._is_too_large:
            self._to_forget -= 1
            self._tell_readers(next(iter(self._by_key)), 0)
        self._to_forget = 0
        self._forget_later(0)

    def _forget_keys(self) -> None:
        self._by_key.clear()
        self._keys_bytes = self._readers_total = 0

    def on_effects(self, effects: Sequence[KeyEffect]) -> None:
        """Tell clients which keys have changed."""
        changed: dict[bytes, list[int]] = {}
        flushed = -1  # The revision of the last command that has changed whole databases.
        for effect in effects:
            key, revision = effect.key, effect.revision
            self._moment = revision, self._moment[1] + 1 if revision == self._moment[0] else 0
            if effect.kind != DATABASE_CHANGED:
                if key in self._ahead:
                    self._enter(key, self._moment)
                self._tell_readers(key, revision)
                changed.setdefault(key, []).append(revision)
            elif revision != flushed:
                flushed = revision
                for each in list(self._ahead):
                    self._enter(each, self._moment)
                self.on_effects_missed()
        if changed:
            self._note_missed(changed)
            self._broadcast(changed)

    def on_effects_missed(self) -> None:
        """Tell all clients that any key may have changed."""
        self._forget_keys()
        self._note_missed(None)
        for client in list(self._clients):
            self._tell(client, None)

    def _note_missed(self, keys: Iterable[bytes] | None) -> None:
        """Note changed keys for the clients that wait for a long read. None: any key may have changed."""
        for client in self._long_readers():
            tracking = client.tracking
            if tracking is None or tracking.missed is None:
                continue
            tracking.missed.update(map(hash, keys or ()))
            if keys is None or len(tracking.missed) > MISSED_MAX:
                tracking.missed = None

    def _broadcast(self, changed: dict[bytes, list[int]]) -> None:
        """Tell the clients with prefixes. Each key comes with the revisions of its changes."""
        oldest = min([revisions[0] for revisions in changed.values()])
        for prefix, all_keys in self._with_prefixes(changed):
            by_user: dict[User, tuple[list[bytes], dict[int, bytes]]] = {}
            for client in self._by_prefix[prefix]:
                tracking, user = client.tracking, client.user
                assert tracking is not None, "only such clients are in the table"
                if user not in by_user:
                    by_user[user] = _readable(user, all_keys), {}
                keys, encoded = by_user[user]
                if tracking.user is not user and {*_readable(tracking.user or user, all_keys)} - {*keys}:
                    self._tell(client, None)  # It may have cached keys whose names it must not learn.
                elif not tracking.own or tracking.own[-1].stop <= oldest:
                    if keys:
                        self._tell(client, keys, encoded)
                elif news := [key for key in keys if not _are_own(tracking, changed[key])]:
                    self._tell(client, news)

    def _with_prefixes(self, keys: Iterable[bytes]) -> list[tuple[bytes, list[bytes]]]:
        """Return the prefixes that some of the keys have, in order, each with its keys."""
        found: dict[bytes, list[bytes]] = {}
        lengths = sorted(self._lengths)
        for key in keys:
            for length in lengths:
                if length > len(key):
                    break
                if key[:length] in self._by_prefix:
                    found.setdefault(key[:length], []).append(key)
        return sorted(found.items())

    def _tell_readers(self, key: bytes, revision: int) -> None:
        """Tell the clients that have read a key, and forget it."""
        readers = self._by_key.pop(key, None)
        if readers is None:
            return
        self._keys_bytes -= len(key)
        self._readers_total -= len(readers)
        encoded: dict[int, bytes] = {}
        for client_id in readers:
            client = self._find_client(client_id)
            if client is None or client.tracking is None or client.tracking.broadcast:
                continue
            if not _are_own(client.tracking, [revision]):
                self._tell(client, [key], encoded)

    def _tell(
        self, client: Client, keys: list[bytes] | None, encoded: dict[int, bytes] | None = None
    ) -> None:
        """Send an invalidation.

        Args:
            client: The client that tracks the keys.
            keys: None: all keys.
            encoded: The bytes for each protocol, if other clients get the same invalidation.
        """
        tracking = client.tracking
        assert tracking is not None, "only such clients are in the table"
        receiver = self._find_client(tracking.redirect) if tracking.redirect else client
        if receiver is None:
            tracking.broken = True
            if client.protocol == RESP3:
                client.push(encode(Push([b"tracking-redir-broken", tracking.redirect]), RESP3))
        elif receiver.protocol == RESP3 or (receiver is not client and self._subscribes(receiver)):
            # A connection with RESP2 and without subscriptions would read the message as a reply.
            protocol = receiver.protocol
            data = encoded.get(protocol) if encoded is not None else None
            if data is None:
                parts = [b"invalidate", keys] if protocol == RESP3 else [b"message", CHANNEL, keys]
                data = encode(Push(parts), protocol)
                if encoded is not None:
                    encoded[protocol] = data
            receiver.push(data)


def is_choice(tracking: Tracking | None, definition: Definition | ReplyError, args: Args) -> bool:
    """Tell whether a command is a CLIENT CACHING that succeeds."""
    if tracking is None or isinstance(definition, ReplyError) or definition.name != CACHING:
        return False
    word = args[2].upper()
    return (tracking.opt_in and word == b"YES") or (tracking.opt_out and word == b"NO")


def _is_still_chosen(tracking: Tracking, outcome: object) -> bool:
    """Tell whether CLIENT CACHING outlasts a command, because that runs again: in the log, or after a move.

    If a held one fails instead, one command too many is tracked. So CLIENT CACHING NO must not outlast it.
    """
    return isinstance(outcome, NeedsLog) or (tracking.opt_in and isinstance(outcome, Shelved))


def _prefixes_of(tracking: Tracking | None) -> Iterable[bytes]:
    """Return the prefixes of a client in broadcast mode. Without a prefix it hears of all keys."""
    return (tracking.prefixes or (b"",)) if tracking is not None and tracking.broadcast else ()


def _readable(user: User, keys: list[bytes]) -> list[bytes]:
    return keys if user.may_do_all else [key for key in keys if user.may_read(key)]


def _are_own(tracking: Tracking, revisions: list[int]) -> bool:
    return tracking.no_loop and all(any(each in own for own in tracking.own) for each in revisions)
