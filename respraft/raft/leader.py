"""What a leader does: append entries, replicate them, commit them, and confirm that it still leads.

`prepare_output()` builds all messages for the peers, once per turn. However many proposals and reads have
arrived, a peer gets at most one append and one heartbeat.

**The fast majority.** A commit or a read needs answers from a majority, not from all voters. With each tick
the leader chooses the voters that answer fastest, just enough for a majority together with itself. Until the
next tick only these voters get each append at once, and only they are asked for the echoes that reads wait
for. The other peers get one append per tick, with all entries that have accumulated, and under a steady load
one in `GATHER_TICKS`. This saves them most messages, log writes and turns. So a voter keeps its place unless
another one is clearly faster. If its answer is missing for a tick, another one gets everything at once.

Raft paper: sections 5.3, 5.4.2 and 8. Raft dissertation: sections 6.2, 6.4, 10.2.1.
"""

from math import inf
from typing import Final

from respraft.config import TICK_MS
from respraft.raft import membership, transfer, vouching
from respraft.raft.message import (
    KIND_NORMAL,
    NOBODY,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    Index,
    Message,
    NodeId,
    ReadIndexRequest,
)
from respraft.raft.progress import Progress
from respraft.raft.ready import Role
from respraft.raft.state import RaftState

ECHO_TIMEOUT_FACTOR: Final = 3
"""Reads wait for the fast majority for this many times its usual answer time. Then all peers are asked."""

GATHER_TICKS: Final = 5
"""Entries wait so long for a peer that nobody needs, once they have been coming for as long."""

ADVANTAGE: Final = 1.5
"""A voter of the fast majority gives its place to one that is more than so many times as fast."""

GATHERED_MAX: Final = 64
"""A peer that lacks more entries than this gets them at once, so that a long log is sent at full speed."""

LARGE_ENTRY_BYTES: Final = 32 << 10
"""For an entry of this size, applying takes a peer longer than the extra message that reports the commit."""


def become_leader(state: RaftState) -> None:
    """Start to lead after a won election. The peers' logs are unknown, so each peer is probed."""
    assert state.role is Role.CANDIDATE, "only a candidate becomes leader"
    assert state.durable_vote == state.node_id, "a leader's own vote must be on disk"
    configuration = state.configuration
    assert configuration is not None, "a leader has a configuration"
    state.role = Role.LEADER
    state.leader = state.node_id
    state.votes_received.clear()
    state.backoff.reset()
    state.first_echoes_tick = state.ticks + state.backoff.twice_the_answers(state.ticks)
    first_payload = state.clock.lead(state.log.last_time_ms, state.log.last_term)
    next_index = state.log.last_index + 1
    for peer_id in configuration.peers_of(state.node_id):
        state.peers[peer_id] = Progress(next_index, state.ticks)
    state.heartbeat_tick = state.ticks  # At once: this announces the leader and asks for the peers' clocks.
    # The no-op of the new term. Entries of older terms cannot be committed by counting them. Without the
    # no-op they would wait for the next proposal, and all reads, too (Raft paper, sections 5.4.2 and 8).
    # If the time of this term lags, a new offset takes its place.
    append(state, first_payload)


def append(state: RaftState, payload: bytes) -> Index:
    """Append an entry with the log's time. Return its index."""
    index = state.append_own(KIND_NORMAL, payload)
    if state.log.size_of(payload) >= LARGE_ENTRY_BYTES:
        state.large_index = index
    return index


def tick(state: RaftState) -> None:
    """Do the leader's regular work. Step down if no majority was heard within an election timeout.

    By then the other nodes may have elected another leader, and this leader's clients would wait in vain
    (Raft dissertation, section 6.2).
    """
    oldest_tick = state.ticks - state.election_ticks
    alive = [peer_id for peer_id, peer in state.peers.items() if peer.heard_tick > oldest_tick]
    if not state.quorum.has_quorum([state.node_id, *alive]) and not _awaits_first_echoes(state):
        state.become_follower(state.term, NOBODY)
        return
    _choose_fast_majority(state)
    answers_ms = [peer.echoes.least_ms for peer in state.peers.values() if peer.in_fast_majority]
    state.distance_ms = _as_distance(state, max([0.0, *answers_ms]))
    flows = state.log.commit_index >= state.ticked_index < state.log.last_index
    state.flowing_ticks = state.flowing_ticks + 1 if flows else 0
    state.ticked_index = state.log.last_index
    if state.reads.under_way and state.clock.monotonic_ms >= state.echo_due_ms:
        state.heartbeat_tick = state.ticks
    transfer.tick(state)
    membership.tick(state)


