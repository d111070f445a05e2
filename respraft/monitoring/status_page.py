"""The status page: the whole cluster as one of its nodes sees it, at / of the HTTP port.

`status.html` asks for new figures every second. The node computes them once a second for all browsers.

Addresses and events are only for visitors who may run RAFT.EVENTS. They log in with a user and a password,
unless the node needs no password. Other visitors see only what /metrics shows them, too.
"""

import base64
import binascii
import re
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache
from hashlib import sha256
from importlib.resources import files
from ipaddress import ip_address
from typing import Final

import msgspec

from respraft import version as build
from respraft.bootstrap.empty_start import note_name
from respraft.engine.catalog.definition import Definition
from respraft.keyspace.shard_map import SLOTS, ShardMap, SlotRange
from respraft.logs import printable
from respraft.monitoring.cluster_events import ClusterEvent, ClusterEvents
from respraft.monitoring.diagnosis import Diagnosis, end_of_log, judge_on_node, learner_lag_s, level_of
from respraft.peer.interface import PeerStatus
from respraft.raft.message import NodeId
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service, Services
from respraft.server.clients.auth import Accounts
from respraft.server.clients.login_check import LoginCheck, host_of
from respraft.server.commands.table import COMMANDS
from respraft.server.server import Server
from respraft.services.node_reports import Report, Reports
from respraft.status import metrics
from respraft.status.node_status import NodeStatus
from respraft.status.node_view import NodeView

PERIOD_S: Final = 1.0
"""Time between two reports to the other nodes, and between two points of the history."""

HISTORY_S: Final = 300
"""How long the page remembers the load."""


_HIDDEN: Final = "its address"
"""What unauthenticated visitors read in place of an address."""

_HIDDEN_OBSTACLE: Final = "log in to see why"
"""The reason why a plan waits may have an address."""

_COMMAND: Final = b"RAFT.EVENTS"

_PORT: Final = re.compile(r":\d*$")


class Row(msgspec.Struct):
    """A member."""

    id: NodeId
    address: str
    state: str
    version: str
    """Empty if it is not known."""
    works: bool
    """Whether it serves clients."""
    behind: int | None
    """Entries that it has not applied. None: it does not answer."""
    disk_ms: float | None
    """0: it has not written lately. None: it does not answer."""
    disk_free_bytes: int | None
    lag_seconds: float | None
    """How old the data of a learner is at most. None: that is unknown, or it votes."""


class GroupRow(msgspec.Struct):
    """A group of a sharded cluster."""

    group: int
    slots: str
    leader: str
    works: bool
    """Whether it answers. For the own group: whether it serves."""
    ready_nodes: int
    nodes: int
    ranges: list[tuple[int, int]]
    """The first and the last slot of each."""


class OpenMove(msgspec.Struct):
    """The move in which a group takes part."""

    first: int
    last: int
    source: int
    """0: the group only purges keys, after `shard repair`."""
    target: int
    phase: str
    age_s: int


class Moves(msgspec.Struct):
    """What the group of the node does with its slots. It does not know the plans of other groups."""

    open: OpenMove | None
    planned: tuple[SlotRange, ...]
    """Each with its target."""
    left: int
    total: int
    """The most slots that this node has seen in the plan."""
    skipped: list[int]
    obstacle: str


class Figures(msgspec.Struct):
    """What the page gets every second."""

    cluster: str
    version: str
    node: NodeId
    """The node that shows the page."""
    feature_level: int
    works: bool
    """Whether reads and writes are served."""
    has_quarantine: bool
    headline: str
    findings: list[str]
    notes: list[str]
    details: list[dict[str, str | None]]
    """The findings and notes with their names."""
    margin: str
    nodes: list[Row]
    history_s: int
    """How many seconds the next two lists have at most."""
    writes: list[int]
    """Writes that the cluster has executed, for each of the last seconds."""
    write_ms: list[float | None]
    """Average time for a write, of the node whose clients waited longest. None: there were no writes."""
    events: list[ClusterEvent] | None
    """The newest one at the end. None: the visitor may not see them."""
    group: int = 0
    """That of the node. 0: the cluster is not sharded."""
    groups: list[GroupRow] = []
    moves: Moves | None = None


