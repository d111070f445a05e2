"""`respraft shard`: each action makes a plan, shows it, and carries it out unless it is a dry run."""

import argparse
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeAlias

from msgspec import structs

from respraft.cli.connect import reach, servers_of
from respraft.cli.consent import confirm
from respraft.cli.output import Failed, plural, print_json, print_table, say, warn
from respraft.cli.progress import status
from respraft.cli.shard import status as shard_status
from respraft.cli.shard import trial
from respraft.cli.shard.groups import BlockingTool, create, finish
from respraft.cli.survey import at
from respraft.config.values import ConfigError
from respraft.exit_codes import EXIT_FAILED, EXIT_OK
from respraft.keyspace.shard_map import FIRST_GROUP, GroupNode, ShardMap
from respraft.net.client import (
    Connection,
    Server,
    ServerError,
    ServerRefused,
    WrongServer,
    fields_of,
    server_at,
)
from respraft.net.url import parse_urls
from respraft.sharding import membership, plans, resume
from respraft.sharding.repair import Repair, repair
from respraft.sharding.standing import waiting_for
from respraft.sharding.tool import Group, all_groups, wrong

PAUSE_S_MAX: Final = 3600

_SET_SHARDED: Final = (
    f"node.sharded = true in the configuration of each node of group {FIRST_GROUP}. Otherwise that group "
    "serves all slots if it starts with empty disks, or with a backup from before `shard enable`"
)

Document: TypeAlias = dict[str, object]


