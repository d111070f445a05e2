"""Run scripts (EVAL), and keep them compiled."""

from dataclasses import dataclass
from hashlib import sha1
from typing import Any, Final

from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.scripts.shebang import body_of, script_flags
from respraft.scripts.state import (
    CALL_UNITS,
    EARNING_CALLS_MAX,
    LIST_AT,
    SIMPLE,
    Host,
    OutOfMemory,
    OutOfMemoryLate,
    State,
)
from respraft.scripts.values import to_error, to_integer, to_reply

WORK_MAX: Final = 1_000_000
"""Units that one script may spend: 0.2 s at worst. A unit is an instruction of Lua."""

COMMAND_WORK_MAX: Final = 5 * WORK_MAX
"""When the scripts of a command have spent more than this, no other begins. A transaction can run many: a job
queue adds hundreds of jobs at once, with a script for each."""

RUN_UNITS: Final = 50
"""What each run costs besides its own work."""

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

COMPILED_MAX: Final = 1000
"""So many scripts stay compiled. Others are compiled again."""


def too_much_work() -> ReplyError:
    """The script was stopped, and has changed nothing."""
    return ReplyError("ERR", "the script does too much work. It was stopped, and nothing was changed")


def too_much_memory() -> ReplyError:
    """The script was stopped, and has changed nothing."""
    return ReplyError("ERR", "the script needs too much memory. It was stopped, and nothing was changed")


@dataclass(frozen=True, slots=True)
class Limits:
    """What one run may use. All nodes must have the same limits, except for `first_try_bytes`."""

    work: int = WORK_MAX
    memory_bytes: int = MEMORY_BYTES_MAX
    first_try_bytes: int = FIRST_TRY_BYTES_MAX


DEFAULT_LIMITS: Final = Limits()


@dataclass(frozen=True, slots=True)
class Script:
    """A compiled script."""

    text: bytes
    compiled: Any
    """A function of Lua."""
    read_only: bool
    """It says of itself that it does not write."""


