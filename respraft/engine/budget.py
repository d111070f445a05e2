"""The limits on work and bytes, and their counters: `Budget` for a command, `SharedBudget` for many.

Commands run on the event loop, so heartbeats and other clients wait for them. There are three scopes:

    scope                             at its limit
    a log entry, or a turn of reads   it ends after the present command. The others run later
    a client's command                it is undone. It runs again in a worker, or else it fails
    a nested command                  it has no limit of its own, and charges the client's command

A nested command is one that a transaction, a script, RAFT.IF or RAFT.ONCE calls. Work is counted in
*elements*: one element is a key or a member, and takes about 2 us. `costs.py` converts everything else.
The times in this module are rough guides. `make costly` measures those of transactions and scripts.

A client's command has one of three sets of limits:

    first try    It may be long, and runs on the event loop. The limits are low, and raise NeedsWorker.
    unlimited    It may be long, and runs in a worker. Only limits for bytes are left: replies, what a command
                 multiplies, and what it reads to return it.
    refusing     It may not be long (`Executor._allows_long_commands`). Each limit is an error.

What a write is charged decides its reply, and where its entry ends. So it is the same on every node, and a
different charge or limit needs a new switch in `compat.py`. Reads run on one node, and never charge a write.

Steps are a second measure of work. A command has done the larger of its elements and its steps. A single
command that may not be long has a higher limit for them, unless it works on a search index.

Two counters lie in `keyspace/`, where the bytes pass: `RowBudget` and `Keyspace.written_bytes`. They are
parts of `Budget`, which alone begins, ends and rewinds them.
"""

from typing import Final, TypeAlias

from respraft.compat import NEW_CLUSTER, Compat
from respraft.costs import (
    KEPT_BYTES_PER_ELEMENT,
    READ_COMMAND_BYTES,
    READ_ELEMENT_BYTES,
    STEPS_PER_ELEMENT,
    UNITS_PER_ELEMENT,
)
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.budget import RowCharges
from respraft.lua.interpreter import COMMAND_WORK_MAX, too_much_work
from respraft.resp.errors import ReplyError, too_big
from respraft.resp.replies import Reply, size_of

FIRST_TRY_WORK_MAX: Final = 30_000
"""Elements that a write or a script may touch before it moves to a worker. Reads of other clients wait for a
first try, on the leader and then on their own node. But a worker costs a flush and the caches."""

FIRST_TRY_READ_WORK_MAX: Final = 60_000
"""The same for a read. It runs on one node, and has nothing to undo."""

FIRST_TRY_TRANSACTION_WORK_MAX: Final = 60_000
"""The same for all commands of a transaction. 10,000 HSET, LPUSH or ZADD fit."""

FIRST_TRY_COMMANDS_MAX: Final = 30_000
"""The same for the number of its commands. Even the simplest one takes the time of two elements."""

FIRST_TRY_CALLS_MAX: Final = 3000
"""The same for the commands that one script calls. See `Compat.tries_more_calls`."""

FURTHER_CALLS_MAX: Final = 3000
"""So many more are tried with that switch. Scripts often handle 1,000 items, with up to five calls each."""

FIRST_TRY_UNITS_MAX: Final = 3_000_000
"""The same for the instructions of all scripts of a transaction. Those fit with which BullMQ adds 1,000
jobs."""

SILENT_UNITS_MAX: Final = 100_000
_CALL_UNITS: Final = 500
"""After so many instructions of scripts, or their time in calls, the node sends a keepalive if one is due.
On an interpreted node, a whole first try can outlast the silence timeout (`raft/silence.py`)."""

FIRST_TRY_BYTES_MAX: Final = 72 << 20
"""The same for each count of `COMMAND_BYTES_MAX`. The largest argument fits."""

WRITE_WORK_MAX: Final = 100_000
"""Elements that one write or script may touch if it may not be long: about 0.2 s on every node."""

READ_WORK_MAX: Final = 250_000
"""Elements that one read may touch: about 0.4 s on the event loop of one node."""

TRANSACTION_WORK_MAX: Final = 300_000
"""Elements that all commands of a transaction may touch. Client libraries send whole pipelines as
transactions, so 100,000 HSET must fit: 0.4 s on every node. The slowest transactions take 1.2 s."""

