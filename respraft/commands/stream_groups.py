"""Consumer groups of streams: XGROUP, XACK, XNACK, XPENDING, XCLAIM and XAUTOCLAIM."""

from typing import Any, Final, NamedTuple

from respraft.commands.stream_ids import format_id, parse_any_id, parse_end, parse_id, parse_start
from respraft.commands.stream_reads import active_consumer, save_deliveries, seen_consumer
from respraft.commands.streams import entry_reply, find_stream, parse_positive
from respraft.costs import PENDING_ELEMENTS, TIME_INDEX_ELEMENTS
from respraft.engine.catalog.definition import (
    DENY_OOM,
    FAST,
    FIRST,
    LOADING,
    READONLY,
    RETURNS_DATA,
    SECOND,
    STALE,
    WRITE,
    Args,
    Kind,
    command,
)
from respraft.engine.charges import charged_help, spend_on_nodes, spend_on_time_index
from respraft.engine.context import Context
from respraft.engine.effects import STREAM_EVENT
from respraft.engine.parsing.numbers import INT64_MAX, parse_int64
from respraft.keyspace.types.stream_groups import NOBODY, Consumer, Group, Pending
from respraft.keyspace.types.streams import LOWEST_ID, UNKNOWN_COUNT, Stream
from respraft.resp.errors import ReplyError, quoted, syntax_error, wrong_subcommand
from respraft.resp.replies import NULL_ARRAY, OK, Reply, SimpleString

_HELP: Final = (
    "CREATE <key> <groupname> <id|$> [option]",
    "    Create a new consumer group. Options are:",
    "    * MKSTREAM",
    "      Create the empty stream if it does not exist.",
    "    * ENTRIESREAD entries_read",
    "      Set the group's entries_read counter (internal use).",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a new consumer in the specified group.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove the specified consumer.",
    "DESTROY <key> <groupname>",
    "    Remove the specified group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
    "    Set the current group ID and entries_read counter.",
)

_CREATE_ARGS_MAX: Final = 8
"""XGROUP CREATE with each option once."""

_CLAIMED: Final = 100
"""How many entries XAUTOCLAIM claims without COUNT."""

_LOOKED_AT: Final = 10
"""For each entry that XAUTOCLAIM may claim, it scans this many."""

_COUNT_MAX: Final = INT64_MAX // 16
"""The highest count that Redis takes for XAUTOCLAIM."""


@command("XGROUP|CREATE", arity=-5, flags=WRITE | DENY_OOM, keys=SECOND, work=3)
def xgroup_create(ctx: Context, args: Args) -> SimpleString:
    """Create a consumer group."""
    key, name = args[2], args[3]
    makes_stream, entries_read = _parse_group_options(args, creates=True)
    stream = ctx.open(Stream, key) if makes_stream else _existing_stream(ctx, key)
    if len(args) > _CREATE_ARGS_MAX:
        raise wrong_subcommand("XGROUP", args[1])
    last_id = stream.last_id if args[4] == b"$" else parse_id(args[4])
    entries_read = _capped(ctx, stream, entries_read)
    if stream.create_group(name, last_id, entries_read, reuses=ctx.compat.reuses_stream_numbers) is None:
        raise ReplyError("BUSYGROUP", "Consumer Group name already exists")
    ctx.save(key, stream, STREAM_EVENT, "xgroup-create")
    return OK


@command("XGROUP|SETID", arity=-5, flags=WRITE, keys=SECOND, work=2)
def xgroup_setid(ctx: Context, args: Args) -> SimpleString:
    """Set the last id that a group has read."""
    _, entries_read = _parse_group_options(args, creates=False)
    stream, group = _open_group(ctx, args)
    if len(args) not in (5, 7):
        raise wrong_subcommand("XGROUP", args[1])
    group.last_id = stream.last_id if args[4] == b"$" else parse_any_id(args[4])
    group.entries_read = _capped(ctx, stream, entries_read)
    group.save()
    ctx.notify(STREAM_EVENT, "xgroup-setid", args[2])
    return OK


