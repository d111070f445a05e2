"""Adapts a user's state machine to the stricter contract of the replica (`replica/state_machine.py`).

* **Durability.** The state store contains a snapshot, and the Raft log contains the later commands. The node
  writes a snapshot at each flush, and when the commands since the last snapshot take as much space as that
  snapshot. So the cost of snapshots is proportional to the work, and a restart replays no more than that.
* **A failed command changes nothing.** Nobody knows what a method has changed before it raised an exception.
  So the node restores the last snapshot, and applies the later commands again. It keeps them in `_journal`.
  Every node does the same. A CommandError promises that nothing was changed, and costs nothing. Its command
  is kept all the same, because a node that has restarted has whatever it did change.
* **All nodes have the same state.** If a command raises an exception only when it is applied again, the
  state machine is not deterministic, and the node stops.
* **A failed snapshot stops nothing.** If `snapshot` raises an exception, the node logs it and tries again
  later. Nothing is lost, because the log keeps the commands. But until then no entries can be removed from
  the log.
* **Callers cannot change the state.** They get copies of replies, made before the next command runs.
* **Other code gets the same state.** An attribute that the `__init__` of a snapshot's writer did not set
  keeps its initial value. The version rises at a log entry, which runs the upgrades (`code.py`).
"""

import contextlib
import decimal
import logging
import time
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from hashlib import blake2b
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from respraft.compat import CURRENT, at_level
from respraft.engine.acl.users import Users
from respraft.engine.command_stats import Meter
from respraft.engine.served_machine import ServedMachine
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import DATABASES
from respraft.library.attributes import (
    NEWER_FORMS,
    ClassWatch,
    may_delete,
    relinked,
    take_defaults,
    without_unchanged_defaults,
)
from respraft.library.code import CannotExecute, Logged, decode_logged, encode
from respraft.library.copying import copy_of
from respraft.library.declarations import UPGRADE, is_declared, marked
from respraft.library.dispatch import Dispatch, Run
from respraft.library.errors import CommandError, SnapshotFailed
from respraft.library.machine import Context
from respraft.library.machine import Machine as OfUser
from respraft.library.methods import REFUSED, RETURNED, Methods
from respraft.library.plain import KEEP_ALIVE
from respraft.library.records import slots_of
from respraft.library.refusals import flattened
from respraft.library.snapshot_store import SnapshotStore
from respraft.library.values import UPGRADE_AHEAD
from respraft.replica.applier import META_APPLIED, load_applied
from respraft.replica.fingerprints import INCOMPARABLE
from respraft.replica.state_machine import (
    Command,
    CommittedBatch,
    DatabaseCommand,
    Effect,
    Reply,
)
from respraft.resp.errors import ReplyError
from respraft.storage.interface import StartRefused
from respraft.storage.state_interface import StateStore
from respraft.storage.state_memory import MemoryStateStore
from respraft.watchdog.activity import Activity

META_CODE: Final = b"code"
META_INITIAL: Final = b"initial"
"""The names of the attributes that a new state machine had in the code that wrote the snapshot."""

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


class _Step(NamedTuple):
    """A command in the journal."""

    run: Run
    args: Command
    entry: int
    place: int
    time_ms: int
    version: int
    is_refused: bool


class Fresh(NamedTuple):
    """A new state machine. It is the same on every node."""

    pieces: Sequence[bytes]
    names: frozenset[str]
    """Of its attributes."""

    @classmethod
    def of(cls, machine: OfUser) -> Fresh:
        """Take the snapshot, if possible in a form that earlier releases can read. Raises SnapshotFailed."""
        names = frozenset(vars(machine))
        with contextlib.suppress(SnapshotFailed):
            return cls(list(pieces_of(machine, newer=is_declared(type(machine)))), names)
        return cls(list(pieces_of(machine)), names)

    def store_as_first(self, store: StateStore, version: int | None) -> None:
        """Write it to a store that has no snapshot, durably.

        At the next start, a new state machine may not be empty: it may keep its rows in a file. And its code
        may be another one.

        Args:
            store: The state of a node.
            version: That of the code, if the log is empty. None: the log is from an earlier start.
        """
        snapshots = SnapshotStore(store)
        if not snapshots.exists or (version is not None and snapshots.meta(META_APPLIED) is None):
            meta = {META_CODE: encode(Logged(version=version or 1)), META_INITIAL: encode(sorted(self.names))}
            snapshots.write(self.pieces, meta)
            store.flush()


