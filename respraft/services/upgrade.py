"""RAFT.UPGRADE: raises the feature level although `cluster.feature_level_max` holds it."""

import asyncio
from typing import Any, Final

from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, NodeId
from respraft.resp.errors import ReplyError, no_leader
from respraft.runtime.bus import Send
from respraft.runtime.services import Service

LOOK_S: Final = 0.1
LOOKS_MAX: Final = 100


class Upgrade(Service):
    name = "upgrade"
    topic = b"u"

    def __init__(self, node: ConsensusNode[Any], send: Send) -> None:
        self._node = node
        self._send = send

    async def confirm(self) -> int:
        """Return the level of this release when the cluster has it. Raises ReplyError."""
        replica = self._node.replica
        wanted = replica.identity.level
        if not replica.allows(wanted):
            if replica.leader == NOBODY:
                raise no_leader()
            if late := replica.level_raiser.lacking(replica.membership.linked):
                text = f"node {late[0]} is not connected, or runs an older release"
                raise ReplyError("ERR", f"{text}. Start, upgrade or remove it. Nothing was changed")
        for _ in range(LOOKS_MAX):
            if replica.allows(wanted):
                return wanted
            if replica.leader == self._node.node_id:
                self.on_bus_message(replica.leader, b"")
            elif replica.leader != NOBODY:
                self._send(replica.leader, b"")
            await asyncio.sleep(LOOK_S)
        raise ReplyError("TIMEOUT", "the level has not risen yet, and still may. See `respraft status`")

    def on_bus_message(self, _sender: NodeId, _data: bytes) -> None:
        """Raise the level, if this node leads."""
        replica = self._node.replica
        self._node.driver.wake()
        replica.level_raiser.tick(replica.compat.level, replica.membership.linked, is_confirmed=True)
