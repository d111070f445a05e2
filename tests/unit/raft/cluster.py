"""A cluster of Raft cores in memory, for the tests and scripts of the core.

`Cluster` is a network that keeps every message until somebody delivers it. Each node has a `Host`, which is a
minimal driver. It does what a `Ready` asks for, and holds each log write until somebody completes it. A crash
loses everything that was not written. Time passes only by calls.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from respraft.config import RaftConfig
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration, Member
from respraft.raft.log import RaftLog
from respraft.raft.message import (
    KIND_CONFIGURATION,
    KIND_NORMAL,
    Entry,
    HardState,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
    ReadIndexResponse,
    SnapshotPoint,
    Term,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.node import RaftNode
from respraft.raft.ready import LogWrite, Ready, Role
from tests.unit.raft.invariants import check_node

TICK_MS = 10
WALL_START_MS = 1_700_000_000_000


def configuration_of(voters: Iterable[NodeId], learners: Iterable[NodeId] = ()) -> Configuration:
    """Return a configuration without addresses."""
    roles = {**dict.fromkeys(voters, True), **dict.fromkeys(learners, False)}
    return Configuration(tuple(Member(each, "", "", each, roles[each]) for each in sorted(roles)))


def first_entry(configuration: Configuration) -> Entry:
    """Return the entry that `bootstrap` writes."""
    return Entry(1, 1, 0, KIND_CONFIGURATION, configuration.encode())


def entries_of(terms: Sequence[Term], *, first: Index = 1) -> list[Entry]:
    """Return entries with these terms. Each payload names the entry's index and term."""
    return [
        Entry(index, term, 0, KIND_NORMAL, b"%d/%d" % (index, term))
        for index, term in enumerate(terms, first)
    ]


class Disk:
    """A durable log, a hard state and a flushed state in memory. Implements `LogReader`."""

    def __init__(self, entries: Iterable[Entry] = (), hard_state: HardState | None = None) -> None:
        self.log = list(entries)  # The entries after the base.
        self.hard_state = hard_state or HardState()
        self.flushed_index: Index = 0  # A crash keeps the state up to here.
        self._base = SnapshotPoint()
        self._base_configuration: Configuration | None = None

    def write(self, write: LogWrite) -> None:
        """Make a write durable."""
        assert write.hard_state.term >= self.hard_state.term
        if write.snapshot is not None:
            assert not write.entries and not write.first_index
            self._base = write.snapshot.point
            self._base_configuration = Configuration.decode(write.snapshot.configuration)
            self.flushed_index = self._base.index
            self.log.clear()
        if write.first_index:
            self._cut(write.first_index)
        if write.entries:
            place = write.entries[0].index - self.first_index()
            assert 0 <= place <= len(self.log), "the write would leave a gap in the log"
            self.log[place:] = write.entries
        self.hard_state = write.hard_state

    def _cut(self, first_index: Index) -> None:
        assert first_index > self.first_index(), "these entries were removed before"
        assert first_index <= self.flushed_index + 1, "entries were removed that are not in the flushed state"
        self._base_configuration = self.configuration_at(first_index - 1)
        last = self.log[first_index - 1 - self.first_index()]
        del self.log[: first_index - self.first_index()]
        self._base = SnapshotPoint(last.index, last.term, last.time_ms)

    def configuration_at(self, index: Index) -> Configuration | None:
        """Return the newest configuration up to `index`."""
        configuration = self._base_configuration
        for entry in self.log[: index - self._base.index]:
            if entry.kind == KIND_CONFIGURATION:
                configuration = Configuration.decode(entry.payload)
        return configuration

    def has(self, entry: Entry) -> bool:
        """Whether this disk has the entry in its log or state. A state contains only committed entries."""
        place = entry.index - self.first_index()
        return place < 0 or self.log[place : place + 1] == [entry]

    def base(self) -> SnapshotPoint:
        return self._base

    def first_index(self) -> Index:
        return self._base.index + 1

    def last_index(self) -> Index:
        return self._base.index + len(self.log)

    def term(self, index: Index) -> Term:
        return self.log[index - self.first_index()].term

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        assert self.first_index() <= low < high <= self.last_index() + 1, (
            f"the log does not have all entries from {low} to {high - 1}"
        )
        low, high = low - self._base.index, high - self._base.index
        taken = self.log[low - 1 : low]
        for entry in self.log[low : high - 1]:
            bytes_max -= len(entry.payload)
            if bytes_max < len(taken[0].payload):
                break
            taken.append(entry)
        return taken


