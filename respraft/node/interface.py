"""What the driver needs from its surroundings: an event loop, a log writer, links, snapshots and clocks.

`node.py` gives the driver the real ones. The simulator gives it simulated ones with the same contracts.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar, Protocol

from respraft.raft.message import Index, InstallSnapshot, NodeId
from respraft.raft.ready import LogWrite
from respraft.replica.answer import Answer
from respraft.replica.state_machine import Effect
from respraft.replica.status import ReplicaMessage


class EventLoop(Protocol):
    """Runs callbacks, one at a time. The event loops of asyncio have these methods."""

    def call_soon(self, callback: Callable[[], None], /) -> object:
        """Run `callback` at the end of this pass of the loop, after the input of the pass."""
        ...

    def call_later(self, delay: float, callback: Callable[[], None], /) -> object:
        """Run `callback` at least `delay` seconds from now, on the monotonic clock."""
        ...


class LogWriter(Protocol):
    """Makes log writes durable.

    A write that fails ends the process before anything else happens. After a failed fsync nobody knows what
    is on disk, so no write is tried again.
    """

    def start(self, written: Callable[[int, float], None]) -> None:
        """Get ready to write.

        Args:
            written: Called on the loop with the number and the duration (in seconds) of each write for which
                `begin` has returned None, once the write is durable.
        """
        ...

    def begin(self, write: LogWrite) -> float | None:
        """Start a write, and finish it if that is quick. No other write is in progress.

        Returns:
            The duration in seconds if the write is durable already; None if it is in progress.
        """
        ...

    def stop(self) -> None:
        """Wait for the write in progress. May be called without `start`."""
        ...


class StatesOwner(Protocol):
    """The driver, as `States` sees it. All calls are made on the loop."""

    def flushed(self) -> None:
        """The flush of the state is complete."""
        ...

    def snapshot_begun(self, peer: NodeId, index: Index) -> None:
        """A transfer to `peer` begins. The snapshot holds all entries up to `index`, or more."""
        ...

    def snapshot_ended(self, peer: NodeId) -> None:
        """The transfer to `peer` has ended, successfully or not."""
        ...

    def install_snapshot(self, install: InstallSnapshot) -> bool:
        """Install a snapshot that has arrived from a peer and was opened.

        Returns:
            False if this node does not need the snapshot; its files can be removed. Otherwise
            `States.installed` follows, unless the process ends first or a newer snapshot replaces this one.
        """
        ...


class States(Protocol):
    """Flushes the state, sends snapshots to peers and receives snapshots, all without blocking the loop."""

    def start(self, owner: StatesOwner) -> None:
        """Get ready. `owner` is told what was completed and what has arrived."""
        ...

    def flush(self, flush: Callable[[], None]) -> None:
        """Call `flush` on another thread, then `StatesOwner.flushed`. No other flush is in progress.

        A flush that fails ends the process, like a failed log write.
        """
        ...

    def send(self, peer: NodeId) -> None:
        """Send a snapshot of this node's state to `peer`.

        `StatesOwner.snapshot_begun` is called before the snapshot is taken. `StatesOwner.snapshot_ended` is
        always called at the end. After a failure it is called with a delay, as the driver may retry at once.
        """
        ...

    def installed(self, install: InstallSnapshot) -> None:
        """`install` is this node's state now. The previous state can be removed."""
        ...

    def stop(self) -> None:
        """Start nothing new. May be called without `start`."""
        ...


class Links(Protocol):
    """The connections to the peers. A message that cannot be sent is dropped.

    `Replica.link_up` reports a new connection, and then the replica sends again what may be lost.
    """

    def send(self, to: NodeId, message: ReplicaMessage) -> object:
        """Queue a message for the next `flush`."""
        ...

    def set_peers(self, peers: Mapping[NodeId, str]) -> None:
        """Connect to exactly these nodes, at these addresses. Called when the membership has changed."""
        ...

    def flush(self) -> None:
        """Send the queued messages, with one write per connection."""
        ...


class Clocks(Protocol):
    """The monotonic clock and the wall clock."""

    def monotonic_s(self) -> float:
        """Seconds that never decrease."""
        ...

    def wall_ns(self) -> int:
        """Unix time in nanoseconds. It may jump."""
        ...


class SystemClocks(Clocks):
    """The clocks of the operating system. Unlike the clock of uvloop, they advance during a turn."""

    monotonic_s = staticmethod(time.monotonic)
    wall_ns = staticmethod(time.time_ns)


class NodeClient(Protocol):
    """Gives commands to a node and gets the answers. It waits for one bundle of commands at a time."""

    def answer(self, answer: Answer) -> None:
        """Take the replies to the bundle, or its refusal."""
        ...

    def abort(self) -> None:
        """Close the client: `answer` has raised an exception. The node continues."""
        ...


class BusReceiver:
    """Receives the bus messages of other nodes (`runtime/bus.py`)."""

    topic: ClassVar[bytes] = b""
    """One byte. Other releases send it too, so it never changes, and is never used for something else."""

    def link_up(self, peer: NodeId) -> None:
        """Bus messages can be sent to `peer` now."""

    def link_down(self, peer: NodeId) -> None:
        """The link has ended. Bus messages may be lost."""

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take a bus message. Raises ValueError if it is malformed."""


class EffectReceiver(Protocol):
    """Gets the effects: what applied commands tell the outside world."""

    def on_effects(self, effects: Sequence[Effect]) -> None:
        """Take the effects of one turn, in log order. The answers of the turn were delivered before."""
        ...

    def on_effects_missed(self) -> None:
        """Note that effects are missing, so any key may have changed: a snapshot was installed."""
        ...
