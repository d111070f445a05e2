"""Remembers the kinds of commands that have crashed nodes, so that they run only in a worker.

The client of such a command has lost its connection, and will send it again. So for `quarantine-time` after
the last failure, commands of its *kind* get no first try: they run in a worker, where they can be stopped.
During the first half of that time, a command with the very same arguments is refused at once, because all
writes would wait for its worker. A document whose upkeep has failed gets no first try either, in any index.

A worker is slow, and most defects depend on the data. So a quarantine is *narrow* at first: it has only the
calls that share a key with the failed one. When the same kind fails on other keys, it has all its calls.

A long command whose worker has taken its node along is *barred*: similar commands get their first try, but no
worker.

The quarantine is a part of the state, so all nodes end an entry in front of the same command.
"""

from collections.abc import Sequence
from hashlib import sha1
from typing import Final
from zlib import crc32

import msgspec

from respraft.engine.budget import Budget
from respraft.engine.catalog.definition import INTERNAL, Args, Definition, keys_of
from respraft.keyspace.settings import Settings
from respraft.replica.bad_entries.ruling import KEYS_MAX, NAME_LENGTH_MAX, Blame
from respraft.resp.errors import ReplyError

META_QUARANTINE: Final = b"quarantine"

FAILURES_MAX: Final = 256
"""Of more failures, the oldest ones are forgotten."""

WRITE_MS_MAX: Final = 3000
"""The timeout of a write in quarantine. The other writes wait for it, and get BUSY after 5 s by default."""

DOCUMENT: Final = "the upkeep of a document"
"""A kind whose digests are those of keys."""

UNKNOWN: Final = 1 << 32
"""The digest of a failure that has several possible culprits. No arguments have it."""

_HINT: Final = "RAFT.EVENTS names the log entry"

_WITH_TEXT: Final = (b"EVAL", b"EVAL_RO")
_WITH_NAME: Final = {
    b"EVALSHA": "script",
    b"EVALSHA_RO": "script",
    b"FCALL": "function",
    b"FCALL_RO": "function",
}

_Failures = dict[tuple[str, int], int]
_Narrow = dict[str, tuple[int, ...]]


def name_of(definition: Definition) -> str:
    """Return the name of a command as a client writes it."""
    return definition.name.decode().replace("|", " ")


def kind_of(definition: Definition, args: Args) -> str:
    """Return the script or the function that a command runs, or else its name."""
    name = definition.name
    if name in _WITH_TEXT:
        return f"script {sha1(args[1], usedforsecurity=False).hexdigest()}"
    if name in _WITH_NAME:
        return f"{_WITH_NAME[name]} {args[1][:NAME_LENGTH_MAX].lower().decode('latin-1')}"[:NAME_LENGTH_MAX]
    return name_of(definition)


def barred(kind: str) -> str:
    """Return the kind under which the quarantine bars commands from workers."""
    return f"{kind} as a long command"


def digest_of(definition: Definition, args: Args) -> int:
    """Return a checksum of the arguments that `kind_of` leaves out."""
    return crc32(msgspec.msgpack.encode(args[2 if _is_code(definition) else 1 :]))


def keys_in(definition: Definition, args: Args) -> tuple[int, ...]:
    """Return digests of the keys of a command. Without keys, it has one: of its index, channel or pattern."""
    first = 2 if b"|" in definition.name else 1
    subject = [] if _is_code(definition) else args[first : first + 1]
    return digests_of(keys_of(definition, args) or subject or [b""])


def digests_of(keys: Sequence[bytes]) -> tuple[int, ...]:
    return tuple(map(crc32, keys[:KEYS_MAX]))


def blame_of(definition: Definition, args: Args, user: str = "") -> Blame:
    """Return what the quarantine needs to know of a command."""
    kind, digest, keys = kind_of(definition, args), digest_of(definition, args), keys_in(definition, args)
    return Blame(name_of(definition), user, kind, digest, keys=keys)


def _is_code(definition: Definition) -> bool:
    return definition.name in _WITH_TEXT or definition.name in _WITH_NAME


def digest_of_key(key: bytes) -> int:
    """Return the digest of a document. A `Blame` has only the beginning of its key."""
    return crc32(key[:NAME_LENGTH_MAX])


