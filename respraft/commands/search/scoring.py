"""The scores of the documents that match a query: BM25STD, as in Redis 8.

A term scores `weight * idf * f * (K1 + 1) / (f + K1 * (1 - B + B * length / average))`, and terms add up.
The frequency `f` of a word spans all TEXT fields, with their weights. That of a tag is 1.
A pattern or a fuzzy word scores by one term: the first that a document has, in the order of bytes.
"""

from collections.abc import Iterable
from typing import Final

from respraft.commands.search.matching import Matcher
from respraft.costs import DECIMAL_ELEMENTS
from respraft.search import stems
from respraft.search.arithmetic import log
from respraft.search.nodes import (
    EVERYTHING,
    And,
    Fuzzy,
    Maybe,
    Node,
    Or,
    Terms,
    Text,
    Weighted,
    WordPart,
    plain,
    scoring,
)
from respraft.search.schema import NO_INDEX, TEXT, Schema
from respraft.search.work import Work

K1: Final = 1.2000000476837158
"""1.2 as a float32, which Redis uses."""
B: Final = 0.75
STEM_DIVISOR: Final = 5
"""A stem counts a fifth of the weight of its field, and at least 1."""


class Scorer:
    """For one command on a ranked index."""

    def __init__(self, matcher: Matcher, schema: Schema, work: Work, *, scores_tags: bool = True) -> None:
        self._matcher: Final = matcher
        self._schema: Final = schema
        self._work: Final = work
        self._scores_tags: Final = scores_tags
        work.spend(1 + len(schema.fields) // 4 + len(schema.stop_words or ()) // 16)
        self._stops: Final = schema.stops()
        self._weights: Final = {
            at: field.weight
            for at, field in enumerate(schema.fields)
            if field.kind == TEXT and NO_INDEX not in field.flags
        }
        self._documents: Final = matcher.count_all()
        self._average: Final = matcher.total_length() / max(1, self._documents)
        self.matched: dict[bytes, list[bytes]] | None = None
        """If it is set, it gets the words of each key that have scored."""
        self._idfs: Final[dict[int, float]] = {}
        self._damping: dict[bytes, float] = {}
        self._scores: dict[bytes, float] = {}

    def scores(self, node: Node, keys: list[bytes]) -> dict[bytes, float]:
        """Return the score of each key. They all match the node."""
        average = self._average or 1.0
        lengths = self._matcher.lengths(keys)
        by_length = {length: K1 * (1 - B + B * length / average) for length in set(lengths)}
        self._damping = dict(zip(keys, map(by_length.__getitem__, lengths), strict=True))
        self._scores = dict.fromkeys(keys, 0.0)
        if node == EVERYTHING:
            self._add_term(dict.fromkeys(keys, 1), keys, self._schema.score)
        else:
            self._add(node, keys, self._schema.score)
        return self._scores

    def _add(self, node: Node, keys: list[bytes], weight: float) -> None:
        self._work.spend(1)
        if not keys or not weight:
            return
        if isinstance(node, Weighted):
            self._add(node.operand, keys, weight * node.weight)
        elif isinstance(node, And):
            for operand in node.operands:
                self._add(operand, keys, weight)
        elif isinstance(node, (Or, Maybe)):
            for operand in node.operands if isinstance(node, Or) else [node.operand]:
                self._work.spend(sum([1 for _ in scoring(operand)]))
                self._add(operand, self._matcher.matching(plain(operand), keys), weight)
        elif isinstance(node, Text):
            self._add_text(node, keys, weight)
        elif isinstance(node, (Terms, WordPart)) and self._scores_tags:
            self._work.spend(len(keys) // 8)
            wanted = set(keys)
            for tag in (
                sorted(node.terms) if isinstance(node, Terms) else self._matcher.expanded_in(node, keys)
            ):
                having = self._matcher.frequencies(node.field, tag)
                self._work.spend(len(having) // 8)
                self._add_term(
                    dict.fromkeys(having, 1), wanted.intersection(having), weight * self._idf(len(having))
                )
                if isinstance(node, WordPart):
                    wanted.difference_update(having)

    def _add_text(self, text: Text, keys: list[bytes], weight: float) -> None:
        fields_of: dict[bytes, list[int]] = {}  # In which fields the query seeks each term.
        is_expanded = False
        for leaf in scoring(text.operand):
            if isinstance(leaf, Terms) or (isinstance(leaf, (WordPart, Fuzzy)) and not text.is_phrase):
                is_expanded = not isinstance(leaf, Terms)
                for term in leaf.terms if isinstance(leaf, Terms) else self._matcher.expanded_in(leaf, keys):
                    fields_of.setdefault(term, []).append(leaf.field)
        wanted = set(keys)
        self._work.spend(len(keys) // 8)
        for term in self._work.paced(sorted(fields_of.keys() - self._stops)):
            frequencies: dict[bytes, int] = {}
            having: list[bytes] = []  # The order of a set would miss the processor's cache.
            for field, full in self._weights.items():
                factor = max(1, full // STEM_DIVISOR) if term.startswith(stems.MARK) else full
                in_field = self._matcher.frequencies(field, term)
                self._work.spend(1 + len(in_field) // 4)
                if factor == 1 and not frequencies:
                    frequencies = in_field.copy()
                else:
                    for key, count in in_field.items():
                        frequencies[key] = frequencies.get(key, 0) + factor * count
                if field in fields_of[term]:
                    having += filter(wanted.__contains__, in_field)
            if len(fields_of[term]) > 1:
                having = list(dict.fromkeys(having))
            if self.matched is not None:
                self._work.spend(len(having) // 2)
                for key in having:
                    self.matched.setdefault(key, []).append(term)
            if having:
                self._add_term(frequencies, having, weight * self._idf(len(frequencies)))
            if is_expanded:
                wanted.difference_update(having)

    def _add_term(self, frequencies: dict[bytes, int], keys: Iterable[bytes], factor: float) -> None:
        keys = list(keys)
        self._work.spend(1 + len(keys) // 4)
        scores, damping = self._scores, self._damping
        for key in keys:
            frequency = frequencies[key]
            scores[key] += factor * frequency * (K1 + 1) / (frequency + damping[key])

    def _idf(self, having: int) -> float:
        if having not in self._idfs or not self._matcher.in_bulk:
            self._work.spend(DECIMAL_ELEMENTS)
            self._idfs[having] = log(1 + (self._documents - having + 0.5) / (having + 0.5))
        return self._idfs[having]
