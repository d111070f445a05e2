"""Finds a *twin* at the addresses of `cluster.join`: another process with this node's cluster id and node id.

One of the two runs on a copy of the other's data directory. If the copy is that of a cluster of one node, it
has no peers that could refuse it. Both would lead, and grant the same lock.
"""

import asyncio
import contextlib
from typing import Any, Final

from respraft.config import parse_address
from respraft.net.resolver import RESOLVER, LookupFailed
from respraft.node.node import ConsensusNode
from respraft.resp.errors import ReplyError
from respraft.server.belonging.joining import members_in
from respraft.server.belonging.node_client import NoAnswer, ask, fields_of, login_of
from respraft.storage.interface import StartRefused

ANSWER_S: Final = 2.0
"""How long addresses that do not answer may delay a start."""

LOOK_S: Final = 3.0
"""How often the only member of a cluster looks for a twin that was down at its start."""


async def refuse_twin(node: ConsensusNode[Any]) -> None:
    """Raise StartRefused if a twin answers. Call it before this node listens."""
    if node.log_store.last_index():
        await _look(node, run_id="")


async def watch_for_twin(node: ConsensusNode[Any], run_id: str) -> None:
    """Run until a twin answers, then raise StartRefused. `run_id` is that of this process."""
    while True:
        await asyncio.sleep(LOOK_S)
        if _is_alone(node):
            await _look(node, run_id)


def _is_alone(node: ConsensusNode[Any]) -> bool:
    configuration = node.replica.status().raft.configuration
    return configuration is not None and configuration.ids() == {node.node_id}


async def _look(node: ConsensusNode[Any], run_id: str) -> None:
    twins: list[str] = []

    async def at_address(address: str) -> None:
        with contextlib.suppress(NoAnswer, ReplyError, TypeError, ValueError, KeyError):
            if await _shows_twin(node, address, run_id):
                twins.append(address)

    async def at_name(name: str) -> None:
        host, port = parse_address(name)
        with contextlib.suppress(LookupFailed):
            hosts = [f"[{each}]" if ":" in each else each for each in await RESOLVER.resolve(host)]
            await asyncio.gather(*[at_address(f"{each}:{port}") for each in hosts])

    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(ANSWER_S):
            await asyncio.gather(*map(at_name, node.config.cluster.join))
    if twins:
        data_dir = node.config.node.data_dir
        raise StartRefused(
            f"another process runs as node {node.node_id} of cluster {node.cluster_id!r}, says {twins[0]} "
            f"(cluster.join). {data_dir} is a copy of its data directory, or the other way round, and both "
            "would accept writes. This process exits. To add a node, start it with an empty data directory. "
            "To move the node, stop the other process first"
        )


async def _shows_twin(node: ConsensusNode[Any], address: str, run_id: str) -> bool:
    """Return whether the process at `address` is a twin, or is connected to one.

    `run_id` is empty while this process does not listen, and so cannot be the one that answers.
    """
    login = login_of(node)
    status = fields_of(await ask(address, "RAFT.STATUS", timeout_s=ANSWER_S, **login))
    if status[b"cluster_id"] != node.cluster_id.encode() or not status[b"members"]:
        return False
    if status[b"node_id"] == node.node_id:
        # Behind a load balancer, two requests may reach two processes. So one reply must have both ids.
        info = await ask(address, "INFO", "server", "raft", timeout_s=ANSWER_S, **login) if run_id else b""
        return not run_id or (run_id.encode() not in info and b"node_id:%d\r" % node.node_id in info)
    # The cluster may have grown since the copy was made.
    connected = [each[b"id"] for each in members_in(status) if each[b"connected"]]
    return not run_id and _is_alone(node) and node.node_id in connected
