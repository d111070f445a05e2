"""SENTINEL: clients in Sentinel mode find the leader, and follow it when it changes.

Every node answers these commands on its client port, so clients name respraft nodes as their sentinels. The
master is the leader, and the other nodes are its replicas. Clients may as well connect to any node.
Subscribers learn of a new leader through `+switch-master`. Replicas and sentinels are left out as in CLUSTER.
After a transfer, both wait until clients can leave the old leader (`server/clients/switchover.py`).

Some drivers want a server that is nothing but a sentinel. For them, `client.sentinel_listen` opens a port
that has no other commands, and says so in ROLE, HELLO and INFO.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import wraps
from typing import Any, Final

from respraft.config import parse_address
from respraft.engine.catalog.definition import ADMIN, LOADING, STALE, Args, Definition, Function
from respraft.engine.catalog.documentation import argument, help_reply, own_command
from respraft.resp.errors import ReplyError, unknown_command
from respraft.resp.quoting import info_value
from respraft.resp.replies import NULL_ARRAY, Reply, SimpleString
from respraft.server.commands.cluster import host_and_port, node_name, with_certain_leader
from respraft.server.commands.views import ClientView, Local, LocalReply, ServerView, after
from respraft.status.node_status import MemberStatus, NodeStatus

MASTER_NAME: Final = b"mymaster"
"""The name that most clients are configured with. The cluster's id works as well."""

LOOK_S: Final = 0.1
"""How often this node checks for a new leader while it has subscribers."""

_AT_SENTINEL: Final = frozenset(
    b"""AUTH CLIENT COMMAND HELLO INFO PING PSUBSCRIBE PUNSUBSCRIBE QUIT RESET ROLE SENTINEL SUBSCRIBE
    UNSUBSCRIBE""".split()
)

_HELP: Final = (
    "CKQUORUM <master-name>",
    "    Check if the current Sentinel configuration is able to reach the quorum",
    "    needed to failover a master and the majority needed to authorize the",
    "    failover.",
    "GET-MASTER-ADDR-BY-NAME <master-name>",
    "    Return the ip and port number of the master with that name.",
    "MASTER <master-name>",
    "    Show the state and info of the specified master.",
    "MASTERS",
    "    Show a list of monitored masters and their state.",
    "MYID",
    "    Return the ID of the Sentinel instance.",
    "REPLICAS <master-name>",
    "    Show a list of replicas for this master and their state.",
    "SENTINELS <master-name>",
    "    Show a list of Sentinel instances for this master and their state.",
    "SLAVES <master-name>",
    "    The same as REPLICAS.",
)


def check_at_sentinel(
    check: Callable[[Args], Definition | ReplyError], args: Args
) -> Definition | ReplyError:
    """Check a command on the Sentinel port."""
    return check(args) if args[0].upper() in _AT_SENTINEL else unknown_command(args[0], args[1:])


def _sentinel(name: str, arity: int) -> Callable[[Function], Function]:
    arguments = [argument("master-name")] if arity == 3 else []
    flags = ADMIN | LOADING | STALE
    define = own_command(
        f"SENTINEL|{name}", complexity="O(1)", group="sentinel", arguments=arguments, arity=arity, flags=flags
    )

    def unless_sharded(function: Function) -> Function:
        @wraps(function)
        def checked(server: ServerView, client: ClientView, args: Args) -> Any:
            if server.slots is not None and not server.slots.has_all:
                raise ReplyError(
                    "ERR", "this cluster is sharded, so it has no single master. Use Cluster mode"
                )
            return function(server, client, args)

        define(checked)
        return function

    return unless_sharded


def _even_if_removed(function: Local) -> Local:
    """Like `_naming_the_master`, but a removed node answers that it knows none, and does not close.

    redis-py then asks the next sentinel at once. After a close, it would first use up its retries here.
    """
    naming = _naming_the_master(function)

    @wraps(function)
    def chosen(server: ServerView, client: ClientView, args: Args) -> LocalReply:
        is_removed = server.waiting.has_left() and not _leader(server.stats.raft_status())
        return (function if is_removed else naming)(server, client, args)

    return chosen


