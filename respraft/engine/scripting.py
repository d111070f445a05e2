"""What scripts and functions may do with the keyspace: call commands."""

import logging
from collections.abc import Callable
from itertools import islice
from typing import Any, Final, NamedTuple
from zlib import crc32

from respraft.engine.acl import CHANNEL, COMMAND, KEY, Denial, User
from respraft.engine.arguments import parse_database
from respraft.engine.budget import WRITE_WORK_MAX
from respraft.engine.command_stats import Meter
from respraft.engine.context import Context
from respraft.engine.costs import LONG_CODE_BYTES, spend_on_code
from respraft.engine.definition import NO_AUTH, NO_SCRIPT, PUBSUB, READONLY, Args, Definition, Kind
from respraft.engine.disk_full import NO_ROOM
from respraft.engine.documentation import published
from respraft.engine.numbers import parse_int64
from respraft.engine.resolver import Resolver
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.record import STREAM
from respraft.keyspace.rows import undo
from respraft.lua.interpreter import (
    COMMAND_WORK_MAX,
    DEFAULT_LIMITS,
    WORK_MAX,
    Interpreter,
    NeedsSeed,
    too_much_work,
)
from respraft.lua.state import NO_SEED
from respraft.lua.strings import TOO_MANY_UNITS
from respraft.resp.errors import ReplyError, not_allowed_inside, quoted
from respraft.resp.replies import OK, Reply, SimpleString

READERS_MAX: Final = 10_000
"""Scripts that `Scripting.has_read` remembers."""

READS_MIN: Final = 8
"""A script that has not written so often in a row runs without a log entry the next time."""

SCRIPTS_MAX: Final = 1000
"""Scripts for which this is known."""

TEXT_BYTES_MAX: Final = 1000
"""For longer texts of EVAL it is not known."""

WRITES: Final = SimpleString("WRITES")
"""Reply to a script that ran without a log entry, and wanted to write. It has changed nothing."""

SPELLINGS_MAX: Final = 1000
"""Names of commands whose definition a script finds at once."""

NAME_BYTES_PER_UNIT: Final = 64
"""The sandbox charges for the long words of a command, but not always for its name."""

UNITS_PER_ELEMENT: Final = WORK_MAX // WRITE_WORK_MAX
"""Units of a script that take as long as a command takes for one element."""

FREE_ELEMENTS: Final = WRITE_WORK_MAX // 2
"""When the commands of a script have touched more elements, each further one takes `UNITS_PER_ELEMENT` from
the work that the script itself may do. Few scripts do so much of both."""

_DIFFER_IN_READS: Final = frozenset({b"HRANDFIELD", b"RANDOMKEY", b"SRANDMEMBER", b"TIME", b"ZRANDMEMBER"})
"""Commands that draw from the node's random numbers, or read its clock, if they run without a log entry."""

_SEED_BITS: Final = 48
_WORD: Final = (1 << 64) - 1

_DENIALS: Final = {
    COMMAND: "can't run this command or subcommand",
    KEY: "can't access at least one of the keys mentioned in the command arguments",
    CHANNEL: "can't publish to the channel mentioned in the command",
}

_LEVELS: Final = (logging.DEBUG, logging.INFO, logging.INFO, logging.WARNING)
_log: Final = logging.getLogger("respraft.scripts")


_DIGITS: Final = {b"%d" % digit: digit for digit in range(10)}


def number_of_keys(args: Args) -> int:
    """Return the third word of EVAL and FCALL."""
    count = _DIGITS.get(args[2], -1)
    if count < 0:
        count = parse_int64(args[2])
        if count < 0:
            raise ReplyError("ERR", "Number of keys can't be negative")
    if count > len(args) - 3:
        raise ReplyError("ERR", "Number of keys can't be greater than number of args")
    return count


class Writes(Exception):
    """A script without a log entry wants to write, or to do something else that needs the log.

    Random numbers need it. A script that writes in one of ten cases would otherwise draw again in the log,
    and write in one of a hundred.
    """


class ScriptUsage(NamedTuple):
    """What INFO says of scripts."""

    scripts: int
    """Those of SCRIPT LOAD."""
    libraries: int
    functions: int
    memory_bytes: int
    """Of Lua on this node. The texts are on disk."""


