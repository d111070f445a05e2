"""Decides whether a restarted group may serve its slots, since its disk may be an old copy.

1. Two groups that meet compare their maps (`directory.py`). If one proves that the other was set back,
   replaced or removed, that group logs a card which says so (`verdict`), and serves nothing from then on.
2. A node that starts with a map serves when all other groups were compared, or a node of its group serves.
   No time replaces an answer. Only the operator can (`resume.py`), and only for the running processes: a
   stored consent would be on each later copy of the disk.
3. A node without a map stops serving once it is *claimed*: another group takes it for a part of the cluster,
   it joins a claimed node, or it founds a cluster beside the backups of a group. It stores that.
4. A group takes no commands from one that was removed or replaced (`is_trusted`).

A group that was set back stops as a whole, like a restored one. Its revisions and the version of its card
have fallen, too, and only `shard repair` raises them. No rule here deletes a key.
"""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from respraft.commands.shards import Versions
from respraft.keyspace.shard_map import NO_ORIGIN, VERSIONS_A_LIFE, Card, Phase, ShardMap, SlotRange
from respraft.sharding.standing import Standing, waiting_for

LISTEN_S: Final = 1.5
"""A group that knows no other one waits so long after its start. Those that it has forgotten call by then."""


class Ownership:
    """What one process has found out about its right to serve."""

    def __init__(self, *, needs_map: bool, is_claimed: bool = False) -> None:
        self._needs_map = needs_map
        self._answered: set[int] = set()
        self._named: set[int] = set()  # By those. An old map may lack some.
        self.asked_s: float | None = None
        """When the node has caught up with its group, and begun to wait for the others."""
        self.is_confirmed = False
        self.is_claimed = is_claimed
        self.serves_without_map = False
        """It is confirmed, and its `standing` without a map is SERVING. Each command asks for this."""

    def standing(self, present: ShardMap | None, origin: int) -> Standing:
        """Return whether a node serves that has this map and this `Configuration.origin`."""
        if present is None:
            if self._needs_map:
                return Standing.WITHOUT_MAP
            return Standing.EMPTIED if self.is_claimed else Standing.SERVING
        card = present.cards[present.group]
        if card.origin == NO_ORIGIN:
            return Standing.SET_BACK
        if card.origin != origin:
            return Standing.DISPLACED if card.displaces == origin else Standing.RESTORED
        if card.is_removed:
            return Standing.REMOVED
        return Standing.SERVING if self.is_confirmed else Standing.ASKING

    def confirm(self) -> None:
        """Note that this process need not doubt its map."""
        self.is_confirmed = True
        self.serves_without_map = self.standing(None, NO_ORIGIN) is Standing.SERVING

    def claim(self) -> bool:
        """Note that this node should have a map, although it has none. Tell whether that is news."""
        was_claimed, self.is_claimed = self.is_claimed, True
        self.serves_without_map = False
        return not was_claimed

    def answered(self, group: int, named: list[int]) -> None:
        """Note that a group has no proof against this one, or the operator says so, and which it knows."""
        self._answered.add(group)
        self._named.update(named)

    def awaited(self, present: ShardMap) -> list[int]:
        """Return the groups whose answer this node waits for."""
        if self.asked_s is None or self.is_confirmed:
            return []
        groups = {*present.groups(), *(self._named - present.cards.keys())}
        return sorted(groups - self._answered - {present.group})

    def obstacle(self, present: ShardMap | None, origin: int) -> str:
        """Return why the node does not serve, or ""."""
        standing = self.standing(present, origin)
        if standing is Standing.ASKING and present is not None and (awaited := self.awaited(present)):
            return waiting_for(awaited, present.cards[present.group].leader_first()[0].client)
        return standing.value

    def decide(self, present: ShardMap, now_s: float) -> None:
        """Confirm the map if all groups have answered."""
        if self.asked_s is None or self.is_confirmed or self.awaited(present):
            return
        if self._answered or now_s - self.asked_s >= LISTEN_S:
            self.confirm()


def verdict(card: Card, own: Versions, theirs: Versions) -> Card | None:
    """Return the card that stops a group, if another one has a proof against it.

    Args:
        card: Any card of the group.
        own: What the group knows. It must be read behind a barrier, and later than `theirs`.
        theirs: What the other group knows.
    """
    group = card.group
    card = replace(card, origin=own.origins[group], version=own.cards[group], is_removed=False)
    if is_displaced(group, own, theirs):
        return replace(card, origin=theirs.origins[group], version=theirs.cards[group])
    if group in own.removed:
        return None
    if is_removed(group, own, theirs):
        return replace(card, is_removed=True)
    if is_set_back(group, own, theirs):
        return set_back_card(card, own)
    return None


