"""Decides which failures of writes and upkeep enter the replicated quarantine (`quarantine.py`).

The failures are the verdicts of long writes and the rulings on suspect entries. Both are in the log, so all
nodes decide alike. `read_quarantine.py` does the same for the reads of one node.
"""

from collections.abc import Sequence
from itertools import islice

from respraft.compat import Compat
from respraft.engine.budget import FIRST_TRY_COMMANDS_MAX
from respraft.engine.executor import Executor
from respraft.engine.long.commands import blame_of_long, innermost
from respraft.engine.long.upkeep import NAME as UPKEEP
from respraft.engine.long.upkeep import drop_upkeep, timeout_of
from respraft.engine.quarantine import (
    DOCUMENT,
    META_QUARANTINE,
    UNKNOWN,
    WRITE_MS_MAX,
    Quarantine,
    barred,
    blame_of,
    digest_of_key,
)
from respraft.keyspace.keyspace import Keyspace
from respraft.replica.bad_entries.ruling import Blame
from respraft.replica.state_machine import LongWrite, Verdict
from respraft.search.arguments import shown


class WriteQuarantine:
    def __init__(self, keyspace: Keyspace, executor: Executor, compat: Compat) -> None:
        """Continue from the stored quarantine, and let the executor obey it."""
        self.compat = compat
        self.has_changed = False
        """Whether the next commit must store `take_meta`."""
        self._keyspace = keyspace
        self._executor = executor
        self._quarantine = Quarantine(keyspace.settings, keyspace.flusher.meta(META_QUARANTINE))
        executor.use_quarantine(self._quarantine)

    def take_meta(self) -> dict[bytes, bytes]:
        """Return the quarantine as `Machine.commit` stores it."""
        self.has_changed = False
        return {META_QUARANTINE: self._quarantine.encode()}

    def kinds(self, time_ms: int) -> list[str]:
        """Return the kinds of commands that are in quarantine."""
        return self._quarantine.kinds(time_ms)

    def timeout_ms(self, write: LongWrite) -> int:
        """Return how long the worker of a long write may run."""
        return WRITE_MS_MAX if self.shortens(write) else timeout_of(self._keyspace, write.command)

    def shortens(self, write: LongWrite) -> bool:
        """Tell whether a long write gets less time than `long-command-timeout`."""
        return bool(self._commands_of(write)) and self._keyspace.settings.long_command_timeout > WRITE_MS_MAX

    def bars(self, write: LongWrite) -> bool:
        """Tell whether a long write gets no worker."""
        if not self._quarantine.kinds(write.time_ms):
            return False
        blames = [blame_of_long(self._executor, write.command), *self._commands_of(write)]
        return any(self._quarantine.has_call(barred(each.kind), each.keys, write.time_ms) for each in blames)

    def note_dropped(self, write: LongWrite, verdict: Verdict) -> None:
        """Note the failure of a long write, as a part of the present run."""
        found = self._commands_of(write)
        if verdict is Verdict.ENDED_NODE and write.command[0] != UPKEEP:
            if not self.bars(write):  # A refusal is no new failure.
                blame = blame_of_long(self._executor, write.command)
                self._note_failure(barred(blame.kind), UNKNOWN, write.time_ms, blame.keys)
        elif verdict is Verdict.STARVED:  # The quarantine goes on, but no new call counts as a failure.
            for each in found:
                digest = each.digest if self._quarantine.has_failed(each) else UNKNOWN
                self._note_failure(each.kind, digest, write.time_ms, each.keys)
        else:
            drop_upkeep(self._keyspace, write, verdict)
            for each in found:
                digest = each.digest if len(found) == 1 else UNKNOWN
                self._note_failure(each.kind, digest, write.time_ms, each.keys)

    def avoid(self, blame: Blame, index: int, time_ms: int) -> None:
        """Put the work that has stopped nodes in entry `index` into quarantine, or end that upkeep."""
        if blame.is_upkeep and blame.database < len(self._keyspace.databases):
            work = f"indexing the key {shown(blame.key)}" if blame.key else "it"
            reason = f"{work} has hung or crashed nodes in log entry {index}"
            self._keyspace.fail_upkeep(blame.database, blame.index, reason, time_ms)
            if blame.key:
                self._note_failure(DOCUMENT, digest_of_key(blame.key), time_ms)
        elif blame.kind:
            self._note_failure(blame.kind, blame.digest, time_ms, blame.keys)
            if blame.is_fatal and self.compat.bars_fatal_writes:
                self._note_failure(barred(blame.kind), UNKNOWN, time_ms, blame.keys)

    def _commands_of(self, write: LongWrite) -> list[Blame]:
        """Return the first two commands of a client's write that are in quarantine."""
        kinds = [] if write.command[0] == UPKEEP else self._quarantine.kinds(write.time_ms)
        found: list[Blame] = []
        for args in islice(innermost(write.command), FIRST_TRY_COMMANDS_MAX if kinds else 0):
            definition = self._executor.resolver.for_keys(args)
            if len(found) < 2 and self._quarantine.has_command(definition, args, write.time_ms):
                found.append(blame_of(definition, args))
        return found

    def _note_failure(self, kind: str, digest: int, time_ms: int, keys: Sequence[int] = ()) -> None:
        self._keyspace.flusher.begin()
        self._quarantine.add(kind, digest, time_ms, keys if self.compat.quarantines_by_key else ())
        self._executor.use_quarantine(self._quarantine)
        self.has_changed = True
