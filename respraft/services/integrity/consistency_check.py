"""Compares the state of all nodes in the background, and replaces a state that is wrong.

    leader      proposes a log entry, every `storage.compare_interval_s`
    each node   applies the entry, and takes the first *part* of its rows as they are after it
                computes a digest of them on a thread, slowly (`Digests`)
                tells the digest to the other nodes
                judges when it has enough digests (`judge`)
    leader      proposes an entry with the key at which the next part begins, until no row is left

An iterator pins all files of the state, so each part has its own. The rows alone decide where a part ends.
Each node knows that key, so a new leader continues the check. A node *hurries* through its part if it pins
much, if the leader is at the next part already, or if writes add rows faster than the check reads them.

A node that is outvoted in one part is judged with the last part, and the check hurries there. Otherwise it
could copy a leader that is wrong in a later part, and the two would outvote the only right node.

All nodes execute the same entries, so their rows are the same. Causes of a difference are a flipped bit in
memory or on the disk, a changed file, or a defect of respraft.

If a majority of the voters has one digest and this node has another, the state of this node is wrong. The
node then serves no clients, and asks the leader for a snapshot, which replaces the state. The log stays,
because it has checksums of its own. If no majority has the same digest, no node can know which state is
right. Then nothing is replaced, and an operator must decide.
"""

import asyncio
import contextlib
import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from hashlib import blake2b
from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta

from respraft import version
from respraft.bootstrap.members import voters_of
from respraft.keyspace.connection_records import ROWS_PREFIX
from respraft.node.defects import Defects
from respraft.node.node import ConsensusNode
from respraft.node.startup import KEY_OF_FORMAT
from respraft.raft.message import NOBODY, Index, NodeId
from respraft.runtime.bus import Send, decoded
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.status import metrics
from respraft.status.durations import RecentRise
from respraft.status.node_status import NodeStatus
from respraft.status.node_view import NodeView
from respraft.status.pins import free_bytes_of
from respraft.storage.interface import StorageFailed
from respraft.storage.state_directory import is_marked_wrong, mark_wrong, unmark_wrong
from respraft.storage.state_interface import StoreSize

ROWS_AT_ONCE: Final = 256
BYTES_AT_ONCE: Final = 1 << 20
"""Maximum size of a step, after which the thread pauses. With small rows, a step takes 0.3 ms. The event loop
waits during this time, because Python runs one thread at a time."""

PAUSE: Final = 19
"""Length of a pause, as a multiple of the step before it. With 19, the thread uses a twentieth of the time of
one processor and of the disk."""

HURRIED_PAUSE: Final = 1
"""The same in a hurry. The leader makes up for it before the next part, while nothing is pinned."""

PART_WEIGHT: Final = 128 << 20
ROW_WEIGHT: Final = 256
"""A row weighs its bytes and so many more. A part is about a second of work, also on a cloud disk."""

PINNED_SHARE: Final = 10
PINNED_BYTES_MIN: Final = 16 << 20
"""A part pins much if that is a tenth of the state or of the free space, and at least so many bytes."""

DIGEST_BYTES: Final = 16

UNREADABLE: Final = b"unreadable"
"""Used in place of a digest if the rows cannot be read. It differs from every digest."""

CHECK_S: Final = 1.0
"""How often a node looks whether a comparison is due, or asks for a snapshot again."""

KEPT: Final = 4
"""Comparisons whose digests are kept. The digest of a slow node comes late."""

VERSION_CHARACTERS_MAX: Final = 100

MANUAL: Final = '"When nodes have different data" in docs/recovery.md'

WANTED: Final = b""
"""A bus message that asks the leader for a snapshot. All other bus messages have a digest."""

_log: Final = logging.getLogger("respraft.server")


@dataclass(slots=True)
class _Part:
    index: Index
    rows: Future[Iterator[tuple[bytes, bytes]]] | None  # The thread takes them.
    hurried: threading.Event = field(default_factory=threading.Event)


