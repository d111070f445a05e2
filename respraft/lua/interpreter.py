"""Run scripts (EVAL), and keep them compiled."""

import re
from dataclasses import dataclass
from hashlib import sha1
from typing import Any, Final

from respraft.byte_strings import up_to_zero
from respraft.compat import CURRENT, Compat
from respraft.lua.shebang import body_of, script_flags
from respraft.lua.state import (
    ADDRESSES,
    CALL_UNITS,
    EARNING_CALLS_MAX,
    LIST_AT,
    PLAIN_KEYS,
    REPLY_BYTES_MAX,
    SIMPLE,
    STAND_INS,
    STRING_BYTES_MAX,
    OutOfMemory,
    OutOfMemoryLate,
    ScriptHost,
    State,
)
from respraft.lua.strings import LONG_BYTES
from respraft.lua.values import to_error, to_integer, to_reply
from respraft.resp.errors import ReplyError, over_limit
from respraft.resp.replies import Reply

WORK_MAX: Final = 1_000_000
"""Units that one script may spend: 0.2 s at worst. A unit is an instruction of Lua."""

COMMAND_WORK_MAX: Final = 5 * WORK_MAX
"""When the scripts of a command have spent more than this, no other begins. A transaction can run many: a job
queue adds hundreds of jobs at once, with a script for each."""

RUN_UNITS: Final = 50
"""What each run costs besides its own work."""

NEW_STATE_UNITS: Final = 10_000
"""What a run costs besides if it needs a new Lua state."""

OBJECT_KEYS_FACTOR: Final = 10
"""A run that stops at an object key ends its Lua state if it has allocated much. Nodes measure that
differently. So it pays its own work this many times instead, up to NEW_STATE_UNITS."""

MEMORY_BYTES_MAX: Final = 64 << 20
"""What one run may allocate. Nothing is freed before its end, so this bounds the work for allocating, too."""

FIRST_TRY_BYTES_MAX: Final = MEMORY_BYTES_MAX // 4
"""The same in a used Lua state. What is left there makes less difference than the other three quarters."""

GARBAGE_BYTES_MAX: Final = 2 << 20
"""Free the memory of runs when it is more than this."""

KEPT_BYTES_MAX: Final = 6 << 20
"""Take a new Lua state when the old one keeps more than this."""

CODE_BYTES_MAX: Final = 1 << 20
"""Compiling takes about 0.2 s for this size."""

_TOO_LONG: Final = b"the code is too long: at most %d bytes" % CODE_BYTES_MAX
_TOO_COMPLEX: Final = b"function or expression too complex"
"""Of `lua/sandbox/environment.lua`. Lua's own mistake of this kind begins with its line."""

JUMPS_MAX: Final = 12_000
"""Compiling a chain of these words takes the square of its length (`luaK_concat` in lcode.c): about 0.2 s for
so many. Code with more of them is too much work, so only a worker compiles it."""

_JUMPS: Final = re.compile(rb"\b(?:or|and|elseif|break)\b")

LONG_TOKENS_MAX: Final = 5000
"""Long strings and names can collide (`strings.py`). Compiling then takes the square of their number: about
0.2 s for so many. Only a worker compiles code with more of them."""

_TOKEN: Final = re.compile(
    rb"""(?:--)?\[(=*+)\[.*?(?:\]\1\]|\Z)|--[^\r\n]*|"(?:[^"\\]|\\.)*+"?|'(?:[^'\\]|\\.)*+'?|\b\w{%d,}"""
    % LONG_BYTES,
    re.DOTALL,
)
"""Comments, strings, and long names."""

COMPILED_MAX: Final = 1000
"""So many scripts stay compiled. Others are compiled again."""


def too_much_work() -> ReplyError:
    """The script was stopped, and has changed nothing."""
    return ReplyError("ERR", "the script does too much work. It was stopped, and nothing was changed")


