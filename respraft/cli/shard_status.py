"""`respraft shard status`: all groups in a table, with their moves, and what is wrong."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import asdict, dataclass

from respraft.cli.output import plural, print_json, print_table, say
from respraft.cli.shard_groups import Group, all_groups, ask_group, contradiction
from respraft.cli.shard_members import parse_slots
from respraft.cli.survey import SILENCE_S, survey_any
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.keyspace.shard_map import SLOTS, ShardMap
from respraft.net.client import ServerFailed
from respraft.server.cluster.groups import REPLACED
from respraft.server.stats.diagnosis import judge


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


def show(seed: Group, *, as_json: bool) -> int:
    """Print all groups. Return 0 if they work and nothing is wrong."""
    numbers = seed.map.groups()
    with ThreadPoolExecutor(len(numbers)) as threads:
        groups = list(threads.map(lambda group: _state_of(seed, group), numbers))
    if all(each.works and each.leader for each in groups):
        with suppress(ServerFailed):
            if text := contradiction(list(all_groups(seed).values())):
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


def count_unusable(groups: list[GroupState]) -> int:
    """Count the slots that only broken groups have. A restored one may name slots that it has given away."""
    slots: dict[bool, set[int]] = {False: set(), True: set()}
    for each in groups:
        for first, last in parse_slots(each.slots or "none"):
            slots[each.works].update(range(first, last + 1))
    return len(slots[False] - slots[True])


def _state_of(seed: Group, group: int) -> GroupState:
    """Ask a group itself. If this tool cannot reach it, go by what the group of `seed` says."""
    known = seed.map
    card, slots = known.cards[group], (group, known.slots_text(group), known.count_slots(group))
    try:
        server, found, own = ask_group(seed, card, SILENCE_S, is_current=False)
        nodes = survey_any([server])
    except ServerFailed as error:
        works = group not in known.silent
        others = "answers" if works else "does not answer"
        text = f"It {others} group {known.group}, and this tool cannot reach it: {error}."
        return GroupState(*slots, None, len(card.nodes), None, None, works, [text])
    verdict = judge(nodes)
    findings = [*([] if verdict.works else [verdict.headline]), *verdict.findings]
    if found.is_replaced:
        findings.append(f"{REPLACED[0].upper()}{REPLACED[1:]}.")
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
    return GroupState(*slots, leader, len(nodes), ready, found.keys, works, findings, _activity(own))


def _activity(own: ShardMap) -> str:
    move, planned = own.move, sum([each.last + 1 - each.first for each in own.plan.ranges])
    parts = ["It builds its slot index."] * (own.unindexed is not None)
    if move is not None:
        way = f" from group {move.source} to {move.target}" if move.source else ""
        parts.append(f"Slots {move.first}-{move.last}{way} are {move.phase.value}.")
    if planned:
        parts.append(f"It is to give away {plural(planned, 'slot')}.")
    if left := [str(slot) for slot in own.plan.skipped if own.owns(slot, slot)]:
        parts.append(f"Its last plan has left out these large slots: {', '.join(left)}.")
    return " ".join(parts)
