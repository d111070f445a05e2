"""What the maps of several groups say together. Each may lack news that another has."""

from collections.abc import Iterable, Sequence
from itertools import pairwise

from msgspec.structs import replace

from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Card, Phase, ShardMap, SlotRange, merged


def newest_cards(maps: Iterable[ShardMap]) -> dict[int, Card]:
    """Return the newest card of each group."""
    cards = sorted(
        [card for each in maps for card in each.cards.values()], key=lambda c: (c.group, c.version)
    )
    return {card.group: card for card in cards}


def owners_of(ranges: Iterable[SlotRange]) -> list[SlotRange | None]:
    """Return for each slot the range with the highest epoch that has it."""
    owners: list[SlotRange | None] = [None] * SLOTS
    for each in sorted(ranges, key=lambda each: each.epoch):
        owners[each.first : each.last + 1] = [each] * (each.last + 1 - each.first)
    return owners


def spans(ranges: Iterable[SlotRange]) -> list[tuple[int, int]]:
    """Cut all slots wherever a range begins or ends. Return the first and the last slot of each part."""
    cuts = sorted({0, SLOTS, *[cut for each in ranges for cut in (each.first, each.last + 1)]})
    return [(first, following - 1) for first, following in pairwise(cuts)]


def newest_ranges(maps: Iterable[ShardMap]) -> tuple[SlotRange, ...]:
    """Return the owners of all slots, from what several groups know."""
    ranges = [each for known in maps for each in known.ranges]
    owners = owners_of(ranges)
    parts = [
        replace(owner, first=first, last=last) for first, last in spans(ranges) if (owner := owners[first])
    ]
    return tuple(merged(parts))


def own_ranges(known: ShardMap) -> list[SlotRange]:
    """Return the slots that a group claims for itself, with their epochs."""
    return [each for each in known.ranges if each.group == known.group]


def holders_of(maps: Sequence[ShardMap]) -> list[SlotRange | None]:
    """Return for each slot the range of the group that has the newest whole copy of its keys."""
    given = [each.move for each in maps if each.move is not None and each.move.phase is Phase.GIVEN]
    kept = [SlotRange(move.first, move.last, move.source, move.epoch) for move in given]
    return owners_of(kept + [each for known in maps for each in own_ranges(known)])


def lacking_groups(maps: Sequence[ShardMap]) -> list[int]:
    """Return the groups that have not taken some of their slots, of which the source has no copy left."""
    pairs = zip(owners_of(newest_ranges(maps)), holders_of(maps), strict=True)
    return sorted(
        {named.group for named, copy in pairs if named and not (copy and copy.epoch >= named.epoch)}
    )


def assert_whole(planned: ShardMap) -> None:
    """Assert what holds for each map that a procedure gives to a group."""
    assert [(each.first, each.last) for each in planned.ranges] == spans(planned.ranges), (
        "each slot is in one range"
    )
    assert all(each.group in planned.cards for each in planned.ranges), "each owner has a card"
    assert FIRST_GROUP in planned.groups(), "group 1 is never removed"
