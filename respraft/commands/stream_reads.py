"""XREAD and XREADGROUP: new entries of several streams."""

from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import Any, Final, NamedTuple

from respraft.commands.stream_ids import format_id, parse_id, previous_id
from respraft.commands.streams import entry_reply, find_stream, take_entries
from respraft.compat import CURRENT, Compat
from respraft.costs import GROUP_ELEMENTS, PENDING_ELEMENTS, TIME_INDEX_ELEMENTS
from respraft.engine.blocking import Waits, check_timeout
from respraft.engine.catalog.definition import (
    BLOCKING,
    MOVABLE_KEYS,
    READONLY,
    RETURNS_DATA,
    WRITE,
    Args,
    command,
)
from respraft.engine.charges import spend_on_nodes, spend_on_time_index
from respraft.engine.context import Context
from respraft.engine.effects import PENDING_CHANGED, STREAM_EVENT
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64
from respraft.keyspace.rows.record import STREAM
from respraft.keyspace.types.stream_groups import NEVER_ACTIVE, Consumer, Group, Pending, idle_since
from respraft.keyspace.types.streams import HIGHEST_ID, LOWEST_ID, Stream, next_id
from respraft.resp.errors import ReplyError, quoted, syntax_error
from respraft.resp.replies import NULL_ARRAY, Later, NullArray, PairMap

_NEW: Final = HIGHEST_ID
"""Stands for `>`: the entries that the group has not read yet. As in Redis, the highest id means the same."""


class _Options(NamedTuple):
    """The options of XREAD or XREADGROUP."""

    most: int
    """COUNT. 0: all entries."""
    group: bytes
    consumer: bytes
    acknowledged: bool
    """NOACK: the entries do not become pending."""
    idle_ms: int | None
    """CLAIM: pending entries come first that have been idle for so long."""
    block_ms: int
    keys: list[bytes]
    ids: list[bytes]


