"""The RAFT commands that show and change the cluster: its members, its leader and its snapshots.

Each has two spellings: RAFT NODE, and RAFT.NODE as in RedisRaft. INIT, JOIN, ADD and REMOVE have the names,
replies and errors of RedisRaft. RAFT SERVER LIST is a command of uhaha, a Raft framework for Go.
"""

from collections.abc import Callable, Sequence
from typing import Any, Final

from respraft.bootstrap.members import reply_of
from respraft.bootstrap.peer_port import ELSEWHERE, OTHER_PASSWORD, Request
from respraft.config import ConfigError, parse_address
from respraft.config.defaults import NEEDS_PORTS
from respraft.engine.catalog.definition import ADMIN, LOADING, NO_SCRIPT, STALE, Args, Function
from respraft.engine.catalog.documentation import argument, help_reply, own_command
from respraft.raft.configuration import Member
from respraft.raft.message import NOBODY, NodeId
from respraft.replica.membership.conf_change import (
    AddMember,
    DemoteMember,
    MoveMember,
    PromoteMember,
    RemoveMember,
)
from respraft.replica.membership.reconfiguration import ChangeDone
from respraft.resp.errors import ReplyError, syntax_error, wrong_arity
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.server.commands.shared_state import after_start
from respraft.server.commands.views import ClientView, LocalReply, Postponed, ServerView, after
from respraft.status.node_status import MemberStatus, SnapshotStatus

_HELP: Final = (
    "BACKUP BEGIN [STALE] | FILES | READ <name> <offset> <size> | END | ACCEPT",
    "    Download a snapshot of the data. Use the program `respraft backup`, which sends these commands.",
    "CLUSTER CLAIM <host:port> <node-id>",
    "    For nodes: the member with this client address has that node at the address of this one.",
    "CLUSTER INIT [<cluster-id>]",
    "    Create a cluster that has only this node. Return 'OK <cluster-id>'. The default id is random.",
    "CLUSTER JOIN <host:port> [<host:port> ...] [ID <node-id>] [LEARNER]",
    "    Join the cluster that has a member with this client address. Return OK when this node has caught",
    "    up and has a vote. A learner receives all data and has no vote.",
    "EVENTS [<count>] [JSON]",
    "    Return the last events of this node, the newest one at the end. Repeated log lines are one event.",
    "UPGRADE",
    "    Raise the feature level although cluster.feature_level_max holds it.",
    "KILL",
    "    End the long write, and undo it. If there is none, end the long reads of all nodes.",
    "LEADER",
    "    Return the client address of the leader as this node knows it, or nil. The leader may have changed",
    "    since.",
    "NODE ADD <node-id>|0 <host:port> [LEARNER]",
    "    Add the node that has this client address. 0 chooses an id that was never used. Return the node's",
    "    id and the cluster's id.",
    "NODE DEMOTE <node-id>",
    "    Make a voter a learner. It keeps its data. A quorum of the other voters must run and keep up.",
    "NODE LIST",
    "    Return id, addresses, role and connection of each member. The leader also returns the last log",
    "    entry that each member has.",
    "NODE MOVE <node-id> <peer host:port> [<client host:port>]",
    "    Change the addresses of a node.",
    "NODE PROMOTE <node-id>",
    "    Give a learner a vote. It must be ready, have caught up, and have room on its disk.",
    "NODE REMOVE <node-id>",
    "    Remove a node. Its id is never used again. This also removes a node that is still catching up.",
    "SERVER LIST",
    "    Return id, client address, role and voter of each member.",
    "SHARD <operation> [<argument> ...]",
    "    Show or change a sharded cluster. Use the program `respraft shard`, which sends these commands.",
    "SKIP <index> <term>",
    "    Drop the log entry in which the nodes fail. Its writes may have been acknowledged, so use this only",
    "    when `respraft status` names it.",
    "SNAPSHOT NOW",
    "    Write the state of this node to disk, and remove the log entries that it contains. Entries that",
    "    connected followers still need stay. The node does this by itself after raft.compact_bytes of log.",
    "    Return OK when done.",
    "SNAPSHOT LIST",
    "    Return the states that this node keeps, the present one first: the last log entry that each of them",
    "    contains on disk, its size, and the nodes that receive a snapshot of it.",
    "STATUS",
    "    Return the state of this node, and of the cluster as this node sees it. Only the leader knows the",
    "    match_index of a member; other nodes return nil. INFO raft has more fields.",
    "TRANSFER_LEADER [<node-id>]",
    "    Transfer leadership to the node with this id. Without an id, the leader chooses the voter with the",
    "    longest log. Return OK when the new leader leads. If this takes longer than an election timeout,",
    "    return 'ERR transfer timed out'; then the old leader may still lead.",
)


