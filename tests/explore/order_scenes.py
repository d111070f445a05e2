"""Where the searches of all orders begin, and how their bounds grow. Node 1 leads in each scene."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, chain, cycle
from typing import Final

from respraft.config import RaftConfig
from respraft.raft.message import HeartbeatResponse, NodeId
from tests.explore.bounds import Bounds, Event
from tests.unit.raft.cluster import Cluster

WRITE, READ, CRASH, CHANGE = Event.WRITE, Event.READ, Event.CRASH, Event.CHANGE
ELECTION, PRE_VOTE, LEADER_TIMEOUT, TRANSFER = (
    Event.ELECTION,
    Event.PRE_VOTE,
    Event.LEADER_TIMEOUT,
    Event.TRANSFER,
)


@dataclass(frozen=True)
class OrderScene:
    """A first state, and what may happen to it."""

    begin: Callable[[], Cluster]
    bounds: Bounds  # The smallest ones, which the tests search.
    growth: tuple[Event, ...]  # What `make explore` adds to the budget first, one by one.
    wanted: tuple[NodeId, ...] = ()  # The voters after `Event.CHANGE`.
    demoted: tuple[NodeId, ...] = ()  # The learners after it.
    client_at: NodeId = 2  # Writes come through this node, so the leader vouches to it.

    def growing_bounds(self) -> Iterator[Bounds]:
        """Yield ever larger bounds."""
        events = chain(self.growth, cycle((CRASH, WRITE, ELECTION)))
        return accumulate(events, Bounds.plus, initial=self.bounds)


def _calm(voters: int = 3, learners: tuple[NodeId, ...] = (), config: RaftConfig | None = None) -> Cluster:
    """All nodes have the whole log."""
    cluster = Cluster(voters, learners=learners, config=config)
    cluster.elect(1)
    cluster.pass_ticks(2)  # The leader finds that the learners keep up.
    return cluster


def _figure_8() -> Cluster:
    """Node 1 leads again with an entry of term 2, where node 3 has one of term 3 (Raft paper, figure 8)."""
    cluster = _calm(config=RaftConfig(append_bytes_max=1))
    cluster[1].propose(b"old")
    cluster[1].persist()
    cluster.mail.clear()
    cluster.elect_by(3, [2]).persist()
    cluster.mail.clear()
    cluster[1].receive(HeartbeatResponse(sender=2, term=3, round=0, wall_ms=0))
    cluster[1].persist()
    leader = cluster.elect_by(1, [2]).node
    leader.expect_commit(2, leader.last_index)
    return cluster


def _snapshot() -> Cluster:
    """The old leader 3 is still writing entries that have lost. Node 1 has compacted what node 3 lacks."""
    cluster = _calm()
    old = cluster.elect_by(3, [1, 2])
    cluster.settle()
    cluster.isolate(3)
    old.propose(b"lost", b"lost")
    held, old.write = old.write, None
    new = cluster.elect_by(1, [2])
    cluster.settle()
    new.compact(new.node.last_index)
    cluster.settle()
    cluster.heal()
    old.write = held
    new.node.peers[3].paused = False  # The probe is sent again.
    new.turn()
    return cluster


_five = partial(_calm, 5)
_with_learner = partial(_calm, 3, (4,))
_THREE, _FIVE = (1, 2, 3), (1, 2, 3, 4, 5)
_changing = partial(Bounds, loses_refusals=True)

ORDER_SCENES: Final = {
    "three": OrderScene(_calm, Bounds((WRITE, ELECTION)), (CRASH, CRASH, READ)),
    "reads": OrderScene(_calm, Bounds((WRITE, READ)), (ELECTION, CRASH)),
    "rivals": OrderScene(_calm, Bounds((ELECTION, ELECTION, CRASH), instant=_THREE), (WRITE, ELECTION)),
    "figure-8": OrderScene(_figure_8, Bounds((CRASH,)), (READ, ELECTION)),
    "snapshot": OrderScene(_snapshot, Bounds((WRITE, CRASH)), (ELECTION,), client_at=3),
    "pre-vote": OrderScene(_calm, Bounds((PRE_VOTE, LEADER_TIMEOUT, WRITE)), (CRASH, PRE_VOTE)),
    "pre-vote-rivals": OrderScene(
        _calm, Bounds((PRE_VOTE, PRE_VOTE, LEADER_TIMEOUT), instant=_THREE), (LEADER_TIMEOUT, WRITE)
    ),
    "transfer": OrderScene(_calm, Bounds((TRANSFER, WRITE)), (CRASH, READ)),
    "transfer-rivals": OrderScene(
        _calm, Bounds((TRANSFER, PRE_VOTE, LEADER_TIMEOUT), instant=_THREE), (WRITE, TRANSFER)
    ),
    "five": OrderScene(_five, Bounds((WRITE, CRASH)), (READ,)),
    "five-election": OrderScene(_five, Bounds((ELECTION,), instant=_FIVE, candidates=(3,)), (WRITE, READ)),
    "five-rivals": OrderScene(
        _five, Bounds((ELECTION, ELECTION), instant=_FIVE, isolated=(1,), candidates=(2, 3)), (CRASH, WRITE)
    ),
    "grow": OrderScene(
        _with_learner,
        _changing((CHANGE, WRITE), instant=(4,), isolated=(3,)),
        (ELECTION, CRASH, READ),
        wanted=(1, 2, 3, 4),
    ),
    "replace": OrderScene(
        _with_learner, _changing((CHANGE, ELECTION), instant=(1, 2, 3, 4)), (CRASH, WRITE), wanted=(1, 2, 4)
    ),
    "shrink": OrderScene(_calm, _changing((CHANGE, WRITE)), (CRASH, ELECTION), wanted=(1, 2)),
    "leader-leaves": OrderScene(
        _calm, _changing((CHANGE, WRITE), instant=_THREE), (ELECTION,), wanted=(2, 3)
    ),
    "three-to-one": OrderScene(_calm, _changing((CHANGE, ELECTION), instant=_THREE), (READ,), wanted=(3,)),
    "two-demoted": OrderScene(
        _calm, _changing((CHANGE, WRITE), instant=_THREE), (CRASH, ELECTION), wanted=(3,), demoted=(1, 2)
    ),
    "leader-demoted": OrderScene(
        _calm, _changing((CHANGE, WRITE), instant=_THREE), (ELECTION, READ), wanted=(2, 3), demoted=(1,)
    ),
    "switch": OrderScene(
        partial(_calm, 1, (2,)), Bounds((CHANGE, ELECTION, WRITE)), (CRASH, READ), wanted=(2,), demoted=(1,)
    ),
    "one-to-two": OrderScene(
        partial(_calm, 1, (2,)), Bounds((CHANGE, ELECTION, WRITE)), (CRASH, READ), wanted=(1, 2)
    ),
    "two-to-one": OrderScene(
        partial(_calm, 2), Bounds((CHANGE, ELECTION, CRASH)), (WRITE, READ), wanted=(2,)
    ),
}
