"""`respraft member can-stop`: whether the other voters would serve clients without a node.

It asks all members, as `respraft status` does. A voter counts only if it is ready, and has applied what the
cluster had applied when the command began. That also finds a node that has only just fallen behind.
"""

import time
from collections.abc import Sequence
from typing import Final

from respraft.cli.output import Failed, say
from respraft.cli.survey import survey
from respraft.exit_codes import EXIT_WRONG
from respraft.monitoring.diagnosis import Cluster
from respraft.monitoring.link_findings import named
from respraft.net.client import Server
from respraft.raft.message import Index
from respraft.status.node_view import NodeView

CATCH_UP_S: Final = 2.0
"""How long the voters get to apply these entries, or to end an election."""

POLL_S: Final = 0.2


def can_stop(server: Server, node_id: int, *, is_joint: bool) -> None:
    """Say that a node can stop, or raise Failed. `is_joint`: the cluster has a joint configuration."""
    nodes = survey(server)
    node = next((each for each in nodes if each.id == node_id), None)
    if node is None:
        raise Failed(f"node {node_id} is no member. `respraft member list` shows the ids", EXIT_WRONG)
    if is_joint:
        raise Failed(
            f"node {node_id} cannot stop now: a change of members is under way, which needs a quorum of the "
            "old and of the new voters. Wait until `respraft member list` shows that it is complete"
        )
    if not node.voter:
        say(f"Node {node_id} can stop: it has no vote.")
        return
    index = max(each.applied_index for each in nodes)
    end_s = time.monotonic() + CATCH_UP_S
    while reason := objection(nodes, node_id, index):
        if time.monotonic() > end_s:
            raise Failed(f"node {node_id} cannot stop now: {reason}")
        time.sleep(POLL_S)
        nodes = survey(server)
    say(f"Node {node_id} can stop: a quorum of the other voters is ready.")


def objection(nodes: Sequence[NodeView], node_id: int, index: Index) -> str:
    """Return why the voters but this one are no quorum that has applied `index`, and the remedy, or ""."""
    cluster = Cluster(nodes)
    quorum = f"the quorum is {cluster.majority} of {len(cluster.voters)} voters"
    lacks = {each.id: _lack(each, cluster, index) for each in cluster.voters if each.id != node_id}
    if len(lacks) < cluster.majority:
        return f"{quorum}, so reads and writes wait until it is back. Three voters survive a stop"
    fit = [each for each in cluster.voters if lacks.get(each.id) == ""]
    if len(fit) < cluster.majority:
        missing = ", and ".join(f"node {each} {lack}" for each, lack in lacks.items() if lack)
        return f"{quorum}, but {missing}. Try again later. `respraft status` says what to do"
    for leader in fit:
        linked = [
            each for each in fit if each.id not in leader.peers_down and leader.id not in each.peers_down
        ]
        if len(linked) >= cluster.majority:
            return ""
    return (
        f"{quorum}, but {named([each.id for each in fit])} cannot reach each other. Check the network and "
        "the firewalls between their peer addresses"
    )


def _lack(node: NodeView, cluster: Cluster, index: Index) -> str:
    """Return why a voter does not count, or ""."""
    if not node.answers:
        return f"gives no report ({node.state})"
    if not node.is_ready:
        return f"is not ready ({node.unready or node.summary})"
    if node.leader != cluster.leader:
        return "does not know the present leader"
    if node.applied_index < index:
        return f"has applied {node.applied_index} of {index} entries"
    return ""
