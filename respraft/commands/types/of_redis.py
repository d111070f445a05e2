"""The data types of Redis 7.4."""

from collections.abc import Callable, Container, Iterable, Iterator
from functools import partial
from itertools import chain
from typing import ClassVar, Final

from respraft.byte_strings import uint64_at
from respraft.commands.types.data_type import DataType
from respraft.commands.types.stream_dump import create_stream, describe_stream, read_stream
from respraft.costs import RESTORED_TTL_ELEMENTS, SAMPLED_BYTES_PER_ELEMENT
from respraft.engine.context import Context
from respraft.engine.effects import (
    HASH_EVENT,
    LIST_EVENT,
    SET_EVENT,
    SORTED_SET_EVENT,
    STREAM_EVENT,
    STRING_EVENT,
)
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES, Rows
from respraft.keyspace.rows.record import HASH, LIST, NEVER, SET, SORTED_SET, STREAM, STRING, Record
from respraft.keyspace.types.hashes import Hash
from respraft.keyspace.types.lists import List
from respraft.keyspace.types.member_rows import LISTPACK_MAX
from respraft.keyspace.types.packed_scores import SCORE_BYTES, decode_score, encode_score
from respraft.keyspace.types.sets import Set
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.keyspace.types.streams import Stream
from respraft.keyspace.types.strings import length_of, read
from respraft.rdb import streams, values
from respraft.rdb.listpack import BEFORE_LEVEL_7, NARROW, WIDE, has_disputed
from respraft.rdb.primitives import as_integer, encode_length, encode_string
from respraft.rdb.values import KINDS, Form, Kind, Value
from respraft.rdb.versions import REDIS_7_0, REDIS_7_4, REDIS_8_6, REDIS_8_8, VALKEY_9, holds, is_valkey

EMBEDDED_BYTES_MAX: Final = 44
"""The longest string that Redis reports as `embstr`."""

WHOLE_MAX: Final = 10_000
WHOLE_BYTES_MAX: Final = 4 << 20
"""An export encodes a value at once up to so many elements and bytes, and a larger one in parts."""

_STREAM_VERSIONS: Final = {streams.FORM_8_6: REDIS_8_6, streams.FORM_8_8: REDIS_8_8}


def _forms(kind: Kind) -> set[int]:
    return {form for form in KINDS if KINDS[form] is kind}


def _in_parts[E](
    form: int, count: int, elements: Iterable[E], encode: Callable[[E], bytes]
) -> Iterator[bytes]:
    yield bytes((form,)) + encode_length(count)
    for element in elements:
        yield encode(element)


def _is_large(found: Hash | List | Set | SortedSet) -> bool:
    return found.collection != 0 and (len(found) > WHOLE_MAX or found.size > WHOLE_BYTES_MAX)


def _number(record: Record) -> int:
    """Return the number of a collection's rows, or 0."""
    return uint64_at(record.reference, 1) if len(record.reference) else 0


