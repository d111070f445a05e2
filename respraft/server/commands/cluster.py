"""CLUSTER: clients in Cluster mode find the nodes.

All slots belong to the leader, and the other nodes are its replicas. So clients in this mode send writes to
the leader, may read from all nodes, and ask again when the leader has died. Any node would do, and none ever
answers with MOVED.

A replica that is silent or not ready is left out (`replica/readiness.py`). The leader never is: clients
refuse a cluster in which a slot has no master.
"""

import hashlib
from collections.abc import Callable
from functools import wraps
from typing import Any, Final, TypeAlias

from respraft.commands.cluster import SLOTS
from respraft.config import parse_address
from respraft.engine.catalog.definition import ADMIN, LOADING, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError, no_leader, quoted
from respraft.resp.replies import Reply, Verbatim
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView
from respraft.server.stats.status import MemberStatus, NodeStatus

Local: TypeAlias = Callable[[ServerView, ClientView, Args], LocalReply]

_HELP: Final = (
    "COUNTKEYSINSLOT <slot>",
    "    Return the number of keys in <slot>.",
    "GETKEYSINSLOT <slot> <count>",
    "    Return key names stored by current node in a slot.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "LINKS",
    "    Return information about all network links between this node and its peers.",
    "    Output format is an array where each array element is a map containing attributes of a link",
    "MYID",
    "    Return the node id.",
    "MYSHARDID",
    "    Return the id of the only shard.",
    "NODES",
    "    Return cluster configuration seen by node. Output format:",
    "    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
    "REPLICAS <node-id>",
    "    Return <node-id> replicas.",
    "SLOTS",
    "    Return information about slots range mappings. Each range is made of:",
    "    start, end, master and replicas IP addresses, ports and ids",
    "SHARDS",
    "    Return information about slot range mappings and the nodes associated with them.",
)


def host_and_port(address: str) -> tuple[bytes, bytes]:
    """Return both parts of a client address."""
    host, port = parse_address(address)
    return host.encode(), b"%d" % port


def node_name(cluster_id: str, node_id: int) -> bytes:
    """Return the name of a node as Redis Cluster has it: 40 hex digits."""
    return hashlib.sha1(f"{cluster_id}/{node_id}".encode(), usedforsecurity=False).hexdigest().encode()


def with_certain_leader(function: Callable[[ServerView, ClientView, Args], Reply]) -> Callable[..., Ask]:
    """Run the function of a command when it is certain who leads.

    Clients ask for the leader just when it has died. So the command waits, as a read does. A node without a
    majority answers with an error, and the client asks another node. A node whose disk hangs cannot wait,
    and names the leader that it hears.
    """

    @wraps(function)
    def ask(server: ServerView, client: ClientView, args: Args) -> Ask:
        certain = Ask(lambda _replies: function(server, client, args))

        def refused(error: ReplyError) -> LocalReply:
            status = server.stats.raft_status()
            follows = status.leader_id not in (NOBODY, status.node_id)
            return certain.answered(()) if status.stall and follows else error

        return Ask(certain.then, refused=refused)

    return ask


def _if_enabled(function: Local) -> Local:
    """Refuse a command without `client.cluster_replies`. Drivers know Redis's text."""

    @wraps(function)
    def checked(server: ServerView, client: ClientView, args: Args) -> LocalReply:
        if not server.config.client.cluster_replies:
            raise ReplyError("ERR", "This instance has cluster support disabled")
        return function(server, client, args)

    return checked