class Digests:
    """Computes the digest of one part at a time, on a thread that uses little processor time."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        computed: Callable[[Index, bytes, bytes], None],
        pause: int = PAUSE,
        part_weight: int = PART_WEIGHT,
    ) -> None:
        """Begin without a thread. `computed` gets each digest on the loop, and the next part's key or b""."""
        self._loop = loop
        self._computed = computed
        self._pause = pause
        self._part_weight = part_weight
        self._parts: deque[_Part] = deque()
        self._thread: threading.Thread | None = None
        self._closing = threading.Event()
        self.defects = Defects()
        """Each has left a part without a digest."""
        self.rested_s = 0.0
        """The monotonic time at which the last part would have ended without a hurry."""
        self.weight = 0
        """Of all rows that were read."""

    @property
    def pending(self) -> int:
        """The number of parts that have no digest yet."""
        return len(self._parts)

    def begin(self, index: Index, rows: Future[Iterator[tuple[bytes, bytes]]]) -> None:
        """Compute the digest of the first part of `rows`, after entry `index`. An earlier part hurries."""
        self.hurry()
        self._parts.append(_Part(index, rows))
        if len(self._parts) == 1:
            self._start()

    def hurry(self) -> None:
        """End the pending parts soon."""
        for part in self._parts:
            part.hurried.set()

    def close(self) -> None:
        """End the thread, and report nothing more."""
        self._closing.set()
        self.hurry()
        if self._thread is not None:
            self._thread.join()
        self._parts.clear()

    def _start(self) -> None:
        self._thread = threading.Thread(
            target=self._run, args=(self._parts[0],), name="respraft-digest", daemon=True
        )
        self._thread.start()

    def _run(self, part: _Part) -> None:
        try:
            digest, following = self._digest(part)
        except StorageFailed:
            digest, following = UNREADABLE, b""
        except Exception as error:
            digest, following = b"", b""
            self.defects.report(error)
        with contextlib.suppress(RuntimeError):  # The event loop is closed.
            self._loop.call_soon_threadsafe(self._done, digest, following)

    def _done(self, digest: bytes, following: bytes) -> None:
        if not self._closing.is_set():
            index = self._parts.popleft().index
            if self._parts:
                self._start()
            if digest:
                self._computed(index, digest, following)

    def _digest(self, part: _Part) -> tuple[bytes, bytes]:
        assert part.rows is not None, "a part is read once"
        rows, part.rows = part.rows.result(), None
        digest, end = blake2b(digest_size=DIGEST_BYTES), self.weight + self._part_weight
        self.rested_s, last = time.monotonic(), b""
        while self.weight < end and not self._closing.is_set():
            begin_s = time.perf_counter()
            weight, last = _add(digest, rows)
            if not weight:
                return digest.digest(), b""
            self.weight += weight
            took_s = time.perf_counter() - begin_s
            self.rested_s += (1 + self._pause) * took_s
            if part.hurried.wait(self._pause * took_s):
                self._closing.wait(HURRIED_PAUSE * took_s)
        return digest.digest(), last + b"\0"


def _add(digest: blake2b, rows: Iterator[tuple[bytes, bytes]]) -> tuple[int, bytes]:
    """Add the next rows to a digest. Return their weight, which is 0 at the end, and the last key."""
    pieces: list[bytes] = []
    size = 0
    for key, value in rows:
        # No log entry writes the format. And the release before an upgrade may have worded a stored reply.
        if key != KEY_OF_FORMAT and not key.startswith(ROWS_PREFIX):
            pieces += b"%d %d " % (len(key), len(value)), key, value
            size += len(key) + len(value)
        if len(pieces) >= 3 * ROWS_AT_ONCE or size >= BYTES_AT_ONCE:
            break
    digest.update(b"".join(pieces))
    return size + len(pieces) // 3 * ROW_WEIGHT, pieces[-2] if pieces else b""


def pins_much(size: StoreSize, free_bytes: int) -> bool:
    """Tell whether a part should end soon, so that the space of its files comes back."""
    return size.pinned_bytes >= max(PINNED_BYTES_MIN, min(size.file_bytes, free_bytes) // PINNED_SHARE)


def is_outrun(first: StoreSize, now: StoreSize, weight: int) -> bool:
    """Tell whether a check has read more than the state had at first, and writes can be the reason.

    It may be following the end of a busy stream, which it would never pass at its normal speed.
    """
    written = now.written_bytes - first.written_bytes + ROW_WEIGHT * (now.written_rows - first.written_rows)
    return 0 < weight - first.file_bytes - ROW_WEIGHT * first.rows < 2 * written


class Digest(msgspec.Struct, array_like=True, frozen=True):
    """A node's digest, as a bus message."""

    version: Annotated[str, Meta(max_length=VERSION_CHARACTERS_MAX)]
    """Of respraft. Another version may write other rows for the same data, so they are not compared."""
    index: Index
    """The last entry that the state contains."""
    value: Annotated[bytes, Meta(max_length=DIGEST_BYTES)]
    is_last: bool = True
    """No part follows."""


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Digest).decode


