"""`shard create`, `enable`, `add` and `remove`: which groups a sharded cluster has."""

import contextlib
from collections.abc import Sequence

from msgspec.structs import replace

from respraft.commands.shards import NO_SEARCH
from respraft.config.schema import GROUPS_MAX
from respraft.config.values import ConfigError
from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Phase, ShardMap, SlotRange
from respraft.logs import plural
from respraft.net.client import Server, ServerFailed, ServerRefused
from respraft.sharding.description import Description
from respraft.sharding.owners import assert_whole, newest_cards, newest_ranges
from respraft.sharding.plans import parse_slots, watch
from respraft.sharding.tool import (
    PATIENCE_S,
    POLL_S,
    PROBE_S,
    REPEAT,
    UNCHANGED,
    Group,
    Tool,
    all_groups,
    ask_again,
    ask_group,
    refuse_replaced,
    seed_of,
    wrong,
)


async def create(tool: Tool, servers: Sequence[Server], slots: Sequence[str] = ()) -> ShardMap:
    """Form a sharded cluster of the groups of these nodes, or complete it. Raises Failed and ServerFailed."""
    if len(servers) > GROUPS_MAX:
        raise ConfigError(f"a cluster can have at most {GROUPS_MAX} groups")
    if slots and len(slots) != len(servers):
        raise ConfigError(f"there are {plural(len(servers), 'group')}, so give --slots as often, or never")
    found = await describe_all(tool, servers)
    numbers = numbers_of(servers, found)
    cards = {number: replace(each.card, group=number) for number, each in zip(numbers, found, strict=True)}
    if FIRST_GROUP not in cards:
        raise wrong(f"no address is in group {FIRST_GROUP}, which keeps the users and settings")
    planned = ShardMap(
        f"{cards[FIRST_GROUP].origin:016x}", _ranges(numbers, slots), dict(sorted(cards.items()))
    )
    if mistake := planned.mistake():
        raise wrong(mistake)
    first = found[numbers.index(FIRST_GROUP)]
    for server, number, each in zip(servers, numbers, found, strict=True):
        _check_fits(server, each, replace(planned, group=number), first)
    assert_whole(planned)
    for step in ("CHECK", "CREATE"):
        for number, server in sorted(zip(numbers, servers, strict=True), key=lambda pair: -pair[0]):
            await tool.send(
                server,
                step,
                replace(planned, group=number),
                outcome=UNCHANGED if step == "CHECK" else REPEAT,
            )
    return planned


async def describe_all(tool: Tool, servers: Sequence[Server]) -> list[Description]:
    """Return the present state of the groups of these nodes. Raises Failed if two are in one group."""
    found = [await tool.describe(server, is_current=True) for server in servers]
    seen: dict[int, Server] = {}
    for server, each in zip(servers, found, strict=True):
        other = seen.setdefault(each.card.origin, server)
        if other is not server:
            raise wrong(f"{other.address} and {server.address} are in one group. Name one node of each group")
    return found


def numbers_of(
    servers: Sequence[Server], found: Sequence[Description], usable: Sequence[int] = ()
) -> list[int]:
    """Return the number of each group. One that has a map is checked later."""
    taken: dict[int, Server] = {}
    for server, each in zip(servers, found, strict=True):
        other = taken.setdefault(each.card.group, server)
        if each.card.group and other is not server:
            raise wrong(f"{other.address} and {server.address} are both a group {each.card.group}")
    free = (number for number in (*usable, *range(1, GROUPS_MAX + 1)) if number not in taken)
    return [each.card.group or next(free) for each in found]


def _ranges(numbers: Sequence[int], slots: Sequence[str]) -> tuple[SlotRange, ...]:
    if not slots:  # As redis-cli divides them.
        ends = [round(SLOTS * place / len(numbers)) for place in range(len(numbers) + 1)]
        return tuple(
            SlotRange(ends[at], ends[at + 1] - 1, number) for at, number in enumerate(sorted(numbers))
        )
    ranges = [
        SlotRange(first, last, number)
        for number, text in zip(numbers, slots, strict=True)
        for first, last in parse_slots(text)
    ]
    return tuple(sorted(ranges))


