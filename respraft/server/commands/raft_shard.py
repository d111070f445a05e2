"""RAFT.SHARD: what `respraft shard` sends. Maps and descriptions are JSON."""

from hashlib import sha256
from typing import Final

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.shards import Shared
from respraft.engine.catalog.definition import Args
from respraft.engine.catalog.documentation import argument
from respraft.keyspace.shard_map import Card, ShardMap
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.server.cluster.directory import SHARED, card_command
from respraft.server.cluster.groups import card_of
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.views import ClientView, LocalReply, ServerView

LEVEL: Final = 4


class Description(msgspec.Struct, frozen=True):
    """The reply to RAFT.SHARD STATUS: the group of a node."""

    card: Card
    """Its number is `node.group` until there is a map. 0: none."""
    keys: int
    shared: str
    """A digest of its users and settings. "": it has only the defaults."""
    map: ShardMap | None
    is_replaced: bool


@raft_command(
    "SHARD",
    complexity="O(N) where N is the number of groups",
    admin=True,
    arguments=[argument("operation"), argument("map", optional=True)],
)
def shard(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Show this group of a sharded cluster, or make it one. Use the program `respraft shard`."""
    if not server.compat.has_commands_of(LEVEL):
        raise ReplyError("ERR", f"sharding needs feature level {LEVEL}. Upgrade all nodes, then retry")
    match [arg.upper() if place == 0 else arg for place, arg in enumerate(split_name(args)[1])]:
        case [b"STATUS"]:
            return server.groups.later(_describe(server))
        case [b"CHECK", text]:
            return server.groups.later(_check(server, _own_map(server, text)))
        case [b"CREATE", text]:
            return server.groups.later(_create(server, _own_map(server, text)))
        case [b"REPAIR", text]:
            return server.groups.later(_repair(server, _own_map(server, text)))
        case _:
            raise syntax_error()


async def _describe(server: ServerView) -> Reply:
    digest = ""
    if server.slots is None:  # This also waits for a barrier. A group with a map answers without a leader.
        shared = msgpack.decode(await server.groups.run(SHARED), type=Shared)
        if shared.users or shared.settings:
            digest = sha256(msgpack.encode(replace(shared, version=0))).hexdigest()
    slots = server.slots
    description = Description(
        card_of(server.stats.raft_status(), server.config.node.group if slots is None else slots.group),
        sum([size.keys for size in server.stats.database_sizes().values()]),
        digest,
        None if slots is None else slots.map,
        slots is not None and server.groups.is_replaced(),
    )
    return msgspec.json.encode(description)


async def _check(server: ServerView, planned: ShardMap) -> Reply:
    if server.slots is None or not server.slots.map.has_place_of(planned):
        await server.groups.check_links(planned)
    return OK


async def _create(server: ServerView, planned: ShardMap) -> Reply:
    await server.groups.run([b"SHARD", b"CREATE", msgpack.encode(planned)])
    return OK


async def _repair(server: ServerView, repaired: ShardMap) -> Reply:
    if server.slots is None or not server.slots.map.has_place_of(repaired):
        raise ReplyError("ERR", "this is not the map of this group")
    await server.groups.run([b"SHARD", b"LEARN", msgpack.encode(list(repaired.cards.values()))])
    if server.groups.is_replaced():
        await server.groups.run(card_command(repaired.cards[repaired.group], ()))
    return OK


def _own_map(server: ServerView, text: bytes) -> ShardMap:
    try:
        planned = msgspec.json.decode(text, type=ShardMap)
        msgpack.encode(planned)
    except (ValueError, OverflowError, msgspec.DecodeError) as error:
        raise ReplyError("ERR", f"this is no map of a sharded cluster: {error}") from None
    if mistake := planned.mistake() or ("" if planned.group in planned.cards else "it has no such group"):
        raise ReplyError("ERR", f"the map is wrong: {mistake}")
    if planned.cards[planned.group].origin != server.stats.raft_status().origin:
        raise ReplyError("ERR", f"this node is not in group {planned.group} of that map")
    return planned
