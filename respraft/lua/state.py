"""One Lua state with the sandbox, and what crosses the border between Lua and Python.

Python calls Lua to run a script, and Lua calls Python to execute commands. Only strings, numbers, booleans
and tables that Lua owns cross the border. A script that got hold of a Python object could reach everything.

No allocation may fail below a frame of Python. Lua would leave the frame with a long jump, and the process
would hang or end. So the memory limit holds only while Lua code runs. Each value is measured before Lua gets
it, made while the limit is lifted, and checked afterwards.
"""

from abc import abstractmethod
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from hashlib import sha1
from pathlib import Path
from typing import Any, Final, NoReturn

from lupa import lua51

from respraft.compat import CURRENT, Compat
from respraft.lua.bytecode import TooComplex, limit_instructions, strip
from respraft.lua.documents import Documents
from respraft.lua.libraries import install
from respraft.lua.patterns import bound
from respraft.lua.sources import Sections, read_source
from respraft.lua.strings import FREE_DIGITS, LONG_BYTES, WORKER_SAMPLE_STEP, Strings, has_long_number
from respraft.lua.values import ELEMENT_BYTES, RESP3, error_line, strings_in, to_lua
from respraft.native import mypyc_attr
from respraft.resp.doubles import format_double
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply

FOLDER: Final = Path(__file__).parent / "sandbox"
FILES: Final = (
    "native",
    "limits",
    "unlimited",
    "base",
    "stand_ins",
    "random",
    "strings",
    "patterns",
    "coroutines",
    "redis",
    "redis_7_4",
    "bulk",
    "environment",
    "functions",
    "run",
)
"""In the order in which they need each other."""

PLAIN_KEYS: Final = b"plain"
"""A state in which a run stops with the reason "keys" at a key that is neither a string nor a number."""

STAND_INS: Final = b"stand-ins"
"""A state in which numbers stand in for tables and functions as keys (`lua/sandbox/stand_ins.lua`)."""

ADDRESSES: Final = b"addresses"
"""A state that hashes such keys by their addresses."""

NO_SEED: Final = -1
"""A run with this seed stops with the reason "seed" when it needs a random number."""

SANDBOX_BYTES: Final = 319_499
"""What the sandbox takes from the memory limit. A constant, so that all releases have the same limit."""

OVERFLOW_BYTES_MIN: Final = 100 << 10
"""A run that overflows the stack leaves at least so much more memory in use."""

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
"""A reply must leave this much memory free."""

STRING_BYTES_MAX: Final = 128 << 20
REPLY_BYTES_MAX: Final = 256 << 20
"""In an unlimited state, a run stops with the reason "size" at a longer string or reply."""

LIMIT_PER_LIVE_BYTE: Final = 8
"""Each collection moves the memory limit of an unlimited state: to so many times the live data, plus the
first limit. So it only stops a single step that allocates very much."""

WORDS_AT_ONCE_MAX: Final = 200
"""More arguments come to Lua as tables, because its stack is limited."""


SMALL_BYTES: Final = 4096
"""Strings of this size together are not worth a closer look."""

SIMPLE: Final = 2
"""The length of a result that is a string, a number, or nothing."""

LIST_AT: Final = 3
"""Where the list begins in a result that is a table."""


@mypyc_attr(allow_interpreted_subclasses=True)
class ScriptHost:
    """What a run may use from outside."""

    @abstractmethod
    def call(self, args: list[bytes]) -> Reply:
        """Execute a command of the script. A refusal is returned as a ReplyError, or raised.

        Any other exception stops the script, and is raised again by the function that runs it.
        """

    @abstractmethod
    def undo(self) -> None:
        """Take back all that the run has changed. It begins again."""

    @abstractmethod
    def log(self, level: int, text: bytes) -> None:
        """Write to the log. `level` is 0 (debug) to 3 (warning). A run that begins again logs again."""

    @abstractmethod
    def is_allowed(self, args: list[bytes]) -> bool | None:
        """Tell whether the user may execute a command. None: there is no such command."""


class OutOfMemory(Exception):
    """A run needs more memory than its Lua state may have."""


