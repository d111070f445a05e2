"""FT.AGGREGATE: the matches of a query, as rows that go through steps (`search/steps.py`)."""

from collections.abc import Iterator
from typing import Any, Final, TypeAlias, cast

from respraft.commands.search.contents import ARRAYS_DIALECT, KEY, Contents
from respraft.commands.search.indexes import INDEX, counted_argument, search_command, token_argument
from respraft.commands.search.request import DIALECT, LIMIT, PARAMS, Request
from respraft.commands.search.search import as_resp3
from respraft.engine.catalog.definition import READONLY, RETURNS_DATA, Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.resp.replies import ByProtocol, Reply
from respraft.search.arguments import Arguments
from respraft.search.entries import SORTED_BYTES_MAX
from respraft.search.expressions import MATCHED
from respraft.search.schema import NUMERIC, SORTABLE, TAG, TEXT
from respraft.search.steps import Steps
from respraft.search.values import Row, reply_of

SCORE: Final = b"__score"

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
    keys = request.matches(query)
    if query.nearest is None:
        request.work.spend(len(keys) * len(keys).bit_length() // 16)
        keys.sort()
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
    rows = steps.run(_rows(request, steps, keys, computed, named))
    if not steps.is_grouped:
        order = [*named, *steps.mentioned]
        named |= {b"$": b"$"} if steps.loads_all and request.schema.is_json else {}
        late = {name: source for name, source in named.items() if name not in steps.used}
        contents = Contents(request, late, computed, is_whole=steps.loads_all, as_numbers=True)
        for at, row in enumerate(rows):
            request.work.spend(len(order) // 4)
            row.pop(MATCHED, None)
            whole = steps.kept(contents.of(cast(bytes, row.pop(_ROW_KEY)))) | row
            rows[at] = {name: whole[name] for name in order if name in whole} | whole
    replies = [{name: reply_of(value) for name, value in row.items()} for row in rows]
    return len(rows) if steps.total is None else steps.total, replies


def _rows(
    request: Request, steps: Steps, keys: list[bytes], computed: _Computed, named: dict[bytes, bytes]
) -> Iterator[Row]:
    """Yield what the steps use. Without LOAD, numbers and SORTABLE fields come from the index."""
    fields = request.schema.fields
    request.work.spend(len(fields) // 2)
    is_as_stored = steps.loads_all or (request.schema.is_json and request.dialect >= ARRAYS_DIALECT)
    implied = set(() if is_as_stored else steps.implied)
    indexed = {
        field.name: position
        for position, field in enumerate(fields)
        if field.name in implied
        and (field.kind == NUMERIC or (field.kind in (TAG, TEXT) and SORTABLE in field.flags))
    }
    names = [*named, *steps.implied, *sorted(steps.used)]
    wanted = {name: named.get(name, name) for name in names if name in steps.used and name not in indexed}
    contents = Contents(request, wanted, computed, is_whole=False, as_numbers=True)
    request.work.spend(len(indexed) * len(fields) // 8)
    of_long = {name: Contents(request, {name: name}, {}, is_whole=False) for name in indexed}
    for key in keys:
        row = contents.of(key)
        for name, position in indexed.items():
            if (cell := request.matcher.cell(key, position)) is not None:
                is_cut = isinstance(cell[1], bytes) and len(cell[1]) >= SORTED_BYTES_MAX
                row |= of_long[name].of(key) if is_cut else {name: cell[1]}
        yield row | {_ROW_KEY: key}
