"""The payloads of log entries, byte for byte (little-endian).

    BATCH   kind u8 = 1 | session u64 | sequence u64 | form u8 | body
    OPEN    kind u8 = 2 | node id u64 | nonce u64
    TIME    kind u8 = 3 | 0 u64, 1 to compare states, or 2 to abandon a history | 0 u64
            kind u8 = 3 | 3 u64 | 0 u64 | the key of the row at which a comparison continues
    LEVEL   kind u8 = 4 | feature level u64 | 0 u64
    LONG    kind u8 = 5 | as BATCH, with one command (`gate.py`)
    VERDICT kind u8 = 6 | index of the long entry u64 | verdict u64
    OFFSET  kind u8 = 7 | Unix time less the log's time in ms, i64 | 0 u64 (`wall_offset.py`)
    RULING  kind u8 = 8 | index of the suspect u64 | ruling u64 | msgpack `Blame` or nil (`bad_entries/`)
    CODE    kind u8 = 9 | 0 u64 | 0 u64 | what only the state machine reads (`library/code.py`)

Forms of a body:

    ROWS    0    msgpack [commands, databases]
    COLUMNS 1    msgpack [name, [first arguments, second arguments, ...]]: commands of one name, in database 0
    PACKED  + 2  size u32 | one of the two forms, compressed as an LZ4 block
    STAMPED + 4  any of these | msgpack spans (`stamp.py`) | their size u32
    COUNTED + 8  any of these | subscriber counts, which only the state machine reads | their size u32

The header of a batch has session and sequence, so a leader can check them without reading the body.

If a committed payload has an unknown kind or form, the node stops (`UnknownPayload`). A newer version wrote
the payload, and without it this node's state would differ from that of other nodes. To prevent this, a leader
decodes each batch of another node (`parse_foreign`) before it appends the batch.

Limits on disk and network use the compressed size. Limits on the time and memory for applying use `size_of`.
"""

import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Final, TypeAlias

import lz4.block
import msgspec

from respraft.raft.message import KIND_NORMAL, Entry
from respraft.replica.bad_entries.ruling import Blame, Ruling
from respraft.replica.columns import Columns, columns_of
from respraft.replica.stamp import Span
from respraft.replica.state_machine import Command

KIND_BATCH: Final = 1
KIND_OPEN: Final = 2
KIND_TIME: Final = 3
KIND_LEVEL: Final = 4
KIND_LONG: Final = 5
KIND_VERDICT: Final = 6
KIND_OFFSET: Final = 7
KIND_RULING: Final = 8
KIND_CODE: Final = 9

FORM_ROWS: Final = 0
FORM_COLUMNS: Final = 1
FORM_PACKED: Final = 2  # Added to one of the others.
FORM_STAMPED: Final = 4  # So are these.
FORM_COUNTED: Final = 8

CountsFor: TypeAlias = Callable[[Sequence[Command]], bytes]
"""Returns `CommittedBatch.counts` for the writes of a batch. Empty: they need none."""

PACKED_BYTES_MAX: Final = 256 << 20
"""Larger bodies are neither compressed nor decompressed."""

COMMANDS_MAX: Final = (1 << 20) - 1
"""Most commands in one batch. State machines number them with 20 bits (`CommittedBatch.commands`)."""

PACK_SPARES: Final = 8
"""A body is compressed only if this saves at least one of this many bytes."""

PACK_HASTE: Final = 4
"""LZ4's "acceleration". With 4, random data takes a third of the time, and other data is hardly larger."""

_HEADER: Final = struct.Struct("<BQQ")
_OFFSET: Final = struct.Struct("<BqQ")
_BATCH_HEADER: Final = struct.Struct("<BQQB")
_PACKED_HEADER: Final = struct.Struct("<BQQBL")
_BODY_AT: Final = _BATCH_HEADER.size
_PACKED_AT: Final = _PACKED_HEADER.size
_unpack_header: Final = _HEADER.unpack_from
_TRAILER_SIZE_BYTES: Final = 4
_COPIED_BYTES_MAX: Final = 4096  # A copy of so many bytes is cheaper than a view.
FORM_AT: Final = _HEADER.size
"""Position of the form in a payload."""
_encode: Final = msgspec.msgpack.Encoder().encode
_decode_rows: Final = msgspec.msgpack.Decoder(tuple[list[Command], list[int]]).decode
_decode_columns: Final = msgspec.msgpack.Decoder(tuple[bytes, list[list[bytes]]]).decode
_decode_spans: Final = msgspec.msgpack.Decoder(list[Span]).decode
_decode_blame: Final = msgspec.msgpack.Decoder(Blame | None).decode