class OutOfMemoryLate(OutOfMemory):
    """The same, while the sandbox described an error (`Compat.retries_late_out_of_memory`)."""


class State:
    """A Lua state that runs scripts, one after the other. `close` it at the end."""

    def __init__(
        self,
        bytes_max: int,
        keys: bytes = PLAIN_KEYS,
        *,
        compat: Compat = CURRENT,
        is_first_try: bool = False,
        is_unlimited: bool = False,
    ) -> None:
        """Make a new state.

        Args:
            bytes_max: What a run may allocate. Nothing is freed before its end.
            keys: PLAIN_KEYS, STAND_INS or ADDRESSES.
            compat: The switches of all its runs.
            is_first_try: Whether a run that lacks memory begins again in a state with more.
            is_unlimited: For a worker. Garbage is freed during a run (`lua/sandbox/unlimited.lua`).
        """
        self.has_overflowed = False
        """A stack has overflowed. Lua then allows deeper calls than a new state, so this one must go."""
        self._keys = keys
        self._bytes_max = bytes_max
        self._is_unlimited = is_unlimited
        self.lacks_memory = False
        """A run has reached the memory limit. The state must go, too."""
        self.used_before = 0
        """Bytes in use behind the last run or collection."""
        self._compat = compat
        self._host: ScriptHost | None = None
        self._failure: BaseException | None = None
        """What the host raised."""
        self._parts: list[Any] = []
        """The beginning of a long result, or the arguments of a long command."""
        self._protocol = 2
        self._charges_operands = compat.charges_lua_operands and not is_unlimited
        self._strings = Strings(are_free=is_unlimited, charges_operands=self._charges_operands)
        self._documents = Documents(self._strings, self._fits, self._takes, is_first_try=is_first_try)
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
        self._set_limit: Any = self._runtime.set_max_memory
        self._last_string: Any = self._runtime.table(b"")
        self._core: Any = self._install()
        self._run: Any = self._core[b"run"]
        self._end_run: Any = self._core[b"end_run"]
        self.used_when_collected = 0
        self.used_when_new: int = self.collect()
        self._limit: int = self.used_when_new - SANDBOX_BYTES + bytes_max

    def _install(self) -> Any:
        runtime = self._runtime
        host = {
            b"call": self._call,
            b"is_allowed": self._guarded(self._is_allowed, False),
            b"log": self._guarded(self._log, None),
            b"setresp": self._guarded(self._set_protocol, None),
            b"sha1hex": self._guarded(self._sha1_hex, b""),
            b"format_double": self._guarded(self._format_double, b""),
            b"collect": self._guarded(self._collect_parts, None),
            b"limit_instructions": self._guarded(self._limit_instructions, (b"host", b"stop")),
            b"weigh_strings": self._guarded(self._weigh_strings, (0, 1)),
            b"weigh_batch": self._guarded(self._documents.weigh, _HOST_FAILED),
            b"expect_document": self._guarded(self._documents.expect, _HOST_FAILED),
            b"unescape": self._guarded(self._documents.unescape, _HOST_FAILED),
            b"write": self._guarded(self._documents.write, _HOST_FAILED),
            b"bound_pattern": self._guarded(bound, (0, 0)),
            b"has_room": self._guarded(self._has_room, False),
            b"note_overflow": self._note_overflow,
            b"note_collection": self._guarded(self._note_collection, 0),
            b"limit_memory": self._limit_memory,
            b"lift_limit": self._lift_limit,
        }
        core = runtime.table_from(
            {
                b"period": HOOK_PERIOD,
                b"bytes_per_unit": BYTES_PER_UNIT,
                b"call_units": CALL_UNITS,
                b"earning_calls_max": EARNING_CALLS_MAX,
                b"string_bytes_max": STRING_BYTES_MAX,
                b"reply_bytes_max": REPLY_BYTES_MAX,
                b"source": CHUNK_NAME,
                b"keys": self._keys,
                b"host": runtime.table_from(host),
            }
        )
        if self._is_unlimited:
            core[b"long_bytes"], core[b"sample_step"] = LONG_BYTES, WORKER_SAMPLE_STEP
        if self._compat.redis_7_4:
            core[b"redis_version"] = self._compat.redis_version.encode()
        is_wanted = {
            "stand_ins": self._keys == STAND_INS,
            "unlimited": self._is_unlimited,
            "redis_7_4": self._compat.redis_7_4,
        }
        sections = Sections(
            self._charges_operands, self._compat.unpacks_directly, self._compat.wraps_struct_sizes
        )
        load = runtime.eval(b"loadstring")
        for name in FILES:
            if name == "environment":
                core[b"libraries"] = install(
                    runtime,
                    core[b"charge"],
                    core[b"made"],
                    core[b"object_keys"],
                    core[b"bulk"],
                    sections=sections,
                )
            if is_wanted.get(name, True):
                load(compiled_files(sections)[name])(core)
        _set_switches(core, self._compat)
        return core

    def close(self) -> None:
        """Free the memory. Python would do it late: the state and its functions refer to each other."""
        self._runtime = self._core = self._run = self._end_run = None
        self._memory_used = self._set_limit = self._last_string = None

    def needs_stand_ins(self) -> bool:
        """Tell whether the last run with STAND_INS could differ between nodes without them."""
        return bool(self._core[b"needs_stand_ins"]())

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
            return self._core[b"compile_for_host"](source, name, environment)
        except MemoryError, lua51.LuaError:
            raise self._failure or OutOfMemory from None
        finally:
            self._lift_limit()

    def collect(self) -> int:
        """Free what no script needs any more. Return the bytes in use."""
        self._core[b"collect"]()
        self.used_before = self.used_when_collected = self.used()
        return self.used_before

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
        host: ScriptHost,
        work: int,
        seed: int,
    ) -> tuple[Any, ...]:
        """Run a script, and return the work and the value, as `lua/sandbox/run.lua` describes it.

        Args:
            compiled: From `compile`.
            called: The name of a function in a library, False for the library itself, or None for a script.
            words: The arguments: KEYS, then ARGV.
            keys: How many of them are keys.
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
            if not self._fits(size + ROOM_BYTES):
                raise OutOfMemory
            work -= self._weigh_words(words)
        elif self._has_long_number(words, size):
            work -= self._weigh_words(words)
        result: tuple[Any, ...]
        try:
            if work < 0:
                raise lua51.LuaError
            if len(words) <= WORDS_AT_ONCE_MAX:
                result = self._run(compiled, called, work, seed, keys, *words)
            else:
                tables = self._runtime.table_from(words[:keys]), self._runtime.table_from(words[keys:])
                result = self._core[b"run_with"](compiled, called, work, seed, *tables)
        except MemoryError:
            self.lacks_memory = True
            result = work, None
        except lua51.LuaError:
            result = self._end_late(work)
        finally:
            self._set_limit(0)
        if self._strings.used:
            self._strings.clear()
            self._documents.clear()
        if len(result) == SIMPLE and self._failure is None and not self._parts and not self.lacks_memory:
            return result
        return self._end(result)

    def _end_late(self, work: int) -> tuple[Any, ...]:
        """End a run that was stopped before the script, or again while the sandbox described the error."""
        self._lift_limit()
        _, reason = self._end_run()
        self._core[b"leave_library"]()
        if reason == b"memory":
            raise OutOfMemoryLate from None
        return work, False, b"", None, None, reason or b"work"

    def take_work(self, units: int) -> None:
        """Count the work of a command, which the present run has called, as work of the run."""
        self._work_of_commands += units

    def _has_long_number(self, texts: list[bytes], size: int) -> bool:
        """Tell whether strings of this size together must be weighed, however small that is."""
        return size > FREE_DIGITS and self._charges_operands and has_long_number(texts)

    def _weigh_words(self, words: list[bytes]) -> int:
        units, price = self._strings.weigh(words, self._seed)
        if price > 1:
            self._core[b"set_price"](price)
        return units

    def _end(self, result: tuple[Any, ...]) -> tuple[Any, ...]:
        """Look at a result that is a table or an error."""
        parts = self._take_parts()
        failure, self._failure = self._failure, None
        is_stopped = len(result) > SIMPLE and result[1] is False and result[-1] not in (False, b"library")
        if is_stopped and self.used() - self.used_before >= OVERFLOW_BYTES_MIN:
            self._note_overflow()  # The code that notices it may have been stopped, too.
        if is_stopped and result[-1] == b"memory":
            self.lacks_memory = True
        if failure is not None:
            raise failure
        if self.lacks_memory:
            raise OutOfMemory
        if parts and len(result) > SIMPLE and result[1] is True:
            return (*result[:LIST_AT], *parts, *result[LIST_AT:])
        return result

    # Lua calls these functions. None of them may raise an exception. So they take objects of any type: a
    # compiled function checks the types of its arguments before its first line. What they return needs no
    # memory: each string is in `core.names`, or has passed `_takes`.

    def _guarded(self, function: Callable[..., Any], fallback: Any) -> Callable[..., Any]:
        """Return a function that keeps an exception for the end of the run, and returns `fallback`."""

        def guarded(*args: Any) -> Any:
            try:
                return function(*args)
            except BaseException as error:
                self._failure = self._failure or error
                return fallback

        return guarded

    def _call(self, *args: Any) -> Any:
        if self._failure is not None:
            return b"host", b"stop"
        if self.lacks_memory:
            return _NO_MEMORY
        try:
            result = self._run_command(args)
        except BaseException as error:
            self._failure = error
            return b"host", b"stop"
        if not self._work_of_commands:
            return result
        units, self._work_of_commands = self._work_of_commands, 0
        value, *meaning = result if type(result) is tuple else (result,)
        return value, b"stop", units, *meaning

    def _run_command(self, args: tuple[Any, ...]) -> Any:
        """Return a value for Lua, and what it means (`lua/sandbox/redis.lua`)."""
        reply: Any
        try:
            assert self._host is not None
            reply = self._host.call(list(args) or self._take_parts())
        except ReplyError as error:
            reply = error.caught()
        kind = type(reply)
        if kind is bytes:
            return reply if self._takes(reply, ROOM_BYTES) else _NO_MEMORY
        if not self._fits(ROOM_BYTES):
            return _NO_MEMORY
        if kind is int:
            return reply
        if reply is None:
            return None if self._protocol == RESP3 else False
        if reply is OK:
            return b"OK", b"status"
        return self._give(reply)

    def _give(self, reply: Reply) -> Any:
        """Do what `_run_command` does for replies that are not simple."""
        if isinstance(reply, ReplyError):
            line = error_line(reply)
            return (line, b"error") if self._takes(line, 0) else _NO_MEMORY
        value = to_lua(reply, self._protocol)
        if not isinstance(value, (list, dict)):
            return value if not isinstance(value, bytes) or self._takes(value, 0) else _NO_MEMORY
        strings = strings_in(value)
        size = 0
        for string in strings:
            size += len(string)
        if self._is_unlimited:  # The budget has bounded the reply.
            self._limit += ELEMENT_BYTES * len(strings)
        if not self._fits(size + ELEMENT_BYTES * (len(strings) + 1) + ROOM_BYTES):
            return _NO_MEMORY
        is_weighed = size > SMALL_BYTES or (self._is_unlimited and size >= LONG_BYTES)
        is_weighed = is_weighed or self._has_long_number(strings, size)
        units, price = self._strings.weigh(strings, self._seed) if is_weighed else (0, 1)
        units += size // BYTES_PER_UNIT + len(strings)
        if units > self._work:
            return b"work", b"stop"
        self._set_limit(0)
        try:
            table = self._runtime.table_from(value, recursive=_is_nested(value))
        finally:
            self._set_limit(self._limit, True)
        # Lupa may need memory to let go of the table.
        return (table, b"table", units, price) if self._fits(ROOM_BYTES // 2) else _NO_MEMORY

    def _is_allowed(self, *args: Any) -> Any:
        assert self._host is not None
        return self._host.is_allowed(list(args) or self._take_parts())

    def _log(self, level: Any, text: Any) -> None:
        assert self._host is not None
        if self._failure is None and not self.lacks_memory:
            self._host.log(level, text)

    def _set_protocol(self, version: Any) -> None:
        self._protocol = version

    def _sha1_hex(self, text: Any) -> bytes:
        digest = sha1(text, usedforsecurity=False).hexdigest().encode()
        return digest if self._takes(digest, 0) else b""

    def _format_double(self, number: Any) -> bytes:
        text = format_double(float(number))
        return text if self._takes(text, 0) else b""

    def _collect_parts(self, *values: Any) -> None:
        self._parts.extend(values)

    def _take_parts(self) -> list[Any]:
        parts, self._parts = self._parts, []
        return parts

    def _limit_instructions(self, chunk: Any) -> Any:
        stand_ins = self._keys == STAND_INS
        try:
            changed = limit_instructions(chunk, stand_ins=stand_ins, operands=self._charges_operands)
        except TooComplex:
            if self._charges_operands:  # A worker adds fewer instructions, and may have room for them.
                with suppress(TooComplex):
                    limit_instructions(chunk, stand_ins=stand_ins)
                    return b"work", b"stop"
            return None
        return changed if self._takes(changed, ROOM_BYTES) else _NO_MEMORY

    def _weigh_strings(self, text: Any) -> tuple[int, int]:
        if self._is_unlimited:
            return self._strings.weigh_sample(text), 1
        return self._strings.weigh([text], self._seed)

    def _note_overflow(self) -> None:
        self.has_overflowed = True

    def _note_collection(self) -> int:
        """Move the limit of an unlimited state. Return the bytes in use."""
        self._strings.note_collection()
        used = self.used()
        self._limit = LIMIT_PER_LIVE_BYTE * used + self._bytes_max
        self._limit_memory()
        return used

    def _limit_memory(self) -> None:
        self._set_limit(self._limit, True)

    def _lift_limit(self) -> None:
        self._set_limit(0)

    def _has_room(self) -> bool:
        """Tell whether the stack of a coroutine can double, and take as many values as a call can have."""
        return self._fits(self.used() + 4 * ROOM_BYTES)

    def _takes(self, text: bytes, room: int) -> bool:
        """Make sure that a function can return a string to Lua, and leave `room`. Or return False.

        A new string can double Lua's table of strings, which then takes less than the strings do. If that
        could reach the limit, the string is made here. Lua finds it when the function returns.
        """
        size = self.used() + len(text) + room
        if 2 * size < self._limit and not self.lacks_memory:
            return True
        if not self._fits(len(text) + room):
            return False
        self._lift_limit()
        try:
            self._last_string[1] = text
        finally:
            self._limit_memory()
        return self._fits(0)

    def _fits(self, size: int) -> bool:
        """Tell whether Lua has so much memory left. If not, the run ends with OutOfMemory in any case."""
        if self.used() + size > self._limit:
            self.lacks_memory = True
        return not self.lacks_memory


_NO_MEMORY: Final = b"memory", b"stop"
_HOST_FAILED: Final = b"host", b"stop"


def _is_nested(value: Any) -> bool:
    return not isinstance(value, list) or any(type(each) is list or type(each) is dict for each in value)


def _set_switches(core: Any, compat: Compat) -> None:
    core[b"set_switches"](
        compat.scripts_share_work,
        compat.charges_script_overhead,
        compat.orders_object_keys,
        compat.bulk_codecs,
        compat.scripts_have_server,
    )


def _refuse_attribute(*_: object) -> NoReturn:
    raise AttributeError("scripts cannot use Python objects")


@cache
def compiled_files(sections: Sections) -> dict[str, bytes]:
    """Compile the files of the sandbox once.

    Their code has no lines, so that errors have the line of the script.
    """
    runtime = lua51.LuaRuntime(encoding=None, register_eval=False, register_builtins=False)
    compile_file = runtime.eval(
        b"function(source, name) return string.dump(assert(loadstring(source, name))) end"
    )
    return {
        name: strip(compile_file(read_source(FOLDER / f"{name}.lua", sections), CHUNK_NAME)) for name in FILES
    }
