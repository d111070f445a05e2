"""`shard repair`: put restored, recovered or empty groups in the place of lost ones.

1. `named_groups` reads all groups, and refuses if one is missing or an old one still runs.
2. `at_rest` drops the plans, and waits until no slot can change its owner.
3. `repaired` chooses the owners, and so whose keys are deleted.
4. `settle` gives each group that map. A group refuses it if its card has changed since step 2.

Restored groups can also form a *separate* cluster, beside their original. It gets another name, and a group
takes no request for another name. Until then, a restored group sends none.
"""

import contextlib
from collections import Counter
from collections.abc import Callable, Sequence
from hashlib import sha256
from typing import Final, NamedTuple

from msgspec.structs import replace

from respraft.exit_codes import Failed
from respraft.keyspace.revision_clock import LAST_PLACE, PLACE_BITS
from respraft.keyspace.shard_map import (
    FIRST_GROUP,
    NO_ORIGIN,
    SLOTS,
    VERSIONS_A_LIFE,
    Card,
    Phase,
    Plan,
    ShardMap,
    SlotRange,
    merged,
)
from respraft.logs import plural
from respraft.net.client import Server, ServerFailed
from respraft.sharding import addresses
from respraft.sharding.description import CALLER_S, Description
from respraft.sharding.directory import SILENT_S
from respraft.sharding.membership import check_databases, describe_all, numbers_of
from respraft.sharding.owners import assert_whole, newest_cards, newest_ranges, own_ranges, owners_of, spans
from respraft.sharding.tool import PATIENCE_S, POLL_S, PROBE_S, REPEAT, Group, Tool, ask_again, wrong

_BEFORE_SHARDING: Final = -1
"""The epoch of the keys in a backup from before `shard enable`."""


class Repair(NamedTuple):
    """What a repair does."""

    map: ShardMap
    lost: list[SlotRange]
    """The slots whose keys no group has."""
    replaced: list[int]
    """The groups that take the place of lost ones. Without any, no slot changes its owner."""
    readdressed: list[int]
    """The working groups of which another one has old addresses."""
    is_separate: bool = False
    may_be_copy: bool = False
    """All groups were restored at other addresses, and replace an original that may only be out of reach."""


async def repair(
    tool: Tool,
    servers: Sequence[Server],
    show: Callable[[Repair], None],
    *,
    is_dry: bool = False,
    is_separate: bool = False,
    confirm: Callable[[str], None] = lambda _loss: None,
) -> Repair:
    """Repair the cluster of these nodes. `show` is called before a slot changes its owner.

    `confirm` is told what the repair gives up before anything changes, and again if the end of a move adds
    to the empty slots. Both functions may raise.
    """
    groups, name = await named_groups(tool, servers, is_separate=is_separate)
    replaced = sorted(group.map.group for group in groups if group.about.is_replaced)
    readdressed = sorted({other.map.group for _, other in addresses.outdated(groups)})
    may_be_copy = not name and _are_restored_elsewhere(groups)
    if not replaced and (text := await contradiction(tool, groups)):
        raise wrong(text)
    confirmed = repaired(groups, tool.unix_ns())[1] if replaced and not is_dry else []
    if not is_dry and (loss := _loss(groups, confirmed)):
        confirm(loss)
    if not is_dry:
        groups = await (at_rest if replaced else addresses.spread)(tool, groups)
    settled, lost = repaired(groups, tool.unix_ns()) if replaced else (groups[0].map, [])
    if not is_dry and _slots_in(lost) - _slots_in(confirmed):
        confirm(_loss(groups, lost))
    settled = replace(settled, name=name or settled.name)
    planned = Repair(settled, lost, replaced, readdressed, bool(name), may_be_copy)
    show(planned)
    if replaced and not is_dry:
        await settle(tool, groups, settled)
    return planned


def _loss(groups: Sequence[Group], lost: Sequence[SlotRange]) -> str:
    """Return what a repair gives up, as a sentence without its full stop, or ""."""
    parts = []
    if slots := ", ".join(f"{each.first}-{each.last}" for each in lost):
        parts.append(f"slots {slots} will be empty, although another backup may have their keys")
    cards = [group.map.cards[group.map.group] for group in groups if group.about.map is not None]
    if set_back := ", ".join(str(card.group) for card in cards if card.origin == NO_ORIGIN):
        parts.append(f"the later writes of group {set_back} will be lost, although newer disks may have them")
    return ", and ".join(parts)