def set_back_card(card: Card, own: Versions) -> Card:
    """Return the card that stops a group until a repair."""
    return replace(card, origin=NO_ORIGIN, version=own.cards[card.group] + 1)


def lacks_repair(own: Versions, theirs: Versions) -> bool:
    """Tell whether the other group knows of a repair that has not reached the group. It may be under way."""
    group = own.group
    return (
        theirs.origins.get(group) == own.origins[group]
        and group not in (*own.removed, *theirs.removed)
        and _life(theirs.cards[group]) > _life(own.cards[group])
    )


def is_displaced(group: int, own: Versions, theirs: Versions) -> bool:
    """Tell whether the other group knows a newer group of this number."""
    return theirs.cards.get(group, 0) > own.cards[group] and theirs.origins[group] != own.origins[group]


def is_removed(group: int, own: Versions, theirs: Versions) -> bool:
    """Tell whether the other group knows of the group's removal, and no repair has taken it back since."""
    return (
        group in theirs.removed
        and theirs.origins[group] == own.origins[group]
        and _life(theirs.cards[group]) >= _life(own.cards[group])
    )


def is_set_back(group: int, own: Versions, theirs: Versions) -> bool:
    """Tell whether the other group knows of a move that the group has made and forgotten."""
    # A repair raises all epochs and versions, in one group after the other.
    is_same_life = group in theirs.cards and _life(theirs.cards[group]) == _life(own.cards[group])
    for old, new in _newer_owners(own.ranges, theirs.ranges):
        if old.group == group != new.group:
            return True
        if new.group == group and is_same_life and not _is_arriving(new, own, theirs):
            return True
    return is_same_life and (_forgot_freeze(own, theirs) or _forgot_end(own, theirs))


def may_take(present: ShardMap, theirs: Versions) -> bool:
    """Tell whether a late TAKE would give the other group slots that this map has kept."""
    move = theirs.move
    return (
        move is not None
        and move.phase is Phase.STAGED
        and move.origins[0] == present.cards[present.group].origin
        and present.owns(move.first, move.last)
    )


def is_trusted(known: Card | None, origin: int, version: int) -> bool:
    """Tell whether a group may change this one. Its own card has this origin and version.

    A group of which no card is `known` has to introduce itself first.
    """
    if known is None:
        return False
    if origin != known.origin:
        return version > known.version
    return not known.is_removed or _life(version) > _life(known.version)


def _forgot_freeze(own: Versions, theirs: Versions) -> bool:
    """Tell whether the other group waits for the verdict on a move that the group has not begun."""
    move = theirs.move
    if move is None or move.phase is not Phase.STAGED or move.origins[0] != own.origins[own.group]:
        return False
    return move.time_ms > 0 and move.number > own.begun  # Below level 5, FREEZE stores neither.


def _forgot_end(own: Versions, theirs: Versions) -> bool:
    """Tell whether the group waits for a partner that has ended their move, or has left the cluster."""
    move = own.move
    if move is None or move.phase not in (Phase.STAGED, Phase.GIVEN):
        return False
    is_target = move.phase is Phase.STAGED
    partner, origin = (move.source, move.origins[0]) if is_target else (move.target, move.origins[1])
    if partner not in theirs.cards or _life(theirs.cards[partner]) < _life(own.cards[partner]):
        return False
    if partner in theirs.removed or theirs.origins[partner] != origin:
        return True
    has_move = theirs.move is not None and theirs.move.number == move.number
    return is_target and theirs.group == partner and theirs.begun >= move.number and not has_move


def _is_arriving(new: SlotRange, own: Versions, theirs: Versions) -> bool:
    """Tell whether a range is between GIVE and TAKE. Its source keeps the move until then."""
    move = own.move
    if move is None or move.phase is not Phase.STAGED or move.epoch != new.epoch:
        return False
    return theirs.group != move.source or (theirs.move is not None and theirs.move.number == move.number)


def _newer_owners(
    own: tuple[SlotRange, ...], other: tuple[SlotRange, ...]
) -> Iterator[tuple[SlotRange, SlotRange]]:
    """Yield the pairs of overlapping ranges in which the other one has the higher epoch."""
    at = other_at = 0
    while at < len(own) and other_at < len(other):
        old, new = own[at], other[other_at]
        if new.epoch > old.epoch:
            yield old, new
        at += old.last <= new.last
        other_at += new.last <= old.last


def _life(version: int) -> int:
    return version // VERSIONS_A_LIFE
