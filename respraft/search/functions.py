"""The functions in the expressions of APPLY and FILTER. Their callers charge the size of the arguments."""

import math
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Final, NamedTuple

from respraft.costs import DECIMAL_ELEMENTS, TEXT_BYTES_PER_ELEMENT
from respraft.resp.errors import ReplyError
from respraft.search import arithmetic
from respraft.search.entries import point_in
from respraft.search.times import seconds_in
from respraft.search.values import (
    BYTES_PER_ELEMENT,
    VALUE_BYTES,
    Value,
    number_in,
    number_of,
    size_of,
    text_of,
)
from respraft.search.words import LOWER_CASE, folded
from respraft.search.work import Work

ARGUMENTS_MAX: Final = 256
PARTS_MAX: Final = 1024
"""Of `split`, as in Redis."""

_UPPER_CASE: Final = {ord(lower): chr(code) for code, lower in reversed(LOWER_CASE.items()) if lower != "ß"}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_YEAR_1000: Final = -30610224000
"""Hosts pad earlier years in different ways."""
_SPECIFIER: Final = re.compile(rb"%(.?)", re.DOTALL)
_TIME_PARTS: Final = b"aAbBdDeFGHIjmMpRSTuUVwWyYzZ%"
"""Those that `strftime` writes alike on all hosts. A node sets no locale."""


class Function(NamedTuple):
    compute: Callable[..., Value]
    """Takes the `Work`, and the arguments."""
    least: int = 1
    most: int = 1
    elements: int = 1


def _of_number(compute: Callable[[float], float], elements: int = 1) -> Function:
    def call(_work: Work, value: Value) -> float:
        number = number_in(value)
        return math.nan if number is None else compute(number)

    return Function(call, elements=elements)


def _whole(rounding: Callable[[float], int]) -> Function:
    return _of_number(lambda number: float(rounding(number)) if math.isfinite(number) else number)


def _string(value: Value) -> bytes:
    if not isinstance(value, bytes):
        raise ReplyError("ERR", "Invalid type for an argument of a function: it takes a string")
    return value


def _lower(work: Work, value: Value) -> Value:
    if not isinstance(value, bytes):
        return None
    work.spend_on_case(value)
    return folded(value)


def _upper(work: Work, value: Value) -> Value:
    if not isinstance(value, bytes):
        return None
    work.spend_on_case(value)
    return value.decode("utf-8", "surrogateescape").translate(_UPPER_CASE).encode("utf-8", "surrogateescape")


def _substring(_work: Work, value: Value, offset: Value, count: Value) -> bytes:
    text = _string(value)
    start, length = (int(max(-(2.0**40), min(2.0**40, number_of(each)))) for each in (offset, count))
    start = min(len(text), max(0, start + len(text) if start < 0 else start))
    return text[start : start + max(0, len(text) - start + length if length < 0 else length)]