def _awaits_first_echoes(state: RaftState) -> bool:
    """Whether this leader is so new that the echoes may be under way: they can take as long as the votes."""
    echoed = [peer_id for peer_id, peer in state.peers.items() if peer.acked_round]
    return state.ticks < state.first_echoes_tick and not state.quorum.has_quorum([state.node_id, *echoed])


def idle_ticks(state: RaftState) -> int:
    """Return the ticks before the next heartbeat, if the peers that answer have all entries and commits."""
    if state.transfer is not None or len(state.reads) or not state.quorum.settled:
        return 0
    last_index = state.log.last_index
    for peer in state.peers.values():
        if not (peer.paused or peer.snapshot) and min(peer.match_index, peer.sent_commit) < last_index:
            return 0
    # A heartbeat that is due leaves in this turn.
    due_ticks = state.heartbeat_tick - state.ticks
    return (due_ticks if due_ticks > 0 else state.round_ticks) - 1


def on_append_response(state: RaftState, response: AppendResponse) -> None:
    """Handle a peer's answer to an append. Late answers and answers of removed peers change nothing."""
    peer = state.peers.get(response.sender)
    if peer is None:
        return
    peer.heard(state.ticks)
    log = state.log
    if response.reject_index:
        # The peer has no entry of a newer term than the hint's at or below the hint. So skip such entries
        # here.
        hint_index = min(response.hint_index, log.last_index)
        peer.refused(response.reject_index, log.last_of_term_at_most(hint_index, response.hint_term))
        if peer.next_index < _first_for(state, response.sender) and not peer.snapshot:
            peer.await_snapshot()
            state.snapshots.append(response.sender)
        if peer.snapshot:
            peer.hint_index = response.hint_index
        return
    assert response.match_index <= log.last_index, "a peer confirmed entries that this log does not have"
    peer.acks.answered(response.match_index, state.clock.monotonic_ms)
    news = peer.accepted(response.match_index)
    if peer.snapshot and peer.match_index >= _first_for(state, response.sender) - 1:
        peer.probe(peer.match_index + 1)  # The peer needs no snapshot any more.
    if news:
        advance_commit(state)


def on_heartbeat_response(state: RaftState, response: HeartbeatResponse) -> None:
    """Handle an echo. The peer is alive, and it was still in this term when it answered."""
    peer = state.peers.get(response.sender)
    if peer is None:
        return
    peer.heard(state.ticks)
    if 0 < response.lost_index <= peer.match_index:
        peer.forget_match(state.log.last_index + 1)
    peer.answered_heartbeat(state.ticks, state.heartbeat_ticks)
    if response.sender in state.quorum.voters:
        state.clock.hear_echo(response.sender, response.wall_ms, response.round)
    peer.echoes.answered(response.round, state.clock.monotonic_ms)
    if response.round > peer.acked_round:
        peer.acked_round = response.round
        _confirm_reads(state)


def on_read_index_request(state: RaftState, request: ReadIndexRequest) -> None:
    """Another node asks for the index of its reads. A node that does not lead refuses at once.

    The request also counts as its sender's echo (`read_index.py`). If the leader and the sender are a
    majority, no round is needed.
    """
    if state.role is not Role.LEADER:
        state.answer_read(request.sender, request.token, 0)
        return
    if _is_proven(state) and state.quorum.has_quorum((state.node_id, request.sender)):
        _let_read(state, request.sender, request.token, vouching.read_index(state))
    else:
        state.reads.add(request.sender, request.token)


def peer_unreachable(state: RaftState, peer_id: NodeId) -> None:
    """Note that the link to a peer has ended. Send no appends until the peer answers again."""
    peer = state.peers.get(peer_id)
    if peer is not None:
        peer.link_ended = True
    if peer is not None and not peer.snapshot:  # The transfer of a snapshot has its own connection.
        _begin_anew(peer)
    if peer is not None:
        _choose_fast_majority(state)


def snapshot_ended(state: RaftState, peer_id: NodeId) -> None:
    """Note that the transfer of a snapshot has ended. The next probe finds out what the peer has."""
    peer = state.peers.get(peer_id)
    if peer is not None and peer.snapshot:
        _begin_anew(peer)


