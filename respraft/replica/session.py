"""Sessions: they make sure that each batch is applied exactly once, however often it is sent.

Each process of a node opens a session before it sends batches. The session's number is the index of the log
entry that opened it, so the number is unique. Every node follows these rules when it applies an entry:

* OPEN(node, nonce) opens a session. If the nonce is that of the node's current session, the entry is a repeat
  and has no effect. Otherwise the new session replaces the old one, and batches of the old session are never
  applied again.
* A batch is applied only if its session is current and its sequence is the last applied sequence + 1.
* Only members have sessions. An OPEN of another node has no effect. A configuration ends the sessions of the
  nodes that it removes.

The session table is part of the replicated state. A leader has a second table, which includes the entries
that are not applied yet (`admission.py`). Both tables use the rules of this class, so a leader appends only
batches that will be applied.
"""

from collections.abc import Container
from dataclasses import dataclass
from typing import Final

import msgspec

from respraft.raft.message import Index, NodeId

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(dict[NodeId, tuple[Index, int, int]]).decode


@dataclass(slots=True)
class Session:
    """One node's current session."""

    number: Index
    nonce: int
    sequence: int  # That of the last batch applied, or appended in a leader's table; 0: none.


class SessionTable:
    """The current session of every member that has opened one."""

    def __init__(
        self, sessions: dict[NodeId, Session] | None = None, members: Container[NodeId] = ()
    ) -> None:
        """Begin with these sessions. Only `members` can open others."""
        self._by_node = dict(sorted((sessions or {}).items()))  # `encode` needs this order.
        self._by_number = {session.number: session for session in self._by_node.values()}
        self._members = members

    @staticmethod
    def decode(data: bytes) -> SessionTable:
        """Return the table that `encode` wrote. It has no members: call `retain` next."""
        return SessionTable({node_id: Session(*fields) for node_id, fields in _decode(data).items()})

    def encode(self) -> bytes:
        """Return the table as it is stored in the state. Every node has the same bytes."""
        return _encode(
            {node: (each.number, each.nonce, each.sequence) for node, each in self._by_node.items()}
        )

    def copy(self) -> SessionTable:
        """Return an independent copy."""
        return SessionTable(
            {
                node_id: Session(session.number, session.nonce, session.sequence)
                for node_id, session in self._by_node.items()
            },
            self._members,
        )

    def of(self, node_id: NodeId) -> Session | None:
        """Return the node's current session, if it has one."""
        return self._by_node.get(node_id)

    def nonce(self, number: Index) -> int:
        """Return the nonce of a current session."""
        return self._by_number[number].nonce

    def takes(self, node_id: NodeId, nonce: int) -> bool:
        """Return whether an OPEN has an effect: the node is a member, and this is not its current session."""
        current = self._by_node.get(node_id)
        return node_id in self._members and (current is None or current.nonce != nonce)

    def open(self, node_id: NodeId, nonce: int, index: Index) -> bool:
        """Apply an OPEN at `index`. Return False if it has no effect."""
        if not self.takes(node_id, nonce):
            return False
        current = self._by_node.get(node_id)
        if current is not None:
            del self._by_number[current.number]
        session = Session(index, nonce, 0)
        self._by_node = dict(sorted({**self._by_node, node_id: session}.items()))
        self._by_number[index] = session
        return True

    def retain(self, members: Container[NodeId]) -> None:
        """End the sessions of all nodes except `members`. From now on, only members can open a session."""
        self._members = members
        for node_id, session in list(self._by_node.items()):
            if node_id not in members:
                del self._by_node[node_id]
                del self._by_number[session.number]

    def is_next(self, number: Index, sequence: int) -> bool:
        """Return whether a batch is the next one of a current session."""
        session = self._by_number.get(number)
        return session is not None and sequence == session.sequence + 1

    def advance(self, number: Index, sequence: int) -> bool:
        """Count a batch as applied. Return False if it is not the next one of a current session."""
        if not self.is_next(number, sequence):
            return False
        self._by_number[number].sequence = sequence
        return True

    def owns(self, node_id: NodeId, number: Index) -> bool:
        """Return whether this is the node's current session."""
        session = self._by_node.get(node_id)
        return session is not None and session.number == number

    def expected(self, node_id: NodeId, number: Index) -> int:
        """Return the next sequence of a session; 0 if this is not the node's current session."""
        return self._by_number[number].sequence + 1 if self.owns(node_id, number) else 0
