"""`respraft shard`: forms a sharded cluster with RAFT.SHARD, and shows its groups."""

import argparse
import contextlib
import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from respraft.cli.connect import first_answer, raft_status, servers_of
from respraft.cli.output import Failed, plural, print_json, print_table, say
from respraft.cli.survey import SILENCE_S, at, survey_any
from respraft.config.schema import GROUPS_MAX
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_OK, EXIT_WRONG
from respraft.keyspace.shard_map import FIRST_GROUP, SLOTS, Card, ShardMap, SlotRange
from respraft.net.client import Connection, Server, ServerError, ServerFailed
from respraft.server.cluster.groups import REPLACED
from respraft.server.commands.raft_shard import Description
from respraft.server.stats.diagnosis import judge

_UNCHANGED: Final = "Nothing was changed"
_RANGE: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")


@dataclass(frozen=True, slots=True)
class GroupState:
    """A group. These are also the fields of `shard status --json`."""

    group: int
    slots: str
    slot_count: int
    leader: str | None
    nodes: int
    ready_nodes: int | None
    keys: int | None
    works: bool
    findings: list[str]


def run(arguments: argparse.Namespace) -> int:
    """Carry out the action of the arguments, and return the exit code."""
    servers = servers_of(arguments)
    if arguments.action == "status":
        return _status(servers, as_json=arguments.json)
    formed = create(servers, arguments.slots) if arguments.action == "create" else _repair(servers)
    if arguments.json:
        print_json({"groups": [{"group": each, "slots": formed.slots_text(each)} for each in formed.cards]})
    else:
        say(f"The cluster has {plural(len(formed.cards), 'group')}. Clients must use Cluster mode.")
        print_table(
            ["group", "slots", "leader"],
            [
                [str(n), formed.slots_text(n), card.leader_first()[0].client]
                for n, card in formed.cards.items()
            ],
        )
    return EXIT_OK


def describe(server: Server, silence_s: float = 30.0) -> Description:
    """Return the group of a node. Raises ServerFailed."""
    with Connection(server, silence_s=silence_s) as connection:
        raft_status(connection)
        reply = connection.ask(["RAFT.SHARD", "STATUS"])
    if isinstance(reply, ServerError):
        reason = "its release has no sharding. Upgrade it" if "unknown command" in str(reply) else reply
        raise ServerFailed(f"{server.address} cannot describe its group: {reason}")
    return msgspec.json.decode(reply, type=Description)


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
        raise _wrong(f"no address is in group {FIRST_GROUP}, which keeps the users and settings")
    planned = ShardMap(
        f"{cards[FIRST_GROUP].origin:016x}", _ranges(numbers, slots), dict(sorted(cards.items()))
    )
    if mistake := planned.mistake():
        raise _wrong(mistake)
    first = found[numbers.index(FIRST_GROUP)]
    for server, number, each in zip(servers, numbers, found, strict=True):
        _check_fits(server, each, replace(planned, group=number), first)
    for step in ("CHECK", "CREATE"):
        for number, server in sorted(zip(numbers, servers, strict=True), key=lambda pair: -pair[0]):
            _send(server, step, replace(planned, group=number))
    return planned


def _describe_all(servers: Sequence[Server]) -> list[Description]:
    found = [describe(server) for server in servers]
    seen: dict[int, Server] = {}
    for server, each in zip(servers, found, strict=True):
        other = seen.setdefault(each.card.origin, server)
        if other is not server:
            raise _wrong(
                f"{other.address} and {server.address} are in one group. Name one node of each group"
            )
    return found


def _numbers(servers: Sequence[Server], found: Sequence[Description]) -> list[int]:
    """Return the number of each group. One that has a map is checked later."""
    taken: dict[int, Server] = {}
    for server, each in zip(servers, found, strict=True):
        other = taken.setdefault(each.card.group, server)
        if each.card.group and other is not server:
            raise _wrong(f"{other.address} and {server.address} are both a group {each.card.group}")
    free = (number for number in range(1, GROUPS_MAX + 1) if number not in taken)
    return [each.card.group or next(free) for each in found]


def _ranges(numbers: Sequence[int], slots: Sequence[str]) -> tuple[SlotRange, ...]:
    if not slots:  # As redis-cli divides them.
        ends = [round(SLOTS * place / len(numbers)) for place in range(len(numbers) + 1)]
        return tuple(
            SlotRange(ends[at], ends[at + 1] - 1, number) for at, number in enumerate(sorted(numbers))
        )
    ranges = []
    for number, text in zip(numbers, slots, strict=True):
        for part in [] if text == "none" else text.split(","):
            if not (match := _RANGE.fullmatch(part.strip())):
                raise _wrong(f"--slots has {part!r}. Write ranges such as 0-99,200, or none")
            ranges.append(SlotRange(int(match[1]), int(match[2] or match[1]), number))
    return tuple(sorted(ranges))


def _check_fits(server: Server, group: Description, planned: ShardMap, first: Description) -> None:
    where = f"the group at {server.address}"
    if group.map is not None:
        if group.map.name != planned.name:
            raise _wrong(f"{where} belongs to another sharded cluster")
        if not group.map.has_place_of(planned):
            raise _wrong(f"{where} is in a sharded cluster with other groups or slots already")
        for number, card in group.map.cards.items():
            if card.origin != planned.cards[number].origin:
                raise _wrong(
                    f"the cluster at {server.address} has another group {number}. To replace that one, use "
                    "`respraft shard repair`"
                )
    elif group.keys:
        raise _wrong(f"{where} has {plural(group.keys, 'key')}. Only empty groups can form a sharded cluster")
    elif group.shared and group.shared != first.shared:
        raise _wrong(
            f"{where} has users or replicated settings that differ from those of group {FIRST_GROUP}, which "
            "would replace them. Make them equal"
        )


