"""The audit trail: who has administered or destroyed something, and who was refused. See docs/security.md.

    audit user="ann" address=10.0.0.7:50312 db=0 index=812 result=OK command="FLUSHALL"

Only the client's node knows its address, so only that node logs the line. It is an event too (`events.py`).
Arguments are shown only if the command has accepted them: a wrong one may be a password in the wrong place.
"""

import logging
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import islice
from typing import Final, Protocol

from respraft.engine.acl.rules import User
from respraft.engine.catalog.definition import DESTRUCTIVE, Args, Definition
from respraft.engine.long.commands import innermost
from respraft.engine.outcomes import Observed, Outcome
from respraft.logs import repeatable
from respraft.resp.errors import ReplyError
from respraft.resp.quoting import quote

WINDOW_S: Final = 60.0
LINES_MAX: Final = 600
"""In one window, for commands that have worked. As many again are for all others."""

ALIKE_MAX: Final = 60
"""Of these, for one user and command. So a flood of one kind hides no other."""

EVENTS_ALIKE_MAX: Final = 3
"""Events for the last calls of one command that have worked. Refusals have one event for each error code."""

WORDS_MAX: Final = 16
WORD_BYTES_MAX: Final = 100

SEARCHED_MAX: Final = 10_000
"""So many commands of a transaction without a reply are searched for destructive ones."""

OK: Final = "OK"
UNKNOWN: Final = "UNKNOWN"

_CODES: Final = ("BUSY", "CLUSTERDOWN", "INPROG", "LOADING", "NOPERM", "OOM", "TIMEOUT", "TRYAGAIN")

_ADMINISTRATIVE: Final = frozenset(
    b"""ACL|SETUSER ACL|DELUSER ACL|LOAD ACL|SAVE CONFIG|SET CONFIG|REWRITE CONFIG|RESETSTAT CLIENT|KILL
    CLIENT|PAUSE CLIENT|UNPAUSE CLIENT|UNBLOCK MONITOR DEBUG SHUTDOWN SAVE BGSAVE BGREWRITEAOF REPLICAOF
    SLAVEOF SLOWLOG|RESET LATENCY|RESET SCRIPT|KILL FUNCTION|KILL RAFT|KILL RAFT|SKIP RAFT|CLUSTER RAFT|NODE
    RAFT|SERVER RAFT|TRANSFER_LEADER RAFT|SNAPSHOT RAFT|BACKUP RAFT|SHARD RAFT|UPGRADE ACL|LOG SYNC""".split()
)
_LOOKS: Final = frozenset(b"LIST STATUS CURRENT CHECK PAUSE FILES READ END HELP".split())
"""Subcommands of RAFT commands that change nothing, or that tools repeat while they work."""

_log: Final = logging.getLogger("respraft.audit")


class Actor(Protocol):
    """A connection."""

    user: User
    address: str
    database: int

    @property
    def connected(self) -> bool: ...


@dataclass(slots=True)
class _Begun:
    name: bytes
    words: Args
    index: int = 0


