"""How the Raft log is stored as records in a RocksDB database, and how a stored log is checked.

    key                            value
    "e" | group u32 | index u64    crc32 u32 | crc32 of the previous record u32 | MessagePack of the Entry
    "h" | group u32                the fields of `Head` as u64 | crc32 u32
    "i"                            MessagePack of FORMAT and the fields of `NodeIdentity` | crc32 u32
    "w"                            write counter u64 | crc32 u32

If the payload of an entry is in a payload file (`log_payloads.py`), its `PayloadLocation` stands before the
MessagePack, whose payload is empty:

    0xC1 | number of the file u64 | offset u64 | size u64 | crc32 of the payload u32

Numbers are big-endian, so that keys sort by index. The group is always 0: there is one Raft group in a
process. The write counter counts the writes to the database.

Heads sort after entries on purpose. Each file of RocksDB then covers the keys from its first entry to the
head, and overlaps only the newest of the older files. Otherwise it would overlap all of them, and a
compaction would rewrite them all.

Each record names the checksum of the previous one. This reveals a lost or outdated range of records, even
where indexes and terms still fit. Nothing vouches for the first record: the record that it names was removed.

Format 1 has no fields after the commit index. Format 2 has no `promise_ms`. Format 3 has no payload files. A
log keeps format 3 until it gets the first one, so that releases without them can open it.
"""

import struct
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

import msgspec

from respraft.checksum import crc32
from respraft.raft.message import Entry, Index, Term
from respraft.storage.interface import NodeIdentity
from respraft.storage.log_head import Head

FORMAT: Final = 4
"""The version of this format. A higher number in a directory means that a newer respraft wrote it."""
_FORMAT_WITHOUT_FILES: Final = 3
_FORMATS_READ: Final = (1, 2, _FORMAT_WITHOUT_FILES, FORMAT)

GROUP: Final = 0

KEY_HEAD: Final = b"h" + GROUP.to_bytes(4, "big")
KEY_IDENTITY: Final = b"i"
KEY_COUNTER: Final = b"w"
_ENTRY_PREFIX: Final = b"e" + GROUP.to_bytes(4, "big")

_LINK: Final = struct.Struct(">II")
_PLACE: Final = struct.Struct(">cQQQI")
_PLACED: Final = b"\xc1"  # No value of MessagePack begins with it.
_CRC: Final = struct.Struct(">I")
_HEAD: Final = struct.Struct(">10Q")
_OLDER_HEADS: Final = (struct.Struct(">9Q"), struct.Struct(">6Q"))
_COUNTER: Final = struct.Struct(">Q")

_encode_entry: Final = msgspec.msgpack.Encoder().encode
_decode_entry: Final = msgspec.msgpack.Decoder(Entry).decode
_decode_identity: Final = msgspec.msgpack.Decoder(list[Any]).decode
_pack_link: Final = _LINK.pack
_pack_crc: Final = _CRC.pack
_pack_head: Final = _HEAD.pack
_pack_counter: Final = _COUNTER.pack


class RecordDamaged(Exception):
    """A record is missing, or is not what was written. The message says which record, and what is wrong."""

    def __init__(self, text: str, *, key: bytes) -> None:
        super().__init__(text)
        self.key = key


class UnknownFormat(Exception):
    """A newer respraft wrote the log."""


class PayloadLocation(NamedTuple):
    """Where a payload is in the payload files."""

    file: int
    offset: int
    size: int
    crc: int


class Found(NamedTuple):
    """What a stored log holds besides its entries."""

    head: Head = Head()
    counter: int = 0
    identity: NodeIdentity = NodeIdentity()
    has_files: bool = False
    """Whether its format is the one with payload files."""
    places: tuple[tuple[Index, PayloadLocation], ...] = ()
    """Of the entries whose payloads are there."""


def entry_key(index: Index) -> bytes:
    """Return the key of the entry at `index`."""
    return _ENTRY_PREFIX + index.to_bytes(8, "big")


def index_of(key: bytes) -> Index | None:
    """Return the index of an entry's key, or None for any other key."""
    return int.from_bytes(key[len(_ENTRY_PREFIX) :], "big") if key.startswith(_ENTRY_PREFIX) else None


def encode_entry(entry: Entry, previous_crc: int, place: PayloadLocation | None = None) -> tuple[bytes, int]:
    """Return the record of an entry, and its checksum for the next record. `place`: of its payload."""
    if place is None:
        body = _encode_entry(entry)
    else:
        body = _PLACE.pack(_PLACED, *place) + _encode_entry(msgspec.structs.replace(entry, payload=b""))
    crc = crc32(body, crc32(_pack_crc(previous_crc)))
    return _pack_link(crc, previous_crc) + body, crc


def decode_entry(record: bytes, index: Index) -> Entry:
    """Return the entry of the record at `index`, without the payload if that has a place.

    Raises RecordDamaged.
    """
    view = memoryview(record)
    if len(record) < _LINK.size or crc32(view[_CRC.size :]) != _CRC.unpack_from(record)[0]:
        raise RecordDamaged(f"entry {index} has a wrong checksum", key=entry_key(index))
    start = _LINK.size + _PLACE.size if record.startswith(_PLACED, _LINK.size) else _LINK.size
    try:
        entry = _decode_entry(view[start:])
    except msgspec.DecodeError as error:
        raise RecordDamaged(f"entry {index} cannot be decoded: {error}", key=entry_key(index)) from error
    if entry.index != index:
        raise RecordDamaged(
            f"entry {index} is missing: found entry {entry.index} instead", key=entry_key(index)
        )
    return entry


