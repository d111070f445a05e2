"""CLUSTER: clients in Cluster mode find the nodes.

Each Raft group is a shard, with its leader as the master and its other nodes as replicas. So clients in this
mode send writes to the leader, may read from all nodes, and ask again when the leader has died. Any node of
the group would do. A cluster that is not sharded is one shard with all slots.

A node shows its own group as it sees it now, and other groups by their cards (`keyspace/shard_map.py`).
A replica that is silent or not ready is left out (`replica/readiness.py`). The leader never is: clients
refuse a cluster in which a slot has no master. A group that may not serve names no slots and no other group.
"""

import hashlib
from collections.abc import Callable
from functools import wraps
from typing import Any, Final, NamedTuple

from respraft.config import parse_address
from respraft.engine.catalog.definition import ADMIN, LOADING, STALE, Args, command
from respraft.engine.catalog.documentation import help_reply
from respraft.keyspace.shard_map import SLOTS, Card, GroupNode, SlotRange
from respraft.raft.message import NOBODY
from respraft.resp.errors import ReplyError, no_leader, quoted
from respraft.resp.replies import Reply, Verbatim
from respraft.server.commands.standalone import no_cluster
from respraft.server.commands.views import Ask, ClientView, Local, LocalReply, ServerView
from respraft.services.groups import card_of
from respraft.sharding.standing import Standing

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
    "    Return the id of this node's shard.",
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


class _Shard(NamedTuple):
    """A group, as CLUSTER shows it."""

    name: str
    """The names of its nodes derive from this."""
    card: Card
    ranges: list[SlotRange]
    offsets: dict[int, int]
    """The end of each node's log, as far as it is known."""
    down: list[int]
    """Nodes without a link."""
    myself: int = NOBODY

    def listed(self) -> list[GroupNode]:
        """Return the nodes that clients can reach, the master first. Raises ReplyError if there is none."""
        nodes = sorted(self.card.nodes, key=lambda node: node.id != self.card.leader)
        if not nodes or nodes[0].id != self.card.leader:
            raise no_leader()
        return [node for node in nodes if node.client and (node.ready or node is nodes[0])]

    def name_of(self, node_id: int) -> bytes:
        return node_name(self.name, node_id)


def host_and_port(address: str) -> tuple[bytes, bytes]:
    """Return both parts of a client address. A node with `port 0` has none."""
    host, port = parse_address(address) if address else ("", 0)
    return host.encode(), b"%d" % port


def node_name(cluster_id: str, node_id: int) -> bytes:
    """Return the name of a node as Redis Cluster has it: 40 hex digits."""
    return hashlib.sha1(f"{cluster_id}/{node_id}".encode(), usedforsecurity=False).hexdigest().encode()


def with_certain_leader(function: Local) -> Callable[..., Ask]:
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
    """Refuse a command without `client.cluster_replies`."""

    @wraps(function)
    def checked(server: ServerView, client: ClientView, args: Args) -> LocalReply:
        if not server.config.client.cluster_replies and server.slots is None:
            no_cluster()
        return function(server, client, args)

    return checked