class StatusPage(Service):
    """Collects the figures of the page."""

    name = "status page"

    def __init__(
        self,
        reports: Reports,
        events: ClusterEvents,
        *,
        status: Callable[[], NodeStatus],
        view: Callable[[NodeStatus], NodeView],
        peers: Callable[[], Mapping[NodeId, PeerStatus]],
        writes: Callable[[], int],
        admits: Callable[[str, str, str], bool],
        monotonic_s: Callable[[], float] = time.monotonic,
        shard_map: Callable[[], ShardMap | None] = lambda: None,
        wall_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        """Begin without a history.

        Args:
            reports: What the nodes know of each other.
            events: What the nodes have logged.
            status: Returns the status of this node.
            view: Returns what this node reports about itself.
            peers: Returns how this node sees its links.
            writes: Returns how many writes this node has applied.
            admits: Returns whether a visitor may see everything (`Visitors.admits`).
            monotonic_s: The clock for rates.
            shard_map: Returns the map of a sharded cluster.
            wall_ms: Returns the cluster's Unix time, for the age of a move.
        """
        self._reports = reports
        self._events = events
        self._status = status
        self._view = view
        self._peers = peers
        self._writes = writes
        self._admits = admits
        self._monotonic_s = monotonic_s
        self._shard_map = shard_map
        self._wall_ms = wall_ms
        self._planned_most = 0
        self._history: deque[tuple[int, float | None]] = deque(maxlen=HISTORY_S)
        self._last = monotonic_s(), writes(), *_write_times()
        self._made: dict[bool, bytes] = {}  # The reply by whether the visitor is authenticated.

    def start(self, jobs: Jobs) -> None:
        jobs.every(PERIOD_S, self.tick)

    def tick(self) -> None:
        """Send the status of this node to the other nodes, and note the load since the last call."""
        then_s, writes_then, count_then, total_then_s = self._last
        now_s, writes, (count, total_s) = self._monotonic_s(), self._writes(), _write_times()
        self._last = now_s, writes, count, total_s
        answered = count - count_then
        status = self._status()
        own = Report(self._view(status), 1000 * (total_s - total_then_s) / answered if answered else 0.0)
        self._reports.send(own)
        self._events.send()
        members = self._reports.nodes(own, status.members, self._peers())
        slowest_ms = max(report.write_ms for report in [own, *members])
        rate = (writes - writes_then) / (now_s - then_s)
        self._history.append((round(rate), round(slowest_ms, 2) or None))
        if (known := self._shard_map()) is not None:
            left = known.plan.count_slots()
            self._planned_most = max(self._planned_most, left) if left else 0
        self._made.clear()

    def html(self) -> tuple[bytes, str]:
        return _page()

    def admits(self, host: str, site: str, authorization: str) -> bool:
        return self._admits(host, site, authorization)

    def figures(self, *, everything: bool) -> bytes:
        """Return the figures as JSON. `everything`: with addresses and events."""
        if everything not in self._made:
            self._made[everything] = msgspec.json.encode(self._figures(everything=everything))
        return self._made[everything]

    def _figures(self, *, everything: bool) -> Figures:
        status = self._status()
        nodes = self._reports.views(self._view(status), status.members, self._peers())
        if not everything:
            nodes = [_hidden(node) for node in nodes]
        verdict = judge_on_node(nodes, status)
        last_index, known = end_of_log(nodes), self._shard_map()
        down = [] if known is None else _groups_down(known, status)
        return Figures(
            cluster=status.cluster_id if everything else "",
            version=build.VERSION,
            node=status.node_id,
            feature_level=level_of(nodes),
            works=verdict.works and not down,
            has_quarantine=bool(verdict.quarantined),
            headline=verdict.headline
            if known is None
            else verdict.with_quarantine(_headline(known, verdict, down)),
            findings=[printable(each) for each in verdict.findings],
            notes=[printable(each) for each in (*verdict.notes, verdict.margin) if each],
            details=[replace(each, text=printable(each.text)).document() for each in verdict.found],
            margin=verdict.margin,
            nodes=[
                Row(
                    id=node.id,
                    address=printable(node.address) if everything else "",
                    state=node.summary,
                    version=node.version,
                    works=node.is_ready,
                    behind=max(0, last_index - node.applied_index) if node.answers else None,
                    disk_ms=round(node.fsync_ms, 3) if node.answers else None,
                    disk_free_bytes=node.disk_free_bytes if node.answers else None,
                    lag_seconds=learner_lag_s(nodes, node),
                )
                for node in nodes
            ],
            history_s=HISTORY_S,
            writes=[writes for writes, _ in self._history],
            write_ms=[write_ms for _, write_ms in self._history],
            events=self._events.last(status.node_id, [node.id for node in nodes]) if everything else None,
            group=0 if known is None else known.group,
            groups=[] if known is None else _group_rows(known, works=verdict.works, everything=everything),
            moves=None if known is None else self._moves(known, everything=everything),
        )

    def _moves(self, known: ShardMap, *, everything: bool) -> Moves:
        move, plan, shown = known.move, known.plan, None
        if move is not None:
            age_s = int(move.age_s(self._wall_ms()))
            shown = OpenMove(move.first, move.last, move.source, move.target, move.phase.value, age_s)
        obstacle = plan.obstacle if plan.ranges or move else ""
        left = plan.count_slots()
        return Moves(
            open=shown,
            planned=plan.ranges,
            left=left,
            total=max(left, self._planned_most),
            skipped=[slot for slot in plan.skipped if known.owns(slot, slot)],
            obstacle=printable(obstacle) if everything or not obstacle else _HIDDEN_OBSTACLE,
        )


def _groups_down(known: ShardMap, status: NodeStatus) -> list[int]:
    """Return the groups that have slots, and are known not to serve them."""
    is_replaced = known.cards[known.group].origin != status.origin
    return [group for group in ([known.group] if is_replaced else known.silent) if known.count_slots(group)]


def _headline(known: ShardMap, own: Diagnosis, down: list[int]) -> str:
    """Speak of all groups. Only a group that works hears from the others."""
    if not own.works:
        about = own.headline.replace("The cluster", "It")
        return f"Group {known.group} has {known.count_slots(known.group)} of {SLOTS} slots. {about}"
    if down:
        names = f"group{'s' * (len(down) > 1)} {', '.join(map(str, down))}"
        return f"{sum(map(known.count_slots, down))} of {SLOTS} slots are down: those of {names}."
    return f"All slots are served{', but something is wrong' if own.findings or known.silent else ''}."


def _group_rows(known: ShardMap, *, works: bool, everything: bool) -> list[GroupRow]:
    return [
        GroupRow(
            group,
            known.slots_text(group),
            printable(card.leader_first()[0].client) if everything else f"node {card.leader}",
            works if group == known.group else group not in known.silent,
            known.count_ready(group),
            len(card.nodes),
            [(each.first, each.last) for each in known.ranges_of(group)],
        )
        for group, card in known.cards.items()
        if not card.is_removed
    ]


def _hidden(node: NodeView) -> NodeView:
    """Return a report without what only a user may see."""
    failures = tuple(replace(failure, detail="") for failure in node.link_failures)
    if node.files is not None and node.files.failure:
        node = replace(node, files=replace(node.files, failure="its log says why"))
    if node.backups is not None and node.backups.failure:
        node = replace(node, backups=replace(node.backups, failure="its log says why"))
    if node.backups is not None and node.backups.empty_start:
        node = replace(node, backups=replace(node.backups, empty_start=note_name("HISTORY")))
    if (backups := node.backups) is not None:
        history = backups.history and "HISTORY"
        unanswered = tuple(history if each == backups.history else "OTHER" for each in backups.unanswered)
        missing = backups.missing and "a backup"
        node = replace(
            node, backups=replace(backups, history=history, unanswered=unanswered, missing=missing)
        )
    transfers = tuple(replace(each, failure=each.failure and "its log says why") for each in node.transfers)
    return replace(node, address=_HIDDEN, link_failures=failures, transfers=transfers)


class Visitors:
    """Decides who may see addresses and events."""

    def __init__(self, accounts: Accounts, login_check: LoginCheck, warn: Callable[[str], None]) -> None:
        """Use the users and rules of the client port. `warn` logs a sentence, if there are not too many."""
        self._accounts = accounts
        self._login_check = login_check
        self._warn = warn

    def admits(self, host: str, site: str, authorization: str) -> bool:
        """Return whether a visitor may run RAFT.EVENTS.

        Args:
            host: The address of the visitor.
            site: The host and port that the browser shows as the address of the page.
            authorization: The HTTP field with user and password, or "".
        """
        if self._accounts.is_open and (self._login_check.applies_to(host) or _may_be_foreign(site)):
            return False
        user = self._accounts.default
        if authorization:
            name, password = _login_of(authorization)
            named = self._accounts[name or user.name]
            if named is None or not named.has_password(password):
                self._warn(f"a visitor of the status page at {host} has sent a wrong password")
                return False
            user = named
        elif not self._accounts.is_open:
            return False
        definition = COMMANDS.check([_COMMAND])
        assert isinstance(definition, Definition)
        return user.denial(definition, [_COMMAND]) is None


def _may_be_foreign(site: str) -> bool:
    """Return whether a page of the internet may have this address. Its owner can let the name point to this
    node (DNS rebinding). Then the browser lets the page read what the node sends."""
    name = host_of(site if _PORT.search(site) else f"{site}:")
    try:
        ip_address(name)
    except ValueError:
        return "." in name
    return False


def _login_of(authorization: str) -> tuple[bytes, bytes]:
    """Return the user and the password of HTTP's basic authentication, or two empty texts."""
    scheme, _, encoded = authorization.partition(" ")
    if scheme.lower() != "basic":
        return b"", b""
    try:
        name, _, password = base64.b64decode(encoded.strip(), validate=True).partition(b":")
    except binascii.Error, ValueError:
        return b"", b""
    return name, password


def page_of(services: Services, server: Server, reports: Reports) -> StatusPage:
    """Return the page of a node. From now on, the node takes the events of others."""
    events = ClusterEvents(server.stats.events, services.bus.sender(ClusterEvents))
    services.bus.receive(events)
    return StatusPage(
        reports,
        events,
        status=services.status,
        view=services.view,
        peers=server.node.network.status,
        writes=lambda: server.replica.counters.commands_applied,
        admits=Visitors(server.accounts, server.login_check, server.limited_log.warn).admits,
        shard_map=lambda: server.slots.map if server.slots is not None else None,
        wall_ms=server.stats.wall_ms,
    )


@cache
def _page() -> tuple[bytes, str]:
    """Return the page, and the policy that lets a browser run only the page's own script and styles."""
    text = files("respraft.monitoring").joinpath("status.html").read_text(encoding="utf-8")

    def source(tag: str) -> str:
        [content] = re.findall(f"<{tag}>(.*?)</{tag}>", text, re.DOTALL)
        return f"'sha256-{base64.b64encode(sha256(content.encode()).digest()).decode()}'"

    policy = (
        f"default-src 'none'; script-src {source('script')}; style-src {source('style')}; "
        "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    )
    return text.encode(), policy


def _write_times() -> tuple[float, float]:
    """Return how many writes of this node's clients were measured, and their time in seconds."""
    [metric] = metrics.COMMAND_SECONDS.collect()
    totals = {sample.name.rpartition("_")[2]: sample.value for sample in metric.samples}
    return totals["count"], totals["sum"]
