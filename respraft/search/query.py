"""Parses a query into a tree (`nodes.py`).

    query     union [=>[KNN count @field $vector [AS name]]]
    union     intersection | ...
    operand   -operand   ~operand   operand=>{$weight: number}   (union)   *
              word   %word%   "phrase"   ismissing(@field)
              @field:operand   @field:{tag | ...}   @field:[min max]   @field>=number
              @field:[longitude latitude radius unit]   @field:[VECTOR_RANGE radius $vector]

In dialect 1, `|` binds closer than a space, words that follow each other are one operand, and single quotes
make no phrase. A field's name covers a whole union. `-` covers all up to the next `-`, `~` or phrase, and `~`
all up to the next `~`.

Below feature level 5, those three cover one operand, and what concerns scores, stems and points is refused.

An index from before that level has *old terms*, except at level 5 itself. Punctuation divides a number as it
does in a document, and a minus is never a sign. A parameter has no escapes. A field's name replaces the
fields around it, an unknown one matches nothing, and any word continues a list of words.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from math import inf, nextafter
from typing import Final, TypeAlias

from respraft.costs import (
    COMPARISONS_PER_ELEMENT,
    QUERY_TOKEN_ELEMENTS,
    STEM_ELEMENTS,
    TEXT_BYTES_PER_ELEMENT,
)
from respraft.resp.errors import ReplyError, over_limit
from respraft.search import stems, vectors
from respraft.search.arguments import as_count, as_number, shown, unknown
from respraft.search.arithmetic import METRES, is_point
from respraft.search.nodes import (
    EVERYTHING,
    NOTHING,
    And,
    Circle,
    Fuzzy,
    Maybe,
    Missing,
    Near,
    Node,
    Not,
    Or,
    Range,
    Terms,
    Text,
    Weighted,
    WordPart,
    joined,
    plain,
)
from respraft.search.schema import (
    CASE_SENSITIVE,
    GEO,
    INDEX_EMPTY,
    INDEX_MISSING,
    NO_INDEX,
    NUMERIC,
    TAG,
    TEXT,
    VECTOR,
    Schema,
)
from respraft.search.words import WORD, as_term, unescaped, with_plain_punctuation, words_in
from respraft.search.work import Work

QUERY_BYTES_MAX: Final = 1 << 20
NESTING_MAX: Final = 64
FUZZY_BYTES_MAX: Final = 100

_TUNING: Final = (b"EF_RUNTIME", b"EPSILON", b"HYBRID_POLICY", b"BATCH_SIZE")
"""An exact search has no use for them."""

_SPACE: Final = re.compile(rb"\s*")
_NOISE: Final = re.compile(rb"(?:[\s.,!#^&+/?`<>;]|=(?!>)|(?<=\w)'(?=\w))*")
"""What separates words, and has no meaning."""
_NOISE_OF_DIALECT_1: Final = re.compile(rb"(?:[\s.,!#^&+/?`<>;']|=(?!>))*")
_WORD: Final = re.compile(WORD)
_TERM: Final = re.compile(rb"(\*?)(\$?%b)(\*?)" % WORD)
_QUOTED: Final = re.compile(rb"""\"[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'""", re.DOTALL)
_TAG: Final = re.compile(rb"(\*?)((?:\s*(?:[^\\|{}*\s]|\\.))+)(\*?)", re.DOTALL)
_VALUE: Final = re.compile(rb"[^\s,;()\[\]{}|=]+")
_OPERATOR: Final = re.compile(rb"[=!<>]=|[<>]")
_MISSING: Final = re.compile(rb"ismissing\s*\(\s*@(%b)\s*\)" % WORD, re.IGNORECASE)
_LACKING: Final = re.compile(rb"[~%]|w'")
_ATTRIBUTES: Final = re.compile(rb"\s*=>\s*\{")
_END: Final = re.compile(rb"\Z|[|)]|=>")
_END_OF_MINUS: Final = re.compile(rb'\Z|[|)~"]|=>|-(?![0-9])')
_END_OF_OLD_MINUS: Final = re.compile(rb'\Z|[|)~"-]|=>')
_END_OF_TILDE: Final = re.compile(rb"\Z|[|)~]|=>")
_NUMBER: Final = re.compile(rb"()(-?[0-9]+(?:\.[0-9]+)?(?:[eE]-?[0-9]+)?)(\*?)")
"""It is one word, with its sign. Its groups are those of `_TERM`."""
_FUZZY: Final = re.compile(rb"(%%{1,3})\s*(\$?%b)\s*\1" % WORD)


