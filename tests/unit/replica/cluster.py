"""A cluster of replicas in one thread. The test controls the network and the disks.

Time passes only in `advance`. Messages arrive in the order in which they were sent, unless the test changes
`wire`. A log write completes at once unless `disk_held` is set."""

import random
from collections import defaultdict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from respraft.commands.registry import lookup
from respraft.config import (
    TICK_MS,
    ClientConfig,
    ClusterConfig,
    Config,
    HttpConfig,
    MemberConfig,
    NodeConfig,
    PeerConfig,
    RaftConfig,
)
from respraft.engine.effects import ALL_EFFECTS
from respraft.engine.state_machine import KeyspaceMachine
from respraft.node.log_writer import carry_out
from respraft.raft.clock import LogClock
from respraft.raft.configuration import Configuration
from respraft.raft.log import RaftLog
from respraft.raft.message import NOBODY, InstallSnapshot, NodeId, SnapshotPoint
from respraft.raft.node import RaftNode
from respraft.raft.ready import LogWrite, Role
from respraft.replica.answer import Answer, Refusal
from respraft.replica.applier import META_CONFIGURATION, load_applied
from respraft.replica.bundle import Bundle
from respraft.replica.group_commit import HOLD_MS
from respraft.replica.membership.bootstrap import PeerIdentity
from respraft.replica.membership.conf_change import Action
from respraft.replica.membership.rollback_check import nonce_of
from respraft.replica.payload import size_of
from respraft.replica.replica import Replica
from respraft.replica.state_machine import Command, Effect
from respraft.replica.status import Identity, ReplicaMessage
from respraft.storage.state_memory import MemoryStateStore
from respraft.watchdog.underway import Underway
from respraft.worker.inline import InlineWorkers
from respraft.worker.interface import TaskState
from tests.simulation.log_disk import DiskLog, LogDisk, open_disk_log
from tests.support.marks import MemoryMarks

WALL_MS = 1_700_000_000_000


@dataclass(frozen=True)
class Sent:
    """A message that was sent and is not delivered."""

    to: NodeId
    sender: NodeId
    incarnation: int
    message: ReplicaMessage


class HeldWorkers(InlineWorkers):
    """A long command stays in the state that the test gives to its task."""

    def __init__(self):
        self.tasks = []  # Those that are not closed.
        self.started = 0

    def start_write(self, store, job):
        return self._held(super().start_write(store, job))

    def start_read(self, store, job, buffered):
        return self._held(super().start_read(store, job, buffered))

    def _held(self, task):
        task.state, task.close = TaskState.PREPARING, lambda: self.tasks.remove(task)
        self.tasks.append(task)
        self.started += 1
        return task


@dataclass
class Node:
    """One node: its disks, and its present process."""

    id: NodeId
    disk: LogDisk
    incarnation: int
    level: int = 1  # The feature level that its release supports. With 1, no log entry raises it.
    held_level: int = 0
    lives: int = 0
    up: bool = True
    disk_held: bool = False
    holding: bool = False
    wall_offset_ms: int = 0
    buffer_is_full: bool = False
    flush_held: bool = False
    write: LogWrite | None = None
    flush: Callable[[], None] | None = None
    wants: list[NodeId] = field(default_factory=list)  # Peers that it is to send a snapshot to.
    states: dict[int, MemoryStateStore] = field(default_factory=dict)
    targets: dict[NodeId, str] | None = None
    links: set[NodeId] = field(default_factory=set)  # Brought up by `Cluster.link`.
    answers: dict[object, list[Answer]] = field(default_factory=dict)
    effects: list[Effect] = field(default_factory=list)
    effects_missed: bool = False
    log: DiskLog = field(init=False)
    replica: Replica = field(init=False)
    core: RaftNode = field(init=False)
    machine: KeyspaceMachine = field(init=False)
    workers: HeldWorkers = field(init=False)

    @property
    def state(self) -> MemoryStateStore:
        """Return the state that the log names."""
        return self.states[self.log.state_number()]

    def replies(self, client: object) -> list[object]:
        """Return all replies to `client`; a refusal once per command."""
        out: list[object] = []
        for answer in self.answers.get(client, []):
            out += answer.replies if answer.refusal is None else [answer.refusal] * answer.count
        return out