def needed_by_peers(state: RaftState) -> dict[NodeId, Index]:
    """Match indexes of the peers that were heard within an election timeout and get entries."""
    oldest_tick = state.ticks - state.election_ticks
    return {
        peer_id: peer.match_index
        for peer_id, peer in state.peers.items()
        if peer.heard_tick > oldest_tick and not peer.snapshot
    }


def _begin_anew(peer: Progress) -> None:
    """Probe a peer from the last entry that is known to match, when it answers again."""
    peer.probe(peer.match_index + 1)
    peer.paused = True


def expect_commit(state: RaftState, peer_id: NodeId, index: Index) -> None:
    """Note that clients of a peer wait for `index`, so that the peer is told of this commit at once."""
    peer = state.peers.get(peer_id)
    if peer is not None:
        peer.awaited_commit = max(peer.awaited_commit, index)


def advance_commit(state: RaftState) -> None:
    """Commit the entries that a majority has on disk, if the last of them is of the current term.

    A later leader may replace an entry of an older term even if a majority has it (Raft paper, figure 8).
    Such an entry is committed together with a later entry of the current term. The leader's own log counts up
    to what is on its disk.
    """
    log = state.log
    match = {peer_id: peer.match_index for peer_id, peer in state.peers.items()}
    match[state.node_id] = log.stable_index
    index = state.quorum.committed_index(match)
    if index > log.commit_index and log.term(index) == state.term:
        state.commit_to(index)


def vouch(state: RaftState) -> None:
    """Queue the appends that tell waiting followers of the leader's last write."""
    for peer_id, peer in state.peers.items():
        if vouching.index_for(state, peer_id, peer, peer.next_index - 1):
            _replicate(state, peer_id, peer)


def has_output(state: RaftState) -> bool:
    """Whether `prepare_output` has work that must not wait for the next tick."""
    quorum = state.quorum
    if (
        state.reads.waiting
        or state.transfer is not None
        or not quorum.settled
        or state.node_id not in quorum.voters
    ):
        return True
    due = [peer for peer_id, peer in state.peers.items() if _is_due(state, peer_id, peer)]
    return bool(due)


def prepare_output(state: RaftState) -> bool:
    """Queue the heartbeats and appends of this turn. Return whether a limit left entries to send.

    A leader that was removed from the cluster first tells its peers that this is committed. Then it transfers
    leadership.
    """
    if not state.quorum.settled:
        membership.advance(state)
    read_index = vouching.read_index(state)
    proven = _is_proven(state)
    if proven and state.lease_void_term != state.term and state.lease.holds(state.clock.monotonic_ms):
        for asker, token in state.reads.take_waiting():
            _let_read(state, asker, token, read_index)
    wants_round = proven and state.reads.wants_round(overlaps=state.distance_ms > 0)
    if wants_round or state.ticks >= state.heartbeat_tick:
        _send_round(state, read_index if proven else None)
    more = False
    for peer_id, peer in state.peers.items():
        more |= _replicate(state, peer_id, peer)
    if not more and state.node_id not in state.quorum.voters:
        membership.resign_if_removed(state)
    if state.transfer is not None:
        transfer.proceed(state)
    return more


def _send_round(state: RaftState, read_index: Index | None) -> None:
    """Send a heartbeat: to all peers if it is due, otherwise only to the fast majority for waiting reads."""
    round_number = state.reads.begin_round(read_index)
    if state.quorum.has_quorum((state.node_id,)):
        _confirm_reads(state)
    now_ms = state.clock.monotonic_ms
    if state.ticks >= state.heartbeat_tick:
        state.heartbeat_tick = state.ticks + state.round_ticks
        state.echo_due_ms = inf
        asked = list(state.peers)
    elif state.reads.under_way:
        asked = [peer_id for peer_id, peer in state.peers.items() if peer.in_fast_majority]
        slowest_ms = 0.0
        for peer_id in asked:
            slowest_ms = max(slowest_ms, state.peers[peer_id].answer_ms(now_ms))
        # A peer that has never answered may be down. Then the next tick asks all peers.
        state.echo_due_ms = now_ms + (ECHO_TIMEOUT_FACTOR * slowest_ms if slowest_ms < inf else 0.0)
    else:
        return
    time_ms = state.clock.now_ms()
    state.lease.round_sent(round_number, now_ms)
    state.clock.round_sent(round_number)
    for peer_id in asked:
        peer = state.peers[peer_id]
        peer.echoes.sent(round_number, now_ms)
        state.send(peer_id, _heartbeat(state, peer_id, round_number, time_ms, state.lease.promise_ms))


