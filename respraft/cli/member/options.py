"""The arguments of `respraft member`. `actions.py` does the work."""

import argparse

from respraft.cli.connection_options import add_address, add_tool
from respraft.cli.output import add_json


def add_parsers(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the command to the parser of `respraft`. It sets `look`."""
    member = commands.add_parser(
        "member",
        help="add or remove nodes, transfer leadership, confirm an upgrade",
        description="Show or change the members of a cluster, through any of its nodes.",
    )
    member.set_defaults(look=_run)
    actions = member.add_subparsers(dest="action", required=True, metavar="ACTION")

    listing = add_tool(
        actions,
        "list",
        summary="list the members",
        description="List the members with their ids, roles and addresses, as one node knows them. This "
        "needs no leader.",
    )
    add_address(listing)
    add_json(listing)

    init = add_tool(
        actions,
        "init",
        summary="let an empty node found a cluster",
        description="Make a running node without data the first member of a new, empty cluster. A node "
        "waits for this if it has a cluster secret or an open peer port, and neither --join nor members. "
        "Never run it for a member that has lost its disk.",
    )
    add_address(init)

    add = add_tool(
        actions,
        "add",
        summary="add a running node",
        description="Add a node that runs with an empty data directory, and belongs to no cluster. The "
        "command waits until the node has caught up.",
    )
    add_address(add)
    add.add_argument("new", metavar="NEW", help="client address of the new node, as the members reach it")
    add.add_argument("--id", type=_node_id, default=0, help="its id (default: one that was never used)")
    add.add_argument("--learner", action="store_true", help="give it no vote")

    promote = add_tool(
        actions, "promote", summary="give a learner a vote", description="Make a learner a voter."
    )
    add_address(promote)
    promote.add_argument("id", type=_node_id, metavar="ID", help="id of a learner that has caught up")

    demote = add_tool(
        actions,
        "demote",
        summary="make a voter a learner",
        description="Take the vote from a member, even if it leads or is down. It keeps its data, and goes "
        "on serving clients. The command refuses unless a quorum of the other voters runs and keeps up.",
    )
    add_address(demote)
    demote.add_argument("id", type=_node_id, metavar="ID", help="id of the voter")

    remove = add_tool(
        actions,
        "remove",
        summary="remove a member",
        description="Remove a member, even if it leads or is down. Its id is never used again. The command "
        "refuses if too few running voters would remain for a quorum.",
    )
    add_address(remove)
    remove.add_argument("id", type=_node_id, metavar="ID", help="id of the member")
    remove.add_argument(
        "--force",
        action="store_true",
        help="leave the check of the quorum to the leader, if the node that is asked has broken links",
    )

    can_stop = add_tool(
        actions,
        "can-stop",
        summary="tell whether a member may stop now",
        description="Exit with 0 if a quorum of the other voters is ready and has caught up, so that the "
        "cluster goes on without this member. Otherwise say why not, and exit with 1. Nothing is changed.",
    )
    add_address(can_stop)
    can_stop.add_argument("id", type=_node_id, metavar="ID", help="id of the member")

    confirm = add_tool(
        actions,
        "confirm-upgrade",
        summary="finish an upgrade, and turn on the new features",
        description="Turn on the features of the new release, by raising the feature level above "
        "cluster.feature_level_max. All members must run the new release. There is no downgrade afterwards. "
        "In a sharded cluster, run it for each group.",
    )
    add_address(confirm)

    accept = add_tool(
        actions,
        "accept-backups",
        summary="accept what `status` reports about the backups",
        description="Declare that this cluster has the data that it should have, although its backups have "
        "branched or are missing, or it has moved or started empty. Or that its backups are meant to have "
        "stopped, or to be on the disk of the data. `respraft status` and `respraft verify` stop reporting "
        "all of that, and the nodes delete old backups again. In a sharded cluster, run it for each group.",
    )
    add_address(accept)

    transfer = add_tool(
        actions,
        "transfer",
        summary="transfer leadership",
        description="Transfer leadership to a voter. The command waits until that node leads.",
    )
    add_address(transfer)
    transfer.add_argument(
        "id", nargs="?", metavar="ID", help="id of the next leader (default: the voter with the longest log)"
    )


def _node_id(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= 10):
        raise argparse.ArgumentTypeError("this must be the id of a node. `respraft member list` shows them")
    return int(text)


def _run(arguments: argparse.Namespace) -> int:
    from respraft.cli.member.actions import run

    if arguments.action == "transfer":  # argparse gives all words to ADDRESS.
        words = arguments.addresses
        if words and words[-1].isascii() and words[-1].isdigit():
            arguments.addresses, arguments.id = words[:-1], int(words[-1][:11])
    return run(arguments)
