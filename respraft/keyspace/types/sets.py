"""Sets: members without order.

A small set is packed into the record of its key: as `intset.py` if all members are integers, else as
`packed_pairs.py`. The members of a large set have rows (`member_rows.py`).

    record    flags (1) | packed members
    record    flags (1) | head of the elements

The flags say in which form Redis would keep the set (`keyspace/settings.py`). An intset is in ascending
order, and a listpack in the order in which its members were added, also in rows.
"""

from collections.abc import Iterable
from itertools import takewhile
from typing import ClassVar, Final

from respraft.byte_strings import BYTE, longest_length, total_length
from respraft.keyspace.database import Database
from respraft.keyspace.rows.ranks import are_many
from respraft.keyspace.rows.record import ELEMENTS, SET, refer
from respraft.keyspace.settings import Settings
from respraft.keyspace.types import intset, packed_pairs
from respraft.keyspace.types.collection import Value
from respraft.keyspace.types.intset import INTEGER_BYTES
from respraft.keyspace.types.member_rows import AT_ONCE_BYTES_MAX, LISTPACK_MAX, MemberRows
from respraft.keyspace.types.packed_pairs import ABSENT, PAIR_BYTES

PACKED_MEMBERS_MAX: Final = 128
"""A set with more members has rows, unless they are integers."""

PACKED_BYTES_MAX: Final = 4 << 10
"""A set that would take more bytes than this in its record has rows."""

PACKED_AGAIN_MAX: Final = 32
"""A set that has shrunk to this many members moves back into its record, if they are small."""

PACKED_INTEGERS_MAX: Final = 512
"""A set with more members has rows, also if they are integers."""

_INTSET: Final = 0
_HASHTABLE: Final = 1
_LISTPACK: Final = 2
"""The flags. A set that grows goes from intset to listpack to hash table, and does not go back."""

_ENCODINGS: Final = (b"intset", b"hashtable", b"listpack")


