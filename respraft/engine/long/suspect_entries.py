"""Runs a whole log entry in a worker, and tells the node where it is (`replica/bad_entries/suspects.py`)."""

from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from respraft.engine.acl.users import AS, DEFAULT
from respraft.engine.catalog.definition import INTERNAL, Args, Definition
from respraft.engine.effects import Effects
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import first_arguments
from respraft.engine.quarantine import UNKNOWN, blame_of, digests_of, name_of
from respraft.keyspace.revision_clock import RevisionClock
from respraft.replica.bad_entries.ruling import NAME_LENGTH_MAX, Blame, Trace
from respraft.worker.interface import Task, TaskState

EntryResult: TypeAlias = tuple[Sequence[Any], dict[int, list[bytes]]]
"""The effects of all kinds, and `Cache.changed_records`."""


class SuspectRun:
    """See `EntryRun`."""

    def __init__(
        self, task: Task[EntryResult], installed: Callable[[dict[int, list[bytes]]], Effects]
    ) -> None:
        """`installed` is as for `LongWriteRun`."""
        self._task = task
        self._installed = installed

    @property
    def state(self) -> TaskState:
        return self._task.state

    @property
    def busy_ms(self) -> float:
        return self._task.busy_ms

    def keep(self) -> list[Any]:
        effects, changed = self._task.result()
        self._task.install()
        wanted = self._installed(changed).wanted
        return [effect for effect in effects if effect.kind & wanted]

    def close(self) -> None:
        self._task.close()


class Tracer:
    """Writes the trace in the worker."""

    def __init__(self, trace: Trace, revisions: RevisionClock) -> None:
        self._revisions = revisions
        self._trace = trace
        self._blame = Blame()
        self.commands: Sequence[Args] = ()
        """Of the entry."""

    def command(self, definition: Definition, args: Args, revision: int) -> None:
        """Begin a command that no script has called."""
        self._write(blame_of(definition, args, self._user(definition, revision)))

    def series(self, definition: Definition, keys: Sequence[bytes], revision: int) -> None:
        """Begin a series. Each of its calls may be the culprit."""
        name = name_of(definition)
        self._write(Blame(name, self._user(definition, revision), name, UNKNOWN, keys=digests_of(keys)))

    def script_call(self) -> None:
        """Show progress. A script answers for its calls: the fault may lie in their number."""
        self._write(self._blame)

    def _user(self, definition: Definition, revision: int) -> str:
        sent = self.commands[revision - self._revisions.first]
        is_transaction = sent[0] == TRANSACTION and len(sent) > 1
        first = first_arguments(sent) if is_transaction else sent
        user = first[1] if len(first) > 2 and first[0] == AS else DEFAULT
        if definition.flags & INTERNAL and not is_transaction:
            user = b""
        return user[:NAME_LENGTH_MAX].decode("utf-8", "replace")

    def upkeep(self, database: int, index: bytes, key: bytes) -> None:
        """Begin the upkeep of an index, or expiry (`Keyspace.show_upkeep`)."""
        self._write(Blame(is_upkeep=True, database=database, index=index, key=key[:NAME_LENGTH_MAX]))

    def other_work(self) -> None:
        """Begin a part of the entry that is neither."""
        self._write(Blame())

    def _write(self, blame: Blame) -> None:
        self._blame = blame
        self._trace.write(blame)
