"""Chooses the address at which this node dials each peer.

A peer can have several: one in each configuration that may still count, and those that it has told in a
handshake. It may have been added or moved while this node was away, and it may lead now. It then sends
entries only if this node answers. So this node needs the address before it gets the entry that contains it.

An uncommitted entry may be replaced, and the indexes of diverged logs cannot be compared. So only a committed
configuration rules an address out. The node dials the likeliest one first, and the others in turn while it
has no link. The handshake checks who answers.

**Listed addresses.** If all nodes have new addresses at once, none reaches another at a stored one. There is
then no quorum that could store the new ones (`services/announce.py`). So after a start, the address in the
setting `cluster.members` is one more choice. The list may also be outdated, so it counts only while needed.

**Namesakes.** An id that was never committed is handed out again, so two data directories can have it. A node
gets a vote only after its id is committed. So the one that campaigns or leads is the member.
"""

from collections.abc import Container, Mapping
from typing import Final

from respraft.raft.configuration import Configuration
from respraft.raft.message import NodeId
from respraft.raft.node import RaftNode
from respraft.raft.ready import Role
from respraft.replica.membership.bootstrap import PeerIdentity

TRY_MS: Final = 3000.0
"""For one address."""

INTRODUCTIONS_MAX: Final = 1024
"""For so many data directories, the node remembers what they have told in their last handshake."""


def vacant_host(node_id: NodeId) -> str:
    """Return the stored host of a member that has freed its address for another one."""
    return f"moving-{node_id}.invalid"