SINGLE_STEPS_MAX: Final = TRANSACTION_WORK_MAX * STEPS_PER_ELEMENT
"""Steps of a single command that may not be long: what it would have in a transaction."""

COMMAND_BYTES_MAX: Final = 256 << 20
"""Bytes of values that one command may look at. MGET of a thousand large values is refused. The same limit
holds for the rows that it keeps in memory, for those that it writes, and for its reply."""

LOAD_UNITS_MAX: Final = 100_000_000
"""Instructions of FUNCTION LOAD in a worker. Redis ends it after 0.5 s, in which it runs about as many."""

SCRIPT_FREE_WORK: Final = WRITE_WORK_MAX // 2
"""When the commands of a script have touched more elements, each further one also counts against the script's
limit for instructions. Few scripts do so much of both."""

FIRST_TRY_SCRIPT_FREE_WORK: Final = FIRST_TRY_WORK_MAX // 6

ENTRY_WORK_MAX: Final = WRITE_WORK_MAX
"""An entry ends when its commands have touched so many elements: about 0.2 s on every node."""

SHORT_ENTRY_WORK_MAX: Final = 50_000
"""The same with `Compat.long_commands`."""

ENTRY_BYTES_MAX: Final = 256 << 20
"""An entry ends when its commands have built so many bytes of records, or looked at so many. A SETRANGE of
thirty bytes can build a value of 64 MiB, and an APPEND looks at one. Thousands of them in an entry would stop
every node for minutes, and again at each restart."""

ENTRY_READ_BYTES_MAX: Final = 64 << 20
"""Bytes of records that the reads between the writes of an entry may look at: 0.2 s on one node. They cannot
run later, because they must not see the writes after them."""

ENTRY_READ_WORK_MAX: Final = 20 * WRITE_WORK_MAX
"""What the scripts among these reads may compute, in elements: 4 s on one node at worst. A batch of 4,096
scripts may spend 5,000 instructions on each."""

MOVABLE_SCRIPT_WEIGHT: Final = 20
"""Scripts that may be long count so many times there, because the later ones can run in a worker: 0.2 s."""

TURN_BYTES_MAX: Final = 4 << 20
"""A turn of reads ends when they have looked at so many bytes. Replies are copied twice on their way to a
client: 10 ms."""

HEAVY_WORK: Final = 1000
HEAVY_BYTES: Final = 256 << 10
"""SLOWLOG blames a command that uses more than one of these if its entry or turn is slow."""

_UNLIMITED: Final = 1 << 60

_REMEDY: Final = (
    "To allow long commands, set long-command-timeout above 0 and give the user the ACL rule +@long"
)

Charges: TypeAlias = tuple[int, int, int, int, int, RowCharges]
"""What `Budget.mark` returns."""


class NeedsWorker(Exception):
    """A first try has reached a limit. It is no ReplyError, so no command and no script can catch it."""


class SharedBudget:
    """What the commands of a log entry, or of a turn of reads, may still do together.

    Each part ends after the command that has made one of its counters negative.
    """

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace: Final = keyspace
        self.work = self._work_max = ENTRY_WORK_MAX
        self.bytes = ENTRY_BYTES_MAX
        """Left to the writes of the entry. All nodes agree on these two."""
        self._read_bytes = self._reply_bytes = self._script_work = 0  # Left to the reads between them.
        self._turn_bytes = 0

    def begin_entry(self, compat: Compat) -> None:
        most = min(SHORT_ENTRY_WORK_MAX, ENTRY_WORK_MAX) if compat.long_commands else ENTRY_WORK_MAX
        self.work = self._work_max = most
        self.bytes = ENTRY_BYTES_MAX
        self._keyspace.written_bytes = 0
        self._read_bytes, self._reply_bytes = ENTRY_READ_BYTES_MAX, ENTRY_BYTES_MAX
        self._script_work = ENTRY_READ_WORK_MAX

    def entry_allows_write(self) -> bool:
        """Tell whether the next write of the entry runs. If not, the entry ends on every node."""
        return self.work >= 0 and self.bytes >= 0

    def entry_allows_read(self) -> bool:
        """Tell whether the next read between the writes of the entry runs on the event loop."""
        return self._read_bytes >= 0 and self._reply_bytes >= 0 and self._script_work >= 0

    def entry_load(self) -> float:
        """Return the share of its limits that the entry has used."""
        return 1 - min(self.work / self._work_max, self.bytes / ENTRY_BYTES_MAX)

    def begin_turn(self) -> None:
        self._turn_bytes = TURN_BYTES_MAX

    def turn_allows_read(self) -> bool:
        return self._turn_bytes >= 0

    def charge_read(self, looked_at: int, built: int, script_work: int, script_weight: int) -> None:
        """Charge the entry and the turn for a read: its bytes, and what its scripts have computed."""
        self._read_bytes -= looked_at
        self._reply_bytes -= built
        self._script_work -= script_weight * script_work
        self._turn_bytes -= READ_COMMAND_BYTES + max(looked_at, built) + script_work * READ_ELEMENT_BYTES

    def charge_read_of_series(self, size: int) -> bool:
        """Charge the turn for one read of a series function. Return whether the next read runs."""
        self._turn_bytes -= READ_COMMAND_BYTES + size
        return self._turn_bytes >= 0

    def end_turn(self) -> None:
        """End the turn, also in the middle of a read."""
        self._keyspace.budget.end()
        self._keyspace.budget.unpin()


