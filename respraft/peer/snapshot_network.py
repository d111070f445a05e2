"""Transfers snapshots between nodes: the connections, tasks and threads for `snapshot_transfer.py`.

A coroutine sends a snapshot to one peer. After a lost connection it dials again, as long as the transfer
makes progress. A node receives one snapshot at a time. After a lost connection it waits for `RESUME_S`,
or for another offer. Then it leaves the files to its owner, who may keep them for the next transfer. Files
are read, hashed and written on threads, so that the event loop never waits for the disk.

An error ends only the transfer: a peer that breaks the protocol, or a disk that is full or fails during the
transfer. Both nodes log it, and the receiver continues with its current state.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, Protocol

from respraft.config import PeerConfig
from respraft.net.limited_log import LimitedLog
from respraft.net.tls import Outgoing
from respraft.peer.codec import PeerProtocolError
from respraft.peer.dialer import connect_to_any
from respraft.peer.handshake import Handshake
from respraft.peer.interface import Introduction, Objection
from respraft.peer.link import Link
from respraft.peer.snapshot_link import SnapshotLink
from respraft.peer.snapshot_transfer import (
    Block,
    Decline,
    Done,
    Offer,
    Read,
    SnapshotReceiver,
    SnapshotSender,
    check_offer,
    digest_of,
)
from respraft.peer.task_link import LinkLost
from respraft.raft.message import NodeId

SILENCE_S: Final = 30.0
"""The connection is closed if the other node sends nothing for this long. Even a slow disk answers sooner."""

RETRY_S: Final = 0.5
"""Pause before a transfer continues on a new connection."""

FRUITLESS_MAX: Final = 10
"""The transfer fails after this many connections in a row without progress."""

RESUME_S: Final = 60.0
"""How long a transfer whose connection was lost can continue without a comparison of its files."""

_LOG: Final = logging.getLogger("respraft.peer")


class SnapshotFailed(Exception):
    """The transfer has failed. The text says why."""


class SnapshotTarget(Protocol):
    """Stores a snapshot that arrives. Called on threads, one call at a time. Methods may raise OSError."""

    kept: Mapping[str, int]
    """The files that it has from an interrupted transfer. See `worth_keeping`."""

    def read(self, name: str, offset: int, size: int) -> bytes:
        """Return up to `size` bytes of a kept file."""
        ...

    def write(self, name: str, offset: int, data: bytes, last: bool) -> None:
        """Write the next bytes of a file. After the `last` bytes the file must be durable."""
        ...

    def seal(self) -> None:
        """Make the complete snapshot durable, with the names of its files."""
        ...

    def leave(self) -> None:
        """End the use of the files: the transfer was interrupted. The next target may have them."""
        ...

    def discard(self) -> None:
        """Remove the files: the disk is full, or has failed."""
        ...


class SnapshotOwner(Protocol):
    """Decides which snapshots are received, and gets them."""

    def snapshot_unwanted(self, peer: NodeId, offer: Offer) -> str | None:
        """Return None to accept an offer, or why it is declined. The peer gets this text."""
        ...

    def snapshot_target(self, offer: Offer) -> SnapshotTarget:
        """Create the target for a snapshot. Called on a thread. Raises OSError if the disk is too full."""
        ...

    def snapshot_arrived(self, peer: NodeId, offer: Offer, target: SnapshotTarget) -> None:
        """Take a snapshot that is complete and durable."""
        ...


@dataclass
class _Reception:
    """One snapshot that arrives, on one or several connections."""

    peer: NodeId
    receiver: SnapshotReceiver
    target: SnapshotTarget
    link: SnapshotLink
    begun_s: float
    busy: asyncio.Lock = field(default_factory=asyncio.Lock)  # Held by the task that receives it.
    expiry: asyncio.TimerHandle | None = None


class SnapshotNetwork:
    """Sends and receives all snapshots of one node."""

    def __init__(
        self,
        *,
        own_id: NodeId,
        config: PeerConfig,
        owner: SnapshotOwner,
        limited_log: LimitedLog,
        tls: Outgoing,
    ) -> None:
        self._own_id = own_id
        self._config = config
        self._owner = owner
        self._limited_log = limited_log
        self._tls = tls
        self._tasks: set[asyncio.Task[None]] = set()
        self._links: set[SnapshotLink] = set()
        self._reception: _Reception | None = None
        self._choosing = asyncio.Lock()  # Held while a task decides about an offer, or ends a reception.

    def adopt(self, own_id: NodeId) -> None:
        """Use another id for this node."""
        self._own_id = own_id

    async def close(self) -> None:
        """Stop receiving. The files stay. The callers of `send` must cancel it."""
        if self._reception is not None and self._reception.expiry is not None:
            self._reception.expiry.cancel()
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks)

    def check_again(self, check: Callable[[Introduction], Objection | None]) -> None:
        """Close the connections with nodes that are refused now."""
        for link in list(self._links):
            if link.peer is not None and (objection := check(link.peer)):
                link.refuse(objection)

    # --- sending

    async def send(
        self,
        address: tuple[str, int],
        offer: Offer,
        read: Callable[[str, int, int], bytes],
        new_handshake: Callable[[], Handshake],
        progress: Callable[[int, int], None],
    ) -> None:
        """Send a snapshot to a peer, and return when it is durable there.

        Args:
            address: The address of the peer.
            offer: The files of the snapshot.
            read: Reads a part of a file: name, offset, size. Called on a thread.
            new_handshake: Creates this side of the handshake, for each connection.
            progress: See `PeerNetwork.send_snapshot`.

        Raises:
            SnapshotFailed: The peer declines the snapshot, no connection makes progress, or a file cannot be
                read.
        """
        sender = SnapshotSender(
            offer,
            chunk_bytes=self._config.fragment_bytes,
            bytes_per_second=self._config.snapshot_bytes_per_second,
        )
        fruitless = 0
        while True:
            before = sender.position
            progress(before, sender.sent_bytes)
            link = SnapshotLink(handshake=new_handshake(), config=self._config)
            self._links.add(link)
            try:
                await self._connect(link, address)
                await _stream(link, sender, read, progress)
                return
            except (LinkLost, PeerProtocolError) as error:
                fruitless = fruitless + 1 if sender.position == before else 0
                if fruitless >= FRUITLESS_MAX:
                    raise SnapshotFailed(str(error)) from error
                _LOG.info("the connection for a snapshot was lost, dialling again: %s", error)
            finally:
                self._links.discard(link)
                link.finish("the transfer has ended")
            await asyncio.sleep(RETRY_S)

    async def _connect(self, link: SnapshotLink, address: tuple[str, int]) -> None:
        try:
            await connect_to_any(lambda: link, address, self._tls, self._config.handshake_timeout_ms)
        except OSError as error:  # Also TimeoutError.
            raise LinkLost(str(error) or "no answer") from error
        while link.peer is None and not link.ended:
            await link.wait(SILENCE_S)
        if link.refusal is not None:
            raise SnapshotFailed(link.refusal.text)
        if link.ended:
            raise LinkLost(link.reason)

    # --- receiving

    def serve(self, link: Link) -> None:
        """Receive a snapshot on `link`, which a peer has dialled for this purpose."""
        snapshot_link = SnapshotLink(handshake=link.handshake, config=self._config)
        link.hand_over(snapshot_link)
        self._links.add(snapshot_link)
        self._spawn(self._serve(snapshot_link))

    async def _serve(self, link: SnapshotLink) -> None:
        assert link.peer is not None
        try:
            offer = await link.next(SILENCE_S)
            if not isinstance(offer, Offer):
                raise PeerProtocolError(f"the first message is {type(offer).__name__}, not an offer")
            async with self._choosing:
                reception = await self._choose(link, link.peer.node_id, offer)
            if reception is not None:
                await self._receive(reception, link)
        except LinkLost as error:
            _LOG.info("lost the connection for a snapshot from node %d: %s", link.peer.node_id, error)
        except PeerProtocolError as error:
            self._limited_log.warn(
                f"closed the connection for a snapshot from node {link.peer.node_id} at {link.remote}: "
                f"{error}"
            )
        except Exception:
            _LOG.exception("unexpected error while receiving a snapshot from node %d", link.peer.node_id)
        finally:
            self._links.discard(link)
            link.finish("the transfer has ended")

    async def _choose(self, link: SnapshotLink, peer: NodeId, offer: Offer) -> _Reception | None:
        """Return the reception that `offer` continues, or a new one. None: `offer` is declined."""
        known = self._reception
        if known is not None and known.peer == peer and known.receiver.continues(offer):
            known.link.end("replaced by a newer connection")
            known.link = link
            return known
        if known is not None and not known.link.ended:
            self._decline(link, f"node {self._own_id} is receiving a snapshot from node {known.peer}")
            return None
        if text := self._owner.snapshot_unwanted(peer, offer):
            self._decline(link, text)
            return None
        check_offer(offer)
        if known is not None:
            await self._leave(known)
        try:
            target = await _in_thread(self._owner.snapshot_target, offer)
        except OSError as error:
            self._fail(link, f"node {self._own_id} cannot store a snapshot of {offer.size} bytes: {error}")
            return None
        _LOG.info(
            "receiving a snapshot from node %d: %d bytes in %d files", peer, offer.size, len(offer.files)
        )
        if target.kept:
            kept = sum(target.kept.values())
            _LOG.info("%d bytes of an interrupted transfer are compared, and sent only if they differ", kept)
        receiver = SnapshotReceiver(self._own_id, offer, target.kept)
        self._reception = _Reception(peer, receiver, target, link, asyncio.get_running_loop().time())
        return self._reception

    async def _receive(self, reception: _Reception, link: SnapshotLink) -> None:
        receiver, target = reception.receiver, reception.target
        async with reception.busy:  # Wait until the task of the previous connection has ended its write.
            if reception is not self._reception:
                return
            if reception.expiry is not None:
                reception.expiry.cancel()
            try:
                link.write(receiver.accept())
                while not receiver.complete:
                    while not link.ended and (block := receiver.next_block()):
                        link.write(receiver.have(await _in_thread(_kept_digest, target, block)))
                    write = receiver.on_message(await link.next(SILENCE_S))
                    await _in_thread(target.write, *write)
                    link.write(receiver.written())
                await _in_thread(target.seal)
            except OSError as error:
                self._fail(link, f"node {self._own_id} cannot write the snapshot to its disk: {error}")
                link.finish("the transfer has ended")
                await self._end(target.discard)
                return
            except LinkLost, PeerProtocolError:
                if reception.link is link:
                    self._expire(reception)
                raise
            self._reception = None
            seconds = asyncio.get_running_loop().time() - reception.begun_s
            _LOG.info(
                "received a snapshot from node %d: %d bytes in %.1f s",
                reception.peer,
                receiver.position,
                seconds,
            )
            link.write(Done(self._own_id))
            self._owner.snapshot_arrived(reception.peer, receiver.offer, target)

    def _decline(self, link: SnapshotLink, text: str) -> None:
        link.write(Decline(self._own_id, text))

    def _fail(self, link: SnapshotLink, text: str) -> None:
        _LOG.error("%s. The node continues with its current state", text)
        self._decline(link, text)

    def _expire(self, reception: _Reception) -> None:
        """End a reception after `RESUME_S`, unless it has a connection again."""

        async def leave() -> None:
            async with self._choosing:
                if reception.link.ended:
                    await self._leave(reception)

        reception.expiry = asyncio.get_running_loop().call_later(RESUME_S, lambda: self._spawn(leave()))

    async def _leave(self, reception: _Reception) -> None:
        """End a reception without a connection, after its last write. That write may complete it."""
        async with reception.busy:
            if reception.expiry is not None:
                reception.expiry.cancel()
            if reception is self._reception:
                _LOG.info(
                    "the snapshot from node %d was interrupted after %d bytes",
                    reception.peer,
                    reception.receiver.position,
                )
                await self._end(reception.target.leave)

    async def _end(self, end_target: Callable[[], None]) -> None:
        try:
            await _in_thread(end_target)
        except OSError as error:
            _LOG.warning("the files of an incomplete snapshot stay until the next start: %s", error)
        finally:
            self._reception = None

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)


async def _stream(
    link: SnapshotLink,
    sender: SnapshotSender,
    read: Callable[[str, int, int], bytes],
    progress: Callable[[int, int], None],
) -> None:
    """Send the snapshot on one connection until it is complete."""
    loop = asyncio.get_running_loop()
    link.write(sender.start())
    while True:
        while (message := link.take()) is not None:
            sender.on_message(message)
        if sender.declined is not None:
            raise SnapshotFailed(sender.declined)
        if sender.done:
            return
        if link.ended:
            raise LinkLost(link.reason)
        progress(sender.position, sender.sent_bytes)
        want = math.inf if link.full else sender.next_read(loop.time())
        if isinstance(want, Read):
            link.write(sender.chunk(await _in_thread(_read, read, want)))
        elif isinstance(want, Block):
            if vouch := sender.compared(await _in_thread(_own_digest, read, want)):
                link.write(vouch)
        elif not await link.wait(min(want, SILENCE_S)) and want > SILENCE_S:
            link.end(f"no message for {SILENCE_S:.0f} s")


def _read(read: Callable[[str, int, int], bytes], want: Read | Block) -> bytes:
    try:
        data = read(*want)
    except OSError as error:
        raise SnapshotFailed(f"reading {want.name} failed: {error}") from error
    if len(data) != want.size:
        raise SnapshotFailed(f"{want.name} has become shorter during the transfer")
    return data


def _own_digest(read: Callable[[str, int, int], bytes], block: Block) -> bytes:
    return digest_of(_read(read, block))


def _kept_digest(target: SnapshotTarget, block: Block) -> bytes:
    try:
        return digest_of(target.read(*block))
    except OSError:
        return b""  # It matches nothing, so the block is written anew.


async def _in_thread[**P, R](function: Callable[P, R], *args: P.args, **kwargs: P.kwargs) -> R:
    return await asyncio.get_running_loop().run_in_executor(None, partial(function, *args, **kwargs))
