"""Changes of the cluster's members and voters.

A request for a change names the complete list of wanted members. A change that does not affect the voters (a
learner is added or removed, an address changes) takes one configuration entry. A change of the voters always
uses a joint configuration, so one change can replace several voters. It takes up to three steps, and each
step is a configuration entry:

    settled ──> planned ───all new voters have caught up───> joint ───committed───> settled
        └───────no new voter, or all have caught up────────────^

* **Planned**: New members join as learners and receive the log. Leaving members still vote. The configuration
  contains the plan, so a later leader continues it. This step ends when every new voter has caught up and is
  alive. A learner that cannot keep up never gets a vote. To withdraw the plan, request a change that removes
  the new voters.
* **Joint**: Every decision needs a majority of the old voters and a majority of the new ones. When this
  configuration is committed, the present leader appends the settled one.
* **Settled**: Members that left are no members any more. Their ids are never used again.

**Catching up** is measured in rounds (Raft dissertation, section 4.2.1). A round ends when the learner has
what the log contained when the round began. If a round takes at most an election timeout, the learner is fast
enough: it would not delay commits for longer than an election does (`progress.py`).

**A leader that loses its vote**, by a removal or a demotion, leads until that is committed. It does not count
itself meanwhile. Then it transfers leadership to the voter with the longest log and steps down. Members that
left still receive the log until they were told of this commit, or until an election timeout has passed. So
they learn that they were removed.

**One change at a time.** A change is refused while another one is planned, joint or not committed. It is also
refused until the leader has committed an entry of its own term. Otherwise two leaders could make different
changes at once. The first published algorithm for single-server changes had this error, and Ongaro corrected
it in 2015.

Raft paper: section 6. Raft dissertation: chapter 4.
"""

import contextlib
from collections.abc import Container, Iterable
from typing import Final

from msgspec.structs import replace

from respraft.config import ConfigError, parse_address
from respraft.raft import transfer
from respraft.raft.configuration import ChangeId, Configuration, Member
from respraft.raft.message import KIND_CONFIGURATION, NOBODY, Index, NodeId
from respraft.raft.progress import Progress
from respraft.raft.quorum import Quorum
from respraft.raft.ready import TransferRefused
from respraft.raft.state import RaftState

MEMBERS_MAX: Final = 64
"""The most members a cluster can have, learners included. The leader sends every entry to each of them."""


class ChangeRefused(Exception):
    """This change of the members is not possible. Nothing was appended. The text says what to do."""


class ChangeInProgress(ChangeRefused):
    """Another change is in progress. Only one change is possible at a time."""


class ChangeForgotten(ChangeRefused):
    """The request is so old that nobody knows whether it was carried out."""


class LeaderNotReady(ChangeRefused):
    """The leader is new and does not know yet what is committed, or it is transferring leadership."""


class WrongMembers(ChangeRefused):
    """The wanted list is not valid: no voter, too many members, or an address or id twice."""


class IdUsed(ChangeRefused):
    """A wanted id belongs to another node, or belonged to one."""


class QuorumAtRisk(ChangeRefused):
    """Too few of the wanted voters are alive, so the cluster would stop."""


def change(state: RaftState, wanted: Iterable[Member], change_id: ChangeId | None = None) -> Index | None:
    """Begin to change the members to exactly `wanted`. Only for a leader.

    Args:
        state: The leader's state.
        wanted: All members. `voter` says which of them get a vote.
        change_id: The request. The caller has checked that it was not carried out yet
            (`Configuration.change`).

    Returns:
        The index of the first entry. The change is complete when a *settled* configuration at or after this
        index is committed. None: the members are already as wanted.

    Raises:
        ChangeRefused: Nothing was changed. The subclass and the text say why.
    """
    members = check(state, wanted, change_id)
    current = _configuration(state)
    if current.settled and members == current.members:
        return None
    first = _first_step(state, current, members)
    return _append(state, replace(first, changes=current.changes_with(change_id)))


def check(
    state: RaftState, wanted: Iterable[Member], change_id: ChangeId | None = None
) -> tuple[Member, ...]:
    """Raise the error that `change` would raise, without changing anything. Return the members, sorted."""
    members = tuple(sorted(wanted, key=lambda member: member.id))
    current = _configuration(state)
    if current.settled and members == current.members:
        return members
    if state.log.term(state.commit_index) != state.term:
        raise LeaderNotReady("the leader was just elected; try again")
    if state.transfer is not None:
        raise LeaderNotReady("leadership is being handed over; try again")
    if change_id is not None and current.may_be_forgotten(change_id):
        raise ChangeForgotten(
            "outcome unknown: the request is too old to tell whether it was carried out; see RAFT.NODE LIST"
        )
    _check_members(state.configurations.committed or current, members)
    _check_one_at_a_time(state, current, members)
    _first_step(state, current, members)
    return members


