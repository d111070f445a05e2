"""The simulator with a recorder: each step of each core is checked against the model."""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from respraft.raft.membership import ChangeRefused
from respraft.raft.message import HardState, Message, NodeId
from respraft.raft.ready import AlreadyStarted, LogWrite, NotLeader, Ready, TransferRefused
from respraft.raft.violations import Violation
from respraft.replica.status import ReplicaMessage
from tests.conformance.recorder import Recorder, Step
from tests.simulation.node import SimulatedNode, WatchedCore
from tests.simulation.simulation import Simulation

CALLS: Final = (
    "tick",
    "step",
    "propose",
    "persisted",
    "peer_unreachable",
    "install_snapshot",
    "snapshot_ended",
    "peer_gone",
    "campaign",
    "transfer_leadership",
    "bootstrap",
    "change_membership",
    "retire",
    "compact_to",
    "take_ready",
    "take_messages",
)
"""The calls that may change the state of a core, or make messages."""
REFUSALS: Final = (Violation, NotLeader, TransferRefused, AlreadyStarted, ChangeRefused)


class RecordedCore(WatchedCore):
    """A core that reports each call after it has ended."""

    recorder: Recorder | None = None  # Set when the node has booted.
    name: NodeId
    made: list[tuple[NodeId, Message]]
    check_commit: Callable[[], None] | None = None  # Set in a step with a higher commit index.

    def send(self, to: NodeId, message: Message) -> None:
        super().send(to, message)
        if self.recorder is not None:
            self.made.append((to, message))

    def send_durable(self, to: NodeId, message: Message) -> None:
        super().send_durable(to, message)
        if self.recorder is not None:
            self.made.append((to, message))

    def read_index(self, token: object) -> None:
        super().read_index(token)
        if self.recorder is not None:
            self.recorder.reads(self.name, token)

    def report(self, call: str, argument: object, ready: Ready | None) -> None:
        """Let the recorder explain a call that has ended."""
        if self.recorder is not None:
            made, self.made = self.made, []
            self.recorder.stepped(self.name, self, Step(call, argument, made, ready))
        if self.check_commit is not None:
            check, self.check_commit = self.check_commit, None
            check()


def _recorded(call: str) -> Callable[..., Any]:
    def recorded(self: RecordedCore, *arguments: Any, **options: Any) -> Any:
        argument = arguments[0] if arguments else None
        try:
            result = getattr(super(RecordedCore, self), call)(*arguments, **options)
        except REFUSALS:
            self.report(call, None, None)  # The call must not have changed anything.
            raise
        self.report(call, argument, result if isinstance(result, Ready) else None)
        return result

    return recorded


for _call in CALLS:
    setattr(RecordedCore, _call, _recorded(_call))


class RecordedSimulation(Simulation):
    """A run in which each step is compared with the model."""

    core_type = RecordedCore

    def __init__(self, seed: int, **options: Any) -> None:
        self.recorder = Recorder()
        super().__init__(seed, **options)

    def booted(self, node: SimulatedNode, hard_state: HardState) -> None:
        """A life has begun."""
        core = node.core
        assert isinstance(core, RecordedCore)
        self.recorder.booted(node.id, core)
        core.name, core.made, core.recorder = node.id, [], self.recorder
        super().booted(node, hard_state)

    def committed(self, node: SimulatedNode) -> None:
        """A core has a higher commit index. The recorder looks first, because it names the broken rule."""
        assert isinstance(node.core, RecordedCore)
        node.core.check_commit = partial(super().committed, node)

    def wiped(self, node: SimulatedNode) -> None:
        """A node is about to lose its disk."""
        self.recorder.lost(node.id)
        super().wiped(node)

    def durable(self, node: SimulatedNode, write: LogWrite) -> None:
        """A log write is durable."""
        self.recorder.durable(node.id, write)
        super().durable(node, write)

    def send(self, node: SimulatedNode, to: NodeId, message: ReplicaMessage) -> None:
        """A message leaves a node."""
        self.recorder.leaves(node.id, node.core, to, message)
        super().send(node, to, message)
