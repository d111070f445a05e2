"""What the keys of this node hold for blocked clients (`server/clients/blocking.py`) and for WATCH. It only
reads."""

import random
from itertools import islice

from respraft.compat import Compat
from respraft.engine.blocking import check_timeout_at
from respraft.engine.catalog.definition import Definition
from respraft.engine.context import Context
from respraft.engine.disk_full import adds_data, full_node
from respraft.engine.parsing.numbers import INT64_MAX
from respraft.engine.revisions import revision_of
from respraft.keyspace.keyspace import Keyspace
from respraft.keyspace.rows.record import LIST, STREAM, type_of
from respraft.keyspace.types.lists import List
from respraft.keyspace.types.sorted_sets import SortedSet
from respraft.keyspace.types.stream_groups import idle_since
from respraft.keyspace.types.streams import Stream, next_id


class ReadyKeys:
    """Reads the committed state. An expired key is absent. INFO counts no hits or misses for these reads."""

    def __init__(self, keyspace: Keyspace, rng: random.Random) -> None:
        self._keyspace = keyspace
        self._context = Context(keyspace, rng)

    def begin(self, log_time_ms: int, compat: Compat) -> None:
        """Read at this time from now on, and keep the row cache within its limit."""
        self._context.compat = compat
        self._context.now_ms = self._context.log_time_ms = log_time_ms
        self._keyspace.cache.trim()

    def type_of(self, database: int, key: bytes) -> int:
        """Return the type of a key (`keyspace/rows/record.py`); 0 if there is no such key."""
        record = self._keyspace.databases[database].get(key)
        return type_of(record) if record is not None and self._context.is_live(record) else 0

    def holders_of(self, key: bytes) -> set[int]:
        """Return the databases that have a key of this name."""
        databases = enumerate(self._keyspace.databases)
        return {number for number, data in databases if data.count and self.type_of(number, key)}

    def revision_of(self, database: int, key: bytes) -> int:
        """Return the revision of a key; 0 if there is no such key."""
        return revision_of(self._reading(database), key)

    def share_entry(self, one: int, other: int) -> bool:
        """Tell whether two revisions are known to be of the same log entry."""
        return self._keyspace.revisions.share_entry(one, other)

    def length_of(self, database: int, key: bytes) -> int:
        """Return the number of elements of a key that is a list or a sorted set."""
        context = self._reading(database)
        if self.type_of(database, key) == LIST:
            return len(context.open(List, key))
        return len(context.open(SortedSet, key))

    def last_delivered(self, database: int, key: bytes, group: bytes) -> bytes | None:
        """Return the last delivered id of a consumer group; None if the stream has no such group."""
        found = self._reading(database).open(Stream, key).group(group)
        return None if found is None else found.last_id

    def seen_ms(self, database: int, key: bytes, group: bytes, consumer: bytes) -> int | None:
        """Return when a consumer of a stream has last tried to read; None if there is no such consumer."""
        found = self._reading(database).open(Stream, key).group(group)
        seen = None if found is None else found.consumer(consumer)
        return None if seen is None else seen.seen_ms

    def idle_since(self, database: int, key: bytes, group: bytes) -> int | None:
        """Return since when the first entry for XREADGROUP CLAIM is idle; None if there is none.

        A group without a time index gives the earliest of all times. Only a log entry can make the index.
        """
        is_stream = self.type_of(database, key) == STREAM
        found = self._reading(database).open(Stream, key).group(group) if is_stream else None
        if found is None:
            return None
        if not found.has_time_index:
            return -INT64_MAX
        delivered_ms = found.first_delivered_ms()
        return None if delivered_ms is None else idle_since(delivered_ms, self._keyspace.unix_time)

    def entries_after(self, database: int, key: bytes, after: bytes, most: int) -> int:
        """Return how many entries of a stream have a higher id than `after`, but not more than `most`."""
        stream = self._reading(database).open(Stream, key)
        start = next_id(after)
        if start is None or start > stream.last_id:
            return 0
        return sum(1 for _ in islice(stream.entries(start), most))

    def check_timeout(self, timeout_ms: int | float) -> None:
        """Raise the error with which the log would refuse a timeout."""
        check_timeout_at(self._keyspace.unix_time.from_log(self._context.now_ms), timeout_ms)

    def has_no_room_for(self, definition: Definition) -> bool:
        """Tell whether the log refuses a command because the disk of a node is nearly full."""
        now_ms = self._context.log_time_ms
        return adds_data(definition) and full_node(self._keyspace.shortages, now_ms) is not None

    def _reading(self, database: int) -> Context:
        self._context.use(database)
        return self._context