@command("XGROUP|DESTROY", arity=4, flags=WRITE, keys=SECOND, work=36)
def xgroup_destroy(ctx: Context, args: Args) -> int:
    """Delete a group; return 1 if it was there."""
    group = _existing_stream(ctx, args[2]).group(args[3])
    if group is None:
        return 0
    in_bulk = ctx.compat.drops_pending_in_bulk
    if not in_bulk:  # Otherwise its steps count.
        ctx.budget.spend(group.pending * _work_of_removal(group) + group.consumers)
    group.delete(in_bulk=in_bulk)
    ctx.notify(STREAM_EVENT, "xgroup-destroy", args[2])
    return 1


@command("XGROUP|CREATECONSUMER", arity=5, flags=WRITE | DENY_OOM, keys=SECOND, work=2)
def xgroup_createconsumer(ctx: Context, args: Args) -> int:
    """Create a consumer; return 1 if it is new."""
    _, group = _open_group(ctx, args)
    if group.consumer(args[4]) is not None:
        return 0
    seen_consumer(ctx, args[2], group, args[4])
    group.save()
    return 1


@command("XGROUP|DELCONSUMER", arity=5, flags=WRITE, keys=SECOND, work=20)
def xgroup_delconsumer(ctx: Context, args: Args) -> int:
    """Delete a consumer; return how many entries were pending for it."""
    _, group = _open_group(ctx, args)
    consumer = group.consumer(args[4])
    if consumer is None:
        return 0
    in_bulk = ctx.compat.drops_pending_in_bulk
    if not in_bulk or consumer.pending < group.pending:
        ctx.budget.spend(consumer.pending * _work_of_removal(group))
    group.delete_consumer(consumer, in_bulk=in_bulk)
    group.save()
    ctx.notify(STREAM_EVENT, "xgroup-delconsumer", args[2])
    return consumer.pending


@command("XGROUP|HELP", arity=2, flags=LOADING | STALE, kind=Kind.READ)
def xgroup_help(ctx: Context, _args: Args) -> Reply:
    """Return the subcommands."""
    return charged_help(ctx, "XGROUP", _HELP)


@command("XACK", arity=-4, flags=WRITE | FAST, keys=FIRST)
def xack(ctx: Context, args: Args) -> int:
    """Acknowledge entries; return how many of them were pending."""
    stream = find_stream(ctx, args[1])
    group = None if stream is None else stream.group(args[2])
    if group is None:
        return 0
    ctx.budget.spend((len(args) - 3) * _work_of_removal(group))
    acknowledged = sum(map(group.acknowledge, list(map(parse_id, args[3:]))))
    if acknowledged:
        group.save()
    return acknowledged


@command("XNACK", arity=-7, flags=WRITE | FAST, keys=FIRST, level=3, work=20, work_each=4)
def xnack(ctx: Context, args: Args) -> int:
    """Take pending entries from their consumers, so that any consumer can claim them at once."""
    stream, group = _claimed_group(ctx, args)
    mode = args[3].upper()
    if mode not in (b"SILENT", b"FAIL", b"FATAL"):
        raise ReplyError("ERR", "mode must be SILENT, FAIL, or FATAL")
    ctx.budget.spend(len(args) - 4)
    ids, given, forces = _parse_nack_options(args)
    released = 0
    for entry_id in ids:
        pending = group.find(entry_id)
        if pending is None:
            if not forces:
                continue
            ctx.budget.spend(PENDING_ELEMENTS)
            spend_on_nodes(ctx, stream, 1)
            if stream.get(entry_id) is None:
                continue
        deliveries = 0 if pending is None else pending.deliveries
        if given is not None:
            deliveries = given
        elif mode != b"FAIL":
            deliveries = INT64_MAX if mode == b"FATAL" else max(0, deliveries - 1)
        spend_on_time_index(ctx, group)
        group.release(entry_id, deliveries)
        released += 1
    if released:
        save_deliveries(ctx, args[1], group, released)
    return released


