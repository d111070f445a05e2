"""Moves the links of an upgraded cluster to TLS, and reports what is in the way (`node/trust.py`)."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from typing import Any, Final

from respraft.config.values import address_of
from respraft.keyspace.slots import Slots
from respraft.node.node import ConsensusNode
from respraft.node.trust import TLS_REMEDY
from respraft.peer.handshake import Dialing
from respraft.peer_compat import PeerCompat
from respraft.runtime.jobs import TICK_S, Jobs
from respraft.runtime.services import Service
from respraft.status.findings import Finding, Kind

_log: Final = logging.getLogger("respraft.tls")


class PeerTls(Service):
    name = "TLS between nodes"

    def __init__(self, node: ConsensusNode[Any], slots: Callable[[], Slots | None] = lambda: None) -> None:
        self._node = node
        self._slots = slots
        self._problem = ""

    def start(self, jobs: Jobs) -> None:
        if self._node.config.implies_peer_tls:
            jobs.repeat(TICK_S, self._look)

    def findings(self) -> Iterator[Finding]:
        if self._problem:
            text = f"Node {self._node.node_id} cannot protect its links to other nodes: {self._problem}."
            yield Finding(Kind.PEER_TLS_UNUSABLE, f"{text} {TLS_REMEDY}.", f"node {self._node.node_id}")

    async def _look(self) -> None:
        node, trust = self._node, self._node.trust
        assert node.certificates is not None, "TLS is implied"
        unfitness = node.certificates.unfitness if self._addresses() else ""
        self._problem = unfitness or self._problem
        if trust.allows_clear and node.replica.peer_compat.guards_peers and not unfitness:
            answers = await asyncio.gather(*map(node.network.probe_tls, self._addresses()))
            if all(each is not None and each.is_ready_for_tls for each in answers):
                trust.require_tls()
                _log.info("all nodes can use TLS, so this node refuses links without it from now on")
        failing = [] if unfitness else await self._replace_clear_links()
        self._problem = unfitness or (f"TLS with {', '.join(failing)} fails" if failing else "")

    async def _replace_clear_links(self) -> list[str]:
        """Close each dialled link whose peer can use TLS by now. Return the addresses where that fails."""
        failing = set()
        for link, handshake in self._node.trust.clear_links().items():
            is_due = handshake.peer is not None and PeerCompat(handshake.peer.level).guards_peers
            if is_due and isinstance(handshake, Dialing) and (end := link.get_extra_info("peername")):
                address = address_of(*end[:2])
                if await self._node.network.probe_tls(address) is not None:
                    link.abort()
                elif not link.is_closing():
                    failing.add(address)
        return sorted(failing)

    def _addresses(self) -> set[str]:
        """Return the peer addresses of the other members, and of the nodes of other groups."""
        newest, slots = self._node.replica.membership.newest, self._slots()
        found = {each.peer for each in newest.members if each.id != self._node.node_id} if newest else set()
        if slots is not None:
            cards = [slots.map.cards[group] for group in slots.map.groups() if group != slots.map.group]
            found |= {each.peer for card in cards for each in card.nodes}
        return found