class Set(Value):
    TYPE: ClassVar[int] = SET

    __slots__ = ("_elements", "_flags", "_packed")

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        super().__init__(database, collection, value)
        self._flags = value[0] if value else _INTSET
        self._packed = value[1:]
        if collection:
            self._elements = MemberRows(database, collection, value[1:], ordered=self._flags == _LISTPACK)

    @property
    def value(self) -> bytes:
        """Return what the record must have. Every change of the set changes this."""
        return BYTE[self._flags] + (self._elements.head() if self.collection else self._packed)

    def __len__(self) -> int:
        if self.collection:
            return self._elements.count
        return len(self._packed) // INTEGER_BYTES if self._flags == _INTSET else self._packed[0]

    @property
    def empty(self) -> bool:
        """Whether it has no members, so that its key must be deleted."""
        return len(self) == 0

    @property
    def encoding(self) -> bytes:
        """Return what OBJECT ENCODING answers."""
        return _ENCODINGS[self._flags]

    @property
    def size(self) -> int:
        """Return the bytes of all members."""
        return self._elements.size if self.collection else len(self._packed)

    @property
    def extent(self) -> tuple[int, int]:
        """Return the number of members and their bytes."""
        return len(self), self.size

    # One member.

    def __contains__(self, member: bytes) -> bool:
        if self.collection:
            return self._elements.get(member) is not None
        return self._find(member) != ABSENT

    def add(self, member: bytes) -> bool:
        """Add a member; return whether it is new."""
        if self.collection:
            if self._may_become_listpack() and not intset.encode(member):
                members = [*self.members(), member]
                self._database.drop(refer(ELEMENTS, self.collection))  # The record may not know them yet.
                self.fill(members, b"listpack")
            elif self._elements.put(member, b"") is None:
                self._check_rows([member])
            else:
                return False
            return True
        old = self._packed
        if self._flags == _INTSET:
            return self._add_to_intset(member)
        if packed_pairs.find(old, member) != ABSENT:
            return False
        if self._flags == _LISTPACK and not _fits_listpack(self._database.settings, old[0] + 1, len(member)):
            self._flags = _HASHTABLE
        if old[0] < PACKED_MEMBERS_MAX and len(old) + PAIR_BYTES + len(member) <= PACKED_BYTES_MAX:
            self._packed = packed_pairs.append(old, member, b"")
        else:
            self._fill([*self.members(), member])
        return True

    def add_all(self, members: list[bytes]) -> int:
        """Add members; return how many of them are new."""
        added = 0
        too_many = (len(members) > 1 or not self._packed) and self._expect(members)
        for at, member in enumerate(members):
            if self.collection and not self._may_become_listpack():
                rest = members[at:]
                added += self._elements.put_many(dict.fromkeys(rest, b""))
                if added:
                    self._check_rows(rest)
                break
            added += self.add(member)
        if added and too_many:
            self._become_hashtable()
        return added

    def remove(self, member: bytes) -> bool:
        """Remove a member; tell whether it was there."""
        if self.collection:
            if self._elements.remove(member) is None:
                return False
            self._shrink()
            return True
        at = self._find(member)
        if at == ABSENT:
            return False
        remove = intset.remove if self._flags == _INTSET else packed_pairs.remove
        self._packed = remove(self._packed, at)
        return True

    # Many members.

    def remove_many(self, members: list[bytes]) -> int:
        """Do what `remove` does for each member; return how many were there. That gives other rows."""
        if not (self.collection and are_many(len(members), len(self))):
            return sum([self.remove(member) for member in members])
        removed = self._elements.remove_many(members)
        if not self._elements.count:
            self.fill([])
        else:
            self._shrink()
        return removed

    def contains_each(self, members: list[bytes]) -> list[bool]:
        """Tell for each member whether it is there."""
        if self.collection:
            return self._elements.contains_each(members)
        if len(members) == 1:
            return [members[0] in self]
        return list(map(set(self.members()).__contains__, members))

    def members(self) -> Iterable[bytes]:
        """Return all members. The set must not change meanwhile."""
        if self.collection:
            names = self._elements.names()
            return sorted(names, key=int) if self._flags == _INTSET and self._is_read_whole() else names
        return intset.decode(self._packed) if self._flags == _INTSET else packed_pairs.names(self._packed)

    def members_at(self, positions: list[int]) -> list[bytes]:
        """Return the members at some positions, which are in ascending order and may repeat."""
        if self.collection:
            return [member for member, _ in self._elements.items_at(positions)]
        members = list(self.members())
        return [members[position] for position in positions]

    def members_between(self, start: int, stop: int) -> list[bytes]:
        """Return a part of `members`."""
        if self._is_read_whole():
            return list(self.members())[start:stop]
        return self.members_at(list(range(start, stop)))

    def fill(self, members: list[bytes], encoding: bytes = b"intset") -> None:
        """Give a set new members in place of the old ones. Each one comes once.

        The set gets this encoding, or the next one that can hold the members.
        """
        if encoding == b"intset" and self._may_be_intset(members, len(members)):
            self._flags = _INTSET
        elif encoding != b"hashtable" and _all_fit_listpack(self._database.settings, members):
            self._flags = _LISTPACK
        else:
            self._flags = _HASHTABLE
        self._fill(members)

    def scan(self, cursor: int, count: int, *, short: bool = False) -> tuple[int, list[bytes]]:
        """Return the next cursor, and about `count` members from `cursor` on (`keyspace/rows/cursors.py`).

        A packed set is returned whole, and so are an intset and a listpack.
        """
        if not self.collection or (self._is_read_whole() and self.size <= AT_ONCE_BYTES_MAX):
            return 0, list(self.members())
        cursor, found = self._elements.scan(cursor, count, short=short)
        return cursor, [member for member, _ in found]

    def _is_read_whole(self) -> bool:
        """Tell whether the members have another order than that of their places."""
        if self._flags == _INTSET and self.collection:
            return self._database.settings.listpacks and self._elements.count <= LISTPACK_MAX
        return self._flags == _LISTPACK or not self.collection

    def _expect(self, members: list[bytes]) -> bool:
        """Choose the encoding of a new set. Tell whether so many members are too many for the encoding.

        Redis takes all members of a command for different ones.
        """
        settings = self._database.settings
        if self._flags == _HASHTABLE or not settings.listpacks:
            return False
        if self._flags == _LISTPACK:
            return not _fits_listpack(settings, len(members), 0)
        if not self.empty:
            return len(members) > settings.set_max_intset_entries
        if not self._may_be_intset(members[:1], len(members)):
            self._flags = _LISTPACK if _fits_listpack(settings, len(members), 0) else _HASHTABLE
            self._packed = packed_pairs.EMPTY
        return False

    def _may_become_listpack(self) -> bool:
        """Tell whether this is an intset that is short enough for a listpack, with one more member."""
        return self._flags == _INTSET and _fits_listpack(self._database.settings, len(self) + 1, 0)

    def _check_rows(self, members: list[bytes]) -> None:
        """Update the encoding of a set with rows, which has got these members."""
        count = self._elements.count
        if self._flags == _INTSET:
            if not self._may_be_intset(members, count):
                self._flags = _HASHTABLE
        elif self._flags == _LISTPACK and not _fits_listpack(
            self._database.settings, count, max(map(len, members))
        ):
            self._become_hashtable()

    def _become_hashtable(self) -> None:
        before, self._flags = self._flags, _HASHTABLE
        if self.collection:
            self._elements.drop_order()
        elif before == _INTSET:
            self._fill(intset.decode(self._packed))

    def _shrink(self) -> None:
        """Move a set that has become small back into its record."""
        if self._elements.count <= PACKED_AGAIN_MAX and self._elements.size <= PACKED_BYTES_MAX // 4:
            self._fill(list(self.members()))

    def _find(self, member: bytes) -> int:
        """Return where a member lies in the packed ones, or ABSENT."""
        if self._flags != _INTSET:
            return packed_pairs.find(self._packed, member)
        integer = intset.encode(member)
        return intset.find(self._packed, integer) if integer else ABSENT

    def _may_be_intset(self, members: list[bytes], count: int) -> bool:
        """Tell whether an intset stays one with these new members. It has `count` members then."""
        few = count <= self._database.settings.set_max_intset_entries
        return few and all(map(intset.encode, members))

    def _add_to_intset(self, member: bytes) -> bool:
        """Do what `add` does for packed integers."""
        old = self._packed
        integer = intset.encode(member)
        if integer and intset.find(old, integer) != ABSENT:
            return False
        count = len(old) // INTEGER_BYTES + 1
        if not integer:
            self.fill([*intset.decode(old), member], b"listpack")
            return True
        if count > self._database.settings.set_max_intset_entries:
            self._flags = _HASHTABLE
        elif count <= PACKED_INTEGERS_MAX:
            self._packed = intset.insert(old, integer)
            return True
        self._fill([*intset.decode(old), member])
        return True

    def _fill(self, members: list[bytes]) -> None:
        """Replace everything, packed if it is small. The flags stay."""
        self._database.budget.step(len(members))
        self.collection = 0
        if self._flags == _INTSET:
            if len(members) <= PACKED_INTEGERS_MAX:
                self._packed = b"".join(sorted(map(intset.encode, members)))
                return
        elif len(members) <= PACKED_MEMBERS_MAX:
            size = total_length(members) + PAIR_BYTES * len(members)
            if size < PACKED_BYTES_MAX:
                self._packed = packed_pairs.pack([(member, b"") for member in members])
                return
        self.collection = self._database.create()
        self._elements = MemberRows(self._database, self.collection, ordered=self._flags == _LISTPACK)
        self._elements.fill([(member, b"") for member in members])


def collected(settings: Settings, members: list[bytes]) -> tuple[list[bytes], bytes]:
    """Return order and encoding of a set that begins as an empty intset, and gets members one by one."""
    integers = list(takewhile(intset.encode, members[: LISTPACK_MAX + 1]))
    if len(integers) > settings.set_max_intset_entries:
        return members, b"hashtable"
    if len(integers) > LISTPACK_MAX:
        return members, b"intset"
    ordered = sorted(integers, key=int) + members[len(integers) :]
    if len(integers) == len(members):
        return ordered, b"intset"
    return ordered, b"listpack" if _all_fit_listpack(settings, members) else b"hashtable"


def _fits_listpack(settings: Settings, count: int, longest: int) -> bool:
    """Tell whether a listpack may have so many members, and one of this length."""
    few = count <= settings.set_max_listpack_entries and count <= LISTPACK_MAX
    return settings.listpacks and few and longest <= settings.set_max_listpack_value


def _all_fit_listpack(settings: Settings, members: list[bytes]) -> bool:
    count = len(members)
    return _fits_listpack(settings, count, 0) and _fits_listpack(settings, count, longest_length(members))
