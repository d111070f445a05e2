"""What a follower does: take the leader's entries, learn what is committed, and answer.

Raft paper: figure 2 (AppendEntries), sections 5.3 and 5.4.
"""

from respraft.raft import rollback, vouching
from respraft.raft.message import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    HeartbeatRequest,
    HeartbeatResponse,
    InstallSnapshot,
    NodeId,
)
from respraft.raft.ready import Role
from respraft.raft.state import RaftState


def on_append(state: RaftState, request: AppendRequest) -> None:
    """Append the leader's entries, or refuse them with a hint where to retry. Queues one answer.

    `node.step` has dealt with other terms, so the request comes from the current leader. If several appends
    are accepted before one is confirmed, only the highest confirmation is sent.
    """
    _hear_leader(state, request.sender)
    log = state.log
    base_index, entries = request.base_index, request.entries

    known = log.commit_index - base_index
    if known > 0:
        # The append is late, or it is a cautious probe. Every leader has all entries that are committed here
        # (Raft paper, section 5.4.3), so only entries after the commit index need a check.
        base_index, entries = log.commit_index, entries[known:]
    elif not log.matches(base_index, request.base_term):
        _refuse(state, request)
        return

    if entries:
        assert entries[0].index == base_index + 1, "an append's entries must start right after its base"
        state.splice(entries)
        state.clock.follow_entry(entries[-1].time_ms)
    match_index = base_index + len(entries)
    # Bounded by match_index, not last_index: entries after match_index may be old ones that the leader does
    # not have. They must be neither committed nor confirmed (Raft paper, figure 2).
    state.commit_to(min(request.commit_index, match_index))
    if request.vouched_index > state.leaders_index:
        state.leaders_index = request.vouched_index
        vouching.commit(state)
    state.accept(match_index)
    rollback.appended(state, request, match_index)


def on_heartbeat(state: RaftState, request: HeartbeatRequest) -> None:
    """Note that the leader is alive, and echo its round.

    The echo says nothing about the log, so it leaves at once. For a leader with a lease the echo is also a
    promise. It waits for the disk if it promises more time than the disk knows. That is rare, because leaders
    usually ask for the same time.
    """
    _hear_leader(state, request.sender)
    state.silence.follow(request.silence_ms, state.clock.monotonic_ms)
    _restart_timeout(state)
    state.clock.follow(request.time_ms)
    state.bind(request.promise_ms)
    state.distance_ms = request.distance_us / 1000
    lost_index = 0
    if not rollback.is_in_doubt(state, request.commit_index):
        # The leader names only entries that this node has confirmed to it, so the logs agree up to there.
        state.commit_to(request.commit_index)
    elif request.commit_index > state.commit_index:
        lost_index = request.commit_index
    echo = HeartbeatResponse(state.node_id, state.term, request.round, state.clock.wall_ms, lost_index)
    if request.promise_ms > state.durable_promise_ms:
        state.send_durable(request.sender, echo)
    else:
        state.send(request.sender, echo)


def install_snapshot(state: RaftState, install: InstallSnapshot, *, state_is_wrong: bool = False) -> None:
    """Install a received snapshot, unless this node has the end of the snapshot in its own log.

    A snapshot contains only committed entries, so it is valid whoever leads now. If a change of leader made
    it invalid, a large snapshot might never arrive. Its arrival does not mean that a leader is alive. But
    this node enters the term of the leader that offered it. Leaders of older terms may lack entries of the
    snapshot, and this node must not follow them any more.

    Nothing is rolled back. A snapshot that ends at or below the commit index is a repeat or late. If the log
    has the last entry of the snapshot, it has all earlier entries, too. Entries after that point may have
    been confirmed to the leader and must stay (Raft paper, section 7). So the log stays, and the snapshot is
    not used.

    If `state_is_wrong`, the snapshot is used in any case, unless it is older than the state. The log stays if
    it has the last entry of the snapshot: the log is right, and this node has confirmed its entries.
    """
    point, log = install.point, state.log
    term = max(install.term, point.term)
    if term > state.term:
        state.become_follower(term, NOBODY)
    if state.role is Role.LEADER:
        return  # A leader already has every committed entry.
    if point.index > log.commit_index:
        if log.matches(point.index, point.term):
            state.commit_to(point.index)
        else:
            state.restore(install)
    if state_is_wrong and not log.restoring and log.applied_index <= point.index <= log.commit_index:
        state.replace_state(install)
    if state.leader != NOBODY:
        state.accept(log.commit_index)


def refuse_older_append(state: RaftState, request: AppendRequest) -> None:
    """Tell a leader of an older term the current term. The other fields of this answer do not matter."""
    state.send(request.sender, AppendResponse(state.node_id, state.term, 0, request.base_index, 0, 0))


def refuse_older_heartbeat(state: RaftState, request: HeartbeatRequest) -> None:
    """Tell a leader of an older term the current term.

    Without this answer, a node whose term is ahead could never rejoin. It ignores the leader of the older
    term, and the other nodes hear that leader and refuse to vote.

    The answer names round 0, so it never counts as an echo. The sender may have restarted since and may lead
    the current term, in which its rounds start at 1 again.
    """
    echo = HeartbeatResponse(state.node_id, state.term, 0, state.clock.wall_ms)
    state.send(request.sender, echo)


def _hear_leader(state: RaftState, sender: NodeId) -> None:
    assert state.leader in (NOBODY, sender), "two leaders in one term"
    if state.leader == NOBODY or state.role is not Role.FOLLOWER:
        state.become_follower(state.term, sender)
    state.leader_heard_tick = state.ticks
    state.short_timeouts_until_tick = 0
    state.silence.hear_leader(state.clock.monotonic_ms)
    _restart_timeout(state)


def _restart_timeout(state: RaftState) -> None:
    state.election_tick = state.ticks + (state.silence.ticks or state.timeout_ticks)


def _refuse(state: RaftState, request: AppendRequest) -> None:
    """Refuse an append and name the best place to try next, so that the leader skips many entries at once.

    This is the last entry at or below the base whose term is at most the base's term. The leader's log cannot
    have the entries between it and the base, because terms never decrease along a log.
    """
    log = state.log
    hint_index = log.last_of_term_at_most(min(request.base_index, log.last_index), request.base_term)
    refusal = AppendResponse(
        state.node_id, state.term, 0, request.base_index, hint_index, log.term(hint_index)
    )
    state.send(request.sender, refusal)
