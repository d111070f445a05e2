"""RAFT.SHARD: what `respraft shard` sends. Maps and descriptions are JSON."""

from hashlib import sha256

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.commands.moves import NO_MOVE
from respraft.commands.shards import Shared
from respraft.config.defaults import NEEDS_PORTS
from respraft.engine.catalog.definition import Args
from respraft.engine.catalog.documentation import argument
from respraft.keyspace.shard_map import Plan, ShardMap
from respraft.resp.errors import ReplyError, syntax_error
from respraft.resp.replies import OK, Reply
from respraft.server.commands.raft import raft_command, split_name
from respraft.server.commands.shared_state import after_start
from respraft.server.commands.views import ClientView, LocalReply, Postponed, ServerView
from respraft.services.groups import card_of
from respraft.sharding.addresses import meet_command
from respraft.sharding.description import Description
from respraft.sharding.directory import SHARED, VERSIONS


@raft_command(
    "SHARD",
    complexity="O(N) where N is the number of groups",
    admin=True,
    arguments=[argument("operation"), argument("argument", optional=True, multiple=True)],
)
def shard(server: ServerView, _client: ClientView, args: Args) -> LocalReply | Postponed:
    """Show or change this group of a sharded cluster. Use the program `respraft shard`."""
    if not server.config.peer.listen:
        raise ReplyError("ERR", NEEDS_PORTS)
    match [arg.upper() if place == 0 else arg for place, arg in enumerate(split_name(args)[1])]:
        case [b"STATUS"]:
            return server.groups.later(_describe(server, is_current=server.slots is None))
        case [b"CURRENT"]:
            return server.groups.later(_describe(server, is_current=True))
        case [b"CHECK", text]:
            return server.groups.later(_check(server, _own_map(server, text)))
        case [b"CREATE", text]:
            return _run(server, b"CREATE", msgpack.encode(_own_map(server, text)))
        case [b"REPAIR", text, version] if _is_number(version, digits_max=19):
            repaired = _own_map(server, text)
            if server.slots is None or server.slots.group != repaired.group:
                raise ReplyError("ERR", "this is not the map of this group")
            if repaired.name != server.slots.map.name and not server.groups.is_replaced():
                raise ReplyError(
                    "ERR", "this is not the map of this group. Only a restored one takes a new name"
                )
            if not server.slots.map.cards.keys() <= repaired.cards.keys():
                raise ReplyError("ERR", "this map lacks a group")
            return _run(server, b"SETTLE", msgpack.encode(repaired), version)
        case [b"ADMIT", text]:
            planned = _parsed(text, ShardMap)
            return _run(server, b"ADMIT", msgpack.encode(_checked(planned).cards[planned.group]))
        case [b"MEET", text]:
            present = None if server.slots is None else server.slots.map
            return _run(server, *meet_command(present, _checked(_parsed(text, ShardMap)))[1:])
        case [b"PLAN", text]:
            return _run(server, b"PLAN", msgpack.encode(_parsed(text, Plan)))
        case [b"PAUSE" | b"LEAVE" as name, number] if _is_number(number):
            return _run(server, name, number)
        case [b"RESUME", *numbers] if numbers and all(map(_is_number, numbers)):
            return server.groups.later(server.groups.resume([int(number) for number in numbers]))
        case _:
            raise syntax_error()


def _run(server: ServerView, *args: bytes) -> LocalReply | Postponed:
    async def run() -> Reply:
        try:
            await server.groups.run([b"SHARD", *args])
        except ReplyError as error:
            raise ReplyError("ERR", error.text) if error.code == NO_MOVE else error from None
        return OK

    return after_start(server, lambda: server.groups.later(run()))


async def _describe(server: ServerView, *, is_current: bool) -> Reply:
    """`is_current`: behind a read barrier. Otherwise a group answers without a leader, too."""
    digest = ""
    if is_current and server.slots is not None:
        await server.groups.run(VERSIONS)
    elif is_current:
        shared = msgpack.decode(await server.groups.run(SHARED), type=Shared)
        if shared.users or shared.settings:
            digest = sha256(msgpack.encode(replace(shared, version=0))).hexdigest()
    slots, status = server.slots, server.stats.raft_status()
    description = Description(
        card_of(status, server.config.node.group if slots is None else slots.group),
        sum([size.keys for size in server.stats.database_sizes().values()]),
        digest,
        None if slots is None else slots.map,
        slots is not None and server.groups.is_replaced(),
        list(server.stats.database_sizes()),
        status.applied_index,
        server.machine.has_indexes(),
        server.config.node.sharded or server.config.node.group > 0,
        server.groups.callers(),
        server.revisions_for_repair(),
        server.data_weight(),
        server.config.client.standalone,
        server.groups.awaited(),
    )
    return msgspec.json.encode(description)


async def _check(server: ServerView, planned: ShardMap) -> Reply:
    if server.slots is None or not server.slots.map.has_place_of(planned):
        await server.groups.check_links(planned)
    return OK


def _is_number(arg: bytes, digits_max: int = 17) -> bool:
    return arg.isdigit() and len(arg) <= digits_max


def _parsed[T](text: bytes, kind: type[T]) -> T:
    try:
        found = msgspec.json.decode(text, type=kind)
        msgpack.encode(found)
    except (ValueError, OverflowError, msgspec.DecodeError) as error:
        raise ReplyError("ERR", f"this is no valid {kind.__name__}: {error}") from None
    return found


def _checked(planned: ShardMap) -> ShardMap:
    if mistake := planned.mistake() or ("" if planned.group in planned.cards else "it has no such group"):
        raise ReplyError("ERR", f"the map is wrong: {mistake}")
    return planned


def _own_map(server: ServerView, text: bytes) -> ShardMap:
    planned = _checked(_parsed(text, ShardMap))
    if planned.cards[planned.group].origin != server.stats.raft_status().origin:
        raise ReplyError("ERR", f"this node is not in group {planned.group} of that map")
    return planned
