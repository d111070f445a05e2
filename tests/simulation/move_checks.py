"""What must hold while slots move. The checks look at the references of the groups, after each entry."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from respraft.keyspace.rows.record import (
    ELEMENTS,
    NEVER,
    ORDERS,
    PIECES,
    RECORDS,
    VALUES,
    decode_record,
    expiry_of,
    number_of,
    parts_expiry_of,
    prefix_of,
    revision_in,
)
from respraft.keyspace.shard_map import SLOTS, Move, Phase, ShardMap, SlotRange
from respraft.keyspace.slots import slot_of
from tests.simulation.sharded_client import LEDGER, TAGS, TOKEN

SLOT_OF: Final = {tag: slot_of(tag) for tag in TAGS}


class State(NamedTuple):
    """A group after an entry."""

    map: ShardMap
    rows: Mapping[bytes, bytes]
    records: Mapping[bytes, bytes]
    """By key."""


def is_in(slot: int, move: Move | None, *phases: Phase) -> bool:
    """Tell whether a slot belongs to a move in one of these phases."""
    return move is not None and move.phase in phases and move.first <= slot <= move.last


def served_tags(known: ShardMap) -> list[bytes]:
    """Return the hash tags whose keys a group has completely."""
    return [
        tag
        for tag, slot in SLOT_OF.items()
        if known.owns(slot, slot) and not is_in(slot, known.move, Phase.UNPACKING)
    ]


def rows_below(rows: Mapping[bytes, bytes], prefix: bytes) -> dict[bytes, bytes]:
    """Return the rows with a prefix, without it."""
    return {key[len(prefix) :]: row for key, row in rows.items() if key.startswith(prefix)}


def check_owners(maps: Mapping[int, ShardMap]) -> None:
    """Each slot is served by one group, or given to one that has all its pieces. `maps` has all groups."""
    ranges = [each for known in maps.values() for each in known.ranges_of(known.group)]
    for known in maps.values():
        staged = known.move
        if staged is not None and staged.phase is Phase.STAGED:
            move = maps[staged.source].move
            is_open = move is not None and (move.source, move.number) == (staged.source, staged.number)
            assert move and is_open, f"group {known.group} keeps pieces of a move that has ended: {staged}"
            if (move.phase, move.pieces, move.checksum) == (Phase.GIVEN, staged.pieces, staged.checksum):
                ranges.append(SlotRange(move.first, move.last, known.group))
    for before, after in pairwise([SlotRange(-1, -1, 0), *sorted(ranges), SlotRange(SLOTS, SLOTS, 0)]):
        assert before.last < after.first, f"two groups serve one slot: {before} and {after}"
        assert before.last + 1 == after.first, (
            f"no group has the slots {before.last + 1}-{after.first - 1}, or all their pieces: "
            f"{[known.move for known in maps.values()]}"
        )


def check_ended(states: Sequence[State]) -> None:
    """All plans are done, no piece is left, and all groups know the same owners."""
    for known, rows, _ in states:
        assert known.move is None, f"a move of group {known.group} does not end: {known.move}"
        assert not known.plan.ranges, f"the plan of group {known.group} does not advance: {known.plan}"
        assert not rows_below(rows, prefix_of(RECORDS, PIECES)), f"group {known.group} keeps a piece"
    assert len({each.map.ranges for each in states}) == 1, f"maps differ: {[s.map.ranges for s in states]}"


class Keys:
    """A key arrives as it has left, with as much of its TTL. Its revisions rise in whichever group."""

    def __init__(self) -> None:
        self.leads_ms: dict[object, int] = {}  # By move: see `taken`.
        self._last: dict[bytes, State] = {}  # By tag: of the group that has served it last.
        self._shifts_ms: dict[bytes, int] = {}  # By tag: the time of TAKE, less that of GIVE.
        self._revisions: dict[bytes, int] = {}  # By key, and by tag that of its last GIVE.

    def given(self, move: Move, time_ms: int) -> None:
        """The source has applied GIVE."""
        self._shifts_ms |= {tag: -time_ms for tag, slot in SLOT_OF.items() if move.first <= slot <= move.last}

    def taken(self, move: Move, time_ms: int, lead_ms: float) -> None:
        """The target has applied TAKE. `lead_ms` is the time of its first STAGE, less that of FREEZE."""
        for tag in [tag for tag in self._shifts_ms if move.first <= SLOT_OF[tag] <= move.last]:
            self._shifts_ms[tag] = min(self._shifts_ms[tag] + time_ms, lead_ms)
            self._revisions[tag] = move.revision

    def observe(self, state: State, time_ms: int, writes: Sequence[Sequence[bytes]]) -> None:
        """A group has applied an entry, in which these writes of clients have run."""
        for tag in served_tags(state.map):
            before = self._last.get(tag, state)
            self._last[tag], shift_ms = state, self._shifts_ms.pop(tag, None)
            move = state.map.move
            is_frozen = is_in(SLOT_OF[tag], move, Phase.FROZEN) and before.map.move == move
            for key in [key for key in {**before.records, **state.records} if key.startswith(tag)]:
                record = state.records.get(key)
                assert not is_frozen or record == before.records.get(key), f"the frozen {key!r} has changed"
                if shift_ms is not None and not any(_may_change(write, key) for write in writes):
                    _check_arrival(key, before, state, shift_ms, time_ms)
                if record is not None and record != before.records.get(key):
                    self._check_record(tag, key, record, is_new=shift_ms is None)

    def _check_record(self, tag: bytes, key: bytes, record: bytes, *, is_new: bool) -> None:
        revision = revision_in(record)
        highest = max(self._revisions.get(key, 0), self._revisions.get(tag, 0) * is_new)
        assert revision >= highest + is_new, f"the revision of {key!r} falls from {highest:x} to {revision:x}"
        self._revisions[key] = revision
        if key.endswith(LEDGER):
            tokens = TOKEN.findall(decode_record(record).value)
            assert len(set(tokens)) == len(tokens), f"RAFT.ONCE has run twice: {key!r} has {tokens}"


def _may_change(write: Sequence[bytes], key: bytes) -> bool:
    return write[0] == b"FLUSHALL" or any(key in word for word in write)


def _check_arrival(key: bytes, source: State, target: State, shift_ms: int, time_ms: int) -> None:
    left, arrived = source.records.get(key), target.records.get(key)
    assert left is not None, f"{key!r} returns in group {target.map.group}"
    ends = [end + shift_ms for end in _ends(left)]
    if ends and min(ends) <= time_ms and (arrived is None or revision_in(arrived) > revision_in(left)):
        return  # The key or a field has expired in the target.
    assert arrived is not None, f"{key!r} is lost on its way to group {target.map.group}"
    assert _ends(arrived) == ends, f"the TTLs of {key!r} end at {_ends(arrived)}, not at {ends}"
    old, new = _content(left, source.rows), _content(arrived, target.rows)
    assert old == new, f"{key!r} has changed on its way: {old} became {new}"


def _ends(record: bytes) -> list[int]:
    """Return when a key expires, and its next field."""
    return [end for end in (expiry_of(record), parts_expiry_of(record)) if 0 < end < NEVER]


def _content(record: bytes, rows: Mapping[bytes, bytes]) -> list[object]:
    """Return what a move must keep. The value in the record of a hash has the times of its fields."""
    decoded, number = decode_record(record), number_of(record)
    kinds = (VALUES, ELEMENTS, ORDERS) if decoded.reference else ()
    value = decoded.value if parts_expiry_of(record) == NEVER else b""
    return [
        decoded.type,
        decoded.revision,
        value,
        *[rows_below(rows, prefix_of(k, 0, number)) for k in kinds],
    ]