def _slots_in(ranges: Sequence[SlotRange]) -> set[int]:
    return {slot for each in ranges for slot in range(each.first, each.last + 1)}


async def named_groups(
    tool: Tool, servers: Sequence[Server], *, is_separate: bool
) -> tuple[list[Group], str]:
    """Return the groups of these nodes, and their new name if they become a separate cluster.

    Raises:
        Failed: They cannot be the whole cluster.
    """
    found = await describe_all(tool, servers)
    maps = [each.map for each in found if each.map is not None]
    name, names = _separate_name(found), {each.name for each in maps}
    if is_separate and not name:
        raise wrong("--separate needs a restored copy of each group, and no group that serves")
    is_separate |= name in names and len(names) == 2  # That repair was interrupted.
    if len(names - {name}) > 1 or not names:
        raise wrong("these groups are not all of one sharded cluster")
    wanted = _wanted(found)
    numbers, groups = numbers_of(servers, found, wanted), []
    if sorted(numbers) != wanted:
        raise wrong(f"name one node of each of the groups {', '.join(map(str, wanted))}")
    login = next(server for server, each in zip(servers, found, strict=True) if each.map is not None)
    running: dict[int, str] = {}
    for server, number, each in zip(servers, numbers, found, strict=True):
        for old in {known.cards[number] for known in maps if number in known.cards}:
            if old.origin != each.card.origin and not is_separate:
                running |= await _running(tool, login if each.map is None else server, old)
        if each.map is None:  # It is like a restored group. Its keys, if any, are older than all others.
            _check_replaces(server, number, each)
            ranges = (SlotRange(0, SLOTS - 1, number, _BEFORE_SHARDING),) if each.keys else ()
            about = replace(each, card=replace(each.card, group=number), is_replaced=True)
            groups.append(Group(server, about, ShardMap(maps[0].name, ranges, {}, number)))
        else:
            groups.append(Group(server, each, each.map))
    if is_separate or (name and len(running) == len(groups)):
        return groups, name
    for number, address in running.items():
        other_way = ", or add --separate for a copy beside it" if name else ""
        raise wrong(f"a node of the old group {number} still runs at {address}. Stop it{other_way}")
    if all(group.about.is_replaced for group in groups):
        await _refuse_if_asked(tool, servers)
    return groups, ""


def _separate_name(found: Sequence[Description]) -> str:
    """Return the name of these groups as a separate cluster, the same each time. "": they cannot be one."""
    name = sha256(repr(sorted(each.card.origin for each in found)).encode()).hexdigest()[:32]
    for each in found:
        if each.map is None:
            return ""
        is_restored = each.map.cards[each.map.group].origin not in (each.card.origin, NO_ORIGIN)
        if not is_restored and each.map.name != name:
            return ""
    return name


def _are_restored_elsewhere(groups: Sequence[Group]) -> bool:
    old = {node.peer for group in groups for card in group.map.cards.values() for node in card.nodes}
    new = {node.peer for group in groups for node in group.about.card.nodes}
    return bool(_separate_name([group.about for group in groups])) and old.isdisjoint(new)


def _wanted(found: Sequence[Description]) -> list[int]:
    """Return the numbers of all groups, as far as these know them."""
    newest = newest_cards([each.map for each in found if each.map is not None])
    # A backup from before an earlier restore may call a group removed whose number is in use.
    working = newest_cards([each.map for each in found if each.map is not None and not each.is_replaced])
    return sorted({card.group for card in (*newest.values(), *working.values()) if not card.is_removed})


async def at_rest(tool: Tool, groups: Sequence[Group]) -> list[Group]:
    """Drop the plans of the groups. Return the groups when none changes its slots any more."""
    for group in groups:
        if group.about.map is not None:
            await tool.send(group.server, "PLAN", Plan(), outcome=REPEAT)
    end_s, reached = tool.now_s() + 4 * PATIENCE_S, list[object]()
    while tool.now_s() < end_s:
        groups = [group if group.about.map is None else await ask_again(tool, group) for group in groups]
        if not set(_wanted([group.about for group in groups])) <= {group.map.group for group in groups}:
            raise Failed("a group was added meanwhile. Repeat this command, and name it too")
        if not any(_still_changes(group, groups) for group in groups):
            return groups
        before, reached = reached, [_progress(group) for group in groups]
        if reached != before:
            end_s = tool.now_s() + 4 * PATIENCE_S
        await addresses.tell(tool, groups)  # A move ends only if its groups reach each other.
        await tool.sleep(POLL_S)
    raise Failed("a move does not end. See `respraft shard status`, and repeat this command")