class Audit:
    def __init__(
        self, applied_index: Callable[[], int], clock_s: Callable[[], float] = time.monotonic
    ) -> None:
        self.begun: Final[dict[Actor, _Begun]] = {}
        """The administrative commands that wait for their replies."""
        self._applied_index = applied_index
        self._clock_s = clock_s
        self._since_s = clock_s()
        self._lines: Counter[object] = Counter()
        self._left_out: Counter[bytes] = Counter()

    def begin(self, client: Actor, definition: Definition, args: Args) -> bool:
        """Tell whether a local command is administrative. Then call `end` with its reply."""
        name = definition.name.replace(b".", b"|")
        if name not in _ADMINISTRATIVE:
            return False
        words = args[definition.name.count(b"|") + 1 :][: 2 * WORDS_MAX]
        first = words[0].upper() if words else b""
        if (name.startswith(b"RAFT") and first in _LOOKS) or (name == b"ACL|LOG" and first != b"RESET"):
            return False
        self.begun[client] = _Begun(definition.name, _without_secrets(name, words))
        return True

    def note_index(self, client: Actor, index: int) -> None:
        """Note the log entry of a command that has begun."""
        if index and client in self.begun:
            self.begun[client].index = index

    def end(self, client: Actor, reply: object) -> None:
        if (begun := self.begun.pop(client, None)) is not None:
            result = _result_of(reply)
            self._write(client, begun.name, begun.words if result == OK else [], result, index=begun.index)

    def note_outcomes(self, client: Actor, outcomes: Sequence[Outcome]) -> None:
        """Log the destructive commands that have run, also inside transactions and scripts."""
        for outcome in outcomes:
            if isinstance(outcome, Observed):
                for name, words, database, index in outcome.observations.destroyed:
                    self._write(
                        client, name, words, _result_of(outcome.reply), index=index, database=database
                    )

    def note_unanswered(self, client: Actor, writes: Sequence[Args], error: ReplyError) -> None:
        """Log the destructive ones among writes that were refused, or whose outcome is unknown."""
        for write in writes:
            for args in islice(innermost(write), SEARCHED_MAX):
                head = [word[:WORD_BYTES_MAX].upper() for word in args[:2]]
                for name in DESTRUCTIVE.keys() & {head[0], b"|".join(head)}:
                    self._write(client, name, [], error.code)

    def note_refused(self, client: Actor, name: bytes, words: Args, code: str, user: bytes) -> None:
        """Log a failed login, or a denial by the ACL rules."""
        self._write(client, name.upper(), words, code, user=user)

    def tick(self, *, is_last: bool = False) -> None:
        """Log the commands whose clients have gone, and how many lines were left out."""
        for client in [each for each in self.begun if is_last or not each.connected]:
            begun = self.begun.pop(client)
            self._write(client, begun.name, begun.words[:1], UNKNOWN, index=begun.index)
        if is_last or self._clock_s() - self._since_s >= WINDOW_S:
            if self._left_out:
                counts = [
                    f"{count} of {_text([name])}" for name, count in self._left_out.most_common(WORDS_MAX)
                ]
                _log.warning(
                    "audit has left out %d lines: %s",
                    self._left_out.total(),
                    ", ".join(counts),
                    extra=repeatable("left out"),
                )
            self._since_s, self._lines, self._left_out = self._clock_s(), Counter(), Counter()

    def _write(
        self,
        client: Actor,
        name: bytes,
        words: Sequence[bytes],
        result: str,
        *,
        index: int = 0,
        database: int | None = None,
        user: bytes | None = None,
    ) -> None:
        user, name = client.user.name if user is None else user, name.replace(b"|", b" ")
        has_worked = result in (OK, UNKNOWN) or index > 0
        if self._lines[has_worked] >= LINES_MAX or self._lines[has_worked, user, name] >= ALIKE_MAX:
            self._left_out[name] += 1
            return
        self._lines.update([has_worked, (has_worked, user, name)])
        _log.info(
            "audit user=%s address=%s db=%d index=%d result=%s command=%s",
            _text([user]),
            client.address,
            client.database if database is None else database,
            index or self._applied_index(),
            result,
            _text([name, *words]),
            extra=repeatable(_text([name]), EVENTS_ALIKE_MAX) if has_worked else repeatable(result),
        )


def _without_secrets(name: bytes, words: Args) -> Args:
    if name == b"CONFIG|SET":
        return words[::2]
    if name == b"ACL|SETUSER":
        return [word[:1] + b"***" if word[:1] in b"><#!" else word for word in words]
    return words[:1] if name in (b"DEBUG", b"RAFT|SHARD") else words


def _result_of(reply: object) -> str:
    """Return OK, or the code of an error. A script may choose any text as its code."""
    if not isinstance(reply, ReplyError):
        return OK
    return reply.code if reply.code in _CODES else "ERR"


def _text(words: Sequence[bytes]) -> str:
    cut = [
        word if len(word) <= WORD_BYTES_MAX else word[:WORD_BYTES_MAX] + b"..." for word in words[:WORDS_MAX]
    ]
    return quote(cut).decode("ascii") + (" ..." if len(words) > WORDS_MAX else "")