TIME_PAYLOAD: Final = _HEADER.pack(KIND_TIME, 0, 0)
"""For an entry that only advances the log's time, so that keys expire when no commands come."""


COMPARE_PAYLOAD: Final = _HEADER.pack(KIND_TIME, 1, 0)
"""For an entry after which all nodes compare their states."""

ABANDON_PAYLOAD: Final = _HEADER.pack(KIND_TIME, 2, 0)
"""For an entry that ends an abandoned history (`abandonment.py`)."""

CONTINUE_PREFIX: Final = _HEADER.pack(KIND_TIME, 3, 0)
"""With a key, for an entry after which all nodes compare the next part of their states."""

CODE_PREFIX: Final = _HEADER.pack(KIND_CODE, 0, 0)
"""For an entry that tells a state machine of the library what the code of all members can do."""


def is_comparison(payload: bytes) -> bool:
    """Tell whether all nodes compare a part of their states after this entry."""
    return payload == COMPARE_PAYLOAD or payload.startswith(CONTINUE_PREFIX)


class UnknownPayload(Exception):
    """This version cannot read a payload. If the payload is committed, the node must stop."""


class Body:
    """The encoded commands of a batch. They are encoded once, even if the batch is sent several times."""

    __slots__ = ("_data", "_form", "_size")

    def __init__(
        self,
        commands: Sequence[Command],
        databases: Sequence[int],
        pack_bytes_min: int,
        spans: Sequence[Span] = (),
        counts_for: CountsFor | None = None,
    ) -> None:
        """Encode commands.

        Args:
            commands: The commands in order.
            databases: The database of each command; empty: all are 0.
            pack_bytes_min: Smaller bodies are not compressed.
            spans: Of the commands of proxied connections.
            counts_for: Is called once.
        """
        columns = None if databases else columns_of(commands)
        if columns is not None:
            self._form, self._data = FORM_COLUMNS, _encode((columns.name, columns.arguments))
        else:
            self._form, self._data = FORM_ROWS, _encode((commands, databases))
        self._size = size = len(self._data)
        if pack_bytes_min <= size <= PACKED_BYTES_MAX:
            packed = lz4.block.compress(self._data, mode="fast", acceleration=PACK_HASTE, store_size=False)
            if len(packed) <= size - size // PACK_SPARES:
                self._form, self._data = self._form + FORM_PACKED, packed
        if spans:
            self._append(FORM_STAMPED, _encode(spans))
        if counts_for is not None and (counts := counts_for(commands if columns is None else columns)):
            self._append(FORM_COUNTED, counts)

    def _append(self, form: int, trailer: bytes) -> None:
        self._form += form
        self._data += trailer + len(trailer).to_bytes(_TRAILER_SIZE_BYTES, "little")

    def payload(self, session: int, sequence: int, kind: int = KIND_BATCH) -> bytes:
        """Return the payload of a batch with this body."""
        if self._form & FORM_PACKED:
            return _PACKED_HEADER.pack(kind, session, sequence, self._form, self._size) + self._data
        return _BATCH_HEADER.pack(kind, session, sequence, self._form) + self._data


EMPTY: Final = Body((), (), PACKED_BYTES_MAX)
"""The body of a batch without commands. It takes the place of a batch whose clients have been refused."""


def marked_as_skipped(payload: bytes) -> bytes:
    """Compress a batch that `respraft skip` has emptied. It grows, so `Body` would not have done that.

    All releases read the same commands from the result.
    """
    kind, session, sequence, form = _BATCH_HEADER.unpack_from(payload)
    body = payload[_BODY_AT:]
    packed: bytes = lz4.block.compress(body, store_size=False)
    assert len(packed) > len(body), "an emptied batch is too short to shrink"
    return _PACKED_HEADER.pack(kind, session, sequence, form + FORM_PACKED, len(body)) + packed


def with_commands(payload: bytes, commands: Sequence[Command], databases: Sequence[int]) -> bytes:
    """Return a batch with other commands in the places of its own."""
    kind, session, sequence = read_header(payload)
    body = Body(commands, databases, PACKED_BYTES_MAX, parse_spans(payload), lambda _: parse_counts(payload))
    return body.payload(session, sequence, kind)


