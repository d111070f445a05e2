"""Notices that nodes have different states, with the server's checks (`services/integrity/`).

* **Each write** adds to the fingerprint. A node that the majority contradicts copies the leader's state.
* **The whole state** is hashed every `storage.compare_interval_s`, and after a node has restarted. Only nodes
  with the same code compare. A program without typed methods or a version may keep values in its attributes
  that belong to one node. So there, a difference in the hash only warns.

This detects and does not prevent: until then, the callers of a wrong node get wrong results.
"""

import asyncio
import contextlib
import logging
import math
import time
import zlib
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from typing import Final

import msgspec

from respraft.bootstrap.members import voters_of
from respraft.compat import LIVE_LEVEL_MIN
from respraft.library.adapter import NotDeterministic, UserMachine
from respraft.library.attributes import decode_state
from respraft.library.canonical import digests_of_state
from respraft.library.declarations import is_declared
from respraft.library.errors import ChangeRefused, SnapshotFailed
from respraft.library.machine import Machine
from respraft.library.records import layouts_beside
from respraft.node.node import ConsensusNode
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.runtime.bus import Send
from respraft.runtime.jobs import Jobs
from respraft.services.integrity.consistency_check import CHECK_S, ConsistencyCheck
from respraft.status.node_status import NodeStatus
from respraft.status.node_view import NodeView
from respraft.version import VERSION

HASHED_BYTES_MAX: Final = 4 << 20
"""A state with a larger snapshot is not hashed, because all nodes would pause at the same entry."""

ALARMS_MAX: Final = 3
ALARMS_S: Final = 3600.0
"""A node that is found wrong so often within this time stops: another copy would not help."""

ASK_S: Final = 60.0
"""How often a node without fingerprints asks for a comparison, which begins a series of them."""

LOOK_S: Final = 0.02

COMPARE: Final = b"\xc1"
"""A bus message that asks the leader for a comparison. It is no MessagePack."""

MANUAL: Final = '"When nodes differ" in docs/library.md'

_log: Final = logging.getLogger("respraft.machine")


def digests_of(machine: UserMachine, *, is_strict: bool = False) -> dict[str, bytes]:
    """Return a digest for each attribute of the present state, or else the user's own snapshot."""
    snapshot = b"".join(machine.pieces())
    if not machine.has_default_snapshot:
        return {"the snapshot": snapshot}
    return _digests_in(snapshot, machine.kind, machine.foreign_names(), is_strict)


def _digests_in(
    snapshot: bytes, kind: type[Machine], foreign: frozenset[str], is_strict: bool = False
) -> dict[str, bytes]:
    state = decode_state(kind, snapshot)
    return digests_of_state(
        {name: each for name, each in state.items() if name not in foreign}, kind, is_strict=is_strict
    )