def _naming_the_master(function: Local) -> Local:
    @wraps(function)
    def waiting(server: ServerView, client: ClientView, args: Args) -> LocalReply:
        wait = server.switchover.ask(client.driver)
        return (
            function(server, client, args)
            if wait is None
            else after(wait, lambda _: ask(server, client, args))
        )

    ask = with_certain_leader(waiting)
    return ask


@_sentinel("MASTERS", 2)
@_even_if_removed
def masters(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return the leader, under each of its names."""
    status = server.stats.raft_status()
    return [_master(status, name) for name in names_of(status)] if _leader(status) else []


@_sentinel("MASTER", 3)
@_naming_the_master
def master(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return the leader."""
    return _master(_known(server, args[2]), args[2])


@_sentinel("GET-MASTER-ADDR-BY-NAME", 3)
@_naming_the_master
def get_master_addr_by_name(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return host and port of the leader; nil for an unknown name."""
    status = server.stats.raft_status()
    leader = _leader(status)
    return list(host_and_port(leader.client)) if leader and args[2] in names_of(status) else NULL_ARRAY


@_sentinel("REPLICAS", 3)
@_sentinel("SLAVES", 3)
@_even_if_removed
def replicas(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Return the nodes that do not lead."""
    status = _known(server, args[2])
    leader = _leader(status)
    return [
        _instance(status, member, b"slave")
        | {
            b"master-link-down-time": b"0",
            b"master-link-status": b"ok" if leader else b"err",
            b"master-host": host_and_port(leader.client)[0] if leader else b"?",
            b"master-port": host_and_port(leader.client)[1] if leader else b"0",
            b"slave-priority": b"100",
            b"slave-repl-offset": b"0",
            b"replica-announced": b"1",
        }
        for member in status.members
        if member.id != status.leader_id and member.client and not member.problem
    ]


@_sentinel("SENTINELS", 3)
def sentinels(server: ServerView, client: ClientView, args: Args) -> Reply:
    """Return the other nodes, as each of them answers SENTINEL commands. A Sentinel port lists theirs."""
    status = _named(server, args[2])
    others = [
        each for each in status.members if each.id != status.node_id and each.client and not each.problem
    ]
    if client.at_sentinel:
        ports = server.remote.sentinel_ports.by_node
        others = [
            replace(each, client=f"{each.client.rpartition(':')[0]}:{ports[each.id]}")
            for each in others
            if each.id in ports
        ]
    votes = {b"last-hello-message": b"0", b"voted-leader": b"?", b"voted-leader-epoch": b"0"}
    return [_instance(status, member, b"sentinel") | votes for member in others]


@_sentinel("CKQUORUM", 3)
def ckquorum(server: ServerView, _client: ClientView, args: Args) -> Reply:
    """Tell whether this node sees a majority."""
    status = _named(server, args[2])
    voters = [member for member in status.members if member.voter]
    usable = len([member for member in voters if member.connected and not member.problem])
    if usable <= len(voters) // 2:
        raise ReplyError(
            "NOQUORUM", f"{usable} usable Sentinels. Not enough available Sentinels to reach the majority"
        )
    return SimpleString(f"OK {usable} usable Sentinels. Quorum and failover authorization can be reached")


@_sentinel("MYID", 2)
def myid(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return a name of this node."""
    status = server.stats.raft_status()
    return node_name(status.cluster_id, status.node_id)


@_sentinel("HELP", 2)
def help_(server: ServerView, _client: ClientView, _args: Args) -> Reply:
    """Return help."""
    return help_reply("SENTINEL", _HELP, server.compat)


def names_of(status: NodeStatus) -> list[bytes]:
    """Return the names under which clients know the leader."""
    return list(dict.fromkeys([MASTER_NAME, status.cluster_id.encode()]))


def info_fields(server: ServerView) -> dict[str, str | int]:
    """Return the section `sentinel` of INFO."""
    status = server.stats.raft_status()
    names = names_of(status) if status.leader_addr else []
    members, address = len(status.members), info_value(status.leader_addr or "")
    return {
        "sentinel_masters": len(names),
        "sentinel_tilt": 0,
        "sentinel_tilt_since_seconds": -1,
        "sentinel_running_scripts": 0,
        "sentinel_scripts_queue_length": 0,
        "sentinel_simulate_failure_flags": 0,
        **{
            f"master{place}": f"name={name.decode()},status=ok,address={address},"
            f"slaves={members - 1},sentinels={members}"
            for place, name in enumerate(names)
        },
    }


def _leader(status: NodeStatus) -> MemberStatus | None:
    return next(
        (member for member in status.members if member.id == status.leader_id and member.client), None
    )


def _no_master() -> ReplyError:
    return ReplyError("ERR", "No such master with that name")


def _named(server: ServerView, name: bytes) -> NodeStatus:
    """Return the status if the master has that name."""
    status = server.stats.raft_status()
    if name not in names_of(status):
        raise _no_master()
    return status


def _known(server: ServerView, name: bytes) -> NodeStatus:
    """Return the status if the master has that name, and this node knows the leader."""
    status = _named(server, name)
    if not _leader(status):
        raise _no_master()
    return status


def _master(status: NodeStatus, name: bytes) -> dict[bytes, Any]:
    leader = _leader(status)
    assert leader is not None, "the caller has checked this"
    voters = len([member for member in status.members if member.voter])
    return _instance(status, leader, b"master") | {
        b"name": name,
        b"config-epoch": b"%d" % status.term,
        b"num-slaves": b"%d" % (len(status.members) - 1),
        b"num-other-sentinels": b"%d" % (len(status.members) - 1),
        b"quorum": b"%d" % (voters // 2 + 1),
        b"failover-timeout": b"180000",
        b"parallel-syncs": b"1",
    }


def _instance(status: NodeStatus, member: MemberStatus, role: bytes) -> dict[bytes, Any]:
    """Return the fields that sentinels have for each server."""
    host, port = host_and_port(member.client)
    down = b"" if member.connected else b",s_down,disconnected"
    return {
        b"name": host + b":" + port,
        b"ip": host,
        b"port": port,
        b"runid": node_name(status.cluster_id, member.id),
        b"flags": role + down,
        b"link-pending-commands": b"0",
        b"link-refcount": b"1",
        b"last-ping-sent": b"0",
        b"last-ok-ping-reply": b"0",
        b"last-ping-reply": b"0",
        b"down-after-milliseconds": b"1000",
        b"info-refresh": b"0",
        b"role-reported": role,
        b"role-reported-time": b"0",
    }


class SwitchMasterEvents:
    """Publishes each change of the leader to the subscribers of this node."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        status: Callable[[], NodeStatus],
        publish: Callable[[list[bytes]], None],
        must_wait: Callable[[], bool],
    ) -> None:
        """Publish nothing before `start`.

        Args:
            loop: For the timer.
            status: Returns the status of this node.
            publish: Sends messages to the subscribers of this node.
            must_wait: See `Switchover.must_wait`.
        """
        self._must_wait = must_wait
        self._loop = loop
        self._status = status
        self._publish = publish
        self._leader = ""  # The client address of the last leader.
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Look who leads from now on."""
        self._leader = self._status().leader_addr or ""
        self._poll()

    def stop(self) -> None:
        """End this."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _poll(self) -> None:
        self._timer = self._loop.call_later(LOOK_S, self._poll)
        self.look()

    def look(self) -> None:
        """Publish a change now."""
        if self._timer is None or self._must_wait():
            return
        status = self._status()
        leader = status.leader_addr
        if leader and leader != self._leader:
            if self._leader:
                addresses = [f"{host} {port}" for host, port in map(parse_address, (self._leader, leader))]
                text = " ".join(addresses).encode()
                self._publish([name + b" " + text for name in names_of(status)])
            self._leader = leader
