"""The protocol for the transfer of a snapshot, without a network: order, progress, and checks."""

import itertools
import math
import random
from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from respraft.peer.codec import PeerProtocolError
from respraft.peer.snapshot_transfer import (
    BLOCK_BYTES,
    BLOCKS_AHEAD,
    CODEC,
    FILE_BYTES_MAX,
    FILES_MAX,
    WINDOW_BYTES,
    Accept,
    Ack,
    Block,
    Chunk,
    Decline,
    Done,
    FileSize,
    Have,
    Offer,
    Read,
    SnapshotReceiver,
    SnapshotSender,
    Vouch,
    check_offer,
    digest_of,
    worth_keeping,
)

CHUNK = 1000
CLOCK = itertools.count()


class Files:
    """Files in memory, to read from and to write to."""

    def __init__(self, contents: dict[str, bytes] | None = None) -> None:
        self.contents = {name: bytearray(data) for name, data in (contents or {}).items()}
        self.completed: list[str] = []

    def read(self, name: str, offset: int, size: int) -> bytes:
        return bytes(self.contents[name][offset : offset + size])

    def offer(self) -> Offer:
        return Offer(1, 77, 3, 500, [(name, len(data)) for name, data in self.contents.items()])


def some_files(seed: int = 0) -> Files:
    rng = random.Random(seed)
    sizes = {"CURRENT": 16, "000007.sst": 3500, "empty": 0, "000009.sst": 2000, "000011.sst": 1}
    return Files({name: rng.randbytes(size) for name, size in sizes.items()})


def new_sender(files: Files, *, rate: int = 1 << 40) -> SnapshotSender:
    return SnapshotSender(files.offer(), chunk_bytes=CHUNK, bytes_per_second=rate)


def transfer(
    source: Files, sender: SnapshotSender, target: Files, receiver: SnapshotReceiver, *, chunks: int = 1 << 30
) -> None:
    """Transfer up to `chunks` chunks on one connection. All messages are encoded and decoded."""
    sender.start()
    sender.on_message(CODEC.decode(CODEC.encode(receiver.accept())))
    for _ in range(chunks):
        while block := receiver.next_block():
            sender.on_message(CODEC.decode(CODEC.encode(receiver.have(digest_of(target.read(*block))))))
        message: Chunk | Vouch | None = None
        read = sender.next_read(float(next(CLOCK)))
        if isinstance(read, Block) and not (message := sender.compared(digest_of(source.read(*read)))):
            read = sender.next_read(float(next(CLOCK)))
        if isinstance(read, Read):
            message = sender.chunk(source.read(*read))
        if message is None:
            break
        write = receiver.on_message(CODEC.decode(CODEC.encode(message)))
        content = target.contents.setdefault(write.name, bytearray())
        assert write.offset <= len(content)
        content[write.offset : write.offset + len(write.data)] = write.data
        if write.last:
            target.completed.append(write.name)
        sender.on_message(receiver.written())
    if receiver.complete:
        sender.on_message(Done(2))


def test_all_files_arrive() -> None:
    source, target = some_files(), Files()
    sender, receiver = new_sender(source), SnapshotReceiver(2, source.offer())
    transfer(source, sender, target, receiver)
    assert sender.done and receiver.complete
    assert target.contents == {name: data for name, data in source.contents.items() if data}
    assert target.completed == ["CURRENT", "000007.sst", "000009.sst", "000011.sst"]


@pytest.mark.parametrize("chunks", [1, 2, 3])
def test_written_chunks_are_not_sent_again_after_a_lost_connection(chunks: int) -> None:
    """Each connection is lost after some chunks."""
    source, target = some_files(), Files()
    sender, receiver = new_sender(source), SnapshotReceiver(2, source.offer())
    connections = 0
    while not sender.done:
        transfer(source, sender, target, receiver, chunks=chunks)
        connections += 1
    assert connections >= 8 // chunks
    assert target.contents == {name: data for name, data in source.contents.items() if data}


def test_chunks_that_were_not_written_are_sent_again() -> None:
    source, target = some_files(), Files()
    sender, receiver = new_sender(source), SnapshotReceiver(2, source.offer())
    transfer(source, sender, target, receiver, chunks=2)
    for _ in range(2):  # These chunks are lost with the connection.
        read = sender.next_read(float(next(CLOCK)))
        assert isinstance(read, Read)
        sender.chunk(bytes(source.contents[read.name][read.offset : read.offset + read.size]))
    transfer(source, sender, target, receiver)
    assert sender.done
    assert target.contents["000007.sst"] == source.contents["000007.sst"]


