"""`respraft shard status`: all groups in a table, with their moves, and what is wrong."""

import re
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass, replace

from respraft.cli.output import plural, print_json, print_table, say, warn
from respraft.cli.shard.groups import BlockingTool, describe, finish
from respraft.cli.survey import SILENCE_S, at, survey_any
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.keyspace.shard_map import SLOTS, ShardMap
from respraft.monitoring.diagnosis import judge
from respraft.net.client import Connection, Server, ServerFailed, text_of
from respraft.sharding.plans import parse_slots
from respraft.sharding.repair import contradiction
from respraft.sharding.standing import Standing
from respraft.sharding.tool import Group, all_groups, ask_group, wrong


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
    activity: str = ""
    """Its move, its plan, or the slots that its last plan has left out."""


def show(tool: BlockingTool, *, as_json: bool) -> int:
    """Print all groups. Return 0 if they work and nothing is wrong."""
    seed = tool.first_group()
    numbers = seed.map.groups()
    with ThreadPoolExecutor(len(numbers)) as threads:
        found = list(threads.map(lambda group: _state_of(tool, seed, group), numbers))
    groups = [state for state, _ in found]
    warn_of_unguarded([server for _, server in found if server is not None])
    if all(each.works and each.leader for each in groups):
        with suppress(ServerFailed):
            if text := finish(contradiction(tool, list(finish(all_groups(tool, seed)).values()))):
                groups[0].findings.append(f"{text}.")
    broken = [each for each in groups if not each.works]
    is_healthy = not any(each.findings for each in groups) and not broken
    if as_json:
        print_json({"healthy": is_healthy, "works": not broken, "groups": [*map(asdict, groups)]})
        return EXIT_OK if is_healthy else EXIT_FAILED
    lost = count_unusable(groups)
    say(f"{plural(lost, 'slot')} of {SLOTS} cannot be used." if lost else "All slots are served.")
    for each in groups:
        for finding in filter(None, (*each.findings, each.activity)):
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


def warn_of_unguarded(servers: Sequence[Server]) -> None:
    """Warn if a node that answers, in the groups of these nodes, lacks `node.sharded`."""

    def unguarded(server: Server) -> int | None:
        with suppress(ServerFailed):
            about = describe(server, SILENCE_S)
            if not about.needs_map:
                return about.card.group
            for node in [node for node in about.card.nodes if node.ready]:
                other = describe(at(server, node.client), SILENCE_S)
                if other.card.origin == about.card.origin and not other.needs_map:
                    return about.card.group
        return None

    with ThreadPoolExecutor(len(servers) or 1) as threads:
        numbers = sorted(filter(None, threads.map(unguarded, servers)))
    if numbers:
        warn(
            f"set node.sharded = true on each node of group {', '.join(map(str, numbers))}. Without it, a "
            "group that starts with empty disks serves all slots until another group reaches it"
        )


def refuse_standalone(server: Server) -> None:
    """Raise Failed if a group that is not sharded yet has a node with `client.standalone` that answers."""
    try:
        about = describe(server)
    except ServerFailed:
        return  # The caller's next step reports that.

    def is_standalone(address: str) -> bool:
        with suppress(ServerFailed):
            other = describe(at(server, address), SILENCE_S)
            return other.card.origin == about.card.origin and other.is_standalone
        return False

    if about.map is None:
        found = [node.client for node in about.card.nodes if node.ready and is_standalone(node.client)]
        if found or about.is_standalone:
            raise wrong(
                f"client.standalone is set at {', '.join(found) or server.address}, and hides the slots that "
                "the clients of a sharded cluster need. A redis.conf implies it. Restart each such node with "
                "--client-standalone no"
            )


def warn_of_proxies(server: Server) -> None:
    """Warn if a proxy is connected to a ready node in the cluster of this one."""

    def connected(node: Server) -> int:
        with suppress(ServerFailed), Connection(node, silence_s=SILENCE_S) as connection:
            found = re.search(r"\nconnected_proxies:(\d+)", text_of(connection.ask(["INFO", "clients"])))
            return int(found[1]) if found else 0
        return 0

    nodes = [server, *(at(server, node.client) for node in describe(server).card.nodes if node.ready)]
    with ThreadPoolExecutor(len(nodes)) as threads:
        count = max(threads.map(connected, nodes))  # A proxy probes all nodes that it reaches.
    if count:
        warn(
            f"warning: {'1 proxy is' if count == 1 else f'{count} proxies are'} connected. A sharded cluster "
            "refuses `respraft proxy`, so its clients get errors. Connect them to the nodes, in Cluster mode"
        )


def count_unusable(groups: list[GroupState]) -> int:
    """Count the slots that only broken groups have. A restored one may name slots that it has given away."""
    slots: dict[bool, set[int]] = {False: set(), True: set()}
    for each in groups:
        for first, last in parse_slots(each.slots or "none"):
            slots[each.works].update(range(first, last + 1))
    return len(slots[False] - slots[True])


def _state_of(tool: BlockingTool, seed: Group, group: int) -> tuple[GroupState, Server | None]:
    """Return a group, and its node that has answered. If none does, go by what the group of `seed` says."""
    known = seed.map
    card, slots = known.cards[group], (group, known.slots_text(group), known.count_slots(group))
    try:
        server, found, own = finish(ask_group(tool, seed, card, SILENCE_S, is_current=False))
        nodes = survey_any([server])
    except ServerFailed as error:
        works = group not in known.silent
        others = "answers" if works else "does not answer"
        text = f"It {others} group {known.group}, and this tool cannot reach it: {error}."
        if not works:
            text += " Start the nodes that are down. If their data is lost, see docs/lost-groups.md."
        return GroupState(*slots, None, len(card.nodes), None, None, works, [text]), None
    verdict = judge([replace(node, silent_groups=()) for node in nodes])  # Each group has its own row.
    findings = [*([] if verdict.works else [verdict.headline]), *verdict.findings]
    if found.is_replaced:
        if not any(each.sentence in findings for each in Standing):  # 0.4.0 tells no standing.
            findings.append(Standing.RESTORED.sentence)
    elif own.silent and verdict.works:
        findings.append(f"It gets no answer from group {', '.join(map(str, own.silent))}.")
    if own.plan.obstacle and (own.plan.ranges or own.move):
        findings.append(f"Its moves wait: {own.plan.obstacle}.")
    leader = next((node.address for node in nodes if node.role == "leader" and node.takes_part), None)
    ready = sum(node.is_ready for node in nodes)
    slots, works = (
        (group, own.slots_text(group), own.count_slots(group)),
        verdict.works and not found.is_replaced,
    )
    return GroupState(*slots, leader, len(nodes), ready, found.keys, works, findings, _activity(own)), server


def _activity(own: ShardMap) -> str:
    move, planned = own.move, own.plan.count_slots()
    parts = [] if own.unindexed is None else ["It builds its slot index."]
    if move is not None:
        way = f" from group {move.source} to {move.target}" if move.source else ""
        parts.append(f"Slots {move.first}-{move.last}{way} are {move.phase.value}.")
    if planned:
        parts.append(f"It is to give away {plural(planned, 'slot')}.")
    if left := [str(slot) for slot in own.plan.skipped if own.owns(slot, slot)]:
        parts.append(f"Its last plan has left out these large slots: {', '.join(left)}.")
    return " ".join(parts)
