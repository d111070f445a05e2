"""The text of JSON values, and its limits.

A document is stored in its *compact form*: no white space, names in the order in which they were added, and
the shortest digits that give the same double. An integer beyond 64 bits becomes a double, as in Redis.
Replies depend on this form, so `tests/unit/json/test_text.py` pins what msgspec writes. For the same reason,
no error has a text of msgspec.
"""

import re
from collections.abc import Callable
from itertools import accumulate
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec

from respraft.compat import CURRENT, Compat
from respraft.costs import (
    JSON_BYTES_PER_ELEMENT,
    JSON_CONTAINERS_PER_ELEMENT,
    JSON_SLOW_NUMBER_ELEMENTS,
    JSON_VALUES_PER_ELEMENT,
)
from respraft.resp.errors import ReplyError, over_limit

DOCUMENT_BYTES_MAX: Final = 64 << 20
VALUES_MAX: Final = 4_000_000
"""Of a document, by the commas and brackets outside of its strings. A decoded value takes up to 100 bytes."""

DEPTH_MAX: Final = 128
"""As in Redis. It is checked before decoding, because the interpreter's own limit differs between nodes."""

INTEGER_MIN: Final = -(1 << 63)
INTEGER_MAX: Final = (1 << 64) - 1

Spend: TypeAlias = Callable[[int], None]
"""Charges so many elements of work. It may raise."""

_CLASSES: Final = bytes.maketrans(b"{123456789", b"[000000000")
_LONG_NUMBER: Final = b"0" * 19
_NUMBER_CLASSES: Final = bytes.maketrans(b"123456789E]} \t\r\n", b"000000000e,,,,,,")
_LARGE_EXPONENT: Final = re.compile(rb"e0000*,")
_MANY_DIGITS: Final = b"0" * 100
_LEVELS: Final = bytes.maketrans(b"[{]}", b"\x01\x01\xff\xff")
_NOT_COUNTED: Final = bytes([byte for byte in range(256) if byte not in b'",[{'])
_NOT_STRUCTURE: Final = bytes([byte for byte in range(256) if byte not in b'"[]{}'])

_decode: Final = msgspec.json.Decoder().decode
_encode: Final = msgspec.json.Encoder().encode


class Style(NamedTuple):
    """The options of JSON.GET."""

    indent: bytes
    newline: bytes
    space: bytes


def parse(text: bytes, spend: Spend, compat: Compat = CURRENT) -> Any:
    """Return the value of a client's text. Raises ReplyError."""
    _check_size(len(text))
    classes = text.translate(_CLASSES)
    work = _check(text, classes, spend, compat)
    _spend_on_numbers(text, spend, compat)
    try:
        value = _decode(text)
        if classes.find(_LONG_NUMBER) < 0:
            return value
        spend(3 * work)
        return _with_doubles(value)
    except msgspec.DecodeError, UnicodeDecodeError, OverflowError:
        raise ReplyError(
            "ERR",
            "the value is not valid JSON. A string needs double quotes and UTF-8, and a number must fit a "
            "double",
        ) from None


def load(text: bytes, spend: Spend, compat: Compat = CURRENT) -> Any:
    """Return the value of a text that `checked` has returned."""
    spend(work_of(text))
    _spend_on_numbers(text, spend, compat)
    return _decode(text)


def compact(value: Any) -> bytes:
    """Return the compact form of a value. It takes less time than to decode it."""
    return _encode(value)


def checked(value: Any, spend: Spend, compat: Compat = CURRENT) -> bytes:
    """Return the compact form of a document that has changed. Raises ReplyError beyond a limit."""
    text = _encode(value)
    _check_size(len(text))
    _check(text, text.translate(_CLASSES), spend, compat)
    return text


def normalized(text: bytes, spend: Spend, compat: Compat = CURRENT) -> bytes:
    """Return the compact form of a client's text. Raises ReplyError."""
    text = _encode(parse(text, spend, compat))
    _check_size(len(text))  # 1e15 has 18 bytes then.
    return text


def work_of(text: bytes) -> int:
    """Return the elements of work for decoding a text, or for encoding its value."""
    return _work(len(text), text.count(b","), text.count(b"[") + text.count(b"{"))


