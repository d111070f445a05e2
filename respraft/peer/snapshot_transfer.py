"""The protocol for the transfer of a snapshot. This module does no I/O and has no clock.

    sender                                    receiver
      Offer(snapshot, index, files)     -->
                                        <--   Accept(held, crc, kept)      or Decline(text)
                                        <--   Have(position, size, digest) ...
      Chunk(position, crc, data) ...    -->
      or Vouch(position, digest) ...    -->
                                        <--   Ack(position) ...
                                        <--   Done                   all files are checked and durable

The files are sent one after the other, in the order of the offer. So one number describes the progress of a
transfer: the *position*, in bytes of all files together. A chunk is a part of one file. It carries the CRC-32
of that file from its beginning or its last Vouch, so each chunk also checks the chunks before it.

* **A transfer continues after a lost connection.** Sender and receiver keep their progress. The next Accept
  says what the receiver has. The sender must offer the same `snapshot`, which is a random number.
* **Any other transfer uses the files that an interrupted one has left**, as far as its sender vouches for
  them. They may be damaged, or come from another node, so names and sizes prove nothing. The receiver sends
  the SHA-256 of each *block* of them, a little ahead of the position. The sender compares it with its own
  bytes, and answers with a Vouch, or with chunks that overwrite the block. So both nodes read at the same
  time, and neither is silent for longer than one block takes.
* **Flow control.** At most `WINDOW_BYTES` are sent and not written yet by the receiver, so a slow disk there
  needs no memory. The sender also keeps to a data rate, so that the transfer does not slow down clients.
  Neither limit applies to blocks that are only compared.
* **An offer is checked.** File names must be simple names, and numbers must be within limits. Otherwise a
  PeerProtocolError closes the connection.

How to use it: give all messages to `on_message`. The sender says what to read next (`next_read`) and creates
a chunk from the data (`chunk`), or compares its digest (`compared`). The receiver says which blocks to read
(`next_block`, `have`) and what to write for each message, and acknowledges it (`written`).
"""

import hashlib
import math
import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias
from zlib import crc32

import msgspec

from respraft.peer.codec import Codec, PeerProtocolError
from respraft.raft.message import Index, NodeId, Term

WINDOW_BYTES: Final = 4 << 20
"""Most bytes that are sent and not acknowledged: 32 ms of transfer at 1 Gbit/s, so a disk may pause."""

BLOCK_BYTES: Final = 4 << 20
"""Most bytes of a kept file that one digest covers."""

BLOCKS_AHEAD: Final = 16
"""Most blocks whose digests the receiver has sent, and that the transfer has not passed."""

FILES_MAX: Final = 1_000_000
"""Most files of one snapshot: enough for 20 TiB."""

OFFER_BYTES_MAX: Final = 32 * FILES_MAX
"""Longest offer. It is one frame, and RocksDB's names are short."""

FILE_BYTES_MAX: Final = 1 << 40

_NAME: Final = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9._-]{0,63}")

FileSize: TypeAlias = tuple[str, int]
"""Name and size in bytes of a file. The file does not change any more."""


class Offer(msgspec.Struct, tag=1, array_like=True, frozen=True):
    """Sender to receiver: a snapshot that holds all entries up to `index`, or more."""

    sender: NodeId
    snapshot: int  # Random. Offers with the same number have the same content.
    term: Term  # The current term of the sender.
    index: Index
    files: list[FileSize]
    vouches: bool = True  # Without it, a receiver of 0.8.0 keeps no files.

    @property
    def size(self) -> int:
        """Size of all files in bytes."""
        return sum(size for _, size in self.files)


class Accept(msgspec.Struct, tag=2, array_like=True, frozen=True):
    """Receiver to sender: continue at position `held`. `crc` is the CRC of the file up to that position."""

    sender: NodeId
    held: int
    crc: int
    kept: dict[str, int] = {}  # How many bytes it has from the beginning of these files, unchecked.


class Decline(msgspec.Struct, tag=3, array_like=True, frozen=True):
    """Receiver to sender, at any time: the receiver does not want the snapshot. `text` says why."""

    sender: NodeId
    text: str


class Chunk(msgspec.Struct, tag=4, array_like=True, frozen=True):
    """Sender to receiver: the bytes at `position`."""

    sender: NodeId
    position: int
    crc: int  # CRC of the file from its beginning or its last Vouch to the end of `data`.
    data: bytes


