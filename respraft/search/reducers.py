"""The reducers of GROUPBY. Each gets the rows of its group in a fixed order, so its sums have fixed bits."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from functools import partial
from hashlib import blake2b
from heapq import nsmallest
from typing import Any, Final

from respraft.resp.errors import ReplyError
from respraft.search.arguments import Arguments, shown
from respraft.search.arithmetic import divide
from respraft.search.values import (
    BYTES_PER_ELEMENT,
    VALUE_BYTES,
    Columns,
    Row,
    Value,
    number_in,
    order_of,
    size_of,
    text_of,
)
from respraft.search.work import Work

SAMPLE_MAX: Final = 1000
"""As in Redis."""

_STATISTICS: Final = (b"SUM", b"AVG", b"MIN", b"MAX", b"STDDEV")
_DISTINCT: Final = (b"COUNT_DISTINCT", b"COUNT_DISTINCTISH", b"TOLIST")
_KINDS: Final = (b"COUNT", *_STATISTICS, *_DISTINCT, b"QUANTILE", b"FIRST_VALUE", b"RANDOM_SAMPLE")


class Reducer(ABC):
    """For one group."""

    def __init__(self, name: bytes, work: Work) -> None:
        self._name = name
        self._work = work
        self._count = 0

    @abstractmethod
    def add(self, row: Row, /) -> None:
        """Take the next row."""

    def add_all(self, columns: Columns, places: list[int], /) -> None:
        """Take the rows at some places of a block."""
        for value in map(columns[self._name].__getitem__, places):
            self.add({self._name: value})

    @abstractmethod
    def result(self) -> Value:
        """Return the value for the rows so far."""


class _Count(Reducer):
    def add(self, _row: Row, /) -> None:
        self._count += 1

    def add_all(self, _columns: Columns, places: list[int], /) -> None:
        self._count += len(places)

    def result(self) -> Value:
        return float(self._count)


class _Statistic(Reducer):
    """SUM, AVG, MIN, MAX and STDDEV. They pass over what is no number."""

    def __init__(self, name: bytes, work: Work, kind: bytes) -> None:
        super().__init__(name, work)
        self._kind = kind
        self._sum = self._mean = self._squares = 0.0
        self._least, self._most = math.inf, -math.inf

    def add(self, row: Row, /) -> None:
        self._add_values((row.get(self._name),))

    def add_all(self, columns: Columns, places: list[int], /) -> None:
        self._add_values(map(columns[self._name].__getitem__, places))

    def _add_values(self, values: Iterable[Value]) -> None:
        only_sums = self._kind in (b"SUM", b"AVG")
        for value in values:
            number = value if isinstance(value, float) else number_in(self._work.operand(value))
            if number is None:
                continue
            self._count += 1
            if only_sums:
                self._sum += number
            elif self._kind == b"STDDEV":
                step = number - self._mean  # Welford's method.
                self._mean += step / self._count
                self._squares += step * (number - self._mean)
            elif not self._least <= number <= self._most:
                self._least, self._most = min(self._least, number), max(self._most, number)

    def result(self) -> Value:
        return {
            b"SUM": self._sum if self._count else math.nan,
            b"AVG": divide(self._sum, self._count),
            b"MIN": self._least,
            b"MAX": self._most,
            b"STDDEV": math.sqrt(abs(self._squares) / (self._count - 1)) if self._count > 1 else 0.0,
        }[self._kind]


class _Distinct(Reducer):
    """COUNT_DISTINCT and TOLIST."""

    def __init__(self, name: bytes, work: Work, *, as_list: bool) -> None:
        super().__init__(name, work)
        self._as_list = as_list
        self._values: dict[tuple[Any, ...], Value] = {}

    def add(self, row: Row, /) -> None:
        value = row.get(self._name)
        self._work.spend(size_of(value) // BYTES_PER_ELEMENT)
        for each in value if isinstance(value, list) and self._as_list else [value]:
            if each is not None and (order := order_of(each)) not in self._values:
                self._work.hold(2 * size_of(each), multiplied=True)
                self._values[order] = each

    def result(self) -> Value:
        if not self._as_list:
            return float(len(self._values))
        self._work.spend(len(self._values) * len(self._values).bit_length() // 8)
        return [self._values[order] for order in sorted(self._values)]


class _Quantile(Reducer):
    def __init__(self, name: bytes, work: Work, share: float) -> None:
        super().__init__(name, work)
        self._share = share
        self._numbers: list[float] = []

    def add(self, row: Row, /) -> None:
        number = number_in(self._work.operand(row.get(self._name)))
        if number is not None and not math.isnan(number):
            self._work.hold(VALUE_BYTES // 2, multiplied=True)
            self._numbers.append(number)

    def result(self) -> Value:
        numbers = sorted(self._numbers)
        return numbers[max(0, math.ceil(self._share * len(numbers)) - 1)] if numbers else math.nan


class _First(Reducer):
    def __init__(self, name: bytes, work: Work, by: bytes | None, *, descends: bool) -> None:
        super().__init__(name, work)
        self._by, self._descends = by, descends
        self._value: Value = None
        self._held = 0
        self._order: tuple[Any, ...] | None = None

    def add(self, row: Row, /) -> None:
        by = None if self._by is None else row.get(self._by)
        self._work.spend(size_of(by) // BYTES_PER_ELEMENT)
        order, best = None if by is None else order_of(by), self._order
        if not self._count or (
            order is not None and (best is None or (order > best if self._descends else order < best))
        ):
            self._value, self._order, self._count = self._work.operand(row.get(self._name)), order, 1
            size = size_of(self._value) + size_of(by)
            self._work.hold(max(0, size - self._held), multiplied=True)
            self._held = max(self._held, size)

    def add_all(self, columns: Columns, places: list[int], /) -> None:
        by = self._name if self._by is None else self._by
        for at in places:
            self.add({self._name: columns[self._name][at], by: columns[by][at]})

    def result(self) -> Value:
        return self._value


class _Sample(Reducer):
    """RANDOM_SAMPLE. A hash of each value and its place chooses, so all nodes choose the same."""

    def __init__(self, name: bytes, work: Work, size: int) -> None:
        super().__init__(name, work)
        self._size = size
        self._drawn: list[tuple[bytes, int, Value]] = []

    def add(self, row: Row, /) -> None:
        if (value := self._work.operand(row.get(self._name))) is not None:
            self._count += 1
            self._work.spend(2)
            if self._count <= self._size:
                self._work.hold(4 * size_of(value), multiplied=True)
            self._drawn.append(
                (blake2b(b"%d %b" % (self._count, text_of(value)[:64])).digest(), self._count, value)
            )
            if len(self._drawn) > 2 * self._size:
                self._drawn = nsmallest(self._size, self._drawn)

    def result(self) -> Value:
        return [value for _, _, value in nsmallest(self._size, self._drawn)]


def parse_reducer(
    kind: bytes, words: list[bytes], use: Callable[[bytes], None], work: Work
) -> Callable[[], Reducer]:
    """Return what makes a reducer for each group. `use` gets each property. Raises ReplyError."""
    rest, what = Arguments(words), shown(kind)

    def property_() -> bytes:
        name = rest.take(what).removeprefix(b"@")
        use(name)
        return name

    name = b"" if kind == b"COUNT" or kind not in _KINDS else property_()
    make: Callable[[], Reducer]
    if kind == b"COUNT":
        make = partial(_Count, name, work)
    elif kind in _STATISTICS:
        make = partial(_Statistic, name, work, kind)
    elif kind in _DISTINCT:
        make = partial(_Distinct, name, work, as_list=kind == b"TOLIST")
    elif kind == b"QUANTILE":
        if not 0 <= (share := rest.number(what)) <= 1:
            raise ReplyError("ERR", "Bad arguments for QUANTILE: it must be between 0 and 1")
        make = partial(_Quantile, name, work, share)
    elif kind == b"FIRST_VALUE":
        by = property_() if rest.one_of(b"BY") else None
        make = partial(_First, name, work, by, descends=rest.one_of(b"ASC", b"DESC") == b"DESC")
    elif kind == b"RANDOM_SAMPLE":
        if (size := rest.count(what)) > SAMPLE_MAX:
            raise ReplyError("ERR", f"Bad arguments for RANDOM_SAMPLE: it takes {SAMPLE_MAX} values at most")
        make = partial(_Sample, name, work, size)
    else:
        raise ReplyError("ERR", f"No such reducer `{what}`: respraft has only {b', '.join(_KINDS).decode()}")
    if rest:
        raise ReplyError("ERR", f"Bad arguments for {what}: there are too many")
    return make