def _spend_on_sample(ctx: Context, size: int) -> None:
    ctx.budget.spend(1 + (size // SAMPLED_BYTES_PER_ELEMENT if ctx.budget.is_first_try else 0))


def _encode_pair(pair: tuple[bytes, bytes]) -> bytes:
    return encode_string(pair[0]) + encode_string(pair[1])


def _encode_scored(entry: bytes) -> bytes:
    return encode_string(entry[SCORE_BYTES:]) + values.encode_score(decode_score(entry))


class StringType(DataType):
    number: ClassVar[int] = STRING
    name: ClassVar[str] = "string"
    forms: ClassVar[Container[int]] = _forms(Kind.STRING)
    letter: ClassVar[str] = "$"
    event: ClassVar[int] = STRING_EVENT

    def encoding(self, ctx: Context, key: bytes, record: Record) -> bytes:
        if as_integer(record.value) is not None and not record.reference:
            return b"int"
        return b"embstr" if length_of(record) <= EMBEDDED_BYTES_MAX else b"raw"

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        return length_of(record)

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return values.encode_text(ctx.get_string(key) or b"")

    def restore(self, ctx: Context, key: bytes, value: Value, form: int) -> None:
        ctx.set_string(key, value.elements[0])

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        if (length := length_of(record)) <= WHOLE_BYTES_MAX:
            return [values.encode_text(read(ctx.data, record))]
        return self._parts(ctx, key, length)

    def _parts(self, ctx: Context, key: bytes, length: int) -> Iterator[bytes]:
        yield bytes((Form.STRING,)) + encode_length(length)
        written = 0
        for offset, part in chain(ctx.string_parts(key, 0, length), [(length, b"")]):
            for start in range(written, offset, WHOLE_BYTES_MAX):
                yield bytes(min(WHOLE_BYTES_MAX, offset - start))
            yield part
            written = offset + len(part)


class ListType(DataType):
    number: ClassVar[int] = LIST
    name: ClassVar[str] = "list"
    forms: ClassVar[Container[int]] = _forms(Kind.LIST)
    letter: ClassVar[str] = "l"
    event: ClassVar[int] = LIST_EVENT

    def encoding(self, ctx: Context, key: bytes, record: Record) -> bytes:
        return ctx.open(List, key).encoding if ctx.compat.listpacks else b"quicklist"  # Opening is a charge.

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        if not (record.reference and ctx.compat.samples_memory):
            return super().size(ctx, key, record, samples)
        return len(record.value) + List(ctx.data, _number(record), record.value).memory_of_chunks()

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return self._whole(ctx, ctx.open(List, key), portable=ctx.compat.portable_listpacks)

    def _whole(self, ctx: Context, found: List, *, portable: bool = True) -> bytes:
        ctx.budget.spend(len(found))
        elements = list(found.elements())
        if portable and has_disputed(elements):
            return b"".join(_in_parts(Form.LIST, len(elements), elements, encode_string))
        return values.encode_list(elements, ctx.data.settings.list_max_listpack_size)

    def restore(self, ctx: Context, key: bytes, value: Value, form: int) -> None:
        new = ctx.open(List, key)
        new.fill(value.elements)
        ctx.save(key, new)

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        if _is_large(found := List(ctx.data, _number(record), record.value)):
            return _in_parts(Form.LIST, len(found), found.elements(), encode_string)
        return [self._whole(ctx, found)]


class _MembersType(DataType):
    """A large value has one row for each element."""

    collection: ClassVar[type[Hash] | type[Set] | type[SortedSet]]

    def encoding(self, ctx: Context, key: bytes, record: Record) -> bytes:
        return ctx.open(self.collection, key).encoding

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        if not record.reference:
            return len(record.value)
        found = ctx.open(self.collection, key)
        return len(record.value) + found.size + ROW_OVERHEAD_BYTES * len(found)


class SetType(_MembersType):
    number: ClassVar[int] = SET
    name: ClassVar[str] = "set"
    forms: ClassVar[Container[int]] = _forms(Kind.SET)
    letter: ClassVar[str] = "s"
    event: ClassVar[int] = SET_EVENT
    collection: ClassVar[type[Set]] = Set

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return self._whole(ctx, ctx.open(Set, key))

    def _whole(self, ctx: Context, found: Set) -> bytes:
        ctx.budget.spend(len(found))
        return values.encode_set(list(found.members()), integers=found.encoding == b"intset")

    def restore(self, ctx: Context, key: bytes, value: Value, form: int) -> None:
        new = ctx.open(Set, key)
        if ctx.compat.changes_in_bulk:
            new.fill(value.elements, b"listpack" if form == Form.SET_LISTPACK else b"intset")
        else:
            for member in value.elements:
                new.add(member)
        ctx.save(key, new)

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        if _is_large(found := Set(ctx.data, _number(record), record.value)):
            return _in_parts(Form.SET, len(found), found.members(), encode_string)
        return [self._whole(ctx, found)]


class HashType(_MembersType):
    number: ClassVar[int] = HASH
    name: ClassVar[str] = "hash"
    forms: ClassVar[Container[int]] = _forms(Kind.HASH)
    letter: ClassVar[str] = "h"
    event: ClassVar[int] = HASH_EVENT
    collection: ClassVar[type[Hash]] = Hash

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return self._whole(ctx, ctx.open(Hash, key), version, portable=ctx.compat.portable_listpacks)

    def _whole(self, ctx: Context, found: Hash, version: int, *, portable: bool = True) -> bytes:
        ctx.budget.spend(len(found))
        if found.first_expiry != NEVER and version >= REDIS_7_4:
            ctx.budget.spend(len(found))
            return b"".join(self._with_ttls(ctx, found, version, portable=portable))
        packed = found.encoding != b"hashtable" and found.first_expiry == NEVER
        flat = found.flat()
        return values.encode_fields(flat, packed=packed and not (portable and has_disputed(flat)))

    def _with_ttls(
        self, ctx: Context, found: Hash, version: int, *, portable: bool = True
    ) -> Iterator[bytes]:
        timed: Iterable[values.Field] = self._timed(ctx, found, found.items())
        if found.encoding == b"listpackex" and len(found) <= LISTPACK_MAX and not is_valkey(version):
            timed = list(timed)
            if not (portable and has_disputed([part for each in timed for part in (each[0], each[1])])):
                return iter([values.encode_packed_fields(timed)])
        return values.hash_parts(timed, len(found), ctx.unix_time.from_log(found.first_expiry), version)

    def _timed(
        self, ctx: Context, found: Hash, items: Iterable[tuple[bytes, bytes]]
    ) -> Iterator[values.Field]:
        for field, value in items:
            yield field, value, ctx.unix_time.from_log(found.expire_at(field))

    def has_expired(self, ctx: Context, value: Value) -> bool:
        times = value.expire_times
        return bool(times) and all(times) and ctx.has_passed(ctx.unix_time.to_log(max(times)))

    def restore(self, ctx: Context, key: bytes, value: Value, form: int) -> None:
        new, flat = ctx.open(Hash, key), value.elements
        if value.expire_times:
            fields: dict[bytes, bytes] = {}
            expiries: dict[bytes, int] = {}
            for field, content, unix_ms in zip(flat[::2], flat[1::2], value.expire_times, strict=True):
                expire_at = ctx.unix_time.to_log(unix_ms)
                if not ctx.has_passed(expire_at):
                    expiries[field] = expire_at
                if not ctx.has_passed(expire_at) or not unix_ms:
                    fields[field] = content
            ctx.budget.spend(RESTORED_TTL_ELEMENTS * len(expiries))
            new.fill_with_ttls(fields, expiries)
        elif ctx.compat.changes_in_bulk:
            new.fill(flat)
        else:
            for field, content in zip(flat[::2], flat[1::2], strict=True):
                new.put(field, content)
        ctx.save(key, new)

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        found = self._of_record(ctx, record)
        if version >= REDIS_7_4 and found.first_expiry != NEVER:
            return self._with_ttls(ctx, found, version)
        if _is_large(found):
            return _in_parts(Form.HASH, len(found), found.items(), _encode_pair)
        return [self._whole(ctx, found, version)]

    def _of_record(self, ctx: Context, record: Record) -> Hash:
        found = Hash(ctx.data, _number(record), record.value)
        found.hide(ctx.now_ms)
        return found

    def exported_as(self, ctx: Context, record: Record, newest: int) -> tuple[int, bool]:
        has_ttls = self._of_record(ctx, record).first_expiry != NEVER
        if not has_ttls or newest < REDIS_7_4:
            return REDIS_7_0, has_ttls
        return VALKEY_9 if is_valkey(newest) else REDIS_7_4, False


class SortedSetType(_MembersType):
    number: ClassVar[int] = SORTED_SET
    name: ClassVar[str] = "zset"
    forms: ClassVar[Container[int]] = _forms(Kind.SORTED_SET)
    letter: ClassVar[str] = "z"
    event: ClassVar[int] = SORTED_SET_EVENT
    collection: ClassVar[type[SortedSet]] = SortedSet

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        return self._whole(ctx, ctx.open(SortedSet, key), portable=ctx.compat.portable_listpacks)

    def _whole(self, ctx: Context, found: SortedSet, *, portable: bool = True) -> bytes:
        ctx.budget.spend(len(found))
        entries = [(entry[SCORE_BYTES:], decode_score(entry)) for entry in found.entries()]
        packed = found.encoding == b"listpack" and not (
            portable and has_disputed([name for name, _ in entries])
        )
        return values.encode_sorted_set(entries, packed=packed, shortest=ctx.compat.redis_7_4)

    def restore(self, ctx: Context, key: bytes, value: Value, form: int) -> None:
        new = ctx.open(SortedSet, key)
        new.fill([encode_score(value.scores[at]) + name for at, name in enumerate(value.elements)])
        ctx.save(key, new)

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        if _is_large(found := SortedSet(ctx.data, _number(record), record.value)):
            return _in_parts(Form.SORTED_SET, len(found), found.entries(), _encode_scored)
        return [self._whole(ctx, found)]


class StreamType(DataType):
    number: ClassVar[int] = STREAM
    name: ClassVar[str] = "stream"
    forms: ClassVar[Container[int]] = streams.FORMS
    letter: ClassVar[str] = "t"
    event: ClassVar[int] = STREAM_EVENT

    def __init__(self, wide_max: int = WIDE) -> None:
        """A stream has no form without listpacks. So an export makes an instance with its back-lengths."""
        self._wide_max = wide_max
        self.disputed_key: bytes | None = None
        """An exported stream for which they matter."""

    def encoding(self, ctx: Context, key: bytes, record: Record) -> bytes:
        return b"stream"

    def size(self, ctx: Context, key: bytes, record: Record, samples: int) -> int:
        if not (record.reference and ctx.compat.samples_memory):
            return super().size(ctx, key, record, samples)
        found = Stream(ctx.data, _number(record), record.value)
        return len(record.value) + found.memory_of_rows(samples, partial(_spend_on_sample, ctx))

    def _maps(self, ctx: Context, collection: int) -> list[Rows]:
        return [
            ctx.data.rows(collection),
            *([ctx.data.orders(collection)] if ctx.compat.weighs_groups else []),
        ]

    def dump(self, ctx: Context, key: bytes, version: int) -> bytes:
        stream = streams.reduce_stream(read_stream(ctx, key), version)
        wide_max = NARROW if streams.form_of_stream(stream) == streams.FORM_8_8 else WIDE
        return streams.encode_stream(
            stream, wide_max=wide_max if ctx.compat.portable_listpacks else BEFORE_LEVEL_7
        )

    def restore(self, ctx: Context, key: bytes, value: streams.StreamValue, form: int) -> None:
        create_stream(ctx, key, value)

    def export(self, ctx: Context, key: bytes, record: Record, version: int) -> Iterable[bytes]:
        found = Stream(ctx.data, _number(record), record.value)
        nodes = self._nodes(key, found)
        rest = streams.reduce_stream(describe_stream(ctx, found, []), version)
        return streams.stream_parts(
            rest, found.nodes, nodes, keeps_active=version > REDIS_7_0, wide_max=self._wide_max
        )

    def _nodes(self, key: bytes, found: Stream) -> Iterator[streams.StreamNode]:
        for run in found.runs():
            node = streams.StreamNode(*run)
            if has_disputed(node.names) or any(has_disputed(fields) for _, fields in node.entries):
                self.disputed_key = key
            yield node

    def exported_as(self, ctx: Context, record: Record, newest: int) -> tuple[int, bool]:
        if not record.reference:  # Groups and producers have rows.
            return REDIS_7_0, False
        whole = describe_stream(ctx, Stream(ctx.data, _number(record), record.value), [])
        kept = streams.form_of_stream(streams.reduce_stream(whole, newest))
        loses = not holds(newest, _STREAM_VERSIONS.get(streams.form_of_stream(whole), 0))
        return _STREAM_VERSIONS.get(kept, REDIS_7_0), loses
