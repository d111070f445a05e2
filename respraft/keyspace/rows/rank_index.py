"""A rank index: a long sequence of parts, each with a name and a number of elements.

It finds the part that has the element at a position, and how many elements lie before a part, without reading
the elements. `ranks.py` uses it for rows in the order of their keys, `keyspace/types/lists.py` for the chunks
of a list.

The parts are stored in pages. The rows of a map, all with one prefix:

    b"p"               for each page: its number (4); then for each page: its elements (4)
    b"f"               the name of the first part of each page
    b"n" | page (4)    the name of each part of a page
    b"c" | page (4)    the elements of each part of a page (1)

Counts and names have rows of their own because each new element changes a count, and hardly any changes a
name. So one more element in a collection of 1,000,000 writes about 700 bytes.

The number of pages has no limit. With 100,000,000 elements, each change writes a row of 50 KB.
"""

import struct
from collections.abc import Iterator
from itertools import accumulate
from typing import TYPE_CHECKING, Final, TypeAlias

from respraft.byte_strings import BYTE, uint32_at
from respraft.keyspace.rows.ordered_map import Rows

if TYPE_CHECKING:
    from mypy_extensions import i64

COUNT_MAX: Final = 255
"""The most elements that a part can have."""

PAGE_PARTS_MAX: Final = 256
"""A page with more parts becomes two."""

PAGE_PARTS: Final = 192
"""Parts of a page after `create`, and at most after two pages have become one."""

PAGE_PARTS_MIN: Final = 64
"""A page with fewer parts joins the next one, if both together are small enough."""

Place: TypeAlias = tuple[int, int]
"""Where a part is: its page, counted from the first one, and its position in the page. The next change of the
sequence may move it."""


