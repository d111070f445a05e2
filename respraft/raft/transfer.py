"""Leadership transfer: the leader chooses its successor and tells it to campaign at once.

    begin ──> wait until the target has the whole log ──TimeoutNow──> the target campaigns with a newer term
      │                                                                          │
      └── takes no proposals ── gives up after an election timeout ──            └──> the leader steps down

The target skips the pre-vote. Its vote request says `transfer`, so voters do not protect the old leader. The
leader takes no proposals meanwhile, so that the target catches up soon and its log is long enough to win.

When a leadership transfer begins, the leader's lease ends for the whole term. Voters accept an election with
`transfer` in spite of their promises, and a delayed TimeoutNow can start one long after the leader has given
up.

Raft dissertation: section 3.10.
"""

from typing import Final

from respraft.raft.message import NOBODY, NodeId, TimeoutNow
from respraft.raft.ready import TransferRefused
from respraft.raft.state import RaftState, Transfer

NO_TARGET: Final = "no other voter is alive to take over"


def begin(state: RaftState, to: NodeId) -> None:
    """Begin to transfer leadership to `to`, or to the best voter (NOBODY). Only for a leader.

    Raises:
        TransferRefused: Nothing has changed. The text says why.
    """
    if state.transfer is not None:
        if to in (NOBODY, state.transfer.target):
            return
        raise TransferRefused(f"leadership is already being handed over to node {state.transfer.target}")
    check(state, to)
    target = to or _best(state)
    if target == NOBODY:
        raise TransferRefused(NO_TARGET)
    state.transfer = Transfer(target, state.ticks + state.election_ticks)
    state.lease_void_term = state.term


def check(state: RaftState, to: NodeId) -> None:
    """Check whether `to` may lead, as far as this node knows. This node need not be the leader.

    Raises:
        TransferRefused: `to` may not lead. The text says why.
    """
    configuration = state.configuration
    assert configuration is not None, "a node that knows a leader must have a configuration"
    if to != NOBODY and configuration.member(to) is None:
        raise TransferRefused("node id does not exist")
    if to != NOBODY and to not in configuration.voters():
        raise TransferRefused(f"node {to} is a learner and cannot lead")
    if to in state.stalled:
        raise TransferRefused(f"node {to} cannot lead, because its disk hangs")


def tick(state: RaftState) -> None:
    """Give up a leadership transfer after an election timeout. This leader then goes on leading."""
    transfer = state.transfer
    if transfer is not None and (state.ticks >= transfer.end_tick or transfer.target not in state.peers):
        state.transfer = None


def proceed(state: RaftState) -> None:
    """Tell the target to campaign when it has the whole log. Repeat this if nothing happens.

    The leader calls this once per turn.
    """
    transfer = state.transfer
    if transfer is None or state.ticks < transfer.ask_tick:
        return
    peer = state.peers.get(transfer.target)
    if peer is not None and peer.match_index == state.log.last_index:
        transfer.ask_tick = state.ticks + state.heartbeat_ticks
        state.send(transfer.target, TimeoutNow(state.node_id, state.term))


def _best(state: RaftState) -> NodeId:
    """Return the live voter with the longest log. If several are equal, return the one with the lowest id."""
    configuration = state.configuration
    assert configuration is not None, "a leader has a configuration"
    oldest_tick = state.ticks - state.election_ticks
    voters = configuration.voters()
    alive = [
        (peer_id in state.avoided, -peer.match_index, peer_id)
        for peer_id, peer in state.peers.items()
        if peer_id in voters and peer.is_alive(oldest_tick) and peer_id not in state.stalled
    ]
    return min(alive)[2] if alive else NOBODY