def is_skipped(payload: bytes) -> bool:
    """Tell whether a batch is a result of `marked_as_skipped`."""
    return size_of(payload) < len(payload) - _PACKED_AT and payload[FORM_AT] < FORM_STAMPED


def open_payload(node_id: int, nonce: int) -> bytes:
    """Return the payload that opens a session of a node."""
    return _HEADER.pack(KIND_OPEN, node_id, nonce)


def level_payload(level: int) -> bytes:
    """Return the payload that raises the feature level of the cluster (`feature_level.py`)."""
    return _HEADER.pack(KIND_LEVEL, level, 0)


def raised_level(entry: Entry) -> int:
    """Return the feature level to which an entry raises the cluster; 0: it is another entry."""
    return read_header(entry.payload)[1] if kind_of(entry) == KIND_LEVEL else 0


def verdict_payload(index: int, verdict: int) -> bytes:
    """Return the payload that decides the long entry `index`."""
    return _HEADER.pack(KIND_VERDICT, index, verdict)


def ruling_payload(index: int, ruling: Ruling, blame: Blame | None) -> bytes:
    """Return the payload that decides the suspect entry `index`."""
    return _HEADER.pack(KIND_RULING, index, ruling) + _encode(blame)


def parse_ruling(entry: Entry) -> tuple[int, Ruling, Blame | None]:
    """Return what `ruling_payload` got. Raises UnknownPayload."""
    _, index, code = read_header(entry.payload)
    try:
        return index, Ruling(code), _decode_blame(entry.payload[_HEADER.size :])
    except (ValueError, msgspec.DecodeError) as error:
        raise UnknownPayload(f"a ruling is not known to this version of respraft: {error}") from error


def offset_payload(offset_ms: int) -> bytes:
    """Return the payload that sets the offset between the log's time and Unix time."""
    return _OFFSET.pack(KIND_OFFSET, offset_ms, 0)


def newest_offset(entries: Iterable[Entry], before_ms: int) -> int:
    """Return the offset after these entries, if it was `before_ms` in front of them."""
    for entry in entries:
        if kind_of(entry) == KIND_OFFSET:
            before_ms = _OFFSET.unpack(entry.payload)[1]
    return before_ms


def kind_of(entry: Entry) -> int:
    """Return the kind of an entry's payload. 0: it is a configuration, or empty."""
    return entry.payload[0] if entry.kind == KIND_NORMAL and entry.payload else 0


def has_commands(kind: int) -> bool:
    """Tell whether a payload of this kind is a batch: it has a session, a sequence and a body."""
    return kind in (KIND_BATCH, KIND_LONG)


def read_header(payload: bytes) -> tuple[int, int, int]:
    """Return the kind and the two numbers after it: (session, sequence) or (node id, nonce).

    The kind may be unknown to this version.

    Raises:
        UnknownPayload: The payload is too short for a header.
    """
    try:
        header: tuple[int, int, int] = _unpack_header(payload)
    except struct.error as error:
        raise UnknownPayload(f"a payload of {len(payload)} bytes has no header") from error
    return header


def parse_header(payload: bytes) -> tuple[int, int, int]:
    """Return the same as `read_header`, but only for a kind that this version knows.

    Raises:
        UnknownPayload: This version does not know the kind.
    """
    kind, first, second = read_header(payload)
    if not KIND_BATCH <= kind <= KIND_CODE:
        raise UnknownPayload(f"payload kind {kind} is not known to this version of respraft")
    return kind, first, second


def size_of(payload: bytes) -> int:
    """Return the size of a payload before it was compressed."""
    if len(payload) > _PACKED_AT and has_commands(payload[0]) and payload[FORM_AT] & FORM_PACKED:
        size: int = _PACKED_HEADER.unpack_from(payload)[4]
        return size
    return len(payload)