def _check_replaces(server: Server, number: int, about: Description) -> None:
    """Refuse a cluster without a map that has keys, unless it is meant as group 1. A repair deletes some."""
    if about.keys and not (number == FIRST_GROUP and about.needs_map):
        raise wrong(
            f"the cluster at {server.address} has keys, and is not sharded. A new group must be empty. If it "
            f"is a backup of group {FIRST_GROUP} from before `shard enable`, restart its nodes with "
            "node.sharded = true"
        )
    check_databases(about)


def _progress(group: Group) -> object:
    """Return what changes while a group builds its slot index, moves slots or purges keys."""
    move = group.map.move
    return group.map.unindexed, move, move is not None and move.phase is Phase.PURGING and group.about.keys


def _still_changes(group: Group, groups: Sequence[Group]) -> bool:
    move, working = group.map.move, [each.about.card.origin for each in groups if not each.about.is_replaced]
    if move is None or move.phase in (Phase.UNPACKING, Phase.PURGING):
        return move is not None or group.map.unindexed is not None
    return all(origin in working for origin in move.origins)


def repaired(groups: Sequence[Group], unix_ns: int) -> tuple[ShardMap, list[SlotRange]]:
    """Return a map that gives each slot to the group with its newest keys, and the slots without keys."""
    maps = [group.map for group in groups]
    claims = [each for known in maps for each in own_ranges(known)]
    claims += [each for known in maps for each in _unconfirmed(known)]
    # A backup from before an earlier restore may have higher epochs than the group that serves a slot now.
    served = owners_of(
        each for group in groups if not group.about.is_replaced for each in own_ranges(group.map)
    )
    named, cards = newest_ranges(maps), newest_cards(maps)
    claimed, last_known = owners_of(claims), owners_of(named)
    # By the clock, it also exceeds the epochs and versions of the history that a restore abandons.
    epoch = max(unix_ns, max([each.epoch for each in named]) + VERSIONS_A_LIFE)
    ranges, lost = [], []
    for first, last in spans([*named, *claims]):
        if owner := served[first] or claimed[first]:
            ranges.append(SlotRange(first, last, owner.group, epoch))
        else:
            former = last_known[first]
            assert former is not None, "some group has a map"
            heir = FIRST_GROUP if cards[former.group].is_removed else former.group
            ranges.append(SlotRange(first, last, heir, epoch))
            lost.append(ranges[-1])
    for group in groups:
        old = cards[group.map.group]
        cards[old.group] = replace(group.about.card, version=max(epoch, old.version + VERSIONS_A_LIFE))
    bound = _revision_bound(groups)
    bases = ((0, bound >> PLACE_BITS),)
    settled = ShardMap(maps[0].name, tuple(merged(ranges)), cards, bases=bases, revision_bound=bound)
    _assert_follows(groups, settled)
    return settled, merged(lost)


def _unconfirmed(known: ShardMap) -> list[SlotRange]:
    """Return the range that a group has given away, as it was before. It has the keys until TAKE."""
    move = known.move
    if move is None or move.phase is not Phase.GIVEN:
        return []
    return [SlotRange(move.first, move.last, known.group, move.epoch - 1)]


def _assert_follows(groups: Sequence[Group], settled: ShardMap) -> None:
    assert_whole(settled)
    assert set(settled.groups()) == {group.map.group for group in groups}, "a repair tells every group"
    epoch = min([each.epoch for each in settled.ranges])
    working = {group.map.group: group.map for group in groups if not group.about.is_replaced}
    for group in groups:
        number = group.map.group
        assert all(each.epoch < epoch for each in group.map.ranges), "epochs rise"
        assert all(card.version <= settled.cards[n].version for n, card in group.map.cards.items()), (
            "versions do not fall"
        )
        assert settled.cards[number].origin == group.about.card.origin, "the map names these groups"
    for old in [each for known in working.values() for each in own_ranges(known)]:
        for new in settled.overlapping(old.first, old.last):
            first, last = max(old.first, new.first), min(old.last, new.last)
            assert new.group in working and working[new.group].owns(first, last), (
                "a slot that is served stays with a group that serves it"
            )


