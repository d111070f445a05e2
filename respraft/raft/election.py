"""Elections: when a node campaigns, how it asks for votes, and who votes for it.

    follower ──timeout ends──> pre-candidate ──majority would vote──> candidate ──majority──> leader
        ^                            │                                     │
        └────── a leader is heard, the majority refuses, or a newer term ──┘

**Pre-vote.** A pre-candidate asks the voters whether they would vote for it. This changes no term, so a node
that cannot win does not disturb the others. A node that has heard a leader within the minimum election
timeout refuses both kinds of votes. The exception is an election that this leader asked for (`transfer`).

**When the leader's process has ended** (`peer_gone`), its followers do not wait for their election timeouts.
They all notice it at about the same time, so each one first waits 0 to 50 ms at random. A node that grants a
pre-vote draws this time again. For one election timeout, a failed attempt is repeated after 50 to 100 ms.

**A silent leader** is treated in the same way when its silence timeout ends (`silence.py`). If two followers
then ask each other for pre-votes, only one goes on, so that they do not split the vote: the one with the
longer log, or else with the lower id.

**Lost messages.** After each heartbeat interval, a node that campaigns asks the voters again that have not
answered. Otherwise one lost message, for example while a link is set up, would cost a whole election timeout.

**The disk.** A candidate's requests leave when its new term is on disk, and its own vote counts from then on.
The other voters also write their votes before they answer.

**Slow elections.** While a node writes its term or vote, or waits for slow voters (`backoff.py`), it neither
campaigns nor grants a pre-vote: the present election is not over, and the next one would be no faster. After
a split vote, the random pause grows with the time that the answers took. Otherwise distant nodes would always
campaign before they hear of each other.

Raft paper: sections 5.2 and 5.4.1. Raft dissertation: sections 4.2.3 and 9.6.
"""

