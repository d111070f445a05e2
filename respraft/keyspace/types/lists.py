"""Lists: elements in the order in which they were pushed.

A small one is packed into the record of its key (`list_chunks.py`). A large one is stored in chunks, as in
Redis's quicklist. Each chunk has a number and a row. `keyspace/rows/rank_index.py` keeps the order of the
chunks, and how many elements each of them has, so that an index is found without reading the elements before
it.

    rows      number of the chunk (8) -> elements
    orders    order of the chunks

    record    [255 |] number of elements (1) | elements
    record    number of elements (8) | their bytes (8) | number of the next chunk (8)
              [| form (1) | weight (8)]

So a push or a pop changes one chunk at an end, whatever has passed through the list before. LTRIM drops
whole chunks unread. After that, the bytes in the record may be an estimate.

The parts in brackets say which encoding Redis would use. A packed list is a listpack unless it begins with
255, and one in chunks is a quicklist unless its form is 0. The *weight* is what the elements would take in a
listpack. It decides when the encoding changes. A long list has none, so that it costs nothing there.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from typing import ClassVar, Final

from respraft.byte_strings import BYTE, total_length, uint64_at
from respraft.costs import CHANGE_WORK, ELEMENTS_PER_WORK, PAGE_WORK
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ordered_map import RANGE_ROWS_MIN, ROW_OVERHEAD_BYTES
from respraft.keyspace.rows.rank_index import PAGE_PARTS_MAX, Place, RankIndex
from respraft.keyspace.rows.record import LIST
from respraft.keyspace.types import list_chunks
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.list_chunks import LENGTH_BYTES, listpack_bytes
from respraft.rdb.listpack import OVERHEAD_BYTES
from respraft.rdb.primitives import Spend, spend_nothing

CHUNK_ELEMENTS_MAX: Final = 128
"""The most elements of a chunk, and of a list in its record."""

CHUNK_BYTES_MAX: Final = 4 << 10
"""The most bytes of a chunk and of a list in its record. A chunk with a single element may be longer."""

CHUNK_ELEMENTS_MIN: Final = 32
"""A chunk with fewer elements after a removal joins the next one, if both together are small enough."""

PACKED_AGAIN_MAX: Final = 32
"""A list that has shrunk to this many elements moves back into its record, if they are small."""

WEIGHED_ELEMENTS_MAX: Final = 2048
WEIGHED_BYTES_MAX: Final = 512 << 10
"""`cut` reads the elements that stay, or those that go, if they are within these limits."""

_EMPTY: Final = b"\0"
_QUICKLIST: Final = b"\xff"
_UNWEIGHED: Final = -1
_HEAD_BYTES: Final = 24
_encode_head: Final = struct.Struct(">QQQ").pack
_form: Final = struct.Struct(">?q")
_number: Final = struct.Struct(">Q").pack


class List(Value):
    TYPE: ClassVar[int] = LIST

    __slots__ = ("_bytes", "_content", "_counts", "_next", "_quicklist", "_rows", "_size", "_weight")

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        super().__init__(database, collection, value)
        self._size = 0
        self._weight = _UNWEIGHED
        if collection:
            self._content = value[:_HEAD_BYTES]
            self._size, self._bytes, self._next = (
                uint64_at(value, 0),
                uint64_at(value, 8),
                uint64_at(value, 16),
            )
            self._quicklist = database.settings.listpacks
            if len(value) > len(self._content):
                self._quicklist, self._weight = _form.unpack_from(value, _HEAD_BYTES)
            self._open_rows()
        else:
            self._quicklist = value.startswith(_QUICKLIST)
            self._content = value[1:] if self._quicklist else value or _EMPTY
            self._size = self._content[0]

    @property
    def value(self) -> bytes:
        """Return what the record must have. Every change of the list changes this."""
        if not self.collection:
            return _QUICKLIST + self._content if self._quicklist else self._content
        if (self._quicklist and self._weight == _UNWEIGHED) or not self._database.settings.listpacks:
            return self._content
        return self._content + _form.pack(self._quicklist, self._weight)

    @property
    def encoding(self) -> bytes:
        """Return what OBJECT ENCODING answers."""
        return b"quicklist" if self._quicklist or not self._database.settings.listpacks else b"listpack"

    def __len__(self) -> int:
        return self._size

    @property
    def empty(self) -> bool:
        """Whether it has no elements, so that its key must be deleted."""
        return self._size == 0

    @property
    def size(self) -> int:
        """Return the approximate bytes of all elements."""
        return self._bytes if self.collection else len(self._content)

    @property
    def extent(self) -> tuple[int, int]:
        """Return the number of elements and their bytes."""
        return len(self), self.size

    def memory_of_chunks(self) -> int:
        """Estimate the memory of all chunks, and read none."""
        size = self._bytes + LENGTH_BYTES * self._size
        chunks = 1 + max(self._size // CHUNK_ELEMENTS_MAX, size // CHUNK_BYTES_MAX)
        return size + ROW_OVERHEAD_BYTES * min(chunks, self._size)

    # The ends.

    def push(self, elements: list[bytes], *, front: bool = False) -> None:
        """Push elements one by one to the tail, or to the head."""
        self._before_growth(elements)
        if self.collection:
            self._push_rows(elements, front=front)
            return
        added = _packed_in_order(elements, front=front)
        value = self._content
        size = self._size + len(elements)
        if size <= CHUNK_ELEMENTS_MAX and len(value) + len(added) <= CHUNK_BYTES_MAX:
            self._size = size
            self._content = BYTE[size] + (added + value[1:] if front else value[1:] + added)
        elif front:
            self._fill(elements[::-1] + list_chunks.unpack(value, 1))
        else:
            self._fill(list_chunks.unpack(value, 1) + elements)

    def pop(self, count: int, *, front: bool = False) -> list[bytes]:
        """Remove up to `count` elements from the end, the last one first, or from the front. Return them."""
        popped: list[bytes] = []
        while len(popped) < count and self._size:
            elements = self._pop_chunk(count - len(popped), front=front)
            self._database.budget.hold(total_length(elements))
            popped += elements
        self._shrink()
        return popped

    # One element.

    def get(self, index: int) -> bytes:
        """Return the element at an index, which must be there. No index here is negative."""
        if not self.collection:
            return list_chunks.element_at(self._content, index, 1)
        page, part, rest = self._counts.find_at(index)
        return list_chunks.element_at(self._chunk(self._counts.name((page, part))), rest)

    def set(self, index: int, element: bytes) -> None:
        """Replace the element at an index, which must be there."""
        self._before_growth([element])
        self._splice(index, 1, [element])
        self._after_removal()

    def insert(self, index: int, element: bytes) -> None:
        """Insert an element, so that it has this index. The list must not be empty."""
        self._before_growth([element])
        self._splice(index, 0, [element])

    # Many elements.

    def elements(self, start: int = 0, stop: int | None = None) -> Iterable[bytes]:
        """Return the elements from index `start` on, up to `stop`. The list must not change meanwhile."""
        stop = self._size if stop is None else min(stop, self._size)
        if start >= stop:
            return ()
        if not self.collection:
            return list_chunks.between(self._content[1:], self._size, start, stop)
        return self._elements_of_chunks(start, stop)

    def _elements_of_chunks(self, start: int, stop: int) -> Iterator[bytes]:
        page, part, skipped = self._counts.find_at(start)
        left = stop - start
        for _, name, count in self._counts.walk((page, part)):
            chunk = self._chunk(name)
            self._database.budget.hold(len(chunk))
            yield from list_chunks.between(chunk, count, skipped, skipped + left)
            left -= count - skipped
            if left <= 0:
                return
            skipped = 0

    def find(
        self, element: bytes, *, reverse: bool = False, most: int | None = None, spend: Spend = spend_nothing
    ) -> Iterator[int]:
        """Yield the indexes of all elements that equal `element`; with `reverse` the last one first.

        `most` limits the search to this many elements. The list must not change meanwhile.
        """
        stop = self._size if most is None else min(most, self._size)
        for _, _, seen, count, found in self._search(element, stop, spend, reverse=reverse):
            for index in found:
                distance = seen + (count - 1 - index if reverse else index)
                if distance >= stop:
                    return
                yield self._size - 1 - distance if reverse else distance

    def remove(
        self, element: bytes, count: int, *, reverse: bool = False, spend: Spend = spend_nothing
    ) -> int:
        """Remove the first (`reverse`: last) `count` occurrences of `element`; return how many."""
        if not self.collection:
            return self._remove_packed(element, count, reverse=reverse) if count else 0
        affected: list[tuple[Place, bytes, list[int]]] = []
        left = count
        for place, name, _, _, found in self._search(element, self._size, spend, reverse=reverse):
            spend(CHANGE_WORK)
            affected.append((place, name, found[:left]))
            left -= len(affected[-1][2])
            if not left:
                break
        if not reverse:
            affected.reverse()  # The last place first: removing a chunk moves those after it.
        for place, name, found in affected:
            elements = list_chunks.unpack(self._chunk(name))
            for index in sorted(found, reverse=True):
                del elements[index]
            self._size -= len(found)
            self._bytes -= len(element) * len(found)
            self._reweigh([element], -len(found))
            self._replace_chunk(place, name, list_chunks.pack(elements), -len(found))
        self._describe()
        self._shrink()
        return count - left

    def _remove_packed(self, element: bytes, count: int, *, reverse: bool) -> int:
        chunk = self._content[1:]
        self._database.budget.touch(len(chunk))
        found = list_chunks.find(chunk, element)
        found = found[-count:] if reverse else found[:count]
        self._size -= len(found)
        self._content = BYTE[self._size] + list_chunks.without(chunk, found)
        self._after_removal()
        return len(found)

    def trim(self, start: int, stop: int) -> None:
        """Keep only the elements from index `start` on, up to `stop`.

        The work grows with the elements that stay or with those that go, whichever are fewer.
        """
        stop = min(stop, self._size)
        if start >= stop:
            self.clear()
        elif self.collection and stop - start > self._size // 2:
            self._discard(self._size - stop, front=False)
            self._discard(start, front=True)
        else:
            self._keep_copy(start, stop)

    def cut(self, start: int, stop: int, spend: Spend) -> None:
        """Do what `trim` does, with little work however many elements stay or go. That gives other rows."""
        stop = min(stop, self._size)
        kept = stop - start
        most_go = self._size - kept > max(kept, CHUNK_ELEMENTS_MAX)
        if kept <= 0:
            self.clear()
        elif not self.collection or (most_go and self._weigh(start, stop, spend) >= 0):
            spend(min(kept, self._size - kept) // ELEMENTS_PER_WORK)
            self._keep_copy(start, stop)
        else:
            self._cut_end(self._size - stop, spend, front=False)
            self._cut_end(start, spend, front=True)
            self._shrink()

    def clear(self) -> None:
        """Remove all elements, however many they are. The rows go with the key."""
        self.collection = self._size = 0
        self._content = _EMPTY
        self._quicklist = False
        self._weight = _UNWEIGHED

    def fill(self, elements: list[bytes]) -> None:
        """Give a list new elements in place of the old ones."""
        self._fill(elements)
        self._quicklist = self._database.settings.listpacks and not self._is_within(1, 0, 0)

    # The encoding.

    def _before_growth(self, elements: list[bytes]) -> None:
        """Let a listpack become a quicklist if these elements do not fit."""
        if not self._quicklist and self._database.settings.listpacks:
            self._quicklist = not self._is_within(1, len(elements), total_length(elements))

    def _after_removal(self) -> None:
        """Let a quicklist become a listpack if it has shrunk to half a node."""
        if self._quicklist:
            self._quicklist = not self._is_within(2, 0, 0)

    def _is_within(self, divisor: int, added: int, added_bytes: int) -> bool:
        """Tell whether the list, with more elements and bytes, fits a node that is divided by a number."""
        settings = self._database.settings
        count_max = settings.list_max_listpack_size
        if count_max >= 0 and self._size + added > max(count_max, 1) // divisor:
            return False
        room = (
            settings.list_node_bytes_max // (divisor if count_max < 0 else 1) - OVERHEAD_BYTES - added_bytes
        )
        if not self.collection:  # An element takes less in a listpack than here.
            content = self._content
            return len(content) <= room or listpack_bytes(list_chunks.unpack(content, 1)) <= room
        # An element takes two bytes at least, and an integer half its digits.
        if self._weight == _UNWEIGHED and 2 * self._size <= room and self._bytes <= 2 * room:
            self._find_weight(2 * room)
        return 0 <= self._weight <= room

    def _find_weight(self, bytes_max: int) -> None:
        """Weigh a list in chunks, unless it has more bytes than this. `_bytes` may be an estimate."""
        weight = size = 0
        for _, name, count in self._counts.walk((0, 0)):
            chunk = self._chunk(name)
            self._database.budget.touch(len(chunk))
            size += len(chunk) - LENGTH_BYTES * count
            if size > bytes_max:
                self._bytes = size
                self._describe()
                return
            weight += listpack_bytes(list_chunks.unpack(chunk))
        self._weight = weight

    def _reweigh(self, elements: list[bytes], times: int) -> None:
        """Take note that elements were added so many times. Negative: they were removed."""
        if self._weight != _UNWEIGHED:
            is_long = 2 * self._size > self._database.settings.list_node_bytes_max
            self._weight = _UNWEIGHED if is_long else self._weight + times * listpack_bytes(elements)

    # Chunks.

    def _fill(self, elements: list[bytes]) -> None:
        """Do what `fill` does. The encoding stays."""
        self._weight = _UNWEIGHED
        self._size = len(elements)
        self._bytes = total_length(elements)
        if _fits(elements):
            self.collection = 0
            self._content = BYTE[self._size] + list_chunks.pack(elements)
            return
        self.collection = self._database.create()
        self._next = 0
        self._open_rows()
        groups = _groups(elements)
        self._counts.create([self._new_chunk(group) for group in groups], list(map(len, groups)))
        self._describe()

    def _open_rows(self) -> None:
        self._rows = self._database.rows(self.collection)
        self._counts = RankIndex(self._database.orders(self.collection), b"")

    def _chunk(self, name: bytes) -> bytes:
        chunk = self._rows.get(name)
        assert chunk is not None, "a chunk is missing"
        return chunk

    def _new_chunk(self, elements: list[bytes]) -> bytes:
        """Store a new chunk; return its name."""
        name = _number(self._next)
        self._next += 1
        self._rows.put(name, list_chunks.pack(elements), new=True)
        return name

    def _push_rows(self, elements: list[bytes], *, front: bool) -> None:
        counts = self._counts
        place = (0, 0) if front else counts.last()
        name = counts.name(place)
        chunk = self._chunk(name)
        groups = _groups(elements, counts.count(place), len(chunk))
        group = groups.pop(0)
        if group:
            added = _packed_in_order(group, front=front)
            self._rows.put(name, added + chunk if front else chunk + added)
            counts.change(place, len(group))
        for group in groups:
            if not front:
                page, part = counts.last()
                place = page, part + 1
            counts.insert(place, self._new_chunk(group[::-1] if front else group), len(group))
        self._size += len(elements)
        self._bytes += total_length(elements)
        self._reweigh(elements, 1)
        self._describe()

    def _keep_copy(self, start: int, stop: int) -> None:
        self._fill(list(self.elements(start, stop)))
        self._after_removal()

    def _cut_end(self, count: int, spend: Spend, *, front: bool) -> None:
        """Remove elements at one end of the chunks. The list has more than that."""
        if not count:
            return
        counts, size = self._counts, self._size
        if count >= counts.count((0, 0) if front else counts.last()):
            # The first or last element that stays, and the elements of its chunk that go.
            page, part, rest = counts.find_at(count if front else size - count - 1)
            rest = rest if front else counts.count((page, part)) - 1 - rest
            self._drop_chunks(0 if front else size - count + rest, count - rest, spend)
            count = rest
        if count:
            spend(count // ELEMENTS_PER_WORK)
            self._pop_chunk(count, front=front)

    def _drop_chunks(self, start: int, count: int, spend: Spend) -> None:
        """Remove the chunks that have exactly the `count` elements from index `start` on."""
        counts = self._counts
        dropped_bytes = self._weigh(start, start + count, spend)
        if dropped_bytes < 0:
            self._weight = _UNWEIGHED
        elif self._weight != _UNWEIGHED:
            self._weight -= listpack_bytes(list(self.elements(start, start + count)))
        first, last = counts.find_at(start)[:2], counts.find_at(start + count - 1)[:2]
        spend(PAGE_WORK * (last[0] - first[0] + 1))
        self._delete_chunks(sorted(counts.cut(first, last)), spend)
        if dropped_bytes >= 0:
            self._bytes -= dropped_bytes
        else:  # The elements that went may have been far larger than the others.
            share = self._bytes * (self._size - count) // self._size
            self._bytes = min(share, counts.pages() * PAGE_PARTS_MAX * CHUNK_BYTES_MAX)
        self._size -= count
        self._describe()

    def _delete_chunks(self, names: list[bytes], spend: Spend) -> None:
        """Delete rows, whose names are in order. Pushes at one end give long runs of consecutive numbers."""

        def missing_before(at: int) -> int:
            return int.from_bytes(names[at], "big") - at

        single: list[bytes] = []
        at = 0
        while at < len(names):
            missing = missing_before(at)
            if at + RANGE_ROWS_MIN <= len(names) and missing_before(at + RANGE_ROWS_MIN - 1) == missing:
                end = bisect_right(range(len(names)), missing, at, key=missing_before)
                self._rows.drop_range(names[at], names[end - 1] + b"\0")
            else:
                end = at + max(1, RANGE_ROWS_MIN // 8)
                single += names[at:end]
            at = end
        spend(len(single) // 2)
        self._rows.delete_all(single)

    def _weigh(self, start: int, stop: int, spend: Spend) -> int:
        """Return the bytes of the elements in the chunks of some indexes; -1 if that is too much to read."""
        if stop - start > WEIGHED_ELEMENTS_MAX:
            return -1
        page, part, skipped = self._counts.find_at(start)
        left, size = stop - start + skipped, 0
        for _, name, count in self._counts.walk((page, part)):
            spend(2)
            size += len(self._chunk(name)) - LENGTH_BYTES * count
            left -= count
            if left <= 0 or size > WEIGHED_BYTES_MAX:
                break
        return size if size <= WEIGHED_BYTES_MAX else -1

    def _discard(self, count: int, *, front: bool) -> None:
        """Do what `pop` does, and keep no element. The list has that many."""
        while count:
            count -= len(self._pop_chunk(count, front=front))
        self._shrink()

    def _pop_chunk(self, count: int, *, front: bool) -> list[bytes]:
        """Pop up to `count` elements from the first or last chunk."""
        counts = self._counts if self.collection else None
        if counts is None:
            size, chunk = self._size, self._content[1:]
        else:
            place = (0, 0) if front else counts.last()
            name = counts.name(place)
            size, chunk = counts.count(place), self._chunk(name)
        count = min(count, size)
        cut = list_chunks.offset(chunk, count if front else size - count)
        popped = list_chunks.unpack(chunk[:cut]) if front else list_chunks.unpack(chunk, cut)[::-1]
        rest = chunk[cut:] if front else chunk[:cut]
        self._size -= count
        if counts is None:
            self._content = BYTE[self._size] + rest
            return popped
        self._bytes -= total_length(popped)
        self._reweigh(popped, -1)
        if rest:
            self._rows.put(name, rest)
            counts.change(place, -count)
        elif self._size:
            self._rows.delete(name)
            counts.remove(place)
        self._describe()
        return popped

    def _splice(self, index: int, removed: int, added: list[bytes]) -> None:
        """Replace the elements from an index on."""
        if not self.collection:
            elements = list_chunks.unpack(self._content, 1)
            elements[index : index + removed] = added
            self._fill(elements)
        elif index == self._size:
            self._push_rows(added, front=False)
        else:
            page, part, start = self._counts.find_at(index)
            name = self._counts.name((page, part))
            chunk = self._chunk(name)
            at = list_chunks.offset(chunk, start)
            end = list_chunks.offset(chunk, removed, at)
            old = list_chunks.unpack(chunk[at:end])
            chunk = b"%b%b%b" % (chunk[:at], list_chunks.pack(added), chunk[end:])
            self._size += len(added) - removed
            self._bytes += total_length(added) - total_length(old)
            self._reweigh(added, 1)
            self._reweigh(old, -1)
            self._replace_chunk((page, part), name, chunk, len(added) - removed)
            self._describe()

    def _replace_chunk(self, place: Place, name: bytes, chunk: bytes, difference: int) -> None:
        """Give a chunk other elements, `difference` more than it had."""
        counts, count = self._counts, list_chunks.count_of(chunk)
        if not count:
            if self._size:
                self._rows.delete(name)
                counts.remove(place)
        elif _fits_packed(count, len(chunk)) or count == 1:
            self._rows.put(name, chunk)
            if difference:
                counts.change(place, difference)
            if count < CHUNK_ELEMENTS_MIN:
                self._join(place, name, chunk, count)
        else:
            first, *others = _halves(list_chunks.unpack(chunk))
            self._rows.put(name, list_chunks.pack(first))
            counts.change(place, len(first) - count + difference)
            for group in others:
                page, part = place
                place = counts.insert((page, part + 1), self._new_chunk(group), len(group))

    def _join(self, place: Place, name: bytes, chunk: bytes, count: int) -> None:
        """Move the elements of the next chunk into a small one, if the result is not almost full."""
        counts = self._counts
        following = counts.next(place)
        if following is None or following[0] != place[0]:
            return
        added = counts.count(following)
        if count + added > CHUNK_ELEMENTS_MAX * 3 // 4:
            return
        other = counts.name(following)
        behind = self._chunk(other)
        if len(chunk) + len(behind) <= CHUNK_BYTES_MAX * 3 // 4:
            self._rows.put(name, chunk + behind)
            self._rows.delete(other)
            counts.remove(following)
            counts.change(place, added)

    def _search(
        self, element: bytes, most: int, spend: Spend, *, reverse: bool
    ) -> Iterator[tuple[Place, bytes, int, int, list[int]]]:
        """Search the chunks of the first `most` elements.

        Yields:
            For each chunk that has `element`: its place and name, the elements that were searched before it,
            its own elements, and the indexes of `element` in it.
        """
        if not self.collection:
            chunk_list: Iterator[tuple[Place, bytes, int]] = iter([((0, 0), b"", self._size)])
        else:
            chunk_list = self._counts.walk(self._counts.last() if reverse else (0, 0), reverse=reverse)
        budget, seen, sought = self._database.budget, 0, list_chunks.pack([element])
        for place, name, count in chunk_list:
            spend(2)
            chunk = self._chunk(name) if self.collection else self._content[1:]
            budget.touch(len(chunk))
            if chunk.find(sought) >= 0:
                spend(count // ELEMENTS_PER_WORK)
                found = list_chunks.find(chunk, element)
                if found:
                    yield place, name, seen, count, found[::-1] if reverse else found
            seen += count
            if seen >= most:
                return

    def _shrink(self) -> None:
        """Move a list that has become small back into its record, and update its encoding."""
        if not self._size:
            self.clear()
        elif self.collection and self._size <= PACKED_AGAIN_MAX and self._bytes <= CHUNK_BYTES_MAX // 4:
            size = self._weigh(0, self._size, spend_nothing)  # `_bytes` may be an estimate.
            if 0 <= size <= CHUNK_BYTES_MAX // 4:
                self._fill(list(self.elements()))
            else:
                self._bytes = size if size >= 0 else WEIGHED_BYTES_MAX
                self._describe()
        self._after_removal()

    def _describe(self) -> None:
        self._bytes = max(self._bytes, 0)  # It may be an estimate.
        self._content = _encode_head(self._size, self._bytes, self._next)


def _packed_in_order(pushed: list[bytes], *, front: bool) -> bytes:
    """Pack elements in the order that they have in the list after they are pushed one by one."""
    return list_chunks.pack(pushed[::-1] if front and len(pushed) > 1 else pushed)


def _fits(elements: list[bytes]) -> bool:
    """Tell whether a chunk, or a record, may have these elements."""
    return _fits_packed(len(elements), total_length(elements) + LENGTH_BYTES * len(elements))


def _fits_packed(count: int, size: int) -> bool:
    return count <= CHUNK_ELEMENTS_MAX and size < CHUNK_BYTES_MAX


def _groups(elements: list[bytes], count: int = 0, size: int = 0) -> list[list[bytes]]:
    """Divide elements among chunks.

    The first group goes to a chunk that already has `count` elements and `size` bytes; it may be empty.
    """
    groups: list[list[bytes]] = [[]]
    for element in elements:
        count += 1
        size += LENGTH_BYTES + len(element)
        if count > 1 and (count > CHUNK_ELEMENTS_MAX or size > CHUNK_BYTES_MAX):
            groups.append([])
            count, size = 1, LENGTH_BYTES + len(element)
        groups[-1].append(element)
    return groups


def _halves(elements: list[bytes]) -> list[list[bytes]]:
    """Divide the elements of a chunk that has become too large, so that each part has room for more."""
    if _fits(elements) or len(elements) == 1:
        return [elements]
    half = len(elements) // 2
    return _halves(elements[:half]) + _halves(elements[half:])
