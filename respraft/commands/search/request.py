"""What FT.SEARCH, FT.AGGREGATE and FT.HYBRID share: an index, a query with its options, and matches."""

from heapq import nsmallest
from operator import neg
from typing import Final

from respraft.commands.search.indexes import check_working, find_index, work_of
from respraft.commands.search.matching import Matcher
from respraft.commands.search.scoring import Scorer
from respraft.costs import ARGUMENT_BYTES_PER_ELEMENT
from respraft.engine.catalog.definition import Args
from respraft.engine.catalog.documentation import argument
from respraft.engine.context import Context
from respraft.resp.errors import ReplyError, Shelved, over_limit
from respraft.search import stems
from respraft.search.arguments import Arguments, shown, unknown
from respraft.search.nodes import EVERYTHING
from respraft.search.query import Query, QueryParser

DIALECT_MAX: Final = 4
SCORER: Final = b"BM25STD"

SCORED_ELEMENTS: Final = 4
SORTED_ELEMENTS: Final = 3
"""About the least work for a match that is scored, and for one that is sorted or grouped by a field."""

_PAIRS: Final = argument("pair", "block", multiple=True, parts=[argument("name"), argument("value")])
LIMIT: Final = argument(
    "limit",
    "block",
    token="LIMIT",
    optional=True,
    parts=[argument("offset", "integer"), argument("count", "integer")],
)
PARAMS: Final = argument(
    "params", "block", token="PARAMS", optional=True, parts=[argument("nargs", "integer"), _PAIRS]
)
DIALECT: Final = argument("dialect", "integer", token="DIALECT", optional=True)


class Request:
    """Methods raise ReplyError."""

    matcher: Matcher
    """From `begin` on."""

    def __init__(self, ctx: Context, args: Args, dialect: int = 1) -> None:
        """Find the index of a command."""
        self.ctx: Final = ctx
        self.index: Final = find_index(
            ctx, args, args[1], ReplyError("ERR", f"{shown(args[1])}: no such index")
        )
        check_working(self.index)
        self.work: Final = work_of(ctx)
        self.work.spend(len(args))
        self.work.spend_on_length(sum(map(len, args)) // ARGUMENT_BYTES_PER_ELEMENT)
        self.schema: Final = self.index.schema
        self.is_whole: Final = ctx.compat.whole_search
        self.dialect = dialect
        self.parameters: Final[dict[bytes, bytes]] = {}
        self._args: Final = args
        self._is_verbatim = False
        self._has_stop_words = True
        self._scorer = SCORER

    def take_option(self, word: bytes, rest: Arguments) -> None:
        """Take an option that each of the commands has. Refuse any other."""
        match word.upper():
            case b"DIALECT":
                self.dialect = rest.count("DIALECT")
            case b"PARAMS":
                flat = rest.counted("PARAMS")
                if len(flat) % 2:
                    raise ReplyError("ERR", "Parameters must be specified in PARAM VALUE pairs")
                self.parameters.update(zip(flat[::2], flat[1::2], strict=True))
            case b"NOSTOPWORDS":
                self._has_stop_words = False
            case b"TIMEOUT":
                rest.count("TIMEOUT")
            case b"VERBATIM":
                self._is_verbatim = True
            case b"WITHCOUNT" | b"WITHOUTCOUNT":  # Counts are exact.
                pass
            case b"SCORER" if self.is_whole:
                self._scorer = rest.take("SCORER").upper()
            case b"LANGUAGE" if self.is_whole:
                rest.language()
            case _:
                raise unknown(word, is_whole=self.is_whole)

    def parser(self) -> QueryParser:
        """Return a parser with the options."""
        if not 1 <= self.dialect <= DIALECT_MAX:
            raise ReplyError("ERR", f"DIALECT requires an integer from 1 to {DIALECT_MAX}")
        keeps_terms = self.ctx.compat.old_indexes_keep_terms and not self.schema.is_ranked
        parser = QueryParser(
            self.schema,
            self.parameters,
            self.dialect,
            self.work,
            is_whole=self.is_whole,
            has_old_terms=keeps_terms or not self.is_whole,
        )
        if not self._has_stop_words:
            parser.stops = frozenset()
        parser.stems &= not self._is_verbatim
        return parser

    def begin(self, *, scores: bool) -> None:
        """Refuse an index that cannot answer yet, or cannot give the scores that are needed."""
        ctx, name = self.ctx, shown(self.index.name)
        if scores and not self.schema.is_ranked:
            text = f"the index {name} has no scores, because it is from before feature level 5"
            raise over_limit(f"{text}. Drop it with FT.DROPINDEX, without DD, and create it again")
        if scores and self._scorer != SCORER:
            raise over_limit(f"SCORER {shown(self._scorer)} is refused: respraft has only BM25STD")
        if not self.index.definition.is_complete:
            # The connection sends a client's own read again for a while.
            text = f"the index {name} is being built. Wait until FT.INFO has 0 for indexing"
            if ctx.is_write or ctx.budget.is_nested:
                raise ReplyError("TRYAGAIN", text, refuses_whole=True)
            raise Shelved(False, text)
        self.matcher = Matcher(ctx, self.index, self._args, self.work)
        self.matcher.scores = scores

    def matches(self, query: Query, among: list[bytes] | None = None, each: int = 0) -> list[bytes]:
        """Return the keys that match, as `Matcher.matches` does. Those of KNN are in order."""
        if query.nearest is None:
            return self.matcher.matches(query.filter, among, each)
        takes_all = query.filter == EVERYTHING and among is None
        return self.matcher.nearest(
            query.nearest, None if takes_all else self.matcher.matches(query.filter, among)
        )

    def scores(self, query: Query, keys: list[bytes], *, of_tags: bool = True) -> dict[bytes, float]:
        """Return the scores of some matches."""
        if not keys or (query.nearest is not None and query.scored == EVERYTHING):
            return dict.fromkeys(keys, 0.0)
        return Scorer(self.matcher, self.schema, self.work, scores_tags=of_tags).scores(query.scored, keys)

    def matched_terms(self, query: Query, keys: list[bytes]) -> dict[bytes, list[bytes]]:
        """Return the words by which some matches were found. As in Redis, + marks a stem."""
        scorer = Scorer(self.matcher, self.schema, self.work, scores_tags=False)
        scorer.matched = {}
        scorer.scores(query.scored, keys)
        return {
            key: [term.replace(stems.MARK, b"+") for term in dict.fromkeys(terms)]
            for key, terms in scorer.matched.items()
        }

    def best(self, scores: dict[bytes, float], count: int) -> list[bytes]:
        """Return the keys with the highest scores."""
        self.work.spend(len(scores) * (2 + min(count, len(scores)).bit_length()) // 16)
        return [key for _, key in nsmallest(count, zip(map(neg, scores.values()), scores, strict=True))]
