"""One Lua state with the sandbox, and what crosses the border between Lua and Python.

Python calls Lua to run a script, and Lua calls Python to execute commands. Only strings, numbers, booleans
and tables that Lua owns cross the border. A script that got hold of a Python object could reach everything.

Lua must not run out of memory while a function of Python is on its stack. Lua would leave it with a long
jump, and the process would hang. So each value is measured before Lua gets it.
"""

from functools import cache
from hashlib import sha1
from pathlib import Path
from typing import Any, Final, NoReturn, Protocol

from lupa import lua51

from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.scripts.bytecode import TooComplex, limit_instructions, strip
from respraft.scripts.libraries import install
from respraft.scripts.patterns import bound
from respraft.scripts.strings import Strings
from respraft.scripts.values import ELEMENT_BYTES, RESP3, error_line, strings_in, to_lua

FOLDER: Final = Path(__file__).parent / "sandbox"
FILES: Final = (
    "native",
    "limits",
    "base",
    "random",
    "strings",
    "patterns",
    "coroutines",
    "redis",
    "environment",
    "functions",
    "run",
)
"""In the order in which they need each other."""

CHUNK_NAME: Final = b"@respraft/sandbox.lua"
"""The Lua code of the sandbox has this name. Errors never show it."""

HOOK_PERIOD: Final = 250
"""Instructions between two looks at the limit. A look costs about as much as 20 instructions."""

BYTES_PER_UNIT: Final = 256
"""So many bytes that are made or compared cost as much as one instruction."""

CALL_UNITS: Final = 150
"""Each call of a command adds this many units to the limit for the work of a script. Most of them pay for the
sandbox's own instructions, which take little time."""

EARNING_CALLS_MAX: Final = 16_000
"""Maximum number of calls that raise the limit."""

ROOM_BYTES: Final = 64 << 10
"""Lua keeps this much memory free while Python gives it a value."""

WORDS_AT_ONCE_MAX: Final = 200
"""More words come to Lua as tables, because its stack is limited."""


SMALL_BYTES: Final = 4096
"""Strings of this size together are not worth a closer look."""

SIMPLE: Final = 2
"""The length of a result that is a string, a number, or nothing."""

LIST_AT: Final = 3
"""Where the list begins in a result that is a table."""


class Host(Protocol):
    """What a run may use from outside."""

    def call(self, args: list[bytes]) -> Reply:
        """Execute a command of the script. A refusal is returned as a ReplyError, or raised.

        Any other exception stops the script, and is raised again by the function that runs it.
        """
        ...

    def undo(self) -> None:
        """Take back all that the run has changed. It begins again."""
        ...

    def log(self, level: int, text: bytes) -> None:
        """Write to the log. `level` is 0 (debug) to 3 (warning). A run that begins again logs again."""
        ...

    def is_allowed(self, args: list[bytes]) -> bool | None:
        """Tell whether the user may execute a command. None: there is no such command."""
        ...


class OutOfMemory(Exception):
    """A run needs more memory than its Lua state may have."""


class OutOfMemoryLate(OutOfMemory):
    """The same, but release 0.1.0 says that the run did too much work."""


