"""Connects a node to the other Raft groups of a sharded cluster, and runs the jobs that move slots.

A request is a command for a group. Any node of that group takes it, and submits it like a client's. The
request names the cluster and the group, so a wrong address changes no data.
"""

import asyncio
import contextlib
import dataclasses
import logging
from collections import defaultdict
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.bootstrap.members import reply_of
from respraft.commands.moves import NO_MOVE
from respraft.commands.registry import KEYSPACE
from respraft.commands.shards import Versions
from respraft.compat import LIVE_LEVEL_MIN, TOO_OLD
from respraft.config import MIB
from respraft.config.schema import GROUPS_MAX
from respraft.engine.catalog.definition import INTERNAL, Args, Definition, Kind
from respraft.engine.effects import FOR_ALL_GROUPS, MAP_CHANGED
from respraft.keyspace.shard_map import FIRST_GROUP, NO_ORIGIN, Card, GroupNode, Phase, ShardMap
from respraft.keyspace.slots import Slots
from respraft.node.interface import EffectReceiver, NodeClient
from respraft.node.node import ConsensusNode
from respraft.peer.group_link import GroupLink
from respraft.peer.network import refuse_group
from respraft.peer.task_link import LinkLost
from respraft.presence import exists
from respraft.replica.answer import Answer
from respraft.replica.bundle import Bundle
from respraft.resp.errors import ReplyError, outcome_unknown
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.runtime.effect_queue import EffectQueue
from respraft.runtime.jobs import Jobs, Tasks
from respraft.runtime.refusals import refusal_error
from respraft.runtime.services import Service, Services
from respraft.services.wait_replicas import ReplicaWaits
from respraft.sharding.description import CALLER_S
from respraft.sharding.directory import (
    AWAITS_REPAIR,
    CARD_S,
    MOVER,
    RETRY_S,
    SHARED,
    VERSIONS,
    Directory,
    Task,
)
from respraft.sharding.mover import Mover
from respraft.sharding.ownership import Ownership, is_trusted
from respraft.sharding.standing import Standing
from respraft.status import metrics
from respraft.status.node_status import NodeStatus
from respraft.status.node_view import NodeView
from respraft.storage.directory import touch_durably
from respraft.storage.files import File

REPLY_S: Final = 3.0
BYTES_A_SECOND: Final = 4 * MIB
"""How long another group may take for a reply, and how slowly a large request may travel."""

UNUSED_S: Final = 60.0
"""A link without a request for so long is closed."""

NO_ANSWER: Final = "NOANSWER"
"""Code of the error for a request that may or may not have been executed. Clients never see it."""

_FROM_OTHERS: Final = (b"SHARD", b"ACL", b"CONFIG")
_OWN_ONLY: Final = (b"SHARD|CREATE", b"SHARD|CARD", b"SHARD|SETTLE")

_log: Final = logging.getLogger("respraft.shard")


class _Request(msgspec.Struct, array_like=True):
    name: str
    group: int
    command: Args
    origin: int = 0
    """Without a command: asks whether the receiver has this origin, and with a name whether it serves."""
    sender: int = 0
    """Its group."""
    sender_origin: int = NO_ORIGIN
    sender_version: int = 0
    """Both are of its card."""
    sender_is_removed: bool = False
    """Then its map gets no news, and may have an address that is in other use by now."""


class _Response(msgspec.Struct, array_like=True):
    value: bytes | int | None = None
    """None: OK."""
    code: str = ""
    text: str = ""


class _Caller(NodeClient):
    def __init__(self) -> None:
        self.reply = Deferred()

    def answer(self, answer: Answer) -> None:
        self.reply.resolve(answer.replies[0] if answer.refusal is None else refusal_error(answer.refusal))

    def abort(self) -> None:
        self.reply.resolve(outcome_unknown())


class _Route:
    """The link to a group. It has one request at a time."""

    def __init__(self) -> None:
        self.lock = asyncio.Lock()
        self.link: GroupLink | None = None
        self.failed: dict[str, None] = {}  # Addresses, the latest failure last.
        self.address = ""


