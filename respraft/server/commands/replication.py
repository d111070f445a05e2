"""ROLE, REPLICAOF, SLAVEOF, WAIT and WAITAOF.

Each node takes writes. So clients see each node as a master, and the other nodes as its replicas: ROLE and
INFO list those that WAIT can count (`services/wait_replicas.py`). With `client.follower_role`, and in a
sharded cluster, only the leader is a master. A standalone node (`standalone.py`) is a master without
replicas. No node can be made a replica.
"""

from respraft.config import REPLICA, parse_address
from respraft.engine.blocking import parse_timeout_ms, parse_waitaof
from respraft.engine.catalog.definition import (
    ADMIN,
    BLOCKING,
    FAST,
    LOADING,
    NO_ASYNC_LOADING,
    NO_SCRIPT,
    STALE,
    Args,
    command,
)
from respraft.engine.parsing.numbers import parse_int64
from respraft.keyspace.imports import LEASE_MS
from respraft.raft.ready import Role
from respraft.replica.health import UNREADY
from respraft.resp.errors import ReplyError
from respraft.resp.quoting import info_value
from respraft.resp.replies import OK, Reply
from respraft.runtime.deferred import Deferred
from respraft.server.commands.sentinel import names_of
from respraft.server.commands.views import Ask, ClientView, LocalReply, ServerView
from respraft.status.node_status import NodeState, NodeStatus

_REPLICAOF_FLAGS = ADMIN | NO_SCRIPT | STALE | NO_ASYNC_LOADING


@command("ROLE", arity=1, flags=NO_SCRIPT | LOADING | STALE | FAST, differs=True)
def role(server: ServerView, client: ClientView, _args: Args) -> Reply:
    """Return `master` with the other nodes as replicas, unless `client.follower_role` says otherwise.

    With `client.standalone`, and through a proxy, it lists none. Offsets are indexes of the log.
    """
    status = server.stats.raft_status()
    if client.at_sentinel:
        return [b"sentinel", [*names_of(status)]]
    if server.is_standalone(client):
        return [b"master", status.applied_index, []]
    if is_replica(server, client):
        host, port = _master_of(status)
        state = b"connected" if status.leader_addr else b"connect"
        return [b"slave", host.encode(), port, state, status.applied_index]
    replicas: list[Reply] = [
        [host.encode(), b"%d" % port, b"%d" % offset] for host, port, offset in _replicas_of(status)
    ]
    return [b"master", status.applied_index, replicas]


def is_replica(server: ServerView, client: ClientView) -> bool:
    """Tell whether this node calls itself a replica. A removed one does, for those who seek a master."""
    if server.waiting.has_left():
        return not server.is_standalone(client)
    has_replicas = server.config.client.follower_role == REPLICA or server.slots is not None
    return (
        has_replicas
        and not server.is_standalone(client)
        and server.stats.raft_status().role is not Role.LEADER
    )


def info_fields(server: ServerView, client: ClientView) -> dict[str, str | int]:
    """Return the fields of INFO that tell the same as ROLE."""
    if server.is_standalone(client):
        return {"role": "master", "connected_slaves": 0}
    status = server.stats.raft_status()
    if is_replica(server, client):
        host, port = _master_of(status)
        return {
            "role": "slave",
            "master_host": info_value(host),
            "master_port": port,
            "master_link_status": "up" if status.leader_addr else "down",
            "master_last_io_seconds_ago": 0 if status.leader_addr else -1,
            "master_sync_in_progress": int(status.state is NodeState.LOADING),
            "slave_read_repl_offset": status.last_index,
            "slave_repl_offset": status.applied_index,
            "slave_priority": 100,
            "slave_read_only": 0,
            "replica_announced": 1,
            "connected_slaves": 0,
        }
    replicas = {
        f"slave{place}": f"ip={info_value(host)},port={port},state=online,offset={offset},lag=0"
        for place, (host, port, offset) in enumerate(_replicas_of(status))
    }
    return {"role": "master", "connected_slaves": len(replicas), **replicas}


def _master_of(status: NodeStatus) -> tuple[str, int]:
    return parse_address(status.leader_addr) if status.leader_addr else ("?", 0)


def _replicas_of(status: NodeStatus) -> list[tuple[str, int, int]]:
    """Return host, port and offset of the nodes that WAIT can count, which need not be ready for clients.

    Only the leader knows that one is behind.
    """
    applied = status.applied_index
    return [
        (*parse_address(each.client), applied if each.match_index is None else min(applied, each.match_index))
        for each in status.members
        if each.id != status.node_id and each.client and each.connected and each.problem in ("", UNREADY)
    ]


@command("REPLICAOF", arity=3, flags=_REPLICAOF_FLAGS, differs=True)
@command("SLAVEOF", arity=3, flags=_REPLICAOF_FLAGS, differs=True)
def replicaof(server: ServerView, _client: ClientView, args: Args) -> LocalReply:
    """Accept only NO ONE, which does nothing. It is refused while `respraft import` follows a Redis."""
    if [arg.lower() for arg in args[1:]] == [b"no", b"one"]:
        return Ask(lambda _replies: _unless_importing(server))  # Another node may serve the importer.
    raise ReplyError(
        "ERR",
        "nodes are no replicas of each other, or of a Redis. To copy and follow a Redis, run "
        "`respraft import`. To add this node to a cluster, start it with --join and an empty data directory",
    )


def _unless_importing(server: ServerView) -> Reply:
    """Only the importer can end an import well: it first copies the source's last writes."""
    if server.machine.imports():
        raise ReplyError(
            "ERR",
            "an import is running, so its source can still change and delete keys here. End `respraft "
            f"import` with Ctrl-C (SIGINT). If it was killed, try again in {LEASE_MS // 1000} s",
        )
    return OK


@command("WAIT", arity=3, flags=NO_SCRIPT, differs=True)
def wait(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Wait until other nodes have this client's writes, and return how many do. A quorum always has them."""
    count = parse_int64(args[1])
    return server.remote.replica_waits.wait(
        client, count, parse_timeout_ms(args[2]), lambda replicas: replicas
    )


@command("WAITAOF", arity=4, flags=BLOCKING, differs=True)
def waitaof(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Wait as WAIT does. The local count is always 1."""
    count, timeout_ms = parse_waitaof(args)
    return server.remote.replica_waits.wait(client, count, timeout_ms, lambda replicas: [1, replicas])
