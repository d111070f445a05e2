"""How the tools talk to the groups of a sharded cluster, with RAFT.SHARD."""

import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple, TypeVar

import msgspec

from respraft.cli.connect import first_answer, raft_status
from respraft.cli.output import Failed, plural
from respraft.cli.survey import at
from respraft.exit_codes import EXIT_WRONG
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Card, Phase, ShardMap, SlotRange, merged
from respraft.net.client import Connection, Server, ServerError, ServerFailed, ServerRefused
from respraft.server.commands.raft_shard import Description

SILENCE_S: Final = 10.0
"""How long a node may take for a reply. Without a leader, it answers with an error before that."""

PATIENCE_S: Final = 15.0
"""How long a group may fail to answer. An election takes less."""

POLL_S: Final = 0.1

UNCHANGED: Final = "Nothing was changed"

_REFUSALS: Final = ("ERR", "NOPERM")

T = TypeVar("T")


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


def wrong(text: str) -> Failed:
    """Return the error for a request that cannot be met."""
    return Failed(f"{text}. {UNCHANGED}", EXIT_WRONG)


def refuse_replaced(groups: Iterable[Group]) -> None:
    """Raise Failed if a group waits for a repair. Its map may lack any number of moves."""
    if replaced := [group.map.group for group in groups if group.about.is_replaced]:
        raise wrong(f"group {replaced[0]} was restored or recovered. Run `respraft shard repair` first")


def describe(server: Server, silence_s: float = SILENCE_S, *, is_current: bool = False) -> Description:
    """Return the group of a node. `is_current`: behind a read barrier. Raises ServerFailed."""
    with Connection(server, silence_s=silence_s) as connection:
        raft_status(connection)
        reply = connection.ask(["RAFT.SHARD", "CURRENT" if is_current else "STATUS"])
    if isinstance(reply, ServerError):
        reason = "its release has no sharding. Upgrade it" if "unknown command" in str(reply) else reply
        kind = ServerRefused if str(reply).startswith(_REFUSALS) else ServerFailed
        raise kind(f"{server.address} cannot describe its group: {reason}")
    return msgspec.json.decode(reply, type=Description)


def first_group(servers: Sequence[Server]) -> Group:
    """Return the group of the first node that answers. Raises Failed if it is not sharded."""
    server, about = first_answer(servers, lambda server: (server, describe(server)))
    if about.map is None:
        raise Failed(
            f"the cluster at {server.address} is not sharded. See `respraft shard enable`", EXIT_WRONG
        )
    group = Group(server, about, about.map)
    if group.map.group not in group.map.groups():  # A removed group learns nothing any more.
        return ask_group(group, group.map.cards[FIRST_GROUP], is_current=False)
    return group


def ask_group(seed: Group, card: Card, silence_s: float = SILENCE_S, *, is_current: bool = True) -> Group:
    """Return a group of the cluster of `seed`, from any of its nodes. Raises ServerFailed."""

    def ask(server: Server) -> Group:
        about = describe(server, silence_s, is_current=is_current)
        if about.map is None and about.card.origin == card.origin:
            raise ServerFailed(f"{server.address} has no map yet. Repeat `respraft shard create` or `add`")
        if about.map is None or (about.map.name, about.map.group) != (seed.map.name, card.group):
            raise ServerFailed(f"{server.address} is not in group {card.group}")
        return Group(server, about, about.map)

    servers = [at(seed.server, node.client) for node in card.leader_first()]
    return first_answer([seed.server, *servers] if card.group == seed.map.group else servers, ask)


def patiently(call: Callable[[], T]) -> T:
    """Repeat a call while nodes are lost or elect a leader. Raises its last error."""
    end_s = time.monotonic() + PATIENCE_S
    while True:
        try:
            return call()
        except (ServerFailed, Unanswered) as error:
            if isinstance(error, ServerRefused) or time.monotonic() > end_s:
                raise
        time.sleep(POLL_S)


def all_groups(seed: Group, without: int = 0) -> dict[int, Group]:
    """Return the present state of each group, but for one. Wait for elections. Raises ServerFailed."""

    def ask(card: Card) -> Group:
        try:
            return patiently(lambda: ask_group(seed, card))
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
        missing = [
            card for card in missing if card.group == seed.map.group
        ] or missing  # Its map may be newer.
        with ThreadPoolExecutor(len(missing)) as threads:
            found |= {group.map.group: group for group in threads.map(ask, missing)}


def newest_cards(maps: Iterable[ShardMap]) -> dict[int, Card]:
    """Return the newest card of each group."""
    cards = sorted(
        [card for each in maps for card in each.cards.values()], key=lambda c: (c.group, c.version)
    )
    return {card.group: card for card in cards}


def owners_of(ranges: Iterable[SlotRange]) -> list[SlotRange | None]:
    """Return for each slot the range with the highest epoch that has it."""
    owners: list[SlotRange | None] = [None] * SLOTS
    for each in sorted(ranges, key=lambda each: each.epoch):
        owners[each.first : each.last + 1] = [each] * (each.last + 1 - each.first)
    return owners


def newest_ranges(maps: Iterable[ShardMap]) -> tuple[SlotRange, ...]:
    """Return the owners of all slots, from what several groups know."""
    owners = owners_of([each for known in maps for each in known.ranges])
    return tuple(merged(SlotRange(at, at, each.group, each.epoch) for at, each in enumerate(owners) if each))


def contradiction(groups: Sequence[Group]) -> str:
    """Return which slots have two owners or none, or "". A group has then gone back to an older state.

    Groups are not read at one moment. So it counts only if a second look finds them unchanged.
    """
    claims = [_claims(group.map) for group in groups]
    served = Counter(slot for own, _ in claims for each in own for slot in range(each.first, each.last + 1))
    given = {slot for _, on_the_way in claims for slot in on_the_way}
    twice = [slot for slot in range(SLOTS) if served[slot] > 1]
    slots = twice or [slot for slot in range(SLOTS) if not served[slot] and slot not in given]
    if not slots or claims != [_claims(ask_group(group, group.about.card).map) for group in groups]:
        return ""
    return (
        f"{'Several groups serve' if twice else 'No group serves'} {plural(len(slots), 'slot')}, the first "
        f"of which is {slots[0]}. A group runs on an old copy of its data. Save it with `respraft backup "
        "--one-group`, stop it, restore that file, and run `respraft shard repair`"
    )


def _claims(own: ShardMap) -> tuple[list[SlotRange], range]:
    """Return the slots that a group has, and those that it has given away without a confirmation."""
    move = own.move
    given = range(move.first, move.last + 1) if move is not None and move.phase is Phase.GIVEN else range(0)
    return [each for each in own.ranges if each.group == own.group], given


def send(server: Server, *args: object, outcome: str = UNCHANGED) -> None:
    """Send RAFT.SHARD. Structs go as JSON. Raises Failed, with `outcome` at the end of its text."""
    words = [msgspec.json.encode(arg) if isinstance(arg, msgspec.Struct) else str(arg) for arg in args]
    try:
        with Connection(server) as connection:
            reply = connection.ask(["RAFT.SHARD", *words])
    except ServerFailed as error:
        raise (Failed if isinstance(error, ServerRefused) else Unanswered)(f"{error}. {outcome}") from error
    if isinstance(reply, ServerError):
        kind = Failed if str(reply).startswith(_REFUSALS) else Unanswered
        raise kind(f"{server.address}: {str(reply).removeprefix('ERR ')}. {outcome}")
