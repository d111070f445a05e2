"""SHARD: the internal commands that keep the map of a sharded cluster, and what its groups share.

The groups send them to each other (`sharding/directory.py`). Each may come late, and more than once.
Their arguments and replies are MessagePack. None of them fails after a change, so they need no undo.
"""

from collections.abc import Callable
from typing import Final

import msgspec
from msgspec import msgpack
from msgspec.structs import replace

from respraft.engine.catalog.definition import INTERNAL, NO_SCRIPT, Args, Function, Kind, command
from respraft.engine.context import Context
from respraft.engine.effects import HISTORY_ABANDONED, MAP_CHANGED, MESSAGE, SETTINGS_CHANGED, USERS_CHANGED
from respraft.keyspace.revision_clock import PLACE_BITS, REVISION_MAX
from respraft.keyspace.settings import DEFAULTS, has_setting
from respraft.keyspace.shard_map import (
    FIRST_GROUP,
    SLOTS,
    VERSIONS_A_LIFE,
    Card,
    Move,
    Phase,
    ShardMap,
    SlotRange,
)
from respraft.resp.errors import ReplyError

NO_SEARCH: Final = (
    "this cluster has a search index, and a sharded one has no search. See FT._LIST and FT.DROPINDEX"
)


def shard_command(
    name: str, arity: int, kind: Kind = Kind.WRITE, flags: int = 0
) -> Callable[[Function], Function]:
    """Define a subcommand of SHARD."""
    return command(f"SHARD|{name}", arity=arity, kind=kind, flags=NO_SCRIPT | INTERNAL | flags, level=4)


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
    origins: dict[int, int]
    group: int
    ranges: tuple[SlotRange, ...]
    removed: tuple[int, ...]
    move: Move | None
    begun: int

    @staticmethod
    def of(known: ShardMap) -> Versions:
        """Return those of a map."""
        cards = known.cards.values()
        return Versions(
            {card.group: card.version for card in cards},
            known.shared_version,
            {card.group: card.origin for card in cards},
            known.group,
            known.ranges,
            tuple(card.group for card in cards if card.is_removed),
            known.move,
            known.begun or 0,
        )


class Relayed(msgspec.Struct, frozen=True, array_like=True):
    """A message of PUBLISH on its way to another group."""

    place: tuple[int, int]
    """Its revision, and its number among the messages of that revision."""
    channel: bytes
    text: bytes


@shard_command("CREATE", 3)
def create(ctx: Context, args: Args) -> int:
    """Make this cluster a group of a sharded one: SHARD CREATE map. Return 0 if it is already.

    Only the single group of a map may have keys, or a backup of it from before the sharding that replaces
    group 1. It builds its slot index afterwards, in steps, and then purges the keys of other groups.
    """
    new, keyspace = msgpack.decode(args[2], type=ShardMap), ctx.keyspace
    if keyspace.slots is not None:
        if keyspace.slots.map.has_place_of(new):
            return 0
        raise ReplyError("ERR", f"this is group {keyspace.slots.group} of a sharded cluster already")
    if mistake := new.mistake():
        raise ReplyError("ERR", mistake)
    if new.group not in new.cards:
        raise ReplyError("ERR", f"there is no group {new.group}")
    if keyspace.has_indexes():
        raise ReplyError("ERR", NO_SEARCH)
    sizes, is_alone = keyspace.sizes(), len(new.cards) == 1
    # A group 1 that replaces a lost one takes the users and settings of the others.
    is_founder = new.group == FIRST_GROUP and new.cards[new.group].version < VERSIONS_A_LIFE
    if sizes and not is_alone and (is_founder or new.group != FIRST_GROUP):
        raise ReplyError("ERR", "this group has keys. Only empty groups can form or join a sharded cluster")
    if others := sorted(sizes.keys() - {0}):
        raise ReplyError("ERR", f"database {others[0]} has keys, and a sharded cluster has only database 0")
    own = ShardMap(new.name, new.ranges, new.cards, new.group, shared_version=int(is_founder))
    own = raise_revisions(ctx, own, new.least_revision())
    keyspace.revisions.repair_gap = 0
    if isinstance(new.revision_bound, int):  # This group replaces a lost one.
        ctx.notify(HISTORY_ABANDONED, "", b"", database=0)
    if sizes:
        own = replace(own, unindexed=b"", move=None if is_alone else Move(Phase.PURGING, 0, SLOTS - 1))
    change_map(ctx, replace(own, has_history=is_alone or bool(sizes)))
    return 1


