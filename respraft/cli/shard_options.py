"""The arguments of `respraft shard`. `shard.py` does the work."""

import argparse

from respraft.cli.connection_options import add_address, add_tool
from respraft.cli.output import add_json


def add_parsers(commands: "argparse._SubParsersAction[argparse.ArgumentParser]") -> None:
    """Add the command to the parser of `respraft`. It sets `look`."""
    shard = commands.add_parser(
        "shard",
        help="form and show a sharded cluster of several Raft groups",
        description="Form or show a cluster whose hash slots are divided among several Raft groups.",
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

    repair = add_tool(
        actions,
        "repair",
        summary="put restored or recovered groups in the place of the old ones",
        description="After `respraft restore` or `respraft recover`, a group has no contact with the others. "
        "This command tells all groups of each other. Name one node of each group.",
    )
    _add_groups(repair)


def _add_groups(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "addresses", nargs="+", metavar="ADDRESS", help="client address of one node of each group: HOST:PORT"
    )
    add_json(parser)


def _run(arguments: argparse.Namespace) -> int:
    from respraft.cli.shard import run

    return run(arguments)
