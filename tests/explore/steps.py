"""What one input does to one node. The real core runs once for each pair of a state and an input.

Time stands still: what a timer would cause is an `Event`. Each message gets a number, so that a set of
messages is the bits of an integer.
"""

from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, TypeAlias

import msgspec

from respraft.raft import transfer
from respraft.raft.membership import ChangeRefused
from respraft.raft.message import (
    AppendResponse,
    HeartbeatRequest,
    Index,
    InstallSnapshot,
    Message,
    NodeId,
    ReadIndexRequest,
    ReadIndexResponse,
    VoteResponse,
)
from respraft.raft.ready import Ready, Role, TransferRefused
from tests.explore.bounds import Bounds, Event
from tests.explore.node_state import NodeState, fingerprint
from tests.explore.order_scenes import OrderScene
from tests.unit.raft.cluster import Cluster, Host, configuration_of

Mail: TypeAlias = int
"""A set of messages: one bit for each."""
Input: TypeAlias = Event | int
"""An event, or the number of a message."""
Addressed: TypeAlias = tuple[NodeId, Message | InstallSnapshot]


class Step(NamedTuple):
    """The result of an input."""

    node: NodeState
    sent: Mail
    read_index: Index | None  # The answer to the read, if this step gives it. 0: a refusal.


class _Outbox:
    """Takes the place of a host's cluster, and collects what the host sends."""

    def __init__(self, cluster: Cluster) -> None:
        self.config, self.seed, self.time_ms = cluster.config, cluster.seed, cluster.time_ms
        self.sent: list[Addressed] = []

    def on_ready(self, host: Host, ready: Ready) -> None:
        pass

    def send(self, sender: NodeId, to: NodeId, message: Message) -> None:
        self.sent.append((to, message))


class _NoChance:
    """The core draws only timeouts, which never end here."""

    def randrange(self, stop: int) -> int:
        return 0