class State:
    """A Lua state that runs scripts, one after the other. `close` it at the end."""

    def __init__(self, bytes_max: int) -> None:
        """Make a new state.

        Args:
            bytes_max: What a run may allocate. Nothing is freed before its end.
        """
        self._like_0_1_0 = False
        self._host: Host | None = None
        self._failure: BaseException | None = None
        """What the host raised."""
        self._parts: list[Any] = []
        """The beginning of a long result, or the words of a long command."""
        self._protocol = 2
        self._strings = Strings()
        self._work = self._seed = 0  # Of the present run.
        self._work_of_commands = 0  # That Lua has not counted yet.
        self._runtime: Any = lua51.LuaRuntime(
            encoding=None,
            register_eval=False,
            register_builtins=False,
            unpack_returned_tuples=True,
            attribute_handlers=(_refuse_attribute, _refuse_attribute),
            max_memory=0,
        )
        self._memory_used: Any = self._runtime.get_memory_used
        self._core: Any = self._install()
        self._run: Any = self._core[b"run"]
        self._end_run: Any = self._core[b"end_run"]
        self.collect()
        self._runtime.set_max_memory(bytes_max)
        self._bytes_max: int = self._runtime.get_max_memory(total=True) - ROOM_BYTES

    def _install(self) -> Any:
        runtime = self._runtime
        host = {
            b"call": self._call,
            b"is_allowed": self._is_allowed,
            b"log": self._log,
            b"setresp": self._set_protocol,
            b"sha1hex": _sha1_hex,
            b"collect": self._collect_parts,
            b"limit_instructions": self._limit_instructions,
            b"weigh_strings": self._weigh_strings,
            b"bound_pattern": bound,
        }
        core = runtime.table_from(
            {
                b"period": HOOK_PERIOD,
                b"bytes_per_unit": BYTES_PER_UNIT,
                b"call_units": CALL_UNITS,
                b"earning_calls_max": EARNING_CALLS_MAX,
                b"source": CHUNK_NAME,
                b"host": runtime.table_from(host),
            }
        )
        load = runtime.eval(b"loadstring")
        for name in FILES:
            if name == "environment":
                core[b"libraries"] = install(runtime, core[b"charge"], core[b"made"])
            load(_compiled_files()[name])(core)
        return core

    def close(self) -> None:
        """Free the memory. Python would do it late: the state and its functions refer to each other."""
        self._runtime = self._core = self._run = self._end_run = self._memory_used = None

    def be_like_0_1_0(self, is_like: bool) -> None:
        """Choose whether the next runs have the limit of release 0.1.0, which calls do not raise."""
        if is_like != self._like_0_1_0:
            self._like_0_1_0 = is_like
            self._core[b"be_like_0_1_0"](is_like)

    def compile(self, source: bytes, name: bytes, *, library: bool = False) -> Any:
        """Return a Lua function, or the text of the mistake.

        Args:
            source: The code.
            name: As Lua wants it, with `@` in front.
            library: Whether the code registers functions.

        Raises:
            OutOfMemory: the state is of no more use.
        """
        environment = self._core[b"library_environment"] if library else None
        try:
            compiled = self._core[b"compile"](source, name, environment)
        except (MemoryError, lua51.LuaError):
            raise OutOfMemory from None
        return compiled[1] if type(compiled) is tuple else compiled

    def collect(self) -> int:
        """Free what no script needs any more. Return the bytes in use."""
        self._core[b"collect"]()
        return self.used()

    def used(self) -> int:
        """Return the bytes in use."""
        size: int = self._memory_used(True)
        return size

    def run(
        self,
        compiled: Any,
        called: bytes | bool | None,
        words: list[bytes],
        keys: int,
        host: Host,
        work: int,
        seed: int,
    ) -> tuple[Any, ...]:
        """Run a script, and return the work and the value, as `sandbox/run.lua` describes it.

        Args:
            compiled: From `compile`.
            called: The name of a function in a library, False for the library itself, or None for a script.
            words: KEYS, and behind them ARGV.
            keys: How many of the words are keys.
            host: Executes the commands of the script.
            work: The most that it may spend.
            seed: Where math.random begins.

        Raises:
            OutOfMemory: the run needs more memory, or it may need more.
        """
        self._host = host
        self._protocol = 2
        self._work, self._seed = work, seed
        self._work_of_commands = 0
        size = ELEMENT_BYTES * len(words)
        for word in words:
            size += len(word)
        if size > SMALL_BYTES:
            if not self._fits(size):
                raise OutOfMemory
            work -= self._weigh_words(words)
        try:
            if work < 0:
                raise lua51.LuaError
            if len(words) <= WORDS_AT_ONCE_MAX:
                result = self._run(compiled, called, work, seed, keys, *words)
            else:
                tables = self._runtime.table_from(words[:keys]), self._runtime.table_from(words[keys:])
                result = self._core[b"run_with"](compiled, called, work, seed, *tables)
        except MemoryError:
            raise OutOfMemory from None
        except lua51.LuaError:
            # The limit was reached before the script, or again while the sandbox described the error.
            _, reason = self._end_run()
            if reason == b"memory":
                raise OutOfMemoryLate from None
            result = (work, False, b"", None, None, b"work")
        if self._strings.used:
            self._strings.clear()
        return result if len(result) == SIMPLE and self._failure is None else self._end(result)

    def take_work(self, units: int) -> None:
        """Count the work of a command, which the present run has called, as work of the run."""
        self._work_of_commands += units

    def _weigh_words(self, words: list[bytes]) -> int:
        units, price = self._strings.weigh(words, self._seed)
        if price > 1:
            self._core[b"set_price"](price)
        return units

    def _end(self, result: tuple[Any, ...]) -> tuple[Any, ...]:
        """Look at a result that is a table or an error."""
        parts = self._take_parts()
        if self._failure is not None:
            failure, self._failure = self._failure, None
            raise failure
        if result[1] is True:
            return (*result[:LIST_AT], *parts, *result[LIST_AT:]) if parts else result
        if result[-1] == b"memory":
            raise OutOfMemory
        return result

    # Lua calls these functions. None of them may raise an exception. So they take objects of any type: a
    # compiled function checks the types of its arguments before its first line.

    def _call(self, *args: Any) -> Any:
        result = self._run_command(args)
        if not self._work_of_commands:
            return result
        units, self._work_of_commands = self._work_of_commands, 0
        value, *meaning = result if type(result) is tuple else (result,)
        return value, b"stop", units, *meaning

    def _run_command(self, args: tuple[Any, ...]) -> Any:
        """Return a value for Lua, and what it means (`sandbox/redis.lua`)."""
        reply: Any
        try:
            assert self._host is not None
            reply = self._host.call(list(args) or self._take_parts())
        except ReplyError as error:
            reply = error
        except BaseException as error:
            return self._stop(error)
        kind = type(reply)
        if not self._fits(len(reply) if kind is bytes else 0):
            return self._stop(None)
        if kind is bytes or kind is int:
            return reply
        if reply is None:
            return None if self._protocol == RESP3 else False
        if reply is OK:
            return b"OK", b"status"
        return self._give(reply)

    def _give(self, reply: Reply) -> Any:
        """Do what `_run_command` does for replies that are not simple."""
        if isinstance(reply, ReplyError):
            return error_line(reply), b"error"
        value = to_lua(reply, self._protocol)
        if not isinstance(value, list | dict):
            return value
        strings = strings_in(value)
        size = sum(map(len, strings))
        if not self._fits(size + ELEMENT_BYTES * (len(strings) + 1)):
            return self._stop(None)
        units, price = self._strings.weigh(strings, self._seed) if size > SMALL_BYTES else (0, 1)
        units += size // BYTES_PER_UNIT + len(strings)
        if units > self._work:
            return b"work", b"stop"
        return self._runtime.table_from(value, recursive=True), b"table", units, price

    def _is_allowed(self, *args: Any) -> Any:
        try:
            assert self._host is not None
            return self._host.is_allowed(list(args) or self._take_parts())
        except BaseException as error:
            return self._stop(error)

    def _log(self, level: Any, text: Any) -> Any:
        try:
            assert self._host is not None
            self._host.log(level, text)
        except BaseException as error:
            return self._stop(error)
        return None

    def _set_protocol(self, version: Any) -> None:
        self._protocol = version

    def _collect_parts(self, *values: Any) -> None:
        self._parts.extend(values)

    def _take_parts(self) -> list[Any]:
        parts, self._parts = self._parts, []
        return parts

    def _limit_instructions(self, chunk: Any) -> Any:
        try:
            changed = limit_instructions(chunk)
        except TooComplex:
            return None
        return changed if self._fits(len(changed)) else self._stop(None)

    def _weigh_strings(self, text: Any) -> tuple[int, int]:
        return self._strings.weigh([text], self._seed)

    def _fits(self, size: int) -> bool:
        """Tell whether Lua can take a value. If not, it may use any memory, to end in peace."""
        if self._memory_used(True) + size <= self._bytes_max:
            return True
        self._runtime.set_max_memory(0)
        return False

    def _stop(self, failure: BaseException | None) -> tuple[bytes, bytes]:
        self._failure = failure
        return b"memory" if failure is None else b"host", b"stop"


def _refuse_attribute(*_: object) -> NoReturn:
    raise AttributeError("scripts cannot use Python objects")


def _sha1_hex(text: Any) -> bytes:
    return sha1(text, usedforsecurity=False).hexdigest().encode()


@cache
def _compiled_files() -> dict[str, bytes]:
    """Compile the files of the sandbox once.

    Their code has no lines, so that errors have the line of the script.
    """
    runtime = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
    compile_file = runtime.eval(
        b"function(source, name) return string.dump(assert(loadstring(source, name))) end"
    )
    return {name: strip(compile_file((FOLDER / f"{name}.lua").read_bytes(), CHUNK_NAME)) for name in FILES}
