"""Converts the rows of the first release (commit e3e9476) to those of `rows/record.py`.

That release has only strings. Three kinds of its rows differ:

    r | database | place | key      a *head*: a record with HAS_REFERENCE, but with no reference and no value
    v | database | place | key      the value of a head. A record of more than 4 KiB is stored like this
    x | database | expire time | key   the expiry index, without the place

Releases 0.1.0 and 0.2.0 use such a state without converting it. They take a head for an empty string, leave
the old rows of `v` and `x` behind, and miscount the keys. So the conversion trusts only the records: it gives
each head its value, and makes the expiry index and the counts fit the records.

**When.** `KEY_OF_CONVERSION` in the state says that the conversion is due. A node sets it at its start if no
other node can be running on the old rows (`node/startup.py`). Otherwise all nodes set it at the log entry
that turns on `Compat.converts_old_rows`. Until then they treat the rows as 0.2.0 does.

**Equal rows.** Nodes that convert at their start do so at different log entries. So the number of a value's
row is a hash of its key, and does not come from the keyspace's counter. The remaining entries of the first
release store values in the same way (`commands/first_release.py`).

**Crashes.** The rows of one key change in one write, and a second conversion changes nothing. The mark is
deleted last. So the next start completes the work, and so does a node that gets the state as a snapshot.
"""

import logging
from collections.abc import Iterator
from hashlib import blake2b
from itertools import chain, islice
from typing import Final, TypeAlias

from respraft.compat import at_level, is_first_release_configuration
from respraft.keyspace.keyspace import META_NUMBER
from respraft.keyspace.rows.ordered_map import ROW_OVERHEAD_BYTES, end_of
from respraft.keyspace.rows.record import (
    DATABASES,
    EXPIRY,
    HAS_REFERENCE,
    HAS_TTL,
    INLINE_BYTES_MAX,
    META,
    RECORDS,
    STRING,
    VALUES,
    count_key,
    decode_record,
    encode_counts,
    encode_length,
    encode_record,
    index_placed,
    index_rows,
    placed,
    prefix_of,
    refer,
    reference_of,
    without_place,
)
from respraft.storage.state_interface import KEY_OF_CONVERSION, StateStore

WRITE_BYTES: Final = 4 << 20
"""Memory for the rows of one write, besides those of its last key."""

WRITES_PER_FLUSH: Final = 16
"""Bounds the memory of the store, and the work that a crash repeats."""

ENTRIES_AT_ONCE: Final = 256
"""Entries of the expiry index whose records are read in one call."""

_KEY_OF_LEVEL: Final = META + b"level"
_KEY_OF_CONFIGURATION: Final = META + b"configuration"

_HASHED: Final = 1 << 63
"""Set in each number that is a hash. The counter never gets there."""

_Change: TypeAlias = dict[bytes, bytes | None]
"""Rows that change in one write. None deletes one."""

_log: Final = logging.getLogger("respraft.keyspace")


def prepare(store: StateStore) -> bool:
    """Convert a state if that is due. Return whether it has old rows that wait for a higher level."""
    if store.get(KEY_OF_CONVERSION) is not None:
        _convert(store)
        return False
    if not _is_before_conversion(store) or not _has_old_rows(store):
        return False
    _log.info("the data has rows of the first release (e3e9476). They are converted when the level rises")
    return True


def convert_copy(store: StateStore) -> None:
    """Convert the state of a backup at once: no other node has to agree with it."""
    if _is_before_conversion(store) or store.get(KEY_OF_CONVERSION) is not None:
        _convert(store)


def _convert(store: StateStore) -> None:
    """Convert all old rows of a state, durably. No keyspace may use the store meanwhile."""
    if _has_old_rows(store):
        _log.info("converting the data of the first release (e3e9476). This reads every key once")
        rows: _Change = {}
        size = writes = 0
        for change in _changes(store):
            rows |= change
            size += sum([ROW_OVERHEAD_BYTES + len(key) + len(value or b"") for key, value in change.items()])
            if size >= WRITE_BYTES:
                store.write(rows)
                rows, size, writes = {}, 0, writes + 1
                if writes % WRITES_PER_FLUSH == 0:
                    store.flush()
        store.write(rows)
        _log.info("the data of the first release is converted")
    store.write({KEY_OF_CONVERSION: None})
    store.flush()


def string_record(key: bytes, expire_at: int, revision: int, value: bytes) -> bytes:
    """Return the record of a first-release string. The caller stores the value under its reference."""
    if len(value) <= INLINE_BYTES_MAX:
        return encode_record(STRING, expire_at, revision, value)
    number = int.from_bytes(blake2b(key, digest_size=8).digest(), "big") | _HASHED
    if _is_placed(refer(VALUES, number)[1:]):
        number ^= 1  # The row would pass for an old one.
    return encode_record(STRING, expire_at, revision, encode_length(len(value)), refer(VALUES, number))