class RankIndex:
    __slots__ = ("_pages_key", "_prefix", "_rows")

    def __init__(self, rows: Rows, prefix: bytes) -> None:
        """Open a sequence.

        Args:
            rows: A map that keeps it.
            prefix: What the keys of all its rows begin with. Nothing else in the map has it.
        """
        self._rows = rows
        self._prefix = prefix
        self._pages_key = prefix + b"p" if prefix else b"p"  # A constant is hashed once.

    def create(self, names: list[bytes], counts: list[int]) -> None:
        """Make the sequence. There is at least one part, and there was no sequence before."""
        starts = range(0, len(names), PAGE_PARTS)
        for number, start in enumerate(starts):
            self._put_page(
                number, names[start : start + PAGE_PARTS], bytes(counts[start : start + PAGE_PARTS])
            )
        sums = [sum(counts[start : start + PAGE_PARTS]) for start in starts]
        self._put_pages(list(range(len(starts))), sums, [names[start] for start in starts])

    def recreate(self, names: list[bytes], counts: list[int]) -> None:
        """Give the sequence other parts, at least one."""
        for number in self._all_pages()[0]:
            if number * PAGE_PARTS >= len(names):
                self._delete_page(number.to_bytes(4, "big"))
        self.create(names, counts)

    # Finding parts.

    def find(self, key: bytes) -> Place:
        """Return the last part whose name is not greater than `key`, or the first part if there is none.

        The names must be in order.
        """
        page = _find(self._row(b"f"), key)
        return page, _find(self._page_row(b"n", page), key)

    def find_at(self, position: int) -> tuple[int, int, int]:
        """Return the place of the part that has an element, and the element's position in it.

        The sequence must have an element at that position.
        """
        pages = self._pages()
        left: i64 = position
        at: i64 = len(pages) // 2
        page = 0
        while left >= (elements := uint32_at(pages, at)):
            left -= elements
            at += 4
            page += 1
        counts = self._page_row(b"c", page)
        part: i64 = 0
        count: i64 = counts[0]
        while left >= count:
            left -= count
            part += 1
            count = counts[part]
        return page, part, left

    def last(self) -> Place:
        """Return the place of the last part."""
        page = self.pages() - 1
        return page, len(self._page_row(b"c", page)) - 1

    def next(self, place: Place) -> Place | None:
        """Return the place after another one; None after the last part."""
        page, part = place
        if part + 1 < len(self._page_row(b"c", page)):
            return page, part + 1
        return (page + 1, 0) if page + 1 < self.pages() else None

    def walk(self, place: Place, *, reverse: bool = False) -> Iterator[tuple[Place, bytes, int]]:
        """Yield place, name and count of a part and all later ones (`reverse`: earlier ones)."""
        page, start = place
        pages = self.pages()
        while 0 <= page < pages:
            number = self._number(page)
            names = self._row(b"n" + number)
            counts = self._row(b"c" + number)
            start = start if start >= 0 else len(counts) - 1
            for part in range(start, -1, -1) if reverse else range(start, len(counts)):
                yield (page, part), _name(names, part), counts[part]
            page += -1 if reverse else 1
            start = -1 if reverse else 0

    # Looking at parts.

    def before(self, place: Place) -> int:
        """Return how many elements lie before a part."""
        page, part = place
        return sum(self._sums()[:page]) + sum(self._page_row(b"c", page)[:part])

    def total(self) -> int:
        """Return the number of all elements."""
        return sum(self._sums())

    def name(self, place: Place) -> bytes:
        """Return the name of a part."""
        name = _name(self._page_row(b"n", place[0]), place[1])
        self._rows.budget.touch_row(name)
        return name

    def count(self, place: Place) -> int:
        """Return the number of elements of a part."""
        return self._page_row(b"c", place[0])[place[1]]

    def pages(self) -> int:
        """Return the number of pages."""
        return len(self._pages()) // 8

    def parts(self, page: int) -> tuple[list[bytes], list[int]]:
        """Return the names of the parts of a page, and their numbers of elements."""
        number = self._number(page)
        return _names(self._row(b"n" + number)), list(self._row(b"c" + number))

    # Changing parts.

    def change(self, place: Place, difference: int) -> int:
        """Add to the number of elements of a part, and return the new number."""
        pages = self._pages()
        count = self._add_to_part(pages, place, difference)
        self._rows.put(self._pages_key, _with_more(pages, place[0], difference))
        return count

    def transfer(self, source: Place, target: Place) -> int:
        """Count an element of one part for another part. Return how many that one has now."""
        pages = self._pages()
        self._add_to_part(pages, source, -1)
        if source[0] != target[0]:
            self._rows.put(self._pages_key, _with_more(_with_more(pages, source[0], -1), target[0], 1))
        return self._add_to_part(pages, target, 1)

    def rename(self, place: Place, name: bytes) -> None:
        """Give a part another name."""
        page, part = place
        key = b"n" + self._number(page)
        self._put(key, _spliced(self._row(key), part, 1, name))
        if part == 0:
            self._name_page(page, name)

    def insert(self, place: Place, name: bytes, count: int) -> Place:
        """Insert a part at a place, so that the part that was there comes after it. Return where it is now.

        The place may also be the one after the last part of a page.
        """
        page, part = place
        number = self._number(page)
        names = _spliced(self._row(b"n" + number), part, 0, name)
        counts = self._row(b"c" + number)
        counts = counts[:part] + bytes((count,)) + counts[part:]
        if part == 0:
            self._name_page(page, name)
        self._add_to_page(page, count)
        if len(counts) <= PAGE_PARTS_MAX:
            self._put_packed_page(number, names, counts)
            return place
        half = len(counts) // 2
        self._split(page, half, _names(names), counts)
        return place if part < half else (page + 1, part - half)

    def remove(self, place: Place) -> None:
        """Remove a part with its elements. The sequence must have another one."""
        page, part = place
        number = self._number(page)
        names = _spliced(self._row(b"n" + number), part, 1, None)
        counts = self._row(b"c" + number)
        self._add_to_page(page, -counts[part])
        counts = counts[:part] + counts[part + 1 :]
        if counts:
            self._put_packed_page(number, names, counts)
            if part == 0:
                self._name_page(page, _name(names, 0))
            if len(counts) < PAGE_PARTS_MIN and page + 1 < self.pages():
                self._join(page, names, counts)
        else:
            self._remove_page(page)

    def replace(self, page: int, names: list[bytes], counts: list[int]) -> None:
        """Give a page other parts, at least one. It becomes several pages if they are too many."""
        numbers, sums, firsts = self._all_pages()
        step = len(names) if len(names) <= PAGE_PARTS_MAX else PAGE_PARTS
        starts = range(0, len(names), step)
        new = max(numbers) + 1
        used = [numbers[page], *range(new, new + len(starts) - 1)]
        for number, start in zip(used, starts, strict=True):
            self._put_page(number, names[start : start + step], bytes(counts[start : start + step]))
        numbers[page : page + 1] = used
        sums[page : page + 1] = [sum(counts[start : start + step]) for start in starts]
        firsts[page : page + 1] = [names[start] for start in starts]
        self._put_pages(numbers, sums, firsts)

    def cut(self, first: Place, last: Place) -> list[bytes]:
        """Remove the parts from one place to another, both included; return their names. Others remain."""
        numbers, sums, firsts = self._all_pages()
        removed: list[bytes] = []
        for page in range(first[0], last[0] + 1):
            names, counts = self.parts(page)
            start, stop = first[1] if page == first[0] else 0, last[1] + 1 if page == last[0] else len(names)
            removed += names[start:stop]
            del names[start:stop], counts[start:stop]
            if names:
                self._put_page(numbers[page], names, bytes(counts))
                sums[page], firsts[page] = sum(counts), names[0]
            else:
                self._delete_page(numbers[page].to_bytes(4, "big"))
                numbers[page] = -1
        kept = [page for page, number in enumerate(numbers) if number >= 0]
        self._put_pages(
            [numbers[page] for page in kept], [sums[page] for page in kept], [firsts[page] for page in kept]
        )
        return removed

    # Pages.

    def _split(self, page: int, half: int, names: list[bytes], counts: bytes) -> None:
        """Make two pages out of one that has too many parts. The first page gets `half` of them."""
        numbers, sums, firsts = self._all_pages()
        new = max(numbers) + 1
        self._put_page(numbers[page], names[:half], counts[:half])
        self._put_page(new, names[half:], counts[half:])
        numbers.insert(page + 1, new)
        sums[page : page + 1] = [sum(counts[:half]), sum(counts[half:])]
        firsts.insert(page + 1, names[half])
        self._put_pages(numbers, sums, firsts)

    def _join(self, page: int, packed: bytes, counts: bytes) -> None:
        """Move the parts of the next page into this one, unless they are too many."""
        next_number = self._number(page + 1)
        next_counts = self._row(b"c" + next_number)
        if len(counts) + len(next_counts) > PAGE_PARTS:
            return
        names = _names(packed) + _names(self._row(b"n" + next_number))
        self._put_page(int.from_bytes(self._number(page), "big"), names, counts + next_counts)
        self._add_to_page(page, sum(next_counts))
        self._remove_page(page + 1)

    def _remove_page(self, page: int) -> None:
        numbers, sums, firsts = self._all_pages()
        self._delete_page(self._number(page))
        del numbers[page], sums[page], firsts[page]
        self._put_pages(numbers, sums, firsts)

    def _delete_page(self, number: bytes) -> None:
        self._rows.delete(self._prefix + b"n" + number)
        self._rows.delete(self._prefix + b"c" + number)

    def _all_pages(self) -> tuple[list[int], list[int], list[bytes]]:
        """Return number, elements and first name of each page."""
        row = self._pages()
        integers = list(struct.unpack(f">{len(row) // 4}I", row))
        pages = len(integers) // 2
        return integers[:pages], integers[pages:], _names(self._row(b"f"))

    def _number(self, page: int) -> bytes:
        return self._pages()[4 * page : 4 * page + 4]

    def _sums(self) -> tuple[int, ...]:
        """Return the number of elements of each page."""
        row = self._pages()
        pages = len(row) // 8
        return struct.unpack_from(f">{pages}I", row, 4 * pages)

    def _add_to_part(self, pages: bytes, place: Place, difference: int) -> int:
        """Change the count of a part, and not that of its page. Return the new count."""
        page, part = place
        key = self._page_key(b"c", pages, page)
        counts = self._stored(key)
        count = counts[part] + difference
        assert 0 <= count <= COUNT_MAX, "a count has one byte"
        self._rows.put(key, b"%b%b%b" % (counts[:part], BYTE[count], counts[part + 1 :]))
        return count

    def _add_to_page(self, page: int, difference: int) -> None:
        self._put(b"p", _with_more(self._pages(), page, difference))

    def _name_page(self, page: int, name: bytes) -> None:
        self._put(b"f", _spliced(self._row(b"f"), page, 1, name))

    # Rows.

    def _put_pages(self, numbers: list[int], sums: list[int], firsts: list[bytes]) -> None:
        self._put(b"p", struct.pack(f">{2 * len(numbers)}I", *numbers, *sums))
        self._put(b"f", _packed(firsts))

    def _put_page(self, number: int, names: list[bytes], counts: bytes) -> None:
        self._put_packed_page(number.to_bytes(4, "big"), _packed(names), counts)

    def _put_packed_page(self, number: bytes, names: bytes, counts: bytes) -> None:
        self._put(b"n" + number, names)
        self._put(b"c" + number, counts)

    def _row(self, key: bytes) -> bytes:
        return self._stored(self._prefix + key)

    def _pages(self) -> bytes:
        return self._stored(self._pages_key)

    def _stored(self, key: bytes) -> bytes:
        value = self._rows.get(key)
        assert value is not None, "a row of the sequence is missing"
        return value

    def _page_row(self, kind: bytes, page: int) -> bytes:
        """Return the names or the counts of a page."""
        return self._stored(self._page_key(kind, self._pages(), page))

    def _page_key(self, kind: bytes, pages: bytes, page: int) -> bytes:
        return b"%b%b%b" % (self._prefix, kind, pages[4 * page : 4 * page + 4])

    def _put(self, key: bytes, value: bytes) -> None:
        self._rows.put(self._prefix + key, value)


