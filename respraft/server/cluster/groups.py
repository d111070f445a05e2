"""A node among the groups of a sharded cluster: its links to them, and the tasks of its `Directory`.

A request is a command for a group. Any node of that group takes it, and submits it like a client's. The
request names the cluster and the group, so a wrong address does no harm.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, Final

import msgspec
from msgspec import msgpack

from respraft.commands.moves import NO_MOVE
from respraft.commands.registry import KEYSPACE
from respraft.config import MIB
from respraft.config.schema import GROUPS_MAX
from respraft.engine.catalog.definition import INTERNAL, Args, Definition, Kind
from respraft.engine.effects import FOR_ALL_GROUPS, MAP_CHANGED
from respraft.keyspace.shard_map import FIRST_GROUP, Card, GroupNode, ShardMap
from respraft.keyspace.slots import Slots
from respraft.node.interface import EffectReceiver
from respraft.node.node import ConsensusNode
from respraft.node.replies import NodeClient
from respraft.peer.group_link import GroupLink
from respraft.peer.task_link import LinkLost
from respraft.replica.answer import Answer
from respraft.replica.command_group import CommandGroup
from respraft.resp.errors import ReplyError, outcome_unknown
from respraft.resp.replies import OK, Reply
from respraft.server.cluster.directory import MOVER, SHARED, VERSIONS, Directory
from respraft.server.cluster.members import reply_of
from respraft.server.cluster.mover import Mover
from respraft.server.cluster.wait_replicas import ReplicaWaits
from respraft.server.runtime.deferred import Deferred
from respraft.server.runtime.effect_queue import EffectQueue
from respraft.server.runtime.refusals import refusal_error
from respraft.server.stats.status import NodeStatus

REPLY_S: Final = 3.0
BYTES_A_SECOND: Final = 4 * MIB
"""How long another group may take for a reply, and how slowly a large request may travel."""

UNUSED_S: Final = 60.0
"""A link without a request for so long is closed."""

CALLER_S: Final = 15.0
"""A group that has asked within this time counts as running."""

NO_ANSWER: Final = "NOANSWER"
"""Code of the error for a request that may or may not have been executed. Clients never see it."""

REPLACED: Final = (
    "this group serves no slots, because it was restored or recovered, or a restored group has its place. If "
    "it is the new one, run `respraft shard repair`"
)

WITHOUT_MAP: Final = (
    "this node is meant for a group, but is in no sharded cluster yet. Run `respraft shard create` or "
    "`shard add`. If it takes the place of a group, run `shard repair`. If there is no other, `shard enable`"
)

_FROM_OTHERS: Final = (b"SHARD", b"ACL", b"CONFIG")
_OWN_ONLY: Final = (b"SHARD|CREATE", b"SHARD|CARD", b"SHARD|SETTLE")


class _Request(msgspec.Struct, array_like=True):
    name: str
    group: int
    command: Args
    origin: int = 0
    """Without a command: asks only whether the receiver has this origin, before there is a map."""
    sender: int = 0
    """Its group."""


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
        self.wanted = asyncio.Event()


def card_of(status: NodeStatus, group: int) -> Card:
    """Return the card of a node's group, as that node sees it."""
    nodes = [GroupNode(m.id, m.client, m.peer, m.connected and not m.problem) for m in status.members]
    return Card(group, status.origin, status.term, status.leader_id, tuple(nodes))


