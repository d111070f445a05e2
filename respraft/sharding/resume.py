"""`shard resume`: let restarted groups serve without the answer of groups that are down."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial

from respraft.commands.shards import Versions
from respraft.keyspace.shard_map import Card
from respraft.net.client import ServerFailed, ServerRefused
from respraft.sharding.ownership import lacks_repair, may_take, verdict
from respraft.sharding.tool import PROBE_S, REPEAT, Group, Tool, ask_again, ask_group, patiently, wrong


async def waiting(tool: Tool, seed: Group, without: Collection[int]) -> list[Group]:
    """Return the groups that answer, and wait for one of `without`.

    Raises:
        Failed: One of `without` runs after all, and knows that a waiting group is outdated.
        ServerFailed: The group of `seed` has no leader.
    """

    async def ask(card: Card) -> Group | None:
        try:
            return await ask_group(tool, seed, card, PROBE_S)
        except ServerRefused:
            raise
        except ServerFailed:
            return None

    seed = await patiently(tool, partial(ask_again, tool, seed))
    known = seed.map
    if unknown := [number for number in without if number not in (*known.groups(), *seed.about.awaited)]:
        raise wrong(f"there is no group {unknown[0]}")
    if known.group in without:
        raise wrong(f"{seed.server.address} is in group {known.group}. Name a node of a group that waits")
    cards = [known.cards[number] for number in known.groups() if number != known.group]
    others = [*filter(None, await tool.gather([partial(ask, card) for card in cards]))] if cards else []
    running = [group for group in others if group.map.group in without and not group.about.is_replaced]
    found = []
    for group in [seed, *[group for group in others if group.map.group not in without]]:
        with suppress(ServerFailed):
            group = await ask_again(tool, group)  # noqa: PLW2901  # `verdict` needs the later map.
            if not set(without).isdisjoint(group.about.awaited):
                _refuse_outdated(group, running)
                found.append(group)
    return found


def _refuse_outdated(group: Group, running: Sequence[Group]) -> None:
    own = Versions.of(group.map)
    for other in running:
        theirs = Versions.of(other.map)
        if (
            verdict(group.map.cards[own.group], own, theirs)
            or may_take(group.map, theirs)
            or lacks_repair(own, theirs)
        ):
            raise wrong(
                f"group {theirs.group} runs at {other.server.address}, and may own slots of group "
                f"{own.group}. Let the two reach each other at their peer addresses"
            )


async def resume(tool: Tool, groups: Sequence[Group], without: Collection[int]) -> list[Group]:
    """Tell the groups of `waiting`. Return their new state: they may wait for further groups."""
    for group in groups:
        await tool.send(group.server, "RESUME", *without, outcome=REPEAT)
    return [await ask_again(tool, group) for group in groups]
