"""Sets: members without order.

A small set is packed into the record of its key: as `intset.py` if all members are integers, else as
`packed_pairs.py`. The members of a large set have rows (`member_rows.py`).

    record    flags (1) | packed members
    record    flags (1) | head of the elements

The flags say in which form Redis would keep the set (`settings.py`).
"""

from collections.abc import Iterable
from typing import ClassVar, Final

from respraft.keyspace import intset, packed_pairs
from respraft.keyspace.database import Database
from respraft.keyspace.intset import INTEGER_BYTES
from respraft.keyspace.member_rows import MemberRows
from respraft.keyspace.packed_pairs import ABSENT, PAIR_BYTES
from respraft.keyspace.ranks import are_many
from respraft.keyspace.record import SET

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
"""Redis would not keep the set as an intset. The flag is never cleared."""


class Set:
    TYPE: ClassVar[int] = SET

    __slots__ = ("_database", "_elements", "_flags", "_packed", "collection", "record")

    def __init__(self, database: Database, collection: int, value: bytes) -> None:
        """Open a set.

        Args:
            database: The database of the key.
            collection: The number of its rows, or 0.
            value: What the record has; b"" for a new one.
        """
        self._database = database
        self.collection = collection
        """The number of its rows; 0 while the record has everything."""
        self.record: bytes | None = None
        self._flags = value[0] if value else _INTSET
        self._packed = value[1:]
        if collection:
            self._elements = MemberRows(database, collection, value[1:])

    @property
    def value(self) -> bytes:
        """Return what the record must have. Every change of the set changes this."""
        return bytes((self._flags,)) + (self._elements.head() if self.collection else self._packed)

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
        return b"intset" if self._flags == _INTSET else b"hashtable"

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
            if self._elements.put(member, b"") is not None:
                return False
            if self._flags == _INTSET and not self._may_be_intset([member], self._elements.count):
                self._flags = _HASHTABLE
            return True
        old = self._packed
        if self._flags == _INTSET:
            return self._add_to_intset(member)
        if packed_pairs.find(old, member) != ABSENT:
            return False
        if old[0] < PACKED_MEMBERS_MAX and len(old) + PAIR_BYTES + len(member) <= PACKED_BYTES_MAX:
            self._packed = packed_pairs.append(old, member, b"")
        else:
            self._fill([*self.members(), member])
        return True

    def add_all(self, members: list[bytes]) -> int:
        """Add members; return how many of them are new."""
        added = 0
        for at, member in enumerate(members):
            if self.collection:
                rest = members[at:]
                added += self._elements.put_many(dict.fromkeys(rest, b""))
                if self._flags == _INTSET and not self._may_be_intset(rest, self._elements.count):
                    self._flags = _HASHTABLE
                break
            added += self.add(member)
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
            return self._elements.names()
        return intset.decode(self._packed) if self._flags == _INTSET else packed_pairs.names(self._packed)

    def members_at(self, positions: list[int]) -> list[bytes]:
        """Return the members at some positions, which are in ascending order and may repeat."""
        if self.collection:
            return [member for member, _ in self._elements.items_at(positions)]
        members = list(self.members())
        return [members[position] for position in positions]

    def fill(self, members: list[bytes]) -> None:
        """Give a set new members in place of the old ones. Each one comes once."""
        self._flags = _INTSET if self._may_be_intset(members, len(members)) else _HASHTABLE
        self._fill(members)

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor, and about `count` members from `cursor` on.

        A packed set is returned whole.
        """
        if not self.collection:
            return 0, list(self.members())
        cursor, found = self._elements.scan(cursor, count)
        return cursor, [member for member, _ in found]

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
        if not integer or count > self._database.settings.set_max_intset_entries:
            self._flags = _HASHTABLE
        elif count <= PACKED_INTEGERS_MAX:
            self._packed = intset.insert(old, integer)
            return True
        self._fill([*intset.decode(old), member])
        return True

    def _fill(self, members: list[bytes]) -> None:
        """Replace everything, packed if it is small. The flags stay."""
        self.collection = 0
        if self._flags == _INTSET:
            if len(members) <= PACKED_INTEGERS_MAX:
                self._packed = b"".join(sorted(map(intset.encode, members)))
                return
        elif len(members) <= PACKED_MEMBERS_MAX:
            size = sum(map(len, members)) + PAIR_BYTES * len(members)
            if size < PACKED_BYTES_MAX:
                self._packed = packed_pairs.pack([(member, b"") for member in members])
                return
        self.collection = self._database.create()
        self._elements = MemberRows(self._database, self.collection)
        self._elements.fill([(member, b"") for member in members])
