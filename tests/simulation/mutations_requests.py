"""Deliberate errors in how a node treats requests of other nodes, and attackers. See `mutations.py`."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from respraft.config import RaftConfig
from respraft.peer.handshake import Dialing, Handshake, Refusal, Refused
from respraft.raft.configuration import ChangeId, Configuration
from respraft.raft.message import Index, NodeId
from respraft.replica.admission import Admission
from respraft.replica.leader import Leader
from respraft.replica.membership.reconfiguration import Reconfigurator
from respraft.replica.message import AdminRequest
from tests.simulation.mutations import Mutation, Replacement

# Operators change members all the time, and leadership is transferred. Nodes are cut off for a while.
_REQUESTS: Final = {
    "nodes": 3,
    "raft": RaftConfig(heartbeat_ms=20, election_timeout_ms=160),
    "changes": 12.0,
    "moves": 1.0,
    "transfers": 4.0,
    "cuts": 3.0,
    "slows": 0.0,
    "partitions": 0.0,
    "pauses": 0.0,
    "fences": 0.0,
    "crashes": 0.0,
    "restarts": 0.0,
    "wipes": 0.0,
    "loss": 0.0,
    "delay_us": 1_000,
    "write_us": 300,
    "request_timeout_ms": 3000,
    "clients": 2,
}
# Like `_REQUESTS`, and copies of requests arrive much later.
_LATE: Final = {**_REQUESTS, "cuts": 0.0, "late_requests": 0.5}
# A cluster starts with one node. The same leader adds most of the others.
_GROWTH: Final = {"nodes": 1, "changes": 3.0, "crashes": 0.0, "partitions": 0.0, "wipes": 0.0, "loss": 0.0}
# Some nodes write batches in a form that others do not know.
_NEWER: Final = {"newer_batches": 0.02}
# An attacker acts at many connection attempts.
_UNKNOWN_PEERS: Final = {"nodes": 3, "unknown_peers": 0.3, "wipes": 0.0}


def _requests_are_forgotten() -> Sequence[Replacement]:
    def change(self: Configuration, change_id: ChangeId) -> None:
        return None

    return [(Configuration, "change", change)]


def _requests_are_for_any_term() -> Sequence[Replacement]:
    def execute(
        self: Reconfigurator, request: AdminRequest, linked: Mapping[NodeId, Any], now_ms: float
    ) -> None:
        original(self, replace(request, term=self._core.term), linked, now_ms)

    original = Reconfigurator.execute
    return [(Reconfigurator, "execute", execute)]


def _leader_misses_members() -> Sequence[Replacement]:
    def follow_configuration(self: Admission) -> None:
        return

    return [(Admission, "_follow_configuration", follow_configuration)]


def _batches_are_not_read() -> Sequence[Replacement]:
    def propose_foreign(self: Leader, _sender: NodeId, payload: bytes) -> Index:
        return self._core.propose(payload)

    return [(Leader, "_propose_foreign", propose_foreign)]


def _any_secret_will_do() -> Sequence[Replacement]:
    def secret_text(self: Handshake, peer: NodeId, digest: bytes, expected: bytes) -> None:
        return None

    return [(Handshake, "_secret_text", secret_text)]


def _refusals_are_believed() -> Sequence[Replacement]:
    def on_refused(self: Dialing, refused: Refused) -> Refusal:
        return Refusal(refused.code, refused.text, by_peer=True)

    return [(Dialing, "_on_refused", on_refused)]


REQUEST_MUTATIONS: Final = (
    Mutation("a later leader does not know earlier requests", 30, _requests_are_forgotten, _REQUESTS),
    Mutation("a request is valid in every term", 30, _requests_are_for_any_term, _LATE),
    Mutation("a leader does not let new members open sessions", 30, _leader_misses_members, _GROWTH),
    Mutation("a leader does not check the batches of other nodes", 30, _batches_are_not_read, _NEWER),
    Mutation("a link does not need the secret", 10, _any_secret_will_do, _UNKNOWN_PEERS),
    Mutation("a node believes an attacker that it was removed", 10, _refusals_are_believed, _UNKNOWN_PEERS),
)
