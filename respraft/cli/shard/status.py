"""`respraft shard status`: all groups in a table, with their moves, and what is wrong."""

import re
from collections.abc import Iterator, Sequence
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
from respraft.status.findings import Finding, Kind


@dataclass(frozen=True, slots=True)
class GroupState:
    """A group."""

    group: int
    slots: str
    slot_count: int
    leader: str | None
    nodes: int
    ready_nodes: int | None
    keys: int | None
    works: bool
    findings: list[Finding]
    activity: str = ""
    """Its move, its plan, or the slots that its last plan has left out."""
    headline: str = ""
    """Only if it does not work."""

    @property
    def problems(self) -> list[Finding]:
        return [each for each in self.findings if each.kind.is_problem]

    def document(self) -> dict[str, object]:
        """Return it for `--json`. docs/tools.md promises the fields."""
        fields = asdict(self)
        sentences = filter(None, (fields.pop("headline"), *(each.text for each in self.problems)))
        return fields | {"findings": [*sentences], "details": [each.document() for each in self.findings]}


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
                groups[0].findings.append(Finding(Kind.MAPS_CONTRADICT, f"{text}."))
    broken = [each for each in groups if not each.works]
    is_healthy = not any(each.problems for each in groups) and not broken
    if as_json:
        print_json(
            {"healthy": is_healthy, "works": not broken, "groups": [each.document() for each in groups]}
        )
        return EXIT_OK if is_healthy else EXIT_FAILED
    lost = count_unusable(groups)
    say(f"{plural(lost, 'slot')} of {SLOTS} cannot be used." if lost else "All slots are served.")
    for line in _lines(groups):
        say(f"- {line}")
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


def _lines(groups: Sequence[GroupState]) -> Iterator[str]:
    """Yield the problems and moves of each group. Then yield each note once, with its groups."""
    notes: dict[Finding, list[str]] = {}
    for each in groups:
        for said in filter(None, (each.headline, *each.problems, each.activity)):
            yield f"Group {each.group}: {said}"
        for note in each.findings:
            if not note.kind.is_problem:
                notes.setdefault(note, []).append(str(each.group))
    for note, numbers in notes.items():
        yield f"Group{'s' * (len(numbers) > 1)} {', '.join(numbers)}: {note}"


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
            text += " Start the nodes that are down. If their data is lost, see docs/sharding.md#lost-groups."
        said = [Finding(Kind.GROUP_UNREACHED, text)]
        return GroupState(*slots, None, len(card.nodes), None, None, works, said), None
    verdict = judge([replace(node, silent_groups=()) for node in nodes])  # Each group has its own row.
    said = list(verdict.found)
    if found.is_replaced:
        said = [each for each in said if each.kind is not Kind.AWAITS_SLOTS]  # Its slots are down.
        if all(each.kind is not Kind.NO_SLOTS for each in said):
            said.append(Finding(Kind.NO_SLOTS, Standing.RESTORED.sentence))
    elif own.silent and verdict.works:
        silent = f"group {', '.join(map(str, own.silent))}"
        said.append(Finding(Kind.GROUP_SILENT, f"It gets no answer from {silent}.", silent))
    if own.plan.obstacle and (own.plan.ranges or own.move):
        said.append(Finding(Kind.MOVES_WAIT, f"Its moves wait: {own.plan.obstacle}."))
    headline = "" if verdict.works else verdict.headline
    leader = next((node.address for node in nodes if node.role == "leader" and node.takes_part), None)
    ready = sum(node.is_ready for node in nodes)
    slots, works = (
        (group, own.slots_text(group), own.count_slots(group)),
        verdict.works and not found.is_replaced,
    )
    state = GroupState(*slots, leader, len(nodes), ready, found.keys, works, said, _activity(own), headline)
    return state, server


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
