"""FT.SEARCH: its options, the order of its results, and its reply.

Results are in the order of SORTBY, or else of their scores, then of KNN, and then of their keys. A query
without words has scores only if they are asked for.
"""

from dataclasses import dataclass, field
from typing import Any, Final

from respraft.commands.search.contents import Contents
from respraft.commands.search.indexes import INDEX, counted_argument, search_command, token_argument
from respraft.commands.search.request import DIALECT, LIMIT, PARAMS, SCORED_ELEMENTS, SORTED_ELEMENTS, Request
from respraft.engine.catalog.definition import READONLY, RETURNS_DATA, Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.resp.errors import ReplyError
from respraft.resp.replies import ByProtocol, Reply
from respraft.search.arguments import Arguments, shown
from respraft.search.nodes import EVERYTHING, And, Text, scoring
from respraft.search.query import Query
from respraft.search.schema import GEO, NUMERIC, TEXT, VECTOR
from respraft.search.values import reply_of

RESULTS_MAX: Final = 1_000_000
"""The count of LIMIT, as in Redis."""


@dataclass
class _Options:
    has_content: bool = True
    returned: dict[bytes, bytes] | None = None
    """What to return, by its name in the reply. None: the whole document."""
    sorted_by: bytes | None = None
    descends: bool = False
    offset: int = 0
    count: int = 10
    has_scores: bool = False
    has_sort_keys: bool = False
    keys: list[bytes] | None = None
    fields: list[bytes] = field(default_factory=list)
    ranges: list[tuple[bytes, bytes, bytes]] = field(default_factory=list)
    circles: list[list[bytes]] = field(default_factory=list)


