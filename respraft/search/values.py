"""The values in the rows of FT.AGGREGATE: doubles, strings, lists of values, and None."""

from math import isfinite, isnan
from typing import Any, Final, TypeAlias

from respraft.resp.errors import ReplyError
from respraft.search.arguments import as_number, shown

Value: TypeAlias = "float | bytes | list[Value] | None"
Row: TypeAlias = dict[bytes, Value]
Columns: TypeAlias = dict[bytes, list[Value]]
"""A block of rows, by property. None also stands for a missing value. No value is a list or NaN."""

BYTES_PER_ELEMENT: Final = 256
"""Of a string that is copied or compared."""

VALUE_BYTES: Final = 100
"""The memory of a value in a row or a list, besides its bytes."""


class FirstText(bytes):
    """The first match of a JSON path. Steps use it, and the reply has the array of all matches."""

    array: bytes


class FirstNumber(float):
    """The same for a number."""

    array: bytes


def number_in(value: Value) -> float | None:
    """Return a number, or the one in a string."""
    return value if isinstance(value, float) else as_number(value) if isinstance(value, bytes) else None


def number_of(value: Value) -> float:
    """Do the same, and raise ReplyError for any other value."""
    number = number_in(value)
    if number is None:
        raise ReplyError("ERR", f"Error converting `{shown(text_of(value))}` to a number")
    return number


def text_of(value: Value) -> bytes:
    """Return a value as Redis prints it."""
    if isinstance(value, float):
        return (
            b"%d" % value
            if isfinite(value) and value.is_integer() and abs(value) < 2**63
            else b"%.12g" % value
        )
    return value if isinstance(value, bytes) else b"(null)" if value is None else b""


def reply_of(value: Value) -> Any:
    """Return a value for a reply."""
    if isinstance(value, list):
        return [reply_of(each) for each in value]
    if isinstance(value, (FirstText, FirstNumber)):
        return value.array
    return None if value is None else text_of(value)


def is_true(value: Value) -> bool:
    """Tell whether FILTER lets a value pass."""
    return bool(value)


def order_of(value: Value) -> tuple[Any, ...]:
    """Return what sorts and groups values: numbers, strings, lists, NaN and None."""
    if isinstance(value, float):
        return (3,) if isnan(value) else (0, value)
    if isinstance(value, list):
        return 2, tuple(map(order_of, value))
    return (4,) if value is None else (1, value)


def size_of(value: Value) -> int:
    """Return about the memory of a value."""
    if isinstance(value, list):
        return VALUE_BYTES + sum(map(size_of, value))
    if isinstance(value, (FirstText, FirstNumber)):
        return VALUE_BYTES + 2 * len(value.array)
    return VALUE_BYTES + (len(value) if isinstance(value, bytes) else 0)