def _with_more(pages: bytes, page: int, difference: int) -> bytes:
    """Return the row about pages with another number of elements for one of them."""
    at = len(pages) // 2 + 4 * page
    return b"%b%b%b" % (pages[:at], (uint32_at(pages, at) + difference).to_bytes(4, "big"), pages[at + 4 :])


# Names lie in a row as: number of names (2), where each name ends (4 each), all names.


def _packed(names: list[bytes]) -> bytes:
    return struct.pack(f">H{len(names)}I", len(names), *accumulate(map(len, names))) + b"".join(names)


def _names(packed: bytes) -> list[bytes]:
    number = packed[0] << 8 | packed[1]
    start = first = 2 + 4 * number
    names = []
    for end in struct.unpack_from(f">{number}I", packed, 2):
        names.append(packed[start : first + end])
        start = first + end
    return names


def _spliced(packed: bytes, position: int, removed: int, name: bytes | None) -> bytes:
    """Return the row with `name`, or nothing, in place of `removed` names. It unpacks no name."""
    number = packed[0] << 8 | packed[1]
    first, at, behind = 2 + 4 * number, 2 + 4 * position, 2 + 4 * (position + removed)
    start = int.from_bytes(packed[at - 4 : at], "big") if position else 0
    end = int.from_bytes(packed[behind - 4 : behind], "big") if removed else start
    added = name or b""
    # All later ends move by the same distance. As the digits of one number, they need one addition.
    later = number - position - removed
    ends = int.from_bytes(packed[behind:first], "big")
    ends += (len(added) - (end - start)) * int.from_bytes(b"\0\0\0\1" * later, "big")
    return b"".join(
        [
            (number - removed + (0 if name is None else 1)).to_bytes(2, "big"),
            packed[2:at],
            b"" if name is None else (start + len(added)).to_bytes(4, "big"),
            ends.to_bytes(4 * later, "big"),
            packed[first : first + start],
            added,
            packed[first + end :],
        ]
    )


def _name(packed: bytes, position: int) -> bytes:
    first = 2 + 4 * (packed[0] << 8 | packed[1])
    at = 4 * position + 2
    start = uint32_at(packed, at - 4) if position else 0
    return packed[first + start : first + uint32_at(packed, at)]


def _find(packed: bytes, key: bytes) -> int:
    """Return the position of the last name that is not greater than `key`; 0 if there is none."""
    number = packed[0] << 8 | packed[1]
    first = 2 + 4 * number
    low, longest = 1, len(key) + 1
    while low < number:
        middle = (low + number) >> 1
        # Arithmetic with bytes, because it is faster than `int.from_bytes` once compiled.
        at = 4 * middle - 2
        start = packed[at] << 24 | packed[at + 1] << 16 | packed[at + 2] << 8 | packed[at + 3]
        end = packed[at + 4] << 24 | packed[at + 5] << 16 | packed[at + 6] << 8 | packed[at + 7]
        if end - start > longest:  # A name may be very long.
            end = start + longest
        if key < packed[first + start : first + end]:
            number = middle
        else:
            low = middle + 1
    return low - 1