def too_much_memory() -> ReplyError:
    """The script was stopped, and has changed nothing."""
    return ReplyError("ERR", "the script needs too much memory. It was stopped, and nothing was changed")


def too_large() -> ReplyError:
    """The script was stopped in a worker, and has changed nothing."""
    return over_limit(
        f"the script needs too much memory for one string (at most {STRING_BYTES_MAX >> 20} MiB) or for "
        f"its reply ({REPLY_BYTES_MAX >> 20} MiB). It was stopped, and nothing was changed",
    )


@dataclass(frozen=True, slots=True)
class Limits:
    """What one run may use. All nodes must have the same limits, except for `first_try_bytes`."""

    work: int = WORK_MAX
    memory_bytes: int = MEMORY_BYTES_MAX
    first_try_bytes: int = FIRST_TRY_BYTES_MAX
    is_unlimited: bool = False
    """See `State`. A lack of memory is then no reply, but raises MemoryError."""


DEFAULT_LIMITS: Final = Limits()
WORKER_LIMITS: Final = Limits(1 << 50, 1 << 30, 1 << 30, is_unlimited=True)


class NeedsSeed(Exception):
    """A run with NO_SEED has called math.random."""


@dataclass(frozen=True, slots=True)
class Script:
    """A script without mistakes."""

    text: bytes
    sha: bytes
    """Names it in errors."""
    read_only: bool
    """It says of itself that it does not write."""
    flags: frozenset[str] | None = None
    """Of its first line. None: it has no such line."""


