"""Runs scripts and functions, and gives them their access to the keyspace: `redis.call`.

A script that has not written in its last runs is run *speculatively*: as a read, without a log entry. It must
not be able to tell. So when it wants to write, or to do anything else that differs in a read, it ends with
NeedsLogEntry and runs again from the log.
"""

import logging
from collections.abc import Callable, Collection
from functools import partial
from typing import Final, NamedTuple
from zlib import crc32

import msgspec
from xxhash import xxh64_intdigest

from respraft.compat import Compat
from respraft.costs import LONG_CODE_BYTES, NAME_BYTES_PER_UNIT
from respraft.engine.access import Rejection
from respraft.engine.acl.rules import CHANNEL, COMMAND, KEY, User
from respraft.engine.budget import LOAD_UNITS_MAX
from respraft.engine.catalog.definition import (
    DRAWS,
    NO_AUTH,
    NO_SCRIPT,
    READONLY,
    REFUSES_WHOLE,
    UNMETERED,
    WRITE,
    Args,
    Definition,
    KeyRange,
    Kind,
    keys_of,
)
from respraft.engine.catalog.documentation import published, published_at
from respraft.engine.catalog.key_specs import counted_keys
from respraft.engine.charges import spend_on_code
from respraft.engine.command_stats import Meter
from respraft.engine.context import CannotUndo, Context
from respraft.engine.disk_full import NO_ROOM, no_room
from respraft.engine.effects import DENIALS, KEY_READS
from respraft.engine.parsing.numbers import parse_int64
from respraft.engine.resolver import CommandResolver
from respraft.engine.scripts.commands import TIME, own_command
from respraft.engine.scripts.observations import Observations
from respraft.engine.slot_check import CROSSSLOT
from respraft.keyspace.rows.ordered_map import FORGOTTEN
from respraft.keyspace.rows.record import STREAM
from respraft.keyspace.slots import slot_of
from respraft.lua import functions
from respraft.lua.interpreter import (
    DEFAULT_LIMITS,
    WORKER_LIMITS,
    Interpreter,
    NeedsSeed,
    Script,
    too_much_memory,
    too_much_work,
)
from respraft.lua.shebang import script_flags
from respraft.lua.state import NO_SEED, ScriptHost
from respraft.lua.strings import TOO_MANY_UNITS
from respraft.resp.errors import ReplyError, not_allowed_inside, quoted
from respraft.resp.replies import Reply

READS_MIN: Final = 8
"""A script that has not written so often in a row runs speculatively the next time."""

SCRIPTS_MAX: Final = 1000
"""Scripts for which this is counted."""

TEXT_BYTES_MAX: Final = 1000
"""It is not counted for longer texts of EVAL."""

WORKER_LOG_LINES_MAX: Final = 1000
"""Lines that the scripts of a long command may write to the log. Further ones are dropped."""

_WRITE: Final = Kind.WRITE  # A constant is found sooner than a member in its enum.
_TIME: Final = TIME  # Compiled code looks up a name of an interpreted module each time.
_crc32: Final = crc32
_SHA_DIGITS: Final = 40
_SEED_BITS: Final = 48

_DENIALS: Final = {
    COMMAND: "can't run this command or subcommand",
    KEY: "can't access at least one of the keys mentioned in the command arguments",
    CHANNEL: "can't publish to the channel mentioned in the command",
}

_LEVELS: Final = (logging.DEBUG, logging.INFO, logging.INFO, logging.WARNING)
_log: Final = logging.getLogger("respraft.scripts")

_DIGITS: Final = {b"%d" % digit: digit for digit in range(10)}

decode_function: Final = msgspec.msgpack.Decoder(tuple[bytes, bytes, list[str]]).decode
"""Returns the library, the name and the flags of a stored function."""


def function_key(function: bytes) -> bytes:
    """Return the key of a function in the table of libraries. Names ignore case."""
    return b"@" + function.lower()


def number_of_keys(args: Args) -> int:
    """Return the `numkeys` argument of EVAL and FCALL."""
    count = _DIGITS.get(args[2], -1)
    if count < 0:
        count = parse_int64(args[2])
        if count < 0:
            raise ReplyError("ERR", "Number of keys can't be negative")
    if count > len(args) - 3:
        raise ReplyError("ERR", "Number of keys can't be greater than number of args")
    return count