def advance(state: RaftState) -> None:
    """Take the next step of the current change if it is due. The leader calls this in each turn.

    A new leader also continues a change that it finds in its log, when the last step is committed.
    """
    current = _configuration(state)
    if current.settled or state.transfer is not None:
        return
    commit_index = state.commit_index
    if state.configurations.index > commit_index or state.log.term(commit_index) != state.term:
        return
    if current.old_voters:
        _append(state, _settled(current))
    elif _may_be_promoted(state, current):
        _append(state, _joint(current, current.planned_voters, current.leaving))


def tick(state: RaftState) -> None:
    """Do the leader's regular work: measure which members keep up, and drop peers that left."""
    last_index, commit_index, ticks = state.last_index, state.commit_index, state.ticks
    for peer_id, peer in list(state.peers.items()):
        peer.measure_round(last_index, ticks, state.election_ticks)
        if not peer.removal_index or commit_index < peer.removal_index:
            continue
        if peer.sent_commit >= peer.removal_index or ticks - peer.removal_tick > state.election_ticks:
            del state.peers[peer_id]


def resign_if_removed(state: RaftState) -> None:
    """Step down if a committed configuration gives this leader no vote.

    The leader calls this at the end of a turn, after it has told its peers of the commit. It first tries to
    transfer leadership, so that the cluster is not without a leader. If nobody can take over, it steps down,
    and the other nodes elect a leader after their election timeouts.
    """
    if state.configurations.index > state.commit_index or _configuration(state).is_voter(state.node_id):
        return
    if state.transfer is not None:
        return
    if not state.resigning:
        state.resigning = True
        with contextlib.suppress(TransferRefused):
            transfer.begin(state, NOBODY)
            return
    state.become_follower(state.term, NOBODY)


def has_caught_up(state: RaftState, node_id: NodeId) -> bool:
    """On the leader: whether that member is alive and keeps up with the log, so that it may get a vote."""
    peer = state.peers.get(node_id)
    return peer is not None and peer.keeps_up and node_id in _alive(state)


def check_measured(state: RaftState, node_ids: Container[NodeId]) -> None:
    """Raise LeaderNotReady if it is too early to tell whether one of these members keeps up."""
    for node_id in _alive(state):
        peer = state.peers.get(node_id)
        if peer is None or peer.keeps_up or node_id not in node_ids:
            continue
        is_early = not peer.match_index and state.ticks - peer.round_tick <= state.election_ticks
        if is_early or peer.match_index >= peer.round_index:
            raise LeaderNotReady(f"the leader does not know yet whether node {node_id} keeps up; try again")


# Steps


def _first_step(state: RaftState, current: Configuration, members: tuple[Member, ...]) -> Configuration:
    kept = {member.id for member in members}
    voters = tuple([member.id for member in members if member.voter])
    old_voters = current.new_voters()
    leaving = tuple([voter for voter in old_voters if voter not in kept])
    removed_learners = {member.id for member in current.members if not member.voter} - kept
    # The voters change later. Everything else changes with the first entry.
    first = Configuration(
        members=tuple(
            sorted(
                [replace(member, voter=member.id in old_voters) for member in members]
                + [member for member in current.members if member.id in leaving],
                key=lambda member: member.id,
            )
        ),
        removed_ids=_united(current.removed_ids, removed_learners),
        origin=current.origin,
        ancestors=current.ancestors,
        recoveries=current.recoveries,
    )
    if voters == old_voters:
        return first
    fresh = [voter for voter in voters if voter not in old_voters]
    _check_quorum(state, first, voters, fresh)
    if any(member.id in old_voters and not member.voter for member in members):
        _check_demotion(state, voters, fresh)
    if all(has_caught_up(state, voter) for voter in fresh):
        return _joint(first, voters, leaving)
    return replace(first, planned_voters=voters, leaving=leaving)


def _joint(current: Configuration, voters: tuple[NodeId, ...], leaving: tuple[NodeId, ...]) -> Configuration:
    return replace(
        current,
        members=tuple([replace(member, voter=member.id in voters) for member in current.members]),
        old_voters=current.new_voters(),
        planned_voters=(),
        leaving=leaving,
    )


def _settled(current: Configuration) -> Configuration:
    return replace(
        current,
        members=tuple([member for member in current.members if member.id not in current.leaving]),
        old_voters=(),
        leaving=(),
        removed_ids=_united(current.removed_ids, current.leaving),
    )


def _append(state: RaftState, configuration: Configuration) -> Index:
    """Append a configuration. It counts from now on, so the leader sends the log to its members.

    Members that it removes also get the log for a while (`tick`).
    """
    index = state.append_own(KIND_CONFIGURATION, configuration.encode())
    state.clock.keep_voters(configuration.voters())
    present = configuration.peers_of(state.node_id)
    peers = state.peers
    for peer_id in present:
        if peer_id not in peers:
            peers[peer_id] = Progress(index, state.ticks)
    for peer_id, peer in peers.items():
        peer.in_fast_majority = True  # The next tick chooses among the new voters.
        if peer_id not in present and not peer.removal_index:
            peer.removal_index, peer.removal_tick = index, state.ticks
            peer.awaited_commit = index
    state.peers = dict(sorted(peers.items()))
    if not configuration.is_voter(state.node_id):
        # This leader steps down when this entry is committed, so it must tell all peers in the same turn.
        for peer in peers.values():
            peer.awaited_commit = index
    return index


