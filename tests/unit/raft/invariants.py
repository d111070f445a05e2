"""What must hold in the Raft core after every step."""

from respraft.raft.log import ENTRY_OVERHEAD_BYTES, RaftLog
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role


def check_log(log: RaftLog) -> None:
    """Assert the invariants in the docstring of `raft/log.py`. This looks at the cached part of the log."""
    assert log.applied_index <= log.handed_index <= log.commit_index <= log.last_index
    assert log.durable_first_index <= log.first_index == log.base.index + 1 <= log._cache_low
    if log.restoring:
        assert log.stable_index == 0 and log.handed_index == log.base.index
        assert log._cache_low == log.first_index, "the unstable tail is not cached whole"
    else:
        assert log.base.index <= log.applied_index
        assert log.handed_index <= log.stable_index <= log.last_index
        assert log._cache_low <= log.stable_index + 1, "the unstable tail is not cached whole"
    assert log._cache_low + len(log._cache) == log.last_index + 1
    size = sum(len(entry.payload) + ENTRY_OVERHEAD_BYTES for entry in log._cache)
    assert size == log._cache_bytes, "the size of the cache is wrong"
    for place, entry in enumerate(log._cache):
        assert entry.index == log._cache_low + place, "indexes are not contiguous"
        before = log._cache[place - 1] if place else entry
        assert before.term <= entry.term and before.time_ms <= entry.time_ms
    last = log._cache[-1] if log._cache else log.base
    if last.index == log.last_index:
        assert (last.term, last.time_ms) == (log.last_term, log.last_time_ms)


def check_node(node: RaftNode) -> None:
    """Assert what must hold between two calls. This looks at the whole cached log."""
    check_log(node.log)
    assert node.log.last_term <= node.term, "the log holds entries of a newer term than the node's"
    assert node.durable_term <= node.term, "the term on disk is newer than the node's"
    assert (node.role is Role.LEADER) == (node.leader == node.node_id)
    assert (node.role is Role.LEADER) == node.clock.leading
    if node.role in (Role.CANDIDATE, Role.LEADER):
        assert node.vote == node.node_id, "a candidate votes for itself"
    if node.role is not Role.LEADER:
        assert not node.peers and not len(node.reads), "only a leader has peers and waiting reads"
        assert node.transfer is None, "only a leader transfers leadership"
        return
    assert node.durable_term == node.term, "a leader's term is on disk"
    for peer in node.peers.values():
        assert peer.match_index < peer.next_index <= node.last_index + 1
        assert peer.match_index <= node.last_index
        assert peer.inflight_bytes == sum(size for _, size in peer.inflight)
        assert not (peer.probing and peer.inflight), "a probed peer has no appends in flight"
        assert peer.probing or not peer.snapshot, "a peer that gets a snapshot is not streaming"