@search_command(
    "SEARCH",
    -3,
    READONLY | RETURNS_DATA,
    [
        INDEX,
        argument("query"),
        *map(token_argument, ("NOCONTENT", "VERBATIM", "WITHSCORES", "WITHSORTKEYS")),
        counted_argument("INKEYS", "name"),
        counted_argument("INFIELDS", "field"),
        counted_argument("RETURN", "field"),
        argument(
            "sortby",
            "block",
            token="SORTBY",
            optional=True,
            parts=[argument("field"), token_argument("DESC")],
        ),
        LIMIT,
        PARAMS,
        DIALECT,
    ],
    "O(N) where N is the number of matches of the most selective part of the query",
)
def search(ctx: Context, args: Args) -> Reply:
    """Return the documents of an index that match a query."""
    request = Request(ctx, args)
    options = _parse_options(request, Arguments(args[3:]))
    query = _parse_query(request, args[2], options)
    is_by_score = options.sorted_by is None and options.count > 0
    is_by_score &= options.has_scores or any(isinstance(node, Text) for node in scoring(query.scored))
    request.begin(scores=is_by_score or options.has_scores)
    end = options.offset + options.count
    takes_all = query.filter == EVERYTHING and options.keys is None and not is_by_score
    scores: dict[bytes, float] = {}
    if takes_all and query.nearest is None and (options.sorted_by is None or not options.count):
        total = request.matcher.count_all()
        request.work.expect(4 * (min(total, end) - options.offset))
        keys = request.matcher.first_keys(end)
    else:
        each = SCORED_ELEMENTS if is_by_score else SORTED_ELEMENTS if options.sorted_by else 1
        keys = request.matches(query, options.keys, each if options.count else 0)
        total = len(keys)
        if is_by_score and (total > 1 or options.has_scores):
            scores = request.scores(query, keys)
            if query.nearest is None:
                keys = request.best(scores, end)
            else:
                request.work.spend(total * total.bit_length() // 16)
                keys.sort(key=scores.__getitem__, reverse=True)
        else:
            keys = _sorted(request, query, options, keys) if options.count else []
    keys = keys[options.offset : end]
    request.work.spend(3 * len(keys))
    columns: dict[bytes, list[Any]] = {b"id": keys}
    if options.has_scores:
        scores = scores or request.scores(query, keys)
        columns[b"score"] = [scores[key] for key in keys]
    if options.has_sort_keys:
        order = _order(request, options.sorted_by, keys) if options.sorted_by else {}
        columns[b"sortkey"] = [_sort_key(order.get(key)) for key in keys]
    if options.has_content:
        columns[b"extra_attributes"] = _contents(request, query, options, keys)
    results = [dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]
    flat = [total, *[each for result in results for each in result.values()]]
    return ByProtocol(flat, as_resp3(total, results))


def as_resp3(total: int, results: list[dict[bytes, Any]]) -> Reply:
    """Return the reply of FT.SEARCH or FT.AGGREGATE in RESP3."""
    return {
        b"attributes": [],
        b"format": b"STRING",
        b"results": [{**result, b"values": []} for result in results],
        b"total_results": total,
        b"warning": [],
    }


def _parse_options(request: Request, rest: Arguments) -> _Options:
    options = _Options()
    while rest:
        word = rest.take("FT.SEARCH")
        match word.upper():
            case b"NOCONTENT":
                options.has_content = False
            case b"RETURN":
                options.returned = options.returned or {}
                _parse_returned(Arguments(rest.counted("RETURN")), options.returned)
            case b"SORTBY":
                options.sorted_by = rest.take("SORTBY").removeprefix(b"@")
                options.descends = rest.one_of(b"ASC", b"DESC") == b"DESC"
            case b"LIMIT":
                options.offset, options.count = rest.count("LIMIT"), rest.count("LIMIT")
            case b"INKEYS":
                options.keys = rest.counted("INKEYS")
            case b"INFIELDS":
                options.fields = rest.counted("INFIELDS")
            case b"FILTER":
                options.ranges.append((rest.take("FILTER"), rest.take("FILTER"), rest.take("FILTER")))
            case b"GEOFILTER" if request.is_whole:
                options.circles.append([rest.take("GEOFILTER") for _ in range(5)])
            case b"WITHSCORES" if request.is_whole:
                options.has_scores = True
            case b"WITHSORTKEYS" if request.is_whole:
                options.has_sort_keys = True
            case _:
                request.take_option(word, rest)
    if options.count > RESULTS_MAX:
        raise ReplyError("ERR", f"LIMIT exceeds maximum of {RESULTS_MAX}")
    options.has_content &= options.returned != {}
    return options


def _parse_returned(rest: Arguments, returned: dict[bytes, bytes]) -> None:
    while rest:
        source = rest.take("RETURN")
        returned.setdefault(rest.take("AS") if rest.one_of(b"AS") else source, source)


def _parse_query(request: Request, text: bytes, options: _Options) -> Query:
    parser = request.parser()
    if options.fields:
        parser.scope = parser.positions(options.fields, TEXT)
    query = parser.parse(text)
    more = [parser.range(parser.positions([name], NUMERIC), *limits) for name, *limits in options.ranges]
    more += [parser.circle(*words) for words in options.circles]
    if more:
        query.filter = And((query.filter, *more))
    name = options.sorted_by
    if name is not None and name not in query.distances:
        position = request.schema.position(name)
        if position is not None and request.schema.fields[position].kind == GEO:
            raise ReplyError("ERR", "SORTBY is refused: respraft has no order of points. Use geodistance")
        if position is None or request.schema.fields[position].kind == VECTOR:
            raise ReplyError("ERR", f"Property `{shown(name)}` not loaded nor in schema")
    return query


def _sorted(request: Request, query: Query, options: _Options, keys: list[bytes]) -> list[bytes]:
    """Documents without the field of SORTBY come last in both directions."""
    request.work.spend(len(keys) * len(keys).bit_length() // 16)
    if options.sorted_by is None:
        return keys if query.nearest is not None else sorted(keys)
    order = _order(request, options.sorted_by, keys)
    having = sorted(sorted(order, reverse=options.descends), key=order.__getitem__, reverse=options.descends)
    return having + sorted([key for key in keys if key not in order])


def _order(request: Request, name: bytes, keys: list[bytes]) -> dict[bytes, Any]:
    """Return what SORTBY compares, of the keys that have it."""
    position = request.schema.position(name)
    if position is None:
        distances = request.matcher.distances.get(name, {})
        return {key: distances[key] for key in keys if key in distances}
    return request.matcher.order(keys, position)


def _sort_key(value: bytes | float | None) -> bytes | None:
    return None if value is None else b"$" + value if isinstance(value, bytes) else b"#%.17g" % value


def _contents(request: Request, query: Query, options: _Options, keys: list[bytes]) -> list[dict[bytes, Any]]:
    wanted = options.returned
    if wanted is None:  # Redis puts these in front of the document.
        sorted_by = [options.sorted_by] if options.sorted_by else []
        wanted = {name: name for name in [*query.distances, *sorted_by, *[b"$"] * request.schema.is_json]}
    distances = {name: request.matcher.distances.get(name, {}) for name in query.distances}
    is_whole = options.returned is None
    as_numbers = request.schema.is_ranked and (request.schema.is_json or not is_whole)
    contents = Contents(request, wanted, distances, is_whole=is_whole, as_numbers=as_numbers)
    rows = map(contents.of, request.work.paced(keys))
    if not as_numbers:
        return list(rows)
    request.work.spend(len(keys) * len(wanted) // 2)
    return [{name: reply_of(value) for name, value in row.items()} for row in rows]
