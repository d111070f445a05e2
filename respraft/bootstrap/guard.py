"""Keeps a node from serving as a second cluster beside its own, by the rules of `decision.py`.

A node cannot know that it has lost its disk, or runs on a copy. So it asks whoever may know: the nodes that
dial it although it does not know them, the members at whose addresses it is refused and, while it is the only
member, the addresses of `cluster.join`.

With a password and no secret, a dial proves nothing, and the node would give its password to any local user
who pretends to be a cluster. So there the members log in at the lost node's client address, and send
RAFT.CLUSTER CLAIM.
"""

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from respraft.bootstrap.client_port import NoAnswer
from respraft.bootstrap.decision import ASKING, YOUNG, Act, Decision, decide
from respraft.bootstrap.facts import Answer, Contact, Heard, Program, Silence
from respraft.bootstrap.former_peers import FormerPeers
from respraft.bootstrap.inquiry import Inquiry, usual_client
from respraft.bootstrap.joining import client_addresses, found
from respraft.bootstrap.own import disk_of, founded_alone, settings_of
from respraft.bootstrap.succession import Succession
from respraft.bootstrap.writes import has_writes, note_compaction
from respraft.config import founding
from respraft.node.node import ConsensusNode
from respraft.peer.failure import OF_STRANGERS
from respraft.peer.interface import Caller
from respraft.presence import exists
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.membership.bootstrap import OF_OTHER_CLUSTER
from respraft.resp.errors import ReplyError
from respraft.runtime.services import Service
from respraft.status.findings import Finding, Kind
from respraft.status.node_status import NodeState
from respraft.status.node_view import NodeView
from respraft.storage.directory import touch_durably
from respraft.storage.files import File
from respraft.storage.interface import StartRefused
from respraft.storage.rejoin import REJOIN_NOTE, YIELDED_NOTE, Recovered, Yielded, mark_removed

START_S: Final = 2.0
"""How long addresses that do not answer may delay a start."""

LOOK_S: Final = 3.0
"""Between two looks, unless a new node dials."""

SEEK_S: Final = 0.3
"""The same while clients wait."""

PAUSE_S: Final = 0.05

_log: Final = logging.getLogger("respraft.server")


