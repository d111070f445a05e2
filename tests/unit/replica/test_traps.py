"""Known mistakes of Raft servers in the path of a command. `tests/unit/raft/test_trap_list.py` has the whole
list."""

from respraft.raft.message import AppendRequest
from respraft.replica.answer import Refusal
from respraft.replica.message import ForwardRequest
from tests.unit.replica.cluster import Cluster

# 12. A refusal before proposing is a failure; anything after is an unknown outcome, and says so.


def test_trap_12_what_was_never_handed_over_is_refused_and_never_happens() -> None:
    """This is also true if a leader appears right afterwards."""
    cluster = Cluster()
    leader, proposer = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: proposer.id in (sent.to, sent.sender)
    cluster.until(lambda: proposer.core.leader == 0)
    cluster.submit(proposer.id, "c", ["INCR n"])
    cluster.advance(3100)
    assert proposer.replies("c") == [Refusal.NO_LEADER]
    cluster.lose = lambda sent: False
    cluster.until(lambda: proposer.core.leader != 0)
    cluster.advance(1000)
    assert cluster.ask(leader.id, "GET n") == [None]


def test_trap_12_what_was_handed_over_and_lost_is_unknown_and_does_not_happen_later() -> None:
    cluster = Cluster()
    leader, proposer = cluster.leader(), cluster.followers()[0]
    cluster.lose = lambda sent: isinstance(sent.message, ForwardRequest)
    cluster.submit(proposer.id, "c", ["INCR n"])
    cluster.advance(5100)
    assert proposer.replies("c") == [Refusal.OUTCOME_UNKNOWN]
    cluster.lose = lambda sent: False
    cluster.advance(3000)
    assert proposer.replica.status().outstanding == 0, "its sequence was taken by an empty batch"
    assert cluster.ask(leader.id, "GET n") == [None]


def test_trap_12_what_was_appended_and_not_committed_in_time_is_unknown_and_may_happen() -> None:
    """On the leader itself, which has appended the batch. It may be committed a moment later."""
    cluster = Cluster()
    leader = cluster.leader()
    cluster.lose = lambda sent: isinstance(sent.message, AppendRequest)
    cluster.submit(leader.id, "c", ["INCR n"])
    cluster.advance(5100)
    assert leader.replies("c") == [Refusal.OUTCOME_UNKNOWN]
    cluster.lose = lambda sent: False
    cluster.advance(1000)
    assert cluster.ask(leader.id, "GET n") == [b"1"]
    assert leader.replies("c") == [Refusal.OUTCOME_UNKNOWN], "answered once"
