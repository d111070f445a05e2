"""What FT.CREATE defines: which keys an index has, and their fields. The state stores these structs."""

from typing import Final

import msgspec

from respraft.json.path import parse_path
from respraft.json.text import Spend
from respraft.resp.errors import ReplyError, over_limit
from respraft.search import vectors
from respraft.search.arguments import Arguments, as_count, as_number, shown, unknown
from respraft.search.words import STOP_WORDS, folded

SCHEMA_BYTES_MAX: Final = 64 << 10
"""All arguments of FT.CREATE. Each node keeps all schemas in memory."""

FIELDS_MAX: Final = 1024
PREFIXES_MAX: Final = 64
DIMENSIONS_MAX: Final = 32_768
WEIGHT_MAX: Final = 1_000_000

TAG: Final = b"TAG"
NUMERIC: Final = b"NUMERIC"
TEXT: Final = b"TEXT"
VECTOR: Final = b"VECTOR"
GEO: Final = b"GEO"

CASE_SENSITIVE: Final = b"CASESENSITIVE"
SORTABLE: Final = b"SORTABLE"
UNNORMALIZED: Final = b"UNF"
NO_INDEX: Final = b"NOINDEX"
NO_STEM: Final = b"NOSTEM"
INDEX_EMPTY: Final = b"INDEXEMPTY"
INDEX_MISSING: Final = b"INDEXMISSING"

_SORTING: Final = (SORTABLE, UNNORMALIZED, NO_INDEX, INDEX_MISSING)
_FIELD_OPTIONS: Final = {
    TAG: (*_SORTING, INDEX_EMPTY, b"WITHSUFFIXTRIE", CASE_SENSITIVE, b"SEPARATOR"),
    TEXT: (*_SORTING, INDEX_EMPTY, b"WITHSUFFIXTRIE", NO_STEM, b"WEIGHT", b"PHONETIC"),
    NUMERIC: _SORTING,
    GEO: _SORTING,
    VECTOR: (INDEX_MISSING,),
}

_SAVE_MEMORY: Final = (b"MAXTEXTFIELDS", b"NOOFFSETS", b"NOHL", b"NOFIELDS", b"NOFREQS")
"""With these, Redis answers fewer kinds of queries."""

_ALGORITHMS: Final = (b"FLAT", b"HNSW")
_TUNING: Final = (b"INITIAL_CAP", b"BLOCK_SIZE", b"M", b"EF_CONSTRUCTION", b"EF_RUNTIME", b"EPSILON")
"""An exact search has no use for them."""


class Field(msgspec.Struct, omit_defaults=True):
    source: bytes
    """The field of a hash, or a JSON path."""
    name: bytes
    """In queries."""
    kind: bytes
    flags: list[bytes] = []
    separator: bytes = b""
    """Of tags. Empty: a value is one tag."""
    dimensions: int = 0
    number_type: bytes = b""
    metric: bytes = b""
    unused: dict[bytes, bytes] = {}
    """WEIGHT, and the options that only FT.INFO shows."""

    @property
    def weight(self) -> int:
        """For how many occurrences a word counts."""
        return int(max(1.0, min(float(self.unused.get(b"WEIGHT", 1)), WEIGHT_MAX)))

    @property
    def sorts_folded(self) -> bool:
        """Whether the text that it is sorted by is in lower case."""
        return SORTABLE in self.flags and UNNORMALIZED not in self.flags and CASE_SENSITIVE not in self.flags

    @property
    def stems(self) -> bool:
        """Whether a ranked index has the stems of its words."""
        return self.kind == TEXT and NO_STEM not in self.flags


class Schema(msgspec.Struct, omit_defaults=True):
    is_json: bool = False
    prefixes: list[bytes] = []
    fields: list[Field] = []
    stop_words: list[bytes] | None = None
    """None: the default."""
    options: list[bytes] = []
    skips_existing: bool = False
    is_ranked: bool = False
    """It was created at feature level 5 or later. It stems, and has what scores need."""
    score: float = 1.0
    """A factor of all scores."""

    def stops(self) -> frozenset[bytes]:
        """Return the stop words."""
        return frozenset(STOP_WORDS if self.stop_words is None else self.stop_words)

    def position(self, name: bytes) -> int | None:
        """Return the position of the field with a name."""
        return next((at for at, field in enumerate(self.fields) if field.name == name), None)