def is_of_earlier_release(store: StateStore) -> bool:
    """Tell whether a state is empty, or was last stored by a release before 0.8.0."""
    return SnapshotStore(store).meta(META_INITIAL) is None


class UserMachine(ServedMachine):
    """Applies log entries to a user's state machine, and stores its state."""

    code: Logged

    def __init__(
        self,
        store: StateStore,
        machine: OfUser,
        *,
        fresh: Fresh,
        journal_bytes_min: int = JOURNAL_BYTES_MIN,
        stagger: float = 1.0,
        has_callers: Callable[[], bool] = lambda: True,
    ) -> None:
        """Restore the state machine from the store.

        Args:
            store: Nobody else uses it from now on. The caller closes it.
            machine: Nobody else uses it from now on. Its state has no meaning.
            fresh: What it was at first.
            journal_bytes_min: See JOURNAL_BYTES_MIN.
            stagger: A snapshot is due at this share of the usual size of the journal.
            has_callers: Tells whether a `write` or `read` waits on this node. If not, no reply is copied.

        Raises:
            StartRefused: The state has a version that this code does not have.
            Exception: `restore` of the state machine raised it.
        """
        super().__init__(Meter(time.perf_counter))
        self._machine = machine
        self.kind: Final = type(machine)
        self.has_default_snapshot: Final = self.kind.snapshot is OfUser.snapshot
        self.fresh: Final = fresh
        self.dispatch: Final = Dispatch(machine, Methods(self.kind))
        self.changed: Callable[[], None] = lambda: None
        """Is called in the turn in which entries were applied, or the state was replaced."""
        self.give_up: Callable[[], None] = lambda: None
        """Is called if this node has begun with another state than its cluster."""
        self.keep_alive: Callable[[], None] = lambda: None
        """Is called between the steps of long work."""
        self.observe: Callable[[Command, int, int, bool], None] | None = None
        """Gets each command, its index and its time, and whether it is a write."""
        self.can_snapshot = True
        """The last snapshot has not failed."""
        self._activity = Activity()
        self._users = Users(Keyspace(MemoryStateStore()).users)
        self._users.compat = CURRENT
        self._has_callers = has_callers
        self._arithmetic = decimal.getcontext().copy()
        self._class_watch = ClassWatch(self.kind)
        self._has_newer_forms = is_declared(self.kind)
        self._journal_bytes_min = journal_bytes_min
        self._stagger = stagger
        self._journal: list[_Step] = []
        self._journal_bytes = 0
        self._journal_bytes_max = journal_bytes_min
        self._outcomes: list[bytes | None] = []  # Of the writes of the last entry.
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
        self._outcomes = []
        replies: list[Reply] = []
        done = 0
        for position, _, args in batch.reads:
            replies += self._write_all(index, time_ms, commands, done, position)
            replies.append(self._read(args, index, time_ms))
            done = position
        replies += self._write_all(index, time_ms, commands, done, len(commands))
        return replies

    def use_code(self, index: int, time_ms: int, code: bytes) -> None:
        self._outcomes = []
        logged, version = decode_logged(code), self.code.version
        if logged.number != self.code.number + 1:
            return
        first = version if self.code.number else logged.first_version
        if obstacle := self._obstacle(logged.version) or self._obstacle(first):
            raise CannotExecute(obstacle)
        if first != version and not self._has_checksum(logged.fresh):
            self._is_foreign = True
            self.give_up()
        elif logged.version > first:
            logged = self._upgrade(index, time_ms, first, logged)
        self.code = logged
        self._meta[META_CODE] = encode(logged)
        self.dispatch.use(logged)

    def checksum(self, replies: list[Reply], value: int) -> int:
        """Add the results of typed methods. Of other writes, only success or failure counts.

        Their replies are any objects, which may look different on each node.
        """
        if None in self._outcomes:
            return INCOMPARABLE
        return zlib.crc32(b"".join(self._outcomes), value)  # type: ignore[arg-type]

    def expire(self, index: int, time_ms: int) -> int:
        self._index = index
        return 0

    def run_is_full(self) -> bool:
        """The size of the commands bounds a run. It ends early only if the state is given up."""
        return self._is_foreign

    def commit(self, meta: Mapping[bytes, bytes]) -> Sequence[Effect]:
        self._meta.update(meta)
        if self._journal_bytes > self._stagger * self._journal_bytes_max and not self._try_snapshot():
            self._journal_bytes_max = 2 * self._journal_bytes
        self.changed()
        return ()

    @property
    def users(self) -> Users:
        """Return a table that stays empty, so there is only the user `default` of the configuration."""
        return self._users

    def is_disk_full(self, _node_id: int) -> bool:
        """Return False: a user's state machine does not know how full the disks are."""
        return False

    def use_level(self, level: int) -> None:
        self._has_newer_forms = at_level(level).stores_more_values or is_declared(self.kind)

    def want_effects(self, kinds: int) -> None:
        """Do nothing: a user's state machine has no effects."""

    def meta(self, key: bytes) -> bytes | None:
        value = self._meta.get(key)
        return self._snapshots.meta(key) if value is None else value

    def read(self, commands: Sequence[DatabaseCommand], log_time_ms: int, now_ms: int) -> list[Reply]:
        until = time.monotonic() + READS_S_MAX
        replies: list[Reply] = []
        for _, args in commands:
            replies.append(self._read(args, self._index, now_ms))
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
        self._open(state)
        self.changed()

    def digest(self) -> bytes:
        digest = blake2b(digest_size=16)
        for piece in self.pieces():
            digest.update(piece)
        return digest.digest()

    def pieces(self) -> Iterator[bytes]:
        """Yield a snapshot of the present state. Raises SnapshotFailed."""
        with self._keeping_alive():
            for piece in pieces_of(self._machine, newer=self._has_newer_forms):
                self.keep_alive()
                yield piece

    def foreign_names(self) -> frozenset[str]:
        """Return the attributes that the `__init__` of other code has set."""
        return (self._initial or frozenset()) - self.fresh.names

    # -- State ---------------------------------------------------------------------------------------

    def _keeping_alive(self) -> contextlib.AbstractContextManager[None]:
        return _setting(KEEP_ALIVE, self.keep_alive)

    def _open(self, store: StateStore) -> None:
        self._store = store
        self._snapshots = SnapshotStore(store)
        code, initial = self.meta(META_CODE), self.meta(META_INITIAL)
        self.code = decode_logged(code) if code else Logged()
        if obstacle := self._obstacle(self.code.version):  # Before `restore` sees what it does not know.
            raise StartRefused(obstacle)
        self.dispatch.use(self.code)
        self._initial = frozenset(msgspec.msgpack.decode(initial)) if initial else None
        self._is_foreign = False
        # The snapshot for undoing a command. None: the one in the store.
        self._base = None if self._snapshots.exists else self.fresh.pieces
        self.snapshot_bytes = 0
        """The size of the last snapshot."""
        self._restore()
        self._journal_bytes_max = max(self._journal_bytes_min, self.snapshot_bytes)
        self._index = load_applied(self)[0]

    def _obstacle(self, version: int) -> str:
        """Return why this code cannot work at a version, or ""."""
        name, own, oldest = self.kind.__name__, self.kind.__code_version__, self.kind.__oldest_version__
        if version > own:
            return (
                f"the cluster uses version {version} of the state machine, but {name} has version {own}. "
                "Start this node with the newer code"
            )
        if version < oldest:
            return (
                f"the state has version {version}, but {name} has oldest_version={oldest}. First run code "
                f"that has both on all nodes, and stop them with `stop` when they use version {oldest}"
            )
        return ""

    def _restore(self) -> None:
        machine = self._machine
        if self._base is not None:
            machine.restore(iter(self._base))
        else:
            if slots_of(self.kind):
                machine.restore(iter(self.fresh.pieces))  # Snapshots of earlier releases lack the slots.
            self._restore_stored()
            if added := self._added_names():
                machine.restore(iter(self.fresh.pieces))
                fresh = dict(vars(machine))
                values = {name: value for name, value in fresh.items() if name in added}
                self._restore_stored()
                if self.has_default_snapshot:
                    values = relinked(machine, values, fresh)
                vars(machine).update(values)
        take_defaults(machine)  # The user's `restore` may have removed them.

    def _restore_stored(self) -> None:
        def counted(piece: bytes) -> bytes:
            self.snapshot_bytes += len(piece)
            return piece

        self.snapshot_bytes = 0
        with self._keeping_alive(), _setting(UPGRADE_AHEAD, self.code.version < self.kind.__code_version__):
            self._machine.restore(map(counted, self._snapshots.pieces()))
        self.keep_alive()
        take_defaults(self._machine)

    def _added_names(self) -> set[str]:
        """Return the attributes that the snapshot lacks because they are new. A command may delete others."""
        missing = self.fresh.names - vars(self._machine).keys()
        if self._initial is None:  # An earlier release has written the snapshot.
            return {name for name in missing if not may_delete(self.kind, name)}
        return set(missing - self._initial)

    def _has_checksum(self, checksum: int) -> bool:
        try:
            return checksum_of(self.pieces()) == checksum
        except SnapshotFailed:
            return False

    def _write_snapshot(self) -> None:
        self._class_watch.check()
        self.keep_alive()
        self.can_snapshot = False
        initial = self.fresh.names | self.foreign_names().intersection(vars(self._machine))
        meta = {**self._meta, META_INITIAL: encode(sorted(initial))}
        self.snapshot_bytes = self._snapshots.write(self.pieces(), meta)
        self._journal_bytes_max = max(self._journal_bytes_min, self.snapshot_bytes)
        self.can_snapshot, self._initial = True, initial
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
        self.keep_alive()
        self._restore()
        while (stray := self._replay()) is not None:
            del self._journal[stray]
            self._restore()
        if 4 * self._journal_bytes > self.snapshot_bytes:  # Then a replay costs more than a snapshot.
            with contextlib.suppress(SnapshotFailed):  # `commit` and `flush` log it.
                self._base = list(self.pieces())
                self._clear_journal()

    def _replay(self) -> int | None:
        """Apply the journal. Stop at a refused command that is not refused again, and return its position."""
        for position, step in enumerate(self._journal):
            self.keep_alive()
            try:
                self._run(step.run, step.args, _context(step.entry, step.place, step.time_ms, step.version))
            except MemoryError:
                raise
            except Exception as error:
                if not step.is_refused:
                    raise NotDeterministic(
                        f"the machine is not deterministic: command {step.place} of log entry {step.entry} "
                        f"succeeded at first, but raises an exception when it is applied again: {error!r}"
                    ) from error
                if isinstance(error, CommandError):
                    continue
            if step.is_refused:
                return position
        return None

    # -- Commands ------------------------------------------------------------------------------------

    def _run(self, run: Run, args: Command, context: Context) -> tuple[Reply, bytes | None]:
        """Use the decimal context of the start. The event loop has that of whichever caller has woken it."""
        with decimal.localcontext(self._arithmetic):
            return run(args, context)

    def _upgrade(self, index: int, time_ms: int, version: int, logged: Logged) -> Logged:
        """Run the upgrades from `version` on. Return what the state has afterwards."""
        steps = sorted(
            (to, name) for name, to in marked(self.kind, UPGRADE).items() if version < to <= logged.version
        )

        def run(_args: Command, context: Context) -> tuple[None, bytes]:
            for context.version, name in steps:
                getattr(self._machine, name)(context)
            return None, RETURNED

        try:
            self._run(run, [], _context(index, 0, time_ms, version))
        except MemoryError:
            raise
        except Exception:
            _log.exception(
                "the upgrade to version %d raised an exception, and is undone. The cluster stays at version "
                "%d. It tries again when all members have restarted",
                logged.version,
                version,
            )
            self._undo()
            self._outcomes.append(REFUSED)
            return replace(logged, version=version)
        self._journal.append(_Step(run, [], index, 0, time_ms, version, False))
        self._journal_bytes += self.snapshot_bytes // 2 + COMMAND_OVERHEAD_BYTES  # It may touch everything.
        _log.info("the cluster uses version %d of the state machine", logged.version)
        return replace(logged, tried_by=[])

    def _write_all(
        self, index: int, time_ms: int, commands: Sequence[Command], start: int, end: int
    ) -> list[Reply]:
        """Execute commands[start:end]."""
        return [self._write(index, place, time_ms, commands[place]) for place in range(start, end)]

    def _write(self, index: int, place: int, time_ms: int, args: Command) -> Reply:
        if self.observe is not None:
            self.observe(args, index, time_ms, True)
        version = self.code.version
        try:
            run = self.dispatch.find(args, is_write=True)
        except (ReplyError, CommandError) as error:
            self._outcomes.append(REFUSED)
            return ReplyError(error.code, error.text)
        try:
            reply, outcome = self._run(run, args, _context(index, place, time_ms, version))
        except CommandError as error:
            reply, outcome = self._refusal(args, error, is_write=True), REFUSED
        except CannotExecute:
            raise
        except MemoryError as error:  # It cannot count as a failed command: other nodes may execute it.
            raise MemoryError(
                f"command {place} of log entry {index} needs more memory than this node has. Give it more. "
                "If no node can execute the command, start all with code that raises CommandError for it"
            ) from error
        except Exception as error:
            _log.warning(
                "command %d of log entry %d raised an exception, and its changes are undone",
                place,
                index,
                exc_info=True,
            )
            self._undo()
            self._outcomes.append(REFUSED)
            return _unexpected(error)
        self._outcomes.append(outcome)
        self._journal.append(_Step(run, args, index, place, time_ms, version, outcome is REFUSED))
        self._journal_bytes += sum(map(len, args)) + COMMAND_OVERHEAD_BYTES
        return reply if args[0] or outcome is REFUSED else self._copy(reply)

    def _read(self, args: Command, index: int, time_ms: int) -> Reply:
        if self.observe is not None:
            self.observe(args, index, time_ms, False)
        try:
            run = self.dispatch.find(args, is_write=False)
        except (ReplyError, CommandError) as error:
            return ReplyError(error.code, error.text)
        try:
            reply: Reply = self._run(run, args, Context(index, time_ms, None, self.code.version))[0]
        except CommandError as error:
            return self._refusal(args, error, is_write=False)
        except Exception as error:
            _log.warning("a read raised an exception", exc_info=True)
            return _unexpected(error)
        return reply if args[0] else self._copy(reply)

    def _refusal(self, args: Command, error: CommandError, *, is_write: bool) -> Reply:
        if self.dispatch.is_typed(args, is_write=is_write):
            return REFUSED + flattened(error, self.kind)
        # A subclass may not have called `__init__`.
        return ReplyError(getattr(error, "code", "ERR"), getattr(error, "text", str(error)))

    def _copy(self, reply: Reply) -> Reply:
        """Return the reply for a caller of `write` or `read`. All others are copies already."""
        if not self._has_callers():
            return reply
        try:
            return copy_of(reply, self.kind)
        except MemoryError:
            raise
        except Exception:
            # The command has succeeded on all nodes, so this must not become its error.
            _log.warning("a reply cannot be copied, so its caller must not change it", exc_info=True)
            return reply


