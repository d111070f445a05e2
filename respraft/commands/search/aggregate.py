"""FT.AGGREGATE: the matches of a query, as rows that go through steps (`search/steps.py`)."""

from collections.abc import Iterator, Sequence
from operator import itemgetter
from typing import Any, Final, TypeAlias, cast

from respraft.commands.search.contents import ARRAYS_DIALECT, KEY, Contents
from respraft.commands.search.indexes import INDEX, counted_argument, search_command, token_argument
from respraft.commands.search.request import DIALECT, LIMIT, PARAMS, SORTED_ELEMENTS, Request
from respraft.commands.search.search import as_resp3
from respraft.engine.catalog.definition import READONLY, RETURNS_DATA, Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.keyspace.indexes import BLOCK_ROWS
from respraft.resp.replies import ByProtocol, Reply
from respraft.search.arguments import Arguments
from respraft.search.entries import SORTED_BYTES_MAX, Cell
from respraft.search.expressions import MATCHED
from respraft.search.nodes import EVERYTHING
from respraft.search.query import Query
from respraft.search.schema import NUMERIC, SORTABLE, TAG, TEXT
from respraft.search.steps import Groups, Steps
from respraft.search.values import Columns, Row, reply_of

SCORE: Final = b"__score"

VERBATIM_FIELDS_MAX: Final = 32
"""In a wider schema, the cells of a hash cost more than the hash itself."""

COLUMNS_MAX: Final = 32
"""With more properties, documents are read one by one. A block of them would take much memory."""

PREFETCHED_MAX: Final = 100_000
"""Documents that a worker fetches in the order of the store."""

_ROW_KEY: Final = b"\0key"
"""A hidden property, by which the rest of a row is loaded."""

_Computed: TypeAlias = dict[bytes, dict[bytes, Any]]
"""Distances, scores and matched terms, by their names and by key."""

_NAME: Final = argument("name", token="AS", optional=True)
_REDUCE: Final = [
    argument("function"),
    argument("nargs", "integer"),
    argument("arg", optional=True, multiple=True),
    _NAME,
]
STEPS: Final = [
    counted_argument("LOAD", "field"),
    counted_argument("GROUPBY", "property"),
    argument("reduce", "block", token="REDUCE", optional=True, multiple=True, parts=_REDUCE),
    argument(
        "apply", "block", token="APPLY", optional=True, multiple=True, parts=[argument("expression"), _NAME]
    ),
    argument("filter", token="FILTER", optional=True),
    counted_argument("SORTBY", "property"),
    LIMIT,
    PARAMS,
]


@search_command(
    "AGGREGATE",
    -3,
    READONLY | RETURNS_DATA,
    [INDEX, argument("query"), token_argument("VERBATIM"), token_argument("ADDSCORES"), *STEPS, DIALECT],
    "O(N) where N is the number of matches",
    level=5,
)
def aggregate(ctx: Context, args: Args) -> Reply:
    """Group, transform and sort the documents of an index that match a query."""
    request = Request(ctx, args)
    steps, rest = Steps(request.work), Arguments(args[3:])
    has_scores = has_cursor = False
    while rest:
        word = rest.take("FT.AGGREGATE")
        if word.upper() == b"ADDSCORES":
            has_scores = True
        elif word.upper() == b"WITHCURSOR":  # All rows come at once, so a node keeps no state.
            has_cursor = True
            while option := rest.one_of(b"COUNT", b"MAXIDLE"):
                rest.count(option.decode())
        elif not steps.take(word, rest):
            request.take_option(word, rest)
    query = request.parser().parse(args[2])
    given = [*query.distances, *[SCORE] * has_scores]
    steps.compile(given, loadable(request) | {MATCHED}, request.parameters)
    request.begin(scores=has_scores or MATCHED in steps.used)
    is_plain = not given and MATCHED not in steps.used and len(steps.used) <= COLUMNS_MAX
    if steps.first_groups is not None and is_plain and ctx.compat.searches_in_bulk:
        _Source(request, steps, {}, steps.loads).fill(steps.first_groups, query)
        total, rows = _replies(steps, steps.run(()))
    else:
        keys = _matches(request, steps, query)
        computed: _Computed = {name: request.matcher.distances.get(name, {}) for name in query.distances}
        if has_scores:
            computed[SCORE] = request.scores(query, keys)
        if MATCHED in steps.used:
            computed[MATCHED] = request.matched_terms(query, keys)
        total, rows = run(request, steps, keys, computed, given)
    reply = ByProtocol([total, *rows], as_resp3(total, [{b"extra_attributes": row} for row in rows]))
    return [reply, 0] if has_cursor else reply


