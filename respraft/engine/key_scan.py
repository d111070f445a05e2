"""Walks over the keys of a database, in the order of their places."""

from collections.abc import Iterator, Sequence
from itertools import chain, islice, takewhile
from typing import Final

from respraft.engine.context import Context, ExpiryAhead
from respraft.keyspace.record import PLACE_BYTES, PLACES, place_of, place_start

RANDOM_KEYS: Final = 16
"""`random_key` draws from so many keys after a random place, because distances between places differ."""


def all_keys(ctx: Context) -> Iterator[bytes]:
    """Yield all keys in their order. Each one counts as work."""
    expired = _expired_keys(ctx)
    for placed_key in ctx.data.keys_from(0):
        ctx.spend(1)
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
        ctx.spend(1)
        last = place
        key = placed_key[PLACE_BYTES:]
        if all_live or ctx.exists(key):
            found.append(key)
    return 0, found


def random_key(ctx: Context) -> bytes | None:
    """Return a key, each about as likely as any other; None when there is none."""
    start = ctx.random.randrange(PLACES)
    behind = ctx.data.keys_from(start)
    in_front = takewhile(lambda key: key < place_start(start), ctx.data.keys_from(0))
    nearest = [key[PLACE_BYTES:] for key in islice(chain(behind, in_front), RANDOM_KEYS)]
    live = nearest if _all_live(ctx) else [key for key in nearest if ctx.exists(key)]
    return ctx.random.choice(live) if live else next(all_keys(ctx), None)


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
        ctx.spend(1)
        expired.add(key)
    return expired
