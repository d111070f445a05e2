"""The quarantine: commands that are like one which has stopped nodes (`replica/suspects.py`).

The client of such a command has lost its connection, and will send it again. So for `quarantine-time` after
the last failure, commands of its *kind* get no first try: they run in a worker, where they can be stopped.
During the first half of that time, a command with the very same arguments is refused at once, because all
writes would wait for its worker. A document whose upkeep has failed gets no first try either, in any index.

The quarantine is a part of the state, so all nodes end an entry in front of the same command.
"""

from hashlib import sha1
from typing import Final
from zlib import crc32

import msgspec

from respraft.engine.budget import Budget
from respraft.engine.catalog.definition import INTERNAL, Args, Definition
from respraft.keyspace.settings import Settings
from respraft.replica.ruling import NAME_LENGTH_MAX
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

_WITH_TEXT: Final = (b"EVAL", b"EVAL_RO")
_WITH_NAME: Final = {
    b"EVALSHA": "script",
    b"EVALSHA_RO": "script",
    b"FCALL": "function",
    b"FCALL_RO": "function",
}

_Failures = dict[tuple[str, int], int]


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


def digest_of(definition: Definition, args: Args) -> int:
    """Return a checksum of the arguments that `kind_of` leaves out."""
    is_code = definition.name in _WITH_TEXT or definition.name in _WITH_NAME
    return crc32(msgspec.msgpack.encode(args[2 if is_code else 1 :]))


def digest_of_key(key: bytes) -> int:
    """Return the digest of a document. A `Blame` has only the beginning of its key."""
    return crc32(key[:NAME_LENGTH_MAX])


class Quarantine:
    def __init__(self, settings: Settings, stored: bytes | None = None) -> None:
        """Continue from what `encode` has returned."""
        self._settings = settings
        self._failures = msgspec.msgpack.decode(stored, type=_Failures) if stored else {}
        """The log time of each failure, by kind and digest. The oldest one comes first."""
        self._kinds = {kind: time_ms for (kind, _), time_ms in self._failures.items()}
        self.last_ms = max(self._kinds.values(), default=0)
        """The time of the last failure; 0: there was none."""

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self._failures)

    def add(self, kind: str, digest: int, time_ms: int) -> None:
        """Note that a command has failed."""
        self.last_ms = max(self.last_ms, time_ms)
        self._failures.pop((kind, digest), None)
        self._failures[kind, digest] = self.last_ms
        if len(self._failures) > FAILURES_MAX:
            del self._failures[next(iter(self._failures))]
        self._kinds = {kind: time_ms for (kind, _), time_ms in self._failures.items()}

    def kinds(self, now_ms: int) -> list[str]:
        """Return the kinds that are in quarantine."""
        return [kind for kind in self._kinds if self.has(kind, now_ms)]

    def has(self, kind: str, now_ms: int) -> bool:
        return _is_recent(self._kinds.get(kind), now_ms, self._settings.quarantine_time)

    def has_document(self, key: bytes, now_ms: int) -> bool:
        return _is_recent(
            self._failures.get((DOCUMENT, digest_of_key(key))), now_ms, self._settings.quarantine_time
        )

    def has_command(self, definition: Definition, args: Args, now_ms: int) -> bool:
        is_recent = _is_recent(self.last_ms, now_ms, self._settings.quarantine_time)
        return is_recent and self.has(kind_of(definition, args), now_ms)

    def stop(self, definition: Definition, args: Args, now_ms: int, budget: Budget) -> Exception:
        """Return what ends the client's whole command, because this part of it is in quarantine."""
        kind = kind_of(definition, args)
        failed_ms = self._failures.get((kind, digest_of(definition, args)))
        # A node would send its own command again at once.
        is_equal = not definition.flags & INTERNAL and _is_recent(
            failed_ms, now_ms, self._settings.quarantine_time // 2
        )
        if budget.is_first_try and not is_equal:
            return budget.give_up()
        budget.spend(budget.work_max + 1, done=True)  # So no transaction or script goes on without it.
        if is_equal:
            return ReplyError(
                "ERR",
                f"{kind} with these arguments has hung or crashed a node, so it is refused for a while "
                "(quarantine-time). Nothing was changed. RAFT.EVENTS names the log entry",
            )
        text = f"{kind} has hung or crashed a node, so it runs only in a worker for a while (quarantine-time)"
        return budget.too_much(ReplyError("ERR", text))


def _is_recent(time_ms: int | None, now_ms: int, lasts_ms: int) -> bool:
    """A ruling is younger than the entries in front of it, so `time_ms` may lie ahead."""
    return time_ms is not None and max(0, now_ms - time_ms) < lasts_ms
