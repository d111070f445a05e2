"""`respraft shard create`, `enable`, `add`, `remove` and `repair`: which groups a sharded cluster has."""

import contextlib
import re
import time
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from respraft.cli.output import Failed, plural
from respraft.cli.paused_moves import paused
from respraft.cli.shard_groups import (
    PATIENCE_S,
    POLL_S,
    UNCHANGED,
    Group,
    all_groups,
    ask_group,
    contradiction,
    describe,
    newest_cards,
    newest_ranges,
    owners_of,
    refuse_replaced,
    send,
    wrong,
)
from respraft.cli.survey import SILENCE_S, at
from respraft.commands.shards import NO_SEARCH
from respraft.config.schema import GROUPS_MAX
from respraft.config.values import ConfigError
from respraft.keyspace.shard_map import (
    FIRST_GROUP,
    SLOTS,
    VERSIONS_A_LIFE,
    Card,
    Phase,
    Plan,
    ShardMap,
    SlotRange,
    merged,
)
from respraft.net.client import Server, ServerFailed, ServerRefused
from respraft.server.cluster.directory import SILENT_S
from respraft.server.cluster.groups import CALLER_S
from respraft.server.commands.raft_shard import Description

_REPEAT: Final = "Other groups may be changed already: repeat this command"
_RANGE: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")


def parse_slots(text: str) -> list[tuple[int, int]]:
    """Return the first and the last slot of each range in a text such as 0-99,200."""
    found = []
    for part in [] if text == "none" else text.split(","):
        if not (match := _RANGE.fullmatch(part.strip())):
            raise wrong(f"--slots has {part!r}. Write ranges such as 0-99,200")
        first, last = int(match[1]), int(match[2] or match[1])
        if not first <= last < SLOTS:
            raise wrong(f"{first}-{last} is no range of the slots 0 to {SLOTS - 1}")
        found.append((first, last))
    return found


def create(servers: Sequence[Server], slots: Sequence[str] = ()) -> ShardMap:
    """Form a sharded cluster of the groups of these nodes, or complete it. Raises Failed and ServerFailed."""
    if len(servers) > GROUPS_MAX:
        raise ConfigError(f"a cluster can have at most {GROUPS_MAX} groups")
    if slots and len(slots) != len(servers):
        raise ConfigError(f"there are {plural(len(servers), 'group')}, so give --slots as often, or never")
    found = _describe_all(servers)
    numbers = _numbers(servers, found)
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
    for step in ("CHECK", "CREATE"):
        for number, server in sorted(zip(numbers, servers, strict=True), key=lambda pair: -pair[0]):
            send(
                server,
                step,
                replace(planned, group=number),
                outcome=UNCHANGED if step == "CHECK" else _REPEAT,
            )
    return planned


def _describe_all(servers: Sequence[Server]) -> list[Description]:
    found = [describe(server, is_current=True) for server in servers]  # An old map may lack a group.
    seen: dict[int, Server] = {}
    for server, each in zip(servers, found, strict=True):
        other = seen.setdefault(each.card.origin, server)
        if other is not server:
            raise wrong(f"{other.address} and {server.address} are in one group. Name one node of each group")
    return found