class Cluster:
    """Nodes 1..n, formed and led unless told otherwise."""

    def __init__(
        self,
        size: int = 3,
        *,
        seed: int = 1,
        form: bool = True,
        raft: RaftConfig | None = None,
        incarnations: int = 100,
        level: int = 1,
    ) -> None:
        """Create the nodes. Node n has the incarnation `incarnations` + n, which differs between clusters."""
        self.raft = raft or RaftConfig()
        self.now_ms = 1000.0
        self.wire: deque[Sent] = deque()
        self.lost: list[Sent] = []
        self.lose: Callable[[Sent], bool] = lambda sent: False
        self.newcomers: set[NodeId] = set()  # Started without a list of members.
        self._seed = seed
        self.members = tuple(
            MemberConfig(id=i, peer=f"127.0.0.1:{7100 + i}", client=f"127.0.0.1:{7000 + i}")
            for i in range(1, size + 1)
        )
        self._incarnations = incarnations
        self.nodes = {
            member.id: self._new_node(member.id, incarnations + member.id) for member in self.members
        }
        for node in self.nodes.values():
            node.level = level
            self.boot(node)
        if form:
            self.form()

    # -- Life and death ------------------------------------------------------------------------------

    def form(self) -> None:
        """Connect all nodes, and wait for a leader and for the sessions of all nodes."""
        self.connect()
        self.until(
            lambda: self.leader_id() != NOBODY and all(n.replica.status().session for n in self.live())
        )

    def connect(self) -> None:
        """Bring all links up."""
        for node in self.live():
            for peer in self.live():
                if peer is not node:
                    node.replica.link_up(self.identity(peer))
        self.settle()

    def boot(self, node: Node) -> None:
        """Start a process of `node` from its log and its state."""
        node.lives += 1
        node.up = True
        node.write = node.flush = None
        node.wants = []
        node.answers = {}
        node.effects, node.effects_missed = [], False
        config = self.config(node.id)
        node.log = open_disk_log(node.disk, node.id, "test", incarnation=node.incarnation)
        number = node.log.state_number()
        node.states = {number: node.states[number]}
        node.workers = HeldWorkers()
        node.machine = KeyspaceMachine(node.state, lookup=lookup, workers=node.workers)
        node.machine.want_effects(ALL_EFFECTS)
        applied_index = load_applied(node.machine)[0]
        configuration = node.machine.meta(META_CONFIGURATION)
        hard_state = node.log.hard_state()
        node.core = RaftNode(
            node_id=node.id,
            config=config.raft,
            log=RaftLog(
                node.log,
                applied_index=applied_index,
                commit_index=hard_state.commit,
                cache_bytes_max=config.raft.entry_cache_bytes,
                size_of=size_of,
            ),
            hard_state=hard_state,
            configuration=Configuration.decode(configuration) if configuration else None,
            clock=LogClock(),
            rng=random.Random(self._seed * 1000 + node.id * 10 + node.lives),
        )
        starts = node.log.identity().start_counter
        node.replica = Replica(
            identity=Identity(node.id, node.incarnation, starts, nonce_of(starts, node.lives), node.level),
            config=config,
            core=node.core,
            machine=node.machine,
            wants_flush=lambda: node.buffer_is_full,
        )
        self.observe(node)

    def newcomer(self, node_id: NodeId) -> Node:
        """Start a node that has an id and knows no cluster."""
        self.nodes[node_id] = node = self._new_node(node_id, self._incarnations + node_id)
        self.newcomers.add(node_id)
        self.boot(node)
        return node

    def link(self) -> None:
        """Bring up the links that both sides want, as the network would."""
        for node in self.live():
            for peer in self.live():
                if peer is node or node.targets is None or peer.id not in node.targets:
                    continue
                ours = node.replica.check_peer(self.identity(peer))
                theirs = peer.replica.check_peer(self.identity(node))
                if ours is None and theirs is None and peer.id not in node.links:
                    node.links.add(peer.id)
                    node.replica.link_up(self.identity(peer))
                elif theirs is not None:
                    node.links.discard(peer.id)
                    node.replica.refused(peer.id, theirs.text, removed=theirs.removed)
        self.settle()

    def identity(self, node: Node) -> PeerIdentity:
        """Return what a node says in a handshake."""
        origin = node.replica.membership.origin
        address, configured_at = node.replica.membership.own_address
        empty = node.core.last_index == 0
        founders = node.replica.membership.founders
        return PeerIdentity(
            node.id,
            node.incarnation,
            empty,
            origin,
            address,
            configured_at,
            founders,
            node.replica.identity.nonce,
            node.level,
            node.held_level,
            committed_address=node.replica.membership.committed_address,
        )

    def change(self, node_id: NodeId, action: Action, *, timeout_ms: float = 5000) -> object:
        """Ask a node for a change; return the client that waits for it."""
        client = object()
        refusal = self.nodes[node_id].replica.membership.ask(client, action, self.now_ms, timeout_ms)
        if refusal is not None:
            self.nodes[node_id].answers[client] = [Answer(client, 1, (), refusal)]
        self.settle()
        self.advance(TICK_MS)  # With the next tick the nodes say whom they dial.
        self.link()
        return client

    def crash(self, node_id: NodeId) -> None:
        """Crash a node. Data that was not synced, and messages to and from the node, are lost."""
        node = self.nodes[node_id]
        node.up = False
        node.disk.crash()
        for state in node.states.values():
            state.crash()
        self.wire = deque(sent for sent in self.wire if node_id not in (sent.to, sent.sender))
        for peer in self.live():
            peer.replica.link_down(node_id)

    def restart(self, node_id: NodeId) -> None:
        """Start a crashed node again, and connect it."""
        node = self.nodes[node_id]
        self.boot(node)
        for peer in self.live():
            if peer is not node:
                peer.replica.link_up(self.identity(node))
                node.replica.link_up(self.identity(peer))
        self.settle()

    # -- Clients -------------------------------------------------------------------------------------

    def submit(
        self, node_id: NodeId, client: object, commands: Sequence[str | Command], *, database: int = 0
    ) -> Refusal | None:
        """Give a client's commands to a node as `server/` would."""
        writes: list[Command] = []
        reads: list[tuple[int, Command]] = []
        for line in commands:
            command = line.encode().split() if isinstance(line, str) else line
            if command[0] in (b"GET", b"EXISTS", b"PTTL", b"DBSIZE"):
                reads.append((len(writes), command))
            else:
                writes.append(command)
        return self.nodes[node_id].replica.submit(Bundle(client, database, writes, reads, 100))

    def ask(self, node_id: NodeId, *commands: str | Command) -> list[object]:
        """Run commands on a node, and return the replies."""
        client = object()
        refusal = self.submit(node_id, client, commands)
        if refusal is not None:
            return [refusal]
        self.settle()
        return self.nodes[node_id].replies(client)

    # -- Time and messages ---------------------------------------------------------------------------

    def observe(self, node: Node) -> None:
        """Set the time of a node."""
        node.replica.observe(self.now_ms, WALL_MS + int(self.now_ms) + node.wall_offset_ms)

    def turn(self, node: Node) -> bool:
        """Take one turn of one node; return whether it did anything."""
        self.observe(node)
        output = node.replica.take_output()
        for to, message in output.messages:
            self._send(node, to, message)
        if output.write is not None:
            node.write = output.write
        outcome = node.replica.finish_turn()
        node.holding = outcome.hold_ms > 0
        if outcome.peers is not None:
            node.targets = outcome.peers
            node.links &= set(outcome.peers)
        if outcome.flush is not None:
            assert node.flush is None, "one flush at a time"
            node.flush = outcome.flush
        node.wants += outcome.snapshots
        if not node.flush_held:
            self.finish_flush(node)
        for answer in outcome.answers:
            node.answers.setdefault(answer.client, []).append(answer)
        node.effects += outcome.effects
        node.effects_missed |= outcome.effects_missed
        wrote = self.finish_write(node) if not node.disk_held else False
        moved = output.messages or output.write or outcome.answers or outcome.again or wrote
        return bool(moved or outcome.hold_ms)

    def finish_write(self, node: Node) -> bool:
        """Complete the log write that is running."""
        write = node.write
        if write is None:
            return False
        node.write = None
        carry_out(write, node.log)
        for to, message in node.replica.persisted(write.number):
            self._send(node, to, message)
        return True

    def finish_flush(self, node: Node) -> None:
        """Complete the flush that is running."""
        flush, node.flush = node.flush, None
        if flush is not None:
            flush()
            node.replica.snapshots.flushed()

    def compact(self, node: Node) -> None:
        """Flush a node's state and cut its log."""
        node.replica.snapshots.want_flush()
        self.settle()

    def take_snapshot(self, node: Node, to: NodeId) -> bytes:
        """Return a snapshot of a node's state for `to`."""
        node.replica.snapshots.begun(to, node.replica.status().applied_index)
        node.machine.begin_flush()()
        path = Path(f"{to}/{len(node.state.checkpoints)}")
        node.state.checkpoint(path)
        return node.state.checkpoints[path]

    def install(self, node: Node, snapshot: bytes) -> bool:
        """Install a snapshot; return whether the node needs it."""
        store = MemoryStateStore.loaded(snapshot)
        machine = KeyspaceMachine(store, lookup=lookup)
        configuration = machine.meta(META_CONFIGURATION)
        assert configuration is not None
        number = max(node.states) + 1
        node.states[number] = store
        self.observe(node)
        point = SnapshotPoint(*load_applied(machine))
        term = max(each.core.term for each in self.live())
        return node.replica.install_snapshot(InstallSnapshot(term, point, configuration, number, store))

    def catch_up(self) -> None:
        """Send all snapshots that peers need."""
        for node in self.live():
            while node.wants:
                to = node.wants.pop()
                self.install(self.nodes[to], self.take_snapshot(node, to))
                self.settle()
                node.replica.snapshots.ended(to)
        self.settle()

    def settle(self, passes: int = 1000) -> None:
        """Deliver messages and take turns until nothing happens. Time passes only while commands are held."""
        for _ in range(passes):
            moved = False
            if not self.wire and any(node.holding for node in self.live()):
                self.now_ms += HOLD_MS
            while self.wire:
                moved = True
                self.deliver(self.wire.popleft())
            for node in self.live():
                moved |= self.turn(node)
            if not moved:
                return
        raise AssertionError("the cluster does not come to rest")

    def deliver(self, sent: Sent) -> None:
        """Deliver a message if its receiver is up."""
        node = self.nodes[sent.to]
        if node.up:
            self.observe(node)
            node.replica.receive(sent.sender, sent.incarnation, sent.message)

    def advance(self, ms: float) -> None:
        """Let time pass on all nodes in ticks, and settle after each."""
        for _ in range(int(ms / TICK_MS)):
            self.now_ms += TICK_MS
            for node in self.live():
                self.observe(node)
                node.replica.tick()
            self.settle()

    def until(self, condition: Callable[[], bool], ms: float = 10_000) -> None:
        """Advance until `condition` holds."""
        for _ in range(int(ms / TICK_MS)):
            if condition():
                return
            self.advance(TICK_MS)
        raise AssertionError("it did not come about in time")

    # -- Looking -------------------------------------------------------------------------------------

    def live(self) -> list[Node]:
        """Return the nodes that are up, by id."""
        return [node for _, node in sorted(self.nodes.items()) if node.up]

    def leader_id(self) -> NodeId:
        """Return the leader that all live nodes know, or 0."""
        leaders = {node.core.leader for node in self.live()}
        if len(leaders) != 1:
            return NOBODY
        (leader,) = leaders
        node = self.nodes.get(leader)
        return leader if node is not None and node.up and node.core.role is Role.LEADER else NOBODY

    def leader(self) -> Node:
        """Return the leader that all live nodes know."""
        leader = self.leader_id()
        assert leader != NOBODY, "there is a leader"
        return self.nodes[leader]

    def followers(self) -> list[Node]:
        """Return the live nodes that do not lead."""
        return [node for node in self.live() if node.id != self.leader_id()]

    def config(self, node_id: NodeId) -> Config:
        """Return a node's configuration: defaults, and the members."""
        members = () if node_id in self.newcomers else self.members
        held = self.nodes[node_id].held_level if node_id in self.nodes else 0
        return Config(
            node=NodeConfig(id=node_id, data_dir=Path("unused")),
            client=ClientConfig(listen=f"127.0.0.1:{7000 + node_id}"),
            peer=PeerConfig(listen=f"127.0.0.1:{7100 + node_id}"),
            http=HttpConfig(listen=f"127.0.0.1:{7200 + node_id}"),
            cluster=ClusterConfig(id="test", members=members, feature_level_max=held),
            raft=self.raft,
        )

    def _new_node(self, node_id: NodeId, incarnation: int) -> Node:
        return Node(node_id, LogDisk(), incarnation, states={1: MemoryStateStore()})

    def _send(self, node: Node, to: NodeId, message: ReplicaMessage) -> None:
        sent = Sent(to, node.id, node.incarnation, message)
        if self.lose(sent):
            self.lost.append(sent)
        else:
            self.wire.append(sent)


class Supervised(Cluster):
    """Its nodes count their deaths."""

    def __init__(self, **options):
        self.stores = defaultdict(MemoryMarks)
        super().__init__(**options)

    def boot(self, node):
        left = node.machine.activity.underway if node.lives else Underway()
        super().boot(node)
        node.replica.deaths.resume(self.stores[node.id], left, int(self.now_ms), is_crash=False)