class Scripting:
    """One for each keyspace. Scripts use it one after the other."""

    def __init__(
        self,
        keyspace: Keyspace,
        ctx: Context,
        finder: Resolver,
        run: Callable[[Definition, Args], Reply],
        meter: Meter,
    ) -> None:
        """Make no interpreter before the first script.

        Args:
            keyspace: Has the scripts, the libraries and the users.
            ctx: The context of all commands.
            finder: Finds the commands of scripts.
            run: Runs them (`Executor.run_inside`).
            meter: Counts them.
        """
        self.scripts: Final = keyspace.scripts
        self.libraries: Final = keyspace.libraries
        self.users: Final = keyspace.users
        self.shortages: Final = keyspace.shortages
        self.show: Callable[[int, Args], None] | None = None
        """Gets database and words of each command of a script, while somebody monitors them."""
        self.limits = DEFAULT_LIMITS
        """Tests set lower ones before the first script."""
        self.running = False
        """The present command is a part of a script or a function."""
        self._keyspace: Final = keyspace
        self._ctx: Final = ctx
        self._finder: Final = finder
        self._run: Final = run
        self._meter: Final = meter
        self._interpreter: Interpreter | None = None
        self._readers: dict[int, None] = {}
        self._free: dict[bytes, Definition] = {}
        """Commands that every script may call, unless somebody restricts or monitors it."""
        self._revision = -1  # Of the present command.
        self._scripts_begun = 0  # By the present command.
        self._unloadable: dict[bytes, int] = {}
        """Libraries that the log has reported, with their revision at that time."""
        self.writes_checksum = 0
        """Of the writes that the scripts of the present log entry have called, for the fingerprint."""
        self.read_work = 0
        """What the scripts of the present read have computed, in elements."""
        # Of the present script.
        self._is_guessed = False
        """It may write, but runs without a log entry. It must not be able to tell that."""
        self._start: tuple[Any, ...] = ()
        self._work_left = 0
        self._paid_until = 0
        """The script pays for the work of its commands when `Context.work_left` is below this."""
        self._checked = False
        self._read_only = False
        self._has_read = False
        self._has_written = False
        self._reads: dict[bytes, int] = {}
        """How often scripts have not written since they wrote, by the word that names them."""

    @property
    def interpreter(self) -> Interpreter:
        """Return what runs Lua."""
        if self._interpreter is None:
            self._interpreter = Interpreter(self.limits)
        return self._interpreter

    def usage(self) -> ScriptUsage:
        """Return how many scripts and functions there are, and what they need."""
        functions = sum(name.startswith(b"@") for name in self.libraries.names())
        memory_bytes = 0 if self._interpreter is None else self._interpreter.memory_bytes
        return ScriptUsage(len(self.scripts), len(self.libraries) - functions, functions, memory_bytes)

    def text_of(self, sha: bytes) -> bytes:
        """Return the text of a script that is kept."""
        text = self.scripts.get(sha) or self.scripts.get(sha.lower())
        if text is None:
            raise ReplyError("NOSCRIPT", "No matching script. Please use EVAL.")
        return text

    def run(self, args: Args, text: bytes, *, must_read: bool = False) -> Reply:
        """Run a script.

        Args:
            args: The words of EVAL or EVALSHA.
            text: Of the script.
            must_read: The client has said that the script only reads.
        """
        keys = number_of_keys(args)
        if len(text) > LONG_CODE_BYTES:
            spend_on_code(self._ctx, text)
        interpreter = self.interpreter
        script = interpreter.compile(text)
        self.begin_script(read_only=must_read or script.read_only)
        try:
            return interpreter.run(script, args[3:], keys, self, self.seed())
        except (Writes, NeedsSeed):
            return self.needs_log(args)
        finally:
            self.end_script(args)

    def seed(self) -> int:
        """Return where math.random begins in the present script."""
        ctx = self._ctx
        if not ctx.revision:
            return NO_SEED if self._is_guessed else ctx.random.getrandbits(_SEED_BITS)
        if not ctx.compat.seeds_each_script:
            return ctx.revision
        # Seeds that are near each other give almost the same first number. So mix them, as SplitMix64 does.
        mixed = ctx.revision * 0x9E3779B97F4A7C15 + self._scripts_begun & _WORD
        mixed = (mixed ^ mixed >> 30) * 0xBF58476D1CE4E5B9 & _WORD
        mixed = (mixed ^ mixed >> 27) * 0x94D049BB133111EB & _WORD
        return mixed >> 64 - _SEED_BITS

    def report_unloadable(self, library: bytes, reason: str) -> None:
        """Log once that a stored library cannot be loaded."""
        if library not in self.unloadable():
            self._unloadable[library] = self.libraries.revision_of(library)
            _log.error(
                "the stored function library '%s' cannot be loaded: %s. Its functions fail, and other "
                "libraries work. Correct it with FUNCTION LOAD REPLACE, or remove it with FUNCTION DELETE",
                quoted(library),
                reason,
            )

    def unloadable(self) -> list[bytes]:
        """Return the libraries that this node has failed to load, and that nobody has replaced since."""
        present = self.libraries.revision_of
        self._unloadable = {name: old for name, old in self._unloadable.items() if present(name) == old}
        return list(self._unloadable)

    def begin_read(self) -> None:
        """Begin a read. All reads have the same revision."""
        self._revision = -1
        self.read_work = 0

    def begin_script(self, *, read_only: bool) -> None:
        """Begin a script.

        Args:
            read_only: Commands that write are errors. Without this, and without a log entry, they end the
                script with the exception `Writes`.

        Raises:
            ReplyError: the scripts of this command have done too much already.
        """
        ctx, keyspace = self._ctx, self._keyspace
        interpreter = self.interpreter
        if ctx.revision != self._revision:
            self._revision = ctx.revision
            self._scripts_begun = 0
            interpreter.work_left = COMMAND_WORK_MAX
        elif interpreter.work_left < 0:
            ctx.work_left = -1  # The whole transaction fails, because its scripts share the limit.
            raise too_much_work()
        self._work_left = interpreter.work_left
        revision, draws = ctx.draws
        self._start = (
            len(keyspace.journal),
            keyspace.number,
            keyspace.written_bytes,
            ctx.database,
            self.writes_checksum,
            ctx.work_left,
            ctx.bytes_left,
            ctx.budget.mark(),
            draws.getstate() if revision == ctx.revision != 0 else None,
        )
        interpreter.compat = ctx.compat
        self._begin_to_share()
        self._checked = self._finder.short or ctx.user is not None or self.show is not None
        self._read_only = read_only
        self._is_guessed = not read_only and not ctx.revision
        self._scripts_begun += 1
        self._has_read = self._has_written = False
        self.running = True

    def end_script(self, args: Args) -> None:
        """End the script that these words have called."""
        self.running = False
        ctx, database = self._ctx, self._start[3]
        if ctx.database != database:
            ctx.use(database)
        if ctx.revision:
            ctx.entry_work_left -= self._work_done()
            self._learn(args[1])
        else:
            self.read_work += self._work_done()
        if self._has_read:
            self._readers[ctx.revision or -id(ctx.request)] = None
            if len(self._readers) > READERS_MAX:
                self._readers = dict.fromkeys(islice(self._readers, READERS_MAX // 2, None))

    def end_library(self) -> None:
        """End the run of a library that is being loaded."""
        self.running = False
        if self._ctx.compat.charges_script_overhead:
            self._ctx.entry_work_left -= self._work_done()

    def _work_done(self) -> int:
        """Return what the present script has computed, in elements."""
        return (self._work_left - self.interpreter.work_left) // UNITS_PER_ELEMENT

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

    def needs_log(self, args: Args) -> Reply:
        """Return the reply to a script that has run without a log entry, and wants to write."""
        self._reads.pop(args[1], None)
        return WRITES

    def may_only_read(self, args: Args) -> bool:
        """Tell whether a script has not written lately, so that it should run without a log entry."""
        return self._reads.get(args[1], 0) >= READS_MIN

    def has_read(self, origin: int) -> bool:
        """Tell whether a script that has just run has read keys. Ask once.

        Args:
            origin: Revision of the script's command, or the negative identity of its words if it has none.
        """
        return self._readers.pop(origin, self) is None

    # The interpreter calls these methods (`Host` in `lua/state.py`).

    def call(self, args: Args) -> Reply:
        """Run a command of the script."""
        try:
            return self._call(args)
        except ReplyError:
            ctx = self._ctx
            if self._is_guessed and ctx.bytes_left < 0 and not ctx.compat.charges_rows:
                raise Writes from None  # A log entry does not count all of these bytes.
            if ctx.compat.scripts_share_work and (ctx.work_left < 0 or ctx.bytes_left < 0):
                self.interpreter.take_work(TOO_MANY_UNITS)  # So the script cannot go on, and changes nothing.
            raise

    def _call(self, args: Args) -> Reply:
        definition = self._free.get(args[0])
        if definition is None or self._checked or not definition.args_min <= len(args) <= definition.args_max:
            reply = self._call_checked(args)
        else:
            if definition.kind is Kind.WRITE:
                refusal = self._write(args)
                if refusal is not None:
                    return refusal
            else:
                self._has_read = True
            reply = self._run(definition, args)
            self._meter.count_untimed(definition, reply)
        work_left = self._ctx.work_left
        if work_left < self._paid_until:
            self.interpreter.take_work((self._paid_until - work_left) * UNITS_PER_ELEMENT)
            self._paid_until = work_left
        return reply

    def _begin_to_share(self) -> None:
        """Begin to count what the script pays for its commands."""
        ctx = self._ctx
        self._paid_until = ctx.work_left - FREE_ELEMENTS if ctx.compat.scripts_share_work else -(1 << 62)

    def _write(self, args: Args) -> ReplyError | None:
        """Note that the script writes, or return why it may not."""
        if self._read_only:
            return ReplyError("ERR", "Write commands are not allowed from read-only scripts.")
        if not self._ctx.revision:
            raise Writes
        self._has_written = True
        self.writes_checksum = crc32(b" ".join(args), self.writes_checksum)
        return None

    def undo(self) -> None:
        """Take back all that has happened since the script began, because it begins again.

        That may happen on one node only. So this restores everything that can change the result.
        """
        ctx, keyspace = self._ctx, self._keyspace
        length, keyspace.number, keyspace.written_bytes, database, *rest = self._start
        self.writes_checksum, *limits, charges, draws = rest
        undo(keyspace.journal, length)
        ctx.use(database)
        ctx.work_left, ctx.bytes_left = limits
        ctx.budget.rewind(charges)
        self._begin_to_share()
        if draws is None:
            ctx.draws = 0, ctx.draws[1]
        else:
            ctx.draws[1].setstate(draws)

    def log(self, level: int, text: bytes) -> None:
        """Write to this node's log."""
        _log.log(_LEVELS[level], "%s", quoted(text))

    def is_allowed(self, args: Args) -> bool | None:
        """Tell whether a command may be called. None: there is no such command."""
        definition = self._finder.find(args)
        user = self._ctx.user
        if self._ctx.compat.acl_checks_all_script_calls and (
            definition is None or not definition.name or definition is NO_ROOM
        ):
            known = _published(args)
            if known is not None:
                return user is None or _allows(user, known, args)
        if definition is None:
            return None
        return user is None or user.denial(definition, args) is None

    def _call_checked(self, args: Args) -> Reply:
        ctx = self._ctx
        name = args[0].upper()
        if len(name) > NAME_BYTES_PER_UNIT and ctx.compat.charges_script_overhead:
            self.interpreter.take_work(len(name) // NAME_BYTES_PER_UNIT)
        differs = name in _DIFFER_IN_READS
        if self._is_guessed and (differs or (name == b"XREAD" and b"+" in args)):  # Only reads know `+`.
            raise Writes
        own = _OWN.get(name)
        if own is not None:
            return self._call_own(own, args)
        definition = self._finder.find(args)
        if definition is None:
            return _refuse(args, as_redis=ctx.compat.redis_edge_replies)
        if not definition.name:
            return _wrong_number()
        refusal = self._check_access(definition, args)
        if refusal is not None:
            return refusal
        waits = definition.waits
        if waits is not None and waits.type == STREAM and waits.may_wait(args):
            spelled = args[0].decode("latin-1")
            return ReplyError("ERR", f"{spelled} command is not allowed with BLOCK option from scripts")
        if definition.kind is Kind.WRITE:
            refusal = self._write(args)
            if refusal is not None:
                return refusal
        if definition.flags & READONLY:
            self._has_read = True
        if self.show is not None:
            self.show(ctx.database, args)
        if (
            waits is None
            and not differs
            and not definition.flags & (NO_SCRIPT | PUBSUB)
            and (definition.kind is Kind.WRITE or definition.flags & READONLY)
            and b"|" not in definition.name
            and not self._finder.short
            and len(self._free) < SPELLINGS_MAX
        ):
            self._free[args[0]] = definition
        reply: Reply = ctx.call(args)
        self._meter.count_untimed(definition, reply)
        return reply

    def _call_own(self, definition: Definition, args: Args) -> Reply:
        """Run a command of `_OWN`."""
        if self._ctx.compat.acl_checks_all_script_calls:
            refusal = (
                self._check_access(definition, args) if len(args) == definition.arity else _wrong_number()
            )
            if refusal is not None:
                return refusal
        assert definition.function is not None
        reply: Reply = definition.function(self._ctx, args)
        return reply

    def _check_access(self, definition: Definition, args: Args) -> ReplyError | None:
        """Return the error for a command that the ACL of the script's user forbids."""
        user = self._ctx.user
        denial: Denial | None = None if user is None else user.denial(definition, args)
        if denial is None:
            return None
        return ReplyError("ERR", f"The user executing the script {_DENIALS[denial.reason]}")


def _published(args: Args) -> Definition | None:
    """Return what ACL rules need to know of a command of Redis, whether or not a script can run it."""
    name = _published_name(args)
    facts = published().get(name)
    if facts is None:
        return None
    flags = NO_AUTH if "no_auth" in facts["flags"] else 0
    return Definition(name=name.upper().encode(), arity=facts["arity"], kind=Kind.LOCAL, flags=flags)


def _published_name(args: Args) -> str:
    name = args[0].decode("latin-1").lower()
    if len(args) > 1 and f"{name}|help" in published():
        return f"{name}|{args[1].decode('latin-1').lower()}"
    return name


def _allows(user: User, definition: Definition, args: Args) -> bool:
    """Tell whether a user may run a command. With a wrong number of words, only its name counts."""
    least = definition.args_min
    if len(args) == least or (len(args) > least and definition.arity < 0):
        return user.denial(definition, args) is None
    denial = user.denial(definition, [*args, *[b"0"] * least][:least])
    return denial is None or denial.reason != COMMAND


def _refuse(args: Args, *, as_redis: bool) -> ReplyError:
    """Return the error for a command that no script may call, or that does not exist."""
    facts, name = published(), _published_name(args if as_redis else args[:1])
    if name not in facts:
        return ReplyError("ERR", "Unknown Redis command called from script")
    arity = facts[name]["arity"]
    if as_redis and (len(args) < -arity or len(args) != arity > 0):
        return _wrong_number()
    return not_allowed_inside()


def _wrong_number() -> ReplyError:
    return ReplyError("ERR", "Wrong number of args calling Redis command from script")


def _select(ctx: Context, args: Args) -> Reply:
    if len(args) != 2:
        return ReplyError("ERR", "wrong number of arguments for 'select' command")
    try:
        ctx.use(parse_database(args[1]))
    except ReplyError as error:
        return error.caught()
    return OK


def _time(ctx: Context, _args: Args) -> Reply:
    seconds, milliseconds = divmod(ctx.now_ms, 1000)
    return [b"%d" % seconds, b"%d" % (milliseconds * 1000)]


_OWN: Final = {
    b"SELECT": Definition(name=b"SELECT", arity=2, kind=Kind.LOCAL, function=_select),
    b"TIME": Definition(name=b"TIME", arity=1, kind=Kind.LOCAL, function=_time),
}
"""Commands that concern the connection or the node elsewhere. In a script, the time is that of the log."""