def test_another_sender_of_the_same_snapshot_can_continue_the_transfer() -> None:
    source, target = some_files(), Files()
    receiver = SnapshotReceiver(2, source.offer())
    transfer(source, new_sender(source), target, receiver, chunks=3)
    again = new_sender(source)
    transfer(source, again, target, receiver)
    assert again.done


def test_at_most_the_window_is_sent_without_an_acknowledgement() -> None:
    source = Files({"a": bytes(3 * WINDOW_BYTES)})
    sender = SnapshotSender(source.offer(), chunk_bytes=WINDOW_BYTES // 4, bytes_per_second=1 << 40)
    assert sender.next_read(0.0) == math.inf, "the receiver has not accepted yet"
    sender.on_message(Accept(2, 0, 0))
    for moment in range(4):
        assert isinstance(sender.next_read(float(moment)), Read)
        sender.chunk(bytes(WINDOW_BYTES // 4))
    assert sender.next_read(9.0) == math.inf
    sender.on_message(Ack(2, WINDOW_BYTES // 4))
    assert isinstance(sender.next_read(9.0), Read)


def test_the_data_rate_is_not_exceeded_after_a_pause() -> None:
    source = Files({"a": bytes(100 * CHUNK)})
    sender = new_sender(source, rate=10 * CHUNK)
    sender.on_message(Accept(2, 0, 0))
    now, sent = 1000.0, 0
    while now < 1002.0:
        read = sender.next_read(now)
        if isinstance(read, Read):
            sender.chunk(bytes(read.size))
            sent += 1
        else:
            now += read
    assert 20 <= sent <= 22
    now += 50.0
    burst = 0
    while isinstance(read := sender.next_read(now), Read):
        sender.chunk(bytes(read.size))
        burst += 1
    assert burst <= 2


def test_a_receiver_may_decline_at_any_time() -> None:
    for accepted in (False, True):
        sender = new_sender(some_files())
        if accepted:
            sender.on_message(Accept(2, 0, 0))
        sender.on_message(Decline(2, "the disk is full\n\x1b[31m"))
        assert sender.declined == "the disk is full??[31m"


@pytest.mark.parametrize(
    "files",
    [
        [],
        [("../../etc/passwd", 1)],
        [("/etc/passwd", 1)],
        [("..", 1)],
        [(".hidden", 1)],
        [("", 1)],
        [("a/b", 1)],
        [("a\\b", 1)],
        [("a\0b", 1)],
        [("a\n", 1)],
        [("ä", 1)],
        [("a" * 65, 1)],
        [("a", 1), ("a", 1)],
        [("a", -1)],
        [("a", FILE_BYTES_MAX + 1)],
    ],
)
def test_an_invalid_offer_is_refused(files: list[FileSize]) -> None:
    with pytest.raises(PeerProtocolError):
        check_offer(Offer(1, 7, 3, 5, files))


def test_an_offer_of_too_many_files_is_refused() -> None:
    with pytest.raises(PeerProtocolError):
        check_offer(Offer(1, 7, 3, 5, [(f"{number}", 1) for number in range(FILES_MAX + 1)]))


@pytest.mark.parametrize(
    "chunk",
    [
        Chunk(1, 0, crc32(b"xy"), b"xy"),
        Chunk(1, 3, crc32(b"abcde"), b"e"),
        Chunk(1, 2, crc32(b"abcdef") + 1, b"cdef"),
        Chunk(1, 2, crc32(b"cd"), b"cd"),
        Chunk(1, 2, crc32(b"ab"), b""),
        Chunk(1, 2, crc32(b"abcdefghijk"), b"cdefghijk"),
        Chunk(1, -1, crc32(b"a"), b"a"),
        Done(1),
        Offer(1, 7, 3, 5, [("a", 10)]),
    ],
    ids=lambda message: type(message).__name__,
)
def test_a_chunk_that_is_not_the_next_one_is_refused(chunk: Chunk) -> None:
    receiver = SnapshotReceiver(2, Offer(1, 7, 3, 5, [("a", 10)]))
    receiver.on_message(Chunk(1, 0, crc32(b"ab"), b"ab"))
    receiver.written()
    with pytest.raises(PeerProtocolError):
        receiver.on_message(chunk)
    assert receiver.on_message(Chunk(1, 2, crc32(b"abc"), b"c")).offset == 2, "the receiver can continue"


@pytest.mark.parametrize(
    "message",
    [
        Ack(2, 0),
        Done(2),
        Offer(2, 7, 3, 5, []),
        Accept(2, 1 << 50, 0),
        Accept(2, -1, 0),
        Chunk(2, 0, 0, b"x"),
    ],
)
def test_an_answer_before_the_accept_is_refused(message: Ack | Done | Offer | Accept | Chunk) -> None:
    with pytest.raises(PeerProtocolError):
        new_sender(some_files()).on_message(message)


@pytest.mark.parametrize("message", [Ack(2, 1), Ack(2, -1), Done(2), Accept(2, 0, 0)])
def test_an_answer_that_does_not_fit_the_position_is_refused(message: Ack | Done | Accept) -> None:
    sender = new_sender(some_files())
    sender.on_message(Accept(2, 0, 0))
    with pytest.raises(PeerProtocolError):
        sender.on_message(message)


def resumed(source: Files, left: dict[str, bytes], block_bytes: int, chunks: int = 1 << 30) -> int:
    """Complete the files of an interrupted transfer. Return how many bytes were sent."""
    kept = worth_keeping(source.offer(), {name: len(data) for name, data in left.items()})
    target = Files({name: left[name] for name in kept})
    sender, receiver = new_sender(source), SnapshotReceiver(2, source.offer(), kept, block_bytes)
    for _ in range(source.offer().size):
        if not sender.done:
            transfer(source, sender, target, receiver, chunks=chunks)
    assert target.contents == {name: data for name, data in source.contents.items() if data}
    assert target.completed == list(filter(source.contents.get, source.contents)), "each file is synced"
    return sender.sent_bytes


def test_only_missing_and_differing_blocks_are_sent() -> None:
    source = some_files()
    first, second = source.read("000007.sst", 0, 3500), source.read("000009.sst", 0, 1234)
    assert resumed(source, {"000007.sst": first, "000009.sst": second}, 100) == 16 + 766 + 1
    damaged = first[:150] + b"damage" + first[156:]
    assert resumed(source, {"000007.sst": damaged, "000009.sst": second}, 100) == 16 + 766 + 1 + 100


def test_files_of_another_node_with_the_same_names_and_sizes_are_replaced() -> None:
    source, other = some_files(), {name: bytes(data) for name, data in some_files(1).contents.items()}
    assert resumed(source, other, 1500) == source.offer().size


@given(st.randoms(use_true_random=True), st.integers(100, 4000), st.integers(1, 40))
def test_any_kept_files_end_as_the_senders(rng: random.Random, block_bytes: int, chunks: int) -> None:
    source, left = some_files(), {"000001.sst": b"is not offered"}
    for name, data in source.contents.items():
        left[name] = bytes(data[: rng.randint(0, 2 * len(data))]) + rng.randbytes(rng.choice((0, 0, 1, 900)))
    resumed(source, left, block_bytes, chunks)


def test_comparisons_wait_neither_for_the_data_rate_nor_for_acknowledgements() -> None:
    size = 2 * BLOCKS_AHEAD * BLOCK_BYTES
    offer = Offer(1, 7, 3, 5, [("new", 1), ("kept", size)])
    sender = SnapshotSender(offer, chunk_bytes=CHUNK, bytes_per_second=1)
    receiver = SnapshotReceiver(2, offer, {"kept": size})
    sender.on_message(receiver.accept())
    assert sender.next_read(0.0) == Read("new", 0, 1), "the first byte waits for no digest"
    sender.chunk(b"x")
    while receiver.next_block():
        sender.on_message(receiver.have(b"digest"))
    vouched = 0
    while isinstance(sender.next_read(0.0), Block):
        vouched += sender.compared(b"digest") is not None
    assert vouched == BLOCKS_AHEAD


@pytest.mark.parametrize("have", [Have(2, 1, 5, b""), Have(2, 0, 0, b""), Have(2, 0, 11, b"")])
def test_a_sender_refuses_other_blocks_than_the_next_ones(have: Have) -> None:
    sender = new_sender(Files({"a": bytes(10)}))
    sender.on_message(Accept(2, 0, 0, {"a": 10}))
    for _ in range(BLOCKS_AHEAD):
        sender.on_message(have)
    with pytest.raises(PeerProtocolError, match="unexpected Have"):
        sender.on_message(have)
    with pytest.raises(PeerProtocolError, match="the next position is 0"):
        sender.next_read(0.0)


@pytest.mark.parametrize("vouch", [Vouch(1, 0, b"another"), Vouch(1, 5, b"digest")])
def test_a_receiver_refuses_a_vouch_for_another_block(vouch: Vouch) -> None:
    receiver = SnapshotReceiver(2, Offer(1, 7, 3, 5, [("a", 10)]), {"a": 10}, 5)
    receiver.accept()
    while receiver.next_block():
        receiver.have(b"digest")
    with pytest.raises(PeerProtocolError):
        receiver.on_message(vouch)