def _check_fits(server: Server, group: Description, planned: ShardMap, first: Description) -> None:
    where = f"the group at {server.address}"
    if group.map is not None:
        if group.map.name != planned.name:
            raise wrong(f"{where} belongs to another sharded cluster")
        if not group.map.has_place_of(planned):
            raise wrong(f"{where} is in a sharded cluster with other groups or slots already")
        for number, card in group.map.cards.items():
            if card.origin != planned.cards[number].origin:
                raise wrong(
                    f"the cluster at {server.address} has another group {number}. To replace that one, use "
                    "`respraft shard repair`"
                )
    elif group.keys:
        raise wrong(f"{where} has {plural(group.keys, 'key')}. Only empty groups can form a sharded cluster")
    elif group.shared and group.shared != first.shared:
        raise wrong(
            f"{where} has users or replicated settings that differ from those of group {FIRST_GROUP}, which "
            "would replace them. Make them equal"
        )


async def planned_alone(tool: Tool, server: Server) -> ShardMap | None:
    """Return the map with which a cluster becomes group 1 of a sharded one. None: it is sharded already."""
    about = await tool.describe(server)
    if about.map is not None:
        return None
    check_databases(about)
    if about.has_indexes:
        raise wrong(NO_SEARCH)
    if about.card.group > FIRST_GROUP:
        raise wrong(f"node.group is {about.card.group} at {server.address}, but this cluster becomes group 1")
    cards = {FIRST_GROUP: replace(about.card, group=FIRST_GROUP)}
    return ShardMap(f"{about.card.origin:016x}", (SlotRange(0, SLOTS - 1, FIRST_GROUP),), cards, FIRST_GROUP)


def check_databases(about: Description) -> None:
    """Raise Failed if a cluster has keys outside database 0."""
    if others := [str(number) for number in about.databases if number]:
        raise wrong(f"database {', '.join(others)} has keys, and a sharded cluster has only database 0")


async def enable(tool: Tool, server: Server, planned: ShardMap | None) -> Group:
    """Carry out what `planned_alone` has returned. Return the group when it has its slot index."""
    if planned is not None:
        assert_whole(planned)
        await tool.send(server, "CREATE", planned)
    group = await seed_of(tool, server, await tool.describe(server))
    if group.map.unindexed is not None:
        await watch(tool, await all_groups(tool, group), "Building the slot index")
    return group


async def _half_added(tool: Tool, seed: Group, server: Server) -> int:
    """Return the number that an interrupted `add` has given to a group which has no map yet, or 0."""
    about = await tool.describe(server)
    cards = (
        ()
        if about.map is not None
        else (await ask_group(tool, seed, seed.map.cards[FIRST_GROUP])).map.cards.values()
    )
    return next((card.group for card in cards if card.origin == about.card.origin), 0)


async def planned_with(tool: Tool, seed: Group, server: Server) -> tuple[Group, ShardMap]:
    """Return group 1, and the map with which the empty cluster at `server` becomes a group without slots."""
    groups = await all_groups(tool, seed, without=await _half_added(tool, seed, server))
    refuse_replaced(groups.values())
    about, maps = await tool.describe(server), [group.map for group in groups.values()]
    cards = newest_cards(maps)
    known = next((card for card in cards.values() if card.origin == about.card.origin), None)
    if about.map is not None and (about.map.name != maps[0].name or known is None or known.is_removed):
        raise wrong(f"the group at {server.address} is or was in a sharded cluster. Delete its data first")
    if about.map is None and about.keys:
        raise wrong(
            f"the group at {server.address} has {plural(about.keys, 'key')}. A new group must be empty"
        )
    if about.shared:
        raise wrong(f"the group at {server.address} has users or replicated settings, which it would lose")
    number = known.group if known is not None else about.card.group or max(cards) + 1
    if known is None and number in cards and not cards[number].is_removed:
        raise wrong(f"there is a group {number} already. Start the new one with another --group")
    if number > GROUPS_MAX:
        raise wrong(f"the numbers of groups end at {GROUPS_MAX}. Start the new one with a free --group")
    cards = dict(sorted((cards | {number: replace(about.card, group=number)}).items()))
    planned = ShardMap(maps[0].name, newest_ranges(maps), cards, number)
    if about.map is None and (planned.ranges_of(number) or number == FIRST_GROUP):
        raise wrong(
            f"the cluster has a place for group {number} already. Repeat the `respraft shard create` or "
            "`shard repair` that was interrupted"
        )
    return groups[FIRST_GROUP], planned


