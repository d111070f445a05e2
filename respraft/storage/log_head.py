"""What a log store keeps besides the entries: the head of the log, and the identity of its node.

The functions return the head or the identity after a change. They assert the rules that the Raft core keeps,
so that a mistake in the core never reaches the disk.
"""

import secrets
from typing import Final, NamedTuple

import msgspec

from respraft.raft.message import Entry, HardState, Index, SnapshotPoint, Term
from respraft.storage.interface import LogStore, NodeIdentity, WrongDirectory

INCARNATION_BITS: Final = 63

_new_tuple: Final = tuple.__new__
"""The constructor of a named tuple and its `_replace` are interpreted."""


class Head(NamedTuple):
    """Where the log begins and ends, and the hard state. The defaults describe a new log."""

    first_index: Index = 1
    """The first entry that is not compacted."""
    last_index: Index = 0
    """The last entry. `first_index - 1` in an empty log."""
    last_term: Term = 0
    """The term of that entry."""
    term: Term = 0
    """`HardState.term`."""
    vote: int = 0
    """`HardState.vote`."""
    commit: Index = 0
    """`HardState.commit`."""
    base_term: Term = 0
    """The term of the entry before the first one. 0 if there was none."""
    base_time_ms: int = 0
    """The log time of that entry."""
    state_number: int = 1
    """The number of the state on disk that belongs to this log."""
    promise_ms: int = 0
    """`HardState.promise_ms`."""

    def base(self) -> SnapshotPoint:
        """Return the entry before the first one."""
        return SnapshotPoint(self.first_index - 1, self.base_term, self.base_time_ms)

    def hard_state(self) -> HardState:
        """Return the hard state."""
        return HardState(self.term, self.vote, self.commit, self.promise_ms)


def after_append(head: Head, hard_state: HardState, entries: list[Entry], state_number: int = 0) -> Head:
    """Return the head after entries were appended. `state_number`: of the next state, if there is one."""
    _assert_promises_kept(head, hard_state)
    last_index, last_term = head.last_index, head.last_term
    if entries:
        expected = entries[0].index
        assert head.first_index <= expected <= last_index + 1, f"gap: entry {expected} after {last_index}"
        assert expected > head.commit, f"entry {expected} is committed and cannot be replaced"
        for entry in entries:
            assert entry.index == expected, f"gap: entry {entry.index} instead of {expected}"
            expected += 1
        last_index, last_term = entries[-1].index, entries[-1].term
    assert last_term <= hard_state.term, f"an entry of term {last_term} in term {hard_state.term}"
    assert not state_number or state_number > head.state_number, (
        f"state {state_number} is not newer than {head.state_number}"
    )
    assert hard_state.commit <= last_index, f"commit index {hard_state.commit} is past entry {last_index}"
    fields = (
        head.first_index,
        last_index,
        last_term,
        hard_state.term,
        hard_state.vote,
        hard_state.commit,
        head.base_term,
        head.base_time_ms,
        state_number or head.state_number,
        hard_state.promise_ms,
    )
    return _new_tuple(Head, fields)


def after_cut(head: Head, base: SnapshotPoint) -> Head:
    """Return the head after all entries up to `base` were removed."""
    assert head.first_index <= base.index <= head.last_index, f"entry {base.index} is not in the log"
    assert base.index <= head.commit, f"entry {base.index} is not committed and cannot be removed"
    return head._replace(first_index=base.index + 1, base_term=base.term, base_time_ms=base.time_ms)


def after_install(head: Head, hard_state: HardState, point: SnapshotPoint, state_number: int) -> Head:
    """Return the head after a state as of `point` has replaced the log."""
    _assert_promises_kept(head, hard_state)
    assert state_number > head.state_number, f"state {state_number} is not newer than {head.state_number}"
    assert point.index >= head.first_index, f"state of entry {point.index} is older than the log"
    assert point.term <= hard_state.term, f"a state of term {point.term} in term {hard_state.term}"
    assert hard_state.commit == point.index, f"commit index {hard_state.commit}, state of entry {point.index}"
    return Head(
        first_index=point.index + 1,
        last_index=point.index,
        last_term=point.term,
        term=hard_state.term,
        vote=hard_state.vote,
        commit=hard_state.commit,
        base_term=point.term,
        base_time_ms=point.time_ms,
        state_number=state_number,
        promise_ms=hard_state.promise_ms,
    )


def _assert_promises_kept(head: Head, hard_state: HardState) -> None:
    assert hard_state.term >= head.term, f"term goes back from {head.term} to {hard_state.term}"
    assert hard_state.term > head.term or head.vote in (0, hard_state.vote), "the vote of a term has changed"


def identity_at_start(
    known: NodeIdentity,
    node_id: int,
    cluster_id: str,
    *,
    place: str = "this Raft log",
    incarnation: int = 0,
) -> NodeIdentity:
    """Return the identity with which a node starts.

    Args:
        known: What the log holds.
        node_id: The node's id by its configuration. 0 accepts the log's id.
        cluster_id: Its cluster by its configuration. An empty one accepts the log's cluster.
        place: What the log is called in an error.
        incarnation: For a new log. 0: draw a random one.

    Raises:
        WrongDirectory: The log belongs to another node or cluster.
    """
    other_cluster = cluster_id and known.cluster_id and cluster_id != known.cluster_id
    has_id = known.node_id or known.replaces
    if other_cluster or (has_id and node_id not in (0, known.node_id, known.replaces)):
        raise WrongDirectory(
            f"{place} belongs to node {known.node_id} of cluster {known.cluster_id!r}, but the configuration "
            f"says node {node_id} of cluster {cluster_id!r}. Correct the id of the node, the name of the "
            "cluster or the data directory in the configuration. Nothing was changed"
        )
    return msgspec.structs.replace(
        known,
        node_id=known.node_id if has_id else node_id,
        cluster_id=known.cluster_id or cluster_id,
        incarnation=known.incarnation or incarnation or secrets.randbits(INCARNATION_BITS) or 1,
        start_counter=known.start_counter + 1,
    )


def start_log(log: LogStore, node_id: int, cluster_id: str) -> None:
    """Count a start in the identity of an open log. See `identity_at_start`."""
    log.set_identity(identity_at_start(log.identity(), node_id, cluster_id))


def adopt_log(log: LogStore, node_id: int, cluster_id: str, replaces: int = 0) -> None:
    """Store the id and the cluster that a joining node was given. The log must be empty.

    `replaces` is the id in its configuration, if the node has to give that up.
    """
    assert node_id > 0 and cluster_id, f"node {node_id} of cluster {cluster_id!r} is not a valid member"
    assert log.last_index() == 0, "a node with entries in its log keeps its id"
    known = log.identity()
    replaces = known.replaces or replaces
    log.set_identity(
        msgspec.structs.replace(known, node_id=node_id, cluster_id=cluster_id, replaces=replaces)
    )