@dataclass
class Envelope:
    """A message that was sent and not delivered."""

    sender: NodeId
    to: NodeId
    message: Message


class Host:
    """One node with its disk. It is a minimal driver that keeps the contract of `ready.py`."""

    def __init__(self, cluster: Cluster, node_id: NodeId, disk: Disk, *, wall_skew_ms: int = 0) -> None:
        self.cluster = cluster
        self.id = node_id
        self.disk = disk
        self.up = False
        self.starts = 0
        self.write: LogWrite | None = None  # The write in flight.
        self.wall_skew_ms = wall_skew_ms
        self.applied: list[Entry] = []  # Since the last start.
        self.snapshots: list[NodeId] = []  # Peers that need a snapshot.
        self.reads: dict[object, Index] = {}
        self.reads_refused: list[object] = []
        self.node: RaftNode
        self.start()

    def start(self) -> None:
        """Create the node from what is on disk."""
        assert not self.up, "the node is already running"
        self.up = True
        self.starts += 1
        log = RaftLog(
            self.disk,
            applied_index=self.disk.flushed_index,
            commit_index=self.disk.hard_state.commit,
            cache_bytes_max=self.cluster.config.entry_cache_bytes,
        )
        self.node = RaftNode(
            node_id=self.id,
            config=self.cluster.config,
            log=log,
            hard_state=self.disk.hard_state,
            configuration=self.disk.configuration_at(self.disk.flushed_index),
            clock=LogClock(),
            rng=random.Random(f"{self.cluster.seed}/{self.id}/{self.starts}"),
        )
        self.applied = []
        self.snapshots = []

    def crash(self, *, write_survives: bool = False) -> None:
        """Stop the node. A write in flight is lost, or it survives although nobody was told."""
        if write_survives and self.write is not None:
            self.disk.write(self.write)
        self.up = False
        self.write = None

    def observe(self) -> None:
        """Begin a turn."""
        monotonic_ms = float(self.cluster.time_ms)
        self.node.clock.observe(monotonic_ms, WALL_START_MS + self.cluster.time_ms + self.wall_skew_ms)

    def turn(self) -> Ready:
        """End a turn: do what the node asks for."""
        while True:
            ready = self.node.take_ready(write_allowed=True)
            check_node(self.node)
            self.cluster.on_ready(self, ready)
            for to, message in ready.messages:
                self.cluster.send(self.id, to, message)
            if ready.write is not None:
                assert self.write is None, "two writes at a time"
                self.write = ready.write
            self.snapshots += ready.snapshots
            if ready.committed:
                self.applied += ready.committed
                self.node.applied(ready.committed[-1].index)
            self.reads.update(ready.reads)
            self.reads_refused += ready.reads_refused
            if not ready.more:
                return ready

    def persist(self) -> None:
        """Complete the write in flight."""
        assert self.write is not None, f"n{self.id} has no write in flight"
        write, self.write = self.write, None
        self.disk.write(write)
        self.observe()
        self.node.persisted(write.number)
        for to, message in write.messages:
            if message.term == self.node.term:
                self.cluster.send(self.id, to, message)
        self.turn()

    def receive(self, message: Message) -> None:
        """Handle a message in a separate turn."""
        self.observe()
        if isinstance(message, ReadIndexResponse):
            self.reads[message.token] = message.index
        self.node.step(message)
        self.turn()

    def tick(self, count: int = 1) -> None:
        """Handle ticks, each in a separate turn. This does not advance the cluster's clock."""
        for _ in range(count):
            self.observe()
            self.node.tick()
            self.turn()

    def flush(self, index: Index) -> None:
        """Make the state durable up to `index`."""
        assert self.disk.flushed_index <= index <= self.node.log.applied_index
        self.disk.flushed_index = index

    def compact(self, index: Index) -> None:
        """Flush the state and remove the log up to `index`, in a separate turn."""
        self.flush(self.node.log.applied_index)
        self.observe()
        self.node.compact_to(index)
        self.turn()

    def snapshot(self) -> InstallSnapshot:
        """Return a snapshot of this node's applied state, as it arrives after a transfer."""
        log = self.node.log
        index = log.applied_index
        at = self.disk.base()
        if index > at.index:
            entry = self.disk.entries(index, index + 1, 0)[0]
            at = SnapshotPoint(entry.index, entry.term, entry.time_ms)
        configuration = self.disk.configuration_at(index)
        assert configuration is not None
        return InstallSnapshot(self.node.term, at, configuration.encode(), 0, None)

    def install(self, snapshot: InstallSnapshot) -> None:
        """Handle the arrival of a snapshot in a separate turn."""
        self.observe()
        self.node.install_snapshot(snapshot)
        self.turn()

    def snapshot_ended(self, peer: NodeId) -> None:
        """Handle the end of a transfer in a separate turn."""
        self.snapshots.remove(peer)
        self.observe()
        self.node.snapshot_ended(peer)
        self.turn()

    def propose(self, *payloads: bytes) -> None:
        """Propose these payloads in one turn."""
        self.observe()
        for payload in payloads:
            self.node.propose(payload)
        self.turn()


