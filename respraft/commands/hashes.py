"""Hashes: HSET, HGET, HDEL and the rest of the command group.

`hash_expiry.py` has the commands that give fields a TTL.
"""

from collections.abc import Callable
from fractions import Fraction
from operator import itemgetter

from respraft.commands.keys import remove_named, scan_elements
from respraft.costs import FLOAT_ELEMENTS, PACKED_PER_ELEMENT
from respraft.engine.catalog.definition import (
    DENY_OOM,
    DRAWS,
    FAST,
    FIRST,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    command,
)
from respraft.engine.charges import spend_on_digits, spend_on_draws
from respraft.engine.context import Context
from respraft.engine.effects import HASH_EVENT
from respraft.engine.long.sliced_reads import read_all
from respraft.engine.parsing.arguments import parse_draw_options
from respraft.engine.parsing.numbers import (
    add_long_doubles,
    format_long_double,
    parse_int64,
    parse_long_double,
)
from respraft.engine.sampling import draw
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.intset import is_int64
from respraft.resp.errors import ReplyError, would_overflow, wrong_arity
from respraft.resp.large_replies import Array
from respraft.resp.replies import OK, FlatMap, Pairs, Reply, SimpleString


@command("HSET", arity=-4, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def hset(ctx: Context, args: Args) -> int:
    """Set fields; return how many of them are new."""
    if len(args) % 2:
        raise wrong_arity("hset")
    return _put_all(ctx, args)


@command("HMSET", arity=-4, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def hmset(ctx: Context, args: Args) -> SimpleString:
    """Set fields."""
    if len(args) % 2:
        raise wrong_arity("hmset")
    _put_all(ctx, args)
    return OK


@command("HSETNX", arity=4, flags=WRITE | DENY_OOM | FAST, keys=FIRST)
def hsetnx(ctx: Context, args: Args) -> int:
    """Set a field if it is not there; return 1 if so."""
    changed = ctx.open(Hash, args[1])
    if changed.get(args[2]) is not None:
        return 0
    changed.put(args[2], args[3])
    ctx.save(args[1], changed, HASH_EVENT, "hset")
    return 1


@command("HGET", arity=3, flags=READONLY | FAST, keys=FIRST)
def hget(ctx: Context, args: Args) -> bytes | None:
    """Return the value of a field."""
    return ctx.open(Hash, args[1]).get(args[2])


@command("HMGET", arity=-3, flags=READONLY | FAST | RETURNS_DATA, keys=FIRST)
def hmget(ctx: Context, args: Args) -> list[bytes | None]:
    """Return the values of many fields."""
    ctx.budget.spend(len(args) - 2)
    return ctx.open(Hash, args[1]).get_many(args[2:])


@command("HDEL", arity=-3, flags=WRITE | FAST, keys=FIRST, work=5, work_each=5)
def hdel(ctx: Context, args: Args) -> int:
    """Delete fields; return how many of them were there."""
    ctx.budget.spend(len(args) - 2)
    return remove_named(ctx, args, Hash, "hdel")


@command("HLEN", arity=2, flags=READONLY | FAST, keys=FIRST)
def hlen(ctx: Context, args: Args) -> int:
    """Return the number of fields."""
    return len(ctx.open(Hash, args[1]))


@command("HSTRLEN", arity=3, flags=READONLY | FAST, keys=FIRST)
def hstrlen(ctx: Context, args: Args) -> int:
    """Return the length of a field's value."""
    return len(ctx.open(Hash, args[1]).get(args[2]) or b"")


@command("HEXISTS", arity=3, flags=READONLY | FAST, keys=FIRST)
def hexists(ctx: Context, args: Args) -> int:
    """Return 1 if a field is there."""
    return int(ctx.open(Hash, args[1]).get(args[2]) is not None)


@command("HGETALL", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST)
def hgetall(ctx: Context, args: Args) -> Reply:
    """Return all fields with their values."""
    return _read_all(ctx, args, FlatMap)


@command("HKEYS", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST)
def hkeys(ctx: Context, args: Args) -> Reply:
    """Return all fields."""
    return _read_all(ctx, args, lambda flat: flat[::2])


@command("HVALS", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST)
def hvals(ctx: Context, args: Args) -> Reply:
    """Return all values."""
    return _read_all(ctx, args, lambda flat: flat[1::2])


@command("HINCRBY", arity=4, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=5)
def hincrby(ctx: Context, args: Args) -> int:
    """Add to an integer; return the sum. The TTL of the field stays."""
    increment = parse_int64(args[3])
    changed = ctx.open(Hash, args[1])
    value = changed.get(args[2])
    try:
        total = increment + (0 if value is None else parse_int64(value))
    except ReplyError:
        raise ReplyError("ERR", "hash value is not an integer") from None
    if not is_int64(total):
        raise would_overflow()
    changed.put(args[2], b"%d" % total, keep_ttl=True)
    ctx.save(args[1], changed, HASH_EVENT, "hincrby")
    return total


@command("HINCRBYFLOAT", arity=4, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=12)
def hincrbyfloat(ctx: Context, args: Args) -> bytes:
    """Add to a number; return the sum. The TTL of the field stays."""
    spend_on_digits(ctx, args[3])
    increment = parse_long_double(args[3])
    if increment is None:
        raise ReplyError("ERR", "value is NaN or Infinity")
    ctx.budget.spend(FLOAT_ELEMENTS)
    changed = ctx.open(Hash, args[1])
    value = changed.get(args[2])
    spend_on_digits(ctx, value)
    try:
        total = add_long_doubles(Fraction(0) if value is None else parse_long_double(value), increment)
    except ReplyError:
        raise ReplyError("ERR", "hash value is not a float") from None
    if total is None:
        raise ReplyError("ERR", "increment would produce NaN or Infinity")
    text = format_long_double(total)
    changed.put(args[2], text, keep_ttl=True)
    ctx.save(args[1], changed, HASH_EVENT, "hincrbyfloat")
    return text


@command("HSCAN", arity=-3, flags=READONLY, keys=FIRST)
def hscan(ctx: Context, args: Args) -> list[bytes | list[bytes]]:
    """Return the next cursor, and some fields with their values."""
    cursor, items, names_only, _ = scan_elements(ctx, args, Hash, itemgetter(0))
    if names_only:
        return [cursor, [field for field, _ in items]]
    return [cursor, [each for item in items for each in item]]


@command("HRANDFIELD", arity=-2, flags=READONLY | RETURNS_DATA | DRAWS, keys=FIRST, work=5)
def hrandfield(ctx: Context, args: Args) -> bytes | list[bytes] | Pairs | None:
    """Return a random field, or several. With a negative count, they may repeat."""
    if len(args) == 2:
        found = ctx.open(Hash, args[1])
        return None if found.empty else _drawn(ctx, found, 1)[0][0]
    count, with_values = parse_draw_options(args, b"WITHVALUES")
    items = _drawn(ctx, ctx.open(Hash, args[1]), count)
    return Pairs(items) if with_values else [field for field, _ in items]


def _put_all(ctx: Context, args: Args) -> int:
    """Put the pairs that follow the key into a hash; return how many fields are new."""
    ctx.budget.spend(len(args) // 2 - 1)
    changed = ctx.open(Hash, args[1])
    new = changed.put_all(args[2:])
    ctx.save(args[1], changed, HASH_EVENT, "hset")
    return new


def _read_all(ctx: Context, args: Args, shape: Callable[[list[bytes]], Array]) -> Reply:
    """Return what `shape` makes of the first field of the hash args[1], its value, the second field, and so
    on."""
    found = ctx.open(Hash, args[1])
    if not found.collection:
        ctx.budget.spend(len(found) // PACKED_PER_ELEMENT)
        return shape(found.flat())
    ctx.budget.touch(found.size)
    return read_all(
        ctx, args, found, found.places, lambda first, last: shape(found.flat_between(first, last))
    )


def _drawn(ctx: Context, found: Hash, count: int) -> list[tuple[bytes, bytes]]:
    """Sample random fields with their values; see `engine/sampling.py` for the count."""
    size = found.places
    if not size:
        return []
    spend_on_draws(ctx, found, count, size)
    if count >= size and ctx.compat.listpacks:
        return list(found.items())
    if len(found) == size:
        return draw(ctx.random, size, count, found.items_at)
    # Expired fields keep their positions until they are removed, which happens soon.
    ctx.budget.spend(size)
    items = list(found.items())
    return (
        draw(ctx.random, len(items), count, lambda positions: [items[at] for at in positions])
        if items
        else []
    )