class Steps:
    """The node states and messages that a search has met, and the steps between them."""

    def __init__(self, scene: OrderScene, bounds: Bounds) -> None:
        cluster = scene.begin()
        self._scene = scene
        self._bounds = bounds
        self._outbox = _Outbox(cluster)
        self._first_term = cluster.leader().node.term
        self._states: dict[bytes, NodeState] = {}
        self._numbers: dict[bytes, int] = {}
        self._steps: dict[tuple[NodeState, Input], Step] = {}
        self._outdated: dict[NodeState, tuple[int, Mail]] = {}  # Among the first so many messages.
        self.messages: list[Addressed] = []
        self.first_mail = self._mail_of((each.to, each.message) for each in cluster.mail)
        self.first_nodes = tuple(self._state_of(host) for _, host in sorted(cluster.hosts.items()))

    def take(self, node: NodeState, given: Input) -> Step:
        """Return what the input does to the node."""
        step = self._steps.get((node, given))
        if step is None:
            step = self._steps[node, given] = self._run(node.host(), given)
        return step

    def outdated(self, node: NodeState) -> Mail:
        """Return the messages that the node can only ignore or refuse from now on, even after a crash."""
        count, mail = self._outdated.get(node, (0, 0))
        if count < len(self.messages):
            for number, (to, message) in enumerate(self.messages[count:], count):
                if to == node.id and _is_outdated(message, node):
                    mail |= 1 << number
            self._outdated[node] = len(self.messages), mail
        return mail

    def describe(self, given: Input) -> str:
        """Return an input as the predicate of a sentence."""
        if isinstance(given, Event):
            return given.value
        _, message = self.messages[given]
        fields = msgspec.structs.asdict(message)
        if "entries" in fields:
            fields["entries"] = ",".join(f"{entry.index}/{entry.term}" for entry in message.entries)
        shown = [
            f"{name}={value}"
            for name, value in fields.items()
            if (value or value is False) and name not in ("wall_ms", "time_ms", "log_time", "configuration")
        ]
        return f"receives {type(message).__name__} {' '.join(shown)}"

    def _run(self, host: Host, given: Input) -> Step:
        host.cluster = self._outbox
        sent = self._outbox.sent = []
        if isinstance(given, Event):
            self._cause(host, given)
        elif isinstance(message := self.messages[given][1], InstallSnapshot):
            host.install(message)
        else:
            host.receive(message)
        while host.write is not None and host.id in self._bounds.instant:
            host.persist()
        assert host.node.rollback is None, "a sound disk is taken for one that was set back"

        sent += [(peer, host.snapshot()) for peer in host.snapshots]
        answers = [message.index for _, message in sent if isinstance(message, ReadIndexResponse)]
        answers += [*host.reads.values(), *(0 for _ in host.reads_refused)]
        if not host.node.reads.under_way:
            sent = [(to, message) for to, message in sent if not isinstance(message, HeartbeatRequest)]
        return Step(self._state_of(host), self._mail_of(sent), answers[0] if answers else None)

    def _cause(self, host: Host, event: Event) -> None:
        node = host.node
        host.observe()
        match event:
            case Event.SYNC:
                host.persist()
                return
            case Event.WRITE:
                node.expect_commit(self._scene.client_at, node.propose(b"write"))
            case Event.READ if node.role is Role.LEADER:
                node.read_index("read")
            case Event.READ:
                self._outbox.send(host.id, node.leader, ReadIndexRequest(host.id, node.term, (1, 1)))
            case Event.CRASH:
                host.crash()
                host.start()
                host.node.pass_ticks(node.ticks)  # Otherwise equal states would differ in their ticks.
            case Event.ELECTION:
                node.campaign(transfer=True)
            case Event.PRE_VOTE:
                node.campaign()
            case Event.LEADER_TIMEOUT if node.role is Role.LEADER:
                node.step_down()
            case Event.LEADER_TIMEOUT:
                node.peer_gone(node.leader)
            case Event.TRANSFER:
                with suppress(TransferRefused):
                    node.transfer_leadership(host.id % len(self.first_nodes) + 1)
            case Event.TRANSFER_TIMEOUT:
                node.transfer.end_tick = node.ticks
                transfer.tick(node)
            case Event.CHANGE:
                with suppress(ChangeRefused):
                    node.change_membership(configuration_of(self._scene.wanted, self._scene.demoted).members)
        host.turn()

    def _state_of(self, host: Host) -> NodeState:
        node = host.node
        node.vouches, node.silence.is_on, node.reports_commits_at_once = True, True, False  # As in a server.
        key = fingerprint(host)
        if key not in self._states:
            node.rng, host.cluster = _NoChance(), None
            for output in (host.applied, host.reads, host.reads_refused, host.snapshots):
                output.clear()
            self._states[key] = NodeState(host, self._bounds)
        return self._states[key]

    def _mail_of(self, sent: Iterable[Addressed]) -> Mail:
        mail = 0
        for addressed in sent:
            if not self._is_lost(*addressed):
                number = self._numbers.setdefault(msgspec.msgpack.encode(addressed), len(self.messages))
                if number == len(self.messages):
                    self.messages.append(addressed)
                mail |= 1 << number
        return mail

    def _is_lost(self, to: NodeId, message: Message | InstallSnapshot) -> bool:
        if to in self._bounds.isolated or isinstance(message, ReadIndexResponse):  # Checked when it is sent.
            return True
        is_refusal = isinstance(message, AppendResponse) and message.reject_index > 0
        return is_refusal and self._bounds.loses_refusals and message.term == self._first_term


def _is_outdated(message: Message | InstallSnapshot, receiver: NodeState) -> bool:
    if isinstance(message, InstallSnapshot):
        return False  # It is valid in any term.
    if isinstance(message, VoteResponse) and message.term == receiver.term == receiver.durable_term:
        return receiver.role is not Role.CANDIDATE
    return message.term < receiver.durable_term
