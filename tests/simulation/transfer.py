"""Transfers of snapshots between simulated nodes. The sender and the receiver are production code.

Chunks and answers travel in order on a connection. Each message may break the connection. Then the sender
connects again and continues where the receiver stopped. If the receiver dies, or another node offers a
snapshot, the files stay for the next transfer. A restart may find them damaged. Connections, retries and
timeouts are simulated here, because production uses asyncio for them (`peer/snapshot_network.py`).
"""

import math
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from respraft.node.transfers import Interrupted
from respraft.peer.codec import PeerProtocolError
from respraft.peer.snapshot_network import FRUITLESS_MAX
from respraft.peer.snapshot_transfer import (
    BLOCKS_AHEAD,
    Block,
    Chunk,
    Decline,
    Done,
    FileSize,
    Offer,
    Read,
    SnapshotMessage,
    SnapshotReceiver,
    SnapshotSender,
    Write,
    digest_of,
    worth_keeping,
)
from respraft.raft.message import NodeId
from respraft.raft.ready import Role

if TYPE_CHECKING:
    from tests.simulation.node import SimulatedNode

PUMP_US: Final = 100
"""Shortest time between two looks for data to send."""

LOOK_US: Final = 20_000
"""How often a sender checks its connection, and how long it waits before it connects again."""

CHUNKS_MAX: Final = 12
"""Approximate number of chunks of a snapshot. More chunks give more opportunities for faults."""


def files_of(snapshot: bytes, pieces: int) -> dict[str, bytes]:
    """Return a snapshot as files. One of them is empty."""
    size = len(snapshot) // pieces + 1
    files = {f"{at // size:06}.sst": snapshot[at : at + size] for at in range(0, len(snapshot), size)}
    return {"EMPTY": b"", **files}


@dataclass
class PartialState:
    """The files of a snapshot that has not arrived completely. They are on disk, so they outlast a life."""

    offer: Offer
    files: dict[str, bytearray]


class Connection:
    """A connection between two lives, for one transfer."""

    def __init__(self, dialer: SimulatedNode, acceptor: SimulatedNode) -> None:
        self._ends = (dialer, acceptor)
        self._lives = (dialer.lives, acceptor.lives)
        self._last_us = {dialer.id: 0, acceptor.id: 0}
        self._broken = False

    @property
    def stands(self) -> bool:
        """Whether messages can still arrive."""
        lives = tuple(node.lives for node in self._ends)
        return not self._broken and lives == self._lives and all(node.up for node in self._ends)

    def end(self) -> None:
        """Break the connection."""
        self._broken = True

    def carry(self, to: SimulatedNode, deliver: Callable[[], None]) -> None:
        """Deliver something to one end, after everything that was sent to it earlier."""
        world = to.world
        delay_us = int(world.faults.delay_us * (0.5 + world.rng.random()))
        self._last_us[to.id] = max(self._last_us[to.id], world.schedule.now_us + delay_us)
        world.schedule.after(self._last_us[to.id] - world.schedule.now_us, lambda: self._arrive(to, deliver))

    def _arrive(self, to: SimulatedNode, deliver: Callable[[], None]) -> None:
        dialer, acceptor = self._ends
        if not self.stands:
            return
        broken = to.world.rng.random() < to.world.faults.broken_transfers
        if broken or to.world.reach(dialer, acceptor.id) is None:
            self.end()
            return
        to.give(lambda: deliver() if self.stands else None)


