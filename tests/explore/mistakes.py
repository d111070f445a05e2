"""Deliberate errors that the searches must find: those of the simulator, and a few more."""

from typing import Final

from respraft.raft import election, leader, vouching
from respraft.raft.log import RaftLog
from respraft.raft.state import RaftState
from respraft.replica.membership.membership import Membership
from tests.simulation.mutations import MUTATIONS, Mutation
from tests.simulation.mutations_distance import DISTANCE_MUTATIONS
from tests.simulation.mutations_quorums import QUORUM_MUTATIONS
from tests.simulation.mutations_sharded import _edit

_EDITS: Final = {
    "a restart forgets the vote": _edit(RaftState.__init__, "hard_state.vote", "NOBODY"),
    "a follower commits before its own sync": _edit(vouching.commit, "log.stable_index", "log.last_index"),
    "a leader vouches to any voter": _edit(
        vouching.is_allowed, "state.quorum.has_quorum((state.node_id, peer_id))", "True"
    ),
    "a write of replaced entries counts for their successors": _edit(
        RaftLog._truncate, "min(self._write_high, index - 1)", "self._write_high"
    ),
    "a write of entries counts for a snapshot": _edit(
        RaftLog.restore, "self._write_high = 0", "self._write_high = point.index"
    ),
    "a late pre-vote counts as a vote": _edit(
        election.on_pre_vote_response,
        "if state.role is Role.PRE_CANDIDATE",
        "if state.role is Role.CANDIDATE or state.role is Role.PRE_CANDIDATE",
    ),
    "voters trust the log of a transfer's target": _edit(
        election.on_vote_request, "granted = free and", "granted = free and request.transfer or free and"
    ),
    "two votes elect a leader": _edit(
        election._count, "quorum.has_quorum(supporters)", "len(supporters) > 1"
    ),
    "an uncommitted removal keeps a node from campaigning": _edit(
        RaftState.may_campaign, ".known()", ".known()[-1:]"
    ),
    "a demoted node still counts": _edit(
        leader.advance_commit,
        "state.quorum.committed_index(match)",
        "state.quorum.committed_index(match) if not state.quorum.settled else sorted(match.values())[1]",
    ),
    "nobody compares data directories": lambda: [
        (Membership, "check_peer", lambda *_: None),
        (Membership, "heeds", lambda *_: True),
    ],
}

MISTAKES: Final = {
    **{mutation.breaks: mutation for mutation in (*MUTATIONS, *DISTANCE_MUTATIONS, *QUORUM_MUTATIONS)},
    **{breaks: Mutation(breaks, seeds=0, replacements=edit) for breaks, edit in _EDITS.items()},
}
