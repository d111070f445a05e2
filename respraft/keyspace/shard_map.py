"""The map of a sharded cluster, as one of its Raft groups has it in its replicated state.

`commands/shards.py` and `commands/moves.py` change it, and `sharding/directory.py` brings the changes
to the other groups.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from enum import Enum
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.config import ConfigError, parse_address
from respraft.config.schema import GROUPS_MAX
from respraft.keyspace.revision_clock import LAST_PLACE, PLACE_BITS

SLOTS: Final = 16_384

FIRST_GROUP: Final = 1
"""It orders the changes of users and settings."""

VERSIONS_A_LIFE: Final = 1 << 32
"""A group that takes the place of another one begins with versions and epochs at least so much higher."""

NO_ORIGIN: Final = 0
"""No group has it. A group that was set back has it in its own card, until `shard repair`."""

BASES_MAX: Final = 16
"""A map remembers so many, for effects and replies of earlier entries."""


class GroupNode(msgspec.Struct, frozen=True):
    """A member of a group."""

    id: int
    client: str
    peer: str
    ready: bool


class Card(msgspec.Struct, frozen=True):
    """What the leader of a group says about it."""

    group: int
    origin: int
    """`Configuration.origin` of the group. `restore` and `recover` give it another one."""
    term: int
    leader: int
    nodes: tuple[GroupNode, ...]
    version: int = 0
    """Rises with each change in the group's own log. Other groups keep the highest."""
    is_removed: bool = False
    displaces: int | msgspec.UnsetType = msgspec.UNSET
    """Only in the map of a group that has given way to this one: the origin of that group."""
    branch: str | msgspec.UnsetType = msgspec.UNSET
    """From level 7: the history of its backups, if that is a branch (`backup/ownership.py`)."""

    def leader_first(self) -> list[GroupNode]:
        """Return the nodes in the order in which to try them."""
        return sorted(self.nodes, key=lambda node: (node.id != self.leader, not node.ready))


class SlotRange(msgspec.Struct, frozen=True, order=True):
    """Consecutive slots of one group."""

    first: int
    last: int
    group: int
    epoch: int = 0
    """Rises with each move of these slots. Of two claims, the higher one is newer."""


class Phase(Enum):
    """How far a group is in a move. The last two are those of the target."""

    FROZEN = "frozen"
    CANCELLED = "cancelled"
    GIVEN = "given"
    PURGING = "purging"
    STAGED = "staged"
    UNPACKING = "unpacking"


class Move(msgspec.Struct, frozen=True):
    """A range of slots on its way."""

    phase: Phase
    first: int
    last: int
    number: int = 0
    """Rises with each FREEZE of the source. Below level 5, it is that revision."""
    source: int = 0
    target: int = 0
    origins: tuple[int, int] = (0, 0)
    """Of source and target. So a restored group has no part in the moves of the old one."""
    epoch: int = 0
    began_ms: int = 0
    """Unix time."""
    pieces: int = 0
    checksum: int = 0
    revision: int = 0
    """Of GIVE."""
    time_ms: int = 0
    """The source's log time of GIVE, and before that, from level 5, of FREEZE. See also `shift_ms`."""
    unpacked: int = 0
    reference: bytes = b""
    """Of the large value whose record is not unpacked yet."""
    lead_ms: int | msgspec.UnsetType = msgspec.UNSET
    """In the target: its log time of the first STAGE, less the source's of FREEZE."""
    hides_keys: bool | msgspec.UnsetType = msgspec.UNSET
    """In the source, after GIVE: scans pass over the keys of the range, and need not wait for the purge."""

    @property
    def shift_ms(self) -> int:
        """What the target adds to each time while it unpacks. It is stored in place of `time_ms`."""
        assert self.phase is Phase.UNPACKING, "TAKE has set it"
        return self.time_ms

    def age_s(self, unix_ms: int) -> float:
        """Return the time since FREEZE. The purge after `shard repair` has none."""
        return max(0, unix_ms - self.began_ms) / 1000 if self.began_ms else 0.0


class Plan(msgspec.Struct, frozen=True):
    """The slots that a group is to give away."""

    ranges: tuple[SlotRange, ...] = ()
    """Each with its target."""
    pause_ms_max: int = msgspec.field(default=0, name="pause_ms")
    """A slot whose writes would wait longer is left out. 0: none is."""
    skipped: tuple[int, ...] = ()
    obstacle: str = ""
    """Why it does not advance."""
    resume_at_ms: int = msgspec.field(default=0, name="paused_ms")
    """No move begins before this time of the log."""

    def count_slots(self) -> int:
        """Return how many slots are left."""
        return sum([each.last + 1 - each.first for each in self.ranges])

    def without(self, first: int, last: int) -> Plan:
        """Return the plan without a range."""
        return replace(
            self, ranges=tuple(part for each in self.ranges for part in _outside(each, first, last))
        )