def _is_before_conversion(store: StateStore) -> bool:
    return not at_level(int(store.get(_KEY_OF_LEVEL) or 1)).converts_old_rows


def _has_old_rows(store: StateStore) -> bool:
    """Tell whether a conversion would change anything. Records are read only if there is a sign of that."""
    may_be_old = is_first_release_configuration(store.get(_KEY_OF_CONFIGURATION)) or any(
        _has_sign(store, database) for database in range(DATABASES)
    )
    return may_be_old and any(_changes(store))


def _has_sign(store: StateStore, database: int) -> bool:
    """Tell whether a database has an old value or an old entry of the expiry index."""
    counter = _counter(store)
    values = prefix_of(VALUES, database)
    # The rows that the counter has numbered are many, and lie at the beginning. Only the empty key's old row
    # is in front of them.
    keys = chain(
        islice(store.keys(values, end_of(values)), 1),
        store.keys(prefix_of(VALUES, database, counter + 1), end_of(values)),
    )
    if any(_is_old_value(key[len(values) :], counter) for key in keys):
        return True
    index = prefix_of(EXPIRY, database)
    return not all(_is_placed(index_placed(key[len(index) :])) for key in store.keys(index, end_of(index)))


def _changes(store: StateStore) -> Iterator[_Change]:
    """Yield all that must change, in the order in which it must be written."""
    counter = _counter(store)
    for database in range(DATABASES):
        yield from _wrong_index_entries(store, database)
        yield from _records(store, database, counter)
        # What is left belongs to keys that a later release has overwritten, renamed or deleted.
        values = prefix_of(VALUES, database)
        for key, _ in store.iterate(values, end_of(values)):
            if _is_old_value(key[len(values) :], counter):
                yield {key: None}


def _wrong_index_entries(store: StateStore, database: int) -> Iterator[_Change]:
    """Yield the deletion of each entry of the expiry index that no record needs."""
    index, records = prefix_of(EXPIRY, database), prefix_of(RECORDS, database)
    rows = store.iterate(index, end_of(index))
    while entries := [key[len(index) :] for key, _ in islice(rows, ENTRIES_AT_ONCE)]:
        found = store.get_many([records + index_placed(entry) for entry in entries])
        for entry, record in zip(entries, found, strict=True):
            if entry not in index_rows(index_placed(entry), record):
                yield {index + entry: None}


def _records(store: StateStore, database: int, counter: int) -> Iterator[_Change]:
    """Yield what each record lacks, its value or its entries of the expiry index, and then the counts."""
    records, values, index = (prefix_of(kind, database) for kind in (RECORDS, VALUES, EXPIRY))
    count = expiring = 0
    for key, stored in store.iterate(records, end_of(records)):
        placed_key = key[len(records) :]
        change: _Change = {}
        record = stored
        if _lacks_value(stored) and _is_old_value(placed_key, counter):
            value = store.get(values + placed_key) or b""
            head = decode_record(stored)
            record = string_record(without_place(placed_key), head.expire_at, head.revision, value)
            if record != stored:
                change = {key: record, values + placed_key: None}
            if reference := reference_of(record):
                change[values + reference[1:]] = value
        for entry, reference in index_rows(placed_key, record).items():
            if store.get(index + entry) != reference:
                change[index + entry] = reference
        if change:
            yield change
        count += 1
        expiring += record[0] & HAS_TTL != 0
    if store.get(count_key(database)) != encode_counts(count, expiring):
        yield {count_key(database): encode_counts(count, expiring)}


def _lacks_value(stored: bytes) -> bool:
    """Tell whether a record takes the old value of its key, if there is one.

    A head does. So does an empty string with a TTL, because that is what EXPIRE of 0.1.0 and 0.2.0 makes of
    a head. Any other record was written over the head, and stays.
    """
    if not stored[0] & (HAS_REFERENCE | HAS_TTL):
        return False
    record = decode_record(stored)
    return record.type == STRING and not record.reference and not record.value


def _is_old_value(row: bytes, counter: int) -> bool:
    """Tell whether a row of `v`, without kind and database, has a key and not a number."""
    return _is_placed(row) and not (len(row) == 8 and int.from_bytes(row, "big") <= counter)


def _is_placed(key: bytes) -> bool:
    return placed(without_place(key)) == key


def _counter(store: StateStore) -> int:
    return int.from_bytes(store.get(META + META_NUMBER) or b"", "big")