class Interpreter:
    """Runs scripts one after the other. Each one may change only what its host changes."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        """Prepare the first Lua state."""
        self._limits = limits
        self.work_left = COMMAND_WORK_MAX
        """What is left for the scripts of this command. Set it to COMMAND_WORK_MAX for each one, and begin
        no script if it is negative."""
        self.work_max = limits.work
        """What the next runs may spend, if that is less than the limit."""
        self.compat = CURRENT
        self._plain = self._running = _Runner(limits, PLAIN_KEYS, self.compat)
        self._runners = {PLAIN_KEYS: self._plain}

    @property
    def memory_bytes(self) -> int:
        """Return how much memory Lua uses."""
        return sum([runner.state.used() for runner in self._runners.values()])

    def compiled_bytes(self) -> int:
        """Free the garbage. Return how much more memory Lua uses than without any script."""
        return sum([runner.compiled_bytes() for runner in self._runners.values()])

    def forget(self, *, libraries: bool) -> None:
        """Drop the compiled code of all scripts, or of all libraries."""
        for runner in self._runners.values():
            runner.forget(libraries=libraries)

    def compile(self, text: bytes) -> Script:
        """Compile a script, and keep it for some time.

        Raises:
            ReplyError: the script has a mistake, or compiling it is too much work.
        """
        self._plain.follow(self.compat)
        script = self._plain.scripts.get(text)
        if script is None:
            flags = script_flags(text)
            compiled = self._plain.compiled(text, library=False)
            if isinstance(compiled, bytes):
                raise _not_compiled(compiled)
            sha = sha1(text, usedforsecurity=False).hexdigest().encode()
            read_only = flags is not None and "no-writes" in flags
            script = self._plain.scripts[text] = Script(text, sha, read_only, flags)
        return script

    def run(self, script: Script, words: list[bytes], keys: int, host: ScriptHost, seed: int) -> Reply:
        """Run a script, and return its reply. An error of the script is returned as a ReplyError.

        Args:
            script: From `compile`.
            words: The arguments: KEYS, then ARGV.
            keys: How many of them are keys.
            host: Executes the commands of the script. An exception that it raises is raised here again.
            seed: Where math.random begins. It must be the same on every node.

        Raises:
            ReplyError: the script has reached a limit. What it has changed must be undone.
            NeedsSeed: see there.
        """
        result = self._execute(None, script.text, words, keys, host, seed)
        if isinstance(result, bytes):
            raise _not_compiled(result)
        return self.reply_of(result, script.sha)

    def run_library(
        self, code: bytes, called: bytes | None, words: list[bytes], keys: int, host: ScriptHost, seed: int
    ) -> tuple[Any, ...] | bytes:
        """Load a library, and call one of its functions. `functions.py` uses this.

        Args:
            code: The source.
            called: The name of a function, or None to get the list of the functions.
            words: As for `run`.
            keys: As for `run`.
            host: As for `run`.
            seed: As for `run`.

        Returns:
            A result of `State.run`, or the text of the mistake if the code cannot be compiled.
        """
        return self._execute(called or False, code, words, keys, host, seed)

    def reply_of(self, result: tuple[Any, ...], title: bytes) -> Reply:
        """Return the reply for a result of `State.run`. `title` names the script or function in errors."""
        if len(result) == SIMPLE:
            return to_integer(result[1]) if type(result[1]) is float else result[1]
        if result[1] is True:
            return to_reply(result[LIST_AT:], self.compat)
        text, source, line = result[2:5]
        if self.compat.redis_7_4:
            text = up_to_zero(text)
        if source is not None and line is not None:
            text = b"%b script: %b, on %b:%d." % (text, title, source, line)
        return to_error(text)

    def take_work(self, units: int) -> None:
        """Count the work of a command as work of the script. `ScriptHost.call` may use this."""
        self._running.take_work(units)

    @property
    def _most_work(self) -> int:
        """Units that are charged for a run that has reached a limit."""
        return self._limits.work + (EARNING_CALLS_MAX * CALL_UNITS if self.compat.scripts_share_work else 0)

    def _execute(
        self,
        called: bytes | bool | None,
        text: bytes,
        words: list[bytes],
        keys: int,
        host: ScriptHost,
        seed: int,
    ) -> tuple[Any, ...] | bytes:
        """Run something, and count its work. Return a result of `State.run`, or the mistake in the code."""
        try:
            self._running = self._plain
            result = self._plain.run(self, called, text, words, keys, host, seed)
            if len(result) > SIMPLE and _reason(result) == b"keys":
                result = self._execute_with_object_keys(called, text, words, keys, host, seed)
        except OutOfMemory as error:
            if self._limits.is_unlimited:
                raise MemoryError from None
            self.work_left -= self._most_work  # It took as long as much work does.
            raise (too_much_work() if isinstance(error, _GivenUp) else too_much_memory()) from None
        if isinstance(result, bytes):
            return result
        if _reason(result) is not None:
            if _reason(result) == b"seed":
                raise NeedsSeed
            if _reason(result) == b"size":
                raise too_large()
            if _reason(result) == b"work":
                self.work_left -= self._most_work
                raise too_much_work()
        self.work_left -= RUN_UNITS + int(result[0])
        return result

    def _execute_with_object_keys(
        self,
        called: bytes | bool | None,
        text: bytes,
        words: list[bytes],
        keys: int,
        host: ScriptHost,
        seed: int,
    ) -> tuple[Any, ...] | bytes:
        """Begin a run again that has used a table or a function as a key.

        Without `Compat.orders_object_keys`, other nodes may have no stand-ins, and count other instructions.
        So a run that is the same on all of them is repeated in their way.
        """
        host.undo()
        result = self._use(STAND_INS).run(self, called, text, words, keys, host, seed)
        if self.compat.orders_object_keys and isinstance(result, tuple):
            self.work_left -= min(NEW_STATE_UNITS, OBJECT_KEYS_FACTOR * (RUN_UNITS + int(result[0])))
        if (
            not self.compat.orders_object_keys
            and not self._running.needs_stand_ins
            and _reason(result) not in (b"work", b"seed")
        ):
            host.undo()
            return self._use(ADDRESSES).run(self, called, text, words, keys, host, seed)
        return result

    def _use(self, keys: bytes) -> _Runner:
        if keys not in self._runners:
            self._runners[keys] = _Runner(self._limits, keys, self.compat)
        self._running = self._runners[keys]
        return self._running


def _reason(result: tuple[Any, ...] | bytes) -> Any:
    """Return why a run has failed (`finish` in `lua/sandbox/run.lua`), or None."""
    return result[-1] if isinstance(result, tuple) and len(result) > SIMPLE and result[1] is False else None


def _is_stopped(result: tuple[Any, ...]) -> bool:
    return _reason(result) not in (None, False, b"library")


def _is_slow_to_compile(code: bytes) -> bool:
    if len(code) > JUMPS_MAX and len(_JUMPS.findall(code)) > JUMPS_MAX:
        return True
    if len(code) <= LONG_BYTES * LONG_TOKENS_MAX:
        return False
    tokens = (match[0] for match in _TOKEN.finditer(code))
    return sum([len(token) >= LONG_BYTES and token[:2] != b"--" for token in tokens]) > LONG_TOKENS_MAX


def _not_compiled(mistake: bytes) -> ReplyError:
    return compile_error(b"ERR Error compiling script (new function): ", mistake)


def compile_error(title: bytes, mistake: bytes) -> ReplyError:
    """Return the error for code that has a mistake, or that is beyond a limit."""
    error = to_error(title + mistake)
    return over_limit(error.text) if mistake in (_TOO_LONG, _TOO_COMPLEX) else error


class _GivenUp(OutOfMemory):
    """The run is not tried with the full limit, and its reply says that it did too much work."""


class _Runner:
    """A Lua state that is used again and again, with the results of a new one."""

    def __init__(self, limits: Limits, keys: bytes, compat: Compat) -> None:
        """`keys` and `compat` are as for `State`."""
        self._limits, self._keys, self._compat = limits, keys, compat
        self.scripts: dict[bytes, Script] = {}
        self._compiled: tuple[dict[bytes, Any], dict[bytes, Any]] = {}, {}
        """Scripts and libraries, by their texts."""
        self.state = self._new_state()
        self._fresh: State | None = None
        """The new state that runs a script again, because it needs more memory."""
        self._clean_at = self.state.used() + GARBAGE_BYTES_MAX
        self.needs_stand_ins = False
        """See `State.needs_stand_ins`."""

    def follow(self, compat: Compat) -> None:
        """Take a new Lua state if the feature level has changed."""
        if compat is not self._compat:
            self._compat = compat
            self._renew()

    def take_work(self, units: int) -> None:
        """See `State.take_work`."""
        (self._fresh or self.state).take_work(units)

    def compiled_bytes(self) -> int:
        """See `Interpreter.compiled_bytes`."""
        if self.state.used() != self.state.used_when_collected:
            self._collect()
        return max(0, self.state.used() - self.state.used_when_new)

    def forget(self, *, libraries: bool) -> None:
        """See `Interpreter.forget`."""
        self._compiled[libraries].clear()
        if not libraries:
            self.scripts.clear()
        self.state.used_when_collected = 0

    def compiled(self, text: bytes, *, library: bool) -> Any:
        """Return a Lua function, or the text of the mistake. The next call may end its Lua state."""
        compiled = self._compiled[library].get(text)
        if compiled is None:
            compiled = self._compile(body_of(text), library=library)
            if isinstance(compiled, bytes):
                self._tidy()
            else:
                self._compiled[library][text] = compiled
        return compiled

    def run(
        self,
        owner: Interpreter,
        called: bytes | bool | None,
        text: bytes,
        words: list[bytes],
        keys: int,
        host: ScriptHost,
        seed: int,
    ) -> tuple[Any, ...] | bytes:
        """Return a result of `State.run`, or the mistake in the code.

        Raises:
            OutOfMemory: even a new state with the full limit has not enough.
        """
        self.follow(owner.compat)
        # Where a run can end at the first limit, a new state decides: it is the same on all nodes.
        for is_new in _ONE_TRY if owner.compat.retries_late_out_of_memory else _TWO_TRIES:
            compiled = self.compiled(text, library=called is not None)
            if isinstance(compiled, bytes):
                return compiled
            try:
                result = self._run_in(self.state, owner, compiled, called, words, keys, host, seed)
                # An overflow can hide that the memory has run out, if the sandbox has no stack to notice it.
                # An unlimited state has the same history on all nodes, so it needs no second try.
                if not self.state.has_overflowed or _is_stopped(result) or self._limits.is_unlimited:
                    return result
            except OutOfMemory as error:
                if self._limits.is_unlimited:
                    raise
                self._renew()
                if is_new and isinstance(error, OutOfMemoryLate):
                    raise _GivenUp from None
            finally:
                self._tidy()
            host.undo()
        state = self._fresh = State(self._limits.memory_bytes, self._keys, compat=self._compat)
        try:
            compiled = state.compile(body_of(text), _NAMES[called is not None], library=called is not None)
            result = self._run_in(state, owner, compiled, called, words, keys, host, seed)
            # All nodes get here after an overflow, but not all for lack of memory.
            if state.has_overflowed and not _is_stopped(result) and owner.compat.charges_script_overhead:
                owner.work_left -= NEW_STATE_UNITS
            return result
        finally:
            self._fresh = None
            state.close()

    def _run_in(
        self,
        state: State,
        owner: Interpreter,
        compiled: Any,
        called: bytes | bool | None,
        words: list[bytes],
        keys: int,
        host: ScriptHost,
        seed: int,
    ) -> tuple[Any, ...]:
        result = state.run(compiled, called, words, keys, host, min(self._limits.work, owner.work_max), seed)
        if self._keys == STAND_INS:
            self.needs_stand_ins = state.needs_stand_ins()
        return result

    def _compile(self, code: bytes, *, library: bool) -> Any:
        if len(code) > CODE_BYTES_MAX:
            return _TOO_LONG
        is_counted = self._compat.charges_lua_operands and not self._limits.is_unlimited
        if is_counted and _is_slow_to_compile(code):
            raise too_much_work()
        if len(self._compiled[0]) + len(self._compiled[1]) >= COMPILED_MAX:
            self._renew()
        for is_new in _TWO_TRIES:
            try:
                compiled = self.state.compile(code, _NAMES[library], library=library)
            except OutOfMemory:
                if self._limits.is_unlimited:
                    raise MemoryError from None
            except BaseException:
                self._renew()
                raise
            else:
                # Near the limit, a new state decides. It may need more for a moment.
                if is_new or 2 * self.state.used() < self._limits.first_try_bytes:
                    return compiled
            self._renew()
        if is_counted:
            raise too_much_work()
        return b"not enough memory"

    def _tidy(self) -> None:
        """Prepare the state for the next run, however the last one has ended."""
        state = self.state
        used = state.used_before = state.used()
        if state.has_overflowed or state.lacks_memory:
            self._renew()
        elif used > self._clean_at:
            self._collect()

    def _collect(self) -> None:
        if self.state.collect() > KEPT_BYTES_MAX:
            self._renew()
        self._clean_at = self.state.used() + GARBAGE_BYTES_MAX

    def _new_state(self) -> State:
        limits = self._limits
        return State(
            limits.first_try_bytes,
            self._keys,
            compat=self._compat,
            is_first_try=not limits.is_unlimited,
            is_unlimited=limits.is_unlimited,
        )

    def _renew(self) -> None:
        """Take a new Lua state."""
        self.scripts, self._compiled = {}, ({}, {})
        self.state.close()
        self.state = self._new_state()
        self._clean_at = self.state.used() + GARBAGE_BYTES_MAX


_ONE_TRY: Final = (False,)
_TWO_TRIES: Final = (False, True)
"""For each try, whether its state is sure to be new."""

_NAMES: Final = (b"@user_script", b"@user_function")
"""How errors name the code of scripts, and that of libraries."""
