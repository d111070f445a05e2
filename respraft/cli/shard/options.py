"""The arguments of `respraft shard`. `actions.py` does the work."""

import argparse
from typing import Any

from respraft.cli.connection_options import add_address, add_tool
from respraft.cli.consent import add_yes
from respraft.cli.output import add_json


def add_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the command to the parser of `respraft`. It sets `look`."""
    shard = commands.add_parser(
        "shard",
        help="create, inspect, grow and shrink a sharded cluster",
        description="Manage a cluster whose hash slots are divided among several Raft groups.",
    )
    shard.set_defaults(look=_run)
    actions = shard.add_subparsers(dest="action", required=True, metavar="ACTION")

    create = add_tool(
        actions,
        "create",
        summary="form a sharded cluster of empty groups",
        description="Divide the slots among running clusters without keys. Name one node of each. A group "
        "has the number of its node.group, or else the lowest free one. All groups are checked before one is "
        "changed. If the command is interrupted, repeat it.",
    )
    _add_groups(create)
    create.add_argument(
        "--slots",
        action="append",
        default=[],
        metavar="RANGES",
        help="the slots of one group, such as 0-99,200 or none. Give it once for each address, in their "
        "order (default: equal ranges)",
    )

    status = add_tool(
        actions,
        "status",
        summary="show all groups, and what is wrong",
        description="Ask each group for its state. The exit code is 1 if something is wrong, otherwise 0.",
    )
    add_address(status)
    add_json(status)

    _add_changes(actions)
    _add_moves(actions)


def _add_changes(actions: Any) -> None:
    enable = _add_action(
        actions,
        "enable",
        "make a cluster with keys the first group of a sharded one",
        "Make a running cluster group 1, with all slots. It serves while it builds its slot index. From then "
        "on it refuses commands with keys of several slots, and has only database 0. This cannot be undone.",
    )
    enable.add_argument(
        "--seconds",
        type=float,
        default=10,
        help="how long --dry-run watches for client commands that sharding would refuse (default: 10)",
    )
    add = _add_action(
        actions, "add", "add an empty group", "Add a running cluster without keys. It gets no slots."
    )
    add.add_argument("new", metavar="NEW", help="client address of a node of the new group")
    remove = _add_action(
        actions, "remove", "remove a group", "Remove a group that has no slots, even if it is down."
    )
    remove.add_argument("group", type=int, metavar="GROUP", help="its number")
    _add_action(
        actions,
        "leaders",
        "spread the leaders",
        "Transfer leaderships, so that the leaders are spread evenly over the hosts.",
    )
    repair = add_tool(
        actions,
        "repair",
        summary="bring restored or recovered groups back into service",
        description="After `respraft restore` or `respraft recover`, a group serves nothing. This command "
        "gives each slot to the group with its newest keys, and the others delete theirs. It also tells the "
        "groups each other's new addresses. Name one node of each group.",
    )
    _add_groups(repair)
    _add_dry_run(repair)
    repair.add_argument(
        "--separate", action="store_true", help="form a copy that never talks to the original, which may run"
    )
    add_yes(repair, "slots are left empty, or the later writes of a group are given up")
    resume = _add_action(
        actions,
        "resume",
        "let restarted groups serve without a group that is down",
        "A group whose nodes have all restarted serves only when all others have confirmed its slots. This "
        "command lets each such group go on without some answers, until its next restart. If it runs on an "
        "old copy of its disks, slots can then have two owners.",
    )
    resume.add_argument(
        "--without", type=_numbers, required=True, metavar="GROUPS", help="those that are down, such as 2,3"
    )
    add_yes(resume, "a group serves slots that nobody has confirmed")


def _numbers(text: str) -> list[int]:
    try:
        return sorted({int(each) for each in text.split(",")})
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is no list of group numbers, such as 2,3") from None


def _add_moves(actions: Any) -> None:
    goes_on = "The groups store the plan, so the moves continue if you interrupt this command."
    move = _add_action(actions, "move", "move some slots", f"Move slots to a group. {goes_on}")
    move.add_argument("--slots", required=True, metavar="RANGES", help="such as 0-99,200")
    move.add_argument("--to", type=int, required=True, metavar="GROUP", help="the number of the group")
    rebalance = _add_action(
        actions, "rebalance", "even out the slots", f"Give all groups equally many slots. {goes_on}"
    )
    drain = _add_action(
        actions, "drain", "move all slots of a group", f"Give its slots to the others. {goes_on}"
    )
    drain.add_argument("group", type=int, metavar="GROUP", help="the number of the group")
    for parser in (move, rebalance, drain):
        parser.add_argument(
            "--max-pause",
            type=float,
            metavar="SECONDS",
            help="skip a slot if moving it would block its writes for longer than this; 0: no limit "
            "(default: 0.5, or the time of four average slots if that is more)",
        )
    cancel = add_tool(
        actions, "cancel", summary="cancel the planned slot moves", description="Move no further slots."
    )
    add_address(cancel)
    add_json(cancel)


def _add_action(actions: Any, name: str, summary: str, description: str) -> argparse.ArgumentParser:
    parser = add_tool(actions, name, summary=summary, description=description)
    add_address(parser)
    add_json(parser)
    _add_dry_run(parser)
    return parser


def _add_dry_run(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--dry-run", action="store_true", help="show the plan, and change nothing")


def _add_groups(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "addresses", nargs="+", metavar="ADDRESS", help="client address of one node of each group: HOST:PORT"
    )
    add_json(parser)


def _run(arguments: argparse.Namespace) -> int:
    from respraft.cli.shard.actions import run

    return run(arguments)