@dataclass(frozen=True)
class _Stop:
    """Stop words alone. They count only if they are all that a field is asked for."""

    node: Node


_Operand: TypeAlias = Node | _Stop


@dataclass
class Query:
    filter: Node
    """`plain`."""
    scored: Node
    nearest: Near | None
    distances: list[bytes]
    """The names that it yields."""


class QueryParser:
    """All methods raise ReplyError."""

    def __init__(
        self,
        schema: Schema,
        parameters: Mapping[bytes, bytes],
        dialect: int,
        work: Work,
        *,
        is_whole: bool,
        has_old_terms: bool,
    ) -> None:
        """`is_whole` is `Compat.whole_search`."""
        work.spend(len(schema.fields) // 4 + len(schema.stop_words or ()) // 16)
        self.stops = schema.stops()
        self.scope = [at for at, field in enumerate(schema.fields) if field.kind == TEXT]
        """The fields in which words are sought."""
        self.stems = schema.is_ranked
        self._is_whole = is_whole
        self._has_old_terms = has_old_terms
        self._is_ranked = schema.is_ranked
        self._groups_widely = is_whole and dialect == 1
        self._fields = schema.fields
        self._positions = {field.name: at for at, field in enumerate(schema.fields)}
        self._parameters = parameters
        self._dialect = dialect
        self._noise = _NOISE_OF_DIALECT_1 if dialect == 1 else _NOISE
        self._work = work
        self._spend = work.spend
        self._text = b""
        self._at = self._depth = 0
        self._distances: list[bytes] = []

    def parse(self, text: bytes) -> Query:
        if len(text) > QUERY_BYTES_MAX:
            raise over_limit(f"a query may have {QUERY_BYTES_MAX} bytes at most. Use PARAMS")
        self._spend(len(text) // TEXT_BYTES_PER_ELEMENT + text.count(b"\\") // 4)
        self._text, self._at = text, 0
        found = self._expression() if text.strip() else NOTHING
        nearest = self._nearest() if self._takes(b"=>") else None
        if self._text[self._at :].strip():
            raise self._error("the end")
        node = NOTHING if isinstance(found, _Stop) else found
        return Query(plain(node) if self._is_whole else node, node, nearest, self._distances)

    def positions(self, names: list[bytes], kind: bytes) -> list[int]:
        """Return those of some fields that can match. Dialect 1 takes a wrong name for one that cannot."""
        found = []
        for name in dict.fromkeys(names):
            at = self._positions.get(name)
            if at is not None and self._fields[at].kind == kind:
                if NO_INDEX not in self._fields[at].flags:
                    found.append(at)
            elif self._dialect > 1 or kind == VECTOR:
                fault = "Unknown field" if at is None else f"Expected a {kind.decode()} field"
                raise ReplyError("ERR", f"{fault} at offset {self._at} near {shown(name)}")
        return found

    def range(self, fields: list[int], low: bytes, high: bytes) -> Node:
        """Return a range. A parenthesis in front of a limit excludes it."""
        first, last = self._limit(low, inf), self._limit(high, -inf)
        if first is None or last is None:
            return NOTHING
        return joined(Or, [Range(field, first, last) for field in fields])

    def circle(self, name: bytes, longitude: bytes, latitude: bytes, radius: bytes, unit: bytes) -> Node:
        """Return a circle on the earth."""
        centre, metres = (
            (self._number(longitude), self._number(latitude)),
            METRES.get(self._resolved(unit).upper()),
        )
        if not is_point(*centre):
            raise ReplyError("ERR", "Invalid GeoFilter lat/lon")
        if metres is None or self._number(radius) <= 0:
            raise ReplyError("ERR", "Invalid GeoFilter radius or unit. The units are m, km, mi and ft")
        return joined(
            Or, [Circle(at, centre, self._number(radius) * metres) for at in self.positions([name], GEO)]
        )

    def near(self, name: bytes, vector: bytes) -> Near:
        """Return a node for a field and a vector, which has to fit it."""
        fields = self.positions([name], VECTOR)
        return Near(fields[0], self._fitting(fields[0], vector))

    # Logic.

    def _expression(self, end: re.Pattern[bytes] = _END) -> _Operand:
        if self._dialect == 1:
            return self._intersection(lambda: self._union(self._operand), end)
        return self._union(lambda: self._intersection(self._operand))

    def _union(self, operand: Callable[[], _Operand]) -> _Operand:
        operands = [operand()]
        while (not self._is_whole or self._skip(self._noise)) and self._takes(b"|"):
            operands.append(operand())
        return _without_stops(Or, operands)

    def _intersection(self, operand: Callable[[], _Operand], end: re.Pattern[bytes] = _END) -> _Operand:
        operands = [operand()]
        while self._skip(self._noise) and not end.match(self._text, self._at):
            operands.append(operand())
        return _without_stops(And, operands)

    def _operand(self) -> _Operand:
        self._depth += 1
        if self._depth > NESTING_MAX:
            raise over_limit(f"a query may be nested {NESTING_MAX} levels deep")
        self._skip(self._noise)
        found: _Operand
        if not self._peek_number() and self._takes(b"-"):
            end = _END_OF_OLD_MINUS if self._has_old_terms else _END_OF_MINUS
            found = _around(Not, self._expression(end) if self._groups_widely else self._operand())
        elif self._is_whole and self._takes(b"~"):
            found = _around(
                Maybe, self._expression(_END_OF_TILDE) if self._groups_widely else self._operand()
            )
        elif self._takes(b"("):
            found = self._expression()
            self._expect(b")")
        elif self._takes(b"@"):
            found = self._of_fields()
        elif missing := self._match(_MISSING):
            found = self._missing(unescaped(missing[1]))
        else:
            found = self._words()
        if self._match(_ATTRIBUTES):
            found = self._weighted(found)
        self._depth -= 1
        return found

    def _weighted(self, found: _Operand) -> _Operand:
        """Parse `$weight: number}`. It replaces a weight that the same operand has."""
        weight = 1.0
        while not (self._is_whole and self._takes(b"}")):
            self._takes(b"$")
            name = b"$" + self._name()
            if not self._is_whole or name.lower() != b"$weight":
                raise unknown(name, is_whole=self._is_whole)
            self._expect(b":")
            weight = self._number(self._value())
            if not 0 <= weight < inf:
                raise self._error("a weight that is not negative")
            self._takes(b";")
        return _around(
            lambda node: Weighted(node.operand if isinstance(node, Weighted) else node, weight), found
        )

    def _of_fields(self) -> _Operand:
        names = [self._name()]
        while self._takes(b"|"):
            self._takes(b"@")
            names.append(self._name())
        if self._skip(_SPACE) and (operator := self._match(_OPERATOR)):
            return self._comparison(self.positions(names, NUMERIC), operator[0])
        self._expect(b":")
        if (has_tags := self._takes(b"{")) or self._takes(b"["):
            node = self._tags(self.positions(names, TAG)) if has_tags else self._bracket(names)
            skips_unknown = self._dialect == 1 and not self._has_old_terms
            return _Stop(node) if skips_unknown and self._positions.keys().isdisjoint(names) else node
        outer, self.scope = self.scope, self.positions(names, TEXT)
        if not self._has_old_terms:
            self._spend(len(outer) // 8)
            self.scope = sorted(set(self.scope).intersection(outer))
        found = self._union(self._operand) if self._groups_widely else self._operand()
        self.scope = outer
        return found.node if isinstance(found, _Stop) else found

    def _missing(self, name: bytes) -> Node:
        at = self._positions.get(name)
        if at is None or INDEX_MISSING not in self._fields[at].flags:
            raise ReplyError(
                "ERR", f"'ismissing' requires field '{shown(name)}' to be defined with 'INDEXMISSING'"
            )
        return Missing(at)

    # Words and tags.

    def _words(self) -> _Operand:
        is_list = self._dialect == 1 and (self._has_old_terms or self._continues_list(0))
        operands = [self._word()]
        while is_list and self._skip(self._noise) and self._continues_list(len(operands)):
            operands.append(self._word())
        return _without_stops(And, operands)

    def _continues_list(self, count: int) -> bool:
        """Tell whether the next token joins a list of so many words, which is one operand in dialect 1."""
        found = self._peek_term()
        if found is None or self._has_old_terms:
            return found is not None
        is_late_number = count > 1 and _NUMBER.fullmatch(found[0])
        return found[0] == found[2] and found[0].lower() not in self.stops and not is_late_number

    def _peek_number(self) -> re.Match[bytes] | None:
        return None if self._has_old_terms else _NUMBER.match(self._text, self._at)

    def _peek_term(self) -> re.Match[bytes] | None:
        term = _TERM.match(self._text, self._at)
        number = self._peek_number()
        return number if number and (term is None or number.end() > term.end()) else term

    def _word(self) -> _Operand:
        self._refuse_lacking()
        fields = [at for at in self.scope if NO_INDEX not in self._fields[at].flags]
        self._spend(QUERY_TOKEN_ELEMENTS * (1 + len(self.scope)))
        if quoted := self._match(_QUOTED):
            return self._phrase(fields, quoted[0][1:-1])
        if self._is_whole and (fuzzy := self._match(_FUZZY)):
            word = as_term(self._term(fuzzy[2]), keeps_case=False)
            if len(word) > FUZZY_BYTES_MAX:
                raise over_limit(f"a fuzzy word may have {FUZZY_BYTES_MAX} bytes at most")
            return self._as_text(joined(Or, [Fuzzy(field, word, len(fuzzy[1])) for field in fields]))
        found = self._peek_term()
        if found is None:
            self._expect(b"*", "a word, a field, ( or -")
            return EVERYTHING
        self._match(found.re)
        word = as_term(self._term(found[2]), keeps_case=False)
        leaves = [self._leaf(field, word, found[1], found[3]) for field in fields]
        if self._is_ranked and leaves and isinstance(pattern := leaves[0], WordPart):
            self._spend(len(self.stops) // 4)
            compared = sum(map(len, self.stops)) * len(pattern.part)
            self._work.spend_on_length(compared // COMPARISONS_PER_ELEMENT)
            skipped = frozenset([each for each in self.stops - {word} if pattern.part in b"\0%b\0" % each])
            leaves = [WordPart(field, pattern.part, skipped) for field in fields]
        if self.stems and word not in self.stops:
            leaves = [self._with_stem(leaf, word) for leaf in leaves]
        node = self._as_text(joined(Or, leaves))
        return _Stop(node) if word in self.stops and found[0] == found[2] else node

    def _with_stem(self, leaf: Node, word: bytes) -> Node:
        if (
            not isinstance(leaf, Terms)
            or not self._fields[leaf.field].stems
            or not 0 < len(word) <= stems.WORD_BYTES_MAX
        ):
            return leaf
        self._spend(STEM_ELEMENTS)
        stem = stems.stem_of(word)
        return Terms(leaf.field, frozenset([word, stems.MARK + stem, word if stem in self.stops else stem]))

    def _as_text(self, node: Node, *, is_phrase: bool = False) -> Node:
        return Text(node, is_phrase) if self._is_ranked else node

    def _phrase(self, fields: list[int], text: bytes) -> Node:
        words = words_in(text) if text else [b""]
        self._spend(QUERY_TOKEN_ELEMENTS * len(words) * len(fields))
        skipped = self.stops if self._is_ranked and not self.stops.issuperset(words) else frozenset()
        words = [word for word in words if word not in skipped]
        alternatives = []
        for field in fields if words else ():
            parts = [self._leaf(field, word) for word in words]
            if len(words) > 1:
                parts.append(WordPart(field, b"\0".join([b"", *words, b""]), skipped))
            alternatives.append(joined(And, parts))
        return self._as_text(joined(Or, alternatives), is_phrase=True)

    def _tags(self, fields: list[int]) -> Node:
        leaves: list[Node] = []
        unescape = unescaped if self._has_old_terms else with_plain_punctuation
        exact: dict[int, set[bytes]] = {field: set() for field in fields}
        while True:
            self._skip(_SPACE)
            self._refuse_lacking(b"w'")
            self._spend(QUERY_TOKEN_ELEMENTS * len(fields))
            if quoted := self._match(_QUOTED):
                tag, before, after = unescape(quoted[0][1:-1]), b"", b"*" * self._takes(b"*")
            elif found := self._match(_TAG):
                tag, before, after = self._term(found[2], unescape), found[1], found[3]
            else:
                raise self._error("a tag")
            for field in fields:
                term = as_term(tag, keeps_case=CASE_SENSITIVE in self._fields[field].flags)
                leaf = self._leaf(field, term, before, after)
                if isinstance(leaf, Terms):
                    exact[field].add(term)
                else:
                    leaves.append(leaf)
            if not self._takes(b"|"):
                self._expect(b"}")
                return joined(Or, [Terms(at, frozenset(tags)) for at, tags in exact.items() if tags] + leaves)

    def _leaf(self, field: int, term: bytes, star_before: bytes = b"", star_after: bytes = b"") -> Node:
        self._spend(len(term) // TEXT_BYTES_PER_ELEMENT)
        if not term and INDEX_EMPTY not in self._fields[field].flags:
            text = "Use `INDEXEMPTY` in field creation in order to index and query for empty strings"
            raise ReplyError("ERR", text)
        if term and (star_before or star_after):
            start, end = b"" if star_before else b"\0", b"" if star_after else b"\0"
            return WordPart(field, start + term + end)
        return Terms(field, frozenset([term]))

    # Numbers and vectors.

    def _bracket(self, names: list[bytes]) -> Node:
        low = self._bound()
        if low.upper() == b"VECTOR_RANGE":
            field = self.positions(names, VECTOR)[0]
            radius = self._number(self._value())
            if radius < 0:
                raise self._error("a radius that is not negative")
            near = Near(field, self._vector(field), radius)
            self._expect(b"]")
            return self._named(self._attributes(near) if self._match(_ATTRIBUTES) else near)
        self._takes(b",")
        if self._takes(b"]"):
            return self.range(self.positions(names, NUMERIC), low, low)
        high = self._bound()
        if self._is_whole and not self._takes(b"]"):
            circle = self.circle(names[0], low, high, self._value(), self._value())
            self._expect(b"]")
            return circle
        if not self._is_whole:
            self._expect(b"]", "]. respraft has no geographic search")
        return self.range(self.positions(names, NUMERIC), low, high)

    def _comparison(self, fields: list[int], operator: bytes) -> Node:
        limit = b"(" * (operator in (b"<", b">")) + self._value()
        low, high = b"-inf" if operator[:1] == b"<" else limit, b"inf" if operator[:1] == b">" else limit
        found = self.range(fields, low, high)
        return Not(found) if operator == b"!=" else found

    def _bound(self) -> bytes:
        return b"(" * self._takes(b"(") + self._value()

    def _limit(self, text: bytes, inward: float) -> float | None:
        """Return the last double that a limit includes. None: it includes none."""
        number = self._number(text.removeprefix(b"("))
        if not text.startswith(b"("):
            return number
        return None if number == inward else nextafter(number, inward)

    def _number(self, text: bytes) -> float:
        is_signed = text[:2] in (b"-$", b"+$")
        number = as_number(self._resolved(text[is_signed:]))
        if number is None:
            raise self._error(f"a number, and not `{shown(text)}`")
        return -number if text[:2] == b"-$" else number

    def _nearest(self) -> Near:
        self._expect(b"[")
        if self._value().upper() != b"KNN":
            raise self._error("KNN")
        count = as_count(self._resolved(self._value()), "KNN")
        self._expect(b"@")
        name = self._name()
        [field] = self.positions([name], VECTOR)
        near = Near(field, self._vector(field), count=count, name=b"__%b_score" % name)
        while not self._takes(b"]"):
            near = self._attribute(near, self._value())
        return self._named(self._attributes(near) if self._match(_ATTRIBUTES) else near)

    def _vector(self, position: int) -> bytes:
        name = self._value()
        if not name.startswith(b"$"):
            raise self._error("a parameter with the vector")
        return self._fitting(position, self._resolved(name))

    def _fitting(self, position: int, vector: bytes) -> bytes:
        self._work.has_vectors = True
        size = vectors.size_of(self._fields[position].number_type, self._fields[position].dimensions)
        if len(vector) != size:
            text = f"query vector blob size ({len(vector)}) does not match index's expected size ({size})"
            raise ReplyError("ERR", f"Error parsing vector similarity query: {text}")
        return vector

    def _attributes(self, near: Near) -> Near:
        """Parse `$name: value; ...}`."""
        while not self._takes(b"}"):
            self._expect(b"$")
            name = self._name()
            self._expect(b":")
            near = self._attribute(near, name)
            self._takes(b";")
        return near

    def _attribute(self, near: Near, name: bytes) -> Near:
        value = self._resolved(self._value())
        if name.upper() in (b"AS", b"YIELD_DISTANCE_AS"):
            return replace(near, name=value)
        if name.upper() not in _TUNING:
            raise unknown(name, is_whole=self._is_whole)
        return near

    def _named(self, near: Near) -> Near:
        if near.name:
            if near.name in self._distances or near.name in self._positions:
                raise ReplyError("ERR", f"Property `{shown(near.name)}` already exists")
            self._spend(len(self._distances) // 16)
            self._distances.append(near.name)
        return near

    # Tokens.

    def _term(self, text: bytes, unescape: Callable[[bytes], bytes] = unescaped) -> bytes:
        """Return a word or a tag. Its parameter has escapes, too."""
        if not text.startswith(b"$"):
            return unescape(text)
        value = self._resolved(text)
        self._work.spend_on_case(value)
        if self._has_old_terms:
            return value
        self._spend(value.count(b"\\") // 4)
        return with_plain_punctuation(value)

    def _resolved(self, text: bytes) -> bytes:
        """Return the value of a parameter, or else a text without its backslashes."""
        if not text.startswith(b"$"):
            return unescaped(text)
        value = self._parameters.get(text[1:])
        if value is None:
            raise ReplyError("ERR", f"No such parameter `{shown(text[1:])}`")
        self._spend(len(value) // (8 * TEXT_BYTES_PER_ELEMENT))
        return value

    def _name(self) -> bytes:
        found = self._match(_WORD)
        if found is None:
            raise self._error("a name")
        return unescaped(found[0])

    def _value(self) -> bytes:
        self._skip(_SPACE)
        found = self._match(_VALUE)
        if found is None:
            raise self._error("a value")
        return found[0]

    def _refuse_lacking(self, start: bytes = b"") -> None:
        found = _LACKING.match(self._text, self._at)
        start = b"w'" if self._is_whole else start
        if found and found[0].startswith(start) and (self._dialect > 1 or found[0] != b"w'"):
            raise unknown(found[0], is_whole=self._is_whole)

    def _match(self, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
        found = pattern.match(self._text, self._at)
        if found is not None:
            self._at = found.end()
            self._spend(QUERY_TOKEN_ELEMENTS if found[0] else 0)
        return found

    def _skip(self, pattern: re.Pattern[bytes]) -> bool:
        return self._match(pattern) is not None

    def _takes(self, word: bytes) -> bool:
        if self._text[self._at : self._at + 1].isspace():
            self._skip(_SPACE)
        if not self._text.startswith(word, self._at):
            return False
        self._at += len(word)
        self._spend(QUERY_TOKEN_ELEMENTS)
        return True

    def _expect(self, word: bytes, what: str = "") -> None:
        if not self._takes(word):
            raise self._error(what or word.decode())

    def _error(self, expected: str) -> ReplyError:
        near = shown(self._text[self._at : self._at + 20])
        return ReplyError("ERR", f"Syntax error at offset {self._at} near `{near}`: expected {expected}")


def _around(wrap: Callable[[Node], Node], found: _Operand) -> _Operand:
    return _Stop(wrap(found.node)) if isinstance(found, _Stop) else wrap(found)


def _without_stops(kind: type[And] | type[Or], operands: list[_Operand]) -> _Operand:
    if len(operands) == 1:
        return operands[0]
    if others := [each for each in operands if not isinstance(each, _Stop)]:
        return joined(kind, others)
    return _Stop(joined(kind, [each.node for each in operands if isinstance(each, _Stop)]))