class PeerAddresses:
    def __init__(self, core: RaftNode, listed: Mapping[NodeId, str], *, has_moved: bool) -> None:
        """`has_moved`: this node's own address is new, so the `listed` ones come first."""
        self._core = core
        self._has_moved = has_moved
        self._listed: dict[NodeId, str] = {  # Those that differ from the stored ones, and may be right.
            node_id: address
            for node_id, address in listed.items()
            if node_id != core.node_id and self._stored(node_id) not in ("", address)
        }
        self._told: dict[tuple[NodeId, int], PeerIdentity] = {}  # By id and incarnation, the oldest first.
        self._awaiting: dict[NodeId, int] = {}  # See `awaits_answers`.
        self._answered: dict[NodeId, tuple[int, str]] = {}  # Incarnation and address of the last link.
        self._choices: dict[NodeId, list[str]] = {}  # The likeliest address first.
        self._likeliest: dict[NodeId, str] = {}  # Apart from the listed address.
        self._chosen: dict[NodeId, str] = {}  # A change replaces the object.
        self._unlinked_ms: dict[NodeId, float] = {}  # Since when the chosen address is dialled in vain.
        self._made_from: tuple[object, ...] = ()  # What `_choices` was computed from.

    def introduced(self, peer: PeerIdentity) -> None:
        """Note the addresses of a peer that this node accepts."""
        if peer.address:
            self._told.pop((peer.node_id, peer.incarnation), None)
            self._told[peer.node_id, peer.incarnation] = peer
            if len(self._told) > INTRODUCTIONS_MAX:
                del self._told[next(iter(self._told))]
            self._made_from = ()

    def awaits_answers(self, node_id: NodeId, incarnation: int) -> None:
        """Note a request of a leader or candidate that the newest configuration lacks."""
        if self._awaiting.get(node_id) != incarnation:
            self._awaiting[node_id] = incarnation
            self._made_from = ()

    def is_namesake(self, peer: PeerIdentity) -> bool:
        """Tell whether another data directory has campaigned with this id, which is not committed here."""
        known = self._core.configurations.known()
        is_other = self._awaiting.get(peer.node_id, peer.incarnation) != peer.incarnation
        return is_other and bool(known) and known[0].member(peer.node_id) is None

    def answered(self, peer: PeerIdentity, address: str) -> None:
        """Note where a link has come up. That address remains a choice until another one has worked.

        A move may be committed long after the operator has given it up, and the quorum may need the member.
        """
        self._answered[peer.node_id] = (peer.incarnation, address)
        self._made_from = ()

    def chosen(self) -> dict[NodeId, str]:
        """Return the address to dial now, for each node."""
        history = self._core.configurations
        made_from = (history.current, history.committed, history.index, self._core.role is Role.LEADER)
        if made_from != self._made_from:
            self._made_from = made_from
            self._choose()
        return self._chosen

    def tick(self, now_ms: float, linked: Container[NodeId], *, has_leader: bool) -> None:
        """Go on to the next address of peers that do not answer."""
        for node_id in [each for each in self._listed if not self._needs_listed(each, linked, has_leader)]:
            del self._listed[node_id]
            self._made_from = ()
        for node_id, choices in self._choices.items():
            if len(choices) == 1 or node_id in linked:
                self._unlinked_ms.pop(node_id, None)
            elif now_ms - self._unlinked_ms.setdefault(node_id, now_ms) >= TRY_MS:
                self._unlinked_ms[node_id] = now_ms
                place = (choices.index(self._chosen[node_id]) + 1) % len(choices)
                self._chosen = {**self._chosen, node_id: choices[place]}

    def _stored(self, node_id: NodeId) -> str:
        """Return the newest address of a member in the configurations that may still count, or ""."""
        for configuration in reversed(self._core.configurations.known()):
            if (member := configuration.member(node_id)) is not None:
                return member.peer
        return ""

    def _needs_listed(self, node_id: NodeId, linked: Container[NodeId], has_leader: bool) -> bool:
        """With a leader that works, a member gets its new address stored by itself.

        Late members that exchange theirs cannot, so a node whose list is new keeps looking for them.
        """
        stored, listed = self._stored(node_id), self._listed[node_id]
        if stored in ("", listed):
            return False
        is_in_use = self._chosen.get(node_id) == listed or stored.startswith(vacant_host(node_id))
        return is_in_use or not has_leader or (self._has_moved and node_id not in linked)

    def _with_listed(self, node_id: NodeId, choices: list[str]) -> list[str]:
        if (listed := self._listed.get(node_id)) is None:
            return choices
        if self._stored(node_id).startswith(vacant_host(node_id)):
            return [listed]
        return list(dict.fromkeys([listed, *choices] if self._has_moved else [*choices, listed]))

    def _choose(self) -> None:
        known = self._core.configurations.known()
        ids = {node_id for node_id, _ in self._told}.union(*[each.ids() for each in known])
        before, dialled = self._likeliest, self._chosen
        self._choices, self._likeliest, self._chosen = {}, {}, {}
        for node_id in sorted(ids - {self._core.node_id}):
            if not (choices := self._choices_of(node_id, known)):
                self._unlinked_ms.pop(node_id, None)
                continue
            self._likeliest[node_id] = likeliest = choices[0]
            self._choices[node_id] = choices = self._with_listed(node_id, choices)
            address = dialled.get(node_id, "")
            is_listed = address == self._listed.get(node_id)
            if address in choices and (before[node_id] == likeliest or is_listed):
                self._chosen[node_id] = address
            else:
                self._chosen[node_id] = choices[0]
                self._unlinked_ms.pop(node_id, None)

    def _choices_of(self, node_id: NodeId, known: list[Configuration]) -> list[str]:
        history = self._core.configurations
        incarnation = self._incarnation_of(node_id, known)
        members = [each.member(node_id) for each in reversed(known)]
        choices = [each.peer for each in members if each is not None and each.incarnation == incarnation]
        told = self._told.get((node_id, incarnation)) if incarnation is not None else None
        if told is not None and (not choices or told.configured_at > history.committed_index):
            own = list(filter(None, (told.address, told.committed_address)))
            choices = own + choices if told.configured_at > history.index else choices + own
        answered = self._answered.get(node_id)
        if choices and answered is not None and answered[0] == incarnation:
            choices.append(answered[1])
        return list(dict.fromkeys(choices))

    def _incarnation_of(self, node_id: NodeId, known: list[Configuration]) -> int | None:
        """Return which data directory this node seeks under an id; None: it does not dial that id."""
        history = self._core.configurations
        if not known:
            # A peer may belong to another cluster of the same name. It would then send no messages.
            return self._awaiting.get(node_id)
        member = history.member(node_id)
        is_certain = known[0].member(node_id) is not None or node_id in known[0].removed_ids
        if is_certain or self._core.role is Role.LEADER:  # It steps down before it answers another leader.
            return member.incarnation if member is not None else None
        if node_id in self._awaiting:
            return self._awaiting[node_id]
        if member is not None:
            return member.incarnation
        told = [each for each in self._told.values() if each.node_id == node_id]
        newest = max(told, key=lambda each: (each.configured_at, each.incarnation))
        return newest.incarnation if newest.configured_at > history.committed_index else None
