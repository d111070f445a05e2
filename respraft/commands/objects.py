"""Commands that inspect and move values: OBJECT, MEMORY USAGE, DUMP, RESTORE, MOVE and SWAPDB."""

from collections.abc import Iterator
from functools import partial
from typing import Final

from respraft.commands.stream_dump import create_stream, read_stream
from respraft.costs import RESTORED_ELEMENTS, RESTORED_TTL_ELEMENTS
from respraft.engine.arguments import parse_database
from respraft.engine.charges import charged_help, touch_payload
from respraft.engine.context import Context
from respraft.engine.definition import (
    ASKING,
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
from respraft.engine.effects import (
    DATABASE_CHANGED,
    GENERIC_EVENT,
)
from respraft.engine.numbers import parse_int32, parse_int64
from respraft.keyspace.hashes import Hash
from respraft.keyspace.lists import List
from respraft.keyspace.member_rows import LISTPACK_MAX
from respraft.keyspace.packed_scores import SCORE_BYTES, decode_score, encode_score
from respraft.keyspace.record import (
    DATABASES,
    HASH,
    LIST,
    NEVER,
    NO_EXPIRE_TIME,
    SET,
    SORTED_SET,
    STREAM,
    STRING,
    Record,
)
from respraft.keyspace.rows import ROW_OVERHEAD_BYTES
from respraft.keyspace.sets import Set
from respraft.keyspace.sorted_sets import SortedSet
from respraft.keyspace.strings import length_of
from respraft.rdb.dump import seal, unseal, version_of
from respraft.rdb.primitives import BadValue, ForeignValue, as_integer
from respraft.rdb.streams import StreamValue, encode_stream, reduce_stream
from respraft.rdb.values import (
    Form,
    Value,
    decode_value,
    encode_hash,
    encode_list,
    encode_packed_fields,
    encode_set,
    encode_sorted_set,
    encode_text,
    hash_parts,
    version_for,
)
from respraft.rdb.values import Kind as ValueKind
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_8, is_known, is_valkey
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import OK, Reply, SimpleString

EMBEDDED_BYTES_MAX: Final = 44
"""The longest string that Redis reports as `embstr`."""

_CLASSES: Final[dict[int, type[Hash] | type[Set] | type[SortedSet]]] = {
    HASH: Hash,
    SET: Set,
    SORTED_SET: SortedSet,
}

_WRONG_FOOTER: Final = "DUMP payload version or checksum are wrong"

_HELP: Final = (
    "ENCODING <key>",
    "    Return the kind of internal representation used in order to store the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the access frequency index of the <key>. The returned integer is",
    "    proportional to the logarithm of the recent access frequency of the key.",
    "IDLETIME <key>",
    "    Return the idle time of the <key>, that is the approximated number of",
    "    seconds elapsed since the last access to the key.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
)


@command("OBJECT|ENCODING", arity=3, flags=READONLY, keys=SECOND, differs=True)
def encoding(ctx: Context, args: Args) -> bytes | None:
    """Return the encoding that Redis would use. For a string it depends on the value alone."""
    record = ctx.find(args[2])
    if record is None:
        return None
    if record.type == STREAM:
        return b"stream"
    if record.type == LIST:  # Opening it is a charge.
        return ctx.open(List, args[2]).encoding if ctx.compat.listpacks else b"quicklist"
    if record.type != STRING:
        return ctx.open(_CLASSES[record.type], args[2]).encoding
    if as_integer(record.value) is not None and not record.reference:
        return b"int"
    return b"embstr" if length_of(record) <= EMBEDDED_BYTES_MAX else b"raw"


@command("OBJECT|REFCOUNT", arity=3, flags=READONLY, keys=SECOND, differs=True)
def refcount(ctx: Context, args: Args) -> int | None:
    """Return 1 for every existing key."""
    return 1 if ctx.exists(args[2]) else None


@command("OBJECT|IDLETIME", arity=3, flags=READONLY, keys=SECOND, differs=True)
def idletime(ctx: Context, args: Args) -> int | None:
    """Return 0 for every existing key, because keys have no access time."""
    return 0 if ctx.exists(args[2]) else None


@command("OBJECT|FREQ", arity=3, flags=READONLY, keys=SECOND, differs=True)
def freq(ctx: Context, args: Args) -> None:
    """Fail for every existing key, as in Redis without an LFU policy."""
    if ctx.exists(args[2]):
        raise ReplyError(
            "ERR",
            "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when "
            "switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )


@command("OBJECT|HELP", arity=2, flags=LOADING | STALE, kind=Kind.READ)
def object_help(ctx: Context, _args: Args) -> Reply:
    """Return help."""
    return charged_help(ctx, "OBJECT", _HELP)


@command("MEMORY|USAGE", arity=-3, flags=READONLY, keys=SECOND, differs=True)
def usage(ctx: Context, args: Args) -> int | None:
    """Estimate the memory that a key would take if all of it were cached. SAMPLES is ignored."""
    if len(args) not in (3, 5) or (len(args) == 5 and args[3].upper() != b"SAMPLES"):
        raise syntax_error()
    if len(args) == 5 and parse_int64(args[4]) < 0:
        raise syntax_error()
    record = ctx.find(args[2])
    if record is None:
        return None
    size = ROW_OVERHEAD_BYTES + len(args[2])
    if record.type == STRING:
        return size + length_of(record)
    size += len(record.value)
    if not record.reference:
        return size
    if record.type in (HASH, SET, SORTED_SET):  # One row for each element.
        opened = ctx.open(_CLASSES[record.type], args[2])
        return size + opened.size + ROW_OVERHEAD_BYTES * len(opened)
    number = int.from_bytes(record.reference[1:], "big")
    maps = [ctx.data.rows(number)]
    if record.type == STREAM and ctx.compat.weighs_groups:
        maps.append(ctx.data.orders(number))
    for rows in maps:
        for row, value in rows.items(held=False):
            ctx.budget.spend(1)
            size += ROW_OVERHEAD_BYTES + len(row) + len(value)
    return size


@command("MOVE", arity=3, flags=WRITE | FAST, keys=FIRST)
def move(ctx: Context, args: Args) -> int:
    """Move a key to another database, unless it has a key of that name."""
    key, database = args[1], parse_database(args[2])
    if database == ctx.database:
        raise ReplyError("ERR", "source and destination objects are the same")
    if not ctx.exists(key) or ctx.exists_in(database, key):
        return 0
    ctx.copy(key, key, target_database=database)
    ctx.delete(key)
    ctx.notify(GENERIC_EVENT, "move_from", key)
    ctx.notify(GENERIC_EVENT, "move_to", key, database=database)
    return 1


@command("SWAPDB", arity=3, flags=WRITE | FAST)
def swapdb(ctx: Context, args: Args) -> SimpleString:
    """Exchange two databases."""
    numbers = []
    for arg, place in zip(args[1:], ("first", "second"), strict=True):
        try:
            numbers.append(parse_int32(arg))
        except ReplyError:
            raise ReplyError("ERR", f"invalid {place} DB index") from None
    if not all(0 <= number < DATABASES for number in numbers):
        raise ReplyError("ERR", "DB index is out of range")
    ctx.swap(*numbers)
    for number in numbers:
        ctx.notify(DATABASE_CHANGED, "swapdb", b"", database=number)
    return OK


@command("DUMP", arity=2, flags=READONLY | RETURNS_DATA, keys=FIRST, differs=True)
def dump(ctx: Context, args: Args) -> bytes | None:
    """Return the value for RESTORE, in the oldest format of Redis that holds it: 7.0 for most values."""
    record = ctx.find(args[1])
    if record is None:
        return None
    value = encode_value(ctx, args[1], record, REDIS_8_8 if ctx.compat.newer_payloads else REDIS_7_0)
    return seal(value, version_for(value))


@command("RESTORE", arity=-4, flags=WRITE | DENY_OOM | RETURNS_DATA, keys=FIRST, differs=True)
@command("RESTORE-ASKING", arity=-4, flags=WRITE | DENY_OOM | ASKING | RETURNS_DATA, keys=FIRST, differs=True)
def restore(ctx: Context, args: Args) -> SimpleString:
    """Create a key from the reply of DUMP, of Redis up to 8.8 or Valkey up to 9.1. IDLETIME and FREQ are
    ignored."""
    key = args[1]
    replaces, absolute = _parse_restore_options(args[4:])
    if not replaces and ctx.exists(key):
        raise ReplyError("BUSYKEY", "Target key name already exists.")
    expire_at = parse_int64(args[2])
    if expire_at < 0:
        raise ReplyError("ERR", "Invalid TTL value, must be >= 0")
    work_before = ctx.budget.work_used
    value = _decode_payload(ctx, args[3])
    deleted = ctx.delete(key)
    if expire_at:
        expire_at = ctx.unix_time.to_log(expire_at) if absolute else expire_at + ctx.now_ms
    if (expire_at and ctx.has_passed(expire_at)) or _has_lost_all_fields(ctx, value):
        if deleted:
            ctx.notify(GENERIC_EVENT, "del", key)
        return OK
    if isinstance(value, StreamValue):
        create_stream(ctx, key, value)
    else:
        _create(ctx, key, value, args[3][0])
    if expire_at != NO_EXPIRE_TIME:
        ctx.set_expiry(key, expire_at)
    # An element costs more than in other commands. A large value can be restored nevertheless, but a script
    # or a transaction can do little more then.
    ctx.budget.spend(RESTORED_ELEMENTS * (ctx.budget.work_used - work_before), done=True)
    ctx.notify(GENERIC_EVENT, "restore", key)
    return OK


def _decode_payload(ctx: Context, payload: bytes) -> Value | StreamValue:
    try:
        data = unseal(payload, any_version=ctx.compat.newer_payloads)
    except BadValue:
        raise ReplyError("ERR", _WRONG_FOOTER) from None
    version = version_of(payload)
    try:
        return decode_value(
            data, ctx.budget.spend, partial(touch_payload, ctx), version, takes_wrapped=ctx.compat.redis_7_4
        )
    except ForeignValue as error:
        raise ReplyError("ERR", f"Bad data format: respraft cannot store this {error}") from None
    except BadValue:
        raise ReplyError("ERR", "Bad data format" if is_known(version) else _WRONG_FOOTER) from None


def _has_lost_all_fields(ctx: Context, value: Value | StreamValue) -> bool:
    """Tell whether a value is a hash whose fields have all expired."""
    if isinstance(value, StreamValue) or not value.expire_times or not all(value.expire_times):
        return False
    return ctx.has_passed(ctx.unix_time.to_log(max(value.expire_times)))


def _parse_restore_options(args: list[bytes]) -> tuple[bool, bool]:
    """Return whether REPLACE and ABSTTL are given."""
    replaces = absolute = False
    at = 0
    while at < len(args):
        arg = args[at].upper()
        if arg == b"REPLACE":
            replaces = True
        elif arg == b"ABSTTL":
            absolute = True
        elif arg in (b"IDLETIME", b"FREQ") and at + 1 < len(args):
            at += 1
            most = 255 if arg == b"FREQ" else None
            number = parse_int64(args[at])
            if number < 0 or (most is not None and number > most):
                name = (
                    "IDLETIME value, must be >= 0" if most is None else "FREQ value, must be >= 0 and <= 255"
                )
                raise ReplyError("ERR", f"Invalid {name}")
        else:
            raise syntax_error()
        at += 1
    return replaces, absolute


def encode_value(ctx: Context, key: bytes, record: Record, version: int) -> bytes:
    """Return the value of a key, without what an RDB version cannot hold. `record` is that of the key."""
    match record.type:
        case kind if kind == STRING:
            return encode_text(ctx.get_string(key) or b"")
        case kind if kind == LIST:
            elements = ctx.open(List, key)
            ctx.budget.spend(len(elements))
            return encode_list(elements.elements(), ctx.data.settings.list_max_listpack_size)
        case kind if kind == SET:
            members = ctx.open(Set, key)
            ctx.budget.spend(len(members))
            return encode_set(list(members.members()), integers=members.encoding == b"intset")
        case kind if kind == HASH:
            fields = ctx.open(Hash, key)
            ctx.budget.spend(len(fields))
            if fields.first_expiry != NEVER and version >= REDIS_7_4:
                ctx.budget.spend(len(fields))
                return b"".join(parts_with_ttls(ctx, fields, version))
            packed = fields.encoding != b"hashtable" and fields.first_expiry == NEVER
            return encode_hash(list(fields.items()), packed=packed)
        case kind if kind == STREAM:
            return encode_stream(reduce_stream(read_stream(ctx, key), version))
    ordered = ctx.open(SortedSet, key)
    ctx.budget.spend(len(ordered))
    entries = [(entry[SCORE_BYTES:], decode_score(entry)) for entry in ordered.entries()]
    return encode_sorted_set(entries, packed=ordered.encoding == b"listpack", shortest=ctx.compat.redis_7_4)


def parts_with_ttls(ctx: Context, fields: Hash, version: int) -> Iterator[bytes]:
    """Yield the parts of a hash in which some field has a TTL."""
    unix_ms = ctx.unix_time.from_log
    timed = ((field, value, unix_ms(fields.expire_at(field))) for field, value in fields.items())
    if fields.encoding == b"listpackex" and len(fields) <= LISTPACK_MAX and not is_valkey(version):
        return iter([encode_packed_fields(timed)])
    return hash_parts(timed, len(fields), unix_ms(fields.first_expiry), version)


def _fill_with_ttls(ctx: Context, new_hash: Hash, value: Value) -> None:
    """Give a new hash the fields that have not expired."""
    fields: dict[bytes, bytes] = {}
    expiries: dict[bytes, int] = {}
    for field, content, unix_ms in zip(
        value.elements[::2], value.elements[1::2], value.expire_times, strict=True
    ):
        expire_at = ctx.unix_time.to_log(unix_ms)
        if not ctx.has_passed(expire_at):
            expiries[field] = expire_at
        if not ctx.has_passed(expire_at) or not unix_ms:
            fields[field] = content
    ctx.budget.spend(RESTORED_TTL_ELEMENTS * len(expiries))
    new_hash.fill_with_ttls(fields, expiries)


def _create(ctx: Context, key: bytes, value: Value, form: int) -> None:
    elements = list(value.elements)
    match value.kind:
        case ValueKind.STRING:
            ctx.set_string(key, elements[0])
        case ValueKind.LIST:
            new_list = ctx.open(List, key)
            new_list.fill(elements)
            ctx.save(key, new_list)
        case ValueKind.SET:
            new_set = ctx.open(Set, key)
            if ctx.compat.changes_in_bulk:
                new_set.fill(elements, b"listpack" if form == Form.SET_LISTPACK else b"intset")
            else:
                for member in elements:
                    new_set.add(member)
            ctx.save(key, new_set)
        case ValueKind.HASH:
            new_hash = ctx.open(Hash, key)
            if value.expire_times:
                _fill_with_ttls(ctx, new_hash, value)
            elif ctx.compat.changes_in_bulk:
                new_hash.fill(elements)
            else:
                for name, content in zip(elements[::2], elements[1::2], strict=True):
                    new_hash.put(name, content)
            ctx.save(key, new_hash)
        case ValueKind.SORTED_SET:
            new_sorted_set = ctx.open(SortedSet, key)
            new_sorted_set.fill(
                [encode_score(score) + member for member, score in zip(elements, value.scores, strict=True)]
            )
            ctx.save(key, new_sorted_set)
