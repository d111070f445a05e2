"""XCFGSET and XIDMPRECORD: the idempotent producers of a stream. XADD IDMP is in `streams.py`."""

from typing import Final

from respraft.commands.stream_ids import MILLISECONDS_BYTES, parse_id
from respraft.commands.streams import existing_stream
from respraft.costs import FORGOTTEN_IID_ELEMENTS, IID_ELEMENTS
from respraft.engine.catalog.definition import DENY_OOM, FAST, FIRST, WRITE, Args, command
from respraft.engine.charges import spend_on_nodes
from respraft.engine.context import Context
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.types.stream_producers import Producers
from respraft.keyspace.types.streams import Stream
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import OK, SimpleString

DURATION_MAX_S: Final = 86_400
IIDS_MAX: Final = 10_000
"""The highest IDMP-MAXSIZE."""

_DURATION: Final = b"IDMP-DURATION"
_SIZE: Final = b"IDMP-MAXSIZE"
_RANGES: Final = {_DURATION: (DURATION_MAX_S, "seconds"), _SIZE: (IIDS_MAX, "entries")}


@command("XCFGSET", arity=-2, flags=WRITE | FAST, keys=FIRST, level=3, work=12)
def xcfgset(ctx: Context, args: Args) -> SimpleString:
    """Set for how long XADD IDMP remembers ids, and how many of each producer. A change forgets them all."""
    stream = existing_stream(ctx, args[1])
    given = _parse_settings(args)
    producers = _open_producers(ctx, args[1], stream)
    settings = given.get(_DURATION, producers.duration_s), given.get(_SIZE, producers.size_max)
    if settings != (producers.duration_s, producers.size_max):
        ctx.budget.spend(FORGOTTEN_IID_ELEMENTS * producers.iids)
        producers.configure(*settings)
    producers.save()
    return OK


@command("XIDMPRECORD", arity=5, flags=WRITE | DENY_OOM | FAST, keys=FIRST, level=3, work=12)
def xidmprecord(ctx: Context, args: Args) -> SimpleString:
    """Give an entry an idempotent id, as if XADD IDMP had added it. AOF files of Redis have this command."""
    key, producer, iid, entry_id = args[1], args[2], args[3], parse_id(args[4])
    if not producer or not iid:
        raise ReplyError("ERR", f"{'idempotent' if producer else 'producer'} ID must be non-empty")
    stream = existing_stream(ctx, key)
    spend_on_nodes(ctx, stream, 1)
    if stream.get(entry_id) is None:
        raise ReplyError("ERR", "No such message in stream")
    producers = _open_producers(ctx, key, stream)
    known = producers.find(producer, iid, ctx.now_ms)
    if known is None:
        ctx.budget.spend(IID_ELEMENTS)
        producers.remember(producer, iid, entry_id, time_of(ctx, entry_id), ctx.now_ms)
        producers.save()
    elif known != entry_id:
        raise ReplyError("ERR", "IID already exists for this producer with a different stream ID")
    return OK


def time_of(ctx: Context, entry_id: bytes) -> int:
    """Return the log's time at which an entry was added, as far as its id tells. It is not after now."""
    return min(ctx.unix_time.to_log(int.from_bytes(entry_id[:MILLISECONDS_BYTES], "big")), ctx.now_ms)


def _open_producers(ctx: Context, key: bytes, stream: Stream) -> Producers:
    """Return the producers. The key changes only if they are the first rows of its stream."""
    had_rows = bool(stream.collection)
    producers = stream.open_producers()
    if not had_rows:
        ctx.save(key, stream)
    return producers


def _parse_settings(args: Args) -> dict[bytes, int]:
    given: dict[bytes, int] = {}
    for at in range(2, len(args), 2):
        option = args[at].upper()
        if option not in _RANGES or at + 1 == len(args):
            raise syntax_error()
        name, (most, unit) = option.decode("ascii"), _RANGES[option]
        if option in given:
            raise ReplyError("ERR", f"{name} specified multiple times")
        given[option] = parse_int64(args[at + 1])
        if not 1 <= given[option] <= most:
            raise ReplyError("ERR", f"{name} must be between 1 and {most} {unit}")
    if not given:
        raise ReplyError("ERR", "At least one parameter must be specified")
    return given