class Ack(msgspec.Struct, tag=5, array_like=True, frozen=True):
    """Receiver to sender: all bytes before `position` are written."""

    sender: NodeId
    position: int


class Done(msgspec.Struct, tag=6, array_like=True, frozen=True):
    """Receiver to sender: the snapshot is complete, checked and durable."""

    sender: NodeId


class Have(msgspec.Struct, tag=7, array_like=True, frozen=True):
    """Receiver to sender: the next block of the kept files."""

    sender: NodeId
    position: int
    size: int
    digest: bytes


class Vouch(msgspec.Struct, tag=8, array_like=True, frozen=True):
    """Sender to receiver: its own block at `position` has this digest too, so it is not sent."""

    sender: NodeId
    position: int
    digest: bytes


SnapshotMessage: TypeAlias = Offer | Accept | Decline | Chunk | Ack | Done | Have | Vouch
CODEC: Final[Codec[SnapshotMessage]] = Codec(SnapshotMessage)


class Read(NamedTuple):
    """The part of a file that the sender must read."""

    name: str
    offset: int
    size: int


class Block(NamedTuple):
    """The part of a file whose digest a node must compute, with `digest_of`."""

    name: str
    offset: int
    size: int


class Write(NamedTuple):
    """The data that the receiver must write. There is none for a block that the sender vouches for."""

    name: str
    offset: int
    data: bytes
    last: bool  # The file is complete after this.


class _Progress:
    """The position of a transfer, and the file at that position."""

    def __init__(self, files: Sequence[FileSize]) -> None:
        self.position = 0
        self.crc = 0  # CRC of the current file up to the position.
        self._files = [file for file in files if file[1]]  # The offer is enough for empty files.
        self._at = 0
        self._offset = 0

    @property
    def name(self) -> str:
        return self._files[self._at][0]

    @property
    def offset(self) -> int:
        return self._offset

    @property
    def left(self) -> int:
        """Bytes from the position to the end of the file; 0 after the last file."""
        return self._files[self._at][1] - self._offset if self._at < len(self._files) else 0

    def advance(self, count: int, crc: int) -> bool:
        """Move the position within the current file. Return whether this was the end of the file."""
        assert 0 < count <= self.left
        self.position += count
        self._offset += count
        self.crc = crc
        if self.left:
            return False
        self._at, self._offset, self.crc = self._at + 1, 0, 0
        return True

    def seek(self, position: int, crc: int) -> None:
        """Move to `position`. `crc` is the CRC of the file there, up to the position."""
        self.position = self._at = self._offset = self.crc = 0
        while self.left and position - self.position >= self.left:
            self.advance(self.left, 0)
        if position > self.position:
            self.advance(position - self.position, crc)


