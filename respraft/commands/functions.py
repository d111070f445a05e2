"""FUNCTION and FCALL: libraries of Lua functions, which are replicated like data.

    library name       the code, and its functions
    "@" function name  the library that has it, and the flags

They are stored in a system table, like the script cache (`keyspace/system_tables.py`).
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final

import msgspec

from respraft.costs import DUMPED_LIBRARY_STEPS, LIBRARY_STEPS
from respraft.engine.catalog.definition import (
    ALLOW_BUSY,
    CALLS,
    DENY_OOM,
    LOADING,
    MOVABLE_KEYS,
    NO_MANDATORY_KEYS,
    NO_SCRIPT,
    READONLY,
    RETURNS_DATA,
    SKIP_MONITOR,
    STALE,
    WRITE,
    Args,
    Kind,
    command,
    counted,
)
from respraft.engine.charges import charged_help, spend_on_code, touch_payload
from respraft.engine.context import Context
from respraft.engine.executor import CallingContext
from respraft.engine.parsing.glob import compile_glob
from respraft.engine.parsing.numbers import parse_int64
from respraft.engine.scripts.scripting import decode_function, function_key, may_write_error
from respraft.keyspace.system_tables import SystemTable
from respraft.lua.functions import library_name, not_loadable
from respraft.rdb.dump import seal, unseal
from respraft.rdb.primitives import BadValue, Reader, encode_string
from respraft.resp.errors import ReplyError, over_limit, quoted, wrong_subcommand
from respraft.resp.replies import OK, Reply, SetReply, SimpleString

FUNCTIONS_MAX: Final = 200_000
"""Libraries and functions together."""

FEW_FUNCTIONS: Final = 10_000
"""The limit without `Compat.redis_7_4`. A command pays in advance for going through more."""

_LIBRARY: Final = 0xF5
"""The byte in front of each library in FUNCTION DUMP."""

_DAMAGED: Final = "its record cannot be decoded"

_FLAGS: Final = NO_SCRIPT | STALE | SKIP_MONITOR | NO_MANDATORY_KEYS | MOVABLE_KEYS

_HELP: Final = (
    "LOAD [REPLACE] <FUNCTION CODE>",
    "    Create a new library with the given library name and code.",
    "DELETE <LIBRARY NAME>",
    "    Delete the given library.",
    "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
    "    Return general information on all the libraries:",
    "    * Library name",
    "    * The engine used to run the Library",
    "    * Library description",
    "    * Functions list",
    "    * Library code (if WITHCODE is given)",
    "    It also possible to get only function that matches a pattern using LIBRARYNAME argument.",
    "STATS",
    "    Return information about the current function running:",
    "    * Function name",
    "    * Command used to run the function",
    "    * Duration in MS that the function is running",
    "    If no function is running, return nil",
    "    In addition, returns a list of available engines.",
    "KILL",
    "    Kill the current running function.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all the libraries.",
    "    When called without the optional mode argument, the behavior is determined by the",
    "    lazyfree-lazy-user-flush configuration directive. Valid modes are:",
    "    * ASYNC: Asynchronously flush the libraries.",
    "    * SYNC: Synchronously flush the libraries.",
    "DUMP",
    "    Return a serialized payload representing the current libraries, "
    "can be restored using FUNCTION RESTORE command",
    "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
    "    Restore the libraries represented by the given payload, it is possible to give a restore policy to",
    "    control how to handle existing libraries (default APPEND):",
    "    * FLUSH: delete all existing libraries.",
    "    * APPEND: appends the restored libraries to the existing libraries. On collision, abort.",
    "    * REPLACE: appends the restored libraries to the existing libraries, On collision, replace the old",
    "      libraries with the new libraries (notice that even on this option there is a chance of failure",
    "      in case of functions name collision with another library).",
)


class _Stored(msgspec.Struct, array_like=True):
    """A library."""

    code: bytes
    functions: list[tuple[bytes, bytes | None, list[str]]]
    """Name, description and flags of each one."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(_Stored).decode


@command("FUNCTION|LOAD", arity=-3, flags=WRITE | DENY_OOM | NO_SCRIPT)
def load(ctx: CallingContext, args: Args) -> Reply:
    """Load a library; return its name."""
    options = [arg.upper() for arg in args[2:-1]]
    for arg, option in zip(args[2:-1], options, strict=True):
        if option != b"REPLACE":
            raise ReplyError("ERR", f"Unknown option given: {quoted(arg)}")
    return _load(ctx, args[-1], replace=bool(options))


