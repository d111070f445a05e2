"""Judges a promotion or a demotion by the reports of the members. No I/O.

The leader knows who answers and who keeps up with the log (`raft/membership.py`). Only a node's own report
says that its disk is full, or that it applies nothing. Nodes of the library send no reports.
"""

from collections.abc import Sequence

from respraft.raft.message import NodeId
from respraft.replica.membership.conf_change import DemoteMember, PromoteMember
from respraft.status.findings import Kind
from respraft.status.node_view import NodeView


def objection(action: PromoteMember | DemoteMember, nodes: Sequence[NodeView], leader_id: NodeId) -> str:
    """Return why the change is not safe, and the remedy. "": the leader decides."""
    known = {each.id: each for each in nodes}
    node, leader = known.get(action.id), known.get(leader_id)
    if node is None or leader is None or node.voter == isinstance(action, PromoteMember):
        return ""
    if isinstance(action, PromoteMember):
        if node.disk_full or Kind.LEARNER_DISK_FULL.label in dict(node.findings):
            return (
                f"the disk of node {node.id} is nearly full. As a voter, it would make the cluster refuse "
                "all commands that add data. Make room there first"
            )
        lack = _lack(node, leader)
        return lack and f"{lack}, so the cluster could not count on its vote. Try again when it is ready"
    voters = [each for each in nodes if each.voter and each is not node]
    lacks = [lack for each in voters if (lack := _lack(each, leader))]
    if not lacks or 2 * len(lacks) < len(voters):
        return ""
    return (
        f"this change would leave the cluster without a working quorum. It would need {len(voters) // 2 + 1} "
        f"of {len(voters)} voters, but {', and '.join(lacks)}. Bring them back, or demote them first"
    )


def awaits_report(action: PromoteMember | DemoteMember, nodes: Sequence[NodeView], waited_ms: float) -> bool:
    """Tell whether the report of the learner is older than its promotion. Its disk may have filled since."""
    learners = [each for each in nodes if each.id == action.id and not each.voter]
    return isinstance(action, PromoteMember) and any(each.age_ms > waited_ms for each in learners)


def _lack(node: NodeView, leader: NodeView) -> str:
    """Return why a node is of no use as a voter, or ""."""
    if 0 < node.level_max < leader.level:
        return f"{node.name} runs a release that is too old for feature level {leader.level}"
    if not node.answers:
        return f"{node.name} gives no report ({node.state})"
    if node.awaits_entry:
        return f"{node.name} is stopped by a log entry in which a node has failed"
    # What keeps the leader from being ready, too, is no fault of this node. A promotion may be the way out.
    if node.stall or (leader.is_ready and not node.is_ready):
        return f"{node.name} is not ready ({node.unready or node.summary})"
    return ""
