"""What the disks may hold when all nodes stop during a change, and which quorums may return.

    index      1              2        3         4 ...
    the log    first members  term 2   term 3    the configurations of the change, in term 3
    stale      first members  term 2   term 2 ... and the stale configuration, at any index from 3 on

A *stage* says where the log of each node ends.
"""

from collections.abc import Iterator, Sequence
from enum import StrEnum
from itertools import combinations, product
from typing import Final, NamedTuple, TypeAlias

from respraft.raft.configuration import Configuration
from respraft.raft.message import KIND_CONFIGURATION, NOBODY, Entry, HardState, Index, NodeId
from respraft.raft.quorum import Quorum
from respraft.replica.membership.conf_change import wanted_members
from tests.explore.quorum_scenes import Members, QuorumScene
from tests.unit.raft.cluster import Cluster, Disk, entries_of, first_entry

OLD_LEADER: Final = 1
OLD_TERM: Final = 2
NEW_TERM: Final = 3
COMMON_INDEX: Final = 2
"""All first members have the log up to here."""

Stage: TypeAlias = dict[NodeId, Index]


class Commit(StrEnum):
    """What the hard states say of the commit index. It is only a lower bound."""

    KNOWN = "known"
    BEHIND = "before the last entry"
    UNKNOWN = "unknown"


class Case(NamedTuple):
    """One restart. The nodes that it does not name stay down."""

    logs: tuple[tuple[NodeId, Index, Index], ...]  # Each node, its last index and its stored commit index.
    stale_index: Index  # Of the old leader's stale configuration. 0: it has none.
    wiped: NodeId  # This one of the nodes has lost its disk.
    must_commit: bool  # The nodes are a quorum without that one.