class NeedsLogEntry(Exception):
    """A speculative script wants to write, or to do something else that needs the log.

    Random numbers need it. A script that writes in one of ten cases would otherwise draw again in the log,
    and write in one of a hundred.
    """


class _Exhausted(Exception):
    """Takes the error of a limit past Lua, so that the script cannot catch it. That is its argument."""


class ScriptUsage(NamedTuple):
    """What INFO says of scripts."""

    scripts: int
    """In the script cache."""
    libraries: int
    functions: int
    memory_bytes: int
    """Of Lua on this node. The texts are on disk."""
    compiled_bytes: int
    """The same without the sandbox."""
    evicted: int
    """Scripts of EVAL, since the last SCRIPT FLUSH."""


class _Start:
    """All that can change the result of a script, as it was when the script began."""

    def __init__(self, ctx: Context, writes_checksum: int) -> None:
        self.changes: Final = len(ctx.keyspace.journal)
        self.number: Final = ctx.keyspace.number
        self.database: Final = ctx.database
        self.charges: Final = ctx.budget.mark()
        self.draws: Final = ctx.mark_random()
        self.writes_checksum: Final = writes_checksum


class CommandRunner:
    """What scripts need of the executor. Compiled code calls a base class faster than a protocol."""

    def call_for_script(self, definition: Definition, args: Args) -> Reply:
        """Run the command of `redis.call`."""
        raise NotImplementedError


