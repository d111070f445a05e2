"""The first line of a script or library: `#!lua flags=no-writes` or `#!lua name=mylib`."""

from typing import Final

from respraft.resp.errors import ReplyError, quoted
from respraft.resp.requests import split_inline

FLAGS: Final = ("no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys")
"""What a script can say about itself. FUNCTION LIST shows them in this order."""


def script_flags(script: bytes) -> frozenset[str] | None:
    """Return the flags of a script for EVAL, or None if it has no such line: then all is allowed.

    Raises:
        ReplyError: the line is wrong.
    """
    if not script.startswith(b"#!"):
        return None
    line, newline, _ = script.partition(b"\n")
    if not newline:
        raise ReplyError("ERR", "Invalid script shebang")
    words = split_inline(line)
    if words is None:
        raise ReplyError("ERR", "Invalid engine in script shebang")
    engine, *options = words
    if engine != b"#!lua":
        raise ReplyError("ERR", f"Unexpected engine in script shebang: {quoted(engine)}")
    flags: set[str] = set()
    for option in options:
        if not option.startswith(b"flags="):
            raise ReplyError("ERR", f"Unknown lua shebang option: {quoted(option)}")
        if option != b"flags=":
            flags.update(_flag(word) for word in option[6:].split(b","))
    return frozenset(flags)


def _flag(word: bytes) -> str:
    flag = quoted(word)
    if flag not in FLAGS:
        raise ReplyError("ERR", f"Unexpected flag in script shebang: {flag}")
    return flag


def body_of(script: bytes) -> bytes:
    """Return what Lua shall compile. The first line stays empty, so that Lua counts the lines right."""
    return script[script.index(b"\n") :] if script.startswith(b"#!") else script
