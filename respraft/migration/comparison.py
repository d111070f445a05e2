"""Compares a source and its copy key by key, in both directions.

Each side is an RDB file, so it is consistent in itself. The summaries of their keys wait on disk, and are
added up in buckets. SQLite sorts those whose buckets differ, in bounded memory. Two running servers are not
copied at the same moment. So `recheck` reads the keys that differ again, from both.
"""

import sqlite3
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import msgpack
from xxhash import xxh3_128_intdigest

from respraft.keyspace.rows.record import DATABASES
from respraft.migration.importer import NO_DATABASE, restored
from respraft.migration.omissions import Omissions
from respraft.migration.source import Shard
from respraft.migration.summaries import HASH, Summary, summary_of, summary_of_text
from respraft.net.client import Connection, ServerError, packed
from respraft.rdb.file_reader import Entry, Item, Library, Unknown
from respraft.rdb.primitives import BadValue

CACHE_KIB: Final = 32 << 10
"""SQLite's memory for pages, and for sorting."""

BUCKETS: Final = 1 << 16

BATCH_BYTES: Final = 64 << 10
"""So many bytes of keys and summaries wait in one row."""

RECHECKED_MAX: Final = 100_000
"""With more differences, the source is spared the load of reading them again."""

RECHECKED_LENGTH_MAX: Final = 1_000_000
"""Bytes of a string, or elements. A server would take long for the DUMP of a larger value."""

PAUSES_S: Final = (0.0, 0.5, 0.5, 1.0, 1.0, 2.0)
"""Before each round of `recheck`."""

PAGE_KEYS: Final = 100

RELATIVE_TTL_SLACK_MS: Final = 1000
"""By how much expire times may differ if the source replicates relative TTLs."""

_LIBRARIES: Final = -1
"""Takes the place of a database for function libraries."""

_decode: Final = msgpack.Decoder(Summary).decode


class _Difference(NamedTuple):
    number: int
    database: int
    key: bytes
    source: bytes | None
    """An encoded summary. None: there is no such key."""
    copy: bytes | None
    is_changing: bool


