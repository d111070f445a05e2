"""The commands of the scripts under `raft/`.

They control a cluster of cores in which nothing happens by itself.

    cluster nodes=3 [learners=4] [empty] [lease] [append_bytes=N] [inflight=N]
                             create nodes at term 1 whose logs contain the configuration;
                             with `empty`, their logs are empty; a `lease` has 500 ms
    log N terms=1,2,2 [term=5] [vote=2]
                             restart node N with this log on its disk
    bootstrap N              found a cluster on node N, after `cluster ... empty`
    tick N|all [count]       let ticks pass
    campaign N [transfer]    campaign now
    elect N                  make node N leader, without output
    propose N payload ...    propose on leader N, in one turn
    read N token ...         ask leader N for a read index, in one turn
    ask N token              let node N ask its leader for a read index, by message
    spawn N                  start an empty node that a later change can add
    change N 1,2,4 [learners=5] [addresses=4@host:port,...]
                             ask leader N for exactly these voters and learners; print a refusal
    members N                print the configuration that counts on node N
    retire N                 tell node N that it was removed
    deliver [from=N] [to=N] [kind=AppendRequest] [count=N]
                             deliver the waiting messages, or `count` of them
    lose, repeat [...]       with the same filters: drop messages, or deliver them but also keep them
    persist N                complete the write of node N
    run                      deliver messages and complete writes until nothing is left
    settle                   the same, without output
    cut N, heal              lose all messages from and to node N; end all cuts
    transfer N [M]           let leader N hand over to M, or to the best voter
    crash N, start N         stop node N, which loses everything unwritten; start it again
    unreachable N M          tell node N that its link to M has ended
    compact N index          flush node N's state, and remove its log up to `index`
    take N name              take a snapshot of node N
    install N name           let this snapshot arrive at node N
    ended N M                tell node N that its transfer to M has ended
    gone N M                 tell node N that the process of M has ended
    show [N]                 print role, term and indexes, and what a leader knows of its peers
    mail                     print the waiting messages

The output has one line for each effect: a message was sent, a write was begun, entries were applied, reads
were confirmed or refused.
"""

from collections.abc import Callable, Sequence
from typing import Any

from msgspec.structs import replace