async def add(tool: Tool, first: Group, server: Server, planned: ShardMap) -> None:
    """Carry out what `planned_with` has returned. Return when the new group has the users of group 1."""
    if (await tool.describe(server)).map is None:
        assert_whole(planned)
        assert not planned.ranges_of(planned.group), "a group joins without slots"
        await tool.send(server, "CHECK", planned)
        # By the clock, its version exceeds that of a group with this number which a restore has abandoned.
        cards = planned.cards | {planned.group: replace(planned.cards[planned.group], version=tool.unix_ns())}
        await tool.send(first.server, "ADMIT", replace(planned, cards=cards), outcome=REPEAT)
        card = (await ask_group(tool, first, first.map.cards[FIRST_GROUP])).map.cards.get(planned.group)
        if card is None:
            raise Failed(f"group {FIRST_GROUP} has forgotten the new group: was it restored? {REPEAT}")
        cards[planned.group] = card  # With a higher version, it would take its removal for outdated.
        await tool.send(server, "CREATE", replace(planned, cards=cards), outcome=REPEAT)
    end_s = tool.now_s() + PATIENCE_S
    while tool.now_s() < end_s:
        with contextlib.suppress(ServerRefused):  # The new group does not know this user yet.
            maps = [group.map for group in (await all_groups(tool, first)).values()]
            if all(planned.group in each.groups() and each.shared_version for each in maps):
                return
        await tool.sleep(POLL_S)
    raise Failed(
        f"group {planned.group} was added, but not all groups know it yet. See `respraft shard status`"
    )


async def removable(tool: Tool, seed: Group, number: int) -> list[Group]:
    """Return the groups to tell that one is removed, itself first if it answers. Empty: they know it."""
    if number == FIRST_GROUP:
        raise wrong(f"group {FIRST_GROUP} keeps the users and settings, so it stays. It needs no slots")
    others = list((await all_groups(tool, seed, without=number)).values())
    refuse_replaced(others)
    card = newest_cards([group.map for group in others]).get(number)
    if card is None:
        raise wrong(f"there is no group {number}")
    has_left = all(number not in group.map.groups() for group in others)
    if not has_left:
        with contextlib.suppress(ServerFailed):
            others.insert(0, await ask_group(tool, seed, card, PROBE_S))
    check_unneeded([group.map for group in others], number)
    return [] if has_left else others


def check_unneeded(maps: Sequence[ShardMap], number: int) -> None:
    """Raise Failed unless a group may be stopped, and its data deleted. Its own map may be missing."""
    if any(each.group == number for each in newest_ranges(maps)):
        raise wrong(f"group {number} has slots. Run `respraft shard drain` first")
    for known in maps:
        if any(each.group == number for each in known.plan.ranges):
            raise wrong(f"a plan moves slots to group {number}. Run `respraft shard cancel` first")
        # Others may have heard of GIVE. But the target serves nothing until the source sends TAKE.
        if known.move is not None and known.move.phase is Phase.STAGED and known.move.source == number:
            raise wrong(
                f"group {number} has not ended its move to group {known.group}. Let it run until then. If it "
                "is lost, see `respraft shard repair`"
            )


async def remove(tool: Tool, groups: Sequence[Group], number: int) -> None:
    """Tell the groups of `removable`. One may have to learn first who has the slots now."""
    assert number != FIRST_GROUP, "group 1 is never removed"
    # A group that is not told first still takes slots, if it runs.
    async with tool.paused([] if groups[0].map.group == number else groups):
        check_unneeded([(await ask_again(tool, group)).map for group in groups], number)
        for group in groups:
            end_s = tool.now_s() + PATIENCE_S
            while (await ask_again(tool, group)).map.ranges_of(number) and tool.now_s() < end_s:
                await tool.sleep(POLL_S)
            await tool.send(group.server, "LEAVE", number, outcome=REPEAT)
