"""Say what is wrong with a cluster, and what to do.

`judge` only compares what the nodes report (`node_view.py`). It needs no network. The functions in `_CHECKS`
yield the findings that `findings.py` lists.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Final

from respraft.compat import LIVE_LEVEL_MIN, at_level
from respraft.config.values import MIB
from respraft.engine.long.commands import WRITE
from respraft.monitoring.backup_findings import backup_findings
from respraft.monitoring.file_findings import file_findings
from respraft.monitoring.host_findings import host_findings
from respraft.monitoring.link_findings import LinkFindings, Pair, named, pair_of
from respraft.monitoring.setting_findings import setting_findings
from respraft.peer.failure import Cause
from respraft.replica.answer import Refusal
from respraft.replica.health import LOG
from respraft.sharding.standing import Standing, sentence, waiting_for
from respraft.status.findings import Finding, Kind, Weight, age_text, lag_text
from respraft.status.node_status import NodeStatus
from respraft.status.node_view import (
    CONNECTED,
    REFUSING,
    SILENT,
    STOPPED,
    STUCK,
    UP,
    NodeView,
)

BEHIND_ENTRIES: Final = 1000
"""A node that lacks more entries than this is behind."""

LAG_MS: Final = 10_000
"""A learner whose data may be older than this is a problem."""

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

_CHANGE: Final = " An interrupted change of the members can also need a voter that is down, so start those."

_NAMELESS: Final = (
    " Its name does not resolve, which is usual while a container is stopped. If the node runs, check its "
    "name in DNS."
)

_RECOVER: Final = (
    " Only if they are lost for ever, see `respraft recover`. It is dangerous: it can lose acknowledged "
    "writes, and if these nodes still run behind a broken network, it splits the cluster in two."
)


_REPLACED: Final = 'Another cluster has replaced this one. Keep only one: see "Return" in docs/standby.md.'

_ORDER: Final = {kind: place for place, kind in enumerate(Kind)}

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

    found: Sequence[Finding]
    """The problems, the worst one first, and then the notes."""
    survives: int | None = None
    """How many more voters may fail now. None: there is no quorum."""
    margin: str = ""
    """The same as a sentence."""
    quarantined: Sequence[str] = ()
    """The kinds of commands that are in quarantine."""

    @property
    def weight(self) -> Weight:
        """That of the worst finding."""
        return min((each.kind.weight for each in self.found), default=Weight.NOTE)

    @property
    def findings(self) -> list[str]:
        """The sentences of the problems."""
        return [each.text for each in self.found if each.kind.is_problem]

    @property
    def notes(self) -> list[str]:
        """The sentences about what is going on, and is no problem."""
        return [each.text for each in self.found if not each.kind.is_problem]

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
    if not cluster.has_quorum and (old := next((node for node in nodes if node.superseded), None)):
        return Diagnosis(  # All other advice would be wrong.
            [
                Finding(Kind.NO_CLUSTER, f"Node {old.id} says: {old.superseded}."),
                Finding(Kind.SPLIT_BRAIN, _REPLACED),
            ]
        )
    found = [finding for check in _CHECKS for finding in check(cluster)]
    found += _absences(cluster, refuses=not Diagnosis(found).works)
    return Diagnosis(
        sorted(found, key=lambda each: _ORDER[each.kind]),
        cluster.spare if cluster.has_quorum else None,
        _margin(cluster) if cluster.has_quorum else "",
        _quarantined(cluster),
    )


def judge_on_node(nodes: Sequence[NodeView], own: NodeStatus) -> Diagnosis:
    """Like `judge`, for a node, which may know no members yet."""
    if own.members or own.link_failures:
        return judge(nodes)
    return Diagnosis([Finding(Kind.NO_CLUSTER, f"This node is not ready: {own.unready}.")])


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


def lag_ms(nodes: Sequence[NodeView], node_id: int) -> int | None:
    """Return how old the data of a node is at most. Each node that knows has a bound, so the least counts.

    Without a leader, its own counts: its disk may have been rolled back since the others have heard of it.
    """
    own = [node for node in nodes if node.id == node_id and not node.leader and node_id in dict(node.lags_ms)]
    bounds = [ms + node.age_ms for node in own or nodes for each, ms in node.lags_ms if each == node_id]
    return min(bounds, default=None)


def learner_lag_s(nodes: Sequence[NodeView], node: NodeView) -> float | None:
    """Return the lag of a learner. None: it is unknown, or the node votes."""
    found_ms = None if node.voter else lag_ms(nodes, node.id)
    return None if found_ms is None else found_ms / 1000


def _leader_of(nodes: Sequence[NodeView]) -> tuple[int, int]:
    """Return the leader that most voters know, and their number. 0: there is none."""
    leaders = Counter(node.leader for node in nodes if node.voter and node.state == UP and node.leader)
    return leaders.most_common(1)[0] if leaders else (0, 0)


# -- Whether clients are served ----------------------------------------------------------------------


def _no_quorum(cluster: Cluster) -> Iterator[Finding]:
    if cluster.has_quorum or cluster.is_cut_off:
        return
    voters, links = cluster.voters, cluster.links
    loading = [node.id for node in voters if node.state == "loading"]  # They vote.
    up = len(loading) + sum(node.state in (UP, CONNECTED) for node in voters)
    broken = ", ".join(f"{node} and {peer}" for node, peer in _broken_links(cluster, voters))
    if not cluster.has_formed:
        [node] = cluster.nodes
        if node.state == "refused" and node.last_index:  # It has yielded to another cluster.
            yield Finding(Kind.NO_CLUSTER, f"Node {node.id} is {node.unready}.")
            return
        peers = [failure.peer for failure in node.link_failures]
        lacks = f", and it cannot connect to {named(peers)}" if peers else ""
        yield Finding(
            Kind.NO_CLUSTER,
            f"Node {node.id} belongs to no cluster yet. A first start needs all members{lacks}.",
        )
    elif up < cluster.majority:
        missing = [node for node in voters if node.state in (SILENT, STOPPED) and node.id not in links.nodes]
        reporters = [node for node in cluster.nodes if node.answers]
        gone = [node for node in missing if all(node.id in each.peers_down for each in reporters)]
        undialled = {
            each.peer for node in reporters for each in node.link_failures if each.cause == Cause.DNS
        }
        gone = [node for node in gone if node.id not in undialled]  # They may run under another name.
        majority_is_gone = reporters and len(voters) - len(gone) < cluster.majority
        yield Finding(
            Kind.NO_QUORUM,
            f"The cluster needs {cluster.majority} of its {len(voters)} voting nodes, and has only {up}. "
            f"Reads and writes wait.{' Start the missing nodes.' if missing else ''}"
            f"{_RECOVER if majority_is_gone else ''}",
        )
    elif len(voters) == 1 or up - len(loading) < cluster.majority:
        cause = (
            f"It waits for the start of {named(loading)}"
            if loading
            else "Look for a slow disk or an overloaded host"
        )
        yield Finding(Kind.NO_LEADER, f"A majority of the nodes is up, but has no leader. {cause}.")
    elif links.pairs and not broken:
        yield Finding(
            Kind.NO_LEADER,
            "A majority of the nodes is up, but has no leader, because they cannot connect to each other.",
        )
    else:
        yield Finding(
            Kind.NO_LEADER,
            "A majority of the nodes is up, but has no leader. An election takes a second. If this lasts "
            f"longer, the nodes cannot reach each other{f' (nodes {broken})' if broken else ''}: check the "
            f"network and the firewalls between their peer addresses.{_CHANGE if up < len(voters) else ''}",
        )


def _with_ages(cluster: Cluster, finding: Finding) -> Finding:
    """Add what a recovery from each node would lose."""
    lags = [(node.id, lag_ms(cluster.nodes, node.id)) for node in cluster.nodes if node.answers]
    ages = [f"The data of node {each} is at most {lag_text(ms)} old." for each, ms in lags if ms is not None]
    return replace(finding, text=" ".join([finding.text, *ages])) if cluster.has_formed else finding


def _none_ready(cluster: Cluster) -> Iterator[Finding]:
    if (
        cluster.has_quorum
        and not cluster.standing.has_left
        and not any(node.is_ready or node.stall for node in cluster.nodes)
    ):
        yield Finding(
            Kind.NONE_READY, "The cluster has a leader, but no node is ready. Reads and writes wait."
        )


def _no_slots(cluster: Cluster) -> Iterator[Finding]:
    planned = (Standing.WITHOUT_MAP, Standing.RESTORED)
    waiting = [node for node in cluster.nodes if node.answers and node.awaited_groups]
    if cluster.standing is Standing.ASKING and waiting:
        node = min(waiting, key=lambda node: len(node.awaited_groups))
        yield Finding(Kind.NO_SLOTS, sentence(waiting_for(node.awaited_groups, node.address)))
    elif cluster.standing is not Standing.SERVING:
        kind = Kind.AWAITS_SLOTS if cluster.standing in planned else Kind.NO_SLOTS
        yield Finding(kind, cluster.standing.sentence)


def _silent_groups(cluster: Cluster) -> Iterator[Finding]:
    """Only a ready node knows the present map."""
    silent = dict(each for node in cluster.nodes if node.is_ready for each in node.silent_groups)
    for group, slots in sorted(silent.items()):
        yield Finding(
            Kind.GROUP_SILENT,
            f"Group {group}, with {slots} slots, does not answer. See `respraft shard status`.",
            f"group {group}",
        )


def _stuck_nodes(cluster: Cluster) -> Iterator[Finding]:
    """Name the entry and the command in which nodes are stuck."""
    stalls = [(node.id, node.stuck_in) for node in cluster.nodes if node.stuck_in is not None]
    if stalls:
        advice = max(stalls, key=lambda each: each[1].step.entry)[1].advice()
        yield Finding(
            Kind.NODE_STUCK, " ".join([*(f"Node {node_id} is {stall}." for node_id, stall in stalls), advice])
        )


def _bad_entry(cluster: Cluster) -> Iterator[Finding]:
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
        yield Finding(Kind.BAD_ENTRY, f"{begin} If it fails there, too, the cluster gets past it by itself.")
    elif past and not any(node.voter for node in past):
        yield Finding(
            Kind.BAD_ENTRY,
            f"{begin} It fails there, too. Only a learner has executed it, and only a leader sends its data. "
            f"Send `RAFT.NODE PROMOTE {past[0].id}` to that learner.",
        )
    elif past:
        yield Finding(
            Kind.BAD_ENTRY,
            f"{begin} It fails there, too. Another node has executed it, and its data is copied.",
        )
    elif entry.ruling or not at_level(level_of(cluster.nodes)).drops_bad_entries:
        yield Finding(
            Kind.BAD_ENTRY,
            f"{begin} It fails there, too. Start all members. If none can execute it, stop them, and run "
            f"`respraft skip --config FILE --index {entry.index} --term {entry.term}` on each. {risk}",
        )
    elif (entry.silent or entry.unsure) and cluster.has_quorum:
        why = f" There is no word from {named(entry.silent)}: start it if you can." if entry.silent else ""
        if entry.unsure:
            why += f" Before a crash or a reboot, {named(entry.unsure)} may have replied with it."
        yield Finding(
            Kind.BAD_ENTRY,
            f"{begin} It fails there, too, but is dropped only if no client can have seen its result."
            f"{why} To end the wait without that proof, send `RAFT.SKIP {entry.index} {entry.term}` to "
            f"node {cluster.leader}. {risk}",
        )
    else:
        yield Finding(
            Kind.BAD_ENTRY,
            f"{begin} It fails there, too. The leader drops it when all members have tried it.",
        )


def _quarantined(cluster: Cluster) -> list[str]:
    return sorted({kind for node in cluster.nodes if node.takes_part for kind in node.quarantined})


def _after_bad_entry(cluster: Cluster) -> Iterator[Finding]:
    ruled = [node.bad_entry for node in cluster.nodes if node.bad_entry and not node.bad_entry.is_waiting]
    if ruled:
        entry = max(ruled, key=attrgetter("index", "work"))
        yield Finding(
            Kind.BAD_ENTRY_PASSED,
            f"Within the last ten minutes, {entry} {entry.outcome}. Report this defect of respraft.",
        )
    if kinds := _quarantined(cluster):
        yield Finding(
            Kind.QUARANTINE,
            f"In quarantine: {', '.join(kinds)}. Calls like those that crashed nodes are slow or refused, "
            "until `quarantine-time` has passed without a failure. See docs/recovery-reference.md.",
        )


def _cut_off(cluster: Cluster) -> Iterator[Finding]:
    if cluster.is_cut_off:
        yield Finding(
            Kind.MINORITY,
            f"There is no quorum without {named(cluster.silent)}. Ask one of them for the status.",
        )


def _one_side(cluster: Cluster) -> Iterator[Finding]:
    """Say that the silent nodes may have a quorum of their own."""
    if not cluster.has_quorum and not cluster.is_cut_off and cluster.silent:
        seen = [node.id for node in cluster.nodes if node.answers]
        missing = " or node ".join(map(str, sorted(cluster.silent)))
        broken = "" if cluster.silent <= cluster.links.nodes else " the network between them is broken, and"
        yield Finding(
            Kind.PARTIAL_VIEW,
            f"This is the view of {named(seen)}. If node {missing} runs,{broken} the others may serve "
            "clients: ask them.",
        )


def _full_disks(cluster: Cluster) -> Iterator[Finding]:
    """Name full disks. The other nodes know of one even if its node is down, or was removed."""
    answering = {node.id: node for node in cluster.nodes if node.answers}
    full = {node.id for node in answering.values() if node.disk_full and node.voter}
    full.update(each for node in cluster.voters if node.takes_part for each in node.full_disks)
    for node_id in sorted(full):
        begin = f"The cluster refuses commands that add data, because the disk of node {node_id}"
        if node_id in answering:
            yield Finding(
                Kind.DISK_FULL,
                f"{begin} is nearly full ({answering[node_id].disk_free_bytes // MIB} MiB are free). Make "
                "room on this disk, or delete keys.",
                f"node {node_id}",
            )
        else:
            yield Finding(
                Kind.DISK_FULL,
                f"{begin} was nearly full when the node last reported. Without the node, this ends by itself "
                "within seconds. Make room on its disk before you start it.",
                f"node {node_id}",
            )


def _hanging_disks(cluster: Cluster) -> Iterator[Finding]:
    """Name disks that hang. Writes stop if that of the leader does, or if too few logs can be written."""
    stalled = [node for node in cluster.nodes if node.stall]
    writers = [node for node in cluster.voters if node.takes_part and node.stall != LOG]
    stops_writes = len(writers) < cluster.majority or any(node.id == cluster.leader for node in stalled)
    kind = Kind.DISK_STOPS_WRITES if stops_writes else Kind.DISK_HANGS
    for node in stalled:
        yield Finding(
            kind,
            f"The disk of node {node.id} hangs: its {node.stall} cannot be written. "
            f"{'No other node can take over' if stops_writes else 'The other nodes serve the clients'}. "
            "Check the disk (dmesg, iostat). The node comes back by itself when the disk answers.",
            node.name,
        )


def _long_write(cluster: Cluster) -> Iterator[Finding]:
    writes = [each for node in cluster.voters for each in node.long_commands if each.kind == WRITE]
    if not writes:
        for node in cluster.nodes:
            if any(each.kind == WRITE for each in node.long_commands):
                text = f"Node {node.id}, a learner, still runs a long write. Only its own clients wait."
                yield Finding(Kind.LONG_WRITE, text, node.name)
        return
    write = max(writes, key=attrgetter("age_ms"))
    has_refused = any(node.refusal == Refusal.LONG_WRITE.name for node in cluster.voters)
    kind = Kind.LONG_WRITE_BLOCKS if has_refused or write.age_ms > LONG_WRITE_MS else Kind.LONG_WRITE
    yield Finding(
        kind,
        f"A long command, {write.name}, has been running for {write.age_ms / 1000:.1f} s. Reads go on. "
        "Other writes wait, and then get BUSY. `RAFT.KILL` stops it and undoes it.",
    )


def _refusing_nodes(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        if node.pause_ms:
            yield Finding(
                Kind.CLIENTS_PAUSED,
                f"CLIENT PAUSE holds the writes of the clients of node {node.id} for another "
                f"{-(-node.pause_ms // 1000)} s. `CLIENT UNPAUSE` on this node ends it.",
                node.name,
            )
        if node.refusal in _REFUSALS and node.takes_part and cluster.has_quorum and not node.awaits_entry:
            yield Finding(
                Kind.CLIENTS_REFUSED,
                f"Node {node.id} refuses its clients {_REFUSALS[node.refusal]}.",
                node.name,
            )
        if node.clients_full:
            yield Finding(
                Kind.CLIENTS_FULL,
                f"Node {node.id} refuses new connections, because it has `maxclients` of them. Close idle "
                "connections, or raise client.max_clients and the limit for open files.",
                node.name,
            )


# -- Members and links -------------------------------------------------------------------------------


def _split_brain(cluster: Cluster) -> Iterator[Finding]:
    if rivals := {peer for node in cluster.nodes for peer in node.rivals}:
        yield Finding(
            Kind.SPLIT_BRAIN,
            f"Another cluster with the same name or addresses runs on {named(rivals)}, as after `restore`, "
            "`recover` or the loss of a disk. Both may accept writes, which is a split brain. Decide which "
            "one has the right data, and stop "
            'the other at once: see "End a split brain" in docs/recovery.md.',
        )
        return
    for node in cluster.nodes:
        if node.unjoined:
            yield Finding(
                Kind.SPLIT_BRAIN,
                f"Node {node.id} has data of its own, so it does not join the cluster at {node.unjoined}, "
                "which its --join names. Both accept writes, which is a split brain. To join, save its data "
                "with `respraft backup`, and start it with an empty data directory. To keep it apart, start "
                "it without --join.",
            )


def _absences(cluster: Cluster, *, refuses: bool) -> Iterator[Finding]:
    rest = f"and {cluster.spare} more may fail" if cluster.spare > 0 else "but no further node may fail"
    without = f" The cluster {'has a quorum' if refuses else 'works'} without it, {rest}."
    for node in cluster.nodes:
        is_needed = node.takes_part and cluster.sound < cluster.majority
        yield from _absence(
            cluster, node, without if node.voter and cluster.has_quorum and not is_needed else ""
        )


def _absence(cluster: Cluster, node: NodeView, without: str) -> Iterator[Finding]:
    """Say that a node does not take part."""
    cut_off = node.state == UP and cluster.has_quorum and not node.leader
    if node.awaits_entry and not cut_off:
        return
    nameless = _NAMELESS if node.id in cluster.links.unresolved else ""
    if node.id in cluster.links.heirs:
        yield Finding(
            Kind.NODE_REPLACED,
            f"Node {node.id} is being replaced by node {cluster.links.heirs[node.id]}.{without}",
            node.name,
        )
    elif node.state == STOPPED:
        yield Finding(
            Kind.NODE_STOPPED,
            f"Node {node.id} does not run: nothing listens at {node.address}.{without} Start it. If it stops "
            f"again, the last line of its log says why.{nameless}",
            node.name,
        )
    elif not cluster.has_formed and all(each.cause != Cause.REFUSED for each in node.link_failures):
        return  # Its state may stem from a refusal that has ended.
    elif (node.id in cluster.links.nodes and (cut_off or node.state == SILENT)) or (
        node.id in cluster.links.misconfigured and node.state in _WITHOUT_LOG
    ):
        if cluster.has_quorum:  # Otherwise nobody knows which side takes part.
            yield Finding(
                Kind.NODE_CUT_OFF,
                f"Node {node.id} takes no part until it can connect to the other nodes.{without}",
                node.name,
            )
    elif node.state == SILENT:
        yield Finding(
            Kind.NODE_SILENT,
            f"Node {node.id} does not answer at {node.address}.{without} Check that its host runs, and "
            f"that the network reaches it. If so, the process or its disk hangs: restart it.{nameless}",
            node.name,
        )
    elif node.state not in (UP, CONNECTED, STUCK):
        kind = Kind.NODE_DIVERGED if node.state == "diverged" else Kind.NODE_NOT_READY
        yield Finding(
            kind, f"Node {node.id} {NOT_READY.get(node.state, f'is not ready: {node.state}')}.", node.name
        )
    elif cut_off:
        yield Finding(
            Kind.NODE_CUT_OFF,
            f"Node {node.id} runs, but it is cut off from the leader, and its clients wait.{without} Check "
            "the network and the firewall between its peer address and the other nodes.",
            node.name,
        )
    elif (
        node.takes_part
        and node.unready
        and not node.stall
        and cluster.has_quorum
        and not cluster.standing.has_left
    ):
        yield Finding(
            Kind.NODE_NOT_READY,
            f"Node {node.id} is not ready: {node.unready}.{without} Stop no other node meanwhile. If this "
            "lasts, read its log, and check that its links to the other nodes carry large packets in both "
            "directions.",
            node.name,
        )


def _snapshots(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        for each in node.transfers:
            if each.size_bytes:
                left = "" if each.left_ms is None else f", about {age_text(each.left_ms)} left"
                yield Finding(
                    Kind.SNAPSHOT_RUNNING,
                    f"Node {node.id} sends node {each.peer} a snapshot: {each.sent_bytes // MIB} of "
                    f"{each.size_bytes // MIB} MiB ({100 * each.sent_bytes // each.size_bytes}%){left}.",
                    f"node {each.peer}",
                )


def _failed_snapshots(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        for each in node.transfers:
            if each.failure:
                yield Finding(
                    Kind.SNAPSHOT_FAILED,
                    f"A snapshot from node {node.id} for node {each.peer} has failed: {each.failure}.",
                    f"node {each.peer}",
                )


def _two_voters(cluster: Cluster) -> Iterator[Finding]:
    """This is no problem: a script that adds one node after the other may wait for exit code 0."""
    if len(cluster.voters) == 2:
        yield Finding(
            Kind.TWO_VOTERS,
            "Warning: with two voters, the quorum needs both, so the cluster stops if either fails. Add a "
            "third voter.",
        )


def _broken_links(cluster: Cluster, nodes: Sequence[NodeView]) -> list[Pair]:
    """Return the pairs of nodes that answer here and cannot reach each other, for no known cause."""
    answering = {node.id for node in nodes if node.answers}
    links = {pair_of(node.id, peer) for node in nodes for peer in node.peers_down}
    return sorted(link for link in links - cluster.links.pairs if answering.issuperset(link))


def _cuts(cluster: Cluster) -> Iterator[Finding]:
    """Name connections that are missing between nodes that take part."""
    with_leader = [node for node in cluster.nodes if cluster.has_quorum and node.leader == cluster.leader]
    for node, peer in _broken_links(cluster, with_leader):
        yield Finding(
            Kind.LINK_DOWN,
            f"Nodes {node} and {peer} cannot reach each other. That does no harm as long as the leader "
            "reaches both. Check the network and the firewalls between their peer addresses.",
            named((node, peer)),
        )


def _unreached_client_ports(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        if node.suspect:
            yield Finding(
                Kind.CLIENT_PORT_UNREACHED,
                f"The other nodes reach node {node.id}, but clients may not: {node.unreached}. Check this "
                "node and its client port.",
                node.name,
            )


def _upgrade(cluster: Cluster) -> Iterator[Finding]:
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
        advice = f"Upgrade the older nodes, one at a time.{stays}"
        if 0 < level < LIVE_LEVEL_MIN:
            advice = f"Upgrade no further node before the feature level is {LIVE_LEVEL_MIN}."
        yield Finding(Kind.UPGRADE_UNFINISHED, f"An upgrade is unfinished: {versions}. {advice}")
    if holding := [node.id for node in cluster.nodes if 0 < node.held_level <= level < node.level_max]:
        yield Finding(
            Kind.UPGRADE_HELD,
            f"The feature level is held at {level} by {named(holding)} (cluster.feature_level_max), so you "
            "can go back to the earlier release. To turn on the new features, confirm the upgrade with "
            "`respraft member confirm-upgrade`.",
        )
    elif len(by_version) <= 1 and cluster.has_quorum and 0 < level < min(supported, default=0):
        yield Finding(
            Kind.UPGRADE_UNFINISHED,
            f"An upgrade is unfinished: the feature level is {level}. It rises to {min(supported)} when all "
            "members run this version and are connected to the leader.",
        )


def _way_back(cluster: Cluster) -> Iterator[Finding]:
    """Warn while an older node still keeps the level down. A node that does not answer may hold it."""
    level, supported = level_of(cluster.nodes), [node.level_max for node in cluster.nodes]
    may_hold = any(not node.answers or 0 < node.held_level <= level for node in cluster.nodes)
    if level in supported and 0 < level < max(supported) and not may_hold:
        yield Finding(
            Kind.UPGRADE_NOT_HELD,
            "When the last node is upgraded, the feature level rises, and you cannot downgrade any more. To "
            f"keep the way back, first restart an upgraded node with cluster.feature_level_max = {level}.",
        )


def level_of(nodes: Sequence[NodeView]) -> int:
    """Return the feature level of the cluster; 0 if no node reports it."""
    return max((node.level for node in nodes), default=0)


# -- Data and commands -------------------------------------------------------------------------------


def _data(cluster: Cluster) -> Iterator[Finding]:
    if any(node.data_differs for node in cluster.nodes):
        yield Finding(
            Kind.DATA_DIFFERS,
            "The nodes have different data, and no majority has the same. Choose the node with the right "
            'data: see "When nodes have different data" in docs/recovery.md.',
        )
    elif any(node.data_differed for node in cluster.nodes):
        yield Finding(
            Kind.DATA_DIFFERED,
            "Within the last two hours, a node had different data than the others. The logs name it. Check "
            "the memory and the disk of its host. If they are sound, report a defect of respraft.",
        )
    if failed := [node.id for node in cluster.nodes if node.had_internal_error]:
        yield Finding(
            Kind.INTERNAL_ERROR,
            f"Within the last two hours, a command has failed on {named(failed)} because of a defect of "
            "respraft. Report the traceback in the log.",
        )
    if any(node.failed_indexes for node in cluster.nodes):
        yield Finding(
            Kind.INDEX_FAILED,
            "The upkeep of a search index has failed, so its searches get an error. FT.INFO has the reason. "
            "Correct or delete the key that it names. Then drop the index, and create it again.",
        )
    if any(node.unloadable_items for node in cluster.nodes):
        yield Finding(
            Kind.ITEM_UNLOADABLE,
            "A stored user, setting or function library cannot be loaded, and does not work. RAFT.EVENTS "
            "names it. Set it again, or delete it.",
        )


def _imports(cluster: Cluster) -> Iterator[Finding]:
    if count := max((node.imports for node in cluster.nodes if node.takes_part), default=0):
        what = "An import is" if count == 1 else f"{count} imports are"
        yield Finding(
            Kind.IMPORT_RUNNING,
            f"{what} running. Only the source expires the imported keys. This ends with `respraft import`, "
            "or a minute after the cluster has last heard from it.",
        )


def _large_revisions(cluster: Cluster) -> Iterator[Finding]:
    if any(node.large_revisions for node in cluster.nodes):
        yield Finding(
            Kind.LARGE_REVISIONS,
            "Revisions are above 2^53, so JavaScript and Lua round them, and RAFT.IF may refuse the holder "
            "of a lock. Read fencing tokens as strings or 64-bit integers: see docs/locks.md.",
        )


def _long_reads(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        for read in node.long_commands:
            if read.kind != WRITE:
                yield Finding(
                    Kind.LONG_READ,
                    f"A long read, {read.name}, has been running on node {node.id} for "
                    f"{read.age_ms / 1000:.1f} s. No other command waits for it.",
                    node.name,
                )


def _lagging_nodes(cluster: Cluster) -> Iterator[Finding]:
    last_index = end_of_log(cluster.nodes)
    for node in cluster.nodes:
        behind = last_index - node.applied_index
        if node.state == UP and behind > BEHIND_ENTRIES and not node.awaits_entry:
            yield Finding(
                Kind.NODE_BEHIND,
                f"Node {node.id} is {behind} entries behind. After a start this is normal. If the number "
                "does not fall, its host is too slow for the load.",
                node.name,
            )


def _lagging_learners(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        if not node.voter and (found_ms := lag_ms(cluster.nodes, node.id) or 0) > LAG_MS:
            yield Finding(
                Kind.LEARNER_LAGS,
                f"Node {node.id}, a learner, may lack the writes of the last {lag_text(found_ms)}, which a "
                "failover to it would lose. Check that it runs, and that its link and its disk keep up.",
                node.name,
            )


def _services(cluster: Cluster) -> Iterator[Finding]:
    for node in cluster.nodes:
        if node.failed_jobs:
            yield Finding(
                Kind.JOB_FAILED,
                f"Within the last ten minutes, background work has failed on {node.name}: "
                f"{', '.join(node.failed_jobs)}. The node starts it again. Report the traceback in its log.",
                node.name,
            )
        for label, text in node.findings:
            if kind := Kind.__members__.get(label.upper()):  # Others come from a newer release.
                yield Finding(kind, text, node.name)


_CHECKS: Final[Sequence[Callable[[Cluster], Iterable[Finding]]]] = (
    _split_brain,
    _stuck_nodes,
    _bad_entry,
    lambda cluster: [_with_ages(cluster, each) for each in (*_no_quorum(cluster), *_cut_off(cluster))],
    _none_ready,
    _no_slots,
    _hanging_disks,
    _full_disks,
    _long_write,
    _refusing_nodes,
    _silent_groups,
    _data,
    _failed_snapshots,
    _cuts,
    _unreached_client_ports,
    _lagging_nodes,
    _lagging_learners,
    _one_side,
    _snapshots,
    _after_bad_entry,
    _large_revisions,
    _two_voters,
    _imports,
    _long_reads,
    _upgrade,
    _way_back,
    _services,
    lambda cluster: cluster.links,
    lambda cluster: host_findings(cluster.nodes),
    lambda cluster: setting_findings(cluster.nodes),
    lambda cluster: file_findings(cluster.nodes),
    lambda cluster: backup_findings(cluster.nodes),
)