class Interpreter:
    """Runs scripts one after the other. Each one may change only what its host changes."""

    def __init__(self, limits: Limits = DEFAULT_LIMITS) -> None:
        """Prepare the first Lua state."""
        self._limits = limits
        self.work_left = COMMAND_WORK_MAX
        """What is left for the scripts of this command. Set it to COMMAND_WORK_MAX for each one, and begin
        no script if it is negative."""
        self.like_0_1_0 = False
        """Nodes with release 0.1.0 may run the same scripts. They must end the same way on all nodes."""
        self._scripts: dict[bytes, Script] = {}
        self._libraries: dict[bytes, Any] = {}
        self._state = State(self._limits.first_try_bytes)
        self._fresh: State | None = None
        """The new state that runs a script again, because it needs more memory."""
        self._clean_at = self._state.used() + GARBAGE_BYTES_MAX

    @property
    def memory_bytes(self) -> int:
        """Return how much memory Lua uses."""
        return self._state.used()

    def compile(self, text: bytes) -> Script:
        """Return a compiled script. Use it at once: the next `compile` may end its Lua state.

        Raises:
            ReplyError: the script has a mistake.
        """
        script = self._scripts.get(text)
        if script is None:
            flags = script_flags(text)
            compiled = self._compile(body_of(text), library=False)
            if isinstance(compiled, bytes):
                raise to_error(b"ERR Error compiling script (new function): " + compiled)
            read_only = flags is not None and "no-writes" in flags
            script = self._scripts[text] = Script(text, compiled, read_only)
        return script

    def run(self, script: Script, words: list[bytes], keys: int, host: Host, seed: int) -> Reply:
        """Run a script, and return its reply. An error of the script is returned as a ReplyError.

        Args:
            script: From `compile`.
            words: KEYS, and behind them ARGV.
            keys: How many of the words are keys.
            host: Executes the commands of the script. An exception that it raises is raised here again.
            seed: Where math.random begins. It must be the same on every node.

        Raises:
            ReplyError: the script has reached a limit. What it has changed must be undone.
        """
        result = self._execute(script.compiled, None, script.text, words, keys, host, seed)
        if len(result) == SIMPLE:
            return self.reply_of(result, b"")
        return self.reply_of(result, sha1(script.text, usedforsecurity=False).hexdigest().encode())

    def run_library(
        self, code: bytes, called: bytes | None, words: list[bytes], keys: int, host: Host, seed: int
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
        compiled = self._libraries.get(code) or self._compile_library(code)
        if isinstance(compiled, bytes):
            return compiled
        return self._execute(compiled, called or False, code, words, keys, host, seed)

    def reply_of(self, result: tuple[Any, ...], title: bytes) -> Reply:
        """Return the reply for a result of `State.run`. `title` names the script or function in errors."""
        if len(result) == SIMPLE:
            return to_integer(result[1]) if type(result[1]) is float else result[1]
        if result[1] is True:
            return to_reply(result[LIST_AT:], like_0_1_0=self.like_0_1_0)
        text, source, line = result[2:5]
        if source is not None and line is not None:
            text = b"%b script: %b, on %b:%d." % (text, title, source, line)
        return to_error(text)

    def take_work(self, units: int) -> None:
        """Count the work of a command as work of the script. `Host.call` may use this."""
        (self._fresh or self._state).take_work(units)

    @property
    def _most_work(self) -> int:
        """Units that are charged for a run that has reached a limit."""
        return self._limits.work + (0 if self.like_0_1_0 else EARNING_CALLS_MAX * CALL_UNITS)

    def _execute(
        self,
        compiled: Any,
        called: bytes | bool | None,
        text: bytes,
        words: list[bytes],
        keys: int,
        host: Host,
        seed: int,
    ) -> tuple[Any, ...]:
        """Run something, in the used Lua state if that has enough memory."""
        state = self._state
        state.be_like_0_1_0(self.like_0_1_0)
        try:
            result = state.run(compiled, called, words, keys, host, self._limits.work, seed)
        except OutOfMemory as error:
            self._renew()
            if self.like_0_1_0 and isinstance(error, OutOfMemoryLate):
                self.work_left -= self._most_work
                raise too_much_work() from None
            result = self._execute_anew(called, body_of(text), words, keys, host, seed)
        if len(result) > SIMPLE and result[1] is False and result[-1] == b"work":
            self.work_left -= self._most_work
            raise too_much_work()
        self.work_left -= RUN_UNITS + int(result[0])
        if self._state.used() > self._clean_at:
            self._clean()
        return result

    def _execute_anew(
        self,
        called: bytes | bool | None,
        code: bytes,
        words: list[bytes],
        keys: int,
        host: Host,
        seed: int,
    ) -> tuple[Any, ...]:
        """Take back what was done, and return the result in a new state."""
        host.undo()
        state = self._fresh = State(self._limits.memory_bytes)
        state.be_like_0_1_0(self.like_0_1_0)
        try:
            compiled = state.compile(code, _NAMES[called is not None], library=called is not None)
            return state.run(compiled, called, words, keys, host, self._limits.work, seed)
        except OutOfMemory:
            self.work_left -= self._most_work  # It took as long as much work does.
            raise too_much_memory() from None
        finally:
            self._fresh = None
            state.close()

    def _compile_library(self, code: bytes) -> Any:
        compiled = self._compile(body_of(code), library=True)
        if not isinstance(compiled, bytes):
            self._libraries[code] = compiled
        return compiled

    def _compile(self, code: bytes, *, library: bool) -> Any:
        if len(code) > CODE_BYTES_MAX:
            return b"the code is too long: at most %d bytes" % CODE_BYTES_MAX
        if len(self._scripts) + len(self._libraries) >= COMPILED_MAX:
            self._renew()
        try:
            return self._state.compile(code, _NAMES[library], library=library)
        except OutOfMemory:
            self._renew()
        try:
            return self._state.compile(code, _NAMES[library], library=library)
        except OutOfMemory:
            self._renew()
            return b"not enough memory"

    def _clean(self) -> None:
        if self._state.collect() > KEPT_BYTES_MAX:
            self._renew()
        self._clean_at = self._state.used() + GARBAGE_BYTES_MAX

    def _renew(self) -> None:
        """Take a new Lua state."""
        self._scripts, self._libraries = {}, {}
        self._state.close()
        self._state = State(self._limits.first_try_bytes)
        self._clean_at = self._state.used() + GARBAGE_BYTES_MAX


_NAMES: Final = (b"@user_script", b"@user_function")
"""How errors name the code of scripts, and that of libraries."""