def read_keys(args: Args) -> list[bytes]:
    """Return the keys of XREAD or XREADGROUP; nothing if the options are invalid."""
    at = 1
    while at < len(args):
        option = args[at].upper()
        if option == b"STREAMS":
            rest = args[at + 1 :]
            return [] if len(rest) % 2 else rest[: len(rest) // 2]
        if option not in _OPTION_LENGTHS:
            return []
        at += _OPTION_LENGTHS[option]
    return []


_EARLIER_OPTION_LENGTHS: Final = {b"BLOCK": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
_OPTION_LENGTHS: Final = {**_EARLIER_OPTION_LENGTHS, b"CLAIM": 2}


def _for_keys(args: Args, places: Sequence[int], count: int) -> Args:
    """Return XREAD or XREADGROUP for some of its keys."""
    keys = [args[place - 2 * count] for place in places]
    return [*args[: -2 * count], *keys, *[args[place - count] for place in places]]


def _id_after(args: Args, place: int, count: int) -> bytes:
    """Return the id that XREAD has for a key. Its first attempt has replaced `$`."""
    text = args[place - count]
    return LOWEST_ID if text == b"+" else parse_id(text)


def _block_timeout(args: Args, lengths: dict[bytes, int] = _OPTION_LENGTHS) -> float | None:
    """Return how long XREAD or XREADGROUP blocks, in milliseconds; None without BLOCK."""
    timeout_ms = None
    at = 1
    while at < len(args) - 1 and (option := args[at].upper()) in lengths:
        if option == b"BLOCK":
            timeout_ms = _parse_block(args[at + 1])
        at += lengths[option]
    return timeout_ms


_earlier_timeout: Final = partial(_block_timeout, lengths=_EARLIER_OPTION_LENGTHS)


def _read_count(args: Args) -> int:
    """Return how many entries XREAD wants of a stream."""
    return _parse_options(args, in_group=False).most or INT64_MAX


def _delivered_count(args: Args) -> int:
    """Return how many new entries XREADGROUP takes from a stream; 0 if it asks for pending entries."""
    options = _parse_options(args, in_group=True)
    only_new = all(text == b">" or parse_id(text) == _NEW for text in options.ids)
    return (options.most or INT64_MAX) if only_new else 0


def _group_of(args: Args) -> tuple[bytes, bytes]:
    """Return group and consumer of XREADGROUP."""
    options = _parse_options(args, in_group=True)
    return options.group, options.consumer


def _idle_of(args: Args) -> int | None:
    """Return the CLAIM of XREADGROUP."""
    is_named = b"CLAIM" in map(bytes.upper, args)
    return _parse_options(args, in_group=True).idle_ms if is_named else None


@command(
    "XREAD",
    arity=-4,
    flags=READONLY | BLOCKING | MOVABLE_KEYS | RETURNS_DATA,
    more_keys=read_keys,
    waits=Waits(
        _block_timeout, STREAM, _read_count, _for_keys, after=_id_after, earlier_timeout=_earlier_timeout
    ),
    work=10,
)
def xread(ctx: Context, args: Args) -> PairMap | NullArray:
    """Return newer entries of streams, or block."""
    options = _parse_options(args, in_group=False, compat=ctx.compat)
    check_timeout(ctx, options.block_ms)
    wanted: list[tuple[bytes, Stream, bytes]] = []
    last_ids: list[bytes] = []
    for key, text in zip(options.keys, options.ids, strict=True):
        stream = find_stream(ctx, key)
        if text == b">":
            raise ReplyError(
                "ERR",
                "The > ID can be specified only when calling XREADGROUP using the GROUP <group> "
                "<consumer> option.",
            )
        after = _parse_read_id(ctx, stream, text)
        last_ids.append(after)
        start = next_id(after)
        if stream is not None and start is not None:
            wanted.append((key, stream, start))
    found: list[tuple[bytes, list[Any]]] = []
    for key, stream, start in wanted:
        spend_on_nodes(ctx, stream, 1)
        entries = take_entries(ctx, stream.entries(start), options.most)
        if entries:
            found.append((key, list(map(entry_reply, entries))))
    if found:
        return PairMap(found)
    # `$` means the end of the stream when the command arrived, however long its client is blocked.
    ids = [
        text if text == b"+" and ctx.compat.redis_7_4 else format_id(last_id)
        for text, last_id in zip(options.ids, last_ids, strict=True)
    ]
    return Later([*args[: -len(ids)], *ids])


@command(
    "XREADGROUP",
    arity=-7,
    flags=WRITE | BLOCKING | MOVABLE_KEYS | RETURNS_DATA,
    more_keys=read_keys,
    waits=Waits(
        _block_timeout,
        STREAM,
        _delivered_count,
        _for_keys,
        group=_group_of,
        idle_ms=_idle_of,
        earlier_timeout=_earlier_timeout,
    ),
    work=12,
)
def xreadgroup(ctx: Context, args: Args) -> PairMap | NullArray:
    """Deliver new entries to a consumer of a group, or return those that are pending for it."""
    ctx.budget.spend(GROUP_ELEMENTS)
    options = _parse_options(args, in_group=True, compat=ctx.compat)
    check_timeout(ctx, options.block_ms)
    starts = [
        _parse_group_id(ctx, key, options.group, text)
        for key, text in zip(options.keys, options.ids, strict=True)
    ]
    found: list[tuple[bytes, list[Any]]] = []
    for key, after in zip(options.keys, starts, strict=True):
        stream, group = _open_group(ctx, key, options.group)
        spend_on_nodes(ctx, stream, 2)
        if after == _NEW:
            read = _deliver if options.idle_ms is None else _claim_and_deliver
            entries = read(ctx, key, stream, group, options)
            if not entries:
                if ctx.compat.redis_7_4:
                    ctx.budget.spend(PENDING_ELEMENTS)
                    seen_consumer(ctx, key, group, options.consumer)
                    group.save()
                continue
        else:
            if options.idle_ms is not None:  # As in Redis, the later keys have no CLAIM either.
                options = options._replace(idle_ms=None)
            consumer = seen_consumer(ctx, key, group, options.consumer)
            entries = _pending(ctx, stream, group, consumer, next_id(after) or HIGHEST_ID, options.most)
        save_deliveries(ctx, key, group, len(entries))
        found.append((key, entries))
    return PairMap(found) if found else NULL_ARRAY


def seen_consumer(ctx: Context, key: bytes, group: Group, name: bytes) -> Consumer:
    """Return a consumer that tries to read or to claim entries now. It is created if need be."""
    consumer = group.consumer(name)
    if consumer is None:
        consumer = group.create_consumer(name, ctx.now_ms, reuses=ctx.compat.reuses_stream_numbers)
        consumer.active_ms = NEVER_ACTIVE
        ctx.notify(STREAM_EVENT, "xgroup-createconsumer", key)
    consumer.seen_ms = ctx.now_ms
    if not ctx.compat.redis_7_4:  # Redis 7.0 has only one time.
        consumer.active_ms = ctx.now_ms
    return consumer


def active_consumer(ctx: Context, key: bytes, group: Group, name: bytes) -> Consumer:
    """Do what `seen_consumer` does, for a consumer that gets pending entries."""
    consumer = seen_consumer(ctx, key, group, name)
    consumer.active_ms = ctx.now_ms
    return consumer


def save_deliveries(ctx: Context, key: bytes, group: Group, count: int) -> None:
    """Store a group in which so many entries have got a time of delivery.

    Clients that are blocked with CLAIM learn of it. They have made the time index of their group.
    """
    group.save()
    if count and group.has_time_index:
        ctx.budget.spend(2 * TIME_INDEX_ELEMENTS * count)
        ctx.notify(PENDING_CHANGED, "", key)


def _claim_and_deliver(
    ctx: Context, key: bytes, stream: Stream, group: Group, options: _Options
) -> list[Any]:
    """Return idle entries, then new ones. Each has its idle time and its number of earlier deliveries."""
    assert options.idle_ms is not None, "the command has CLAIM"
    is_changed = not group.has_time_index
    spend_on_time_index(ctx, group)
    group.make_time_index()
    idle, deleted = _idle_entries(ctx, stream, group, options.idle_ms, options.most)
    for pending in deleted:
        group.pass_over(pending)
    found: list[Any] = []
    for pending, fields in idle:
        consumer = active_consumer(ctx, key, group, options.consumer)
        group.assign(pending.id, consumer, ctx.now_ms, min(pending.deliveries + 1, INT64_MAX))
        idle_ms = ctx.now_ms - idle_since(pending.delivered_ms, ctx.unix_time)
        found.append([format_id(pending.id), fields, idle_ms, pending.deliveries])
    if not options.most or len(found) < options.most:
        rest = options._replace(most=options.most and options.most - len(found))
        found += [[*entry, 0, 0] for entry in _deliver(ctx, key, stream, group, rest)]
    if not found and (is_changed or deleted):
        group.save()
    return found


def _idle_entries(
    ctx: Context, stream: Stream, group: Group, idle_ms: int, count: int
) -> tuple[list[tuple[Pending, list[bytes]]], list[Pending]]:
    """Return up to `count` idle entries with their fields, and the deleted ones that lie between them."""
    idle: list[tuple[Pending, list[bytes]]] = []
    deleted: list[Pending] = []
    for pending in group.by_time():
        ctx.budget.spend(1 + PENDING_ELEMENTS)
        if ctx.now_ms - idle_since(pending.delivered_ms, ctx.unix_time) < idle_ms:
            break
        spend_on_nodes(ctx, stream, 1)
        entries = take_entries(ctx, stream.entries(pending.id, pending.id), 1)
        if not entries:
            deleted.append(pending)
            continue
        idle.append((pending, entries[0][1]))
        if len(idle) == count:
            break
    return idle, deleted


def _deliver(ctx: Context, key: bytes, stream: Stream, group: Group, options: _Options) -> list[Any]:
    """Return entries that the group has not read yet. They become pending, unless NOACK is given."""
    start = next_id(group.last_id)
    entries = [] if start is None else take_entries(ctx, stream.entries(start), options.most)
    if entries:
        consumer = (seen_consumer if options.acknowledged else active_consumer)(
            ctx, key, group, options.consumer
        )
        as_7_4 = ctx.compat.redis_7_4
        for entry_id, _ in entries:
            stream.deliver(group, entry_id, as_7_4=as_7_4)
            if not options.acknowledged:
                group.assign(entry_id, consumer, ctx.now_ms, 1)
    return list(map(entry_reply, entries))


def _pending(
    ctx: Context, stream: Stream, group: Group, consumer: Consumer, start: bytes, count: int
) -> list[Any]:
    """Return entries that are pending for a consumer, and count that as a delivery.

    An entry that was deleted has no fields.
    """
    found: list[Any] = []
    most = min(count, consumer.pending) if count else consumer.pending
    ctx.budget.spend(most)
    ctx.budget.spend(most * PENDING_ELEMENTS, as_weight=True)
    for pending in list(islice(group.pending_entries(start, consumer=consumer), count or None)):
        fields = stream.get(pending.id)
        if fields is None:
            found.append([format_id(pending.id), NULL_ARRAY])
        else:
            ctx.budget.touch(sum(map(len, fields)))
            is_highest = pending.deliveries >= INT64_MAX and ctx.compat.stream_options
            group.assign(
                pending.id, consumer, ctx.now_ms, INT64_MAX if is_highest else pending.deliveries + 1
            )
            found.append(entry_reply((pending.id, fields)))
    return found


def _open_group(ctx: Context, key: bytes, name: bytes) -> tuple[Stream, Group]:
    stream = find_stream(ctx, key)
    group = None if stream is None else stream.group(name)
    if stream is None or group is None:
        text = (
            f"No such key '{quoted(key)}' or consumer group '{quoted(name)}' in XREADGROUP with GROUP option"
        )
        raise ReplyError("NOGROUP", text)
    return stream, group


def _parse_read_id(ctx: Context, stream: Stream | None, text: bytes) -> bytes:
    """Return the id behind which XREAD begins."""
    last = text == b"+" and (ctx.compat.redis_7_4 or not ctx.is_write)
    if text != b"$" and not last:
        return parse_id(text)
    if stream is None:
        return LOWEST_ID
    entry = next(stream.entries(reverse=True), None) if last else None
    return stream.last_id if entry is None else previous_id(entry[0])


def _parse_group_id(ctx: Context, key: bytes, group: bytes, text: bytes) -> bytes:
    """Return the id after which XREADGROUP begins, or _NEW."""
    _open_group(ctx, key, group)
    if text == b"$" or (text == b"+" and ctx.compat.redis_7_4):
        sign = text.decode()
        raise ReplyError(
            "ERR",
            f"The {sign} ID is meaningless in the context of XREADGROUP: you want to read the history of "
            f"this consumer by specifying a proper ID, or use the > ID to get new messages. The {sign} ID "
            "would just return an empty result set.",
        )
    return _NEW if text == b">" else parse_id(text)


def _parse_options(args: Args, *, in_group: bool, compat: Compat = CURRENT) -> _Options:
    """Read the options of XREAD or XREADGROUP."""
    count = block_ms = 0
    names: list[bytes] = []
    acknowledged = False
    idle_ms: int | None = None
    at = 1
    while at < len(args):
        option, left = args[at].upper(), len(args) - at - 1
        if option == b"STREAMS" and left:
            break
        if option == b"BLOCK" and left:
            block_ms = _parse_block(args[at + 1])
        elif option == b"COUNT" and left:
            count = max(0, parse_int64(args[at + 1]))
        elif option == b"GROUP" and left >= 2:
            _check_in_group("GROUP", in_group=in_group)
            names = args[at + 1 : at + 3]
        elif option == b"NOACK":
            _check_in_group("NOACK", in_group=in_group)
            acknowledged = True
        elif option == b"CLAIM" and left and compat.stream_options:
            _check_in_group("CLAIM", in_group=in_group)
            idle_ms = _parse_time(args[at + 1], "min-idle-time", "must be a positive integer")
        else:
            raise syntax_error()
        at += _OPTION_LENGTHS[option]
    streams = args[at + 1 :]
    if len(streams) % 2:
        name, sign = ("'xreadgroup'", ">") if in_group else ("'xread'", "$")
        if not compat.redis_7_4:
            name, sign = "XREAD", "$"
        text = f"Unbalanced {name} list of streams: for each stream key an ID or '{sign}' must be specified."
        raise ReplyError("ERR", text)
    if not streams:
        raise syntax_error()
    if in_group and not names:
        raise ReplyError("ERR", "Missing GROUP option for XREADGROUP")
    group, consumer = names or (b"", b"")
    middle = len(streams) // 2
    return _Options(
        count, group, consumer, acknowledged, idle_ms, block_ms, streams[:middle], streams[middle:]
    )


def _parse_block(text: bytes) -> int:
    return _parse_time(text, "timeout", "is negative")


def _parse_time(text: bytes, name: str, if_negative: str) -> int:
    try:
        time_ms = parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", f"{name} is not an integer or out of range") from None
    if time_ms < 0:
        raise ReplyError("ERR", f"{name} {if_negative}")
    return time_ms


def _check_in_group(option: str, *, in_group: bool) -> None:
    if not in_group:
        text = f"The {option} option is only supported by XREADGROUP. You called XREAD instead."
        raise ReplyError("ERR", text)
