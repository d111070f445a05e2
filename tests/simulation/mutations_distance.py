"""Deliberate errors in what saves round trips: commits by followers, and overlapping requests."""

from respraft.config import RaftConfig
from respraft.raft import vouching
from respraft.replica.reads.read_barrier import ReadBarrier
from tests.simulation.client import ReadsBehind
from tests.simulation.mutations import Mutation

APART = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320),
    "distance_ms_min": 0.0,
    "uneven": 2.0,
    "delay_us": 8_000,
    "delay_tail": 0.1,
    "clients": 10,
    "think_ms": 20,
    "bundle_max": 1,
    "crowd": 0.0,
    "stale": 0.0,
}
CALM = dict.fromkeys(
    ("loss", "crashes", "partitions", "cuts", "pauses", "changes", "transfers", "wipes"), 0.0
)
SLOW_DISKS = {"write_us": 5_000, "slow_writes": 0.2, "writes_at_once": 0.0}
SMALL_APPENDS = {"raft": RaftConfig(heartbeat_ms=40, election_timeout_ms=320, append_bytes_max=1)}

STALE = "no order explains"
NO_QUORUM = "is committed, but only"


def _barrier_at_commit_index():
    return [(vouching, "read_index", lambda state: state.log.commit_index)]


def _before_the_leaders_sync():
    def index_for(state, peer_id, peer, last_index):
        index = min(peer.awaited_commit, last_index)
        is_new = index > max(peer.sent_commit, state.log.commit_index)
        return index if is_new and vouching.is_allowed(state, peer_id) else 0

    return [(vouching, "index_for", index_for)]


def _of_an_earlier_term():
    def index_for(state, peer_id, peer, last_index):
        index = min(peer.awaited_commit, last_index, state.log.stable_index)
        is_new = index > max(peer.sent_commit, state.log.commit_index)
        return index if is_new and vouching.is_allowed(state, peer_id) else 0

    def commit(state):
        state.commit_to(min(state.leaders_index, state.log.stable_index))

    return [(vouching, "index_for", index_for), (vouching, "commit", commit)]


def _in_a_joint_configuration():
    def is_allowed(state, peer_id):
        voters = state.configuration.new_voters()
        return state.vouches and len(voters) <= 3 and {state.node_id, peer_id} <= set(voters)

    return [(vouching, "is_allowed", is_allowed)]


def _reserves_the_last_request():
    return [(ReadBarrier, "reserve", lambda self: self._number)]


def _reads_do_not_wait_their_turn():
    def reserve(self, bundle, right=ReadsBehind._reserve):
        right(self, bundle)
        self._submit()

    return [(ReadsBehind, "_reserve", reserve)]


DISTANCE_MUTATIONS = tuple(
    Mutation(breaks, 150, replacements, APART | overrides, shows=shows)
    for breaks, replacements, overrides, shows in (
        ("a barrier is at the leader's commit index", _barrier_at_commit_index, CALM, STALE),
        ("a follower commits before the leader's sync", _before_the_leaders_sync, SLOW_DISKS, NO_QUORUM),
        (
            "a follower commits an entry of an earlier term",
            _of_an_earlier_term,
            SMALL_APPENDS | {"crashes": 2.0, "down_ms": 20},
            "commits entry .* of term",
        ),
        (
            "a follower commits in a joint configuration",
            _in_a_joint_configuration,
            CALM | {"nodes": 4, "changes": 3.0},
            NO_QUORUM,
        ),
        (
            "a read reserves a barrier that has left",
            _reserves_the_last_request,
            CALM | {"followed": 1.0},
            STALE,
        ),
        (
            "a read overtakes a write of its connection",
            _reads_do_not_wait_their_turn,
            CALM | SLOW_DISKS | {"followed": 1.0},
            STALE,
        ),
    )
)