@command("FUNCTION|DELETE", arity=3, flags=WRITE | NO_SCRIPT)
def delete(ctx: Context, args: Args) -> Reply:
    """Delete a library."""
    if args[2].startswith(b"@") or args[2] not in ctx.keyspace.libraries:
        raise ReplyError("ERR", "Library not found")
    ctx.budget.spend(LIBRARY_STEPS, as_steps=True)
    _delete(ctx, args[2])
    return OK


@command("FUNCTION|FLUSH", arity=-2, flags=WRITE | NO_SCRIPT)
def flush(ctx: CallingContext, args: Args) -> Reply:
    """Delete all libraries."""
    if len(args) > 3:
        raise wrong_subcommand("FUNCTION", args[1])
    if len(args) == 3 and args[2].upper() not in (b"ASYNC", b"SYNC"):
        raise ReplyError("ERR", "FUNCTION FLUSH only supports SYNC|ASYNC option")
    ctx.keyspace.libraries.clear()
    ctx.executor.scripting.forget_compiled(libraries=True)
    return OK


@command("FUNCTION|LIST", arity=-2, flags=NO_SCRIPT, kind=Kind.READ)
def list_(ctx: CallingContext, args: Args) -> Reply:
    """Describe libraries and their functions."""
    matches, with_code = None, False
    at = 2
    while at < len(args):
        option = args[at].upper()
        if option == b"WITHCODE" and not with_code:
            with_code = True
        elif option == b"LIBRARYNAME" and matches is None:
            at += 1
            if at == len(args):
                raise ReplyError("ERR", "library name argument was not given")
            matches = compile_glob(args[at].lower(), ctx.budget.spend, has_limit=not ctx.budget.may_be_long)
        else:
            raise ReplyError("ERR", f"Unknown argument {quoted(args[at])}")
        at += 1
    return [
        _described(name, library, with_code=with_code)
        for name, library in _libraries(ctx).items()
        if matches is None or matches(name.lower())
    ]


@command("FUNCTION|DUMP", arity=2, flags=NO_SCRIPT, kind=Kind.READ)
def dump(ctx: CallingContext, _args: Args) -> Reply:
    """Return all libraries in the format of Redis."""
    codes = [library.code for library in _libraries(ctx).values()]
    touch_payload(ctx, sum(map(len, codes)))  # They are compressed.
    return seal(b"".join([bytes((_LIBRARY,)) + encode_string(code) for code in codes]))


@command("FUNCTION|RESTORE", arity=-3, flags=WRITE | DENY_OOM | NO_SCRIPT | RETURNS_DATA)
def restore(ctx: CallingContext, args: Args) -> Reply:
    """Load the libraries of FUNCTION DUMP."""
    if len(args) > 4:
        raise wrong_subcommand("FUNCTION", args[1])
    policy = args[3].upper() if len(args) == 4 else b"APPEND"
    if policy not in (b"FLUSH", b"APPEND", b"REPLACE"):
        text = "Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE."
        raise ReplyError("ERR", text)
    try:
        payload = unseal(args[2], any_version=ctx.compat.newer_payloads)
        codes = list(_codes(Reader(payload, ctx.budget.spend, partial(touch_payload, ctx))))
    except BadValue:
        raise ReplyError("ERR", "DUMP payload version or checksum are wrong") from None
    ctx.budget.spend(DUMPED_LIBRARY_STEPS * len(codes), as_steps=True)
    if policy == b"FLUSH":
        ctx.keyspace.libraries.clear()
    for code in codes:
        name = library_name(code)
        if policy == b"APPEND" and name in ctx.keyspace.libraries:
            raise ReplyError("ERR", f"Library {quoted(name)} already exists")
        _load(ctx, code, replace=True)
    return OK


@command("FUNCTION|STATS", arity=2, flags=NO_SCRIPT | ALLOW_BUSY, kind=Kind.READ)
def stats(ctx: CallingContext, _args: Args) -> Reply:
    """Count libraries and functions, and show a long function that runs."""
    libraries = _libraries(ctx)
    functions = sum([len(library.functions) for library in libraries.values()])
    counts = {b"libraries_count": len(libraries), b"functions_count": functions}
    return {b"running_script": ctx.executor.scripting.running_function(), b"engines": {b"LUA": counts}}


@command("FUNCTION|HELP", arity=2, flags=LOADING | STALE, kind=Kind.READ)
def help_(ctx: Context, _args: Args) -> Reply:
    """Return help."""
    return charged_help(ctx, "FUNCTION", _HELP)


@command("FCALL", arity=-3, flags=_FLAGS | CALLS, more_keys=counted(2), kind=Kind.WRITE)
def fcall(ctx: CallingContext, args: Args) -> Reply:
    """Call a function."""
    return _call(ctx, args, must_read=False)


