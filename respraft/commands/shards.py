"""SHARD: the internal commands that keep the map of a sharded cluster, and what its groups share.

The groups send them to each other (`server/cluster/directory.py`). Each may come late, and more than once.
Their arguments and replies are MessagePack. None of them fails after a change, so they need no undo.
"""

from typing import Final

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.engine.catalog.definition import INTERNAL, NO_SCRIPT, Args, Kind, command
from respraft.engine.context import Context
from respraft.engine.effects import MAP_CHANGED, MESSAGE, SETTINGS_CHANGED, USERS_CHANGED
from respraft.keyspace.settings import DEFAULTS
from respraft.keyspace.shard_map import FIRST_GROUP, Card, ShardMap
from respraft.resp.errors import ReplyError

_FLAGS: Final = NO_SCRIPT | INTERNAL


class Shared(msgspec.Struct, frozen=True):
    """The users and the replicated settings."""

    version: int
    users: dict[bytes, bytes]
    settings: dict[str, int]
    """Those that differ from their defaults."""


class Versions(msgspec.Struct, frozen=True):
    """How much a group knows."""

    cards: dict[int, int]
    shared: int


class Relayed(msgspec.Struct, frozen=True, array_like=True):
    """A message of PUBLISH on its way to another group."""

    place: tuple[int, int]
    """Its revision, and its number among the messages of that revision."""
    channel: bytes
    text: bytes


@command("SHARD|CREATE", arity=3, kind=Kind.WRITE, flags=_FLAGS, level=4)
def create(ctx: Context, args: Args) -> int:
    """Make this empty cluster a group of a sharded one: SHARD CREATE map. Return 0 if it is already."""
    new, keyspace = msgpack.decode(args[2], type=ShardMap), ctx.keyspace
    if keyspace.slots is not None:
        if keyspace.slots.map.has_place_of(new):
            return 0
        raise ReplyError("ERR", f"this is group {keyspace.slots.group} of a sharded cluster already")
    if mistake := new.mistake():
        raise ReplyError("ERR", mistake)
    if new.group not in new.cards:
        raise ReplyError("ERR", f"there is no group {new.group}")
    if keyspace.sizes():
        raise ReplyError("ERR", "this group has keys. Only empty groups can form a sharded cluster")
    _change(ctx, replace(new, shared_version=int(new.group == FIRST_GROUP), silent=(), heard={}))
    return 1


@command("SHARD|CARD", arity=4, kind=Kind.WRITE, flags=_FLAGS, level=4)
def own_card(ctx: Context, args: Args) -> int:
    """Store what the leader of this group sees: SHARD CARD card silent-groups. Return the card's version.

    A card with another origin counts only if its version is higher: `shard repair` sends such a one.
    """
    present, card = _map(ctx), msgpack.decode(args[2], type=Card)
    silent = msgpack.decode(args[3], type=tuple[int, ...])
    old = present.cards[present.group]
    if card.origin != old.origin:
        if card.version <= old.version:
            return old.version
    elif card.term < old.term:
        return old.version
    else:
        card = replace(card, version=old.version + (replace(card, version=old.version) != old))
    _change(ctx, replace(present, cards=present.cards | {present.group: card}, silent=silent))
    return card.version


@command("SHARD|LEARN", arity=3, kind=Kind.WRITE, flags=_FLAGS, level=4)
def learn(ctx: Context, args: Args) -> int:
    """Store the newer ones of other groups' cards: SHARD LEARN cards. Return how many there were."""
    present = _map(ctx)
    cards, heard, count = dict(present.cards), dict(present.heard), 0
    for card in msgpack.decode(args[2], type=list[Card]):
        old = cards.get(card.group)
        if old is not None and card.group != present.group and card.version > old.version and card.nodes:
            cards[card.group], count = card, count + 1
            if card.origin != old.origin:  # Its revisions may have fallen.
                heard.pop(card.group, None)
    if count:
        _change(ctx, replace(present, cards=cards, heard=heard))
    return count


@command("SHARD|VERSIONS", arity=2, kind=Kind.READ, flags=_FLAGS, level=4)
def versions(ctx: Context, _args: Args) -> bytes:
    """Return `Versions`."""
    present = _map(ctx)
    cards = {group: card.version for group, card in present.cards.items()}
    return msgpack.encode(Versions(cards, present.shared_version))


@command("SHARD|SHARED", arity=2, kind=Kind.READ, flags=_FLAGS, level=4)
def shared(ctx: Context, _args: Args) -> bytes:
    """Return `Shared`."""
    keyspace = ctx.keyspace
    users = {name: keyspace.users.get(name) or b"" for name in keyspace.users.names()}
    settings = {name: value for name, value in keyspace.settings.values().items() if value != DEFAULTS[name]}
    version = 0 if keyspace.slots is None else keyspace.slots.map.shared_version
    return msgpack.encode(Shared(version, users, settings))


@command("SHARD|SHARE", arity=3, kind=Kind.WRITE, flags=_FLAGS, level=4)
def share(ctx: Context, args: Args) -> int:
    """Replace the users and settings by newer ones: SHARD SHARE shared. Return the present version."""
    present, new = _map(ctx), msgpack.decode(args[2], type=Shared)
    if new.version <= present.shared_version:
        return present.shared_version
    users, settings = ctx.keyspace.users, ctx.keyspace.settings
    for name in [name for name in users.names() if name not in new.users]:
        users.delete(name)
    for name, rules in new.users.items():
        if users.get(name) != rules:
            users.put(name, rules, ctx.revision)
    for setting, default in DEFAULTS.items():
        settings.change(setting, new.settings.get(setting, default))
    ctx.notify(USERS_CHANGED, "load", b"")
    ctx.notify(SETTINGS_CHANGED, "config-set", b"")
    _change(ctx, replace(present, shared_version=new.version))
    return new.version


@command("SHARD|PUBLISH", arity=4, kind=Kind.WRITE, flags=_FLAGS, level=4)
def publish(ctx: Context, args: Args) -> int:
    """Publish messages of another group, each at most once: SHARD PUBLISH group messages. Count them."""
    present, group = _map(ctx), int(args[2])
    last = present.heard.get(group, (0, 0))
    new = [each for each in msgpack.decode(args[3], type=list[Relayed]) if each.place > last]
    for each in new:
        ctx.publish(MESSAGE, each.channel, each.text)
    if new:
        ctx.keyspace.set_map(replace(present, heard=present.heard | {group: new[-1].place}))
    return len(new)


def may_share(ctx: Context) -> None:
    """Refuse a change of users or settings in the wrong group. A node that was behind has proposed it."""
    slots = ctx.keyspace.slots
    if slots is not None and slots.group != FIRST_GROUP:
        raise ReplyError("TRYAGAIN", "the cluster has just been sharded. Nothing was changed")


def note_shared(ctx: Context) -> None:
    """Note that users or settings have changed, so that other groups get them. This is the last step."""
    slots = ctx.keyspace.slots
    if slots is not None:
        _change(ctx, replace(slots.map, shared_version=slots.map.shared_version + 1))


def _map(ctx: Context) -> ShardMap:
    if ctx.keyspace.slots is None:
        raise ReplyError("ERR", "this cluster is not sharded")
    return ctx.keyspace.slots.map


def _change(ctx: Context, shard_map: ShardMap) -> None:
    ctx.keyspace.set_map(shard_map)
    ctx.notify(MAP_CHANGED, "map", b"")