class Finding(msgspec.Struct, frozen=True):
    """What the digests of one comparison show."""

    wrong: tuple[NodeId, ...] = ()
    """Nodes whose state differs from that of a majority."""
    undecided: bool = False
    """There are different states, and no majority has the same one."""
    complete: bool = False
    """More digests would change nothing."""


def judge(digests: Mapping[NodeId, bytes], voters: Collection[NodeId], *, last: bool = False) -> Finding:
    """Compare the digests of the nodes that have sent theirs.

    Args:
        digests: By node. Learners may be among them.
        voters: Whose majority decides.
        last: No more digests are expected.
    """
    votes = [digests[node_id] for node_id in voters if node_id in digests]
    # Nodes that cannot read their rows do not agree on anything.
    common = max(sorted({*votes} - {UNREADABLE}), key=votes.count, default=b"")
    complete = last or len(votes) == len(voters)
    if votes.count(common) * 2 > len(voters):
        wrong = tuple(sorted(node_id for node_id, digest in digests.items() if digest != common))
        return Finding(wrong, complete=complete)
    different = len(set(votes)) > 1 or UNREADABLE in votes
    return Finding(undecided=complete and different, complete=complete)


def successor(node_id: NodeId, voters: Collection[NodeId], failed: int) -> NodeId:
    """Return the node that takes over from a leader with a wrong state; NOBODY: the best voter.

    The best voter may have a wrong state, too, and would transfer leadership back. So after that, each voter
    gets its turn.

    Args:
        node_id: The leader.
        voters: All voters.
        failed: How often the leader has transferred leadership since its state is wrong.
    """
    others = sorted(set(voters) - {node_id}, key=lambda other: (other < node_id, other))
    return others[(failed - 1) % len(others)] if failed and others else NOBODY