def _numbers(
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


def planned_alone(server: Server) -> ShardMap | None:
    """Return the map with which a cluster becomes group 1 of a sharded one. None: it is sharded already."""
    about = describe(server)
    if about.map is not None:
        return None
    _check_databases(about)
    if about.has_indexes:
        raise wrong(NO_SEARCH)
    if about.card.group > FIRST_GROUP:
        raise wrong(f"node.group is {about.card.group} at {server.address}, but this cluster becomes group 1")
    cards = {FIRST_GROUP: replace(about.card, group=FIRST_GROUP)}
    return ShardMap(f"{about.card.origin:016x}", (SlotRange(0, SLOTS - 1, FIRST_GROUP),), cards, FIRST_GROUP)


def half_added(seed: Group, server: Server) -> int:
    """Return the number that an interrupted `add` has given to a group which has no map yet, or 0."""
    about = describe(server)
    cards = () if about.map is not None else ask_group(seed, seed.map.cards[FIRST_GROUP]).map.cards.values()
    return next((card.group for card in cards if card.origin == about.card.origin), 0)


def planned_with(groups: dict[int, Group], server: Server) -> ShardMap:
    """Return the map with which the empty cluster at `server` becomes a group without slots."""
    refuse_replaced(groups.values())
    about, maps = describe(server), [group.map for group in groups.values()]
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
    return ShardMap(maps[0].name, newest_ranges(maps), cards, number)


def add(first: Group, server: Server, planned: ShardMap) -> None:
    """Carry out what `planned_with` has returned. Return when the new group has the users of group 1."""
    if describe(server).map is None:
        send(server, "CHECK", planned)
        send(first.server, "ADMIT", planned, outcome=_REPEAT)
        card = ask_group(first, first.map.cards[FIRST_GROUP]).map.cards.get(planned.group)
        if card is None:
            raise Failed(f"group {FIRST_GROUP} has forgotten the new group: was it restored? {_REPEAT}")
        # By the clock, its version exceeds that of a group with this number which a restore has abandoned.
        cards = planned.cards | {planned.group: replace(card, version=max(card.version, time.time_ns()))}
        send(server, "CREATE", replace(planned, cards=cards), outcome=_REPEAT)
    end_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < end_s:
        with contextlib.suppress(ServerRefused):  # The new group does not know this user yet.
            maps = [group.map for group in all_groups(first).values()]
            if all(planned.group in each.groups() and each.shared_version for each in maps):
                return
        time.sleep(POLL_S)
    raise Failed(
        f"group {planned.group} was added, but not all groups know it yet. See `respraft shard status`"
    )


def removable(seed: Group, number: int) -> list[Group]:
    """Return the groups to tell that one is removed, itself first if it answers. Empty: they know it."""
    if number == FIRST_GROUP:
        raise wrong(f"group {FIRST_GROUP} keeps the users and settings, so it stays. It needs no slots")
    others = list(all_groups(seed, without=number).values())
    refuse_replaced(others)
    card = newest_cards([group.map for group in others]).get(number)
    if card is None:
        raise wrong(f"there is no group {number}")
    has_left = all(number not in group.map.groups() for group in others)
    if not has_left:
        with contextlib.suppress(ServerFailed):
            others.insert(0, ask_group(seed, card, SILENCE_S))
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


def remove(groups: Sequence[Group], number: int) -> None:
    """Tell the groups of `removable`. One may have to learn first who has the slots now."""
    # A group that is not told first still takes slots, if it runs.
    with paused([] if groups[0].map.group == number else groups):
        check_unneeded([ask_group(group, group.about.card).map for group in groups], number)
        for group in groups:
            end_s = time.monotonic() + PATIENCE_S
            while ask_group(group, group.about.card).map.ranges_of(number) and time.monotonic() < end_s:
                time.sleep(POLL_S)
            send(group.server, "LEAVE", number, outcome=_REPEAT)


def settled_groups(servers: Sequence[Server], *, cancels: bool) -> list[Group]:
    """Return the groups for a repair. With `cancels`, drop their plans and wait until none changes slots."""
    found = _describe_all(servers)
    maps = [each.map for each in found if each.map is not None]
    if len({each.name for each in maps}) != 1:
        raise wrong("these groups are not all of one sharded cluster")
    # A backup from before an earlier restore may call a group removed whose number is in use.
    working = newest_cards([each.map for each in found if each.map is not None and not each.is_replaced])
    wanted = sorted({c.group for c in (*newest_cards(maps).values(), *working.values()) if not c.is_removed})
    numbers, groups = _numbers(servers, found, wanted), []
    if sorted(numbers) != wanted:
        raise wrong(f"name one node of each of the groups {', '.join(map(str, wanted))}")
    login = next(server for server, each in zip(servers, found, strict=True) if each.map is not None)
    for server, number, each in zip(servers, numbers, found, strict=True):
        for old in {known.cards[number] for known in maps if number in known.cards}:
            if old.origin != each.card.origin:
                _refuse_if_running(login if each.map is None else server, old)
        if each.map is None:  # It is like a restored group. Its keys, if any, are older than all others.
            _check_replaces(server, number, each)
            ranges = (SlotRange(0, SLOTS - 1, number, epoch=-1),) if each.keys else ()
            about = replace(each, card=replace(each.card, group=number), is_replaced=True)
            groups.append(Group(server, about, ShardMap(maps[0].name, ranges, {}, number)))
        else:
            groups.append(Group(server, each, each.map))
    if all(group.about.is_replaced for group in groups):
        _refuse_if_asked(servers)
    is_needed = any(group.about.is_replaced for group in groups)
    if not is_needed and (text := contradiction([ask_group(group, group.about.card) for group in groups])):
        raise wrong(text)
    if not (cancels and is_needed):
        return groups
    for group in groups:
        if group.about.map is not None:
            send(group.server, "PLAN", Plan(), outcome=_REPEAT)
    end_s = time.monotonic() + 4 * PATIENCE_S
    while time.monotonic() < end_s:
        groups = [
            group if group.about.map is None else ask_group(group, group.about.card) for group in groups
        ]
        if not any(_still_changes(group, groups) for group in groups):
            return groups
        time.sleep(POLL_S)
    raise Failed("a move does not end. See `respraft shard status`, and repeat this command")


def _check_replaces(server: Server, number: int, about: Description) -> None:
    """Refuse a cluster without a map that has keys, unless it is meant as group 1. A repair deletes some."""
    if about.keys and not (number == FIRST_GROUP and about.needs_map):
        raise wrong(
            f"the cluster at {server.address} has keys, and is not sharded. A new group must be empty. If it "
            f"is a backup of group {FIRST_GROUP} from before `shard enable`, restart its nodes with "
            "node.sharded = true"
        )
    _check_databases(about)


def _check_databases(about: Description) -> None:
    if others := [str(number) for number in about.databases if number]:
        raise wrong(f"database {', '.join(others)} has keys, and a sharded cluster has only database 0")


def _still_changes(group: Group, groups: Sequence[Group]) -> bool:
    move, working = group.map.move, [each.about.card.origin for each in groups if not each.about.is_replaced]
    if move is None or move.phase in (Phase.UNPACKING, Phase.PURGING):
        return move is not None or group.map.unindexed is not None
    return all(origin in working for origin in move.origins)


def repaired(groups: Sequence[Group]) -> tuple[ShardMap, list[SlotRange]]:
    """Return a map in which each slot belongs to the group with its newest keys, and the slots without
    any."""
    maps = [group.map for group in groups]
    claims = [each for known in maps for each in known.ranges if each.group == known.group]
    for known in maps:  # The source has its keys until the target confirms that it has taken them.
        if known.move is not None and known.move.phase is Phase.GIVEN:
            claims.append(SlotRange(known.move.first, known.move.last, known.group, known.move.epoch - 1))
    # A backup from before an earlier restore may have higher epochs than the group that serves a slot now.
    working = [group.map for group in groups if not group.about.is_replaced]
    served = owners_of(each for known in working for each in known.ranges if each.group == known.group)
    owners = [live or claim for live, claim in zip(served, owners_of(claims), strict=True)]
    named = newest_ranges(maps)
    # By the clock, it also exceeds the epochs and versions of the history that a restore abandons.
    epoch = max(time.time_ns(), max([each.epoch for each in named]) + VERSIONS_A_LIFE)
    cards = newest_cards(maps)
    ranges, lost = [], []
    for each in named:
        for slot in range(each.first, each.last + 1):
            owner, fallback = owners[slot], FIRST_GROUP if cards[each.group].is_removed else each.group
            ranges.append(SlotRange(slot, slot, fallback if owner is None else owner.group, epoch))
            lost += ranges[-1:] * (owner is None)
    for group in groups:
        old = cards[group.map.group]
        cards[old.group] = replace(group.about.card, version=max(epoch, old.version + VERSIONS_A_LIFE))
    bases = ((0, _revision_bound(groups)),)
    return ShardMap(maps[0].name, tuple(merged(ranges)), cards, bases=bases), merged(lost)


def _revision_bound(groups: Sequence[Group]) -> int:
    """Return a revision, without its place, above the fencing tokens of the groups that were lost.

    After its backup, such a group may have taken over the revisions of any other one. It has then written
    fewer entries than the gap with which the restored log begins (`backup/new_cluster.py`).
    """
    gap = max([group.about.applied_index for group in groups if group.about.is_replaced], default=0)
    return gap + max([group.about.applied_index + group.map.base() for group in groups])


def repair(groups: Sequence[Group], settled: ShardMap) -> None:
    """Give all groups a map. Restored ones come last, because they serve from then on."""
    for group in groups:
        if group.about.map is None:
            send(group.server, "CHECK", replace(settled, group=group.map.group))
    # The newest users and settings get the epoch as their version, so that no older backup replaces them.
    newest = min(groups, key=lambda group: group.map.group)
    if newest.about.is_replaced:
        newest = max([newest, *groups], key=lambda group: group.map.shared_version)
    for group in sorted(groups, key=lambda group: group.about.is_replaced):
        version = settled.ranges[0].epoch if group is newest else 0
        own = replace(settled, group=group.map.group, shared_version=version)
        if group.about.map is None:
            send(group.server, "CREATE", own, outcome=_REPEAT)
        else:
            send(group.server, "REPAIR", own, group.map.cards[own.group].version, outcome=_REPEAT)


def _refuse_if_asked(servers: Sequence[Server]) -> None:
    """No backup knows a group that has come or moved since. But it keeps asking; restored ones do not."""
    time.sleep(SILENT_S)
    if others := {group for server in servers for group in describe(server).callers}:
        raise wrong(
            f"group {min(others)} runs, and may serve slots that these groups have given away since their "
            f"backup. Name a node of it, in place of any restored group {min(others)}. Or stop it for good, "
            f"and wait {CALLER_S:g} s"
        )


def _refuse_if_running(login: Server, old: Card) -> None:
    for node in old.nodes:
        with contextlib.suppress(ServerFailed):
            about = describe(at(login, node.client), SILENCE_S)
            if about.card.origin == old.origin and not about.is_replaced:
                raise wrong(f"a node of the old group {old.group} still runs at {node.client}. Stop it")