class Groups(EffectReceiver):
    """Implements `Host` of `directory.py`. In a cluster that is not sharded, it waits for a map."""

    def __init__(
        self,
        node: ConsensusNode[Any],
        effects: EffectQueue,
        waits: ReplicaWaits,
        *,
        slots: Callable[[], Slots | None],
        status: Callable[[], NodeStatus],
        when_changed: Callable[[], None],
    ) -> None:
        """Begin without links. `when_changed` is called when the group has other slots."""
        self._node = node
        self._effects = effects
        self._waits = waits
        self._slots = slots
        self._status = status
        self._when_changed = when_changed
        self._ranges: object = None
        self._routes: defaultdict[int, _Route] = defaultdict(_Route)
        self._tasks: set[asyncio.Task[None]] = set()
        self._refused_s: dict[int, float] = {}  # When a group has last asked, while this one was replaced.
        self.directory: Directory | None = None

    def start(self) -> None:
        """Follow the map, and serve other groups."""
        self._node.network.serve_group = lambda link: self._spawn(self._serve(link))
        self._effects.listen(self, MAP_CHANGED)
        self.on_effects_missed()

    def close(self) -> None:
        """End all tasks and links."""
        self._node.network.serve_group = None
        self._effects.listen(self, 0)
        for task in self._tasks:
            task.cancel()
        for route in self._routes.values():
            if route.link is not None:
                route.link.end("this node is stopping")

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
        if slots is None:
            return
        if self.directory is None:
            self.directory = Directory(self)
            self._effects.listen(self, MAP_CHANGED | FOR_ALL_GROUPS)
            self._spawn(self.directory.keep_card())
            self._spawn(Mover(self).run())
        for group in self.directory.map_changed():
            self._spawn(self.directory.inform(group))
        self.wake(MOVER)
        ranges, self._ranges = self._ranges, slots.map.ranges_of(slots.group)
        if ranges != self._ranges:
            self._when_changed()

    # -- Host ----------------------------------------------------------------------------------------

    def shard_map(self) -> ShardMap:
        slots = self._slots()
        assert slots is not None, "a map never goes"
        return slots.map

    def own_card(self) -> Card | None:
        status = self._status()
        is_member = status.node_id in [member.id for member in status.members]
        return card_of(status, self.shard_map().group) if is_member and self.leads() else None

    def is_leader(self) -> bool:
        return self._node.replica.leading.active

    def leads(self) -> bool:
        return self.is_leader() and not self.is_replaced()

    def is_replaced(self) -> bool:
        """Tell whether the map names another group in the place of this one. Then it serves nothing."""
        present = self.shard_map()
        return present.cards[present.group].origin != self._node.origin()

    def now_s(self) -> float:
        return asyncio.get_running_loop().time()

    async def pause(self, group: int, seconds: float) -> None:
        wanted = self._routes[group].wanted
        timer = asyncio.get_running_loop().call_later(max(seconds, 0.001), wanted.set)
        try:
            await wanted.wait()
        finally:
            timer.cancel()
            wanted.clear()

    def wake(self, group: int) -> None:
        self._routes[group].wanted.set()

    async def call(self, group: int, command: Args) -> Any:
        present = self.shard_map()
        if group == present.group:
            return await self.run(command)
        if self.is_replaced():  # Its map now has the origin of the other group, so it would pass for that.
            raise ReplyError("ERR", REPLACED)
        request = _Request(present.name, group, command, sender=present.group)
        return await self._ask(self._routes[group], present.cards[group], request)

    # -- For local commands --------------------------------------------------------------------------

    async def run(self, command: Args) -> Any:
        """Run an internal command in this group. New users and settings hold on all its nodes afterwards."""
        definition, caller = KEYSPACE.check(command), _Caller()
        if isinstance(definition, ReplyError):
            raise definition
        writes, reads = ([command], []) if definition.kind is Kind.WRITE else ([], [(0, command)])
        refusal = self._node.submit(CommandGroup(caller, 0, writes, reads, sum(map(len, command))))
        reply = await reply_of(caller.reply) if refusal is None else refusal_error(refusal)
        if isinstance(reply, ReplyError):
            raise reply
        is_for_all = definition.name in (b"SHARD|SHARE", b"SHARD|CREATE")
        if is_for_all and isinstance(applied := self._waits.wait_for_all(OK), Deferred):
            await reply_of(applied)
        return reply

    def callers(self) -> list[int]:
        """Return the groups that have just asked for the one that this replaces. Its map may lack them."""
        return sorted(group for group, at_s in self._refused_s.items() if self.now_s() - at_s < CALLER_S)

    async def change_shared(self, commands: Sequence[Args]) -> Reply:
        """Change users or settings in group 1. Return the last reply when the groups that answer have it."""
        present = self.shard_map()
        if self.is_replaced():
            raise ReplyError("ERR", REPLACED)
        await self.run(VERSIONS)  # A removed or cut-off node has old users, so it must not speak for them.
        try:
            await self._send(FIRST_GROUP, VERSIONS)
        except ReplyError as error:
            text = f"group {FIRST_GROUP} keeps the users and settings, and does not answer: {error.text}"
            raise ReplyError("CLUSTERDOWN", f"{text}. Nothing was changed") from None
        reply: Reply = OK
        try:
            for command in commands:
                reply = await self.call(FIRST_GROUP, command)
        except ReplyError as error:
            raise outcome_unknown() if error.code == NO_ANSWER else error from None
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
        def ended(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            if not task.cancelled():
                task.result()

        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(ended)

    async def _send(self, group: int, command: Args) -> Any:
        """Do what `call` does, with a command that may run twice: try each node of the group."""
        present = self.shard_map()
        if group == present.group:
            return await self.run(command)
        request = _Request(present.name, group, command, sender=present.group)
        return await self._ask_any(self._routes[group], present.cards[group], request)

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
                    reply = await self._answer(request)
                    link.write(msgpack.encode(_Response(reply if isinstance(reply, bytes | int) else None)))
                except ReplyError as error:
                    link.write(msgpack.encode(_Response(None, error.code, error.text)))
        except (LinkLost, msgspec.DecodeError):
            pass
        finally:
            link.end("no more requests")

    async def _answer(self, request: _Request) -> Any:
        if not request.command and request.origin == self._node.origin() != 0:
            return OK
        slots = self._slots()
        if slots is None or (slots.map.name, slots.group) != (request.name, request.group):
            raise ReplyError(NO_ANSWER, f"the node at its address is not in group {request.group}")
        if self.is_replaced():
            if 0 < request.sender <= GROUPS_MAX:
                self._refused_s[request.sender] = self.now_s()
            raise ReplyError(NO_ANSWER, "it was restored or recovered, and waits for `respraft shard repair`")
        definition = KEYSPACE.check(request.command or [b""])
        if not _is_for_groups(definition):
            raise ReplyError("ERR", "groups do not send each other this command")
        return await self.run(request.command)


def _is_for_groups(definition: Definition | ReplyError) -> bool:
    if isinstance(definition, ReplyError) or not definition.flags & INTERNAL:
        return False
    return definition.name.partition(b"|")[0] in _FROM_OTHERS and definition.name not in _OWN_ONLY