class Comparison:
    """All methods raise OSError if the scratch directory is full."""

    def __init__(self, scratch: Path, now_ms: int, *, has_relative_ttls: bool = False) -> None:
        """Compare what has not expired at a Unix time. `scratch` is a directory for the table."""
        self.omissions = Omissions()
        """What the source has, and no import can copy."""
        self.keys = 0
        """Of the source."""
        self._now_ms = now_ms
        self._balances = [0] * BUCKETS  # The digests of the source, less those of the copy.
        self._has_relative_ttls = has_relative_ttls
        with _on_disk():
            self._table = sqlite3.connect(scratch / "summaries")
            self._table.create_function("is_same", 2, self._is_same)
            directory = str(scratch).replace("'", "''")
            self._table.executescript(
                f"PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -{CACHE_KIB};"
                f"PRAGMA temp_store_directory = '{directory}';"
                "CREATE TABLE batches (is_source, batch); CREATE TABLE summaries (db, name, source, copy)"
            )

    def close(self) -> None:
        self._table.execute("PRAGMA temp_store_directory = ''")  # It holds for the whole process.
        self._table.close()

    def add(self, items: Iterable[Item], *, is_source: bool) -> None:
        """Read one side, or one shard of it. Raises BadValue."""
        with _on_disk():
            self._table.executemany(
                "INSERT INTO batches VALUES (?, ?)", self._batches(items, is_source=is_source)
            )

    def compare(self) -> int:
        """Find the differences, after both sides were added. Return their number."""
        with _on_disk():
            if any(self._balances):
                self._table.executemany("INSERT INTO summaries VALUES (?, ?, ?, ?)", self._unbalanced())
            self._table.execute(
                "CREATE TABLE differences AS "
                "SELECT db, name, max(source) AS a, max(copy) AS b, 0 AS changing "
                "FROM summaries GROUP BY db, name HAVING a IS NOT b AND NOT is_same(a, b)"
            )
        return self._count()

    def recheck(
        self,
        sources: Sequence[tuple[Shard, Connection]],
        copy: Sequence[Connection],
        advance: Callable[[int], object],
    ) -> None:
        """Drop the differences that running servers no longer have. `copy` has a node of each group.

        Raises ServerFailed.
        """
        for number, pause_s in enumerate(PAUSES_S):
            if not 0 < self._count() <= RECHECKED_MAX:
                return
            time.sleep(pause_s)
            has_moved = False
            for page in self._pages():
                for shard, source in sources:
                    own = [each for each in page if _can_recheck(each) and shard.has(each.key)]
                    has_moved |= self._read_again(own, source, copy)
                advance(len(page))
            if number and not has_moved:
                return

    def differences(self) -> Omissions:
        """Return the list for the operator."""
        found = Omissions("Found")
        for page in self._pages():
            for each in page:
                kind, reason = _describe(each)
                found.add(kind, None if each.database == _LIBRARIES else each.database, each.key, reason)
        return found

    def _is_same(self, first: bytes | None, second: bytes | None) -> bool:
        if first is None or second is None or not self._has_relative_ttls:
            return first == second
        one, other = _decode(first), _decode(second)
        is_near = abs(one.expire_at - other.expire_at) <= RELATIVE_TTL_SLACK_MS
        return is_near and one._replace(expire_at=other.expire_at) == other

    def _batches(self, items: Iterable[Item], *, is_source: bool) -> Iterator[tuple[bool, bytes]]:
        batch, size, balances = [], 0, self._balances
        for row in self._rows(items, is_source=is_source):
            digest = xxh3_128_intdigest(encoded := msgpack.encode(row))
            balances[hash(row[1]) % BUCKETS] += digest if is_source else -digest
            batch.append(row)
            size += len(encoded)
            if size >= BATCH_BYTES:
                yield is_source, msgpack.encode(batch)
                batch, size = [], 0
        yield is_source, msgpack.encode(batch)

    def _unbalanced(self) -> Iterator[tuple[int, bytes, bytes | None, bytes | None]]:
        for is_source, batch in self._table.execute("SELECT * FROM batches"):
            for database, key, summary in msgpack.decode(batch):
                if self._balances[hash(key) % BUCKETS]:
                    yield (database, key, summary, None) if is_source else (database, key, None, summary)

    def _rows(self, items: Iterable[Item], *, is_source: bool) -> Iterator[tuple[int, bytes, bytes]]:
        for item in items:
            if isinstance(item, Entry):
                if (summary := summary_of(item, self._now_ms)) is None:
                    continue
                if item.metadata is not None:
                    self.omissions.add(item.metadata.name, item.database, item.key)
                if item.database >= DATABASES:
                    self.omissions.add(f"key {NO_DATABASE}", item.database, item.key)
                elif isinstance(item.value, Unknown):
                    self.omissions.add(item.value.name, item.database, item.key)
                else:
                    self.keys += is_source
                    yield item.database, item.key, summary
            elif isinstance(item, Library):  # Its first line has its name.
                yield _LIBRARIES, item.code.partition(b"\n")[0], summary_of_text(item.code)
            elif isinstance(item, Unknown):
                self.omissions.add(item.name, item.database, item.key)

    def _count(self) -> int:
        return int(self._table.execute("SELECT count(*) FROM differences").fetchone()[0])

    def _pages(self) -> Iterator[list[_Difference]]:
        last, query = 0, "SELECT rowid, * FROM differences WHERE rowid > ? ORDER BY rowid LIMIT ?"
        while page := [_Difference(*row) for row in self._table.execute(query, (last, PAGE_KEYS))]:
            yield page
            last = page[-1].number

    def _read_again(self, page: list[_Difference], source: Connection, copy: Sequence[Connection]) -> bool:
        """Update some differences. Tell whether either side has changed."""
        now_ms, has_moved = time.time_ns() // 1_000_000, False
        sides: list[dict[int, bytes | None]] = [
            _read(source, page, now_ms, by_ttl=self._has_relative_ttls),
            {},
        ]
        for group in copy:  # Those that lack the slot answer MOVED.
            sides[1] |= _read(group, page, now_ms)
        for each in page:
            if all(each.number in side for side in sides):
                first, second = [side[each.number] for side in sides]
                is_changing = not self._is_same(first, each.source)
                has_moved |= is_changing or second != each.copy
                with _on_disk():
                    if self._is_same(first, second):
                        self._table.execute("DELETE FROM differences WHERE rowid = ?", (each.number,))
                    else:
                        self._table.execute(
                            "UPDATE differences SET a = ?, b = ?, changing = ? WHERE rowid = ?",
                            (first, second, is_changing, each.number),
                        )
        return has_moved


