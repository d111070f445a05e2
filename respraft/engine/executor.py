"""Runs commands on the keyspace: those of a log entry one after the other, and reads between them.

A command that raises an exception changes nothing: its changes are undone. A ReplyError is the command's
reply. Any other exception is a mistake in our code. It becomes an error reply too, because every node raises
the same exception. An exception that concerns this node alone (disk, memory, stack) is not caught, and the
node stops before the run is committed.

A SET should take 4 us in the whole server, and a GET 3 us. Therefore the records of a batch are read from the
store at once, and neighbours that call the same command run together if the command can do that
(`together` in `definition.py`).

A transaction is one command of an entry that runs other commands, and so is a script. If one of these fails,
only its own changes are undone. If together they reach a limit, everything is undone.

An entry ends early when its commands have done much work, because heartbeats and other clients wait. The
commands behind them have not run on any node, and their clients' node puts them into a later entry.

The keyspace can change only while the writes of an entry run, and while expired keys are removed. At any
other time a change raises ReadOnly before it happens.

When changes go to the store, and how much memory they take until then, is the business of `keyspace/`.
"""

import random
from collections.abc import Callable, Sequence
from typing import Any, Final

from respraft.commands.list_handoff import POPS, PUSHES
from respraft.commands.raft import has_revision
from respraft.compat import Compat
from respraft.engine.acl_users import refuse
from respraft.engine.batch import UNKNOWN, Calls, by_columns, ends_of, refusal_of
from respraft.engine.budget import (
    COMMAND_BYTES_MAX,
    ENTRY_BYTES_MAX,
    ENTRY_READ_BYTES_MAX,
    ENTRY_READ_WORK_MAX,
    ENTRY_WORK_MAX,
    READ_BYTES_MAX,
    READ_COMMAND_BYTES,
    READ_ELEMENT_BYTES,
    READ_WORK_MAX,
    TRANSACTION_WORK_MAX,
    WRITE_WORK_MAX,
)
from respraft.engine.command_stats import HEAVY_BYTES, HEAVY_ELEMENTS, Meter
from respraft.engine.context import Context, ExpiryAhead
from respraft.engine.definition import CALLS, INTERNAL, NO_SCRIPT, PUBSUB, Args, Definition, Kind
from respraft.engine.disk_full import full_node
from respraft.engine.effects import PLACE_BITS, no_receivers
from respraft.engine.multi import NAME as TRANSACTION
from respraft.engine.multi import decode_transaction, work_of
from respraft.engine.resolver import Resolver
from respraft.engine.scripting import Scripting
from respraft.engine.sliced_reads import Unfinished, begin_turn
from respraft.keyspace.budget import OverBudget
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import undo
from respraft.replica.columns import UNIFORM_MIN, Columns
from respraft.resp.errors import ReplyError, not_allowed_inside, too_big
from respraft.resp.replies import NULL_ARRAY, Reply, encode_strings, size_of
from respraft.storage.interface import StorageFailed

DEPTH_MAX: Final = 8
"""So many commands may call one another: RAFT.ONCE calls RAFT.IF, which calls a script."""

_NODE_FAILED: Final = (StorageFailed, OSError, MemoryError, RecursionError)
"""Exceptions that other nodes may not have had. They must not become replies."""

_READS_TOO_LONG: Final = ReplyError(
    "BUSY",
    "the reads in this pipeline are too long together. Send this read again, in a pipeline without writes",
)


