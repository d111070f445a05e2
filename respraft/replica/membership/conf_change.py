"""The membership changes that an operator can ask for: one class for each kind.

An action is sent from the node that was asked to the leader (`reconfiguration.py`), and again if the leader
changes. So actions are idempotent: if the change is complete or under way already, nothing more happens.

The functions here are pure. `raft/membership.py` decides which changes are allowed.
"""

from typing import TypeAlias

import msgspec
from msgspec.structs import replace

from respraft.raft.configuration import Configuration, Member
from respraft.raft.membership import ChangeRefused
from respraft.raft.message import NOBODY, NodeId


class UnknownMember(ChangeRefused):
    """There is no member with this id."""


class NotCaughtUp(ChangeRefused):
    """A learner cannot become a voter, because its log is behind."""


class Unreachable(ChangeRefused):
    """The leader cannot reach the node that is to be added, or found another node at its address."""


class StillAlive(ChangeRefused):
    """The member that a new node is to replace answers the leader."""


class AddMember(msgspec.Struct, tag=1, array_like=True, frozen=True):
    """Add a node. It becomes a voter when it has caught up, or stays a learner (`member.voter`).

    If its id is NOBODY, the leader chooses one. If its incarnation is 0, the leader asks the node, which must
    have its id already.
    """

    member: Member
    replaces: NodeId = NOBODY
    """The same change removes this node. It also removes a member with the new node's address: that member
    may be an earlier replacement that was lost. The new node gets their role, whatever `member.voter` is."""


class RemoveMember(msgspec.Struct, tag=2, array_like=True, frozen=True):
    """Remove a node for good. This also cancels a change that waits for the node to catch up."""

    id: NodeId


class PromoteMember(msgspec.Struct, tag=3, array_like=True, frozen=True):
    """Make a learner a voter. It must have caught up."""

    id: NodeId


class MoveMember(msgspec.Struct, tag=4, array_like=True, frozen=True):
    """Change the addresses of a node. An empty address leaves the current one."""

    id: NodeId
    peer: str
    client: str


class SetMembers(msgspec.Struct, tag=5, array_like=True, frozen=True):
    """Change the membership to exactly these members.

    If an incarnation is 0, the known one stays, or the leader asks the node.
    """

    members: tuple[Member, ...]


class DemoteMember(msgspec.Struct, tag=6, array_like=True, frozen=True):
    """Make a voter a learner."""

    id: NodeId


Action: TypeAlias = AddMember | RemoveMember | PromoteMember | MoveMember | SetMembers | DemoteMember


def wanted_members(configuration: Configuration, action: Action) -> tuple[Member, ...]:
    """Return all members as they are when `action` is complete.

    Raises:
        UnknownMember: The action names a member that does not exist.
    """
    members = {member.id: member for member in configuration.members}
    match action:
        case AddMember(member, replaces):
            if added_member(configuration, member) is None:
                if replaced := _replaced(configuration, replaces, member.peer):
                    votes = [
                        members.pop(each).voter or each in configuration.planned_voters for each in replaced
                    ]
                    member = replace(member, voter=any(votes))
                members[member.id] = member  # The core refuses an id that is taken.
        case RemoveMember(node_id):
            if node_id not in configuration.removed_ids:
                _existing(configuration, node_id)
                members.pop(node_id)
        case PromoteMember(node_id):
            members[node_id] = replace(_existing(configuration, node_id), voter=True)
        case DemoteMember(node_id):
            members[node_id] = replace(_existing(configuration, node_id), voter=False)
        case MoveMember(node_id, peer, client):
            member = _existing(configuration, node_id)
            members[node_id] = replace(member, peer=peer or member.peer, client=client or member.client)
        case SetMembers(wanted):
            return tuple(sorted((_identified(configuration, each) for each in wanted), key=lambda m: m.id))
    return tuple([members[node_id] for node_id in sorted(members)])


def _replaced(configuration: Configuration, replaces: NodeId, peer: str) -> list[NodeId]:
    members = configuration.members if replaces != NOBODY else ()
    return [member.id for member in members if member.id == replaces or member.peer == peer]


def is_under_way(configuration: Configuration, action: Action) -> bool:
    """Return whether `action` is complete or under way in `configuration`."""
    target = outcome_of(configuration)
    match action:
        case AddMember(member, _):
            found = added_member(configuration, member)
            return found is not None and found.id not in configuration.leaving
        case RemoveMember(node_id):
            return node_id in configuration.removed_ids or node_id in configuration.leaving
        case PromoteMember(node_id):
            return any(member.id == node_id and member.voter for member in target)
        case DemoteMember(node_id):
            return any(member.id == node_id and not member.voter for member in target)
        case _:
            return target == wanted_members(configuration, action)


def is_fulfilled(configuration: Configuration, action: Action) -> bool:
    """Return whether `action` is complete in `configuration`, which is committed.

    AddMember is complete when the node is a member, even if it has not caught up yet.
    """
    match action:
        case AddMember():
            return is_under_way(configuration, action)
        case RemoveMember(node_id):
            return configuration.member(node_id) is None
        case _:
            return configuration.settled and is_under_way(configuration, action)


def outcome_of(configuration: Configuration) -> tuple[Member, ...]:
    """Return the members as they are when the change under way is complete."""
    planned = configuration.planned_voters
    return tuple(
        [
            replace(member, voter=member.id in planned) if planned else member
            for member in configuration.members
            if member.id not in configuration.leaving
        ]
    )


def next_id(configuration: Configuration, taken: tuple[NodeId, ...] = ()) -> NodeId:
    """Return an id that was never used."""
    used = [member.id for member in configuration.members]
    return max([NOBODY, *used, *configuration.removed_ids, *taken]) + 1


def added_member(configuration: Configuration, member: Member) -> Member | None:
    """Return the member that was added for `member`, if there is one. The leader may have chosen its id."""
    for each in configuration.members:
        same = each.incarnation == member.incarnation
        if same or (not member.incarnation and (each.id, each.peer) == (member.id, member.peer)):
            return each
    return None


def _identified(configuration: Configuration, member: Member) -> Member:
    known = configuration.member(member.id)
    return replace(member, incarnation=known.incarnation) if known and not member.incarnation else member


def _existing(configuration: Configuration, node_id: NodeId) -> Member:
    member = configuration.member(node_id)
    if member is None:
        raise UnknownMember("node id does not exist")
    return member