def _revision_bound(groups: Sequence[Group]) -> int:
    """Return a revision above the fencing tokens of the groups that were lost.

    After its backup, such a group may have taken over the revisions of any other one. From feature level 5,
    it has stayed below the ceiling of that one. At a lower level, it has written fewer entries than the gap
    with which the restored log begins (`backup/new_cluster.py`).
    """
    highest = gap = 0
    for group in groups:
        index = group.about.applied_index
        by_index = index + group.map.base() << PLACE_BITS | LAST_PLACE, index
        ceiling, entries = group.about.revisions or by_index
        highest, gap = max(highest, ceiling), max(gap, entries if group.about.is_replaced else 0)
    return highest + (gap << PLACE_BITS)


async def settle(tool: Tool, groups: Sequence[Group], settled: ShardMap) -> None:
    """Give all groups a map. Restored ones come last, because they serve from then on."""
    assert not any(_still_changes(group, groups) for group in groups), "no move can end during a repair"
    for group in groups:
        if group.about.map is None:
            await tool.send(group.server, "CHECK", replace(settled, group=group.map.group))
    # The newest users and settings get the epoch as their version, so that no older backup replaces them.
    newest = with_newest_users(groups)
    for group in sorted(groups, key=lambda group: group.about.is_replaced):
        version = settled.ranges[0].epoch if group is newest else 0
        own = replace(settled, group=group.map.group, shared_version=version)
        if group.about.map is None:
            await tool.send(group.server, "CREATE", own, outcome=REPEAT)
        else:
            await tool.send(group.server, "REPAIR", own, group.map.cards[own.group].version, outcome=REPEAT)


def with_newest_users(groups: Sequence[Group]) -> Group:
    """Return the group whose users and settings all groups get."""
    first = min(groups, key=lambda group: group.map.group)
    # An interrupted repair may have made an empty group 1 work, before it has got the users.
    if first.map.shared_version and not first.about.is_replaced:
        return first
    return max(
        [first, *groups],
        key=lambda group: (group.map.shared_version, bool(group.about.shared), group.about.map is not None),
    )


async def _refuse_if_asked(tool: Tool, servers: Sequence[Server]) -> None:
    """No backup knows a group that has come or moved since. But it keeps asking; restored ones do not."""
    await tool.sleep(SILENT_S)
    if others := {group for server in servers for group in (await tool.describe(server)).callers}:
        raise wrong(
            f"group {min(others)} runs, and may serve slots that these groups have given away since their "
            f"backup. Name a node of it, in place of any restored group {min(others)}. Or stop it for good, "
            f"and wait {CALLER_S:g} s"
        )


async def _running(tool: Tool, login: Server, old: Card) -> dict[int, str]:
    """Return the number of an old group with the address of a node, if one still serves."""
    for node in old.nodes:
        with contextlib.suppress(ServerFailed):
            about = await tool.describe(tool.node_at(login, node.client), PROBE_S)
            if about.card.origin == old.origin and not about.is_replaced:
                return {old.group: node.client}
    return {}


async def contradiction(tool: Tool, groups: Sequence[Group]) -> str:
    """Return which slots have two owners or none, or "". A group has then gone back to an older state.

    Groups are not read at one moment. So it counts only if a second look finds them unchanged.
    """
    claims = [_claims(group.map) for group in groups]
    served = Counter(slot for own, _ in claims for each in own for slot in range(each.first, each.last + 1))
    given = {slot for _, sent in claims for each in sent for slot in range(each.first, each.last + 1)}
    twice = [slot for slot in range(SLOTS) if served[slot] > 1]
    slots = twice or [slot for slot in range(SLOTS) if not served[slot] and slot not in given]
    if not slots or claims != [_claims((await ask_again(tool, group)).map) for group in groups]:
        return ""
    return (
        f"{'Several groups serve' if twice else 'No group serves'} {plural(len(slots), 'slot')}, the first "
        f"of which is {slots[0]}. A group runs on an old copy of its data. Save it with `respraft backup "
        "--one-group`, stop it, restore that file, and run `respraft shard repair`"
    )


def _claims(own: ShardMap) -> tuple[list[SlotRange], list[SlotRange]]:
    return own_ranges(own), _unconfirmed(own)
