"""Streams: XADD, XRANGE, XDEL, XTRIM and others that work on the entries.

XREAD and XREADGROUP are in `stream_reads.py`, consumer groups in `stream_groups.py`, XINFO in
`stream_info.py`, XDELEX and XACKDEL in `stream_deletes.py`, XCFGSET in `stream_producers.py`.
"""

import struct
from collections.abc import Iterable
from typing import Final

from xxhash import xxh3_128_intdigest

from respraft.byte_strings import total_length, uint64_at
from respraft.commands.stream_ids import (
    MILLISECONDS_BYTES,
    UINT64_MAX,
    format_id,
    make_id,
    parse_end,
    parse_id,
    parse_start,
    previous_id,
)
from respraft.commands.stream_references import KEEPREF, POLICIES, References
from respraft.costs import IID_ELEMENTS
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FAST,
    FIRST,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    Pushes,
    command,
)
from respraft.engine.charges import spend_on_nodes
from respraft.engine.context import Context
from respraft.engine.effects import STREAM_EVENT
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64
from respraft.keyspace.rows.record import STREAM
from respraft.keyspace.types.streams import LOWEST_ID, Stream, next_id
from respraft.resp.errors import ReplyError, no_such_key, syntax_error, wrong_arity
from respraft.resp.replies import NULL_ARRAY, OK, NullArray, SimpleString

TRIMMED_NODES_MAX: Final = 100
"""How many full nodes MAXLEN ~ and MINID ~ remove at most, unless LIMIT says otherwise."""

TRIMMED_MAX: Final = 1_000_000
"""How many entries they remove at most then, however large the nodes may be."""

TRIMMED_WITHOUT_NODES_MAX: Final = 10_000
"""The same if `stream-node-max-entries` sets no limit for nodes."""


_IDEMPOTENT: Final = {b"IDMP": 2, b"IDMPAUTO": 1}
"""These options of XADD, and how many values each has."""


class _Trimming:
    """The trimming options of XTRIM and XADD."""

    def __init__(self, length: int | None, first: bytes, approximate: bool, most: int | None) -> None:
        self.length: Final = length
        """MAXLEN. None: `first` decides."""
        self.first: Final = first
        """MINID"""
        self.approximate: Final = approximate
        """~"""
        self.most: Final = most
        """LIMIT. 0: no limit. None: the settings decide."""


class _Options:
    """The options of XADD or XTRIM."""

    def __init__(
        self,
        creates: bool,
        trimming: _Trimming | None,
        given_id: bytes,
        end: int,
        policy: bytes = KEEPREF,
        producer: bytes = b"",
        iid: bytes = b"",
    ) -> None:
        self.creates: Final = creates
        """False: NOMKSTREAM."""
        self.trimming: Final = trimming
        self.given_id: Final = given_id
        """What XADD says about the id: nothing, the milliseconds (8 bytes), or all of it (16 bytes)."""
        self.end: Final = end
        """Where the id is, or would be."""
        self.policy: Final = policy
        self.producer: Final = producer
        """Of IDMP or IDMPAUTO."""
        self.iid: Final = iid
        """The idempotent id of IDMP."""


_PLAIN: Final = _Options(creates=True, trimming=None, given_id=b"", end=2)
"""The options of most XADD: none."""


def find_stream(ctx: Context, key: bytes) -> Stream | None:
    """Return the stream of a key; None if there is no key. Raise WRONGTYPE for another type."""
    return ctx.open(Stream, key) if ctx.exists(key) else None


def existing_stream(ctx: Context, key: bytes) -> Stream:
    """Return the stream of a key, which must exist."""
    stream = find_stream(ctx, key)
    if stream is None:
        raise no_such_key()
    return stream