class Scripting(ScriptHost):
    """One for each keyspace. Scripts use it one after the other."""

    def __init__(
        self, ctx: Context, resolver: CommandResolver, executor: CommandRunner, meter: Meter
    ) -> None:
        """Make no interpreter before the first script. `executor` runs the commands of scripts."""
        self.show: Callable[[int, Args], None] | None = None
        """Gets database and arguments of each command of a script, while a client runs MONITOR."""
        self.limits = DEFAULT_LIMITS
        """Tests set lower ones before the first script."""
        self.writes_checksum = 0
        """Of the writes that the scripts of the present log entry have called, for the fingerprint."""
        self._ctx: Final = ctx
        self._resolver: Final = resolver
        self._executor: Final = executor
        self._meter: Final = meter
        self._interpreter: Interpreter | None = None
        self._unlimited: Interpreter | None = None
        self._unloadable: dict[bytes, int] = {}
        """Libraries that the log has reported, with their revision at that time."""
        self._reads: dict[bytes, int] = {}
        """How often scripts have not written since they wrote, by the argument that names them."""
        self._functions, self._counted_at = 0, -1  # For `usage`, with `SystemTable.changes`.
        # Of the client's command.
        self.observations: Observations | None = None
        self._scripts_begun = self._logged_lines = self._checksum_before = 0
        # Of the present script.
        self._start = _Start(ctx, 0)
        self._read_only = False
        self._is_speculative = False
        self._command = b""  # Such as EVALSHA, as the client has spelled it.
        self._flags: Collection[str] | None = None
        self._has_written = False
        self._is_dirty = False  # It has called a write on keys. PUBLISH is none.
        self._own_refusal: ReplyError | None = None  # The last one that it can catch, and that Redis lacks.
        self._one_slot: list[int] | None = None  # Gets the slot of its first key. None: it may use several.
        self._declared_slots = 0

    @property
    def interpreter(self) -> Interpreter:
        """Return the interpreter for the present command. Its feature level also decides how it compiles."""
        if self._ctx.budget.is_unlimited:
            interpreter = self._unlimited = self._unlimited or Interpreter(WORKER_LIMITS)
        else:
            interpreter = self._interpreter = self._interpreter or Interpreter(self.limits)
        interpreter.compat = self._ctx.compat
        return interpreter

    def take_over(self, other: Scripting) -> None:
        """Go on with the Lua state of an earlier keyspace, and with what it has learned about scripts."""
        self.limits, self._interpreter = other.limits, other._interpreter
        self._reads, self._unloadable = other._reads, other._unloadable

    def usage(self) -> ScriptUsage:
        """Return how many scripts and functions there are, and what they need."""
        scripts, libraries = self._ctx.keyspace.scripts, self._ctx.keyspace.libraries
        if self._counted_at != libraries.changes:
            self._functions = sum([name.startswith(b"@") for name in libraries.names()])
            self._counted_at = libraries.changes
        interpreter, counts = self._interpreter, scripts.sent_counts()
        compiled_bytes = 0 if interpreter is None else interpreter.compiled_bytes()
        return ScriptUsage(
            scripts=len(scripts) + counts.present + counts.previous,
            libraries=len(libraries) - self._functions,
            functions=self._functions,
            memory_bytes=0 if interpreter is None else interpreter.memory_bytes,
            compiled_bytes=compiled_bytes,
            evicted=counts.evicted,
        )

    def forget_compiled(self, *, libraries: bool) -> None:
        """Drop the compiled code of all scripts, or of all libraries."""
        if self._interpreter is not None:
            self._interpreter.forget(libraries=libraries)

    def use_cached(self, name: bytes) -> bytes | None:
        """Return the text of a cached script, and see that it is not evicted next."""
        ctx = self._ctx
        scripts = ctx.keyspace.scripts
        text = scripts.lasting(name)
        if text is None:
            text = scripts.get(name)
            if text is not None and ctx.compat.renews_scripts:
                self.keep(name, text)
        return text

    def keep(self, name: bytes, text: bytes) -> None:
        """Cache a script or renew it. A read leaves that to a proposal of its node."""
        ctx = self._ctx
        if ctx.is_write:
            ctx.keyspace.scripts.note(name, text, ctx.revision, ctx.compat)
        else:
            self._meter.renew_script(name, text)

    def text_of(self, args: Args) -> bytes:
        """Return the text of the script that EVALSHA names."""
        sha = args[1]
        text = self.use_cached(sha)
        if text is None:
            text = self.use_cached(sha.lower())
        if text is None:
            if len(sha) == _SHA_DIGITS and self._ctx.compat.redis_7_4:
                number_of_keys(args)  # Its error comes first.
            raise ReplyError("NOSCRIPT", "No matching script. Please use EVAL.")
        return text

    def running_function(self) -> Reply:
        """Describe a long FCALL for FUNCTION STATS. A log entry sees none: its reply is that of all nodes."""
        running = None if self._ctx.is_write else self._meter.running_function()
        if running is None:
            return None
        args, age_ms = running
        return {b"name": args[1], b"command": list(args), b"duration_ms": age_ms}

    def only_reads(self, args: Args) -> bool:
        """Tell whether the script or the function of a command has the flag `no-writes`."""
        keyspace, name, text = self._ctx.keyspace, args[0].upper(), args[1]
        if name == b"FCALL":
            function = keyspace.libraries.get(function_key(text))
            return function is not None and "no-writes" in decode_function(function)[2]
        script = text if name == b"EVAL" else None
        if name == b"EVALSHA":
            script = keyspace.scripts.get(text.lower())
        try:
            return script is not None and "no-writes" in (script_flags(script) or ())
        except ReplyError:
            return False

    def may_only_read(self, args: Args) -> bool:
        """Tell whether a script has not written in its last runs, so that it should run speculatively."""
        return self._reads.get(args[1], 0) >= READS_MIN

    def needs_log(self, args: Args) -> NeedsLogEntry:
        """Note that a speculative script needs the log. Return the exception that ends its command."""
        self._reads.pop(args[1], None)
        return NeedsLogEntry()

    def report_unloadable(self, library: bytes, reason: str) -> None:
        """Log once that a stored library cannot be loaded."""
        if library not in self.unloadable():
            self._unloadable[library] = self._ctx.keyspace.libraries.revision_of(library)
            _log.error(
                "the stored function library '%s' cannot be loaded: %s. Its functions fail, and other "
                "libraries work. Correct it with FUNCTION LOAD REPLACE, or remove it with FUNCTION DELETE",
                quoted(library),
                reason,
            )

    def unloadable(self) -> list[bytes]:
        """Return the libraries that this node has failed to load, and that nobody has replaced since."""
        present = self._ctx.keyspace.libraries.revision_of
        self._unloadable = {name: old for name, old in self._unloadable.items() if present(name) == old}
        return list(self._unloadable)

    # Running Lua.

    def begin_command(self) -> None:
        """Begin a client's command."""
        self.observations = None
        self._scripts_begun = self._logged_lines = self._ctx.read_time_us = 0
        self._checksum_before = self.writes_checksum

    def observe(self) -> Observations:
        """Return the observations of the client's command, to add one."""
        if self.observations is None:
            self.observations = Observations()
        return self.observations

    def note_read(self, definition: Definition, args: Args) -> None:
        """Observe the keys of a nested command that only reads, if clients track keys."""
        ctx = self._ctx
        if ctx.effects.wanted & KEY_READS:
            changes = ctx.effects.changes_by(ctx.revision) if ctx.is_write else 0
            self.observe().read(keys_of(definition, args), changes)

    def retract(self) -> None:
        """End a client's command that will run again."""
        self.writes_checksum = self._checksum_before

    def compile(self, text: bytes) -> Script:
        """Compile a script. Raise its mistake as a ReplyError."""
        try:
            return self.interpreter.compile(text)
        except ReplyError as error:
            raise self._failure(error) from None

    def run(self, args: Args, text: bytes, *, must_read: bool = False) -> Reply:
        """Run the script of EVAL or EVALSHA. `must_read`: the client has said that it only reads."""
        keys = number_of_keys(args)
        if len(text) > LONG_CODE_BYTES:
            spend_on_code(self._ctx, text)
        script = self.compile(text)
        if must_read and not script.read_only and text.startswith(b"#!") and self._ctx.compat.redis_7_4:
            raise may_write_error()
        if self._ctx.keyspace.slots is not None:
            self._keep_to_slot(script.flags, args[3 : 3 + keys])
        self._command = args[0]
        self._begin(script.flags, read_only=must_read or script.read_only)
        try:
            return self._whole(self.interpreter.run(script, args[3:], keys, self, self._seed()))
        except (ReplyError, _Exhausted) as error:
            raise self._failure(error) from None
        except NeedsLogEntry, NeedsSeed:
            raise self.needs_log(args) from None
        finally:
            self._end(args)

    def run_function(self, args: Args, library: bytes, code: bytes, name: bytes, flags: list[str]) -> Reply:
        """Run the function of FCALL, which is in a library with this code."""
        keys = number_of_keys(args)
        report = partial(self.report_unloadable, library)
        if self._ctx.keyspace.slots is not None:
            self._keep_to_slot(flags, args[3 : 3 + keys])
        self._command = args[0]
        self._begin(flags, read_only="no-writes" in flags)
        try:
            seed = self._seed()
            reply = functions.call(self.interpreter, code, name, args[3:], keys, self, seed, report=report)
            return self._whole(reply)
        except (ReplyError, _Exhausted) as error:
            raise self._failure(error) from None
        except NeedsLogEntry, NeedsSeed:
            raise self.needs_log(args) from None
        finally:
            self._end(args)

    def load_library(self, code: bytes) -> functions.Library:
        """Run the code of a library, which registers its functions."""
        ctx = self._ctx
        self._begin(None, read_only=True, is_load=True)
        try:
            return functions.load(self.interpreter, code, self)
        except ReplyError as error:
            raise self._failure(error, is_load=True) from None
        finally:
            ctx.in_script = False
            charges_entry = ctx.compat.charges_script_overhead
            ctx.budget.end_script(self.interpreter.work_left, charges_entry=charges_entry)

    def _keep_to_slot(self, flags: Collection[str] | None, keys: list[bytes]) -> None:
        """Follow the flags of a script in a sharded cluster. None: it may use all slots of this group."""
        if flags is not None and "no-cluster" in flags:
            raise ReplyError("ERR", "Can not run script on cluster, 'no-cluster' flag is set.")
        is_free = flags is None or "allow-cross-slot-keys" in flags
        self._one_slot = None if is_free else [slot_of(key) for key in keys[:1]]
        self._declared_slots = min(len(keys), 1)

    def _begin(self, flags: Collection[str] | None, *, read_only: bool, is_load: bool = False) -> None:
        """Begin a script. With `read_only`, its writes are errors."""
        ctx, interpreter = self._ctx, self.interpreter
        interpreter.work_left = ctx.budget.begin_script()
        interpreter.work_max = LOAD_UNITS_MAX if is_load else WORKER_LIMITS.work
        ctx.in_script = True
        self._start = _Start(ctx, self.writes_checksum)
        self._scripts_begun += 1
        self._read_only = read_only
        self._is_speculative = not read_only and not ctx.is_write
        self._flags = flags
        self._has_written = self._is_dirty = False
        self._own_refusal = None

    def _whole(self, reply: Reply) -> Reply:
        """Return the reply of a script. Raise a refusal that Redis lacks, which undoes the script."""
        refusal = self._own_refusal
        if refusal is None or not self._ctx.compat.refuses_whole:
            return reply
        if isinstance(reply, ReplyError) and str(reply).startswith(str(refusal)):
            raise ReplyError(reply.code, reply.text, refuses_whole=True)
        return reply

    def _failure(self, error: Exception, *, is_load: bool = False) -> Exception:
        """Return what to raise for a run that has failed."""
        if isinstance(error, _Exhausted):
            limit: ReplyError = error.args[0]
            return limit
        if not isinstance(error, ReplyError) or error not in (too_much_work(), too_much_memory()):
            return error
        if is_load and error == too_much_work():
            timeout = ReplyError("ERR", "Error registering functions: ERR FUNCTION LOAD timeout")
            return self._ctx.budget.too_much(timeout)
        return self._ctx.budget.too_much(error)

    def _end(self, args: Args) -> None:
        ctx = self._ctx
        ctx.in_script = False
        ctx.use(self._start.database)
        ctx.budget.end_script(self.interpreter.work_left)
        if ctx.budget.needs_worker:
            self._reads.pop(args[1], None)  # Nobody knows whether it would have written.
        elif ctx.is_write:
            self._learn(args[1])

    def _seed(self) -> int:
        """Return where math.random begins in the present script."""
        ctx = self._ctx
        if not ctx.is_write:
            return NO_SEED if self._is_speculative else ctx.random.getrandbits(_SEED_BITS)
        if not ctx.compat.seeds_each_script:
            return ctx.revision
        # Seeds that are near each other give almost the same first number. So hash them.
        mixed: int = xxh64_intdigest(b"%d" % self._scripts_begun, ctx.revision)
        return mixed >> 64 - _SEED_BITS

    def _learn(self, name: bytes) -> None:
        """Count how often a script has not written. Nodes may know different things."""
        reads = self._reads
        if self._has_written:
            if name in reads:
                del reads[name]
        elif len(name) <= TEXT_BYTES_MAX:
            if len(reads) >= SCRIPTS_MAX:
                reads.clear()
            reads[name] = reads.get(name, 0) + 1

    # The commands of a script.

    def check_call(
        self, definition: Definition, args: Args, rejection: Rejection | None
    ) -> ReplyError | None:
        """Return the error for a command that the script may not run. Otherwise note what the script does."""
        ctx, flags = self._ctx, definition.flags
        if flags & UNMETERED and not ctx.compat.acl_checks_all_script_calls:
            return None
        if not definition.name or (flags & UNMETERED and len(args) != definition.arity):
            return _wrong_number()
        if flags & NO_SCRIPT and ctx.compat.redis_7_4:
            if definition.waits is None:
                return self._forbid(definition)
            flags &= ~NO_SCRIPT  # The function of a blocking command never waits.
        if rejection is not None:
            return self._deny(definition, rejection)
        if self._one_slot is not None and _leaves_slot(self._one_slot, keys_of(definition, args)):
            return ReplyError("ERR", "Script attempted to access keys that do not hash to the same slot")
        waits = None if ctx.compat.redis_7_4 else definition.waits
        if waits is not None and waits.type == STREAM and waits.may_wait(args, is_earlier=True):
            spelled = args[0].decode("latin-1")
            return ReplyError("ERR", f"{spelled} command is not allowed with BLOCK option from scripts")
        if definition.kind is _WRITE:
            if self._read_only:
                return ReplyError("ERR", "Write commands are not allowed from read-only scripts.")
            if self._is_speculative:
                raise NeedsLogEntry
            self._has_written = True
            self.writes_checksum = _crc32(b" ".join(args), self.writes_checksum)
            if flags & WRITE:
                self._is_dirty = True
        if flags & READONLY:
            self.note_read(definition, args)
        if self.show is not None and not flags & UNMETERED:
            self.show(ctx.database, args)
        if definition is NO_ROOM and self._may_catch_no_room():
            refusal = self._own_refusal = no_room(ctx)
            self._meter.count_script_call(self._resolver.named(args), refusal)
            return refusal
        return self._forbid(definition) if flags & NO_SCRIPT else None

    def _may_add_data(self) -> bool:
        """Tell whether the script may add data although a disk is nearly full (`engine/disk_full.py`)."""
        if not self._ctx.compat.refuses_whole or self._resolver.is_disk_critical:
            return False
        flags = self._flags
        return self._is_dirty if flags is None else "allow-oom" in flags

    def _may_catch_no_room(self) -> bool:
        """Tell whether only the script's command is refused, and not the client's whole command."""
        ctx = self._ctx
        return ctx.compat.refuses_whole and self._flags is None and not (self._is_dirty or ctx.in_transaction)

    def _forbid(self, definition: Definition) -> ReplyError:
        refusal = not_allowed_inside()
        self._meter.count_script_call(definition, refusal)
        return refusal

    def _deny(self, definition: Definition, rejection: Rejection) -> ReplyError:
        """Return the error for a command that is not admitted. MOVED would make drivers repeat the script."""
        ctx, denial, error = self._ctx, rejection.denial, rejection.error
        if denial is None and error.code == CROSSSLOT:
            text = "in script attempted to access keys that don't hash to the same slot"
            return ReplyError("ERR", f"Command '{definition.full_name}' {text}")
        if denial is None:
            return ReplyError("ERR", "Script attempted to access a non local key in a cluster node")
        if ctx.effects.wanted & DENIALS:
            self.observe().deny(denial, definition.name, in_script=True)
        if not ctx.compat.redis_7_4:
            return ReplyError("ERR", f"The user executing the script {_DENIALS[denial.reason]}")
        return error if denial.option else ReplyError("ERR", f"ACL failure in script: {error.text}")

    # The interpreter calls the next methods (`ScriptHost` in `lua/state.py`).

    def call(self, args: Args) -> Reply:
        """Run a command of the script."""
        ctx, name = self._ctx, args[0]
        ctx.budget.count_script_call()
        if len(name) > NAME_BYTES_PER_UNIT and ctx.compat.charges_script_overhead:
            self.interpreter.take_work(len(name) // NAME_BYTES_PER_UNIT)
        if ctx.keyspace.settings.is_disabled(name):
            return _unknown()
        definition = self._resolver.find(args) or own_command(args, ctx.compat, self._resolver.lookup)
        if definition is None:
            refusal = _refuse(args, ctx.compat)
            if refusal.refuses_whole:
                self._own_refusal = refusal
            return refusal
        if definition is NO_ROOM and self._may_add_data():
            definition = self._resolver.named(args)
        if self._is_speculative and (definition.flags & DRAWS or (name.upper() == b"XREAD" and b"+" in args)):
            raise NeedsLogEntry  # Only reads know the id `+`.
        if definition is _TIME and not ctx.is_write and not self._command.upper().endswith(b"_RO"):
            raise NeedsLogEntry  # Also with the flag `no-writes`.
        try:
            reply = self._executor.call_for_script(definition, args)
        except ReplyError as error:
            if ctx.budget.may_be_long or ctx.budget.is_refused:
                raise _Exhausted(error) from None
            if self._is_speculative and ctx.budget.is_out_of_bytes and not ctx.compat.charges_rows:
                raise NeedsLogEntry from None  # A log entry does not count all of these bytes.
            if ctx.compat.scripts_share_work and ctx.budget.is_exhausted:
                self.interpreter.take_work(TOO_MANY_UNITS)  # So the script cannot go on, and changes nothing.
            raise
        if isinstance(reply, ReplyError) and reply.refuses_whole and definition.flags & REFUSES_WHOLE:
            self._own_refusal = reply
        debt = ctx.budget.take_script_debt()
        if debt:
            self.interpreter.take_work(debt)
        return reply

    def undo(self) -> None:
        """Take back all that has happened since the script began, because it begins again.

        That may happen on one node only. So this restores everything that can change the result.
        """
        ctx, start = self._ctx, self._start
        if ctx.keyspace.marks[-1] == FORGOTTEN:
            raise CannotUndo(None)
        ctx.keyspace.number = start.number
        ctx.database = start.database
        ctx.undo(start.changes)
        ctx.budget.rewind(start.charges)
        ctx.rewind_random(start.draws)
        self.writes_checksum = start.writes_checksum
        self._is_dirty, self._own_refusal = False, None
        if self._one_slot is not None:
            del self._one_slot[self._declared_slots :]

    def log(self, level: int, text: bytes) -> None:
        """Write to this node's log."""
        write = partial(_log.log, _LEVELS[level], "%s", quoted(text))
        if self._ctx.budget.in_worker:  # The script may be killed.
            self._logged_lines += 1
            if self._logged_lines <= WORKER_LOG_LINES_MAX:
                write()
        else:
            self._meter.hold(write, len(text))

    def is_allowed(self, args: Args) -> bool | None:
        """Tell whether a command may be called. None: there is no such command."""
        if self._ctx.keyspace.settings.is_disabled(args[0]):
            return None
        definition = self._resolver.find(args)
        user = self._resolver.user
        if definition is NO_ROOM and self._ctx.compat.parses_keys:
            definition = self._resolver.named(args)
        if self._ctx.compat.acl_checks_all_script_calls and (
            definition is None or not definition.name or definition is NO_ROOM
        ):
            known = _published(args)
            if known is not None:
                return user is None or _allows(user, known, args)
        if definition is None:
            return None
        return user is None or user.denial(definition, args) is None


def _leaves_slot(slot: list[int], keys: list[bytes]) -> bool:
    """Tell whether the keys of a command are in another slot. If there is none yet, note theirs."""
    if not keys:
        return False
    if not slot:
        slot.append(slot_of(keys[0]))
    return slot_of(keys[0]) != slot[0]


def may_write_error() -> ReplyError:
    """Return the error of EVAL_RO and FCALL_RO for code whose flags lack `no-writes`."""
    return ReplyError("ERR", "Can not execute a script with write flag using *_ro command.")


def _published(args: Args) -> Definition | None:
    """Return what ACL rules need to know of a command of Redis, whether or not a script can run it."""
    name = _published_name(args)
    facts = published().get(name)
    if facts is None:
        return None
    return Definition(
        name=name.upper().encode(),
        arity=facts["arity"],
        kind=Kind.LOCAL,
        flags=NO_AUTH if "no_auth" in facts["flags"] else 0,
        keys=KeyRange(*facts["keys"]),
        more_keys=counted_keys(facts["key_specifications"])[1],
    )


def _published_name(args: Args) -> str:
    name = args[0].decode("latin-1").lower()
    if len(args) > 1 and f"{name}|help" in published():
        return f"{name}|{args[1].decode('latin-1').lower()}"
    return name


def _allows(user: User, definition: Definition, args: Args) -> bool:
    """Tell whether a user may run a command. With a wrong number of arguments, only its name counts."""
    least = definition.args_min
    if len(args) == least or (len(args) > least and definition.arity < 0):
        return user.denial(definition, args) is None
    denial = user.denial(definition, [*args, *[b"0"] * least][:least])
    return denial is None or denial.reason != COMMAND


def _refuse(args: Args, compat: Compat) -> ReplyError:
    """Return the error for a command that no script may call, or that does not exist."""
    as_redis = compat.redis_edge_replies
    facts, name = published_at(compat), _published_name(args if as_redis else args[:1])
    if name not in facts or not compat.has_commands_of(facts[name].get("level", 1)):
        return _unknown()
    arity = facts[name]["arity"]
    if as_redis and (len(args) < -arity or len(args) != arity > 0):
        return _wrong_number()
    refusal = not_allowed_inside()
    return ReplyError(refusal.code, refusal.text, refuses_whole="noscript" not in facts[name]["flags"])


def _unknown() -> ReplyError:
    return ReplyError("ERR", "Unknown Redis command called from script")


def _wrong_number() -> ReplyError:
    return ReplyError("ERR", "Wrong number of args calling Redis command from script")