class Budget:
    """What a client's command may still do. Before the first command there is no limit."""

    def __init__(self, keyspace: Keyspace) -> None:
        self.compat = NEW_CLUSTER
        self.in_worker = False
        """Whether this is the keyspace of a worker, where a long command has no limit for work."""
        self.may_be_long = False
        """Whether the client's command may run in a worker. The executor sets it before the command."""
        self.is_first_try = False
        self.is_unlimited = False
        self.needs_worker = False
        """Whether the client's command has raised NeedsWorker."""
        self.is_refused = False
        """Whether a nested command has raised an error that refuses the client's whole command."""
        self._keyspace: Final = keyspace
        self._rows: Final = keyspace.budget

        self.shared: Final = SharedBudget(keyspace)

        # A client's command, with the commands nested in it.
        self.work_max = self._work_left = self._bytes_max = self._bytes_left = _UNLIMITED
        self.counts_rows = True
        """Whether rows, replies, payloads and the arguments of `redis.call` count. Reads always pay."""
        self.is_nested = False
        """Whether the client's command has called another one."""
        self._is_write = False
        self._more_work = 0  # Counts only for the entry or the turn.
        self._reply_bytes = 0  # Of the last command that has ended.
        self._nested_reply_bytes = 0
        self._has_final_bytes = False  # A worker would have the same `_bytes_max`.
        self._reserved = 0  # By the innermost command.
        self._written_max = 0  # For `Keyspace.written_bytes`, between nested commands.

        # Its scripts.
        self._units_left = COMMAND_WORK_MAX
        self._script_work = 0  # What they have computed, in elements.
        self._calls_left = 0  # Of the running script, in a first try.
        self._silent_units = 0  # It differs between nodes, and is no charge.
        self._paid_until = 0  # The running script pays for its commands when `_work_left` is below this.

    def begin_write(self, *, is_transaction: bool, returns_data: bool = False) -> None:
        """Begin a write. `returns_data`: see `Definition.returns_data`."""
        is_large = is_transaction and self.compat.large_transactions
        self._is_write = True
        first_try = FIRST_TRY_TRANSACTION_WORK_MAX if is_transaction else FIRST_TRY_WORK_MAX
        self._begin(TRANSACTION_WORK_MAX if is_large else WRITE_WORK_MAX, first_try, returns_data)
        if self._rows.pinned_bytes:
            self._keyspace.cache.unpin()

    def end_write(self, weight: int, *, has_series: bool) -> bool:
        """Charge the entry for a write. Return whether the write was heavy.

        Args:
            weight: `Definition.work_of` the command.
            has_series: The command has a series function. That charges nothing, and each node forms its own
                series. So a single call is not charged for what the series function would also do.
                That makes no steps.
        """
        self._rows.end()
        work = self.work_max - self._work_left + (weight if self.compat.charges_weights else 0)
        size = self._bytes_max - self._bytes_left
        if self.counts_rows and not has_series:
            size += self._reply_bytes + self._rows.used
        work = max(work, self.work_of_steps) if self.counts_rows else work
        shared = self.shared
        shared.work -= work + self._more_work + self._script_work
        shared.bytes -= size
        if self.needs_worker:  # It has taken as long as a full entry, whatever it was charged.
            shared.work = min(shared.work, -1)
        if not has_series and self._keyspace.written_bytes > ENTRY_BYTES_MAX:
            shared.bytes = -1
        return work > HEAVY_WORK or size > HEAVY_BYTES

    def begin_read(self, *, is_script: bool, returns_data: bool = False) -> None:
        """Begin a read. A script has the limit that it has in the log, because it may run in either place."""
        self._is_write = False
        first_try = FIRST_TRY_WORK_MAX if is_script else FIRST_TRY_READ_WORK_MAX
        self._begin(WRITE_WORK_MAX if is_script else READ_WORK_MAX, first_try, returns_data)

    def end_read(self) -> bool:
        """Charge the entry or the turn for a read. Return whether the read was heavy."""
        rows = self._rows
        rows.end()
        work = max(self.work_used + self._more_work, self.work_of_steps)
        looked_at = self.bytes_used + work * READ_ELEMENT_BYTES
        built = max(self._reply_bytes, rows.used)
        weight = MOVABLE_SCRIPT_WEIGHT if self.may_be_long else 1
        self.shared.charge_read(looked_at, built, self._script_work, weight)
        return max(looked_at, built) > HEAVY_BYTES

    def _begin(self, work_max: int, first_try_work_max: int, returns_data: bool) -> None:
        """`work_max` is the limit of a command that may not be long."""
        self.is_first_try = self.may_be_long and not self.in_worker
        self.is_unlimited = self.may_be_long and self.in_worker
        self.needs_worker = self.is_refused = self.is_nested = False
        self._more_work = self._script_work = self._reserved = 0
        self._reply_bytes = self._nested_reply_bytes = 0
        self.counts_rows = self.compat.charges_rows or not self._is_write
        self._has_final_bytes = returns_data
        bytes_max, self._units_left = COMMAND_BYTES_MAX, COMMAND_WORK_MAX
        self._written_max = 2 * ENTRY_BYTES_MAX  # The earlier commands of the entry count, too.
        if self.is_first_try:
            work_max = min(work_max, first_try_work_max)
            if not returns_data:
                bytes_max = min(bytes_max, FIRST_TRY_BYTES_MAX)
            self._units_left = FIRST_TRY_UNITS_MAX
            self._written_max = self._keyspace.written_bytes + FIRST_TRY_BYTES_MAX
        self.work_max = self._work_left = work_max
        self._bytes_max = self._bytes_left = bytes_max
        self._rows.begin(bytes_max if self.counts_rows and not self.is_unlimited else 0)
        if self.is_first_try:
            self._limit_steps()
        elif self.is_unlimited:
            self.work_max = self._work_left = self._units_left = _UNLIMITED
            self._written_max = self._keyspace.written_bytes + COMMAND_BYTES_MAX
            self._limit_bytes(returns_data)
        elif self.compat.bounds_upkeep:
            self._rows.index_steps_max = work_max * STEPS_PER_ELEMENT

    def limit_single_steps(self) -> None:
        """Limit the steps of a client's command that has begun, and may not be long."""
        if self.compat.bounds_single_steps:
            self._rows.steps_max = SINGLE_STEPS_MAX

    def _limit_steps(self) -> None:
        if self.compat.counts_steps and not self.is_unlimited:
            self._rows.steps_max = self.work_max * STEPS_PER_ELEMENT

    def _limit_bytes(self, returns_data: bool) -> None:
        """Set the limits for bytes of one command in a worker, which may be a nested one."""
        self._bytes_max = self._bytes_left = COMMAND_BYTES_MAX if returns_data else _UNLIMITED
        self._rows.held_max = COMMAND_BYTES_MAX if returns_data else 0

    @property
    def work_used(self) -> int:
        """Elements that the client's command has touched."""
        return self.work_max - self._work_left

    @property
    def work_of_steps(self) -> int:
        """Elements for which the steps of the client's command count."""
        return self._rows.steps // STEPS_PER_ELEMENT if self.compat.counts_steps else 0

    @property
    def bytes_used(self) -> int:
        """Bytes of values that the client's command has looked at."""
        return self._bytes_max - self._bytes_left

    @property
    def is_out_of_bytes(self) -> bool:
        return self._bytes_left < 0

    @property
    def is_exhausted(self) -> bool:
        """Whether the client's command has reached a limit, or must fail for another reason."""
        return self._work_left < 0 or self._bytes_left < 0 or self.needs_worker or self.is_refused

    def give_up(self) -> NeedsWorker:
        """End a first try. Return the exception for that."""
        self.needs_worker = True
        return NeedsWorker()

    def too_much(self, error: ReplyError) -> Exception:
        """Return what to raise at a limit that a worker does not have. `error` is the refusal."""
        if self.is_first_try:
            return self.give_up()
        has_remedy = self.compat.long_commands and not self.is_unlimited
        text = f"{error.text}. {_REMEDY}" if has_remedy else error.text
        return ReplyError(error.code, text, refuses_whole=True)

    def exhaust(self, limit: int) -> ReplyError:
        """Use up the bytes of the client's command, which has passed this limit. Return its error."""
        self._bytes_left = -1
        return too_big(limit)

    def over_rows(self, limit: int) -> Exception:
        """Return what takes the place of OverBudget."""
        if self._rows.steps > self._rows.steps_max:
            self._work_left = -1
            return self._too_much_work()
        is_final = self._has_final_bytes and self._rows.held > self._bytes_max
        return self.give_up() if self.is_first_try and not is_final else self.exhaust(limit)

    def charge_reply(self, reply: Reply) -> None:
        """Measure the reply of a command before it is encoded; raise ReplyError if it is too large."""
        self._reply_bytes = size_of(reply) if self.counts_rows else 0
        if self._reply_bytes > COMMAND_BYTES_MAX:
            raise self.exhaust(COMMAND_BYTES_MAX)

    def charge_error(self, error: ReplyError) -> None:
        """Measure the error of a command that has failed. A script chooses its text."""
        self._reply_bytes = size_of(error) if self.counts_rows else 0

    # The three verbs of command functions: time by elements, time by bytes, and memory. They charge before
    # the work, and never for what a cache has or lacks. Past a limit, each raises what ends the command.

    def spend(
        self, count: int, *, as_weight: bool = False, as_steps: bool = False, done: bool = False
    ) -> None:
        """Charge work.

        Args:
            count: Keys or members that the command touches.
            as_weight: A slow operation counts for so many (`costs.py`). That fails no single command.
            as_steps: A weight of feature level 4 or later, in steps (`RowBudget.step`).
            done: The work is done already. Past the limit, the next charge fails.
        """
        if as_steps:
            self._rows.step(count)
        elif as_weight and not self.compat.charges_weights:
            return
        elif as_weight and not (self.is_nested or self.is_first_try):
            self._more_work += count
        else:
            self._work_left -= count
            if self._work_left < 0 and not done:
                raise self._too_much_work()

    def touch(self, size: int, *, briefly: bool = False) -> None:
        """Charge bytes of values that the command looks at or builds.

        `briefly`: it only copies or searches them, and drops them. These have a higher limit.
        """
        if briefly:
            self._rows.touch(size)
            return
        self._bytes_left -= size
        if self._bytes_left < 0:
            is_final = self._has_final_bytes or not self.is_first_try
            raise too_big(self._bytes_max) if is_final else self.give_up()

    def hold(self, size: int, *, multiplied: bool = False) -> None:
        """Charge bytes that stay in memory until the command ends.

        `multiplied`: the command makes them of less data. This limit holds in a worker, too. Charge them
        before `spend`, so that the command is refused at once. One that may not be long has lower limits.
        """
        if not multiplied:
            self._rows.hold(size)
            return
        self._reserved += size
        if self._reserved > COMMAND_BYTES_MAX and self.may_be_long:
            raise self.exhaust(COMMAND_BYTES_MAX)

    def _too_much_work(self) -> Exception:
        text = f"command needs too much work, more than {self.work_max} keys or elements"
        return self.too_much(ReplyError("ERR", text))

    @property
    def held(self) -> int:
        """Bytes that the command keeps in memory."""
        return self._rows.held

    def set_held(self, size: int) -> None:
        """Note that the command keeps these bytes and no others. They have been charged."""
        self._rows.held = size

    # Nested commands.

    def begin_nested(self, weight: int, *, returns_data: bool = False) -> None:
        """Begin a nested command with its `Definition.work_of`; raise as `spend` does."""
        if self.is_unlimited:
            self._begin_unlimited(returns_data)
        elif self._is_write and self._keyspace.written_bytes > self._written_max:
            raise self.give_up() if self.is_first_try else self.exhaust(ENTRY_BYTES_MAX)
        if not self.is_nested:
            self.is_nested = True
            self._limit_steps()
        self._rows.held = self._reserved = 0  # The earlier nested commands have freed theirs.
        if weight and self.compat.charges_weights:
            self.spend(weight)

    def _begin_unlimited(self, returns_data: bool) -> None:
        """Begin a nested command in a worker. Refuse it if few calls have filled much memory."""
        if self._bytes_left >= 0:
            self._limit_bytes(returns_data)
        self._work_left -= 1
        written = self._keyspace.written_bytes + self._rows.stored
        if written > self._written_max:  # Much of it may be overwritten or deleted by now.
            most = COMMAND_BYTES_MAX + KEPT_BYTES_PER_ELEMENT * self.work_used
            room = most - self._keyspace.flusher.weigh_changes()
            if room < 0:
                raise self.exhaust(most)
            self._written_max = written + max(room, COMMAND_BYTES_MAX // 4)

    def keep_reply(self) -> None:
        """Add the last reply to those that a transaction keeps; raise ReplyError if they are too large."""
        self._nested_reply_bytes += self._reply_bytes
        if self._nested_reply_bytes > COMMAND_BYTES_MAX:
            raise self.exhaust(COMMAND_BYTES_MAX)

    def fits_entry(self, size: int) -> bool:
        """Tell whether a transaction of this encoded size reaches no limit by writing its own arguments."""
        if self.is_first_try and 2 * size > FIRST_TRY_BYTES_MAX:  # Records have headers.
            return False
        coming = size if self.compat.charges_rows else 0
        return self._keyspace.written_bytes + coming <= ENTRY_BYTES_MAX

    # Scripts. Lua counts their instructions, in units.

    def begin_script(self) -> int:
        """Begin a script, and return the units that the scripts of the client's command have left.

        Raises:
            NeedsWorker, ReplyError: They have none. The client's command fails.
        """
        if self._units_left < 0:
            self._work_left = -1
            raise self.too_much(too_much_work())
        shares = self.compat.scripts_share_work and not self.is_unlimited
        free = FIRST_TRY_SCRIPT_FREE_WORK if self.is_first_try else SCRIPT_FREE_WORK
        self._paid_until = self._work_left - free if shares else -_UNLIMITED
        self._calls_left = FIRST_TRY_CALLS_MAX
        return self._units_left

    def count_script_call(self) -> None:
        """Charge the running script for calling a command, whatever that is."""
        self._calls_left -= 1
        self._keep_alive(_CALL_UNITS)
        further = FURTHER_CALLS_MAX if self.compat.tries_more_calls else 0
        if self._calls_left < -further and self.is_first_try:
            raise self.give_up()

    def _keep_alive(self, units: int) -> None:
        self._silent_units += units
        if self._silent_units >= SILENT_UNITS_MAX:
            self._silent_units = 0
            self._keyspace.disk_waits.keep_alive()

    def take_script_debt(self) -> int:
        """Return the units that the script must pay for the work of its commands since the last call."""
        unpaid = self._paid_until - self._work_left
        if unpaid <= 0:
            return 0
        self._paid_until = self._work_left
        return unpaid * UNITS_PER_ELEMENT

    def end_script(self, units_left: int, *, charges_entry: bool = True) -> None:
        self._keep_alive(self._units_left - units_left)
        if charges_entry:
            self._script_work += (self._units_left - units_left) // UNITS_PER_ELEMENT
        self._units_left = units_left

    def mark(self) -> Charges:
        """Return the charges of the client's command so far."""
        written = self._keyspace.written_bytes
        return (
            self._work_left,
            self.bytes_used,
            self._paid_until,
            written,
            self._written_max,
            self._rows.mark(),
        )

    def rewind(self, mark: Charges) -> None:
        """Take back the charges since a script has begun, because it runs again on this node."""
        self._work_left, used, self._paid_until, self._keyspace.written_bytes, self._written_max, rows = mark
        self._bytes_left, self._calls_left = self._bytes_max - used, FIRST_TRY_CALLS_MAX
        self.is_refused = False
        self._rows.rewind(rows)
