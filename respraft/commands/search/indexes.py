"""Commands that create, describe and drop search indexes, and their aliases."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, cast

from msgspec.structs import replace

from respraft.commands.search.matching import Matcher
from respraft.costs import BUILT_KEY_ELEMENTS, STEPS_PER_ELEMENT
from respraft.engine.acl.rules import KEY, Denial
from respraft.engine.catalog.definition import (
    BY_PREFIX,
    DENY_OOM,
    READONLY,
    WRITE,
    Args,
    Function,
)
from respraft.engine.catalog.documentation import argument, own_command
from respraft.engine.context import Context
from respraft.engine.effects import DENIALS, GENERIC_EVENT
from respraft.engine.executor import CallingContext
from respraft.engine.quarantine import DOCUMENT
from respraft.keyspace.indexes import (
    BUILD_KEYS_MAX,
    BUILD_STEPS,
    Definition,
    Index,
    Indexes,
    define,
    indexes_of,
)
from respraft.keyspace.rows.budget import NO_STEPS_MAX
from respraft.keyspace.rows.record import PLACES, place_of
from respraft.resp.errors import ReplyError, over_limit
from respraft.resp.replies import OK, ByProtocol, Reply, SetReply
from respraft.search.arguments import shown, unknown
from respraft.search.schema import TAG, TEXT, VECTOR, Field, Schema, parse_schema
from respraft.search.work import Work

INDEXES_MAX: Final = 1000
"""In a database."""

OVERLAPPING_MAX: Final = 32
"""Indexes whose prefixes fit one key."""

ALIASES_MAX: Final = 64
NAME_BYTES_MAX: Final = 1024

INDEX: Final = argument("index")
_ALIAS: Final = argument("alias")


def _zeros(names: bytes, zero: float = 0.0) -> dict[bytes, Reply]:
    return dict.fromkeys(names.split(), zero)


_INFO: Final[dict[bytes, Reply]] = {
    **_zeros(
        b"index_name index_options index_definition attributes num_docs max_doc_id num_terms num_records", 0
    ),
    **_zeros(b"inverted_sz_mb vector_index_sz_mb"),
    b"total_inverted_index_blocks": 0,
    **_zeros(
        b"""offset_vectors_sz_mb doc_table_size_mb sortable_values_size_mb key_table_size_mb
        tag_overhead_sz_mb text_overhead_sz_mb total_index_memory_sz_mb geoshapes_sz_mb records_per_doc_avg
        bytes_per_record_avg offsets_per_term_avg offset_bits_per_record_avg hash_indexing_failures
        total_indexing_time indexing percent_indexed"""
    ),
    **_zeros(b"number_of_uses cleaning", 0),
    b"gc_stats": _zeros(
        b"""bytes_collected total_ms_run total_cycles average_cycle_time_ms last_run_time_ms
        gc_numeric_trees_missed gc_blocks_denied"""
    ),
    b"cursor_stats": _zeros(b"global_idle global_total index_capacity index_total", 0),
    b"dialect_stats": _zeros(b"dialect_1 dialect_2 dialect_3 dialect_4", 0),
    b"Index Errors": {},
    b"field statistics": [],
}
"""The fields of FT.INFO in the order of Redis, because some drivers read them by position. Those about its
own structures are zero."""


def search_command(
    name: str,
    arity: int,
    flags: int,
    arguments: Sequence[Mapping[str, Any]],
    complexity: str = "O(1)",
    level: int = 4,
) -> Callable[[Function], Function]:
    """Define FT.name."""
    return own_command(
        f"FT.{name}",
        complexity=complexity,
        arguments=arguments,
        group="search",
        arity=arity,
        flags=flags | BY_PREFIX,
        level=level,
        work=20,
    )


def counted_argument(token: str, name: str) -> dict[str, Any]:
    """Describe `[TOKEN count name ...]`."""
    parts = [argument("nargs", "integer"), argument(name, multiple=True)]
    return argument(token.lower(), "block", token=token, optional=True, parts=parts)


def token_argument(token: str, *, optional: bool = True) -> dict[str, Any]:
    """Describe `[TOKEN]`."""
    return argument(token.lower(), "pure-token", token=token, optional=optional)


@search_command(
    "CREATE",
    -5,
    WRITE | DENY_OOM,
    [
        INDEX,
        argument(
            "on",
            "oneof",
            token="ON",
            optional=True,
            parts=[token_argument(each, optional=False) for each in ("HASH", "JSON")],
        ),
        counted_argument("PREFIX", "prefix"),
        counted_argument("STOPWORDS", "word"),
        token_argument("SKIPINITIALSCAN"),
        argument(
            "schema", "block", token="SCHEMA", multiple=True, parts=[argument("field"), argument("kind")]
        ),
    ],
    "O(1), and O(N) afterwards where N is the number of keys",
)
def create(ctx: Context, args: Args) -> Reply:
    """Create an index on hashes or JSON documents, and begin to build it."""
    name = _new_name(args[1])
    if _lookup(ctx, name) is not None:
        raise ReplyError("Index", "already exists")
    schema = parse_schema(args[2:], ctx.budget.spend, is_ranked=ctx.compat.whole_search)
    _check_access(ctx, args, schema)
    is_complete = schema.skips_existing or not ctx.data.count
    define(ctx.data, name, Definition(ctx.data.create(), schema, is_complete))
    indexes = indexes_of(ctx.data)
    assert indexes is not None, "it has the new one"
    if len(indexes.by_name) > INDEXES_MAX:
        raise over_limit(f"a database may have {INDEXES_MAX} indexes at most. Drop some")
    ctx.budget.spend(len(indexes.by_prefix))
    work, own = work_of(ctx), tuple(schema.prefixes)
    for prefix in [each for each in indexes.by_prefix if each.startswith(own)]:
        work.spend_on_length(indexes.covering_steps(prefix) // STEPS_PER_ELEMENT)
        if len(indexes.covering(prefix)) > OVERLAPPING_MAX:
            text = f"a key may be in {OVERLAPPING_MAX} indexes at most. Give each index a PREFIX of its own"
            raise over_limit(text)
    if not is_complete:  # So a transaction or a script can search a small database at once.
        quarantine = cast(CallingContext, ctx).executor.quarantine
        has_bad_document = quarantine is not None and quarantine.has(DOCUMENT, ctx.now_ms)
        indexes.by_name[name].catch_up(
            BUILD_STEPS * BUILD_KEYS_MAX, tries=ctx.data.budget.index_steps_max > 0 or has_bad_document
        )
    return OK


@search_command("DROPINDEX", -2, WRITE, [INDEX, token_argument("DD")], "O(1), or O(N) with DD")
def dropindex(ctx: Context, args: Args) -> Reply:
    """Drop an index, and with DD delete its documents."""
    option = b" ".join(args[2:])  # redis-py 5 sends an empty one.
    if option.upper() not in (b"", b"DD"):
        raise unknown(option, is_whole=ctx.compat.whole_search)
    index = find_index(ctx, args, args[1], ReplyError("Unknown", "Index name"))
    keys: list[bytes] = []
    if option:
        check_working(index)
        if not index.definition.is_complete:
            ctx.budget.spend(BUILT_KEY_ELEMENTS * ctx.data.count)
        index.catch_up(NO_STEPS_MAX, tries=False)
        ctx.budget.spend(2 * index.head().documents)
        keys = list(index.documents())
    define(ctx.data, index.name, None)
    for key in keys:
        if ctx.delete(key):
            ctx.notify(GENERIC_EVENT, "del", key)
    return OK


@search_command("_LIST", 1, READONLY, [], "O(N) where N is the number of indexes")
def list_(ctx: Context, args: Args) -> Reply:
    """Return the names of the indexes of the database that the user may read."""
    _check_unsharded(ctx)
    indexes = indexes_of(ctx.data)
    by_name = {} if indexes is None else indexes.by_name
    ctx.budget.spend(len(by_name))
    return SetReply([name for name, index in by_name.items() if _may_use(ctx, args, index.schema)])


@search_command("INFO", 2, READONLY, [INDEX], "O(N) where N is the number of fields")
def info(ctx: Context, args: Args) -> Reply:
    """Describe an index, and tell how many documents it has and lacks."""
    index = find_index(ctx, args, args[1])
    schema, head, is_complete = index.schema, index.head(), index.definition.is_complete
    ctx.budget.spend(4 * len(schema.fields) + len(schema.prefixes) + len(schema.stop_words or ()) // 4)
    work = work_of(ctx)
    work.spend_on_length(len(schema.options) // 4)
    key, reason = index.first_failure() or (b"N/A", b"N/A")
    reply: dict[bytes, Reply] = {
        b"index_name": index.name,
        b"index_options": list(schema.options),
        b"index_definition": {
            b"key_type": b"JSON" if schema.is_json else b"HASH",
            b"prefixes": list(schema.prefixes),
            b"default_score": schema.score,
        },
        b"attributes": [_describe(field) for field in schema.fields],
        b"num_docs": Matcher(ctx, index, args, work).count_all() if index.failure is None else head.documents,
        b"hash_indexing_failures": head.failures,
        b"indexing": int(not is_complete and index.failure is None),
        b"percent_indexed": 1.0 if is_complete else place_of(head.built_to) / PLACES,
        b"Index Errors": {
            b"indexing failures": head.failures,
            b"last indexing error": reason,
            b"last indexing error key": key,
        },
    }
    if ctx.compat.whole_search:
        ctx.budget.spend(len(_INFO) // 2)
        reply = {name: reply.get(name, nothing) for name, nothing in _INFO.items()}
    if index.failure is not None:
        reply[b"failure"] = index.failure
    if schema.stop_words is not None:
        reply[b"stopwords_list"] = list(schema.stop_words)
    return reply


@search_command("ALIASADD", 3, WRITE | DENY_OOM, [_ALIAS, INDEX])
def aliasadd(ctx: Context, args: Args) -> Reply:
    """Give an index a further name."""
    index, alias = find_index(ctx, args, args[2]), _new_name(args[1])
    if _lookup(ctx, alias) is not None:
        raise ReplyError("Alias", "already exists")
    aliases = (*index.definition.aliases, alias)
    if len(aliases) > ALIASES_MAX:
        raise over_limit(f"an index may have {ALIASES_MAX} aliases at most")
    _set_aliases(ctx, index, aliases)
    return OK


@search_command("ALIASUPDATE", 3, WRITE | DENY_OOM, [_ALIAS, INDEX])
def aliasupdate(ctx: Context, args: Args) -> Reply:
    """Let an alias, which may be new, name an index."""
    name = find_index(ctx, args, args[2]).name
    if (before := _lookup(ctx, args[1])) is not None and before.name != args[1]:
        aliasdel(ctx, args)
    return aliasadd(ctx, [args[0], args[1], name])


@search_command("ALIASDEL", 2, WRITE, [_ALIAS])
def aliasdel(ctx: Context, args: Args) -> Reply:
    """Remove an alias."""
    missing = ReplyError("Alias", "does not exist")
    index = find_index(ctx, args, args[1], missing)
    if index.name == args[1]:
        raise missing
    aliases = tuple([each for each in index.definition.aliases if each != args[1]])
    _set_aliases(ctx, index, aliases)
    return OK


@search_command("ALIASLIST", 2, READONLY, [INDEX])
def aliaslist(ctx: Context, args: Args) -> Reply:
    """Return the aliases of an index."""
    return SetReply(find_index(ctx, args, args[1]).definition.aliases)


def work_of(ctx: Context) -> Work:
    """Return what charges an FT.* command."""
    return Work(
        ctx.budget, charges_lengths=ctx.compat.charges_search_lengths, foresees=ctx.compat.searches_in_bulk
    )


def find_index(ctx: Context, args: Args, name: bytes, missing: ReplyError | None = None) -> Index:
    """Return an index that the user of a command may use. Clients compare the text of `missing`."""
    index = _lookup(ctx, name)
    if index is None:
        raise missing or ReplyError("Unknown", "index name")
    _check_access(ctx, args, index.schema)
    return index


def check_working(index: Index) -> None:
    """Refuse a command that needs the documents of an index that has failed."""
    if index.failure is not None:
        raise ReplyError(
            "ERR",
            f"the index {shown(index.name)} has failed: {index.failure.decode()}. Drop it with FT.DROPINDEX, "
            "without DD, and create it again. Its keys are intact",
        )


def _set_aliases(ctx: Context, index: Index, aliases: tuple[bytes, ...]) -> None:
    schema = index.schema  # It is stored again.
    work_of(ctx).spend_on_length((len(schema.options) + len(schema.stop_words or ())) // 16)
    define(ctx.data, index.name, replace(index.definition, aliases=aliases))


def _lookup(ctx: Context, name: bytes) -> Index | None:
    _check_unsharded(ctx)
    indexes = indexes_of(ctx.data)
    return None if indexes is None else indexes.by_name.get(name) or indexes.by_alias.get(name)


def _check_unsharded(ctx: Context) -> None:
    if ctx.keyspace.slots is not None:
        raise ReplyError("ERR", "FT.* is refused: a sharded cluster has no search. Use an unsharded one")


def _check_access(ctx: Context, args: Args, schema: Schema) -> None:
    if not _may_use(ctx, args, schema):
        if ctx.effects.wanted & DENIALS:
            observations = cast(CallingContext, ctx).executor.scripting.observe()
            observations.deny(denial_for(schema), args[0], in_script=ctx.in_script)
        raise ReplyError("NOPERM", "No permissions to access all keys with the prefixes of this index")


def schema_of(indexes: Indexes | None, args: Args) -> Schema | None:
    """Return the schema whose prefixes a user needs for an FT.* command, if it has one."""
    name = args[0].upper()
    if name == b"FT.CREATE":
        return parse_schema(args[2:], lambda _elements: None)
    if indexes is None or len(args) < 2:
        return None
    named = args[2] if name in (b"FT.ALIASADD", b"FT.ALIASUPDATE") else args[1]
    index = indexes.by_name.get(named) or indexes.by_alias.get(named)
    return None if index is None else index.schema


def denial_for(schema: Schema) -> Denial:
    """Return what ACL LOG and ACL DRYRUN say about a user who lacks a prefix of an index."""
    return Denial(KEY, b" ".join([prefix + b"*" for prefix in schema.prefixes]))


def _may_use(ctx: Context, args: Args, schema: Schema) -> bool:
    resolver = cast(CallingContext, ctx).executor.resolver
    if (user := resolver.user) is None:
        return True
    ctx.budget.spend(2 + len(schema.prefixes) * user.pattern_count())
    return user.may_use_prefixes(resolver.named(args), args, schema.prefixes)


def _new_name(name: bytes) -> bytes:
    if not 0 < len(name) <= NAME_BYTES_MAX:
        raise over_limit(f"the name of an index or alias must have 1 to {NAME_BYTES_MAX} bytes")
    return name


def _describe(field: Field) -> Reply:
    about: dict[bytes, Reply] = {b"identifier": field.source, b"attribute": field.name, b"type": field.kind}
    if field.kind == TAG:
        about[b"SEPARATOR"] = field.separator
    elif field.kind == TEXT:
        about[b"WEIGHT"] = b"1"
    elif field.kind == VECTOR:
        about[b"algorithm"] = field.unused[b"algorithm"]
        about |= {b"data_type": field.number_type, b"dim": field.dimensions, b"distance_metric": field.metric}
        about[b"search"] = b"EXACT"
    about |= field.unused
    flat = [each for pair in about.items() for each in pair]
    return ByProtocol([*flat, *field.flags], about | {b"flags": list(field.flags)})
