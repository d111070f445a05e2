"""FT.HYBRID: the best matches of a text query and of a vector query, in one order."""

from dataclasses import dataclass, field, replace
from typing import Final

from respraft.commands.search.aggregate import SCORE, STEPS, loadable, run
from respraft.commands.search.contents import KEY
from respraft.commands.search.indexes import INDEX, counted_argument, search_command
from respraft.commands.search.request import SCORED_ELEMENTS, Request
from respraft.engine.catalog.definition import READONLY, RETURNS_DATA, Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.resp.errors import ReplyError
from respraft.resp.replies import Reply
from respraft.search.arguments import Arguments, shown, unknown
from respraft.search.nodes import EVERYTHING, And, joined
from respraft.search.query import Query
from respraft.search.steps import Steps

ROWS: Final = 10
"""Without LIMIT."""

DOCUMENT_MS: Final = 0.002
"""`execution_time` is an estimate from the number of documents. With a clock, replies would differ."""

_NAME: Final = b"YIELD_SCORE_AS"
_TUNING: Final = (b"EF_RUNTIME", b"EPSILON", b"SHARD_K_RATIO", b"POLICY", b"BATCH_SIZE")
"""An exact search has no use for them."""

_TEXT, _VECTOR, _BOTH = range(3)


@dataclass
class _Options:
    """The defaults are those of Redis."""

    text: bytes = b""
    field_name: bytes = b""
    vector: bytes = b""
    filter: bytes = b"*"
    is_linear: bool = False
    numbers: dict[bytes, float] = field(
        default_factory=lambda: {b"K": 10, b"WINDOW": 20, b"CONSTANT": 60, b"ALPHA": 0.3, b"BETA": 0.7}
    )
    names: dict[int, bytes] = field(default_factory=dict)
    """Of the scores in the reply."""


@search_command(
    "HYBRID",
    -7,
    READONLY | RETURNS_DATA,
    [
        INDEX,
        argument("query", token="SEARCH"),
        argument("vsim", "block", token="VSIM", parts=[argument("field"), argument("vector")]),
        counted_argument("KNN", "option"),
        argument(
            "combine",
            "block",
            token="COMBINE",
            optional=True,
            parts=[argument("method"), argument("nargs", "integer"), argument("option", multiple=True)],
        ),
        *STEPS,
    ],
    "O(N) where N is the number of documents",
    level=5,
)
def hybrid(ctx: Context, args: Args) -> Reply:
    """Search an index by text and by a vector, and combine both orders."""
    request = Request(ctx, args, dialect=2)
    steps, rest = Steps(request.work), Arguments(args[2:])
    options = _parse(request, rest)
    while rest:
        word = rest.take("FT.HYBRID")
        if word.upper() != b"NOSORT" and not steps.take(word, rest):
            request.take_option(word, rest)
    steps.limit_by_default(ROWS)
    by_text, by_vector = _queries(request, options)
    combined_name = options.names.get(_BOTH, SCORE)
    given = (
        [*options.names.values()]
        if steps.loads or steps.loads_all
        else [KEY, combined_name, *options.names.values()]
    )
    steps.compile(given, loadable(request) | {combined_name}, request.parameters)
    request.begin(scores=True)
    window = int(options.numbers[b"WINDOW"])
    of_text = request.scores(by_text, request.matches(by_text, each=SCORED_ELEMENTS), of_tags=False)
    parts = [
        {key: score[key] for key in request.best(score, window)}
        for score in (of_text, _similarities(request, by_vector, options))
    ]
    scores = _combined(parts, options)
    computed = {name: [*parts, scores][part] for part, name in options.names.items()} | {
        combined_name: scores
    }
    total, rows = run(request, steps, request.best(scores, len(scores)), computed, given)
    took_ms = DOCUMENT_MS * (1 + request.matcher.count_all())
    return {b"total_results": total, b"results": list(rows), b"warnings": [], b"execution_time": took_ms}


