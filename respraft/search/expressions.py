"""Compiles the expressions of APPLY and FILTER.

||    &&    !    == != < <= > >=    + -    * / %    ^        from the weakest to the strongest
@property   $parameter   number   'string'   "string"   NULL   function(...)   (expression)
"""

import math
import operator
import re
from collections.abc import Callable, Mapping
from typing import Final, TypeAlias

from respraft.costs import DECIMAL_ELEMENTS, QUERY_TOKEN_ELEMENTS, TEXT_BYTES_PER_ELEMENT
from respraft.resp.errors import ReplyError, over_limit
from respraft.search import arithmetic
from respraft.search.arguments import shown
from respraft.search.functions import FUNCTIONS
from respraft.search.values import (
    BYTES_PER_ELEMENT,
    Row,
    Value,
    is_true,
    number_in,
    number_of,
    order_of,
    size_of,
)
from respraft.search.words import WORD, unescaped, with_plain_punctuation
from respraft.search.work import Work

EXPRESSION_BYTES_MAX: Final = 1 << 20
NESTING_MAX: Final = 64

MATCHED: Final = b"\0terms"
"""The hidden property that `matched_terms` reads."""
MATCHED_MAX: Final = 100.0

Expression: TypeAlias = Callable[[Row], Value]

_TOKEN: Final = re.compile(
    rb"""\s*(?:(?P<number>(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?)|(?P<name>[@$]?%b)"""
    rb"""|(?P<string>"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*')|(?P<sign>[=!<>]=|&&|\|\||[-+*/%%^<>!(),]|\Z))"""
    % WORD,
    re.DOTALL,
)
_COMPARISONS: Final = {
    b"==": operator.eq,
    b"!=": operator.ne,
    b"<": operator.lt,
    b"<=": operator.le,
    b">": operator.gt,
    b">=": operator.ge,
}
_ARITHMETIC: Final[dict[bytes, Callable[[float, float], float]]] = {
    b"+": operator.add,
    b"-": operator.sub,
    b"*": operator.mul,
    b"/": arithmetic.divide,
    b"%": lambda one, other: math.fmod(one, other) if other and math.isfinite(one) else math.nan,
    b"^": arithmetic.power,
}
_OR, _AND, _NOT, _COMPARISON, _SUM, _PRODUCT, _POWER = range(7)
_STRENGTHS: Final = {
    b"||": _OR,
    b"&&": _AND,
    **dict.fromkeys(_COMPARISONS, _COMPARISON),
    b"+": _SUM,
    b"-": _SUM,
    **dict.fromkeys((b"*", b"/", b"%"), _PRODUCT),
    b"^": _POWER,
}