def loadable(request: Request) -> set[bytes]:
    """Return the properties that a step may use without LOAD."""
    return {KEY, *[field.name for field in request.schema.fields]}


def run(
    request: Request, steps: Steps, keys: list[bytes], computed: _Computed, shown: list[bytes]
) -> tuple[int, list[dict[bytes, Any]]]:
    """Return the total and the rows of a reply. Each row begins with the `shown` properties."""
    named = {name: name for name in shown} | steps.loads
    rows = steps.run(_Source(request, steps, computed, named).rows(keys))
    if not steps.is_grouped:
        order = [*named, *steps.mentioned]
        named |= {b"$": b"$"} if steps.loads_all and request.schema.is_json else {}
        late = {name: source for name, source in named.items() if name not in steps.used}
        contents = Contents(request, late, computed, is_whole=steps.loads_all, as_numbers=True)
        for at, row in enumerate(request.work.paced(rows)):
            request.work.spend(len(order) // 4)
            row.pop(MATCHED, None)
            whole = steps.kept(contents.of(cast(bytes, row.pop(_ROW_KEY)))) | row
            rows[at] = {name: whole[name] for name in order if name in whole} | whole
    return _replies(steps, rows)


def _matches(request: Request, steps: Steps, query: Query) -> list[bytes]:
    keys = request.matches(query, each=SORTED_ELEMENTS if steps.used else 1)
    if query.nearest is None:
        request.work.spend(len(keys) * len(keys).bit_length() // 16)
        keys.sort()
    return keys


def _replies(steps: Steps, rows: list[Row]) -> tuple[int, list[dict[bytes, Any]]]:
    replies = [{name: reply_of(value) for name, value in row.items()} for row in rows]
    return len(rows) if steps.total is None else steps.total, replies


class _Source:
    """Reads the properties that the steps use: from the index if it has them, or else from the documents."""

    def __init__(
        self, request: Request, steps: Steps, computed: _Computed, named: dict[bytes, bytes]
    ) -> None:
        fields = request.schema.fields
        request.work.spend(len(fields) // 2)
        names = [*named, *steps.implied, *sorted(steps.used)]
        used = {name: named.get(name, name) for name in names if name in steps.used}
        self._request: Final = request
        self._steps: Final = steps
        self._indexed: Final = _sortable(request, steps) | _verbatim(request, used, computed)
        self._wanted: Final = {name: source for name, source in used.items() if name not in self._indexed}
        self._contents: Final = Contents(request, self._wanted, computed, is_whole=False, as_numbers=True)
        request.work.spend(len(self._indexed) * len(fields) // 8)
        self._of_long: Final = {
            name: Contents(request, {name: fields[position].name}, {}, is_whole=False)
            for name, position in self._indexed.items()
        }

    def rows(self, keys: list[bytes]) -> Iterator[Row]:
        """Yield the rows of some documents."""
        if not self._request.ctx.compat.searches_in_bulk:
            yield from map(self._row, keys)
            return
        for block, columns in self._blocks(keys):
            self._request.work.spend(len(block) * (not self._wanted))
            for place, key in enumerate(block):
                row = self._contents.of(key) if self._wanted else {}
                for name, column in columns.items():
                    if column[place] is not None:
                        row[name] = column[place]
                row[_ROW_KEY] = key
                yield row

    def fill(self, groups: Groups, query: Query) -> None:
        """Give the matches of a query to a GROUPBY."""
        needs_keys = self._wanted or not self._indexed or query.filter != EVERYTHING or query.nearest
        keys = _matches(self._request, self._steps, query) if needs_keys else None
        for block, columns in self._blocks(keys):
            start = 0
            while start < len(block):
                count, read = self._contents.columns(block[start:]) if self._wanted else (len(block), {})
                part = {name: column[start : start + count] for name, column in columns.items()}
                part.update({name: read.get(name) or [None] * count for name in self._wanted})
                groups.add_all(part, count)
                start += count

    def _row(self, key: bytes) -> Row:
        row = self._contents.of(key)
        for name, position in self._indexed.items():
            if (cell := self._request.matcher.cell(key, position)) is not None:
                row |= self._of_long[name].of(key) if _is_cut(cell[1]) else {name: cell[1]}
        return row | {_ROW_KEY: key}

    def _blocks(self, keys: list[bytes] | None) -> Iterator[tuple[list[bytes], Columns]]:
        """Yield blocks of keys, with what the index has of them. None: of all documents."""
        request = self._request
        if keys is not None and self._contents.opens and request.ctx.budget.in_worker:  # Nothing is cached.
            request.ctx.data.prefetch(keys[:PREFETCHED_MAX])
        if keys is not None and not self._indexed:
            for start in request.work.paced(range(0, len(keys), BLOCK_ROWS)):
                yield keys[start : start + BLOCK_ROWS], {}
            return
        for block, cells in request.matcher.orders(keys, self._indexed.values()):
            request.work.spend(len(block) * len(self._indexed) // 4)
            yield block, {name: self._column(name, block, cells) for name in self._indexed}

    def _column(self, name: bytes, keys: list[bytes], cells: Sequence[Sequence[Cell]]) -> list[Any]:
        position = self._indexed[name]
        values = [None if cell is None else cell[1] for cell in map(itemgetter(position), cells)]
        is_text = self._request.schema.fields[position].kind != NUMERIC
        if is_text and max(map(len, filter(None, values)), default=0) >= SORTED_BYTES_MAX:
            pairs = zip(keys, values, strict=True)
            return [self._of_long[name].of(key).get(name) if _is_cut(each) else each for key, each in pairs]
        return values


def _sortable(request: Request, steps: Steps) -> dict[bytes, int]:
    """Return the positions of the numbers and SORTABLE fields that are used without LOAD."""
    is_as_stored = steps.loads_all or (request.schema.is_json and request.dialect >= ARRAYS_DIALECT)
    implied = set(() if is_as_stored else steps.implied)
    return {
        field.name: position
        for position, field in enumerate(request.schema.fields)
        if field.name in implied
        and (field.kind == NUMERIC or (field.kind in (TAG, TEXT) and SORTABLE in field.flags))
    }


def _verbatim(request: Request, used: dict[bytes, bytes], computed: _Computed) -> dict[bytes, int]:
    """Return the positions of the fields of a hash whose cells have the value as it is stored."""
    schema = request.schema
    are_small = schema.is_ranked and len(schema.fields) <= VERBATIM_FIELDS_MAX and len(used) <= COLUMNS_MAX
    if schema.is_json or not (are_small and request.ctx.compat.searches_in_bulk):
        return {}
    positions = {
        field.name: position
        for position, field in enumerate(schema.fields)
        if field.name not in computed
        and field.name != KEY
        and (field.kind == NUMERIC or (field.kind in (TAG, TEXT) and not field.sorts_folded))
    }
    return {name: positions[source] for name, source in used.items() if source in positions}


def _is_cut(value: object) -> bool:
    return isinstance(value, bytes) and len(value) >= SORTED_BYTES_MAX