def raft_command(
    name: str, *, complexity: str, admin: bool = False, arguments: Sequence[dict[str, Any]] = ()
) -> Callable[[Function], Function]:
    """Define a RAFT command under both spellings (`own_command`).

    Args:
        name: The subcommand.
        complexity: The complexity that COMMAND DOCS shows.
        admin: Whether the command changes the cluster or the node.
        arguments: Descriptions for COMMAND DOCS (`documentation.argument`). The function checks their number.
    """
    flags = NO_SCRIPT | LOADING | STALE | (ADMIN if admin else 0)

    def define(function: Function) -> Function:
        for full_name, length in ((f"RAFT|{name}", 2), (f"RAFT.{name}", 1)):
            arity = -length if arguments else length
            own_command(full_name, complexity=complexity, arguments=arguments, arity=arity, flags=flags)(
                function
            )
        return function

    return define


def split_name(args: Args) -> tuple[str, list[bytes]]:
    """Return the command's name as errors spell it, and its arguments."""
    if args[0].upper() == b"RAFT":
        return f"raft|{args[1].decode().lower()}", args[2:]
    return args[0].decode().lower(), args[1:]


def node_id_of(arg: bytes) -> NodeId:
    """Return a node id, or raise the error that RedisRaft has for an invalid one."""
    if not (arg.isdigit() and 0 < int(arg[:11]) < 1 << 31):
        raise ReplyError("ERR", "invalid node id")
    return int(arg)


# -- Members ---------------------------------------------------------------------------------------


