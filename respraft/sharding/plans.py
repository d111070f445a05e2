"""`shard move`, `rebalance`, `drain` and `cancel`: make a plan, store it in the groups, and watch it.

The leaders carry it out (`mover.py`), so it goes on when the tool ends.
"""

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias

from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Plan, SlotRange
from respraft.logs import plural
from respraft.net.client import ServerFailed
from respraft.sharding.mover import ROWS_A_MS
from respraft.sharding.owners import newest_ranges
from respraft.sharding.tool import (
    POLL_S,
    Group,
    Tool,
    all_groups,
    ask_again,
    ask_group,
    patiently,
    refuse_replaced,
    wrong,
)

STUCK_S: Final = 60.0
"""After so long without progress, and with a known reason, the program ends."""

ROUNDS_MAX: Final = 8
"""So often a plan is made anew, with other slots in place of those that were too large."""

PAUSE_MS_MIN: Final = 500
USUAL_SLOTS: Final = 4
"""By default a slot stays if it takes longer than this time, and than so many average slots."""

GOES_ON: Final = "The stored plan goes on. Repeat this command to watch it, or run `respraft shard cancel`"

_RANGE: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")

Planner: TypeAlias = Callable[[Sequence[int], Sequence[int], Collection[int]], dict[int, int]]
"""Takes the group of each slot, all groups, and slots that must stay. Returns the target of some slots."""


class PlannedMove(NamedTuple):
    """A line of a plan. These are also the fields of `--json`."""

    first: int
    last: int
    source: int
    target: int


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


def to_group(slots: Collection[int], target: int) -> Planner:
    """Return the planner of `shard move`."""

    def plan(owners: Sequence[int], groups: Sequence[int], fixed: Collection[int]) -> dict[int, int]:
        _check_group(target, groups)
        return {slot: target for slot in slots if owners[slot] != target and slot not in fixed}

    return plan


