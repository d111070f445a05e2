"""Tell groups each other's new addresses.

A group that has new addresses tells the others itself (`directory.py`). If these have new ones too, nobody
reaches anybody. Then `shard repair` carries the same message, with RAFT.SHARD MEET.
"""

from collections.abc import Sequence

from respraft.engine.catalog.definition import Args
from respraft.exit_codes import Failed
from respraft.keyspace.shard_map import Card, ShardMap
from respraft.resp.errors import ReplyError
from respraft.sharding.directory import learn_command
from respraft.sharding.tool import PATIENCE_S, POLL_S, Group, Tool, ask_again


def meet_command(present: ShardMap | None, other: ShardMap) -> Args:
    """Return the command with which a group learns the card of the group that has the map `other`."""
    if present is None or not _knows(present, other):
        raise ReplyError("ERR", "this is not the map of another group of this cluster")
    return learn_command([other.cards[other.group]], other.ranges)


def _knows(present: ShardMap, other: ShardMap) -> bool:
    return (
        present.name == other.name
        and present.group != other.group
        and other.group in present.groups()
        and present.cards[other.group].origin == other.cards[other.group].origin
    )


def outdated(groups: Sequence[Group]) -> list[tuple[Group, Group]]:
    """Return the pairs of working groups in which the first has old addresses of the second."""
    working = [group for group in groups if not group.about.is_replaced]
    return [
        (group, other)
        for group in working
        for other in working
        if _knows(group.map, other.map)
        and _addresses(group.map.cards[other.map.group]) != _addresses(other.about.card)
    ]


def _addresses(card: Card) -> set[tuple[str, str]]:
    return {(node.client, node.peer) for node in card.nodes}


async def tell(tool: Tool, groups: Sequence[Group]) -> str:
    """Send each group the cards that it lacks, once. Return the last failure, or ""."""
    failure = ""
    for group, other in outdated(groups):
        try:
            await tool.send(group.server, "MEET", other.map, outcome="Repeat this command")
        except Failed as error:  # One direction suffices: a group that is reached learns the sender's card.
            failure = str(error)
    return failure


async def spread(tool: Tool, groups: Sequence[Group]) -> list[Group]:
    """Return the groups when each has the present addresses of all others. Raises Failed."""
    end_s = tool.now_s() + PATIENCE_S
    while pairs := outdated(groups):
        failure = await tell(tool, groups)
        if tool.now_s() > end_s:
            group, other = pairs[0]
            raise Failed(
                f"group {group.map.group} keeps old addresses of group {other.map.group}. "
                f"{failure or 'See `respraft shard status`'}"
            )
        await tool.sleep(POLL_S)
        groups = [await ask_again(tool, group) for group in groups]
    return list(groups)
