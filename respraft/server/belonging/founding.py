"""`cluster.init`: a new node founds a cluster of its own when it starts."""

from typing import Any

from respraft.node.node import ConsensusNode
from respraft.resp.errors import ReplyError
from respraft.server.belonging.joining import found
from respraft.storage.interface import StartRefused
from respraft.storage.rejoin import read_rejoin


def found_if_new(node: ConsensusNode[Any]) -> None:
    """Found a cluster, unless the node has one, or has begun to join one. Raises StartRefused."""
    config, raft = node.config, node.replica.status().raft
    if not config.cluster.init or raft.configuration is not None or raft.last_index or raft.term:
        return
    # A node that has crashed while it founded a cluster has the id that `found` gives.
    if node.node_id not in (0, config.node.id or 1) or read_rejoin(config.node.data_dir) is not None:
        return
    try:
        found(node, "")
    except ReplyError as error:
        raise StartRefused(f"cannot found a cluster: {error.text}") from error
