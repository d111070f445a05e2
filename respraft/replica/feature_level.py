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
"""

from collections.abc import Mapping
from typing import Final, Protocol

from respraft.compat import FEATURE_LEVEL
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
        common = min([self._level_max, *(peers[each].level if each in peers else 0 for each in receivers)])
        if common > level and not is_confirmed:
            common = min(
                [common, *filter(None, [self._held_level, *(peers[n].held_level for n in receivers)])]
            )
        if common > level and self._proposed != (core.term, common):
            self._proposed = (core.term, common)
            core.propose(level_payload(common))


class LevelWait:
    """Keeps the commands of a new node waiting until the cluster has the level that the node supports.

    A new cluster begins at level 1, and its first leader raises the level at once. No client must see it
    before that. Commands wait as if there were no leader, and the node is not ready.
    """

    def __init__(self, core: RaftNode, level_max: int) -> None:
        """Create it for a node that supports `level_max`."""
        self.active = False
        self._core = core
        self.level: Final = level_max
        self._ticks = 0

    def begin(self) -> None:
        """Begin the only wait of this process: its server starts without a state, or from an old backup."""
        self.active = True

    def tick(self, level: int, applied_index: int, peers: Mapping[NodeId, Peer]) -> None:
        """End the wait if the level is reached, or if it will not be reached soon."""
        if not self.active:
            return
        core = self._core
        if core.leader != NOBODY and 0 < core.commit_index <= applied_index:
            self._ticks += 1
        has_older_peer = any(
            peer.level < self.level or 0 < peer.held_level <= level for peer in peers.values()
        )
        self.active = level < self.level and not has_older_peer and self._ticks < WAIT_TICKS