class Cluster:
    """Hosts and the messages between them. Nothing happens unless a test asks for it."""

    def __init__(
        self,
        nodes: int | Iterable[NodeId] = 3,
        *,
        learners: Iterable[NodeId] = (),
        config: RaftConfig | None = None,
        seed: object = 0,
        terms: Sequence[Term] = (1,),
    ) -> None:
        """Create a cluster whose nodes all have the same log, which starts with the configuration.

        Args:
            nodes: The ids of the voters, or their number.
            learners: Members without a vote.
            config: Timing and limits.
            seed: For the nodes' random numbers.
            terms: The terms of the entries. The first entry is the configuration.
        """
        voters = range(1, nodes + 1) if isinstance(nodes, int) else list(nodes)
        self.config = config or RaftConfig()
        self.seed = seed
        self.time_ms = 0
        self.mail: list[Envelope] = []
        self.cut: set[tuple[NodeId, NodeId]] = set()  # Links (from, to) that lose all messages.
        self.watch: Callable[[Host, Ready], None] | None = None
        self.watch_mail: Callable[[Envelope], None] | None = None
        self.configuration = configuration_of(voters, learners)
        self.hosts: dict[NodeId, Host] = {}
        for node_id in [*voters, *learners]:
            self.hosts[node_id] = Host(self, node_id, self.disk_with(terms))

    def __getitem__(self, node_id: NodeId) -> Host:
        return self.hosts[node_id]

    def disk_with(self, terms: Sequence[Term], *, term: Term = 0, vote: NodeId = 0) -> Disk:
        """Return a disk with entries of these terms. The hard state has at least the last term."""
        log = [first_entry(self.configuration), *entries_of(terms[1:], first=2)] if terms else []
        term = max(term, terms[-1] if terms else 0)
        return Disk(log, HardState(term, vote, 1 if terms else 0))

    def replace(self, node_id: NodeId, disk: Disk) -> Host:
        """Restart a node with another disk."""
        self.hosts[node_id] = Host(self, node_id, disk)
        return self.hosts[node_id]

    def spawn(self, node_id: NodeId) -> Host:
        """Start an empty node that a later change can add."""
        assert node_id not in self.hosts, "the node already exists"
        return self.replace(node_id, Disk())

    def on_ready(self, host: Host, ready: Ready) -> None:
        """Show a `Ready` to the watcher before the host carries it out."""
        if self.watch is not None:
            self.watch(host, ready)

    def send(self, sender: NodeId, to: NodeId, message: Message) -> None:
        """Keep a message until it is delivered."""
        if (sender, to) not in self.cut and to in self.hosts:
            envelope = Envelope(sender, to, message)
            self.mail.append(envelope)
            if self.watch_mail is not None:
                self.watch_mail(envelope)

    def isolate(self, node_id: NodeId) -> None:
        """Lose all messages from and to a node, including waiting ones."""
        for other in self.hosts:
            self.cut |= {(node_id, other), (other, node_id)}
        self.mail = [each for each in self.mail if node_id not in (each.sender, each.to)]

    def heal(self) -> None:
        """End all cuts."""
        self.cut.clear()

    def deliver(self, envelope: Envelope) -> None:
        """Deliver a message. A stopped node misses it."""
        host = self.hosts[envelope.to]
        if host.up:
            host.receive(envelope.message)

    def take(self, kind: type[Message], *, to: NodeId = 0, sender: NodeId = 0) -> list[Envelope]:
        """Remove and return all waiting messages of a kind."""
        taken = [
            each
            for each in self.mail
            if isinstance(each.message, kind) and to in (0, each.to) and sender in (0, each.sender)
        ]
        self.mail = [each for each in self.mail if not any(each is other for other in taken)]
        return taken

    def step(self) -> bool:
        """Deliver the oldest message, or complete a write. Return whether there was one."""
        if self.mail:
            self.deliver(self.mail.pop(0))
            return True
        for node_id in sorted(self.hosts):
            if self.hosts[node_id].write is not None:
                self.hosts[node_id].persist()
                return True
        return False

    def settle(self) -> None:
        """Deliver messages and complete writes until nothing is left. No time passes."""
        for _ in range(10_000):
            if not self.step():
                return
        raise AssertionError("the nodes keep sending messages or writing")

    def pass_ticks(self, count: int = 1, *, settle: bool = True) -> None:
        """Let time pass on all running nodes."""
        for _ in range(count):
            self.time_ms += TICK_MS
            for node_id in sorted(self.hosts):
                if self.hosts[node_id].up:
                    self.hosts[node_id].tick()
            if settle:
                self.settle()

    def elect(self, node_id: NodeId) -> Host:
        """Make a node leader, and settle."""
        host = self.hosts[node_id]
        host.observe()
        host.node.campaign()
        host.turn()
        self.settle()
        assert host.node.role is Role.LEADER, f"n{node_id} was not elected: {host.node.status()}"
        return host

    def elect_by(self, node_id: NodeId, voters: Iterable[NodeId]) -> Host:
        """Make a node leader with the votes of `voters`. No other message arrives."""
        host = self.hosts[node_id]
        host.observe()
        host.node.campaign(transfer=True)
        host.turn()
        host.persist()
        for voter in voters:
            for envelope in self.take(VoteRequest, to=voter):
                self.deliver(envelope)
            self.hosts[voter].persist()
        for envelope in self.take(VoteResponse, to=node_id):
            self.deliver(envelope)
        self.take(VoteRequest)
        assert host.node.role is Role.LEADER, f"n{node_id} was not elected: {host.node.status()}"
        return host

    def leader(self) -> Host | None:
        """Return the leader of the newest term, if there is one."""
        leaders = [host for host in self.hosts.values() if host.up and host.node.role is Role.LEADER]
        return max(leaders, key=lambda host: host.node.term, default=None)