class Executor:
    """Runs commands on the databases of one keyspace."""

    def __init__(
        self,
        keyspace: Keyspace,
        lookup: Callable[[bytes], Definition | None],
        rng: random.Random,
        meter: Meter,
    ) -> None:
        """Begin with the databases as they are.

        Args:
            keyspace: The commands work on it.
            lookup: Returns the definition of a command. Names come as clients spelled them.
            rng: Randomness for reads (RANDOMKEY). Writes draw from the log.
            meter: Is told which commands do much work.
        """
        self._keyspace = keyspace
        keyspace.allow_writes(allowed=False)
        self._budget = keyspace.budget
        self._replied = 0  # Bytes of the last reply, if they are charged.
        self._meter = meter
        self._activity = meter.activity
        self._context = Context(keyspace, rng, meter.large, meter.lookups)
        self._context.call = self._call
        self.receivers = no_receivers
        self._context.call_any = self._call_any
        self._depth = 0  # Commands that called one another by `_call_any`.
        self._long_reads: dict[int, Any] = {}
        self._transaction = Definition(
            name=TRANSACTION,
            arity=2,
            kind=Kind.WRITE,
            flags=NO_SCRIPT | INTERNAL,
            function=self._run_transaction,
        )
        self._finder = Resolver(lookup, keyspace.users, self._transaction)
        self.users = self._finder.users
        self.scripting = self._context.scripting = Scripting(
            keyspace, self._context, self._finder, self.run_inside, meter
        )

    @property
    def receivers(self) -> Callable[[int, bytes], int]:
        """Returns how many subscribers get a message."""
        return self._context.receivers

    @receivers.setter
    def receivers(self, count: Callable[[int, bytes], int]) -> None:
        self._context.receivers = count

    def apply(
        self,
        index: int,
        time_ms: int,
        commands: Sequence[Args],
        databases: Sequence[int],
        reads: Sequence[tuple[int, int, Args]],
    ) -> list[Reply]:
        """Run one committed batch, and the reads that belong into it; return the replies in that order.

        If the entry ends early, the last commands have no replies.
        """
        assert len(commands) < 1 << PLACE_BITS
        context = self._context
        context.now_ms = context.log_time_ms = time_ms
        shortages = self._keyspace.shortages
        self._finder.short = len(shortages) > 0 and full_node(shortages, time_ms) is not None
        context.entry_work_left, context.entry_bytes_left = ENTRY_WORK_MAX, ENTRY_BYTES_MAX
        self._keyspace.written_bytes = 0
        # Many reads cut the writes into pieces that are too small to run together.
        together = len(commands) > UNIFORM_MIN * len(reads)
        writes = self._find(commands, databases, together=together)
        aims = [database for _, database, _ in reads]
        found = self._find([args for _, _, args in reads], aims, together=False)
        revision = index << PLACE_BITS
        replies: list[Reply] = []
        reads_left, replies_left, done = ENTRY_READ_BYTES_MAX, ENTRY_BYTES_MAX, 0
        scripts_left = ENTRY_READ_WORK_MAX
        # Reads run on this node alone. So nothing that they do may count against the writes.
        for place, (position, database, request) in enumerate(reads):
            done = self._run_writes(writes, revision, done, position, replies)
            if done < position:
                return replies
            context.use(database)
            context.user = found.users[place] if found.users else None
            context.request = request
            self._meter.lookups.begin()
            ran = reads_left >= 0 and replies_left >= 0 and scripts_left >= 0
            replies.append(
                self._run_read(found.definitions[place], found.commands[place]) if ran else _READS_TOO_LONG
            )
            self._meter.lookups.end()
            reads_left -= self._cost_of_read()
            replies_left -= max(self._replied, self._budget.used)
            scripts_left -= self.scripting.read_work
        self._run_writes(writes, revision, done, len(commands), replies)
        return replies

    def entry_load(self) -> float:
        """Return what the writes of the last entry have used. With more than 1, an entry ends early."""
        context = self._context
        return 1 - min(context.entry_work_left / ENTRY_WORK_MAX, context.entry_bytes_left / ENTRY_BYTES_MAX)

    def expire(self, index: int, time_ms: int, keys_max: int) -> int:
        """Delete up to `keys_max` expired keys and fields of hashes. The commands of the entry have run.

        Returns:
            How many keys have gone or changed.
        """
        due_ms = self._keyspace.next_expiry()
        if due_ms is None or due_ms > time_ms:
            return 0
        revision = (index + 1 << PLACE_BITS) - 1
        self._keyspace.allow_writes(allowed=True)
        try:
            expired = self._keyspace.expire(time_ms, revision, keys_max)
        finally:
            self._keyspace.allow_writes(allowed=False)
        if self._context.effects.wanted:
            self._context.effects.add_expired(expired, revision)
        return sum([len(part.keys) + len(part.hashes) for part in expired])

    def want_effects(self, kinds: int) -> None:
        """Collect effects of these kinds from now on, and no others."""
        self._context.want_effects(kinds)

    def use_compat(self, compat: Compat) -> None:
        """Run the next commands with these switches."""
        self._context.compat = self.users.compat = compat
        self._keyspace.removals.active = compat.exact_revisions

    def take_effects(self) -> list[Any]:
        """Return the effects since the last call."""
        return self._context.effects.take()

    def read(
        self,
        commands: Sequence[Args],
        requests: list[Args],
        databases: Sequence[int],
        log_time_ms: int,
        now_ms: int,
    ) -> list[Reply] | None:
        """Answer reads; None when a key is due that the log's time has not reached.

        Past `READ_BYTES_MAX` the replies end, and the commands behind them have not run. They also end at a
        long read that needs more turns (`sliced_reads.py`). It goes on when it comes again.

        `requests` are the original lists of arguments. `commands` may be copies, or columns.
        """
        context = self._context
        begin_turn(self._long_reads)
        context.long_reads = self._long_reads
        context.now_ms = now_ms
        context.log_time_ms = log_time_ms
        calls = self._find(commands, databases if any(databases) else [], together=True)
        if isinstance(calls.commands, Columns) and not calls.ends[0]:
            calls.commands = list(calls.commands)  # They run one by one.
        try:
            return self._run_reads(calls, requests)
        except ExpiryAhead:
            return None
        finally:
            context.long_reads = None
            self._budget.unpin()

    def _find(self, commands: Sequence[Args], databases: Sequence[int], *, together: bool) -> Calls:
        """Find the definition of each command, and read the records that the commands need from the store.

        Args:
            commands: Writes of an entry, or reads.
            databases: As in `Calls`.
            together: Whether neighbours may run together. The functions for this read records themselves.
        """
        commands, definitions, users = self._finder.look_up(commands)
        ends = ends_of(definitions, commands, databases) if together else [0] * len(commands)
        calls = Calls(commands, databases, definitions, ends, users)
        calls.prefetch(self._keyspace.databases)
        return calls

    def _run_writes(self, calls: Calls, revision: int, start: int, end: int, replies: list[Reply]) -> int:
        """Run some commands of an entry. The command at position 0 has this revision.

        Returns:
            The position behind the last command that has run: less than `end` if the entry ends early.
        """
        self._keyspace.allow_writes(allowed=True)
        try:
            position = start
            while position < end and not self._ends_early():
                position = self._run_next(calls, revision, position, end, replies)
            return position
        finally:
            self._keyspace.allow_writes(allowed=False)
            self._budget.end()

    def _run_next(self, calls: Calls, revision: int, position: int, end: int, replies: list[Reply]) -> int:
        """Run the next writes that take the same path; return the position behind them."""
        ends = calls.ends
        if ends[position] == PUSHES and position + 1 < end:
            self._activity.command(calls.definitions[position].name)
            self._context.revision = revision + position
            answers = calls.pass_on(self._context, self._keyspace, position)
            if answers:
                replies += answers
                return position + len(answers)
        stop = min(ends[position], end)
        if stop - position >= UNIFORM_MIN:
            position += self._run_together(calls, revision, position, stop, replies)
        else:
            stop = max(stop, position + 1)
            while stop < end and POPS <= ends[stop] <= 0:
                stop += 1
        return self._run_one_by_one(calls, revision, position, stop, replies)

    def _run_together(self, calls: Calls, revision: int, start: int, end: int, replies: list[Reply]) -> int:
        """Run neighbours that call the same command; return how many of them have run."""
        context = self._context
        context.use(calls.databases[start] if calls.databases else 0)
        context.revision = revision + start
        self._activity.command(calls.definitions[start].name)
        answers = calls.run_together(context, start, end)
        self._keyspace.journal.clear()
        replies += answers
        if len(answers) < end - start:
            context.data.prefetch([args[1] for args in calls.commands[start + len(answers) : end]])
        return len(answers)

    def _run_one_by_one(self, calls: Calls, revision: int, start: int, end: int, replies: list[Reply]) -> int:
        """Do the same as `_run_writes`."""
        context = self._context
        journal = self._keyspace.journal
        databases, users = calls.databases, calls.users
        budget, charges = self._budget, context.compat.charges_rows
        for position, args in enumerate(calls.commands[start:end], start):
            context.user = users[position] if users else None
            database = databases[position] if databases else 0
            if database != context.database:
                context.use(database)
            context.revision = revision + position
            definition = calls.definitions[position]
            is_large = definition is self._transaction and context.compat.large_transactions
            context.begin(TRANSACTION_WORK_MAX if is_large else WRITE_WORK_MAX)
            self._activity.command(definition.name)
            budget.begin(COMMAND_BYTES_MAX if charges else 0)
            if budget.pinned_bytes:
                self._keyspace.unpin()
            try:
                replies.append(self._run_charged(definition, args, charges=charges))
                journal.clear()
            except _NODE_FAILED:
                raise
            except Exception as error:
                self._undo(0)
                replies.append(self._refusal(definition, error))
            self._meter.count_failure(definition, replies[-1])
            # Calls that can run together must not change what is counted here, because `_run_together` counts
            # nothing, and each node divides an entry in its own way.
            work, size = context.work_max - context.work_left, COMMAND_BYTES_MAX - context.bytes_left
            if definition.work and context.compat.charges_weights:
                work += definition.work_of(args)
            if charges and definition.together is None:
                size += self._replied + budget.used
            if work > HEAVY_ELEMENTS or size > HEAVY_BYTES:
                self._meter.heavy.append(args)
            context.entry_work_left -= work
            context.entry_bytes_left -= size
            if definition.together is None and self._keyspace.written_bytes > ENTRY_BYTES_MAX:
                context.entry_bytes_left = -1
            if self._ends_early():
                return position + 1
        return end

    def _run_charged(self, definition: Definition, args: Args, *, charges: bool) -> Reply:
        """Call the function of a command. With `charges`, measure its reply before anybody encodes it.

        Raises:
            ReplyError: Also if the command needs too many bytes. Then the commands that called it fail, too.
        """
        function = definition.function
        assert function is not None, "`Resolver` returns no others"
        try:
            reply: Reply = function(self._context, args)
        except OverBudget as over:
            raise self._too_big(over.args[0]) from None
        finally:
            self._replied = 0
        if charges:
            self._replied = size_of(reply)
            if self._replied > COMMAND_BYTES_MAX:
                raise self._too_big(COMMAND_BYTES_MAX)
        return reply

    def _too_big(self, limit: int) -> ReplyError:
        """Use up the bytes of the running command, and return its error."""
        self._context.bytes_left = -1
        return too_big(limit)

    def _ends_early(self) -> bool:
        """Tell whether the commands of the entry have done so much work that it ends here."""
        return self._context.entry_work_left < 0 or self._context.entry_bytes_left < 0

    def _run_transaction(self, context: Context, args: Args) -> Reply:
        """Run the commands between MULTI and EXEC, and return their replies: NULL_ARRAY if a key that the
        client watches has changed."""
        commands, databases, watched = decode_transaction(args)
        for database, key, revision in watched:
            context.use(database)
            if not has_revision(context, key, revision):
                return NULL_ARRAY
        alike = by_columns(commands)
        self._meter.inside.append(alike)
        context.spend(work_of(commands))
        found, definitions, users = self._finder.look_up(alike, inside=True)
        calls = Calls(found, databases, definitions, [0] * len(found))
        replies: list[Reply] = []
        coming = len(args[1]) if context.compat.charges_rows else 0
        if not users and self._keyspace.written_bytes + coming <= ENTRY_BYTES_MAX:  # So they cannot fail.
            replies = calls.run_alike(context)
        if replies:
            return replies
        calls.commands = found = list(found)
        calls.prefetch(self._keyspace.databases)
        replied = 0
        for position, command in enumerate(found):
            database = databases[position]
            if database != context.database:
                context.use(database)
            context.user = users[position] if users else None
            replies.append(self.run_inside(definitions[position], command))
            self._meter.count_failure(definitions[position], replies[-1])
            replied += self._replied
            if replied > COMMAND_BYTES_MAX:
                raise self._too_big(COMMAND_BYTES_MAX)
        return replies

    def _call(self, args: Args) -> Reply:
        """Run a command for another command. A refusal is returned, not raised."""
        definition = self._finder.definition(args)
        if definition.flags & NO_SCRIPT:
            return not_allowed_inside()
        reply = self.run_inside(definition, args)
        # What a script does must not depend on who listens.
        return 0 if definition.flags & PUBSUB else reply

    def _call_any(self, args: Args) -> Reply:
        """Do what `_call` does, also for commands that call others."""
        definition = self._finder.find(args) or UNKNOWN
        user = self._context.user
        denial = None if user is None else user.denial(definition, args)
        if denial is not None:
            return refuse(definition, denial)
        if not definition.flags & CALLS or self._depth == DEPTH_MAX:
            return self._call(args)
        self._depth += 1
        try:
            return self.run_inside(definition, args)
        finally:
            self._depth -= 1

    def run_inside(self, definition: Definition, args: Args) -> Reply:
        """Run a command as a part of another one. If it fails, take back only what it has changed.

        Raises:
            ReplyError: A limit of the outer command is reached, so the outer command fails as a whole.
        """
        context, journal = self._context, self._keyspace.journal
        # Twice as many, because the earlier commands of the entry count, too. They do not concern reads.
        if context.revision and self._keyspace.written_bytes > 2 * ENTRY_BYTES_MAX:
            context.bytes_left = -1
            raise too_big(ENTRY_BYTES_MAX)
        self._activity.call(definition.name)
        mark, charges = len(journal), context.charges_bytes
        self._keyspace.marks.append(mark)
        self._budget.held = self._replied = 0
        try:
            context.inside = True
            if definition.work and context.compat.charges_weights:
                context.spend(definition.work_of(args))
            if charges and self.scripting.running:  # Words of scripts are copies, which no client has sent.
                context.spend_bytes(sum(map(len, args)))
            reply = self._run_charged(definition, args, charges=charges)
        except (ExpiryAhead, Unfinished, *_NODE_FAILED):
            raise
        except Exception as error:
            self._undo(mark)
            if context.work_left < 0 or context.bytes_left < 0:
                raise
            reply = self._refusal(definition, error)
        finally:
            self._keyspace.marks.pop()
        return reply

    def _refusal(self, definition: Definition, error: Exception) -> ReplyError:
        """Return the reply for a command that raised an exception, and report it if it is our mistake."""
        if not isinstance(error, ReplyError):
            self._meter.count_internal_error(f"the command {definition.name.decode()}", error)
        refusal = refusal_of(error)
        self._replied = size_of(refusal) if self._context.charges_bytes else 0  # A script chooses its text.
        return refusal

    def _undo(self, length: int) -> None:
        """Undo all changes after the first `length` changes."""
        undo(self._keyspace.journal, length)
        self._context.use(self._context.database)  # SWAPDB may be among them.

    def _run_reads(self, calls: Calls, requests: list[Args]) -> list[Reply]:
        """Run reads until they have looked at `READ_BYTES_MAX`."""
        context = self._context
        databases, ends = calls.databases, calls.ends
        replies: list[Reply] = []
        left = READ_BYTES_MAX
        context.use(0)
        position, count = 0, len(calls.commands)
        one_by_one = 0  # Up to this position.
        while position < count and left >= 0:
            if databases and databases[position] != context.database:
                context.use(databases[position])
            if position >= one_by_one and ends[position] - position >= UNIFORM_MIN:
                one_by_one = min(ends[position], position + 1 + left // READ_COMMAND_BYTES)
                context.revision = 0
                context.bytes_left = left
                self._activity.command(calls.definitions[position].name)
                replies += calls.run_together(context, position, one_by_one)
                left = context.bytes_left - READ_COMMAND_BYTES * (len(replies) - position)
                position = len(replies)
                continue
            context.user = calls.users[position] if calls.users else None
            context.request = requests[position]
            try:
                replies.append(self._run_read(calls.definitions[position], calls.commands[position]))
            except Unfinished:
                break
            cost = max(self._cost_of_read(), self._replied, self._budget.used)
            if cost > HEAVY_BYTES:
                self._meter.heavy.append(calls.commands[position])
            cost += (self.scripting.read_work + self._budget.passed) * READ_ELEMENT_BYTES
            left -= READ_COMMAND_BYTES + cost
            position += 1
        return replies

    def _run_read(self, definition: Definition, args: Args) -> Reply:
        context = self._context
        context.revision = 0
        # A script may do as much as in the log.
        context.begin(WRITE_WORK_MAX if definition.flags & CALLS else READ_WORK_MAX)
        self._budget.begin(COMMAND_BYTES_MAX)
        self.scripting.begin_read()
        self._activity.command(definition.name)
        try:
            reply = self._run_charged(definition, args, charges=True)
        except (ExpiryAhead, Unfinished, *_NODE_FAILED):
            raise
        except Exception as error:
            reply = self._refusal(definition, error)
        finally:
            self._budget.end()
        self._meter.count_failure(definition, reply)
        return reply if definition is self._transaction else encode_strings(reply)

    def _cost_of_read(self) -> int:
        """Return what the last read looked at, in bytes."""
        context = self._context
        walked = context.work_max - context.work_left
        return COMMAND_BYTES_MAX - context.bytes_left + walked * READ_ELEMENT_BYTES
