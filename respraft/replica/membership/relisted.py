"""Dials members at their addresses in the setting `cluster.members`, if the Raft log has other ones.

If all nodes have new addresses at once, none reaches another at a stored one. There is then no quorum that
could store the new ones (`services/announce.py`). But the list may also be outdated. So a node that
starts tries both addresses of such a member in turn. The handshake checks who answers.
"""

from collections.abc import Container, Mapping
from typing import Final

from respraft.raft.configuration import Configuration
from respraft.raft.message import NodeId

TRY_MS: Final = 3000.0
"""For one address."""


def vacant_host(node_id: NodeId) -> str:
    """Return the stored host of a member that has freed its address for another one."""
    return f"moving-{node_id}.invalid"


class Relisted:
    def __init__(
        self, listed: Mapping[NodeId, str], stored: Configuration | None, *, has_moved: bool
    ) -> None:
        """`has_moved`: this node's own address is new, so the listed ones come first."""
        members = () if stored is None else stored.members
        self.others = {
            each.id: listed[each.id] for each in members if listed.get(each.id, each.peer) != each.peer
        }
        """The listed addresses that may be right."""
        self.addresses = dict(self.others) if has_moved else {}
        """Those that are dialled now. A change replaces the object."""
        self._has_moved = has_moved
        self._answered: set[NodeId] = set()
        self._switched_ms: float | None = None

    def tick(
        self, now_ms: float, stored: Configuration, linked: Container[NodeId], *, has_leader: bool
    ) -> None:
        """Call this while there are `others`."""
        if self._switched_ms is None:
            self._switched_ms = now_ms
        is_due = now_ms - self._switched_ms >= TRY_MS
        self._switched_ms = now_ms if is_due else self._switched_ms
        addresses = {}
        for node_id, address in list(self.others.items()):
            member, is_tried = stored.member(node_id), node_id in self.addresses
            if is_tried and node_id in linked:
                self._answered.add(node_id)
            # With a leader that works, a member gets its new address stored by itself. Late members that
            # exchange theirs cannot, so a node whose list is new keeps looking for them.
            is_missed = self._has_moved and node_id not in linked
            is_needless = has_leader and node_id not in self._answered and (is_due or not is_tried)
            if member is not None and member.peer.startswith(vacant_host(node_id)):
                addresses[node_id] = address
            elif member is None or member.peer == address or (is_needless and not is_missed):
                del self.others[node_id]
            elif is_tried != (is_due and node_id not in linked):
                addresses[node_id] = address
        self.addresses = addresses