@command("CLUSTER|SLOTS", arity=2, flags=STALE, differs=True)
@_if_enabled
@with_certain_leader
def slots(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return one range of all slots, with the leader as its master and the other nodes as replicas."""
    status = server.stats.raft_status()
    nodes = [
        [host, int(port), node_name(status.cluster_id, member.id), []]
        for member in _leader_first(status)
        if member.connected or member.id == status.leader_id
        for host, port in [host_and_port(member.client)]
    ]
    return [[0, SLOTS - 1, *nodes]]


@command("CLUSTER|SHARDS", arity=2, flags=STALE, differs=True)
@_if_enabled
@with_certain_leader
def shards(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return one shard of all slots, with the leader as its master and the other nodes as replicas."""
    status = server.stats.raft_status()
    return [{b"slots": [0, SLOTS - 1], b"nodes": [_node(status, member) for member in _leader_first(status)]}]


@command("CLUSTER|NODES", arity=2, flags=STALE, differs=True)
@_if_enabled
def nodes(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """List the members. The leader is the master of all slots, and the epoch is the Raft term."""
    status = server.stats.raft_status()
    members = _leader_first(status)
    # Clients rely on the line with `myself`.
    members += [
        each for each in status.members if each.id == status.node_id and each.client and each not in members
    ]
    return Verbatim("txt", b"".join([_line(status, member) for member in members]))


@command("CLUSTER|REPLICAS", arity=3, flags=ADMIN | STALE, differs=True)
@command("CLUSTER|SLAVES", arity=3, flags=ADMIN | STALE, differs=True)
@_if_enabled
def replicas(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """List the other members, given the id of the leader."""
    status = server.stats.raft_status()
    names = {node_name(status.cluster_id, member.id): member for member in status.members}
    if args[2] not in names:
        raise ReplyError("ERR", f"Unknown node {quoted(args[2])}")
    if names[args[2]].id != status.leader_id:
        raise ReplyError("ERR", "The specified node is not a master")
    return [_line(status, member).rstrip() for member in _leader_first(status)[1:]]


@command("CLUSTER|INFO", arity=2, flags=STALE, differs=True)
@_if_enabled
def info(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return `cluster_state:ok` while this node is ready. The epoch is the Raft term."""
    status = server.stats.raft_status()
    usable = 0 if status.unready else SLOTS
    fields = {
        "cluster_state": "ok" if usable else "fail",
        "cluster_slots_assigned": SLOTS,
        "cluster_slots_ok": usable,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": SLOTS - usable,
        "cluster_known_nodes": len(status.members),
        "cluster_size": 1,
        "cluster_current_epoch": status.term,
        "cluster_my_epoch": status.term,
        "cluster_stats_messages_sent": 0,
        "cluster_stats_messages_received": 0,
        "total_cluster_links_buffer_limit_exceeded": 0,
    }
    return Verbatim("txt", "".join([f"{name}:{value}\r\n" for name, value in fields.items()]).encode())


@command("CLUSTER|MYID", arity=2, flags=STALE, differs=True)
@_if_enabled
def myid(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return 40 hex digits that are derived from the cluster id and the node id."""
    status = server.stats.raft_status()
    return node_name(status.cluster_id, status.node_id)


@command("CLUSTER|MYSHARDID", arity=2, flags=LOADING | STALE, differs=True)
@_if_enabled
def myshardid(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return 40 hex digits that are derived from the cluster id. All nodes are in this one shard."""
    return node_name(server.stats.raft_status().cluster_id, NOBODY)


@command("CLUSTER|LINKS", arity=2, flags=STALE, differs=True)
@_if_enabled
def links(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """List the connected members. Times and buffer sizes are 0."""
    status = server.stats.raft_status()
    return [
        {
            b"direction": b"to",
            b"node": node_name(status.cluster_id, member.id),
            b"create-time": 0,
            b"events": b"rw",
            b"send-buffer-allocated": 0,
            b"send-buffer-used": 0,
        }
        for member in status.members
        if member.connected and member.id != status.node_id
    ]


@command("CLUSTER|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return help."""
    return help_reply("CLUSTER", _HELP, server.compat)


def _leader_first(status: NodeStatus) -> list[MemberStatus]:
    """Return the members that clients can reach. Raises ReplyError if there is no leader."""
    members = sorted(status.members, key=lambda member: member.id != status.leader_id)
    if not members or members[0].id != status.leader_id:
        raise no_leader()
    return [
        member
        for member in members
        if member.client and (member.id == status.leader_id or not member.problem)
    ]


def _node(status: NodeStatus, member: MemberStatus) -> dict[bytes, Any]:
    host, port = host_and_port(member.client)
    return {
        b"id": node_name(status.cluster_id, member.id),
        b"port": int(port),
        b"ip": host,
        b"endpoint": host,
        b"role": b"master" if member.id == status.leader_id else b"replica",
        b"replication-offset": member.match_index or 0,
        b"health": b"online" if member.connected else b"fail",
    }


def _line(status: NodeStatus, member: MemberStatus) -> bytes:
    """Return what CLUSTER NODES tells about a node."""
    leads = member.id == status.leader_id
    host, port = host_and_port(member.client)
    flags = ["myself"] if member.id == status.node_id else []
    flags += [
        "master" if leads else "slave",
        *([] if member.connected and (leads or not member.problem) else ["fail"]),
    ]
    master = b"-" if leads else node_name(status.cluster_id, status.leader_id)
    link = b"connected" if member.connected else b"disconnected"
    return b"%b %b:%b@%b %b %b 0 0 %d %b%b\n" % (
        node_name(status.cluster_id, member.id),
        host,
        port,
        port,
        ",".join(flags).encode(),
        master,
        status.term,
        link,
        b" 0-%d" % (SLOTS - 1) if leads else b"",
    )
