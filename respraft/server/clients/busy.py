"""`busy-reply-threshold`: a node answers BUSY during a long script, as Redis does.

By default, reads go on during a long script, and writes wait for it. With a threshold below the default,
clients want to be told early. Then another function decides which commands they may send (`Busy.check`).
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from respraft.config.schema import BUSY_REPLY_MS
from respraft.engine.acl.users import original
from respraft.engine.catalog.definition import ALLOW_BUSY, Args, Definition, Kind
from respraft.engine.long.commands import Code, busy_with, code_in
from respraft.replica.status import LongReadStatus, LongWriteStatus
from respraft.resp.errors import ReplyError
from respraft.server.clients.pause import Check


class Busy:
    def __init__(
        self,
        threshold_ms: Callable[[], int],
        long_commands: Callable[[], Sequence[LongWriteStatus | LongReadStatus]],
    ) -> None:
        """`long_commands` returns those that run on this node."""
        self._threshold_ms = threshold_ms
        self._long_commands = long_commands
        self._codes: dict[int, tuple[Args, set[Code]]] = {}  # A large transaction is slow to decode.

    @property
    def is_wanted(self) -> bool:
        """Whether clients get BUSY during a long script."""
        return 0 < self._threshold_ms() < BUSY_REPLY_MS

    def check(self, check: Check) -> Check:
        """Return what decides which commands a client may send while `is_wanted`."""
        return partial(self._check, check)

    def running_function(self) -> tuple[Args, int] | None:
        """Return a long FCALL, and for how many milliseconds it has run."""
        for running in self._long_commands():
            args = original(running.command)
            if args[0].upper() in (b"FCALL", b"FCALL_RO"):
                return args, int(running.age_ms)
        return None

    def _check(self, check: Check, args: Args) -> Definition | ReplyError:
        definition = check(args)
        if isinstance(definition, ReplyError) or definition.flags & ALLOW_BUSY:
            return definition
        refusal = self._refusal()
        # Operators and other nodes need the commands about the cluster.
        if refusal is None or (definition.kind is Kind.LOCAL and definition.name.startswith(b"RAFT")):
            return definition
        if definition.name == b"EXEC":
            return Definition(name=b"EXEC", arity=-1, kind=Kind.LOCAL, function=partial(_abort, refusal))
        return refusal

    def _refusal(self) -> ReplyError | None:
        threshold_ms, known = self._threshold_ms(), self._codes
        commands = [each.command for each in self._long_commands() if each.age_ms >= threshold_ms]
        self._codes = {id(args): known.get(id(args)) or (args, code_in(args)) for args in commands}
        for _, codes in self._codes.values():
            if codes:
                return busy_with(Code.SCRIPT if Code.SCRIPT in codes else Code.FUNCTION)
        return None


def _abort(refusal: ReplyError, server: Any, client: Any, _args: Args) -> ReplyError:
    """Take the place of EXEC."""
    client.transaction = None
    server.watches.forget(client)
    return ReplyError("EXECABORT", f"Transaction discarded because of: {refusal}")
