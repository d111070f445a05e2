"""Transfers of snapshots on loopback, with lost connections, full disks and invalid messages."""

import asyncio
import contextlib
import random
import threading
from collections.abc import AsyncIterator, Callable
from zlib import crc32

import pytest

from respraft.peer import snapshot_network
from respraft.peer.codec import MESSAGE, SNAPSHOT, encode_frame
from respraft.peer.handshake import FOR_SNAPSHOT, Dialing
from respraft.peer.network import PeerNetwork
from respraft.peer.snapshot_link import SnapshotLink
from respraft.peer.snapshot_network import SnapshotFailed, SnapshotTarget
from respraft.peer.snapshot_transfer import (
    CODEC,
    Accept,
    Chunk,
    Decline,
    Done,
    Offer,
    SnapshotMessage,
)
from respraft.peer.task_link import LinkLost
from respraft.raft.message import NodeId
from tests.unit.peer.support import (
    PATIENCE_S,
    SECRET,
    AnyMessage,
    Nodes,
    heartbeat,
    introduction,
    peer_config,
    run_with_nodes,
)


class Source:
    """A snapshot in memory, to send."""

    def __init__(self, size: int = 3_000_000, seed: int = 1) -> None:
        rng = random.Random(seed)
        self.files = {"000009.sst": rng.randbytes(size), "CURRENT": b"MANIFEST-000005\n", "empty": b""}
        self.offer = Offer(1, seed, 3, 500, [(name, len(data)) for name, data in self.files.items()])
        self.read_bytes = 0
        self.before_read: Callable[[int], None] = lambda _: None

    def read(self, name: str, offset: int, size: int) -> bytes:
        assert threading.current_thread() is not threading.main_thread()
        self.before_read(self.read_bytes)
        self.read_bytes += size
        return self.files[name][offset : offset + size]


class Target(SnapshotTarget):
    """Stores a received snapshot in memory."""

    def __init__(self, owner: Receiver, offer: Offer) -> None:
        self.files = {name: bytearray() for name, _ in offer.files}
        self.files |= {name: bytearray(data) for name, data in owner.kept.items()}
        self.kept = {name: len(data) for name, data in owner.kept.items()}
        self.sealed = self.discarded = self.left = False
        self._owner = owner

    def read(self, name: str, offset: int, size: int) -> bytes:
        assert threading.current_thread() is not threading.main_thread()
        if self._owner.is_unreadable:
            raise OSError(5, "Input/output error")
        return bytes(self.files[name][offset : offset + size])

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        assert threading.current_thread() is not threading.main_thread()
        assert offset == len(self.files[name]) or name in self.kept
        self._owner.before_write(sum(map(len, self.files.values())))
        self.files[name][offset : offset + len(data)] = data

    def seal(self) -> None:
        self.sealed = True

    def leave(self) -> None:
        self.left = True

    def discard(self) -> None:
        self.discarded = True


class Receiver:
    """The owner of a network that receives snapshots."""

    def __init__(self) -> None:
        self.unwanted: str | None = None
        self.no_room: str | None = None
        self.kept: dict[str, bytes] = {}
        self.is_unreadable = False
        self.targets: list[Target] = []
        self.arrived: list[tuple[NodeId, Offer, SnapshotTarget]] = []
        self.before_write: Callable[[int], None] = lambda _: None

    def snapshot_unwanted(self, peer: NodeId, offer: Offer) -> str | None:
        return self.unwanted

    def snapshot_target(self, offer: Offer) -> SnapshotTarget:
        if self.no_room:
            raise OSError(28, self.no_room)
        assert all(each.left or each.discarded or each.sealed for each in self.targets), "one at a time"
        self.targets.append(Target(self, offer))
        return self.targets[-1]

    def snapshot_arrived(self, peer: NodeId, offer: Offer, target: SnapshotTarget) -> None:
        self.arrived.append((peer, offer, target))


async def two(nodes: Nodes, monkeypatch: pytest.MonkeyPatch) -> tuple[PeerNetwork[AnyMessage], Receiver]:
    """Start node 1, the sender, and node 2, the receiver."""
    monkeypatch.setattr(snapshot_network, "RETRY_S", 0.01)
    receiver = Receiver()
    first, _ = await nodes.start(1, snapshots=Receiver())
    await nodes.start(2, snapshots=receiver)
    await nodes.connect_all()
    return first, receiver


def assert_arrived(receiver: Receiver, source: Source) -> None:
    ((peer, offer, target),) = receiver.arrived
    assert (peer, offer) == (1, source.offer)
    assert isinstance(target, Target)
    assert target.files == source.files
    assert target.sealed and not target.discarded