def parse_schema(args: list[bytes], spend: Spend, *, is_ranked: bool = True) -> Schema:
    """Parse what follows the name in FT.CREATE. Raises ReplyError."""
    if sum(map(len, args)) > SCHEMA_BYTES_MAX:
        raise over_limit(f"the definition of an index may have {SCHEMA_BYTES_MAX} bytes at most")
    spend(4 * len(args))
    schema, rest = Schema(is_ranked=is_ranked), Arguments(args)
    while not rest.one_of(b"SCHEMA"):
        _parse_option(schema, rest)
    schema.prefixes = list(dict.fromkeys(schema.prefixes)) or [b""]
    names: set[bytes] = set()
    while rest or not names:
        field = _parse_field(rest, schema)
        if field.name in names:
            raise ReplyError("ERR", f"Duplicate field in schema - {shown(field.name)}")
        if schema.is_json:
            parse_path(field.source, spend)
        names.add(field.name)
        schema.fields.append(field)
    if len(names) > FIELDS_MAX or len(schema.prefixes) > PREFIXES_MAX:
        raise over_limit(f"an index may have {FIELDS_MAX} fields and {PREFIXES_MAX} prefixes at most")
    return schema


def _parse_option(schema: Schema, rest: Arguments) -> None:
    word = rest.take("SCHEMA")
    option = word.upper()
    if option == b"ON":
        kind = rest.one_of(b"HASH", b"JSON")
        if not kind:
            raise ReplyError("ERR", "Bad arguments for ON: it takes HASH or JSON")
        schema.is_json = kind == b"JSON"
    elif option == b"PREFIX":
        schema.prefixes += rest.counted("PREFIX")
    elif option == b"STOPWORDS":
        schema.stop_words = [folded(each) for each in rest.counted("STOPWORDS")]
    elif option == b"SCORE":
        score = rest.number("SCORE")
        if schema.is_ranked and not 0 <= score <= 1:
            raise ReplyError("ERR", "Bad arguments for SCORE: it must be between 0 and 1")
        schema.score = score if schema.is_ranked else 1.0
    elif option == b"LANGUAGE" and schema.is_ranked:
        rest.language()
    elif option == b"SKIPINITIALSCAN":
        schema.skips_existing = True
    elif option in _SAVE_MEMORY:
        schema.options.append(option)
    else:
        raise unknown(word, is_whole=schema.is_ranked)


def _parse_field(rest: Arguments, schema: Schema) -> Field:
    source = rest.take("SCHEMA")
    name = rest.take("AS") if rest.one_of(b"AS") else source
    kind = rest.take(f"the type of field `{shown(name)}`").upper()
    if kind not in _FIELD_OPTIONS or (kind == GEO and not schema.is_ranked):
        reason = unknown(kind, is_whole=schema.is_ranked).text
        raise ReplyError("ERR", f"Invalid field type for field `{shown(name)}`: {reason}")
    field = Field(source, name, kind, separator=b"," if kind == TAG and not schema.is_json else b"")
    if kind == VECTOR:
        _parse_vector(field, rest, schema)
    while option := rest.one_of(*_FIELD_OPTIONS[kind]):
        if option == b"SEPARATOR":
            field.separator = rest.take("SEPARATOR")
            if len(field.separator) != 1:
                raise ReplyError("ERR", "Tag separator must be a single character")
        elif option == b"WEIGHT":
            field.unused[option] = b"%.12g" % rest.number("WEIGHT")
        elif option == b"PHONETIC":
            raise unknown(option, is_whole=schema.is_ranked)
        elif option not in field.flags:
            field.flags.append(option)
    keeps_case = schema.is_json and kind in (TAG, TEXT)
    if schema.is_ranked and keeps_case and SORTABLE in field.flags and UNNORMALIZED not in field.flags:
        field.flags.insert(field.flags.index(SORTABLE) + 1, UNNORMALIZED)
    return field


def _parse_vector(field: Field, rest: Arguments, schema: Schema) -> None:
    algorithm = rest.one_of(*_ALGORITHMS)
    if not algorithm:
        raise ReplyError("ERR", "Bad arguments for VECTOR: it takes FLAT or HNSW. Both are exact in respraft")
    field.unused[b"algorithm"] = algorithm
    attributes = Arguments(rest.counted("VECTOR"))
    while attributes:
        name = attributes.take("VECTOR").upper()
        value = attributes.take(shown(name)).upper()
        if name == b"DIM":
            field.dimensions = as_count(value, "DIM")
        elif name == b"TYPE":
            field.number_type = value
        elif name == b"DISTANCE_METRIC":
            field.metric = value
        elif name not in _TUNING:
            raise unknown(name, is_whole=schema.is_ranked)
        elif as_number(value) is None:
            raise ReplyError("ERR", f"Bad arguments for {shown(name)}: `{shown(value)}` is no number")
        else:
            field.unused[name if name == b"M" else name.lower()] = value
    for is_right, needs in (
        (0 < field.dimensions <= DIMENSIONS_MAX, f"DIM between 1 and {DIMENSIONS_MAX}"),
        (field.number_type in vectors.FORMATS, f"a TYPE of {b', '.join(vectors.FORMATS).decode()}"),
        (field.metric in vectors.METRICS, f"a DISTANCE_METRIC of {b', '.join(vectors.METRICS).decode()}"),
    ):
        if not is_right:
            raise ReplyError(
                "ERR", f"Bad arguments for the vector field `{shown(field.name)}`: it needs {needs}"
            )
