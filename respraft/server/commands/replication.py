"""ROLE, REPLICAOF, SLAVEOF, WAIT and WAITAOF.

Each node takes writes. So clients see each node as a master without replicas, and no node can be made a
replica. For WAIT, the other nodes count as replicas (`server/cluster/wait_replicas.py`).
"""

from respraft.engine.definition import (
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
from respraft.engine.numbers import INT64_MAX, parse_int64, parse_int64_within
from respraft.resp.errors import ReplyError
from respraft.resp.replies import OK, Reply
from respraft.server.commands.client import parse_timeout
from respraft.server.commands.views import ClientView, ServerView
from respraft.server.runtime.deferred import Deferred

_REPLICAOF_FLAGS = ADMIN | NO_SCRIPT | STALE | NO_ASYNC_LOADING


@command("ROLE", arity=1, flags=NO_SCRIPT | LOADING | STALE | FAST, differs=True)
def role(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return `master` on every node, with the applied index and no replicas."""
    return [b"master", server.stats.raft_status().applied_index, []]


@command("REPLICAOF", arity=3, flags=_REPLICAOF_FLAGS, differs=True)
@command("SLAVEOF", arity=3, flags=_REPLICAOF_FLAGS, differs=True)
def replicaof(_server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Accept only NO ONE, which does nothing. RAFT.CLUSTER JOIN adds a node to a cluster."""
    if [arg.lower() for arg in args[1:]] == [b"no", b"one"]:
        return OK
    raise ReplyError(
        "ERR", "nodes are no replicas of each other. To add this node to a cluster, use RAFT.CLUSTER JOIN"
    )


@command("WAIT", arity=3, flags=NO_SCRIPT, differs=True)
def wait(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Wait until other nodes have this client's writes, and return how many do. A quorum always has them."""
    count = parse_int64(args[1])
    return server.replica_waits.wait(client, count, parse_timeout(args[2]), lambda replicas: replicas)


@command("WAITAOF", arity=4, flags=BLOCKING, differs=True)
def waitaof(server: ServerView, client: ClientView, args: Args) -> Reply | Deferred:
    """Wait as WAIT does. The local count is always 1."""
    parse_int64_within(args[1], 0, 1)
    try:
        count = parse_int64_within(args[2], 0, INT64_MAX)
    except ReplyError:
        raise ReplyError("ERR", "value is out of range, must be positive") from None
    return server.replica_waits.wait(client, count, parse_timeout(args[3]), lambda replicas: [1, replicas])
