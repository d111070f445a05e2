"""Say what is wrong with a cluster, and what to do. `respraft status` and the status page use this module.

`judge` only compares what its caller knows about the nodes. It needs no network.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Final

from respraft.config.values import MIB
from respraft.engine.long_commands import WRITE

BEHIND_ENTRIES: Final = 1000
"""A node that lacks more entries than this is behind."""

SLOW_FSYNC_MS: Final = 50
"""A disk that needs longer than this for most writes of the log is slow."""

CLOCK_DIFFERENCE_MS: Final = 1000
"""Clocks that differ by more than this are wrong."""

LITTLE_ROOM_BYTES: Final = 1024 * MIB

LONG_WRITE_MS: Final = 5000
"""A long write that is older is a problem: by default, other writes get BUSY after this time."""

UP: Final = "up"
SILENT: Final = "no answer"
STOPPED: Final = "not running"
REFUSING: Final = "refuses login"

NOT_READY: Final = {
    "loading": "is starting: it applies the entries of its log. Wait until it is ready",
    "joining": "is joining the cluster. Wait until it is ready",
    "uninitialized": "belongs to no cluster. Send it RAFT.CLUSTER JOIN with the address of another node",
    "diverged": "has different data than the majority. It serves no clients until it has copied the data of "
    "the leader, which it does by itself. Check the memory and the disk of its host. If they are sound, "
    "report a defect of respraft",
    "refused": "is refused by the other nodes, because it was removed or has lost data. If it lost data, "
    "stop it, run `respraft repair --rejoin` there, and start it again",
    REFUSING: "refuses the user and the password that another node accepts. Give all nodes the same password "
    "(client.requirepass_file), and give the user the permissions +raft.status and +info",
}
"""Findings for nodes that answer but do not serve clients, by state."""


@dataclass(frozen=True, slots=True)
class LongCommand:
    """A command that runs in a worker, or waits for one. It has no arguments, because anybody may see it."""

    kind: str
    """`WRITE` or `READ` of `engine/long_commands.py`."""
    name: str
    age_ms: int


@dataclass(frozen=True, slots=True)
class NodeView:
    """What is known of one member."""

    id: int
    address: str
    voter: bool = True
    state: str = SILENT
    """UP, SILENT, STOPPED (nothing listens at the address), REFUSING, or what the node says itself."""
    role: str = ""
    leader: int = 0
    """The leader that this node knows; 0: none."""
    last_index: int = 0
    applied_index: int = 0
    fsync_ms: float = 0.0
    """Usual duration of the recent writes to the log."""
    clock_ms: int = 0
    """Difference to the clock of the program that asks."""
    disk_free_bytes: int = 1 << 60
    disk_full: bool = False
    """Whether the cluster refuses new data because this disk is nearly full."""
    reply_ms: float = 0.0
    version: str = ""
    data_differs: bool = False
    """The nodes have different data, and no majority has the same."""
    unloadable_items: int = 0
    """Stored users, settings and function libraries that this node cannot load."""
    peers_down: tuple[int, ...] = ()
    """Members that this node cannot reach."""
    long_commands: tuple[LongCommand, ...] = ()

    @property
    def answers(self) -> bool:
        """Whether the status of the node is known."""
        return self.state not in (SILENT, STOPPED, REFUSING)

    @property
    def takes_part(self) -> bool:
        """Whether the node serves clients."""
        return self.state == UP and self.leader != 0

    @property
    def summary(self) -> str:
        """What the node does, in a word or two."""
        return self.state if self.state != UP else self.role if self.leader else "no leader"


@dataclass(frozen=True, slots=True)
class Verdict:
    """What an operator should know first."""

    works: bool
    """Whether clients are served."""
    findings: list[str] = field(default_factory=list)
    """What is wrong, and what to do. The worst one comes first."""
    notes: list[str] = field(default_factory=list)
    """What is going on, and is no problem."""

    @property
    def headline(self) -> str:
        """Return the most important fact as a sentence."""
        if not self.works:
            return "The cluster does not work."
        return "The cluster works, but something is wrong." if self.findings else "The cluster works."


def judge(nodes: Sequence[NodeView]) -> Verdict:
    """Say whether the cluster works, what is wrong, and what to do."""
    voters = [node for node in nodes if node.voter]
    majority = len(voters) // 2 + 1
    leader, followers = _leader_of(nodes)
    works = followers >= majority
    spare = followers - majority
    rest = f"and {spare} more may fail" if spare else "but no further node may fail"
    without = f" The cluster works without it, {rest}." if works else ""
    findings = [] if works else [_why_nothing_works(voters, majority)]
    findings += [
        f"The cluster refuses commands that add data, because the disk of node {node.id} is nearly full "
        f"({node.disk_free_bytes // MIB} MiB are free). Make room on this disk, or delete keys."
        for node in nodes
        if node.disk_full
    ]
    if any(node.data_differs for node in nodes):
        findings.append(
            "The nodes have different data, and no majority has the same. Choose the node with the right "
            'data: see "When nodes have different data" in docs/operating.md.'
        )
    if any(node.unloadable_items for node in nodes):
        findings.append(
            "A stored user, setting or function library cannot be loaded, and does not work. RAFT.EVENTS "
            "names it. Set it again, or delete it."
        )
    for node in nodes:
        findings += _absence(node, without if node.voter else "", works=works)
    if works:
        findings += _cuts(nodes, leader)
    last_index = end_of_log(nodes)
    for node in nodes:
        if node.state == UP:
            findings += _weaknesses(node, last_index)
    notes = list(_long_reads(nodes))
    writes = [each for node in nodes for each in node.long_commands if each.kind == WRITE]
    if writes:
        write = max(writes, key=attrgetter("age_ms"))
        (findings if write.age_ms > LONG_WRITE_MS else notes).append(
            f"A long command, {write.name}, has been running for {write.age_ms / 1000:.1f} s. Reads go on. "
            "Other writes wait, and then get BUSY. `RAFT.KILL` ends it and undoes it."
        )
    return Verdict(works, [*findings, *_wrong_clocks(nodes)], notes)


def end_of_log(nodes: Sequence[NodeView]) -> int:
    """Return the last index of the leader. Other nodes may have entries that do not count, or be faulty."""
    leader, _ = _leader_of(nodes)
    known = [node.last_index for node in nodes if node.id == leader and node.answers]
    return known[0] if known else max((node.last_index for node in nodes), default=0)


def _leader_of(nodes: Sequence[NodeView]) -> tuple[int, int]:
    """Return the leader that most voters know, and their number. 0: there is none."""
    leaders = Counter(node.leader for node in nodes if node.voter and node.state == UP and node.leader)
    return leaders.most_common(1)[0] if leaders else (0, 0)


def _long_reads(nodes: Sequence[NodeView]) -> Iterator[str]:
    for node in nodes:
        for read in node.long_commands:
            if read.kind != WRITE:
                yield (
                    f"A long read, {read.name}, has been running on node {node.id} for "
                    f"{read.age_ms / 1000:.1f} s. No other command waits for it."
                )


def _why_nothing_works(voters: Sequence[NodeView], majority: int) -> str:
    up = sum(node.state == UP for node in voters)
    if up < majority:
        return (
            f"The cluster needs {majority} of its {len(voters)} voting nodes, and has only {up}. Reads and "
            "writes wait. Start the missing nodes. If they are lost for ever, see `respraft recover`."
        )
    broken = ", ".join(f"{node} and {peer}" for node, peer in _broken_links(voters))
    return (
        "A majority of the nodes is up, but has no leader. An election takes a second. If this lasts longer, "
        "the nodes cannot reach each other"
        f"{f' (nodes {broken})' if broken else ''}: check the network and the firewalls between their peer "
        "addresses."
    )


def _broken_links(nodes: Sequence[NodeView]) -> list[tuple[int, int]]:
    """Return the pairs of nodes that answer here and cannot reach each other."""
    answering = {node.id for node in nodes if node.answers}
    links = {(min(node.id, peer), max(node.id, peer)) for node in nodes for peer in node.peers_down}
    return sorted(link for link in links if answering.issuperset(link))


def _absence(node: NodeView, without: str, *, works: bool) -> Iterator[str]:
    """Say that a node does not take part."""
    if node.state == STOPPED:
        yield (
            f"Node {node.id} does not run: nothing listens at {node.address}.{without} Start it. If it ends "
            "again, the last line of its log says why."
        )
    elif node.state == SILENT:
        yield (
            f"Node {node.id} does not answer at {node.address}.{without} Check that its host runs, and "
            "that the network reaches it. If so, the process or its disk hangs: restart it."
        )
    elif node.state != UP:
        yield f"Node {node.id} {NOT_READY.get(node.state, f'is not ready: {node.state}')}."
    elif works and not node.leader:
        yield (
            f"Node {node.id} runs, but it is cut off from the leader, and its clients wait.{without} Check "
            "the network and the firewall between its peer address and the other nodes."
        )


def _cuts(nodes: Sequence[NodeView], leader: int) -> Iterator[str]:
    """Name connections that are missing between nodes that take part."""
    with_leader = [node for node in nodes if node.leader == leader]
    for node, peer in _broken_links(with_leader):
        yield (
            f"Nodes {node} and {peer} cannot reach each other. The cluster works as long as the leader "
            "reaches both. Check the network and the firewalls between their peer addresses."
        )


def _weaknesses(node: NodeView, last_index: int) -> Iterator[str]:
    """Say what is wrong with a node that takes part."""
    if node.disk_free_bytes < LITTLE_ROOM_BYTES and not node.disk_full:
        yield (
            f"Only {node.disk_free_bytes // MIB} MiB are free on the disk of node {node.id}. If it gets "
            "full, the cluster refuses commands that add data. Make room on this disk, or delete keys."
        )
    if node.fsync_ms > SLOW_FSYNC_MS:
        yield (
            f"The disk of node {node.id} is slow: a write takes {node.fsync_ms:.0f} ms. Clients wait for it "
            "if another disk is slow or another node fails. Look for programs that use this disk (`iotop`). "
            "If there are none, the disk may be failing."
        )
    behind = last_index - node.applied_index
    if behind > BEHIND_ENTRIES:
        yield (
            f"Node {node.id} is {behind} entries behind. After a start this is normal. If the number does "
            "not fall, its host is too slow for the load."
        )


def _wrong_clocks(nodes: Sequence[NodeView]) -> Iterator[str]:
    """Name clocks that differ from most others. A slow reply makes the comparison inexact."""
    answering = sorted((node for node in nodes if node.state == UP), key=lambda node: node.clock_ms)
    remedy = "Keys expire too early or too late if most clocks are wrong. Start a time service (NTP) on"
    if len(answering) == 2:
        first, second = answering
        if second.clock_ms - first.clock_ms > CLOCK_DIFFERENCE_MS + first.reply_ms + second.reply_ms:
            yield (
                f"The clocks of nodes {first.id} and {second.id} differ by "
                f"{(second.clock_ms - first.clock_ms) / 1000:.0f} s. {remedy} both hosts."
            )
        return
    for node in answering:
        difference_ms = node.clock_ms - answering[len(answering) // 2].clock_ms
        if abs(difference_ms) > CLOCK_DIFFERENCE_MS + node.reply_ms:
            yield (
                f"The clock of node {node.id} is {abs(difference_ms) / 1000:.0f} s "
                f"{'ahead of' if difference_ms > 0 else 'behind'} the others. {remedy} its host."
            )