class ShardMap(msgspec.Struct, frozen=True):
    """A sharded cluster. Later releases may add fields that have a default."""

    name: str
    """Random, and the same in all groups. Without a cluster secret, a group trusts who knows it."""
    ranges: tuple[SlotRange, ...]
    """They cover all slots, in order."""
    cards: dict[int, Card]
    """By group."""
    group: int = 0
    """The group that has this copy. It alone has the following fields."""
    shared_version: int = 0
    """Of its users and settings. FIRST_GROUP raises it with each change."""
    silent: tuple[int, ...] = ()
    """The groups from which its leader gets no answer."""
    heard: dict[int, tuple[int, int]] = {}
    """The last message of PUBLISH from each other group: its revision there, and its number in that."""
    move: Move | None = None
    plan: Plan = Plan()
    ended: dict[int, int] = {}
    """By the origin of a source: the number of its last move that has a verdict here."""
    bases: tuple[tuple[int, int], ...] = ()
    """Up to level 4: what revisions add to the log index, each with the index from which it counts."""
    unindexed: bytes | None = None
    """After `shard enable`: the slot index lacks records from this placed key on."""
    has_history: bool = False
    """It has the records of RAFT.ONCE from before `shard enable`."""
    begun: int | msgspec.UnsetType = msgspec.UNSET
    """From level 5: the number of its last move as a source."""
    revision_bound: int | msgspec.UnsetType = msgspec.UNSET
    """Only in a map that `shard repair` sends: revisions go on above it. `bases` has it without its place."""

    def groups(self) -> list[int]:
        """Return the groups that were not removed."""
        return [group for group, card in self.cards.items() if not card.is_removed]

    def ranges_of(self, group: int) -> list[SlotRange]:
        """Return the slots of a group, in as few ranges as possible."""
        return merged(
            [SlotRange(each.first, each.last, group) for each in self.ranges if each.group == group]
        )

    def overlapping(self, first: int, last: int) -> tuple[SlotRange, ...]:
        """Return the ranges that have some of these slots."""
        return self.ranges[self._places(first, last)]

    def owns(self, first: int, last: int) -> bool:
        """Tell whether these slots are all in the own group."""
        found = self.overlapping(first, last)
        return 0 <= first <= last < SLOTS and all(each.group == self.group for each in found)

    def assigned(self, new: SlotRange) -> ShardMap:
        """Return the map with another owner of some slots."""
        places = self._places(new.first - 1, new.last + 1)
        rest = [part for each in self.ranges[places] for part in _outside(each, new.first, new.last)]
        ranges = (*self.ranges[: places.start], *merged(sorted([*rest, new])), *self.ranges[places.stop :])
        return replace(self, ranges=ranges)

    def _places(self, first: int, last: int) -> slice:
        start = bisect_left(self.ranges, first, key=lambda each: each.last)
        return slice(start, bisect_right(self.ranges, last, key=lambda each: each.first))

    def base(self) -> int:
        """Return what the revisions of the next entries add to their log index."""
        return self.bases[-1][1] if self.bases else 0

    def least_revision(self) -> int:
        """Return the revision above which a group goes on when it gets this map from a tool."""
        bound, rounded = self.revision_bound, self.base() << PLACE_BITS | LAST_PLACE
        return bound if bound is not msgspec.UNSET and bound | LAST_PLACE == rounded else rounded

    def with_revisions_above(self, least: int, present: int) -> ShardMap:
        """Return a map whose revisions exceed `least` after the `present` entry. Both lack their places."""
        if least <= present:
            return self
        raised = present - self.base() + 1, self.base() + least - present
        return replace(self, bases=(*self.bases, raised)[-BASES_MAX:])

    def count_slots(self, group: int) -> int:
        """Return how many slots a group has."""
        return sum([each.last + 1 - each.first for each in self.ranges_of(group)])

    def count_ready(self, group: int) -> int:
        """Return how many nodes of a group serve clients. None of a silent one counts."""
        return 0 if group in self.silent else sum([node.ready for node in self.cards[group].nodes])

    def slots_text(self, group: int) -> str:
        """Return the slots of a group as Redis writes them: 0-99,200."""
        ranges = self.ranges_of(group)
        return ",".join([f"{r.first}-{r.last}" if r.last > r.first else f"{r.first}" for r in ranges])

    def has_place_of(self, other: ShardMap) -> bool:
        """Tell whether both give a group the same number in the same cluster, with the same slots."""
        mine = self.name, self.group, self.ranges, self.cards.keys()
        return mine == (other.name, other.group, other.ranges, other.cards.keys())

    def mistake(self) -> str:
        """Return why no cluster can have this map, or ""."""
        following = 0
        for each in self.ranges:
            if not 0 <= each.first <= each.last < SLOTS:
                return f"{each.first}-{each.last} is no range of the slots 0 to {SLOTS - 1}"
            if each.first != following:
                whose = "two ranges" if each.first < following else "no group"
                return f"slot {min(each.first, following)} is in {whose}"
            if each.group not in self.groups():
                return f"there is no group {each.group}"
            following = each.last + 1
        if following != SLOTS:
            return f"slot {following} is in no group"
        if FIRST_GROUP not in self.cards:
            return f"group {FIRST_GROUP} is missing. It keeps the users and settings"
        if not 0 <= self.base() < 1 << 42:
            return "the base of its revisions is wrong"
        for group, card in self.cards.items():
            if not 0 < group == card.group <= GROUPS_MAX or card.leader not in [n.id for n in card.nodes]:
                return f"group {group} has a wrong number, or no leader"
            if not 0 <= card.version < 1 << 62:
                return f"group {group} has a wrong version"
            try:
                for node in card.nodes:
                    parse_address(node.client), parse_address(node.peer)
            except ConfigError as error:
                return f"group {group} has a wrong address: {error}"
        return ""


def merged(ranges: Iterable[SlotRange]) -> list[SlotRange]:
    """Join those neighbours among sorted ranges that have the same group and epoch."""
    found: list[SlotRange] = []
    for each in ranges:
        if found and (found[-1].last + 1, found[-1].group, found[-1].epoch) == (
            each.first,
            each.group,
            each.epoch,
        ):
            found[-1] = replace(found[-1], last=each.last)
        else:
            found.append(each)
    return found


def _outside(whole: SlotRange, first: int, last: int) -> list[SlotRange]:
    parts = replace(whole, last=min(whole.last, first - 1)), replace(whole, first=max(whole.first, last + 1))
    return [part for part in parts if part.first <= part.last]
