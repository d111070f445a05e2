"""Walks over the keys of a database, in the order of their places."""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain, islice, takewhile
from typing import Final, TypeAlias

from respraft.costs import RANDOM_KEY_STEPS
from respraft.engine.context import Context, ExpiryAhead
from respraft.keyspace.rows.budget import LARGE_ROW_BYTES
from respraft.keyspace.rows.record import (
    HAS_TTL,
    PLACE_BYTES,
    PLACES,
    index_expiry,
    index_key,
    index_name,
    place_of,
    place_start,
)
from respraft.keyspace.slots import slot_prefix

RANDOM_KEYS: Final = 16
"""`random_key` draws from so many keys after a random place, because distances between places differ."""

RANDOM_RECORDS: Final = 256
"""If all of these have expired, it looks at so many records before it prefers keys with a TTL."""

BLOCK_KEYS: Final = 256
"""`matching_keys` reads at most so many keys before it matches them."""

Select: TypeAlias = Callable[[list[bytes]], list[bytes]]
"""Returns some keys of a list."""


def matching_keys(
    ctx: Context,
    select: Select,
    cursor: int = 0,
    keys_max: int = PLACES,
    enough: int = PLACES,
    bucket: int = 1,
) -> tuple[int, list[bytes]]:
    """Return the next cursor as `scan_keys` does, and the keys up to it that `select` returns.

    It ends after a look at about `keys_max` keys, or when it has found `enough`. The keys of a bucket of
    so many places are returned together, and the cursor is where the next bucket begins.
    """
    if not 0 <= cursor < PLACES:
        return 0, []
    rows = ctx.data.records.keys(place_start(cursor), held=False)
    found: list[bytes] = []
    ahead, slots = next(rows, b""), ctx.keyspace.slots
    while ahead and keys_max > 0 and len(found) < enough:
        size = min(BLOCK_KEYS, keys_max, enough)
        block: list[bytes] = []
        last, block_bytes = ahead, 0
        while ahead and (len(block) < size or place_of(ahead) ^ place_of(last) < bucket):
            block.append(ahead[PLACE_BYTES:])
            block_bytes += len(ahead)
            if block_bytes > LARGE_ROW_BYTES:
                size = 0
            last, ahead = ahead, next(rows, b"")
        ctx.budget.spend(len(block))
        keys_max -= len(block)
        if slots is not None and slots.hides_strays:
            ctx.budget.touch(block_bytes, briefly=True)
            block = [key for key in block if slots.serves(key)]
        selected = select(block)
        ctx.budget.hold(sum(map(len, selected)))
        found += selected
    return place_of(ahead) & -bucket, _without_expired(ctx, found)


def all_keys(ctx: Context) -> Iterator[bytes]:
    """Yield all keys in their order. Each one counts as work."""
    expired = _expired_keys(ctx)
    for placed_key in ctx.data.keys_from(0):
        ctx.budget.spend(1)
        key = placed_key[PLACE_BYTES:]
        if key not in expired:
            yield key


def scan_keys(ctx: Context, cursor: int, count: int) -> tuple[int, list[bytes]]:
    """Return the next cursor, and about `count` keys from `cursor` on, perhaps none.

    A scan begins at cursor 0, and is over when the next cursor is 0. A cursor is a place (32 bits), so
    it means the same on every node and after a restart, and nothing is kept for it. Keys that are there
    from start to end are returned exactly once. Keys of one place are returned together, so there may be
    a few more than `count`. Any other number is a valid cursor too.
    """
    if not 0 <= cursor < PLACES:
        return 0, []
    found: list[bytes] = []
    last, all_live = -1, _all_live(ctx)
    for seen, placed_key in enumerate(ctx.data.keys_from(cursor)):
        place = place_of(placed_key)
        if seen >= count and place != last:
            return place, found
        ctx.budget.spend(1)
        last = place
        key = placed_key[PLACE_BYTES:]
        if all_live or ctx.exists(key):
            found.append(key)
    return 0, found


