"""Nodes announce their code on the bus, and the leader logs what they have in common (`code.py`).

While a node sees that such an entry is due, its commands wait for a moment. So the first call after a start
can use what the start has brought.
"""

import contextlib
import inspect
import time
from collections.abc import Callable, Iterator
from typing import Any, Final

from respraft.compat import LIVE_LEVEL_MIN
from respraft.library.adapter import UserMachine, checksum_of
from respraft.library.code import Announced, Logged, decode_announced, encode, next_code
from respraft.library.declarations import UPGRADE, marked
from respraft.library.dispatch import NOT_UPGRADED, NOT_YET
from respraft.library.errors import SnapshotFailed
from respraft.node.interface import NodeClient
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, NodeId
from respraft.raft.ready import NotLeader, TransferRefused
from respraft.replica.answer import Answer
from respraft.runtime.bus import Send, decoded
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service

LOOK_S: Final = 0.25

WAIT_S_MAX: Final = 1.0
"""How long commands wait for the entry. The leader may not reach a member that this node reaches."""

FRESH_BYTES_MAX: Final = 1 << 20
"""A larger state gets no checksum. Then a founder of another version copies it, even if it has the same."""


class _NoCaller(NodeClient):
    def answer(self, _answer: Answer) -> None:
        """After a failed transfer, the next look tries again."""

    def abort(self) -> None:
        """Never called, because `answer` cannot fail."""