class ClusterGuard(Service):
    name = "cluster guard"

    def __init__(self, node: ConsensusNode[Any]) -> None:
        """Touch nothing yet."""
        self.doubt = ""
        """Why clients must wait, although this node leads a cluster; "" if they need not."""
        self.seeks: tuple[int, ...] | None = None
        """See `Decision.seeks`."""
        self.succession: Final = Succession(node, self._join_doubts)
        self._own_doubt = self._advice = ""
        self._node = node
        self._inquiry = Inquiry.of(node)
        self._answers: list[Answer] = []
        self._silences: list[Silence] = []
        self._yielded: Yielded | None = None
        self._news = asyncio.Event()
        self._logged = Decision(Act.RUN)
        self._unasked = ""  # Why it cannot ask a node at `cluster.join`, although it serves alone.
        self._alarm_s = math.inf
        self._is_founding = self._waits = False
        self._former_peers = FormerPeers(node)
        self._has_writes = True
        self._unwritten_index = 0  # The log has no write up to here.
        self._refusing: set[NodeId] = set()  # At the last look.

    async def before_start(self) -> None:
        """Raise StartRefused if another process runs as this node. Call it before the node listens."""
        node = self._node
        node.replica.snapshots.before_compaction = partial(note_compaction, node)
        node.replica.membership.awaits_dials = self.awaits_dials
        self._waits = node.config.cluster.init_wait and bool(node.config.peer.listen)
        note = YIELDED_NOTE.read(node.config.node.data_dir)
        self.succession.before_start(note)
        self._yielded = None if note is None or isinstance(note.recovered, Recovered) else note
        if self._yielded is None and node.log_store.last_index():
            heard = await self._inquiry.hear(node.config.cluster.join, within_s=START_S)
            decision = self._decide(Heard(heard.answers, is_starting=True))
            if decision.act is Act.REFUSE:
                raise StartRefused(decision.reason)
            self._yielded, self._answers = decision.yields, list(heard.answers)
            self._has_writes = not (node.config.cluster.join and self.is_lone_founder())
            self._notice_writes()
        if self._yielded is not None:
            node.replica.stop_serving(self._yielded.reason)
            return
        is_new = not node.log_store.last_index()
        is_due = self._founds_alone() if is_new else exists(node.config.node.data_dir / File.FOUNDING)
        self._is_founding = is_due and self._waits
        if is_new:
            if node.config.awaits_init and not REJOIN_NOTE.read(node.config.node.data_dir):
                self._advice = founding.advice(node.config)
            self._has_writes = not (is_due and node.config.cluster.join)
            self._own_doubt = YOUNG if self._is_founding else ""
            self._join_doubts()
        else:
            self._follow(self._decide(Heard(self._answers, listened_s=0.0)))

    def _founds_alone(self) -> bool:
        """Tell whether an empty node is about to found a cluster without others."""
        settings = settings_of(self._node)
        return (settings.init or settings.is_sole_member) and not REJOIN_NOTE.read(
            self._node.config.node.data_dir
        )

    def found_if_new(self) -> None:
        """Found a cluster, unless the node has one, or joins one. Raises StartRefused and OSError."""
        node = self._node
        if self._is_founding:  # Before the first entry, so that a restart cannot skip the wait.
            touch_durably(node.config.node.data_dir / File.FOUNDING)
        disk = disk_of(node, is_repaired=REJOIN_NOTE.read(node.config.node.data_dir) is not None)
        if decide(Program.SERVER, disk, settings_of(node), Heard()).act is Act.FOUND:
            try:
                found(node, "")
            except ReplyError as error:
                raise StartRefused(f"cannot found a cluster: {error.text}") from error

    @property
    def awaits_init(self) -> str:
        """What the operator must do, while the node waits because of `Config.awaits_init`. Otherwise ""."""
        return self._advice and (self._advice if self._node.replica.membership.waiting else "")

    def awaits_dials(self) -> bool:
        """Tell whether former peers may not have dialled this process yet."""
        return self._waits and self._former_peers.left_s > 0

    def founded_by_command(self) -> None:
        """After RAFT.CLUSTER INIT, let clients wait while a node that has dialled may be a former peer."""
        if self._waits:
            self._is_founding = True
            with contextlib.suppress(OSError):  # The first entry will fail too.
                touch_durably(self._node.config.node.data_dir / File.FOUNDING)
            self._follow(self._decide(self._heard()))
            self._news.set()

    def is_lone_founder(self) -> bool:
        """See `facts.is_lone_founder`."""
        return founded_alone(self._node)

    def check_takes_members(self) -> None:
        """Raise ReplyError while this cluster may have to give way. A new member would not wait for that."""
        if self._is_founding and self.is_lone_founder():
            raise ReplyError("INPROG", "this node has just founded its cluster. Try again")
        if self.succession.doubt:
            raise ReplyError("INPROG", f"this node {self.succession.doubt}. Try again")

    def doubt_ends_soon(self) -> bool:
        """Tell whether clients should wait beyond their usual limit."""
        return self.doubt in (YOUNG, ASKING)

    def is_in_doubt(self) -> bool:
        return bool(self.doubt) and not self._node.replica.membership.closed

    @property
    def unready(self) -> str:
        return self.doubt if self.is_in_doubt() else ""

    def in_view(self, view: NodeView) -> NodeView:
        if self._yielded is not None:
            return view
        decision = self._decide(self._heard())
        return view.amended(rivals=decision.rivals, unjoined=decision.unjoined)

    def findings(self) -> Iterator[Finding]:
        if self._unasked and self._node.replica.leading.active:
            yield Finding(Kind.LINK_FAILING, f"Node {self._node.node_id} says: {self._unasked}.")

    def claim(self, client: str, listed_as: NodeId) -> None:
        """Take RAFT.CLUSTER CLAIM: the member at a client address has a node with that id at this address."""
        self._node.callers.note(Caller(NOBODY, "", 0, "", client, listed_as, is_trusted=True))

    async def watch(self, start_again: Callable[[], None]) -> None:
        """Look for other clusters until this node yields. Raises StartRefused beside a twin."""
        self._node.callers.when_new = self._news.set
        self._node.when_refused = lambda peer: None if peer in self._refusing else self._news.set()
        self._former_peers.begin()
        while self._yielded is None:
            self._news.clear()
            membership = self._node.replica.membership
            if self.awaits_init or (membership.newest is not None and not membership.removed):
                decision = await self._look()
                if decision.sets_aside and decision.seeks is not None:
                    await self._start_empty(decision, start_again)
                    return
            if self._yielded is None:
                await asyncio.sleep(PAUSE_S)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(self._pause_s()):
                        await self._news.wait()
        await self._yield(self._yielded, start_again)

    def _pause_s(self) -> float:
        if not self._own_doubt:
            return LOOK_S
        left_s = self._former_peers.left_s
        return min(SEEK_S, left_s) if left_s > -PAUSE_S else SEEK_S

    async def _look(self) -> Decision:
        node, settings = self._node, self._node.config.cluster
        # A look that waits for a silent address must not delay one that makes the node yield.
        heard = await self._inquiry.hear(
            settings.join if disk_of(node).is_alone else (),
            self._contacts(),
            within_s=LOOK_S,
            suffices=self._suffices,
        )
        self._answers, self._silences = list(heard.answers), list(heard.silences)
        self._notice_writes()
        decision = self._decide(self._heard())
        if decision.act is Act.REFUSE and not node.replica.membership.removed:
            raise StartRefused(decision.reason)
        if decision.yields is not None:
            self._yielded = decision.yields
            node.driver.wake()
            node.replica.stop_serving(decision.yields.reason)
            return decision
        self._follow(decision)
        self._unasked = decision.reason if decision.act is Act.RUN and not decision.unjoined else ""
        if decision.reason != YOUNG:
            self._report(decision)
        await asyncio.gather(*map(self._claim_at, heard.answers))
        return decision

    def _suffices(self, answer: Answer) -> bool:
        decision = self._decide(Heard([answer]))
        return decision.yields is not None or decision.sets_aside

    def _notice_writes(self) -> None:
        if not self._has_writes:
            last_index = self._node.log_store.last_index()
            self._has_writes = has_writes(self._node, self._unwritten_index)
            self._unwritten_index = last_index  # Not before: after an exception, the job starts again.

    def _follow(self, decision: Decision) -> None:
        """Let clients wait, or let them in."""
        self.seeks = decision.seeks
        self._own_doubt = decision.reason if decision.is_young or decision.seeks is not None else ""
        self._join_doubts()
        if not decision.is_young and (self._is_founding or self._former_peers.listened_s < 0):
            self._is_founding = False
            with contextlib.suppress(OSError):  # At worst, the next start waits too.
                (self._node.config.node.data_dir / File.FOUNDING).unlink()

    def _join_doubts(self) -> None:
        self.doubt = self._own_doubt or self.succession.doubt

    def _contacts(self) -> list[Contact]:
        disk = disk_of(self._node)
        configuration = disk.configuration
        links = self._node.network.status().values()
        self._refusing = {each.peer for each in links if each.refusal}
        refusing = {each.peer for each in links if each.cause in OF_STRANGERS}
        contacts = [
            Contact(each.client, each.peer, member=each.id)
            for each in (configuration.members if configuration is not None else ())
            if each.id in refusing
        ]
        for caller in self._node.callers.present():
            if caller.is_trusted and (disk.is_alone or configuration is None or caller.origin != disk.origin):
                contacts.append(
                    Contact(caller.client or usual_client(caller.peer), caller.peer, caller=caller)
                )
        return contacts

    def _heard(self) -> Heard:
        links = self._node.network.status().values()
        objectors = [each.peer for each in links if OF_OTHER_CLUSTER in each.refusal]
        linked = {each.peer for each in links if each.connected}
        answers = [each for each in self._answers if each.contact.member not in linked]
        listened_s = self._former_peers.listened_s
        return Heard(answers, self._silences, self._node.callers.present(), objectors, listened_s=listened_s)

    def _decide(self, heard: Heard) -> Decision:
        disk = disk_of(self._node, has_writes=self._has_writes, is_founding=self._is_founding)
        return decide(Program.SERVER, disk, settings_of(self._node), heard)

    async def _claim_at(self, answer: Answer) -> None:
        """Tell a lone or empty node at the address of a member, unless it trusts the dials of this one."""
        node, contact, configuration = self._node, answer.contact, self._node.replica.membership.newest
        own = configuration.member(node.node_id) if configuration is not None else None
        is_alone_there = [each.peer for each in answer.members] == [contact.peer] and answer.state == "up"
        may_yield = (is_alone_there and answer.origin) or answer.state == NodeState.UNINITIALIZED
        if own is not None and contact.member and may_yield and node.needs_names():
            words = "RAFT.CLUSTER", "CLAIM", client_addresses(node.config, own)[0], str(contact.member)
            with contextlib.suppress(NoAnswer, ReplyError):
                await self._inquiry.ask(contact, *words, timeout_s=LOOK_S)

    async def _yield(self, yielded: Yielded, start_again: Callable[[], None]) -> None:
        node = self._node
        yielded = msgspec.structs.replace(yielded, announced=yielded.announced or node.config.announced[0])
        self._store(yielded)
        await self._settle()
        disk = disk_of(node, yielded=yielded, has_writes=has_writes(node))
        decision = decide(Program.SERVER, disk, settings_of(node), Heard())
        if decision.sets_aside and self._store(msgspec.structs.replace(yielded, rejoins=True)):
            _log.warning("%s. It starts again for that", decision.reason)
            start_again()
        else:
            node.replica.stop_serving(decision.reason)
            _log.error("%s", decision.reason)

    async def _start_empty(self, decision: Decision, start_again: Callable[[], None]) -> None:
        """Restart without the data, to join. If a write or a member was under way, restart with it."""
        node = self._node
        node.driver.wake()
        node.replica.stop_serving(decision.reason)
        await self._settle()
        self._notice_writes()
        if self._decide(self._heard()).sets_aside:
            try:
                mark_removed(node.config.node.data_dir)
            except OSError as error:
                raise StartRefused(f"cannot set the data aside to join the cluster: {error}") from error
        start_again()

    async def _settle(self) -> None:
        """Wait until the log on disk, and a backup of the state, have each write."""
        replica, has_all = self._node.replica, False
        while not has_all:
            await asyncio.sleep(PAUSE_S)
            raft = replica.status().raft
            has_all = min(raft.stable_index, replica.applied_index) >= raft.last_index

    def _store(self, yielded: Yielded) -> bool:
        try:
            YIELDED_NOTE.write(self._node.config.node.data_dir, yielded)
        except OSError as error:
            _log.error("cannot note that this node has yielded, so it would serve after a restart: %s", error)
            return False
        return True

    def _report(self, decision: Decision) -> None:
        if decision.reason and decision.reason != self._logged.reason:
            _log.warning("%s", decision.reason)
        now_s = asyncio.get_running_loop().time()
        if self._node.replica.membership.is_superseded:
            return
        if decision.rivals != self._logged.rivals:
            # An emptied node yields before that.
            self._alarm_s = now_s + LOOK_S / 2 if decision.rivals else math.inf
        if now_s >= self._alarm_s:
            self._alarm_s = math.inf
            _log.error(
                'another cluster runs on node %s, and both may accept writes. See "End a split brain" '
                "in docs/recovery.md",
                " and ".join(map(str, decision.rivals)),
            )
        self._logged = Decision(Act.RUN, decision.reason or self._logged.reason, rivals=decision.rivals)
