"""With three voters, a follower commits an entry without waiting for the leader's commit index.

    follower ──batch──> leader ──entry──────────────> follower: writes it
                               ──"on my disk, too"──> follower: commits, and answers its client

An entry of the leader's term is committed once a quorum has stored it in that term, whoever knows it. So a
leader *vouches* for its own copy to a follower with waiting clients, and the follower adds its own. This
saves a write through a follower its second round trip.

* The leader vouches only if the two are a quorum of a committed configuration, with no change in progress.
* The follower commits only an entry of the leader's term (Raft paper, figure 8). By log matching, that is the
  leader's entry.
* **A follower's commit index can be ahead of the leader's.** So the index of a read is at least the highest
  one that the leader has vouched for. The next leader may lack that entry (`replica/reads/read_barrier.py`).
* Each append repeats what the leader has vouched for, until that is committed. A follower whose disk was set
  back learns from it what it may have committed (`rollback.py`).
* A leader with a lease does not vouch, because its reads would then wait for a round trip.

`tests/conformance/vouching.py` has the rule in the model of Raft.
"""

from respraft.raft.message import Index, NodeId
from respraft.raft.progress import Progress
from respraft.raft.state import RaftState


def index_for(state: RaftState, peer_id: NodeId, peer: Progress, last_index: Index) -> Index:
    """Return what the leader vouches for in an append that ends at `last_index`. 0: nothing new."""
    if peer.awaited_commit <= peer.sent_commit:
        return 0
    index = min(peer.awaited_commit, last_index, state.log.stable_index)
    is_new = index > max(peer.sent_commit, state.log.commit_index)
    return index if is_new and state.log.term(index) == state.term and is_allowed(state, peer_id) else 0


def is_allowed(state: RaftState, peer_id: NodeId) -> bool:
    """Whether the leader may vouch to this peer."""
    return (
        state.vouches
        and not state.lease.promise_ms
        and state.quorum.settled
        and state.configurations.index <= state.log.commit_index
        and state.quorum.has_quorum((state.node_id, peer_id))
    )


def read_index(state: RaftState) -> Index:
    """On the leader: the last entry that any node may have committed in this term."""
    return max(state.log.commit_index, state.vouched_index)


def commit(state: RaftState) -> None:
    """On a follower: commit what is on the leader's disk and on its own."""
    log = state.log
    index = min(state.leaders_index, log.stable_index)
    if index > log.commit_index and log.term(index) == state.term:
        state.commit_to(index)
