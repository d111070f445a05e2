"""What must hold after each step of a search of all orders, besides the core's own assertions."""

from collections.abc import Sequence
from typing import NamedTuple

from respraft.raft.message import Index, NodeId, Term
from respraft.raft.quorum import Quorum
from respraft.raft.ready import Role
from tests.explore.node_state import NodeState, StoredLog


class History(NamedTuple):
    """What has happened on a path, even if the nodes have forgotten it."""

    committed: tuple[Term, ...] = (0,)  # The term of each entry that any node has committed, by index.
    applied_index: Index = 0  # The highest one of any node.
    leaders: frozenset[tuple[Term, NodeId]] = frozenset()


def record(history: History, node: NodeState) -> History:
    """Add a node's new state. Each term has one leader, and each index one committed entry."""
    committed, applied_index, leaders = history
    first_index, terms = node.committed
    assert first_index <= len(committed), f"n{node.id} has a snapshot of entries that are not committed"
    for index, (known, own) in enumerate(zip(committed[first_index:], terms, strict=False), first_index):
        assert known == own, f"entry {index} is committed with term {known}, and with term {own}"
    if node.role is Role.LEADER:
        assert dict(leaders).get(node.term, node.id) == node.id, f"term {node.term} has two leaders"
        leaders |= {(node.term, node.id)}
    committed += terms[len(committed) - first_index :]
    return History(committed, max(applied_index, node.applied_index), leaders)


def check_read(read_index: Index, floor: Index) -> None:
    """A read is refused, or sees all that any node had applied when it began."""
    assert not 0 < read_index < floor, f"a read runs at entry {read_index}, but began after entry {floor}"


def check_power_loss(logs: Sequence[StoredLog], committed: tuple[Term, ...]) -> None:
    """If all nodes lost power now, none that lacks a committed entry could be elected.

    This finds a mistake many steps before an entry is lost, and needs no budget for crashes or elections.
    """
    index = len(committed) - 1
    ends = {node_id: (terms[-1], first + len(terms)) for node_id, ((first, terms), _) in enumerate(logs, 1)}
    for node_id, ((first, terms), configuration) in enumerate(logs, 1):
        if index < first or terms[index - first : index - first + 1] == committed[-1:]:
            continue
        voters = [voter for voter, end in ends.items() if end <= ends[node_id]]
        assert not Quorum(configuration).has_quorum(voters), (
            f"entry {index} is committed, but after a power loss {voters} can elect n{node_id} without it"
        )
