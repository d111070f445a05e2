"""Functions of Redis 7: libraries that begin with `#!lua name=mylib` and call `redis.register_function`.

A library is only its code. Who calls a function passes the code, and who stores libraries keeps the names
apart.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from respraft.lua.interpreter import Interpreter, compile_error
from respraft.lua.shebang import FLAGS
from respraft.lua.state import LIST_AT, SIMPLE, ScriptHost
from respraft.lua.values import to_error, to_reply
from respraft.resp.errors import ReplyError, quoted
from respraft.resp.replies import Reply
from respraft.resp.requests import split_inline

_NAME: Final = re.compile(rb"[A-Za-z0-9_]+")
_WRONG_NAME: Final = (
    "Library names can only contain letters, numbers, or underscores(_) "
    "and must be at least one character long"
)


@dataclass(frozen=True, slots=True)
class Function:
    """A function that a library has registered."""

    name: bytes
    description: bytes | None
    flags: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Library:
    """A library that was loaded."""

    name: bytes
    functions: tuple[Function, ...]
    """In the order in which they were registered."""


def load(interpreter: Interpreter, code: bytes, host: ScriptHost) -> Library:
    """Load a library, and return what it has registered (FUNCTION LOAD).

    `host` gets what the library writes to the log.

    Raises:
        ReplyError: the library has a mistake, or registers nothing.
    """
    name = library_name(code)
    result = interpreter.run_library(code, None, [], 0, host, 0)
    if isinstance(result, bytes):
        raise compile_error(b"ERR Error compiling function: ", result)
    if len(result) > SIMPLE and result[1] is False:
        raise to_error(b"ERR Error registering functions: " + result[2])
    values: Any = to_reply(result[LIST_AT:])
    functions = _functions(values)
    if not functions:
        raise ReplyError("ERR", "No functions registered")
    return Library(name, functions)


def _functions(values: list[Any]) -> tuple[Function, ...]:
    found = []
    for name, description, flags in zip(values[::3], values[1::3], values[2::3], strict=True):
        words = flags.decode().split(",")
        found.append(Function(name, description, tuple(flag for flag in FLAGS if flag in words)))
    return tuple(found)


def call(
    interpreter: Interpreter,
    code: bytes,
    name: bytes,
    words: list[bytes],
    keys: int,
    host: ScriptHost,
    seed: int,
    *,
    report: Callable[[str], None],
) -> Reply:
    """Call a function of a library that was loaded (FCALL).

    Arguments and errors are as for `Interpreter.run`.
    `report` gets the reason if the library cannot be loaded.
    """
    result = interpreter.run_library(code, name, words, keys, host, seed)
    if isinstance(result, bytes):
        report(quoted(result))
        raise not_loadable(library_name(code))
    if len(result) > SIMPLE and result[1] is False and result[-1] == b"library":
        report(quoted(result[2]))
    return interpreter.reply_of(result, name)


def not_loadable(library: bytes) -> ReplyError:
    """Return the error for a function of a stored library that cannot be loaded."""
    text = f"the library '{quoted(library)}' cannot be loaded. Correct it with FUNCTION LOAD REPLACE"
    return ReplyError("ERR", text)


def library_name(code: bytes) -> bytes:
    """Return the name in the first line of a library.

    Raises:
        ReplyError: the line is wrong.
    """
    if not code.startswith(b"#!"):
        raise ReplyError("ERR", "Missing library metadata")
    line, newline, _ = code.partition(b"\n")
    if not newline:
        raise ReplyError("ERR", "Invalid library metadata")
    words = split_inline(line)
    if words is None:
        raise ReplyError("ERR", "Invalid library metadata")
    engine, *options = words
    name = None
    for option in options:
        if not option.lower().startswith(b"name="):
            raise ReplyError("ERR", f"Invalid metadata value given: {quoted(option)}")
        if name is not None:
            raise ReplyError("ERR", "Invalid metadata value, name argument was given multiple times")
        name = option[5:]
    if name is None:
        raise ReplyError("ERR", "Library name was not given")
    if not _NAME.fullmatch(name):
        raise ReplyError("ERR", _WRONG_NAME)
    if engine.lower() != b"#!lua":
        raise ReplyError("ERR", f"Engine '{quoted(engine[2:])}' not found")
    return name