class Stages:
    """The cases of one scene."""

    def __init__(self, scene: QuorumScene) -> None:
        self.scene = scene
        self.members = {each.id: each for members in (scene.first, *scene.changes) for each in members}
        """Each node with its true address and incarnation."""
        self.voters = {each.id for members in (scene.first, *scene.changes) for each in members if each.voter}
        """The nodes that may ever have a vote."""
        first = Configuration(scene.first, origin=1)
        steps = _steps_of(first, [wanted_members(first, scene.request)] if scene.request else scene.changes)
        self._stale = _steps_of(first, [scene.stale])[0] if scene.stale else None
        self._log = [first_entry(first), *entries_of([OLD_TERM, NEW_TERM], first=2)]
        self._in_effect = dict(enumerate([first] * len(self._log) + steps, 1))  # By index.
        for step in steps:
            self._log.append(Entry(len(self._log) + 1, NEW_TERM, 0, KIND_CONFIGURATION, step.encode()))

    def cases(self) -> list[Case]:
        """Return each case once, although several stages may lead to it."""
        return list(dict.fromkeys(case for stage in self._stages() for case in self._cases_of(stage)))

    def disk(self, last_index: Index, commit_index: Index) -> Disk:
        """Return a disk with a part of the log."""
        return Disk(self._log[:last_index], HardState(NEW_TERM if last_index else 0, NOBODY, commit_index))

    def stale_disk(self, stale_index: Index, commit_index: Index) -> Disk:
        """Return a disk that ends with the stale configuration."""
        writes = entries_of([OLD_TERM] * (stale_index - COMMON_INDEX - 1), first=COMMON_INDEX + 1)
        change = Entry(stale_index, OLD_TERM, 0, KIND_CONFIGURATION, self._stale.encode())
        return Disk(
            [*self._log[:COMMON_INDEX], *writes, change], HardState(OLD_TERM, OLD_LEADER, commit_index)
        )

    def _stages(self) -> Iterator[Stage]:
        for ends in product(*map(self._possible_ends, self.members)):
            stage = dict(zip(self.members, ends, strict=True))
            if self._can_happen(stage):
                yield stage

    def _possible_ends(self, node_id: NodeId) -> list[Index]:
        if self._stale and node_id == OLD_LEADER:
            return [COMMON_INDEX]
        ends = list(range(COMMON_INDEX, len(self._log) + 1))
        return ends if self._added_at(node_id) == 1 else [0, *ends]

    def _added_at(self, node_id: NodeId) -> Index:
        return min(index for index, each in self._in_effect.items() if each.member(node_id))

    def _can_happen(self, stage: Stage) -> bool:
        """A step follows the commit of the one before. Only members get entries; new voters had caught up."""
        last_index = max(stage.values())
        for node_id, end in stage.items():
            added_at = self._added_at(node_id)
            if end and last_index < added_at:
                return False
            if end < added_at and self._in_effect[last_index].is_voter(node_id):
                return False
        return all(self._is_committed(index, stage) for index in range(1, last_index))

    def _is_committed(self, index: Index, stage: Stage) -> bool:
        return Quorum(self._in_effect[index]).has_quorum([each for each in stage if stage[each] >= index])

    def _cases_of(self, stage: Stage) -> Iterator[Case]:
        last_index = max(stage.values())
        commit_index = last_index if self._is_committed(last_index, stage) else last_index - 1
        # Below, at and above the index of each configuration of the change.
        stale_indexes = range(COMMON_INDEX + 1, len(self._log) + 2) if self._stale else [0]
        for running in _subsets(stage):
            if (self._stale and OLD_LEADER not in running) or not self._is_quorum(running, commit_index):
                continue
            for wiped in running if self.scene.loses_disk else [NOBODY]:
                sound = {each: end for each, end in running.items() if each != wiped}
                must_commit = self._is_quorum(sound, commit_index)
                for commit, stale_index in product(Commit, stale_indexes):
                    ends = [(each, sound.get(each, 0)) for each in running]
                    logs = tuple((each, end, _stored(commit, end, commit_index)) for each, end in ends)
                    yield Case(logs, stale_index, wiped, must_commit)

    def _is_quorum(self, running: Stage, commit_index: Index) -> bool:
        """Whether the nodes are a quorum of the committed configuration, and of each later one in their logs.

        A node that has moved counts only if a running member has that entry. Otherwise none can know where it
        is. The stale change counts while it can still win.
        """
        last_index = max([commit_index, *running.values()])
        needed = [self._in_effect[index] for index in range(commit_index, last_index + 1)]
        voters = self._in_effect[COMMON_INDEX].voters()
        is_outvoted = commit_index > COMMON_INDEX or any(
            running.get(each, 0) > COMMON_INDEX for each in voters
        )
        if self._stale and OLD_LEADER in running and not is_outvoted:
            needed.append(self._stale)
        ends = [end for each, end in running.items() if each not in needed[0].removed_ids]
        logged = [self._in_effect[index] for index in range(1, max(ends, default=0) + 1)]
        addresses = {member.id: member.peer for each in logged for member in each.members}
        found = [each for each in running if addresses.get(each) == self.members[each].peer]
        return all(Quorum(each).has_quorum(found) for each in needed)


def _subsets(stage: Stage) -> Iterator[Stage]:
    for size in range(1, len(stage) + 1):
        yield from map(dict, combinations(stage.items(), size))


def _stored(commit: Commit, last_index: Index, commit_index: Index) -> Index:
    if commit is Commit.UNKNOWN or not last_index:
        return 0
    return min(commit_index, last_index if commit is Commit.KNOWN else last_index - 1)


def _steps_of(first: Configuration, changes: Sequence[Members]) -> list[Configuration]:
    """Let a real leader make the changes. Return the configurations that it appends."""
    cluster = Cluster([])
    cluster.configuration = first
    for node_id in first.ids():
        cluster.replace(node_id, cluster.disk_with([1]))
    cluster.elect(OLD_LEADER)
    for wanted in changes:
        for member in wanted:
            if member.id not in cluster.hosts:
                cluster.spawn(member.id)
        voters = cluster.leader().node.configuration.voters()
        if any(member.id in voters and not member.voter for member in wanted):
            cluster.pass_ticks(2)  # A demotion needs a leader that knows who keeps up.
        cluster.leader().node.change_membership(wanted)
        cluster.pass_ticks(cluster.config.election_ticks)
        assert cluster.leader().node.configuration.members == wanted, "the change is not complete"
    log = cluster.leader().disk.log[1:]
    return [Configuration.decode(entry.payload) for entry in log if entry.kind == KIND_CONFIGURATION]
