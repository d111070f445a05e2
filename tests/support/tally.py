"""Recounts of the memory that the keyspace counts as it goes. They look at each row."""

from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows import ordered_map as sizes  # The simulator varies its constants.
from respraft.keyspace.rows.ordered_map import Rows
from respraft.keyspace.rows.row_cache import RowCache


def check_tally(keyspace: Keyspace) -> None:
    """Assert that the tally agrees with a recount of all open maps."""
    tally = keyspace._tally
    maps = {rows for database in keyspace._by_number for rows in database.maps()}
    collections = {rows for database in keyspace._by_number for rows in database.collections.values()}
    cached = {rows for rows in maps if weigh_read(rows)}
    assert collections | cached <= tally.reading.keys() <= maps, "exactly the open maps can be evicted"
    assert {rows for rows in maps if rows.changed} <= tally.changed.keys(), "a change would be lost"
    assert tally.changed.keys() <= maps, "a closed map would be written"
    size = sum([weigh_read(rows) for rows in maps]) + sum([recount_cache(cache) for cache in tally.dropped])
    assert tally.read_bytes == size, "the read cache is miscounted"
    weight, recount = sum([rows.weigh() for rows in maps]), sum([recount_changes(rows) for rows in maps])
    assert tally.changed_bytes >= weight >= recount, "changes are undercounted"


def recount_changes(rows: Rows) -> int:
    """Return what `weigh` should."""
    return sum(
        [sizes.ROW_OVERHEAD_BYTES + len(key) + len(row or b"") for key, row in rows._recent.rows.items()]
    )


def weigh_read(rows: Rows) -> int:
    """Return the memory of the map itself, and of its row cache."""
    return (sizes.MAP_BYTES if rows._collection else 0) + recount_cache(rows._read)


def recount_cache(cache: RowCache) -> int:
    """Return what `size` should be."""
    assert cache._count == sum(map(len, cache._shards)), "the rows are miscounted"
    rows = sum([sum(map(len, shard)) + sum(map(len, shard.values())) for shard in cache._shards])
    return rows + sum(map(len, cache._absent)) + cache._overhead * (cache._count + len(cache._absent))