def card_of(status: NodeStatus, group: int) -> Card:
    """Return the card of a node's group, as that node sees it."""
    nodes = [GroupNode(m.id, m.client, m.peer, m.connected and not m.problem) for m in status.members]
    return Card(group, status.origin, status.term, status.leader_id, tuple(nodes))


def _store_claim(data_dir: Path) -> None:
    try:
        touch_durably(data_dir / File.CLAIMED)
    except OSError as error:
        _log.error("cannot note that this node is in a group, so it could serve after a restart: %s", error)


class Groups(Service, EffectReceiver):
    """Implements `GroupAccess` of `directory.py`. In a cluster that is not sharded, it waits for a map."""

    name = "sharding"

    def __init__(
        self,
        node: ConsensusNode[Any],
        effects: EffectQueue,
        waits: ReplicaWaits,
        *,
        ownership: Ownership,
        slots: Callable[[], Slots | None],
        status: Callable[[], NodeStatus],
        store_claim: Callable[[], None] = lambda: None,
        branch: Callable[[], str] = str,
    ) -> None:
        """`store_claim` lets the next process of this node start with `Ownership.is_claimed`.

        `branch` returns that of the group's backups, if a running member reports one.
        """
        self.when_changed: Callable[[], None] = lambda: None
        """Is called when the group has other slots, or must stop."""
        self.ownership = ownership
        self._node = node
        self._effects = effects
        self._waits = waits
        self._slots = slots
        self._status = status
        self._store_claim = store_claim
        self._branch = branch
        self._ranges: object = None
        self._routes: defaultdict[int, _Route] = defaultdict(_Route)
        self._wanted: defaultdict[Task | int, asyncio.Event] = defaultdict(asyncio.Event)
        self._obstacle = ""  # The last one that was logged.
        self._tasks = Tasks()
        self._refused_s: dict[int, float] = {}  # When a group has last asked, while this one was replaced.
        self._jobs: Jobs | None = None  # While it runs.
        self.directory: Directory | None = None
        node.when_claimed = self.claim

    def start(self, jobs: Jobs) -> None:
        """Follow the map, and serve other groups."""
        self._jobs = jobs
        self._effects.listen(self, MAP_CHANGED)
        self.on_effects_missed()
        if self.ownership.is_claimed:
            self._spawn(self._follow_claim(spreads=False))

    async def stop(self) -> None:
        """End all tasks and links."""
        self._jobs = None
        self._effects.listen(self, 0)
        self._tasks.cancel()
        for route in self._routes.values():
            if route.link is not None:
                route.link.end("this node is stopping")

    @property
    def unready(self) -> str:
        standing = self.standing()
        return standing.value if standing is not Standing.SERVING and standing.has_left else ""

    def in_status(self, status: NodeStatus) -> NodeStatus:
        return dataclasses.replace(status, standing=self.standing().name.lower())

    def in_view(self, view: NodeView) -> NodeView:
        slots = self._slots()
        if slots is None or not self.standing().has_slots:  # Otherwise its leader does not ask the others.
            return view
        silent = tuple((group, slots.map.count_slots(group)) for group in slots.map.silent)
        return view.amended(silent_groups=silent, awaited_groups=tuple(self.awaited()))

    def accept(self, link: GroupLink) -> None:
        """Serve a link that another group has dialled."""
        if self._jobs is not None:
            self._spawn(self._serve(link))
        else:
            refuse_group(link)

    def claim(self) -> None:
        """Take a proof that this node is in a group. It serves no keys until it has a map."""
        if self._slots() is None and self.ownership.claim():
            self._store_claim()
            self._spawn(self._follow_claim(spreads=True))

    def later(self, work: Coroutine[None, None, Reply]) -> Deferred:
        """Return the reply of a local command that calls groups. `work` may raise it as a ReplyError."""
        reply = Deferred()

        async def run() -> None:
            try:
                reply.resolve(await work)
            except ReplyError as error:
                reply.resolve(error.caught())
            finally:
                reply.resolve(outcome_unknown())

        self._spawn(run())
        return reply

    async def await_agreement(self, seconds: float) -> None:
        """Wait up to so long, until all groups that answer show this one in CLUSTER as this node does."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not await self._all_agree():  # noqa: ASYNC110
                    await asyncio.sleep(CARD_S)

    # -- EffectReceiver ------------------------------------------------------------------------------

    def on_effects(self, effects: Sequence[Any]) -> None:
        """Take new maps and messages."""
        if any(each.kind == MAP_CHANGED for each in effects):
            self.on_effects_missed()
        first = self._effects.first_new_revision
        messages = [each for each in effects if each.kind != MAP_CHANGED and each.revision >= first]
        if messages and self.directory is not None:
            self.directory.relay(messages)

    def on_effects_missed(self) -> None:
        """Look at the map."""
        slots = self._slots()
        if slots is None or self._jobs is None:
            return
        if self.directory is None:
            self.directory = Directory(self)
            self._effects.listen(self, MAP_CHANGED | FOR_ALL_GROUPS)
            self._jobs.run(self.directory.confirm)
            self._jobs.run(self.directory.keep_card)
            self._jobs.run(lambda: Mover(self).run())  # After an exception, it acts like a new leader.
        for group in self.directory.map_changed():
            self._jobs.run(partial(self.directory.inform, group))
        self.wake(MOVER)
        ranges, self._ranges = self._ranges, slots.map.ranges_of(slots.group)
        if ranges != self._ranges:
            self.when_changed()
        self._report_standing()

    # -- GroupAccess ---------------------------------------------------------------------------------

    def shard_map(self) -> ShardMap:
        slots = self._slots()
        assert slots is not None, "a map never goes"
        return slots.map

    def standing(self) -> Standing:
        """Return whether this node may serve keys. Call it after each turn that applies entries."""
        slots = self._slots()
        if slots is None and self._node.replica.has_session:  # A later map does not come from its disk.
            self.ownership.confirm()
        return self.ownership.standing(None if slots is None else slots.map, self._node.origin())

    def obstacle(self) -> str:
        """Return why this node serves no keys, or ""."""
        slots = self._slots()
        return self.ownership.obstacle(None if slots is None else slots.map, self._node.origin())

    def peers(self) -> list[str]:
        status = self._status()
        return [member.peer for member in status.members if member.connected and member.id != status.node_id]

    async def serves(self, peer: str) -> bool:
        present = self.shard_map()
        return await self._ask_peer(peer, _Request(present.name, present.group, [], self._node.origin()))

    def own_card(self) -> Card | None:
        status = self._status()
        is_member = status.node_id in [member.id for member in status.members]
        if not is_member or not self.speaks_for_group():
            return None
        present = self.shard_map()
        branch = self._branch() or present.cards[present.group].branch
        return replace(card_of(status, present.group), branch=branch)

    def is_leader(self) -> bool:
        return self._node.replica.leading.active

    def speaks_for_group(self) -> bool:
        return self.is_leader() and not self.is_replaced()

    def is_replaced(self) -> bool:
        """Tell whether the map names another group in the place of this one. Then it serves nothing."""
        present = self.shard_map()
        return present.cards[present.group].origin != self._node.origin()

    def now_s(self) -> float:
        return asyncio.get_running_loop().time()

    async def pause(self, task: Task | int, seconds: float) -> None:
        wanted = self._wanted[task]
        timer = asyncio.get_running_loop().call_later(max(seconds, 0.001), wanted.set)
        try:
            await wanted.wait()
        finally:
            timer.cancel()
            wanted.clear()

    def count_move(self, verdict: Phase) -> None:
        metrics.SHARD_MOVES.labels(verdict.value).inc()

    def wake(self, task: Task | int) -> None:
        self._wanted[task].set()

    async def call(self, group: int, command: Args) -> Any:
        present = self.shard_map()
        if group == present.group:
            return await self.run(command)
        return await self._ask(self._routes[group], present.cards[group], self._request_for(group, command))

    # -- For local commands --------------------------------------------------------------------------

    async def run(self, command: Args) -> Any:
        """Run an internal command in this group. New users and settings hold on all its nodes afterwards."""
        definition, caller = KEYSPACE.check(command), _Caller()
        if isinstance(definition, ReplyError):
            raise definition
        writes, reads = ([command], []) if definition.kind is Kind.WRITE else ([], [(0, command)])
        refusal = self._node.submit(Bundle(caller, 0, writes, reads, sum(map(len, command))))
        reply = await reply_of(caller.reply) if refusal is None else refusal_error(refusal)
        if isinstance(reply, ReplyError):
            raise reply
        is_for_all = definition.name in (b"SHARD|SHARE", b"SHARD|CREATE")
        if is_for_all and isinstance(applied := self._waits.wait_for_all(OK), Deferred):
            await reply_of(applied)
        return reply

    def awaited(self) -> list[int]:
        """Return the groups without whose answer this node does not serve."""
        return self.ownership.awaited(self.shard_map()) if self.standing() is Standing.ASKING else []

    async def resume(self, groups: Sequence[int]) -> Reply:
        """Take the operator's word for the answer of these groups. The other nodes follow one that serves."""
        await self.run(VERSIONS)
        if self.standing() is Standing.ASKING and self.ownership.asked_s is None:
            raise ReplyError("TRYAGAIN", "this node has not asked the other groups yet")
        for group in [group for group in self.awaited() if group in groups]:
            _log.warning("this group goes on without the answer of group %d, as the operator says", group)
            self.ownership.answered(group, [])
        self.ownership.decide(self.shard_map(), self.now_s())
        return OK

    def callers(self) -> list[int]:
        """Return the groups that have just asked for the one that this replaces. Its map may lack them."""
        return sorted(group for group, at_s in self._refused_s.items() if self.now_s() - at_s < CALLER_S)

    async def change_users(self, commands: Sequence[Args]) -> None:
        """Run commands that change users: in this group, or for all groups if there are several."""
        if self.directory is not None:
            await self.change_shared(commands)
            return
        for command in commands:
            await self.run(command)

    async def catch_up(self) -> Reply:
        """Return OK when this node has all acknowledged changes of users and settings. Raises ReplyError."""
        if self._slots() is None:
            await self.run(SHARED)
        if self._slots() is not None:
            newest = msgpack.decode(await self._ask_first_group(VERSIONS), type=Versions)
            if newest.shared > self.shard_map().shared_version:
                await self.run([b"SHARD", b"SHARE", await self._ask_first_group(SHARED)])
        return OK

    async def change_shared(self, commands: Sequence[Args]) -> Reply:
        """Change users or settings in group 1. Return the last reply when the groups that answer have it."""
        present = self.shard_map()
        await self._ask_first_group(VERSIONS)
        reply: Reply = OK
        try:
            for command in commands:
                reply = await self.call(FIRST_GROUP, command)
        except ReplyError as error:
            raise outcome_unknown() if error.code in (NO_ANSWER, AWAITS_REPAIR) else error from None
        with contextlib.suppress(ReplyError):  # The leader of group 1 sends it later.
            share = [b"SHARD", b"SHARE", await self.call(FIRST_GROUP, SHARED)]
            groups = [group for group in present.groups() if group not in present.silent]
            await asyncio.gather(*[self._send(group, share) for group in groups], return_exceptions=True)
        return reply

    async def check_links(self, planned: ShardMap) -> None:
        """Raise ReplyError unless a node of each other group accepts this one."""

        async def check(card: Card) -> None:
            route = _Route()
            try:
                await self._ask_any(route, card, _Request("", card.group, [], card.origin))
            except ReplyError as error:
                text = f"group {planned.group} cannot connect to group {card.group}: {error.text}"
                raise ReplyError("ERR", text) from None
            finally:
                if route.link is not None:
                    route.link.end("the check is over")

        await asyncio.gather(
            *[check(planned.cards[group]) for group in planned.groups() if group != planned.group]
        )

    # -- Private -------------------------------------------------------------------------------------

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.spawn(work)

    async def _ask_first_group(self, read: Args) -> Any:
        await self.run(VERSIONS)  # A removed or cut-off node has old users, so it must not speak for them.
        end_s = self.now_s() + REPLY_S
        while (standing := self.standing()) is not Standing.SERVING:
            if standing is not Standing.ASKING or self.now_s() >= end_s:
                raise ReplyError("CLUSTERDOWN", self.obstacle())
            await asyncio.sleep(CARD_S)
        try:
            return await self._send(FIRST_GROUP, read)
        except ReplyError as error:
            text = f"group {FIRST_GROUP} keeps the users and settings, and does not answer: {error.text}"
            raise ReplyError("CLUSTERDOWN", f"{text}. Nothing was changed") from None

    async def _all_agree(self) -> bool:
        present = self.shard_map()
        logged, seen = present.cards[present.group], card_of(self._status(), present.group)
        if (logged.leader, logged.nodes) != (seen.leader, seen.nodes):
            return False

        async def agrees(group: int) -> bool:
            try:
                known = msgpack.decode(await self._send(group, VERSIONS), type=Versions)
            except ReplyError:
                return True  # It gives drivers no answer either.
            return known.cards.get(logged.group, 0) >= logged.version

        return all(await asyncio.gather(*[agrees(n) for n in present.groups() if n not in present.silent]))

    async def _send(self, group: int, command: Args) -> Any:
        """Do what `call` does, with a command that may run twice: try each node of the group."""
        present = self.shard_map()
        if group == present.group:
            return await self.run(command)
        request = self._request_for(group, command)
        return await self._ask_any(self._routes[group], present.cards[group], request)

    def _request_for(self, group: int, command: Args) -> _Request:
        if self.is_replaced():  # Its map now has the origin of the other group, so it would pass for that.
            raise ReplyError("ERR", self.standing().value)
        present = self.shard_map()
        own = present.cards[present.group]
        return _Request(
            present.name, group, command, NO_ORIGIN, own.group, own.origin, own.version, own.is_removed
        )

    def _report_standing(self) -> None:
        standing = self.standing()
        before, self._obstacle = self._obstacle, "" if standing.has_slots else standing.value
        if self._obstacle not in ("", before):
            _log.warning("%s", self._obstacle)
            self.when_changed()

    async def _ask_peer(self, peer: str, request: _Request) -> bool:
        """Send a request to a node of this group. Tell whether it agrees."""
        route, card = _Route(), Card(request.group, NO_ORIGIN, 0, 0, (GroupNode(0, "", peer, ready=True),))
        try:
            await self._ask(route, card, request)
        except ReplyError:
            return False
        finally:
            if route.link is not None:
                route.link.end("no more requests")
        return True

    async def _follow_claim(self, *, spreads: bool) -> None:
        """`spreads`: stop the other nodes, too. The other groups may not know their addresses."""
        while self._slots() is None:
            try:
                await self.run(SHARED)  # This node may only be behind, or in no cluster yet.
                break
            except ReplyError:
                await self.pause(Task.CLAIM, RETRY_S)
        if self._slots() is None:
            self._report_standing()
            for peer in self.peers() if spreads else ():
                await self._ask_peer(peer, _Request("", 0, VERSIONS))

    async def _ask_any(self, route: _Route, card: Card, request: _Request) -> Any:
        for _ in card.nodes[1:]:
            with contextlib.suppress(ReplyError):
                return await self._ask(route, card, request)
        return await self._ask(route, card, request)

    async def _ask(self, route: _Route, card: Card, request: _Request) -> Any:
        """Send a request to one node. After a failure, the next request goes to another one."""
        data = msgpack.encode(request)
        async with route.lock:
            response = None
            try:
                if route.link is None or route.link.ended:
                    peers = [node.peer for node in card.leader_first()]
                    route.failed = {address: None for address in route.failed if address in peers}
                    route.address = next(iter([*[p for p in peers if p not in route.failed], *route.failed]))
                    route.link = await self._node.network.dial_group(route.address)
                if _is_too_old(route.link):
                    raise ReplyError(NO_ANSWER, f"{route.address} runs {TOO_OLD}")
                route.link.write(data)
                body = await route.link.next(REPLY_S + len(data) / BYTES_A_SECOND)
                response = msgpack.decode(body, type=_Response)
            except (LinkLost, msgspec.DecodeError) as error:
                raise ReplyError(NO_ANSWER, f"{route.address}: {error}") from None
            finally:
                route.failed.pop(route.address, None)
                if response is None or response.code not in ("", "ERR", NO_MOVE):
                    route.failed[route.address] = None
                    if route.link is not None:
                        route.link.end("a request has failed")
        if response.code:
            raise ReplyError(response.code, response.text)
        return OK if response.value is None else response.value

    async def _serve(self, link: GroupLink) -> None:
        try:
            while True:
                request = msgpack.decode(await link.next(UNUSED_S), type=_Request)
                try:
                    if _is_too_old(link):
                        self._notice(request)
                        raise ReplyError(NO_ANSWER, f"the group that asks runs {TOO_OLD}")
                    reply = await self._answer(request)
                    link.write(msgpack.encode(_Response(reply if isinstance(reply, bytes | int) else None)))
                except ReplyError as error:
                    link.write(msgpack.encode(_Response(None, error.code, error.text)))
        except LinkLost, msgspec.DecodeError:
            pass
        finally:
            link.end("no more requests")

    async def _answer(self, request: _Request) -> Any:
        if not request.command and request.origin == self._node.origin() != 0:
            if request.name and (self._slots() is None or self.standing() is not Standing.SERVING):
                raise ReplyError("ERR", "this node does not serve")
            return OK
        self._check_receiver(request)
        definition = KEYSPACE.check(request.command or [b""])
        if not _is_for_groups(definition):
            raise ReplyError("ERR", "groups do not send each other this command")
        if request.command != VERSIONS:
            self._check_sender(request)
            return await self.run(request.command)
        known = await self.run(VERSIONS)  # Any group may ask, so that it learns of its end.
        self._check_receiver(request)  # This node may have been behind.
        return known

    def _notice(self, request: _Request) -> None:
        """Even a request that is refused shows that this node is in a group, and that its sender runs."""
        if request.command and not request.sender_is_removed:
            self.claim()
        if self._is_addressed(request) and self.is_replaced() and 0 < request.sender <= GROUPS_MAX:
            self._refused_s[request.sender] = self.now_s()

    def _is_addressed(self, request: _Request) -> bool:
        slots = self._slots()
        return slots is not None and (slots.map.name, slots.group) == (request.name, request.group)

    def _check_receiver(self, request: _Request) -> None:
        self._notice(request)
        if not self._is_addressed(request):
            raise ReplyError(NO_ANSWER, f"the node at its address is not in group {request.group}")
        if self.is_replaced():
            standing = self.standing()
            # A node that has not caught up may have missed the repair.
            is_certain = standing.awaits_repair and self.ownership.is_confirmed
            raise ReplyError(AWAITS_REPAIR if is_certain else NO_ANSWER, standing.value)

    def _check_sender(self, request: _Request) -> None:
        known = self.shard_map().cards.get(request.sender)
        is_introduction = known is None and request.command[:2] == [b"SHARD", b"LEARN"]
        if not (is_introduction or is_trusted(known, request.sender_origin, request.sender_version)):
            text = f"group {request.group} does not know this group {request.sender}"
            raise ReplyError("ERR", f"{text}: it is new, or was removed or replaced")


def groups_of(
    services: Services, effects: EffectQueue, waits: ReplicaWaits, branch: Callable[[], str]
) -> Groups:
    node, config = services.node, services.node.config.node
    return Groups(
        node,
        effects,
        waits,
        ownership=Ownership(
            needs_map=config.sharded or config.group > 0, is_claimed=exists(config.data_dir / File.CLAIMED)
        ),
        slots=lambda: node.machine.slots,
        status=services.status,
        store_claim=partial(_store_claim, config.data_dir),
        branch=branch,
    )


def _is_too_old(link: GroupLink) -> bool:
    return link.peer is not None and link.peer.level < LIVE_LEVEL_MIN


def _is_for_groups(definition: Definition | ReplyError) -> bool:
    if isinstance(definition, ReplyError) or not definition.flags & INTERNAL:
        return False
    return definition.name.partition(b"|")[0] in _FROM_OTHERS and definition.name not in _OWN_ONLY
