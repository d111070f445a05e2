"""Runs commands on the keyspace. `Executor.call` is the only caller of a command's function.

It checks the access, charges the budget, runs the function, undoes a failure and counts the call. Log
entries, turns of reads, transactions, scripts, RAFT.IF and RAFT.ONCE are loops around it. There is one fast
path, `_call_series`: consecutive calls of a command with a series function run as one.

A command that raises an exception changes nothing. A ReplyError is its reply. Any other exception is a
defect, and becomes an error reply too, because every node raises it. An exception that concerns this node
alone (disk, memory, stack) is not caught, so the node stops before it commits the entry.

If a nested command fails, only its own changes are undone. If it reaches a limit (`budget.py`), the client's
whole command is undone. It then fails, or leaves no trace and runs again in a worker. An entry stops at its
budget, and the proposer resubmits the remaining commands. Every other refusal that Redis does not have
(`ReplyError.refuses_whole`), and a defect, fails the client's whole command too.

The keyspace can change only while the writes of an entry run, and while expired keys are removed. At any
other time a change raises ReadOnly before it happens.
"""

import random
from collections.abc import Callable, Sequence
from enum import Enum
from typing import Final
from zlib import crc32

from respraft.byte_strings import total_length
from respraft.compat import Compat
from respraft.costs import CHECKED_BYTES_PER_STEP
from respraft.engine.access import Rejection, admit, admits_series, misplaced_transaction
from respraft.engine.acl.rules import User
from respraft.engine.budget import NeedsWorker
from respraft.engine.calls import Calls, by_columns
from respraft.engine.catalog.definition import (
    CALLS,
    INTERNAL,
    NO_SCRIPT,
    READONLY,
    UNMETERED,
    Args,
    Definition,
    Kind,
)
from respraft.engine.command_stats import Meter
from respraft.engine.context import CannotUndo, Context, ExpiryAhead
from respraft.engine.disk_full import NO_ROOM, full_node, no_room
from respraft.engine.effects import DENIALS
from respraft.engine.ledger import UNRUN, Ledger
from respraft.engine.long.entry_reads import EntryReads
from respraft.engine.long.sliced_reads import COLD_PAGES_MAX, Resumed, Unfinished, interrupted
from respraft.engine.long.suspect_entries import Tracer
from respraft.engine.multi import (
    ARGUMENTS_MAX,
    COMMANDS_MAX,
    WITH_TIME,
    decode_transaction,
    first_arguments,
    is_larger,
    is_slow_to_decode,
    work_of,
)
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.outcomes import NeedsLog, Observed, Outcome
from respraft.engine.quarantine import Quarantine, keys_in, kind_of, name_of
from respraft.engine.read_quarantine import IN_SERIES, ReadQuarantine
from respraft.engine.resolver import CommandResolver, refusing
from respraft.engine.revisions import have_changed
from respraft.engine.scripts.commands import time_reply
from respraft.engine.scripts.scripting import CommandRunner, NeedsLogEntry, Scripting
from respraft.engine.scripts.subscriber_counts import EntryCounts
from respraft.engine.slot_check import BEHIND_SHELVED, DEPTH_MAX, SHELVED, NestedShelved
from respraft.keyspace.keyspace import Expired, Keyspace
from respraft.keyspace.revision_clock import PLACE_BITS
from respraft.keyspace.rows.budget import OverBudget
from respraft.keyspace.rows.ordered_map import FORGOTTEN
from respraft.replica.columns import UNIFORM_MIN
from respraft.replica.stamp import Span
from respraft.replica.state_machine import ContinueLater, Pipeline, TooLong
from respraft.resp.earlier_double import with_earlier_doubles
from respraft.resp.errors import ReplyError, Shelved, not_allowed_inside, unknown_command
from respraft.resp.replies import NULL_ARRAY, Reply, encode_strings, is_error
from respraft.storage.disk_waits import SliceEnded
from respraft.storage.interface import StorageFailed

JOURNAL_MAX: Final = 10_000
"""A worker forgets a longer journal between two nested commands (`Executor.on_forget`)."""

_FEW_ARGUMENTS: Final = 10_000
"""Less than each limit for the arguments of a read or write."""

_NO_REPLIES: Final = (
    StorageFailed,
    OSError,
    MemoryError,
    RecursionError,
    ExpiryAhead,
    Unfinished,
    SliceEnded,
    CannotUndo,
)
"""Exceptions that must not become replies: failures of this node, and reads that cannot end now."""