def compiled(
    text: bytes, parameters: Mapping[bytes, bytes], use: Callable[[bytes], None], work: Work
) -> Expression:
    """Return a function of a row, which charges its work. `use` gets each property. Raises ReplyError."""
    if len(text) > EXPRESSION_BYTES_MAX:
        raise over_limit(f"an expression may have {EXPRESSION_BYTES_MAX} bytes at most")
    work.spend(len(text) // TEXT_BYTES_PER_ELEMENT + text.count(b"\\") // 4)
    parser = _Parser(text, parameters, use, work)
    expression = parser.expression(_OR)
    parser.expect(b"")
    elements = 1 + parser.tokens // 3

    def evaluate(row: Row) -> Value:
        work.spend(elements)
        return expression(row)

    return evaluate


class _Parser:
    def __init__(
        self, text: bytes, parameters: Mapping[bytes, bytes], use: Callable[[bytes], None], work: Work
    ) -> None:
        self.tokens = 0
        self._text, self._parameters, self._use, self._work = text, parameters, use, work
        self._start = self._end = self._depth = 0
        self._kind: str | None = None
        self._token = b""
        self._take()

    def expression(self, weakest: int) -> Expression:
        """Parse operands and the operators of at least this strength. Those apply from left to right."""
        self._depth += 1
        if self._depth > NESTING_MAX:
            raise over_limit(f"an expression may be nested {NESTING_MAX} levels deep")
        first, work = self._operand(), self._work
        rest: list[tuple[bytes, Expression]] = []
        while self._kind == "sign" and (strength := _STRENGTHS.get(self._token, -1)) >= weakest:
            rest.append((self._take(), self.expression(min(strength + 1, _POWER))))
        self._depth -= 1

        def evaluate(row: Row) -> Value:
            value = first(row)
            for sign, operand in rest:
                if sign in (b"||", b"&&"):
                    value = float(is_true(value if is_true(value) == (sign == b"||") else operand(row)))
                else:
                    value = _combined(sign, value, operand(row), work)
            return value

        return evaluate if rest else first

    def expect(self, sign: bytes) -> None:
        if not self._takes(sign):
            raise self._error()

    def _operand(self) -> Expression:
        if self._takes(b"("):
            inner = self.expression(_OR)
            self.expect(b")")
            return inner
        if self._takes(b"!"):
            negated = self.expression(_NOT)
            return lambda row: float(not is_true(negated(row)))
        if (is_minus := self._takes(b"-")) or self._takes(b"+"):
            signed, factor = self.expression(_POWER + 1), -1.0 if is_minus else 1.0
            return lambda row: factor * number_of(signed(row))
        if self._kind == "sign":
            raise self._error()
        kind, token = self._kind, self._take()
        if token.startswith(b"@"):
            return self._property(unescaped(token[1:]))
        if kind == "name" and self._takes(b"("):
            return self._call(token.lower())
        value = self._constant(kind, token)
        if isinstance(value, bytes):
            return lambda _row: self._work.operand(value)
        return lambda _row: value

    def _constant(self, kind: str | None, token: bytes) -> Value:
        if kind == "string":
            return with_plain_punctuation(token[1:-1])
        if kind == "number" or token == b"inf":
            return float(token)
        if token[1:] in self._parameters and token.startswith(b"$"):
            return self._parameters[token[1:]]
        if token != b"NULL":
            raise ReplyError("ERR", f"Unknown symbol `{shown(token)}`. A property begins with @")
        return None

    def _property(self, name: bytes) -> Expression:
        self._use(name)

        def evaluate(row: Row) -> Value:
            if name not in row:
                text = "Could not find the value for a parameter name, consider using EXISTS if applicable"
                raise ReplyError("ERR", f"{text} for {shown(name)}")
            return self._work.operand(row[name])

        return evaluate

    def _call(self, name: bytes) -> Expression:
        if name == b"exists":
            if not self._token.startswith(b"@"):
                raise self._error()
            wanted = unescaped(self._take()[1:])
            self._use(wanted)
            self.expect(b")")
            return lambda row: float(row.get(wanted) is not None)
        if name == b"matched_terms":
            count = self.expression(_OR) if self._token != b")" else lambda _row: MATCHED_MAX
            self.expect(b")")
            self._use(MATCHED)
            return lambda row: _first_terms(self._work.operand(row.get(MATCHED)), number_of(count(row)))
        if name != b"case" and name not in FUNCTIONS:
            raise ReplyError("ERR", f"Unknown function name `{shown(name)}`: respraft has no such function")
        operands = [self.expression(_OR)]
        while self._takes(b","):
            operands.append(self.expression(_OR))
        self.expect(b")")
        function, work = FUNCTIONS.get(name), self._work
        least, most = (3, 3) if function is None else (function.least, function.most)
        if not least <= len(operands) <= most:
            raise ReplyError("ERR", f"Function `{shown(name)}` expects {least} to {most} arguments")
        if function is None:
            return lambda row: operands[1 if is_true(operands[0](row)) else 2](row)

        def evaluate(row: Row) -> Value:
            values = [operand(row) for operand in operands]
            work.spend(function.elements + sum(map(size_of, values)) // (2 * TEXT_BYTES_PER_ELEMENT + 100))
            return function.compute(work, *values)

        return evaluate

    def _takes(self, sign: bytes) -> bool:
        is_there = self._kind == "sign" and self._token == sign
        if is_there:
            self._take()
        return is_there

    def _take(self) -> bytes:
        self._work.spend(2 * QUERY_TOKEN_ELEMENTS)
        self.tokens += 1
        taken, self._start = self._token, self._end
        found = _TOKEN.match(self._text, self._start)
        if found is None:
            raise self._error()
        self._kind, self._token, self._end = found.lastgroup, found[found.lastgroup or 0], found.end()
        return taken

    def _error(self) -> ReplyError:
        near = shown(self._text[self._start : self._start + 20].strip())
        return ReplyError("ERR", f"Syntax error at offset {self._start} near `{near}`")


def _first_terms(terms: Value, most: float) -> Value:
    return (
        terms[: int(most if 1 <= most <= MATCHED_MAX else MATCHED_MAX)] if isinstance(terms, list) else None
    )


def _combined(sign: bytes, one: Value, other: Value, work: Work) -> float:
    if sign in _ARITHMETIC:
        work.spend(2 * DECIMAL_ELEMENTS if sign == b"^" else 0)
        return _ARITHMETIC[sign](number_of(one), number_of(other))
    work.spend((size_of(one) + size_of(other)) // BYTES_PER_ELEMENT)
    compare = _COMPARISONS[sign]
    if one is None or other is None:  # None is below all values.
        return float(compare(one is not None, other is not None))
    if isinstance(one, float) or isinstance(other, float):
        if sign in (b"==", b"!="):
            return float((number_in(one) == number_in(other)) == (sign == b"=="))
        return float(compare(number_of(one), number_of(other)))
    return float(compare(order_of(one), order_of(other)))
