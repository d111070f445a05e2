"""Adapts a user's state machine to the stricter contract of the replica (`replica/state_machine.py`).

* **Durability.** The state store contains a snapshot, and the Raft log contains the later commands. The node
  writes a snapshot at each flush, and when the commands since the last snapshot take as much space as that
  snapshot. So the cost of snapshots is proportional to the work, and a restart replays no more than that.
* **A failed command changes nothing.** Nobody knows what a method has changed before it raised an exception.
  So the node restores the last snapshot, and applies the later commands again. It keeps them in `_journal`.
  Every node does the same. A CommandError promises that nothing was changed, and costs nothing.
* **All nodes have the same state.** If a command raises an exception only when it is applied again, the
  state machine is not deterministic, and the node stops.
* **A failed snapshot stops nothing.** If `snapshot` raises an exception, the node logs it and tries again
  later. Nothing is lost, because the log keeps the commands. But until then no entries can be removed from
  the log.
* **Callers cannot change the state.** They get copies of replies, made before the next command runs.

In the log, the commands of `write` have an empty name, which no Redis client can send.
"""

import contextlib
import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from hashlib import blake2b
from typing import Any, Final

from respraft.commands.registry import lookup
from respraft.compat import CURRENT
from respraft.engine.acl.users import Users
from respraft.engine.catalog.definition import Kind
from respraft.engine.command_stats import Meter
from respraft.engine.served_machine import ServedMachine
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import DATABASES
from respraft.library.attributes import ClassWatch, take_defaults, without_unchanged_defaults
from respraft.library.commands import OwnCommand
from respraft.library.copying import copy_of
from respraft.library.errors import CommandError, SnapshotFailed
from respraft.library.machine import Context
from respraft.library.machine import Machine as OfUser
from respraft.library.snapshot_store import SnapshotStore
from respraft.library.values import slots_of
from respraft.replica.applier import load_applied
from respraft.replica.state_machine import (
    Command,
    CommittedBatch,
    DatabaseCommand,
    Effect,
    Reply,
)
from respraft.resp.errors import ReplyError, unknown_command
from respraft.storage.state_interface import StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.watchdog.activity import Activity

NO_NAME: Final = b""
"""The name of the commands of `write` and the queries of `read`."""

PLACE_BITS: Final = 20
"""The lowest bits of a seed contain the place of the command in its entry. The other bits contain the log
index."""

JOURNAL_BYTES_MIN: Final = 4 << 20
"""Size of the commands after which a new snapshot is made, if the last one was smaller."""

COMMAND_OVERHEAD_BYTES: Final = 250
"""Approximate memory for a command in the journal, besides its bytes."""

READS_S_MAX: Final = 0.005
"""How long the reads of one call may take together. The first one always runs."""

_log: Final = logging.getLogger("respraft.machine")


class NotDeterministic(Exception):
    """A command had another result when it was applied again. The node stops."""