# Checks


def _check_one_at_a_time(state: RaftState, current: Configuration, members: tuple[Member, ...]) -> None:
    if state.configurations.index > state.commit_index or current.old_voters:
        raise ChangeInProgress("another change of the members is in progress; try again when it is complete")
    if not current.planned_voters:
        return
    voters = [member.id for member in members if member.voter]
    waited_for = [voter for voter in current.planned_voters if not current.is_voter(voter)]
    withdrawn = [voter for voter in waited_for if voter not in {member.id for member in members}]
    if not withdrawn or not set(voters) <= set(current.new_voters()):
        names = ", ".join(map(str, waited_for))
        raise ChangeInProgress(
            f"another change of the members is in progress, and its new voters have not caught up: {names}. "
            "Wait for them, or remove them to withdraw that change"
        )


def _check_addresses(member: Member) -> None:
    """Refuse an invalid address. All nodes would try to connect to it as soon as it is in the log."""
    try:
        for address in (member.peer, member.client):
            if address:
                parse_address(address)
    except ConfigError as error:
        raise WrongMembers(f"invalid node address: {error}") from error


def _check_members(committed: Configuration, members: tuple[Member, ...]) -> None:
    """An id counts as used only when that is committed. The refused node may have to give up its log."""
    if not any(member.voter for member in members):
        raise WrongMembers("this change would leave no voter; a cluster needs at least one")
    if len(members) > MEMBERS_MAX:
        raise WrongMembers(f"{len(members)} members are too many; a cluster can have at most {MEMBERS_MAX}")
    _check_distinct("node id", [member.id for member in members])
    _check_distinct("peer address", [member.peer for member in members if member.peer])
    _check_distinct("client address", [member.client for member in members if member.client])
    _check_distinct("incarnation", [member.incarnation for member in members])
    for member in members:
        if member.id == NOBODY:
            raise WrongMembers("a member has the node id 0; ids start at 1")
        _check_addresses(member)
        known = committed.member(member.id)
        if known is not None and known.incarnation != member.incarnation:
            raise IdUsed(
                f"node id has already been used in this cluster: {member.id} belongs to another node; "
                "give the new node an id that was never used, or 0 to have one chosen"
            )
        if member.id in committed.removed_ids:
            raise IdUsed(
                f"node id has already been used in this cluster: {member.id} belonged to a removed node; "
                "give the new node an id that was never used, or 0 to have one chosen"
            )


def _check_distinct(what: str, values: list[object]) -> None:
    seen = set[object]()
    for value in values:
        if value in seen:
            raise WrongMembers(f"{what} {value} belongs to two members")
        seen.add(value)


def _check_quorum(
    state: RaftState, configuration: Configuration, voters: tuple[NodeId, ...], fresh: list[NodeId]
) -> None:
    """Refuse a change that would leave the cluster without a majority of voters that are alive.

    New voters count as alive, because they get a vote only after they have shown it. etcd has the same rule.
    """
    alive = _alive(state)
    wanted = _joint(configuration, voters, ())
    if not Quorum(wanted).has_quorum([*alive, *fresh]):
        dead = [str(voter) for voter in voters if voter not in alive and voter not in fresh]
        names = ", ".join(dead) or "none"
        raise QuorumAtRisk(
            "this change would leave the cluster without a majority that can be reached. "
            f"Unreachable voters: {names}. Start them again, or remove or demote them first"
        )


def _check_demotion(state: RaftState, voters: tuple[NodeId, ...], fresh: list[NodeId]) -> None:
    """Refuse if writes would then wait for a voter that is behind, or whose disk hangs."""
    unfit = [
        str(voter)
        for voter in voters
        if voter in state.stalled or not (voter in (state.node_id, *fresh) or has_caught_up(state, voter))
    ]
    if 2 * len(unfit) >= len(voters):
        check_measured(state, voters)
        raise QuorumAtRisk(
            "this change would leave the cluster without a majority that keeps up. Voters that are behind, "
            f"down or cannot write: {', '.join(unfit)}. Wait for them, or demote them first"
        )


def _may_be_promoted(state: RaftState, current: Configuration) -> bool:
    voters = current.planned_voters
    if not all(current.is_voter(voter) or has_caught_up(state, voter) for voter in voters):
        return False
    return Quorum(_joint(current, voters, ())).has_quorum(_alive(state))


def _alive(state: RaftState) -> list[NodeId]:
    """Return this leader and all peers that seem to be alive."""
    oldest_tick = state.ticks - state.election_ticks
    heard = [peer_id for peer_id, peer in state.peers.items() if peer.is_alive(oldest_tick)]
    return [state.node_id, *heard]


def _configuration(state: RaftState) -> Configuration:
    configuration = state.configuration
    assert configuration is not None, "a leader has a configuration"
    return configuration


def _united(ids: tuple[NodeId, ...], more: Iterable[NodeId]) -> tuple[NodeId, ...]:
    return tuple(sorted({*ids, *more}))