@shard_command("CARD", 4)
def own_card(ctx: Context, args: Args) -> int:
    """Store what the leader of this group sees: SHARD CARD card silent-groups. Return the card's version."""
    present, card = map_of(ctx), msgpack.decode(args[2], type=Card)
    silent = msgpack.decode(args[3], type=tuple[int, ...])
    old = present.cards[present.group]
    if card.origin != old.origin or card.term < old.term:
        return old.version
    card = replace(card, version=old.version, is_removed=old.is_removed)
    card = replace(card, version=old.version + (card != old))
    change_map(ctx, replace(present, cards=present.cards | {present.group: card}, silent=silent))
    return card.version


@shard_command("LEARN", 4)
def learn(ctx: Context, args: Args) -> int:
    """Store what is newer among another group's cards and owners: SHARD LEARN cards ranges. Count the cards.

    That never changes the slots of this group. It takes its own card only if that was removed, or if it has
    another origin: then this group was replaced or set back (`sharding/ownership.py`).
    """
    before = present = map_of(ctx)
    cards, heard, count = dict(present.cards), dict(present.heard), 0
    for card in msgpack.decode(args[2], type=list[Card]):
        old = cards.get(card.group)
        if old is not None and not _is_newer(card, old, is_own=card.group == present.group):
            continue
        if old and ctx.compat.names_branches and card.group not in present.silent and _is_clone(card, old):
            continue
        cards[card.group], count = card, count + 1
        if old is None or card.origin != old.origin:  # Its revisions may have fallen.
            heard.pop(card.group, None)
            if old is not None and card.group == present.group and ctx.compat.marks_displaced_groups:
                cards[card.group] = replace(card, displaces=old.displaces or old.origin)
    for new in msgpack.decode(args[3], type=list[SlotRange]):
        for old_range in before.overlapping(new.first, new.last):
            if (
                new.epoch > old_range.epoch
                and new.group in cards
                and present.group not in (new.group, old_range.group)
            ):
                first, last = max(new.first, old_range.first), min(new.last, old_range.last)
                present = present.assigned(replace(new, first=first, last=last))
    if count or present is not before:
        present = replace(present, cards=dict(sorted(cards.items())), heard=heard)
        kept = tuple(each for each in present.plan.ranges if each.group in present.groups())
        change_map(ctx, replace(present, plan=replace(present.plan, ranges=kept)))
    return count


def _is_clone(card: Card, old: Card) -> bool:
    """Tell whether a group has branched at other addresses. It must not displace an original that answers."""
    is_elsewhere = {node.peer for node in card.nodes}.isdisjoint([node.peer for node in old.nodes])
    return card.origin == old.origin and bool(card.branch) and card.branch != old.branch and is_elsewhere


def _is_newer(card: Card, old: Card, *, is_own: bool) -> bool:
    is_same_life = card.version // VERSIONS_A_LIFE == old.version // VERSIONS_A_LIFE
    if card.origin == old.origin and is_same_life and card.is_removed != old.is_removed:
        return card.is_removed
    return card.version > old.version and not (is_own and card.origin == old.origin)


@shard_command("ADMIT", 3)
def admit(ctx: Context, args: Args) -> int:
    """Give a new group its number, in group 1: SHARD ADMIT card. Return the version of its card."""
    present, card = map_of(ctx), msgpack.decode(args[2], type=Card)
    old = present.cards.get(card.group)
    if old is not None and not old.is_removed:
        if old.origin != card.origin:
            raise ReplyError("ERR", f"there is a group {card.group} already")
        return old.version
    least = 1 if old is None else old.version + VERSIONS_A_LIFE
    card = replace(card, version=max(least, card.version) if ctx.compat.outlasts_old_disks else least)
    change_map(ctx, replace(present, cards=dict(sorted((present.cards | {card.group: card}).items()))))
    return card.version