class SnapshotSender:
    """The sender of one transfer. Call `start` on each new connection."""

    def __init__(self, offer: Offer, *, chunk_bytes: int, bytes_per_second: int) -> None:
        """Prepare to send `offer`. `chunk_bytes` must fit into a frame."""
        self.done = False
        self.declined: str | None = None
        """Why the receiver does not want the snapshot."""
        self.sent_bytes = 0
        """In chunks, on all connections."""
        self._offer = offer
        self._size = offer.size
        self._chunk_bytes = chunk_bytes
        self._seconds_per_byte = 1 / bytes_per_second
        self._progress = _Progress(offer.files)
        self._acknowledged = 0
        self._accepted = False
        self._reading: Read | None = None
        self._kept: Mapping[str, int] = {}
        self._haves: deque[Have] = deque()
        self._compared = 0  # The end of the last block that was compared.
        self._next_s = -math.inf  # The data rate allows the next chunk at this time.

    @property
    def position(self) -> int:
        """How many bytes the receiver has acknowledged."""
        return self._acknowledged

    def start(self) -> Offer:
        """Begin on a new connection. Return the first message to send."""
        self._accepted = False
        self._reading = None
        self._haves.clear()
        return self._offer

    def on_message(self, message: SnapshotMessage) -> None:
        """Handle a message from the receiver.

        Raises:
            PeerProtocolError: The message does not fit the state of the transfer.
        """
        match message:
            case Accept() if not self._accepted:
                if not 0 <= message.held <= self._size:
                    raise PeerProtocolError(
                        f"the receiver says that it has {message.held} of {self._size} bytes"
                    )
                self._accepted = True
                self._acknowledged = self._compared = message.held
                self._kept = message.kept
                self._progress.seek(message.held, message.crc)
            case Have() if self._accepted and len(self._haves) < BLOCKS_AHEAD:
                self._haves.append(message)
            case Ack() if self._accepted:
                if not self._acknowledged <= message.position <= self._progress.position:
                    raise PeerProtocolError(
                        f"the receiver acknowledges position {message.position}, which was not sent"
                    )
                self._acknowledged = message.position
            case Done() if self._accepted and self._progress.position == self._size:
                self._acknowledged = self._size
                self.done = True
            case Decline():
                self.declined = "".join(each if each.isprintable() else "?" for each in message.text[:1000])
            case _:
                raise PeerProtocolError(f"unexpected {type(message).__name__}")

    def next_read(self, now_s: float) -> Read | Block | float:
        """Return what to read for the next chunk, what to compare, or the seconds until the next call.

        Infinity means to call again after the next message. `now_s` is monotonic time.

        Raises:
            PeerProtocolError: The receiver has named another block than the next one.
        """
        progress = self._progress
        assert self._reading is None, "one chunk at a time"
        if not self._accepted or not progress.left:
            return math.inf
        differing = self._compared - progress.position
        if differing <= 0 and progress.offset < self._kept.get(progress.name, 0):
            return self._next_block() if self._haves else math.inf
        if progress.position - self._acknowledged >= WINDOW_BYTES:
            return math.inf
        if now_s < self._next_s:
            return self._next_s - now_s
        size = min(self._chunk_bytes, differing if differing > 0 else progress.left)
        read = Read(progress.name, progress.offset, size)
        # If the receiver was slow, do not exceed the data rate later to make up for it.
        self._next_s = max(self._next_s, now_s - read.size * self._seconds_per_byte)
        self._next_s += read.size * self._seconds_per_byte
        self._reading = read
        return read

    def chunk(self, data: bytes) -> Chunk:
        """Return the message with the data of the last `next_read`."""
        read, progress = self._reading, self._progress
        assert read is not None and len(data) == read.size
        self._reading = None
        position, crc = progress.position, crc32(data, progress.crc)
        progress.advance(len(data), crc)
        self.sent_bytes += len(data)
        return Chunk(self._offer.sender, position, crc, data)

    def compared(self, digest: bytes) -> Vouch | None:
        """Take the digest of the block of the last `next_read`. None: it differs, and is sent next."""
        have = self._haves.popleft()
        self._compared = have.position + have.size
        if digest != have.digest:
            return None
        self._progress.advance(have.size, 0)
        return Vouch(self._offer.sender, have.position, digest)

    def _next_block(self) -> Block:
        have, progress = self._haves[0], self._progress
        if have.position != progress.position or not 0 < have.size <= min(progress.left, BLOCK_BYTES):
            raise PeerProtocolError(
                f"block of {have.size} bytes at position {have.position}; the next position is "
                f"{progress.position}"
            )
        return Block(progress.name, progress.offset, have.size)


