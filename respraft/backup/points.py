"""Where a scheduled backup stands in the history of its cluster.

A *history* is all that one Raft group has logged under one origin (`raft/configuration.py`). `restore` and
`recover` begin another one. So do cloned or rolled-back disks, although their origin stays: theirs is a
*branch* of the first history, the *trunk* (`ownership.py`).

Times are those of the log, which never fall, unless their names say "unix".
"""

from collections.abc import Callable
from datetime import UTC, datetime, tzinfo
from typing import NamedTuple
from zlib import crc32

import msgspec

from respraft.keyspace.shard_map import SlotRange
from respraft.keyspace.slots import META_SLOTS, Slots, stored_slots
from respraft.keyspace.unix_time import META_WALL_OFFSET, UnixTime
from respraft.raft.message import Entry, Index
from respraft.replica.applier import META_APPLIED, decode_applied
from respraft.replica.state_machine import META_PREFIX
from respraft.sharding.owners import own_ranges


class Stamp(NamedTuple):
    """Names a log entry. The time comes first, because indexes repeat if all disks are set back."""

    time_ms: int
    entry: Index

    @classmethod
    def of(cls, entry: Entry) -> Stamp:
        return cls(entry.time_ms, entry.index)


class Share(msgspec.Struct, frozen=True, omit_defaults=True):
    """The part of a sharded cluster that a group has."""

    name: str
    """Of the sharded cluster."""
    group: int
    ranges: tuple[tuple[int, int, int], ...]
    """The first slot, the last slot and the epoch of each."""
    origins: dict[int, int]
    """Of all groups."""
    branches: dict[int, str] = {}
    """Of the groups that save in one."""

    @classmethod
    def of(cls, slots: Slots | None) -> Share | None:
        if slots is None:
            return None
        known = slots.map
        ranges = tuple((each.first, each.last, each.epoch) for each in own_ranges(known))
        cards = [known.cards[group] for group in known.groups()]
        branches = {card.group: card.branch for card in cards if card.branch}
        return cls(known.name, known.group, ranges, {card.group: card.origin for card in cards}, branches)

    def histories(self) -> dict[int, str]:
        """Return that of each group."""
        return {group: history_of(origin) for group, origin in self.origins.items()} | self.branches

    def slot_ranges(self) -> list[SlotRange]:
        return [SlotRange(first, last, self.group, epoch) for first, last, epoch in self.ranges]


class Promise(msgspec.Struct, frozen=True):
    """Which backups its node keeps beside a scheduled one (`promises.py`)."""

    keep: int
    interval_ms: int
    count: int
    """Of the regular backups before it. They are numbered from 0."""
    oldest: int
    """The number of the oldest one that stays."""
    previous_ms: int
    """The `until_ms` of the last one."""
    archived_ms: int | None
    """That of the first backup since the archive was turned on. None: it is off."""


class Point(msgspec.Struct, frozen=True, omit_defaults=True):
    """The state in a scheduled backup."""

    history: str
    last: Stamp
    """The last entry that it has."""
    until_ms: int
    """It has every write that was acknowledged before this time."""
    offset_ms: int
    """Unix time less the log's time."""
    share: Share | None = None
    is_extra: bool = False
    """It was made ahead of the schedule."""
    trunk: str = ""
    """Only in a branch."""
    promise: Promise | None = None
    """None up to 0.6.0."""


def history_of(origin: int, cluster_id: str = "") -> str:
    """Return the name of a history. A cluster that the first release has founded has no origin."""
    return f"{origin or crc32(cluster_id.encode()):016x}"


def point_of(row: Callable[[bytes], bytes | None], history: str, confirmed_ms: int) -> Point:
    """Return the point of a state that was copied behind a read barrier of the time `confirmed_ms`."""
    index, _, time_ms = decode_applied(row(META_PREFIX + META_APPLIED))
    offset_ms = UnixTime(row(META_PREFIX + META_WALL_OFFSET)).offset_ms
    share = Share.of(stored_slots(row(META_PREFIX + META_SLOTS)))
    return Point(history, Stamp(time_ms, index), max(confirmed_ms, time_ms + 1), offset_ms, share)


def unix_time_of(row: Callable[[bytes], bytes | None]) -> int:
    """Return that of the last entry in a state."""
    _, _, time_ms = decode_applied(row(META_PREFIX + META_APPLIED))
    return UnixTime(row(META_PREFIX + META_WALL_OFFSET)).from_log(time_ms)


def time_text(unix_ms: int, zone: tzinfo | None = UTC) -> str:
    """Return a time in a form that `--until` takes."""
    moment = datetime.fromtimestamp(unix_ms / 1000, zone)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