def keepalives(state: RaftState) -> list[tuple[NodeId, Message]]:
    """Return a heartbeat for each peer that belongs to no round, and asks for no promise."""
    return [(peer_id, _heartbeat(state, peer_id, 0, state.clock.now_ms(), 0)) for peer_id in state.peers]


def _heartbeat(state: RaftState, to: NodeId, number: int, time_ms: int, promise_ms: int) -> HeartbeatRequest:
    peer = state.peers[to]
    commit = min(peer.match_index, state.log.commit_index)
    distance_us = int(1000 * _distance_of(state, to, peer))
    silence_ms = state.silence.offer_ms(peer.echoes.least_ms, state.clock.monotonic_ms)
    return HeartbeatRequest(
        state.node_id, state.term, commit, number, time_ms, promise_ms, distance_us, silence_ms
    )


def _as_distance(state: RaftState, least_ms: float) -> float:
    """Return a least answer time, or 0 if it is very short or unknown."""
    return least_ms if state.distance_ms_min <= least_ms < inf else 0.0


def _distance_of(state: RaftState, peer_id: NodeId, peer: Progress) -> float:
    """Return a follower's distance: that to the leader, and on to a quorum unless the two are one."""
    is_all = not state.distance_ms or state.quorum.has_quorum((state.node_id, peer_id))
    return _as_distance(state, peer.echoes.least_ms) + (0.0 if is_all else state.distance_ms)


def _choose_fast_majority(state: RaftState) -> None:
    """Choose the voters that answer fastest, just enough for a majority together with this node."""
    quorum, now_ms = state.quorum, state.clock.monotonic_ms
    voters = [
        (peer.link_ended, _slowness_ms(peer, now_ms), peer_id)
        for peer_id, peer in state.peers.items()
        if peer_id in quorum.voters
    ]
    majority = [state.node_id]
    for _, _, peer_id in sorted(voters):
        if quorum.has_quorum(majority):
            break
        majority.append(peer_id)
    for peer_id, peer in state.peers.items():
        peer.in_fast_majority = peer_id in majority


def _slowness_ms(peer: Progress, now_ms: float) -> float:
    """Return by what voters are compared. One slow answer counts little, unless it is missing for a tick."""
    missing_ms = peer.missing_ms(now_ms)
    time_ms = max(peer.echoes.usual_ms, peer.acks.usual_ms, missing_ms if missing_ms >= TICK_MS else 0.0)
    return time_ms / ADVANTAGE if peer.in_fast_majority else time_ms


def _confirm_reads(state: RaftState) -> None:
    reads = state.reads
    if not (reads.under_way or state.lease.promise_ms):
        return
    acked = {peer_id: peer.acked_round for peer_id, peer in state.peers.items()}
    acked[state.node_id] = reads.round
    echoed = state.quorum.committed_index(acked)
    state.lease.echoed(echoed)
    for (asker, token), index in reads.confirm(echoed):
        _let_read(state, asker, token, index)


def _is_proven(state: RaftState) -> bool:
    """Whether an entry of this term is committed, so that the commit index includes all earlier commits."""
    return state.log.term(state.log.commit_index) == state.term


def _let_read(state: RaftState, asker: NodeId, token: object, index: Index) -> None:
    """Answer a reader, and tell its node soon about the commit that the read waits for."""
    state.answer_read(asker, token, index)
    expect_commit(state, asker, index)


def _commit_report_due(state: RaftState, peer: Progress, base_index: Index) -> bool:
    """Whether to send an empty append that only reports a commit, because no entries are due.

    By default every commit is reported at once. If the driver calls `expect_commit`
    (`reports_commits_at_once` is False), only peers with waiting clients are told at once. The others usually
    learn it from the next entries, or after one tick. A separate message would cost both sides more than it
    helps. A large entry is always reported at once. So the peers apply it while the leader does, and it does
    not delay their next write.
    """
    told, known = peer.sent_commit, min(state.log.commit_index, base_index)
    if told >= known:
        return False
    return (
        state.reports_commits_at_once
        or told < peer.awaited_commit
        or _has_waited(state, peer)
        or told < state.large_index <= known
    )