from respraft.raft import leader, rollback
from respraft.raft.message import (
    NOBODY,
    NodeId,
    PreVoteRequest,
    PreVoteResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.ready import Role
from respraft.raft.state import RaftState


def tick(state: RaftState) -> None:
    """Do the regular work of a node that does not lead."""
    rollback.tick(state)
    if state.bound_by_earlier_process:
        state.bind(0)  # The time is known now, so the earlier process's promise gets an end.
    if state.silence.ticks and state.leader != NOBODY and state.ticks >= state.election_tick:
        if not state.silence.has_ended(state.clock.monotonic_ms):
            return
        state.silence.give_up(state.leader)
        peer_gone(state, state.leader)
    # Requests would pile up behind a disk that hangs.
    is_held = state.ticks >= state.election_tick and state.is_writing_vote()
    if state.role is not Role.FOLLOWER and state.ticks >= state.ask_tick and not is_held:
        _ask_voters(state)
    if state.ticks < state.election_tick or state.is_bound():
        return
    if _is_electing(state):
        state.leader = NOBODY
        return
    if state.may_campaign():
        campaign(state)
        return
    # This node may not campaign. It only notes that it knows no leader.
    state.leader = NOBODY
    state.reset_election_timer()


def peer_gone(state: RaftState, peer: NodeId) -> None:
    """Note that the process of `peer` has ended. If it was the leader, campaign soon.

    Other nodes may still hear that leader. They go on refusing votes.
    """
    if state.role is not Role.FOLLOWER or state.leader != peer:
        return
    state.leader = NOBODY
    if state.may_campaign():
        state.draw_short_timeout()
        state.short_timeouts_until_tick = state.election_tick + state.election_ticks


def campaign(state: RaftState, *, transfer: bool = False) -> None:
    """Try to become leader, after a pre-vote. Does nothing on a leader or a node that may not campaign.

    `transfer` means that the present leader asked for it. Then there is no pre-vote, and voters do not
    protect that leader.
    """
    if state.role is Role.LEADER or not state.may_campaign():
        return
    if transfer:
        _start_election(state, transfer=True)
        return
    state.role = Role.PRE_CANDIDATE
    state.leader = NOBODY
    state.votes_received.clear()
    state.reset_election_timer()
    _ask_voters(state)
    _count(state, state.node_id, granted=True)


def on_timeout_now(state: RaftState, request: TimeoutNow) -> None:
    """The leader wants this node to take over. A node that campaigns already ignores this."""
    if state.role is Role.FOLLOWER and state.leader in (NOBODY, request.sender):
        campaign(state, transfer=True)


def own_vote_durable(state: RaftState) -> None:
    """Count a candidate's own vote if the write that has just completed contains it."""
    if state.is_writing_vote():
        return
    if state.node_id not in state.votes_received:
        state.backoff.asked(state.ticks)
        if state.ticks >= state.election_tick:
            state.reset_election_timer()
    _count(state, state.node_id, granted=True)


def on_pre_vote_request(state: RaftState, request: PreVoteRequest) -> None:
    """Tell a pre-candidate whether this node would vote for it. This changes no term and no vote.

    `request.term` is the term that the sender would campaign in. A refusal carries this node's term, so that
    a sender with an older term learns it.
    """
    is_rival = _is_rival(state, request)
    goes_first = is_rival and _goes_first(state, request)
    granted = (
        request.term > state.term
        and not goes_first
        and not state.has_live_leader()
        and not state.is_bound()
        and not _is_electing(state)
        and state.log.is_up_to_date(request.last_index, request.last_term)
        and rollback.may_vote_for(state, request)
    )
    if granted and state.role is Role.FOLLOWER and state.ticks < state.short_timeouts_until_tick:
        state.draw_short_timeout()
    term = request.term if granted else state.term
    state.send(request.sender, PreVoteResponse(state.node_id, term, granted))
    if goes_first:
        # The rival may have refused while it still waited for the leader.
        state.votes_received.pop(request.sender, None)
        state.ask_tick = state.ticks
    elif is_rival and granted:
        state.become_follower(state.term, NOBODY)


def _is_rival(state: RaftState, request: PreVoteRequest) -> bool:
    """Whether this node asks for the same term, soon after it has lost its leader.

    Later, no node goes first, because that one may be unable to reach a majority.
    """
    is_soon = state.silence.is_on and state.ticks < state.short_timeouts_until_tick
    return is_soon and state.role is Role.PRE_CANDIDATE and request.term == state.term + 1


def _goes_first(state: RaftState, rival: PreVoteRequest) -> bool:
    log = state.log
    if rival.last_index == log.last_index and rival.last_term == log.last_term:
        return state.node_id < rival.sender
    return not log.is_up_to_date(rival.last_index, rival.last_term)


def on_pre_vote_response(state: RaftState, response: PreVoteResponse) -> None:
    """Count the answer if it belongs to the present pre-vote."""
    asked_term = state.term + 1
    if state.role is Role.PRE_CANDIDATE and (not response.granted or response.term == asked_term):
        _count(state, response.sender, granted=response.granted)


def on_vote_request(state: RaftState, request: VoteRequest) -> None:
    """Vote for a candidate whose log has at least as much as this one. A node votes once per term.

    `node.step` has already entered a newer term, and has ignored requests that a live leader overrules.
    """
    assert request.term == state.term, "`step` must deal with other terms first"
    free = state.vote == request.sender or (state.vote == NOBODY and state.leader == NOBODY)
    free = free and (request.transfer or not state.is_bound()) and rollback.may_vote_for(state, request)
    granted = free and state.log.is_up_to_date(request.last_index, request.last_term)
    if not granted:
        state.send(request.sender, VoteResponse(state.node_id, state.term, False, state.clock.wall_ms))
        return
    if state.role is Role.PRE_CANDIDATE:
        state.become_follower(state.term, NOBODY)
    state.vote = request.sender
    state.reset_election_timer()
    state.send_durable(
        request.sender,
        VoteResponse(state.node_id, state.term, True, state.clock.wall_ms, state.clock.heard()),
    )


def on_vote_response(state: RaftState, response: VoteResponse) -> None:
    """Count the answer if the election is still in progress."""
    if state.role is not Role.CANDIDATE:
        return
    state.clock.hear_vote(response.sender, response.wall_ms)
    if response.granted:
        state.clock.learn(response.log_time)
    is_last = state.backoff.answered(response.sender)
    _count(state, response.sender, granted=response.granted)
    if state.leader == NOBODY and (is_last or state.role is not Role.CANDIDATE):
        pause_ticks = state.backoff.twice_the_answers(state.ticks)
        if pause_ticks > state.election_ticks:
            state.election_tick = state.ticks + pause_ticks // 2 + state.rng.randrange(pause_ticks)


def refuse_older_vote(state: RaftState, request: VoteRequest) -> None:
    """Tell a candidate of an older term the current term."""
    state.send(request.sender, VoteResponse(state.node_id, state.term, False, state.clock.wall_ms))


def _is_electing(state: RaftState) -> bool:
    """Whether the election of the present term waits for this node's disk, or this node for slow voters."""
    if state.is_writing_vote():
        return True
    return state.role is Role.CANDIDATE and state.backoff.awaits_votes(state.ticks)


def _start_election(state: RaftState, *, transfer: bool) -> None:
    """Enter a new term as its candidate."""
    state.enter_term(state.term + 1, vote=state.node_id)
    state.role = Role.CANDIDATE
    state.leader = NOBODY
    others = [voter for voter in state.quorum.voters if voter != state.node_id]
    state.backoff.begin(state.ticks, [each for each in others if transfer or state.votes_received.get(each)])
    state.votes_received.clear()
    state.reset_election_timer()
    state.clock.forget_voters()
    state.clock.keep_voters(state.quorum.voters)
    state.campaigns_for_transfer = transfer
    _ask_voters(state)


def _ask_voters(state: RaftState) -> None:
    """Send a request to each voter that has not answered yet in this pre-vote or election."""
    state.ask_tick = state.ticks + state.heartbeat_ticks
    log = state.log
    if state.role is Role.PRE_CANDIDATE:
        pre_vote = PreVoteRequest(state.node_id, state.term + 1, log.last_index, log.last_term)
        for voter in _not_answered(state):
            state.send(voter, pre_vote)
        return
    transfer = state.campaigns_for_transfer
    vote = VoteRequest(state.node_id, state.term, log.last_index, log.last_term, transfer)
    for voter in _not_answered(state):
        state.send_durable(voter, vote)


def _count(state: RaftState, voter: NodeId, *, granted: bool) -> None:
    """Note one answer, and end the pre-vote or election if it is decided."""
    quorum, votes = state.quorum, state.votes_received
    votes[voter] = granted
    supporters = [each for each, yes in votes.items() if yes]
    possible = [each for each in quorum.voters if votes.get(each, True)]
    if quorum.has_quorum(supporters):
        if state.role is Role.PRE_CANDIDATE:
            _start_election(state, transfer=False)
        elif not state.clock.needs_more_voters():  # Otherwise a later answer or election decides.
            leader.become_leader(state)
    elif not quorum.has_quorum(possible):
        # Too many voters refused: another node has a better log, or a leader is alive.
        state.become_follower(state.term, NOBODY)


def _not_answered(state: RaftState) -> list[NodeId]:
    return [
        voter for voter in state.quorum.voters if voter != state.node_id and voter not in state.votes_received
    ]
