"""The map of a sharded cluster, as one of its Raft groups has it in its replicated state.

`commands/shards.py` changes it, and `server/cluster/directory.py` brings the changes to the other groups.
"""

from typing import Final

import msgspec

from respraft.config import ConfigError, parse_address
from respraft.config.schema import GROUPS_MAX

SLOTS: Final = 16_384

FIRST_GROUP: Final = 1
"""It orders the changes of users and settings."""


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

    def leader_first(self) -> list[GroupNode]:
        """Return the nodes in the order in which to try them."""
        return sorted(self.nodes, key=lambda node: (node.id != self.leader, not node.ready))


class SlotRange(msgspec.Struct, frozen=True, order=True):
    """Consecutive slots of one group."""

    first: int
    last: int
    group: int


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

    def ranges_of(self, group: int) -> list[SlotRange]:
        """Return the slots of a group."""
        return [each for each in self.ranges if each.group == group]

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

    def has_place_of(self, other: "ShardMap") -> bool:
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
            if each.group not in self.cards:
                return f"there is no group {each.group}"
            following = each.last + 1
        if following != SLOTS:
            return f"slot {following} is in no group"
        if FIRST_GROUP not in self.cards:
            return f"group {FIRST_GROUP} is missing. It keeps the users and settings"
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