@command("CLUSTER|SLOTS", arity=2, flags=STALE, differs=True)
@_if_enabled
@with_certain_leader
def slots(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the ranges of slots. The leader of a group is the master, and its other nodes are replicas."""
    ranges: list[list[Any]] = []
    for shard in _map_for_drivers(server):
        nodes = [[_host(node), _port(node), shard.name_of(node.id), {}] for node in shard.listed()]
        ranges += [[each.first, each.last, *nodes] for each in shard.ranges]
    return sorted(ranges, key=lambda each: each[0])


@command("CLUSTER|SHARDS", arity=2, flags=STALE, differs=True)
@_if_enabled
@with_certain_leader
def shards(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return a shard for each group, with its leader as the master and its other nodes as replicas."""
    return [
        {
            b"slots": [slot for each in shard.ranges for slot in (each.first, each.last)],
            b"nodes": [_node(shard, node) for node in shard.listed()],
        }
        for shard in _map_for_drivers(server)
    ]


@command("CLUSTER|NODES", arity=2, flags=STALE, differs=True)
@_if_enabled
def nodes(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """List the nodes. The leader of a group is the master of its slots, and the epoch is the Raft term."""
    lines = []
    for shard in _shards(server):
        listed = shard.listed()
        # Clients rely on the line with `myself`.
        listed += [node for node in shard.card.nodes if node.id == shard.myself and node not in listed]
        lines += [_line(shard, node) for node in listed if node.client]
    return Verbatim("txt", b"".join(lines))


@command("CLUSTER|REPLICAS", arity=3, flags=ADMIN | STALE, differs=True)
@command("CLUSTER|SLAVES", arity=3, flags=ADMIN | STALE, differs=True)
@_if_enabled
def replicas(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """List the other members of a group, given the id of its leader."""
    for shard in _shards(server):
        for node in shard.card.nodes:
            if shard.name_of(node.id) != args[2]:
                continue
            if node.id != shard.card.leader:
                raise ReplyError("ERR", "The specified node is not a master")
            return [_line(shard, each).rstrip() for each in shard.listed()[1:]]
    raise ReplyError("ERR", f"Unknown node {quoted(args[2])}")


@command("CLUSTER|INFO", arity=2, flags=STALE, differs=True)
@_if_enabled
def info(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return `cluster_state:ok` while this node is ready, even if another group fails. Epochs are terms."""
    status, found = server.stats.raft_status(), _shards(server)
    silent = [
        each
        for shard in found
        if shard.card.leader in shard.down and not shard.myself
        for each in shard.ranges
    ]
    fails = bool(status.unready) or server.standing() is not Standing.SERVING
    assigned = SLOTS if server.standing().has_slots else 0
    usable = 0 if fails else SLOTS - sum([each.last + 1 - each.first for each in silent])
    fields = {
        "cluster_state": "fail" if fails else "ok",
        "cluster_slots_assigned": assigned,
        "cluster_slots_ok": usable,
        "cluster_slots_pfail": 0,
        "cluster_slots_fail": assigned - usable,
        "cluster_known_nodes": sum([len(shard.card.nodes) for shard in found]),
        "cluster_size": sum([bool(shard.ranges) for shard in found]),
        "cluster_current_epoch": max([shard.card.term for shard in found]),
        "cluster_my_epoch": status.term,
        "cluster_stats_messages_sent": 0,
        "cluster_stats_messages_received": 0,
        "total_cluster_links_buffer_limit_exceeded": 0,
    }
    return Verbatim("txt", "".join([f"{name}:{value}\r\n" for name, value in fields.items()]).encode())


@command("CLUSTER|MYID", arity=2, flags=STALE, differs=True)
@_if_enabled
def myid(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return 40 hex digits that are derived from the cluster, the group and the node id."""
    own = _own(server)
    return own.name_of(own.myself)


@command("CLUSTER|MYSHARDID", arity=2, flags=LOADING | STALE, differs=True)
@_if_enabled
def myshardid(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return 40 hex digits that are derived from the cluster and the group."""
    return _own(server).name_of(NOBODY)


@command("CLUSTER|LINKS", arity=2, flags=STALE, differs=True)
@_if_enabled
def links(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """List the connected members of this node's group. Times and buffer sizes are 0."""
    own = _own(server)
    return [
        {
            b"direction": b"to",
            b"node": own.name_of(node.id),
            b"create-time": 0,
            b"events": b"rw",
            b"send-buffer-allocated": 0,
            b"send-buffer-used": 0,
        }
        for node in own.card.nodes
        if node.id not in (own.myself, *own.down)
    ]


@command("CLUSTER|HELP", arity=2, flags=LOADING | STALE)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return help."""
    return help_reply("CLUSTER", _HELP, server.compat)


def _own(server: ServerView) -> _Shard:
    status, found = server.stats.raft_status(), server.slots
    name, group, ranges = status.cluster_id, 0, [SlotRange(0, SLOTS - 1, 0)]
    if found is not None:
        name, group, ranges = f"{found.map.name}/{found.group}", found.group, found.map.ranges_of(found.group)
    offsets = {member.id: member.match_index or 0 for member in status.members}
    down = [member.id for member in status.members if not member.connected]
    return _Shard(name, card_of(status, group), ranges, offsets, down, status.node_id)


def _map_for_drivers(server: ServerView) -> list[_Shard]:
    """Return all groups. After an error, a driver asks its next seed, while it may keep an empty map."""
    if not server.standing().has_slots:
        raise ReplyError("CLUSTERDOWN", server.standing().value)
    return _shards(server)


def _shards(server: ServerView) -> list[_Shard]:
    """Return all groups. The nodes of a silent one count as down."""
    if not server.standing().has_slots:
        return [_own(server)._replace(ranges=[])]
    if server.slots is None:
        return [_own(server)]
    known = server.slots.map
    return [
        _own(server)
        if group == known.group
        else _Shard(
            f"{known.name}/{group}",
            card,
            known.ranges_of(group),
            {},
            [node.id for node in card.nodes if group in known.silent],
        )
        for group, card in known.cards.items()
        if not card.is_removed
    ]


def _host(node: GroupNode) -> bytes:
    return host_and_port(node.client)[0]


def _port(node: GroupNode) -> int:
    return int(host_and_port(node.client)[1])


def _node(shard: _Shard, node: GroupNode) -> dict[bytes, Any]:
    return {
        b"id": shard.name_of(node.id),
        b"port": _port(node),
        b"ip": _host(node),
        b"endpoint": _host(node),
        b"role": b"master" if node.id == shard.card.leader else b"replica",
        b"replication-offset": shard.offsets.get(node.id, 0),
        b"health": b"fail" if node.id in shard.down else b"online",
    }


def _line(shard: _Shard, node: GroupNode) -> bytes:
    """Return what CLUSTER NODES tells about a node."""
    leads, is_down = node.id == shard.card.leader, node.id in shard.down
    flags = ["myself"] * (node.id == shard.myself) + ["master" if leads else "slave"]
    flags += ["fail"] * (is_down or not (leads or node.ready))
    ranges = [f" {r.first}-{r.last}" if r.last > r.first else f" {r.first}" for r in shard.ranges if leads]
    return b"%b %b:%d@%d %b %b 0 0 %d %b%b\n" % (
        shard.name_of(node.id),
        _host(node),
        _port(node),
        _port(node),
        ",".join(flags).encode(),
        b"-" if leads else shard.name_of(shard.card.leader),
        shard.card.term,
        b"disconnected" if is_down else b"connected",
        "".join(ranges).encode(),
    )
