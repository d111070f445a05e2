"""Commands as text, in the form that MONITOR shows and redis-cli reads."""

from collections.abc import Iterable
from typing import Final

_ESCAPES: Final = ((b"\\\\", b"\0"), (b"\\x07", b"\\a"), (b"\\x08", b"\\b"), (b'"', b'\\"'), (b"\0", b"\\\\"))
"""Turn the escapes of Python into those of Redis. Meanwhile, a zero byte stands for an escaped backslash."""


def quote(args: Iterable[bytes]) -> bytes:
    """Return the arguments of a command in quotes. The result has only printable ASCII characters."""
    return b" ".join([b'"%b"' % _escaped(argument) for argument in args])


def _escaped(argument: bytes) -> bytes:
    text = argument.decode("latin-1").encode("unicode_escape")
    if len(text) > len(argument) or b'"' in argument:
        for old, new in _ESCAPES:
            text = text.replace(old, new)
    return text