def parse_commands(payload: bytes) -> tuple[Sequence[Command], list[int]]:
    """Return the commands of a batch, and the database of each one (empty: all are 0).

    Raises:
        UnknownPayload: This version cannot read the body.
    """
    try:
        form = payload[FORM_AT]
        if form >= 2 * FORM_COUNTED:
            raise UnknownPayload(f"the form {form} of a batch is not known to this version of respraft")
        if form >= FORM_STAMPED:
            form, payload = form % FORM_STAMPED, payload[: _spans_at(payload)]
        if form < FORM_PACKED:
            return _decode(
                form,
                payload[_BODY_AT:] if len(payload) <= _COPIED_BYTES_MAX else memoryview(payload)[_BODY_AT:],
            )
        return _decode(form - FORM_PACKED, _unpacked(payload))
    except (IndexError, msgspec.DecodeError, lz4.block.LZ4BlockError, struct.error) as error:
        raise UnknownPayload(f"a batch cannot be decoded: {error}") from error


def parse_spans(payload: bytes) -> Sequence[Span]:
    """Return the spans of a batch that `parse_commands` has read. Raises UnknownPayload."""
    if not payload[FORM_AT] & FORM_STAMPED:
        return ()
    try:
        spans: list[Span] = _decode_spans(
            payload[_spans_at(payload) : _counts_at(payload) - _TRAILER_SIZE_BYTES]
        )
    except msgspec.DecodeError as error:
        raise UnknownPayload(f"the stamps of a batch cannot be decoded: {error}") from error
    return spans


def parse_counts(payload: bytes) -> bytes:
    """Return the subscriber counts of a batch that `parse_commands` has read. Empty: it has none."""
    return payload[_counts_at(payload) : -_TRAILER_SIZE_BYTES] if payload[FORM_AT] & FORM_COUNTED else b""


def _counts_at(payload: bytes) -> int:
    return _trailer_at(payload, FORM_COUNTED, len(payload))


def _spans_at(payload: bytes) -> int:
    return _trailer_at(payload, FORM_STAMPED, _counts_at(payload))


def _trailer_at(payload: bytes, form: int, end: int) -> int:
    """Return where the trailer of a form begins, given its end. They are equal if the batch has none."""
    if not payload[FORM_AT] & form:
        return end
    size_at = end - _TRAILER_SIZE_BYTES
    return max(0, size_at - int.from_bytes(payload[size_at:end], "little"))


def parse_foreign(payload: bytes, databases_max: int) -> tuple[Sequence[Command], list[int]]:
    """Return the same as `parse_commands`, but check everything: another node wrote the payload.

    Args:
        payload: What the other node has sent.
        databases_max: The number of databases.

    Raises:
        UnknownPayload: The payload is not a batch, or nodes cannot apply it.
    """
    kind = parse_header(payload)[0]
    if not has_commands(kind):
        raise UnknownPayload("the payload of another node is not a batch")
    commands, databases = parse_commands(payload)
    count = len(commands)
    if kind == KIND_LONG and count != 1:
        raise UnknownPayload(f"a long entry with {count} commands")
    if count > COMMANDS_MAX:
        raise UnknownPayload(f"a batch of {count} commands; the limit is {COMMANDS_MAX}")
    if not isinstance(commands, Columns) and not all(commands):
        raise UnknownPayload("a batch with a command that has no name")
    end = 0
    for start, length, _, stamps in parse_spans(payload):
        if not (end <= start < count and length and stamps):
            raise UnknownPayload("the stamps of a batch do not fit its commands")
        end = start + length
    if databases:
        if len(databases) != count:
            raise UnknownPayload(f"a batch of {count} commands names {len(databases)} databases")
        if min(databases) < 0 or max(databases) >= databases_max:
            raise UnknownPayload(
                f"a batch for databases {min(databases)} to {max(databases)}; there are {databases_max}"
            )
    return commands, databases


def _unpacked(payload: bytes) -> bytes:
    size: int = _PACKED_HEADER.unpack_from(payload)[4]
    if size > PACKED_BYTES_MAX:
        raise UnknownPayload(f"a compressed batch of {size} bytes; the limit is {PACKED_BYTES_MAX}")
    body: bytes = lz4.block.decompress(memoryview(payload)[_PACKED_AT:], uncompressed_size=size)
    if len(body) != size:
        raise UnknownPayload(f"a compressed batch has {len(body)} bytes instead of {size}")
    return body


def _decode(form: int, body: bytes | memoryview) -> tuple[Sequence[Command], list[int]]:
    if form == FORM_ROWS:
        return _decode_rows(body)
    name, arguments = _decode_columns(body)
    if len(set(map(len, arguments))) != 1:
        raise UnknownPayload("the columns of a batch differ in length")
    return Columns(name, arguments), []