def _parse(request: Request, rest: Arguments) -> _Options:
    options = _Options()
    rest.one_of(b"2")  # The number of queries is optional.
    if not rest.one_of(b"SEARCH"):
        raise ReplyError("ERR", "Bad arguments for FT.HYBRID: SEARCH must follow the index")
    options.text = rest.take("SEARCH")
    while word := rest.one_of(b"SCORER", _NAME):
        if word == _NAME:
            options.names[_TEXT] = rest.take("YIELD_SCORE_AS")
        else:
            request.take_option(word, rest)
    if not rest.one_of(b"VSIM"):
        raise ReplyError("ERR", "Bad arguments for FT.HYBRID: VSIM must follow SEARCH and its options")
    options.field_name, options.vector = rest.take("VSIM").removeprefix(b"@"), rest.take("VSIM")
    if method := rest.one_of(b"KNN", b"RANGE"):
        _parse_block(rest, method, b"K" if method == b"KNN" else b"RADIUS", options, _VECTOR)
    has_filter = False  # A second FILTER is a step.
    while word := rest.one_of(_NAME, *_TUNING, *[b"FILTER"] * (not has_filter)):
        value = rest.take(word.decode())
        if word == _NAME:
            options.names[_VECTOR] = value
        elif word == b"FILTER":
            has_filter, options.filter = True, rest.take("FILTER") if value.isdigit() else value
    if rest.one_of(b"COMBINE"):
        method = rest.one_of(b"RRF", b"LINEAR")
        if not method:
            raise ReplyError("ERR", "Bad arguments for COMBINE: it takes RRF or LINEAR")
        options.is_linear = method == b"LINEAR"
        _parse_block(
            rest, method, b"WINDOW ALPHA BETA" if options.is_linear else b"WINDOW CONSTANT", options, _BOTH
        )
        if rest.one_of(_NAME):
            options.names[_BOTH] = rest.take("YIELD_SCORE_AS")
    return options


def _parse_block(rest: Arguments, method: bytes, numbers: bytes, options: _Options, part: int) -> None:
    """Parse a count, and so many names and values."""
    block = Arguments(rest.counted(method.decode()))
    while block:
        name = block.take(method.decode()).upper()
        if name in (b"K", b"WINDOW") and name in numbers.split():
            options.numbers[name] = block.count(name.decode())
        elif name in numbers.split():
            options.numbers[name] = block.number(name.decode())
            if not 0 <= options.numbers[name] < float("inf"):
                raise ReplyError(
                    "ERR", f"Bad arguments for {name.decode()}: it must be finite, and not negative"
                )
        elif name == _NAME:
            options.names[part] = block.take("YIELD_SCORE_AS")
        elif name in _TUNING:
            block.take(name.decode())
        else:
            raise unknown(name)
    if method == b"RANGE" and b"RADIUS" not in options.numbers:
        raise ReplyError("ERR", "Bad arguments for RANGE: it needs a RADIUS")


def _queries(request: Request, options: _Options) -> tuple[Query, Query]:
    by_text, by_vector = (request.parser().parse(text) for text in (options.text, options.filter))
    if by_text.nearest or by_vector.nearest or by_text.distances or by_vector.distances:
        raise ReplyError("ERR", "Vector expressions are not allowed in FT.HYBRID SEARCH or FILTER. Use VSIM")
    vector = options.vector
    if vector.startswith(b"$") and vector[1:] in request.parameters:
        vector = request.parameters[vector[1:]]
    elif vector.startswith(b"$") and vector[1:].isalnum():
        raise ReplyError("ERR", f"No such parameter `{shown(vector[1:])}`")
    near = replace(request.parser().near(options.field_name, vector), name=SCORE)
    if b"RADIUS" in options.numbers:
        within = joined(And, [by_vector.filter, replace(near, radius=options.numbers[b"RADIUS"])])
        return by_text, Query(within, EVERYTHING, None, [])
    return by_text, Query(by_vector.filter, EVERYTHING, replace(near, count=int(options.numbers[b"K"])), [])


def _similarities(request: Request, query: Query, options: _Options) -> dict[bytes, float]:
    """Return a score for each near document, which is 1 for an equal vector of length 1."""
    keys = request.matches(query)
    distances = request.matcher.distances.get(SCORE, {})
    is_l2 = request.schema.fields[request.schema.position(options.field_name) or 0].metric == b"L2"
    return {key: 1 / (1 + distances[key]) if is_l2 else (2 - distances[key]) / 2 for key in keys}


def _combined(parts: list[dict[bytes, float]], options: _Options) -> dict[bytes, float]:
    scores: dict[bytes, float] = {}
    for part, factor in zip(parts, (options.numbers[b"ALPHA"], options.numbers[b"BETA"]), strict=True):
        for rank, (key, score) in enumerate(part.items(), 1):
            share = (
                (factor * score if factor else 0.0)
                if options.is_linear
                else 1 / (options.numbers[b"CONSTANT"] + rank)
            )
            scores[key] = scores.get(key, 0.0) + share
    return scores