def balanced(owners: Sequence[int], groups: Sequence[int], fixed: Collection[int]) -> dict[int, int]:
    """Plan `shard rebalance`. A group gives its last slots away, so that ranges stay few."""
    counts = {group: owners.count(group) for group in groups}
    by_size = sorted(groups, key=lambda group: -counts[group])
    shares = {group: SLOTS // len(groups) + (at < SLOTS % len(groups)) for at, group in enumerate(by_size)}
    surplus: list[int] = []
    for group in groups:
        own = [slot for slot in range(SLOTS) if owners[slot] == group and slot not in fixed]
        surplus += own[max(0, len(own) - max(0, counts[group] - shares[group])) :]
    return _spread(
        sorted(surplus), {group: counts[group] for group in groups if counts[group] < shares[group]}
    )


def drained(source: int) -> Planner:
    """Return the planner of `shard drain`."""

    def plan(owners: Sequence[int], groups: Sequence[int], fixed: Collection[int]) -> dict[int, int]:
        _check_group(source, groups)
        if len(groups) == 1:
            raise wrong("there is no other group. See `respraft shard add`")
        slots = [slot for slot in range(SLOTS) if owners[slot] == source and slot not in fixed]
        return _spread(slots, {group: owners.count(group) for group in groups if group != source})

    return plan


def _spread(slots: list[int], counts: Mapping[int, int]) -> dict[int, int]:
    """Give slots to the groups that have the fewest. Each gets neighbours."""
    gains = dict.fromkeys(counts, 0)
    for _ in slots:
        gains[min(counts, key=lambda group: counts[group] + gains[group])] += 1
    return dict(zip(slots, [group for group, gain in gains.items() for _ in range(gain)], strict=True))


def _check_group(group: int, groups: Sequence[int]) -> None:
    if group not in groups:
        raise wrong(f"there is no group {group}. The groups are {', '.join(map(str, groups))}")


def moves_of(groups: Mapping[int, Group], planner: Planner, fixed: Collection[int] = ()) -> list[PlannedMove]:
    """Return what a planner wants to do with the present slots."""
    ranges = newest_ranges([group.map for group in groups.values()])
    owners = [each.group for each in ranges for _ in range(each.first, each.last + 1)]
    assert len(owners) == SLOTS, "each slot has one owner"
    moves: list[PlannedMove] = []
    for slot, target in sorted(planner(owners, list(groups), fixed).items()):
        source, first = owners[slot], slot
        assert target in groups and target != source, "a slot goes to another group of the cluster"
        if moves and (moves[-1].last + 1, moves[-1].source, moves[-1].target) == (slot, source, target):
            first = moves.pop().first
        moves.append(PlannedMove(first, slot, source, target))
    return moves


def default_pause_ms(weight: int) -> int:
    """Return the default of --max-pause, for the sum of `Description.weight` of all groups."""
    return max(PAUSE_MS_MIN, USUAL_SLOTS * weight // SLOTS // ROWS_A_MS)


async def carry_out(
    tool: Tool,
    seed: Group,
    planner: Planner,
    pause_ms_max: int | None,
    show: Callable[[list[PlannedMove]], None],
) -> tuple[list[PlannedMove], list[int]]:
    """Move slots until the planner is content. Return all plans, and the slots that were too large."""
    done: list[PlannedMove] = []
    skipped: set[int] = set()
    groups = await all_groups(tool, seed)
    moves_of(groups, planner)  # Its errors come before a wait.
    if pause_ms_max is None:
        pause_ms_max = default_pause_ms(sum([group.about.weight for group in groups.values()]))
    refuse_replaced(groups.values())
    groups = await watch(tool, groups, "Finishing an earlier plan")
    for _ in range(ROUNDS_MAX):
        refuse_replaced(groups.values())  # Its repair ends the wait, and would cut a new move in two.
        moves = moves_of(groups, planner, skipped)
        if not moves:
            break
        show(moves)
        done += moves
        sources = sorted({move.source for move in moves})
        for source in sources:
            ranges = tuple(SlotRange(m.first, m.last, m.target) for m in moves if m.source == source)
            await _store(tool, groups[source], Plan(ranges, pause_ms_max))
        groups = await watch(tool, await _again(tool, groups), "Moving slots")
        if not groups.keys() >= set(sources):  # It was drained, and somebody has removed it.
            break
        left_out = {slot for source in sources for slot in groups[source].map.plan.skipped} - skipped
        if not left_out:
            if moves_of(groups, planner, skipped):
                raise Failed("the plan was cancelled or replaced before its end")
            break
        skipped |= left_out
    return done, sorted(skipped)


async def _store(tool: Tool, source: Group, plan: Plan) -> None:
    """Give a group its plan, through any of its nodes. A try without an answer may have arrived."""

    async def attempt() -> None:
        now = await ask_again(tool, source)
        if not now.map.plan.ranges and all(now.map.owns(each.first, each.last) for each in plan.ranges):
            await tool.send(now.server, "PLAN", plan, outcome="Repeat this command")

    await patiently(tool, attempt)


async def watch(tool: Tool, groups: dict[int, Group], title: str) -> dict[int, Group]:
    """Wait until all groups are idle, and return them. Raises Failed."""
    left, changed_s = _slots_left(groups), tool.now_s()
    if all(group.is_idle for group in groups.values()):
        return groups
    try:
        with tool.progress(title, left) as advance:
            while not all(group.is_idle for group in groups.values()):
                await tool.sleep(POLL_S)
                groups = await _again(tool, groups)
                before, left = left, _slots_left(groups)
                advance(before - left)
                reasons = [group.map.plan.obstacle for group in groups.values() if not group.is_idle]
                if left != before or not any(reasons):
                    changed_s = tool.now_s()
                elif tool.now_s() - changed_s > STUCK_S:
                    raise Failed(f"{plural(left, 'slot')} cannot move: {max(reasons)}. {GOES_ON}")
    except KeyboardInterrupt:
        raise Failed(f"stopped. {GOES_ON}") from None
    except ServerFailed as error:
        raise Failed(f"{error}. {GOES_ON}") from error
    return groups


async def cancel(tool: Tool, seed: Group) -> int:
    """Drop the plans of all groups that answer. Return how many slots they had."""
    groups: dict[int, Group] = {}
    failures = []
    for number in seed.map.groups():
        try:
            groups[number] = await ask_group(tool, seed, seed.map.cards[number])
            await tool.send(groups[number].server, "PLAN", Plan(), outcome="Repeat this command")
        except ServerFailed as error:
            failures.append(f"group {number} does not answer: {error}")
    if failures:
        raise Failed(f"{'; '.join(failures)}. The plans of the other groups were cancelled")
    return _slots_left(groups)


async def _again(tool: Tool, groups: Mapping[int, Group]) -> dict[int, Group]:
    return await all_groups(tool, groups[FIRST_GROUP])


def _slots_left(groups: Mapping[int, Group]) -> int:
    return sum([group.map.plan.count_slots() for group in groups.values()])
