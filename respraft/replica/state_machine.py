"""The interface of a state machine, which has the replicated state and runs the commands of the log on it.

The Redis keyspace is one state machine (`engine/state_machine.py`). The library makes state machines of its
users' objects (`library/adapter.py`). The replica knows only their base class.

A state machine must ensure:

* **Determinism.** Replies, effects and the state after `apply` depend only on the arguments and on the state
  before. A state machine must not use a clock, its own random numbers, the order of a set, or object
  addresses.
* **Atomic runs.** All changes since the last `commit` are stored in one piece with the `meta` values. After a
  crash, the state may be older, because the Raft log has the newer entries. But it is always the state at a
  `commit`.
* **A command that fails changes nothing**, and its reply is the same error on every node. A storage error is
  not a reply: the exception must propagate and stop the node.
"""

import enum
from abc import abstractmethod
from collections.abc import Callable, Mapping, Sequence, Sized
from dataclasses import dataclass, fields
from typing import Any, Final, Protocol, TypeAlias

from respraft.native import mypyc_attr
from respraft.replica.bad_entries.ruling import Blame, Trace
from respraft.replica.stamp import Span
from respraft.watchdog.activity import Activity
from respraft.worker.interface import TaskState

META_PREFIX: Final = b"m"
"""First byte of the store keys under which a state machine stores the `meta` values of `commit`."""

Command: TypeAlias = list[bytes]
"""A command's name and arguments, as the client sent them."""
AttachedRead: TypeAlias = tuple[int, int, Command]
"""Position, database and command. The read runs before the write at this position of the batch."""
DatabaseCommand: TypeAlias = tuple[int, Command]
"""Database number and command."""
Reply: TypeAlias = Any
"""A reply. The replica does not look into it."""
Effect: TypeAlias = Any
"""Something that a command reports in addition to its reply, for example a keyspace notification. The replica
does not look into it."""


@dataclass(frozen=True, slots=True)
class ContinueLater:
    """What `read` returns for a sliced read that needs more turns."""

    command: Command
    """Takes the place of the read in a later call, and continues it."""


class TooLong:
    """What `apply` returns for a write that is too much work for the event loop. It has changed nothing."""


class Verdict(enum.IntEnum):
    """What becomes of a long write (`gate.py`). All but KEEP drop it. The log has these numbers."""

    KEEP = 1
    KILLED = 2
    TIMED_OUT = 3
    OUT_OF_MEMORY = 4
    WORKER_DIED = 5
    STARVED = 6
    """It has timed out on a host that has not let its worker use the time. That shows no defect."""
    ENDED_NODE = 7
    """The leader has died too often together with its worker, or `Machine.bars` it."""


FAILURES: Final = {TaskState.OUT_OF_MEMORY: Verdict.OUT_OF_MEMORY, TaskState.DIED: Verdict.WORKER_DIED}
"""Why a long command is dropped, by the final state of its worker."""


@dataclass(frozen=True, slots=True)
class LongWrite:
    """The write of a long entry. It can be pickled."""

    index: int
    time_ms: int
    command: Command
    database: int
    fingerprint: int
    """The checksum to continue, as `Machine.checksum` does."""
    meta: Callable[[int], Mapping[bytes, bytes]]
    """Takes the continued checksum, and returns what to store with the changes, as `Machine.commit` does."""
    spans: Sequence[Span] = ()
    counts: bytes = b""

    def __reduce__(self) -> tuple[type, tuple[object, ...]]:
        """mypyc's own way of unpickling assigns to the fields, which are frozen."""
        return LongWrite, tuple([getattr(self, each.name) for each in fields(self)])


@dataclass(frozen=True, slots=True)
class Kept:
    """What a long write has produced."""

    reply: Reply
    fingerprint: int
    effects: list[Effect]


class Run(Protocol):
    """Work in a worker."""

    @property
    def state(self) -> TaskState: ...

    @property
    def busy_ms(self) -> float:
        """See `Task.busy_ms`."""
        ...

    def close(self) -> None:
        """End the worker. This is the last call."""
        ...


class LongRun(Run, Protocol):
    """A long write in a worker. The state does not change before `keep`."""

    @property
    def timeout_ms(self) -> int:
        """Return how long the worker of the leader may run."""
        ...

    def keep(self) -> Kept:
        """Add the changes and `LongWrite.meta` to the state, atomically. The state of the run is DONE."""
        ...


class EntryRun(Run, Protocol):
    """A suspect entry in a worker (`bad_entries/suspects.py`)."""

    def keep(self) -> Sequence[Effect]:
        """See `LongRun.keep`."""
        ...


class Fetch(Protocol):
    """Threads read the rows that some commands will need (`lookahead.py`). It may be dropped at any time."""

    def advance(self, now_ms: float) -> bool:
        """Go on, between two runs of entries. Return True when the commands should run."""
        ...


