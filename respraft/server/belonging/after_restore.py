"""After `respraft restore`: add the other nodes of `cluster.members` to the new cluster.

The new cluster begins with one member (`backup/new_cluster.py`). The other nodes start with an empty data
directory and with their configuration as it is. Each of them waits for the cluster to form. This node adds
them one after the other, and tries again until they are there.
"""

import asyncio
import logging
from collections.abc import Sequence
from typing import Any, Final

from respraft.backup.new_cluster import Founder, forget_note
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Member
from respraft.replica.conf_change import AddMember
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK
from respraft.server.belonging.members import Cluster, reply_of

RETRY_S: Final = 1.0

_log: Final = logging.getLogger("respraft.server")


async def regroup(node: ConsensusNode[Any], cluster: Cluster, others: Sequence[Founder]) -> None:
    """Add the nodes, and then remove the note about them. Run this as a task."""
    _log.info(
        "this node has founded a new cluster from a backup. It adds %s when they run with an empty directory",
        " and ".join(f"node {other.id}" for other in others),
    )
    logged = ""
    for other in others:
        member = Member(other.id, other.peer, other.client, 0, voter=True)
        while not _is_known(node, other.id):
            reply = await reply_of(cluster.change(AddMember(member), lambda _done: OK))
            if isinstance(reply, ReplyError):
                if reply.text != logged and reply.code != "INPROG":
                    logged = reply.text
                    _log.warning("cannot add node %d yet; trying again every second: %s", other.id, logged)
                await asyncio.sleep(RETRY_S)
    forget_note(node.config.node.data_dir)
    _log.info("all nodes of cluster.members belong to the new cluster")


def _is_known(node: ConsensusNode[Any], node_id: int) -> bool:
    """Return whether a node is a member, or was one and has been removed."""
    configuration = node.replica.status().applied_configuration
    return configuration is not None and (
        configuration.member(node_id) is not None or node_id in configuration.removed_ids
    )
