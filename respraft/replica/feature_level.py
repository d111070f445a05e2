"""The feature level of the cluster: the highest level that all its members support.

Each release that adds commands or formats has a higher level than the previous release. A node cannot apply a
command that its release does not know: it would reply with an error while other nodes change their state. So
a command or a format with a higher level than the cluster's is refused before it enters the log
(`Replica.allows`). `compat.py` says what each level changes.

The state contains the level. While all members are connected to the leader and support a higher level, the
leader raises it with a log entry (`payload.py`). Before that entry, every node can go back to the previous
release. After it, the other members refuse a node whose release does not support the level. If such a node
finds the level in its log, its state or a snapshot, it stops.

Any member can *hold* the level (`cluster.feature_level_max`). It then rises only when an operator confirms.

A new cluster begins at level 1, and so may old data. Below `LIVE_LEVEL_MIN`, a node only replays the log:

1. It refuses peers that support less. So each quorum that it belongs to supports that level.
2. A leader raises the level so far at once, without the absent members. Uncommitted entries of an earlier
   release lie in front of that entry, so they keep their meaning.
3. Until it has applied that entry, a node is unready, and commands wait.

A connected peer with a lower hold stops the second step. A node that has one itself does not start
(`node/held_level.py`), so its peers do not learn of it.
"""

from collections.abc import Mapping
from typing import Final, Protocol

from respraft.compat import FEATURE_LEVEL, LIVE_LEVEL_MIN
from respraft.raft.message import NOBODY, NodeId, Term
from respraft.raft.node import RaftNode
from respraft.replica.payload import level_payload

WAIT_TICKS: Final = 200
"""How long a node that has caught up waits for the level of a new cluster. A member may have gone."""


class UnsupportedLevel(Exception):
    """The cluster uses features that this release does not know. The node must not apply anything."""


class Peer(Protocol):
    """What this module needs to know about a peer (`bootstrap.PeerIdentity`)."""

    @property
    def level(self) -> int: ...

    @property
    def held_level(self) -> int: ...


def decode_level(value: bytes | None, level_max: int = FEATURE_LEVEL) -> int:
    """Return the level from a state.

    Args:
        value: As the state has it; None: the level was never raised.
        level_max: The level that this node supports.

    Raises:
        UnsupportedLevel: The level is higher than `level_max`.
    """
    level = int(value) if value else 1
    check_level(level, level_max)
    return level


def check_level(level: int, level_max: int) -> None:
    """Raise UnsupportedLevel if a node that supports `level_max` cannot work at `level`."""
    if level > level_max:
        raise UnsupportedLevel(
            f"the cluster uses feature level {level}, but this release supports levels up to {level_max}. "
            "Start this node with a newer release"
        )


def live_level(level_max: int) -> int:
    """Return the lowest level at which a node serves, and which its peers must support.

    Tests write old data with nodes that support less than `LIVE_LEVEL_MIN`.
    """
    return min(LIVE_LEVEL_MIN, level_max)


class LevelRaiser:
    """The leader's part: finds out which level all members support, and raises the level of the cluster."""

    def __init__(self, core: RaftNode, level_max: int, held_level: int) -> None:
        """Create it for a node that supports `level_max`. A `held_level` of 0 holds nothing."""
        self._core = core
        self._held_level = held_level
        self._level_max = level_max
        self._proposed: tuple[Term, int] = (0, 0)  # The last entry, which may not be applied yet.

    def lacking(self, peers: Mapping[NodeId, Peer]) -> list[NodeId]:
        """Return the members that are not known to support the level of this node."""
        configuration = self._core.configuration
        members = () if configuration is None else configuration.peers_of(self._core.node_id)
        return [each for each in members if each not in peers or peers[each].level < self._level_max]

    def tick(self, level: int, peers: Mapping[NodeId, Peer], *, is_confirmed: bool = False) -> None:
        """Append an entry if the level can rise.

        Args:
            level: The current level of the cluster.
            peers: All nodes to which this node is connected.
            is_confirmed: No member holds it this time.
        """
        core, configuration = self._core, self._core.configuration
        if self._level_max <= level or configuration is None or not core.takes_proposals:
            return
        # Removed members still get the log for a while. They would stop at a level that they do not support.
        receivers = {*configuration.peers_of(core.node_id), *core.peers}
        common = self._level_max if receivers <= peers.keys() else live_level(self._level_max)
        present = [peers[each] for each in receivers if each in peers]
        holds = [] if is_confirmed else [self._held_level, *(peer.held_level for peer in present)]
        common = min([common, *(peer.level for peer in present), *filter(None, holds)])
        # A lower hold stops the raise altogether, because an absent member may not support the held level.
        if common > level and common >= live_level(self._level_max) and self._proposed != (core.term, common):
            self._proposed = (core.term, common)
            core.propose(level_payload(common))


class LevelWait:
    """Until the level is high enough, commands wait as if there were no leader, and the node is unready.

    That is the live level, for as long as it takes. A new node also waits a moment for the level that it
    supports, which the first leader of a new cluster raises at once.
    """

    def __init__(self, core: RaftNode, level: int, level_max: int, held_level: int) -> None:
        """Create it for a node that has applied `level`, and supports `level_max`."""
        self.level = self._live = live_level(level_max)
        """The level that it waits for."""
        self.active = level < self._live
        self._core = core
        self._held_level = held_level
        self._wanted = max(self._live, min(level_max, held_level or level_max))
        self._ticks = 0

    def begin(self) -> None:
        """Wait for the level that this node supports: it starts without a state, or is the only member."""
        self.active, self.level = True, self._wanted

    def tick(self, level: int, applied_index: int, peers: Mapping[NodeId, Peer]) -> None:
        """End the wait if the level is reached. Settle for the live level if no more will come soon."""
        if not self.active:
            return
        core = self._core
        if core.leader != NOBODY and 0 < core.commit_index <= applied_index:
            self._ticks += 1
        is_limited = any(
            peer.level < self.level or 0 < peer.held_level < self.level for peer in peers.values()
        )
        if is_limited or self._ticks >= WAIT_TICKS:
            self.level = self._live
        self.active = level < self.level

    def obstacle(self, peers: Mapping[NodeId, Peer]) -> str:
        """Return why this node serves no clients because of the level, or ""."""
        if not self.active:
            return ""
        if self.level == self._live:
            too_low = f"holds the feature level below {self._live}, where this release serves nobody"
            if holders := [each for each, peer in peers.items() if 0 < peer.held_level < self._live]:
                return (
                    f"node {min(holders)} {too_low}. If it runs the earlier release, send it `respraft "
                    "member confirm-upgrade`. Otherwise remove its cluster.feature_level_max"
                )
            if 0 < self._held_level < self._live and self._core.leader == self._core.node_id:
                return f"{too_low}. Remove cluster.feature_level_max, or raise it"
        return "" if self._core.leader == NOBODY else "waits for the leader to raise the feature level"
