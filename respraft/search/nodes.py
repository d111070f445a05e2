"""The tree of a query. Its leaves name fields by their position in the schema."""

from collections.abc import Iterator
from dataclasses import dataclass
from math import inf
from typing import Final, TypeAlias


@dataclass(frozen=True)
class Terms:
    """The field has one of these tags or words."""

    field: int
    terms: frozenset[bytes]


@dataclass(frozen=True)
class WordPart:
    """The field's cell contains these bytes: a prefix, a suffix, an infix or a phrase (`entries.Cell`)."""

    field: int
    part: bytes
    skipped: frozenset[bytes] = frozenset()
    """Stop words. They are taken out of the cell first."""


@dataclass(frozen=True)
class Range:
    """The field has a number from `low` to `high`, both included."""

    field: int
    low: float
    high: float


@dataclass(frozen=True)
class Fuzzy:
    """The field has a word within so many edits of this one."""

    field: int
    word: bytes
    edits: int


@dataclass(frozen=True)
class Circle:
    """The field has a point within a radius of a longitude and a latitude."""

    field: int
    centre: tuple[float, float]
    radius_m: float


@dataclass(frozen=True)
class Missing:
    field: int


@dataclass(frozen=True)
class Near:
    """The field has a vector within a radius. For KNN, it is among the `count` nearest."""

    field: int
    vector: bytes
    radius: float = inf
    count: int = 0
    name: bytes = b""
    """Of the distance in the reply."""


@dataclass(frozen=True)
class Not:
    operand: Node


@dataclass(frozen=True)
class And:
    operands: tuple[Node, ...]


@dataclass(frozen=True)
class Or:
    operands: tuple[Node, ...]


@dataclass(frozen=True)
class Text:
    """One word, pattern or phrase in some TEXT fields. Each term scores once, whichever field has it."""

    operand: Node
    is_phrase: bool = False


@dataclass(frozen=True)
class Weighted:
    operand: Node
    weight: float


@dataclass(frozen=True)
class Maybe:
    """All documents match. Those that match the operand get its score."""

    operand: Node


Node: TypeAlias = (
    Terms | WordPart | Fuzzy | Range | Circle | Missing | Near | Not | And | Or | Text | Weighted | Maybe
)

EVERYTHING: Final = And(())
NOTHING: Final = Or(())


def joined(kind: type[And] | type[Or], nodes: list[Node]) -> Node:
    """Return the intersection or the union of some nodes."""
    flat = [each for node in nodes for each in (node.operands if isinstance(node, kind) else [node])]
    return flat[0] if len(flat) == 1 else kind(tuple(flat))


def plain(node: Node) -> Node:
    """Return what matches the same documents, without the nodes that only concern scores."""
    if isinstance(node, (Text, Weighted)):
        return plain(node.operand)
    if isinstance(node, (And, Or)):
        return joined(type(node), [plain(each) for each in node.operands])
    if isinstance(node, Not):
        return Not(plain(node.operand))
    return EVERYTHING if isinstance(node, Maybe) else node


def scoring(node: Node) -> Iterator[Node]:
    """Yield a node and all below it, except those in a negation."""
    yield node
    if isinstance(node, (Text, Weighted, Maybe)):
        yield from scoring(node.operand)
    for operand in node.operands if isinstance(node, (And, Or)) else ():
        yield from scoring(operand)
