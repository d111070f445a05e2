"""Parses paths: JSONPath as Redis has it, and the legacy paths of its first version.

    path       $ segment*                      a legacy path has no $, and may lack its first dot
    segment    .name | .* | [selector, ...]    after .. in place of the dot: at every level
    selector   'name' | * | index | start:end:step | ?condition
    condition  comparisons (== != < <= > >=) and paths, with && || ! and parentheses

Where Redis documents nothing else, the meaning is that of RFC 9535. There is no `=~`, because the time of a
regular expression cannot be charged.
"""

import re
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeAlias

from respraft.json.text import Spend, parse
from respraft.resp.errors import ReplyError, over_limit

PATH_BYTES_MAX: Final = 16 << 10
NESTING_MAX: Final = 16
"""Filters, parentheses and negations within each other."""

CACHED_BYTES_MAX: Final = 256

_NAME: Final = re.compile(r"[^.\[\]\0- *'\"()?,=!<>&|]+")
_INTEGER: Final = re.compile(r"-?[0-9]{1,19}")
_QUOTED: Final = re.compile(r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*\"""", re.DOTALL)
_LITERAL: Final = re.compile(r"-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|true|false|null")
_COMPARISON: Final = re.compile(r"[=!<>]=|[<>]")
_QUOTES: Final = re.compile(r'\\.|"', re.DOTALL)


class Segment(NamedTuple):
    selectors: tuple[Selector, ...]
    descends: bool


class Path(NamedTuple):
    segments: tuple[Segment, ...]
    is_legacy: bool = False
    """A command replies with one value, and not with an array of all matches."""
    is_relative: bool = False
    """In a condition: it begins with @."""

    @property
    def is_static(self) -> bool:
        """Whether it names one place, which may not exist yet."""
        return all(
            not descends and len(selectors) == 1 and isinstance(selectors[0], (str, int))
            for selectors, descends in self.segments
        )


class Literal(NamedTuple):
    value: Any


class Comparison(NamedTuple):
    operator: str
    left: Path | Literal
    right: Path | Literal


class Logic(NamedTuple):
    operator: str
    """&&, || or !."""
    operands: tuple[Condition, ...]


Condition: TypeAlias = Path | Comparison | Logic
"""A path holds if it selects something."""

Selector: TypeAlias = str | int | slice | Condition | None
"""None is the wildcard."""

ROOT: Final = Path((), is_legacy=True)
"""What a command without a path means."""


def parse_path(text: bytes, spend: Spend) -> Path:
    """Return a path. The charge is the same if it was cached. Raises ReplyError."""
    if len(text) > PATH_BYTES_MAX:
        raise over_limit(f"a JSON path may have {PATH_BYTES_MAX} bytes at most")
    spend(len(text))
    return _cached(text) if len(text) <= CACHED_BYTES_MAX else _parsed(text)


def _parsed(text: bytes) -> Path:
    try:
        return _Parser(text.decode()).whole()
    except UnicodeDecodeError:
        raise ReplyError("ERR", "JSON Path error: a path must be UTF-8") from None


_cached: Final = lru_cache(maxsize=1024)(_parsed)


class _Parser:
    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._depth = 0

    def whole(self) -> Path:
        text = self._text
        if text == ".":
            return ROOT
        is_legacy = text[:2] not in ("$", "$.", "$[")
        self._at = int(not is_legacy)
        first = (Segment((self._name(),), False),) if is_legacy and text[:1] not in (".", "[") else ()
        segments = first + self._segments()
        if self._at < len(text):
            raise self._expected("a dot or [. Write a name with special characters as ['name']")
        return Path(segments, is_legacy)

    def _segments(self) -> tuple[Segment, ...]:
        segments = []
        while self._text.startswith((".", "["), self._at):
            descends = self._takes("..")
            if not descends:
                self._takes(".")
            segments.append(Segment(self._selectors() if self._takes("[") else (self._name(),), descends))
        return tuple(segments)

    def _name(self) -> str | None:
        if self._takes("*"):
            return None
        name = self._match(_NAME)
        if not name:
            raise self._expected("a name")
        return name

    def _selectors(self) -> tuple[Selector, ...]:
        selectors = [self._selector()]
        while self._token(","):
            selectors.append(self._selector())
        if not self._token("]"):
            raise self._expected("]")
        return tuple(selectors)

    def _selector(self) -> Selector:
        if self._token("*"):
            return None
        if self._token("?"):
            return self._condition("||")
        if quoted := self._match(_QUOTED):
            return self._string(quoted)
        numbers = [self._integer()]
        while len(numbers) < 3 and self._token(":"):
            numbers.append(self._integer())
        if len(numbers) > 1:
            return slice(*numbers)
        if numbers[0] is None:
            raise self._expected("an index, a slice, a name in quotes, * or a filter")
        return numbers[0]

    def _integer(self) -> int | None:
        self._skip_spaces()
        digits = self._match(_INTEGER)
        return int(digits) if digits else None

    def _condition(self, operator: str) -> Condition:
        """Parse operands of || or of &&, which binds closer."""
        operands: list[Condition] = []
        while not operands or self._token(operator):
            operands.append(self._condition("&&") if operator == "||" else self._test())
        return operands[0] if len(operands) == 1 else Logic(operator, tuple(operands))

    def _test(self) -> Condition:
        self._depth += 1
        if self._depth > NESTING_MAX:
            raise over_limit(f"JSON Path error: a filter may be nested {NESTING_MAX} levels deep")
        test: Condition
        if self._token("!"):
            test = Logic("!", (self._test(),))
        elif self._token("("):
            test = self._condition("||")
            if not self._token(")"):
                raise self._expected(")")
        else:
            test = self._comparison()
        self._depth -= 1
        return test

    def _comparison(self) -> Condition:
        left = self._operand()
        if self._token("=~"):
            raise ReplyError("ERR", "JSON Path error: respraft has no =~. Compare with ==, or in the client")
        if operator := self._match(_COMPARISON):
            return Comparison(operator, left, self._operand())
        if isinstance(left, Literal):
            raise self._expected("a comparison")
        return left

    def _operand(self) -> Path | Literal:
        if self._token("@"):
            return Path(self._segments(), is_relative=True)
        if self._takes("$"):
            return Path(self._segments())
        if quoted := self._match(_QUOTED):
            return Literal(self._string(quoted))
        if literal := self._match(_LITERAL):
            return Literal(self._value(literal))
        raise self._expected("@, $, a string, a number, true, false or null")

    def _string(self, quoted: str) -> str:
        inner = _QUOTES.sub(lambda found: {'"': '\\"', "\\'": "'"}.get(found[0], found[0]), quoted[1:-1])
        name: str = self._value(f'"{inner}"')
        return name

    def _value(self, text: str) -> Any:
        try:
            return parse(text.encode(), lambda _elements: None)
        except ReplyError:
            self._at -= 1
            raise self._expected("a string or a number as JSON has them") from None

    def _match(self, pattern: re.Pattern[str]) -> str:
        found = pattern.match(self._text, self._at)
        if found is None:
            return ""
        self._at = found.end()
        return found[0]

    def _takes(self, word: str) -> bool:
        is_there = self._text.startswith(word, self._at)
        self._at += len(word) * is_there
        return is_there

    def _token(self, word: str) -> bool:
        self._skip_spaces()
        return self._takes(word)

    def _skip_spaces(self) -> None:
        while self._text.startswith((" ", "\t", "\r", "\n"), self._at):
            self._at += 1

    def _expected(self, what: str) -> ReplyError:
        return ReplyError("ERR", f"JSON Path error at position {self._at + 1}: expected {what}")