class Sending:
    """A snapshot that a node sends to a peer. It may take several connections."""

    def __init__(
        self,
        node: SimulatedNode,
        peer: NodeId,
        offer: Offer,
        files: dict[str, bytes],
        ended: Callable[[bool], None],
    ) -> None:
        """`ended` is called at the end, with True if the snapshot arrived."""
        world = node.world
        rate = 1e6 * offer.size / (1 + world.rng.random() ** 2 * world.faults.transfer_us)
        self._sender = SnapshotSender(
            offer,
            chunk_bytes=offer.size // world.rng.randint(1, CHUNKS_MAX) + 1,
            bytes_per_second=int(rate) + 1,
        )
        self._node = node
        self._life = node.lives
        self._peer = peer
        self._files = files
        self._ended: Callable[[bool], None] | None = ended
        self._fruitless = 0
        self._before = 0  # Position when the connection was opened.
        self._pumping = False

    def connect(self) -> None:
        """Start the transfer, or continue it on a new connection."""
        sender, node = self._sender, self._node
        self._before = sender.position
        receiver = node.world.reach(node, self._peer)
        if receiver is None:
            self._broke_off()
            return
        connection = Connection(node, receiver)
        offer = sender.start()
        arriving = receiver.states_thread.arriving
        connection.carry(
            receiver,
            lambda: arriving.offered(
                connection, offer, self._files, lambda message: self._answer(connection, message)
            ),
        )
        self._look(connection)

    def _answer(self, connection: Connection, message: SnapshotMessage) -> None:
        """Send an answer of the receiver."""
        connection.carry(self._node, lambda: self._took(connection, message))

    def _took(self, connection: Connection, message: SnapshotMessage) -> None:
        self._sender.on_message(message)  # A correct receiver sends only expected messages.
        if self._sender.declined is not None or self._sender.done:
            connection.end()
            self._end(self._sender.done)
        elif not self._pumping:
            self._pump(connection)

    def _pump(self, connection: Connection) -> None:
        """Send the data that may be sent now."""
        self._pumping = False
        receiver = self._node.world.reach(self._node, self._peer)
        if receiver is None:
            connection.end()
        if not connection.stands or receiver is None or self._ended is None:
            return
        want = self._sender.next_read(self._node.clock.monotonic_s())
        if isinstance(want, Read | Block):
            data = self._files[want.name][want.offset : want.offset + want.size]
            message: SnapshotMessage | None
            if isinstance(want, Read):
                message = self._garbled(self._sender.chunk(data))
            else:
                message = self._sender.compared(digest_of(data))
                self._node.world.resumes["blocks vouched for" if message else "blocks that differ"] += 1
            arriving = receiver.states_thread.arriving
            if message is not None:
                connection.carry(receiver, lambda: arriving.took(connection, message))
            want = 0.0
        if want < math.inf:
            self._pumping = True
            # A minimum is necessary: rounding could leave a wait of almost no time, again and again.
            self._later(max(want * 1e6, PUMP_US), lambda: self._pump(connection))

    def _garbled(self, chunk: Chunk) -> Chunk:
        rng = self._node.world.rng
        if rng.random() >= self._node.world.faults.garbled:
            return chunk
        data = bytearray(chunk.data)
        data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
        return replace(chunk, data=bytes(data))

    def _look(self, connection: Connection) -> None:
        if self._ended is not None:
            if self._node.world.faults.state_bytes and self._node.replica.snapshots.obstacle(self._peer):
                self._node.say(f"stops the snapshot for n{self._peer}")
                connection.end()
                self._end(False)
            elif connection.stands:
                self._later(LOOK_US, lambda: self._look(connection))
            else:
                self._pumping = False
                self._broke_off()

    def _broke_off(self) -> None:
        self._fruitless = self._fruitless + 1 if self._sender.position == self._before else 0
        if self._fruitless >= FRUITLESS_MAX:
            self._end(False)
        else:
            self._later(LOOK_US, self.connect)

    def _end(self, arrived: bool) -> None:
        ended, self._ended = self._ended, None
        if ended is not None:
            ended(arrived)

    def _later(self, most_us: float, action: Callable[[], None]) -> None:
        node = self._node
        delay_us = most_us * (0.5 + node.world.rng.random() / 2)
        node.world.schedule.after(
            delay_us, lambda: node.give(action) if node.lives == self._life and self._ended else None
        )


class _Reception:
    """A snapshot that is being received, over one or several connections."""

    def __init__(
        self,
        connection: Connection,
        receiver: SnapshotReceiver,
        files: dict[str, bytearray],
        source: dict[str, bytes],
    ) -> None:
        self.connection = connection
        self.answer: Callable[[SnapshotMessage], None]
        self.receiver = receiver
        self.chunks: deque[SnapshotMessage] = deque()
        self.files = files
        self.source = source  # Only for the check of the result.
        self.writing = False