def test_a_snapshot_is_transferred_while_messages_are_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source = Source()
        sending = asyncio.create_task(network.send_snapshot(2, source.offer, source.read))
        await asyncio.sleep(0)
        assert network.send(2, heartbeat(1))
        network.flush()
        await nodes.owners[2].until_messages(1)
        await sending
        assert_arrived(receiver, source)
        assert nodes.owners[1].kinds() == [("up", 2)], "the links are not affected"

    run_with_nodes(test)


def test_a_transfer_continues_after_a_lost_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source, loop, breaks = Source(), asyncio.get_running_loop(), [700_000, 1_700_000]

        def break_off(position: int) -> None:
            if breaks and position > breaks[0]:
                breaks.pop(0)
                snapshots = nodes.networks[2]._snapshots
                assert snapshots is not None
                (link,) = snapshots._links
                loop.call_soon_threadsafe(link.end, "broken by the test")

        receiver.before_write = break_off
        await network.send_snapshot(2, source.offer, source.read)
        assert_arrived(receiver, source)
        assert breaks == []
        assert len(receiver.targets) == 1, "the transfer was continued; `Target.write` checks the position"

    run_with_nodes(test)


def test_a_new_snapshot_replaces_an_incomplete_one(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        half, whole = Source(seed=1), Source(seed=2)
        reached = asyncio.Event()
        loop = asyncio.get_running_loop()

        def stop(size: int) -> None:
            if size > 1_000_000:
                loop.call_soon_threadsafe(reached.set)

        half.before_read = stop
        sending = asyncio.create_task(network.send_snapshot(2, half.offer, half.read))
        await reached.wait()
        sending.cancel()
        await asyncio.wait([sending])
        while receiver.arrived == []:
            # Node 2 declines until it has detected the end of the first transfer.
            with contextlib.suppress(SnapshotFailed):
                await network.send_snapshot(2, whole.offer, whole.read)
        assert_arrived(receiver, whole)
        assert receiver.targets[0].left

    run_with_nodes(test)


@pytest.mark.parametrize(("is_unreadable", "sent"), [(False, 1_000_016), (True, 3_000_016)])
def test_kept_bytes_are_sent_only_if_they_cannot_be_read(
    is_unreadable: bool, sent: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source, told = Source(), []
        receiver.kept = {"000009.sst": source.files["000009.sst"][:2_000_000]}
        receiver.is_unreadable = is_unreadable
        await network.send_snapshot(2, source.offer, source.read, lambda _, count: told.append(count))
        assert_arrived(receiver, source)
        assert told[-1] == sent

    run_with_nodes(test)


def test_the_files_go_to_the_owner_if_the_sender_does_not_return(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        _, receiver = await two(nodes, monkeypatch)
        monkeypatch.setattr(snapshot_network, "RESUME_S", 0.0)
        link = await dialled(nodes)
        link.write(OFFER)
        assert isinstance(await link.next(PATIENCE_S), Accept)
        link.end("broken by the test")
        while not receiver.targets[0].left:
            await asyncio.to_thread(lambda: None)
        assert not receiver.targets[0].discarded

    run_with_nodes(test)


def test_the_sender_learns_why_a_snapshot_is_declined(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source = Source()
        receiver.unwanted = "node 2 has all that"
        with pytest.raises(SnapshotFailed, match="node 2 has all that"):
            await network.send_snapshot(2, source.offer, source.read)
        receiver.unwanted, receiver.no_room = None, "No space left on device"
        with pytest.raises(SnapshotFailed, match="No space left on device"):
            await network.send_snapshot(2, source.offer, source.read)
        assert receiver.targets == []

    run_with_nodes(test)


def test_a_full_disk_ends_only_the_transfer(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source = Source()

        def fill_up(position: int) -> None:
            if position > 1_000_000:
                raise OSError(28, "No space left on device")

        receiver.before_write = fill_up
        with pytest.raises(SnapshotFailed, match="node 2 cannot write .* No space left on device"):
            await network.send_snapshot(2, source.offer, source.read)
        await until_discarded(receiver.targets[0])
        assert "No space left on device. The node continues with its current state" in caplog.text
        receiver.before_write = lambda _: None
        await network.send_snapshot(2, source.offer, source.read)
        assert_arrived(receiver, source)

    run_with_nodes(test)


def test_a_file_that_cannot_be_read_ends_the_transfer(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source = Source()

        def fail(_: int) -> None:
            raise OSError(5, "Input/output error")

        source.before_read = fail
        with pytest.raises(SnapshotFailed, match=r"reading 000009.sst failed.*Input/output error"):
            await network.send_snapshot(2, source.offer, source.read)
        assert receiver.arrived == []

    run_with_nodes(test)


def test_a_transfer_to_a_peer_that_cannot_be_reached_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, _ = await two(nodes, monkeypatch)
        monkeypatch.setattr(snapshot_network, "FRUITLESS_MAX", 3)
        source = Source()
        with pytest.raises(SnapshotFailed, match="no address of node 9"):
            await network.send_snapshot(9, source.offer, source.read)
        await nodes.stop(2)
        with pytest.raises(SnapshotFailed, match="refused|Connect"):
            await network.send_snapshot(2, source.offer, source.read)

    run_with_nodes(test)


def test_a_refused_node_cannot_send_a_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        nodes.owners[2].refusals[1] = "node 1 is not welcome"
        source = Source()
        with pytest.raises(SnapshotFailed, match="node 1 is not welcome"):
            await network.send_snapshot(2, source.offer, source.read)
        assert receiver.targets == []

    run_with_nodes(test)


OFFER = Offer(1, 7, 3, 5, [("a", 10)])


@pytest.mark.parametrize(
    "data",
    [
        encode_frame(SNAPSHOT, CODEC.encode(Done(1))),
        encode_frame(SNAPSHOT, CODEC.encode(Offer(1, 7, 3, 5, [("../a", 10)]))),
        encode_frame(SNAPSHOT, CODEC.encode(Offer(3, 7, 3, 5, [("a", 10)]))),
        encode_frame(SNAPSHOT, CODEC.encode(OFFER)) + encode_frame(SNAPSHOT, CODEC.encode(OFFER)),
        encode_frame(SNAPSHOT, CODEC.encode(OFFER))
        + encode_frame(SNAPSHOT, CODEC.encode(Chunk(1, 0, crc32(b"x") + 1, b"x"))),
        encode_frame(SNAPSHOT, CODEC.encode(OFFER))
        + encode_frame(SNAPSHOT, CODEC.encode(Chunk(1, 0, crc32(b"x" * 11), b"x" * 11))),
        encode_frame(SNAPSHOT, CODEC.encode(Decline(1, "x"))),
        encode_frame(SNAPSHOT, b"nonsense"),
        encode_frame(MESSAGE, b"nonsense"),
        b"\xff" * 100,
    ],
)
def test_a_peer_that_breaks_the_protocol_loses_its_connection(
    data: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        link = await dialled(nodes)
        assert link._transport is not None
        link._transport.write(data)
        answers = [answer async for answer in all_messages(link)]
        assert all(isinstance(answer, Accept) for answer in answers)
        assert receiver.arrived == []
        source = Source()
        await network.send_snapshot(2, source.offer, source.read)
        assert_arrived(receiver, source)

    run_with_nodes(test)


async def all_messages(link: SnapshotLink) -> AsyncIterator[SnapshotMessage]:
    """All messages until the connection ends."""
    with contextlib.suppress(LinkLost):
        while True:
            yield await link.next(PATIENCE_S)


async def until_discarded(target: Target) -> None:
    """Wait until a thread has removed the files."""
    while not target.discarded:
        await asyncio.to_thread(lambda: None)


async def dialled(nodes: Nodes) -> SnapshotLink:
    """A connection from node 1 to node 2, on which the test sends invalid messages."""
    handshake = Dialing(
        own=introduction(1), to=2, check=lambda _: None, nonce=bytes(32), secret=SECRET, purpose=FOR_SNAPSHOT
    )
    link = SnapshotLink(handshake=handshake, config=peer_config())
    await asyncio.get_running_loop().create_connection(lambda: link, "127.0.0.1", nodes.networks[2].port)
    while link.peer is None:
        assert await link.wait(PATIENCE_S)
    return link


@pytest.mark.parametrize("optional", [True, False])
@pytest.mark.parametrize("has_secret", [1, 2], ids=["sender", "receiver"])
def test_a_node_without_the_secret_takes_part_only_while_it_is_optional(
    has_secret: int, optional: bool
) -> None:
    async def whole(nodes: Nodes) -> None:
        receiver, source = Receiver(), Source(1000)
        for node_id in (1, 2):
            secret = SECRET if node_id == has_secret else None
            await nodes.start(node_id, secret=secret, secret_optional=optional, snapshots=receiver)
        nodes.networks[1].set_peers(nodes.addresses())
        with contextlib.nullcontext() if optional else pytest.raises(SnapshotFailed, match="secret"):
            await nodes.networks[1].send_snapshot(2, source.offer, source.read)
        assert len(receiver.arrived) == optional

    run_with_nodes(whole)


def test_a_snapshot_may_have_more_files_than_a_frame_can_name(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(nodes: Nodes) -> None:
        network, receiver = await two(nodes, monkeypatch)
        source = Source(1000)
        source.files |= {f"{number:06}.blob": b"" for number in range(100_000)}
        source.offer = Offer(1, 1, 3, 500, [(name, len(data)) for name, data in source.files.items()])
        await network.send_snapshot(2, source.offer, source.read)
        assert_arrived(receiver, source)

    run_with_nodes(test)