def place_of(record: bytes) -> PayloadLocation | None:
    """Return the place in a record that `decode_entry` has accepted. None: the record has the payload."""
    if not record.startswith(_PLACED, _LINK.size):
        return None
    _, file, offset, size, crc = _PLACE.unpack_from(record, _LINK.size)
    return PayloadLocation(file, offset, size, crc)


def record_crc(record: bytes) -> int:
    """Return the checksum of an entry's record."""
    crc: int = _CRC.unpack_from(record)[0]
    return crc


def encode_head(head: Head) -> bytes:
    """Return the value of a head."""
    return _seal(_pack_head(*head))


def decode_head(value: bytes) -> Head:
    """Return the head of a value. Raises RecordDamaged."""
    forms = {form.size: form for form in (_HEAD, *_OLDER_HEADS)}
    body = _unseal(value, KEY_HEAD, tuple(forms))
    return Head(*forms[len(body)].unpack(body))


def encode_counter(counter: int) -> bytes:
    """Return the value of the write counter."""
    return _seal(_pack_counter(counter))


def decode_counter(value: bytes) -> int:
    """Return the write counter of a value. Raises RecordDamaged."""
    counter: int = _COUNTER.unpack(_unseal(value, KEY_COUNTER, (_COUNTER.size,)))[0]
    return counter


def encode_identity(identity: NodeIdentity, *, has_files: bool) -> bytes:
    """Return the value of an identity, with the format of a log that has payload files or has none."""
    version = FORMAT if has_files else _FORMAT_WITHOUT_FILES
    return _seal(_encode_entry((version, *msgspec.structs.astuple(identity))))


def decode_identity(value: bytes) -> tuple[NodeIdentity, bool]:
    """Return the identity of a value, and `Found.has_files`. Raises RecordDamaged or UnknownFormat."""
    body = _unseal(value, KEY_IDENTITY)
    try:
        version, *fields = _decode_identity(body) or [None]
        if version in _FORMATS_READ:
            return msgspec.convert(fields, NodeIdentity), version > _FORMAT_WITHOUT_FILES
    except (msgspec.DecodeError, msgspec.ValidationError) as error:
        raise UnknownFormat(f"its identity record does not fit format {FORMAT}: {error}") from error
    raise UnknownFormat(f"it has format {version}, and this respraft reads formats up to {FORMAT}")


def check_entries(head: Head, records: Iterable[bytes]) -> tuple[int, list[tuple[Index, PayloadLocation]]]:
    """Compare all records of a log with its head.

    Args:
        head: The head of the log.
        records: The records from the first index on. More records than the head names are ignored.

    Returns:
        The last record's checksum (0 in an empty log), and the places that the records name.

    Raises:
        RecordDamaged: A record is damaged or missing, or does not follow the previous one.
    """
    first, index, term, crc = head.first_index, head.first_index, head.base_term, 0
    last = head.last_index
    places: list[tuple[Index, PayloadLocation]] = []
    for record in records:
        if index > last:
            break
        entry = decode_entry(record, index)
        link_crc, previous_crc = _LINK.unpack_from(record)
        if entry.term < term:
            raise RecordDamaged(
                f"entry {index} has term {entry.term}, but the previous one has {term}", key=entry_key(index)
            )
        if previous_crc != crc and index > first:
            raise RecordDamaged(f"entry {index} does not follow entry {index - 1}", key=entry_key(index))
        if (place := place_of(record)) is not None:
            places.append((index, place))
        term, crc = entry.term, link_crc
        index += 1
    if index <= last:
        raise RecordDamaged(f"entry {index} is missing: the log ends at entry {last}", key=entry_key(index))
    _check_head(head, term)
    return crc, places


def _check_head(head: Head, last_term: Term) -> None:
    """Compare the head with the term of the last entry, and its fields with each other."""
    sound = head.first_index - 1 <= head.commit <= head.last_index
    if not sound or last_term != head.last_term or last_term > head.term:
        raise RecordDamaged(
            f"the head of the log does not fit its last entry, {head.last_index} of term {last_term}. It "
            f"says: first entry {head.first_index}, last term {head.last_term}, current term {head.term}, "
            f"commit index {head.commit}",
            key=KEY_HEAD,
        )


def _seal(body: bytes) -> bytes:
    return body + _pack_crc(crc32(body))


def _unseal(value: bytes, key: bytes, sizes: tuple[int, ...] = ()) -> bytes:
    body = value[: -_CRC.size]
    if len(value) < _CRC.size or _CRC.unpack_from(value, len(body))[0] != crc32(body):
        raise RecordDamaged(f"record {key.decode('latin-1')[0]!r} has a wrong checksum", key=key)
    if sizes and len(body) not in sizes:
        raise RecordDamaged(f"record {key.decode('latin-1')[0]!r} has a wrong length", key=key)
    return body