def _occurrences(work: Work, value: Value, sought: Value) -> float:
    """Count those that overlap, too."""
    text, part = _string(value), _string(sought)
    if len(part) < 2:
        return float(text.count(part))
    work.spend_on_finding(part, len(text))
    count, at = 0, -1
    while (at := text.find(part, at + 1)) >= 0:
        work.spend(1 + len(part) // BYTES_PER_ELEMENT)
        count += 1
    return float(count)


def _format(work: Work, pattern: Value, *values: Value) -> bytes:
    work.spend(_string(pattern).count(b"%"))
    work.hold(sum(map(size_of, (pattern, *values))), multiplied=True)
    left = list(reversed(values))

    def fill(found: re.Match[bytes]) -> bytes:
        if found[1] != b"%" and (found[1] != b"s" or not left):
            raise ReplyError("ERR", "format takes only %s and %%, and needs an argument for each %s")
        return b"%" if found[1] == b"%" else text_of(left.pop())

    return _SPECIFIER.sub(fill, _string(pattern))


def _split(work: Work, value: Value, separators: Value = b",", stripped: Value = b" ") -> Value:
    text, between, around = _string(value), _string(separators), _string(stripped)
    if between:
        text = text.translate(bytes.maketrans(between, between[:1] * len(between)))
    parts = text.split(between[:1], PARTS_MAX)[:PARTS_MAX] if between else [text]
    work.spend(len(parts) // 4 + len(text) * len(around) // 1024)
    work.hold(len(text) + VALUE_BYTES * len(parts), multiplied=True)
    return [part for part in [each.strip(around) for each in parts] if part]


def _moment(value: Value, earliest: int = 0) -> datetime | None:
    seconds = number_in(value)
    return (
        _EPOCH + timedelta(seconds=int(seconds))
        if seconds is not None and earliest <= seconds < 253402300800
        else None
    )


def _of_time(part: Callable[[datetime], float]) -> Function:
    def call(_work: Work, value: Value) -> Value:
        moment = _moment(value)
        return None if moment is None else float(part(moment))

    return Function(call, elements=3)


def _time_text(work: Work, value: Value, pattern: Value = b"%FT%TZ") -> Value:
    moment = _moment(value, _YEAR_1000)
    work.spend(2 * _string(pattern).count(b"%"))

    def fill(found: re.Match[bytes]) -> bytes:
        if not found[1] or found[1] not in _TIME_PARTS:
            raise ReplyError("ERR", f"timefmt is refused: after %, respraft has only {_TIME_PARTS.decode()}")
        return b"" if moment is None else moment.strftime(found[0].decode()).encode()

    text = _SPECIFIER.sub(fill, _string(pattern))
    return None if moment is None else text


def _parse_time(work: Work, text: Value, pattern: Value) -> Value:
    work.spend(3 * len(_string(pattern)) + len(_string(text)) // TEXT_BYTES_PER_ELEMENT)
    return seconds_in(_string(text), _string(pattern))


def _distance(_work: Work, *values: Value) -> float:
    """Take two points. Each is a string, or two numbers."""
    numbers: list[float | None] = []
    for value in values:
        point = point_in(value) if isinstance(value, bytes) else None
        numbers += point or [number_in(value)]
    known = [number for number in numbers if number is not None]
    if len(known) != 4 or len(numbers) != 4:
        return math.nan
    return round(arithmetic.distance_m((known[0], known[1]), (known[2], known[3])), 2)


FUNCTIONS: Final[dict[bytes, Function]] = {
    b"abs": _of_number(abs),
    b"ceil": _whole(math.ceil),
    b"floor": _whole(math.floor),
    b"sqrt": _of_number(lambda number: math.sqrt(number) if number >= 0 else math.nan),
    b"log": _of_number(arithmetic.log, DECIMAL_ELEMENTS),
    b"log2": _of_number(arithmetic.log2, DECIMAL_ELEMENTS),
    b"exp": _of_number(arithmetic.exp, DECIMAL_ELEMENTS),
    b"lower": Function(_lower),
    b"upper": Function(_upper),
    b"strlen": Function(lambda _work, text: float(len(_string(text)))),
    b"startswith": Function(lambda _work, text, start: float(_string(text).startswith(_string(start))), 2, 2),
    b"contains": Function(_occurrences, 2, 2),
    b"substr": Function(_substring, 3, 3),
    b"format": Function(_format, 1, ARGUMENTS_MAX),
    b"split": Function(_split, 1, 3),
    b"to_number": Function(lambda _work, value: number_of(value)),
    b"to_str": Function(lambda _work, value: text_of(value)),
    b"timefmt": Function(_time_text, 1, 2, 3),
    b"parsetime": Function(_parse_time, 2, 2, 3),
    b"minute": _of_time(lambda moment: moment.replace(second=0).timestamp()),
    b"hour": _of_time(lambda moment: moment.replace(minute=0, second=0).timestamp()),
    b"day": _of_time(lambda moment: moment.replace(hour=0, minute=0, second=0).timestamp()),
    b"month": _of_time(lambda moment: moment.replace(day=1, hour=0, minute=0, second=0).timestamp()),
    b"dayofweek": _of_time(lambda moment: moment.isoweekday() % 7),
    b"dayofmonth": _of_time(lambda moment: moment.day),
    b"dayofyear": _of_time(lambda moment: moment.timetuple().tm_yday - 1),
    b"monthofyear": _of_time(lambda moment: moment.month - 1),
    b"year": _of_time(lambda moment: moment.year),
    b"geodistance": Function(_distance, 2, 4, 12),
}