def styled(value: Any, style: Style, write: Callable[[bytes], None], depth: int = 0) -> None:
    """Write a value with white space, in parts."""
    if not isinstance(value, (dict, list)) or not value:
        write(_encode(value))
        return
    is_object = isinstance(value, dict)
    before = b"{" if is_object else b"["
    for each in value:
        name = b"%b:%b" % (_encode(each), style.space) if is_object else b""
        write(before + style.newline + style.indent * (depth + 1) + name)
        styled(value[each] if is_object else each, style, write, depth + 1)
        before = b","
    write(style.newline + style.indent * depth + (b"}" if is_object else b"]"))


def is_number(value: Any) -> bool:
    """Tell whether a value is a number. For Python, booleans would be numbers, too."""
    return type(value) is int or type(value) is float


def _work(size: int, commas: int, containers: int) -> int:
    values = commas // JSON_VALUES_PER_ELEMENT + containers // JSON_CONTAINERS_PER_ELEMENT
    return size // JSON_BYTES_PER_ELEMENT + values


def _spend_on_numbers(text: bytes, spend: Spend, compat: Compat) -> None:
    """Charge the numbers that may need long arithmetic. 1e300 takes a hundred times as long as 0.5."""
    if compat.charges_json_numbers:
        classes = text.translate(_NUMBER_CLASSES, b".+-")
        for _ in _LARGE_EXPONENT.finditer(classes):
            spend(JSON_SLOW_NUMBER_ELEMENTS)
        if classes.find(_MANY_DIGITS) >= 0:
            spend(
                JSON_SLOW_NUMBER_ELEMENTS
                * (classes.count(_MANY_DIGITS + b",") + classes.count(_MANY_DIGITS + b"e"))
            )


def _check_size(size: int) -> None:
    if size > DOCUMENT_BYTES_MAX:
        raise _too_large(f"{DOCUMENT_BYTES_MAX >> 20} MiB")


def _too_large(limit: str) -> ReplyError:
    return over_limit(f"a JSON document may have {limit} at most. Divide it among several keys")


def _check(text: bytes, classes: bytes, spend: Spend, compat: Compat) -> int:
    """Charge a text, and refuse it if it has too many values or levels. Return the charge."""
    commas, containers = classes.count(b","), classes.count(b"[")
    if commas + containers > VALUES_MAX and not (
        compat.json_of_redis_8_8 and _values(text, spend) <= VALUES_MAX
    ):
        raise _too_large(f"{VALUES_MAX} values")
    work = _work(len(text), commas, containers)
    spend(work)
    if containers > DEPTH_MAX:
        spend(work + text.count(b'"') // JSON_VALUES_PER_ELEMENT)
        structure = text.replace(b"\\\\", b"").replace(b'\\"', b"").translate(_LEVELS, _NOT_STRUCTURE)
        levels = b"".join(structure.replace(b'""', b"").split(b'"')[::2])
        if max(accumulate(memoryview(levels).cast("b")), default=0) > DEPTH_MAX:
            raise ReplyError("ERR", f"recursion limit exceeded: JSON may be nested {DEPTH_MAX} levels deep")
    return work


def _with_doubles(value: Any) -> Any:
    if type(value) is int:
        return value if INTEGER_MIN <= value <= INTEGER_MAX else float(value)
    if type(value) is list:
        for place, each in enumerate(value):
            if type(each) is not float:
                value[place] = _with_doubles(each)
    elif type(value) is dict:
        for name, each in value.items():
            value[name] = _with_doubles(each)
    return value


def _values(text: bytes, spend: Spend) -> int:
    """Return the number of commas and opening brackets outside of strings, or more than `VALUES_MAX`."""
    spend(len(text) // (JSON_BYTES_PER_ELEMENT // 4))
    text = text.replace(b"\\\\", b"").replace(b'\\"', b"")
    if (quotes := text.count(b'"')) > 4 * VALUES_MAX:  # A member has two strings.
        return quotes
    spend(quotes // JSON_VALUES_PER_ELEMENT)
    outside = b"".join(text.translate(None, _NOT_COUNTED).replace(b'""', b"").split(b'"')[::2])
    return len(outside)