class SnapshotReceiver:
    """The receiver of one transfer. Call `accept` on each new connection."""

    def __init__(
        self, own_id: NodeId, offer: Offer, kept: Mapping[str, int] = {}, block_bytes: int = BLOCK_BYTES
    ) -> None:
        """Prepare to receive an offer that has passed `check_offer`. `kept` comes from `worth_keeping`."""
        self.offer = offer
        self._kept = dict(kept)
        self._block_bytes = block_bytes
        self._blocks: Iterator[tuple[int, Block]] = iter(())  # Those without a Have, with their positions.
        self._reading: tuple[int, Block] | None = None
        self._haves: deque[Have] = deque()  # Sent, and not passed.
        self._size = offer.size
        self._own_id = own_id
        self._progress = _Progress(offer.files)
        self._writing: tuple[int, int] | None = None  # Size and checksum of the write in progress.

    @property
    def complete(self) -> bool:
        """Whether all files are written."""
        return self._progress.position == self._size

    @property
    def position(self) -> int:
        """How many bytes are written."""
        return self._progress.position

    def continues(self, offer: Offer) -> bool:
        """Return whether `offer` has the same files, so that the transfer can continue.

        The checksums cannot show a difference: the sender continues with the checksum from the Accept.
        """
        return (self.offer.snapshot, self.offer.files) == (offer.snapshot, offer.files)

    def accept(self) -> Accept:
        """Return the answer to the offer on a new connection. No write may be in progress."""
        assert self._writing is None
        self._blocks = self._blocks_from(self.position)
        self._haves.clear()
        return Accept(self._own_id, self._progress.position, self._progress.crc, self._kept)

    def next_block(self) -> Block | None:
        """Return a block whose digest is due. Ask until there is none, before each wait for a message."""
        self._reading = next(self._blocks, None) if len(self._haves) < BLOCKS_AHEAD else None
        return None if self._reading is None else self._reading[1]

    def have(self, digest: bytes) -> Have:
        """Return the message with the digest of the last `next_block`."""
        assert self._reading is not None
        position, block = self._reading
        self._haves.append(Have(self._own_id, position, block.size, digest))
        return self._haves[-1]

    def on_message(self, message: SnapshotMessage) -> Write:
        """Take the next Chunk or Vouch, and return what to write. Call `written` after the write.

        Raises:
            PeerProtocolError: The message is neither, not the next one, or damaged.
        """
        assert self._writing is None, "one write at a time"
        progress = self._progress
        if isinstance(message, Vouch) and self._haves:
            have = self._haves[0]
            if not message.position == have.position == progress.position or message.digest != have.digest:
                raise PeerProtocolError(f"the block at position {message.position} is not the next one")
            self._writing = have.size, 0
            return Write(progress.name, progress.offset, b"", have.size == progress.left)
        if not isinstance(message, Chunk):
            raise PeerProtocolError(f"unexpected {type(message).__name__}")
        if message.position != progress.position or not 0 < len(message.data) <= progress.left:
            raise PeerProtocolError(
                f"chunk of {len(message.data)} bytes at position {message.position}; the next position is "
                f"{progress.position}"
            )
        crc = crc32(message.data, progress.crc)
        if crc != message.crc:
            raise PeerProtocolError(
                f"checksum of {progress.name} does not match in the chunk at byte {progress.offset}"
            )
        self._writing = len(message.data), crc
        return Write(progress.name, progress.offset, message.data, len(message.data) == progress.left)

    def written(self) -> Ack:
        """Return the acknowledgement for the write that is complete now."""
        assert self._writing is not None
        self._progress.advance(*self._writing)
        self._writing = None
        while self._haves and self._haves[0].position < self.position:
            self._haves.popleft()
        return Ack(self._own_id, self._progress.position)

    def _blocks_from(self, position: int) -> Iterator[tuple[int, Block]]:
        begin = 0
        for name, size in self.offer.files:
            kept = self._kept.get(name, 0)
            for offset in range(max(0, position - begin), kept, self._block_bytes):
                yield begin + offset, Block(name, offset, min(self._block_bytes, kept - offset))
            begin += size


def worth_keeping(offer: Offer, left: Mapping[str, int]) -> dict[str, int]:
    """Return those of the files of an interrupted transfer that may be the beginning of an offered one.

    The receiver removes the others first. So it never has more bytes than one snapshot.
    """
    return {name: left[name] for name, size in offer.files if 0 < left.get(name, 0) <= size}


def digest_of(data: bytes) -> bytes:
    """Return the digest of a block. Clients choose most of its bytes, so a CRC would not do."""
    return hashlib.sha256(data).digest()


def problem_of(files: Sequence[FileSize]) -> str | None:
    """Return why a list of files cannot be that of a snapshot; None if it can.

    The names come from outside. Only simple names are possible, so that no file gets into another directory.
    """
    if not 1 <= len(files) <= FILES_MAX:
        return f"{len(files)} files; allowed is 1 to {FILES_MAX}"
    names = set()
    for name, size in files:
        if not _NAME.fullmatch(name) or name in names:
            return f"the invalid or repeated file name {name[:80]!r}"
        if not 0 <= size <= FILE_BYTES_MAX:
            return f"the file {name} of {size} bytes"
        names.add(name)
    return None


def check_offer(offer: Offer) -> None:
    """Raise PeerProtocolError if an offer is invalid."""
    problem = problem_of(offer.files)
    if problem is not None:
        raise PeerProtocolError(f"snapshot with {problem}")