def _is_due(state: RaftState, peer_id: NodeId, peer: Progress) -> bool:
    """Whether a peer must get an append now: with entries, as a probe, to report a commit or to vouch."""
    if peer.snapshot:
        return peer.check_due
    if peer.paused:
        return False
    return (
        peer.probing
        or peer.check_due
        or (_takes_entries(state, peer) and not _may_gather(state, peer))
        or _commit_report_due(state, peer, peer.next_index - 1)
        or vouching.index_for(state, peer_id, peer, peer.next_index - 1) > 0
    )


def _may_gather(state: RaftState, peer: Progress) -> bool:
    """Whether the entries for this peer may wait for a later tick, because nobody waits for its answer."""
    return not (
        peer.in_fast_majority
        or state.reports_commits_at_once
        or _has_waited(state, peer)
        or peer.sent_commit < peer.awaited_commit
        or peer.next_index <= state.large_index
        or state.log.last_index - peer.next_index >= GATHERED_MAX
        or state.transfer is not None
    )


def _has_waited(state: RaftState, peer: Progress) -> bool:
    """Whether the last append to a peer was sent so long ago that nothing waits any longer."""
    return state.ticks - peer.sent_tick >= (GATHER_TICKS if state.flowing_ticks >= GATHER_TICKS else 1)


def _takes_entries(state: RaftState, peer: Progress) -> bool:
    """Whether the log has unsent entries for a peer, and the limits in flight allow more."""
    config = state.config
    return peer.next_index <= state.log.last_index and (
        peer.probing
        or (
            len(peer.inflight) < config.inflight_appends_max
            and peer.inflight_bytes < config.inflight_bytes_max
        )
    )


def _replicate(state: RaftState, peer_id: NodeId, peer: Progress) -> bool:
    """Queue at most one append for a peer. Return whether the peer could take more now."""
    if not _is_due(state, peer_id, peer):
        return False
    if peer.snapshot:
        _ask_for_base(state, peer_id, peer)
        return False
    log = state.log
    first_index = _first_for(state, peer_id)
    if peer.next_index < first_index:
        # The log no longer has the entry that this peer seems to need next. The peer may have more than it
        # has confirmed to this leader. So first ask whether it has the base. If it refuses, it gets a
        # snapshot.
        peer.probe(first_index)
    base_index = peer.next_index - 1
    entries: list[Entry] = []
    if _takes_entries(state, peer):
        entries = log.entries(base_index + 1, log.last_index + 1, state.config.append_bytes_max)
    last_index = base_index + len(entries)
    if entries:
        peer.acks.sent(last_index, state.clock.monotonic_ms)
    peer.sent(last_index, sum([len(entry.payload) for entry in entries]), state.ticks)
    if vouched := vouching.index_for(state, peer_id, peer, last_index):
        peer.vouched_index = max(peer.vouched_index, vouched)
        state.vouched_index = max(state.vouched_index, vouched)
    peer.sent_commit = min(max(log.commit_index, peer.vouched_index), last_index)
    _send_append(state, peer_id, peer, base_index, entries)
    return bool(entries) and not peer.probing and last_index < log.last_index


def _ask_for_base(state: RaftState, peer_id: NodeId, peer: Progress) -> None:
    """Ask a peer that waits for a snapshot whether it has the base. Its earlier answer may be lost."""
    peer.asked(state.ticks)
    _send_append(state, peer_id, peer, _first_for(state, peer_id) - 1, [])


def _first_for(state: RaftState, peer_id: NodeId) -> Index:
    """Return the first entry that a peer may get. If it lacks the one before, it gets a snapshot."""
    is_withheld = state.withholds_first_entry and peer_id not in state.quorum.voters
    return max(state.log.first_index, 2) if is_withheld else state.log.first_index


def _send_append(
    state: RaftState, peer_id: NodeId, peer: Progress, base_index: Index, entries: list[Entry]
) -> None:
    log = state.log
    commit_index, base_term = log.commit_index, log.term(base_index)
    vouched = peer.vouched_index if peer.vouched_index > commit_index else 0
    state.send(
        peer_id,
        AppendRequest(state.node_id, state.term, base_index, base_term, commit_index, entries, vouched),
    )
