"""The members of the cluster and their votes, as of one log entry.

A configuration is the payload of a log entry. This module holds only that data. `quorum.py` says which
configuration counts, and what a majority of its voters is. `membership.py` changes the configuration.

Learners are members without a vote. They receive the log, and no majority needs them. While `old_voters` is
set, the configuration is joint: every decision needs a majority of the old voters and a majority of the new
voters.

**Each change happens at most once.** An answer can be lost when a leader fails, so a node may send its
request for a change to several leaders in turn. A configuration remembers the changes that led to it. A later
leader finds the request there and does not carry it out again. For each asking node the configuration keeps
the `CHANGES_KEPT` changes with the highest numbers. If a request has a lower number than all of these, it may
have been carried out and forgotten (`may_be_forgotten`). Such a request is refused, and its outcome is
unknown.
"""

from typing import Final, NamedTuple, TypeAlias

import msgspec

from respraft.raft.message import NodeId


class Member(msgspec.Struct, array_like=True, frozen=True):
    """One node of the cluster."""

    id: NodeId
    peer: str  # host:port for other nodes
    client: str  # host:port for clients
    # 64 random bits of its data directory. After its disk was emptied, a node is another node.
    incarnation: int
    voter: bool  # False: a learner.


CHANGES_KEPT: Final = 8
"""How many changes a configuration remembers for each asking node. Only one change is in progress at a time,
so a node rarely waits for more than one or two."""

ANCESTORS_MAX: Final = 8
"""A cluster remembers so many of those that it descends from."""

ChangeId: TypeAlias = tuple[NodeId, int, int]
"""Names a request for a change: the asking node, the start counter of its process, and a number in that
process. Later requests of a node have higher numbers."""


class Change(msgspec.Struct, array_like=True, frozen=True):
    """A change that was begun, as a configuration remembers it."""

    node: NodeId
    start_counter: int
    number: int
    withdrawn: bool = False  # A later change replaced it before the new voters had caught up.

    @property
    def id(self) -> ChangeId:
        """The request that asked for this change."""
        return (self.node, self.start_counter, self.number)


class Recovery(NamedTuple):
    """One use of `respraft recover`."""

    origin: int  # Of the cluster before.
    member: NodeId
    is_at_home: bool  # The settings had the addresses of that member.
    time_ms: int  # Stored: the Unix time. Told to another node: the age.


class Configuration(msgspec.Struct, array_like=True, frozen=True):
    """The members of the cluster as of one log entry. It never changes.

    A change of the voters goes through up to three configurations (`membership.py`): *planned*, while new
    members catch up as learners; *joint*, while both groups of voters decide; *settled*. All tuples of ids
    are sorted.
    """

    members: tuple[Member, ...]  # Sorted by id. Includes leaving members until the change is complete.
    old_voters: tuple[NodeId, ...] = ()  # Set only in a joint configuration.
    # Set only in a planned configuration: the voters after the change.
    planned_voters: tuple[NodeId, ...] = ()
    leaving: tuple[NodeId, ...] = ()  # Members that the present change removes.
    removed_ids: tuple[NodeId, ...] = ()  # Ids of all former members. They are never used again.
    # Incarnation of the node that founded the cluster. It tells clusters of the same name apart.
    origin: int = 0
    # Changes that led here. The last one is the newest, and may be in progress.
    changes: tuple[Change, ...] = ()
    # The origin of the cluster that this one was restored or recovered from, and the ancestors of that.
    ancestors: tuple[int, ...] = ()
    # Each `respraft recover` that has led here since the last restore, the latest first.
    recoveries: tuple[Recovery, ...] = ()

    def __post_init__(self) -> None:
        ids = [member.id for member in self.members]
        if ids != sorted(set(ids)):
            raise ValueError(f"member ids {ids} must be sorted, and each must be unique")

    def member(self, node_id: NodeId) -> Member | None:
        """The member with that id, or None."""
        for member in self.members:
            if member.id == node_id:
                return member
        return None

    def ids(self) -> frozenset[NodeId]:
        """The ids of all members."""
        return frozenset([member.id for member in self.members])

    def lineage(self) -> tuple[int, ...]:
        """The ancestors of a cluster that is restored or recovered from this one."""
        return tuple(filter(None, (self.origin, *self.ancestors)))[:ANCESTORS_MAX]

    def change(self, change_id: ChangeId) -> Change | None:
        """The change that this request led to, or None if it is not remembered."""
        for change in self.changes:
            if change.id == change_id:
                return change
        return None

    def may_be_forgotten(self, change_id: ChangeId) -> bool:
        """Whether a change that is not remembered may have been carried out before."""
        known = [change.id for change in self.changes if change.node == change_id[0]]
        return len(known) >= CHANGES_KEPT and change_id < min(known)

    def changes_with(self, change_id: ChangeId | None) -> tuple[Change, ...]:
        """The changes that the next configuration remembers. `change_id` is the request for it, if any.

        Changes of removed nodes are dropped, because these nodes ask for nothing any more.
        """
        changes = list(self.changes)
        if changes and self.planned_voters:
            changes[-1] = msgspec.structs.replace(changes[-1], withdrawn=True)
        changes = [change for change in changes if change.node not in self.removed_ids]
        if change_id is not None:
            known = sorted([change.id for change in changes if change.node == change_id[0]])
            if len(known) >= CHANGES_KEPT:
                changes = [change for change in changes if change.id != known[0]]
            changes.append(Change(*change_id))
        return tuple(changes)

    @property
    def settled(self) -> bool:
        """Whether no change is in progress: the configuration is neither joint nor planned."""
        return not self.old_voters and not self.planned_voters

    def is_voter(self, node_id: NodeId) -> bool:
        """Whether that node has a vote. In a joint configuration: in either group."""
        member = self.member(node_id)
        return (member is not None and member.voter) or node_id in self.old_voters

    def new_voters(self) -> tuple[NodeId, ...]:
        """The voters that `members` names, sorted. In a joint configuration: only the new group."""
        return tuple([member.id for member in self.members if member.voter])

    def voters(self) -> tuple[NodeId, ...]:
        """All voters, sorted. In a joint configuration: those of both groups."""
        voters = self.new_voters()
        return tuple(sorted({*voters, *self.old_voters})) if self.old_voters else voters

    def peers_of(self, node_id: NodeId) -> tuple[NodeId, ...]:
        """All nodes that receive the log from `node_id`, sorted: voters of both groups, and learners."""
        ids = {member.id for member in self.members} | set(self.old_voters)
        return tuple(sorted(ids - {node_id}))

    def encode(self) -> bytes:
        """Return the payload of a configuration entry. Older releases ignore the fields that they lack."""
        unset = 0 if self.recoveries else 1 if self.ancestors else 2
        return msgspec.msgpack.encode(msgspec.structs.astuple(self)[: -unset or None])

    @staticmethod
    def decode(payload: bytes) -> Configuration:
        """Read the payload of a configuration entry.

        Raises:
            msgspec.DecodeError: The payload is not a configuration. No other error is raised.
        """
        return msgspec.msgpack.decode(payload, type=Configuration)
