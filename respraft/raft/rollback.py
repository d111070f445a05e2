"""A node whose disk was set back has lost entries that it confirmed. It stops voting until it has them again.

**The proof.** A heartbeat names only entries that this node has confirmed to that leader, and a node confirms
nothing before the entries and the leader's term are on its disk. So the heartbeat proves a rollback if it
names an entry after the end of the log, or any entry in a term that this node has not entered.

**Meanwhile** the node does not campaign. Its log no longer protects what it has confirmed, so it votes only
for candidates that have all entries which were committed with its help: that leader, or a node with an entry
of a later term. Its answers to heartbeats tell the leader to forget what it has confirmed. The leader then
probes it like a new follower. A leader before 0.4.0 ignores that, and the node waits for the next one.

**The end.** The node has on disk all that a leader has committed, including an entry of that leader's term.

The driver keeps `RaftState.rollback` on disk, so that a restart does not bring the vote back. Without a proof
there is no protection: a new leader does not know what the node has confirmed to earlier ones.
"""

from respraft.raft.message import AppendRequest, HeartbeatRequest, Index, PreVoteRequest, VoteRequest
from respraft.raft.ready import Rollback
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
    return lost is None or request.sender == lost.leader or request.last_term > lost.term


def appended(state: RaftState, request: AppendRequest, match_index: Index) -> None:
    """Note that the log agrees with the leader's up to `match_index`."""
    lost, index = state.rollback, request.commit_index
    if lost is None or state.regained_index or (state.term, index) < (lost.term, lost.index):
        return
    if state.log.base.index <= index <= match_index and state.log.term(index) == state.term:
        state.regained_index = index


def tick(state: RaftState) -> None:
    """Give the node its vote back when the regained entries are on disk."""
    if 0 < state.regained_index <= state.log.stable_index:
        state.rollback, state.regained_index = None, 0
