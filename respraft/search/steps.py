"""The steps of FT.AGGREGATE and FT.HYBRID: LOAD, GROUPBY, APPLY, FILTER, SORTBY and LIMIT.

Rows flow through the steps one by one, or into a first GROUPBY in blocks. Only groups, and the rows that a
SORTBY may still return, stay in memory.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import product
from math import prod
from typing import Any, Final

from respraft.resp.errors import ReplyError, over_limit
from respraft.search.arguments import Arguments, shown
from respraft.search.expressions import Expression, compiled
from respraft.search.reducers import Reducer, parse_reducer
from respraft.search.values import (
    BYTES_PER_ELEMENT,
    VALUE_BYTES,
    Columns,
    Row,
    Value,
    is_true,
    order_of,
    size_of,
)
from respraft.search.work import Work

STEPS_MAX: Final = 100
SORTED_BY_MAX: Final = 8
"""Properties of a SORTBY, as in Redis."""

SORTED_ROWS: Final = 10
"""What a SORTBY without MAX and LIMIT returns, as in Redis."""

SORTED_AT_ONCE: Final = 1000

_Step = Callable[[Iterable[Row]], Iterable[Row]]


@dataclass
class _Arrangement:
    """SORTBY and LIMIT. As in Redis, those between two GROUPBY are one step, at the place of the first."""

    descending: dict[bytes, bool] = field(default_factory=dict)
    offset: int = 0
    count: int | None = None


class Groups:
    """Those of one GROUPBY."""

    def __init__(self, names: list[bytes], makers: dict[bytes, Callable[[], Reducer]], work: Work) -> None:
        self._names: Final = names
        self._makers: Final = makers
        self._work: Final = work
        self._groups: Final[dict[tuple[Any, ...], tuple[tuple[Value, ...], list[Reducer]]]] = {}

    def add(self, row: Row) -> None:
        """Take the next row. With a list, it is in the group of each element."""
        given = list(map(row.get, self._names))
        each = 1 + len(given) + len(self._makers) + size_of(given) // BYTES_PER_ELEMENT
        if list not in map(type, given):
            self._work.spend(each)
            for reducer in self._reducers(tuple(given)):
                reducer.add(row)
            return
        choices: list[Sequence[Value]] = [
            (value or [None]) if isinstance(value, list) else [value] for value in given
        ]
        count = prod(map(len, choices))
        self._work.hold(count - 1, multiplied=True)  # In a worker, only bytes have a limit.
        self._work.spend(each * count)
        for values in product(*choices):
            for reducer in self._reducers(values):
                reducer.add(row)

    def add_all(self, columns: Columns, count: int) -> None:
        """Take a block of so many rows."""
        self._work.spend(count * (len(self._names) + len(self._makers)))
        rows = zip(*[columns[name] for name in self._names], strict=True) if self._names else [()] * count
        places_of: defaultdict[tuple[Value, ...], list[int]] = defaultdict(list)
        for place, values in enumerate(rows):
            places_of[values].append(place)
        for values, places in places_of.items():
            self._work.spend(1 + sum(map(size_of, values)) // BYTES_PER_ELEMENT)
            for reducer in self._reducers(values):
                reducer.add_all(columns, places)

    def rows(self) -> Iterator[Row]:
        """Yield a row for each group, and forget it."""
        groups = self._groups
        self._work.spend(len(groups) * len(groups).bit_length() // 4)
        for order in sorted(groups):
            values, reducers = groups.pop(order)
            results = [reducer.result() for reducer in reducers]
            yield dict(zip([*self._names, *self._makers], [*values, *results], strict=True))

    def _reducers(self, values: tuple[Value, ...]) -> list[Reducer]:
        order, makers = tuple(map(order_of, values)), self._makers
        group = self._groups.get(order)
        if group is None:
            self._work.spend(4 + 3 * len(makers))
            self._work.hold(2 * size_of(list(values)) + 4 * VALUE_BYTES * len(makers), multiplied=True)
            group = self._groups[order] = values, [make() for make in makers.values()]
        return group[1]


class Steps:
    """Methods raise ReplyError."""

    def __init__(self, work: Work) -> None:
        self.loads: Final[dict[bytes, bytes]] = {}
        """What LOAD names, by its name in the rows."""
        self.loads_all = False
        self.implied: Final[list[bytes]] = []
        """The properties that steps use without a LOAD. `compile` finds them."""
        self.used: Final[set[bytes]] = set()
        """All properties of documents that steps use. The others are loaded only for the reply."""
        self.mentioned: Final[dict[bytes, None]] = {}
        """The properties that steps use or make, in the order that a reply has them."""
        self.is_grouped = False
        self.first_groups: Groups | None = None
        """After `compile`, if the first step is a GROUPBY. It can take its rows in blocks, before `run`."""
        self.total: int | None = None
        """After `run`: how many rows have reached the last SORTBY or LIMIT. None: there is none."""
        self._work: Final = work
        self._plans: Final[list[Callable[[], _Step]]] = []
        self._steps: Final[list[_Step]] = []
        self._arrangement: _Arrangement | None = None
        self._known: set[bytes] = set()
        self._loadable: Collection[bytes] = ()
        self._parameters: Mapping[bytes, bytes] = {}
        self._applied: Final[set[bytes]] = set()
        self._takes_any = self._is_past_group = False

    def take(self, word: bytes, rest: Arguments) -> bool:
        """Take a step with its arguments. Return False if the word begins none."""
        match word.upper():
            case b"LOAD":
                self._take_load(rest)
            case b"APPLY":
                text = rest.take("APPLY")
                self._plans.append(
                    partial(self._plan_apply, text, rest.take("AS") if rest.one_of(b"AS") else text)
                )
            case b"FILTER":
                self._plans.append(partial(self._plan_filter, rest.take("FILTER")))
            case b"GROUPBY":
                self._take_group(rest)
            case b"SORTBY":
                self._take_sort(rest)
            case b"LIMIT":
                arrangement = self._arranged()
                arrangement.offset, arrangement.count = rest.count("LIMIT"), rest.count("LIMIT")
                if arrangement.offset and not arrangement.count:
                    raise ReplyError("ERR", "The `offset` of the LIMIT must be 0 when `num` is 0")
            case _:
                return False
        if len(self._plans) > STEPS_MAX:
            raise over_limit(f"a command may have {STEPS_MAX} steps at most")
        return True

    def limit_by_default(self, count: int) -> None:
        """End with a LIMIT, unless there is one, or a SORTBY."""
        if self._arrangement is None:
            self._arranged().count = count

    def compile(
        self, given: Iterable[bytes], loadable: Collection[bytes], parameters: Mapping[bytes, bytes]
    ) -> None:
        """Check the steps. Each row has the `given` properties. Those that are `loadable` need no LOAD."""
        self._known, self._loadable, self._parameters = {*given, *self.loads}, loadable, parameters
        self._takes_any = self.loads_all
        for plan in self._plans:
            self._steps.append(plan())
        self._work.weigh_names([*self.mentioned, *self._known])

    def run(self, rows: Iterable[Row]) -> list[Row]:
        """Return the rows that come out of the last step."""
        for step in self._steps:
            rows = step(rows)
        return [self.kept(row) for row in rows]

    # Arguments.

    def _take_load(self, rest: Arguments) -> None:
        if self.is_grouped:
            raise ReplyError("ERR", "LOAD cannot be applied after projectors or reducers")
        if rest.one_of(b"*"):
            self.loads_all = True
            return
        names = Arguments(rest.counted("LOAD"))
        while names:
            source = names.take("LOAD").removeprefix(b"@")
            self.loads[names.take("AS") if names.one_of(b"AS") else source] = source

    def _take_group(self, rest: Arguments) -> None:
        names = [_property(word, "GROUPBY") for word in rest.counted("GROUPBY")]
        reducers = []
        while rest.one_of(b"REDUCE"):
            kind, words = rest.take("REDUCE").upper(), rest.counted("REDUCE")
            generated = (
                b"__generated_alias" + (kind + b",".join([word.lstrip(b"@") for word in words])).lower()
            )
            reducers.append((rest.take("AS") if rest.one_of(b"AS") else generated, kind, words))
        self._plans.append(partial(self._plan_group, names, reducers))
        self._arrangement, self.is_grouped = None, True

    def _take_sort(self, rest: Arguments) -> None:
        arrangement, words = self._arranged(), Arguments(rest.counted("SORTBY"))
        if arrangement.descending:
            raise ReplyError(
                "ERR", "Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
            )
        while words:
            name = _property(words.take("SORTBY"), "SORTBY")
            arrangement.descending.setdefault(name, words.one_of(b"ASC", b"DESC") == b"DESC")
        if len(arrangement.descending) > SORTED_BY_MAX:
            raise ReplyError("ERR", f"Bad arguments for SORTBY: it takes {SORTED_BY_MAX} properties at most")
        if rest.one_of(b"MAX"):
            arrangement.count = rest.count("MAX") or None

    def _arranged(self) -> _Arrangement:
        if self._arrangement is None:
            self._arrangement = _Arrangement()
            self._plans.append(partial(self._plan_arrangement, self._arrangement))
        return self._arrangement

    # Plans. They run in order when all arguments are known, because PARAMS may come last.

    def _use(self, name: bytes) -> None:
        if not self._is_past_group and name not in self._applied:
            self.used.add(name)
        if name not in self._known and self._is_loadable(name):
            self.implied.append(name)
        elif name not in self._known and not self._takes_any:
            raise ReplyError("ERR", f"Property `{shown(name)}` not loaded nor in pipeline. LOAD it")
        self.mentioned[name] = None
        self._known.add(name)

    def _is_loadable(self, name: bytes) -> bool:
        return not self._is_past_group and (name in self._loadable or name.startswith(b"$"))

    def _plan_apply(self, text: bytes, name: bytes) -> _Step:
        _check_name(name)
        expression = compiled(text, self._parameters, self._use, self._work)
        self._known.add(name)
        self._applied.add(name)
        self.mentioned[name] = None
        return partial(self._apply, expression, name)

    def _plan_filter(self, text: bytes) -> _Step:
        expression = compiled(text, self._parameters, self._use, self._work)
        return lambda rows: (row for row in rows if is_true(expression(row)))

    def _plan_group(self, names: list[bytes], reducers: list[tuple[bytes, bytes, list[bytes]]]) -> _Step:
        for name in names:
            self._use(name)
        makers = {name: parse_reducer(kind, words, self._use, self._work) for name, kind, words in reducers}
        self._known, self._is_past_group, self._takes_any = {*names, *makers}, True, False
        if len(self._known) < len(names) + len(reducers):
            raise ReplyError("ERR", "a property of GROUPBY or REDUCE is specified more than once")
        groups = Groups(names, makers, self._work)
        if not self._steps:
            self.first_groups = groups
        return partial(self._group, groups)

    def _plan_arrangement(self, arrangement: _Arrangement) -> _Step:
        for name in arrangement.descending:
            self._use(name)
        return partial(self._arrange, arrangement)

    # Steps.

    def _apply(self, expression: Expression, name: bytes, rows: Iterable[Row]) -> Iterator[Row]:
        held = 0
        for row in rows:
            row[name] = expression(row)
            if (size := size_of(row[name])) > held:
                self._work.hold(size - held, multiplied=True)
                held = size
            yield row

    def _group(self, groups: Groups, rows: Iterable[Row]) -> Iterator[Row]:
        for row in rows:
            groups.add(row)
        self.total = None
        yield from groups.rows()

    def _arrange(self, arrangement: _Arrangement, rows: Iterable[Row]) -> Iterator[Row]:
        end = arrangement.offset + (SORTED_ROWS if arrangement.count is None else arrangement.count)
        kept: list[Row] = []
        total = 0
        for row in rows:
            total += 1
            if total <= end or arrangement.descending:
                kept.append(self.kept(row) if total <= 2 * end + SORTED_AT_ONCE else row)
            if len(kept) >= 2 * end + SORTED_AT_ONCE:
                kept = self._sorted(kept, arrangement)[:end]
        self.total = total
        yield from self._sorted(kept, arrangement)[arrangement.offset : end]

    def _sorted(self, rows: list[Row], arrangement: _Arrangement) -> list[Row]:
        """Rows without a property come last in both directions. A null is below all values."""
        for name, descends in reversed(arrangement.descending.items()):
            size = sum([size_of(row.get(name)) for row in rows])
            self._work.spend(len(rows) + size * len(rows).bit_length() // (4 * BYTES_PER_ELEMENT))
            having = [row for row in rows if name in row]
            having.sort(key=partial(_order_by, name), reverse=descends)
            rows = having + [row for row in rows if name not in row]
        return rows

    def kept(self, row: Row) -> Row:
        """Charge a row that stays in memory."""
        size = size_of(list(row.values()))
        self._work.spend(1 + len(row) + size // (4 * BYTES_PER_ELEMENT))
        self._work.hold(size, multiplied=True)
        return row


def _check_name(name: bytes) -> None:
    if name.startswith(b"\0"):  # Hidden properties do.
        raise ReplyError("ERR", "the name of a property cannot begin with a zero byte")


def _property(word: bytes, what: str) -> bytes:
    if not word.startswith(b"@"):
        raise ReplyError(
            "ERR",
            f"Bad arguments for {what}: Unknown property `{shown(word)}`. Did you mean `@{shown(word)}`?",
        )
    return word[1:]


def _order_by(name: bytes, row: Row) -> tuple[Any, ...]:
    return () if row[name] is None else order_of(row[name])