class Quarantine:
    def __init__(self, settings: Settings, stored: bytes | None = None) -> None:
        """Continue from what `encode` has returned."""
        self.settings = settings
        found = msgspec.msgpack.decode(stored, type=_Failures | tuple[_Failures, _Narrow]) if stored else {}
        failures, narrow = found if isinstance(found, tuple) else (found, {})
        self._narrow = {kind: frozenset(keys) for kind, keys in narrow.items()}
        """The keys of each kind whose quarantine is narrow."""
        self._failures: _Failures = failures
        """The log time of each failure, by kind and digest. The oldest one comes first."""
        self._kinds = {kind: time_ms for (kind, _), time_ms in self._failures.items()}
        self.last_ms = max(self._kinds.values(), default=0)
        """The time of the last failure; 0: there was none."""

    def encode(self) -> bytes:
        narrow = {kind: sorted(keys) for kind, keys in self._narrow.items()}
        return msgspec.msgpack.encode((self._failures, narrow) if narrow else self._failures)

    def add(self, kind: str, digest: int, time_ms: int, keys: Sequence[int] = ()) -> None:
        """Note that a command has failed. Without `keys_in` it, the quarantine is wide."""
        if keys and not self.has(kind, time_ms):
            self._narrow[kind] = frozenset(keys)
        elif kind in self._narrow and self._narrow[kind].isdisjoint(keys):
            del self._narrow[kind]
        self.last_ms = max(self.last_ms, time_ms)
        self._failures.pop((kind, digest), None)
        self._failures[kind, digest] = self.last_ms
        if len(self._failures) > FAILURES_MAX:
            del self._failures[next(iter(self._failures))]
        self._kinds = {kind: time_ms for (kind, _), time_ms in self._failures.items()}
        self._narrow = {kind: each for kind, each in self._narrow.items() if kind in self._kinds}

    def kinds(self, now_ms: int) -> list[str]:
        """Return the kinds that are in quarantine."""
        return [kind for kind in self._kinds if self.has(kind, now_ms)]

    def has(self, kind: str, now_ms: int) -> bool:
        return _is_recent(self._kinds.get(kind), now_ms, self.settings.quarantine_time)

    def has_failed(self, blame: Blame) -> bool:
        """Tell whether a command with the very same arguments is among the failures."""
        return (blame.kind, blame.digest) in self._failures

    def has_document(self, key: bytes, now_ms: int) -> bool:
        return _is_recent(
            self._failures.get((DOCUMENT, digest_of_key(key))), now_ms, self.settings.quarantine_time
        )

    def has_command(self, definition: Definition, args: Args, now_ms: int) -> bool:
        if not _is_recent(self.last_ms, now_ms, self.settings.quarantine_time):
            return False
        kind = kind_of(definition, args)
        return kind in self._kinds and self.has_call(kind, keys_in(definition, args), now_ms)

    def has_call(self, kind: str, keys: Sequence[int], now_ms: int) -> bool:
        narrow = self._narrow.get(kind)
        return self.has(kind, now_ms) and (narrow is None or not narrow.isdisjoint(keys))

    def stop(
        self, definition: Definition, args: Args, now_ms: int, budget: Budget, hint: str = _HINT
    ) -> Exception:
        """Return what ends the client's whole command, because this part of it is in quarantine."""
        kind, is_equal = kind_of(definition, args), self._has_equal(definition, args, now_ms)
        if budget.is_first_try and not is_equal:
            return budget.give_up()
        budget.spend(budget.work_max + 1, done=True)  # So no transaction or script goes on without it.
        if is_equal:
            return ReplyError(
                "ERR",
                f"{kind} with these arguments has hung or crashed a node, so it is refused for a while "
                f"(quarantine-time). Nothing was changed. {hint}",
            )
        text = f"{kind} has hung or crashed a node, so it runs only in a worker for a while (quarantine-time)"
        return budget.too_much(ReplyError("ERR", text))

    def _has_equal(self, definition: Definition, args: Args, now_ms: int) -> bool:
        if definition.flags & INTERNAL:  # A node would send its own command again at once.
            return False
        failed_ms = self._failures.get((kind_of(definition, args), digest_of(definition, args)))
        return _is_recent(failed_ms, now_ms, self.settings.quarantine_time // 2)


def _is_recent(time_ms: int | None, now_ms: int, lasts_ms: int) -> bool:
    """A ruling is younger than the entries in front of it, so `time_ms` may lie ahead."""
    return time_ms is not None and max(0, now_ms - time_ms) < lasts_ms