@command("XPENDING", arity=-3, flags=READONLY | RETURNS_DATA, keys=FIRST, work=26)
def xpending(ctx: Context, args: Args) -> list[Any]:
    """Return how much is pending in a group; with a range, return the entries that are pending."""
    wanted = _parse_pending_options(args)
    _, group = _claimed_group(ctx, args)
    if wanted is None:
        return _summary(ctx, group)
    consumer = None
    if wanted.consumer is not None:
        consumer = group.consumer(wanted.consumer)
        if consumer is None:
            return []
    found: list[Any] = []
    if not wanted.most:
        return found
    for pending in group.pending_entries(wanted.start, wanted.end, consumer=consumer):
        ctx.budget.spend(1)
        if _is_idle(ctx, pending, wanted.idle_ms):
            idle_ms = -1 if pending.consumer == NOBODY else max(0, ctx.now_ms - pending.delivered_ms)
            found.append([format_id(pending.id), group.owner_of(pending), idle_ms, pending.deliveries])
            if len(found) == wanted.most:
                break
    ctx.budget.spend(len(found), as_weight=True)
    return found


@command("XCLAIM", arity=-6, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=20, work_each=20)
def xclaim(ctx: Context, args: Args) -> list[Any]:
    """Transfer pending entries to another consumer; return them."""
    stream, group = _claimed_group(ctx, args)
    idle_ms_min = _parse_number(args[4], "Invalid min-idle-time argument for XCLAIM")
    ids, claim = _parse_claim(ctx, args)
    ctx.budget.spend(len(ids))
    spend_on_nodes(ctx, stream, 1 + len(ids))
    group.last_id = max(group.last_id, claim.last_id)
    if ctx.compat.redis_7_4:
        seen_consumer(ctx, args[1], group, args[3])
    claimed: list[Any] = []
    for entry_id in ids:
        fields = stream.get(entry_id)
        pending = group.find(entry_id)
        if fields is None:
            group.acknowledge(entry_id)
            continue
        if pending is None and not claim.forces:
            continue
        if pending is not None and not _is_idle(ctx, pending, idle_ms_min):
            continue
        consumer = active_consumer(ctx, args[1], group, args[3])
        claimed.append(_claim(ctx, group, consumer, entry_id, fields, pending, claim))
    save_deliveries(ctx, args[1], group, len(claimed))
    return claimed


@command("XAUTOCLAIM", arity=-6, flags=WRITE | FAST | RETURNS_DATA, keys=FIRST, work=12)
def xautoclaim(ctx: Context, args: Args) -> list[Any]:
    """Claim idle pending entries; return the next cursor, the entries, and the ids of deleted entries."""
    idle_ms_min = _parse_number(args[4], "Invalid min-idle-time argument for XAUTOCLAIM")
    start = parse_start(args[5])
    count, only_ids = _parse_autoclaim_options(args)
    stream, group = _claimed_group(ctx, args)
    found: list[tuple[Pending, list[bytes] | None]] = []
    cursor = LOWEST_ID
    for looked_at, pending in enumerate(group.pending_entries(start)):
        if len(found) == count or looked_at == count * _LOOKED_AT:
            cursor = pending.id
            break
        ctx.budget.spend(1)
        ctx.budget.spend(PENDING_ELEMENTS, as_weight=True)
        fields = stream.get(pending.id)
        if fields is None or _is_idle(ctx, pending, idle_ms_min):
            if fields is not None and only_ids:
                fields = []
            ctx.budget.hold(sum(map(len, fields or ())))
            found.append((pending, fields))
    claim = _Claim(ctx.now_ms, None, forces=False, only_ids=only_ids, last_id=LOWEST_ID)
    claimed: list[Any] = []
    deleted: list[bytes] = []
    for pending, fields in found:
        if fields is None:
            group.acknowledge(pending.id)
            deleted.append(format_id(pending.id))
        else:
            consumer = active_consumer(ctx, args[1], group, args[3])
            claimed.append(_claim(ctx, group, consumer, pending.id, fields, pending, claim))
    if ctx.compat.redis_7_4:
        seen_consumer(ctx, args[1], group, args[3])
    if found or ctx.compat.redis_7_4:
        save_deliveries(ctx, args[1], group, len(found))
    return [format_id(cursor), claimed, deleted]


class _Claim(NamedTuple):
    """How XCLAIM claims entries."""

    delivered_ms: int
    deliveries: int | None
    """RETRYCOUNT"""
    forces: bool
    """FORCE: also entries that are not pending."""
    only_ids: bool
    """JUSTID: return ids only, and do not count a delivery."""
    last_id: bytes
    """LASTID"""


class _PendingOptions(NamedTuple):
    """The filter of XPENDING."""

    idle_ms: int
    start: bytes
    end: bytes
    most: int
    consumer: bytes | None


