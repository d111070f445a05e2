"""Quorums: the configuration that is in effect, and the majorities of its voters.

A configuration counts from the moment its entry is *appended*, committed or not (Raft paper, section 6). A
new leader may replace that entry. Then the previous configuration counts again. `ConfigurationHistory` keeps
the configurations for this case.

All counting of votes, confirmed entries and echoes goes through `Quorum`. It is built once for each
configuration, because every turn uses it several times.
"""

from collections.abc import Container
from typing import Final

from respraft.raft.configuration import Configuration, Member
from respraft.raft.message import Index, NodeId


class Quorum:
    """The voters of one configuration. It never changes."""

    def __init__(self, configuration: Configuration | None) -> None:
        """Without a configuration there are no voters, so nothing can be decided."""
        self.voters: Final[tuple[NodeId, ...]] = configuration.voters() if configuration is not None else ()
        """All voters, sorted. In a joint configuration: those of both groups."""
        self.settled: Final[bool] = configuration is None or configuration.settled
        """Whether no change of the members is in progress."""
        members = configuration.members if configuration is not None else ()
        self.incarnations: Final = {member.id: member.incarnation for member in members}
        """Of all members, also of learners."""
        self._groups: Final[list[tuple[NodeId, ...]]] = [
            configuration.new_voters() if configuration is not None else ()
        ]
        if configuration is not None and configuration.old_voters:
            self._groups.append(configuration.old_voters)

    def has_quorum(self, ids: Container[NodeId]) -> bool:
        """Whether `ids` contains a majority of the voters. In a joint configuration: of both groups."""
        for group in self._groups:
            count = 0
            for voter in group:
                if voter in ids:
                    count += 1
            if 2 * count <= len(group):
                return False
        return True

    def committed_index(self, match: dict[NodeId, Index]) -> Index:
        """Return the highest number that a majority has reached. In a joint configuration: of both groups.

        The numbers are log indexes or heartbeat rounds. A voter that is missing in `match` counts as 0.
        """
        groups = self._groups
        reached = _reached(groups[0], match)
        return reached if len(groups) == 1 else min(reached, _reached(groups[1], match))


def _reached(group: tuple[NodeId, ...], match: dict[NodeId, Index]) -> Index:
    """Return the highest number that a majority of `group` has reached.

    A majority of n voters is n // 2 + 1. In ascending order, it has reached the number at position (n - 1) //
    2: the middle one of 3, and the lower middle one of 4.
    """
    if len(group) == 3:  # This runs for each read and each write.
        one, two, three = match.get(group[0], 0), match.get(group[1], 0), match.get(group[2], 0)
        return max(min(one, two), min(max(one, two), three))
    numbers = sorted([match.get(voter, 0) for voter in group])
    return numbers[(len(numbers) - 1) // 2] if numbers else 0


class ConfigurationHistory:
    """The configuration that counts, and the older ones that would count again if entries were replaced.

    It holds the newest committed configuration and everything appended after it, so it stays small.
    """

    def __init__(self, index: Index, configuration: Configuration | None) -> None:
        self._known: list[tuple[Index, Configuration | None]] = [(index, configuration)]
        self._count(configuration)

    @property
    def index(self) -> Index:
        """The index of the current configuration. After a restart or a snapshot, it may be a later index."""
        return self._known[-1][0]

    @property
    def committed(self) -> Configuration | None:
        """The newest configuration that this node knows to be committed."""
        return self._known[0][1]

    @property
    def committed_index(self) -> Index:
        """The index of `committed`. After a restart or a snapshot, it may be a later index."""
        return self._known[0][0]

    def known(self) -> list[Configuration]:
        """All configurations that count or may count again: the newest committed one and all later ones."""
        return [configuration for _, configuration in self._known if configuration is not None]

    def member(self, node_id: NodeId) -> Member | None:
        """The member with that id in the newest known configuration that has one."""
        for configuration in reversed(self.known()):
            if (member := configuration.member(node_id)) is not None:
                return member
        return None

    def append(self, index: Index, configuration: Configuration) -> None:
        """Note that an entry with `configuration` was appended at `index`. It counts from now on."""
        assert index > self._known[-1][0], "configurations must be appended in the order of the log"
        self._known.append((index, configuration))
        self._count(configuration)

    def truncate(self, index: Index) -> None:
        """Note that the entries from `index` on were removed. Their configurations no longer count."""
        while len(self._known) > 1 and self._known[-1][0] >= index:
            self._known.pop()
        if self._known[-1][1] is not self.current:
            self._count(self._known[-1][1])

    def commit_to(self, index: Index) -> None:
        """Forget older configurations that cannot come back, because entries up to `index` are committed."""
        while len(self._known) > 1 and self._known[1][0] <= index:
            del self._known[0]

    def _count(self, configuration: Configuration | None) -> None:
        """Make `configuration` the one that counts."""
        self.current = configuration
        self.quorum = Quorum(configuration)