class Agreement(Service):
    name = "agreement on the code"
    topic = b"v"

    def __init__(
        self,
        node: ConsensusNode[Any],
        *,
        send: Send,
        version_max: int,
        call_soon: Callable[[Callable[[], None]], object],
        clock_s: Callable[[], float] = time.monotonic,
    ) -> None:
        """Begin without peers. The simulator passes its own loop and clock."""
        self._node = node
        self._replica = node.replica
        self._machine: UserMachine = node.machine
        self._send_to = send
        self._call_soon = call_soon
        self._clock_s = clock_s
        own = self._machine.kind.__code_version__
        self._version = min(own, version_max or own)
        self._upgrades = checksum_of(list(_sources_of_upgrades(self._machine.kind)))
        self._connected: set[NodeId] = set()
        self._announced: dict[NodeId, Announced] = {}
        self._own = self._announcement()
        self._configuration: object = None  # At the last look.
        self._seen: object = None  # What `_due` was computed from.
        self._due: Logged | None = None
        self._led_s: float | None = None  # Since when a leader could have logged it.
        self._proposed = (0, 0)  # Term and number.
        self._failure = self._machine.code.tried_by  # The last failed upgrade that is in a flush.
        self._is_scheduled = False
        self._machine.dispatch.explain = self._explain

    def start(self, jobs: Jobs) -> None:
        if not self._replica.applied_index:
            self._replica.level_wait.begin()  # Writes before that level would have no fingerprint.
        jobs.every(LOOK_S, self.look, at_once=True)

    def link_up(self, peer: NodeId) -> None:
        self._connected.add(peer)
        self._send_to(peer, encode(self._own))

    def link_down(self, peer: NodeId) -> None:
        self._connected.discard(peer)
        self._announced.pop(peer, None)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the code of a peer. An empty message asks for that of this node."""
        if data:
            self._announced[sender] = decoded(decode_announced, data)
            self._look_at_known()
        else:
            self._send_to(sender, encode(self._own))

    def changed(self) -> None:
        """Note that entries were applied. This is called in a turn."""
        has_other_members = self._replica.membership.newest is not self._configuration
        if not self._is_scheduled and (
            self._due is not None or has_other_members or not self._machine.code.number
        ):
            self._is_scheduled = True
            self._call_soon(self._look_at_known)

    def is_settled(self, peers: int) -> bool:
        """Tell whether so many peers are connected, and no entry is due. Tests wait for that."""
        self._look_at_known()
        return len(self._announced) >= peers and self._due is None and not self._replica.level_wait.active

    def look(self) -> None:
        """Tell and ask what is missing. A node drops the messages of one that is no member to it."""
        for peer in sorted(self._connected - self._announced.keys()):
            self._send_to(peer, b"")
        self._look_at_known()

    def _look_at_known(self) -> None:
        """Propose the entry that is due, or wait for it."""
        self._is_scheduled = False
        if self._own.state_version != self._machine.code.version:
            self._own = self._announcement()
            for peer in sorted(self._connected):
                self._send_to(peer, encode(self._own))
        replica, self._configuration = self._replica, self._replica.membership.newest
        replica.snapshots.give_to_new_members(self._machine.can_snapshot)
        members, logged = self._members(), self._machine.code
        if logged.tried_by and logged.tried_by != self._failure:  # Corrected code must not replay it.
            self._failure = logged.tried_by
            self._node.driver.wake()
            replica.snapshots.want_flush(compact_all=False)
        seen = logged, members, self._voters(), not replica.snapshots.state_is_wrong
        if seen != self._seen:
            due = next_code(*seen[:3]) if seen[3] else None
            self._led_s = self._led_s if due == self._due else None
            self._seen, self._due = seen, due
        leader = replica.leader if replica.compat.level >= LIVE_LEVEL_MIN else NOBODY  # It raises that first.
        if leader == NOBODY:
            self._led_s = None
        elif self._led_s is None:
            self._led_s = self._clock_s()
        is_late = self._led_s is not None and self._clock_s() - self._led_s > WAIT_S_MAX
        awaits = self._due is not None and not is_late
        if awaits != replica.awaits_code:
            self._node.driver.wake()
            replica.awaits_code = awaits
        if self._due is not None and leader == self._node.node_id:
            self._propose(self._due)

    def _propose(self, due: Logged) -> None:
        own = self._own
        if due.number == 1 and due.first_version != own.state_version and not 0 < own.fresh == due.fresh:
            self._hand_over(due.first_version)
        elif self._proposed != (self._replica.term, due.number):
            self._node.driver.wake()
            if self._replica.propose_code(encode(due)):
                self._proposed = self._replica.term, due.number

    def _hand_over(self, version: int) -> None:
        """Let a founder of the first version log it, because the others give up their states at that entry.

        If it lagged, it might need a snapshot, which none of them could send.
        """
        known = self._announced
        to = next(each for each in self._voters() if each in known and known[each].state_version == version)
        with contextlib.suppress(NotLeader, TransferRefused):
            self._node.transfer_leadership(to, _NoCaller())

    def _announcement(self) -> Announced:
        dispatch, life = self._machine.dispatch, self._replica.identity.nonce
        state_version, fresh = self._machine.code.version, 0
        if not self._machine.code.number and self._machine.snapshot_bytes <= FRESH_BYTES_MAX:
            with contextlib.suppress(SnapshotFailed):
                fresh = checksum_of(self._machine.pieces())
        return Announced(
            self._version, dispatch.names, dispatch.results, state_version, fresh, life, self._upgrades
        )

    def _members(self) -> dict[NodeId, Announced | None]:
        configuration = self._replica.membership.newest
        known = {**self._announced, self._node.node_id: self._own}
        return {each: known.get(each) for each in sorted(configuration.ids())} if configuration else {}

    def _voters(self) -> tuple[NodeId, ...]:
        configuration = self._replica.membership.newest
        return configuration.voters() if configuration else ()

    def _explain(self, name: str, called: str) -> tuple[str, str]:
        members = self._members()
        for node_id, code in members.items():
            if code is not None and code.names.get(name) != called:
                return NOT_UPGRADED, f": node {node_id} has other code. Start all members with the new code"
        for node_id in [node_id for node_id, code in members.items() if code is None]:
            if node_id in self._connected:
                return NOT_YET, f": node {node_id} has not announced its code yet"
            return NOT_YET, f": node {node_id} is not connected. Start it, or remove it with set_members"
        return NOT_YET, ""


def _sources_of_upgrades(kind: type) -> Iterator[bytes]:
    """Yield the source of each upgrade that has one. Bytecode would differ between releases of Python."""
    for name in sorted(marked(kind, UPGRADE)):
        with contextlib.suppress(OSError, TypeError):
            yield inspect.getsource(getattr(kind, name)).encode()