def random_key(ctx: Context) -> bytes | None:
    """Return a key, each about as likely as any other; None when there is none."""
    ctx.budget.spend(RANDOM_KEY_STEPS, as_steps=True)
    start = ctx.random.randrange(PLACES)
    if ctx.keyspace.slots is not None and ctx.keyspace.slots.hides_strays:
        return _served_key(ctx, start)
    behind = ctx.data.keys_from(start)
    in_front = takewhile(lambda key: key < place_start(start), ctx.data.keys_from(0))
    nearest = [key[PLACE_BYTES:] for key in islice(chain(behind, in_front), RANDOM_KEYS)]
    live = nearest if _all_live(ctx) else [key for key in nearest if ctx.exists(key)]
    if live:
        return ctx.random.choice(live)
    if not (nearest and ctx.compat.scans_in_bulk):
        return next(all_keys(ctx), None)
    # Most keys have expired. Only those that never do have no index, and must be sought among the others.
    has_lasting = ctx.data.count > ctx.data.expiring
    key = _lasting_key(ctx, start, RANDOM_RECORDS) if has_lasting else None
    if key is None:
        key = _expiring_key(ctx)
    if key is None and has_lasting:
        key = _lasting_key(ctx, start, ctx.data.count)
    if key is None and ctx.log_time_ms < ctx.now_ms:
        low, high = index_key(ctx.log_time_ms + 1, b""), index_key(ctx.now_ms + 1, b"")
        if next(ctx.data.expiries.keys(low, high), None) is not None:
            raise ExpiryAhead
    return key


def _served_key(ctx: Context, start: int) -> bytes | None:
    """Return one of the next keys from a place on, or else of the first ones."""
    for first in (start, 0):
        cursor, found = matching_keys(ctx, list, first, enough=RANDOM_KEYS)
        while cursor and not found:
            cursor, found = matching_keys(ctx, list, cursor, enough=RANDOM_KEYS)
        if found:
            return ctx.random.choice(found)
    return None


def count_strays(ctx: Context) -> int:
    """Return how many keys `matching_keys` passes over, because their slots were given away."""
    slots, index, count = ctx.keyspace.slots, ctx.data.slot_index, 0
    if slots is not None and slots.hides_strays and slots.map.move is not None and index is not None:
        for _ in index.keys(
            slot_prefix(slots.map.move.first), slot_prefix(slots.map.move.last + 1), held=False
        ):
            ctx.budget.spend(1)
            count += 1
    return count


def _lasting_key(ctx: Context, start: int, records_max: int) -> bytes | None:
    """Return the first key without a TTL among some records from a place on."""
    records, looked = ctx.data.records, 0
    for low, high in ((place_start(start), None), (b"", place_start(start))):
        for placed_key, record in records.items(low, high, held=False):
            if not record[0] & HAS_TTL and ctx.is_live(record):
                return placed_key[PLACE_BYTES:]
            looked += 1
            if looked == records_max:
                return None
            if looked % 2:
                ctx.budget.spend(1)
    return None


def _expiring_key(ctx: Context) -> bytes | None:
    """Return a random key that expires later; None if there is none."""
    last = next(ctx.data.expiries.keys(index_key(ctx.now_ms + 1, b""), reverse=True, held=False), None)
    if last is None:
        return None
    ctx.budget.spend(RANDOM_KEYS)
    time_ms = ctx.random.randrange(ctx.now_ms + 1, index_expiry(last) + 1)
    time_ms = index_expiry(next(ctx.data.expiries.keys(index_key(time_ms, b""), held=False)))
    middle = index_key(time_ms, place_start(ctx.random.randrange(PLACES)))
    live: list[bytes] = []
    for low, high in ((middle, None), (index_key(ctx.now_ms + 1, b""), middle)):
        for entry in ctx.data.expiries.keys(low, high, held=False):
            ctx.budget.spend(2)
            key = index_name(entry)
            if ctx.exists(key):  # A hash may have lost all its fields.
                live.append(key)
                if len(live) == RANDOM_KEYS:
                    return ctx.random.choice(live)
    return ctx.random.choice(live) if live else None


def _without_expired(ctx: Context, keys: list[bytes]) -> list[bytes]:
    """Return the keys that have not expired. It reads the shorter of their records and the due keys."""
    if not keys or _all_live(ctx):
        return keys
    data = ctx.data
    due = list(islice(data.expiries.keys(data.first_entry, index_key(ctx.now_ms + 1, b"")), len(keys) + 1))
    ctx.budget.spend(len(due) // 2)
    doubtful = {index_name(entry) for entry in due} if len(due) <= len(keys) else set(keys)
    ctx.budget.spend(len(doubtful))
    return [key for key in keys if key not in doubtful or ctx.is_live(data.get(key) or b"")]


def _all_live(ctx: Context) -> bool:
    """Tell whether no key has expired. Otherwise each key is looked at, and charged."""
    if not ctx.compat.charges_rows:
        return ctx.now_ms < ctx.data.first_expiry
    return not ctx.data.has_due(ctx.now_ms)


def _expired_keys(ctx: Context) -> Sequence[bytes] | set[bytes]:
    """Return the keys that have expired and are still there, without reading any record."""
    if _all_live(ctx):
        return ()
    expired: set[bytes] = set()
    for end, key in ctx.data.ends_to(ctx.now_ms):
        if end > ctx.log_time_ms:
            raise ExpiryAhead
        ctx.budget.spend(1)
        expired.add(key)
    return expired