from respraft.config import RaftConfig
from respraft.raft.configuration import Configuration
from respraft.raft.membership import ChangeRefused
from respraft.raft.message import (
    NOBODY,
    AppendRequest,
    AppendResponse,
    Entry,
    HeartbeatRequest,
    HeartbeatResponse,
    InstallSnapshot,
    Message,
    NodeId,
    PreVoteRequest,
    PreVoteResponse,
    ReadIndexRequest,
    ReadIndexResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from respraft.raft.ready import LogWrite, NotLeader, Ready, Role, TransferRefused
from respraft.raft.status import PeerStatus
from tests.unit.raft.cluster import Cluster, Envelope, Host, configuration_of


class RaftScript:
    """The cluster of one script. `execute()` runs one line and returns its output."""

    def __init__(self) -> None:
        self.cluster = Cluster(0)
        self.lines: list[str] = []
        self.states: dict[str, InstallSnapshot] = {}

    def execute(self, line: str) -> str:
        """Run one command and return its output."""
        name, *words = line.split()
        options = dict(word.split("=", 1) for word in words if "=" in word)
        arguments = [word for word in words if "=" not in word]
        command: Callable[[list[str], dict[str, str]], None] = getattr(self, f"do_{name}")
        self.lines = []
        command(arguments, options)
        return "\n".join(self.lines)

    # Setting up

    def do_cluster(self, arguments: list[str], options: dict[str, str]) -> None:
        limits = {"append_bytes": "append_bytes_max", "inflight": "inflight_appends_max"}
        settings: dict[str, Any] = {limits[key]: int(options[key]) for key in limits if key in options}
        if "lease" in arguments:
            settings |= {"read_mode": "lease", "lease_ms": 500}
        config = RaftConfig(**settings)
        learners = [int(each) for each in options.get("learners", "").split(",") if each]
        terms = [] if "empty" in arguments else [1]
        self.cluster = Cluster(int(options["nodes"]), learners=learners, config=config, terms=terms)
        for host in self.cluster.hosts.values():
            host.turn()  # Applies the configuration. The scripts do not show this.
            host.node.bound_by_earlier_process = False  # These nodes have been running for long.
        self.cluster.watch = self.on_ready
        self.cluster.watch_mail = self.on_send

    def do_log(self, arguments: list[str], options: dict[str, str]) -> None:
        terms = [int(term) for term in options["terms"].split(",")]
        term, vote = int(options.get("term", 0)), int(options.get("vote", 0))
        disk = self.cluster.disk_with(terms, term=term, vote=vote)
        self.cluster.watch = None
        self.cluster.replace(int(arguments[0]), disk).turn()
        self.cluster.watch = self.on_ready

    def do_bootstrap(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.node.bootstrap(self.cluster.configuration)
        host.turn()

    # Inputs of a node

    def do_tick(self, arguments: list[str], options: dict[str, str]) -> None:
        hosts = list(self.cluster.hosts.values()) if arguments[0] == "all" else [self.host(arguments[0])]
        for _ in range(int(arguments[1]) if len(arguments) > 1 else 1):
            self.cluster.time_ms += 10
            for host in hosts:
                if host.up:
                    host.tick()

    def do_campaign(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.observe()
        host.node.campaign(transfer="transfer" in arguments)
        host.turn()

    def do_elect(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.elect(int(arguments[0]))
        self.lines = []

    def do_propose(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        try:
            host.propose(*[each.encode() for each in arguments[1:]])
        except NotLeader:
            self.lines.append(f"n{host.id} takes no proposal")

    def do_read(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.observe()
        for token in arguments[1:]:
            host.node.read_index(token)
        host.turn()

    def do_ask(self, arguments: list[str], options: dict[str, str]) -> None:
        node = self.host(arguments[0]).node
        self.cluster.send(
            node.node_id, node.leader, ReadIndexRequest(node.node_id, node.term, (1, int(arguments[1])))
        )

    def do_transfer(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.observe()
        try:
            host.node.transfer_leadership(int(arguments[1]) if len(arguments) > 1 else NOBODY)
        except (NotLeader, TransferRefused) as refusal:
            self.lines.append(f"n{host.id} refuses: {str(refusal) or type(refusal).__name__}")
        host.turn()

    def do_persist(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).persist()

    def do_crash(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).crash()

    def do_start(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.start()
        host.turn()

    def do_unreachable(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.node.peer_unreachable(int(arguments[1]))
        host.turn()

    def do_compact(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).compact(int(arguments[1]))

    def do_take(self, arguments: list[str], options: dict[str, str]) -> None:
        self.states[arguments[1]] = self.host(arguments[0]).snapshot()

    def do_install(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).install(self.states[arguments[1]])

    def do_ended(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).snapshot_ended(int(arguments[1]))

    # Membership

    def do_spawn(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.spawn(int(arguments[0]))

    def do_change(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        wanted = list(configuration_of(_ids(arguments[1]), _ids(options.get("learners", ""))).members)
        addresses = dict(each.split("@") for each in options.get("addresses", "").split(",") if each)
        wanted = [replace(each, peer=addresses.get(str(each.id), "")) for each in wanted]
        host.observe()
        try:
            if host.node.change_membership(wanted) is None:
                self.lines.append("nothing to change")
        except (ChangeRefused, NotLeader) as refusal:
            self.lines.append(f"{type(refusal).__name__} {refusal}".strip())
        host.turn()

    def do_members(self, arguments: list[str], options: dict[str, str]) -> None:
        configuration = self.host(arguments[0]).node.configuration
        self.lines.append(f"n{arguments[0]} knows {describe_configuration(configuration)}")

    def do_retire(self, arguments: list[str], options: dict[str, str]) -> None:
        self.host(arguments[0]).node.retire()

    def do_gone(self, arguments: list[str], options: dict[str, str]) -> None:
        host = self.host(arguments[0])
        host.observe()
        host.node.peer_gone(int(arguments[1]))
        host.turn()

    # The network

    def do_deliver(self, arguments: list[str], options: dict[str, str]) -> None:
        for envelope in self.chosen(options):
            self.cluster.mail = [each for each in self.cluster.mail if each is not envelope]
            self.cluster.deliver(envelope)

    def do_repeat(self, arguments: list[str], options: dict[str, str]) -> None:
        for envelope in self.chosen(options):
            self.cluster.deliver(envelope)

    def do_lose(self, arguments: list[str], options: dict[str, str]) -> None:
        chosen = self.chosen(options)
        self.cluster.mail = [each for each in self.cluster.mail if not any(each is lost for lost in chosen)]

    def do_run(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.settle()

    def do_settle(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.settle()
        self.lines = []

    def do_cut(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.isolate(int(arguments[0]))

    def do_heal(self, arguments: list[str], options: dict[str, str]) -> None:
        self.cluster.heal()

    # Looking

    def do_show(self, arguments: list[str], options: dict[str, str]) -> None:
        hosts = [self.host(arguments[0])] if arguments else list(self.cluster.hosts.values())
        self.lines += [show(host) for host in hosts]

    def do_mail(self, arguments: list[str], options: dict[str, str]) -> None:
        self.lines += [describe(envelope) for envelope in self.cluster.mail]

    def on_ready(self, host: Host, ready: Ready) -> None:
        """Print what a node wants to be done."""
        if ready.write is not None:
            self.lines.append(f"n{host.id} writes {describe_write(ready.write)}")
        if ready.committed:
            self.lines.append(f"n{host.id} applies {describe_entries(ready.committed)}")
        for token, index in ready.reads:
            self.lines.append(f"n{host.id} may read {token} at {index}")
        for peer in ready.snapshots:
            self.lines.append(f"n{host.id} wants to send n{peer} a snapshot")
        for token in ready.reads_refused:
            self.lines.append(f"n{host.id} refuses read {token}")

    def on_send(self, envelope: Envelope) -> None:
        """Print a message that was sent."""
        self.lines.append(describe(envelope))

    def host(self, word: str) -> Host:
        """Return the host with that id."""
        return self.cluster[int(word)]

    def chosen(self, options: dict[str, str]) -> list[Envelope]:
        """Return the waiting messages that match the filters."""
        chosen = [
            each
            for each in self.cluster.mail
            if options.get("from", str(each.sender)) == str(each.sender)
            and options.get("to", str(each.to)) == str(each.to)
            and options.get("kind", type(each.message).__name__) == type(each.message).__name__
        ]
        return chosen[: int(options["count"])] if "count" in options else chosen


def show(host: Host) -> str:
    """Describe a node in one line."""
    if not host.up:
        disk = host.disk
        base = f" base={disk.base().index}/{disk.base().term}" if disk.base().index else ""
        return f"n{host.id} down, on disk: term={disk.hard_state.term}{base} last={disk.last_index()}"
    status = host.node.status()
    base = f"base={status.base.index}/{status.base.term} " if status.base.index else ""
    text = (
        f"n{host.id} {status.role:13} term={status.term} vote={_name(status.vote)} "
        f"leader={_name(status.leader)} {base}last={status.last_index}/{status.last_term} "
        f"stable={status.stable_index} commit={status.commit_index}"
    )
    if status.role is Role.LEADER:
        peers = [f"{peer.id}:{peer.match_index}/{peer.next_index}{_state(peer)}" for peer in status.peers]
        text += f" progress={{{' '.join(peers)}}}"
        if status.transfer_to:
            text += f" transfer={_name(status.transfer_to)}"
    return text


def describe(envelope: Envelope) -> str:
    """Describe a message in one line, without clock values."""
    return f"n{envelope.sender} -> n{envelope.to} {_describe_message(envelope.message)}"


def describe_entries(entries: list[Entry]) -> str:
    """Return entries as index/term, and the payload of proposals."""
    return " ".join(f"{entry.index}/{entry.term}{_payload(entry)}" for entry in entries)


def describe_write(write: LogWrite) -> str:
    """Describe a write in one line."""
    hard_state = write.hard_state
    text = f"#{write.number} term={hard_state.term} vote={_name(hard_state.vote)}"
    if write.snapshot is not None:
        text += f" state: {write.snapshot.point.index}/{write.snapshot.point.term}"
    if write.first_index:
        text += f" cut: {write.first_index}"
    return f"{text} entries: {describe_entries(write.entries)}" if write.entries else text


def _state(peer: PeerStatus) -> str:
    if peer.snapshot:
        return "!"
    return "?" if peer.probing else ""


def describe_configuration(configuration: Configuration | None) -> str:
    """Describe the voters and learners, and a change in progress."""
    if configuration is None:
        return "no configuration"
    learners = [member.id for member in configuration.members if not member.voter]
    parts = [f"voters={_list(configuration.new_voters())}"]
    for name, ids in (
        ("old", configuration.old_voters),
        ("learners", learners),
        ("planned", configuration.planned_voters),
        ("leaving", configuration.leaving),
        ("removed", configuration.removed_ids),
    ):
        if ids:
            parts.append(f"{name}={_list(ids)}")
    parts += [f"n{member.id}@{member.peer}" for member in configuration.members if member.peer]
    return " ".join(parts)


def _list(ids: Sequence[NodeId]) -> str:
    return ",".join(map(str, ids))


def _ids(text: str) -> list[NodeId]:
    return [int(each) for each in text.split(",") if each]


def _payload(entry: Entry) -> str:
    if entry.kind:
        first = entry.index == 1  # Every script begins with this configuration.
        return (
            "(configuration)" if first else f"({describe_configuration(Configuration.decode(entry.payload))})"
        )
    text = entry.payload.decode()
    return "" if not text or "/" in text else f"({text})"


def _name(node_id: NodeId) -> str:
    return f"n{node_id}" if node_id else "-"


def _describe_message(message: Message) -> str:
    head = f"{type(message).__name__} term={message.term}"
    match message:
        case PreVoteRequest() | VoteRequest():
            tail = f"last={message.last_index}/{message.last_term}"
            if isinstance(message, VoteRequest) and message.transfer:
                tail += " transfer"
        case PreVoteResponse() | VoteResponse():
            tail = "granted" if message.granted else "refused"
        case AppendRequest():
            tail = f"base={message.base_index}/{message.base_term} commit={message.commit_index}"
            if message.entries:
                tail += f" entries: {describe_entries(message.entries)}"
        case AppendResponse():
            tail = f"match={message.match_index}"
            if message.reject_index:
                tail = f"reject={message.reject_index} hint={message.hint_index}/{message.hint_term}"
        case HeartbeatRequest():
            tail = f"round={message.round} commit={message.commit_index}"
        case HeartbeatResponse():
            tail = f"round={message.round}"
        case ReadIndexRequest():
            tail = f"token={message.token[1]}"
        case ReadIndexResponse():
            tail = f"token={message.token[1]} " + (f"index={message.index}" if message.index else "refused")
        case TimeoutNow():
            return head
    return f"{head} {tail}"
