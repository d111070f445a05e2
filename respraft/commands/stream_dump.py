"""Streams for DUMP and RESTORE: a stream with its groups as one value, and back."""

from respraft.engine.context import Context
from respraft.engine.costs import STREAM_ELEMENTS
from respraft.keyspace.stream_groups import Group
from respraft.keyspace.streams import Stream
from respraft.rdb.streams import GroupValue, Pending, StreamNode, StreamValue


def read_stream(ctx: Context, key: bytes) -> StreamValue:
    """Return everything that a stream has."""
    stream = ctx.open(Stream, key)
    ctx.spend(stream.length)
    ctx.budget.spend_more(STREAM_ELEMENTS + stream.length)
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
    ctx.save(key, stream)


def _read_group(ctx: Context, group: Group) -> GroupValue:
    ctx.spend(group.pending + group.consumers)
    consumers = group.all_consumers()
    names = {consumer.number: consumer.name for consumer in consumers}
    unix_ms = ctx.unix_time.from_log
    pending = [
        Pending(entry.id, names[entry.consumer], unix_ms(entry.delivered_ms), entry.deliveries)
        for entry in group.pending_entries()
    ]
    seen_ms = {consumer.name: unix_ms(consumer.seen_ms) for consumer in consumers}
    return GroupValue(group.name, group.last_id, group.entries_read, pending, seen_ms)


def _create_group(ctx: Context, stream: Stream, value: GroupValue) -> None:
    read = stream.entries_up_to(value.last_id) if value.entries_read is None else value.entries_read
    group = stream.create_group(value.name, value.last_id, read)
    assert group is not None, "no group comes twice"
    log_ms = ctx.unix_time.to_log
    consumers = {name: group.create_consumer(name, log_ms(seen)) for name, seen in value.consumers.items()}
    for entry in value.pending:
        group.assign(entry.id, consumers[entry.consumer], log_ms(entry.delivered_ms), entry.deliveries)
    group.save()