@shard_command("LEAVE", 3)
def leave(ctx: Context, args: Args) -> int:
    """Note that a group without slots is removed: SHARD LEAVE group. That group itself is asked first."""
    present, group = map_of(ctx), int(args[2])
    card, move = present.cards.get(group), present.move
    if card is None or group == FIRST_GROUP:
        raise ReplyError("ERR", f"group {group} cannot be removed")
    is_moving = move is not None and move.phase is not Phase.CANCELLED and group in (move.source, move.target)
    if present.ranges_of(group) or is_moving:
        raise ReplyError("ERR", f"group {group} has slots, or is in a move")
    card = replace(card, is_removed=True, version=card.version + 1)
    kept = tuple(each for each in present.plan.ranges if each.group != group)
    plan = replace(present.plan, ranges=kept)
    change_map(ctx, replace(present, cards=present.cards | {group: card}, plan=plan))
    return 1


@shard_command("VERSIONS", 2, Kind.READ)
def versions(ctx: Context, _args: Args) -> bytes:
    """Return `Versions`."""
    return msgpack.encode(Versions.of(map_of(ctx)))


@shard_command("SHARED", 2, Kind.READ)
def shared(ctx: Context, _args: Args) -> bytes:
    """Return `Shared`."""
    keyspace = ctx.keyspace
    users = {name: keyspace.users.get(name) or b"" for name in keyspace.users.names()}
    settings = {name: value for name, value in keyspace.settings.values().items() if value != DEFAULTS[name]}
    version = 0 if keyspace.slots is None else keyspace.slots.map.shared_version
    return msgpack.encode(Shared(version, users, settings))


@shard_command("SHARE", 3)
def share(ctx: Context, args: Args) -> int:
    """Replace the users and settings by newer ones: SHARD SHARE shared. Return the present version."""
    present, new = map_of(ctx), msgpack.decode(args[2], type=Shared)
    if new.version <= present.shared_version:
        return present.shared_version
    users, settings = ctx.keyspace.users, ctx.keyspace.settings
    for name in [name for name in users.names() if name not in new.users]:
        users.delete(name)
    for name, rules in new.users.items():
        if users.get(name) != rules:
            users.put(name, rules, ctx.revision)
    for setting, default in DEFAULTS.items():
        if has_setting(setting, ctx.compat):
            settings.change(setting, new.settings.get(setting, default))
    ctx.notify(USERS_CHANGED, "load", b"")
    ctx.notify(SETTINGS_CHANGED, "config-set", b"")
    ctx.report_keeping()
    change_map(ctx, replace(present, shared_version=new.version))
    return new.version


@shard_command("PUBLISH", 4)
def publish(ctx: Context, args: Args) -> int:
    """Publish messages of another group, each at most once: SHARD PUBLISH group messages. Count them."""
    present, group = map_of(ctx), int(args[2])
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
        change_map(ctx, replace(slots.map, shared_version=slots.map.shared_version + 1))


def map_of(ctx: Context) -> ShardMap:
    """Return the map of this group."""
    if ctx.keyspace.slots is None:
        raise ReplyError("ERR", "this cluster is not sharded")
    return ctx.keyspace.slots.map


def raise_revisions(ctx: Context, shard_map: ShardMap, revision: int) -> ShardMap:
    """Let later entries have higher revisions than this one. The caller must store the returned map."""
    if not ctx.compat.revisions_follow_time:
        return shard_map.with_revisions_above(revision >> PLACE_BITS, ctx.revision >> PLACE_BITS)
    if revision >= REVISION_MAX:
        raise ReplyError("ERR", "the revision is out of range")
    ctx.keyspace.revisions.raise_above(revision, ctx.now_ms)
    return shard_map


def change_map(ctx: Context, shard_map: ShardMap, *, silently: bool = False) -> None:
    """Replace the map, as the last step of a command. `silently`: nobody waits for such a change."""
    if not ctx.compat.names_branches and any(card.branch for card in shard_map.cards.values()):
        # A group of a higher level has sent it. Entries of this level store the map without the field.
        cards = {group: replace(card, branch=msgspec.UNSET) for group, card in shard_map.cards.items()}
        shard_map = replace(shard_map, cards=cards)
    ctx.keyspace.set_map(shard_map)
    if not silently:
        ctx.notify(MAP_CHANGED, "map", b"")
