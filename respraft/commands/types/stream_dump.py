"""Streams for DUMP and RESTORE: a stream with its groups as one value, and back."""

from respraft.commands.stream_producers import time_of
from respraft.costs import IID_ELEMENTS, STREAM_ELEMENTS, TIME_INDEX_ELEMENTS
from respraft.engine.context import Context
from respraft.keyspace.types.stream_groups import NOBODY, Group
from respraft.keyspace.types.streams import Stream
from respraft.rdb.streams import (
    NO_PRODUCERS,
    GroupValue,
    Pending,
    ProducersValue,
    Released,
    StreamNode,
    StreamValue,
)


def read_stream(ctx: Context, key: bytes) -> StreamValue:
    """Return everything that a stream has."""
    stream = ctx.open(Stream, key)
    ctx.budget.spend(stream.length)
    ctx.budget.spend(STREAM_ELEMENTS + stream.length, as_weight=True)
    return describe_stream(ctx, stream, [StreamNode(*run) for run in stream.runs()])


def describe_stream(ctx: Context, stream: Stream, nodes: list[StreamNode]) -> StreamValue:
    """Return everything that a stream has besides its nodes, and these nodes."""
    return StreamValue(
        nodes,
        stream.length,
        stream.last_id,
        stream.first_id,
        stream.max_deleted_id,
        stream.added,
        [_read_group(ctx, group) for group in stream.groups()],
        _read_producers(ctx, stream),
    )


def create_stream(ctx: Context, key: bytes, value: StreamValue) -> None:
    """Create a stream with everything that a value has."""
    stream = ctx.open(Stream, key)
    for node in value.nodes:
        stream.append_run(node.entries, spans=ctx.compat.trims_unread)
    stream.last_id = value.last_id
    stream.max_deleted_id = value.max_deleted_id
    stream.added = value.added
    for group in value.groups:
        _create_group(ctx, stream, group)
    if value.producers != NO_PRODUCERS:
        _create_producers(ctx, stream, value.producers)
    ctx.save(key, stream)


def _read_group(ctx: Context, group: Group) -> GroupValue:
    ctx.budget.spend(group.pending + group.consumers)
    consumers = group.all_consumers()
    names = {consumer.number: consumer.name for consumer in consumers}
    unix_ms = ctx.unix_time.from_log
    pending = [
        Pending(entry.id, names[entry.consumer], unix_ms(entry.delivered_ms), entry.deliveries)
        for entry in group.pending_entries()
        if entry.consumer != NOBODY
    ]
    seen_ms = {consumer.name: unix_ms(consumer.seen_ms) for consumer in consumers}
    released = [Released(entry.id, entry.deliveries) for entry in group.released_entries()]
    active_ms = {each.name: unix_ms(each.active_ms) for each in consumers if each.active_ms != each.seen_ms}
    return GroupValue(group.name, group.last_id, group.entries_read, pending, seen_ms, released, active_ms)


def _create_group(ctx: Context, stream: Stream, value: GroupValue) -> None:
    as_7_4, read = ctx.compat.redis_7_4, value.entries_read
    if read is None:
        read = stream.entries_up_to(value.last_id, as_7_4=as_7_4)
    group = stream.create_group(value.name, value.last_id, read)
    assert group is not None, "no group comes twice"
    log_ms = ctx.unix_time.to_log
    consumers = {name: group.create_consumer(name, log_ms(seen)) for name, seen in value.consumers.items()}
    for name, active_ms in value.active.items() if as_7_4 else ():
        consumers[name].active_ms = log_ms(active_ms)
    for entry in value.pending:
        group.assign(entry.id, consumers[entry.consumer], log_ms(entry.delivered_ms), entry.deliveries)
    if value.released:
        ctx.budget.spend(TIME_INDEX_ELEMENTS * (len(value.pending) + len(value.released)))
    for released in value.released:
        group.release(released.id, released.deliveries)
    group.save()


def _read_producers(ctx: Context, stream: Stream) -> ProducersValue:
    producers = stream.producers()
    if producers is None:
        return NO_PRODUCERS
    ctx.budget.spend(producers.iids)
    iids = tuple(producers.records(ctx.now_ms))
    return ProducersValue(
        producers.duration_s, producers.size_max, iids, producers.added, producers.duplicates
    )


def _create_producers(ctx: Context, stream: Stream, value: ProducersValue) -> None:
    """An idempotent id counts from the time in the id of its entry."""
    producers = stream.open_producers()
    producers.duration_s, producers.size_max = value.duration_s, value.size_max
    for producer, iid, entry_id in value.iids:
        time_ms = time_of(ctx, entry_id)
        if time_ms > ctx.now_ms - 1000 * value.duration_s:
            ctx.budget.spend(IID_ELEMENTS)
            producers.remember(producer, iid, entry_id, time_ms, ctx.now_ms)
    producers.added, producers.duplicates = value.added, value.duplicates
    producers.save()