class StateCheck(ConsistencyCheck):
    cause = f"The state machine may not be deterministic: see {MANUAL}"
    manual = MANUAL

    def __init__(self, node: ConsensusNode[UserMachine], *, send: Send) -> None:
        self._machine = machine = node.machine
        super().__init__(node, send=send, scan=self._rows)
        self._heals = is_declared(machine.kind)
        self._snapshot = b""
        self._alarms_s: deque[float] = deque(maxlen=ALARMS_MAX)
        self._asked_s = -math.inf
        # The last snapshot of another node after which this one has asked. -1: it has restarted.
        self._asked_at = -1 if machine.code.number else 0
        self._was_outvoted: Index = 0
        machine.give_up = super().replace_state

    @property
    def differs(self) -> bool:
        is_outvoted = 0 < self._judged <= self._was_outvoted
        return self.undecided or is_outvoted or self._node.replica.snapshots.state_is_wrong

    def start(self, jobs: Jobs) -> None:
        super().start(jobs)
        jobs.every(CHECK_S, self._ask_if_due)

    def in_status(self, status: NodeStatus) -> NodeStatus:
        return super().in_status(status) if self._heals else status

    def in_view(self, view: NodeView) -> NodeView:
        """The findings count differences for the whole process, which may have several clusters."""
        return view

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        if data == COMPARE:
            self._propose()
        else:
            super().on_bus_message(sender, data)

    def replace_state(self) -> None:
        if not self._node.replica.snapshots.state_is_wrong:
            self._alarms_s.append(time.monotonic())
            _log.error("this node gives up its state. %s", self.cause)
        super().replace_state()
        if len(self._alarms_s) == ALARMS_MAX and self._alarms_s[-1] - self._alarms_s[0] < ALARMS_S:
            text = f"this node has differed from the majority {ALARMS_MAX} times within an hour. {self.cause}"
            self._node.fail(NotDeterministic(text))

    async def discard(self, timeout_s: float) -> None:
        """Copy the leader's state. Keep this one if that fails, or all nodes might have given theirs up."""
        node, replica = self._node, self._node.replica
        await node.hand_over()
        if replica.leader in (NOBODY, node.node_id):
            raise ChangeRefused("no other node leads, so there is no state to copy. Nothing was changed")
        was_wrong, until_s = replica.snapshots.state_is_wrong, time.monotonic() + timeout_s
        self._give_up_state()
        try:
            while replica.snapshots.state_is_wrong and node.failure is None:
                if time.monotonic() > until_s or (replica.leader == node.node_id and not was_wrong):
                    raise ChangeRefused("no other leader has sent its state in time. Nothing was changed")
                await asyncio.sleep(LOOK_S)
        finally:
            if not was_wrong and replica.snapshots.state_is_wrong:
                node.driver.wake()
                replica.snapshots.keep_state()

    def _version_of_rows(self) -> str:
        machine = self._machine
        code = (
            machine.kind.__code_version__,
            sorted(machine.dispatch.names.items()),
            sorted(machine.fresh.names),
            layouts_beside(machine.kind),
        )
        return f"{VERSION} {msgspec.__version__} {zlib.crc32(repr(code).encode())}"

    def _ask_if_due(self) -> None:
        """Ask after a restart, which may bring other code, after a snapshot, and without fingerprints."""
        replica = self._node.replica
        if replica.leader == NOBODY or replica.snapshots.state_is_wrong or len(voters_of(self._node)) < 2:
            return
        installed, is_leader = replica.snapshots.installed_index, replica.leader == self._node.node_id
        has_news, self._asked_at = installed != self._asked_at, installed
        lacks = replica.compat.level >= LIVE_LEVEL_MIN and not replica.fingerprints.since
        if has_news or (lacks and time.monotonic() - self._asked_s > ASK_S):
            self._asked_s = time.monotonic() if lacks else self._asked_s
            if is_leader:
                self._propose()
            else:
                self._send_to(replica.leader, COMPARE)

    def _propose(self) -> None:
        if self._node.config.storage.compare_interval_s:
            self._node.driver.wake()
            self._node.replica.snapshots.propose_comparison()

    def _compare(self, index: Index, low: bytes) -> None:
        machine, self._snapshot = self._machine, b""
        is_small = machine.snapshot_bytes <= HASHED_BYTES_MAX
        # Until the founders have agreed on their code, their states may be of different versions.
        is_agreed = machine.code.number or machine.kind.__code_version__ == 1
        if is_small and is_agreed and machine.has_default_snapshot and self._connected:
            with contextlib.suppress(SnapshotFailed):
                self._snapshot = b"".join(machine.pieces())
        if 0 < len(self._snapshot) <= HASHED_BYTES_MAX:
            super()._compare(index, low)
        else:  # The other nodes go without this node's digest.
            self._compared_s = self._loop.time()
        self._snapshot = b""

    def _rows(self, _low: bytes) -> Future[Iterator[tuple[bytes, bytes]]]:
        """Return a row for each attribute. The thread that reads them does the work."""
        snapshot, foreign = self._snapshot, self._machine.foreign_names()

        def rows() -> Iterator[tuple[bytes, bytes]]:
            digests = _digests_in(snapshot, self._machine.kind, foreign)
            yield from [(b"." + name.encode(), digest) for name, digest in digests.items()]

        found: Future[Iterator[tuple[bytes, bytes]]] = Future()
        found.set_result(rows())
        return found

    def _report_tie(self, index: Index) -> None:
        if self._heals:
            super()._report_tie(index)
        else:
            _log.warning("the nodes have different attributes after entry %d. %s", index, self.cause)

    def _report(self, node_id: NodeId, index: Index) -> None:
        if self._heals:
            super()._report(node_id, index)
        elif node_id != NOBODY:
            self._was_outvoted = index if node_id == self._node.node_id else self._was_outvoted
            _log.warning(
                "node %d has other attributes than the majority after entry %d. %s",
                node_id,
                index,
                self.cause,
            )
