"""What clients have sent, as text: commands in the form that MONITOR shows, and names in INFO."""

from collections.abc import Iterable
from typing import Final

from respraft.logs import printable

_ESCAPES: Final = ((b"\\\\", b"\0"), (b"\\x07", b"\\a"), (b"\\x08", b"\\b"), (b'"', b'\\"'), (b"\0", b"\\\\"))
"""Turn the escapes of Python into those of Redis. Meanwhile, a zero byte stands for an escaped backslash."""

_OF_A_VALUE: Final = str.maketrans(",= ", "___")
_OF_A_WORD: Final = str.maketrans("#:,= ", "_____")


def quote(args: Iterable[bytes]) -> bytes:
    """Return the arguments of a command in quotes. The result has only printable ASCII characters."""
    return b" ".join([b'"%b"' % _escaped(argument) for argument in args])


def _escaped(argument: bytes) -> bytes:
    text = argument.decode("latin-1").encode("unicode_escape")
    if len(text) > len(argument) or b'"' in argument:
        for old, new in _ESCAPES:
            text = text.replace(old, new)
    return text


def info_word(text: str) -> str:
    """Return a part of a field's name in INFO. As in Redis, `_` replaces what a parser would split at."""
    return printable(text).translate(_OF_A_WORD)


def info_value(text: str) -> str:
    """Return one value of a field such as `ip=...,port=...`. It may have colons, like an IPv6 address."""
    return printable(text).translate(_OF_A_VALUE)