class UserMachine(ServedMachine):
    """Applies log entries to a user's state machine, and stores its state."""

    def __init__(
        self,
        store: StateStore,
        machine: OfUser,
        *,
        fresh: Sequence[bytes],
        journal_bytes_min: int = JOURNAL_BYTES_MIN,
        has_callers: Callable[[], bool] = lambda: True,
    ) -> None:
        """Restore the state machine from the store.

        Args:
            store: Nobody else uses it from now on. The caller closes it.
            machine: Nobody else uses it from now on. Its state has no meaning.
            fresh: The snapshot of a new state machine. It is the same on every node.
            journal_bytes_min: See JOURNAL_BYTES_MIN.
            has_callers: Tells whether a `write` or `read` waits on this node. If not, no reply is copied.

        Raises:
            Exception: `restore` of the state machine raised it.
        """
        super().__init__(Meter(time.perf_counter))
        self._machine = machine
        self._activity = Activity()
        self._users = Users(Keyspace(MemoryStateStore()).users)
        self._users.compat = CURRENT
        self._fresh = fresh
        self._has_callers = has_callers
        self._class_watch = ClassWatch(type(machine))
        self._own: Final[dict[bytes, OwnCommand]] = {each.spec.name: each for each in machine.own_commands}
        self._journal_bytes_min = journal_bytes_min
        self._journal: list[tuple[int, int, int, Command]] = []  # Index, place, time, command.
        self._journal_bytes = 0
        self._journal_bytes_max = journal_bytes_min
        self._meta: dict[bytes, bytes] = {}  # Values that are newer than the snapshot.
        self._open(store)

    @property
    def databases(self) -> int:
        """Return how many databases a client can select. They all have the same state."""
        return DATABASES

    @property
    def activity(self) -> Activity:
        """Return a record that nobody watches: a user's command may take as long as it likes."""
        return self._activity

    def apply(self, batch: CommittedBatch) -> list[Reply]:
        if batch.spans:
            raise TypeError("the log has writes of a proxy, but this state machine has no keyspace")
        if batch.counts:
            raise TypeError("the log has subscriber counts, but this state machine has no keyspace")
        index, time_ms, commands = batch.index, batch.time_ms, batch.commands
        assert len(commands) < 1 << PLACE_BITS
        replies: list[Reply] = []
        done = 0
        for position, _, args in batch.reads:
            replies += self._write_all(index, time_ms, commands, done, position)
            replies.append(self._read(args, Context(index, time_ms, None)))
            done = position
        replies += self._write_all(index, time_ms, commands, done, len(commands))
        return replies

    def checksum(self, replies: list[Reply], value: int) -> int:
        """Add nothing: the replies are any objects, which may look different on each node."""
        return value

    def expire(self, index: int, time_ms: int) -> int:
        self._index = index
        return 0

    def run_is_full(self) -> bool:
        """Return False: the size of the commands bounds a run."""
        return False

    def commit(self, meta: Mapping[bytes, bytes]) -> Sequence[Effect]:
        self._meta.update(meta)
        if self._journal_bytes > self._journal_bytes_max and not self._try_snapshot():
            self._journal_bytes_max = 2 * self._journal_bytes
        return ()

    @property
    def users(self) -> Users:
        """Return a table that stays empty, so there is only the user `default` of the configuration."""
        return self._users

    def is_disk_full(self, _node_id: int) -> bool:
        """Return False: a user's state machine does not know how full the disks are."""
        return False

    def use_level(self, level: int) -> None:
        """Do nothing: the level concerns commands of Redis."""

    def want_effects(self, kinds: int) -> None:
        """Do nothing: a user's state machine has no effects."""

    def meta(self, key: bytes) -> bytes | None:
        value = self._meta.get(key)
        return self._snapshots.meta(key) if value is None else value

    def read(self, commands: Sequence[DatabaseCommand], log_time_ms: int, now_ms: int) -> list[Reply] | None:
        until = time.monotonic() + READS_S_MAX
        replies: list[Reply] = []
        for _, args in commands:
            replies.append(self._read(args, Context(self._index, now_ms, None)))
            if time.monotonic() > until:
                break
        return replies

    def takes_more(self) -> bool:
        """Return True: the state machine applies commands at once."""
        return True

    def has_background_work(self) -> bool:
        return False

    def next_upkeep(self) -> int | None:
        return None

    def flush(self) -> None:
        """Write a durable snapshot. Raises SnapshotFailed."""
        if self._meta:
            self._write_snapshot()
        self._store.flush()

    def begin_flush(self) -> Callable[[], None] | None:
        """Write a snapshot. Return a function that makes it durable, or None if the snapshot failed."""
        if self._meta and not self._try_snapshot():
            return None
        return self._store.flush

    def restore(self, state: StateStore) -> None:
        """Replace the state by that of another node."""
        self._meta = {}
        self._clear_journal()
        self._journal_bytes_max = self._journal_bytes_min
        self._open(state)

    def digest(self) -> bytes:
        digest = blake2b(digest_size=16)
        for piece in pieces_of(self._machine):
            digest.update(piece)
        return digest.digest()

    # -- State ---------------------------------------------------------------------------------------

    def _open(self, store: StateStore) -> None:
        self._store = store
        self._snapshots = SnapshotStore(store)
        # The snapshot for undoing a command. None: the one in the store.
        self._base = None if self._snapshots.exists else self._fresh
        self._restore()
        self._index = load_applied(self)[0]

    def _restore(self) -> None:
        if self._base is None and slots_of(type(self._machine)):
            self._machine.restore(iter(self._fresh))  # Snapshots of earlier releases lack the slots.
        self._machine.restore(self._snapshots.pieces() if self._base is None else iter(self._base))
        take_defaults(self._machine)  # The user's `restore` may have removed them.

    def _write_snapshot(self) -> None:
        self._class_watch.check()
        size = self._snapshots.write(pieces_of(self._machine), self._meta)
        self._journal_bytes_max = max(self._journal_bytes_min, size)
        self._base = None
        self._meta = {}
        self._clear_journal()

    def _try_snapshot(self) -> bool:
        try:
            self._write_snapshot()
        except SnapshotFailed as error:
            _log.error("%s", error, exc_info=error.__cause__)
            return False
        return True

    def _clear_journal(self) -> None:
        self._journal = []
        self._journal_bytes = 0

    def _undo(self) -> None:
        """Restore the state before the command that raised an exception."""
        self._restore()
        if not self._journal:
            return
        for index, place, time_ms, args in self._journal:
            try:
                self._call(args, _context(index, place, time_ms), Kind.WRITE)
            except Exception as error:
                raise NotDeterministic(
                    f"the machine is not deterministic: command {place} of log entry {index} succeeded at "
                    f"first, but raises an exception when it is applied again: {error!r}"
                ) from error
        with contextlib.suppress(SnapshotFailed):  # `commit` and `flush` log it.
            # The next undo needs no commands from the journal.
            self._base = list(pieces_of(self._machine))
            self._clear_journal()

    # -- Commands ------------------------------------------------------------------------------------

    def _write_all(
        self, index: int, time_ms: int, commands: Sequence[Command], start: int, end: int
    ) -> list[Reply]:
        """Execute commands[start:end]."""
        return [self._write(index, place, time_ms, commands[place]) for place in range(start, end)]

    def _write(self, index: int, place: int, time_ms: int, args: Command) -> Reply:
        try:
            reply = self._call(args, _context(index, place, time_ms), Kind.WRITE)
        except CommandError as error:
            return ReplyError(error.code, error.text)
        except MemoryError:
            raise
        except Exception as error:
            _log.warning(
                "command %d of log entry %d raised an exception, and its changes are undone",
                place,
                index,
                exc_info=True,
            )
            self._undo()
            return _unexpected(error)
        self._journal.append((index, place, time_ms, args))
        self._journal_bytes += sum(map(len, args)) + COMMAND_OVERHEAD_BYTES
        return self._copy(args, reply)

    def _read(self, args: Command, context: Context) -> Reply:
        try:
            return self._copy(args, self._call(args, context, Kind.READ))
        except CommandError as error:
            return ReplyError(error.code, error.text)
        except MemoryError:
            raise
        except Exception as error:
            _log.warning("a read raised an exception", exc_info=True)
            return _unexpected(error)

    def _copy(self, args: Command, reply: Reply) -> Reply:
        """Return the reply for a caller of `write` or `read`. Those for Redis clients are copies already."""
        if args[0] != NO_NAME or not self._has_callers():
            return reply
        try:
            return copy_of(reply, type(self._machine))
        except MemoryError:
            raise
        except Exception:
            # The command has succeeded on all nodes, so this must not become its error.
            _log.warning("a reply cannot be copied, so its caller must not change it", exc_info=True)
            return reply

    def _call(self, args: Command, context: Context, kind: Kind) -> Any:
        """Execute one command. Raise its exceptions."""
        name = args[0]
        if name == NO_NAME:
            return (self._machine.apply if kind is Kind.WRITE else self._machine.read)(args[1], context)
        general = lookup(name)
        if general is not None and general.kind is Kind.ANYWHERE and general.function is not None:
            try:
                return general.function(None, args)
            except ReplyError as error:
                raise CommandError(error.text, error.code) from None
        own = self._own.get(name.upper())
        # The node that received the command has checked it, but may run another version of the state machine.
        if own is None or own.spec.kind is not kind or not own.spec.args_min <= len(args):
            unknown = unknown_command(name, args[1:])
            raise CommandError(unknown.text, unknown.code)
        return own.call(self._machine, context, args)


def pieces_of(machine: OfUser) -> Iterator[bytes]:
    """Yield the pieces of a state machine's snapshot. Its exceptions become SnapshotFailed."""
    try:
        with without_unchanged_defaults(machine):
            for piece in machine.snapshot():
                if not isinstance(piece, bytes):
                    raise TypeError(f"snapshot() yields a {type(piece).__name__} instead of bytes")
                yield piece
    except MemoryError:
        raise
    except Exception as error:
        raise SnapshotFailed(f"the machine could not create a snapshot: {error!r}") from error


def _context(index: int, place: int, time_ms: int) -> Context:
    return Context(index, time_ms, index << PLACE_BITS | place)


def _unexpected(error: Exception) -> ReplyError:
    """Return the error reply for an exception that is not a CommandError."""
    return ReplyError("ERR", f"{type(error).__name__}: {error}")