class Arriving:
    """Receives the snapshots of one life, one at a time."""

    def __init__(self, node: SimulatedNode, arrived: Callable[[Offer, bytes], None]) -> None:
        """`arrived` is called with each snapshot that is complete and on disk."""
        self._node = node
        self._life = node.lives
        self._arrived = arrived
        self._reception: _Reception | None = None
        self._rng = random.Random(f"kept {node.world.seed} {node.id} {node.lives}")
        if node.partial is not None:
            self._damage(node.partial.files)
            self._review(node.partial, Interrupted(0, node.core.last_index + 1, node.clock.monotonic_s()))

    @property
    def index(self) -> int:
        """Of the snapshot that is incomplete; 0: there is none."""
        return self._reception.receiver.offer.index if self._reception else 0

    def offered(
        self,
        connection: Connection,
        offer: Offer,
        source: dict[str, bytes],
        answer: Callable[[SnapshotMessage], None],
    ) -> None:
        """A peer offers a snapshot of the files `source`. `answer` sends an answer."""
        known = self._reception
        if known is not None and known.receiver.continues(offer):
            self._node.say(f"continues the snapshot of n{offer.sender} at {known.receiver.position}")
            self._node.world.resumes["after a lost connection"] += 1
            known.connection.end()
            known.connection = connection
        elif refusal := self._refusal(offer):
            answer(Decline(self._node.id, refusal))
            return
        else:
            known = self._reception = self._begin(connection, offer, source)
        known.answer = answer
        known.chunks.clear()
        if not known.writing:  # Otherwise it answers after the write.
            answer(known.receiver.accept())
            self._send_digests(known)

    def took(self, connection: Connection, chunk: SnapshotMessage) -> None:
        """A Chunk or a Vouch has arrived."""
        known = self._reception
        if known is not None and known.connection is connection:
            known.chunks.append(chunk)
            self._write_next(known)

    def _begin(self, connection: Connection, offer: Offer, source: dict[str, bytes]) -> _Reception:
        node, before = self._node, self._node.partial
        left = before.files if before else {}
        kept = worth_keeping(offer, {name: len(data) for name, data in left.items()})
        files = {name: left[name] if name in kept else bytearray() for name, _ in offer.files}
        assert sum(map(len, files.values())) <= offer.size, f"n{node.id} keeps more than one snapshot"
        if before and kept:
            node.say(f"keeps {kept} for the snapshot of n{offer.sender}")
            node.world.resumes["after a restart"] += self._reception is None
            node.world.resumes["from another node"] += before.offer.sender != offer.sender
            node.world.resumes["with another snapshot"] += before.offer.snapshot != offer.snapshot
        node.partial = PartialState(offer, files)
        blocks = self._rng.choice((1, 4, 6, CHUNKS_MAX, 2 * BLOCKS_AHEAD))
        receiver = SnapshotReceiver(node.id, offer, kept, block_bytes=offer.size // blocks + 1)
        return _Reception(connection, receiver, files, source)

    def _damage(self, files: dict[str, bytearray]) -> None:
        """Change what an earlier life has left."""
        rng = self._rng
        for data in files.values():
            if data and rng.random() < 0.3:
                self._node.world.resumes["damaged files"] += 1
                at = rng.randrange(len(data))
                flipped = bytes([data[at] ^ 1 << rng.randrange(8)]) + data[at + 1 :]
                data[at:] = rng.choice((flipped, flipped, b"", bytes(len(data) - at), data[at:] + b"more"))

    def _review(self, partial: PartialState, left: Interrupted) -> None:
        """Do what `StateThread.review_interrupted` does, until a transfer takes the files."""
        node = self._node

        def look() -> None:
            if node.partial is not partial:
                return
            if left.why_over(node.replica.status(), node.clock.monotonic_s(), is_disk_short=False):
                node.world.resumes["given up"] += 1
                node.partial = None
            else:
                self._review(partial, left)

        self._later(LOOK_US, look)

    def _send_digests(self, known: _Reception) -> None:
        while block := known.receiver.next_block():
            data = known.files[block.name][block.offset : block.offset + block.size]
            known.answer(known.receiver.have(digest_of(bytes(data))))

    def _refusal(self, offer: Offer) -> str:
        """Return why an offer is declined, as in production.

        Unnecessary snapshots are declined only half of the time, so that the others arrive and must be
        rejected later.
        """
        node, known = self._node, self._reception
        if known is not None and known.connection.stands:
            return "it is receiving another state"
        if known is not None and known.writing:
            return "it is still writing"
        core, is_wrong = node.core, node.replica.snapshots.state_is_wrong
        if core.role is Role.LEADER or (offer.index <= core.commit_index and not is_wrong):
            return "it needs no snapshot" if node.world.rng.random() < 0.5 else ""
        return ""

    def _write_next(self, known: _Reception) -> None:
        if known.writing or not known.chunks:
            return
        try:
            write = known.receiver.on_message(known.chunks.popleft())
        except PeerProtocolError as error:
            self._node.say(f"breaks off a transfer: {error}")
            known.connection.end()
            known.chunks.clear()
            return
        known.writing = True
        connection = known.connection
        write_us = self._node.world.faults.write_us * self._node.world.rng.random()
        self._later(write_us, lambda: self._written(known, connection, write))

    def _written(self, known: _Reception, connection: Connection, write: Write) -> None:
        node = self._node
        content = known.files[write.name]
        assert len(content) >= write.offset, "the bytes are written in order"
        content[write.offset : write.offset + len(write.data)] = write.data
        known.writing = False
        node.storage_point(node.world.faults.opening_crashes / 3)
        ack = known.receiver.written()
        known.answer(ack if known.connection is connection else known.receiver.accept())
        if known.receiver.complete:
            node.storage_point()
            assert known.files == known.source, f"n{node.id} has other files than were sent"
            self._reception = node.partial = None
            known.answer(Done(node.id))
            self._arrived(known.receiver.offer, b"".join(known.files.values()))
        else:
            self._send_digests(known)
            self._write_next(known)

    def _later(self, delay_us: float, action: Callable[[], None]) -> None:
        node = self._node

        def act() -> None:
            if node.up and node.lives == self._life:
                node.guarded(action)

        node.world.schedule.after(delay_us, act)


def sizes_of(files: dict[str, bytes]) -> list[FileSize]:
    """Return the files' names and sizes for an offer."""
    return [(name, len(data)) for name, data in files.items()]
