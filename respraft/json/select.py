"""Finds what a path selects in a value. Each value that it visits is charged."""

import operator
from collections.abc import Iterable
from typing import Any, Final, TypeAlias

from respraft.costs import JSON_BYTES_PER_ELEMENT, JSON_VISITS_PER_ELEMENT
from respraft.json.path import Comparison, Condition, Literal, Logic, Path, Selector
from respraft.json.text import VALUES_MAX, Spend, is_number
from respraft.resp.errors import over_limit

Place: TypeAlias = tuple[Any, Any]
"""An object and a name, or an array and an index. The root's place is in a list of one value: its *box*."""

_ORDERS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}


def select(path: Path, box: list[Any], spend: Spend) -> list[Place]:
    """Return the places that a path selects, in the order of the document and with repetitions."""
    return _Selection(box, spend).places(path, (box, 0))


def values_at(path: Path, root: Any, spend: Spend) -> list[Any]:
    """Return the values that a path selects."""
    box = [root]
    return _Selection(box, spend).places(path, (box, 0), as_values=True)


def are_equal(left: Any, right: Any, spend: Spend, *, strictly: bool = False) -> bool:
    """Compare two values. `strictly`: 1 and 1.0 differ."""
    if type(left) is not type(right):
        return not strictly and is_number(left) and is_number(right) and left == right
    if type(left) is str and len(left) >= JSON_BYTES_PER_ELEMENT:
        spend(len(left) // JSON_BYTES_PER_ELEMENT)
    if not isinstance(left, (dict, list)):
        return bool(left == right)
    if len(left) != len(right):
        return False
    spend(1 + len(left) // JSON_VISITS_PER_ELEMENT)
    if isinstance(left, dict):
        spend(sum(map(len, left)) // JSON_BYTES_PER_ELEMENT)
        if left.keys() != right.keys():
            return False
    for name in _names(left):  # noqa: SIM110 (a generator would take a second frame for each level)
        if not are_equal(left[name], right[name], spend, strictly=strictly):
            return False
    return True


def _names(parent: Any) -> Iterable[Any]:
    return parent if type(parent) is dict else range(len(parent))


class _Selection:
    def __init__(self, box: list[Any], spend: Spend) -> None:
        self._box = box
        self._spend = spend

    def places(self, path: Path, start: Place, *, as_values: bool = False) -> list[Any]:
        """`as_values`: return their values. A place takes twelve times the memory."""
        places = [start[0][start[1]] if as_values or path.segments else start]
        for number, (selectors, descends) in enumerate(path.segments, 1):
            if not places:
                break
            parents = [value for value in places if isinstance(value, (dict, list))]
            if descends:
                parents = self._with_descendants(parents)
            self._spend(1 + len(parents) * len(selectors))
            places = []
            for parent in parents:
                for selector in selectors:
                    names = self._selected(parent, selector)
                    if as_values or number < len(path.segments):
                        places += map(parent.__getitem__, names)
                    else:
                        places += [(parent, name) for name in names]
                    _check_count(places)
        return places

    def _with_descendants(self, parents: list[Any]) -> list[Any]:
        found = []
        parents.reverse()
        while parents:
            parent = parents.pop()
            self._spend(1 + len(parent) // JSON_VISITS_PER_ELEMENT)
            found.append(parent)
            _check_count(found)
            children = reversed(parent.values() if type(parent) is dict else parent)
            parents += [child for child in children if isinstance(child, (dict, list))]
        return found

    def _selected(self, parent: Any, selector: Selector) -> Iterable[Any]:
        is_array = type(parent) is list
        if isinstance(selector, str):
            return (selector,) if not is_array and selector in parent else ()
        if isinstance(selector, int):
            return (selector % len(parent),) if is_array and -len(parent) <= selector < len(parent) else ()
        if isinstance(selector, slice):
            indexes = range(len(parent))[selector] if is_array and selector.step != 0 else range(0)
            self._spend(len(indexes) // JSON_VISITS_PER_ELEMENT)
            return indexes
        self._spend(len(parent) // JSON_VISITS_PER_ELEMENT)
        if selector is None:
            return _names(parent)
        return [name for name in _names(parent) if self._holds(selector, (parent, name))]

    def _holds(self, condition: Condition, place: Place) -> bool:
        self._spend(2)
        if isinstance(condition, Comparison):
            return self._compares(condition, place)
        if not isinstance(condition, Logic):
            return bool(self._operand(condition, place))
        decides = condition.operator != "&&"
        for operand in condition.operands:
            if self._holds(operand, place) is decides:
                return condition.operator == "||"
        return condition.operator != "||"

    def _compares(self, comparison: Comparison, place: Place) -> bool:
        """A path with several matches holds if one of them does."""
        sign, spend = comparison.operator, self._spend
        lefts, rights = self._operand(comparison.left, place), self._operand(comparison.right, place)
        spend(len(lefts) * len(rights))
        is_equal = not (lefts or rights)
        for left in lefts if rights else ():
            for right in rights:
                is_equal = are_equal(left, right, spend) or is_equal
                has_order = type(left) is type(right) is str or (is_number(left) and is_number(right))
                if has_order and sign in _ORDERS and _ORDERS[sign](left, right):
                    return True
        return not is_equal if sign == "!=" else is_equal and sign.endswith("=")

    def _operand(self, operand: Path | Literal, place: Place) -> list[Any]:
        if isinstance(operand, Literal):
            return [operand.value]
        return self.places(operand, place if operand.is_relative else (self._box, 0), as_values=True)


def _check_count(found: list[Any]) -> None:
    if len(found) > VALUES_MAX:
        raise over_limit(f"a JSON path may select {VALUES_MAX} values at most")