@raft_command(
    "CLUSTER",
    complexity="O(1) for INIT; JOIN waits until this node has caught up",
    admin=True,
    arguments=[
        argument(
            "operation",
            "oneof",
            parts=[
                argument("init", "block", token="INIT", parts=[argument("cluster-id", optional=True)]),
                argument(
                    "join",
                    "block",
                    token="JOIN",
                    parts=[
                        argument("address", multiple=True),
                        argument("node-id", "integer", token="ID", optional=True),
                        argument("learner", "pure-token", token="LEARNER", optional=True),
                    ],
                ),
            ],
        )
    ],
)
def cluster(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply | Deferred:
    """Create a cluster that has only this node, or join an existing cluster."""
    name, arguments = split_name(args)
    subcommand, rest = _subcommand(name, arguments)
    if subcommand == "INIT":
        if len(rest) > 1:
            raise wrong_arity(f"{name}|init")
        return server.admin.cluster.found(_text(rest[0]) if rest else "")
    if subcommand == "JOIN":
        rest, options = _options(rest, {b"ID": 1, b"LEARNER": 0})
        if not rest:
            raise wrong_arity(f"{name}|join")
        node_id = node_id_of(options[b"ID"][0]) if b"ID" in options else NOBODY
        addresses = [_address(each) for each in rest]
        return server.admin.cluster.join(addresses, node_id, voter=b"LEARNER" not in options)
    if subcommand == "CLAIM" and len(rest) == 2:
        server.admin.guard.claim(_address(rest[0]), node_id_of(rest[1]))
        return OK
    raise _unknown(name, subcommand)


@raft_command(
    "NODE",
    complexity="O(N) where N is the number of members; waits for the change",
    admin=True,
    arguments=[
        argument("operation"),
        argument("node-id", "integer", optional=True),
        argument("address", optional=True, multiple=True),
    ],
)
def node(server: ServerView, _client: ClientView, args: list[bytes]) -> LocalReply | Postponed:
    """Add, list, move, promote, demote and remove members of the cluster."""
    if _subcommand(*split_name(args))[0] == "LIST":
        return _change_node(server, args)
    return after_start(server, lambda: _change_node(server, args))


def _change_node(server: ServerView, args: list[bytes]) -> Reply | Deferred:
    name, arguments = split_name(args)
    subcommand, rest = _subcommand(name, arguments)
    if subcommand == "ADD":
        return _add(server, name, rest)
    if subcommand == "LIST" and not rest:
        return [_member_row(server, member) for member in server.stats.raft_status().members]
    if subcommand == "MOVE" and len(rest) in (2, 3):
        peer, moved_client = _address(rest[1]), _address(rest[2]) if len(rest) > 2 else ""
        return server.admin.cluster.change(MoveMember(node_id_of(rest[0]), peer, moved_client), _ok)
    if subcommand in ("PROMOTE", "DEMOTE") and len(rest) == 1:
        kind = PromoteMember if subcommand == "PROMOTE" else DemoteMember
        return server.admin.cluster.change_role(kind(node_id_of(rest[0])), server.stats.reports)
    if subcommand == "REMOVE" and len(rest) == 1:
        return server.admin.cluster.change(RemoveMember(node_id_of(rest[0])), _ok)
    if subcommand in ("LIST", "MOVE", "PROMOTE", "DEMOTE", "REMOVE"):
        raise wrong_arity(f"{name}|{subcommand.lower()}")
    raise _unknown(name, subcommand)


@raft_command(
    "SERVER",
    complexity="O(N) where N is the number of members",
    arguments=[argument("list", "pure-token", token="LIST")],
)
def server_list(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply:
    """List the members of the cluster."""
    name, arguments = split_name(args)
    subcommand, rest = _subcommand(name, arguments)
    if subcommand != "LIST" or rest:
        raise _unknown(name, subcommand)
    status = server.stats.raft_status()
    return [
        {
            b"id": member.id,
            b"address": member.client.encode(),
            b"leader": member.id == status.leader_id,
            b"voter": member.voter,
        }
        for member in status.members
    ]


def _add(server: ServerView, name: str, rest: list[bytes]) -> Deferred:
    """Run ADD. An operator sends `id|0 client`. A node that joins sends `id|0 peer client INCARNATION
    hex`."""
    if not server.config.peer.listen:
        raise ReplyError("ERR", NEEDS_PORTS)
    rest, options = _options(rest, {b"INCARNATION": 1, b"REPLACES": 1, b"LEARNER": 0})
    if len(rest) != (3 if b"INCARNATION" in options else 2):
        raise wrong_arity(f"{name}|add")
    node_id = NOBODY if rest[0] == b"0" else node_id_of(rest[0])
    voter = b"LEARNER" not in options
    if b"INCARNATION" not in options:
        return server.admin.cluster.invite(_address(rest[1]), node_id, voter=voter)
    member = Member(
        node_id, _address(rest[1]), _address(rest[2]), _incarnation(options[b"INCARNATION"][0]), voter
    )
    replaces = node_id_of(options[b"REPLACES"][0]) if b"REPLACES" in options else NOBODY
    cluster_id = server.stats.raft_status().cluster_id.encode()

    def added(done: ChangeDone) -> Reply:
        return [done.node_id, cluster_id]

    return server.admin.cluster.change(AddMember(member, replaces), added)


def _member_row(server: ServerView, member: MemberStatus) -> dict[bytes, Any]:
    return {
        b"id": member.id,
        b"peer": member.peer.encode(),
        b"client": member.client.encode(),
        b"role": _role(member, server.stats.raft_status().leader_id),
        b"becoming": member.becoming.encode() or None,
        b"match_index": member.match_index,
        b"connected": member.connected,
    }


def _role(member: MemberStatus, leader_id: NodeId) -> bytes:
    if member.id == leader_id:
        return b"leader"
    return b"voter" if member.voter else b"learner"


def _ok(_done: ChangeDone) -> Reply:
    return OK


def _subcommand(name: str, arguments: list[bytes]) -> tuple[str, list[bytes]]:
    if not arguments:
        raise wrong_arity(name)
    return _text(arguments[0]).upper(), arguments[1:]


def _unknown(name: str, subcommand: str) -> ReplyError:
    return ReplyError("ERR", f"unknown subcommand '{subcommand[:32]}' of {name}. Try RAFT.HELP.")


def _options(arguments: list[bytes], known: dict[bytes, int]) -> tuple[list[bytes], dict[bytes, list[bytes]]]:
    """Separate the options from the other arguments. `known` says how many arguments follow each option."""
    rest: list[bytes] = []
    options: dict[bytes, list[bytes]] = {}
    place = 0
    while place < len(arguments):
        option = arguments[place].upper()
        place += 1
        if option not in known:
            rest.append(arguments[place - 1])
            continue
        end = place + known[option]
        if option in options or end > len(arguments):
            raise syntax_error()
        options[option] = arguments[place:end]
        place = end
    return rest, options


def _incarnation(arg: bytes) -> int:
    try:
        number = int(arg, 16)
    except ValueError:
        number = 0
    if not 0 < number < 1 << 64:
        raise ReplyError("ERR", "invalid incarnation")
    return number


def _address(arg: bytes) -> str:
    text = _text(arg)
    try:
        parse_address(text)
    except ConfigError as error:
        raise ReplyError("ERR", f"invalid node address: {error}") from error
    return text


def _text(arg: bytes) -> str:
    return arg.decode("ascii", "replace")


# -- Status, leader and snapshots ------------------------------------------------------------------


@raft_command("LEADER", complexity="O(1)")
def leader(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Get the client address of the leader, or nil if no leader is known."""
    return _address_reply(server.stats.raft_status().leader_addr)


@raft_command("STATUS", complexity="O(N) where N is the number of members")
def status(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Get the state of this node, and of the cluster as this node sees it.

    The reply is a map. In RESP2 the map and each member in it are flat lists of names and values.
    """
    return _status(server)


def _status(server: ServerView) -> Reply:
    node, is_lone_founder = server.stats.raft_status(), server.admin.guard.is_lone_founder()
    seeks = server.admin.guard.seeks if is_lone_founder else None
    recoveries = [
        [b"%016x" % each.origin, *each[1:]] for each in server.admin.guard.succession.own_recoveries()
    ]
    return {
        b"node_id": node.node_id,
        b"replaces": _node(node.replaces),
        b"cluster_id": node.cluster_id.encode(),
        b"state": node.state.encode("ascii"),
        b"role": node.role.encode("ascii"),
        b"term": node.term,
        b"leader_id": _node(node.leader_id),
        b"leader_addr": _address_reply(node.leader_addr),
        b"voted_for": _node(node.voted_for),
        b"first_index": node.first_index,
        b"last_index": node.last_index,
        b"last_term": node.last_term,
        b"commit_index": node.commit_index,
        b"applied_index": node.applied_index,
        b"feature_level": node.feature_level,
        b"membership": node.membership.encode("ascii"),
        b"next_node_id": node.next_node_id,
        b"members": [_member(member) for member in node.members],
        b"host_problems": [each.encode() for each in node.host_problems],
        b"link_failures": [{b"id": each.peer, b"cause": each.cause.encode()} for each in node.link_failures],
        b"stall": node.stall.encode("ascii") or None,
        b"origin": b"%016x" % node.origin,
        b"ancestors": [b"%016x" % each for each in node.ancestors],
        b"life": b"%016x" % node.life,
        b"lone_founder": is_lone_founder,
        b"members_committed": node.members_committed,
        **({} if seeks is None else {b"seeks": [b"%016x" % origin for origin in seeks]}),
        **({b"awaits_init": advice.encode()} if (advice := server.admin.guard.awaits_init) else {}),
        **({b"emptied": True} if node.standing == "emptied" else {}),
        **({b"recoveries": recoveries} if recoveries else {}),
    }


async def run_for_node(server: ServerView, request: Request) -> Reply:
    """Run what a node with the cluster secret has sent to the peer port. Raises ReplyError."""
    if request.meant_for is not None and request.meant_for != (
        server.proxies.node_id(),
        server.proxies.history,
    ):
        raise ReplyError(ELSEWHERE, "another node answers at this peer address")
    if request.words == [b"RAFT.STATUS"]:
        return _status(server)
    if request.words[:1] != [b"RAFT.NODE"]:
        raise ReplyError("ERR", "nodes do not send each other this command")
    if not server.accounts.agrees_with(request.passwords):
        raise ReplyError(OTHER_PASSWORD, "client.requirepass differs")
    reply = _change_node(server, request.words)
    return await reply_of(reply) if isinstance(reply, Deferred) else reply


@raft_command(
    "TRANSFER_LEADER",
    complexity="O(1); waits for the new leader, an election timeout at most",
    admin=True,
    arguments=[argument("node-id", "integer", optional=True)],
)
def transfer_leader(server: ServerView, _client: ClientView, args: list[bytes]) -> LocalReply:
    """Transfer leadership to a node, or to the voter with the longest log."""
    name, arguments = split_name(args)
    if len(arguments) > 1:
        raise wrong_arity(name)
    ended = server.admin.cluster.transfer_leadership(node_id_of(arguments[0]) if arguments else NOBODY)
    return after(ended, lambda reply: after(server.switchover.when_announced(), lambda _: reply))


@raft_command(
    "SNAPSHOT",
    complexity="O(N) where N is what was written since the last flush",
    admin=True,
    arguments=[
        argument(
            "action",
            "oneof",
            parts=[argument("now", "pure-token", token="NOW"), argument("list", "pure-token", token="LIST")],
        )
    ],
)
def snapshot(server: ServerView, _client: ClientView, args: list[bytes]) -> Reply | Deferred:
    """Write the state to disk and remove the log entries that it contains, or list the states on disk."""
    name, arguments = split_name(args)
    if len(arguments) != 1:
        raise wrong_arity(name)
    match arguments[0].upper():
        case b"NOW":
            return server.admin.persistence.save(compact_all=True)
        case b"LIST":
            return [_snapshot(each) for each in server.stats.snapshots()]
        case _:
            raise syntax_error()


@raft_command("UPGRADE", complexity="O(N) where N is the number of members", admin=True)
def upgrade(server: ServerView, _client: ClientView, _args: Args) -> LocalReply | Postponed:
    """Raise a feature level that is held, and return the new one. There is no downgrade afterwards."""
    return after_start(server, lambda: server.groups.later(server.admin.upgrade.confirm()))


@raft_command("HELP", complexity="O(1)")
def help_(server: ServerView, _client: ClientView, _args: list[bytes]) -> Reply:
    """Explain the subcommands."""
    return help_reply("RAFT", _HELP, server.compat)


def _snapshot(each: SnapshotStatus) -> dict[bytes, Any]:
    return {
        b"id": each.number,
        b"index": each.index,
        b"term": each.term,
        b"time_ms": each.time_ms,
        b"size": each.size_bytes,
        b"sent_to": list(each.sent_to),
    }


def _member(member: MemberStatus) -> dict[bytes, Any]:
    return {
        b"id": member.id,
        b"peer": member.peer.encode(),
        b"client": member.client.encode(),
        b"voter": member.voter,
        b"becoming": member.becoming.encode("ascii") or None,
        b"match_index": member.match_index,
        b"connected": member.connected,
    }


def _node(node_id: int) -> int | None:
    return None if node_id == NOBODY else node_id


def _address_reply(address: str | None) -> bytes | None:
    return None if address is None else address.encode()
