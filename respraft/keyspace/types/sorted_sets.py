"""Sorted sets: members in the order of their scores.

A small one is packed into the record of its key (`packed_scores.py`). A large one has two rows for each
member, and the record describes it:

    rows      place | member -> score    finds the score of a member
    orders    score | member             the members in order
    orders    0, 0 | ...                 their rank index (`keyspace/rows/ranks.py`); no score begins with two
    zeros

    record    flags (1) | packed members
    record    flags (1) | number of members (8) | their bytes (8)

Members are passed as *entries*, which are 8 bytes of score followed by the member. They sort as the members
do.
"""

import struct
from bisect import bisect_left
from collections.abc import Callable, Iterator
from itertools import islice
from operator import itemgetter
from typing import ClassVar, Final

from respraft.byte_strings import longest_length, total_length, uint64_at
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ranks import PART_ROWS_MAX, Ranks, are_many
from respraft.keyspace.rows.record import SORTED_SET, all_placed, placed
from respraft.keyspace.types import packed_scores as scores
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.member_rows import AT_ONCE_BYTES_MAX, LISTPACK_MAX, scan_rows, values_of
from respraft.keyspace.types.packed_scores import ABSENT, ENTRY_BYTES, SCORE_BYTES, decode_score, encode_score

PACKED_MEMBERS_MAX: Final = 128
"""A sorted set with more members has rows."""

PACKED_BYTES_MAX: Final = 4 << 10
"""A sorted set that would take more bytes than this in its record has rows."""

PACKED_AGAIN_MAX: Final = 32
"""A sorted set that has shrunk to this many members moves back into its record, if they are small."""

MANY: Final = 16
"""From this many new members on, the rank index is updated in one batch."""

RANGE_MEMBERS_MIN: Final = 20_000
"""So many consecutive members leave their order as one range. A queue would pile up shorter ranges."""

_SKIPLIST: Final = b"\1"
"""Flag: Redis would not keep the sorted set as a listpack. It is never cleared."""

_LISTPACK: Final = b"\0"
_COUNTS: Final = b"\0\0"
_encode_head: Final = struct.Struct(">cQQ").pack