def _repair(servers: Sequence[Server]) -> ShardMap:
    found = _describe_all(servers)
    maps = [each.map for each in found if each.map is not None]
    if len({each.name for each in maps}) != 1 or any(each.keys for each in found if each.map is None):
        raise _wrong("these groups are not all of one sharded cluster. A new group must be empty")
    numbers = _numbers(servers, found)
    if sorted(numbers) != list(maps[0].cards):
        raise _wrong(f"name one node of each of the groups {', '.join(map(str, maps[0].cards))}")
    cards: dict[int, Card] = {}
    for server, number, each in zip(servers, numbers, found, strict=True):
        old = max([known.cards[number] for known in maps], key=lambda card: card.version)
        if old.origin != each.card.origin:
            _refuse_if_running(server, old)
            old = replace(each.card, group=number, version=old.version + 1)
        cards[old.group] = old
    repaired = replace(maps[0], cards=dict(sorted(cards.items())))
    for server, number, each in zip(servers, numbers, found, strict=True):
        if each.map is None:
            _send(server, "CHECK", replace(repaired, group=number))
    for server, number, each in zip(servers, numbers, found, strict=True):
        _send(server, "CREATE" if each.map is None else "REPAIR", replace(repaired, group=number))
    return repaired


def _refuse_if_running(login: Server, old: Card) -> None:
    for node in old.nodes:
        with contextlib.suppress(ServerFailed):
            if describe(at(login, node.client), SILENCE_S).card.origin == old.origin:
                raise _wrong(f"a node of the old group {old.group} still runs at {node.client}. Stop it")


def _send(server: Server, step: str, planned: ShardMap) -> None:
    outcome = _UNCHANGED if step == "CHECK" else "Other groups may be changed already: repeat this command"
    try:
        with Connection(server) as connection:
            reply = connection.ask(["RAFT.SHARD", step, msgspec.json.encode(planned)])
    except ServerFailed as error:
        raise Failed(f"{error}. {outcome}") from error
    if isinstance(reply, ServerError):
        raise Failed(f"{server.address}: {str(reply).removeprefix('ERR ')}. {outcome}")


def _wrong(text: str) -> Failed:
    return Failed(f"{text}. {_UNCHANGED}", EXIT_WRONG)


def _status(servers: Sequence[Server], *, as_json: bool) -> int:
    server, own = first_answer(servers, lambda server: (server, describe(server)))
    known = own.map
    if known is None:
        raise Failed(f"the cluster at {server.address} is not sharded. Use `respraft status`", EXIT_WRONG)
    with ThreadPoolExecutor(len(known.cards)) as threads:
        groups = list(threads.map(lambda group: _state_of(server, known, group), known.cards))
    broken = [each for each in groups if not each.works]
    is_healthy = not any(each.findings for each in groups) and not broken
    if as_json:
        print_json({"healthy": is_healthy, "works": not broken, "groups": [*map(asdict, groups)]})
        return EXIT_OK if is_healthy else EXIT_FAILED
    lost = sum(each.slot_count for each in broken)
    say(f"{plural(lost, 'slot')} of {SLOTS} cannot be used." if lost else "All slots are served.")
    for each in groups:
        for finding in each.findings:
            say(f"- Group {each.group}: {finding}")
    rows = [
        [
            str(each.group),
            each.slots,
            each.leader or "",
            "" if each.ready_nodes is None else f"{each.ready_nodes} of {each.nodes}",
            "" if each.keys is None else f"{each.keys:,}",
        ]
        for each in groups
    ]
    print()
    print_table(["group", "slots", "leader", "ready", "keys"], rows)
    return EXIT_OK if is_healthy else EXIT_FAILED


def _state_of(server: Server, known: ShardMap, group: int) -> GroupState:
    """Ask a group itself. If this tool cannot reach it, go by what the group of `server` says."""
    card, slots = known.cards[group], (group, known.slots_text(group), known.count_slots(group))
    servers = [server] if group == known.group else [at(server, node.client) for node in card.leader_first()]

    def ask(each: Server) -> tuple[Server, Description]:
        found = describe(each, SILENCE_S)
        if found.map is None or (found.map.name, found.map.group) != (known.name, group):
            raise ServerFailed(f"{each.address} is not in this group")
        return each, found

    try:
        reached, found = first_answer(servers, ask)
        nodes = survey_any([reached])
    except ServerFailed as error:
        works = group not in known.silent
        others = "answers" if works else "does not answer"
        text = f"It {others} group {known.group}, and this tool cannot reach it: {error}."
        return GroupState(*slots, None, len(card.nodes), None, None, works, [text])
    verdict = judge(nodes)
    findings = [*([] if verdict.works else [verdict.headline]), *verdict.findings]
    if found.is_replaced:
        findings.append(f"{REPLACED.capitalize()}.")
    elif found.map is not None and found.map.silent and verdict.works:
        findings.append(f"It gets no answer from group {', '.join(map(str, found.map.silent))}.")
    leader = next((node.address for node in nodes if node.role == "leader" and node.takes_part), None)
    ready = sum(node.is_ready for node in nodes)
    return GroupState(*slots, leader, len(nodes), ready, found.keys, verdict.works, findings)
