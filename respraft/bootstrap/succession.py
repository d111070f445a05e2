"""Keeps an old site from serving beside its *successor*, into which one of its members was recovered.

`decision.py` has the rule, which compares two ages: that of the recovery, and that of the *run*. A run is the
time in which a quorum of processes has been running without a break. This module finds both.

* A process begins with its own age. It takes the age of a quorum that it is linked with, so a run outlasts a
  rolling restart. No age is stored, and a wall clock has no part in it. After a suspension, it begins anew.
* A node at a member's address that refuses this one is asked whether it is a successor, and since when
  (`successor_search.py`). Its wall clock may have jumped, so the age is kept between two exact bounds: its
  process began after the recovery, and the last word of that member came before it.

Linked members tell each other both, so that one node that reaches the successor is enough. A node that
refuses its clients still takes part in Raft. So it learns of a quorum that has kept running, and the operator
can remove the recovered member. Then it serves again.
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Iterator, Mapping
from typing import Annotated, Any, Final

import msgspec
from msgspec.structs import replace

from respraft.bootstrap.decision import ASKING, Act, decide
from respraft.bootstrap.facts import Heard, Program, Run, Successor
from respraft.bootstrap.own import disk_of, other_members, settings_of
from respraft.bootstrap.successor_search import SuccessorSearch
from respraft.node.node import ConsensusNode
from respraft.raft.configuration import Configuration, Recovery
from respraft.raft.message import NodeId
from respraft.raft.quorum import Quorum
from respraft.runtime.bus import decoded
from respraft.runtime.jobs import Jobs
from respraft.runtime.services import Service
from respraft.status.findings import Finding, Kind
from respraft.status.node_view import FRESH_S, NodeView
from respraft.storage.rejoin import YIELDED_NOTE, Recovered, Yielded

POLL_S: Final = 0.02
"""Between two looks while clients wait."""

LOOK_S: Final = 0.5

BREAK_S: Final = 10.0
"""A process that has stood still for so long, as on a suspended machine, begins like a new one."""

_SERVES_AGAIN: Final = "this node serves again: the recovered member is gone, or a quorum has kept running"

_Age = Annotated[float, msgspec.Meta(ge=0)]

_log: Final = logging.getLogger("respraft.server")


class _Told(msgspec.Struct, frozen=True):
    """What a member tells when a link comes up, and when it has news."""

    run_s: _Age
    has_asked: bool
    quorum_s: _Age | None = None
    """The run of a quorum that it is linked with now, and whose nodes have asked."""
    unlinked_s: dict[NodeId, _Age] = {}
    """Since the last word of each member whose link has ended."""
    successor: Successor | None = None
    wants_answer: bool = False


_decode: Final = msgspec.msgpack.Decoder(_Told).decode


def quorum_since(configuration: Configuration | None, since_s: Mapping[NodeId, float]) -> float | None:
    """Return the earliest time since which a quorum of these nodes runs. None: they are no quorum."""
    quorum, nodes = Quorum(configuration), set()
    for node_id in sorted(since_s, key=since_s.__getitem__):
        nodes.add(node_id)
        if quorum.has_quorum(nodes):
            return since_s[node_id]
    return None


class Succession(Service):
    """All times are those of the event loop."""

    name = "search for a successor"
    topic = b"c"

    def __init__(self, node: ConsensusNode[Any], when_decided: Callable[[], None]) -> None:
        self.doubt = ""
        """Why clients must wait. `when_decided` is called whenever this may have changed."""
        self._node = node
        self._when_decided = when_decided
        self._now_s = asyncio.get_running_loop().time
        self._started_s = self._since_s = self._quorum_since_s = self._now_s()
        self._is_new = False  # It has started empty, so it has not interrupted the run of its cluster.
        self._is_asking = False
        self._waited_s = 0.0
        self._peers: dict[NodeId, tuple[float, _Told] | None] = {}  # The linked ones: when they told what.
        self._traffic: dict[NodeId, tuple[int, float]] = {}  # Bytes from each peer, and since when.
        self._unlinked_s: dict[NodeId, float] = {}
        self._break_s = math.inf  # A later look has had a break. On CLOCK_BOOTTIME, which counts suspensions.
        self._search = SuccessorSearch(node, self._take_answer)
        self._successor: tuple[float, Successor] | None = None  # With the time of the recovery.
        self._is_noted = False
        self._told: tuple[object, ...] = ()

    def before_start(self, note: Yielded | None) -> None:
        """Let clients wait, or refuse them because an earlier process has done so."""
        self._is_asking = bool(self._node.log_store.last_index())
        self._is_new = not self._is_asking
        if note is not None and isinstance(recovered := note.recovered, Recovered):
            self._is_noted = True
            age_s = max(0.0, time.time() - recovered.unix_ms / 1000)
            self._successor = self._started_s - age_s, Successor(recovered.member, note.contacts[0], age_s)
        self.update()

    def start(self, jobs: Jobs) -> None:
        jobs.run(self.watch)

    async def stop(self) -> None:
        self._search.cancel()

    def in_view(self, view: NodeView) -> NodeView:
        membership = self._node.replica.membership
        return view.amended(superseded=membership.refused or "") if membership.is_superseded else view

    def findings(self) -> Iterator[Finding]:
        if self._successor is not None and self._node.replica.leading.active:
            yield Finding(
                Kind.MEMBER_RECOVERED,
                f"Node {self._successor[1].member} was recovered into another cluster. This one serves, "
                "because a quorum has kept running, but it will refuse its clients after a loss of the "
                "quorum. Stop that node. Then run `respraft member remove` for it, or `respraft repair "
                "--rejoin --even-if-whole` on it.",
            )

    async def watch(self) -> None:
        """Ask the members that refuse this node, and follow the decision."""
        self._break_s = time.clock_gettime(time.CLOCK_BOOTTIME) + BREAK_S
        while True:
            self._notice_break()  # First, because bytes that have waited are no recent word.
            links = self._node.network.status()
            for peer, link in links.items():
                if link.bytes_received != self._traffic.get(peer, (0,))[0]:
                    self._traffic[peer] = link.bytes_received, self._now_s()
            if self._successor is None:
                self._search.ask(links)
            self.update()
            await asyncio.sleep(POLL_S if self.doubt else LOOK_S)
            self._waited_s += POLL_S  # A pause of this process does not count.

    def own_recoveries(self) -> tuple[Recovery, ...]:
        """Return those that have led to the cluster of this node, with their ages."""
        newest, now_ms = self._node.replica.membership.newest, time.time() * 1000
        least_ms = (self._now_s() - self._started_s) * 1000
        return tuple(
            each._replace(time_ms=math.ceil(max(now_ms - each.time_ms, least_ms)))
            for each in (newest.recoveries if newest is not None else ())
        )

    # -- The members of this cluster -------------------------------------------------------------------

    def link_up(self, peer: NodeId) -> None:
        self._peers[peer] = None
        self.update()
        self._tell(peer, wants_answer=True)

    def link_down(self, peer: NodeId) -> None:
        if (heard := self._peers.pop(peer, None)) is not None:
            self._unlinked_s[peer] = self._last_word_s(peer, heard[0])

    def on_bus_message(self, sender: NodeId, data: bytes) -> None:
        told, now_s = decoded(_decode, data), self._now_s()
        if sender in self._peers:  # Otherwise `link_up` will ask.
            self._peers[sender] = now_s, told
            if told.quorum_s is not None:
                self._since_s = min(self._since_s, now_s - told.quorum_s)
            for member, age_s in told.unlinked_s.items():
                self._unlinked_s[member] = max(self._unlinked_s.get(member, -math.inf), now_s - age_s)
            self._learn(told.successor)
            self.update()
        if told.wants_answer:
            self._tell(sender)

    def _tell(self, peer: NodeId, *, wants_answer: bool = False) -> None:
        now_s, since_s = self._now_s(), self._quorum_since(with_askers=False)
        newest = self._node.replica.membership.newest
        members = newest.ids() if newest is not None else ()
        told = _Told(
            now_s - self._since_s,
            not self._is_asking,
            None if since_s is None or not self._node.replica.leader else now_s - since_s,
            {each: now_s - at_s for each, at_s in self._unlinked_s.items() if each in members},
            self._known_successor(),
            wants_answer,
        )
        self._node.notify(peer, self.topic + msgspec.msgpack.encode(told))

    def _heard(self) -> dict[NodeId, tuple[float, _Told]]:
        """Leave out the silent peers. A tunnel may keep the links of a dead host open."""
        recent_s = self._now_s() - FRESH_S
        return {
            peer: heard
            for peer, heard in self._peers.items()
            if heard is not None and self._last_word_s(peer, heard[0]) > recent_s
        }

    def _last_word_s(self, peer: NodeId, told_s: float) -> float:
        return max(told_s, self._traffic.get(peer, (0, told_s))[1])

    def _quorum_since(self, *, with_askers: bool) -> float | None:
        """Return when the run of the linked nodes began, with or without those that still ask."""
        since_s = {
            peer: at_s - told.run_s
            for peer, (at_s, told) in self._heard().items()
            if told.has_asked or with_askers
        }
        if with_askers or not self._is_asking:
            since_s[self._node.node_id] = -math.inf if self._is_new and with_askers else self._since_s
        return quorum_since(self._node.replica.membership.newest, since_s)

    # -- The successor ---------------------------------------------------------------------------------

    def _take_answer(self, successor: Successor | None) -> None:
        self._learn(successor)
        self.update()

    def _learn(self, successor: Successor | None) -> None:
        """The first word counts. Each further one that is passed on would add the delay of a link."""
        if successor is not None and self._successor is None:
            self._successor = self._now_s() - successor.age_s, successor

    def _known_successor(self) -> Successor | None:
        if self._successor is None:
            return None
        at_s, successor = self._successor
        return replace(
            successor, age_s=self._now_s() - max(at_s, self._unlinked_s.get(successor.member, at_s))
        )

    # -- The decision ----------------------------------------------------------------------------------

    def _notice_break(self) -> None:
        """Ask again as at a start. A recovery that was known before has not waited for this break."""
        now_s, break_s = time.clock_gettime(time.CLOCK_BOOTTIME), self._break_s
        if break_s < math.inf:
            self._break_s = now_s + BREAK_S
        if now_s > break_s and self._successor is None:
            self._since_s = self._quorum_since_s = self._now_s()
            self._is_asking, self._waited_s = True, 0.0
            self._search.forget()
            linked = list(self._peers)
            for peer in linked:
                self.link_down(peer)
            for peer in linked:
                self.link_up(peer)

    def update_after_break(self) -> None:
        """Call this before a client is served. After a break, its command may come before the next look."""
        if time.clock_gettime(time.CLOCK_BOOTTIME) > self._break_s:
            self.update()

    def update(self) -> None:
        """Follow the decision."""
        self._notice_break()
        node, heard = self._node, self._heard()
        if (since_s := self._quorum_since(with_askers=True)) is not None:
            self._since_s, self._is_new = min(self._since_s, since_s), False
            self._quorum_since_s = self._quorum_since(with_askers=True) or 0.0
        others = {each.id for each in other_members(node)}
        away = others - self._peers.keys()
        if self._successor is not None and self._successor[1].member not in away:
            self._successor = None  # That member was removed, or is back with its old data.
        run = Run(
            age_s=self._now_s() - self._quorum_since_s,
            successor=self._known_successor(),
            is_refusing=self._is_noted,
            others_ask=not all(told.has_asked for _, told in heard.values()),
        )
        if self._is_asking:
            links = node.network.status() if self._waited_s else {}
            stopped = {peer for peer, link in links.items() if link.port_closed}
            unheard = others - heard.keys() - self._search.answered - stopped
            run = replace(
                run,
                waited_s=self._waited_s,
                unheard=len(unheard),
                strangers=len(unheard & self._search.asked),
                meets_quorum=self._quorum_since(with_askers=False) is not None
                or any(told.quorum_s is not None for _, told in heard.values()),
            )
        self._follow(run)
        news = self._is_asking, self._successor is None, round(max(self._since_s, -1e12))
        if news != self._told:
            self._told = news
            for peer in self._peers:
                self._tell(peer)

    def _follow(self, run: Run) -> None:
        node, membership = self._node, self._node.replica.membership
        decision = decide(Program.RESUME, disk_of(node), settings_of(node), Heard(run=run))
        self._is_asking &= decision.is_asking
        self.doubt, refuses = ASKING if decision.act is Act.WAIT else "", decision.act is Act.REFUSE
        self._when_decided()
        if refuses != membership.is_superseded and not membership.removed:
            membership.is_superseded, membership.refused = refuses, decision.reason if refuses else None
            _log.log(logging.ERROR if refuses else logging.WARNING, "%s", decision.reason or _SERVES_AGAIN)
        if refuses != self._is_noted:
            self._note(decision.reason, run.successor if refuses else None)

    def _note(self, reason: str, successor: Successor | None) -> None:
        """The successor may be out of reach at the next start."""
        data_dir, self._is_noted = self._node.config.node.data_dir, successor is not None
        try:
            if successor is None:
                YIELDED_NOTE.remove(data_dir)
            else:
                voters = Quorum(self._node.replica.membership.newest).voters
                is_standby = self._node.node_id in voters and successor.member not in voters
                recovered = Recovered(
                    successor.member, round((time.time() - successor.age_s) * 1000), is_standby
                )
                YIELDED_NOTE.write(data_dir, Yielded(reason, 0, "", [successor.address], recovered=recovered))
        except OSError as error:
            _log.error("cannot note for the next start whether this cluster has a successor: %s", error)
