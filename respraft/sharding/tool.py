"""The host of the procedures, and how they read the groups through it.

`cli/shard/groups.py` is the real host. The simulator has another one.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial
from typing import Final, NamedTuple, Protocol

from respraft.exit_codes import EXIT_WRONG, Failed
from respraft.keyspace.shard_map import FIRST_GROUP, Card, ShardMap
from respraft.net.client import Server, ServerFailed, ServerRefused
from respraft.sharding.description import Description
from respraft.sharding.owners import newest_cards

SILENCE_S: Final = 10.0
"""How long a node may take for a reply. Without a leader, it answers with an error before that."""

PROBE_S: Final = 3.0
"""The same for a node that is likely to be down."""

PATIENCE_S: Final = 15.0
"""How long a group may fail to answer. An election takes less."""

POLL_S: Final = 0.1

UNCHANGED: Final = "Nothing was changed"
REPEAT: Final = "Other groups may be changed already: repeat this command"


class Unanswered(Failed):
    """A node or its leader was lost during a request, which may have been carried out."""


class Group(NamedTuple):
    """A group, as one of its nodes has described it."""

    server: Server
    about: Description
    map: ShardMap

    @property
    def is_idle(self) -> bool:
        """Whether it has no move, no plan and no index to build."""
        return self.map.move is None and not self.map.plan.ranges and self.map.unindexed is None


class Tool(Protocol):
    """The program that runs a procedure. It may be killed at any await."""

    def now_s(self) -> float: ...

    def unix_ns(self) -> int: ...

    async def sleep(self, seconds: float) -> None: ...

    def node_at(self, login: Server, address: str) -> Server:
        """Return another node, with the same login."""
        ...

    async def describe(
        self, server: Server, silence_s: float = SILENCE_S, *, is_current: bool = False
    ) -> Description:
        """Return the group of a node. `is_current`: after a read barrier. Raises ServerFailed."""
        ...

    async def send(self, server: Server, *args: object, outcome: str = UNCHANGED) -> None:
        """Send RAFT.SHARD once. Raises Failed or Unanswered, with `outcome` at the end of its text."""
        ...

    async def ask_any[T](self, seed: Group, card: Card, ask: Callable[[Server], Awaitable[T]]) -> T:
        """Try the nodes that may be in the group of a card, until `ask` raises no ServerFailed."""
        ...

    async def gather[T](self, calls: Sequence[Callable[[], Awaitable[T]]]) -> list[T]:
        """Return the results of calls that may run at the same time, or raise the first error."""
        ...

    def paused(self, groups: Iterable[Group]) -> AbstractAsyncContextManager[None]:
        """Let these groups begin no move. This is a lease, so it also ends if the tool is killed."""
        ...

    def progress(self, title: str, total: int) -> AbstractContextManager[Callable[[int], object]]:
        """Show a wait. Yields a function that takes how much more is done."""
        ...


def wrong(text: str) -> Failed:
    """Return the error for a request that cannot be met."""
    return Failed(f"{text}. {UNCHANGED}", EXIT_WRONG)


def refuse_replaced(groups: Iterable[Group]) -> None:
    """Raise Failed if a group waits for a repair. Its map may lack any number of moves."""
    if replaced := [group.map.group for group in groups if group.about.is_replaced]:
        raise wrong(f"group {replaced[0]} was restored or recovered. Run `respraft shard repair` first")


async def seed_of(tool: Tool, server: Server, about: Description) -> Group:
    """Return the group through which a procedure finds the others. Raises Failed if it is not sharded."""
    if about.map is None:
        raise Failed(
            f"the cluster at {server.address} is not sharded. If it is a group that has lost its data, see "
            "docs/sharding.md#lost-groups. Otherwise see `respraft shard create` and `respraft shard enable`",
            EXIT_WRONG,
        )
    group = Group(server, about, about.map)
    if group.map.group not in group.map.groups():  # A removed group learns nothing any more.
        return await ask_group(tool, group, group.map.cards[FIRST_GROUP], is_current=False)
    return group


async def ask_group(
    tool: Tool, seed: Group, card: Card, silence_s: float = SILENCE_S, *, is_current: bool = True
) -> Group:
    """Return a group of the cluster of `seed`, from any of its nodes. Raises ServerFailed."""

    async def ask(server: Server) -> Group:
        about = await tool.describe(server, silence_s, is_current=is_current)
        if about.map is None and about.card.origin == card.origin:
            raise ServerFailed(f"{server.address} has no map yet. Repeat `respraft shard create` or `add`")
        if about.map is None:
            raise ServerFailed(
                f"{server.address} runs without the data of group {card.group} "
                "(see docs/sharding.md#lost-groups)"
            )
        if (about.map.name, about.map.group) != (seed.map.name, card.group):
            raise ServerFailed(f"{server.address} is not in group {card.group}")
        return Group(server, about, about.map)

    return await tool.ask_any(seed, card, ask)


async def ask_again(tool: Tool, group: Group) -> Group:
    """Return the present state of a group. Raises ServerFailed."""
    return await ask_group(tool, group, group.about.card)


async def patiently[T](tool: Tool, call: Callable[[], Awaitable[T]]) -> T:
    """Repeat a call while nodes are lost or elect a leader. Raises its last error."""
    end_s = tool.now_s() + PATIENCE_S
    while True:
        try:
            return await call()
        except (ServerFailed, Unanswered) as error:
            if isinstance(error, ServerRefused) or tool.now_s() > end_s:
                raise
        await tool.sleep(POLL_S)


async def all_groups(tool: Tool, seed: Group, without: int = 0) -> dict[int, Group]:
    """Return the present state of each group, but for one. Wait for elections. Raises ServerFailed."""

    async def ask(card: Card) -> Group:
        try:
            return await patiently(tool, lambda: ask_group(tool, seed, card))
        except ServerFailed as error:
            raise type(error)(f"group {card.group} does not answer: {error}") from error

    found: dict[int, Group] = {}
    while True:
        cards = newest_cards([seed.map, *[group.map for group in found.values()]])
        missing = [card for n, card in cards.items() if n not in (*found, without) and not card.is_removed]
        if not missing:
            return {
                number: found[number] for number in cards if number in found and not cards[number].is_removed
            }
        own = [card for card in missing if card.group == seed.map.group]  # First: its map may be newer.
        answers = await tool.gather([partial(ask, card) for card in own or missing])
        found |= {group.map.group: group for group in answers}
