"""XINFO: describes streams, consumer groups and consumers."""

from collections import Counter
from itertools import islice
from typing import Any, Final

from respraft.commands.stream_groups import no_such_group
from respraft.commands.stream_ids import format_id
from respraft.commands.streams import entry_reply, existing_stream, take_entries
from respraft.costs import INFO_GROUP_ELEMENTS, INFO_PENDING_ELEMENTS
from respraft.engine.catalog.definition import (
    LOADING,
    READONLY,
    RETURNS_DATA,
    SECOND,
    STALE,
    Args,
    Kind,
    command,
)
from respraft.engine.charges import charged_help
from respraft.engine.context import Context
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.types.stream_groups import NEVER_ACTIVE, Consumer, Group
from respraft.keyspace.types.stream_producers import Producers
from respraft.keyspace.types.streams import UNKNOWN_COUNT, Stream, signed_count
from respraft.resp.errors import wrong_subcommand
from respraft.resp.replies import Reply

_HELP: Final = (
    "CONSUMERS <key> <groupname>",
    "    Show consumers of <groupname>.",
    "GROUPS <key>",
    "    Show the stream consumer groups.",
    "STREAM <key> [FULL [COUNT <count>]",
    "    Show information about the stream.",
)

_LISTED: Final = 10
"""How many entries XINFO STREAM FULL lists without COUNT."""


@command("XINFO|STREAM", arity=-3, flags=READONLY | RETURNS_DATA, keys=SECOND, work=18)
def xinfo_stream(ctx: Context, args: Args) -> dict[bytes, Any]:
    """Describe a stream. FULL adds entries, groups and consumers."""
    stream = existing_stream(ctx, args[2])
    reply: dict[bytes, Any] = {
        b"length": stream.length,
        b"radix-tree-keys": stream.nodes,
        # There is no radix tree here. This is what Redis reports for small streams.
        b"radix-tree-nodes": stream.nodes + 1,
        b"last-generated-id": format_id(stream.last_id),
        b"max-deleted-entry-id": format_id(stream.max_deleted_id),
        b"entries-added": signed_count(stream.added) if ctx.compat.redis_7_4 else stream.added,
        b"recorded-first-entry-id": format_id(stream.first_id),
    }
    producers = stream.producers()
    if producers is not None:
        reply |= _describe_producers(ctx, producers)
    options = [arg.upper() for arg in args[3:]]
    if not options:
        reply[b"groups"] = len(stream.groups())
        for name, reverse in ((b"first-entry", False), (b"last-entry", True)):
            entries = take_entries(ctx, stream.entries(reverse=reverse), 1)
            reply[name] = entry_reply(entries[0]) if entries else None
        return reply
    if options[0] != b"FULL" or len(options) not in (1, 3) or options[1:2] not in ([], [b"COUNT"]):
        raise wrong_subcommand("XINFO", args[1])
    count = parse_int64(options[2]) if len(options) == 3 else _LISTED
    if count < 0:
        count = _LISTED
    reply[b"entries"] = list(map(entry_reply, take_entries(ctx, stream.entries(), count)))
    reply[b"groups"] = [_full_group(ctx, stream, group, count) for group in stream.groups()]
    return reply


@command("XINFO|GROUPS", arity=3, flags=READONLY | RETURNS_DATA, keys=SECOND, work=6)
def xinfo_groups(ctx: Context, args: Args) -> list[dict[bytes, Any]]:
    """Return the groups of a stream."""
    stream = existing_stream(ctx, args[2])
    groups = stream.groups()
    ctx.budget.spend(len(groups))
    return [
        {
            b"name": group.name,
            b"consumers": group.consumers,
            b"pending": group.pending,
            b"last-delivered-id": format_id(group.last_id),
            b"entries-read": _entries_read(group),
            b"lag": stream.lag(group, as_7_4=ctx.compat.redis_7_4),
        }
        for group in groups
    ]


@command("XINFO|CONSUMERS", arity=4, flags=READONLY | RETURNS_DATA, keys=SECOND, work=6)
def xinfo_consumers(ctx: Context, args: Args) -> list[dict[bytes, Any]]:
    """Return the consumers of a group."""
    group = existing_stream(ctx, args[2]).group(args[3])
    if group is None:
        raise no_such_group(args[2], args[3])
    ctx.budget.spend(group.consumers)
    return [
        {
            b"name": consumer.name,
            b"pending": consumer.pending,
            b"idle": max(0, ctx.now_ms - consumer.seen_ms),
            **({b"inactive": _inactive_ms(ctx, consumer)} if ctx.compat.redis_7_4 else {}),
        }
        for consumer in group.all_consumers()
    ]


@command("XINFO|HELP", arity=2, flags=LOADING | STALE, kind=Kind.READ)
def xinfo_help(ctx: Context, _args: Args) -> Reply:
    """Return the subcommands."""
    return charged_help(ctx, "XINFO", _HELP)


def _describe_producers(ctx: Context, producers: Producers) -> dict[bytes, int]:
    expired: Counter[bytes] = Counter()
    for producer in producers.expired(ctx.now_ms):
        ctx.budget.spend(3)
        expired[producer] += 1
    tracked, iids = producers.count_without(expired)
    return {
        b"idmp-duration": producers.duration_s,
        b"idmp-maxsize": producers.size_max,
        b"pids-tracked": tracked,
        b"iids-tracked": iids,
        b"iids-added": producers.added,
        b"iids-duplicates": producers.duplicates,
    }


def _inactive_ms(ctx: Context, consumer: Consumer) -> int:
    return NEVER_ACTIVE if consumer.active_ms == NEVER_ACTIVE else max(0, ctx.now_ms - consumer.active_ms)


def _entries_read(group: Group) -> int | None:
    return None if group.entries_read == UNKNOWN_COUNT else group.entries_read


def _full_group(ctx: Context, stream: Stream, group: Group, count: int) -> dict[bytes, Any]:
    """Return a group with its consumers, and the first `count` pending entries of each; 0: all entries."""
    ctx.budget.spend(group.consumers)
    ctx.budget.spend(INFO_GROUP_ELEMENTS, as_weight=True)
    pending, unix_ms = [], ctx.unix_time.from_log
    for entry in islice(group.pending_entries(), count or None):
        ctx.budget.spend(1)
        ctx.budget.spend(INFO_PENDING_ELEMENTS, as_weight=True)
        name = group.owner_of(entry)
        pending.append([format_id(entry.id), name, unix_ms(entry.delivered_ms), entry.deliveries])
    consumers = []
    for consumer in group.all_consumers():
        own = []
        for entry in islice(group.pending_entries(consumer=consumer), count or None):
            ctx.budget.spend(1)
            ctx.budget.spend(INFO_PENDING_ELEMENTS, as_weight=True)
            own.append([format_id(entry.id), unix_ms(entry.delivered_ms), entry.deliveries])
        consumers.append(
            {
                b"name": consumer.name,
                b"seen-time": unix_ms(consumer.seen_ms),
                **({b"active-time": unix_ms(consumer.active_ms)} if ctx.compat.redis_7_4 else {}),
                b"pel-count": consumer.pending,
                b"pending": own,
            }
        )
    return {
        b"name": group.name,
        b"last-delivered-id": format_id(group.last_id),
        b"entries-read": _entries_read(group),
        b"lag": stream.lag(group, as_7_4=ctx.compat.redis_7_4),
        b"pel-count": group.pending,
        **({b"nacked-count": group.released} if group.released else {}),
        b"pending": pending,
        b"consumers": consumers,
    }