def _claim(
    ctx: Context,
    group: Group,
    consumer: Consumer,
    entry_id: bytes,
    fields: list[bytes],
    pending: Pending | None,
    claim: _Claim,
) -> Any:
    """Claim one entry, and return what the client gets of it."""
    deliveries = 1 if pending is None else pending.deliveries
    if claim.deliveries is not None:
        deliveries = claim.deliveries
    elif not claim.only_ids:
        deliveries = min(deliveries + 1, INT64_MAX)
    group.assign(entry_id, consumer, claim.delivered_ms, deliveries)
    if claim.only_ids:
        return format_id(entry_id)
    ctx.budget.touch(sum(map(len, fields)))
    return entry_reply((entry_id, fields))


def _is_idle(ctx: Context, pending: Pending, idle_ms_min: int) -> bool:
    """Tell whether an entry was delivered long enough ago, or was released."""
    return idle_ms_min <= 0 or ctx.now_ms - pending.delivered_ms >= idle_ms_min or pending.consumer == NOBODY


def _capped(ctx: Context, stream: Stream, entries_read: int) -> int:
    return min(entries_read, stream.added) if ctx.compat.caps_entries_read else entries_read


def _work_of_removal(group: Group) -> int:
    """Return the work of removing a pending entry."""
    return 1 + TIME_INDEX_ELEMENTS if group.has_time_index else 1


def _summary(ctx: Context, group: Group) -> list[Any]:
    """Return how many entries are pending, the first and the last one, and how many each consumer has."""
    if not group.pending:
        return [0, None, None, NULL_ARRAY]
    ctx.budget.spend(group.consumers)
    first = next(group.pending_entries())
    last = next(group.pending_entries(reverse=True))
    consumers = [
        [consumer.name, b"%d" % consumer.pending] for consumer in group.all_consumers() if consumer.pending
    ]
    return [group.pending, format_id(first.id), format_id(last.id), consumers]


def _existing_stream(ctx: Context, key: bytes) -> Stream:
    stream = find_stream(ctx, key)
    if stream is None:
        raise ReplyError(
            "ERR",
            "The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the "
            "MKSTREAM option to create an empty stream automatically.",
        )
    return stream


def _open_group(ctx: Context, args: Args) -> tuple[Stream, Group]:
    """Return stream and group of an XGROUP command."""
    stream = _existing_stream(ctx, args[2])
    group = stream.group(args[3])
    if group is None:
        raise no_such_group(args[2], args[3])
    return stream, group


def _claimed_group(ctx: Context, args: Args) -> tuple[Stream, Group]:
    """Return stream and group of XNACK, XPENDING, XCLAIM and XAUTOCLAIM."""
    stream = find_stream(ctx, args[1])
    group = None if stream is None else stream.group(args[2])
    if stream is None or group is None:
        text = f"No such key '{quoted(args[1])}' or consumer group '{quoted(args[2])}'"
        raise ReplyError("NOGROUP", text)
    return stream, group


def no_such_group(key: bytes, name: bytes) -> ReplyError:
    """Return the error for a stream without a group of that name."""
    return ReplyError("NOGROUP", f"No such consumer group '{quoted(name)}' for key name '{quoted(key)}'")


def _parse_number(text: bytes, message: str) -> int:
    try:
        return parse_int64(text)
    except ReplyError:
        raise ReplyError("ERR", message) from None


def _parse_group_options(args: Args, *, creates: bool) -> tuple[bool, int]:
    """Read MKSTREAM and ENTRIESREAD of XGROUP CREATE, or ENTRIESREAD of XGROUP SETID."""
    makes_stream = False
    entries_read = UNKNOWN_COUNT
    at = 5
    while at < len(args):
        option = args[at].upper()
        if creates and option == b"MKSTREAM":
            makes_stream = True
            at += 1
        elif option == b"ENTRIESREAD" and at + 1 < len(args):
            entries_read = parse_int64(args[at + 1])
            if entries_read < 0 and entries_read != UNKNOWN_COUNT:
                raise ReplyError("ERR", "value for ENTRIESREAD must be positive or -1")
            at += 2
        else:
            raise wrong_subcommand("XGROUP", args[1])
    return makes_stream, entries_read


