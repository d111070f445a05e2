"""Say what is wrong with a cluster, and what to do. `respraft status` and the status page use this module.

`judge` only compares what the nodes report (`node_view.py`). It needs no network. Each situation is a
function in `_CHECKS`, or a few lines in `_weaknesses` if it concerns one node that is up.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from enum import IntEnum, auto
from operator import attrgetter
from typing import Final

from respraft.compat import at_level
from respraft.config.values import MIB
from respraft.engine.long.commands import WRITE
from respraft.monitoring.link_findings import LinkFindings, Pair, named, pair_of
from respraft.net.certificates import expiry_text
from respraft.peer.failure import Cause
from respraft.raft.clock import TOLERANCE_MS
from respraft.replica.answer import Refusal
from respraft.replica.health import LOG
from respraft.server.stats.node_view import (
    CONNECTED,
    DNS,
    HARD_LINKS,
    MEMORY,
    OVERRIDES,
    REFUSING,
    SILENT,
    SLOW_FSYNC_MS,
    STOPPED,
    STUCK,
    UP,
    NodeView,
)
from respraft.sharding.standing import Standing

BEHIND_ENTRIES: Final = 1000
"""A node that lacks more entries than this is behind."""


CLOCK_DIFFERENCE_MS: Final = TOLERANCE_MS
"""Clocks that differ by more than this are wrong."""

OWN_CLOCK_DIFFERENCE_MS: Final = 10_000
"""A larger difference between all nodes and the program that asks is worth a note."""

LITTLE_ROOM_BYTES: Final = 1024 * MIB

LONG_WRITE_MS: Final = 5000
"""A long write that is older is a problem: by default, other writes get BUSY after this time."""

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

_REFUSALS: Final = {
    Refusal.BUSY.name: "with BUSY, because they send more than the cluster commits "
    "(client.in_flight_bytes_hard_max). Lower the load, or look for a slow disk or network",
    Refusal.OUTCOME_UNKNOWN.name: "with TIMEOUT, because their writes are not applied within "
    "client.request_timeout_ms. Look for a slow disk or network, or an overloaded host",
    Refusal.NO_LEADER.name: "with CLUSTERDOWN, because the leader does not take their commands. Look for a "
    "slow disk on the leader, and check the links to it",
}
"""Why a node that knows a leader refuses its clients, by `NodeView.refusal`."""

_WITHOUT_LOG: Final = ("joining", "refused")

_RECOVER: Final = (
    " Only if they are lost for ever, see `respraft recover`. It is dangerous: it can lose acknowledged "
    "writes, and if these nodes still run behind a broken network, it splits the cluster in two."
)


class Weight(IntEnum):
    """How bad a situation is, the worst one first."""

    DOWN = auto()
    CUT_OFF = auto()  # Only a minority is known, and the majority seems to run.
    NO_SLOTS = auto()  # Raft works, but this group of a sharded cluster may not serve.
    NO_WRITES = auto()  # All nodes refuse writes, or those that add data.
    SOME_WRITES = auto()  # A node that looks ready refuses writes, or lets them wait.
    OTHER_GROUP = auto()  # This group works, and another one of its sharded cluster does not.
    WARNING = auto()
    WAITING = auto()  # A note with a headline. Scripts await exit code 0 before they run `respraft shard`.
    NOTE = auto()  # No problem. It changes neither the headline nor the exit code.


_HEADLINES: Final = {
    Weight.DOWN: "The cluster does not work.",
    Weight.CUT_OFF: "The nodes that answer serve no clients. The others may.",
    Weight.NO_SLOTS: "This group serves no keys.",
    Weight.NO_WRITES: "The cluster refuses writes.",
    Weight.SOME_WRITES: "Not all nodes accept writes.",
    Weight.OTHER_GROUP: "This group works, but another group is down.",
    Weight.WARNING: "The cluster works, but something is wrong.",
    Weight.WAITING: "This group runs, but serves no keys yet.",
    Weight.NOTE: "The cluster works.",
}


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """What an operator should know first."""

    weight: Weight
    """That of the worst finding."""
    findings: list[str] = field(default_factory=list)
    """What is wrong, and what to do. The worst one comes first."""
    notes: list[str] = field(default_factory=list)
    """What is going on, and is no problem."""
    survives: int | None = None
    """How many more voters may fail now. None: there is no quorum."""
    margin: str = ""
    """The same as a sentence."""
    quarantined: Sequence[str] = ()
    """The kinds of commands that are in quarantine."""

    @property
    def works(self) -> bool:
        """Whether reads and writes are served."""
        return self.weight > Weight.SOME_WRITES

    @property
    def headline(self) -> str:
        """Return the most important fact as a sentence."""
        return self.with_quarantine(_HEADLINES[self.weight])

    def with_quarantine(self, headline: str) -> str:
        """Add the quarantine to a headline: its commands are slow or refused, whatever else works."""
        if not self.quarantined or not self.works:
            return headline
        first, *others = self.quarantined
        subject = f"{first} and {len(others)} more are" if others else f"{first} is"
        link = "and" if ", but" in headline else "but"
        return f"{headline.removesuffix('.')}, {link} {subject} in quarantine."


class Cluster:
    """The reports of all members, and what follows from them for every check."""

    def __init__(self, nodes: Sequence[NodeView]) -> None:
        self.nodes: Final = nodes
        self.voters: Final = [node for node in nodes if node.voter]
        self.majority: Final = len(self.voters) // 2 + 1
        self.links: Final = LinkFindings(nodes)
        self.leader, followers = _leader_of(nodes)
        unheard = [node.id for node in self.voters if node.state == CONNECTED]
        last_index = end_of_log(nodes)
        self.sound: Final = len(unheard) + sum(
            node.is_ready and node.leader == self.leader and last_index - node.applied_index <= BEHIND_ENTRIES
            for node in self.voters
            if node.answers
        )
        """How many voters are ready and keep up."""
        self.spare: Final = max(0, self.sound - self.majority)
        """How many more voters may fail."""
        # A leader without a quorum steps down. So a leader counts even if the tool knows none of its links.
        self.has_quorum: Final = self.leader != 0 and (
            followers + len(unheard) >= self.majority or self.leader in unheard
        )
        self.silent: Final = {node.id for node in self.voters if node.state == SILENT}
        self.is_cut_off: Final = not self.has_quorum and len(self.silent & self.links.nodes) >= self.majority
        self.has_formed: Final = len(nodes) > 1 or all(node.state not in _WITHOUT_LOG for node in nodes)
        """False if only one node is known, and it has no members."""
        told = [node.standing.upper() for node in nodes if node.answers and node.takes_part]
        self.standing: Final = next((each for each in Standing if each.name in told), Standing.SERVING)
        """The best one. A node that has just started may know less than the others."""


def judge(nodes: Sequence[NodeView]) -> Diagnosis:
    """Say whether the cluster works, what is wrong, and what to do."""
    cluster = Cluster(nodes)
    said = [(weight, text) for weight, check in _CHECKS for text in check(cluster)]
    return Diagnosis(
        min((weight for weight, _ in said), default=Weight.NOTE),
        [text for weight, text in said if weight < Weight.WAITING],
        [text for weight, text in said if weight >= Weight.WAITING],
        cluster.spare if cluster.has_quorum else None,
        _margin(cluster) if cluster.has_quorum else "",
        _quarantined(cluster),
    )


def _margin(cluster: Cluster) -> str:
    failures = {0: "no failure", 1: "1 failure"}.get(cluster.spare, f"{cluster.spare} failures")
    return (
        f"The cluster survives {failures} now. Ready voters: {cluster.sound} of {len(cluster.voters)}. "
        f"Quorum: {cluster.majority}."
    )


def end_of_log(nodes: Sequence[NodeView]) -> int:
    """Return the last index of the leader. Other nodes may have entries that do not count, or be faulty."""
    leader, _ = _leader_of(nodes)
    known = [node.last_index for node in nodes if node.id == leader and node.answers]
    return known[0] if known else max((node.last_index for node in nodes), default=0)


def _leader_of(nodes: Sequence[NodeView]) -> tuple[int, int]:
    """Return the leader that most voters know, and their number. 0: there is none."""
    leaders = Counter(node.leader for node in nodes if node.voter and node.state == UP and node.leader)
    return leaders.most_common(1)[0] if leaders else (0, 0)


# -- Whether clients are served ----------------------------------------------------------------------


def _no_quorum(cluster: Cluster) -> Iterator[str]:
    if cluster.has_quorum or cluster.is_cut_off:
        return
    voters, links = cluster.voters, cluster.links
    up = sum(node.state in (UP, CONNECTED) for node in voters)
    broken = ", ".join(f"{node} and {peer}" for node, peer in _broken_links(cluster, voters))
    if not cluster.has_formed:
        [node] = cluster.nodes
        if node.state == "refused" and node.last_index:  # It has yielded to another cluster.
            yield f"Node {node.id} is {node.unready}."
            return
        peers = [failure.peer for failure in node.link_failures]
        lacks = f", and it cannot connect to {named(peers)}" if peers else ""
        yield f"Node {node.id} belongs to no cluster yet. A first start needs all members{lacks}."
    elif up < cluster.majority:
        missing = [node for node in voters if node.state in (SILENT, STOPPED) and node.id not in links.nodes]
        reporters = [node for node in cluster.nodes if node.answers]
        gone = [node for node in missing if all(node.id in each.peers_down for each in reporters)]
        majority_is_gone = reporters and len(voters) - len(gone) < cluster.majority
        yield (
            f"The cluster needs {cluster.majority} of its {len(voters)} voting nodes, and has only {up}. "
            f"Reads and writes wait.{' Start the missing nodes.' if missing else ''}"
            f"{_RECOVER if majority_is_gone else ''}"
        )
    elif links.pairs and not broken:
        yield "A majority of the nodes is up, but has no leader, because they cannot connect to each other."
    else:
        yield (
            "A majority of the nodes is up, but has no leader. An election takes a second. If this lasts "
            f"longer, the nodes cannot reach each other{f' (nodes {broken})' if broken else ''}: check the "
            "network and the firewalls between their peer addresses."
        )


def _none_ready(cluster: Cluster) -> Iterator[str]:
    if (
        cluster.has_quorum
        and not cluster.standing.has_left
        and not any(node.is_ready or node.stall for node in cluster.nodes)
    ):
        yield "The cluster has a leader, but no node is ready. Reads and writes wait."


def _no_slots(cluster: Cluster, *, is_planned: bool) -> Iterator[str]:
    planned = (Standing.WITHOUT_MAP, Standing.RESTORED)
    if cluster.standing is not Standing.SERVING and (cluster.standing in planned) == is_planned:
        yield cluster.standing.sentence


def _silent_groups(cluster: Cluster) -> Iterator[str]:
    """Only a ready node knows the present map."""
    silent = dict(each for node in cluster.nodes if node.is_ready for each in node.silent_groups)
    for group, slots in sorted(silent.items()):
        yield f"Group {group}, with {slots} slots, does not answer. See `respraft shard status`."


def _stuck_nodes(cluster: Cluster) -> Iterator[str]:
    """Name the entry and the command in which nodes are stuck."""
    stalls = [(node.id, node.stuck_in) for node in cluster.nodes if node.stuck_in is not None]
    if stalls:
        advice = max(stalls, key=lambda each: each[1].step.entry)[1].advice()
        yield " ".join([*(f"Node {node_id} is {stall}." for node_id, stall in stalls), advice])


def _bad_entry(cluster: Cluster) -> Iterator[str]:
    """Name the first entry in front of which nodes wait, and what ends the wait."""
    waits = {
        node.id: node.bad_entry for node in cluster.nodes if node.bad_entry and node.bad_entry.is_waiting
    }
    if not waits:
        return
    entry = waits[min(waits, key=lambda node_id: (waits[node_id].index, node_id != cluster.leader))]
    waiting = [node_id for node_id, each in waits.items() if each.index == entry.index]
    begin = f"A node has hung or crashed in {entry}, so it runs in a worker on {named(waiting)}."
    risk = "That drops all commands of the entry, which may have been acknowledged."
    past = [node for node in cluster.nodes if node.applied_index >= entry.index]
    if not entry.has_failed:
        yield f"{begin} If it fails there, too, the cluster gets past it by itself."
    elif past and not any(node.voter for node in past):
        yield (
            f"{begin} It fails there, too. Only a learner has executed it, and only a leader sends its data. "
            f"Send `RAFT.NODE PROMOTE {past[0].id}` to that learner."
        )
    elif past:
        yield f"{begin} It fails there, too. Another node has executed it, and its data is copied."
    elif entry.ruling or not at_level(level_of(cluster.nodes)).drops_bad_entries:
        yield (
            f"{begin} It fails there, too. Start all members. If none can execute it, stop them, and run "
            f"`respraft skip --config FILE --index {entry.index} --term {entry.term}` on each. {risk}"
        )
    elif (entry.silent or entry.unsure) and cluster.has_quorum:
        why = f" There is no word from {named(entry.silent)}: start it if you can." if entry.silent else ""
        if entry.unsure:
            why += f" Before a crash or a reboot, {named(entry.unsure)} may have replied with it."
        yield (
            f"{begin} It fails there, too, but is dropped only if no client can have seen its result."
            f"{why} To end the wait without that proof, send `RAFT.SKIP {entry.index} {entry.term}` to "
            f"node {cluster.leader}. {risk}"
        )
    else:
        yield f"{begin} It fails there, too. The leader drops it when all members have tried it."


def _quarantined(cluster: Cluster) -> list[str]:
    return sorted({kind for node in cluster.nodes if node.takes_part for kind in node.quarantined})


def _after_bad_entry(cluster: Cluster) -> Iterator[str]:
    ruled = [node.bad_entry for node in cluster.nodes if node.bad_entry and not node.bad_entry.is_waiting]
    if ruled:
        entry = max(ruled, key=attrgetter("index", "work"))
        yield f"Within the last ten minutes, {entry} {entry.outcome}. Report this defect of respraft."
    if kinds := _quarantined(cluster):
        yield (
            f"In quarantine: {', '.join(kinds)}. Calls like those that crashed nodes are slow or refused, "
            "until `quarantine-time` has passed without a failure. See docs/bad-entries.md."
        )


def _cut_off(cluster: Cluster) -> Iterator[str]:
    if cluster.is_cut_off:
        yield f"There is no quorum without {named(cluster.silent)}. Ask one of them for the status."


def _one_side(cluster: Cluster) -> Iterator[str]:
    """Say that the silent nodes may have a quorum of their own."""
    if not cluster.has_quorum and not cluster.is_cut_off and cluster.silent:
        seen = [node.id for node in cluster.nodes if node.answers]
        missing = " or node ".join(map(str, sorted(cluster.silent)))
        broken = "" if cluster.silent <= cluster.links.nodes else " the network between them is broken, and"
        yield (
            f"This is the view of {named(seen)}. If node {missing} runs,{broken} the others may serve "
            "clients: ask them."
        )


def _full_disks(cluster: Cluster) -> Iterator[str]:
    """Name full disks. The other nodes know of one even if its node is down, or was removed."""
    answering = {node.id: node for node in cluster.nodes if node.answers}
    full = {node.id for node in answering.values() if node.disk_full}
    full.update(each for node in answering.values() if node.takes_part for each in node.full_disks)
    for node_id in sorted(full):
        begin = f"The cluster refuses commands that add data, because the disk of node {node_id}"
        if node_id in answering:
            yield (
                f"{begin} is nearly full ({answering[node_id].disk_free_bytes // MIB} MiB are free). Make "
                "room on this disk, or delete keys."
            )
        else:
            yield (
                f"{begin} was nearly full when the node last reported. Without the node, this ends by itself "
                "within seconds. Make room on its disk before you start it."
            )


def _hanging_disks(cluster: Cluster, *, stops_writes: bool) -> Iterator[str]:
    """Name disks that hang. Writes stop if that of the leader does, or if too few logs can be written."""
    stalled = [node for node in cluster.nodes if node.stall]
    writers = [node for node in cluster.voters if node.takes_part and node.stall != LOG]
    if stops_writes == (
        len(writers) < cluster.majority or any(node.id == cluster.leader for node in stalled)
    ):
        for node in stalled:
            yield (
                f"The disk of node {node.id} hangs: its {node.stall} cannot be written. "
                f"{'No other node can take over' if stops_writes else 'The other nodes serve the clients'}. "
                "Check the disk (dmesg, iostat). The node comes back by itself when the disk answers."
            )


def _long_write(cluster: Cluster, *, refuses: bool) -> Iterator[str]:
    writes = [each for node in cluster.nodes for each in node.long_commands if each.kind == WRITE]
    if not writes:
        return
    write = max(writes, key=attrgetter("age_ms"))
    has_refused = any(node.refusal == Refusal.LONG_WRITE.name for node in cluster.nodes)
    if refuses == (has_refused or write.age_ms > LONG_WRITE_MS):
        yield (
            f"A long command, {write.name}, has been running for {write.age_ms / 1000:.1f} s. Reads go on. "
            "Other writes wait, and then get BUSY. `RAFT.KILL` stops it and undoes it."
        )


def _refusing_nodes(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        if node.pause_ms:
            yield (
                f"CLIENT PAUSE holds the writes of the clients of node {node.id} for another "
                f"{-(-node.pause_ms // 1000)} s. `CLIENT UNPAUSE` on this node ends it."
            )
        if node.refusal in _REFUSALS and node.takes_part and cluster.has_quorum and not node.awaits_entry:
            yield f"Node {node.id} refuses its clients {_REFUSALS[node.refusal]}."
        if node.clients_full:
            yield (
                f"Node {node.id} refuses new connections, because it has `maxclients` of them. Close idle "
                "connections, or raise client.max_clients and the limit for open files."
            )


# -- Members and links -------------------------------------------------------------------------------


def _split_brain(cluster: Cluster) -> Iterator[str]:
    if rivals := {peer for node in cluster.nodes for peer in node.rivals}:
        yield (
            f"Another cluster with the same name or addresses runs on {named(rivals)}, as after `restore`, "
            "`recover` or the loss of a disk. Both may accept writes, which is a split brain. Decide which "
            "one has the right data, and stop "
            'the other at once: see "End a split brain" in docs/recovery.md.'
        )


def _absences(cluster: Cluster) -> Iterator[str]:
    rest = f"and {cluster.spare} more may fail" if cluster.spare > 0 else "but no further node may fail"
    refuses = any(any(check(cluster)) for weight, check in _CHECKS if weight <= Weight.SOME_WRITES)
    without = f" The cluster {'has a quorum' if refuses else 'works'} without it, {rest}."
    for node in cluster.nodes:
        is_needed = node.takes_part and cluster.sound < cluster.majority
        yield from _absence(
            cluster, node, without if node.voter and cluster.has_quorum and not is_needed else ""
        )


def _absence(cluster: Cluster, node: NodeView, without: str) -> Iterator[str]:
    """Say that a node does not take part."""
    cut_off = node.state == UP and cluster.has_quorum and not node.leader
    if node.awaits_entry and not cut_off:
        return
    if node.id in cluster.links.heirs:
        yield f"Node {node.id} is being replaced by node {cluster.links.heirs[node.id]}.{without}"
    elif node.state == STOPPED:
        yield (
            f"Node {node.id} does not run: nothing listens at {node.address}.{without} Start it. If it stops "
            "again, the last line of its log says why."
        )
    elif not cluster.has_formed and all(each.cause != Cause.REFUSED for each in node.link_failures):
        return  # Its state may stem from a refusal that has ended.
    elif (node.id in cluster.links.nodes and (cut_off or node.state == SILENT)) or (
        node.id in cluster.links.misconfigured and node.state in _WITHOUT_LOG
    ):
        if cluster.has_quorum:  # Otherwise nobody knows which side takes part.
            yield f"Node {node.id} takes no part until it can connect to the other nodes.{without}"
    elif node.state == SILENT:
        yield (
            f"Node {node.id} does not answer at {node.address}.{without} Check that its host runs, and "
            "that the network reaches it. If so, the process or its disk hangs: restart it."
        )
    elif node.state not in (UP, CONNECTED, STUCK):
        yield f"Node {node.id} {NOT_READY.get(node.state, f'is not ready: {node.state}')}."
    elif cut_off:
        yield (
            f"Node {node.id} runs, but it is cut off from the leader, and its clients wait.{without} Check "
            "the network and the firewall between its peer address and the other nodes."
        )
    elif (
        node.takes_part
        and node.unready
        and not node.stall
        and cluster.has_quorum
        and not cluster.standing.has_left
    ):
        yield (
            f"Node {node.id} is not ready: {node.unready}.{without} Stop no other node meanwhile. If this "
            "lasts, read its log, and check that its links to the other nodes carry large packets in both "
            "directions."
        )


def _snapshots(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        for each in node.transfers:
            if each.size_bytes:
                left = "" if each.left_ms is None else f", about {_age(each.left_ms)} left"
                yield (
                    f"Node {node.id} sends node {each.peer} a snapshot: {each.sent_bytes // MIB} of "
                    f"{each.size_bytes // MIB} MiB ({100 * each.sent_bytes // each.size_bytes}%){left}."
                )


def _failed_snapshots(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        for each in node.transfers:
            if each.failure:
                yield f"A snapshot from node {node.id} for node {each.peer} has failed: {each.failure}."


def _two_voters(cluster: Cluster) -> Iterator[str]:
    """This is no finding: a script that adds one node after the other may wait for exit code 0."""
    if len(cluster.voters) == 2:
        yield (
            "Warning: with two voters, the quorum needs both, so the cluster stops if either fails. Add a "
            "third voter."
        )


def _broken_links(cluster: Cluster, nodes: Sequence[NodeView]) -> list[Pair]:
    """Return the pairs of nodes that answer here and cannot reach each other, for no known cause."""
    answering = {node.id for node in nodes if node.answers}
    links = {pair_of(node.id, peer) for node in nodes for peer in node.peers_down}
    return sorted(link for link in links - cluster.links.pairs if answering.issuperset(link))


def _cuts(cluster: Cluster) -> Iterator[str]:
    """Name connections that are missing between nodes that take part."""
    with_leader = [node for node in cluster.nodes if cluster.has_quorum and node.leader == cluster.leader]
    for node, peer in _broken_links(cluster, with_leader):
        yield (
            f"Nodes {node} and {peer} cannot reach each other. That does no harm as long as the leader "
            "reaches both. Check the network and the firewalls between their peer addresses."
        )


def _suspects(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        if node.suspect:
            yield (
                f"The other nodes reach node {node.id}, but clients may not: {node.unreached}. Check this "
                "node and its client port."
            )


def _upgrade(cluster: Cluster) -> Iterator[str]:
    """Say that an upgrade is unfinished. That is no problem: a script may wait for exit code 0 in it."""
    by_version: dict[str, list[int]] = defaultdict(list)
    for node in cluster.nodes:
        if node.version:
            by_version[node.version].append(node.id)
    level = level_of(cluster.nodes)
    supported = [node.level_max for node in cluster.nodes if node.level_max]
    if len(by_version) > 1:
        versions = "; ".join(f"{version} on {named(nodes)}" for version, nodes in sorted(by_version.items()))
        stays = (
            f" Until then, the feature level stays at {level}." if level < max(supported, default=0) else ""
        )
        yield f"An upgrade is unfinished: {versions}. Upgrade the older nodes, one at a time.{stays}"
    if holding := [node.id for node in cluster.nodes if 0 < node.held_level <= level < node.level_max]:
        yield (
            f"The feature level is held at {level} by {named(holding)} (cluster.feature_level_max), so you "
            "can go back to the earlier release. To turn on the new features, confirm the upgrade with "
            "`respraft member confirm-upgrade`."
        )
    elif len(by_version) <= 1 and cluster.has_quorum and 0 < level < min(supported, default=0):
        yield (
            f"An upgrade is unfinished: the feature level is {level}. It rises to {min(supported)} when all "
            "members run this version and are connected to the leader."
        )


def level_of(nodes: Sequence[NodeView]) -> int:
    """Return the feature level of the cluster; 0 if no node reports it."""
    return max((node.level for node in nodes), default=0)


# -- Data and hosts ----------------------------------------------------------------------------------


def _data(cluster: Cluster) -> Iterator[str]:
    if any(node.data_differs for node in cluster.nodes):
        yield (
            "The nodes have different data, and no majority has the same. Choose the node with the right "
            'data: see "When nodes have different data" in docs/recovery.md.'
        )
    if any(node.failed_indexes for node in cluster.nodes):
        yield (
            "The upkeep of a search index has failed, so its searches get an error. FT.INFO has the reason. "
            "Correct or delete the key that it names. Then drop the index, and create it again."
        )
    if any(node.unloadable_items for node in cluster.nodes):
        yield (
            "A stored user, setting or function library cannot be loaded, and does not work. RAFT.EVENTS "
            "names it. Set it again, or delete it."
        )


def restorable_age_ms(nodes: Sequence[NodeView]) -> int | None:
    """Return the age of the newest point that can be restored. None: no node knows of one."""
    ages = [node.backups.age_ms for node in nodes if node.backups]
    return min([age_ms for age_ms in ages if age_ms is not None], default=None)


def _empty_start(cluster: Cluster) -> Iterator[str]:
    notes = {node.id: node.backups.empty_start for node in cluster.nodes if node.backups}
    if nodes := [node_id for node_id, note in notes.items() if note]:
        yield (
            f"This cluster has started empty, but backup.directory of {named(nodes)} has an older history of "
            "it, so its data may be lost. `respraft backups` lists that history. To get it back, stop all "
            "nodes and run `respraft restore`: see docs/backup.md. If the empty start was intended, delete "
            f"{notes[nodes[0]]} in that directory."
        )


def _late_backups(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        if (backups := node.backups) is None:
            continue
        if backups.failure:
            yield (
                f"Node {node.id} cannot write its backups{' or its archive' if backups.archives else ''}: "
                f"{backups.failure}. Check backup.directory. The node keeps trying."
            )
        elif backups.has_gap:
            yield (
                f"The archive of node {node.id} has a gap until its next backup. `respraft backups` "
                "shows what can be restored."
            )
        elif node.is_ready and (backups.age_ms or 0) > backups.age_ms_max:
            yield (
                f"What node {node.id} has saved in backup.directory is {_age(backups.age_ms or 0)} old. "
                "Check whether the directory or bucket is slow or hangs."
            )


def _restorable(cluster: Cluster) -> Iterator[str]:
    if (age_ms := restorable_age_ms(cluster.nodes)) is not None:
        yield f"The newest point that can be restored from the backups is {_age(age_ms)} old."
    elif any(node.backups for node in cluster.nodes):
        yield "No backup of this cluster is known yet, so nothing can be restored."


def _age(age_ms: int) -> str:
    units = (("days", 86_400_000), ("hours", 3_600_000), ("minutes", 60_000))
    return next((f"{age_ms // ms} {unit}" for unit, ms in units if age_ms >= 2 * ms), f"{age_ms // 1000} s")


def _overrides(cluster: Cluster) -> Iterator[str]:
    for key, why in OVERRIDES.items():
        if nodes := [node.id for node in cluster.nodes if key in node.overridden]:
            yield f"The setting {key} of {named(nodes)} does not count: {why}."


def _imports(cluster: Cluster) -> Iterator[str]:
    if count := max((node.imports for node in cluster.nodes if node.takes_part), default=0):
        what = "An import is" if count == 1 else f"{count} imports are"
        yield (
            f"{what} running. Only the source expires the imported keys. This ends with `respraft import`, "
            "or a minute after the cluster has last heard from it."
        )


def _large_revisions(cluster: Cluster) -> Iterator[str]:
    if any(node.large_revisions for node in cluster.nodes):
        yield (
            "Revisions are above 2^53, so JavaScript and Lua round them, and RAFT.IF may refuse the holder "
            "of a lock. Read fencing tokens as strings or 64-bit integers: see docs/locks.md."
        )


def _long_reads(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        for read in node.long_commands:
            if read.kind != WRITE:
                yield (
                    f"A long read, {read.name}, has been running on node {node.id} for "
                    f"{read.age_ms / 1000:.1f} s. No other command waits for it."
                )


def _weak_nodes(cluster: Cluster) -> Iterator[str]:
    last_index = end_of_log(cluster.nodes)
    for node in cluster.nodes:
        if node.state == UP:
            yield from _weaknesses(node, last_index)


def _hosts(cluster: Cluster) -> Iterator[str]:
    for node in cluster.nodes:
        if DNS in node.host_problems:
            yield (
                f"DNS lookups of node {node.id} fail or are slow, so it may not find a node that moves or "
                "restarts. RAFT.EVENTS has the names. Check them, and the name servers of its host."
            )
        if MEMORY in node.host_problems:
            yield (
                f"Node {node.id} may use more memory than its container or host has, so it can be killed "
                "under load. Raise the limit, or lower node.memory_bytes. A node needs at least 256 MiB."
            )
        for key, left_s in node.expiring:
            yield (
                f"The certificate in tls.{key} of node {node.id} {expiry_text(left_s)}. With an expired one, "
                "open connections stay, but new ones are refused. Replace the file before you restart a node."
            )
        if node.certificate_refusal:
            yield (
                f"New links between nodes refuse the certificate of node {node.id}: "
                f"{node.certificate_refusal}. It must be signed by a CA in tls.ca_file, and be valid for "
                "serverAuth and clientAuth. Replace it before you restart a node."
            )
        if HARD_LINKS in node.host_problems:
            yield (
                f"The file system of node {node.id} has no hard links, so backups, snapshots and long "
                "commands can fail. Stop the node, and move its data directory to ext4 or XFS."
            )


def _weaknesses(node: NodeView, last_index: int) -> Iterator[str]:
    """Say what is wrong with a node that takes part."""
    if node.disk_free_bytes < LITTLE_ROOM_BYTES and not node.disk_full:
        yield (
            f"Only {node.disk_free_bytes // MIB} MiB are free on the disk of node {node.id}. If it gets "
            "full, the cluster refuses commands that add data. Make room on this disk, or delete keys."
        )
    if node.fsync_ms > SLOW_FSYNC_MS and not node.stall:
        yield (
            f"The disk of node {node.id} is slow: a write takes {node.fsync_ms:.0f} ms. Clients wait for it "
            "if another disk is slow or another node fails. Look for programs that use this disk (`iotop`). "
            "If there are none, the disk may be failing."
        )
    behind = last_index - node.applied_index
    if behind > BEHIND_ENTRIES and not node.awaits_entry:
        yield (
            f"Node {node.id} is {behind} entries behind. After a start this is normal. If the number does "
            "not fall, its host is too slow for the load."
        )


def _wrong_clocks(nodes: Sequence[NodeView]) -> Iterator[str]:
    """Name clocks that differ from most others. A slow reply makes the comparison inexact."""
    answering = sorted((node for node in nodes if node.state == UP), key=lambda node: node.clock_ms)
    remedy = "Absolute times are wrong if most clocks are. Start a time service (NTP) on"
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


def _all_clocks(cluster: Cluster) -> Iterator[str]:
    """Say that the clocks of the cluster were set, or differ from that of this program."""
    up = [node for node in cluster.nodes if node.state == UP]
    if step_ms := max((node.clock_step_ms for node in up), key=abs, default=0):
        yield (
            f"The clocks of most nodes were set {'forward' if step_ms > 0 else 'back'} by "
            f"{abs(step_ms) / 1000:.0f} s within the last ten minutes. Absolute times and TIME have followed "
            "them. Keys have kept their TTLs."
        )
    nearest = min(up, key=lambda node: abs(node.clock_ms), default=None)
    if nearest is not None and abs(nearest.clock_ms) > OWN_CLOCK_DIFFERENCE_MS + nearest.reply_ms:
        yield (
            f"The clocks of the nodes are {abs(nearest.clock_ms) / 1000:.0f} s "
            f"{'ahead of' if nearest.clock_ms > 0 else 'behind'} the clock of this host. Absolute times, as "
            "in EXPIREAT, count by the clocks of the nodes. Check the time service (NTP) on both sides."
        )


_CHECKS: Final[Sequence[tuple[Weight, Callable[[Cluster], Iterable[str]]]]] = (
    (Weight.WARNING, _split_brain),  # These three are the cause of the next ones.
    (Weight.WARNING, _stuck_nodes),
    (Weight.WARNING, _bad_entry),
    (Weight.DOWN, _no_quorum),
    (Weight.DOWN, _none_ready),
    (Weight.NO_SLOTS, lambda cluster: _no_slots(cluster, is_planned=False)),
    (Weight.NO_WRITES, lambda cluster: _hanging_disks(cluster, stops_writes=True)),
    (Weight.CUT_OFF, _cut_off),
    (Weight.NO_WRITES, _full_disks),
    (Weight.NO_WRITES, lambda cluster: _long_write(cluster, refuses=True)),
    (Weight.SOME_WRITES, _refusing_nodes),
    (Weight.OTHER_GROUP, _silent_groups),
    (Weight.WARNING, lambda cluster: _hanging_disks(cluster, stops_writes=False)),
    (Weight.WARNING, _empty_start),
    (Weight.WARNING, _data),
    (Weight.WARNING, _hosts),
    (Weight.WARNING, lambda cluster: cluster.links),
    (Weight.WARNING, _failed_snapshots),
    (Weight.WARNING, _absences),
    (Weight.WARNING, _cuts),
    (Weight.WARNING, _suspects),
    (Weight.WARNING, _weak_nodes),
    (Weight.WARNING, lambda cluster: _wrong_clocks(cluster.nodes)),
    (Weight.WARNING, _one_side),
    (Weight.WARNING, _late_backups),
    (Weight.WAITING, lambda cluster: _no_slots(cluster, is_planned=True)),
    (Weight.NOTE, _snapshots),
    (Weight.NOTE, _after_bad_entry),
    (Weight.NOTE, _large_revisions),  # It never ends, so it must not change the exit code.
    (Weight.NOTE, _two_voters),
    (Weight.NOTE, _imports),
    (Weight.NOTE, _overrides),
    (Weight.NOTE, _long_reads),
    (Weight.NOTE, lambda cluster: _long_write(cluster, refuses=False)),
    (Weight.NOTE, _upgrade),
    (Weight.NOTE, _all_clocks),
    (Weight.NOTE, _restorable),
)
"""What each function says is shown in this order."""
