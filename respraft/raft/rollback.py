"""A node whose disk was set back has lost entries that it confirmed. It stops voting until it has them again.

**The proof.** A heartbeat names only entries that this node has confirmed to that leader, and a node confirms
nothing before the entries and the leader's term are on its disk. So the heartbeat proves a rollback if it
names an entry after the end of the log, or any entry in a term that this node has not entered.

**Meanwhile** the node does not campaign. Its log no longer protects what it has confirmed, so it votes only
for candidates that have all entries which were committed with its help: that leader, or a node with an entry
of a later term. Its answers to heartbeats tell the leader to forget what it has confirmed. The leader then
probes it like a new follower.

**The end.** The node has on disk all that a leader has committed, including an entry of that leader's term,
and all for which the leader has vouched to it (`vouching.py`).

**A doubt.** An older copy may have entries of an earlier term where the node has confirmed others. So a
heartbeat commits only in a log that has an entry of its term, or as far as this process has accepted appends.
Otherwise the leader is told to probe, too.

The driver keeps `RaftState.rollback` on disk, so that a restart does not bring the vote back. Without a proof
there is no protection: a new leader does not know what the node has confirmed to earlier ones.
"""

from respraft.raft.message import (
    AppendRequest,
    HeartbeatRequest,
    Index,
    PreVoteRequest,
    Rollback,
    VoteRequest,
)
from respraft.raft.state import RaftState


def look_for_proof(state: RaftState, request: HeartbeatRequest) -> None:
    """Note a rollback if the heartbeat proves one. Call it before this node enters the heartbeat's term."""
    index = request.commit_index
    if request.term < state.term or index <= (state.last_index if request.term == state.term else 0):
        return
    known = state.rollback
    if known is None or (known.term, known.index) < (request.term, index):
        state.rollback = Rollback(request.sender, request.term, index)
        state.regained_index = 0


def may_vote_for(state: RaftState, request: PreVoteRequest | VoteRequest) -> bool:
    """Return whether the candidate has all committed entries that this node may have lost."""
    lost = state.rollback
    if lost is None or request.last_term > lost.term:
        return True
    # A leader can commit an entry before its own disk has it, and lose it in a crash.
    return request.sender == lost.leader and request.last_index >= lost.index


def is_in_doubt(state: RaftState, index: Index) -> bool:
    """Return whether the log may differ from the leader's at an entry that a heartbeat names."""
    if state.rollback is not None:
        return True
    return state.log.last_term != state.term and index > state.agreed_index


def appended(state: RaftState, request: AppendRequest, match_index: Index) -> None:
    """Note that the log agrees with the leader's up to `match_index`."""
    lost, index = state.rollback, max(request.commit_index, request.vouched_index)
    if lost is None or state.regained_index or (state.term, index) < (lost.term, lost.index):
        return
    if state.log.base.index <= index <= match_index and state.log.term(index) == state.term:
        state.regained_index = index


def tick(state: RaftState) -> None:
    """Give the node its vote back when the regained entries are on disk."""
    if 0 < state.regained_index <= state.log.stable_index:
        state.rollback, state.regained_index = None, 0