class ReadRun(Run, Protocol):
    """Reads in a worker, on a copy of the state (`reads/long_reads.py`)."""

    @property
    def commands(self) -> Sequence[Command]: ...

    @property
    def database(self) -> int:
        """Return the database of the first read."""
        ...

    @property
    def timeout_ms(self) -> int:
        """Return how long the worker may run."""
        ...

    def finish(self) -> Sequence[Reply] | None:
        """Return a reply for each read. The state is DONE. None: as in `Machine.read`, never in an entry."""
        ...

    def drop(self, reason: Verdict) -> Sequence[Reply]:
        """Return an error for each read, in place of `finish`."""
        ...


@dataclass(frozen=True, slots=True)
class InWorker:
    """What `read` and `apply` return for a read that runs in a worker. The caller closes the run."""

    run: ReadRun
    number: int
    """Of this read among those of the run."""


@dataclass(frozen=True, slots=True)
class RunLater:
    """What `apply` returns for the last reads of a pipeline that were too much work. They have not run."""

    command: Command


class Pipeline(Protocol):
    """The commands of one client in a batch."""

    @property
    def writes(self) -> Sized: ...

    @property
    def reads(self) -> Sized: ...


class CommittedBatch:
    """The commands of one log entry, with all that their results depend on."""

    def __init__(
        self,
        index: int,
        time_ms: int,
        commands: Sequence[Command],
        databases: Sequence[int] = (),
        reads: Sequence[AttachedRead] = (),
        pipelines: Sequence[Pipeline] = (),
        spans: Sequence[Span] = (),
        counts: bytes = b"",
    ) -> None:
        self.index = index
        self.time_ms = time_ms
        """The log's time, which is the current time for all commands of the entry."""
        self.commands = commands
        """The writes in order: fewer than 1 << 20, and none is empty. They may come as `Columns`."""
        self.databases = databases
        """The database of each command; empty: all are 0."""
        self.reads = reads
        """Reads of this node's clients, sorted by position. Position `len(commands)` is after all writes.
        Other nodes do not run these reads, so reads must not change the state."""
        self.pipelines = pipelines
        """Whose writes and reads these are, in order, if there are reads."""
        self.spans = spans
        """The writes of proxied connections. The state machine fences them, and stores their replies."""
        self.counts = counts
        """The subscriber counts that PUBLISH returns in scripts."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Machine:
    """All methods are called on one thread."""

    @property
    @abstractmethod
    def databases(self) -> int:
        """Return the number of databases. Their numbers begin at 0."""

    @property
    @abstractmethod
    def activity(self) -> Activity:
        """Return the record of what is running. The caller notes entries, and this class commands."""

    @abstractmethod
    def use_level(self, level: int) -> None:
        """Use the switches of this feature level (`compat.py`) from the next entry on.

        This is called at the start, after `restore`, and at the entry that raises the level. Before the first
        call, the level is 1. Nobody needs the replies of level 0.
        """

    @property
    def wall_offset_ms(self) -> int | None:
        """Return Unix time less the log's time (`wall_offset.py`). None: this state machine has no offset."""
        return None

    def set_wall_offset(self, offset_ms: int) -> None:
        """Use this offset from the next entry on. It is a part of the run."""
        raise TypeError("the log has an offset to the wall clocks, but this state machine has none")

    def from_learner(self, commands: Sequence[Command]) -> Sequence[Command]:
        """Return what a leader appends for a learner's batch: the same object, or as many other commands."""
        return commands

    def use_code(self, index: int, time_ms: int, code: bytes) -> None:
        """Apply an entry of the kind CODE. It is a part of the run, and `checksum` follows."""
        raise TypeError("the log belongs to a program that uses respraft as a library")

    def abandon_history(self, time_ms: int, raises_revisions: bool) -> None:
        """Tell clients that what they have seen up to this time may be lost. It is a part of the run."""
        return

    @abstractmethod
    def apply(self, batch: CommittedBatch) -> list[Reply]:
        """Run one committed batch.

        Returns:
            The replies to writes and reads, in the order in which they ran. If the batch is too much work at
            once, the last commands have no replies: they have not run on any node. The caller puts them
            into a later batch. At least one write runs, unless the last item is `TooLong` in place of a
            reply: that write needs a long entry. A read may have `InWorker` or `RunLater` as its reply.
        """

    def wants_read_ahead(self) -> bool:
        """Return whether to call `read_ahead` now. This is asked once in each turn."""
        return False

    def read_ahead(self, commands: Sequence[Command], databases: Sequence[int]) -> None:
        """Note commands that will probably run soon (`lookahead.py`). This changes no result.

        It is not called between `apply` and `commit`. The arguments are as in `CommittedBatch`.
        """
        return

    def is_cold(self, sample: Sequence[DatabaseCommand]) -> bool:
        """Tell whether these commands of a `Sample` would wait for the disk. This changes no result."""
        return False

    def fetch(self, commands: Sequence[DatabaseCommand]) -> Fetch:
        """Return a fetch of the rows of commands. Only a state machine that can be cold needs this method."""
        raise TypeError("this state machine has no rows on disk")

    def begin_long(self, write: LongWrite) -> LongRun:
        """Begin the write of a long entry in a worker. No run is open, and none begins until it has ended.

        Only a state machine that returns `TooLong` needs this method and the next one.
        """
        raise TypeError("the log has a long write, but this state machine has no workers")

    def drop_long(self, write: LongWrite, verdict: Verdict) -> Reply:
        """Return the reply to a long write that does not count. It may not have begun on this node.

        This may store the reply, the same on every node. `commit` follows.
        """
        raise TypeError("the log has a long write, but this state machine has no workers")

    def bars(self, write: LongWrite) -> bool:
        """Tell whether a long write gets no worker, because a similar one has ended nodes."""
        return False

    def begin_entry(self, apply: Callable[[Machine], Sequence[Effect]], trace: Trace) -> EntryRun:
        """Let a worker call `apply` with a copy of this state machine, which writes its steps to `trace`.

        Only the state machine of a node that keeps marks needs this method and the next one.
        """
        raise TypeError("an entry is suspect, but this state machine has no workers")

    def avoid(self, blame: Blame, index: int, time_ms: int) -> None:
        """Keep the work that has stopped nodes in entry `index` off the event loop, from `time_ms` on.

        This is a part of the run, and may come twice.
        """
        raise TypeError("the log has a ruling, but this state machine has no workers")

    def redirects(self) -> bool:
        """Tell whether `apply` may refuse a write that its client must send again, perhaps elsewhere."""
        return False

    @abstractmethod
    def checksum(self, replies: list[Reply], value: int) -> int:
        """Continue the checksum `value` with what the writes of the last `apply` have produced.

        `replies` are those of the writes. The result must be the same on every node whose state is right,
        or else `fingerprints.INCOMPARABLE`.
        """

    @abstractmethod
    def expire(self, index: int, time_ms: int) -> int:
        """Delete a limited number of expired keys, and return how many.

        This is called once for every log entry, after its commands.
        """

    def long_upkeep(self) -> DatabaseCommand | None:
        """Return a write for the leader to propose, because `expire` has left work that needs a worker."""
        return None

    @abstractmethod
    def run_is_full(self) -> bool:
        """Return whether the entries since the last `commit` have used up the memory or time of a run.

        This may differ between nodes.
        """

    @abstractmethod
    def commit(self, meta: Mapping[bytes, bytes]) -> Sequence[Effect]:
        """End a run: all changes since the last commit, and `meta`, belong together.

        Returns:
            The effects of the run in the order of the log, the same on every node. Commands that failed and
            reads have none. Only the kinds that `want_effects` has named are returned.
        """

    @abstractmethod
    def want_effects(self, kinds: int) -> None:
        """Have `commit` return effects of these kinds from now on, and no others.

        Args:
            kinds: A sum of constants that the state machine defines; 0 as long as this was not called.
        """

    @abstractmethod
    def takes_more(self) -> bool:
        """Return whether entries can be applied now. False: the store is busy.

        The caller asks again in a few milliseconds. This must not wait for the store, because the node has to
        send heartbeats.
        """

    @abstractmethod
    def has_background_work(self) -> bool:
        """Return whether `takes_more` has steps of work left, for which an idle node must take turns."""

    @abstractmethod
    def meta(self, key: bytes) -> bytes | None:
        """Return the newest `meta` value of `key`; None: there is none.

        Its store key is `META_PREFIX` and `key`, so that the values of a snapshot can be read without a
        state machine."""

    @abstractmethod
    def read(self, commands: Sequence[DatabaseCommand], log_time_ms: int, now_ms: int) -> list[Reply] | None:
        """Run reads on the committed state, at the time `now_ms`.

        This is not called between `apply` and `commit`.

        Returns:
            The replies. If the commands are too much work at once, the last ones have none, and the caller
            submits them again. The last item may be `ContinueLater` or `InWorker` in place of a reply.
            None: a key has expired at `now_ms`, but not at the log's time `log_time_ms`. Then the reads need
            a log entry, so that all nodes agree on the key.
        """

    @abstractmethod
    def next_upkeep(self) -> int | None:
        """Return the log time at which upkeep, such as expiry, needs an entry, or an earlier one. None:
        never."""

    @abstractmethod
    def flush(self) -> None:
        """Write all committed changes to disk."""

    @abstractmethod
    def begin_flush(self) -> Callable[[], None] | None:
        """Begin to write all committed changes to disk.

        Returns:
            A function that completes the flush. It takes long, and is called on another thread while the
            state machine is in use. None: a flush is not possible now, for a reason that was logged. Nothing
            is lost, but the log cannot be compacted.
        """

    @abstractmethod
    def restore(self, state: Any) -> None:
        """Replace the state by a snapshot of another node.

        Args:
            state: The opened snapshot: a store of the same kind as the state machine was created with.
        """

    @abstractmethod
    def digest(self) -> bytes:
        """Return a hash of the committed state, for tests and the simulator."""