def pieces_of(machine: OfUser, *, newer: bool = True) -> Iterator[bytes]:
    """Yield the pieces of a state machine's snapshot. Its exceptions become SnapshotFailed."""
    try:
        with _setting(NEWER_FORMS, newer), without_unchanged_defaults(machine):
            for piece in machine.snapshot():
                if not isinstance(piece, bytes):
                    raise TypeError(f"snapshot() yields a {type(piece).__name__} instead of bytes")
                yield piece
    except MemoryError:
        raise
    except Exception as error:
        raise SnapshotFailed(f"the machine could not create a snapshot: {error!r}") from error


@contextlib.contextmanager
def _setting[T](variable: ContextVar[T], value: T) -> Iterator[None]:
    before = variable.get()
    variable.set(value)
    try:
        yield
    finally:
        variable.set(before)


def checksum_of(pieces: Iterator[bytes] | Sequence[bytes]) -> int:
    return zlib.crc32(b"".join(pieces))


def _context(index: int, place: int, time_ms: int, version: int) -> Context:
    return Context(index, time_ms, index << PLACE_BITS | place, version)


def _unexpected(error: Exception) -> ReplyError:
    """Return the error reply for an exception that is not a CommandError."""
    return ReplyError("ERR", f"{type(error).__name__}: {error}")