class ConsistencyCheck(Service):
    name = "consistency check"
    topic = b"D"
    cause = "The cause is the memory or the disk of its host, or a defect of respraft"
    manual = MANUAL

    def __init__(
        self,
        node: ConsensusNode[Any],
        *,
        send: Send,
        scan: Callable[[bytes], Future[Iterator[tuple[bytes, bytes]]]],
        part_weight: int = PART_WEIGHT,
    ) -> None:
        """Compare whenever an entry asks for it.

        Args:
            node: This node.
            send: Sends a bus message.
            scan: Begins to read the rows of the state from a key on.
            part_weight: The same on all nodes of a version.
        """
        self._node = node
        self._send_to = send
        self._scan = scan
        self._version = self._version_of_rows()
        self._loop = asyncio.get_running_loop()
        self._compared_s = self._loop.time()  # When the last check began.
        self._digests = Digests(self._loop, self._computed, part_weight=part_weight)
        self._began: Index = 0  # The first entry of that check. 0: this process has not applied it.
        self._at_first: tuple[StoreSize, int] | None = None  # The state and `Digests.weight` at that time.
        self._low = b""  # Where the check continues, unless this is empty.
        self._reading: Index = 0  # The entry of the part that begins there.
        self._checks: dict[Index, Index] = {}  # For recent parts: the first entry of their check.
        self._lasts: set[Index] = set()  # Those of them with which some node's state ends.
        self._outvoted: dict[NodeId, Index] = {}  # The newest other part in which a node was not confirmed.
        self._received: dict[Index, dict[NodeId, bytes]] = {}  # Only comparisons with a digest of this node.
        self._early: dict[NodeId, dict[Index, Digest]] = {}  # Digests that other nodes had before this one.
        self._reported: dict[Index, set[NodeId]] = {}  # Nodes whose difference is in the log.
        self._judged: Index = 0  # The newest comparison that needs no more digests.
        self._connected: set[NodeId] = set()
        self.undecided = False
        """In the last check the states differed, and no majority had the same one."""
        self._differences = RecentRise(metrics.count_differences, time.monotonic)
        self._was_wrong = False  # At the last look.
        self._transfers = 0  # Of leadership, since the state is wrong.
        node.replica.snapshots.compare(self._compare)

    def _version_of_rows(self) -> str:
        """See `Digest.version`."""
        return version.VERSION

    def start(self, jobs: Jobs) -> None:
        self._remember()
        jobs.repeat(CHECK_S, self._look)

    def in_status(self, status: NodeStatus) -> NodeStatus:
        return replace(status, data_differs=True) if self.undecided else status

    def in_view(self, view: NodeView) -> NodeView:
        return view.amended(data_differed=self._differences.look())

    async def _look(self) -> None:
        """Begin a comparison if one is due, or have a wrong state replaced."""
        node = self._node
        if self._was_wrong and not node.replica.status().state_is_wrong:
            unmark_wrong(node.config.node.data_dir)
            _log.warning("this node has copied the data of the leader, because its own data was wrong")
        self._keep_only_state()
        self._hurry_if_needed()
        state = node.replica.status()
        self._was_wrong = state.state_is_wrong
        if not state.state_is_wrong:
            self._transfers = 0
            self._digests.defects.raise_last()
            self._begin_if_due()
        elif state.raft.leader == node.node_id:
            await node.hand_over(successor(node.node_id, voters_of(node), self._transfers))
            self._transfers += 1
        elif state.raft.leader != NOBODY and not node.states.installing:
            self._send_to(state.raft.leader, WANTED)

    def replace_state(self) -> None:
        """Serve no clients until a snapshot has replaced the state of this node, also after a restart."""
        self._give_up_state()  # First, because the disk may be faulty.
        with contextlib.suppress(OSError):  # After a restart, the next comparison finds it again.
            mark_wrong(self._node.config.node.data_dir)

    async def stop(self) -> None:
        self._digests.close()

    # -- BusReceiver ---------------------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        """If a digest is lost, the next comparison has another one."""
        self._connected.add(peer)

    def link_down(self, peer: NodeId) -> None:
        """The digest of a node stays what it was."""
        self._connected.discard(peer)

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        """Take the digest of another node, or send it a snapshot. Raises ValueError if it makes no sense."""
        if data == WANTED:
            state = self._node.replica.status()
            if state.raft.leader == self._node.node_id and not state.state_is_wrong:
                self._node.states.send(sender)
            return
        digest = decoded(_decode, data)
        if digest.version != self._version or not voters_of(self._node):
            return
        if digest.index in self._received:
            self._take(sender, digest)
            self._judge(digest.index)
        elif not self._received or digest.index > max(self._received):
            early = self._early.setdefault(sender, {})
            early[digest.index] = digest
            if len(early) > KEPT:
                del early[next(iter(early))]

    # -- Private -------------------------------------------------------------------------------------

    def _remember(self) -> None:
        """Continue to wait for another state if an earlier process has found this one wrong."""
        if is_marked_wrong(self._node.config.node.data_dir):
            self._give_up_state()
            self._keep_only_state()

    def _keep_only_state(self) -> None:
        """Serve clients with a wrong state if there is no other voter that could send a right one."""
        node = self._node
        if (
            node.replica.status().state_is_wrong
            and voters_of(self._node) == (node.node_id,)
            and not node.states.installing
        ):
            _log.error(
                "part of the data of this node may be wrong, but there is no other voter from which it could "
                "copy the data. Compare important keys with a backup"
            )
            node.driver.wake()
            node.replica.snapshots.keep_state()
            unmark_wrong(node.config.node.data_dir)

    def _begin_if_due(self) -> None:
        if self._node.replica.gate.is_closed or self._node.replica.suspects.entry is not None:
            return  # The entry would wait, and more would follow it.
        interval_s = self._node.config.storage.compare_interval_s
        if not interval_s or self._digests.pending:
            return
        is_due = bool(self._low) or self._loop.time() - self._compared_s >= interval_s
        if is_due and (time.monotonic() >= self._digests.rested_s or self._is_urgent()):
            self._node.driver.wake()
            self._node.replica.snapshots.propose_comparison(self._low)

    def _hurry_if_needed(self) -> None:
        if not self._digests.pending:
            return
        config = self._node.config
        room = free_bytes_of(config.node.data_dir) - config.storage.free_bytes_min
        if self._is_replaced(self._reading) or pins_much(self._node.state_size(), room) or self._is_urgent():
            self._digests.hurry()

    def _is_urgent(self) -> bool:
        if not self._low or self._at_first is None:
            return False
        size, weight = self._at_first
        return max(self._outvoted.values(), default=-1) >= self._began or is_outrun(
            size, self._node.state_size(), self._digests.weight - weight
        )

    def _compare(self, index: Index, low: bytes) -> None:
        """Compute the digest of the part that begins at `low`. `index` is the last entry of the state."""
        pending = self._digests.pending
        if pending and low == self._low:
            return  # The leader has repeated its entry, or this node is slow and leaves out one check.
        if not low:
            self._compared_s, self._began = self._loop.time(), index
        if not low or self._at_first is None or self._is_replaced(self._reading):
            self._at_first = self._node.state_size(), self._digests.weight
        self._low, self._reading = low, index
        # A node that catches up has no time for parts that the others have judged long ago.
        if not pending or (pending == 1 and self._node.replica.readiness.is_ready):
            self._checks[index] = self._began
            self._digests.begin(index, self._scan(low))
            if self._is_urgent():
                self._digests.hurry()

    def _is_replaced(self, index: Index) -> bool:
        """Return whether another state has replaced the one that this node had after entry `index`."""
        return index <= self._node.replica.snapshots.installed_index

    def _computed(self, index: Index, digest: bytes, following: bytes = b"") -> None:
        if self._is_replaced(index):
            self._checks.pop(index, None)
            return
        if index == self._reading:
            self._low = following
        node_id = self._node.node_id
        own = Digest(self._version, index, digest, is_last=not following)
        data = _encode(own)
        configuration = self._node.replica.status().raft.configuration
        for peer in configuration.peers_of(node_id) if configuration is not None else ():
            self._send_to(peer, data)
        self._end_earlier()
        self._received[index] = {}
        self._take(node_id, own)
        for sender, early in self._early.items():
            if index in early:
                self._take(sender, early[index])
            self._early[sender] = {later: digest for later, digest in early.items() if later > index}
        self._judge(index)

    def _take(self, node_id: NodeId, digest: Digest) -> None:
        self._received[digest.index][node_id] = digest.value
        if digest.is_last:
            self._lasts.add(digest.index)

    def _votes(self, index: Index) -> Mapping[NodeId, bytes]:
        """Return the digests of a part. In the last one, a node that was outvoted before agrees with none."""
        votes = dict(self._received[index])
        for node_id, part in self._outvoted.items():
            is_mended = node_id == self._node.node_id and self._is_replaced(part)
            is_earlier = self._checks.get(index, index) <= part < index
            if index in self._lasts and node_id in votes and is_earlier and not is_mended:
                votes[node_id] = UNREADABLE
        return votes

    def _end_earlier(self) -> None:
        """Judge earlier comparisons without the digests that are missing, because a new one begins.

        A connected node is only slow, or has left out a comparison. So its digests must be missing KEPT times
        until this node says that there is no majority.
        """
        voters = voters_of(self._node)
        earlier = sorted(self._received)
        for index in earlier:
            verdict = judge(self._votes(index), voters, last=True)
            may_change = self._connected.intersection(voters) - self._received[index].keys()
            forgotten = index in earlier[: 1 - KEPT]
            if index > self._judged and (forgotten or not (verdict.undecided and may_change)):
                self._conclude(index, verdict)
            if forgotten:
                del self._received[index]
                self._reported.pop(index, None)
                self._checks.pop(index, None)
                self._lasts.discard(index)

    def _judge(self, index: Index) -> None:
        self._conclude(index, judge(self._votes(index), voters_of(self._node)))

    def _conclude(self, index: Index, verdict: Finding) -> None:
        if index not in self._lasts:
            for node_id in self._received[index] if verdict.undecided else verdict.wrong:
                self._outvoted[node_id] = max(index, self._outvoted.get(node_id, 0))
            return
        reported = self._reported.setdefault(index, set())
        news = [node_id for node_id in verdict.wrong if node_id not in reported]
        if verdict.undecided and NOBODY not in reported:
            news = [NOBODY]
            self._report_tie(index)
        reported.update(news)
        if news:
            metrics.STATES_DIFFERENT.inc()
        elif verdict.complete and not reported:
            metrics.STATES_SAME.inc()
            reported.add(self._node.node_id)
        if verdict.complete and index >= self._judged:
            self._judged, self.undecided = index, verdict.undecided
        for node_id in news:
            self._report(node_id, index)

    def _report_tie(self, index: Index) -> None:
        _log.critical(
            "the nodes have different data after entry %d, and no majority has the same. No node can know "
            "which data is right. See %s",
            index,
            self.manual,
        )

    def _report(self, node_id: NodeId, index: Index) -> None:
        is_own = node_id == self._node.node_id
        if node_id == NOBODY or (is_own and self._is_replaced(index)):  # Then a digest came late.
            return
        name = "this node" if is_own else f"node {node_id}"
        if self._received[index][node_id] == UNREADABLE:
            finding = f"{name} cannot read its data for the comparison after entry {index}. Check its disk"
        else:
            finding = (
                f"the data of {name} differs from that of the majority after entry {index}. {self.cause}"
            )
        level = logging.CRITICAL if is_own else logging.ERROR
        _log.log(level, "%s. It serves no clients until it has copied the data of the leader", finding)
        if is_own:
            self.replace_state()

    def _give_up_state(self) -> None:
        self._node.driver.wake()
        self._node.replica.give_up_state()