@command("FCALL_RO", arity=-3, flags=_FLAGS | READONLY | CALLS, more_keys=counted(2))
def fcall_ro(ctx: CallingContext, args: Args) -> Reply:
    """Call a read-only function on this node."""
    return _call(ctx, args, must_read=True)


def _call(ctx: CallingContext, args: Args, *, must_read: bool) -> Reply:
    stored = ctx.keyspace.libraries.get(function_key(args[1]))
    if stored is None:
        raise ReplyError("ERR", "Function not found")
    try:
        parse_int64(args[2])
    except ReplyError:
        raise ReplyError("ERR", "Bad number of keys provided") from None
    library, function, flags = decode_function(stored)
    if must_read and "no-writes" not in flags:
        raise may_write_error()
    scripting = ctx.executor.scripting
    found = _find(ctx.keyspace.libraries, library)
    if found is None:
        scripting.report_unloadable(library, _DAMAGED)
        raise not_loadable(library)
    ctx.budget.touch(len(found.code), briefly=True)
    return scripting.run_function(args, library, found.code, function, flags)


def _load(ctx: CallingContext, code: bytes, *, replace: bool) -> bytes:
    """Store a library, and an entry for each of its functions."""
    libraries = ctx.keyspace.libraries
    name = library_name(code)
    if name in libraries:
        if not replace:
            raise ReplyError("ERR", f"Library '{quoted(name)}' already exists")
        _delete(ctx, name)
    spend_on_code(ctx, code)
    ctx.budget.spend(LIBRARY_STEPS, as_steps=True)
    library = ctx.executor.scripting.load_library(code)
    functions = [(each.name, each.description, list(each.flags)) for each in library.functions]
    for function, _, flags in functions:
        if function_key(function) in libraries:
            raise ReplyError("ERR", f"Function {quoted(function)} already exists")
        libraries.put(function_key(function), _encode((name, function, flags)), ctx.revision)
    libraries.put(name, _encode(_Stored(code, functions)), ctx.revision)
    most = FUNCTIONS_MAX if ctx.compat.redis_7_4 else FEW_FUNCTIONS
    if len(libraries) > most:
        raise over_limit(f"too many functions: at most {most}. FUNCTION DELETE makes room")
    return name


def _delete(ctx: Context, name: bytes) -> None:
    libraries = ctx.keyspace.libraries
    found = _find(libraries, name)
    if found is None:
        keys = [key for key in libraries.names() if key.startswith(b"@")]
        keys = [key for key in keys if decode_function(libraries.get(key) or b"")[0] == name]
    else:
        keys = [function_key(function) for function, _, _ in found.functions]
    for key in keys:
        libraries.delete(key)
    libraries.delete(name)


def _codes(reader: Reader) -> Iterator[bytes]:
    """Yield the libraries of FUNCTION DUMP."""
    while reader.left:
        if reader.byte() != _LIBRARY:
            raise ReplyError("ERR", "given type is not a function")
        yield reader.string()


def library_codes(texts: SystemTable) -> list[bytes]:
    """Return the code of each library in a keyspace."""
    return [library.code for library in _by_name(texts).values() if library is not None]


def _libraries(ctx: CallingContext) -> Mapping[bytes, _Stored]:
    """Return all libraries that can be loaded, and charge for decoding them."""
    if len(ctx.keyspace.libraries) > FEW_FUNCTIONS:
        ctx.budget.spend(len(ctx.keyspace.libraries))
    libraries = {}
    for name, library in _by_name(ctx.keyspace.libraries).items():
        if library is None:
            ctx.executor.scripting.report_unloadable(name, _DAMAGED)
            continue
        ctx.budget.touch(len(library.code), briefly=True)
        if ctx.budget.counts_rows:
            ctx.budget.spend(1 + len(library.functions))
        libraries[name] = library
    return libraries


def _by_name(texts: SystemTable) -> Mapping[bytes, _Stored | None]:
    names: Iterator[bytes] = (name for name in texts.names() if not name.startswith(b"@"))
    return {name: _find(texts, name) for name in sorted(names)}


def _find(texts: SystemTable, name: bytes) -> _Stored | None:
    """Return a library, or None if its record cannot be decoded."""
    try:
        return _decode(texts.get(name) or b"")
    except msgspec.DecodeError:
        return None


def _described(name: bytes, library: _Stored, *, with_code: bool) -> dict[bytes, Any]:
    functions = [
        {b"name": function, b"description": description, b"flags": SetReply([SimpleString(f) for f in flags])}
        for function, description, flags in library.functions
    ]
    described: dict[bytes, Any] = {b"library_name": name, b"engine": b"LUA", b"functions": functions}
    return described | {b"library_code": library.code} if with_code else described