class SortedSet(Value):
    TYPE: ClassVar[int] = SORTED_SET

    __slots__ = ("_bytes", "_flags", "_members", "_orders", "_packed", "_ranks", "_size", "_value")

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        super().__init__(database, collection, value)
        self._value = value
        self._size = self._bytes = 0
        self._packed = b"\0"
        if collection:
            self._flags, self._size, self._bytes = value[:1], uint64_at(value, 1), uint64_at(value, 9)
            self._open_rows()
            if self._size > LISTPACK_MAX and database.settings.listpacks:
                self._flags = _SKIPLIST
        elif value:
            self._flags = value[:1]
            self._packed = value[1:]
        else:
            self._flags = _LISTPACK

    @property
    def value(self) -> bytes:
        """Return what the record must have. Every change of the sorted set changes this."""
        return self._value

    def __len__(self) -> int:
        return self._size if self.collection else self._packed[0]

    @property
    def empty(self) -> bool:
        """Whether it has no members, so that its key must be deleted."""
        return len(self) == 0

    @property
    def size(self) -> int:
        """Return the bytes of all members."""
        return self._bytes if self.collection else len(self._packed)

    @property
    def extent(self) -> tuple[int, int]:
        """Return the number of members and their bytes."""
        return len(self), self.size

    @property
    def encoding(self) -> bytes:
        """Return what OBJECT ENCODING answers."""
        return b"skiplist" if self._flags == _SKIPLIST else b"listpack"

    # One member.

    def score(self, member: bytes) -> float | None:
        """Return the score of a member; None if it is not there."""
        entry = self.entry(member)
        return None if entry is None else decode_score(entry)

    def entry(self, member: bytes) -> bytes | None:
        """Return the entry of a member; None if it is not there."""
        if self.collection:
            score = self._members.get(placed(member))
            return None if score is None else score + member
        at = scores.find(self._packed, member)
        return None if at == ABSENT else self._packed[at : at + SCORE_BYTES] + member

    def put(self, member: bytes, score: float) -> float | None:
        """Add a member or change its score. Return the old score, None for a new member."""
        old = self._put(member, encode_score(score))
        return None if old is None else decode_score(old)

    def remove(self, member: bytes) -> bool:
        """Remove a member; tell whether it was there."""
        entry = self.entry(member)
        if entry is None:
            return False
        self.remove_entry(entry)
        return True

    def remove_entry(self, entry: bytes) -> None:
        """Remove a member that is there."""
        member = entry[SCORE_BYTES:]
        if self.collection:
            self._members.delete(placed(member))
            self._orders.delete(entry)
            self._ranks.discard(entry)
            self._size -= 1
            self._bytes -= len(member)
            self._shrink()
        else:
            self._packed = scores.remove(self._packed, scores.find(self._packed, member))
            self._value = self._flags + self._packed

    def pop(self, count: int, *, lowest: bool, bulk: bool = False) -> list[bytes]:
        """Remove the first `count` members, or the last ones, and return their entries.

        `bulk` is quicker for many members. That gives other rows.
        """
        popped = list(islice(self.entries(reverse=not lowest), count))
        if len(popped) == len(self):
            self.clear()
        elif bulk and self.collection and are_many(len(popped), self._size):
            self._remove_rows(popped if lowest else popped[::-1], consecutive=True)
        else:
            for entry in popped:
                self.remove_entry(entry)
        return popped

    # Many members.

    def expect(self, count: int) -> None:
        """Take note that a command names so many members. Redis takes them all for different ones."""
        if self._database.settings.listpacks:
            self._choose_encoding(0, count)

    def put_all(self, members: list[bytes], scores: list[float]) -> int:
        """Give members their scores. Return how many had another score before."""
        changed = 0
        for at in range(len(members)):
            if self.collection and len(members) - at >= MANY:
                return changed + self._put_rows(dict(zip(members[at:], scores[at:], strict=True)))
            new = encode_score(scores[at])
            old = self._put(members[at], new)
            changed += old is not None and old != new
        return changed

    def remove_many(self, members: list[bytes]) -> int:
        """Do what `remove` does for each member; return how many were there. That gives other rows."""
        if not (self.collection and are_many(len(members), self._size)):
            return sum([self.remove(member) for member in members])
        sought = list(dict.fromkeys(members))
        found = zip(sought, self._score_rows(sought), strict=True)
        entries = sorted([score + member for member, score in found if score is not None])
        if len(entries) == self._size:
            self.clear()
        elif entries:
            self._remove_rows(entries, consecutive=False)
        return len(entries)

    def cut(self, start: int, stop: int, spend: Callable[[int], None]) -> None:
        """Remove the members between two positions. Others stay.

        `spend` is called with the number of members that it touches: those that go, or the few that stay.
        """
        size = len(self)
        kept = size - (stop - start)
        many = self.collection and are_many(stop - start, size)
        if many and 2 * kept <= stop - start and self._bytes * kept <= AT_ONCE_BYTES_MAX * size:
            spend(2 * kept)
            behind = self._entries_between(stop, size)
            self._fill(self._entries_between(0, start) + behind)
            return
        spend(stop - start)
        entries = self._entries_between(start, stop)
        if many:
            self._remove_rows(entries, consecutive=True)
        else:
            for entry in entries:
                self.remove_entry(entry)

    def scores(self, members: list[bytes]) -> list[float | None]:
        """Return the score of each member; None if it is not there."""
        if self.collection:
            self._database.budget.touch(sum(map(len, members)))
            return [None if score is None else decode_score(score) for score in self._score_rows(members)]
        if len(members) == 1:
            return [self.score(members[0])]
        known = {entry[SCORE_BYTES:]: decode_score(entry) for entry in scores.unpack(self._packed)}
        return list(map(known.get, members))

    def clear(self) -> None:
        """Remove all members, however many they are. The rows go with the key."""
        self.collection = 0
        self._value = b""
        self._packed = b"\0"
        self._flags = _LISTPACK

    def rank(self, member: bytes) -> int | None:
        """Return how many members lie before a member; None if it is not there."""
        if not self.collection:
            at = scores.find(self._packed, member)
            return None if at == ABSENT else scores.position(self._packed, at)
        entry = self.entry(member)
        return None if entry is None else self._ranks.rank(entry)

    def position(self, entry: bytes) -> int:
        """Return how many members lie before an entry, which need not be there."""
        if not self.collection:
            return bisect_left(scores.unpack(self._packed), entry)
        low, high = self._ranks.bounds()
        if entry <= low:
            return 0
        return self._size if high is not None and entry >= high else self._ranks.rank(entry)

    def entries(
        self, low: bytes = b"", high: bytes | None = None, *, reverse: bool = False, skipped: int = 0
    ) -> Iterator[bytes]:
        """Yield the entries with low <= entry < high, in order, except the first `skipped` ones.

        The sorted set must not change meanwhile.
        """
        if high is not None and low >= high:
            return iter(())
        if skipped:
            return self._entries_behind(low, high, skipped, reverse=reverse)
        if self.collection:
            first, last = self._ranks.bounds()
            if high is None or (last is not None and last < high):
                high = last
            return self._orders.keys(max(low, first), high, reverse=reverse)
        entries = scores.unpack(self._packed)
        start = bisect_left(entries, low) if low else 0
        entries = entries[start : None if high is None else bisect_left(entries, high)]
        return reversed(entries) if reverse else iter(entries)

    def _entries_behind(
        self, low: bytes, high: bytes | None, skipped: int, *, reverse: bool
    ) -> Iterator[bytes]:
        """Yield entries as `entries` does, without a walk over many skipped ones."""
        if skipped <= PART_ROWS_MAX:
            return islice(self.entries(low, high, reverse=reverse), skipped, None)
        start = self.position(low)
        stop = len(self) if high is None else self.position(high)
        if stop - start <= skipped:
            return iter(())
        first = stop - 1 - skipped if reverse else start + skipped
        return islice(self.entries_from(first, reverse=reverse), stop - start - skipped)

    def entries_from(self, position: int, *, reverse: bool = False) -> Iterator[bytes]:
        """Yield the entry at a position, and all entries after it, or before it with `reverse`."""
        if self.collection:
            return map(_FIRST, self._ranks.items(position, reverse=reverse))
        entries = scores.unpack(self._packed)
        return reversed(entries[: position + 1]) if reverse else iter(entries[position:])

    def members_between(self, start: int, stop: int, *, reverse: bool) -> list[bytes]:
        """Return the members between two positions. With `reverse`, positions count from the last member."""
        if self.collection:
            first = self._size - 1 - start if reverse else start
            entries = islice(self.entries_from(first, reverse=reverse), stop - start)
            return [entry[SCORE_BYTES:] for entry in entries]
        members = scores.members(self._packed)
        if reverse:
            members.reverse()
        return members[start:stop]

    def entries_at(self, positions: list[int]) -> list[bytes]:
        """Return the entries at some positions, which are in ascending order and may repeat."""
        if self.collection:
            return [entry for entry, _ in self._ranks.items_at(positions)]
        entries = scores.unpack(self._packed)
        return [entries[position] for position in positions]

    def scan(self, cursor: int, count: int, *, short: bool = False) -> tuple[int, list[bytes]]:
        """Return the next cursor, and about `count` entries from `cursor` on (`keyspace/rows/cursors.py`).

        A packed sorted set is returned whole, and so is a listpack.
        """
        is_listpack = self._flags == _LISTPACK and self._database.settings.listpacks
        if not self.collection or (is_listpack and self._bytes <= AT_ONCE_BYTES_MAX):
            return 0, list(self.entries())
        cursor, found = scan_rows(self._members, cursor, count, short=short)
        return cursor, [score + member for member, score in found]

    def fill(self, entries: list[bytes]) -> None:
        """Give a sorted set new members in place of the old ones. Each one comes once, in any order."""
        self._flags = _LISTPACK
        self._choose_encoding(longest_length(entries) - SCORE_BYTES, len(entries))
        self._fill(entries)

    def _fill(self, entries: list[bytes]) -> None:
        """Do what `fill` does. The flags stay."""
        entries.sort()
        size = total_length(entries) - SCORE_BYTES * len(entries)
        if len(entries) <= PACKED_MEMBERS_MAX and size + ENTRY_BYTES * len(entries) < PACKED_BYTES_MAX:
            self.collection = 0
            self._packed = scores.pack(entries)
            self._value = self._flags + self._packed
            return
        self.collection = self._database.create()
        self._open_rows()
        self._create_rows(entries)
        self._ranks.create(entries)
        self._size = len(entries)
        self._bytes = size
        self._describe()

    def _choose_encoding(self, longest: int, count: int) -> None:
        """Take note of new members: the length of the longest one, and how many members there are now."""
        settings = self._database.settings
        if (
            longest > settings.zset_max_listpack_value
            or count > settings.zset_max_listpack_entries
            or (count > LISTPACK_MAX and settings.listpacks)
        ):
            self._flags = _SKIPLIST

    def _put(self, member: bytes, score: bytes) -> bytes | None:
        """Do what `put` does, with encoded scores."""
        return self._put_row(member, score) if self.collection else self._put_packed(member, score)

    def _put_packed(self, member: bytes, score: bytes) -> bytes | None:
        packed = self._packed
        at = scores.find(packed, member)
        old = None
        if at != ABSENT:
            old = packed[at : at + SCORE_BYTES]
            if old == score:
                return old
            packed = scores.remove(packed, at)
        else:
            self._choose_encoding(len(member), packed[0] + 1)
        if packed[0] < PACKED_MEMBERS_MAX and len(packed) + ENTRY_BYTES + len(member) <= PACKED_BYTES_MAX:
            self._packed = packed = scores.insert(packed, score, member)
            self._value = self._flags + packed
        else:
            self._fill([*scores.unpack(packed), score + member])
        return old

    def _put_row(self, member: bytes, score: bytes) -> bytes | None:
        key = placed(member)
        old = self._members.get(key)
        if old == score:
            return old
        new = score + member
        self._members.put(key, score, new=old is None)
        self._orders.put(new, b"", new=True)
        if old is None:
            self._ranks.add(new)
            self._size += 1
            self._bytes += len(member)
            self._choose_encoding(len(member), self._size)
        else:
            entry = old + member
            self._orders.delete(entry)
            self._ranks.move(entry, new)
        self._describe()
        return old

    def _put_rows(self, scores: dict[bytes, float]) -> int:
        """Do what `put_all` does. New members are counted all at once."""
        new: list[bytes] = []
        changed = 0
        for member, old in zip(scores, self._score_rows(list(scores)), strict=True):
            if old is None:
                new.append(encode_score(scores[member]) + member)
            else:
                changed += self.put(member, scores[member]) != scores[member]
        new.sort()
        self._create_rows(new)
        self._ranks.add_many(new)
        self._size += len(new)
        self._bytes += sum(map(len, new)) - SCORE_BYTES * len(new)
        self._choose_encoding(max(map(len, new), default=0) - SCORE_BYTES, self._size)
        self._describe()
        return changed

    def _score_rows(self, members: list[bytes]) -> list[bytes | None]:
        """Return the encoded score of each member; None if it is not there."""
        if self._bytes > AT_ONCE_BYTES_MAX:
            return self._members.get_many(all_placed(members))
        return values_of(self._members, all_placed(members), self._size)

    def _entries_between(self, start: int, stop: int) -> list[bytes]:
        return list(islice(self.entries_from(start), stop - start)) if start < stop else []

    def _create_rows(self, entries: list[bytes]) -> None:
        members = all_placed(scores.members_of(entries))
        self._members.put_new(members, [entry[:SCORE_BYTES] for entry in entries])
        self._orders.put_new(entries, [b""] * len(entries))

    def _remove_rows(self, entries: list[bytes], *, consecutive: bool) -> None:
        """Remove members that are there, in order. Others stay."""
        self._members.delete_all(all_placed(scores.members_of(entries)))
        if consecutive and len(entries) >= RANGE_MEMBERS_MIN:
            self._orders.drop_range(entries[0], entries[-1] + b"\0")
        else:
            self._orders.delete_all(entries)
        self._ranks.discard_many(entries)
        self._size -= len(entries)
        self._bytes -= total_length(entries) - SCORE_BYTES * len(entries)
        self._shrink()

    def _shrink(self) -> None:
        """Move a sorted set that has become small back into its record."""
        if self._size <= PACKED_AGAIN_MAX and self._bytes <= PACKED_BYTES_MAX // 4:
            self._fill(list(self.entries()))
        else:
            self._describe()

    def _open_rows(self) -> None:
        self._members = self._database.rows(self.collection)
        self._orders = self._database.orders(self.collection)
        self._ranks = Ranks(self._orders, self._orders, _COUNTS)

    def _describe(self) -> None:
        self._value = _encode_head(self._flags, self._size, self._bytes)


_FIRST: Final = itemgetter(0)