def _can_recheck(difference: _Difference) -> bool:
    lengths = [_decode(side).length for side in (difference.source, difference.copy) if side is not None]
    return difference.database != _LIBRARIES and max(lengths) <= RECHECKED_LENGTH_MAX


def _read(
    server: Connection, page: list[_Difference], now_ms: int, *, by_ttl: bool = False
) -> dict[int, bytes | None]:
    """Return the present summaries, by the number of the difference. It lacks those that were refused.

    `by_ttl` is for Redis before 7, which has no PEXPIRETIME.
    """
    expiry = b"PTTL" if by_ttl else b"PEXPIRETIME"
    server.send(
        packed(command)
        for each in page
        for command in ((b"SELECT", each.database), (b"DUMP", each.key), (expiry, each.key))
    )
    found: dict[int, bytes | None] = {}
    for each in page:
        _, payload, expire_at = replies = [server.reply() for _ in range(3)]
        if any(isinstance(reply, ServerError) for reply in replies):
            continue
        if by_ttl and expire_at >= 0:
            expire_at += time.time_ns() // 1_000_000
        try:
            entry = payload and restored(each.database, each.key, max(0, expire_at), payload)
            summary = entry and summary_of(entry, now_ms)
        except BadValue:
            continue
        found[each.number] = summary or None
    return found


def _describe(difference: _Difference) -> tuple[str, str]:
    """Return the kind of a difference, and its details."""
    what = "function library" if difference.database == _LIBRARIES else "key"
    if difference.is_changing:
        return "key that changes too often to be compared. Pause the writers of the source", ""
    if difference.source is None or difference.copy is None:
        return f"{what} that only the {'cluster' if difference.source is None else 'source'} has", ""
    source, copy = _decode(difference.source), _decode(difference.copy)
    sides = "{} in the source, {} in the cluster".format
    if source.type != copy.type:
        return "key with another type", sides(source.type, copy.type)
    if source.value != copy.value:
        lengths = sides(f"length {source.length}", copy.length)
        return f"{what} with another value", lengths if source.length != copy.length else ""
    if source.expire_at != copy.expire_at:
        return "key with another TTL", sides(_time(source.expire_at), _time(copy.expire_at))
    if source.type == HASH:
        return "hash with other TTLs of fields", ""
    return "stream with other groups or pending entries", ""


def _time(unix_ms: int) -> str:
    if not unix_ms:
        return "none"
    try:
        moment = datetime.fromtimestamp(0, UTC) + timedelta(milliseconds=unix_ms)
    except OverflowError:
        return f"until {unix_ms} ms"
    return "until " + moment.isoformat(" ", "milliseconds").replace("+00:00", " UTC")


@contextmanager
def _on_disk() -> Iterator[None]:
    try:
        yield
    except sqlite3.OperationalError as error:
        raise OSError(
            f"the scratch directory cannot be written: {error}. Name another with --scratch"
        ) from error