class _Run:
    """One call of the program."""

    def __init__(self, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.servers = servers_of(arguments)
        self.tool = BlockingTool(self.servers)
        self.is_dry: bool = getattr(arguments, "dry_run", False)
        self.code = EXIT_OK

    def say(self, line: str) -> None:
        if not self.arguments.json:
            say(line)

    def table(self, header: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
        if not self.arguments.json:
            print_table(header, [[str(cell) for cell in row] for row in rows])

    def groups_of(self, shown: ShardMap) -> Document:
        rows = [(n, shown.slots_text(n), shown.cards[n].leader_first()[0].client) for n in shown.groups()]
        self.table(["group", "slots", "leader"], rows)
        return {"groups": [{"group": group, "slots": slots} for group, slots, _ in rows]}


def run(arguments: argparse.Namespace) -> int:
    """Carry out the action of the arguments, and return the exit code."""
    call = _Run(arguments)
    if arguments.action == "status":
        return shard_status.show(call.tool, as_json=arguments.json)
    document = _ACTIONS[arguments.action](call)
    if call.is_dry:
        call.say("This was a dry run. Nothing was changed.")
    if arguments.json:
        print_json({**document, "dry_run": call.is_dry})
    return call.code


def _create(call: _Run) -> Document:
    for server in call.servers:
        shard_status.refuse_standalone(server)
    formed = create(call.servers, call.arguments.slots)
    call.say(f"The cluster has {plural(len(formed.cards), 'group')}. Clients must use Cluster mode.")
    shard_status.warn_of_unguarded(call.servers)
    return call.groups_of(formed)


def _enable(call: _Run) -> Document:
    server = reach(call.servers)
    planned = finish(membership.planned_alone(call.tool, server))
    shard_status.refuse_standalone(server)
    if planned is None:
        call.say("The cluster is sharded already.")
    else:
        call.say(
            "The cluster becomes group 1, with all slots. Commands with keys of several slots will fail."
        )
        shard_status.warn_of_proxies(server)
    if call.is_dry:
        return {} if planned is None else _try_enabling(call, server)
    group = finish(membership.enable(call.tool, server, planned))
    call.say("Let clients use Cluster mode before you move slots to other groups.")
    if not group.about.needs_map:
        call.say(f"Now set {_SET_SHARDED}.")
    if group.about.needs_map or call.arguments.json:
        shard_status.warn_of_unguarded([server])
    return call.groups_of(group.map)


def _try_enabling(call: _Run, server: Server) -> Document:
    seconds = call.arguments.seconds
    if not 0 < seconds <= PAUSE_S_MAX:
        raise ConfigError(f"--seconds is {seconds:g}; it must be above 0, and at most {PAUSE_S_MAX}")
    with status("Watching the commands of clients"):
        seen, refused = trial.watch(server, seconds)
    call.say(f"Of {plural(seen, 'command')} in {seconds:g} s, {refused.total()} would be refused.")
    rows = [(name, reason, count) for (name, reason), count in refused.most_common()]
    header = ["command", "reason", "count"]
    if rows:
        call.table(header, rows)
    call.say("This does not check the flags of scripts, and the keys that they do not declare.")
    return {"commands": seen, "refused": [dict(zip(header, row, strict=True)) for row in rows]}


def _add(call: _Run) -> Document:
    url, *others = parse_urls(call.arguments.new)
    if others or url.path:
        raise ConfigError("NEW must be the host:port of one node. Add one group at a time")
    seed = call.tool.first_group()
    server = _log_in_to_new(seed.server, server_at(url))
    first, planned = finish(membership.planned_with(call.tool, seed, server))
    shard_status.refuse_standalone(server)
    call.tool.given.append(at(seed.server, server.address))  # It will have the users of the cluster.
    call.say(f"The group at {server.address} becomes group {planned.group}.")
    if not first.about.needs_map:
        warn(f"set {_SET_SHARDED}")
    if not call.is_dry:
        with status("Adding the group"):
            finish(membership.add(call.tool, first, server, planned))
        call.say("Added. `respraft shard rebalance` gives it slots.")
    return {"group": planned.group}


def _log_in_to_new(known: Server, new: Server) -> Server:
    """Return a new group with the login of its address, or with that of the cluster if it has the users."""
    usual = structs.replace(at(known, new.address), may_be_open=True)
    own = structs.replace(usual, user=new.user, password=new.password)
    try:
        return reach([own, usual] if new.password else [usual])
    except WrongServer:
        raise
    except ServerRefused as error:
        if new.password or not known.password:
            raise
        remedy = f"A new group has no users yet: name it as redis://default:PASSWORD@{new.address}"
        raise ServerRefused(f"{str(error).rstrip('.')}. {remedy}") from error


def _remove(call: _Run) -> Document:
    number = call.arguments.group
    groups = finish(membership.removable(call.tool, call.tool.first_group(), number))
    call.say(f"Group {number} has no slots, and leaves." if groups else f"Group {number} has left already.")
    if groups and not call.is_dry:
        with status("Removing the group"):
            finish(membership.remove(call.tool, groups, number))
        call.say("Removed. Stop its nodes. To use them again, delete their data directories.")
    return {"group": number}


def _move(call: _Run) -> Document:
    arguments = call.arguments
    if not 0 <= (arguments.max_pause or 0) <= PAUSE_S_MAX:
        raise ConfigError(f"--max-pause is {arguments.max_pause:g}; it must be between 0 and {PAUSE_S_MAX}")
    planner: plans.Planner = plans.balanced
    if arguments.action == "move":
        ranges = plans.parse_slots(arguments.slots)
        planner = plans.to_group({s for first, last in ranges for s in range(first, last + 1)}, arguments.to)
    elif arguments.action == "drain":
        planner = plans.drained(arguments.group)

    def show(moves: list[plans.PlannedMove]) -> None:
        call.table(["slots", "from group", "to group"], [(f"{s.first}-{s.last}", *s[2:]) for s in moves])

    seed, skipped = call.tool.first_group(), list[int]()
    if not call.is_dry:
        pause_s = arguments.max_pause
        pause_ms_max = None if pause_s is None else max(int(pause_s > 0), round(1000 * pause_s))
        moves, skipped = finish(plans.carry_out(call.tool, seed, planner, pause_ms_max, show))
        call.say("Done." if moves else "No slot has to move.")
    elif moves := plans.moves_of(finish(all_groups(call.tool, seed)), planner):
        show(moves)
    if skipped:
        warn(
            f"these slots stay, because their writes would wait longer than --max-pause: "
            f"{', '.join(map(str, skipped))}. See CLUSTER GETKEYSINSLOT. --max-pause 0 moves them"
        )
        call.code = EXIT_OK if arguments.action == "rebalance" else EXIT_FAILED
    return {"moves": [move._asdict() for move in moves], "skipped": skipped}


def _cancel(call: _Run) -> Document:
    count = finish(plans.cancel(call.tool, call.tool.first_group()))
    call.say(f"Cancelled the moves of {plural(count, 'slot')}. Slots that have moved stay where they are.")
    return {"cancelled_slots": count}


def _repair(call: _Run) -> Document:
    document: Document = {}

    def show(planned: Repair) -> None:
        for number in planned.readdressed:
            call.say(f"Group {number} has new addresses, which the others are told.")
        if not (planned.replaced or planned.readdressed):
            call.say("No group was restored or recovered, so there is nothing to repair.")
        if planned.is_separate:
            call.say("These groups form a separate cluster. The original stays as it is.")
        if planned.may_be_copy:
            warn(
                "these groups have new addresses, and replace the original cluster: if that still exists, it "
                "stops serving when the two make contact. A test copy needs --separate"
                + ("" if call.is_dry else ". If this is one, stop it now, and restore it again")
            )
        document.update(call.groups_of(planned.map))
        for each in planned.lost:
            slots = f"{each.first}-{each.last}"
            warn(f"no group has the keys of slots {slots}. Group {each.group} begins them anew")

    done = finish(
        repair(
            call.tool,
            call.servers,
            show,
            is_dry=call.is_dry,
            is_separate=call.arguments.separate,
            confirm=partial(confirm, call.arguments),
        )
    )
    empty = sum(each.last + 1 - each.first for each in done.lost)
    if (done.replaced or done.readdressed) and not call.is_dry:
        call.say(
            f"Repaired, but with {plural(empty, 'empty slot')}, whose keys are lost."
            if empty
            else "Repaired."
        )
    lost = [[each.first, each.last] for each in done.lost]
    return document | {"lost": lost, "empty_slots": empty, "separate": done.is_separate}


def _resume(call: _Run) -> Document:
    without = call.arguments.without
    groups = finish(resume.waiting(call.tool, call.tool.first_group(), without))
    numbers, absent = [group.map.group for group in groups], ", ".join(map(str, without))
    if not groups:
        call.say(f"No group waits for group {absent}.")
        return {"groups": numbers}
    call.say(f"Group {', '.join(map(str, numbers))} will serve without the answer of group {absent}.")
    if not call.is_dry:
        confirm(
            call.arguments,
            "if a waiting group runs on an old copy of its disks, or was replaced, slots get two owners, and "
            "writes to them are lost",
        )
        for group in finish(resume.resume(call.tool, groups, without)):
            if awaited := group.about.awaited:
                warn(f"group {group.map.group}: {waiting_for(awaited, group.server.address)}")
                call.code = EXIT_FAILED
            else:
                call.say(f"Group {group.map.group} goes on.")
    return {"groups": numbers}


def _leaders(call: _Run) -> Document:
    groups = finish(all_groups(call.tool, call.tool.first_group()))
    hosts = {_host_of(node) for group in groups.values() for node in group.about.card.nodes}
    led: Counter[object] = Counter()
    chosen: dict[int, GroupNode] = {}

    def place(node: GroupNode) -> object:
        return _host_of(node) if len(hosts) > 1 else node.id

    for number, group in groups.items():
        voters = _ready_voters(group)
        chosen[number] = min(voters, key=lambda node: (led[place(node)], node.id != group.about.card.leader))
        led[place(chosen[number])] += 1
    changes = {n: node for n, node in chosen.items() if node.id != groups[n].about.card.leader}
    if changes:
        call.table(["group", "next leader"], [(number, node.client) for number, node in changes.items()])
    for number, node in () if call.is_dry else changes.items():
        with status(f"Group {number}"), Connection(groups[number].server) as connection:
            if isinstance(reply := connection.ask(["RAFT.TRANSFER_LEADER", node.id]), ServerError):
                raise Failed(f"group {number} keeps its leader: {reply}. Repeat this command")
    if not (changes and call.is_dry):
        call.say("The leaders are spread evenly.")
    return {"transfers": [{"group": number, "leader": node.client} for number, node in changes.items()]}


def _host_of(node: GroupNode) -> str:
    return node.peer.rpartition(":")[0]


def _ready_voters(group: Group) -> list[GroupNode]:
    with Connection(group.server) as connection:
        voters = [row["id"] for row in map(fields_of, connection.raft_status()["members"]) if row["voter"]]
    found = [node for node in group.about.card.leader_first() if node.ready and node.id in voters]
    if not found:
        raise wrong(f"group {group.map.group} has no ready voter")
    return found


_ACTIONS: Final[dict[str, Callable[[_Run], Document]]] = {
    "add": _add,
    "cancel": _cancel,
    "create": _create,
    "drain": _move,
    "enable": _enable,
    "leaders": _leaders,
    "move": _move,
    "rebalance": _move,
    "remove": _remove,
    "repair": _repair,
    "resume": _resume,
}