READS_TOO_LONG: Final = ReplyError(
    "BUSY",
    "the reads in this pipeline are too long together. Send this read again, in a pipeline without writes",
)


class Caller(Enum):
    """Who has asked for a command. All but CLIENT make it a nested command."""

    CLIENT = 0
    TRANSACTION = 1
    SCRIPT = 2
    WRAPPER = 3  # RAFT.IF or RAFT.ONCE.


# A constant is found sooner than a member in its enum.
_CLIENT: Final = Caller.CLIENT
_MULTI: Final = Caller.TRANSACTION
_SCRIPT: Final = Caller.SCRIPT
_WRAPPER: Final = Caller.WRAPPER


class CallingContext(Context):
    """The context as the commands see it that run scripts or other commands."""

    def __init__(self, keyspace: Keyspace, rng: random.Random, meter: Meter, executor: Executor) -> None:
        super().__init__(keyspace, rng, meter.large, meter.lookups)
        self.executor: Final = executor


class Executor(CommandRunner):
    """Runs commands on the databases of one keyspace."""

    def __init__(
        self,
        keyspace: Keyspace,
        lookup: Callable[[bytes], Definition | None],
        rng: random.Random,
        meter: Meter,
        read_quarantine: ReadQuarantine | None = None,
    ) -> None:
        """Make the keyspace read-only until the first entry.

        Args:
            keyspace: The commands work on it.
            lookup: Returns the definition of a command. Names come as clients spelled them.
            rng: Randomness for reads (RANDOMKEY). Writes draw from the log.
            meter: Counts the commands.
            read_quarantine: That of the previous executor of this node.
        """
        keyspace.allow_writes(allowed=False)
        self._keyspace: Final = keyspace
        self._meter: Final = meter
        self._has_shelved = False  # A write of this entry waits for a move.
        self._ledger: Ledger | None = None  # Of an entry with stamps.
        self._number_before = 0  # `Keyspace.number` before the client's command.
        self.on_forget: Callable[[], None] | None = None
        """If a worker sets this, a long journal is forgotten, and then this is called. A write that must be
        undone after all raises CannotUndo."""
        self.tracer: Tracer | None = None
        """The worker of a suspect entry sets this."""
        self.quarantine: Quarantine | None = None
        """Set it with `use_quarantine`. None: nothing has ever failed."""
        self._underway: Final = meter.activity.underway
        self.read_quarantine: Final = read_quarantine or ReadQuarantine(
            self._underway, meter.clock_s, keyspace.settings
        )
        self.read_quarantine.use_settings(keyspace.settings)
        self._transaction: Final = Definition(
            name=TRANSACTION,
            arity=2,
            kind=Kind.WRITE,
            flags=NO_SCRIPT | INTERNAL,
            function=self._run_transaction,
        )
        self._index = 0  # Of the entry that is being applied.
        self.left_reads: EntryReads | None = None
        """The reads of the last entry, if they were too much work. The caller takes them."""
        self.context: Final[Context] = CallingContext(keyspace, rng, meter, self)
        self.budget: Final = self.context.budget
        self.resolver: Final = CommandResolver(lookup, keyspace.users, self._transaction)
        self._find: Final = self.resolver.for_keys
        self.scripting: Final = Scripting(self.context, self.resolver, self, meter)

    def use_compat(self, compat: Compat) -> None:
        """Run the next commands with these switches."""
        self.context.compat = self.budget.compat = self.resolver.users.compat = compat
        self._keyspace.removals.active = compat.exact_revisions
        self._keyspace.removals.is_exact = compat.exact_watch
        self._keyspace.revisions.follows_time = compat.revisions_follow_time
        self._keyspace.settings.listpacks = compat.listpacks
        self._keyspace.upkeep.compat = compat

    def use_quarantine(self, quarantine: Quarantine) -> None:
        """Keep the commands of a quarantine off this executor. Call this again when it has changed."""
        self.quarantine = quarantine if quarantine.last_ms else None
        self._keyspace.upkeep.is_in_quarantine = quarantine.has_document if quarantine.last_ms else None

    # One command.

    def call(self, definition: Definition, args: Args, caller: Caller) -> Reply:
        """Run a command as `resolver.user`, in the selected database. Return its reply or its error.

        Raises:
            ReplyError: A nested command has reached a limit, so the client's command must fail.
            NestedShelved: A nested command must wait for a move, so the client's command must.
            NeedsWorker: A first try has reached a limit. The client's command is undone.
            CannotUndo: See `on_forget`.
            ExpiryAhead, NeedsLogEntry, SliceEnded, Unfinished: A read cannot end in this turn.
        """
        context, slots, user = self.context, self._keyspace.slots, self.resolver.user
        if self.tracer is not None:
            if caller is _SCRIPT:
                self.tracer.script_call()
            else:
                self.tracer.command(definition, args, context.revision)
        quarantine, rejection = self.quarantine, None
        if quarantine is None or not quarantine.has_command(definition, args, context.now_ms):
            quarantine = None
            rejection = admit(
                user,
                definition,
                args,
                caller is _MULTI,
                slots,
                self._find,
                context.is_write,
                context.database,
            )
        if rejection is not None and rejection.error is SHELVED and caller is not _CLIENT:
            raise NestedShelved
        refusal = None
        if caller is _SCRIPT:
            refusal = self.scripting.check_call(definition, args, rejection)
        elif caller is _WRAPPER:
            refusal = self._check_wrapped(definition, rejection)
        elif rejection is not None:  # It is charged and counted as a call that fails.
            definition = refusing(definition, rejection.error)
        elif caller is _MULTI and definition.flags & (READONLY | CALLS) == READONLY:
            self.scripting.note_read(definition, args)
        if refusal is not None:
            return refusal
        function = definition.function
        assert function is not None, "`CommandResolver` returns only commands with a function"
        keyspace = self._keyspace
        keyspace.marks.append(len(keyspace.journal))
        try:
            self._begin(definition, args, caller)
            if quarantine is not None:
                raise quarantine.stop(definition, args, context.now_ms, self.budget)
            if not context.is_write:
                self._begin_read(definition, args, caller)
            reply: Reply = function(context, args)
            self.budget.charge_reply(reply)
            if (
                definition.is_destructive
                and context.effects.wanted & DENIALS
                and not isinstance(reply, ReplyError)
            ):
                self.scripting.observe().destroy(definition.name, args, context.database, self._index)
            if not context.compat.redis_7_4:
                reply = with_earlier_doubles(reply)
        except NeedsLogEntry:
            self.budget.charge_reply(None)  # The turn pays for the script's work, but there is no reply.
            self._end(definition, args, caller, None)
            raise
        except _NO_REPLIES:
            self._meter.retract()
            raise
        except Exception as error:
            reply = self._fail(definition, error, caller)
        finally:
            keyspace.marks.pop()
        self._end(definition, args, caller, reply)
        return reply

    def _check_wrapped(self, definition: Definition, rejection: Rejection | None) -> ReplyError | None:
        """Return the error for a command that RAFT.IF and RAFT.ONCE may not run."""
        if rejection is not None:
            if self.context.effects.wanted & DENIALS and rejection.denial is not None:
                self.scripting.observe().deny(rejection.denial, definition.name, in_script=False)
            return rejection.error
        if definition.flags & NO_SCRIPT:
            return (
                None
                if definition.flags & CALLS and self.context.wrappers <= DEPTH_MAX
                else not_allowed_inside()
            )
        return None

    def _begin(self, definition: Definition, args: Args, caller: Caller) -> None:
        """Show the command to the watchdog, and open its budget."""
        budget = self.budget
        if caller is _CLIENT:
            self._meter.activity.command(definition.name)
            self.scripting.begin_command()
            self._number_before = self._keyspace.number
            is_transaction = definition is self._transaction
            if is_transaction and len(args) > 1 and self.context.compat.long_commands:
                # Only its commands name its user.
                self.resolver.user = self.resolver.sender_of(first_arguments(args))
            budget.may_be_long = self._allows_long_commands() or definition.name == b"UPKEEP"
            if self.context.is_write:
                budget.begin_write(is_transaction=is_transaction, returns_data=definition.returns_data)
            else:
                budget.begin_read(
                    is_script=definition.flags & CALLS != 0, returns_data=definition.returns_data
                )
            if not budget.may_be_long and not definition.flags & INTERNAL:
                budget.limit_single_steps()
        elif not definition.flags & UNMETERED:
            self._meter.activity.call(definition.name)
            if self.on_forget is not None and len(self._keyspace.journal) > JOURNAL_MAX:
                self._keyspace.forget_journal()
                self.on_forget()
            budget.begin_nested(definition.work_of(args), returns_data=definition.returns_data)
            if caller is _SCRIPT and budget.counts_rows:  # Its arguments are copies that no client has sent.
                budget.touch(total_length(args))
        if len(args) > _FEW_ARGUMENTS:
            self._check_arguments(definition, args)

    def _begin_read(self, definition: Definition, args: Args, caller: Caller) -> None:
        """Stop a read that is in quarantine. Note any other for the next start, in case it ends this node."""
        quarantine = self.read_quarantine
        if quarantine.is_active and quarantine.has_command(
            definition, args, may_be_long=self.budget.may_be_long
        ):
            raise quarantine.stop(definition, args, self.budget)
        if caller is _SCRIPT:
            return
        if definition.keys.first == 1 and len(args) > 1:  # The same as below, but faster.
            self._underway.begin_read(definition.name, crc32(args[1]))
        else:
            self._underway.begin_read(
                kind_of(definition, args).encode("latin-1"), keys_in(definition, args)[0]
            )

    def _check_arguments(self, definition: Definition, args: Args) -> None:
        """Send a command with very many arguments to a worker before it looks at them, or refuse it."""
        if not definition.may_exceed or self.budget.is_unlimited:
            return
        if len(args) > definition.args_max or (
            self.budget.is_first_try and len(args) > 2 * self.budget.work_max
        ):
            raise self.budget.too_much(definition.refuse_length(len(args)))

    def _allows_long_commands(self) -> bool:
        user = self.resolver.user
        if user is not None and user.denies_long:
            return False
        return self.context.compat.long_commands and self._keyspace.settings.long_command_timeout > 0

    def _end(self, definition: Definition, args: Args, caller: Caller, reply: Reply) -> None:
        """Count the call, and charge the entry or the turn. `Meter.count` times calls of clients later."""
        meter = self._meter
        counted = self.resolver.named(args) if definition is NO_ROOM else definition
        if caller is _CLIENT:
            self._keyspace.journal.clear()
            if is_error(reply) and isinstance(reply, Shelved):  # Its connection resends or counts it.
                meter.take_back(counted)
            else:
                meter.count_failure(counted, reply)
            if meter.has_tentative:
                meter.settle()
            if self.context.is_write:
                weight = definition.work_of(args)
                is_heavy = self.budget.end_write(weight, has_series=definition.series is not None)
            else:
                is_heavy = self.budget.end_read()
            if is_heavy:
                meter.heavy.append(args)
        elif caller is _MULTI:
            meter.count_nested_failure(counted, reply)
            self.budget.keep_reply()
        elif caller is _SCRIPT and not definition.flags & UNMETERED:
            meter.count_script_call(counted, reply)

    def _fail(self, definition: Definition, error: Exception, caller: Caller) -> ReplyError:
        """Undo a command that has raised an exception. Return its reply, or raise if its caller must fail."""
        budget, keyspace = self.budget, self._keyspace
        if isinstance(error, OverBudget):
            error = budget.over_rows(error.args[0])
        if caller is not _CLIENT and self.context.compat.refuses_whole and not budget.is_exhausted:
            if not isinstance(error, (ReplyError, NestedShelved)):
                error = self._internal_error(definition, error)
            budget.is_refused = isinstance(error, ReplyError) and error.refuses_whole
        if keyspace.marks[-1] == FORGOTTEN:
            if caller is not _CLIENT and (self.context.wrappers or not budget.is_exhausted):
                raise CannotUndo(None)  # A caller may go on.
            raise CannotUndo(self._reply_to_failure(definition, error, caller))
        self.context.undo(keyspace.marks[-1])
        if caller is _CLIENT and budget.may_be_long:
            keyspace.number = self._number_before
            if budget.needs_worker:
                self._retract()
                raise NeedsWorker from None
        return self._reply_to_failure(definition, error, caller)

    def _retract(self) -> None:
        """End a client's command that will run again. Its entry or turn pays for the time."""
        if self.context.is_write:
            self.budget.end_write(0, has_series=False)
        else:
            self.budget.end_read()
        self.scripting.retract()
        self._meter.retract()

    def _reply_to_failure(self, definition: Definition, error: Exception, caller: Caller) -> ReplyError:
        """Return the reply for an exception, the same on every node. Raise it if the caller must fail."""
        if caller is not _CLIENT and self.budget.is_exhausted:
            raise error
        if isinstance(error, NestedShelved):
            if caller is not _CLIENT:
                raise error
            error = SHELVED
        reply = error.caught() if isinstance(error, ReplyError) else self._internal_error(definition, error)
        self.budget.charge_error(reply)
        return reply

    def _internal_error(self, definition: Definition, error: Exception) -> ReplyError:
        """Count a defect, and return its reply."""
        self._meter.count_internal_error(f"the command {definition.name.decode()}", error)
        text = f"internal error ({type(error).__name__}); nothing was changed"
        return ReplyError("ERR", text, refuses_whole=True)

    # The next commands of a list.

    def _call_next(self, calls: Calls, start: int, end: int, caller: Caller, outcomes: list[Outcome]) -> int:
        """Run the command at `start`, or a series that begins there. Return the position after what has run.

        Args:
            calls: The commands.
            start: The position of the next one.
            end: No series goes beyond this position.
            caller: Who has asked for them.
            outcomes: Gets one item for each command that has run.
        """
        context = self.context
        database = calls.databases[start] if calls.databases else 0
        if database != context.database:
            context.use(database)
        stop = calls.series_end(start, end)
        if stop - start >= UNIFORM_MIN:
            replies = self._call_series(calls, start, stop, caller)
            if replies:
                outcomes += replies
                return start + len(replies)
        self.resolver.user = calls.users[start] if calls.users else None
        definition, args = calls.definitions[start], calls.rows()[start]
        if caller is _CLIENT:
            outcomes.append(self._call_for_client(definition, args))
        else:
            outcomes.append(self.call(definition, args, caller))
        return start + 1

    def _call_series(self, calls: Calls, start: int, end: int, caller: Caller) -> list[Reply]:
        """Run a series if all its calls are allowed. Return the replies of the first calls, perhaps none."""
        context, definition = self.context, calls.definitions[start]
        series = definition.series
        assert series is not None, "`Calls` forms series only of such commands"
        replies: list[Reply] = []
        columns = calls.columns(start, end)
        indexes = context.data.indexes if context.is_write else None  # Their work must be charged.
        if self.tracer is not None:
            self.tracer.series(definition, columns[0], context.revision)
        is_free = self.quarantine is None or not self.quarantine.has(name_of(definition), context.now_ms)
        if not context.is_write:
            self._underway.begin_read(definition.name + IN_SERIES, 0)
            if self.read_quarantine.is_active and not self.read_quarantine.allows_series(definition):
                is_free = False
        is_admitted = is_free and admits_series(
            calls.users[start:end], definition, columns, self._keyspace.slots, context.database
        )
        if is_admitted and (indexes is None or not indexes.has_documents(columns[0])):
            if caller is _CLIENT:
                self._meter.activity.command(definition.name)
            context.revision_step = int(caller is _CLIENT)
            replies = series(context, columns)
            if caller is _CLIENT:
                self._keyspace.journal.clear()
        if len(replies) < end - start:
            calls.dissolve_series(end)
            if context.is_write:
                context.data.prefetch([args[1] for args in calls.rows()[start + len(replies) : end]])
        return replies

    def _call_for_client(self, definition: Definition, args: Args) -> Outcome:
        context = self.context
        try:
            reply = self.call(definition, args, _CLIENT)
        except NeedsLogEntry:
            return NeedsLog(args)
        if not context.is_write and definition is not self._transaction:
            reply = encode_strings(reply)
        if reply is SHELVED:
            self._has_shelved |= context.is_write
            return reply
        observations = self.scripting.observations
        return reply if observations is None else Observed(reply, observations)

    # A log entry.

    def apply(
        self,
        index: int,
        time_ms: int,
        commands: Sequence[Args],
        databases: Sequence[int],
        reads: Sequence[tuple[int, int, Args]],
        pipelines: Sequence[Pipeline] = (),
        spans: Sequence[Span] = (),
        counts: bytes = b"",
    ) -> list[Outcome]:
        """Run the writes of a committed entry, and this node's reads between them (`Machine.apply`)."""
        self._index = index
        assert len(commands) < 1 << PLACE_BITS, "a revision has room for the position"
        context, keyspace, resolver = self.context, self._keyspace, self.resolver
        context.now_ms = context.log_time_ms = time_ms
        context.subscriber_counts = EntryCounts(counts) if counts else None
        first, self._has_shelved = keyspace.revisions.for_writes(index, time_ms, len(commands)), False
        resolver.is_disk_full = full_node(keyspace.shortages, time_ms) is not None
        resolver.is_disk_critical = (
            resolver.is_disk_full and full_node(keyspace.shortages, time_ms, critical=True) is not None
        )
        self.budget.shared.begin_entry(context.compat)
        self.scripting.writes_checksum = 0
        writes = resolver.resolve(commands, databases)
        if len(commands) > UNIFORM_MIN * len(reads):  # More reads would cut the series too small.
            writes.form_series()
        writes.prefetch(keyspace.databases)
        outcomes: list[Outcome] = []
        self._ledger = ledger = Ledger(keyspace, spans, len(commands), time_ms) if spans else None
        done, end = 0, len(commands)
        if reads:
            between = resolver.resolve([read[2] for read in reads], [read[1] for read in reads])
            between.prefetch(keyspace.databases)
            for place, read in enumerate(reads):
                done = self._run_writes(writes, first, done, read[0], outcomes)
                if done < read[0]:
                    end = done
                    break
                left = self.left_reads
                must_follow = left is not None and left.has_left_some_before(place)
                may_try = self.budget.shared.entry_allows_read() and not must_follow
                if may_try and self._try_read(between, place, outcomes):
                    continue
                is_long = may_try and left is None
                if left is None:
                    left = self.left_reads = EntryReads(keyspace, writes, between, reads, pipelines)
                self._leave_read(left, place, outcomes, is_long=is_long)
        self._run_writes(writes, first, done, end, outcomes)
        if ledger is not None:
            self._ledger = None
            ledger.close()
        return outcomes

    def _run_writes(self, calls: Calls, revision: int, start: int, end: int, outcomes: list[Outcome]) -> int:
        """Run some writes of an entry, whose first write has this revision.

        Returns:
            The position after the last write that has run: less than `end` if the entry ends early.
        """
        context, position = self.context, start
        context.allow_writes(allowed=True)
        try:
            while position < end and self.budget.shared.entry_allows_write():
                context.revision = revision + position
                definition = calls.definitions[position]
                if self._has_shelved and (definition is self._transaction or not definition.flags & INTERNAL):
                    outcomes.append(BEHIND_SHELVED)
                    position += 1
                elif self._ledger is not None:
                    position = self._call_stamped(self._ledger, calls, position, end, outcomes)
                else:
                    position = self._call_next(calls, position, end, _CLIENT, outcomes)
        except NeedsWorker:
            outcomes.append(TooLong())
        finally:
            context.allow_writes(allowed=False)
        return position

    def _call_stamped(
        self, ledger: Ledger, calls: Calls, start: int, end: int, outcomes: list[Outcome]
    ) -> int:
        """Do what `_call_next` does, in an entry with commands of proxied connections."""
        definition, refusal = calls.definitions[start], ledger.refusal_at(start)
        if refusal is not None:
            self._meter.take_back(definition)
            outcomes.append(refusal)
            return start + 1
        if definition.kind is not Kind.WRITE and ledger.covers(start):
            outcomes.append(self._call_logged_read(calls, start))
            ledger.note(start, outcomes[-1], is_transaction=False, is_read=True)
            return start + 1
        stop = self._call_next(calls, start, ledger.series_end(start, end), _CLIENT, outcomes)
        for position in range(start, stop):
            ledger.note(position, outcomes[position - stop], is_transaction=definition is self._transaction)
        return stop

    def _call_logged_read(self, calls: Calls, position: int) -> Outcome:
        """Run a read that a later write has brought into the log. Leave one at a limit to its own node.

        It is in no series, because the series of a read charges the turn, which differs between nodes.
        """
        outcomes: list[Outcome] = []
        self._meter.lookups.begin()
        try:
            self._call_next(calls, position, position + 1, _CLIENT, outcomes)
        except NeedsWorker:
            outcomes.clear()
        if not outcomes or self.budget.is_exhausted:
            self._meter.take_back(calls.definitions[position])
            return UNRUN
        self._meter.lookups.end()
        return outcomes[0]

    def _try_read(self, calls: Calls, place: int, outcomes: list[Outcome]) -> bool:
        """Run a read of an entry. Return False if it needs a worker."""
        self._meter.lookups.begin()
        has_run = True
        try:
            self._call_next(calls, place, place + 1, _CLIENT, outcomes)
            self._meter.lookups.end()
        except NeedsWorker:
            has_run = False
        except StorageFailed:  # The read is not at fault.
            self._underway.end_read()
            raise
        self._underway.end_read()
        return has_run

    def _leave_read(self, left: EntryReads, place: int, outcomes: list[Outcome], *, is_long: bool) -> None:
        """Leave a read of an entry to a later turn or a worker. `is_long`: see `give_to_worker`."""
        left.go_to(place)
        only_fails = not left.reads.definitions[place].name and not left.is_postponed
        if only_fails and self._try_read(left.reads, place, outcomes):
            return
        outcomes.append(READS_TOO_LONG)  # The caller replaces it, unless the read can run nowhere.
        self.resolver.user = left.reads.users[place] if left.reads.users else None
        if not left.postpone(place) and self._allows_long_commands():
            left.give_to_worker(place, is_long=is_long)

    def repeat(self, args: Args, database: int, user: User | None, revision: int) -> Outcome:
        """Run one command in a worker: a write with this revision, or a read if that is 0."""
        context = self.context
        context.use(database)
        context.allow_writes(allowed=revision != 0)
        context.revision = revision
        self.resolver.user = user
        self._meter.lookups.begin()
        outcome = self._call_for_client(self.resolver.definition(args), args)
        self._meter.lookups.end()
        return outcome

    def expire(self, index: int, time_ms: int, keys_max: int) -> int:
        """Delete up to `keys_max` expired keys and hash fields, after the commands of an entry. Then build a
        part of a search index.

        Returns:
            How many keys were deleted or changed.
        """
        revision = self._keyspace.revisions.for_expiry(index, time_ms)  # Always: `due_ms` differs by node.
        if 0 < self._keyspace.connections.due_ms <= time_ms:
            self._keyspace.expire_connections(time_ms, revision)
        due_ms = self._keyspace.next_upkeep()
        if due_ms is None or due_ms > time_ms:
            return 0
        self._keyspace.upkeep.now_ms = time_ms
        self._keyspace.allow_writes(allowed=True)
        try:
            expired = self._keyspace.expire(time_ms, revision, keys_max)
            self._keyspace.build_indexes(keys_max)
        finally:
            self._keyspace.allow_writes(allowed=False)
        return self.report_expired(expired, revision)

    def report_expired(self, expired: list[Expired], revision: int) -> int:
        """Collect the effects of a round of expiry. Return how many keys it has deleted or changed."""
        if self.context.effects.wanted:
            slots = self._keyspace.slots
            is_given = slots is not None and slots.has_strays  # Their new group tells of such keys.
            self.context.effects.add_expired(expired, revision, slots.serves if slots and is_given else None)
        count = 0
        for part in expired:
            count += len(part.keys) + len(part.hashes)
            for fields in part.fields:
                self._meter.expired_fields += fields
        return count

    # A turn of reads.

    def read(
        self, commands: Sequence[Args], databases: Sequence[int], log_time_ms: int, now_ms: int
    ) -> list[Outcome] | None:
        """Run reads until the budget of the turn is used up, or one needs more turns or a worker."""
        context = self.context
        context.now_ms, context.log_time_ms = now_ms, log_time_ms
        calls = self.resolver.resolve(commands, databases)
        calls.form_series()
        calls.prefetch(self._keyspace.databases)
        outcomes: list[Outcome] = []
        position, count = 0, len(commands)
        lookups = self._meter.lookups
        found = missing = 0
        self.budget.shared.begin_turn()
        if self.read_quarantine.is_active:
            self.read_quarantine.begin_turn()
        context.may_pause = True
        try:
            while position < count and self.budget.shared.turn_allows_read():
                found, missing = lookups.found, lookups.missing
                position = self._read_next(calls, position, count, outcomes)
                if self._keyspace.disk_waits.is_spent:
                    break
        except Unfinished as unfinished:
            outcomes.append(ContinueLater(unfinished.in_place_of(commands[position])))
        except NeedsWorker:
            lookups.found, lookups.missing = found, missing  # The worker counts its keys.
            outcomes.append(TooLong())
        except ExpiryAhead:
            return None
        finally:
            context.may_pause = False
            self.budget.shared.end_turn()
        return outcomes

    def _read_next(self, calls: Calls, start: int, end: int, outcomes: list[Outcome]) -> int:
        """Do what `_call_next` does. Raise Unfinished if the read waits too long for the disk."""
        if calls.definitions[start].series is not None:  # Each call has one key, which was read ahead.
            return self._call_next(calls, start, end, _CLIENT, outcomes)
        context, waits, args = self.context, self._keyspace.disk_waits, calls.rows()[start]
        draws, pages, lookups = context.own_draws, waits.pages, context.lookups
        found, missing = lookups.found, lookups.missing
        waits.interrupts = True
        if isinstance(args, Resumed) and args.cold_pages:
            waits.interrupts = args.cold_pages < COLD_PAGES_MAX
            context.own_draws = random.Random(args.seed)
        try:
            return self._call_next(calls, start, end, _CLIENT, outcomes)
        except SliceEnded:
            lookups.found, lookups.missing = found, missing
            raise interrupted(args, waits.pages - pages, draws) from None
        finally:
            waits.interrupts, context.own_draws = False, draws

    # Nested commands.

    def _run_transaction(self, context: Context, args: Args) -> Reply:
        """Return the replies of the commands between MULTI and EXEC, or nil if a watched key has changed."""
        if context.compat.long_commands and not self.budget.is_unlimited:
            self._check_size(args)
            self.budget.spend(len(args[1]) // CHECKED_BYTES_PER_STEP, as_steps=True)
        commands, databases, watched = decode_transaction(args)
        if (slots := self._keyspace.slots) is not None:
            error = misplaced_transaction(
                slots, commands, [each.key for each in watched], self._find, context.is_write
            )
            if error is not None:
                raise error
        if watched and (changed := have_changed(context, watched)) is not False:
            self._meter.watch_fallbacks += changed is None
            return NULL_ARRAY
        uniform = by_columns(commands)
        self._meter.begin_transaction(uniform)
        context.budget.spend(work_of(commands))
        calls = self.resolver.resolve(uniform, databases, in_transaction=True)
        # A series cannot be undone. So it must be the whole transaction, which then cannot fail.
        if calls.is_uniform_write() and self.budget.fits_entry(len(args[1])):
            calls.form_series()
        calls.prefetch(self._keyspace.databases)
        replies: list[Outcome] = []
        position, count = 0, len(commands)
        context.in_transaction = True
        try:
            if self.resolver.is_disk_full and context.compat.refuses_whole:
                self._check_room(calls)
            while position < count:
                if position >= calls.fetched:
                    calls.prefetch(self._keyspace.databases, position)
                position = self._call_next(calls, position, count, _MULTI, replies)
        except ReplyError as error:
            if error.code != "OOM":
                raise
            raise ReplyError("EXECABORT", f"Transaction discarded because of: {error}") from None
        finally:
            context.in_transaction = False
        if len(args) > 2 and args[2] == WITH_TIME:
            replies.append(time_reply(context.time_us()))
        return replies

    def _check_room(self, calls: Calls) -> None:
        """Refuse a transaction that adds data before it does any work. Scripts and wrappers show it later."""
        for definition in calls.definitions:
            if definition is NO_ROOM:
                raise no_room(self.context)

    def _check_size(self, args: Args) -> None:
        """Send a large transaction to a worker before it is decoded, or refuse it."""
        budget = self.budget
        if budget.is_first_try:
            if is_slow_to_decode(args):
                raise budget.give_up()
        elif is_larger(args, COMMANDS_MAX, ARGUMENTS_MAX + 2 * COMMANDS_MAX):  # Each one may begin with AS.
            text = f"the transaction is too large: at most {COMMANDS_MAX} commands and {ARGUMENTS_MAX} words"
            raise budget.too_much(ReplyError("ERR", text))

    def call_for_script(self, definition: Definition, args: Args) -> Reply:
        """Run the command of `redis.call`."""
        return self.call(definition, args, _SCRIPT)

    def call_wrapped(self, args: Args) -> Reply:
        """Run the command of RAFT.IF or RAFT.ONCE."""
        if self._keyspace.settings.is_disabled(args[0]):
            return unknown_command(args[0], args[1:])
        definition = self.resolver.definition(args)
        self.context.wrappers += 1
        try:
            return self.call(definition, args, _WRAPPER)
        finally:
            self.context.wrappers -= 1
