"""Asks the nodes at the addresses of members whether they belong to a successor (`succession.py`)."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Mapping
from typing import Any, Final

from respraft.bootstrap.client_port import NoAnswer
from respraft.bootstrap.decision import ASKING_S, successor_in
from respraft.bootstrap.facts import Contact, Successor
from respraft.bootstrap.inquiry import Inquiry
from respraft.bootstrap.own import disk_of, other_members
from respraft.node.node import ConsensusNode
from respraft.peer.failure import OF_STRANGERS
from respraft.peer.interface import PeerStatus
from respraft.raft.configuration import Member
from respraft.raft.message import NodeId
from respraft.runtime.jobs import Tasks

RETRY_S: Final = 0.5
"""After a question without an answer."""

ASK_AGAIN_S: Final = 2.0
"""After an answer that shows no successor."""


class SuccessorSearch:
    def __init__(self, node: ConsensusNode[Any], on_answer: Callable[[Successor | None], None]) -> None:
        self.answered: set[NodeId] = set()
        """The members at whose addresses a node has answered."""
        self._node = node
        self._on_answer = on_answer
        self._now_s = asyncio.get_running_loop().time
        self._due_s: dict[NodeId, float] = {}  # When each member may be asked again.
        self._tasks = Tasks()

    @property
    def asked(self) -> set[NodeId]:
        """The members at whose addresses a node has refused this one."""
        return set(self._due_s)

    def ask(self, links: Mapping[NodeId, PeerStatus]) -> None:
        """Ask where a node refuses this one, unless the last question there is too recent."""
        for member in other_members(self._node):
            is_stranger = member.id in links and links[member.id].cause in OF_STRANGERS
            if is_stranger and self._now_s() >= self._due_s.get(member.id, -math.inf):
                self._due_s[member.id] = math.inf
                self._tasks.spawn(self._ask(member))

    def forget(self) -> None:
        """Begin anew, as at a start."""
        self.answered, self._due_s = set(), {}

    def cancel(self) -> None:
        self._tasks.cancel()

    async def _ask(self, member: Member) -> None:
        pause_s = RETRY_S
        try:
            with contextlib.suppress(NoAnswer):
                found = await Inquiry.of(self._node).recoveries(Contact(member.client, member.peer), ASKING_S)
                self.answered.add(member.id)
                pause_s = ASK_AGAIN_S
                self._on_answer(successor_in(disk_of(self._node), member, found))
        finally:
            self._due_s[member.id] = self._now_s() + pause_s