def take_entries(
    ctx: Context, entries: Iterable[tuple[bytes, list[bytes]]], count: int
) -> list[tuple[bytes, list[bytes]]]:
    """Return the first `count` entries, or all of them if it is 0. Charge for them."""
    found: list[tuple[bytes, list[bytes]]] = []
    for entry in entries:
        fields = entry[1]
        ctx.budget.spend(len(fields) // 2)
        ctx.budget.touch(total_length(fields))
        found.append(entry)
        if len(found) == count:
            break
    ctx.budget.spend(len(found), as_weight=True)
    return found


def entry_reply(entry: tuple[bytes, list[bytes]]) -> list[bytes | list[bytes]]:
    """Return an entry as clients see it."""
    return [format_id(entry[0]), entry[1]]


def parse_positive(text: bytes, message: str) -> int:
    """Return a number above 0, or raise an error with this message."""
    try:
        number = parse_int64(text)
    except ReplyError:
        number = 0
    if number < 1:
        raise ReplyError("ERR", message)
    return number


def iid_of(fields: list[bytes]) -> bytes:
    """Return the idempotent id of IDMPAUTO. The order of the pairs does not count.

    It equals that of Redis, so a producer can repeat an entry after its stream has moved.
    """
    low_sum = high_sum = mixed = 0
    for name, value in zip(fields[::2], fields[1::2], strict=True):
        digest = xxh3_128_intdigest(name + len(name).to_bytes(8, "little") + value)
        low_sum += digest & UINT64_MAX
        high_sum += digest >> 64
        mixed ^= digest
    low, high = [half << 1 | half >> 63 for half in (mixed >> 64, mixed & UINT64_MAX)]
    return struct.pack("<QQ", (low_sum ^ low) & UINT64_MAX, (high_sum ^ high) & UINT64_MAX)


@command("XADD", arity=-5, flags=WRITE | DENY_OOM | FAST, keys=FIRST, pushes=Pushes(1, STREAM), work=1)
def xadd(ctx: Context, args: Args) -> bytes | None:
    """Add an entry, and trim the stream if the options say so; return the id of the entry."""
    key = args[1]
    options = _PLAIN if args[2] == b"*" else _parse_options(args, adds=True, is_new=ctx.compat.stream_options)
    fields = args[options.end + 1 :]
    if not fields or len(fields) % 2:
        raise wrong_arity("xadd")
    if options.given_id == LOWEST_ID:
        raise ReplyError("ERR", "The ID specified in XADD must be greater than 0-0")
    stream = ctx.open(Stream, key) if options.creates else find_stream(ctx, key)
    if stream is None:
        return None
    if options.producer:
        entry_id, is_duplicate = _idempotent_id(ctx, stream, options, fields)
        if is_duplicate:
            return format_id(entry_id)
    else:
        entry_id = _new_id(ctx, stream.last_id, options.given_id)
    stream.append(entry_id, fields, spans=ctx.compat.trims_unread)
    trimmed = _trim(ctx, stream, options)
    ctx.save(key, stream, STREAM_EVENT, "xadd")
    if trimmed:
        ctx.notify(STREAM_EVENT, "xtrim", key)
    return format_id(entry_id)


@command("XTRIM", arity=-4, flags=WRITE, keys=FIRST, work=8)
def xtrim(ctx: Context, args: Args) -> int:
    """Remove the oldest entries; return how many."""
    options = _parse_options(args, adds=False, is_new=ctx.compat.stream_options)
    stream = ctx.open(Stream, args[1])
    trimmed = _trim(ctx, stream, options)
    if trimmed:
        ctx.save(args[1], stream, STREAM_EVENT, "xtrim")
    return trimmed


@command("XDEL", arity=-3, flags=WRITE | FAST, keys=FIRST, work=2, work_each=2)
def xdel(ctx: Context, args: Args) -> int:
    """Delete entries; return how many were there."""
    stream = find_stream(ctx, args[1])
    if stream is None:
        return 0
    ctx.budget.spend(len(args) - 2)
    spend_on_nodes(ctx, stream, 2 * (len(args) - 2))
    deleted = stream.delete(list(map(parse_id, args[2:])), passes_empty=ctx.compat.passes_empty_nodes)
    if deleted:
        ctx.save(args[1], stream, STREAM_EVENT, "xdel")
    return deleted


@command("XLEN", arity=2, flags=READONLY | FAST, keys=FIRST)
def xlen(ctx: Context, args: Args) -> int:
    """Return the number of entries."""
    return ctx.open(Stream, args[1]).length


@command("XRANGE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=10)
def xrange(ctx: Context, args: Args) -> list[list[bytes | list[bytes]]] | NullArray:
    """Return the entries from one id to another one."""
    return _range(ctx, args, args[2], args[3], reverse=False)


@command("XREVRANGE", arity=-4, flags=READONLY | RETURNS_DATA, keys=FIRST, work=10)
def xrevrange(ctx: Context, args: Args) -> list[list[bytes | list[bytes]]] | NullArray:
    """Return the entries between two ids, the last one first."""
    return _range(ctx, args, args[3], args[2], reverse=True)


@command("XSETID", arity=-3, flags=WRITE | DENY_OOM | FAST, keys=FIRST, work=2)
def xsetid(ctx: Context, args: Args) -> SimpleString:
    """Set the last id of a stream, and the counts that go with it."""
    last_id = parse_id(args[2])
    added, max_deleted_id = _parse_set_options(args, last_id)
    stream = find_stream(ctx, args[1])
    if stream is None:
        raise no_such_key()
    if last_id < stream.max_deleted_id and ctx.compat.redis_7_4 and not ctx.imports.is_writing:
        raise ReplyError("ERR", "The ID specified in XSETID is smaller than current max_deleted_entry_id")
    highest = next((entry_id for entry_id, _ in stream.entries(reverse=True)), LOWEST_ID)
    if last_id < highest:
        raise ReplyError("ERR", "The ID specified in XSETID is smaller than the target stream top item")
    if added is not None and added < stream.length:
        raise ReplyError(
            "ERR", "The entries_added specified in XSETID is smaller than the target stream length"
        )
    stream.set_last_id(last_id)
    if added is not None:
        stream.added = added
    if max_deleted_id != LOWEST_ID:
        stream.max_deleted_id = max_deleted_id
    ctx.save(args[1], stream, STREAM_EVENT, "xsetid")
    return OK


def _new_id(ctx: Context, last_id: bytes, given: bytes) -> bytes:
    """Return the id of a new entry.

    Args:
        ctx: The context.
        last_id: The last id of the stream.
        given: See `_Options`.
    """
    if not given:
        now_ms = ctx.unix_time.from_log(ctx.now_ms)
        if now_ms > uint64_at(last_id, 0):
            return make_id(now_ms, 0)
    following = next_id(last_id)
    if following is None:
        text = "The stream has exhausted the last possible ID, unable to add more items"
        raise ReplyError("ERR", text)
    if not given:
        return following
    if len(given) < len(last_id):
        given = following if following.startswith(given) else given.ljust(len(last_id), b"\0")
    if given <= last_id:
        text = "The ID specified in XADD is equal or smaller than the target stream top item"
        raise ReplyError("ERR", text)
    return given


def _idempotent_id(
    ctx: Context, stream: Stream, options: _Options, fields: list[bytes]
) -> tuple[bytes, bool]:
    """Return the id for XADD with IDMP or IDMPAUTO, and whether an earlier call has added that entry."""
    ctx.budget.spend(IID_ELEMENTS + (0 if options.iid else len(fields) // 2))
    iid = options.iid or iid_of(fields)
    producers = stream.open_producers()
    known = producers.find(options.producer, iid, ctx.now_ms)
    entry_id = known or _new_id(ctx, stream.last_id, b"")
    if known is None:
        producers.remember(options.producer, iid, entry_id, ctx.now_ms, ctx.now_ms)
    else:
        producers.duplicates = min(producers.duplicates + 1, INT64_MAX)
    producers.save()
    return entry_id, known is not None


def _trim(ctx: Context, stream: Stream, options: _Options) -> int:
    """Remove the oldest entries; return how many."""
    trimming = options.trimming
    if trimming is None:
        return 0
    most = _usual_limit(ctx) if trimming.most is None else trimming.most
    if options.policy != KEEPREF:
        return _trim_by_policy(ctx, stream, trimming, options.policy, most)
    return stream.trim(
        ctx.budget.spend,
        length=trimming.length,
        first=trimming.first,
        approximate=trimming.approximate,
        most=most,
        unread=ctx.compat.trims_unread,
        passes_empty=ctx.compat.passes_empty_nodes,
    )


def _trim_by_policy(ctx: Context, stream: Stream, trimming: _Trimming, policy: bytes, most: int) -> int:
    """Trim with DELREF or ACKED. They look at each entry, so `~` only brings a limit."""
    length = trimming.length
    if not stream.length or (
        trimming.first <= stream.first_id if length is None else stream.length <= length
    ):
        return 0
    references = References(ctx, stream, policy)
    high = references.highest_id
    if length is None:
        high = min(high, previous_id(trimming.first))
    removed = stream.trim_chosen(
        ctx.budget.spend, references.let_go, length=length or 0, high=high, most=most
    )
    references.save()
    return removed


def _usual_limit(ctx: Context) -> int:
    """Return how many entries MAXLEN ~ and MINID ~ remove at most without LIMIT."""
    entries = TRIMMED_NODES_MAX * ctx.data.settings.stream_node_max_entries
    return min(entries or TRIMMED_WITHOUT_NODES_MAX, TRIMMED_MAX)


def _parse_options(args: Args, *, adds: bool, is_new: bool) -> _Options:
    """Read the options of XTRIM, or those of XADD up to the id. `is_new`: see `Compat.stream_options`."""
    creates = True
    given_id = policy = b""
    idempotent: list[bytes] = []
    trimming: _Trimming | None = None
    limit: int | None = None
    at = 2
    while at < len(args):
        option, left = args[at].upper(), len(args) - at - 1
        if option in (b"MAXLEN", b"MINID") and left:
            if trimming is not None:
                text = "syntax error, MAXLEN and MINID options at the same time are not compatible"
                raise ReplyError("ERR", text)
            sign = args[at + 1] if left >= 2 and args[at + 1] in (b"~", b"=") else b""
            at += 2 if sign else 1
            trimming = _parse_threshold(option, args[at], approximate=sign == b"~")
        elif option == b"LIMIT" and left:
            at += 1
            limit = parse_int64(args[at])
            if limit < 0:
                raise ReplyError("ERR", "The LIMIT argument must be >= 0.")
        elif adds and option == b"NOMKSTREAM":
            creates = False
        elif is_new and option in POLICIES and not policy:
            policy = option
        elif is_new and adds and option in _IDEMPOTENT and left >= _IDEMPOTENT[option]:
            if idempotent:
                raise ReplyError("ERR", "syntax error, IDMP/IDMPAUTO specified multiple times")
            idempotent = _checked_idempotent(option, args[at + 1 : at + 1 + _IDEMPOTENT[option]])
            at += len(idempotent)
        elif adds:
            given_id = _parse_given_id(args[at])
            if given_id and idempotent:
                raise ReplyError(
                    "ERR", "syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"
                )
            break
        else:
            raise syntax_error()
        at += 1
    trimming = _limited(trimming, limit, adds=adds)
    producer, iid = idempotent[0] if idempotent else b"", idempotent[1] if len(idempotent) > 1 else b""
    return _Options(creates, trimming, given_id, at, policy or KEEPREF, producer, iid)


def _checked_idempotent(option: bytes, values: list[bytes]) -> list[bytes]:
    """Return the producer, and the idempotent id if the option has one."""
    for value, name in zip(values, ("producer", "idempotent"), strict=False):
        if not value:
            raise ReplyError("ERR", f"syntax error, {option.decode('ascii')} requires a non-empty {name} ID")
    return values


def _parse_threshold(option: bytes, text: bytes, *, approximate: bool) -> _Trimming:
    """Read what follows MAXLEN or MINID."""
    most = None if approximate else 0
    if option == b"MINID":
        return _Trimming(None, parse_id(text), approximate, most)
    length = parse_int64(text)
    if length < 0:
        raise ReplyError("ERR", "The MAXLEN argument must be >= 0.")
    return _Trimming(length, LOWEST_ID, approximate, most)


def _limited(trimming: _Trimming | None, limit: int | None, *, adds: bool) -> _Trimming | None:
    """Add LIMIT to what MAXLEN or MINID say."""
    if trimming is None and limit:
        text = "syntax error, LIMIT cannot be used without specifying a trimming strategy"
        raise ReplyError("ERR", text)
    if trimming is None and not adds:
        raise ReplyError("ERR", "syntax error, XTRIM must be called with a trimming strategy")
    if limit is not None and (trimming is None or not trimming.approximate):
        raise ReplyError("ERR", "syntax error, LIMIT cannot be used without the special ~ option")
    if trimming is None or limit is None:
        return trimming
    return _Trimming(trimming.length, trimming.first, trimming.approximate, limit)


def _parse_given_id(text: bytes) -> bytes:
    """Return what XADD says about the id: see `_Options`."""
    if text == b"*":
        return b""
    milliseconds, _, sequence = text.partition(b"-")
    return parse_id(milliseconds)[:MILLISECONDS_BYTES] if sequence == b"*" else parse_id(text)


def _parse_set_options(args: Args, last_id: bytes) -> tuple[int | None, bytes]:
    """Read ENTRIESADDED and MAXDELETEDID of XSETID."""
    added: int | None = None
    max_deleted_id = LOWEST_ID
    for at in range(3, len(args), 2):
        option = args[at].upper()
        if option == b"ENTRIESADDED" and at + 1 < len(args):
            added = parse_int64(args[at + 1])
            if added < 0:
                raise ReplyError("ERR", "entries_added must be positive")
        elif option == b"MAXDELETEDID" and at + 1 < len(args):
            max_deleted_id = parse_id(args[at + 1])
            if last_id < max_deleted_id:
                text = "The ID specified in XSETID is smaller than the provided max_deleted_entry_id"
                raise ReplyError("ERR", text)
        else:
            raise syntax_error()
    return added, max_deleted_id


def _range(
    ctx: Context, args: Args, start: bytes, end: bytes, *, reverse: bool
) -> list[list[bytes | list[bytes]]] | NullArray:
    """Return the entries between two ids, at most COUNT."""
    low, high = parse_start(start), parse_end(end)
    count: int | None = None
    for at in range(4, len(args), 2):
        if args[at].upper() != b"COUNT" or at + 1 == len(args):
            raise syntax_error()
        count = max(0, parse_int64(args[at + 1]))
    stream = find_stream(ctx, args[1])
    if stream is None:
        return []
    if count == 0:
        return NULL_ARRAY
    spend_on_nodes(ctx, stream, 1)
    entries = stream.entries(low, high, reverse=reverse)
    return list(map(entry_reply, take_entries(ctx, entries, count or 0)))