def _parse_nack_options(args: Args) -> tuple[list[bytes], int | None, bool]:
    """Read IDS, RETRYCOUNT and FORCE of XNACK, in any order."""
    texts: list[bytes] = []
    deliveries: int | None = None
    forces = False
    at = 4
    while at < len(args):
        option, has_value = args[at].upper(), at + 1 < len(args)
        if option == b"IDS" and has_value:
            count = parse_positive(args[at + 1], "numids must be a positive integer")
            texts = args[at + 2 : at + 2 + count]
            if len(texts) < count:
                raise ReplyError("ERR", "number of IDs doesn't match numids")
            at += 1 + count
        elif option == b"RETRYCOUNT" and has_value:
            at += 1
            deliveries = parse_int64(args[at])
            if deliveries < 0:
                raise ReplyError("ERR", "Invalid RETRYCOUNT value, must be >= 0")
        elif option == b"FORCE":
            forces = True
        else:
            raise ReplyError("ERR", f"Unrecognized XNACK option '{quoted(args[at])}'")
        at += 1
    if not texts:
        raise ReplyError("ERR", "syntax error, expected IDS keyword")
    return list(map(parse_id, texts)), deliveries, forces


def _parse_pending_options(args: Args) -> _PendingOptions | None:
    """Read XPENDING key group [[IDLE idle] start end count [consumer]]; None if there is no range."""
    if len(args) == 3:
        return None
    if not 6 <= len(args) <= 9:
        raise syntax_error()
    at = 3
    idle_ms = 0
    if args[3].upper() == b"IDLE":
        idle_ms = parse_int64(args[4])
        at = 5
        if len(args) < 8:
            raise syntax_error()
    count = max(0, parse_int64(args[at + 2]))
    start, end = parse_start(args[at]), parse_end(args[at + 1])
    return _PendingOptions(idle_ms, start, end, count, args[at + 3] if at + 3 < len(args) else None)


def _parse_claim(ctx: Context, args: Args) -> tuple[list[bytes], _Claim]:
    """Read the ids and options of XCLAIM. The options begin at the first argument that is not an id."""
    ids: list[bytes] = []
    for arg in args[5:]:
        try:
            ids.append(parse_id(arg))
        except ReplyError:
            break
    claim = _Claim(ctx.now_ms, None, forces=False, only_ids=False, last_id=LOWEST_ID)
    at = 5 + len(ids)
    while at < len(args):
        option = args[at].upper()
        if option == b"FORCE":
            claim = claim._replace(forces=True)
        elif option == b"JUSTID":
            claim = claim._replace(only_ids=True)
        elif option in _CLAIM_OPTIONS and at + 1 < len(args):
            at += 1
            claim = _with_option(ctx, claim, option, args[at])
        else:
            raise ReplyError("ERR", f"Unrecognized XCLAIM option '{quoted(args[at])}'")
        at += 1
    if not 0 <= claim.delivered_ms <= ctx.now_ms:
        claim = claim._replace(delivered_ms=ctx.now_ms)
    return ids, claim


_CLAIM_OPTIONS: Final = (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID")


def _with_option(ctx: Context, claim: _Claim, option: bytes, text: bytes) -> _Claim:
    """Apply an option of XCLAIM that has a value."""
    if option == b"LASTID":
        return claim._replace(last_id=parse_id(text))
    number = _parse_number(text, f"Invalid {option.decode('ascii')} option argument for XCLAIM")
    if option == b"RETRYCOUNT":
        return claim._replace(deliveries=None if number < 0 else number)
    return claim._replace(
        delivered_ms=ctx.now_ms - number if option == b"IDLE" else ctx.unix_time.to_log(number)
    )


def _parse_autoclaim_options(args: Args) -> tuple[int, bool]:
    """Read COUNT and JUSTID of XAUTOCLAIM."""
    count, only_ids = _CLAIMED, False
    at = 6
    while at < len(args):
        option = args[at].upper()
        if option == b"COUNT" and at + 1 < len(args):
            at += 1
            count = _parse_number(args[at], "COUNT must be > 0")
            if not 1 <= count <= _COUNT_MAX:
                raise ReplyError("ERR", "COUNT must be > 0")
        elif option == b"JUSTID":
            only_ids = True
        else:
            raise syntax_error()
        at += 1
    return count, only_ids
