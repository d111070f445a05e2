"""A node cannot know that it has lost its disk. So it waits for former peers, which keep dialling it."""

import asyncio
import contextlib
import math
from typing import Any, Final

from respraft.bootstrap.decision import is_sought
from respraft.bootstrap.own import settings_of
from respraft.node.node import ConsensusNode
from respraft.runtime.jobs import until

LOOK_S: Final = 0.02


class FormerPeers:
    def __init__(self, node: ConsensusNode[Any]) -> None:
        """Create it before the node listens. The node forms no cluster while they seek it."""
        self._node = node
        self._since_s = math.inf
        node.replica.membership.is_claimed = self._seek_this_node

    def begin(self) -> None:
        """Note that the node listens for peers. Only the first call counts."""
        self._since_s = min(self._since_s, asyncio.get_running_loop().time())

    @property
    def listened_s(self) -> float:
        """For how long they could dial this process. Before `begin`: -inf."""
        return asyncio.get_running_loop().time() - self._since_s

    @property
    def left_s(self) -> float:
        """Until each one that runs has dialled. Negative afterwards."""
        return settings_of(self._node).dial_s - self.listened_s

    async def have_dialled(self) -> bool:
        """Tell whether a cluster of the same name seeks this node. Wait until one would have."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(self.left_s):
                await until(self._seek_this_node, LOOK_S)
        return self._seek_this_node()

    def _seek_this_node(self) -> bool:
        node = self._node
        listed = [each.id for each in node.config.cluster.members]
        return is_sought(node.cluster_id, node.node_id, listed, node.callers.present())
